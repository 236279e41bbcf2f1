//! Checks whether the brokers serve clients. A fleet is healthy if:
//!
//! 1. every running broker is ready, unless it is drained;
//! 2. in a cluster, each of these brokers appears in the cluster's status;
//! 3. the cluster's shards are balanced.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::cluster::ClusterStatus;
use crate::error::{FleetError, HostProblem};
use crate::host::{Balance, Readiness};
use crate::inspection::Inspection;
use crate::progress::Step;
use crate::rollout::REPORT_INTERVAL;
use crate::run::{Member, Run, StatusAnswer};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A time limit that asks for the present state, instead of waiting for a better one.
const NO_WAIT: Duration = Duration::ZERO;

type Inspections<'a> = BTreeMap<&'a str, Inspection>;

enum Health {
    Good,
    /// All brokers are ready, but the shards did not become balanced while the check waited.
    Unbalanced(HostProblem),
    /// Brokers are not ready or not in the cluster, or the cluster's status is unknown.
    Bad(Vec<HostProblem>),
    /// Some hosts did not answer. Retrying is pointless, because a lost connection also releases the host's lock.
    Unknown(Vec<HostProblem>),
}

/// The result of [`Fleet::check`](crate::Fleet::check).
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FleetCheck {
    /// Empty if all brokers serve clients.
    pub problems: Vec<HostProblem>,
    /// One sentence for each check that could not be made.
    pub warnings: Vec<String>,
}

impl<'a> Run<'a> {
    /// Checks all hosts once, and changes nothing.
    pub(crate) async fn check(&self) -> FleetCheck {
        let inspections = self.inspect(self.members.values()).await;
        let mut problems = inspections.problems;
        let mut running_members = Vec::new();
        for (name, inspection) in &inspections.results {
            let member = &self.members[*name];
            if inspection.service.has_process {
                running_members.push(member);
            } else {
                problems.push(member.problem("no broker is running; `apply` starts it"));
            }
        }

        let connections = self.test_running_peers(&inspections.results).await;
        problems.extend(connections.problems);

        match self.health(&running_members, &inspections.results, NO_WAIT).await {
            Health::Good => {}
            Health::Unbalanced(problem) => problems.push(problem),
            Health::Bad(health_problems) | Health::Unknown(health_problems) => problems.extend(health_problems),
        }

        problems.sort_by(|one, other| one.host.cmp(&other.host));
        FleetCheck { problems, warnings: connections.warnings }
    }

    /// Waits until all brokers serve clients. Operations end with this, since a broker that has started may still be
    /// outside of its cluster.
    pub(crate) async fn wait_until_healthy(
        &self,
        running_members: &[&'a Member],
        inspections: &Inspections<'a>,
    ) -> Result<(), FleetError> {
        let deadline = Instant::now() + self.ready_timeout;
        let mut reported_as_waiting = BTreeMap::new();
        loop {
            let wait_time = deadline.saturating_duration_since(Instant::now()).min(REPORT_INTERVAL);
            let health = self.health(running_members, inspections, wait_time).await;
            let (problems, pause) = match health {
                Health::Good => break,
                Health::Unknown(problems) => return Err(FleetError::Failed(problems)),
                // This check has already waited for `wait_time`.
                Health::Unbalanced(problem) => (vec![problem], None),
                Health::Bad(problems) => (problems, Some(POLL_INTERVAL)),
            };

            if Instant::now() >= deadline {
                return Err(self.timeout_error(problems).await);
            }

            for HostProblem { host, message, .. } in problems {
                let member = &self.members[&host];
                self.report(member, Step::WaitingUntilBalanced { reason: message });
                reported_as_waiting.insert(host, member);
            }
            if let Some(pause) = pause {
                sleep(pause).await;
            }
        }

        for member in reported_as_waiting.into_values() {
            self.report(member, Step::Done);
        }
        Ok(())
    }

    /// Reports the hosts with problems as failed, and returns an error with the end of each broker's log.
    async fn timeout_error(&self, problems: Vec<HostProblem>) -> FleetError {
        let mut problems_with_logs = Vec::new();
        for HostProblem { host, message, .. } in problems {
            let member = &self.members[&host];
            let message = format!("timed out after {} s: {message}", self.ready_timeout.as_secs());
            self.report(member, Step::Failed { message: message.clone() });
            problems_with_logs.push(member.problem_with_log(message).await);
        }
        FleetError::Failed(problems_with_logs)
    }

    /// Checks the running brokers. If nothing else is wrong, it waits up to `at_most` for the shards to be balanced.
    async fn health(&self, running_members: &[&'a Member], inspections: &Inspections<'a>, at_most: Duration) -> Health {
        let readiness = self.call_each(running_members.iter().copied(), |member| member.host.readiness(NO_WAIT)).await;
        if !readiness.problems.is_empty() {
            return Health::Unknown(readiness.problems);
        }

        let has_running_cluster = self.is_cluster && !running_members.is_empty();
        if !has_running_cluster {
            let problems = self.broker_problems(&readiness.results, inspections, None);
            return if problems.is_empty() { Health::Good } else { Health::Bad(problems) };
        }

        let members_to_ask = ready_members_first(running_members, &readiness.results);
        let StatusAnswer { member: answering_member, status } = match self.first_status(members_to_ask).await {
            Ok(answer) => answer,
            Err(error) => {
                let mut problems =
                    vec![running_members[0].problem(format!("the cluster's status is unknown: {error}"))];
                problems.extend(self.broker_problems(&readiness.results, inspections, None));
                return Health::Bad(problems);
            }
        };

        let problems = self.broker_problems(&readiness.results, inspections, Some(&status));
        if !problems.is_empty() {
            return Health::Bad(problems);
        }
        shard_health(answering_member, &status, at_most).await
    }

    /// One problem for each running broker that does not serve clients. Without a `status`, only readiness counts.
    fn broker_problems(
        &self,
        readiness_by_host: &BTreeMap<&'a str, Readiness>,
        inspections: &Inspections<'a>,
        status: Option<&ClusterStatus>,
    ) -> Vec<HostProblem> {
        let mut problems = Vec::new();
        for (name, readiness) in readiness_by_host {
            let member = &self.members[*name];
            // The cluster may know the broker by the address in its new config, or by that in its current one.
            let addresses = member.peer_addresses(inspections.get(name));
            if let Some(reason) = broker_problem(readiness, &addresses, status) {
                problems.push(member.problem(reason));
            }
        }
        problems
    }
}

/// The order in which members are asked for the cluster's status. A broker that is not ready may be cut off from its
/// cluster, so it comes last.
fn ready_members_first<'a>(members: &[&'a Member], readiness: &BTreeMap<&str, Readiness>) -> Vec<&'a Member> {
    let (ready_members, other_members): (Vec<&Member>, Vec<_>) =
        members.iter().copied().partition(|member| readiness.get(member.name.as_str()) == Some(&Readiness::Ready));
    [ready_members, other_members].concat()
}

/// Waits up to `at_most` on the member's host for the shards to be balanced, unless `status` shows that they already are.
async fn shard_health(member: &Member, status: &ClusterStatus, at_most: Duration) -> Health {
    if status.balanced {
        return Health::Good;
    }

    let brokers_taking_shards = status.brokers.iter().filter(|broker| !broker.draining).count();
    match member.host.balanced(brokers_taking_shards, at_most).await {
        Ok(Balance::Reached) => Health::Good,
        Ok(Balance::Pending(reason)) => {
            Health::Unbalanced(member.problem(format!("the shards are not balanced: {reason}")))
        }
        Err(error) => Health::Unknown(vec![member.problem(error)]),
    }
}

/// Explains why a running broker does not serve clients. A drained one is no problem: it is not ready on purpose.
fn broker_problem(readiness: &Readiness, addresses: &[String], status: Option<&ClusterStatus>) -> Option<String> {
    let broker = status.and_then(|status| status.find(addresses));
    if broker.is_some_and(|broker| broker.draining) {
        return None;
    }

    let is_missing_from_cluster = status.is_some() && broker.is_none();
    match readiness {
        Readiness::Waiting(reason) | Readiness::Failed(reason) => Some(format!("the broker is not ready: {reason}")),
        Readiness::Ready if is_missing_from_cluster => {
            addresses.first().map(|address| format!("the cluster has no broker at {address}"))
        }
        Readiness::Ready => None,
    }
}

#[cfg(test)]
mod tests;
