//! Which records a change of configs deletes. It needs only Kafka's own requests, so it works with any cluster.

use std::collections::BTreeMap;
use std::fmt;

use kafka_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use kafka_protocol::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse};
use time::OffsetDateTime;

use super::client::{Admin, Api};
use super::configs::{Alteration, ConfigChange, ConfigEntry, ConfigResource, ConfigSource, DESCRIBE_BATCH_SIZE};
use super::names::topic_name;
use super::offsets::{OffsetSpec, TopicPartition, by_topic};
use crate::error::{Result, check_code};

/// The configs by which records are deleted, with Kafka's defaults. Those of the brokers have `log.` before the name.
pub(crate) const CLEANUP_CONFIGS: [(&str, &str); 3] =
    [("cleanup.policy", "delete"), ("retention.ms", "604800000"), ("retention.bytes", "-1")];
const LISTED_TOPICS: usize = 20;
const SIZES: Api = Api::read("DescribeLogDirs", 1, 4);

/// What a change deletes from one topic. The numbers count offsets, so they include transaction markers and compacted records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordLoss {
    topic: String,
    records: i64,
    /// The number of records that are already beyond the new retention.
    expired: i64,
    before: Cleanup,
    after: Cleanup,
}

/// A topic's cleanup. The limits are `None` where they delete nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Cleanup {
    deletes: bool,
    compacts: bool,
    max_ms: Option<i64>,
    max_bytes: Option<i64>,
}

impl Cleanup {
    /// The cleanup that a topic has after these changes, which are to its own configs or to those of all brokers.
    fn of(entries: &[ConfigEntry], changes: &[(String, ConfigChange)], is_of_topic: bool) -> Self {
        let [policy, ms, bytes] = CLEANUP_CONFIGS.map(|(name, default)| {
            let entry = entries.iter().find(|entry| entry.name == name)?;
            let key = if is_of_topic { name.to_owned() } else { format!("log.{name}") };
            // A change for all brokers reaches only a topic that has no value of its own, or of its broker.
            let is_inherited = !matches!(entry.source, ConfigSource::Topic | ConfigSource::Broker);
            match changes.iter().find(|(changed, _)| *changed == key && (is_of_topic || is_inherited)) {
                None => entry.value.clone(),
                Some((_, ConfigChange::Set(value))) => Some(value.clone()),
                Some((_, ConfigChange::Delete)) => inherited(entry, is_of_topic).or(Some(default.to_owned())),
            }
        });
        let policy = policy.unwrap_or_default();
        let has_policy = |name: &str| policy.split(',').any(|item| item.trim() == name);
        let compacts = has_policy("compact");
        if !has_policy("delete") {
            return Self { deletes: false, compacts, max_ms: None, max_bytes: None };
        }
        Self { deletes: true, compacts, max_ms: parse_limit(ms), max_bytes: parse_limit(bytes) }
    }
}

/// A limit of the retention. A negative number means that there is none.
fn parse_limit(text: Option<String>) -> Option<i64> {
    let limit: i64 = text?.trim().parse().ok()?;
    (limit >= 0).then_some(limit)
}

/// The new limit, if it is lower than the old one or there was none.
fn lowered_limit(old: Option<i64>, new: Option<i64>) -> Option<i64> {
    match (old, new) {
        (Some(old), Some(new)) if new >= old => None,
        _ => new,
    }
}

/// The value that applies once the topic's own value is removed, or else that of all brokers.
fn inherited(entry: &ConfigEntry, is_of_topic: bool) -> Option<String> {
    let removed = if is_of_topic { ConfigSource::Topic } else { ConfigSource::AllBrokers };
    let synonym = entry.synonyms.iter().find(|synonym| synonym.source != removed)?;
    let value = synonym.value.as_deref()?;
    let unit_ms = match synonym.name.as_str() {
        "log.retention.hours" => 3_600_000,
        "log.retention.minutes" => 60_000,
        _ => return Some(value.to_owned()),
    };
    Some(value.parse::<i64>().ok()?.saturating_mul(unit_ms).to_string())
}

impl RecordLoss {
    /// Whether the retention begins to apply to a topic that was only compacted.
    pub fn enables_retention(&self) -> bool {
        !self.before.deletes && self.lowers_retention()
    }

    fn lowers_retention(&self) -> bool {
        self.lowered_ms().is_some() || self.lowered_bytes().is_some()
    }

    /// The new `retention.ms`, if the change lowers it.
    fn lowered_ms(&self) -> Option<i64> {
        lowered_limit(self.before.max_ms, self.after.max_ms)
    }

    /// The new `retention.bytes`, if the change lowers it.
    fn lowered_bytes(&self) -> Option<i64> {
        lowered_limit(self.before.max_bytes, self.after.max_bytes)
    }

    fn enables_compaction(&self) -> bool {
        self.after.compacts && !self.before.compacts
    }
}

impl fmt::Display for RecordLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { topic, records, expired, .. } = self;
        let mut limits = Vec::new();
        if let Some(ms) = self.lowered_ms() {
            limits.push(format!("retention.ms={ms}"));
        }
        if let Some(bytes) = self.lowered_bytes() {
            limits.push(format!("retention.bytes={bytes}"));
        }
        let mut sentences = Vec::new();
        if *expired > 0 || self.enables_retention() {
            let later = if expired < records { ", and the others when they exceed it" } else { "" };
            let limits = limits.join(" and ");
            sentences
                .push(format!("With {limits}, topic {topic} loses {expired} of its {records} records now{later}."));
        }
        if self.enables_compaction() {
            sentences.push(format!(
                "Of the {records} records of topic {topic}, compaction keeps only the last of each key."
            ));
        }
        f.write_str(&sentences.join(" "))
    }
}

/// A line for each of the first topics, or one that says why there is no result.
pub fn loss_warnings(losses: &Result<Vec<RecordLoss>>) -> Vec<String> {
    let losses = match losses {
        Ok(losses) => losses,
        Err(error) => return vec![format!("The change may delete records, which could not be counted: {error}")],
    };
    let (listed, rest) = losses.split_at(losses.len().min(LISTED_TOPICS));
    let mut lines: Vec<String> = listed.iter().map(ToString::to_string).collect();
    if !rest.is_empty() {
        let expired: i64 = rest.iter().map(|loss| loss.expired).sum();
        lines.push(format!("{} more topics lose records, {expired} of them now.", rest.len()));
    }
    lines
}

impl Admin {
    /// The topics that would lose records by an alteration, those with the most first. For a config of the brokers, it
    /// finds only the topics that the user may describe.
    pub async fn record_losses(&self, alteration: &Alteration) -> Result<Vec<RecordLoss>> {
        let Alteration { resource, changes } = alteration;
        let matters = |key: &str| CLEANUP_CONFIGS.iter().any(|(name, _)| *name == key.trim_start_matches("log."));
        if !changes.iter().any(|(key, _)| matters(key)) {
            return Ok(Vec::new());
        }
        let topics: Vec<_> = match resource {
            ConfigResource::Group(_) => return Ok(Vec::new()),
            // A topic that cannot be described, such as one that does not exist yet, is left out.
            ConfigResource::Topic(name) => self.describe_topics(&[name]).await?.into_values().flatten().collect(),
            ConfigResource::Broker(_) => self.list_topics().await?,
        };
        let is_of_topic = matches!(resource, ConfigResource::Topic(_));
        let mut losses = Vec::new();
        for topics in topics.chunks(DESCRIBE_BATCH_SIZE) {
            let resources: Vec<_> = topics.iter().map(|topic| ConfigResource::Topic(topic.name.clone())).collect();
            let mut described: BTreeMap<_, _> = self.describe_configs(&resources).await?.into_iter().collect();
            for (topic, resource) in topics.iter().zip(&resources).filter(|(topic, _)| !topic.internal) {
                let entries = match described.remove(resource) {
                    Some(Ok(entries)) => entries,
                    // It was deleted between the two requests.
                    Some(Err(error)) if error.is_not_found() => continue,
                    Some(Err(error)) => return Err(error),
                    None => Vec::new(),
                };
                let before = Cleanup::of(&entries, &[], is_of_topic);
                let after = Cleanup::of(&entries, changes, is_of_topic);
                let mut loss = RecordLoss { topic: topic.name.clone(), records: 0, expired: 0, before, after };
                if !loss.lowers_retention() && !loss.enables_compaction() {
                    continue;
                }
                let partition = |partition| TopicPartition { topic: topic.name.clone(), partition };
                let partitions: Vec<_> = topic.partitions.iter().map(|described| partition(described.index)).collect();
                self.count_records(&partitions, &mut loss).await?;
                if loss.expired > 0 || (loss.records > 0 && (loss.enables_retention() || loss.enables_compaction())) {
                    losses.push(loss);
                }
            }
        }
        losses.sort_by_key(|loss| -loss.expired);
        Ok(losses)
    }

    /// Adds the records of these partitions to `loss`, and those of them that are beyond its lowered limits.
    async fn count_records(&self, partitions: &[TopicPartition], loss: &mut RecordLoss) -> Result<()> {
        let max_ms = loss.lowered_ms();
        let max_bytes = loss.lowered_bytes();
        let offsets = async |spec| self.list_offsets(partitions, spec).await?.into_values().collect::<Result<Vec<_>>>();
        let starts = offsets(OffsetSpec::Earliest).await?;
        // The time is rounded up to the end of the current second.
        let now_ms = OffsetDateTime::now_utc().unix_timestamp() * 1000 + 999;
        let kept = match max_ms {
            Some(max_ms) => offsets(OffsetSpec::AtTime(now_ms.saturating_sub(max_ms).max(0))).await?,
            None => starts.clone(),
        };
        let ends = offsets(OffsetSpec::Latest).await?;
        let mut sizes: Vec<i64> = Vec::new();
        if max_bytes.is_some() {
            let by_partition = self.call_leaders(SIZES, partitions, size_request, sizes_of).await?;
            sizes = by_partition.into_values().collect::<Result<Vec<_>>>()?;
        }
        for (index, ((start, kept), end)) in starts.into_iter().zip(kept).zip(ends).enumerate() {
            let records = end - start;
            let mut too_many = 0;
            if let (Some(&size), Some(max_bytes)) = (sizes.get(index), max_bytes) {
                // The estimate assumes that all records have the same size.
                let excess_share = (size - max_bytes).max(0) as f64 / size.max(1) as f64;
                too_many = (records as f64 * excess_share).ceil() as i64;
            }
            loss.records += records;
            loss.expired += (kept - start).max(too_many);
        }
        Ok(())
    }
}

fn size_request(partitions: &[TopicPartition]) -> DescribeLogDirsRequest {
    let topics = by_topic(partitions.iter().map(|partition| (partition, ()))).into_iter().map(|(name, partitions)| {
        let partitions = partitions.into_iter().map(|(index, ())| index).collect();
        DescribableLogDirTopic::default().with_topic(topic_name(&name)).with_partitions(partitions)
    });
    DescribeLogDirsRequest::default().with_topics(Some(topics.collect()))
}

fn sizes_of(response: DescribeLogDirsResponse) -> Result<BTreeMap<TopicPartition, Result<i64>>> {
    check_code(response.error_code, None)?;
    let mut sizes = BTreeMap::new();
    for topic in response.results.iter().flat_map(|folder| &folder.topics) {
        for described in &topic.partitions {
            let partition = TopicPartition { topic: topic.name.to_string(), partition: described.partition_index };
            sizes.insert(partition, Ok(described.partition_size));
        }
    }
    Ok(sizes)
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
    fn removed_config_has_the_value_of_the_next_synonym_in_its_unit() {
        use ConfigSource::{AllBrokers, File, Topic};
        let policy = entry("cleanup.policy", &[(Topic, "cleanup.policy", "delete")]);
        let hours = (File, "log.retention.hours", "2");
        let own = [policy.clone(), entry("retention.ms", &[(Topic, "retention.ms", "-1"), hours])];
        let shared = [policy, entry("retention.ms", &[(AllBrokers, "log.retention.ms", "-1"), hours])];
        let max_ms = |entries, key: &str, is_of_topic| {
            Cleanup::of(entries, &[(key.to_owned(), ConfigChange::Delete)], is_of_topic).max_ms
        };
        assert_eq!(max_ms(&own, "retention.ms", true), Some(7_200_000));
        assert_eq!(max_ms(&own, "log.retention.ms", false), None, "the topic's own value stays");
        assert_eq!(max_ms(&shared, "log.retention.ms", false), Some(7_200_000));
    }
}
