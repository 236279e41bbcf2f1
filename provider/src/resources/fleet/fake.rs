//! Machines in memory, and an engine that changes them, for tests of the resource.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use lockgate_fleet::{
    Change, FleetDefinition, FleetError, FleetPlan, FleetSecrets, HostPlan, HostProblem, HostState, HostStatus,
};
use tonic::async_trait;

use super::definition::host_in;
use super::engine::{FleetEngine, OpenFleet, Purpose};
use super::program::Program;

/// The version that an apply installs.
pub(super) const VERSION: &str = "0.1.0";

#[derive(Clone, Default)]
pub(super) struct FakeFleet(Arc<Mutex<FakeContents>>);

#[derive(Default)]
pub(super) struct FakeContents {
    /// The machines, by address.
    pub(super) machines: BTreeMap<String, FakeMachine>,
    pub(super) program_problem: Option<String>,
    pub(super) is_development_build: bool,
    /// It fails after it has changed all hosts.
    pub(super) next_apply_fails: bool,
    pub(super) apply_hangs: bool,
    /// The operations that change hosts, in order.
    pub(super) log: Vec<String>,
}

#[derive(Clone, Default)]
pub(super) struct FakeMachine {
    pub(super) key: String,
    pub(super) is_off: bool,
    pub(super) broker: Option<FakeBroker>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct FakeBroker {
    pub(super) id: i32,
    pub(super) is_running: bool,
    pub(super) version: String,
    pub(super) cluster: Option<String>,
    pub(super) config: toml::Table,
    pub(super) environment: Vec<String>,
}

impl FakeFleet {
    pub(super) fn with_machines(addresses: &[&str]) -> Self {
        let fleet = Self::default();
        for address in addresses {
            fleet.add_machine(address, &format!("key of {address}"));
        }
        fleet
    }

    pub(super) fn add_machine(&self, address: &str, key: &str) {
        let machine = FakeMachine { key: key.to_owned(), ..FakeMachine::default() };
        self.contents().machines.insert(address.to_owned(), machine);
    }

    pub(super) fn contents(&self) -> MutexGuard<'_, FakeContents> {
        self.0.lock().expect("no test panics while it holds the lock")
    }

    pub(super) fn broker(&self, address: &str) -> Option<FakeBroker> {
        self.contents().machines.get(address).and_then(|machine| machine.broker.clone())
    }

    pub(super) fn take_log(&self) -> Vec<String> {
        std::mem::take(&mut self.contents().log)
    }
}

#[async_trait]
impl FleetEngine for FakeFleet {
    fn validate(&self, definition: &FleetDefinition) -> Result<(), FleetError> {
        match definition.config.get("no_such_setting") {
            Some(_) => Err(FleetError::Definition(vec!["config: no_such_setting is not a setting".to_owned()])),
            None => Ok(()),
        }
    }

    async fn find_program(&self, _version: Option<&str>) -> Result<Program, String> {
        let contents = self.contents();
        let program = Program { path: "/usr/bin/lockgate".into(), is_development: contents.is_development_build };
        contents.program_problem.clone().map_or(Ok(program), Err)
    }

    async fn open(
        &self,
        definition: FleetDefinition,
        secrets: FleetSecrets,
        _purpose: Purpose,
    ) -> Result<Box<dyn OpenFleet>, FleetError> {
        Ok(Box::new(FakeConnection { fleet: self.clone(), definition, secrets }))
    }
}

struct FakeConnection {
    fleet: FakeFleet,
    definition: FleetDefinition,
    secrets: FleetSecrets,
}

impl FakeConnection {
    fn address(&self, host: &str) -> String {
        host_in(self.definition.hosts[host].address.as_deref().unwrap_or(host))
    }

    fn machine(&self, contents: &FakeContents, host: &str) -> Result<FakeMachine, String> {
        let machine = contents.machines.get(&self.address(host)).filter(|machine| !machine.is_off);
        let machine = machine.ok_or("does not answer")?;
        match &self.definition.hosts[host].host_key {
            Some(key) if *key != machine.key => Err("shows another key".to_owned()),
            _ => Ok(machine.clone()),
        }
    }

    /// The machines of all hosts, or the problems of those that cannot be reached.
    fn machines(&self) -> Result<BTreeMap<String, FakeMachine>, FleetError> {
        let contents = self.fleet.contents();
        let mut machines = BTreeMap::new();
        let mut problems = Vec::new();
        for host in self.definition.hosts.keys() {
            match self.machine(&contents, host) {
                Ok(machine) => drop(machines.insert(host.clone(), machine)),
                Err(message) => problems.push(HostProblem { host: host.clone(), message, log: Vec::new() }),
            }
        }
        if problems.is_empty() { Ok(machines) } else { Err(FleetError::Refused(problems)) }
    }

    fn wanted_broker(&self, id: i32) -> FakeBroker {
        FakeBroker {
            id,
            is_running: true,
            version: VERSION.to_owned(),
            cluster: self.definition.cluster.clone(),
            config: self.definition.config.clone(),
            environment: self.secrets.environment.iter().flatten().map(|(_, value)| value.expose().into()).collect(),
        }
    }

    fn stop_broker(&self, operation: &str, host: &str) {
        let address = self.address(host);
        let mut contents = self.fleet.contents();
        contents.log.push(format!("{operation} {address}"));
        if let Some(broker) = contents.machines.get_mut(&address).and_then(|machine| machine.broker.as_mut()) {
            broker.is_running = false;
        }
    }
}

#[async_trait]
impl OpenFleet for FakeConnection {
    async fn wait_until_reachable(&self, _limit: Duration) -> Result<(), FleetError> {
        let hosts: Vec<_> = self.definition.hosts.keys().cloned().collect();
        self.fleet.contents().log.push(format!("wait for {}", hosts.join(" ")));
        self.machines().map(drop)
    }

    async fn read_definition(&self) -> Result<FleetDefinition, FleetError> {
        let machines = self.machines()?;
        let broker = machines.values().find_map(|machine| machine.broker.clone()).expect("an import finds brokers");
        let mut definition = self.definition.clone();
        for host in definition.hosts.values_mut() {
            host.zone = Some("z".to_owned());
        }
        Ok(FleetDefinition { cluster: broker.cluster, config: broker.config, port: Some(9193), ..definition })
    }

    async fn plan(&self) -> Result<FleetPlan, FleetError> {
        let plans = self.machines()?.into_iter().map(|(host, machine)| {
            let Some(broker) = machine.broker else {
                let changes = vec![Change::Version { from: None, to: VERSION.to_owned() }];
                return (host, HostPlan { state: HostState::New, changes, restart: false });
            };
            let wanted = self.wanted_broker(broker.id);
            let mut changes = Vec::new();
            if broker.version != wanted.version {
                changes.push(Change::Version { from: Some(broker.version.clone()), to: wanted.version });
            }
            if broker.config != wanted.config {
                changes.push(Change::File { path: "/etc/lockgate/lockgate.toml".to_owned() });
            }
            if broker.environment != wanted.environment {
                changes.push(Change::File { path: "/etc/lockgate/environment".to_owned() });
            }
            let restart = broker.is_running && !changes.is_empty();
            if !broker.is_running {
                changes.push(Change::Start);
            }
            let state = if broker.is_running { HostState::Running } else { HostState::Stopped };
            (host, HostPlan { state, changes, restart })
        });
        Ok(FleetPlan { hosts: plans.collect(), ..FleetPlan::default() })
    }

    async fn apply(&self) -> Result<(), FleetError> {
        let hosts: Vec<_> = self.machines()?.into_keys().collect();
        let hangs = {
            let mut contents = self.fleet.contents();
            contents.log.push(format!("apply {}", hosts.join(" ")));
            for host in &hosts {
                let next_id =
                    contents.machines.values().flat_map(|machine| &machine.broker).map(|broker| broker.id).max();
                let machine = contents.machines.get_mut(&self.address(host)).expect("it was found");
                let id = machine.broker.as_ref().map_or(next_id.unwrap_or(0) + 1, |broker| broker.id);
                machine.broker = Some(self.wanted_broker(id));
            }
            contents.apply_hangs
        };
        if hangs {
            std::future::pending::<()>().await;
        }
        if std::mem::take(&mut self.fleet.contents().next_apply_fails) {
            let problem = HostProblem { host: hosts[0].clone(), message: "is not ready".to_owned(), log: Vec::new() };
            return Err(FleetError::Failed(vec![problem]));
        }
        Ok(())
    }

    async fn remove(&self, host: &str) -> Result<(), FleetError> {
        self.stop_broker("remove", host);
        Ok(())
    }

    async fn remove_all(&self) -> Result<(), FleetError> {
        for host in self.machines()?.keys() {
            self.stop_broker("remove_all", host);
        }
        Ok(())
    }

    async fn status(&self) -> Result<BTreeMap<String, HostStatus>, FleetError> {
        let contents = self.fleet.contents();
        let status = |host: &String| {
            let (machine, problem) = match self.machine(&contents, host) {
                Ok(machine) => (machine, None),
                Err(problem) => (FakeMachine::default(), Some(problem)),
            };
            let broker = machine.broker;
            HostStatus {
                state: match &broker {
                    None => HostState::New,
                    Some(broker) if broker.is_running => HostState::Running,
                    Some(_) => HostState::Stopped,
                },
                version: broker.as_ref().map(|broker| broker.version.clone()),
                ready: Ok(()),
                broker: broker.filter(|broker| broker.is_running).map(|broker| broker.id),
                shards: Vec::new(),
                is_controller: false,
                problem,
            }
        };
        Ok(self.definition.hosts.keys().map(|host| (host.clone(), status(host))).collect())
    }

    fn host_keys(&self) -> BTreeMap<String, String> {
        let contents = self.fleet.contents();
        let key = |host: &String| Some((host.clone(), self.machine(&contents, host).ok()?.key));
        self.definition.hosts.keys().filter_map(key).collect()
    }
}
