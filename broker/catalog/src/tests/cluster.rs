//! Tests of concurrent changes from all brokers, also while the leader changes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::rig::{Cluster, reserve, set};
use crate::{Catalog, CatalogError, ChangeError};

/// Results that a client received.
#[derive(Default)]
struct ClientResults {
    configs: Vec<String>,
    blocks: Vec<i64>,
    unknown: usize,
}

async fn client(catalog: Arc<Catalog>, name: String, changes: usize) -> ClientResults {
    let mut results = ClientResults::default();
    for number in 0..changes {
        let config = format!("{name}-{number}");
        match set(&catalog, &config).await {
            Ok(()) => {
                assert!(
                    catalog.image().broker_configs.contains_key(&config),
                    "the broker's image has every acknowledged change"
                );
                results.configs.push(config);
            }
            Err(ChangeError::Catalog(_)) => results.unknown += 1,
            Err(ChangeError::Refused(())) => panic!("nothing refuses this"),
        }
        match reserve(&catalog).await {
            Ok(block) => results.blocks.push(block),
            Err(ChangeError::Catalog(_)) => results.unknown += 1,
            Err(ChangeError::Refused(())) => panic!("nothing refuses this"),
        }
    }
    results
}

fn check(cluster: &Cluster, results: &[ClientResults]) {
    let image = cluster.brokers[0].image();
    let mut blocks = BTreeSet::new();
    for results in results {
        for config in &results.configs {
            assert!(image.broker_configs.contains_key(config), "{config} was acknowledged and is missing");
        }
        for block in &results.blocks {
            assert!(blocks.insert(*block), "block {block} was allocated twice");
            assert!(block + 10 <= image.next_producer_id);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_changes_lead_to_equal_images() {
    let cluster = Cluster::with_brokers(4);
    cluster.lead(0).await;
    let clients = (0..12).map(|index| {
        let broker = index % cluster.brokers.len();
        tokio::spawn(client(cluster.brokers[broker].clone(), format!("client-{index}"), 6))
    });
    let mut results = Vec::new();
    for client in clients.collect::<Vec<_>>() {
        results.push(client.await.expect("a client does not panic"));
    }
    assert_eq!(results.iter().map(|results| results.unknown).sum::<usize>(), 0);
    cluster.wait_until_equal().await;
    check(&cluster, &results);
    assert_eq!(cluster.brokers[0].image().next_producer_id, 12 * 6 * 10, "as many blocks as were asked for");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_changes_survive_changes_of_leader() {
    let cluster = Cluster::with_brokers(4);
    cluster.lead(0).await;
    let clients: Vec<_> = (0..8)
        .map(|index| tokio::spawn(client(cluster.brokers[index % 4].clone(), format!("client-{index}"), 25)))
        .collect();
    for leader in [1, 2, 0, 3, 1] {
        sleep(Duration::from_millis(60)).await;
        cluster.stop_leader();
        sleep(Duration::from_millis(30)).await;
        let before = cluster.brokers[leader].image().version;
        assert!(cluster.lead(leader).await >= before);
    }
    let mut results = Vec::new();
    for client in clients {
        results.push(client.await.expect("a client does not panic"));
    }
    cluster.wait_until_equal().await;
    check(&cluster, &results);
    let acknowledged: usize = results.iter().map(|results| results.configs.len() + results.blocks.len()).sum();
    assert!(acknowledged > 300, "{acknowledged} of 400 changes were acknowledged");
}

#[tokio::test]
async fn change_in_progress_is_unknown_when_leader_stops() {
    let cluster = Cluster::with_brokers(1);
    cluster.lead(0).await;
    let changing = tokio::spawn({
        let catalog = cluster.brokers[0].clone();
        async move { set(&catalog, "a").await }
    });
    let _pause = cluster.log.pause.lock().await;
    cluster.log.wait_for_appends(1).await;
    cluster.stop_leader();
    assert!(matches!(changing.await.expect("no panic"), Err(ChangeError::Catalog(CatalogError::Unknown(_)))));
    assert!(!cluster.brokers[0].leads());
}

#[tokio::test(start_paused = true)]
async fn change_without_controller_waits_and_then_fails() {
    let cluster = Cluster::with_brokers(2);
    let began = Instant::now();
    let failed = set(&cluster.brokers[0], "a").await;
    assert!(matches!(failed, Err(ChangeError::Catalog(CatalogError::NoController(_)))), "{failed:?}");
    assert!((Duration::from_secs(11)..Duration::from_secs(14)).contains(&began.elapsed()), "{:?}", began.elapsed());
    cluster.lead(1).await;
    let waiting = tokio::spawn({
        let catalog = cluster.brokers[0].clone();
        async move { set(&catalog, "a").await }
    });
    waiting.await.expect("no panic").expect("there is a controller now");
    cluster.stop_leader();
    let waiting = tokio::spawn({
        let catalog = cluster.brokers[0].clone();
        async move { set(&catalog, "b").await }
    });
    sleep(Duration::from_secs(8)).await;
    // The waiting broker becomes controller itself.
    cluster.lead(0).await;
    waiting.await.expect("no panic").expect("changed by itself");
    cluster.wait_until_equal().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_too_far_behind_gets_whole_catalog() {
    let mut cluster = Cluster::with_brokers(3);
    cluster.lead(0).await;
    set(&cluster.brokers[1], "first").await.expect("changed");
    cluster.wait_until_equal().await;
    cluster.lead(0).await;
    cluster.stop_feed(2);
    let behind = cluster.brokers[2].image().version;
    // The cluster's leader would wait for the broker without a feed.
    let single = Catalog::load(cluster.log.open()).await.expect("read");
    for number in 0..1_200 {
        set(&single, &format!("config-{number}")).await.expect("changed");
    }
    cluster.lead(0).await;
    assert_eq!(cluster.brokers[2].image().version, behind);
    cluster.restart_feed(2).await;
    cluster.wait_until_equal().await;
    assert_eq!(cluster.brokers[2].image().broker_configs.len(), 1_201);
}

#[tokio::test]
async fn log_is_read_again_after_append_with_unknown_outcome() {
    let cluster = Cluster::with_brokers(2);
    cluster.lead(0).await;
    set(&cluster.brokers[0], "a").await.expect("changed");
    cluster.log.lose_answer.store(true, Ordering::SeqCst);
    assert!(set(&cluster.brokers[1], "b").await.is_err());
    set(&cluster.brokers[1], "c").await.expect("changed after reading the log");
    assert!(cluster.brokers[1].image().broker_configs.contains_key("b"), "it was in the log");
    cluster.wait_until_equal().await;
}
