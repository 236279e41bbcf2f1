//! Applies a plan to the hosts. Brokers that serve clients are restarted one after the other; everything else happens
//! on many hosts at once.
//!
//! The steps of [`Run::apply`]:
//!
//! 1. Lock and inspect the hosts, plan the work (`plan_and_check`), and test the connections between them.
//! 2. Upload the payload, and check the new configs (`upload_and_check_configs`). Up to here, no broker is affected.
//! 3. Do all work that interrupts no client, in parallel (`change_in_parallel`).
//! 4. Change and restart the remaining brokers one by one (`restart_one_by_one`).
//! 5. Wait until the fleet is healthy.

mod rolling_restart;

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::creation::{self, Creation};
use crate::error::{FleetError, HostProblem};
use crate::home::{BrokerHome, ServiceUse};
use crate::host::{CheckReport, ConfigCheck, HostResult, Readiness, UploadProgress};
use crate::inspection::{Inspection, Mark};
use crate::payload::Payload;
use crate::plan::{Change, FleetPlan};
use crate::planning::{self, HostWork, Scope};
use crate::progress::Step;
use crate::run::{FleetState, HostResults, Member, PARALLEL_INSTALLATIONS, Run};

/// How often a waiting run reports why it is still waiting.
pub(crate) const REPORT_INTERVAL: Duration = Duration::from_secs(5);

type WorkByHost<'a> = BTreeMap<&'a str, HostWork>;
type SelectedWork<'a, 'w> = BTreeMap<&'a str, &'w HostWork>;
type MemberResult<T = ()> = Result<T, HostProblem>;

impl<'a> Run<'a> {
    pub(crate) async fn preview(&self, payload: &Payload) -> Result<FleetPlan, FleetError> {
        let inspections = self.inspect(self.members.values()).await;
        let (work, state) =
            self.plan_and_check(inspections.results, inspections.problems, payload, Scope::Everything).await?;
        Ok(self.fleet_plan(&work, &state))
    }

    pub(crate) async fn apply(&self, payload: &Payload, scope: Scope) -> Result<FleetPlan, FleetError> {
        // The hosts stay locked until `locks` is dropped at the end.
        let HostResults { results: locks, problems: lock_problems } = self.lock().await;
        let inspections = self.inspect(locks.keys().map(|name| &self.members[*name])).await;
        let problems = [lock_problems, inspections.problems].concat();
        let (work, mut state) = self.plan_and_check(inspections.results, problems, payload, scope).await?;

        let connection_warnings = self.require_connections(&state.inspections, scope).await?;
        state.warnings.extend(connection_warnings);
        let config_warnings = self.upload_and_check_configs(payload, &work, scope).await?;
        state.warnings.extend(config_warnings);

        self.carry_out(Some(payload), &work, &state).await?;
        Ok(self.fleet_plan(&work, &state))
    }

    /// Restarts all brokers. After an interrupted run, it restarts only those that still need it.
    pub(crate) async fn restart(&self) -> Result<(), FleetError> {
        let HostResults { results: locks, problems: lock_problems } = self.lock().await;
        let inspections = self.inspect(locks.keys().map(|name| &self.members[*name])).await;
        let mut problems = [lock_problems, inspections.problems].concat();
        for (name, inspection) in &inspections.results {
            if inspection.version.is_none() {
                problems.push(self.members[*name].problem("has no broker yet, so there is nothing to restart"));
            }
        }
        if !problems.is_empty() {
            return Err(FleetError::Refused(problems));
        }

        // A run that was killed during its connection test may have left listeners on the brokers' ports.
        self.stop_left_listeners(&inspections.results).await?;
        let status = self.cluster_status(&inspections.results).await.ok();
        let state = FleetState { status, inspections: inspections.results, warnings: Vec::new() };

        // `Roll` shows that an earlier run has marked all brokers, and `Restart` that it has not restarted all of them.
        let continues_earlier_run = state.any_host_has(Mark::Restart) && state.any_host_has(Mark::Roll);
        let work = if continues_earlier_run {
            remaining_restarts(&state)
        } else {
            self.mark_restarts().await?;
            all_restarts(&state)
        };

        self.carry_out(None, &work, &state).await
    }

    async fn mark_restarts(&self) -> Result<(), FleetError> {
        // Each step ends on all hosts before the next one starts, so `Roll` on any host shows that all are marked. The
        // playbook `rolling_restart` does the same.
        self.clear_mark_on_all(Mark::Roll).await?;
        self.set_mark_on_all(Mark::Restart).await?;
        self.set_mark_on_all(Mark::Roll).await
    }

    async fn set_mark_on_all(&self, mark: Mark) -> Result<(), FleetError> {
        self.call_each(self.members.values(), |member| member.set_mark(mark)).await.or_failed()
    }

    async fn clear_mark_on_all(&self, mark: Mark) -> Result<(), FleetError> {
        self.call_each(self.members.values(), |member| member.clear_mark(mark)).await.or_failed()
    }

    /// Plans the work of all hosts. If any host has a problem, it fails with all of them, including the caller's `problems`.
    async fn plan_and_check(
        &self,
        inspections: BTreeMap<&'a str, Inspection>,
        mut problems: Vec<HostProblem>,
        payload: &Payload,
        scope: Scope,
    ) -> Result<(WorkByHost<'a>, FleetState<'a>), FleetError> {
        let plans = self.plan(&inspections, payload, scope);
        problems.extend(plans.problems);

        let warnings = match scope {
            Scope::Everything => {
                let name_report = self.check_names(&inspections).await;
                problems.extend(name_report.problems);
                for (name, inspection) in &inspections {
                    if let Some(problem) = self.moved_home_problem(&self.members[*name], inspection) {
                        problems.push(problem);
                    }
                }
                name_report.warnings
            }
            Scope::Version => kept_build_warnings(payload, &inspections),
        };

        if !problems.is_empty() {
            problems.sort_by(|one, other| one.host.cmp(&other.host));
            return Err(FleetError::Refused(problems));
        }

        let status = self.cluster_status(&inspections).await.ok();
        Ok((plans.results, FleetState { inspections, status, warnings }))
    }

    /// This is checked locally so that a preview finds it too: a preview runs no config check on the host.
    fn moved_home_problem(&self, member: &Member, inspection: &Inspection) -> Option<HostProblem> {
        let current_home = BrokerHome::of(&inspection.parsed_config()?);
        let new_home = BrokerHome::of(&member.files.config);
        let service = ServiceUse { is_active: inspection.service.is_active, is_enabled: inspection.service.is_enabled };
        match current_home.check_move(&new_home, service) {
            Ok(()) => None,
            Err(reason) => Some(member.problem(reason)),
        }
    }

    /// Uploads the payload and checks the new configs, without affecting any broker. Returns warnings.
    async fn upload_and_check_configs(
        &self,
        payload: &Payload,
        work: &WorkByHost<'a>,
        scope: Scope,
    ) -> Result<Vec<String>, FleetError> {
        let to_install = work.iter().filter(|(_, work)| work.install).map(|(name, _)| &self.members[*name]);
        let uploads = self.on_each(to_install, PARALLEL_INSTALLATIONS, |member| self.upload(member, payload)).await;

        let to_check = self.members_to_check(work, &uploads);
        let checks = self
            .call_each(to_check, |member| self.check_config(member, payload, &work[member.name.as_str()], scope))
            .await;

        let mut problems = [uploads.problems, checks.problems].concat();
        let mut warnings = Vec::new();
        for (name, report) in checks.results {
            problems.extend(report.problems.iter().map(|reason| self.members[name].problem(reason)));
            warnings.extend(report.warnings.iter().map(|warning| format!("{name}: {warning}")));
        }
        if problems.is_empty() { Ok(warnings) } else { Err(FleetError::Refused(problems)) }
    }

    /// The hosts whose config has to be checked, because they get a new program or new files.
    fn members_to_check(&self, work: &WorkByHost<'a>, uploads: &HostResults<'a, ()>) -> Vec<&'a Member> {
        let mut to_check = Vec::new();
        for (name, host_work) in work {
            // On a host that gets a new program, that program runs the check, so its upload must have succeeded.
            let needs_check =
                if host_work.install { uploads.results.contains_key(name) } else { !host_work.files.is_empty() };
            if needs_check {
                to_check.push(&self.members[*name]);
            }
        }
        to_check
    }

    async fn upload(&self, member: &Member, payload: &Payload) -> MemberResult {
        let report_progress = |UploadProgress { sent_bytes, total_bytes }| {
            self.report(member, Step::Uploading { bytes: sent_bytes, total: total_bytes })
        };
        member.host.upload(payload, &report_progress).await.map_err(|error| member.problem(error))
    }

    async fn check_config(
        &self,
        member: &Member,
        payload: &Payload,
        work: &HostWork,
        scope: Scope,
    ) -> HostResult<CheckReport> {
        let payload = if work.install { Some(payload) } else { None };
        let files = match scope {
            Scope::Everything => member.files.files.as_slice(),
            // No files are sent, so the host checks those that it has.
            Scope::Version => &[],
        };
        self.report(member, Step::Checking);
        let may_start_empty = member.files.creation == Creation::Requested;
        member.host.check(ConfigCheck { payload, files, may_start_empty }).await
    }

    /// Whether a host's broker may serve clients: its service is active, or it owns shards.
    fn is_serving(&self, name: &str, state: &FleetState<'a>) -> bool {
        // In a cluster that is down, as with expired keys, the first restarted broker would wait for the journals of the others.
        let has_ready_broker = state.inspections.values().any(|inspection| inspection.service.is_ready());
        if self.is_cluster && state.status.is_none() && !has_ready_broker {
            return false;
        }

        if state.inspections[name].service.is_active {
            return true;
        }
        let Some(status) = &state.status else { return false };
        self.broker_of(name, state).is_some_and(|id| !status.shards_of(id).is_empty())
    }

    fn broker_of(&self, name: &str, state: &FleetState<'a>) -> Option<i32> {
        let addresses = self.members[name].peer_addresses(state.inspections.get(name));
        Some(state.status.as_ref()?.find(&addresses)?.id)
    }

    /// Does the work that interrupts no client, then the rolling restart, and waits until the fleet is healthy.
    async fn carry_out(
        &self,
        payload: Option<&Payload>,
        work: &WorkByHost<'a>,
        state: &FleetState<'a>,
    ) -> Result<(), FleetError> {
        let mut rolling_work = SelectedWork::new();
        let mut parallel_work = SelectedWork::new();
        for (name, host_work) in work {
            if host_work.plan.restart && self.is_serving(name, state) {
                rolling_work.insert(name, host_work);
            } else {
                parallel_work.insert(name, host_work);
            }
        }

        let running_members = self.members_running_after(work, state);
        self.change_in_parallel(payload, &parallel_work, state).await?;
        self.restart_one_by_one(payload, &rolling_work, state, running_members.len()).await?;
        self.wait_until_healthy(&running_members, &state.inspections).await
    }

    fn members_running_after(&self, work: &WorkByHost<'a>, state: &FleetState<'a>) -> Vec<&'a Member> {
        let mut running_members = Vec::new();
        for (name, inspection) in &state.inspections {
            if inspection.service.has_process || work.get(name).is_some_and(|work| work.needs_start) {
                running_members.push(&self.members[*name]);
            }
        }
        running_members
    }

    /// Does the work that interrupts no client. Also waits for brokers that an interrupted run has started.
    async fn change_in_parallel(
        &self,
        payload: Option<&Payload>,
        work: &SelectedWork<'a, '_>,
        state: &FleetState<'a>,
    ) -> Result<(), FleetError> {
        let members = work.keys().map(|name| &self.members[*name]);
        let starts = self.on_each(members, PARALLEL_INSTALLATIONS, |member| async move {
            let name = member.name.as_str();
            self.change_and_start(member, payload, work[name], state).await?;
            if !must_wait_for(name, work, state) {
                self.report(member, Step::Done);
            }
            Ok(())
        });
        starts.await.or_failed()?;
        self.finish_starts(work, state).await
    }

    /// Waits for all starting brokers at once, because a broker may need the others to become ready.
    async fn finish_starts(&self, work: &SelectedWork<'a, '_>, state: &FleetState<'a>) -> Result<(), FleetError> {
        let starting_members: Vec<_> = state
            .inspections
            .keys()
            .filter(|name| must_wait_for(name, work, state))
            .map(|name| &self.members[*name])
            .collect();
        let concurrency = starting_members.len().max(1);
        self.on_each(starting_members, concurrency, |member| {
            let obsolete_marks: &'static [Mark] =
                if gets_new_process(&member.name, work) { &[Mark::Drain, Mark::Restart] } else { &[Mark::Drain] };
            self.finish_start(member, obsolete_marks, state)
        })
        .await
        .or_failed()
    }

    /// Waits until a broker is ready, and then removes `obsolete_marks` from its host.
    async fn finish_start(&self, member: &Member, obsolete_marks: &[Mark], state: &FleetState<'a>) -> MemberResult {
        self.wait_until_ready(member).await?;
        self.clear_marks(member, &state.inspections[member.name.as_str()], obsolete_marks).await?;
        self.report(member, Step::Done);
        Ok(())
    }

    /// Changes a host, and restarts, starts or resumes its broker without waiting until it is ready.
    async fn change_and_start(
        &self,
        member: &Member,
        payload: Option<&Payload>,
        work: &HostWork,
        state: &FleetState<'a>,
    ) -> MemberResult {
        let inspection = &state.inspections[member.name.as_str()];
        self.install_and_configure(member, payload, work).await?;

        if work.plan.restart {
            self.report(member, Step::Restarting);
            member.host.restart().await.map_err(|error| member.problem(error))?;
        } else if work.plan.changes.contains(&Change::Start) {
            self.report(member, Step::Starting);
            member.host.start().await.map_err(|error| member.problem(error))?;
        } else if planning::is_left_drained(work, inspection)
            && let Some(broker) = self.broker_of(&member.name, state)
        {
            member.host.resume(broker).await.map_err(|error| member.problem(error))?;
            self.clear_marks(member, inspection, &[Mark::Drain]).await?;
        }
        Ok(())
    }

    async fn install_and_configure(&self, member: &Member, payload: Option<&Payload>, work: &HostWork) -> MemberResult {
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

    /// Removes those of `marks` that the inspection has found on the host.
    async fn clear_marks(&self, member: &Member, inspection: &Inspection, marks: &[Mark]) -> MemberResult {
        for mark in marks.iter().filter(|mark| inspection.marks.contains(mark)) {
            member.clear_mark(*mark).await.map_err(|error| member.problem(error))?;
        }
        Ok(())
    }

    async fn wait_until_ready(&self, member: &Member) -> MemberResult {
        let deadline = Instant::now() + self.ready_timeout;
        loop {
            let wait_time = deadline.saturating_duration_since(Instant::now()).min(REPORT_INTERVAL);
            let readiness = member.host.readiness(wait_time).await.map_err(|error| member.problem(error))?;
            let reason = match readiness {
                Readiness::Ready => return Ok(()),
                Readiness::Failed(reason) => return Err(creation::with_advice(member.problem_with_log(reason).await)),
                Readiness::Waiting(reason) => reason,
            };

            if Instant::now() >= deadline {
                let waited = self.ready_timeout.as_secs();
                let message = format!("the broker is not ready after {waited} s: {reason}");
                return Err(creation::with_advice(member.problem_with_log(message).await));
            }
            self.report(member, Step::WaitingUntilReady { reason });
        }
    }
}

fn all_restarts<'a>(state: &FleetState<'a>) -> WorkByHost<'a> {
    state.inspections.iter().map(|(name, inspection)| (*name, HostWork::restart(inspection))).collect()
}

/// The restarts that an interrupted run has not done, and those of brokers whose files have changed since their start.
fn remaining_restarts<'a>(state: &FleetState<'a>) -> WorkByHost<'a> {
    let mut work = WorkByHost::new();
    for (name, inspection) in &state.inspections {
        if inspection.marks.contains(&Mark::Restart) || planning::has_unread_files(inspection) {
            work.insert(name, HostWork::restart(inspection));
        }
    }
    work
}

fn gets_new_process(host: &str, work: &SelectedWork<'_, '_>) -> bool {
    work.get(host).is_some_and(|host_work| host_work.needs_start || host_work.plan.restart)
}

/// Whether the run has to wait for this host's broker to become ready: the work starts it, or it was already starting.
fn must_wait_for(host: &str, work: &SelectedWork<'_, '_>, state: &FleetState<'_>) -> bool {
    let service = &state.inspections[host].service;
    let is_still_starting = service.has_process && !service.is_active;
    gets_new_process(host, work) || is_still_starting
}

/// Returns a warning for each host on which an upgrade leaves another build of the same version in place.
fn kept_build_warnings(payload: &Payload, inspections: &BTreeMap<&str, Inspection>) -> Vec<String> {
    let mut warnings = Vec::new();
    for (name, inspection) in inspections {
        if planning::keeps_other_build(payload, inspection) {
            warnings.push(format!(
                "{name}: a package has installed another build of {}, which stays. To replace it, set `package` to \
                 the file that `lockgate init package` writes",
                payload.version
            ));
        }
    }
    warnings
}

#[cfg(test)]
mod tests;
