//! The status of a mirrored partition: its end offset at the source, its last error, and its lag.
//!
//! A partition has *caught up* when it has all records that the source had at some time. Its *lag* is how long ago that time is:
//!
//! - An idle partition is left out of fetch responses. So each response of its source broker shows that it is still
//!   caught up.
//! - A busy partition may never reach the source's present end offset. So one end offset is remembered with its time, and the lag
//!   counts from that time once the partition has reached that offset.
//!
//! For example, with one response every 10 seconds:
//!
//! | time | position | source's end | `earlier_end` afterwards | caught up           | lag  |
//! | ---- | -------- | ------------ | ------------------------ | ------------------- | ---- |
//! | 0 s  | 100      | 100          |                          | at last response    | 0    |
//! | 10 s | 150      | 200          | 200, seen at 10 s        | at 0 s              | 10 s |
//! | 20 s | 180      | 300          | 200, seen at 10 s        | at 0 s              | 20 s |
//! | 30 s | 250      | 400          | 400, seen at 30 s        | at 10 s             | 20 s |
//! | 40 s | 400      | 400          |                          | at last response    | 0    |

use std::sync::Arc;
use std::time::Duration;

use lockgate_log::store::Offset;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::limits::MIRROR_FETCH_WAIT;

/// A source without new records holds each fetch for [`MIRROR_FETCH_WAIT`], so a silence shorter than this is no lag.
const SILENCE_TOLERANCE: Duration = MIRROR_FETCH_WAIT.saturating_mul(2);

/// The idle partitions of a source broker share this, so that a fetch does not visit them.
pub(super) type LastResponseTime = Arc<Mutex<Instant>>;

/// When the partition last had all records of its source.
#[derive(Clone, Debug)]
enum CaughtUp {
    /// At this fixed time, so the lag is growing.
    At(Instant),
    /// At the source broker's latest response, so each response resets the lag.
    AtLastResponse(LastResponseTime),
}

/// An end offset of the source, and when it was reported.
#[derive(Clone, Copy, Debug)]
struct SeenEnd {
    offset: Offset,
    seen_at: Instant,
}

#[derive(Clone, Debug)]
pub(super) struct PartitionStatus {
    /// The source's high watermark when it was last seen, or `stop_offset` once that is known.
    pub(super) source_end: Option<Offset>,
    /// The source's log start offset when it was last seen in a verified log, and else 0.
    pub(super) source_start: Offset,
    /// The copied offsets of groups do not need the records below this offset. The controller sets it.
    pub(super) trim_limit: Offset,
    pub(super) end_matches_source: bool,
    /// Where the mirror's stop ends the partition, once it is reached.
    pub(super) stop_offset: Option<Offset>,
    /// The number of offsets that the source deleted before they were copied.
    pub(super) lost_offsets: u64,
    /// Why the last attempt to fetch has failed.
    pub(super) error: Option<String>,
    pub(super) should_stop_fetching: bool,
    /// Whether the lag counts from a time at which the partition had all records, and not from when this broker began to lead it.
    pub(super) has_caught_up: bool,
    caught_up: CaughtUp,
    /// The end offset that a partition which is behind has to reach next for its lag to shrink.
    earlier_end: Option<SeenEnd>,
}

impl PartitionStatus {
    /// The status of a partition that is not being fetched yet.
    pub(super) fn new(now: Instant) -> Self {
        Self {
            source_end: None,
            source_start: 0,
            trim_limit: 0,
            end_matches_source: false,
            stop_offset: None,
            lost_offsets: 0,
            error: None,
            should_stop_fetching: true,
            has_caught_up: false,
            caught_up: CaughtUp::At(now),
            earlier_end: None,
        }
    }

    /// A status for fetching the partition again, which keeps the lag so far.
    pub(super) fn resumed(&self) -> Self {
        Self { end_matches_source: false, stop_offset: None, error: None, should_stop_fetching: false, ..self.clone() }
    }

    /// Notes a response, after which the partition has everything below `position`.
    pub(super) fn observe(
        &mut self,
        position: Offset,
        source_end: Offset,
        last_response: &LastResponseTime,
        now: Instant,
    ) {
        self.source_end = Some(source_end);
        if position >= source_end {
            self.caught_up = CaughtUp::AtLastResponse(Arc::clone(last_response));
            self.earlier_end = None;
            self.has_caught_up = true;
            return;
        }

        // The partition is behind, so further responses no longer show that it is caught up.
        self.start_lagging();

        let latest_end = SeenEnd { offset: source_end, seen_at: now };
        match self.earlier_end {
            None => self.earlier_end = Some(latest_end),
            Some(reached_end) if position >= reached_end.offset => {
                self.caught_up = CaughtUp::At(reached_end.seen_at);
                self.has_caught_up = true;
                self.earlier_end = Some(latest_end);
            }
            // The remembered end is still ahead, so the lag keeps growing.
            Some(_) => {}
        }
    }

    /// Notes a failed attempt to fetch. The next one has to compare the logs and find the stop again.
    pub(super) fn note_failure(&mut self, error: String) {
        self.start_lagging();
        self.end_matches_source = false;
        self.stop_offset = None;
        self.error = Some(error);
    }

    /// Stops counting the source broker's responses as proof that the partition is caught up, so that its lag begins to grow.
    pub(super) fn start_lagging(&mut self) {
        if let CaughtUp::AtLastResponse(last_response) = &self.caught_up {
            let at = *last_response.lock();
            self.caught_up = CaughtUp::At(at);
        }
    }

    pub(super) fn lag(&self, now: Instant) -> Duration {
        // A partition that has reached its stop has all records that it will ever get.
        if self.stop_offset.is_some() {
            return Duration::ZERO;
        }

        match &self.caught_up {
            CaughtUp::At(at) => now.saturating_duration_since(*at),
            CaughtUp::AtLastResponse(last_response) => {
                let silence = now.saturating_duration_since(*last_response.lock());
                if silence < SILENCE_TOLERANCE { Duration::ZERO } else { silence }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_is_the_time_since_the_partition_had_everything() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let last_response = Arc::new(Mutex::new(start));
        let mut status = PartitionStatus::new(start);
        // A busy partition is always behind, by the time that it takes to reach an earlier end.
        for (seconds, position, source_end, lag) in
            [(10, 5, 50, 10), (20, 40, 60, 20), (30, 55, 70, 20), (31, 70, 80, 1)]
        {
            status.observe(position, source_end, &last_response, at(seconds));
            assert_eq!(status.lag(at(seconds)).as_secs(), lag, "after {seconds} s");
        }
        status.observe(80, 80, &last_response, at(32));
        *last_response.lock() = at(100);
        assert_eq!(status.lag(at(102)), Duration::ZERO, "an idle partition follows its broker's responses");
        assert_eq!(status.lag(at(160)).as_secs(), 60, "a silent source");
        status.start_lagging();
        *last_response.lock() = at(200);
        assert_eq!(status.lag(at(200)).as_secs(), 100, "responses for other partitions do not count");
    }
}
