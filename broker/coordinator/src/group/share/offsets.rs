//! Start offsets of share groups, as administrators, mirrors and metrics see and change them. They do not expire: a
//! queue that has lost its position would skip records or deliver all of them again.

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use lockgate_catalog::CatalogImage;
use lockgate_share_groups::state::Snapshot;
use uuid::Uuid;

use super::coordinator::{IfUnused, NO_TOPICS};
use super::records::{ShareRecord, StoredState};
use super::{PartitionKey, ShareGroup};
use crate::group::coordinator::{GroupCoordinator, GroupEntry, NO_REQUESTER, check_group_id};
use crate::group::first_hour::HOUR_SECONDS;
use crate::group::limits::{MAX_BYTES_FOR_MIRRORS, MAX_GROUPS_FOR_MIRRORS};
use crate::group::restore::is_cluster;
use crate::group::state::{CurrentTime, DurabilityWait, Group, GroupKind};
use crate::group::{CommittedOffset, GroupError, MirroredOffset};
use crate::runtime::Requester;

/// A mirror's copy has not been changed in this cluster.
const CHANGED_MS_OF_COPY: i64 = 0;

/// The position of a share group in a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareOffset {
    pub topic: Uuid,
    pub partition: i32,
    pub leader_epoch: i32,
    /// `None` before the first fetch.
    pub snapshot: Option<Snapshot>,
}

/// The topic of a state, and whether the state counts as a mirror's copy.
pub(in crate::group) struct StateOrigin {
    pub(in crate::group) topic: Uuid,
    pub(in crate::group) is_copy: bool,
}

impl StoredState {
    pub(super) fn counts_as_copy(&self) -> bool {
        self.changed_ms == CHANGED_MS_OF_COPY
    }

    fn was_changed_here_since(&self, since_ms: i64) -> bool {
        self.changed_ms > CHANGED_MS_OF_COPY && self.changed_ms >= since_ms
    }
}

impl ShareGroup {
    /// Whether the group has states, and changed none of them more than an hour after its first use.
    pub(in crate::group) fn is_short_lived(&self) -> bool {
        let is_early = |state: &StoredState| match state.first_used_ms {
            Some(first_used_ms) => state.changed_ms - first_used_ms < i64::from(HOUR_SECONDS) * 1_000,
            None => state.counts_as_copy(),
        };
        !self.states.is_empty() && self.states.values().all(is_early)
    }

    pub(in crate::group) fn start_offset(&self, partition: PartitionKey) -> Option<i64> {
        let snapshot = self.states.get(&partition)?.snapshot.as_ref()?;
        Some(snapshot.start_offset())
    }

    /// A topic appears once for each of its partitions.
    pub(in crate::group) fn state_origins(&self) -> impl Iterator<Item = StateOrigin> {
        self.states.iter().map(|(&(topic, _), state)| StateOrigin { topic, is_copy: state.counts_as_copy() })
    }

    /// Returns the group's positions. A partition without a state starts at offset 0, which the next heartbeat will store,
    /// so it has a lag even while the group has no members.
    fn offsets(&self, image: &CatalogImage) -> Vec<ShareOffset> {
        let mut offsets = Vec::with_capacity(self.states.len());
        for (&(topic, partition), state) in &self.states {
            offsets.push(ShareOffset {
                topic,
                partition,
                leader_epoch: state.leader_epoch,
                snapshot: state.snapshot.clone(),
            });
        }
        for (topic, partition) in self.partitions_without_state(image) {
            offsets.push(ShareOffset { topic, partition, leader_epoch: 0, snapshot: Some(Snapshot::at(0)) });
        }

        offsets.sort_by_key(|offset| (offset.topic, offset.partition));
        offsets
    }

    fn partitions_without_state(&self, image: &CatalogImage) -> impl Iterator<Item = PartitionKey> {
        self.topic_ids()
            .filter_map(|id| image.topic_by_id(id))
            .flat_map(|topic| (0..topic.partitions).map(|index| (topic.id, index)))
            .filter(|key| !self.states.contains_key(key))
    }

    /// The ids of the topics that have states, each once.
    fn topic_ids(&self) -> impl Iterator<Item = Uuid> {
        let first_topic = self.states.keys().next().map(|(topic, _)| *topic);
        std::iter::successors(first_topic, |topic| self.topic_after(*topic))
    }

    /// The next higher id of a topic that has states.
    fn topic_after(&self, topic: Uuid) -> Option<Uuid> {
        let after_last_partition = (topic, i32::MAX);
        let (next_key, _) = self.states.range(after_last_partition..).next()?;
        let (next_topic, _) = *next_key;
        Some(next_topic)
    }

    /// The start offsets in existing topics, from which the lag metrics are computed.
    pub(in crate::group) fn committed_offsets(&self, image: &CatalogImage) -> Vec<CommittedOffset> {
        let mut committed = Vec::new();
        for ShareOffset { topic: topic_id, partition, snapshot, .. } in self.offsets(image) {
            if let Some(name) = image.topic_names.get(&topic_id)
                && let Some(snapshot) = snapshot
            {
                committed.push(CommittedOffset {
                    topic: name.as_str().into(),
                    topic_id,
                    partition,
                    offset: snapshot.start_offset(),
                    snapshot: Some(snapshot),
                });
            }
        }
        committed
    }

    /// Whether the group has members, or a state that has changed since `since_ms`. A mirror's copies do not count.
    pub(in crate::group) fn is_used_since(&self, since_ms: i64) -> bool {
        !self.is_empty() || self.states.values().any(|state| state.was_changed_here_since(since_ms))
    }

    fn topics_with_states(&self, topics: &[Uuid]) -> BTreeSet<Uuid> {
        let mut found = BTreeSet::new();
        for &topic in topics {
            if self.states_of(topic).next().is_some() {
                found.insert(topic);
            }
        }
        found
    }

    fn check_empty(&self) -> Result<(), GroupError> {
        if self.is_empty() {
            Ok(())
        } else {
            Err(GroupError::new(ResponseError::NonEmptyGroup, "The group is not empty."))
        }
    }
}

/// The offset from which a share group is to read a partition.
#[derive(Clone, Copy)]
pub struct StartOffset {
    pub topic: Uuid,
    pub partition: i32,
    pub offset: i64,
}

/// A fresh state that starts at `offset`. With a negative offset, the partition's leader chooses the start offset by
/// `share.auto.offset.reset`.
fn reset_state(offset: i64, changed_ms: i64) -> StoredState {
    let snapshot = if offset >= 0 { Some(Snapshot::at(offset)) } else { None };
    StoredState { snapshot, changed_ms, ..StoredState::default() }
}

/// The records that set these start offsets. If a partition is named twice, its last offset counts.
fn reset_records(offsets: &[StartOffset], now: CurrentTime) -> Vec<ShareRecord> {
    let mut seen = BTreeSet::new();
    let mut records = Vec::new();
    for &StartOffset { topic, partition, offset } in offsets.iter().rev() {
        let is_last_mention = seen.insert((topic, partition));
        if is_last_mention {
            records.push(ShareRecord::State((topic, partition), Some(reset_state(offset, now.wall_ms))));
        }
    }
    records
}

fn is_topic_deleted(image: &CatalogImage, topic: Uuid) -> bool {
    // In a cluster, this broker's image may lag behind, so a topic that it lacks need not be deleted.
    if is_cluster(image) { image.deleted_topics.contains(&topic) } else { image.stored_topic(topic).is_none() }
}

impl GroupCoordinator {
    /// The durable positions, in the order of topic ids and partitions. Empty if this is no share group.
    pub async fn share_offsets(&self, id: &str) -> Result<Vec<ShareOffset>, ResponseError> {
        let Some(entry) = self.runtime.partitions.find(id)? else { return Ok(Vec::new()) };
        let (offsets, durability) = {
            let group = entry.lock();
            // The group's deletion may still fail, so the client is told to retry, and not that there are no offsets.
            if group.is_dead() {
                return Err(ResponseError::CoordinatorLoadInProgress);
            }
            match &group.kind {
                GroupKind::Share(share) => (share.offsets(&self.catalog.image()), DurabilityWait::new(&group)),
                GroupKind::Classic(_) | GroupKind::Consumer(_) | GroupKind::Streams(_) => return Ok(Vec::new()),
            }
        };

        durability.wait().await?;
        Ok(offsets)
    }

    /// Sets start offsets, and forgets all deliveries in their partitions. Creates the group unless `offsets` is empty.
    pub async fn alter_share_offsets(
        self: &Arc<Self>,
        requester: &Requester,
        id: &Arc<str>,
        offsets: &[StartOffset],
    ) -> Result<(), GroupError> {
        check_group_id(id)?;
        if offsets.is_empty() && self.runtime.partitions.find(id)?.is_none() {
            return Ok(());
        }

        let entry = self.find_or_create(id, Some(requester))?;
        let topics: Vec<_> = offsets.iter().map(|start| start.topic).collect();
        let if_unused = if offsets.is_empty() { IfUnused::Refuse } else { IfUnused::CreateShareGroup };
        self.change_share_states(Some(requester), &entry, if_unused, &topics, |share, now| {
            share.check_empty()?;
            Ok(reset_records(offsets, now))
        })
        .await
    }

    /// Deletes the states of topics. Returns those topics that had any. `requester` is `None` if a mirror calls this.
    pub async fn delete_share_offsets(
        self: &Arc<Self>,
        requester: Option<&Requester>,
        id: &str,
        topics: &[Uuid],
    ) -> Result<BTreeSet<Uuid>, GroupError> {
        check_group_id(id)?;
        let entry = self.find_share_group(id)?;

        let mut deleted_topics = BTreeSet::new();
        self.change_share_states(requester, &entry, IfUnused::Refuse, topics, |share, _| {
            share.check_empty()?;
            deleted_topics = share.topics_with_states(topics);
            let states = deleted_topics.iter().flat_map(|topic| share.states_of(*topic));
            Ok(states.map(|(key, _)| ShareRecord::State(*key, None)).collect())
        })
        .await?;
        Ok(deleted_topics)
    }

    /// Stores the start offsets that differ. Returns false, and stores nothing, if the group is of another kind, has
    /// members, or has been used here since `mirror_created_ms`.
    ///
    /// Fails with `InvalidCommitOffsetSize` if a limit on the number or size of groups is reached.
    pub async fn store_mirrored_share_offsets(
        self: &Arc<Self>,
        id: &Arc<str>,
        mirror_created_ms: i64,
        offsets: Vec<MirroredOffset>,
    ) -> Result<bool, ResponseError> {
        check_group_id(id)?;
        if self.runtime.partitions.find(id)?.is_none()
            && self.runtime.partitions.entry_count() >= MAX_GROUPS_FOR_MIRRORS
        {
            return Err(ResponseError::InvalidCommitOffsetSize);
        }

        let entry = self.find_or_create(id, NO_REQUESTER)?;
        let result = self
            .change_share_states(NO_REQUESTER, &entry, IfUnused::CreateShareGroup, NO_TOPICS, |share, _| {
                if share.is_used_since(mirror_created_ms) {
                    return Err(ResponseError::NonEmptyGroup.into());
                }
                self.plan_mirrored_states(share, offsets)
            })
            .await;

        match result.map_err(|error| error.code) {
            Ok(()) => Ok(true),
            // The closure above has found the group in use.
            Err(ResponseError::NonEmptyGroup) => Ok(false),
            // The group is of another kind.
            Err(ResponseError::GroupIdNotFound) => Ok(false),
            Err(ResponseError::GroupMaxSizeReached) => Err(ResponseError::InvalidCommitOffsetSize),
            Err(code) => Err(code),
        }
    }

    /// Returns the records for those of a mirror's start offsets that differ from the group's.
    fn plan_mirrored_states(
        &self,
        share: &ShareGroup,
        offsets: Vec<MirroredOffset>,
    ) -> Result<Vec<ShareRecord>, GroupError> {
        let image = self.catalog.image();
        let mut records = Vec::new();
        for MirroredOffset { topic, partition, offset, .. } in offsets {
            let catalog_topic = image.topic_by_id(topic).ok_or(ResponseError::UnknownTopicOrPartition)?;
            // The mirroring of the topic may have ended while the offsets were on their way.
            if catalog_topic.active_mirror().is_none() {
                continue;
            }

            let state = reset_state(offset, CHANGED_MS_OF_COPY);
            if share.states.get(&(topic, partition)) != Some(&state) {
                records.push(ShareRecord::State((topic, partition), Some(state)));
            }
        }

        let added_bytes = share.growth(&records).bytes;
        let fits = added_bytes == 0 || self.memory.bytes() + added_bytes <= MAX_BYTES_FOR_MIRRORS;
        if fits { Ok(records) } else { Err(ResponseError::GroupMaxSizeReached.into()) }
    }

    /// Removes the states of deleted topics. Those of a topic that can be restored stay.
    pub(in crate::group) fn remove_share_states_of_deleted_topics(
        self: &Arc<Self>,
        entry: &Arc<GroupEntry>,
        group: &mut Group,
        now: CurrentTime,
    ) {
        if group.is_dead() || !matches!(group.kind, GroupKind::Share(_)) {
            return;
        }

        let image = self.catalog.image();
        let result = self.change_share_group(NO_REQUESTER, entry, group, IfUnused::Refuse, now, |share| {
            let deleted_partitions = share.states.keys().filter(|(topic, _)| is_topic_deleted(&image, *topic));
            Ok(deleted_partitions.map(|key| ShareRecord::State(*key, None)).collect())
        });

        if let Err(GroupError { code, .. }) = result {
            tracing::warn!(group = %entry.id, %code, "offsets of deleted topics cannot be removed yet");
        }
    }
}
