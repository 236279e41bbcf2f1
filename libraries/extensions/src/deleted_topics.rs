//! Requests about deleted topics whose data is still kept.

use serde::{Deserialize, Serialize};

/// A request in [`DELETED_TOPICS_TAG`](super::DELETED_TOPICS_TAG). The response lists the topics that it concerned.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum DeletedTopicsRequest {
    List,
    /// Restores the topic with this id, under its own name unless `name` is given.
    Restore {
        id: String,
        name: Option<String>,
    },
    Purge {
        id: String,
    },
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeletedTopicStatus {
    /// The topic's id, as Kafka's tools print it.
    pub id: String,
    /// The topic's name. After a restore, it is the name that the topic has now.
    pub name: String,
    pub partitions: i32,
    /// The time of the deletion, in milliseconds since 1970.
    pub deleted_ms: i64,
    pub deleted_by: String,
    /// When the grace period ends.
    pub purge_ms: i64,
}
