//! Connects the services with mirrors, which live in a crate above this one.
//!
//! The services call mirrors through [`MirrorService`], and mirrors create and change their topics with the functions here.
//! The `check_*` functions at the end keep clients from changing a topic while a mirror fills it.

pub mod access;
mod offsets;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use lockgate_auth::{Access, Session};
use lockgate_catalog::mirrors::{MirrorOutcome, TopicMirror, TopicMirrorState};
use lockgate_catalog::{CatalogImage, CatalogRecord, ChangeError, Topic};
use lockgate_config::Config;
use lockgate_extensions::{MirrorRequest, MirrorStatus};
use uuid::Uuid;

pub use self::offsets::MirroredOffsets;
use crate::cluster::ClusterServices;
use crate::control::ControlError;
use crate::namespaces::Rules;
use crate::topics::{self, NewTopic, TopicError};
use crate::{Services, configs};

pub trait MirrorService: Send + Sync {
    /// Carries out a request. The caller has already checked the client's right on the cluster.
    fn respond<'a>(
        &'a self,
        access: &'a Access,
        request: MirrorRequest,
    ) -> BoxFuture<'a, Result<Vec<MirrorStatus>, ControlError>>;

    /// Answers a query of another broker.
    fn answer_query(&self, query: Bytes) -> BoxFuture<'_, Result<Bytes, String>>;
}

/// Creates topics that refuse producers from the start. An error of one topic does not affect the others.
pub async fn create_mirrored_topics(
    services: &Services,
    new_topics: Vec<(NewTopic, TopicMirror)>,
    validate_only: bool,
) -> Vec<Result<Arc<Topic>, TopicError>> {
    // The audit log attributes all topics to the mirror of the first one.
    let mirror_name = new_topics.first().map_or("", |(_, origin)| &origin.mirror_name);
    let session = mirror_session(mirror_name);
    let topics_with_origins = new_topics.into_iter().map(|(topic, origin)| (topic, Some(origin))).collect();
    services.topic_creation().create_with_origins(&session, topics_with_origins, validate_only).await
}

/// Adds partitions to a mirrored topic, up to `count`.
pub async fn add_mirrored_partitions(
    services: &Services,
    mirror: &str,
    name: &str,
    count: i32,
    validate_only: bool,
) -> Result<(), TopicError> {
    topics::grow_topic(services, &mirror_session(mirror), name, count, validate_only).await
}

/// Stands for a mirror in the audit log.
pub fn mirror_session(mirror: &str) -> Session {
    Session::internal(&format!("Mirror:{mirror}"), "mirror")
}

/// Changes existing topics for their mirrors.
#[derive(Clone, Copy)]
pub struct MirroredTopics<'a> {
    pub(crate) config: &'a Config,
    pub(crate) cluster: &'a ClusterServices,
}

impl MirroredTopics<'_> {
    /// Checks new configs of a topic against the rules of its namespace.
    pub fn check_rules(&self, topic: &Topic, configs: &BTreeMap<String, String>) -> Result<(), TopicError> {
        let image = self.cluster.catalog.image();
        Rules::check_change(&image, topic, configs, &image.config_defaults(&self.config.topic_defaults))
    }

    /// [`Catalog::change`](lockgate_catalog::Catalog::change) for records that change the configs or the mirror of existing topics.
    /// The partitions of this broker have the new settings when it returns.
    pub async fn change<T: Send, E: Send>(
        self,
        mut decide: impl FnMut(&CatalogImage) -> Result<(Vec<CatalogRecord>, T), E> + Send,
    ) -> Result<T, ChangeError<E>> {
        let change = self.cluster.catalog.change(|image| {
            let (records, result) = decide(image)?;
            let changed_topics = changed_topic_ids(image, &records);
            Ok((records, (result, changed_topics)))
        });
        let (result, changed_topics) = change.await?;

        for id in changed_topics {
            configs::configure_stored_topic(self.cluster, self.config, id);
        }
        Ok(result)
    }
}

/// The ids of the existing topics that these records replace.
fn changed_topic_ids(image: &CatalogImage, records: &[CatalogRecord]) -> Vec<Uuid> {
    let mut ids = Vec::new();
    for record in records {
        if let CatalogRecord::Topic(topic) = record
            && image.topic_by_id(topic.id).is_some()
        {
            ids.push(topic.id);
        }
    }
    ids
}

pub(crate) fn check_own_configs(topic: &Topic) -> Result<(), TopicError> {
    refuse_if_mirrored(
        topic,
        "change the configs of",
        "set them in the mirror's `topic_configs`, or promote the topic first",
    )
}

pub(crate) fn check_own_partitions(topic: &Topic) -> Result<(), TopicError> {
    refuse_if_mirrored(topic, "add partitions to", "add them at the source, or promote the topic first")
}

pub fn check_own_records(topic: &Topic) -> Result<(), TopicError> {
    refuse_if_mirrored(
        topic,
        "delete records of",
        "delete them at the source with `follow_retention`, or promote the topic first",
    )
}

/// Refuses to delete a topic that is being mirrored, because the mirror would recreate it at once.
pub fn check_deletion(topic: &Topic) -> Result<(), TopicError> {
    match topic.mirror.as_ref().map(|origin| &origin.state) {
        // Deleting a stopped topic is the way to copy it again from the start.
        Some(TopicMirrorState::Stopped { .. }) => Ok(()),
        // The topic is failing over. A damaged partition keeps a failover from ending, so deletion has to stay possible.
        Some(TopicMirrorState::Sealed { outcome: MirrorOutcome::FailedOver }) => Ok(()),
        _ => refuse_if_mirrored(topic, "delete", "end that first with `lockgate mirror failover` for this topic"),
    }
}

fn refuse_if_mirrored(topic: &Topic, action: &str, advice: &str) -> Result<(), TopicError> {
    let Some(origin) = topic.active_mirror() else { return Ok(()) };
    Err(TopicError::Protected(format!(
        "cannot {action} topic '{}': mirror '{}' fills it; {advice}",
        topic.name, origin.mirror_name
    )))
}
