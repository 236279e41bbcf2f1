use kafka_protocol::ResponseError;
use lockgate_coordinator::txn::limits::{MAX_NAME_BYTES, MAX_PARTITIONS};
use lockgate_coordinator::txn::{MarkerOutcome, MarkerRequest, TransactionPartitions, VerifyPartitionsRequest};
use lockgate_log::EndMarker;
use prost::Message as _;
use rand::RngExt;

use super::*;

fn marker_request() -> MarkerRequest {
    let marker = EndMarker {
        decided_ms: Some(5),
        producer_id: i64::MAX,
        producer_epoch: i16::MAX,
        coordinator_epoch: i32::MAX,
        commit: true,
        attempt: u64::MAX,
    };
    MarkerRequest { topic: "t".repeat(MAX_NAME_BYTES).into(), partition: i32::MAX, marker }
}

fn verify_request() -> VerifyPartitionsRequest {
    let many = (0..MAX_PARTITIONS as i32 - 1).collect();
    let partitions = [("orders".into(), many), ("ünïcode".into(), [7].into())].into();
    VerifyPartitionsRequest { id: "till".into(), producer: (0, 0), partitions, add: false }
}

/// Encodes and decodes a value.
fn sent<T: WireFormat>(value: &T) -> Result<T, MalformedMessage>
where
    T::Proto: prost::Message + Default,
{
    T::decode(T::Proto::decode(&value.encode().encode_to_vec()[..]).expect("well-formed"))
}

#[test]
fn transaction_requests_round_trip() {
    let plain = EndMarker {
        producer_id: 0,
        producer_epoch: 0,
        coordinator_epoch: -1,
        commit: false,
        attempt: 0,
        decided_ms: None,
    };
    for marker_request in [marker_request(), MarkerRequest { topic: "t".into(), partition: 0, marker: plain }] {
        assert_eq!(sent(&marker_request), Ok(marker_request));
    }
    for verification in [
        verify_request(),
        VerifyPartitionsRequest { add: true, partitions: TransactionPartitions::new(), ..verify_request() },
    ] {
        assert!(verification.is_within_limits());
        assert_eq!(sent(&verification), Ok(verification));
    }
    for marked in [MarkerOutcome::Written, MarkerOutcome::Retry, MarkerOutcome::Fenced] {
        assert_eq!(MarkerOutcome::from(proto::WriteMarkerResponse::from(marked)), marked);
    }
    for outcome in [0, 4, -1] {
        assert_eq!(MarkerOutcome::from(proto::WriteMarkerResponse { outcome }), MarkerOutcome::Retry, "{outcome}");
    }
}

#[test]
fn coordinator_responses_round_trip_and_unknown_errors_are_temporary() {
    let answers =
        [Ok(verify_request().partitions), Ok(TransactionPartitions::new()), Err(ResponseError::InvalidTxnState)];
    for answer in answers {
        assert_eq!(missing_partitions(answer.clone().into()), Ok(answer));
    }
    let error =
        |code| proto::AddOrVerifyResponse { outcome: Some(proto::add_or_verify_response::Outcome::Error(code)) };
    for code in [0, -1, 12_345, i32::MAX, i32::MIN] {
        assert_eq!(missing_partitions(error(code)), Ok(Err(ResponseError::CoordinatorNotAvailable)), "{code}");
    }
    assert!(missing_partitions(proto::AddOrVerifyResponse::default()).is_err());
}

#[test]
fn invalid_transaction_requests_are_refused() {
    let marker_request = |change: fn(&mut proto::WriteMarkerRequest)| {
        let mut request = marker_request().encode();
        change(&mut request);
        MarkerRequest::decode(request).expect_err("refused").to_string()
    };
    assert_eq!(marker_request(|request| request.topic.clear()), "topic is empty");
    assert_eq!(marker_request(|request| request.topic.push('x')), "topic is too long");
    assert_eq!(marker_request(|request| request.partition = -1), "partition is negative");
    assert_eq!(marker_request(|request| request.producer_id = -1), "producer_id is negative");
    for epoch in [-1, 1 << 15] {
        let request = proto::WriteMarkerRequest { producer_epoch: epoch, ..self::marker_request().encode() };
        assert!(MarkerRequest::decode(request).is_err_and(|error| error.field == "producer_epoch"));
    }
    let verification = |change: fn(&mut proto::AddOrVerifyRequest)| {
        let mut request = verify_request().encode();
        change(&mut request);
        VerifyPartitionsRequest::decode(request).expect_err("refused").to_string()
    };
    assert_eq!(verification(|request| request.transactional_id.clear()), "transactional_id is empty");
    assert_eq!(verification(|request| request.transactional_id = "x".repeat(2_000)), "transactional_id is too long");
    assert_eq!(verification(|request| request.partitions[0].partitions.push(0)), "partitions has too many entries");
    assert_eq!(verification(|request| request.partitions[0].partitions[0] = -5), "partition is negative");
    assert_eq!(verification(|request| request.partitions[1].topic.clear()), "partitions.topic is empty");
    let crowd = |request: &mut proto::AddOrVerifyRequest| {
        request.partitions = vec![proto::TopicPartitions::default(); MAX_PARTITIONS + 1];
    };
    assert_eq!(verification(crowd), "partitions has too many entries");
}

#[test]
fn decoding_garbage_never_panics() {
    let mut random = lockgate_seed::rng(11);
    let marker = marker_request().encode().encode_to_vec();
    let asked = verify_request().encode().encode_to_vec();
    for _ in 0..2_000 {
        for (bytes, decode) in [
            (&marker, (|bytes| _ = proto::WriteMarkerRequest::decode(bytes).map(MarkerRequest::decode)) as fn(&[u8])),
            (&asked, |bytes| _ = proto::AddOrVerifyRequest::decode(bytes).map(VerifyPartitionsRequest::decode)),
        ] {
            let mut bytes = bytes[..random.random_range(0..bytes.len().min(2_000))].to_vec();
            for _ in 0..random.random_range(0..8) {
                if let Some(byte) = (!bytes.is_empty()).then(|| random.random_range(0..bytes.len())) {
                    bytes[byte] = random.random();
                }
            }
            decode(&bytes);
        }
    }
}
