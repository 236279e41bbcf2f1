//! Configs of topics, brokers and consumer groups: finds resources, and validates and applies changes.

pub(crate) mod group_limit;

use std::collections::{BTreeMap, HashSet};
use std::convert::Infallible;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::protocol::StrBytes;
use lockgate_auth::Access;
use lockgate_catalog::acl::CLUSTER_NAME;
use lockgate_catalog::topic_config::{self, ConfigDefinition, ConfigType, TopicDefaults};
use lockgate_catalog::{
    CatalogImage, CatalogRecord, ChangeError, Topic, TopicName, group_config, share_config, streams_config,
};
use lockgate_cluster_state::view::ConfirmedLeases;
use lockgate_config::Config;
use lockgate_config::kafka_configs;
use lockgate_coordinator::group::limits::MAX_NAME_BYTES;
use lockgate_log::LogConfig;
use uuid::Uuid;

use crate::cluster::ClusterServices;
use crate::{Services, acknowledgement, dead_letters, mirrors, namespaces, schemas, topics};

/// Kafka's codes of the resource types that have configs.
pub const TOPIC: i8 = 2;
pub const BROKER: i8 = 4;
pub const GROUP: i8 = 32;

/// `kafka-reassign-partitions` deletes these after every reassignment, also where they cannot have been set.
const BROKER_THROTTLES: [&str; 3] = [
    "leader.replication.throttled.rate",
    "follower.replication.throttled.rate",
    "replica.alter.log.dirs.io.max.bytes.per.second",
];
const TOPIC_THROTTLES: [&str; 2] = ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];

/// Why configs are not described or changed.
pub type ConfigsError = (ResponseError, String);

/// An existing resource with configs.
pub enum Resource {
    Topic(Arc<Topic>),
    /// This broker.
    Broker,
    /// The defaults of all brokers.
    BrokerDefaults,
    /// A consumer group, which does not have to exist yet.
    Group(String),
}

/// Finds a resource by its type code and name.
pub fn find_resource(image: &CatalogImage, node_id: i32, kind: i8, name: &str) -> Result<Resource, ConfigsError> {
    match kind {
        TOPIC => {
            let name =
                TopicName::parse(name).map_err(|error| (ResponseError::InvalidTopicException, error.to_string()))?;
            let unknown = || format!("The topic '{name}' does not exist.");
            let topic =
                image.topic(name.as_str()).ok_or_else(|| (ResponseError::UnknownTopicOrPartition, unknown()))?;
            Ok(Resource::Topic(topic.clone()))
        }
        BROKER if name.is_empty() => Ok(Resource::BrokerDefaults),
        BROKER => match name.parse::<i32>() {
            Ok(id) if id == node_id => Ok(Resource::Broker),
            Ok(id) => {
                let message = format!("Unexpected broker id, expected {node_id} or empty string, but received {id}");
                Err((ResponseError::InvalidRequest, message))
            }
            Err(_) => Err((ResponseError::InvalidRequest, format!("Broker id must be an integer, but it is: {name}"))),
        },
        GROUP if name.is_empty() => {
            Err((ResponseError::InvalidRequest, "Default group resources are not allowed.".to_owned()))
        }
        GROUP if name.len() > MAX_NAME_BYTES => {
            Err((ResponseError::InvalidRequest, format!("A group id must be at most {MAX_NAME_BYTES} bytes long")))
        }
        GROUP => Ok(Resource::Group(name.to_owned())),
        kind => Err((ResponseError::InvalidRequest, format!("Unsupported resource type {kind}"))),
    }
}

/// A change of one config.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigEdit {
    Set(String),
    Delete,
    Append(String),
    Subtract(String),
}

/// The changes of one resource.
pub struct ConfigAlteration {
    pub resource_type: i8,
    pub resource_name: StrBytes,
    /// The edits, or the error for which this alteration is refused already.
    pub edits: Result<Vec<(String, ConfigEdit)>, ConfigsError>,
    /// Whether the configs that are not named return to their defaults.
    pub replace: bool,
}

/// Makes all alterations in one catalog change. An error of one resource does not affect the others. Results are in the order of the
/// alterations.
pub async fn alter(
    services: &Services,
    access: &Access,
    leases: &ConfirmedLeases,
    mut alterations: Vec<ConfigAlteration>,
    validate_only: bool,
) -> Vec<Result<(), ConfigsError>> {
    refuse_duplicates(&mut alterations);
    // Checks that have to wait come first, because a change of the catalog is decided without waiting.
    for alteration in alterations.iter_mut().filter(|one| one.resource_type == TOPIC && one.edits.is_ok()) {
        if let Err(error) = schemas::update_protection(services, &alteration.resource_name).await {
            alteration.edits = Err(error.into());
        }
    }
    for alteration in alterations.iter_mut().filter(|one| one.resource_type == GROUP) {
        if dead_letters::chooses_copies(access.image(), alteration)
            && let Err(error) = services.check_copied_topics(access, leases, &alteration.resource_name).await
        {
            alteration.edits = Err(error);
        }
    }
    if !validate_only {
        acknowledgement::admit_alterations(services, &mut alterations).await;
    }
    group_limit::check(services, access, leases, &mut alterations).await;
    let changed = services.cluster.catalog.change(|image| {
        let mut records = Vec::new();
        let decide_change = |alteration: &ConfigAlteration| {
            let node_id = services.cluster.membership.id();
            records.extend(decide_change(image, &services.config, node_id, access, alteration)?);
            Ok(())
        };
        let results: Vec<_> = alterations.iter().map(decide_change).collect();
        if validate_only {
            records.clear();
        }
        Ok::<_, Infallible>((records, results))
    });
    let results: Vec<Result<(), ConfigsError>> = match changed.await {
        Ok(results) => results,
        Err(ChangeError::Catalog(error)) => {
            let failed = || Err((error.code(), error.to_string()));
            alterations.iter().map(|_| failed()).collect()
        }
    };
    if !validate_only {
        for (alteration, result) in alterations.iter().zip(&results) {
            let error = result.as_ref().err().map(|(code, _)| *code);
            services.audit().log_result(
                access.session(),
                "AlterConfigs",
                &audit_text(alteration, error.is_none()),
                error,
            );
        }
        let successful = alterations.iter().zip(&results).filter(|(_, result)| result.is_ok());
        for (alteration, _) in successful {
            configure_logs(&services.cluster, &services.config, alteration);
            for (name, edit) in alteration.edits.iter().flatten() {
                if let ConfigEdit::Set(value) = edit {
                    warn_of_tiered_storage(&services.cluster, &alteration.resource_name, name, value);
                }
            }
        }
    }
    results
}

/// Logs a warning if a new config of a topic asks a single broker for tiered storage.
pub(crate) fn warn_of_tiered_storage(cluster: &ClusterServices, topic: &str, config: &str, value: &str) {
    if cluster.membership.is_single_broker() && lockgate_common::tiered_storage::is_requested(config, value) {
        tracing::warn!(topic, config, "tiered storage has no effect: all records stay on this broker's disk");
    }
}

/// Values are logged only if the change was made. No config of ours is a secret, but clients also try Kafka's passwords.
fn audit_text(alteration: &ConfigAlteration, is_made: bool) -> String {
    let name = alteration.resource_name.as_str();
    let mut text = match alteration.resource_type {
        TOPIC => format!("Topic:{name}"),
        GROUP => format!("Group:{name}"),
        _ => format!("Cluster:{}", if name.is_empty() { CLUSTER_NAME } else { name }),
    };
    for (name, edit) in alteration.edits.iter().flatten() {
        text += &match edit {
            _ if !is_made => format!(" {name}"),
            ConfigEdit::Set(value) => format!(" {name}={value}"),
            ConfigEdit::Append(value) => format!(" {name}+={value}"),
            ConfigEdit::Subtract(value) => format!(" {name}-={value}"),
            ConfigEdit::Delete => format!(" -{name}"),
        };
    }
    text + if alteration.replace { " (replaces all)" } else { "" }
}

fn refuse_duplicates(alterations: &mut [ConfigAlteration]) {
    let mut seen = HashSet::new();
    let mut duplicates = HashSet::new();
    for alteration in alterations.iter() {
        let resource = (alteration.resource_type, alteration.resource_name.clone());
        if !seen.insert(resource.clone()) {
            duplicates.insert(resource);
        }
    }
    for alteration in alterations {
        if duplicates.contains(&(alteration.resource_type, alteration.resource_name.clone())) {
            let message = "Each resource must appear at most once.".to_owned();
            alteration.edits = Err((ResponseError::InvalidRequest, message));
        }
    }
}

/// The catalog records of an alteration.
fn decide_change(
    image: &CatalogImage,
    config: &Config,
    node_id: i32,
    access: &Access,
    alteration: &ConfigAlteration,
) -> Result<Vec<CatalogRecord>, ConfigsError> {
    let edits = alteration.edits.as_deref().map_err(Clone::clone)?;
    let defaults = image.config_defaults(&config.topic_defaults);
    if alteration.resource_type == TOPIC && alteration.resource_name.is_empty() {
        return Err((ResponseError::InvalidRequest, "Default topic resources are not allowed.".to_owned()));
    }
    match find_resource(image, node_id, alteration.resource_type, &alteration.resource_name)? {
        Resource::Broker if only_deletes(alteration, &BROKER_THROTTLES) => Ok(Vec::new()),
        Resource::Topic(topic)
            if topics::is_internal(topic.name.as_str()) && only_deletes(alteration, &TOPIC_THROTTLES) =>
        {
            Ok(Vec::new())
        }
        Resource::Broker if edits.iter().any(|(name, _)| BROKER_THROTTLES.contains(&name.as_str())) => {
            let message = "replication cannot be throttled, because a reassignment copies no records; omit --throttle";
            Err((ResponseError::InvalidRequest, message.to_owned()))
        }
        Resource::Topic(topic) if topics::is_internal(topic.name.as_str()) => {
            let message = format!("cannot change the configs of internal topic '{}'", topic.name);
            Err((ResponseError::InvalidRequest, message))
        }
        Resource::Topic(topic) => {
            let known = |name: &str| {
                topic_config::find(name)
                    .map(|known| (known, known.name))
                    .ok_or_else(|| invalid(format!("Unknown topic config name: {name}")))
            };
            let current = if alteration.replace { &BTreeMap::new() } else { &topic.configs };
            let in_effect = |config: &ConfigDefinition| {
                topic.configs.get(config.name).map_or_else(|| defaults.value_of(config), String::as_str)
            };
            let configs = apply_edits(current, edits, known, in_effect, ResponseError::InvalidConfig)?;
            topic_config::validate_together(&configs, &defaults).map_err(invalid)?;
            acknowledgement::check_change(config, image, &topic.configs, &configs)?;
            schemas::check_configs(config, image, &topic, &configs)?;
            if configs == topic.configs {
                return Ok(Vec::new());
            }
            mirrors::check_own_configs(&topic)?;
            namespaces::Rules::check_change(image, &topic, &configs, &defaults)?;
            Ok(vec![CatalogRecord::Topic(Topic { configs, ..Topic::clone(&topic) })])
        }
        Resource::Broker => {
            let message = "these configs are cluster-wide: change them with an empty broker name".to_owned();
            Err((ResponseError::InvalidRequest, message))
        }
        Resource::BrokerDefaults => {
            let mut current = BTreeMap::clone(&image.broker_configs);
            // Values that the broker stores for itself are no configs of clients, and survive a replacement.
            current.retain(|name, _| !alteration.replace || find_dynamic(name).is_none());
            let in_effect = |config: &ConfigDefinition| defaults.value_of(config);
            let configs = apply_edits(&current, edits, dynamic, in_effect, ResponseError::InvalidRequest)?;
            let next = TopicDefaults { dynamic: &configs, ..defaults };
            topic_config::validate_together(&BTreeMap::new(), &next).map_err(invalid)?;
            group_config::validate_streams_defaults(&configs, image, config.groups.session_timeouts())
                .map_err(invalid)?;
            namespaces::check_new_defaults(image, &defaults, &next)?;
            let record = |name, value| CatalogRecord::BrokerConfig { name, value };
            Ok(changed_records(&image.broker_configs, &configs, record))
        }
        Resource::Group(group) => {
            let none = BTreeMap::new();
            let own = image.group_configs.get(&group).unwrap_or(&none);
            let known = |name: &str| {
                let config = group_config::find(name).map(|config| (config, config.name));
                config.ok_or_else(|| invalid(format!("Unknown group config name: {name}")))
            };
            let current = if alteration.replace { &none } else { own };
            let in_effect = |config: &ConfigDefinition| {
                current.get(config.name).map_or_else(|| defaults.value_of(config), String::as_str)
            };
            let mut configs = apply_edits(current, edits, known, in_effect, ResponseError::InvalidConfig)?;
            let defaults = config.groups.consumer_times();
            let session_timeouts = config.groups.session_timeouts();
            group_config::validate_together(&configs, defaults, image, session_timeouts).map_err(invalid)?;
            config.share_groups.validate_change(own, &configs).map_err(invalid)?;
            dead_letters::admit(image, access, edits, &mut configs)?;
            group_limit::admit(image, access, own, &mut configs)?;
            let record = |name, value| CatalogRecord::GroupConfig { group: group.clone(), name, value };
            Ok(changed_records(own, &configs, record))
        }
    }
}

fn only_deletes(alteration: &ConfigAlteration, names: &[&str]) -> bool {
    let is_deletion =
        |(name, edit): &(String, ConfigEdit)| *edit == ConfigEdit::Delete && names.contains(&name.as_str());
    !alteration.replace
        && alteration.edits.as_ref().is_ok_and(|edits| !edits.is_empty() && edits.iter().all(is_deletion))
}

fn invalid(message: String) -> ConfigsError {
    (ResponseError::InvalidConfig, message)
}

/// A broker config of share groups, or the config of topics or streams groups for which a broker config is the default.
fn find_dynamic(name: &str) -> Option<&'static ConfigDefinition> {
    share_config::find_broker_config(name)
        .or_else(|| topic_config::find_by_broker_name(name))
        .or_else(|| streams_config::definitions().find(|config| config.broker_name == name))
}

fn dynamic(name: &str) -> Result<(&'static ConfigDefinition, &'static str), ConfigsError> {
    let config = find_dynamic(name);
    if config.is_none() && kafka_configs::is_fixed(name) {
        let advice = "change its setting, which the config's documentation names, in the broker's config file";
        return Err((
            ResponseError::InvalidRequest,
            format!("Cannot update these configs dynamically: {name}; {advice}"),
        ));
    }

    if config.is_none()
        && let Some((stem, "hours" | "minutes")) = name.rsplit_once('.')
        && find_dynamic(&format!("{stem}.ms")).is_some()
    {
        return Err(invalid(format!("Unknown broker config name: {name}; use {stem}.ms")));
    }
    config
        .map(|config| (config, config.broker_name))
        .ok_or_else(|| invalid(format!("Unknown broker config name: {name}")))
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

/// Applies the changed configs to open partitions.
fn configure_logs(cluster: &ClusterServices, config: &Config, alteration: &ConfigAlteration) {
    let image = cluster.catalog.image();
    match alteration.resource_type {
        TOPIC => {
            if let Some(topic) = image.topic(&alteration.resource_name) {
                configure_stored_topic(cluster, config, topic.id);
            }
        }
        BROKER => {
            for topic in image.stored_topics() {
                configure_stored_topic(cluster, config, topic.id);
            }
        }
        // Coordinators read group configs from the catalog.
        _ => {}
    }
}

/// Gives a topic's open partitions its current configs. It repeats that while the catalog changes, so that the later of two
/// concurrent changes wins.
pub(crate) fn configure_stored_topic(cluster: &ClusterServices, config: &Config, id: Uuid) {
    loop {
        let image = cluster.catalog.image();
        let Some(topic) = image.stored_topic(id) else { return };
        if topics::is_internal(topic.name.as_str()) {
            return;
        }
        let defaults = image.config_defaults(&config.topic_defaults);
        let journaled = acknowledgement::is_journaled(config, topic);
        cluster.logs.configure(id, Arc::new(LogConfig { journaled, ..topic.log_config(&defaults) }));
        if cluster.catalog.image().version == image.version {
            return;
        }
    }
}

#[cfg(test)]
mod tests;
