//! Power cuts and long partitions, each with at most one bad disk. No operator helps, and no record may be lost.

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};

use super::super::ShardId;
use super::cluster::{ScenarioAction, Setup, SimulatedCluster};
use super::disk::Disk;
use super::journal::Takeover;
use super::mutation::Mutation;
use super::{RECOVERY_MS, number};

const WORK_MS: u64 = 10;
/// Time between rounds of work while a partition lasts (ms). More load would only slow the simulation down.
const SPARSE_WORK_MS: u64 = 500;

#[derive(Clone, Copy, Debug)]
enum Outage {
    PowerCut,
    PowerCutWithoutBucket,
    PowerCutDuringMemberChange,
    PowerCutDuringRecovery,
    /// Two brokers are cut off for minutes, and a third restarts.
    LongPartition,
}

const OUTAGES: [Outage; 5] = [
    Outage::PowerCut,
    Outage::PowerCutWithoutBucket,
    Outage::PowerCutDuringMemberChange,
    Outage::PowerCutDuringRecovery,
    Outage::LongPartition,
];

/// The content with which a machine returns from an outage.
struct BadDisk {
    host: usize,
    disk: Disk,
}

/// Two outages of a cluster with 3 to 5 brokers.
pub(super) fn outages(seed: u64, mutation: Option<Mutation>) -> Result<(), String> {
    let mut random = StdRng::seed_from_u64(seed ^ 0xd15c);
    let hosts = *[3, 3, 3, 4, 5].choose(&mut random).expect("not empty");
    let mut cluster =
        SimulatedCluster::with_mutation(Setup { seed, brokers: hosts, shards: random.random_range(1..=4) }, mutation);
    cluster.journal = true;
    cluster.conditions.work_ms = WORK_MS;
    for host in &mut cluster.hosts {
        host.longest_flush_ms = random.random_range(1..50);
    }

    // Consecutive seeds begin with all kinds in turn.
    let first = OUTAGES[seed as usize % OUTAGES.len()];
    let second = *OUTAGES.choose(&mut random).expect("not empty");
    for outage in [first, second] {
        survive(&mut cluster, outage).map_err(|what| format!("{outage:?}: {what}"))?;
    }
    check_records(&mut cluster)
}

fn survive(cluster: &mut SimulatedCluster, outage: Outage) -> Result<(), String> {
    wait_for_three_copies(cluster)?;
    let rows_of_two = cluster.rows_of_two;
    let bad_disk = prepare_bad_disk(cluster);

    match outage {
        Outage::PowerCut => cut_power(cluster, bad_disk, rows_of_two),
        Outage::PowerCutWithoutBucket => {
            let bucket = cluster.bucket_index();
            for is_disconnected_from in &mut cluster.disconnected[..bucket] {
                is_disconnected_from[bucket] = true;
            }
            run_up_to(cluster, 4_000);
            cut_power(cluster, bad_disk, rows_of_two);
        }
        Outage::PowerCutDuringMemberChange => {
            begin_member_change(cluster)?;
            run_up_to(cluster, 80);
            cut_power(cluster, bad_disk, rows_of_two);
        }
        Outage::PowerCutDuringRecovery => {
            cut_power(cluster, bad_disk, rows_of_two);
            run_until_moment(cluster, "a recovery", |cluster| {
                // A shard that was just being moved has no row, and needs no recovery.
                let has_no_rows = cluster.bucket.shards.values().all(|stored| stored.members.is_none());
                let mut takeovers = cluster.hosts.iter().flat_map(|host| host.takeovers.values());
                has_no_rows || takeovers.any(Takeover::is_writing)
            })?;
            run_up_to(cluster, 80);
            // A second bad disk would be one too many for the shards that are not recovered yet.
            cut_power(cluster, None, rows_of_two);
        }
        Outage::LongPartition => partition(cluster, bad_disk),
    }
    recover(cluster)
}

/// Chooses an empty disk, a stale one or none, and lets the cluster write on.
fn prepare_bad_disk(cluster: &mut SimulatedCluster) -> Option<BadDisk> {
    run_up_to(cluster, 1_000);
    let host = cluster.random.random_range(0..cluster.hosts.len());
    let bad_disk = match cluster.random.random_range(0..5) {
        0 => None,
        1 | 2 => Some(BadDisk { host, disk: Disk::default() }),
        _ => Some(BadDisk { host, disk: cluster.hosts[host].disk.clone() }),
    };
    run_up_to(cluster, 2_000);
    bad_disk
}

/// Ends all machines at once, and starts them within some seconds. `rows_of_two` is the cluster's count from the time when
/// all rows had three members.
fn cut_power(cluster: &mut SimulatedCluster, bad_disk: Option<BadDisk>, rows_of_two: usize) {
    cluster.clear_schedule();
    cluster.perform(ScenarioAction::PowerCut);
    reconnect_all(cluster);

    // A row of two needs both logs, so only an operator could help if one were missing.
    if let Some(BadDisk { host, disk }) = bad_disk
        && (cluster.rows_of_two == rows_of_two || disk.has_log(cluster.hosts[host].incarnation()))
    {
        cluster.hosts[host].disk = disk;
    }

    for host in 0..cluster.hosts.len() {
        let after = cluster.random.random_range(100..8_000);
        cluster.schedule(after, ScenarioAction::Start(host));
    }
}

/// Takes a member of shard 1 away, and runs until an owner has written a row that is not durable yet.
fn begin_member_change(cluster: &mut SimulatedCluster) -> Result<(), String> {
    // The shard has no row while it is moved for balance.
    run_until_moment(cluster, "a row", |cluster| cluster.bucket.shards[&1].members.is_some())?;
    let row = cluster.bucket.shard(1).members.clone().expect("it has been written");
    let member = row.members.choose(&mut cluster.random).expect("not empty");
    let host = cluster.hosts.iter().position(|host| host.address == member.address).expect("it has a host");
    let is_restarted = cluster.random.random();
    if is_restarted {
        cluster.perform(ScenarioAction::Kill(host));
        cluster.perform(ScenarioAction::Start(host));
    } else {
        cluster.perform(ScenarioAction::Drain(host));
    }

    // In a cluster of three, a first change removes the restarted member, and a later one names its successor.
    let awaits_successor = is_restarted && cluster.hosts.len() == 3 && cluster.random.random();
    let successor = cluster.hosts[host].incarnation();
    run_until_moment(cluster, "a change of members", |cluster| {
        let mut handles = cluster.hosts.iter().flat_map(|host| host.handles.values());
        handles.any(|handle| {
            !handle.journal.may_change() && (!awaits_successor || handle.newest_members.contains(&successor))
        })
    })
}

fn partition(cluster: &mut SimulatedCluster, bad_disk: Option<BadDisk>) {
    let bucket = cluster.bucket_index();
    let restarted = bad_disk.as_ref().map_or(0, |bad_disk| bad_disk.host);
    let mut others: Vec<_> = (0..bucket).filter(|host| *host != restarted).collect();
    others.shuffle(&mut cluster.random);

    // The two may still reach each other, and the bucket.
    let cut_off = &others[..2];
    let reach_each_other = cluster.random.random();
    let reach_bucket = cluster.random.random_bool(0.25);
    for &host in cut_off {
        for peer in (0..=bucket).filter(|peer| *peer != host) {
            let is_reached = if peer == bucket { reach_bucket } else { reach_each_other && cut_off.contains(&peer) };
            cluster.disconnected[host][peer] = !is_reached;
            cluster.disconnected[peer][host] = !is_reached;
        }
    }

    // The restart comes before or after the third broker has tried to take the shards over.
    let longest_ms = if cluster.random.random() { 1_000 } else { 15_000 };
    run_up_to(cluster, longest_ms);
    cluster.perform(ScenarioAction::Vanish(restarted));
    if let Some(BadDisk { host, disk }) = bad_disk {
        cluster.hosts[host].disk = disk;
    }
    cluster.schedule(1_000, ScenarioAction::Start(restarted));

    cluster.conditions.work_ms = SPARSE_WORK_MS;
    let duration_ms = cluster.random.random_range(150_000..600_000);
    cluster.run_for(duration_ms);
    cluster.conditions.work_ms = WORK_MS;
    reconnect_all(cluster);
}

fn reconnect_all(cluster: &mut SimulatedCluster) {
    for connections in &mut cluster.disconnected {
        connections.fill(false);
    }
}

fn run_up_to(cluster: &mut SimulatedCluster, longest_ms: u64) {
    let duration_ms = cluster.random.random_range(0..longest_ms);
    cluster.run_for(duration_ms);
}

/// Runs until a state that may last for only a few milliseconds.
pub(super) fn run_until_moment(
    cluster: &mut SimulatedCluster,
    what: &str,
    has_come: impl Fn(&SimulatedCluster) -> bool,
) -> Result<(), String> {
    let limit = cluster.time + RECOVERY_MS;
    while !has_come(cluster) {
        if cluster.time > limit {
            cluster.check(Err(format!("timed out waiting for {what}")));
        }
        if let Some(failure) = &cluster.failure {
            return Err(failure.clone());
        }
        cluster.run_for(2);
    }
    Ok(())
}

/// Runs until all shards are served, and three running members acknowledge the writes of each.
pub(super) fn wait_for_three_copies(cluster: &mut SimulatedCluster) -> Result<(), String> {
    let is_reached = cluster.run(cluster.time + RECOVERY_MS, |cluster| {
        (1..=cluster.data_shards).all(|shard| has_three_copies(cluster, shard)) && cluster.health_problem().is_none()
    });
    if !is_reached {
        cluster.check(Err("timed out waiting for three copies".to_owned()));
    }
    cluster.failure.clone().map_or(Ok(()), Err)
}

fn has_three_copies(cluster: &SimulatedCluster, shard: ShardId) -> bool {
    let mut handles = cluster.hosts.iter().filter_map(|host| host.handles.get(&shard));
    let Some(handle) = handles.find(|handle| handle.journal.acknowledges()) else { return false };
    let running_members = handle.journal.followers().filter(|(member, _)| {
        cluster.hosts.iter().any(|host| host.is_running() && host.incarnation() == member.incarnation)
    });
    running_members.count() == 3
}

/// Runs until the planned starts are over, and the cluster is healthy.
pub(super) fn recover(cluster: &mut SimulatedCluster) -> Result<(), String> {
    let began = cluster.time;
    if !cluster.run(began + RECOVERY_MS, |cluster| cluster.time > began + 8_000 && cluster.health_problem().is_none()) {
        let what = cluster.health_problem();
        cluster.check(Err(format!("not healthy after {RECOVERY_MS} ms: {what:?}")));
    }
    cluster.failure.clone().map_or(Ok(()), Err)
}

/// Lets the bucket catch up with the journals, and checks that it has all acknowledged records.
pub(super) fn check_records(cluster: &mut SimulatedCluster) -> Result<(), String> {
    cluster.conditions.produces = false;
    cluster.run_for(3_000);
    cluster.conditions.produces = true;

    let logs = cluster.checker.logs(&cluster.bucket);
    cluster.check(logs);
    cluster.failure.clone().map_or(Ok(()), Err)
}

/// `LOCKGATE_LONGER` multiplies the number of seeds. `LOCKGATE_SEED` is the first seed.
#[test]
fn power_cuts_and_long_partitions_lose_no_acknowledged_record() {
    let first = lockgate_seed::seed();
    for seed in first..first + 50 * number("LOCKGATE_LONGER", 1) {
        assert_eq!(outages(seed, None), Ok(()), "seed {seed}");
    }
}

#[test]
fn logs_of_earlier_processes_are_removed_after_a_power_cut() {
    let mut cluster = SimulatedCluster::new(Setup { seed: 0, brokers: 3, shards: 2 });
    cluster.journal = true;
    assert_eq!(survive(&mut cluster, Outage::PowerCut), Ok(()));
    assert!(cluster.hosts.iter().any(|host| host.disk.has_earlier_logs()));

    let are_removed = |cluster: &mut SimulatedCluster| cluster.hosts.iter().all(|host| !host.disk.has_earlier_logs());
    assert!(cluster.run(cluster.time + RECOVERY_MS, are_removed), "{:?}", cluster.failure);
}
