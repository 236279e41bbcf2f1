//! Fetch: reads whole batches from many partitions, and waits for new records as long as the client allows.
//!
//! 1. The client's fetch session supplies the [`FetchPlan`].
//! 2. A *pass* reads these partitions (`read.rs`). It never waits for the bucket. For a cold partition, it
//!    starts a load, which may outlive the fetch.
//! 3. If there are not enough records, the fetch waits for a load or one of its [`Subscriptions`].
//!    Then it makes another pass.
//! 4. The last pass becomes the response (`response.rs`).
//!
//! Within a session, the plan may begin with only some of the session's partitions. It grows when others change.
//!
//! A read in a gap returns nothing but an empty batch, which moves the client past it.
//! Gaps get special treatment only for old clients: see [`FIRST_VERSION_WITH_EMPTY_BATCHES`] and [`GAP_DELAY`].
//!
//! A fetch has three deadlines, which differ only if the client asks for no wait or a very long one:
//!
//! | `max_wait_ms` | `deadline` (new records) | `load_deadline` (cold partitions) | `client_deadline` (gaps) |
//! | ------------- | ------------------------ | --------------------------------- | ------------------------ |
//! | 0             | now                      | [`STORED_RECORDS_WAIT`]           | now                      |
//! | 500           | 500 ms                   | 500 ms                            | 500 ms                   |
//! | an hour       | the broker's limit       | the broker's limit                | an hour                  |

mod read;
mod response;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::FetchRequest;
use lockgate_auth::{Access, AuthorizationError, AuthorizeRequest, authorize};
use lockgate_catalog::Topic;
use lockgate_catalog::acl::{Operation, ResourceType};
use lockgate_catalog::quota::QuotaKey;
use lockgate_common::limits;
use lockgate_log::limits::STORED_RECORDS_WAIT;
use lockgate_log::read_ahead::{ColdPartition, linger};
use lockgate_log::{IsolationLevel, LogError, Partition};
use lockgate_monitoring::metrics::ClientZone;
use lockgate_protocol::fetch::{CurrentLeader, FetchResponse, FetchedPartition};
use lockgate_services::clients::fetch_sessions::{FetchKey, FetchPlan, FetchPosition, Subscriptions};
use lockgate_services::clients::zones;
use lockgate_services::{ClientServices, Services};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::RequestContext;

const QUOTA_KEY: QuotaKey = QuotaKey::ConsumerByteRate;
const FIRST_VERSION_WITH_TOPIC_IDS: i16 = 13;
/// First version whose clients are known to handle empty batches. Older ones get as few of them as possible, and an empty
/// batch alone does not end their wait: they may not move past it, and would ask again at once.
const FIRST_VERSION_WITH_EMPTY_BATCHES: i16 = 12;
/// A response that has only gaps is sent this long after the client's maximum wait, which the client has rounded down.
/// If segmentio/kafka-go gets such a response before its wait is over, it goes back to offset 1.
const GAP_DELAY: Duration = Duration::from_millis(5);
/// A fetch that waits for `min_bytes` in a cluster checks the records that it has, because they use memory.
const HELD_RECORDS_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const READ_COMMITTED_CODE: i8 = 1;

/// Answers a fetch request. `request_memory` keeps the request's bytes reserved, and is dropped before the fetch waits.
pub async fn fetch<F>(
    services: &Services,
    context: &RequestContext,
    request: FetchRequest,
    request_memory: F,
) -> FetchResponse {
    if let Some(response) = throttled_response(&services.clients, context, &request) {
        return response;
    }

    let catalog_version = services.cluster.catalog.image().version;
    let (plan, subscriptions) =
        match services.clients.fetch_sessions.plan(&request, &context.session.principal, catalog_version) {
            Ok(planned) => planned,
            Err(error) => return FetchResponse { error_code: error.code(), ..FetchResponse::default() },
        };

    let reader = FetchReader::new(services, context, &request, plan);
    drop((request, request_memory));
    reader.run(subscriptions).await
}

/// The empty response to a client that has used up its quota (KIP-219). Returns `None` if the client is within its quota.
fn throttled_response(
    clients: &ClientServices,
    context: &RequestContext,
    request: &FetchRequest,
) -> Option<FetchResponse> {
    let throttle_time_ms = clients.quotas.debt_ms(QUOTA_KEY, context.client());
    if throttle_time_ms == 0 {
        return None;
    }

    let session = clients.fetch_sessions.continue_throttled(request, &context.session.principal);
    let empty_response = FetchResponse { throttle_time_ms, ..FetchResponse::default() };
    Some(match session {
        Ok(session_id) => FetchResponse { session_id, ..empty_response },
        Err(error) => FetchResponse { error_code: error.code(), ..empty_response },
    })
}

/// The partitions of a fetch that have to be authorized. They come from the plan, because a request within a session omits
/// the partitions that have not changed.
struct FetchTargets<'a> {
    keys: &'a indexmap::map::Slice<FetchKey, FetchPosition>,
    names_topics_by_id: bool,
    /// Filled by `authorize`: for each key its topic, or the error if the topic is unknown or the client may not read it.
    topics: Vec<Result<Arc<Topic>, ResponseError>>,
}

impl FetchTargets<'_> {
    fn readable_topic(&self, access: &Access, key: &FetchKey) -> Result<Arc<Topic>, ResponseError> {
        let image = access.image();
        let topic = if self.names_topics_by_id { image.topic_by_id(key.id) } else { image.topic(&key.name) };
        let readable = |name: &str| access.allows(Operation::Read, ResourceType::Topic, name);
        match topic {
            Some(topic) if readable(topic.name.as_str()) => Ok(topic.clone()),
            Some(_) => Err(ResponseError::TopicAuthorizationFailed),
            None if self.names_topics_by_id => Err(ResponseError::UnknownTopicId),
            None if readable(&key.name) => Err(ResponseError::UnknownTopicOrPartition),
            // A client without the right to read must not learn whether the topic exists.
            None => Err(ResponseError::TopicAuthorizationFailed),
        }
    }
}

impl AuthorizeRequest for FetchTargets<'_> {
    type Denied = ();

    fn authorize(&mut self, access: &Access) -> Result<(), AuthorizationError> {
        // The partitions of a topic usually follow each other, so its ACLs are checked once.
        let mut previous_key: Option<&FetchKey> = None;
        for key in self.keys.keys() {
            let is_same_topic = previous_key.is_some_and(|previous| previous.id == key.id && previous.name == key.name);
            let topic = match self.topics.last() {
                Some(previous_topic) if is_same_topic => previous_topic.clone(),
                _ => self.readable_topic(access, key),
            };
            self.topics.push(topic);
            previous_key = Some(key);
        }
        Ok(())
    }
}

/// The state of one fetch. `topics` and `partitions` are in the order of the plan, and `at` is always a position in that order.
struct FetchReader<'a> {
    services: &'a Services,
    context: &'a RequestContext,
    plan: FetchPlan,
    /// The topic of each partition, if it exists.
    topics: Vec<Option<Arc<Topic>>>,
    /// The log of each partition, or why it cannot be read. Each pass first extends this and `topics` to the length of the plan.
    partitions: Vec<Result<Arc<Partition>, LogError>>,
    isolation: IsolationLevel,
    max_bytes: usize,
    min_bytes: usize,
    /// When the wait for new records ends.
    deadline: Instant,
    /// This deadline applies instead while records are being loaded from the bucket.
    load_deadline: Instant,
    /// When the wait that the client asked for ends. It may be longer than the broker allows.
    client_deadline: Instant,
    /// Notified when a load has ended.
    loaded: Arc<Notify>,
    /// `None` if this broker has no zone.
    client_zone: Option<ClientZone>,
}

#[derive(Default)]
struct ReadResult {
    partitions: Vec<FetchedPartition>,
    /// Bytes of the records that were read.
    bytes: usize,
    /// Bytes of the partitions that have only an empty batch, before version [`FIRST_VERSION_WITH_EMPTY_BATCHES`]. They are not in `bytes`.
    gap_bytes: usize,
    /// Both are sent without waiting.
    has_error_or_divergence: bool,
    /// The next fetch of the session starts after it.
    last_served_position: Option<usize>,
    /// The partitions whose next records are in the bucket.
    cold: Vec<ColdPartition>,
}

impl ReadResult {
    fn has_only_gaps(&self) -> bool {
        self.bytes == 0 && self.gap_bytes > 0
    }
}

enum WakeUp {
    /// The subscription of this partition has completed.
    Changed(FetchKey),
    /// Records have arrived from the bucket.
    Loaded,
    /// The fetch has held records for a while. Another pass drops those that the store no longer keeps.
    HeldRecords,
    /// The time is up, there is nothing to wait for, others need the memory of its records, or the broker stops.
    End,
}

impl<'a> FetchReader<'a> {
    fn new(services: &'a Services, context: &'a RequestContext, request: &FetchRequest, plan: FetchPlan) -> Self {
        // A response uses at most one second of the client's quota, so that throttle times stay short.
        let quota_bytes =
            services.clients.quotas.rate(QUOTA_KEY, context.client()).map_or(usize::MAX, |rate| rate as usize);
        let wait = Duration::from_millis(request.max_wait_ms.clamp(0, limits::FETCH_WAIT_MS) as u64);
        // Even a client that does not want to wait for new records has to wait for existing ones that are in the bucket.
        let load_wait = if wait.is_zero() { STORED_RECORDS_WAIT } else { wait };
        let now = Instant::now();

        Self {
            services,
            context,
            plan,
            topics: Vec::new(),
            partitions: Vec::new(),
            isolation: if request.isolation_level == READ_COMMITTED_CODE {
                IsolationLevel::ReadCommitted
            } else {
                IsolationLevel::ReadUncommitted
            },
            max_bytes: (request.max_bytes.max(0) as usize).min(limits::FETCH_BYTES).min(quota_bytes),
            min_bytes: (request.min_bytes.max(0) as usize).min(quota_bytes),
            deadline: now + wait,
            load_deadline: now + load_wait,
            client_deadline: now + Duration::from_millis(request.max_wait_ms.max(0) as u64),
            loaded: Arc::default(),
            client_zone: zones::consumer_zone(services, &context.session, &request.rack_id),
        }
    }

    /// Makes passes until there are enough records or the wait ends, and builds the response.
    async fn run(mut self, mut subscriptions: Subscriptions) -> FetchResponse {
        let mut result = self.read_until_complete(&mut subscriptions).await;

        // The plan may have only some of the session's partitions. Read the others too before sending an empty response, because no
        // subscription reports a new log start offset or a lost lease.
        if result.bytes == 0 && !self.plan.is_full {
            self.services.clients.fetch_sessions.add_all(&mut self.plan);
            result = self.read_partitions(result).await;
        }

        // While many partitions are loading, hold a small response back briefly, so that the next fetch finds more records.
        let delay = linger(&result.cold, result.bytes, self.max_bytes);
        if !delay.is_zero() && !result.has_error_or_divergence {
            sleep_until(self.deadline.min(Instant::now() + delay)).await;
        }

        self.drop_early_gap(&mut result);
        self.into_response(result, subscriptions)
    }

    /// Steps 2 and 3: alternates between passes and waits. Returns the last pass.
    async fn read_until_complete(&mut self, subscriptions: &mut Subscriptions) -> ReadResult {
        let changed_since_last_fetch: Vec<_> = take_completed(subscriptions).collect();
        self.add_changed(&changed_since_last_fetch);
        let no_previous_pass = ReadResult::default();
        let mut result = self.read_partitions(no_previous_pass).await;

        let mut check_held_records_at = Instant::now() + HELD_RECORDS_CHECK_INTERVAL;
        while !self.is_complete(&result) {
            self.subscribe(&result, subscriptions);

            let mut changed_keys = Vec::new();
            match self.wait_for_change(&result, check_held_records_at, subscriptions).await {
                WakeUp::Changed(key) => changed_keys.push(key),
                WakeUp::Loaded => {}
                WakeUp::HeldRecords => check_held_records_at = Instant::now() + HELD_RECORDS_CHECK_INTERVAL,
                WakeUp::End => {
                    self.recheck_leases(&mut result);
                    break;
                }
            }
            changed_keys.extend(take_completed(subscriptions));
            self.add_changed(&changed_keys);

            result = self.read_partitions(result).await;
        }
        result
    }

    /// Waits until another pass may find more records, or until the fetch has to end.
    async fn wait_for_change(
        &self,
        result: &ReadResult,
        check_held_records_at: Instant,
        subscriptions: &mut Subscriptions,
    ) -> WakeUp {
        let logs = &self.services.cluster.logs;
        let holds_records = result.bytes > 0 && logs.has_shared_store();
        // The timer is created only if it is needed.
        let check_is_due = async { sleep_until(check_held_records_at).await };

        tokio::select! {
            changed = timeout_at(self.deadline(result), subscriptions.next()) => match changed {
                Ok(Some(key)) => WakeUp::Changed(key),
                // There are no subscriptions.
                Ok(None) => WakeUp::End,
                Err(_timed_out) => WakeUp::End,
            },
            () = self.loaded.notified() => WakeUp::Loaded,
            () = check_is_due, if holds_records => {
                if logs.is_short_of_load_memory() { WakeUp::End } else { WakeUp::HeldRecords }
            }
            () = self.services.stopping.cancelled() => WakeUp::End,
        }
    }

    /// Leaves out an empty batch that would come too early for kafka-go (see [`GAP_DELAY`]). That happens if the wait was cut short,
    /// as by a stop of the broker. kafka-go asks for one partition at a time, so other responses stay as they are.
    fn drop_early_gap(&self, result: &mut ReadResult) {
        if result.has_only_gaps()
            && Instant::now() < self.client_deadline + GAP_DELAY
            && let [only_partition] = &mut result.partitions[..]
        {
            only_partition.records.pieces.clear();
        }
    }

    /// Authorizes and looks up the partitions that were added to the plan since the last call.
    fn find_partitions(&mut self) {
        let first_added = self.partitions.len();
        let keys = &self.plan.partitions[first_added..];
        let targets = FetchTargets {
            keys,
            names_topics_by_id: self.context.version >= FIRST_VERSION_WITH_TOPIC_IDS,
            topics: Vec::new(),
        };
        let topics = match authorize(targets, self.services.access(&self.context.session)) {
            Ok(authorized) => authorized.request.topics,
            Err((refusal, _)) => vec![Err(refusal.0); keys.len()],
        };

        for (topic, key) in topics.into_iter().zip(keys.keys()) {
            self.partitions.push(match &topic {
                Ok(topic) => self.services.cluster.partition(topic, key.index),
                Err(code) => Err(LogError::Refused { code: *code, message: code.to_string() }),
            });
            self.topics.push(topic.ok());
        }
    }

    /// Whether the response can be sent without further waiting.
    fn is_complete(&self, result: &ReadResult) -> bool {
        result.has_error_or_divergence || self.has_enough_bytes(result) || Instant::now() >= self.deadline(result)
    }

    fn has_enough_bytes(&self, result: &ReadResult) -> bool {
        if result.has_only_gaps() {
            // Gaps alone never complete a fetch, even if the client's `min_bytes` is 0.
            return false;
        }
        if !result.cold.is_empty() {
            // More records are in the bucket. They count as available, like those of older segments in Kafka, so any record is enough.
            return result.bytes > 0;
        }
        result.bytes >= self.min_bytes
    }

    /// When the wait ends, given the result of the latest pass.
    fn deadline(&self, result: &ReadResult) -> Instant {
        let deadline = if result.cold.is_empty() { self.deadline } else { self.load_deadline };
        if result.has_only_gaps() { deadline + GAP_DELAY } else { deadline }
    }

    /// Subscribes to the partitions that were read and have no subscription.
    fn subscribe(&mut self, result: &ReadResult, subscriptions: &mut Subscriptions) {
        for (at, (key, position)) in self.plan.partitions.iter_mut().enumerate() {
            let Some(Ok(partition)) = self.partitions.get(at) else { continue };
            let Some(fetched) = result.partitions.get(at) else { continue };

            if fetched.error_code == 0 && !position.is_subscribed {
                position.is_subscribed = true;
                subscriptions.push(subscription(partition, key.clone(), fetched.high_watermark));
            }
        }
    }

    /// Adds partitions whose subscriptions have completed to the plan. This clears their `is_subscribed`, so that the
    /// next pass reads them again.
    fn add_changed(&mut self, changed_keys: &[FetchKey]) {
        if !changed_keys.is_empty() {
            self.services.clients.fetch_sessions.add_changed(&mut self.plan, changed_keys);
        }
    }

    /// Whether nothing can be read from a partition until it changes.
    fn is_at_end(&self, at: usize, fetched: &FetchedPartition) -> bool {
        is_empty(fetched) && self.plan.partitions[at].offset >= fetched.high_watermark
    }

    fn key(&self, at: usize) -> &FetchKey {
        let (key, _) = self.plan.partitions.get_index(at).expect("the partition is in the plan");
        key
    }

    /// Checks the lease after every read, because another broker may have taken over while this one was suspended.
    fn check_lease(&self, at: usize) -> Result<(), LogError> {
        let topic = self.topics[at].as_ref().ok_or(LogError::UnknownPartition)?;
        self.services.cluster.check_lease(topic, self.key(at).index, &self.context.leases)
    }

    /// Replaces the reads of partitions whose leases have expired during the wait with errors.
    fn recheck_leases(&self, result: &mut ReadResult) {
        for (at, fetched) in result.partitions.iter_mut().enumerate() {
            if fetched.error_code == 0
                && let Err(error) = self.check_lease(at)
            {
                *fetched = self.partition_error(at, &error);
            }
        }
    }

    fn partition_error(&self, at: usize, error: &LogError) -> FetchedPartition {
        let index = self.key(at).index;
        let mut fetched = FetchedPartition::error(index, error.code().code());
        if let Some(topic) = &self.topics[at]
            && error.code() == ResponseError::NotLeaderOrFollower
        {
            fetched.current_leader = self
                .services
                .cluster
                .leader_hint(topic, index)
                .map(|leader| CurrentLeader { node_id: leader.id, epoch: leader.epoch });
        }
        fetched
    }
}

/// Completes with `key` when the partition's end differs from `seen_watermark`, or when the partition fails.
fn subscription(partition: &Partition, key: FetchKey, seen_watermark: i64) -> BoxFuture<'static, FetchKey> {
    let mut partition_state = partition.watch();
    Box::pin(async move {
        // An error means that the partition is gone, which is a change too.
        let _ = partition_state.wait_for(|state| state.end != seen_watermark || state.failed.is_some()).await;
        key
    })
}

/// Takes out the subscriptions that have completed, and yields their keys. It never waits.
fn take_completed(subscriptions: &mut Subscriptions) -> impl Iterator<Item = FetchKey> {
    // Without `unconstrained`, Tokio would report ready subscriptions as pending once the task has used up its budget.
    std::iter::from_fn(move || tokio::task::unconstrained(subscriptions.next()).now_or_never().flatten())
}

/// Whether a read has nothing for the client: no records, no error, and no notice that the client's log diverges.
fn is_empty(fetched: &FetchedPartition) -> bool {
    fetched.error_code == 0 && fetched.diverging.is_none() && fetched.records.is_empty()
}
