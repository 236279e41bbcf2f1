//! Lets new connections wait for a short time while the broker has no lease, as during the election of a new controller.
//!
//! Without a lease on the catalog, a broker may not know that a user was deleted, so it must not serve new connections.

use std::sync::Arc;
use std::time::Duration;

use lockgate_cluster_state::CATALOG_SHARD;
use lockgate_cluster_state::view::Membership;
use lockgate_common::ticks::sleep_about;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::limits::{CATALOG_OUTAGE, CATALOG_WAIT};

const MONITOR_INTERVAL: Duration = Duration::from_millis(500);
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Clone)]
pub(super) struct CatalogWait {
    membership: Arc<Membership>,
    leased_at: watch::Sender<Option<Instant>>,
}

impl CatalogWait {
    pub(super) fn new(membership: Arc<Membership>) -> Self {
        Self { membership, leased_at: watch::Sender::new(None) }
    }

    /// Keeps `leased_at` up to date, so that the start of an outage is known even if no client connects then. Never returns.
    pub(super) async fn monitor(&self) {
        while !self.membership.is_single_broker() {
            if self.membership.is_serving(CATALOG_SHARD) {
                self.leased_at.send_replace(Some(Instant::now()));
            }
            sleep_about(MONITOR_INTERVAL).await;
        }
        std::future::pending().await
    }

    /// Waits until the broker's catalog is known to be current, and returns true. Returns false if the broker has never had a
    /// lease, after [`CATALOG_WAIT`], or when the last lease is [`CATALOG_OUTAGE`] ago.
    pub(super) async fn wait(&self) -> bool {
        let connection_deadline = Instant::now() + CATALOG_WAIT;
        while !self.membership.confirm_catalog().await {
            let Some(leased_at) = *self.leased_at.borrow() else { return false };
            let deadline = connection_deadline.min(leased_at + CATALOG_OUTAGE);
            if Instant::now() >= deadline {
                return false;
            }
            sleep(CHECK_INTERVAL).await;
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq)]
    enum Outcome {
        Served { at_second: u64 },
        Refused { at_second: u64 },
    }

    struct Scenario {
        seconds_without_lease: std::ops::Range<u64>,
        arrival_second: u64,
    }

    async fn connect(Scenario { seconds_without_lease, arrival_second }: Scenario) -> Outcome {
        let began = Instant::now();
        let catalog = CatalogWait::new(Membership::in_cluster(Arc::new(move |_| {
            !seconds_without_lease.contains(&began.elapsed().as_secs())
        })));
        let connection = async {
            sleep(Duration::from_secs(arrival_second)).await;
            let is_served = catalog.wait().await;
            let at_second = began.elapsed().as_secs();
            if is_served { Outcome::Served { at_second } } else { Outcome::Refused { at_second } }
        };
        tokio::select! {
            () = catalog.monitor() => unreachable!("it never returns"),
            outcome = connection => outcome,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn connection_waits_for_a_lease_only_at_the_start_of_an_outage() {
        let long_outage = |arrival_second| Scenario { seconds_without_lease: 10..99, arrival_second };
        assert_eq!(connect(long_outage(5)).await, Outcome::Served { at_second: 5 });
        assert_eq!(connect(long_outage(11)).await, Outcome::Refused { at_second: 17 });
        assert_eq!(connect(long_outage(19)).await, Outcome::Refused { at_second: 21 });
        assert_eq!(connect(long_outage(30)).await, Outcome::Refused { at_second: 30 });

        let short_outage = Scenario { seconds_without_lease: 10..15, arrival_second: 11 };
        assert_eq!(connect(short_outage).await, Outcome::Served { at_second: 15 });

        let never_leased = Scenario { seconds_without_lease: 0..99, arrival_second: 1 };
        assert_eq!(connect(never_leased).await, Outcome::Refused { at_second: 1 });
    }
}
