//! Starts, finds and evicts fetch sessions, within the limits on their number and memory.

use std::collections::HashMap;
use std::time::Duration;

use indexmap::IndexMap;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::FetchRequest;
use lockgate_auth::Principal;
use lockgate_common::holdings::SharedLimit;
use lockgate_common::limits;
use rand::RngExt;
use tokio::time::Instant;

use super::session::{FetchSession, estimated_bytes, requested_partitions};
use super::{FIRST_INCREMENTAL_EPOCH, FetchKey, FetchPlan, FetchPosition, INITIAL_EPOCH, NO_SESSION};

/// Sessions that were not used for this long may be evicted for a new one (Kafka's value).
const MIN_EVICTION_AGE: Duration = Duration::from_secs(120);
/// Once a `SharedLimit` is reached, only principals that use little of it get more.
pub(super) const COUNT_LIMIT: SharedLimit = SharedLimit(limits::FETCH_SESSIONS as u64);
pub(super) const MEMORY_LIMIT: SharedLimit = SharedLimit(limits::FETCH_SESSION_BYTES as u64);

#[derive(Default)]
pub(super) struct SessionTable {
    pub(super) by_id: HashMap<i32, FetchSession>,
    /// Approximate size of all sessions in memory.
    pub(super) bytes: usize,
}

impl SessionTable {
    /// Plans a request that names all its partitions. Ends the client's old session, and starts a new one if the request asks for it.
    pub(super) fn plan_from_scratch(
        &mut self,
        request: &FetchRequest,
        principal: &Principal,
        catalog_version: u64,
    ) -> FetchPlan {
        self.end(request.session_id, principal);

        let partitions = requested_partitions(request);
        let session_id = if request.session_epoch == INITIAL_EPOCH {
            self.start(principal, &partitions, catalog_version).unwrap_or(NO_SESSION)
        } else {
            NO_SESSION
        };
        FetchPlan {
            partitions,
            session_id,
            incremental: false,
            is_full: true,
            next_epoch: FIRST_INCREMENTAL_EPOCH,
            catalog_version,
        }
    }

    /// Applies an incremental request to its session.
    pub(super) fn advance(
        &mut self,
        request: &FetchRequest,
        principal: &Principal,
    ) -> Result<&mut FetchSession, ResponseError> {
        let id = request.session_id;
        let session = self.by_id.get_mut(&id).filter(|session| session.principal == *principal);
        let session = session.ok_or(ResponseError::FetchSessionIdNotFound)?;
        session.accept_epoch(request.session_epoch)?;

        // The update may change the session's size.
        self.bytes -= session.bytes;
        session.update(request);
        self.bytes += session.bytes;

        if !self.is_within_memory_limit(principal) {
            // On this error, the client continues without a session or starts a new one.
            self.remove(id);
            return Err(ResponseError::FetchSessionIdNotFound);
        }
        self.by_id.get_mut(&id).ok_or(ResponseError::FetchSessionIdNotFound)
    }

    /// Whether the limits allow the principal one more session of this size.
    fn has_room(&self, principal: &Principal, session_bytes: usize) -> bool {
        let session_count = self.by_id.len() as u64;
        let count_own_sessions = || Some(self.sessions_of(principal).count() as u64);
        COUNT_LIMIT.admits(session_count, 1, count_own_sessions) && self.has_memory_for(principal, session_bytes)
    }

    fn is_within_memory_limit(&self, principal: &Principal) -> bool {
        self.has_memory_for(principal, 0)
    }

    fn has_memory_for(&self, principal: &Principal, further_bytes: usize) -> bool {
        // The total may be beyond the limit already, but `admits` accepts any increase of 0. So a new total of 1,000 bytes is
        // checked as an increase from 999 by 1.
        let total_before_last_byte = (self.bytes + further_bytes).saturating_sub(1) as u64;
        MEMORY_LIMIT.admits(total_before_last_byte, 1, || {
            let own_bytes: usize = self.sessions_of(principal).map(|session| session.bytes).sum();
            Some((own_bytes + further_bytes) as u64)
        })
    }

    fn sessions_of(&self, principal: &Principal) -> impl Iterator<Item = &FetchSession> {
        self.by_id.values().filter(move |session| session.principal == *principal)
    }

    /// Removes the session if it belongs to the principal.
    pub(super) fn end(&mut self, id: i32, principal: &Principal) {
        if self.by_id.get(&id).is_some_and(|session| session.principal == *principal) {
            self.remove(id);
        }
    }

    fn remove(&mut self, id: i32) {
        if let Some(session) = self.by_id.remove(&id) {
            self.bytes -= session.bytes;
        }
    }

    /// Starts a session if there is room or an unused session to evict, and returns its id.
    fn start(
        &mut self,
        principal: &Principal,
        partitions: &IndexMap<FetchKey, FetchPosition>,
        catalog_version: u64,
    ) -> Option<i32> {
        let bytes = partitions.keys().map(estimated_bytes).sum();
        if partitions.is_empty() || partitions.len() > limits::PARTITIONS_PER_FETCH {
            return None;
        }

        let now = Instant::now();
        while !self.has_room(principal, bytes) {
            let old_id = self.evictable_session(now)?;
            self.remove(old_id);
        }

        let id = self.unused_id();
        let session = FetchSession::new(principal.clone(), partitions.clone(), bytes, catalog_version, now);
        self.bytes += bytes;
        self.by_id.insert(id, session);
        Some(id)
    }

    /// The id of the least recently used session, if it is old enough to be evicted.
    fn evictable_session(&self, now: Instant) -> Option<i32> {
        let (&id, session) = self.by_id.iter().min_by_key(|(_, session)| session.last_used)?;
        if now.duration_since(session.last_used) >= MIN_EVICTION_AGE { Some(id) } else { None }
    }

    fn unused_id(&self) -> i32 {
        let mut random = rand::rng();
        loop {
            let id = random.random_range(1..i32::MAX);
            if !self.by_id.contains_key(&id) {
                return id;
            }
        }
    }
}
