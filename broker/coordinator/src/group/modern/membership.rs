//! Members that join, stay in and leave a consumer or streams group.
//!
//! A *dynamic* member is known by its member id alone. A *static* member also has an instance id. It can leave
//! temporarily, and the next member that joins with that instance id takes over its partitions.
//!
//! For example, a client with the instance id `i` restarts:
//!
//! 1. As member `a`, it leaves with epoch -2. It stays in the group with that epoch, and keeps its partitions.
//! 2. It joins as member `b`, with epoch 0. [`ModernGroup::replace`] gives it the place and the partitions of `a`.
//! 3. A late heartbeat of `a` is refused, because `i` now belongs to `b`.
//!
//! `reported_partitions` is `None` if a heartbeat omits them.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use lockgate_catalog::CatalogImage;

use super::member::RevocationDeadline;
use super::reconcile::Reconciled;
use super::{
    CurrentAssignment, GroupError, GroupRecord, JOIN_GROUP_EPOCH, LEAVE_GROUP_STATIC_MEMBER_EPOCH, Member, Metadata,
    ModernGroup, Partitions, Protocol,
};
use crate::group::state::CurrentTime;

type MemberOf<P> = Member<<P as Protocol>::Key, <P as Protocol>::Metadata>;

impl<P: Protocol> ModernGroup<P> {
    /// Refuses a new member if the group is full. A static member that returns takes its previous place.
    pub(in crate::group) fn check_group_size(
        &self,
        member: &str,
        instance: Option<&Arc<str>>,
    ) -> Result<(), GroupError> {
        let max = self.settings.consumer.max_size;
        let is_returning_static = instance.is_some_and(|instance| self.member_ids_by_instance.contains_key(instance));
        let has_place = is_returning_static || self.members.contains_key(member);
        if self.members.len() >= max && !has_place {
            let message = format!("The {} group has reached its maximum capacity of {max} members.", P::NAME);
            return Err(GroupError::new(ResponseError::GroupMaxSizeReached, message));
        }
        Ok(())
    }

    /// Checks the ids and the epoch of a heartbeat, and returns a copy of its member, or `None` if the member is new.
    /// A static member that joins takes the place of the one that has left with the same instance id.
    pub(in crate::group) fn find_or_replace_member(
        &mut self,
        id: &Arc<str>,
        instance: Option<&Arc<str>>,
        epoch: i32,
        reported_partitions: Option<&Partitions<P::Key>>,
    ) -> Result<Option<MemberOf<P>>, GroupError> {
        match instance {
            None => self.find_dynamic_member(id, epoch, reported_partitions),
            Some(instance) => self.find_or_replace_static_member(id, instance, epoch, reported_partitions),
        }
    }

    fn find_dynamic_member(
        &self,
        id: &str,
        epoch: i32,
        reported_partitions: Option<&Partitions<P::Key>>,
    ) -> Result<Option<MemberOf<P>>, GroupError> {
        match self.members.get(id) {
            Some(member) => {
                check_member_epoch::<P>(member, epoch, reported_partitions)?;
                Ok(Some(member.clone()))
            }
            None if epoch == JOIN_GROUP_EPOCH => Ok(None),
            None => Err(unknown_member(id, &self.id)),
        }
    }

    fn find_or_replace_static_member(
        &mut self,
        id: &Arc<str>,
        instance: &str,
        epoch: i32,
        reported_partitions: Option<&Partitions<P::Key>>,
    ) -> Result<Option<MemberOf<P>>, GroupError> {
        let is_joining = epoch == JOIN_GROUP_EPOCH;
        match self.member_ids_by_instance.get(instance).cloned() {
            // The instance id is new. The member id may be new too, or belong to a member that joins again.
            None if is_joining => Ok(self.members.get(id).cloned()),
            None => Err(unknown_instance(instance)),
            Some(owner_id) if owner_id == *id => self.resume_static_member(id, epoch, reported_partitions),
            // A restarted member takes its instance id over from its previous member id.
            Some(owner_id) if is_joining => {
                self.check_instance_released(id, instance, &owner_id)?;
                Ok(self.replace(&owner_id, id))
            }
            Some(owner_id) => Err(fenced_instance(id, instance, &owner_id)),
        }
    }

    /// Handles a static member whose instance id already belongs to its member id.
    fn resume_static_member(
        &mut self,
        id: &Arc<str>,
        epoch: i32,
        reported_partitions: Option<&Partitions<P::Key>>,
    ) -> Result<Option<MemberOf<P>>, GroupError> {
        let Some(member) = self.members.get(id).cloned() else { return Err(unknown_member(id, &self.id)) };
        if epoch == JOIN_GROUP_EPOCH && has_left_temporarily::<P>(&member) {
            // The member returns from a temporary leave. Replacing it with itself resets its epochs.
            return Ok(self.replace(id, id));
        }
        check_member_epoch::<P>(&member, epoch, reported_partitions)?;
        Ok(Some(member))
    }

    /// Checks that member `id` may take an instance id over from member `old`. The old member must have left, unless it
    /// uses the classic protocol, which has no temporary leave.
    fn check_instance_released(&self, id: &str, instance: &str, old: &str) -> Result<(), GroupError> {
        let Some(old_member) = self.members.get(old) else { return Ok(()) };
        if old_member.is_classic() || has_left_temporarily::<P>(old_member) {
            return Ok(());
        }

        let message = format!(
            "Static member {id} with instance id {instance} cannot join the group because the instance id is owned by \
             {old} member."
        );
        Err(GroupError::new(ResponseError::UnreleasedInstanceId, message))
    }

    /// Moves a static member from the id `old` to the id `new`. It keeps its partitions, and its epochs are reset.
    /// Returns a copy of the member, or `None` if `old` does not exist.
    pub(in crate::group) fn replace(&mut self, old: &Arc<str>, new: &Arc<str>) -> Option<MemberOf<P>> {
        let mut member = self.members.get(old)?.clone();
        let target = self.target_assignments.get(old).cloned().unwrap_or_default();
        member.current.epoch = JOIN_GROUP_EPOCH;
        member.current.previous_epoch = JOIN_GROUP_EPOCH;
        member.current.assignment_epochs.clear();

        self.remove(old);
        self.apply_and_queue(GroupRecord::MemberMetadata(Arc::clone(new), Some(member.metadata.clone())));
        self.apply_and_queue(GroupRecord::TargetAssignment(Arc::clone(new), Some(target)));
        self.apply_and_queue(GroupRecord::CurrentAssignment(Arc::clone(new), Some(member.current.clone())));
        tracing::info!(group = %self.id, ?old, ?new, "static group member replaced");
        Some(member)
    }

    /// Takes the last steps of a heartbeat: moves the member towards its target assignment, and updates its deadlines.
    /// Returns its new current assignment.
    pub(in crate::group) fn reconcile_and_renew_session(
        &mut self,
        id: &Arc<str>,
        reported_partitions: Option<&Partitions<P::Key>>,
        image: &CatalogImage,
        now: CurrentTime,
    ) -> Result<CurrentAssignment<P::Key>, GroupError> {
        let reconciled = self.reconcile(id, reported_partitions)?;

        let member = self.members.get(id).ok_or(ResponseError::UnknownMemberId)?;
        let current = member.current.clone();
        let rebalance_timeout = member.metadata.rebalance_timeout();
        let session_deadline = now.at + P::times(self, image).session_timeout;

        let deadlines = self.deadlines_of(id);
        deadlines.session = Some(session_deadline);
        // Clear the deadlines of the classic protocol, which the member may have used before.
        deadlines.join = None;
        deadlines.sync = None;

        // A heartbeat that changes nothing must not extend a running revocation deadline.
        if reconciled == Reconciled::Unchanged && deadlines.revocation.is_some() {
            return Ok(current);
        }
        deadlines.revocation = if current.revoking.is_empty() {
            None
        } else {
            Some(RevocationDeadline { epoch: current.epoch, at: now.at + rebalance_timeout })
        };
        Ok(current)
    }

    /// Handles the last heartbeat of a member. A static member can leave temporarily.
    pub(in crate::group) fn leave_member(
        &mut self,
        id: &Arc<str>,
        instance: Option<&Arc<str>>,
        epoch: i32,
        image: &CatalogImage,
    ) -> Result<(), GroupError> {
        if let Some(instance) = instance {
            match self.member_ids_by_instance.get(instance) {
                None => return Err(unknown_instance(instance)),
                Some(owner_id) if owner_id != id => return Err(fenced_instance(id, instance, owner_id)),
                Some(_) => {}
            }
        }

        let Some(member) = self.members.get(id) else { return Err(unknown_member(id, &self.id)) };
        let is_temporary = epoch == LEAVE_GROUP_STATIC_MEMBER_EPOCH && instance.is_some();
        if is_temporary {
            let kept_assignment = CurrentAssignment {
                epoch,
                revoking: Default::default(),
                assignment_epochs: Default::default(),
                ..member.current.clone()
            };
            self.apply_and_queue(GroupRecord::CurrentAssignment(Arc::clone(id), Some(kept_assignment)));
            self.deadlines_of(id).revocation = None;
        } else {
            self.fence(std::slice::from_ref(id), image);
        }

        tracing::info!(group = %self.id, member = ?id, epoch, "group member left");
        Ok(())
    }

    /// Removes members. The next target assignment gives their partitions to others.
    pub(in crate::group) fn fence(&mut self, members: &[Arc<str>], image: &CatalogImage) {
        for id in members {
            self.remove(id);
        }
        P::on_members_removed(self, image);
        if self.is_empty() {
            // There is nothing to assign, so the empty target assignment is already that of the new epoch.
            self.apply_and_queue(GroupRecord::TargetAssignmentEpoch(Some(self.epoch.epoch)));
        }
    }

    /// Deletes the three records of a member. Unlike [`Self::fence`], it causes no new assignment.
    fn remove(&mut self, id: &Arc<str>) {
        self.apply_and_queue(GroupRecord::CurrentAssignment(Arc::clone(id), None));
        self.apply_and_queue(GroupRecord::TargetAssignment(Arc::clone(id), None));
        self.apply_and_queue(GroupRecord::MemberMetadata(Arc::clone(id), None));
    }
}

fn has_left_temporarily<P: Protocol>(member: &MemberOf<P>) -> bool {
    member.current.epoch == LEAVE_GROUP_STATIC_MEMBER_EPOCH
}

/// Checks the epoch of a heartbeat.
///
/// Accepts the member's current epoch, and the epoch for joining again. Also accepts its previous epoch, because the
/// last response may have been lost, but only if all partitions that the member reports are still assigned to it.
fn check_member_epoch<P: Protocol>(
    member: &MemberOf<P>,
    epoch: i32,
    reported_partitions: Option<&Partitions<P::Key>>,
) -> Result<(), GroupError> {
    let current = &member.current;
    let missed_response = epoch < current.epoch
        && epoch == current.previous_epoch
        && reported_partitions.is_some_and(|reported| reported.is_subset(&current.assigned));
    if epoch == current.epoch || epoch == JOIN_GROUP_EPOCH || missed_response {
        return Ok(());
    }

    let comparison = if epoch > current.epoch { "greater" } else { "smaller" };
    let message = format!(
        "The {} group member has a {comparison} member epoch ({epoch}) than the one known by the group coordinator ({}). \
         The member must abandon all its partitions and rejoin.",
        P::NAME,
        current.epoch
    );
    Err(GroupError::new(ResponseError::FencedMemberEpoch, message))
}

pub(in crate::group) fn unknown_member(member: &str, group: &str) -> GroupError {
    let message = format!("Member {member} is not a member of group {group}.");
    GroupError::new(ResponseError::UnknownMemberId, message)
}

fn unknown_instance(instance: &str) -> GroupError {
    GroupError::new(ResponseError::UnknownMemberId, format!("Instance id {instance} is unknown."))
}

fn fenced_instance(member: &str, instance: &str, by: &str) -> GroupError {
    let message = format!("Static member {member} with instance id {instance} was fenced by member {by}.");
    GroupError::new(ResponseError::FencedInstanceId, message)
}
