//! The topic that a restore creates, and how a later run recognizes it.

use std::collections::BTreeMap;

use lockgate_client::admin::{AlterMode, Alteration, ConfigChange, ConfigEntry, ConfigResource, NewTopic};
use lockgate_client::transfer::TopicRestore;
use lockgate_store_bucket::RestorePoint;
use ring::digest::{SHA256, digest};
use tokio::sync::Mutex;

use super::{retry, single_result};
use crate::{BackupError, BackupResult};

/// The two topic configs that hold a [`Marker`]. These were chosen because Lockgate ignores their values,
/// and configs are set atomically with the topic's creation.
const SOURCE_CONFIG: &str = "flush.messages";
const PRODUCER_CONFIG: &str = "flush.ms";
/// Each value is stored as `MARKER_BASE` plus a number below `MARKER_VALUES`. To Kafka, such a large value means "never flush".
const MARKER_BASE: i64 = 8_000_000_000_000_000_000;
const MARKER_VALUES: i64 = 1_000_000_000_000_000_000;

const MAX_BYTES_CONFIG: &str = "max.message.bytes";
/// A single record may exceed it.
const MAX_PACKED_BYTES: usize = 900 << 10;

/// These configs override the cluster's defaults, so that the new topic accepts each record unchanged and keeps it.
const LOSSLESS_CONFIGS: [(&str, &str); 9] = [
    ("retention.ms", "-1"),
    ("retention.bytes", "-1"),
    ("cleanup.policy", "delete"),
    ("compression.type", "producer"),
    ("message.timestamp.type", "CreateTime"),
    ("message.timestamp.before.max.ms", "9223372036854775807"),
    ("message.timestamp.after.max.ms", "9223372036854775807"),
    ("confluent.key.schema.validation", "false"),
    ("confluent.value.schema.validation", "false"),
];

/// A note in the new topic's configs, with which a later run recognizes the topic and continues the restore.
#[derive(Clone, Copy)]
pub(super) struct Marker {
    point_and_topic_hash: i64,
    producer_id: i64,
}

impl Marker {
    /// Returns `None` if the new topic does not exist yet. Fails if no restore has created it.
    pub(super) async fn read(restore: &TopicRestore) -> BackupResult<Option<Self>> {
        let configs = match describe_new_topic(restore).await {
            Ok(configs) => configs,
            Err(error) if error.is_not_found() => return Ok(None),
            Err(error) => return Err(refused(restore, &error)),
        };

        match Self::from_configs(&configs) {
            Some(marker) => Ok(Some(marker)),
            None => Err(BackupError::Text(format!(
                "The topic {} exists, and this command did not create it; choose a new name with --as.",
                restore.new_topic
            ))),
        }
    }

    fn from_configs(configs: &[ConfigEntry]) -> Option<Self> {
        let point_and_topic_hash = marker_value(configs, SOURCE_CONFIG)?;
        let producer_id = marker_value(configs, PRODUCER_CONFIG)?;
        Some(Self { point_and_topic_hash, producer_id })
    }

    /// Whether the marker was left by a restore of this topic from this point.
    pub(super) fn is_of(self, point: &RestorePoint, topic: &str) -> bool {
        self.point_and_topic_hash == hash_source(point, topic)
    }

    /// Creates the new topic with a marker, and returns the marker. A dry run only validates the request.
    pub(super) async fn create_topic(
        restore: &TopicRestore,
        point: &RestorePoint,
        partitions: i32,
    ) -> BackupResult<Self> {
        let point_and_topic_hash = hash_source(point, &restore.topic);
        let producer_id =
            if restore.dry_run { 0 } else { retry(async || restore.admin.new_producer_id().await).await? };

        let mut configs = BTreeMap::from(LOSSLESS_CONFIGS.map(|(name, value)| (name.to_owned(), value.to_owned())));
        configs.insert(SOURCE_CONFIG.to_owned(), (MARKER_BASE + point_and_topic_hash).to_string());
        configs.insert(PRODUCER_CONFIG.to_owned(), MARKER_BASE.saturating_add(producer_id).to_string());
        let name = restore.new_topic.clone();
        let topic = NewTopic { name, partitions: Some(partitions), replication_factor: None, configs };

        let response = restore.admin.create_topics(&[topic], AlterMode::from_dry_run(restore.dry_run)).await;
        response.and_then(single_result).map_err(|error| refused(restore, &error))?;
        Ok(Self { point_and_topic_hash, producer_id })
    }
}

/// Decodes one of a marker's two values. Returns `None` if the config is missing or has an ordinary value.
fn marker_value(configs: &[ConfigEntry], name: &str) -> Option<i64> {
    let value = numeric_config(configs, name)?.checked_sub(MARKER_BASE)?;
    (0..MARKER_VALUES).contains(&value).then_some(value)
}

/// Hashes a point and a topic's name to a number below [`MARKER_VALUES`].
fn hash_source(point: &RestorePoint, topic: &str) -> i64 {
    let hash = digest(&SHA256, format!("{} {:08x} {topic}", point.id, point.origin).as_bytes());
    let first_eight_bytes = hash.as_ref().first_chunk().expect("a SHA-256 has 32 bytes");
    i64::from_be_bytes(*first_eight_bytes).rem_euclid(MARKER_VALUES)
}

pub(super) struct TargetTopic<'a> {
    pub(super) restore: &'a TopicRestore,
    pub(super) producer_id: i64,
    pub(super) max_packed_bytes: usize,
    /// The topic's current limit. It stays locked while it is raised, so that no other worker sets a lower value.
    max_message_bytes: Mutex<usize>,
}

impl<'a> TargetTopic<'a> {
    pub(super) async fn open(restore: &'a TopicRestore, marker: Marker) -> BackupResult<Self> {
        let configs = describe_new_topic(restore).await.map_err(|error| refused(restore, &error))?;
        let max_bytes = numeric_config(&configs, MAX_BYTES_CONFIG).map_or(MAX_PACKED_BYTES, |bytes| bytes as usize);
        // Records get 90% of the topic's limit. The rest is for the batch header, and for a codec that enlarges them.
        let max_packed_bytes = MAX_PACKED_BYTES.min(max_bytes / 10 * 9);
        Ok(Self {
            restore,
            producer_id: marker.producer_id,
            max_packed_bytes,
            max_message_bytes: Mutex::new(max_bytes),
        })
    }

    /// Raises the topic's `max.message.bytes` if a batch needs that.
    /// Copying the original topic's limit would not be enough: its records may date from a time with a higher limit.
    pub(super) async fn allow_batch(&self, bytes: usize) -> BackupResult {
        let mut limit = self.max_message_bytes.lock().await;
        if bytes <= *limit {
            return Ok(());
        }

        let alterations = [Alteration {
            resource: ConfigResource::Topic(self.restore.new_topic.clone()),
            changes: vec![(MAX_BYTES_CONFIG.to_owned(), ConfigChange::Set(bytes.to_string()))],
        }];
        retry(async || single_result(self.restore.admin.alter_configs(&alterations, AlterMode::Apply).await?))
            .await
            .map_err(|error| BackupError::Text(format!("a record needs {MAX_BYTES_CONFIG}={bytes}: {error}")))?;
        *limit = bytes;
        Ok(())
    }

    pub(super) fn changed_by_others(&self, how: &str) -> BackupError {
        let topic = &self.restore.new_topic;
        BackupError::Text(format!(
            "{topic} was changed by others: {how}; to restore the records again, choose a new name with --as"
        ))
    }
}

async fn describe_new_topic(restore: &TopicRestore) -> lockgate_client::Result<Vec<ConfigEntry>> {
    let resources = [ConfigResource::Topic(restore.new_topic.clone())];
    retry(async || single_result(restore.admin.describe_config_values(&resources).await?)).await
}

fn numeric_config(configs: &[ConfigEntry], name: &str) -> Option<i64> {
    let config = configs.iter().find(|config| config.name == name)?;
    config.value.as_ref()?.parse().ok()
}

fn refused(restore: &TopicRestore, error: &lockgate_client::Error) -> BackupError {
    BackupError::Text(format!("topic {}: {error}", restore.new_topic))
}
