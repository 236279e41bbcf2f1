//! Requests to consumer groups. Each changes the group under its lock, appends the change as one batch and returns when
//! that is durable.
//!
//! Groups also change their protocol here, with the first and the last member that uses the consumer protocol:
//!
//! | Request | The group is | Result |
//! |---|---|---|
//! | ConsumerGroupHeartbeat that joins | classic | upgraded |
//! | ConsumerGroupHeartbeat or LeaveGroup of the last such member | consumer, with classic members | downgraded |
//! | JoinGroup that takes over the instance id of the last such member | consumer | downgraded |
//! | JoinGroup | consumer, and empty | replaced by an empty classic group |

use std::sync::Arc;

use kafka_protocol::ResponseError;
use lockgate_catalog::CatalogImage;
use lockgate_common::tasks::{off_worker, off_worker_if};

use super::heartbeat::{ConsumerHeartbeatRequest, ConsumerHeartbeatResponse};
use super::regexes::{DueRegex, MayDescribe, RegexMatches};
use super::{ConsumerGroup, ConsumerProtocol, RequestContext, ShardZones};
use crate::group::changes::EncodedRecord;
use crate::group::coordinator::{GroupCoordinator, GroupEntry, JoinAnswer};
use crate::group::limits::MAX_QUICK_ITEMS;
use crate::group::member::{JoinError, JoinRequest, JoinResult};
use crate::group::modern::{GroupError, JOIN_GROUP_EPOCH, LEAVE_GROUP_EPOCH};
use crate::group::records::OffsetsTopicKey;
use crate::group::state::{CurrentTime, DurabilityWait, Group, GroupKind};
use crate::runtime::{Requester, detach_if_waiting};

/// An error of the whole LeaveGroup request, or a result for each member in it.
type LeaveResult = Result<Vec<Result<(), ResponseError>>, ResponseError>;

/// The work that a heartbeat needs.
enum HeartbeatPlan {
    /// It concerns only a few partitions of its own member.
    Quick,
    MayAssign,
    /// It resolves a regular expression first, and may then assign too.
    Resolve(DueRegex),
}

/// The response to a heartbeat, which may be sent only after `durability`.
struct PendingResponse {
    response: ConsumerHeartbeatResponse,
    durability: DurabilityWait,
}

impl GroupCoordinator {
    /// Handles a ConsumerGroupHeartbeat. `may_describe` returns whether the client has access to a topic.
    pub async fn consumer_heartbeat(
        self: &Arc<Self>,
        requester: &Requester,
        request: ConsumerHeartbeatRequest,
        may_describe: impl Fn(&str) -> bool + Send + Sync + 'static,
    ) -> Result<ConsumerHeartbeatResponse, GroupError> {
        request.check(&self.settings.consumer)?;
        let entry = match request.epoch {
            JOIN_GROUP_EPOCH => self.find_or_create(&request.group, Some(requester))?,
            _ => self.runtime.partitions.find(&request.group)?.ok_or_else(|| not_found(&request.group))?,
        };

        let coordinator = Arc::clone(self);
        let requester = requester.clone();
        let handling = detach_if_waiting(async move {
            coordinator.schedule_heartbeat(&requester, &entry, &request, &may_describe).await
        });
        let PendingResponse { response, durability } = handling.await??;
        durability.wait().await?;
        Ok(response)
    }

    /// Resolves the member's regular expression if that is due, and handles the heartbeat on a thread that suits its work.
    async fn schedule_heartbeat(
        self: &Arc<Self>,
        requester: &Requester,
        entry: &Arc<GroupEntry>,
        request: &ConsumerHeartbeatRequest,
        may_describe: &MayDescribe<'_>,
    ) -> Result<PendingResponse, GroupError> {
        let mut turn = entry.wait_for_turn().await;
        let matches = match self.plan_heartbeat(entry, request) {
            HeartbeatPlan::Quick => return self.handle_heartbeat(requester, entry, request, None),
            HeartbeatPlan::MayAssign => None,
            HeartbeatPlan::Resolve(due) => {
                self.resolve_regex(requester, &entry.id, &mut turn, due, may_describe).await?
            }
        };

        let mut topics: Vec<&str> = request.topic_names.iter().flatten().map(|name| &**name).collect();
        if let Some(RegexMatches { topics: Some(matched), .. }) = &matches {
            topics.extend(matched.iter().map(|name| &**name));
        }
        let handle = || self.handle_heartbeat(requester, entry, request, matches.as_ref());
        self.run_heartbeat(requester, entry, turn, &topics, handle).await
    }

    fn plan_heartbeat(&self, entry: &GroupEntry, request: &ConsumerHeartbeatRequest) -> HeartbeatPlan {
        let now = self.now();
        let image = self.catalog.image();
        let zones = self.shard_zones();
        let context = RequestContext { image: &image, shard_zones: zones.as_ref(), matches: None };

        let mut group = entry.lock();
        let consumer = group.as_consumer().map(|consumer| &*consumer);
        if let Some(due) = DueRegex::of(request, consumer, &image, now) {
            return HeartbeatPlan::Resolve(due);
        }

        if let Some(consumer) = consumer
            && request.keeps_subscription()
            && consumer.is_settled_for(&request.member, &image)
            && consumer.are_zones_followed(&context, now)
            && consumer
                .members
                .get(&request.member)
                .is_none_or(|member| member.metadata.topic_names.len() <= MAX_QUICK_ITEMS)
        {
            return HeartbeatPlan::Quick;
        }
        HeartbeatPlan::MayAssign
    }

    fn shard_zones(&self) -> Option<ShardZones> {
        self.zones.as_ref().and_then(|read_zones| read_zones())
    }

    fn handle_heartbeat(
        self: &Arc<Self>,
        requester: &Requester,
        entry: &Arc<GroupEntry>,
        request: &ConsumerHeartbeatRequest,
        matches: Option<&RegexMatches>,
    ) -> Result<PendingResponse, GroupError> {
        let now = self.now();
        let image = self.catalog.image();
        let zones = self.shard_zones();
        let context = &RequestContext { image: &image, shard_zones: zones.as_ref(), matches };

        let mut group = entry.lock();
        group.check_alive()?;

        let leaving_members = std::slice::from_ref(&request.member);
        let result = match &mut group.kind {
            GroupKind::Share(_) | GroupKind::Streams(_) => return Err(not_a_consumer_group(&entry.id)),
            GroupKind::Classic(_) if request.epoch != JOIN_GROUP_EPOCH => return Err(not_a_consumer_group(&entry.id)),
            // An upgrade. The heartbeat changes a converted copy, so that the group stays classic after an error.
            GroupKind::Classic(classic) => {
                let mut consumer = Box::new(ConsumerGroup::from_classic(classic, context)?);
                let tombstone = classic.tombstone();
                self.apply_heartbeat(requester, &mut consumer, request, context, now).and_then(|response| {
                    self.finish_upgrade(entry, &mut group, consumer, tombstone, context.image, now)?;
                    Ok(response)
                })
            }
            // A downgrade. `downgrade` itself removes the member and schedules the timer, so this arm returns early.
            GroupKind::Consumer(consumer)
                if request.epoch == LEAVE_GROUP_EPOCH && consumer.should_downgrade_without(leaving_members) =>
            {
                let response = dry_run_leave(consumer, request, context)?;
                self.downgrade(entry, &mut group, leaving_members, context.image, now)?;
                group.note_use(requester);
                return Ok(PendingResponse { response, durability: DurabilityWait::new(&group) });
            }
            GroupKind::Consumer(consumer) => {
                self.apply_heartbeat(requester, consumer, request, context, now).and_then(|response| {
                    self.append_pending::<ConsumerProtocol>(entry, &mut group, now)?;
                    Ok(response)
                })
            }
        };

        // Even a refused heartbeat may have set deadlines, so its error is returned only after these steps.
        self.update_timer_and_memory(entry, &mut group);
        group.note_use(requester);
        let response = result?;
        Ok(PendingResponse { response, durability: DurabilityWait::new(&group) })
    }

    /// Applies a heartbeat in memory, and rolls the group back if it is refused or exceeds the memory limit. The caller
    /// has to append the group's pending records.
    fn apply_heartbeat(
        &self,
        requester: &Requester,
        consumer: &mut ConsumerGroup,
        request: &ConsumerHeartbeatRequest,
        context: &RequestContext,
        now: CurrentTime,
    ) -> Result<ConsumerHeartbeatResponse, GroupError> {
        self.change_in_memory(requester, consumer, |consumer| {
            if request.is_leaving() {
                consumer.leave(request, context)
            } else {
                consumer.heartbeat(request, context, now)
            }
        })
    }

    /// Replaces a classic group with `consumer`, first in the log and then in memory.
    fn finish_upgrade(
        self: &Arc<Self>,
        entry: &Arc<GroupEntry>,
        group: &mut Group,
        mut consumer: Box<ConsumerGroup>,
        classic_tombstone: Option<EncodedRecord>,
        image: &CatalogImage,
        now: CurrentTime,
    ) -> Result<(), ResponseError> {
        // A classic group that was never stored has no tombstone.
        let mut records = Vec::from_iter(classic_tombstone);
        records.extend(consumer.encoded_pending_records());
        self.append_change(entry, group, records, now)?;

        consumer.clear_pending();
        consumer.start_sessions(image, now);
        group.become_modern_group(GroupKind::Consumer(consumer));
        Ok(())
    }

    /// Moves a consumer group without its `leaving` members to the classic protocol, and starts a rebalance.
    fn downgrade(
        self: &Arc<Self>,
        entry: &Arc<GroupEntry>,
        group: &mut Group,
        leaving: &[Arc<str>],
        image: &CatalogImage,
        now: CurrentTime,
    ) -> Result<(), ResponseError> {
        let Some(consumer) = group.as_consumer() else { return Err(ResponseError::GroupIdNotFound) };
        let mut classic = consumer.to_classic(leaving, image, now);

        // One batch deletes the consumer group and stores the classic one.
        let mut records = consumer.encoded_tombstones();
        let key = OffsetsTopicKey::Group { group: Arc::clone(&entry.id) };
        records.push((key.encode(), Some(classic.to_record().encode())));
        self.append_change(entry, group, records, now)?;

        tracing::info!(group = %entry.id, members = classic.members.len(), "group downgraded to classic protocol");
        classic.rebalance(now);
        group.become_classic_group(classic, now);
        self.write_metadata(entry, group, now);
        self.update_timer_and_memory(entry, group);
        Ok(())
    }

    /// Removes members from a consumer group, which may downgrade it.
    pub(in crate::group) fn fence_consumers(
        self: &Arc<Self>,
        entry: &Arc<GroupEntry>,
        group: &mut Group,
        members: &[Arc<str>],
        image: &CatalogImage,
        now: CurrentTime,
    ) -> Result<(), ResponseError> {
        let Some(consumer) = group.as_consumer() else { return Ok(()) };
        if consumer.should_downgrade_without(members) {
            return self.downgrade(entry, group, members, image, now);
        }
        consumer.fence(members, image);
        self.append_pending::<ConsumerProtocol>(entry, group, now)
    }

    /// Handles the JoinGroup of a classic member of a consumer group. Returns `None` if the group is of another kind,
    /// or becomes classic because it is empty.
    pub(in crate::group) fn join_consumer(
        self: &Arc<Self>,
        requester: &Requester,
        entry: &Arc<GroupEntry>,
        join: &JoinRequest,
    ) -> Result<Option<JoinAnswer>, JoinError> {
        let mut group = entry.lock();
        if group.as_consumer().is_none() {
            return Ok(None);
        }
        // A classic member gets a new assignment at once, and its topics are not known before its subscription is decoded.
        off_worker(|| self.join_locked_consumer(requester, entry, &mut group, join))
    }

    fn join_locked_consumer(
        self: &Arc<Self>,
        requester: &Requester,
        entry: &Arc<GroupEntry>,
        group: &mut Group,
        join: &JoinRequest,
    ) -> Result<Option<JoinAnswer>, JoinError> {
        let now = self.now();
        let image = self.catalog.image();
        let zones = self.shard_zones();
        let context = RequestContext { image: &image, shard_zones: zones.as_ref(), matches: None };
        let refused = |code| JoinError { code, member: Arc::clone(&join.member) };
        let Some(consumer) = group.as_consumer() else { return Ok(None) };

        // An empty group takes the protocol of its first member, so the caller handles this as a classic join.
        if consumer.is_empty() {
            let records = consumer.encoded_tombstones();
            self.append_change(entry, group, records, now).map_err(refused)?;
            group.become_empty_classic_group(now);
            return Ok(None);
        }

        let response = self.apply_classic_join(requester, consumer, join, &context, now)?;
        self.append_pending::<ConsumerProtocol>(entry, group, now).map_err(refused)?;

        self.downgrade_after_join(entry, group, join, &image, now);
        self.update_timer_and_memory(entry, group);
        group.note_use(requester);
        Ok(Some(JoinAnswer::WhenDurable { response, durability: DurabilityWait::new(group) }))
    }

    /// Downgrades the group if the joining static member has replaced its last member with the consumer protocol. A
    /// failure is only logged, because the join itself has succeeded.
    fn downgrade_after_join(
        self: &Arc<Self>,
        entry: &Arc<GroupEntry>,
        group: &mut Group,
        join: &JoinRequest,
        image: &CatalogImage,
        now: CurrentTime,
    ) {
        let needs_downgrade = group.as_consumer().is_some_and(|consumer| consumer.replaced_last_consumer_member(join));
        if !needs_downgrade {
            return;
        }

        // No member has to leave, because the join has already removed the one that it replaced.
        if let Err(code) = self.downgrade(entry, group, &[], image, now) {
            tracing::warn!(group = %entry.id, %code, "group cannot be downgraded to classic protocol");
        }
    }

    /// Applies a JoinGroup in memory. Rolls the group back if the request is refused or exceeds the memory limit.
    fn apply_classic_join(
        &self,
        requester: &Requester,
        consumer: &mut ConsumerGroup,
        join: &JoinRequest,
        context: &RequestContext,
        now: CurrentTime,
    ) -> JoinResult {
        let bytes_before = consumer.memory_bytes();
        let response = match consumer.classic_join(join, context, now) {
            Ok(response) => response,
            Err(error) => {
                consumer.roll_back();
                return Err(error);
            }
        };

        let added_bytes = consumer.memory_bytes().saturating_sub(bytes_before);
        if !self.memory.room(Some(requester)).fits(added_bytes) {
            consumer.roll_back();
            return Err(JoinError { code: ResponseError::GroupMaxSizeReached, member: Arc::clone(&join.member) });
        }
        Ok(response)
    }

    /// Handles a LeaveGroup, with which classic members leave a consumer group or an administrator removes any members.
    /// Each member is given as member id and instance id. Returns `None` if the group is of another kind.
    pub(in crate::group) fn leave_consumer(
        self: &Arc<Self>,
        requester: &Requester,
        entry: &Arc<GroupEntry>,
        members: &[(Arc<str>, Option<Arc<str>>)],
    ) -> Option<LeaveResult> {
        let now = self.now();
        let image = self.catalog.image();
        let mut group = entry.lock();
        let lookups = match &group.kind {
            GroupKind::Classic(_) | GroupKind::Share(_) | GroupKind::Streams(_) => return None,
            GroupKind::Consumer(consumer) => consumer.classic_leavers(members),
        };

        let mut ids: Vec<_> = lookups.iter().filter_map(|lookup| lookup.as_ref().ok()).cloned().collect();
        ids.sort();
        ids.dedup();
        let result = if ids.is_empty() {
            Ok(())
        } else {
            off_worker_if(entry.size().is_large(), || self.fence_consumers(entry, &mut group, &ids, &image, now))
        };

        self.update_timer_and_memory(entry, &mut group);
        group.note_use(requester);

        if let Err(code) = result {
            return Some(Err(code));
        }
        let member_results = lookups.into_iter().map(|lookup| lookup.map(|_id| ())).collect();
        Some(Ok(member_results))
    }
}

/// Checks the heartbeat of a leaving member and returns its response, but leaves the member in the group.
fn dry_run_leave(
    consumer: &mut ConsumerGroup,
    request: &ConsumerHeartbeatRequest,
    context: &RequestContext,
) -> Result<ConsumerHeartbeatResponse, GroupError> {
    let result = consumer.leave(request, context);
    consumer.roll_back();
    result
}

fn not_found(group: &str) -> GroupError {
    GroupError::new(ResponseError::GroupIdNotFound, format!("Consumer group {group} not found."))
}

pub(super) fn not_a_consumer_group(group: &str) -> GroupError {
    GroupError::new(ResponseError::GroupIdNotFound, format!("Group {group} is not a consumer group."))
}
