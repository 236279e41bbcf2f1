//! Keeps a mirror's topics in line with its source. Each round adds new topics and partitions, copies configs, and stops the
//! topics that were recreated at the source.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use kafka_protocol::ResponseError;
use lockgate_catalog::mirrors::{Findings, Mirror};
use lockgate_catalog::{Catalog, Topic, TopicName};
use lockgate_extensions::{MirrorState, MirrorTopicStatus};
use lockgate_services::Services;
use lockgate_services::mirrors::mirror_session;
use lockgate_services::schemas::SCHEMAS_TOPIC;
use uuid::Uuid;

use super::adoption::{self, TopicChange};
use super::configs::{ConfigRules, Configs, FollowedConfigs, overrides};
use super::discovery::{Discovery, missing_topics, read_metadata, topic_findings};
use super::limits::TOPICS_AT_ONCE;
use super::partitions::add_partitions;
use super::{FollowError, Mode, limit_warnings};
use crate::control::stop_topic;
use crate::source::{Source, SourceMetadata, SourceTopic, code_name};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RoundKind {
    /// Compares the configs of a limited number of topics, and adds no topics while the mirror is being promoted.
    Periodic,
    /// The last round before a promotion. It compares the configs of all topics, adds new topics, and fails if one of those has to
    /// wait for a later round.
    Thorough,
}

/// The state that one mirror keeps between its rounds. Losing it only delays their work.
#[derive(Default)]
pub(crate) struct Follower {
    last_compared_topic: Option<TopicName>,
    /// The warnings from each topic's last comparison. Rounds that do not compare the topic repeat them.
    config_warnings: HashMap<Uuid, Vec<String>>,
    shrunk_in_last_round: HashSet<Uuid>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct TopicsRound {
    /// The selected topics of the source that are not mirrored, with the reasons.
    pub(crate) skipped: Vec<MirrorTopicStatus>,
    pub(crate) warnings: Vec<String>,
    pub(crate) findings: Findings,
}

/// The result of comparing configs with the source, by the ids of the local topics.
struct ComparedConfigs {
    /// The configs that each topic should have. A topic is missing if the source's could not be read.
    new_configs: HashMap<Uuid, Configs>,
    warnings: HashMap<Uuid, Vec<String>>,
}

/// The evidence that the source has another topic of the same name.
#[derive(PartialEq, Eq)]
pub(super) enum Recreation {
    OtherId,
    FewerPartitions,
}

/// Returns the evidence that the source's topic was deleted and created again, or `None` if there is none.
pub(super) fn recreation(topic: &Topic, source: &SourceTopic) -> Option<Recreation> {
    let known_id = topic.mirror.as_ref()?.source_id;
    if source.error.is_some() {
        return None;
    }

    if let Some(known_id) = known_id
        && let Some(current_id) = source.id
    {
        return if known_id == current_id { None } else { Some(Recreation::OtherId) };
    }

    // Without topic ids, the only evidence is a lower number of partitions, because Kafka never removes partitions from a topic.
    let has_fewer_partitions = source.partitions.len() < topic.partitions as usize;
    has_fewer_partitions.then_some(Recreation::FewerPartitions)
}

pub(crate) fn source_name(topic: &Topic) -> &str {
    topic.mirror.as_ref().map_or(topic.name.as_str(), |origin| &origin.source_name)
}

/// The topics that get the source's records, ordered by name.
fn mirrored_topics(catalog: &Catalog, mirror: &Mirror) -> Vec<Arc<Topic>> {
    let image = catalog.image();
    let mirrored = image.topics_of_mirror(mirror.id).filter(|(_, origin)| origin.state.is_mirrored());
    mirrored.map(|(topic, _)| Arc::clone(topic)).collect()
}

impl Follower {
    pub(crate) async fn follow_topics(
        &mut self,
        services: &Services,
        mirror: &Mirror,
        source: &Source,
        kind: RoundKind,
    ) -> Result<TopicsRound, FollowError> {
        // This comes before the source is asked: a topic must not stay sealed because the source is down.
        adoption::finish(services, mirror).await?;
        let metadata = read_metadata(&services.cluster.catalog, mirror, source).await?;

        let mut round = TopicsRound::default();
        let may_add_topics = kind == RoundKind::Thorough || mirror.state == MirrorState::Mirroring;
        if may_add_topics {
            let mut discovery = Discovery::new(services, mirror, source, Mode::Apply);
            let new_topics = discovery.run(&metadata).await?;
            if kind == RoundKind::Thorough
                && let Some(reason) = discovery.first_postponement_reason
            {
                return Err(FollowError::Incomplete(reason));
            }
            round.warnings = discovery.warnings;
            round.skipped = new_topics.into_iter().filter(|topic| topic.state == MirrorState::Skipped).collect();

            // The discovery may have begun new adoptions.
            adoption::finish(services, mirror).await?;
        }

        round.findings = topic_findings(&round.skipped);
        round.findings.extend(missing_topics(&services.cluster.catalog, mirror, &metadata));
        round.warnings.extend(diverged_registry_warning(&services.cluster.catalog, mirror));

        let ids_at_source = self.stop_recreated(services, mirror, &metadata, &mut round.warnings).await?;
        round.findings.extend(add_partitions(services, mirror, &metadata, Mode::Apply).await);
        self.follow_configs(services, mirror, source, &ids_at_source, kind, &mut round.warnings).await?;
        Ok(TopicsRound { warnings: limit_warnings(round.warnings), ..round })
    }

    /// Stops the topics that were recreated at the source. Returns the local ids of the topics that the source still has.
    async fn stop_recreated(
        &mut self,
        services: &Services,
        mirror: &Mirror,
        metadata: &SourceMetadata,
        warnings: &mut Vec<String>,
    ) -> Result<HashSet<Uuid>, FollowError> {
        let shrunk_before = std::mem::take(&mut self.shrunk_in_last_round);
        let mut ids_at_source = HashSet::new();
        for topic in mirrored_topics(&services.cluster.catalog, mirror) {
            let name = source_name(&topic);
            let Some(source_topic) = metadata.topics.get(name) else {
                warnings.push(unavailable_warning(name, ResponseError::UnknownTopicOrPartition));
                continue;
            };
            if let Some(error) = source_topic.error {
                warnings.push(unavailable_warning(name, error));
                continue;
            }

            match recreation(&topic, source_topic) {
                // The broker that answered may not know of added partitions yet, so this counts only in a second round.
                Some(Recreation::FewerPartitions) if !shrunk_before.contains(&topic.id) => {
                    self.shrunk_in_last_round.insert(topic.id);
                }
                Some(evidence) => stop_topic(services, topic.id, stop_reason(name, evidence)).await?,
                None => {
                    ids_at_source.insert(topic.id);
                }
            }
        }
        Ok(ids_at_source)
    }

    /// Copies the source's configs to the topics whose turn it is, and applies the spec's own configs to all topics.
    async fn follow_configs(
        &mut self,
        services: &Services,
        mirror: &Mirror,
        source: &Source,
        ids_at_source: &HashSet<Uuid>,
        kind: RoundKind,
        warnings: &mut Vec<String>,
    ) -> Result<(), FollowError> {
        let topics = mirrored_topics(&services.cluster.catalog, mirror);
        let due_topics = self.next_to_compare(&topics, ids_at_source, kind);
        self.last_compared_topic = due_topics.last().map(|topic| topic.name.clone());
        let mut comparison = Self::read_configs(services, mirror, source, &due_topics).await;
        self.config_warnings.extend(comparison.warnings);
        self.config_warnings.retain(|id, topic_warnings| ids_at_source.contains(id) && !topic_warnings.is_empty());

        let mut changes = Vec::new();
        for topic in topics {
            if let Some(topic_warnings) = self.config_warnings.get(&topic.id) {
                warnings.extend_from_slice(topic_warnings);
            }

            let mut configs = comparison.new_configs.remove(&topic.id).unwrap_or_else(|| topic.configs.clone());
            // The spec's own configs override the source's, and apply to all topics at once.
            configs.extend(overrides(&mirror.spec, topic.name.as_str()));
            if configs == topic.configs {
                continue;
            }

            if let Err(error) = services.mirrored_topics().check_rules(&topic, &configs) {
                self.add_config_warning(topic.id, format!("configs are not followed: {error}"), warnings);
                continue;
            }

            let new_topic = Topic { configs, ..Topic::clone(&topic) };
            changes.push(TopicChange { before: topic, after: new_topic });
        }

        let reconfigured_topics = adoption::replace_topics(services, mirror, &changes).await?;
        for topic in reconfigured_topics {
            tracing::info!(mirror = %mirror.name, topic = %topic.name, configs = ?topic.configs, "mirrored topic reconfigured");
            let resource = format!("Topic:{} configs={:?}", topic.name, topic.configs);
            services.audit().log_change(&mirror_session(&mirror.name), "AlterConfigs", &resource);
        }
        Ok(())
    }

    /// Adds a warning to this round unless it has it already, and remembers it for the rounds that do not compare the topic.
    fn add_config_warning(&mut self, topic_id: Uuid, warning: String, round_warnings: &mut Vec<String>) {
        let topic_warnings = self.config_warnings.entry(topic_id).or_default();
        topic_warnings.push(warning.clone());
        topic_warnings.dedup();

        if !round_warnings.contains(&warning) {
            round_warnings.push(warning);
        }
    }

    /// Asks the source for the configs of these topics, and returns those that their copies should have.
    async fn read_configs(
        services: &Services,
        mirror: &Mirror,
        source: &Source,
        topics: &[Arc<Topic>],
    ) -> ComparedConfigs {
        let image = services.cluster.catalog.image();
        let rules = ConfigRules { spec: &mirror.spec, defaults: services.topic_defaults(&image) };

        let mut new_configs = HashMap::new();
        let mut warnings_by_topic = HashMap::new();
        for chunk in topics.chunks(TOPICS_AT_ONCE) {
            let names: Vec<_> = chunk.iter().map(|topic| source_name(topic).to_owned()).collect();
            let results = source.topic_configs(&names).await;
            for (topic, result) in chunk.iter().zip(results) {
                let warnings = match result {
                    Ok(source_configs) => {
                        let FollowedConfigs { configs, warnings } =
                            rules.follow(topic.name.as_str(), Some(&topic.configs), &source_configs);
                        new_configs.insert(topic.id, configs);
                        warnings
                    }
                    Err(error) => vec![format!("topic '{}': configs are not followed: {error}", topic.name)],
                };
                warnings_by_topic.insert(topic.id, warnings);
            }
        }
        ComparedConfigs { new_configs, warnings: warnings_by_topic }
    }

    /// The topics whose configs this round compares. They take turns, so that a round costs the same however many there are.
    fn next_to_compare(
        &self,
        topics: &[Arc<Topic>],
        ids_at_source: &HashSet<Uuid>,
        kind: RoundKind,
    ) -> Vec<Arc<Topic>> {
        // The topics are ordered by name. Start after the last compared one, and wrap around.
        let next_index = match &self.last_compared_topic {
            Some(last) => topics.partition_point(|topic| topic.name <= *last),
            None => 0,
        };
        let (before, after) = topics.split_at(next_index);

        let count = match kind {
            RoundKind::Periodic => TOPICS_AT_ONCE,
            RoundKind::Thorough => topics.len(),
        };
        after.iter().chain(before).filter(|topic| ids_at_source.contains(&topic.id)).take(count).cloned().collect()
    }
}

/// Warns if the schema registry's topic has diverged, so that the source's is copied under another name.
fn diverged_registry_warning(catalog: &Catalog, mirror: &Mirror) -> Option<String> {
    let image = catalog.image();
    let (copy, _) = image
        .topics_of_mirror(mirror.id)
        .find(|(_, origin)| origin.diverged.as_ref().is_some_and(|old| old.name == SCHEMAS_TOPIC))?;
    Some(format!(
        "topic '{SCHEMAS_TOPIC}' has diverged, and the registry does not read its copy '{}': schema ids in mirrored records may \
         be unknown here or mean other schemas; see \"Diverged schemas\" in docs/schema-registry.md",
        copy.name
    ))
}

pub(super) fn unavailable_warning(name: &str, error: ResponseError) -> String {
    match error {
        ResponseError::UnknownTopicOrPartition => format!(
            "topic '{name}' was deleted at the source, or the mirror may not describe it; its copy stays, and a failover of \
             the topic makes it writable"
        ),
        error => format!("topic '{name}': the source answers {}", code_name(error)),
    }
}

fn stop_reason(name: &str, evidence: Recreation) -> String {
    let evidence = match evidence {
        Recreation::OtherId => "it has another topic id",
        Recreation::FewerPartitions => "it has fewer partitions",
    };
    format!(
        "topic '{name}' was recreated at the source ({evidence}); fail the copy over to keep its records, or delete it to \
         mirror the new topic"
    )
}
