//! Deadlines of a connection: authentication, slow and idle clients, the broker's stop, and the end of throttling.

use std::time::Duration;

use lockgate_common::limits;
use lockgate_services::clients::activity::Count;
use tokio::time::Instant;

use super::{CloseReason, Connection, Transport};

pub(super) const AUTHENTICATION_TIMEOUT: &str = "authentication timed out";
pub(super) const IDLE_TIMEOUT: &str = "idle timeout reached";

/// The time without requests after which a stopping broker closes a connection of KafkaJS.
const KAFKAJS_PAUSE: Duration = Duration::from_millis(250);
/// If there is no such pause, the connection takes no more requests for this time before its deadline, so that the last ones finish.
const LAST_REQUESTS_TIME: Duration = Duration::from_secs(2);

struct Deadline {
    at: Instant,
    reason: &'static str,
}

impl<T: Transport> Connection<T> {
    /// Fails if the authentication has timed out. It is called after each request, because the timer does not fire
    /// while a client keeps the connection busy.
    pub(super) fn check_authentication_deadline(&self) -> Result<(), CloseReason> {
        match self.authentication.deadline() {
            Some(deadline) if deadline < Instant::now() => Err(CloseReason::Timeout(AUTHENTICATION_TIMEOUT)),
            _ => Ok(()),
        }
    }

    /// Until when the connection still takes requests although the broker stops, unless more arrive. KafkaJS can drop the
    /// records of a request that meets the close, so the close waits for a pause.
    pub(super) fn awaited_pause(&self) -> Option<Instant> {
        let stop_deadline = self.stop_deadline?;
        let is_leaving_cluster =
            self.services.stopping.is_cancelled() && !self.services.cluster.membership.is_single_broker();
        if !self.is_kafkajs_producer || !is_leaving_cluster {
            return None;
        }

        let mut until = stop_deadline - LAST_REQUESTS_TIME;
        if self.pending.is_empty() && self.partial_frame_since.is_none() {
            until = until.min(self.last_activity + KAFKAJS_PAUSE);
        }
        (Instant::now() < until).then_some(until)
    }

    /// When [`Self::check_deadlines`] has to be called next.
    pub(super) fn next_timer(&self) -> Option<Instant> {
        let closes_at = self.deadline().map(|deadline| deadline.at);
        match (self.muted_until, closes_at) {
            (Some(muted_until), Some(closes_at)) => Some(muted_until.min(closes_at)),
            (Some(at), None) | (None, Some(at)) => Some(at),
            (None, None) => None,
        }
    }

    /// Unmutes the connection if its time is over, and fails if a deadline has passed.
    pub(super) fn check_deadlines(&mut self, now: Instant) -> Result<(), CloseReason> {
        if self.muted_until.is_some_and(|muted_until| muted_until <= now) {
            self.unmute(now);
        }
        match self.deadline() {
            Some(deadline) if deadline.at <= now => Err(CloseReason::Timeout(deadline.reason)),
            _ => Ok(()),
        }
    }

    /// The deadline that applies in the connection's current state, if any.
    fn deadline(&self) -> Option<Deadline> {
        if let Some(at) = self.stop_deadline {
            let reason = if self.services.stopping.is_cancelled() {
                "the broker is shutting down"
            } else {
                "an administrator has closed it"
            };
            return Some(Deadline { at, reason });
        }
        if let Some(at) = self.authentication.deadline() {
            return Some(Deadline { at, reason: AUTHENTICATION_TIMEOUT });
        }

        // The broker does not read from a muted connection, so its client counts as neither slow nor idle.
        if self.muted_until.is_some() {
            return None;
        }
        if let Some(started_at) = self.partial_frame_since {
            return Some(Deadline { at: started_at + self.frame_timeout(), reason: "timed out reading a request" });
        }

        // A connection that waits for a response is not idle.
        if !self.pending.is_empty() {
            return None;
        }
        let at = idle_deadline(self.last_activity, self.services.config.limits.idle_seconds)?;
        Some(Deadline { at, reason: IDLE_TIMEOUT })
    }

    /// The time allowed for the frame that is being received. It grows with the received bytes, so a client has to keep
    /// up a minimum rate. While the broker itself waits for memory, only the maximum applies.
    fn frame_timeout(&self) -> Duration {
        let max_timeout = Duration::from_secs(limits::TRANSFER_SECONDS);
        if self.frames.waits_for_memory() {
            return max_timeout;
        }

        let extra_seconds = self.frames.received_bytes() as u64 / limits::TRANSFER_BYTES_PER_SECOND;
        Duration::from_secs(limits::TRANSFER_START_SECONDS + extra_seconds).min(max_timeout)
    }

    /// Throttles the client: no requests are read or started for this time.
    pub(super) fn mute(&mut self, throttle_ms: i32) {
        if throttle_ms > 0 {
            self.activity.add(Count::ThrottledMs, throttle_ms as usize);
            let until = Instant::now() + Duration::from_millis(throttle_ms as u64);
            self.muted_until = Some(self.muted_until.map_or(until, |muted_until| muted_until.max(until)));
        }
    }

    /// Restarts the client's deadlines, because it could do nothing while it was muted.
    fn unmute(&mut self, now: Instant) {
        self.muted_until = None;
        self.last_activity = now;
        if self.partial_frame_since.is_some() {
            self.partial_frame_since = Some(now);
        }
    }
}

/// When an idle connection is closed. Returns `None`, for never, if `limits.idle_seconds` is too large for the clock.
fn idle_deadline(last_activity: Instant, idle_seconds: u64) -> Option<Instant> {
    last_activity.checked_add(Duration::from_secs(idle_seconds))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn largest_idle_seconds_means_no_deadline() {
        let now = Instant::now();
        assert_eq!(idle_deadline(now, 600), Some(now + Duration::from_secs(600)));
        assert_eq!(idle_deadline(now, i64::MAX as u64), None);
    }
}
