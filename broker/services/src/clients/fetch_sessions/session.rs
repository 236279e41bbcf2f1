//! The partitions and subscriptions of one fetch session.

use std::time::Duration;

use indexmap::{IndexMap, IndexSet};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::protocol::StrBytes;
use lockgate_auth::Principal;
use lockgate_common::limits;
use tokio::time::Instant;

use super::{FIRST_INCREMENTAL_EPOCH, FetchKey, FetchPlan, FetchPosition, Subscriptions};

/// The time between full reads grows with the size of the session, so that large sessions do not spend their time on them.
const FULL_READ_INTERVAL_PER_PARTITION: Duration = Duration::from_millis(2);
const MIN_FULL_READ_INTERVAL: Duration = Duration::from_secs(1);
const MAX_FULL_READ_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct FetchSession {
    /// Approximate size in memory.
    pub(super) bytes: usize,
    pub(super) principal: Principal,
    /// The epoch that the client's next request has to have.
    next_epoch: i32,
    pub(super) partitions: IndexMap<FetchKey, FetchPosition>,
    /// Partitions that the next fetch reads even if they have not changed. First come those that had more to read after the
    /// last fetch, then those that the new request names.
    pub(super) unfinished: IndexSet<FetchKey>,
    /// `None` while a fetch is using the subscriptions, or if the last fetch did not hand them back.
    pub(super) subscriptions: Option<Subscriptions>,
    last_full_read: FullRead,
    pub(super) last_used: Instant,
}

/// When all partitions of a session were read, and the catalog's version at that time.
struct FullRead {
    at: Instant,
    catalog_version: u64,
}

impl FetchSession {
    pub(super) fn new(
        principal: Principal,
        partitions: IndexMap<FetchKey, FetchPosition>,
        bytes: usize,
        catalog_version: u64,
        now: Instant,
    ) -> Self {
        Self {
            bytes,
            principal,
            next_epoch: FIRST_INCREMENTAL_EPOCH,
            partitions,
            unfinished: IndexSet::new(),
            subscriptions: None,
            last_full_read: FullRead { at: now, catalog_version },
            last_used: now,
        }
    }

    /// Plans a request that continues this session, and lends the subscriptions to it.
    pub(super) fn plan_incremental(&mut self, session_id: i32, catalog_version: u64) -> (FetchPlan, Subscriptions) {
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
    pub(super) fn is_latest_plan(&self, plan: &FetchPlan) -> bool {
        self.next_epoch == plan.next_epoch
    }

    /// Notes what the plan's response has told the client, and which partitions are subscribed.
    pub(super) fn copy_from_latest_plan(&mut self, plan: &FetchPlan) {
        for (key, plan_position) in &plan.partitions {
            let Some(position) = self.partitions.get_mut(key) else { continue };
            position.last_sent = plan_position.last_sent;
            position.is_subscribed = plan_position.is_subscribed;
        }
    }

    /// Notes only what the plan's response has told the client.
    pub(super) fn copy_from_overtaken_plan(&mut self, plan: &FetchPlan) {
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
    pub(super) fn accept_epoch(&mut self, epoch: i32) -> Result<(), ResponseError> {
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
    pub(super) fn add_all(&mut self, plan: &mut FetchPlan) {
        plan.partitions.reserve(self.partitions.len().saturating_sub(plan.partitions.len()));
        for (key, position) in &self.partitions {
            plan.partitions.entry(key.clone()).or_insert_with(|| position.clone());
        }
        plan.is_full = true;
        self.last_full_read = FullRead { at: Instant::now(), catalog_version: plan.catalog_version };
    }

    /// Removes the partitions that the request forgets, then adds or updates those that it names.
    pub(super) fn update(&mut self, request: &FetchRequest) {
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

pub(super) fn requested_partitions(request: &FetchRequest) -> IndexMap<FetchKey, FetchPosition> {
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
pub(super) fn estimated_bytes(key: &FetchKey) -> usize {
    // An `IndexMap` also stores a hash and an index for each entry.
    let map_overhead = 2 * size_of::<usize>();
    size_of::<(FetchKey, FetchPosition)>() + map_overhead + key.name.len()
}
