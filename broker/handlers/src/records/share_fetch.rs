//! ShareFetch: applies the request's acknowledgements, and then acquires records.
//!
//! A request with [`INITIAL_EPOCH`] opens a session, and one with [`FINAL_EPOCH`] closes it.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::ShareFetchRequest;
use lockgate_auth::quota::ClientQuotas;
use lockgate_auth::{Access, AuthorizedRequest, authorize};
use lockgate_catalog::quota::QuotaKey;
use lockgate_common::limits::{FETCH_BYTES, FETCH_WAIT_MS};
use lockgate_log::limits::STORED_RECORDS_WAIT;
use lockgate_log::store::PartitionId;
use lockgate_protocol::share_fetch::ShareFetchResponse;
use lockgate_services::Services;
use lockgate_services::clients::zones;
use lockgate_services::usage::Direction;
use lockgate_share_groups::leader::{
    Applied, Broker, FINAL_EPOCH, FetchLimits, INITIAL_EPOCH, Outcomes, SessionChange, SessionKey, ShareError,
    ShareFetch, ShareSession, acknowledge,
};
use lockgate_share_groups::state::AcquireMode;
use tokio::time::{Instant, sleep_until};

use super::share_acknowledge::{acknowledgements_of, confirm};
use super::share_response::fetch_response;
use crate::RequestContext;

const QUOTA_KEY: QuotaKey = QuotaKey::ConsumerByteRate;
const RECORD_LIMIT_MODE_CODE: i8 = 1;
/// Unlike Fetch, ShareFetch does not name the client's rack.
const NO_RACK: &str = "";

/// Answers a ShareFetch. `request_memory` keeps the request's bytes reserved, and is dropped before the fetch waits.
pub(crate) async fn share_fetch<F>(
    services: &Arc<Services>,
    context: &RequestContext,
    request: ShareFetchRequest,
    request_memory: F,
) -> ShareFetchResponse {
    let AuthorizedRequest { request, access, .. } = match authorize(request, services.access(&context.session)) {
        Ok(authorized) => authorized,
        Err((error, _)) => return refusal(error.0.into()),
    };

    let limits = limits(&services.clients.quotas, context, &request);
    let broker: Arc<dyn Broker> = services.clone();
    let started_fetch = start(&broker, context, &access, &request);
    drop((request, request_memory));

    let StartedFetch { session, added_partitions, applied_acks } = match started_fetch {
        Ok(started_fetch) => started_fetch,
        Err(error) => {
            // Delay this refusal until the end of the client's wait, because clients would retry in a tight loop.
            if error.code == ResponseError::ShareSessionLimitReached {
                services.stopping.run_until_cancelled(sleep_until(limits.deadline)).await;
            }
            return refusal(error);
        }
    };

    // Store the acknowledgements before acquiring records. Otherwise the new records would be locked during that write, and
    // other members could not get them.
    let mut outcomes = confirm(services, applied_acks).await;

    let wants_records = limits.max_records > 0 && limits.max_bytes > 0;
    if wants_records {
        // A partition that is new in the session is in the response even if it has no records.
        let Outcomes(outcome_by_partition) = &mut outcomes;
        for id in added_partitions {
            outcome_by_partition.entry(id).or_default();
        }

        let is_throttled = || services.clients.quotas.debt_ms(QUOTA_KEY, context.client()) > 0;
        let acquisition =
            ShareFetch::new(&broker, &is_throttled, &access, &context.leases, &session, limits, &mut outcomes);
        // This adds the acquired records to `outcomes`, and waits for them as long as `limits` allow.
        acquisition.run().await;
    }

    metered_response(services, context, &session, outcomes)
}

/// Builds the response, counts its bytes in the traffic statistics, and charges them to the client's quota.
fn metered_response(
    services: &Services,
    context: &RequestContext,
    session: &ShareSession,
    outcomes: Outcomes,
) -> ShareFetchResponse {
    let mut response = fetch_response(outcomes, services, context);
    let bytes = response.records_len();
    for topic in &response.topics {
        let topic_bytes = topic.partitions.iter().map(|partition| partition.records.len() as u64).sum();
        services.traffic_meter().count(&context.session, topic.id, Direction::Fetched, topic_bytes);
    }

    response.acquisition_lock_timeout_ms = session.group.rules().lock_duration_ms();
    response.throttle_time_ms = services.clients.quotas.charge(QUOTA_KEY, context.client(), bytes as f64);

    let client_zone = zones::consumer_zone(services, &context.session, NO_RACK);
    if let Some(traffic) = services.metrics.zone_traffic()
        && let Some(client) = client_zone
    {
        traffic.count_fetched(&client, bytes as u64);
    }
    response
}

fn refusal(error: ShareError) -> ShareFetchResponse {
    ShareFetchResponse { error_code: error.code.code(), error_message: error.message, ..ShareFetchResponse::default() }
}

struct StartedFetch {
    session: Arc<ShareSession>,
    added_partitions: Vec<PartitionId>,
    /// They are not known to be stored yet.
    applied_acks: Applied,
}

/// Opens or continues the request's session, and applies its acknowledgements.
fn start(
    broker: &Arc<dyn Broker>,
    context: &RequestContext,
    access: &Access,
    request: &ShareFetchRequest,
) -> Result<StartedFetch, ShareError> {
    let invalid = |message| Err(ShareError::new(ResponseError::InvalidRequest, message));
    let group = request.group_id.as_ref().map(|group| group.as_str());
    let key = SessionKey::new(&context.session.principal, group, request.member_id.as_deref())?;
    // A request that renews the locks of records may not acquire others.
    let asks_for_records =
        request.max_bytes != 0 || request.min_bytes != 0 || request.max_records != 0 || request.max_wait_ms != 0;
    if request.is_renew_ack && asks_for_records {
        return invalid("MaxBytes, MinBytes, MaxRecords and MaxWaitMs must be 0 with IsRenewAck");
    }

    let acknowledgements = acknowledgements_of!(request);
    let has_acknowledgements = acknowledgements.values().any(|batches| !batches.is_empty());
    // There is an entry for each partition that the request names, with or without acknowledgements.
    let named_partitions = acknowledgements.keys().copied().collect();

    let (session, added) = match request.share_session_epoch {
        INITIAL_EPOCH if has_acknowledgements => {
            return invalid("the request that opens a share session cannot have acknowledgements");
        }
        INITIAL_EPOCH => {
            let change = SessionChange { added: named_partitions, forgotten: Vec::new() };
            broker.leader().open_session(broker, key, context.connection, &change)?
        }
        epoch => {
            let change = SessionChange { added: named_partitions, forgotten: forgotten_partitions(request) };
            broker.leader().continue_session(&key, epoch, &change)?
        }
    };

    session.group.refresh_rules(&**broker);
    let applied = if has_acknowledgements {
        acknowledge(&**broker, access, &context.leases, &session, acknowledgements, request.is_renew_ack)
    } else {
        Applied::default()
    };
    if request.share_session_epoch == FINAL_EPOCH {
        session.close(&**broker);
    }
    Ok(StartedFetch { session, added_partitions: added, applied_acks: applied })
}

/// The partitions that the request removes from its session.
fn forgotten_partitions(request: &ShareFetchRequest) -> Vec<PartitionId> {
    request
        .forgotten_topics_data
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|index| PartitionId { topic: topic.topic_id, index: *index }))
        .collect()
}

/// Combines the limits in the request with those of the broker and with the client's quota.
fn limits(quotas: &ClientQuotas, context: &RequestContext, request: &ShareFetchRequest) -> FetchLimits {
    // A response uses at most one second of the client's quota.
    let rate = quotas.rate(QUOTA_KEY, context.client());
    let quota_bytes = rate.map_or(usize::MAX, |rate| (rate as usize).max(1));
    let max_bytes = (request.max_bytes.max(0) as usize).min(FETCH_BYTES).min(quota_bytes);

    let now = Instant::now();
    let wait = Duration::from_millis(request.max_wait_ms.clamp(0, FETCH_WAIT_MS) as u64);
    // Even a client that does not want to wait for new records has to wait for existing ones that are in the bucket.
    let load_wait = if wait.is_zero() { STORED_RECORDS_WAIT } else { wait };

    FetchLimits {
        mode: match request.share_acquire_mode {
            RECORD_LIMIT_MODE_CODE => AcquireMode::RecordLimit,
            _ => AcquireMode::BatchOptimized,
        },
        batch_size: request.batch_size,
        max_records: request.max_records,
        max_bytes,
        min_bytes: (request.min_bytes.max(0) as usize).min(max_bytes),
        deadline: now + wait,
        load_deadline: now + load_wait,
    }
}
