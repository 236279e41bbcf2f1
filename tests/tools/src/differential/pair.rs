//! Apache Kafka and Lockgate with the same settings.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::Result;
use kafka_protocol::messages::FindCoordinatorRequest;
use kafka_protocol::protocol::StrBytes;

use super::peer::Peer;
use super::scenarios::topics::create_topic;
use super::settle;
use lockgate_harness::arguments::{ApiVersion, Partitions};
use lockgate_harness::broker::{Broker, Options, free_ports};
use lockgate_harness::kafka::{Kafka, KafkaOptions};
use lockgate_harness::operator::admin_login;
use lockgate_harness::requests::{committed, init_producer_id};
use lockgate_harness::until;
use lockgate_harness::wire::{Connection, Login};

/// The addresses of one of the two brokers, for clients in other processes.
pub struct Access {
    /// The listener where every client is a super user.
    pub plain: SocketAddr,
    /// The settings for administrators.
    pub admin: Client,
    /// The settings for users that a scenario has created.
    pub users: Client,
}

/// The connection settings of a client of Apache Kafka.
#[derive(Clone, Debug)]
pub struct Client {
    pub bootstrap: String,
    /// Its settings, as a properties file.
    pub properties: String,
}

impl Client {
    /// These settings with a SCRAM login.
    pub fn logged_in(&self, login: &Login) -> Self {
        let Self { bootstrap, properties } = self.clone();
        let jaas = format!(
            "org.apache.kafka.common.security.scram.ScramLoginModule required username=\"{}\" password=\"{}\";",
            login.user, login.password
        );
        Self { bootstrap, properties: format!("{properties}sasl.mechanism=SCRAM-SHA-256\nsasl.jaas.config={jaas}\n") }
    }
}

pub struct Pair {
    kafka: Kafka,
    lockgate: Broker,
    lockgate_sasl: SocketAddr,
}

impl Pair {
    pub fn start() -> Result<Self> {
        // Producer ids are part of the compared batches and output.
        Self::of(Kafka::unused()?, &[])
    }

    /// Brokers whose consumer and streams groups have at most two members, and cannot change their protocol.
    pub fn with_limits() -> Result<Self> {
        let properties = [
            "group.initial.rebalance.delay.ms=0",
            "group.consumer.max.size=2",
            "group.streams.max.size=2",
            "group.consumer.migration.policy=disabled",
        ];
        let options = KafkaOptions { properties: properties.map(str::to_owned).to_vec(), ..KafkaOptions::default() };
        Self::of(
            Kafka::start_quickly(&options)?,
            &["consumer_max_size = 2", "consumer_migration_policy = \"disabled\""],
        )
    }

    /// `groups` are lines for Lockgate's `[groups]`.
    fn of(kafka: Kafka, groups: &[&str]) -> Result<Self> {
        let [sasl] = free_ports();
        let lockgate = Broker::start(&Options {
            plaintext: true,
            groups: ["initial_rebalance_delay_ms = 0"].iter().chain(groups).map(|line| line.to_string()).collect(),
            listener: vec![format!(
                "\n[[listeners]]\nname = \"sasl\"\nbind = \"127.0.0.1:{sasl}\"\nadvertised = \"localhost:{sasl}\"\n\
                 protocol = \"SASL_PLAINTEXT\""
            )],
            ..Options::default()
        })?;
        let pair = Self { kafka, lockgate, lockgate_sasl: SocketAddr::from((Ipv4Addr::LOCALHOST, sasl)) };
        prepare(pair.kafka.plaintext_address())?;
        prepare(pair.lockgate.plaintext_address())?;
        Ok(pair)
    }

    pub fn kafka(&self, scenario: &'static str) -> Peer {
        Peer::new("Kafka", scenario, self.kafka.plaintext_address(), self.kafka.sasl_address())
    }

    pub fn lockgate(&self, scenario: &'static str) -> Peer {
        Peer::new("Lockgate", scenario, self.lockgate.plaintext_address(), self.lockgate_sasl)
    }

    /// Apache Kafka's listener where every client is a super user.
    pub fn kafka_address(&self) -> SocketAddr {
        self.kafka.plaintext_address()
    }

    /// The access to Apache Kafka, which runs without TLS.
    pub fn kafka_access(&self) -> Access {
        let plain = self.kafka.plaintext_address();
        let client = |address: SocketAddr, protocol: &str| Client {
            bootstrap: format!("localhost:{}", address.port()),
            properties: format!("security.protocol={protocol}\n"),
        };
        Access { plain, admin: client(plain, "PLAINTEXT"), users: client(self.kafka.sasl_address(), "SASL_PLAINTEXT") }
    }

    /// The access to Lockgate, with TLS and SCRAM as operators have it.
    pub fn lockgate_access(&self) -> Result<Access> {
        let users = Client {
            bootstrap: self.lockgate.bootstrap(),
            properties: format!(
                "security.protocol=SASL_SSL\nssl.truststore.type=PEM\nssl.truststore.location={}\n",
                self.lockgate.ca_path().display()
            ),
        };
        let admin = users.logged_in(&admin_login(&self.lockgate)?);
        Ok(Access { plain: self.lockgate.plaintext_address(), admin, users })
    }

    /// The ends of both logs, for failures.
    pub fn log_tails(&self) -> String {
        format!("{}\n{}", self.kafka.log_tail(), self.lockgate.log_tail())
    }
}

/// Kafka creates its internal topics on the first use. Lockgate always has them.
fn prepare(address: SocketAddr) -> Result<()> {
    let mut connection = Connection::plain(address)?;
    create_topic(&mut connection, settle::TOPIC, Partitions(1), &[])?;
    for kind in [0, 1] {
        let request = FindCoordinatorRequest::default()
            .with_key_type(kind)
            .with_coordinator_keys(vec![StrBytes::from_static_str("prepared")]);
        until(Duration::from_secs(60), "there are coordinators", || {
            let answer = connection.call(&request, ApiVersion(4)).ok()?;
            (answer.coordinators.first()?.error_code == 0).then_some(())
        })?;
    }
    until(Duration::from_secs(60), "groups are served", || committed(&mut connection, "prepared", "none").ok())?;
    init_producer_id(&mut connection).map(drop)
}
