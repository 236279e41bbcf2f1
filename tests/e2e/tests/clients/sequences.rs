//! Idempotent producers that keep running while a partition loses their state: no batch is lost or held up.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use kafka_protocol::ResponseError;
use lockgate_harness::arguments::{BrokerIndex, Brokers, Offset, PartitionIndex, Partitions, Sequence, WaitMs};
use lockgate_harness::batch::Batch;
use lockgate_harness::broker::{Broker, Options};
use lockgate_harness::cluster::Cluster;
use lockgate_harness::command::stdout_of;
use lockgate_harness::moves::move_and_wait;
use lockgate_harness::operator::Operator;
use lockgate_harness::requests::{ACKS_ALL, PRODUCE, fetch, init_producer_id, produce_request, produced};
use lockgate_harness::wire::Connection;
use lockgate_harness::workload::records;
use lockgate_harness::{step, until};

use super::steps::{Client, TOPIC};

const TIMEOUT: Duration = Duration::from_secs(90);

fn options() -> Options {
    Options { plaintext: true, cluster: vec!["balance = false".to_owned()], ..Options::default() }
}

fn start(brokers: impl Into<Brokers>) -> Result<Cluster> {
    let Brokers(brokers) = brokers.into();
    let cluster = Cluster::start(brokers, &options())?;
    if brokers > 1 {
        cluster.settled()?;
    }
    Ok(cluster)
}

fn connect(broker: &Broker) -> Result<Connection> {
    Connection::plain(broker.plaintext_address())
}

fn leader(cluster: &Cluster) -> Result<usize> {
    let leads = |broker| {
        connect(broker)
            .and_then(|mut to| fetch(&mut to, TOPIC, PartitionIndex(0), Offset(0), WaitMs(0)))
            .is_ok_and(|read| read.code == 0)
    };
    until(TIMEOUT, "the partition has a leader", || cluster.brokers.iter().position(leads))
}

fn create_topic(cluster: &Cluster) -> Result<usize> {
    Operator::of(&cluster.brokers[0])?.create_topic(TOPIC, Partitions(1), &[])?;
    leader(cluster)
}

fn values(cluster: &Cluster) -> Result<Vec<String>> {
    let records = records(&cluster.batches(TOPIC, PartitionIndex(0))?)?;
    Ok(records.iter().map(|(_, value)| String::from_utf8_lossy(value).into_owned()).collect())
}

fn send(
    connection: &mut Connection,
    producer: (i64, i16),
    base_sequence: impl Into<Sequence>,
) -> Result<Option<ResponseError>> {
    let Sequence(base_sequence) = base_sequence.into();
    let (producer_id, producer_epoch) = producer;
    let batch = Batch { producer_id, producer_epoch, base_sequence, ..Batch::of([base_sequence.to_string()]) };
    let response =
        connection.call(&produce_request(TOPIC, PartitionIndex(0), ACKS_ALL, batch.encode().freeze()), PRODUCE)?;
    Ok(ResponseError::try_from_code(produced(&response)?.0))
}

/// Each broker refuses the first batches of two producers. One keeps its connection if that leads to the leader.
#[test]
fn batch_does_not_overtake_a_refused_first_one() -> Result<()> {
    for brokers in [1, 2] {
        let cluster = start(brokers)?;
        let mut producers = Vec::new();
        for (broker, reconnects) in (0..brokers).flat_map(|broker| [(broker, false), (broker, true)]) {
            let mut connection = connect(&cluster.brokers[broker])?;
            let producer = init_producer_id(&mut connection)?;
            assert_eq!(send(&mut connection, producer, Sequence(0))?, Some(ResponseError::UnknownTopicOrPartition));
            producers.push((producer, connection, broker, reconnects));
        }

        let leader = create_topic(&cluster)?;
        for (producer, mut connection, broker, reconnects) in producers {
            if reconnects || broker != leader {
                connection = connect(&cluster.brokers[leader])?;
            }
            for (sequence, error) in [(1, Some(ResponseError::NotLeaderOrFollower)), (0, None), (1, None)] {
                assert_eq!(send(&mut connection, producer, sequence)?, error, "{sequence}, {brokers} brokers");
            }
        }

        assert_eq!(values(&cluster)?, ["0", "1"].repeat(2 * brokers));
    }
    Ok(())
}

fn produce_requests(broker: &Broker) -> Result<u64> {
    let metrics = broker.metrics()?;
    let lines =
        metrics.lines().filter(|line| line.starts_with("lockgate_requests_total{") && line.contains("\"Produce\""));
    Ok(lines.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).sum())
}

/// Something that happens to the broker with this number, which leads the partition.
type Event = (&'static str, fn(&mut Cluster, usize) -> Result<()>);

fn produce_to_recreated_topic(mut cluster: Cluster, events: &[Event]) -> Result<()> {
    create_topic(&cluster)?;
    let clients = ["producer.py", "Producer.java", "franz_go_steps"].map(|name| Client::start(name, &cluster));
    let mut clients = clients.into_iter().collect::<Result<Vec<_>>>()?;
    clients.iter_mut().try_for_each(|client| client.produce("first"))?;

    for (name, event) in events {
        let operator = Operator::of(&cluster.brokers[0])?;
        operator.wait(operator.admin().delete_topics(&[TOPIC]))?.into_values().collect::<Result<(), _>>()?;
        let first_leader = create_topic(&cluster)?;
        event(&mut cluster, first_leader)?;

        let leader = &cluster.brokers[leader(&cluster)?];
        for client in &mut clients {
            let before = produce_requests(leader)?;
            client.produce(name)?;
            let attempts = produce_requests(leader)? - before;
            // Some attempts fail because they have the old topic's id. If it were held up for a minute, librdkafka would
            // need about 600.
            ensure!((1..20).contains(&attempts), "{name}: {} needed {attempts} attempts", client.name);
        }
        assert_eq!(values(&cluster)?, [*name; 3]);
    }
    Ok(())
}

#[test]
fn producers_continue_in_a_recreated_topic_of_a_single_broker() -> Result<()> {
    let restart: Event = ("restarted", |cluster, _| {
        cluster.brokers[0].kill()?;
        cluster.brokers[0].start_again().map(drop)
    });
    produce_to_recreated_topic(start(Brokers(1))?, &[("recreated", |_, _| Ok(())), restart])
}

#[test]
fn producers_continue_in_a_recreated_topic_of_a_cluster() -> Result<()> {
    let moved: Event =
        ("moved", |cluster, _| move_and_wait(&mut cluster.connect(BrokerIndex(0))?, &(TOPIC.to_owned(), 0)));
    // After the move, librdkafka would ignore another leader, whose epoch is lower.
    produce_to_recreated_topic(
        start(Brokers(3))?,
        &[("recreated", |_, _| Ok(())), moved, ("recreated again", |_, _| Ok(()))],
    )
}

/// These clients have seen no move, because librdkafka ignores leaders whose epoch is below that of the deleted topic.
#[test]
fn producers_continue_in_a_recreated_topic_after_a_failover() -> Result<()> {
    let failover: Event = ("failed over", |cluster, leader| {
        cluster.brokers[leader].kill()?;
        cluster.settled_with((leader + 1) % 3, Brokers(2))
    });
    produce_to_recreated_topic(start(Brokers(3))?, &[failover])
}

fn copy_while_stopped(cluster: &mut Cluster, from: &Path, to: &Path) -> Result<()> {
    cluster.brokers[0].stop()?;
    std::fs::remove_dir_all(to)?;
    stdout_of(Command::new("cp").arg("--archive").args([from, to]))?;
    cluster.brokers[0].start_again()?;
    leader(cluster).map(drop)
}

#[derive(Clone, Copy, PartialEq)]
enum RunningClients {
    WithConsumer,
    WithoutConsumer,
}

fn restore_under_running_clients(mut cluster: Cluster, clients: RunningClients) -> Result<()> {
    let has_consumer = clients == RunningClients::WithConsumer;
    let data = cluster.bucket();
    let backup = tempfile::tempdir()?;

    step("back up the empty topic");
    create_topic(&cluster)?;
    copy_while_stopped(&mut cluster, &data, backup.path())?;

    step("write records that the backup lacks");
    let mut survivor = Client::start("producer.py", &cluster)?;
    let mut consumer = has_consumer.then(|| Client::start("Consumer.java", &cluster)).transpose()?;
    for _ in 0..3 {
        survivor.produce("not in the backup")?;
        consumer.iter_mut().try_for_each(|consumer| consumer.step("").map(drop))?;
    }

    step("restore the backup");
    copy_while_stopped(&mut cluster, backup.path(), &data)?;

    step("write with a new and with the old producer");
    let written: Vec<_> = (0..9).map(|number| number.to_string()).collect();
    let mut newcomer = Client::start("producer.py", &cluster)?;
    written[..6].iter().try_for_each(|value| newcomer.produce(value))?;
    written[6..].iter().try_for_each(|value| survivor.produce(value))?;
    assert_eq!(values(&cluster)?, written);
    if let Some(consumer) = &mut consumer {
        assert_eq!(consumer.step("")?, "0", "the consumer goes back to the end of the backup");
    }
    Ok(())
}

#[test]
fn restored_broker_repeats_no_producer_id_or_leader_epoch() -> Result<()> {
    restore_under_running_clients(start(Brokers(1))?, RunningClients::WithConsumer)
}

#[test]
fn restored_cluster_repeats_no_producer_id() -> Result<()> {
    restore_under_running_clients(Cluster::of_folder(Brokers(1), |_| options())?, RunningClients::WithoutConsumer)
}
