//! The task of a shard that learns which writes are durable.
//!
//! Owner of acknowledgements: in the order of the writes it advances the partitions' durable ends, notifies callers, and
//! releases memory.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Instant;

use slatedb::DbStatus;
use tokio::sync::{mpsc, oneshot, watch};

use super::context::ShardContext;
use super::keys::PartitionNumber;
use super::partition::BucketPartition;
use super::writer::WriteCallback;
use crate::store::Offset;

/// A write that the bucket lacks.
pub(super) struct PendingWrite {
    /// SlateDB's sequence number of the write.
    pub(super) sequence: u64,
    pub(super) since: Instant,
    pub(super) callbacks: Vec<WriteCallback>,
}

/// Runs until the database is closed, fenced or failed. Callers of pending writes then get an error: the outcome is unknown.
pub(super) async fn run_acknowledger(
    shard: Arc<ShardContext>,
    mut status: watch::Receiver<DbStatus>,
    mut pending: mpsc::UnboundedReceiver<PendingWrite>,
) {
    let (mut queue, mut journaled) = (PendingWrites::default(), shard.journaled());
    let mut writer_runs = true;
    loop {
        let (durable, close_reason) = {
            let status = status.borrow_and_update();
            (status.durable_seq, status.close_reason)
        };
        if let Some(journal) = shard.journal() {
            journal.durable(durable);
        }
        journaled.mark_unchanged();
        let mut ends = queue.acknowledge(durable);
        // Memory is released first: a notified producer may send its next batch at once.
        let callers = queue.release(&shard, durable);
        // After the release, because the journal counts only while the oldest remaining write is young.
        ends.extend(queue.acknowledge(shard.acknowledged(durable)));
        ends.into_iter().for_each(|(partition, end)| partition.advance_durable_end(end));
        callers.into_iter().for_each(|caller| _ = caller.send(()));
        if let Some(reason) = close_reason {
            shard.fail(&format!("the database was closed: {reason:?}"));
            return;
        }
        tokio::select! {
            next = pending.recv(), if writer_runs => match next {
                Some(next) => {
                    queue.writes.push_back(next);
                    while let Ok(next) = pending.try_recv() {
                        queue.writes.push_back(next);
                    }
                }
                None => writer_runs = false,
            },
            changed = status.changed() => if changed.is_err() {
                shard.fail("the database was dropped");
                return;
            },
            // The sender is in the shard.
            _ = journaled.changed() => {}
        }
    }
}

/// The writes that the bucket lacks, oldest first.
#[derive(Default)]
struct PendingWrites {
    writes: VecDeque<PendingWrite>,
    /// The first ones of them are acknowledged: journal members have them.
    acknowledged: usize,
}

impl PendingWrites {
    /// Returns the new ends of the partitions after all writes up to this one.
    fn acknowledge(&mut self, sequence: u64) -> Vec<(Arc<BucketPartition>, Offset)> {
        let mut ends: HashMap<PartitionNumber, (&Arc<BucketPartition>, Offset)> = HashMap::new();
        let new = self.writes.range(self.acknowledged..).take_while(|write| write.sequence <= sequence);
        let mut count = 0;
        for write in new {
            count += 1;
            for callback in &write.callbacks {
                if let WriteCallback::Appended { partition, end, .. } = callback {
                    ends.insert(partition.number, (partition, *end));
                }
            }
        }
        self.acknowledged += count;
        ends.into_values().map(|(partition, end)| (partition.clone(), end)).collect()
    }

    /// Releases the memory of all writes up to this one, which the bucket has. Returns the callers that wait for them.
    fn release(&mut self, shard: &ShardContext, durable: u64) -> Vec<oneshot::Sender<()>> {
        let mut callers = Vec::new();
        let mut appended = Vec::new();
        while self.writes.front().is_some_and(|write| write.sequence <= durable) {
            self.acknowledged = self.acknowledged.saturating_sub(1);
            for callback in self.writes.pop_front().map(|write| write.callbacks).unwrap_or_default() {
                match callback {
                    WriteCallback::Appended { partition, end, bytes } => appended.push((partition, end, bytes)),
                    WriteCallback::Durable(caller) => callers.push(caller),
                    WriteCallback::Readable(_) | WriteCallback::MembersNamed | WriteCallback::None => {}
                }
            }
        }
        shard.release_memory(appended, self.writes.front().map(|write| write.since));
        callers
    }
}
