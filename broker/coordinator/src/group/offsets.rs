//! Committed offsets of groups, and their expiry.
//!
//! An offset expires after the retention time, unless a member subscribes to its topic. Offsets are stored by topic
//! name, and carry the topic's id to tell a deleted topic from a new one with the same name.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use kafka_protocol::ResponseError;
use lockgate_catalog::CatalogImage;
use lockgate_catalog::broker_settings::Retention;
use lockgate_catalog::retained::parse_id_alias;

use super::classic::ClassicGroup;
use super::limits::{MAX_OFFSET_BYTES_PER_GROUP, MAX_OFFSETS_PER_GROUP, MAX_QUICK_ITEMS, OFFSET_BYTES};
use super::member::MemberIdentity;
use super::memory::MemoryRoom;
use super::records::{OffsetCommitValue, subscribed_topics};
use super::restore::{is_cluster, is_of_later_catalog};
use super::state::{CurrentTime, Group, GroupChange, GroupKind, GroupState};
use super::transactional::PendingTransactionalOffsets;

const MS_PER_MINUTE: u64 = 60_000;

pub type TopicPartition = (Arc<str>, i32);

/// Durable offsets by topic and partition, and pending ones of open transactions.
#[derive(Debug, Default)]
pub struct GroupOffsets {
    topics: BTreeMap<Arc<str>, BTreeMap<i32, OffsetCommitValue>>,
    len: usize,
    bytes: usize,
    pub(super) pending: PendingTransactionalOffsets,
}

pub struct StoredOffset<'a> {
    pub topic: &'a Arc<str>,
    pub partition: i32,
    pub value: &'a OffsetCommitValue,
}

pub(super) struct OffsetGrowth {
    count: usize,
    pub(super) bytes: usize,
}

impl GroupOffsets {
    pub fn get(&self, topic: &str, partition: i32) -> Option<&OffsetCommitValue> {
        self.topics.get(topic)?.get(&partition)
    }

    /// Whether an open transaction has a pending offset for the partition.
    pub fn is_unstable(&self, topic: &str, partition: i32) -> bool {
        self.pending.contains(topic, partition)
    }

    pub fn iter(&self) -> impl Iterator<Item = StoredOffset<'_>> {
        self.topics.iter().flat_map(|(topic, partitions)| {
            partitions.iter().map(move |(&partition, value)| StoredOffset { topic, partition, value })
        })
    }

    /// Returns the number of durable offsets. Pending ones do not count.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there are neither durable nor pending offsets.
    pub fn is_empty(&self) -> bool {
        self.len == 0 && self.pending.is_empty()
    }

    /// Whether work on all offsets is too slow for an async worker.
    pub(super) fn is_large(&self) -> bool {
        self.len + self.pending.len() > MAX_QUICK_ITEMS
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes + self.pending.bytes()
    }

    pub(super) fn metadata_bytes(&self) -> usize {
        self.bytes - self.len * OFFSET_BYTES
    }

    /// Returns how much the group would grow if these offsets were committed.
    pub(super) fn growth(&self, offsets: &[(TopicPartition, OffsetCommitValue)]) -> OffsetGrowth {
        let mut count = 0;
        let mut bytes = 0;
        for ((topic, partition), value) in offsets {
            match self.get(topic, *partition) {
                Some(before) => bytes += value.bytes().saturating_sub(before.bytes()),
                None => {
                    count += 1;
                    bytes += value.bytes();
                }
            }
        }
        OffsetGrowth { count, bytes }
    }

    pub(super) fn apply(&mut self, offsets: Vec<(TopicPartition, OffsetCommitValue)>) {
        for ((topic, partition), value) in offsets {
            self.bytes += value.bytes();
            match self.topics.entry(topic).or_default().insert(partition, value) {
                Some(before) => self.bytes -= before.bytes(),
                None => self.len += 1,
            }
        }
    }

    pub(super) fn remove(&mut self, removed: &[TopicPartition]) {
        for (topic, partition) in removed {
            let Some(partitions) = self.topics.get_mut(topic) else { continue };
            if let Some(value) = partitions.remove(partition) {
                self.len -= 1;
                self.bytes -= value.bytes();
            }
            if partitions.is_empty() {
                self.topics.remove(topic);
            }
        }
    }

    pub(super) fn partitions_where(
        &self,
        matches: impl Fn(&Arc<str>, &OffsetCommitValue) -> bool,
    ) -> Vec<TopicPartition> {
        self.iter()
            .filter(|stored| matches(stored.topic, stored.value))
            .map(|stored| (Arc::clone(stored.topic), stored.partition))
            .collect()
    }
}

impl OffsetCommitValue {
    pub(super) fn bytes(&self) -> usize {
        OFFSET_BYTES + self.metadata.len()
    }

    /// Whether the offset belongs to the current topic with this name, not to a deleted one. True without a topic id.
    pub fn is_current(&self, image: &CatalogImage, topic: &str) -> bool {
        let Some(id) = self.topic_id else { return true };
        match image.topic(topic) {
            Some(topic) => topic.id == id,
            // A topic that this broker has not heard of yet counts as current, unless the offset is parked.
            None => is_of_later_catalog(image, self) && parse_id_alias(topic).is_none(),
        }
    }

    /// Whether the topic is deleted, so that the offset can be removed. In a cluster the id has to be among the deleted
    /// topics: this broker's catalog may still have an older topic with the same name.
    pub(super) fn is_orphaned(&self, image: &CatalogImage, topic: &str) -> bool {
        let Some(id) = self.topic_id else { return false };
        if is_cluster(image) {
            return image.deleted_topics.contains(&id);
        }
        let is_live_or_restorable = image.stored_topic(id).is_some();
        !is_live_or_restorable && !self.is_current(image, topic)
    }

    /// A cluster that was restored to an earlier point in time lacks all commits since that point, so its offsets look
    /// older than they are. They are therefore kept for the retention time after the restore.
    fn is_kept_after_restore(&self, image: &CatalogImage, retention_ms: i64, now: CurrentTime) -> bool {
        let Some(restored) = &image.restored else { return false };
        let is_restore_recent = now.wall_ms.saturating_sub(restored.at_ms) < retention_ms;
        is_restore_recent && self.commit_timestamp < restored.at_ms
    }

    /// Whether the retention time since `since_ms` has passed. An expiry time from the client takes precedence.
    fn is_expired(&self, since_ms: i64, retention_ms: i64, now: CurrentTime) -> bool {
        match self.expire_timestamp {
            Some(expire) => now.wall_ms >= expire,
            None => now.wall_ms.saturating_sub(since_ms) >= retention_ms,
        }
    }
}

#[derive(Debug)]
pub(super) enum SubscribedTopics {
    Topics(HashSet<Arc<str>>),
    /// A subscription cannot be decoded, so any topic may be in it.
    Unknown,
}

impl SubscribedTopics {
    pub(super) fn contains(&self, topic: &str) -> bool {
        match self {
            Self::Topics(topics) => topics.contains(topic),
            Self::Unknown => true,
        }
    }
}

impl Group {
    /// Replaces times in the future, which remain after the clock was set back. Retention then starts now.
    pub(super) fn clamp_future_timestamps(&mut self, now: CurrentTime) {
        match &mut self.kind {
            GroupKind::Classic(classic) => classic.state_since_ms = classic.state_since_ms.min(now.wall_ms),
            GroupKind::Consumer(_) | GroupKind::Share(_) | GroupKind::Streams(_) => {}
        }
        for value in self.offsets.topics.values_mut().flat_map(BTreeMap::values_mut) {
            value.commit_timestamp = value.commit_timestamp.min(now.wall_ms);
        }
    }

    /// Whether the limits allow these offsets. Replacing offsets without more metadata is always allowed.
    pub(super) fn has_room_for(&self, offsets: &[(TopicPartition, OffsetCommitValue)], room: MemoryRoom<'_>) -> bool {
        self.is_within_limits(self.offsets.growth(offsets), room)
    }

    /// Like [`Self::has_room_for`], for pending offsets, which do not replace others.
    pub(super) fn has_room_for_transactional(
        &self,
        offsets: &[(TopicPartition, OffsetCommitValue)],
        room: MemoryRoom<'_>,
    ) -> bool {
        let bytes = offsets.iter().map(|(_, value)| value.bytes()).sum();
        self.is_within_limits(OffsetGrowth { count: offsets.len(), bytes }, room)
    }

    fn is_within_limits(&self, OffsetGrowth { count, bytes }: OffsetGrowth, room: MemoryRoom<'_>) -> bool {
        let current_count = self.offsets.len() + self.offsets.pending.len();
        let count_fits = count == 0 || current_count + count <= MAX_OFFSETS_PER_GROUP;
        let bytes_fit = bytes == 0 || self.offsets.bytes() + bytes <= MAX_OFFSET_BYTES_PER_GROUP;
        count_fits && bytes_fit && room.fits(bytes)
    }

    /// In a classic group, this also restarts the member's session.
    pub(super) fn check_commit(
        &mut self,
        identity: &MemberIdentity,
        offsets: &[(TopicPartition, OffsetCommitValue)],
        now: CurrentTime,
    ) -> Result<(), ResponseError> {
        self.check_alive()?;
        match &mut self.kind {
            GroupKind::Classic(classic) => classic.check_commit(identity, now),
            GroupKind::Consumer(consumer) => consumer.check_commit(identity, offsets),
            GroupKind::Streams(streams) => streams.check_commit(identity, offsets),
            GroupKind::Share(_) => Err(ResponseError::GroupIdNotFound),
        }
    }

    /// Checks that offsets may be deleted. The caller has to keep the offsets of [`Self::subscribed`] topics.
    pub(super) fn check_offset_delete(&self) -> Result<(), ResponseError> {
        self.check_alive()?;
        let subscriptions_are_known = match &self.kind {
            GroupKind::Classic(classic) => classic.state == GroupState::Empty || classic.has_consumer_protocol_type(),
            GroupKind::Consumer(_) | GroupKind::Streams(_) => true,
            GroupKind::Share(_) => return Err(ResponseError::GroupIdNotFound),
        };
        if subscriptions_are_known { Ok(()) } else { Err(ResponseError::NonEmptyGroup) }
    }

    /// Returns the topics that members subscribe to. This decodes all subscriptions, so do not call it for each topic.
    pub(super) fn subscribed(&self) -> SubscribedTopics {
        match &self.kind {
            GroupKind::Classic(classic) => classic.subscribed(),
            GroupKind::Consumer(consumer) => {
                SubscribedTopics::Topics(consumer.subscribed_topics().into_iter().cloned().collect())
            }
            GroupKind::Streams(streams) => SubscribedTopics::Topics(streams.subscribed_topics().collect()),
            GroupKind::Share(share) => {
                SubscribedTopics::Topics(share.subscribed_topics().into_iter().cloned().collect())
            }
        }
    }

    /// Returns the expired offsets and those of deleted topics. It leaves out partitions with another commit in flight,
    /// because a tombstone behind that commit would delete it.
    pub(super) fn removable_offsets(&self, image: &CatalogImage, now: CurrentTime) -> Vec<TopicPartition> {
        let mut offsets = self.offsets_of_deleted_topics(image);
        let expired = self.expired_offsets(image, now).into_iter();
        offsets.extend(expired.filter(|partition| !self.is_kept_for_mirror(image, partition, now)));
        offsets.sort();
        offsets.dedup();
        offsets
    }

    /// Offsets of deleted topics, also if new topics have their names.
    pub(super) fn offsets_of_deleted_topics(&self, image: &CatalogImage) -> Vec<TopicPartition> {
        let deleted = self.offsets.partitions_where(|topic, value| value.is_orphaned(image, topic));
        self.without_pending_commits(deleted)
    }

    /// Returns the retention time of offsets. Brokers may have different settings, and the longest one applies.
    fn longest_retention_ms(&self, image: &CatalogImage) -> i64 {
        // This broker's own setting is in milliseconds, and is compared below.
        let own_minutes = 0;
        let reported_minutes = image.broker_settings.longest(Retention::Offsets, own_minutes);
        let reported_ms = reported_minutes.saturating_mul(MS_PER_MINUTE);
        self.settings.offsets_retention_ms.max(i64::try_from(reported_ms).unwrap_or(i64::MAX))
    }

    /// Returns the partitions whose offsets are past their retention time, except in subscribed topics.
    pub(super) fn expired_offsets(&self, image: &CatalogImage, now: CurrentTime) -> Vec<TopicPartition> {
        let retention_ms = self.longest_retention_ms(image);
        let expired = self.offsets.partitions_where(|_, value| {
            if value.is_kept_after_restore(image, retention_ms, now) {
                return false;
            }
            self.retention_since(value).is_some_and(|since_ms| value.is_expired(since_ms, retention_ms, now))
        });
        if expired.is_empty() {
            return expired;
        }

        let subscribed = self.subscribed();
        self.without_pending_commits(expired.into_iter().filter(|(topic, _)| !subscribed.contains(topic)).collect())
    }

    /// Start of an offset's retention time (milliseconds since 1970), as in Kafka's `offsetExpirationCondition`: when a
    /// classic group became empty, otherwise the commit. `None` if the offset does not expire.
    fn retention_since(&self, value: &OffsetCommitValue) -> Option<i64> {
        if self.is_dead() {
            return None;
        }
        match &self.kind {
            GroupKind::Classic(classic) => classic.retention_since(value),
            GroupKind::Consumer(_) | GroupKind::Streams(_) => Some(value.commit_timestamp),
            GroupKind::Share(_) => None,
        }
    }

    /// Removes partitions with a commit in flight or in an open transaction.
    fn without_pending_commits(&self, mut partitions: Vec<TopicPartition>) -> Vec<TopicPartition> {
        let may_have_commits = self.has_in_flight() || !self.offsets.pending.is_empty();
        if partitions.is_empty() || !may_have_commits {
            return partitions;
        }

        let mut committing: HashSet<_> = self.offsets.pending.iter().collect();
        for change in self.in_flight() {
            if let GroupChange::OffsetsCommitted(offsets) = change {
                committing.extend(offsets.iter().map(|(partition, _)| partition));
            }
        }
        partitions.retain(|partition| !committing.contains(partition));
        partitions
    }

    /// All partitions with an offset, including those in flight and in open transactions.
    pub(super) fn offset_partitions(&self) -> Vec<TopicPartition> {
        let mut partitions = self.offsets.partitions_where(|_, _| true);
        partitions.extend(self.offsets.pending.iter().cloned());
        for change in self.in_flight() {
            if let GroupChange::OffsetsCommitted(offsets) = change {
                partitions.extend(offsets.iter().map(|(partition, _)| partition.clone()));
            }
        }
        partitions
    }
}

impl ClassicGroup {
    fn has_consumer_protocol_type(&self) -> bool {
        self.protocol_type.as_deref() == Some(super::CONSUMER_PROTOCOL_TYPE)
    }

    fn check_commit(&mut self, identity: &MemberIdentity, now: CurrentTime) -> Result<(), ResponseError> {
        // Tools, and consumers that assign partitions themselves, commit without a generation.
        if self.state == GroupState::Empty && identity.generation < 0 {
            return Ok(());
        }

        let is_anonymous = identity.generation < 0 && identity.member.is_empty() && identity.instance.is_none();
        if is_anonymous {
            return Err(ResponseError::UnknownMemberId);
        }
        self.check_identity(identity)?;
        if self.state == GroupState::CompletingRebalance {
            return Err(ResponseError::RebalanceInProgress);
        }

        if let Some(member) = self.members.get_mut(&identity.member) {
            member.restart_session(now.at);
        }
        Ok(())
    }

    fn subscribed(&self) -> SubscribedTopics {
        let mut topics = HashSet::new();
        if !self.has_consumer_protocol_type() {
            return SubscribedTopics::Topics(topics);
        }

        for member in self.members.values() {
            let protocol = member.protocols.iter().find(|protocol| Some(&protocol.name) == self.protocol.as_ref());
            let protocol = protocol.or(member.protocols.first());
            let Some(subscribed) = protocol.and_then(|protocol| subscribed_topics(&protocol.metadata)) else {
                return SubscribedTopics::Unknown;
            };
            topics.extend(subscribed);
        }
        SubscribedTopics::Topics(topics)
    }

    fn retention_since(&self, value: &OffsetCommitValue) -> Option<i64> {
        // No member has ever joined: the group only stores offsets.
        if self.protocol_type.is_none() {
            return Some(value.commit_timestamp);
        }

        match self.state {
            // Records of Kafka before 2.1 do not have the time.
            GroupState::Empty if self.state_since_ms < 0 => Some(value.commit_timestamp),
            GroupState::Empty => Some(self.state_since_ms),
            GroupState::Stable if self.has_consumer_protocol_type() => Some(value.commit_timestamp),
            // The group is rebalancing, or its members are not consumers, so any of its offsets may be in use.
            _ => None,
        }
    }
}
