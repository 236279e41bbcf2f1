//! Reconciles a member's current assignment with its target. The member first revokes partitions and reports that, then
//! gets those that other members have revoked.

use std::sync::Arc;

use kafka_protocol::ResponseError;

use super::{CurrentAssignment, GroupError, GroupRecord, Member, MemberState, ModernGroup, Partitions, Protocol};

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
        let still_has = |revoking: &Partitions<P::Key>| owned.is_none_or(|owned| owned.overlaps(revoking));
        let next = match current.state {
            MemberState::UnrevokedPartitions if still_has(&current.revoking) => return Ok(()),
            MemberState::UnrevokedPartitions if P::RAISES_EPOCH_AFTER_REVOCATION => {
                self.next_assignment(id, member, (current.epoch + 1).min(self.target_assignment_epoch), &still_has)
            }
            MemberState::Stable | MemberState::UnrevokedPartitions | MemberState::UnreleasedPartitions => {
                self.next_assignment(id, member, current.epoch, &still_has)
            }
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
            MemberState::Unknown => self.next_assignment(id, member, self.target_assignment_epoch, &still_has),
        };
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
        still_has: &dyn Fn(&Partitions<P::Key>) -> bool,
    ) -> CurrentAssignment<P::Key> {
        let current = &member.current;
        let none = Partitions::default();
        let target = self.target_assignments.get(id).unwrap_or(&none);
        let mut assigned = Partitions::default();
        let mut revoking = Partitions::default();
        for (topic, partition) in current.assigned.partitions() {
            let stays = target.contains(topic.clone(), partition);
            if stays { &mut assigned } else { &mut revoking }.insert(topic, partition);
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
        let is_free = |key: &P::Key, partition| {
            let mut claims = P::claims(&member.metadata, key.clone(), partition);
            claims.all(|claim| self.owners.get(&claim).is_none_or(|owner| &**owner == id))
        };
        let mut next = CurrentAssignment { epoch, previous_epoch: current.epoch, assigned, ..Default::default() };
        if !revoking.is_empty() && still_has(&revoking) {
            // An active task becomes a standby in the response that revokes it.
            for (key, partition) in revoking.partitions() {
                if let Some(standby) = P::standby_of(&key)
                    && target.contains(standby.clone(), partition)
                    && is_free(&standby, partition)
                {
                    next.assigned.insert(standby, partition);
                }
            }
            next.state = MemberState::UnrevokedPartitions;
            next.revoking = revoking;
        } else {
            next.epoch = self.target_assignment_epoch;
            for (key, partition) in target.partitions() {
                if !next.assigned.contains(key.clone(), partition) && !is_free(&key, partition) {
                    next.state = MemberState::UnreleasedPartitions;
                    continue;
                }
                if let Some(standby) = P::standby_of(&key) {
                    next.assigned.remove(standby, partition);
                }
                next.assigned.insert(key, partition);
            }
        }
        let kept = next.owned().filter(|(key, partition)| current.assigned.contains(key.clone(), *partition));
        let epochs = kept.map(|(key, partition)| ((key.clone(), partition), current.epoch_of(key, partition)));
        next.since = epochs.filter(|(_, since)| *since < next.epoch).collect();
        next
    }
}
