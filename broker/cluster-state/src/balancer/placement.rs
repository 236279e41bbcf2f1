//! Chooses the shards of new partitions.
//!
//! A topic is spread evenly over the zones, and then over their brokers. All new partitions of one broker go into the
//! same shard.
//!
//! Partition `p` prefers zone `p % zones` in every topic. Range assignors give the partitions with the same index to one
//! consumer, which then finds them all in one zone.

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

struct Receiver {
    zone: usize,
    /// It gets the broker's new partitions.
    fullest_shard: SizedShard,
    topic_partitions: u64,
    all_partitions: u64,
}

/// A shard with its number of partitions, which is compared first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct SizedShard {
    partitions: u64,
    shard: ShardId,
}

/// How well a broker suits a new partition. The lowest rank wins, and earlier fields count more.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ReceiverRank {
    topic_partitions_in_zone: u64,
    is_outside_preferred_zone: bool,
    topic_partitions: u64,
    all_partitions: u64,
}

/// Chooses a shard for each of `count` new partitions of a topic. Returns `None` if there is no shard to choose.
pub fn place_partitions(
    shards: &[OwnedShard<'_>],
    shards_of_existing_partitions: &[ShardId],
    count: usize,
) -> Option<Vec<ShardId>> {
    let mut topic_partitions_by_shard: BTreeMap<ShardId, u64> = BTreeMap::new();
    for shard in shards_of_existing_partitions {
        *topic_partitions_by_shard.entry(*shard).or_default() += 1;
    }

    let zone_by_name = zone_positions(shards.iter().map(|shard| shard.zone));
    let mut topic_partitions_by_zone = vec![0; zone_by_name.len()];
    let mut receivers = BTreeMap::new();
    for &OwnedShard { shard, owner, zone: zone_name, partitions } in shards {
        let zone = zone_by_name[zone_name];
        let topic_partitions = topic_partitions_by_shard.get(&shard).copied().unwrap_or(0);
        let sized_shard = SizedShard { partitions, shard };

        let receiver = receivers.entry(owner).or_insert(Receiver {
            zone,
            fullest_shard: sized_shard,
            topic_partitions: 0,
            all_partitions: 0,
        });
        receiver.fullest_shard = receiver.fullest_shard.max(sized_shard);
        receiver.topic_partitions += topic_partitions;
        receiver.all_partitions += partitions;
        topic_partitions_by_zone[zone] += topic_partitions;
    }

    let zone_count = zone_by_name.len().max(1);
    let partition_count = shards_of_existing_partitions.len() + count;
    let mut chosen_shards = Vec::new();
    for index in shards_of_existing_partitions.len()..partition_count {
        let preferred_zone = preferred_zone(index, partition_count, zone_count);
        let receiver = receivers.values_mut().min_by_key(|receiver| ReceiverRank {
            topic_partitions_in_zone: topic_partitions_by_zone[receiver.zone],
            is_outside_preferred_zone: Some(receiver.zone) != preferred_zone,
            topic_partitions: receiver.topic_partitions,
            all_partitions: receiver.all_partitions,
        })?;

        receiver.topic_partitions += 1;
        receiver.all_partitions += 1;
        topic_partitions_by_zone[receiver.zone] += 1;
        chosen_shards.push(receiver.fullest_shard.shard);
    }
    Some(chosen_shards)
}

/// The zone that the partition with this index prefers. The last partitions, which are too few to give each zone one, prefer
/// no zone. Otherwise the first zones would get more of every topic.
fn preferred_zone(index: usize, partition_count: usize, zone_count: usize) -> Option<usize> {
    let remainder_start = partition_count - partition_count % zone_count;
    if index < remainder_start { Some(index % zone_count) } else { None }
}

/// Numbers the zones in the order of their names.
pub(crate) fn zone_positions<'a>(names: impl Iterator<Item = &'a str>) -> BTreeMap<&'a str, usize> {
    let sorted_names: BTreeSet<_> = names.collect();
    sorted_names.into_iter().enumerate().map(|(position, name)| (name, position)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Places partitions, and returns how many each shard gets. `shards`: owner, zone and partitions of the shards from 1 on.
    fn placed(shards: &[(BrokerId, &str, u64)], shards_of_existing_partitions: &[ShardId], count: usize) -> Vec<usize> {
        let shards: Vec<_> = (1..)
            .zip(shards)
            .map(|(shard, &(owner, zone, partitions))| OwnedShard { shard, owner, zone, partitions })
            .collect();
        let placed = place_partitions(&shards, shards_of_existing_partitions, count).expect("there are shards");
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
