//! Fetch sessions (KIP-227): a consumer names its partitions once, then only what changes.
//!
//! A *subscription* is a future that completes when its partition changes. A session keeps its subscriptions between requests,
//! so a fetch reads only the partitions that it names, that had more to read, or that have changed.
//!
//! Subscriptions do not report everything, for example a new log start offset. So a fetch makes a *full read* of all partitions of
//! its session from time to time, and whenever the cluster's metadata (the *catalog*) has a new version.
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

use std::collections::HashMap;
use std::time::Duration;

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
use rand::RngExt;
use tokio::time::Instant;
use uuid::Uuid;

use crate::usage::limit;

/// Sessions that were not used for this long may be evicted for a new one (Kafka's value).
const MIN_EVICTION_AGE: Duration = Duration::from_secs(120);
/// The time between full reads grows with the size of the session, so that large sessions do not spend their time on them.
const FULL_READ_INTERVAL_PER_PARTITION: Duration = Duration::from_millis(2);
const MIN_FULL_READ_INTERVAL: Duration = Duration::from_secs(1);
const MAX_FULL_READ_INTERVAL: Duration = Duration::from_secs(5);
/// Once all sessions together exceed this size, subscriptions are no longer kept between requests: they need three times
/// as much memory as their sessions.
const MAX_SUBSCRIBED_BYTES: usize = limits::FETCH_SESSION_BYTES / 4;
/// Once a `SharedLimit` is reached, only principals that use little of it get more.
const COUNT_LIMIT: SharedLimit = SharedLimit(limits::FETCH_SESSIONS as u64);
const MEMORY_LIMIT: SharedLimit = SharedLimit(limits::FETCH_SESSION_BYTES as u64);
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
    /// High watermark and log start offset in the last response.
    pub last_sent: Option<(Offset, Offset)>,
    /// Whether the partition has a subscription that has not completed yet.
    pub is_subscribed: bool,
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

struct FetchSession {
    /// Approximate size in memory.
    bytes: usize,
    principal: Principal,
    /// The epoch that the client's next request has to have.
    next_epoch: i32,
    partitions: IndexMap<FetchKey, FetchPosition>,
    /// Partitions that the next fetch reads even if they have not changed. First come those that had more to read after the
    /// last fetch, then those that the new request names.
    unfinished: IndexSet<FetchKey>,
    /// `None` while a fetch is using the subscriptions, or if the last fetch did not hand them back.
    subscriptions: Option<Subscriptions>,
    last_full_read: FullRead,
    last_used: Instant,
}

/// When all partitions of a session were read, and the catalog's version at that time.
struct FullRead {
    at: Instant,
    catalog_version: u64,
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

#[derive(Default)]
struct SessionTable {
    by_id: HashMap<i32, FetchSession>,
    /// Approximate size of all sessions in memory.
    bytes: usize,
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

impl FetchSession {
    /// Plans a request that continues this session, and lends the subscriptions to it.
    fn plan_incremental(&mut self, session_id: i32, catalog_version: u64) -> (FetchPlan, Subscriptions) {
        let mut plan = FetchPlan {
            partitions: IndexMap::new(),
            session_id,
            incremental: true,
            is_full: false,
            next_epoch: self.next_epoch,
            catalog_version,
        };
        let subscriptions = self.take_reusable_subscriptions();
        if subscriptions.is_none() {
            self.mark_all_unsubscribed();
        }

        for key in &self.unfinished {
            plan.add(key, &self.partitions);
        }
        // Without subscriptions, any partition may have changed unnoticed.
        if subscriptions.is_none() || self.is_full_read_due(catalog_version) {
            self.add_all(&mut plan);
        }
        (plan, subscriptions.unwrap_or_default())
    }

    /// Whether the client has sent no further request since the plan was made. Such a request makes its own subscriptions, whose
    /// state the older plan must not overwrite.
    fn is_latest_plan(&self, plan: &FetchPlan) -> bool {
        self.next_epoch == plan.next_epoch
    }

    /// Notes what the plan's response has told the client, and which partitions are subscribed.
    fn copy_from_latest_plan(&mut self, plan: &FetchPlan) {
        for (key, plan_position) in &plan.partitions {
            let Some(position) = self.partitions.get_mut(key) else { continue };
            position.last_sent = plan_position.last_sent;
            position.is_subscribed = plan_position.is_subscribed;
        }
    }

    /// Notes only what the plan's response has told the client.
    fn copy_from_overtaken_plan(&mut self, plan: &FetchPlan) {
        for (key, plan_position) in &plan.partitions {
            let Some(position) = self.partitions.get_mut(key) else { continue };
            position.last_sent = plan_position.last_sent;
        }
    }

    /// Takes the subscriptions out of the session. Returns `None` if it has none, or if they have to be made anew.
    fn take_reusable_subscriptions(&mut self) -> Option<Subscriptions> {
        let subscriptions = self.subscriptions.take()?;
        // When the client removes a partition, its subscription stays until it completes. Start over if too many pile up.
        let max_subscriptions = 2 * self.partitions.len();
        if subscriptions.len() <= max_subscriptions { Some(subscriptions) } else { None }
    }

    fn mark_all_unsubscribed(&mut self) {
        for position in self.partitions.values_mut() {
            position.is_subscribed = false;
        }
    }

    /// Checks that a request with this epoch is the next one of the session, and counts it as a use.
    fn accept_epoch(&mut self, epoch: i32) -> Result<(), ResponseError> {
        if self.next_epoch != epoch {
            return Err(ResponseError::InvalidFetchSessionEpoch);
        }

        self.next_epoch = if epoch == i32::MAX { FIRST_INCREMENTAL_EPOCH } else { epoch + 1 };
        self.last_used = Instant::now();
        Ok(())
    }

    fn is_full_read_due(&self, catalog_version: u64) -> bool {
        let interval = FULL_READ_INTERVAL_PER_PARTITION * self.partitions.len() as u32;
        self.last_full_read.catalog_version != catalog_version
            || self.last_full_read.at.elapsed() >= interval.clamp(MIN_FULL_READ_INTERVAL, MAX_FULL_READ_INTERVAL)
    }

    /// Adds all partitions to the plan, and notes the time of this full read.
    fn add_all(&mut self, plan: &mut FetchPlan) {
        plan.partitions.reserve(self.partitions.len().saturating_sub(plan.partitions.len()));
        for (key, position) in &self.partitions {
            plan.partitions.entry(key.clone()).or_insert_with(|| position.clone());
        }
        plan.is_full = true;
        self.last_full_read = FullRead { at: Instant::now(), catalog_version: plan.catalog_version };
    }

    /// Removes the partitions that the request forgets, then adds or updates those that it names.
    fn update(&mut self, request: &FetchRequest) {
        self.remove_forgotten_partitions(request);
        self.store_requested_partitions(request);
    }

    fn remove_forgotten_partitions(&mut self, request: &FetchRequest) {
        for topic in &request.forgotten_topics_data {
            for &index in &topic.partitions {
                let key = FetchKey { name: topic.topic.0.clone(), id: topic.topic_id, index };
                let removed_position = self.partitions.swap_remove(&key);
                if removed_position.is_some() {
                    self.bytes -= estimated_bytes(&key);
                }
            }
        }
        if !request.forgotten_topics_data.is_empty() {
            self.unfinished.retain(|key| self.partitions.contains_key(key));
        }
    }

    /// Stores the client's new positions, and marks their partitions to be read by the next fetch.
    fn store_requested_partitions(&mut self, request: &FetchRequest) {
        for (key, mut position) in requested_partitions(request) {
            match self.partitions.get(&key) {
                Some(old_position) => {
                    position.last_sent = old_position.last_sent;
                    position.is_subscribed = old_position.is_subscribed;
                }
                // A full session ignores further partitions.
                None if self.partitions.len() >= limits::PARTITIONS_PER_FETCH => continue,
                None => self.bytes += estimated_bytes(&key),
            }
            self.unfinished.insert(key.clone());
            self.partitions.insert(key, position);
        }
    }
}

fn requested_partitions(request: &FetchRequest) -> IndexMap<FetchKey, FetchPosition> {
    let mut partitions = IndexMap::new();
    for topic in &request.topics {
        let name = copy_name(&topic.topic.0);
        for partition in &topic.partitions {
            let key = FetchKey { name: name.clone(), id: topic.topic_id, index: partition.partition };
            partitions.insert(key, FetchPosition::new(partition));
        }
    }
    partitions
}

/// Copies the name, which would otherwise keep the request's whole frame in memory as long as the session lives.
fn copy_name(name: &StrBytes) -> StrBytes {
    StrBytes::from_string(name.to_string())
}

/// The approximate size of a partition's entry in its session.
fn estimated_bytes(key: &FetchKey) -> usize {
    // An `IndexMap` also stores a hash and an index for each entry.
    let map_overhead = 2 * size_of::<usize>();
    size_of::<(FetchKey, FetchPosition)>() + map_overhead + key.name.len()
}

impl SessionTable {
    /// Plans a request that names all its partitions. Ends the client's old session, and starts a new one if the request asks for it.
    fn plan_from_scratch(&mut self, request: &FetchRequest, principal: &Principal, catalog_version: u64) -> FetchPlan {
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
    fn advance(&mut self, request: &FetchRequest, principal: &Principal) -> Result<&mut FetchSession, ResponseError> {
        let id = request.session_id;
        let session = self.by_id.get_mut(&id).filter(|session| session.principal == *principal);
        let session = session.ok_or(ResponseError::FetchSessionIdNotFound)?;
        session.accept_epoch(request.session_epoch)?;

        // The update may change the session's size.
        self.bytes -= session.bytes;
        session.update(request);
        self.bytes += session.bytes;

        // The session's growth is already counted, so no further bytes are needed.
        if !self.has_memory(principal, /* further_bytes */ 0) {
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
        // `admits` takes the current total, the increase, and a function that counts what the principal already has.
        COUNT_LIMIT.admits(session_count, 1, count_own_sessions) && self.has_memory(principal, session_bytes)
    }

    /// Whether the sessions are within the memory limit if the principal gets `further_bytes`.
    fn has_memory(&self, principal: &Principal, further_bytes: usize) -> bool {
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
    fn end(&mut self, id: i32, principal: &Principal) {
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
        let session = FetchSession {
            bytes,
            principal: principal.clone(),
            next_epoch: FIRST_INCREMENTAL_EPOCH,
            partitions: partitions.clone(),
            unfinished: IndexSet::new(),
            subscriptions: None,
            last_full_read: FullRead { at: now, catalog_version },
            last_used: now,
        };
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

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::fetch_request::FetchTopic;

    use super::*;

    fn request(partitions: i32, name: &str) -> FetchRequest {
        let partitions = (0..partitions).map(|index| FetchPartition::default().with_partition(index)).collect();
        let name = kafka_protocol::messages::TopicName(StrBytes::from_string(name.to_owned()));
        let topic = FetchTopic::default().with_topic(name).with_partitions(partitions);
        FetchRequest::default().with_session_id(0).with_session_epoch(0).with_topics(vec![topic])
    }

    #[test]
    fn fetch_sessions_end_above_memory_limit() {
        let sessions = FetchSessions::default();
        let alice = Principal::user("alice");
        let large = request(50_000, "a-topic-with-many-partitions");
        let session_id =
            |request: &FetchRequest| sessions.plan(request, &alice, 0).map_or(0, |(plan, _)| plan.session_id);
        let ids: Vec<i32> = (0..50).map(|_| session_id(&large)).take_while(|id| *id != 0).collect();
        assert!(!ids.is_empty() && ids.len() < 50, "{} sessions", ids.len());
        assert!(sessions.sessions.lock().bytes <= limits::FETCH_SESSION_BYTES);
        let more = request(50_000, "another").with_session_id(ids[0]).with_session_epoch(1);
        assert_eq!(sessions.plan(&more, &alice, 0).err(), Some(ResponseError::FetchSessionIdNotFound));
        let end = |id| large.clone().with_session_id(id).with_session_epoch(FINAL_EPOCH);
        for id in &ids {
            let _ = sessions.plan(&end(*id), &alice, 0);
        }
        assert_eq!((sessions.len(), sessions.sessions.lock().bytes), (0, 0));
    }

    #[test]
    fn throttled_fetch_continues_session_and_starts_none() {
        let sessions = FetchSessions::default();
        let alice = Principal::user("alice");
        assert_eq!(sessions.continue_throttled(&request(1, "t"), &alice), Ok(0));
        assert!(sessions.is_empty());
        let (plan, _) = sessions.plan(&request(1, "t"), &alice, 0).unwrap_or_else(|error| panic!("{error}"));
        let next = FetchRequest::default().with_session_id(plan.session_id).with_session_epoch(1);
        assert_eq!(sessions.continue_throttled(&next, &alice), Ok(plan.session_id));
        assert_eq!(sessions.continue_throttled(&next, &alice), Err(ResponseError::InvalidFetchSessionEpoch));
        let (new, _) = sessions.plan(&request(1, "t"), &alice, 0).unwrap_or_else(|error| panic!("{error}"));
        assert_eq!((sessions.end_if_new(&new, &alice), sessions.len()), (0, 1));
    }

    #[test]
    fn another_principal_gets_a_session_when_one_has_all() {
        let sessions = FetchSessions::default();
        let request = request(1, "orders");
        let start = |user| sessions.plan(&request, &Principal::user(user), 0).expect("a plan").0.session_id;
        while start("greedy") != 0 {}
        assert_eq!(sessions.len(), limits::FETCH_SESSIONS);
        assert_ne!(start("other"), 0);
    }
}
