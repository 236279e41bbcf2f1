//! Configs of topics, brokers and consumer groups: describe, and change key by key.

use std::collections::BTreeSet;
use std::fmt;

use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{DescribeConfigsRequest, IncrementalAlterConfigsRequest, ListConfigResourcesRequest};
use serde::Serialize;

use super::client::{Admin, AlterMode, Api};
use super::names::str_bytes;
use crate::error::{Result, check_code};

const TOPIC_RESOURCE: i8 = 2;
const BROKER_RESOURCE: i8 = 4;
const GROUP_RESOURCE: i8 = 32;
const SET_OPERATION: i8 = 0;
const DELETE_OPERATION: i8 = 1;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ConfigResource {
    Topic(String),
    /// The broker with this id or, for `None`, the defaults of all brokers.
    Broker(Option<i32>),
    /// A consumer group, which does not have to exist.
    Group(String),
}

impl ConfigResource {
    pub const ALL_BROKERS: Self = Self::Broker(None);

    /// An empty broker name means all brokers.
    fn type_code_and_name(&self) -> (i8, String) {
        match self {
            Self::Topic(name) => (TOPIC_RESOURCE, name.clone()),
            Self::Broker(id) => (BROKER_RESOURCE, id.map(|id| id.to_string()).unwrap_or_default()),
            Self::Group(name) => (GROUP_RESOURCE, name.clone()),
        }
    }

    /// The inverse of [`Self::type_code_and_name`]. `None` for an unknown type, or for a broker name that is not an id.
    fn from_type_code_and_name(type_code: i8, name: &str) -> Option<Self> {
        match type_code {
            TOPIC_RESOURCE => Some(Self::Topic(name.to_owned())),
            BROKER_RESOURCE if name.is_empty() => Some(Self::Broker(None)),
            BROKER_RESOURCE => name.parse().ok().map(|id| Self::Broker(Some(id))),
            GROUP_RESOURCE => Some(Self::Group(name.to_owned())),
            _ => None,
        }
    }
}

impl fmt::Display for ConfigResource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Topic(name) => write!(f, "topic {name}"),
            Self::Broker(Some(id)) => write!(f, "broker {id}"),
            Self::Broker(None) => write!(f, "all brokers"),
            Self::Group(name) => write!(f, "group {name}"),
        }
    }
}

// Kafka's codes of the value types, as DescribeConfigs reports them.
const UNKNOWN_TYPE: i8 = 0;
const BOOLEAN_TYPE: i8 = 1;
const INT_TYPE: i8 = 3;
const SHORT_TYPE: i8 = 4;
const LONG_TYPE: i8 = 5;
const DOUBLE_TYPE: i8 = 6;
const LIST_TYPE: i8 = 7;

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ConfigEntry {
    pub name: String,
    /// The value in effect. Brokers never return sensitive values.
    pub value: Option<String>,
    pub source: ConfigSource,
    pub read_only: bool,
    pub sensitive: bool,
    pub synonyms: Vec<ConfigSynonym>,
    pub documentation: Option<String>,
    /// Kafka's code of the value's type; 0 where the broker does not tell it.
    #[serde(skip)]
    pub type_code: i8,
}

impl ConfigEntry {
    /// Whether `text` equals the config's value once both are parsed. Comparing the texts is not enough, because brokers
    /// normalize values: they report `TRUE` as `true` and `0.50` as `0.5`.
    pub fn has_value(&self, text: &str) -> bool {
        let Some(value) = &self.value else { return false };
        let text = text.trim();
        let value = value.trim();
        if text == value {
            return true;
        }

        match self.type_code {
            BOOLEAN_TYPE => text.eq_ignore_ascii_case(value),
            INT_TYPE | SHORT_TYPE | LONG_TYPE => {
                parse_integer(text).is_some_and(|number| Some(number) == parse_integer(value))
            }
            DOUBLE_TYPE => parse_double(text).is_some_and(|number| Some(number) == parse_double(value)),
            UNKNOWN_TYPE | LIST_TYPE => parse_list(text) == parse_list(value),
            _ => false,
        }
    }

    /// The value that the user has set, for a config whose value in effect differs from it in Lockgate. For example,
    /// Lockgate reports `min.insync.replicas` as 1, and the user's value as the synonym `configured.min.insync.replicas`.
    pub fn configured_value(&self) -> Option<String> {
        let synonym =
            self.synonyms.iter().find(|synonym| synonym.name.strip_prefix("configured.") == Some(&self.name))?;
        synonym.value.clone()
    }

    fn prefer_configured_value(&mut self) {
        if let Some(configured) = self.configured_value() {
            self.value = Some(configured);
        }
    }

    /// Whether the config is set neither on this resource nor for the brokers.
    pub fn is_default(&self) -> bool {
        self.source == ConfigSource::Default
    }
}

fn parse_integer(text: &str) -> Option<i64> {
    text.parse().ok()
}

/// Parses a number as Java does, which allows a suffix for the precision, as in `0.5d`.
fn parse_double(text: &str) -> Option<f64> {
    text.trim_end_matches(['d', 'D', 'f', 'F']).parse().ok()
}

fn parse_list(text: &str) -> Vec<&str> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty()).collect()
}

/// A config's value at one level, such as the topic or the broker's file, where it may have another name. Brokers list
/// a config's synonyms by precedence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ConfigSynonym {
    pub name: String,
    pub value: Option<String>,
    pub source: ConfigSource,
}

/// Where a value comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ConfigSource {
    /// Set on the topic itself.
    Topic,
    /// Set on the group itself.
    Group,
    /// Set on this broker at run time.
    Broker,
    /// Set for all brokers at run time.
    AllBrokers,
    /// Set in the broker's config file.
    File,
    Default,
    Other,
}

impl ConfigSource {
    fn from_code(code: i8) -> Self {
        match code {
            1 => Self::Topic,
            2 => Self::Broker,
            3 => Self::AllBrokers,
            4 => Self::File,
            5 => Self::Default,
            8 => Self::Group,
            _ => Self::Other,
        }
    }
}

impl fmt::Display for ConfigSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Topic => "topic",
            Self::Group => "group",
            Self::Broker => "broker",
            Self::AllBrokers => "all brokers",
            Self::File => "config file",
            Self::Default => "default",
            Self::Other => "other",
        })
    }
}

/// Changes to one resource; the keys that are not named stay as they are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alteration {
    pub resource: ConfigResource,
    pub changes: Vec<(String, ConfigChange)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ConfigChange {
    Set(String),
    /// Resets the config to its default.
    Delete,
}

/// Whether a DescribeConfigs request asks for the synonyms of each config.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Synonyms {
    Include,
    Omit,
}

/// Version 0 does not tell where a value comes from.
const DESCRIBE: Api = Api::repeatable("DescribeConfigs", 1..=4);
const ALTER: Api = Api::not_repeatable("IncrementalAlterConfigs", 0..=1);
const LIST_RESOURCES: Api = Api::repeatable("ListConfigResources", 1..=1);
/// A request without a list of keys asks for all configs.
const ALL_KEYS: Option<&[&str]> = None;
/// Resources per DescribeConfigs request. The response has about 3 KiB per topic.
pub(crate) const DESCRIBE_BATCH_SIZE: usize = 200;

impl Admin {
    /// The sorted names of the groups that may have configs of their own.
    pub async fn list_configured_groups(&self) -> Result<Vec<String>> {
        let request = ListConfigResourcesRequest::default().with_resource_types(vec![GROUP_RESOURCE]);
        let response = self.call(LIST_RESOURCES, &request).await?;
        check_code(response.error_code, None)?;

        let names: BTreeSet<_> =
            response.config_resources.iter().map(|group| group.resource_name.to_string()).collect();
        Ok(names.into_iter().collect())
    }

    /// Describes all configs of each resource with their synonyms, sorted by name.
    pub async fn describe_configs(
        &self,
        resources: &[ConfigResource],
    ) -> Result<Vec<(ConfigResource, Result<Vec<ConfigEntry>>)>> {
        self.describe(resources, ALL_KEYS, Synonyms::Include).await
    }

    /// Like [`Self::describe_configs`], for only the configs with these names.
    pub(super) async fn describe_some_configs(
        &self,
        resources: &[ConfigResource],
        keys: &[&str],
    ) -> Result<Vec<(ConfigResource, Result<Vec<ConfigEntry>>)>> {
        self.describe(resources, Some(keys), Synonyms::Include).await
    }

    /// Describes configs without their synonyms, which halves the response. Where a config has a
    /// [`ConfigEntry::configured_value`], that is returned as its value.
    pub async fn describe_config_values(
        &self,
        resources: &[ConfigResource],
    ) -> Result<Vec<(ConfigResource, Result<Vec<ConfigEntry>>)>> {
        let mut descriptions = self.describe(resources, ALL_KEYS, Synonyms::Omit).await?;

        // Lockgate sends the synonym with the configured value even if the request asks for no synonyms.
        for (_resource, result) in &mut descriptions {
            let Ok(entries) = result else { continue };
            for entry in entries {
                entry.prefer_configured_value();
            }
        }
        Ok(descriptions)
    }

    async fn describe(
        &self,
        resources: &[ConfigResource],
        keys: Option<&[&str]>,
        synonyms: Synonyms,
    ) -> Result<Vec<(ConfigResource, Result<Vec<ConfigEntry>>)>> {
        if resources.is_empty() {
            return Ok(Vec::new());
        }

        let keys = keys.map(|keys| Vec::from_iter(keys.iter().map(|key| str_bytes(key))));
        let resources = resources.iter().map(|resource| {
            let (resource_type, name) = resource.type_code_and_name();
            DescribeConfigsResource::default()
                .with_resource_type(resource_type)
                .with_resource_name(name.into())
                .with_configuration_keys(keys.clone())
        });
        let request = DescribeConfigsRequest::default()
            .with_resources(resources.collect())
            .with_include_synonyms(synonyms == Synonyms::Include);
        let response = self.call(DESCRIBE, &request).await?;

        let mut descriptions = Vec::new();
        for result in response.results {
            let Some(resource) = ConfigResource::from_type_code_and_name(result.resource_type, &result.resource_name)
            else {
                // This client cannot have asked about such a resource.
                continue;
            };
            let entries = check_code(result.error_code, result.error_message).map(|()| decode_entries(&result.configs));
            descriptions.push((resource, entries));
        }
        Ok(descriptions)
    }

    /// Sets and deletes keys.
    pub async fn alter_configs(
        &self,
        alterations: &[Alteration],
        mode: AlterMode,
    ) -> Result<Vec<(ConfigResource, Result<()>)>> {
        let resources = alterations.iter().map(|alteration| {
            let (resource_type, name) = alteration.resource.type_code_and_name();
            let configs = alteration.changes.iter().map(|(name, change)| encode_change(name, change)).collect();
            AlterConfigsResource::default()
                .with_resource_type(resource_type)
                .with_resource_name(name.into())
                .with_configs(configs)
        });
        let request = IncrementalAlterConfigsRequest::default()
            .with_resources(resources.collect())
            .with_validate_only(mode == AlterMode::ValidateOnly)
            .with_unknown_tagged_fields(self.plan_tags(mode));
        let response = self.call(ALTER, &request).await?;

        let mut outcomes = Vec::new();
        for result in response.responses {
            let Some(resource) = ConfigResource::from_type_code_and_name(result.resource_type, &result.resource_name)
            else {
                // This client cannot have asked about such a resource.
                continue;
            };
            outcomes.push((resource, check_code(result.error_code, result.error_message)));
        }
        Ok(outcomes)
    }
}

fn encode_change(name: &str, change: &ConfigChange) -> AlterableConfig {
    let (operation, value) = match change {
        ConfigChange::Set(value) => (SET_OPERATION, Some(str_bytes(value))),
        ConfigChange::Delete => (DELETE_OPERATION, None),
    };
    AlterableConfig::default().with_name(str_bytes(name)).with_config_operation(operation).with_value(value)
}

fn decode_entries(configs: &[DescribeConfigsResourceResult]) -> Vec<ConfigEntry> {
    let entries = configs.iter().map(|entry| ConfigEntry {
        name: entry.name.to_string(),
        value: entry.value.as_deref().map(str::to_owned),
        source: ConfigSource::from_code(entry.config_source),
        read_only: entry.read_only,
        sensitive: entry.is_sensitive,
        synonyms: entry
            .synonyms
            .iter()
            .map(|synonym| ConfigSynonym {
                name: synonym.name.to_string(),
                value: synonym.value.as_deref().map(str::to_owned),
                source: ConfigSource::from_code(synonym.source),
            })
            .collect(),
        documentation: entry.documentation.as_deref().map(str::to_owned),
        type_code: entry.config_type,
    });

    let mut entries: Vec<ConfigEntry> = entries.collect();
    entries.sort_by(|a, b| a.name.cmp(&b.name));
    entries
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(type_code: i8, value: &str) -> ConfigEntry {
        ConfigEntry {
            name: "any".to_owned(),
            value: Some(value.to_owned()),
            source: ConfigSource::Topic,
            read_only: false,
            sensitive: false,
            synonyms: Vec::new(),
            documentation: None,
            type_code,
        }
    }

    #[test]
    fn has_value_compares_by_type() {
        const STRING: i8 = 2;
        for (type_code, value, same, other) in [
            (BOOLEAN_TYPE, "true", "TRUE", "false"),
            (INT_TYPE, "1048588", " +1048588 ", "1048589"),
            (LONG_TYPE, "86400000", "+86400000", "864000000"),
            (DOUBLE_TYPE, "0.5", "0.50", "0.51"),
            (DOUBLE_TYPE, "0.5", "5e-1", "true"),
            (DOUBLE_TYPE, "0.5", ".5f", "f"),
            (LIST_TYPE, "compact,delete", "compact, delete,", "delete,compact"),
            (UNKNOWN_TYPE, "a,b", " a, b", "A,b"),
            (STRING, "producer", "producer ", "PRODUCER"),
        ] {
            let entry = entry(type_code, value);
            assert!(entry.has_value(same) && !entry.has_value(other), "{value}");
        }
        assert!(!ConfigEntry { value: None, ..entry(STRING, "") }.has_value(""));
    }
}
