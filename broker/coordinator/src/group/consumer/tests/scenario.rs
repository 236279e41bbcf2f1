//! Scenarios with requests of members and the coordinator's responses.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;

use super::fixture::{Client, ConsumerGroupFixture, settle, stored_state};
use crate::group::consumer::assignor::Assignor;
use crate::group::consumer::heartbeat::ConsumerHeartbeatRequest;
use crate::group::consumer::records::ConsumerRecord;
use crate::group::consumer::{RequestContext, embedded};
use crate::group::limits::{ASSIGNED_ITEM_BYTES, MAX_SUBSCRIPTIONS, SUBSCRIBED_TOPIC_BYTES};
use crate::group::member::{GroupProtocol, JoinRequest, MemberIdentity, SyncRequest};
use crate::group::modern::{LEAVE_GROUP_EPOCH, LEAVE_GROUP_STATIC_MEMBER_EPOCH, MemberState};
use crate::group::state::DeadlineScope;
use crate::group::tests::builders::{offset_value, tool_identity};
use crate::group::{
    CONSUMER_PROTOCOL_TYPE, ConsumerGroupSettings, GroupCoordinatorSettings, GroupMigrationPolicy, GroupState,
    OffsetCommitValue, TopicPartition,
};

fn owned_counts(clients: &[Client]) -> Vec<usize> {
    clients.iter().map(|client| client.owned.len()).collect()
}

fn refusal_code(fixture: &mut ConsumerGroupFixture, request: &ConsumerHeartbeatRequest) -> ResponseError {
    fixture.heartbeat(request).expect_err("refused").code
}

fn settings(consumer: ConsumerGroupSettings) -> GroupCoordinatorSettings {
    GroupCoordinatorSettings { consumer, ..GroupCoordinatorSettings::default() }
}

fn classic_join_request(id: &str, topics: &[&str]) -> JoinRequest {
    let mut metadata = vec![0, 0];
    metadata.extend((topics.len() as i32).to_be_bytes());
    for topic in topics {
        metadata.extend((topic.len() as i16).to_be_bytes());
        metadata.extend(topic.as_bytes());
    }
    metadata.extend((-1i32).to_be_bytes());
    JoinRequest {
        group: "g".into(),
        member: id.into(),
        instance: None,
        client_id: "old".into(),
        client_host: "/::1".into(),
        session_timeout: Duration::from_secs(10),
        rebalance_timeout: Duration::from_secs(60),
        protocol_type: CONSUMER_PROTOCOL_TYPE.into(),
        protocols: vec![GroupProtocol { name: "range".into(), metadata: metadata.into() }],
        require_known_member_id: false,
        may_skip_assignment: true,
        reason: "".into(),
    }
}

fn identity(id: &str, generation: i32) -> MemberIdentity {
    MemberIdentity { group: "g".into(), generation, member: id.into(), instance: None }
}

fn offset_of(fixture: &ConsumerGroupFixture, partition: i32) -> [(TopicPartition, OffsetCommitValue); 1] {
    let value = OffsetCommitValue { leader_epoch: 0, topic_id: Some(fixture.id("t")), ..offset_value(1) };
    [(("t".into(), partition), value)]
}

#[test]
fn first_member_gets_all_partitions() {
    let mut fixture = ConsumerGroupFixture::new(&[("t", 4)]);
    let mut first = Client::new("a", &["t"]);
    first.heartbeat(&mut fixture).expect("joined");
    assert_eq!((first.epoch, first.owned.len()), (1, 4));
    assert_eq!(fixture.group.state(), GroupState::Stable);
    // A heartbeat without changes writes nothing, and the response has no assignment.
    let written = fixture.log.len();
    let quiet =
        ConsumerHeartbeatRequest { rebalance_timeout_ms: -1, topic_names: None, owned: None, ..first.request() };
    let response = fixture.heartbeat(&quiet).expect("alive");
    assert_eq!((response.epoch, response.assignment, fixture.log.len()), (1, None, written));
}

#[test]
fn assignments_of_many_joining_members_are_combined() {
    const MEMBERS: usize = 1_000;
    let mut fixture = ConsumerGroupFixture::new(&[("t", 2_000)]);
    let mut clients: Vec<_> = (0..MEMBERS).map(|index| Client::new(&format!("m{index}"), &["t"])).collect();
    let image = fixture.image.clone();
    let context = RequestContext { image: &image, shard_zones: None, matches: None };
    let mut assignments = 0;
    let mut round = 0;
    while owned_counts(&clients) != [2; MEMBERS] {
        round += 1;
        assert!(round < 10, "{round} rounds of heartbeats");
        for client in &mut clients {
            let response = fixture.group.heartbeat(&client.request(), &context, fixture.now).expect("alive");
            let is_target = |record: &&ConsumerRecord| matches!(record, ConsumerRecord::TargetAssignmentEpoch(_));
            assignments += fixture.group.pending_records().filter(is_target).count();
            fixture.group.clear_pending();
            client.apply(&response);
            // Members without a target assignment get a short heartbeat interval.
            let is_assigned = fixture.group.target_assignments.contains_key(&client.id);
            assert_eq!(response.heartbeat_interval < Some(Duration::from_secs(1)), !is_assigned);
            fixture.now.at += Duration::from_millis(1);
        }
    }
    assert!((5..=15).contains(&assignments), "{assignments} assignments for {MEMBERS} joins");
}

#[test]
fn partitions_move_after_revocation() {
    let mut fixture = ConsumerGroupFixture::new(&[("t", 4)]);
    let mut a = Client::new("a", &["t"]);
    let mut b = Client::new("b", &["t"]);
    a.heartbeat(&mut fixture).expect("joined");
    b.heartbeat(&mut fixture).expect("joined");
    assert_eq!((b.epoch, b.owned.len()), (2, 0));
    assert_eq!(fixture.group.members["b"].current.state, MemberState::UnreleasedPartitions);
    assert_eq!(fixture.group.state(), GroupState::Reconciling);
    // The first member has to revoke two partitions, and keeps its epoch until then.
    let response = fixture.heartbeat(&a.request()).expect("alive");
    assert_eq!(response.epoch, 1);
    assert_eq!(fixture.group.members["a"].current.state, MemberState::UnrevokedPartitions);
    let still = fixture.heartbeat(&a.request()).expect("alive");
    assert_eq!(still.epoch, 1);
    b.heartbeat(&mut fixture).expect("alive");
    assert_eq!(b.owned.len(), 0);
    a.apply(&response);
    a.heartbeat(&mut fixture).expect("alive");
    assert_eq!((a.epoch, a.owned.len()), (2, 2));
    b.heartbeat(&mut fixture).expect("alive");
    assert_eq!((b.epoch, b.owned.len()), (2, 2));
    assert_eq!(fixture.group.state(), GroupState::Stable);
}

#[test]
fn member_that_does_not_revoke_is_removed() {
    let mut fixture = ConsumerGroupFixture::new(&[("t", 4)]);
    let mut a = Client::new("a", &["t"]);
    let mut b = Client::new("b", &["t"]);
    a.heartbeat(&mut fixture).expect("joined");
    b.heartbeat(&mut fixture).expect("joined");
    let unchanged = a.request();
    for _ in 0..3 {
        fixture.heartbeat(&unchanged).expect("alive");
        b.heartbeat(&mut fixture).expect("alive");
        fixture.advance(Duration::from_secs(25));
    }
    assert_eq!(refusal_code(&mut fixture, &unchanged), ResponseError::UnknownMemberId);
    b.heartbeat(&mut fixture).expect("alive");
    assert_eq!(b.owned.len(), 4);
}

#[test]
fn heartbeats_extend_sessions() {
    let mut fixture = ConsumerGroupFixture::new(&[("t", 4)]);
    let mut clients = [Client::new("a", &["t"]), Client::new("b", &["t"])];
    settle(&mut fixture, &mut clients);
    let [a, b] = &mut clients;
    fixture.advance(Duration::from_secs(40));
    a.heartbeat(&mut fixture).expect("alive");
    fixture.advance(Duration::from_secs(10));
    assert_eq!(refusal_code(&mut fixture, &b.request()), ResponseError::UnknownMemberId);
    assert_eq!(fixture.group.state(), GroupState::Assigning);
    a.heartbeat(&mut fixture).expect("alive");
    assert_eq!(a.owned.len(), 4);
    b.reset();
    settle(&mut fixture, &mut clients);
    assert_eq!(owned_counts(&clients), [2, 2]);
}

#[test]
fn wrong_epochs_are_fenced_except_after_lost_response() {
    let mut fixture = ConsumerGroupFixture::new(&[("t", 4)]);
    let mut a = Client::new("a", &["t"]);
    let mut b = Client::new("b", &["t"]);
    // The response to the join is lost, so the client repeats the request.
    fixture.heartbeat(&a.request()).expect("joined");
    a.heartbeat(&mut fixture).expect("joined again");
    b.heartbeat(&mut fixture).expect("joined");
    assert_eq!(
        refusal_code(&mut fixture, &ConsumerHeartbeatRequest { epoch: 7, ..a.request() }),
        ResponseError::FencedMemberEpoch
    );
    a.heartbeat(&mut fixture).expect("has to revoke");
    let before = a.clone();
    a.heartbeat(&mut fixture).expect("revoked");
    assert_eq!((before.epoch, a.epoch), (1, 2));
    // The previous epoch without additional partitions: the response was lost.
    fixture.heartbeat(&before.request()).expect("not fenced");
    let mut more = before.request();
    more.owned = Some((0..4).map(|index| (fixture.id("t"), index)).collect());
    assert_eq!(refusal_code(&mut fixture, &more), ResponseError::FencedMemberEpoch);
    more.owned = None;
    assert_eq!(refusal_code(&mut fixture, &more), ResponseError::FencedMemberEpoch);
    // A member can join again with its id.
    a.reset();
    a.heartbeat(&mut fixture).expect("joined");
    assert_eq!((a.epoch, a.owned.len()), (2, 2));
}

#[test]
fn invalid_requests_are_refused() {
    let mut fixture = ConsumerGroupFixture::new(&[("t", 1)]);
    let good = Client::new("a", &["t"]).request();
    let invalid = [
        ConsumerHeartbeatRequest { member: "".into(), ..good.clone() },
        ConsumerHeartbeatRequest { group: "".into(), ..good.clone() },
        ConsumerHeartbeatRequest { instance: Some("".into()), ..good.clone() },
        ConsumerHeartbeatRequest { rack: Some("".into()), ..good.clone() },
        ConsumerHeartbeatRequest { rebalance_timeout_ms: -1, ..good.clone() },
        ConsumerHeartbeatRequest { owned: None, ..good.clone() },
        ConsumerHeartbeatRequest { topic_names: None, ..good.clone() },
        ConsumerHeartbeatRequest { epoch: -2, ..good.clone() },
        ConsumerHeartbeatRequest { epoch: -3, ..good.clone() },
        ConsumerHeartbeatRequest { client_id: "x".repeat(1_001).into(), ..good.clone() },
    ];
    for request in invalid {
        assert_eq!(refusal_code(&mut fixture, &request), ResponseError::InvalidRequest, "{request:?}");
    }
    let sticky = ConsumerHeartbeatRequest { assignor: Some("sticky".into()), ..good.clone() };
    assert_eq!(refusal_code(&mut fixture, &sticky), ResponseError::UnsupportedAssignor);
    for regex in ["(", "a)(b", "x{1000}{1000}{1000}"] {
        let request = ConsumerHeartbeatRequest { regex: Some(regex.into()), ..good.clone() };
        assert_eq!(refusal_code(&mut fixture, &request), ResponseError::InvalidRegularExpression, "{regex}");
    }
    assert_eq!(
        refusal_code(&mut fixture, &ConsumerHeartbeatRequest { epoch: 3, ..good.clone() }),
        ResponseError::UnknownMemberId
    );
    assert_eq!(
        refusal_code(&mut fixture, &ConsumerHeartbeatRequest { epoch: -1, ..good.clone() }),
        ResponseError::UnknownMemberId
    );
    assert!(fixture.log.is_empty());
    // Before version 1 the coordinator generates the member id.
    let old = ConsumerHeartbeatRequest { member: "".into(), generates_member_id: false, ..good };
    assert!(!fixture.heartbeat(&old).expect("joined").member.is_empty());
}

#[test]
fn full_group_refuses_members() {
    let mut fixture =
        ConsumerGroupFixture::with(settings(ConsumerGroupSettings { max_size: 1, ..Default::default() }), &[("t", 1)]);
    let mut a = Client::new("a", &["t"]);
    a.heartbeat(&mut fixture).expect("joined");
    assert_eq!(refusal_code(&mut fixture, &Client::new("b", &["t"]).request()), ResponseError::GroupMaxSizeReached);
    assert_eq!(
        fixture.classic_join(&classic_join_request("", &["t"])).expect_err("full").code,
        ResponseError::GroupMaxSizeReached
    );
    a.heartbeat(&mut fixture).expect("alive");
}

#[test]
fn leaving_member_releases_partitions() {
    let mut fixture = ConsumerGroupFixture::new(&[("t", 4)]);
    let mut clients = [Client::new("a", &["t"]), Client::new("b", &["t"])];
    settle(&mut fixture, &mut clients);
    let response = fixture.heartbeat(&clients[1].leaving(LEAVE_GROUP_EPOCH)).expect("left");
    assert_eq!((response.epoch, response.assignment), (-1, None));
    clients[0].heartbeat(&mut fixture).expect("alive");
    assert_eq!(clients[0].owned.len(), 4);
    fixture.heartbeat(&clients[0].leaving(LEAVE_GROUP_EPOCH)).expect("left");
    assert_eq!(fixture.group.state(), GroupState::Empty);
}

#[test]
fn static_member_keeps_partitions_until_session_expires() {
    let mut fixture = ConsumerGroupFixture::new(&[("t", 4)]);
    let static_member = |id: &str| Client { instance: Some("i".into()), ..Client::new(id, &["t"]) };
    let mut clients = [static_member("a"), Client::new("b", &["t"])];
    settle(&mut fixture, &mut clients);
    let had = clients[0].owned.clone();
    // The instance id is in use.
    assert_eq!(refusal_code(&mut fixture, &static_member("c").request()), ResponseError::UnreleasedInstanceId);
    let epoch = fixture.group.epoch.epoch;
    assert_eq!(fixture.heartbeat(&clients[0].leaving(LEAVE_GROUP_STATIC_MEMBER_EPOCH)).expect("left").epoch, -2);
    clients[1].heartbeat(&mut fixture).expect("alive");
    assert_eq!(clients[1].owned.len(), 2);
    let mut back = static_member("c");
    back.heartbeat(&mut fixture).expect("joined");
    assert_eq!((&back.owned, back.epoch), (&had, epoch));
    assert_eq!(fixture.group.epoch.epoch, epoch, "no rebalance");
    let fenced = ConsumerHeartbeatRequest { epoch: 1, ..clients[0].request() };
    assert_eq!(refusal_code(&mut fixture, &fenced), ResponseError::FencedInstanceId);
    // A static member that does not return expires.
    fixture.heartbeat(&back.leaving(LEAVE_GROUP_STATIC_MEMBER_EPOCH)).expect("left");
    for _ in 0..2 {
        fixture.advance(Duration::from_secs(25));
        clients[1].heartbeat(&mut fixture).expect("alive");
    }
    assert_eq!(clients[1].owned.len(), 4);
    assert_eq!(refusal_code(&mut fixture, &back.leaving(LEAVE_GROUP_EPOCH)), ResponseError::UnknownMemberId);
}

#[test]
fn session_of_static_member_survives_refused_return() {
    let mut fixture = ConsumerGroupFixture::new(&[("t", 4)]);
    let mut clients = [Client { instance: Some("i".into()), ..Client::new("a", &["t"]) }];
    settle(&mut fixture, &mut clients);
    fixture.heartbeat(&clients[0].leaving(LEAVE_GROUP_STATIC_MEMBER_EPOCH)).expect("left");
    fixture.fails_appends = true;
    let back = Client { instance: Some("i".into()), ..Client::new("a", &["t"]) };
    assert_eq!(refusal_code(&mut fixture, &back.request()), ResponseError::CoordinatorNotAvailable);
    fixture.fails_appends = false;
    fixture.advance(Duration::from_secs(50));
    assert_eq!(fixture.group.state(), GroupState::Empty, "its session expired");
}

#[test]
fn next_deadline_with_timer_has_changes_only() {
    let mut fixture = ConsumerGroupFixture::new(&[("t", 4)]);
    let mut clients = [Client::new("a", &["t"]), Client::new("b", &["t"])];
    settle(&mut fixture, &mut clients);
    let first = fixture.group.next_deadline(DeadlineScope::All).expect("sessions run");
    assert_eq!(fixture.group.next_deadline(DeadlineScope::OnlyNew), None, "nothing changed since");
    fixture.advance(Duration::from_secs(5));
    clients[1].heartbeat(&mut fixture).expect("alive");
    assert_eq!(fixture.group.next_deadline(DeadlineScope::OnlyNew), Some(first + Duration::from_secs(5)));
    assert_eq!(fixture.group.next_deadline(DeadlineScope::All), Some(first), "of the other member");
}

#[test]
fn changed_topics_are_reassigned() {
    let mut fixture = ConsumerGroupFixture::new(&[("t", 2)]);
    let mut clients = [Client::new("a", &["t", "later"]), Client::new("b", &["t", "later"])];
    settle(&mut fixture, &mut clients);
    assert_eq!(owned_counts(&clients), [1, 1]);
    fixture.set_topic("t", 6);
    settle(&mut fixture, &mut clients);
    assert_eq!(owned_counts(&clients), [3, 3]);
    fixture.set_topic("later", 2);
    settle(&mut fixture, &mut clients);
    assert_eq!(owned_counts(&clients), [4, 4]);
    fixture.delete_topic("t");
    settle(&mut fixture, &mut clients);
    assert_eq!(owned_counts(&clients), [1, 1]);
    // Topics without a subscription do not matter.
    let written = fixture.log.len();
    fixture.set_topic("other", 1);
    settle(&mut fixture, &mut clients);
    assert_eq!(fixture.log.len(), written);
}

#[test]
fn regex_matches_whole_names_of_visible_topics() {
    let mut fixture =
        ConsumerGroupFixture::new(&[("orders", 1), ("orders-2", 2), ("my-orders", 4), ("orders-secret", 8)]);
    fixture.hidden_topics = vec!["orders-secret".to_owned()];
    let mut clients = [Client { regex: Some("orders.*".into()), ..Client::new("a", &[]) }];
    settle(&mut fixture, &mut clients);
    assert_eq!(owned_counts(&clients), [3]);
    // A new topic is found after the refresh interval.
    fixture.set_topic("orders-3", 1);
    settle(&mut fixture, &mut clients);
    assert_eq!(owned_counts(&clients), [3]);
    fixture.advance(Duration::from_secs(10));
    settle(&mut fixture, &mut clients);
    assert_eq!(owned_counts(&clients), [4]);
    // ACLs are checked again at the longer interval.
    fixture.hidden_topics.clear();
    for _ in 0..20 {
        fixture.advance(Duration::from_secs(30));
        settle(&mut fixture, &mut clients);
    }
    assert_eq!(owned_counts(&clients), [12]);
    // Names are added to the matches. An empty regular expression removes it.
    clients[0].topic_names = vec!["my-orders".into()];
    settle(&mut fixture, &mut clients);
    assert_eq!(owned_counts(&clients), [16]);
    clients[0].regex = Some("".into());
    settle(&mut fixture, &mut clients);
    assert_eq!(owned_counts(&clients), [4]);
    assert!(fixture.group.protocol.regexes.is_empty());
}

#[test]
fn regex_finds_new_topics_after_clock_is_set_back() {
    let mut fixture = ConsumerGroupFixture::new(&[("orders", 1)]);
    let mut clients = [Client { regex: Some("orders.*".into()), ..Client::new("a", &[]) }];
    settle(&mut fixture, &mut clients);
    fixture.now.wall_ms -= 3_600_000;
    fixture.set_topic("orders-2", 1);
    settle(&mut fixture, &mut clients);
    assert_eq!(owned_counts(&clients), [2]);
}

#[test]
fn stored_regex_that_exceeds_the_budget_keeps_its_topics() {
    let mut fixture = ConsumerGroupFixture::new(&[("orders", 1)]);
    let mut clients = [Client { regex: Some("orders.*".into()), ..Client::new("a", &[]) }];
    settle(&mut fixture, &mut clients);

    fixture.regex_steps = 0;
    fixture.restart();
    fixture.set_topic("orders-2", 1);
    fixture.advance(Duration::from_secs(10));
    settle(&mut fixture, &mut clients);
    assert_eq!(owned_counts(&clients), [1]);

    let other = Client { regex: Some("other.*".into()), ..Client::new("b", &[]) };
    assert_eq!(refusal_code(&mut fixture, &other.request()), ResponseError::InvalidRegularExpression);
}

#[test]
fn heartbeat_resolves_only_its_own_regex() {
    let mut fixture = ConsumerGroupFixture::new(&[("a", 1), ("b", 1)]);
    let mut clients = ["a", "b"].map(|id| Client { regex: Some(format!("{id}.*").into()), ..Client::new(id, &[]) });
    settle(&mut fixture, &mut clients);
    fixture.set_topic("a2", 1);
    fixture.set_topic("b2", 1);
    fixture.advance(Duration::from_secs(10));

    clients[0].heartbeat(&mut fixture).expect("a heartbeat");
    let match_counts: Vec<_> = fixture.group.protocol.regexes.values().map(|resolved| resolved.topics.len()).collect();
    assert_eq!(match_counts, [2, 1]);
}

#[test]
fn pairs_of_members_and_topics_are_limited() {
    const TOPICS: usize = 2_000;
    let mut fixture = ConsumerGroupFixture::new(&[]);
    for number in 0..TOPICS {
        fixture.set_topic(&format!("t{number}"), 1);
    }
    let subscriber = |id: &str| Client { regex: Some("t.*".into()), ..Client::new(id, &[]) };
    let mut first = subscriber("first");
    first.heartbeat(&mut fixture).expect("joined");

    // The fixture replays its log after each heartbeat, which takes too long for thousands of them.
    let metadata = fixture.group.members["first"].metadata.clone();
    for number in 1..MAX_SUBSCRIPTIONS / TOPICS {
        let record = ConsumerRecord::MemberMetadata(format!("m{number}").into(), Some(metadata.clone()));
        fixture.group.apply(record.clone());
        fixture.log.push(record);
    }
    assert_eq!(refusal_code(&mut fixture, &subscriber("last").request()), ResponseError::GroupMaxSizeReached);

    fixture.set_topic("too-many", 1);
    fixture.advance(Duration::from_secs(10));
    first.heartbeat(&mut fixture).expect("the members stay");
    assert_eq!(fixture.group.subscription_count(), MAX_SUBSCRIPTIONS);
}

#[test]
fn slow_assignment_is_followed_by_an_equal_pause() {
    let took = Duration::from_secs(3);
    for (partitions, pause) in [(1, Duration::ZERO), (1_000, 2 * took)] {
        let mut fixture = ConsumerGroupFixture::new(&[("t", partitions)]);
        let context = RequestContext { image: &fixture.image, shard_zones: None, matches: None };
        fixture.group.heartbeat(&Client::new("a", &["t"]).request(), &context, fixture.now).expect("joined");
        fixture.group.pause_after_slow_assignment(fixture.now, fixture.now.at + took);
        assert_eq!(fixture.group.next_assignment_at, Some(fixture.now.at + pause));
    }
}

#[test]
fn assignments_and_matches_count_as_memory() {
    let mut fixture = ConsumerGroupFixture::new(&[("orders", 1_000)]);
    let mut client = Client { regex: Some("orders.*".into()), ..Client::new("a", &[]) };
    client.heartbeat(&mut fixture).expect("joined");
    let derived_bytes = fixture.group.memory_bytes() - fixture.group.bytes();
    assert_eq!(derived_bytes, 1_001 * ASSIGNED_ITEM_BYTES + SUBSCRIBED_TOPIC_BYTES + "orders".len());

    fixture.heartbeat(&client.leaving(LEAVE_GROUP_EPOCH)).expect("left");
    assert_eq!(fixture.group.memory_bytes(), 0);
}

#[test]
fn named_topics_do_not_wait_for_regex() {
    let mut fixture = ConsumerGroupFixture::new(&[("orders", 1), ("orders-2", 2), ("named", 4)]);
    let mut clients = [Client { regex: Some("orders.*".into()), ..Client::new("a", &["named"]) }];
    clients[0].heartbeat(&mut fixture).expect("a heartbeat");
    assert_eq!(owned_counts(&clients), [4]);
    clients[0].heartbeat(&mut fixture).expect("a heartbeat");
    assert_eq!(owned_counts(&clients), [7]);
}

#[test]
fn most_requested_assignor_is_used() {
    let mut fixture = ConsumerGroupFixture::new(&[("t", 3), ("u", 3)]);
    let member =
        |id: &str, assignor: Option<&str>| Client { assignor: assignor.map(Arc::from), ..Client::new(id, &["t", "u"]) };
    let mut clients = [member("a", Some("range")), member("b", Some("range")), member("c", Some("uniform"))];
    settle(&mut fixture, &mut clients);
    assert_eq!(fixture.group.preferred_assignor(), Assignor::Range);
    for client in &clients {
        assert_eq!(client.owned.topics().map(|(_, partitions)| partitions.len()).collect::<Vec<_>>(), [1, 1]);
    }
}

#[test]
fn failed_appends_change_nothing() {
    let mut fixture = ConsumerGroupFixture::new(&[("t", 4)]);
    let mut clients = [Client::new("a", &["t"])];
    settle(&mut fixture, &mut clients);
    let before = stored_state(&fixture.group);
    fixture.fails_appends = true;
    assert_eq!(refusal_code(&mut fixture, &Client::new("b", &["t"]).request()), ResponseError::CoordinatorNotAvailable);
    assert_eq!(
        refusal_code(&mut fixture, &clients[0].leaving(LEAVE_GROUP_EPOCH)),
        ResponseError::CoordinatorNotAvailable
    );
    assert_eq!(stored_state(&fixture.group), before);
    clients[0].heartbeat(&mut fixture).expect("a heartbeat writes nothing");
    fixture.advance(Duration::from_secs(50));
    assert_eq!(stored_state(&fixture.group), before);
    fixture.fails_appends = false;
    fixture.advance(Duration::from_secs(1));
    assert_eq!(fixture.group.state(), GroupState::Empty);
    assert_eq!(fixture.group.next_deadline(DeadlineScope::All), None);
}

#[test]
fn offset_requests_require_member_epoch() {
    let mut fixture = ConsumerGroupFixture::new(&[("t", 1)]);
    let offset = offset_of(&fixture, 0);
    assert_eq!(fixture.group.check_commit(&tool_identity("g"), &offset), Ok(()), "tools, in an empty group");
    let mut a = Client::new("a", &["t"]);
    a.heartbeat(&mut fixture).expect("joined");
    assert_eq!(fixture.group.check_commit(&tool_identity("g"), &offset), Err(ResponseError::UnknownMemberId));
    assert_eq!(fixture.group.check_commit(&identity("a", 1), &offset), Ok(()));
    assert_eq!(fixture.group.check_commit(&identity("a", 0), &offset), Err(ResponseError::StaleMemberEpoch));
    assert_eq!(fixture.group.check_fetch(None, -1), Ok(()));
    assert_eq!(fixture.group.check_fetch(Some("a"), 1), Ok(()));
    assert_eq!(fixture.group.check_fetch(Some("a"), 2), Err(ResponseError::StaleMemberEpoch));
    assert_eq!(fixture.group.check_fetch(Some("x"), 1), Err(ResponseError::UnknownMemberId));
    assert!(fixture.group.uses_member_epochs("a") && !fixture.group.uses_member_epochs("x"));
}

#[test]
fn earlier_epoch_commits_kept_partitions_also_after_a_restart() {
    let mut fixture = ConsumerGroupFixture::new(&[("t", 4)]);
    let mut clients = [Client::new("a", &["t"]), Client::new("b", &["t"])];
    settle(&mut fixture, &mut clients);
    let kept = Vec::from_iter(clients[0].owned.partitions().map(|(_, partition)| partition));
    fixture.heartbeat(&clients[1].leaving(LEAVE_GROUP_EPOCH)).expect("left");
    settle(&mut fixture, &mut clients[..1]);
    fixture.restart();
    let allowed = |epoch| {
        let commit = |partition| fixture.group.check_commit(&identity("a", epoch), &offset_of(&fixture, partition));
        Vec::from_iter((0..4).filter(|partition| commit(*partition).is_ok()))
    };
    assert_eq!([0, 1, 2, 3, 4].map(allowed), [vec![], kept.clone(), kept, vec![0, 1, 2, 3], vec![]]);
}

#[test]
fn topic_that_a_member_has_left_is_revoked_while_the_assignment_is_delayed() {
    let mut fixture = ConsumerGroupFixture::new(&[("t", 600), ("u", 1)]);
    let mut a = Client::new("a", &["t", "u"]);
    a.heartbeat(&mut fixture).expect("joined");
    a.topic_names = vec!["u".into()];
    a.heartbeat(&mut fixture).expect("alive");
    assert_eq!((fixture.group.state(), a.owned.len()), (GroupState::Assigning, 1));
    assert_eq!(fixture.group.members["a"].current.revoking.len(), 600);
    a.heartbeat(&mut fixture).expect("revoked");
    assert_eq!((a.owned.len(), fixture.group.owners.len()), (1, 1));
}

#[test]
fn disabled_migration_refuses_only_new_classic_members() {
    let mut fixture = ConsumerGroupFixture::new(&[("t", 4)]);
    Client::new("a", &["t"]).heartbeat(&mut fixture).expect("joined");
    fixture.classic_join(&classic_join_request("old", &["t"])).expect("joined");
    let disabled = ConsumerGroupSettings { migration: GroupMigrationPolicy::Disabled, ..Default::default() };
    fixture.group.settings = Arc::new(settings(disabled));
    let refused = fixture.classic_join(&classic_join_request("new", &["t"])).expect_err("refused");
    assert_eq!(refused.code, ResponseError::InconsistentGroupProtocol);
    fixture.classic_join(&classic_join_request("old", &["t"])).expect("joined again");
}

#[test]
fn classic_members_join_consumer_group() {
    let mut fixture = ConsumerGroupFixture::new(&[("t", 4)]);
    let mut clients = [Client::new("a", &["t"])];
    settle(&mut fixture, &mut clients);
    let refused = fixture
        .classic_join(&JoinRequest { require_known_member_id: true, ..classic_join_request("", &["t"]) })
        .expect_err("a member id first");
    assert_eq!(refused.code, ResponseError::MemberIdRequired);
    let join = classic_join_request(&refused.member, &["t"]);
    let joined = fixture.classic_join(&join).expect("joined");
    assert_eq!((joined.generation, &*joined.leader, joined.members.len()), (2, "", 0));
    let id = joined.member.clone();
    let image = fixture.image.clone();
    let sync = |generation| SyncRequest {
        identity: identity(&id, generation),
        protocol_type: Some(CONSUMER_PROTOCOL_TYPE.into()),
        protocol: Some("range".into()),
        assignments: Vec::new(),
    };
    let partition_count = |bytes: &Bytes| embedded::decode_assignment(bytes).expect("an assignment").len();
    let synced = fixture.group.classic_sync(&sync(2), &image, fixture.now).expect("synced");
    assert_eq!(partition_count(&synced.assignment), 0);
    assert_eq!(fixture.group.classic_heartbeat(&identity(&id, 2), fixture.now), Ok(()), "waits for revoked partitions");
    settle(&mut fixture, &mut clients);
    assert_eq!(owned_counts(&clients), [2]);
    // The partitions are free, so the member has to join again.
    let rejoin = Err(ResponseError::RebalanceInProgress);
    assert_eq!(fixture.group.classic_heartbeat(&identity(&id, 2), fixture.now), rejoin);
    assert_eq!(fixture.classic_join(&join).expect("joined").generation, 2);
    let synced = fixture.group.classic_sync(&sync(2), &image, fixture.now).expect("synced");
    assert_eq!(partition_count(&synced.assignment), 2);
    assert_eq!(fixture.group.classic_heartbeat(&identity(&id, 2), fixture.now), Ok(()));
    assert_eq!(fixture.group.classic_heartbeat(&identity(&id, 1), fixture.now), Err(ResponseError::IllegalGeneration));
    assert_eq!(fixture.group.classic_heartbeat(&identity("a", 2), fixture.now), Err(ResponseError::UnknownMemberId));
    let odd = SyncRequest { protocol: Some("other".into()), ..sync(2) };
    let inconsistent = Err(ResponseError::InconsistentGroupProtocol);
    assert_eq!(fixture.group.classic_sync(&odd, &image, fixture.now), inconsistent);
    let connect = JoinRequest { protocol_type: "connect".into(), ..classic_join_request("", &["t"]) };
    assert_eq!(fixture.classic_join(&connect).expect_err("refused").code, ResponseError::InconsistentGroupProtocol);
    // A rebalance starts. The member is removed if it does not join again.
    let mut third = Client::new("c", &["t"]);
    third.heartbeat(&mut fixture).expect("joined");
    for _ in 0..7 {
        assert_eq!(fixture.group.classic_heartbeat(&identity(&id, 2), fixture.now), rejoin);
        clients[0].heartbeat(&mut fixture).expect("alive");
        third.heartbeat(&mut fixture).expect("alive");
        fixture.advance(Duration::from_secs(9));
    }
    assert_eq!(fixture.group.classic_heartbeat(&identity(&id, 2), fixture.now), Err(ResponseError::UnknownMemberId));
}

#[test]
fn group_without_consumer_protocol_members_is_downgraded() {
    let mut fixture = ConsumerGroupFixture::new(&[("t", 4)]);
    let mut clients = [Client::new("a", &["t"])];
    settle(&mut fixture, &mut clients);
    fixture.classic_join(&classic_join_request("old", &["t"])).expect("joined");
    let a: Arc<str> = "a".into();
    assert!(fixture.group.should_downgrade_without(std::slice::from_ref(&a)));
    assert!(!fixture.group.should_downgrade_without(&["old".into()]));
    let classic = fixture.group.to_classic(&[a], &fixture.image, fixture.now);
    assert_eq!((classic.members.len(), classic.generation, classic.protocol.as_deref()), (1, 2, Some("range")));
    // An upgrade restores members, epochs and partitions.
    let context = RequestContext { image: &fixture.image, shard_zones: None, matches: None };
    let again = super::super::ConsumerGroup::from_classic(&classic, &context).expect("upgraded");
    assert_eq!((again.epoch.epoch, again.target_assignment_epoch, again.members.len()), (2, 2, 1));
    assert_eq!(again.members["old"].current.assigned, fixture.group.members["old"].current.assigned);
    let written: Vec<ConsumerRecord> = again.pending_records().cloned().collect();
    assert_eq!(written.len(), 5);
}

#[test]
fn compacted_log_restores_same_group() {
    let mut fixture = ConsumerGroupFixture::new(&[("t", 8)]);
    let mut clients = [Client::new("a", &["t"]), Client::new("b", &["t"]), Client::new("c", &["t"])];
    settle(&mut fixture, &mut clients);
    fixture.heartbeat(&clients[0].leaving(LEAVE_GROUP_EPOCH)).expect("left");
    settle(&mut fixture, &mut clients[1..]);
    assert_eq!(stored_state(&fixture.compacted()), stored_state(&fixture.group));
    let gone = fixture.group.tombstones();
    fixture.log.extend(gone);
    assert_eq!(stored_state(&fixture.compacted()), stored_state(&ConsumerGroupFixture::new(&[]).group));
}
