//! The configs of the source's topics.

use std::collections::BTreeMap;

use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse};

use super::{Api, Result, Source, SourceError};

const DESCRIBE_CONFIGS: Api = Api::new("DescribeConfigs", 1, 4);
const TOPIC_RESOURCE: i8 = 2;
/// Kafka's `DYNAMIC_TOPIC_CONFIG`.
const SET_ON_TOPIC: i8 = 1;
const TOPICS_PER_REQUEST: usize = 100;
/// The largest size of the names and values of one topic's configs (bytes).
/// Kafka's have about 1 KiB, and callers keep those of all topics.
const MAX_CONFIG_BYTES: usize = 64 << 10;
const MAX_CONFIGS: usize = 500;

/// The effective value of a config.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceConfig {
    pub value: String,
    /// Whether the topic sets the value. Otherwise it is a default of the source's brokers.
    pub is_set_on_topic: bool,
}

impl Source {
    /// One result for each topic, in the same order. Configs without a value are left out.
    pub async fn topic_configs(&self, topics: &[String]) -> Vec<Result<BTreeMap<String, SourceConfig>>> {
        let mut results = Vec::new();
        for names in topics.chunks(TOPICS_PER_REQUEST) {
            let resources = names.iter().map(|name| {
                DescribeConfigsResource::default()
                    .with_resource_type(TOPIC_RESOURCE)
                    .with_resource_name(name.clone().into())
                    .with_configuration_keys(None)
            });
            let request = DescribeConfigsRequest::default().with_resources(resources.collect());

            let connection = &self.shared.any_broker;
            match connection.call(DESCRIBE_CONFIGS, &request).await {
                Ok(response) => {
                    results.extend(names.iter().map(|name| configs_of(connection.server(), &response, name)))
                }
                Err(error) => {
                    // A failed request also fails all the topics that were not asked for yet.
                    results.resize(topics.len(), Err(error));
                    break;
                }
            }
        }
        results
    }
}

pub(super) fn configs_of(
    server: &str,
    response: &DescribeConfigsResponse,
    topic: &str,
) -> Result<BTreeMap<String, SourceConfig>> {
    let Some(result) = response.results.iter().find(|result| result.resource_name.as_str() == topic) else {
        return Err(SourceError::malformed(server, &format!("DescribeConfigs lacks the topic {topic}")));
    };
    SourceError::check_code(result.error_code, || format!("DescribeConfigs for {topic}"))?;

    // Lists of throttled replicas grow with the partitions during a reassignment, and mean nothing here.
    let configs = result.configs.iter().filter(|config| !config.name.ends_with(".throttled.replicas"));
    let configs = configs.filter_map(|config| Some((config, config.value.as_ref()?)));
    let bytes: usize = configs.clone().map(|(config, value)| config.name.len() + value.len()).sum();
    if bytes > MAX_CONFIG_BYTES || result.configs.len() > MAX_CONFIGS {
        return Err(SourceError::malformed(server, &format!("the configs of {topic} are too many or too long")));
    }

    let configs = configs.map(|(config, value)| {
        let is_set_on_topic = config.config_source == SET_ON_TOPIC;
        (config.name.to_string(), SourceConfig { value: value.to_string(), is_set_on_topic })
    });
    Ok(configs.collect())
}
