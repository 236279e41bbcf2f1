//! What `deletion_protection` does for single brokers, whose records exist only on their machines: it refuses to replace one.

use std::collections::BTreeMap;

use lockgate_fleet::HostState;
use lockgate_tfplugin::{Diagnostic, Field, PrivateState};

use super::definition::{address_of, known_definition, secrets};
use super::engine::Purpose;
use super::messages::{replaced_machine_error, unknown_machines_warning};
use super::model::{FleetModel, HostModel};
use super::{ADDED, FleetResource, listed_hosts};

/// What the configuration says about the machine of a broker.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Machine {
    Same,
    Replaced,
    /// It has another address, and may be the same one.
    Moved,
    /// The whole host is known only after apply.
    Unknown,
}

/// Compares a host of the prior state with the planned `hosts`.
fn compare(name: &str, before: &Field<HostModel>, hosts: &BTreeMap<String, Field<HostModel>>) -> Machine {
    // Under another name it is still the same machine.
    let at_address = host_at(&address_of(name, before), hosts);
    // The removal of a host has its own check.
    let Some(host) = at_address.or_else(|| hosts.get(name)) else { return Machine::Same };
    let Some(host) = host.known() else { return Machine::Unknown };

    // If both sides have a `machine_id`, that decides.
    if let Some(prior_id) = before.known().and_then(|before| before.machine_id.known()) {
        match &host.machine_id {
            Field::Known(planned_id) if planned_id == prior_id => return Machine::Same,
            Field::Known(_) | Field::Unknown => return Machine::Replaced,
            Field::Null => {}
        }
    }

    if at_address.is_some() {
        Machine::Same
    } else if host.address.is_unknown() {
        // This cannot wait for the apply: Terraform deletes the old machine before the new address is known.
        Machine::Replaced
    } else {
        Machine::Moved
    }
}

fn host_at<'a>(address: &str, hosts: &'a BTreeMap<String, Field<HostModel>>) -> Option<&'a Field<HostModel>> {
    for (name, host) in hosts {
        let is_known = host.known().is_some_and(|host| !host.address.is_unknown());
        if is_known && address_of(name, host) == address {
            return Some(host);
        }
    }
    None
}

impl FleetResource {
    /// Refuses a plan that replaces the machine of a protected single broker, or warns if that is not known yet.
    ///
    /// The same plan may turn the protection off. Once a machine is lost, every plan replaces it, so the user could not
    /// turn the protection off in an earlier apply.
    pub(super) async fn check_machines(
        &self,
        prior: &FleetModel,
        planned: &FleetModel,
        private: &PrivateState,
    ) -> Option<Diagnostic> {
        let is_unprotected = |fleet: &FleetModel| fleet.deletion_protection.known() == Some(&false);
        if !prior.cluster.is_null() || is_unprotected(prior) || is_unprotected(planned) {
            return None;
        }

        let added_by_failed_update = listed_hosts(private, ADDED);
        let running_versions = prior.versions.entries();
        let mut replaced = Vec::new();
        let mut unknown = Vec::new();
        for (name, before) in prior.hosts.known()? {
            let never_had_broker =
                added_by_failed_update.contains(&name.as_str()) && !running_versions.contains_key(name);
            if never_had_broker {
                continue;
            }

            let machine = match planned.hosts.known() {
                Some(hosts) => compare(name, before, hosts),
                None => Machine::Unknown,
            };
            match machine {
                Machine::Same => {}
                Machine::Moved if self.has_moved(name, prior, planned).await => {}
                Machine::Moved | Machine::Replaced => replaced.push(name.as_str()),
                Machine::Unknown => unknown.push(name.as_str()),
            }
        }

        if replaced.is_empty() { unknown_machines_warning(&unknown) } else { Some(replaced_machine_error(&replaced)) }
    }

    /// Whether the host is the same machine at a new address: a broker is installed there, and the SSH host key is the
    /// same as before. If the earlier key cannot be found out, the broker alone is enough.
    async fn has_moved(&self, name: &str, prior: &FleetModel, planned: &FleetModel) -> bool {
        // Other settings may be unknown, and do not matter for a connection.
        let moved = FleetModel { hosts: planned.hosts.clone(), ssh: planned.ssh.clone(), ..prior.clone() };
        let Some(key) = self.key_of_broker(name, &moved).await else { return false };
        match prior.host_keys.entries().remove(name) {
            Some(pinned) => pinned == key,
            None => self.key_of_broker(name, prior).await.is_none_or(|before| before == key),
        }
    }

    /// The key that a host shows, if it answers and has a broker.
    async fn key_of_broker(&self, name: &str, fleet: &FleetModel) -> Option<String> {
        let mut definition = known_definition(fleet, &BTreeMap::new())?;
        definition.hosts.retain(|host, _| host == name);
        let open = self.engine.open(definition, secrets(fleet, None), Purpose::Operate).await.ok()?;

        let status = open.status().await.ok()?.remove(name)?;
        if status.problem.is_some() || status.state == HostState::New {
            return None;
        }
        open.host_keys().remove(name)
    }
}
