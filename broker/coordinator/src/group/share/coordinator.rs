//! Heartbeats and timeouts of share groups, and the storing of all their changes: planned records are checked against
//! the limits, appended and applied.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use lockgate_catalog::CatalogImage;
use lockgate_common::tasks::off_worker_if;
use uuid::Uuid;

use super::heartbeat::ShareHeartbeatRequest;
use super::records::ShareRecord;
use super::{ShareGroup, ShareGrowth};
use crate::group::consumer::partitions_by_topic;
use crate::group::coordinator::{GroupCoordinator, GroupEntry, NO_REQUESTER};
use crate::group::limits::{FENCE_RETRY_DELAY, MAX_OFFSETS_PER_GROUP, MAX_QUICK_ITEMS};
use crate::group::modern::{JOIN_GROUP_EPOCH, LEAVE_GROUP_EPOCH, unknown_member};
use crate::group::state::{CurrentTime, DurabilityWait, Group, GroupKind};
use crate::group::{ConsumerHeartbeatResponse, GroupError};
use crate::runtime::{Requester, detach_if_waiting};

/// The map of states is rebuilt when one change has added more than this fraction (1/n) of it. Rebuilding takes linear
/// time, so smaller changes are not worth it.
const REBUILD_DIVISOR: usize = 4;

/// The effect of a heartbeat on the partitions of its member.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AssignmentChange {
    SamePartitions,
    NewPartitions,
}

/// For a change that need not be as durable as the records of any topic.
pub(super) const NO_TOPICS: &[Uuid] = &[];

/// What a change does if no request has had any effect on the group yet.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum IfUnused {
    CreateShareGroup,
    Refuse,
}

impl Group {
    /// Whether no request has had any effect on the group, so that it can still become a share group.
    fn is_unused(&self) -> bool {
        self.is_disposable() && !self.was_stored()
    }

    /// The share group, or Kafka's error for a group of another kind.
    pub(super) fn as_share(&mut self) -> Result<&mut ShareGroup, GroupError> {
        self.check_alive()?;
        match &mut self.kind {
            GroupKind::Share(share) => Ok(share),
            GroupKind::Classic(_) | GroupKind::Consumer(_) | GroupKind::Streams(_) => {
                Err(GroupError::new(ResponseError::GroupIdNotFound, format!("Group {} is not a share group.", self.id)))
            }
        }
    }
}

impl ShareGroup {
    /// Compares the assignment in the planned records of a member's heartbeat with the one that the member has now.
    fn assignment_change(&self, member: &str, records: &[ShareRecord]) -> AssignmentChange {
        let old_partitions = self.members.get(member).map(|member| &member.current.partitions);
        for record in records {
            if let ShareRecord::Current(_, Some(current)) = record
                && old_partitions != Some(&current.partitions)
            {
                return AssignmentChange::NewPartitions;
            }
        }
        AssignmentChange::SamePartitions
    }

    fn apply_planned_records(&mut self, records: Vec<ShareRecord>, new_state_count: usize) {
        for record in records {
            self.apply(record);
        }

        if new_state_count > self.states.len() / REBUILD_DIVISOR {
            // Inserting keys in order leaves the B-tree's nodes half empty. Rebuilding it fills them and saves memory.
            self.states = std::mem::take(&mut self.states).into_iter().collect();
        }
    }
}

impl GroupCoordinator {
    /// Handles a ShareGroupHeartbeat that has passed [`ShareHeartbeatRequest::check`].
    pub async fn share_heartbeat(
        self: &Arc<Self>,
        requester: &Requester,
        request: &ShareHeartbeatRequest,
    ) -> Result<ConsumerHeartbeatResponse, GroupError> {
        let entry = match request.epoch {
            JOIN_GROUP_EPOCH => self.find_or_create(&request.group, Some(requester))?,
            LEAVE_GROUP_EPOCH => self.find_share_group(&request.group)?,
            _ => self.runtime.partitions.find(&request.group)?.ok_or_else(|| {
                GroupError::new(ResponseError::GroupIdNotFound, format!("Share group {} not found.", request.group))
            })?,
        };

        let coordinator = Arc::clone(self);
        let requester = requester.clone();
        let request = request.clone();
        let handling = detach_if_waiting(async move {
            let turn = entry.wait_for_turn().await;
            let handle = || coordinator.handle_share_heartbeat(&requester, &entry, &request);
            if coordinator.is_quick_share_heartbeat(&entry, &request) {
                return handle();
            }
            let topics: Vec<&str> = request.topic_names.iter().flatten().map(|name| &**name).collect();
            coordinator.run_heartbeat(&requester, &entry, turn, &topics, handle).await
        });

        let (response, durability) = handling.await??;
        durability.wait().await?;
        Ok(response)
    }

    /// Whether a heartbeat computes no assignment, and its member has few topics and partitions.
    fn is_quick_share_heartbeat(&self, entry: &GroupEntry, request: &ShareHeartbeatRequest) -> bool {
        if request.epoch <= JOIN_GROUP_EPOCH || request.topic_names.is_some() {
            return false;
        }

        let group = entry.lock();
        let GroupKind::Share(share) = &group.kind else { return true };
        let Some(member) = share.members.get(&request.member) else { return true };
        let is_target_current = share.checked_image_version == Some(self.catalog.image().version)
            && share.epoch.epoch <= share.target_epoch;
        is_target_current && member.metadata.topic_names.len() + member.target.item_count() <= MAX_QUICK_ITEMS
    }

    /// Applies a heartbeat under the group's lock. Its response has to wait until the records are durable.
    fn handle_share_heartbeat(
        self: &Arc<Self>,
        requester: &Requester,
        entry: &Arc<GroupEntry>,
        request: &ShareHeartbeatRequest,
    ) -> Result<(ConsumerHeartbeatResponse, DurabilityWait), GroupError> {
        self.with_group_for(Some(requester), entry, |group, now| {
            // Read the catalog under the lock, so that no heartbeat uses an older version than the one before it.
            let image = self.catalog.image();
            let response = match request.epoch {
                LEAVE_GROUP_EPOCH => self.leave_share_group(entry, group, request, &image, now),
                _ => self.stay_in_share_group(requester, entry, group, request, &image, now),
            };
            response.map(|response| (response, DurabilityWait::new(group)))
        })
    }

    fn stay_in_share_group(
        self: &Arc<Self>,
        requester: &Requester,
        entry: &Arc<GroupEntry>,
        group: &mut Group,
        request: &ShareHeartbeatRequest,
        image: &CatalogImage,
        now: CurrentTime,
    ) -> Result<ConsumerHeartbeatResponse, GroupError> {
        let assignment_change = self.store_share_heartbeat(requester, entry, group, request, image, now)?;

        let config = self.settings.share.of(&entry.id, image);
        let share = group.as_share()?;
        // Later heartbeats need not look for changed topics while the catalog has this version.
        share.checked_image_version = Some(image.version);
        share.set_deadline(&request.member, now.at + config.session_timeout);

        let current = &share.members.get(&request.member).ok_or(ResponseError::UnknownMemberId)?.current;
        // A member that sends its subscribed topics gets its assignment even if that has not changed.
        let sends_assignment = assignment_change == AssignmentChange::NewPartitions || request.topic_names.is_some();
        Ok(ConsumerHeartbeatResponse {
            member: Arc::clone(&request.member),
            epoch: current.epoch,
            heartbeat_interval: Some(config.heartbeat_interval),
            assignment: sends_assignment.then(|| partitions_by_topic(&current.partitions)),
        })
    }

    /// Plans, appends and applies the records of a heartbeat. The first member that joins creates the share group.
    fn store_share_heartbeat(
        self: &Arc<Self>,
        requester: &Requester,
        entry: &Arc<GroupEntry>,
        group: &mut Group,
        request: &ShareHeartbeatRequest,
        image: &CatalogImage,
        now: CurrentTime,
    ) -> Result<AssignmentChange, GroupError> {
        let max_size = self.settings.share.max_size;
        if request.is_joining() && group.is_unused() {
            self.create_share_group(Some(requester), entry, group, now, |share| {
                share.plan_heartbeat(request, image, max_size)
            })?;
            return Ok(AssignmentChange::NewPartitions);
        }

        let share = group.as_share()?;
        let records = share.plan_heartbeat(request, image, max_size)?;
        let assignment_change = share.assignment_change(&request.member, &records);
        self.change_existing_share_group(Some(requester), entry, group, now, records)?;
        Ok(assignment_change)
    }

    fn leave_share_group(
        self: &Arc<Self>,
        entry: &Arc<GroupEntry>,
        group: &mut Group,
        request: &ShareHeartbeatRequest,
        image: &CatalogImage,
        now: CurrentTime,
    ) -> Result<ConsumerHeartbeatResponse, GroupError> {
        let member = Arc::clone(&request.member);
        let share = group.as_share()?;
        if !share.members.contains_key(&member) {
            return Err(unknown_member(&member, &entry.id));
        }

        let records = share.plan_member_removal(std::slice::from_ref(&member), image);
        self.change_existing_share_group(NO_REQUESTER, entry, group, now, records)?;
        Ok(ConsumerHeartbeatResponse { member, epoch: LEAVE_GROUP_EPOCH, heartbeat_interval: None, assignment: None })
    }

    pub(in crate::group) fn remove_expired_share_members(
        self: &Arc<Self>,
        entry: &Arc<GroupEntry>,
        group: &mut Group,
        now: CurrentTime,
    ) {
        let GroupKind::Share(share) = &mut group.kind else { return };
        let expired: Vec<_> = share
            .members
            .iter()
            .filter(|(_, member)| member.session_deadline.is_some_and(|at| at <= now.at))
            .map(|(id, _)| Arc::clone(id))
            .collect();
        if expired.is_empty() {
            return;
        }

        // If the append fails, these deadlines cause another attempt.
        for id in &expired {
            share.set_deadline(id, now.at + FENCE_RETRY_DELAY);
        }

        let image = self.catalog.image();
        let records = share.plan_member_removal(&expired, &image);
        match self.change_existing_share_group(NO_REQUESTER, entry, group, now, records) {
            Ok(()) => {
                for member in &expired {
                    tracing::info!(group = %entry.id, ?member, why = "session timeout", "group member removed");
                }
            }
            Err(GroupError { code, .. }) => {
                tracing::info!(group = %entry.id, %code, "expired group members cannot be removed yet");
            }
        }
    }

    pub(super) fn find_share_group(&self, group: &str) -> Result<Arc<GroupEntry>, GroupError> {
        self.runtime
            .partitions
            .find(group)?
            .ok_or_else(|| GroupError::new(ResponseError::GroupIdNotFound, format!("Group {group} not found.")))
    }

    /// Appends and applies the records that `plan` returns. After an error the group is unchanged.
    pub(super) fn change_share_group(
        self: &Arc<Self>,
        requester: Option<&Requester>,
        entry: &Arc<GroupEntry>,
        group: &mut Group,
        if_unused: IfUnused,
        now: CurrentTime,
        plan: impl FnOnce(&ShareGroup) -> Result<Vec<ShareRecord>, GroupError>,
    ) -> Result<(), GroupError> {
        if if_unused == IfUnused::CreateShareGroup && group.is_unused() {
            self.create_share_group(requester, entry, group, now, plan)
        } else {
            let records = plan(group.as_share()?)?;
            self.change_existing_share_group(requester, entry, group, now, records)
        }
    }

    fn change_existing_share_group(
        self: &Arc<Self>,
        requester: Option<&Requester>,
        entry: &Arc<GroupEntry>,
        group: &mut Group,
        now: CurrentTime,
        records: Vec<ShareRecord>,
    ) -> Result<(), GroupError> {
        group.as_share()?;
        if records.is_empty() {
            return Ok(());
        }

        off_worker_if(records.len() > MAX_QUICK_ITEMS, || {
            let share = group.as_share()?;
            let growth = share.growth(&records);
            self.check_share_limits(requester, share, &growth)?;
            self.append_planned_records(entry, group, &records, now)?;
            group.as_share()?.apply_planned_records(records, growth.states);
            Ok(())
        })
    }

    /// Turns an unused group into a share group, and makes its first change.
    fn create_share_group(
        self: &Arc<Self>,
        requester: Option<&Requester>,
        entry: &Arc<GroupEntry>,
        group: &mut Group,
        now: CurrentTime,
        plan: impl FnOnce(&ShareGroup) -> Result<Vec<ShareRecord>, GroupError>,
    ) -> Result<(), GroupError> {
        let (share, mut records) = ShareGroup::create();
        records.extend(plan(&share)?);

        let growth = share.growth(&records);
        self.check_share_limits(requester, &share, &growth)?;
        self.append_planned_records(entry, group, &records, now)?;
        group.kind = GroupKind::Share(Box::new(share));
        group.as_share()?.apply_planned_records(records, growth.states);
        Ok(())
    }

    fn append_planned_records(
        self: &Arc<Self>,
        entry: &Arc<GroupEntry>,
        group: &mut Group,
        records: &[ShareRecord],
        now: CurrentTime,
    ) -> Result<(), ResponseError> {
        let encoded = records.iter().map(|record| record.encode(&entry.id));
        // The receiver is not needed, because responses wait with a `DurabilityWait`.
        let _receiver = self.write_share_records(entry, group, encoded, now)?;
        Ok(())
    }

    fn check_share_limits(
        &self,
        requester: Option<&Requester>,
        share: &ShareGroup,
        growth: &ShareGrowth,
    ) -> Result<(), GroupError> {
        let ShareGrowth { states, bytes } = *growth;
        if states > 0 && share.states.len() + states > MAX_OFFSETS_PER_GROUP {
            let message = format!("A share group can have at most {MAX_OFFSETS_PER_GROUP} partitions.");
            return Err(GroupError::new(ResponseError::GroupMaxSizeReached, message));
        }
        if !self.memory.room(requester).fits(bytes) {
            return Err(GroupError::memory_limit());
        }
        Ok(())
    }

    /// Changes delivery states with [`Self::change_share_group`], and waits until the change is durable.
    ///
    /// The change has to be as safe as the records of `topics`. A write may count as durable once other brokers have a
    /// copy. If one of the topics waits for object storage instead, this does too.
    pub(super) async fn change_share_states(
        self: &Arc<Self>,
        requester: Option<&Requester>,
        entry: &Arc<GroupEntry>,
        if_unused: IfUnused,
        topics: &[Uuid],
        plan: impl FnOnce(&ShareGroup, CurrentTime) -> Result<Vec<ShareRecord>, GroupError>,
    ) -> Result<(), GroupError> {
        let durability = self.with_group_for(requester, entry, |group, now| {
            let result = self.change_share_group(requester, entry, group, if_unused, now, |share| plan(share, now));
            result.map(|()| DurabilityWait::new(group))
        })?;
        durability.wait().await?;

        let image = self.catalog.image();
        let needs_persisting = topics.iter().any(|topic| {
            // No topic has the empty name, so the log treats it as an unknown topic, which may need object storage.
            let name = image.topic_names.get(topic).map_or("", |name| name.as_str());
            self.runtime.log.is_outlived_by(name)
        });
        if needs_persisting {
            self.runtime.log.persist(entry.partition).await.map_err(|error| self.append_failed(entry, &error))?;
        }
        Ok(())
    }
}
