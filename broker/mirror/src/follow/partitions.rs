//! Gives copies the partitions that their source has added.

use lockgate_catalog::Topic;
use lockgate_catalog::mirrors::{Findings, Mirror, TopicMirror};
use lockgate_extensions::MirrorProblem;
use lockgate_services::Services;
use lockgate_services::mirrors::add_mirrored_partitions;

use super::Mode;
use super::topics::recreation;
use crate::control::PROMOTION_SEALED;
use crate::source::SourceMetadata;

enum PartitionsOutcome {
    Resolved,
    KeepEarlierProblem,
    Problem { reason: String },
}

/// Adds the missing partitions, and returns a problem for each topic that cannot get them.
pub(super) async fn add_partitions(
    services: &Services,
    mirror: &Mirror,
    metadata: &SourceMetadata,
    mode: Mode,
) -> Findings {
    let image = services.cluster.catalog.image();
    let mut findings = Findings::default();

    for (topic, origin) in image.topics_of_mirror(mirror.id) {
        let name = topic.name.as_str();
        let Some(count) = comparable_partition_count(topic, origin, metadata) else {
            findings.problems.extend(earlier_problem(mirror, name).cloned());
            continue;
        };
        if count <= topic.partitions {
            continue;
        }

        match grow_topic(services, mirror, name, origin, count, mode).await {
            PartitionsOutcome::Resolved => {}
            PartitionsOutcome::KeepEarlierProblem => findings.problems.extend(earlier_problem(mirror, name).cloned()),
            PartitionsOutcome::Problem { reason } => {
                let message =
                    format!("{name} has only {} of the source's {count} partitions: {reason}", topic.partitions);
                findings.problems.push(MirrorProblem::new(MirrorProblem::MISSING_PARTITIONS, Some(name), message));
            }
        }
    }
    findings
}

fn earlier_problem<'a>(mirror: &'a Mirror, topic: &str) -> Option<&'a MirrorProblem> {
    mirror.findings.problems.iter().find(|problem| problem.is_missing_partitions_of(topic))
}

/// The number of partitions at the source, if the topic can be compared with it.
fn comparable_partition_count(topic: &Topic, origin: &TopicMirror, metadata: &SourceMetadata) -> Option<i32> {
    let source_topic = metadata.topics.get(&origin.source_name)?;
    let is_followed = origin.state.is_mirrored() || origin.state == PROMOTION_SEALED;
    if !is_followed || source_topic.error.is_some() || recreation(topic, source_topic).is_some() {
        return None;
    }
    Some(i32::try_from(source_topic.partitions.len()).unwrap_or(i32::MAX))
}

/// In a dry run, and for a topic that is sealed for its promotion, this only checks whether the partitions could be added.
async fn grow_topic(
    services: &Services,
    mirror: &Mirror,
    name: &str,
    origin: &TopicMirror,
    count: i32,
    mode: Mode,
) -> PartitionsOutcome {
    let is_sealed = origin.state == PROMOTION_SEALED;
    let only_checks = mode == Mode::DryRun || is_sealed;

    if let Err(error) = add_mirrored_partitions(services, &mirror.name, name, count, only_checks).await {
        // The controller may have added them during a dry run.
        let has_grown = services.cluster.catalog.image().topic(name).is_some_and(|topic| topic.partitions >= count);
        if has_grown {
            return PartitionsOutcome::Resolved;
        }
        return PartitionsOutcome::Problem { reason: error.to_string() };
    }

    if !only_checks {
        tracing::info!(mirror = %mirror.name, topic = name, partitions = count, "mirrored topic grown");
        return PartitionsOutcome::Resolved;
    }

    if is_sealed && earlier_problem(mirror, name).is_none() {
        return PartitionsOutcome::Problem { reason: "its promotion came first".to_owned() };
    }
    // A check does not show whether the disk would refuse the partitions.
    PartitionsOutcome::KeepEarlierProblem
}
