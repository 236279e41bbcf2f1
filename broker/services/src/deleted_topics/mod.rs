//! Lists, restores and purges deleted topics in their grace period, in a tagged field of DescribeCluster.

mod expiry;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use kafka_protocol::ResponseError;
use lockgate_auth::Access;
use lockgate_catalog::acl::{CLUSTER_NAME, Operation, ResourceType};
use lockgate_catalog::retained::RetainedTopic;
use lockgate_catalog::{CatalogImage, CatalogRecord, Topic, TopicName};
use lockgate_common::extensions::{DeletedTopicStatus, DeletedTopicsRequest};
use uuid::Uuid;

pub use self::expiry::purge_deleted_topics;
use crate::control::{ControlError, invalid};
use crate::topics::{self, TopicError};
use crate::{Services, configs};

/// Carries out the request, and returns the topics that it concerned.
pub async fn respond(
    services: &Services,
    access: &Access,
    request: DeletedTopicsRequest,
) -> Result<Vec<DeletedTopicStatus>, ControlError> {
    if !access.allows_on_cluster_or_owns(Operation::Alter) {
        return Err(ControlError { code: ResponseError::ClusterAuthorizationFailed, reason: String::new() });
    }

    Ok(match request {
        DeletedTopicsRequest::List => list(services, access),
        DeletedTopicsRequest::Restore { id, name } => vec![restore(services, access, &id, name.as_deref()).await?],
        DeletedTopicsRequest::Purge { id } => vec![purge(services, access, &id).await?],
    })
}

fn list(services: &Services, access: &Access) -> Vec<DeletedTopicStatus> {
    access.audit().log_read(access.session(), "ListDeletedTopics");

    let mut all: Vec<_> = services.cluster.catalog.image().retained.values().map(status).collect();
    all.retain(|topic| {
        access.allows_on_cluster(Operation::Alter)
            || access.allows_as_owner(Operation::Describe, &[(ResourceType::Topic, &topic.name)])
    });
    all.sort_by(|a, b| (&a.name, a.deleted_ms).cmp(&(&b.name, b.deleted_ms)));
    all
}

async fn purge(services: &Services, access: &Access, id: &str) -> Result<DeletedTopicStatus, ControlError> {
    let id = parse_id(id)?;
    let name = authorize(access, access.image(), id, Operation::Delete, None)?.topic.name.clone();

    let cluster = services.cluster.clone();
    let access = access.clone();
    finish(services, async move {
        let purged = status(&expiry::purge(&cluster, id, "request", |retained| retained.topic.name == name).await?);
        let resource = format!("Topic:{} with id {}", purged.name, purged.id);
        access.audit().log_change(access.session(), "PurgeTopic", &resource);
        Ok(purged)
    })
    .await
}

async fn restore(
    services: &Services,
    access: &Access,
    id: &str,
    name: Option<&str>,
) -> Result<DeletedTopicStatus, ControlError> {
    let id = parse_id(id)?;
    let name = name.map(TopicName::parse).transpose().map_err(TopicError::from)?;

    let image = services.cluster.catalog.image();
    let deleted = &authorize(access, &image, id, Operation::Create, name.as_ref())?.topic;
    if let Some(name) = &name
        && *name != deleted.name
    {
        let renamed = Topic { name: name.clone(), ..Topic::clone(deleted) };
        let is_final = true;
        topics::TopicAdmission::new(services, &image, is_final).admit_renamed(&renamed, deleted.name.as_str())?;
    }

    let cluster = services.cluster.clone();
    let access = access.clone();
    let config = services.config.clone();
    finish(services, async move {
        let changed = cluster.catalog.change(|image| {
            let retained = authorize(&access, image, id, Operation::Create, name.as_ref())?;
            let name = name.clone().unwrap_or_else(|| retained.topic.name.clone());
            topics::check_name_is_free(image, &name)?;
            let topic = Topic { name: name.clone(), ..Topic::clone(&retained.topic) };
            Ok::<_, ControlError>((vec![CatalogRecord::Topic(topic)], (status(retained), name)))
        });
        let (deleted, name) = changed.await?;

        configs::configure_stored_topic(&cluster, &config, id);
        let resource = format!("Topic:{} with id {} as {name}", deleted.name, deleted.id);
        access.audit().log_change(access.session(), "RestoreTopic", &resource);
        tracing::info!(topic = %name, %id, "deleted topic restored");
        Ok(DeletedTopicStatus { name: name.to_string(), ..deleted })
    })
    .await
}

/// Finds a deleted topic that the session may restore (Create) or purge (Delete). The owner of a namespace gets the same error
/// for an unknown id as for another owner's topic, and so cannot probe for ids.
fn authorize<'a>(
    access: &Access,
    image: &'a CatalogImage,
    id: Uuid,
    operation: Operation,
    new_name: Option<&TopicName>,
) -> Result<&'a RetainedTopic, ControlError> {
    if access.allows_on_cluster(Operation::Alter) {
        return find(image, id);
    }

    let name = image.retained.get(&id).map_or("", |retained| retained.topic.name.as_str());
    let may_purge = image.namespaces.of(ResourceType::Topic, name).is_some_and(|it| it.owners_may_purge);
    let what = if !access.allows_as_owner(operation, &[(ResourceType::Topic, name)]) {
        "a topic with a Deny, or outside of your namespaces,"
    } else if new_name.is_some_and(|new| new.as_str() != name) {
        "another name"
    } else if operation == Operation::Delete && !may_purge {
        "a purge in a namespace without owners_may_purge"
    } else {
        return find(image, id);
    };

    access.log_denied(Operation::Alter, ResourceType::Cluster, CLUSTER_NAME);
    Err(ControlError {
        code: ResponseError::ClusterAuthorizationFailed,
        reason: format!("{what} needs Alter on the cluster"),
    })
}

/// Completes a change and its audit entry even if the client disconnects.
async fn finish(
    services: &Services,
    change: impl Future<Output = Result<DeletedTopicStatus, ControlError>> + Send + 'static,
) -> Result<DeletedTopicStatus, ControlError> {
    services.admin.running_changes.spawn(change).await.unwrap_or_else(|error| {
        let reason = format!("outcome unknown ({error}); check before retrying");
        Err(ControlError { code: ResponseError::UnknownServerError, reason })
    })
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
