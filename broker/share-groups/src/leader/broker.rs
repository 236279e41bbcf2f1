//! What the leader needs from its broker, which is a layer above it.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use kafka_protocol::ResponseError;
use lockgate_catalog::share_config::ShareGroupSettings;
use lockgate_catalog::{Catalog, Topic};
use lockgate_cluster_state::view::ConfirmedLeases;
use lockgate_common::clock::Clock;
use lockgate_log::{LogError, Partition};
use lockgate_monitoring::metrics::Metrics;
use tokio_util::sync::CancellationToken;

use super::{ShareLeader, SharePeerRequest, SharePeerResponse};

/// Why a topic takes no dead letters.
pub type TopicRefusal = Box<dyn std::error::Error + Send + Sync>;

pub struct BrokerParts<'a> {
    pub catalog: &'a Catalog,
    pub settings: &'a ShareGroupSettings,
    pub metrics: &'a Arc<Metrics>,
    pub clock: &'a Arc<dyn Clock>,
    pub stopping: &'a CancellationToken,
}

pub trait Broker: Send + Sync + 'static {
    fn leader(&self) -> &ShareLeader;

    fn parts(&self) -> BrokerParts<'_>;

    /// A partition that this broker leads. What is read from it counts only if `check_lease` passes afterwards.
    fn partition(&self, topic: &Topic, index: i32) -> Result<Arc<Partition>, LogError>;

    fn check_lease(&self, topic: &Topic, index: i32, leases: &ConfirmedLeases) -> Result<(), LogError>;

    fn ask_coordinator<'a>(
        &'a self,
        group: &'a str,
        request: SharePeerRequest,
        leases: &'a ConfirmedLeases,
    ) -> BoxFuture<'a, Result<SharePeerResponse, ResponseError>>;

    /// Whether the group's dead letters may have copies of this topic's records.
    fn may_copy(&self, group: &str, source_topic: &str) -> bool;

    /// Returns a dead letter topic, and the size of the largest batch that it takes. Creates the topic if the settings say so.
    fn dead_letter_target(self: Arc<Self>, name: &str) -> BoxFuture<'_, Result<(Arc<Topic>, usize), TopicRefusal>>;

    /// Stores dead letters with the partition's leader.
    fn append<'a>(&'a self, target: &'a Topic, index: i32, batch: Bytes) -> BoxFuture<'a, Result<(), ResponseError>>;
}
