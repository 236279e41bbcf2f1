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

fn next(session: &mut FetchSession) -> (i32, i32, Vec<i32>, Vec<i32>) {
    let (FetchRequest { session_id, session_epoch, topics, forgotten_topics_data, .. }, _) = session.request(1, true);
    let named = topics.iter().flat_map(|topic| &topic.partitions).map(|partition| partition.partition).collect();
    (session_id, session_epoch, named, forgotten_topics_data.into_iter().flat_map(|topic| topic.partitions).collect())
}

#[test]
fn requests_name_only_what_has_changed() {
    let mut session = session(10_000);
    assert_eq!(next(&mut session).2.len(), 10_000);
    assert!(session.accept(&response(7, 10_000)));
    session.advance(&key(1), 0);
    assert_eq!(next(&mut session), (7, 1, vec![], vec![]));
    assert!(session.accept(&response(7, 0)));
    session.advance(&key(2), 5);
    session.advance(&key(3), 5);
    session.remove(&key(3));
    assert_eq!(next(&mut session), (7, 2, vec![2], vec![3]));
}

#[test]
fn partition_that_returns_before_it_is_forgotten_begins_a_new_session() {
    let mut session = session(2);
    next(&mut session);
    session.accept(&response(7, 2));
    session.remove(&key(1));
    session.add(key(1), START);
    assert_eq!(next(&mut session), (7, 0, vec![0, 1], vec![]));
}

#[test]
fn without_a_session_partitions_take_turns_and_all_have_to_be_reported() {
    let mut session = session(3);
    next(&mut session);
    assert!(session.accept(&response(0, 3)));
    session.advance(&key(1), 5);
    assert_eq!(next(&mut session), (0, 0, vec![2, 0, 1], vec![]));
    assert!(!session.accept(&response(7, 0)));
    assert_eq!(next(&mut session), (7, 0, vec![2, 0, 1], vec![]));
}

#[test]
fn topics_are_named_by_id_only_if_all_have_one() {
    let mut session = session(1);
    assert!(!session.request(1, false).1 && session.request(1, true).1);
    session.accept(&response(7, 1));
    session.add(key(1), FetchPosition { topic_id: None, ..START });
    let (request, by_topic_id) = session.request(1, true);
    assert_eq!((request.session_epoch, by_topic_id), (0, false));
}
