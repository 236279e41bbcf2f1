//! Applies a plan to the hosts. Brokers that serve clients are restarted one after the other; everything else happens on
//! many hosts at once. A run leaves [`Mark`]s on the hosts, so that the next run can continue after an interruption.

mod rolling_restart;

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::error::{FleetError, HostProblem};
use crate::home::{BrokerHome, ServiceUse};
use crate::host::{CheckReport, ConfigCheck, HostResult, Readiness};
use crate::inspection::{Inspection, Mark};
use crate::payload::Payload;
use crate::plan::{Change, FleetPlan};
use crate::planning::{self, HostWork, Scope};
use crate::progress::Step;
use crate::run::{FleetState, Member, PARALLEL_INSTALLATIONS, Run};

/// Interval at which a waiting run reports the present reason.
pub(crate) const REPORT_INTERVAL: Duration = Duration::from_secs(5);

type Work<'a> = BTreeMap<&'a str, HostWork>;
/// The work for some of the hosts, by their names.
type SelectedWork<'a, 'w> = BTreeMap<&'a str, &'w HostWork>;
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

    /// Restarts all brokers. After an interrupted run, it restarts only those that still need it.
    pub(crate) async fn restart(&self) -> Result<(), FleetError> {
        let locks = self.lock().await;
        let found = self.inspect(locks.results.keys().map(|name| &self.members[*name])).await;
        let mut problems = [locks.problems, found.problems].concat();
        for (name, inspection) in &found.results {
            if inspection.version.is_none() {
                problems.push(self.members[*name].problem("has no broker yet, so there is nothing to restart"));
            }
        }
        if !problems.is_empty() {
            return Err(FleetError::Refused(problems));
        }

        self.stop_left_listeners(&found.results).await?;
        let status = self.cluster_status(&found.results).await.ok();
        let state = FleetState { status, inspections: found.results, warnings: Vec::new() };

        let continues_earlier_run = self.mark_restarts(&state).await?;
        let mut work = Work::new();
        for (name, inspection) in &state.inspections {
            let is_pending = inspection.marks.contains(&Mark::Restart) || planning::has_unread_files(inspection);
            if is_pending || !continues_earlier_run {
                work.insert(name, HostWork::restart(inspection));
            }
        }
        self.carry_out(None, &work, &state).await
    }

    /// Marks all brokers for a restart. Returns `true`, and marks nothing, if an interrupted run has already done that.
    async fn mark_restarts(&self, state: &FleetState<'a>) -> Result<bool, FleetError> {
        let is_set = |mark| state.inspections.values().any(|found| found.marks.contains(&mark));
        if is_set(Mark::Restart) && is_set(Mark::Roll) {
            return Ok(true);
        }

        // Each step ends on all hosts before the next one starts, so `Roll` on any host shows that all are marked. The
        // playbook `rolling_restart` does the same.
        self.clear_mark_on_all(Mark::Roll).await?;
        self.set_mark_on_all(Mark::Restart).await?;
        self.set_mark_on_all(Mark::Roll).await?;
        Ok(false)
    }

    async fn set_mark_on_all(&self, mark: Mark) -> Result<(), FleetError> {
        self.call_each(self.members.values(), |member| member.host.set_mark(mark, true)).await.or_failed()
    }

    async fn clear_mark_on_all(&self, mark: Mark) -> Result<(), FleetError> {
        self.call_each(self.members.values(), |member| member.host.set_mark(mark, false)).await.or_failed()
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
            let (name_problems, name_warnings) = self.check_names(&inspections).await;
            warnings.extend(name_warnings);
            problems.extend(name_problems);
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

    /// The problem if the new configuration would move a broker away from its records. It is checked here, because a plan
    /// uploads no program that could check it on the host.
    fn moved_home(&self, member: &Member, found: &Inspection) -> Option<HostProblem> {
        let present = BrokerHome::of(&found.parsed_config()?);
        let service = ServiceUse { is_active: found.service.is_active, is_enabled: found.service.is_enabled };
        let refusal = present.check_move(&BrokerHome::of(&member.files.config), service).err()?;
        Some(member.problem(refusal))
    }

    /// Uploads what is to be installed, and tries the new configurations. Nothing that a broker uses changes. Returns warnings.
    async fn prepare(&self, payload: &Payload, work: &Work<'a>, scope: Scope) -> Result<Vec<String>, FleetError> {
        let to_install = work.iter().filter(|(_, work)| work.install).map(|(name, _)| &self.members[*name]);
        let uploaded = self.on_each(to_install, PARALLEL_INSTALLATIONS, |member| self.upload(member, payload)).await;

        let mut to_check = Vec::new();
        for (name, host_work) in work {
            // A new program checks the config itself, which it cannot do after a failed upload.
            let needs_check =
                if host_work.install { uploaded.results.contains_key(name) } else { !host_work.files.is_empty() };
            if needs_check {
                to_check.push(&self.members[*name]);
            }
        }
        let checked = self
            .call_each(to_check, |member| self.check_config(member, payload, &work[member.name.as_str()], scope))
            .await;

        let mut problems = [uploaded.problems, checked.problems].concat();
        let mut warnings = Vec::new();
        for (name, report) in checked.results {
            problems.extend(report.problems.iter().map(|reason| self.members[name].problem(reason)));
            warnings.extend(report.warnings.iter().map(|warning| format!("{name}: {warning}")));
        }
        if problems.is_empty() { Ok(warnings) } else { Err(FleetError::Refused(problems)) }
    }

    async fn upload(&self, member: &Member, payload: &Payload) -> MemberResult {
        let sent = |bytes, total| self.report(member, Step::Uploading { bytes, total });
        member.host.upload(payload, &sent).await.map_err(|error| member.problem(error))
    }

    async fn check_config(
        &self,
        member: &Member,
        payload: &Payload,
        work: &HostWork,
        scope: Scope,
    ) -> HostResult<CheckReport> {
        let payload = if work.install { Some(payload) } else { None };
        let files = if scope == Scope::Everything { &member.files.files[..] } else { &[] };
        self.report(member, Step::Checking);
        member.host.check(ConfigCheck { payload, files }).await
    }

    /// Whether a host's broker may serve clients: its service is active, or it owns shards.
    fn is_serving(&self, name: &str, state: &FleetState<'a>) -> bool {
        if state.inspections[name].service.is_active {
            return true;
        }
        let Some(status) = &state.status else { return false };
        self.broker_of(name, state).is_some_and(|id| !status.shards_of(id).is_empty())
    }

    /// The id of a host's broker in its cluster.
    fn broker_of(&self, name: &str, state: &FleetState<'a>) -> Option<i32> {
        let addresses = self.members[name].peer_addresses(state.inspections.get(name));
        Some(state.status.as_ref()?.find(&addresses)?.id)
    }

    /// Does the work that interrupts no client, then the rolling restart, and waits until the fleet is healthy.
    async fn carry_out(
        &self,
        payload: Option<&Payload>,
        work: &Work<'a>,
        state: &FleetState<'a>,
    ) -> Result<(), FleetError> {
        let mut one_by_one = SelectedWork::new();
        let mut at_once = SelectedWork::new();
        for (name, work) in work {
            if work.plan.restart && self.is_serving(name, state) {
                one_by_one.insert(name, work);
            } else {
                at_once.insert(name, work);
            }
        }

        let mut running = Vec::new();
        for (name, found) in &state.inspections {
            if found.service.has_process || work.get(name).is_some_and(|work| work.start) {
                running.push(&self.members[*name]);
            }
        }

        self.bring_up(payload, &at_once, state).await?;
        self.replace(payload, &one_by_one, state, running.len()).await?;
        self.wait_until_healthy(&running, &state.inspections).await
    }

    /// Does the work that interrupts no client. Also waits for brokers that an interrupted run has started.
    async fn bring_up(
        &self,
        payload: Option<&Payload>,
        work: &SelectedWork<'a, '_>,
        state: &FleetState<'a>,
    ) -> Result<(), FleetError> {
        let is_restarted = &|name: &str| work.get(name).is_some_and(|work| work.start || work.plan.restart);
        let is_awaited = &|name: &str| {
            let service = &state.inspections[name].service;
            let is_still_starting = service.has_process && !service.is_active;
            is_restarted(name) || is_still_starting
        };

        let members = work.keys().map(|name| &self.members[*name]);
        let started = self.on_each(members, PARALLEL_INSTALLATIONS, |member| async move {
            let name = member.name.as_str();
            self.begin(member, payload, work[name], state).await?;
            if !is_awaited(name) {
                self.report(member, Step::Done);
            }
            Ok(())
        });
        started.await.or_failed()?;

        // All brokers are awaited at once, because a broker may need the others to become ready.
        let awaited: Vec<_> =
            state.inspections.keys().filter(|name| is_awaited(name)).map(|name| &self.members[*name]).collect();
        let at_once = awaited.len().max(1);
        self.on_each(awaited, at_once, |member| self.finish_start(member, is_restarted(&member.name), state))
            .await
            .or_failed()
    }

    /// Waits until a broker is ready, and removes the marks that no longer apply.
    async fn finish_start(&self, member: &Member, is_restarted: bool, state: &FleetState<'a>) -> MemberResult {
        self.wait_until_ready(member).await?;
        let marks: &[Mark] = if is_restarted { &[Mark::Drain, Mark::Restart] } else { &[Mark::Drain] };
        self.clear_marks(member, &state.inspections[member.name.as_str()], marks).await?;
        self.report(member, Step::Done);
        Ok(())
    }

    /// Changes a host, and restarts, starts or resumes its broker without waiting until it is ready.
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

    async fn put_in_place(&self, member: &Member, payload: Option<&Payload>, work: &HostWork) -> MemberResult {
        if work.install
            && let Some(payload) = payload
        {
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
        let deadline = Instant::now() + self.ready_limit;
        loop {
            let wait_time = deadline.saturating_duration_since(Instant::now()).min(REPORT_INTERVAL);
            let readiness = member.host.readiness(wait_time).await.map_err(|error| member.problem(error))?;
            let reason = match readiness {
                Readiness::Ready => return Ok(()),
                Readiness::Failed(reason) => return Err(member.problem_with_log(reason).await),
                Readiness::Waiting(reason) => reason,
            };

            if Instant::now() >= deadline {
                let waited = self.ready_limit.as_secs();
                let message = format!("the broker is not ready after {waited} s: {reason}");
                return Err(member.problem_with_log(message).await);
            }
            self.report(member, Step::WaitingUntilReady { reason });
        }
    }
}

#[cfg(test)]
mod tests;
