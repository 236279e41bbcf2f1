//! Warnings about lines that `lockgate produce` accepts, but that may not do what was meant. Each kind is printed once.

use lockgate_client::Partitioner;
use lockgate_client::time_argument::RecordTime;

use super::record_line::RecordContent;

#[derive(Default)]
pub(super) struct LineWarnings {
    has_warned_of_timestamp: bool,
    has_warned_of_partition: bool,
}

impl LineWarnings {
    pub(super) fn check_timestamp(&mut self, line: u64, content: &RecordContent) {
        warn_once(&mut self.has_warned_of_timestamp, line, || {
            let warning = RecordTime::Millis(content.timestamp?).warning()?;
            Some(format!("{warning}. Retention may delete such a record at once"))
        });
    }

    /// Warns once if the default partitioner may send a record to another partition than the one that has its key.
    pub(super) fn check_partition(&mut self, line: u64, content: &RecordContent, partitions: i32) {
        warn_once(&mut self.has_warned_of_partition, line, || partition_warning(content, partitions));
    }
}

fn partition_warning(content: &RecordContent, partitions: i32) -> Option<String> {
    let key = content.key.as_deref()?;
    let partition = |partitioner: Partitioner| partitioner.partition(Some(key), partitions);

    match content.partition {
        Some(former) if former != partition(Partitioner::Murmur2) => Some(format!(
            "the key was in partition {former} and goes to {}; choose with --keep-partitions or --partitioner",
            partition(Partitioner::Murmur2)
        )),
        None if content.value.is_none() && partition(Partitioner::Murmur2) != partition(Partitioner::Crc32) => {
            Some("the tombstone misses its key if librdkafka wrote that; choose with --partitioner".to_owned())
        }
        _ => None,
    }
}

fn warn_once(has_warned: &mut bool, line: u64, warning: impl FnOnce() -> Option<String>) {
    if !*has_warned && let Some(warning) = warning() {
        *has_warned = true;
        eprintln!("lockgate: warning: line {line}: {warning}. Further such lines are not reported.");
    }
}
