//! Requests that are relayed to other brokers.

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::DescribeClusterRequest;
use lockgate_common::extensions::RELAY_TAG;
use lockgate_services::peers::PeerApi;

use super::test_broker::TestBroker;

#[tokio::test]
async fn request_for_a_broker_that_has_left_gets_a_retriable_error() {
    // Broker 9, ListGroups, version 0.
    let field = Bytes::from_static(&[0, 0, 0, 9, 0, 16, 0, 0]);
    let request = DescribeClusterRequest::default().with_unknown_tagged_field(RELAY_TAG, field);
    let response = TestBroker::new().await.request(0, request).await;
    assert_eq!(response.error_code, ResponseError::BrokerNotAvailable.code());
}

#[tokio::test]
async fn client_cannot_relay_a_query_about_mirrors() {
    let field = [&9i32.to_be_bytes()[..], &(PeerApi::Mirrors as i16).to_be_bytes(), &[0, 0], b"{}"].concat();
    let request = DescribeClusterRequest::default().with_unknown_tagged_field(RELAY_TAG, field.into());
    let response = TestBroker::new().await.request(0, request).await;
    assert_eq!(response.error_code, ResponseError::InvalidRequest.code());
    assert!(response.error_message.is_some_and(|message| message.contains("only for requests between brokers")));
}
