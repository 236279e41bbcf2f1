//! Start offsets of share groups, as administrators, mirrors and metrics see and change them. They do not expire: a
//! queue that has lost its position would skip records or deliver all of them again.

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use lockgate_catalog::CatalogImage;
use lockgate_share_groups::state::Snapshot;
use uuid::Uuid;

use super::records::{ShareRecord, StoredState};
use super::{PartitionKey, ShareGroup};
use crate::group::coordinator::{GroupCoordinator, GroupEntry, check_group_id};
use crate::group::limits::{MAX_BYTES_FOR_MIRRORS, MAX_GROUPS_FOR_MIRRORS};
use crate::group::state::{CurrentTime, DurabilityWait, Group, GroupKind};
use crate::group::{CommittedOffset, GroupError, MirroredOffset};
use crate::runtime::Requester;

/// The position of a share group in a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareOffset {
    pub topic: Uuid,
    pub partition: i32,
    pub leader_epoch: i32,
    /// `None` before the first fetch.
    pub snapshot: Option<Snapshot>,
}

impl ShareGroup {
    pub(in crate::group) fn start_offset(&self, partition: PartitionKey) -> Option<i64> {
        Some(self.states.get(&partition)?.snapshot.as_ref()?.start_offset())
    }

    /// The topic of each partition with a state, and whether a mirror has copied that.
    pub(in crate::group) fn topics(&self) -> impl Iterator<Item = (Uuid, bool)> {
        self.states.iter().map(|(key, state)| (key.0, state.changed_ms == 0))
    }

    /// Partitions without a state start at offset 0, as the next heartbeat will store it. So they have lag without members.
    fn offsets(&self, image: &CatalogImage) -> Vec<ShareOffset> {
        let stored = self.states.iter().map(|(&key, state)| (key, state.leader_epoch, state.snapshot.clone()));
        let added = self.added_partitions(image).map(|key| (key, 0, Some(Snapshot::at(0))));
        let offset =
            |((topic, partition), leader_epoch, snapshot)| ShareOffset { topic, partition, leader_epoch, snapshot };
        let mut offsets: Vec<_> = stored.chain(added).map(offset).collect();
        offsets.sort_by_key(|offset| (offset.topic, offset.partition));
        offsets
    }

    /// The partitions of the group's topics that have no state yet.
    fn added_partitions(&self, image: &CatalogImage) -> impl Iterator<Item = PartitionKey> {
        let next_topic = |key: &&PartitionKey| self.states.range((key.0, i32::MAX)..).next().map(|(key, _)| key);
        let topics =
            std::iter::successors(self.states.keys().next(), next_topic).filter_map(|key| image.topic_by_id(key.0));
        let partitions = topics.flat_map(|topic| (0..topic.partitions).map(|index| (topic.id, index)));
        partitions.filter(|key| !self.states.contains_key(key))
    }

    /// The start offsets of existing topics, for the series of lag.
    pub(in crate::group) fn committed_offsets(&self, image: &CatalogImage) -> Vec<CommittedOffset> {
        let committed = |ShareOffset { topic: topic_id, partition, snapshot, .. }| {
            let topic = image.topic_names.get(&topic_id)?.as_str().into();
            Some(CommittedOffset { topic, topic_id, partition, offset: snapshot.as_ref()?.start_offset(), snapshot })
        };
        self.offsets(image).into_iter().filter_map(committed).collect()
    }

    /// Copies of a mirror have the time 0.
    pub(in crate::group) fn is_used_since(&self, since_ms: i64) -> bool {
        !self.is_empty() || self.states.values().any(|state| state.changed_ms >= since_ms.max(1))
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

/// A state that no leader has loaded. A negative offset leaves the choice to `share.auto.offset.reset`.
fn reset_state(offset: i64, changed_ms: i64) -> StoredState {
    StoredState { snapshot: (offset >= 0).then(|| Snapshot::at(offset)), changed_ms, ..StoredState::default() }
}

impl GroupCoordinator {
    /// The durable positions, in the order of topic ids and partitions. Empty if this is no share group.
    pub async fn share_offsets(&self, id: &str) -> Result<Vec<ShareOffset>, ResponseError> {
        let Some(entry) = self.runtime.partitions.find(id)? else { return Ok(Vec::new()) };
        let (offsets, durability) = {
            let group = entry.lock();
            match &group.kind {
                // A deletion may still fail.
                _ if group.is_dead() => return Err(ResponseError::CoordinatorLoadInProgress),
                GroupKind::Share(share) => (share.offsets(&self.catalog.image()), DurabilityWait::new(&group)),
                GroupKind::Classic(_) | GroupKind::Consumer(_) | GroupKind::Streams(_) => return Ok(Vec::new()),
            }
        };
        durability.wait().await.map(|()| offsets)
    }

    /// Sets start offsets, and forgets all deliveries there. An offset creates the group.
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
        let plan = |share: &ShareGroup, now: CurrentTime| {
            share.check_empty()?;
            // If a partition is named twice, its last offset counts.
            let mut seen = BTreeSet::new();
            let mut records = Vec::new();
            for &StartOffset { topic, partition, offset } in offsets.iter().rev() {
                if seen.insert((topic, partition)) {
                    records.push(ShareRecord::State((topic, partition), Some(reset_state(offset, now.wall_ms))));
                }
            }
            Ok(records)
        };
        self.change_share_states(Some(requester), &entry, !offsets.is_empty(), &topics, plan).await
    }

    /// Deletes the states of topics. Returns those topics that had any. Mirrors have no requester.
    pub async fn delete_share_offsets(
        self: &Arc<Self>,
        requester: Option<&Requester>,
        id: &str,
        topics: &[Uuid],
    ) -> Result<BTreeSet<Uuid>, GroupError> {
        check_group_id(id)?;
        let entry = self.find_share_group(id)?;
        let mut deleted = BTreeSet::new();
        let changed = self.change_share_states(requester, &entry, false, topics, |share, _| {
            share.check_empty()?;
            deleted.extend(topics.iter().filter(|topic| share.states_of(**topic).next().is_some()));
            let states = deleted.iter().flat_map(|topic| share.states_of(*topic));
            Ok(states.map(|(key, _)| ShareRecord::State(*key, None)).collect())
        });
        changed.await?;
        Ok(deleted)
    }

    /// Stores the start offsets that differ. Returns false, and stores nothing, if the group is of another kind, has
    /// members, or has been used here since `mirror_created_ms`.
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
        let entry = self.find_or_create(id, None)?;
        let changed = self.change_share_states(None, &entry, true, &[], |share, _| {
            if share.is_used_since(mirror_created_ms) {
                return Err(ResponseError::NonEmptyGroup.into());
            }
            let image = self.catalog.image();
            let mut records = Vec::new();
            for MirroredOffset { topic, partition, offset, .. } in offsets {
                // The topic may have become writable while the offsets were on their way.
                let origin = image.topic_by_id(topic).ok_or(ResponseError::UnknownTopicOrPartition)?.active_mirror();
                let state = reset_state(offset, 0);
                if origin.is_some() && share.states.get(&(topic, partition)) != Some(&state) {
                    records.push(ShareRecord::State((topic, partition), Some(state)));
                }
            }
            let (_, growth) = share.growth(&records);
            let fits = growth == 0 || self.memory.bytes() + growth <= MAX_BYTES_FOR_MIRRORS;
            if fits { Ok(records) } else { Err(ResponseError::GroupMaxSizeReached.into()) }
        });
        match changed.await.map_err(|error| error.code) {
            Ok(()) => Ok(true),
            Err(ResponseError::NonEmptyGroup | ResponseError::GroupIdNotFound) => Ok(false),
            Err(ResponseError::GroupMaxSizeReached) => Err(ResponseError::InvalidCommitOffsetSize),
            Err(code) => Err(code),
        }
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
        // In a cluster, this broker may receive a topic later than its states.
        let is_deleted = |topic: &Uuid| match image.data_shards {
            0 => image.stored_topic(*topic).is_none(),
            _ => image.deleted_topics.contains(topic),
        };
        let removed = self.change_share_group(None, entry, group, false, now, |share| {
            let deleted = share.states.keys().filter(|(topic, _)| is_deleted(topic));
            Ok(deleted.map(|key| ShareRecord::State(*key, None)).collect())
        });
        if let Err(GroupError { code, .. }) = removed {
            tracing::warn!(group = %entry.id, %code, "offsets of deleted topics cannot be removed yet");
        }
    }
}
