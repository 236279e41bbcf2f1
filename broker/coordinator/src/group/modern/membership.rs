//! Members that join, stay and leave, and checks for requests with offsets.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use lockgate_catalog::CatalogImage;

use super::{
    CurrentAssignment, GroupRecord, LEAVE_GROUP_STATIC_MEMBER_EPOCH, Member, Metadata, ModernGroup, Partitions,
    Protocol,
};
use crate::group::member::MemberIdentity;
use crate::group::offsets::TopicPartition;
use crate::group::records::OffsetCommitValue;
use crate::group::state::CurrentTime;

type MemberOf<P> = Member<<P as Protocol>::Key, <P as Protocol>::Metadata>;

/// An error with a message for the client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupError {
    pub code: ResponseError,
    pub message: String,
}

impl GroupError {
    pub(in crate::group) fn new(code: ResponseError, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }
}

impl From<ResponseError> for GroupError {
    fn from(code: ResponseError) -> Self {
        // The limit of a namespace is the only policy that the coordinator enforces.
        if code == ResponseError::PolicyViolation {
            return Self::new(
                code,
                "The group's namespace has reached its limit of groups; see `lockgate namespace usage`.",
            );
        }
        Self::new(code, code.to_string())
    }
}

impl<P: Protocol> ModernGroup<P> {
    /// Refuses a new member if the group is full. A static member that returns takes its previous place.
    pub(in crate::group) fn check_group_size(
        &self,
        member: &str,
        instance: Option<&Arc<str>>,
    ) -> Result<(), GroupError> {
        let max = self.settings.consumer.max_size;
        let is_returning_static = instance.is_some_and(|instance| self.static_members.contains_key(instance));
        let has_place = is_returning_static || self.members.contains_key(member);
        if self.members.len() >= max && !has_place {
            let message = format!("The {} group has reached its maximum capacity of {max} members.", P::NAME);
            return Err(GroupError::new(ResponseError::GroupMaxSizeReached, message));
        }
        Ok(())
    }

    /// Returns the member, after replacing a static one that has left; `None` if it is new.
    pub(in crate::group) fn find_or_replace_member(
        &mut self,
        id: &Arc<str>,
        instance: Option<&Arc<str>>,
        epoch: i32,
        owned: Option<&Partitions<P::Key>>,
    ) -> Result<Option<MemberOf<P>>, GroupError> {
        let joins = epoch == 0;

        // A dynamic member is known by its member id alone.
        let Some(instance) = instance else {
            let Some(member) = self.members.get(id) else {
                return if joins { Ok(None) } else { Err(unknown_member(id, &self.id)) };
            };
            check_member_epoch::<P>(member, epoch, owned)?;
            return Ok(Some(member.clone()));
        };

        // A static member's instance id is unknown, belongs to another member id, or belongs to this one.
        let Some(old) = self.static_members.get(instance).cloned() else {
            return if joins { Ok(self.members.get(id).cloned()) } else { Err(unknown_instance(instance)) };
        };
        if old != *id {
            if !joins {
                return Err(fenced_instance(id, instance, &old));
            }
            self.check_instance_released(id, instance, &old)?;
            return Ok(self.replace(&old, id));
        }

        let Some(member) = self.members.get(id).cloned() else { return Err(unknown_member(id, &self.id)) };
        if joins && member.current.epoch == LEAVE_GROUP_STATIC_MEMBER_EPOCH {
            // A static member returns with its previous member id.
            return Ok(self.replace(id, id));
        }
        check_member_epoch::<P>(&member, epoch, owned)?;
        Ok(Some(member))
    }

    /// Checks that member `id` may take an instance id over from member `old`.
    fn check_instance_released(&self, id: &str, instance: &str, old: &str) -> Result<(), GroupError> {
        let released = self
            .members
            .get(old)
            .is_none_or(|member| member.is_classic() || member.current.epoch == LEAVE_GROUP_STATIC_MEMBER_EPOCH);
        if released {
            return Ok(());
        }

        let message = format!(
            "Static member {id} with instance id {instance} cannot join the group because the instance id is owned by \
             {old} member."
        );
        Err(GroupError::new(ResponseError::UnreleasedInstanceId, message))
    }

    /// Replaces a static member's id, and keeps its target and current assignment.
    pub(in crate::group) fn replace(&mut self, old: &Arc<str>, new: &Arc<str>) -> Option<MemberOf<P>> {
        let mut member = self.members.get(old)?.clone();
        let target = self.target_assignments.get(old).cloned().unwrap_or_default();
        member.current.epoch = 0;
        member.current.previous_epoch = 0;
        member.current.since.clear();

        self.remove(old);
        self.put(GroupRecord::MemberMetadata(Arc::clone(new), Some(member.metadata.clone())));
        self.put(GroupRecord::TargetAssignment(Arc::clone(new), Some(target)));
        self.put(GroupRecord::CurrentAssignment(Arc::clone(new), Some(member.current.clone())));
        tracing::info!(group = %self.id, ?old, ?new, "static group member replaced");
        Some(member)
    }

    /// Ends a heartbeat: reconciles the member's assignment, extends its session, and returns the assignment.
    pub(in crate::group) fn keep_member(
        &mut self,
        id: &Arc<str>,
        owned: Option<&Partitions<P::Key>>,
        image: &CatalogImage,
        now: CurrentTime,
    ) -> Result<CurrentAssignment<P::Key>, GroupError> {
        let record_count_before = self.pending.len();
        self.reconcile(id, owned)?;
        let has_changed = self.pending.len() > record_count_before;

        let member = self.members.get(id).ok_or(ResponseError::UnknownMemberId)?;
        let current = member.current.clone();
        let timeout = member.metadata.rebalance_timeout();
        let session = now.at + P::times(self, image).session_timeout;

        let deadlines = self.deadlines_of(id);
        deadlines.session = Some(session);
        // The member may have used the classic protocol before.
        deadlines.join = None;
        deadlines.sync = None;
        if has_changed || deadlines.revocation.is_none() {
            deadlines.revocation =
                if current.revoking.is_empty() { None } else { Some((current.epoch, now.at + timeout)) };
        }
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
            match self.static_members.get(instance) {
                None => return Err(unknown_instance(instance)),
                Some(current) if current != id => return Err(fenced_instance(id, instance, current)),
                Some(_) => {}
            }
        }

        let Some(member) = self.members.get(id) else { return Err(unknown_member(id, &self.id)) };
        if epoch == LEAVE_GROUP_STATIC_MEMBER_EPOCH && instance.is_some() {
            let left = CurrentAssignment {
                epoch,
                revoking: Default::default(),
                since: Default::default(),
                ..member.current.clone()
            };
            self.put(GroupRecord::CurrentAssignment(Arc::clone(id), Some(left)));
            self.deadlines_of(id).revocation = None;
        } else {
            self.fence(std::slice::from_ref(id), image);
        }

        tracing::info!(group = %self.id, member = ?id, epoch, "group member left");
        Ok(())
    }

    /// Removes members. The next target assignment has their partitions.
    pub(in crate::group) fn fence(&mut self, members: &[Arc<str>], image: &CatalogImage) {
        for id in members {
            self.remove(id);
        }
        P::on_members_removed(self, image);
        if self.is_empty() {
            self.put(GroupRecord::TargetAssignmentEpoch(Some(self.epoch.epoch)));
        }
    }

    fn remove(&mut self, id: &Arc<str>) {
        self.put(GroupRecord::CurrentAssignment(Arc::clone(id), None));
        self.put(GroupRecord::TargetAssignment(Arc::clone(id), None));
        self.put(GroupRecord::MemberMetadata(Arc::clone(id), None));
    }

    /// Checks that the client may commit offsets. A tool, which sends no epoch, may if the group has no members. A member may
    /// use an earlier epoch for partitions that it has owned since that epoch. Otherwise each new group epoch would
    /// abort all transactions in progress.
    pub(in crate::group) fn check_commit(
        &self,
        identity: &MemberIdentity,
        offsets: &[(TopicPartition, OffsetCommitValue)],
    ) -> Result<(), ResponseError> {
        if identity.generation < 0 && self.members.is_empty() {
            return Ok(());
        }

        let current = &self.members.get(&identity.member).ok_or(ResponseError::UnknownMemberId)?.current;
        if identity.generation < current.epoch {
            let has_kept_all = offsets.iter().all(|((topic, partition), offset)| {
                let key = self.protocol.key_of(topic, offset);
                key.is_some_and(|key| current.epoch_of(key, *partition) <= identity.generation)
            });
            if has_kept_all {
                return Ok(());
            }
        }
        self.check_epoch_of_member(&identity.member, identity.generation)
    }

    /// Whether a member may fetch offsets with this epoch.
    pub(in crate::group) fn check_fetch(&self, member: Option<&str>, epoch: i32) -> Result<(), ResponseError> {
        match member {
            None if epoch < 0 => Ok(()),
            member => self.check_epoch_of_member(member.unwrap_or_default(), epoch),
        }
    }

    fn check_epoch_of_member(&self, member: &str, epoch: i32) -> Result<(), ResponseError> {
        let member = self.members.get(member).ok_or(ResponseError::UnknownMemberId)?;
        if member.current.epoch == epoch {
            return Ok(());
        }
        Err(if member.is_classic() { ResponseError::IllegalGeneration } else { ResponseError::StaleMemberEpoch })
    }

    /// Whether the member uses the consumer protocol, whose epochs older requests do not have.
    pub(in crate::group) fn uses_member_epochs(&self, member: &str) -> bool {
        self.members.get(member).is_some_and(|member| !member.is_classic())
    }
}

/// Accepts the current epoch, and epoch 0 of a member that joins again. The previous epoch is accepted without
/// additional partitions: the member may not have received the last response.
fn check_member_epoch<P: Protocol>(
    member: &MemberOf<P>,
    epoch: i32,
    owned: Option<&Partitions<P::Key>>,
) -> Result<(), GroupError> {
    let current = &member.current;
    let missed_response = epoch < current.epoch
        && epoch == current.previous_epoch
        && owned.is_some_and(|owned| owned.is_subset(&current.assigned));
    if epoch == current.epoch || epoch == 0 || missed_response {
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
