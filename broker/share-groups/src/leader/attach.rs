//! *Attaches* the new partitions of a session: connects them with their live states, so that they can deliver records.
//!
//! A state that this broker does not have in memory is loaded from the coordinator. A live state is *outdated* if the
//! group's offsets were reset since it was loaded. It is then closed, and a new one is loaded.

use std::sync::Arc;

use futures_util::future::join_all;
use kafka_protocol::ResponseError;
use lockgate_auth::Access;
use lockgate_catalog::share_config::OffsetReset;
use lockgate_cluster_state::view::ConfirmedLeases;
use lockgate_log::store::{Offset, PartitionId};
use lockgate_log::{LogError, Partition};

use super::Broker;
use super::coordinator::{is_refusal, load_states};
use super::live::{LivePartition, StateOrigin};
use super::sessions::ShareSession;
use super::{LoadedShareState, ShareStateLoad};
use super::{ShareError, readable_topic};
use crate::limits::SHARE_LOAD_PARTITIONS;
use crate::state::Snapshot;

/// A result for each partition that was attached or has failed. A partition that still waits for the coordinator has no
/// result, because clients do not expect a coordinator's error in a fetch response.
pub(super) type Attached = Vec<(PartitionId, Result<(), ShareError>)>;

enum AttachOutcome {
    /// The coordinator has stored or checked the live state.
    Confirmed,
    Outdated,
    NotLoaded,
}

/// Attaches the session's unattached partitions. It adds to `results` as it goes, so that a cancelled call loses none.
pub(super) async fn attach(
    broker: &Arc<dyn Broker>,
    access: &Access,
    leases: &ConfirmedLeases,
    session: &ShareSession,
    results: &mut Attached,
) {
    let ids = session.state.lock().unattached.iter().copied().collect();
    let outdated_ids = attach_once(broker, access, leases, session, ids, results).await;
    // The outdated states have been closed, so a second attempt loads them afresh.
    attach_once(broker, access, leases, session, outdated_ids, results).await;
}

/// Makes one attempt to attach these partitions. Returns those whose live state was outdated.
async fn attach_once(
    broker: &Arc<dyn Broker>,
    access: &Access,
    leases: &ConfirmedLeases,
    session: &ShareSession,
    ids: Vec<PartitionId>,
    results: &mut Attached,
) -> Vec<PartitionId> {
    let partitions = subscribe(broker, access, leases, session, ids, results);
    for live in &partitions {
        // The coordinator is asked in the background whether the state is outdated. The answer is awaited below.
        live.request_check();
    }

    load_missing_states(broker.as_ref(), leases, session, &partitions, results).await;

    let mut outdated_ids = Vec::new();
    for live in partitions {
        match wait_for_coordinator(&live).await {
            AttachOutcome::Confirmed => {
                session.state.lock().unattached.swap_remove(&live.id());
                session.queue.push(live.id());
                results.push((live.id(), Ok(())));
            }
            AttachOutcome::Outdated => outdated_ids.push(live.id()),
            AttachOutcome::NotLoaded => {}
        }
    }

    let mut state = session.state.lock();
    if state.unattached.is_empty() {
        state.unattached.shrink_to_fit();
    }
    outdated_ids
}

/// Waits until the coordinator has confirmed the live state.
///
/// A group's first start offset has to be durable before any delivery. Otherwise a new leader would resolve `latest` to a
/// later offset, and skip records.
async fn wait_for_coordinator(live: &LivePartition) -> AttachOutcome {
    if let Some(confirmation) = live.confirmation() {
        let is_confirmed = confirmation.wait().await;
        if is_confirmed {
            return AttachOutcome::Confirmed;
        }
    }
    if live.is_closed() { AttachOutcome::Outdated } else { AttachOutcome::NotLoaded }
}

/// Subscribes the session to the live states of these partitions, and returns them. Errors go to `results`.
fn subscribe(
    broker: &Arc<dyn Broker>,
    access: &Access,
    leases: &ConfirmedLeases,
    session: &ShareSession,
    ids: Vec<PartitionId>,
    results: &mut Attached,
) -> Vec<Arc<LivePartition>> {
    let mut partitions = Vec::new();
    for id in ids {
        let result = readable_topic(access, id).and_then(|topic| {
            session.group.subscribe(broker, leases, topic, id.index, &session.queue).map_err(ShareError::from)
        });
        // The slot is gone if the session has ended or has dropped the partition.
        match result {
            Ok(subscription) => {
                if let Some(slot) = session.state.lock().slots.get_mut(&id) {
                    partitions.push(subscription.live.clone());
                    slot.subscription = Some(subscription);
                }
            }
            Err(error) => {
                results.push((id, Err(error)));
                if let Some(slot) = session.state.lock().slots.get_mut(&id) {
                    slot.subscription = None;
                }
            }
        }
    }
    partitions
}

/// Loads the states of those partitions that have none yet. Errors go to `results`.
async fn load_missing_states(
    broker: &dyn Broker,
    leases: &ConfirmedLeases,
    session: &ShareSession,
    partitions: &[Arc<LivePartition>],
    results: &mut Attached,
) {
    if !partitions.iter().any(|live| live.needs_load()) {
        return;
    }

    let _load_guard = session.group.load_lock.lock().await;
    // Another session may have loaded some of the states during the wait for the lock.
    let partitions_to_load: Vec<_> = partitions.iter().filter(|live| live.needs_load()).collect();
    let loads = partitions_to_load.chunks(SHARE_LOAD_PARTITIONS).map(|chunk| load(broker, leases, session, chunk));
    for (id, error) in join_all(loads).await.into_iter().flatten() {
        results.push((id, Err(error)));
    }
}

/// Loads the states of these partitions from the coordinator. Returns the partitions that have failed, with their errors.
async fn load(
    broker: &dyn Broker,
    leases: &ConfirmedLeases,
    session: &ShareSession,
    partitions: &[&Arc<LivePartition>],
) -> Vec<(PartitionId, ShareError)> {
    let loads = partitions.iter().map(|live| ShareStateLoad {
        topic: live.id().topic,
        partition: live.id().index,
        leader_epoch: live.log.leader_epoch,
    });
    let response = load_states(broker, leases, session.group.name.clone(), loads.collect()).await;
    let load_results = response.unwrap_or_else(|error| vec![Err(error); partitions.len()]);

    let mut errors = Vec::new();
    for (live, load_result) in partitions.iter().zip(load_results) {
        match load_result {
            Ok(state) => {
                if let Err(error) = install(broker, leases, live, state).await {
                    errors.push((live.id(), ShareError::from(error)));
                }
            }
            Err(error) if is_refusal(error) => errors.push((live.id(), error_for_refusal(error))),
            // The partition stays unattached without an error, so a later fetch tries again.
            Err(error) => {
                tracing::debug!(group = &*session.group.name, %error, "delivery state not loaded, retrying");
            }
        }
    }
    errors
}

/// The client's error for a load that the coordinator has refused for good.
fn error_for_refusal(refusal: ResponseError) -> ShareError {
    match refusal {
        ResponseError::FencedLeaderEpoch => ResponseError::NotLeaderOrFollower.into(),
        // Kafka answers with this code for a partition that was never assigned.
        _ => ShareError::new(
            ResponseError::UnknownServerError,
            "the share group has no state for this partition; subscribe to its topic first",
        ),
    }
}

/// Makes a loaded state live. If the coordinator had none stored (no `snapshot`), the group's offset reset decides where it starts.
async fn install(
    broker: &dyn Broker,
    leases: &ConfirmedLeases,
    live: &Arc<LivePartition>,
    loaded_state: LoadedShareState,
) -> Result<(), LogError> {
    let origin = if loaded_state.snapshot.is_some() { StateOrigin::Coordinator } else { StateOrigin::OffsetReset };
    let snapshot = match loaded_state.snapshot {
        Some(snapshot) => snapshot,
        None => {
            let offset_reset = live.group.rules().offset_reset;
            let start_offset = first_offset(broker, &live.log.partition, offset_reset).await?;
            Snapshot::at(start_offset)
        }
    };

    // A closed partition reports bounds of 0. `check` fails for a closed one, so its success proves that these bounds are real.
    let readable_offsets = live.log.partition.bounds().readable();
    live.log.check(broker, leases)?;
    live.load(&snapshot, readable_offsets, loaded_state.state_epoch, origin);
    Ok(())
}

/// Where a group begins to read a partition.
async fn first_offset(broker: &dyn Broker, partition: &Partition, reset: OffsetReset) -> Result<Offset, LogError> {
    let bounds = partition.bounds();
    Ok(match reset {
        OffsetReset::Earliest => bounds.log_start,
        OffsetReset::Latest => bounds.high_watermark,
        OffsetReset::ByDuration(age) => {
            let age_ms = age.as_millis().try_into().unwrap_or(i64::MAX);
            let since_ms = broker.parts().clock.now_ms().saturating_sub(age_ms).max(0);
            match partition.offset_for_time(since_ms).await? {
                Some(found) => found.offset,
                None => bounds.high_watermark,
            }
        }
    })
}
