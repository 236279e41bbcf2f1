//! Finds paths and ports in a config that the sandbox of `lockgate.service` forbids. The config check on the host does
//! not notice them, because it runs as root.

use std::path::Path;

use toml::{Table, Value};

use crate::definition::DEFAULT_DATA;
use crate::files;
use crate::inspection::Inspection;
use crate::planning::{ListeningPort, ports, settings_by_dotted_name};

/// A folder that the service does not see.
struct HiddenFolder {
    path: &'static str,
    unit_setting: &'static str,
}

const HIDDEN_FOLDERS: [HiddenFolder; 6] = [
    HiddenFolder { path: "/home", unit_setting: "ProtectHome" },
    HiddenFolder { path: "/root", unit_setting: "ProtectHome" },
    HiddenFolder { path: "/run/user", unit_setting: "ProtectHome" },
    HiddenFolder { path: "/tmp", unit_setting: "PrivateTmp" },
    HiddenFolder { path: "/var/tmp", unit_setting: "PrivateTmp" },
    HiddenFolder { path: "/dev", unit_setting: "PrivateDevices" },
];

/// Reports the settings that the service cannot use. A setting that the running broker already uses is no problem, nor
/// is one that a drop-in of the unit may allow.
pub(crate) fn problems(wanted: &Table, inspection: &Inspection) -> Vec<String> {
    // The restrictions of a custom unit are unknown.
    if inspection.sandbox.has_own_unit {
        return Vec::new();
    }

    let running_config =
        if inspection.service.is_active { inspection.parsed_config().unwrap_or_default() } else { Table::new() };
    let running_settings = settings_by_dotted_name(&running_config);
    let mut changed_settings = settings_by_dotted_name(wanted);
    changed_settings.retain(|name, value| running_settings.get(name) != Some(&*value));

    let mut problems = Vec::new();
    for (name, value) in &changed_settings {
        if let Some(text) = value.as_str()
            && let Some(problem) = path_problem(name, text, wanted, inspection)
        {
            problems.push(problem);
        }
    }

    let min_port = inspection.sandbox.first_unprivileged_port;
    for ListeningPort { setting: name, port } in ports(wanted) {
        // With port 0, the system chooses an unprivileged port.
        let is_unprivileged = port == 0 || port >= min_port;
        let is_allowed = is_unprivileged || inspection.sandbox.overrides_any(&["AmbientCapabilities", "User"]);
        if is_allowed || !changed_settings.contains_key(&name) {
            continue;
        }
        problems.push(format!(
            "port {port} ({name}) is privileged, and the broker does not run as root; use a port from {min_port}, or set \
             net.ipv4.ip_unprivileged_port_start={port} in /etc/sysctl.d on the host"
        ));
    }
    problems
}

fn path_problem(name: &str, text: &str, wanted: &Table, inspection: &Inspection) -> Option<String> {
    match name {
        "data" => data_problem(text, inspection),
        "journal_folder" => journal_problem(text, wanted, inspection),
        "cluster.url" => cluster_folder_problem(text, inspection),
        _ if name.ends_with("_file") => {
            hidden_problem(name, text, inspection).map(|problem| format!("{problem}; move it to /etc/lockgate/secrets"))
        }
        _ => None,
    }
}

fn hidden_problem(setting: &str, path: &str, inspection: &Inspection) -> Option<String> {
    let HiddenFolder { path: folder, unit_setting: cause } =
        HIDDEN_FOLDERS.iter().find(|folder| Path::new(path).starts_with(folder.path))?;
    if inspection.sandbox.overrides_any(&[cause, "BindPaths", "BindReadOnlyPaths"]) {
        return None;
    }
    Some(format!("{setting}: {path} is below {folder}, which systemd hides from the broker ({cause})"))
}

/// Returns a problem if the data folder, or the target of its symbolic link, is hidden from the broker or closed to it.
fn data_problem(data: &str, inspection: &Inspection) -> Option<String> {
    let resolved_data_folder = inspection.sandbox.resolved_data_folder.as_deref().unwrap_or(data);
    if let Some(problem) =
        hidden_problem("data", data, inspection).or_else(|| hidden_problem("data", resolved_data_folder, inspection))
    {
        return Some(format!("{problem}; use a folder such as {DEFAULT_DATA} or /srv/lockgate"));
    }

    // The check below looks only at the modes of the parent folders. Skip it if the broker may have access anyway: an
    // ACL may admit the user of an installed broker, and a drop-in may change the user or the groups.
    let is_installed = inspection.version.is_some();
    if is_installed || inspection.sandbox.overrides_any(&["User", "Group", "SupplementaryGroups"]) {
        return None;
    }
    let folder = inspection.sandbox.closed_folder.as_ref()?;
    Some(format!("data: the broker's user may not enter {folder}; use another folder, or run: chmod o+x {folder}"))
}

/// Whether the unit lets the service write to the folder, or has a drop-in that may allow it.
fn may_be_writable(folder: &str, inspection: &Inspection) -> bool {
    Path::new(folder).starts_with(DEFAULT_DATA)
        || inspection.sandbox.overrides_any(&["ReadWritePaths", "ProtectSystem", "StateDirectory", "BindPaths"])
}

/// Returns a problem if the service may not write to the journal's folder. An empty one means that there is no journal.
fn journal_problem(folder: &str, wanted: &Table, inspection: &Inspection) -> Option<String> {
    let data = wanted.get("data").and_then(Value::as_str).unwrap_or(DEFAULT_DATA);
    if folder.is_empty() || Path::new(folder).starts_with(data) || may_be_writable(folder, inspection) {
        return None;
    }
    Some(format!("journal_folder: the broker may not write to {folder}; set `data` of the fleet instead"))
}

/// Returns a problem if the cluster's URL names a local folder to which the service may not write.
fn cluster_folder_problem(url: &str, inspection: &Inspection) -> Option<String> {
    let folder = url.strip_prefix("file://")?;
    if may_be_writable(folder, inspection) {
        return None;
    }

    Some(format!(
        "cluster: the broker may not write to {folder}; use a folder below {DEFAULT_DATA}, or add ReadWritePaths={folder} \
         to {}",
        files::DATA_DROP_IN
    ))
}

#[cfg(test)]
mod tests;
