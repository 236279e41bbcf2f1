//! Stores changes of groups in the offsets topic. A change goes through three steps:
//!
//! 1. Its records are appended under the group's lock, so the log has the order in which changes were decided.
//! 2. It is *in flight*: the group keeps it in a numbered queue, while a task waits for the append to become durable.
//! 3. The task applies the change to the group, and sends the result to the [`ChangeReceiver`].
//!
//! Consumer, streams and share groups apply their own records at once ([`GroupChange::AppliedRecords`]). Only their responses wait
//! until the records are durable.

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use lockgate_common::tasks::off_worker_if;
use lockgate_log::LogError;
use lockgate_log::records::NewRecord;
use tokio::sync::oneshot;

use super::coordinator::{GroupCoordinator, GroupEntry};
use super::limits::{BATCH_BYTES, MAX_QUICK_ITEMS};
use super::offsets::TopicPartition;
use super::records::{OffsetCommitValue, OffsetsTopicKey};
use super::state::{CurrentTime, Group, GroupChange, GroupKind};
use crate::runtime::{AppendFuture, Requester, append_error_code};

/// A share group's change is compressed from this many records on. With fewer, it is not worth the time.
const MIN_COMPRESSED_RECORDS: usize = 16;

pub(super) type ChangeReceiver = oneshot::Receiver<Result<(), ResponseError>>;

/// Key and value of a record. A record without a value is a tombstone.
pub(super) type EncodedRecord = (Bytes, Option<Bytes>);

#[derive(Clone, Copy)]
enum BatchEncoding {
    Plain,
    Compressed,
}

impl GroupCoordinator {
    /// Appends tombstones for a group and its offsets. The group is `Dead` from now on, so that no record can follow
    /// them.
    pub(super) fn delete(
        self: &Arc<Self>,
        entry: &Arc<GroupEntry>,
        group: &mut Group,
        now: CurrentTime,
    ) -> Result<ChangeReceiver, ResponseError> {
        // Each key repeats the group's id, so the records are encoded only as their batches are filled.
        let id = &entry.id;
        let partitions = group.offset_partitions();
        let metadata_tombstone = (OffsetsTopicKey::Group { group: Arc::clone(id) }.encode(), None);
        let common = offset_tombstones(id, &partitions).chain([metadata_tombstone]);
        let records: Box<dyn Iterator<Item = EncodedRecord>> = match &group.kind {
            GroupKind::Classic(_) => Box::new(common),
            GroupKind::Consumer(consumer) => Box::new(common.chain(consumer.encoded_tombstones())),
            GroupKind::Streams(streams) => Box::new(common.chain(streams.encoded_tombstones())),
            GroupKind::Share(share) => Box::new(share.tombstones().into_iter().map(|record| record.encode(id))),
        };

        let receiver = self.write(entry, group, records, GroupChange::GroupDeleted, now)?;
        self.runtime.forget_holder(entry, group.holder.as_ref(), now.wall_ms);
        group.mark_dead(now);
        Ok(receiver)
    }

    /// Appends committed offsets. Drops the pending offsets that open transactions have for the same partitions.
    pub(super) fn write_offsets(
        self: &Arc<Self>,
        entry: &Arc<GroupEntry>,
        group: &mut Group,
        offsets: Vec<(TopicPartition, OffsetCommitValue)>,
        now: CurrentTime,
    ) -> Result<ChangeReceiver, ResponseError> {
        let records = offsets.iter().map(|(partition, value)| (offset_key(&entry.id, partition), Some(value.encode())));
        let append_result = self.append(entry, records, BatchEncoding::Plain, now);
        let partitions: Vec<_> = offsets.iter().map(|(partition, _)| partition.clone()).collect();

        let change = GroupChange::OffsetsCommitted(offsets);
        let receiver = self.apply_when_durable(entry, group, append_result, change, now)?;
        group.offsets.pending.remove(partitions.iter());
        Ok(receiver)
    }

    /// Appends tombstones for committed offsets. Returns `None` if there is nothing to remove.
    pub(super) fn remove_offsets(
        self: &Arc<Self>,
        entry: &Arc<GroupEntry>,
        group: &mut Group,
        partitions: Vec<TopicPartition>,
        now: CurrentTime,
    ) -> Result<Option<ChangeReceiver>, ResponseError> {
        // A dead group was deleted with its offsets, or was unloaded and must not write any more.
        if partitions.is_empty() || group.is_dead() {
            return Ok(None);
        }

        let records = offset_tombstones(&entry.id, &partitions);
        let receiver = self.write(entry, group, records, GroupChange::OffsetsRemoved(partitions.clone()), now)?;
        group.offsets.pending.remove(partitions.iter());
        Ok(Some(receiver))
    }

    /// Calls `change` with the locked group, then stores its metadata if necessary, and schedules its timer.
    pub(super) fn with_group<R>(
        self: &Arc<Self>,
        entry: &Arc<GroupEntry>,
        change: impl FnOnce(&mut Group, CurrentTime) -> R,
    ) -> R {
        self.with_group_for(None, entry, change)
    }

    /// Like [`Self::with_group`]. From now on, the group's memory counts for `requester`, if there is one.
    pub(super) fn with_group_for<R>(
        self: &Arc<Self>,
        requester: Option<&Requester>,
        entry: &Arc<GroupEntry>,
        change: impl FnOnce(&mut Group, CurrentTime) -> R,
    ) -> R {
        let now = self.now();
        let mut group = entry.lock();
        let result = change(&mut group, now);

        self.record_rebalance_causes(entry, &mut group);
        self.write_metadata(entry, &mut group, now);
        self.update_timer_and_memory(entry, &mut group);
        if let Some(requester) = requester {
            group.note_use(requester);
        }
        result
    }

    fn record_rebalance_causes(&self, entry: &GroupEntry, group: &mut Group) {
        let GroupKind::Classic(classic) = &mut group.kind else { return };
        for cause in std::mem::take(&mut classic.unrecorded_causes) {
            self.causes.add(&entry.id, &cause);
        }
    }

    /// Appends the metadata of a classic group, once for each write that the current request has queued.
    pub(super) fn write_metadata(self: &Arc<Self>, entry: &Arc<GroupEntry>, group: &mut Group, now: CurrentTime) {
        while let Some((write, value)) = group.take_metadata_write() {
            let record = (OffsetsTopicKey::Group { group: Arc::clone(&group.id) }.encode(), Some(value.encode()));
            // The result can be ignored: on failure, `write` itself answers the requests that wait for the change.
            let _ = self.write(entry, group, [record], GroupChange::MetadataWritten(write), now);
        }
    }

    /// Has to follow each change, before the group's lock is released.
    pub(super) fn update_timer_and_memory(&self, entry: &Arc<GroupEntry>, group: &mut Group) {
        if let Some(next) = group.next_deadline()
            && group.timer_at.is_none_or(|timer_at| next < timer_at)
        {
            group.timer_at = Some(next);
            self.timers.add(next, entry);
        }
        group.update_memory_share(&self.memory);
        entry.update_summary(group);
    }

    /// Appends the records of a change, in batches of limited size, and applies the change when they are durable.
    fn write(
        self: &Arc<Self>,
        entry: &Arc<GroupEntry>,
        group: &mut Group,
        records: impl IntoIterator<Item = EncodedRecord>,
        change: GroupChange,
        now: CurrentTime,
    ) -> Result<ChangeReceiver, ResponseError> {
        let append_result = self.append(entry, records, BatchEncoding::Plain, now);
        self.apply_when_durable(entry, group, append_result, change, now)
    }

    /// Appends the records of a share group. A change with many records is compressed, which saves memory: the delivery
    /// states of partitions differ in only a few bytes, and a cluster's storage keeps writes in memory for a minute.
    pub(super) fn write_share_records(
        self: &Arc<Self>,
        entry: &Arc<GroupEntry>,
        group: &mut Group,
        records: impl ExactSizeIterator<Item = EncodedRecord>,
        now: CurrentTime,
    ) -> Result<ChangeReceiver, ResponseError> {
        let encoding =
            if records.len() >= MIN_COMPRESSED_RECORDS { BatchEncoding::Compressed } else { BatchEncoding::Plain };
        let append_result = self.append(entry, records, encoding, now);
        self.apply_when_durable(entry, group, append_result, GroupChange::AppliedRecords, now)
    }

    /// Appends like [`Self::write`], but in one batch, so that the change is atomic.
    pub(super) fn write_batch(
        self: &Arc<Self>,
        entry: &Arc<GroupEntry>,
        group: &mut Group,
        records: Vec<EncodedRecord>,
        change: GroupChange,
        now: CurrentTime,
    ) -> Result<ChangeReceiver, ResponseError> {
        let batch: Vec<_> = records
            .into_iter()
            .map(|(key, value)| NewRecord { key: Some(key), value, timestamp: now.wall_ms })
            .collect();

        let append_result =
            self.runtime.log.append(entry.partition, &batch).map_err(|error| self.append_failed(entry, &error));
        self.apply_when_durable(entry, group, append_result, change, now)
    }

    /// Puts a change in flight, and spawns the task that applies it when its append is durable. If the append was
    /// refused, fails the change instead.
    pub(super) fn apply_when_durable(
        self: &Arc<Self>,
        entry: &Arc<GroupEntry>,
        group: &mut Group,
        append_result: Result<AppendFuture, ResponseError>,
        change: GroupChange,
        now: CurrentTime,
    ) -> Result<ChangeReceiver, ResponseError> {
        let durability = match append_result {
            Ok(durability) => durability,
            Err(code) => {
                change.fail(group, code, now);
                return Err(code);
            }
        };

        let is_already_applied = matches!(change, GroupChange::AppliedRecords);
        let change_number = group.add_in_flight(change);
        let (sender, receiver) = oneshot::channel();

        let coordinator = Arc::clone(self);
        let entry = Arc::clone(entry);
        self.runtime.tasks.spawn(async move {
            let result = match durability.await {
                Ok(()) => {
                    coordinator.finish_change(&entry, change_number);
                    Ok(())
                }
                Err(error) if is_already_applied => Err(coordinator.fail_and_reload(&entry, &error)),
                Err(error) => Err(coordinator.append_failed(&entry, &error)),
            };
            // The client may have disconnected.
            let _ = sender.send(result);
        });
        Ok(receiver)
    }

    /// Applies the change with this number, which has become durable, and removes the group if that has ended it.
    fn finish_change(self: &Arc<Self>, entry: &Arc<GroupEntry>, number: u64) {
        let is_gone = self.with_group(entry, |group, now| {
            let is_slow =
                group.offsets_in_flight_up_to(number) > MAX_QUICK_ITEMS || (group.is_dead() && group.size().is_large());
            off_worker_if(is_slow, || group.apply_durable(number, now));
            group.is_dead() && !group.has_in_flight()
        });

        // The next request for this id creates a new group.
        if is_gone && let Ok(partition) = self.runtime.partitions.partition_for(&entry.id) {
            partition.remove(entry);
        }
    }

    /// Appends records in batches of limited size. The returned future is ready when all of them are durable.
    fn append(
        &self,
        entry: &GroupEntry,
        records: impl IntoIterator<Item = EncodedRecord>,
        encoding: BatchEncoding,
        now: CurrentTime,
    ) -> Result<AppendFuture, ResponseError> {
        // Batches become durable in order, so it is enough to wait for the last one.
        let mut last_append: Option<AppendFuture> = None;
        let mut batch = Vec::new();
        let mut records = records.into_iter().peekable();
        while records.peek().is_some() {
            refill_batch(&mut batch, &mut records, now);
            let append_result = match encoding {
                BatchEncoding::Plain => self.runtime.log.append(entry.partition, &batch),
                BatchEncoding::Compressed => self.runtime.log.append_compressed(entry.partition, &batch),
            };
            let is_partly_written = last_append.is_some();
            match append_result {
                Ok(append) => last_append = Some(append),
                Err(error) if is_partly_written => return Err(self.fail_and_reload(entry, &error)),
                Err(error) => return Err(self.append_failed(entry, &error)),
            }
        }

        Ok(last_append.unwrap_or_else(|| Box::pin(async { Ok(()) })))
    }

    /// Like [`Self::append_failed`], but always reloads the partition. This is for failures after which the group in
    /// memory may differ from the log.
    fn fail_and_reload(&self, entry: &GroupEntry, error: &LogError) -> ResponseError {
        let code = self.append_failed(entry, error);
        self.runtime.schedule_reload(entry);
        code
    }

    /// Logs a failed append, reloads the partition if the error requires that, and returns the code for the client.
    pub(super) fn append_failed(&self, entry: &GroupEntry, error: &LogError) -> ResponseError {
        if !error.is_not_leader() {
            tracing::warn!(group = %entry.id, partition = entry.partition, %error, "group records cannot be stored");
        }
        if let Some(code) = append_error_code(error) {
            return code;
        }

        self.runtime.schedule_reload(entry);
        ResponseError::NotCoordinator
    }
}

/// Replaces the content of `batch` with the next records, until they reach [`BATCH_BYTES`] or none is left.
fn refill_batch(batch: &mut Vec<NewRecord>, records: &mut impl Iterator<Item = EncodedRecord>, now: CurrentTime) {
    batch.clear();
    let mut batch_bytes = 0;
    for (key, value) in records {
        batch_bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
        batch.push(NewRecord { key: Some(key), value, timestamp: now.wall_ms });
        if batch_bytes >= BATCH_BYTES {
            break;
        }
    }
}

/// Waits for the result of a change. Fails with `NotCoordinator` if the change's task was dropped.
pub(super) async fn wait_until_durable(receiver: ChangeReceiver) -> Result<(), ResponseError> {
    receiver.await.unwrap_or(Err(ResponseError::NotCoordinator))
}

fn offset_tombstones(group: &Arc<str>, partitions: &[TopicPartition]) -> impl Iterator<Item = EncodedRecord> {
    partitions.iter().map(move |partition| (offset_key(group, partition), None))
}

pub(super) fn offset_key(group: &Arc<str>, (topic, partition): &TopicPartition) -> Bytes {
    OffsetsTopicKey::Offset { group: Arc::clone(group), topic: Arc::clone(topic), partition: *partition }.encode()
}
