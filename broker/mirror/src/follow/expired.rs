//! Finds records that the retention of a copy has deleted, although that of its source still covers them. That happens if the
//! source's retention is raised while the mirror is paused or cannot reach it.
//!
//! A later log start alone proves nothing: both clusters delete whole segments, and theirs begin at different offsets. So the
//! source is asked for its first record that has not expired.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use lockgate_catalog::mirrors::{Findings, Mirror};
use lockgate_catalog::topic_config;
use lockgate_catalog::{Catalog, Topic};
use lockgate_extensions::MirrorProblem;
use lockgate_log::LogConfig;
use lockgate_services::Services;
use lockgate_services::schemas::CLEANUP_POLICY;
use uuid::Uuid;

use super::configs::{SourceConfigs, overrides};
use super::discovery::is_lasting;
use super::topics::{recreation, source_name};
use crate::control::PROMOTION_SEALED;
use crate::fetch::PartitionProgress;
use crate::source::{OffsetQuery, Source, SourceError, SourceMetadata};

/// Records that expire within this time count as expired, because the clock of the broker that deleted them may be ahead.
const CLOCK_MARGIN_MS: i64 = 10_000;

#[derive(Default)]
pub(crate) struct ExpiryCheck {
    pub(crate) findings: Findings,
    /// Why a partition could not be compared this time, if there is one.
    pub(crate) incomplete_reason: Option<String>,
}

/// A partition of a copy that no longer begins at offset 0.
struct TrimmedPartition<'a> {
    topic: Arc<Topic>,
    progress: &'a PartitionProgress,
}

/// Checks `only_topics`, or else all copies that are not writable yet.
pub(crate) async fn find_expired_records(
    services: &Services,
    mirror: &Mirror,
    source: &Source,
    progress: &[PartitionProgress],
    only_topics: Option<&[Uuid]>,
) -> Result<ExpiryCheck, SourceError> {
    let mut check = ExpiryCheck::default();
    let mut partitions = check.trimmed_partitions(&services.cluster.catalog, mirror, progress, only_topics);
    if partitions.is_empty() {
        return Ok(check);
    }

    // Topics that the source has deleted or recreated have problems of their own.
    let metadata = source.metadata(Some(&source_names(&partitions))).await?;
    partitions.retain(|TrimmedPartition { topic, .. }| match metadata.topics.get(source_name(topic)) {
        Some(found) => found.error.is_none() && recreation(topic, found).is_none(),
        None => false,
    });

    // This query is cheap for the source, and leaves few partitions for the others.
    let shorter = check.starting_later(source, &metadata, partitions, OffsetQuery::LogStart).await;
    let shorter = shorter.into_iter().map(|(partition, _)| partition).collect();

    let mut problems = BTreeMap::new();
    for (oldest_ms, partitions) in check.by_oldest_kept_time(services, mirror, source, shorter).await {
        let query = OffsetQuery::Timestamp(oldest_ms);
        for (partition, first_kept) in check.starting_later(source, &metadata, partitions, query).await {
            problems.entry(partition.topic.id).or_insert_with(|| problem(mirror, &partition, first_kept));
        }
    }
    check.findings.extend(Findings { problems: problems.into_values().collect(), warnings: Vec::new() });
    Ok(check)
}

impl ExpiryCheck {
    fn note_unchecked(&mut self, topic: &Topic, reason: impl std::fmt::Display) {
        self.incomplete_reason
            .get_or_insert_with(|| format!("the start of {} cannot be compared: {reason}", topic.name));
    }

    fn trimmed_partitions<'a>(
        &mut self,
        catalog: &Catalog,
        mirror: &Mirror,
        progress: &'a [PartitionProgress],
        only_topics: Option<&[Uuid]>,
    ) -> Vec<TrimmedPartition<'a>> {
        let by_partition: HashMap<_, _> = progress.iter().map(|it| ((it.topic, it.partition), it)).collect();
        let image = catalog.image();

        let mut partitions = Vec::new();
        for (topic, origin) in image.topics_of_mirror(mirror.id) {
            let is_followed = origin.state.is_mirrored() || origin.state == PROMOTION_SEALED;
            if !is_followed || only_topics.is_some_and(|ids| !ids.contains(&topic.id)) {
                continue;
            }

            for index in 0..topic.partitions {
                match by_partition.get(&(topic.id, index)).copied() {
                    Some(progress) if progress.start > 0 => {
                        partitions.push(TrimmedPartition { topic: Arc::clone(topic), progress });
                    }
                    Some(_) => {}
                    None => self.note_unchecked(topic, "a partition has no leader"),
                }
            }
        }
        partitions
    }

    /// The partitions that begin after the offset with which the source answers `query`, each with that offset.
    async fn starting_later<'a>(
        &mut self,
        source: &Source,
        metadata: &SourceMetadata,
        partitions: Vec<TrimmedPartition<'a>>,
        query: OffsetQuery,
    ) -> Vec<(TrimmedPartition<'a>, i64)> {
        let at_source: Vec<_> =
            partitions.iter().map(|it| (source_name(&it.topic).to_owned(), it.progress.partition)).collect();
        let answers = source.list_offsets(metadata, &at_source, query).await;

        let mut later = Vec::new();
        for (partition, answer) in partitions.into_iter().zip(answers) {
            match answer {
                Ok(Some(offset)) if offset < partition.progress.start => later.push((partition, offset)),
                Ok(_) => {}
                Err(error) => self.note_unchecked(&partition.topic, error),
            }
        }
        later
    }

    /// Groups the partitions by the timestamp from which the source's retention keeps records. Leaves out those that hold as many
    /// bytes as that retention covers.
    async fn by_oldest_kept_time<'a>(
        &mut self,
        services: &Services,
        mirror: &Mirror,
        source: &Source,
        partitions: Vec<TrimmedPartition<'a>>,
    ) -> BTreeMap<i64, Vec<TrimmedPartition<'a>>> {
        let names = source_names(&partitions);
        let results = source.topic_configs(&names).await;
        let configs_by_name: HashMap<_, _> = names.into_iter().zip(results).collect();
        let now_ms = services.clock.now_ms();

        let mut groups: BTreeMap<i64, Vec<_>> = BTreeMap::new();
        for partition in partitions {
            let retention = match &configs_by_name[source_name(&partition.topic)] {
                Ok(configs) => wanted_retention(services, mirror, &partition.topic, configs),
                // Without the source's configs, a copy exists only with a retention that its user has chosen.
                Err(error) if is_lasting(error) => continue,
                Err(error) => {
                    self.note_unchecked(&partition.topic, error);
                    continue;
                }
            };

            let deletes = retention.cleanup.delete;
            if deletes && u64::try_from(retention.retention_bytes).is_ok_and(|limit| partition.progress.bytes >= limit)
            {
                continue;
            }
            let oldest_ms = if deletes && retention.retention_ms >= 0 {
                (now_ms + CLOCK_MARGIN_MS).saturating_sub(retention.retention_ms)
            } else {
                0
            };
            groups.entry(oldest_ms).or_default().push(partition);
        }
        groups
    }
}

/// The names of the partitions' topics at the source. The partitions of one topic are next to each other.
fn source_names(partitions: &[TrimmedPartition<'_>]) -> Vec<String> {
    let mut names: Vec<_> = partitions.iter().map(|partition| source_name(&partition.topic).to_owned()).collect();
    names.dedup();
    names
}

/// The source's retention, except for the configs that the mirror's user has replaced.
fn wanted_retention(services: &Services, mirror: &Mirror, topic: &Topic, source_configs: &SourceConfigs) -> LogConfig {
    let mut configs = topic.configs.clone();
    for name in [CLEANUP_POLICY, "retention.bytes", "retention.ms"] {
        if let Some(config) = source_configs.get(name)
            && topic_config::validate(name, &config.value).is_ok()
        {
            configs.insert(name.to_owned(), config.value.trim().to_owned());
        }
    }
    configs.extend(overrides(&mirror.spec, topic.name.as_str()));

    let image = services.cluster.catalog.image();
    Topic { configs, ..topic.clone() }.log_config(&services.topic_defaults(&image))
}

fn problem(mirror: &Mirror, TrimmedPartition { topic, progress }: &TrimmedPartition<'_>, first: i64) -> MirrorProblem {
    let name = topic.name.as_str();
    let message = format!(
        "{name} lacks records that the source's retention still covers, such as offsets {first} to {} of partition {}; \
         `lockgate mirror recopy {} --topic {name}` copies it again",
        progress.start - 1,
        progress.partition,
        mirror.name
    );
    MirrorProblem::new(MirrorProblem::EXPIRED_RECORDS, Some(name), message)
}
