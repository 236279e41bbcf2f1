use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::{FetchRequest, FetchResponse};

use super::*;
use crate::fetch::session::{FetchKey, FetchPosition, FetchSession};

const START: FetchPosition = FetchPosition { topic_id: Some(Uuid::from_u128(1)), leader_epoch: None, offset: 0 };

fn key(index: i32) -> FetchKey {
    FetchKey { topic: TOPIC.into(), index }
}

fn session(partitions: i32) -> FetchSession {
    let mut session = FetchSession::default();
    for index in 0..partitions {
        session.add(key(index), START);
    }
    session
}

fn response(session_id: i32, partitions: usize) -> FetchResponse {
    let topic = FetchableTopicResponse::default().with_partitions(vec![PartitionData::default(); partitions]);
    FetchResponse::default().with_session_id(session_id).with_responses(vec![topic])
}

#[derive(Debug, PartialEq)]
struct Sent {
    id: i32,
    epoch: i32,
    named: Vec<i32>,
    forgotten: Vec<i32>,
}

fn next_request(session: &mut FetchSession) -> Sent {
    let FetchRequest { session_id, session_epoch, topics, forgotten_topics_data, .. } = session.request(1, true);
    let named = topics.iter().flat_map(|topic| &topic.partitions).map(|partition| partition.partition).collect();
    let forgotten = forgotten_topics_data.into_iter().flat_map(|topic| topic.partitions).collect();
    Sent { id: session_id, epoch: session_epoch, named, forgotten }
}

#[test]
fn requests_name_only_what_has_changed() {
    let mut session = session(10_000);
    assert_eq!(next_request(&mut session).named.len(), 10_000);
    assert!(session.accept(&response(7, 10_000)));
    session.advance(&key(1), 0);
    assert_eq!(next_request(&mut session), Sent { id: 7, epoch: 1, named: vec![], forgotten: vec![] });
    assert!(session.accept(&response(7, 0)));
    session.advance(&key(2), 5);
    session.advance(&key(3), 5);
    session.remove(&key(3));
    assert_eq!(next_request(&mut session), Sent { id: 7, epoch: 2, named: vec![2], forgotten: vec![3] });
}

#[test]
fn partition_that_returns_before_it_is_forgotten_begins_a_new_session() {
    let mut session = session(2);
    next_request(&mut session);
    session.accept(&response(7, 2));
    session.remove(&key(1));
    session.add(key(1), START);
    assert_eq!(next_request(&mut session), Sent { id: 7, epoch: 0, named: vec![0, 1], forgotten: vec![] });
}

#[test]
fn without_a_session_partitions_take_turns_and_all_have_to_be_reported() {
    let mut session = session(3);
    next_request(&mut session);
    assert!(session.accept(&response(0, 3)));
    session.advance(&key(1), 5);
    assert_eq!(next_request(&mut session), Sent { id: 0, epoch: 0, named: vec![2, 0, 1], forgotten: vec![] });
    assert!(!session.accept(&response(7, 0)));
    assert_eq!(next_request(&mut session), Sent { id: 7, epoch: 0, named: vec![2, 0, 1], forgotten: vec![] });
}

#[test]
fn topics_are_named_by_id_only_if_all_have_one() {
    let mut session = session(1);
    for supports_topic_ids in [false, true] {
        session.request(1, supports_topic_ids);
        assert_eq!(session.is_by_topic_id(), supports_topic_ids);
    }

    session.accept(&response(7, 1));
    session.add(key(1), FetchPosition { topic_id: None, ..START });
    assert_eq!(next_request(&mut session).epoch, 0);
    assert!(!session.is_by_topic_id());
}
