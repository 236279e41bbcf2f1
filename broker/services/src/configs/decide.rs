//! Validates the edits of one resource's configs, and turns them into catalog records.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use lockgate_auth::Access;
use lockgate_catalog::topic_config::{self, ConfigDefinition, ConfigType, TopicDefaults};
use lockgate_catalog::{CatalogImage, CatalogRecord, Topic, group_config, share_config, streams_config};
use lockgate_config::{Config, kafka_configs};

use super::{ConfigAlteration, ConfigEdit, ConfigsError, Resource, TOPIC, find_resource, group_limit};
use crate::{acknowledgement, dead_letters, mirrors, namespaces, schemas, topics};

/// `kafka-reassign-partitions` deletes these after every reassignment, also where they cannot have been set.
pub(super) const BROKER_THROTTLES: [&str; 3] = [
    "leader.replication.throttled.rate",
    "follower.replication.throttled.rate",
    "replica.alter.log.dirs.io.max.bytes.per.second",
];
pub(super) const TOPIC_THROTTLES: [&str; 2] =
    ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];

/// The catalog records of an alteration.
pub(super) fn decide_change(
    image: &CatalogImage,
    config: &Config,
    node_id: i32,
    access: &Access,
    alteration: &ConfigAlteration,
) -> Result<Vec<CatalogRecord>, ConfigsError> {
    let edits = alteration.edits.as_deref().map_err(Clone::clone)?;
    if alteration.resource_type == TOPIC && alteration.resource_name.is_empty() {
        return Err((ResponseError::InvalidRequest, "Default topic resources are not allowed.".to_owned()));
    }

    match find_resource(image, node_id, alteration.resource_type, &alteration.resource_name)? {
        Resource::Topic(topic) if topics::is_internal(topic.name.as_str()) => {
            if only_deletes(alteration, &TOPIC_THROTTLES) {
                return Ok(Vec::new());
            }
            let message = format!("cannot change the configs of internal topic '{}'", topic.name);
            Err((ResponseError::InvalidRequest, message))
        }
        Resource::Topic(topic) => change_topic(image, config, &topic, edits, alteration.replace),
        Resource::Broker if only_deletes(alteration, &BROKER_THROTTLES) => Ok(Vec::new()),
        Resource::Broker if edits.iter().any(|(name, _)| BROKER_THROTTLES.contains(&name.as_str())) => {
            let message = "replication cannot be throttled, because a reassignment copies no records; omit --throttle";
            Err((ResponseError::InvalidRequest, message.to_owned()))
        }
        Resource::Broker => {
            let message = "these configs are cluster-wide: change them with an empty broker name".to_owned();
            Err((ResponseError::InvalidRequest, message))
        }
        Resource::BrokerDefaults => change_broker_defaults(image, config, edits, alteration.replace),
        Resource::Group(group) => change_group(image, config, access, &group, edits, alteration.replace),
    }
}

fn change_topic(
    image: &CatalogImage,
    config: &Config,
    topic: &Topic,
    edits: &[(String, ConfigEdit)],
    replace: bool,
) -> Result<Vec<CatalogRecord>, ConfigsError> {
    let defaults = image.config_defaults(&config.topic_defaults);
    let current = if replace { &BTreeMap::new() } else { &topic.configs };
    let in_effect = |config: &ConfigDefinition| {
        topic.configs.get(config.name).map_or_else(|| defaults.value_of(config), String::as_str)
    };
    let configs = apply_edits(current, edits, known_topic_config, in_effect, ResponseError::InvalidConfig)?;

    topic_config::validate_together(&configs, &defaults).map_err(invalid)?;
    acknowledgement::check_change(config, image, &topic.configs, &configs)?;
    schemas::check_configs(config, image, topic, &configs)?;
    if configs == topic.configs {
        return Ok(Vec::new());
    }

    mirrors::check_own_configs(topic)?;
    namespaces::Rules::check_change(image, topic, &configs, &defaults)?;
    Ok(vec![CatalogRecord::Topic(Topic { configs, ..topic.clone() })])
}

fn change_broker_defaults(
    image: &CatalogImage,
    config: &Config,
    edits: &[(String, ConfigEdit)],
    replace: bool,
) -> Result<Vec<CatalogRecord>, ConfigsError> {
    let defaults = image.config_defaults(&config.topic_defaults);
    let mut current = BTreeMap::clone(&image.broker_configs);
    if replace {
        // Values that the broker stores for itself are no configs of clients, and survive a replacement.
        current.retain(|name, _| find_dynamic(name).is_none());
    }
    let in_effect = |config: &ConfigDefinition| defaults.value_of(config);
    let configs = apply_edits(&current, edits, dynamic, in_effect, ResponseError::InvalidRequest)?;

    let next = TopicDefaults { dynamic: &configs, ..defaults };
    topic_config::validate_together(&BTreeMap::new(), &next).map_err(invalid)?;
    group_config::validate_streams_defaults(&configs, image, config.groups.session_timeouts()).map_err(invalid)?;
    namespaces::check_new_defaults(image, &defaults, &next)?;

    Ok(changed_records(&image.broker_configs, &configs, |name, value| CatalogRecord::BrokerConfig { name, value }))
}

fn change_group(
    image: &CatalogImage,
    config: &Config,
    access: &Access,
    group: &str,
    edits: &[(String, ConfigEdit)],
    replace: bool,
) -> Result<Vec<CatalogRecord>, ConfigsError> {
    let defaults = image.config_defaults(&config.topic_defaults);
    let none = BTreeMap::new();
    let own = image.group_configs.get(group).unwrap_or(&none);
    let current = if replace { &none } else { own };
    let in_effect =
        |config: &ConfigDefinition| current.get(config.name).map_or_else(|| defaults.value_of(config), String::as_str);
    let mut configs = apply_edits(current, edits, known_group_config, in_effect, ResponseError::InvalidConfig)?;

    let defaults = config.groups.consumer_times();
    let session_timeouts = config.groups.session_timeouts();
    group_config::validate_together(&configs, defaults, image, session_timeouts).map_err(invalid)?;
    config.share_groups.validate_change(own, &configs).map_err(invalid)?;
    dead_letters::admit(image, access, edits, &mut configs)?;
    group_limit::admit(image, access, own, &mut configs)?;

    Ok(changed_records(own, &configs, |name, value| CatalogRecord::GroupConfig {
        group: group.to_owned(),
        name,
        value,
    }))
}

fn only_deletes(alteration: &ConfigAlteration, names: &[&str]) -> bool {
    let Ok(edits) = &alteration.edits else { return false };
    !alteration.replace
        && !edits.is_empty()
        && edits.iter().all(|(name, edit)| *edit == ConfigEdit::Delete && names.contains(&name.as_str()))
}

fn invalid(message: String) -> ConfigsError {
    (ResponseError::InvalidConfig, message)
}

fn known_topic_config(name: &str) -> Result<(&'static ConfigDefinition, &'static str), ConfigsError> {
    let config = topic_config::find(name).ok_or_else(|| invalid(format!("Unknown topic config name: {name}")))?;
    Ok((config, config.name))
}

fn known_group_config(name: &str) -> Result<(&'static ConfigDefinition, &'static str), ConfigsError> {
    let config = group_config::find(name).ok_or_else(|| invalid(format!("Unknown group config name: {name}")))?;
    Ok((config, config.name))
}

/// A broker config of share groups, or the config of topics or streams groups for which a broker config is the default.
fn find_dynamic(name: &str) -> Option<&'static ConfigDefinition> {
    share_config::find_broker_config(name)
        .or_else(|| topic_config::find_by_broker_name(name))
        .or_else(|| streams_config::definitions().find(|config| config.broker_name == name))
}

fn dynamic(name: &str) -> Result<(&'static ConfigDefinition, &'static str), ConfigsError> {
    if let Some(config) = find_dynamic(name) {
        return Ok((config, config.broker_name));
    }

    if kafka_configs::is_fixed(name) {
        let advice = "change its setting, which the config's documentation names, in the broker's config file";
        return Err((
            ResponseError::InvalidRequest,
            format!("Cannot update these configs dynamically: {name}; {advice}"),
        ));
    }

    if let Some((stem, "hours" | "minutes")) = name.rsplit_once('.')
        && find_dynamic(&format!("{stem}.ms")).is_some()
    {
        return Err(invalid(format!("Unknown broker config name: {name}; use {stem}.ms")));
    }
    Err(invalid(format!("Unknown broker config name: {name}")))
}

/// The catalog records that change one set of configs to another.
fn changed_records(
    old: &BTreeMap<String, String>,
    new: &BTreeMap<String, String>,
    record: impl Fn(String, Option<String>) -> CatalogRecord,
) -> Vec<CatalogRecord> {
    let deleted = old.keys().filter(|name| !new.contains_key(*name)).map(|name| (name, None));
    let set = new.iter().filter(|(name, value)| old.get(*name) != Some(value)).map(|(name, value)| (name, Some(value)));
    deleted.chain(set).map(|(name, value)| record(name.clone(), value.cloned())).collect()
}

/// Applies edits to a set of configs. `known` finds a config and its name in this set, `in_effect` returns the value that list items are
/// appended to, and `bad_value` is the error for invalid values.
fn apply_edits<'a>(
    current: &BTreeMap<String, String>,
    edits: &[(String, ConfigEdit)],
    known: impl Fn(&str) -> Result<(&'static ConfigDefinition, &'static str), ConfigsError>,
    in_effect: impl Fn(&ConfigDefinition) -> &'a str,
    bad_value: ResponseError,
) -> Result<BTreeMap<String, String>, ConfigsError> {
    let mut configs = current.clone();
    for (at, (name, edit)) in edits.iter().enumerate() {
        if edits[..at].iter().any(|(earlier, _)| earlier == name) {
            return Err((ResponseError::InvalidRequest, format!("Error due to duplicate config keys: {name}")));
        }
        let (config, own_name) = match known(name) {
            // An unknown config cannot have been set.
            Err((ResponseError::InvalidConfig, _)) if *edit == ConfigEdit::Delete => continue,
            known => known?,
        };

        let value = match edit {
            ConfigEdit::Delete => {
                configs.remove(own_name);
                continue;
            }
            ConfigEdit::Set(value) => topic_config::normalize(config.kind, value),
            ConfigEdit::Append(_) | ConfigEdit::Subtract(_) if config.kind != ConfigType::List => {
                let verb = if matches!(edit, ConfigEdit::Append(_)) { "append" } else { "subtract" };
                return Err(invalid(format!("Config value {verb} is not allowed for config key: {name}")));
            }
            ConfigEdit::Append(more) => {
                let mut items: Vec<_> = topic_config::list_items(in_effect(config)).collect();
                for item in topic_config::list_items(more) {
                    if !items.contains(&item) {
                        items.push(item);
                    }
                }
                items.join(",")
            }
            ConfigEdit::Subtract(less) => {
                let less: Vec<_> = topic_config::list_items(less).collect();
                let left = topic_config::list_items(in_effect(config)).filter(|item| !less.contains(item));
                left.collect::<Vec<_>>().join(",")
            }
        };

        topic_config::check_value(name, config.kind, config.valid, &value).map_err(|why| (bad_value, why))?;
        configs.insert(own_name.to_owned(), value);
    }
    Ok(configs)
}
