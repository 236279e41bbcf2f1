//! Plans the work on one host, without changing anything.
//!
//! [`plan_host`] compares the host's inspection with the wanted files and the payload. It decides in this order:
//!
//! 1. whether the payload has to be installed, and whether the host can run it;
//! 2. which files have to be written or removed;
//! 3. whether the broker has to be started or restarted.

use std::collections::{BTreeMap, BTreeSet};

use toml::{Table, Value};

use crate::creation::{self, Creation};
use crate::definition::{DEFAULT_HTTP_PORT, DEFAULT_PEER_PORT, DEFAULT_PORT, split_port};
use crate::files::{self, CONFIG, FILES, HostFile, HostFiles, KEYTAB, METRICS_TOKEN, READ_AT_START};
use crate::inspection::{Inspection, Mark};
use crate::package::PackageFormat;
use crate::payload::{Payload, PayloadKind};
use crate::plan::{Change, HostPlan, HostState};
use crate::{sandbox, schedule};

pub(crate) const PROGRAM: &str = "/usr/bin/lockgate";
const MIB: u64 = 1 << 20;
const BUILD_CHECKSUM_DIGITS: usize = 8;
/// The largest accepted difference between clocks (seconds). With a larger one, brokers give up their shards.
const MAX_CLOCK_DIFFERENCE: u64 = 60;
/// Free space that must remain (bytes): the system needs some for its own logs.
const SPACE_MARGIN: u64 = 16 * MIB;
/// How many times larger a package is when it is installed.
const UNPACKED_FACTOR: u64 = 4;

/// What an operation is allowed to change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    Everything,
    /// Only the program, and the files that keep its broker from starting empty, on hosts that already have one.
    Version,
}

/// The work to do on one host.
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
    /// The work of restarting the broker, or of starting it if it is stopped.
    pub(crate) fn restart(inspection: &Inspection) -> Self {
        let mut work = Self::without_changes(state(inspection));
        if inspection.service.has_process {
            work.plan.restart = true;
        } else {
            work.start = true;
            work.plan.changes.push(Change::Start);
        }
        work
    }

    /// Adds a file to write or remove, and lists its changes in the plan. The plan of a new host lists no such changes.
    fn add_file(&mut self, file: HostFile, changes: Vec<Change>) {
        self.files.push(file);
        if self.plan.state != HostState::New {
            self.plan.changes.extend(changes);
        }
    }

    fn without_changes(state: HostState) -> Self {
        let plan = HostPlan { state, changes: Vec::new(), restart: false };
        Self { plan, install: false, service_files: Vec::new(), files: Vec::new(), start: false }
    }
}

/// Decides what has to be done on a host. If the host is not ready for that, returns all reasons at once.
/// `data_has_existed` says whether this broker, or another one of its cluster, has run.
pub(crate) fn plan_host(
    wanted: &HostFiles,
    payload: &Payload,
    inspection: &Inspection,
    scope: Scope,
    data_has_existed: bool,
) -> Result<HostWork, Vec<String>> {
    let state = state(inspection);
    if scope == Scope::Version && state == HostState::New {
        return Ok(HostWork::without_changes(state));
    }

    let mut problems = system_problems(inspection);
    let mut work = HostWork::without_changes(state);
    match version_change(payload, inspection) {
        Ok(Some(change)) => {
            work.install = true;
            work.plan.changes.push(change);
            problems.extend(payload_problems(payload, inspection));
            if !payload.is_package() {
                work.service_files = service_files(inspection);
            }
        }
        Ok(None) => {}
        Err(problem) => problems.push(problem),
    }

    if scope == Scope::Everything {
        // These come before the config, so that a first start that is interrupted between the two still counts as the first.
        add_changed_files(&mut work, &wanted.creation.files(inspection, data_has_existed), wanted, inspection);
        add_files(&mut work, wanted, inspection);
        // An installation writes the service files itself, and a package owns them.
        let are_service_files_provided = work.install || payload.is_package() || inspection.package.is_some();
        if !are_service_files_provided {
            add_service_file_repairs(&mut work, inspection);
        }
        add_start(&mut work, inspection);

        problems.extend(port_problems(&wanted.config, inspection));
        // The service's systemd unit restricts the folders and ports that a config can use.
        problems.extend(sandbox::problems(&wanted.config, inspection));
    } else if creation::has_run(inspection) {
        add_changed_files(&mut work, &Creation::Never.files(inspection, data_has_existed), wanted, inspection);
    }

    work.plan.restart = needs_restart(&work, inspection, scope);
    if problems.is_empty() { Ok(work) } else { Err(problems) }
}

fn add_start(work: &mut HostWork, inspection: &Inspection) {
    if !inspection.service.has_process {
        work.start = true;
        work.plan.changes.push(Change::Start);
    } else if !inspection.service.is_enabled {
        // Starting also enables the service. The broker keeps its process, so `work.start` stays unset.
        work.plan.changes.push(Change::Start);
    }
}

/// Whether a running broker has to be restarted, because of this work or because of an earlier run.
fn needs_restart(work: &HostWork, inspection: &Inspection, scope: Scope) -> bool {
    if !inspection.service.has_process {
        return false;
    }

    let changes_startup_files = work.files.iter().any(takes_effect_at_start);
    // An earlier run may have replaced the program or files without restarting the broker.
    let is_outdated =
        inspection.service.runs_replaced_program || (scope == Scope::Everything && has_unread_files(inspection));
    work.install || changes_startup_files || is_outdated
}

pub(crate) fn has_unread_files(inspection: &Inspection) -> bool {
    READ_AT_START.iter().any(|path| inspection.is_unread(path))
}

pub(crate) fn state(inspection: &Inspection) -> HostState {
    if inspection.service.has_process {
        HostState::Running
    } else if inspection.version.is_some() {
        HostState::Stopped
    } else {
        HostState::New
    }
}

fn takes_effect_at_start(file: &HostFile) -> bool {
    let permits_creation = file.path == creation::CREATED && file.content.is_none();
    READ_AT_START.contains(&&*file.path) || is_unit(&file.path) || permits_creation
}

fn is_unit(path: &str) -> bool {
    path.ends_with("/lockgate.service")
}

fn system_problems(inspection: &Inspection) -> Vec<String> {
    let mut problems = Vec::new();
    if !["x86_64", "aarch64"].contains(&inspection.architecture.as_str()) {
        problems.push(format!("the machine is {}; brokers run on x86_64 and aarch64", inspection.architecture));
    }
    if !inspection.has_systemd {
        problems.push("the machine does not run systemd, which starts and supervises the broker".to_owned());
    }

    let difference = inspection.clock_ahead_seconds.unsigned_abs();
    if difference > MAX_CLOCK_DIFFERENCE {
        let direction = if inspection.clock_ahead_seconds > 0 { "ahead of" } else { "behind" };
        problems.push(format!(
            "the clock is {difference} s {direction} this machine's; enable time synchronisation: timedatectl set-ntp true"
        ));
    }
    problems
}

fn payload_problems(payload: &Payload, inspection: &Inspection) -> Vec<String> {
    let mut problems = Vec::new();
    if let Some(architecture) = payload.architecture
        && architecture != inspection.architecture
    {
        let remedy = "set `package` to one for its architecture";
        problems.push(format!(
            "the machine is {}, but the program is for {architecture}; {remedy}",
            inspection.architecture
        ));
    }

    match &payload.kind {
        PayloadKind::Program { glibc } => {
            if let Some(needed) = *glibc
                && inspection.glibc.is_none_or(|host_glibc| host_glibc < needed)
            {
                let host_glibc = inspection.glibc.map_or("none".to_owned(), |version| version.to_string());
                problems.push(format!("the program needs glibc {needed}, but the machine has {host_glibc}"));
            }
            check_space(inspection, "/usr/bin", payload.size, &mut problems);
        }
        PayloadKind::Package { format, name } => {
            if inspection.package_format != Some(*format) {
                let wanted = if inspection.package_format == Some(PackageFormat::Deb) { "a .deb" } else { "an .rpm" };
                problems.push(format!("{name} does not match the machine's distribution, which needs {wanted}"));
            }
            check_space(inspection, "/var/cache", payload.size, &mut problems);
            check_space(inspection, "/usr/bin", payload.size * UNPACKED_FACTOR, &mut problems);
        }
    }
    problems
}

fn check_space(inspection: &Inspection, folder: &str, added_bytes: u64, problems: &mut Vec<String>) {
    let free_bytes = inspection.free_bytes.get(folder).copied().unwrap_or_default();
    let needed_bytes = added_bytes + SPACE_MARGIN;
    if free_bytes < needed_bytes {
        problems.push(format!(
            "{folder} has {} MiB of free space, but {} MiB are needed",
            free_bytes / MIB,
            needed_bytes / MIB
        ));
    }
}

/// Returns the change if the payload has to be installed, `None` if the host is up to date, and an error if the payload
/// must not replace the installed version.
fn version_change(payload: &Payload, inspection: &Inspection) -> Result<Option<Change>, String> {
    let wanted = &payload.version;
    let installed = inspection.package.as_ref().or(inspection.version.as_ref());
    if let Some(installed) = installed
        && is_older(wanted, installed)
    {
        return Err(format!(
            "version {installed} is installed, but this is {wanted}; downgrades are not supported, so use {installed} or \
             newer"
        ));
    }

    let new_version = if payload.is_package() {
        package_to_install(payload, inspection)
    } else {
        program_to_install(payload, inspection)?
    };
    Ok(new_version.map(|to| Change::Version { from: installed.cloned(), to }))
}

/// Returns the package's version as the plan shows it, or `None` if the host already has this package.
fn package_to_install(payload: &Payload, inspection: &Inspection) -> Option<String> {
    let version = &payload.version;
    match &inspection.package {
        None => Some(format!("{version} (package)")),
        Some(installed_version) if installed_version != version => Some(version.clone()),
        Some(_) if is_other_build(payload, inspection) => Some(version_with_build(payload)),
        Some(_) => None,
    }
}

/// Returns the program's version as the plan shows it, or `None` if there is nothing to install. A program never
/// replaces a package.
fn program_to_install(payload: &Payload, inspection: &Inspection) -> Result<Option<String>, String> {
    let wanted = &payload.version;
    if let Some(package) = &inspection.package {
        if package == wanted {
            return Ok(None);
        }
        return Err(format!(
            "a package installed version {package}; to change it to {wanted}, set `package` to the .deb or .rpm of that version"
        ));
    }

    if !is_other_build(payload, inspection) {
        return Ok(None);
    }
    let has_same_version = inspection.version.as_ref() == Some(wanted);
    let label = if has_same_version { version_with_build(payload) } else { wanted.clone() };
    Ok(Some(label))
}

/// The version with the start of the checksum, which tells two builds of one version apart.
fn version_with_build(payload: &Payload) -> String {
    format!("{} (build {})", payload.version, &payload.sha256[..BUILD_CHECKSUM_DIGITS])
}

/// Whether the host's program is missing or differs from the payload's. `false` if the payload's checksum is unknown.
fn is_other_build(payload: &Payload, inspection: &Inspection) -> bool {
    let Some(wanted_sha256) = payload.program_sha256() else { return false };
    inspection.files.get(PROGRAM).is_none_or(|file| file.sha256 != wanted_sha256)
}

/// Whether the host keeps another program than the payload, because only a package can replace a package.
pub(crate) fn keeps_other_build(payload: &Payload, inspection: &Inspection) -> bool {
    !payload.is_package() && inspection.package.is_some() && is_other_build(payload, inspection)
}

/// Whether `wanted` is an older version. Forms other than Semantic Versioning are left to the package manager.
pub fn is_older(wanted: &str, installed: &str) -> bool {
    match (semver::Version::parse(wanted), semver::Version::parse(installed)) {
        (Ok(wanted), Ok(installed)) => wanted < installed,
        _ => false,
    }
}

fn add_changed_files(work: &mut HostWork, files: &[HostFile], wanted: &HostFiles, inspection: &Inspection) {
    for file in files {
        let changes = file_changes(file, &wanted.config, inspection);
        if !changes.is_empty() {
            work.add_file(file.clone(), changes);
        }
    }
}

fn add_files(work: &mut HostWork, wanted: &HostFiles, inspection: &Inspection) {
    add_changed_files(work, &wanted.files, wanted, inspection);

    // Files in the fleet's own folder that the definition no longer names are removed.
    for path in inspection.files.keys().filter(|path| path.starts_with(FILES)) {
        if !wanted.files.iter().any(|file| file.path == *path) {
            work.add_file(HostFile::absent(path.clone()), vec![Change::File { path: path.clone() }]);
        }
    }
}

/// Adds the service files that are missing or altered to `work`. The plan lists them whatever the host's state is.
fn add_service_file_repairs(work: &mut HostWork, inspection: &Inspection) {
    for file in service_files(inspection) {
        if !has_content(&file, inspection) {
            work.plan.changes.push(Change::File { path: file.path.to_string() });
            work.files.push(file);
        }
    }
}

/// The changes that writing or removing a file makes. There are none if it is already as it has to be.
fn file_changes(file: &HostFile, config: &Table, inspection: &Inspection) -> Vec<Change> {
    if file.path == CONFIG {
        return config_changes(file, config, inspection);
    }

    // The systemd timer of the scheduled backup counts as changed if it is stopped, because writing its file starts it.
    let is_stopped_timer = file.path == schedule::TIMER && inspection.has_stopped_timer;
    let is_current = has_content(file, inspection) && has_permissions(file, inspection) && !is_stopped_timer;
    if is_current { Vec::new() } else { vec![Change::File { path: file.path.to_string() }] }
}

/// The changes to `lockgate.toml`: the settings that differ, or the file as a whole if it is missing, is invalid, or
/// differs only in its permissions.
fn config_changes(file: &HostFile, config: &Table, inspection: &Inspection) -> Vec<Change> {
    let whole_file = Change::File { path: file.path.to_string() };
    let Some(current_config) = inspection.parsed_config() else { return vec![whole_file] };

    let changed_settings = setting_changes(config, &current_config);
    let only_permissions_differ = changed_settings.is_empty() && !has_permissions(file, inspection);
    if only_permissions_differ { vec![whole_file] } else { changed_settings }
}

/// Whether the file on the host has the wanted mode, owner and group. Also `true` if the host lacks the file.
fn has_permissions(file: &HostFile, inspection: &Inspection) -> bool {
    inspection.files.get(&*file.path).is_none_or(|state| state.permissions == file.permissions)
}

/// Whether the host has the file with this content, or lacks a file that must not exist.
fn has_content(file: &HostFile, inspection: &Inspection) -> bool {
    let file_on_host = inspection.files.get(&*file.path);
    match file.sha256() {
        Some(wanted_sha256) => file_on_host.is_some_and(|state| state.sha256 == wanted_sha256),
        None => file_on_host.is_none(),
    }
}

fn service_files(inspection: &Inspection) -> Vec<HostFile> {
    let mut wanted = files::SERVICE_FILES.to_vec();
    if inspection.package_format == Some(PackageFormat::Deb) {
        wanted.push(files::NEEDRESTART);
    }
    wanted.into_iter().map(|(path, content)| HostFile::public(path, content)).collect()
}

fn setting_changes(wanted_config: &Table, current_config: &Table) -> Vec<Change> {
    let wanted_settings = single_settings(wanted_config);
    let current_settings = single_settings(current_config);
    let names: BTreeSet<_> = wanted_settings.keys().chain(current_settings.keys()).collect();

    let mut changes = Vec::new();
    for name in names {
        let from = current_settings.get(name).copied();
        let to = wanted_settings.get(name).copied();
        if from != to {
            changes.push(Change::Setting {
                name: name.clone(),
                from: from.map(files::value_text),
                to: to.map(files::value_text),
            });
        }
    }
    changes
}

/// Flattens a config to dotted names. Lists of sections are flattened too, by index: `listeners.0.bind`.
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
    let is_http_disabled = http.and_then(|http| http.get("enabled")) == Some(&Value::Boolean(false));
    if !is_http_disabled {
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

/// Reports the wanted ports that another program uses. The ports in a running broker's current config are its own, and
/// are not reported.
fn port_problems(wanted: &Table, inspection: &Inspection) -> Vec<String> {
    let mut broker_ports = BTreeSet::new();
    if inspection.service.has_process
        && let Some(config) = inspection.parsed_config()
    {
        broker_ports.extend(ports(&config).into_iter().map(|(_, port)| port));
    }

    let mut problems = Vec::new();
    for (setting, port) in ports(wanted) {
        if inspection.listening_ports.contains(&port) && !broker_ports.contains(&port) {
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
    let others = [METRICS_TOKEN, KEYTAB, PROGRAM, creation::CREATED, creation::DROP_IN];
    service.chain(READ_AT_START).chain(schedule::PATHS).chain(others).collect()
}

/// Whether an interrupted run has drained the broker, and this run will not restart it. The broker then has to be resumed.
pub(crate) fn is_left_drained(work: &HostWork, inspection: &Inspection) -> bool {
    inspection.marks.contains(&Mark::Drain) && inspection.service.has_process && !work.plan.restart
}

#[cfg(test)]
mod tests;
