//! Encoding of transaction markers and of requests to transaction coordinators.

use kafka_protocol::ResponseError;
use lockgate_coordinator::txn::limits::MAX_PARTITIONS;
use lockgate_coordinator::txn::{
    self, FoundTransactions, MarkerOutcome, MarkerRequest, TransactionPartitions, VerifyPartitionsRequest,
};
use lockgate_log::EndMarker;
use proto::add_or_verify_response::{Missing, Outcome as WireVerifyOutcome};
use proto::write_marker_response::Outcome as WireMarkerOutcome;

use super::{MalformedMessage, PROTOCOL, WireFormat, non_empty_name, present, proto};

impl WireFormat for MarkerRequest {
    type Proto = proto::WriteMarkerRequest;

    fn encode(&self) -> proto::WriteMarkerRequest {
        let EndMarker { producer_id, producer_epoch, coordinator_epoch, commit, attempt, decided_ms } = self.marker;
        proto::WriteMarkerRequest {
            version: PROTOCOL,
            topic: self.topic.to_string(),
            partition: self.partition,
            producer_id,
            producer_epoch: i32::from(producer_epoch),
            coordinator_epoch,
            commit,
            attempt,
            decided_ms,
        }
    }

    fn decode(request: proto::WriteMarkerRequest) -> Result<Self, MalformedMessage> {
        let (producer_id, producer_epoch) = producer(request.producer_id, request.producer_epoch)?;
        Ok(Self {
            topic: non_empty_name("topic", request.topic)?,
            partition: index(request.partition)?,
            marker: EndMarker {
                producer_id,
                producer_epoch,
                coordinator_epoch: request.coordinator_epoch,
                commit: request.commit,
                attempt: request.attempt,
                decided_ms: request.decided_ms,
            },
        })
    }
}

impl From<MarkerOutcome> for proto::WriteMarkerResponse {
    fn from(outcome: MarkerOutcome) -> Self {
        let outcome = match outcome {
            MarkerOutcome::Written => WireMarkerOutcome::Written,
            MarkerOutcome::Retry => WireMarkerOutcome::Again,
            MarkerOutcome::Fenced => WireMarkerOutcome::Fenced,
        };
        Self { outcome: outcome.into() }
    }
}

impl From<proto::WriteMarkerResponse> for MarkerOutcome {
    fn from(response: proto::WriteMarkerResponse) -> Self {
        match response.outcome() {
            WireMarkerOutcome::Written => Self::Written,
            WireMarkerOutcome::Fenced => Self::Fenced,
            WireMarkerOutcome::Again | WireMarkerOutcome::Unknown => Self::Retry,
        }
    }
}

impl WireFormat for VerifyPartitionsRequest {
    type Proto = proto::AddOrVerifyRequest;

    fn encode(&self) -> proto::AddOrVerifyRequest {
        let (producer_id, producer_epoch) = self.producer;
        proto::AddOrVerifyRequest {
            version: PROTOCOL,
            transactional_id: self.id.to_string(),
            producer_id,
            producer_epoch: i32::from(producer_epoch),
            partitions: self.partitions.encode(),
            add: self.add,
        }
    }

    fn decode(request: proto::AddOrVerifyRequest) -> Result<Self, MalformedMessage> {
        Ok(Self {
            id: non_empty_name("transactional_id", request.transactional_id)?,
            producer: producer(request.producer_id, request.producer_epoch)?,
            partitions: TransactionPartitions::decode(request.partitions)?,
            add: request.add,
        })
    }
}

impl WireFormat for FoundTransactions {
    type Proto = proto::FindTransactionsResponse;

    fn encode(&self) -> proto::FindTransactionsResponse {
        let transactions = self.transactions.iter().map(txn::encode_transaction).collect();
        // `searched` lists the partitions of `__transaction_state` that the answer covers.
        proto::FindTransactionsResponse { searched: self.searched.clone(), transactions }
    }

    fn decode(response: proto::FindTransactionsResponse) -> Result<Self, MalformedMessage> {
        let transactions = response.transactions.into_iter().map(txn::decode_transaction).collect::<Result<_, _>>();
        let transactions = transactions.map_err(|_| MalformedMessage::new("transactions", "cannot be read"))?;
        Ok(Self { searched: response.searched, transactions })
    }
}

impl WireFormat for TransactionPartitions {
    type Proto = Vec<proto::TopicPartitions>;

    fn encode(&self) -> Vec<proto::TopicPartitions> {
        let topics = self.iter().map(|(topic, indexes)| proto::TopicPartitions {
            topic: topic.to_string(),
            partitions: indexes.iter().copied().collect(),
        });
        topics.collect()
    }

    fn decode(topics: Vec<proto::TopicPartitions>) -> Result<Self, MalformedMessage> {
        // A topic without partitions counts as one entry, so that the limit also bounds the number of topics.
        let count: usize = topics.iter().map(|topic| topic.partitions.len().max(1)).sum();
        if count > MAX_PARTITIONS {
            return Err(MalformedMessage::new("partitions", "has too many entries"));
        }

        let mut partitions = Self::new();
        for proto::TopicPartitions { topic, partitions: indexes } in topics {
            let topic_partitions = partitions.entry(non_empty_name("partitions.topic", topic)?).or_default();
            for partition in indexes {
                topic_partitions.insert(index(partition)?);
            }
        }
        Ok(partitions)
    }
}

impl From<Result<TransactionPartitions, ResponseError>> for proto::AddOrVerifyResponse {
    fn from(answer: Result<TransactionPartitions, ResponseError>) -> Self {
        let outcome = match answer {
            Ok(missing_partitions) => WireVerifyOutcome::Missing(Missing { partitions: missing_partitions.encode() }),
            Err(error) => WireVerifyOutcome::Error(i32::from(error.code())),
        };
        Self { outcome: Some(outcome) }
    }
}

/// Decodes the coordinator's response: the partitions that are missing from the transaction, or the coordinator's
/// error.
pub(in crate::rpc) fn missing_partitions(
    response: proto::AddOrVerifyResponse,
) -> Result<Result<TransactionPartitions, ResponseError>, MalformedMessage> {
    Ok(match present("outcome", response.outcome)? {
        WireVerifyOutcome::Missing(missing_partitions) => {
            Ok(TransactionPartitions::decode(missing_partitions.partitions)?)
        }
        WireVerifyOutcome::Error(code) => Err(coordinator_error(code)),
    })
}

/// Decodes an error code. An unknown error becomes one after which clients retry.
fn coordinator_error(code: i32) -> ResponseError {
    match i16::try_from(code).ok().and_then(ResponseError::try_from_code) {
        None | Some(ResponseError::Unknown(_) | ResponseError::UnknownServerError) => {
            ResponseError::CoordinatorNotAvailable
        }
        Some(error) => error,
    }
}

fn producer(id: i64, epoch: i32) -> Result<(i64, i16), MalformedMessage> {
    let epoch = match i16::try_from(epoch) {
        Ok(epoch) if epoch >= 0 => epoch,
        _ => return Err(MalformedMessage::new("producer_epoch", "is not a valid producer epoch")),
    };
    if id < 0 { Err(MalformedMessage::new("producer_id", "is negative")) } else { Ok((id, epoch)) }
}

fn index(partition: i32) -> Result<i32, MalformedMessage> {
    if partition < 0 { Err(MalformedMessage::new("partition", "is negative")) } else { Ok(partition) }
}
