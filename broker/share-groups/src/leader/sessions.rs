//! Share sessions: the partitions that a member reads from this broker, and the epoch of its next request.
//!
//! A session belongs to the principal that opened it, and ends with the connection on which that happened.
//!
//! Each partition of a session has a [`Slot`]. The partition is *attached*, and can deliver records, once the slot has
//! subscribed to its live state, and the coordinator has confirmed that state.

use std::collections::HashMap;
use std::sync::Arc;

use indexmap::IndexSet;
use kafka_protocol::ResponseError;
use lockgate_auth::{ConnectionId, Principal};
use lockgate_catalog::limits::MAX_NAME_BYTES;
use lockgate_common::holdings::{Holding, Holdings, SharedLimit};
use lockgate_log::store::PartitionId;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::Broker;
use super::group::LiveGroup;
use super::live::{LivePartition, Subscription};
use super::ready::ReadyQueue;
use super::{ShareError, ShareLeader};
use crate::limits::{MAX_SHARE_MEMBER_ID_CHARS, SHARE_SESSION_PARTITIONS};

/// The epochs of requests that open and close a session.
pub const INITIAL_EPOCH: i32 = 0;
pub const FINAL_EPOCH: i32 = -1;

#[derive(Clone, PartialEq, Eq, Hash)]
pub struct SessionKey {
    group: Box<str>,
    /// It has the principal besides the member id, so that a client
    /// cannot acknowledge another principal's records by using its member id.
    lock_owner: Arc<str>,
    principal: Arc<str>,
}

impl SessionKey {
    pub fn new(principal: &Principal, group: Option<&str>, member: Option<&str>) -> Result<Self, ShareError> {
        let group = group.unwrap_or_default();
        if !(1..=MAX_NAME_BYTES).contains(&group.len()) {
            return Err(invalid_length("group id", MAX_NAME_BYTES, "bytes"));
        }
        let member = member.unwrap_or_default();
        if !(1..=MAX_SHARE_MEMBER_ID_CHARS).contains(&member.chars().count()) {
            return Err(invalid_length("member id", MAX_SHARE_MEMBER_ID_CHARS, "characters"));
        }

        // The length keeps the text unambiguous, because a member id may contain spaces.
        let lock_owner = format!("{} {member} {}", member.len(), principal.as_str());
        Ok(Self { group: group.into(), lock_owner: lock_owner.into(), principal: principal.shared() })
    }
}

fn invalid_length(field: &str, limit: usize, unit: &str) -> ShareError {
    ShareError::new(ResponseError::InvalidRequest, format!("the {field} must have 1 to {limit} {unit}"))
}

#[derive(Default)]
pub(super) struct SessionTable {
    sessions: HashMap<SessionKey, Arc<ShareSession>>,
    /// How many sessions each principal has, for the broker's limit.
    held_sessions: Arc<Holdings>,
    /// How many partitions each principal has in its sessions, for the broker's limit.
    held_partitions: Arc<Holdings>,
}

impl SessionTable {
    /// Removes a session from the table. Its member keeps the records that it holds.
    fn remove(&mut self, key: &SessionKey) -> Option<Arc<ShareSession>> {
        let session = self.sessions.remove(key)?;
        // Clearing the state ends the subscriptions. A waiting fetch is woken, finds no partitions, and responds.
        *session.state.lock() = SessionState::default();
        session.queue.notify.notify_one();
        Some(session)
    }

    /// Adds and removes partitions of a session. Returns those that are new in it.
    fn update(&mut self, session: &ShareSession, change: &SessionChange) -> Result<Vec<PartitionId>, ShareError> {
        let mut state = session.state.lock();
        let new_ids: IndexSet<_> = change.added.iter().copied().filter(|id| !state.slots.contains_key(id)).collect();
        let limit = SharedLimit::fixed(SHARE_SESSION_PARTITIONS);
        if !self.held_partitions.admits(limit, Some(&session.key.principal), new_ids.len() as u64) {
            let message =
                format!("the broker's share sessions would have more than {SHARE_SESSION_PARTITIONS} partitions");
            return Err(ShareError::new(ResponseError::ShareSessionLimitReached, message));
        }

        state.slots.extend(new_ids.iter().map(|id| (*id, Slot::default())));
        state.unattached.extend(&new_ids);
        for id in &change.forgotten {
            state.slots.remove(id);
            state.unattached.swap_remove(id);
        }

        let count = state.slots.len() as u64;
        if let Some(holdings) = &mut state.holdings {
            holdings.partitions.set(count);
        }

        // A request may add and forget the same partition.
        Ok(new_ids.into_iter().filter(|id| state.slots.contains_key(id)).collect())
    }
}

/// The partitions that a ShareFetch adds to its session, and those that it removes.
#[derive(Default)]
pub struct SessionChange {
    pub added: Vec<PartitionId>,
    pub forgotten: Vec<PartitionId>,
}

pub struct ShareSession {
    key: SessionKey,
    connection: ConnectionId,
    pub group: Arc<LiveGroup>,
    /// The partitions that may have records. A fetch waits on this queue.
    pub(super) queue: Arc<ReadyQueue>,
    pub(super) state: Mutex<SessionState>,
}

#[derive(Default)]
pub(super) struct SessionState {
    next_epoch: i32,
    /// The session's share of the broker's limits. `None` once the session has ended.
    holdings: Option<SessionHoldings>,
    /// Whether any fetch of this session has returned records.
    pub(super) has_delivered: bool,
    pub(super) catalog_version_of_full_visit: u64,
    pub(super) slots: HashMap<PartitionId, Slot>,
    /// Partitions that are new or have had an error. They deliver once their state is loaded or checked.
    pub(super) unattached: IndexSet<PartitionId>,
}

/// Counts a session and its partitions against the broker's limits, until it is dropped.
struct SessionHoldings {
    _session: Holding,
    partitions: Holding,
}

#[derive(Default)]
pub(super) struct Slot {
    pub(super) subscription: Option<Subscription>,
    /// Whether the partition was attached before, which proves that its topic has existed.
    pub(super) was_attached: bool,
    /// Whether the last response about the partition had an error.
    pub(super) has_error: bool,
}

impl ShareSession {
    /// Ends the session, unless another one has replaced it, and releases its records.
    pub fn close(self: &Arc<Self>, broker: &dyn Broker) {
        let mut table = broker.leader().sessions.lock();
        if table.sessions.get(&self.key).is_some_and(|current| Arc::ptr_eq(current, self)) {
            // This happens under the lock, so that no record of the member's next session is released.
            self.release_records(broker);
            table.remove(&self.key);
        }
    }

    pub(super) fn lock_owner(&self) -> &Arc<str> {
        &self.key.lock_owner
    }

    /// The delivery state of a partition, or `None` if the partition is not in the session or not attached.
    pub(super) fn attached(&self, id: PartitionId) -> Option<Arc<LivePartition>> {
        let state = self.state.lock();
        if state.unattached.contains(&id) {
            return None;
        }
        let subscription = state.slots.get(&id)?.subscription.as_ref()?;
        Some(subscription.live.clone())
    }

    fn release_records(&self, broker: &dyn Broker) {
        // Releasing records counts as a failed delivery. That must not happen only because the broker stops.
        if broker.parts().stopping.is_cancelled() {
            return;
        }

        // The group's current configs decide whether released records are delivered again, and when.
        self.group.refresh_rules(broker);
        let now = Instant::now().into_std();
        for live in self.group.partitions() {
            live.change(|state, config| state.release_member(self.lock_owner(), config, now));
        }
    }
}

impl Drop for ShareSession {
    fn drop(&mut self) {
        self.group.leave();
    }
}

/// How many sessions each principal has, and how many partitions are in them.
pub struct HoldingsByPrincipal {
    pub sessions: Arc<Holdings>,
    pub partitions: Arc<Holdings>,
}

impl ShareLeader {
    /// Opens a session, in place of an earlier one of the member. Returns it with its partitions.
    pub fn open_session(
        &self,
        broker: &Arc<dyn Broker>,
        key: SessionKey,
        connection: ConnectionId,
        change: &SessionChange,
    ) -> Result<(Arc<ShareSession>, Vec<PartitionId>), ShareError> {
        let mut table = self.sessions.lock();
        let limit = broker.parts().settings.max_sessions;
        // The earlier session is kept until the end of this call, so that the group is never without a session in between.
        let _earlier_session = table.remove(&key);
        let principal = Some(&*key.principal);
        if !table.held_sessions.admits(SharedLimit(limit as u64), principal, 1) {
            let message = format!("the broker has {limit} share sessions; raise share_groups.max_sessions");
            return Err(ShareError::new(ResponseError::ShareSessionLimitReached, message));
        }

        let holdings = Some(SessionHoldings {
            _session: table.held_sessions.take(principal, 1),
            partitions: table.held_partitions.take(principal, 0),
        });
        let session = Arc::new(ShareSession {
            group: LiveGroup::join(broker, &key.group),
            key: key.clone(),
            connection,
            queue: Arc::default(),
            state: Mutex::new(SessionState { next_epoch: 1, holdings, ..SessionState::default() }),
        });

        let new_ids = table.update(&session, change)?;
        table.sessions.insert(key, session.clone());
        Ok((session, new_ids))
    }

    pub fn session_holdings(&self) -> HoldingsByPrincipal {
        let table = self.sessions.lock();
        HoldingsByPrincipal { sessions: table.held_sessions.clone(), partitions: table.held_partitions.clone() }
    }

    /// Ends the sessions of a connection that has ended.
    pub fn close_sessions(&self, broker: &dyn Broker, connection: ConnectionId) {
        let sessions_to_close: Vec<_> = self
            .sessions
            .lock()
            .sessions
            .values()
            .filter(|session| session.connection == connection)
            .cloned()
            .collect();
        for session in &sessions_to_close {
            session.close(broker);
        }
    }

    /// Checks the epoch of a session's next request, and applies its change. Returns the session and its new partitions.
    pub fn continue_session(
        &self,
        key: &SessionKey,
        epoch: i32,
        change: &SessionChange,
    ) -> Result<(Arc<ShareSession>, Vec<PartitionId>), ShareError> {
        let mut table = self.sessions.lock();
        let session = table.sessions.get(key).cloned().ok_or(ResponseError::ShareSessionNotFound)?;
        if epoch == FINAL_EPOCH {
            return Ok((session, Vec::new()));
        }
        if session.state.lock().next_epoch != epoch {
            return Err(ResponseError::InvalidShareSessionEpoch.into());
        }

        let new_ids = table.update(&session, change)?;
        // After the largest epoch comes 1, because 0 would open a new session.
        session.state.lock().next_epoch = epoch.checked_add(1).unwrap_or(1);
        Ok((session, new_ids))
    }
}
