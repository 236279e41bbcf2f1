//! Passes the writes of KafkaJS on to the leaders of their partitions, instead of refusing them.
//!
//! One `send()` of KafkaJS is a request to each leader. If one of them fails, KafkaJS distributes all records again, but sends
//! nothing to the brokers that have answered already, and reports success. So a refused record is lost if its partition has moved
//! to such a broker, or if it has no key and now gets another partition.
//!
//! 1. [`Forwarder`] appends the batches that this broker leads, and sends the others to their leaders. It repeats that for the
//!    batches that are refused because a leader changes. The connection's next request waits for this, which keeps the order.
//! 2. A leader ([`ForwardedWrites`]) appends them in the client's name like any other, and never passes them on. It answers at
//!    once, with a *ticket*.
//! 3. With the ticket, this broker asks for the response that follows when the batches are durable. Later requests run meanwhile.
//!
//! The connection charges the quotas for the whole request, so the leader charges nothing.

mod leader;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::{BoxFuture, join_all};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::produce_response::TopicProduceResponse;
use kafka_protocol::messages::{ProduceRequest, ProduceResponse, TopicName};
use kafka_protocol::protocol::{Decodable, Encodable};
use lockgate_auth::Access;
use lockgate_catalog::acl::{Operation, ResourceType};
use lockgate_cluster_state::Address;
use lockgate_common::limits;
use lockgate_log::header::BatchHeader;
use lockgate_log::{Acks, LogError};
use lockgate_services::Services;
use lockgate_services::cluster::{ClusterServices, LeaderLocation};
use lockgate_services::peers::{PeerApi, PeerFailure};
use tokio::time::{Instant, sleep};

pub(crate) use self::leader::ForwardedWrites;
use super::append::refuse;
use super::{PendingProduce, ProduceProgress, produce};
use crate::RequestContext;

pub(crate) const KAFKAJS_PRODUCE_VERSION: i16 = 7;
/// How long a batch waits for a leader: longer than a failover, and shorter than the 30 s after which KafkaJS gives up a request.
const LEADER_WAIT: Duration = Duration::from_secs(15);
const RETRY_INTERVAL: Duration = Duration::from_millis(25);
/// The rest of a peer's message is for the client's session.
const MAX_FORWARDED_BYTES: usize = limits::PEER_REQUEST_BYTES / 2;
/// A ticket is a UUID.
const TICKET_BYTES: usize = 16;

/// Whether a request looks like one of KafkaJS, which does not name its software. Other clients of this version write -1 for a
/// batch's leader epoch, or for the epoch of a producer that is not idempotent.
pub fn is_from_kafkajs(request: &ProduceRequest, version: i16, software: &str) -> bool {
    if version != KAFKAJS_PRODUCE_VERSION || !software.is_empty() {
        return false;
    }
    first_header(request).is_some_and(|header| header.leader_epoch == 0 && header.producer_epoch >= 0)
}

fn first_header(request: &ProduceRequest) -> Option<BatchHeader> {
    let records = request.topic_data.first()?.partition_data.first()?.records.as_deref()?;
    BatchHeader::parse(records).ok()
}

/// Like [`produce`], for a request [of KafkaJS](is_from_kafkajs).
pub fn produce_or_forward(
    services: &Arc<Services>,
    context: &RequestContext,
    request: ProduceRequest,
) -> ProduceProgress {
    // With acks=0, the client has chosen not to learn of refusals.
    if services.cluster.membership.is_single_broker() || request.acks == 0 {
        return produce(services, context, request);
    }

    let mut context = context.clone();
    context.detach();
    let is_idempotent = first_header(&request).is_some_and(|header| header.producer_id >= 0);
    let forwarder = Forwarder { services: Arc::clone(services), context, request, is_idempotent };
    ProduceProgress::waiting_for(forwarder.append_all())
}

/// The responses for some batches of a request, which are ready when those are durable.
pub(super) type ResponsePart = BoxFuture<'static, Vec<TopicProduceResponse>>;

/// Waits for the parts of a response, and lists each topic once.
pub(super) async fn join_parts(parts: Vec<ResponsePart>) -> Vec<TopicProduceResponse> {
    let mut topics = HashMap::<TopicName, TopicProduceResponse>::new();
    for topic in join_all(parts).await.into_iter().flatten() {
        match topics.get_mut(&topic.name) {
            Some(known_topic) => known_topic.partition_responses.extend(topic.partition_responses),
            None => _ = topics.insert(topic.name.clone(), topic),
        }
    }
    topics.into_values().collect()
}

struct Batch {
    topic: TopicName,
    data: PartitionProduceData,
    /// Its leader does not accept forwarded writes, so the client gets this broker's refusal.
    is_unforwardable: bool,
}

impl Batch {
    /// At least the bytes that it takes in a request.
    fn size(&self) -> usize {
        const FIELD_BYTES: usize = 16;
        FIELD_BYTES + self.topic.len() + self.data.records.as_ref().map_or(0, Bytes::len)
    }
}

struct LeaderRequest {
    leader: Address,
    batches: Vec<Batch>,
    bytes: usize,
}

/// Where batches go at one moment.
#[derive(Default)]
struct Routes {
    here: Vec<Batch>,
    leader_requests: Vec<LeaderRequest>,
    without_leader: Vec<Batch>,
}

impl Routes {
    fn ship(&mut self, leader: Address, batch: Batch) {
        let bytes = batch.size();
        for leader_request in &mut self.leader_requests {
            if leader_request.leader == leader && leader_request.bytes + bytes <= MAX_FORWARDED_BYTES {
                leader_request.bytes += bytes;
                leader_request.batches.push(batch);
                return;
            }
        }
        self.leader_requests.push(LeaderRequest { leader, batches: vec![batch], bytes });
    }
}

/// The result of trying to append some batches at one broker.
struct Attempt {
    /// The batches that have to be tried again.
    retried: Vec<Batch>,
    /// The responses for the other batches.
    part: Option<ResponsePart>,
}

impl Attempt {
    /// `appended` is the response as far as it is known after the append, and `part` has the final one.
    fn new(mut batches: Vec<Batch>, appended: &ProduceResponse, part: ResponsePart) -> Self {
        let mut retried = HashSet::new();
        for topic in &appended.responses {
            for partition in topic.partition_responses.iter().filter(|partition| is_retried(partition.error_code)) {
                retried.insert((topic.name.clone(), partition.index));
            }
        }
        batches.retain(|batch| retried.contains(&(batch.topic.clone(), batch.data.index)));

        let part = async move {
            let mut topics = part.await;
            for TopicProduceResponse { name, partition_responses, .. } in &mut topics {
                partition_responses.retain(|partition| !retried.contains(&(name.clone(), partition.index)));
            }
            topics
        };
        Self { retried: batches, part: Some(Box::pin(part)) }
    }

    fn failed(batches: Vec<Batch>) -> Self {
        Self { retried: batches, part: None }
    }
}

/// Whether an error only says that the partition, or the coordinator of the transaction, is changing its broker.
fn is_retried(code: i16) -> bool {
    code == ResponseError::NotLeaderOrFollower.code() || code == ResponseError::NotEnoughReplicas.code()
}

struct Forwarder {
    services: Arc<Services>,
    context: RequestContext,
    request: ProduceRequest,
    is_idempotent: bool,
}

impl Forwarder {
    async fn append_all(mut self) -> PendingProduce {
        let client_timeout = Duration::from_millis(self.request.timeout_ms.max(0) as u64);
        let deadline = Instant::now() + client_timeout.min(LEADER_WAIT);
        let mut batches = self.take_batches();
        let mut parts = Vec::new();

        loop {
            let Routes { here, leader_requests, without_leader } = self.route(batches);
            batches = without_leader;
            let shipping = join_all(leader_requests.into_iter().map(|leader_request| self.ship(leader_request)));
            let (own_attempt, attempts) = tokio::join!(self.append_here(here), shipping);
            for Attempt { retried, part } in attempts.into_iter().chain([own_attempt]) {
                batches.extend(retried);
                parts.extend(part);
            }

            if batches.is_empty() {
                break;
            }
            if Instant::now() >= deadline {
                // These get the answer that any other client would get.
                let last_attempt = produce(&self.services, &self.context, self.request_with(&batches));
                parts.extend(last_attempt.appended().await.map(PendingProduce::into_part));
                break;
            }
            sleep(RETRY_INTERVAL).await;
        }

        let response = ProduceResponse::default();
        PendingProduce { response, undurable: Vec::new(), parts, acks: Acks::All, deadline, _sample: None }
    }

    fn take_batches(&mut self) -> Vec<Batch> {
        let mut batches = Vec::new();
        for topic in std::mem::take(&mut self.request.topic_data) {
            for data in topic.partition_data {
                batches.push(Batch { topic: topic.name.clone(), data, is_unforwardable: false });
            }
        }
        batches
    }

    /// The client's request with only these batches.
    fn request_with(&self, batches: &[Batch]) -> ProduceRequest {
        let mut request = self.request.clone();
        for run in batches.chunk_by(|batch, next| batch.topic == next.topic) {
            let partitions = run.iter().map(|batch| batch.data.clone()).collect();
            let topic = TopicProduceData::default().with_name(run[0].topic.clone()).with_partition_data(partitions);
            request.topic_data.push(topic);
        }
        request
    }

    fn route(&self, batches: Vec<Batch>) -> Routes {
        let access = self.services.access(&self.context.session);
        let mut routes = Routes::default();
        for batch in batches {
            match self.destination(&access, &batch) {
                LeaderLocation::ThisBroker => routes.here.push(batch),
                LeaderLocation::Peer(leader) => routes.ship(leader, batch),
                LeaderLocation::Unavailable => routes.without_leader.push(batch),
            }
        }
        routes
    }

    /// The broker that has to answer for a batch. That is this one also if the batch can only be refused.
    fn destination(&self, access: &Access, batch: &Batch) -> LeaderLocation {
        let cluster = &self.services.cluster;
        let Some(topic) = access.image().topic(&batch.topic) else { return LeaderLocation::ThisBroker };
        let is_elsewhere = matches!(cluster.partition(topic, batch.data.index), Err(LogError::NotLeader));
        if !is_elsewhere
            || must_be_appended_here(batch)
            || !access.allows_unaudited(Operation::Write, ResourceType::Topic, topic.name.as_str())
        {
            return LeaderLocation::ThisBroker;
        }

        match cluster.leader_location(topic, batch.data.index) {
            // The partition is not open here yet.
            LeaderLocation::ThisBroker => LeaderLocation::Unavailable,
            location => location,
        }
    }

    async fn append_here(&self, batches: Vec<Batch>) -> Attempt {
        if batches.is_empty() {
            return Attempt::failed(batches);
        }

        let progress = produce(&self.services, &self.context, self.request_with(&batches));
        let Some(pending) = progress.appended().await else { return Attempt::failed(batches) };
        let mut appended = pending.response.clone();
        // Waiting does not help a batch that cannot be passed on, so its error is final.
        for batch in batches.iter().filter(|batch| must_be_appended_here(batch)) {
            for topic in appended.responses.iter_mut().filter(|topic| topic.name == batch.topic) {
                topic.partition_responses.retain(|partition| partition.index != batch.data.index);
            }
        }
        Attempt::new(batches, &appended, pending.into_part())
    }

    async fn ship(&self, leader_request: LeaderRequest) -> Attempt {
        let LeaderRequest { leader, mut batches, .. } = leader_request;
        let request = self.request_with(&batches);
        let (ticket, appended) = match self.append_at(&leader, &request).await {
            Ok(answer) => answer,
            // The leader may have appended them. Repeating them is what the client would do.
            Err(PeerFailure::NoResponse(_)) => return Attempt::failed(batches),
            Err(error) => {
                tracing::debug!(%leader, %error, "forwarded write refused");
                for batch in &mut batches {
                    batch.is_unforwardable = true;
                }
                return Attempt::failed(batches);
            }
        };

        // The response for the case that the leader is lost before the batches are durable.
        let unknown: Vec<_> =
            request.topic_data.iter().map(|topic| refuse(topic, ResponseError::RequestTimedOut)).collect();
        let services = Arc::clone(&self.services);
        let context = self.context.clone();
        let is_idempotent = self.is_idempotent;
        let part = async move {
            let Some(mut response) = await_durable(&services.cluster, &context, leader, ticket).await else {
                return unknown;
            };
            if services.stopping.is_cancelled() && !is_idempotent {
                send_client_away(&mut response);
            }
            response.responses
        };
        Attempt::new(batches, &appended, Box::pin(part))
    }

    /// Returns the ticket, and the response as far as it is known after the append.
    async fn append_at(
        &self,
        leader: &Address,
        request: &ProduceRequest,
    ) -> Result<(Bytes, ProduceResponse), PeerFailure> {
        let body = encode(request).map_err(PeerFailure::Refused)?;
        let cluster = &self.services.cluster;
        let mut answer =
            cluster.send_to_peer(leader.clone(), &self.context.session, PeerApi::ForwardedWrite, body).await?;

        let ticket = answer.split_to(TICKET_BYTES.min(answer.len()));
        let appended = ProduceResponse::decode(&mut answer, KAFKAJS_PRODUCE_VERSION)
            .map_err(|error| PeerFailure::Refused(error.to_string()))?;
        Ok((ticket, appended))
    }
}

fn must_be_appended_here(batch: &Batch) -> bool {
    batch.is_unforwardable || batch.size() > MAX_FORWARDED_BYTES
}

/// The leader's final response; `None` if the leader is lost.
async fn await_durable(
    cluster: &ClusterServices,
    context: &RequestContext,
    leader: Address,
    ticket: Bytes,
) -> Option<ProduceResponse> {
    loop {
        let query = cluster.send_to_peer(leader.clone(), &context.session, PeerApi::ForwardedOutcome, ticket.clone());
        let mut answer = query.await.ok()?;
        // An empty answer asks to wait longer.
        if !answer.is_empty() {
            return ProduceResponse::decode(&mut answer, KAFKAJS_PRODUCE_VERSION).ok();
        }
    }
}

/// Reports durable batches as refused, because only an error makes KafkaJS look for the new leaders before this broker closes
/// its connection, with further requests on their way. Its retry may repeat these records, but cannot lose them.
///
/// An idempotent producer must not get this error: if it skipped the retry, its next batch would have the same sequence
/// numbers, and count as a duplicate.
fn send_client_away(response: &mut ProduceResponse) {
    for partition in response.responses.iter_mut().flat_map(|topic| &mut topic.partition_responses) {
        if partition.error_code == 0 {
            partition.error_code = ResponseError::NotLeaderOrFollower.code();
            partition.base_offset = -1;
        }
    }
}

fn encode(message: &impl Encodable) -> Result<Bytes, String> {
    let mut bytes = BytesMut::new();
    message.encode(&mut bytes, KAFKAJS_PRODUCE_VERSION).map_err(|error| error.to_string())?;
    Ok(bytes.freeze())
}
