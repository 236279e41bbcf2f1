//! Divides the rate of a quota among the brokers that use it, in proportion to their use.
//!
//! The controller owns the divider. Its reports are a few seconds old at most, so a new controller starts without them.

use std::collections::HashMap;

use lockgate_common::limits;
use parking_lot::Mutex;
use uuid::Uuid;

/// Digest of a quota's key and its owner: the same number on every broker.
pub(super) type QuotaId = u64;

/// Age at which a broker's report no longer counts (ms).
const REPORT_MS: i64 = 3_000;
/// A broker's weight is its use of the rate times one of these factors: the larger one if clients had to wait.
const SATISFIED_FACTOR: f32 = 1.25;
const THROTTLED_FACTOR: f32 = 1.5;
/// Added to every weight, as a fraction of the rate. Small shares can grow, and shares of brokers that always need more
/// become equal within seconds.
const BASE_WEIGHT: f32 = 0.1;

/// How much of one rate a broker uses.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct QuotaUsage {
    pub quota: QuotaId,
    /// Fraction of the whole rate.
    pub used: f32,
    /// Clients had to wait, so they would use more.
    pub throttled: bool,
}

/// How much of one rate a broker may use.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct QuotaShare {
    pub quota: QuotaId,
    /// The fraction of the whole rate, from 0 to 1.
    pub fraction: f32,
}

impl QuotaUsage {
    /// Usages with the highest rank are reported first when there are too many. Throttling adds a whole rate to the rank, so
    /// that throttled quotas normally come first.
    pub(super) fn rank(&self) -> f32 {
        if self.throttled { self.used + 1.0 } else { self.used }
    }

    /// A broker's share is its weight divided by the sum of all brokers' weights.
    fn weight(&self) -> f32 {
        let factor = if self.throttled { THROTTLED_FACTOR } else { SATISFIED_FACTOR };
        self.used.min(1.0) * factor + BASE_WEIGHT
    }
}

struct UsageReport {
    broker: Uuid,
    received_ms: i64,
    weight: f32,
}

#[derive(Default)]
pub struct QuotaDivider {
    reports: Mutex<HashMap<QuotaId, Vec<UsageReport>>>,
}

impl QuotaDivider {
    /// Stores the report of a broker's process, and returns its share of each rate.
    pub fn divide(&self, broker: Uuid, usages: &[QuotaUsage], now_ms: i64) -> Vec<QuotaShare> {
        let mut reports = self.reports.lock();
        let is_recent = |report: &UsageReport| now_ms.saturating_sub(report.received_ms) < REPORT_MS;
        if reports.len() + usages.len() > limits::QUOTA_BUCKETS {
            reports.retain(|_, quota_reports| quota_reports.iter().any(is_recent));
        }

        let mut shares = Vec::with_capacity(usages.len());
        for usage in usages.iter().take(limits::QUOTA_REPORTED) {
            if reports.len() >= limits::QUOTA_BUCKETS && !reports.contains_key(&usage.quota) {
                continue;
            }

            // The new report replaces the broker's previous one.
            let quota_reports = reports.entry(usage.quota).or_default();
            quota_reports.retain(|report| is_recent(report) && report.broker != broker);
            quota_reports.push(UsageReport { broker, received_ms: now_ms, weight: usage.weight() });

            let total_weight: f32 = quota_reports.iter().map(|report| report.weight).sum();
            shares.push(QuotaShare { quota: usage.quota, fraction: usage.weight() / total_weight });
        }
        shares
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usage(used: f32, throttled: bool) -> QuotaUsage {
        QuotaUsage { quota: 7, used, throttled }
    }

    #[test]
    fn broker_without_reports_loses_its_share() {
        let divider = QuotaDivider::default();
        let brokers = [1, 2].map(Uuid::from_u128);
        let share = |broker: usize, now_ms| {
            let shares = divider.divide(brokers[broker], &[usage(0.5, true)], now_ms);
            shares.first().map(|share| (share.quota, share.fraction))
        };
        assert_eq!(share(0, 0), Some((7, 1.0)));
        assert_eq!(share(1, 500), Some((7, 0.5)));
        assert_eq!(share(0, 1_000), Some((7, 0.5)));
        assert_eq!(share(0, 4_000), Some((7, 1.0)));
    }

    #[test]
    fn reports_of_many_quotas_take_bounded_memory() {
        let divider = QuotaDivider::default();
        for broker in 0..40 {
            let usages: Vec<_> = (0..limits::QUOTA_REPORTED as u64)
                .map(|index| QuotaUsage { quota: broker << 32 | index, used: 1.0, throttled: true })
                .collect();
            divider.divide(Uuid::from_u128(u128::from(broker)), &usages, 0);
        }
        assert!(divider.reports.lock().len() <= limits::QUOTA_BUCKETS);
    }
}
