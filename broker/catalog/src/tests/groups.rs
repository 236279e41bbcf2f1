//! Tests of changes that share a write.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::rig::{Cluster, SharedLog, reserve, set};
use crate::{Catalog, CatalogRecord, ChangeError};

const BUCKET_LATENCY: Duration = Duration::from_millis(50);

/// A cluster whose first broker leads.
async fn cluster_on_bucket(brokers: usize) -> Cluster {
    let cluster = Cluster::with_brokers(brokers);
    *cluster.log.latency.lock() = BUCKET_LATENCY;
    cluster.lead(0).await;
    for broker in &cluster.brokers {
        broker.wait_until_usable().await;
    }
    cluster
}

async fn single_broker() -> (Arc<SharedLog>, Arc<Catalog>) {
    let log = Arc::<SharedLog>::default();
    *log.latency.lock() = BUCKET_LATENCY;
    let catalog = Catalog::load(log.open()).await.expect("an empty log");
    (log, catalog)
}

/// Sets a config, and refuses if it exists.
async fn create(catalog: &Catalog, name: &str, value: &str) -> Result<(), ChangeError<()>> {
    let record = CatalogRecord::BrokerConfig { name: name.to_owned(), value: Some(value.to_owned()) };
    let change = catalog
        .change(|image| if image.broker_configs.contains_key(name) { Err(()) } else { Ok((vec![record.clone()], ())) });
    change.await
}

#[tokio::test(start_paused = true)]
async fn changes_that_arrive_during_a_write_share_the_next_one() {
    let (log, catalog) = single_broker().await;
    let began = Instant::now();
    let changes = (0..40).map(async |number| {
        sleep(Duration::from_millis(number)).await;
        reserve(&catalog).await.expect("reserved")
    });
    let blocks: BTreeSet<_> = join_all(changes).await.into_iter().collect();

    assert_eq!(blocks.len(), 40, "each change has seen the earlier ones");
    assert_eq!(*log.appends.borrow(), 2);
    assert!(began.elapsed() < BUCKET_LATENCY * 5 / 2, "the second write starts at once");
    assert_eq!(*Catalog::load(log.open()).await.expect("read").image(), *catalog.image());
}

#[tokio::test(start_paused = true)]
async fn changes_at_all_brokers_need_one_write_for_each_broker() {
    for brokers in [&[1][..], &[1, 2], &[0, 1, 2]] {
        let cluster = cluster_on_bucket(3).await;
        let changes = brokers.iter().cycle().take(40).map(|broker| reserve(&cluster.brokers[*broker]));
        let blocks: BTreeSet<_> = join_all(changes).await.into_iter().map(|block| block.expect("reserved")).collect();

        assert_eq!(blocks.len(), 40);
        assert_eq!(*cluster.log.appends.borrow(), brokers.len());
        cluster.wait_until_equal().await;
    }
}

#[tokio::test(start_paused = true)]
async fn busy_brokers_do_not_starve_each_other() {
    for brokers in [2, 3, 5] {
        let cluster = cluster_on_bucket(brokers).await;
        let end = Instant::now() + Duration::from_secs(20);
        let clients = (0..3 * brokers).map(async |client| {
            sleep(Duration::from_millis(7 * client as u64)).await;
            let mut longest_wait = Duration::ZERO;
            while Instant::now() < end {
                let began = Instant::now();
                reserve(&cluster.brokers[client % brokers]).await.expect("reserved");
                longest_wait = longest_wait.max(began.elapsed());
            }
            longest_wait
        });

        let longest_waits = join_all(clients).await;
        let limit = BUCKET_LATENCY * 5 * brokers as u32;
        assert!(longest_waits.iter().all(|wait| *wait < limit), "{longest_waits:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn refusal_waits_until_its_cause_is_durable() {
    for broker in [0, 1] {
        let cluster = cluster_on_bucket(3).await;
        let catalog = &cluster.brokers[broker];
        let refused = async {
            let result = create(catalog, "a", "second").await;
            assert!(matches!(result, Err(ChangeError::Refused(()))), "{result:?}");
            assert_eq!(cluster.log.len(), 1);
        };
        let reader = async {
            cluster.log.wait_for_appends(1).await;
            assert!(catalog.image().broker_configs.is_empty(), "readers see only what is durable");
        };

        let (created, (), ()) = tokio::join!(biased; create(catalog, "a", "first"), refused, reader);
        created.expect("created");
    }
}

#[tokio::test(start_paused = true)]
async fn failed_write_fails_all_that_has_seen_it() {
    for broker in [0, 1] {
        let cluster = cluster_on_bucket(3).await;
        let catalog = &cluster.brokers[broker];
        cluster.log.fail_append.store(true, Ordering::SeqCst);
        let group = join_all(["a", "a", "b"].map(|name| create(catalog, name, "lost")));
        let next_change = async {
            cluster.log.wait_for_appends(1).await;
            create(catalog, "a", "stored").await
        };

        let (results, next_result) = tokio::join!(group, next_change);
        assert!(results.iter().all(|result| matches!(result, Err(ChangeError::Catalog(_)))), "{results:?}");
        next_result.expect("it was decided without the failed changes");
        assert_eq!(Vec::from_iter(catalog.image().broker_configs.values()), ["stored"]);
        cluster.wait_until_equal().await;
    }
}

#[tokio::test(start_paused = true)]
async fn cancelled_change_does_not_interrupt_its_group() {
    let (log, catalog) = single_broker().await;
    let cancelled = tokio::time::timeout(BUCKET_LATENCY / 2, set(&catalog, "a"));
    let (cancelled, stored) = tokio::join!(biased; cancelled, set(&catalog, "b"));

    assert!(cancelled.is_err());
    stored.expect("stored");
    assert_eq!(*log.appends.borrow(), 1);
}

#[tokio::test(start_paused = true)]
async fn large_change_shares_no_write() {
    let (log, catalog) = single_broker().await;
    let large_value = "x".repeat(5 << 20);
    let results =
        join_all([("a", "1"), ("b", &large_value), ("c", "1")].map(|(name, value)| create(&catalog, name, value)))
            .await;

    assert!(results.iter().all(Result::is_ok), "{results:?}");
    assert_eq!(*log.appends.borrow(), 2);
    assert_eq!(catalog.image().broker_configs.len(), 3);
}
