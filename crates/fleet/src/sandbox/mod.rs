//! Settings that a broker cannot use under the restrictions of `lockgate.service`. The check of the configuration runs as root, and
//! does not notice them.

use std::path::Path;

use toml::Table;

use crate::definition::DEFAULT_DATA;
use crate::files;
use crate::inspection::Inspection;
use crate::planning::{ports, single_settings};

/// Folders that the service does not see, with the setting of the unit that hides them.
const HIDDEN: [(&str, &str); 6] = [
    ("/home", "ProtectHome"),
    ("/root", "ProtectHome"),
    ("/run/user", "ProtectHome"),
    ("/tmp", "PrivateTmp"),
    ("/var/tmp", "PrivateTmp"),
    ("/dev", "PrivateDevices"),
];

/// Reports the settings that the service cannot use. A setting that the running broker already uses is no problem, nor
/// is one that a drop-in of the unit may allow.
pub(crate) fn problems(wanted: &Table, found: &Inspection) -> Vec<String> {
    if found.sandbox.has_own_unit {
        return Vec::new();
    }

    let running_config = if found.service.is_active { found.parsed_config().unwrap_or_default() } else { Table::new() };
    let running_settings = single_settings(&running_config);
    let mut changed_settings = single_settings(wanted);
    changed_settings.retain(|name, value| running_settings.get(name) != Some(&*value));

    let mut problems = Vec::new();
    for (name, value) in &changed_settings {
        if let Some(text) = value.as_str()
            && let Some(problem) = path_problem(name, text, found)
        {
            problems.push(problem);
        }
    }

    let first = found.sandbox.first_unprivileged_port;
    for (name, port) in ports(wanted) {
        let is_allowed = port == 0 || port >= first || found.sandbox.overrides_any(&["AmbientCapabilities", "User"]);
        if is_allowed || !changed_settings.contains_key(&name) {
            continue;
        }
        problems.push(format!(
            "port {port} ({name}) is privileged, and the broker does not run as root; use a port from {first}, or set \
             net.ipv4.ip_unprivileged_port_start={port} in /etc/sysctl.d on the host"
        ));
    }
    problems
}

fn path_problem(name: &str, text: &str, found: &Inspection) -> Option<String> {
    match name {
        "data" => data_problem(text, found),
        "cluster.url" => cluster_folder_problem(text, found),
        _ if name.ends_with("_file") => {
            hidden_problem(name, text, found).map(|problem| format!("{problem}; move it to /etc/lockgate/secrets"))
        }
        _ => None,
    }
}

fn hidden_problem(setting: &str, path: &str, found: &Inspection) -> Option<String> {
    let (folder, cause) = HIDDEN.iter().find(|(folder, _)| Path::new(path).starts_with(folder))?;
    if found.sandbox.overrides_any(&[cause, "BindPaths", "BindReadOnlyPaths"]) {
        return None;
    }
    Some(format!("{setting}: {path} is below {folder}, which systemd hides from the broker ({cause})"))
}

fn data_problem(data: &str, found: &Inspection) -> Option<String> {
    let real_data = found.sandbox.real_data.as_deref().unwrap_or(data);
    if let Some(problem) = hidden_problem("data", data, found).or_else(|| hidden_problem("data", real_data, found)) {
        return Some(format!("{problem}; use a folder such as {DEFAULT_DATA} or /srv/lockgate"));
    }

    // Where a broker has been installed, an access control list may admit its user.
    if found.version.is_some() || found.sandbox.overrides_any(&["User", "Group", "SupplementaryGroups"]) {
        return None;
    }
    let closed = found.sandbox.closed_folder.as_ref()?;
    Some(format!("data: the broker's user may not enter {closed}; use another folder, or run: chmod o+x {closed}"))
}

fn cluster_folder_problem(url: &str, found: &Inspection) -> Option<String> {
    let folder = url.strip_prefix("file://")?;
    let is_writable = Path::new(folder).starts_with(DEFAULT_DATA)
        || found.sandbox.overrides_any(&["ReadWritePaths", "ProtectSystem", "StateDirectory", "BindPaths"]);
    if is_writable {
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
