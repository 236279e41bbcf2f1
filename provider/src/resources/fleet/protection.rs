//! What `deletion_protection` does for single brokers, whose records exist only on their machines: it refuses to replace one.
//!
//! A *host* is an entry of the attribute `hosts`, and its *machine* is the computer behind it. The check first compares each
//! host's prior and planned attributes. If those show only a new address, it connects to see whether the machine is the same.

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
fn compare(name: &str, prior_host: &Field<HostModel>, hosts: &BTreeMap<String, Field<HostModel>>) -> Machine {
    // The host may have been renamed, so it is looked up by its address first, and then by its name.
    let host_at_same_address = host_at(&address_of(name, prior_host), hosts);
    let Some(planned_host) = host_at_same_address.or_else(|| hosts.get(name)) else {
        // The host is removed, not replaced. `plan_hosts` checks removals.
        return Machine::Same;
    };
    let Some(planned_host) = planned_host.known() else { return Machine::Unknown };

    // If both sides have a `machine_id`, that decides.
    if let Some(prior_id) = prior_host.known().and_then(|host| host.machine_id.known()) {
        match &planned_host.machine_id {
            Field::Known(planned_id) if planned_id == prior_id => return Machine::Same,
            Field::Known(_) | Field::Unknown => return Machine::Replaced,
            Field::Null => {}
        }
    }

    if host_at_same_address.is_some() {
        Machine::Same
    } else if planned_host.address.is_unknown() {
        // Assume the worst. The check cannot wait for the apply, where Terraform deletes the old machine before the new
        // address is known.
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
    /// Turning the protection off in the same plan is enough. It cannot be required in an earlier apply, because once a
    /// machine is lost, every plan replaces it.
    pub(super) async fn check_machines(
        &self,
        prior: &FleetModel,
        planned: &FleetModel,
        private: &PrivateState,
    ) -> Option<Diagnostic> {
        let is_unprotected = |fleet: &FleetModel| fleet.deletion_protection.known() == Some(&false);
        let is_cluster = !prior.cluster.is_null();
        if is_cluster || is_unprotected(prior) || is_unprotected(planned) {
            return None;
        }

        let added_by_failed_update = listed_hosts(private, ADDED);
        let running_versions = prior.versions.entries();
        let mut replaced_hosts = Vec::new();
        let mut unknown_hosts = Vec::new();
        for (name, prior_host) in prior.hosts.known()? {
            let never_had_broker =
                added_by_failed_update.contains(&name.as_str()) && !running_versions.contains_key(name);
            if never_had_broker {
                continue;
            }

            let machine = match planned.hosts.known() {
                Some(hosts) => compare(name, prior_host, hosts),
                None => Machine::Unknown,
            };
            match machine {
                Machine::Same => {}
                Machine::Moved => {
                    let is_same_machine = self.has_moved(name, prior, planned).await;
                    if !is_same_machine {
                        replaced_hosts.push(name.as_str());
                    }
                }
                Machine::Replaced => replaced_hosts.push(name.as_str()),
                Machine::Unknown => unknown_hosts.push(name.as_str()),
            }
        }

        if replaced_hosts.is_empty() {
            unknown_machines_warning(&unknown_hosts)
        } else {
            Some(replaced_machine_error(&replaced_hosts))
        }
    }

    /// Whether the host is the same machine at a new address: a broker is installed there, and the SSH host key is the
    /// same as before. If the earlier key cannot be found out, the broker alone is enough.
    async fn has_moved(&self, name: &str, prior: &FleetModel, planned: &FleetModel) -> bool {
        // A connection needs only `hosts` and `ssh` from the plan. Its other attributes may be unknown.
        let moved_fleet = FleetModel { hosts: planned.hosts.clone(), ssh: planned.ssh.clone(), ..prior.clone() };
        let Some(new_key) = self.key_of_broker(name, &moved_fleet).await else { return false };
        match prior.host_keys.entries().get(name) {
            Some(pinned_key) => *pinned_key == new_key,
            None => self.key_of_broker(name, prior).await.is_none_or(|old_key| old_key == new_key),
        }
    }

    /// The key that a host shows, if it answers and has a broker.
    async fn key_of_broker(&self, name: &str, fleet: &FleetModel) -> Option<String> {
        let mut definition = known_definition(fleet, &BTreeMap::new())?;
        definition.hosts.retain(|host, _| host == name);
        let connection = self.engine.open(definition, secrets(fleet, None), Purpose::Operate).await.ok()?;

        let status = connection.status().await.ok()?.remove(name)?;
        if status.problem.is_some() || status.state == HostState::New {
            return None;
        }
        connection.host_keys().remove(name)
    }
}
