//! The *way back* (failback): after clients have switched to another cluster, this cluster mirrors its former topics from there.
//!
//! The local topics then still exist. One is continued only if it has exactly the records that the other cluster had copied.
//! Otherwise it has *diverged*, and the mirror copies into a new topic. In this file, a *copy* is the source's topic, which the
//! source once mirrored from the local one.

use std::collections::HashMap;

use lockgate_catalog::Topic;
use lockgate_catalog::mirrors::{Mirror, TopicMirrorState};
use lockgate_extensions::{DivergedTopic, MirrorStatus, MirrorTopicStatus, OffsetRange};
use lockgate_log::LogConfig;
use lockgate_services::schemas::SCHEMAS_TOPIC;

use crate::source::SourceTopic;

/// The source's topics that are copies of this cluster's, by their names there. `origins` lists the source's own mirrors.
pub(super) fn copies_of(cluster_id: &str, origins: Vec<MirrorStatus>) -> HashMap<String, MirrorTopicStatus> {
    let mirrors_from_here =
        origins.into_iter().filter(|mirror| mirror.source_cluster_id.as_deref() == Some(cluster_id));
    mirrors_from_here.flat_map(|mirror| mirror.topics).map(|topic| (topic.name.clone(), topic)).collect()
}

/// The local topic that has the name which a topic of the source should get.
pub(super) struct ExistingTopic<'a> {
    pub(super) topic: &'a Topic,
    pub(super) config: LogConfig,
    /// The end of each partition. `None` while a leader does not answer.
    pub(super) ends: Option<Vec<i64>>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Placement {
    /// Continue in the existing topic, if it still has these ends once it refuses producers.
    InPlace(Vec<i64>),
    /// Copy into a new topic.
    Diverged(DivergedTopic),
    /// Do not mirror the topic, for this reason.
    Skipped(String),
    /// The ends of the existing topic are not known yet.
    Unknown,
}

/// Whether the mirror might continue in this existing topic. Only then does [`place`] need its ends.
pub(super) fn may_continue(topic: &Topic, copy: Option<&MirrorTopicStatus>) -> bool {
    topic.active_mirror().is_none()
        && (topic.name.as_str() == SCHEMAS_TOPIC || copy.is_some_and(|copy| is_copy_of(copy, topic)))
}

fn is_copy_of(copy: &MirrorTopicStatus, topic: &Topic) -> bool {
    copy.source_topic_id == Some(topic.id.to_string())
}

/// Decides what to do with a topic of the source whose local name is taken.
/// `copy` is the source's status of its topic, if the source once mirrored it from this cluster.
pub(super) fn place(
    mirror: &Mirror,
    source: &SourceTopic,
    copy: Option<&MirrorTopicStatus>,
    existing: ExistingTopic<'_>,
) -> Placement {
    let ExistingTopic { topic, config, ends } = existing;
    let name = &topic.name;
    if !may_continue(topic, copy) {
        return Placement::Skipped(format!(
            "topic '{name}' already exists and is not from this mirror; delete it, or choose another name with rename or \
             topic_prefix"
        ));
    }
    let Some(ends) = ends else { return Placement::Unknown };

    let Some(copy) = copy.filter(|copy| is_copy_of(copy, topic)) else {
        // `may_continue` accepts only one topic without a copy at the source: that of the schema registry.
        return place_registry_topic(topic, ends);
    };

    let common_ends = shared_ends(mirror, source, copy, topic);
    let source_has_all_partitions = ends.len() <= source.partitions.len();
    if ends == common_ends && source_has_all_partitions && !may_miss_tombstones(topic, &config, copy) {
        return Placement::InPlace(ends);
    }

    // The offsets between the common end and the local end exist only in this cluster.
    let mut only_here = Vec::new();
    for (partition, (common_end, local_end)) in (0..).zip(common_ends.into_iter().zip(ends)) {
        if common_end < local_end {
            only_here.push(OffsetRange { partition, start: common_end, end: local_end });
        }
    }
    Placement::Diverged(DivergedTopic { name: name.to_string(), only_here })
}

/// The schema registry's topic can take the schemas of an unrelated source only while it is empty.
fn place_registry_topic(topic: &Topic, ends: Vec<i64>) -> Placement {
    let is_one_empty_partition = ends == [0];
    if is_one_empty_partition {
        return Placement::InPlace(ends);
    }

    let name = &topic.name;
    Placement::Skipped(format!(
        "this cluster's registry already uses topic '{name}', and ids of two registries cannot be merged; mirror into a \
         cluster without schemas, or turn schemas off"
    ))
}

/// Whether the source's topic has been writable for so long that compaction may have removed tombstones which the local topic
/// lacks. Their keys would then never be deleted here.
fn may_miss_tombstones(topic: &Topic, config: &LogConfig, copy: &MirrorTopicStatus) -> bool {
    // The registry's topic accepts that risk: at worst a deleted schema stays, whereas a copy under another name could lead to
    // duplicate schema ids.
    if topic.name.as_str() == SCHEMAS_TOPIC {
        return false;
    }

    // For a writable topic, the source reports the time since its mirroring ended as the lag.
    let writable_ms = i64::try_from(copy.lag_seconds.unwrap_or(0)).unwrap_or(i64::MAX).saturating_mul(1_000);
    config.cleanup.compact && writable_ms > config.delete_retention_ms
}

/// For each local partition, the offset below which both sides are known to have the same records.
fn shared_ends(mirror: &Mirror, source: &SourceTopic, copy: &MirrorTopicStatus, topic: &Topic) -> Vec<i64> {
    // When the copy became writable, the source recorded how far it had copied each partition.
    let recorded_ends: HashMap<_, _> =
        copy.partitions.iter().filter_map(|status| Some((status.partition, status.end?))).collect();

    // If this cluster has mirrored the same topic back before, the records that it copied then are on both sides too.
    let earlier_origin = topic.mirror.as_deref().filter(|origin| {
        origin.source_cluster_id == mirror.source_cluster_id
            && origin.source_id.is_some()
            && origin.source_id == source.id
    });
    let earlier_ends = match earlier_origin.map(|origin| &origin.state) {
        Some(TopicMirrorState::Ended { ends, .. }) => ends.as_slice(),
        _ => &[],
    };

    (0..topic.partitions)
        .map(|index| {
            let recorded_end = recorded_ends.get(&index).copied().unwrap_or(0);
            let earlier_end = earlier_ends.get(index as usize).copied().unwrap_or(0);
            recorded_end.max(earlier_end).max(0)
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use lockgate_catalog::TopicName;
    use lockgate_catalog::mirrors::{MirrorOutcome, TopicMirror};
    use lockgate_extensions::MirrorPartitionStatus;
    use lockgate_log::CleanupPolicy;
    use uuid::Uuid;

    use super::*;
    use crate::source::SourcePartition;

    const SOURCE_ID: Option<Uuid> = Some(Uuid::from_u128(2));

    /// A topic with two partitions, whose copy was failed over at 10 and 20 a day ago.
    struct Case {
        topic: Topic,
        copy: Option<MirrorTopicStatus>,
        config: LogConfig,
        source_partitions: usize,
    }

    impl Case {
        fn new(name: &str) -> Self {
            let topic = Topic {
                id: Uuid::from_u128(1),
                name: TopicName::parse(name).expect("a name"),
                partitions: 2,
                replication_factor: 1,
                configs: Default::default(),
                shards: Vec::new(),
                holder: None,
                mirror: None,
            };
            let partition =
                |(partition, end)| MirrorPartitionStatus { partition, end: Some(end), ..Default::default() };
            let copy = MirrorTopicStatus {
                source_topic_id: Some(topic.id.to_string()),
                lag_seconds: Some(86_400),
                partitions: [(0, 10), (1, 20)].map(partition).into(),
                ..Default::default()
            };
            Self { topic, copy: Some(copy), config: LogConfig::default(), source_partitions: 2 }
        }

        fn place(&self, ends: &[i64]) -> Placement {
            let partition = |_| SourcePartition { leader: None, leader_epoch: None };
            let partitions = (0..self.source_partitions).map(partition).collect();
            let source = SourceTopic { id: SOURCE_ID, is_internal: false, error: None, partitions };
            let topic = Topic { partitions: ends.len() as i32, ..self.topic.clone() };
            let existing = ExistingTopic { topic: &topic, config: self.config.clone(), ends: Some(ends.to_vec()) };
            place(&Mirror::default(), &source, self.copy.as_ref(), existing)
        }

        fn set_origin(&mut self, state: TopicMirrorState) {
            self.topic.mirror = Some(Box::new(TopicMirror { source_id: SOURCE_ID, state, ..Default::default() }));
        }
    }

    fn diverged(ranges: &[(i32, i64, i64)]) -> Placement {
        let only_here = ranges.iter().map(|&(partition, start, end)| OffsetRange { partition, start, end }).collect();
        Placement::Diverged(DivergedTopic { name: "t".to_owned(), only_here })
    }

    #[test]
    fn topic_is_continued_only_at_the_recorded_ends() {
        let mut case = Case::new("t");
        assert_eq!(case.place(&[10, 20]), Placement::InPlace(vec![10, 20]));
        assert_eq!(case.place(&[10, 23]), diverged(&[(1, 20, 23)]));
        assert_eq!(case.place(&[9, 20]), diverged(&[]), "records were lost here");
        assert_eq!(case.place(&[10, 20, 0]), diverged(&[]), "keys belong to other partitions");
        case.source_partitions = 3;
        assert_eq!(case.place(&[10, 20, 0]), Placement::InPlace(vec![10, 20, 0]));
        assert_eq!(case.place(&[10, 20, 4]), diverged(&[(2, 0, 4)]));
    }

    #[test]
    fn compacted_topic_is_not_continued_after_tombstones_may_be_gone() {
        let mut case = Case::new("t");
        case.config.cleanup = CleanupPolicy { delete: false, compact: true };
        case.config.delete_retention_ms = 86_400_000;
        assert_eq!(case.place(&[10, 20]), Placement::InPlace(vec![10, 20]));
        case.config.delete_retention_ms -= 1;
        assert_eq!(case.place(&[10, 20]), diverged(&[]));
        let registry = Case { config: case.config, ..Case::new(SCHEMAS_TOPIC) };
        assert_eq!(registry.place(&[10, 20]), Placement::InPlace(vec![10, 20]));
    }

    #[test]
    fn records_of_an_earlier_way_back_are_on_both_sides() {
        let mut case = Case::new("t");
        case.set_origin(TopicMirrorState::Ended { outcome: MirrorOutcome::FailedOver, ends: vec![15, 20], at_ms: 0 });
        assert_eq!(case.place(&[15, 20]), Placement::InPlace(vec![15, 20]));
        assert_eq!(case.place(&[16, 20]), diverged(&[(0, 15, 16)]));
    }

    #[test]
    fn no_other_topic_is_taken_over() {
        let mut unrelated = Case::new("t");
        let mut recreated = Case::new("t");
        let mut mirrored = Case::new("t");
        unrelated.copy = None;
        recreated.topic.id = Uuid::from_u128(9);
        mirrored.set_origin(TopicMirrorState::Mirroring);
        for case in [unrelated, recreated, mirrored] {
            for ends in [&[10, 20][..], &[0]] {
                assert!(matches!(case.place(ends), Placement::Skipped(reason) if reason.contains("already exists")));
            }
        }
    }

    #[test]
    fn topic_of_the_registry_is_used_only_if_it_never_had_a_record() {
        let case = Case { copy: None, ..Case::new(SCHEMAS_TOPIC) };
        assert_eq!(case.place(&[0]), Placement::InPlace(vec![0]));
        assert!(matches!(case.place(&[2]), Placement::Skipped(reason) if reason.contains("cannot be merged")));
    }
}
