//! Fetch sessions (KIP-227): a consumer names its partitions once, then only what changes.
//!
//! A *subscription* is a future that completes when its partition changes. A session keeps its subscriptions between requests,
//! so a fetch reads only the partitions that it names, that had more to read, or that have changed.
//!
//! Subscriptions do not report everything, for example a new log start offset. So a fetch makes a *full read* of all partitions of
//! its session from time to time, and whenever the catalog has a new version.
//!
//! A fetch goes through these steps:
//!
//! 1. [`FetchSessions::plan`] applies the request to its session. It returns a *plan*, which is a copy of the partitions to
//!    read, and lends the session's subscriptions to the fetch.
//! 2. When subscriptions complete, [`FetchSessions::add_changed`] adds their partitions to the plan.
//! 3. [`FetchSessions::record_response`] copies the outcome back into the session, and returns the subscriptions to it.
//!
//! For example, a session has the partitions A, B and C, and the last response had records of A. The next request names only A,
//! with its new offset, so the plan has only A. If B gets records while that fetch waits, B's subscription completes, and B joins
//! the plan. C is not read before it changes or a full read is due.

mod session;
mod table;
#[cfg(test)]
mod tests;

use std::collections::HashMap;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use indexmap::{IndexMap, IndexSet};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::FetchPartition;
use kafka_protocol::protocol::StrBytes;
use lockgate_auth::Principal;
use lockgate_common::holdings::{SharedLimit, largest};
use lockgate_common::limits;
use lockgate_extensions::LimitUsage;
use lockgate_log::store::Offset;
use parking_lot::Mutex;
use uuid::Uuid;

use self::table::{COUNT_LIMIT, MEMORY_LIMIT, SessionTable};
use crate::usage::limit;

/// Once all sessions together exceed this size, subscriptions are no longer kept between requests: they need three times
/// as much memory as their sessions.
const MAX_SUBSCRIBED_BYTES: usize = limits::FETCH_SESSION_BYTES / 4;
/// Epoch of requests that start a session.
const INITIAL_EPOCH: i32 = 0;
/// Epoch of the first request that continues a session. Epochs also wrap around to it.
const FIRST_INCREMENTAL_EPOCH: i32 = 1;
/// Epoch of requests without a session, or that end one.
const FINAL_EPOCH: i32 = -1;
/// The session id that tells a client that it has no session.
const NO_SESSION: i32 = 0;

/// A partition as the request names it: by topic name, or since version 13 by topic id.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct FetchKey {
    pub name: StrBytes,
    pub id: Uuid,
    pub index: i32,
}

/// The client's position in a partition, and the state of that partition in the session.
#[derive(Clone, Debug)]
pub struct FetchPosition {
    pub offset: Offset,
    pub max_bytes: i32,
    pub current_epoch: i32,
    pub last_fetched_epoch: i32,
    pub last_sent: Option<SentOffsets>,
    /// Whether the partition has a subscription that has not completed yet.
    pub is_subscribed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SentOffsets {
    pub high_watermark: Offset,
    pub log_start: Offset,
}

/// Each future completes with the key of its partition when that partition has changed.
pub type Subscriptions = FuturesUnordered<BoxFuture<'static, FetchKey>>;

impl FetchPosition {
    fn new(partition: &FetchPartition) -> Self {
        Self {
            offset: partition.fetch_offset,
            max_bytes: partition.partition_max_bytes,
            current_epoch: partition.current_leader_epoch,
            last_fetched_epoch: partition.last_fetched_epoch,
            last_sent: None,
            is_subscribed: false,
        }
    }
}

/// The partitions of one fetch, in the order in which they are to be read.
pub struct FetchPlan {
    pub partitions: IndexMap<FetchKey, FetchPosition>,
    pub session_id: i32,
    /// The response leaves out partitions without changes.
    pub incremental: bool,
    /// Whether the plan has all partitions of its session.
    pub is_full: bool,
    /// The session's `next_epoch` when the plan was made. If the session has another one later, a newer request has arrived.
    next_epoch: i32,
    catalog_version: u64,
}

/// The fetch sessions of this broker, bounded in number and memory.
#[derive(Default)]
pub struct FetchSessions {
    sessions: Mutex<SessionTable>,
}

impl FetchSessions {
    /// Starts, continues or ends the request's session. Returns the partitions to read first, and the session's subscriptions.
    pub fn plan(
        &self,
        request: &FetchRequest,
        principal: &Principal,
        catalog_version: u64,
    ) -> Result<(FetchPlan, Subscriptions), ResponseError> {
        let mut sessions = self.sessions.lock();
        match request.session_epoch {
            FINAL_EPOCH | INITIAL_EPOCH => {
                let plan = sessions.plan_from_scratch(request, principal, catalog_version);
                Ok((plan, Subscriptions::new()))
            }
            _ => {
                let session = sessions.advance(request, principal)?;
                Ok(session.plan_incremental(request.session_id, catalog_version))
            }
        }
    }

    /// Adds the changed partitions to the plan. Their subscriptions have completed, so they are marked as unsubscribed.
    pub fn add_changed(&self, plan: &mut FetchPlan, changed: &[FetchKey]) {
        // A full plan has all partitions already.
        if !plan.is_full
            && let Some(session) = self.sessions.lock().by_id.get(&plan.session_id)
        {
            for key in changed {
                plan.add(key, &session.partitions);
            }
        }

        for key in changed {
            if let Some(position) = plan.partitions.get_mut(key) {
                position.is_subscribed = false;
            }
        }
    }

    /// Turns the plan into a full read.
    pub fn add_all(&self, plan: &mut FetchPlan) {
        if let Some(session) = self.sessions.lock().by_id.get_mut(&plan.session_id) {
            session.add_all(plan);
        }
    }

    /// Continues the session of a throttled request, which gets an empty response. It starts no session. Returns the session id
    /// for the response, which is 0 without a session.
    pub fn continue_throttled(&self, request: &FetchRequest, principal: &Principal) -> Result<i32, ResponseError> {
        if matches!(request.session_epoch, FINAL_EPOCH | INITIAL_EPOCH) {
            self.sessions.lock().end(request.session_id, principal);
            return Ok(NO_SESSION);
        }
        self.sessions.lock().advance(request, principal)?;
        Ok(request.session_id)
    }

    /// Ends the session that was created for this plan, because its response is withheld. Existing sessions continue. Returns the
    /// session id for the response, which is 0 without a session.
    pub fn end_if_new(&self, plan: &FetchPlan, principal: &Principal) -> i32 {
        if plan.incremental {
            return plan.session_id;
        }
        self.sessions.lock().end(plan.session_id, principal);
        NO_SESSION
    }

    /// Copies the outcome of a fetch back into its session. `unfinished` has the partitions that the next fetch has to read again.
    pub fn record_response(&self, plan: &FetchPlan, unfinished: IndexSet<FetchKey>, subscriptions: Subscriptions) {
        let mut table = self.sessions.lock();
        let may_keep_subscriptions = table.bytes <= MAX_SUBSCRIBED_BYTES;
        let Some(session) = table.by_id.get_mut(&plan.session_id) else { return };

        if session.is_latest_plan(plan) {
            session.copy_from_latest_plan(plan);
            session.unfinished = unfinished;
            session.subscriptions = if may_keep_subscriptions { Some(subscriptions) } else { None };
        } else {
            session.copy_from_overtaken_plan(plan);
        }
    }

    /// Reports the limits on the number of sessions and on their bytes.
    pub(crate) fn usage(&self) -> [LimitUsage; 2] {
        let table = self.sessions.lock();
        let mut counts = HashMap::<_, u64>::new();
        let mut bytes = HashMap::<_, u64>::new();
        for session in table.by_id.values() {
            *counts.entry(session.principal.shared()).or_default() += 1;
            *bytes.entry(session.principal.shared()).or_default() += session.bytes as u64;
        }

        let SharedLimit(max_sessions) = COUNT_LIMIT;
        let SharedLimit(max_bytes) = MEMORY_LIMIT;
        [
            limit("fetch_sessions", table.by_id.len() as u64, Some(max_sessions), largest(counts)),
            limit("fetch_session_bytes", table.bytes as u64, Some(max_bytes), largest(bytes)),
        ]
    }

    pub fn len(&self) -> usize {
        self.sessions.lock().by_id.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl FetchPlan {
    /// Copies a partition from the session into the plan, unless the plan has it already.
    fn add(&mut self, key: &FetchKey, session_partitions: &IndexMap<FetchKey, FetchPosition>) {
        if let Some(position) = session_partitions.get(key) {
            self.partitions.entry(key.clone()).or_insert_with(|| position.clone());
        }
    }
}
