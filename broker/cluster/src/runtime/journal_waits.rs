//! Decides when the new owner of a shard stops waiting for a journal member that has not returned its writes.
//!
//! Without an answer, the wait ends only when an operator forgets the member with `lockgate broker forget`. Attempts to open
//! the shard may run on different brokers, so each attempt sends reports on the member to the controller, which lists them.

use std::sync::Arc;

use lockgate_cluster_state::journal::{AwaitedMember, ForgottenMembers, JournalWaits, MemberReport, MemberState};
use lockgate_cluster_state::{Address, Incarnation, View};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::driver::DriverStatus;
use crate::rpc::{PeerError, PeerMesh};

/// This broker's part in the waits of all shards.
pub(super) struct MemberWaits {
    mesh: Arc<PeerMesh>,
    own_incarnation: Incarnation,
    time_origin: Instant,
    state: Mutex<WaitState>,
}

#[derive(Default)]
struct WaitState {
    view: Arc<View>,
    waits: JournalWaits,
    /// The members that an operator has declared lost.
    forgotten: ForgottenMembers,
}

impl MemberWaits {
    pub(super) fn new(mesh: Arc<PeerMesh>, own_incarnation: Incarnation) -> Arc<Self> {
        Arc::new(Self { mesh, own_incarnation, time_origin: Instant::now(), state: Mutex::default() })
    }

    /// Passes each new view of the cluster to [`Self::observe`], until `stop` or until `status` is closed.
    pub(super) async fn follow(self: Arc<Self>, mut status: watch::Receiver<DriverStatus>, stop: CancellationToken) {
        loop {
            let view = status.borrow_and_update().view.clone();
            self.observe(view);

            let Some(change) = stop.run_until_cancelled(status.changed()).await else { return };
            if change.is_err() {
                return;
            }
        }
    }

    fn observe(&self, view: Arc<View>) {
        let mut state = self.state.lock();
        state.waits.observe(&view);
        state.forgotten.observe(&view);
        state.view = view;
    }

    /// Counts the processes at this address as lost, except for `live_incarnation`. This affects the shards without an owner.
    pub(super) fn forget(&self, address: Address, live_incarnation: Option<Incarnation>) {
        tracing::warn!(%address, "broker declared lost by an administrator");
        let state = &mut *self.state.lock();
        state.forgotten.forget(&state.view, address, live_incarnation);
    }

    pub(super) fn view(&self) -> Arc<View> {
        self.state.lock().view.clone()
    }

    /// Whether an operator has given up the member of this report.
    pub(super) fn is_forgotten(&self, MemberReport { shard, member, state, .. }: &MemberReport) -> bool {
        let forgotten = &self.state.lock().forgotten;
        if *state == MemberState::Restarted {
            forgotten.is_lost_even_if_running(*shard, &member.address)
        } else {
            forgotten.is_lost(*shard, member)
        }
    }

    /// The members that shards wait for. It is empty unless this broker measures the waits.
    pub(super) fn awaited_members(&self) -> Vec<AwaitedMember> {
        self.state.lock().waits.members().cloned().collect()
    }

    /// Answers as the broker that measures the waits. With a report, it records the member's state, and returns that member
    /// unless its wait is over. Without a report, it returns all members that shards wait for.
    pub(super) fn answer(&self, report: Option<MemberReport>) -> Vec<AwaitedMember> {
        let Some(report) = report else { return self.awaited_members() };
        let state = &mut *self.state.lock();
        let now_ms = self.time_origin.elapsed().as_millis() as u64;
        state.waits.report(now_ms, &state.view, report).into_iter().collect()
    }

    /// Asks the controller for all members that shards wait for.
    pub(super) async fn ask_for_awaited_members(&self) -> Result<Vec<AwaitedMember>, PeerError> {
        self.ask(None).await
    }

    /// Tells the controller a member's state. Returns that member unless its wait is over.
    pub(super) async fn report(&self, report: MemberReport) -> Result<Vec<AwaitedMember>, PeerError> {
        self.ask(Some(report)).await
    }

    /// Calls [`answer`](Self::answer) on the controller, or on this broker while the view names none.
    async fn ask(&self, report: Option<MemberReport>) -> Result<Vec<AwaitedMember>, PeerError> {
        let view = self.view();
        match view.controller_id.and_then(|id| view.brokers.get(&id)) {
            Some(controller) if controller.incarnation != self.own_incarnation => {
                self.mesh.await_members(&controller.address, report.as_ref()).await
            }
            _ => Ok(self.answer(report)),
        }
    }
}
