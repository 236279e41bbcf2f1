//! Sources that answer with nonsense.

use bytes::Bytes;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResult;
use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::offset_fetch_response::{OffsetFetchResponsePartition, OffsetFetchResponseTopic};
use kafka_protocol::messages::{
    ApiKey, DescribeConfigsResponse, FetchResponse, ListOffsetsResponse, MetadataResponse, OffsetFetchResponse,
};
use kafka_protocol::protocol::{Encodable, Message};
use rand::RngExt;
use tokio::time::Instant;

use crate::source::fuzzing::read_responses;
use crate::source::limits::{Backoff, SOURCE_ARRAY_ELEMENTS, SOURCE_BROKERS};
use crate::source::metadata::topic_name;
use crate::source::mirrors::statuses_of;
use crate::source::mock::{MockSource, Reply};
use crate::source::{OffsetQuery, SourceError, SourceMetadata};

fn broker(id: i32, host: &'static str, port: i32) -> MetadataResponseBroker {
    MetadataResponseBroker::default().with_node_id(id.into()).with_host(host.into()).with_port(port)
}

/// Each partition is led by the broker of its index.
fn topic(name: &str, partitions: &[i32]) -> MetadataResponseTopic {
    let partition =
        |index: &i32| MetadataResponsePartition::default().with_partition_index(*index).with_leader_id((*index).into());
    MetadataResponseTopic::default()
        .with_name(Some(topic_name(name)))
        .with_partitions(partitions.iter().map(partition).collect())
}

#[test]
fn metadata_keeps_only_valid_names_and_addresses() {
    let response = MetadataResponse::default()
        .with_brokers(vec![broker(0, "::1", 1), broker(1, "a\nb", 1), broker(2, "b", 70_000)])
        .with_topics(vec![topic("t", &[2, 0, 1]), topic("../t", &[0]), topic("new", &[])]);
    let metadata = SourceMetadata::from_response("b:1", response.clone(), None).expect("metadata");
    assert_eq!(metadata.topics.keys().collect::<Vec<_>>(), ["new", "t"]);
    assert_eq!(
        [0, 1, 2].map(|partition| metadata.leader("t", partition).map(|server| server.as_str())),
        [Some("[::1]:1"), None, None]
    );
    assert!(metadata.topics["new"].error.is_some());

    for (response, asked) in [
        (response.clone(), Some(&["other".to_owned()][..])),
        (response.clone().with_topics(vec![topic("t", &[0, 0])]), None),
        (response.clone().with_topics(vec![topic("t", &[i32::MAX])]), None),
        (response.clone().with_cluster_id(Some("\x1b[2J".into())), None),
        (response.with_brokers(vec![broker(0, "b", 1); SOURCE_BROKERS + 1]), None),
    ] {
        assert!(matches!(SourceMetadata::from_response("b:1", response, asked), Err(SourceError::Malformed { .. })));
    }
}

#[test]
fn status_of_mirrors_is_refused_before_it_grows() {
    let json = format!("[{}{{}}]", "{},".repeat(SOURCE_ARRAY_ELEMENTS));
    assert!(statuses_of("b:1", json.as_bytes()).expect_err("too long").to_string().contains("too long"));
}

#[tokio::test]
async fn broken_responses_are_errors_and_the_next_request_works_after_a_pause() {
    let mock = MockSource::start(1).await;
    mock.create_topic("orders", 1);
    let partitions = [("orders".to_owned(), 0)];
    // More topics than the limit, and as many bytes as they need.
    let many = [&b"\0\0\0\0\x80\x80\x10"[..], &b"\x01\x01\0".repeat(1 << 18), b"\0"].concat();
    type AsReply = fn(Bytes) -> Reply;
    let replies: [(AsReply, Bytes, &str); 6] = [
        (Reply::Raw, Bytes::from_static(b"HTTP/1.1 400 Bad Request\r\n\r\n"), "its length is invalid"),
        (Reply::Raw, Bytes::from_static(b"\xff\xff\xff\xff"), "its length is invalid"),
        (Reply::Raw, Bytes::from_static(b"\x06\0\0\0abc"), "closed the connection"),
        (Reply::Raw, Bytes::from_static(b"\0\0\0\x05\x7f\0\0\0\0"), "correlation id"),
        (Reply::Body, Bytes::from_static(b"\0\0\0\0\xff\xff\xff\xff\x07"), "malformed"),
        (Reply::Body, many.into(), "too many elements"),
    ];
    for (reply, bytes, expected) in replies {
        let source = mock.source();
        mock.intercept(move |request| (request.key == ApiKey::ListOffsets).then(|| reply(bytes.clone())));
        let metadata = source.metadata(None).await.expect("metadata");
        let start = Instant::now();
        let error =
            source.list_offsets(&metadata, &partitions, OffsetQuery::LogStart).await.remove(0).expect_err(expected);
        assert!(error.to_string().contains(expected), "{error}");
        mock.intercept(|_| None);
        assert!(source.list_offsets(&metadata, &partitions, OffsetQuery::LogStart).await[0].is_ok());
        assert!(start.elapsed() >= Backoff::FIRST);
    }
}

#[tokio::test]
async fn partition_without_an_answer_is_an_error() {
    let mock = MockSource::start(1).await;
    mock.create_topic("orders", 1);
    mock.intercept(|request| {
        (request.key == ApiKey::ListOffsets).then(|| Reply::response(request.version, &ListOffsetsResponse::default()))
    });
    let source = mock.source();
    let metadata = source.metadata(None).await.expect("metadata");
    let listed = source.list_offsets(&metadata, &[("orders".to_owned(), 0)], OffsetQuery::HighWatermark).await;
    assert!(matches!(listed[..], [Err(SourceError::Malformed { .. })]), "{listed:?}");
}

#[tokio::test]
async fn cancelled_request_does_not_leave_its_response_to_the_next() {
    let mock = MockSource::start(1).await;
    let source = mock.source();
    let (arrived, mut arrivals) = tokio::sync::mpsc::unbounded_channel();
    mock.intercept(move |request| {
        (request.key == ApiKey::DescribeConfigs && arrived.send(()).is_ok()).then_some(Reply::Silence)
    });
    let topics = ["orders".to_owned()];
    tokio::select! {
        configs = source.topic_configs(&topics) => panic!("{configs:?}"),
        _ = arrivals.recv() => {}
    }
    source.metadata(None).await.expect("metadata");
    assert_eq!(mock.requests(ApiKey::ApiVersions).len(), 2);
}

/// Valid responses of all versions with some bytes changed.
#[test]
fn damaged_responses_are_read_without_a_panic() {
    fn samples<T: Encodable + Message>(response: T) -> Vec<(u8, Vec<u8>)> {
        let encode = |version: i16| {
            let mut bytes = Vec::new();
            response.encode(&mut bytes, version).ok().map(|()| ((version - T::VERSIONS.min) as u8, bytes))
        };
        (T::VERSIONS.min..=T::VERSIONS.max).filter_map(encode).collect()
    }

    let records = PartitionData::default().with_records(Some(vec![7; 40].into()));
    let committed = OffsetFetchResponseTopic::default().with_name(topic_name("t"));
    let samples = [
        samples(
            MetadataResponse::default().with_brokers(vec![broker(0, "b", 1)]).with_topics(vec![topic("t", &[1, 0])]),
        ),
        samples(
            FetchResponse::default()
                .with_responses(vec![FetchableTopicResponse::default().with_partitions(vec![records])]),
        ),
        samples(
            DescribeConfigsResponse::default()
                .with_results(vec![DescribeConfigsResult::default().with_resource_name("t".into())]),
        ),
        samples(
            OffsetFetchResponse::default()
                .with_topics(vec![committed.with_partitions(vec![OffsetFetchResponsePartition::default()])]),
        ),
        vec![(0, br#"[{"name":"m","state":"promoted","topics":[{"partitions":[{"end":1}]}]}]"#.to_vec())],
    ]
    .concat();
    let mut random = lockgate_seed::rng(11);
    for (selector, mut bytes) in samples.into_iter().cycle().take(3_000) {
        for _ in 0..random.random_range(0..4) {
            let at = random.random_range(0..bytes.len());
            bytes[at] = [0, 1, 0x7f, 0xff, random.random()][random.random_range(0..5)];
        }
        read_responses(selector, &bytes.into());
    }
}
