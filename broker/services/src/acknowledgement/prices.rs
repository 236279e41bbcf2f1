//! The monthly costs of the two ways to acknowledge writes. The bucket costs money for each flush, and the journal for each byte
//! that crosses zones.

use std::collections::BTreeSet;
use std::time::Duration;

use lockgate_cluster_state::View;
use lockgate_cluster_state::view::Membership;
use lockgate_config::Config;

const MIB: f64 = 1024.0 * 1024.0;
/// AWS's list price for one write to the bucket per second.
const MONTHLY_DOLLARS_PER_WRITE_RATE: f64 = 13.0;
/// AWS's list price for 1 MiB/s to another zone.
const MONTHLY_DOLLARS_PER_MIB_RATE: f64 = 50.6;
const COPIES_PER_RECORD: usize = 2;
/// A switch has to save this share of the cost. The margin allows for varying prices and loads.
const MIN_SAVED_SHARE: f64 = 1.0 / 3.0;
pub(super) const MIN_MONTHLY_DOLLARS_SAVED: f64 = 10.0;

/// The monthly cost of a topic with each kind of acknowledgement ($).
pub(super) struct MonthlyCosts {
    pub(super) bucket: f64,
    pub(super) journal: f64,
}

/// Calculates monthly costs ($) from the cluster's flush interval and zones.
#[derive(Default)]
pub(super) struct Prices {
    pub(super) flush_interval: Duration,
    /// Copies of a journaled record are charged as traffic between zones. On Azure, that traffic is free.
    pub(super) charged_copies: usize,
}

impl Prices {
    pub(super) fn current(config: &Config, membership: &Membership) -> Self {
        membership.view().map(|view| Self::of(config, &view)).unwrap_or_default()
    }

    pub(super) fn of(config: &Config, view: &View) -> Self {
        let zones: BTreeSet<_> = view.brokers.values().map(|broker| &broker.zone).collect();
        let is_azure = config.cluster.url.as_ref().is_some_and(|url| url.starts_with("az://"));
        let other_zones = zones.len().saturating_sub(1);
        let charged_copies = if is_azure { 0 } else { other_zones.min(COPIES_PER_RECORD) };
        Self { flush_interval: Duration::from_millis(config.cluster.flush_interval_ms.max(1)), charged_copies }
    }

    /// The price of flushing this many requests in a second, beyond the one flush per second that a journal needs too.
    pub(super) fn of_flushes(&self, requests_per_second: f64) -> f64 {
        let max_flushes_per_second = 1.0 / self.flush_interval.as_secs_f64();
        let flushes = requests_per_second.min(max_flushes_per_second);
        (flushes - 1.0).max(0.0) * MONTHLY_DOLLARS_PER_WRITE_RATE
    }

    /// The price of copying this many bytes in a second to the journal's members.
    pub(super) fn of_copies(&self, bytes_per_second: f64) -> f64 {
        bytes_per_second / MIB * self.charged_copies as f64 * MONTHLY_DOLLARS_PER_MIB_RATE
    }
}

/// Whether switching would save enough to be worth it.
pub(super) fn is_cheaper(other_cost: f64, current_cost: f64) -> bool {
    current_cost - other_cost >= MIN_MONTHLY_DOLLARS_SAVED.max(current_cost * MIN_SAVED_SHARE)
}
