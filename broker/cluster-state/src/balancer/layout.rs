//! The balancer's working copy of the cluster: which broker has each partition, and the resulting sums for brokers, zones
//! and topics. The steps of a plan move partitions in this copy.
//!
//! Brokers, zones, topics and partitions are identified by their positions in the lists of the [`Layout`].

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use crate::balancer::history::LoadHistory;
use crate::balancer::limits::{BUSY_WRITES, IDLE_LOAD, SIGNIFICANT_LOAD, SIGNIFICANT_PARTITIONS};
use crate::balancer::placement::zone_positions;
use crate::balancer::{BrokerId, Cluster, Load, Partition, Reason, ShardId};

/// A position in [`Layout::brokers`]. It is not the broker's id.
pub(crate) type BrokerPosition = usize;
pub(crate) type ZonePosition = usize;
pub(crate) type TopicPosition = usize;
/// A position in [`Layout::partitions`]. It is not the partition's index in its topic.
pub(crate) type PartitionPosition = usize;

#[derive(Clone)]
pub(crate) struct Layout {
    pub(crate) brokers: Vec<BrokerLoad>,
    pub(crate) zones: Vec<ZoneLoad>,
    /// Sorted by bytes, the largest topic first.
    pub(crate) topics: Vec<TopicLoad>,
    /// Sorted by weight, the heaviest partition first.
    pub(crate) partitions: Vec<PartitionLoad>,
    /// The loads of the shards before the plan.
    pub(crate) shards: BTreeMap<ShardId, ShardLoad>,
    /// No broker has a significant load.
    pub(crate) is_quiet: bool,
}

/// Whether a plan may add shards for brokers that have none.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum NewShards {
    Allowed,
    Forbidden,
}

#[derive(Clone)]
pub(crate) struct BrokerLoad {
    pub(crate) id: BrokerId,
    pub(crate) zone: ZonePosition,
    /// `None` until a shard is added. All partitions that move to the broker go into this
    /// one, because each busy shard costs requests to the bucket.
    pub(crate) receiving_shard: Option<ShardId>,
    pub(crate) weight: u64,
    pub(crate) partitions: usize,
}

#[derive(Clone, Default)]
pub(crate) struct ZoneLoad {
    /// The zone's brokers, the lightest first.
    pub(crate) brokers: BTreeSet<WeightedBroker>,
    pub(crate) weight: u64,
}

impl ZoneLoad {
    /// Sorts a broker in again after its weight has changed.
    fn reorder(&mut self, broker: BrokerPosition, old_weight: u64, new_weight: u64) {
        self.brokers.remove(&WeightedBroker { weight: old_weight, broker });
        self.brokers.insert(WeightedBroker { weight: new_weight, broker });
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WeightedBroker {
    weight: u64,
    pub(crate) broker: BrokerPosition,
}

#[derive(Clone)]
pub(crate) struct TopicLoad {
    pub(crate) partitions: Vec<PartitionPosition>,
    pub(crate) bytes: u64,
    pub(crate) partitions_by_zone: Vec<u32>,
}

#[derive(Clone)]
pub(crate) struct PartitionLoad {
    pub(crate) partition: Partition,
    pub(crate) topic: TopicPosition,
    pub(crate) bytes: u64,
    pub(crate) weight: u64,
    pub(crate) writes: f64,
    pub(crate) broker_before_plan: BrokerPosition,
    /// It changes with each planned move.
    pub(crate) broker: BrokerPosition,
    /// The reason of the first step that moved the partition; `None` if it has not moved.
    pub(crate) reason: Option<Reason>,
}

#[derive(Clone, Default)]
pub(crate) struct ShardLoad {
    pub(crate) owner: BrokerId,
    pub(crate) partitions: usize,
    pub(crate) writes: f64,
    pub(crate) has_pinned: bool,
}

impl ShardLoad {
    pub(crate) fn is_busy(&self) -> bool {
        self.writes >= BUSY_WRITES
    }

    fn receiving_rank(&self) -> ReceivingRank {
        ReceivingRank {
            is_busy: self.is_busy(),
            is_busy_and_pinned: self.is_busy() && self.has_pinned,
            partitions: self.partitions,
        }
    }

    fn add_partition(&mut self, partition: &Partition, load: &Load) {
        self.partitions += 1;
        self.writes += load.writes;
        self.has_pinned |= partition.is_pinned;
    }
}

/// How full a broker is, when partitions of one topic are placed. Values are compared field by field: the broker whose zone has
/// fewer partitions of the topic is emptier, and each later field only breaks a tie.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Fullness {
    topic_partitions_in_zone: u32,
    /// The broker's weight, or 0 if the topic is spread by count.
    weight: u64,
    topic_partitions: u32,
    all_partitions: usize,
}

/// How well a broker suits a moving partition. The lowest rank wins, and earlier fields count more.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct BrokerRank {
    is_outside_zone: bool,
    fullness: Fullness,
}

/// How well a shard suits to receive the partitions that move to its broker. The highest rank wins, and earlier fields
/// count more.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ReceivingRank {
    is_busy: bool,
    /// A busy shard with a pinned partition cannot be emptied, so it stays busy anyway.
    is_busy_and_pinned: bool,
    /// The shard with the most partitions is best kept, because it would take the most moves to empty.
    partitions: usize,
}

/// The recent loads of all partitions, and their sums.
struct Measurements {
    loads: Vec<(Partition, Load)>,
    shards: BTreeMap<ShardId, ShardLoad>,
    bytes_per_second_by_topic: HashMap<u128, u64>,
    has_many_partitions: bool,
    is_quiet: bool,
}

impl Measurements {
    fn new(cluster: &Cluster, history: &LoadHistory) -> Self {
        let mut shards: BTreeMap<_, _> = cluster
            .owners
            .iter()
            .map(|(shard, owner)| (*shard, ShardLoad { owner: *owner, ..ShardLoad::default() }))
            .collect();

        let mut broker_weight: BTreeMap<BrokerId, u64> = BTreeMap::new();
        let mut broker_partitions: BTreeMap<BrokerId, usize> = BTreeMap::new();
        let mut bytes_per_second_by_topic: HashMap<u128, u64> = HashMap::new();
        let mut loads = Vec::with_capacity(cluster.partitions.len());
        for partition in &cluster.partitions {
            let load = history.load(partition.key);
            let shard = shards.get_mut(&partition.shard).expect("every shard of a settled cluster has an owner");
            shard.add_partition(partition, &load);

            *broker_weight.entry(shard.owner).or_default() += load.weight();
            *broker_partitions.entry(shard.owner).or_default() += 1;
            *bytes_per_second_by_topic.entry(partition.key.topic).or_default() += load.bytes();
            loads.push((*partition, load));
        }

        let has_many_partitions = broker_partitions.values().any(|count| *count > SIGNIFICANT_PARTITIONS);
        let is_quiet = broker_weight.values().all(|weight| *weight <= SIGNIFICANT_LOAD);
        Self { loads, shards, bytes_per_second_by_topic, has_many_partitions, is_quiet }
    }
}

impl Layout {
    /// Builds the layout of a cluster in which every shard has an owner. Brokers without a shard take part only if new shards
    /// are allowed, and if another broker has a significant load or number of partitions.
    pub(crate) fn new(cluster: &Cluster, history: &LoadHistory, new_shards: NewShards) -> Self {
        let Measurements { mut loads, shards, bytes_per_second_by_topic, has_many_partitions, is_quiet } =
            Measurements::new(cluster, history);

        let needs_more_brokers = has_many_partitions || !is_quiet;
        let includes_brokers_without_shard = new_shards == NewShards::Allowed && needs_more_brokers;
        let (brokers, zones) = empty_brokers(cluster, &shards, includes_brokers_without_shard);
        let broker_positions: BTreeMap<_, _> =
            brokers.iter().enumerate().map(|(position, broker)| (broker.id, position)).collect();
        let (topics, topic_positions) = empty_topics(bytes_per_second_by_topic, zones.len());

        let mut layout = Self { brokers, zones, topics, partitions: Vec::with_capacity(loads.len()), shards, is_quiet };
        loads.sort_unstable_by_key(|(partition, load)| (Reverse(load.weight()), partition.key));
        for (partition, load) in loads {
            let topic = topic_positions[&partition.key.topic];
            let owner = layout.shards[&partition.shard].owner;
            let broker = broker_positions[&owner];
            layout.add_partition(partition, load, topic, broker);
        }
        layout
    }

    fn add_partition(&mut self, partition: Partition, load: Load, topic: TopicPosition, broker: BrokerPosition) {
        let position = self.partitions.len();
        self.partitions.push(PartitionLoad {
            partition,
            topic,
            bytes: load.bytes(),
            weight: load.weight(),
            writes: load.writes,
            broker_before_plan: broker,
            broker,
            reason: None,
        });
        self.topics[topic].partitions.push(position);
        self.put(position, broker);
    }

    /// Removes a partition from the sums, until it is [put](Self::put) somewhere.
    pub(crate) fn take(&mut self, position: PartitionPosition, reason: Reason) {
        let partition = &mut self.partitions[position];
        if partition.reason.is_none() {
            partition.reason = Some(reason);
        }
        let broker = &mut self.brokers[partition.broker];
        let zone = &mut self.zones[broker.zone];

        let old_weight = broker.weight;
        broker.weight -= partition.weight;
        broker.partitions -= 1;
        zone.reorder(partition.broker, old_weight, broker.weight);
        zone.weight -= partition.weight;
        self.topics[partition.topic].partitions_by_zone[broker.zone] -= 1;
    }

    /// Places a new or [taken](Self::take) partition on the broker `to`, and adds it to the sums.
    pub(crate) fn put(&mut self, position: PartitionPosition, to: BrokerPosition) {
        let partition = &mut self.partitions[position];
        partition.broker = to;
        let broker = &mut self.brokers[to];
        let zone = &mut self.zones[broker.zone];

        let old_weight = broker.weight;
        broker.weight += partition.weight;
        broker.partitions += 1;
        zone.reorder(to, old_weight, broker.weight);
        zone.weight += partition.weight;
        self.topics[partition.topic].partitions_by_zone[broker.zone] += 1;
    }

    pub(crate) fn relocate(&mut self, partition: PartitionPosition, to: BrokerPosition, reason: Reason) {
        self.take(partition, reason);
        self.put(partition, to);
    }

    /// The shard of a partition after the plan; `None` if its new broker has no shard yet.
    pub(crate) fn shard_of(&self, load: &PartitionLoad) -> Option<ShardId> {
        // A partition of a shard that is being emptied leaves that shard even if it stays on its broker.
        let is_shard_emptied = load.reason == Some(Reason::BusyShards);
        let stays_in_shard = load.broker == load.broker_before_plan && !is_shard_emptied;
        if stays_in_shard { Some(load.partition.shard) } else { self.brokers[load.broker].receiving_shard }
    }

    /// Whether a topic's partitions are spread by their number, because its bytes are too few to decide by.
    pub(crate) fn is_spread_by_count(&self, topic: TopicPosition) -> bool {
        self.is_quiet || self.topics[topic].bytes < IDLE_LOAD
    }

    /// How many of these partitions each broker has.
    pub(crate) fn count_by_broker<'a>(&self, partitions: impl IntoIterator<Item = &'a PartitionPosition>) -> Vec<u32> {
        let mut counts = vec![0; self.brokers.len()];
        for partition in partitions {
            counts[self.partitions[*partition].broker] += 1;
        }
        counts
    }

    /// The zone that the partition would get if it were created now: its index modulo the number of zones. Returns `None` if
    /// that zone already has its share of the topic's partitions.
    pub(crate) fn preferred_zone(&self, partition: PartitionPosition) -> Option<ZonePosition> {
        let load = &self.partitions[partition];
        let topic = &self.topics[load.topic];
        let zone = load.partition.key.index as usize % self.zones.len();
        let share = topic.partitions.len() / self.zones.len();
        if (topic.partitions_by_zone[zone] as usize) < share { Some(zone) } else { None }
    }

    /// The broker for another partition of a topic: the one with the lowest [`Fullness`], within `zone` if that is given.
    pub(crate) fn receiver(
        &self,
        topic: TopicPosition,
        zone: Option<ZonePosition>,
        topic_counts_by_broker: &[u32],
    ) -> BrokerPosition {
        let best = (0..self.brokers.len()).min_by_key(|broker| BrokerRank {
            is_outside_zone: zone.is_some_and(|zone| self.brokers[*broker].zone != zone),
            fullness: self.fullness(topic, *broker, topic_counts_by_broker),
        });
        best.expect("a partition has an owner")
    }

    /// Ranks a broker for a topic.
    pub(crate) fn fullness(
        &self,
        topic: TopicPosition,
        broker: BrokerPosition,
        topic_counts_by_broker: &[u32],
    ) -> Fullness {
        let load = &self.brokers[broker];
        Fullness {
            topic_partitions_in_zone: self.topics[topic].partitions_by_zone[load.zone],
            weight: if self.is_spread_by_count(topic) { 0 } else { load.weight },
            topic_partitions: topic_counts_by_broker[broker],
            all_partitions: load.partitions,
        }
    }
}

/// Chooses the receiving shard of each broker that has a shard. Among shards of equal rank, the highest number wins.
fn receiving_shards(shards: &BTreeMap<ShardId, ShardLoad>) -> BTreeMap<BrokerId, ShardId> {
    let mut shard_by_broker: BTreeMap<BrokerId, ShardId> = BTreeMap::new();
    for (&number, shard) in shards {
        let best_so_far = shard_by_broker.get(&shard.owner).map(|best_number| &shards[best_number]);
        if best_so_far.is_none_or(|best| shard.receiving_rank() >= best.receiving_rank()) {
            shard_by_broker.insert(shard.owner, number);
        }
    }
    shard_by_broker
}

/// Lists the topics, the largest first and without any partitions yet. Also returns the position of each topic id.
fn empty_topics(
    bytes_per_second_by_topic: HashMap<u128, u64>,
    zone_count: usize,
) -> (Vec<TopicLoad>, HashMap<u128, TopicPosition>) {
    let mut sorted_topics: Vec<_> = bytes_per_second_by_topic.into_iter().collect();
    sorted_topics.sort_unstable_by_key(|(id, bytes)| (Reverse(*bytes), *id));

    let mut topics = Vec::with_capacity(sorted_topics.len());
    let mut positions = HashMap::with_capacity(sorted_topics.len());
    for (id, bytes) in sorted_topics {
        positions.insert(id, topics.len());
        topics.push(TopicLoad { partitions: Vec::new(), bytes, partitions_by_zone: vec![0; zone_count] });
    }
    (topics, positions)
}

/// Lists the brokers that take part in the plan and their zones, without any partitions yet.
fn empty_brokers(
    cluster: &Cluster,
    shards: &BTreeMap<ShardId, ShardLoad>,
    includes_brokers_without_shard: bool,
) -> (Vec<BrokerLoad>, Vec<ZoneLoad>) {
    let shard_by_broker = receiving_shards(shards);
    let (mut participants, brokers_without_shard): (Vec<_>, Vec<_>) =
        cluster.brokers_accepting_shards().partition(|broker| shard_by_broker.contains_key(&broker.id));
    // Brokers without a shard come last. Among equals the first broker is chosen, so existing shards are used first.
    if includes_brokers_without_shard {
        participants.extend(brokers_without_shard);
    }

    let zone_by_name = zone_positions(participants.iter().map(|broker| &*broker.zone));
    let mut brokers = Vec::new();
    let mut zones = vec![ZoneLoad::default(); zone_by_name.len()];
    for (position, broker) in participants.iter().enumerate() {
        let zone = zone_by_name[&*broker.zone];
        zones[zone].brokers.insert(WeightedBroker { weight: 0, broker: position });
        let receiving_shard = shard_by_broker.get(&broker.id).copied();
        brokers.push(BrokerLoad { id: broker.id, zone, receiving_shard, weight: 0, partitions: 0 });
    }
    (brokers, zones)
}
