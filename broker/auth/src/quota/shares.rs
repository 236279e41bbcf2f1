//! This broker's shares of quotas, and how much it uses of them.
//!
//! A quota's rate holds for the whole cluster. A broker may use the share that the controller assigned to it. Once that
//! share expires, the broker uses the rate divided by the number of brokers. A single broker has the whole rate.
//!
//! Requests add to the usage (`record_usage`). About once a second the broker reports it to the controller (`take_usages`),
//! which answers with new shares (`apply`).

use std::collections::HashMap;
use std::sync::atomic::{AtomicU32, Ordering};

use lockgate_common::limits;
use parking_lot::Mutex;

use super::divider::{QuotaId, QuotaShare, QuotaUsage};

/// A few reports may be lost.
const SHARE_LIFETIME_MS: i64 = 5_000;
/// Usage below this fraction of a rate is not reported, unless clients had to wait.
const MIN_REPORTED_USAGE: f64 = 0.01;
/// How much of the previous usage still counts when the current one is lower: traffic comes in bursts.
const USAGE_DECAY: f64 = 0.5;
/// The smallest fraction of a rate that a broker uses, whatever the controller assigns.
const MIN_SHARE: f64 = 0.001;
/// Bounds for the time over which a report averages the usage (ms). The measured time can be far off: the first report
/// has no predecessor, and the clock may jump.
const MIN_REPORT_PERIOD_MS: i64 = 100;
const MAX_REPORT_PERIOD_MS: i64 = 10_000;

/// What one request or connection adds to the usage of a quota.
pub(super) struct Charge {
    /// The amount divided by the cluster's rate: 6 MB at 10 MB/s are 0.6 s.
    pub(super) used_seconds: f64,
    /// The time for which the client is throttled.
    pub(super) wait_ms: f64,
}

/// This broker's usage and share of one quota.
#[derive(Default)]
struct LocalUsage {
    seconds_since_report: f64,
    /// It follows a rise at once, and falls by [`USAGE_DECAY`] per report.
    smoothed_fraction: f64,
    /// When the waits that were imposed on clients end.
    throttled_until_ms: i64,
    /// The fraction of the rate that the controller assigned. It is valid until `share_until_ms`.
    share: f64,
    share_until_ms: i64,
}

impl LocalUsage {
    /// The share that the controller assigned. `None` if it has assigned none yet, or if the share has expired.
    fn valid_share(&self, now_ms: i64) -> Option<f64> {
        (now_ms < self.share_until_ms).then_some(self.share)
    }

    /// Updates the average with the usage of the period that has ended, and starts a new period.
    fn finish_period(&mut self, period_seconds: f64) {
        let current_fraction = self.seconds_since_report / period_seconds;
        self.smoothed_fraction = current_fraction.max(self.smoothed_fraction * USAGE_DECAY);
        self.seconds_since_report = 0.0;
    }

    fn was_throttled_after(&self, since_ms: i64) -> bool {
        self.throttled_until_ms > since_ms
    }

    fn is_worth_reporting(&self, since_ms: i64) -> bool {
        self.was_throttled_after(since_ms) || self.smoothed_fraction >= MIN_REPORTED_USAGE
    }
}

pub(super) struct LocalShares {
    broker_count: AtomicU32,
    usages: Mutex<LocalUsages>,
}

#[derive(Default)]
struct LocalUsages {
    by_quota: HashMap<QuotaId, LocalUsage>,
    reported_ms: i64,
}

impl LocalUsages {
    /// Ends the period from `since_ms` to `now_ms` for all quotas, and returns the usages that are worth reporting.
    fn finish_period(&mut self, since_ms: i64, now_ms: i64) -> Vec<QuotaUsage> {
        let period_ms = now_ms.saturating_sub(since_ms).clamp(MIN_REPORT_PERIOD_MS, MAX_REPORT_PERIOD_MS);
        let period_seconds = period_ms as f64 / 1_000.0;

        let mut report = Vec::new();
        for (quota, usage) in &mut self.by_quota {
            usage.finish_period(period_seconds);
            if usage.is_worth_reporting(since_ms) {
                let throttled = usage.was_throttled_after(since_ms);
                report.push(QuotaUsage { quota: *quota, used: usage.smoothed_fraction as f32, throttled });
            }
        }
        report
    }

    /// Forgets the quotas that were hardly used since `since_ms`, unless they still have a share.
    fn forget_idle_quotas(&mut self, since_ms: i64, now_ms: i64) {
        self.by_quota.retain(|_, usage| usage.is_worth_reporting(since_ms) || usage.valid_share(now_ms).is_some());
    }
}

/// Cuts a report that is too long down to the usages with the highest rank.
fn truncate_report(report: &mut Vec<QuotaUsage>) {
    if report.len() > limits::QUOTA_REPORTED {
        report.sort_unstable_by(|one, other| other.rank().total_cmp(&one.rank()));
        report.truncate(limits::QUOTA_REPORTED);
    }
}

impl Default for LocalShares {
    fn default() -> Self {
        Self { broker_count: AtomicU32::new(1), usages: Mutex::default() }
    }
}

impl LocalShares {
    pub(super) fn set_broker_count(&self, count: u32) {
        self.broker_count.store(count.max(1), Ordering::Relaxed);
    }

    /// The fraction of a rate that this broker may use, from 0 to 1.
    pub(super) fn fraction(&self, quota: QuotaId, now_ms: i64) -> f64 {
        let brokers = self.broker_count.load(Ordering::Relaxed);
        if brokers == 1 {
            return 1.0;
        }

        let usages = self.usages.lock();
        let assigned_share = usages.by_quota.get(&quota).and_then(|usage| usage.valid_share(now_ms));
        let equal_share = 1.0 / f64::from(brokers);
        assigned_share.unwrap_or(equal_share)
    }

    /// Adds to the usage for the next report.
    pub(super) fn record_usage(&self, quota: QuotaId, charge: Charge, now_ms: i64) {
        if self.broker_count.load(Ordering::Relaxed) == 1 {
            return;
        }

        let mut usages = self.usages.lock();
        let has_room = usages.by_quota.len() < limits::QUOTA_BUCKETS || usages.by_quota.contains_key(&quota);
        if !has_room {
            return;
        }

        let usage = usages.by_quota.entry(quota).or_default();
        usage.seconds_since_report += charge.used_seconds;
        if charge.wait_ms > 0.0 {
            usage.throttled_until_ms = usage.throttled_until_ms.max(now_ms.saturating_add(charge.wait_ms as i64));
        }
    }

    /// Ends the current period, and returns its report for the controller: the quotas that were used most.
    pub(super) fn take_usages(&self, now_ms: i64) -> Vec<QuotaUsage> {
        let mut local_usages = self.usages.lock();
        let since_ms = local_usages.reported_ms;
        local_usages.reported_ms = now_ms;

        let mut report = local_usages.finish_period(since_ms, now_ms);
        local_usages.forget_idle_quotas(since_ms, now_ms);
        truncate_report(&mut report);
        report
    }

    pub(super) fn apply(&self, shares: &[QuotaShare], now_ms: i64) {
        let mut usages = self.usages.lock();
        for share in shares {
            if let Some(usage) = usages.by_quota.get_mut(&share.quota) {
                usage.share = f64::from(share.fraction).clamp(MIN_SHARE, 1.0);
                usage.share_until_ms = now_ms.saturating_add(SHARE_LIFETIME_MS);
            }
        }
    }
}
