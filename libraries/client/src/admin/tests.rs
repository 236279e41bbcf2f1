//! The admin client against a broker that does what it should, and what it should not.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::api_versions_response::{ApiVersion, FinalizedFeatureKey};
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, ApiVersionsResponse, CreateTopicsResponse, DescribeClusterRequest,
    DescribeClusterResponse, ElectLeadersRequest, ElectLeadersResponse, ListGroupsRequest, ListGroupsResponse,
    MetadataResponse, RequestHeader, SaslAuthenticateResponse,
};
use kafka_protocol::protocol::{Decodable, Encodable, Request, StrBytes};
use lockgate_extensions::{LOCKGATE_TAG, RELAY_TAG};

use super::names::{group_id, str_bytes, topic_name};
use super::{Admin, AlterMode, NewTopic, OffsetSpec, TopicPartition};
use crate::error::Error;
use crate::mock_broker::{MockBroker, PASSWORD, Reply, api_versions};
use crate::profile::SaslMechanism;

fn new_topic() -> [NewTopic; 1] {
    [NewTopic { name: "orders".to_owned(), ..NewTopic::default() }]
}

/// Answers requests of type `R` with one response, and leaves the others to the mock.
fn respond_with<R: Request>(response: R::Response) -> impl Fn(&RequestHeader, Bytes) -> Option<Reply>
where
    R::Response: Encodable,
{
    move |header, _| (header.request_api_key == R::KEY).then(|| Reply::response(header.request_api_version, &response))
}

async fn connect_error(respond: impl Fn(&RequestHeader, Bytes) -> Option<Reply> + Send + Sync + 'static) -> Error {
    let broker = MockBroker::start(respond).await;
    Admin::connect(broker.profile().await).await.expect_err("refused")
}

#[tokio::test]
async fn login_with_scram_succeeds() {
    let broker = MockBroker::start(|_, _| None).await;
    let admin = Admin::connect(broker.profile_of(SaslMechanism::ScramSha256, PASSWORD).await).await.expect("logged in");
    assert_eq!(admin.features().await.expect("connected")["metadata.version"], 7);
}

/// The mock accepts any proof, so it is the client that refuses here.
#[tokio::test]
async fn login_at_server_without_credential_fails() {
    let broker = MockBroker::start(|_, _| None).await;
    let connected = Admin::connect(broker.profile_of(SaslMechanism::ScramSha256, "other").await).await;
    let error = connected.expect_err("another password").to_string();
    assert!(error.contains("did not prove"), "{error}");
}

#[tokio::test]
async fn login_with_wrong_password_shows_the_servers_message() {
    let refusal = SaslAuthenticateResponse::default()
        .with_error_code(ResponseError::SaslAuthenticationFailed.code())
        .with_error_message(Some(StrBytes::from_static_str("Authentication failed.")));
    let broker = MockBroker::start(respond_with::<kafka_protocol::messages::SaslAuthenticateRequest>(refusal)).await;
    let connected = Admin::connect(broker.profile_of(SaslMechanism::ScramSha256, "wrong").await).await;
    let error = connected.expect_err("refused");
    assert!(matches!(error, Error::Authentication { .. }), "{error:?}");
    let text = error.to_string();
    assert!(text.contains("\"alice\" with SCRAM-SHA-256: Authentication failed. Check"), "{text}");
}

#[tokio::test]
async fn login_with_other_mechanism_names_those_offered() {
    let broker = MockBroker::start(|_, _| None).await;
    let connected = Admin::connect(broker.profile_of(SaslMechanism::Plain, PASSWORD).await).await;
    let text = connected.expect_err("refused").to_string();
    assert!(text.contains("the server offers only SCRAM-SHA-256"), "{text}");
}

#[tokio::test]
async fn connect_to_server_of_other_protocol_is_unreachable() {
    // A TLS alert, the longest length there is, and a response that ends in the middle.
    for bytes in [&b"\x15\x03\x03\0\x02\x02\x46"[..], b"\x7f\xff\xff\xff\0\0\0\x01", b"\0\0\x10\0\0\0\0\x01\0"] {
        let error = connect_error(|_, _| Some(Reply::Raw(bytes.to_vec()))).await;
        assert!(error.to_string().contains("connection closed; the port may expect TLS"), "{error}");
        assert!(error.is_transient());
    }
}

#[tokio::test]
async fn connect_to_silent_server_times_out() {
    let error = connect_error(|_, _| Some(Reply::Silence)).await;
    assert!(error.to_string().contains("no answer within 2s"), "{error}");
}

#[tokio::test]
async fn connect_to_old_broker_negotiates_versions() {
    // The mock answers like Kafka 2.0: in version 0, with the versions that it knows.
    let broker = MockBroker::start(|header, _| {
        let range = |key: ApiKey, max| ApiVersion::default().with_api_key(key as i16).with_max_version(max);
        let code = if header.request_api_version > 2 { ResponseError::UnsupportedVersion.code() } else { 0 };
        let response = ApiVersionsResponse::default().with_error_code(code).with_api_keys(vec![
            range(ApiKey::ApiVersions, 2),
            range(ApiKey::Metadata, 6),
            range(ApiKey::CreateTopics, 1),
        ]);
        match ApiKey::try_from(header.request_api_key) {
            Ok(ApiKey::ApiVersions) if code == 0 => Some(Reply::response(header.request_api_version, &response)),
            Ok(ApiKey::ApiVersions) => Some(Reply::response(0, &response)),
            Ok(ApiKey::Metadata) => {
                assert_eq!(header.request_api_version, 6);
                Some(Reply::response(6, &MetadataResponse::default()))
            }
            _ => None,
        }
    })
    .await;
    let admin = Admin::connect(broker.profile().await).await.expect("connected");
    assert_eq!(broker.count(ApiKey::ApiVersions), 2);
    assert!(admin.list_topics().await.expect("listed").is_empty());
    for unsupported in
        [admin.create_topics(&new_topic(), AlterMode::Apply).await.map(drop), admin.list_groups().await.map(drop)]
    {
        let error = unsupported.expect_err("unsupported");
        assert!(matches!(error, Error::Unsupported { .. }), "{error}");
    }
}

#[tokio::test]
async fn connection_that_breaks_repeats_reads_and_no_writes() {
    let broker = MockBroker::start(|_, _| None).await;
    let admin = Admin::connect(broker.profile().await).await.expect("connected");
    admin.list_topics().await.expect_err("closed");
    assert_eq!(broker.count(ApiKey::Metadata), 2);
    let error = admin.create_topics(&new_topic(), AlterMode::Apply).await.expect_err("closed");
    assert!(matches!(error, Error::Connection { .. }), "{error:?}");
    assert_eq!(broker.count(ApiKey::CreateTopics), 1);
}

#[tokio::test]
async fn write_after_idle_connection_ended_uses_another() {
    let first = AtomicBool::new(true);
    let broker = MockBroker::start(move |header, _| match ApiKey::try_from(header.request_api_key) {
        // Answers and ends the connection.
        Ok(ApiKey::ApiVersions) if first.swap(false, Ordering::Relaxed) => {
            let mut frame = vec![0; 4];
            frame.extend(header.correlation_id.to_be_bytes());
            api_versions().encode(&mut frame, header.request_api_version).expect("encoded");
            let length = frame.len() as u32 - 4;
            frame[..4].copy_from_slice(&length.to_be_bytes());
            Some(Reply::Raw(frame))
        }
        Ok(ApiKey::CreateTopics) => Some(Reply::response(header.request_api_version, &CreateTopicsResponse::default())),
        _ => None,
    })
    .await;
    let admin = Admin::connect(broker.profile().await).await.expect("connected");
    tokio::time::sleep(Duration::from_millis(100)).await;
    admin.create_topics(&new_topic(), AlterMode::Apply).await.expect("sent over a new connection");
    assert_eq!(broker.count(ApiKey::CreateTopics), 1);
}

#[tokio::test]
async fn call_after_cancelled_call_gets_its_own_response() {
    let first = AtomicBool::new(true);
    let broker = MockBroker::start(move |header, _| match ApiKey::try_from(header.request_api_key) {
        Ok(ApiKey::Metadata) if first.swap(false, Ordering::Relaxed) => Some(Reply::Silence),
        Ok(ApiKey::Metadata) => Some(Reply::response(header.request_api_version, &MetadataResponse::default())),
        _ => None,
    })
    .await;
    let admin = Admin::connect(broker.profile().await).await.expect("connected");
    let arrived = async {
        while broker.count(ApiKey::Metadata) == 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::select! {
        listed = admin.list_topics() => panic!("the first request was answered: {listed:?}"),
        () = arrived => {}
    }
    assert!(admin.list_topics().await.expect("listed").is_empty());
}

#[tokio::test]
async fn status_of_other_cluster_is_unsupported() {
    let broker = MockBroker::start(respond_with::<DescribeClusterRequest>(DescribeClusterResponse::default())).await;
    let admin = Admin::connect(broker.profile().await).await.expect("connected");
    let error = admin.cluster_status().await.expect_err("no such field");
    assert!(matches!(error, Error::Unsupported { .. }), "{error}");
}

/// The refusal of a command stands in the field that otherwise holds what it returns.
#[tokio::test]
async fn drain_sends_a_tagged_field_and_shows_the_refusal() {
    let broker = MockBroker::start(|header, mut body| {
        (header.request_api_key == ElectLeadersRequest::KEY).then(|| {
            let request = ElectLeadersRequest::decode(&mut body, header.request_api_version).expect("valid");
            assert_eq!(request.topic_partitions, Some(Vec::new()), "no partition");
            assert_eq!(*request.unknown_tagged_fields[&LOCKGATE_TAG], [0, 0, 0, 3, 1]);
            let response = ElectLeadersResponse::default()
                .with_error_code(ResponseError::InvalidRequest.code())
                .with_unknown_tagged_field(LOCKGATE_TAG, Bytes::from_static(b"There is no broker 3."));
            Reply::response(header.request_api_version, &response)
        })
    })
    .await;
    let admin = Admin::connect(broker.profile().await).await.expect("connected");
    let broker_id = 3;
    let drain = true;
    let error = admin.drain_broker(broker_id, drain).await.expect_err("refused").to_string();
    assert!(error.contains("There is no broker 3."), "{error}");
}

/// Two brokers of a Lockgate cluster, of which only one can be reached.
#[tokio::test]
async fn list_groups_is_relayed_to_brokers_of_lockgate() {
    let broker = MockBroker::start(respond_as_lockgate).await;
    let admin = Admin::connect(broker.profile().await).await.expect("connected");
    // The provider's calls run as tasks, so their futures must be Send.
    let groups = tokio::spawn(async move { admin.list_groups().await }).await.expect("no panic").expect("listed");
    let names: Vec<_> = groups.into_iter().map(|group| group.group).collect();
    assert_eq!(names, ["group-of-1", "group-of-2"]);
}

/// Broker 1 leads partition 0. Broker 2, which leads partition 1, is down.
#[tokio::test]
async fn list_offsets_fails_only_partitions_of_a_lost_leader() {
    use kafka_protocol::messages::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
    use kafka_protocol::messages::metadata_response::{
        MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
    };
    use kafka_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse, MetadataRequest};
    let lost = MockBroker::start(|_, _| Some(Reply::Close)).await;
    let port: i32 = lost.server.rsplit_once(':').and_then(|(_, port)| port.parse().ok()).expect("a port");
    let broker = MockBroker::start(move |header, _| {
        let version = header.request_api_version;
        let orders = topic_name("orders");
        Some(match header.request_api_key {
            ListOffsetsRequest::KEY => {
                let own = ListOffsetsPartitionResponse::default().with_offset(7);
                let other =
                    own.clone().with_partition_index(1).with_error_code(ResponseError::NotLeaderOrFollower.code());
                let topic = ListOffsetsTopicResponse::default().with_name(orders).with_partitions(vec![own, other]);
                Reply::response(version, &ListOffsetsResponse::default().with_topics(vec![topic]))
            }
            MetadataRequest::KEY => {
                let partition = MetadataResponsePartition::default().with_partition_index(1).with_leader_id(2.into());
                let topic = MetadataResponseTopic::default().with_name(Some(orders)).with_partitions(vec![partition]);
                let lost = MetadataResponseBroker::default().with_node_id(2.into());
                let lost = lost.with_host(str_bytes("127.0.0.1")).with_port(port);
                Reply::response(version, &MetadataResponse::default().with_topics(vec![topic]).with_brokers(vec![lost]))
            }
            _ => return None,
        })
    })
    .await;
    let admin = Admin::connect(broker.profile().await).await.expect("connected");
    let partitions = [0, 1].map(|partition| TopicPartition { topic: "orders".to_owned(), partition });
    let offsets = admin.list_offsets(&partitions, OffsetSpec::Latest).await.expect("answered");
    assert_eq!(offsets[&partitions[0]], Ok(7));
    assert!(matches!(offsets[&partitions[1]], Err(Error::Unreachable { .. })), "{offsets:?}");
}

fn respond_as_lockgate(header: &RequestHeader, mut body: Bytes) -> Option<Reply> {
    use kafka_protocol::messages::metadata_response::MetadataResponseBroker;
    let version = header.request_api_version;
    match header.request_api_key {
        ApiVersionsRequest::KEY => {
            let feature =
                FinalizedFeatureKey::default().with_name(str_bytes("lockgate.version")).with_max_version_level(1);
            Some(Reply::response(version, &api_versions().with_finalized_features(vec![feature])))
        }
        DescribeClusterRequest::KEY => {
            let request = DescribeClusterRequest::decode(&mut body, version).expect("valid");
            let mut relayed = request.unknown_tagged_fields[&RELAY_TAG].clone();
            let mut number =
                |length| relayed.split_to(length).iter().fold(0, |number, byte| number << 8 | i32::from(*byte));
            let id = number(4);
            let key = number(2);
            let version_of_relayed = number(2) as i16;
            assert_eq!(key, i32::from(ListGroupsRequest::KEY));
            ListGroupsRequest::decode(&mut relayed, version_of_relayed).expect("valid");
            let group = ListedGroup::default().with_group_id(group_id(&format!("group-of-{id}")));
            let mut response = Vec::new();
            let groups = ListGroupsResponse::default().with_groups(vec![group]);
            groups.encode(&mut response, version_of_relayed).expect("encoded");
            let described = DescribeClusterResponse::default().with_unknown_tagged_field(LOCKGATE_TAG, response.into());
            Some(Reply::response(version, &described))
        }
        _ => {
            let brokers = [1, 2].map(|id| MetadataResponseBroker::default().with_node_id(id.into()));
            Some(Reply::response(version, &MetadataResponse::default().with_brokers(brokers.into())))
        }
    }
}
