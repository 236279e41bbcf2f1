//! The owners of two shards, the catalog, and the faults of processes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use lockgate_log::store::{PartitionId, StoreError};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::{Instant, sleep, timeout};

use super::super::clock::ClusterClock;
use super::super::tests::bucket_on;
use super::super::{BucketSettings, BucketStore, PartitionPlacement, RemoteShards, Shard, ShardEnvironment};
use super::journal::Member;
use super::store::{Connection, Process, SimulatedBucket};

pub(super) const SHARDS: [u32; 2] = [0, 1];
pub(super) const GARBAGE_AGE: Duration = Duration::from_secs(12);

#[derive(Clone)]
struct Owner {
    shard: Arc<Shard>,
    connection: Connection,
    _store: Arc<BucketStore>,
}

impl Owner {
    fn crash(&self) {
        self.connection.process.send_replace(Process::Crashed);
        self.shard.abort();
    }
}

pub(super) struct Cluster {
    objects: Arc<SimulatedBucket>,
    member: Arc<Member>,
    owners: Mutex<BTreeMap<u32, Owner>>,
    pub(super) catalog: Mutex<BTreeMap<PartitionId, (u32, PartitionPlacement)>>,
}

impl Cluster {
    pub(super) fn new(objects: Arc<SimulatedBucket>) -> Arc<Self> {
        Arc::new(Self { objects, member: Member::new(), owners: Mutex::default(), catalog: Mutex::default() })
    }

    pub(super) fn shard(&self, number: u32) -> Arc<Shard> {
        self.owners.lock()[&number].shard.clone()
    }

    fn environment(&self) -> ShardEnvironment {
        let settings = BucketSettings {
            recent_bytes: 0,
            garbage_age: GARBAGE_AGE,
            garbage_interval: GARBAGE_AGE / 3,
            compactor_poll: GARBAGE_AGE / 3,
            ..BucketSettings::default()
        };
        let environment = ShardEnvironment::new(settings, ClusterClock::new(self.objects.clone()), 16 << 20);
        ShardEnvironment { journal: Some(self.member.clone()), ..environment }
    }

    async fn open(self: &Arc<Self>, number: u32, connection: Connection, has_journal: bool) -> Result<(), StoreError> {
        let shard = Shard::open(&bucket_on(Arc::new(connection.clone())), number, None, self.environment()).await?;
        if has_journal {
            self.member.join(&shard, connection.clone());
        }
        let cluster = self.clone();
        let store = BucketStore::new(Arc::new(move |id| cluster.catalog.lock().get(&id).map(|(shard, _)| *shard)));
        store.set_remote_shards(self.clone());
        store.insert(shard.clone());
        self.owners.lock().insert(number, Owner { shard, connection, _store: store });
        Ok(())
    }

    pub(super) fn crash(&self) {
        for owner in self.owners.lock().values() {
            owner.crash();
        }
    }

    pub(super) async fn restart_with_journal(self: &Arc<Self>) -> Result<(), StoreError> {
        self.restart(true).await
    }

    pub(super) async fn restart_without_journal(self: &Arc<Self>) -> Result<(), StoreError> {
        self.restart(false).await
    }

    async fn restart(self: &Arc<Self>, has_journal: bool) -> Result<(), StoreError> {
        self.crash();
        for number in SHARDS {
            self.open(number, self.objects.connect(), has_journal).await?;
        }
        Ok(())
    }

    pub(super) async fn stop(&self) {
        for number in SHARDS {
            self.shard(number).close().await.expect("a clean stop");
        }
    }

    /// Gives a shard new owners at random times. The former one has crashed, is paused, or keeps running.
    pub(super) async fn replace_owners(self: &Arc<Self>, number: u32, seed: u64, time: Duration) {
        let mut random = StdRng::seed_from_u64(seed);
        let end = Instant::now() + time;
        while Instant::now() < end {
            let former = self.owners.lock()[&number].clone();
            let lifetime = random.random_range(Duration::ZERO..2 * GARBAGE_AGE).min(end - Instant::now());
            _ = timeout(lifetime, former.shard.failed().wait_for(Option::is_some)).await;
            match random.random_range(0..3) {
                0 => former.crash(),
                1 => _ = former.connection.process.send_replace(Process::Paused),
                _ => {}
            }
            let pause = random.random_range(Duration::ZERO..2 * GARBAGE_AGE);
            tokio::spawn(async move {
                sleep(pause).await;
                if *former.connection.process.borrow() == Process::Paused {
                    former.connection.process.send_replace(Process::Running);
                }
                _ = former.shard.failed().wait_for(Option::is_some).await;
                drop(former);
            });
            self.take_over(number, &mut random).await;
        }
    }

    /// Gives a shard a new owner. Some processes crash while they open the shard.
    async fn take_over(self: &Arc<Self>, number: u32, random: &mut StdRng) {
        loop {
            let connection = self.objects.connect();
            let lifetime_ms = if random.random_ratio(1, 4) { random.random_range(0..800) } else { 600_000 };
            let opening = self.open(number, connection.clone(), random.random_ratio(3, 4));
            match timeout(Duration::from_millis(lifetime_ms), opening).await {
                Ok(Ok(())) => return,
                Ok(Err(StoreError::Corrupt(reason))) => panic!("an intact shard counts as damaged: {reason}"),
                _ => _ = connection.process.send_replace(Process::Crashed),
            }
        }
    }
}

impl RemoteShards for Cluster {
    fn call(&self, shard: u32, request: Bytes) -> BoxFuture<'_, Result<Bytes, StoreError>> {
        let owner = self.owners.lock().get(&shard).cloned();
        Box::pin(async move { owner.ok_or(StoreError::NotFound)?.shard.serve(request).await })
    }

    /// No broker has a lease, so that a former owner does not answer its own requests.
    fn has_lease(&self, _: u32) -> bool {
        false
    }
}
