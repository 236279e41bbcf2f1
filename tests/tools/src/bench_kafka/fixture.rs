//! The compared brokers, and the connection settings of their clients.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Result;
use lockgate_client::admin::{AclOperation, AclResourceType};

use lockgate_harness::broker::{Broker, Options, Usage};
use lockgate_harness::kafka::{Kafka, KafkaOptions};
use lockgate_harness::operator::Operator;
use lockgate_harness::wire::Login;

/// Prefix of all topics and groups.
const PREFIX: &str = "bench-";
/// The heap that Kafka's own start script sets.
const HEAP: &str = "1G";

/// When Lockgate counts a record as stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Durability {
    /// A record counts as stored when the kernel has it, which is the default of Kafka.
    PageCache,
    /// A record counts as stored when it is on the disk, which is the default of Lockgate.
    Fsync,
}

/// The measured brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    Kafka,
    /// Another build of Lockgate, in the place of Kafka.
    Baseline(Durability),
    Lockgate(Durability),
}

enum Process {
    Kafka(Kafka),
    Lockgate(Box<Broker>),
}

struct Node {
    side: Side,
    process: Process,
    operator: Operator,
}

/// A broker of Lockgate for each durability, and what they are compared with.
pub(super) struct BenchmarkFixture {
    nodes: Vec<Node>,
    /// The program of [`Side::Baseline`].
    baseline: Option<String>,
    login: Login,
    folder: tempfile::TempDir,
}

/// The connection settings of a client.
pub(crate) struct Access {
    pub(crate) bootstrap: String,
    /// The broker's certificate or that of its CA, if the client uses TLS.
    pub(crate) ca: Option<PathBuf>,
    pub(crate) login: Login,
}

impl BenchmarkFixture {
    /// `baseline`: the absolute path of another build of the broker.
    pub(super) fn start(baseline: Option<String>) -> Result<Self> {
        let login = Login { user: "bench".to_owned(), password: "a password for a benchmark".to_owned() };
        let mut fixture = Self { nodes: Vec::new(), baseline, login, folder: tempfile::tempdir()? };
        for side in fixture.sides(&[Durability::PageCache, Durability::Fsync]) {
            let node = fixture.start_node(side)?;
            let Login { user, password } = &fixture.login;
            node.operator.user(user, password)?;
            let all = [AclOperation::Read, AclOperation::Write, AclOperation::Describe];
            node.operator.allow(user, AclResourceType::Topic, PREFIX, &all)?;
            node.operator.allow(user, AclResourceType::Group, PREFIX, &[AclOperation::Read])?;
            fixture.nodes.push(node);
        }
        Ok(fixture)
    }

    fn start_node(&self, side: Side) -> Result<Node> {
        let (Side::Baseline(durability) | Side::Lockgate(durability)) = side else {
            let kafka = start_kafka(self.folder())?;
            let operator = Operator::plain(kafka.plaintext_address())?;
            return Ok(Node { side, process: Process::Kafka(kafka), operator });
        };
        let durability = match durability {
            Durability::PageCache => "page-cache",
            Durability::Fsync => "fsync",
        };
        let top = vec![format!("durability = {durability:?}")];
        let broker =
            Broker::start(&Options { plaintext: true, top, program: self.program(side), ..Options::default() })?;
        let operator = Operator::of(&broker)?;
        Ok(Node { side, process: Process::Lockgate(Box::new(broker)), operator })
    }

    fn program(&self, side: Side) -> Option<String> {
        self.baseline.clone().filter(|_| matches!(side, Side::Baseline(_)))
    }

    pub(super) fn has_baseline(&self) -> bool {
        self.baseline.is_some()
    }

    /// What Lockgate with this durability is compared with.
    pub(super) fn reference(&self, durability: Durability) -> Side {
        if self.has_baseline() { Side::Baseline(durability) } else { Side::Kafka }
    }

    /// The brokers that a comparison of these durabilities needs.
    pub(super) fn sides(&self, durabilities: &[Durability]) -> Vec<Side> {
        let mut sides = Vec::new();
        for side in durabilities.iter().flat_map(|&durability| [self.reference(durability), Side::Lockgate(durability)])
        {
            if !sides.contains(&side) {
                sides.push(side);
            }
        }
        sides
    }

    pub(super) fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// The name of a topic or group that the benchmark's users may use.
    pub(super) fn named(name: &str) -> String {
        format!("{PREFIX}{name}")
    }

    pub(super) fn topic(&self, side: Side, name: &str, partitions: i32, configs: &[(&str, &str)]) -> Result<()> {
        self.node(side).operator.topic(name, partitions, configs).map(drop)
    }

    pub(super) fn access(&self, side: Side, tls: bool) -> Access {
        let (plain, secured, ca) = match &self.node(side).process {
            Process::Kafka(kafka) => (kafka.plaintext_address(), kafka.tls_address(), certificate(self.folder())),
            Process::Lockgate(broker) => (broker.plaintext_address(), broker.address(), broker.ca_path()),
        };
        let port = if tls { secured.port() } else { plain.port() };
        Access { bootstrap: format!("localhost:{port}"), ca: tls.then_some(ca), login: self.login.clone() }
    }

    pub(super) fn usage(&self, side: Side) -> Result<Usage> {
        match &self.node(side).process {
            Process::Kafka(kafka) => kafka.usage(),
            Process::Lockgate(broker) => broker.usage(),
        }
    }

    /// How long a second process takes from its start on an empty folder to its first response.
    pub(super) fn start_up(&self, side: Side) -> Result<Duration> {
        if side == Side::Kafka {
            return Ok(Kafka::start(&KafkaOptions { heap: HEAP, ..KafkaOptions::default() })?.started_in());
        }
        let started = Instant::now();
        Broker::start(&Options { program: self.program(side), ..Options::default() })?;
        Ok(started.elapsed())
    }

    fn node(&self, side: Side) -> &Node {
        self.nodes.iter().find(|node| node.side == side).expect("all sides of a comparison are started")
    }
}

fn start_kafka(folder: &Path) -> Result<Kafka> {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()])?;
    std::fs::write(certificate(folder), made.cert.pem())?;
    let store = folder.join("kafka.store.pem");
    std::fs::write(&store, made.signing_key.serialize_pem() + &made.cert.pem())?;
    Kafka::start(&KafkaOptions {
        heap: HEAP,
        // The initial rebalance delay of three seconds would count as time of the consumer.
        properties: vec!["group.initial.rebalance.delay.ms=0".to_owned()],
        tls: Some(store),
        ..KafkaOptions::default()
    })
}

fn certificate(folder: &Path) -> PathBuf {
    folder.join("kafka.pem")
}
