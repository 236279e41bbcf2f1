//! Implements [`Broker`], through which the [`ShareLeader`] reaches partitions, group coordinators and dead letter topics.
//! A request for a coordinator or a dead letter topic is served here if this broker is responsible, and sent to a peer otherwise.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use kafka_protocol::ResponseError;
use lockgate_catalog::Topic;
use lockgate_cluster_state::view::ConfirmedLeases;
use lockgate_log::{LogError, Partition};
use lockgate_share_groups::leader::{
    Broker, BrokerParts, ShareLeader, SharePeerRequest, SharePeerResponse, TopicRefusal,
};

use crate::Services;
use crate::cluster::{CoordinatorKey, LeaderLocation};
use crate::dead_letters::{DeadLetterTopicError, new_topic_configs};
use crate::topics::{CreationMode, NewTopic};

/// As in CreateTopics, this partition count or replication factor asks for the broker's default.
const USE_DEFAULT: i16 = -1;

impl Broker for Services {
    fn leader(&self) -> &ShareLeader {
        &self.share
    }

    fn parts(&self) -> BrokerParts<'_> {
        let Self { cluster, config, metrics, clock, stopping, .. } = self;
        BrokerParts { catalog: &cluster.catalog, settings: &config.share_groups, metrics, clock, stopping }
    }

    fn partition(&self, topic: &Topic, index: i32) -> Result<Arc<Partition>, LogError> {
        self.cluster.partition(topic, index)
    }

    fn check_lease(&self, topic: &Topic, index: i32, leases: &ConfirmedLeases) -> Result<(), LogError> {
        self.cluster.check_lease(topic, index, leases)
    }

    fn ask_coordinator<'a>(
        &'a self,
        group: &'a str,
        request: SharePeerRequest,
        leases: &'a ConfirmedLeases,
    ) -> BoxFuture<'a, Result<SharePeerResponse, ResponseError>> {
        Box::pin(async move {
            match self.cluster.coordinator_location(CoordinatorKey::Group(group)) {
                LeaderLocation::ThisBroker => self.share_requests().answer(request, leases).await,
                LeaderLocation::Peer(address) => {
                    let peers = self.cluster.peers.as_ref().ok_or(ResponseError::CoordinatorNotAvailable)?;
                    peers.exchange_share(address, request).await
                }
                LeaderLocation::Unavailable => Err(ResponseError::CoordinatorNotAvailable),
            }
        })
    }

    fn may_copy(&self, group: &str, source_topic: &str) -> bool {
        self.dead_letters().may_copy(group, source_topic)
    }

    /// Returns the dead letter topic and its `max.message.bytes`.
    fn dead_letter_target(self: Arc<Self>, name: &str) -> BoxFuture<'_, Result<(Arc<Topic>, usize), TopicRefusal>> {
        Box::pin(async move {
            let topic = find_or_create_dead_letter_topic(&self, name).await?;
            let image = self.cluster.catalog.image();
            let config = topic.log_config(&self.topic_defaults(&image));
            Ok((topic, config.max_message_bytes))
        })
    }

    fn append<'a>(&'a self, target: &'a Topic, index: i32, batch: Bytes) -> BoxFuture<'a, Result<(), ResponseError>> {
        Box::pin(async move {
            let cluster = &self.cluster;
            let partition = target.partition_id(index);
            match cluster.leader_location(target, index) {
                LeaderLocation::Peer(address) => {
                    let peers = cluster.peers.as_ref().ok_or(ResponseError::LeaderNotAvailable)?;
                    match peers.exchange_share(address, SharePeerRequest::DeadLetters { partition, batch }).await? {
                        SharePeerResponse::DeadLettersStored => Ok(()),
                        _ => Err(ResponseError::UnknownServerError),
                    }
                }
                LeaderLocation::ThisBroker => self.share_requests().append_dead_letters(partition, batch).await,
                LeaderLocation::Unavailable => Err(ResponseError::LeaderNotAvailable),
            }
        })
    }
}

async fn find_or_create_dead_letter_topic(services: &Arc<Services>, name: &str) -> Result<Arc<Topic>, TopicRefusal> {
    let image = services.cluster.catalog.image();
    match services.dead_letters().topic(&image, name) {
        Ok(topic) => Ok(topic),
        Err(DeadLetterTopicError::Missing) if services.config.share_groups.creates_dead_letter_topics(&image) => {
            create_dead_letter_topic(services, name).await
        }
        Err(error) => Err(error.into()),
    }
}

async fn create_dead_letter_topic(services: &Arc<Services>, name: &str) -> Result<Arc<Topic>, TopicRefusal> {
    let new_topic = NewTopic {
        name: name.to_owned(),
        partitions: USE_DEFAULT.into(),
        replication_factor: USE_DEFAULT,
        configs: new_topic_configs(),
    };
    let task_services = Arc::clone(services);
    let session = lockgate_auth::Session::internal("Broker:dead-letters", "broker");
    let create =
        async move { task_services.topic_creation().create(&session, vec![new_topic], CreationMode::Create).await };

    // The creation runs in a task of its own, because it must not be cancelled halfway.
    let mut results = services.admin.running_changes.spawn(create).await.unwrap_or_default();
    match results.pop() {
        Some(result) => result.map_err(|error| format!("cannot create the topic: {error}").into()),
        // There is no result only if the task has panicked or was cancelled.
        None => Err(DeadLetterTopicError::Missing.into()),
    }
}
