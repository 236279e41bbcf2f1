//! The choice of shards for new partitions.

use std::collections::{BTreeMap, BTreeSet};

use super::CatalogImage;

impl CatalogImage {
    /// Chooses shards for `count` new partitions of a topic, whose existing ones are in `existing`. It prefers shards
    /// with the fewest partitions of the topic, then those with the fewest of all topics. Empty with a single broker.
    pub fn assign_shards(&self, existing: &[u32], count: i32) -> Vec<u32> {
        let mut own: BTreeMap<u32, usize> = BTreeMap::new();
        for shard in existing {
            *own.entry(*shard).or_default() += 1;
        }
        let of = |shard: u32| {
            let load = self.shard_loads.get(&shard).copied().unwrap_or(0);
            (own.get(&shard).copied().unwrap_or(0), load, shard)
        };
        // The set is ordered by preference: the first shard gets the next partition.
        let mut shards: BTreeSet<(usize, i64, u32)> = (1..=self.data_shards).map(of).collect();
        let mut next = || {
            let (own, load, shard) = shards.pop_first()?;
            shards.insert((own + 1, load + 1, shard));
            Some(shard)
        };
        (0..count).map_while(|_| next()).collect()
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
