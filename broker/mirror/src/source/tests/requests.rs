//! The requests, with new and old versions.

use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{ApiKey, FetchRequest, ListOffsetsRequest, MetadataRequest, OffsetFetchRequest};
use lockgate_extensions::{MirrorRequest, MirrorSecrets, MirrorStatus};

use crate::source::metadata::topic_name;
use crate::source::mock::{CLUSTER_ID, MockSource, Reply};
use crate::source::{
    EpochQuery, GroupOffset, NamedCredentials, OffsetQuery, ResponseError, Source, SourceConfig, SourceError,
};

const KAFKA_2_8: &[(ApiKey, i16)] =
    &[(ApiKey::Fetch, 12), (ApiKey::Metadata, 11), (ApiKey::ListOffsets, 6), (ApiKey::FindCoordinator, 3)];
/// The oldest versions that mirrors speak, which some services need.
const OLDEST: &[(ApiKey, i16)] = &[
    (ApiKey::Fetch, 5),
    (ApiKey::Metadata, 4),
    (ApiKey::ListOffsets, 2),
    (ApiKey::OffsetForLeaderEpoch, 2),
    (ApiKey::DescribeConfigs, 1),
    (ApiKey::ListGroups, 0),
    (ApiKey::FindCoordinator, 0),
    (ApiKey::OffsetFetch, 2),
    (ApiKey::DescribeCluster, -1),
];

/// Two brokers, and `orders` with two partitions. The second one has two batches in two epochs.
async fn start(versions: &[(ApiKey, i16)]) -> (MockSource, Source) {
    let mock = MockSource::start(2).await;
    mock.change(|state| state.max_versions.extend(versions.iter().copied()));
    mock.create_topic("orders", 2);
    mock.produce("orders", 1, &["a", "b"], 100);
    mock.change(|state| state.partition("orders", 1).leader_epoch = 3);
    mock.produce("orders", 1, &["c"], 200);
    let source = mock.source();
    (mock, source)
}

#[tokio::test]
async fn metadata_has_leaders_and_never_creates_a_topic() {
    for (versions, has_ids) in [(&[][..], true), (KAFKA_2_8, true), (OLDEST, false)] {
        let (mock, source) = start(versions).await;
        let metadata = source.metadata(Some(&["orders".to_owned(), "missing".to_owned()])).await.expect("metadata");
        assert_eq!(metadata.cluster_id, CLUSTER_ID);
        assert_eq!(metadata.leader("orders", 1), Some(&metadata.brokers[&1]));
        assert_eq!(metadata.topics["orders"].id, mock.change(|state| has_ids.then_some(state.topics["orders"].id)));
        assert_eq!(metadata.topics["missing"].error, Some(ResponseError::UnknownTopicOrPartition));
        assert_eq!(source.metadata(None).await.expect("metadata").topics.len(), 1);
        let requests = mock.requests(ApiKey::Metadata);
        assert!(requests.iter().all(|request| !request.decode::<MetadataRequest>().allow_auto_topic_creation));
    }
}

#[tokio::test]
async fn offsets_come_from_the_leaders_in_the_order_of_the_question() {
    for versions in [&[][..], KAFKA_2_8, OLDEST] {
        let (mock, source) = start(versions).await;
        mock.change(|state| state.partition("orders", 1).last_stable = Some(2));
        let metadata = source.metadata(None).await.expect("metadata");
        let partitions = [1, 7, 0, 1].map(|partition| ("orders".to_owned(), partition));
        for (query, first, second) in [
            (OffsetQuery::LogStart, Some(0), Some(0)),
            (OffsetQuery::HighWatermark, Some(0), Some(3)),
            (OffsetQuery::LastStable, Some(0), Some(2)),
            (OffsetQuery::Timestamp(-1), None, Some(0)),
            (OffsetQuery::Timestamp(150), None, None),
        ] {
            let listed = source.list_offsets(&metadata, &partitions, query).await;
            let listed: Vec<_> = listed.into_iter().map(|listed| listed.map_err(|error| error.code())).collect();
            assert_eq!(
                listed,
                [Ok(second), Err(Some(ResponseError::LeaderNotAvailable)), Ok(first), Ok(second)],
                "{query:?}"
            );
        }
        assert_eq!(mock.requests(ApiKey::ListOffsets)[0].decode::<ListOffsetsRequest>().replica_id, -1);
        let query = |partition, leader_epoch| EpochQuery { topic: "orders".to_owned(), partition, leader_epoch };
        let ends = source.epoch_ends(&metadata, &[query(1, 1), query(0, 9)]).await;
        assert_eq!(ends, [Ok(Some(2)), Ok(None)]);

        mock.change(|state| state.partition("orders", 1).leader = 0);
        let listed = source.list_offsets(&metadata, &partitions[..1], OffsetQuery::LogStart).await;
        assert_eq!(listed[0].as_ref().expect_err("moved").code(), Some(ResponseError::NotLeaderOrFollower));
    }
}

#[tokio::test]
async fn fetch_names_topics_as_the_broker_can() {
    for (versions, has_ids) in [(&[][..], true), (KAFKA_2_8, false), (OLDEST, false)] {
        let (mock, source) = start(versions).await;
        let (id, batch) =
            mock.change(|state| (state.topics["orders"].id, state.partition("orders", 1).batches[1].clone()));
        let connection = source.connection(&source.metadata(None).await.expect("metadata").brokers[&1]);
        assert_eq!(connection.supports_topic_ids().await, Ok(has_ids));
        let partition = FetchPartition::default().with_partition(1).with_fetch_offset(2);
        let topic = FetchTopic::default().with_topic(topic_name("orders")).with_topic_id(id);
        let request =
            FetchRequest::default().with_isolation_level(1).with_topics(vec![topic.with_partitions(vec![partition])]);
        let response = connection.fetch(&request, has_ids).await.expect("fetched");
        assert_eq!(response.responses[0].topic_id == id, has_ids);
        assert_eq!(response.responses[0].partitions[0].records, Some(batch));
    }
}

#[tokio::test]
async fn configs_groups_and_mirrors_are_read_and_a_coordinator_is_followed() {
    for versions in [&[][..], OLDEST] {
        let (mock, source) = start(versions).await;
        let config = SourceConfig { value: "compact".to_owned(), is_set_on_topic: true };
        let offsets =
            vec![GroupOffset { topic: "orders".to_owned(), partition: 1, offset: 2, metadata: "m".to_owned() }];
        mock.change(|state| {
            state
                .topics
                .get_mut("orders")
                .expect("a topic")
                .configs
                .insert("cleanup.policy".to_owned(), config.clone());
            state.groups.insert("app".to_owned(), offsets.clone());
        });
        let mut topics = vec!["missing".to_owned(); 150];
        topics.push("orders".to_owned());
        let configs = source.topic_configs(&topics).await;
        assert_eq!(configs[149].as_ref().expect_err("missing").code(), Some(ResponseError::UnknownTopicOrPartition));
        assert_eq!(configs[150].as_ref().expect("configs")["cleanup.policy"], config);

        let metadata = source.metadata(None).await.expect("metadata");
        for coordinator in [1, 1, 0] {
            mock.change(|state| state.coordinator = coordinator);
            assert_eq!(source.list_groups(&metadata).await.expect("groups").keys().next().expect("a group"), "app");
            assert_eq!(source.stable_group_offsets("app").await.as_ref(), Ok(&offsets));
        }
        assert_eq!(mock.requests(ApiKey::FindCoordinator).len(), 2);
        assert_eq!(
            mock.requests(ApiKey::OffsetFetch)[0].decode::<OffsetFetchRequest>().require_stable,
            versions.is_empty()
        );

        assert_eq!(source.mirrors(&MirrorRequest::List).await, Ok(Vec::new()));
        mock.change(|state| state.mirrors = Some(vec![MirrorStatus::default()]));
        assert_eq!(
            source.mirrors(&MirrorRequest::List).await.expect("mirrors").len(),
            usize::from(versions.is_empty())
        );
    }
}

#[tokio::test]
async fn another_cluster_at_the_address_is_refused_on_every_connection() {
    let (mock, source) = start(&[]).await;
    let metadata = source.metadata(None).await.expect("metadata");
    mock.change(|state| state.cluster_id = "other".to_owned());
    let pinned = Source::new(&mock.settings(), &MirrorSecrets::default(), &NamedCredentials::new(), Some(CLUSTER_ID));
    let errors = [
        source.metadata(None).await.map(drop),
        source.connection(&metadata.brokers[&1]).fetch(&FetchRequest::default(), false).await.map(drop),
        pinned.expect("valid").group_offsets("app").await.map(drop),
    ];
    for error in errors {
        assert!(matches!(&error, Err(SourceError::OtherCluster { found, .. }) if found == "other"), "{error:?}");
    }
    assert!(mock.requests(ApiKey::Fetch).is_empty());
}

#[tokio::test]
async fn known_brokers_stand_in_for_a_bootstrap_server_that_is_down() {
    let (mock, source) = start(&[]).await;
    let metadata = source.metadata(None).await.expect("metadata");
    mock.intercept(|request| (request.broker == 0).then_some(Reply::Close));
    assert!(matches!(source.metadata(None).await, Err(SourceError::Connection(_))));
    assert_eq!(source.metadata(None).await.as_ref(), Ok(&metadata));
    assert!(source.list_groups(&metadata).await.is_err(), "a part of the groups is not all of them");
}

#[tokio::test]
async fn source_that_is_too_old_is_named() {
    let (_mock, source) = start(&[(ApiKey::Metadata, 3)]).await;
    assert!(matches!(source.metadata(None).await, Err(SourceError::Unsupported { request: "Metadata", .. })));
}
