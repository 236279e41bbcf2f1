//! Acknowledgements of ShareAcknowledge and ShareFetch. They are confirmed when the new state is durable.
//!
//! A request takes three steps: [`acknowledge`] changes the states in memory, [`Applied::wait_for_coordinator`] waits until
//! they are stored, and [`Written::confirm`] checks that this broker still leads the partitions.

use std::sync::Arc;

use indexmap::IndexMap;
use kafka_protocol::ResponseError;
use lockgate_auth::Access;
use lockgate_catalog::Topic;
use lockgate_cluster_state::view::ConfirmedLeases;
use lockgate_log::store::PartitionId;
use tokio::time::{Instant, timeout_at};

use super::Broker;
use super::Outcomes;
use super::live::{Confirmation, LivePartition};
use super::sessions::ShareSession;
use super::{ShareError, readable_topic};
use crate::limits::SHARE_STATE_TIMEOUT;
use crate::state::{AcknowledgeType, Acknowledgement};

/// The acknowledgements of a request, by partition. If it names a partition twice, the last ones count, as in Kafka.
pub type Acknowledgements<'a> = IndexMap<PartitionId, Vec<Acknowledgement<'a>>>;

enum Changed {
    /// The request names the partition without acknowledgements.
    Nothing,
    /// The acknowledgements were applied. `confirmation` tells when the coordinator has stored them.
    State { live: Arc<LivePartition>, confirmation: Confirmation },
}

/// Acknowledgements that are applied to the live states, but that the coordinator may not have stored yet.
#[derive(Default)]
pub struct Applied {
    results: Vec<(PartitionId, Result<Changed, ShareError>)>,
}

/// Applies the acknowledgements of a request to the live states.
pub fn acknowledge(
    broker: &dyn Broker,
    access: &Access,
    leases: &ConfirmedLeases,
    session: &ShareSession,
    acknowledgements: Acknowledgements<'_>,
    may_renew_locks: bool,
) -> Applied {
    // A request without any acknowledgements gets results only for the partitions with an error.
    let has_acknowledgements = acknowledgements.values().any(|batches| !batches.is_empty());
    let mut results = Vec::new();
    for (id, batches) in acknowledgements {
        let result = apply_to_partition(broker, access, leases, session, id, &batches, may_renew_locks);
        if has_acknowledgements || result.is_err() {
            results.push((id, result));
        }
    }
    Applied { results }
}

fn apply_to_partition(
    broker: &dyn Broker,
    access: &Access,
    leases: &ConfirmedLeases,
    session: &ShareSession,
    id: PartitionId,
    batches: &[Acknowledgement<'_>],
    may_renew_locks: bool,
) -> Result<Changed, ShareError> {
    let topic = readable_topic(access, id)?;
    if batches.is_empty() {
        return Ok(Changed::Nothing);
    }
    if !may_renew_locks && batches.iter().any(|batch| batch.types.contains(&(AcknowledgeType::Renew as i8))) {
        return Err(ShareError::new(ResponseError::InvalidRequest, "renewing locks needs version 2 and IsRenewAck"));
    }

    let live = session.group.partition(id).ok_or_else(|| no_state_error(broker, topic, id.index))?;
    live.log.check(broker, leases)?;

    let now = Instant::now().into_std();
    let member = session.lock_owner();
    let Some(result) = live.change(|state, config| state.acknowledge(member, batches, config, now)) else {
        // The state is closed, or not loaded yet.
        return Err(no_state_error(broker, topic, id.index));
    };
    if let Err(error) = result {
        let code =
            if error.is_invalid_request() { ResponseError::InvalidRequest } else { ResponseError::InvalidRecordState };
        return Err(ShareError::new(code, error));
    }

    // A confirmation is needed even without a change: the request may repeat one that was not confirmed.
    let confirmation = live.confirmation().ok_or(ResponseError::NotLeaderOrFollower)?;
    Ok(Changed::State { live, confirmation })
}

/// The error for acknowledgements in a partition without a live state. If this broker leads the partition, no member holds records
/// in it, and the code is the one that Kafka returns for a partition that was never fetched.
fn no_state_error(broker: &dyn Broker, topic: &Topic, index: i32) -> ShareError {
    match broker.partition(topic, index) {
        Ok(_) => ShareError::new(ResponseError::UnknownTopicOrPartition, "no records of the partition are acquired"),
        Err(error) => error.into(),
    }
}

impl Applied {
    /// Waits until the coordinator has stored the changed states, for at most `SHARE_STATE_TIMEOUT` in total.
    pub async fn wait_for_coordinator(self) -> Written {
        let mut outcomes = Outcomes::default();
        let deadline = Instant::now() + SHARE_STATE_TIMEOUT;
        let mut writes = Vec::new();

        for (id, result) in self.results {
            // This adds each partition to the response in the order of the request, even if its result is only known later.
            let outcome = outcomes.of(id);
            match result {
                Ok(Changed::State { live, confirmation }) => {
                    let write_end = wait_until_stored(confirmation, deadline).await;
                    writes.push(StateWrite { id, live, write_end });
                }
                Ok(Changed::Nothing) => outcome.acknowledge_error = None,
                Err(error) => outcome.acknowledge_error = Some(error),
            }
        }
        Written { outcomes, writes }
    }
}

async fn wait_until_stored(confirmation: Confirmation, deadline: Instant) -> WriteEnd {
    let Ok(is_confirmed) = timeout_at(deadline, confirmation.wait()).await else { return WriteEnd::TimedOut };
    if is_confirmed { WriteEnd::Stored } else { WriteEnd::PartitionClosed }
}

/// Acknowledgements whose writes have ended, with whether each was stored.
pub struct Written {
    outcomes: Outcomes,
    writes: Vec<StateWrite>,
}

struct StateWrite {
    id: PartitionId,
    live: Arc<LivePartition>,
    write_end: WriteEnd,
}

enum WriteEnd {
    Stored,
    /// The live state was dropped before the coordinator confirmed the write.
    PartitionClosed,
    TimedOut,
}

impl Written {
    pub fn has_writes(&self) -> bool {
        !self.writes.is_empty()
    }

    /// Returns the result for each partition. It is a success if the state was stored, and this broker still leads the partition.
    pub fn confirm(mut self, broker: &dyn Broker, leases: &ConfirmedLeases) -> Outcomes {
        for StateWrite { id, live, write_end } in self.writes {
            self.outcomes.of(id).acknowledge_error = confirm(broker, leases, &live, write_end).err();
        }
        self.outcomes
    }
}

fn confirm(
    broker: &dyn Broker,
    leases: &ConfirmedLeases,
    live: &LivePartition,
    write_end: WriteEnd,
) -> Result<(), ShareError> {
    // Leadership is checked after the write, because a new leader may have loaded the state before the write arrived.
    live.log.check(broker, leases)?;

    match write_end {
        WriteEnd::Stored => Ok(()),
        WriteEnd::PartitionClosed => Err(ShareError::new(
            ResponseError::NotLeaderOrFollower,
            "the group's offsets were changed, or the partition has a new leader; records may be delivered again",
        )),
        WriteEnd::TimedOut => Err(ShareError::new(
            ResponseError::CoordinatorNotAvailable,
            "timed out storing the acknowledgement with the group's coordinator; records may be delivered again",
        )),
    }
}
