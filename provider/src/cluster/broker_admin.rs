//! The calls to a real cluster.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use lockgate_client::admin::{
    Acl, AclFilter, AclOperation, AclScope, AlterMode, Alteration, Cluster, ClusterStatus, ConfigChange, ConfigEntry,
    ConfigResource, Group, GroupKind, Lag, MirrorRequest, MirrorStatus, NamespaceRequest, NamespaceStatus,
    NewPartitions, NewTopic, Quota, QuotaAlteration, QuotaEntity, QuotaMatch, ScramCredential, ScramMechanism,
    ScramUpsert,
};
use lockgate_client::registry::Registry;
use lockgate_client::{Admin, BrokerError, Error, ErrorCode, Result, SaslSettings, Secret};
use lockgate_extensions::{DeletedTopicStatus, Identity};
use tonic::async_trait;

use super::cache::{ClusterCache, read_users};
use super::password_requests::PasswordRequests;
use super::requests::{
    AclOperations, BatchedRequests, QuotaChange, TopicDeletion, UserAlteration, UserCreation, missing_answer,
};
use super::{
    ClusterAdmin, NewCredential, QuotaRates, ReadError, TopicInfo, TopicWithConfigs, describe_topic_with_configs,
    read_namespace, read_quota_rates,
};
use crate::resources::refusals::collision_phrase;

/// Implements [`ClusterAdmin`] over a connection to brokers. Concurrent calls share requests.
///
/// On Lockgate, where one broker answers for the whole cluster, the `cached_` calls read from shared lists of all
/// objects. On other clusters they ask for each object by name, because a list may be long and consist mostly of objects
/// that this configuration does not manage.
pub struct BrokerAdmin {
    client: Admin,
    is_lockgate: bool,
    requests: BatchedRequests,
    passwords: PasswordRequests,
    cache: Arc<ClusterCache>,
    validations_by_nameless_topic: Mutex<HashMap<NewTopic, Result<()>>>,
    changes_valid_for_unconfigured_groups: Mutex<HashSet<Vec<(String, ConfigChange)>>>,
    is_topic_denial_reported: AtomicBool,
    /// The cluster's response to the identity request, which is sent at the first use. `None` if the cluster is not
    /// Lockgate, or if the request failed.
    identity: tokio::sync::OnceCell<Option<Identity>>,
    /// Read at the first use. `None` if the request failed.
    restorable_topics: tokio::sync::OnceCell<Option<Vec<DeletedTopicStatus>>>,
}

impl BrokerAdmin {
    /// Opens the connection if it is not open yet.
    pub async fn new(client: Admin) -> Result<Self> {
        let client = client.for_plans();
        let cache = Arc::new(ClusterCache::new());
        Ok(Self {
            is_lockgate: client.is_lockgate().await?,
            requests: BatchedRequests::new(&client, &cache),
            passwords: PasswordRequests::new(&client, &cache),
            cache,
            validations_by_nameless_topic: Mutex::default(),
            changes_valid_for_unconfigured_groups: Mutex::default(),
            is_topic_denial_reported: AtomicBool::new(false),
            identity: Default::default(),
            restorable_topics: Default::default(),
            client,
        })
    }

    /// Converts the error of a read, and notes whether it is a denial. Only the first denial is reported in full,
    /// because a user that may not describe one topic can often describe none.
    fn read_error(&self, error: Error) -> ReadError {
        if !error.is_denied() {
            return ReadError::Object(error);
        }

        let was_reported = self.is_topic_denial_reported.swap(true, Ordering::SeqCst);
        if was_reported { ReadError::AlreadyReported } else { ReadError::Object(error) }
    }

    async fn identity(&self) -> Option<&Identity> {
        self.identity
            .get_or_init(async || if self.is_lockgate { self.client.identity().await.ok() } else { None })
            .await
            .as_ref()
    }

    async fn has_namespaces(&self) -> bool {
        self.identity().await.is_some_and(|identity| identity.cluster_has_namespaces)
    }

    /// Lets the cluster validate a new topic.
    ///
    /// On Lockgate without namespaces, the result is reused for topics that differ only in their names. Otherwise each
    /// topic is sent, because a namespace or a policy may make the result depend on the name.
    async fn validate_topic(&self, topic: &NewTopic) -> Result<()> {
        let without_name = NewTopic { name: String::new(), ..topic.clone() };

        let cached_validation = self.lock_validations().get(&without_name).cloned();
        if let Some(validation) = cached_validation {
            return self.reuse_validation(validation, &topic.name).await;
        }

        let validation = self.requests.validate_topics.call(topic.clone()).await;

        // Only a success and an invalid config are sure to hold for other names, too.
        let holds_for_any_name = match &validation {
            Ok(()) => true,
            Err(error) => error.code() == Some(ErrorCode::InvalidConfig),
        };
        if self.is_lockgate && holds_for_any_name && !self.has_namespaces().await {
            self.lock_validations().insert(without_name, validation.clone());
        }
        validation
    }

    /// Applies the cached validation of another topic to the topic `name`, for which only a collision is left to check.
    async fn reuse_validation(&self, validation: Result<()>, name: &str) -> Result<()> {
        let colliding_name = self.cache.colliding_topic(&self.client, name).await;
        match (validation, colliding_name) {
            (Err(error), _) => Err(error),
            (Ok(()), Some(other)) => Err(collision_error(name, &other)),
            (Ok(()), None) => Ok(()),
        }
    }

    /// Lets the cluster validate an alteration. On Lockgate, groups without configs share the validation of equal changes.
    async fn validate_alteration(&self, alteration: Alteration) -> Result<()> {
        let holds_for_other_groups = match &alteration.resource {
            ConfigResource::Group(name) => {
                self.is_lockgate
                    && !self.has_namespaces().await
                    && self.cache.is_unconfigured_group(&self.client, name).await
            }
            ConfigResource::Topic(_) | ConfigResource::Broker(_) => false,
        };
        if !holds_for_other_groups {
            return self.requests.validate_configs.call(alteration).await;
        }

        let changes = alteration.changes.clone();
        if !self.lock_valid_group_changes().contains(&changes) {
            self.requests.validate_configs.call(alteration).await?;
            self.lock_valid_group_changes().insert(changes);
        }
        Ok(())
    }

    fn lock_valid_group_changes(&self) -> MutexGuard<'_, HashSet<Vec<(String, ConfigChange)>>> {
        self.changes_valid_for_unconfigured_groups.lock().expect("the lock is not poisoned")
    }

    fn lock_validations(&self) -> MutexGuard<'_, HashMap<NewTopic, Result<()>>> {
        self.validations_by_nameless_topic.lock().expect("the lock is not poisoned")
    }
}

/// Converts and checks credentials before they are sent: an invalid one would fail the request for the other users in it.
pub(crate) fn checked_upserts(user: &str, credentials: &[NewCredential]) -> Result<Vec<ScramUpsert>> {
    let mut upserts = Vec::new();
    for credential in credentials {
        let upsert = ScramUpsert {
            user: user.to_owned(),
            mechanism: credential.mechanism,
            iterations: credential.iterations,
            password: credential.password.clone(),
        };
        upsert.check()?;
        upserts.push(upsert);
    }
    Ok(upserts)
}

fn collision_error(name: &str, other: &str) -> Error {
    let message = format!("topic '{name}' {}: names may not differ in '.' and '_' only", collision_phrase(other));
    Error::Broker(BrokerError { code: ErrorCode::InvalidTopicException, message: Some(message) })
}

#[async_trait]
impl ClusterAdmin for BrokerAdmin {
    fn client(&self) -> Option<&Admin> {
        Some(&self.client)
    }

    async fn deleted_topic(&self, name: &str) -> Option<DeletedTopicStatus> {
        if !self.is_lockgate {
            return None;
        }

        let listing = self.restorable_topics.get_or_init(async || self.client.list_deleted_topics().await.ok()).await;
        let restorable_topics = listing.as_ref()?;
        // Topics of one name are sorted by the time of their deletion, so this finds the latest.
        restorable_topics.iter().rfind(|topic| topic.name == name).cloned()
    }

    async fn last_restore_ms(&self) -> Option<i64> {
        self.identity().await?.cluster_restored_ms
    }

    fn schema_registry(&self) -> Result<Registry> {
        Ok(self.client.schema_registry())
    }

    async fn describe_cluster(&self) -> Result<Cluster> {
        self.client.describe_cluster().await
    }

    async fn cluster_status(&self) -> Result<ClusterStatus> {
        self.client.cluster_status().await
    }

    async fn mirror_request(&self, request: &MirrorRequest) -> Result<Vec<MirrorStatus>> {
        let statuses = self.client.mirror_request(request).await;
        if !matches!(request, MirrorRequest::Origins) {
            self.cache.invalidate_mirrors();
        }
        statuses
    }

    async fn change_mirror(&self, request: &MirrorRequest) -> Result<MirrorStatus> {
        let status = self.client.change_mirror(request).await;
        self.cache.invalidate_mirrors();
        status
    }

    async fn cached_mirror(&self, name: &str) -> Result<MirrorStatus> {
        match self.cache.mirror(&self.client, name).await {
            Some(status) => Ok(status),
            None => self.client.mirror_status(name).await,
        }
    }

    async fn namespaces(&self, request: &NamespaceRequest) -> Result<Vec<NamespaceStatus>> {
        use NamespaceRequest::{Create, Delete, Update};
        let is_change = matches!(
            request,
            Create { dry_run: false, .. } | Update { dry_run: false, .. } | Delete { dry_run: false, .. }
        );
        if !is_change {
            return self.client.namespaces(request).await;
        }

        let statuses = self.client.clone().with_spare_connections().namespaces(request).await;
        self.cache.invalidate_namespaces();
        statuses
    }

    async fn cached_namespace(&self, prefix: &str) -> Result<Option<NamespaceStatus>> {
        match self.cache.namespace(&self.client, prefix).await {
            Some(status) => Ok(Some(status)),
            None => read_namespace(self, prefix).await,
        }
    }

    async fn super_users(&self) -> Result<Vec<String>> {
        match self.identity().await {
            Some(identity) => Ok(identity.super_users.clone()),
            None => self.client.super_users().await,
        }
    }

    async fn validate_partitions(&self, topic: &str, total: i32) -> Result<()> {
        if !self.has_namespaces().await {
            return Ok(());
        }

        self.requests.validate_partitions.call(NewPartitions { topic: topic.to_owned(), total }).await
    }

    async fn describe_topic(&self, name: &str) -> Result<Option<TopicInfo>> {
        self.requests.describe_topics.call(name.to_owned()).await
    }

    async fn describe_configs(&self, topic: &str) -> Result<Vec<ConfigEntry>> {
        self.requests.describe_configs.call(ConfigResource::Topic(topic.to_owned())).await
    }

    async fn list_topics(&self) -> Result<BTreeMap<String, TopicInfo>> {
        Ok(self.client.list_topics().await?.into_iter().map(|topic| (topic.name.clone(), topic.into())).collect())
    }

    async fn cached_topic(&self, name: &str) -> Result<Option<TopicWithConfigs>, ReadError> {
        if self.is_lockgate
            && let Some(topic) = self.cache.topic(&self.client, name).await?
        {
            return Ok(Some(topic));
        }

        // A topic that is missing in the list may still exist. Only a request by its name proves that it does not.
        describe_topic_with_configs(self, name).await.map_err(|error| self.read_error(error))
    }

    async fn create_topic(&self, topic: &NewTopic, mode: AlterMode) -> Result<Option<TopicInfo>> {
        match mode {
            AlterMode::ValidateOnly => {
                self.validate_topic(topic).await?;
                Ok(None)
            }
            AlterMode::Apply => self.requests.create_topics.call(topic.clone()).await,
        }
    }

    async fn delete_topic(&self, name: &str) -> Result<()> {
        self.requests.delete_topics.call(TopicDeletion(name.to_owned())).await
    }

    async fn create_partitions(&self, topic: &str, total: i32) -> Result<()> {
        self.requests.create_partitions.call(NewPartitions { topic: topic.to_owned(), total }).await
    }

    async fn alter_configs(&self, topic: &str, changes: &[(String, ConfigChange)], mode: AlterMode) -> Result<()> {
        let alteration = Alteration { resource: ConfigResource::Topic(topic.to_owned()), changes: changes.to_vec() };
        self.alter_configs_of(alteration, mode).await
    }

    async fn describe_configs_of(&self, resource: &ConfigResource) -> Result<Vec<ConfigEntry>> {
        self.requests.describe_configs.call(resource.clone()).await
    }

    async fn cached_configs_of(&self, resource: &ConfigResource) -> Result<Vec<ConfigEntry>> {
        if self.is_lockgate
            && let ConfigResource::Group(name) = resource
            && let Some(entries) = self.cache.group_configs(&self.client, name).await
        {
            return Ok(entries);
        }
        self.describe_configs_of(resource).await
    }

    async fn alter_configs_of(&self, alteration: Alteration, mode: AlterMode) -> Result<()> {
        match mode {
            AlterMode::ValidateOnly => self.validate_alteration(alteration).await,
            AlterMode::Apply => self.requests.alter_configs.call(alteration).await,
        }
    }

    async fn alteration_warnings(&self, alteration: &Alteration) -> Vec<String> {
        self.client.alteration_warnings(alteration).await
    }

    async fn deletion_warnings(&self, topic: &str) -> Vec<String> {
        self.requests.deletion_warnings.call(topic.to_owned()).await.unwrap_or_default()
    }

    async fn acl_operations(&self, scope: &AclScope) -> Result<Vec<AclOperation>> {
        let acls = self.client.list_acls(&scope.filter()).await?;
        // A broker might return more ACLs than the exact filter asks for. Those belong to other resources, so they are
        // left out.
        let has_exact_scope = |acl: &Acl| *acl == scope.acl(acl.operation);
        Ok(acls.into_iter().filter(has_exact_scope).map(|acl| acl.operation).collect())
    }

    async fn cached_acl_operations(&self, scope: &AclScope) -> Result<Vec<AclOperation>, ReadError> {
        if self.is_lockgate {
            self.cache.acl_operations(&self.client, scope).await
        } else {
            Ok(self.acl_operations(scope).await?)
        }
    }

    async fn list_acls(&self, filter: &AclFilter) -> Result<Vec<Acl>> {
        self.client.list_acls(filter).await
    }

    async fn create_acls(&self, scope: &AclScope, operations: &[AclOperation]) -> Result<Vec<Result<()>>> {
        let acls = AclOperations { scope: scope.clone(), operations: operations.to_vec() };
        self.requests.create_acls.call(acls).await
    }

    async fn delete_acls(&self, scope: &AclScope, operations: &[AclOperation]) -> Result<Vec<Result<()>>> {
        let acls = AclOperations { scope: scope.clone(), operations: operations.to_vec() };
        self.requests.delete_acls.call(acls).await
    }

    async fn credentials(&self, user: &str) -> Result<Vec<ScramCredential>> {
        self.requests.describe_users.call(user.to_owned()).await
    }

    async fn cached_credentials(&self, user: &str) -> Result<Vec<ScramCredential>, ReadError> {
        if self.is_lockgate
            && let Some(credentials) = self.cache.credentials(&self.client, user).await?
        {
            return Ok(credentials);
        }
        Ok(self.credentials(user).await?)
    }

    async fn list_users(&self) -> Result<BTreeMap<String, Vec<ScramCredential>>> {
        read_users(&self.client).await
    }

    fn password_requests(&self) -> Option<&PasswordRequests> {
        Some(&self.passwords)
    }

    async fn can_log_in(&self, user: &str, mechanism: ScramMechanism, password: &Secret) -> bool {
        let sasl = SaslSettings {
            mechanism: mechanism.name().parse().ok(),
            username: Some(user.to_owned()),
            password: Some(password.clone()),
            ..SaslSettings::default()
        };
        match self.client.profile().with_user(&sasl) {
            Ok(profile) => Admin::connect(profile).await.is_ok(),
            Err(_) => false,
        }
    }

    fn is_lockgate(&self) -> bool {
        self.is_lockgate
    }

    async fn create_credentials(&self, user: &str, set: &[NewCredential]) -> Result<()> {
        self.requests
            .create_users
            .call(UserCreation { user: user.to_owned(), upserts: checked_upserts(user, set)? })
            .await
    }

    async fn alter_credentials(&self, user: &str, set: &[NewCredential], delete: &[ScramMechanism]) -> Result<()> {
        let upserts = checked_upserts(user, set)?;
        self.requests
            .alter_users
            .call(UserAlteration { user: user.to_owned(), upserts, deleted_mechanisms: delete.to_vec() })
            .await
    }

    async fn list_quotas(&self, entity: &QuotaEntity, matching: QuotaMatch) -> Result<Vec<Quota>> {
        self.client.list_quotas(entity, matching).await
    }

    async fn alter_quota(&self, entity: &QuotaEntity, changes: &BTreeMap<String, Option<f64>>) -> Result<()> {
        let alteration = QuotaAlteration { entity: entity.clone(), changes: changes.clone() };
        self.requests.alter_quotas.call(QuotaChange::new(alteration)).await
    }

    async fn cached_quota_rates(&self, entity: &QuotaEntity) -> Result<QuotaRates> {
        if self.is_lockgate
            && let Some(rates) = self.cache.quota_rates(&self.client, entity).await
        {
            return Ok(rates);
        }
        read_quota_rates(self, entity).await
    }

    async fn describe_group(&self, name: &str) -> Result<Option<Group>> {
        let mut results = self.client.describe_groups(&[name]).await?;
        match results.remove(name).ok_or_else(|| missing_answer("DescribeGroups", name))? {
            Ok(group) => Ok(Some(group)),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn group_lag(&self, name: &str, kind: GroupKind) -> Result<Vec<Lag>> {
        match kind {
            GroupKind::Consumer => self.client.group_lag(name).await,
            GroupKind::Share => self.client.share_group_lag(name).await,
        }
    }
}
