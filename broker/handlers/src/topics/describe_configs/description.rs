//! One config with its values from all sources, and its entry in the response.

use std::collections::BTreeMap;

use kafka_protocol::messages::describe_configs_response::{DescribeConfigsResourceResult, DescribeConfigsSynonym};
use kafka_protocol::protocol::StrBytes;
use lockgate_catalog::topic_config::{ConfigDefinition, ConfigSource, ConfigType, TopicDefaults, acknowledge};
use lockgate_catalog::{CatalogImage, share_config};
use lockgate_config::Config;
use lockgate_config::kafka_configs::FixedConfig;
use lockgate_services::acknowledgement;

use super::DescribeOptions;
use crate::topics::min_insync;

/// A config with the values of all its sources, the one in effect first.
pub(super) struct ConfigDescription {
    name: &'static str,
    kind: ConfigType,
    doc: &'static str,
    read_only: bool,
    values: Vec<Synonym>,
}

struct Synonym {
    source: ConfigSource,
    /// The config's name in that source.
    name: &'static str,
    value: String,
}

/// Describes a config of a topic or group. `own_configs` are the values set on that topic or group, which override the broker's.
pub(super) fn describe_own_config(
    own_configs: Option<&BTreeMap<String, String>>,
    source: ConfigSource,
    definition: &'static ConfigDefinition,
    defaults: &TopicDefaults,
) -> ConfigDescription {
    let mut values = Vec::new();
    if let Some(value) = own_configs.and_then(|own_configs| own_configs.get(definition.name)) {
        values.push(Synonym { source, name: definition.name, value: value.clone() });
    }

    // The name under which the broker's defaults are listed.
    let broker_name = if definition.name == acknowledge::NAME {
        // This config's default is a setting of the config file.
        acknowledgement::SETTING
    } else if definition.broker_name.is_empty() {
        // There is no corresponding broker config.
        definition.name
    } else {
        definition.broker_name
    };
    for (source, value) in defaults.values_of(definition) {
        values.push(Synonym { source, name: broker_name, value: value.to_owned() });
    }

    ConfigDescription { name: definition.name, kind: definition.kind, doc: definition.doc, read_only: false, values }
}

pub(super) fn describe_broker_config(
    definition: &'static ConfigDefinition,
    defaults: &TopicDefaults,
) -> ConfigDescription {
    let values = defaults
        .values_of(definition)
        .map(|(source, value)| Synonym { source, name: definition.broker_name, value: value.to_owned() })
        .collect();
    ConfigDescription {
        name: definition.broker_name,
        kind: definition.kind,
        doc: definition.doc,
        read_only: false,
        values,
    }
}

/// Describes a fixed broker config: its cluster-wide value if it has one, then the config file's value, then the default.
pub(super) fn describe_setting(setting: FixedConfig, image: &CatalogImage) -> ConfigDescription {
    let mut values = Vec::new();
    if let Some(value) = image.broker_configs.get(setting.name) {
        values.push(Synonym { source: ConfigSource::DynamicDefaultBroker, name: setting.name, value: value.clone() });
    }
    if setting.value != setting.default {
        values.push(Synonym { source: ConfigSource::StaticBroker, name: setting.name, value: setting.value });
    }
    values.push(Synonym { source: ConfigSource::Default, name: setting.name, value: setting.default });

    // Of these configs, only those for share groups can be altered while the broker runs.
    let read_only = share_config::find_broker_config(setting.name).is_none();
    ConfigDescription { name: setting.name, kind: setting.kind, doc: setting.doc, read_only, values }
}

impl ConfigDescription {
    /// Like [`Self::into_result`], but masks `min.insync.replicas` if the setting `mask_min_insync_replicas` applies:
    /// clients see [`min_insync::MASKED_VALUE`], and the configured value follows as the second synonym.
    pub(super) fn into_masked_result(
        mut self,
        config: &Config,
        options: DescribeOptions,
    ) -> DescribeConfigsResourceResult {
        let Some(effective) = self.values.first_mut() else { return self.into_result(options) };
        if !min_insync::is_masked(config, self.name, &effective.value) {
            return self.into_result(options);
        }

        let value = std::mem::replace(&mut effective.value, min_insync::MASKED_VALUE.to_owned());
        let configured = Synonym { source: effective.source, name: min_insync::CONFIGURED_SYNONYM, value };
        self.values.insert(1, configured);
        // Send this config's synonyms even if the request did not ask for them. A client that wants the configured value would
        // otherwise have to ask for the synonyms of all configs, which doubles the response.
        self.into_result(DescribeOptions { synonyms: true, ..options })
    }

    pub(super) fn into_result(self, options: DescribeOptions) -> DescribeConfigsResourceResult {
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
