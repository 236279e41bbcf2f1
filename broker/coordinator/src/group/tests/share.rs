//! Share groups: members, and the fencing of delivery states.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use lockgate_catalog::mirrors::TopicMirror;
use lockgate_catalog::{Catalog, CatalogRecord, Topic};
use lockgate_common::clock::ManualClock;
use lockgate_share_groups::state::Snapshot;
use tokio_util::sync::{CancellationToken, DropGuard};
use uuid::Uuid;

use super::builders::{new_topic, tool_identity};
use super::memory::{AppendOutcome, MemoryLog, catalog};
use crate::group::limits::{MAX_GROUP_BYTES, MAX_OFFSETS_PER_GROUP};
use crate::group::modern::{JOIN_GROUP_EPOCH, LEAVE_GROUP_EPOCH};
use crate::group::{
    ConsumerHeartbeatResponse, GroupCoordinator, GroupState, GroupType, LoadedShareState, MirroredOffset,
    ShareHeartbeatRequest, ShareStateLoad, ShareStateWrite, StartOffset,
};
use crate::runtime::{Coordinator, PartitionOwnership, Requester};

struct Sequence(u64);

struct Offset(i64);

const TOPIC: Uuid = Uuid::from_u128(1);
const NOW_MS: i64 = 1_000_000;

struct Fixture {
    log: Arc<MemoryLog>,
    catalog: Arc<Catalog>,
    groups: Arc<GroupCoordinator>,
    clock: Arc<ManualClock>,
    _stop: DropGuard,
}

fn topic(partitions: i32) -> Topic {
    new_topic(TOPIC, "t", partitions)
}

impl Fixture {
    async fn new() -> Self {
        let fixture = Self::start(MemoryLog::new(), catalog().await).await;
        fixture.change(CatalogRecord::Topic(topic(1))).await;
        fixture
    }

    async fn start(log: Arc<MemoryLog>, catalog: Arc<Catalog>) -> Self {
        let clock = Arc::new(ManualClock::at(NOW_MS));
        let stop = CancellationToken::new();
        let groups = GroupCoordinator::new(Default::default(), clock.clone(), log.clone(), catalog.clone(), None);
        tokio::spawn(Arc::clone(&groups).run(PartitionOwnership::All, stop.clone()));
        while groups.list().1.is_some() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        Self { log, catalog, groups, clock, _stop: stop.drop_guard() }
    }

    async fn restart(self) -> Self {
        Self::start(self.log.clone(), self.catalog.clone()).await
    }

    async fn change(&self, record: CatalogRecord) {
        self.catalog.change(|_| Ok::<_, Infallible>((vec![record.clone()], ()))).await.expect("changed");
    }

    async fn heartbeat(&self, member: &str, epoch: i32) -> Result<ConsumerHeartbeatResponse, ResponseError> {
        let topic_names = (epoch == JOIN_GROUP_EPOCH).then(|| vec!["t".into()]);
        let request = ShareHeartbeatRequest {
            group: "g".into(),
            member: member.into(),
            epoch,
            topic_names,
            ..Default::default()
        };
        self.groups.share_heartbeat(Requester::for_tests(), &request).await.map_err(|error| error.code)
    }

    async fn load(&self, leader_epoch: i32) -> Result<LoadedShareState, ResponseError> {
        let loads = [ShareStateLoad { topic: TOPIC, partition: 0, leader_epoch }];
        self.groups.load_share_states("g", &loads).await?.remove(0)
    }

    async fn write(
        &self,
        state_epoch: u64,
        Sequence(sequence): Sequence,
        Offset(offset): Offset,
    ) -> Result<(), ResponseError> {
        let snapshot = Some(Snapshot::at(offset));
        let write = ShareStateWrite { topic: TOPIC, partition: 0, state_epoch, sequence, snapshot };
        self.groups.write_share_states("g", vec![write]).await?.remove(0)
    }

    async fn start_offsets(&self) -> Vec<Option<i64>> {
        let offsets = self.groups.share_offsets("g").await.expect("offsets");
        offsets.iter().map(|offset| offset.snapshot.as_ref().map(Snapshot::start_offset)).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn members_share_partitions_and_survive_restart_until_their_sessions_end() {
    let fixture = Fixture::new().await;
    for (member, epoch) in [("a", 2), ("b", 3)] {
        let joined = fixture.heartbeat(member, JOIN_GROUP_EPOCH).await.expect("joined");
        assert_eq!((joined.epoch, joined.assignment), (epoch, Some(vec![(TOPIC, vec![0])])));
    }
    assert_eq!(fixture.heartbeat("a", 9).await, Err(ResponseError::FencedMemberEpoch));
    assert_eq!(fixture.heartbeat("c", 2).await, Err(ResponseError::UnknownMemberId));
    fixture.change(CatalogRecord::Topic(topic(2))).await;
    assert_eq!(fixture.heartbeat("a", 2).await.map(|response| response.epoch), Ok(4));
    assert_eq!(fixture.heartbeat("a", 2).await.map(|response| response.epoch), Ok(4), "the response was lost");
    assert_eq!(fixture.start_offsets().await, [None, Some(0)], "an added partition is read from its start");

    let before = fixture.groups.describe_share_group("g");
    let fixture = fixture.restart().await;
    assert_eq!(fixture.groups.describe_share_group("g"), before);
    tokio::time::sleep(Duration::from_secs(30)).await;
    fixture.heartbeat("a", 4).await.expect("a member");
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!(fixture.heartbeat("b", 3).await, Err(ResponseError::UnknownMemberId));
    assert_eq!(fixture.heartbeat("a", 4).await.expect("a member").assignment, Some(vec![(TOPIC, vec![0, 1])]));
}

#[tokio::test]
async fn partition_that_is_added_without_members_has_lag() {
    let fixture = Fixture::new().await;
    fixture
        .groups
        .alter_share_offsets(
            Requester::for_tests(),
            &"g".into(),
            &[StartOffset { topic: TOPIC, partition: 0, offset: 5 }],
        )
        .await
        .expect("set");
    fixture.change(CatalogRecord::Topic(topic(2))).await;
    assert_eq!(fixture.start_offsets().await, [Some(5), Some(0)]);
    let series = |max_series| fixture.groups.series(&fixture.catalog.image(), max_series);
    assert_eq!(series(4).0[0].offsets[1].lag(&(3..12)), 9);
    assert!(series(3).0[0].has_only_sums);
    assert_eq!(series(0), (Vec::new(), 4));
}

#[tokio::test]
async fn share_group_is_short_lived_until_its_use_spans_an_hour() {
    let is_short_lived = |fixture: &Fixture| fixture.groups.series(&fixture.catalog.image(), 9).0[0].is_short_lived;
    let fixture = Fixture::new().await;
    fixture.heartbeat("a", JOIN_GROUP_EPOCH).await.expect("joined");
    let epoch = fixture.load(1).await.expect("loaded").state_epoch;
    fixture.write(epoch, Sequence(1), Offset(10)).await.expect("stored");

    let fixture = fixture.restart().await;
    fixture.clock.advance(3_599_000);
    fixture.write(epoch, Sequence(2), Offset(20)).await.expect("stored");
    assert!(is_short_lived(&fixture));

    fixture.clock.advance(1_000);
    fixture.write(epoch, Sequence(3), Offset(30)).await.expect("stored");
    assert!(!is_short_lived(&fixture.restart().await));
}

#[tokio::test]
async fn late_writes_are_fenced_also_after_restart() {
    let fixture = Fixture::new().await;
    assert_eq!(fixture.load(1).await, Err(ResponseError::GroupIdNotFound));
    fixture.heartbeat("a", JOIN_GROUP_EPOCH).await.expect("joined");
    let first = fixture.load(1).await.expect("loaded");
    assert_eq!(first.snapshot, None);
    fixture.write(first.state_epoch, Sequence(2), Offset(20)).await.expect("stored");
    let fixture = fixture.restart().await;
    fixture.write(first.state_epoch, Sequence(1), Offset(10)).await.expect("overtaken");
    let second = fixture.load(2).await.expect("loaded");
    assert_eq!(second.snapshot, Some(Snapshot::at(20)));
    let fixture = fixture.restart().await;
    assert_eq!(fixture.write(first.state_epoch, Sequence(3), Offset(30)).await, Err(ResponseError::FencedStateEpoch));
    assert_eq!(fixture.load(1).await, Err(ResponseError::FencedLeaderEpoch));

    let reset = async || {
        fixture
            .groups
            .alter_share_offsets(
                Requester::for_tests(),
                &"g".into(),
                &[
                    StartOffset { topic: TOPIC, partition: 0, offset: 9 },
                    StartOffset { topic: TOPIC, partition: 0, offset: 5 },
                ],
            )
            .await
            .map_err(|error| error.code)
    };
    assert_eq!(reset().await, Err(ResponseError::NonEmptyGroup));
    fixture.heartbeat("a", LEAVE_GROUP_EPOCH).await.expect("left");
    assert_eq!(reset().await, Ok(()));
    assert_eq!(fixture.write(second.state_epoch, Sequence(1), Offset(40)).await, Err(ResponseError::FencedStateEpoch));
    assert_eq!(fixture.groups.series(&fixture.catalog.image(), 9).0[0].offsets[0].lag(&(0..12)), 7);
    assert_eq!(fixture.groups.delete_share_offsets(None, "g", &[TOPIC]).await, Ok([TOPIC].into()));
    assert_eq!(fixture.load(2).await, Err(ResponseError::InvalidRequest));
}

#[tokio::test(start_paused = true)]
async fn write_is_confirmed_only_when_durable() {
    let fixture = Fixture::new().await;
    fixture.heartbeat("a", JOIN_GROUP_EPOCH).await.expect("joined");
    let epoch = fixture.load(1).await.expect("loaded").state_epoch;
    fixture.log.delayed.send_replace(true);
    for attempt in ["first", "repeated"] {
        assert!(
            tokio::time::timeout(Duration::from_secs(1), fixture.write(epoch, Sequence(1), Offset(7))).await.is_err(),
            "{attempt}"
        );
    }
    fixture.log.delayed.send_replace(false);
    assert_eq!(fixture.write(epoch, Sequence(1), Offset(7)).await, Ok(()));
    *fixture.log.outcome.lock() = AppendOutcome::FailedAfterWrite;
    assert_eq!(fixture.write(epoch, Sequence(2), Offset(8)).await, Err(ResponseError::NotCoordinator));
}

#[tokio::test]
async fn share_group_keeps_its_kind_until_it_is_deleted() {
    let fixture = Fixture::new().await;
    fixture.heartbeat("a", JOIN_GROUP_EPOCH).await.expect("joined");
    assert_eq!(
        fixture.groups.delete_group(Requester::for_tests(), &"g".into()).await,
        Err(ResponseError::NonEmptyGroup)
    );
    fixture.heartbeat("a", LEAVE_GROUP_EPOCH).await.expect("left");
    fixture.change(CatalogRecord::TopicDeleted { id: TOPIC }).await;
    fixture.groups.remove_expired();
    assert_eq!(fixture.start_offsets().await, []);
    let listed = fixture.groups.list().0.remove(0);
    assert_eq!((listed.kind, listed.state, &*listed.protocol_type), (GroupType::Share, GroupState::Empty, "share"));
    let tool = tool_identity("g");
    assert_eq!(
        fixture.groups.commit_offsets(Requester::for_tests(), &tool, Vec::new()).await,
        Err(ResponseError::GroupIdNotFound)
    );
    assert_eq!(fixture.groups.heartbeat(Requester::for_tests(), &tool), Err(ResponseError::UnknownMemberId));
    assert_eq!(fixture.groups.delete_group(Requester::for_tests(), &"g".into()).await, Ok(()));
    assert_eq!(fixture.restart().await.groups.list().0, []);
}

#[tokio::test]
async fn request_beyond_the_limits_of_a_group_does_not_create_it() {
    let fixture = Fixture::new().await;
    let offsets: Vec<_> = (0..=MAX_OFFSETS_PER_GROUP as i32)
        .map(|partition| StartOffset { topic: TOPIC, partition, offset: 0 })
        .collect();
    let altered = fixture.groups.alter_share_offsets(Requester::for_tests(), &"g".into(), &offsets).await;
    assert_eq!(altered.map_err(|error| error.code), Err(ResponseError::GroupMaxSizeReached));
    let topic_names = Some(vec!["t".repeat(MAX_GROUP_BYTES).into()]);
    let request = ShareHeartbeatRequest { group: "g".into(), member: "a".into(), topic_names, ..Default::default() };
    let joined = fixture.groups.share_heartbeat(Requester::for_tests(), &request).await;
    assert_eq!(joined.map_err(|error| error.code), Err(ResponseError::GroupMaxSizeReached));
    assert_eq!(fixture.restart().await.groups.list().0, []);
}

#[tokio::test]
async fn mirror_copies_start_offsets_until_the_group_is_used() {
    let fixture = Fixture::new().await;
    fixture.change(CatalogRecord::Topic(Topic { mirror: Some(Box::<TopicMirror>::default()), ..topic(1) })).await;
    let copy = async |offset| {
        let offsets = vec![MirroredOffset { topic: TOPIC, partition: 0, offset, metadata: String::new() }];
        fixture.groups.store_mirrored_share_offsets(&"g".into(), NOW_MS, offsets).await
    };
    assert_eq!((copy(3).await, copy(4).await, fixture.start_offsets().await), (Ok(true), Ok(true), vec![Some(4)]));
    fixture.write(fixture.load(1).await.expect("loaded").state_epoch, Sequence(1), Offset(6)).await.expect("stored");
    assert_eq!((copy(5).await, fixture.start_offsets().await), (Ok(false), vec![Some(6)]));
}
