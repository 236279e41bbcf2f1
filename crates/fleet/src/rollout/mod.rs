//! Brings the hosts to what they have to be. Brokers that serve clients are restarted one after the other; everything else happens on
//! many hosts at once.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::cluster::{BrokerStatus, ClusterStatus};
use crate::error::{FleetError, HostProblem};
use crate::home::{BrokerHome, ServiceUse};
use crate::host::{ConfigCheck, HostError, Readiness};
use crate::inspection::{Inspection, Mark};
use crate::payload::Payload;
use crate::plan::{Change, FleetPlan};
use crate::planning::{self, HostWork, Scope};
use crate::progress::Step;
use crate::run::{FleetState, Member, PARALLEL_INSTALLATIONS, Run};

/// Interval at which a waiting run reports the present reason.
pub(crate) const REPORT_INTERVAL: Duration = Duration::from_secs(5);

type Work<'a> = BTreeMap<&'a str, HostWork>;
type MemberResult<T = ()> = Result<T, HostProblem>;

impl<'a> Run<'a> {
    /// What [`Self::apply`] would do.
    pub(crate) async fn preview(&self, payload: &Payload) -> Result<FleetPlan, FleetError> {
        let found = self.inspect(self.members.values()).await;
        let (work, state) = self.examine(found.results, found.problems, payload, Scope::Everything).await?;
        Ok(self.fleet_plan(&work, &state))
    }

    pub(crate) async fn apply(&self, payload: &Payload, scope: Scope) -> Result<FleetPlan, FleetError> {
        let locks = self.lock().await;
        let found = self.inspect(locks.results.keys().map(|name| &self.members[*name])).await;
        let problems = [locks.problems, found.problems].concat();
        let (work, mut state) = self.examine(found.results, problems, payload, scope).await?;
        let warnings = self.require_connections(&state.inspections, scope).await?;
        state.warnings.extend(warnings);
        state.warnings.extend(self.prepare(payload, &work, scope).await?);
        self.carry_out(Some(payload), &work, &state).await?;
        Ok(self.fleet_plan(&work, &state))
    }

    /// Restarts all brokers, or those that an interrupted run has left.
    pub(crate) async fn restart(&self) -> Result<(), FleetError> {
        let locks = self.lock().await;
        let found = self.inspect(locks.results.keys().map(|name| &self.members[*name])).await;
        let mut problems = [locks.problems, found.problems].concat();
        let missing = found.results.iter().filter(|(_, found)| found.version.is_none());
        problems.extend(
            missing.map(|(name, _)| self.members[*name].problem("has no broker yet, so there is nothing to restart")),
        );
        if !problems.is_empty() {
            return Err(FleetError::Refused(problems));
        }
        self.stop_left_listeners(&found.results).await?;
        let status = self.cluster_status(&found.results).await.ok();
        let state = FleetState { status, inspections: found.results, warnings: Vec::new() };
        let is_continued = self.mark_restarts(&state).await?;
        let selected = state.inspections.iter().filter(|(_, found)| {
            !is_continued || found.marks.contains(&Mark::Restart) || planning::has_unread_files(found)
        });
        let work: Work<'a> = selected.map(|(name, found)| (*name, HostWork::restart(found))).collect();
        self.carry_out(None, &work, &state).await
    }

    /// Marks all brokers, unless an interrupted run has done that. Each step is completed on all hosts before the next one starts, so a
    /// run counts as started when all brokers are marked. The playbook `rolling_restart` does the same.
    async fn mark_restarts(&self, state: &FleetState<'a>) -> Result<bool, FleetError> {
        let is_set = |mark| state.inspections.values().any(|found| found.marks.contains(&mark));
        if is_set(Mark::Restart) && is_set(Mark::Roll) {
            return Ok(true);
        }
        for (mark, value) in [(Mark::Roll, false), (Mark::Restart, true), (Mark::Roll, true)] {
            let set = |member: &'a Member| member.host.set_mark(mark, value);
            self.call_each(self.members.values(), set).await.or_failed()?;
        }
        Ok(false)
    }

    /// Plans the work. Reports all problems of all hosts at once, with those that were found before.
    async fn examine(
        &self,
        inspections: BTreeMap<&'a str, Inspection>,
        mut problems: Vec<HostProblem>,
        payload: &Payload,
        scope: Scope,
    ) -> Result<(Work<'a>, FleetState<'a>), FleetError> {
        let planned = self.plan(&inspections, payload, scope);
        problems.extend(planned.problems);
        let mut warnings = Vec::new();
        if scope == Scope::Everything {
            let unusable;
            (unusable, warnings) = self.check_names(&inspections).await;
            problems.extend(unusable);
            problems
                .extend(inspections.iter().filter_map(|(name, found)| self.moved_home(&self.members[*name], found)));
        } else {
            for (name, found) in &inspections {
                if planning::keeps_other_build(payload, found) {
                    warnings.push(format!(
                        "{name}: a package has installed another build of {}, which stays. To replace it, set `package` to \
                         the file that `lockgate init package` writes",
                        payload.version
                    ));
                }
            }
        }
        if !problems.is_empty() {
            problems.sort_by(|one, other| one.host.cmp(&other.host));
            return Err(FleetError::Refused(problems));
        }
        let status = self.cluster_status(&inspections).await.ok();
        Ok((planned.results, FleetState { inspections, status, warnings }))
    }

    /// A plan uploads no program that could say this on the host.
    fn moved_home(&self, member: &Member, found: &Inspection) -> Option<HostProblem> {
        let present = BrokerHome::of(&found.parsed_config()?);
        let service = ServiceUse { is_active: found.service.is_active, is_enabled: found.service.is_enabled };
        let refusal = present.check_move(&BrokerHome::of(&member.files.config), service).err()?;
        Some(member.problem(refusal))
    }

    /// Uploads what is to be installed, and tries the new configurations. Nothing that a broker uses changes. Returns warnings.
    async fn prepare(&self, payload: &Payload, work: &Work<'a>, scope: Scope) -> Result<Vec<String>, FleetError> {
        let upload = |member: &'a Member| async move {
            let sent = |bytes, total| self.report(member, Step::Uploading { bytes, total });
            member.host.upload(payload, &sent).await.map_err(|error| member.problem(error))
        };
        let installed = work.iter().filter(|(_, work)| work.install).map(|(name, _)| &self.members[*name]);
        let uploaded = self.on_each(installed, PARALLEL_INSTALLATIONS, upload).await;
        let check = |member: &'a Member| async move {
            let payload = work[member.name.as_str()].install.then_some(payload);
            let files = if scope == Scope::Everything { &member.files.files[..] } else { &[] };
            self.report(member, Step::Checking);
            member.host.check(ConfigCheck { payload, files }).await
        };
        let is_uploaded = |name: &str| uploaded.results.contains_key(name);
        let is_checked = |name: &str, work: &HostWork| {
            if work.install { is_uploaded(name) } else { !work.files.is_empty() }
        };
        let checked = work.iter().filter(|(name, work)| is_checked(name, work)).map(|(name, _)| &self.members[*name]);
        let checked = self.call_each(checked, check).await;
        let mut problems = [uploaded.problems, checked.problems].concat();
        let mut warnings = Vec::new();
        for (name, report) in checked.results {
            problems.extend(report.problems.iter().map(|reason| self.members[name].problem(reason)));
            warnings.extend(report.warnings.iter().map(|warning| format!("{name}: {warning}")));
        }
        if problems.is_empty() { Ok(warnings) } else { Err(FleetError::Refused(problems)) }
    }

    /// Id of a host's broker in its cluster.
    fn broker_of(&self, name: &str, state: &FleetState<'a>) -> Option<i32> {
        let addresses = self.members[name].peer_addresses(state.inspections.get(name));
        Some(state.status.as_ref()?.find(&addresses)?.id)
    }

    async fn carry_out(
        &self,
        payload: Option<&Payload>,
        work: &Work<'a>,
        state: &FleetState<'a>,
    ) -> Result<(), FleetError> {
        let is_serving = |name: &str| {
            let broker = self.broker_of(name, state);
            let has_shards =
                broker.zip(state.status.as_ref()).is_some_and(|(id, status)| !status.shards_of(id).is_empty());
            state.inspections[name].service.is_active || has_shards
        };
        let (one_by_one, at_once): (Vec<_>, Vec<_>) =
            work.iter().partition(|(name, work)| work.plan.restart && is_serving(name));
        self.bring_up(payload, &at_once, state).await?;
        let runs =
            |name: &str| state.inspections[name].service.has_process || work.get(name).is_some_and(|work| work.start);
        let running: Vec<&'a Member> =
            state.inspections.keys().filter(|name| runs(name)).map(|name| &self.members[*name]).collect();
        self.replace(payload, &one_by_one, state, running.len()).await?;
        self.wait_until_healthy(&running, &state.inspections).await
    }

    /// Work that interrupts no client. Also waits for brokers that an interrupted run has started.
    async fn bring_up(
        &self,
        payload: Option<&Payload>,
        work: &[(&&'a str, &HostWork)],
        state: &FleetState<'a>,
    ) -> Result<(), FleetError> {
        let work: BTreeMap<&str, &HostWork> = work.iter().map(|(name, work)| (**name, *work)).collect();
        let work = &work;
        let is_restarted = &|name: &str| work.get(name).is_some_and(|work| work.start || work.plan.restart);
        let is_awaited = &|name: &str| {
            let service = &state.inspections[name].service;
            is_restarted(name) || (service.has_process && !service.is_active)
        };
        let start = |member: &'a Member| async move {
            let name = member.name.as_str();
            self.begin(member, payload, work[name], state).await?;
            if !is_awaited(name) {
                self.report(member, Step::Done);
            }
            Ok(())
        };
        let members = work.keys().map(|name| &self.members[*name]);
        self.on_each(members, PARALLEL_INSTALLATIONS, start).await.or_failed()?;
        let wait = |member: &'a Member| async move {
            self.wait_until_ready(member).await?;
            let marks = if is_restarted(&member.name) { &[Mark::Drain, Mark::Restart][..] } else { &[Mark::Drain] };
            self.clear_marks(member, &state.inspections[member.name.as_str()], marks).await?;
            self.report(member, Step::Done);
            Ok(())
        };
        // All brokers are awaited at once, because a broker may need the others to become ready.
        let awaited: Vec<_> = state.inspections.keys().filter(|name| is_awaited(name)).collect();
        let count = awaited.len().max(1);
        self.on_each(awaited.into_iter().map(|name| &self.members[*name]), count, wait).await.or_failed()
    }

    async fn begin(
        &self,
        member: &Member,
        payload: Option<&Payload>,
        work: &HostWork,
        state: &FleetState<'a>,
    ) -> MemberResult {
        let found = &state.inspections[member.name.as_str()];
        self.put_in_place(member, payload, work).await?;
        if work.plan.restart {
            self.report(member, Step::Restarting);
            member.host.restart().await.map_err(|error| member.problem(error))?;
        } else if work.plan.changes.contains(&Change::Start) {
            self.report(member, Step::Starting);
            member.host.start().await.map_err(|error| member.problem(error))?;
        } else if planning::is_left_drained(work, found)
            && let Some(broker) = self.broker_of(&member.name, state)
        {
            member.host.resume(broker).await.map_err(|error| member.problem(error))?;
            self.clear_marks(member, found, &[Mark::Drain]).await?;
        }
        Ok(())
    }

    /// Restarts brokers that serve clients: the controller last, so that it changes only once.
    async fn replace<'w>(
        &self,
        payload: Option<&Payload>,
        work: &[(&&'a str, &'w HostWork)],
        state: &FleetState<'a>,
        running: usize,
    ) -> Result<(), FleetError> {
        if work.is_empty() {
            return Ok(());
        }
        let status = self.cluster_status(&state.inspections).await.ok().filter(|_| self.is_cluster);
        let status = status.unwrap_or_default();
        let restart = |(name, work): &(&&'a str, &'w HostWork)| {
            let member = &self.members[**name];
            let broker = status.find(&member.peer_addresses(state.inspections.get(**name))).cloned();
            Restart { member, work, broker }
        };
        let mut restarts: Vec<_> = work.iter().map(restart).collect();
        restarts.sort_by_key(|restart| match &restart.broker {
            Some(broker) if Some(broker.id) == status.controller => 2,
            _ => u8::from(!restart.is_away()),
        });
        let mut expected = self.brokers_taking_shards(&status, state, running, &restarts);
        let mut is_balanced = false;
        for restart in &restarts {
            if !is_balanced && !restart.is_away() {
                self.wait_until_balanced(restart.member, expected).await.map_err(failed)?;
            }
            expected += usize::from(restart.is_away());
            let others = status.brokers.len() > 1;
            self.renew(payload, restart, others, expected).await.map_err(|problem| {
                self.report(restart.member, Step::Failed { message: problem.message.clone() });
                failed(problem)
            })?;
            is_balanced = true;
        }
        Ok(())
    }

    /// How many brokers have shards while none of these is restarted, with those of other hosts.
    fn brokers_taking_shards(
        &self,
        status: &ClusterStatus,
        state: &FleetState<'a>,
        running: usize,
        restarts: &[Restart<'a, '_>],
    ) -> usize {
        let addresses = self.listed_addresses(state);
        let is_listed =
            |broker: &BrokerStatus| broker.address.as_ref().is_some_and(|address| addresses.contains(address));
        let unlisted = status.brokers.iter().filter(|broker| !broker.draining && !is_listed(broker)).count();
        let is_restarted =
            |id| restarts.iter().any(|restart| restart.broker.as_ref().is_some_and(|broker| broker.id == id));
        let drained = status
            .brokers
            .iter()
            .filter(|broker| broker.draining && is_listed(broker) && !is_restarted(broker.id))
            .count();
        let away = restarts.iter().filter(|restart| restart.is_away()).count();
        (running + unlisted).saturating_sub(drained + away)
    }

    async fn renew(
        &self,
        payload: Option<&Payload>,
        restart: &Restart<'a, '_>,
        others: bool,
        expected: usize,
    ) -> MemberResult {
        let Restart { member, work, broker } = restart;
        let failed = |error: HostError| member.problem(error);
        self.put_in_place(member, payload, work).await?;
        if let Some(broker) = broker.as_ref().filter(|_| others) {
            self.report(member, Step::Draining);
            member.host.set_mark(Mark::Drain, true).await.map_err(failed)?;
            member.host.drain(broker.id, self.ready_limit).await.map_err(failed)?;
        }
        self.report(member, Step::Restarting);
        member.host.restart().await.map_err(failed)?;
        self.wait_until_ready(member).await?;
        member.host.set_mark(Mark::Drain, false).await.map_err(failed)?;
        if self.is_cluster {
            self.wait_until_balanced(member, expected).await?;
        }
        member.host.set_mark(Mark::Restart, false).await.map_err(failed)?;
        self.report(member, Step::Done);
        Ok(())
    }

    async fn put_in_place(&self, member: &Member, payload: Option<&Payload>, work: &HostWork) -> MemberResult {
        if let Some(payload) = payload.filter(|_| work.install) {
            self.report(member, Step::Installing);
            member.host.install(payload, &work.service_files).await.map_err(|error| member.problem(error))?;
        }
        if !work.files.is_empty() {
            self.report(member, Step::Configuring);
            member.host.write_files(&work.files).await.map_err(|error| member.problem(error))?;
        }
        Ok(())
    }

    async fn clear_marks(&self, member: &Member, found: &Inspection, marks: &[Mark]) -> MemberResult {
        for mark in marks.iter().filter(|mark| found.marks.contains(mark)) {
            member.host.set_mark(*mark, false).await.map_err(|error| member.problem(error))?;
        }
        Ok(())
    }

    async fn wait_until_ready(&self, member: &Member) -> MemberResult {
        let end = Instant::now() + self.ready_limit;
        loop {
            let left = end.saturating_duration_since(Instant::now());
            let state =
                member.host.readiness(left.min(REPORT_INTERVAL)).await.map_err(|error| member.problem(error))?;
            let reason = match state {
                Readiness::Ready => return Ok(()),
                Readiness::Failed(reason) => return Err(member.problem_with_log(reason).await),
                Readiness::Waiting(reason) => reason,
            };
            if Instant::now() >= end {
                let waited = self.ready_limit.as_secs();
                return Err(member
                    .problem_with_log(format!("the broker is not ready after {waited} s: {reason}"))
                    .await);
            }
            self.report(member, Step::WaitingUntilReady { reason });
        }
    }

    async fn wait_until_balanced(&self, member: &Member, brokers: usize) -> MemberResult {
        let end = Instant::now() + self.ready_limit;
        loop {
            let left = end.saturating_duration_since(Instant::now()).min(REPORT_INTERVAL);
            let missing = member.host.balanced(brokers.max(1), left).await.map_err(|error| member.problem(error))?;
            let Some(reason) = missing else { return Ok(()) };
            if Instant::now() >= end {
                let waited = self.ready_limit.as_secs();
                return Err(member.problem(format!("the cluster's shards are not balanced after {waited} s: {reason}")));
            }
            self.report(member, Step::WaitingUntilBalanced { reason });
        }
    }
}

/// A broker that is restarted while the others serve.
struct Restart<'a, 'w> {
    member: &'a Member,
    work: &'w HostWork,
    /// `None` for a single broker, and for one that its cluster does not know.
    broker: Option<BrokerStatus>,
}

impl Restart<'_, '_> {
    /// Its shards are at other brokers already, for example because a run was interrupted.
    fn is_away(&self) -> bool {
        self.broker.as_ref().is_none_or(|broker| broker.draining)
    }
}

fn failed(problem: HostProblem) -> FleetError {
    FleetError::Failed(vec![problem])
}

#[cfg(test)]
mod tests;
