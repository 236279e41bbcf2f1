//! Share sessions: the partitions that a member reads from this broker, and the epoch of its next request.
//!
//! A session belongs to the principal that opened it, and ends with the connection on which that happened.

use std::collections::HashMap;
use std::sync::Arc;

use indexmap::IndexSet;
use kafka_protocol::ResponseError;
use lockgate_coordinator::group::limits::{MAX_NAME_BYTES, MAX_SHARE_MEMBER_ID_CHARS};
use lockgate_storage::store::PartitionId;
use parking_lot::Mutex;

use super::group::LiveGroup;
use super::live::{LivePartition, Subscription};
use super::ready::ReadyQueue;
use super::{ShareError, ShareService};
use crate::limits::SHARE_SESSION_PARTITIONS;
use crate::{ConnectionId, RequestContext, Services};

/// The epochs of requests that open and close a session.
pub(super) const INITIAL_EPOCH: i32 = 0;
pub(super) const FINAL_EPOCH: i32 = -1;

#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct SessionKey {
    group: Box<str>,
    /// Member id and principal. Member ids are no secret, so another principal with the same one is another holder.
    holder: Arc<str>,
}

impl SessionKey {
    pub(super) fn new(context: &RequestContext, group: Option<&str>, member: Option<&str>) -> Result<Self, ShareError> {
        let invalid = |field, limit, unit| {
            ShareError::new(ResponseError::InvalidRequest, format!("the {field} must have 1 to {limit} {unit}"))
        };
        let group = group.filter(|group| (1..=MAX_NAME_BYTES).contains(&group.len()));
        let group = group.ok_or_else(|| invalid("group id", MAX_NAME_BYTES, "bytes"))?;
        let member = member.filter(|member| (1..=MAX_SHARE_MEMBER_ID_CHARS).contains(&member.chars().count()));
        let member = member.ok_or_else(|| invalid("member id", MAX_SHARE_MEMBER_ID_CHARS, "characters"))?;
        let holder = format!("{} {member} {}", member.len(), context.session.principal.as_str());
        Ok(Self { group: group.into(), holder: holder.into() })
    }
}

#[derive(Default)]
pub(super) struct SessionTable {
    sessions: HashMap<SessionKey, Arc<ShareSession>>,
    /// Of all sessions.
    partitions: usize,
}

impl SessionTable {
    /// The member keeps its records.
    fn remove(&mut self, key: &SessionKey) -> Option<Arc<ShareSession>> {
        let session = self.sessions.remove(key)?;
        let mut state = session.state.lock();
        self.partitions -= state.slots.len();
        *state = SessionState::default();
        drop(state);
        session.queue.notify.notify_one();
        Some(session)
    }

    fn update(&mut self, session: &ShareSession, change: &SessionChange) -> Result<Vec<PartitionId>, ShareError> {
        let mut state = session.state.lock();
        let added: IndexSet<_> = change.added.iter().copied().filter(|id| !state.slots.contains_key(id)).collect();
        if self.partitions + added.len() > SHARE_SESSION_PARTITIONS {
            let message =
                format!("the broker's share sessions would have more than {SHARE_SESSION_PARTITIONS} partitions");
            return Err(ShareError::new(ResponseError::ShareSessionLimitReached, message));
        }
        self.partitions += added.len();
        state.slots.extend(added.iter().map(|id| (*id, Slot::default())));
        state.unattached.extend(&added);
        for id in &change.forgotten {
            self.partitions -= usize::from(state.slots.remove(id).is_some());
            state.unattached.swap_remove(id);
        }
        Ok(added.into_iter().filter(|id| state.slots.contains_key(id)).collect())
    }
}

/// What a ShareFetch says about the partitions of its session.
#[derive(Default)]
pub(super) struct SessionChange {
    pub(super) added: Vec<PartitionId>,
    pub(super) forgotten: Vec<PartitionId>,
}

pub(super) struct ShareSession {
    key: SessionKey,
    connection: ConnectionId,
    pub(super) group: Arc<LiveGroup>,
    pub(super) queue: Arc<ReadyQueue>,
    pub(super) state: Mutex<SessionState>,
}

#[derive(Default)]
pub(super) struct SessionState {
    next_epoch: i32,
    pub(super) has_delivered: bool,
    /// Of the catalog by which all partitions were last visited.
    pub(super) catalog_version: u64,
    pub(super) slots: HashMap<PartitionId, Slot>,
    /// Partitions that are new or have had an error. They deliver once their state is loaded or checked.
    pub(super) unattached: IndexSet<PartitionId>,
}

#[derive(Default)]
pub(super) struct Slot {
    pub(super) subscription: Option<Subscription>,
    /// Its topic has existed.
    pub(super) was_attached: bool,
    /// The last response about it had an error.
    pub(super) has_error: bool,
}

impl ShareSession {
    pub(super) fn holder(&self) -> &Arc<str> {
        &self.key.holder
    }

    pub(super) fn attached(&self, id: PartitionId) -> Option<Arc<LivePartition>> {
        let state = self.state.lock();
        let subscription = state.slots.get(&id)?.subscription.as_ref().filter(|_| !state.unattached.contains(&id))?;
        Some(subscription.live.clone())
    }

    fn release_records(&self, services: &Services) {
        // A broker that stops is not the records' fault, so their delivery does not count.
        if services.stopping.is_cancelled() {
            return;
        }
        self.group.refresh_rules(services);
        for live in self.group.partitions() {
            live.change(|state, config| state.release_member(self.holder(), config));
        }
    }
}

impl Drop for ShareSession {
    fn drop(&mut self) {
        self.group.leave();
    }
}

impl ShareService {
    /// Opens a session, in place of an earlier one of the member. Returns it with its partitions.
    pub(super) fn open_session(
        &self,
        services: &Arc<Services>,
        key: SessionKey,
        connection: ConnectionId,
        change: &SessionChange,
    ) -> Result<(Arc<ShareSession>, Vec<PartitionId>), ShareError> {
        let (mut table, limit) = (self.sessions.lock(), services.config.share_groups.max_sessions);
        let _earlier = table.remove(&key);
        if table.sessions.len() >= limit {
            let message = format!("the broker has {limit} share sessions; raise share_groups.max_sessions");
            return Err(ShareError::new(ResponseError::ShareSessionLimitReached, message));
        }
        let session = Arc::new(ShareSession {
            group: LiveGroup::join(services, &key.group),
            key: key.clone(),
            connection,
            queue: Arc::default(),
            state: Mutex::new(SessionState { next_epoch: 1, ..SessionState::default() }),
        });
        let added = table.update(&session, change)?;
        table.sessions.insert(key, session.clone());
        Ok((session, added))
    }

    /// Accepts the next request of a session. Returns it with its new partitions.
    pub(super) fn continue_session(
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
        let added = table.update(&session, change)?;
        session.state.lock().next_epoch = epoch.checked_add(1).unwrap_or(1);
        Ok((session, added))
    }
}

impl Services {
    /// Ends a session, unless another one has replaced it, and releases its records.
    pub(super) fn close_share_session(&self, session: &Arc<ShareSession>) {
        let mut table = self.share.sessions.lock();
        if table.sessions.get(&session.key).is_some_and(|current| Arc::ptr_eq(current, session)) {
            // Under the lock, so that no record of the member's next session is released.
            session.release_records(self);
            table.remove(&session.key);
        }
    }

    /// Ends the share sessions of a connection that has ended.
    pub fn close_share_sessions(&self, connection: ConnectionId) {
        let table = self.share.sessions.lock();
        let ended: Vec<_> =
            table.sessions.values().filter(|session| session.connection == connection).cloned().collect();
        drop(table);
        ended.iter().for_each(|session| self.close_share_session(session));
    }
}
