//! Scenarios of one classic group.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use tokio::sync::oneshot::Receiver;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::time::Instant;

use super::builders::{offset_value, tool_identity};
use crate::group::classic::ClassicGroup;
use crate::group::limits::{MAX_GROUP_BYTES, MAX_OFFSET_BYTES_PER_GROUP, MAX_OFFSETS_PER_GROUP, OFFSET_BYTES};
use crate::group::member::{
    GroupProtocol, JoinRequest, JoinResponse, JoinResult, MemberIdentity, SyncRequest, SyncResult,
};
use crate::group::memory::MemoryRoom;
use crate::group::records::{GroupMetadataValue, OffsetCommitValue};
use crate::group::state::{CurrentTime, Group, GroupChange, GroupKind, GroupState};
use crate::group::{CONSUMER_PROTOCOL_TYPE, GroupCoordinatorSettings};

const SESSION_TIMEOUT: Duration = Duration::from_secs(10);
const REBALANCE_TIMEOUT: Duration = Duration::from_secs(60);

/// A group whose changes are durable at once, with a manual clock.
struct ClassicGroupFixture {
    group: Group,
    now: CurrentTime,
    stored: Vec<GroupMetadataValue>,
}

impl ClassicGroupFixture {
    fn new() -> Self {
        Self::with(GroupCoordinatorSettings {
            initial_rebalance_delay: Duration::from_secs(3),
            ..GroupCoordinatorSettings::default()
        })
    }

    fn with(settings: GroupCoordinatorSettings) -> Self {
        let now = CurrentTime { at: Instant::now(), wall_ms: 1_000_000 };
        Self { group: Group::new("g".into(), Arc::new(settings), now), now, stored: Vec::new() }
    }

    fn classic(&self) -> &ClassicGroup {
        let GroupKind::Classic(classic) = &self.group.kind else { panic!("not a classic group") };
        classic
    }

    fn classic_mut(&mut self) -> &mut ClassicGroup {
        let GroupKind::Classic(classic) = &mut self.group.kind else { panic!("not a classic group") };
        classic
    }

    fn sync_without_write(&mut self, sync: SyncRequest) -> Receiver<SyncResult> {
        let now = self.now;
        self.classic_mut().sync(sync, MemoryRoom::UNLIMITED, now)
    }

    fn advance(&mut self, by: Duration) {
        self.now.at += by;
        self.now.wall_ms += by.as_millis() as i64;
        self.group.expire_deadlines(self.now);
        self.write();
    }

    fn complete_join_phase(&mut self) {
        while self.classic().state == GroupState::PreparingRebalance {
            self.advance(Duration::from_secs(1));
        }
    }

    fn write(&mut self) {
        while let Some((write, value)) = self.group.take_metadata_write() {
            self.stored.push(value);
            let number = self.group.add_in_flight(GroupChange::MetadataWritten(write));
            self.group.apply_durable(number, self.now);
        }
    }

    fn join(&mut self, join: JoinRequest) -> Receiver<JoinResult> {
        let receiver = self.group.join(join, MemoryRoom::UNLIMITED, self.now);
        self.write();
        receiver
    }

    fn sync(&mut self, joined: &JoinResponse, assignments: &[(&Arc<str>, &'static str)]) -> Receiver<SyncResult> {
        let assignments =
            assignments.iter().map(|(id, text)| (Arc::clone(id), Bytes::from_static(text.as_bytes()))).collect();
        let sync = SyncRequest {
            identity: identity(&joined.member, joined.generation),
            protocol_type: Some(CONSUMER_PROTOCOL_TYPE.into()),
            protocol: joined.protocol.clone(),
            assignments,
        };
        let receiver = self.sync_without_write(sync);
        self.write();
        receiver
    }

    fn heartbeat(&mut self, member: &Arc<str>, generation: i32) -> Result<(), ResponseError> {
        let now = self.now;
        self.classic_mut().heartbeat(&identity(member, generation), now)
    }

    fn leave(&mut self, member: &str, instance: Option<&Arc<str>>) -> Result<(), ResponseError> {
        let result = self.classic_mut().leave(member, instance, "");
        let now = self.now;
        self.classic_mut().rebalance_remaining(now);
        self.write();
        result
    }

    /// Creates a stable group. The first member is the leader.
    fn stable_group_of(&mut self, count: usize) -> Vec<JoinResponse> {
        let waiting: Vec<_> = (0..count).map(|_| self.join(new_member())).collect();
        self.complete_join_phase();
        let joined: Vec<_> = waiting.into_iter().map(answered).collect();
        self.sync_all(&joined);
        joined
    }

    /// All members send SyncGroup, the leader last.
    fn sync_all(&mut self, joined: &[JoinResponse]) {
        let leader = Arc::clone(&joined[0].leader);
        let assignments: Vec<_> = joined.iter().map(|joined| (&joined.member, "share")).collect();
        let followers = joined.iter().filter(|joined| joined.member != leader);
        let mut waiting: Vec<_> = followers.map(|joined| self.sync(joined, &[])).collect();
        let leading = joined.iter().find(|joined| joined.member == leader).expect("the leader has joined");
        waiting.push(self.sync(leading, &assignments));
        for mut receiver in waiting {
            assert_eq!(response_if_ready(&mut receiver).expect("an answer").expect("assigned").assignment, "share");
        }
        assert_eq!(self.classic().state, GroupState::Stable);
    }
}

fn member_with_id(id: &str) -> JoinRequest {
    JoinRequest {
        group: "g".into(),
        member: id.into(),
        instance: None,
        client_id: "client".into(),
        client_host: "/127.0.0.1".into(),
        session_timeout: SESSION_TIMEOUT,
        rebalance_timeout: REBALANCE_TIMEOUT,
        protocol_type: CONSUMER_PROTOCOL_TYPE.into(),
        protocols: vec![protocol_with_metadata("range", "meta")],
        require_known_member_id: false,
        may_skip_assignment: false,
        reason: "".into(),
    }
}

fn new_member() -> JoinRequest {
    member_with_id("")
}

fn static_member(instance: &str) -> JoinRequest {
    JoinRequest { instance: Some(instance.into()), ..new_member() }
}

fn protocol_with_metadata(name: &str, metadata: &'static str) -> GroupProtocol {
    GroupProtocol { name: name.into(), metadata: Bytes::from_static(metadata.as_bytes()) }
}

fn identity(member: &Arc<str>, generation: i32) -> MemberIdentity {
    MemberIdentity { group: "g".into(), generation, member: Arc::clone(member), instance: None }
}

fn response_if_ready<T>(receiver: &mut Receiver<T>) -> Option<T> {
    match receiver.try_recv() {
        Ok(answer) => Some(answer),
        Err(TryRecvError::Empty) => None,
        Err(TryRecvError::Closed) => panic!("the sender was dropped"),
    }
}

fn answered(mut receiver: Receiver<JoinResult>) -> JoinResponse {
    response_if_ready(&mut receiver).expect("an answer").expect("joined")
}

fn refused(mut receiver: Receiver<JoinResult>) -> (ResponseError, Arc<str>) {
    let refused = response_if_ready(&mut receiver).expect("an answer").expect_err("refused");
    (refused.code, refused.member)
}

#[test]
fn initial_delay_waits_for_more_members() {
    let mut fixture = ClassicGroupFixture::new();
    let mut first = fixture.join(new_member());
    fixture.advance(Duration::from_secs(2));
    let mut second = fixture.join(new_member());
    fixture.advance(Duration::from_secs(2));
    // The second member has extended the delay.
    assert!(response_if_ready(&mut first).is_none());
    fixture.advance(Duration::from_secs(3));
    let first = response_if_ready(&mut first).expect("an answer").expect("joined");
    let second = response_if_ready(&mut second).expect("an answer").expect("joined");
    assert_eq!((first.generation, second.generation), (1, 1));
    assert_eq!((&first.leader, &second.leader), (&first.member, &first.member));
    assert_eq!((first.members.len(), second.members.len()), (2, 0));
    assert_eq!(first.protocol.as_deref(), Some("range"));
    fixture.sync_all(&[first, second]);
    let stored = fixture.stored.last().expect("stored");
    assert_eq!((stored.generation, stored.members.len()), (1, 2));
    assert!(stored.members.iter().all(|member| member.assignment == "share" && member.subscription == "meta"));
}

#[test]
fn initial_delay_is_limited_by_rebalance_timeout() {
    let mut fixture = ClassicGroupFixture::new();
    let mut first = fixture.join(JoinRequest { rebalance_timeout: Duration::from_secs(7), ..new_member() });
    for _ in 0..6 {
        fixture.advance(Duration::from_secs(1));
        drop(fixture.join(JoinRequest { rebalance_timeout: Duration::from_secs(7), ..new_member() }));
        assert!(response_if_ready(&mut first).is_none());
    }
    // The last member does not extend the delay.
    fixture.advance(Duration::from_secs(1));
    assert_eq!(answered(first).members.len(), 7);
}

#[test]
fn new_members_join_again_with_their_id() {
    let mut fixture = ClassicGroupFixture::new();
    let (code, id) = refused(fixture.join(JoinRequest { require_known_member_id: true, ..new_member() }));
    assert_eq!(code, ResponseError::MemberIdRequired);
    assert!(id.starts_with("client-"));
    assert_eq!(fixture.classic().state, GroupState::Empty);
    let waiting = fixture.join(member_with_id(&id));
    fixture.advance(Duration::from_secs(3));
    assert_eq!(answered(waiting).member, id);
    // An id that the coordinator has not generated.
    assert_eq!(refused(fixture.join(member_with_id("unknown"))).0, ResponseError::UnknownMemberId);
    // An id that is not used in time expires.
    let (_, late) = refused(fixture.join(JoinRequest { require_known_member_id: true, ..new_member() }));
    fixture.advance(SESSION_TIMEOUT);
    assert_eq!(refused(fixture.join(member_with_id(&late))).0, ResponseError::UnknownMemberId);
}

#[test]
fn new_member_rebalances_group() {
    let mut fixture = ClassicGroupFixture::new();
    let joined = fixture.stable_group_of(2);
    let leader = &joined[0];
    let follower = &joined[1];
    let mut third = fixture.join(new_member());
    assert_eq!(fixture.classic().state, GroupState::PreparingRebalance);
    for member in [leader, follower] {
        assert_eq!(fixture.heartbeat(&member.member, 1), Err(ResponseError::RebalanceInProgress));
        let mut sync = fixture.sync(member, &[]);
        assert_eq!(response_if_ready(&mut sync).expect("an answer"), Err(ResponseError::RebalanceInProgress));
    }
    let again = fixture.join(member_with_id(&follower.member));
    assert!(response_if_ready(&mut third).is_none());
    let leading = answered(fixture.join(member_with_id(&leader.member)));
    let again = answered(again);
    let third = answered(third);
    assert_eq!((leading.generation, again.generation, third.generation), (2, 2, 2));
    assert_eq!(leading.members.len(), 3);
    assert_eq!(fixture.heartbeat(&third.member, 2), Ok(()));
    assert_eq!(fixture.heartbeat(&third.member, 1), Err(ResponseError::IllegalGeneration));
    fixture.sync_all(&[leading, again, third]);
}

#[test]
fn member_that_does_not_rejoin_is_removed() {
    let mut fixture = ClassicGroupFixture::new();
    let joined = fixture.stable_group_of(2);
    let third = fixture.join(new_member());
    let mut again = fixture.join(member_with_id(&joined[0].member));
    // The second member sends heartbeats but does not join.
    for _ in 0..11 {
        fixture.advance(Duration::from_secs(5));
        assert_eq!(fixture.heartbeat(&joined[1].member, 1), Err(ResponseError::RebalanceInProgress));
        assert!(response_if_ready(&mut again).is_none());
    }
    fixture.advance(Duration::from_secs(5));
    assert_eq!(answered(again).members.len(), 2);
    assert_eq!(answered(third).generation, 2);
    assert_eq!(fixture.heartbeat(&joined[1].member, 1), Err(ResponseError::UnknownMemberId));
}

#[test]
fn last_member_leaves_empty_group() {
    let mut fixture = ClassicGroupFixture::new();
    let joined = fixture.stable_group_of(2);
    assert_eq!(fixture.leave(&joined[0].member, None), Ok(()));
    assert_eq!(fixture.heartbeat(&joined[1].member, 1), Err(ResponseError::RebalanceInProgress));
    let again = answered(fixture.join(member_with_id(&joined[1].member)));
    assert_eq!((again.generation, &again.leader), (2, &joined[1].member));
    assert_eq!(fixture.leave(&joined[1].member, None), Ok(()));
    assert_eq!((fixture.classic().state, fixture.classic().generation), (GroupState::Empty, 3));
    let stored = fixture.stored.last().expect("the empty group is stored");
    assert_eq!((stored.generation, stored.members.len(), &stored.leader), (3, 0, &None));
    assert_eq!(fixture.leave(&joined[1].member, None), Err(ResponseError::UnknownMemberId));
    // The next generation follows the last one.
    let next = fixture.join(new_member());
    fixture.advance(Duration::from_secs(3));
    assert_eq!(answered(next).generation, 4);
}

#[test]
fn session_expires_without_heartbeats() {
    let mut fixture = ClassicGroupFixture::new();
    let joined = fixture.stable_group_of(2);
    fixture.advance(Duration::from_secs(6));
    assert_eq!(fixture.heartbeat(&joined[1].member, 1), Ok(()));
    fixture.advance(Duration::from_secs(6));
    assert_eq!(fixture.heartbeat(&joined[0].member, 1), Err(ResponseError::UnknownMemberId));
    assert_eq!(fixture.heartbeat(&joined[1].member, 1), Err(ResponseError::RebalanceInProgress));
    assert_eq!(answered(fixture.join(member_with_id(&joined[1].member))).generation, 2);
}

#[test]
fn client_that_disconnects_while_joining_expires() {
    let mut fixture = ClassicGroupFixture::new();
    let first = fixture.join(new_member());
    drop(fixture.join(new_member()));
    fixture.advance(Duration::from_secs(3));
    fixture.advance(Duration::from_secs(3));
    let first = answered(first);
    assert_eq!(first.members.len(), 2);
    fixture.advance(Duration::from_secs(8));
    assert_eq!(fixture.heartbeat(&first.member, 1), Ok(()));
    fixture.advance(Duration::from_secs(2));
    assert_eq!(fixture.classic().members.len(), 1);
    assert_eq!(answered(fixture.join(member_with_id(&first.member))).members.len(), 1);
}

#[test]
fn leader_that_fails_before_sync_is_replaced() {
    let mut fixture = ClassicGroupFixture::new();
    let waiting: Vec<_> = (0..2).map(|_| fixture.join(new_member())).collect();
    fixture.complete_join_phase();
    let joined: Vec<_> = waiting.into_iter().map(answered).collect();
    let mut sync = fixture.sync(&joined[1], &[]);
    assert!(response_if_ready(&mut sync).is_none());
    fixture.advance(SESSION_TIMEOUT);
    assert_eq!(response_if_ready(&mut sync).expect("an answer"), Err(ResponseError::RebalanceInProgress));
    let again = answered(fixture.join(member_with_id(&joined[1].member)));
    assert_eq!((again.generation, &again.leader, again.members.len()), (2, &joined[1].member, 1));
    fixture.sync_all(&[again]);
}

#[test]
fn members_without_sync_are_removed() {
    let mut fixture = ClassicGroupFixture::new();
    let waiting: Vec<_> = (0..2).map(|_| fixture.join(new_member())).collect();
    fixture.complete_join_phase();
    let joined: Vec<_> = waiting.into_iter().map(answered).collect();
    let mut sync = fixture.sync(&joined[0], &[(&joined[0].member, "all")]);
    assert!(response_if_ready(&mut sync).expect("an answer").is_ok());
    for _ in 0..12 {
        fixture.advance(Duration::from_secs(5));
        for member in &joined {
            let _ = fixture.heartbeat(&member.member, 1);
        }
    }
    assert_eq!(fixture.heartbeat(&joined[1].member, 1), Err(ResponseError::UnknownMemberId));
    assert_eq!(fixture.heartbeat(&joined[0].member, 1), Err(ResponseError::RebalanceInProgress));
}

#[test]
fn rejoin_rebalances_only_for_changes_or_leader() {
    let mut fixture = ClassicGroupFixture::new();
    let joined = fixture.stable_group_of(2);
    let same = answered(fixture.join(member_with_id(&joined[1].member)));
    assert_eq!((same.generation, fixture.classic().state), (1, GroupState::Stable));
    let changed =
        JoinRequest { protocols: vec![protocol_with_metadata("range", "other")], ..member_with_id(&joined[1].member) };
    let _waiting = fixture.join(changed);
    assert_eq!(fixture.classic().state, GroupState::PreparingRebalance);
    let _ = answered(fixture.join(member_with_id(&joined[0].member)));
    assert_eq!(fixture.classic().generation, 2);
    // A retry gets the same response, for the leader with the members.
    let repeated = answered(fixture.join(member_with_id(&joined[0].member)));
    assert_eq!((repeated.generation, repeated.members.len()), (2, 2));
    let _leader_again = fixture.join(JoinRequest {
        protocols: vec![protocol_with_metadata("range", "new")],
        ..member_with_id(&joined[0].member)
    });
    assert_eq!(fixture.classic().state, GroupState::PreparingRebalance);
}

#[test]
fn most_preferred_common_protocol_is_selected() {
    let mut fixture = ClassicGroupFixture::new();
    let offers = [vec!["a", "b", "c"], vec!["b", "a"], vec!["x", "b", "a"]];
    let waiting: Vec<_> = offers
        .into_iter()
        .map(|names| {
            let protocols = names.into_iter().map(|name| protocol_with_metadata(name, "m")).collect();
            fixture.join(JoinRequest { protocols, ..new_member() })
        })
        .collect();
    fixture.complete_join_phase();
    for receiver in waiting {
        assert_eq!(answered(receiver).protocol.as_deref(), Some("b"));
    }
    let unsupported = JoinRequest { protocols: vec![protocol_with_metadata("c", "m")], ..new_member() };
    assert_eq!(refused(fixture.join(unsupported)).0, ResponseError::InconsistentGroupProtocol);
    let connect = JoinRequest { protocol_type: "connect".into(), ..new_member() };
    assert_eq!(refused(fixture.join(connect)).0, ResponseError::InconsistentGroupProtocol);
    let nothing = JoinRequest { protocols: Vec::new(), ..new_member() };
    assert_eq!(refused(ClassicGroupFixture::new().join(nothing)).0, ResponseError::InconsistentGroupProtocol);
}

#[test]
fn full_group_refuses_members() {
    let mut fixture =
        ClassicGroupFixture::with(GroupCoordinatorSettings { max_size: 2, ..GroupCoordinatorSettings::default() });
    let joined = fixture.stable_group_of(2);
    assert_eq!(refused(fixture.join(new_member())).0, ResponseError::GroupMaxSizeReached);
    assert_eq!(fixture.heartbeat(&joined[0].member, 1), Ok(()));
}

#[test]
fn others_rebalance_when_a_member_rejoins_with_too_much_metadata() {
    let mut fixture = ClassicGroupFixture::new();
    let joined = fixture.stable_group_of(2);

    let mut oversized = member_with_id(&joined[1].member);
    oversized.protocols[0].metadata = Bytes::from(vec![0; MAX_GROUP_BYTES]);
    assert_eq!(refused(fixture.join(oversized)).0, ResponseError::GroupMaxSizeReached);

    assert_eq!(fixture.heartbeat(&joined[0].member, 1), Err(ResponseError::RebalanceInProgress));
    let rejoined = answered(fixture.join(member_with_id(&joined[0].member)));
    assert_eq!((rejoined.generation, rejoined.members.len()), (2, 1));
}

/// A stable group with two static members. The first one is the leader.
fn static_member_fixture() -> (ClassicGroupFixture, JoinResponse, JoinResponse) {
    let mut fixture = ClassicGroupFixture::new();
    let first = fixture.join(static_member("one"));
    let second = fixture.join(static_member("two"));
    fixture.complete_join_phase();
    let first = answered(first);
    let second = answered(second);
    fixture.sync_all(&[first.clone(), second.clone()]);
    (fixture, first, second)
}

#[test]
fn restarted_static_member_does_not_rebalance() {
    let (mut fixture, first, second) = static_member_fixture();
    let back = answered(fixture.join(static_member("two")));
    assert_ne!(back.member, second.member);
    assert_eq!((back.generation, fixture.classic().state), (1, GroupState::Stable));
    assert_eq!(fixture.heartbeat(&first.member, 1), Ok(()));
    let stored = fixture.stored.last().expect("stored");
    assert!(stored.members.iter().any(|member| member.id == back.member && member.assignment == "share"));
    let mut sync = fixture.sync(&back, &[]);
    assert_eq!(response_if_ready(&mut sync).expect("an answer").expect("assigned").assignment, "share");
    // The previous member id is fenced.
    let old = MemberIdentity { instance: Some("two".into()), ..identity(&second.member, 1) };
    let now = fixture.now;
    assert_eq!(fixture.classic_mut().heartbeat(&old, now), Err(ResponseError::FencedInstanceId));
    let old_join = JoinRequest { instance: Some("two".into()), ..member_with_id(&second.member) };
    assert_eq!(refused(fixture.join(old_join)).0, ResponseError::FencedInstanceId);
}

#[test]
fn restarted_static_leader_keeps_assignment() {
    let (mut fixture, first, _) = static_member_fixture();
    // Older clients get the previous leader's id, so that they do not act as the leader.
    let old_client = answered(fixture.join(static_member("one")));
    assert_eq!((&old_client.leader, old_client.members.len()), (&first.member, 0));
    let new_client = answered(fixture.join(JoinRequest { may_skip_assignment: true, ..static_member("one") }));
    assert_eq!((&new_client.leader, new_client.skip_assignment), (&new_client.member, true));
    assert_eq!(new_client.members.len(), 2);
}

#[test]
fn static_members_can_be_removed_by_instance_id() {
    let (mut fixture, first, second) = static_member_fixture();
    let instance: Arc<str> = "two".into();
    assert_eq!(fixture.leave("", Some(&"unknown".into())), Err(ResponseError::UnknownMemberId));
    assert_eq!(fixture.leave(&first.member, Some(&instance)), Err(ResponseError::FencedInstanceId));
    assert_eq!(fixture.leave("", Some(&instance)), Ok(()));
    assert_eq!(fixture.heartbeat(&second.member, 1), Err(ResponseError::UnknownMemberId));
    assert_eq!(
        answered(fixture.join(JoinRequest { member: Arc::clone(&first.member), ..static_member("one") })).generation,
        2
    );
}

#[test]
fn static_member_that_rejoins_fences_waiting_join() {
    let mut fixture = ClassicGroupFixture::new();
    let waiting = fixture.join(static_member("one"));
    let back = fixture.join(static_member("one"));
    assert_eq!(refused(waiting).0, ResponseError::FencedInstanceId);
    fixture.complete_join_phase();
    assert_eq!(answered(back).members.len(), 1);
}

#[test]
fn failed_assignment_write_rebalances() {
    let mut fixture = ClassicGroupFixture::new();
    let waiting = fixture.join(new_member());
    fixture.complete_join_phase();
    let joined = answered(waiting);
    let sync = SyncRequest {
        identity: identity(&joined.member, 1),
        protocol_type: None,
        protocol: None,
        assignments: vec![(Arc::clone(&joined.member), Bytes::from_static(b"all"))],
    };
    let mut receiver = fixture.sync_without_write(sync);
    let write = fixture.classic_mut().metadata_writes.pop().expect("a pending metadata write");
    GroupChange::MetadataWritten(write).fail(&mut fixture.group, ResponseError::CoordinatorNotAvailable, fixture.now);
    assert_eq!(response_if_ready(&mut receiver).expect("an answer"), Err(ResponseError::CoordinatorNotAvailable));
    assert_eq!(fixture.classic().state, GroupState::PreparingRebalance);
}

#[test]
fn sync_with_wrong_generation_or_protocol_is_refused() {
    let mut fixture = ClassicGroupFixture::new();
    let joined = fixture.stable_group_of(1).remove(0);
    let mut wrong = |sync: SyncRequest| {
        let mut receiver = fixture.sync_without_write(sync);
        response_if_ready(&mut receiver).expect("an answer").expect_err("refused")
    };
    let sync = |generation, protocol: &str| SyncRequest {
        identity: identity(&joined.member, generation),
        protocol_type: None,
        protocol: Some(protocol.into()),
        assignments: Vec::new(),
    };
    assert_eq!(wrong(sync(2, "range")), ResponseError::IllegalGeneration);
    assert_eq!(wrong(sync(1, "sticky")), ResponseError::InconsistentGroupProtocol);
    let unknown = SyncRequest { identity: identity(&"unknown".into(), 1), ..sync(1, "range") };
    assert_eq!(wrong(unknown), ResponseError::UnknownMemberId);
}

#[test]
fn commits_require_current_generation_or_empty_group() {
    let mut fixture = ClassicGroupFixture::new();
    let tool = tool_identity("g");
    assert_eq!(fixture.group.check_commit(&tool, &[], fixture.now), Ok(()));
    let joined = fixture.stable_group_of(1).remove(0);
    let now = fixture.now;
    assert_eq!(fixture.group.check_commit(&tool, &[], now), Err(ResponseError::UnknownMemberId));
    assert_eq!(fixture.group.check_commit(&identity(&joined.member, 1), &[], now), Ok(()));
    assert_eq!(
        fixture.group.check_commit(&identity(&joined.member, 0), &[], now),
        Err(ResponseError::IllegalGeneration)
    );
    assert_eq!(fixture.group.check_commit(&identity(&"x".into(), 1), &[], now), Err(ResponseError::UnknownMemberId));
    let again = fixture.join(member_with_id(&joined.member));
    assert_eq!(answered(again).generation, 2);
    assert_eq!(
        fixture.group.check_commit(&identity(&joined.member, 2), &[], now),
        Err(ResponseError::RebalanceInProgress)
    );
}

#[test]
fn stored_group_starts_new_sessions() {
    let (fixture, first, second) = static_member_fixture();
    let value = fixture.stored.last().expect("stored").clone();
    let mut resumed = ClassicGroupFixture::new();
    resumed.group =
        Group::from_record("g".into(), value.clone(), Arc::new(GroupCoordinatorSettings::default()), resumed.now);
    assert_eq!(resumed.classic().state, GroupState::Stable);
    assert_eq!(resumed.classic().to_record(), value);
    assert_eq!(resumed.heartbeat(&first.member, 1), Ok(()));
    let mut sync = resumed.sync(&second, &[]);
    assert_eq!(response_if_ready(&mut sync).expect("an answer").expect("assigned").assignment, "share");
    resumed.advance(SESSION_TIMEOUT);
    assert!(resumed.classic().members.is_empty());
    assert_eq!((resumed.classic().state, resumed.classic().generation), (GroupState::Empty, 2));
}

fn committed_at(commit_timestamp: i64) -> OffsetCommitValue {
    OffsetCommitValue { commit_timestamp, ..offset_value(5) }
}

impl OffsetCommitValue {
    fn expiring_at(self, expire_timestamp: i64) -> Self {
        Self { expire_timestamp: Some(expire_timestamp), ..self }
    }
}

fn topics_expired_after(fixture: &ClassicGroupFixture, ms: i64) -> Vec<String> {
    let now = CurrentTime { at: fixture.now.at, wall_ms: fixture.now.wall_ms + ms };
    fixture.group.expired_offsets(&Default::default(), now).into_iter().map(|(topic, _)| topic.to_string()).collect()
}

const SUBSCRIBED_TO_T: &str = "\0\0\0\0\0\x01\0\x01t\0\0\0\0";

#[test]
fn offsets_expire_after_group_is_empty() {
    let mut fixture = ClassicGroupFixture::new();
    let joined = fixture.stable_group_of(1).remove(0);
    let now_ms = fixture.now.wall_ms;
    let offsets = [("t", committed_at(now_ms)), ("own", committed_at(now_ms).expiring_at(now_ms + 1))];
    fixture.group.offsets.apply(offsets.map(|(topic, value)| ((topic.into(), 0), value)).into());
    let week = fixture.group.settings.offsets_retention_ms;
    assert!(topics_expired_after(&fixture, 2 * week).is_empty(), "the subscription cannot be decoded");
    fixture.advance(Duration::from_secs(1));
    assert_eq!(fixture.leave(&joined.member, None), Ok(()));
    assert_eq!(topics_expired_after(&fixture, 0), ["own"]);
    assert_eq!(topics_expired_after(&fixture, week - 1), ["own"]);
    assert_eq!(topics_expired_after(&fixture, week), ["own", "t"]);
    // As in Kafka, the retention time starts when the group becomes empty, also for later commits of tools.
    let later = committed_at(fixture.now.wall_ms + week / 2);
    fixture.group.offsets.apply(vec![(("later".into(), 0), later)]);
    assert_eq!(topics_expired_after(&fixture, week), ["later", "own", "t"]);
}

#[test]
fn offsets_without_group_expire_after_commit() {
    let mut fixture = ClassicGroupFixture::new();
    let now_ms = fixture.now.wall_ms;
    let week = fixture.group.settings.offsets_retention_ms;
    let offsets =
        [("a", committed_at(now_ms - 10)), ("b", committed_at(now_ms)), ("c", committed_at(0).expiring_at(now_ms + 5))];
    fixture.group.offsets.apply(offsets.map(|(topic, value)| ((topic.into(), 0), value)).into());
    assert!(topics_expired_after(&fixture, 4).is_empty());
    assert_eq!(topics_expired_after(&fixture, 5), ["c"]);
    assert_eq!(topics_expired_after(&fixture, week - 10), ["a", "c"]);
    assert_eq!(topics_expired_after(&fixture, week), ["a", "b", "c"]);
    // A partition with a commit in flight does not expire.
    fixture.group.add_in_flight(GroupChange::OffsetsCommitted(vec![(("a".into(), 0), committed_at(now_ms + week))]));
    assert_eq!(topics_expired_after(&fixture, week), ["b", "c"]);
}

#[test]
fn offsets_expire_after_clock_is_set_back() {
    let mut fixture = ClassicGroupFixture::new();
    let year = 365 * 86_400_000;
    let week = fixture.group.settings.offsets_retention_ms;
    fixture.classic_mut().state_since_ms += year;
    fixture.group.offsets.apply(vec![(("t".into(), 0), committed_at(fixture.now.wall_ms + year))]);
    fixture.group.clamp_future_timestamps(fixture.now);
    assert!(topics_expired_after(&fixture, week - 1).is_empty());
    assert_eq!(topics_expired_after(&fixture, week), ["t"]);
}

#[test]
fn offsets_of_stable_group_expire_without_subscription() {
    let mut fixture = ClassicGroupFixture::new();
    let subscribed = JoinRequest { protocols: vec![protocol_with_metadata("range", SUBSCRIBED_TO_T)], ..new_member() };
    let waiting = fixture.join(subscribed);
    fixture.complete_join_phase();
    let joined = answered(waiting);
    let now_ms = fixture.now.wall_ms;
    let week = fixture.group.settings.offsets_retention_ms;
    let offsets =
        [("t", committed_at(now_ms)), ("old", committed_at(now_ms)), ("own", committed_at(now_ms).expiring_at(now_ms))];
    fixture.group.offsets.apply(offsets.map(|(topic, value)| ((topic.into(), 0), value)).into());
    assert!(topics_expired_after(&fixture, 2 * week).is_empty(), "nothing expires during a rebalance");
    fixture.sync_all(&[joined]);
    assert_eq!(topics_expired_after(&fixture, week - 1), ["own"]);
    assert_eq!(topics_expired_after(&fixture, week), ["old", "own"]);
}

#[test]
fn offsets_expire_after_commit_if_group_has_no_timestamp() {
    let stored = GroupMetadataValue {
        protocol_type: CONSUMER_PROTOCOL_TYPE.into(),
        generation: 3,
        protocol: None,
        leader: None,
        state_timestamp: -1,
        members: Vec::new(),
    };
    let mut fixture = ClassicGroupFixture::new();
    fixture.group =
        Group::from_record("g".into(), stored.clone(), Arc::new(GroupCoordinatorSettings::default()), fixture.now);
    assert_eq!(fixture.classic().to_record(), stored);
    let now_ms = fixture.now.wall_ms;
    let week = fixture.group.settings.offsets_retention_ms;
    fixture.group.offsets.apply(vec![(("t".into(), 0), committed_at(now_ms - 10))]);
    assert!(topics_expired_after(&fixture, week - 11).is_empty());
    assert_eq!(topics_expired_after(&fixture, week - 10), ["t"]);
}

#[test]
fn subscribed_topics_of_unreadable_subscription_are_unknown() {
    let mut fixture = ClassicGroupFixture::new();
    assert!(!fixture.group.subscribed().contains("t"));
    let waiting =
        fixture.join(JoinRequest { protocols: vec![protocol_with_metadata("range", SUBSCRIBED_TO_T)], ..new_member() });
    fixture.complete_join_phase();
    fixture.sync_all(&[answered(waiting)]);
    assert!(fixture.group.subscribed().contains("t") && !fixture.group.subscribed().contains("other"));
    let _unreadable = fixture.join(new_member());
    assert!(fixture.group.subscribed().contains("other"));
}

#[test]
fn offsets_of_group_are_limited_in_number_and_bytes() {
    let fixture = ClassicGroupFixture::new();
    let many = |count: usize, metadata_bytes: usize| -> Vec<_> {
        let value = OffsetCommitValue { metadata: "x".repeat(metadata_bytes).into(), ..committed_at(0) };
        (0..count as i32).map(|index| (("t".into(), index), value.clone())).collect()
    };
    assert!(fixture.group.has_room_for(&many(MAX_OFFSETS_PER_GROUP, 0), MemoryRoom::UNLIMITED));
    assert!(!fixture.group.has_room_for(&many(MAX_OFFSETS_PER_GROUP + 1, 0), MemoryRoom::UNLIMITED));
    let large = MAX_OFFSET_BYTES_PER_GROUP / (OFFSET_BYTES + 4_096);
    assert!(fixture.group.has_room_for(&many(large, 4_096), MemoryRoom::UNLIMITED));
    assert!(!fixture.group.has_room_for(&many(large + 1, 4_096), MemoryRoom::UNLIMITED));
    let mut full = ClassicGroupFixture::new();
    full.group.offsets.apply(many(large, 4_096));
    assert!(full.group.has_room_for(&many(large, 4_096), MemoryRoom::UNLIMITED), "the same partitions again");
    assert!(!full.group.has_room_for(&many(large + 1, 4_096), MemoryRoom::UNLIMITED));
    let all: Vec<_> = many(large, 0).into_iter().map(|(partition, _)| partition).collect();
    full.group.offsets.remove(&all);
    assert_eq!(full.group.offsets.bytes(), 0);
}
