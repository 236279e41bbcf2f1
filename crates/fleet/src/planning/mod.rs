//! Compares a host with what it has to be.

use std::collections::{BTreeMap, BTreeSet};

use toml::{Table, Value};

use crate::files::{self, CONFIG, FILES, HostFile, HostFiles, KEYTAB, METRICS_TOKEN, READ_AT_START};
use crate::inspection::{Inspection, Mark};
use crate::package::PackageFormat;
use crate::payload::{Payload, PayloadKind};
use crate::plan::{Change, HostPlan, HostState};
use crate::{sandbox, schedule};

/// Brokers give up their shards when their clocks differ by more (seconds).
const MAX_CLOCK_DIFFERENCE: u64 = 60;
/// Free space that must remain (bytes): the system needs some for its own logs.
const SPACE_MARGIN: u64 = 16 << 20;
/// How many times larger a package is when it is installed.
const UNPACKED_FACTOR: u64 = 4;

/// What an operation is allowed to change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    Everything,
    /// Only the program, on hosts that already have one.
    Version,
}

/// What has to be done on a host.
#[derive(Clone, Debug)]
pub(crate) struct HostWork {
    pub plan: HostPlan,
    pub install: bool,
    /// Files that come with the program if there is no package.
    pub service_files: Vec<HostFile>,
    /// Files to write or to remove.
    pub files: Vec<HostFile>,
    /// Whether a service has to be started that has no process.
    pub start: bool,
}

impl HostWork {
    /// Restarts the broker, or starts it if it is stopped.
    pub(crate) fn restart(found: &Inspection) -> Self {
        let has_process = found.service.has_process;
        let mut work = Self { start: !has_process, ..Self::none(state(found)) };
        work.plan.restart = has_process;
        work.plan.changes.extend((!has_process).then_some(Change::Start));
        work
    }

    fn none(state: HostState) -> Self {
        let plan = HostPlan { state, changes: Vec::new(), restart: false };
        Self { plan, install: false, service_files: Vec::new(), files: Vec::new(), start: false }
    }
}

/// Returns all reasons at once if the host is not ready for the work.
pub(crate) fn plan_host(
    wanted: &HostFiles,
    payload: &Payload,
    found: &Inspection,
    scope: Scope,
) -> Result<HostWork, Vec<String>> {
    let state = state(found);
    if scope == Scope::Version && state == HostState::New {
        return Ok(HostWork::none(state));
    }
    let mut problems = system_problems(found);
    let version = version_change(payload, found).unwrap_or_else(|problem| {
        problems.push(problem);
        None
    });
    let mut work = HostWork { install: version.is_some(), ..HostWork::none(state) };
    work.plan.changes.extend(version);
    if work.install {
        problems.extend(payload_problems(payload, found));
        if !payload.is_package() {
            work.service_files = service_files(found);
        }
    }
    if scope == Scope::Everything {
        add_files(&mut work, wanted, payload, found);
        if state == HostState::New || !found.service.has_process || !found.service.is_enabled {
            work.start = !found.service.has_process;
            work.plan.changes.push(Change::Start);
        }
        problems.extend(port_problems(&wanted.config, found));
        problems.extend(sandbox::problems(&wanted.config, found));
    }
    let rereads = work.files.iter().any(|file| READ_AT_START.contains(&&*file.path) || is_unit(&file.path));
    let is_outdated = found.service.runs_replaced_program || (scope == Scope::Everything && has_unread_files(found));
    work.plan.restart = found.service.has_process && (work.install || rereads || is_outdated);
    if problems.is_empty() { Ok(work) } else { Err(problems) }
}

/// Whether files have changed after the broker has read them.
pub(crate) fn has_unread_files(found: &Inspection) -> bool {
    READ_AT_START.iter().any(|path| found.is_unread(path))
}

pub(crate) fn state(found: &Inspection) -> HostState {
    match (found.service.has_process, found.version.is_some()) {
        (true, _) => HostState::Running,
        (false, true) => HostState::Stopped,
        (false, false) => HostState::New,
    }
}

fn is_unit(path: &str) -> bool {
    path.ends_with("/lockgate.service")
}

fn system_problems(found: &Inspection) -> Vec<String> {
    let mut problems = Vec::new();
    if !["x86_64", "aarch64"].contains(&found.architecture.as_str()) {
        problems.push(format!("the machine is {}; brokers run on x86_64 and aarch64", found.architecture));
    }
    if !found.has_systemd {
        problems.push("the machine does not run systemd, which starts and supervises the broker".to_owned());
    }
    let difference = found.clock_ahead.unsigned_abs();
    if difference > MAX_CLOCK_DIFFERENCE {
        let direction = if found.clock_ahead > 0 { "ahead of" } else { "behind" };
        problems.push(format!(
            "the clock is {difference} s {direction} this machine's; enable time synchronisation: timedatectl set-ntp true"
        ));
    }
    problems
}

fn payload_problems(payload: &Payload, found: &Inspection) -> Vec<String> {
    let mut problems = Vec::new();
    if payload.architecture.is_some_and(|built| built != found.architecture) {
        let built = payload.architecture.unwrap_or_default();
        let remedy = "set `package` to one for its architecture";
        problems.push(format!("the machine is {}, but the program is for {built}; {remedy}", found.architecture));
    }
    let needed_space = match &payload.kind {
        PayloadKind::Program { glibc } => {
            if let Some((major, minor)) = glibc.filter(|needed| found.glibc < Some(*needed)) {
                let present = found.glibc.map_or("none".to_owned(), |(major, minor)| format!("{major}.{minor}"));
                problems.push(format!("the program needs glibc {major}.{minor}, but the machine has {present}"));
            }
            vec![("/usr/bin", payload.size)]
        }
        PayloadKind::Package { format, name } => {
            if found.package_format != Some(*format) {
                let wanted = if found.package_format == Some(PackageFormat::Deb) { "a .deb" } else { "an .rpm" };
                problems.push(format!("{name} does not match the machine's distribution, which needs {wanted}"));
            }
            vec![("/var/cache", payload.size), ("/usr/bin", payload.size * UNPACKED_FACTOR)]
        }
    };
    for (folder, size) in needed_space {
        let free = found.free.get(folder).copied().unwrap_or_default();
        if free < size + SPACE_MARGIN {
            let [needed, free] = [size + SPACE_MARGIN, free].map(|bytes| bytes >> 20);
            problems.push(format!("{folder} has {free} MiB of free space, but {needed} MiB are needed"));
        }
    }
    problems
}

/// Whether the program or package has to be installed.
fn version_change(payload: &Payload, found: &Inspection) -> Result<Option<Change>, String> {
    let wanted = &payload.version;
    let installed = found.package.as_ref().or(found.version.as_ref());
    if let Some(installed) = installed.filter(|installed| is_older(wanted, installed)) {
        return Err(format!(
            "version {installed} is installed, but this is {wanted}; downgrades are not supported, so use {installed} or \
             newer"
        ));
    }
    let mut to = wanted.clone();
    match (&found.package, payload.is_package()) {
        (Some(package), true) if package == wanted && is_other_build(payload, found) => {
            to.push_str(&format!(" (build {})", &payload.sha256[..8]));
        }
        (Some(package), _) if package == wanted => return Ok(None),
        (Some(package), false) => {
            return Err(format!(
                "a package installed version {package}; to change it to {wanted}, set `package` to the .deb or .rpm of that version"
            ));
        }
        (Some(_), true) => {}
        (None, true) => to.push_str(" (package)"),
        (None, false) => {
            let program = found.files.get(PROGRAM).map(|file| file.sha256.as_str());
            if program == Some(&payload.sha256) {
                return Ok(None);
            }
            if found.version.as_ref() == Some(wanted) {
                to.push_str(&format!(" (build {})", &payload.sha256[..8]));
            }
        }
    }
    Ok(Some(Change::Version { from: installed.cloned(), to }))
}

fn is_other_build(payload: &Payload, found: &Inspection) -> bool {
    let installed = found.files.get(PROGRAM).map(|file| file.sha256.as_str());
    payload.program_sha256().is_some_and(|wanted| installed != Some(wanted))
}

/// Whether the host keeps another program than the payload, because only a package can replace a package.
pub(crate) fn keeps_other_build(payload: &Payload, found: &Inspection) -> bool {
    !payload.is_package() && found.package.is_some() && is_other_build(payload, found)
}

pub(crate) const PROGRAM: &str = "/usr/bin/lockgate";

/// Other forms than those of Semantic Versioning are left to the package manager.
pub fn is_older(wanted: &str, installed: &str) -> bool {
    let versions = (semver::Version::parse(wanted), semver::Version::parse(installed));
    matches!(versions, (Ok(wanted), Ok(installed)) if wanted < installed)
}

fn add_files(work: &mut HostWork, wanted: &HostFiles, payload: &Payload, found: &Inspection) {
    let is_new = work.plan.state == HostState::New;
    let mut add = |file: &HostFile, changes: Vec<Change>| {
        work.files.push(file.clone());
        // For a new host, the plan shows only the version.
        if !is_new {
            work.plan.changes.extend(changes);
        }
    };
    for file in &wanted.files {
        let present = found.files.get(&*file.path);
        let has_permissions = present.is_none_or(|present| present.permissions == file.permissions);
        let change = Change::File { path: file.path.to_string() };
        // Writing the timer also starts it.
        let is_stopped = file.path == schedule::TIMER && found.has_stopped_timer;
        if file.path == CONFIG {
            let settings = setting_changes(&wanted.config, found.config.as_deref());
            match settings {
                Some(settings) if settings.is_empty() && has_permissions => {}
                Some(settings) if !settings.is_empty() => add(file, settings),
                _ => add(file, vec![change]),
            }
        } else if present.map(|present| &present.sha256) != file.sha256().as_ref() || !has_permissions || is_stopped {
            add(file, vec![change]);
        }
    }
    for path in found.files.keys().filter(|path| path.starts_with(FILES)) {
        if !wanted.files.iter().any(|file| file.path == *path) {
            add(&HostFile::secret(path.clone(), None), vec![Change::File { path: path.clone() }]);
        }
    }
    if work.install || payload.is_package() || found.package.is_some() {
        return;
    }
    for file in service_files(found) {
        if found.files.get(&*file.path).map(|present| &present.sha256) != file.sha256().as_ref() {
            work.plan.changes.push(Change::File { path: file.path.to_string() });
            work.files.push(file);
        }
    }
}

fn service_files(found: &Inspection) -> Vec<HostFile> {
    let needrestart = (found.package_format == Some(PackageFormat::Deb)).then_some(files::NEEDRESTART);
    let files = files::SERVICE_FILES.into_iter().chain(needrestart);
    files.map(|(path, content)| HostFile::public(path, content)).collect()
}

/// `None` if the present configuration is missing or cannot be read.
fn setting_changes(wanted: &Table, present: Option<&str>) -> Option<Vec<Change>> {
    let present: Table = present?.parse().ok()?;
    let wanted = single_settings(wanted);
    let present = single_settings(&present);
    let names: BTreeSet<_> = wanted.keys().chain(present.keys()).collect();
    let text = |settings: &BTreeMap<String, &Value>, name| settings.get(name).map(|value| files::value_text(value));
    let changes = names
        .into_iter()
        .filter(|name| wanted.get(*name) != present.get(*name))
        .map(|name| Change::Setting { name: name.clone(), from: text(&present, name), to: text(&wanted, name) });
    Some(changes.collect())
}

/// Settings by name, with those of each listener on their own: `listeners.0.bind`.
pub(crate) fn single_settings(config: &Table) -> BTreeMap<String, &Value> {
    let mut settings = BTreeMap::new();
    for (name, value) in files::flatten(config) {
        match value.as_array().map(|items| items.iter().map(Value::as_table).collect::<Option<Vec<_>>>()) {
            Some(Some(sections)) if !sections.is_empty() => {
                for (index, section) in sections.into_iter().enumerate() {
                    let inner = files::flatten(section).into_iter();
                    settings.extend(inner.map(|(key, value)| (format!("{name}.{index}.{key}"), value)));
                }
            }
            _ => drop(settings.insert(name, value)),
        }
    }
    settings
}

/// Ports by setting, of all listeners that the configuration has.
pub(crate) fn ports(config: &Table) -> Vec<(String, u16)> {
    let port = |value: Option<&Value>| value?.as_str()?.rsplit_once(':')?.1.parse::<u16>().ok();
    let section = |name: &str| config.get(name).and_then(Value::as_table);
    let mut ports = Vec::new();
    let http = section("http");
    if http.and_then(|http| http.get("enabled")) != Some(&Value::Boolean(false)) {
        ports.push(("http.bind".to_owned(), port(http.and_then(|http| http.get("bind"))).unwrap_or(9644)));
    }
    if let Some(cluster) = section("cluster").filter(|cluster| cluster.contains_key("url")) {
        ports.push(("cluster.bind".to_owned(), port(cluster.get("bind")).unwrap_or(9094)));
    }
    let is_enabled = |registry: &&Table| registry.get("enabled") == Some(&Value::Boolean(true));
    let registry = section("schema_registry").filter(is_enabled).and_then(|registry| port(registry.get("bind")));
    ports.extend(registry.map(|port| ("schema_registry.bind".to_owned(), port)));
    match config.get("listeners").and_then(Value::as_array) {
        None => ports.push(("listeners.0.bind".to_owned(), 9093)),
        Some(listeners) => {
            let bound = listeners.iter().enumerate();
            ports.extend(bound.filter_map(|(index, listener)| {
                Some((format!("listeners.{index}.bind"), port(listener.get("bind"))?))
            }));
        }
    }
    ports
}

/// Ports that another program uses. A running broker uses those of its present configuration.
fn port_problems(wanted: &Table, found: &Inspection) -> Vec<String> {
    let present = found.parsed_config().filter(|_| found.service.has_process);
    let own: BTreeSet<u16> = present.map(|config| ports(&config)).into_iter().flatten().map(|(_, port)| port).collect();
    let taken = ports(wanted).into_iter().filter(|(_, port)| found.listening.contains(port) && !own.contains(port));
    let sentence = |(setting, port)| {
        format!("port {port} ({setting}) is already in use; find the program with: ss -ltnp sport = :{port}")
    };
    taken.map(sentence).collect()
}

/// Paths whose state an inspection has to report.
pub(crate) fn inspected_files() -> Vec<&'static str> {
    let service = files::SERVICE_FILES.into_iter().chain([files::NEEDRESTART]).map(|(path, _)| path);
    service.chain(READ_AT_START).chain(schedule::PATHS).chain([METRICS_TOKEN, KEYTAB, PROGRAM]).collect()
}

/// Whether an interrupted run has drained the broker and does not need it to be restarted any more.
pub(crate) fn is_left_drained(work: &HostWork, found: &Inspection) -> bool {
    found.marks.contains(&Mark::Drain) && found.service.has_process && !work.plan.restart
}

#[cfg(test)]
mod tests;
