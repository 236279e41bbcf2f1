//! Lets brokers create a cluster only at its first start, so that an empty one never replaces a lost one.
//!
//! The file [`CREATED`] sets `cluster.create` to false. The service writes it when its broker is ready, and a run gives it to the
//! other hosts of a cluster that has run. The Ansible role does the same.

use toml::Value;

use crate::definition::{FleetDefinition, FleetHistory};
use crate::error::HostProblem;
use crate::files::{self, HostFile};
use crate::inspection::Inspection;

pub(crate) const CREATED: &str = "/etc/lockgate/created";
pub(crate) const CREATED_TEXT: &str = "LOCKGATE_CLUSTER__CREATE=false\n";
/// Makes the service read and write [`CREATED`].
pub(crate) const DROP_IN: &str = "/etc/systemd/system/lockgate.service.d/create-once.conf";
const DROP_IN_TEXT: &str = include_str!("../../ansible/roles/broker/files/create-once.conf");

/// A part of the broker's message.
const EMPTY_START_REFUSAL: &str = "`cluster.create` is false";
const EMPTY_START_ADVICE: &str = "To start empty on purpose, set `cluster.create = true` in `config` for one apply";

/// When the brokers of a fleet may create a cluster, or a single broker its data.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Creation {
    /// Until a broker has been ready.
    AtFirstStart,
    /// Now, whatever has run on the hosts.
    Requested,
    /// The cluster has run, if only on machines that are gone.
    Never,
}

impl Creation {
    pub(crate) fn of(definition: &FleetDefinition) -> Self {
        let setting = definition.config.get("cluster").and_then(|cluster| cluster.get("create"));
        match (setting.and_then(Value::as_bool), definition.history) {
            (Some(true), _) => Self::Requested,
            (None, FleetHistory::New) if definition.backup.is_none() => Self::Requested,
            (_, FleetHistory::Existing) if definition.cluster.is_some() => Self::Never,
            _ => Self::AtFirstStart,
        }
    }

    /// The files that a host has to have, in the order in which they are written. `data_has_existed` says whether any broker with
    /// the same data [has run](has_run).
    pub(crate) fn files(self, inspection: &Inspection, data_has_existed: bool) -> [HostFile; 2] {
        let may_create = match self {
            Self::AtFirstStart => !data_has_existed,
            // A ready broker has its cluster, so a request that is left in the definition does not affect it.
            Self::Requested => !inspection.service.is_ready(),
            Self::Never => false,
        };
        let content = if may_create { None } else { Some(CREATED_TEXT.into()) };
        let created = HostFile { path: CREATED.into(), permissions: "600 root root", content };

        // The drop-in comes last, because `has_run` takes a host with only that file for a new one.
        [created, HostFile::public(DROP_IN, DROP_IN_TEXT)]
    }
}

/// Whether a broker on this host has been ready, or has been added to a cluster that had.
pub(crate) fn has_run(inspection: &Inspection) -> bool {
    if inspection.service.is_active || inspection.files.contains_key(CREATED) {
        return true;
    }
    if inspection.files.contains_key(DROP_IN) {
        return false;
    }

    // Without the drop-in, a broker leaves no note of its start, so its configuration has to tell.
    let is_generated = inspection.config.as_deref().is_some_and(files::is_generated);
    let has_cluster =
        inspection.parsed_config().is_some_and(|config| files::setting(&config, "cluster", "url").is_some());
    is_generated || has_cluster
}

/// Adds what to do if the broker's log shows that it has refused to start empty.
pub(crate) fn with_advice(mut problem: HostProblem) -> HostProblem {
    if problem.log.iter().any(|line| line.contains(EMPTY_START_REFUSAL)) {
        problem.message = format!("{}. {EMPTY_START_ADVICE}", problem.message);
    }
    problem
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::Change;
    use crate::planning::Scope;
    use crate::simulation::{Fault, World, cluster_of, payload, run};

    /// The hosts whose last broker was allowed to create a cluster.
    fn creators(world: &World) -> Vec<String> {
        let mut names = Vec::new();
        for (name, machine) in &world.state.lock().machines {
            if machine.process.as_ref().is_some_and(|process| process.may_create) {
                names.push(name.clone());
            }
        }
        names
    }

    async fn stop(world: &World, definition: &FleetDefinition) {
        run(&world.members(definition), definition).stop().await.expect("a stop");
    }

    #[tokio::test]
    async fn only_the_first_start_may_create_also_if_it_is_repeated() {
        let world = World::default();
        let first = cluster_of(&["a"]);
        world.set_fault("a", Some(Fault::CrashingBroker));
        world.apply(&first).await.expect_err("it crashes");
        world.set_fault("a", None);
        stop(&world, &first).await;
        world.apply(&first).await.expect("a cluster");
        assert_eq!(creators(&world), ["a"]);

        stop(&world, &first).await;
        world.apply(&cluster_of(&["a", "b"])).await.expect("the same cluster");
        assert!(creators(&world).is_empty());
    }

    #[tokio::test]
    async fn each_new_single_broker_may_create_its_data() {
        let world = World::default();
        let single = |hosts: &[&str]| FleetDefinition { cluster: None, ..cluster_of(hosts) };
        world.apply(&single(&["a"])).await.expect("a broker");
        stop(&world, &single(&["a"])).await;

        let both = FleetDefinition { history: FleetHistory::Existing, ..single(&["a", "b"]) };
        world.apply(&both).await.expect("two brokers");
        assert_eq!(creators(&world), ["b"]);
    }

    #[tokio::test]
    async fn new_machines_of_an_existing_cluster_may_not_create() {
        let world = World::default();
        world.apply(&FleetDefinition { history: FleetHistory::Existing, ..cluster_of(&["a"]) }).await.expect("applied");
        assert!(creators(&world).is_empty());
    }

    #[tokio::test]
    async fn hosts_that_lack_the_files_get_them_without_a_restart() {
        for (is_stopped, scope) in [(false, Scope::Everything), (true, Scope::Everything), (false, Scope::Version)] {
            let world = World::default();
            let definition = cluster_of(&["a"]);
            world.apply(&definition).await.expect("a cluster");
            if is_stopped {
                stop(&world, &definition).await;
            }
            for machine in world.state.lock().machines.values_mut() {
                machine.files.retain(|path, _| path != CREATED && path != DROP_IN);
            }

            let members = world.members(&definition);
            let plan = run(&members, &definition).apply(&payload("1.0.0"), scope).await.expect("applied");
            let host = &plan.hosts["a"];
            assert_eq!(host.changes[..2], [CREATED, DROP_IN].map(|path| Change::File { path: path.to_owned() }));
            assert!(!host.restart);
            assert_eq!(creators(&world).is_empty(), is_stopped);
        }
    }

    #[tokio::test]
    async fn request_lets_brokers_start_empty_once() {
        let by_setting = FleetDefinition { config: toml::toml! { cluster.create = true }, ..cluster_of(&["a"]) };
        let by_new_resource = FleetDefinition { history: FleetHistory::New, ..cluster_of(&["a"]) };
        for requested in [by_setting, by_new_resource] {
            let world = World::default();
            world.apply(&cluster_of(&["a"])).await.expect("a cluster");
            stop(&world, &requested).await;
            world.apply(&requested).await.expect("another cluster");
            assert_eq!(creators(&world), ["a"]);

            assert!(world.apply(&requested).await.expect("a second run").is_empty());
            run(&world.members(&requested), &requested).restart().await.expect("a restart");
            assert!(creators(&world).is_empty());
        }
    }
}
