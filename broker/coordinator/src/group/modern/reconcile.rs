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
            MemberState::UnrevokedPartitions => {
                self.next_assignment(id, member, (current.epoch + 1).min(self.target_assignment_epoch), &still_has)
            }
            MemberState::Stable | MemberState::UnreleasedPartitions => {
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
        if !revoking.is_empty() && still_has(&revoking) {
            let state = MemberState::UnrevokedPartitions;
            return CurrentAssignment { epoch, previous_epoch: current.epoch, state, assigned, revoking };
        }
        let missing =
            target.partitions().filter(|(topic, partition)| !current.assigned.contains(topic.clone(), *partition));
        // What the member itself still owns is revoked by now, such as the standby of a task that becomes active.
        let is_free = |claim| self.owners.get(&claim).is_none_or(|owner| &*owner.member == id);
        let (free, unreleased): (Vec<_>, Vec<_>) =
            missing.partition(|(topic, partition)| P::claims(&member.metadata, topic.clone(), *partition).all(is_free));
        assigned.extend(free);
        let state = if unreleased.is_empty() { MemberState::Stable } else { MemberState::UnreleasedPartitions };
        let epoch = self.target_assignment_epoch;
        let revoking = Partitions::default();
        CurrentAssignment { epoch, previous_epoch: current.epoch, state, assigned, revoking }
    }
}
