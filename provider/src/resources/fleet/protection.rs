//! With `deletion_protection`, a plan must not replace the machine of a single broker, which has the only copy of its
//! records.
//!
//! The check first compares each host's prior and planned attributes. If those show only a new address, it connects to
//! see whether the machine is the same.
//!
//! | `machine_id` before and after | Address | The machine is                   |
//! |-------------------------------|---------|----------------------------------|
//! | equal                         | any     | the same                         |
//! | different, or now unknown     | any     | replaced                         |
//! | missing on either side        | same    | the same                         |
//! | missing on either side        | unknown | taken to be replaced             |
//! | missing on either side        | new     | identified by its SSH host key   |

use std::collections::BTreeMap;

use lockgate_fleet::HostState;
use lockgate_tfplugin::{Diagnostic, Field, PrivateState};

use super::definition::{address_of, known_definition, ssh_secrets};
use super::engine::Purpose;
use super::messages::{replaced_machine_error, unknown_machines_error};
use super::model::{FleetModel, HostModel};
use super::{ADDED_HOSTS_KEY, FleetResource, listed_hosts};

/// How a plan changes the machine of a host, as far as the attributes show.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MachineChange {
    Same,
    Replaced,
    /// The plan no longer has the host.
    Removed,
    /// The host has a new address, which may or may not lead to the same machine.
    Moved,
    /// The whole host is known only after apply, when Terraform may have deleted its machine.
    Unknown,
}

fn compare(name: &str, prior_host: &Field<HostModel>, hosts: &BTreeMap<String, Field<HostModel>>) -> MachineChange {
    // The host may have been renamed, so it is looked up by its address first, and then by its name.
    let host_at_same_address = host_at(&address_of(name, prior_host), hosts);
    let Some(planned_host) = host_at_same_address.or_else(|| hosts.get(name)) else { return MachineChange::Removed };
    let Some(planned_host) = planned_host.known() else { return MachineChange::Unknown };

    // If both the prior and the planned host have a `machine_id`, the ids decide. An unknown id counts as a new one.
    if let Some(prior_id) = prior_host.known().and_then(|host| host.machine_id.known()) {
        match &planned_host.machine_id {
            Field::Known(planned_id) if planned_id == prior_id => return MachineChange::Same,
            Field::Known(_) | Field::Unknown => return MachineChange::Replaced,
            Field::Null => {}
        }
    }

    if host_at_same_address.is_some() {
        MachineChange::Same
    } else if planned_host.address.is_unknown() {
        // Assume the worst. The check cannot wait for the apply, where Terraform deletes the old machine before the new
        // address is known.
        MachineChange::Replaced
    } else {
        MachineChange::Moved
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

/// Whether a failed update has added the host to the state, and the state knows of no broker that runs there.
fn never_had_broker(name: &str, prior: &FleetModel, private: &PrivateState) -> bool {
    let is_from_failed_update = listed_hosts(private, ADDED_HOSTS_KEY).contains(&name);
    is_from_failed_update && !prior.versions.entries().contains_key(name)
}

impl FleetResource {
    /// Refuses a plan that replaces the machine of a protected single broker, or that does not show whether it does.
    ///
    /// The plan is accepted if it also turns the protection off. Requiring an earlier apply for that would leave no way
    /// out after a machine is lost, because every plan then replaces that machine.
    pub(super) async fn check_machines(
        &self,
        prior: &FleetModel,
        planned: &FleetModel,
        private: &PrivateState,
    ) -> Option<Diagnostic> {
        if prior.is_cluster() {
            return None;
        }
        let stays_protected = prior.is_protected() && planned.is_protected();
        if !stays_protected {
            return None;
        }

        let mut replaced_hosts = Vec::new();
        let mut unknown_hosts = Vec::new();
        for (name, prior_host) in prior.hosts.known()? {
            if never_had_broker(name, prior, private) {
                continue;
            }

            let machine = match planned.hosts.known() {
                Some(hosts) => compare(name, prior_host, hosts),
                None => MachineChange::Unknown,
            };
            match machine {
                MachineChange::Same => {}
                // The caller has already checked removals.
                MachineChange::Removed => {}
                MachineChange::Moved => {
                    let old_machine_has_moved = self.has_moved(name, prior, planned).await;
                    if !old_machine_has_moved {
                        replaced_hosts.push(name.as_str());
                    }
                }
                MachineChange::Replaced => replaced_hosts.push(name.as_str()),
                MachineChange::Unknown => unknown_hosts.push(name.as_str()),
            }
        }

        if replaced_hosts.is_empty() {
            unknown_machines_error(&unknown_hosts)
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

        let old_key = match prior.host_keys.entries().get(name) {
            Some(pinned_key) => Some(pinned_key.clone()),
            None => self.key_of_broker(name, prior).await,
        };
        match old_key {
            Some(old_key) => old_key == new_key,
            None => true,
        }
    }

    /// Connects to one host and returns its SSH host key. Returns `None` if the host is unreachable or has no broker.
    async fn key_of_broker(&self, name: &str, fleet: &FleetModel) -> Option<String> {
        // The SSH keys in the state are not passed on, because the caller compares the keys itself.
        let no_pinned_keys = BTreeMap::new();
        let mut definition = known_definition(fleet, &no_pinned_keys)?;
        definition.hosts.retain(|host, _| host == name);
        let connection = self.engine.open(definition, ssh_secrets(fleet), Purpose::Operate).await.ok()?;

        let status = connection.status().await.ok()?.remove(name)?;
        let has_broker = status.problem.is_none() && status.state != HostState::New;
        if !has_broker {
            return None;
        }
        connection.host_keys().remove(name)
    }
}
