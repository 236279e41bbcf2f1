//! Older versions are compared with `kafka-protocol`, and new fields with their places in Kafka's definitions.

use std::fmt::Debug;

use bytes::Bytes;
use kafka_protocol::messages as library;
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};
use rand::Rng;
use uuid::Uuid;

use super::describe_share_group_offsets_response::*;
use super::{
    GroupId, ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest, ShareFetchResponse, TopicName,
};

fn encoded(message: &impl Encodable, version: i16) -> Vec<u8> {
    let mut bytes = Vec::new();
    message.encode(&mut bytes, version).expect("encoded");
    assert_eq!(message.compute_size(version).expect("a size"), bytes.len());
    bytes
}

/// `L` reads the version before `newest`, which has `added` at the position `at`.
fn assert_extends<L, M>(message: &M, newest: i16, at: usize, added: &[u8])
where
    L: Decodable + Encodable + Debug,
    M: Decodable + Encodable + Debug + PartialEq,
{
    let mut bytes = encoded(message, newest - 1);
    let theirs = L::decode(&mut &bytes[..], newest - 1).expect("kafka-protocol reads it");
    assert_eq!(encoded(&theirs, newest - 1), bytes);
    let ours = M::decode(&mut &bytes[..], newest - 1).expect("decoded");
    assert_eq!(encoded(&ours, newest - 1), bytes);
    bytes.splice(at..at, added.iter().copied());
    assert_eq!(encoded(message, newest), bytes);
    assert_eq!(&M::decode(&mut &bytes[..], newest).expect("decoded"), message);
    assert!(M::decode(&mut &bytes[..], newest + 1).is_err() && message.encode(&mut Vec::new(), newest + 1).is_err());
}

fn offsets(name_length: usize, lag: i64) -> DescribeShareGroupOffsetsResponse {
    let partition = DescribeShareGroupOffsetsResponsePartition::default().with_start_offset(5).with_lag(lag);
    let topic = DescribeShareGroupOffsetsResponseTopic::default()
        .with_topic_name(TopicName(StrBytes::from_string("t".repeat(name_length))))
        .with_topic_id(Uuid::from_u128(9))
        .with_partitions(vec![partition]);
    let group = DescribeShareGroupOffsetsResponseGroup::default().with_group_id(GroupId("g".into()));
    let group = group.with_topics(vec![topic]).with_unknown_tagged_field(10_011, Bytes::from_static(b"tag"));
    DescribeShareGroupOffsetsResponse::default().with_groups(vec![group])
}

#[test]
fn new_versions_add_their_fields_where_kafka_has_them() {
    let group = Some(GroupId("g".into()));
    let member = Some(StrBytes::from("m"));
    let fetch = ShareFetchRequest::default().with_group_id(group.clone()).with_member_id(member.clone());
    let fetch = fetch.with_batch_size(7).with_share_acquire_mode(3).with_is_renew_ack(true);
    let fetch = fetch.with_topics(vec![Default::default()]).with_forgotten_topics_data(vec![Default::default(); 2]);
    assert_extends::<library::ShareFetchRequest, _>(&fetch, 2, 2 + 2 + 6 * 4, &[3, 1]);
    let fetched = ShareFetchResponse::default().with_responses(vec![Default::default()]);
    assert_extends::<library::ShareFetchResponse, _>(&fetched, 2, 0, &[]);

    let acknowledge = ShareAcknowledgeRequest::default().with_group_id(group).with_member_id(member);
    let acknowledge = acknowledge.with_is_renew_ack(true).with_topics(vec![Default::default()]);
    assert_extends::<library::ShareAcknowledgeRequest, _>(&acknowledge, 2, 2 + 2 + 4, &[1]);
    let acknowledged = ShareAcknowledgeResponse::default().with_acquisition_lock_timeout_ms(0x0102);
    let acknowledged = acknowledged.with_node_endpoints(vec![Default::default()]);
    assert_extends::<library::ShareAcknowledgeResponse, _>(&acknowledged, 2, 4 + 2 + 1, &[0, 0, 1, 2]);

    let before_lag = 4 + 1 + 2 + 1 + 2 + 16 + 1 + 4 + 8 + 4;
    assert_extends::<library::DescribeShareGroupOffsetsResponse, _>(&offsets(1, 6), 1, before_lag, &6i64.to_be_bytes());
}

#[test]
fn random_responses_are_decoded_and_damaged_ones_do_not_panic() {
    let mut rng = lockgate_seed::rng(1);
    for _ in 0..500 {
        let response = offsets(rng.random_range(0..300), rng.random());
        let mut bytes = encoded(&response, 1);
        let decode = |mut bytes: &[u8]| DescribeShareGroupOffsetsResponse::decode(&mut bytes, 1).ok();
        assert_eq!(decode(&bytes), Some(response.clone()));
        assert_eq!(decode(&bytes[..rng.random_range(0..bytes.len())]), None);
        let at = rng.random_range(0..bytes.len());
        bytes[at] = rng.random();
        _ = decode(&bytes);
    }
}
