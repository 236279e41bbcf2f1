//! Plans the work on one host: compares what its inspection has `found` with the `wanted` files, and with the payload,
//! which is the program or package to install.

use std::collections::{BTreeMap, BTreeSet};

use toml::{Table, Value};

use crate::definition::{DEFAULT_HTTP_PORT, DEFAULT_PEER_PORT, DEFAULT_PORT, split_port};
use crate::files::{self, CONFIG, FILES, HostFile, HostFiles, KEYTAB, METRICS_TOKEN, READ_AT_START};
use crate::inspection::{Inspection, Mark};
use crate::package::PackageFormat;
use crate::payload::{Payload, PayloadKind};
use crate::plan::{Change, HostPlan, HostState};
use crate::{sandbox, schedule};

pub(crate) const PROGRAM: &str = "/usr/bin/lockgate";
const MIB: u64 = 1 << 20;
/// How many digits of its checksum name a build in a plan.
const BUILD_DIGITS: usize = 8;
/// Brokers give up their shards when their clocks differ by more (seconds).
const MAX_CLOCK_DIFFERENCE: u64 = 60;
/// Free space that must remain (bytes): the system needs some for its own logs.
const SPACE_MARGIN: u64 = 16 * MIB;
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
        let mut work = Self::none(state(found));
        if found.service.has_process {
            work.plan.restart = true;
        } else {
            work.start = true;
            work.plan.changes.push(Change::Start);
        }
        work
    }

    fn none(state: HostState) -> Self {
        let plan = HostPlan { state, changes: Vec::new(), restart: false };
        Self { plan, install: false, service_files: Vec::new(), files: Vec::new(), start: false }
    }
}

/// Decides what has to be done on a host. If the host is not ready for that, returns all reasons at once.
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
    let mut work = HostWork::none(state);
    match version_change(payload, found) {
        Ok(Some(change)) => {
            work.install = true;
            work.plan.changes.push(change);
            problems.extend(payload_problems(payload, found));
            if !payload.is_package() {
                work.service_files = service_files(found);
            }
        }
        Ok(None) => {}
        Err(problem) => problems.push(problem),
    }

    if scope == Scope::Everything {
        add_files(&mut work, wanted, payload, found);
        let runs_and_is_enabled = found.service.has_process && found.service.is_enabled;
        if !runs_and_is_enabled {
            work.start = !found.service.has_process;
            work.plan.changes.push(Change::Start);
        }
        problems.extend(port_problems(&wanted.config, found));
        problems.extend(sandbox::problems(&wanted.config, found));
    }

    let changes_startup_files =
        work.files.iter().any(|file| READ_AT_START.contains(&&*file.path) || is_unit(&file.path));
    // An earlier run may have replaced the program or files without restarting the broker.
    let is_outdated = found.service.runs_replaced_program || (scope == Scope::Everything && has_unread_files(found));
    work.plan.restart = found.service.has_process && (work.install || changes_startup_files || is_outdated);

    if problems.is_empty() { Ok(work) } else { Err(problems) }
}

/// Whether files have changed after the broker has read them.
pub(crate) fn has_unread_files(found: &Inspection) -> bool {
    READ_AT_START.iter().any(|path| found.is_unread(path))
}

pub(crate) fn state(found: &Inspection) -> HostState {
    if found.service.has_process {
        HostState::Running
    } else if found.version.is_some() {
        HostState::Stopped
    } else {
        HostState::New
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
    if let Some(built) = payload.architecture
        && built != found.architecture
    {
        let remedy = "set `package` to one for its architecture";
        problems.push(format!("the machine is {}, but the program is for {built}; {remedy}", found.architecture));
    }

    let needed_space = match &payload.kind {
        PayloadKind::Program { glibc } => {
            if let Some((major, minor)) = *glibc
                && found.glibc.is_none_or(|present| present < (major, minor))
            {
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
        let needed = size + SPACE_MARGIN;
        if free < needed {
            problems.push(format!(
                "{folder} has {} MiB of free space, but {} MiB are needed",
                free / MIB,
                needed / MIB
            ));
        }
    }
    problems
}

/// Returns the change if the program or package has to be installed, and an error if it must not be.
fn version_change(payload: &Payload, found: &Inspection) -> Result<Option<Change>, String> {
    let wanted = &payload.version;
    let installed = found.package.as_ref().or(found.version.as_ref());
    if let Some(installed) = installed
        && is_older(wanted, installed)
    {
        return Err(format!(
            "version {installed} is installed, but this is {wanted}; downgrades are not supported, so use {installed} or \
             newer"
        ));
    }

    let with_build = || format!("{wanted} (build {})", &payload.sha256[..BUILD_DIGITS]);
    let to = if payload.is_package() {
        match &found.package {
            None => format!("{wanted} (package)"),
            Some(package) if package != wanted => wanted.clone(),
            Some(_) if is_other_build(payload, found) => with_build(),
            Some(_) => return Ok(None),
        }
    } else {
        match &found.package {
            Some(package) if package == wanted => return Ok(None),
            Some(package) => {
                return Err(format!(
                    "a package installed version {package}; to change it to {wanted}, set `package` to the .deb or .rpm of that version"
                ));
            }
            None if !is_other_build(payload, found) => return Ok(None),
            None if found.version.as_ref() == Some(wanted) => with_build(),
            None => wanted.clone(),
        }
    };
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

/// Whether `wanted` is an older version. Forms other than Semantic Versioning are left to the package manager.
pub fn is_older(wanted: &str, installed: &str) -> bool {
    match (semver::Version::parse(wanted), semver::Version::parse(installed)) {
        (Ok(wanted), Ok(installed)) => wanted < installed,
        _ => false,
    }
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
        let changes = file_changes(file, &wanted.config, found);
        if !changes.is_empty() {
            add(file, changes);
        }
    }

    // Files in the fleet's own folder that the definition no longer names are removed.
    for path in found.files.keys().filter(|path| path.starts_with(FILES)) {
        if !wanted.files.iter().any(|file| file.path == *path) {
            add(&HostFile::secret(path.clone(), None), vec![Change::File { path: path.clone() }]);
        }
    }

    // Service files come with an installation or a package. Otherwise, those that differ are written here.
    if work.install || payload.is_package() || found.package.is_some() {
        return;
    }
    for file in service_files(found) {
        if !has_content(&file, found) {
            work.plan.changes.push(Change::File { path: file.path.to_string() });
            work.files.push(file);
        }
    }
}

/// The changes that writing or removing a file makes. There are none if it is already as it has to be.
fn file_changes(file: &HostFile, config: &Table, found: &Inspection) -> Vec<Change> {
    let is_current = if file.path == CONFIG {
        match setting_changes(config, found.config.as_deref()) {
            Some(changes) if changes.is_empty() => true,
            // The plan lists the changed settings instead of the file.
            Some(changes) => return changes,
            None => false,
        }
    } else {
        // Writing the timer also starts it.
        let is_stopped = file.path == schedule::TIMER && found.has_stopped_timer;
        has_content(file, found) && !is_stopped
    };

    let present = found.files.get(&*file.path);
    let has_permissions = present.is_none_or(|present| present.permissions == file.permissions);
    if is_current && has_permissions { Vec::new() } else { vec![Change::File { path: file.path.to_string() }] }
}

/// Whether the host has the file with this content, or lacks a file that must not exist.
fn has_content(file: &HostFile, found: &Inspection) -> bool {
    found.files.get(&*file.path).map(|present| &present.sha256) == file.sha256().as_ref()
}

fn service_files(found: &Inspection) -> Vec<HostFile> {
    let mut wanted = files::SERVICE_FILES.to_vec();
    if found.package_format == Some(PackageFormat::Deb) {
        wanted.push(files::NEEDRESTART);
    }
    wanted.into_iter().map(|(path, content)| HostFile::public(path, content)).collect()
}

/// Compares two configurations. Returns `None` if the present one is missing or cannot be read.
fn setting_changes(wanted: &Table, present: Option<&str>) -> Option<Vec<Change>> {
    let present: Table = present?.parse().ok()?;
    let wanted = single_settings(wanted);
    let present = single_settings(&present);
    let names: BTreeSet<_> = wanted.keys().chain(present.keys()).collect();

    let mut changes = Vec::new();
    for name in names {
        let from = present.get(name).copied();
        let to = wanted.get(name).copied();
        if from != to {
            changes.push(Change::Setting {
                name: name.clone(),
                from: from.map(files::value_text),
                to: to.map(files::value_text),
            });
        }
    }
    Some(changes)
}

/// Settings by name, with those of each listener on their own: `listeners.0.bind`.
pub(crate) fn single_settings(config: &Table) -> BTreeMap<String, &Value> {
    let mut settings = BTreeMap::new();
    for (name, value) in files::flatten(config) {
        let Some(sections) = list_of_sections(value) else {
            settings.insert(name, value);
            continue;
        };
        for (index, section) in sections.into_iter().enumerate() {
            for (key, value) in files::flatten(section) {
                settings.insert(format!("{name}.{index}.{key}"), value);
            }
        }
    }
    settings
}

/// The items of a list that has only sections, and at least one.
fn list_of_sections(value: &Value) -> Option<Vec<&Table>> {
    let items = value.as_array()?;
    if items.is_empty() {
        return None;
    }
    items.iter().map(Value::as_table).collect()
}

/// The ports that a broker with this configuration listens on, each with the name of its setting.
pub(crate) fn ports(config: &Table) -> Vec<(String, u16)> {
    let mut ports = Vec::new();
    let http = config.get("http");
    if http.and_then(|http| http.get("enabled")) != Some(&Value::Boolean(false)) {
        ports.push(("http.bind".to_owned(), http.and_then(bound_port).unwrap_or(DEFAULT_HTTP_PORT)));
    }
    if let Some(cluster) = config.get("cluster")
        && cluster.get("url").is_some()
    {
        ports.push(("cluster.bind".to_owned(), bound_port(cluster).unwrap_or(DEFAULT_PEER_PORT)));
    }
    if let Some(registry) = config.get("schema_registry")
        && registry.get("enabled") == Some(&Value::Boolean(true))
        && let Some(port) = bound_port(registry)
    {
        ports.push(("schema_registry.bind".to_owned(), port));
    }

    match config.get("listeners").and_then(Value::as_array) {
        None => ports.push(("listeners.0.bind".to_owned(), DEFAULT_PORT)),
        Some(listeners) => {
            for (index, listener) in listeners.iter().enumerate() {
                if let Some(port) = bound_port(listener) {
                    ports.push((format!("listeners.{index}.bind"), port));
                }
            }
        }
    }
    ports
}

/// The port in the setting `bind` of a section.
fn bound_port(section: &Value) -> Option<u16> {
    let (_, port) = split_port(section.get("bind")?.as_str()?)?;
    Some(port)
}

/// Reports the wanted ports that another program uses. A running broker uses those of its present configuration.
fn port_problems(wanted: &Table, found: &Inspection) -> Vec<String> {
    let mut broker_ports = BTreeSet::new();
    if found.service.has_process
        && let Some(config) = found.parsed_config()
    {
        broker_ports.extend(ports(&config).into_iter().map(|(_, port)| port));
    }

    let mut problems = Vec::new();
    for (setting, port) in ports(wanted) {
        if found.listening.contains(&port) && !broker_ports.contains(&port) {
            problems.push(format!(
                "port {port} ({setting}) is already in use; find the program with: ss -ltnp sport = :{port}"
            ));
        }
    }
    problems
}

/// Paths whose state an inspection has to report.
pub(crate) fn inspected_files() -> Vec<&'static str> {
    let service = files::SERVICE_FILES.into_iter().chain([files::NEEDRESTART]).map(|(path, _)| path);
    service.chain(READ_AT_START).chain(schedule::PATHS).chain([METRICS_TOKEN, KEYTAB, PROGRAM]).collect()
}

/// Whether an interrupted run has drained the broker, and this run will not restart it. The broker then has to be resumed.
pub(crate) fn is_left_drained(work: &HostWork, found: &Inspection) -> bool {
    found.marks.contains(&Mark::Drain) && found.service.has_process && !work.plan.restart
}

#[cfg(test)]
mod tests;
