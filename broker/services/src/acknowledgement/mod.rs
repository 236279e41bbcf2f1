//! Decides when a topic's records are acknowledged, by its config `acknowledge` or else the setting `cluster.acknowledge`.
//!
//! With `bucket`, a producer gets its response when object storage has the records. With `journal`, it gets the response as soon as
//! the disks of the journal's members have a copy. With `auto`, the leader switches between the two depending on the load.

pub mod advice;
mod auto;
mod disk;
mod load;
mod prices;

use std::collections::BTreeMap;

use lockgate_catalog::topic_config::acknowledge::{AUTO, Acknowledger, BUCKET, JOURNAL, NAME};
use lockgate_catalog::{CatalogImage, Topic};
use lockgate_config::{Acknowledgement, Config};

pub use self::load::{ProduceLoad, ProduceSample};
use crate::topics::TopicError;

/// The synonym under which DescribeConfigs shows the default.
pub const SETTING: &str = "cluster.acknowledge";

fn is_cluster(config: &Config) -> bool {
    config.cluster.url.is_some()
}

/// Whether topics without a config of their own use the journal, always or with `auto`.
pub fn is_journal_default(config: &Config) -> bool {
    is_cluster(config) && config.cluster.acknowledge != Acknowledgement::Bucket
}

/// Whether topics may have a journal. A deployment that does not keep the brokers' disks leaves `journal_folder` empty.
pub fn allows_journals(config: &Config) -> bool {
    config.journal_path().is_some()
}

/// Whether the settings or a topic ask for the journal, even if this broker cannot provide it.
pub fn is_journal_wanted(config: &Config, image: &CatalogImage) -> bool {
    is_journal_default(config)
        || image.topics.values().any(|topic| Acknowledger::of(&topic.configs) == Acknowledger::Journal)
}

/// Whether the journal acknowledges the topic's records on this broker. Internal topics always follow the default.
pub fn is_journaled(config: &Config, topic: &Topic) -> bool {
    if !allows_journals(config) {
        return false;
    }
    match Acknowledger::of(&topic.configs) {
        Acknowledger::Journal => true,
        Acknowledger::Bucket => false,
        Acknowledger::ClusterDefault => is_journal_default(config),
    }
}

/// Whether the topic has `auto`, by its own config or by default. [`is_journaled`] treats `auto` like `journal`.
pub(crate) fn is_auto(config: &Config, topic: &Topic) -> bool {
    match topic.configs.get(NAME) {
        Some(value) => value == AUTO,
        None => config.cluster.acknowledge == Acknowledgement::Auto,
    }
}

/// The config file's defaults for topics. In a cluster they always include `acknowledge`, so that it is shown as a static broker
/// config. Tools that copy topics skip such configs, which matters because Apache Kafka would refuse this one.
pub fn file_defaults(config: &Config) -> BTreeMap<String, String> {
    let mut defaults = config.topic_defaults.clone();
    if is_cluster(config) {
        let value = match config.cluster.acknowledge {
            Acknowledgement::Bucket => BUCKET,
            Acknowledgement::Journal => JOURNAL,
            Acknowledgement::Auto => AUTO,
        };
        defaults.insert(NAME.to_owned(), value.to_owned());
    }
    defaults
}

/// Refuses a new value of `acknowledge` that would not take effect.
pub(crate) fn check_change(
    config: &Config,
    before: &BTreeMap<String, String>,
    after: &BTreeMap<String, String>,
) -> Result<(), TopicError> {
    let Some(value) = after.get(NAME) else { return Ok(()) };
    // A single broker ignores the config, and a value that is stored already has passed this check.
    if !is_cluster(config) || before.get(NAME) == Some(value) {
        return Ok(());
    }

    if value != BUCKET && !allows_journals(config) {
        return Err(TopicError::Config(format!(
            "Invalid value {value} for configuration {NAME}: the cluster has no journals, because `journal_folder` is empty; \
             it needs brokers whose disks are kept"
        )));
    }
    Ok(())
}
