//! The provider's calls to a cluster. They form one trait, so that resources can be tested against a cluster in memory.
//!
//! `None` and an empty list mean that an object does not exist, and are only returned when the broker said so. Everything
//! else that goes wrong is an error.

mod broker_admin;
mod cache;
pub(crate) mod password_requests;
pub(crate) mod requests;

use std::collections::BTreeMap;

use lockgate_client::admin::{
    Acl, AclFilter, AclOperation, AclScope, AlterMode, Alteration, Cluster, ClusterStatus, ConfigChange, ConfigEntry,
    ConfigResource, Group, GroupKind, Lag, MirrorRequest, MirrorStatus, NamespaceRequest, NamespaceStatus, NewTopic,
    Quota, QuotaEntity, QuotaMatch, ScramCredential, ScramMechanism, Topic,
};
use lockgate_client::registry::Registry;
use lockgate_client::{Admin, Result, Secret};
use lockgate_extensions::DeletedTopicStatus;
use tonic::async_trait;

pub use self::broker_admin::BrokerAdmin;
use self::password_requests::PasswordRequests;
pub use crate::shared_read::ReadError;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicInfo {
    /// The topic id in Kafka's text form; `None` when the broker has no topic ids.
    pub id: Option<String>,
    pub internal: bool,
    pub partitions: i64,
    pub replication_factor: i64,
}

/// The rates of a quota, by Kafka's keys.
pub type QuotaRates = BTreeMap<String, f64>;

pub type TopicWithConfigs = (TopicInfo, Vec<ConfigEntry>);

impl From<Topic> for TopicInfo {
    fn from(topic: Topic) -> Self {
        Self {
            id: topic.topic_id.map(|id| id.to_string()),
            internal: topic.internal,
            partitions: i64::try_from(topic.partitions.len()).unwrap_or(i64::MAX),
            replication_factor: i64::try_from(topic.replication_factor()).unwrap_or(i64::MAX),
        }
    }
}

/// A SCRAM credential to create or replace.
#[derive(Debug, Clone)]
pub struct NewCredential {
    pub mechanism: ScramMechanism,
    pub iterations: i32,
    pub password: Secret,
}

/// The provider's calls to a cluster. The `cached_` ones may answer from a list that was read since the last change that
/// the provider made; all others ask the cluster.
#[async_trait]
pub trait ClusterAdmin: Send + Sync {
    /// The underlying client, which list resources and warnings need. A cluster in memory has none.
    fn client(&self) -> Option<&Admin> {
        None
    }

    /// The most recently deleted topic of this name that can still be restored. `None` if there is none, or if the
    /// deleted topics cannot be listed.
    async fn deleted_topic(&self, _name: &str) -> Option<DeletedTopicStatus> {
        None
    }

    async fn last_restore_ms(&self) -> Option<i64> {
        None
    }

    fn schema_registry(&self) -> Result<Registry>;

    async fn describe_cluster(&self) -> Result<Cluster>;

    /// Describes the brokers and shards of a Lockgate cluster.
    async fn cluster_status(&self) -> Result<ClusterStatus>;

    async fn mirror_request(&self, request: &MirrorRequest) -> Result<Vec<MirrorStatus>>;

    /// Sends a request whose response is the status of one mirror.
    async fn change_mirror(&self, request: &MirrorRequest) -> Result<MirrorStatus>;

    async fn namespaces(&self, request: &NamespaceRequest) -> Result<Vec<NamespaceStatus>>;

    /// Fails with an error for which [`lockgate_client::Error::is_not_found`] holds if there is no such mirror. Its
    /// partitions may be missing.
    async fn cached_mirror(&self, name: &str) -> Result<MirrorStatus> {
        self.change_mirror(&MirrorRequest::Status { name: name.to_owned() }).await
    }

    async fn cached_namespace(&self, prefix: &str) -> Result<Option<NamespaceStatus>> {
        read_namespace(self, prefix).await
    }

    /// The principals to whom no ACL applies, as far as they are known.
    async fn super_users(&self) -> Result<Vec<String>> {
        Ok(Vec::new())
    }

    /// Checks whether the topic's namespace allows it this number of partitions.
    async fn validate_partitions(&self, _topic: &str, _total: i32) -> Result<()> {
        Ok(())
    }

    async fn describe_topic(&self, name: &str) -> Result<Option<TopicInfo>>;

    async fn describe_configs(&self, topic: &str) -> Result<Vec<ConfigEntry>>;

    /// The topics that the provider's user may describe, by name. Other topics may exist.
    async fn list_topics(&self) -> Result<BTreeMap<String, TopicInfo>>;

    async fn cached_topic(&self, name: &str) -> Result<Option<TopicWithConfigs>, ReadError> {
        Ok(describe_topic_with_configs(self, name).await?)
    }

    /// Creates a topic and returns its description. `None` if it is only validated, or if the brokers do not show it yet.
    async fn create_topic(&self, topic: &NewTopic, mode: AlterMode) -> Result<Option<TopicInfo>>;

    async fn delete_topic(&self, name: &str) -> Result<()>;

    /// Raises the number of partitions to `total`.
    async fn create_partitions(&self, topic: &str, total: i32) -> Result<()>;

    async fn alter_configs(&self, topic: &str, changes: &[(String, ConfigChange)], mode: AlterMode) -> Result<()>;

    /// The configs of all brokers or of a group.
    async fn describe_configs_of(&self, resource: &ConfigResource) -> Result<Vec<ConfigEntry>>;

    async fn cached_configs_of(&self, resource: &ConfigResource) -> Result<Vec<ConfigEntry>> {
        self.describe_configs_of(resource).await
    }

    /// Changes the configs of all brokers or of a group, all or nothing.
    async fn alter_configs_of(&self, alteration: Alteration, mode: AlterMode) -> Result<()>;

    /// Warnings about share groups that cannot store their dead letters after this alteration.
    async fn alteration_warnings(&self, _alteration: &Alteration) -> Vec<String> {
        Vec::new()
    }

    /// Warnings about share groups that cannot store their dead letters after this topic is deleted.
    async fn deletion_warnings(&self, _topic: &str) -> Vec<String> {
        Vec::new()
    }

    /// The operations that have an ACL of exactly this scope.
    async fn acl_operations(&self, scope: &AclScope) -> Result<Vec<AclOperation>>;

    async fn cached_acl_operations(&self, scope: &AclScope) -> Result<Vec<AclOperation>, ReadError> {
        Ok(self.acl_operations(scope).await?)
    }

    /// The ACLs that match a filter, in order.
    async fn list_acls(&self, filter: &AclFilter) -> Result<Vec<Acl>>;

    /// Returns one result per operation, in order. An ACL that exists already counts as created.
    async fn create_acls(&self, scope: &AclScope, operations: &[AclOperation]) -> Result<Vec<Result<()>>>;

    /// Returns one result per operation, in order. An ACL that does not exist counts as deleted.
    async fn delete_acls(&self, scope: &AclScope, operations: &[AclOperation]) -> Result<Vec<Result<()>>>;

    /// A user's credentials; none for a user that does not exist.
    async fn credentials(&self, user: &str) -> Result<Vec<ScramCredential>>;

    async fn cached_credentials(&self, user: &str) -> Result<Vec<ScramCredential>, ReadError> {
        Ok(self.credentials(user).await?)
    }

    /// The credentials of all users, by name.
    async fn list_users(&self) -> Result<BTreeMap<String, Vec<ScramCredential>>>;

    /// The requests that compare and keep passwords. A cluster in memory has none.
    fn password_requests(&self) -> Option<&PasswordRequests> {
        None
    }

    /// Whether a login with this password succeeds.
    async fn can_log_in(&self, user: &str, mechanism: ScramMechanism, password: &Secret) -> bool;

    /// Whether it is a Lockgate cluster, which creates its first users itself.
    fn is_lockgate(&self) -> bool;

    /// Creates credentials. If one of them exists already, Lockgate creates none and fails with `DuplicateResource`.
    async fn create_credentials(&self, user: &str, set: &[NewCredential]) -> Result<()>;

    /// Sets some credentials and deletes others, all or nothing.
    async fn alter_credentials(&self, user: &str, set: &[NewCredential], delete: &[ScramMechanism]) -> Result<()>;

    /// The quotas of all entities that have the parts (user, client id, IP address) of `entity`.
    async fn list_quotas(&self, entity: &QuotaEntity, matching: QuotaMatch) -> Result<Vec<Quota>>;

    async fn cached_quota_rates(&self, entity: &QuotaEntity) -> Result<QuotaRates> {
        read_quota_rates(self, entity).await
    }

    /// Changes rates, all or nothing. The value `None` removes a rate, which succeeds even if the rate is not set.
    async fn alter_quota(&self, entity: &QuotaEntity, changes: &BTreeMap<String, Option<f64>>) -> Result<()>;

    async fn describe_group(&self, name: &str) -> Result<Option<Group>>;

    /// The lag of a group in each partition for which it has a committed offset or a start offset.
    async fn group_lag(&self, name: &str, kind: GroupKind) -> Result<Vec<Lag>>;
}

pub(crate) async fn describe_topic_with_configs<A: ClusterAdmin + ?Sized>(
    admin: &A,
    name: &str,
) -> Result<Option<TopicWithConfigs>> {
    let Some(info) = admin.describe_topic(name).await? else { return Ok(None) };
    match admin.describe_configs(name).await {
        Ok(entries) => Ok(Some((info, entries))),
        // The topic was deleted between the two requests.
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error),
    }
}

/// The rates that the cluster has for exactly this entity.
pub(crate) async fn read_quota_rates<A: ClusterAdmin + ?Sized>(admin: &A, entity: &QuotaEntity) -> Result<QuotaRates> {
    let quotas = admin.list_quotas(entity, QuotaMatch::Exact).await?;
    let quota = quotas.into_iter().find(|quota| quota.entity == *entity);
    Ok(quota.map(|quota| quota.values).unwrap_or_default())
}

async fn read_namespace<A: ClusterAdmin + ?Sized>(admin: &A, prefix: &str) -> Result<Option<NamespaceStatus>> {
    match admin.namespaces(&NamespaceRequest::List { prefix: Some(prefix.to_owned()), with_violations: false }).await {
        Ok(mut statuses) => Ok(statuses.pop()),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error),
    }
}
