//! Apache Kafka for comparisons.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use lockgate_client::admin::{AlterMode, NewTopic};
use lockgate_harness::kafka::{Kafka, KafkaNode, KafkaOptions};
use lockgate_harness::operator::Operator;
use lockgate_harness::until;

/// The name of this side in the figures.
pub(super) const KAFKA: &str = "Apache Kafka";
/// The heap that Kafka's own start script sets.
pub(super) const HEAP: &str = "1G";
const REPLICAS: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn start_single_kafka() -> Result<Kafka> {
    Kafka::start(&KafkaOptions { heap: HEAP, ..KafkaOptions::default() })
}

/// Three nodes of Apache Kafka with these lines in `server.properties`, and a topic that has three replicas.
pub(super) fn start_kafka(folder: &Path, properties: &[&str], name: &str, partitions: i32) -> Result<Vec<Kafka>> {
    let settings = KafkaNodes::new(folder)?;
    let properties = properties.iter().map(ToString::to_string).collect();
    let options = KafkaOptions { heap: HEAP, properties, ..KafkaOptions::default() };
    let nodes = (1..=REPLICAS).map(|id| settings.start(id, options.clone())).collect::<Result<Vec<_>>>()?;

    create_kafka_topic(&nodes[0], name, partitions)?;
    Ok(nodes)
}

/// What the nodes of one cluster of Apache Kafka have in common.
pub(super) struct KafkaNodes(KafkaNode);

impl KafkaNodes {
    pub(super) fn new(folder: &Path) -> Result<Self> {
        KafkaNode::first(folder).map(Self)
    }

    /// Starts the node with this id. Node 1 has to be started first.
    pub(super) fn start(&self, id: usize, options: KafkaOptions) -> Result<Kafka> {
        Kafka::start(&KafkaOptions { node: Some(KafkaNode { id, ..self.0.clone() }), ..options })
    }
}

/// Creates a topic with three replicas.
pub(super) fn create_kafka_topic(node: &Kafka, name: &str, partitions: i32) -> Result<()> {
    create_kafka_topic_with(node, name, partitions, &[])
}

pub(super) fn create_kafka_topic_with(
    node: &Kafka,
    name: &str,
    partitions: i32,
    configs: &[(&str, &str)],
) -> Result<()> {
    let operator = Operator::plain(node.plaintext_address())?;
    let topic = [NewTopic {
        name: name.to_owned(),
        partitions: Some(partitions),
        replication_factor: Some(REPLICAS as i16),
        configs: configs.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect(),
    }];
    until(TIMEOUT, "the topic is created", || {
        operator.wait(operator.admin().create_topics(&topic, AlterMode::Apply)).ok()?.remove(name)?.ok()
    })?;
    Ok(())
}
