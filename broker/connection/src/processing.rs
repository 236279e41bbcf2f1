//! Processes requests within the client's quotas. The connection polls the futures of their responses.
//!
//! An expensive request gets a task of its own. The connection's task may be blocked by a client that does not read, and other
//! clients' requests would then wait behind this one for memory and threads.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join};
use lockgate_catalog::quota::QuotaKey;
use lockgate_handlers::{Admission, Cost, RequestContext, ThrottledResponse, dispatch};
use lockgate_protocol::api::OnDisconnect;
use lockgate_protocol::throttle::set_throttle_time;
use lockgate_protocol::{EncodedRequest, ProtocolError};
use lockgate_services::Services;
use tokio::sync::Mutex;
use tokio::task::JoinError;
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument;

use super::measured_future::MeasuredFuture;
use super::memory_budget::MemoryShare;

pub(super) type ResponseFuture = BoxFuture<'static, Result<ThrottledResponse, ProtocolError>>;

/// Processes a request that needs no order among those of its connection.
pub(super) fn process_request(
    services: &Arc<Services>,
    context: RequestContext,
    request: EncodedRequest,
    memory: Option<MemoryShare>,
) -> ResponseFuture {
    let admission = Admission { cost: Cost::of(&request), memory_permit: memory, order: None };
    process(services, context, request, admission)
}

/// Processes a request, in a task of its own if it is expensive or has to be finished after the client disconnects.
fn process(
    services: &Arc<Services>,
    context: RequestContext,
    request: EncodedRequest,
    admission: Admission<MemoryShare>,
) -> ResponseFuture {
    let on_disconnect = request.api.on_disconnect;
    let cost = admission.cost;
    let response = process_within_quota(Arc::clone(services), context, request, admission);
    match on_disconnect {
        OnDisconnect::Cancel if cost == Cost::Inline => Box::pin(response),
        OnDisconnect::Cancel => {
            let response = Box::pin(response);
            // The task begins with the first poll, because a read has to wait for earlier requests.
            Box::pin(async move { joined(AbortOnDropHandle::new(tokio::spawn(response.in_current_span()))).await })
        }
        OnDisconnect::Finish => Box::pin(joined(services.admin.running_changes.spawn(response))),
    }
}

pub(super) async fn joined(
    task: impl Future<Output = Result<Result<ThrottledResponse, ProtocolError>, JoinError>>,
) -> Result<ThrottledResponse, ProtocolError> {
    match task.await {
        Ok(result) => result,
        Err(error) => Err(ProtocolError::Interrupted(error.to_string())),
    }
}

/// Processes a request that changes a group. The lock `order` makes such requests of one connection reach the
/// coordinator in their order.
pub(super) fn process_in_order(
    services: Arc<Services>,
    order: Arc<Mutex<()>>,
    mut context: RequestContext,
    request: EncodedRequest,
    memory: Option<MemoryShare>,
) -> ResponseFuture {
    Box::pin(async move {
        // A coordinator answers only under its lease. Confirming the leases may have to wait, and meanwhile the lock
        // keeps later requests from overtaking this one.
        let (order_guard, leases) = join(order.lock_owned(), services.cluster.confirm_leases()).await;
        context.leases = leases;

        // A cancellable handler needs the lock only until it has reached the coordinator. Other handlers take several steps, and
        // could still be overtaken. Their requests keep the lock until they are answered.
        let mut order_guard = Some(order_guard);
        let order = if request.api.on_disconnect == OnDisconnect::Cancel { order_guard.take() } else { None };
        let admission = Admission { cost: Cost::of(&request), memory_permit: memory, order };
        process(&services, context, request, admission).await
    })
}

/// Answers a request, and charges its processor time if there is a quota for it.
async fn process_within_quota(
    services: Arc<Services>,
    context: RequestContext,
    request: EncodedRequest,
    admission: Admission<MemoryShare>,
) -> Result<ThrottledResponse, ProtocolError> {
    const QUOTA_KEY: QuotaKey = QuotaKey::RequestPercentage;
    if !services.clients.quotas.is_set(QUOTA_KEY) {
        return dispatch(services, context, request, admission).await;
    }

    let api = request.api;
    let version = request.version;
    // This copy identifies the client afterwards. It is detached, so that it does not keep the request's frame in
    // memory.
    let mut client_context = context.clone();
    client_context.detach();

    let (result, cpu_time) = MeasuredFuture::new(dispatch(Arc::clone(&services), context, request, admission)).await;
    let mut reply = result?;

    let throttle_ms = services.clients.quotas.charge(QUOTA_KEY, client_context.client(), milliseconds(cpu_time));
    // The handler may have charged another quota. The longer throttle time applies.
    if throttle_ms > reply.throttle_ms {
        set_throttle_time(api, version, &mut reply.response, throttle_ms);
        reply.throttle_ms = throttle_ms;
    }
    Ok(reply)
}

pub(super) fn milliseconds(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1000.0
}
