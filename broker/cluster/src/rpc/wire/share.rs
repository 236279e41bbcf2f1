//! Encoding of the requests of share groups.
//!
//! A partition's leader loads and writes a group's delivery state at the group's coordinator, and sends dead
//! letters to the leader of their topic. A snapshot of a delivery state is sent in the format in which it is stored.

use bytes::{Bytes, BytesMut};
use kafka_protocol::ResponseError;
use lockgate_coordinator::group::{LoadedShareState, ShareStateLoad, ShareStateWrite};
use lockgate_log::store::PartitionId;
use lockgate_share_groups::leader::{SharePeerRequest, SharePeerResponse};
use lockgate_share_groups::state::Snapshot;

use super::proto::exchange_share_request::{DeadLetters, Load, Loads, Request, Write, Writes};
use super::proto::exchange_share_response::{Outcome, State, States};
use super::{MalformedMessage, PROTOCOL, WireFormat, non_empty_name, present, proto, uuid, uuid_bytes};

/// Kafka's error code for success.
const NO_ERROR: i32 = 0;

impl WireFormat for SharePeerRequest {
    type Proto = proto::ExchangeShareRequest;

    fn encode(&self) -> Self::Proto {
        let request = match self {
            Self::Load { group, loads } => {
                Request::Loads(Loads { group: group.to_string(), loads: loads.iter().map(encode_load).collect() })
            }
            Self::Write { group, writes } => {
                Request::Writes(Writes { group: group.to_string(), writes: writes.iter().map(encode_write).collect() })
            }
            Self::DeadLetters { partition, batch } => Request::DeadLetters(DeadLetters {
                topic_id: uuid_bytes(partition.topic),
                partition: partition.index,
                batch: batch.clone(),
            }),
        };
        Self::Proto { version: PROTOCOL, request: Some(request) }
    }

    fn decode(request: Self::Proto) -> Result<Self, MalformedMessage> {
        Ok(match present("request", request.request)? {
            Request::Loads(Loads { group, loads }) => Self::Load {
                group: non_empty_name("group", group)?,
                loads: loads.iter().map(decode_load).collect::<Result<_, _>>()?,
            },
            Request::Writes(Writes { group, writes }) => Self::Write {
                group: non_empty_name("group", group)?,
                writes: writes.into_iter().map(decode_write).collect::<Result<_, _>>()?,
            },
            Request::DeadLetters(DeadLetters { topic_id, partition, batch }) => {
                let partition = PartitionId { topic: uuid("topic_id", &topic_id)?, index: partition };
                Self::DeadLetters { partition, batch }
            }
        })
    }
}

fn encode_load(load: &ShareStateLoad) -> Load {
    Load { topic_id: uuid_bytes(load.topic), partition: load.partition, leader_epoch: load.leader_epoch }
}

fn decode_load(load: &Load) -> Result<ShareStateLoad, MalformedMessage> {
    let topic = uuid("topic_id", &load.topic_id)?;
    Ok(ShareStateLoad { topic, partition: load.partition, leader_epoch: load.leader_epoch })
}

fn encode_write(write: &ShareStateWrite) -> Write {
    Write {
        topic_id: uuid_bytes(write.topic),
        partition: write.partition,
        state_epoch: write.state_epoch,
        sequence: write.sequence,
        snapshot: write.snapshot.as_ref().map(encode_snapshot),
    }
}

fn decode_write(write: Write) -> Result<ShareStateWrite, MalformedMessage> {
    let Write { topic_id, partition, state_epoch, sequence, snapshot } = write;
    let topic = uuid("topic_id", &topic_id)?;
    let snapshot = decode_snapshot(snapshot)?;
    Ok(ShareStateWrite { topic, partition, state_epoch, sequence, snapshot })
}

impl WireFormat for Result<SharePeerResponse, ResponseError> {
    type Proto = proto::ExchangeShareResponse;

    fn encode(&self) -> Self::Proto {
        let outcome = match self {
            Ok(SharePeerResponse::Loaded(results)) => {
                let states = results.iter().map(|result| match result {
                    Ok(loaded) => loaded_state(loaded),
                    Err(error) => failed_state(*error),
                });
                Outcome::Loaded(States { states: states.collect() })
            }
            Ok(SharePeerResponse::Written(results)) => {
                let states = results.iter().map(|result| match result {
                    Ok(()) => State::default(),
                    Err(error) => failed_state(*error),
                });
                Outcome::Written(States { states: states.collect() })
            }
            Ok(SharePeerResponse::DeadLettersStored) => Outcome::DeadLettersStored(true),
            Err(error) => Outcome::Error(error.code().into()),
        };
        Self::Proto { outcome: Some(outcome) }
    }

    /// The outer error means a malformed response, and the inner one is the error that the other broker has sent.
    fn decode(response: Self::Proto) -> Result<Self, MalformedMessage> {
        Ok(match present("outcome", response.outcome)? {
            Outcome::Loaded(States { states }) => {
                let mut results = Vec::with_capacity(states.len());
                for State { error, state_epoch, snapshot } in states {
                    let snapshot = decode_snapshot(snapshot)?;
                    results.push(check_code(error).map(|()| LoadedShareState { state_epoch, snapshot }));
                }
                Ok(SharePeerResponse::Loaded(results))
            }
            Outcome::Written(States { states }) => {
                Ok(SharePeerResponse::Written(states.iter().map(|state| check_code(state.error)).collect()))
            }
            Outcome::DeadLettersStored(_) => Ok(SharePeerResponse::DeadLettersStored),
            Outcome::Error(code) => Err(decode_error_code(code)),
        })
    }
}

fn loaded_state(loaded: &LoadedShareState) -> State {
    State { error: NO_ERROR, state_epoch: loaded.state_epoch, snapshot: loaded.snapshot.as_ref().map(encode_snapshot) }
}

fn failed_state(error: ResponseError) -> State {
    State { error: error.code().into(), ..State::default() }
}

fn check_code(code: i32) -> Result<(), ResponseError> {
    if code == NO_ERROR { Ok(()) } else { Err(decode_error_code(code)) }
}

fn decode_error_code(code: i32) -> ResponseError {
    i16::try_from(code).ok().and_then(ResponseError::try_from_code).unwrap_or(ResponseError::UnknownServerError)
}

fn encode_snapshot(snapshot: &Snapshot) -> Bytes {
    let mut bytes = BytesMut::with_capacity(snapshot.encoded_len());
    snapshot.encode(&mut bytes);
    bytes.freeze()
}

fn decode_snapshot(bytes: Option<Bytes>) -> Result<Option<Snapshot>, MalformedMessage> {
    let Some(mut bytes) = bytes else { return Ok(None) };
    Snapshot::decode(&mut bytes).map(Some).map_err(|_| MalformedMessage::new("snapshot", "cannot be read"))
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn share_requests_and_responses_round_trip() {
        let topic = Uuid::from_u128(7);
        let snapshot = Some(Snapshot::at(12));
        let write = |snapshot| ShareStateWrite { topic, partition: 3, state_epoch: u64::MAX, sequence: 9, snapshot };
        let loads = vec![ShareStateLoad { topic, partition: 3, leader_epoch: 5 }];
        for request in [
            SharePeerRequest::Load { group: "jobs".into(), loads },
            SharePeerRequest::Write { group: "jobs".into(), writes: vec![write(snapshot.clone()), write(None)] },
            SharePeerRequest::DeadLetters { partition: PartitionId { topic, index: 1 }, batch: "batch".into() },
        ] {
            assert_eq!(SharePeerRequest::decode(request.encode()), Ok(request));
        }
        let loaded = |snapshot| Ok(LoadedShareState { state_epoch: 4, snapshot });
        let fenced = ResponseError::FencedStateEpoch;
        for response in [
            Ok(SharePeerResponse::Loaded(vec![loaded(snapshot), Err(fenced), loaded(None)])),
            Ok(SharePeerResponse::Written(vec![Err(fenced), Ok(())])),
            Ok(SharePeerResponse::DeadLettersStored),
            Err(ResponseError::NotCoordinator),
        ] {
            assert_eq!(WireFormat::decode(response.encode()), Ok(response));
        }
        assert!(decode_snapshot(Some("short".into())).is_err());
        assert!(SharePeerRequest::decode(proto::ExchangeShareRequest::default()).is_err());
    }
}
