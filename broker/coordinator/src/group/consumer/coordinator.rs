//! Requests to consumer groups. Each changes the group under its lock, appends the change as one batch and returns when
//! that is durable. Groups move between the classic and the consumer protocol here.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use lockgate_catalog::CatalogImage;

use super::heartbeat::{ConsumerHeartbeatRequest, ConsumerHeartbeatResponse};
use super::{ConsumerGroup, ConsumerProtocol, RequestContext, ShardZones};
use crate::group::coordinator::{GroupCoordinator, GroupEntry};
use crate::group::member::{JoinError, JoinRequest, JoinResponse, JoinResult};
use crate::group::modern::{GroupError, LEAVE_GROUP_EPOCH};
use crate::group::records::OffsetsTopicKey;
use crate::group::state::{CurrentTime, DurabilityWait, Group, GroupKind};
use crate::runtime::Requester;

/// An error of the whole LeaveGroup request, or a result for each member in it.
type LeaveResult = Result<Vec<Result<(), ResponseError>>, ResponseError>;

impl GroupCoordinator {
    /// Handles a ConsumerGroupHeartbeat. `may_describe` returns whether the client has access to a topic.
    pub async fn consumer_heartbeat(
        self: &Arc<Self>,
        requester: &Requester,
        request: ConsumerHeartbeatRequest,
        may_describe: &(dyn Fn(&str) -> bool + Sync),
    ) -> Result<ConsumerHeartbeatResponse, GroupError> {
        request.check(&self.settings.consumer)?;
        let entry = match request.epoch {
            0 => self.find_or_create(&request.group, Some(requester))?,
            _ => self.runtime.partitions.find(&request.group)?.ok_or_else(|| not_found(&request.group))?,
        };

        let image = self.catalog.image();
        let zones = self.shard_zones();
        let context = RequestContext { image: &image, shard_zones: zones.as_ref(), may_describe };
        let (response, durability) = self.handle_heartbeat(requester, &entry, &request, &context)?;
        durability.wait().await?;
        Ok(response)
    }

    fn shard_zones(&self) -> Option<ShardZones> {
        self.zones.as_ref().and_then(|current| current())
    }

    fn handle_heartbeat(
        self: &Arc<Self>,
        requester: &Requester,
        entry: &Arc<GroupEntry>,
        request: &ConsumerHeartbeatRequest,
        context: &RequestContext,
    ) -> Result<(ConsumerHeartbeatResponse, DurabilityWait), GroupError> {
        let now = self.now();
        let mut group = entry.lock();
        group.check_alive()?;

        let leaving = std::slice::from_ref(&request.member);
        let result = match &mut group.kind {
            GroupKind::Share(_) | GroupKind::Streams(_) => return Err(not_a_consumer_group(&entry.id)),
            GroupKind::Classic(_) if request.epoch != 0 => return Err(not_a_consumer_group(&entry.id)),
            GroupKind::Classic(classic) => {
                let mut consumer = Box::new(ConsumerGroup::from_classic(classic, context)?);
                let mut records = Vec::from_iter(classic.tombstone());
                // The heartbeat upgrades the group. After an error, the group stays classic.
                self.apply_heartbeat(requester, &mut consumer, request, context, now).and_then(|response| {
                    records.extend(consumer.encoded_pending_records());
                    self.append_change(entry, &mut group, records, now)?;
                    consumer.clear_pending();
                    consumer.start_sessions(context.image, now);
                    group.become_modern_group(GroupKind::Consumer(consumer));
                    Ok(response)
                })
            }
            GroupKind::Consumer(consumer) => {
                if request.epoch == LEAVE_GROUP_EPOCH && consumer.should_downgrade_without(leaving) {
                    // `leave` is called only to check the request and build the response. Its changes are rolled back,
                    // because the downgrade removes the member.
                    let response = consumer.leave(request, context);
                    consumer.roll_back();
                    let response = response?;
                    self.downgrade(entry, &mut group, leaving, context.image, now)?;
                    group.note_use(requester);
                    return Ok((response, DurabilityWait::new(&group)));
                }

                self.apply_heartbeat(requester, consumer, request, context, now).and_then(|response| {
                    self.append_pending::<ConsumerProtocol>(entry, &mut group, now)?;
                    Ok(response)
                })
            }
        };

        self.schedule_timer(entry, &mut group);
        group.note_use(requester);
        result.map(|response| (response, DurabilityWait::new(&group)))
    }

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

        let mut records = consumer.encoded_tombstones();
        let key = OffsetsTopicKey::Group { group: Arc::clone(&entry.id) };
        records.push((key.encode(), Some(classic.to_record(None).encode())));
        self.append_change(entry, group, records, now)?;

        tracing::info!(group = %entry.id, members = classic.members.len(), "group downgraded to classic protocol");
        classic.rebalance(now);
        group.become_classic_group(classic, now);
        self.write_metadata(entry, group, now);
        self.schedule_timer(entry, group);
        Ok(())
    }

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

    /// Handles the JoinGroup of a classic member of a consumer group. Returns `None` if the group is of another kind, or
    /// becomes classic because it is empty.
    pub(in crate::group) async fn join_consumer(
        self: &Arc<Self>,
        requester: &Requester,
        entry: &Arc<GroupEntry>,
        join: &JoinRequest,
    ) -> Option<JoinResult> {
        let (response, durability) = match self.join_consumer_now(requester, entry, join) {
            Ok(Some(joined)) => joined,
            Ok(None) => return None,
            Err(error) => return Some(Err(error)),
        };

        match durability.wait().await {
            Ok(()) => Some(Ok(response)),
            Err(code) => Some(Err(JoinError { code, member: Arc::clone(&join.member) })),
        }
    }

    /// The part of [`Self::join_consumer`] that runs under the group's lock. `None` means the same as there.
    fn join_consumer_now(
        self: &Arc<Self>,
        requester: &Requester,
        entry: &Arc<GroupEntry>,
        join: &JoinRequest,
    ) -> Result<Option<(JoinResponse, DurabilityWait)>, JoinError> {
        let now = self.now();
        let image = self.catalog.image();
        let zones = self.shard_zones();
        let context = RequestContext { image: &image, shard_zones: zones.as_ref(), may_describe: &|_| true };

        let mut group = entry.lock();
        let refused = |code| JoinError { code, member: Arc::clone(&join.member) };
        let consumer = match &mut group.kind {
            GroupKind::Classic(_) | GroupKind::Share(_) | GroupKind::Streams(_) => return Ok(None),
            GroupKind::Consumer(consumer) => consumer,
        };

        if consumer.is_empty() {
            let records = consumer.encoded_tombstones();
            self.append_change(entry, &mut group, records, now).map_err(refused)?;
            group.become_empty_classic_group(now);
            return Ok(None);
        }

        let bytes_before = consumer.bytes();
        let joined = match consumer.classic_join(join, &context, now) {
            Ok(joined) => joined,
            Err(error) => {
                consumer.roll_back();
                return Err(error);
            }
        };
        let added_bytes = consumer.bytes().saturating_sub(bytes_before);
        if !self.memory.room(Some(requester)).fits(added_bytes) {
            consumer.roll_back();
            return Err(refused(ResponseError::GroupMaxSizeReached));
        }

        self.append_pending::<ConsumerProtocol>(entry, &mut group, now).map_err(refused)?;
        if group.as_consumer().is_some_and(|consumer| consumer.replaced_last_consumer_member(join)) {
            // The classic member has replaced the last member with the consumer protocol, a static one.
            if let Err(code) = self.downgrade(entry, &mut group, &[], &image, now) {
                tracing::warn!(group = %entry.id, %code, "group cannot be downgraded to classic protocol");
            }
        }

        self.schedule_timer(entry, &mut group);
        group.note_use(requester);
        Ok(Some((joined, DurabilityWait::new(&group))))
    }

    /// Handles a LeaveGroup, with which classic members leave a consumer group or an administrator removes any members.
    /// Returns `None` if the group is of another kind.
    pub(in crate::group) fn leave_consumer(
        self: &Arc<Self>,
        requester: &Requester,
        entry: &Arc<GroupEntry>,
        members: &[(Arc<str>, Option<Arc<str>>)],
    ) -> Option<LeaveResult> {
        let now = self.now();
        let image = self.catalog.image();
        let mut group = entry.lock();
        let leavers = match &group.kind {
            GroupKind::Classic(_) | GroupKind::Share(_) | GroupKind::Streams(_) => return None,
            GroupKind::Consumer(consumer) => consumer.classic_leavers(members),
        };

        let mut ids: Vec<_> = leavers.iter().flatten().cloned().collect();
        ids.sort();
        ids.dedup();
        let result = if ids.is_empty() { Ok(()) } else { self.fence_consumers(entry, &mut group, &ids, &image, now) };

        self.schedule_timer(entry, &mut group);
        group.note_use(requester);

        let per_member = leavers.into_iter().map(|leaver| leaver.map(drop));
        Some(result.map(|()| per_member.collect()))
    }
}

fn not_found(group: &str) -> GroupError {
    GroupError::new(ResponseError::GroupIdNotFound, format!("Consumer group {group} not found."))
}

pub(super) fn not_a_consumer_group(group: &str) -> GroupError {
    GroupError::new(ResponseError::GroupIdNotFound, format!("Group {group} is not a consumer group."))
}
