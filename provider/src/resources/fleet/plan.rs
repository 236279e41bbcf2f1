//! Checks of a configuration, and the plan: which computed values change, and what an apply would do to the hosts.
//!
//! The *preview* connects to the hosts and lists what an apply would change. A host has *drifted* if it needs a change.
//!
//! [`FleetResource::plan_hosts`] first refuses what `deletion_protection` forbids. It then makes `versions` unknown for any
//! of three reasons: an attribute that concerns the hosts has changed, the last apply has failed, or a host has drifted.

use std::collections::BTreeMap;

use lockgate_fleet::{Change, FleetDefinition, FleetError, FleetPlan, HostPlan, is_same_cluster, own_bucket_problem};
use lockgate_tfplugin::{AttributePath, Diagnostic, Diagnostics, Field, Number, PrivateState, ResourcePlan};

use super::definition::{NEW_HOSTS_POLICIES, address_of, known_definition, secrets};
use super::engine::{FleetEngine, Purpose};
use super::messages::{
    changes_warning, deletion_protection_error, development_warning, fleet_errors, single_broker_error,
    unlisted_warning,
};
use super::model::{FleetModel, HostModel, SshModel, TextMap};
use super::{FleetResource, LAST_APPLY_FAILED_KEY, UNREACHABLE_HOSTS_KEY, listed_hosts, text_map};
use crate::resources::{check_count, enum_error, invalid_attribute};

/// Files whose content comes from write-only attributes. They cause an update only when the attribute's `_version` changes.
const ENVIRONMENT_FILE: &str = "/etc/lockgate/environment";
const METRICS_TOKEN_FILE: &str = "/etc/lockgate/secrets/metrics.token";

/// The greatest value of `ready_seconds`, which is one day.
const MAX_READY_SECONDS: i64 = 86_400;

pub(super) fn configuration_errors(config: &FleetModel, engine: &dyn FleetEngine) -> Diagnostics {
    let mut diagnostics = attribute_errors(config);
    if !diagnostics.has_errors()
        && let Some(definition) = checkable_definition(config)
        && let Err(error) = engine.validate(&definition)
    {
        diagnostics.extend(fleet_errors("use the configuration", &error));
    }
    diagnostics
}

fn attribute_errors(config: &FleetModel) -> Diagnostics {
    let mut diagnostics = Diagnostics::new();
    if config.hosts.known().is_some_and(BTreeMap::is_empty) {
        diagnostics.push(invalid_attribute("hosts", "hosts must name at least one host."));
    }

    let ports = [("port", &config.port), ("peer_port", &config.peer_port), ("http_port", &config.http_port)];
    for (name, field) in ports {
        check_count(name, field, i64::from(u16::MAX), &mut diagnostics);
    }
    check_count("ready_seconds", &config.ready_seconds, MAX_READY_SECONDS, &mut diagnostics);

    if !config.environment_version.is_null() && config.environment.is_null() {
        diagnostics.push(invalid_attribute("environment_version", "environment_version requires environment."));
    }
    if !config.metrics_token_version.is_null() && config.metrics_token.is_null() {
        diagnostics.push(invalid_attribute("metrics_token_version", "metrics_token_version requires metrics_token."));
    }

    diagnostics.extend(keytabs_error(config));
    diagnostics.extend(backup_error(config));
    if let Some(ssh) = config.ssh.known() {
        diagnostics.extend(ssh_errors(ssh));
    }
    diagnostics
}

fn ssh_errors(ssh: &SshModel) -> Diagnostics {
    let mut diagnostics = Diagnostics::new();
    let allowed = NEW_HOSTS_POLICIES.map(|(name, _)| name);
    if let Some(found) = ssh.new_hosts.as_str()
        && !allowed.contains(&found)
    {
        let path = AttributePath::root("ssh").attribute("new_hosts");
        diagnostics.push(enum_error("ssh.new_hosts", found, &allowed).at(path));
    }
    if !ssh.private_key.is_null() && !ssh.private_key_file.is_null() {
        let detail = "private_key and private_key_file are mutually exclusive.";
        let path = AttributePath::root("ssh").attribute("private_key");
        diagnostics.push(Diagnostic::error("Invalid ssh.private_key", detail).at(path));
    }
    diagnostics
}

fn backup_error(config: &FleetModel) -> Option<Diagnostic> {
    let backup = config.backup.known()?;
    if config.backup_environment.is_null() {
        let detail = "backup requires backup_environment: the copy needs its own credentials.";
        return Some(invalid_attribute("backup", detail));
    }
    if is_invalid_count(&backup.copy_seconds) || is_invalid_count(&backup.keep) {
        return Some(invalid_attribute("backup", "backup.copy_seconds and backup.keep must be whole numbers from 1."));
    }
    if let Some(hosts) = config.hosts.known()
        && let Some(backup_host) = backup.host.as_str()
        && !hosts.contains_key(backup_host)
    {
        return Some(invalid_attribute("backup", "backup.host must be a name in hosts."));
    }
    let problem = own_bucket_problem(config.cluster.as_str()?, backup.url.as_str()?)?;
    Some(invalid_attribute("backup", format!("{problem}.")))
}

/// Whether the field is known, and is not a whole number from 1 to `u32::MAX`.
fn is_invalid_count(field: &Field<Number>) -> bool {
    let Some(number) = field.known() else { return false };
    let is_valid = number.as_i64().is_some_and(|count| (1..=i64::from(u32::MAX)).contains(&count));
    !is_valid
}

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

/// Checks that every host has a keytab, since a client has to log in at every broker. Keytabs for other names are
/// accepted, so that a host can be removed before its keytab.
fn keytabs_error(config: &FleetModel) -> Option<Diagnostic> {
    let (Some(keytabs), Some(hosts)) = (config.keytabs.known(), config.hosts.known()) else { return None };
    if keytabs.is_empty() {
        return None;
    }

    for host in hosts.keys() {
        let has_keytab = keytabs.get(host).is_some_and(|keytab| !keytab.is_null());
        if !has_keytab {
            let detail = format!("keytabs has no entry for the host {host:?}; all hosts need one.");
            return Some(invalid_attribute("keytabs", detail));
        }
    }
    None
}

/// A definition that can be validated before the apply: the hosts' unknown attributes are treated as not set.
/// Returns `None` if a whole host, or an attribute of the whole fleet, is unknown.
fn checkable_definition(config: &FleetModel) -> Option<FleetDefinition> {
    let mut config = config.clone();
    if let Field::Known(hosts) = &mut config.hosts {
        for host in hosts.values_mut() {
            let HostModel { address, advertised, zone, host_key, machine_id } = host.known()?.clone();
            *host = Field::Known(HostModel {
                address: address.known_or_null(),
                advertised: advertised.known_or_null(),
                zone: zone.known_or_null(),
                host_key: host_key.known_or_null(),
                machine_id: machine_id.known_or_null(),
            });
        }
    }
    let no_pinned_keys = BTreeMap::new();
    known_definition(&config, &no_pinned_keys)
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

#[cfg(test)]
mod tests {
    use super::super::model::BackupModel;
    use super::*;

    #[test]
    fn backup_in_the_own_bucket_is_an_error() {
        let has_error = |url: &str| {
            let backup = BackupModel { url: url.into(), ..BackupModel::default() };
            let config = FleetModel {
                cluster: "s3://events/prod".into(),
                backup: Field::Known(backup),
                backup_environment: Field::Unknown,
                ..FleetModel::default()
            };
            backup_error(&config).is_some()
        };
        assert!(has_error("s3://events/backup") && !has_error("s3://backup/prod"));
    }

    #[test]
    fn keytabs_are_needed_for_all_hosts_or_none() {
        let hosts = ["b1", "b2"].map(|name| (name.to_owned(), Field::Known(HostModel::default())));
        let has_errors = |names: &[&str]| {
            let keytabs = Field::Known(names.iter().map(|name| ((*name).to_owned(), Field::Unknown)).collect());
            attribute_errors(&FleetModel {
                hosts: Field::Known(hosts.clone().into()),
                keytabs,
                ..FleetModel::default()
            })
            .has_errors()
        };
        assert!(!has_errors(&[]) && !has_errors(&["b1", "b2", "b3"]));
        assert!(has_errors(&["b1", "b3"]));
    }
}
