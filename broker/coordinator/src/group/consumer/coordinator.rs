//! Requests to consumer groups. Each changes the group under its lock, appends the change as one batch and returns when
//! that is durable. Groups move between the classic and the consumer protocol here.

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use lockgate_catalog::CatalogImage;

use super::heartbeat::{ConsumerHeartbeatRequest, ConsumerHeartbeatResponse, GroupError};
use super::member::LEAVE_GROUP_EPOCH;
use super::{ConsumerGroup, RequestContext, ShardZones};
use crate::group::changes::EncodedRecord;
use crate::group::classic::ClassicGroup;
use crate::group::coordinator::{GroupCoordinator, GroupEntry};
use crate::group::member::{JoinError, JoinRequest, JoinResponse, JoinResult, MemberIdentity};
use crate::group::records::OffsetsTopicKey;
use crate::group::state::{CurrentTime, DurabilityWait, Group, GroupChange, GroupKind};

impl GroupCoordinator {
    /// ConsumerGroupHeartbeat. `may_describe` returns whether the client has access to a topic.
    pub async fn consumer_heartbeat(
        self: &Arc<Self>,
        request: ConsumerHeartbeatRequest,
        may_describe: &(dyn Fn(&str) -> bool + Sync),
    ) -> Result<ConsumerHeartbeatResponse, GroupError> {
        request.check(&self.settings.consumer)?;
        let entry = match request.epoch {
            0 => self.find_or_create(&request.group)?,
            _ => self.runtime.partitions.find(&request.group)?.ok_or_else(|| not_found(&request.group))?,
        };
        let (image, zones) = (self.catalog.image(), self.shard_zones());
        let context = RequestContext { image: &image, shard_zones: zones.as_ref(), may_describe };
        let (response, durability) = self.handle_heartbeat(&entry, &request, &context)?;
        durability.wait().await?;
        Ok(response)
    }

    fn shard_zones(&self) -> Option<ShardZones> {
        self.zones.as_ref().and_then(|current| current())
    }

    fn handle_heartbeat(
        self: &Arc<Self>,
        entry: &Arc<GroupEntry>,
        request: &ConsumerHeartbeatRequest,
        context: &RequestContext,
    ) -> Result<(ConsumerHeartbeatResponse, DurabilityWait), GroupError> {
        let now = self.now();
        let mut group = entry.lock();
        if group.is_dead() {
            return Err(ResponseError::CoordinatorNotAvailable.into());
        }
        let leaving = std::slice::from_ref(&request.member);
        let result = match &mut group.kind {
            GroupKind::Share(_) => return Err(not_a_consumer_group(&entry.id)),
            GroupKind::Classic(_) if request.epoch != 0 => return Err(not_a_consumer_group(&entry.id)),
            GroupKind::Classic(classic) => {
                let mut consumer = Box::new(ConsumerGroup::from_classic(classic, context)?);
                let mut records = classic_tombstone(classic);
                // After an error, the group stays classic.
                self.apply_heartbeat(&mut consumer, request, context, now).and_then(|response| {
                    records.extend(encoded(&consumer));
                    self.append_change(entry, &mut group, records, now)?;
                    consumer.clear_pending();
                    consumer.start_sessions(context.image, now);
                    group.become_consumer_group(consumer);
                    Ok(response)
                })
            }
            GroupKind::Consumer(consumer) => {
                if request.epoch == LEAVE_GROUP_EPOCH && consumer.should_downgrade_without(leaving) {
                    // Only for the checks and the response: the downgrade removes the member.
                    let response = consumer.leave(request, context);
                    consumer.roll_back();
                    let response = response?;
                    self.downgrade(entry, &mut group, leaving, context.image, now)?;
                    return Ok((response, DurabilityWait::new(&group)));
                }
                self.apply_heartbeat(consumer, request, context, now).and_then(|response| {
                    self.append_pending(entry, &mut group, now)?;
                    Ok(response)
                })
            }
        };
        self.schedule_timer(entry, &mut group);
        result.map(|response| (response, DurabilityWait::new(&group)))
    }

    /// Applies a heartbeat in memory, within the memory limit. Its records are pending, or reverted after an error.
    fn apply_heartbeat(
        &self,
        consumer: &mut ConsumerGroup,
        request: &ConsumerHeartbeatRequest,
        context: &RequestContext,
        now: CurrentTime,
    ) -> Result<ConsumerHeartbeatResponse, GroupError> {
        let before = consumer.bytes();
        let response = match request.is_leaving() {
            true => consumer.leave(request, context),
            false => consumer.heartbeat(request, context, now),
        };
        let result = response.and_then(|response| {
            let fits = self.memory.has_room_for(consumer.bytes().saturating_sub(before));
            if fits { Ok(response) } else { Err(ResponseError::GroupMaxSizeReached.into()) }
        });
        if result.is_err() {
            consumer.roll_back();
        }
        result
    }

    /// Appends records that are already applied. Responses wait for them with [`DurabilityWait`].
    fn append_change(
        self: &Arc<Self>,
        entry: &Arc<GroupEntry>,
        group: &mut Group,
        records: Vec<EncodedRecord>,
        now: CurrentTime,
    ) -> Result<(), ResponseError> {
        if records.is_empty() {
            return Ok(());
        }
        self.write_batch(entry, group, records, GroupChange::AppliedRecords, now).map(drop)
    }

    /// Appends the group's pending records, or reverts them after an error.
    fn append_pending(
        self: &Arc<Self>,
        entry: &Arc<GroupEntry>,
        group: &mut Group,
        now: CurrentTime,
    ) -> Result<(), ResponseError> {
        let Some(consumer) = group.as_consumer() else { return Ok(()) };
        let records = encoded(consumer).collect();
        let appended = self.append_change(entry, group, records, now);
        if let Some(consumer) = group.as_consumer() {
            if appended.is_ok() { consumer.clear_pending() } else { consumer.roll_back() }
        }
        appended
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
        let mut records: Vec<EncodedRecord> =
            consumer.tombstones().iter().map(|record| record.encode(&entry.id)).collect();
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

    /// Removes members whose deadlines have passed.
    pub(in crate::group) fn fence_expired_members(self: &Arc<Self>, entry: &Arc<GroupEntry>) {
        let now = self.now();
        let image = self.catalog.image();
        let mut group = entry.lock();
        let consumer = match &mut group.kind {
            // See `Group::expire_deadlines`.
            GroupKind::Classic(_) | GroupKind::Share(_) => return,
            GroupKind::Consumer(consumer) => consumer,
        };
        consumer.remove_void_deadlines(now);
        let expired = consumer.expired_members(now);
        if !expired.is_empty()
            && let Err(code) = self.fence_members(entry, &mut group, &expired, &image, now)
        {
            tracing::warn!(group = %group.id, %code, "expired group members cannot be removed yet");
            if let Some(consumer) = group.as_consumer() {
                consumer.postpone_fencing(&expired, now);
            }
        }
        self.schedule_timer(entry, &mut group);
    }

    fn fence_members(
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
        self.append_pending(entry, group, now)
    }

    /// JoinGroup by a classic member of a consumer group. Returns `None` if the group is of another kind, or becomes
    /// classic because it is empty.
    pub(in crate::group) async fn join_consumer(
        self: &Arc<Self>,
        entry: &Arc<GroupEntry>,
        join: &JoinRequest,
    ) -> Option<JoinResult> {
        let (response, durability) = match self.join_consumer_now(entry, join)? {
            Ok(joined) => joined,
            Err(error) => return Some(Err(error)),
        };
        let refused = |code| JoinError { code, member: Arc::clone(&join.member) };
        Some(durability.wait().await.map(|()| response).map_err(refused))
    }

    fn join_consumer_now(
        self: &Arc<Self>,
        entry: &Arc<GroupEntry>,
        join: &JoinRequest,
    ) -> Option<Result<(JoinResponse, DurabilityWait), JoinError>> {
        let now = self.now();
        let (image, zones) = (self.catalog.image(), self.shard_zones());
        let context = RequestContext { image: &image, shard_zones: zones.as_ref(), may_describe: &|_| true };
        let mut group = entry.lock();
        let refused = |code| JoinError { code, member: Arc::clone(&join.member) };
        let consumer = match &mut group.kind {
            GroupKind::Classic(_) | GroupKind::Share(_) => return None,
            GroupKind::Consumer(consumer) => consumer,
        };
        if consumer.is_empty() {
            let records = consumer.tombstones().iter().map(|record| record.encode(&entry.id)).collect();
            return match self.append_change(entry, &mut group, records, now) {
                Ok(()) => {
                    group.become_empty_classic_group(now);
                    None
                }
                Err(code) => Some(Err(refused(code))),
            };
        }
        let before = consumer.bytes();
        let joined = consumer.classic_join(join, &context, now).and_then(|joined| {
            let fits = self.memory.has_room_for(consumer.bytes().saturating_sub(before));
            if fits { Ok(joined) } else { Err(refused(ResponseError::GroupMaxSizeReached)) }
        });
        let joined = match joined {
            Ok(joined) => joined,
            Err(error) => {
                consumer.roll_back();
                return Some(Err(error));
            }
        };
        if let Err(code) = self.append_pending(entry, &mut group, now) {
            return Some(Err(refused(code)));
        }
        if group.as_consumer().is_some_and(|consumer| consumer.replaced_last_consumer_member(join)) {
            // The classic member has replaced the last member with the consumer protocol, a static one.
            if let Err(code) = self.downgrade(entry, &mut group, &[], &image, now) {
                tracing::warn!(group = %entry.id, %code, "group cannot be downgraded to classic protocol");
            }
        }
        self.schedule_timer(entry, &mut group);
        Some(Ok((joined, DurabilityWait::new(&group))))
    }

    /// LeaveGroup by classic members of a consumer group. Returns `None` if the group is of another kind.
    pub(in crate::group) fn leave_consumer(
        self: &Arc<Self>,
        entry: &Arc<GroupEntry>,
        members: &[(Arc<str>, Option<Arc<str>>)],
    ) -> Option<Result<Vec<Result<(), ResponseError>>, ResponseError>> {
        let now = self.now();
        let image = self.catalog.image();
        let mut group = entry.lock();
        let leavers = match &group.kind {
            GroupKind::Classic(_) | GroupKind::Share(_) => return None,
            GroupKind::Consumer(consumer) => consumer.classic_leavers(members),
        };
        let mut ids: Vec<_> = leavers.iter().flatten().cloned().collect();
        ids.sort();
        ids.dedup();
        let result = if ids.is_empty() { Ok(()) } else { self.fence_members(entry, &mut group, &ids, &image, now) };
        self.schedule_timer(entry, &mut group);
        Some(result.map(|()| leavers.into_iter().map(|leaver| leaver.map(drop)).collect()))
    }

    /// Whether the member may commit in this request. `has_member_epoch` is true from OffsetCommit version 9.
    pub fn check_commit_version(&self, identity: &MemberIdentity, has_member_epoch: bool) -> Result<(), ResponseError> {
        let found = self.runtime.partitions.find(&identity.group)?;
        let Some(entry) = found else {
            let is_member = identity.generation >= 0;
            return if is_member && has_member_epoch { Err(ResponseError::GroupIdNotFound) } else { Ok(()) };
        };
        let group = entry.lock();
        let needs_member_epoch = match &group.kind {
            GroupKind::Classic(_) => false,
            GroupKind::Share(_) => return Err(ResponseError::GroupIdNotFound),
            GroupKind::Consumer(consumer) => consumer.uses_member_epochs(&identity.member),
        };
        if needs_member_epoch && !has_member_epoch { Err(ResponseError::UnsupportedVersion) } else { Ok(()) }
    }

    /// Whether a member may fetch offsets with this epoch (from OffsetFetch version 9).
    pub fn check_fetch(&self, group: &str, member: Option<&str>, epoch: i32) -> Result<(), ResponseError> {
        let Some(entry) = self.runtime.partitions.find(group)? else { return Ok(()) };
        let group = entry.lock();
        match &group.kind {
            GroupKind::Classic(_) | GroupKind::Share(_) => Ok(()),
            GroupKind::Consumer(consumer) => consumer.check_fetch(member, epoch),
        }
    }
}

fn not_found(group: &str) -> GroupError {
    GroupError::new(ResponseError::GroupIdNotFound, format!("Consumer group {group} not found."))
}

pub(super) fn not_a_consumer_group(group: &str) -> GroupError {
    GroupError::new(ResponseError::GroupIdNotFound, format!("Group {group} is not a consumer group."))
}

fn encoded(consumer: &ConsumerGroup) -> impl Iterator<Item = (Bytes, Option<Bytes>)> {
    consumer.pending_records().map(|record| record.encode(&consumer.id))
}

/// The tombstone of a classic group that moves to the consumer protocol, if the group was ever stored.
fn classic_tombstone(group: &ClassicGroup) -> Vec<EncodedRecord> {
    let was_stored = group.generation > 0;
    let key = OffsetsTopicKey::Group { group: Arc::clone(&group.id) };
    if was_stored { vec![(key.encode(), None)] } else { Vec::new() }
}
