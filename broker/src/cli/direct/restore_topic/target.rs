//! The topic that a restore creates, and how a later run recognizes it.

use std::collections::BTreeMap;

use lockgate_cli::{CliError, CliResult};
use lockgate_client::admin::{Alteration, ConfigChange, ConfigEntry, ConfigResource, NewTopic};
use lockgate_client::transfer::TopicRestore;
use lockgate_store_bucket::RestorePoint;
use ring::digest::{SHA256, digest};
use tokio::sync::Mutex;

use super::{only, retry};

/// The configs that hold a [`Marker`]. They have no effect, are set in one step with the topic's creation, and brokers
/// of all releases accept them.
const SOURCE_CONFIG: &str = "flush.messages";
const PRODUCER_CONFIG: &str = "flush.ms";
/// Each value is stored as `MARKER_BASE` plus a number below `MARKER_VALUES`. To Kafka, such a large value means "never flush".
const MARKER_BASE: i64 = 8_000_000_000_000_000_000;
const MARKER_VALUES: i64 = 1_000_000_000_000_000_000;

const MAX_BYTES_CONFIG: &str = "max.message.bytes";
/// The most bytes of records that are packed into a batch, unless one record has more.
const BATCH_BYTES: usize = 900 << 10;

/// Whatever the cluster's defaults are, the new topic accepts each record as it is, and keeps it.
const CONFIGS: [(&str, &str); 9] = [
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

/// What a restore notes on the topic that it creates.
#[derive(Clone, Copy)]
pub(super) struct Marker {
    /// A hash of the point and of the topic's name there.
    source: i64,
    producer_id: i64,
}

impl Marker {
    /// Returns `None` if the new topic does not exist yet. Fails if no restore has created it.
    pub(super) async fn read(restore: &TopicRestore) -> CliResult<Option<Self>> {
        let configs = match describe(restore).await {
            Err(error) if error.is_not_found() => return Ok(None),
            described => described.map_err(|error| refused(restore, &error))?,
        };

        let field = |name| {
            let value = number(&configs, name)?.checked_sub(MARKER_BASE)?;
            (0..MARKER_VALUES).contains(&value).then_some(value)
        };
        match (field(SOURCE_CONFIG), field(PRODUCER_CONFIG)) {
            (Some(source), Some(producer_id)) => Ok(Some(Self { source, producer_id })),
            _ => Err(CliError::Text(format!(
                "The topic {} exists, and this command did not create it; choose a new name with --as.",
                restore.new_topic
            ))),
        }
    }

    pub(super) fn is_of(self, point: &RestorePoint, topic: &str) -> bool {
        self.source == hash_source(point, topic)
    }

    /// Creates the new topic. A dry run only checks that it could.
    pub(super) async fn create_topic(restore: &TopicRestore, point: &RestorePoint, partitions: i32) -> CliResult<Self> {
        let source = hash_source(point, &restore.topic);
        let producer_id =
            if restore.dry_run { 0 } else { retry(async || restore.admin.new_producer_id().await).await? };

        let mut configs = BTreeMap::from(CONFIGS.map(|(name, value)| (name.to_owned(), value.to_owned())));
        configs.insert(SOURCE_CONFIG.to_owned(), (MARKER_BASE + source).to_string());
        configs.insert(PRODUCER_CONFIG.to_owned(), MARKER_BASE.saturating_add(producer_id).to_string());
        let name = restore.new_topic.clone();
        let topic = NewTopic { name, partitions: Some(partitions), replication_factor: None, configs };

        let created = restore.admin.create_topics(&[topic], restore.dry_run).await;
        created.and_then(only).map_err(|error| refused(restore, &error))?;
        Ok(Self { source, producer_id })
    }
}

fn hash_source(point: &RestorePoint, topic: &str) -> i64 {
    let hash = digest(&SHA256, format!("{} {:08x} {topic}", point.id, point.origin).as_bytes());
    let first = hash.as_ref().first_chunk().expect("a SHA-256 has 32 bytes");
    i64::from_be_bytes(*first).rem_euclid(MARKER_VALUES)
}

pub(super) struct TargetTopic<'a> {
    pub(super) restore: &'a TopicRestore,
    pub(super) producer_id: i64,
    /// How many bytes of records are packed into a batch.
    pub(super) batch_bytes: usize,
    max_message_bytes: Mutex<usize>,
}

impl<'a> TargetTopic<'a> {
    pub(super) async fn open(restore: &'a TopicRestore, marker: Marker) -> CliResult<Self> {
        let configs = describe(restore).await.map_err(|error| refused(restore, &error))?;
        let max_bytes = number(&configs, MAX_BYTES_CONFIG).map_or(BATCH_BYTES, |bytes| bytes as usize);
        // The last tenth is for the header, and for a codec that makes the records larger.
        let batch_bytes = BATCH_BYTES.min(max_bytes / 10 * 9);
        Ok(Self { restore, producer_id: marker.producer_id, batch_bytes, max_message_bytes: Mutex::new(max_bytes) })
    }

    /// Raises the topic's `max.message.bytes` if a batch needs that.
    /// Copying the original topic's limit would not be enough, because it may have been higher once.
    pub(super) async fn allow_batch(&self, bytes: usize) -> CliResult {
        let mut limit = self.max_message_bytes.lock().await;
        if bytes <= *limit {
            return Ok(());
        }

        let alterations = [Alteration {
            resource: ConfigResource::Topic(self.restore.new_topic.clone()),
            changes: vec![(MAX_BYTES_CONFIG.to_owned(), ConfigChange::Set(bytes.to_string()))],
        }];
        let validate_only = false;
        let altered = retry(async || only(self.restore.admin.alter_configs(&alterations, validate_only).await?)).await;
        altered.map_err(|error| CliError::Text(format!("a record needs {MAX_BYTES_CONFIG}={bytes}: {error}")))?;
        *limit = bytes;
        Ok(())
    }
}

async fn describe(restore: &TopicRestore) -> lockgate_client::Result<Vec<ConfigEntry>> {
    let resources = [ConfigResource::Topic(restore.new_topic.clone())];
    retry(async || only(restore.admin.describe_config_values(&resources).await?)).await
}

fn number(configs: &[ConfigEntry], name: &str) -> Option<i64> {
    configs.iter().find(|config| config.name == name)?.value.as_ref()?.parse().ok()
}

fn refused(restore: &TopicRestore, error: &lockgate_client::Error) -> CliError {
    CliError::Text(format!("topic {}: {error}", restore.new_topic))
}
