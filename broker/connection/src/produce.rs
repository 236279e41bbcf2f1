//! Starts produce requests, and charges them to the quotas of their clients.
//!
//! A produce request has two phases. First its records are appended to the log, which the connection's next request has
//! to wait for. Then they become durable, while later requests already run.

use std::sync::Arc;

use futures_util::future::join;
use kafka_protocol::messages::ProduceRequest;
use lockgate_auth::quota::ClientQuotas;
use lockgate_catalog::quota::QuotaKey;
use lockgate_handlers::{
    Cost, ProduceProgress, RequestContext, ThrottledResponse, is_from_kafkajs, produce, produce_or_forward,
};
use lockgate_protocol::{EncodedRequest, EncodedResponse, ProtocolError, encode};
use lockgate_services::Services;
use tokio::sync::oneshot;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument;

use super::processing::{ResponseFuture, joined, milliseconds};

/// A started produce request. Its records are appended already, unless `appended` is set.
pub(super) struct ProduceTask {
    /// Ready when the records are as durable as the client's acks demand.
    pub(super) response: ResponseFuture,
    pub(super) throttle_ms: i32,
    /// Set if the records are appended later, and ready when they are. The next request has to wait for that.
    pub(super) appended: Option<oneshot::Receiver<()>>,
    pub(super) is_kafkajs: bool,
}

impl ProduceTask {
    fn failed(error: ProtocolError) -> Self {
        Self { response: Box::pin(async { Err(error) }), throttle_ms: 0, appended: None, is_kafkajs: false }
    }
}

/// Starts a produce request, and charges it to the client's quotas. Unless it has to wait, its records are appended
/// before this returns, so that batches keep the order of their requests.
pub(super) fn start_produce(
    services: &Arc<Services>,
    context: &RequestContext,
    request: EncodedRequest,
    client_software: &str,
) -> ProduceTask {
    match Cost::of(&request) {
        Cost::Inline => append_and_charge(services, context, request, client_software),
        Cost::Work { bytes } => {
            start_produce_as_work(Arc::clone(services), context.clone(), request, client_software.to_owned(), bytes)
        }
    }
}

/// Starts a produce request with very many partitions in a task, which first waits for `bytes` of memory.
fn start_produce_as_work(
    services: Arc<Services>,
    context: RequestContext,
    request: EncodedRequest,
    client_software: String,
    bytes: usize,
) -> ProduceTask {
    let (append_sender, appended) = oneshot::channel();
    let task = async move {
        let work = &services.clients.work;
        let reservation = work.reserve(&context.session.principal, bytes).await;
        let answer = async {
            let ProduceTask { response, throttle_ms, appended, .. } =
                append_and_charge(&services, &context, request, &client_software);
            let signal_append = async {
                if let Some(appended) = appended {
                    _ = appended.await;
                }
                drop(append_sender);
            };
            let (response, ()) = join(response, signal_append).await;
            response.map(|reply| ThrottledResponse { throttle_ms, ..reply })
        };
        work.run(reservation.size(), answer).await
    };

    let response = Box::pin(joined(AbortOnDropHandle::new(tokio::spawn(task.in_current_span()))));
    ProduceTask { response, throttle_ms: 0, appended: Some(appended), is_kafkajs: false }
}

fn append_and_charge(
    services: &Arc<Services>,
    context: &RequestContext,
    request: EncodedRequest,
    client_software: &str,
) -> ProduceTask {
    let version = request.version;
    let correlation_id = request.correlation_id;
    let size = request.body.len();
    let has_time_quota = services.clients.quotas.is_set(QuotaKey::RequestPercentage);
    let timed_since = if has_time_quota { Some(Instant::now()) } else { None };

    let produce_request = match request.decode::<ProduceRequest>() {
        Ok(produce_request) => produce_request,
        Err(error) => return ProduceTask::failed(error),
    };
    drop(request);

    let is_kafkajs = is_from_kafkajs(&produce_request, version, client_software);
    let progress = if is_kafkajs {
        produce_or_forward(services, context, produce_request)
    } else {
        produce(services, context, produce_request)
    };
    // With acks=0, closing the connection is the only way to tell the client of an error.
    if let ProduceProgress::Appended(appended_request) = &progress
        && appended_request.failed_without_response()
    {
        return ProduceTask::failed(ProtocolError::Unacknowledged);
    }

    let throttle_ms = charge_produce(&services.clients.quotas, context, size, timed_since);

    let (append_sender, appended) = match &progress {
        ProduceProgress::Appended(_) => (None, None),
        ProduceProgress::Waiting(_) => {
            let (sender, receiver) = oneshot::channel();
            (Some(sender), Some(receiver))
        }
    };
    let response = Box::pin(finish_produce(progress, append_sender, throttle_ms, version, correlation_id));
    ProduceTask { response, throttle_ms, appended, is_kafkajs }
}

/// Charges the bytes of a produce request, and its time if that is measured. Returns the longer throttle time (ms).
fn charge_produce(quotas: &ClientQuotas, context: &RequestContext, size: usize, timed_since: Option<Instant>) -> i32 {
    let bytes_throttle_ms = quotas.charge(QuotaKey::ProducerByteRate, context.client(), size as f64);
    let time_throttle_ms = match timed_since {
        Some(started_at) => {
            quotas.charge(QuotaKey::RequestPercentage, context.client(), milliseconds(started_at.elapsed()))
        }
        None => 0,
    };
    bytes_throttle_ms.max(time_throttle_ms)
}

/// Waits for the response to a started produce request. Dropping `append_sender` signals that the records are appended.
async fn finish_produce(
    progress: ProduceProgress,
    append_sender: Option<oneshot::Sender<()>>,
    throttle_ms: i32,
    version: i16,
    correlation_id: i32,
) -> Result<ThrottledResponse, ProtocolError> {
    let mut appended_request = progress.appended().await.ok_or(ProtocolError::Unacknowledged)?;
    if appended_request.failed_without_response() {
        return Err(ProtocolError::Unacknowledged);
    }
    drop(append_sender);

    appended_request.set_throttle_time(throttle_ms);
    let response = match appended_request.response().await {
        Some(response) => encode(&response, version, correlation_id)?,
        // A request with acks=0 gets no response.
        None => EncodedResponse::default(),
    };
    // The connection was muted when the request started, so the response does not mute it again.
    Ok(ThrottledResponse { response, throttle_ms: 0 })
}
