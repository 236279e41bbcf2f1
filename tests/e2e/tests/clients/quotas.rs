//! Quotas with third-party clients: rates hold without timeouts, and throttled clients get the throttle time.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read};
use std::net::TcpStream;
use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::{CreateTopicsRequest, MetadataRequest, ProduceRequest};
use lockgate_client::admin::{
    AclOperation, AclResourceType, AlterMode, QuotaAlteration, QuotaEntity, QuotaMatch, QuotaName,
};
use lockgate_harness::arguments::{
    ApiVersion, Brokers, ByteCount, MaxBytes, Offset, PartitionIndex, Partitions, WaitMs,
};
use lockgate_harness::batch::Batch;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::operator::{Operator, admin_login};
use lockgate_harness::program::{ProgramEnvironment, installed, run, workspace};
use lockgate_harness::requests::{ACKS_ALL, FETCH, PRODUCE, fetch_request, produce_request, produced, topic_name};
use lockgate_harness::step;
use lockgate_harness::wire::{Connection, Login, tls_config};

const MIB: f64 = 1_048_576.0;
/// The client id of raw connections. The operator has another one.
const CLIENT: &str = "lockgate-tests";

fn named(name: &str) -> Option<QuotaName> {
    Some(QuotaName::Named(name.to_owned()))
}

fn user(name: &str) -> QuotaEntity {
    QuotaEntity { user: named(name), ..QuotaEntity::default() }
}

fn client() -> QuotaEntity {
    QuotaEntity { client_id: named(CLIENT), ..QuotaEntity::default() }
}

fn set(operator: &Operator, entity: QuotaEntity, key: &str, rate: Option<f64>) -> Result<()> {
    let changes = BTreeMap::from([(key.to_owned(), rate)]);
    for (_, result) in
        operator.wait(operator.admin().alter_quotas(&[QuotaAlteration { entity, changes }], AlterMode::Apply))?
    {
        result?;
    }
    Ok(())
}

fn login(broker: &Broker) -> Result<Connection> {
    Connection::login(broker.address(), tls_config(&broker.ca_path())?, &admin_login(broker)?)
}

#[test]
fn byte_rates_limit_producers_and_consumers() -> Result<()> {
    let broker = Broker::start(&Options::default())?;
    let operator = Operator::of(&broker)?;
    let app = Login { user: "quota-app".to_owned(), password: "correct horse battery staple".to_owned() };
    operator.create_user(&app.user, &app.password)?;
    operator.create_topic("quota-full", Partitions(1), &[])?;
    operator.create_topic("quota-empty", Partitions(1), &[])?;
    let operations = [AclOperation::Read, AclOperation::Write, AclOperation::Describe];
    operator.allow(&app.user, AclResourceType::Topic, "quota-", &operations)?;
    operator.allow(&app.user, AclResourceType::Group, "quota-", &[AclOperation::Read])?;

    set(&operator, user(&app.user), "producer_byte_rate", Some(MIB))?;
    set(&operator, user(&app.user), "consumer_byte_rate", Some(MIB))?;

    step("produce and consume");
    let command: Vec<PathBuf> =
        vec![installed("venv/bin/python")?, workspace().join("tests/clients/python/quota_client.py")];
    let environment = |login: &Login| ProgramEnvironment::of(&broker, login.clone(), "SCRAM-SHA-512", "quota-");
    run(&command, &["fill"], &environment(&admin_login(&broker)?))?;
    let app = environment(&app);
    let rates = thread::scope(|scope| {
        let both = ["produce", "consume"].map(|name| scope.spawn(|| run(&command, &[name], &app)));
        both.map(|client| client.join().expect("the client's thread does not panic"))
    });
    for outcomes in rates {
        let verdict = outcomes?.into_iter().next().context("no verdict")?;
        let rate = verdict.detail["rate"].as_f64().context("no rate")?;
        println!("{}: {:.3} MiB/s", verdict.scenario, rate / MIB);
        ensure!((rate / MIB - 1.0).abs() < 0.1, "{}: unexpected rate of {rate} bytes/s", verdict.scenario);
    }

    step("check the metrics");
    let metrics = broker.metrics()?;
    for key in ["producer_byte_rate", "consumer_byte_rate"] {
        let name = format!("lockgate_throttled_requests_total{{quota=\"{key}\"}} ");
        let count = metrics.lines().find_map(|line| line.strip_prefix(&name)).context(name.clone())?;
        ensure!(count.parse::<f64>()? > 0.0, "{name}{count}");
    }
    Ok(())
}

#[test]
fn byte_rate_holds_for_all_brokers_together() -> Result<()> {
    let cluster = Cluster::start(Brokers(3), &Options::default())?;
    let operator = Operator::of(&cluster.brokers[0])?;
    let app = Login { user: "quota-app".to_owned(), password: "correct horse battery staple".to_owned() };
    operator.create_user(&app.user, &app.password)?;
    operator.create_topic("quota-empty", Partitions(8), &[])?;
    let operations = [AclOperation::Write, AclOperation::Describe];
    operator.allow(&app.user, AclResourceType::Topic, "quota-", &operations)?;
    set(&operator, user(&app.user), "producer_byte_rate", Some(MIB))?;

    let command = [installed("venv/bin/python")?, workspace().join("tests/clients/python/quota_client.py")];
    let environment = ProgramEnvironment::of(&cluster.brokers[0], app, "SCRAM-SHA-512", "quota-");
    let environment = ProgramEnvironment { bootstrap: cluster.bootstrap(), ..environment };
    let outcomes = run(&command, &["spread"], &environment)?;

    let rate = outcomes.first().and_then(|verdict| verdict.detail["rate"].as_f64()).context("no rate")?;
    println!("three brokers: {:.3} MiB/s", rate / MIB);
    // The rate is lower only on a busy machine: the shares follow the clients' use.
    ensure!((0.7..1.2).contains(&(rate / MIB)), "unexpected rate of {rate} bytes/s");
    Ok(())
}

/// Produces this many bytes. Returns how long the connection is muted (ms).
fn throttle(connection: &mut Connection, ByteCount(bytes): ByteCount) -> Result<i32> {
    let batch = Batch::of([Bytes::from(vec![7; bytes])]).encode().freeze();
    let answer = connection.call(&produce_request("limited", PartitionIndex(0), ACKS_ALL, batch), PRODUCE)?;
    ensure!(produced(&answer)?.0 == 0, "{:?}", ResponseError::try_from_code(produced(&answer)?.0));
    Ok(answer.throttle_time_ms)
}

#[test]
fn throttled_client_gets_throttle_time_and_changes_apply_at_once() -> Result<()> {
    step("set a producer quota");
    let broker = Broker::start(&Options::default())?;
    let operator = Operator::of(&broker)?;
    operator.create_topic("limited", Partitions(1), &[])?;
    let mut connection = login(&broker)?;
    ensure!(throttle(&mut connection, ByteCount(400_000))? == 0, "muted without a quota");
    set(&operator, client(), "producer_byte_rate", Some(100_000.0))?;
    let listed = operator.wait(operator.admin().list_quotas(&client(), QuotaMatch::Exact))?;
    ensure!(listed.len() == 1 && listed[0].values.get("producer_byte_rate") == Some(&100_000.0), "{listed:?}");

    step("exceed the producer quota");
    // Sends three requests at once. The responses to the later ones arrive after the mute of the first.
    let batch = Batch::of([Bytes::from(vec![7; 200_000])]).encode().freeze();
    let request = produce_request("limited", PartitionIndex(0), ACKS_ALL, batch);
    let began = Instant::now();
    let sent = (0..3).map(|_| connection.send(&request, PRODUCE)).collect::<Result<Vec<_>>>()?;
    let mut waits = Vec::new();
    for id in sent {
        let answer = connection.answer::<ProduceRequest>(PRODUCE, id)?;
        waits.push((answer.throttle_time_ms, began.elapsed().as_millis() as i32));
    }
    ensure!((800..1200).contains(&waits[0].0) && waits[0].1 < 800, "{waits:?}: answered first, muted afterwards");
    ensure!(waits[1].1 >= waits[0].0 && waits[2].1 >= waits[0].0 + waits[1].0 - 100, "{waits:?}: not muted");
    ensure!((1500..2300).contains(&waits[2].0), "{waits:?}");

    step("raise the producer quota");
    set(&operator, client(), "producer_byte_rate", Some(100_000_000.0))?;
    ensure!(throttle(&mut connection, ByteCount(200_000))? == 0, "the higher quota was not applied");
    set(&operator, client(), "producer_byte_rate", None)?;

    step("exceed a consumer quota");
    set(&operator, client(), "consumer_byte_rate", Some(100_000.0))?;
    let read = fetch_request("limited", PartitionIndex(0), Offset(0), WaitMs(500), MaxBytes(8 << 20));
    let mut other = login(&broker)?;
    let first = connection.call(&read, FETCH)?;
    let bytes = first.responses[0].partitions[0].records.as_ref().map_or(0, Bytes::len);
    ensure!(bytes > 300_000 && first.throttle_time_ms > 2000, "{bytes} bytes, {} ms", first.throttle_time_ms);
    let empty = other.call(&read, FETCH)?;
    ensure!(empty.responses.is_empty() && empty.throttle_time_ms > 1000, "a throttled client gets {empty:?}");
    set(&operator, client(), "consumer_byte_rate", None)?;
    let status = broker_stop(broker)?;
    ensure!(status, "the broker did not stop cleanly");
    Ok(())
}

fn broker_stop(mut broker: Broker) -> Result<bool> {
    Ok(broker.stop()?.success())
}

#[test]
fn request_mutation_and_connection_rates_are_enforced() -> Result<()> {
    step("exceed the request quota");
    let mut broker = Broker::start(&Options { plaintext: true, ..Options::default() })?;
    let operator = Operator::of(&broker)?;
    let mut connection = login(&broker)?;
    set(&operator, client(), "request_percentage", Some(0.001))?;
    let mut throttled = 0;
    for _ in 0..3 {
        throttled = throttled.max(connection.call(&MetadataRequest::default(), ApiVersion(9))?.throttle_time_ms);
    }
    ensure!((1..=1000).contains(&throttled), "{throttled} ms for processor time");
    set(&operator, client(), "request_percentage", None)?;

    step("exceed the mutation quota");
    set(&operator, client(), "controller_mutation_rate", Some(1.0))?;
    let mut create = |name: &str, version: ApiVersion| {
        let topic = CreatableTopic::default().with_name(topic_name(name)).with_num_partitions(14);
        let topic = topic.with_replication_factor(1);
        let answer =
            connection.call(&CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(5000), version)?;
        anyhow::Ok((answer.topics[0].error_code, answer.throttle_time_ms))
    };
    ensure!(create("first", ApiVersion(7))? == (0, 0), "within the quota");
    let (code, wait) = create("second", ApiVersion(7))?;
    ensure!(
        code == ResponseError::ThrottlingQuotaExceeded.code() && (1000..=3000).contains(&wait),
        "{code}, {wait} ms"
    );
    let (code, wait) = create("third", ApiVersion(5))?;
    ensure!(code == 0 && wait > 3000, "an old version must be throttled without an error: {code}, {wait} ms");

    step("exceed the connection quota after a restart");
    // Quotas survive a restart.
    let local = QuotaEntity { ip: named("127.0.0.1"), ..QuotaEntity::default() };
    set(&operator, local.clone(), "connection_creation_rate", Some(3.0))?;
    ensure!(broker.stop()?.success(), "the broker did not stop cleanly");
    broker.start_again()?;
    thread::sleep(Duration::from_millis(1100));

    let began = Instant::now();
    let mut streams = Vec::new();
    for _ in 0..12 {
        let stream = TcpStream::connect(broker.plaintext_address())?;
        stream.set_read_timeout(Some(Duration::from_millis(1500)))?;
        streams.push(stream);
    }

    // Without a response the connection is open. One that is reset was refused.
    let ended = |stream: &mut TcpStream| {
        stream.read(&mut [0; 1]).is_err_and(|error| error.kind() == ErrorKind::ConnectionReset)
    };
    let mut refused = 0;
    let mut first_refusal = None;
    for stream in streams.iter_mut().rev() {
        if ended(stream) {
            refused += 1;
            first_refusal.get_or_insert(began.elapsed());
        }
    }

    // The quota refills while a slow machine accepts the connections.
    let refilled = first_refusal.map_or(0, |elapsed| 3 * elapsed.as_millis() / 1000);
    ensure!(refused <= 9 && refused + refilled >= 8, "{refused} of 12 connections were refused at 3 per second");
    let metrics = broker.metrics()?;
    let count = format!("lockgate_throttled_requests_total{{quota=\"connection_creation_rate\"}} {refused}\n");
    ensure!(metrics.contains(&count), "{count} is not in the metrics");
    Ok(())
}
