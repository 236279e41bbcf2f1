//! The brokers for a suite, with the settings that the suites expect.

use std::path::PathBuf;

use anyhow::Result;
use lockgate_client::admin::{Acl, AclOperation, AclPatternType, AclPermission, AclResourceType};

use super::certificate::Certificate;
use lockgate_harness::broker::{Options, free_ports};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::operator::Operator;
use lockgate_harness::program::workspace;
use lockgate_harness::wire::Login;

/// Number of partitions that the suites expect for automatically created topics.
const PARTITIONS: u16 = 4;

/// The broker settings of a test.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BrokerSetup {
    /// Topics are created automatically.
    TopicsOnDemand,
    /// Topics are not created automatically.
    TopicsMadeFirst,
    /// Topics are created automatically, and ACLs apply to anonymous clients: everything is allowed until a test denies something.
    AnonymousByAcl,
    /// Topics are created automatically, and clients must reauthenticate every ten seconds.
    Reauthentication,
    /// Topics are created automatically, and a cluster acknowledges with its journal.
    Journal,
    /// Topics are created automatically, and the retention is checked every five minutes, as Kafka does.
    LateRetention,
}

/// Two additional listeners of a broker for anonymous clients.
#[derive(Clone, Copy, Debug)]
struct Anonymous {
    tls: u16,
    plain: u16,
}

/// Brokers with TLS and SASL, and two more listeners each, one with TLS and one without.
pub struct ConformanceFixture {
    pub cluster: Cluster,
    /// Client certificate for the listener that has TLS without SASL.
    pub certificate: Certificate,
    /// A super user: ACLs of this user would be counted by some tests.
    pub user: Login,
    anonymous: Vec<Anonymous>,
}

impl ConformanceFixture {
    /// Starts the brokers. Groups accept session timeouts of 3 s, which kafka-python's tests use and Apache Kafka
    /// refuses by default. The initial rebalance delay is short, but long enough for librdkafka's tests that count
    /// rebalances. kafka-python's tests expect the id 0 for the first broker.
    pub fn start(setting: BrokerSetup, brokers: usize) -> Result<Self> {
        let ports = |_| {
            let [tls, plain] = free_ports();
            Anonymous { tls, plain }
        };
        let anonymous: Vec<_> = (0..brokers).map(ports).collect();
        let certificate = Certificate::signed()?;
        let cluster = Cluster::of(brokers, |index| options(setting, index, anonymous[index], &certificate))?;
        if brokers > 1 {
            // Suites do not expect coordinators to move.
            cluster.settled()?;
        }
        let user = Login { user: "suite".to_owned(), password: "correct horse battery staple".to_owned() };
        let operator = Operator::of(&cluster.brokers[0])?;
        operator.create_user(&user.user, &user.password)?;
        if setting == BrokerSetup::AnonymousByAcl {
            let resources = [
                (AclResourceType::Topic, "*"),
                (AclResourceType::Group, "*"),
                (AclResourceType::Cluster, "kafka-cluster"),
                (AclResourceType::TransactionalId, "*"),
            ];
            let acls = resources.map(|(resource, name)| allow_all("ANONYMOUS", resource, name));
            for result in operator.wait(operator.admin().create_acls(&acls))? {
                result?;
            }
        }
        Ok(Self { cluster, certificate, user, anonymous })
    }

    /// Addresses of the listeners without TLS.
    pub fn plain_bootstrap(&self) -> String {
        self.anonymous.iter().map(|ports| format!("localhost:{}", ports.plain)).collect::<Vec<_>>().join(",")
    }

    /// Port of the first broker with TLS and without authentication.
    pub fn tls_port(&self) -> u16 {
        self.anonymous[0].tls
    }
}

fn options(setting: BrokerSetup, index: usize, ports: Anonymous, certificate: &Certificate) -> Options {
    let mut super_users = vec!["User:admin", "User:terraform", "User:suite"];
    if setting != BrokerSetup::AnonymousByAcl {
        super_users.push("User:ANONYMOUS");
    }
    let top = format!(
        "node_id = {index}\n\
         auto_create_topics = {}\n\
         default_partitions = {PARTITIONS}\n\
         connections_max_reauth_ms = {}\n\
         super_users = {super_users:?}\n\
         {}client_certificates = \"optional\"\nclient_ca_file = {:?}\n{}",
        setting != BrokerSetup::TopicsMadeFirst,
        if setting == BrokerSetup::Reauthentication { 10_000 } else { 0 },
        listener("tls", "SSL", ports.tls),
        certificate.authority(),
        listener("plain", "PLAINTEXT", ports.plain),
    );
    let groups = ["initial_rebalance_delay_ms = 500", "min_session_timeout_ms = 1000"].map(str::to_owned).to_vec();
    // librdkafka's tests wait for locks of 3 s to end.
    let tables = vec!["[share_groups]\nmin_record_lock_duration_ms = 1000".to_owned()];
    let cluster =
        if setting == BrokerSetup::Journal { vec!["acknowledge = \"journal\"".to_owned()] } else { Vec::new() };
    let mut top = vec![top];
    if setting == BrokerSetup::LateRetention {
        top.insert(0, "maintenance_interval_ms = 300000".to_owned());
    }
    Options { top, groups, tables, cluster, ..Options::default() }
}

fn listener(name: &str, protocol: &str, port: u16) -> String {
    format!(
        "[[listeners]]\nname = \"{name}\"\nbind = \"127.0.0.1:{port}\"\n\
         advertised = \"localhost:{port}\"\nprotocol = \"{protocol}\"\n"
    )
}

fn allow_all(user: &str, resource: AclResourceType, name: &str) -> Acl {
    Acl {
        resource_type: resource,
        resource_name: name.to_owned(),
        pattern_type: AclPatternType::Literal,
        principal: format!("User:{user}"),
        host: "*".to_owned(),
        operation: AclOperation::All,
        permission: AclPermission::Allow,
    }
}

/// The output folder of a suite's tests, created if absent.
pub fn output_folder(suite: &str) -> Result<PathBuf> {
    let folder = workspace().join("target/conformance").join(suite);
    std::fs::create_dir_all(&folder)?;
    Ok(folder)
}
