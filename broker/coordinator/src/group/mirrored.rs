//! Offsets that a mirror copies from its source. They are ordinary records, whose commit time tells them from a
//! group's own commits, so that each later coordinator knows whether the group has moved here.

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use lockgate_catalog::CatalogImage;
use lockgate_catalog::mirrors::TopicMirrorState;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::changes::wait_until_durable;
use super::coordinator::{GroupCoordinator, GroupEntry, check_group_id};
use super::limits::{MAX_BYTES_FOR_MIRRORS, MAX_GROUPS_FOR_MIRRORS};
use super::offsets::TopicPartition;
use super::records::OffsetCommitValue;
use super::state::{CurrentTime, Group, GroupChange, GroupKind};

/// The commit time of a copied offset: before the creation of any mirror.
const COPIED_TIMESTAMP: i64 = 0;

/// An offset of the source. It has no leader epoch, because the source's epochs mean nothing here.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirroredOffset {
    /// The id of the local topic.
    pub topic: Uuid,
    pub partition: i32,
    pub offset: i64,
    pub metadata: String,
}

impl GroupCoordinator {
    /// Stores the offsets that differ. Returns false, and stores nothing, if the group is a share group or has committed
    /// here since `mirror_created_ms`. Earlier commits are from before a failover, and are replaced on the way back.
    pub async fn store_mirrored_offsets(
        self: &Arc<Self>,
        id: &Arc<str>,
        mirror_created_ms: i64,
        offsets: Vec<MirroredOffset>,
    ) -> Result<bool, ResponseError> {
        check_group_id(id)?;
        let mut offsets = commit_values(&self.catalog.image(), offsets)?;
        let is_new = self.runtime.partitions.find(id)?.is_none();
        if is_new && self.runtime.partitions.entry_count() >= MAX_GROUPS_FOR_MIRRORS {
            return Err(ResponseError::InvalidCommitOffsetSize);
        }
        let entry = self.find_or_create(id, None)?;
        let (is_copied, receiver) = self.with_group(&entry, |group, now| {
            group.check_alive()?;
            self.place_offsets(&entry, group, now)?;
            if matches!(group.kind, GroupKind::Share(_)) || group.has_committed_since(mirror_created_ms) {
                return Ok((false, None));
            }
            if !group.has_offsets_in_flight() {
                offsets.retain(|((topic, partition), value)| group.offsets.get(topic, *partition) != Some(value));
            }
            if offsets.is_empty() {
                return Ok((true, None));
            }
            let (_, growth) = group.offsets.growth(&offsets);
            if !group.has_room_for(&offsets, self.memory.room(None))
                || (growth > 0 && self.memory.bytes() + growth > MAX_BYTES_FOR_MIRRORS)
            {
                return Err(ResponseError::InvalidCommitOffsetSize);
            }
            let receiver = self.write_offsets(&entry, group, offsets, now)?;
            Ok((true, Some(receiver)))
        })?;
        if let Some(receiver) = receiver {
            wait_until_durable(receiver).await?;
        }
        Ok(is_copied)
    }

    /// Whether the group has moved here, and the source has got further than it in a partition.
    pub fn is_behind_source(
        self: &Arc<Self>,
        id: &Arc<str>,
        mirror_created_ms: i64,
        offsets: &[MirroredOffset],
    ) -> Result<bool, ResponseError> {
        let (Some(entry), image) = (self.runtime.partitions.find(id)?, self.catalog.image()) else { return Ok(false) };
        Ok(self.with_group(&entry, |group, _| {
            let here = |MirroredOffset { topic, partition, .. }: &MirroredOffset| match &group.kind {
                GroupKind::Share(share) => share.start_offset((*topic, *partition)),
                _ => Some(group.offsets.get(image.topic_by_id(*topic)?.name.as_str(), *partition)?.offset),
            };
            group.has_moved(mirror_created_ms) && offsets.iter().any(|offset| here(offset).unwrap_or(0) < offset.offset)
        }))
    }

    /// The groups of this broker that have copied offsets, with the topics of these.
    pub fn copied_groups(self: &Arc<Self>) -> Vec<(String, BTreeSet<Uuid>)> {
        let copied = |entry: Arc<GroupEntry>| {
            let topics: BTreeSet<_> = self.with_group(&entry, |group, _| match &group.kind {
                GroupKind::Share(share) => {
                    share.topics().filter_map(|(topic, is_copy)| is_copy.then_some(topic)).collect()
                }
                _ => {
                    let copies =
                        group.offsets.iter().filter(|stored| stored.value.commit_timestamp == COPIED_TIMESTAMP);
                    copies.filter_map(|stored| stored.value.topic_id).collect()
                }
            });
            (!topics.is_empty()).then(|| (entry.id.to_string(), topics))
        };
        self.runtime.partitions.entries().into_iter().filter_map(copied).collect()
    }

    /// Removes a group's offsets of topics that are still mirrored, unless it has moved here.
    pub async fn remove_copied_offsets(
        self: &Arc<Self>,
        id: &Arc<str>,
        mirror_created_ms: i64,
        mut topics: BTreeSet<Uuid>,
    ) -> Result<(), ResponseError> {
        let entry = self.runtime.partitions.find(id)?.ok_or(ResponseError::GroupIdNotFound)?;
        let image = self.catalog.image();
        topics.retain(|id| image.topic_by_id(*id).is_some_and(|topic| topic.active_mirror().is_some()));
        let receiver = self.with_group(&entry, |group, now| {
            let is_removed = |id: Option<Uuid>| id.is_some_and(|id| topics.contains(&id));
            let removed = group.offsets.partitions_where(|_, value| is_removed(value.topic_id));
            let is_whole = match &group.kind {
                GroupKind::Share(share) => share.topics().all(|(topic, _)| topics.contains(&topic)),
                _ => removed.len() == group.offsets.len(),
            };
            match group.has_moved(mirror_created_ms) || group.is_dead() {
                true => Err(ResponseError::NonEmptyGroup),
                false if is_whole && group.is_empty() => self.delete(&entry, group, now).map(Some),
                false => self.remove_offsets(&entry, group, removed, now),
            }
        })?;
        match receiver {
            Some(receiver) => wait_until_durable(receiver).await,
            None => {
                self.delete_share_offsets(None, id, &Vec::from_iter(topics)).await.map(drop).map_err(|error| error.code)
            }
        }
    }
}

/// Leaves out topics that have become writable while the offsets were on their way.
fn commit_values(
    image: &CatalogImage,
    offsets: Vec<MirroredOffset>,
) -> Result<Vec<(TopicPartition, OffsetCommitValue)>, ResponseError> {
    let mut values = Vec::with_capacity(offsets.len());
    for MirroredOffset { topic, partition, offset, metadata } in offsets {
        let topic = image.topic_by_id(topic).ok_or(ResponseError::UnknownTopicOrPartition)?;
        if topic.active_mirror().is_some() {
            let value = OffsetCommitValue {
                offset,
                leader_epoch: -1,
                metadata: metadata.into(),
                commit_timestamp: COPIED_TIMESTAMP,
                expire_timestamp: None,
                second_of_first_hour: None,
                topic_id: Some(topic.id),
            };
            values.push(((topic.name.as_str().into(), partition), value));
        }
    }
    Ok(values)
}

impl Group {
    fn has_moved(&self, mirror_created_ms: i64) -> bool {
        match &self.kind {
            GroupKind::Share(share) => share.is_used_since(mirror_created_ms),
            _ => self.has_committed_since(mirror_created_ms),
        }
    }

    /// Commits in flight and in open transactions count: a copy behind them in the log would replace them.
    fn has_committed_since(&self, since_ms: i64) -> bool {
        let is_own = |value: &OffsetCommitValue| value.commit_timestamp >= since_ms.max(COPIED_TIMESTAMP + 1);
        let has_own = |change: &GroupChange| match change {
            GroupChange::OffsetsCommitted(offsets) => offsets.iter().any(|(_, value)| is_own(value)),
            _ => false,
        };
        !self.offsets.pending.is_empty()
            || self.in_flight().any(has_own)
            || self.offsets.iter().any(|stored| is_own(stored.value))
    }

    /// Whether an offset that would have expired stays: the retention time begins when its topic becomes writable.
    pub(super) fn is_kept_for_mirror(
        &self,
        image: &CatalogImage,
        (name, partition): &TopicPartition,
        now: CurrentTime,
    ) -> bool {
        let Some(value) = self.offsets.get(name, *partition) else { return false };
        let topic = image.topic(name).filter(|topic| value.topic_id.is_none_or(|id| id == topic.id));
        match topic.and_then(|topic| topic.mirror.as_ref()).map(|origin| &origin.state) {
            Some(TopicMirrorState::Ended { at_ms, .. }) => {
                now.wall_ms.saturating_sub(*at_ms) < self.settings.offsets_retention_ms
            }
            Some(_) => true,
            // The topic has not reached this broker yet, or was deleted and restored. A copy has no age of its own.
            None => value.commit_timestamp == COPIED_TIMESTAMP,
        }
    }
}
