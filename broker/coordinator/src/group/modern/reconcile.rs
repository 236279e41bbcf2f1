//! Reconciles a member's current assignment with its target. The member first revokes partitions and reports that, then
//! gets those that other members have revoked.

use std::sync::Arc;

use kafka_protocol::ResponseError;

use super::{
    AssignmentEpochs, CurrentAssignment, GroupError, GroupRecord, Member, MemberState, ModernGroup, Partitions,
    Protocol,
};

impl<P: Protocol> ModernGroup<P> {
    /// Moves a member one step towards its target. `owned` are the partitions in its request, if any.
    pub(in crate::group) fn reconcile(
        &mut self,
        id: &Arc<str>,
        owned: Option<&Partitions<P::Key>>,
    ) -> Result<(), GroupError> {
        let Some(member) = self.members.get(id) else { return Ok(()) };
        if member.is_reconciled_to(self.target_assignment_epoch) {
            return Ok(());
        }

        let current = &member.current;
        // The epoch that the member gets if it has to revoke partitions in this step.
        let epoch = match current.state {
            MemberState::UnrevokedPartitions if may_still_have(owned, &current.revoking) => return Ok(()),
            MemberState::UnrevokedPartitions if P::RAISES_EPOCH_AFTER_REVOCATION => {
                (current.epoch + 1).min(self.target_assignment_epoch)
            }
            MemberState::Stable | MemberState::UnrevokedPartitions | MemberState::UnreleasedPartitions => current.epoch,
            MemberState::Unknown if owned.is_none_or(|owned| !owned.is_empty()) => {
                return Err(GroupError::new(
                    ResponseError::FencedMemberEpoch,
                    format!(
                        "The {} group member is in a unknown state. The member must abandon all its partitions and \
                         rejoin.",
                        P::NAME
                    ),
                ));
            }
            MemberState::Unknown => self.target_assignment_epoch,
        };

        let next = self.next_assignment(id, member, epoch, owned);
        if next != *current {
            self.put(GroupRecord::CurrentAssignment(Arc::clone(id), Some(next)));
        }
        Ok(())
    }

    fn next_assignment(
        &self,
        id: &str,
        member: &Member<P::Key, P::Metadata>,
        epoch: i32,
        owned: Option<&Partitions<P::Key>>,
    ) -> CurrentAssignment<P::Key> {
        let current = &member.current;
        let none = Partitions::default();
        let target = self.target_assignments.get(id).unwrap_or(&none);
        let (assigned, revoking) = Self::split_by_target(&current.assigned, target);

        let mut next = CurrentAssignment { epoch, previous_epoch: current.epoch, assigned, ..Default::default() };
        if !revoking.is_empty() && may_still_have(owned, &revoking) {
            // An active task becomes a standby in the response that revokes it.
            for (key, partition) in revoking.partitions() {
                if let Some(standby) = P::standby_of(&key)
                    && target.contains(standby.clone(), partition)
                    && self.is_free_for(id, &member.metadata, &standby, partition)
                {
                    next.assigned.insert(standby, partition);
                }
            }
            next.state = MemberState::UnrevokedPartitions;
            next.revoking = revoking;
        } else {
            // Nothing is left to revoke, so the member gets the partitions of its target that no other member owns.
            next.epoch = self.target_assignment_epoch;
            for (key, partition) in target.partitions() {
                let has_already = next.assigned.contains(key.clone(), partition);
                if !has_already && !self.is_free_for(id, &member.metadata, &key, partition) {
                    next.state = MemberState::UnreleasedPartitions;
                    continue;
                }
                if let Some(standby) = P::standby_of(&key) {
                    next.assigned.remove(standby, partition);
                }
                next.assigned.insert(key, partition);
            }
        }

        // The partitions that the member keeps also keep the epochs in which it got them.
        let mut since = AssignmentEpochs::new();
        for (key, partition) in next.owned() {
            if !current.assigned.contains(key.clone(), partition) {
                continue;
            }
            let assigned_epoch = current.epoch_of(key.clone(), partition);
            if assigned_epoch < next.epoch {
                since.insert((key, partition), assigned_epoch);
            }
        }
        next.since = since;
        next
    }

    /// Splits a member's partitions into those that it keeps and those that it has to revoke.
    fn split_by_target(
        current: &Partitions<P::Key>,
        target: &Partitions<P::Key>,
    ) -> (Partitions<P::Key>, Partitions<P::Key>) {
        let mut assigned = Partitions::default();
        let mut revoking = Partitions::default();
        for (key, partition) in current.partitions() {
            if target.contains(key.clone(), partition) {
                assigned.insert(key, partition);
            } else {
                revoking.insert(key, partition);
            }
        }

        // A standby that is to become active stays until then. If it were revoked, the member would close its stores.
        for (key, partition) in target.partitions() {
            if let Some(standby) = P::standby_of(&key)
                && revoking.contains(standby.clone(), partition)
            {
                revoking.remove(standby.clone(), partition);
                assigned.insert(standby, partition);
            }
        }
        (assigned, revoking)
    }

    /// Whether no other member owns anything that this one needs for the partition.
    fn is_free_for(&self, id: &str, metadata: &P::Metadata, key: &P::Key, partition: i32) -> bool {
        P::claims(metadata, key.clone(), partition)
            .all(|claim| self.owners.get(&claim).is_none_or(|owner| &**owner == id))
    }
}

/// Whether a member may still have any of `partitions`: it has reported one of them, or sent no report.
fn may_still_have<K: Clone + Ord>(owned: Option<&Partitions<K>>, partitions: &Partitions<K>) -> bool {
    owned.is_none_or(|owned| owned.overlaps(partitions))
}
