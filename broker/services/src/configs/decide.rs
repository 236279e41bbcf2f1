//! Validates the edits of one resource's configs, and turns them into catalog records.
//!
//! Topics, groups and the brokers' defaults go through the same steps: apply the edits to a copy of the stored configs, validate
//! the result as a whole, and return records for the differences.

use std::collections::{BTreeMap, HashSet};

use kafka_protocol::ResponseError;
use lockgate_auth::Access;
use lockgate_catalog::topic_config::{self, ConfigDefinition, ConfigType, TopicDefaults};
use lockgate_catalog::{CatalogImage, CatalogRecord, Topic, group_config, share_config, streams_config};
use lockgate_config::{Config, kafka_configs};

use super::{ConfigAlteration, ConfigEdit, ConfigsError, Resource, TOPIC, UnnamedConfigs, find_resource, group_limit};
use crate::{acknowledgement, dead_letters, mirrors, namespaces, schemas, topics};

/// Deleting these configs has to succeed although they cannot be set: `kafka-reassign-partitions` deletes them after every run.
pub(super) const BROKER_THROTTLES: [&str; 3] = [
    "leader.replication.throttled.rate",
    "follower.replication.throttled.rate",
    "replica.alter.log.dirs.io.max.bytes.per.second",
];
pub(super) const TOPIC_THROTTLES: [&str; 2] =
    ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];

/// The result of looking up a config by the name in a request.
struct KnownConfig {
    definition: &'static ConfigDefinition,
    /// The key under which the resource stores it, such as `retention.ms` for a topic and `log.retention.ms` for brokers.
    stored_name: &'static str,
}

/// The values that a resource has before the edits. An append or subtract starts from them.
struct EffectiveValues<'a> {
    own_configs: &'a BTreeMap<String, String>,
    defaults: &'a TopicDefaults<'a>,
}

impl EffectiveValues<'_> {
    fn get(&self, definition: &ConfigDefinition) -> &str {
        match self.own_configs.get(definition.name) {
            Some(value) => value,
            None => self.defaults.value_of(definition),
        }
    }
}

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
        Resource::Topic(topic) if topics::is_internal(topic.name.as_str()) => change_internal_topic(&topic, alteration),
        Resource::Topic(topic) => change_topic(image, config, &topic, edits, alteration.unnamed_configs),
        Resource::Broker => change_one_broker(alteration, edits),
        Resource::BrokerDefaults => change_broker_defaults(image, config, edits, alteration.unnamed_configs),
        Resource::Group(group) => change_group(image, config, access, &group, edits, alteration.unnamed_configs),
    }
}

/// Refuses all edits except the deletion of throttles, which has no effect.
fn change_internal_topic(topic: &Topic, alteration: &ConfigAlteration) -> Result<Vec<CatalogRecord>, ConfigsError> {
    if only_deletes(alteration, &TOPIC_THROTTLES) {
        return Ok(Vec::new());
    }
    let message = format!("cannot change the configs of internal topic '{}'", topic.name);
    Err((ResponseError::InvalidRequest, message))
}

/// Refuses all edits except the deletion of throttles, which has no effect.
fn change_one_broker(
    alteration: &ConfigAlteration,
    edits: &[(String, ConfigEdit)],
) -> Result<Vec<CatalogRecord>, ConfigsError> {
    if only_deletes(alteration, &BROKER_THROTTLES) {
        return Ok(Vec::new());
    }

    let edits_throttle = edits.iter().any(|(name, _)| BROKER_THROTTLES.contains(&name.as_str()));
    let message = if edits_throttle {
        "replication cannot be throttled, because a reassignment copies no records; omit --throttle"
    } else {
        "these configs are cluster-wide: change them with an empty broker name"
    };
    Err((ResponseError::InvalidRequest, message.to_owned()))
}

fn change_topic(
    image: &CatalogImage,
    config: &Config,
    topic: &Topic,
    edits: &[(String, ConfigEdit)],
    unnamed_configs: UnnamedConfigs,
) -> Result<Vec<CatalogRecord>, ConfigsError> {
    let defaults = image.config_defaults(&config.topic_defaults);
    let base_configs = if unnamed_configs == UnnamedConfigs::Reset { &BTreeMap::new() } else { &topic.configs };
    let old_values = EffectiveValues { own_configs: &topic.configs, defaults: &defaults };
    let configs = apply_edits(base_configs, edits, known_topic_config, &old_values, ResponseError::InvalidConfig)?;

    topic_config::validate_together(&configs, &defaults).map_err(invalid)?;
    // A new value of the config `acknowledge` has to take effect, and the schema registry's topic has to stay compacted.
    acknowledgement::check_change(config, &topic.configs, &configs)?;
    schemas::check_configs(config, image, topic, &configs)?;
    if configs == topic.configs {
        return Ok(Vec::new());
    }

    // Clients cannot configure a mirrored topic, or move a value further from a namespace's rule.
    mirrors::check_own_configs(topic)?;
    namespaces::Rules::check_change(image, topic, &configs, &defaults)?;
    Ok(vec![CatalogRecord::Topic(Topic { configs, ..topic.clone() })])
}

fn change_broker_defaults(
    image: &CatalogImage,
    config: &Config,
    edits: &[(String, ConfigEdit)],
    unnamed_configs: UnnamedConfigs,
) -> Result<Vec<CatalogRecord>, ConfigsError> {
    let defaults = image.config_defaults(&config.topic_defaults);
    let mut base_configs = BTreeMap::clone(&image.broker_configs);
    if unnamed_configs == UnnamedConfigs::Reset {
        // Clear only the configs that clients can set. The map also has values that brokers store for themselves.
        base_configs.retain(|name, _| find_dynamic(name).is_none());
    }
    let old_values = EffectiveValues { own_configs: &BTreeMap::new(), defaults: &defaults };
    let configs = apply_edits(&base_configs, edits, known_broker_config, &old_values, ResponseError::InvalidRequest)?;

    // The new defaults have to be valid for a topic without configs of its own.
    let new_defaults = TopicDefaults { dynamic: &configs, ..defaults };
    topic_config::validate_together(&BTreeMap::new(), &new_defaults).map_err(invalid)?;
    group_config::validate_streams_defaults(&configs, image, config.groups.session_timeouts()).map_err(invalid)?;
    namespaces::check_new_defaults(image, &defaults, &new_defaults)?;

    Ok(changed_records(&image.broker_configs, &configs, |name, value| CatalogRecord::BrokerConfig { name, value }))
}

fn change_group(
    image: &CatalogImage,
    config: &Config,
    access: &Access,
    group: &str,
    edits: &[(String, ConfigEdit)],
    unnamed_configs: UnnamedConfigs,
) -> Result<Vec<CatalogRecord>, ConfigsError> {
    let defaults = image.config_defaults(&config.topic_defaults);
    let no_configs = BTreeMap::new();
    let old_configs = image.group_configs.get(group).unwrap_or(&no_configs);
    let base_configs = if unnamed_configs == UnnamedConfigs::Reset { &no_configs } else { old_configs };
    let old_values = EffectiveValues { own_configs: base_configs, defaults: &defaults };
    let mut configs = apply_edits(base_configs, edits, known_group_config, &old_values, ResponseError::InvalidConfig)?;

    let default_times = config.groups.consumer_times();
    let session_timeouts = config.groups.session_timeouts();
    group_config::validate_together(&configs, default_times, image, session_timeouts).map_err(invalid)?;
    config.share_groups.validate_change(old_configs, &configs).map_err(invalid)?;

    // Check the user's right on the dead letter topic, and the limit of groups with configs. Both calls may also note the user in
    // a hidden config of the group.
    dead_letters::admit(image, access, edits, &mut configs)?;
    group_limit::admit(image, access, old_configs, &mut configs)?;

    Ok(changed_records(old_configs, &configs, |name, value| CatalogRecord::GroupConfig {
        group: group.to_owned(),
        name,
        value,
    }))
}

/// Whether the alteration deletes some of these configs, and does nothing else.
fn only_deletes(alteration: &ConfigAlteration, names: &[&str]) -> bool {
    let Ok(edits) = &alteration.edits else { return false };
    alteration.unnamed_configs == UnnamedConfigs::Keep
        && !edits.is_empty()
        && edits.iter().all(|(name, edit)| *edit == ConfigEdit::Delete && names.contains(&name.as_str()))
}

fn invalid(message: String) -> ConfigsError {
    (ResponseError::InvalidConfig, message)
}

fn known_topic_config(name: &str) -> Result<KnownConfig, ConfigsError> {
    let definition = topic_config::find(name).ok_or_else(|| invalid(format!("Unknown topic config name: {name}")))?;
    Ok(KnownConfig { definition, stored_name: definition.name })
}

fn known_group_config(name: &str) -> Result<KnownConfig, ConfigsError> {
    let definition = group_config::find(name).ok_or_else(|| invalid(format!("Unknown group config name: {name}")))?;
    Ok(KnownConfig { definition, stored_name: definition.name })
}

/// Finds a *dynamic* broker config, one that clients may change: a config of share groups, or a default for topics or streams groups.
fn find_dynamic(name: &str) -> Option<&'static ConfigDefinition> {
    share_config::find_broker_config(name)
        .or_else(|| topic_config::find_by_broker_name(name))
        .or_else(|| streams_config::definitions().find(|config| config.broker_name == name))
}

/// Like [`find_dynamic`], with an error that tells the user what to change instead.
fn known_broker_config(name: &str) -> Result<KnownConfig, ConfigsError> {
    if let Some(definition) = find_dynamic(name) {
        return Ok(KnownConfig { definition, stored_name: definition.broker_name });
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

/// The catalog records that change one set of configs to another. `record` gets a name and its new value, or `None` for a deletion.
fn changed_records(
    old: &BTreeMap<String, String>,
    new: &BTreeMap<String, String>,
    record: impl Fn(String, Option<String>) -> CatalogRecord,
) -> Vec<CatalogRecord> {
    let mut records = Vec::new();
    for name in old.keys() {
        if !new.contains_key(name) {
            records.push(record(name.clone(), None));
        }
    }
    for (name, value) in new {
        if old.get(name) != Some(value) {
            records.push(record(name.clone(), Some(value.clone())));
        }
    }
    records
}

/// Returns `base_configs` with the edits applied. `look_up` finds a config by its name in the request.
/// A value that its config does not allow is refused with `invalid_value_code`.
fn apply_edits(
    base_configs: &BTreeMap<String, String>,
    edits: &[(String, ConfigEdit)],
    look_up: impl Fn(&str) -> Result<KnownConfig, ConfigsError>,
    old_values: &EffectiveValues<'_>,
    invalid_value_code: ResponseError,
) -> Result<BTreeMap<String, String>, ConfigsError> {
    let mut configs = base_configs.clone();
    let mut seen_names = HashSet::new();
    for (name, edit) in edits {
        if !seen_names.insert(name) {
            return Err((ResponseError::InvalidRequest, format!("Error due to duplicate config keys: {name}")));
        }
        let KnownConfig { definition, stored_name } = match look_up(name) {
            Ok(config) => config,
            // An unknown config cannot have been set, so there is nothing to delete.
            Err((ResponseError::InvalidConfig, _)) if *edit == ConfigEdit::Delete => continue,
            Err(error) => return Err(error),
        };

        // A long list would take many times its size once it is split into items.
        if let ConfigEdit::Set(text) | ConfigEdit::Append(text) | ConfigEdit::Subtract(text) = edit {
            topic_config::check_length(name, text).map_err(|reason| (invalid_value_code, reason))?;
        }

        if let Some(value) = value_after(edit, name, definition, old_values)? {
            topic_config::check_value(name, definition.kind, definition.valid, &value)
                .map_err(|reason| (invalid_value_code, reason))?;
            configs.insert(stored_name.to_owned(), value);
        } else {
            configs.remove(stored_name);
        }
    }
    Ok(configs)
}

/// The value that an edit gives the config `name`, or `None` if it deletes the config.
fn value_after(
    edit: &ConfigEdit,
    name: &str,
    definition: &ConfigDefinition,
    old_values: &EffectiveValues<'_>,
) -> Result<Option<String>, ConfigsError> {
    let is_list = definition.kind == ConfigType::List;
    match edit {
        ConfigEdit::Delete => Ok(None),
        ConfigEdit::Set(value) => Ok(Some(topic_config::normalize(definition.kind, value))),
        ConfigEdit::Append(items) if is_list => Ok(Some(append_items(old_values.get(definition), items))),
        ConfigEdit::Subtract(items) if is_list => Ok(Some(subtract_items(old_values.get(definition), items))),
        ConfigEdit::Append(_) => Err(invalid(format!("Config value append is not allowed for config key: {name}"))),
        ConfigEdit::Subtract(_) => Err(invalid(format!("Config value subtract is not allowed for config key: {name}"))),
    }
}

/// Adds items to a comma-separated list, except those that it already has.
fn append_items(list: &str, new_items: &str) -> String {
    let mut items: Vec<_> = topic_config::list_items(list).collect();
    let mut known_items: HashSet<_> = items.iter().copied().collect();
    for item in topic_config::list_items(new_items) {
        if known_items.insert(item) {
            items.push(item);
        }
    }
    items.join(",")
}

/// Removes items from a comma-separated list.
fn subtract_items(list: &str, unwanted_items: &str) -> String {
    let unwanted_items: HashSet<_> = topic_config::list_items(unwanted_items).collect();
    let items: Vec<_> = topic_config::list_items(list).filter(|item| !unwanted_items.contains(item)).collect();
    items.join(",")
}
