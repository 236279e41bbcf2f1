//! DescribeConfigs: the value of each config, its source, and the values that it overrides.

use std::collections::{BTreeMap, HashSet};

use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use kafka_protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse};
use kafka_protocol::protocol::StrBytes;
use lockgate_auth::{AuthorizationError, AuthorizedRequest};
use lockgate_catalog::group_config::{self, DESCRIBED_IF_SET, GROUP_CONFIGS};
use lockgate_catalog::topic_config::{
    ConfigDefinition, ConfigSource, ConfigType, TOPIC_CONFIGS, TopicDefaults, acknowledge, effective_configs,
    min_insync,
};
use lockgate_catalog::{CatalogImage, share_config, streams_config};
use lockgate_config::Config;
use lockgate_config::kafka_configs;
use lockgate_config::kafka_configs::FixedConfig;
use lockgate_services::configs::{ConfigsError, Resource, find_resource};
use lockgate_services::{Services, acknowledgement};

use crate::{RequestContext, RequestHandler};

impl RequestHandler for DescribeConfigsRequest {
    async fn handle(
        services: &Services,
        _: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> DescribeConfigsResponse {
        let AuthorizedRequest { request, denied, .. } = request;
        let mut results: Vec<_> = denied
            .into_iter()
            .map(|denied| {
                resource_error(denied.resource_type, denied.resource_name, (denied.error, denied.error.to_string()))
            })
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

            let described =
                describe_resource(&image, &services.config, services.cluster.membership.id(), &resource, options);
            results.push(match described {
                Ok(configs) => DescribeConfigsResult::default()
                    .with_resource_type(resource.resource_type)
                    .with_resource_name(resource.resource_name)
                    .with_error_message(None)
                    .with_configs(configs),
                Err(error) => resource_error(resource.resource_type, resource.resource_name, error),
            });
        }
        DescribeConfigsResponse::default().with_results(results)
    }

    fn refuse(refusal: AuthorizationError, request: &Self, _: &RequestContext) -> DescribeConfigsResponse {
        let refused = request.resources.iter().map(|resource| {
            resource_error(resource.resource_type, resource.resource_name.clone(), (refusal.0, refusal.0.to_string()))
        });
        DescribeConfigsResponse::default().with_results(refused.collect())
    }
}

/// What the request asks for in addition to values.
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
    requested: &DescribeConfigsResource,
    options: DescribeOptions,
) -> Result<Vec<DescribeConfigsResourceResult>, ConfigsError> {
    let keys = requested.configuration_keys.as_deref().filter(|keys| !keys.is_empty());
    let is_requested = |name: &str| keys.is_none_or(|keys| keys.iter().any(|key| &**key == name));

    let file = acknowledgement::file_defaults(config);
    let defaults = image.config_defaults(&file);

    // Dynamic broker configs are the defaults of topics and streams groups. Fixed ones are settings of the config file.
    let streams_configs = streams_config::definitions().filter(|known| is_described(known, None, image));
    let dynamic = TOPIC_CONFIGS
        .iter()
        .chain(streams_configs)
        .filter(|known| is_requested(known.broker_name) && !known.broker_name.is_empty());
    let finish = |described: ConfigDescription| described.into_masked_result(config, image, options);

    Ok(match find_resource(image, node_id, requested.resource_type, &requested.resource_name)? {
        Resource::Topic(topic) => {
            let known = effective_configs(&topic.configs, &defaults)
                .map(|effective| effective.config)
                .filter(|known| is_requested(known.name));
            let own = Some(&topic.configs);
            known.map(|known| finish(describe_own_config(own, ConfigSource::Topic, known, &defaults))).collect()
        }
        Resource::Broker => {
            // In a cluster, the controller assigns the id.
            let config = &Config { node_id, ..config.clone() };
            let fixed = kafka_configs::fixed(config).filter(|fixed| is_requested(fixed.name));
            let fixed = fixed.map(|fixed| describe_setting(fixed, image).into_result(options));
            fixed.chain(dynamic.map(|known| finish(describe_broker_config(known, &defaults)))).collect()
        }
        Resource::BrokerDefaults => {
            let set = dynamic.filter(|known| image.broker_configs.contains_key(known.broker_name));
            let settings = kafka_configs::fixed(config)
                .filter(|fixed| is_requested(fixed.name) && image.broker_configs.contains_key(fixed.name))
                .map(|fixed| describe_setting(fixed, image));
            settings.chain(set.map(|known| describe_broker_config(known, &defaults))).map(finish).collect()
        }
        Resource::Group(group) => {
            let file = group_config::from_file(config.groups.consumer_times(), &config.share_groups);
            let defaults = image.config_defaults(&file);
            let own = image.group_configs.get(&group);
            GROUP_CONFIGS
                .iter()
                .filter(|known| is_requested(known.name) && is_described(known, own, image))
                .map(|known| describe_own_config(own, ConfigSource::Group, known, &defaults).into_result(options))
                .collect()
        }
    })
}

/// Some configs are described only if the group or the brokers have a value for them.
fn is_described(known: &ConfigDefinition, own: Option<&BTreeMap<String, String>>, image: &CatalogImage) -> bool {
    !DESCRIBED_IF_SET.contains(&known.name)
        || own.is_some_and(|own| own.contains_key(known.name))
        || image.broker_configs.contains_key(known.broker_name)
}

/// A config with the values of all its sources, the one in effect first.
struct ConfigDescription {
    name: &'static str,
    kind: ConfigType,
    doc: &'static str,
    read_only: bool,
    values: Vec<Synonym>,
}

/// The value of a config in one source.
struct Synonym {
    source: ConfigSource,
    /// The config's name in that source.
    name: &'static str,
    value: String,
}

/// A config of a topic or group. Its own value overrides the broker's.
fn describe_own_config(
    own: Option<&BTreeMap<String, String>>,
    source: ConfigSource,
    known: &'static ConfigDefinition,
    defaults: &TopicDefaults,
) -> ConfigDescription {
    let mut values = Vec::new();
    if let Some(value) = own.and_then(|own| own.get(known.name)) {
        values.push(Synonym { source, name: known.name, value: value.clone() });
    }

    let broker_name = if known.name == acknowledge::NAME {
        acknowledgement::SETTING
    } else if known.broker_name.is_empty() {
        known.name
    } else {
        known.broker_name
    };
    for (source, value) in defaults.values_of(known) {
        values.push(Synonym { source, name: broker_name, value: value.to_owned() });
    }

    ConfigDescription { name: known.name, kind: known.kind, doc: known.doc, read_only: false, values }
}

fn describe_broker_config(known: &'static ConfigDefinition, defaults: &TopicDefaults) -> ConfigDescription {
    let values = defaults
        .values_of(known)
        .map(|(source, value)| Synonym { source, name: known.broker_name, value: value.to_owned() })
        .collect();
    ConfigDescription { name: known.broker_name, kind: known.kind, doc: known.doc, read_only: false, values }
}

fn describe_setting(fixed: FixedConfig, image: &CatalogImage) -> ConfigDescription {
    let mut values = Vec::new();
    if let Some(value) = image.broker_configs.get(fixed.name) {
        values.push(Synonym { source: ConfigSource::DynamicDefaultBroker, name: fixed.name, value: value.clone() });
    }
    if fixed.value != fixed.default {
        values.push(Synonym { source: ConfigSource::StaticBroker, name: fixed.name, value: fixed.value });
    }
    values.push(Synonym { source: ConfigSource::Default, name: fixed.name, value: fixed.default });

    let read_only = share_config::find_broker_config(fixed.name).is_none();
    ConfigDescription { name: fixed.name, kind: fixed.kind, doc: fixed.doc, read_only, values }
}

impl ConfigDescription {
    /// Masks `min.insync.replicas` where that applies. The configured value then follows as the second synonym.
    fn into_masked_result(
        mut self,
        config: &Config,
        image: &CatalogImage,
        options: DescribeOptions,
    ) -> DescribeConfigsResourceResult {
        let Some(effective) = self.values.first_mut() else { return self.into_result(options) };
        if !min_insync::is_masked(self.name, &effective.value, config.mask_min_insync_replicas, image) {
            return self.into_result(options);
        }

        let value = std::mem::replace(&mut effective.value, min_insync::MASKED_VALUE.to_owned());
        let configured = Synonym { source: effective.source, name: min_insync::CONFIGURED_SYNONYM, value };
        self.values.insert(1, configured);
        // Send this config's synonyms even if the request did not ask for them. A client that wants the configured value would
        // otherwise have to ask for the synonyms of all configs, which doubles the response.
        self.into_result(DescribeOptions { synonyms: true, ..options })
    }

    fn into_result(self, options: DescribeOptions) -> DescribeConfigsResourceResult {
        let effective = self.values.first();
        let source = effective.map_or(ConfigSource::Default, |effective| effective.source);
        let value = effective.map(|effective| StrBytes::from_string(effective.value.clone()));

        let synonyms = self.values.into_iter().map(|Synonym { source, name, value }| {
            DescribeConfigsSynonym::default()
                .with_name(StrBytes::from_static_str(name))
                .with_value(Some(StrBytes::from_string(value)))
                .with_source(source as i8)
        });
        let synonyms = if options.synonyms { synonyms.collect() } else { Vec::new() };

        DescribeConfigsResourceResult::default()
            .with_name(StrBytes::from_static_str(self.name))
            .with_value(value)
            .with_read_only(self.read_only)
            .with_config_source(source as i8)
            .with_is_sensitive(false)
            .with_synonyms(synonyms)
            .with_config_type(self.kind as i8)
            .with_documentation(options.documentation.then(|| StrBytes::from_static_str(self.doc)))
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::ResponseError;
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
            let describe = |mask_min_insync_replicas| {
                let config = Config { mask_min_insync_replicas, ..Config::default() };
                let options = DescribeOptions { synonyms: false, documentation: false };
                describe_resource(&image, &config, 1, &requested, options).expect("it exists").remove(0)
            };
            let masked = describe(Some(true));
            assert_eq!((masked.value.as_deref(), masked.config_source), (Some("1"), 3));
            let synonyms: Vec<_> = masked.synonyms.iter().map(|item| (&*item.name, item.value.as_deref())).collect();
            assert_eq!(synonyms[..2], [(name, Some("1")), ("configured.min.insync.replicas", Some("2"))]);
            let unmasked = describe(None);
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
