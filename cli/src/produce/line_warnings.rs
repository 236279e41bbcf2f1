//! Warnings about lines that `lockgate produce` accepts, but that may not do what was meant. Each kind is printed once.

use lockgate_client::Partitioner;
use lockgate_client::time_argument::RecordTime;

use crate::record_line::RecordContent;

#[derive(Default)]
pub(super) struct LineWarnings {
    has_warned_of_timestamp: bool,
    has_warned_of_partition: bool,
}

impl LineWarnings {
    pub(super) fn check_timestamp(&mut self, line: u64, content: &RecordContent) {
        if !self.has_warned_of_timestamp
            && let Some(timestamp) = content.timestamp
            && let Some(warning) = RecordTime::Millis(timestamp).warning()
        {
            self.has_warned_of_timestamp = true;
            print_warning(line, &format!("{warning}. Retention may delete such a record at once"));
        }
    }

    /// Warns once if the default partitioner may send a record to another partition than the one that has its key.
    pub(super) fn check_partition(&mut self, line: u64, content: &RecordContent, partition_count: i32) {
        if !self.has_warned_of_partition
            && let Some(warning) = partition_warning(content, partition_count)
        {
            self.has_warned_of_partition = true;
            print_warning(line, &warning);
        }
    }
}

/// The default partitioner is Java's, Murmur2. librdkafka's is CRC32.
fn partition_warning(content: &RecordContent, partition_count: i32) -> Option<String> {
    let key = content.key.as_deref()?;
    let partition_by = |partitioner: Partitioner| partitioner.partition(Some(key), partition_count);

    // The line names the partition that its record was read from.
    if let Some(old_partition) = content.partition {
        let new_partition = partition_by(Partitioner::Murmur2);
        if new_partition == old_partition {
            return None;
        }
        return Some(format!(
            "the key was in partition {old_partition} and goes to {new_partition}; \
             choose with --keep-partitions or --partitioner"
        ));
    }

    // A tombstone deletes its key only in the partition that it is written to.
    let is_tombstone = content.value.is_none();
    if is_tombstone && partition_by(Partitioner::Murmur2) != partition_by(Partitioner::Crc32) {
        return Some("the tombstone misses its key if librdkafka wrote that; choose with --partitioner".to_owned());
    }
    None
}

fn print_warning(line: u64, warning: &str) {
    eprintln!("lockgate: warning: line {line}: {warning}. Further such lines are not reported.");
}
