//! Measures how long the openings of shards have waited for journal members.
//!
//! An attempt to open a shard is given up after some seconds, and the next attempt may be on another broker. So each attempt
//! reports the members' states to the controller, which adds up the time. A new controller starts counting at 0, so a change
//! of controller can delay the moment at which a member counts as lost, but never brings it forward.

use std::collections::BTreeMap;

use lockgate_common::extensions::JournalMemberStatus;

use super::JournalMember;
use crate::{Epoch, Incarnation, ShardId, View};

/// At most this much of the time between two reports counts as silence (ms). It is enough for the pause between two
/// openings. During a longer gap, such as an outage of the bucket, no broker has asked the member.
const MAX_REPORT_GAP_MS: u64 = 30_000;

/// Why an opening does not have the writes of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberState {
    /// No broker answers at its address.
    Silent,
    /// There is a sign of life: the member is registered, completes a TLS handshake or has its journal files. But its writes
    /// have not been read.
    Running,
    /// The member has restarted and lost its writes. Only an operator may accept that loss.
    Restarted,
    /// The member is not waited for any more.
    Settled,
}

/// The result of one question to a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberReport {
    pub shard: ShardId,
    /// Epoch of the owner that named the member.
    pub owner: Epoch,
    pub member: JournalMember,
    pub state: MemberState,
    /// After this much silence, the reporting broker counts the member as lost (ms).
    pub limit_ms: Option<u64>,
}

/// A member that a shard waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AwaitedMember {
    /// The newest report.
    pub report: MemberReport,
    /// Time from the first report to the newest (ms).
    pub waited_ms: u64,
    /// For how long the member has neither been registered nor answered (ms).
    pub silent_ms: u64,
}

impl AwaitedMember {
    fn is_silent(&self) -> bool {
        self.report.state == MemberState::Silent
    }

    /// Whether the member has been silent for so long that it counts as lost.
    pub fn is_overdue(&self) -> bool {
        self.lost_in_ms() == Some(0)
    }

    /// Time until the member counts as lost, if it is silent and there is a limit (ms).
    pub fn lost_in_ms(&self) -> Option<u64> {
        if !self.is_silent() {
            return None;
        }
        let limit_ms = self.report.limit_ms?;
        Some(limit_ms.saturating_sub(self.silent_ms))
    }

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
            lost_in_ms: self.lost_in_ms(),
        }
    }
}

/// Identifies the wait of one shard for one member.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct WaitKey {
    shard: ShardId,
    owner: Epoch,
    member: Incarnation,
}

#[derive(Debug)]
struct Wait {
    member: AwaitedMember,
    /// The monotonic time of the newest report.
    reported_at_ms: u64,
}

/// The members that shards wait for.
#[derive(Debug, Default)]
pub struct JournalWaits {
    /// The epoch of the controller under which the times were measured.
    controller: Epoch,
    members: BTreeMap<WaitKey, Wait>,
}

impl JournalWaits {
    /// Records a report at the monotonic time `now_ms`, and returns the member with its updated times. A report of
    /// [`MemberState::Settled`] ends the wait, and returns `None`.
    pub fn report(&mut self, now_ms: u64, view: &View, mut report: MemberReport) -> Option<AwaitedMember> {
        self.observe(view);

        let key = WaitKey { shard: report.shard, owner: report.owner, member: report.member.incarnation };
        let previous_wait = self.members.remove(&key);
        match report.state {
            MemberState::Settled => return None,
            MemberState::Silent if is_registered(view, &report.member) => report.state = MemberState::Running,
            MemberState::Silent | MemberState::Running | MemberState::Restarted => {}
        }

        let mut member = AwaitedMember { report, waited_ms: 0, silent_ms: 0 };
        if let Some(previous_wait) = previous_wait {
            let gap_ms = now_ms.saturating_sub(previous_wait.reported_at_ms);
            member.waited_ms = previous_wait.member.waited_ms + gap_ms;
            if previous_wait.member.is_silent() && member.is_silent() {
                member.silent_ms = previous_wait.member.silent_ms + gap_ms.min(MAX_REPORT_GAP_MS);
            }
        }

        self.members.insert(key, Wait { member: member.clone(), reported_at_ms: now_ms });
        Some(member)
    }

    /// Ends the waits of shards that have a new owner, and the silence of registered members. Call it with every new view.
    pub fn observe(&mut self, view: &View) {
        if self.controller != view.controller {
            self.controller = view.controller;
            self.members.clear();
        }
        self.members.retain(|key, _| {
            let has_new_owner = view.shards.get(&key.shard).is_some_and(|owner| owner.epoch > key.owner);
            !has_new_owner
        });

        for Wait { member, .. } in self.members.values_mut() {
            if member.is_silent() && is_registered(view, &member.report.member) {
                member.report.state = MemberState::Running;
                member.silent_ms = 0;
            }
        }
    }

    /// The awaited members, in the order of their shards.
    pub fn members(&self) -> impl Iterator<Item = &AwaitedMember> {
        self.members.values().map(|wait| &wait.member)
    }
}

fn is_registered(view: &View, member: &JournalMember) -> bool {
    view.brokers.values().any(|broker| broker.incarnation == member.incarnation)
}

#[cfg(test)]
mod tests {
    use super::super::testing::{member, serve, view};
    use super::MemberState::{Restarted, Running, Settled, Silent};
    use super::*;

    /// Member 1 of shard 3, whose owner had epoch 5, with a limit of a minute.
    fn report(state: MemberState) -> MemberReport {
        MemberReport { shard: 3, owner: 5, member: member(1), state, limit_ms: Some(60_000) }
    }

    /// Reports silence at these seconds, and returns the first at which the member is overdue.
    fn overdue_at(waits: &mut JournalWaits, view: &View, seconds: impl IntoIterator<Item = u64>) -> Option<u64> {
        seconds.into_iter().find(|second| {
            waits.report(second * 1_000, view, report(Silent)).is_some_and(|awaited| awaited.is_overdue())
        })
    }

    #[test]
    fn silence_adds_up_over_openings_with_pauses_between_them() {
        let asked = (100..).filter(|second| second % 20 < 15);
        assert_eq!(overdue_at(&mut JournalWaits::default(), &view(&[2]), asked), Some(160));
    }

    #[test]
    fn member_is_never_overdue_without_a_limit() {
        let mut waits = JournalWaits::default();
        let view = view(&[2]);
        let unlimited =
            |second: u64| waits.report(second * 1_000, &view, MemberReport { limit_ms: None, ..report(Silent) });
        let last = (0..=1_000).filter_map(unlimited).fold(None, |_, awaited| Some(awaited)).expect("awaited");
        assert_eq!((last.silent_ms, last.is_overdue()), (1_000_000, false));
    }

    #[test]
    fn any_answer_restarts_the_time() {
        for answer in [Running, Restarted, Settled] {
            let mut waits = JournalWaits::default();
            let view = view(&[2]);
            assert_eq!(overdue_at(&mut waits, &view, 0..60), None);
            assert!(waits.report(60_000, &view, report(answer)).is_none_or(|awaited| !awaited.is_overdue()));
            assert_eq!(overdue_at(&mut waits, &view, 61..200), Some(121), "{answer:?}");
        }
    }

    #[test]
    fn registered_member_is_not_silent() {
        let mut waits = JournalWaits::default();
        assert_eq!(overdue_at(&mut waits, &view(&[1, 2]), 0..200), None);
        assert_eq!(overdue_at(&mut waits, &view(&[2]), 200..250), None);
        // A registration between two reports also ends the silence.
        waits.observe(&view(&[1, 2]));
        assert_eq!(overdue_at(&mut waits, &view(&[2]), 250..400), Some(310));
        assert_eq!(waits.members().map(|awaited| awaited.waited_ms).collect::<Vec<_>>(), [310_000]);
    }

    #[test]
    fn time_without_questions_counts_only_in_part() {
        let asked = [0].into_iter().chain(1_000..2_000);
        assert_eq!(overdue_at(&mut JournalWaits::default(), &view(&[2]), asked), Some(1_030));
    }

    #[test]
    fn wait_ends_with_a_new_owner_or_controller() {
        let mut waits = JournalWaits::default();
        let mut left_after = |later: View| {
            waits.report(0, &view(&[2]), report(Silent));
            waits.observe(&later);
            waits.members().count()
        };
        assert_eq!(left_after(serve(view(&[2]), 3, 5)), 1, "the view still shows the failed owner");
        assert_eq!(left_after(serve(view(&[2]), 3, 6)), 0);
        assert_eq!(left_after(View { controller: 9, ..view(&[2]) }), 0);
    }
}
