//! Runs real shards, with SlateDB, the sweep, loans and journals, on one paused thread and a faulty store in memory.
//!
//! A run has two parts. First [`client`]s write, read, trim, compact and move partitions, while the [`cluster`]'s owners crash
//! and pause, and the [`store`] is slow and loses responses. Then [`damage`] removes or corrupts objects in copies of the bucket.

mod client;
mod cluster;
mod damage;
mod journal;
mod process;
mod store;

use std::time::Duration;

use futures_util::future::join_all;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use tokio::time::sleep;

use self::client::Client;
use self::cluster::{Cluster, GARBAGE_AGE, SHARDS};
use self::store::SimulatedBucket;
use super::ShardReport;
use crate::tests::WITH_CHECKSUMS;

const FAULT_TIME: Duration = Duration::from_secs(30);
/// One seed of so many damages each object in turn; the others damage one.
const EXHAUSTIVE_SEEDS: u64 = 200;

/// Runs one seed, and returns a hash of all requests and their times.
async fn simulate(seed: u64) -> u64 {
    let mut random = StdRng::seed_from_u64(seed);
    let objects = SimulatedBucket::new(random.random());
    let cluster = Cluster::new(objects.clone());
    cluster.restart_with_journal().await.expect("a new bucket opens");
    let mut clients = join_all((0..3).map(|index| Client::create(&cluster, index, random.random()))).await;

    let check_after = random.random_range(Duration::ZERO..FAULT_TIME);
    objects.set_faulty(true);
    let faults = async {
        join_all(SHARDS.map(|shard| cluster.replace_owners(shard, random.random(), FAULT_TIME))).await;
        objects.set_faulty(false);
    };
    let check = async {
        sleep(check_after).await;
        // A check may fail on this store, but must not find damage.
        let reports = super::check(&damage::bucket_of(&objects), WITH_CHECKSUMS).await.unwrap_or_default();
        assert!(!reports.iter().any(ShardReport::is_damaged), "an intact bucket counts as damaged: {reports:?}");
    };
    tokio::join!(faults, check, join_all(clients.iter_mut().map(|client| client.run(&cluster, FAULT_TIME))));
    cluster.restart_without_journal().await.expect("an intact bucket opens");
    for client in &mut clients {
        client.finish(&cluster).await;
    }
    if random.random() {
        cluster.stop().await;
    }

    let intact = objects.copy();
    if random.random_ratio(1, 4) {
        cluster.restart_without_journal().await.expect("an intact bucket opens");
        join_all(clients.iter().map(|client| client.delete_records(&cluster))).await;
        sleep(4 * GARBAGE_AGE).await;
        assert_eq!(SHARDS.map(|shard| cluster.shard(shard).loan_usage().bytes), [0; 2], "loans are left");
        assert_eq!(
            objects.paths().iter().find(|path| path.as_ref().contains("/records/")),
            None,
            "a data object is left"
        );
    }
    cluster.crash();

    eprintln!("{}", process::DAMAGE_BEGINS);
    let mut cases = damage::cases(&intact).await;
    if seed % EXHAUSTIVE_SEEDS != 1 {
        cases = cases.sample(&mut random, 1).cloned().collect();
    }
    for case in cases {
        damage::check(case, intact.copy(), &cluster, &clients, &mut random).await;
    }
    objects.trace()
}

/// `LOCKGATE_SEED` is the first seed, and `LOCKGATE_SEEDS` their number.
#[test]
fn consumers_get_the_whole_log_or_an_error_that_names_the_object() {
    let count = std::env::var("LOCKGATE_SEEDS").map_or(2, |count| count.parse().expect("a number"));
    let first = lockgate_seed::seed();
    process::run_seeds(first..first + count, simulate);
}

#[test]
fn seeds_that_have_found_faults_are_clean() {
    process::run_seeds([45, 119, 190, 443, 1710, 3_275_841_523], simulate);
}

#[test]
fn seed_repeats_its_run() {
    let seed = lockgate_seed::seed() + 1;
    if let Some(traces) = process::run_seeds([seed, seed, seed + 1], simulate) {
        assert!(traces[0] == traces[1] && traces[0] != traces[2], "{traces:?}");
    }
}
