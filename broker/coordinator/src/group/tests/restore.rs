//! Offsets of topics that are deleted with a grace period, replaced, restored and purged.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use lockgate_catalog::retained::TopicDeletion;
use lockgate_catalog::{Catalog, CatalogRecord, Restored, Topic};
use lockgate_common::clock::{Clock, ManualClock};
use rand::RngExt;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::builders::{new_topic, offset_value, tool_identity};
use super::memory::{MemoryLog, catalog};
use crate::group::{GroupCoordinator, GroupCoordinatorSettings, OffsetCommitValue};
use crate::runtime::{Coordinator, PartitionOwnership, Requester};

const SHARDS_OF_SINGLE_BROKER: u32 = 0;
const SHARDS_OF_CLUSTER: u32 = 1;

struct Fixture {
    groups: Arc<GroupCoordinator>,
    clock: Arc<ManualClock>,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

fn topic(id: u128, name: &str) -> Topic {
    let id = Uuid::from_u128(id);
    Topic { shards: vec![1], ..new_topic(id, name, 1) }
}

fn exists(id: u128, name: &str) -> CatalogRecord {
    CatalogRecord::Topic(topic(id, name))
}

fn deleted(id: u128, name: &str) -> CatalogRecord {
    let deletion = TopicDeletion { deleted_ms: 0, deleted_by: "User:alice".to_owned(), purge_ms: i64::MAX };
    CatalogRecord::TopicRetained { topic: topic(id, name), deletion }
}

async fn change(catalog: &Catalog, record: CatalogRecord) {
    catalog.change(|_| Ok::<_, Infallible>((vec![record.clone()], ()))).await.expect("changed");
}

async fn new_catalog(data_shards: u32) -> Arc<Catalog> {
    let catalog = catalog().await;
    change(&catalog, CatalogRecord::Format7).await;
    change(&catalog, CatalogRecord::DataShards { count: data_shards }).await;
    catalog
}

impl Fixture {
    async fn start(log: &Arc<MemoryLog>, catalog: &Arc<Catalog>) -> Self {
        let clock = Arc::new(ManualClock::at(1_000_000));
        let stop = CancellationToken::new();
        let settings = GroupCoordinatorSettings::default();
        let groups = GroupCoordinator::new(settings, clock.clone(), log.clone(), catalog.clone(), None);
        let task = tokio::spawn(Arc::clone(&groups).run(PartitionOwnership::All, stop.clone()));
        while groups.list().1.is_some() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        Self { groups, clock, stop, task }
    }

    async fn stop(self) {
        self.stop.cancel();
        self.task.await.expect("the coordinator stops");
    }

    async fn commit(&self, name: &str, offset: i64) {
        let value = OffsetCommitValue {
            commit_timestamp: self.clock.now_ms(),
            topic_id: self.groups.catalog.image().topic(name).map(|topic| topic.id),
            ..offset_value(offset)
        };
        let identity = tool_identity("g");
        self.groups
            .commit_offsets(Requester::for_tests(), &identity, vec![((name.into(), 0), value)])
            .await
            .expect("committed");
    }

    /// What OffsetFetch returns for all topics.
    async fn fetched(&self) -> BTreeMap<String, i64> {
        let image = self.groups.catalog.image();
        let read = self.groups.read_offsets("g", |offsets| {
            let current = offsets.iter().filter(|stored| stored.value.is_current(&image, stored.topic));
            current.map(|stored| (stored.topic.to_string(), stored.value.offset)).collect()
        });
        read.await.expect("read")
    }
}

#[tokio::test(start_paused = true)]
async fn offsets_follow_their_topic_through_random_deletions_restores_and_restarts() {
    for seed in 0..40 {
        let mut random = lockgate_seed::rng(seed);
        let log = MemoryLog::new();
        let catalog = new_catalog(seed as u32 % 2).await;
        let mut running = Some(Fixture::start(&log, &catalog).await);
        let mut expected = BTreeMap::new();
        for step in 1..100 {
            let image = catalog.image();
            let name = ["a", "b"][random.random_range(0..2)];
            let live = image.topic(name).map(|topic| topic.id.as_u128());
            let retained = image.retained.keys().nth(random.random_range(0..3)).map(Uuid::as_u128);
            match (random.random_range(0..8), live, retained) {
                (0..=2, Some(id), _) if let Some(fixture) = &running => {
                    fixture.commit(name, step).await;
                    expected.insert(id, step);
                }
                (3 | 4, Some(id), _) => change(&catalog, deleted(id, name)).await,
                (0..=2, None, Some(id)) => change(&catalog, exists(id, name)).await,
                (0..=4, None, _) => change(&catalog, exists(step as u128, name)).await,
                (5, _, Some(id)) => change(&catalog, CatalogRecord::TopicDeleted { id: Uuid::from_u128(id) }).await,
                (6, ..) => match running.take() {
                    Some(fixture) => fixture.stop().await,
                    None => running = Some(Fixture::start(&log, &catalog).await),
                },
                _ if let Some(fixture) = &running => {
                    let offset =
                        |topic: &Arc<Topic>| Some((topic.name.to_string(), *expected.get(&topic.id.as_u128())?));
                    let wanted: BTreeMap<_, _> = image.topics.values().filter_map(offset).collect();
                    assert_eq!(fixture.fetched().await, wanted, "seed {seed}, step {step}");
                }
                _ => {}
            }
        }
        if let Some(fixture) = running {
            fixture.stop().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn offsets_do_not_expire_during_the_grace_period_and_end_with_it() {
    let log = MemoryLog::new();
    let catalog = new_catalog(SHARDS_OF_SINGLE_BROKER).await;
    let fixture = Fixture::start(&log, &catalog).await;
    for (id, name) in [(1, "restored"), (2, "purged")] {
        change(&catalog, exists(id, name)).await;
        fixture.commit(name, 5).await;
        change(&catalog, deleted(id, name)).await;
    }
    let stored = async || fixture.groups.read_offsets("g", |offsets| offsets.len()).await.expect("read");
    assert_eq!(stored().await, 2);
    fixture.clock.advance(2 * GroupCoordinatorSettings::default().offsets_retention_ms);
    fixture.groups.remove_expired();
    assert_eq!(stored().await, 2);
    change(&catalog, CatalogRecord::TopicDeleted { id: Uuid::from_u128(2) }).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(stored().await, 1);
    change(&catalog, exists(1, "restored")).await;
    assert_eq!(fixture.fetched().await, [("restored".to_owned(), 5)].into());
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn retention_of_offsets_counts_from_the_restore_of_the_cluster() {
    let catalog = new_catalog(SHARDS_OF_SINGLE_BROKER).await;
    let fixture = Fixture::start(&MemoryLog::new(), &catalog).await;
    let retention_ms = GroupCoordinatorSettings::default().offsets_retention_ms;
    change(&catalog, exists(1, "t")).await;
    fixture.commit("t", 5).await;
    fixture.clock.advance(2 * retention_ms);
    let restored = Restored {
        point: String::new(),
        at_ms: fixture.clock.now_ms(),
        producer_ids_below: 0,
        retention_pause: Default::default(),
    };
    catalog
        .change(|_| Ok::<_, Infallible>((vec![CatalogRecord::Restored(restored.clone())], ())))
        .await
        .expect("changed");
    for (step_ms, offsets) in [(retention_ms - 1, 1), (1, 0)] {
        fixture.clock.advance(step_ms);
        fixture.groups.remove_expired();
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(fixture.fetched().await.len(), offsets);
    }
    fixture.stop().await;
}

#[tokio::test(start_paused = true)]
async fn coordinator_with_an_outdated_catalog_loses_no_offset() {
    let log = MemoryLog::new();
    let current = new_catalog(SHARDS_OF_CLUSTER).await;
    let outdated = new_catalog(SHARDS_OF_CLUSTER).await;
    let fixture = Fixture::start(&log, &current).await;
    change(&outdated, exists(1, "t")).await;
    change(&current, exists(1, "t")).await;
    fixture.commit("t", 1).await;
    change(&current, deleted(1, "t")).await;
    change(&current, exists(2, "t")).await;
    fixture.commit("t", 2).await;
    fixture.stop().await;

    let fixture = Fixture::start(&log, &outdated).await;
    fixture.fetched().await;
    for record in [deleted(1, "t"), exists(2, "t"), exists(1, "old")] {
        change(&outdated, record).await;
    }
    assert_eq!(fixture.fetched().await, [("old".to_owned(), 1), ("t".to_owned(), 2)].into());
    fixture.stop().await;
}
