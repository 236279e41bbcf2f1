//! Gives copies the partitions that their source has added.

use lockgate_catalog::mirrors::{Findings, Mirror};
use lockgate_extensions::MirrorProblem;
use lockgate_services::Services;
use lockgate_services::mirrors::add_mirrored_partitions;

use super::Mode;
use super::topics::recreation;
use crate::control::PROMOTION_SEALED;
use crate::source::SourceMetadata;

/// Adds the missing partitions, and returns a problem for each topic that cannot get them.
/// In a dry run, and for a topic that is sealed for its promotion, it only checks whether they could be added.
pub(super) async fn add_partitions(
    services: &Services,
    mirror: &Mirror,
    metadata: &SourceMetadata,
    mode: Mode,
) -> Findings {
    let catalog = &services.cluster.catalog;
    let image = catalog.image();
    let mut findings = Findings::default();
    for (topic, origin) in image.topics_of_mirror(mirror.id) {
        let name = topic.name.as_str();
        let earlier_problem = mirror.findings.problems.iter().find(|problem| problem.is_missing_partitions_of(name));
        let is_sealed = origin.state == PROMOTION_SEALED;
        let is_followed = origin.state.is_mirrored() || is_sealed;

        let source_topic = match metadata.topics.get(&origin.source_name) {
            Some(found) if is_followed && found.error.is_none() && recreation(topic, found).is_none() => found,
            // The topic cannot be compared with its source, so an earlier problem stays.
            _ => {
                findings.problems.extend(earlier_problem.cloned());
                continue;
            }
        };
        let count = i32::try_from(source_topic.partitions.len()).unwrap_or(i32::MAX);
        if count <= topic.partitions {
            continue;
        }

        let only_checks = mode == Mode::DryRun || is_sealed;
        let reason = match add_mirrored_partitions(services, &mirror.name, name, count, only_checks).await {
            // The controller has added them during this dry run.
            Err(_) if catalog.image().topic(name).is_some_and(|current| current.partitions >= count) => continue,
            Err(error) => error.to_string(),
            // The partitions could be added, but a sealed topic is no longer changed.
            Ok(()) if is_sealed && earlier_problem.is_none() => "its promotion came first".to_owned(),
            // A check does not show whether the disk would refuse the partitions, so an earlier problem stays.
            Ok(()) if only_checks => {
                findings.problems.extend(earlier_problem.cloned());
                continue;
            }
            Ok(()) => {
                tracing::info!(mirror = %mirror.name, topic = name, partitions = count, "mirrored topic grown");
                continue;
            }
        };

        let message = format!("{name} has only {} of the source's {count} partitions: {reason}", topic.partitions);
        findings.problems.push(MirrorProblem::new(MirrorProblem::MISSING_PARTITIONS, Some(name), message));
    }
    findings
}
