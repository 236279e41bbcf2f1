//! One of the two compared brokers.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Result;
use lockgate_client::admin::{AclOperation, AclResourceType};
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::kafka::{Kafka, KafkaOptions};
use lockgate_harness::operator::Operator;
use lockgate_harness::wire::Login;

use crate::bench::clients::{Access, Tls};
use crate::bench::kafka::{HEAP, KAFKA};
use crate::bench::processes::Processes;

/// The clients may use the topics and groups with this prefix.
pub(super) const PREFIX: &str = "bench-";
const USER: &str = "bench";
const PASSWORD: &str = "a password for a benchmark";

pub(super) struct Side {
    pub(super) name: &'static str,
    pub(super) processes: Processes,
    pub(super) operator: Operator,
    /// The time from the start on an empty folder to the first response.
    pub(super) started_in: Duration,
    ca: PathBuf,
    server: Server,
}

enum Server {
    Kafka(Kafka),
    Lockgate(Box<Broker>),
}

impl Side {
    pub(super) fn kafka(folder: &Path) -> Result<Self> {
        let certified = rcgen::generate_simple_self_signed(["localhost".to_owned()])?;
        let ca = folder.join("kafka.pem");
        let key_store = folder.join("kafka.store.pem");
        fs::write(&ca, certified.cert.pem())?;
        fs::write(&key_store, certified.signing_key.serialize_pem() + &certified.cert.pem())?;

        let kafka = Kafka::start(&KafkaOptions {
            heap: HEAP,
            properties: vec![
                // The default of three seconds would count as time of the consumer.
                "group.initial.rebalance.delay.ms=0".to_owned(),
                // The default would delete the files of one workload during the next.
                "log.segment.delete.delay.ms=1000".to_owned(),
            ],
            tls: Some(key_store),
            ..KafkaOptions::default()
        })?;
        let operator = Operator::plain(kafka.plaintext_address())?;
        create_user(&operator)?;

        let processes = Processes(vec![kafka.process_id()?]);
        Ok(Self { name: KAFKA, processes, operator, started_in: kafka.started_in(), ca, server: Server::Kafka(kafka) })
    }

    /// Starts this build, or else `program`.
    pub(super) fn lockgate(name: &'static str, program: Option<String>) -> Result<Self> {
        let began = Instant::now();
        let broker = Broker::start(&Options { plaintext: true, real_timing: true, program, ..Options::default() })?;
        let started_in = began.elapsed();

        let operator = Operator::of(&broker)?;
        create_user(&operator)?;

        let processes = Processes(vec![broker.process_id()?]);
        Ok(Self {
            name,
            processes,
            operator,
            started_in,
            ca: broker.ca_path(),
            server: Server::Lockgate(Box::new(broker)),
        })
    }

    pub(super) fn plain_access(&self) -> Access {
        match &self.server {
            Server::Kafka(kafka) => Access::plain(kafka.plaintext_address()),
            Server::Lockgate(broker) => Access::plain(broker.plaintext_address()),
        }
    }

    pub(super) fn tls_access(&self) -> Access {
        let address = match &self.server {
            Server::Kafka(kafka) => kafka.tls_address(),
            Server::Lockgate(broker) => broker.address(),
        };
        let login = Login { user: USER.to_owned(), password: PASSWORD.to_owned() };
        Access { port: address.port(), tls: Some(Tls { ca: self.ca.clone(), login }) }
    }
}

fn create_user(operator: &Operator) -> Result<()> {
    operator.create_user(USER, PASSWORD)?;
    operator.allow(USER, AclResourceType::Topic, PREFIX, &[AclOperation::Read, AclOperation::Write])?;
    operator.allow(USER, AclResourceType::Group, PREFIX, &[AclOperation::Read])
}
