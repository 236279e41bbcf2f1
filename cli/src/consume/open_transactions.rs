//! Notices the transactions that hold a `read_committed` reader back. It gets no record from the start of a partition's
//! oldest open transaction on, not even those of other producers.

use std::time::{Duration, Instant};

use lockgate_client::Admin;
use lockgate_client::admin::{OffsetSpec, TopicPartition};

use crate::records::Offsets;

/// A transaction is stuck if two checks in a row find it open. Most end well within this time.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct OpenTransactions {
    /// A user who has chosen that level expects reading to end at an open transaction.
    pub(super) is_read_committed_chosen: bool,
    next_check: Instant,
    /// As of the last check.
    open_starts: Offsets,
    /// Only the last stuck transaction of each partition.
    stuck_starts: Offsets,
}

impl OpenTransactions {
    pub(super) fn new(is_read_committed_chosen: bool) -> Self {
        Self {
            is_read_committed_chosen,
            next_check: Instant::now(),
            open_starts: Offsets::new(),
            stuck_starts: Offsets::new(),
        }
    }

    /// Looks for stuck transactions if that is due. `ends` is `None` for a reader that has no end yet, which gets a note
    /// for each one and goes on waiting.
    pub(super) async fn check(&mut self, admin: &Admin, partitions: &[TopicPartition], ends: Option<&Offsets>) {
        if Instant::now() < self.next_check {
            return;
        }

        let present_ends = match ends {
            Some(ends) => ends.clone(),
            None => available_offsets(admin, partitions, OffsetSpec::Latest).await,
        };
        let mut open_starts = available_offsets(admin, partitions, OffsetSpec::LastStable).await;
        open_starts.retain(|partition, start| present_ends.get(partition).is_some_and(|end| *start < *end));

        let ends_at_once = self.is_read_committed_chosen && ends.is_some();
        for (partition, start) in &open_starts {
            if !ends_at_once && self.open_starts.get(partition) != Some(start) {
                continue;
            }
            let is_new = self.stuck_starts.insert(partition.clone(), *start) != Some(*start);
            if is_new && ends.is_none() {
                eprintln!("lockgate: records of {partition} from offset {start} on wait for an open transaction");
            }
        }

        self.open_starts = open_starts;
        self.next_check = Instant::now() + CHECK_INTERVAL;
    }

    /// Where the stuck transactions start that were still open at the last check.
    pub(super) fn blocking(&self) -> Offsets {
        let mut starts = self.stuck_starts.clone();
        starts.retain(|partition, start| self.open_starts.get(partition) == Some(&*start));
        starts
    }
}

/// Leaves out the partitions whose leaders fail or hang, so that a failover does not keep the others from being read.
async fn available_offsets(admin: &Admin, partitions: &[TopicPartition], spec: OffsetSpec) -> Offsets {
    let mut offsets = Offsets::new();
    if let Ok(Ok(results)) = tokio::time::timeout(CHECK_INTERVAL, admin.list_offsets(partitions, spec)).await {
        for (partition, result) in results {
            if let Ok(offset) = result {
                offsets.insert(partition, offset);
            }
        }
    }
    offsets
}
