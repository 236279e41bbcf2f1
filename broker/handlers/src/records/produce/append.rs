//! Appends the batches of a produce request that has nothing more to wait for, and builds its response.
//!
//! A request has one batch for each partition, and each batch succeeds or fails on its own. Nothing here waits: the response is
//! built as if all appends were durable, and [`PendingProduce`] holds it back until they are.

use std::collections::HashSet;
use std::time::Instant;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::produce_response::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse, TopicProduceResponse,
};
use kafka_protocol::messages::{BrokerId, ProduceRequest, ProduceResponse};
use kafka_protocol::protocol::StrBytes;
use lockgate_auth::AuthorizedRequest;
use lockgate_catalog::{CatalogImage, Topic};
use lockgate_cluster_state::view::Membership;
use lockgate_common::tasks::off_worker;
use lockgate_log::header::is_transactional;
use lockgate_log::store::{Offset, StoreError};
use lockgate_log::{Acks, BadRecord, LogAppendInfo, LogError, Partition};
use lockgate_services::Services;
use lockgate_services::acknowledgement::ProduceSample;
use lockgate_services::clients::refused_batches::SentBatch;
use lockgate_services::clients::zones;
use lockgate_services::usage::Direction;
use uuid::Uuid;

use super::{Checks, PendingProduce, ProduceOptions, ResponsePosition, UndurableAppend, topic_of};
use crate::limits::{INLINE_APPEND_TIME, INLINE_BATCH_BYTES};
use crate::{RequestContext, topic_name};

/// First version with the current leader along with NOT_LEADER_OR_FOLLOWER (KIP-951).
const FIRST_VERSION_WITH_CURRENT_LEADER: i16 = 10;
/// The log start offset in a response that does not report it.
const NO_LOG_START: Offset = -1;

pub(super) fn append(
    services: &Services,
    context: &RequestContext,
    request: AuthorizedRequest<ProduceRequest>,
    options: ProduceOptions,
    checks: &Checks,
) -> PendingProduce {
    let ProduceOptions { acks: requested_acks, deadline, has_transactional_id } = options;
    let mut appender = BatchAppender {
        services,
        context,
        // A request with invalid acks appends nothing, and gets a response with the error.
        acks: requested_acks.unwrap_or(Acks::All),
        invalid_acks_error: requested_acks.err(),
        has_transactional_id,
        checks,
        undurable: Vec::new(),
        hinted_leader_ids: Vec::new(),
        record_errors_left: lockgate_log::limits::RECORD_ERRORS,
        named_partitions: HashSet::new(),
        appended_bytes: 0,
        started: Instant::now(),
        sample: ProduceSample::start(services, &context.session),
    };

    let responses = appender.append_topics(request);
    appender.report_errors(&responses);

    let BatchAppender { acks, undurable, hinted_leader_ids, appended_bytes, sample, .. } = appender;
    zones::count_produced(services, &context.session, appended_bytes);
    let endpoints = leader_endpoints(&services.cluster.membership, context, hinted_leader_ids);
    let response = ProduceResponse::default().with_responses(responses).with_node_endpoints(endpoints);
    PendingProduce { response, undurable, parts: Vec::new(), acks, deadline, _sample: sample }
}

fn leader_endpoints(membership: &Membership, context: &RequestContext, leader_ids: Vec<i32>) -> Vec<NodeEndpoint> {
    context
        .nodes(membership, leader_ids)
        .into_iter()
        .map(|node| {
            NodeEndpoint::default()
                .with_node_id(BrokerId(node.id))
                .with_host(node.host)
                .with_port(node.port)
                .with_rack(node.rack)
        })
        .collect()
}

struct BatchAppender<'a> {
    services: &'a Services,
    context: &'a RequestContext,
    acks: Acks,
    /// Every partition gets it.
    invalid_acks_error: Option<ResponseError>,
    has_transactional_id: bool,
    checks: &'a Checks,
    undurable: Vec<UndurableAppend>,
    hinted_leader_ids: Vec<i32>,
    /// How many more refused records fit into the response.
    record_errors_left: usize,
    named_partitions: HashSet<(Uuid, i32)>,
    appended_bytes: u64,
    started: Instant,
    /// Statistics of this request, for topics with `acknowledge = "auto"`. `None` on a single broker.
    sample: Option<ProduceSample>,
}

impl BatchAppender<'_> {
    fn append_topics(&mut self, authorized: AuthorizedRequest<ProduceRequest>) -> Vec<TopicProduceResponse> {
        let AuthorizedRequest { request, denied, access, .. } = authorized;
        let mut responses = Vec::with_capacity(request.topic_data.len() + denied.len());
        for topic in request.topic_data {
            let position = responses.len();
            let partitions = self.append_topic(access.image(), &topic, position);
            responses.push(topic_response(&topic).with_partition_responses(partitions));
        }
        responses.extend(denied.iter().map(|topic| refuse(topic, ResponseError::TopicAuthorizationFailed)));
        responses
    }

    /// Adds the errors of a response to the client's statistics, the metrics and the log.
    fn report_errors(&self, responses: &[TopicProduceResponse]) {
        for topic in responses {
            for partition in &topic.partition_responses {
                let Some(error) = ResponseError::try_from_code(partition.error_code) else { continue };
                // This error only asks a producer to retry while the coordinator of its transaction moves, so it is not reported.
                if self.has_transactional_id && error == ResponseError::NotEnoughReplicas {
                    continue;
                }

                let message = partition.error_message.as_deref().unwrap_or_default();
                let name = topic_name(&self.services.cluster.catalog, &topic.name, topic.topic_id);
                self.context.report_refused(self.services, &name, error, message);
            }
        }
    }

    fn append_topic(
        &mut self,
        image: &CatalogImage,
        data: &TopicProduceData,
        topic_position: usize,
    ) -> Vec<PartitionProduceResponse> {
        let topic = match self.invalid_acks_error {
            Some(error) => Err(error),
            None => topic_of(image, data, self.context.version),
        };

        let mut responses = Vec::with_capacity(data.partition_data.len());
        for partition in &data.partition_data {
            let position = ResponsePosition { topic: topic_position, partition: responses.len() };
            responses.push(match topic {
                Ok(topic) => {
                    let response = if self.may_take_long(partition) {
                        off_worker(|| self.append_batch(topic, partition, position))
                    } else {
                        self.append_batch(topic, partition, position)
                    };
                    self.remember_if_retried(sent_batch(topic.name.as_str(), topic.id, partition), &response);
                    response
                }
                Err(error) => {
                    let response = partition_error(partition.index, error);
                    let unknown_topic_id = Uuid::nil();
                    self.remember_if_retried(sent_batch(data.name.as_str(), unknown_topic_id, partition), &response);
                    response
                }
            });
        }
        responses
    }

    /// Whether other connections should not wait for this batch. A request's size does not tell, because small batches may
    /// decompress to much. So the time that its earlier batches have taken counts too.
    fn may_take_long(&self, data: &PartitionProduceData) -> bool {
        let is_large = data.records.as_ref().is_some_and(|records| records.len() > INLINE_BATCH_BYTES);
        let is_first = self.named_partitions.is_empty();
        is_large || (!is_first && self.started.elapsed() > INLINE_APPEND_TIME)
    }

    /// Remembers a refused batch that the producer will send again, so that its later batches cannot overtake it.
    fn remember_if_retried(&self, batch: SentBatch<'_>, response: &PartitionProduceResponse) {
        if ResponseError::try_from_code(response.error_code).is_some_and(is_retried) {
            self.services.clients.refused_batches.note_refused(batch);
        }
    }

    fn append_batch(
        &mut self,
        topic: &Topic,
        data: &PartitionProduceData,
        position: ResponsePosition,
    ) -> PartitionProduceResponse {
        let appended = match self.try_append(topic, data) {
            Ok(appended) => appended,
            Err(error) => return self.error_response(topic, data.index, error),
        };
        let response = PartitionProduceResponse::default()
            .with_index(data.index)
            .with_base_offset(appended.base_offset)
            .with_log_append_time_ms(appended.log_append_time)
            .with_log_start_offset(appended.log_start);

        if self.acks == Acks::All {
            self.undurable.push(UndurableAppend { position, appended });
        }
        response
    }

    fn error_response(&mut self, topic: &Topic, index: i32, error: AppendError) -> PartitionProduceResponse {
        let AppendError { error, log_start } = error;
        let message = StrBytes::from_string(error.to_string());
        let mut response =
            partition_error(index, error.code()).with_error_message(Some(message)).with_log_start_offset(log_start);
        if let LogError::BadRecords(records) = &error {
            response.record_errors = self.record_errors(records);
        }

        if error.code() == ResponseError::NotLeaderOrFollower
            && self.context.version >= FIRST_VERSION_WITH_CURRENT_LEADER
            && let Some(leader) = self.services.cluster.leader_hint(topic, index)
        {
            response.current_leader =
                LeaderIdAndEpoch::default().with_leader_id(BrokerId(leader.id)).with_leader_epoch(leader.epoch);
            self.hinted_leader_ids.push(leader.id);
        }
        response
    }

    fn try_append(&mut self, topic: &Topic, data: &PartitionProduceData) -> Result<LogAppendInfo, AppendError> {
        let is_first_mention = self.named_partitions.insert((topic.id, data.index));
        if !is_first_mention {
            let message = "duplicate partition in the request";
            return Err(refused(ResponseError::InvalidRequest, message).into());
        }

        let partition = self.services.cluster.partition(topic, data.index)?;
        let Some(records) = data.records.clone().filter(|records| !records.is_empty()) else {
            return Err(refused(ResponseError::InvalidRecord, "the request has no records for this partition").into());
        };
        let bytes = records.len() as u64;

        self.check_batch(topic, data.index, &records)?;

        // The guard makes the append fail if the transaction has ended since its coordinator verified it.
        let guard = self
            .checks
            .transactions
            .guard(topic.id, data.index)
            .map_err(|code| refused(code, "verification by the transaction coordinator failed"))?;

        // The log has to know whether the producer will retry earlier batches, which this one must not overtake.
        let batch = sent_batch(topic.name.as_str(), topic.id, data);
        let earlier_batches = self.services.clients.refused_batches.earlier_than(batch);

        if let Some(sample) = &mut self.sample {
            // If the topic has `acknowledge = "auto"`, this chooses whether the batch waits for the journal or for the bucket.
            sample.route(self.services, topic, &partition, bytes);
        }

        let appended = partition
            .append_verified(records, self.acks, guard, earlier_batches)
            .map_err(|error| self.append_error(topic, data.index, &partition, error))?;

        self.note_appended(batch, &appended);
        self.count_appended(topic, data.index, bytes);
        Ok(appended)
    }

    /// Tells the tracker of refused batches that this one has arrived, and reports records that are expired on arrival.
    fn note_appended(&self, batch: SentBatch<'_>, appended: &LogAppendInfo) {
        if !appended.duplicate {
            self.services.clients.refused_batches.note_appended(batch);
        }
        if appended.is_expired {
            let record_count = appended.last_offset - appended.base_offset + 1;
            self.context.report_expired(&self.services.metrics, batch.topic, record_count as u64);
        }
    }

    /// Decides which error and log start offset the client gets when the log has refused its batch.
    fn append_error(&self, topic: &Topic, index: i32, partition: &Partition, log_error: LogError) -> AppendError {
        // Without the lease, the state that refused the batch may be out of date. So the lease's error takes
        // precedence.
        let error = match self.services.cluster.check_lease(topic, index, &self.context.leases) {
            Ok(()) => log_error,
            Err(lease_error) => lease_error,
        };
        let log_start = if has_log_start(&error) { partition.bounds().log_start } else { NO_LOG_START };
        AppendError { error, log_start }
    }

    fn count_appended(&mut self, topic: &Topic, index: i32, bytes: u64) {
        self.services.metrics.count_produced(topic.name.as_str(), bytes);
        self.services.traffic_meter().count(&self.context.session, topic.id, Direction::Produced, bytes);
        self.appended_bytes += bytes;
        if let Some(sample) = &mut self.sample {
            sample.add_batch(topic, index, bytes);
        }
    }

    /// Refuses a batch that lacks its transactional id, has invalid schema ids, or is for a shard without room.
    fn check_batch(&self, topic: &Topic, index: i32, records: &[u8]) -> Result<(), LogError> {
        // Transactions are authorized by the request's transactional id, so a batch without one would bypass that check.
        if !self.has_transactional_id && is_transactional(records) {
            return Err(refused(
                ResponseError::TransactionalIdAuthorizationFailed,
                "a transactional batch requires a transactional id in the request",
            ));
        }
        if let Some(schema_refusal) = self.checks.schemas.get(&(topic.id, index)) {
            return Err(schema_refusal.clone());
        }
        if topic.shard(index).is_some_and(|shard| self.checks.full_shards.contains(&shard)) {
            let reason = "the bucket is too slow: the shard had no room within the timeout of the request";
            return Err(LogError::Store(StoreError::Rejected(reason.into())));
        }
        Ok(())
    }

    /// Describes the records that got their batch refused, as many as the response still has room for.
    fn record_errors(&mut self, records: &[BadRecord]) -> Vec<BatchIndexAndErrorMessage> {
        let records = &records[..records.len().min(self.record_errors_left)];
        self.record_errors_left -= records.len();
        let mut errors = Vec::with_capacity(records.len());
        for record in records {
            let message = StrBytes::from_string(record.fault.to_string());
            let error = BatchIndexAndErrorMessage::default().with_batch_index(record.index);
            errors.push(error.with_batch_index_error_message(Some(message)));
        }
        errors
    }
}

struct AppendError {
    error: LogError,
    /// The log start offset to report along with the error, or [`NO_LOG_START`].
    log_start: Offset,
}

impl From<LogError> for AppendError {
    fn from(error: LogError) -> Self {
        Self { error, log_start: NO_LOG_START }
    }
}

/// Whether the response reports the log start offset along with this error. Kafka does so for all errors except these.
fn has_log_start(error: &LogError) -> bool {
    !matches!(
        error.code(),
        ResponseError::UnknownTopicOrPartition
            | ResponseError::NotLeaderOrFollower
            | ResponseError::MessageTooLarge
            | ResponseError::CorruptMessage
            | ResponseError::KafkaStorageError
    )
}

/// Whether clients send the batch again after this error.
fn is_retried(error: ResponseError) -> bool {
    error.is_retriable() || error == ResponseError::ConcurrentTransactions
}

fn sent_batch<'a>(topic: &'a str, topic_id: Uuid, data: &'a PartitionProduceData) -> SentBatch<'a> {
    SentBatch { topic, topic_id, partition: data.index, records: data.records.as_deref().unwrap_or_default() }
}

fn refused(code: ResponseError, message: &str) -> LogError {
    LogError::Refused { code, message: message.to_owned() }
}

fn topic_response(topic: &TopicProduceData) -> TopicProduceResponse {
    // A copy of the name, because the response may wait, and the name in the request would keep the whole frame in memory.
    let name = StrBytes::from_string(topic.name.to_string());
    TopicProduceResponse::default().with_name(name.into()).with_topic_id(topic.topic_id)
}

pub(super) fn refuse(topic: &TopicProduceData, error: ResponseError) -> TopicProduceResponse {
    let partitions = topic.partition_data.iter().map(|partition| partition_error(partition.index, error));
    topic_response(topic).with_partition_responses(partitions.collect())
}

fn partition_error(index: i32, error: ResponseError) -> PartitionProduceResponse {
    PartitionProduceResponse::default()
        .with_index(index)
        .with_error_code(error.code())
        .with_base_offset(-1)
        .with_log_append_time_ms(-1)
        .with_log_start_offset(NO_LOG_START)
}
