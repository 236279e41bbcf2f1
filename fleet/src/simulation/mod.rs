//! Hosts that exist in memory only, with a cluster of their brokers, faults, and runs that are killed at any step.

mod host;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::cluster::{BrokerStatus, ClusterStatus, JournalMember, ShardStatus};
use crate::creation::{CREATED, CREATED_TEXT, DROP_IN};
use crate::definition::{FleetDefinition, HostDefinition};
use crate::error::FleetError;
use crate::files::{CommonFiles, HostFiles};
use crate::glibc::GlibcVersion;
use crate::host::ProbeResult;
use crate::inspection::{FileState, Inspection, Mark, ServiceState};
use crate::package::PackageFormat;
use crate::payload::{Payload, sha256};
use crate::plan::FleetPlan;
use crate::planning::{PROGRAM, Scope};
use crate::run::{Member, Run};
use host::SimulatedHost;

/// Calls after which a started broker is ready, and after which the shards are balanced again.
const POLLS_UNTIL_READY: u32 = 2;
const PEER_PORT: u16 = 9094;
const EXPIRED_KEYS: &str = "the bucket refuses the keys";

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Fault {
    Unreachable(&'static str),
    FullDisk,
    /// The program refuses the new configuration.
    RefusedConfig,
    /// The broker ends when it starts.
    CrashingBroker,
    /// The broker starts, is not admitted to its cluster, and is not ready for this reason.
    CannotJoin(&'static str),
    /// The broker is ready, but the cluster does not have it.
    Unregistered,
    /// The machine can neither listen nor connect for a test.
    NoTools,
    /// Only the SSH config knows its name.
    SshAlias,
    /// The broker ends with an error and keeps the marker of its journal, as when the bucket is unavailable.
    UncleanStop,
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
    /// The marker of a journal that a shard may need.
    pub has_needed_journal: bool,
    pub has_failed: bool,
    pub listener_greeting: Option<String>,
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
    pub polls_until_ready: u32,
    pub is_draining: bool,
    pub has_expired_keys: bool,
    pub may_create: bool,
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
    pub polls_until_balanced: u32,
    /// The journal members that all shards wait for.
    pub awaited: Vec<JournalMember>,
    /// The age of each shard's oldest write that the bucket lacks.
    pub oldest_write_ms: u64,
    /// No broker becomes ready until two of them run with valid keys, so that both can read their journals.
    pub needs_two_journals: bool,
    /// What connections from one machine to another get from a firewall.
    pub blocked: BTreeMap<(String, String), ProbeResult>,
    /// Names that all machines resolve.
    pub names: BTreeMap<String, Vec<IpAddr>>,
    pub calls: u64,
    pub killed_at: Option<KillPoint>,
}

/// The call at which a run is killed.
#[derive(Clone, Copy)]
pub(crate) struct KillPoint {
    call: u64,
    /// Whether the call still has its effect on the host.
    has_effect: bool,
}

#[derive(Clone, Default)]
pub(crate) struct World {
    pub state: Arc<Mutex<State>>,
    killed: Arc<Notify>,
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
        let common =
            CommonFiles { environment: [("KEY".to_owned(), "secret".into())].into(), ..CommonFiles::default() };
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

    /// All brokers keep running, but serve nobody.
    pub(crate) fn expire_keys(&self) {
        let mut state = self.state.lock();
        state.needs_two_journals = true;
        state.served.clear();
        for process in state.machines.values_mut().filter_map(|machine| machine.process.as_mut()) {
            process.has_expired_keys = true;
        }
    }

    pub(crate) fn kill_at(&self, call: u64, has_effect: bool) {
        let mut state = self.state.lock();
        state.killed_at = Some(KillPoint { call: state.calls + call, has_effect });
    }
}

pub(crate) fn run<'a>(members: &'a BTreeMap<String, Member>, definition: &FleetDefinition) -> Run<'a> {
    Run {
        members,
        progress: &(),
        ready_timeout: definition.ready_timeout(),
        is_cluster: definition.cluster.is_some(),
        lock_holder: "a test",
    }
}

impl State {
    fn tick(&mut self) -> u64 {
        self.clock += 1;
        self.clock
    }

    fn is_serving(&self, name: &str) -> bool {
        let process = self.machines[name].process.as_ref();
        process
            .is_some_and(|process| process.polls_until_ready == 0 && !process.is_draining && !process.has_expired_keys)
    }

    fn lacks_journals(&self) -> bool {
        let processes = self.machines.values().filter_map(|machine| machine.process.as_ref());
        self.needs_two_journals && processes.filter(|process| !process.has_expired_keys).count() < 2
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
        if self.machines[name].listener_greeting.is_some() {
            self.violations.push(format!("{name} starts while a listener has its port"));
        }
        let machine = self.machines.get_mut(name).expect("a machine");
        let config = machine.files.get(crate::files::CONFIG).and_then(|file| file.content.parse::<toml::Table>().ok());
        let advertised = config.and_then(|config| Some(config.get("cluster")?.get("advertised")?.as_str()?.to_owned()));
        machine.process = Some(Process {
            version: machine.version.clone().expect("an installed program"),
            started,
            address: advertised,
            polls_until_ready: POLLS_UNTIL_READY,
            is_draining: false,
            has_expired_keys: false,
            may_create: !(machine.files.contains_key(DROP_IN) && machine.files.contains_key(CREATED)),
        });
        machine.has_failed = false;
    }

    /// What the service's drop-in does when the broker has become ready.
    fn note_start(&mut self, name: &str) {
        let written = self.tick();
        let files = &mut self.machine(name).files;
        if files.contains_key(DROP_IN) {
            let permissions = "600 root root".to_owned();
            files.insert(CREATED.to_owned(), StoredFile { content: CREATED_TEXT.to_owned(), permissions, written });
        }
    }

    fn machine(&mut self, name: &str) -> &mut Machine {
        self.machines.get_mut(name).expect("a machine")
    }

    fn status(&self) -> ClusterStatus {
        let serving = self.machines.iter().enumerate().filter_map(|(index, (_, machine))| {
            let process = machine.process.as_ref().filter(|process| process.polls_until_ready == 0)?;
            if matches!(machine.fault, Some(Fault::CannotJoin(_) | Fault::Unregistered)) {
                return None;
            }
            let id = i32::try_from(index).expect("few machines");
            Some(BrokerStatus { id, address: process.address.clone(), draining: process.is_draining })
        });
        let brokers: Vec<_> = serving.collect();
        let controller = brokers.iter().find(|broker| !broker.draining).map(|broker| broker.id);
        let shards = brokers.iter().filter(|broker| !broker.draining);
        let shards = shards.map(|broker| ShardStatus {
            shard: broker.id.unsigned_abs(),
            owner: Some(broker.id),
            oldest_write_ms: self.oldest_write_ms,
            waits_for: self.awaited.clone(),
        });
        ClusterStatus { controller, balanced: self.polls_until_balanced == 0, shards: shards.collect(), brokers }
    }

    /// Machines are reached at their names.
    fn connect(&self, from: &str, to: &str) -> ProbeResult {
        if let Some(result) = self.blocked.get(&(from.to_owned(), to.to_owned())) {
            return result.clone();
        }
        match self.machines.get(to) {
            None => ProbeResult::Failed("no route to host".to_owned()),
            Some(Machine { listener_greeting: None, process: None, .. }) => ProbeResult::Refused,
            Some(machine) => ProbeResult::Connected { greeting: machine.listener_greeting.clone().unwrap_or_default() },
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
            glibc: Some(GlibcVersion::new(2, 36)),
            has_systemd: true,
            package_format: Some(PackageFormat::Deb),
            version: machine.version.clone(),
            free_bytes_by_folder: ["/usr/bin", "/var/cache"].map(|folder| (folder.to_owned(), free)).into(),
            files,
            marks: machine.marks.clone(),
            has_needed_journal: machine.has_needed_journal,
            listening_ports: process
                .and_then(|process| process.address.as_ref())
                .map(|_| PEER_PORT)
                .into_iter()
                .collect(),
            temporary_listener_port: machine.listener_greeting.as_ref().map(|_| PEER_PORT),
            service: ServiceState {
                is_enabled: machine.is_enabled,
                is_active: process.is_some_and(|process| process.polls_until_ready == 0),
                has_process: process.is_some(),
                has_failed: machine.has_failed,
                started: process.map(|process| time(process.started)).unwrap_or_default(),
                runs_replaced_program: process
                    .is_some_and(|process| Some(&process.version) != machine.version.as_ref()),
                status: if process.is_some_and(|process| process.has_expired_keys) { EXPIRED_KEYS } else { "" }
                    .to_owned(),
            },
            config: machine.files.get(crate::files::CONFIG).map(|file| file.content.clone()),
            ..Inspection::default()
        }
    }
}
