//! Hosts that exist in memory only, with a cluster of their brokers, faults, and runs that are killed at any step.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::cluster::{BrokerStatus, ClusterStatus, ShardStatus};
use crate::definition::{FleetDefinition, HostDefinition};
use crate::error::FleetError;
use crate::files::{CommonFiles, HostFile, HostFiles};
use crate::host::{
    ConfigCheck, Host, HostError, HostLock, HostResult, LogLine, ProbeResult, ProbeTarget, Readiness, SentBytes,
};
use crate::inspection::{FileState, Inspection, Mark, ServiceState};
use crate::package::PackageFormat;
use crate::payload::{Payload, sha256};
use crate::plan::FleetPlan;
use crate::planning::{PROGRAM, Scope};
use crate::run::{Member, Run};

/// Calls after which a started broker is ready, and after which the shards are balanced again.
const POLLS_UNTIL_READY: u32 = 2;
const PEER_PORT: u16 = 9094;

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Fault {
    Unreachable(&'static str),
    FullDisk,
    /// The program refuses the new configuration.
    RefusedConfig,
    /// The broker ends when it starts.
    CrashingBroker,
    /// The broker starts, is not admitted to its cluster, and is not ready for this reason.
    StaysOut(&'static str),
    /// The broker is ready, but the cluster does not have it.
    Unregistered,
    /// The machine can neither listen nor connect for a test.
    NoTools,
    /// Only the SSH config knows its name.
    SshAlias,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Machine {
    pub fault: Option<Fault>,
    pub version: Option<String>,
    pub staged: Option<String>,
    pub files: BTreeMap<String, StoredFile>,
    pub marks: BTreeSet<Mark>,
    pub is_enabled: bool,
    pub process: Option<Process>,
    /// Of the temporary listener, if there is one.
    pub greeting: Option<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct StoredFile {
    pub content: String,
    pub permissions: String,
    pub written: u64,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Process {
    pub version: String,
    pub started: u64,
    pub address: Option<String>,
    pub ready_in: u32,
    pub is_draining: bool,
}

#[derive(Default)]
pub(crate) struct State {
    pub machines: BTreeMap<String, Machine>,
    pub locked: BTreeSet<String>,
    /// Brokers that clients rely on.
    served: BTreeSet<String>,
    /// Hosts in the order in which their brokers were restarted.
    pub restarted: Vec<String>,
    pub violations: Vec<String>,
    clock: u64,
    pub unbalanced_for: u32,
    /// What connections from one machine to another get from a firewall.
    pub blocked: BTreeMap<(String, String), ProbeResult>,
    /// Names that all machines resolve.
    pub names: BTreeMap<String, Vec<IpAddr>>,
    pub calls: u64,
    /// The run is killed at this call, before or after its effect.
    pub killed_at: Option<(u64, bool)>,
}

#[derive(Clone, Default)]
pub(crate) struct World {
    pub state: Arc<Mutex<State>>,
    killed: Arc<Notify>,
}

struct SimulatedHost {
    name: String,
    world: World,
}

pub(crate) fn payload(version: &str) -> Payload {
    Payload::simulated(version)
}

/// A cluster on these hosts, which gives up after a second.
pub(crate) fn cluster_of(hosts: &[&str]) -> FleetDefinition {
    FleetDefinition {
        cluster: Some("s3://bucket/kafka".to_owned()),
        ready_seconds: Some(1),
        hosts: hosts.iter().map(|name| ((*name).to_owned(), HostDefinition::default())).collect(),
        ..FleetDefinition::default()
    }
}

impl World {
    pub(crate) fn members(&self, definition: &FleetDefinition) -> BTreeMap<String, Member> {
        let common = CommonFiles { environment: [("KEY".to_owned(), "secret".into())].into(), metrics_token: None };
        let member = |name: &String| {
            self.state.lock().machines.entry(name.clone()).or_default();
            let host = Arc::new(SimulatedHost { name: name.clone(), world: self.clone() });
            (name.clone(), Member { name: name.clone(), host, files: HostFiles::new(definition, name, &common) })
        };
        definition.hosts.keys().map(member).collect()
    }

    /// Runs an operation that may be killed. `None` if it was.
    pub(crate) async fn run<T>(
        &self,
        operation: impl Future<Output = Result<T, FleetError>>,
    ) -> Option<Result<T, FleetError>> {
        tokio::select! {
            result = operation => Some(result),
            () = self.killed.notified() => None,
        }
    }

    /// Applies version 1.0.0.
    pub(crate) async fn apply(&self, definition: &FleetDefinition) -> Result<FleetPlan, FleetError> {
        let members = self.members(definition);
        run(&members, definition).apply(&payload("1.0.0"), Scope::Everything).await
    }

    /// The problems that a check finds, as lines.
    pub(crate) async fn check(&self, definition: &FleetDefinition) -> Vec<String> {
        let members = self.members(definition);
        let problems = run(&members, definition).check().await.problems;
        problems.iter().map(|problem| format!("{}: {}", problem.host, problem.message)).collect()
    }

    pub(crate) fn set_fault(&self, name: &str, fault: Option<Fault>) {
        self.state.lock().machines.entry(name.to_owned()).or_default().fault = fault;
    }

    pub(crate) fn kill_at(&self, call: u64, has_effect: bool) {
        let mut state = self.state.lock();
        state.killed_at = Some((state.calls + call, has_effect));
    }
}

pub(crate) fn run<'a>(members: &'a BTreeMap<String, Member>, definition: &FleetDefinition) -> Run<'a> {
    Run {
        members,
        progress: &(),
        ready_limit: definition.ready_limit(),
        is_cluster: definition.cluster.is_some(),
        holder: "a test",
    }
}

impl State {
    fn tick(&mut self) -> u64 {
        self.clock += 1;
        self.clock
    }

    fn is_serving(&self, name: &str) -> bool {
        let process = self.machines[name].process.as_ref();
        process.is_some_and(|process| process.ready_in == 0 && !process.is_draining)
    }

    /// At most one of the brokers that clients rely on may be away.
    fn check(&mut self) {
        let away: Vec<_> = self.served.iter().filter(|name| !self.is_serving(name)).cloned().collect();
        if away.len() > 1 {
            self.violations.push(format!("{away:?} are away at the same time"));
        }
    }

    fn start(&mut self, name: &str) {
        let started = self.tick();
        if self.machines[name].greeting.is_some() {
            self.violations.push(format!("{name} starts while a listener has its port"));
        }
        let machine = self.machines.get_mut(name).expect("a machine");
        let config = machine.files.get(crate::files::CONFIG).and_then(|file| file.content.parse::<toml::Table>().ok());
        let advertised = config.and_then(|config| Some(config.get("cluster")?.get("advertised")?.as_str()?.to_owned()));
        machine.process = Some(Process {
            version: machine.version.clone().expect("an installed program"),
            started,
            address: advertised,
            ready_in: POLLS_UNTIL_READY,
            is_draining: false,
        });
    }

    fn machine(&mut self, name: &str) -> &mut Machine {
        self.machines.get_mut(name).expect("a machine")
    }

    fn status(&self) -> ClusterStatus {
        let serving = self.machines.iter().enumerate().filter_map(|(index, (_, machine))| {
            let process = machine.process.as_ref().filter(|process| process.ready_in == 0)?;
            if matches!(machine.fault, Some(Fault::StaysOut(_) | Fault::Unregistered)) {
                return None;
            }
            let id = i32::try_from(index).expect("few machines");
            Some(BrokerStatus { id, address: process.address.clone(), draining: process.is_draining })
        });
        let brokers: Vec<_> = serving.collect();
        let controller = brokers.iter().find(|broker| !broker.draining).map(|broker| broker.id);
        let shards = brokers.iter().filter(|broker| !broker.draining);
        let shards = shards.map(|broker| ShardStatus { shard: broker.id.unsigned_abs(), owner: Some(broker.id) });
        ClusterStatus { controller, balanced: self.unbalanced_for == 0, shards: shards.collect(), brokers }
    }

    /// Machines are reached at their names.
    fn connect(&self, from: &str, to: &str) -> ProbeResult {
        if let Some(result) = self.blocked.get(&(from.to_owned(), to.to_owned())) {
            return result.clone();
        }
        match self.machines.get(to) {
            None => ProbeResult::Failed("no route to host".to_owned()),
            Some(Machine { greeting: None, process: None, .. }) => ProbeResult::Refused,
            Some(machine) => ProbeResult::Connected { greeting: machine.greeting.clone().unwrap_or_default() },
        }
    }

    fn inspection(&self, name: &str) -> Inspection {
        let machine = &self.machines[name];
        let time = |clock: u64| format!("2026-01-01 00:00:00.{clock:06}");
        let mut files: BTreeMap<_, _> = machine
            .files
            .iter()
            .map(|(path, file)| {
                let state = FileState {
                    sha256: sha256(file.content.as_bytes()),
                    permissions: file.permissions.clone(),
                    modified: time(file.written),
                };
                (path.clone(), state)
            })
            .collect();
        if let Some(version) = &machine.version {
            files.insert(PROGRAM.to_owned(), FileState { sha256: payload(version).sha256, ..FileState::default() });
        }
        let process = machine.process.as_ref();
        let free = if machine.fault == Some(Fault::FullDisk) { 0 } else { 1 << 40 };
        Inspection {
            architecture: "x86_64".to_owned(),
            glibc: Some((2, 36)),
            has_systemd: true,
            package_format: Some(PackageFormat::Deb),
            version: machine.version.clone(),
            free: ["/usr/bin", "/var/cache"].map(|folder| (folder.to_owned(), free)).into(),
            files,
            marks: machine.marks.clone(),
            listening: process.and_then(|process| process.address.as_ref()).map(|_| PEER_PORT).into_iter().collect(),
            probe_port: machine.greeting.as_ref().map(|_| PEER_PORT),
            service: ServiceState {
                is_enabled: machine.is_enabled,
                is_active: process.is_some_and(|process| process.ready_in == 0),
                has_process: process.is_some(),
                started: process.map(|process| time(process.started)).unwrap_or_default(),
                runs_replaced_program: process
                    .is_some_and(|process| Some(&process.version) != machine.version.as_ref()),
                status: String::new(),
            },
            config: machine.files.get(crate::files::CONFIG).map(|file| file.content.clone()),
            ..Inspection::default()
        }
    }
}

impl SimulatedHost {
    /// Does something on the host, unless the run is killed at this point.
    async fn act<T>(&self, effect: impl FnOnce(&mut State, &str) -> HostResult<T> + Send) -> HostResult<T> {
        tokio::task::yield_now().await;
        let is_killed = {
            let mut state = self.world.state.lock();
            state.calls += 1;
            if let Some(Fault::Unreachable(message)) = state.machines[&self.name].fault {
                return Err(HostError::Unreachable { message: message.to_owned(), may_pass: false });
            }
            match state.killed_at.filter(|(call, _)| *call == state.calls) {
                None => {
                    let result = effect(&mut state, &self.name);
                    state.check();
                    return result;
                }
                Some((_, has_effect)) => {
                    if has_effect {
                        let _ = effect(&mut state, &self.name);
                        state.check();
                    }
                    true
                }
            }
        };
        if is_killed {
            self.world.killed.notify_one();
        }
        pending().await
    }
}

struct SimulatedLock(World, String);

impl Drop for SimulatedLock {
    fn drop(&mut self) {
        self.0.state.lock().locked.remove(&self.1);
    }
}

#[async_trait]
impl Host for SimulatedHost {
    async fn connect(&self) -> HostResult {
        self.act(|_, _| Ok(())).await
    }

    async fn inspect(&self) -> HostResult<Inspection> {
        self.act(|state, name| Ok(state.inspection(name))).await
    }

    async fn lock(&self, _: &str) -> HostResult<HostLock> {
        self.act(|_, _| Ok(())).await?;
        // A lock ends with its connection, so a killed run leaves none.
        let is_new = self.world.state.lock().locked.insert(self.name.clone());
        match is_new {
            true => Ok(Box::new(SimulatedLock(self.world.clone(), self.name.clone()))),
            false => Err(HostError::Failed("is in use by another test".to_owned())),
        }
    }

    async fn is_ssh_alias(&self) -> bool {
        self.world.state.lock().machines[&self.name].fault == Some(Fault::SshAlias)
    }

    async fn resolve(&self, _: &[&str]) -> HostResult<BTreeMap<String, Vec<IpAddr>>> {
        self.act(|state, _| Ok(state.names.clone())).await
    }

    async fn listen(&self, _: &str, greeting: &str) -> HostResult<bool> {
        self.act(|state, name| {
            let machine = state.machine(name);
            let is_possible = machine.process.is_none() && machine.fault != Some(Fault::NoTools);
            machine.greeting = is_possible.then(|| greeting.to_owned());
            Ok(is_possible)
        })
        .await
    }

    async fn stop_listening(&self) -> HostResult {
        self.act(|state, name| {
            state.machine(name).greeting = None;
            Ok(())
        })
        .await
    }

    async fn probe(&self, targets: &[ProbeTarget]) -> HostResult<BTreeMap<String, ProbeResult>> {
        self.act(|state, name| {
            let targets = if state.machines[name].fault == Some(Fault::NoTools) { &[] } else { targets };
            Ok(targets.iter().map(|target| (target.name.clone(), state.connect(name, &target.host))).collect())
        })
        .await
    }

    async fn upload(&self, payload: &Payload, sent: SentBytes<'_>) -> HostResult {
        sent(1, 1);
        self.act(|state, name| {
            state.machine(name).staged = Some(payload.version.clone());
            Ok(())
        })
        .await
    }

    async fn check(&self, check: ConfigCheck<'_>) -> HostResult<Vec<String>> {
        assert!(check.files.iter().any(|file| file.path == crate::files::CONFIG));
        self.act(|state, name| {
            let is_refused = state.machine(name).fault == Some(Fault::RefusedConfig);
            Ok(is_refused.then(|| "`data` is refused".to_owned()).into_iter().collect())
        })
        .await
    }

    async fn install(&self, _: &Payload, service_files: &[HostFile]) -> HostResult {
        self.write_files(service_files).await?;
        self.act(|state, name| {
            let machine = state.machine(name);
            machine.version = machine.staged.take();
            assert!(machine.version.is_some(), "nothing was uploaded");
            Ok(())
        })
        .await
    }

    async fn write_files(&self, files: &[HostFile]) -> HostResult {
        for file in files {
            self.act(|state, name| {
                let written = state.tick();
                let machine = state.machine(name);
                match &file.content {
                    Some(content) => {
                        let (content, permissions) = (content.expose().to_owned(), file.permissions.to_owned());
                        machine.files.insert(file.path.to_owned(), StoredFile { content, permissions, written });
                    }
                    None => drop(machine.files.remove(file.path)),
                }
                Ok(())
            })
            .await?;
        }
        Ok(())
    }

    async fn start(&self) -> HostResult {
        self.act(|state, name| {
            state.machine(name).is_enabled = true;
            if state.machines[name].process.is_none() {
                state.start(name);
            }
            Ok(())
        })
        .await
    }

    async fn restart(&self) -> HostResult {
        self.act(|state, name| {
            state.machine(name).is_enabled = true;
            state.restarted.push(name.to_owned());
            state.start(name);
            Ok(())
        })
        .await
    }

    async fn stop(&self) -> HostResult {
        self.act(|state, name| {
            state.served.remove(name);
            let machine = state.machine(name);
            (machine.process, machine.is_enabled) = (None, false);
            Ok(())
        })
        .await
    }

    async fn readiness(&self, _: Duration) -> HostResult<Readiness> {
        self.act(|state, name| {
            if state.machine(name).fault == Some(Fault::CrashingBroker) {
                return Ok(Readiness::Failed("the broker exited with status 1".to_owned()));
            }
            let fault = state.machine(name).fault.clone();
            let Some(process) = &mut state.machine(name).process else {
                return Ok(Readiness::Waiting("the broker is stopped".to_owned()));
            };
            match process.ready_in {
                0 if process.is_draining => Ok(Readiness::Waiting("the broker is draining".to_owned())),
                0 => match fault {
                    Some(Fault::StaysOut(reason)) => Ok(Readiness::Waiting(reason.to_owned())),
                    _ => Ok(Readiness::Ready),
                },
                1 => {
                    process.ready_in = 0;
                    state.served.insert(name.to_owned());
                    state.unbalanced_for = POLLS_UNTIL_READY;
                    Ok(Readiness::Waiting("consumer groups are still loading".to_owned()))
                }
                _ => {
                    process.ready_in -= 1;
                    Ok(Readiness::Waiting("the broker is starting".to_owned()))
                }
            }
        })
        .await
    }

    async fn cluster_status(&self) -> HostResult<ClusterStatus> {
        self.act(|state, name| match state.is_serving(name) {
            true => Ok(state.status()),
            false => Err(HostError::Failed("the broker does not answer".to_owned())),
        })
        .await
    }

    async fn drain(&self, broker: i32, _: Duration) -> HostResult {
        self.act(|state, _| {
            let name = state.machines.keys().nth(broker.unsigned_abs() as usize).cloned().expect("a broker");
            let unbalanced_for = state.unbalanced_for;
            let process = state.machine(&name).process.as_mut().expect("a process");
            let is_new = !std::mem::replace(&mut process.is_draining, true);
            if is_new && unbalanced_for > 0 {
                state.violations.push(format!("{name} is drained while other shards move"));
            }
            Ok(())
        })
        .await
    }

    async fn resume(&self, broker: i32) -> HostResult {
        self.act(|state, _| {
            let name = state.machines.keys().nth(broker.unsigned_abs() as usize).cloned().expect("a broker");
            state.machine(&name).process.as_mut().expect("a process").is_draining = false;
            Ok(())
        })
        .await
    }

    async fn balanced(&self, brokers: usize, _: Duration) -> HostResult<Option<String>> {
        self.act(|state, _| {
            let taking = state.status().brokers.iter().filter(|broker| !broker.draining).count();
            if taking < brokers {
                return Ok(Some(format!("{taking} brokers take shards, and {brokers} are waited for.")));
            }
            state.unbalanced_for = state.unbalanced_for.saturating_sub(1);
            Ok((state.unbalanced_for > 0).then(|| "shards are still to be moved.".to_owned()))
        })
        .await
    }

    async fn set_mark(&self, mark: Mark, is_set: bool) -> HostResult {
        self.act(|state, name| {
            let marks = &mut state.machine(name).marks;
            let _ = if is_set { marks.insert(mark) } else { marks.remove(&mark) };
            Ok(())
        })
        .await
    }

    async fn log(&self, _: u32, _: Option<&str>) -> HostResult<Vec<LogLine>> {
        self.act(|_, name| Ok(vec![LogLine { time: 1, text: format!("last words of {name}"), cursor: String::new() }]))
            .await
    }

    async fn report(&self) -> HostResult<Vec<(String, Vec<u8>)>> {
        self.act(|_, _| Ok(vec![("version.txt".to_owned(), b"lockgate".to_vec())])).await
    }

    fn host_key(&self) -> Option<String> {
        None
    }
}
