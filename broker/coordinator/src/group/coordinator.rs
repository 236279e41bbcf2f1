//! The group coordinator's requests. Each finds its group, changes it under its lock and, where it stores something,
//! returns when that is durable.
//!
//! JoinGroup, SyncGroup, Heartbeat and LeaveGroup belong to the classic protocol, but a consumer group accepts them
//! too, from members that have not migrated yet.
//!
//! The changes of one connection must keep their order, so a request may not wait for anything but [`in_turn`] before
//! its change.

use std::collections::HashMap;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use lockgate_catalog::Catalog;
use lockgate_catalog::acl::ResourceType;
use lockgate_common::clock::Clock;
use lockgate_common::tasks::off_worker_if;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::causes::RebalanceCauses;
use super::changes::wait_until_durable;
use super::limits::{MAX_GROUPS, MAX_NAME_BYTES, MAX_PROTOCOLS, MAX_QUICK_ITEMS};
use super::lock::{GroupLock, in_turn};
use super::member::{JoinError, JoinRequest, JoinResponse, JoinResult, MemberIdentity, SyncRequest, SyncResult};
use super::memory::GroupMemory;
use super::state::{CurrentTime, DurabilityWait, Group, GroupKind};
use super::timers::GroupTimers;
use super::{GroupCoordinatorSettings, ShardZoneSource};
use crate::runtime::{CoordinatorEntry, CoordinatorRuntime, Requester, StateLog, WorkQueue};

/// A group and its lock. The lock is never held across an await, nor while the partition's lock is taken.
pub(super) type GroupEntry = CoordinatorEntry<GroupLock>;

/// Coordinates the groups of this broker's partitions while [`crate::runtime::Coordinator::run`] runs.
pub struct GroupCoordinator {
    pub(super) settings: Arc<GroupCoordinatorSettings>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) runtime: CoordinatorRuntime<GroupLock>,
    pub(super) catalog: Arc<Catalog>,
    /// Tells the availability zones of the partitions, so that members can get partitions in their own zone.
    pub(super) zones: Option<ShardZoneSource>,
    pub causes: RebalanceCauses,
    pub(super) timers: GroupTimers,
    pub(super) memory: GroupMemory,
    pub(super) slow_regex_queue: WorkQueue,
    /// Runs the heartbeats that make a group much larger.
    pub(super) growing_group_queue: WorkQueue,
    /// By partition of the offsets topic. Heartbeats are refused without the lease, so members cannot extend their sessions.
    pub(super) lease_last_missing_at: Mutex<HashMap<i32, Instant>>,
}

/// This many comparisons of names, or moves of members in their list, take as long as one of [`MAX_QUICK_ITEMS`].
const COMPARISONS_PER_ITEM: usize = 100;

/// For a change that counts towards no principal's limits, such as that of a timer, a mirror or another broker.
pub(super) const NO_REQUESTER: Option<&Requester> = None;

/// The answer to a JoinGroup that was not refused at once.
pub(super) enum JoinAnswer {
    /// The member has joined a consumer group.
    WhenDurable {
        response: JoinResponse,
        durability: DurabilityWait,
    },
    Pending(oneshot::Receiver<JoinResult>),
}

/// The answer to a SyncGroup. Only a classic group can make a member wait for it.
enum SyncAnswer {
    Ready(SyncResult),
    Pending(oneshot::Receiver<SyncResult>),
}

impl GroupCoordinator {
    pub fn new(
        settings: GroupCoordinatorSettings,
        clock: Arc<dyn Clock>,
        log: Arc<dyn StateLog>,
        catalog: Arc<Catalog>,
        zones: Option<ShardZoneSource>,
    ) -> Arc<Self> {
        Arc::new(Self {
            settings: Arc::new(settings),
            clock,
            runtime: CoordinatorRuntime::new(log, ResourceType::Group, MAX_GROUPS),
            catalog,
            zones,
            causes: RebalanceCauses::default(),
            timers: GroupTimers::default(),
            memory: GroupMemory::default(),
            slow_regex_queue: WorkQueue::default(),
            growing_group_queue: WorkQueue::default(),
            lease_last_missing_at: Mutex::default(),
        })
    }

    /// Joins a group and waits for its next generation.
    pub async fn join(self: &Arc<Self>, requester: &Requester, join: JoinRequest) -> JoinResult {
        let refused = |code| JoinError { code, member: Arc::clone(&join.member) };
        self.check_join(&join).map_err(refused)?;
        let is_new_member = join.member.is_empty();
        let entry = if is_new_member {
            self.find_or_create(&join.group, Some(requester)).map_err(refused)?
        } else {
            self.find_member_group(&join.group).map_err(refused)?
        };

        let member = Arc::clone(&join.member);
        let refused = |code| JoinError { code, member: Arc::clone(&member) };
        let coordinator = Arc::clone(self);
        let requester = requester.clone();
        let answer = in_turn(entry, move |entry| coordinator.join_now(&requester, entry, join));

        match answer.await.map_err(refused)?? {
            JoinAnswer::WhenDurable { response, durability } => {
                durability.wait().await.map_err(refused)?;
                Ok(response)
            }
            // The sender is dropped if the member joins again on another connection.
            JoinAnswer::Pending(receiver) => receiver.await.unwrap_or(Err(refused(ResponseError::NotCoordinator))),
        }
    }

    fn join_now(
        self: &Arc<Self>,
        requester: &Requester,
        entry: &Arc<GroupEntry>,
        join: JoinRequest,
    ) -> Result<JoinAnswer, JoinError> {
        if let Some(answer) = self.join_consumer(requester, entry, &join)? {
            return Ok(answer);
        }

        let member = Arc::clone(&join.member);
        let receiver = self.with_group_for(Some(requester), entry, |group, now| {
            self.replace_empty_streams_group(entry, group, now)?;
            // Each protocol of the request may be compared with each protocol of each member.
            let comparisons = group.member_count() * join.protocols.len() * join.protocols.len();
            let is_slow = comparisons > MAX_QUICK_ITEMS * COMPARISONS_PER_ITEM;
            Ok(off_worker_if(is_slow, || group.join(join, self.memory.room(Some(requester)), now)))
        });
        receiver.map(JoinAnswer::Pending).map_err(|code| JoinError { code, member })
    }

    fn check_join(&self, join: &JoinRequest) -> Result<(), ResponseError> {
        check_group_id(&join.group)?;
        let allowed_timeouts = self.settings.min_session_timeout..=self.settings.max_session_timeout;
        if !allowed_timeouts.contains(&join.session_timeout) {
            return Err(ResponseError::InvalidSessionTimeout);
        }

        let required_names = [&join.protocol_type, &join.client_id, &join.client_host];
        let mut names =
            join.protocols.iter().map(|protocol| &protocol.name).chain(&join.instance).chain(required_names);
        if join.protocols.len() > MAX_PROTOCOLS || names.any(|name| name.len() > MAX_NAME_BYTES) {
            return Err(ResponseError::InvalidRequest);
        }
        Ok(())
    }

    /// Handles a SyncGroup: returns the member's assignment. The leader's request also stores the assignments of all.
    pub async fn sync(self: &Arc<Self>, requester: &Requester, sync: SyncRequest) -> SyncResult {
        check_group_id(&sync.identity.group)?;
        let entry = self.find_member_group(&sync.identity.group)?;

        let image = self.catalog.image();
        let answer = self.with_group_for(Some(requester), &entry, |group, now| match &mut group.kind {
            GroupKind::Consumer(consumer) => SyncAnswer::Ready(consumer.classic_sync(&sync, &image, now)),
            GroupKind::Share(_) | GroupKind::Streams(_) => SyncAnswer::Ready(Err(ResponseError::UnknownMemberId)),
            GroupKind::Classic(classic) => {
                SyncAnswer::Pending(classic.sync(sync, self.memory.room(Some(requester)), now))
            }
        });

        match answer {
            SyncAnswer::Ready(result) => result,
            SyncAnswer::Pending(receiver) => receiver.await.unwrap_or(Err(ResponseError::NotCoordinator)),
        }
    }

    pub fn heartbeat(&self, requester: &Requester, identity: &MemberIdentity) -> Result<(), ResponseError> {
        check_group_id(&identity.group)?;
        let entry = match self.runtime.partitions.find(&identity.group) {
            // The member cannot expire in the meantime, because sessions start only when the group is loaded.
            Err(ResponseError::CoordinatorLoadInProgress) => return Ok(()),
            Err(code) => return Err(code),
            Ok(None) => return Err(ResponseError::UnknownMemberId),
            Ok(Some(entry)) => entry,
        };

        let now = self.now();
        let mut group = entry.lock();
        match &mut group.kind {
            // No timer is needed: a heartbeat only postpones deadlines.
            GroupKind::Classic(classic) => classic.heartbeat(identity, now),
            GroupKind::Consumer(consumer) => {
                let result = consumer.classic_heartbeat(identity, now);
                self.update_timer_and_memory(&entry, &mut group);
                group.note_use(requester);
                result
            }
            GroupKind::Share(_) | GroupKind::Streams(_) => Err(ResponseError::UnknownMemberId),
        }
    }

    /// Removes members, given by member id, instance id or both. Returns a result for each.
    pub async fn leave(
        self: &Arc<Self>,
        requester: &Requester,
        group: &Arc<str>,
        members: &[(Arc<str>, Option<Arc<str>>)],
        reason: &str,
    ) -> Result<Vec<Result<(), ResponseError>>, ResponseError> {
        check_group_id(group)?;
        let Some(entry) = self.runtime.partitions.find(group)? else {
            return Ok(vec![Err(ResponseError::UnknownMemberId); members.len()]);
        };

        let coordinator = Arc::clone(self);
        let requester = requester.clone();
        let members = members.to_vec();
        let reason = reason.to_owned();
        in_turn(entry, move |entry| coordinator.leave_now(&requester, entry, &members, &reason)).await?
    }

    fn leave_now(
        self: &Arc<Self>,
        requester: &Requester,
        entry: &Arc<GroupEntry>,
        members: &[(Arc<str>, Option<Arc<str>>)],
        reason: &str,
    ) -> Result<Vec<Result<(), ResponseError>>, ResponseError> {
        if let Some(result) = self.leave_consumer(requester, entry, members) {
            return result;
        }

        self.with_group_for(Some(requester), entry, |group, now| {
            group.check_alive()?;
            let classic = match &mut group.kind {
                GroupKind::Classic(classic) => classic,
                // This can only be a consumer group if it has moved to that protocol since the check above.
                GroupKind::Consumer(_) | GroupKind::Share(_) | GroupKind::Streams(_) => {
                    return Ok(vec![Err(ResponseError::UnknownMemberId); members.len()]);
                }
            };

            // Each removal moves the later members up in the list.
            let is_slow = members.len() * classic.members.len() > MAX_QUICK_ITEMS * COMPARISONS_PER_ITEM;
            let results: Vec<_> = off_worker_if(is_slow, || {
                members.iter().map(|(member, instance)| classic.leave(member, instance.as_ref(), reason)).collect()
            });
            if results.iter().any(Result::is_ok) {
                classic.rebalance_remaining(now);
            }
            Ok(results)
        })
    }

    /// Deletes a group without members, and its offsets.
    pub async fn delete_group(self: &Arc<Self>, requester: &Requester, id: &Arc<str>) -> Result<(), ResponseError> {
        check_group_id(id)?;
        let partition = self.runtime.partitions.partition_for(id)?;
        let entry = partition.get(id)?.ok_or(ResponseError::GroupIdNotFound)?;
        let receiver = self.with_group_for(Some(requester), &entry, |group, now| {
            group.check_alive()?;
            if !group.is_empty() {
                return Err(ResponseError::NonEmptyGroup);
            }
            let is_slow = group.size().is_large() || group.offsets.is_large();
            off_worker_if(is_slow, || self.delete(&entry, group, now))
        })?;
        wait_until_durable(receiver).await
    }

    pub(super) fn now(&self) -> CurrentTime {
        CurrentTime { at: Instant::now(), wall_ms: self.clock.now_ms() }
    }

    fn find_member_group(&self, group: &Arc<str>) -> Result<Arc<GroupEntry>, ResponseError> {
        self.runtime.partitions.find(group)?.ok_or(ResponseError::UnknownMemberId)
    }

    /// Returns a group. If it does not exist, creates an empty classic one, whose holder is the requester.
    pub(super) fn find_or_create(
        &self,
        group: &Arc<str>,
        requester: Option<&Requester>,
    ) -> Result<Arc<GroupEntry>, ResponseError> {
        let partition = self.runtime.partitions.partition_for(group)?;
        if let Some(entry) = partition.get(group)? {
            return Ok(entry);
        }

        let holder = self.runtime.admit(group, requester)?;
        let now = self.now();
        let entry = partition.get_or_insert(group, || {
            let mut new_group = Group::new(Arc::clone(group), Arc::clone(&self.settings), now);
            new_group.holder = Some(holder);
            new_group.update_memory_share(&self.memory);
            if let Some(requester) = requester {
                new_group.note_use(requester);
            }
            Ok(GroupLock::new(new_group))
        })?;

        self.runtime.store_holder(&entry, entry.lock().holder.as_ref(), now.wall_ms);
        Ok(entry)
    }
}

pub(super) fn check_group_id(group: &str) -> Result<(), ResponseError> {
    if group.is_empty() || group.len() > MAX_NAME_BYTES { Err(ResponseError::InvalidGroupId) } else { Ok(()) }
}
