//! Offsets that a mirror copies from its source. They are stored as ordinary commits with a special commit time, which
//! distinguishes them from the group's own commits, also after a change of coordinator.
//!
//! A group has *moved here* once its consumers have used this cluster since the mirror was created. From then on the
//! mirror leaves its offsets alone.

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use lockgate_catalog::CatalogImage;
use lockgate_catalog::mirrors::TopicMirrorState;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::changes::{ChangeReceiver, wait_until_durable};
use super::coordinator::{GroupCoordinator, GroupEntry, NO_REQUESTER, check_group_id};
use super::limits::{MAX_BYTES_FOR_MIRRORS, MAX_GROUPS_FOR_MIRRORS};
use super::offsets::TopicPartition;
use super::records::OffsetCommitValue;
use super::state::{CurrentTime, Group, GroupChange, GroupKind};

/// This is before the creation of any mirror.
pub(super) const COPIED_COMMIT_TIMESTAMP: i64 = 0;

/// An offset of the source. It has no leader epoch, because the source's epochs mean nothing here.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirroredOffset {
    /// The id of the local topic.
    pub topic: Uuid,
    pub partition: i32,
    pub offset: i64,
    pub metadata: String,
}

/// The result of an attempt to store a mirror's offsets.
enum CopyOutcome {
    /// The group is a share group, or has moved here.
    Refused,
    AlreadyStored,
    Appended(ChangeReceiver),
}

impl GroupCoordinator {
    /// Stores those offsets of the source that differ from the local ones. Returns false, and stores nothing, if the
    /// group is a share group or has committed here since `mirror_created_ms`.
    ///
    /// Commits from before that time are replaced: the group made them before it failed over to the source, and this
    /// mirror brings it back.
    pub async fn store_mirrored_offsets(
        self: &Arc<Self>,
        id: &Arc<str>,
        mirror_created_ms: i64,
        offsets: Vec<MirroredOffset>,
    ) -> Result<bool, ResponseError> {
        check_group_id(id)?;
        let offsets = commit_values(&self.catalog.image(), offsets)?;
        let is_new = self.runtime.partitions.find(id)?.is_none();
        if is_new && self.runtime.partitions.entry_count() >= MAX_GROUPS_FOR_MIRRORS {
            return Err(ResponseError::InvalidCommitOffsetSize);
        }

        let entry = self.find_or_create(id, NO_REQUESTER)?;
        let outcome = self.with_group(&entry, |group, now| {
            self.append_copied_offsets(&entry, group, mirror_created_ms, offsets, now)
        })?;
        match outcome {
            CopyOutcome::Refused => Ok(false),
            CopyOutcome::AlreadyStored => Ok(true),
            CopyOutcome::Appended(receiver) => {
                wait_until_durable(receiver).await?;
                Ok(true)
            }
        }
    }

    fn append_copied_offsets(
        self: &Arc<Self>,
        entry: &Arc<GroupEntry>,
        group: &mut Group,
        mirror_created_ms: i64,
        mut offsets: Vec<(TopicPartition, OffsetCommitValue)>,
        now: CurrentTime,
    ) -> Result<CopyOutcome, ResponseError> {
        group.check_alive()?;
        self.move_misplaced_offsets(entry, group, now)?;
        if matches!(group.kind, GroupKind::Share(_)) || group.has_committed_since(mirror_created_ms) {
            return Ok(CopyOutcome::Refused);
        }

        // Skip the offsets that are already stored, unless a change in flight could still replace them.
        if !group.has_offsets_in_flight() {
            offsets.retain(|((topic, partition), value)| group.offsets.get(topic, *partition) != Some(value));
        }
        if offsets.is_empty() {
            return Ok(CopyOutcome::AlreadyStored);
        }

        let added_bytes = group.offsets.growth(&offsets).bytes;
        let exceeds_mirror_limit = added_bytes > 0 && self.memory.bytes() + added_bytes > MAX_BYTES_FOR_MIRRORS;
        if !group.has_room_for(&offsets, self.memory.room(NO_REQUESTER)) || exceeds_mirror_limit {
            return Err(ResponseError::InvalidCommitOffsetSize);
        }

        let receiver = self.write_offsets(entry, group, offsets, now)?;
        Ok(CopyOutcome::Appended(receiver))
    }

    /// Whether the group has moved here, and one of the source's `offsets` is higher than the group's local one.
    pub fn is_behind_source(
        self: &Arc<Self>,
        id: &Arc<str>,
        mirror_created_ms: i64,
        offsets: &[MirroredOffset],
    ) -> Result<bool, ResponseError> {
        let Some(entry) = self.runtime.partitions.find(id)? else { return Ok(false) };
        let image = self.catalog.image();
        Ok(self.with_group(&entry, |group, _| {
            group.has_moved(mirror_created_ms)
                && offsets.iter().any(|source| group.local_offset(&image, source).unwrap_or(0) < source.offset)
        }))
    }

    /// Returns the groups of this broker that have copied offsets, each with the topics of those offsets.
    pub fn copied_groups(self: &Arc<Self>) -> Vec<(String, BTreeSet<Uuid>)> {
        let mut groups = Vec::new();
        for entry in self.runtime.partitions.entries() {
            let topics = self.with_group(&entry, |group, _| group.copied_topics());
            if !topics.is_empty() {
                groups.push((entry.id.to_string(), topics));
            }
        }
        groups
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
            self.append_removal_of_copies(&entry, group, mirror_created_ms, &topics, now)
        })?;
        if let Some(receiver) = receiver {
            return wait_until_durable(receiver).await;
        }

        // There were no committed offsets to remove. A share group has delivery states instead.
        self.delete_share_offsets(NO_REQUESTER, id, &Vec::from_iter(topics)).await.map_err(|error| error.code)?;
        Ok(())
    }

    /// Deletes the whole group if it would be left without offsets and members. Returns `None` if nothing was appended.
    fn append_removal_of_copies(
        self: &Arc<Self>,
        entry: &Arc<GroupEntry>,
        group: &mut Group,
        mirror_created_ms: i64,
        topics: &BTreeSet<Uuid>,
        now: CurrentTime,
    ) -> Result<Option<ChangeReceiver>, ResponseError> {
        if group.has_moved(mirror_created_ms) || group.is_dead() {
            return Err(ResponseError::NonEmptyGroup);
        }

        let partitions =
            group.offsets.partitions_where(|_, value| value.topic_id.is_some_and(|id| topics.contains(&id)));
        let removes_all_offsets = match &group.kind {
            GroupKind::Share(share) => share.state_origins().all(|origin| topics.contains(&origin.topic)),
            GroupKind::Classic(_) | GroupKind::Consumer(_) | GroupKind::Streams(_) => {
                partitions.len() == group.offsets.len()
            }
        };

        if removes_all_offsets && group.is_empty() {
            self.delete(entry, group, now).map(Some)
        } else {
            self.remove_offsets(entry, group, partitions, now)
        }
    }
}

/// Converts the source's offsets to commits. Leaves out topics whose mirroring has ended since the offsets were read.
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
                commit_timestamp: COPIED_COMMIT_TIMESTAMP,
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
    /// The group's position here, in the partition that an offset of the source is for.
    fn local_offset(&self, image: &CatalogImage, source: &MirroredOffset) -> Option<i64> {
        if let GroupKind::Share(share) = &self.kind {
            return share.start_offset((source.topic, source.partition));
        }
        let topic = image.topic_by_id(source.topic)?;
        self.offsets.get(topic.name.as_str(), source.partition).map(|value| value.offset)
    }

    fn copied_topics(&self) -> BTreeSet<Uuid> {
        if let GroupKind::Share(share) = &self.kind {
            return share.state_origins().filter(|origin| origin.is_copy).map(|origin| origin.topic).collect();
        }
        self.offsets
            .iter()
            .filter(|stored| stored.value.commit_timestamp == COPIED_COMMIT_TIMESTAMP)
            .filter_map(|stored| stored.value.topic_id)
            .collect()
    }

    fn has_moved(&self, mirror_created_ms: i64) -> bool {
        match &self.kind {
            GroupKind::Share(share) => share.is_used_since(mirror_created_ms),
            GroupKind::Classic(_) | GroupKind::Consumer(_) | GroupKind::Streams(_) => {
                self.has_committed_since(mirror_created_ms)
            }
        }
    }

    /// Whether the group has made a commit of its own since then. Commits in flight and in open transactions count too,
    /// because a copied offset that is appended after them would replace them.
    fn has_committed_since(&self, since_ms: i64) -> bool {
        let is_own = |value: &OffsetCommitValue| {
            value.commit_timestamp > COPIED_COMMIT_TIMESTAMP && value.commit_timestamp >= since_ms
        };
        let has_own_in_flight = self.in_flight().any(|change| match change {
            GroupChange::OffsetsCommitted(offsets) => offsets.iter().any(|(_, value)| is_own(value)),
            _ => false,
        });
        !self.offsets.pending.is_empty() || has_own_in_flight || self.offsets.iter().any(|stored| is_own(stored.value))
    }

    /// Whether an expired offset is kept because of a mirror. The retention time of a mirrored topic's offsets begins
    /// only when the mirroring ends.
    pub(super) fn is_kept_for_mirror(
        &self,
        image: &CatalogImage,
        (name, partition): &TopicPartition,
        now: CurrentTime,
    ) -> bool {
        let Some(value) = self.offsets.get(name, *partition) else { return false };
        let topic = image.topic(name).filter(|topic| value.topic_id.is_none_or(|id| id == topic.id));
        let Some(mirror) = topic.and_then(|topic| topic.mirror.as_ref()) else {
            // A copied offset can lack a mirrored topic if the topic has not reached this broker yet, or was deleted
            // and restored. Such an offset is kept, because its commit time says nothing about its age.
            return value.commit_timestamp == COPIED_COMMIT_TIMESTAMP;
        };

        match &mirror.state {
            TopicMirrorState::Ended { at_ms, .. } => {
                now.wall_ms.saturating_sub(*at_ms) < self.settings.offsets_retention_ms
            }
            _ => true,
        }
    }
}
