//! The defaults that decide how long records live. The catalog remembers them, so that no records are deleted because a
//! config file has lost a line.
//!
//! For example, a file sets `retention.ms` to a year, and later lacks that line. The remembered year then applies instead of the
//! built-in week. To shorten the retention, the file has to state the shorter value.
//!
//! The remembered values are stored as hidden broker configs.

use std::collections::BTreeMap;

use super::{ConfigDefinition, find, list_items};
use crate::{CatalogImage, CatalogRecord};

/// The section `[topic_defaults]` of one broker's config file.
pub type DefaultsSection = BTreeMap<String, String>;

/// A topic config that decides how long records live.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LifetimeConfig {
    CleanupPolicy,
    RetentionMs,
    RetentionBytes,
    DeleteRetentionMs,
    MinCompactionLagMs,
}

impl LifetimeConfig {
    pub const ALL: [Self; 5] = [
        Self::CleanupPolicy,
        Self::RetentionMs,
        Self::RetentionBytes,
        Self::DeleteRetentionMs,
        Self::MinCompactionLagMs,
    ];

    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|config| config.name() == name)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::CleanupPolicy => "cleanup.policy",
            Self::RetentionMs => "retention.ms",
            Self::RetentionBytes => "retention.bytes",
            Self::DeleteRetentionMs => "delete.retention.ms",
            Self::MinCompactionLagMs => "min.compaction.lag.ms",
        }
    }

    pub fn definition(self) -> &'static ConfigDefinition {
        find(self.name()).expect("the config name is in the table")
    }

    fn hidden_name(self) -> String {
        format!("lockgate.remembered.{}", self.name())
    }

    /// The value that was last taken from the brokers' files. It is `None` if the catalog has not remembered one yet.
    pub fn remembered(self, broker_configs: &BTreeMap<String, String>) -> Option<&str> {
        broker_configs.get(&self.hidden_name()).map(String::as_str)
    }

    /// The value to use for a file that lacks this config: the remembered one, if the built-in default would delete more records.
    pub fn replacement(self, broker_configs: &BTreeMap<String, String>) -> Option<&str> {
        let remembered_value = self.remembered(broker_configs)?;
        let default_deletes_more = self.is_shorter(self.definition().default, remembered_value);
        default_deletes_more.then_some(remembered_value)
    }

    /// Whether `value` deletes records that `other` keeps. The policies `delete` and `compact` delete different records, so each
    /// counts as shorter than the other.
    pub fn is_shorter(self, value: &str, other: &str) -> bool {
        if self == Self::CleanupPolicy {
            return list_items(value).any(|policy| !has_policy(other, policy));
        }
        parse_limit(value) < parse_limit(other)
    }

    /// The value that keeps records longest among these files. Returns `None` if there are no files, or if they disagree on the
    /// cleanup policy: remembering one broker's `compact` would make all brokers compact their topics.
    fn longest<'a>(self, image: &'a CatalogImage, files: &'a [DefaultsSection]) -> Option<&'a str> {
        let fallback = self.replacement(&image.broker_configs).unwrap_or(self.definition().default);
        let mut values = files.iter().map(|file| file.get(self.name()).map_or(fallback, |value| value.trim()));

        if self != Self::CleanupPolicy {
            return values.max_by_key(|value| parse_limit(value));
        }

        let first_policy = values.next()?;
        // Two lists have the same policies, in any order, if neither deletes more than the other.
        let all_agree =
            values.all(|policy| !self.is_shorter(policy, first_policy) && !self.is_shorter(first_policy, policy));
        all_agree.then_some(first_policy)
    }
}

fn has_policy(policies: &str, policy: &str) -> bool {
    list_items(policies).any(|item| item == policy)
}

/// Parses a time or size for comparison. A negative value means "no limit": it does not parse, and so becomes `u64::MAX`.
fn parse_limit(value: &str) -> u64 {
    value.parse().unwrap_or(u64::MAX)
}

/// The records that make the catalog remember the defaults of all brokers' files. There are none if it already does.
pub fn records(image: &CatalogImage, files: &[DefaultsSection]) -> Vec<CatalogRecord> {
    let mut records = Vec::new();
    for config in LifetimeConfig::ALL {
        if let Some(value) = config.longest(image, files)
            && config.remembered(&image.broker_configs) != Some(value)
        {
            records.push(CatalogRecord::BrokerConfig { name: config.hidden_name(), value: Some(value.to_owned()) });
        }
    }
    records
}

#[cfg(test)]
mod tests {
    use super::LifetimeConfig::{CleanupPolicy, DeleteRetentionMs, MinCompactionLagMs, RetentionBytes, RetentionMs};
    use super::*;

    const WEEK: &str = "604800000";

    /// Runs brokers with these values, and returns the one that then applies to a file without any.
    fn run_brokers(image: &mut CatalogImage, config: LifetimeConfig, values: &[Option<&str>]) -> String {
        let mut files = Vec::new();
        for value in values {
            files.push(DefaultsSection::from_iter(value.map(|value| (config.name().to_owned(), value.to_owned()))));
        }

        for record in records(image, &files) {
            image.apply(&record);
        }
        assert_eq!(records(image, &files), [], "the same files are stored only once");

        image.config_defaults(&DefaultsSection::new()).value_of(config.definition()).to_owned()
    }

    #[test]
    fn longer_of_the_remembered_and_the_built_in_value_replaces_a_missing_one() {
        for (config, written, afterwards) in [
            (RetentionMs, "-1", "-1"),
            (RetentionMs, " 2592000000 ", "2592000000"),
            (RetentionMs, "1000", WEEK),
            (RetentionBytes, "1000", "-1"),
            (DeleteRetentionMs, WEEK, WEEK),
            (MinCompactionLagMs, "5", "5"),
            (CleanupPolicy, "compact", "compact"),
            (CleanupPolicy, "", ""),
            (CleanupPolicy, "compact, delete", "delete"),
        ] {
            let mut image = CatalogImage::default();
            run_brokers(&mut image, config, &[Some(written)]);
            assert_eq!(run_brokers(&mut image, config, &[None]), afterwards, "{config:?} was {written}");
        }
    }

    #[test]
    fn value_is_forgotten_when_all_files_have_a_shorter_one() {
        let mut image = CatalogImage::default();
        assert_eq!(run_brokers(&mut image, RetentionMs, &[None, Some("-1")]), "-1");
        assert_eq!(run_brokers(&mut image, RetentionMs, &[]), "-1");
        assert_eq!(run_brokers(&mut image, RetentionMs, &[Some(WEEK), None]), "-1");
        assert_eq!(run_brokers(&mut image, RetentionMs, &[Some(WEEK), Some(WEEK)]), WEEK);
    }

    #[test]
    fn policy_is_remembered_only_when_all_files_agree() {
        let mut image = CatalogImage::default();
        assert_eq!(run_brokers(&mut image, CleanupPolicy, &[Some("compact"), None]), "delete");
        assert_eq!(run_brokers(&mut image, CleanupPolicy, &[Some("compact"), Some("compact")]), "compact");
        assert_eq!(run_brokers(&mut image, CleanupPolicy, &[Some("delete"), None]), "compact");
        assert_eq!(run_brokers(&mut image, CleanupPolicy, &[Some("delete"), Some("delete")]), "delete");
    }

    #[test]
    fn remembered_default_format_never_changes() {
        let file = DefaultsSection::from([("retention.ms".to_owned(), "-1".to_owned())]);
        let stored = serde_json::to_string(&records(&CatalogImage::default(), &[file])[1]).expect("JSON");
        assert_eq!(stored, r#"{"type":"broker-config","name":"lockgate.remembered.retention.ms","value":"-1"}"#);
    }
}
