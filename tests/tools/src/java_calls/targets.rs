//! Brokers of both kinds with the same settings. Each function passes on the settings of the Java program.

use anyhow::{Context, Result};
use lockgate_harness::broker::Options;
use lockgate_harness::cluster::Cluster;
use lockgate_harness::kafka::{Kafka, KafkaNode, KafkaOptions};

/// Members learn of a new assignment with their next heartbeat.
const HEARTBEAT_MS: u32 = 500;

pub(super) fn with_kafka<T>(brokers: usize, play: impl FnOnce(&str) -> Result<T>) -> Result<T> {
    let folder = tempfile::tempdir()?;
    let first = KafkaNode::first(folder.path())?;
    let start = |id: usize| {
        let mut properties = vec![
            "auto.create.topics.enable=false".to_owned(),
            "group.initial.rebalance.delay.ms=0".to_owned(),
            "share.coordinator.state.topic.num.partitions=3".to_owned(),
            // Lockgate shows one replica of each partition.
            "default.replication.factor=1".to_owned(),
        ];
        for name in ["consumer", "consumer.min", "share", "share.min"] {
            properties.push(format!("group.{name}.heartbeat.interval.ms={HEARTBEAT_MS}"));
        }
        let node = (brokers > 1).then(|| KafkaNode { id, ..first.clone() });
        properties.extend(node.is_some().then(|| format!("broker.rack=zone-{id}")));
        Kafka::start_quickly(&KafkaOptions { properties, node, ..KafkaOptions::default() })
    };
    let nodes = (1..=brokers).map(start).collect::<Result<Vec<_>>>()?;
    let plaintext = nodes[0].plaintext_address();
    let users = nodes[0].sasl_address();
    play(&format!(
        "brokers={brokers}\nplaintext={plaintext}\nbootstrap.servers={users}\nsecurity.protocol=SASL_PLAINTEXT\n"
    ))
    .with_context(|| nodes[0].log_tail())
}

pub(super) fn with_lockgate<T>(brokers: usize, play: impl FnOnce(&str) -> Result<T>) -> Result<T> {
    let options = Options {
        plaintext: true,
        real_timing: true,
        groups: vec![format!("initial_rebalance_delay_ms = 0\nconsumer_heartbeat_interval_ms = {HEARTBEAT_MS}")],
        tables: vec![format!(
            "[share_groups]\nheartbeat_interval_ms = {HEARTBEAT_MS}\nmin_heartbeat_interval_ms = {HEARTBEAT_MS}"
        )],
        ..Options::default()
    };
    let cluster = Cluster::start(brokers, &options)?;
    if brokers > 1 {
        cluster.settled()?;
    }
    let first = &cluster.brokers[0];
    play(&format!(
        "brokers={brokers}\nplaintext={}\nbootstrap.servers={}\nsecurity.protocol=SASL_SSL\n\
         ssl.truststore.type=PEM\nssl.truststore.location={}\n",
        first.plaintext_address(),
        cluster.bootstrap(),
        first.ca_path().display()
    ))
    .with_context(|| cluster.log_tails())
}
