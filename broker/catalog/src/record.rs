//! The records in the catalog's log. Each is a JSON object; several form an atomic batch.
//!
//! The records `Format5`, `Format6` and so on switch the cluster to a [`Format`](lockgate_common::format::Format) for
//! good, and each includes the earlier ones. A broker that does not know a format cannot decode its record, and so
//! stops before it misreads any data.

use lockgate_extensions::JournalLoss;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::TopicName;
use super::acl::AclBinding;
use super::copied_access::AccessItem;
use super::image::{CatalogImage, ScramCredential, ScramMechanism, Topic};
use super::mirrors::Mirror;
use super::moves::{FinishedMove, PartitionMove, Placement};
use super::namespaces::StoredNamespace;
use super::quota::{QuotaEntity, QuotaKey, QuotaValue};
use super::retained::TopicDeletion;

/// A change of the catalog. A later record of the same object replaces the earlier one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "kebab-case")]
pub enum CatalogRecord {
    /// The records from here to `SnapshotEnd` replace all earlier ones.
    SnapshotStart,
    SnapshotEnd,
    /// A new topic, or one with new partitions or configs.
    Topic(Topic),
    TopicDeleted {
        id: Uuid,
    },
    /// A topic was deleted, and its data is kept for a grace period. Since format 7.
    TopicRetained {
        topic: Topic,
        deletion: TopicDeletion,
    },
    /// A topic was once deleted under this name. Only snapshots have this record, since format 7.
    FormerTopicName {
        id: Uuid,
        name: TopicName,
        deleted_ms: i64,
    },
    Acl(AclBinding),
    AclDeleted(AclBinding),
    UserCredential {
        user: String,
        mechanism: ScramMechanism,
        credential: ScramCredential,
    },
    UserCredentialDeleted {
        user: String,
        mechanism: ScramMechanism,
    },
    BrokerConfig {
        name: String,
        value: Option<String>,
    },
    /// Sets a config of a consumer group, or removes it if there is no value.
    GroupConfig {
        group: String,
        name: String,
        value: Option<String>,
    },
    /// Sets a rate of an entity, or removes it if there is no value.
    ClientQuota {
        entity: QuotaEntity,
        key: QuotaKey,
        value: Option<QuotaValue>,
    },
    /// Producer ids below `next` have been allocated to brokers, and are never allocated again.
    ProducerIds {
        next: i64,
    },
    /// Number of shards for new partitions, numbered from 1. It never decreases.
    DataShards {
        count: u32,
    },
    /// The cluster can have data objects.
    #[serde(rename = "format-5")]
    Format5,
    /// Partitions can move.
    #[serde(rename = "format-6")]
    Format6,
    /// Starts a move of a partition to another shard. For a running move, it replaces the move that is queued behind it.
    MoveStarted(PartitionMove),
    /// Where a partition is. It completes the move with the placement's number.
    PartitionPlaced {
        topic: Uuid,
        index: i32,
        placement: Placement,
    },
    /// An entry of the history of moves.
    MoveFinished(FinishedMove),
    /// The cluster can have mirrors and restorable topics.
    #[serde(rename = "format-7")]
    Format7,
    Mirror(Box<Mirror>),
    MirrorDeleted {
        id: Uuid,
    },
    /// When a mirror last reached its source.
    MirrorContact {
        id: Uuid,
        at_ms: i64,
    },
    /// The cluster can have share groups.
    #[serde(rename = "format-8")]
    Format8,
    /// The cluster can have streams groups.
    #[serde(rename = "format-9")]
    Format9,
    /// The cluster can have restore points.
    #[serde(rename = "format-10")]
    Format10,
    Restored(Restored),
    /// The preceding records, which created or changed the item, came from a mirror. Since format 10.
    AccessCopied {
        item: AccessItem,
        source_cluster_id: String,
    },
    /// The cluster can have namespaces.
    #[serde(rename = "format-11")]
    Format11,
    Namespace(Box<StoredNamespace>),
    NamespaceDeleted {
        prefix: String,
    },
    /// The catalog lists lost journals.
    #[serde(rename = "format-12")]
    Format12,
    /// Adds a loss, or replaces the one with the same shard and epoch.
    JournalLoss(JournalLoss),
    JournalLossesDismissed,
}

/// The last restore in the history of this cluster. Since format 10.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restored {
    /// The restore point that the cluster was restored from.
    pub point: String,
    pub at_ms: i64,
    /// Transactional producers with lower ids are fenced, because they may have written more after the restore point was taken.
    pub producer_ids_below: i64,
    #[serde(default)]
    pub retention_pause: RetentionPause,
}

/// A restored cluster deletes no records for some time, because those of an old restore point are past their retention.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RetentionPause {
    /// The record has no pause.
    #[default]
    None,
    /// The restored cluster has not started yet. Its first controller sets the end.
    Unlimited,
    /// The pause ends at this time (ms since 1970).
    Until(i64),
}

impl CatalogImage {
    /// When retention resumes after a restore (ms since 1970); `None` if it is not paused at `now_ms`.
    pub fn retention_resumes_ms(&self, now_ms: i64) -> Option<i64> {
        match self.restored.as_ref()?.retention_pause {
            RetentionPause::Unlimited => Some(i64::MAX),
            RetentionPause::Until(end_ms) if now_ms < end_ms => Some(end_ms),
            RetentionPause::Until(_) | RetentionPause::None => None,
        }
    }
}

/// Binary fields as base64 text.
pub(super) mod base64_bytes {
    use base64::Engine;
    use base64::prelude::BASE64_STANDARD;
    use serde::{Deserialize, Deserializer, Serializer, de};

    pub(crate) fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&BASE64_STANDARD.encode(bytes))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
        let text = String::deserialize(deserializer)?;
        BASE64_STANDARD.decode(text).map_err(de::Error::custom)
    }
}
