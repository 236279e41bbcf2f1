//! The plan of a fleet: which computed values change, and what an apply would do to the hosts.
//!
//! The *preview* connects to the hosts and lists what an apply would change. A host has *drifted* if it needs a change.
//!
//! [`FleetResource::plan_hosts`] first refuses what `deletion_protection` forbids. It then makes `versions` unknown for any
//! of three reasons: an attribute that concerns the hosts has changed, the last apply has failed, or a host has drifted.

use std::collections::BTreeMap;

use lockgate_fleet::{Change, FleetDefinition, FleetError, FleetPlan, HostPlan, is_same_cluster};
use lockgate_tfplugin::{AttributePath, Diagnostic, Diagnostics, Field, PrivateState, ResourcePlan};

use super::definition::{address_of, known_definition, secrets};
use super::engine::Purpose;
use super::messages::{
    changes_warning, deletion_protection_error, development_warning, single_broker_error, unlisted_warning,
};
use super::model::{FleetModel, HostModel, TextMap};
use super::{FleetResource, LAST_APPLY_FAILED_KEY, UNREACHABLE_HOSTS_KEY, listed_hosts, text_map};

/// Files whose content comes from write-only attributes. They cause an update only when the attribute's `_version` changes.
const ENVIRONMENT_FILE: &str = "/etc/lockgate/environment";
const METRICS_TOKEN_FILE: &str = "/etc/lockgate/secrets/metrics.token";

/// Whether the fleet can get the planned cluster URL without a replacement.
///
/// It can if both URLs lead to the same data. It also can if the brokers may not create a cluster: the new URL must then
/// be an existing cluster, such as a restored one. The engine refuses such a move while the brokers run.
fn keeps_fleet(prior: &FleetModel, planned: &FleetModel) -> bool {
    let Some(prior_url) = prior.cluster.as_str() else { return false };
    let Some(planned_url) = planned.cluster.as_str() else { return false };
    let may_create_cluster = match planned.config.entries().get("cluster.create") {
        Some(setting) => setting != "false",
        // By default, the brokers of a fleet with a backup refuse to create an empty cluster.
        None => planned.backup.known().is_none(),
    };
    is_same_cluster(prior_url, planned_url) || !may_create_cluster
}

/// Whether a change concerns the hosts, and not only the state.
fn affects_hosts(prior: &FleetModel, planned: &FleetModel) -> bool {
    let without_state_only_attributes = |fleet: &FleetModel| FleetModel {
        deletion_protection: Field::Null,
        host_keys: Field::Null,
        versions: Field::Null,
        ..fleet.clone()
    };
    without_state_only_attributes(prior) != without_state_only_attributes(planned)
}

/// The pinned keys that a planned fleet keeps: those of hosts that are the same machines as before.
pub(super) fn kept_keys(prior: Option<&FleetModel>, planned: &FleetModel) -> BTreeMap<String, String> {
    let mut keys = prior.map(|prior| prior.host_keys.entries()).unwrap_or_default();
    keys.retain(|name, _| is_same_machine(name, prior, planned));
    keys
}

/// Whether a host is the same machine as before, as far as the configuration says.
pub(super) fn is_same_machine(name: &str, prior: Option<&FleetModel>, planned: &FleetModel) -> bool {
    let Some(prior) = prior else { return false };
    let Some(prior_machine) = machine(name, prior) else { return false };
    machine(name, planned) == Some(prior_machine)
}

/// What identifies the machine behind a host's name.
#[derive(PartialEq)]
struct Machine {
    address: String,
    id: Field<String>,
}

/// The machine of a host. `None` if the fleet has no such host, or its address is not known yet.
fn machine(name: &str, fleet: &FleetModel) -> Option<Machine> {
    let host = fleet.hosts.known()?.get(name)?;
    let HostModel { address, machine_id, .. } = host.known()?;
    if address.is_unknown() {
        return None;
    }
    Some(Machine { address: address_of(name, host), id: machine_id.clone() })
}

/// Whether the fleet pins the SSH keys of new hosts, according to `ssh.new_hosts`.
enum KeyPinning {
    On,
    Off,
    /// The attribute is known only after apply.
    Unknown,
}

fn key_pinning(fleet: &FleetModel) -> KeyPinning {
    match &fleet.ssh {
        Field::Unknown => KeyPinning::Unknown,
        Field::Null => KeyPinning::Off,
        Field::Known(ssh) => match &ssh.new_hosts {
            Field::Unknown => KeyPinning::Unknown,
            Field::Known(policy) if policy == "pin" => KeyPinning::On,
            Field::Known(_) | Field::Null => KeyPinning::Off,
        },
    }
}

/// Plans the attribute `host_keys`. It is unknown if the apply may have to pin a new key.
fn planned_keys(prior: Option<&FleetModel>, planned: &FleetModel) -> TextMap {
    let Some(hosts) = planned.hosts.known() else { return Field::Unknown };
    match key_pinning(planned) {
        KeyPinning::On => {}
        KeyPinning::Off => return text_map([]),
        KeyPinning::Unknown => return Field::Unknown,
    }

    let prior_keys = kept_keys(prior, planned);
    let mut keys = BTreeMap::new();
    for (name, host) in hosts {
        let Field::Known(host) = host else { return Field::Unknown };
        match &host.host_key {
            // A key from the configuration needs no pinning.
            Field::Known(_) => {}
            Field::Unknown => return Field::Unknown,
            Field::Null => {
                let Some(key) = prior_keys.get(name) else { return Field::Unknown };
                keys.insert(name.clone(), key.clone());
            }
        }
    }
    text_map(keys)
}

fn removed_hosts<'a>(prior: &'a FleetModel, planned: &FleetModel) -> Vec<&'a str> {
    let Some(prior_hosts) = prior.hosts.known() else { return Vec::new() };
    let Some(planned_hosts) = planned.hosts.known() else { return Vec::new() };

    // A host whose address is planned under another name is only renamed.
    let planned_addresses: Vec<_> = planned_hosts.iter().map(|(name, host)| address_of(name, host)).collect();
    let mut removed_names = Vec::new();
    for (name, host) in prior_hosts {
        let stays = planned_hosts.contains_key(name) || planned_addresses.contains(&address_of(name, host));
        if !stays {
            removed_names.push(name.as_str());
        }
    }
    removed_names
}

fn protected_removal_error(prior: &FleetModel, planned: &FleetModel) -> Option<Diagnostic> {
    let removed_names = removed_hosts(prior, planned);
    let has_single_brokers = !prior.is_cluster();
    if has_single_brokers && prior.is_protected() && !removed_names.is_empty() {
        return Some(single_broker_error(&removed_names));
    }
    None
}

/// Whether the host needs a restart without any change, or a change that does not come from a write-only value.
fn has_drifted(host: &HostPlan, config: &FleetModel) -> bool {
    let needs_only_restart = host.changes.is_empty() && host.restart;
    needs_only_restart || host.changes.iter().any(|change| !comes_from_write_only_value(change, config))
}

fn shows_drift(preview: &FleetPlan, config: &FleetModel) -> bool {
    preview.hosts.values().any(|host| has_drifted(host, config))
}

/// Whether the change rewrites a file from `environment` or `metrics_token`. These values may differ in every run, so such
/// a change is not drift.
fn comes_from_write_only_value(change: &Change, config: &FleetModel) -> bool {
    let Change::File { path } = change else { return false };
    match path.as_str() {
        ENVIRONMENT_FILE => !config.environment.is_null(),
        METRICS_TOKEN_FILE => !config.metrics_token.is_null(),
        _ => false,
    }
}

/// Whether an update uploads the `lockgate` program. Unless the fleet installs a package, it does so if the preview changes
/// a host's version, or if there is a new machine that the preview has not covered.
fn installs_program(preview: &FleetPlan, prior: &FleetModel, planned: &FleetModel) -> bool {
    if !planned.package.is_null() {
        return false;
    }
    // Hosts that are not known yet may be new machines.
    let Some(hosts) = planned.hosts.known() else { return true };

    let changes_version =
        preview.hosts.values().flat_map(|host| &host.changes).any(|change| matches!(change, Change::Version { .. }));
    let has_new_machine =
        hosts.keys().any(|name| !preview.hosts.contains_key(name) && !is_same_machine(name, Some(prior), planned));
    changes_version || has_new_machine
}

/// The planned definition, without the hosts that have unknown attributes or did not answer the last refresh.
/// `None` if no host remains, or if an attribute of the whole fleet is unknown.
fn inspectable_definition(plan: &ResourcePlan<FleetModel>, private: &PrivateState) -> Option<FleetDefinition> {
    let keys = kept_keys(plan.prior.as_ref(), &plan.state);
    let mut definition = known_definition(&plan.state, &keys)?;
    let unreachable_hosts = listed_hosts(private, UNREACHABLE_HOSTS_KEY);
    definition.hosts.retain(|name, _| !unreachable_hosts.contains(&name.as_str()));
    if definition.hosts.is_empty() { None } else { Some(definition) }
}

impl FleetResource {
    /// Plans the computed attributes, and previews the changes of the hosts.
    pub(super) async fn plan_hosts(&self, plan: &mut ResourcePlan<FleetModel>, private: &PrivateState) -> Diagnostics {
        let Some(prior) = &plan.prior else {
            // A new fleet gets no preview, since its machines may not exist yet. The apply inspects all hosts before it changes one.
            plan.state.host_keys = planned_keys(None, &plan.state);
            return self.check_program(&plan.state).await.into();
        };

        if keeps_fleet(prior, &plan.state) {
            plan.requires_replace.retain(|path| *path != AttributePath::root("cluster"));
        }
        if !plan.requires_replace.is_empty() {
            return deletion_protection_error(prior, "replace it").into();
        }

        let mut diagnostics = Diagnostics::from(self.check_single_brokers(prior, &plan.state, private).await);
        if diagnostics.has_errors() {
            return diagnostics;
        }

        let last_apply_failed = private.get(LAST_APPLY_FAILED_KEY).is_some();
        let needs_apply_without_drift = affects_hosts(prior, &plan.state) || last_apply_failed;
        if needs_apply_without_drift {
            plan.state.host_keys = planned_keys(Some(prior), &plan.state);
            plan.state.versions = Field::Unknown;
        } else {
            plan.state.host_keys = prior.host_keys.clone();
            plan.state.versions = prior.versions.clone();
        }

        let has_refreshed = self.session.ownership().is_planning();
        if !has_refreshed {
            // This is the plan that Terraform repeats during the apply, or one with `-refresh=false`. It shows no warnings.
            if !needs_apply_without_drift && self.may_have_drifted(plan, private).await {
                plan.state.versions = Field::Unknown;
            }
            return Diagnostics::new();
        }

        match self.preview(plan, private).await {
            Ok(preview) => {
                if shows_drift(&preview, &plan.config) {
                    plan.state.versions = Field::Unknown;
                }
                diagnostics.extend(self.preview_warnings(&preview, prior, &plan.state).await);
            }
            Err(error) => {
                let detail = format!("{error}\nThe apply changes nothing until this is fixed.");
                diagnostics.push(Diagnostic::warning("The hosts of the fleet cannot be changed now", detail));
            }
        }
        diagnostics
    }

    /// Refuses to remove a protected single broker or to give it another machine. Warns if its machine is not known yet.
    async fn check_single_brokers(
        &self,
        prior: &FleetModel,
        planned: &FleetModel,
        private: &PrivateState,
    ) -> Option<Diagnostic> {
        if let Some(error) = protected_removal_error(prior, planned) {
            return Some(error);
        }
        self.check_machines(prior, planned, private).await
    }

    /// Whether a host has drifted. A failed preview counts as drift, so that the apply runs and reports the failure.
    async fn may_have_drifted(&self, plan: &ResourcePlan<FleetModel>, private: &PrivateState) -> bool {
        match self.preview(plan, private).await {
            Ok(preview) => shows_drift(&preview, &plan.config),
            Err(_) => true,
        }
    }

    async fn preview_warnings(&self, preview: &FleetPlan, prior: &FleetModel, planned: &FleetModel) -> Diagnostics {
        let mut diagnostics = Diagnostics::from(unlisted_warning(preview));
        for warning in &preview.warnings {
            diagnostics.push(Diagnostic::warning("Clients may not reach a broker", warning));
        }

        let touches_hosts = planned.versions.is_unknown();
        if touches_hosts {
            diagnostics.extend(changes_warning(preview, &removed_hosts(prior, planned)));
            // A missing program is not reported here: it fails either the preview, or the apply before any change.
            if installs_program(preview, prior, planned)
                && let Ok(program) = self.engine.find_program(planned.version.as_str()).await
            {
                diagnostics.extend(development_warning(&program));
            }
        }
        diagnostics
    }

    /// Checks the program that a new fleet gets. If it is missing, an apply would create the machines and then fail.
    async fn check_program(&self, planned: &FleetModel) -> Option<Diagnostic> {
        if !planned.package.is_null() {
            return None;
        }
        match self.engine.find_program(planned.version.as_str()).await {
            Ok(program) => development_warning(&program),
            Err(problem) => {
                Some(Diagnostic::error("There is no program to install", problem).at(AttributePath::root("package")))
            }
        }
    }

    /// Asks the engine which changes an apply would make. The preview is empty if no host can be inspected.
    async fn preview(&self, plan: &ResourcePlan<FleetModel>, private: &PrivateState) -> Result<FleetPlan, FleetError> {
        let Some(definition) = inspectable_definition(plan, private) else { return Ok(FleetPlan::default()) };

        let covers_all_hosts = plan.state.hosts.known().is_some_and(|hosts| hosts.len() == definition.hosts.len());
        let fleet = self.engine.open(definition, secrets(&plan.state, &plan.config), Purpose::Install).await?;
        let mut preview = fleet.plan().await?;

        let removes_hosts = plan.prior.as_ref().is_some_and(|prior| !removed_hosts(prior, &plan.state).is_empty());
        if !covers_all_hosts || removes_hosts {
            // Do not warn of unlisted brokers: they may run on hosts that the preview has left out, or that the apply removes.
            preview.unlisted_brokers.clear();
        }
        Ok(preview)
    }
}
