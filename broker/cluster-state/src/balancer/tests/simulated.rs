//! A cluster for the balancer: brokers come and go, shards are spread by their number, and loads are noisy.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;

use crate::balancer::history::LoadHistory;
use crate::balancer::limits::LOAD_POLL_INTERVAL;
use crate::balancer::*;

pub(super) const MIB: f64 = (1 << 20) as f64;

pub(super) struct Setup<'a> {
    pub(super) seed: u64,
    /// One broker for each letter, which is its zone.
    pub(super) zones: &'a str,
    pub(super) shards: u32,
}

pub(super) struct SimulatedCluster {
    pub(super) cluster: Cluster,
    pub(super) balancer: Balancer,
    pub(super) random: StdRng,
    /// Mean bytes per second of each partition, in the order of the cluster's list.
    pub(super) rates: Vec<f64>,
    pub(super) batch_bytes: f64,
    /// Each report is off by up to this share.
    pub(super) noise: f64,
    pub(super) silent: Option<BrokerId>,
    pub(super) is_automatic: bool,
    /// All moves so far.
    pub(super) moves: Vec<Move>,
    positions: BTreeMap<PartitionKey, usize>,
}

fn load(bytes: f64, batch_bytes: f64) -> Load {
    Load { bytes_in: bytes / 2.0, bytes_out: bytes / 2.0, writes: bytes / 2.0 / batch_bytes }
}

impl SimulatedCluster {
    pub(super) fn new(Setup { seed, zones, shards }: Setup<'_>) -> Self {
        let mut simulated = Self {
            cluster: Cluster { shards, ..Cluster::default() },
            balancer: Balancer::new(BalancerTiming::scaled(1.0)),
            random: lockgate_seed::rng(seed),
            rates: Vec::new(),
            batch_bytes: 2_048.0,
            noise: 0.0,
            silent: None,
            is_automatic: true,
            moves: Vec::new(),
            positions: BTreeMap::new(),
        };
        simulated.join(zones);
        simulated.settle();
        simulated
    }

    pub(super) fn join(&mut self, zones: &str) {
        for zone in zones.chars() {
            let id = self.cluster.brokers.last().map_or(0, |broker| broker.id + 1);
            let incarnation = self.random.random();
            let zone = zone.to_string().into();
            self.cluster.brokers.push(Broker { id, incarnation, zone, draining: false });
        }
        self.cluster.shards_are_balanced = false;
    }

    pub(super) fn leave(&mut self, id: BrokerId) {
        self.cluster.brokers.retain(|broker| broker.id != id);
        self.cluster.owners.retain(|_, owner| *owner != id);
    }

    /// Spreads the shards by their number, not by their content, and finishes the moves.
    pub(super) fn settle(&mut self) {
        let mut held: BTreeMap<_, Vec<_>> =
            self.cluster.brokers_accepting_shards().map(|broker| (broker.id, Vec::new())).collect();
        let mut free = Vec::new();
        for shard in 1..=self.cluster.shards {
            self.cluster.owners.get(&shard).and_then(|owner| held.get_mut(owner)).unwrap_or(&mut free).push(shard);
        }
        loop {
            let fewest = held.values().map(Vec::len).min().expect("a broker");
            let surplus = || {
                held.values_mut().max_by_key(|shards| shards.len()).filter(|shards| shards.len() > fewest + 1)?.pop()
            };
            let Some(shard) = free.pop().or_else(surplus) else { break };
            let mut emptiest: Vec<_> = held.values_mut().filter(|shards| shards.len() == fewest).collect();
            let chosen = self.random.random_range(0..emptiest.len());
            emptiest[chosen].push(shard);
        }
        self.cluster.owners = held.iter().flat_map(|(id, shards)| shards.iter().map(|shard| (*shard, *id))).collect();
        self.cluster.shards_are_balanced = true;
        self.cluster.moves_in_progress = 0;
    }

    /// Creates a topic whose partitions are placed as in a cluster with balancing.
    pub(super) fn create_topic(&mut self, rates: &[f64]) -> u128 {
        let mut counts: BTreeMap<ShardId, u64> = BTreeMap::new();
        for partition in &self.cluster.partitions {
            *counts.entry(partition.shard).or_default() += 1;
        }
        let owned = |(&shard, &owner)| {
            let partitions = counts.get(&shard).copied().unwrap_or(0);
            OwnedShard { shard, owner, zone: self.zone_of(owner), partitions }
        };
        let shards: Vec<_> = self.cluster.owners.iter().map(owned).collect();
        let shards = place_partitions(&shards, &[], rates.len()).expect("there are shards");
        self.create_topic_in(&shards, rates)
    }

    /// A topic whose partitions take turns in these shards.
    pub(super) fn create_topic_in(&mut self, shards: &[ShardId], rates: &[f64]) -> u128 {
        let topic = self.cluster.partitions.last().map_or(0, |partition| partition.key.topic + 1);
        for ((index, &shard), &rate) in (0..).zip(shards.iter().cycle()).zip(rates) {
            let key = PartitionKey { topic, index };
            self.positions.insert(key, self.rates.len());
            self.cluster.partitions.push(Partition { key, shard, is_pinned: false });
            self.rates.push(rate);
        }
        topic
    }

    /// Runs the controller's loop. Each change in the cluster takes one interval.
    pub(super) fn run(&mut self, seconds: u64) {
        for _ in 0..seconds / LOAD_POLL_INTERVAL.as_secs() {
            self.step();
            self.settle();
        }
    }

    /// One poll and one decision.
    pub(super) fn step(&mut self) -> Decision {
        let mut reports: LoadReports = self.cluster.brokers.iter().map(|broker| (broker.id, Vec::new())).collect();
        for (partition, rate) in self.cluster.partitions.iter().zip(&self.rates).filter(|(_, rate)| **rate > 0.0) {
            let Some(report) = self.cluster.owners.get(&partition.shard).and_then(|owner| reports.get_mut(owner))
            else {
                continue;
            };
            let rate = rate * (1.0 + self.noise * self.random.random_range(-1.0..=1.0));
            report.push((partition.key, load(rate, self.batch_bytes)));
        }
        reports.retain(|id, _| Some(*id) != self.silent);
        self.balancer.record(&self.cluster, LOAD_POLL_INTERVAL, &reports);
        let decision = self.balancer.decide(&self.cluster, self.is_automatic);
        match &decision {
            Decision::Wait(_) => {}
            Decision::AddShards(count) => self.cluster.shards += count,
            Decision::Move { moves, .. } => {
                self.apply(moves);
                self.cluster.moves_in_progress = moves.len();
            }
        }
        decision
    }

    pub(super) fn apply(&mut self, moves: &[Move]) {
        for planned in moves {
            let to = planned.to_shard.expect("a move that is started has a shard");
            let partition = &mut self.cluster.partitions[self.positions[&planned.partition]];
            assert!(
                !partition.is_pinned && partition.shard == planned.from_shard && partition.shard != to,
                "{planned:?}"
            );
            assert_eq!(self.cluster.owners[&to], planned.to_broker);
            partition.shard = to;
        }
        self.moves.extend(moves);
    }

    /// The loads without noise.
    pub(super) fn history(&self) -> LoadHistory {
        let loads = self
            .cluster
            .partitions
            .iter()
            .zip(&self.rates)
            .map(|(partition, rate)| (partition.key, load(*rate, self.batch_bytes)));
        let mut history = LoadHistory::default();
        history.add(LOAD_POLL_INTERVAL, LOAD_POLL_INTERVAL, loads.collect::<Vec<_>>().iter());
        history
    }

    fn zone_of(&self, id: BrokerId) -> &str {
        &self.cluster.brokers.iter().find(|broker| broker.id == id).expect("a registered broker").zone
    }

    /// The rates of each serving broker's partitions, of one topic or of all.
    fn rates_by_broker(&self, topic: Option<u128>) -> BTreeMap<BrokerId, Vec<f64>> {
        let mut rates: BTreeMap<_, Vec<_>> =
            self.cluster.brokers_accepting_shards().map(|broker| (broker.id, Vec::new())).collect();
        for (partition, rate) in self.cluster.partitions.iter().zip(&self.rates) {
            if topic.is_none_or(|topic| partition.key.topic == topic) {
                rates.entry(self.cluster.owners[&partition.shard]).or_default().push(*rate);
            }
        }
        rates
    }

    /// A topic's partitions by broker.
    pub(super) fn leaders(&self, topic: u128) -> Vec<usize> {
        self.rates_by_broker(Some(topic)).values().map(Vec::len).collect()
    }

    /// The largest difference between two zones in the number of a topic's partitions.
    pub(super) fn zone_difference(&self, topic: u128) -> usize {
        let mut counts: BTreeMap<_, usize> = BTreeMap::new();
        for (id, rates) in self.rates_by_broker(Some(topic)) {
            *counts.entry(self.zone_of(id)).or_default() += rates.len();
        }
        counts.values().max().expect("a zone") - counts.values().min().expect("a zone")
    }

    /// Shards with any traffic.
    pub(super) fn written_shards(&self) -> usize {
        let written = self.cluster.partitions.iter().zip(&self.rates).filter(|(_, rate)| **rate > 0.0);
        written.map(|(partition, _)| (partition.shard, ())).collect::<BTreeMap<_, _>>().len()
    }

    /// The brokers of these zones that have more than 1.2 times their mean, and than the mean plus their largest partition.
    pub(super) fn above_bound(&self, zones: &str) -> Vec<BrokerId> {
        let mut rates = self.rates_by_broker(None);
        rates.retain(|id, _| zones.contains(self.zone_of(*id)));
        let mean = rates.values().flatten().sum::<f64>() / rates.len() as f64;
        rates.retain(|_, rates| {
            let largest = rates.iter().copied().fold(0.0, f64::max);
            // The balancer rounds each partition to bytes.
            rates.iter().sum::<f64>() > (1.2 * mean).max(mean + largest) + rates.len() as f64
        });
        rates.into_keys().collect()
    }

    /// Runs for this time, in which nothing may move.
    pub(super) fn assert_stable(&mut self, time: Duration, context: &str) {
        let before = (self.moves.len(), self.cluster.shards);
        self.run(time.as_secs());
        assert_eq!((self.moves.len(), self.cluster.shards), before, "{context}: {:?}", &self.moves[before.0..]);
    }
}
