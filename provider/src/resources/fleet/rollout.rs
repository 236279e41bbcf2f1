//! One apply of a fleet, in three steps:
//!
//! 1. Wait until the new machines accept a login.
//! 2. Let the engine install or update the brokers of the *present* hosts, which are those in the plan.
//! 3. Stop the brokers of *left machines*: those that have left the fleet, because no planned host has their address.
//!
//! For example, the address of the host `b1` changes from 10.0.0.1 to 10.0.0.9. Steps 1 and 2 set up 10.0.0.9, and step 3
//! stops the broker at 10.0.0.1, unless both addresses turn out to be the same machine.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lockgate_fleet::{FleetDefinition, FleetError, FleetHistory, FleetSecrets, HostState, HostStatus};
use lockgate_tfplugin::{Diagnostics, Field};
use tokio::time::Instant;

use super::definition::{address_of, known_definition, secrets};
use super::engine::{FleetEngine, OpenFleet, Purpose};
use super::messages::{fleet_errors, unreachable_warning};
use super::model::{FleetModel, HostModel, TextMap};
use super::plan::{is_same_machine, kept_keys};
use super::{connection_problems, running_versions, text_map};

const MIN_WAIT_OF_BOOTING_MACHINE: Duration = Duration::from_secs(2);
/// Some clouds add the users' keys when sshd is already running.
const MAX_LOGIN_DELAY_AFTER_BOOT: Duration = Duration::from_secs(30);
const LOGIN_RETRY_INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct Rollout<'a> {
    /// Such as `update the fleet`.
    pub(super) action: &'a str,
    pub(super) engine: &'a dyn FleetEngine,
    /// The state before the apply. `None` for a new fleet.
    pub(super) prior: Option<&'a FleetModel>,
    pub(super) planned: &'a FleetModel,
    /// The configuration, which has the write-only values.
    pub(super) config: &'a FleetModel,
    /// How long to wait for a new machine.
    pub(super) ready_timeout: Duration,
}

pub(super) struct FinishedRollout {
    /// The planned state, completed with its computed attributes.
    pub(super) state: FleetModel,
    pub(super) warnings: Diagnostics,
}

/// The statuses and keys that the present hosts have shown after step 2, by host name.
struct PresentHosts {
    statuses: BTreeMap<String, HostStatus>,
    keys: BTreeMap<String, String>,
}

/// Entries of the attribute `hosts`, by host name.
type Hosts = BTreeMap<String, Field<HostModel>>;

impl Rollout<'_> {
    pub(super) async fn run(&self) -> Result<FinishedRollout, Diagnostics> {
        let errors = |error: FleetError| fleet_errors(self.action, &error);
        let keys_of_unchanged_machines = kept_keys(self.prior, self.planned);
        let mut planned_definition = definition(self.planned, &keys_of_unchanged_machines);
        planned_definition.history = if self.prior.is_some() { FleetHistory::Existing } else { FleetHistory::New };
        let fleet_secrets = secrets(self.planned, self.config);

        let keys_of_new_machines =
            self.wait_for_new_machines(&planned_definition, &fleet_secrets).await.map_err(errors)?;
        require_keys(&mut planned_definition, keys_of_new_machines);

        let fleet = self.engine.open(planned_definition, fleet_secrets, Purpose::Install).await.map_err(errors)?;
        fleet.apply().await.map_err(errors)?;

        let statuses = fleet.status().await.map_err(errors)?;
        let present_hosts = PresentHosts { statuses, keys: fleet.host_keys() };
        let warnings = self.stop_left_machines(&present_hosts).await.map_err(errors)?;

        let versions = running_versions(&present_hosts.statuses);
        let host_keys = match &self.planned.host_keys {
            // Terraform does not allow an apply to change a value that the plan knew.
            Field::Known(_) => self.planned.host_keys.clone(),
            Field::Unknown | Field::Null => pinned_keys(self.planned, &present_hosts.keys),
        };
        Ok(FinishedRollout { state: FleetModel { versions, host_keys, ..self.planned.clone() }, warnings })
    }

    /// Waits until the machines that are new in the state accept a login, because the same apply may have created them.
    /// Returns the keys that they show, by host name.
    async fn wait_for_new_machines(
        &self,
        definition: &FleetDefinition,
        secrets: &FleetSecrets,
    ) -> Result<BTreeMap<String, String>, FleetError> {
        let mut new_machines = definition.clone();
        new_machines.hosts.retain(|name, _| !is_same_machine(name, self.prior, self.planned));
        if new_machines.hosts.is_empty() {
            return Ok(BTreeMap::new());
        }

        let fleet = self.engine.open(new_machines, secrets.clone(), Purpose::Operate).await?;
        self.wait_for_login(&*fleet).await?;
        Ok(fleet.host_keys())
    }

    async fn wait_for_login(&self, fleet: &dyn OpenFleet) -> Result<(), FleetError> {
        let started_at = Instant::now();
        let mut result = fleet.wait_until_reachable(self.ready_timeout).await;
        let first_wait = started_at.elapsed();

        // If that wait ended neither at once nor by its timeout, a machine has booted in the meantime.
        let has_just_booted = first_wait >= MIN_WAIT_OF_BOOTING_MACHINE && first_wait < self.ready_timeout;
        if !has_just_booted {
            return result;
        }

        // Such a machine may not have the user's key yet, so a failed login is tried again.
        let total_timeout = first_wait + MAX_LOGIN_DELAY_AFTER_BOOT;
        while result.is_err() && started_at.elapsed() < total_timeout {
            tokio::time::sleep(LOGIN_RETRY_INTERVAL).await;
            result = fleet.wait_until_reachable(Duration::ZERO).await;
        }
        result
    }

    /// Stops the brokers of left machines. One that does not answer causes only a warning, since it may no longer exist.
    async fn stop_left_machines(&self, present_hosts: &PresentHosts) -> Result<Diagnostics, FleetError> {
        let Some(prior) = self.prior else { return Ok(Diagnostics::new()) };
        let left_hosts = self.left_machines(prior);
        if left_hosts.is_empty() {
            return Ok(Diagnostics::new());
        }

        let mut definition = self.definition_for_stopping(prior, &left_hosts, &present_hosts.keys);
        let fleet_secrets = secrets(self.planned, self.config);
        let fleet = self.engine.open(definition.clone(), fleet_secrets.clone(), Purpose::Operate).await?;
        let mut left_statuses = fleet.status().await?;
        left_statuses.retain(|host, _| left_hosts.contains_key(host));

        let hosts_to_stop = self.hosts_to_stop(&left_statuses, &fleet.host_keys(), present_hosts);

        if self.planned.is_cluster() {
            // `remove` lets a broker hand over its shards before it stops.
            for host in &hosts_to_stop {
                fleet.remove(host).await?;
            }
        } else if !hosts_to_stop.is_empty() {
            // `remove_all` acts on all hosts of a definition, so it gets one with only these hosts.
            definition.hosts.retain(|host, _| hosts_to_stop.contains(host));
            self.engine.open(definition, fleet_secrets, Purpose::Operate).await?.remove_all().await?;
        }

        let consequence = "If a machine no longer exists, there is nothing to do: the other brokers have taken over. Otherwise \
                           stop the service lockgate there, and delete the secrets in /etc/lockgate.";
        let problems = connection_problems(&left_statuses);
        Ok(unreachable_warning(&problems, left_statuses.len(), consequence).into())
    }

    /// Selects the left machines that answer, have a broker, and have really left.
    fn hosts_to_stop(
        &self,
        left_statuses: &BTreeMap<String, HostStatus>,
        shown_keys: &BTreeMap<String, String>,
        present_hosts: &PresentHosts,
    ) -> BTreeSet<String> {
        let mut hosts_to_stop = BTreeSet::new();
        for (host, status) in left_statuses {
            let has_broker = status.problem.is_none() && status.state != HostState::New;
            if has_broker && !self.is_still_in_fleet(status, shown_keys.get(host), present_hosts) {
                hosts_to_stop.insert(host.clone());
            }
        }
        hosts_to_stop
    }

    /// Whether a machine that seems to have left is a present host under another address, and so must keep running. It is
    /// recognized by its key or its broker id.
    fn is_still_in_fleet(&self, status: &HostStatus, shown_key: Option<&String>, present_hosts: &PresentHosts) -> bool {
        if let Some(key) = shown_key
            && present_hosts.keys.values().any(|present_key| present_key == key)
        {
            return true;
        }

        // All single brokers have the same id, so only in a cluster does the id identify a machine.
        if !self.planned.is_cluster() {
            return false;
        }
        let Some(broker_id) = status.broker else { return false };
        present_hosts.statuses.values().any(|present_status| present_status.broker == Some(broker_id))
    }

    /// The prior hosts whose addresses are no longer in the fleet.
    fn left_machines(&self, prior: &FleetModel) -> Hosts {
        let Some(planned_hosts) = self.planned.hosts.known() else { return Hosts::new() };
        let present_addresses: Vec<_> = planned_hosts.iter().map(|(name, host)| address_of(name, host)).collect();
        let mut left_hosts = prior.hosts.known().cloned().unwrap_or_default();
        left_hosts.retain(|name, host| !present_addresses.contains(&address_of(name, host)));
        left_hosts
    }

    /// A definition with the left hosts, and if possible also with the present ones.
    fn definition_for_stopping(
        &self,
        prior: &FleetModel,
        left_hosts: &Hosts,
        present_keys: &BTreeMap<String, String>,
    ) -> FleetDefinition {
        // A host whose address has changed is both a present and a left host. The old machine is the one to stop, so the
        // left host and its prior key take the place of the present host and its key.
        let mut all_hosts = self.planned.hosts.known().cloned().unwrap_or_default();
        all_hosts.extend(left_hosts.clone());
        let mut keys = present_keys.clone();
        keys.retain(|name, _| !left_hosts.contains_key(name));
        keys.extend(prior.host_keys.entries().into_iter().filter(|(name, _)| left_hosts.contains_key(name)));

        // Include the present hosts, so that no other run restarts one of their brokers while the left ones stop. If the
        // combination is not a valid definition, use the left hosts alone.
        let combined_definition = self.definition_with_hosts(all_hosts, &keys);
        match self.engine.validate(&combined_definition) {
            Ok(()) => combined_definition,
            Err(_) => self.definition_with_hosts(left_hosts.clone(), &keys),
        }
    }

    fn definition_with_hosts(&self, hosts: Hosts, keys: &BTreeMap<String, String>) -> FleetDefinition {
        let fleet = FleetModel { hosts: Field::Known(hosts), ..self.planned.clone() };
        definition(&fleet, keys)
    }
}

fn definition(fleet: &FleetModel, keys: &BTreeMap<String, String>) -> FleetDefinition {
    known_definition(fleet, keys).expect("an apply has known values only")
}

/// Gives each host without a key the one that it has shown, so that later connections must find the same key.
fn require_keys(definition: &mut FleetDefinition, shown_keys: BTreeMap<String, String>) {
    for (name, key) in shown_keys {
        if let Some(host) = definition.hosts.get_mut(&name)
            && host.host_key.is_none()
        {
            host.host_key = Some(key);
        }
    }
}

/// Computes the attribute `host_keys`. With `ssh.new_hosts = "pin"`, it has the keys of the hosts without a configured key.
/// A key that is pinned already takes precedence over `shown_keys`, which the hosts have just shown.
pub(super) fn pinned_keys(fleet: &FleetModel, shown_keys: &BTreeMap<String, String>) -> TextMap {
    let pins_new_hosts = fleet.ssh.known().is_some_and(|ssh| ssh.new_hosts.as_str() == Some("pin"));
    if !pins_new_hosts {
        return text_map([]);
    }
    let Some(hosts) = fleet.hosts.known() else { return text_map([]) };

    let prior_keys = fleet.host_keys.entries();
    let mut keys = Vec::new();
    for (name, host) in hosts {
        let needs_pin = host.known().is_some_and(|host| host.host_key.is_null());
        if needs_pin && let Some(key) = prior_keys.get(name).or(shown_keys.get(name)) {
            keys.push((name.clone(), key.clone()));
        }
    }
    text_map(keys)
}

/// The state to store after a failed update: the prior state plus the newly planned hosts, since the update may have
/// installed brokers on those. A host that is in both keeps its prior attributes.
pub(super) fn unfinished_state(prior: FleetModel, planned: &FleetModel) -> FleetModel {
    let mut hosts = planned.hosts.known().cloned().unwrap_or_default();
    hosts.extend(prior.hosts.known().cloned().unwrap_or_default());
    FleetModel { hosts: Field::Known(hosts), ..prior }
}
