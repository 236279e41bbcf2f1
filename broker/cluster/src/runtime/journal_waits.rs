//! What ends the wait of a shard for its journal members: the time that the controller keeps, or an operator.

use std::sync::Arc;

use lockgate_cluster_state::journal::{AwaitedMember, ForgottenMembers, JournalMember, JournalWaits, MemberReport};
use lockgate_cluster_state::{Address, Incarnation, ShardId, View};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::driver::DriverStatus;
use crate::rpc::{PeerError, PeerMesh};

/// This broker's part in the waits of all shards.
pub(super) struct MemberWaits {
    mesh: Arc<PeerMesh>,
    own: Incarnation,
    started: Instant,
    state: Mutex<WaitState>,
}

#[derive(Default)]
struct WaitState {
    view: Arc<View>,
    /// The members that shards wait for. It is empty unless this broker measures the waits.
    waits: JournalWaits,
    forgotten: ForgottenMembers,
}

impl MemberWaits {
    pub(super) fn new(mesh: Arc<PeerMesh>, own: Incarnation) -> Arc<Self> {
        Arc::new(Self { mesh, own, started: Instant::now(), state: Mutex::default() })
    }

    /// Takes each new view, until `stop`.
    pub(super) async fn follow(self: Arc<Self>, mut status: watch::Receiver<DriverStatus>, stop: CancellationToken) {
        loop {
            let view = status.borrow_and_update().view.clone();
            self.observe(view);
            if !matches!(stop.run_until_cancelled(status.changed()).await, Some(Ok(()))) {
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

    /// Counts the earlier incarnations at this address as lost, for the shards that have no owner.
    pub(super) fn forget(&self, address: Address, running: Option<Incarnation>) {
        tracing::warn!(%address, "broker declared lost by an administrator");
        let state = &mut *self.state.lock();
        state.forgotten.forget(&state.view, address, running);
    }

    pub(super) fn view(&self) -> Arc<View> {
        self.state.lock().view.clone()
    }

    pub(super) fn is_forgotten(&self, shard: ShardId, member: &JournalMember) -> bool {
        self.state.lock().forgotten.contains(shard, member)
    }

    /// Takes a report and returns its member, as the broker that measures the waits. Without a report, returns all members.
    pub(super) fn keep_time(&self, report: Option<MemberReport>) -> Vec<AwaitedMember> {
        let state = &mut *self.state.lock();
        let now_ms = self.started.elapsed().as_millis() as u64;
        match report {
            Some(report) => state.waits.report(now_ms, &state.view, report).into_iter().collect(),
            None => state.waits.members().cloned().collect(),
        }
    }

    /// Calls [`keep_time`](Self::keep_time) on the controller. If its release lacks this request, the broker with the
    /// lowest id that knows the request measures the waits.
    pub(super) async fn ask(&self, report: Option<MemberReport>) -> Result<Vec<AwaitedMember>, PeerError> {
        let view = self.view();
        let mut brokers: Vec<_> = view.brokers.values().collect();
        if let Some(controller) = view.controller_id.and_then(|id| view.brokers.get(&id)) {
            brokers.insert(0, controller);
        }

        for broker in brokers {
            if broker.incarnation == self.own {
                break;
            }
            if let Some(members) = self.mesh.await_members(&broker.address, report.as_ref()).await? {
                return Ok(members);
            }
        }
        Ok(self.keep_time(report))
    }
}
