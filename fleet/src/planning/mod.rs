//! Plans the work on one host, without changing anything.
//!
//! [`plan_host`] compares the host's inspection with the wanted files and the payload. It decides in this order:
//!
//! 1. whether the payload has to be installed, and whether the host can run it;
//! 2. which files have to be written or removed;
//! 3. whether the broker has to be started or restarted.

mod installation;
mod ports;
mod settings;

use toml::Table;

pub use self::installation::is_older;
pub(crate) use self::installation::keeps_other_build;
use self::installation::{payload_problems, version_change};
use self::ports::port_problems;
pub(crate) use self::ports::{ListeningPort, ports};
use self::settings::setting_changes;
pub(crate) use self::settings::settings_by_dotted_name;
use crate::creation::{self, Creation};
use crate::files::{self, CONFIG, FILES_FOLDER, HostFile, HostFiles, KEYTAB, METRICS_TOKEN, READ_AT_START};
use crate::inspection::{Inspection, Mark};
use crate::package::PackageFormat;
use crate::payload::Payload;
use crate::plan::{Change, HostPlan, HostState};
use crate::{sandbox, schedule};

pub(crate) const PROGRAM: &str = "/usr/bin/lockgate";
/// With a larger difference, brokers give up their shards.
const MAX_CLOCK_DIFFERENCE_SECONDS: u64 = 60;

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
    pub needs_start: bool,
}

impl HostWork {
    /// The work of restarting the broker, or of starting it if it is stopped.
    pub(crate) fn restart(inspection: &Inspection) -> Self {
        let mut work = Self::without_changes(state(inspection));
        if inspection.service.has_process {
            work.plan.restart = true;
        } else {
            work.needs_start = true;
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
        Self { plan, install: false, service_files: Vec::new(), files: Vec::new(), needs_start: false }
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
        let are_service_files_provided = work.install || payload.is_package() || inspection.package_version.is_some();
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
        work.needs_start = true;
        work.plan.changes.push(Change::Start);
    } else if !inspection.service.is_enabled {
        // Starting also enables the service. The broker keeps its process, so `work.needs_start` stays unset.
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
    if difference > MAX_CLOCK_DIFFERENCE_SECONDS {
        let direction = if inspection.clock_ahead_seconds > 0 { "ahead of" } else { "behind" };
        problems.push(format!(
            "the clock is {difference} s {direction} this machine's; enable time synchronisation: timedatectl set-ntp true"
        ));
    }
    problems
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
    for path in inspection.files.keys().filter(|path| path.starts_with(FILES_FOLDER)) {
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
    wanted.into_iter().map(|file| HostFile::public(file.path, file.text)).collect()
}

/// Paths whose state an inspection has to report.
pub(crate) fn inspected_files() -> Vec<&'static str> {
    let service = files::SERVICE_FILES.into_iter().chain([files::NEEDRESTART]).map(|file| file.path);
    let others = [METRICS_TOKEN, KEYTAB, PROGRAM, creation::CREATED, creation::DROP_IN];
    service.chain(READ_AT_START).chain(schedule::PATHS).chain(others).collect()
}

/// Whether an interrupted run has drained the broker, and this run will not restart it. The broker then has to be resumed.
pub(crate) fn is_left_drained(work: &HostWork, inspection: &Inspection) -> bool {
    inspection.marks.contains(&Mark::Drain) && inspection.service.has_process && !work.plan.restart
}

#[cfg(test)]
mod tests;
