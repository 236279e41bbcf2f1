//! A cluster in memory for tests, with the behaviour that the resources depend on.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use lockgate_client::admin::{
    Acl, AclFilter, AclOperation, AclScope, AlterMode, Alteration, Broker, BrokerStatus, Cluster, ClusterStatus,
    ConfigChange, ConfigEntry, ConfigResource, ConfigSource, Group, GroupKind, Lag, MirrorRequest, MirrorSecrets,
    MirrorState, MirrorStatus, NamespaceRequest, NamespaceStatus, NewTopic, Quota, QuotaEntity, QuotaMatch,
    ScramCredential, ScramMechanism,
};
use lockgate_client::registry::Registry;
use lockgate_client::rollout::StartFailure;
use lockgate_client::{BrokerError, Error, ErrorCode, Result, Secret};
use tonic::async_trait;

use crate::cluster::{ClusterAdmin, NewCredential, TopicInfo};
use crate::session::{ClusterConnection, ClusterConnector, ConnectionTimeouts, Session};

#[derive(Clone, Default)]
pub(crate) struct FakeCluster(Arc<Mutex<FakeContents>>);

#[derive(Default)]
pub(crate) struct FakeContents {
    pub(crate) id: String,
    /// It is not a Lockgate cluster.
    pub(crate) is_kafka: bool,
    pub(crate) url: Option<&'static str>,
    /// New connections and the status fail.
    pub(crate) is_unreachable: bool,
    pub(crate) brokers: Vec<BrokerStatus>,
    pub(crate) start_failures: Vec<StartFailure>,
    pub(crate) topics: BTreeMap<String, FakeTopic>,
    /// The configs of all brokers, and those of groups.
    pub(crate) configs: BTreeMap<ConfigResource, BTreeMap<String, String>>,
    pub(crate) acls: BTreeSet<(AclScope, AclOperation)>,
    pub(crate) users: BTreeMap<String, BTreeMap<ScramMechanism, (i32, String)>>,
    pub(crate) quotas: BTreeMap<QuotaEntity, BTreeMap<String, f64>>,
    pub(crate) groups: BTreeMap<String, (Group, Vec<Lag>)>,
    pub(crate) mirrors: BTreeMap<String, (MirrorStatus, MirrorSecrets)>,
    pub(crate) mirror_origins: Vec<MirrorStatus>,
    /// Errors that calls of the methods with these names return.
    pub(crate) errors: BTreeMap<&'static str, ErrorCode>,
    /// The changes made, in order.
    pub(crate) log: Vec<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct FakeTopic {
    pub(crate) id: String,
    pub(crate) partitions: i32,
    pub(crate) replication_factor: i32,
    pub(crate) config: BTreeMap<String, String>,
}

const DEFAULTS: [(&str, &str); 2] = [("cleanup.policy", "delete"), ("retention.ms", "604800000")];

pub(crate) fn broker_error(code: ErrorCode) -> Error {
    Error::Broker(BrokerError { code, message: None })
}

impl FakeCluster {
    pub(crate) fn contents(&self) -> MutexGuard<'_, FakeContents> {
        self.0.lock().expect("no test panics while it holds the lock")
    }

    pub(crate) fn connection(&self) -> ClusterConnection {
        let cluster_id = Some(self.contents().id.clone()).filter(|id| !id.is_empty()).unwrap_or("cluster-1".to_owned());
        ClusterConnection {
            admin: Arc::new(self.clone()),
            cluster: Cluster {
                cluster_id,
                controller_id: 1,
                brokers: vec![Broker { id: 1, host: "b1".to_owned(), port: 9093, rack: None }],
            },
            bootstrap_servers: vec!["b1:9093".to_owned()],
            ca_pem: None,
        }
    }

    pub(crate) async fn session(&self) -> Session {
        let session = Session::default();
        session.configure(Box::new(self.clone()), ConnectionTimeouts::default()).await;
        session
    }

    pub(crate) fn stored_topic(&self, name: &str) -> Option<FakeTopic> {
        self.contents().topics.get(name).cloned()
    }

    fn reach(&self) -> Result<()> {
        if self.contents().is_unreachable {
            return Err(Error::unreachable("b1:9093", "connection refused"));
        }
        Ok(())
    }

    fn contents_for(&self, method: &'static str) -> Result<MutexGuard<'_, FakeContents>> {
        let contents = self.contents();
        match contents.errors.get(method) {
            Some(code) => Err(broker_error(*code)),
            None => Ok(contents),
        }
    }
}

impl FakeTopic {
    fn info(&self) -> TopicInfo {
        TopicInfo {
            id: Some(self.id.clone()),
            internal: self.id.starts_with("id-of-__"),
            partitions: i64::from(self.partitions),
            replication_factor: i64::from(self.replication_factor),
        }
    }
}

fn config_entry(name: String, value: String, source: ConfigSource) -> ConfigEntry {
    ConfigEntry {
        name,
        value: Some(value),
        source,
        read_only: false,
        sensitive: false,
        synonyms: Vec::new(),
        documentation: None,
        type_code: 0,
    }
}

fn change_configs(configs: &mut BTreeMap<String, String>, changes: &[(String, ConfigChange)]) {
    for (key, value) in changes {
        match value {
            ConfigChange::Set(value) => configs.insert(key.clone(), value.clone()),
            ConfigChange::Delete => configs.remove(key),
        };
    }
}

fn credentials(of: &BTreeMap<ScramMechanism, (i32, String)>) -> Vec<ScramCredential> {
    let one = |(m, (n, _)): (&ScramMechanism, &(i32, String))| ScramCredential {
        mechanism: *m,
        iterations: *n,
        has_previous_password: false,
    };
    of.iter().map(one).collect()
}

#[async_trait]
impl ClusterConnector for FakeCluster {
    async fn connect(&self) -> Result<ClusterConnection> {
        self.reach().map(|()| self.connection())
    }

    fn cluster_name(&self) -> String {
        self.contents().url.unwrap_or("memory").to_owned()
    }

    async fn start_failures(&self) -> Vec<StartFailure> {
        self.contents().start_failures.clone()
    }
}

#[async_trait]
impl ClusterAdmin for FakeCluster {
    fn schema_registry(&self) -> Result<Registry> {
        Err(lockgate_client::Error::Settings("The cluster in memory has no schema registry.".to_owned()))
    }

    async fn describe_cluster(&self) -> Result<Cluster> {
        Ok(self.connection().cluster)
    }

    async fn cluster_status(&self) -> Result<ClusterStatus> {
        self.reach()?;
        let contents = self.contents_for("cluster_status")?;
        Ok(ClusterStatus {
            cluster_id: contents.id.clone(),
            controller: Some(1),
            balanced: true,
            catalog_version: 1,
            brokers: contents.brokers.clone(),
            ..ClusterStatus::default()
        })
    }

    async fn namespaces(&self, _: &NamespaceRequest) -> Result<Vec<NamespaceStatus>> {
        Err(broker_error(ErrorCode::UnsupportedVersion))
    }

    async fn mirror_request(&self, request: &MirrorRequest) -> Result<Vec<MirrorStatus>> {
        let mut contents = self.contents();
        match request {
            MirrorRequest::Origins => Ok(contents.mirror_origins.clone()),
            MirrorRequest::Delete { name } => contents
                .mirrors
                .remove(name)
                .map(|_| Vec::new())
                .ok_or_else(|| broker_error(ErrorCode::ResourceNotFound)),
            _ => Err(broker_error(ErrorCode::InvalidRequest)),
        }
    }

    async fn change_mirror(&self, request: &MirrorRequest) -> Result<MirrorStatus> {
        use MirrorRequest::{Create, Pause, Resume, Status, Update};
        let (Create { name, .. } | Update { name, .. } | Pause { name } | Resume { name } | Status { name }) = request
        else {
            return Err(broker_error(ErrorCode::InvalidRequest));
        };
        let mut contents = self.contents();
        if matches!(request, Create { .. }) {
            let status =
                MirrorStatus { name: name.clone(), source_cluster_id: Some("source".into()), ..<_>::default() };
            contents.mirrors.insert(name.clone(), (status, MirrorSecrets::default()));
        }
        let (status, stored) =
            contents.mirrors.get_mut(name).ok_or_else(|| broker_error(ErrorCode::ResourceNotFound))?;
        match request {
            Create { spec, secrets, .. } | Update { spec, secrets, .. } => {
                status.spec = (**spec).clone();
                stored.password = secrets.password.clone().or(stored.password.take());
            }
            Pause { .. } => status.state = MirrorState::Paused,
            Resume { .. } => status.state = MirrorState::Mirroring,
            _ => {}
        }
        Ok(status.clone())
    }

    async fn describe_topic(&self, name: &str) -> Result<Option<TopicInfo>> {
        let contents = self.contents_for("describe_topic")?;
        Ok(contents.topics.get(name).map(FakeTopic::info))
    }

    async fn list_topics(&self) -> Result<BTreeMap<String, TopicInfo>> {
        let contents = self.contents_for("list_topics")?;
        Ok(contents.topics.iter().map(|(name, topic)| (name.clone(), topic.info())).collect())
    }

    async fn describe_configs(&self, topic: &str) -> Result<Vec<ConfigEntry>> {
        let contents = self.contents_for("describe_configs")?;
        let topic = contents.topics.get(topic).ok_or_else(|| broker_error(ErrorCode::UnknownTopicOrPartition))?;
        let own = topic.config.iter().map(|(name, value)| (name.clone(), value.clone(), ConfigSource::Topic));
        let inherited = DEFAULTS.iter().filter(|(name, _)| !topic.config.contains_key(*name));
        let inherited = inherited.map(|(name, value)| ((*name).to_owned(), (*value).to_owned(), ConfigSource::Default));
        let entry = |(name, value, source)| config_entry(name, value, source);
        Ok(own.chain(inherited).map(entry).collect())
    }

    async fn create_topic(&self, topic: &NewTopic, mode: AlterMode) -> Result<Option<TopicInfo>> {
        let mut contents = self.contents_for("create_topic")?;
        if contents.topics.contains_key(&topic.name) {
            return Err(broker_error(ErrorCode::TopicAlreadyExists));
        }
        if topic.configs.keys().any(|key| key.starts_with("no.such")) {
            return Err(broker_error(ErrorCode::InvalidConfig));
        }
        if mode == AlterMode::Apply {
            let new = FakeTopic {
                id: format!("id-of-{}", topic.name),
                partitions: topic.partitions.unwrap_or(1),
                // Lockgate takes any factor and reports one replica.
                replication_factor: 1,
                config: topic.configs.clone(),
            };
            contents.topics.insert(topic.name.clone(), new);
            contents.log.push(format!("create topic {}", topic.name));
        }
        Ok(None)
    }

    async fn delete_topic(&self, name: &str) -> Result<()> {
        let mut contents = self.contents_for("delete_topic")?;
        contents.log.push(format!("delete topic {name}"));
        contents.topics.remove(name).map(drop).ok_or_else(|| broker_error(ErrorCode::UnknownTopicOrPartition))
    }

    async fn create_partitions(&self, topic: &str, total: i32) -> Result<()> {
        let mut contents = self.contents_for("create_partitions")?;
        contents.log.push(format!("create partitions of {topic} up to {total}"));
        let topic = contents.topics.get_mut(topic).ok_or_else(|| broker_error(ErrorCode::UnknownTopicOrPartition))?;
        topic.partitions = total;
        Ok(())
    }

    async fn alter_configs(&self, topic: &str, changes: &[(String, ConfigChange)], mode: AlterMode) -> Result<()> {
        let mut contents = self.contents_for("alter_configs")?;
        if changes.iter().any(|(key, _)| key.starts_with("no.such")) {
            return Err(broker_error(ErrorCode::InvalidConfig));
        }
        if mode == AlterMode::Apply {
            contents.log.push(format!("alter configs of {topic}: {changes:?}"));
            let topic =
                contents.topics.get_mut(topic).ok_or_else(|| broker_error(ErrorCode::UnknownTopicOrPartition))?;
            change_configs(&mut topic.config, changes);
        }
        Ok(())
    }

    async fn describe_configs_of(&self, resource: &ConfigResource) -> Result<Vec<ConfigEntry>> {
        let contents = self.contents_for("describe_configs_of")?;
        let source =
            if matches!(resource, ConfigResource::Group(_)) { ConfigSource::Group } else { ConfigSource::AllBrokers };
        let configs = contents.configs.get(resource).cloned().unwrap_or_default();
        Ok(configs.into_iter().map(|(name, value)| config_entry(name, value, source)).collect())
    }

    async fn alter_configs_of(&self, alteration: Alteration, mode: AlterMode) -> Result<()> {
        let mut contents = self.contents_for("alter_configs_of")?;
        if mode == AlterMode::Apply {
            change_configs(contents.configs.entry(alteration.resource).or_default(), &alteration.changes);
        }
        Ok(())
    }

    async fn acl_operations(&self, scope: &AclScope) -> Result<Vec<AclOperation>> {
        let contents = self.contents_for("acl_operations")?;
        Ok(contents.acls.iter().filter(|(s, _)| s == scope).map(|(_, operation)| *operation).collect())
    }

    async fn list_acls(&self, filter: &AclFilter) -> Result<Vec<Acl>> {
        let contents = self.contents_for("list_acls")?;
        let acls = contents.acls.iter().map(|(scope, operation)| scope.acl(*operation));
        let matches = |acl: &Acl| filter.principal.as_ref().is_none_or(|principal| *principal == acl.principal);
        Ok(acls.filter(matches).collect())
    }

    async fn create_acls(&self, scope: &AclScope, operations: &[AclOperation]) -> Result<Vec<Result<()>>> {
        let mut contents = self.contents_for("create_acls")?;
        contents.log.push(format!("create acls {operations:?}"));
        let alter_error = contents.errors.get("create_acls of Alter").copied();
        let results = operations.iter().map(|operation| match alter_error {
            Some(code) if *operation == AclOperation::Alter => Err(broker_error(code)),
            _ => {
                contents.acls.insert((scope.clone(), *operation));
                Ok(())
            }
        });
        Ok(results.collect())
    }

    async fn delete_acls(&self, scope: &AclScope, operations: &[AclOperation]) -> Result<Vec<Result<()>>> {
        let mut contents = self.contents_for("delete_acls")?;
        contents.log.push(format!("delete acls {operations:?}"));
        for operation in operations {
            contents.acls.remove(&(scope.clone(), *operation));
        }
        Ok(operations.iter().map(|_| Ok(())).collect())
    }

    async fn credentials(&self, user: &str) -> Result<Vec<ScramCredential>> {
        let contents = self.contents_for("credentials")?;
        Ok(contents.users.get(user).map(credentials).unwrap_or_default())
    }

    async fn can_log_in(&self, user: &str, mechanism: ScramMechanism, password: &Secret) -> bool {
        let contents = self.contents();
        let known = contents.users.get(user).and_then(|credentials| credentials.get(&mechanism));
        known.is_some_and(|(_, known)| known == password.expose())
    }

    fn is_lockgate(&self) -> bool {
        !self.contents().is_kafka
    }

    async fn list_users(&self) -> Result<BTreeMap<String, Vec<ScramCredential>>> {
        let contents = self.contents_for("list_users")?;
        Ok(contents.users.iter().map(|(user, of)| (user.clone(), credentials(of))).collect())
    }

    async fn create_credentials(&self, user: &str, set: &[NewCredential]) -> Result<()> {
        // Concurrent calls have all read the user before the first of them creates it.
        tokio::task::yield_now().await;
        let present = self.credentials(user).await?;
        if set.iter().any(|new| present.iter().any(|present| present.mechanism == new.mechanism)) {
            return Err(broker_error(ErrorCode::DuplicateResource));
        }
        self.alter_credentials(user, set, &[]).await
    }

    async fn alter_credentials(&self, user: &str, set: &[NewCredential], delete: &[ScramMechanism]) -> Result<()> {
        let mut contents = self.contents_for("alter_credentials")?;
        contents.log.push(format!("alter credentials of {user}: set {}, delete {}", set.len(), delete.len()));
        let credentials = contents.users.entry(user.to_owned()).or_default();
        for new in set {
            credentials.insert(new.mechanism, (new.iterations, new.password.expose().to_owned()));
        }
        for mechanism in delete {
            credentials.remove(mechanism);
        }
        if credentials.is_empty() {
            contents.users.remove(user);
        }
        Ok(())
    }

    async fn list_quotas(&self, filter: &QuotaEntity, matching: QuotaMatch) -> Result<Vec<Quota>> {
        let contents = self.contents_for("list_quotas")?;
        let part = |wanted: &Option<_>, found: &Option<_>| {
            wanted == found || (matching == QuotaMatch::Partial && wanted.is_none())
        };
        let matches = |entity: &QuotaEntity| {
            part(&filter.user, &entity.user)
                && part(&filter.client_id, &entity.client_id)
                && part(&filter.ip, &entity.ip)
        };
        let matching = contents.quotas.iter().filter(|(entity, _)| matches(entity));
        Ok(matching.map(|(entity, values)| Quota { entity: entity.clone(), values: values.clone() }).collect())
    }

    async fn alter_quota(&self, entity: &QuotaEntity, changes: &BTreeMap<String, Option<f64>>) -> Result<()> {
        let mut contents = self.contents_for("alter_quota")?;
        contents.log.push(format!("alter the quota of {entity}: {changes:?}"));
        let values = contents.quotas.entry(entity.clone()).or_default();
        for (key, change) in changes {
            match change {
                Some(rate) => values.insert(key.clone(), *rate),
                None => values.remove(key),
            };
        }
        contents.quotas.retain(|_, values| !values.is_empty());
        Ok(())
    }

    async fn describe_group(&self, name: &str) -> Result<Option<Group>> {
        let contents = self.contents_for("describe_group")?;
        Ok(contents.groups.get(name).map(|(group, _)| group.clone()))
    }

    async fn group_lag(&self, name: &str, _: GroupKind) -> Result<Vec<Lag>> {
        let contents = self.contents_for("group_lag")?;
        Ok(contents.groups.get(name).map(|(_, lags)| lags.clone()).unwrap_or_default())
    }
}
