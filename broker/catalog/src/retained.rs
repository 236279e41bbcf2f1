//! Deleted topics whose data is kept for a grace period.
//!
//! Such a *retained* topic cannot be found by its name, but keeps its partitions. A [`CatalogRecord::Topic`] with its
//! id restores it, and a [`CatalogRecord::TopicDeleted`] *purges* it: deletes it for good. *Stored* topics are the live
//! and the retained ones.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{CatalogImage, CatalogRecord, Topic, TopicName};

/// The first character of an [`id_alias`]. No topic name contains it.
const ALIAS_PREFIX: char = '#';

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicDeletion {
    pub deleted_ms: i64,
    /// The principal that deleted the topic.
    pub deleted_by: String,
    /// End of the grace period.
    pub purge_ms: i64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RetainedTopic {
    pub topic: Arc<Topic>,
    pub deletion: TopicDeletion,
}

/// A topic's id in the form of a name, `#ID`. It identifies the topic where there is only a field for a name: in the keys of
/// committed offsets, and in requests for transaction markers.
pub fn id_alias(id: Uuid) -> Arc<str> {
    format!("{ALIAS_PREFIX}{id}").into()
}

pub fn parse_id_alias(name: &str) -> Option<Uuid> {
    name.strip_prefix(ALIAS_PREFIX)?.parse().ok()
}

impl CatalogImage {
    /// Finds a live or a retained topic.
    pub fn stored_topic(&self, id: Uuid) -> Option<&Arc<Topic>> {
        self.topic_by_id(id).or_else(|| Some(&self.retained.get(&id)?.topic))
    }

    pub fn stored_topics(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.topics.values().chain(self.retained.values().map(|retained| &retained.topic))
    }

    /// The *former topics* of a name: the stored topics that were deleted under it, restored or not, each with the time of that deletion.
    pub fn former_topics(&self, name: &str) -> impl Iterator<Item = (Uuid, i64)> {
        self.former_names.get(name).into_iter().flatten().map(|(id, deleted_ms)| (*id, *deleted_ms))
    }

    pub(crate) fn stored_topic_mut(&mut self, id: Uuid) -> Option<&mut Topic> {
        let topic = match self.topic_names.get(&id) {
            Some(name) => Arc::make_mut(&mut self.topics).get_mut(name)?,
            None => &mut Arc::make_mut(&mut self.retained).get_mut(&id)?.topic,
        };
        Some(Arc::make_mut(topic))
    }

    /// Turns a topic into a retained one, and remembers the name that it had.
    pub(crate) fn retain_topic(&mut self, topic: &Topic, deletion: &TopicDeletion) {
        let previous_topic = self.take_topic(topic.id);
        // The record may be outdated for partitions that have moved to another shard.
        let topic = Arc::new(self.moves.with_current_shards(topic));
        self.count_partitions(previous_topic.as_deref(), Some(&topic));
        self.add_former_name(&topic.name, topic.id, deletion.deleted_ms);
        Arc::make_mut(&mut self.retained).insert(topic.id, RetainedTopic { topic, deletion: deletion.clone() });
    }

    /// Removes a stored topic. The caller has to update the partition counts.
    pub(crate) fn take_topic(&mut self, id: Uuid) -> Option<Arc<Topic>> {
        if let Some(retained) = self.take_retained(id) {
            return Some(retained);
        }

        let name = Arc::make_mut(&mut self.topic_names).remove(&id)?;
        Arc::make_mut(&mut self.topics).remove(&name)
    }

    /// Removes and returns a retained topic. The caller has to update the partition counts.
    pub(crate) fn take_retained(&mut self, id: Uuid) -> Option<Arc<Topic>> {
        // Check first, because `make_mut` clones a shared map. Readers detect changes by comparing the maps' pointers,
        // so a needless clone would look like a change to them.
        if !self.retained.contains_key(&id) {
            return None;
        }
        Some(Arc::make_mut(&mut self.retained).remove(&id)?.topic)
    }

    pub(crate) fn add_former_name(&mut self, name: &TopicName, id: Uuid, deleted_ms: i64) {
        Arc::make_mut(&mut self.former_names).entry(name.clone()).or_default().insert(id, deleted_ms);
    }

    pub(crate) fn forget_former_names(&mut self, id: Uuid) {
        if self.former_names.values().any(|topics| topics.contains_key(&id)) {
            let former_names = Arc::make_mut(&mut self.former_names);
            for topics in former_names.values_mut() {
                topics.remove(&id);
            }
            former_names.retain(|_, topics| !topics.is_empty());
        }
    }

    /// The records that rebuild the retained topics and former names. In a snapshot they have to precede the records of moves.
    pub(crate) fn retained_snapshot(&self) -> impl Iterator<Item = CatalogRecord> {
        let retained = self.retained.values().map(|RetainedTopic { topic, deletion }| CatalogRecord::TopicRetained {
            topic: Topic::clone(topic),
            deletion: deletion.clone(),
        });
        let names = self.former_names.iter().flat_map(|(name, topics)| {
            topics.iter().map(|(&id, &deleted_ms)| CatalogRecord::FormerTopicName {
                id,
                name: name.clone(),
                deleted_ms,
            })
        });
        retained.chain(names)
    }
}

#[cfg(test)]
mod tests {
    use lockgate_log::store::PartitionId;

    use super::*;
    use crate::moves::{MoveCause, MoveOutcome, MovePlan, MoveRequest};
    use crate::shards::tests::topic;

    const ID: Uuid = Uuid::from_u128(1);
    const FIRST: PartitionId = PartitionId { topic: ID, index: 0 };

    fn deleted(topic: Topic) -> CatalogRecord {
        let deletion = TopicDeletion { deleted_ms: 5, deleted_by: "User:alice".to_owned(), purge_ms: 9 };
        CatalogRecord::TopicRetained { topic, deletion }
    }

    /// Applies records. Also checks that a snapshot rebuilds the result, and that an interrupted one does not change it.
    fn apply(image: &mut CatalogImage, records: impl IntoIterator<Item = CatalogRecord>) {
        for record in records {
            image.apply(&record);
        }
        let stored = serde_json::to_string(&image.snapshot()).expect("JSON");
        let snapshot: Vec<CatalogRecord> = serde_json::from_str(&stored).expect("records");
        let mut rebuilt = CatalogImage::default();
        let mut repeated = image.clone();
        for record in &snapshot {
            rebuilt.apply(record);
        }
        for record in &snapshot[1..] {
            repeated.apply(record);
        }
        assert_eq!(rebuilt, *image);
        assert_eq!(CatalogImage { deleted_topics: image.deleted_topics.clone(), ..repeated }, *image);
    }

    #[test]
    fn retained_topic_frees_its_name_and_keeps_its_partitions() {
        let mut image = CatalogImage::default();
        let old = topic(1, &[1, 2]);
        apply(&mut image, [CatalogRecord::Topic(old.clone()), deleted(old.clone())]);
        assert!(image.topic("topic-1").is_none() && image.topic_by_id(ID).is_none());
        assert_eq!((image.shard_of(FIRST), image.partitions_of_shard(2).len()), (Some(1), 1));
        apply(&mut image, [CatalogRecord::Topic(Topic { name: old.name.clone(), ..topic(2, &[2]) })]);
        assert_eq!((image.partitions, &*image.shard_loads), (3, &[(1, 1), (2, 2)].into()));

        let mut purged = image.clone();
        apply(&mut purged, [CatalogRecord::TopicDeleted { id: ID }]);
        assert!(purged.topic("topic-1").is_some(), "the new topic stays");
        assert_eq!((purged.partitions, purged.shard_of(FIRST), &*purged.deleted_topics), (1, None, &[ID].into()));
        assert!(purged.retained.is_empty() && purged.former_names.is_empty());

        let name = TopicName::parse("restored").expect("a name");
        apply(&mut image, [CatalogRecord::Topic(Topic { name, ..old })]);
        assert_eq!(image.topic("restored").map(|topic| topic.id), Some(ID));
        assert_eq!((image.partitions, &*image.shard_loads), (3, &[(1, 1), (2, 2)].into()));
        assert!(image.retained.is_empty() && image.deleted_topics.is_empty());
        assert_eq!(image.former_topics("topic-1").collect::<Vec<_>>(), [(ID, 5)]);
    }

    #[test]
    fn move_in_progress_finishes_during_the_grace_period() {
        let mut image = CatalogImage::default();
        let old = topic(1, &[1]);
        apply(&mut image, [CatalogRecord::DataShards { count: 2 }, CatalogRecord::Topic(old.clone())]);
        let mut plan = MovePlan::new(&image, 0);
        let request = MoveRequest { partition: FIRST, to: 2, cause: MoveCause::Balancer, reason: String::new() };
        plan.start(&request).expect("started");
        apply(&mut image, plan.into_records().into_iter().chain([deleted(old)]));
        let mut plan = MovePlan::new(&image, 0);
        let outcome = MoveOutcome { source_epoch: 1, target_epoch: 1, from_broker: None, to_broker: None };
        plan.finish(FIRST, 1, outcome).expect("the move is still in progress");
        apply(&mut image, plan.into_records());
        assert_eq!((image.shard_of(FIRST), &*image.shard_loads), (Some(2), &[(2, 1)].into()));
        let restored = Topic::clone(&image.retained[&ID].topic);
        apply(&mut image, [CatalogRecord::Topic(restored)]);
        assert_eq!(image.placement(FIRST).map(|placed| (placed.shard, placed.move_number)), Some((2, 1)));
    }

    #[test]
    fn alias_is_not_a_topic_name() {
        assert!(TopicName::parse(&id_alias(ID)).is_err());
        assert_eq!((parse_id_alias(&id_alias(ID)), parse_id_alias(&ID.to_string())), (Some(ID), None));
    }
}
