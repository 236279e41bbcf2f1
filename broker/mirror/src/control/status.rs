//! The status of mirrors. It combines the states and problems in the catalog, the progress that each partition's leader reports,
//! and the controller's [`MirrorReport`].

use std::collections::{BTreeMap, HashMap, HashSet};

use lockgate_auth::Access;
use lockgate_catalog::mirrors::{Mirror, MirrorOutcome, TopicMirror, TopicMirrorState};
use lockgate_catalog::{CatalogImage, Topic};
use lockgate_extensions::{MirrorPartitionStatus, MirrorProblem, MirrorState, MirrorStatus, MirrorTopicStatus};
use serde::{Deserialize, Serialize};

use super::peers::MirrorProgress;
use super::problems::{self, TopicScope};
use super::promote::Waiting;
use crate::fetch::PartitionProgress;

/// The results of the controller's rounds for one mirror. They are only in memory.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct MirrorReport {
    #[serde(rename = "error")]
    pub(super) last_round_error: Option<String>,
    pub(super) source_warnings: Vec<String>,
    pub(super) topic_warnings: Vec<String>,
    /// The settings with which `topic_warnings` were found.
    pub(super) config_settings: ConfigSettings,
    pub(super) group_warnings: Vec<String>,
    /// The selected topics of the source that are not mirrored, with the reasons.
    pub(super) skipped: Vec<MirrorTopicStatus>,
    #[serde(rename = "groups")]
    pub(super) copied_group_count: u64,
    /// Why the promotion waits, if there is one.
    pub(super) waiting: Waiting,
}

/// The settings of a mirror that decide the configs of its topics.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct ConfigSettings {
    follow_retention: bool,
    topic_configs: BTreeMap<String, String>,
}

impl ConfigSettings {
    pub(super) fn of(mirror: &Mirror) -> Self {
        Self { follow_retention: mirror.spec.follow_retention, topic_configs: mirror.spec.topic_configs.clone() }
    }
}

pub(super) fn final_state(outcome: MirrorOutcome) -> MirrorState {
    match outcome {
        MirrorOutcome::Promoted => MirrorState::Promoted,
        MirrorOutcome::FailedOver => MirrorState::FailedOver,
    }
}

pub(super) fn without_topics(mirror: &Mirror) -> MirrorStatus {
    MirrorStatus {
        name: mirror.name.clone(),
        spec: mirror.spec.clone(),
        state: mirror.state,
        no_groups: mirror.no_groups,
        source_cluster_id: Some(mirror.source_cluster_id.clone()),
        ..MirrorStatus::default()
    }
}

/// The full status of a mirror. [`visible`] then removes the parts that the caller may not see.
pub(super) fn of_mirror(image: &CatalogImage, mirror: &Mirror, progress: MirrorProgress, now_ms: i64) -> MirrorStatus {
    let mut report = progress.report.unwrap_or_default();
    // Until the next round, they would advise the change that was just made.
    if report.config_settings != ConfigSettings::of(mirror) {
        report.topic_warnings.clear();
    }

    let progress_by_partition: HashMap<_, _> =
        progress.partitions.iter().map(|it| ((it.topic, it.partition), it)).collect();
    let mut warnings = [report.source_warnings, report.topic_warnings, report.group_warnings].concat();

    let mut topics = Vec::new();
    for (topic, origin) in image.topics_of_mirror(mirror.id) {
        let mut status = of_topic(topic, origin, Some(mirror.state));
        if status.state == MirrorState::Promoting {
            status.reason = report
                .waiting
                .reason_by_topic
                .get(&topic.id)
                .or(report.waiting.reason_of_other_topics.as_ref())
                .cloned();
        }

        // A topic that is promoted or failed over is not fetched, so it has no progress.
        if !status.state.is_final() {
            let partitions: Vec<_> =
                (0..topic.partitions).map(|index| progress_by_partition.get(&(topic.id, index)).copied()).collect();
            add_progress(&mut status, &partitions);
            hide_lag_if_partitions_are_missing(&mut status, mirror);
            if let Some(warning) = lost_offsets_warning(topic, &partitions) {
                warnings.push(warning);
            }
        }
        topics.push(status);
    }
    topics.extend(report.skipped);

    let status = MirrorStatus {
        error: report.last_round_error,
        warnings,
        groups: report.copied_group_count,
        topics,
        ..without_topics(mirror)
    };
    with_problems(status, problems::stored(image, mirror, TopicScope::All, now_ms), &mirror.findings.warnings)
}

/// A topic that lacks partitions of its source reports an unknown lag, so that it never looks caught up.
fn hide_lag_if_partitions_are_missing(status: &mut MirrorTopicStatus, mirror: &Mirror) {
    if mirror.findings.problems.iter().any(|problem| problem.is_missing_partitions_of(&status.name)) {
        status.lag_records = None;
        status.lag_seconds = None;
        status.reason.get_or_insert_with(|| "partitions of the source cannot be created".to_owned());
    }
}

fn lost_offsets_warning(topic: &Topic, partitions: &[Option<&PartitionProgress>]) -> Option<String> {
    let lost_offsets = partitions.iter().flatten().map(|progress| progress.lost_offsets).fold(0, u64::saturating_add);
    if lost_offsets == 0 {
        return None;
    }
    Some(format!("the source deleted {lost_offsets} offsets of topic '{}' before they were copied", topic.name))
}

/// Adds problems and warnings to a status. The console and the provider show only warnings, so a problem is repeated as a
/// warning unless a topic's state already shows it.
pub(super) fn with_problems(
    mut status: MirrorStatus,
    problems: Vec<MirrorProblem>,
    warnings: &[String],
) -> MirrorStatus {
    let mut new_warnings: Vec<&String> = warnings.iter().collect();
    for problem in &problems {
        if status.state.is_final() || !is_shown_by_topic_status(problem) {
            new_warnings.push(&problem.message);
        }
    }

    let mut shown_warnings = HashSet::<_>::from_iter(status.warnings.clone());
    for text in new_warnings {
        let is_new = shown_warnings.insert(text.clone());
        if is_new {
            status.warnings.push(text.clone());
        }
    }
    MirrorStatus { problems, ..status }
}

fn is_shown_by_topic_status(problem: &MirrorProblem) -> bool {
    let shown_reasons = [MirrorProblem::SKIPPED_TOPIC, MirrorProblem::STOPPED_TOPIC, MirrorProblem::DIVERGED_TOPIC];
    shown_reasons.contains(&problem.reason.as_str())
}

/// The state that users see for a topic, and its explanation. They do not see the catalog's states `Sealed` and `Adopting`.
fn shown_state(topic_state: &TopicMirrorState, mirror_state: Option<MirrorState>) -> (MirrorState, Option<String>) {
    let failing_over = || {
        let reason = "waits for the leaders of its partitions to store their ends";
        (MirrorState::FailingOver, Some(reason.to_owned()))
    };
    // Deleting a mirror fails its topics over.
    let mirror_state = mirror_state.unwrap_or(MirrorState::FailingOver);

    match topic_state {
        TopicMirrorState::Ended { outcome, .. } => (final_state(*outcome), None),
        // The failover of a mirror applies to all its topics that have not ended.
        _ if mirror_state == MirrorState::FailingOver => failing_over(),
        TopicMirrorState::Sealed { outcome: MirrorOutcome::FailedOver } => failing_over(),
        TopicMirrorState::Sealed { outcome: MirrorOutcome::Promoted } | TopicMirrorState::Promoting => {
            (MirrorState::Promoting, None)
        }
        TopicMirrorState::Stopped { reason } => (MirrorState::Stopped, Some(reason.clone())),
        TopicMirrorState::Adopting { .. } => {
            (mirror_state, Some("checks whether the existing topic can be continued".to_owned()))
        }
        TopicMirrorState::Mirroring => (mirror_state, None),
    }
}

/// The part of a topic's status that comes from the catalog. `mirror_state` is `None` if the mirror was deleted.
fn of_topic(topic: &Topic, origin: &TopicMirror, mirror_state: Option<MirrorState>) -> MirrorTopicStatus {
    let (state, reason) = shown_state(&origin.state, mirror_state);

    // The catalog has the ends only once the mirroring has ended. Until then, `add_progress` lists the partitions.
    let mut partitions = Vec::new();
    if let TopicMirrorState::Ended { ends, .. } = &origin.state {
        for (partition, end) in (0..).zip(ends) {
            partitions.push(MirrorPartitionStatus { partition, end: Some(*end), ..Default::default() });
        }
    }

    MirrorTopicStatus {
        name: topic.name.to_string(),
        source_name: origin.source_name.clone(),
        source_topic_id: origin.source_id.map(|id| id.to_string()),
        state,
        reason,
        partition_count: topic.partitions,
        partitions,
        diverged: origin.diverged.clone(),
        ..MirrorTopicStatus::default()
    }
}

/// Adds the lag and the partitions to a topic's status. `partitions` has `None` for each one whose leader has not answered.
fn add_progress(status: &mut MirrorTopicStatus, partitions: &[Option<&PartitionProgress>]) {
    status.lag_records = total_lag_records(partitions);
    status.lag_seconds = partitions.iter().flatten().map(|it| it.lag_seconds).max();
    let partitions = (0..).zip(partitions).map(|(partition, progress)| MirrorPartitionStatus {
        partition,
        end: progress.map(|it| it.end),
        source_end: progress.and_then(|it| it.source_end),
        lag_seconds: progress.map(|it| it.lag_seconds),
        error: progress.and_then(|it| it.error.clone()),
    });
    status.partitions = partitions.collect();
}

/// Returns `None` if the progress of a partition, or its end at the source, is unknown.
fn total_lag_records(partitions: &[Option<&PartitionProgress>]) -> Option<i64> {
    let mut total: i64 = 0;
    for &progress in partitions {
        let progress = progress?;
        let lag = progress.source_end?.saturating_sub(progress.end).max(0);
        total = total.saturating_add(lag);
    }
    Some(total)
}

/// Removes the topics that the caller may not describe, and then the warnings, which may name them.
pub(super) fn visible(mut status: MirrorStatus, access: &Access) -> MirrorStatus {
    let topic_count = status.topics.len();
    status.topics.retain(|topic| access.sees_topic(&topic.name));
    let mut has_hidden_topics = status.topics.len() < topic_count;

    for problem in &mut status.problems {
        if let Some(topic) = &problem.topic
            && !access.sees_topic(topic)
        {
            let message = format!("{} in a topic without Describe permission", problem.reason);
            *problem = MirrorProblem::new(&problem.reason, None, message);
            has_hidden_topics = true;
        }
    }

    if has_hidden_topics {
        status.warnings = vec!["topics without Describe permission, and other warnings, are not shown".to_owned()];
    }
    status
}

/// One status for each mirror, also a deleted one, that has copied a visible topic. For a writable topic, `lag_seconds` is the
/// time since its mirroring ended.
pub(super) fn origins(image: &CatalogImage, access: &Access, now_ms: i64) -> Vec<MirrorStatus> {
    let mut statuses = BTreeMap::new();
    for (topic, origin) in image.topics_with_origin().filter(|(topic, _)| access.sees_topic(topic.name.as_str())) {
        let mirror_state = image.mirror_by_id(origin.mirror).map(|mirror| mirror.state);
        let mut status = MirrorTopicStatus { reason: None, diverged: None, ..of_topic(topic, origin, mirror_state) };
        if let TopicMirrorState::Ended { at_ms, .. } = origin.state {
            status.lag_seconds = Some(now_ms.saturating_sub(at_ms).max(0).unsigned_abs() / 1_000);
        }

        // The key has the mirror's id too, because the name of a deleted mirror can be used again.
        let name_and_id = (&origin.mirror_name, origin.mirror);
        let mirror = statuses.entry(name_and_id).or_insert_with(|| MirrorStatus {
            name: origin.mirror_name.clone(),
            state: mirror_state.unwrap_or(MirrorState::FailedOver),
            source_cluster_id: Some(origin.source_cluster_id.clone()),
            ..MirrorStatus::default()
        });
        mirror.topics.push(status);
    }
    statuses.into_values().collect()
}
