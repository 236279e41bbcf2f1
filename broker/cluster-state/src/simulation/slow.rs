//! A bucket that is slow, or whose latency changes at any time, and reads that wait for late leases.

use std::collections::BTreeMap;

use rand::RngExt as _;

use super::super::{CATALOG_SHARD, ClockReading, Epoch, Event, LATE_LEASE_MS, ShardId};
use super::cluster::{ScenarioAction, Setup, SimulatedCluster};
use super::failover::{follower, start_stable};
use super::scenarios::{assert_invariants, controller, epochs, shards_of};
use super::{FAULTS_MS, RECOVERY_MS, number};

const STEP_MS: u64 = 20;
/// Requests in a row between the fence and the end of an opening.
const REPLAY_REQUESTS: u64 = 25;

/// A read without a lease, and what had happened when it arrived.
struct WaitingRead {
    process_number: u64,
    arrived: ClockReading,
    deadline: u64,
    served: Epoch,
    known: u64,
}

struct SlowCluster {
    cluster: SimulatedCluster,
    waiting: BTreeMap<(usize, (ShardId, Epoch)), WaitingRead>,
    late_reads: u64,
    /// A mutation: reads are answered while leases arrive late, whatever they cover.
    skips_wait: bool,
}

impl SlowCluster {
    fn new(cluster: SimulatedCluster) -> Self {
        Self { cluster, waiting: BTreeMap::new(), late_reads: 0, skips_wait: false }
    }

    fn set_latency(&mut self, ms: u64) {
        // Requests take between this and twice as long.
        self.cluster.conditions.bucket_ms = ms * 2 / 3;
        self.cluster.conditions.replay_ms = (REPLAY_REQUESTS * ms, REPLAY_REQUESTS * ms);
    }

    fn step(&mut self) {
        self.cluster.run_for(STEP_MS);
        for index in 0..self.cluster.hosts.len() {
            if !self.cluster.hosts[index].is_running() {
                continue;
            }
            // Each broker measures the latency at its own time.
            if self.cluster.random.random_ratio(1, 50) {
                self.cluster.event(index, Event::BucketLatency { ms: self.cluster.conditions.bucket_ms * 3 / 2 });
            }
            self.read(index);
        }
    }

    /// Answers the reads that late leases cover, and lets the next ones arrive.
    fn read(&mut self, index: usize) {
        let cluster = &mut self.cluster;
        let now = cluster.now(index);
        let process_number = cluster.hosts[index].process_number;
        let leases: Vec<_> = cluster.hosts[index].node.iter().flat_map(|node| node.late_leases()).collect();
        self.waiting.retain(|(host, _), read| {
            *host != index || (read.process_number == process_number && cluster.time < read.deadline)
        });
        for ((shard, epoch), late) in leases {
            let checker = &mut cluster.checker;
            let host = &cluster.hosts[index];
            let (served, known, shown) = match shard {
                CATALOG_SHARD => (0, checker.settled, host.applied),
                _ => (
                    checker.served[&shard],
                    checker.known.get(&shard).map_or(0, |end| *end as u64),
                    host.handles[&shard].high_watermark as u64,
                ),
            };
            let new =
                WaitingRead { process_number, arrived: now, deadline: cluster.time + LATE_LEASE_MS, served, known };
            let read = self.waiting.entry((index, (shard, epoch))).or_insert(new);
            if !late.covers(read.arrived) && !self.skips_wait {
                continue;
            }
            checker.last_read.insert(shard, cluster.time);
            if epoch < read.served || shown < read.known {
                cluster
                    .check(Err(format!("stale read after a late lease: host {index}, shard {shard}, epoch {epoch}")));
            }
            self.waiting.remove(&(index, (shard, epoch)));
            self.late_reads += 1;
        }
    }

    /// Runs for `wait_ms`, and then until all data shards are written and read. False if that takes `limit_ms`.
    fn serves_after(&mut self, wait_ms: u64, limit_ms: u64) -> bool {
        let began = self.cluster.time + wait_ms;
        (0..(wait_ms + limit_ms) / STEP_MS).any(|_| {
            self.step();
            let checker = &self.cluster.checker;
            (1..=self.cluster.data_shards)
                .all(|shard| checker.last_read[&shard].min(checker.last_write[&shard]) > began)
        })
    }
}

#[test]
fn controller_is_replaced_once_however_long_listings_take() {
    for seed in 0..6 {
        let listing_ms = [4_000, 7_000, 40_000][seed as usize % 3];
        let mut slow = SlowCluster::new(start_stable(seed, 3));
        slow.cluster.conditions.work_ms = 200;
        slow.cluster.conditions.listing_ms = listing_ms;
        slow.cluster.conditions.replay_ms = (4 * listing_ms, 4 * listing_ms);
        let mut expected = epochs(&slow.cluster);
        let catalog_epoch = slow.cluster.bucket.shard(0).epoch;

        let failed = controller(&slow.cluster);
        for shard in shards_of(&slow.cluster, failed) {
            expected[shard as usize - 1] += 1;
        }
        slow.cluster.schedule(0, ScenarioAction::Kill(failed));
        assert!(slow.serves_after(1_000, 13 * listing_ms + 20_000), "seed {seed}: {:?}", slow.cluster.failure);
        assert_eq!(epochs(&slow.cluster), expected, "seed {seed}");
        assert_eq!(slow.cluster.bucket.shard(0).epoch, catalog_epoch + 1, "seed {seed}");
        assert_invariants(&mut slow.cluster, seed);
    }
}

#[test]
fn slow_bucket_moves_no_shard_and_a_failover_opens_each_once() {
    for seed in 0..12 {
        let latency_ms = [700, 1_200, 2_000][seed as usize % 3];
        let mut slow = SlowCluster::new(start_stable(seed, 3));
        slow.cluster.conditions.work_ms = 50;
        let mut expected = epochs(&slow.cluster);
        let catalog_epoch = slow.cluster.bucket.shard(0).epoch;
        slow.set_latency(latency_ms);
        assert!(slow.serves_after(30_000, 8_000), "seed {seed}: {:?}", slow.cluster.failure);

        let kills_controller = seed >= 6;
        let failed = if kills_controller { controller(&slow.cluster) } else { follower(&slow.cluster) };
        for shard in shards_of(&slow.cluster, failed) {
            expected[shard as usize - 1] += 1;
        }
        slow.cluster.schedule(0, ScenarioAction::Kill(failed));
        assert!(slow.serves_after(1_000, 90 * latency_ms), "seed {seed}: {:?}", slow.cluster.failure);
        assert_eq!(epochs(&slow.cluster), expected, "seed {seed}");
        assert_eq!(slow.cluster.bucket.shard(0).epoch, catalog_epoch + u64::from(kills_controller), "seed {seed}");
        slow.set_latency(45);
        assert!(slow.serves_after(5_000, 5_000));
        assert_invariants(&mut slow.cluster, seed);
    }
}

/// Random faults and latencies. Returns the number of reads after late leases.
fn run_with_changing_latency(seed: u64, skips_wait: bool) -> Result<u64, String> {
    let mut cluster = SimulatedCluster::new(Setup { seed, brokers: 3 + seed as usize % 3, shards: 3 });
    cluster.journal = seed % 2 == 1;
    cluster.run(40_000, |cluster| cluster.health_problem().is_none());
    cluster.plan_faults(1, FAULTS_MS);
    cluster.plan_suspicions(FAULTS_MS);
    let mut slow = SlowCluster::new(cluster);
    let steps_per_change = [1, 3, 10, 30, 100, 300, 1_000][seed as usize % 7];
    slow.skips_wait = skips_wait;
    for _ in 0..FAULTS_MS / STEP_MS {
        if slow.cluster.random.random_ratio(1, steps_per_change) {
            let ms = [6, 6, 45, 700, 1_200, 2_000, 4_000, 9_000][slow.cluster.random.random_range(0..8)];
            // Replays are short, so that openings overtake slow proofs.
            slow.cluster.conditions.bucket_ms = ms * 2 / 3;
            slow.cluster.conditions.replay_ms = (0, ms);
        }
        slow.step();
    }
    slow.cluster.clear_schedule();
    slow.cluster.schedule(0, ScenarioAction::Heal);
    let is_healthy = (0..RECOVERY_MS / STEP_MS).any(|step| {
        slow.step();
        // Slow requests are still on their way at first.
        step * STEP_MS > 20_000 && slow.cluster.health_problem().is_none()
    });
    let SlowCluster { mut cluster, late_reads, .. } = slow;
    cluster.conditions.produces = false;
    cluster.run_for(3_000);
    cluster.failure.take().map_or_else(|| cluster.checker.logs(&cluster.bucket), Err)?;
    if is_healthy { Ok(late_reads) } else { Err(format!("not healthy: {:?}", cluster.health_problem())) }
}

#[test]
fn random_faults_with_changing_latency_cause_no_stale_read() {
    let first = lockgate_seed::seed();
    let count = 35 * number("LOCKGATE_LONGER", 1);
    let run = |seed| run_with_changing_latency(seed, false).unwrap_or_else(|what| panic!("seed {seed}: {what}"));
    let late_reads: u64 = (first..first + count).map(run).sum();
    assert!(late_reads > 10 * count, "only {late_reads} reads waited for a lease");
}

/// A new controller moves a shard on while its owner settles, and the owner before still has a lease from its own proof.
#[test]
fn owner_that_stops_before_it_has_settled_leaves_the_wait_to_the_next() {
    assert_eq!(run_with_changing_latency(2_522_530_532, false).map(drop), Ok(()));
}

#[test]
fn checker_detects_reads_that_do_not_wait() {
    let is_stale = |seed| run_with_changing_latency(seed, true).is_err_and(|what| what.contains("after a late lease"));
    assert!((1..200).any(is_stale));
}
