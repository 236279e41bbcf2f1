//! Divides the rate of a quota among the brokers that use it, in proportion to their use.
//!
//! Each broker regularly reports to the controller how much of each rate it uses. The divider turns a report into a *weight*,
//! and answers with the broker's [`QuotaShare`]: its weight divided by the sum of all brokers' weights.
//!
//! Reports count only for a few seconds, so they are kept in memory, and a new controller starts without them.

use std::collections::HashMap;

use lockgate_common::limits;
use parking_lot::Mutex;
use uuid::Uuid;

/// A digest of the kind of a quota and of the user, client id or address that it limits. It is the same on every broker.
pub(super) type QuotaId = u64;

const REPORT_LIFETIME_MS: i64 = 3_000;
/// A broker's weight is its use of the rate times one of these factors: the larger one if clients had to wait.
const SATISFIED_FACTOR: f32 = 1.25;
const THROTTLED_FACTOR: f32 = 1.5;
/// Added to every weight, as a fraction of the rate. Without it, a broker with a tiny share could use little, and so would keep
/// a tiny share. It also makes the shares of brokers that are all throttled equal within seconds.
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

    fn weight(&self) -> f32 {
        let factor = if self.throttled { THROTTLED_FACTOR } else { SATISFIED_FACTOR };
        self.used.min(1.0) * factor + BASE_WEIGHT
    }
}

/// One broker's latest report about one quota.
struct UsageReport {
    broker: Uuid,
    received_ms: i64,
    weight: f32,
}

impl UsageReport {
    fn is_recent(&self, now_ms: i64) -> bool {
        now_ms.saturating_sub(self.received_ms) < REPORT_LIFETIME_MS
    }
}

#[derive(Default)]
pub struct QuotaDivider {
    reports: Mutex<HashMap<QuotaId, Vec<UsageReport>>>,
}

impl QuotaDivider {
    /// Stores the report of a broker's process, and returns its share of each rate.
    pub fn divide(&self, broker: Uuid, usages: &[QuotaUsage], now_ms: i64) -> Vec<QuotaShare> {
        let mut reports = self.reports.lock();

        // If the table might overflow, forget the quotas that no broker has reported recently.
        if reports.len() + usages.len() > limits::QUOTA_BUCKETS {
            reports.retain(|_, quota_reports| quota_reports.iter().any(|report| report.is_recent(now_ms)));
        }

        let mut shares = Vec::with_capacity(usages.len());
        for usage in usages.iter().take(limits::QUOTA_REPORTED) {
            let has_room = reports.len() < limits::QUOTA_BUCKETS || reports.contains_key(&usage.quota);
            if !has_room {
                // Without an assigned share, the broker uses the rate divided by the number of brokers.
                continue;
            }

            // The new report replaces the broker's previous one.
            let quota_reports = reports.entry(usage.quota).or_default();
            quota_reports.retain(|report| report.is_recent(now_ms) && report.broker != broker);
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

    const QUOTA: QuotaId = 7;

    #[test]
    fn broker_without_reports_loses_its_share() {
        let divider = QuotaDivider::default();
        let brokers = [1, 2].map(Uuid::from_u128);
        let share = |broker: usize, now_ms| {
            let shares =
                divider.divide(brokers[broker], &[QuotaUsage { quota: QUOTA, used: 0.5, throttled: true }], now_ms);
            shares.first().map(|share| (share.quota, share.fraction))
        };
        assert_eq!(share(0, 0), Some((QUOTA, 1.0)));
        assert_eq!(share(1, 500), Some((QUOTA, 0.5)));
        assert_eq!(share(0, 1_000), Some((QUOTA, 0.5)));
        assert_eq!(share(0, 4_000), Some((QUOTA, 1.0)));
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
