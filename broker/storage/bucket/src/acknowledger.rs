//! The task that learns which writes of a shard are durable.
//!
//! Only this task acknowledges writes. In the order of the writes, it advances the partitions' durable end offsets,
//! notifies callers, and releases memory.
//! A write is acknowledged as soon as either the journal's members or the bucket have stored it. Its memory is
//! released only when the bucket has.
//!
//! For example, the journaled writes 7, 8 and 9 are pending. The bucket has the writes up to 7, and the journal those up to 8.
//! Write 7 is acknowledged and released, and leaves the queue. Write 8 is acknowledged, but stays until the bucket has it too.
//! Write 9 still waits for both.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use lockgate_log::store::Offset;
use slatedb::{DbStatus, VersionedManifest};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use super::context::ShardContext;
use super::keys::PartitionNumber;
use super::objects::layout::ObjectId;
use super::partition::BucketPartition;
use super::writer::AppendedBatch;

/// A write that is not yet stored in the bucket.
pub(super) struct PendingWrite {
    sequence: u64,
    waiting_since: Instant,
    batches: Vec<AppendedBatch>,
    group: GroupRole,
}

/// The part that a write plays in its group.
enum GroupRole {
    /// Journal members can acknowledge the write, without waiting for the rest of the group.
    Journaled,
    /// The write ends the group. Only the bucket acknowledges its batches.
    End(GroupEnd),
}

/// Describes a group. The acknowledger uses it once the group is stored in the bucket.
pub(super) struct GroupEnd {
    /// When the group's flush began. `None` if the group is flushed together with a later one.
    pub(super) flush_started: Option<Instant>,
    pub(super) bytes: usize,
    /// The bytes that were appended to the shard but not yet in the bucket when the group ended.
    pub(super) bytes_in_flight: usize,
    /// The newest data object when the group ended.
    pub(super) last_object: ObjectId,
    pub(super) callers: Vec<oneshot::Sender<()>>,
}

impl GroupEnd {
    fn report_stored(&self, shard: &ShardContext) {
        shard.objects.advance_last_durable(self.last_object);
        if let Some(flush_start) = self.flush_started {
            shard.throttle.adjust_window(flush_start.elapsed(), self.bytes, self.bytes_in_flight);
        }
    }
}

impl PendingWrite {
    /// A write that journal members can acknowledge before the bucket has stored it.
    pub(super) fn journaled(sequence: u64, batches: Vec<AppendedBatch>) -> Self {
        Self { sequence, waiting_since: Instant::now(), batches, group: GroupRole::Journaled }
    }

    /// The write that ends a group. `batches` are those that only the bucket acknowledges.
    pub(super) fn group(sequence: u64, waiting_since: Instant, batches: Vec<AppendedBatch>, end: GroupEnd) -> Self {
        Self { sequence, waiting_since, batches, group: GroupRole::End(end) }
    }
}

/// Runs until the database is closed, fenced or failed. Callers of pending writes then get an error: the outcome is
/// unknown.
pub(super) async fn run_acknowledger(
    shard: Arc<ShardContext>,
    mut status: watch::Receiver<DbStatus>,
    mut new_writes: mpsc::UnboundedReceiver<PendingWrite>,
) {
    let mut queue = PendingWrites::default();
    let mut manifests = ManifestTracker::default();
    loop {
        // The block limits the borrow of the status, which holds its channel's lock.
        let (durable_sequence, close_reason) = {
            let status = status.borrow_and_update();
            manifests.report_if_new(&shard, &status.current_manifest);
            (status.durable_seq, status.close_reason)
        };
        if let Some(journal) = shard.journal() {
            journal.durable(durable_sequence);
        }

        while let Ok(write) = new_writes.try_recv() {
            queue.writes.push_back(write);
        }

        queue.complete_stored_writes(&shard, durable_sequence);

        if let Some(reason) = close_reason {
            match reason {
                slatedb::CloseReason::Fenced => shard.fail("another broker has taken over the shard"),
                _ => shard.fail(&format!("the database was closed: {reason:?}")),
            }
            return;
        }

        tokio::select! {
            biased;
            // Journal members have confirmed writes, or a group has ended.
            () = shard.acknowledger_due.notified() => {}
            changed = status.changed() => if changed.is_err() {
                shard.fail("the database was dropped");
                return;
            },
        }
    }
}

/// Notices new versions of SlateDB's manifest.
#[derive(Default)]
struct ManifestTracker {
    last_version: Option<ManifestVersion>,
}

#[derive(Clone, Copy, PartialEq)]
struct ManifestVersion {
    id: u64,
    /// The sequence number of the last write in an L0 file, which is a flushed memtable.
    last_l0_sequence: u64,
}

impl ManifestTracker {
    /// For a new manifest, releases the memory of the flushed memtables, and tells the throttle the backlog of L0 files.
    fn report_if_new(&mut self, shard: &ShardContext, manifest: &VersionedManifest) {
        let version = ManifestVersion { id: manifest.id(), last_l0_sequence: manifest.last_l0_seq() };
        if self.last_version != Some(version) {
            self.last_version = Some(version);
            shard.memory.release_memtable(version.last_l0_sequence);
            shard.count_l0_files(manifest);
        }
    }
}

/// Collects the new durable end offset of each partition, so that it is advanced only once for many writes.
#[derive(Default)]
struct NewEnds {
    by_partition: BTreeMap<PartitionNumber, NewEnd>,
}

struct NewEnd {
    partition: Arc<BucketPartition>,
    offset: Offset,
}

impl NewEnds {
    fn add(&mut self, batches: &[AppendedBatch]) {
        for batch in batches {
            let end = self
                .by_partition
                .entry(batch.partition.number)
                .or_insert_with(|| NewEnd { partition: batch.partition.clone(), offset: batch.end });
            end.offset = batch.end.max(end.offset);
        }
    }

    fn publish(self) {
        for NewEnd { partition, offset } in self.by_partition.into_values() {
            partition.advance_durable_end(offset);
        }
    }
}

/// The writes that are not yet stored in the bucket, oldest first.
#[derive(Default)]
struct PendingWrites {
    writes: VecDeque<PendingWrite>,
    /// The number of writes at the front of `writes` that [`Self::acknowledge`] has passed, and that only wait for the bucket.
    /// In the module's example it ends up as 1, for write 8.
    acknowledged_count: usize,
}

impl PendingWrites {
    /// Acknowledges the writes that the bucket or the journal has stored, and releases those that the bucket has.
    /// `durable_sequence` is the sequence number of the last write in the bucket.
    fn complete_stored_writes(&mut self, shard: &ShardContext, durable_sequence: u64) {
        let mut ends = NewEnds::default();
        // Memory is released first: a notified producer may send its next batch at once.
        let callers = self.release(shard, durable_sequence, &mut ends);

        // The journal may acknowledge writes only while the oldest undurable write is recent. So this comes after
        // `release`, which updates the age of that write.
        let acknowledged_sequence = shard.acknowledged_sequence(durable_sequence);
        self.acknowledge(acknowledged_sequence, &mut ends);

        ends.publish();
        for caller in callers {
            let _ = caller.send(());
        }
    }

    /// Adds the batches of the journaled writes up to `sequence` to `ends`. The writes stay in the queue. The last
    /// write of a group is skipped, because only the bucket acknowledges its batches.
    fn acknowledge(&mut self, sequence: u64, ends: &mut NewEnds) {
        while let Some(write) = self.writes.get(self.acknowledged_count)
            && write.sequence <= sequence
        {
            if matches!(write.group, GroupRole::Journaled) {
                ends.add(&write.batches);
            }
            self.acknowledged_count += 1;
        }
    }

    fn pop_durable(&mut self, durable_sequence: u64) -> Option<PendingWrite> {
        let write = self.writes.pop_front_if(|write| write.sequence <= durable_sequence)?;
        // The acknowledged writes are the oldest. So if there are any, this was one of them.
        self.acknowledged_count = self.acknowledged_count.saturating_sub(1);
        Some(write)
    }

    /// Removes the writes up to `durable_sequence`, releases their memory, and adds their batches to `ends`. Returns
    /// the callers that wait for these writes.
    fn release(&mut self, shard: &ShardContext, durable_sequence: u64, ends: &mut NewEnds) -> Vec<oneshot::Sender<()>> {
        let mut callers = Vec::new();
        let mut batches = Vec::new();
        while let Some(write) = self.pop_durable(durable_sequence) {
            match write.group {
                GroupRole::End(group) => {
                    group.report_stored(shard);
                    callers.extend(group.callers);
                }
                GroupRole::Journaled => {
                    let journaled_bytes = write.batches.iter().map(|batch| batch.bytes).sum();
                    shard.memory.remove_journaled(journaled_bytes);
                }
            }
            batches.extend(write.batches);
        }

        if !batches.is_empty() {
            ends.add(&batches);
            let oldest_pending_since = self.writes.front().map(|write| write.waiting_since);
            shard.memory.release(batches, oldest_pending_since, &shard.settings);
            shard.throttle.wake();
        }
        callers
    }
}
