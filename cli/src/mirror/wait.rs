//! Waits for a mirror to reach a goal, by polling its status. The brokers do the work, even if this command ends.
//!
//! Each status is judged by three questions:
//!
//! 1. Is there an [obstacle](Awaited::obstacle), such as a paused mirror? Then the wait fails.
//! 2. Is a topic *pending*, because it has not reached the goal? Then the wait goes on.
//! 3. Does the mirror as a whole agree ([`Awaited::is_mirror_done`])? Then the goal is reached.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::{Args, ValueEnum};
use lockgate_client::Admin;
use lockgate_client::admin::{MirrorState, MirrorStatus, MirrorTopicStatus, TopicPartition};
use lockgate_client::time_argument::wait_time;
use lockgate_common::display::count;
use lockgate_common::duration;
use tokio::time::{Instant, sleep};

use crate::failure::{CliError, CliResult};
use crate::output::printable;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The brokers give up on the deletion of a login after half of this time.
const LOGIN_DELETION_TIMEOUT: Duration = Duration::from_secs(10);
const NOTICE_INTERVAL: Duration = Duration::from_secs(5);
/// The highest lag of a topic that counts as caught up. More means that the source is unreachable, or faster than the
/// mirror.
const MAX_CAUGHT_UP_SECONDS: u64 = 10;

#[derive(Debug, Args)]
pub struct TimeoutArgs {
    /// Maximum time to wait, in seconds or with a unit, such as 10m; the mirror goes on afterwards
    #[arg(long, value_name = "DURATION", default_value = "600", value_parser = wait_time)]
    timeout: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
pub enum Goal {
    /// Every topic has what the source had when the wait began, and is at most 10 s behind
    CaughtUp,
    /// The mirror is promoted or failed over, or has reached its --stop-at
    Writable,
    // `mirror promote` and `mirror failover` wait for these two goals. `--until` does not offer them.
    #[value(skip)]
    Promoted,
    #[value(skip)]
    FailedOver,
}

#[derive(Debug, PartialEq)]
enum Progress {
    Waiting(String),
    Reached,
    Failed(String),
}

/// The result of asking for the status once. The texts are reasons, escaped if they come from the status.
enum Poll {
    Reached(Box<MirrorStatus>),
    /// The goal is not reached yet, or the request had a transient error.
    NotYet(String),
    Obstacle(String),
}

/// The part of a mirror that has to reach the goal.
#[derive(Clone, Copy, PartialEq)]
enum Scope {
    WholeMirror,
    NamedTopics,
}

/// The source's end offset of each partition, as this wait first saw it. Catching up means reaching these offsets,
/// because the copy of a busy partition never reaches the source's current end offset.
/// If the source was first seen at 1000 and is now at 1200, the copy has to reach only 1000.
type FirstEnds = BTreeMap<TopicPartition, i64>;

/// Waits until an ended mirror has tried to delete its own login, so that the status names the login only if it is left.
/// The topics are writable already, so nothing here is an error.
async fn wait_for_login_deletion(admin: &Admin, mut status: MirrorStatus) -> MirrorStatus {
    let started_at = Instant::now();
    while status.is_deleting_login && started_at.elapsed() < LOGIN_DELETION_TIMEOUT {
        sleep(POLL_INTERVAL).await;
        if let Ok(new_status) = admin.mirror_status(&status.name).await {
            status = new_status;
        }
    }
    status
}

/// Waits for `topics`, or for the whole mirror if the list is empty. Transient errors, as in a broker's restart, are
/// retried.
pub(super) async fn wait(
    admin: &Admin,
    name: &str,
    topics: &[String],
    goal: Goal,
    &TimeoutArgs { timeout }: &TimeoutArgs,
) -> CliResult<MirrorStatus> {
    let started_at = Instant::now();
    let mut last_notice = started_at;
    let mut first_ends = FirstEnds::new();
    let mut obstacles_in_a_row = 0;

    loop {
        let reason = match poll(admin, name, topics, goal, &mut first_ends).await? {
            Poll::Reached(status) => return Ok(wait_for_login_deletion(admin, *status).await),
            Poll::NotYet(reason) => {
                obstacles_in_a_row = 0;
                reason
            }
            Poll::Obstacle(reason) => {
                obstacles_in_a_row += 1;
                reason
            }
        };
        // A single obstacle does not count: the broker may learn of a change a moment after the controller.
        if obstacles_in_a_row > 1 {
            return Err(CliError::Text(reason));
        }

        let elapsed = started_at.elapsed();
        let reason = reason.trim_end_matches('.');
        if elapsed >= timeout {
            let advice = advice_after_timeout(name, goal);
            return Err(CliError::Text(format!("Timed out after {}: {reason}. {advice}", duration::format(timeout))));
        }

        if last_notice.elapsed() >= NOTICE_INTERVAL {
            eprintln!("Waiting ({} elapsed): {reason}", duration::approximate(elapsed.as_secs()));
            last_notice = Instant::now();
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn poll(admin: &Admin, name: &str, topics: &[String], goal: Goal, first_ends: &mut FirstEnds) -> CliResult<Poll> {
    let status = match admin.mirror_status(name).await {
        Ok(status) => status,
        Err(error) if error.is_transient() => return Ok(Poll::NotYet(error.to_string())),
        Err(error) => return Err(error.into()),
    };
    Ok(match progress(&status, topics, goal, first_ends) {
        Progress::Reached => Poll::Reached(Box::new(status)),
        Progress::Waiting(reason) => Poll::NotYet(printable(&reason)),
        Progress::Failed(reason) => Poll::Obstacle(printable(&reason)),
    })
}

fn advice_after_timeout(name: &str, goal: Goal) -> String {
    match goal {
        Goal::Promoted => format!("The promotion goes on; `lockgate mirror pause {name}` cancels it."),
        Goal::CaughtUp | Goal::Writable | Goal::FailedOver => format!("See `lockgate mirror status {name}`."),
    }
}

/// Adds the partitions that it sees for the first time to `first_ends`.
fn progress(mirror: &MirrorStatus, topic_names: &[String], goal: Goal, first_ends: &mut FirstEnds) -> Progress {
    let awaited = Awaited::select(mirror, topic_names);
    if let Some(reason) = awaited.obstacle(goal) {
        return Progress::Failed(reason);
    }

    // A topic in a final state is never pending. Any other topic can at most have caught up.
    let topics = &awaited.topics;
    let mut pending_topics = topics.to_vec();
    pending_topics.retain(|topic| !topic.state.is_final());
    if goal == Goal::CaughtUp {
        for topic in &pending_topics {
            remember_first_ends(topic, first_ends);
        }
        pending_topics.retain(|topic| !is_caught_up(topic, first_ends));
    }

    // A failover does not read the source, so an error there is not the reason for waiting.
    let source_error = if goal == Goal::FailedOver { None } else { mirror.error.clone() };
    if let Some(topic) = pending_topics.first() {
        let reason = source_error.unwrap_or_else(|| pending_reason(topic));
        return Progress::Waiting(format!(
            "{} of {} topics, such as {}: {reason}",
            pending_topics.len(),
            topics.len(),
            topic.name
        ));
    }

    if awaited.is_mirror_done(goal) {
        return Progress::Reached;
    }
    match source_error {
        Some(error) => Progress::Waiting(error),
        None => {
            Progress::Waiting(format!("the mirror is {}, with {}", mirror.state.name(), count(topics.len(), "topic")))
        }
    }
}

fn pending_reason(topic: &MirrorTopicStatus) -> String {
    if let Some(reason) = &topic.reason {
        reason.clone()
    } else if let Some(records) = topic.lag_records {
        format!("{records} records behind")
    } else {
        topic.state.name().to_owned()
    }
}

struct Awaited<'a> {
    mirror: &'a MirrorStatus,
    scope: Scope,
    /// The topics in the scope, without those that the mirror skips.
    topics: Vec<&'a MirrorTopicStatus>,
}

impl<'a> Awaited<'a> {
    fn select(mirror: &'a MirrorStatus, topic_names: &[String]) -> Self {
        let scope = if topic_names.is_empty() { Scope::WholeMirror } else { Scope::NamedTopics };
        let topics: Vec<_> = mirror
            .topics
            .iter()
            .filter(|topic| topic.state != MirrorState::Skipped)
            .filter(|topic| scope == Scope::WholeMirror || topic_names.contains(&topic.name))
            .collect();
        Self { mirror, scope, topics }
    }

    /// Whether the wait is over, given that no topic is pending.
    fn is_mirror_done(&self, goal: Goal) -> bool {
        if self.mirror.state.is_final() {
            return true;
        }
        // The mirror may not have found its topics yet.
        if self.topics.is_empty() {
            return false;
        }

        match goal {
            // While the source cannot be read, it may have records that the status does not show.
            Goal::CaughtUp => self.mirror.error.is_none(),
            // A wait for the whole mirror lasts until the mirror's own state is final too.
            Goal::Writable | Goal::Promoted | Goal::FailedOver => self.scope == Scope::NamedTopics,
        }
    }

    /// Explains why waiting cannot reach the goal. Returns `None` if it still can.
    fn obstacle(&self, goal: Goal) -> Option<String> {
        let Self { mirror, topics, .. } = self;
        let name = &mirror.name;
        if goal == Goal::Promoted && self.is_in_state(MirrorState::FailedOver) {
            return Some(format!(
                "Not promoted but failed over: records may be missing. See `lockgate mirror status {name}`."
            ));
        }

        // Only a failover can finish while topics are stopped or paused.
        let is_failover = goal == Goal::FailedOver || mirror.state == MirrorState::FailingOver;
        if !is_failover && let Some(reason) = self.stopped_or_paused_reason() {
            return Some(reason);
        }

        // A promotion was requested, so a return to plain mirroring means that it was cancelled.
        if goal == Goal::Promoted && self.is_in_state(MirrorState::Mirroring) {
            let problem = mirror.problems.first().map(|problem| format!(": {}", problem.message)).unwrap_or_default();
            return Some(format!("The promotion was cancelled{problem}. See `lockgate mirror status {name}`."));
        }

        // `topics` leaves out the skipped topics. So if it is empty, any topic that the mirror has is skipped.
        if goal == Goal::CaughtUp
            && topics.is_empty()
            && let Some(skipped) = mirror.topics.first()
        {
            let reason = skipped.reason.as_deref().unwrap_or_default();
            return Some(format!("All topics are skipped, such as {}: {reason}.", skipped.name));
        }
        None
    }

    /// If a topic is stopped or the copying is paused, says so and names the command that helps.
    fn stopped_or_paused_reason(&self) -> Option<String> {
        let Self { mirror, topics, scope } = self;
        let name = &mirror.name;
        if let Some(topic) = topics.iter().find(|topic| topic.state == MirrorState::Stopped) {
            let reason = topic.reason.as_deref().unwrap_or_default().trim_end_matches('.');
            return Some(format!(
                "{0} is stopped: {reason}. `lockgate mirror failover {name} --topic {0}` makes it writable as it is.",
                topic.name
            ));
        }

        let is_mirror_paused = *scope == Scope::WholeMirror && mirror.state == MirrorState::Paused;
        if is_mirror_paused || topics.iter().any(|topic| topic.state == MirrorState::Paused) {
            return Some(format!("The mirror is paused. Continue with `lockgate mirror resume {name}`."));
        }
        None
    }

    /// Whether the awaited part is in this state: the mirror itself, or any of the named topics.
    fn is_in_state(&self, state: MirrorState) -> bool {
        match self.scope {
            Scope::WholeMirror => self.mirror.state == state,
            Scope::NamedTopics => self.topics.iter().any(|topic| topic.state == state),
        }
    }
}

fn remember_first_ends(topic: &MirrorTopicStatus, first_ends: &mut FirstEnds) {
    for partition in &topic.partitions {
        if let Some(source_end) = partition.source_end {
            first_ends.entry(TopicPartition::new(&topic.name, partition.partition)).or_insert(source_end);
        }
    }
}

/// Whether every partition is copied up to its offset in `first_ends`, and the lag is small. A topic with an unknown
/// end offset or lag is not caught up.
fn is_caught_up(topic: &MirrorTopicStatus, first_ends: &FirstEnds) -> bool {
    if topic.partitions.is_empty() {
        return false;
    }

    for partition in &topic.partitions {
        let key = TopicPartition::new(&topic.name, partition.partition);
        let Some(&wanted_end) = first_ends.get(&key) else { return false };
        let Some(copied_end) = partition.end else { return false };
        let is_source_end_still_known = partition.source_end.is_some();
        if !is_source_end_still_known || copied_end < wanted_end {
            return false;
        }
    }
    topic.lag_seconds.is_some_and(|seconds| seconds <= MAX_CAUGHT_UP_SECONDS)
}

#[cfg(test)]
mod tests {
    use MirrorState::{FailedOver, FailingOver, Mirroring, Paused, Promoted, Promoting, Skipped, Stopped};
    use lockgate_client::admin::MirrorPartitionStatus;

    use super::*;

    /// Its topics are called `0`, `1` and so on, and have no lag.
    fn mirror(state: MirrorState, topics: &[MirrorState]) -> MirrorStatus {
        let topic = |(index, state): (usize, &MirrorState)| MirrorTopicStatus {
            name: index.to_string(),
            state: *state,
            partitions: vec![MirrorPartitionStatus { end: Some(5), source_end: Some(5), ..<_>::default() }],
            lag_seconds: Some(0),
            ..MirrorTopicStatus::default()
        };
        MirrorStatus { state, topics: topics.iter().enumerate().map(topic).collect(), ..MirrorStatus::default() }
    }

    fn outcome(mirror: &MirrorStatus, names: &[&str], goal: Goal) -> &'static str {
        match progress(
            mirror,
            &names.iter().map(|name| name.to_string()).collect::<Vec<_>>(),
            goal,
            &mut FirstEnds::new(),
        ) {
            Progress::Reached => "reached",
            Progress::Waiting(_) => "waiting",
            Progress::Failed(_) => "failed",
        }
    }

    #[test]
    fn a_promotion_succeeds_only_if_nothing_can_be_missing() {
        for (state, topics, names, wanted) in [
            (Promoting, &[Promoted, Promoting][..], &[][..], "waiting"),
            (Promoting, &[Promoted], &[], "waiting"),
            (Promoted, &[Promoted, Skipped], &[], "reached"),
            (Mirroring, &[Promoted, Stopped], &["0"], "reached"),
            (Mirroring, &[Promoted, Promoting], &["0", "1"], "waiting"),
            (Promoting, &[Promoted, Stopped], &[], "failed"),
            (Paused, &[Paused], &[], "failed"),
            (FailedOver, &[FailedOver], &[], "failed"),
            (Mirroring, &[FailedOver], &["0"], "failed"),
        ] {
            assert_eq!(
                outcome(&mirror(state, topics), names, Goal::Promoted),
                wanted,
                "{state:?} {topics:?} {names:?}"
            );
        }
    }

    #[test]
    fn a_failover_is_not_ended_by_stopped_or_paused_topics() {
        assert_eq!(outcome(&mirror(FailingOver, &[Stopped, Paused]), &[], Goal::FailedOver), "waiting");
        assert_eq!(outcome(&mirror(Paused, &[FailedOver, Paused]), &["0"], Goal::FailedOver), "reached");
    }

    #[test]
    fn caught_up_needs_topics_without_lag_and_a_source_that_answers() {
        let caught_up = |change: fn(&mut MirrorStatus)| {
            let mut mirror = mirror(Mirroring, &[Mirroring, Skipped]);
            change(&mut mirror);
            outcome(&mirror, &[], Goal::CaughtUp)
        };
        assert_eq!(caught_up(|mirror| mirror.topics[1].partitions.clear()), "reached");
        assert_eq!(caught_up(|mirror| mirror.topics[0].partitions[0].source_end = None), "waiting");
        assert_eq!(caught_up(|mirror| mirror.topics[0].partitions[0].end = Some(4)), "waiting");
        assert_eq!(caught_up(|mirror| mirror.topics[0].lag_seconds = Some(MAX_CAUGHT_UP_SECONDS + 1)), "waiting");
        assert_eq!(caught_up(|mirror| mirror.error = Some("unreachable".to_owned())), "waiting");
        assert_eq!(caught_up(|mirror| mirror.topics.clear()), "waiting");
        assert_eq!(caught_up(|mirror| mirror.topics[0].state = Skipped), "failed");
    }

    #[test]
    fn a_busy_partition_is_caught_up_when_it_has_what_the_source_had_at_first() {
        let mut topic = mirror(Mirroring, &[Mirroring]).topics.remove(0);
        let mut first_ends = FirstEnds::new();
        for (end, source_end, wanted) in [(5, 10, false), (9, 20, false), (10, 30, true)] {
            topic.partitions[0].end = Some(end);
            topic.partitions[0].source_end = Some(source_end);
            remember_first_ends(&topic, &mut first_ends);
            assert_eq!(is_caught_up(&topic, &first_ends), wanted, "at {end}");
        }
    }
}
