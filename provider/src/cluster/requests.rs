//! The requests that concurrent calls share, and which parts of the cluster cache each of them invalidates.
//!
//! Each kind of request has a [`RequestBatcher`], and a function here that sends one batch. That function returns one result
//! for each item, in the order of the items.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::future::Future;
use std::sync::Arc;

use futures_util::future::join_all;
use lockgate_client::admin::{
    Acl, AclFilter, AclOperation, AclScope, AlterMode, Alteration, ConfigEntry, ConfigResource, CreatedTopic,
    NewPartitions, NewTopic, QuotaAlteration, ScramCredential, ScramMechanism, ScramUpsert,
};
use lockgate_client::{Admin, Error, Result};

use super::TopicInfo;
use super::cache::ClusterCache;
use crate::request_batcher::{BatchItem, BatchResults, RequestBatcher};

/// A cluster looks up or deletes that many in about a second.
const MAX_NAMES_PER_REQUEST: usize = 500;
/// A response for that many has some hundred kilobytes.
const MAX_TOPICS_PER_CONFIG_REQUEST: usize = 100;
/// A broker must create all their files before the request times out.
const MAX_NEW_PARTITIONS_PER_REQUEST: usize = 2_000;
/// Lockgate accepts up to a thousand filters.
const MAX_ACLS_PER_REQUEST: usize = 500;
/// Each password is hashed first, which takes some milliseconds.
pub(crate) const MAX_USERS_PER_REQUEST: usize = 50;

pub(crate) struct BatchedRequests {
    pub(crate) describe_topics: RequestBatcher<String, Option<TopicInfo>>,
    pub(crate) describe_configs: RequestBatcher<ConfigResource, Vec<ConfigEntry>>,
    pub(crate) validate_topics: RequestBatcher<NewTopic, ()>,
    pub(crate) create_topics: RequestBatcher<NewTopic, Option<TopicInfo>>,
    pub(crate) delete_topics: RequestBatcher<TopicDeletion, ()>,
    pub(crate) deletion_warnings: RequestBatcher<String, Vec<String>>,
    pub(crate) validate_partitions: RequestBatcher<NewPartitions, ()>,
    pub(crate) create_partitions: RequestBatcher<NewPartitions, ()>,
    pub(crate) validate_configs: RequestBatcher<Alteration, ()>,
    pub(crate) alter_configs: RequestBatcher<Alteration, ()>,
    pub(crate) create_acls: RequestBatcher<AclOperations, OperationResults>,
    pub(crate) delete_acls: RequestBatcher<AclOperations, OperationResults>,
    pub(crate) alter_quotas: RequestBatcher<QuotaChange, ()>,
    pub(crate) describe_users: RequestBatcher<String, Vec<ScramCredential>>,
    pub(crate) create_users: RequestBatcher<UserCreation, ()>,
    pub(crate) alter_users: RequestBatcher<UserAlteration, ()>,
}

pub(crate) struct TopicDeletion(pub(crate) String);

/// Operations of one scope whose ACLs are created or deleted.
pub(crate) struct AclOperations {
    pub(crate) scope: AclScope,
    pub(crate) operations: Vec<AclOperation>,
}

/// One result for each operation of an [`AclOperations`], in the same order.
type OperationResults = Vec<Result<()>>;

/// Credentials of one user that must not exist yet.
pub(crate) struct UserCreation {
    pub(crate) user: String,
    pub(crate) upserts: Vec<ScramUpsert>,
}

/// Changes of one user's credentials.
pub(crate) struct UserAlteration {
    pub(crate) user: String,
    pub(crate) upserts: Vec<ScramUpsert>,
    pub(crate) deleted_mechanisms: Vec<ScramMechanism>,
}

/// Changes of one entity's rates.
pub(crate) struct QuotaChange {
    entity_name: String,
    alteration: QuotaAlteration,
}

impl QuotaChange {
    pub(crate) fn new(alteration: QuotaAlteration) -> Self {
        Self { entity_name: alteration.entity.to_string(), alteration }
    }
}

impl BatchItem for QuotaChange {
    fn conflict_key(&self) -> Option<&str> {
        Some(&self.entity_name)
    }
}

/// A resource to describe. The same one may be in a request twice.
impl BatchItem for ConfigResource {}

impl BatchItem for TopicDeletion {
    fn conflict_key(&self) -> Option<&str> {
        Some(&self.0)
    }
}

impl BatchItem for NewTopic {
    fn conflict_key(&self) -> Option<&str> {
        Some(&self.name)
    }

    /// The number of partitions. A topic that leaves the number to the broker counts as one.
    fn weight(&self) -> usize {
        match self.partitions {
            Some(count) if count > 0 => count as usize,
            _ => 1,
        }
    }
}

impl BatchItem for NewPartitions {
    fn conflict_key(&self) -> Option<&str> {
        Some(&self.topic)
    }
}

impl BatchItem for Alteration {
    fn conflict_key(&self) -> Option<&str> {
        match &self.resource {
            ConfigResource::Topic(name) | ConfigResource::Group(name) => Some(name),
            ConfigResource::Broker(_) => Some(""),
        }
    }
}

impl BatchItem for AclOperations {
    fn weight(&self) -> usize {
        self.operations.len()
    }
}

impl BatchItem for UserCreation {
    fn conflict_key(&self) -> Option<&str> {
        Some(&self.user)
    }
}

impl BatchItem for UserAlteration {
    fn conflict_key(&self) -> Option<&str> {
        Some(&self.user)
    }
}

impl AclOperations {
    fn acls(&self) -> impl Iterator<Item = Acl> {
        self.operations.iter().map(|operation| self.scope.acl(*operation))
    }
}

impl BatchedRequests {
    pub(crate) fn new(client: &Admin, cache: &Arc<ClusterCache>) -> Self {
        let invalidate_topics = ClusterCache::invalidate_topics;
        let invalidate_acls = ClusterCache::invalidate_acls;
        let invalidate_users = ClusterCache::invalidate_users;

        Self {
            describe_topics: read_batcher(client, MAX_NAMES_PER_REQUEST, describe_topics),
            describe_configs: read_batcher(client, MAX_TOPICS_PER_CONFIG_REQUEST, describe_configs),
            validate_topics: read_batcher(client, MAX_NAMES_PER_REQUEST, validate_topics),
            create_topics: change_batcher(
                client,
                cache,
                MAX_NEW_PARTITIONS_PER_REQUEST,
                create_topics,
                invalidate_topics,
            ),
            delete_topics: change_batcher(client, cache, MAX_NAMES_PER_REQUEST, delete_topics, invalidate_topics),
            deletion_warnings: read_batcher(client, MAX_NAMES_PER_REQUEST, deletion_warnings),
            validate_partitions: read_batcher(client, MAX_NAMES_PER_REQUEST, validate_partitions),
            create_partitions: change_batcher(
                client,
                cache,
                MAX_NAMES_PER_REQUEST,
                create_partitions,
                invalidate_topics,
            ),
            validate_configs: read_batcher(client, MAX_NAMES_PER_REQUEST, validate_configs),
            alter_configs: change_batcher(
                client,
                cache,
                MAX_NAMES_PER_REQUEST,
                apply_configs,
                ClusterCache::invalidate_configs,
            ),
            create_acls: change_batcher(client, cache, MAX_ACLS_PER_REQUEST, create_acls, invalidate_acls),
            delete_acls: change_batcher(client, cache, MAX_ACLS_PER_REQUEST, delete_acls, invalidate_acls),
            alter_quotas: change_batcher(
                client,
                cache,
                MAX_NAMES_PER_REQUEST,
                alter_quotas,
                ClusterCache::invalidate_quotas,
            ),
            describe_users: read_batcher(client, MAX_NAMES_PER_REQUEST, describe_users),
            create_users: change_batcher(client, cache, MAX_USERS_PER_REQUEST, create_users, invalidate_users),
            alter_users: change_batcher(client, cache, MAX_USERS_PER_REQUEST, alter_users, invalidate_users),
        }
    }
}

/// A batcher for requests that change nothing in the cluster.
pub(crate) fn read_batcher<I, A, Fut>(
    client: &Admin,
    max_weight: usize,
    send: fn(Admin, Vec<I>) -> Fut,
) -> RequestBatcher<I, A>
where
    I: BatchItem,
    A: Send + 'static,
    Fut: Future<Output = BatchResults<A>> + Send + 'static,
{
    let client = client.clone();
    RequestBatcher::new(max_weight, move |items| send(client.clone(), items))
}

/// A batcher for requests that change the cluster. It calls `invalidate` after each request, even after a failed one,
/// because the change may still have been made.
pub(crate) fn change_batcher<I, A, Fut>(
    client: &Admin,
    cache: &Arc<ClusterCache>,
    max_weight: usize,
    send: fn(Admin, Vec<I>) -> Fut,
    invalidate: fn(&ClusterCache),
) -> RequestBatcher<I, A>
where
    I: BatchItem,
    A: Send + 'static,
    Fut: Future<Output = BatchResults<A>> + Send + 'static,
{
    let client = client.clone().with_spare_connections();
    let cache = Arc::clone(cache);
    RequestBatcher::new(max_weight, move |items| {
        let request = send(client.clone(), items);
        let cache = Arc::clone(&cache);
        async move {
            let results = request.await;
            invalidate(&cache);
            results
        }
    })
}

/// The error for a response that has no result for a requested object. Such an object may still exist.
pub(crate) fn missing_answer(request: &str, subject: &str) -> Error {
    Error::Answer {
        what: request.to_owned(),
        server: "The broker".to_owned(),
        reason: format!("it has no result for {subject:?}"),
    }
}

/// Returns the results of an ACL request, or an error unless there is one for each ACL.
fn check_result_count<T>(results: Vec<T>, expected: usize, request: &str) -> Result<Vec<T>> {
    if results.len() == expected { Ok(results) } else { Err(missing_answer(request, "some of the ACLs")) }
}

/// Looks up the result for each of `names`, in their order. A name without a result gets an error that names `request`.
pub(crate) fn results_in_order<'a, T: Clone>(
    names: impl IntoIterator<Item = &'a str>,
    results: &BTreeMap<String, Result<T>>,
    request: &str,
) -> Vec<Result<T>> {
    names
        .into_iter()
        .map(|name| match results.get(name) {
            Some(result) => result.clone(),
            None => Err(missing_answer(request, name)),
        })
        .collect()
}

fn as_strs(names: &[String]) -> Vec<&str> {
    names.iter().map(String::as_str).collect()
}

async fn describe_topics(client: Admin, names: Vec<String>) -> BatchResults<Option<TopicInfo>> {
    let response = client.describe_topics(&as_strs(&names)).await?;

    let mut results = BTreeMap::new();
    for (name, result) in response {
        let info = match result {
            Ok(topic) => Ok(Some(TopicInfo::from(topic))),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error),
        };
        results.insert(name, info);
    }

    Ok(results_in_order(as_strs(&names), &results, "Metadata"))
}

/// Like [`results_in_order`], for a response that lists its results with keys other than names.
fn listed_results_in_order<'a, K: Ord + Display + 'a, T: Clone>(
    keys: impl IntoIterator<Item = &'a K>,
    results: Vec<(K, Result<T>)>,
    request: &str,
) -> Vec<Result<T>> {
    let results = BTreeMap::from_iter(results);
    let result_of =
        |key: &K| results.get(key).cloned().unwrap_or_else(|| Err(missing_answer(request, &key.to_string())));
    keys.into_iter().map(result_of).collect()
}

async fn describe_configs(client: Admin, resources: Vec<ConfigResource>) -> BatchResults<Vec<ConfigEntry>> {
    let results = client.describe_config_values(&resources).await?;
    Ok(listed_results_in_order(&resources, results, "DescribeConfigs"))
}

pub(crate) async fn topic_configs(
    client: &Admin,
    names: &[String],
) -> Result<BTreeMap<String, Result<Vec<ConfigEntry>>>> {
    let resources: Vec<_> = names.iter().cloned().map(ConfigResource::Topic).collect();
    Ok(results_by_topic(client.describe_config_values(&resources).await?))
}

fn results_by_topic<T>(results: Vec<(ConfigResource, Result<T>)>) -> BTreeMap<String, Result<T>> {
    let mut by_name = BTreeMap::new();
    for (resource, result) in results {
        if let ConfigResource::Topic(name) = resource {
            by_name.insert(name, result);
        }
    }
    by_name
}

fn topic_names(topics: &[NewTopic]) -> impl Iterator<Item = &str> {
    topics.iter().map(|topic| topic.name.as_str())
}

async fn validate_topics(client: Admin, topics: Vec<NewTopic>) -> BatchResults<()> {
    let response = client.create_topics(&topics, AlterMode::ValidateOnly).await?;
    let results = response.into_iter().map(|(name, result)| (name, result.map(|_| ()))).collect();
    Ok(results_in_order(topic_names(&topics), &results, "CreateTopics"))
}

/// Creates topics and describes them. A topic's result is `Ok(None)` if it was created but could not be described.
async fn create_topics(client: Admin, topics: Vec<NewTopic>) -> BatchResults<Option<TopicInfo>> {
    let creation_results = client.create_topics(&topics, AlterMode::Apply).await?;
    let is_lockgate = client.is_lockgate().await.unwrap_or(false);

    let mut results = BTreeMap::new();
    let mut undescribed_names = Vec::new();
    for (name, result) in &creation_results {
        let result = result.clone().map(|created| if is_lockgate { lockgate_topic(name, &created) } else { None });
        if matches!(result, Ok(None)) {
            undescribed_names.push(name.as_str());
        }
        results.insert(name.clone(), result);
    }

    // An error of this request is ignored, because the topics have been created all the same.
    for (name, description) in client.describe_topics(&undescribed_names).await.unwrap_or_default() {
        results.insert(name, Ok(description.ok().map(TopicInfo::from)));
    }
    Ok(results_in_order(topic_names(&topics), &results, "CreateTopics"))
}

/// Describes a new topic of Lockgate without a request: the broker that confirms a creation already shows the topic.
fn lockgate_topic(name: &str, created: &CreatedTopic) -> Option<TopicInfo> {
    let may_be_internal = name.starts_with('_');
    if may_be_internal {
        return None;
    }
    Some(TopicInfo {
        id: Some(created.topic_id?.to_string()),
        internal: false,
        partitions: created.partitions?.into(),
        // Lockgate reports one replica, whatever was asked for.
        replication_factor: 1,
    })
}

/// The warnings about dead letters for the deletion of each topic.
async fn deletion_warnings(client: Admin, names: Vec<String>) -> BatchResults<Vec<String>> {
    let warnings = client.deletion_warnings(&names).await;
    if warnings.is_empty() || names.len() == 1 {
        return Ok(vec![Ok(warnings); names.len()]);
    }

    // The response does not say which topic a warning is about.
    let mut requests = Vec::new();
    for name in &names {
        requests.push(client.deletion_warnings(std::slice::from_ref(name)));
    }
    Ok(join_all(requests).await.into_iter().map(Ok).collect())
}

async fn delete_topics(client: Admin, topics: Vec<TopicDeletion>) -> BatchResults<()> {
    let names: Vec<_> = topics.iter().map(|TopicDeletion(name)| name.as_str()).collect();
    let results = client.delete_topics(&names).await?;
    Ok(results_in_order(names, &results, "DeleteTopics"))
}

async fn validate_partitions(client: Admin, topics: Vec<NewPartitions>) -> BatchResults<()> {
    add_partitions(client, topics, AlterMode::ValidateOnly).await
}

async fn create_partitions(client: Admin, topics: Vec<NewPartitions>) -> BatchResults<()> {
    add_partitions(client, topics, AlterMode::Apply).await
}

async fn add_partitions(client: Admin, topics: Vec<NewPartitions>, mode: AlterMode) -> BatchResults<()> {
    let results = client.create_partitions(&topics, mode).await?;
    let names = topics.iter().map(|partitions| partitions.topic.as_str());
    Ok(results_in_order(names, &results, "CreatePartitions"))
}

async fn validate_configs(client: Admin, alterations: Vec<Alteration>) -> BatchResults<()> {
    alter_configs(client, alterations, AlterMode::ValidateOnly).await
}

async fn apply_configs(client: Admin, alterations: Vec<Alteration>) -> BatchResults<()> {
    alter_configs(client, alterations, AlterMode::Apply).await
}

async fn alter_configs(client: Admin, alterations: Vec<Alteration>, mode: AlterMode) -> BatchResults<()> {
    let results = client.alter_configs(&alterations, mode).await?;
    let resources = alterations.iter().map(|alteration| &alteration.resource);
    Ok(listed_results_in_order(resources, results, "IncrementalAlterConfigs"))
}

async fn alter_quotas(client: Admin, changes: Vec<QuotaChange>) -> BatchResults<()> {
    let alterations = Vec::from_iter(changes.into_iter().map(|change| change.alteration));
    let results = client.alter_quotas(&alterations, AlterMode::Apply).await?;
    let entities = alterations.iter().map(|alteration| &alteration.entity);
    Ok(listed_results_in_order(entities, results, "AlterClientQuotas"))
}

async fn create_acls(client: Admin, changes: Vec<AclOperations>) -> BatchResults<OperationResults> {
    let acls: Vec<_> = changes.iter().flat_map(AclOperations::acls).collect();
    let results = check_result_count(client.create_acls(&acls).await?, acls.len(), "CreateAcls")?;
    Ok(split_acl_results(&changes, results))
}

async fn delete_acls(client: Admin, changes: Vec<AclOperations>) -> BatchResults<OperationResults> {
    let filters: Vec<_> = changes.iter().flat_map(AclOperations::acls).map(|acl| AclFilter::exactly(&acl)).collect();
    let response = check_result_count(client.delete_acls(&filters).await?, filters.len(), "DeleteAcls")?;
    let results = response.into_iter().map(|result| result.map(|_deleted_acls| ())).collect();
    Ok(split_acl_results(&changes, results))
}

/// Splits the results of all ACLs of a request into one list for each of `changes`. A change never fails as a whole;
/// only its operations do.
fn split_acl_results(changes: &[AclOperations], results: Vec<Result<()>>) -> Vec<Result<OperationResults>> {
    let mut results = results.into_iter();
    let mut by_scope = Vec::new();
    for change in changes {
        let scope_results = results.by_ref().take(change.operations.len()).collect();
        by_scope.push(Ok(scope_results));
    }
    by_scope
}

/// Reads the credentials of users. A user that does not exist gets an empty list.
async fn describe_users(client: Admin, names: Vec<String>) -> BatchResults<Vec<ScramCredential>> {
    let response = client.describe_users(Some(&as_strs(&names))).await?;
    let results = response.into_iter().map(|(name, result)| match result {
        Err(error) if error.is_not_found() => (name, Ok(Vec::new())),
        result => (name, result),
    });
    Ok(results_in_order(as_strs(&names), &results.collect(), "DescribeUserScramCredentials"))
}

async fn create_users(client: Admin, creations: Vec<UserCreation>) -> BatchResults<()> {
    let upserts = creations.iter().flat_map(|creation| creation.upserts.clone()).collect();
    let results = client.create_users(upserts).await?;
    let users = creations.iter().map(|creation| creation.user.as_str());
    Ok(results_in_order(users, &results, "AlterUserScramCredentials"))
}

async fn alter_users(client: Admin, alterations: Vec<UserAlteration>) -> BatchResults<()> {
    let upserts = alterations.iter().flat_map(|alteration| alteration.upserts.clone()).collect();
    let mut deletions = Vec::new();
    for alteration in &alterations {
        for mechanism in &alteration.deleted_mechanisms {
            deletions.push((alteration.user.as_str(), *mechanism));
        }
    }

    let results = client.alter_users(upserts, &deletions).await?;
    let users = alterations.iter().map(|alteration| alteration.user.as_str());
    Ok(results_in_order(users, &results, "AlterUserScramCredentials"))
}
