//! Measures how long the openings of shards have waited for journal members.
//!
//! A *shard* is a database that one broker, its *owner*, writes. Its *journal members* are the brokers that keep copies
//! of the newest writes. When the owner fails, the next one *opens* the shard with a higher *epoch*, and asks them for
//! those writes. A member that stays silent for too long counts as *lost*. The `View` lists the registered brokers and
//! the owners.
//!
//! An attempt to open a shard is given up after some seconds, and the next attempt may be on another broker. So each attempt
//! reports the members' states to the controller, which adds up the time. A new controller starts counting at 0, so a change
//! of controller can delay the moment at which a member counts as lost, but never brings it forward.
//!
//! Example for one member, with a limit of 60 s:
//!
//! | Time | Report    | Waited | Silent | Remark                                |
//! |------|-----------|--------|--------|---------------------------------------|
//! | 0 s  | `Silent`  | 0 s    | 0 s    |                                       |
//! | 10 s | `Silent`  | 10 s   | 10 s   | The member will be lost in 50 s.      |
//! | 90 s | `Silent`  | 90 s   | 40 s   | Only 30 s of a gap count as silence.  |
//! | 95 s | `Running` | 95 s   | 0 s    | A sign of life resets the silence.    |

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
    /// The epoch of the shard's former owner, whose writes the member keeps.
    pub owner: Epoch,
    pub member: JournalMember,
    pub state: MemberState,
    /// After this much silence, the reporting broker counts the member as lost (ms). With `None`, it never does.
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

    /// Continues the times of the `previous` report, which came `gap_ms` earlier.
    fn continue_times(&mut self, previous: &Self, gap_ms: u64) {
        self.waited_ms = previous.waited_ms + gap_ms;
        if previous.is_silent() && self.is_silent() {
            self.silent_ms = previous.silent_ms + gap_ms.min(MAX_REPORT_GAP_MS);
        }
    }

    /// A member that is registered with the controller is alive, even if it has not answered the broker that opens the shard.
    fn end_silence_if_registered(&mut self, view: &View) {
        if self.is_silent() && is_registered(view, &self.report.member) {
            self.report.state = MemberState::Running;
            self.silent_ms = 0;
        }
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
    pub fn report(&mut self, now_ms: u64, view: &View, report: MemberReport) -> Option<AwaitedMember> {
        self.observe(view);

        let key = WaitKey::of(&report);
        if report.state == MemberState::Settled {
            self.members.remove(&key);
            return None;
        }

        let mut awaited = AwaitedMember { report, waited_ms: 0, silent_ms: 0 };
        awaited.end_silence_if_registered(view);
        if let Some(previous) = self.members.get(&key) {
            let gap_ms = now_ms.saturating_sub(previous.reported_at_ms);
            awaited.continue_times(&previous.awaited, gap_ms);
        }

        self.members.insert(key, Wait { awaited: awaited.clone(), reported_at_ms: now_ms });
        Some(awaited)
    }

    /// Ends the waits of shards that have a new owner, and the silence of registered members. Call it with every new view.
    pub fn observe(&mut self, view: &View) {
        let has_new_controller = self.controller != view.controller;
        if has_new_controller {
            self.controller = view.controller;
            self.members.clear();
        }

        self.members.retain(|key, _| !key.has_new_owner(view));
        for wait in self.members.values_mut() {
            wait.awaited.end_silence_if_registered(view);
        }
    }

    /// The awaited members, in the order of their shards.
    pub fn members(&self) -> impl Iterator<Item = &AwaitedMember> {
        self.members.values().map(|wait| &wait.awaited)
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
