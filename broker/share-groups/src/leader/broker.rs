//! The services that the share leader needs from its broker. They are a trait, because the broker's crates depend on this one.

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

/// The reason why a topic cannot be used as a dead letter topic.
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

    /// Returns a partition that this broker leads. Data that is read from it is valid only if `check_lease` passes afterwards.
    fn partition(&self, topic: &Topic, index: i32) -> Result<Arc<Partition>, LogError>;

    /// Fails unless this broker has the lease that allows it to answer reads of the partition.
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
