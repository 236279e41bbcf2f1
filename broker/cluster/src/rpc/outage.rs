//! Pauses and log messages while another broker is unreachable.

use std::time::Duration;

use lockgate_cluster_state::Address;
use rand::RngExt;
use tokio::time::Instant;

/// The pause between attempts to reach a broker grows from 50 to 500 ms. That is well below the failover time of 6 s,
/// so a broker that returns is reached in time.
type Backoff = lockgate_common::Backoff<50, 500>;

/// An outage of this length gets a warning. Messages to a broker that has failed stop sooner than that, so the cause
/// must be a closed port or a wrong address.
const LASTING_OUTAGE: Duration = Duration::from_secs(20);
const OUTAGE_WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// After this time without an attempt, the next failure begins a new outage.
const OUTAGE_GAP: Duration = Duration::from_secs(5);

/// Logs an outage of a broker, and increases the pause between attempts.
#[derive(Default)]
pub(super) struct PeerOutage {
    backoff: Backoff,
    current_outage: Option<OutageTimes>,
}

struct OutageTimes {
    last_failure: Instant,
    next_warning: Instant,
}

impl PeerOutage {
    /// Records a failed attempt, and returns how long to wait before the next one.
    pub(super) fn next_pause(&mut self, to: &Address, reason: &str) -> Duration {
        if self.backoff.failures == 0 {
            tracing::info!(%to, reason, "broker unreachable, retrying");
        }
        let pause = self.backoff.next_delay();
        self.warn_if_lasting(to, reason);

        rand::rng().random_range(pause / 2..=pause)
    }

    /// Records the time of a failure. Warns after [`LASTING_OUTAGE`], and then every [`OUTAGE_WARNING_INTERVAL`].
    fn warn_if_lasting(&mut self, to: &Address, reason: &str) {
        let now = Instant::now();
        let mut warn_at = match &self.current_outage {
            Some(current_outage) if now - current_outage.last_failure < OUTAGE_GAP => current_outage.next_warning,
            // This failure begins a new outage.
            _ => now + LASTING_OUTAGE,
        };
        if now >= warn_at {
            tracing::warn!(%to, reason, "broker stays unreachable: check the firewalls and its `cluster.advertised`");
            warn_at = now + OUTAGE_WARNING_INTERVAL;
        }
        self.current_outage = Some(OutageTimes { last_failure: now, next_warning: warn_at });
    }

    /// Records a successful attempt, which ends the outage if there was one.
    pub(super) fn ended(&mut self, to: &Address) {
        self.current_outage = None;
        let had_failures = self.backoff.failures > 0;
        self.backoff = Backoff::default();
        if had_failures {
            tracing::info!(%to, "broker reachable again");
        }
    }
}
