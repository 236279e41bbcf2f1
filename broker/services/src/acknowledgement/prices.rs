//! The monthly costs of the two ways to acknowledge writes. The bucket costs money for each flush, and the journal for each byte
//! that crosses zones.

use std::collections::BTreeSet;
use std::time::Duration;

use lockgate_cluster_state::View;
use lockgate_cluster_state::view::Membership;
use lockgate_config::Config;

const MIB: f64 = 1024.0 * 1024.0;
/// AWS's list price for one write to the bucket per second, for a month ($).
const WRITE_PRICE: f64 = 13.0;
/// AWS's list price for 1 MiB/s to another zone, for a month ($).
const TRANSFER_PRICE: f64 = 50.6;
/// Brokers that get a copy of each record.
const JOURNAL_MEMBERS: usize = 2;
/// A switch has to save this share of the cost. The margin allows for varying prices and loads.
const MIN_SAVED_SHARE: f64 = 1.0 / 3.0;
/// A switch also has to save this amount in a month ($).
pub(super) const MIN_SAVING: f64 = 10.0;

/// The monthly cost of a topic with each kind of acknowledgement ($).
pub(super) struct MonthlyCosts {
    pub(super) bucket: f64,
    pub(super) journal: f64,
}

/// Calculates monthly costs ($) from the cluster's flush interval and zones.
#[derive(Default)]
pub(super) struct Prices {
    pub(super) flush_interval: Duration,
    /// How many copies of a journaled record are charged as traffic between zones. Zero on Azure, where that traffic is free.
    pub(super) copies: usize,
}

impl Prices {
    pub(super) fn current(config: &Config, membership: &Membership) -> Self {
        membership.view().map(|view| Self::of(config, &view)).unwrap_or_default()
    }

    pub(super) fn of(config: &Config, view: &View) -> Self {
        let zones: BTreeSet<_> = view.brokers.values().map(|broker| &broker.zone).collect();
        let is_azure = config.cluster.url.as_ref().is_some_and(|url| url.starts_with("az://"));
        let other_zones = zones.len().saturating_sub(1);
        let copies = if is_azure { 0 } else { other_zones.min(JOURNAL_MEMBERS) };
        Self { flush_interval: Duration::from_millis(config.cluster.flush_interval_ms.max(1)), copies }
    }

    /// The price of flushing this many requests in a second, beyond the one flush per second that a journal needs too.
    pub(super) fn of_flushes(&self, requests_per_second: f64) -> f64 {
        let max_flushes_per_second = 1.0 / self.flush_interval.as_secs_f64();
        let flushes = requests_per_second.min(max_flushes_per_second);
        (flushes - 1.0).max(0.0) * WRITE_PRICE
    }

    /// The price of copying this many bytes in a second to the journal's members.
    pub(super) fn of_copies(&self, bytes_per_second: f64) -> f64 {
        bytes_per_second / MIB * self.copies as f64 * TRANSFER_PRICE
    }
}

/// Whether switching would save enough to be worth it.
pub(super) fn is_cheaper(other_cost: f64, current_cost: f64) -> bool {
    current_cost - other_cost >= MIN_SAVING.max(current_cost * MIN_SAVED_SHARE)
}
