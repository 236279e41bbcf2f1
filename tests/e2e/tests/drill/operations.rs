//! The routine operations, with the steps of the manual. None checks the cluster before its first step, which is the harder case.

use std::time::Instant;

use anyhow::{Result, ensure};

use super::faults::Fault;
use super::fixture::{AUTHORITY_CHECK_INTERVAL, Drill};
use super::installation::{ACKNOWLEDGE, NEW_KEY, OLD_KEY};

const REVISION: &str = "next";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    RollingRestart,
    Upgrade,
    ChangedSettings,
    NewCa,
    NewKeys,
    Scaling,
    NewMachines,
}

impl Operation {
    pub(super) fn run(self, drill: &mut Drill) -> Result<()> {
        match self {
            Self::RollingRestart => restart_one_by_one(drill),
            Self::Upgrade => {
                drill.installation.upgrade()?;
                restart_one_by_one(drill)?;
                drill.wait_for_cluster(&["--wait-version", env!("CARGO_PKG_VERSION")])
            }
            Self::ChangedSettings => {
                // This setting changes where the newest records are, while brokers with both values run.
                drill.installation.set(ACKNOWLEDGE, "bucket")?;
                drill.installation.set("LOCKGATE_REVISION", REVISION)?;
                restart_one_by_one(drill)?;
                drill.wait_for_cluster(&["--wait-revision", REVISION])
            }
            Self::NewCa => rotate_authority(drill),
            Self::NewKeys => replace_keys(drill),
            Self::Scaling => scale_out_and_in(drill),
            Self::NewMachines => replace_machines(drill),
        }
    }
}

fn restart_one_by_one(drill: &mut Drill) -> Result<()> {
    for number in drill.in_service.clone() {
        drill.stop(&[number])?;
        drill.cluster.brokers[number].launch()?;
        drill.wait_until_balanced()?;
    }
    Ok(())
}

fn rotate_authority(drill: &mut Drill) -> Result<()> {
    let began = Instant::now();
    drill.command(drill.in_service[0], &["cluster", "rotate-ca", "begin"])?;
    drill.restart_client_with_current_ca()?;
    // Any broker may get the next command, also the one that has the fault.
    drill.command(drill.victim, &["cluster", "rotate-ca", "switch"])?;
    ensure!(began.elapsed() >= 3 * AUTHORITY_CHECK_INTERVAL, "the switch has not waited for the other brokers");
    drill.command(drill.victim, &["cluster", "rotate-ca", "finish"])?;
    drill.restart_client_with_current_ca()?;
    drill.wait_until_balanced()
}

fn replace_keys(drill: &mut Drill) -> Result<()> {
    drill.installation.write_credentials(NEW_KEY)?;
    // An operator who has no log goes on without this confirmation.
    if drill.fault != Some(Fault::LogIsUnwritable) {
        for number in drill.in_service.clone() {
            if drill.cluster.brokers[number].is_running() {
                drill.wait_for_log(number, "bucket credentials reloaded")?;
            }
        }
    }
    drill.store.revoke_key(Some(OLD_KEY));
    drill.wait_until_balanced()
}

/// Goes from three brokers to four, and then to two. The second one is drained first, as `fleet` and Ansible do.
fn scale_out_and_in(drill: &mut Drill) -> Result<()> {
    let first = drill.in_service[0];
    let second = drill.in_service[1];
    let added = drill.add_machine()?;
    drill.wait_until_ready(added)?;
    drill.remove_machines(&[first])?;
    drill.wait_until_balanced()?;
    let id = drill.id_of(second)?.to_string();
    drill.command(added, &["broker", "drain", &id, "--wait"])?;
    drill.remove_machines(&[second])?;
    drill.wait_until_balanced()
}

/// The clouds and Kubernetes go on at `/readyz`. Google Cloud is the hardest case: it then stops three machines at once, which
/// are a shard's leader and both of its journal members.
fn replace_machines(drill: &mut Drill) -> Result<()> {
    let old = drill.in_service.clone();
    drill.installation.set("LOCKGATE_REVISION", REVISION)?;
    let new = [drill.add_machine()?, drill.add_machine()?, drill.add_machine()?];
    for number in new {
        drill.wait_until_ready(number)?;
    }
    drill.remove_machines(&old)?;
    drill.wait_for_cluster(&["--wait-revision", REVISION])
}
