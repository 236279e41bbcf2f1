//! Offsets that producers commit in transactions. They are pending until the transaction's marker is in the group's
//! partition of the offsets topic. Of two commits for one partition, the later one in the log wins.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use kafka_protocol::ResponseError;
use lockgate_common::tasks::off_worker_if;
use lockgate_log::records::NewRecord;
use lockgate_log::{EndMarker, LogError, VerificationGuard};

use super::changes::{ChangeReceiver, offset_key, wait_until_durable};
use super::coordinator::{GroupCoordinator, GroupEntry, check_group_id};
use super::limits::{MAX_BATCH_BYTES, MAX_QUICK_ITEMS};
use super::lock::in_turn;
use super::member::MemberIdentity;
use super::offsets::TopicPartition;
use super::records::OffsetCommitValue;
use super::state::{CurrentTime, Group, GroupChange, GroupKind, GroupState};
use crate::runtime::Requester;
use crate::txn::ProducerIdAndEpoch;

/// Offsets that a producer commits in a transaction (TxnOffsetCommit).
pub struct TransactionalOffsetCommit {
    pub member: MemberIdentity,
    pub producer: ProducerIdAndEpoch,
    /// Ties the commit to the check that its transaction includes the group: see [`GroupCoordinator::begin_verification`].
    pub guard: Option<VerificationGuard>,
    pub offsets: Vec<(TopicPartition, OffsetCommitValue)>,
}

/// Pending offsets of a group, by producer id.
#[derive(Debug, Default)]
pub(super) struct PendingTransactionalOffsets {
    by_producer: HashMap<i64, TransactionOffsets>,
    by_topic: BTreeMap<Arc<str>, BTreeSet<PendingKey>>,
    len: usize,
    bytes: usize,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct PendingKey {
    partition: i32,
    producer_id: i64,
}

#[derive(Debug, Default)]
struct TransactionOffsets {
    /// The group's last change that added offsets precedes the marker in the log, so it is durable once the
    /// marker is.
    last_change_number: u64,
    offsets: BTreeMap<TopicPartition, OffsetCommitValue>,
}

impl PendingTransactionalOffsets {
    pub(super) fn is_empty(&self) -> bool {
        self.by_producer.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn contains(&self, topic: &str, partition: i32) -> bool {
        self.first_producer(topic, partition).is_some()
    }

    /// Returns one of the producers that have an offset for the partition.
    fn first_producer(&self, topic: &str, partition: i32) -> Option<i64> {
        let first_key = PendingKey { partition, producer_id: i64::MIN };
        let last_key = PendingKey { partition, producer_id: i64::MAX };
        let key = self.by_topic.get(topic)?.range(first_key..=last_key).next()?;
        Some(key.producer_id)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &TopicPartition> {
        self.by_producer.values().flat_map(|transaction| transaction.offsets.keys())
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = (&TopicPartition, &OffsetCommitValue)> {
        self.by_producer.values().flat_map(|transaction| &transaction.offsets)
    }

    /// Adds offsets to a producer's transaction.
    pub(super) fn add(
        &mut self,
        producer_id: i64,
        offsets: Vec<(TopicPartition, OffsetCommitValue)>,
        change_number: u64,
    ) {
        let transaction = self.by_producer.entry(producer_id).or_default();
        transaction.last_change_number = change_number;
        for ((topic, partition), value) in offsets {
            self.by_topic.entry(Arc::clone(&topic)).or_default().insert(PendingKey { partition, producer_id });
            self.bytes += value.bytes();
            match transaction.offsets.insert((topic, partition), value) {
                Some(before) => self.bytes -= before.bytes(),
                None => self.len += 1,
            }
        }
    }

    /// Removes offsets because a later commit without a transaction, or a deletion, has been appended.
    pub(super) fn remove<'a>(&mut self, partitions: impl Iterator<Item = &'a TopicPartition>) {
        for key @ (topic, partition) in partitions {
            while let Some(producer_id) = self.first_producer(topic, *partition) {
                let transaction = self.by_producer.get_mut(&producer_id).expect("both maps have the same offsets");
                let value = transaction.offsets.remove(key).expect("both maps have the same offsets");
                if transaction.offsets.is_empty() {
                    self.by_producer.remove(&producer_id);
                }
                self.note_removal(producer_id, key, &value);
            }
        }
    }

    fn take(&mut self, producer_id: i64) -> Option<TransactionOffsets> {
        let transaction = self.by_producer.remove(&producer_id)?;
        for (key, value) in &transaction.offsets {
            self.note_removal(producer_id, key, value);
        }
        Some(transaction)
    }

    /// Updates the other fields for an offset that has left `by_producer`.
    fn note_removal(&mut self, producer_id: i64, (topic, partition): &TopicPartition, value: &OffsetCommitValue) {
        self.len -= 1;
        self.bytes -= value.bytes();
        if let Some(partitions) = self.by_topic.get_mut(topic) {
            partitions.remove(&PendingKey { partition: *partition, producer_id });
            if partitions.is_empty() {
                self.by_topic.remove(topic);
            }
        }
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
        self.apply_durable(transaction.last_change_number, now);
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
        (producer_id, epoch): ProducerIdAndEpoch,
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
        let identity = &commit.member;
        check_group_id(&identity.group)?;
        let entry = if lacks_generation(identity) {
            self.find_or_create(&identity.group, Some(requester))?
        } else {
            self.runtime.partitions.find(&identity.group)?.ok_or(ResponseError::IllegalGeneration)?
        };

        let coordinator = Arc::clone(self);
        let requester = requester.clone();
        let append = in_turn(entry, move |entry| {
            let is_slow = commit.offsets.len() > MAX_QUICK_ITEMS;
            off_worker_if(is_slow, || coordinator.append_transactional_offsets(&requester, entry, commit))
        });
        wait_until_durable(append.await??).await
    }

    fn append_transactional_offsets(
        self: &Arc<Self>,
        requester: &Requester,
        entry: &Arc<GroupEntry>,
        commit: TransactionalOffsetCommit,
    ) -> Result<ChangeReceiver, ResponseError> {
        let TransactionalOffsetCommit { member: identity, producer, guard, offsets } = commit;
        self.with_group_for(Some(requester), entry, |group, now| {
            group.check_transactional_commit(&identity, &offsets)?;
            self.move_misplaced_offsets(entry, group, now)?;
            if !group.has_room_for_transactional(&offsets, self.memory.room(Some(requester))) {
                return Err(ResponseError::InvalidCommitOffsetSize);
            }

            let records = batch_records(&identity.group, &offsets, now)?;
            entry.expect_pending_offsets();
            let durability = self
                .runtime
                .log
                .append_transactional(entry.partition, &records, producer, guard)
                .map_err(|error| self.append_failed(entry, &error))?;

            let outcome_receiver =
                self.apply_when_durable(entry, group, Ok(durability), GroupChange::TransactionalOffsets, now)?;
            let change_number = group.last_change_number();
            let (producer_id, _) = producer;
            group.offsets.pending.add(producer_id, offsets, change_number);
            Ok(outcome_receiver)
        })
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

        for entry in loaded_partition.entries().iter().filter(|entry| entry.may_have_pending_offsets()) {
            self.with_group(entry, |group, now| {
                let is_slow = group.offsets.pending.len() > MAX_QUICK_ITEMS;
                off_worker_if(is_slow, || group.end_transaction(marker.producer_id, marker.commit, now));
            });
        }
        Ok(())
    }
}

/// Encodes the offsets, which have to fit into one batch. Each key repeats the group's id, so this stops as soon as they do not.
fn batch_records(
    group: &Arc<str>,
    offsets: &[(TopicPartition, OffsetCommitValue)],
    now: CurrentTime,
) -> Result<Vec<NewRecord>, ResponseError> {
    let mut records = Vec::new();
    let mut bytes = 0;
    for (partition, value) in offsets {
        let key = offset_key(group, partition);
        let value = value.encode();
        bytes += key.len() + value.len();
        if bytes > MAX_BATCH_BYTES {
            return Err(ResponseError::InvalidCommitOffsetSize);
        }
        records.push(NewRecord { key: Some(key), value: Some(value), timestamp: now.wall_ms });
    }
    Ok(records)
}

#[cfg(test)]
mod tests {
    use rand::RngExt;

    use super::*;

    fn offset(metadata_bytes: usize) -> OffsetCommitValue {
        OffsetCommitValue {
            offset: 0,
            leader_epoch: 0,
            metadata: "m".repeat(metadata_bytes).into(),
            commit_timestamp: 0,
            expire_timestamp: None,
            second_of_first_hour: None,
            topic_id: None,
        }
    }

    #[test]
    fn index_and_sums_follow_the_pending_offsets() {
        let mut random = lockgate_seed::rng(447);
        let mut pending = PendingTransactionalOffsets::default();
        let partitions: Vec<TopicPartition> = vec![("a".into(), 0), ("a".into(), 1), ("b".into(), 0)];
        for _ in 0..1_000 {
            let producer_id = random.random_range(0..3);
            let partition = &partitions[random.random_range(0..partitions.len())];
            match random.random_range(0..4) {
                0 => pending.remove(std::iter::once(partition)),
                1 => drop(pending.take(producer_id)),
                _ => pending.add(producer_id, vec![(partition.clone(), offset(random.random_range(0..9)))], 1),
            }

            assert_eq!(pending.len(), pending.iter().count());
            assert_eq!(pending.is_empty(), pending.by_topic.is_empty());
            assert_eq!(pending.bytes(), pending.entries().map(|(_, value)| value.bytes()).sum::<usize>());
            for key @ (topic, index) in &partitions {
                assert_eq!(pending.contains(topic, *index), pending.iter().any(|other| other == key));
            }
        }
    }
}
