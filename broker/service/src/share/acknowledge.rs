//! ShareAcknowledge, and the acknowledgements in a ShareFetch. They are confirmed when the new state is durable.

use std::sync::Arc;

use indexmap::IndexMap;
use kafka_protocol::ResponseError;
use lockgate_auth::{Access, AuthorizationError, AuthorizedRequest};
use lockgate_messages::{ShareAcknowledgeRequest, ShareAcknowledgeResponse};
use lockgate_share::{AcknowledgeType, Acknowledgement};
use lockgate_storage::store::PartitionId;
use tokio::time::error::Elapsed;
use tokio::time::{Instant, timeout_at};

use super::live::{Confirmation, LivePartition};
use super::response::Outcomes;
use super::sessions::{FINAL_EPOCH, INITIAL_EPOCH, SessionChange, SessionKey, ShareSession};
use super::{ShareError, readable_topic};
use crate::limits::SHARE_STATE_TIMEOUT;
use crate::{RequestContext, RequestHandler, Services};

/// Of a partition that a request names twice, the last ones count, as in Kafka.
pub(super) type Acknowledgements<'a> = IndexMap<PartitionId, Vec<Acknowledgement<'a>>>;

/// The acknowledgements of a ShareFetch or ShareAcknowledge, whose types have the same fields.
macro_rules! acknowledgements_of {
    ($request:expr) => {
        $request
            .topics
            .iter()
            .flat_map(|topic| topic.partitions.iter().map(|partition| (topic.topic_id, partition)))
            .map(|(topic, partition)| {
                let batches = partition.acknowledgement_batches.iter().map(|batch| lockgate_share::Acknowledgement {
                    first_offset: batch.first_offset,
                    last_offset: batch.last_offset,
                    types: &batch.acknowledge_types,
                });
                (PartitionId { topic, index: partition.partition_index }, batches.collect())
            })
            .collect::<Acknowledgements<'_>>()
    };
}
pub(super) use acknowledgements_of;

impl RequestHandler for ShareAcknowledgeRequest {
    async fn handle(
        services: &Services,
        context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> ShareAcknowledgeResponse {
        let (request, (), access) = request.into_parts();
        let session = match find_session(services, context, &request) {
            Ok(session) => session,
            Err(error) => return refusal(error),
        };
        let rules = session.group.refresh_rules(services);
        let applied = apply(services, &access, &session, acknowledgements_of!(request), request.is_renew_ack);
        if request.share_session_epoch == FINAL_EPOCH {
            services.close_share_session(&session);
        }
        let mut response = applied.confirm(services).await.into_acknowledge_response(services, context);
        response.acquisition_lock_timeout_ms = rules.lock_duration_ms();
        response
    }

    fn refuse(error: AuthorizationError, _: &Self, _: &RequestContext) -> ShareAcknowledgeResponse {
        refusal(error.0.into())
    }
}

fn refusal(error: ShareError) -> ShareAcknowledgeResponse {
    ShareAcknowledgeResponse::default().with_error_code(error.code.code()).with_error_message(error.message)
}

fn find_session(
    services: &Services,
    context: &RequestContext,
    request: &ShareAcknowledgeRequest,
) -> Result<Arc<ShareSession>, ShareError> {
    let group = request.group_id.as_ref().map(|group| group.as_str());
    let key = SessionKey::new(context, group, request.member_id.as_deref())?;
    if request.share_session_epoch == INITIAL_EPOCH {
        return Err(ShareError::new(ResponseError::InvalidShareSessionEpoch, "only ShareFetch opens a share session"));
    }
    Ok(services.share.continue_session(&key, request.share_session_epoch, &SessionChange::default())?.0)
}

/// A partition whose state has changed. `None` for one that was named without acknowledgements.
type Changed = Option<(Arc<LivePartition>, Confirmation)>;

/// Acknowledgements that the live states have, but the coordinator may not.
#[derive(Default)]
pub(super) struct Applied(Vec<(PartitionId, Result<Changed, ShareError>)>);

pub(super) fn apply(
    services: &Services,
    access: &Access,
    session: &ShareSession,
    acknowledgements: Acknowledgements<'_>,
    may_renew: bool,
) -> Applied {
    let has_any = acknowledgements.values().any(|batches| !batches.is_empty());
    let results = acknowledgements.into_iter().filter_map(|(id, batches)| {
        let result = apply_to_partition(services, access, session, id, &batches, may_renew);
        (has_any || result.is_err()).then_some((id, result))
    });
    Applied(results.collect())
}

fn apply_to_partition(
    services: &Services,
    access: &Access,
    session: &ShareSession,
    id: PartitionId,
    batches: &[Acknowledgement<'_>],
    may_renew: bool,
) -> Result<Changed, ShareError> {
    let topic = readable_topic(access, id)?;
    if batches.is_empty() {
        return Ok(None);
    }
    if !may_renew && batches.iter().any(|batch| batch.types.contains(&(AcknowledgeType::Renew as i8))) {
        return Err(ShareError::new(ResponseError::InvalidRequest, "renewing locks needs version 2 and IsRenewAck"));
    }
    // Without a state no member holds records here. Kafka answers the same for partitions that were never fetched.
    let no_state = || match services.cluster.partition(topic, id.index) {
        Ok(_) => ShareError::new(ResponseError::UnknownTopicOrPartition, "no records of the partition are acquired"),
        Err(error) => error.into(),
    };
    let live = session.group.partition(id).ok_or_else(no_state)?;
    live.log.check(&services.cluster)?;
    let now = Instant::now().into_std();
    let result = live.change(|state, config| state.acknowledge(session.holder(), batches, config, now));
    result.ok_or_else(no_state)?.map_err(|error| match error.is_invalid_request() {
        true => ShareError::new(ResponseError::InvalidRequest, error),
        false => ShareError::new(ResponseError::InvalidRecordState, error),
    })?;
    // Also without a change: the request may repeat one that was not confirmed.
    let confirmation = live.confirmation().ok_or(ResponseError::NotLeaderOrFollower)?;
    Ok(Some((live, confirmation)))
}

impl Applied {
    pub(super) async fn confirm(self, services: &Services) -> Outcomes {
        let (mut outcomes, deadline) = (Outcomes::default(), Instant::now() + SHARE_STATE_TIMEOUT);
        let mut written = Vec::new();
        for (id, applied) in self.0 {
            let outcome = outcomes.of(id);
            match applied {
                Ok(Some((live, confirmation))) => {
                    written.push((id, live, timeout_at(deadline, confirmation.wait()).await))
                }
                other => outcome.acknowledge_error = other.err(),
            }
        }
        if !written.is_empty() {
            let leases = services.cluster.confirm_leases().await;
            for (id, live, is_stored) in written {
                outcomes.of(id).acknowledge_error = leases.sync_scope(|| confirm(services, &live, is_stored)).err();
            }
        }
        outcomes
    }
}

fn confirm(services: &Services, live: &LivePartition, is_stored: Result<bool, Elapsed>) -> Result<(), ShareError> {
    // Checked after the write: another broker may have loaded the state before it.
    live.log.check(&services.cluster)?;
    match is_stored {
        Ok(true) => Ok(()),
        Ok(false) => Err(ShareError::new(
            ResponseError::NotLeaderOrFollower,
            "the group's offsets were changed, or the partition has a new leader; records may be delivered again",
        )),
        Err(_) => Err(ShareError::new(
            ResponseError::CoordinatorNotAvailable,
            "timed out storing the acknowledgement with the group's coordinator; records may be delivered again",
        )),
    }
}
