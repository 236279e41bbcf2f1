//! Produce: appends batches in the order of the requests, and answers when they are as durable as the client's acks demand.

mod back_pressure;
pub(crate) mod move_wait;
mod verification;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, Either};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::produce_response::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse, TopicProduceResponse,
};
use kafka_protocol::messages::{BrokerId, ProduceRequest, ProduceResponse};
use kafka_protocol::protocol::StrBytes;
use lockgate_auth::{AuthorizedRequest, authorize};
use lockgate_catalog::topic_config::schema_validation;
use lockgate_catalog::{CatalogImage, Topic};
use lockgate_cluster_state::view::Node;
use lockgate_common::limits;
use lockgate_log::header::is_transactional;
use lockgate_log::store::{Offset, StoreError};
use lockgate_log::{Acks, BadRecord, LogAppendInfo, LogError};
use lockgate_services::Services;
use lockgate_services::acknowledgement::advice::ProduceSample;
use lockgate_services::clients::refused_batches::SentBatch;
use lockgate_services::clients::zones;
use lockgate_services::schemas::{SchemaBatch, SchemaRefusals};
use lockgate_services::usage::Direction;
use tokio::time::{Instant, timeout_at};
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use self::back_pressure::BackPressure;
use self::move_wait::MoveWait;
use self::verification::{TransactionVerification, VerifiedPartitions};
use crate::{RequestContext, topic_name};

/// First version with topic ids instead of names.
const TOPIC_IDS: i16 = 13;
/// First version with the current leader along with NOT_LEADER_OR_FOLLOWER (KIP-951).
const CURRENT_LEADER: i16 = 10;

/// A produce request whose records are appended, and perhaps not durable yet.
pub struct PendingProduce {
    response: ProduceResponse,
    /// The appends that have to become durable before the response is sent.
    undurable: Vec<UndurableAppend>,
    acks: Acks,
    deadline: Instant,
    /// Counts the request when it is dropped. `None` for a single broker.
    _sample: Option<ProduceSample>,
}

struct UndurableAppend {
    position: ResponsePosition,
    appended: LogAppendInfo,
}

/// The place of a partition in the lists of the response.
#[derive(Clone, Copy)]
struct ResponsePosition {
    topic: usize,
    partition: usize,
}

impl PendingProduce {
    /// Waits as long as the request's acks demand. `None` with acks=0.
    pub async fn response(mut self) -> Option<ProduceResponse> {
        for UndurableAppend { position, mut appended } in self.undurable {
            let code = match timeout_at(self.deadline, appended.wait_until_durable()).await {
                Ok(Ok(())) => continue,
                Ok(Err(error)) => error.code(),
                Err(_) => ResponseError::RequestTimedOut,
            };
            let response = &mut self.response.responses[position.topic].partition_responses[position.partition];
            response.error_code = code.code();
            response.base_offset = -1;
        }
        (self.acks != Acks::None).then_some(self.response)
    }

    /// Tells the client for how long its connection is muted.
    pub fn set_throttle_time(&mut self, throttle_ms: i32) {
        self.response.throttle_time_ms = throttle_ms;
    }

    pub fn is_ready(&self) -> bool {
        self.undurable.is_empty()
    }

    /// Whether an append with acks=0 failed. There is no response with the error, so the connection is closed, as in Kafka.
    pub fn failed_without_response(&self) -> bool {
        let mut partitions = self.response.responses.iter().flat_map(|topic| &topic.partition_responses);
        self.acks == Acks::None && partitions.any(|partition| partition.error_code != 0)
    }
}

/// How far a produce request has come.
pub enum ProduceProgress {
    Appended(PendingProduce),
    /// Before the append, schema ids are validated, the coordinator of a new transaction is asked, a shard has to make room,
    /// or a partition finishes its move.
    Waiting(AbortOnDropHandle<PendingProduce>),
}

impl ProduceProgress {
    /// Starts a task of its own, because requests take turns, and the connection's task may wait for a client that does not read.
    fn waiting_for(appending: impl Future<Output = PendingProduce> + Send + 'static) -> Self {
        Self::Waiting(AbortOnDropHandle::new(tokio::spawn(appending)))
    }
}

/// Appends all batches of a request, at once unless it has to wait for something.
pub fn produce(services: &Arc<Services>, context: &RequestContext, request: ProduceRequest) -> ProduceProgress {
    let options = ProduceOptions::of(&request);
    let mut authorized = match authorize(request, services.access(&context.session)) {
        Ok(authorized) => authorized,
        Err((refusal, request)) => {
            context.report_refused(services, "", refusal.0, "");
            return ProduceProgress::Appended(refuse_request(&request, refusal.0, &options));
        }
    };
    let Some(moves) = MoveWait::of(services, authorized.access.image(), &authorized.request, context.version) else {
        return match check_and_append(services, context, authorized, options) {
            Either::Left(appended) => ProduceProgress::Appended(appended),
            Either::Right(appending) => ProduceProgress::waiting_for(appending),
        };
    };
    let services = Arc::clone(services);
    let mut context = context.clone();
    context.detach();
    ProduceProgress::waiting_for(async move {
        moves.wait(&services).await;
        // The newest catalog has the partitions in their new shards.
        authorized.access = services.access(&context.session);
        match check_and_append(&services, &context, authorized, options) {
            Either::Left(appended) => appended,
            Either::Right(appending) => appending.await,
        }
    })
}

fn refuse_request(request: &ProduceRequest, error: ResponseError, options: &ProduceOptions) -> PendingProduce {
    let responses = request.topic_data.iter().map(|topic| refuse(topic, error)).collect();
    PendingProduce {
        response: ProduceResponse::default().with_responses(responses),
        undurable: Vec::new(),
        acks: options.acks.unwrap_or(Acks::Leader),
        deadline: options.deadline,
        _sample: None,
    }
}

/// Returns the result at once, or a future if the request has to wait for checks or for room.
fn check_and_append(
    services: &Arc<Services>,
    context: &RequestContext,
    authorized: AuthorizedRequest<ProduceRequest>,
    options: ProduceOptions,
) -> Either<PendingProduce, BoxFuture<'static, PendingProduce>> {
    let image = authorized.access.image();
    let verification =
        TransactionVerification::needed_for(&services.cluster, image, &authorized.request, context.version);
    let validation = batches_to_validate(services, image, &authorized.request, context.version);
    let has_checks = verification.is_some() || !validation.is_empty();
    // The checks take time, so a request that has any asks for room after them.
    let mut back_pressure = if has_checks {
        None
    } else {
        BackPressure::of(&services.cluster, image, &authorized.request, context.version)
    };
    if !has_checks && back_pressure.is_none() {
        return Either::Left(append(services, context, authorized, options, &Checks::default()));
    }
    let services = Arc::clone(services);
    let mut context = context.clone();
    context.detach();
    Either::Right(Box::pin(async move {
        let mut checks = Checks::default();
        if has_checks {
            checks.schemas = services.schemas.validate(&services, validation).await;
            if let Some(verification) = verification {
                checks.transactions = verification.ask_coordinator(&services).await;
            }
            back_pressure =
                BackPressure::of(&services.cluster, authorized.access.image(), &authorized.request, context.version);
        }
        if let Some(back_pressure) = back_pressure {
            checks.full_shards = back_pressure.wait(options.deadline).await;
        }
        append(&services, &context, authorized, options, &checks)
    }))
}

fn batches_to_validate(
    services: &Services,
    image: &CatalogImage,
    request: &ProduceRequest,
    version: i16,
) -> Vec<SchemaBatch> {
    let mut batches = Vec::new();
    for data in &request.topic_data {
        let Ok(topic) = topic_of(image, data, version) else { continue };
        let strategies = schema_validation(&topic.configs, &services.topic_defaults(image));
        if strategies != [None, None] {
            batches.extend(data.partition_data.iter().filter_map(|data| {
                Some(SchemaBatch { topic: topic.clone(), index: data.index, strategies, bytes: data.records.clone()? })
            }));
        }
    }
    batches
}

/// Results of the checks that a request has waited for.
#[derive(Default)]
struct Checks {
    schemas: SchemaRefusals,
    transactions: VerifiedPartitions,
    /// Shards that had no room within the timeout of the request.
    full_shards: Vec<u32>,
}

/// The options of a request that apply to all of its partitions.
struct ProduceOptions {
    acks: Result<Acks, ResponseError>,
    deadline: Instant,
    has_transactional_id: bool,
}

impl ProduceOptions {
    fn of(request: &ProduceRequest) -> Self {
        let timeout = Duration::from_millis(request.timeout_ms.clamp(0, limits::PRODUCE_TIMEOUT_MS) as u64);
        let acks = match request.acks {
            0 => Ok(Acks::None),
            1 => Ok(Acks::Leader),
            -1 => Ok(Acks::All),
            _ => Err(ResponseError::InvalidRequiredAcks),
        };
        Self { acks, deadline: Instant::now() + timeout, has_transactional_id: request.transactional_id.is_some() }
    }
}

fn append(
    services: &Services,
    context: &RequestContext,
    request: AuthorizedRequest<ProduceRequest>,
    options: ProduceOptions,
    checks: &Checks,
) -> PendingProduce {
    let ProduceOptions { acks, deadline, has_transactional_id } = options;
    let mut appender = BatchAppender {
        services,
        context,
        acks: match acks.unwrap_or(Acks::Leader) {
            // In a cluster, acks=1 also waits for the bucket: unflushed records are lost with their broker.
            Acks::Leader if !services.cluster.membership.is_single_broker() => Acks::All,
            acks => acks,
        },
        invalid_acks: acks.err(),
        has_transactional_id,
        checks,
        undurable: Vec::new(),
        leader_hints: Vec::new(),
        record_errors_left: lockgate_log::limits::RECORD_ERRORS,
        seen: HashSet::new(),
        appended_bytes: 0,
        sample: ProduceSample::start(services, &context.session),
    };
    let responses = appender.append_topics(request);
    for topic in &responses {
        for partition in &topic.partition_responses {
            if let Some(error) = ResponseError::try_from_code(partition.error_code) {
                // This error asks a producer to retry while the coordinator of its transaction moves.
                if has_transactional_id && error == ResponseError::NotEnoughReplicas {
                    continue;
                }
                let message = partition.error_message.as_deref().unwrap_or_default();
                context.report_refused(services, &topic_name(services, &topic.name, topic.topic_id), error, message);
            }
        }
    }
    zones::count_produced(services, &context.session, appender.appended_bytes);
    let endpoints = appender.leader_endpoints();
    let response = ProduceResponse::default().with_responses(responses).with_node_endpoints(endpoints);
    PendingProduce { response, undurable: appender.undurable, acks: appender.acks, deadline, _sample: appender.sample }
}

/// Appends the batches of one request.
struct BatchAppender<'a> {
    services: &'a Services,
    context: &'a RequestContext,
    acks: Acks,
    invalid_acks: Option<ResponseError>,
    has_transactional_id: bool,
    checks: &'a Checks,
    undurable: Vec<UndurableAppend>,
    /// Leaders that the response refers to.
    leader_hints: Vec<i32>,
    /// How many more refused records fit into the response.
    record_errors_left: usize,
    /// The partitions that the request has named so far.
    seen: HashSet<(Uuid, i32)>,
    appended_bytes: u64,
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

    fn append_topic(
        &mut self,
        image: &CatalogImage,
        data: &TopicProduceData,
        position: usize,
    ) -> Vec<PartitionProduceResponse> {
        let topic = match self.invalid_acks {
            Some(error) => Err(error),
            None => topic_of(image, data, self.context.version),
        };
        let mut responses = Vec::with_capacity(data.partition_data.len());
        for partition in &data.partition_data {
            let response = match topic {
                Ok(topic) => self.append_batch(
                    topic,
                    partition,
                    ResponsePosition { topic: position, partition: responses.len() },
                ),
                Err(error) => partition_error(partition.index, error),
            };
            // Later batches of an idempotent producer must not overtake one that it will send again.
            if ResponseError::try_from_code(response.error_code).is_some_and(is_retried) {
                let (name, id) =
                    topic.map_or((data.name.as_str(), Uuid::nil()), |topic| (topic.name.as_str(), topic.id));
                self.services.clients.refused_batches.note_refused(sent_batch(name, id, partition));
            }
            responses.push(response);
        }
        responses
    }

    fn append_batch(
        &mut self,
        topic: &Topic,
        data: &PartitionProduceData,
        position: ResponsePosition,
    ) -> PartitionProduceResponse {
        match self.try_append(topic, data) {
            Ok(appended) => {
                let response = PartitionProduceResponse::default()
                    .with_index(data.index)
                    .with_base_offset(appended.base_offset)
                    .with_log_append_time_ms(appended.log_append_time)
                    .with_log_start_offset(appended.log_start);
                // A duplicate is acknowledged only when the original is durable.
                if self.acks == Acks::All || (appended.duplicate && self.acks == Acks::Leader) {
                    self.undurable.push(UndurableAppend { position, appended });
                }
                response
            }
            Err(AppendError { error, log_start }) => {
                let message = StrBytes::from_string(error.to_string());
                let mut response = partition_error(data.index, error.code())
                    .with_error_message(Some(message))
                    .with_log_start_offset(log_start);
                if let LogError::BadRecords(records) = &error {
                    response.record_errors = self.record_errors(records);
                }
                if error.code() == ResponseError::NotLeaderOrFollower
                    && self.context.version >= CURRENT_LEADER
                    && let Some(leader) = self.services.cluster.leader_hint(topic, data.index)
                {
                    response.current_leader =
                        LeaderIdAndEpoch::default().with_leader_id(BrokerId(leader.id)).with_leader_epoch(leader.epoch);
                    self.leader_hints.push(leader.id);
                }
                response
            }
        }
    }

    fn try_append(&mut self, topic: &Topic, data: &PartitionProduceData) -> Result<LogAppendInfo, AppendError> {
        if !self.seen.insert((topic.id, data.index)) {
            let message = "duplicate partition in the request";
            return Err(refused(ResponseError::InvalidRequest, message).into());
        }
        let partition = self.services.cluster.partition(topic, data.index)?;
        let Some(records) = data.records.clone().filter(|records| !records.is_empty()) else {
            return Err(refused(ResponseError::InvalidRecord, "the request has no records for this partition").into());
        };
        let bytes = records.len() as u64;
        // The right to write a transaction was checked by the id in the request.
        if !self.has_transactional_id && is_transactional(&records) {
            return Err(refused(
                ResponseError::TransactionalIdAuthorizationFailed,
                "a transactional batch requires a transactional id in the request",
            )
            .into());
        }
        if let Some(refusal) = self.checks.schemas.get(&(topic.id, data.index)) {
            return Err(refusal.clone().into());
        }
        if topic.shard(data.index).is_some_and(|shard| self.checks.full_shards.contains(&shard)) {
            let reason = "the bucket is too slow: the shard had no room within the timeout of the request";
            return Err(LogError::Store(StoreError::Rejected(reason.into())).into());
        }
        let guard = self
            .checks
            .transactions
            .guard(topic.id, data.index)
            .map_err(|code| refused(code, "verification by the transaction coordinator failed"))?;
        let sent = sent_batch(topic.name.as_str(), topic.id, data);
        let earlier = self.services.clients.refused_batches.earlier_than(sent);
        if let Some(sample) = &mut self.sample {
            sample.route(self.services, topic, &partition, bytes);
        }
        let appended = partition.append_verified(records, self.acks, guard, earlier).map_err(|error| {
            // Without a lease, the state that refused the batch may be out of date.
            let error =
                self.services.cluster.check_lease(topic, data.index, &self.context.leases).err().unwrap_or(error);
            AppendError { log_start: if has_log_start(&error) { partition.bounds().log_start } else { -1 }, error }
        })?;
        if !appended.duplicate {
            self.services.clients.refused_batches.note_appended(sent);
        }
        if appended.is_expired {
            let records = appended.last_offset - appended.base_offset + 1;
            self.context.report_expired(self.services, topic.name.as_str(), records as u64);
        }
        self.services.metrics.count_produced(topic.name.as_str(), bytes);
        self.services.count_traffic(&self.context.session, topic.id, Direction::Produced, bytes);
        self.appended_bytes += bytes;
        if let Some(sample) = &mut self.sample {
            sample.add_batch(topic, data.index, bytes);
        }
        Ok(appended)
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

    /// Addresses of the leaders that the response refers to.
    fn leader_endpoints(&mut self) -> Vec<NodeEndpoint> {
        let leaders = std::mem::take(&mut self.leader_hints);
        let endpoint = |node: Node| {
            NodeEndpoint::default()
                .with_node_id(BrokerId(node.id))
                .with_host(node.host)
                .with_port(node.port)
                .with_rack(node.rack)
        };
        self.context.nodes(&self.services.cluster.membership, leaders).into_iter().map(endpoint).collect()
    }
}

/// Why a batch was not appended.
struct AppendError {
    error: LogError,
    /// The log start offset if the response has it along with this error, otherwise -1.
    log_start: Offset,
}

impl From<LogError> for AppendError {
    fn from(error: LogError) -> Self {
        Self { error, log_start: -1 }
    }
}

/// Whether the response has the log start offset along with this error: Kafka tells it with errors that it calls unexpected.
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

/// Finds the topic by its id or its name, whichever this version of the request has.
pub(crate) fn topic_of<'a>(
    image: &'a CatalogImage,
    data: &TopicProduceData,
    version: i16,
) -> Result<&'a Arc<Topic>, ResponseError> {
    if version >= TOPIC_IDS {
        image.topic_by_id(data.topic_id).ok_or(ResponseError::UnknownTopicId)
    } else {
        image.topic(&data.name).ok_or(ResponseError::UnknownTopicOrPartition)
    }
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

fn refuse(topic: &TopicProduceData, error: ResponseError) -> TopicProduceResponse {
    let partitions = topic.partition_data.iter().map(|partition| partition_error(partition.index, error));
    topic_response(topic).with_partition_responses(partitions.collect())
}

fn partition_error(index: i32, error: ResponseError) -> PartitionProduceResponse {
    PartitionProduceResponse::default()
        .with_index(index)
        .with_error_code(error.code())
        .with_base_offset(-1)
        .with_log_append_time_ms(-1)
        .with_log_start_offset(-1)
}
