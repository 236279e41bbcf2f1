//! Which records a change of configs deletes. It relies only on Kafka's own requests, so it works with any cluster.
//!
//! A *limit* is a config that bounds the life of records, such as `retention.ms`.
//!
//! A topic's config takes the first value that is set, in this order: on the topic, on its broker, for all brokers (the
//! *default* in names here), in the broker's file, and Kafka's built-in one. For example, a topic keeps records for 30 days,
//! and the broker's file says 7 days. A reset on the topic then lowers the limit to 7 days, and the older records are lost.
//!
//! The steps for each affected topic, for which all topics share their requests:
//!
//! 1. Compute its limits before and after the change (`limits_after`).
//! 2. Keep the limits that the change lowers (`RecordLoss::new`). Without any, the topic loses nothing.
//! 3. Count its records, and those that are already beyond the lowered limits (`Admin::count_records`).

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;

use super::client::Admin;
use super::configs::{Alteration, ConfigChange, ConfigEntry, ConfigResource, ConfigSource, ConfigSynonym};
use super::record_counts::{RecordCounts, Retention};
use super::topics::Topic;
use crate::error::{Error, Result};

/// A topic config, and the default that is built into Kafka.
#[derive(Clone, Copy)]
pub(crate) struct TopicConfig {
    pub(crate) name: &'static str,
    pub(crate) kafka_default: &'static str,
}

const CLEANUP_POLICY: TopicConfig = TopicConfig { name: "cleanup.policy", kafka_default: "delete" };
const RETENTION_MS: TopicConfig = TopicConfig { name: "retention.ms", kafka_default: "604800000" };
const RETENTION_BYTES: TopicConfig = TopicConfig { name: "retention.bytes", kafka_default: "-1" };

/// The configs by which records are deleted. The matching broker configs have the prefix `log.`.
pub(crate) const CLEANUP_CONFIGS: [TopicConfig; 3] = [CLEANUP_POLICY, RETENTION_MS, RETENTION_BYTES];
/// The configs for how long compaction keeps replaced records and tombstones. The matching broker configs have the prefix
/// `log.cleaner.`.
const COMPACTION_CONFIGS: [TopicConfig; 2] = [
    TopicConfig { name: "min.compaction.lag.ms", kafka_default: "0" },
    TopicConfig { name: "delete.retention.ms", kafka_default: "86400000" },
];

/// How many topics get a warning of their own. The others are summed up in one line.
const MAX_LISTED_TOPICS: usize = 20;

/// The most topics in a request for their limits. The response has about 500 bytes for each.
const MAX_LIMIT_TOPICS: usize = 5_000;

/// What a user confirms for a reset whose new value could not be read.
const UNREAD_DEFAULT: &str = "default";

type Changes = Vec<(String, ConfigChange)>;

/// Changes of configs that take effect together.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CombinedChanges {
    /// The changes for all brokers.
    pub defaults: Changes,
    pub topics: BTreeMap<String, Changes>,
}

/// Whether the records of a loss are counted, which takes most of the requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Counting {
    Count,
    /// Each topic is then taken to have records.
    Skip,
}

/// What a change deletes from one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordLoss {
    pub topic: String,
    /// `None` if the records were not counted.
    counts: Option<RecordCounts>,
    /// Whether the cluster deletes nothing at present, because it was restored.
    is_retention_paused: bool,
    enables_compaction: bool,
    /// The limits that the change lowers.
    lowered: Limits,
}

/// A loss of records that the tools refuse for a topic with deletion protection, until the user confirms its values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LossToConfirm {
    pub topic: String,
    /// Whole sentences that say what is lost.
    pub description: String,
    /// The new values that cause the loss, by the names of their configs.
    pub values: BTreeMap<String, String>,
}

/// A topic's limits, by the names of their configs. Unlimited ones, and those that its cleanup policy ignores, are left out.
type Limits = BTreeMap<&'static str, i64>;

/// The limits of topics with their synonyms, by the names of the topics.
type LimitConfigs = BTreeMap<String, Result<Vec<ConfigEntry>>>;

/// Converts the name of a broker config to that of the matching topic config: `log.retention.ms` to `retention.ms`.
/// The name of a topic config stays as it is.
pub fn topic_key(key: &str) -> &str {
    key.trim_start_matches("log.").trim_start_matches("cleaner.")
}

/// Whether a config of a topic or of the brokers decides how long records live.
pub fn is_cleanup_config(key: &str) -> bool {
    CLEANUP_CONFIGS.iter().chain(&COMPACTION_CONFIGS).any(|config| config.name == topic_key(key))
}

/// Explains why a loss of records cannot be confirmed with this key, if it cannot.
pub fn confirmation_key_problem(key: &str) -> Option<String> {
    let names: Vec<_> = CLEANUP_CONFIGS.iter().chain(&COMPACTION_CONFIGS).map(|config| config.name).collect();
    if names.contains(&key) {
        return None;
    }
    Some(format!("confirm_record_loss has the unknown key {key:?}. Its keys are: {}.", names.join(", ")))
}

/// The limits that a topic has after changes of its own configs and of those of all brokers. `entries` are its configs now.
fn limits_after(
    entries: &[ConfigEntry],
    topic_changes: &[(String, ConfigChange)],
    default_changes: &[(String, ConfigChange)],
) -> Limits {
    let new_value_of = |config: TopicConfig| {
        let entry = entries.iter().find(|entry| entry.name == config.name)?;
        let topic_change = find_change(topic_changes, |key| key == config.name);
        let default_change = find_change(default_changes, |key| topic_key(key) == config.name);
        let value = value_after(entry, topic_change, default_change);
        Some(value.unwrap_or_else(|| config.kafka_default.to_owned()))
    };
    let policies = new_value_of(CLEANUP_POLICY).unwrap_or_default();

    let mut limits = Limits::new();
    for policy in policies.split(',') {
        let configs = match policy.trim() {
            "delete" => [RETENTION_MS, RETENTION_BYTES],
            "compact" => COMPACTION_CONFIGS,
            _ => continue,
        };
        for config in configs {
            // A negative number means that there is no limit.
            if let Some(text) = new_value_of(config)
                && let Ok(limit) = text.trim().parse::<i64>()
                && limit >= 0
            {
                limits.insert(config.name, limit);
            }
        }
    }
    limits
}

fn find_change(changes: &[(String, ConfigChange)], matches_key: impl Fn(&str) -> bool) -> Option<&ConfigChange> {
    let (_key, change) = changes.iter().find(|(key, _)| matches_key(key))?;
    Some(change)
}

/// The value of a topic's config after these changes. `None` stands for Kafka's default.
fn value_after(
    entry: &ConfigEntry,
    topic_change: Option<&ConfigChange>,
    default_change: Option<&ConfigChange>,
) -> Option<String> {
    if let Some(ConfigChange::Set(value)) = topic_change {
        return Some(value.clone());
    }

    let has_own_value = entry.source == ConfigSource::Topic;
    let loses_own_value = has_own_value && matches!(topic_change, Some(ConfigChange::Delete));
    let follows_changed_default = !has_own_value && default_change.is_some();
    if loses_own_value || follows_changed_default {
        inherited_value(entry, default_change)
    } else {
        entry.value.clone()
    }
}

/// The value that a topic without one of its own inherits from the brokers. `None` stands for Kafka's default.
fn inherited_value(entry: &ConfigEntry, default_change: Option<&ConfigChange>) -> Option<String> {
    // Find the synonym with the highest precedence. Skip the topic's own value, and a default that is being changed.
    let synonym = entry.synonyms.iter().find(|synonym| match synonym.source {
        ConfigSource::Topic => false,
        ConfigSource::AllBrokers => default_change.is_none(),
        _ => true,
    });

    // A new default for all brokers applies, unless the broker has a value of its own.
    let broker_has_own_value = synonym.is_some_and(|synonym| synonym.source == ConfigSource::Broker);
    if let Some(ConfigChange::Set(value)) = default_change
        && !broker_has_own_value
    {
        return Some(value.clone());
    }

    value_in_topic_unit(synonym?)
}

impl ConfigEntry {
    /// The value that a topic has after a reset of this config, by its synonyms. `None` stands for Kafka's default.
    pub fn value_after_reset(&self) -> Option<String> {
        let default_change = None;
        inherited_value(self, default_change)
    }
}

impl Alteration {
    /// Whether a topic keeps fewer records than it would without this alteration's change of `key`. `entries` are the
    /// topic's configs now, with their synonyms.
    pub fn keeps_fewer_records_by(&self, key: &str, entries: &[ConfigEntry]) -> bool {
        let mut other_changes = self.changes.clone();
        other_changes.retain(|(other_key, _)| other_key != key);
        !lowered(&limits_after(entries, &other_changes, &[]), limits_after(entries, &self.changes, &[])).is_empty()
    }
}

/// A synonym's value in the unit of the topic's config. Brokers may have their retention in hours or minutes.
fn value_in_topic_unit(synonym: &ConfigSynonym) -> Option<String> {
    let value = synonym.value.as_deref()?;
    let unit_ms = match synonym.name.as_str() {
        "log.retention.hours" => 3_600_000,
        "log.retention.minutes" => 60_000,
        _ => return Some(value.to_owned()),
    };
    Some(value.parse::<i64>().ok()?.saturating_mul(unit_ms).to_string())
}

/// Keeps the `new` limits that are lower than in `old`, or that `old` does not have.
fn lowered(old: &Limits, mut new: Limits) -> Limits {
    new.retain(|name, new_limit| old.get(name).is_none_or(|old_limit| *new_limit < *old_limit));
    new
}

/// Whether these are the limits of a compacted topic: only such a topic has the limits of compaction.
fn compacts(limits: &Limits) -> bool {
    COMPACTION_CONFIGS.iter().any(|config| limits.contains_key(config.name))
}

impl RecordLoss {
    /// The effect of the changes on a topic, before its records are counted.
    fn new(topic: &str, entries: &[ConfigEntry], changes: &CombinedChanges) -> Self {
        let topic_changes = changes.topics.get(topic).cloned().unwrap_or_default();
        let old_limits = limits_after(entries, &[], &[]);
        let new_limits = limits_after(entries, &topic_changes, &changes.defaults);
        let lowered_limits = lowered(&old_limits, new_limits);

        Self {
            topic: topic.to_owned(),
            counts: None,
            is_retention_paused: false,
            enables_compaction: compacts(&lowered_limits) && !compacts(&old_limits),
            lowered: lowered_limits,
        }
    }

    fn may_have_records(&self) -> bool {
        self.counts.is_none_or(|counts| counts.total > 0)
    }

    fn expired(&self) -> i64 {
        self.counts.map_or(0, |counts| counts.expired)
    }

    fn causing_values(&self) -> BTreeMap<String, String> {
        let mut values = BTreeMap::new();
        for (name, limit) in &self.lowered {
            let is_compaction_limit = COMPACTION_CONFIGS.iter().any(|config| config.name == *name);
            if self.enables_compaction && is_compaction_limit {
                values.insert(CLEANUP_POLICY.name.to_owned(), "compact".to_owned());
            } else {
                values.insert((*name).to_owned(), limit.to_string());
            }
        }
        values
    }

    fn time_of_loss(&self) -> &'static str {
        if self.is_retention_paused { "when retention resumes after the restore" } else { "now" }
    }

    /// Lists those of `configs` that the change lowers, as in `retention.ms=1000 and retention.bytes=5`. `None` if there are none.
    fn lowered_text(&self, configs: &[TopicConfig]) -> Option<String> {
        let mut settings = Vec::new();
        for TopicConfig { name, .. } in configs {
            if let Some(limit) = self.lowered.get(name) {
                settings.push(format!("{name}={limit}"));
            }
        }
        if settings.is_empty() { None } else { Some(settings.join(" and ")) }
    }
}

impl fmt::Display for RecordLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let topic = &self.topic;
        let mut sentences = Vec::new();
        if let Some(limits) = self.lowered_text(&CLEANUP_CONFIGS) {
            sentences.push(match self.counts {
                None => format!("With {limits}, topic {topic} loses records sooner than before."),
                Some(RecordCounts { total, expired: 0 }) => format!(
                    "With {limits}, topic {topic} loses records sooner than before. It has {total}, and none is due yet."
                ),
                Some(RecordCounts { total, expired }) => {
                    let when = self.time_of_loss();
                    let later = if expired < total { ", and the others when they exceed it" } else { "" };
                    format!("With {limits}, topic {topic} loses {expired} of its {total} records {when}{later}.")
                }
            });
        }

        // The count cannot allow for this, because Kafka's protocol does not tell where segments begin.
        if self.expired() > 0 && self.lowered.contains_key(RETENTION_BYTES.name) {
            sentences.push("Fewer may go, or none, because retention.bytes deletes only whole segments.".to_owned());
        }

        if self.enables_compaction {
            let records = self.counts.map_or("records".to_owned(), |counts| format!("{} records", counts.total));
            sentences.push(format!("Of the {records} of topic {topic}, compaction keeps only the last of each key."));
        } else if let Some(limits) = self.lowered_text(&COMPACTION_CONFIGS) {
            sentences
                .push(format!("With {limits}, topic {topic} loses replaced records or tombstones sooner than before."));
        }
        f.write_str(&sentences.join(" "))
    }
}

impl LossToConfirm {
    /// Whether `confirmed` has each value. A list such as `compact,delete` confirms each of its items.
    pub fn is_confirmed_by(&self, confirmed: &BTreeMap<String, String>) -> bool {
        self.values.iter().all(|(name, value)| {
            let Some(confirmed_value) = confirmed.get(name) else { return false };
            value.split(',').all(|item| confirmed_value.split(',').any(|other| other.trim() == item.trim()))
        })
    }
}

/// The losses of the topics that have records. If they could not be counted, each change of a topic's cleanup configs is
/// taken for a loss.
pub fn losses_to_confirm(alteration: &Alteration, losses: &Result<Vec<RecordLoss>>) -> Vec<LossToConfirm> {
    if let Ok(losses) = losses {
        let to_confirm = losses.iter().filter(|loss| loss.may_have_records()).map(|loss| LossToConfirm {
            topic: loss.topic.clone(),
            description: loss.to_string(),
            values: loss.causing_values(),
        });
        return to_confirm.collect();
    }

    let ConfigResource::Topic(topic) = &alteration.resource else { return Vec::new() };
    let mut values = BTreeMap::new();
    for (key, change) in alteration.changes.iter().filter(|(key, _)| is_cleanup_config(key)) {
        let value = if let ConfigChange::Set(value) = change { value } else { UNREAD_DEFAULT };
        values.insert(key.clone(), value.to_owned());
    }
    vec![LossToConfirm { topic: topic.clone(), description: loss_warnings(losses).join(" "), values }]
}

/// The warnings to show: one for each of the first topics and a summary of the rest, or the reason why counting failed.
pub fn loss_warnings(losses: &Result<Vec<RecordLoss>>) -> Vec<String> {
    let losses = match losses {
        Ok(losses) => losses,
        Err(error) => return vec![format!("The change may delete records, which could not be counted: {error}")],
    };

    let (listed, rest) = losses.split_at(losses.len().min(MAX_LISTED_TOPICS));
    let mut lines: Vec<String> = listed.iter().map(ToString::to_string).collect();
    if let Some(first) = rest.first() {
        let expired: i64 = rest.iter().map(RecordLoss::expired).sum();
        lines.push(format!("{} more topics lose records, {expired} of them {}.", rest.len(), first.time_of_loss()));
    }
    lines
}

impl Admin {
    /// The topics whose records an alteration deletes sooner, those with the most expired ones first. For a config of the
    /// brokers, it finds only the topics that have records and that the user may describe.
    pub async fn record_losses(&self, alteration: &Alteration) -> Result<Vec<RecordLoss>> {
        self.combined_losses(alteration, CombinedChanges::default()).await
    }

    /// Like [`Self::record_losses`], for an alteration that is made together with other changes.
    pub async fn combined_losses(
        &self,
        alteration: &Alteration,
        mut all_changes: CombinedChanges,
    ) -> Result<Vec<RecordLoss>> {
        let Alteration { resource, changes } = alteration;
        if !changes.iter().any(|(key, _)| is_cleanup_config(key)) {
            return Ok(Vec::new());
        }

        match resource {
            ConfigResource::Group(_) => Ok(Vec::new()),
            ConfigResource::Topic(name) => {
                all_changes.topics = BTreeMap::from([(name.clone(), changes.clone())]);
                self.losses_by_topic(&all_changes, Counting::Count).await.remove(name).unwrap_or(Ok(Vec::new()))
            }
            ConfigResource::Broker(_) => {
                // `limits_after` uses the first change of a key. Put this alteration first, so that it overrides the others.
                all_changes.defaults = [changes.clone(), all_changes.defaults].concat();
                self.losses_of_all_topics(&all_changes).await
            }
        }
    }

    /// The result of [`Self::record_losses`] for each topic in `changes`, by name.
    pub async fn losses_by_topic(
        &self,
        changes: &CombinedChanges,
        counting: Counting,
    ) -> BTreeMap<String, Result<Vec<RecordLoss>>> {
        let mut results = BTreeMap::new();
        let mut names = Vec::new();
        for (name, topic_changes) in &changes.topics {
            results.insert(name.clone(), Ok(Vec::new()));
            if topic_changes.iter().any(|(key, _)| is_cleanup_config(key)) {
                names.push(name.as_str());
            }
        }

        match self.topics_with_limits(&names, counting).await {
            Ok((topics, configs)) => {
                for (name, loss) in self.losses_of_topics(&topics, &configs, changes, counting).await {
                    results.insert(name, loss.map(|loss| vec![loss]));
                }
            }
            Err(error) => {
                for name in names {
                    results.insert(name.to_owned(), Err(error.clone()));
                }
            }
        }
        results
    }

    /// Leaves out empty topics, because the change does not name them.
    async fn losses_of_all_topics(&self, changes: &CombinedChanges) -> Result<Vec<RecordLoss>> {
        let topics = self.list_topics().await?;
        let names = Vec::from_iter(topics.iter().map(|topic| topic.name.as_str()));
        let configs = self.limit_configs(&names).await?;

        let results = self.losses_of_topics(&topics, &configs, changes, Counting::Count).await;
        let mut losses = results.into_values().collect::<Result<Vec<_>>>()?;
        losses.retain(RecordLoss::may_have_records);
        losses.sort_by_key(|loss| Reverse(loss.expired()));
        Ok(losses)
    }

    /// A topic that cannot be described, such as one that does not exist yet, is left out.
    async fn topics_with_limits(&self, names: &[&str], counting: Counting) -> Result<(Vec<Topic>, LimitConfigs)> {
        // A description gives the partitions to count, and tells whether a topic is internal.
        let mut topics = Vec::new();
        let mut names_to_describe = Vec::new();
        for &name in names {
            if counting == Counting::Count || name.starts_with('_') {
                names_to_describe.push(name);
            } else {
                topics.push(Topic { name: name.to_owned(), topic_id: None, internal: false, partitions: Vec::new() });
            }
        }

        let (descriptions, configs) = tokio::join!(self.describe_topics(&names_to_describe), self.limit_configs(names));
        topics.extend(descriptions?.into_values().flatten());
        Ok((topics, configs?))
    }

    async fn limit_configs(&self, names: &[&str]) -> Result<LimitConfigs> {
        let keys = Vec::from_iter(CLEANUP_CONFIGS.iter().chain(&COMPACTION_CONFIGS).map(|config| config.name));
        let mut configs = LimitConfigs::new();
        for batch in names.chunks(MAX_LIMIT_TOPICS) {
            let resources = Vec::from_iter(batch.iter().map(|name| ConfigResource::Topic((*name).to_owned())));
            for (resource, entries) in self.describe_some_configs(&resources, &keys).await? {
                if let ConfigResource::Topic(name) = resource {
                    configs.insert(name, entries);
                }
            }
        }
        Ok(configs)
    }

    /// The losses of those topics whose limits the changes lower. Leaves out internal topics, and topics that are deleted
    /// between the requests.
    async fn losses_of_topics(
        &self,
        topics: &[Topic],
        configs: &LimitConfigs,
        changes: &CombinedChanges,
        counting: Counting,
    ) -> BTreeMap<String, Result<RecordLoss>> {
        let mut results = BTreeMap::new();
        let mut losses = Vec::new();
        let mut retentions = Vec::new();
        for topic in topics.iter().filter(|topic| !topic.internal) {
            let loss = match configs.get(&topic.name) {
                Some(Ok(entries)) => RecordLoss::new(&topic.name, entries, changes),
                Some(Err(error)) => {
                    results.insert(topic.name.clone(), Err(error.clone()));
                    continue;
                }
                // The response omits the topic, so none of its limits is known.
                None => continue,
            };
            if !loss.lowered.is_empty() {
                let max_age_ms = loss.lowered.get(RETENTION_MS.name).copied();
                let max_bytes = loss.lowered.get(RETENTION_BYTES.name).copied();
                retentions.push(Retention { topic, max_age_ms, max_bytes });
                losses.push(loss);
            }
        }

        match counting {
            Counting::Skip => results.extend(losses.into_iter().map(|loss| (loss.topic.clone(), Ok(loss)))),
            Counting::Count => results.extend(self.count_losses(losses, &retentions).await),
        }
        results.retain(|_, result| !result.as_ref().is_err_and(Error::is_not_found));
        results
    }

    /// Adds the counts to the losses. `retentions` has an entry for each, in the same order.
    async fn count_losses(
        &self,
        losses: Vec<RecordLoss>,
        retentions: &[Retention<'_>],
    ) -> BTreeMap<String, Result<RecordLoss>> {
        let all_counts = self.count_records(retentions).await;

        // Apache Kafka has no such status, and not every user may read it.
        let has_expired_records = all_counts.iter().flatten().any(|counts| counts.expired > 0);
        let is_retention_paused = has_expired_records
            && self.cluster_status().await.is_ok_and(|status| status.retention_resumes_ms.is_some());

        let mut results = BTreeMap::new();
        for (loss, counts) in losses.into_iter().zip(all_counts) {
            let name = loss.topic.clone();
            results.insert(name, counts.map(|counts| RecordLoss { counts: Some(counts), is_retention_paused, ..loss }));
        }
        results
    }

    /// The warning about adding partitions to a compacted topic. `None` if the topic is empty, is not compacted after
    /// `changes`, or cannot be described.
    pub async fn moved_keys_warning(&self, name: &str, changes: &[(String, ConfigChange)]) -> Option<String> {
        self.moved_keys_warnings(&BTreeMap::from([(name.to_owned(), changes.to_vec())])).await.pop()
    }

    /// Like [`Self::moved_keys_warning`] for many topics, each with the changes of its configs.
    pub async fn moved_keys_warnings(&self, changes: &BTreeMap<String, Changes>) -> Vec<String> {
        let names = Vec::from_iter(changes.keys().map(String::as_str));
        let configs = self.limit_configs(&names).await.unwrap_or_default();
        let mut compacted_names = Vec::new();
        for (name, topic_changes) in changes {
            if let Some(Ok(entries)) = configs.get(name)
                && compacts(&limits_after(entries, topic_changes, &[]))
            {
                compacted_names.push(name.as_str());
            }
        }

        let topics = self.describe_topics(&compacted_names).await.unwrap_or_default();
        let mut retentions = Vec::new();
        for topic in topics.values().flatten() {
            retentions.push(Retention { topic, max_age_ms: None, max_bytes: None });
        }
        let all_counts = self.count_records(&retentions).await;

        let mut warnings = Vec::new();
        for (retention, counts) in retentions.iter().zip(all_counts) {
            let is_known_to_be_empty = counts.is_ok_and(|counts| counts.total == 0);
            if !is_known_to_be_empty {
                warnings.push(format!(
                    "Topic {} is compacted, and more partitions move its keys for good: a key's old record stays in its former \
                     partition, where no update or tombstone replaces it. To avoid that, copy the records to a new topic.",
                    retention.topic.name
                ));
            }
        }
        warnings
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::ConfigSynonym;

    fn entry(name: &str, values: &[(ConfigSource, &str, &str)]) -> ConfigEntry {
        let synonym = |(source, name, value): &(_, &str, &str)| ConfigSynonym {
            name: (*name).to_owned(),
            value: Some((*value).to_owned()),
            source: *source,
        };
        ConfigEntry {
            name: name.to_owned(),
            value: Some(values[0].2.to_owned()),
            source: values[0].0,
            read_only: false,
            sensitive: false,
            synonyms: values.iter().map(synonym).collect(),
            documentation: None,
            type_code: 0,
        }
    }

    #[test]
    fn a_loss_is_confirmed_only_by_the_values_that_cause_it() {
        let entries = [("cleanup.policy", "delete"), ("retention.ms", "-1"), ("delete.retention.ms", "5")]
            .map(|(name, value)| entry(name, &[(ConfigSource::Topic, name, value)]));
        let changes = [("retention.ms", "7"), ("cleanup.policy", "compact,delete")]
            .map(|(name, value)| (name.to_owned(), ConfigChange::Set(value.to_owned())))
            .to_vec();
        let alteration = Alteration { resource: ConfigResource::Topic("orders".to_owned()), changes: changes.clone() };
        let topics = BTreeMap::from([("orders".to_owned(), changes)]);
        let skipped = RecordLoss::new("orders", &entries, &CombinedChanges { topics, defaults: Vec::new() });
        let empty = RecordLoss { counts: Some(RecordCounts::default()), ..skipped.clone() };
        assert!(losses_to_confirm(&alteration, &Ok(vec![empty.clone()])).is_empty());

        let counted = Ok(vec![RecordLoss { counts: Some(RecordCounts { total: 1, expired: 0 }), ..empty }]);
        let uncounted = Err(crate::Error::Settings("refused".to_owned()));
        for losses in [counted, uncounted, Ok(vec![skipped])] {
            let loss = losses_to_confirm(&alteration, &losses).pop().expect("a loss");
            let is_confirmed_by = |retention: &str, policy: &str| {
                let values = [("retention.ms", retention), ("cleanup.policy", policy)];
                loss.is_confirmed_by(&values.map(|(name, value)| (name.to_owned(), value.to_owned())).into())
            };
            assert!(is_confirmed_by("7", "delete, compact"));
            assert!(!is_confirmed_by("70", "compact,delete") && !is_confirmed_by("7", "delete"));
            assert!(!loss.is_confirmed_by(&BTreeMap::new()));
        }
    }

    #[test]
    fn removed_config_has_the_value_of_the_next_synonym_in_its_unit() {
        use ConfigSource::{AllBrokers, File, Topic};
        let policy = entry("cleanup.policy", &[(Topic, "cleanup.policy", "delete")]);
        let hours = (File, "log.retention.hours", "2");
        let own = [policy.clone(), entry("retention.ms", &[(Topic, "retention.ms", "-1"), hours])];
        let shared = [policy, entry("retention.ms", &[(AllBrokers, "log.retention.ms", "-1"), hours])];
        let of_topic = [("retention.ms".to_owned(), ConfigChange::Delete)];
        let of_brokers = [("log.retention.ms".to_owned(), ConfigChange::Delete)];
        assert_eq!(limits_after(&own, &of_topic, &[])["retention.ms"], 7_200_000);
        assert!(limits_after(&own, &[], &of_brokers).is_empty(), "the topic's own value stays");
        assert!(limits_after(&shared, &of_topic, &[]).is_empty(), "the topic has no value to remove");
        assert_eq!(limits_after(&shared, &[], &of_brokers)["retention.ms"], 7_200_000);
    }
}
