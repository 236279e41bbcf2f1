//! [`Run`]: the context of one operation on a fleet, with helpers that perform a step on many hosts in parallel.
//!
//! A failure on one host does not stop the step on the others. [`HostResults`] collects the results and the problems,
//! and the caller decides whether to go on. Other modules add the operations themselves to [`Run`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use tokio::sync::Semaphore;

use crate::cluster::ClusterStatus;
use crate::creation;
use crate::error::{FleetError, HostProblem};
use crate::files::{self, HostFiles};
use crate::host::{Host, HostError, HostLock, HostResult};
use crate::inspection::{Inspection, Mark};
use crate::payload::Payload;
use crate::plan::FleetPlan;
use crate::planning::{self, HostWork, Scope};
use crate::progress::{Event, Progress, Step};

/// How many hosts get a connection or a light command at the same time.
const PARALLEL_HOSTS: usize = 64;
/// How many uploads or installations run at the same time. They share this machine's network.
pub(crate) const PARALLEL_INSTALLATIONS: usize = 16;
/// How many hosts are asked for the cluster's status before it counts as unknown.
const STATUS_ATTEMPTS: usize = 3;
const LOG_LINES_IN_ERROR: u32 = 20;

/// A host of the fleet, with the files that it should have.
#[derive(Clone)]
pub(crate) struct Member {
    pub name: String,
    pub host: Arc<dyn Host>,
    pub files: HostFiles,
}

pub(crate) struct Run<'a> {
    pub members: &'a BTreeMap<String, Member>,
    pub progress: &'a dyn Progress,
    /// How long a broker may take to become ready, and the shards to become balanced.
    pub ready_timeout: Duration,
    pub is_cluster: bool,
    pub lock_holder: &'a str,
}

/// A step on one host that has not started yet.
struct BoxedStep<'a, 'f, T> {
    member: &'a Member,
    work: BoxFuture<'f, Result<T, HostProblem>>,
}

/// The status of a cluster, with the member that has reported it.
pub(crate) struct StatusAnswer<'a> {
    pub member: &'a Member,
    pub status: ClusterStatus,
}

/// The results of the hosts on which a step succeeded, by name, and the problems of those on which it failed.
pub(crate) struct HostResults<'a, T> {
    pub results: BTreeMap<&'a str, T>,
    pub problems: Vec<HostProblem>,
}

impl<'a, T> HostResults<'a, T> {
    /// Returns the results, or [`FleetError::Refused`] if any host has a problem. For steps before the first change.
    pub(crate) fn or_refused(self) -> Result<BTreeMap<&'a str, T>, FleetError> {
        if self.problems.is_empty() { Ok(self.results) } else { Err(FleetError::Refused(self.problems)) }
    }

    /// Returns [`FleetError::Failed`] if any host has a problem. For steps that change hosts.
    pub(crate) fn or_failed(self) -> Result<(), FleetError> {
        if self.problems.is_empty() { Ok(()) } else { Err(FleetError::Failed(self.problems)) }
    }
}

/// The state of the hosts and of their cluster before the run changes anything.
#[derive(Default)]
pub(crate) struct FleetState<'a> {
    pub inspections: BTreeMap<&'a str, Inspection>,
    /// `None` if no broker answers.
    pub status: Option<ClusterStatus>,
    pub warnings: Vec<String>,
}

impl FleetState<'_> {
    pub(crate) fn any_host_has(&self, mark: Mark) -> bool {
        self.inspections.values().any(|inspection| inspection.marks.contains(&mark))
    }
}

impl Member {
    pub(crate) fn problem(&self, message: impl ToString) -> HostProblem {
        HostProblem { host: self.name.clone(), message: message.to_string(), log: Vec::new() }
    }

    /// The error of an operation that this host prevents before anything has changed.
    pub(crate) fn refusal(&self, message: impl ToString) -> FleetError {
        FleetError::Refused(vec![self.problem(message)])
    }

    /// A problem of the broker itself, with the end of its log.
    pub(crate) async fn problem_with_log(&self, message: String) -> HostProblem {
        let lines = self.host.log(LOG_LINES_IN_ERROR, None).await.unwrap_or_default();
        HostProblem { log: lines.into_iter().map(|line| line.text).collect(), ..self.problem(message) }
    }

    pub(crate) async fn set_mark(&self, mark: Mark) -> HostResult {
        self.host.set_mark(mark, true).await
    }

    pub(crate) async fn clear_mark(&self, mark: Mark) -> HostResult {
        self.host.set_mark(mark, false).await
    }

    /// The addresses at which other brokers may know this one: that of its new config, and that of its current one.
    pub(crate) fn peer_addresses(&self, inspection: Option<&Inspection>) -> Vec<String> {
        let current_config = inspection.and_then(Inspection::parsed_config);
        std::iter::once(&self.files.config)
            .chain(&current_config)
            .filter_map(|config| files::setting(config, "cluster", "advertised"))
            .map(str::to_owned)
            .collect()
    }
}

impl<'a> Run<'a> {
    pub(crate) fn report(&self, member: &Member, step: Step) {
        self.progress.report(Event { host: Some(member.name.clone()), step });
    }

    /// Runs a step on many hosts, on at most `max_parallel_hosts` of them at a time.
    pub(crate) async fn on_each<T, F>(
        &self,
        members: impl IntoIterator<Item = &'a Member>,
        max_parallel_hosts: usize,
        step: impl Fn(&'a Member) -> F,
    ) -> HostResults<'a, T>
    where
        F: Future<Output = Result<T, HostProblem>> + Send,
    {
        let mut steps: Vec<BoxedStep<'a, '_, T>> = Vec::new();
        for member in members {
            steps.push(BoxedStep { member, work: Box::pin(step(member)) });
        }
        self.run_steps(steps, max_parallel_hosts).await
    }

    /// Makes a call to many hosts in parallel. An error becomes a problem of its host.
    pub(crate) async fn call_each<T, F>(
        &self,
        members: impl IntoIterator<Item = &'a Member>,
        call: impl Fn(&'a Member) -> F,
    ) -> HostResults<'a, T>
    where
        F: Future<Output = HostResult<T>> + Send,
    {
        self.on_each(members, PARALLEL_HOSTS, move |member| {
            let answer = call(member);
            async move { answer.await.map_err(|error| member.problem(error)) }
        })
        .await
    }

    /// Runs the steps, and reports those that fail. They are boxed so that `join_all` is not compiled for each kind of step.
    async fn run_steps<T>(&self, steps: Vec<BoxedStep<'a, '_, T>>, max_parallel_hosts: usize) -> HostResults<'a, T> {
        let permits = &Semaphore::new(max_parallel_hosts);
        let steps = steps.into_iter().map(|BoxedStep { member, work }| async move {
            let _permit = permits.acquire().await;
            (member, work.await)
        });

        let mut outcome = HostResults { results: BTreeMap::new(), problems: Vec::new() };
        for (member, result) in join_all(steps).await {
            match result {
                Ok(result) => {
                    outcome.results.insert(member.name.as_str(), result);
                }
                Err(problem) => {
                    self.report(member, Step::Failed { message: problem.message.clone() });
                    outcome.problems.push(problem);
                }
            }
        }
        outcome
    }

    /// Locks all hosts that can be reached. The first host is locked before the others, as a tie-breaker: two runs that
    /// start together could otherwise each lock some of the hosts, and both fail.
    pub(crate) async fn lock(&self) -> HostResults<'a, HostLock> {
        let logins = self
            .call_each(self.members.values(), |member| async move {
                self.report(member, Step::Connecting);
                member.host.connect().await
            })
            .await;
        let reachable_members: Vec<_> = logins.results.keys().map(|name| &self.members[*name]).collect();

        let lock = |member: &'a Member| member.host.lock(self.lock_holder);
        let mut locks = self.call_each(reachable_members.iter().copied().take(1), lock).await;
        let other_locks = self.call_each(reachable_members.into_iter().skip(1), lock).await;

        locks.results.extend(other_locks.results);
        locks.problems.extend(logins.problems);
        locks.problems.extend(other_locks.problems);
        locks
    }

    pub(crate) async fn inspect(&self, members: impl IntoIterator<Item = &'a Member>) -> HostResults<'a, Inspection> {
        self.call_each(members, |member| async move {
            self.report(member, Step::Checking);
            member.host.inspect().await
        })
        .await
    }

    pub(crate) async fn cluster_status(
        &self,
        inspections: &BTreeMap<&'a str, Inspection>,
    ) -> HostResult<ClusterStatus> {
        let mut active_members = Vec::new();
        for (name, inspection) in inspections {
            if self.is_cluster && inspection.service.is_active {
                active_members.push(&self.members[*name]);
            }
        }
        Ok(self.first_status(active_members).await?.status)
    }

    /// Asks up to [`STATUS_ATTEMPTS`] members in order for the cluster's status, and returns the first answer.
    pub(crate) async fn first_status(&self, members: Vec<&'a Member>) -> HostResult<StatusAnswer<'a>> {
        let mut last_error = HostError::Failed("no broker of a cluster is running".to_owned());
        for member in members.into_iter().take(STATUS_ATTEMPTS) {
            match member.host.cluster_status().await {
                Ok(status) => return Ok(StatusAnswer { member, status }),
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }

    pub(crate) fn plan(
        &self,
        inspections: &BTreeMap<&'a str, Inspection>,
        payload: &Payload,
        scope: Scope,
    ) -> HostResults<'a, HostWork> {
        let cluster_has_run = self.is_cluster && inspections.values().any(creation::has_run);
        let mut outcome = HostResults { results: BTreeMap::new(), problems: Vec::new() };
        for (name, inspection) in inspections {
            let member = &self.members[*name];
            let data_has_existed = cluster_has_run || creation::has_run(inspection);
            match planning::plan_host(&member.files, payload, inspection, scope, data_has_existed) {
                Ok(work) => {
                    outcome.results.insert(*name, work);
                }
                Err(reasons) => outcome.problems.extend(reasons.iter().map(|reason| member.problem(reason))),
            }
        }
        outcome
    }

    pub(crate) fn fleet_plan(&self, work: &BTreeMap<&'a str, HostWork>, state: &FleetState<'a>) -> FleetPlan {
        let unlisted_brokers = match &state.status {
            Some(status) if self.is_cluster => status.unlisted(&self.listed_addresses(state)),
            _ => Vec::new(),
        };
        FleetPlan {
            hosts: work.iter().map(|(name, work)| ((*name).to_owned(), work.plan.clone())).collect(),
            unlisted_brokers,
            warnings: state.warnings.clone(),
        }
    }

    /// The addresses at which the brokers of the fleet's hosts may be registered.
    pub(crate) fn listed_addresses(&self, state: &FleetState<'a>) -> Vec<String> {
        self.members
            .values()
            .flat_map(|member| member.peer_addresses(state.inspections.get(member.name.as_str())))
            .collect()
    }
}
