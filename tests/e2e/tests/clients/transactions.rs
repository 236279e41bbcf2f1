//! Transactions with third-party clients, and exactly-once processing while the broker is killed repeatedly.

use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use kafka_protocol::messages::{EndTxnRequest, InitProducerIdRequest, ProduceRequest, TransactionalId};
use kafka_protocol::protocol::StrBytes;
use lockgate_client::admin::{AclOperation, AclResourceType};
use lockgate_harness::arguments::{ApiVersion, PartitionIndex, Partitions};
use lockgate_harness::batch::Batch;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::cluster::{self, Cluster};
use lockgate_harness::longer;
use lockgate_harness::operator::Operator;
use lockgate_harness::program::{ProgramEnvironment, installed, run, workspace};
use lockgate_harness::requests::{ACKS_ALL, produce_request, produced, when_loaded};
use lockgate_harness::wire::{Connection, Login, check};
use rand::RngExt;

const PREFIX: &str = "txn-";

fn start(topics: &[&str]) -> Result<(Cluster, ProgramEnvironment)> {
    let cluster = Cluster::start(cluster::size(), &Options::default())?;
    let operator = Operator::of(&cluster.brokers[0])?;
    let login = Login { user: "txn-app".to_owned(), password: "correct horse battery staple".to_owned() };
    operator.create_user(&login.user, &login.password)?;
    let all = [AclOperation::Read, AclOperation::Write, AclOperation::Describe];
    operator.allow(&login.user, AclResourceType::Topic, PREFIX, &all)?;
    operator.allow(&login.user, AclResourceType::Group, PREFIX, &[AclOperation::Read])?;
    let write = [AclOperation::Write, AclOperation::Describe];
    operator.allow(&login.user, AclResourceType::TransactionalId, PREFIX, &write)?;
    for topic in topics {
        operator.create_topic(&format!("{PREFIX}{topic}"), Partitions(3), &[])?;
    }
    let environment = ProgramEnvironment::of_cluster(&cluster, login, "SCRAM-SHA-512", PREFIX);
    Ok((cluster, environment))
}

fn program() -> Result<Vec<PathBuf>> {
    let program = workspace().join("tests/clients/python/transactions_client.py");
    Ok(vec![installed("venv/bin/python")?, program])
}

#[test]
fn clients_commit_abort_fence_and_time_out() -> Result<()> {
    let topics = ["plain", "fenced", "timeout", "offsets-in", "offsets-out", "kafka-python"];
    let (cluster, environment) = start(&topics)?;
    let scenarios = ["commit_and_abort", "fencing", "timeout", "offsets", "kafka_python"];
    run(&program()?, &scenarios, &environment).map(drop).map_err(|error| error.context(cluster.log_tails()))
}

/// The first batch of a transaction waits for the coordinator, and later batches must not overtake it.
#[test]
fn concurrent_batches_start_transaction_in_order() -> Result<()> {
    const PIPELINED: i32 = 5;
    const TRANSACTIONAL: i16 = 0x10;
    // The first version whose clients let the broker add partitions.
    const PRODUCE: i16 = 12;

    let broker = Broker::start(&Options { plaintext: true, ..Options::default() })?;
    Operator::of(&broker)?.create_topic("txn-pipelined", Partitions(1), &[])?;
    let mut connection = Connection::plain(broker.plaintext_address())?;

    let id = TransactionalId(StrBytes::from_static_str("txn-pipelined"));
    let init = InitProducerIdRequest::default().with_transaction_timeout_ms(60_000);
    let init = init.with_transactional_id(Some(id.clone()));
    let producer = when_loaded(|| connection.call(&init, ApiVersion(5)), |answer| answer.error_code)?;
    check(producer.error_code, "InitProducerId")?;
    let mut producer_id = producer.producer_id;
    let mut epoch = producer.producer_epoch;

    for transaction in 0..20 {
        let mut sent = Vec::new();
        for sequence in 0..PIPELINED {
            let batch = Batch {
                producer_id: producer_id.0,
                producer_epoch: epoch,
                base_sequence: sequence,
                attributes: TRANSACTIONAL,
                ..Batch::of([format!("{transaction}-{sequence}")])
            };
            let request = produce_request("txn-pipelined", PartitionIndex(0), ACKS_ALL, batch.encode().freeze());
            sent.push(connection.send(&request.with_transactional_id(Some(id.clone())), PRODUCE)?);
        }

        let mut offsets = Vec::new();
        for correlation in sent {
            let (code, offset) = produced(&connection.answer::<ProduceRequest>(PRODUCE, correlation)?)?;
            check(code, &format!("Produce in transaction {transaction}"))?;
            offsets.push(offset);
        }
        ensure!(offsets.is_sorted_by(|one, next| one < next), "{offsets:?}");

        let end = EndTxnRequest::default()
            .with_transactional_id(id.clone())
            .with_producer_id(producer_id)
            .with_producer_epoch(epoch)
            .with_committed(true);
        let ended = connection.call(&end, ApiVersion(5))?;
        check(ended.error_code, "EndTxn")?;
        producer_id = ended.producer_id;
        epoch = ended.producer_epoch;
    }
    Ok(())
}

#[test]
fn exactly_once_holds_while_broker_is_killed() -> Result<()> {
    let (mut cluster, environment) = start(&["eos-in", "eos-out"])?;
    let command = program()?;
    let client = thread::spawn(move || run(&command, &["exactly_once"], &environment).map(drop));

    let mut kills: u32 = 0;
    while !client.is_finished() && kills < longer::<u32>(8) {
        thread::sleep(Duration::from_millis(lockgate_seed::next_rng().random_range(1000..3500)));
        let victim = lockgate_seed::next_rng().random_range(0..cluster.brokers.len());
        cluster.brokers[victim].kill()?;
        cluster.brokers[victim].start_again()?;
        kills += 1;
    }

    let played = client.join().map_err(|_| anyhow!("the client's thread panicked"))?;
    played.map_err(|error| error.context(cluster.log_tails()))?;
    ensure!(kills >= 4, "too few kills of the broker: {kills}");
    println!("{kills} kills");
    Ok(())
}
