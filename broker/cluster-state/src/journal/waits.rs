//! Lists the journal members that the openings of shards wait for.
//!
//! An attempt to open a shard is given up after some seconds, and the next attempt may be on another broker. So each attempt
//! reports the members' states to the controller, which shows them to operators. A new controller starts counting at 0.

use std::collections::BTreeMap;

use lockgate_extensions::JournalMemberStatus;

use super::JournalMember;
use crate::{Epoch, Incarnation, ShardId, View};

/// Why an opening does not have the writes of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberState {
    /// No broker answers at its address.
    Silent,
    /// There is a sign of life: the member is registered, or completes a TLS handshake. But its writes have not been read.
    Running,
    /// The broker at its address lacks an intact copy of the writes, and so do all others.
    Restarted,
    /// The member is not waited for any more.
    Settled,
}

/// The result of one question to a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberReport {
    pub shard: ShardId,
    /// The epoch of the shard's former owner, whose writes the member keeps.
    pub owner: Epoch,
    pub member: JournalMember,
    pub state: MemberState,
}

/// A member that a shard waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AwaitedMember {
    /// The newest report.
    pub report: MemberReport,
    /// Time from the first report to the newest (ms).
    pub waited_ms: u64,
}

impl AwaitedMember {
    /// The member for `lockgate cluster status`.
    pub fn describe(&self) -> JournalMemberStatus {
        let state = match self.report.state {
            MemberState::Silent => "silent",
            MemberState::Running | MemberState::Settled => "running",
            MemberState::Restarted => "restarted",
        };
        JournalMemberStatus {
            address: self.report.member.address.to_string(),
            incarnation: self.report.member.incarnation.0.to_string(),
            state: state.to_owned(),
            waited_ms: self.waited_ms,
        }
    }
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct WaitKey {
    shard: ShardId,
    former_owner_epoch: Epoch,
    member_process: Incarnation,
}

impl WaitKey {
    fn of(report: &MemberReport) -> Self {
        Self { shard: report.shard, former_owner_epoch: report.owner, member_process: report.member.incarnation }
    }

    /// Whether a later owner serves the shard, so that its opening is over.
    fn has_new_owner(&self, view: &View) -> bool {
        view.shards.get(&self.shard).is_some_and(|served_shard| served_shard.epoch > self.former_owner_epoch)
    }
}

#[derive(Debug)]
struct Wait {
    awaited: AwaitedMember,
    first_report_ms: u64,
}

/// The members that shards wait for.
#[derive(Debug, Default)]
pub struct JournalWaits {
    controller_epoch: Epoch,
    members: BTreeMap<WaitKey, Wait>,
}

impl JournalWaits {
    /// Records a report at the monotonic time `now_ms`, and returns the member unless its wait is over.
    pub fn report(&mut self, now_ms: u64, view: &View, mut report: MemberReport) -> Option<AwaitedMember> {
        self.observe(view);

        let key = WaitKey::of(&report);
        if report.state == MemberState::Settled || key.has_new_owner(view) {
            self.members.remove(&key);
            return None;
        }

        // A member that is registered with the controller is alive, even if it has not answered the broker that opens the shard.
        let is_registered = view.brokers.values().any(|broker| broker.incarnation == report.member.incarnation);
        if report.state == MemberState::Silent && is_registered {
            report.state = MemberState::Running;
        }

        let first_report_ms = self.members.get(&key).map_or(now_ms, |wait| wait.first_report_ms);
        let awaited = AwaitedMember { report, waited_ms: now_ms.saturating_sub(first_report_ms) };
        self.members.insert(key, Wait { awaited: awaited.clone(), first_report_ms });
        Some(awaited)
    }

    /// Ends the waits of shards that have a new owner. Call it with every new view.
    pub fn observe(&mut self, view: &View) {
        let has_new_controller = self.controller_epoch != view.controller;
        if has_new_controller {
            self.controller_epoch = view.controller;
            self.members.clear();
        }
        self.members.retain(|key, _| !key.has_new_owner(view));
    }

    /// The awaited members, in the order of their shards.
    pub fn members(&self) -> impl Iterator<Item = &AwaitedMember> {
        self.members.values().map(|wait| &wait.awaited)
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{OwnedShard, member, view, view_with_owner};
    use super::MemberState::{Running, Settled, Silent};
    use super::*;

    /// Member 1 of shard 3, whose owner had epoch 5.
    fn report(state: MemberState) -> MemberReport {
        MemberReport { shard: 3, owner: 5, member: member(1), state }
    }

    #[test]
    fn time_adds_up_over_openings_and_a_registered_member_is_running() {
        let mut waits = JournalWaits::default();
        let first = waits.report(1_000, &view(&[2]), report(Silent));
        assert_eq!(first, Some(AwaitedMember { report: report(Silent), waited_ms: 0 }));
        let later = waits.report(900_000, &view(&[1, 2]), report(Silent));
        assert_eq!(later, Some(AwaitedMember { report: report(Running), waited_ms: 899_000 }));
        assert_eq!((waits.report(900_001, &view(&[2]), report(Settled)), waits.members().count()), (None, 0));
    }

    #[test]
    fn wait_ends_with_a_new_owner_or_controller() {
        let mut waits = JournalWaits::default();
        let mut left_after = |later: View| {
            waits.report(0, &view(&[2]), report(Silent));
            waits.observe(&later);
            waits.members().count()
        };
        assert_eq!(
            left_after(view_with_owner(OwnedShard { shard: 3, epoch: 5 })),
            1,
            "the view still shows the failed owner"
        );
        assert_eq!(left_after(view_with_owner(OwnedShard { shard: 3, epoch: 6 })), 0);
        assert_eq!(left_after(View { controller: 9, ..view(&[2]) }), 0);
        assert_eq!(
            waits.report(0, &view_with_owner(OwnedShard { shard: 3, epoch: 6 }), report(Silent)),
            None,
            "the report is late"
        );
    }
}
