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
            let is_inherited = !matches!(entry.source, ConfigSource::Topic | ConfigSource::Broker);
            match changes.iter().find(|(changed, _)| *changed == key && (is_of_topic || is_inherited)) {
                None => entry.value.clone(),
                Some((_, ConfigChange::Set(value))) => Some(value.clone()),
                Some((_, ConfigChange::Delete)) => inherited(entry, is_of_topic).or(Some(default.to_owned())),
            }
        });
        let has_policy = |name| policy.iter().flat_map(|list| list.split(',')).any(|item| item.trim() == name);
        let deletes = has_policy("delete");
        let limit = |text: Option<String>| text?.trim().parse().ok().filter(|limit| deletes && *limit >= 0);
        Self { deletes, compacts: has_policy("compact"), max_ms: limit(ms), max_bytes: limit(bytes) }
    }

    /// The limits of time and size that are lower than before.
    fn lowered(self, before: Self) -> [Option<i64>; 2] {
        [(self.max_ms, before.max_ms), (self.max_bytes, before.max_bytes)]
            .map(|(new, old)| new.filter(|new| old.is_none_or(|old| *new < old)))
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
        !self.before.deletes && self.after.lowered(self.before) != [None; 2]
    }

    fn enables_compaction(&self) -> bool {
        self.after.compacts && !self.before.compacts
    }
}

impl fmt::Display for RecordLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { topic, records, expired, .. } = self;
        let limits = self.after.lowered(self.before).into_iter().zip(["retention.ms", "retention.bytes"]);
        let limits: Vec<_> = limits.filter_map(|(limit, name)| Some(format!("{name}={}", limit?))).collect();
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
    let expired: i64 = rest.iter().map(|loss| loss.expired).sum();
    let rest = (!rest.is_empty()).then(|| format!("{} more topics lose records, {expired} of them now.", rest.len()));
    listed.iter().map(ToString::to_string).chain(rest).collect()
}

impl Admin {
    /// The topics that would lose records by an alteration, those with the most first. Of the topics that inherit a config
    /// of the brokers, it finds those that the user may describe.
    pub async fn record_losses(&self, alteration: &Alteration) -> Result<Vec<RecordLoss>> {
        let Alteration { resource, changes } = alteration;
        let matters = |key: &str| CLEANUP_CONFIGS.iter().any(|(name, _)| *name == key.trim_start_matches("log."));
        let (topics, is_of_topic) = match resource {
            _ if !changes.iter().any(|(key, _)| matters(key)) => return Ok(Vec::new()),
            ConfigResource::Group(_) => return Ok(Vec::new()),
            ConfigResource::Topic(name) => {
                (self.describe_topics(&[name]).await?.into_values().flatten().collect(), true)
            }
            ConfigResource::Broker(_) => (self.list_topics().await?, false),
        };
        let mut losses = Vec::new();
        for topics in topics.chunks(DESCRIBE_BATCH_SIZE) {
            let resources: Vec<_> = topics.iter().map(|topic| ConfigResource::Topic(topic.name.clone())).collect();
            let mut described: BTreeMap<_, _> = self.describe_configs(&resources).await?.into_iter().collect();
            for (topic, resource) in topics.iter().zip(&resources).filter(|(topic, _)| !topic.internal) {
                let entries = match described.remove(resource) {
                    Some(Err(error)) if error.is_not_found() => continue,
                    entries => entries.transpose()?.unwrap_or_default(),
                };
                let [before, after] = [&[][..], changes].map(|changes| Cleanup::of(&entries, changes, is_of_topic));
                let mut loss = RecordLoss { topic: topic.name.clone(), records: 0, expired: 0, before, after };
                if after.lowered(before) == [None; 2] && !loss.enables_compaction() {
                    continue;
                }
                let partition = |partition| TopicPartition { topic: topic.name.clone(), partition };
                let partitions: Vec<_> = topic.partitions.iter().map(|it| partition(it.index)).collect();
                self.count_records(&partitions, &mut loss).await?;
                if loss.expired > 0 || (loss.records > 0 && (loss.enables_retention() || loss.enables_compaction())) {
                    losses.push(loss);
                }
            }
        }
        losses.sort_by_key(|loss| -loss.expired);
        Ok(losses)
    }

    async fn count_records(&self, partitions: &[TopicPartition], loss: &mut RecordLoss) -> Result<()> {
        let [max_ms, max_bytes] = loss.after.lowered(loss.before);
        let offsets = async |spec| self.list_offsets(partitions, spec).await?.into_values().collect::<Result<Vec<_>>>();
        let starts = offsets(OffsetSpec::Earliest).await?;
        let now_ms = OffsetDateTime::now_utc().unix_timestamp() * 1000 + 999;
        let kept = match max_ms {
            Some(max_ms) => offsets(OffsetSpec::AtTime(now_ms.saturating_sub(max_ms).max(0))).await?,
            None => starts.clone(),
        };
        let ends = offsets(OffsetSpec::Latest).await?;
        let sizes = match max_bytes {
            Some(_) => self.call_leaders(SIZES, partitions, size_request, sizes_of).await?.into_values().collect(),
            None => Result::Ok(Vec::new()),
        }?;
        for (index, ((start, kept), end)) in starts.into_iter().zip(kept).zip(ends).enumerate() {
            let records = end - start;
            // The estimate assumes that all records have the same size.
            let share = |(size, max): (&i64, i64)| (size - max).max(0) as f64 / (*size).max(1) as f64;
            let too_many = (records as f64 * sizes.get(index).zip(max_bytes).map_or(0.0, share)).ceil() as i64;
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
    let topics = response.results.iter().flat_map(|folder| &folder.topics);
    let sizes = topics.flat_map(|topic| topic.partitions.iter().map(move |partition| (topic, partition)));
    Ok(sizes
        .map(|(topic, it)| {
            (TopicPartition { topic: topic.name.to_string(), partition: it.partition_index }, Ok(it.partition_size))
        })
        .collect())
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
