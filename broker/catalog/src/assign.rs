//! The choice of shards for new partitions.

use std::collections::{BTreeMap, BTreeSet};

use super::CatalogImage;

/// A shard that may get the next partition. Candidates are ordered by their fields, and the lowest one is preferred.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    partitions_of_topic: usize,
    all_partitions: i64,
    shard: u32,
}

impl CatalogImage {
    /// Chooses a shard for each of `count` new partitions of a topic. It prefers the shards with the fewest partitions of this
    /// topic, and among those the one with the fewest partitions of all topics.
    ///
    /// A single broker has no shards, so its result is empty.
    pub fn assign_shards(&self, shards_of_existing_partitions: &[u32], count: i32) -> Vec<u32> {
        let mut topic_partitions_by_shard: BTreeMap<u32, usize> = BTreeMap::new();
        for shard in shards_of_existing_partitions {
            *topic_partitions_by_shard.entry(*shard).or_default() += 1;
        }

        let mut candidates: BTreeSet<_> = (1..=self.data_shards)
            .map(|shard| Candidate {
                partitions_of_topic: topic_partitions_by_shard.get(&shard).copied().unwrap_or(0),
                all_partitions: self.shard_loads.get(&shard).copied().unwrap_or(0),
                shard,
            })
            .collect();

        let mut chosen_shards = Vec::new();
        for _ in 0..count {
            let Some(mut best) = candidates.pop_first() else { break };
            chosen_shards.push(best.shard);
            best.partitions_of_topic += 1;
            best.all_partitions += 1;
            candidates.insert(best);
        }
        chosen_shards
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::CatalogRecord;
    use crate::shards::tests::topic;

    #[test]
    fn assign_shards_spreads_partitions() {
        let mut image = CatalogImage::default();
        assert!(image.assign_shards(&[], 3).is_empty());
        image.apply(&CatalogRecord::DataShards { count: 4 });
        image.apply(&CatalogRecord::DataShards { count: 2 });
        assert_eq!(image.assign_shards(&[], 6), [1, 2, 3, 4, 1, 2], "the number of shards never decreases");
        image.apply(&CatalogRecord::Topic(topic(1, &[1, 2])));
        assert_eq!(image.assign_shards(&[], 3), [3, 4, 1], "shards with the fewest partitions come first");
        assert_eq!(image.assign_shards(&[1, 2], 3), [3, 4, 1], "new partitions of a topic go to shards without it");
        image.apply(&CatalogRecord::Topic(topic(2, &[3, 4, 1])));
        assert_eq!(image.assign_shards(&[3, 4, 1], 2), [2, 3]);
        image.apply(&CatalogRecord::DataShards { count: 5 });
        assert_eq!(image.assign_shards(&[], 1), [5], "a new shard comes first");
    }
}
