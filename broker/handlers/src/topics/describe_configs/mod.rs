//! DescribeConfigs: the value of each config, its source, and the values that it overrides.
//!
//! Kafka calls the values of one config in its different sources *synonyms*. A broker's configs are the
//! defaults of topics and streams groups, and the [fixed ones](kafka_configs).

mod description;

use std::collections::{BTreeMap, HashSet};

use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use kafka_protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse};
use kafka_protocol::protocol::StrBytes;
use lockgate_auth::{AuthorizationError, AuthorizedRequest};
use lockgate_catalog::group_config::{self, DESCRIBED_IF_SET, GROUP_CONFIGS};
use lockgate_catalog::topic_config::{ConfigDefinition, ConfigSource, TOPIC_CONFIGS, TopicDefaults, effective_configs};
use lockgate_catalog::{CatalogImage, Topic, streams_config};
use lockgate_config::Config;
use lockgate_config::kafka_configs;
use lockgate_services::configs::{ConfigsError, Resource, find_resource};
use lockgate_services::{Services, acknowledgement};

use self::description::{ConfigDescription, describe_broker_config, describe_own_config, describe_setting};
use crate::{RequestContext, RequestHandler};

/// The memory of a built-in default value, which is a number or a word.
pub(super) const DEFAULT_VALUE_BYTES: usize = 16;
const MAX_BROKER_CONFIGS: usize = 200;

impl RequestHandler for DescribeConfigsRequest {
    async fn handle(
        services: &Services,
        _: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> DescribeConfigsResponse {
        let AuthorizedRequest { request, denied, .. } = request;
        let mut results: Vec<_> = denied
            .into_iter()
            .map(|denied| resource_error(denied.resource_type, denied.resource_name, (denied.error, denied.message)))
            .collect();

        let image = services.cluster.catalog.image();
        let options =
            DescribeOptions { synonyms: request.include_synonyms, documentation: request.include_documentation };
        let mut seen = HashSet::new();
        for resource in request.resources {
            let is_first_mention = seen.insert((resource.resource_type, resource.resource_name.clone()));
            if !is_first_mention {
                continue;
            }

            let description =
                describe_resource(&image, &services.config, services.cluster.membership.id(), &resource, options);
            results.push(match description {
                Ok(mut configs) => {
                    // Spare capacity would nearly double the answer.
                    configs.shrink_to_fit();
                    DescribeConfigsResult::default()
                        .with_resource_type(resource.resource_type)
                        .with_resource_name(resource.resource_name)
                        .with_error_message(None)
                        .with_configs(configs)
                }
                Err(error) => resource_error(resource.resource_type, resource.resource_name, error),
            });
        }
        DescribeConfigsResponse::default().with_results(results)
    }

    fn answer_bytes(services: &Services, _: &RequestContext, request: &AuthorizedRequest<Self>) -> usize {
        let AuthorizedRequest { request, access, .. } = request;
        let image = access.image();
        let node_id = services.cluster.membership.id();
        let synonym_bytes = if request.include_synonyms { size_of::<DescribeConfigsSynonym>() } else { 0 };
        let config_bytes = size_of::<DescribeConfigsResourceResult>() + synonym_bytes + 2 * DEFAULT_VALUE_BYTES;
        // A value that was set is the one in effect, and also one of the synonyms.
        let copies = if request.include_synonyms { 2 } else { 1 };
        let set_bytes =
            |configs: &BTreeMap<String, String>| copies * values_bytes(configs) + configs.len() * synonym_bytes;
        let defaults_bytes = set_bytes(&image.broker_configs) + set_bytes(&services.config.topic_defaults);

        let mut bytes = 0;
        let mut seen = HashSet::new();
        for resource in &request.resources {
            let (configs, own_configs) =
                match find_resource(image, node_id, resource.resource_type, &resource.resource_name) {
                    Ok(Resource::Topic(topic)) => (TOPIC_CONFIGS.len(), set_bytes(&topic.configs)),
                    Ok(Resource::Group(group)) => {
                        (GROUP_CONFIGS.len(), image.group_configs.get(&group).map_or(0, set_bytes))
                    }
                    Ok(Resource::Broker | Resource::BrokerDefaults) => (MAX_BROKER_CONFIGS, 0),
                    Err(_) => continue,
                };
            if !seen.insert((resource.resource_type, &resource.resource_name)) {
                continue;
            }

            let requested_configs = requested_keys(resource).map_or(configs, |keys| keys.len().min(configs));
            bytes += requested_configs * config_bytes + own_configs + defaults_bytes;
        }
        bytes
    }

    fn refuse(refusal: AuthorizationError, request: &Self, _: &RequestContext) -> DescribeConfigsResponse {
        let results = request.resources.iter().map(|resource| {
            resource_error(resource.resource_type, resource.resource_name.clone(), (refusal.0, refusal.0.to_string()))
        });
        DescribeConfigsResponse::default().with_results(results.collect())
    }
}

/// The length of all values together.
pub(super) fn values_bytes(configs: &BTreeMap<String, String>) -> usize {
    configs.values().map(String::len).sum()
}

/// The names of the requested configs. An empty list asks for all configs, as does a missing list.
fn requested_keys(resource: &DescribeConfigsResource) -> Option<&[StrBytes]> {
    resource.configuration_keys.as_deref().filter(|keys| !keys.is_empty())
}

#[derive(Clone, Copy)]
struct DescribeOptions {
    synonyms: bool,
    documentation: bool,
}

fn resource_error(resource_type: i8, name: StrBytes, (error, message): ConfigsError) -> DescribeConfigsResult {
    DescribeConfigsResult::default()
        .with_resource_type(resource_type)
        .with_resource_name(name)
        .with_error_code(error.code())
        .with_error_message(Some(message.into()))
}

fn describe_resource(
    image: &CatalogImage,
    config: &Config,
    node_id: i32,
    resource: &DescribeConfigsResource,
    options: DescribeOptions,
) -> Result<Vec<DescribeConfigsResourceResult>, ConfigsError> {
    let keys = requested_keys(resource);
    let file_defaults = acknowledgement::file_defaults(config);
    let defaults = image.config_defaults(&file_defaults);
    let describer = Describer { image, config, defaults, keys, options };

    Ok(match find_resource(image, node_id, resource.resource_type, &resource.resource_name)? {
        Resource::Topic(topic) => describer.topic(&topic),
        Resource::Broker => describer.broker(node_id),
        Resource::BrokerDefaults => describer.broker_defaults(),
        Resource::Group(group) => describer.group(&group),
    })
}

struct Describer<'a> {
    image: &'a CatalogImage,
    config: &'a Config,
    defaults: TopicDefaults<'a>,
    /// The names of the requested configs, or `None` for all.
    keys: Option<&'a [StrBytes]>,
    options: DescribeOptions,
}

impl Describer<'_> {
    fn topic(&self, topic: &Topic) -> Vec<DescribeConfigsResourceResult> {
        effective_configs(&topic.configs, &self.defaults)
            .map(|effective| effective.config)
            .filter(|definition| self.is_requested(definition.name))
            .map(|definition| {
                describe_own_config(Some(&topic.configs), ConfigSource::Topic, definition, &self.defaults)
            })
            .map(|description| self.masked_result(description))
            .collect()
    }

    fn broker(&self, node_id: i32) -> Vec<DescribeConfigsResourceResult> {
        // In a cluster the controller assigns the broker's id, so show that one instead of the config file's.
        let config = Config { node_id, ..self.config.clone() };
        let fixed_configs = kafka_configs::fixed(&config)
            .filter(|setting| self.is_requested(setting.name))
            .map(|setting| describe_setting(setting, self.image).into_result(self.options));
        let dynamic_configs = self
            .dynamic_definitions()
            .map(|definition| self.masked_result(describe_broker_config(definition, &self.defaults)));
        fixed_configs.chain(dynamic_configs).collect()
    }

    /// Describes only the configs that have a cluster-wide value in the catalog.
    fn broker_defaults(&self) -> Vec<DescribeConfigsResourceResult> {
        let catalog_values = &self.image.broker_configs;
        let fixed_configs = kafka_configs::fixed(self.config)
            .filter(|setting| self.is_requested(setting.name) && catalog_values.contains_key(setting.name))
            .map(|setting| describe_setting(setting, self.image));
        let dynamic_configs = self
            .dynamic_definitions()
            .filter(|definition| catalog_values.contains_key(definition.broker_name))
            .map(|definition| describe_broker_config(definition, &self.defaults));
        fixed_configs.chain(dynamic_configs).map(|description| self.masked_result(description)).collect()
    }

    fn group(&self, group: &str) -> Vec<DescribeConfigsResourceResult> {
        let file_defaults = group_config::from_file(self.config.groups.consumer_times(), &self.config.share_groups);
        let defaults = self.image.config_defaults(&file_defaults);
        let own_configs = self.image.group_configs.get(group);
        GROUP_CONFIGS
            .iter()
            .filter(|definition| {
                self.is_requested(definition.name) && is_described(definition, own_configs, self.image)
            })
            .map(|definition| describe_own_config(own_configs, ConfigSource::Group, definition, &defaults))
            .map(|description| description.into_result(self.options))
            .collect()
    }

    /// The requested dynamic broker configs. A definition with an empty `broker_name` has no broker config.
    fn dynamic_definitions(&self) -> impl Iterator<Item = &'static ConfigDefinition> {
        let streams_configs =
            streams_config::definitions().filter(move |definition| is_described_for_brokers(definition, self.image));
        TOPIC_CONFIGS
            .iter()
            .chain(streams_configs)
            .filter(|definition| self.is_requested(definition.broker_name) && !definition.broker_name.is_empty())
    }

    fn is_requested(&self, name: &str) -> bool {
        self.keys.is_none_or(|keys| keys.iter().any(|key| key.as_str() == name))
    }

    fn masked_result(&self, description: ConfigDescription) -> DescribeConfigsResourceResult {
        description.into_masked_result(self.config, self.options)
    }
}

/// Whether a config appears in the description of a group. One that the group has set itself always does.
fn is_described(
    definition: &ConfigDefinition,
    own_configs: Option<&BTreeMap<String, String>>,
    image: &CatalogImage,
) -> bool {
    let is_set_by_group = own_configs.is_some_and(|own_configs| own_configs.contains_key(definition.name));
    is_set_by_group || is_described_for_brokers(definition, image)
}

/// Whether a config appears regardless of any group. Those in [`DESCRIBED_IF_SET`] do so only if they have a cluster-wide value.
fn is_described_for_brokers(definition: &ConfigDefinition, image: &CatalogImage) -> bool {
    if DESCRIBED_IF_SET.contains(&definition.name) {
        image.broker_configs.contains_key(definition.broker_name)
    } else {
        true
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::ResponseError;
    use lockgate_catalog::topic_config::ConfigType;
    use lockgate_catalog::{CatalogRecord, Topic, TopicName};

    use super::*;

    fn image() -> CatalogImage {
        let mut image = CatalogImage::default();
        image.apply(&CatalogRecord::Topic(Topic {
            id: uuid::Uuid::from_u128(1),
            name: TopicName::parse("orders").expect("a valid name"),
            partitions: 1,
            replication_factor: 1,
            configs: BTreeMap::from([("retention.ms".to_owned(), "1000".to_owned())]),
            shards: Vec::new(),
            holder: None,
            mirror: None,
        }));
        let group = "payments".to_owned();
        let name = "consumer.session.timeout.ms".to_owned();
        image.apply(&CatalogRecord::GroupConfig { group, name, value: Some("60000".to_owned()) });
        let name = "log.retention.ms".to_owned();
        image.apply(&CatalogRecord::BrokerConfig { name, value: Some("2000".to_owned()) });
        image
    }

    fn describe(
        kind: i8,
        name: &str,
        keys: &[&'static str],
    ) -> Result<Vec<DescribeConfigsResourceResult>, ConfigsError> {
        let requested = DescribeConfigsResource::default()
            .with_resource_type(kind)
            .with_resource_name(StrBytes::from_string(name.to_owned()))
            .with_configuration_keys(Some(keys.iter().map(|key| StrBytes::from_static_str(key)).collect()));
        let mut config = Config::default();
        config.topic_defaults.insert("retention.ms".to_owned(), "3000".to_owned());
        describe_resource(
            &image(),
            &config,
            config.node_id,
            &requested,
            DescribeOptions { synonyms: true, documentation: true },
        )
    }

    #[test]
    fn topic_config_has_broker_values_as_synonyms() {
        let configs = describe(2, "orders", &["retention.ms"]).expect("the topic exists");
        assert_eq!(configs.len(), 1);
        assert_eq!((configs[0].value.as_deref(), configs[0].config_source), (Some("1000"), 1));
        let synonyms: Vec<_> = configs[0]
            .synonyms
            .iter()
            .map(|item| (&*item.name, item.value.as_deref().unwrap_or(""), item.source))
            .collect();
        let expected = [
            ("retention.ms", "1000", 1),
            ("log.retention.ms", "2000", 3),
            ("log.retention.ms", "3000", 4),
            ("log.retention.ms", "604800000", 5),
        ];
        assert_eq!(synonyms, expected);
        assert!(configs[0].documentation.is_some());
        assert_eq!(configs[0].config_type, ConfigType::Long as i8);
        assert_eq!(describe(2, "orders", &[]).expect("the topic exists").len(), 28);
    }

    #[test]
    fn masked_min_insync_replicas_is_1_and_has_the_configured_value_as_synonym() {
        let mut image = image();
        let name = "min.insync.replicas";
        image.apply(&CatalogRecord::BrokerConfig { name: name.to_owned(), value: Some("2".to_owned()) });
        for (kind, resource) in [(2, "orders"), (4, "1"), (4, "")] {
            let requested = DescribeConfigsResource::default()
                .with_resource_type(kind)
                .with_resource_name(StrBytes::from_static_str(resource))
                .with_configuration_keys(Some(vec![StrBytes::from_static_str(name)]));
            let describe = |config: Config| {
                let options = DescribeOptions { synonyms: false, documentation: false };
                describe_resource(&image, &config, 1, &requested, options).expect("it exists").remove(0)
            };
            let masked = describe(Config::default());
            assert_eq!((masked.value.as_deref(), masked.config_source), (Some("1"), 3));
            let synonyms: Vec<_> = masked.synonyms.iter().map(|item| (&*item.name, item.value.as_deref())).collect();
            assert_eq!(synonyms[..2], [(name, Some("1")), ("configured.min.insync.replicas", Some("2"))]);
            let unmasked = describe(Config { mask_min_insync_replicas: false, ..Config::default() });
            assert_eq!((unmasked.value.as_deref(), unmasked.synonyms.len()), (Some("2"), 0));
        }
    }

    #[test]
    fn broker_configs_have_fixed_and_dynamic_ones() {
        let configs = describe(4, "1", &[]).expect("this broker");
        let find = |name: &str| configs.iter().find(|config| &*config.name == name).expect("a broker config");
        assert!(find("node.id").read_only);
        assert_eq!((find("log.retention.ms").read_only, find("log.retention.ms").config_source), (false, 3));
        let defaults = describe(4, "", &[]).expect("the defaults of all brokers");
        assert_eq!(defaults.iter().map(|config| &*config.name).collect::<Vec<_>>(), ["log.retention.ms"]);
    }

    #[test]
    fn group_config_overrides_broker_config() {
        let values = |group| -> Vec<_> {
            let configs = describe(32, group, &[]).expect("any group can have configs");
            configs
                .iter()
                .filter(|item| item.name.starts_with("consumer."))
                .map(|item| (item.name.to_string(), item.value.as_deref().map(str::to_owned), item.config_source))
                .collect()
        };
        let value = |name: &str, value: &str, source| (name.to_owned(), Some(value.to_owned()), source);
        let interval = value("consumer.heartbeat.interval.ms", "5000", 5);
        assert_eq!(values("payments"), [interval.clone(), value("consumer.session.timeout.ms", "60000", 8)]);
        assert_eq!(values("orders"), [interval, value("consumer.session.timeout.ms", "45000", 5)]);
    }

    #[test]
    fn unknown_resources_are_refused() {
        for (kind, name, error) in [
            (2, "nothing", ResponseError::UnknownTopicOrPartition),
            (2, "a b", ResponseError::InvalidTopicException),
            (4, "2", ResponseError::InvalidRequest),
            (4, "one", ResponseError::InvalidRequest),
            (8, "1", ResponseError::InvalidRequest),
            (32, "", ResponseError::InvalidRequest),
        ] {
            assert_eq!(describe(kind, name, &[]).expect_err("resource not found").0, error, "{kind} {name}");
        }
    }
}
