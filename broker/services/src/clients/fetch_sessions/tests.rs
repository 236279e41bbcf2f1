use kafka_protocol::messages::fetch_request::FetchTopic;

use super::*;

fn request(partitions: i32, name: &str) -> FetchRequest {
    let partitions = (0..partitions).map(|index| FetchPartition::default().with_partition(index)).collect();
    let name = kafka_protocol::messages::TopicName(StrBytes::from_string(name.to_owned()));
    let topic = FetchTopic::default().with_topic(name).with_partitions(partitions);
    FetchRequest::default().with_session_id(0).with_session_epoch(0).with_topics(vec![topic])
}

#[test]
fn fetch_sessions_end_above_memory_limit() {
    let sessions = FetchSessions::default();
    let alice = Principal::user("alice");
    let large = request(50_000, "a-topic-with-many-partitions");
    let session_id = |request: &FetchRequest| sessions.plan(request, &alice, 0).map_or(0, |(plan, _)| plan.session_id);
    let ids: Vec<i32> = (0..50).map(|_| session_id(&large)).take_while(|id| *id != 0).collect();
    assert!(!ids.is_empty() && ids.len() < 50, "{} sessions", ids.len());
    assert!(sessions.sessions.lock().bytes <= limits::FETCH_SESSION_BYTES);
    let more = request(50_000, "another").with_session_id(ids[0]).with_session_epoch(1);
    assert_eq!(sessions.plan(&more, &alice, 0).err(), Some(ResponseError::FetchSessionIdNotFound));
    let end = |id| large.clone().with_session_id(id).with_session_epoch(FINAL_EPOCH);
    for id in &ids {
        let _ = sessions.plan(&end(*id), &alice, 0);
    }
    assert_eq!((sessions.len(), sessions.sessions.lock().bytes), (0, 0));
}

#[test]
fn throttled_fetch_continues_session_and_starts_none() {
    let sessions = FetchSessions::default();
    let alice = Principal::user("alice");
    assert_eq!(sessions.continue_throttled(&request(1, "t"), &alice), Ok(0));
    assert!(sessions.is_empty());
    let (plan, _) = sessions.plan(&request(1, "t"), &alice, 0).unwrap_or_else(|error| panic!("{error}"));
    let next = FetchRequest::default().with_session_id(plan.session_id).with_session_epoch(1);
    assert_eq!(sessions.continue_throttled(&next, &alice), Ok(plan.session_id));
    assert_eq!(sessions.continue_throttled(&next, &alice), Err(ResponseError::InvalidFetchSessionEpoch));
    let (new, _) = sessions.plan(&request(1, "t"), &alice, 0).unwrap_or_else(|error| panic!("{error}"));
    assert_eq!((sessions.end_if_new(&new, &alice), sessions.len()), (0, 1));
}

#[test]
fn another_principal_gets_a_session_when_one_has_all() {
    let sessions = FetchSessions::default();
    let request = request(1, "orders");
    let start = |user| sessions.plan(&request, &Principal::user(user), 0).expect("a plan").0.session_id;
    while start("greedy") != 0 {}
    assert_eq!(sessions.len(), limits::FETCH_SESSIONS);
    assert_ne!(start("other"), 0);
}
