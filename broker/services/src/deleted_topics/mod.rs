//! Lists, restores and purges deleted topics in their grace period. Clients send these commands in a tagged field of DescribeCluster.
//!
//! During that period a topic is retained with its records. A *restore* brings it back, and a *purge* removes it for good.
//! Both need Alter on the cluster, except that owners of a namespace have limited rights on its topics: see [`authorize`].

mod expiry;

use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use futures_util::future::BoxFuture;
use kafka_protocol::ResponseError;
use lockgate_auth::Access;
use lockgate_catalog::acl::{CLUSTER_NAME, Operation, ResourceType};
use lockgate_catalog::retained::RetainedTopic;
use lockgate_catalog::{Catalog, CatalogImage, CatalogRecord, Topic, TopicName};
use lockgate_config::Config;
use lockgate_extensions::{DeletedTopicStatus, DeletedTopicsRequest};
use tokio_util::task::TaskTracker;
use uuid::Uuid;

pub use self::expiry::purge_deleted_topics;
use crate::cluster::ClusterServices;
use crate::configs;
use crate::control::{ControlError, invalid};
use crate::namespaces::CheckStage;
use crate::topics::{self, TopicError};

/// An action on a deleted topic that has to be authorized.
#[derive(Clone, Copy)]
enum Action<'a> {
    Restore { new_name: Option<&'a TopicName> },
    Purge,
}

/// Carries out the requests about deleted topics.
#[derive(Clone, Copy)]
pub struct DeletedTopics<'a> {
    pub(crate) config: &'a Arc<Config>,
    pub(crate) cluster: &'a ClusterServices,
    pub(crate) running_changes: &'a TaskTracker,
}

impl<'a> DeletedTopics<'a> {
    /// Carries out the request, and returns the topics that it concerned.
    pub fn respond(
        self,
        access: &'a Access,
        request: DeletedTopicsRequest,
    ) -> BoxFuture<'a, Result<Vec<DeletedTopicStatus>, ControlError>> {
        Box::pin(async move {
            let is_listed_by_reader =
                matches!(request, DeletedTopicsRequest::List) && access.allows_on_cluster(Operation::Describe);
            if !is_listed_by_reader && !access.allows_on_cluster_or_owns(Operation::Alter) {
                let needed =
                    if matches!(request, DeletedTopicsRequest::List) { Operation::Describe } else { Operation::Alter };
                let reason = access.session().missing_right_on_cluster(needed);
                return Err(ControlError { code: ResponseError::ClusterAuthorizationFailed, reason });
            }

            Ok(match request {
                DeletedTopicsRequest::List => list(&self.cluster.catalog, access),
                DeletedTopicsRequest::Restore { id, name } => vec![self.restore(access, &id, name.as_deref()).await?],
                DeletedTopicsRequest::Purge { id } => vec![self.purge(access, &id).await?],
            })
        })
    }

    async fn purge(&self, access: &Access, id: &str) -> Result<DeletedTopicStatus, ControlError> {
        let id = parse_id(id)?;
        let name = authorize(access, access.image(), id, Action::Purge)?.topic.name.clone();

        let cluster = self.cluster.clone();
        let access = access.clone();
        self.run_to_completion(async move {
            // The authorization holds for this name only. Meanwhile, the topic may have been restored under another one and deleted
            // again.
            let entry = expiry::purge(&cluster, id, "request", |retained| retained.topic.name == name).await?;
            let purged_topic = status(&entry);
            let resource = format!("Topic:{} with id {}", purged_topic.name, purged_topic.id);
            access.audit().log_change(access.session(), "PurgeTopic", &resource);
            Ok(purged_topic)
        })
        .await
    }

    async fn restore(
        &self,
        access: &Access,
        id: &str,
        new_name: Option<&str>,
    ) -> Result<DeletedTopicStatus, ControlError> {
        let id = parse_id(id)?;
        let new_name = new_name.map(TopicName::parse).transpose().map_err(TopicError::from)?;

        let image = self.cluster.catalog.image();
        let deleted_topic = &authorize(access, &image, id, Action::Restore { new_name: new_name.as_ref() })?.topic;
        if let Some(new_name) = &new_name
            && *new_name != deleted_topic.name
        {
            // The topic has to meet the limits and rules of its new name's namespace.
            let renamed_topic = Topic { name: new_name.clone(), ..Topic::clone(deleted_topic) };
            let mut admission = topics::TopicAdmission::new(self.config, self.cluster, &image, CheckStage::Final);
            admission.admit_renamed(&renamed_topic, deleted_topic.name.as_str())?;
        }

        let cluster = self.cluster.clone();
        let access = access.clone();
        let config = self.config.clone();
        self.run_to_completion(async move { restore_and_audit(&cluster, &config, &access, id, new_name).await }).await
    }

    /// Completes a change and its audit entry even if the client disconnects.
    async fn run_to_completion(
        &self,
        change: impl Future<Output = Result<DeletedTopicStatus, ControlError>> + Send + 'static,
    ) -> Result<DeletedTopicStatus, ControlError> {
        self.running_changes.spawn(change).await.unwrap_or_else(|error| {
            let reason = format!("outcome unknown ({error}); check before retrying");
            Err(ControlError { code: ResponseError::UnknownServerError, reason })
        })
    }
}

fn list(catalog: &Catalog, access: &Access) -> Vec<DeletedTopicStatus> {
    access.audit().log_read(access.session(), "ListDeletedTopics");

    let mut statuses: Vec<_> = catalog.image().retained.values().map(status).collect();
    statuses.retain(|topic| {
        access.allows_on_cluster(Operation::Alter)
            || (access.allows_on_cluster(Operation::Describe) && access.sees_topic(&topic.name))
            || access.allows_as_owner(Operation::Describe, &[(ResourceType::Topic, &topic.name)])
    });
    statuses.sort_by(|a, b| a.name.cmp(&b.name).then(a.deleted_ms.cmp(&b.deleted_ms)));
    statuses
}

/// Puts the topic back into the catalog, under its old name unless there is a `new_name`.
async fn restore_and_audit(
    cluster: &ClusterServices,
    config: &Config,
    access: &Access,
    id: Uuid,
    new_name: Option<TopicName>,
) -> Result<DeletedTopicStatus, ControlError> {
    let change = cluster.catalog.change(|image| {
        // Authorize again, because the catalog may have changed since the caller's check.
        let retained = authorize(access, image, id, Action::Restore { new_name: new_name.as_ref() })?;
        let name = new_name.clone().unwrap_or_else(|| retained.topic.name.clone());
        topics::check_name_is_free(image, &name)?;
        let topic = Topic { name: name.clone(), ..Topic::clone(&retained.topic) };
        let records = vec![CatalogRecord::Topic(topic)];
        let old_status = status(retained);
        Ok::<_, ControlError>((records, (old_status, name)))
    });
    let (old_status, name) = change.await?;

    configs::configure_stored_topic(cluster, config, id);
    let resource = format!("Topic:{} with id {} as {name}", old_status.name, old_status.id);
    access.audit().log_change(access.session(), "RestoreTopic", &resource);
    tracing::info!(topic = %name, %id, "deleted topic restored");
    Ok(DeletedTopicStatus { name: name.to_string(), ..old_status })
}

/// Finds a deleted topic, if the session may do the action on it. The owner of a namespace gets the same error
/// for an unknown id as for another owner's topic, and so cannot probe for ids.
fn authorize<'a>(
    access: &Access,
    image: &'a CatalogImage,
    id: Uuid,
    action: Action<'_>,
) -> Result<&'a RetainedTopic, ControlError> {
    if access.allows_on_cluster(Operation::Alter) {
        return find(image, id);
    }

    // An unknown id gets the empty name, which is in no namespace.
    let name = image.retained.get(&id).map_or("", |retained| retained.topic.name.as_str());
    let Err(refused_case) = check_owner_rights(access, image, name, action) else { return find(image, id) };

    access.log_denied(Operation::Alter, ResourceType::Cluster, CLUSTER_NAME);
    Err(ControlError {
        code: ResponseError::ClusterAuthorizationFailed,
        reason: format!("{refused_case} needs Alter on the cluster"),
    })
}

/// Checks whether owning a namespace is enough for the action. The error names the case that owners are not allowed.
fn check_owner_rights(
    access: &Access,
    image: &CatalogImage,
    topic_name: &str,
    action: Action<'_>,
) -> Result<(), &'static str> {
    let operation = match action {
        Action::Restore { .. } => Operation::Create,
        Action::Purge => Operation::Delete,
    };
    if !access.allows_as_owner(operation, &[(ResourceType::Topic, topic_name)]) {
        return Err("a topic with a Deny, or outside of your namespaces,");
    }

    let may_purge =
        image.namespaces.of(ResourceType::Topic, topic_name).is_some_and(|namespace| namespace.owners_may_purge);
    match action {
        Action::Restore { new_name: Some(new_name) } if new_name.as_str() != topic_name => Err("another name"),
        Action::Purge if !may_purge => Err("a purge in a namespace without owners_may_purge"),
        Action::Restore { .. } | Action::Purge => Ok(()),
    }
}

fn find(image: &CatalogImage, id: Uuid) -> Result<&RetainedTopic, ControlError> {
    image.retained.get(&id).ok_or_else(|| {
        let reason = match image.topic_by_id(id) {
            Some(topic) => format!("the topic with id {} is not deleted: its name is '{}'", format_id(id), topic.name),
            None => format!("no deleted topic has the id {}; it may have been purged", format_id(id)),
        };
        ControlError { code: ResponseError::ResourceNotFound, reason }
    })
}

fn status(RetainedTopic { topic, deletion }: &RetainedTopic) -> DeletedTopicStatus {
    DeletedTopicStatus {
        id: format_id(topic.id),
        name: topic.name.to_string(),
        partitions: topic.partitions,
        deleted_ms: deletion.deleted_ms,
        deleted_by: deletion.deleted_by.clone(),
        purge_ms: deletion.purge_ms,
    }
}

/// A topic's id as Kafka's tools show it.
pub(crate) fn format_id(id: Uuid) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(id)
}

fn parse_id(text: &str) -> Result<Uuid, ControlError> {
    let id = BASE64_URL_SAFE_NO_PAD.decode(text).ok().and_then(|bytes| Uuid::from_slice(&bytes).ok());
    id.ok_or_else(|| invalid("invalid topic id: it has 22 characters, see `lockgate topic list --deleted`".to_owned()))
}

impl From<TopicError> for ControlError {
    fn from(error: TopicError) -> Self {
        Self { code: error.code(), reason: error.to_string() }
    }
}
