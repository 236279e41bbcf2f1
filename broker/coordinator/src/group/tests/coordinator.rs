//! The group coordinator with a log in memory.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use kafka_protocol::ResponseError;
use lockgate_catalog::{CatalogImage, CatalogRecord, Topic};
use lockgate_common::clock::ManualClock;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::builders::{new_topic, offset_value, tool_identity};
use super::memory::{AppendOutcome, MemoryLog, catalog};
use crate::group::limits::{MAX_BYTES, MEMBER_BYTES};
use crate::group::memory::GroupMemoryShare;
use crate::group::{
    CONSUMER_PROTOCOL_TYPE, GroupCoordinator, GroupCoordinatorSettings, GroupProtocol, GroupSeries, GroupState,
    JoinRequest, JoinResponse, MemberIdentity, OffsetCommitValue, SyncRequest, TopicPartition,
};
use crate::runtime::{Coordinator, PartitionOwnership, Requester};

struct CoordinatorFixture {
    coordinator: Arc<GroupCoordinator>,
    clock: Arc<ManualClock>,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl CoordinatorFixture {
    async fn start(log: &Arc<MemoryLog>) -> Self {
        let settings = GroupCoordinatorSettings {
            initial_rebalance_delay: Duration::from_millis(20),
            min_session_timeout: Duration::from_millis(100),
            ..GroupCoordinatorSettings::default()
        };
        let clock = Arc::new(ManualClock::at(1_000_000));
        let coordinator = GroupCoordinator::new(settings, clock.clone(), log.clone(), catalog().await, None);
        let stop = CancellationToken::new();
        let task = tokio::spawn(Arc::clone(&coordinator).run(PartitionOwnership::All, stop.clone()));
        let fixture = Self { coordinator, clock, stop, task };
        fixture.wait_until_loaded().await;
        fixture
    }

    async fn wait_until_loaded(&self) {
        while self.coordinator.list().1.is_some() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    async fn stop(self) {
        self.stop.cancel();
        self.task.await.expect("the coordinator stops");
    }

    /// Creates a stable group with one member.
    async fn create_group(&self) -> JoinResponse {
        let joined = self.coordinator.join(Requester::for_tests(), first_join()).await.expect("joined");
        self.sync(&joined).await.expect("assigned");
        joined
    }

    async fn sync(&self, joined: &JoinResponse) -> Result<Bytes, ResponseError> {
        let sync = SyncRequest {
            identity: identity(&joined.member, joined.generation),
            protocol_type: None,
            protocol: None,
            assignments: vec![(Arc::clone(&joined.member), Bytes::from_static(b"all"))],
        };
        self.coordinator.sync(Requester::for_tests(), sync).await.map(|synced| synced.assignment)
    }

    async fn commit(&self, identity: &MemberIdentity, offset: i64) -> Result<(), ResponseError> {
        self.commit_for(identity, offset, None).await
    }

    async fn commit_for(
        &self,
        identity: &MemberIdentity,
        offset: i64,
        topic_id: Option<Uuid>,
    ) -> Result<(), ResponseError> {
        let value = OffsetCommitValue {
            leader_epoch: 0,
            metadata: "m".into(),
            commit_timestamp: 1_000_000,
            topic_id,
            ..offset_value(offset)
        };
        self.coordinator.commit_offsets(Requester::for_tests(), identity, vec![(partition(), value)]).await
    }

    fn committed(&self) -> Option<i64> {
        let partition = self.coordinator.runtime.partitions.partition_for("g").expect("a log");
        let group = partition.get("g").expect("loaded")?;
        group.lock().offsets.get("t", 0).map(|value| value.offset)
    }
}

fn partition() -> TopicPartition {
    ("t".into(), 0)
}

fn first_join() -> JoinRequest {
    join_request("")
}

fn join_request(member: &str) -> JoinRequest {
    JoinRequest {
        group: "g".into(),
        member: member.into(),
        instance: None,
        client_id: "client".into(),
        client_host: "/::1".into(),
        session_timeout: Duration::from_secs(10),
        rebalance_timeout: Duration::from_secs(60),
        protocol_type: CONSUMER_PROTOCOL_TYPE.into(),
        protocols: vec![GroupProtocol { name: "range".into(), metadata: Bytes::from_static(b"\0\0\0\0\0\0") }],
        require_known_member_id: false,
        may_skip_assignment: false,
        reason: "".into(),
    }
}

fn identity(member: &str, generation: i32) -> MemberIdentity {
    MemberIdentity { group: "g".into(), generation, member: member.into(), instance: None }
}

#[tokio::test]
async fn coordinator_is_loading_before_its_topic_is_open() {
    let settings = GroupCoordinatorSettings::default();
    let clock = Arc::new(ManualClock::at(1_000_000));
    let coordinator = GroupCoordinator::new(settings, clock, MemoryLog::new(), catalog().await, None);
    let running = Arc::clone(&coordinator).run(PartitionOwnership::All, CancellationToken::new());
    assert!(coordinator.is_loading(), "its task has not run yet");
    tokio::spawn(running);
    while coordinator.is_loading() {
        tokio::task::yield_now().await;
    }
    assert_eq!(coordinator.list().1, None);
}

#[tokio::test]
async fn groups_and_offsets_survive_restart() {
    let log = MemoryLog::new();
    let fixture = CoordinatorFixture::start(&log).await;
    let joined = fixture.create_group().await;
    fixture.commit(&identity(&joined.member, 1), 42).await.expect("committed");
    assert_eq!(fixture.committed(), Some(42));
    fixture.stop().await;

    let fixture = CoordinatorFixture::start(&log).await;
    assert_eq!(fixture.committed(), Some(42));
    assert_eq!(fixture.coordinator.heartbeat(Requester::for_tests(), &identity(&joined.member, 1)), Ok(()));
    let described = fixture.coordinator.describe("g").expect("described");
    assert_eq!((described.state, &*described.protocol, described.members.len()), (GroupState::Stable, "range", 1));
    assert_eq!(described.members[0].assignment, "all");
    assert_eq!(fixture.commit(&identity(&joined.member, 1), 43).await, Ok(()));
    assert_eq!(fixture.coordinator.counts().members, 1);
    fixture.stop().await;
}

#[tokio::test]
async fn requests_before_load_are_refused() {
    let log = MemoryLog::new();
    let coordinator = GroupCoordinator::new(
        GroupCoordinatorSettings::default(),
        Arc::new(ManualClock::at(0)),
        log,
        catalog().await,
        None,
    );
    assert_eq!(
        coordinator.heartbeat(Requester::for_tests(), &identity("m", 1)),
        Ok(()),
        "sessions start after the load"
    );
    assert_eq!(coordinator.describe("g"), Err(ResponseError::CoordinatorLoadInProgress));
    let refused = coordinator.join(Requester::for_tests(), first_join()).await.expect_err("refused");
    assert_eq!(refused.code, ResponseError::CoordinatorLoadInProgress);
}

#[tokio::test]
async fn commit_takes_effect_when_durable() {
    let log = MemoryLog::new();
    let fixture = CoordinatorFixture::start(&log).await;
    log.delayed.send_replace(true);
    let tool = tool_identity("g");
    let mut commit = Box::pin(fixture.commit(&tool, 7));
    assert!(tokio::time::timeout(Duration::from_millis(20), &mut commit).await.is_err());
    assert_eq!(fixture.committed(), None);
    // The client disconnects. The commit takes effect anyway.
    drop(commit);
    log.delayed.send_replace(false);
    while fixture.committed().is_none() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(fixture.committed(), Some(7));
    fixture.stop().await;
}

/// Clients can fetch offsets without waiting for the response to their commit.
#[tokio::test]
async fn offset_fetch_waits_for_commit_in_flight() {
    let log = MemoryLog::new();
    let fixture = CoordinatorFixture::start(&log).await;
    let tool = tool_identity("g");
    fixture.commit(&tool, 7).await.expect("committed");
    log.delayed.send_replace(true);
    let commit = fixture.commit(&tool, 8);
    let offset = |offsets: &crate::group::GroupOffsets| offsets.get("t", 0).map(|value| value.offset);
    let (committed, fetched) = tokio::join!(commit, async {
        let mut fetched = Box::pin(fixture.coordinator.read_offsets("g", offset));
        assert!(tokio::time::timeout(Duration::from_millis(20), &mut fetched).await.is_err());
        log.delayed.send_replace(false);
        fetched.await
    });
    assert_eq!((committed, fetched), (Ok(()), Ok(Some(8))));
    fixture.stop().await;
}

#[tokio::test]
async fn failed_append_reloads_groups() {
    let log = MemoryLog::new();
    let fixture = CoordinatorFixture::start(&log).await;
    let tool = tool_identity("g");
    fixture.commit(&tool, 1).await.expect("committed");
    // The coordinator cannot know whether the records are stored, so it reads the log.
    *log.outcome.lock() = AppendOutcome::FailedAfterWrite;
    assert_eq!(fixture.commit(&tool, 2).await, Err(ResponseError::NotCoordinator));
    *log.outcome.lock() = AppendOutcome::Durable;
    tokio::time::sleep(Duration::from_millis(20)).await;
    fixture.wait_until_loaded().await;
    assert_eq!(fixture.committed(), Some(2));
    *log.outcome.lock() = AppendOutcome::NotLeader;
    assert_eq!(fixture.commit(&tool, 3).await, Err(ResponseError::NotCoordinator));
    *log.outcome.lock() = AppendOutcome::Durable;
    tokio::time::sleep(Duration::from_millis(20)).await;
    fixture.wait_until_loaded().await;
    assert_eq!(fixture.committed(), Some(2));
    assert_eq!(fixture.commit(&tool, 4).await, Ok(()));
    fixture.stop().await;
}

#[tokio::test]
async fn waiting_joins_are_refused_when_broker_stops() {
    let log = MemoryLog::new();
    let fixture = CoordinatorFixture::start(&log).await;
    let joined = fixture.create_group().await;
    let coordinator = Arc::clone(&fixture.coordinator);
    let waiting = tokio::spawn(async move { coordinator.join(Requester::for_tests(), first_join()).await });
    while fixture.coordinator.describe("g").expect("described").state == GroupState::Stable {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    drop(joined);
    fixture.stop().await;
    let refused = waiting.await.expect("answered").expect_err("refused");
    assert_eq!(refused.code, ResponseError::NotCoordinator);
}

#[tokio::test]
async fn timer_expires_sessions() {
    let log = MemoryLog::new();
    let fixture = CoordinatorFixture::start(&log).await;
    let short = JoinRequest { session_timeout: Duration::from_millis(100), ..first_join() };
    let joined = fixture.coordinator.join(Requester::for_tests(), short).await.expect("joined");
    fixture.sync(&joined).await.expect("assigned");
    while fixture.coordinator.describe("g").expect("described").state != GroupState::Empty {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert_eq!(
        fixture.coordinator.heartbeat(Requester::for_tests(), &identity(&joined.member, 1)),
        Err(ResponseError::UnknownMemberId)
    );
    fixture.stop().await;
}

#[tokio::test]
async fn joins_outside_limits_are_refused() {
    let log = MemoryLog::new();
    let fixture = CoordinatorFixture::start(&log).await;
    let refused = async |join: JoinRequest| {
        fixture.coordinator.join(Requester::for_tests(), join).await.expect_err("refused").code
    };
    let session = |ms| JoinRequest { session_timeout: Duration::from_millis(ms), ..first_join() };
    assert_eq!(refused(session(99)).await, ResponseError::InvalidSessionTimeout);
    assert_eq!(refused(session(1_800_001)).await, ResponseError::InvalidSessionTimeout);
    assert_eq!(refused(JoinRequest { group: "".into(), ..first_join() }).await, ResponseError::InvalidGroupId);
    assert_eq!(
        refused(JoinRequest { instance: Some("x".repeat(1_001).into()), ..first_join() }).await,
        ResponseError::InvalidRequest
    );
    assert_eq!(refused(join_request("unknown")).await, ResponseError::UnknownMemberId);
    assert_eq!(fixture.coordinator.list().0, Vec::new(), "refused requests create no groups");
    fixture.stop().await;
}

#[tokio::test]
async fn deleted_groups_and_offsets_stay_deleted() {
    let log = MemoryLog::new();
    let fixture = CoordinatorFixture::start(&log).await;
    let joined = fixture.create_group().await;
    fixture.commit(&identity(&joined.member, 1), 5).await.expect("committed");
    let id = "g".into();
    assert_eq!(fixture.coordinator.delete_group(Requester::for_tests(), &id).await, Err(ResponseError::NonEmptyGroup));
    let left = fixture
        .coordinator
        .leave(Requester::for_tests(), &id, &[(Arc::clone(&joined.member), None), ("x".into(), None)], "")
        .await;
    assert_eq!(left, Ok(vec![Ok(()), Err(ResponseError::UnknownMemberId)]));
    assert_eq!(
        fixture.coordinator.delete_offsets(Requester::for_tests(), &id, vec![partition()]).await,
        Ok(vec![Ok(())])
    );
    assert_eq!(fixture.committed(), None);
    fixture.commit(&tool_identity("g"), 6).await.expect("committed");
    assert_eq!(fixture.coordinator.delete_group(Requester::for_tests(), &id).await, Ok(()));
    assert_eq!(fixture.coordinator.describe("g"), Err(ResponseError::GroupIdNotFound));
    assert_eq!(
        fixture.coordinator.delete_group(Requester::for_tests(), &id).await,
        Err(ResponseError::GroupIdNotFound)
    );
    fixture.stop().await;

    let fixture = CoordinatorFixture::start(&log).await;
    assert_eq!(fixture.committed(), None);
    assert_eq!(fixture.coordinator.list(), (Vec::new(), None));
    fixture.stop().await;
}

#[tokio::test]
async fn expired_offsets_and_empty_groups_are_removed() {
    let log = MemoryLog::new();
    let fixture = CoordinatorFixture::start(&log).await;
    fixture.commit(&tool_identity("g"), 6).await.expect("committed");
    fixture.coordinator.remove_expired();
    assert_eq!(fixture.committed(), Some(6));
    fixture.clock.advance(7 * 24 * 3_600 * 1_000);
    fixture.coordinator.remove_expired();
    while fixture.committed().is_some() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    fixture.coordinator.remove_expired();
    assert_eq!(fixture.coordinator.list().0, Vec::new());
    fixture.stop().await;
    let fixture = CoordinatorFixture::start(&log).await;
    assert_eq!(fixture.committed(), None);
    fixture.stop().await;
}

#[tokio::test]
async fn deleted_topic_removes_its_offsets() {
    let log = MemoryLog::new();
    let fixture = CoordinatorFixture::start(&log).await;
    let image = topics(&["t", "other"]);
    let change = async |record: CatalogRecord| {
        let changed = fixture.coordinator.catalog.change(|_| Ok::<_, Infallible>((vec![record.clone()], ())));
        changed.await.expect("changed");
    };
    let id = |name| image.topic(name).expect("a topic").id;
    for topic in image.topics.values() {
        change(CatalogRecord::Topic(Topic::clone(topic))).await;
    }
    fixture.commit_for(&tool_identity("g"), 6, Some(id("t"))).await.expect("committed");
    change(CatalogRecord::TopicDeleted { id: id("other") }).await;
    assert_eq!(fixture.committed(), Some(6));
    change(CatalogRecord::TopicDeleted { id: id("t") }).await;
    while fixture.committed().is_some() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    fixture.stop().await;
}

#[tokio::test]
async fn series_have_whole_groups_with_members_first() {
    let log = MemoryLog::new();
    let fixture = CoordinatorFixture::start(&log).await;
    let image = topics(&["t"]);
    let joined = fixture.create_group().await;
    fixture.commit(&identity(&joined.member, 1), 5).await.expect("committed");

    fixture.commit(&tool_identity("a"), 7).await.expect("committed");
    fixture.commit(&tool_identity("b"), 8).await.expect("committed");
    let series = |max_series| {
        let (groups, omitted) = fixture.coordinator.series(&image, max_series);
        let offset = |group: &GroupSeries| (group.group.to_string(), group.members, group.offsets[0].offset);
        let (summed, whole): (Vec<_>, Vec<_>) = groups.into_iter().partition(|group| group.has_only_sums);
        (whole.iter().map(offset).collect::<Vec<_>>(), summed.len(), omitted)
    };
    let g = ("g".to_owned(), 1, 5);
    let a = ("a".to_owned(), 0, 7);
    let b = ("b".to_owned(), 0, 8);
    assert_eq!(series(9), (vec![g.clone(), a.clone(), b], 0, 0));
    assert_eq!(series(8), (vec![g.clone(), a], 1, 0));
    assert_eq!(series(5), (vec![g], 2, 0));
    assert_eq!(series(1), (Vec::new(), 1, 6));
    let (groups, _) = fixture.coordinator.series(&CatalogImage::default(), 9);
    assert!(groups.iter().all(|group| group.offsets.is_empty()), "a deleted topic has no lag");
    fixture.stop().await;
}

#[tokio::test]
async fn memory_of_groups_is_counted() {
    let log = MemoryLog::new();
    let fixture = CoordinatorFixture::start(&log).await;
    let memory = || fixture.coordinator.memory_bytes();
    assert_eq!(memory(), 0);
    let joined = fixture.create_group().await;
    let with_member = memory();
    assert!(with_member > 500, "{with_member}");
    fixture.commit(&identity(&joined.member, 1), 5).await.expect("committed");
    let with_offset = memory();
    assert!(with_offset > with_member, "{with_offset}");
    fixture.commit(&identity(&joined.member, 1), 6).await.expect("committed");
    assert_eq!(memory(), with_offset, "a commit replaces the one before");
    let id = "g".into();
    fixture.coordinator.leave(Requester::for_tests(), &id, &[(joined.member, None)], "").await.expect("left");
    assert_eq!(memory(), with_offset - with_member);
    fixture.coordinator.delete_group(Requester::for_tests(), &id).await.expect("deleted");
    while memory() > 0 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    fixture.stop().await;
}

#[tokio::test]
async fn unused_member_ids_count_as_memory() {
    let fixture = CoordinatorFixture::start(&MemoryLog::new()).await;
    let without_id = JoinRequest { require_known_member_id: true, ..first_join() };
    let refusal = fixture.coordinator.join(Requester::for_tests(), without_id).await.expect_err("an id");
    assert_eq!(refusal.code, ResponseError::MemberIdRequired);
    assert_eq!(fixture.coordinator.memory_bytes(), MEMBER_BYTES + refusal.member.len());
    fixture.stop().await;
}

#[tokio::test]
async fn requests_for_a_busy_group_wait_in_their_order() {
    let fixture = CoordinatorFixture::start(&MemoryLog::new()).await;
    let joined = fixture.create_group().await;
    let member = identity(&joined.member, 1);
    let entry = fixture.coordinator.runtime.partitions.find("g").expect("loaded").expect("a group");
    let mut turn = entry.wait_for_turn().await;
    turn.hold().await;

    let leaving = [(Arc::clone(&joined.member), None)];
    let mut commit = Box::pin(fixture.commit(&member, 5));
    let mut leave = Box::pin(fixture.coordinator.leave(Requester::for_tests(), &member.group, &leaving, ""));
    assert_eq!(commit.as_mut().now_or_never(), None);
    assert_eq!(leave.as_mut().now_or_never(), None);

    // The first generation of another group needs the timers, which this group must not hold up.
    fixture.coordinator.timers.add(tokio::time::Instant::now(), &entry);
    let other = JoinRequest { group: "other".into(), ..first_join() };
    fixture.coordinator.join(Requester::for_tests(), other).await.expect("joined");
    assert_eq!(fixture.committed(), None);

    // The commit is not polled before the member has left, and is accepted all the same.
    drop(turn);
    assert_eq!(leave.await, Ok(vec![Ok(())]));
    assert_eq!(commit.await, Ok(()));
    assert_eq!(fixture.committed(), Some(5));
    fixture.stop().await;
}

#[tokio::test]
async fn memory_limit_refuses_growth_only() {
    let log = MemoryLog::new();
    let fixture = CoordinatorFixture::start(&log).await;
    let joined = fixture.create_group().await;
    let member = identity(&joined.member, 1);
    fixture.commit(&member, 5).await.expect("committed");
    let mut others = GroupMemoryShare::new(&fixture.coordinator.memory);
    others.set(MAX_BYTES);
    others.assign(&Requester::for_tests().principal);
    assert_eq!(fixture.commit(&member, 6).await, Ok(()), "an existing offset");
    assert_eq!(fixture.coordinator.heartbeat(Requester::for_tests(), &member), Ok(()));
    let other = tool_identity("other");
    assert_eq!(fixture.commit(&other, 1).await, Err(ResponseError::InvalidCommitOffsetSize));
    let refused = fixture.coordinator.join(Requester::for_tests(), first_join()).await.expect_err("refused");
    assert_eq!(refused.code, ResponseError::GroupMaxSizeReached);
    let again = fixture
        .coordinator
        .join(Requester::for_tests(), JoinRequest { member: Arc::clone(&joined.member), ..first_join() })
        .await;
    assert!(again.is_ok(), "an existing member: {again:?}");
    let newcomer = Requester { principal: "User:newcomer".into(), ..Requester::for_tests().clone() };
    let value = fixture
        .coordinator
        .read_offsets(&member.group, |offsets| offsets.iter().next().map(|stored| stored.value.clone()))
        .await;
    let offsets = vec![(partition(), value.expect("read").expect("an offset"))];
    let small = tool_identity("small");
    assert_eq!(fixture.coordinator.commit_offsets(&newcomer, &small, offsets).await, Ok(()), "the reserve");
    drop(others);
    assert_eq!(fixture.commit(&other, 1).await, Ok(()));
    fixture.stop().await;
}

fn topics(names: &[&str]) -> CatalogImage {
    let mut image = CatalogImage::default();
    for name in names {
        let topic = new_topic(Uuid::new_v4(), name, 1);
        image.apply(&CatalogRecord::Topic(topic));
    }
    image
}

#[test]
fn offsets_belong_to_topic_id_of_commit() {
    let id = |image: &CatalogImage| image.topic("t").map(|topic| topic.id);
    let image = topics(&["t"]);
    let offset = |topic_id| OffsetCommitValue { topic_id, ..offset_value(1) };
    assert!(offset(id(&image)).is_current(&image, "t"));
    assert!(offset(None).is_current(&image, "t"), "no topic id");
    assert!(!offset(id(&image)).is_current(&topics(&["t"]), "t"), "another topic with that name");
    assert!(!offset(id(&image)).is_current(&CatalogImage::default(), "t"), "no topic with that name");
    let mut in_cluster = CatalogImage { data_shards: 1, ..CatalogImage::default() };
    assert!(offset(id(&image)).is_current(&in_cluster, "t"), "a new topic may not have arrived");
    let old = CatalogImage { data_shards: 1, ..topics(&["t"]) };
    assert!(
        !offset(id(&image)).is_current(&old, "t") && !offset(id(&image)).is_orphaned(&old, "t"),
        "this catalog may be older, so the offset stays"
    );
    in_cluster.apply(&CatalogRecord::TopicDeleted { id: id(&image).expect("a topic") });
    assert!(!offset(id(&image)).is_current(&in_cluster, "t"), "deleted");
    assert!(offset(id(&image)).is_orphaned(&in_cluster, "t"));
}
