//! Which records a change of configs deletes. It relies only on Kafka's own requests, so it works with any cluster.
//!
//! A *limit* is a config that bounds the life of records, such as `retention.ms`. A *reset* is a change that removes a
//! value, so that a default applies. A config's *synonyms* are Kafka's list of its values at all levels, by precedence.
//!
//! A topic's config takes the first value that is set, in this order: on the topic, on its broker, for all brokers (the
//! *default* in names here), in the broker's file, and Kafka's built-in one. For example, a topic keeps records for 30 days,
//! and the broker's file says 7 days. A reset on the topic then lowers the limit to 7 days, and the older records are lost.
//!
//! The steps for each affected topic:
//!
//! 1. Compute its limits before and after the change (`limits_after`).
//! 2. Keep the limits that the change lowers (`RecordLoss::new`). Without any, the topic loses nothing.
//! 3. Count its records, and those that are already beyond the lowered limits (`Admin::count_records`).

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;

use time::OffsetDateTime;

use super::client::Admin;
use super::configs::{
    Alteration, ConfigChange, ConfigEntry, ConfigResource, ConfigSource, ConfigSynonym, DESCRIBE_BATCH_SIZE,
};
use super::offsets::{OffsetSpec, TopicPartition};
use super::topics::Topic;
use crate::error::Result;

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
const LISTED_TOPICS: usize = 20;

/// What a user confirms for a reset whose new value could not be read.
const UNREAD_DEFAULT: &str = "default";

/// Changes, each with the name of its config.
type Changes = Vec<(String, ConfigChange)>;

/// Changes of configs that take effect together.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CombinedChanges {
    /// The changes for all brokers.
    pub defaults: Changes,
    pub topics: BTreeMap<String, Changes>,
}

/// What a change deletes from one topic. The numbers count offsets, so they include transaction markers and compacted records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordLoss {
    pub topic: String,
    /// The number of records in the topic.
    records: i64,
    /// The number of records that are already beyond the new retention.
    expired: i64,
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

/// The result of counting a topic's records.
#[derive(Default)]
struct RecordCounts {
    total: i64,
    /// The number of records that exceed the retention limits.
    expired: i64,
}

/// The offsets of one partition's log.
struct LogOffsets {
    start: i64,
    /// Where the log will start once the records older than `retention.ms` are deleted.
    start_after_expiry: i64,
    end: i64,
}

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

/// The first change whose key matches.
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

/// Keeps only those `new` limits that are lower than in `old`, or that `old` does not have.
fn lowered(old: &Limits, mut new: Limits) -> Limits {
    new.retain(|name, new_limit| old.get(name).is_none_or(|old_limit| *new_limit < *old_limit));
    new
}

/// Whether these are the limits of a compacted topic: only such a topic has the limits of compaction.
fn compacts(limits: &Limits) -> bool {
    COMPACTION_CONFIGS.iter().any(|config| limits.contains_key(config.name))
}

/// A topic's `retention.bytes`, and the sizes that it is compared with.
struct SizeLimit {
    max_bytes: i64,
    /// The bytes in each log, sorted by partition.
    log_sizes: Vec<i64>,
}

impl SizeLimit {
    /// Estimates how many of a log's `records` exceed the limit, assuming that all have the same size.
    fn excess_records(&self, log_index: usize, records: i64) -> i64 {
        let Some(&size_bytes) = self.log_sizes.get(log_index) else { return 0 };
        let excess_bytes = (size_bytes - self.max_bytes).max(0);
        let excess_fraction = excess_bytes as f64 / size_bytes.max(1) as f64;
        (records as f64 * excess_fraction).ceil() as i64
    }
}

impl RecordLoss {
    /// The effect of the changes on a topic, before its records are counted.
    fn new(topic: &str, entries: &[ConfigEntry], changes: &CombinedChanges) -> Self {
        let topic_changes = changes.topics.get(topic).cloned().unwrap_or_default();
        // With no changes, these are the limits that the topic has now.
        let old_limits = limits_after(entries, &[], &[]);
        let new_limits = limits_after(entries, &topic_changes, &changes.defaults);
        let lowered_limits = lowered(&old_limits, new_limits);

        Self {
            topic: topic.to_owned(),
            records: 0,
            expired: 0,
            is_retention_paused: false,
            enables_compaction: compacts(&lowered_limits) && !compacts(&old_limits),
            lowered: lowered_limits,
        }
    }

    /// The new values that cause the loss, by the names of their configs.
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
        let Self { topic, records, expired, .. } = self;
        let mut sentences = Vec::new();
        if let Some(limits) = self.lowered_text(&CLEANUP_CONFIGS) {
            let when = self.time_of_loss();
            let later = if expired < records { ", and the others when they exceed it" } else { "" };
            sentences.push(if *expired > 0 {
                format!("With {limits}, topic {topic} loses {expired} of its {records} records {when}{later}.")
            } else {
                format!("With {limits}, topic {topic} loses records sooner than before. It has {records}, and none is due yet.")
            });
        }

        // The count cannot allow for this, because Kafka's protocol does not tell where segments begin.
        if *expired > 0 && self.lowered.contains_key(RETENTION_BYTES.name) {
            sentences.push("Fewer may go, or none, because retention.bytes deletes only whole segments.".to_owned());
        }

        if self.enables_compaction {
            sentences.push(format!(
                "Of the {records} records of topic {topic}, compaction keeps only the last of each key."
            ));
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
        let to_confirm = losses.iter().filter(|loss| loss.records > 0).map(|loss| LossToConfirm {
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

    let (listed, rest) = losses.split_at(losses.len().min(LISTED_TOPICS));
    let mut lines: Vec<String> = listed.iter().map(ToString::to_string).collect();
    if let Some(first) = rest.first() {
        let expired: i64 = rest.iter().map(|loss| loss.expired).sum();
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

        let topics: Vec<_> = match resource {
            ConfigResource::Group(_) => return Ok(Vec::new()),
            ConfigResource::Topic(name) => {
                all_changes.topics.insert(name.clone(), changes.clone());
                // A topic that cannot be described, such as one that does not exist yet, is left out.
                self.describe_topics(&[name]).await?.into_values().filter_map(Result::ok).collect()
            }
            ConfigResource::Broker(_) => {
                // `limits_after` uses the first change of a key. Put this alteration first, so that it overrides the others.
                all_changes.defaults = [changes.clone(), all_changes.defaults].concat();
                self.list_topics().await?
            }
        };

        let mut losses = Vec::new();
        for batch in topics.chunks(DESCRIBE_BATCH_SIZE) {
            losses.extend(self.losses_of_topics(batch, &all_changes).await?);
        }

        // An empty topic is reported only if the alteration names it.
        if matches!(resource, ConfigResource::Broker(_)) {
            losses.retain(|loss| loss.records > 0);
        }

        // Apache Kafka has no such status, and not every user may read it.
        if losses.iter().any(|loss| loss.expired > 0)
            && self.cluster_status().await.is_ok_and(|status| status.retention_resumes_ms.is_some())
        {
            for loss in &mut losses {
                loss.is_retention_paused = true;
            }
        }

        losses.sort_by_key(|loss| Reverse(loss.expired));
        Ok(losses)
    }

    /// The losses of those topics whose limits the changes lower. Leaves out internal topics, and topics that are deleted
    /// between the requests.
    async fn losses_of_topics(&self, topics: &[Topic], changes: &CombinedChanges) -> Result<Vec<RecordLoss>> {
        let resources: Vec<_> = topics.iter().map(|topic| ConfigResource::Topic(topic.name.clone())).collect();
        let mut configs: BTreeMap<_, _> = self.describe_configs(&resources).await?.into_iter().collect();

        let mut losses = Vec::new();
        for (topic, resource) in topics.iter().zip(&resources) {
            if topic.internal {
                continue;
            }
            let entries = match configs.remove(resource) {
                Some(Ok(entries)) => entries,
                Some(Err(error)) if error.is_not_found() => continue,
                Some(Err(error)) => return Err(error),
                // The response omits the topic, so none of its limits is known.
                None => continue,
            };

            let loss = RecordLoss::new(&topic.name, &entries, changes);
            if loss.lowered.is_empty() {
                continue;
            }
            match self.count_records(topic, &loss.lowered).await {
                Ok(counts) => losses.push(RecordLoss { records: counts.total, expired: counts.expired, ..loss }),
                Err(error) if error.is_not_found() => {}
                Err(error) => return Err(error),
            }
        }
        Ok(losses)
    }

    /// The warning about adding partitions to a compacted topic. `None` if the topic is empty, is not compacted after
    /// `changes`, or cannot be described.
    pub async fn moved_keys_warning(&self, name: &str, changes: &[(String, ConfigChange)]) -> Option<String> {
        let mut configs = self.describe_configs(&[ConfigResource::Topic(name.to_owned())]).await.ok()?;
        let (_resource, entries) = configs.pop()?;
        let new_limits = limits_after(&entries.ok()?, changes, &[]);
        if !compacts(&new_limits) {
            return None;
        }

        let mut topics = self.describe_topics(&[name]).await.ok()?;
        let topic = topics.remove(name)?.ok()?;
        if self.is_known_to_be_empty(&topic).await {
            return None;
        }
        Some(format!(
            "Topic {name} is compacted, and more partitions move its keys for good: a key's old record stays in its former \
             partition, where no update or tombstone replaces it. To avoid that, copy the records to a new topic."
        ))
    }

    /// Whether a topic has no records. False if they cannot be counted.
    async fn is_known_to_be_empty(&self, topic: &Topic) -> bool {
        let counts = self.count_records(topic, &Limits::new()).await;
        counts.is_ok_and(|counts| counts.total == 0)
    }

    /// One offset of each partition, sorted by partition. Fails if any partition fails.
    async fn offsets_in_order(&self, partitions: &[TopicPartition], spec: OffsetSpec) -> Result<Vec<i64>> {
        self.list_offsets(partitions, spec).await?.into_values().collect()
    }

    /// The offsets of each log, sorted by partition. Without `retention_ms`, no record expires.
    async fn log_offsets(&self, partitions: &[TopicPartition], retention_ms: Option<i64>) -> Result<Vec<LogOffsets>> {
        let starts = self.offsets_in_order(partitions, OffsetSpec::Earliest).await?;
        // The time is rounded up to the end of the current second.
        let now_ms = OffsetDateTime::now_utc().unix_timestamp() * 1000 + 999;
        let starts_after_expiry = match retention_ms {
            Some(retention_ms) => {
                let oldest_kept_ms = now_ms.saturating_sub(retention_ms).max(0);
                self.offsets_in_order(partitions, OffsetSpec::AtTime(oldest_kept_ms)).await?
            }
            None => starts.clone(),
        };
        let ends = self.offsets_in_order(partitions, OffsetSpec::Latest).await?;

        let offsets = starts.into_iter().zip(starts_after_expiry).zip(ends);
        Ok(offsets.map(|((start, start_after_expiry), end)| LogOffsets { start, start_after_expiry, end }).collect())
    }

    /// Counts the records of a topic, and those of them that exceed the retention in `limits`.
    async fn count_records(&self, topic: &Topic, limits: &Limits) -> Result<RecordCounts> {
        let partitions: Vec<_> =
            topic.partitions.iter().map(|partition| TopicPartition::new(&topic.name, partition.index)).collect();
        let logs = self.log_offsets(&partitions, limits.get(RETENTION_MS.name).copied()).await?;

        let size_limit = match limits.get(RETENTION_BYTES.name) {
            Some(&max_bytes) => {
                let log_sizes = self.request_sizes(&partitions).await?.into_values().collect::<Result<Vec<i64>>>()?;
                Some(SizeLimit { max_bytes, log_sizes })
            }
            None => None,
        };

        let mut counts = RecordCounts::default();
        for (index, log) in logs.iter().enumerate() {
            let records = log.end - log.start;
            let expired_by_time = log.start_after_expiry - log.start;
            let expired_by_size = size_limit.as_ref().map_or(0, |limit| limit.excess_records(index, records));

            counts.total += records;
            // Both limits delete the oldest records first, so the larger number includes the smaller one.
            counts.expired += expired_by_time.max(expired_by_size);
        }
        Ok(counts)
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
        let empty = RecordLoss::new("orders", &entries, &CombinedChanges { topics, defaults: Vec::new() });
        assert!(losses_to_confirm(&alteration, &Ok(vec![empty.clone()])).is_empty());

        let counted = Ok(vec![RecordLoss { records: 1, ..empty }]);
        let uncounted = Err(crate::Error::Settings("refused".to_owned()));
        for losses in [counted, uncounted] {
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
