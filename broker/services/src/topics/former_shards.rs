//! The shards of recently deleted topics. librdkafka keeps a deleted topic's leader epochs and ignores leaders with lower ones,
//! so a recreated topic gets the same shards, and with them the same leaders.

use std::collections::VecDeque;
use std::time::Duration;

use lockgate_catalog::TopicName;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Shards are kept for longer than librdkafka's interval for metadata, after which it notices the deletion.
const KEEP_TIME: Duration = Duration::from_secs(15 * 60);
const MAX_TOPICS: usize = 1_000;

/// The list is only in the memory of the broker that handled the deletion. That is enough, because clients send both DeleteTopics
/// and CreateTopics to the controller.
#[derive(Default)]
pub struct FormerShards(Mutex<VecDeque<DeletedTopic>>);

struct DeletedTopic {
    deleted_at: Instant,
    name: TopicName,
    shards: Vec<u32>,
}

impl FormerShards {
    pub(super) fn add(&self, name: &TopicName, shards: &[u32]) {
        let mut topics = self.0.lock();
        topics.retain(|topic| topic.deleted_at.elapsed() < KEEP_TIME && topic.name != *name);
        topics.push_front(DeletedTopic { deleted_at: Instant::now(), name: name.clone(), shards: shards.to_vec() });
        topics.truncate(MAX_TOPICS);
    }

    /// The shards of the first partitions of the deleted topic with this name; at most `count`.
    pub(super) fn get(&self, name: &TopicName, count: i32) -> Vec<u32> {
        let topics = self.0.lock();
        let predecessor = topics.iter().find(|topic| topic.name == *name && topic.deleted_at.elapsed() < KEEP_TIME);
        let Some(topic) = predecessor else { return Vec::new() };
        topic.shards.iter().take(count.unsigned_abs() as usize).copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn shards_of_the_last_deletion_are_kept_within_the_limits() {
        let former = FormerShards::default();
        let name = |number| TopicName::parse(&format!("topic-{number}")).unwrap();
        former.add(&name(0), &[4]);
        former.add(&name(0), &[3, 1, 2]);
        assert_eq!(former.get(&name(0), 2), [3, 1]);
        assert_eq!(former.get(&name(0), 5), [3, 1, 2]);
        assert!(former.get(&name(1), 5).is_empty());

        for number in 1..=MAX_TOPICS {
            former.add(&name(number), &[1]);
        }
        assert!(former.get(&name(0), 1).is_empty());
        assert_eq!(former.get(&name(1), 1), [1]);
        tokio::time::advance(KEEP_TIME).await;
        assert!(former.get(&name(1), 1).is_empty());
    }
}
