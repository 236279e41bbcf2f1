//! One apply of a fleet, in three steps:
//!
//! 1. Wait until the new machines accept a login.
//! 2. Let the engine install or update the brokers of the *present* hosts, which are those in the plan.
//! 3. Stop the brokers of *left machines*, whose addresses were in the fleet before the apply and no longer are.
//!
//! A *key* is a machine's public SSH key. A *pinned* key is one that is kept in the state, to be required from then on.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lockgate_fleet::{FleetDefinition, FleetError, FleetSecrets, HostState, HostStatus};
use lockgate_tfplugin::{Diagnostics, Field};
use tokio::time::Instant;

use super::definition::{address_of, known_definition, secrets};
use super::engine::{FleetEngine, Purpose};
use super::messages::{fleet_errors, unreachable_warning};
use super::model::{FleetModel, TextMap};
use super::plan::{is_same_machine, kept_keys};
use super::{connection_problems, running_version, text_map};

/// A machine that answers later than this has just been started.
const START_DELAY: Duration = Duration::from_secs(2);
/// How long such a machine may still refuse logins: some clouds add the users' keys when sshd is already running.
const LOGIN_DELAY: Duration = Duration::from_secs(30);

pub(super) struct Rollout<'a> {
    /// The operation as messages name it, such as `update the fleet`.
    pub(super) what: &'a str,
    pub(super) engine: &'a dyn FleetEngine,
    pub(super) prior: Option<&'a FleetModel>,
    pub(super) planned: &'a FleetModel,
    /// The configuration, which has the write-only values.
    pub(super) config: &'a FleetModel,
    /// How long to wait for a new machine.
    pub(super) ready: Duration,
}

/// The machines that an apply takes out of the fleet.
struct LeftMachines {
    /// A definition with which they can be reached.
    definition: FleetDefinition,
    /// Their host names in the prior state.
    names: BTreeSet<String>,
}

impl Rollout<'_> {
    /// Returns the state of the fleet with its computed attributes, and warnings.
    pub(super) async fn run(&self) -> Result<(FleetModel, Diagnostics), Diagnostics> {
        let errors = |error: FleetError| fleet_errors(self.what, &error);
        let mut definition = definition(self.planned, &kept_keys(self.prior, self.planned));
        let secrets = secrets(self.planned, Some(self.config));
        self.wait_for_new_machines(&mut definition, &secrets).await.map_err(errors)?;

        let fleet = self.engine.open(definition, secrets, Purpose::Install).await.map_err(errors)?;
        fleet.apply().await.map_err(errors)?;

        let statuses = fleet.status().await.map_err(errors)?;
        let keys = fleet.host_keys();
        let warnings = self.stop_left_machines(&statuses, &keys).await.map_err(errors)?;

        let versions = statuses.iter().filter_map(|(host, status)| Some((host.clone(), running_version(status)?)));
        let host_keys = match &self.planned.host_keys {
            Field::Known(_) => self.planned.host_keys.clone(),
            _ => pinned_keys(self.planned, &keys),
        };
        Ok((FleetModel { versions: text_map(versions), host_keys, ..self.planned.clone() }, warnings))
    }

    /// Waits until the machines that are new in the state accept a login, because the same apply may have created them.
    /// Adds the keys that they show to the definition, so that later connections must find the same ones.
    async fn wait_for_new_machines(
        &self,
        definition: &mut FleetDefinition,
        secrets: &FleetSecrets,
    ) -> Result<(), FleetError> {
        let mut new_machines = definition.clone();
        new_machines.hosts.retain(|name, _| !is_same_machine(name, self.prior, self.planned));
        if new_machines.hosts.is_empty() {
            return Ok(());
        }

        let fleet = self.engine.open(new_machines, secrets.clone(), Purpose::Operate).await?;
        let started_at = Instant::now();
        let mut result = fleet.wait_until_reachable(self.ready).await;
        let first_wait = started_at.elapsed();

        // If that wait ended neither at once nor by its timeout, a machine has just booted. It gets more time to accept the login.
        let has_just_booted = (START_DELAY..self.ready).contains(&first_wait);
        while has_just_booted && result.is_err() && started_at.elapsed() < first_wait + LOGIN_DELAY {
            tokio::time::sleep(START_DELAY).await;
            result = fleet.wait_until_reachable(Duration::ZERO).await;
        }
        result?;

        for (name, key) in fleet.host_keys() {
            if let Some(host) = definition.hosts.get_mut(&name) {
                host.host_key.get_or_insert(key);
            }
        }
        Ok(())
    }

    /// Stops the brokers of left machines. Returns a warning about those that do not answer, since they may no longer exist.
    async fn stop_left_machines(
        &self,
        present_statuses: &BTreeMap<String, HostStatus>,
        present_keys: &BTreeMap<String, String>,
    ) -> Result<Diagnostics, FleetError> {
        let Some(prior) = self.prior else { return Ok(Diagnostics::new()) };
        let Some(LeftMachines { mut definition, names }) = self.left_machines(prior, present_keys) else {
            return Ok(Diagnostics::new());
        };

        let secrets = secrets(self.planned, Some(self.config));
        let fleet = self.engine.open(definition.clone(), secrets.clone(), Purpose::Operate).await?;
        let mut statuses = fleet.status().await?;
        statuses.retain(|host, _| names.contains(host));

        let found_keys = fleet.host_keys();
        let is_cluster = self.planned.cluster.known().is_some();
        let mut hosts_to_stop = BTreeSet::new();
        for (host, status) in &statuses {
            let has_broker = status.problem.is_none() && status.state != HostState::New;
            // If a present host has the same SSH key or broker id, the machine only has a new name or address, and must
            // keep running. Ids are compared only in a cluster, because all single brokers have the same id.
            let has_present_key =
                found_keys.get(host).is_some_and(|key| present_keys.values().any(|other| other == key));
            let has_present_id = is_cluster
                && status.broker.is_some()
                && present_statuses.values().any(|other| other.broker == status.broker);
            let is_still_in_fleet = has_present_key || has_present_id;
            if has_broker && !is_still_in_fleet {
                hosts_to_stop.insert(host.clone());
            }
        }

        if is_cluster {
            for host in &hosts_to_stop {
                fleet.remove(host).await?;
            }
        } else if !hosts_to_stop.is_empty() {
            // `stop` acts on all hosts of a definition, so it gets one with only these hosts.
            definition.hosts.retain(|host, _| hosts_to_stop.contains(host));
            self.engine.open(definition, secrets, Purpose::Operate).await?.stop().await?;
        }

        let consequence = "If a machine no longer exists, there is nothing to do: the other brokers have taken over. Otherwise \
                           stop the service lockgate there.";
        Ok(unreachable_warning(&connection_problems(&statuses), statuses.len(), consequence).into())
    }

    /// Finds the machines whose addresses are no longer in the fleet. `None` if there are none.
    fn left_machines(&self, prior: &FleetModel, present_keys: &BTreeMap<String, String>) -> Option<LeftMachines> {
        let present_hosts = self.planned.hosts.known()?;
        let present_addresses: Vec<_> = present_hosts.iter().map(|(name, host)| address_of(name, host)).collect();
        let mut left_hosts = prior.hosts.known()?.clone();
        left_hosts.retain(|name, host| !present_addresses.contains(&address_of(name, host)));
        let left_names: BTreeSet<_> = left_hosts.keys().cloned().collect();
        if left_names.is_empty() {
            return None;
        }

        // If a name has moved to a new machine, it stands for the old machine here, with the old key.
        let mut all_hosts = present_hosts.clone();
        all_hosts.extend(left_hosts.clone());
        let mut keys = present_keys.clone();
        keys.retain(|name, _| !left_names.contains(name));
        keys.extend(prior.host_keys.entries().into_iter().filter(|(name, _)| left_names.contains(name)));

        // Include the present hosts if that gives a valid definition, so that no other run restarts one of them meanwhile.
        let with_hosts = |hosts| definition(&FleetModel { hosts: Field::Known(hosts), ..self.planned.clone() }, &keys);
        let with_all_hosts = with_hosts(all_hosts);
        let definition =
            if self.engine.validate(&with_all_hosts).is_ok() { with_all_hosts } else { with_hosts(left_hosts) };
        Some(LeftMachines { definition, names: left_names })
    }
}

fn definition(fleet: &FleetModel, keys: &BTreeMap<String, String>) -> FleetDefinition {
    known_definition(fleet, keys).expect("an apply has known values only")
}

/// The keys that belong into the state: those of hosts for which the configuration has none, if new hosts are pinned.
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

/// The state after a failed update: as before, and with the new hosts, which may have got a broker.
pub(super) fn unfinished_state(prior: FleetModel, planned: &FleetModel) -> FleetModel {
    let mut hosts = planned.hosts.known().cloned().unwrap_or_default();
    hosts.extend(prior.hosts.known().cloned().unwrap_or_default());
    FleetModel { hosts: Field::Known(hosts), ..prior }
}
