//! Third-party clients, each over TLS and SCRAM: they produce, consume, commit, rebalance and administer, and the
//! broker stores their batches unchanged.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use lockgate_client::admin::{AclOperation, AclResourceType};
use lockgate_harness::arguments::{PartitionIndex, Partitions};
use lockgate_harness::broker::{Options, free_ports};
use lockgate_harness::cluster::{self, Cluster};
use lockgate_harness::operator::{Operator, admin_login};
use lockgate_harness::program::{ProgramEnvironment, installed, java_client, run, workspace};
use lockgate_harness::proxy::Proxy;
use lockgate_harness::wire::Login;

const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];

/// Interval at which the proxy cuts all connections.
const CUT_PERIOD: Duration = Duration::from_millis(300);

/// A client program and its features.
struct Client {
    name: &'static str,
    command: Vec<PathBuf>,
    codecs: &'static [&'static str],
    mechanism: &'static str,
}

/// A cluster with topics for one client, and a user with only the ACLs that the client needs.
struct ClientFixture {
    cluster: Cluster,
    /// One proxy for each broker.
    proxies: Vec<Proxy>,
    prefix: String,
    user: Login,
}

impl ClientFixture {
    fn start(name: &str) -> Result<Self> {
        let ports: Vec<u16> = (0..cluster::size()).flat_map(|_| free_ports::<1>()).collect();
        let cluster = Cluster::of(ports.len(), |index: usize| Options {
            cut_advertised: Some(ports[index]),
            ..Options::default()
        })?;
        cluster.settled()?;
        let proxies = ports
            .iter()
            .zip(&cluster.brokers)
            .map(|(port, broker)| Proxy::start(*port, broker.cut_address(), CUT_PERIOD))
            .collect::<Result<_>>()?;

        let operator = Operator::of(&cluster.brokers[0])?;
        let prefix = format!("{name}-");
        let user = Login { user: format!("{name}-app"), password: "correct horse battery staple".to_owned() };
        operator.create_user(&user.user, &user.password)?;
        operator.allow(
            &user.user,
            AclResourceType::Topic,
            &prefix,
            &[AclOperation::Read, AclOperation::Write, AclOperation::Describe],
        )?;
        operator.allow(&user.user, AclResourceType::Group, &prefix, &[AclOperation::Read])?;

        for codec in CODECS {
            operator.create_topic(&format!("{prefix}codec-{codec}"), Partitions(1), &[])?;
        }
        operator.create_topic(&format!("{prefix}group"), Partitions(4), &[])?;
        operator.create_topic(&format!("{prefix}idempotent"), Partitions(1), &[])?;
        Ok(Self { cluster, proxies, prefix, user })
    }

    fn environment(&self, client: &Client, login: &Login) -> ProgramEnvironment {
        let cut: Vec<_> = self.proxies.iter().map(Proxy::bootstrap).collect();
        let environment = ProgramEnvironment::of_cluster(&self.cluster, login.clone(), client.mechanism, &self.prefix);
        ProgramEnvironment { cut: cut.join(","), ..environment }
    }

    /// Checks that every batch in the codec's topic has that codec, so the broker has not recompressed it.
    fn check_codecs(&self, client: &Client) -> Result<()> {
        for (number, codec) in CODECS.iter().enumerate().filter(|(_, codec)| client.codecs.contains(codec)) {
            let batches = self.cluster.batches(&format!("{}codec-{codec}", self.prefix), PartitionIndex(0))?;
            let records: i32 = batches.iter().map(|batch| batch.count).sum();
            ensure!(records == 200, "{records} records of {codec} are stored");
            for batch in batches {
                ensure!(
                    usize::try_from(batch.codec()) == Ok(number),
                    "a batch of {codec} is stored with codec {}",
                    batch.codec()
                );
            }
        }
        Ok(())
    }
}

fn run_and_check(client: &Client) -> Result<()> {
    let mut fixture = ClientFixture::start(client.name)?;
    put_through(client, &mut fixture).with_context(|| fixture.cluster.log_tails())
}

fn put_through(client: &Client, fixture: &mut ClientFixture) -> Result<()> {
    let admin = admin_login(&fixture.cluster.brokers[0])?;
    run(&client.command, &["admin"], &fixture.environment(client, &admin))?;
    let app = fixture.environment(client, &fixture.user);
    run(&client.command, &["codecs", "group"], &app)?;
    fixture.check_codecs(client)?;
    for proxy in &fixture.proxies {
        proxy.set_cutting(true);
    }
    run(&client.command, &["idempotent"], &app)?;
    let cuts: usize = fixture.proxies.iter().map(Proxy::cuts).sum();
    ensure!(cuts >= 3, "too few connections were cut: {cuts}");
    ensure!(fixture.cluster.is_running(), "a broker exited");
    // The last member has no member to hand its partitions to.
    let handing_over = fixture.cluster.brokers.len().max(2) - 1;
    for broker in &mut fixture.cluster.brokers[..handing_over] {
        let status = broker.stop()?;
        ensure!(status.success(), "a broker stopped with {status}");
    }
    Ok(())
}

fn python(name: &'static str, program: &str, mechanism: &'static str) -> Result<Client> {
    let command = vec![installed("venv/bin/python")?, workspace().join("tests/clients/python").join(program)];
    Ok(Client { name, command, codecs: &CODECS, mechanism })
}

#[test]
fn kcat() -> Result<()> {
    run_and_check(&python("kcat", "kcat_client.py", "SCRAM-SHA-256")?)
}

#[test]
fn confluent_kafka() -> Result<()> {
    run_and_check(&python("confluent", "confluent_client.py", "SCRAM-SHA-512")?)
}

#[test]
fn kafka_python() -> Result<()> {
    run_and_check(&python("kafka-python", "kafka_python_client.py", "SCRAM-SHA-256")?)
}

#[test]
fn aiokafka() -> Result<()> {
    run_and_check(&python("aiokafka", "aiokafka_client.py", "SCRAM-SHA-512")?)
}

fn java(version: &str, mechanism: &'static str) -> Result<Client> {
    Ok(Client { name: "java", command: java_client(version)?, codecs: &CODECS, mechanism })
}

#[test]
fn java_4_4() -> Result<()> {
    run_and_check(&java("4.4.0", "SCRAM-SHA-512")?)
}

#[test]
fn java_3_9() -> Result<()> {
    run_and_check(&java("3.9.1", "SCRAM-SHA-256")?)
}

#[test]
fn java_2_8() -> Result<()> {
    run_and_check(&java("2.8.2", "SCRAM-SHA-512")?)
}

#[test]
fn kafkajs() -> Result<()> {
    let command = vec![PathBuf::from("node"), installed("node/kafkajs_client.js")?];
    run_and_check(&Client { name: "kafkajs", command, codecs: &CODECS, mechanism: "SCRAM-SHA-512" })
}

#[test]
fn sarama() -> Result<()> {
    let command = vec![installed("sarama_client")?];
    run_and_check(&Client {
        name: "sarama",
        command,
        codecs: &["none", "gzip", "snappy", "lz4"],
        mechanism: "SCRAM-SHA-256",
    })
}

#[test]
fn kafka_go() -> Result<()> {
    let command = vec![installed("kafka_go_client")?];
    let client = Client { name: "kafka-go", command, codecs: &CODECS, mechanism: "SCRAM-SHA-512" };
    let fixture = ClientFixture::start(client.name)?;
    run(&client.command, &["codecs", "group"], &fixture.environment(&client, &fixture.user))?;
    fixture.check_codecs(&client)?;

    for proxy in &fixture.proxies {
        proxy.refuse_every_other_connection();
    }
    run(&client.command, &["refused"], &fixture.environment(&client, &fixture.user))?;
    let resets: usize = fixture.proxies.iter().map(Proxy::resets).sum();
    ensure!(resets >= 3, "too few connections were reset: {resets}");
    Ok(())
}

#[test]
fn krafka() -> Result<()> {
    let command =
        vec![lockgate_harness::broker::binary("krafka-client").context("the krafka client is part of this crate")?];
    run_and_check(&Client { name: "krafka", command, codecs: &CODECS, mechanism: "SCRAM-SHA-512" })
}
