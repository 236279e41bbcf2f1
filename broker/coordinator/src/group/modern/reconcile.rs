//! Reconciles a member's current assignment with its target, so that no partition ever has two owners. Each heartbeat
//! moves the member on as far as it can:
//!
//! 1. `UnrevokedPartitions`: the member has to revoke the partitions outside its target, and report that.
//! 2. `UnreleasedPartitions`: it has the target's epoch, but other members still own some of its new partitions.
//! 3. `Stable`: it has its whole target.
//!
//! For example, member A has partitions 0 and 1 in epoch 4. B joins, and the target of epoch 5 gives it partition 1:
//!
//! | Heartbeat | New state | Epoch | Assigned | Revoking |
//! |---|---|---|---|---|
//! | B joins | `UnreleasedPartitions` | 5 | | |
//! | A reports 0 and 1 | `UnrevokedPartitions` | 4 | 0 | 1 |
//! | A reports 0 | `Stable` | 5 | 0 | |
//! | B, again | `Stable` | 5 | 1 | |

use std::sync::Arc;

use kafka_protocol::ResponseError;

use super::{
    AssignmentEpochs, CurrentAssignment, GroupError, GroupRecord, Member, MemberState, ModernGroup, Partitions,
    Protocol,
};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::group) enum Reconciled {
    Changed,
    Unchanged,
}

struct Split<K> {
    assigned: Partitions<K>,
    revoking: Partitions<K>,
}

impl<P: Protocol> ModernGroup<P> {
    /// Moves a member one step towards its target.
    pub(in crate::group) fn reconcile(
        &mut self,
        id: &Arc<str>,
        reported_partitions: Option<&Partitions<P::Key>>,
    ) -> Result<Reconciled, GroupError> {
        let Some(member) = self.members.get(id) else { return Ok(Reconciled::Unchanged) };
        if member.is_reconciled_to(self.target_assignment_epoch) {
            return Ok(Reconciled::Unchanged);
        }

        let current = &member.current;
        let is_still_revoking =
            current.state == MemberState::UnrevokedPartitions && may_still_have(reported_partitions, &current.revoking);
        if is_still_revoking {
            return Ok(Reconciled::Unchanged);
        }

        // A member whose state was stored by a newer release has to start over without partitions.
        let reports_no_partitions = reported_partitions.is_some_and(Partitions::is_empty);
        if current.state == MemberState::Unknown && !reports_no_partitions {
            return Err(unknown_state(P::NAME));
        }

        let next = self.next_assignment(id, member, reported_partitions);
        if next == *current {
            return Ok(Reconciled::Unchanged);
        }
        self.apply_and_queue(GroupRecord::CurrentAssignment(Arc::clone(id), Some(next)));
        Ok(Reconciled::Changed)
    }

    /// Returns the epoch that a member gets if its next step is to revoke partitions.
    fn revocation_epoch(&self, current: &CurrentAssignment<P::Key>) -> i32 {
        match current.state {
            // The member has finished one revocation, and a newer target demands another. Some protocols count that as
            // a step towards the target's epoch.
            MemberState::UnrevokedPartitions if P::RAISES_EPOCH_AFTER_REVOCATION => {
                (current.epoch + 1).min(self.target_assignment_epoch)
            }
            // The usual case: a member stays in its epoch until it has revoked.
            MemberState::Stable | MemberState::UnrevokedPartitions | MemberState::UnreleasedPartitions => current.epoch,
            MemberState::Unknown => self.target_assignment_epoch,
        }
    }

    /// Returns a member's assignment after its next step: revoking partitions if it has to, and otherwise getting more.
    fn next_assignment(
        &self,
        id: &str,
        member: &Member<P::Key, P::Metadata>,
        reported_partitions: Option<&Partitions<P::Key>>,
    ) -> CurrentAssignment<P::Key> {
        let current = &member.current;
        let empty_target = Partitions::default();
        let target = self.target_assignments.get(id).unwrap_or(&empty_target);
        let Split { assigned, revoking } = Self::split_by_target(&current.assigned, target);

        let mut next = CurrentAssignment { previous_epoch: current.epoch, assigned, ..Default::default() };
        let has_to_revoke = !revoking.is_empty() && may_still_have(reported_partitions, &revoking);
        if has_to_revoke {
            next.epoch = self.revocation_epoch(current);
            next.state = MemberState::UnrevokedPartitions;
            next.revoking = revoking;
            self.grant_standbys_of_revoked_tasks(id, &member.metadata, target, &next.revoking, &mut next.assigned);
        } else {
            let withheld_count = self.grant_free_partitions(id, &member.metadata, target, &mut next.assigned);
            next.epoch = self.target_assignment_epoch;
            next.state = if withheld_count == 0 { MemberState::Stable } else { MemberState::UnreleasedPartitions };
        }

        next.assignment_epochs = Self::epochs_of_kept_partitions(current, &next);
        next
    }

    /// Where the target turns an active task in `revoking` into a standby, adds that standby to `assigned`.
    fn grant_standbys_of_revoked_tasks(
        &self,
        id: &str,
        metadata: &P::Metadata,
        target: &Partitions<P::Key>,
        revoking: &Partitions<P::Key>,
        assigned: &mut Partitions<P::Key>,
    ) {
        for (key, partition) in revoking.partitions() {
            if let Some(standby) = P::standby_of(&key)
                && target.contains(standby.clone(), partition)
                && self.is_free_for(id, metadata, &standby, partition)
            {
                assigned.insert(standby, partition);
            }
        }
    }

    /// Adds the target's partitions to `assigned`. Withholds those that other members still own, and returns their count.
    fn grant_free_partitions(
        &self,
        id: &str,
        metadata: &P::Metadata,
        target: &Partitions<P::Key>,
        assigned: &mut Partitions<P::Key>,
    ) -> usize {
        let mut withheld_count = 0;
        for (key, partition) in target.partitions() {
            let is_available =
                assigned.contains(key.clone(), partition) || self.is_free_for(id, metadata, &key, partition);
            if !is_available {
                withheld_count += 1;
                continue;
            }

            // An active task replaces the member's standby of it.
            if let Some(standby) = P::standby_of(&key) {
                assigned.remove(standby, partition);
            }
            assigned.insert(key, partition);
        }
        withheld_count
    }

    /// Returns the epoch in which a member got each partition that it keeps, if that is earlier than its next epoch.
    /// With these, the member may still commit offsets of such a partition under an earlier epoch.
    fn epochs_of_kept_partitions(
        current: &CurrentAssignment<P::Key>,
        next: &CurrentAssignment<P::Key>,
    ) -> AssignmentEpochs<P::Key> {
        let mut epochs = AssignmentEpochs::new();
        for (key, partition) in next.owned() {
            let is_newly_granted = !current.assigned.contains(key.clone(), partition);
            if is_newly_granted {
                continue;
            }
            let assigned_epoch = current.epoch_of(key.clone(), partition);
            if assigned_epoch < next.epoch {
                epochs.insert((key, partition), assigned_epoch);
            }
        }
        epochs
    }

    fn split_by_target(current: &Partitions<P::Key>, target: &Partitions<P::Key>) -> Split<P::Key> {
        let mut assigned = Partitions::default();
        let mut revoking = Partitions::default();
        for (key, partition) in current.partitions() {
            if target.contains(key.clone(), partition) {
                assigned.insert(key, partition);
            } else {
                revoking.insert(key, partition);
            }
        }

        // If the target makes a standby active, the member keeps the standby until it gets the active task. Revoking
        // the standby would make the member close the task's state stores.
        for (key, partition) in target.partitions() {
            if let Some(standby) = P::standby_of(&key)
                && revoking.contains(standby.clone(), partition)
            {
                revoking.remove(standby.clone(), partition);
                assigned.insert(standby, partition);
            }
        }
        Split { assigned, revoking }
    }

    /// Whether the member can get a partition without taking it from another.
    fn is_free_for(&self, id: &str, metadata: &P::Metadata, key: &P::Key, partition: i32) -> bool {
        for claim in P::claims(metadata, key.clone(), partition) {
            if let Some(owner) = self.owners.get(&claim)
                && &**owner != id
            {
                return false;
            }
        }
        true
    }
}

fn unknown_state(group_type: &str) -> GroupError {
    let message = format!(
        "The {group_type} group member is in a unknown state. The member must abandon all its partitions and rejoin."
    );
    GroupError::new(ResponseError::FencedMemberEpoch, message)
}

/// Whether a member may still have any of `partitions`: it has reported one of them, or sent no report.
fn may_still_have<K: Clone + Ord>(reported_partitions: Option<&Partitions<K>>, partitions: &Partitions<K>) -> bool {
    reported_partitions.is_none_or(|reported| reported.overlaps(partitions))
}
