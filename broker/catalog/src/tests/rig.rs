//! A cluster of catalogs in one process. One of them owns the shared log.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::replication::{CatalogProposal, ControllerClient, ProposeError, VersionBarrier};
use crate::{Catalog, CatalogError, CatalogLog, CatalogRecord, ChangeError};

/// A log that several catalogs open one after the other. Opening it fences the previous owner.
#[derive(Default)]
pub(super) struct SharedLog {
    records: Mutex<Vec<(i64, Bytes)>>,
    epoch: AtomicU64,
    /// How long an append takes, if it is more than a millisecond.
    pub(super) latency: Mutex<Duration>,
    /// Makes the next append return an error although it is written.
    pub(super) lose_answer: std::sync::atomic::AtomicBool,
    /// Makes the next append fail without being written.
    pub(super) fail_append: std::sync::atomic::AtomicBool,
    /// The number of appends that have begun.
    pub(super) appends: watch::Sender<usize>,
    /// Appends wait while a test holds this lock.
    pub(super) pause: tokio::sync::Mutex<()>,
}

impl SharedLog {
    pub(super) fn open(self: &Arc<Self>) -> Box<dyn CatalogLog> {
        Box::new(FencedLog { shared: Arc::clone(self), epoch: self.epoch.fetch_add(1, Ordering::SeqCst) + 1 })
    }

    pub(super) fn end(&self) -> u64 {
        self.records.lock().last().map_or(0, |(offset, _)| *offset as u64 + 1)
    }

    pub(super) async fn wait_for_appends(&self, count: usize) {
        self.appends.subscribe().wait_for(|begun| *begun >= count).await.expect("the log has the sender");
    }

    pub(super) fn len(&self) -> usize {
        self.records.lock().len()
    }
}

struct FencedLog {
    shared: Arc<SharedLog>,
    epoch: u64,
}

impl CatalogLog for FencedLog {
    fn append(&self, records: Vec<Bytes>) -> BoxFuture<'_, Result<i64, CatalogError>> {
        Box::pin(async move {
            self.shared.appends.send_modify(|count| *count += 1);
            drop(self.shared.pause.lock().await);
            let latency = *self.shared.latency.lock();
            sleep(latency.max(Duration::from_millis(1))).await;
            if self.shared.fail_append.swap(false, Ordering::SeqCst) {
                return Err(CatalogError::Log("disk full".into()));
            }
            let mut log = self.shared.records.lock();
            if self.epoch != self.shared.epoch.load(Ordering::SeqCst) {
                return Err(CatalogError::Log("fenced".into()));
            }
            let first = log.last().map_or(0, |(offset, _)| offset + 1);
            log.extend((first..).zip(records));
            if self.shared.lose_answer.swap(false, Ordering::SeqCst) {
                Err(CatalogError::Log("no answer".into()))
            } else {
                Ok(first)
            }
        })
    }

    fn read(&self) -> BoxFuture<'_, Result<Vec<(i64, Bytes)>, CatalogError>> {
        Box::pin(async move { Ok(self.shared.records.lock().clone()) })
    }

    fn forget_before(&self, offset: i64) -> BoxFuture<'_, Result<(), CatalogError>> {
        Box::pin(async move {
            self.shared.records.lock().retain(|(found, _)| *found >= offset);
            Ok(())
        })
    }
}

/// Sends proposals to the current leader.
#[derive(Default)]
pub(super) struct TestNetwork {
    leader: Mutex<Option<Arc<Catalog>>>,
}

impl ControllerClient for TestNetwork {
    fn propose(&self, proposal: CatalogProposal) -> BoxFuture<'_, Result<u64, ProposeError>> {
        Box::pin(async move {
            sleep(Duration::from_millis(1)).await;
            let leader = self.leader.lock().clone();
            let leader = leader.ok_or_else(|| ProposeError::NoController("no leader".to_owned()))?;
            let made = leader.propose(proposal).await;
            sleep(Duration::from_millis(1)).await;
            made
        })
    }
}

/// Waits until all brokers have applied a version, with a time limit.
struct AllBrokers(Vec<Arc<Catalog>>);

impl VersionBarrier for AllBrokers {
    fn wait_until_applied(&self, version: u64) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            for catalog in &self.0 {
                let mut versions = catalog.watch();
                let _ = timeout(Duration::from_secs(5), versions.wait_for(|applied| *applied >= version)).await;
            }
        })
    }
}

pub(super) struct Cluster {
    pub(super) log: Arc<SharedLog>,
    net: Arc<TestNetwork>,
    pub(super) brokers: Vec<Arc<Catalog>>,
    feeds: Vec<JoinHandle<()>>,
}

impl Cluster {
    /// A cluster without a leader.
    pub(super) fn with_brokers(count: usize) -> Self {
        let net = Arc::new(TestNetwork::default());
        let brokers: Vec<_> = (0..count).map(|_| Catalog::for_cluster(net.clone())).collect();
        let feeds = brokers.iter().map(|broker| tokio::spawn(follow(broker.clone(), net.clone()))).collect();
        Self { log: Arc::default(), net, brokers, feeds }
    }

    pub(super) async fn lead(&self, broker: usize) -> u64 {
        let leader = &self.brokers[broker];
        let version = leader.lead(self.log.open(), Arc::new(AllBrokers(self.brokers.clone()))).await.expect("it leads");
        *self.net.leader.lock() = Some(leader.clone());
        version
    }

    pub(super) fn stop_leader(&self) {
        let leader = self.net.leader.lock().take();
        leader.expect("there is a leader").stop_leading();
    }

    /// Stops the feed of a broker.
    pub(super) fn stop_feed(&self, broker: usize) {
        self.feeds[broker].abort();
    }

    pub(super) async fn restart_feed(&mut self, broker: usize) {
        self.feeds[broker] = tokio::spawn(follow(self.brokers[broker].clone(), self.net.clone()));
    }

    /// Waits until all brokers have applied the whole log, and checks that their images are equal.
    pub(super) async fn wait_until_equal(&self) {
        let end = self.log.end();
        for broker in &self.brokers {
            let mut versions = broker.watch();
            let reached = timeout(Duration::from_secs(20), versions.wait_for(|applied| *applied >= end)).await;
            assert!(reached.is_ok(), "a broker stays at version {} of {end}", broker.image().version);
        }
        let read = Catalog::load(self.log.open()).await.expect("the log can be read").image();
        assert_eq!(read.version, end);
        for broker in &self.brokers {
            assert_eq!(*broker.image(), *read);
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for feed in &self.feeds {
            feed.abort();
        }
    }
}

async fn follow(catalog: Arc<Catalog>, net: Arc<TestNetwork>) {
    loop {
        let leader = net.leader.lock().clone();
        let Some(leader) = leader.filter(|leader| !Arc::ptr_eq(leader, &catalog)) else {
            sleep(Duration::from_millis(5)).await;
            continue;
        };
        let mut feed = leader.feed(catalog.image().version);
        while let Some(update) = feed.next().await {
            sleep(Duration::from_micros(200)).await;
            if catalog.apply(update).is_err() {
                break;
            }
        }
        sleep(Duration::from_millis(1)).await;
    }
}

/// Sets a config: a change that does not depend on others.
pub(super) async fn set(catalog: &Catalog, name: &str) -> Result<(), ChangeError<()>> {
    let record = CatalogRecord::BrokerConfig { name: name.to_owned(), value: Some("1".to_owned()) };
    catalog.change(|_| Ok((vec![record.clone()], ()))).await
}

/// Allocates ten producer ids and returns the first: a change that depends on all earlier ones.
pub(super) async fn reserve(catalog: &Catalog) -> Result<i64, ChangeError<()>> {
    let reserved = catalog.change(|image| {
        let start = image.next_producer_id;
        Ok((vec![CatalogRecord::ProducerIds { next: start + 10 }], start))
    });
    reserved.await
}
