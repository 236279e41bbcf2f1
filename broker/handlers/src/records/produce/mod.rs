//! Produce: appends batches in the order of the requests, and answers when they are durable.
//!
//! An authorized request goes through these steps. Most requests need none of the first three, and are appended at once.
//!
//! 1. Wait for partitions that are moving between shards (`move_wait.rs`).
//! 2. Run the *checks*: validate schema ids, and verify a new transaction with its coordinator (`verification.rs`).
//! 3. Wait for *room* in shards whose bucket cannot keep up (`back_pressure.rs`).
//! 4. Append the batches (`append.rs`).
//! 5. Wait until they are durable ([`PendingProduce::response`]).
//!
//! A request of KafkaJS is first split among the leaders of its partitions ([`forward`]), each of which takes these steps.

mod append;
mod back_pressure;
pub(crate) mod forward;
pub(crate) mod move_wait;
mod verification;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::produce_request::TopicProduceData;
use kafka_protocol::messages::{ProduceRequest, ProduceResponse};
use lockgate_auth::{AuthorizedRequest, authorize};
use lockgate_catalog::topic_config::schema_validation;
use lockgate_catalog::{CatalogImage, Topic};
use lockgate_common::limits;
use lockgate_log::{Acks, LogAppendInfo};
use lockgate_services::Services;
use lockgate_services::acknowledgement::ProduceSample;
use lockgate_services::schemas::{SchemaBatch, SchemaRefusals};
use tokio::time::{Instant, timeout_at};
use tokio_util::task::AbortOnDropHandle;

use self::append::{append, refuse};
use self::back_pressure::BackPressure;
use self::forward::{ResponsePart, join_parts};
use self::move_wait::MoveWait;
use self::verification::{TransactionVerification, VerifiedPartitions};
use crate::RequestContext;
use crate::client_errors::{NO_DETAIL, NO_TOPIC};

const FIRST_VERSION_WITH_TOPIC_IDS: i16 = 13;

/// A produce request whose records are appended, and perhaps not durable yet.
pub struct PendingProduce {
    response: ProduceResponse,
    /// The appends that have to become durable before the response is sent.
    undurable: Vec<UndurableAppend>,
    /// The responses of a request that was split among several leaders. Any other request has none.
    parts: Vec<ResponsePart>,
    acks: Acks,
    deadline: Instant,
    /// Kept only for its `Drop`, which adds the request to the produce statistics. `None` on a single broker.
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
    /// Waits until the appends are durable. Returns `None` at once with acks=0, which has no response.
    pub async fn response(mut self) -> Option<ProduceResponse> {
        for UndurableAppend { position, mut appended } in self.undurable {
            let code = match timeout_at(self.deadline, appended.wait_until_durable()).await {
                Ok(Ok(())) => continue,
                Ok(Err(error)) => error.code(),
                Err(_timed_out) => ResponseError::RequestTimedOut,
            };

            // The response was built as a success. Turn this partition's part into an error.
            let response = &mut self.response.responses[position.topic].partition_responses[position.partition];
            response.error_code = code.code();
            response.base_offset = -1;
        }

        if !self.parts.is_empty() {
            self.response.responses = join_parts(self.parts).await;
        }
        if self.acks == Acks::None { None } else { Some(self.response) }
    }

    fn into_part(self) -> ResponsePart {
        Box::pin(async move { self.response().await.unwrap_or_default().responses })
    }

    /// Tells the client for how long the broker reads no further requests from it, because it has exceeded a quota.
    pub fn set_throttle_time(&mut self, throttle_ms: i32) {
        self.response.throttle_time_ms = throttle_ms;
    }

    /// Whether [`Self::response`] has no appends to wait for.
    pub fn is_ready(&self) -> bool {
        self.undurable.is_empty() && self.parts.is_empty()
    }

    /// Whether an append with acks=0 failed. There is no response with the error, so the connection is closed, as in Kafka.
    pub fn failed_without_response(&self) -> bool {
        let mut partitions = self.response.responses.iter().flat_map(|topic| &topic.partition_responses);
        self.acks == Acks::None && partitions.any(|partition| partition.error_code != 0)
    }
}

#[expect(clippy::large_enum_variant, reason = "the large variant is the usual one, and a box would cost each request")]
pub enum ProduceProgress {
    Appended(PendingProduce),
    /// A task waits for a partition's move, for the checks or for room in a shard, and then appends the batches.
    Waiting(AbortOnDropHandle<PendingProduce>),
}

impl ProduceProgress {
    /// Spawns the append as a task. Other requests may be queued behind it, so it must not depend on the connection's task,
    /// which can be blocked by a client that does not read.
    fn waiting_for(deferred_append: impl Future<Output = PendingProduce> + Send + 'static) -> Self {
        Self::Waiting(AbortOnDropHandle::new(tokio::spawn(deferred_append)))
    }

    /// Waits for the append. Returns `None` if its task was cancelled, which happens only when the runtime stops.
    pub async fn appended(self) -> Option<PendingProduce> {
        match self {
            Self::Appended(appended) => Some(appended),
            Self::Waiting(task) => task.await.ok(),
        }
    }
}

/// Appends all batches of a request, at once unless it has to wait for something.
pub fn produce(services: &Arc<Services>, context: &RequestContext, request: ProduceRequest) -> ProduceProgress {
    let options = ProduceOptions::of(&request);
    let authorized_request = match authorize(request, services.access(&context.session)) {
        Ok(authorized_request) => authorized_request,
        Err((refusal, request)) => {
            context.report_refused(services, NO_TOPIC, refusal.0, NO_DETAIL);
            return ProduceProgress::Appended(refuse_request(&request, refusal.0, &options));
        }
    };

    let image = authorized_request.access.image();
    if let Some(moves) = MoveWait::of(services, image, &authorized_request.request, context.version) {
        let request = WaitingRequest::new(services, context, authorized_request, options);
        return ProduceProgress::waiting_for(request.append_after_moves(moves));
    }

    match check_and_append(services, context, authorized_request, options) {
        Append::Done(appended) => ProduceProgress::Appended(appended),
        Append::Deferred(deferred_append) => ProduceProgress::waiting_for(deferred_append),
    }
}

fn refuse_request(request: &ProduceRequest, error: ResponseError, options: &ProduceOptions) -> PendingProduce {
    let responses = request.topic_data.iter().map(|topic| refuse(topic, error)).collect();
    PendingProduce {
        response: ProduceResponse::default().with_responses(responses),
        undurable: Vec::new(),
        parts: Vec::new(),
        // A request with invalid acks gets a response too.
        acks: options.acks.unwrap_or(Acks::All),
        deadline: options.deadline,
        _sample: None,
    }
}

/// Like [`ProduceProgress`], but the deferred work is not spawned yet, so that a caller that is a task already can await it.
#[expect(clippy::large_enum_variant, reason = "the large variant is the usual one, and a box would cost each request")]
enum Append {
    Done(PendingProduce),
    /// The request first has to wait for checks, or for room in its shards.
    Deferred(BoxFuture<'static, PendingProduce>),
}

/// Steps 2 to 4: runs the checks and waits for room, if the request needs that, and appends its batches.
fn check_and_append(
    services: &Arc<Services>,
    context: &RequestContext,
    authorized_request: AuthorizedRequest<ProduceRequest>,
    options: ProduceOptions,
) -> Append {
    let image = authorized_request.access.image();
    let verification =
        TransactionVerification::needed_for(&services.cluster, image, &authorized_request.request, context.version);
    let schema_batches = batches_to_validate(services, image, &authorized_request.request, context.version);
    if verification.is_some() || !schema_batches.is_empty() {
        let request = WaitingRequest::new(services, context, authorized_request, options);
        return Append::Deferred(Box::pin(request.append_after_checks(verification, schema_batches)));
    }

    if let Some(back_pressure) =
        BackPressure::of(&services.cluster, image, &authorized_request.request, context.version)
    {
        let request = WaitingRequest::new(services, context, authorized_request, options);
        return Append::Deferred(Box::pin(request.append_after_back_pressure(back_pressure)));
    }

    Append::Done(append(services, context, authorized_request, options, &Checks::default()))
}

/// A request that cannot be appended at once. It owns all that it needs to go on in another task.
struct WaitingRequest {
    services: Arc<Services>,
    context: RequestContext,
    authorized_request: AuthorizedRequest<ProduceRequest>,
    options: ProduceOptions,
}

impl WaitingRequest {
    fn new(
        services: &Arc<Services>,
        context: &RequestContext,
        authorized_request: AuthorizedRequest<ProduceRequest>,
        options: ProduceOptions,
    ) -> Self {
        let mut context = context.clone();
        context.detach();
        Self { services: Arc::clone(services), context, authorized_request, options }
    }

    /// Steps 1 to 4.
    async fn append_after_moves(self, moves: MoveWait) -> PendingProduce {
        let Self { services, context, mut authorized_request, options } = self;
        moves.wait(&services).await;
        // `access` carries a snapshot of the catalog. Renew it, so that the partitions are found in their new shards.
        authorized_request.access = services.access(&context.session);
        match check_and_append(&services, &context, authorized_request, options) {
            Append::Done(appended) => appended,
            Append::Deferred(deferred_append) => deferred_append.await,
        }
    }

    /// Steps 2 to 4.
    async fn append_after_checks(
        self,
        verification: Option<TransactionVerification>,
        schema_batches: Vec<SchemaBatch>,
    ) -> PendingProduce {
        let Self { services, context, authorized_request, options } = self;
        let schemas = services.schemas.validate(&services, schema_batches).await;
        let transactions = match verification {
            Some(verification) => verification.ask_coordinator(&services).await,
            None => VerifiedPartitions::default(),
        };

        // Ask for room only now, because the shards may have filled up or drained during the checks.
        let image = authorized_request.access.image();
        let back_pressure = BackPressure::of(&services.cluster, image, &authorized_request.request, context.version);
        let full_shards = match back_pressure {
            Some(back_pressure) => back_pressure.wait(options.deadline).await,
            None => Vec::new(),
        };

        let checks = Checks { schemas, transactions, full_shards };
        append(&services, &context, authorized_request, options, &checks)
    }

    /// Steps 3 and 4.
    async fn append_after_back_pressure(self, back_pressure: BackPressure) -> PendingProduce {
        let Self { services, context, authorized_request, options } = self;
        let full_shards = back_pressure.wait(options.deadline).await;
        let checks = Checks { full_shards, ..Checks::default() };
        append(&services, &context, authorized_request, options, &checks)
    }
}

/// The batches for topics that validate the schema ids in their records.
fn batches_to_validate(
    services: &Services,
    image: &CatalogImage,
    request: &ProduceRequest,
    version: i16,
) -> Vec<SchemaBatch> {
    let mut batches = Vec::new();
    for data in &request.topic_data {
        let Ok(topic) = topic_of(image, data, version) else { continue };
        let validation = schema_validation(&topic.configs, &services.topic_defaults(image));
        let validates_keys_or_values = validation.key_strategy.is_some() || validation.value_strategy.is_some();
        if !validates_keys_or_values {
            continue;
        }

        for partition in &data.partition_data {
            if let Some(bytes) = partition.records.clone() {
                batches.push(SchemaBatch { topic: topic.clone(), index: partition.index, validation, bytes });
            }
        }
    }
    batches
}

/// The results of steps 2 and 3. The default is for a request that needs neither.
#[derive(Default)]
struct Checks {
    schemas: SchemaRefusals,
    transactions: VerifiedPartitions,
    /// Shards that had no room within the timeout of the request.
    full_shards: Vec<u32>,
}

/// The options of a request that apply to all of its partitions.
struct ProduceOptions {
    /// An error if the request has an invalid value.
    acks: Result<Acks, ResponseError>,
    deadline: Instant,
    has_transactional_id: bool,
}

impl ProduceOptions {
    fn of(request: &ProduceRequest) -> Self {
        let timeout = Duration::from_millis(request.timeout_ms.clamp(0, limits::PRODUCE_TIMEOUT_MS) as u64);
        let acks = match request.acks {
            0 => Ok(Acks::None),
            // Several clients send acks=1 by default. An earlier response would acknowledge records that a crash can lose.
            1 | -1 => Ok(Acks::All),
            _ => Err(ResponseError::InvalidRequiredAcks),
        };
        Self { acks, deadline: Instant::now() + timeout, has_transactional_id: request.transactional_id.is_some() }
    }
}

/// Finds the topic by its id or its name, whichever this version of the request has.
pub(crate) fn topic_of<'a>(
    image: &'a CatalogImage,
    data: &TopicProduceData,
    version: i16,
) -> Result<&'a Arc<Topic>, ResponseError> {
    if version >= FIRST_VERSION_WITH_TOPIC_IDS {
        image.topic_by_id(data.topic_id).ok_or(ResponseError::UnknownTopicId)
    } else {
        image.topic(&data.name).ok_or(ResponseError::UnknownTopicOrPartition)
    }
}
