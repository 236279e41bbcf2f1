//! Lists and describes transactions and a partition's producers, and aborts hanging transactions (KIP-664).

use std::collections::BTreeMap;

use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::describe_producers_response::{PartitionResponse, ProducerState};
use kafka_protocol::messages::describe_transactions_response::TransactionState;
use kafka_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use kafka_protocol::messages::{
    DescribeProducersRequest, DescribeProducersResponse, DescribeTransactionsRequest, DescribeTransactionsResponse,
    ListTransactionsRequest, ListTransactionsResponse, TransactionalId, WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
};
use kafka_protocol::protocol::VersionRange;
use serde::Serialize;

use super::client::{Admin, Api, BrokerAddress};
use super::groups::TopicPartitions;
use super::names::{non_negative, owned, str_bytes, topic_name};
use super::offsets::TopicPartition;
use super::routing::{CoordinatorKind, KeyResults, KeyedCall, MAX_COORDINATOR_KEYS};
use crate::ErrorCode;
use crate::error::{BrokerError, Error, Result, check_code, error_code};

/// Selects transactions. A field that is empty or `None` matches all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TransactionFilter {
    /// Kafka's names, such as `Ongoing`. One that the broker does not know is an error.
    pub states: Vec<String>,
    pub producer_ids: Vec<i64>,
    /// Open for longer than this many milliseconds.
    pub longer_than_ms: Option<i64>,
    /// A regular expression that the whole transactional id matches, in the broker's syntax.
    pub id_pattern: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TransactionListing {
    pub transactional_id: String,
    pub producer_id: i64,
    pub state: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Transaction {
    pub transactional_id: String,
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub state: String,
    /// The time after which the coordinator aborts an open transaction, in milliseconds.
    pub timeout_ms: i32,
    /// Milliseconds since 1970; `None` when no transaction is open.
    pub started_ms: Option<i64>,
    /// The partitions that the open transaction has written to, in the topics that the user may describe.
    pub topics: Vec<TopicPartitions>,
}

/// Whether a transaction in this state is still running, or is being committed or aborted.
fn is_open(state: &str) -> bool {
    state == "Ongoing" || state.starts_with("Prepare")
}

impl Transaction {
    /// For how long it has been open; `None` if it is not.
    pub fn open_seconds(&self, now_ms: i64) -> Option<u64> {
        if !is_open(&self.state) {
            return None;
        }
        let started_ms = self.started_ms?;
        Some(now_ms.saturating_sub(started_ms).max(0) as u64 / 1_000)
    }
}

/// A producer that a partition remembers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PartitionProducer {
    pub producer_id: i64,
    pub producer_epoch: i32,
    /// `None` when its last batch is not known.
    pub last_sequence: Option<i32>,
    /// Milliseconds since 1970.
    pub last_timestamp_ms: Option<i64>,
    /// The epoch of the coordinator that wrote its last marker here; `None` before the first.
    pub coordinator_epoch: Option<i32>,
    /// The first offset of its open transaction.
    pub transaction_start: Option<i64>,
}

const LIST: Api = Api::repeatable("ListTransactions", 0..=2);
const FIRST_VERSION_WITH_DURATION_FILTER: i16 = 1;
const FIRST_VERSION_WITH_PATTERN_FILTER: i16 = 2;
const NO_DURATION_FILTER: i64 = -1;
const RESULT_ABORT: bool = false;
const DESCRIBE: Api = Api::repeatable("DescribeTransactions", 0..=0);
const PRODUCERS: Api = Api::repeatable("DescribeProducers", 0..=0);
const WRITE_MARKERS: Api = Api::not_repeatable("WriteTxnMarkers", 1..=1);

impl Admin {
    /// The transactional ids that the user may describe and that pass the filter, sorted.
    pub async fn list_transactions(&self, filter: &TransactionFilter) -> Result<Vec<TransactionListing>> {
        let request = ListTransactionsRequest::default()
            .with_state_filters(filter.states.iter().map(|state| str_bytes(state)).collect())
            .with_producer_id_filters(filter.producer_ids.iter().map(|id| (*id).into()).collect())
            .with_duration_filter(filter.longer_than_ms.unwrap_or(NO_DURATION_FILTER))
            .with_transactional_id_pattern(filter.id_pattern.as_deref().map(str_bytes));

        // Require a version that has the filters in use. With an older one, the response would not be filtered.
        let min_version = if filter.id_pattern.is_some() {
            FIRST_VERSION_WITH_PATTERN_FILTER
        } else if filter.longer_than_ms.is_some() {
            FIRST_VERSION_WITH_DURATION_FILTER
        } else {
            LIST.versions.min
        };
        let api = Api { versions: VersionRange { min: min_version, ..LIST.versions }, ..LIST };

        let responses = self.call_all_brokers(api, &request, |response| response.error_code).await?;
        if let Some(response) = responses.iter().find(|response| !response.unknown_state_filters.is_empty()) {
            let unknown: Vec<_> = response.unknown_state_filters.iter().map(|state| state.as_str()).collect();
            return Err(Error::Settings(format!(
                "The broker does not know the transaction state {}.",
                unknown.join(", ")
            )));
        }

        Ok(listings(responses))
    }

    /// Lists transactional ids without waiting for brokers that fail. Also returns the id and the error of each broker whose
    /// transactions are missing. For a single broker, the id is `None`.
    pub async fn list_available_transactions(&self) -> Result<(Vec<TransactionListing>, Vec<(Option<i32>, Error)>)> {
        let request = ListTransactionsRequest::default().with_duration_filter(NO_DURATION_FILTER);
        let (responses, errors) = self.call_available_brokers(LIST, &request, |response| response.error_code).await?;
        Ok((listings(responses), errors))
    }

    /// Describes the open transactions among the listed ones.
    pub async fn describe_open_transactions(
        &self,
        listings: &[TransactionListing],
    ) -> Result<BTreeMap<String, Result<Transaction>>> {
        let open_listings = listings.iter().filter(|listing| is_open(&listing.state));
        let ids: Vec<_> = open_listings.map(|listing| listing.transactional_id.as_str()).collect();
        self.describe_transactions(&ids).await
    }

    /// Describes the named transactional ids. The result for an id that does not exist is an error: see [`Error::is_not_found`].
    pub async fn describe_transactions(&self, ids: &[&str]) -> Result<BTreeMap<String, Result<Transaction>>> {
        let call = KeyedCall {
            api: DESCRIBE,
            max_keys: MAX_COORDINATOR_KEYS,
            request_for: &describe_request,
            decode: decode_transactions,
        };
        self.call_coordinators(CoordinatorKind::Transaction, &call, &owned(ids)).await
    }

    /// The producers that a partition has state for, sorted by producer id. They include all with an open transaction.
    pub async fn describe_producers(&self, partition: &TopicPartition) -> Result<Vec<PartitionProducer>> {
        let topic = TopicRequest::default()
            .with_name(topic_name(&partition.topic))
            .with_partition_indexes(vec![partition.partition]);
        let request = DescribeProducersRequest::default().with_topics(vec![topic]);

        // Ask the bootstrap server first, and the partition's leader only if that is another broker.
        let mut response = only_partition(self.call(PRODUCERS, &request).await?)?;
        if error_code(response.error_code) == ErrorCode::NotLeaderOrFollower
            && let Some(leader) = self.leader_of(partition).await?
        {
            response = only_partition(self.call_broker(&leader, PRODUCERS, &request).await?)?;
        }
        check_code(response.error_code, response.error_message)?;

        let mut producers: Vec<PartitionProducer> = response.active_producers.iter().map(decode_producer).collect();
        producers.sort_by_key(|producer| producer.producer_id);
        Ok(producers)
    }

    /// Writes an abort marker for a producer's open transaction into one partition, bypassing the transaction coordinator.
    /// `producer` is one that [`Admin::describe_producers`] returned for that partition.
    pub async fn abort_transaction(&self, partition: &TopicPartition, producer: &PartitionProducer) -> Result<()> {
        let request = abort_request(partition, producer)?;
        let mut code = marker_code(&self.call(WRITE_MARKERS, &request).await?);
        // If the bootstrap server is not the leader, it has written no marker, so the request can safely go to the leader.
        if error_code(code) == ErrorCode::NotLeaderOrFollower
            && let Some(leader) = self.leader_of(partition).await?
        {
            code = marker_code(&self.call_broker(&leader, WRITE_MARKERS, &request).await?);
        }
        check_code(code, None)
    }

    async fn leader_of(&self, partition: &TopicPartition) -> Result<Option<BrokerAddress>> {
        Ok(self.leaders(std::slice::from_ref(partition)).await?.into_keys().next())
    }
}

fn listings(responses: Vec<ListTransactionsResponse>) -> Vec<TransactionListing> {
    let entries = responses.into_iter().flat_map(|response| response.transaction_states);
    let listing = entries.map(|entry| TransactionListing {
        transactional_id: entry.transactional_id.to_string(),
        producer_id: entry.producer_id.0,
        state: entry.transaction_state.to_string(),
    });
    let mut transactions: Vec<TransactionListing> = listing.collect();
    transactions.sort_by(|a, b| a.transactional_id.cmp(&b.transactional_id));
    // An id is listed twice if its coordinator changed between the requests to two brokers.
    transactions.dedup_by(|a, b| a.transactional_id == b.transactional_id);
    transactions
}

fn describe_request(ids: &[String]) -> DescribeTransactionsRequest {
    let ids = ids.iter().map(|id| TransactionalId(str_bytes(id)));
    DescribeTransactionsRequest::default().with_transactional_ids(ids.collect())
}

fn abort_request(partition: &TopicPartition, producer: &PartitionProducer) -> Result<WriteTxnMarkersRequest> {
    let producer_epoch = i16::try_from(producer.producer_epoch)
        .map_err(|_| Error::Settings(format!("{} is not a valid producer epoch.", producer.producer_epoch)))?;

    let topic = WritableTxnMarkerTopic::default()
        .with_name(topic_name(&partition.topic))
        .with_partition_indexes(vec![partition.partition]);
    let marker = WritableTxnMarker::default()
        .with_producer_id(producer.producer_id.into())
        .with_producer_epoch(producer_epoch)
        .with_transaction_result(RESULT_ABORT)
        .with_topics(vec![topic])
        // Kafka's own tool sends 0 too where no coordinator has written yet.
        .with_coordinator_epoch(producer.coordinator_epoch.unwrap_or(0));
    Ok(WriteTxnMarkersRequest::default().with_markers(vec![marker]))
}

/// The error code of the only partition in the response. If the response omits the partition, it counts as unknown.
fn marker_code(response: &WriteTxnMarkersResponse) -> i16 {
    let topics = response.markers.iter().flat_map(|marker| &marker.topics);
    let mut partitions = topics.flat_map(|topic| &topic.partitions);
    partitions.next().map_or(ErrorCode::UnknownTopicOrPartition.code(), |partition| partition.error_code)
}

fn only_partition(response: DescribeProducersResponse) -> Result<PartitionResponse> {
    let mut partitions = response.topics.into_iter().flat_map(|topic| topic.partitions);
    partitions.next().ok_or_else(|| missing(ErrorCode::UnknownTopicOrPartition))
}

/// The error for an item that the response omits.
fn missing(code: ErrorCode) -> Error {
    BrokerError { code, message: None }.into()
}

fn decode_transactions(
    _: &[String],
    response: DescribeTransactionsResponse,
) -> Result<KeyResults<String, Transaction>> {
    let entries = response.transaction_states.into_iter();
    Ok(entries.map(|entry| (entry.transactional_id.to_string(), decode_transaction(entry))).collect())
}

fn decode_transaction(entry: TransactionState) -> Result<Transaction> {
    check_code(entry.error_code, None)?;

    let topics = entry.topics.into_iter();
    let topics = topics.map(|topic| TopicPartitions { topic: topic.topic.to_string(), partitions: topic.partitions });
    Ok(Transaction {
        transactional_id: entry.transactional_id.to_string(),
        producer_id: entry.producer_id.0,
        producer_epoch: entry.producer_epoch,
        state: entry.transaction_state.to_string(),
        timeout_ms: entry.transaction_timeout_ms,
        started_ms: non_negative(entry.transaction_start_time_ms),
        topics: topics.collect(),
    })
}

fn decode_producer(state: &ProducerState) -> PartitionProducer {
    PartitionProducer {
        producer_id: state.producer_id.0,
        producer_epoch: state.producer_epoch,
        last_sequence: non_negative(state.last_sequence),
        last_timestamp_ms: non_negative(state.last_timestamp),
        coordinator_epoch: non_negative(state.coordinator_epoch),
        transaction_start: non_negative(state.current_txn_start_offset),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn producer(coordinator_epoch: i32, transaction_start: i64) -> PartitionProducer {
        let state = ProducerState::default()
            .with_producer_id(7.into())
            .with_producer_epoch(3)
            .with_last_sequence(-1)
            .with_last_timestamp(12)
            .with_coordinator_epoch(coordinator_epoch)
            .with_current_txn_start_offset(transaction_start);
        decode_producer(&state)
    }

    #[test]
    fn producer_fields_below_zero_are_none() {
        let known = producer(4, 0);
        assert_eq!((known.coordinator_epoch, known.transaction_start), (Some(4), Some(0)));
        let unknown = producer(-1, -1);
        assert_eq!((unknown.coordinator_epoch, unknown.transaction_start, unknown.last_sequence), (None, None, None));
    }

    #[test]
    fn abort_request_repeats_the_producers_fields() {
        let partition = TopicPartition { topic: "orders".to_owned(), partition: 2 };
        for (described, sent) in [(9, 9), (-1, 0)] {
            let request = abort_request(&partition, &producer(described, 5)).expect("a request");
            let marker = &request.markers[0];
            assert_eq!((marker.producer_id.0, marker.producer_epoch, marker.coordinator_epoch), (7, 3, sent));
            assert!(!marker.transaction_result, "an abort");
            assert_eq!((marker.topics[0].name.as_str(), &marker.topics[0].partition_indexes[..]), ("orders", &[2][..]));
        }
    }

    #[test]
    fn abort_request_with_impossible_epoch_is_refused() {
        let partition = TopicPartition { topic: "orders".to_owned(), partition: 0 };
        let wrong = PartitionProducer { producer_epoch: 1 << 16, ..producer(0, 0) };
        assert!(matches!(abort_request(&partition, &wrong), Err(Error::Settings(_))));
    }

    #[test]
    fn marker_code_without_partition_is_an_error() {
        let code = marker_code(&WriteTxnMarkersResponse::default());
        assert_eq!(error_code(code), ErrorCode::UnknownTopicOrPartition);
    }
}
