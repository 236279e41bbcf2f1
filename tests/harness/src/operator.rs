//! What an operator does during the tests: reads the admin credential, creates topics, users and ACLs.

use std::collections::BTreeMap;
use std::future::Future;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result};
use lockgate_client::admin::{
    Acl, AclOperation, AclPatternType, AclPermission, AclResourceType, AlterMode, Alteration, ConfigChange,
    ConfigResource, NewTopic, OffsetSpec, ScramMechanism, ScramUpsert, TopicPartition,
};
use lockgate_client::{Admin, Profile, Settings};
use uuid::Uuid;

use crate::arguments::{Partitions, RecordCount};
use crate::broker::Broker;
use crate::until;
use crate::wire::Login;

/// The admin of one broker, found through its cluster URL.
pub struct Operator {
    runtime: tokio::runtime::Runtime,
    admin: Admin,
}

impl Operator {
    pub fn of(broker: &Broker) -> Result<Self> {
        Self::with(Settings {
            cluster: Some(format!("file://{}", broker.data().display())),
            bootstrap_servers: Some(vec![broker.bootstrap()]),
            ..Settings::default()
        })
    }

    /// Connects without TLS and authentication, to a listener where every client is a super user.
    pub fn plain(address: SocketAddr) -> Result<Self> {
        Self::with(Settings { bootstrap_servers: Some(vec![address.to_string()]), ..Settings::default() })
    }

    fn with(settings: Settings) -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let profile = runtime.block_on(Profile::resolve(settings))?;
        let admin = Admin::new(profile);
        Ok(Self { runtime, admin })
    }

    pub fn admin(&self) -> &Admin {
        &self.admin
    }

    pub fn wait<F: Future>(&self, future: F) -> F::Output {
        self.runtime.block_on(future)
    }

    /// Returns the new topic's id.
    pub fn create_topic(
        &self,
        name: &str,
        partitions: impl Into<Partitions>,
        configs: &[(&str, &str)],
    ) -> Result<Uuid> {
        let Partitions(partitions) = partitions.into();
        let topic = NewTopic {
            name: name.to_owned(),
            partitions: Some(partitions),
            replication_factor: Some(1),
            configs: configs
                .iter()
                .map(|(key, value)| (key.to_string(), value.to_string()))
                .collect::<BTreeMap<_, _>>(),
        };
        let made = self.wait(self.admin.create_topics(&[topic], AlterMode::Apply))?;
        let id = made.into_values().next().context("the response lacks the topic")??.topic_id;
        Ok(Uuid::from_bytes(id.context("no topic id")?.0))
    }

    /// Deletes a topic without a grace period, so that its space is freed.
    pub fn purge_topic(&self, name: &str) -> Result<()> {
        let mut results = self.wait(self.admin.delete_topics(&[name]))?;
        results.remove(name).context("the response lacks the topic")??;
        if !self.wait(self.admin.is_lockgate())? {
            return Ok(());
        }

        for deleted in self.wait(self.admin.list_deleted_topics())? {
            if deleted.name == name {
                self.wait(self.admin.purge_topic(&deleted.id))?;
            }
        }
        Ok(())
    }

    /// Waits until all partitions of the topic have a leader, and then until a producer has added this many records.
    pub fn await_new_records(&self, topic: &str, count: impl Into<RecordCount<i64>>) -> Result<()> {
        let RecordCount(count) = count.into();
        let mut first = None;
        until(Duration::from_secs(120), &format!("{topic} gets {count} more records"), || {
            let now = self.wait(self.end_offset_sum(topic)).ok()?;
            (now >= *first.get_or_insert(now) + count).then_some(())
        })
    }

    async fn end_offset_sum(&self, topic: &str) -> Result<i64> {
        let described = self.admin.describe_topics(&[topic]).await?.remove(topic).context("no such topic")??;
        let mut partitions = Vec::new();
        for partition in described.partitions {
            partitions.push(TopicPartition { topic: topic.to_owned(), partition: partition.index });
        }
        let mut sum = 0;
        for offset in self.admin.list_offsets(&partitions, OffsetSpec::Latest).await?.into_values() {
            sum += offset?;
        }
        Ok(sum)
    }

    /// Sets configs of a group, which need not exist.
    pub fn configure_group(&self, group: &str, configs: &[(&str, &str)]) -> Result<()> {
        let changes = configs.iter().map(|(key, value)| (key.to_string(), ConfigChange::Set(value.to_string())));
        let alteration = Alteration { resource: ConfigResource::Group(group.to_owned()), changes: changes.collect() };
        for (_, result) in self.wait(self.admin.alter_configs(&[alteration], AlterMode::Apply))? {
            result?;
        }
        Ok(())
    }

    /// Makes a user with both SCRAM mechanisms.
    pub fn create_user(&self, name: &str, password: &str) -> Result<()> {
        for mechanism in [ScramMechanism::Sha256, ScramMechanism::Sha512] {
            let upsert = ScramUpsert { user: name.to_owned(), mechanism, iterations: 4096, password: password.into() };
            for (_, result) in self.wait(self.admin.alter_users(vec![upsert], &[]))? {
                result?;
            }
        }
        Ok(())
    }

    /// Allows operations on all resources of the type whose name starts with `prefix`.
    pub fn allow(
        &self,
        user: &str,
        resource: AclResourceType,
        prefix: &str,
        operations: &[AclOperation],
    ) -> Result<()> {
        let acls: Vec<Acl> = operations
            .iter()
            .map(|&operation| Acl {
                resource_type: resource,
                resource_name: prefix.to_owned(),
                pattern_type: AclPatternType::Prefixed,
                principal: format!("User:{user}"),
                host: "*".to_owned(),
                operation,
                permission: AclPermission::Allow,
            })
            .collect();
        for result in self.wait(self.admin.create_acls(&acls))? {
            result?;
        }
        Ok(())
    }
}

/// The admin credential, read as an operator would.
pub fn admin_login(broker: &Broker) -> Result<Login> {
    login_of(broker, "admin")
}

/// The credential of one of the first two users: `admin` or `terraform`.
pub fn login_of(broker: &Broker, user: &str) -> Result<Login> {
    let path = broker.data().join("admin").join(user).with_extension("json");
    let file: serde_json::Value = serde_json::from_str(&std::fs::read_to_string(path)?)?;
    Ok(Login {
        user: file["username"].as_str().context("no username")?.to_owned(),
        password: file["current"]["password"].as_str().context("no password")?.to_owned(),
    })
}
