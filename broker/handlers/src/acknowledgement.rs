//! What acknowledges the records of a topic: its config `acknowledge`, or the setting `cluster.acknowledge`.

use std::collections::BTreeMap;

use lockgate_catalog::topic_config::acknowledge::{BUCKET, JOURNAL, NAME, wants_journal};
use lockgate_catalog::{CatalogImage, Topic};
use lockgate_common::features::Feature;
use lockgate_config::{Acknowledgement, Config};

use crate::TopicError;

/// The synonym under which DescribeConfigs shows the default.
pub(super) const SETTING: &str = "cluster.acknowledge";

pub fn is_journal_default(config: &Config) -> bool {
    config.cluster.url.is_some() && config.cluster.acknowledge == Acknowledgement::Journal
}

/// Whether topics may have a journal. If the default is the bucket, the operator has to bound the wait for lost journal
/// members first: otherwise one topic could keep all others of its shard offline forever.
pub fn allows_journals(config: &Config) -> bool {
    is_journal_default(config) || config.cluster.url.is_some() && config.cluster.journal_wait_ms.is_some()
}

/// Whether the journal acknowledges the topic's records on this broker. Internal topics have no config of their own.
pub fn is_journaled(config: &Config, topic: &Topic) -> bool {
    allows_journals(config) && wants_journal(&topic.configs).unwrap_or_else(|| is_journal_default(config))
}

/// The config file's defaults for topics. In a cluster they always include `acknowledge`: tools do not copy static
/// broker configs to Apache Kafka, which would refuse this one.
pub(super) fn file_defaults(config: &Config) -> BTreeMap<String, String> {
    let mut defaults = config.topic_defaults.clone();
    if config.cluster.url.is_some() {
        defaults.insert(NAME.to_owned(), if is_journal_default(config) { JOURNAL } else { BUCKET }.to_owned());
    }
    defaults
}

/// Refuses a new value of `acknowledge` that would not take effect on all brokers.
pub(super) fn check_change(
    config: &Config,
    image: &CatalogImage,
    before: &BTreeMap<String, String>,
    after: &BTreeMap<String, String>,
) -> Result<(), TopicError> {
    let changed = after.get(NAME).filter(|value| config.cluster.url.is_some() && before.get(NAME) != Some(value));
    let Some(value) = changed else { return Ok(()) };
    let refuse =
        |reason: &str| Err(TopicError::Config(format!("Invalid value {value} for configuration {NAME}: {reason}")));
    if value == JOURNAL && !allows_journals(config) {
        return refuse(
            "the cluster has no journals; set `cluster.journal_wait_ms` on all brokers, for example to 120000, and \
             restart them one by one",
        );
    }
    if !image.has_format(Feature::DataObjects) {
        return refuse(
            "brokers of an earlier release would ignore it; upgrade all brokers, and retry when the cluster has \
             switched to format 5, 15 minutes after the last upgrade",
        );
    }
    Ok(())
}
