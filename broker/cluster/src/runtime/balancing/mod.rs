//! Runs the [`Balancer`] on the controller: polls the loads of all brokers, adds shards, and starts moves.
//!
//! The balancer works in *rounds*, each of which makes one decision and writes it to the catalog. A round that the
//! timer starts first polls the loads of the partitions. Other rounds start when the next batch of moves
//! is due.
//!
//! The command `lockgate cluster rebalance` makes a plan at once, which the following rounds carry out, even
//! if automatic balancing is switched off.

mod input;
mod report;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use kafka_protocol::ResponseError;
use lockgate_catalog::moves::{MoveCause, MoveRequest};
use lockgate_cluster_state::balancer::{Balancer, BalancerTiming, Cluster, Decision, LoadReports, Move};
use lockgate_cluster_state::{Address, BrokerId, Epoch, Event};
use lockgate_common::clock::Clock;
use lockgate_services::cluster::ClusterServices;
use lockgate_services::cluster::moves::MoveError;
use lockgate_services::control::ControlError;
use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedMutexGuard};
use tokio::time::{Instant, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use self::report::{Activity, LastDecision};
use super::admin::no_controller;
use super::driver::DriverHandle;
use crate::rpc::{BalancerHandler, PeerMesh, TrafficReport};

/// If automatic balancing is switched off, loads are polled only after a command, and this many times.
const POLLS_AFTER_COMMAND: u32 = 6;

pub(super) struct Balancing {
    handle: DriverHandle,
    mesh: Arc<PeerMesh>,
    cluster: ClusterServices,
    clock: Arc<dyn Clock>,
    is_automatic: bool,
    timing: BalancerTiming,
    /// This lock is held from reading the cluster until the catalog has the decision, so that no plan is made twice.
    state: Arc<tokio::sync::Mutex<State>>,
    /// Wakes the balancer when the next batch of moves may start: after the command, and when
    /// [`Self::count_finished_moves`] sees that no move is running any more.
    wake: Notify,
    own_traffic_reported_at: Mutex<Instant>,
    /// The figures for the cluster's status and the metrics.
    activity: Mutex<Activity>,
}

struct State {
    balancer: Balancer,
    /// The controller epoch in which the balancer has measured loads; `None` while it does not measure.
    epoch: Option<Epoch>,
    polls_left_for_command: u32,
}

impl State {
    /// Whether polls for the command, or planned moves, are left.
    fn has_work_left(&self) -> bool {
        self.polls_left_for_command > 0 || self.balancer.planned_moves() > 0
    }
}

/// Why a round starts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RoundTrigger {
    /// The poll interval has passed.
    Timer,
    /// The next batch of moves may start.
    Wake,
}

/// Whether the balancer runs in a round.
#[derive(PartialEq, Eq)]
enum RoundMode {
    Active,
    /// This broker is not the controller, no balancing is wanted, or the cluster cannot move partitions.
    Paused,
}

/// The result of one poll of all brokers.
struct PolledLoads {
    since_previous_poll: Duration,
    reports: LoadReports,
}

impl Balancing {
    pub(super) fn new(
        handle: DriverHandle,
        mesh: Arc<PeerMesh>,
        cluster: ClusterServices,
        clock: Arc<dyn Clock>,
        is_automatic: bool,
    ) -> Arc<Self> {
        let timing = timing();
        let state = State { balancer: Balancer::new(timing), epoch: None, polls_left_for_command: 0 };
        Arc::new(Self {
            handle,
            mesh,
            cluster,
            clock,
            is_automatic,
            timing,
            state: Arc::new(tokio::sync::Mutex::new(state)),
            wake: Notify::new(),
            own_traffic_reported_at: Mutex::new(Instant::now()),
            activity: Mutex::default(),
        })
    }

    pub(super) async fn run(self: Arc<Self>, stop: CancellationToken) {
        tokio::select! {
            () = stop.cancelled() => {}
            () = self.balance() => {}
            () = self.count_finished_moves() => {}
            () = self.report_shard_sizes(), if self.is_automatic => {}
        }
    }

    /// Passes the number of partitions in each shard (the catalog's `shard_loads`) to the cluster's state machine,
    /// whenever it changes. This runs on all brokers, because any of them may become the controller.
    async fn report_shard_sizes(&self) {
        let mut versions = self.cluster.catalog.watch();
        let mut reported_counts = Arc::default();
        loop {
            let image = self.cluster.catalog.image();
            let have_counts_changed = !Arc::ptr_eq(&reported_counts, &image.shard_loads);
            if have_counts_changed {
                reported_counts = image.shard_loads.clone();
                self.handle.send_event(Event::ShardSizes(Arc::new(input::shard_sizes(&image))));
            }
            if versions.changed().await.is_err() {
                return;
            }
        }
    }

    /// Runs the rounds, and never returns.
    async fn balance(&self) {
        let mut ticks = interval(self.timing.poll_interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut last_poll = Instant::now();

        loop {
            let trigger = tokio::select! {
                _ = ticks.tick() => RoundTrigger::Timer,
                () = self.wake.notified() => RoundTrigger::Wake,
            };
            let mode = self.begin_round(trigger).await;
            if mode == RoundMode::Paused {
                continue;
            }

            let mut new_loads = None;
            if trigger == RoundTrigger::Timer {
                let previous_poll = last_poll;
                last_poll = Instant::now();
                let since_previous_poll = previous_poll.elapsed();
                let reports = self.poll().await;
                new_loads = Some(PolledLoads { since_previous_poll, reports });
            }
            self.decide(new_loads).await;
        }
    }

    /// Updates the state for a new round, and decides whether the balancer runs in it.
    async fn begin_round(&self, trigger: RoundTrigger) -> RoundMode {
        let mut state = self.state.lock().await;
        let is_balancing_wanted = self.is_automatic || state.has_work_left();
        if trigger == RoundTrigger::Timer {
            state.polls_left_for_command = state.polls_left_for_command.saturating_sub(1);
        }

        if let Some(epoch) = self.controller_epoch()
            && is_balancing_wanted
        {
            self.set_measuring_epoch(&mut state, Some(epoch));
            RoundMode::Active
        } else {
            self.set_measuring_epoch(&mut state, None);
            RoundMode::Paused
        }
    }

    /// Sets [`State::epoch`]. A pause or a change of the controller makes the measured loads outdated, so the balancer
    /// then starts afresh.
    fn set_measuring_epoch(&self, state: &mut State, epoch: Option<Epoch>) {
        if state.epoch != epoch {
            state.epoch = epoch;
            state.balancer = Balancer::new(self.timing);
            self.activity.lock().pause();
        }
    }

    /// This broker's epoch as the controller, or `None` if it is not the controller.
    fn controller_epoch(&self) -> Option<Epoch> {
        self.handle.status().borrow().controller_epoch
    }

    /// Collects the loads of all brokers. A broker that does not answer is left out.
    async fn poll(&self) -> LoadReports {
        let view = self.handle.view();
        let requests = view.brokers.iter().map(|(&id, broker)| async move {
            let traffic = self.poll_broker(id, &broker.address).await?;
            Some((id, input::loads(&traffic)))
        });

        let reports = join_all(requests).await.into_iter().flatten().collect();
        self.activity.lock().set_loads(&reports);
        reports
    }

    /// Takes the traffic report of one broker, which may be this one. Returns `None` if the broker does not answer.
    async fn poll_broker(&self, id: BrokerId, address: &Address) -> Option<TrafficReport> {
        if id == self.cluster.membership.id() {
            return Some(self.take_traffic());
        }

        let result = self.mesh.take_traffic(address).await;
        result.inspect_err(|error| tracing::debug!(broker = id, %error, "load not received")).ok()
    }

    /// Gives the balancer the new loads, if this round has polled any, and carries out its decision.
    async fn decide(&self, new_loads: Option<PolledLoads>) {
        let is_automatic = self.is_automatic;
        let make_decision = self.with_cluster(move |state, cluster| {
            if let Some(PolledLoads { since_previous_poll, reports }) = &new_loads {
                state.balancer.record(cluster, *since_previous_poll, reports);
            }
            state.balancer.decide(cluster, is_automatic)
        });
        let Some((locked_state, decision)) = make_decision.await else { return };

        let (last_decision, result) = match decision {
            Decision::Wait(reason) => (LastDecision::Wait(reason), Ok(())),
            Decision::AddShards(count) => (LastDecision::AddShardsOrMove, self.add_shards(count).await),
            Decision::Move { moves, by_command } => {
                (LastDecision::AddShardsOrMove, self.start(&moves, by_command).await)
            }
        };
        if let Err(error) = result {
            tracing::warn!(%error, "balancing step failed: what stays uneven is planned again");
        }

        // The new number of planned moves is published only now that the catalog has the started moves. Otherwise the
        // status would briefly show those moves neither as planned nor as in progress.
        self.activity.lock().record_decision(last_decision, locked_state.balancer.planned_moves());
    }

    /// Runs `call` with the current cluster, and returns its result with the state still locked. Returns `None` unless
    /// this broker is the controller.
    ///
    /// `call` runs on a blocking thread, because planning for a large cluster would stall the threads that serve
    /// clients.
    async fn with_cluster<T: Send + 'static>(
        &self,
        call: impl FnOnce(&mut State, &Cluster) -> T + Send + 'static,
    ) -> Option<(OwnedMutexGuard<State>, T)> {
        let mut state = self.state.clone().lock_owned().await;
        // The balancer takes the partitions from the catalog, so the description needs no partition counts.
        let description = self.handle.describe(Arc::default()).await?;
        let view = self.handle.view();
        let image = self.cluster.catalog.image();
        let now_ms = self.clock.now_ms();

        let task = tokio::task::spawn_blocking(move || {
            let cluster = input::cluster(&image, &view, &description, now_ms);
            let result = call(&mut state, &cluster);
            (state, result)
        });
        task.await.ok()
    }

    async fn add_shards(&self, count: u32) -> Result<(), MoveError> {
        let total = self.cluster.catalog.image().data_shards + count;
        self.cluster.catalog.add_data_shards(total).await?;
        tracing::info!(count, total, "shards added for brokers without one");
        self.activity.lock().added_shards += u64::from(count);
        Ok(())
    }

    /// Writes moves to the catalog, which starts them. `by_command` says that they come from the command's plan.
    async fn start(&self, moves: &[Move], by_command: bool) -> Result<(), MoveError> {
        let cause = if by_command { MoveCause::Rebalance } else { MoveCause::Balancer };
        let requests: Vec<_> = moves
            .iter()
            .map(|planned| MoveRequest {
                partition: input::partition_id(planned.partition),
                to: planned.to_shard.expect("a move is started only when its shard exists"),
                cause,
                reason: planned.reason.name().to_owned(),
            })
            .collect();

        // Single moves can be refused: since the plan was made, an operator may have deleted or reassigned their
        // partitions.
        let results = self.cluster.start_moves(&requests, self.clock.now_ms()).await?;
        let mut reasons_of_started_moves = Vec::new();
        for (planned_move, result) in moves.iter().zip(results) {
            if result.is_ok() {
                reasons_of_started_moves.push(planned_move.reason);
            }
        }

        tracing::info!(
            count = reasons_of_started_moves.len(),
            cause = cause.as_str(),
            "partition moves started for balance"
        );
        self.activity.lock().count_started(&reasons_of_started_moves);
        Ok(())
    }

    /// Answers `lockgate cluster rebalance`, on any broker.
    pub(super) async fn command(&self, dry_run: bool) -> Result<Bytes, ControlError> {
        if self.controller_epoch().is_some() {
            return self.plan_for_command(dry_run).await;
        }

        let controller = self.handle.status().borrow().controller.clone();
        let controller = controller.ok_or_else(|| no_controller("none is known".to_owned()))?;
        self.mesh.rebalance(&controller.address, dry_run).await.map_err(|error| no_controller(error.to_string()))?
    }

    /// Makes a plan as the controller, and returns it as JSON. Except in a dry run, the next round starts its moves.
    async fn plan_for_command(&self, dry_run: bool) -> Result<Bytes, ControlError> {
        let make_plan = self.with_cluster(move |state, cluster| {
            state.polls_left_for_command = POLLS_AFTER_COMMAND;
            state.balancer.rebalance(cluster, dry_run)
        });
        let (locked_state, plan) = make_plan.await.ok_or_else(|| no_controller("it has changed".to_owned()))?;
        let plan = plan.map_err(|reason| ControlError {
            code: ResponseError::LeaderNotAvailable,
            reason: format!("cannot rebalance yet: {reason}"),
        })?;

        if !dry_run {
            if plan.shards_to_add > 0 {
                self.add_shards(plan.shards_to_add).await.map_err(control_error)?;
            }
            self.activity.lock().record_decision(LastDecision::AddShardsOrMove, locked_state.balancer.planned_moves());
            self.wake.notify_one();
        }
        Ok(report::plan_json(&self.cluster.catalog.image(), &plan, dry_run))
    }
}

impl BalancerHandler for Balancing {
    fn take_traffic(&self) -> TrafficReport {
        let previous_report_at = std::mem::replace(&mut *self.own_traffic_reported_at.lock(), Instant::now());
        TrafficReport { elapsed: previous_report_at.elapsed(), partitions: self.cluster.logs.take_traffic() }
    }

    fn rebalance(self: Arc<Self>, dry_run: bool) -> BoxFuture<'static, Result<Bytes, ControlError>> {
        async move { self.plan_for_command(dry_run).await }.boxed()
    }
}

fn control_error(error: MoveError) -> ControlError {
    ControlError { code: error.code(), reason: error.to_string() }
}

/// In a development build, end-to-end tests shorten the times with `LOCKGATE_TEST_BALANCER_SCALE`.
fn timing() -> BalancerTiming {
    if cfg!(debug_assertions)
        && let Ok(scale) = std::env::var("LOCKGATE_TEST_BALANCER_SCALE")
    {
        return BalancerTiming::scaled(scale.parse().expect("LOCKGATE_TEST_BALANCER_SCALE must be a number"));
    }
    BalancerTiming::scaled(1.0)
}
