//! Finds the topics of a mirror's source that have no local topic yet, and gives them one.
//!
//! Usually the local topic is created. If its name is taken, [`way_back`] decides whether the mirror adopts the existing topic
//! and continues it, creates a second topic because the two have diverged, or skips it.
//!
//! A topic that is skipped for a temporary reason is *postponed*. A *copy at the source* is a topic that the source has itself
//! mirrored from this cluster. Names are usually taken for that reason: the mirror is the way back after a failover.
//!
//! For example, a standby cluster has mirrored `orders` from here, and the mirror `back` now finds `orders` there:
//!
//! | situation                                                   | result                                 |
//! | ----------------------------------------------------------- | -------------------------------------- |
//! | The standby still mirrors it from here.                     | It is skipped, to avoid a cycle.       |
//! | It has failed over, and `orders` was deleted here.          | `orders` is created.                   |
//! | It has just failed over, after copying all local records.   | The local `orders` is adopted.         |
//! | It has failed over, and lacks the last local records.       | `orders-back` is created beside it.    |
//!
//! In a topic's *status*, `name` is its name in the cluster that mirrors it, and `source_name` the one that it is copied from.
//! For a copy at the source, `source_name` is thus a name in this cluster.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use kafka_protocol::ResponseError;
use lockgate_catalog::mirrors::{CopyHistory, Findings, Mirror, TopicMirror};
use lockgate_catalog::{Catalog, CatalogImage, Topic};
use lockgate_extensions::{MirrorProblem, MirrorRequest, MirrorState, MirrorTopicStatus};
use lockgate_services::Services;
use lockgate_services::mirrors::create_mirrored_topics;
use lockgate_services::schemas::{CLEANUP_POLICY, SCHEMAS_TOPIC};
use lockgate_services::topics::{NewTopic, TopicError};
use uuid::Uuid;

use super::adoption::{self, TopicChange};
use super::configs::{ConfigRules, SourceConfigs};
use super::limits::{MAX_TOPICS, TOPICS_AT_ONCE};
use super::partitions::add_partitions;
use super::selection::{has_wildcard, local_name, named_topics, selects};
use super::topics::unavailable_warning;
use super::way_back::{self, ExistingTopic, Placement};
use super::{FollowError, Mode};
use crate::control::{EndKind, diverged_message};
use crate::source::{Source, SourceError, SourceMetadata, SourceTopic, code_name};

/// The reason for skipping a source topic that mirrors a topic of this cluster. It is only a warning, because the records are here.
const MIRRORED_FROM_HERE: &str = "the source still mirrors this topic from this cluster; promote or fail it over there first, or rename it to a free name";
/// Asks for the cluster's default replication factor, as in CreateTopics.
const DEFAULT_REPLICATION_FACTOR: i16 = -1;

/// The status that each topic would get which the mirror does not have yet. Changes nothing.
pub(crate) async fn plan(
    services: &Services,
    mirror: &Mirror,
    source: &Source,
) -> Result<Vec<MirrorTopicStatus>, FollowError> {
    let metadata = read_metadata(&services.cluster.catalog, mirror, source).await?;
    Discovery::new(services, mirror, source, Mode::DryRun).run(&metadata).await
}

/// Finds the topics and partitions that the mirror cannot add, and the mirrored topics that the source lacks. Changes nothing.
pub(crate) async fn inspect_topics(
    services: &Services,
    mirror: &Mirror,
    source: &Source,
) -> Result<Findings, FollowError> {
    let metadata = read_metadata(&services.cluster.catalog, mirror, source).await?;
    let statuses = Discovery::new(services, mirror, source, Mode::DryRun).run(&metadata).await?;
    let mut findings = topic_findings(&statuses);
    findings.extend(missing_topics(&services.cluster.catalog, mirror, &metadata));
    findings.extend(add_partitions(services, mirror, &metadata, Mode::DryRun).await);
    Ok(findings)
}

/// The findings that follow from the statuses of topics that the mirror does not have.
pub(crate) fn topic_findings(topics: &[MirrorTopicStatus]) -> Findings {
    let mut findings = Findings::default();
    for MirrorTopicStatus { name, state, reason, diverged, .. } in topics {
        let message = format!("{name} is skipped: {}", reason.as_deref().unwrap_or_default());
        if reason.as_deref() == Some(MIRRORED_FROM_HERE) {
            findings.warnings.push(message);
        } else if *state == MirrorState::Skipped {
            findings.problems.push(MirrorProblem::new(MirrorProblem::SKIPPED_TOPIC, Some(name), message));
        } else if let Some(old) = diverged {
            findings.problems.push(MirrorProblem::new(
                MirrorProblem::DIVERGED_TOPIC,
                Some(name),
                diverged_message(&old.name, name),
            ));
        }
    }

    // `extend` limits the number of findings.
    let mut limited_findings = Findings::default();
    limited_findings.extend(findings);
    limited_findings
}

/// A problem for each mirrored topic that the source no longer has, or no longer shows to the mirror.
pub(super) fn missing_topics(catalog: &Catalog, mirror: &Mirror, metadata: &SourceMetadata) -> Findings {
    let image = catalog.image();
    let mut problems = Vec::new();
    for (topic, origin) in image.topics_of_mirror(mirror.id) {
        let is_missing = metadata.topics.get(&origin.source_name).is_none_or(|found| {
            matches!(
                found.error,
                Some(ResponseError::UnknownTopicOrPartition | ResponseError::TopicAuthorizationFailed)
            )
        });
        if origin.state.is_mirrored() && is_missing {
            let message = unavailable_warning(&origin.source_name, ResponseError::UnknownTopicOrPartition);
            problems.push(MirrorProblem::new(MirrorProblem::MISSING_TOPIC, Some(topic.name.as_str()), message));
        }
    }
    Findings { problems, warnings: Vec::new() }
}

/// Reads the source's metadata for the mirror's topics. It asks for all topics only if the spec has a wildcard.
pub(super) async fn read_metadata(
    catalog: &Catalog,
    mirror: &Mirror,
    source: &Source,
) -> Result<SourceMetadata, SourceError> {
    if mirror.spec.topics.iter().any(|pattern| has_wildcard(pattern)) {
        return source.metadata(None).await;
    }

    let mut names: BTreeSet<_> = named_topics(&mirror.spec).map(str::to_owned).collect();
    let image = catalog.image();
    names.extend(image.topics_of_mirror(mirror.id).map(|(_, origin)| origin.source_name.clone()));
    source.metadata(Some(&Vec::from_iter(names))).await
}

/// A topic of the source that can get a local topic.
#[derive(Clone)]
struct Candidate<'m> {
    /// The planned status, which has the local name.
    status: MirrorTopicStatus,
    source_topic: &'m SourceTopic,
}

/// The selected source topics that the mirror does not have yet.
struct NewTopics<'m> {
    candidates: Vec<Candidate<'m>>,
    /// The topics that are skipped because of their metadata or the topic limit.
    skipped_topics: Vec<MirrorTopicStatus>,
}

struct TopicPlan<'m> {
    creations: Vec<Candidate<'m>>,
    adoptions: Vec<TopicChange>,
    /// The statuses of the candidates that are adopted or skipped.
    decided_statuses: Vec<MirrorTopicStatus>,
}

/// One search for new topics. A dry run only reports their statuses, and changes nothing.
pub(super) struct Discovery<'a> {
    services: &'a Services,
    mirror: &'a Mirror,
    source: &'a Source,
    is_dry_run: bool,
    pub(super) warnings: Vec<String>,
    /// A promotion waits while there is one.
    pub(super) first_postponement_reason: Option<String>,
}

impl<'a> Discovery<'a> {
    pub(super) fn new(services: &'a Services, mirror: &'a Mirror, source: &'a Source, mode: Mode) -> Self {
        let is_dry_run = mode == Mode::DryRun;
        Self { services, mirror, source, is_dry_run, warnings: Vec::new(), first_postponement_reason: None }
    }

    /// Returns a status for each new topic, also for those that are skipped.
    pub(super) async fn run(&mut self, metadata: &SourceMetadata) -> Result<Vec<MirrorTopicStatus>, FollowError> {
        let image = self.services.cluster.catalog.image();
        let NewTopics { candidates, skipped_topics } = self.new_topics(&image, metadata);
        if candidates.is_empty() {
            return Ok(skipped_topics);
        }

        let copies = self.copies_at_source().await?;
        let end_offsets = self.ends_of_existing(&image, &candidates, &copies).await;
        let TopicPlan { creations, adoptions, decided_statuses } =
            self.place_candidates(&image, candidates, &copies, end_offsets);

        if !self.is_dry_run {
            adoption::replace_topics(self.services, self.mirror, &adoptions).await?;
        }

        let mut statuses = skipped_topics;
        statuses.extend(decided_statuses);
        for chunk in creations.chunks(TOPICS_AT_ONCE) {
            statuses.extend(self.create(chunk).await);
        }

        statuses.sort_by(|one, other| one.source_name.cmp(&other.source_name));
        Ok(statuses)
    }

    /// Decides for each candidate whether it is created, adopted or skipped.
    fn place_candidates<'m>(
        &mut self,
        image: &CatalogImage,
        candidates: Vec<Candidate<'m>>,
        copies: &HashMap<String, MirrorTopicStatus>,
        mut end_offsets: HashMap<Uuid, Vec<i64>>,
    ) -> TopicPlan<'m> {
        let mut creations = Vec::new();
        let mut adoptions = Vec::new();
        let mut statuses = Vec::new();
        for Candidate { mut status, source_topic } in candidates {
            let copy = copies.get(&status.source_name);
            if copy.is_some_and(|copy| self.would_form_cycle(image, &status, copy)) {
                statuses.push(skipped(status, MIRRORED_FROM_HERE.to_owned()));
                continue;
            }
            let Some(local_topic) = image.topic(&status.name) else {
                creations.push(Candidate { status, source_topic });
                continue;
            };

            let config = local_topic.log_config(&self.services.topic_defaults(image));
            let existing_topic =
                ExistingTopic { topic: local_topic, config, ends: end_offsets.remove(&local_topic.id) };
            match way_back::place(self.mirror, source_topic, copy, existing_topic) {
                Placement::InPlace(adopted_ends) => {
                    // `adoption::finish` later checks that the sealed topic still ends at `adopted_ends`.
                    let origin = TopicMirror::new(self.mirror, &status.source_name, source_topic.id);
                    let sealed_topic = adoption::sealed(local_topic, TopicMirror { adopted_ends, ..origin });
                    adoptions.push(TopicChange { before: Arc::clone(local_topic), after: sealed_topic });
                    statuses.push(status);
                }
                Placement::Diverged(diverged) => {
                    status.name = format!("{}-{}", status.name, self.mirror.name);
                    status.diverged = Some(diverged);
                    creations.push(Candidate { status, source_topic });
                }
                Placement::Skipped(reason) => statuses.push(skipped(status, reason)),
                Placement::Unknown => {
                    statuses.push(self.postpone(status, "a partition of the existing topic has no leader".to_owned()));
                }
            }
        }

        TopicPlan { creations, adoptions, decided_statuses: statuses }
    }

    /// Asks the source which of its topics are copies of this cluster's. Returns their statuses, by their names at the source.
    async fn copies_at_source(&mut self) -> Result<HashMap<String, MirrorTopicStatus>, FollowError> {
        let origins = match self.source.mirrors(&MirrorRequest::Origins).await {
            Ok(origins) => origins,
            Err(error @ SourceError::Connection(_)) => return Err(error.into()),
            Err(error) => {
                self.warnings
                    .push(format!("cannot ask the source whether it has copies of this cluster's topics: {error}"));
                Vec::new()
            }
        };
        Ok(way_back::copies_of(&self.services.cluster.id, origins))
    }

    /// Whether the two clusters would mirror each other's copy of the topic.
    fn would_form_cycle(&self, image: &CatalogImage, status: &MirrorTopicStatus, copy: &MirrorTopicStatus) -> bool {
        let is_still_mirrored_from_here = !copy.state.is_final();
        is_still_mirrored_from_here && !self.is_renamed(image, status, copy)
    }

    /// Whether `rename` gives a free name to a copy at the source. Such a copy may be mirrored back even while the source still
    /// fills it, for example to recover records from a standby. `topic_prefix` does not count: it would copy copies without end.
    fn is_renamed(&self, image: &CatalogImage, status: &MirrorTopicStatus, copy: &MirrorTopicStatus) -> bool {
        self.mirror.spec.rename.contains_key(&status.source_name)
            && status.name != copy.source_name
            && image.topic(&status.name).is_none()
    }

    /// Picks the source's topics that the mirror has to add, and warns of named ones that the source lacks.
    fn new_topics<'m>(&mut self, image: &CatalogImage, metadata: &'m SourceMetadata) -> NewTopics<'m> {
        let Mirror { spec, released: released_names, .. } = self.mirror;
        let mirrored_names: HashSet<_> =
            image.topics_of_mirror(self.mirror.id).map(|(_, origin)| origin.source_name.as_str()).collect();
        let is_new = |name: &str| !mirrored_names.contains(name) && !released_names.contains(name);

        for name in named_topics(spec) {
            if is_new(name) && metadata.topics.get(name).is_none_or(is_unknown_at_source) {
                self.warnings
                    .push(format!("topic '{name}' does not exist at the source, or the mirror may not describe it"));
            }
        }

        let mut candidates = Vec::new();
        let mut skipped_topics = Vec::new();
        for (name, topic) in &metadata.topics {
            let is_wanted = is_new(name) && selects(spec, name);
            if !is_wanted || topic.is_internal || is_unknown_at_source(topic) || self.is_own_copy(image, name) {
                continue;
            }

            let status = self.planned_status(name, topic);
            if mirrored_names.len() + candidates.len() + skipped_topics.len() >= MAX_TOPICS {
                let reason =
                    format!("topic limit reached: a mirror has at most {MAX_TOPICS} topics; use several mirrors");
                // Only the first topic over the limit is listed as skipped. One skipped topic is enough to refuse a promotion.
                skipped_topics.push(skipped(status, format!("{reason} for this topic and those after it")));
                self.warnings.push(reason);
                break;
            }

            match obstacle_in_metadata(&status, topic) {
                Some(Obstacle::Temporary(reason)) => skipped_topics.push(self.postpone(status, reason)),
                Some(Obstacle::Lasting(reason)) => skipped_topics.push(skipped(status, reason)),
                None => candidates.push(Candidate { status, source_topic: topic }),
            }
        }
        NewTopics { candidates, skipped_topics }
    }

    fn planned_status(&self, source_name: &str, topic: &SourceTopic) -> MirrorTopicStatus {
        MirrorTopicStatus {
            name: local_name(&self.mirror.spec, source_name),
            source_name: source_name.to_owned(),
            source_topic_id: topic.id.map(|id| id.to_string()),
            partition_count: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
            ..MirrorTopicStatus::default()
        }
    }

    /// Whether this cluster is its own source, and the topic is a copy of another topic of this cluster.
    /// Such a topic is left out: with this cluster as the source, a wildcard would match the copies, and then the copies of those.
    fn is_own_copy(&self, image: &CatalogImage, source_name: &str) -> bool {
        let own_id = &*self.services.cluster.id;
        if self.mirror.source_cluster_id != own_id {
            return false;
        }

        let Some(topic) = image.topic(source_name) else { return false };
        let is_from_this_mirror = topic.mirror.as_ref().is_some_and(|origin| origin.mirror == self.mirror.id);
        let is_being_copied_within_cluster =
            topic.active_mirror().is_some_and(|origin| origin.source_cluster_id == own_id);
        is_from_this_mirror || is_being_copied_within_cluster
    }

    /// The end offsets of the partitions of each local topic that the mirror might adopt.
    async fn ends_of_existing(
        &self,
        image: &CatalogImage,
        candidates: &[Candidate<'_>],
        copies: &HashMap<String, MirrorTopicStatus>,
    ) -> HashMap<Uuid, Vec<i64>> {
        let mut topics: Vec<Arc<Topic>> = Vec::new();
        for Candidate { status, .. } in candidates {
            let copy = copies.get(&status.source_name);
            if let Some(topic) = image.topic(&status.name)
                && way_back::may_continue(topic, copy)
            {
                topics.push(Arc::clone(topic));
            }
        }

        adoption::topic_ends(&self.services.cluster, &topics, EndKind::HighWatermark).await
    }

    /// Creates the local topics, and returns a status for each candidate, also for those that are skipped.
    async fn create(&mut self, candidates: &[Candidate<'_>]) -> Vec<MirrorTopicStatus> {
        let names: Vec<_> = candidates.iter().map(|candidate| candidate.status.source_name.clone()).collect();
        let source_configs = self.source.topic_configs(&names).await;

        let mut statuses = Vec::new();
        // These two lists have the same topics in the same order.
        let mut topics_to_create = Vec::new();
        let mut pending_statuses = Vec::new();
        for (Candidate { status, source_topic }, configs) in candidates.iter().cloned().zip(source_configs) {
            if let Err(error) = &configs
                && !is_lasting(error)
            {
                statuses.push(self.postpone(status, format!("cannot read its configs: {error}")));
                continue;
            }

            match self.new_topic(&status, configs) {
                Ok(topic) => {
                    topics_to_create.push((topic, self.origin_of_created_topic(&status, source_topic)));
                    pending_statuses.push(status);
                }
                Err(reason) => statuses.push(skipped(status, reason)),
            }
        }

        let results = create_mirrored_topics(self.services, topics_to_create, self.is_dry_run).await;
        for (status, result) in pending_statuses.into_iter().zip(results) {
            if result.is_ok() && !self.is_dry_run {
                self.log_creation(&status);
            }
            statuses.push(match result {
                Ok(_) => status,
                Err(TopicError::Catalog(error)) => self.postpone(status, error.to_string()),
                Err(error) => skipped(status, error.to_string()),
            });
        }
        statuses
    }

    fn origin_of_created_topic(&self, status: &MirrorTopicStatus, source_topic: &SourceTopic) -> TopicMirror {
        let origin = TopicMirror::new(self.mirror, &status.source_name, source_topic.id);
        let history = CopyHistory { began_ms: self.services.clock.now_ms(), ..CopyHistory::default() };
        TopicMirror { diverged: status.diverged.clone(), history, ..origin }
    }

    /// The settings of a new local topic, or the reason to skip it. It is skipped unless the source or the spec gives its
    /// `cleanup.policy`: with the default, retention would delete a compacted topic's records.
    fn new_topic(
        &self,
        status: &MirrorTopicStatus,
        configs_result: Result<SourceConfigs, SourceError>,
    ) -> Result<NewTopic, String> {
        let (source_configs, problem) = match configs_result {
            Ok(configs) => (configs, format!("the source reports no valid {CLEANUP_POLICY}")),
            Err(error) => (SourceConfigs::new(), error.to_string()),
        };

        let image = self.services.cluster.catalog.image();
        let rules = ConfigRules { spec: &self.mirror.spec, defaults: self.services.topic_defaults(&image) };
        let current_configs = None;
        let configs = rules.follow(&status.name, current_configs, &source_configs).configs;
        if !configs.contains_key(CLEANUP_POLICY) {
            return Err(format!(
                "cannot read its configs: {problem}; allow DescribeConfigs at the source, or set {CLEANUP_POLICY} and \
                 retention.ms in topic_configs"
            ));
        }
        Ok(NewTopic {
            name: status.name.clone(),
            partitions: status.partition_count,
            replication_factor: DEFAULT_REPLICATION_FACTOR,
            configs,
        })
    }

    /// Returns the status as skipped, and remembers the reason if this is the first postponed topic.
    fn postpone(&mut self, status: MirrorTopicStatus, reason: String) -> MirrorTopicStatus {
        self.first_postponement_reason
            .get_or_insert_with(|| format!("topic '{}' is not mirrored yet: {reason}", status.source_name));
        skipped(status, reason)
    }

    fn log_creation(&self, status: &MirrorTopicStatus) {
        let mirror = &self.mirror.name;
        let topic = &status.name;
        match &status.diverged {
            Some(old) => {
                tracing::warn!(%mirror, %topic, old = %old.name, "mirrored topic created beside a diverged topic")
            }
            None => tracing::info!(%mirror, %topic, partitions = status.partition_count, "mirrored topic created"),
        }
    }
}

/// Why a topic of the source cannot get a local topic.
enum Obstacle {
    Temporary(String),
    Lasting(String),
}

fn obstacle_in_metadata(status: &MirrorTopicStatus, topic: &SourceTopic) -> Option<Obstacle> {
    if let Some(error) = topic.error {
        let reason = format!("the source answers {}", code_name(error));
        return Some(if error.is_retriable() { Obstacle::Temporary(reason) } else { Obstacle::Lasting(reason) });
    }
    if status.name == SCHEMAS_TOPIC && status.partition_count != 1 {
        return Some(Obstacle::Lasting("the registry's topic must have one partition".to_owned()));
    }
    None
}

fn is_unknown_at_source(topic: &SourceTopic) -> bool {
    topic.error == Some(ResponseError::UnknownTopicOrPartition)
}

/// Whether the source will not describe configs however often it is asked.
pub(super) fn is_lasting(error: &SourceError) -> bool {
    matches!(error, SourceError::Unsupported { .. }) || error.code() == Some(ResponseError::TopicAuthorizationFailed)
}

fn skipped(status: MirrorTopicStatus, reason: String) -> MirrorTopicStatus {
    MirrorTopicStatus { state: MirrorState::Skipped, reason: Some(reason), ..status }
}
