//! Which records a change of configs deletes. It relies only on Kafka's own requests, so it works with any cluster.
//!
//! The steps for each affected topic, for which all topics share their requests:
//!
//! 1. Compute its [`limits`] before and after the change (`limits_after`).
//! 2. Keep the limits that the change lowers (`RecordLoss::new`). Without any, the topic loses nothing.
//! 3. Count its records, and those that are already beyond the lowered limits (`Admin::count_records`).

mod limits;
mod requests;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;

pub(crate) use self::limits::CLEANUP_CONFIGS;
use self::limits::{
    CLEANUP_POLICY, COMPACTION_CONFIGS, Limits, RETENTION_BYTES, TopicConfig, compacts, limits_after, lowered,
};
pub use self::limits::{confirmation_key_problem, is_cleanup_config, topic_key};
use super::configs::{Alteration, ConfigChange, ConfigEntry, ConfigResource};
use super::record_counts::RecordCounts;
use crate::error::Result;

/// How many topics get a warning of their own. The others are summed up in one line.
const MAX_LISTED_TOPICS: usize = 20;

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
    lowered_limits: Limits,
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
            lowered_limits,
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
        for (name, limit) in &self.lowered_limits {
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
            if let Some(limit) = self.lowered_limits.get(name) {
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
        if self.expired() > 0 && self.lowered_limits.contains_key(RETENTION_BYTES.name) {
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
