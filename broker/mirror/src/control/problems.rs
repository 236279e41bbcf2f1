//! Collects a mirror's [`MirrorProblem`]s, which block a promotion.
//!
//! Problems are stored in the catalog, so they survive restarts and the loss of the source. Those of one copy are in its origin.
//! The others are in the mirror's [`Findings`].

use std::collections::BTreeSet;

use lockgate_catalog::mirrors::{Findings, Mirror, TopicMirror, TopicMirrorState};
use lockgate_catalog::{CatalogImage, Topic};
use lockgate_extensions::MirrorProblem;
use uuid::Uuid;

use super::{Control, limits, peers};
use crate::follow::{self, FollowError, Mode};
use crate::source::Source;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum TopicScope {
    All,
    /// Leaves out the topics that were promoted or failed over already.
    NotWritable,
}

pub(crate) fn stored(image: &CatalogImage, mirror: &Mirror, scope: TopicScope, now_ms: i64) -> Vec<MirrorProblem> {
    let mut problems = Vec::new();
    for problem in &mirror.findings.problems {
        if scope == TopicScope::All || !is_about_partitions_of_writable_topic(image, problem) {
            problems.push(problem.clone());
        }
    }

    for (topic, origin) in image.topics_of_mirror(mirror.id) {
        if scope == TopicScope::All || !is_writable(topic) {
            problems.extend(of_topic(topic, origin, now_ms));
        }
    }
    problems
}

/// Whether a topic takes records from producers, as a copy does once it is promoted or failed over.
fn is_writable(topic: &Topic) -> bool {
    topic.active_mirror().is_none()
}

/// Whether the problem is that partitions are missing in a topic that is writable or deleted by now.
fn is_about_partitions_of_writable_topic(image: &CatalogImage, problem: &MirrorProblem) -> bool {
    if problem.reason != MirrorProblem::MISSING_PARTITIONS {
        return false;
    }
    match problem.topic.as_deref().and_then(|name| image.topic(name)) {
        Some(topic) => is_writable(topic),
        None => true,
    }
}

fn of_topic(topic: &Topic, origin: &TopicMirror, now_ms: i64) -> Vec<MirrorProblem> {
    let name = topic.name.as_str();
    let history = &origin.history;
    let mut problems = Vec::new();
    let mut add = |reason, message| problems.push(MirrorProblem::new(reason, Some(name), message));

    let recopy_advice = if is_writable(topic) {
        String::new()
    } else {
        format!("; `lockgate mirror recopy {} --topic {name}` copies it again", origin.mirror_name)
    };

    if let TopicMirrorState::Stopped { reason } = &origin.state {
        add(MirrorProblem::STOPPED_TOPIC, format!("{name} is stopped: {reason}"));
    } else if let Some(reason) = &history.stop_reason {
        add(MirrorProblem::STOPPED_TOPIC, format!("{name} was stopped before its failover: {reason}"));
    }

    // A local topic with other records already had the name, so the copy was created beside it under another one.
    if let Some(old_topic) = &origin.diverged {
        // Copying again deletes the old topic, so it is advised only if that has no records which the source lacks.
        let advice = if old_topic.only_here.is_empty() { recopy_advice.as_str() } else { "" };
        add(MirrorProblem::DIVERGED_TOPIC, diverged_message(&old_topic.name, name) + advice);
    }

    if let Some(message) = lost_records_message(topic, origin, now_ms) {
        add(MirrorProblem::LOST_RECORDS, message);
    }

    if history.may_miss_tombstones {
        let message = format!(
            "{name} may have missed tombstones, and keep keys that the source has deleted: it was behind for longer than \
             `delete.retention.ms`{recopy_advice}"
        );
        add(MirrorProblem::MISSED_TOMBSTONES, message);
    }
    problems
}

/// Returns `None` if the copy has lost no records, or if the loss no longer counts. That of a writable topic always counts.
fn lost_records_message(topic: &Topic, origin: &TopicMirror, now_ms: i64) -> Option<String> {
    let (range, lost_at_ms) = origin.history.lost?;
    if !is_writable(topic) && has_loss_expired(topic, lost_at_ms, now_ms) {
        return None;
    }

    let name = topic.name.as_str();
    let first = range.start;
    let last = range.end - 1;
    let partition = range.partition;
    Some(format!(
        "{name} has lost records: the source deleted them before they were copied, such as offsets {first} to {last} of \
         partition {partition}"
    ))
}

/// Whether lost records no longer count, because the copy's own retention would have deleted them too.
fn has_loss_expired(topic: &Topic, lost_at_ms: i64, now_ms: i64) -> bool {
    let retention_ms = topic.configs.get("retention.ms").and_then(|ms| ms.parse::<i64>().ok());
    let has_time_limit = retention_ms.is_none_or(|ms| ms >= 0);
    let has_delete_policy = topic.configs.get("cleanup.policy").is_none_or(|policy| policy == "delete");
    // Even with a short retention, a loss is shown for at least `LOSS_MEMORY`.
    let expires_after_ms = retention_ms.unwrap_or(0).max(limits::LOSS_MEMORY.as_millis() as i64);
    has_time_limit && has_delete_policy && now_ms.saturating_sub(lost_at_ms) >= expires_after_ms
}

pub(crate) fn diverged_message(old: &str, copy: &str) -> String {
    format!("{old} has diverged: clients that use this name get the old records, and the source's are in {copy}")
}

pub(super) struct Inspection {
    pub(super) findings: Findings,
    /// All problems that block the promotion: those among the findings, and those stored with the topics.
    pub(super) problems: Vec<MirrorProblem>,
    /// Why there may be more problems, which a later inspection can find.
    pub(super) incomplete_reason: Option<String>,
}

/// Inspects the source for a promotion. The caller has inspected the groups already, and passes the result as `group_findings`.
///
/// `only_topics` has the topics that are promoted, or is `None` if the whole mirror is.
pub(super) async fn of_promotion(
    control: &Control,
    mirror: &Mirror,
    source: &Source,
    only_topics: Option<&[Uuid]>,
    group_findings: Findings,
) -> Result<Inspection, FollowError> {
    let services = &control.services;
    let mut findings = follow::inspect_topics(services, mirror, source).await?;
    findings.extend(group_findings);
    findings.extend(follow::groups_left_behind(services, mirror, source, only_topics).await?);

    let progress = peers::progress(control, mirror).await.partitions;
    let expiry = follow::find_expired_records(services, mirror, source, &progress, only_topics).await?;
    findings.extend(expiry.findings);

    if only_topics.is_none() {
        // ACLs, quotas and users are compared only for the whole mirror.
        findings.extend(follow::AccessFollower::default().follow(services, mirror, source, Mode::DryRun).await?);
    }

    let image = services.cluster.catalog.image();
    let updated_mirror = Mirror { findings: findings.clone(), ..mirror.clone() };
    let mut problems = stored(&image, &updated_mirror, TopicScope::NotWritable, services.clock.now_ms());
    if let Some(ids) = only_topics {
        let promoted_topics = ids.iter().filter_map(|id| image.topic_by_id(*id));
        let names: BTreeSet<_> = promoted_topics.map(|topic| topic.name.as_str()).collect();
        // A problem that names no topic concerns them all.
        problems.retain(|problem| problem.topic.as_deref().is_none_or(|topic| names.contains(topic)));
    }
    Ok(Inspection { findings, problems, incomplete_reason: expiry.incomplete_reason })
}
