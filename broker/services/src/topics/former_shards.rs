//! The shards of recently deleted topics. librdkafka keeps a deleted topic's leader epochs and ignores leaders with lower ones,
//! so a recreated topic gets the same shards, and with them the same leaders.

use std::collections::VecDeque;
use std::time::Duration;

use lockgate_catalog::TopicName;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Longer than librdkafka's interval for metadata, after which it notices the deletion.
const KEEP_TIME: Duration = Duration::from_secs(15 * 60);
const MAX_TOPICS: usize = 1_000;

/// In memory only, on the broker that took the deletion. Clients send both requests to the controller.
#[derive(Default)]
pub struct FormerShards(Mutex<VecDeque<(Instant, TopicName, Vec<u32>)>>);

impl FormerShards {
    pub(super) fn add(&self, name: &TopicName, shards: &[u32]) {
        let mut deleted = self.0.lock();
        deleted.retain(|(at, other, _)| at.elapsed() < KEEP_TIME && other != name);
        deleted.push_front((Instant::now(), name.clone(), shards.to_vec()));
        deleted.truncate(MAX_TOPICS);
    }

    /// The shards of the first partitions of the deleted topic with this name; at most `count`.
    pub(super) fn get(&self, name: &TopicName, count: i32) -> Vec<u32> {
        let deleted = self.0.lock();
        let found = deleted.iter().find(|(at, other, _)| other == name && at.elapsed() < KEEP_TIME);
        found.into_iter().flat_map(|(.., shards)| shards).take(count.unsigned_abs() as usize).copied().collect()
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
