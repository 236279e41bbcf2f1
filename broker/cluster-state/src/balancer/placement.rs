//! The shards of new partitions: one shard of each broker, evenly over the zones and then over their brokers.
//!
//! Partition `p` goes to zone `p % zones` in every topic, because range assignors give equal numbers to one consumer.

use std::collections::{BTreeMap, BTreeSet};

use crate::balancer::{BrokerId, ShardId};

/// A shard whose owner accepts shards.
#[derive(Clone, Copy, Debug)]
pub struct OwnedShard<'a> {
    pub shard: ShardId,
    pub owner: BrokerId,
    pub zone: &'a str,
    /// The number of partitions in the shard, over all topics.
    pub partitions: u64,
}

/// A broker that can get new partitions.
struct Receiver {
    zone: usize,
    /// The number of partitions in the broker's fullest shard, and that shard, which gets the broker's new partitions.
    fullest: (u64, ShardId),
    /// The broker's partitions of this topic.
    of_topic: u64,
    /// The broker's partitions of all topics.
    partitions: u64,
}

/// How well a broker suits a new partition. The lowest rank wins, and earlier fields count more.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ReceiverRank {
    topic_partitions_in_zone: u64,
    is_outside_preferred_zone: bool,
    topic_partitions: u64,
    all_partitions: u64,
}

/// Chooses shards for `count` new partitions of a topic, whose existing ones are in `existing`. `None` without shards.
pub fn place_partitions(shards: &[OwnedShard<'_>], existing: &[ShardId], count: usize) -> Option<Vec<ShardId>> {
    let mut in_shard: BTreeMap<ShardId, u64> = BTreeMap::new();
    for shard in existing {
        *in_shard.entry(*shard).or_default() += 1;
    }

    let zone_at = zone_positions(shards.iter().map(|shard| shard.zone));
    let mut in_zone = vec![0; zone_at.len()];
    let mut receivers = BTreeMap::new();
    for shard in shards {
        let zone = zone_at[shard.zone];
        let of_topic = in_shard.get(&shard.shard).copied().unwrap_or(0);
        let receiver = Receiver { zone, fullest: (0, shard.shard), of_topic: 0, partitions: 0 };
        let receiver = receivers.entry(shard.owner).or_insert(receiver);
        receiver.fullest = receiver.fullest.max((shard.partitions, shard.shard));
        receiver.of_topic += of_topic;
        receiver.partitions += shard.partitions;
        in_zone[zone] += of_topic;
    }

    let zones = zone_at.len().max(1);
    let total = existing.len() + count;
    let remainder_start = total - total % zones;
    let mut placed = Vec::new();
    for index in existing.len()..total {
        // The last partitions, which are too few to give each zone one, prefer no zone. Otherwise the first zones would get
        // more of every topic.
        let preferred_zone = if index < remainder_start { Some(index % zones) } else { None };
        let receiver = receivers.values_mut().min_by_key(|receiver| ReceiverRank {
            topic_partitions_in_zone: in_zone[receiver.zone],
            is_outside_preferred_zone: Some(receiver.zone) != preferred_zone,
            topic_partitions: receiver.of_topic,
            all_partitions: receiver.partitions,
        })?;

        receiver.of_topic += 1;
        receiver.partitions += 1;
        in_zone[receiver.zone] += 1;
        let (_, shard) = receiver.fullest;
        placed.push(shard);
    }
    Some(placed)
}

/// Numbers the zones in the order of their names.
pub(crate) fn zone_positions<'a>(names: impl Iterator<Item = &'a str>) -> BTreeMap<&'a str, usize> {
    names.collect::<BTreeSet<_>>().into_iter().zip(0..).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Places partitions, and returns how many each shard gets. `shards`: owner, zone and partitions of the shards from 1 on.
    fn placed(shards: &[(BrokerId, &str, u64)], existing: &[ShardId], count: usize) -> Vec<usize> {
        let shards: Vec<_> = (1..)
            .zip(shards)
            .map(|(shard, &(owner, zone, partitions))| OwnedShard { shard, owner, zone, partitions })
            .collect();
        let placed = place_partitions(&shards, existing, count).expect("there are shards");
        shards.iter().map(|shard| placed.iter().filter(|placed| **placed == shard.shard).count()).collect()
    }

    #[test]
    fn three_brokers_get_a_third_each_in_their_fullest_shard() {
        assert_eq!(placed(&[(0, "", 25), (1, "", 25), (2, "", 26), (2, "", 25)], &[], 24), [8, 8, 8, 0]);
        assert_eq!(placed(&[(0, "a", 0), (1, "b", 0), (2, "c", 0), (2, "c", 0)], &[], 24), [8, 8, 0, 8]);
    }

    #[test]
    fn zones_come_before_brokers() {
        assert_eq!(placed(&[(0, "a", 0), (1, "a", 0), (2, "b", 0), (3, "c", 0)], &[], 24), [4, 4, 8, 8]);
    }

    #[test]
    fn partition_number_decides_the_zone_except_for_the_remainder() {
        let shards = [(1, "c", 0), (2, "a", 70), (3, "b", 9)].map(|(shard, zone, partitions)| OwnedShard {
            shard,
            owner: shard as BrokerId,
            zone,
            partitions,
        });
        assert_eq!(place_partitions(&shards, &[], 7), Some(vec![2, 3, 1, 2, 3, 1, 1]));
        assert_eq!(place_partitions(&shards, &[2, 3, 1], 3), Some(vec![2, 3, 1]));
    }

    #[test]
    fn more_partitions_fill_the_gaps_of_their_topic() {
        let shards = [(0, "a", 2), (1, "b", 90), (2, "c", 1), (2, "c", 1)];
        assert_eq!(placed(&shards, &[1, 1, 3, 4], 2), [0, 2, 0, 0]);
    }

    #[test]
    fn small_topic_goes_to_the_broker_with_the_fewest_partitions() {
        assert_eq!(placed(&[(0, "a", 5), (1, "b", 4), (2, "c", 3), (2, "c", 3)], &[], 1), [0, 1, 0, 0]);
        assert_eq!(place_partitions(&[], &[], 1), None);
    }
}
