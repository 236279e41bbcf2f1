//! Requests that are relayed to other brokers.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ApiKey, DescribeClusterRequest, ProduceRequest, ProduceResponse};
use kafka_protocol::protocol::{Decodable, Encodable};
use lockgate_auth::{Principal, Session};
use lockgate_extensions::RELAY_TAG;
use lockgate_log::header::BatchHeader;
use lockgate_services::peers::{PeerApi, RelayedRequest};
use tokio::time::Instant;

use super::partitions::{batch, name, with_topic};
use super::test_broker::TestBroker;
use crate::records::produce::forward::KAFKAJS_PRODUCE_VERSION;
use crate::{RelayedRequests, RequestContext, is_from_kafkajs, produce_or_forward};

const NOT_LEADER: i16 = ResponseError::NotLeaderOrFollower.code();
const DENIED: i16 = ResponseError::TopicAuthorizationFailed.code();
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

fn relay_to_missing_broker(api_key: i16, body: &[u8]) -> DescribeClusterRequest {
    const MISSING_BROKER_ID: i32 = 9;
    const API_VERSION: i16 = 0;

    let field =
        [&MISSING_BROKER_ID.to_be_bytes()[..], &api_key.to_be_bytes(), &API_VERSION.to_be_bytes(), body].concat();
    DescribeClusterRequest::default().with_unknown_tagged_field(RELAY_TAG, field.into())
}

#[tokio::test]
async fn request_for_a_broker_that_has_left_gets_a_retriable_error() {
    let request = relay_to_missing_broker(ApiKey::ListGroups as i16, b"");
    let response = TestBroker::new().await.request(0, request).await;
    assert_eq!(response.error_code, ResponseError::BrokerNotAvailable.code());
}

#[tokio::test]
async fn client_cannot_relay_a_query_about_mirrors() {
    let request = relay_to_missing_broker(PeerApi::Mirrors as i16, b"{}");
    let response = TestBroker::new().await.request(0, request).await;
    assert_eq!(response.error_code, ResponseError::InvalidRequest.code());
    assert!(response.error_message.is_some_and(|message| message.contains("only for requests between brokers")));
}

/// A write to partition 0, which the test's broker leads, and to partition 1, which a peer leads.
fn write_of(records: &Bytes) -> ProduceRequest {
    let partitions =
        [0, 1].map(|index| PartitionProduceData::default().with_index(index).with_records(Some(records.clone())));
    let topic = TopicProduceData::default().with_name(name()).with_partition_data(partitions.into());
    ProduceRequest::default()
        .with_acks(-1)
        .with_timeout_ms(WRITE_TIMEOUT.as_millis() as i32)
        .with_topic_data(vec![topic])
}

fn context_of(broker: &TestBroker, user: &str) -> RequestContext {
    let context = broker.context(KAFKAJS_PRODUCE_VERSION, "clients");
    let session = Session { principal: Principal::user(user), ..Session::clone(&context.session) };
    RequestContext { session: Arc::new(session), ..context }
}

/// The error codes of the only topic, in the order of its partitions.
fn error_codes(mut response: ProduceResponse) -> Vec<i16> {
    assert_eq!(response.responses.len(), 1);
    let mut partitions = response.responses.remove(0).partition_responses;
    partitions.sort_by_key(|partition| partition.index);
    partitions.iter().map(|partition| partition.error_code).collect()
}

#[test]
fn only_writes_that_look_like_those_of_kafkajs_are_passed_on() {
    for (version, software, leader_epoch, producer_epoch, expected) in [
        (KAFKAJS_PRODUCE_VERSION, "", 0, 0, true),
        (KAFKAJS_PRODUCE_VERSION + 1, "", 0, 0, false),
        (KAFKAJS_PRODUCE_VERSION, "librdkafka", 0, 0, false),
        (KAFKAJS_PRODUCE_VERSION, "", -1, 0, false),
        (KAFKAJS_PRODUCE_VERSION, "", 0, -1, false),
    ] {
        let header = BatchHeader { leader_epoch, producer_epoch, ..BatchHeader::parse(&batch()).expect("a header") };
        let request = write_of(&Bytes::copy_from_slice(&header.encode()));
        assert_eq!(is_from_kafkajs(&request, version, software), expected, "{version} {software} {header:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn write_that_cannot_be_passed_on_gets_the_usual_error() {
    let broker = with_topic(TestBroker::new().await).await;
    let mut write = write_of(&batch());
    // With paused time, a flush of the own partition would time out.
    write.topic_data[0].partition_data.remove(0);

    for (user, is_refused, code, waits) in
        [("root", false, NOT_LEADER, true), ("root", true, NOT_LEADER, false), ("guest", false, DENIED, false)]
    {
        broker.peers.lock().refuses_relayed = is_refused;
        let started = Instant::now();
        let progress = produce_or_forward(&broker.services, &context_of(&broker, user), write.clone());
        let pending = progress.appended().await.expect("not cancelled");
        assert_eq!(started.elapsed() >= WRITE_TIMEOUT, waits, "{user} {is_refused}");
        assert_eq!(error_codes(pending.response().await.expect("a response")), [code], "{user} {is_refused}");
    }
}

#[tokio::test]
async fn leader_checks_the_rights_of_a_forwarded_write_and_does_not_pass_it_on() {
    let broker = with_topic(TestBroker::new().await).await;
    let leader = RelayedRequests::new(broker.services.clone());
    let mut write = BytesMut::new();
    write_of(&batch()).encode(&mut write, KAFKAJS_PRODUCE_VERSION).expect("encoded");

    for (user, codes) in [("root", [0, NOT_LEADER]), ("guest", [DENIED; 2])] {
        let session = Session::clone(&context_of(&broker, user).session);
        let ask = |api: PeerApi, body: Bytes| {
            leader.answer(RelayedRequest { session: session.clone(), api_key: api as i16, version: 0, body })
        };
        let ticket = ask(PeerApi::ForwardedWrite, write.clone().freeze()).await.expect("answered").slice(..16);

        let mut outcome = Bytes::new();
        while outcome.is_empty() {
            outcome = ask(PeerApi::ForwardedOutcome, ticket.clone()).await.expect("answered");
        }
        assert_eq!(
            error_codes(ProduceResponse::decode(&mut outcome, KAFKAJS_PRODUCE_VERSION).expect("a response")),
            codes
        );
        assert!(ask(PeerApi::ForwardedOutcome, ticket).await.is_err(), "the ticket is used up");
    }
}
