//! A single broker with a simulated bucket: the cost of an idle cluster, and recovery from an outage of the bucket.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use lockgate_bucket::Bucket;
use lockgate_common::clock::SystemClock;
use lockgate_config::{ClusterSettings, Config, HttpSettings, ListenerSettings};
use lockgate_store_bucket::requests::{RequestKind, RequestStats, count_requests};
use lockgate_store_bucket::testing::{ConditionalWrites, TestStore};
use lockgate_store_disk::fs::RealFs;
use object_store::ObjectStore;
use object_store::memory::InMemory;
use object_store::path::Path;

use crate::{Components, Server};

/// Prices of S3 Standard per thousand requests (US dollars, December 2026).
const PRICES: [(RequestKind, f64); 4] =
    [(RequestKind::Put, 0.005), (RequestKind::Get, 0.0004), (RequestKind::List, 0.005), (RequestKind::Delete, 0.0)];
/// This is long enough for all periodic requests except garbage collection, which runs every few minutes.
const MEASUREMENT_TIME: Duration = Duration::from_secs(30);
/// The requests of the start are complete by then: users, internal topics, first manifests.
const WARM_UP_TIME: Duration = Duration::from_secs(10);
/// Limit for the cost of requests (US dollars per month and cluster).
const MAX_MONTHLY_COST: f64 = 15.0;
/// The outage is longer than all leases, and than SlateDB retries a request.
const OUTAGE: Duration = Duration::from_secs(20);
const TIMEOUT: Duration = Duration::from_secs(60);

fn config() -> Config {
    let anywhere = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    Config {
        cluster: ClusterSettings { url: Some("s3://memory".to_owned()), bind: anywhere, ..ClusterSettings::default() },
        // All tests have the same URL, and none may find a note of another's cluster.
        journal_folder: Some("".into()),
        listeners: vec![ListenerSettings { bind: anywhere, ..ListenerSettings::default() }],
        http: HttpSettings { enabled: false, ..HttpSettings::default() },
        ..Config::default()
    }
}

async fn start(store: Arc<dyn ObjectStore>) -> (Server, Arc<RequestStats>) {
    let bucket = Bucket { store, prefix: Path::default(), url: "s3://memory".to_owned(), local: false };
    let (bucket, requests) = count_requests(bucket);
    let components = Components {
        clock: Arc::new(SystemClock),
        file_system: Arc::new(RealFs),
        bucket: Some(bucket),
        obstacle: Default::default(),
    };
    let server = Server::start(config(), components).await.unwrap_or_else(|error| panic!("{error:#}"));
    until("every shard is served", || serves(&server)).await;
    (server, requests)
}

fn serves(server: &Server) -> bool {
    let membership = &server.services().cluster.membership;
    membership.has_current_catalog() && (1..=ClusterSettings::default().shards).all(|shard| membership.may_read(shard))
}

async fn until(what: &str, holds: impl Fn() -> bool) {
    let began = Instant::now();
    while !holds() {
        assert!(began.elapsed() < TIMEOUT, "timed out waiting until {what}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_cluster_request_costs_stay_below_limit() {
    let (server, requests) = start(Arc::new(InMemory::new())).await;
    tokio::time::sleep(WARM_UP_TIME).await;
    let before = RequestKind::ALL.map(|kind| requests.of(kind).requests);
    let began = Instant::now();
    tokio::time::sleep(MEASUREMENT_TIME).await;
    let months = began.elapsed().as_secs_f64() / (30.0 * 86_400.0);
    let mut monthly = 0.0;
    for ((kind, price), before) in PRICES.into_iter().zip(before) {
        let asked = (requests.of(kind).requests - before) as f64;
        monthly += asked / months / 1_000.0 * price;
        println!("{}: {:.1} a minute", kind.name(), asked / began.elapsed().as_secs_f64() * 60.0);
    }
    println!("${monthly:.2} a month");
    assert!(monthly < MAX_MONTHLY_COST, "an idle cluster costs ${monthly:.2} a month");
    server.stop().await.unwrap_or_else(|error| panic!("{error:#}"));
}

#[tokio::test(flavor = "multi_thread")]
async fn shards_are_served_again_after_bucket_outage() {
    let store = TestStore::new(ConditionalWrites::Honored);
    let (server, requests) = start(store.clone()).await;
    store.fail(true);
    until("no lease is left", || !serves(&server)).await;
    tokio::time::sleep(OUTAGE).await;
    assert!(!serves(&server), "reads may be stale");
    assert!(requests.unanswered_for().is_some_and(|waited| waited >= OUTAGE));
    store.fail(false);
    until("every shard is served again", || serves(&server)).await;
    server.stop().await.unwrap_or_else(|error| panic!("{error:#}"));
}
