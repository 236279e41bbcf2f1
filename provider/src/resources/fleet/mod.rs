//! `lockgate_fleet`: brokers on machines that are reached over SSH.
//!
//! The [`engine`] compares the configuration with the hosts themselves, not with Terraform's state. But Terraform runs
//! an apply only when an attribute changes. So the computed attribute `versions` becomes unknown in every plan whose
//! apply has to touch the hosts.
//!
//! The private state tells the next plan what a refresh or a failed update has found.

mod checks;
mod definition;
mod engine;
#[cfg(test)]
mod fake;
mod import;
mod messages;
mod model;
mod plan;
mod program;
mod protection;
mod rollout;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use lockgate_fleet::{FleetDefinition, FleetError, HostProblem, HostState, HostStatus};
use lockgate_tfplugin::{
    Diagnostic, Diagnostics, Field, PrivateState, Resource, ResourceOutcome, ResourcePlan, Schema,
};
use tonic::async_trait;

use self::definition::{known_definition, ssh_secrets};
use self::engine::{FleetEngine, OpenFleet, Purpose, SshEngine};
use self::messages::{
    RECOVERY_ADVICE, deletion_protection_error, fleet_errors, interruption_error, unreachable_warning,
};
use self::model::{FleetModel, TextMap};
use self::rollout::{FinishedRollout, Rollout, unfinished_state};
use crate::session::Session;

const LAST_APPLY_FAILED_KEY: &str = "unfinished";
/// The hosts that did not answer the last refresh, separated by commas.
const UNREACHABLE_HOSTS_KEY: &str = "unreachable";
/// The hosts that failed updates have added, separated by commas. They may never have had a broker.
const ADDED_HOSTS_KEY: &str = "added";

pub(crate) struct FleetResource {
    session: Session,
    engine: Arc<dyn FleetEngine>,
}

/// An open fleet, and the status that it has read from each host.
struct FleetStatus {
    fleet: Box<dyn OpenFleet>,
    statuses: BTreeMap<String, HostStatus>,
}

#[async_trait]
impl Resource for FleetResource {
    type Model = FleetModel;

    fn type_name(&self) -> &'static str {
        "lockgate_fleet"
    }

    fn schema(&self) -> Schema {
        model::schema()
    }

    fn validate(&self, config: &FleetModel) -> Diagnostics {
        checks::configuration_errors(config, &*self.engine)
    }

    async fn plan(&self, plan: &mut ResourcePlan<FleetModel>, private: &mut PrivateState) -> Diagnostics {
        self.plan_hosts(plan, private).await
    }

    async fn plan_destroy(&self, prior: &FleetModel, _private: &mut PrivateState) -> Diagnostics {
        deletion_protection_error(prior, "destroy it").into()
    }

    /// Hosts that do not answer stay in the state as they are.
    async fn read(&self, state: FleetModel, mut private: PrivateState) -> ResourceOutcome<FleetModel> {
        // `plan_hosts` tells a plan from an apply by whether a resource has been refreshed.
        self.session.ownership().register_refresh();

        if import::is_imported(&state) {
            return match self.read_imported(state).await {
                Ok(state) => ResourceOutcome::new(Some(state), private),
                Err(errors) => ResourceOutcome::new(None, private).with(errors),
            };
        }

        let FleetStatus { fleet, statuses } = match self.read_status(&state).await {
            Ok(fleet_status) => fleet_status,
            Err(error) => {
                let warning = Diagnostic::warning("The hosts of the fleet were not refreshed", error.to_string());
                return ResourceOutcome::new(Some(state), private).with(warning);
            }
        };

        let problems = connection_problems(&statuses);
        store_unreachable_hosts(&mut private, &problems);
        let warning = refresh_warning(&state, &problems, statuses.len());

        let state = refreshed_state(state, &statuses, &fleet.host_keys());
        ResourceOutcome::new(Some(state), private).with(warning)
    }

    /// A failed creation returns no state, because Terraform would taint the fleet and destroy it in the next apply.
    /// Without a state, the next apply continues where this one has stopped.
    async fn create(&self, planned: FleetModel, config: FleetModel) -> ResourceOutcome<FleetModel> {
        match self.roll_out("create the fleet", None, &planned, &config).await {
            Ok(FinishedRollout { state, warnings }) => {
                ResourceOutcome::new(Some(state), PrivateState::default()).with(warnings)
            }
            Err(errors) => ResourceOutcome::not_created(errors),
        }
    }

    async fn update(
        &self,
        prior: FleetModel,
        planned: FleetModel,
        config: FleetModel,
        mut private: PrivateState,
    ) -> ResourceOutcome<FleetModel> {
        let touches_hosts = planned.versions.is_unknown();
        if !touches_hosts {
            return ResourceOutcome::new(Some(planned), private);
        }

        match self.roll_out("update the fleet", Some(&prior), &planned, &config).await {
            Ok(FinishedRollout { state, warnings }) => {
                private.remove(LAST_APPLY_FAILED_KEY);
                private.remove(ADDED_HOSTS_KEY);
                ResourceOutcome::new(Some(state), private).with(warnings)
            }
            Err(errors) => {
                private.set(LAST_APPLY_FAILED_KEY, "true");
                store_added_hosts(&mut private, &prior, &planned);
                let prior_with_added_hosts = unfinished_state(prior, &planned);
                ResourceOutcome::new(Some(prior_with_added_hosts), private).with(errors)
            }
        }
    }

    async fn delete(&self, prior: FleetModel, private: PrivateState) -> ResourceOutcome<FleetModel> {
        // The plan's check is repeated here, because Terraform does not call `plan_destroy` for `-replace`.
        if let Some(error) = deletion_protection_error(&prior, "destroy or replace it") {
            return ResourceOutcome::new(Some(prior), private).with(error);
        }

        match self.interruptible("stop the fleet", self.stop_brokers(&prior)).await {
            Ok(warning) => ResourceOutcome::deleted().with(warning),
            Err(errors) => ResourceOutcome::new(Some(prior), private).with(errors),
        }
    }

    async fn import(&self, id: &str) -> Result<FleetModel, Diagnostic> {
        import::parse_id(id).map_err(Diagnostic::invalid_import_id)
    }
}

impl FleetResource {
    pub(crate) fn new(session: Session) -> Self {
        Self { session, engine: Arc::new(SshEngine) }
    }

    async fn open_hosts(
        &self,
        definition: FleetDefinition,
        state: &FleetModel,
    ) -> Result<Box<dyn OpenFleet>, FleetError> {
        self.engine.open(definition, ssh_secrets(state), Purpose::Operate).await
    }

    /// Connects to the hosts of a stored state, and reads their status. The status of an unreachable host has a `problem`.
    async fn read_status(&self, state: &FleetModel) -> Result<FleetStatus, FleetError> {
        let fleet = self.open_hosts(stored_definition(state), state).await?;
        let statuses = fleet.status().await?;
        Ok(FleetStatus { fleet, statuses })
    }

    /// Brings the hosts to the planned state. Returns the new state with warnings, or the errors.
    /// `prior` is `None` for a new fleet.
    async fn roll_out(
        &self,
        action: &str,
        prior: Option<&FleetModel>,
        planned: &FleetModel,
        config: &FleetModel,
    ) -> Result<FinishedRollout, Diagnostics> {
        let ready_timeout = self.session.ready_timeout().await;
        let rollout = Rollout { action, engine: &*self.engine, prior, planned, config, ready_timeout };
        self.interruptible(action, rollout.run()).await
    }

    /// Runs an operation, and cancels it if the user interrupts Terraform. The next apply continues it.
    async fn interruptible<T>(
        &self,
        action: &str,
        operation: impl Future<Output = Result<T, Diagnostics>>,
    ) -> Result<T, Diagnostics> {
        tokio::select! {
            result = operation => result,
            () = self.session.stopped() => Err(interruption_error(action).into()),
        }
    }

    /// Stops the brokers of all hosts that answer, and removes their secrets. Returns a warning about the other hosts.
    ///
    /// Fails if no host answers, because the provider's own connection may then be at fault while the brokers still run.
    async fn stop_brokers(&self, state: &FleetModel) -> Result<Option<Diagnostic>, Diagnostics> {
        let action = "stop the fleet";
        let errors = |error: FleetError| fleet_errors(action, &error);
        let statuses = self.read_status(state).await.map_err(errors)?.statuses;
        let problems = connection_problems(&statuses);

        let all_unreachable = problems.len() == statuses.len();
        if all_unreachable {
            return Err(all_unreachable_error(action, state, &problems).into());
        }

        // Open the fleet again, with only the hosts that answered.
        let mut definition = stored_definition(state);
        definition.hosts.retain(|name, _| problems.iter().all(|problem| problem.host != *name));
        let fleet = self.open_hosts(definition, state).await.map_err(errors)?;
        fleet.remove_all().await.map_err(|error| stop_errors(action, &error))?;

        let consequence = "Their brokers were not stopped. If these machines still exist, stop the service lockgate there, \
                           and delete the secrets in /etc/lockgate.";
        Ok(unreachable_warning(&problems, statuses.len(), consequence))
    }
}

fn stored_definition(state: &FleetModel) -> FleetDefinition {
    known_definition(state, &state.host_keys.entries()).expect("a state has known values only")
}

fn refresh_warning(state: &FleetModel, problems: &[HostProblem], host_count: usize) -> Option<Diagnostic> {
    let mut consequence = "The state of their brokers was not refreshed.".to_owned();
    let all_unreachable = problems.len() == host_count;
    if all_unreachable && state.is_cluster() {
        consequence = format!("{consequence} {RECOVERY_ADVICE}");
    }
    unreachable_warning(problems, host_count, &consequence)
}

/// The errors of a destruction that has not stopped all brokers cleanly.
fn stop_errors(action: &str, error: &FleetError) -> Diagnostics {
    let FleetError::Failed(_) = error else { return fleet_errors(action, error) };
    let advice = "To give up what is on the machines, remove the fleet from the state with terraform state rm.";
    Diagnostic::error(format!("Could not {action}"), format!("{error}\n{advice}")).into()
}

fn all_unreachable_error(action: &str, state: &FleetModel, problems: &[HostProblem]) -> Diagnostic {
    let lines = problems.iter().map(|problem| format!("{}: {}\n", problem.host, problem.message));
    let mut detail = lines.collect::<String>();
    if state.is_cluster() {
        detail.extend([RECOVERY_ADVICE, " "]);
    }
    detail.push_str("If the machines no longer exist and you want no new ones, remove the fleet from the state with terraform state rm.");
    Diagnostic::error(format!("Could not {action}: all hosts are unreachable"), detail)
}

/// The hosts under a key of the private state.
fn listed_hosts<'a>(private: &'a PrivateState, key: &str) -> Vec<&'a str> {
    let names = private.get(key).unwrap_or_default();
    names.split(',').filter(|name| !name.is_empty()).collect()
}

fn store_unreachable_hosts(private: &mut PrivateState, problems: &[HostProblem]) {
    let names: Vec<_> = problems.iter().map(|problem| problem.host.as_str()).collect();
    if names.is_empty() {
        private.remove(UNREACHABLE_HOSTS_KEY);
    } else {
        private.set(UNREACHABLE_HOSTS_KEY, names.join(","));
    }
}

fn store_added_hosts(private: &mut PrivateState, prior: &FleetModel, planned: &FleetModel) {
    let mut added_hosts = listed_hosts(private, ADDED_HOSTS_KEY);
    if let Some(prior_hosts) = prior.hosts.known()
        && let Some(planned_hosts) = planned.hosts.known()
    {
        added_hosts.extend(planned_hosts.keys().filter(|name| !prior_hosts.contains_key(*name)).map(String::as_str));
    }
    let list = added_hosts.join(",");
    private.set(ADDED_HOSTS_KEY, list);
}

fn connection_problems(statuses: &BTreeMap<String, HostStatus>) -> Vec<HostProblem> {
    let mut problems = Vec::new();
    for (host, status) in statuses {
        if let Some(message) = &status.problem {
            problems.push(HostProblem { host: host.clone(), message: message.clone(), log: Vec::new() });
        }
    }
    problems
}

/// Updates the state with the versions and SSH keys of the hosts that answered. An unreachable host keeps its prior version.
fn refreshed_state(
    state: FleetModel,
    statuses: &BTreeMap<String, HostStatus>,
    shown_keys: &BTreeMap<String, String>,
) -> FleetModel {
    let prior_versions = state.versions.entries();
    let mut versions = Vec::new();
    for (host, status) in statuses {
        let is_unreachable = status.problem.is_some();
        let version = if is_unreachable { prior_versions.get(host).cloned() } else { running_version(status) };
        if let Some(version) = version {
            versions.push((host.clone(), version));
        }
    }

    // A key that the state already has stays, whichever key its host has just shown.
    let host_keys = rollout::pinned_keys(&state, shown_keys);
    FleetModel { versions: text_map(versions), host_keys, ..state }
}

fn running_versions(statuses: &BTreeMap<String, HostStatus>) -> TextMap {
    let mut versions = Vec::new();
    for (host, status) in statuses {
        if let Some(version) = running_version(status) {
            versions.push((host.clone(), version));
        }
    }
    text_map(versions)
}

fn running_version(status: &HostStatus) -> Option<String> {
    if status.state == HostState::Running { status.version.clone() } else { None }
}

fn text_map(entries: impl IntoIterator<Item = (String, String)>) -> TextMap {
    Field::Known(entries.into_iter().map(|(name, value)| (name, value.into())).collect())
}
