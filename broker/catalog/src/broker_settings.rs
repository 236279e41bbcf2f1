//! The cluster-wide settings that each broker has reported, and the format that it supports.
//!
//! Some settings should be equal in the config files of all brokers. Each broker stores its values as a [`SettingsReport`] in the
//! catalog, so that the cluster can show differences and choose the safest value.
//!
//! One of these settings is `hold_features`. It keeps the format from rising, so that a downgrade stays possible.
//!
//! The reports are stored as *hidden* broker configs, whose names start with `lockgate.`.

use std::collections::{BTreeMap, BTreeSet};

use lockgate_common::format::Format;
use lockgate_common::listeners::PublishedListener;
use lockgate_extensions::SettingValue;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::CatalogRecord;
use crate::topic_config::remembered::DefaultsSection;

/// The hidden config with a broker's report is named by this prefix and the broker's address.
const REPORT_CONFIG_PREFIX: &str = "lockgate.settings.";

/// A reported value with this prefix is a checksum, because the value may be a secret.
pub const CHECKSUM_PREFIX: &str = "checksum:";

/// The settings of one process of a broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingsReport {
    pub incarnation: Uuid,
    /// The number of the newest format that it supports; 0 if the report does not say.
    #[serde(default)]
    pub format: u8,
    /// See [`REPORTED_FEATURES`](lockgate_common::previous_release::REPORTED_FEATURES).
    #[serde(default)]
    pub features: usize,
    /// The values by full name. A setting that is missing here has its default.
    pub values: BTreeMap<String, String>,
    /// The topic defaults that the config file explicitly sets to their built-in values. `values` omits these, but they matter:
    /// they replace the values that the catalog has kept from earlier files.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub written_out_defaults: DefaultsSection,
    /// The broker's listeners, which the controller publishes. Empty if the report does not say.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub listeners: Vec<PublishedListener>,
}

impl SettingsReport {
    pub fn supports(&self, format: Format) -> bool {
        format.number() <= self.format
    }

    /// The topic defaults of the file that differ from the built-in ones.
    pub fn changed_topic_defaults(&self) -> DefaultsSection {
        let mut defaults = DefaultsSection::new();
        for (setting, value) in &self.values {
            if let Some(name) = setting.strip_prefix("topic_defaults.") {
                defaults.insert(name.to_owned(), value.clone());
            }
        }
        defaults
    }
}

/// A setting that says how long some kind of data is kept. If the brokers disagree, the longest time applies.
#[derive(Clone, Copy, Debug)]
pub enum Retention {
    DeletedTopics,
    RestorePoints,
    Offsets,
    Logs,
}

impl Retention {
    /// A report always includes these settings, even if they have their default values.
    pub const ALL: [Self; 4] = [Self::DeletedTopics, Self::RestorePoints, Self::Offsets, Self::Logs];

    pub fn setting(self) -> &'static str {
        match self {
            Self::DeletedTopics => "topic_deletion_grace_ms",
            Self::RestorePoints => "cluster.backup_retention_ms",
            Self::Offsets => "groups.offsets_retention_minutes",
            Self::Logs => "log.bucket_retention_days",
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct BrokerSettings {
    /// The last report from each address. It outlasts a short absence of its broker.
    pub reports: BTreeMap<String, SettingsReport>,
}

impl CatalogRecord {
    /// The record that stores the report of a broker.
    pub fn settings_of(address: &str, report: &SettingsReport) -> Self {
        let value = Some(serde_json::json!(report).to_string());
        Self::BrokerConfig { name: format!("{REPORT_CONFIG_PREFIX}{address}"), value }
    }

    pub fn remove_settings_of(address: &str) -> Self {
        Self::BrokerConfig { name: format!("{REPORT_CONFIG_PREFIX}{address}"), value: None }
    }
}

impl BrokerSettings {
    pub(crate) fn is_report_config(config: &str) -> bool {
        config.starts_with(REPORT_CONFIG_PREFIX)
    }

    /// Stores the report in a hidden broker config. A missing or unreadable value removes the report.
    pub(crate) fn apply(&mut self, config: &str, value: Option<&str>) {
        let Some(address) = config.strip_prefix(REPORT_CONFIG_PREFIX) else { return };
        match value.and_then(|value| serde_json::from_str(value).ok()) {
            Some(report) => self.reports.insert(address.to_owned(), report),
            None => self.reports.remove(address),
        };
    }

    pub(crate) fn snapshot(&self) -> impl Iterator<Item = CatalogRecord> {
        self.reports.iter().map(|(address, report)| CatalogRecord::settings_of(address, report))
    }

    /// The report of this process, once it has stored one.
    pub fn report_of(&self, address: &str, incarnation: Uuid) -> Option<&SettingsReport> {
        self.reports.get(address).filter(|report| report.incarnation == incarnation)
    }

    /// The section `[topic_defaults]` of each broker's file.
    pub fn topic_defaults(&self) -> Vec<DefaultsSection> {
        let mut files = Vec::new();
        for report in self.reports.values() {
            let mut file = report.changed_topic_defaults();
            file.extend(report.written_out_defaults.clone());
            files.push(file);
        }
        files
    }

    /// The longest of this broker's own value and the reported ones, in the unit of the setting.
    pub fn longest(&self, retention: Retention, own_value: u64) -> u64 {
        let reported_values =
            self.reports.values().filter_map(|report| report.values.get(retention.setting())?.parse().ok());
        reported_values.fold(own_value, u64::max)
    }

    /// Whether any broker keeps the format from rising, with `hold_features`.
    pub fn holds_format(&self) -> bool {
        // A report has the key only if the setting differs from its default, which is to hold nothing back.
        self.reports.values().any(|report| report.values.contains_key("hold_features"))
    }

    /// Lists each value of the settings on which the brokers disagree, with the brokers that have the value.
    /// `is_present` tells whether the broker process with an incarnation id is still registered.
    pub fn differences(&self, is_present: impl Fn(Uuid) -> bool) -> Vec<SettingValue> {
        let settings: BTreeSet<_> = self.reports.values().flat_map(|report| report.values.keys()).collect();
        let mut differences = Vec::new();
        for setting in settings {
            let mut brokers_by_value: BTreeMap<_, Vec<_>> = BTreeMap::new();
            for (address, report) in &self.reports {
                let suffix = if is_present(report.incarnation) { "" } else { " (absent)" };
                let value = report.values.get(setting);
                brokers_by_value.entry(value).or_default().push(format!("{address}{suffix}"));
            }
            let all_brokers_agree = brokers_by_value.len() == 1;
            if all_brokers_agree {
                continue;
            }

            for (value, brokers) in brokers_by_value {
                let value = match value {
                    None => "(default)",
                    Some(value) if value.starts_with(CHECKSUM_PREFIX) => "(not shown)",
                    Some(value) => value,
                };
                differences.push(SettingValue { setting: setting.clone(), value: value.to_owned(), brokers });
            }
        }
        differences
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::CatalogImage;

    fn report(number: u128, values: &[(&str, &str)]) -> CatalogRecord {
        let values = values.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let report = SettingsReport {
            incarnation: Uuid::from_u128(number),
            format: 1,
            features: 1,
            values,
            written_out_defaults: BTreeMap::new(),
            listeners: Vec::new(),
        };
        CatalogRecord::settings_of(&format!("b{number}:9094"), &report)
    }

    #[test]
    fn reports_are_hidden_configs_that_survive_a_snapshot_and_name_their_differences() {
        let mut written = CatalogImage::default();
        written.apply(&report(1, &[("topic_deletion_grace_ms", "5"), ("same", "1"), ("super_users", "checksum:ab")]));
        written.apply(&report(2, &[("topic_deletion_grace_ms", "70"), ("same", "1")]));
        let mut image = CatalogImage::default();
        for record in written.snapshot() {
            image.apply(&record);
        }
        assert!(image.broker_configs.is_empty() && image.broker_settings == written.broker_settings);
        assert_eq!(image.broker_settings.longest(Retention::DeletedTopics, 5), 70);

        let differences = image.broker_settings.differences(|process| process == Uuid::from_u128(1));
        let rows: Vec<_> =
            differences.iter().map(|row| format!("{} {} {}", row.setting, row.value, row.brokers.join(","))).collect();
        let expected = [
            "super_users (default) b2:9094 (absent)",
            "super_users (not shown) b1:9094",
            "topic_deletion_grace_ms 5 b1:9094",
            "topic_deletion_grace_ms 70 b2:9094 (absent)",
        ];
        assert_eq!(rows, expected);

        image.apply(&CatalogRecord::remove_settings_of("b2:9094"));
        assert!(image.broker_settings.differences(|_| true).is_empty());
        assert_eq!(image.broker_settings.longest(Retention::DeletedTopics, 5), 5);
    }
}
