//! Offsets that a mirror copies.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use lockgate_catalog::mirrors::{MirrorOutcome, TopicMirror, TopicMirrorState};
use lockgate_catalog::{Catalog, CatalogRecord, Topic};
use lockgate_common::clock::{Clock, ManualClock};
use tokio_util::sync::{CancellationToken, DropGuard};
use uuid::Uuid;

use super::builders::{new_topic, offset_value, tool_identity};
use super::memory::{MemoryLog, catalog};
use crate::group::limits::MAX_BYTES_FOR_MIRRORS;
use crate::group::memory::GroupMemoryShare;
use crate::group::{GroupCoordinator, GroupCoordinatorSettings, MirroredOffset, OffsetCommitValue};
use crate::runtime::{Coordinator, PartitionOwnership, Requester};

struct AtMs(i64);

struct Partition(i32);

struct Offset(i64);

const TOPIC: Uuid = Uuid::from_u128(1);
const CREATED_MS: i64 = 1_000_000;

struct Fixture {
    log: Arc<MemoryLog>,
    catalog: Arc<Catalog>,
    clock: Arc<ManualClock>,
    groups: Arc<GroupCoordinator>,
    _stop: DropGuard,
}

impl Fixture {
    async fn new() -> Self {
        let fixture = Self::start(MemoryLog::new(), catalog().await).await;
        fixture.set_state(TopicMirrorState::Mirroring).await;
        fixture
    }

    async fn start(log: Arc<MemoryLog>, catalog: Arc<Catalog>) -> Self {
        let clock = Arc::new(ManualClock::at(CREATED_MS));
        let groups = GroupCoordinator::new(Default::default(), clock.clone(), log.clone(), catalog.clone(), None);
        let stop = CancellationToken::new();
        tokio::spawn(Arc::clone(&groups).run(PartitionOwnership::All, stop.clone()));
        while groups.list().1.is_some() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        Self { log, catalog, clock, groups, _stop: stop.drop_guard() }
    }

    async fn restart(self) -> Self {
        Self::start(self.log.clone(), self.catalog.clone()).await
    }

    async fn set_state(&self, state: TopicMirrorState) {
        let topic = Topic {
            mirror: Some(Box::new(TopicMirror { state, ..TopicMirror::default() })),
            ..new_topic(TOPIC, "t", 2)
        };
        let changed = self.catalog.change(|_| Ok::<_, Infallible>((vec![CatalogRecord::Topic(topic.clone())], ())));
        changed.await.expect("a topic");
    }

    async fn promote(&self) {
        let at_ms = self.clock.now_ms();
        self.set_state(TopicMirrorState::Ended { outcome: MirrorOutcome::Promoted, ends: vec![9, 9], at_ms }).await;
    }

    async fn copy(&self, Partition(partition): Partition, Offset(offset): Offset) -> Result<bool, ResponseError> {
        let offsets = vec![MirroredOffset { topic: TOPIC, partition, offset, metadata: "m".to_owned() }];
        self.groups.store_mirrored_offsets(&"g".into(), CREATED_MS, offsets).await
    }

    async fn commit(&self, Offset(offset): Offset, AtMs(commit_timestamp): AtMs) {
        let identity = tool_identity("g");
        let value =
            OffsetCommitValue { leader_epoch: 3, commit_timestamp, topic_id: Some(TOPIC), ..offset_value(offset) };
        self.groups
            .commit_offsets(Requester::for_tests(), &identity, vec![(("t".into(), 0), value)])
            .await
            .expect("committed");
    }

    async fn offset_and_leader_epoch(&self, partition: i32) -> Option<(i64, i32)> {
        let read = self.groups.read_offsets("g", |offsets| offsets.get("t", partition).cloned());
        read.await.expect("offsets").map(|value| (value.offset, value.leader_epoch))
    }

    fn records(&self) -> usize {
        self.log.records.lock().iter().map(Vec::len).sum()
    }
}

#[tokio::test]
async fn mirrored_offsets_are_copied_until_the_first_commit_also_after_restarts() {
    let fixture = Fixture::new().await;
    assert_eq!(
        (fixture.copy(Partition(0), Offset(5)).await, fixture.copy(Partition(0), Offset(5)).await, fixture.records()),
        (Ok(true), Ok(true), 1)
    );
    let fixture = fixture.restart().await;
    assert_eq!(
        (fixture.copy(Partition(0), Offset(3)).await, fixture.offset_and_leader_epoch(0).await),
        (Ok(true), Some((3, -1)))
    );
    fixture.commit(Offset(4), AtMs(CREATED_MS)).await;
    let fixture = fixture.restart().await;
    assert_eq!(
        (fixture.copy(Partition(0), Offset(8)).await, fixture.copy(Partition(1), Offset(8)).await),
        (Ok(false), Ok(false))
    );
    assert_eq!(
        (fixture.offset_and_leader_epoch(0).await, fixture.offset_and_leader_epoch(1).await),
        (Some((4, 3)), None)
    );
}

#[tokio::test]
async fn mirrored_offsets_replace_commits_from_before_the_mirror() {
    let fixture = Fixture::new().await;
    fixture.commit(Offset(4), AtMs(CREATED_MS - 1)).await;
    assert_eq!(
        (fixture.copy(Partition(0), Offset(4)).await, fixture.offset_and_leader_epoch(0).await),
        (Ok(true), Some((4, -1)))
    );
}

#[tokio::test]
async fn mirrored_offsets_do_not_overtake_a_commit_in_flight() {
    let fixture = Fixture::new().await;
    fixture.log.delayed.send_replace(true);
    let copy = async {
        while fixture.records() == 0 {
            tokio::task::yield_now().await;
        }
        let copied = tokio::time::timeout(Duration::from_secs(60), fixture.copy(Partition(0), Offset(8))).await;
        fixture.log.delayed.send_replace(false);
        copied
    };
    assert_eq!(tokio::join!(fixture.commit(Offset(4), AtMs(CREATED_MS)), copy).1, Ok(Ok(false)));
    assert_eq!(fixture.offset_and_leader_epoch(0).await, Some((4, 3)));
}

#[tokio::test]
async fn mirrored_offsets_expire_a_retention_time_after_the_promotion() {
    let fixture = Fixture::new().await;
    let retention = GroupCoordinatorSettings::default().offsets_retention_ms;
    let expire_after = async |ms: i64| {
        fixture.clock.advance(ms);
        fixture.groups.remove_expired();
        (fixture.offset_and_leader_epoch(0).await.is_some(), fixture.offset_and_leader_epoch(1).await.is_some())
    };
    fixture.copy(Partition(1), Offset(5)).await.expect("copied");
    fixture.commit(Offset(4), AtMs(CREATED_MS)).await;
    assert_eq!(expire_after(retention * 2).await, (true, true));
    fixture.promote().await;
    assert_eq!(expire_after(retention / 2).await, (true, true));
    assert_eq!(expire_after(retention / 2).await, (false, false));
}

#[tokio::test]
async fn mirrored_offsets_that_arrive_after_the_promotion_are_dropped() {
    let fixture = Fixture::new().await;
    fixture.copy(Partition(0), Offset(5)).await.expect("copied");
    fixture.promote().await;
    fixture.copy(Partition(0), Offset(3)).await.expect("dropped");
    assert_eq!(fixture.offset_and_leader_epoch(0).await, Some((5, -1)));
}

#[tokio::test]
async fn mirrored_offsets_leave_room_for_local_groups() {
    let fixture = Fixture::new().await;
    fixture.copy(Partition(1), Offset(5)).await.expect("copied");
    let mut others = GroupMemoryShare::new(&fixture.groups.memory);
    others.set(MAX_BYTES_FOR_MIRRORS);
    assert_eq!(fixture.copy(Partition(0), Offset(5)).await, Err(ResponseError::InvalidCommitOffsetSize));
    assert_eq!(fixture.copy(Partition(1), Offset(6)).await, Ok(true), "an existing offset");
    fixture.commit(Offset(4), AtMs(CREATED_MS)).await;
}
