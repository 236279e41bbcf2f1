//! Requests that are relayed to other brokers.

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::DescribeClusterRequest;
use lockgate_common::extensions::RELAY_TAG;

use super::test_broker::TestBroker;

#[tokio::test]
async fn request_for_a_broker_that_has_left_gets_a_retriable_error() {
    // Broker 9, ListGroups, version 0.
    let field = Bytes::from_static(&[0, 0, 0, 9, 0, 16, 0, 0]);
    let request = DescribeClusterRequest::default().with_unknown_tagged_field(RELAY_TAG, field);
    let response = TestBroker::new().await.request(0, request).await;
    assert_eq!(response.error_code, ResponseError::BrokerNotAvailable.code());
}
