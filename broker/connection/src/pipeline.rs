//! Starts requests in the order in which they came, and sends their responses in the same order.
//!
//! A request runs beside earlier ones as far as its [`Pipelining`] class allows. Otherwise it is *held* until all of
//! them are answered, as in Kafka. No request starts while one is held, while a produce request is still appending its
//! records, or while the connection is muted.
//!
//! For example, a client sends two Produce requests and a CreateTopics. The second Produce starts as soon as the first
//! has appended its records. CreateTopics is held until both are answered.

use std::collections::VecDeque;
use std::future::{poll_fn, ready};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use lockgate_cluster_state::view::ConfirmedLeases;
use lockgate_common::limits;
use lockgate_handlers::{RequestContext, ThrottledResponse};
use lockgate_monitoring::metrics::RequestOutcome;
use lockgate_protocol::api::ApiKey;
use lockgate_protocol::api::{Handler, Pipelining};
use lockgate_protocol::{EncodedRequest, EncodedResponse, ProtocolError};
use lockgate_services::clients::activity::Count;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::authentication::{AuthenticationResponse, respond_after_authentication};
use super::deadlines::AUTHENTICATION_TIMEOUT;
use super::frames::RequestFrame;
use super::memory_budget::MemoryShare;
use super::processing::{ResponseFuture, process_in_order, process_request};
use super::produce::{ProduceTask, start_produce};
use super::sending::send_response;
use super::{CloseReason, Connection, Transport};

/// Responses are sent together up to this size.
const MAX_JOINED_BYTES: usize = 16 << 10;

enum StartProgress {
    /// The attempt has made progress, so another one may succeed at once.
    Continue,
    /// No request can start until more bytes arrive, an earlier request advances, or the connection is unmuted.
    Blocked,
}

pub(super) struct Appending {
    appended: oneshot::Receiver<()>,
    /// The request's share of the memory budget, which is held until then.
    _memory: Option<MemoryShare>,
}

pub(super) struct HeldRequest {
    request: EncodedRequest,
    memory: Option<MemoryShare>,
}

pub(super) struct PendingResponse {
    future: ResponseFuture,
    /// The result of `future`, until all earlier responses are sent.
    ready: Option<Result<ThrottledResponse, ProtocolError>>,
    api: ApiKey,
    has_memory_share: bool,
    /// Whether the request's class is [`Pipelining::Read`]. Its `future` is polled only when all earlier responses are
    /// ready, and the large ones among them are sent.
    is_read: bool,
    started: Instant,
}

impl PendingResponse {
    fn new(api: ApiKey, future: ResponseFuture) -> Self {
        Self { future, ready: None, api, has_memory_share: false, is_read: false, started: Instant::now() }
    }

    fn is_ready_and_small(&self) -> bool {
        matches!(&self.ready, Some(Ok(reply)) if reply.response.len() < MAX_JOINED_BYTES)
    }

    fn take_if_small(&mut self) -> Option<ThrottledResponse> {
        if !self.is_ready_and_small() {
            return None;
        }
        self.ready.take().and_then(Result::ok)
    }
}

impl<T: Transport> Connection<T> {
    pub(super) async fn start_requests(&mut self) -> Result<(), CloseReason> {
        loop {
            match self.start_next_request().await? {
                // The timer does not fire while a client keeps this loop busy.
                StartProgress::Continue => self.check_authentication_deadline()?,
                StartProgress::Blocked => return Ok(()),
            }
        }
    }

    /// Takes the first of these that is there: the held request, the refusal of an oversized one, or a new frame.
    async fn start_next_request(&mut self) -> Result<StartProgress, CloseReason> {
        if self.muted_until.is_some() || self.appending.is_some() || self.authentication.is_revoked() {
            return Ok(StartProgress::Blocked);
        }

        if self.held.is_some() {
            return self.start_held_request().await;
        }
        if self.pending.len() >= limits::PIPELINED_REQUESTS {
            return Ok(StartProgress::Blocked);
        }
        if self.is_oversized_response_due() {
            self.push_oversized_response();
            return Ok(StartProgress::Continue);
        }
        self.start_next_frame().await
    }

    async fn start_next_frame(&mut self) -> Result<StartProgress, CloseReason> {
        let Some(frame) = self.next_frame()? else {
            self.update_frame_start();
            // `next_frame` may just have discarded a whole oversized frame, which the next attempt has to answer.
            if self.is_oversized_response_due() {
                return Ok(StartProgress::Continue);
            }
            return Ok(StartProgress::Blocked);
        };

        self.partial_frame_since = None;
        self.last_activity = Instant::now();
        if self.authentication.is_in_progress() {
            self.authenticate(frame).await?
        } else {
            self.start_or_hold(frame).await?
        }
        Ok(StartProgress::Continue)
    }

    async fn start_held_request(&mut self) -> Result<StartProgress, CloseReason> {
        if !self.pending.is_empty() {
            return Ok(StartProgress::Blocked);
        }

        let Some(HeldRequest { request, memory }) = self.held.take() else { return Ok(StartProgress::Blocked) };
        self.start_request(request, memory).await?;
        Ok(StartProgress::Continue)
    }

    /// Whether a produce request was too large, and all its bytes are discarded, so that it can be answered.
    fn is_oversized_response_due(&self) -> bool {
        self.oversized_response.is_some() && !self.frames.is_discarding()
    }

    fn push_oversized_response(&mut self) {
        let Some(response) = self.oversized_response.take() else { return };
        self.push_ready(ApiKey::Produce, Ok(response));
    }

    fn update_frame_start(&mut self) {
        if !self.frames.has_partial_frame() {
            self.partial_frame_since = None;
        } else if self.partial_frame_since.is_none() {
            self.partial_frame_since = Some(Instant::now());
        }
    }

    /// Adds the response to a request that needs no processing. Later requests are held until it is sent.
    fn push_ready(&mut self, api: ApiKey, response: Result<ThrottledResponse, ProtocolError>) {
        self.last_started_class = Pipelining::Sequential;
        self.pending.push_back(PendingResponse::new(api, Box::pin(ready(response))));
    }

    /// Handles a frame of the authentication. No other response is pending then.
    async fn authenticate(&mut self, frame: RequestFrame) -> Result<(), CloseReason> {
        // The last frame ends the exchange and clears its deadline, which still applies to sending the response.
        let deadline = self.authentication.deadline();
        // The request's header names the client. A bare SASL token has no header.
        if let Ok(request) = EncodedRequest::parse(frame.bytes.clone()) {
            self.identify(&request);
        }

        let response = self.authentication.handle_frame(frame.bytes, &self.info, &self.services).await?;
        self.count_for_principal()?;
        self.send_authentication_response(response, deadline).await
    }

    /// Sends a response, and then fails if the authentication has failed. Without a `deadline`, sending may take the
    /// whole time that is allowed for an authentication.
    async fn send_authentication_response(
        &mut self,
        response: AuthenticationResponse,
        deadline: Option<Instant>,
    ) -> Result<(), CloseReason> {
        let AuthenticationResponse { response, failed } = response;
        let now = Instant::now();
        let deadline = deadline.unwrap_or(now + Duration::from_secs(limits::AUTHENTICATION_SECONDS));

        match timeout_at(deadline, self.send(response, now)).await {
            Ok(send_result) => send_result?,
            Err(_) => return Err(CloseReason::Timeout(AUTHENTICATION_TIMEOUT)),
        }
        if failed { Err(CloseReason::Authentication) } else { Ok(()) }
    }

    /// Parses a frame, and starts its request, or holds it if it may not run beside the pending ones.
    async fn start_or_hold(&mut self, frame: RequestFrame) -> Result<(), CloseReason> {
        let size = frame.bytes.len();
        let request = match EncodedRequest::parse(frame.bytes).and_then(|request| self.check_session(request)) {
            Ok(request) => request,
            // The error closes the connection when all earlier responses are sent. The API key only labels the metric.
            Err(error) => {
                self.push_ready(ApiKey::ApiVersions, Err(error));
                return Ok(());
            }
        };

        self.identify(&request);
        self.activity.count_request(request.api.key, size);
        let has_memory_share = frame.memory.is_some();
        if self.may_start(&request, has_memory_share) {
            self.start_request(request, frame.memory).await
        } else {
            self.held = Some(HeldRequest { request, memory: frame.memory });
            Ok(())
        }
    }

    /// Whether a request may start now, beside those that are still pending.
    fn may_start(&self, request: &EncodedRequest, has_memory_share: bool) -> bool {
        if self.pending.is_empty() {
            return true;
        }

        let pipelining = request.api.pipelining;

        let may_run_together = pipelining.overlaps(self.last_started_class);
        // A connection runs only one large request at a time, so that pipelining does not use more memory.
        let is_second_large = has_memory_share && self.pending.iter().any(|pending| pending.has_memory_share);
        // A commit or heartbeat could change the answer to an earlier OffsetFetch.
        let overtakes_offset_fetch =
            pipelining == Pipelining::Member && self.pending.iter().any(|pending| pending.api == ApiKey::OffsetFetch);
        may_run_together && !is_second_large && !overtakes_offset_fetch
    }

    /// Refuses everything but reauthentication when the session has expired.
    fn check_session(&self, request: EncodedRequest) -> Result<EncodedRequest, ProtocolError> {
        let api = request.api.key;
        if api == ApiKey::SaslHandshake || !self.authentication.has_expired() {
            return Ok(request);
        }

        self.services.metrics.expired_sessions.inc();
        let user = self.authentication.session().map(|session| session.principal.name());
        let reason = "the session has ended and the client did not authenticate again";
        let audit = self.services.clients.authorizer.audit();
        audit.log_authentication_failure(user, self.info.host, &self.info.listener, reason);
        Err(ProtocolError::SessionExpired(api))
    }

    /// The context for the request's handler. Returns `None` before authentication.
    pub(super) fn request_context(&self, request: &EncodedRequest) -> Option<RequestContext> {
        Some(RequestContext {
            version: request.version,
            client_id: request.client_id.clone(),
            session: Arc::clone(self.authentication.session()?),
            connection: self.id,
            activity: Arc::clone(&self.activity),
            listener: Arc::clone(&self.info.listener),
            advertised: self.info.advertised.clone(),
            leases: ConfirmedLeases::NONE,
        })
    }

    /// Hands a request to its handler, and queues the pending response. Only SaslHandshake is answered at once.
    async fn start_request(&mut self, request: EncodedRequest, memory: Option<MemoryShare>) -> Result<(), CloseReason> {
        let api = request.api;
        if api.key == ApiKey::SaslHandshake {
            let response = self.authentication.reauthenticate(&request, &self.info, &self.services)?;
            let no_deadline = None;
            return self.send_authentication_response(response, no_deadline).await;
        }

        // There is always a context here, because frames before the login go to `authenticate`.
        let Some(context) = self.request_context(&request) else { return Ok(()) };
        self.last_started_class = api.pipelining;
        self.check_server_name(api, &context);
        self.stalled_transaction.observe(&self.services, &request);

        let pending_response = match api.handler {
            Handler::Produce => self.start_produce_request(&context, request, memory),
            Handler::Authentication => {
                let response = respond_after_authentication(&request, &self.services).map(ThrottledResponse::from);
                PendingResponse::new(api.key, Box::pin(ready(response)))
            }
            Handler::Fetch | Handler::ShareFetch | Handler::Service => self.start_handler(context, request, memory),
        };
        self.pending.push_back(pending_response);
        Ok(())
    }

    fn start_produce_request(
        &mut self,
        context: &RequestContext,
        request: EncodedRequest,
        memory: Option<MemoryShare>,
    ) -> PendingResponse {
        let api = request.api;
        let ProduceTask { response, throttle_ms, appended, is_kafkajs } =
            start_produce(&self.services, context, request, &self.client.software);
        self.is_kafkajs_producer |= is_kafkajs;

        // The connection is muted before the response is ready, so that requests pipelined behind this one do not
        // exceed the quota, too.
        self.mute(throttle_ms);
        // If the records are appended already, nothing blocks the next request, and the memory is released here.
        self.appending = appended.map(|appended| Appending { appended, _memory: memory });
        PendingResponse::new(api.key, response)
    }

    fn start_handler(
        &self,
        context: RequestContext,
        request: EncodedRequest,
        memory: Option<MemoryShare>,
    ) -> PendingResponse {
        let api = request.api;
        let has_memory_share = memory.is_some();
        let is_read = api.pipelining == Pipelining::Read;

        let changes_group = matches!(api.pipelining, Pipelining::Rebalance | Pipelining::Member);
        let response = if changes_group {
            let order = Arc::clone(&self.group_order);
            process_in_order(Arc::clone(&self.services), order, context, request, memory)
        } else {
            process_request(&self.services, context, request, memory)
        };
        PendingResponse { has_memory_share, is_read, ..PendingResponse::new(api.key, response) }
    }

    /// Sends the first pending response, together with small ones behind it that are ready, too: one flush often
    /// completes several requests.
    pub(super) async fn finish_request(
        &mut self,
        response: Result<ThrottledResponse, ProtocolError>,
    ) -> Result<(), CloseReason> {
        let now = Instant::now();
        self.last_activity = now;
        let outcome = if response.is_ok() { RequestOutcome::Answered } else { RequestOutcome::Failed };
        self.remove_first(outcome, now);
        let ThrottledResponse { response, throttle_ms } = self.join_ready_responses(response?, now);

        // A produce request with acks=0 has an empty response.
        if !response.is_empty() {
            self.send(response, now).await?;
        }
        // The connection is muted only after the response, which tells the client the throttle time (KIP-219).
        self.mute(throttle_ms);
        Ok(())
    }

    /// Appends the small responses that are ready at the front of the queue to `first`, and removes them from the queue.
    fn join_ready_responses(&mut self, first: ThrottledResponse, now: Instant) -> ThrottledResponse {
        let ThrottledResponse { mut response, mut throttle_ms } = first;

        // Joining ends at a response with a throttle time, because the connection has to be muted right after it.
        while throttle_ms == 0 && response.len() < MAX_JOINED_BYTES {
            let Some(next) = self.pending.front_mut().and_then(PendingResponse::take_if_small) else { break };
            self.remove_first(RequestOutcome::Answered, now);
            response.parts.extend(next.response.parts);
            throttle_ms = next.throttle_ms;
        }
        ThrottledResponse { response, throttle_ms }
    }

    fn remove_first(&mut self, outcome: RequestOutcome, now: Instant) {
        if let Some(finished) = self.pending.pop_front() {
            self.services.metrics.record_request(finished.api as i16, outcome, now - finished.started);
        }
    }

    async fn send(&mut self, response: EncodedResponse, now: Instant) -> Result<(), CloseReason> {
        let size = response.len();
        self.traffic.sent.inc_by(size as u64);
        self.activity.add(Count::Sent, size);

        let logs = &self.services.cluster.logs;
        let is_store_short = || logs.is_short_of_load_memory();
        send_response(&mut self.transport, response.parts.into(), now, &self.memory.responses, is_store_short).await
    }
}

/// Waits until the records of a produce request are appended, and then clears `appending`. Cancel safe.
pub(super) async fn appended(appending: &mut Option<Appending>) {
    if let Some(Appending { appended, .. }) = appending {
        // The sender signals by being dropped, so the result is always an error.
        _ = appended.await;
    }
    *appending = None;
}

/// Polls the pending responses, and returns the result of the first one when it is ready. Its entry stays in the queue
/// until [`Connection::finish_request`]. Cancel safe.
pub(super) async fn next_response(pending: &mut VecDeque<PendingResponse>) -> Result<ThrottledResponse, ProtocolError> {
    poll_fn(|context| {
        poll_responses(pending, context);

        let first_result = pending.front_mut().and_then(|first| first.ready.take());
        match first_result {
            Some(response) => Poll::Ready(response),
            None => Poll::Pending,
        }
    })
    .await
}

/// Polls the responses that are not ready yet, and stores their results. So later requests make progress while their
/// responses wait for their turn.
fn poll_responses(responses: &mut VecDeque<PendingResponse>, context: &mut Context<'_>) {
    // A read waits for earlier requests, so that it does not show an older state than their responses. It also waits until large
    // responses are sent, so that a client that does not read has the records of only one fetch in memory.
    let mut must_reads_wait = false;
    for response in responses {
        let must_wait = response.is_read && must_reads_wait;
        if response.ready.is_none()
            && !must_wait
            && let Poll::Ready(result) = response.future.as_mut().poll(context)
        {
            response.ready = Some(result);
        }
        must_reads_wait = must_reads_wait || !response.is_ready_and_small();
    }
}

#[cfg(test)]
mod tests {
    use lockgate_log::store::ByteSource;

    use super::*;

    fn fetch(bytes: usize) -> PendingResponse {
        let response = EncodedResponse { parts: vec![ByteSource::Memory(vec![0; bytes].into())] };
        let future = Box::pin(ready(Ok(ThrottledResponse::from(response))));
        PendingResponse { is_read: true, ..PendingResponse::new(ApiKey::Fetch, future) }
    }

    #[tokio::test]
    async fn pipelined_fetch_reads_nothing_before_a_large_response_is_sent() {
        let mut pending = VecDeque::from([10, 10, MAX_JOINED_BYTES, 10].map(fetch));
        next_response(&mut pending).await.expect("a response");
        pending.pop_front();

        let are_ready: Vec<_> = pending.iter().map(|response| response.ready.is_some()).collect();
        assert_eq!(are_ready, [true, true, false]);
    }
}
