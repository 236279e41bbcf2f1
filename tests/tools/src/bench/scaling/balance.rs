//! How evenly a known load is spread over the leaders that Metadata shows.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use lockgate_harness::arguments::Brokers;
use lockgate_harness::moves::{ClusterMetadata, Leader, Partition};
use lockgate_harness::wire::Connection;

use super::MAX_SECONDS_TO_BALANCE;
use crate::bench::rows::Goal::AtMost;
use crate::bench::rows::{print_figure, print_goal};

/// A broker may have this multiple of the mean, or the mean and its largest partition.
const MAX_OF_MEAN: f64 = 1.2;
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A load that is still uneven by then has missed the goal.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(8 * 60);

/// The loads of the brokers at one moment.
#[derive(Clone, Copy, Debug)]
struct Spread {
    /// The busiest broker, relative to the mean.
    largest: f64,
    is_even: bool,
}

impl Spread {
    /// `None` while a partition has no leader, or the cluster has another number of brokers.
    fn of(metadata: &ClusterMetadata, rates: &BTreeMap<Partition, f64>, brokers: impl Into<Brokers>) -> Option<Self> {
        let Brokers(brokers) = brokers.into();
        // The sum and the largest partition of each broker.
        let mut loads = BTreeMap::<i32, (f64, f64)>::new();
        for (partition, rate) in rates {
            let (sum, largest) = loads.entry(metadata.leaders.get(partition)?.broker).or_default();
            *sum += rate;
            *largest = largest.max(*rate);
        }
        let mean = rates.values().sum::<f64>() / brokers as f64;
        // The bounds have a margin for rounding, because equal partitions meet the second one exactly.
        let is_within = |(sum, largest): &(f64, f64)| *sum <= (MAX_OF_MEAN * mean).max(mean + largest) * (1.0 + 1e-9);
        let largest = loads.values().map(|(sum, _)| sum / mean).fold(0.0, f64::max);
        (metadata.ports.len() == brokers).then(|| Self { largest, is_even: loads.values().all(is_within) })
    }
}

pub(super) struct Settled {
    first: Spread,
    last: Spread,
    /// The time after which the load was even.
    even_after: Option<Duration>,
    changes: usize,
}

impl Settled {
    pub(super) fn print(&self) {
        print_figure("busiest broker at first, relative to the mean", self.first.largest);
        print_figure("busiest broker at the end", self.last.largest);
        print_figure("changes of leaders", self.changes as f64);
        let seconds = self.even_after.map_or(f64::INFINITY, |after| after.as_secs_f64());
        print_goal("even after, s", seconds, AtMost(MAX_SECONDS_TO_BALANCE));
    }
}

pub(super) struct LeaderWatch {
    seed: SocketAddr,
    rates: BTreeMap<Partition, f64>,
    leaders: BTreeMap<Partition, Leader>,
}

impl LeaderWatch {
    pub(super) fn new(seed: SocketAddr, rates: BTreeMap<Partition, f64>) -> Self {
        Self { seed, rates, leaders: BTreeMap::new() }
    }

    /// Waits until the load on this many brokers is even, and no leader has changed for `quiet`.
    pub(super) fn settle(&mut self, began: Instant, brokers: usize, quiet: Duration) -> Result<Settled> {
        let mut spreads = None;
        let mut even_after = None;
        let mut changes = 0;
        let mut last_change = Instant::now();
        while began.elapsed() < SETTLE_TIMEOUT && (even_after.is_none() || last_change.elapsed() < quiet) {
            let Some((metadata, changed)) = self.poll() else { continue };
            if changed > 0 {
                changes += changed;
                last_change = Instant::now();
            }
            let Some(spread) = Spread::of(&metadata, &self.rates, brokers) else { continue };
            spreads.get_or_insert((spread, spread)).1 = spread;
            even_after = spread.is_even.then(|| even_after.unwrap_or_else(|| began.elapsed()));
        }
        let (first, last) =
            spreads.with_context(|| format!("Metadata never showed {brokers} brokers and all leaders"))?;
        Ok(Settled { first, last, even_after, changes })
    }

    /// Follows the load after the loss of a broker. It need not become even, because that broker's zone keeps its share.
    pub(super) fn print_spreading(&mut self, began: Instant, brokers: usize) -> Result<()> {
        let mut busiest = Vec::new();
        let mut last_change = Duration::ZERO;
        while began.elapsed().as_secs_f64() < MAX_SECONDS_TO_BALANCE {
            let Some((metadata, changed)) = self.poll() else { continue };
            if changed > 0 {
                last_change = began.elapsed();
            }
            if let Some(spread) = Spread::of(&metadata, &self.rates, brokers) {
                busiest.push(spread.largest);
            }
        }

        let last = busiest.last().context("Metadata never showed all leaders")?;
        print_figure("busiest broker at first, relative to the mean", busiest[0]);
        print_figure("busiest broker at the end", *last);
        print_figure("last move after, s", last_change.as_secs_f64());
        Ok(())
    }

    pub(super) fn count_changes(&mut self, duration: Duration) -> usize {
        let began = Instant::now();
        let mut changes = 0;
        while began.elapsed() < duration {
            changes += self.poll().map_or(0, |(_, changed)| changed);
        }
        changes
    }

    /// Requests the metadata. Also returns how many partitions have another leader or epoch than before.
    fn poll(&mut self) -> Option<(ClusterMetadata, usize)> {
        thread::sleep(POLL_INTERVAL);
        let metadata = ClusterMetadata::of(&mut Connection::plain(self.seed).ok()?).ok()?;
        let mut changed = 0;
        for (partition, leader) in metadata.leaders.iter().filter(|(partition, _)| self.rates.contains_key(partition)) {
            let before = self.leaders.insert(partition.clone(), *leader);
            changed += usize::from(before.is_some_and(|before| before != *leader));
        }
        Some((metadata, changed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `loads`: the rates of each broker's partitions.
    fn is_even(loads: &[&[f64]]) -> Option<bool> {
        let mut metadata = ClusterMetadata { ports: BTreeMap::new(), leaders: BTreeMap::new() };
        let mut rates = BTreeMap::new();
        for (broker, partitions) in (0..).zip(loads) {
            metadata.ports.insert(broker, 0);
            for rate in *partitions {
                let partition = ("t".to_owned(), rates.len() as i32);
                metadata.leaders.insert(partition.clone(), Leader { broker, epoch: 0 });
                rates.insert(partition, *rate);
            }
        }
        Spread::of(&metadata, &rates, Brokers(2)).map(|spread| spread.is_even)
    }

    #[test]
    fn broker_may_exceed_the_mean_by_a_fifth_or_by_its_largest_partition() {
        assert_eq!(is_even(&[&[0.1; 12], &[0.1; 8]]), Some(true));
        assert_eq!(is_even(&[&[0.1; 13], &[0.1; 7]]), Some(false));
        assert_eq!(is_even(&[&[9.0, 1.0], &[1.0]]), Some(true));
        assert_eq!(is_even(&[&[1.0; 4], &[]]), Some(false), "an idle broker counts");
        assert_eq!(is_even(&[&[1.0; 4]]), None, "a broker is missing");
    }
}
