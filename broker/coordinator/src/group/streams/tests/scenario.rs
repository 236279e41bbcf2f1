use std::collections::HashSet;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::StreamsGroupHeartbeatResponse;
use kafka_protocol::messages::streams_group_heartbeat_request::TaskOffset;
use rand::RngExt;

use super::fixture::{Client, StreamsGroupFixture, set_topic, subtopology};
use crate::group::member::MemberIdentity;
use crate::group::modern::LEAVE_GROUP_EPOCH;
use crate::group::records::OffsetCommitValue;
use crate::group::state::GroupState;
use crate::group::streams::StreamsStatus;
use crate::group::streams::member::{Role, Tasks};
use crate::group::streams::records::fuzz;
use crate::group::tests::builders::offset_value;

fn has_status(response: &StreamsGroupHeartbeatResponse, status: StreamsStatus) -> bool {
    response.status.iter().flatten().any(|found| found.status_code == status as i8)
}

fn settled(processes: &[u16]) -> (StreamsGroupFixture, Vec<Client>) {
    let mut fixture = StreamsGroupFixture::new();
    let mut clients: Vec<_> =
        processes.iter().enumerate().map(|(at, it)| Client::new(&format!("m{at}"), *it)).collect();
    fixture.settle(&mut clients);
    assert_eq!(fixture.group.streams_state(), GroupState::Stable);
    (fixture, clients)
}

#[test]
fn first_member_waits_for_internal_topics_and_the_initial_delay() {
    let mut fixture = StreamsGroupFixture::new();
    let mut client = Client::new("m", 1);
    fixture.configure("streams.initial.rebalance.delay.ms", "3000");
    let response = fixture.heartbeat(&mut client).expect("joined");
    assert!(has_status(&response, StreamsStatus::MissingInternalTopics));
    assert_eq!((response.member_epoch, response.heartbeat_interval_ms), (1, 3_000));
    assert_eq!(fixture.group.streams_state(), GroupState::NotReady);
    assert!(has_status(&fixture.heartbeat(&mut client).expect("a response"), StreamsStatus::AssignmentDelayed));
    assert!(client.tasks.is_empty());
    fixture.advance(Duration::from_secs(3));
    assert_eq!(fixture.heartbeat(&mut client).expect("a response").status, Some(Vec::new()));
    assert_eq!((client.count(Role::Active), client.count(Role::Standby)), (8, 0));
}

#[test]
fn tasks_are_revoked_while_topics_do_not_fit() {
    let (mut fixture, mut clients) = settled(&[1]);
    set_topic(&mut fixture.image, "in", 6);
    let response = fixture.heartbeat(&mut clients[0]).expect("a response");
    assert!(has_status(&response, StreamsStatus::IncorrectlyPartitionedTopics) && clients[0].tasks.is_empty());
    for name in ["r", "c"] {
        set_topic(&mut fixture.image, name, 6);
    }
    fixture.settle(&mut clients);
    assert_eq!(clients[0].count(Role::Active), 12);
}

#[test]
fn standbys_follow_the_group_config() {
    let (mut fixture, mut clients) = settled(&[1, 2, 3]);
    for (replicas, standbys) in [("2", 8), ("0", 0), ("1", 4)] {
        fixture.configure("streams.num.standby.replicas", replicas);
        fixture.settle(&mut clients);
        assert_eq!(clients.iter().map(|client| client.count(Role::Standby)).sum::<usize>(), standbys);
    }
}

#[test]
fn topology_changes_only_in_a_group_without_members() {
    let (mut fixture, _) = settled(&[1]);
    let mut changed = Client::new("new", 2);
    changed.topology.subtopologies.reverse();
    let mut reordered = [changed];
    fixture.settle(&mut reordered);
    let mut changed = [Client::new("changed", 3)];
    changed[0].topology.subtopologies = vec![subtopology("0", &["in"], &[])];
    assert_eq!(fixture.heartbeat(&mut changed[0]).expect_err("refused").code, ResponseError::InvalidRequest);
    fixture.advance(Duration::from_secs(46));
    fixture.settle(&mut changed);
    assert_eq!(changed[0].count(Role::Active), 4);
    fixture.restart();
}

#[test]
fn shutdown_reaches_all_members_until_the_group_is_empty() {
    let (mut fixture, mut clients) = settled(&[1, 2]);
    let leave = |client: &Client| client.request().with_member_epoch(LEAVE_GROUP_EPOCH).with_shutdown_application(true);
    fixture.send(&leave(&clients[0])).expect("left");
    assert!(has_status(&fixture.heartbeat(&mut clients[1]).expect("a response"), StreamsStatus::ShutdownApplication));
    fixture.send(&leave(&clients[1])).expect("left");
    assert!(!has_status(
        &fixture.heartbeat(&mut Client::new("new", 1)).expect("joined"),
        StreamsStatus::ShutdownApplication
    ));
}

#[test]
fn endpoints_have_the_partitions_of_all_threads_and_are_sent_once() {
    let (mut fixture, clients) = settled(&[1, 1, 2, 2]);
    let response = fixture.send(&clients[0].request()).expect("a response");
    let endpoints = response.partitions_by_user_endpoint.expect("endpoints");
    let counts =
        endpoints.iter().map(|it| it.active_partitions.iter().map(|topic| topic.partitions.len()).sum::<usize>());
    assert_eq!(Vec::from_iter(counts), [4, 4]);
    let endpoint_information_epoch = response.endpoint_information_epoch;
    let informed = clients[0].request().with_endpoint_information_epoch(endpoint_information_epoch);
    assert_eq!(fixture.send(&informed).expect("a response").partitions_by_user_endpoint, None);
    fixture.send(&clients[3].request().with_member_epoch(LEAVE_GROUP_EPOCH)).expect("left");
    assert!(fixture.send(&informed).expect("a response").partitions_by_user_endpoint.is_some());
}

#[test]
fn earlier_epoch_commits_only_tasks_that_the_member_has_kept() {
    let (mut fixture, mut clients) = settled(&[1]);
    let earlier = clients[0].epoch;
    clients.push(Client::new("other", 2));
    fixture.settle(&mut clients);
    let allowed = |fixture: &StreamsGroupFixture, generation| {
        let identity = MemberIdentity { group: "g".into(), member: "m0".into(), instance: None, generation };
        let value = OffsetCommitValue { leader_epoch: 0, ..offset_value(1) };
        let commit = |partition| fixture.group.check_commit(&identity, &[(("in".into(), partition), value.clone())]);
        Vec::from_iter((0..4).filter(|partition| commit(*partition).is_ok()))
    };
    fixture.restart();
    assert_eq!(allowed(&fixture, earlier), [0, 1]);
    assert!(allowed(&fixture, clients[0].epoch + 1).is_empty());
    // The other member may have processed the tasks that come back.
    fixture.send(&clients[1].request().with_member_epoch(LEAVE_GROUP_EPOCH)).expect("left");
    fixture.settle(&mut clients[..1]);
    assert_eq!(allowed(&fixture, earlier), [0, 1]);
    assert_eq!(allowed(&fixture, clients[0].epoch), [0, 1, 2, 3]);
}

#[test]
fn tasks_change_their_role_in_one_response() {
    let (mut fixture, mut clients) = settled(&[1]);
    let stateful = |client: &Client| client.tasks.partitions().filter(|(key, _)| &*key.subtopology == "1").count();
    clients.push(Client::new("other", 2));
    for index in [1, 0, 0, 1, 1] {
        fixture.heartbeat(&mut clients[index]).expect("a response");
        assert_eq!(stateful(&clients[0]), 4);
    }
    assert_eq!((clients[1].count(Role::Active), clients[1].count(Role::Standby)), (4, 2));
    fixture.send(&clients[0].request().with_member_epoch(LEAVE_GROUP_EPOCH)).expect("left");
    // The first response is lost.
    fixture.send(&clients[1].request()).expect("a response");
    fixture.heartbeat(&mut clients[1]).expect("not fenced");
    assert_eq!((clients[1].count(Role::Active), clients[1].count(Role::Standby)), (8, 0));
}

#[test]
fn task_offsets_are_limited_and_leave_with_their_member() {
    let (mut fixture, clients) = settled(&[1, 2]);
    let mut report = |count| {
        let task_offsets = Some(vec![TaskOffset::default(); count]);
        fixture.send(&clients[0].request().with_task_offsets(task_offsets)).expect("a response");
        fixture.group.describe().members[0].task_offsets.len()
    };
    assert_eq!([report(3), report(70_000), report(2)], [3, 0, 2]);
    fixture.send(&clients[0].request().with_member_epoch(LEAVE_GROUP_EPOCH)).expect("left");
    assert_eq!(fixture.group.protocol.task_offset_bytes(), 0);
}

#[test]
fn random_schedules_keep_one_active_copy_and_one_copy_per_process() {
    for seed in 0..40 {
        let mut random = lockgate_seed::rng(seed);
        let mut fixture = StreamsGroupFixture::new();
        let mut clients = Vec::new();
        for step in 0..150 {
            let at = random.random_range(0..clients.len().max(1));
            match random.random_range(0..20) {
                _ if clients.is_empty() => clients.push(Client::new(&format!("m{step}"), 1)),
                0 | 1 => clients.push(Client::new(&format!("m{step}"), random.random_range(1..4))),
                2 => drop(fixture.send(&clients.remove(at).request().with_member_epoch(LEAVE_GROUP_EPOCH))),
                // A crash.
                3 => drop(clients.remove(at)),
                4 => fixture.restart(),
                // The response is lost.
                5 => drop(fixture.send(&clients[at].request())),
                _ if fixture.heartbeat(&mut clients[at]).is_err() => {
                    clients[at].epoch = 0;
                    clients[at].tasks = Tasks::default();
                }
                _ => {}
            }
            let mut copies = HashSet::new();
            for client in &clients {
                for (key, partition) in client.tasks.partitions() {
                    assert!(copies.insert((client.process, key.subtopology.clone(), partition)), "seed {seed}");
                    assert!(key.role == Role::Standby || copies.insert((0, key.subtopology, partition)), "seed {seed}");
                }
            }
        }
        fixture.advance(Duration::from_secs(46));
        let mut clients = [Client::new("a", 1), Client::new("b", 2)];
        fixture.settle(&mut clients);
        assert_eq!(clients.map(|client| client.count(Role::Active)), [4, 4], "seed {seed}");
    }
}

#[test]
fn damaged_records_are_errors_or_round_trip() {
    let (fixture, _) = settled(&[1, 2]);
    for value in fixture.log.iter().filter_map(|(_, value)| value.as_ref()) {
        for position in 0..value.len() {
            fuzz(&value.slice(..position));
            for byte in [0, 0x7f, 0xff] {
                let mut damaged = value.to_vec();
                damaged[position] = byte;
                fuzz(&Bytes::from(damaged));
            }
        }
    }
}
