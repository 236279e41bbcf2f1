//! Offsets that producers commit in transactions. They are pending until the transaction's marker is in the group's
//! partition of the offsets topic. Of two commits for one partition, the later one in the log wins.
//!
//! A *change* is an append for a group. Changes are numbered, and take effect in that order once they are durable.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use lockgate_log::records::NewRecord;
use lockgate_log::{EndMarker, LogError, VerificationGuard};

use super::changes::wait_until_durable;
use super::coordinator::{GroupCoordinator, check_group_id};
use super::member::MemberIdentity;
use super::offsets::TopicPartition;
use super::records::{OffsetCommitValue, OffsetsTopicKey};
use super::state::{CurrentTime, Group, GroupChange, GroupKind, GroupState};
use crate::runtime::Requester;

/// Offsets that a producer commits in a transaction (TxnOffsetCommit).
pub struct TransactionalOffsetCommit {
    pub member: MemberIdentity,
    /// Producer id and epoch.
    pub producer: (i64, i16),
    /// Ties the commit to the check that its transaction includes the group: see [`GroupCoordinator::begin_verification`].
    pub guard: Option<VerificationGuard>,
    pub offsets: Vec<(TopicPartition, OffsetCommitValue)>,
}

/// Pending offsets of a group, by producer id.
#[derive(Debug, Default)]
pub(super) struct PendingTransactionalOffsets {
    by_producer: HashMap<i64, TransactionOffsets>,
}

#[derive(Debug, Default)]
struct TransactionOffsets {
    /// The number of the group's last change that added offsets. It precedes the marker in the log, so it is durable once the
    /// marker is.
    last_change: u64,
    offsets: BTreeMap<TopicPartition, OffsetCommitValue>,
}

impl PendingTransactionalOffsets {
    pub(super) fn is_empty(&self) -> bool {
        self.by_producer.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.by_producer.values().map(|transaction| transaction.offsets.len()).sum()
    }

    /// Approximate memory (bytes).
    pub(super) fn bytes(&self) -> usize {
        self.by_producer
            .values()
            .flat_map(|transaction| transaction.offsets.values())
            .map(OffsetCommitValue::bytes)
            .sum()
    }

    pub(super) fn contains(&self, topic: &str, partition: i32) -> bool {
        self.iter().any(|(pending_topic, index)| *index == partition && &**pending_topic == topic)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &TopicPartition> {
        self.by_producer.values().flat_map(|transaction| transaction.offsets.keys())
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = (&TopicPartition, &OffsetCommitValue)> {
        self.by_producer.values().flat_map(|transaction| &transaction.offsets)
    }

    /// Adds offsets to a producer's transaction. `change` is the number of the group's change that has appended them.
    pub(super) fn add(&mut self, producer_id: i64, offsets: Vec<(TopicPartition, OffsetCommitValue)>, change: u64) {
        let transaction = self.by_producer.entry(producer_id).or_default();
        transaction.last_change = change;
        transaction.offsets.extend(offsets);
    }

    /// Removes offsets because a later commit without a transaction, or a deletion, has been appended.
    pub(super) fn remove<'a>(&mut self, partitions: impl Iterator<Item = &'a TopicPartition>) {
        if self.by_producer.is_empty() {
            return;
        }

        for partition in partitions {
            for transaction in self.by_producer.values_mut() {
                transaction.offsets.remove(partition);
            }
        }
        self.by_producer.retain(|_, transaction| !transaction.offsets.is_empty());
    }

    fn take(&mut self, producer_id: i64) -> Option<TransactionOffsets> {
        self.by_producer.remove(&producer_id)
    }
}

/// A commit that is not made for a member has a negative generation.
fn lacks_generation(identity: &MemberIdentity) -> bool {
    identity.generation < 0
}

impl Group {
    /// Whether a producer may commit for this member. Older clients do not identify the member.
    fn check_transactional_commit(
        &self,
        identity: &MemberIdentity,
        offsets: &[(TopicPartition, OffsetCommitValue)],
    ) -> Result<(), ResponseError> {
        self.check_alive()?;

        let is_anonymous = lacks_generation(identity) && identity.member.is_empty() && identity.instance.is_none();
        match &self.kind {
            GroupKind::Share(_) => Err(ResponseError::GroupIdNotFound),
            GroupKind::Classic(_) | GroupKind::Consumer(_) | GroupKind::Streams(_) if is_anonymous => Ok(()),
            GroupKind::Classic(classic) => {
                if lacks_generation(identity) && classic.state == GroupState::Empty {
                    return Ok(());
                }
                classic.check_identity(identity)
            }
            GroupKind::Consumer(consumer) => consumer.check_commit(identity, offsets),
            GroupKind::Streams(streams) => streams.check_commit(identity, offsets),
        }
    }

    /// Applies or drops the producer's offsets once its marker is durable.
    pub(super) fn end_transaction(&mut self, producer_id: i64, commit: bool, now: CurrentTime) {
        let Some(transaction) = self.offsets.pending.take(producer_id) else { return };
        // The marker is durable, so the transaction's changes and all before them are too. Apply those first, so that an earlier
        // commit cannot overwrite the transaction's offsets later.
        self.apply_durable(transaction.last_change, now);
        if commit {
            self.offsets.apply(transaction.offsets.into_iter().collect());
        }
    }
}

impl GroupCoordinator {
    /// The partition of the offsets topic that stores a group.
    pub fn partition_for(&self, group: &str) -> Result<i32, ResponseError> {
        check_group_id(group)?;
        Ok(self.runtime.partitions.partition_for(group)?.index)
    }

    /// Before a transaction's first commit for a group, the transaction coordinator has to confirm that the transaction includes
    /// the group's partition. Returns the guard that the commit then passes, or `None` if no verification is needed.
    pub fn begin_verification(
        &self,
        group: &str,
        (producer_id, epoch): (i64, i16),
    ) -> Result<Option<VerificationGuard>, ResponseError> {
        let partition = self.partition_for(group)?;
        self.runtime.log.begin_verification(partition, producer_id, epoch).map_err(|error| match error {
            LogError::Refused { code, .. } => code,
            _ => ResponseError::NotCoordinator,
        })
    }

    /// Appends the offsets of a TxnOffsetCommit, and waits until they are durable. They stay pending until the transaction ends.
    pub async fn commit_transactional_offsets(
        self: &Arc<Self>,
        requester: &Requester,
        commit: TransactionalOffsetCommit,
    ) -> Result<(), ResponseError> {
        let TransactionalOffsetCommit { member: identity, producer, guard, offsets } = commit;
        check_group_id(&identity.group)?;
        let entry = if lacks_generation(&identity) {
            self.find_or_create(&identity.group, Some(requester))?
        } else {
            self.runtime.partitions.find(&identity.group)?.ok_or(ResponseError::IllegalGeneration)?
        };

        // The closure runs under the group's lock.
        let outcome_receiver = self.with_group_for(Some(requester), &entry, |group, now| {
            group.check_transactional_commit(&identity, &offsets)?;
            // Offsets are stored by topic name, so those of deleted and restored topics have to move first.
            self.place_offsets(&entry, group, now)?;
            if !group.has_room_for_transactional(&offsets, self.memory.room(Some(requester))) {
                return Err(ResponseError::InvalidCommitOffsetSize);
            }

            let records: Vec<_> = offsets.iter().map(|offset| record(&identity.group, offset, now)).collect();
            let durability = self
                .runtime
                .log
                .append_transactional(entry.partition, &records, producer, guard)
                .map_err(|error| self.append_failed(&entry, &error))?;

            // Register the append as the group's next numbered change, and keep that number with the pending offsets.
            let outcome_receiver =
                self.apply_when_durable(&entry, group, Ok(durability), GroupChange::TransactionalOffsets, now)?;
            let change_number = group.last_change();
            let (producer_id, _) = producer;
            group.offsets.pending.add(producer_id, offsets, change_number);
            Ok(outcome_receiver)
        })?;

        wait_until_durable(outcome_receiver).await
    }

    /// Writes a transaction's marker to a partition of the offsets topic, and applies or drops the offsets of all its
    /// groups.
    pub async fn end_transaction(self: &Arc<Self>, partition: i32, marker: EndMarker) -> Result<(), LogError> {
        let loaded_partition = self.runtime.partitions.get(partition).ok_or(LogError::NotLeader)?;
        // Refuse until the partition's log is replayed: a replay in progress might miss the marker.
        if loaded_partition.error().is_some() {
            return Err(LogError::NotLeader);
        }

        let marker_write = self.runtime.log.append_marker(partition, marker)?;
        marker_write.await?;

        for entry in loaded_partition.entries() {
            self.with_group(&entry, |group, now| group.end_transaction(marker.producer_id, marker.commit, now));
        }
        Ok(())
    }
}

fn record(
    group: &Arc<str>,
    (topic_partition, value): &(TopicPartition, OffsetCommitValue),
    now: CurrentTime,
) -> NewRecord {
    let (topic, partition) = topic_partition;
    let key = OffsetsTopicKey::Offset { group: Arc::clone(group), topic: Arc::clone(topic), partition: *partition };
    let value: Bytes = value.encode();
    NewRecord { key: Some(key.encode()), value: Some(value), timestamp: now.wall_ms }
}
