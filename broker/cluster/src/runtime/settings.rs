//! Tells the cluster this broker's settings, and learns those of the others, so that no broker deletes records that another
//! broker's retention would keep.
//!
//! Each broker stores its settings as a *report* in the catalog, so they also outlast a restart of all brokers.

use std::collections::{BTreeSet, HashMap};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use lockgate_catalog::broker_settings::{BrokerSettings, SettingsReport};
use lockgate_catalog::topic_config::remembered::{self, DefaultsSection};
use lockgate_catalog::topic_config::{self, TopicDefaults};
use lockgate_catalog::{Catalog, CatalogImage, CatalogRecord, Topic};
use lockgate_cluster_state::{Address, Feature, View};
use lockgate_common::extensions::SettingValue;
use lockgate_common::ticks::sleep_about;
use lockgate_config::{Config, cluster_wide_settings};
use lockgate_log::LogConfig;
use lockgate_services::remembered_defaults::DefaultsLog;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use crate::runtime::driver::DriverHandle;

/// Interval at which arrivals and departures of brokers are noticed. Changes of the catalog are noticed at once.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// A registered broker that has not reported within this time is taken for one of release 0.3.0, which never does.
const REPORT_TIMEOUT: Duration = Duration::from_secs(60);

/// The different sections `[topic_defaults]` of all brokers; `None` until this broker knows them.
pub(super) type FileDefaults = Option<BTreeSet<DefaultsSection>>;

pub(super) struct SettingsExchange {
    pub(super) handle: DriverHandle,
    pub(super) catalog: Arc<Catalog>,
    pub(super) address: Address,
    pub(super) report: SettingsReport,
    pub(super) own_defaults: DefaultsSection,
    /// The time for which the report of an absent broker still counts.
    pub(super) max_absence: Duration,
    pub(super) file_defaults: watch::Sender<FileDefaults>,
}

impl SettingsExchange {
    pub(super) async fn run(self) {
        let mut versions = self.catalog.watch();
        let mut absent_since = HashMap::new();
        let mut first_reported = None;
        let mut defaults_log = DefaultsLog::default();

        loop {
            let image = self.catalog.image();
            let view = self.handle.status().borrow().view.clone();
            let settings = &image.broker_settings;
            // In a new cluster, the controller has to write the catalog's first records. It adds the data shards last.
            if image.data_shards > 0 && is_registered(&view, self.report.incarnation) {
                defaults_log.observe(&image, &self.own_defaults);

                // The whole report is compared, because a controller of an earlier release may have dropped a field.
                if settings.report_of(&self.address, self.report.incarnation) != Some(&self.report) {
                    let own_report = Some(&self.report);
                    self.store(|_| vec![CatalogRecord::settings_of(&self.address, own_report)]).await;
                } else {
                    let waited = first_reported.get_or_insert_with(Instant::now).elapsed();
                    self.publish_defaults(settings, &view, waited);
                    self.remove_absent(settings, &view, &mut absent_since).await;
                }
            }

            drop(image);
            _ = timeout_at(sleep_about(CHECK_INTERVAL).deadline(), versions.changed()).await;
        }
    }

    /// Passes the topic defaults of all brokers on to the shards. The first time, it waits until all brokers have reported, or
    /// until the time since this broker's own report (`waited`) reaches [`REPORT_TIMEOUT`].
    fn publish_defaults(&self, settings: &BrokerSettings, view: &View, waited: Duration) {
        let all_have_reported =
            view.brokers.values().all(|broker| settings.report_of(&broker.address, broker.incarnation.0).is_some());
        let is_complete = all_have_reported || waited >= REPORT_TIMEOUT;
        if !is_complete && self.file_defaults.borrow().is_none() {
            return;
        }

        let sections = BTreeSet::from_iter(settings.topic_defaults());
        if self.file_defaults.borrow().as_ref() == Some(&sections) {
            return;
        }

        let changes: BTreeSet<_> = settings.reports.values().map(SettingsReport::changed_topic_defaults).collect();
        if changes.len() > 1 {
            tracing::warn!(
                "topic defaults differ between brokers, so the longest apply: see `lockgate cluster status`"
            );
        }
        self.file_defaults.send_replace(Some(sections));
    }

    /// Removes the reports of brokers that have been absent for too long.
    async fn remove_absent(&self, settings: &BrokerSettings, view: &View, absent_since: &mut HashMap<Uuid, Instant>) {
        let mut absent = HashMap::new();
        for report in settings.reports.values().filter(|report| !is_registered(view, report.incarnation)) {
            let since = absent_since.get(&report.incarnation).copied();
            absent.insert(report.incarnation, since.unwrap_or_else(Instant::now));
        }
        *absent_since = absent;

        let has_expired = |since: &Instant| since.elapsed() >= self.max_absence;
        if !absent_since.values().any(has_expired) {
            return;
        }

        self.store(|image| {
            image
                .broker_settings
                .reports
                .iter()
                .filter(|(_, report)| absent_since.get(&report.incarnation).is_some_and(has_expired))
                .map(|(address, _)| CatalogRecord::settings_of(address, None))
                .collect()
        })
        .await;
    }

    /// Writes the records that `reports` returns to the catalog, and updates the [`remembered`] defaults in the same change.
    async fn store(&self, reports: impl Fn(&CatalogImage) -> Vec<CatalogRecord> + Send + Sync) {
        let changed =
            self.catalog.change(|image| Ok::<_, Infallible>((with_remembered_defaults(image, reports(image)), ())));
        if let Err(error) = changed.await {
            tracing::debug!(%error, "settings of brokers not updated, retrying");
        }
    }
}

fn is_registered(view: &View, incarnation: Uuid) -> bool {
    view.brokers.values().any(|broker| broker.incarnation.0 == incarnation)
}

pub(super) fn settings_report(config: &Config, incarnation: Uuid) -> SettingsReport {
    let mut written_out_defaults = config.topic_defaults.clone();
    written_out_defaults.retain(|name, value| topic_config::find(name).is_some_and(|known| known.default == value));

    let values = cluster_wide_settings(config);
    SettingsReport { incarnation, features: Feature::ALL.len(), values, written_out_defaults }
}

/// Adds the records of the remembered defaults to a change of reports.
fn with_remembered_defaults(image: &CatalogImage, reports: Vec<CatalogRecord>) -> Vec<CatalogRecord> {
    // Defaults are remembered before the change too: a replaced report may be from release 0.4.0, which did not do that.
    let mut records = remembered::records(image, &image.broker_settings.topic_defaults());
    records.extend(reports);

    let mut after = image.clone();
    for record in &records {
        after.apply(record);
    }
    records.extend(remembered::records(&after, &after.broker_settings.topic_defaults()));
    records
}

pub(super) fn differences(image: &CatalogImage, view: &View) -> Vec<SettingValue> {
    image.broker_settings.differences(|incarnation| is_registered(view, incarnation))
}

/// The log settings of a topic, changed so that they keep all records that any broker would keep.
pub(super) fn agreed_log_config(topic: &Topic, own_defaults: &TopicDefaults, all_defaults: &FileDefaults) -> LogConfig {
    let mut config = topic.log_config(own_defaults);
    let Some(sections) = all_defaults else { return keep_everything(config) };

    let is_internal = false;
    for file in sections {
        let other = topic_config::log_config(&topic.configs, &TopicDefaults { file, ..*own_defaults }, is_internal);
        if other.cleanup != config.cleanup {
            return keep_everything(config);
        }
        config.retention_ms = longer(config.retention_ms, other.retention_ms);
        config.retention_bytes = longer(config.retention_bytes, other.retention_bytes);
        config.delete_retention_ms = config.delete_retention_ms.max(other.delete_retention_ms);
        config.min_compaction_lag_ms = config.min_compaction_lag_ms.max(other.min_compaction_lag_ms);
    }
    config
}

/// Returns the longer of two retentions. A negative one is unlimited.
fn longer(one: i64, other: i64) -> i64 {
    if one < 0 || other < 0 { -1 } else { one.max(other) }
}

/// Turns retention and compaction off. The cleanup policy stays, because it also decides on DeleteRecords and on
/// records without keys.
fn keep_everything(config: LogConfig) -> LogConfig {
    LogConfig { retention_ms: -1, retention_bytes: -1, min_compaction_lag_ms: i64::MAX, ..config }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_that_is_removed_together_with_the_upgrade_is_remembered() {
        let mut old_config = Config::default();
        old_config.topic_defaults.insert("retention.ms".to_owned(), "-1".to_owned());
        let mut image = CatalogImage::default();
        image.apply(&CatalogRecord::settings_of("a:9094", Some(&settings_report(&old_config, Uuid::from_u128(1)))));

        let report = settings_report(&Config::default(), Uuid::from_u128(2));
        for record in with_remembered_defaults(&image, vec![CatalogRecord::settings_of("a:9094", Some(&report))]) {
            image.apply(&record);
        }

        let none = DefaultsSection::new();
        assert_eq!(topic_config::log_config(&none, &image.config_defaults(&none), false).retention_ms, -1);
    }
}
