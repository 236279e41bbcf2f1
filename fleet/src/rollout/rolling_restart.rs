//! Restarts the brokers that serve clients one after the other, and waits for balanced shards in between.
//!
//! A broker is *away* if it takes no shards: it is draining, or its cluster does not know it.
//!
//! Shards also look balanced while a restarted broker has not rejoined yet. So each wait names the number of brokers
//! that have to take shards, `expected_brokers`.

use tokio::time::Instant;

use super::{MemberResult, REPORT_INTERVAL, SelectedWork};
use crate::cluster::{BrokerStatus, ClusterStatus};
use crate::error::{FleetError, HostProblem};
use crate::host::{Balance, HostError};
use crate::inspection::Mark;
use crate::payload::Payload;
use crate::planning::HostWork;
use crate::progress::Step;
use crate::run::{FleetState, Member, Run};

/// A broker that is restarted while the others serve.
struct Restart<'a, 'w> {
    member: &'a Member,
    work: &'w HostWork,
    /// `None` for a single broker, and for one that its cluster does not know.
    broker: Option<BrokerStatus>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum RestartOrder {
    /// Brokers that take no shards are first, so that they can take those of the others afterwards.
    Away,
    Serving,
    /// The controller is last, so that it changes only once.
    Controller,
}

impl Restart<'_, '_> {
    fn order(&self, status: &ClusterStatus) -> RestartOrder {
        let is_controller = self.broker.as_ref().is_some_and(|broker| status.controller == Some(broker.id));
        if is_controller {
            RestartOrder::Controller
        } else if self.is_away() {
            RestartOrder::Away
        } else {
            RestartOrder::Serving
        }
    }

    fn is_of(&self, broker_id: i32) -> bool {
        self.broker.as_ref().is_some_and(|broker| broker.id == broker_id)
    }

    /// Whether the broker takes no shards, for example because an interrupted run has left it drained.
    fn is_away(&self) -> bool {
        self.broker.as_ref().is_none_or(|broker| broker.draining)
    }
}

fn failed(problem: HostProblem) -> FleetError {
    FleetError::Failed(vec![problem])
}

impl<'a> Run<'a> {
    pub(super) async fn restart_one_by_one(
        &self,
        payload: Option<&Payload>,
        work: &SelectedWork<'a, '_>,
        state: &FleetState<'a>,
        running_broker_count: usize,
    ) -> Result<(), FleetError> {
        if work.is_empty() {
            return Ok(());
        }

        // The status is empty for single brokers, and if no broker answers. All brokers then count as away.
        let status = self.cluster_status(&state.inspections).await.unwrap_or_default();
        let mut restarts = Vec::new();
        for (name, work) in work {
            let member = &self.members[*name];
            let broker = status.find(&member.peer_addresses(state.inspections.get(name))).cloned();
            restarts.push(Restart { member, work, broker });
        }
        restarts.sort_by_key(|restart| restart.order(&status));

        let mut expected_brokers = self.brokers_taking_shards(&status, state, running_broker_count, &restarts);
        // A broker gives up its shards only in a balanced cluster. Each restart ends with one, so only the first has to wait.
        let first_restart = &restarts[0];
        if !first_restart.is_away() {
            self.wait_until_balanced(first_restart.member, expected_brokers).await.map_err(failed)?;
        }

        // Draining needs another broker that takes the shards.
        let can_drain = status.brokers.len() > 1;
        for restart in &restarts {
            if restart.is_away() {
                // This broker takes shards again after its restart.
                expected_brokers += 1;
            }

            if let Err(problem) = self.restart_broker(payload, restart, can_drain, expected_brokers).await {
                self.report(restart.member, Step::Failed { message: problem.message.clone() });
                return Err(failed(problem));
            }
        }
        Ok(())
    }

    /// How many brokers take shards before the first restart, including those on hosts outside the fleet.
    ///
    /// That is the fleet's running brokers, plus the serving brokers outside the fleet, minus the fleet's brokers that are
    /// away: those that stay drained, and those that return with their restart.
    fn brokers_taking_shards(
        &self,
        status: &ClusterStatus,
        state: &FleetState<'a>,
        running_broker_count: usize,
        restarts: &[Restart<'a, '_>],
    ) -> usize {
        let fleet_addresses = self.listed_addresses(state);
        let is_in_fleet =
            |broker: &BrokerStatus| broker.address.as_ref().is_some_and(|address| fleet_addresses.contains(address));
        let will_restart = |broker: &BrokerStatus| restarts.iter().any(|restart| restart.is_of(broker.id));

        let serving_brokers = status.brokers.iter().filter(|broker| !broker.draining);
        let serving_outside_fleet = serving_brokers.filter(|broker| !is_in_fleet(broker)).count();
        let drained_brokers = status.brokers.iter().filter(|broker| broker.draining);
        let staying_drained = drained_brokers.filter(|broker| is_in_fleet(broker) && !will_restart(broker)).count();
        let away_until_restart = restarts.iter().filter(|restart| restart.is_away()).count();

        let broker_count = running_broker_count + serving_outside_fleet;
        let away_count = staying_drained + away_until_restart;
        broker_count.saturating_sub(away_count)
    }

    /// Changes one host, drains its broker if other brokers can take its shards, restarts it, and waits until the shards
    /// are balanced over `expected_brokers`.
    async fn restart_broker(
        &self,
        payload: Option<&Payload>,
        restart: &Restart<'a, '_>,
        can_drain: bool,
        expected_brokers: usize,
    ) -> MemberResult {
        let Restart { member, work, broker } = restart;
        let to_problem = |error: HostError| member.problem(error);
        self.install_and_configure(member, payload, work).await?;

        if can_drain && let Some(broker) = broker {
            self.report(member, Step::Draining);
            member.set_mark(Mark::Drain).await.map_err(to_problem)?;
            member.host.drain(broker.id, self.ready_timeout).await.map_err(to_problem)?;
        }

        self.report(member, Step::Restarting);
        member.host.restart().await.map_err(to_problem)?;
        self.wait_until_ready(member).await?;

        member.clear_mark(Mark::Drain).await.map_err(to_problem)?;
        if self.is_cluster {
            self.wait_until_balanced(member, expected_brokers).await?;
        }
        member.clear_mark(Mark::Restart).await.map_err(to_problem)?;
        self.report(member, Step::Done);
        Ok(())
    }

    async fn wait_until_balanced(&self, member: &Member, expected_brokers: usize) -> MemberResult {
        let deadline = Instant::now() + self.ready_timeout;
        loop {
            let wait_time = deadline.saturating_duration_since(Instant::now()).min(REPORT_INTERVAL);
            let balance = member
                .host
                .balanced(expected_brokers.max(1), wait_time)
                .await
                .map_err(|error| member.problem(error))?;
            let reason = match balance {
                Balance::Reached => return Ok(()),
                Balance::Pending(reason) => reason,
            };

            if Instant::now() >= deadline {
                let waited = self.ready_timeout.as_secs();
                return Err(member.problem(format!("the cluster's shards are not balanced after {waited} s: {reason}")));
            }
            self.report(member, Step::WaitingUntilBalanced { reason });
        }
    }
}
