//! Waits for a mirror by polling its status. The brokers go on without this command.

use std::collections::HashMap;
use std::time::Duration;

use clap::{Args, ValueEnum};
use lockgate_client::Admin;
use lockgate_client::admin::{MirrorState, MirrorStatus, MirrorTopicStatus};
use tokio::time::{Instant, sleep};

use crate::failure::{CliError, CliResult};
use crate::logs::line::printable;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Time between two lines that say what the command waits for.
const NOTICE_INTERVAL: Duration = Duration::from_secs(5);
/// With more lag, a partition is not caught up: its source is out of reach, or faster than the mirror.
const MAX_CAUGHT_UP_SECONDS: u64 = 10;

#[derive(Debug, Args)]
pub struct TimeoutArgs {
    /// Maximum time to wait; the mirror goes on afterwards
    #[arg(long, value_name = "SECONDS", default_value_t = 600, value_parser = clap::value_parser!(u64).range(..=31_536_000))]
    timeout: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
pub enum Goal {
    /// Every topic has what the source had when the wait began, and is at most 10 s behind
    CaughtUp,
    /// The mirror is promoted or failed over, or has reached its --stop-at
    Writable,
    #[value(skip)]
    Promoted,
    #[value(skip)]
    FailedOver,
}

#[derive(Debug, PartialEq)]
enum Progress {
    Reached,
    Waiting(String),
    /// Waiting does not help.
    Failed(String),
}

/// The first end of the source that was seen, by topic and partition. A busy partition never reaches the present one.
type FirstEnds = HashMap<(String, i32), i64>;

/// Waits for these topics, or for the whole mirror if there are none. A broker that restarts is no error.
pub(super) async fn wait(
    admin: &Admin,
    name: &str,
    topics: &[String],
    goal: Goal,
    &TimeoutArgs { timeout }: &TimeoutArgs,
) -> CliResult<MirrorStatus> {
    let start = Instant::now();
    let mut last_notice = start;
    let mut first_ends = FirstEnds::new();
    let mut has_failed = false;

    loop {
        let failed_before = std::mem::take(&mut has_failed);
        let reason = match admin.mirror_status(name).await {
            Ok(status) => match progress(&status, topics, goal, &mut first_ends) {
                Progress::Reached => return Ok(status),
                Progress::Waiting(reason) => printable(&reason),
                Progress::Failed(reason) if failed_before => return Err(CliError::Text(printable(&reason))),
                // A failure counts only if it repeats: the broker's catalog may be a moment behind the controller's report.
                Progress::Failed(reason) => {
                    has_failed = true;
                    printable(&reason)
                }
            },
            Err(error) if error.is_transient() => error.to_string(),
            Err(error) => return Err(error.into()),
        };

        let elapsed = start.elapsed().as_secs();
        let reason = reason.trim_end_matches('.');
        if elapsed >= timeout {
            let advice = match goal {
                Goal::Promoted => format!("The promotion goes on; `lockgate mirror pause {name}` cancels it."),
                _ => format!("See `lockgate mirror status {name}`."),
            };
            return Err(CliError::Text(format!("Timed out after {timeout} s: {reason}. {advice}")));
        }

        if last_notice.elapsed() >= NOTICE_INTERVAL {
            eprintln!("Waiting ({elapsed} s elapsed): {reason}");
            last_notice = Instant::now();
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn progress(mirror: &MirrorStatus, names: &[String], goal: Goal, first_ends: &mut FirstEnds) -> Progress {
    let topics: Vec<_> = mirror
        .topics
        .iter()
        .filter(|topic| topic.state != MirrorState::Skipped)
        .filter(|topic| names.is_empty() || names.contains(&topic.name))
        .collect();
    if let Some(reason) = obstacle(mirror, &topics, names.is_empty(), goal) {
        return Progress::Failed(reason);
    }

    let mut pending = Vec::new();
    for topic in &topics {
        let is_done = topic.state.is_final() || (goal == Goal::CaughtUp && is_caught_up(topic, first_ends));
        if !is_done {
            pending.push(topic);
        }
    }

    // A failover does not need the source, so the mirror's error does not explain its wait.
    let error = if goal == Goal::FailedOver { None } else { mirror.error.clone() };
    if let Some(topic) = pending.first() {
        let behind = topic.lag_records.map(|records| format!("{records} records behind"));
        let reason = error.or(topic.reason.clone()).or(behind).unwrap_or_else(|| topic.state.name().to_owned());
        return Progress::Waiting(format!(
            "{} of {} topics, such as {}: {reason}",
            pending.len(),
            topics.len(),
            topic.name
        ));
    }

    let topics_suffice = if goal == Goal::CaughtUp { mirror.error.is_none() } else { !names.is_empty() };
    if mirror.state.is_final() || (topics_suffice && !topics.is_empty()) {
        return Progress::Reached;
    }
    Progress::Waiting(
        error.unwrap_or_else(|| format!("the mirror is {}, with {} topics", mirror.state.name(), topics.len())),
    )
}

/// Why waiting cannot reach the goal, if so. `is_whole` says that the wait is for the whole mirror.
fn obstacle(mirror: &MirrorStatus, topics: &[&MirrorTopicStatus], is_whole: bool, goal: Goal) -> Option<String> {
    let name = &mirror.name;
    let with_state = |state| topics.iter().find(|topic| topic.state == state);
    let is_in_state = |state| if is_whole { mirror.state == state } else { with_state(state).is_some() };

    if goal == Goal::Promoted && is_in_state(MirrorState::FailedOver) {
        return Some(format!(
            "Not promoted but failed over: records may be missing. See `lockgate mirror status {name}`."
        ));
    }

    if goal != Goal::FailedOver && mirror.state != MirrorState::FailingOver {
        if let Some(topic) = with_state(MirrorState::Stopped) {
            let reason = topic.reason.as_deref().unwrap_or_default().trim_end_matches('.');
            return Some(format!(
                "{0} is stopped: {reason}. `lockgate mirror failover {name} --topic {0}` makes it writable as it is.",
                topic.name
            ));
        }
        if is_in_state(MirrorState::Paused) || with_state(MirrorState::Paused).is_some() {
            return Some(format!("The mirror is paused. Continue with `lockgate mirror resume {name}`."));
        }
    }

    if goal == Goal::Promoted && is_in_state(MirrorState::Mirroring) {
        let problem = mirror.problems.first().map(|problem| format!(": {}", problem.message)).unwrap_or_default();
        return Some(format!("The promotion was cancelled{problem}. See `lockgate mirror status {name}`."));
    }

    if goal == Goal::CaughtUp
        && topics.is_empty()
        && let Some(skipped) = mirror.topics.first()
    {
        let reason = skipped.reason.as_deref().unwrap_or_default();
        return Some(format!("All topics are skipped, such as {}: {reason}.", skipped.name));
    }
    None
}

fn is_caught_up(topic: &MirrorTopicStatus, first_ends: &mut FirstEnds) -> bool {
    let mut is_reached = !topic.partitions.is_empty();
    // The loop visits all partitions, so that each gets its entry in `first_ends`.
    for partition in &topic.partitions {
        let Some(source_end) = partition.source_end else {
            is_reached = false;
            continue;
        };
        let key = (topic.name.clone(), partition.partition);
        let wanted = *first_ends.entry(key).or_insert(source_end);
        if partition.end.is_none_or(|end| end < wanted) {
            is_reached = false;
        }
    }
    is_reached && topic.lag_seconds.is_some_and(|seconds| seconds <= MAX_CAUGHT_UP_SECONDS)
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
            assert_eq!(is_caught_up(&topic, &mut first_ends), wanted, "at {end}");
        }
    }
}
