//! The groups of one partition of the offsets topic, restored from its records.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use lockgate_catalog::CatalogImage;
use lockgate_log::records::Record;
use lockgate_log::{DecodedBatch, EndMarker, LogError};

use super::GroupCoordinatorSettings;
use super::consumer::ConsumerGroup;
use super::consumer::records::ConsumerRecord;
use super::modern::{self, GroupRecord, ModernGroup, Protocol};
use super::offsets::TopicPartition;
use super::records::{GroupMetadataValue, OffsetCommitValue, OffsetsTopicKey};
use super::share::ShareGroup;
use super::share::records::ShareRecord;
use super::state::{CurrentTime, Group, GroupKind};
use super::streams::StreamsGroup;
use super::streams::records::StreamsRecord;
use crate::runtime::records::RecordError;
use crate::runtime::{StateLog, StoredHolders, log_skipped_record};

type OffsetsByPartition = HashMap<TopicPartition, OffsetCommitValue>;

/// A group numbers its appends from 1, to track which are durable. Loaded offsets get 0, which always counts as durable.
const LOADED_CHANGE_NUMBER: u64 = 0;

/// The latest values of all keys in a partition.
#[derive(Default)]
pub(super) struct LoadedPartition {
    pub(super) holders: StoredHolders,
    classic_groups: HashMap<Arc<str>, GroupMetadataValue>,
    consumer_groups: HashMap<Arc<str>, ConsumerGroup>,
    streams_groups: HashMap<Arc<str>, StreamsGroup>,
    share_groups: HashMap<Arc<str>, ShareGroup>,
    offsets: HashMap<Arc<str>, OffsetsByPartition>,
    /// Offsets of open transactions.
    pending_by_group_and_producer: HashMap<Arc<str>, HashMap<i64, OffsetsByPartition>>,
}

impl LoadedPartition {
    pub(super) async fn read(log: &dyn StateLog, partition: i32) -> Result<Self, LogError> {
        let mut loaded = Self::default();
        log.read(partition, &mut |batch| loaded.apply_batch(log, partition, batch)).await?;
        Ok(loaded)
    }

    fn apply_batch(&mut self, log: &dyn StateLog, partition: i32, batch: DecodedBatch) {
        match batch {
            DecodedBatch::Records(records) => self.apply_records(log, partition, records, None),
            DecodedBatch::Transactional { producer_id, records, .. } => {
                self.apply_records(log, partition, records, Some(producer_id))
            }
            DecodedBatch::Marker { marker, .. } => self.end_transaction(&marker),
        }
    }

    fn apply_records(&mut self, log: &dyn StateLog, partition: i32, records: Vec<Record>, producer_id: Option<i64>) {
        for record in records {
            let offset = record.offset;
            if let Err(error) = self.apply(record, producer_id) {
                log_skipped_record(log, partition, offset, &error);
            }
        }
    }

    /// Applies a record. With a `producer_id`, it is pending until the producer's transaction ends.
    fn apply(&mut self, record: Record, producer_id: Option<i64>) -> Result<(), RecordError> {
        let is_holder_record = self.holders.apply(&record);
        if is_holder_record {
            return Ok(());
        }
        let Some(key) = record.key else { return Ok(()) };
        if let Some(producer_id) = producer_id {
            return self.add_pending(producer_id, key, record.value);
        }

        // Each decoder returns `None` for the keys of other kinds of group.
        if let Some((group, change)) = ConsumerRecord::decode(&key, record.value.as_ref())? {
            apply_modern_record(&mut self.consumer_groups, group, change);
            return Ok(());
        }
        if let Some((group, change)) = StreamsRecord::decode(&key, record.value.as_ref())? {
            apply_modern_record(&mut self.streams_groups, group, change);
            return Ok(());
        }
        if let Some((group, change)) = ShareRecord::decode(&key, record.value.as_ref())? {
            apply_share_record(&mut self.share_groups, group, change);
            return Ok(());
        }
        self.apply_offset_or_classic_group(key, record.value)
    }

    /// Applies a committed offset or the metadata of a classic group. Without a value, the record is a tombstone.
    fn apply_offset_or_classic_group(&mut self, key: Bytes, value: Option<Bytes>) -> Result<(), RecordError> {
        match (OffsetsTopicKey::decode(key)?, value) {
            (OffsetsTopicKey::Offset { group, topic, partition }, Some(value)) => {
                let value = OffsetCommitValue::decode(value)?;
                self.remove_pending(&group, &(Arc::clone(&topic), partition));
                self.offsets.entry(group).or_default().insert((topic, partition), value);
            }
            (OffsetsTopicKey::Offset { group, topic, partition }, None) => {
                self.remove_pending(&group, &(Arc::clone(&topic), partition));
                if let Some(offsets) = self.offsets.get_mut(&group) {
                    offsets.remove(&(topic, partition));
                    if offsets.is_empty() {
                        self.offsets.remove(&group);
                    }
                }
            }
            (OffsetsTopicKey::Group { group }, Some(value)) => {
                self.classic_groups.insert(group, GroupMetadataValue::decode(value)?);
            }
            (OffsetsTopicKey::Group { group }, None) => {
                self.classic_groups.remove(&group);
            }
            (OffsetsTopicKey::Other(_), _) => {}
        }
        Ok(())
    }

    fn add_pending(&mut self, producer_id: i64, key: Bytes, value: Option<Bytes>) -> Result<(), RecordError> {
        if let OffsetsTopicKey::Offset { group, topic, partition } = OffsetsTopicKey::decode(key)?
            && let Some(value) = value
        {
            let value = OffsetCommitValue::decode(value)?;
            let producers = self.pending_by_group_and_producer.entry(group).or_default();
            producers.entry(producer_id).or_default().insert((topic, partition), value);
        }
        Ok(())
    }

    /// Drops pending offsets that a later commit without a transaction replaces.
    fn remove_pending(&mut self, group: &str, partition: &TopicPartition) {
        if let Some(producers) = self.pending_by_group_and_producer.get_mut(group) {
            for offsets in producers.values_mut() {
                offsets.remove(partition);
            }
        }
    }

    fn end_transaction(&mut self, marker: &EndMarker) {
        for (group, producers) in &mut self.pending_by_group_and_producer {
            let Some(offsets) = producers.remove(&marker.producer_id) else { continue };
            if marker.commit {
                self.offsets.entry(Arc::clone(group)).or_default().extend(offsets);
            }
        }
        self.pending_by_group_and_producer.retain(|_, producers| !producers.is_empty());
    }

    /// Returns the groups with their sessions started. Consumers that assign partitions themselves store only offsets,
    /// which get an empty classic group here.
    pub(super) fn into_groups(
        mut self,
        settings: &Arc<GroupCoordinatorSettings>,
        image: &CatalogImage,
        now: CurrentTime,
    ) -> Vec<Group> {
        let mut groups: HashMap<Arc<str>, Group> = self
            .classic_groups
            .drain()
            .map(|(id, value)| (Arc::clone(&id), Group::from_record(id, value, Arc::clone(settings), now)))
            .collect();

        for (id, offsets) in self.offsets {
            let group = find_or_create(&mut groups, id, settings, now);
            group.offsets.apply(offsets.into_iter().collect());
        }

        // `finish_load` returns `None` for a group that was deleted.
        for (id, consumer) in self.consumer_groups {
            let Some(mut consumer) = consumer.finish_load(settings) else { continue };
            consumer.start_sessions(image, now);
            let group = find_or_create(&mut groups, id, settings, now);
            group.become_modern_group(GroupKind::Consumer(Box::new(consumer)));
        }

        for (id, streams) in self.streams_groups {
            let Some(mut streams) = streams.finish_load(settings) else { continue };
            streams.start(image, now);
            let group = find_or_create(&mut groups, id, settings, now);
            group.become_modern_group(GroupKind::Streams(Box::new(streams)));
        }

        for (id, mut share) in self.share_groups.into_iter().filter(|(_, share)| share.exists()) {
            share.start_sessions(settings.share.of(&id, image).session_timeout, now.at);
            let group = find_or_create(&mut groups, id, settings, now);
            group.kind = GroupKind::Share(Box::new(share));
        }

        for (id, producers) in self.pending_by_group_and_producer {
            for (producer_id, offsets) in producers.into_iter().filter(|(_, offsets)| !offsets.is_empty()) {
                let group = find_or_create(&mut groups, Arc::clone(&id), settings, now);
                group.offsets.pending.add(producer_id, offsets.into_iter().collect(), LOADED_CHANGE_NUMBER);
            }
        }

        groups.into_values().collect()
    }
}

fn find_or_create<'a>(
    groups: &'a mut HashMap<Arc<str>, Group>,
    id: Arc<str>,
    settings: &Arc<GroupCoordinatorSettings>,
    now: CurrentTime,
) -> &'a mut Group {
    groups.entry(Arc::clone(&id)).or_insert_with(|| Group::new(id, Arc::clone(settings), now))
}

/// Applies a record of a share group. The tombstone of the group epoch deletes the group.
fn apply_share_record(groups: &mut HashMap<Arc<str>, ShareGroup>, id: Arc<str>, record: ShareRecord) {
    if matches!(record, ShareRecord::GroupEpoch(None)) {
        groups.remove(&id);
    } else {
        groups.entry(id).or_default().apply(record);
    }
}

/// Applies a record of a consumer or streams group. The tombstone of the group epoch deletes the group.
fn apply_modern_record<P: Protocol>(
    groups: &mut HashMap<Arc<str>, ModernGroup<P>>,
    id: Arc<str>,
    record: modern::Record<P>,
) {
    if matches!(record, GroupRecord::GroupEpoch(None)) {
        groups.remove(&id);
    } else {
        // The default settings are a placeholder until `finish_load`.
        groups.entry(Arc::clone(&id)).or_insert_with(|| ModernGroup::new(id, Arc::default())).apply(record);
    }
}
