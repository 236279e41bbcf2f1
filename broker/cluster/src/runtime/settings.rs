//! Tells the cluster this broker's settings, and learns those of the others, so that no broker deletes records that another
//! broker's retention would keep.
//!
//! Each broker stores its settings as a report in the catalog, so they also outlast a restart of all brokers.
//! A broker that has a report but is not registered is *absent*, and its report is removed after some time.
//!
//! [`agreed_log_config`] combines the [`FileDefaults`] of all brokers. A default that disappears from the files can
//! stay in force, because the catalog has remembered it.
//!
//! For example, broker A's file sets `retention.ms` to 7 days, and B's to 1 day. Both then keep records for 7 days. When B
//! starts, it deletes nothing until it has learned the defaults of the others.

use std::collections::{BTreeSet, HashMap};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use lockgate_catalog::broker_settings::{BrokerSettings, SettingsReport};
use lockgate_catalog::topic_config::remembered::{self, DefaultsSection};
use lockgate_catalog::topic_config::{self, TopicDefaults};
use lockgate_catalog::{Catalog, CatalogImage, CatalogRecord, Topic};
use lockgate_cluster_state::{Address, View};
use lockgate_common::format::Format;
use lockgate_common::listeners::PublishedListener;
use lockgate_common::previous_release;
use lockgate_common::ticks::sleep_about;
use lockgate_config::{Config, cluster_wide_settings};
use lockgate_extensions::SettingValue;
use lockgate_log::LogConfig;
use lockgate_services::remembered_defaults::DefaultsLog;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use crate::runtime::driver::DriverHandle;

/// Interval at which arrivals and departures of brokers are noticed. Changes of the catalog are noticed at once.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Limit for the wait until all registered brokers have reported, so that one that cannot report does not stop retention for good.
const REPORT_TIMEOUT: Duration = Duration::from_secs(60);
/// The time for which the report of an absent broker still counts.
const MAX_ABSENCE: Duration = Duration::from_secs(15 * 60);
const UNLIMITED_RETENTION: i64 = -1;

/// The different sections `[topic_defaults]` of all brokers; `None` until this broker knows them.
pub(super) type FileDefaults = Option<BTreeSet<DefaultsSection>>;

pub(super) struct SettingsExchange {
    pub(super) handle: DriverHandle,
    pub(super) catalog: Arc<Catalog>,
    pub(super) address: Address,
    /// This broker's report.
    pub(super) report: SettingsReport,
    /// This broker's listeners, the only part of its report that changes.
    pub(super) listeners: watch::Receiver<Vec<PublishedListener>>,
    /// This broker's file defaults.
    pub(super) own_defaults: DefaultsSection,
    pub(super) max_absence: Duration,
    /// Passes the file defaults of all brokers to the tasks that serve shards.
    pub(super) file_defaults: watch::Sender<FileDefaults>,
}

/// What the exchange keeps from one check to the next.
#[derive(Default)]
struct Observations {
    /// Since when each broker is absent, by its incarnation.
    absent_since: HashMap<Uuid, Instant>,
    /// When the catalog first showed this broker's report.
    own_report_seen_at: Option<Instant>,
}

impl SettingsExchange {
    /// Keeps this broker's report in the catalog, and follows the reports of the others. Never returns.
    pub(super) async fn run(mut self) {
        let mut versions = self.catalog.watch();
        let mut observations = Observations::default();
        let mut defaults_log = DefaultsLog::default();

        loop {
            self.report.listeners.clone_from(&self.listeners.borrow());
            let image = self.catalog.image();
            let view = self.handle.status().borrow().view.clone();
            // In a new cluster, nothing is reported until the controller has written the catalog's first records. The
            // number of data shards is written last.
            let is_catalog_initialized = image.data_shards > 0;
            if is_catalog_initialized && is_registered(&view, self.report.incarnation) {
                // This only logs how the topic defaults have changed since the last check.
                defaults_log.observe(&image, &self.own_defaults);
                self.exchange_reports(&image.broker_settings, &view, &mut observations).await;
            }

            // Wait for a change of the catalog or for the next check, without keeping the old image in memory.
            drop(image);
            let next_check = sleep_about(CHECK_INTERVAL).deadline();
            _ = timeout_at(next_check, versions.changed()).await;
        }
    }

    /// Stores this broker's report if the catalog lacks it. Once it is there, acts on the reports of all brokers.
    async fn exchange_reports(&self, settings: &BrokerSettings, view: &View, observations: &mut Observations) {
        // The whole report is compared, because a controller drops the fields that it does not know.
        let stored_report = settings.report_of(&self.address, self.report.incarnation);
        if stored_report != Some(&self.report) {
            self.store(|_| vec![CatalogRecord::settings_of(&self.address, &self.report)]).await;
            return;
        }

        let time_since_own_report = observations.own_report_seen_at.get_or_insert_with(Instant::now).elapsed();
        self.publish_defaults(settings, view, time_since_own_report);
        observations.absent_since = absent_brokers(settings, view, &observations.absent_since);
        self.remove_absent(&observations.absent_since).await;
    }

    /// Passes the file defaults of all brokers on to the shards. Nothing is passed on until all brokers have reported,
    /// or [`REPORT_TIMEOUT`] has passed since this broker's own report. After that, every change is.
    fn publish_defaults(&self, settings: &BrokerSettings, view: &View, time_since_own_report: Duration) {
        let all_have_reported =
            view.brokers.values().all(|broker| settings.report_of(&broker.address, broker.incarnation.0).is_some());
        let expects_more_reports = !all_have_reported && time_since_own_report < REPORT_TIMEOUT;
        let is_first_time = self.file_defaults.borrow().is_none();
        if is_first_time && expects_more_reports {
            return;
        }

        let sections = BTreeSet::from_iter(settings.topic_defaults());
        if self.file_defaults.borrow().as_ref() == Some(&sections) {
            return;
        }

        warn_if_defaults_differ(settings);
        self.file_defaults.send_replace(Some(sections));
    }

    /// Removes the reports of the brokers that have been absent for too long.
    async fn remove_absent(&self, absent_since: &HashMap<Uuid, Instant>) {
        if absent_since.values().any(|since| self.is_absent_too_long(*since)) {
            self.store(|image| self.removals_of_expired_reports(image, absent_since)).await;
        }
    }

    fn is_absent_too_long(&self, absent_since: Instant) -> bool {
        absent_since.elapsed() >= self.max_absence
    }

    fn removals_of_expired_reports(
        &self,
        image: &CatalogImage,
        absent_since: &HashMap<Uuid, Instant>,
    ) -> Vec<CatalogRecord> {
        let mut removals = Vec::new();
        for (address, report) in &image.broker_settings.reports {
            if let Some(since) = absent_since.get(&report.incarnation)
                && self.is_absent_too_long(*since)
            {
                removals.push(CatalogRecord::remove_settings_of(address));
            }
        }
        removals
    }

    /// Writes the records from `build_records` to the catalog, and updates the [`remembered`] defaults in the same change.
    async fn store(&self, build_records: impl Fn(&CatalogImage) -> Vec<CatalogRecord> + Send + Sync) {
        let change = self.catalog.change(|image| {
            let records = with_remembered_defaults(image, build_records(image));
            Ok::<_, Infallible>((records, ()))
        });
        if let Err(error) = change.await {
            tracing::debug!(%error, "settings of brokers not updated, retrying");
        }
    }
}

/// Returns the incarnations that are absent now, each with the time at which its absence was first noticed.
fn absent_brokers(
    settings: &BrokerSettings,
    view: &View,
    previously_absent: &HashMap<Uuid, Instant>,
) -> HashMap<Uuid, Instant> {
    let mut absent_since = HashMap::new();
    for report in settings.reports.values().filter(|report| !is_registered(view, report.incarnation)) {
        let since = previously_absent.get(&report.incarnation).copied();
        absent_since.insert(report.incarnation, since.unwrap_or_else(Instant::now));
    }
    absent_since
}

fn warn_if_defaults_differ(settings: &BrokerSettings) {
    let distinct_defaults: BTreeSet<_> =
        settings.reports.values().map(SettingsReport::changed_topic_defaults).collect();
    if distinct_defaults.len() > 1 {
        tracing::warn!("topic defaults differ between brokers, so the longest apply: see `lockgate cluster status`");
    }
}

fn is_registered(view: &View, incarnation: Uuid) -> bool {
    view.brokers.values().any(|broker| broker.incarnation.0 == incarnation)
}

/// Returns [`MAX_ABSENCE`]. In a development build, end-to-end tests shorten it with `LOCKGATE_TEST_ABSENCE_MS`.
pub(super) fn max_absence() -> Duration {
    if cfg!(debug_assertions)
        && let Ok(absence_ms) = std::env::var("LOCKGATE_TEST_ABSENCE_MS")
    {
        return Duration::from_millis(absence_ms.parse().expect("LOCKGATE_TEST_ABSENCE_MS must be a number"));
    }
    MAX_ABSENCE
}

pub(super) fn settings_report(config: &Config, incarnation: Uuid) -> SettingsReport {
    // These are the topic defaults that the config file sets explicitly to their built-in values.
    let mut written_out_defaults = config.topic_defaults.clone();
    written_out_defaults
        .retain(|name, value| topic_config::find(name).is_some_and(|definition| definition.default == value));

    let values = cluster_wide_settings(config);
    SettingsReport {
        incarnation,
        format: Format::NEWEST.number(),
        features: previous_release::REPORTED_FEATURES,
        values,
        written_out_defaults,
        listeners: Vec::new(),
    }
}

/// Adds the records of the remembered defaults to a change of reports.
fn with_remembered_defaults(image: &CatalogImage, reports: Vec<CatalogRecord>) -> Vec<CatalogRecord> {
    // First the defaults of the current reports are remembered. The catalog may have a report without its
    // remembered defaults, and that report may be about to be replaced.
    let mut records = remembered::records(image, &image.broker_settings.topic_defaults());
    records.extend(reports);

    // Then the remembered defaults are updated for the reports as they are after the change.
    let mut updated_image = image.clone();
    for record in &records {
        updated_image.apply(record);
    }
    records.extend(remembered::records(&updated_image, &updated_image.broker_settings.topic_defaults()));
    records
}

/// The settings whose values differ between brokers.
pub(super) fn differences(image: &CatalogImage, view: &View) -> Vec<SettingValue> {
    image.broker_settings.differences(|incarnation| is_registered(view, incarnation))
}

/// The log settings of a topic, changed so that they keep all records that any broker would keep.
pub(super) fn agreed_log_config(topic: &Topic, own_defaults: &TopicDefaults, all_defaults: &FileDefaults) -> LogConfig {
    let mut config = topic.log_config(own_defaults);
    // While the defaults of the other brokers are unknown, any record may be one that they would keep.
    let Some(sections) = all_defaults else { return keep_everything(config) };

    for file in sections {
        let other_defaults = TopicDefaults { file, ..*own_defaults };
        let other = topic_config::log_config(&topic.configs, &other_defaults);
        // Deletion and compaction remove different records, so neither policy is the safer one.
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
    if one < 0 || other < 0 { UNLIMITED_RETENTION } else { one.max(other) }
}

/// Turns retention and compaction off. The cleanup policy stays, because it also decides whether the topic accepts
/// DeleteRecords and records without keys.
fn keep_everything(config: LogConfig) -> LogConfig {
    LogConfig {
        retention_ms: UNLIMITED_RETENTION,
        retention_bytes: UNLIMITED_RETENTION,
        min_compaction_lag_ms: i64::MAX,
        ..config
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_that_is_removed_together_with_the_upgrade_is_remembered() {
        let mut old_config = Config::default();
        old_config.topic_defaults.insert("retention.ms".to_owned(), "-1".to_owned());
        let mut image = CatalogImage::default();
        image.apply(&CatalogRecord::settings_of("a:9094", &settings_report(&old_config, Uuid::from_u128(1))));

        let report = settings_report(&Config::default(), Uuid::from_u128(2));
        for record in with_remembered_defaults(&image, vec![CatalogRecord::settings_of("a:9094", &report)]) {
            image.apply(&record);
        }

        let none = DefaultsSection::new();
        assert_eq!(topic_config::log_config(&none, &image.config_defaults(&none)).retention_ms, -1);
    }
}
