//! The progress of one consumer group in one partition, from one round of measurements to the next.
//!
//! While the group is behind, the partition's leader is asked for the [`Backlog`] at the group's offset. It has two figures:
//!
//! - The *lag in seconds* is the age of the group's next record.
//! - The *used retention* is the fraction of the topic's retention that this record has used up. At 1 it is due for deletion.
//!
//! A transaction marker has an offset but is not delivered, so it never counts as lost. A negative offset means that
//! the group has not committed one.
//!
//! Each round calls [`Progress::newly_lost`] and then [`Progress::advance`]. If the backlog is needed, the leader's answer goes
//! to [`Progress::measure`], unless [`Progress::extrapolate`] can derive the backlog from the previous answer.
//!
//! For example, a group without members stays at offset 100 of a topic with a retention by time:
//!
//! | Time | Readable offsets | What the round does                                                                  |
//! |------|------------------|--------------------------------------------------------------------------------------|
//! | 0 s  | 0..200           | Finds the group behind, and creates a [`Delay`]. The leader reports a lag of 60 s.   |
//! | 10 s | 0..250           | Extrapolates the lag to 70 s, without asking the leader.                             |
//! | 20 s | 130..250         | Counts 30 lost records. Asks the leader again, since the log start offset has moved. |

use std::ops::Range;
use std::time::Duration;

use lockgate_coordinator::group::CommittedOffset;
use lockgate_extensions::{Backlog, lag_without_gaps};
use lockgate_log::LogConfig;
use lockgate_log::store::Offset;
use lockgate_monitoring::metrics::PartitionLag;
use tokio::time::Instant;

/// The leader has to read the record at each new offset, which may be a request to the bucket.
const QUERY_INTERVAL_WHILE_MOVING: Duration = Duration::from_secs(60);
/// Clients commit every 5 s by default, and Kafka Streams every 30 s. A group whose offset stays for longer makes no progress.
const LONGEST_COMMIT_INTERVAL: Duration = Duration::from_secs(50);
/// Below it, the leader may report a new record as younger than its timestamp says.
const MIN_RELIABLE_AGE_SECONDS: u64 = 30;
/// It applies while the partition grows, because the group's next record may have been aborted.
const QUERY_INTERVAL_WITHOUT_MEMBERS: Duration = Duration::from_secs(300);

/// The age and the partition size at which a topic's records are deleted. `None` means no limit.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Retention {
    ms: Option<u64>,
    bytes: Option<u64>,
}

impl Retention {
    pub(super) fn of(config: &LogConfig) -> Self {
        if !config.cleanup.delete {
            return Self::default();
        }

        // A negative config means no limit, and fails the conversion.
        Self { ms: config.retention_ms.try_into().ok(), bytes: config.retention_bytes.try_into().ok() }
    }
}

#[derive(Clone, Default)]
pub(super) struct Progress {
    /// The partition's log start offset and high watermark in the last round. Lost records are counted from its start, which is
    /// why [`Self::new`] may set that to 0.
    pub(super) readable: Range<Offset>,
    /// The details of a group that has fallen behind. They are boxed, because most groups never need them.
    delay: Option<Box<Delay>>,
}

/// The state of a group that is behind, or has been.
#[derive(Clone)]
struct Delay {
    /// The group's offset in the last round in which it was behind.
    committed: CommittedOffset,
    /// The time of the last round.
    last_round_at: Instant,
    /// When the group's offset last changed while the group was behind.
    moved_at: Option<Instant>,
    /// For how long the offset has not changed, although the partition had a member and an unread record.
    stalled_for: Duration,
    /// The newest measurement. It is kept when the group's offset changes, so that the next one can be compared with it.
    measured: Option<Measurement>,
    /// The basis for [`Progress::extrapolate`]. It is dropped when the group's offset changes.
    reported_lag: Option<ReportedLag>,
    seconds: Option<u64>,
    retention_used: f64,
    /// The offsets ahead of the group that the partition has skipped, as the leader last reported them.
    gaps: Vec<Range<Offset>>,
}

/// The used retention at one offset of the group. Two measurements in a row show whether the group is catching up.
#[derive(Clone, Copy)]
struct Measurement {
    offset: Offset,
    /// When the leader first answered for this offset.
    at: Instant,
    /// The used retention at that time.
    retention_used: f64,
    has_used_retention_risen: bool,
    /// The next offset that may have a record to deliver: from `offset` up to it, there are only markers and aborted records.
    /// `None` if it is unknown.
    next_offset: Option<Offset>,
}

/// The lag that the leader last reported for the group's current offset.
#[derive(Clone)]
struct ReportedLag {
    at: Instant,
    seconds: u64,
    /// The partition's bounds and retention at that time. If they change, the answer may be outdated.
    readable: Range<Offset>,
    retention: Retention,
}

impl ReportedLag {
    /// Whether records that were appended in the time since this answer make it necessary to ask again.
    fn is_outdated_by_growth(&self, elapsed: Duration) -> bool {
        // With a retention by size, new records raise the used retention, and only the leader knows by how much.
        self.retention.bytes.is_some() || elapsed >= QUERY_INTERVAL_WITHOUT_MEMBERS
    }
}

/// What the leader's last answer says about the lag in this round.
enum Estimate {
    /// The answer is missing or may be outdated.
    Unknown,
    /// The group still has no record to read.
    Unchanged,
    /// The group's next record is the same, and now has this age.
    Aged { seconds: u64 },
}

/// What a group that is behind has done since the last round.
enum Activity {
    Moved,
    /// Only markers and aborted records were left.
    NothingToRead,
    /// A member had a record to read, and has committed no progress.
    Stalled,
    /// The partition has no member or no commit, so a stall neither grows nor ends.
    Absent,
}

fn unread_in(offsets: Range<Offset>, committed: &CommittedOffset) -> i64 {
    committed.lag(&offsets)
}

impl Progress {
    /// Begins to follow a group.
    ///
    /// Unread offsets that were deleted before this round count as lost, except in two cases:
    ///
    /// - Only one offset is missing. It was probably a marker.
    /// - The group has a member. The member has probably skipped aborted records without a commit, and the group's previous
    ///   coordinator has counted any real loss.
    pub(super) fn new(committed: &CommittedOffset, readable: &Range<Offset>, has_member: bool) -> Self {
        let lacks_one_offset = committed.offset == readable.start - 1;
        let ignores_earlier_loss = has_member || lacks_one_offset;

        // `newly_lost` counts the deleted offsets from `self.readable.start` on.
        let count_loss_from = if ignores_earlier_loss { readable.start } else { 0 };
        Self { readable: count_loss_from..readable.end, delay: None }
    }

    pub(super) fn seconds(&self) -> Option<u64> {
        match &self.delay {
            Some(delay) => delay.seconds,
            None => Some(0),
        }
    }

    /// The number of records among these offsets that the group has not read.
    pub(super) fn unread_records(&self, offsets: Range<Offset>, committed: &CommittedOffset) -> i64 {
        let lag = committed.lag(&offsets);
        let Some(delay) = &self.delay else { return lag };
        lag_without_gaps(lag, &(offsets.start.max(committed.offset)..offsets.end), &delay.gaps)
    }

    pub(super) fn retention_used(&self) -> f64 {
        self.delay.as_ref().map_or(0.0, |delay| delay.retention_used)
    }

    /// Whether the group has committed recently, and is not getting closer to the retention limit.
    pub(super) fn is_catching_up(&self) -> bool {
        let Some(delay) = &self.delay else { return false };
        let has_moved_recently = delay.moved_at.is_some_and(|moved_at| moved_at.elapsed() < LONGEST_COMMIT_INTERVAL);
        has_moved_recently && delay.measured.is_some_and(|measurement| !measurement.has_used_retention_risen)
    }

    /// For how long members have made no progress at this offset, if that is longer than usual.
    pub(super) fn stall(&self, offset: Offset) -> Option<Duration> {
        let delay = self.delay.as_ref()?;
        if delay.committed.offset == offset && delay.stalled_for >= LONGEST_COMMIT_INTERVAL {
            Some(delay.stalled_for)
        } else {
            None
        }
    }

    /// Skips the markers and aborted records that the leader has reported at `offset`. Returns `offset` if none are known.
    fn next_record(&self, offset: Offset) -> Offset {
        match self.delay.as_ref().and_then(|delay| delay.measured) {
            Some(measurement) if measurement.offset == offset => measurement.next_offset.unwrap_or(offset),
            _ => offset,
        }
    }

    /// The commit from which lost records are counted, which is normally the current one.
    ///
    /// A running consumer whose next record is deleted resets its offset within seconds, so its new offset hides the loss.
    /// If the group was close to the retention limit, its commit of the previous round is therefore used.
    fn commit_before_loss<'a>(&'a self, current: &'a CommittedOffset) -> &'a CommittedOffset {
        match &self.delay {
            Some(delay) if delay.retention_used > PartitionLag::NEAR_RETENTION => &delay.committed,
            _ => current,
        }
    }

    /// The unread records that were deleted since the last round.
    pub(super) fn newly_lost(&self, committed: &CommittedOffset, log_start: Offset) -> i64 {
        let committed = self.commit_before_loss(committed);
        if committed.offset < 0 {
            return 0;
        }

        // Offsets below the last round's log start offset were counted in earlier rounds.
        let first_uncounted = self.readable.start.max(self.next_record(committed.offset));
        let deleted_offsets = first_uncounted.min(log_start)..log_start;
        self.unread_records(deleted_offsets, committed)
    }

    /// Stores the group's offset and the partition's bounds of a new round. Returns whether the backlog has to be updated.
    pub(super) fn advance(&mut self, committed: &CommittedOffset, readable: Range<Offset>, has_member: bool) -> bool {
        // A group keeps up if it has read up to the last round's high watermark, since it is then less than a round behind.
        let last_high_watermark = self.readable.end;
        let keeps_up = unread_in(readable.start..last_high_watermark, committed) == 0;
        let had_unread_record = self.next_record(committed.offset) < last_high_watermark;
        self.readable = readable;

        let now = Instant::now();
        if keeps_up {
            if let Some(delay) = &mut self.delay {
                delay.clear_lag(now);
            }
            return false;
        }

        let delay = self.delay.get_or_insert_with(|| Box::new(Delay::at(committed, now)));
        let activity = if committed.offset != delay.committed.offset {
            Activity::Moved
        } else if !had_unread_record {
            Activity::NothingToRead
        } else if has_member && delay.has_commit() {
            Activity::Stalled
        } else {
            Activity::Absent
        };
        delay.record_activity(activity, committed, now);
        delay.is_measurement_due()
    }

    /// Tries to update the lag without asking the leader, by adding the elapsed time to the leader's last answer. Returns false,
    /// and changes nothing, if that answer is missing or may be outdated. The leader then has to be asked.
    pub(super) fn extrapolate(&mut self, retention: Retention) -> bool {
        let Some(delay) = &mut self.delay else { return false };
        match delay.estimate(&self.readable, retention) {
            Estimate::Unknown => false,
            Estimate::Unchanged => true,
            Estimate::Aged { seconds } => {
                delay.set_extrapolated_lag(seconds, retention);
                true
            }
        }
    }

    /// Stores the leader's answer for the offset of the last [`Self::advance`]. `backlog` is `None` if the answer is missing.
    pub(super) fn measure(&mut self, backlog: Option<Backlog>, retention: Retention) {
        let Some(delay) = &mut self.delay else { return };
        let Some(Backlog { log_start, seconds, retention_used: used_by_record, next_offset, gaps, .. }) = backlog
        else {
            delay.seconds = None;
            delay.reported_lag = None;
            return;
        };

        let readable = self.readable.clone();
        delay.seconds = seconds;
        delay.reported_lag = seconds.map(|seconds| ReportedLag { at: Instant::now(), seconds, readable, retention });

        // A group without a commit is measured at the log start offset. The record there is always the next to be deleted, so
        // its used retention says nothing about the group.
        delay.retention_used = if delay.has_commit() { used_by_record } else { 0.0 };

        // If unread records were deleted since this round read the bounds, `next_offset` skips them as if they were markers. It
        // is then ignored, so that the next round counts these records as lost.
        let first_uncounted = delay.committed.offset.max(self.readable.start);
        let has_uncounted_loss = log_start > first_uncounted;
        let next_offset = if has_uncounted_loss { None } else { Some(next_offset) };
        delay.record_measurement(used_by_record, next_offset);
        // For the same reason, gaps that were just deleted stay known until the next round.
        if !has_uncounted_loss {
            delay.gaps = gaps;
        }
    }
}

impl Delay {
    fn at(committed: &CommittedOffset, now: Instant) -> Self {
        Self {
            committed: committed.clone(),
            last_round_at: now,
            moved_at: None,
            stalled_for: Duration::ZERO,
            measured: None,
            reported_lag: None,
            seconds: None,
            retention_used: 0.0,
            gaps: Vec::new(),
        }
    }

    fn has_commit(&self) -> bool {
        self.committed.offset >= 0
    }

    /// Whether the leader has found nothing but markers and aborted records from the measured offset up to `high_watermark`.
    fn has_only_markers_before(&self, high_watermark: Offset) -> bool {
        self.measured.is_some_and(|measurement| measurement.next_offset == Some(high_watermark))
    }

    /// Derives the lag from the leader's last answer, given the partition's current bounds and retention.
    fn estimate(&self, readable: &Range<Offset>, retention: Retention) -> Estimate {
        let Some(answer) = &self.reported_lag else { return Estimate::Unknown };
        let is_retention_changed = answer.retention != retention;
        let has_log_start_moved = answer.readable.start != readable.start;
        if is_retention_changed || has_log_start_moved {
            return Estimate::Unknown;
        }

        let has_grown = answer.readable.end != readable.end;
        if answer.seconds < MIN_RELIABLE_AGE_SECONDS {
            // The reported age may be too low, so no time is added to it. The answer stays valid only if the partition had
            // nothing but markers and aborted records left to read, and has not grown since.
            let has_nothing_to_read = self.has_only_markers_before(readable.end) && !has_grown;
            return if has_nothing_to_read { Estimate::Unchanged } else { Estimate::Unknown };
        }

        let elapsed = self.last_round_at - answer.at;
        if has_grown && answer.is_outdated_by_growth(elapsed) {
            return Estimate::Unknown;
        }
        Estimate::Aged { seconds: answer.seconds + elapsed.as_secs() }
    }

    fn set_extrapolated_lag(&mut self, seconds: u64, retention: Retention) {
        self.seconds = Some(seconds);

        if self.has_commit()
            && let Some(retention_ms) = retention.ms
        {
            let age_ms = seconds as f64 * 1_000.0;
            let used_by_age = age_ms / retention_ms.max(1) as f64;
            self.retention_used = self.retention_used.max(used_by_age);
        }
    }

    /// Records a measurement at the group's offset. If that offset was measured before, only `next_offset` is updated.
    fn record_measurement(&mut self, retention_used: f64, next_offset: Option<Offset>) {
        let offset = self.committed.offset;
        if let Some(measurement) = &mut self.measured
            && measurement.offset == offset
        {
            measurement.next_offset = next_offset.or(measurement.next_offset);
            return;
        }

        let has_used_retention_risen = self.measured.is_some_and(|previous| retention_used > previous.retention_used);
        self.measured =
            Some(Measurement { offset, at: Instant::now(), retention_used, has_used_retention_risen, next_offset });
    }

    fn clear_lag(&mut self, now: Instant) {
        self.last_round_at = now;
        self.stalled_for = Duration::ZERO;
        self.seconds = Some(0);
        self.retention_used = 0.0;
        self.reported_lag = None;
    }

    /// Records a round in which the group is behind, and updates the time for which it has stalled.
    fn record_activity(&mut self, activity: Activity, committed: &CommittedOffset, now: Instant) {
        match activity {
            Activity::Moved => {
                self.moved_at = Some(now);
                self.reported_lag = None;
                self.stalled_for = Duration::ZERO;
            }
            Activity::NothingToRead => self.stalled_for = Duration::ZERO,
            Activity::Stalled => self.stalled_for += now - self.last_round_at,
            Activity::Absent => {}
        }

        self.committed = committed.clone();
        self.last_round_at = now;
    }

    /// Whether to ask the leader in this round. Asking about the same offset again is cheap, because the leader has cached the
    /// record's timestamp. A new offset costs a read, so it waits for [`QUERY_INTERVAL_WHILE_MOVING`].
    fn is_measurement_due(&self) -> bool {
        let Some(measurement) = self.measured else { return true };
        measurement.offset == self.committed.offset || measurement.at.elapsed() >= QUERY_INTERVAL_WHILE_MOVING
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    const WITH_MEMBER: bool = true;
    const WITHOUT_MEMBER: bool = false;

    fn at(offset: Offset) -> CommittedOffset {
        CommittedOffset { topic: "t".into(), topic_id: uuid::Uuid::nil(), partition: 0, offset, snapshot: None }
    }

    fn backlog(next_offset: Offset, retention_used: f64) -> Option<Backlog> {
        Some(Backlog { log_start: 0, seconds: Some(1), retention_used, next_offset, ..Backlog::default() })
    }

    /// A group at the offset 10 of 100, about which the leader has told this.
    fn behind(backlog: Option<Backlog>) -> Progress {
        let mut progress = Progress::new(&at(10), &(0..100), WITHOUT_MEMBER);
        assert!(progress.advance(&at(10), 0..100, WITH_MEMBER));
        progress.measure(backlog, Retention::default());
        progress
    }

    #[tokio::test(start_paused = true)]
    async fn stopped_group_ages_without_its_leader_until_something_changes() {
        let by_time = Retention { ms: Some(1_000_000), bytes: None };
        let by_size = Retention { bytes: Some(1), ..by_time };
        for (offset, readable, before, after, is_known) in [
            (10, 0..100, by_size, by_size, true),
            (10, 0..200, by_time, by_time, true),
            (10, 0..200, by_size, by_size, false),
            (10, 0..100, by_time, by_size, false),
            (10, 20..100, by_time, by_time, false),
            (11, 0..100, by_time, by_time, false),
        ] {
            let mut progress = behind(backlog(10, 0.0));
            assert!(!progress.extrapolate(Retention::default()), "the record may have just arrived");
            progress.measure(backlog(10, 0.1).map(|backlog| Backlog { seconds: Some(100), ..backlog }), before);

            sleep(Duration::from_secs(150)).await;
            progress.advance(&at(offset), readable, WITHOUT_MEMBER);
            assert_eq!(progress.extrapolate(after), is_known);
            if is_known {
                assert_eq!((progress.seconds(), progress.retention_used()), (Some(250), 0.25));
            }
        }
    }

    #[test]
    fn each_lost_record_counts_once() {
        let mut progress = behind(backlog(10, 0.5));
        assert_eq!(progress.newly_lost(&at(50), 50), 0, "the consumer has deleted what it had committed");
        assert_eq!(progress.newly_lost(&at(-1), 50), 0, "nothing is committed");
        assert_eq!(progress.newly_lost(&at(10), 50), 40);
        progress.advance(&at(10), 50..100, WITH_MEMBER);
        assert_eq!(progress.newly_lost(&at(10), 50), 0);
        progress.measure(backlog(50, 0.99), Retention::default());
        assert_eq!(progress.newly_lost(&at(100), 70), 20, "the consumer has reset its offset");
    }

    #[test]
    fn markers_and_aborted_records_are_not_lost() {
        assert_eq!(behind(backlog(100, 0.0)).newly_lost(&at(10), 100), 0);
        assert_eq!(behind(backlog(90, 0.0)).newly_lost(&at(10), 100), 10);
        assert_eq!(Progress::new(&at(99), &(100..100), WITHOUT_MEMBER).newly_lost(&at(99), 100), 0, "after a restart");
        assert_eq!(Progress::new(&at(90), &(100..100), WITHOUT_MEMBER).newly_lost(&at(90), 100), 10);
        assert_eq!(Progress::new(&at(90), &(100..100), WITH_MEMBER).newly_lost(&at(90), 100), 0);

        let just_deleted = backlog(100, 0.0).map(|backlog| Backlog { log_start: 100, ..backlog });
        assert_eq!(behind(just_deleted).newly_lost(&at(10), 100), 90);
    }

    #[test]
    fn skipped_offsets_are_neither_lag_nor_lost() {
        let gaps = vec![40..50, 60..80];
        let progress = behind(backlog(10, 0.0).map(|backlog| Backlog { gaps, ..backlog }));
        assert_eq!(progress.unread_records(0..100, &at(10)), 60);
        assert_eq!(progress.unread_records(0..100, &at(80)), 20);
        assert_eq!(progress.newly_lost(&at(10), 55), 35);
    }

    #[tokio::test(start_paused = true)]
    async fn stall_needs_a_member_and_a_record_and_ends_with_progress() {
        for (next_offset, has_member, is_stalled) in
            [(10, WITH_MEMBER, true), (10, WITHOUT_MEMBER, false), (100, WITH_MEMBER, false)]
        {
            let mut progress = behind(backlog(next_offset, 0.0));
            sleep(LONGEST_COMMIT_INTERVAL).await;
            progress.advance(&at(10), 0..100, has_member);
            assert_eq!(progress.stall(10).is_some(), is_stalled, "{next_offset} {has_member}");
            progress.advance(&at(11), 0..100, has_member);
            assert_eq!(progress.stall(11), None);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn group_catches_up_while_it_moves_and_gains_on_retention() {
        let mut progress = behind(backlog(10, 0.95));
        assert!(!progress.is_catching_up());
        for (offset, retention_used, is_catching_up) in
            [(20, 0.9, true), (30, 0.91, false), (40, 0.85, true), (40, 0.85, false)]
        {
            sleep(QUERY_INTERVAL_WHILE_MOVING).await;
            assert!(progress.advance(&at(offset), 0..100, WITH_MEMBER));
            progress.measure(backlog(offset, retention_used), Retention::default());
            assert_eq!(progress.is_catching_up(), is_catching_up, "{offset}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn records_are_read_only_for_groups_that_are_behind_and_once_a_minute() {
        let mut progress = Progress::default();
        assert!(!progress.advance(&at(100), 0..100, WITH_MEMBER));
        assert!(!progress.advance(&at(150), 0..200, WITH_MEMBER));
        assert!(progress.delay.is_none(), "a group that keeps up needs no more memory");
        assert!(progress.advance(&at(160), 0..300, WITH_MEMBER));
        progress.measure(backlog(160, 0.0), Retention::default());
        assert!(progress.advance(&at(160), 0..400, WITH_MEMBER), "the leader has this timestamp in its cache");
        assert!(!progress.advance(&at(170), 0..500, WITH_MEMBER));
        sleep(QUERY_INTERVAL_WHILE_MOVING).await;
        assert!(progress.advance(&at(180), 0..600, WITH_MEMBER));
    }
}
