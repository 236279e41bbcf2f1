//! Configs of topics, brokers and consumer groups: finds resources, and validates and applies changes.
//!
//! An *edit* changes one config, and an *alteration* is all edits of one resource. [`alter`] runs the asynchronous checks, stores
//! the valid alterations in one catalog change, writes the audit log, and passes the new configs to the open partitions.

mod decide;
pub(crate) mod group_limit;

use std::collections::HashSet;
use std::convert::Infallible;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::protocol::StrBytes;
use lockgate_auth::Access;
use lockgate_catalog::acl::CLUSTER_NAME;
use lockgate_catalog::{CatalogImage, ChangeError, Topic, TopicName};
use lockgate_cluster_state::view::ConfirmedLeases;
use lockgate_config::Config;
use lockgate_coordinator::group::limits::MAX_NAME_BYTES;
use lockgate_log::LogConfig;
use uuid::Uuid;

use self::decide::decide_change;
use crate::cluster::ClusterServices;
use crate::{Services, acknowledgement, dead_letters, schemas, topics};

/// Kafka's codes of the resource types that have configs.
pub const TOPIC: i8 = 2;
pub const BROKER: i8 = 4;
pub const GROUP: i8 = 32;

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
            match image.topic(name.as_str()) {
                Some(topic) => Ok(Resource::Topic(topic.clone())),
                None => Err((ResponseError::UnknownTopicOrPartition, format!("The topic '{name}' does not exist."))),
            }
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

/// What an alteration does to the configs that it does not name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnnamedConfigs {
    Keep,
    Reset,
}

/// The changes of one resource.
pub struct ConfigAlteration {
    pub resource_type: i8,
    pub resource_name: StrBytes,
    /// The edits by config name. A check that refuses the alteration replaces them with its error.
    pub edits: Result<Vec<(String, ConfigEdit)>, ConfigsError>,
    pub unnamed_configs: UnnamedConfigs,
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
    check_before_change(services, access, leases, &mut alterations).await;

    let results = decide_and_store(&services.config, &services.cluster, access, &alterations, validate_only).await;
    if validate_only {
        return results;
    }

    for (alteration, result) in alterations.iter().zip(&results) {
        let error = result.as_ref().err().map(|(code, _)| *code);
        services.audit().log_result(access.session(), "AlterConfigs", &audit_text(alteration, error.is_none()), error);
    }
    for (alteration, result) in alterations.iter().zip(&results) {
        if result.is_ok() {
            put_into_effect(&services.config, &services.cluster, alteration);
        }
    }
    results
}

/// Validates each alteration against the newest catalog, and stores the valid ones unless `validate_only` is set.
async fn decide_and_store(
    config: &Config,
    cluster: &ClusterServices,
    access: &Access,
    alterations: &[ConfigAlteration],
    validate_only: bool,
) -> Vec<Result<(), ConfigsError>> {
    let change = cluster.catalog.change(|image| {
        let mut records = Vec::new();
        let mut results = Vec::with_capacity(alterations.len());
        for alteration in alterations {
            let node_id = cluster.membership.id();
            match decide_change(image, config, node_id, access, alteration) {
                Ok(new_records) => {
                    records.extend(new_records);
                    results.push(Ok(()));
                }
                Err(error) => results.push(Err(error)),
            }
        }
        if validate_only {
            records.clear();
        }
        Ok::<_, Infallible>((records, results))
    });

    match change.await {
        Ok(results) => results,
        Err(ChangeError::Catalog(error)) => {
            vec![Err((error.code(), error.to_string())); alterations.len()]
        }
    }
}

/// Runs the asynchronous checks, which cannot be part of the catalog change. A failed check replaces the edits with its error.
async fn check_before_change(
    services: &Services,
    access: &Access,
    leases: &ConfirmedLeases,
    alterations: &mut [ConfigAlteration],
) {
    // Find out whether the schema registry uses a topic, which restricts its configs.
    for alteration in
        alterations.iter_mut().filter(|alteration| alteration.resource_type == TOPIC && alteration.edits.is_ok())
    {
        if let Err(error) = schemas::update_protection(services, &alteration.resource_name).await {
            alteration.edits = Err(error.into());
        }
    }

    // A user who lets a group copy records into its dead letter topic has to be allowed to read those records.
    for alteration in alterations.iter_mut().filter(|alteration| alteration.resource_type == GROUP) {
        if !access.is_in_plan()
            && dead_letters::chooses_copies(access.image(), alteration)
            && let Err(error) =
                services.dead_letters().check_copied_topics(access, leases, &alteration.resource_name).await
        {
            alteration.edits = Err(error);
        }
    }

    group_limit::check(services.entry_counts(), access, leases, alterations).await;
}

fn put_into_effect(config: &Config, cluster: &ClusterServices, alteration: &ConfigAlteration) {
    configure_logs(cluster, config, alteration);
    for (name, edit) in alteration.edits.as_deref().unwrap_or_default() {
        if let ConfigEdit::Set(value) = edit {
            warn_of_tiered_storage(cluster, &alteration.resource_name, name, value);
        }
    }
}

/// Logs a warning if a new config of a topic asks a single broker for tiered storage.
pub(crate) fn warn_of_tiered_storage(cluster: &ClusterServices, topic: &str, config: &str, value: &str) {
    if cluster.membership.is_single_broker() && lockgate_common::tiered_storage::is_requested(config, value) {
        tracing::warn!(topic, config, "tiered storage has no effect: all records stay on this broker's disk");
    }
}

/// Describes an alteration for the audit log. Values are left out if it was refused: Lockgate has no secret configs, but a client
/// may have tried to set one of Kafka's passwords.
fn audit_text(alteration: &ConfigAlteration, has_succeeded: bool) -> String {
    let name = alteration.resource_name.as_str();
    let mut text = match alteration.resource_type {
        TOPIC => format!("Topic:{name}"),
        GROUP => format!("Group:{name}"),
        _ => format!("Cluster:{}", if name.is_empty() { CLUSTER_NAME } else { name }),
    };

    for (config, edit) in alteration.edits.as_deref().unwrap_or_default() {
        text.push(' ');
        if has_succeeded {
            text += &edit_text(config, edit);
        } else {
            text += config;
        }
    }
    if alteration.unnamed_configs == UnnamedConfigs::Reset {
        text += " (replaces all)";
    }
    text
}

fn edit_text(config: &str, edit: &ConfigEdit) -> String {
    match edit {
        ConfigEdit::Set(value) => format!("{config}={value}"),
        ConfigEdit::Append(value) => format!("{config}+={value}"),
        ConfigEdit::Subtract(value) => format!("{config}-={value}"),
        ConfigEdit::Delete => format!("-{config}"),
    }
}

/// Refuses all alterations of a resource that the request names more than once.
fn refuse_duplicates(alterations: &mut [ConfigAlteration]) {
    let mut seen = HashSet::new();
    let mut duplicates = HashSet::new();
    for alteration in alterations.iter() {
        let resource = (alteration.resource_type, alteration.resource_name.clone());
        let is_first_mention = seen.insert(resource.clone());
        if !is_first_mention {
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
            // The stored topics include deleted ones that can still be restored.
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
