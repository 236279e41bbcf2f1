//! Apache Kafka 2.8 with ZooKeeper, the oldest source of a mirror. `make test-mirrors` fetches it.

use std::net::SocketAddr;
use std::process::{Command, Stdio};

use anyhow::{Context, Result};
use lockgate_client::admin::{AlterMode, NewTopic};

use super::{TIMEOUT, local, server, wait_ready};
use crate::broker::free_ports;
use crate::command::Process;
use crate::operator::Operator;
use crate::program::{QUICK_JVM, installed};
use crate::until;

/// One broker, on which every client may do everything. Both processes are killed when it is dropped.
pub struct OldestKafka {
    _processes: [Process; 2],
    _folder: tempfile::TempDir,
    port: u16,
}

impl OldestKafka {
    pub fn start() -> Result<Self> {
        let folder = tempfile::Builder::new().prefix("kafka-test-").tempdir()?;
        let [port, zookeeper_port] = free_ports();
        let path = folder.path();
        let root = path.display();
        let timeout = TIMEOUT.as_millis();

        let settings = path.join("zookeeper.properties");
        let text = format!(
            "dataDir={root}/zookeeper\nclientPortAddress=127.0.0.1\nclientPort={zookeeper_port}\nadmin.enableServer=false\n"
        );
        std::fs::write(&settings, text)?;
        let mut zookeeper = java()?;
        zookeeper.arg("org.apache.zookeeper.server.ZooKeeperServerMain").arg(settings).stdin(Stdio::null());
        let zookeeper = Process(zookeeper.spawn()?);

        let settings = path.join("server.properties");
        let text = format!(
            "broker.id=1\nlog.dirs={root}/data\nlisteners=PLAINTEXT://127.0.0.1:{port}\n\
             zookeeper.connect=127.0.0.1:{zookeeper_port}\nzookeeper.connection.timeout.ms={timeout}\n\
             offsets.topic.replication.factor=1\noffsets.topic.num.partitions=4\ngroup.initial.rebalance.delay.ms=0\n\
             transaction.state.log.replication.factor=1\ntransaction.state.log.min.isr=1\n\
             transaction.state.log.num.partitions=4\n"
        );
        std::fs::write(&settings, text)?;
        let mut broker = Process(server(java()?, path, &settings)?.spawn()?);
        wait_ready(&mut broker.0, local(port))
            .with_context(|| std::fs::read_to_string(path.join("kafka.log")).unwrap_or_default())?;
        wait_until_registered(local(port))?;
        Ok(Self { _processes: [broker, zookeeper], _folder: folder, port })
    }

    pub fn address(&self) -> SocketAddr {
        local(self.port)
    }
}

/// The broker answers before it has heard of itself from the controller, and refuses new topics until then.
fn wait_until_registered(address: SocketAddr) -> Result<()> {
    let name = "probe";
    let topics =
        [NewTopic { name: name.to_owned(), partitions: Some(1), replication_factor: Some(1), configs: <_>::default() }];
    until(TIMEOUT, "Kafka accepts a topic", || {
        let operator = Operator::plain(address).ok()?;
        let mut results = operator.wait(operator.admin().create_topics(&topics, AlterMode::ValidateOnly)).ok()?;
        results.remove(name)?.ok().map(drop)
    })
}

fn java() -> Result<Command> {
    let mut command = Command::new("java");
    command.args(QUICK_JVM).args(["-Xmx512M", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp"]);
    command.arg(installed("kafka/2.8")?.join("*"));
    Ok(command)
}
