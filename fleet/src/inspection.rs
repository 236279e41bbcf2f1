//! The current state of a host, parsed from the report of the script `inspect.sh`.

use std::collections::{BTreeMap, BTreeSet};

use lockgate_common::version::ProgramVersion;

use crate::glibc::GlibcVersion;
use crate::package::PackageFormat;

const LISTENING_STATE_SUFFIX: &str = " 0A";
/// The length of a timestamp with microseconds: `2026-12-24 07:49:46.123456`.
const TIME_LENGTH: usize = 26;

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Inspection {
    pub host_unix_seconds: i64,
    /// It is not part of the report: the caller sets it.
    pub clock_ahead_seconds: i64,
    pub architecture: String,
    /// `None` if the host has no glibc.
    pub glibc: Option<GlibcVersion>,
    pub has_systemd: bool,
    pub package_format: Option<PackageFormat>,
    pub package_version: Option<String>,
    /// Version that the installed program prints.
    pub version: Option<String>,
    pub free_bytes_by_folder: BTreeMap<String, u64>,
    /// By path.
    pub files: BTreeMap<String, FileState>,
    pub marks: BTreeSet<Mark>,
    pub service: ServiceState,
    /// The broker has marked its journal as one that a shard may need. A running member always has.
    pub has_needed_journal: bool,
    /// The timer of the scheduled copy is installed, but stopped or disabled.
    pub has_stopped_timer: bool,
    /// Without `temporary_listener_port`.
    pub listening_ports: BTreeSet<u16>,
    /// A killed run leaves its listener for a while.
    pub temporary_listener_port: Option<u16>,
    pub sandbox: SandboxState,
    /// Text of `/etc/lockgate/lockgate.toml`.
    pub config: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct FileState {
    pub sha256: String,
    /// Mode, owner and group as `stat` prints them: `644 root root`.
    pub permissions: String,
    /// The time of the last change in UTC, in a form that sorts by time.
    pub modified: String,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ServiceState {
    pub is_enabled: bool,
    /// The broker has told systemd that its start is complete.
    pub is_active: bool,
    pub has_process: bool,
    /// The last process has ended with an error, and no other one follows.
    pub has_failed: bool,
    /// The time of the service's start, in the form of [`FileState::modified`]. Empty if systemd reports none.
    pub started: String,
    /// The broker's process runs a program that is no longer there.
    pub runs_replaced_program: bool,
    /// The status text that the broker reports to systemd.
    pub status: String,
}

/// The facts that determine which folders and ports the service can use.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct SandboxState {
    /// A unit in `/etc` replaces the usual one.
    pub has_own_unit: bool,
    /// Names of the settings in drop-ins of the unit.
    pub overrides: BTreeSet<String>,
    pub first_unprivileged_port: u16,
    pub resolved_data_folder: Option<String>,
    /// A parent of the data folder that other users, such as the broker's, may not enter.
    pub closed_folder: Option<String>,
}

impl SandboxState {
    pub(crate) fn overrides_any(&self, settings: &[&str]) -> bool {
        settings.iter().any(|setting| self.overrides.contains(*setting))
    }
}

/// A marker file `/run/lockgate-…`, which lets a run continue an interrupted one. It outlives the connection, but not a reboot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Mark {
    /// This broker is still to be restarted. Shared with the playbook `rolling_restart`.
    Restart,
    /// A rolling restart has finished setting [`Mark::Restart`] on all hosts, so a host without that mark has already
    /// been restarted. Also shared with the playbook.
    Roll,
    /// The fleet's tools have drained this broker in order to restart it.
    Drain,
}

impl Mark {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Restart => "restart",
            Self::Roll => "roll",
            Self::Drain => "drain",
        }
    }

    fn parse(name: &str) -> Option<Self> {
        [Self::Restart, Self::Roll, Self::Drain].into_iter().find(|mark| mark.name() == name)
    }
}

impl Inspection {
    /// Parses the report's `name=value` lines. Everything after the line `config=` is the text of the config.
    pub(crate) fn parse(report: &str) -> Self {
        let mut inspection = Self::default();
        let mut rest = report;
        while let Some((line, after_line)) = rest.split_once('\n') {
            match line.split_once('=') {
                Some(("config", _)) => {
                    inspection.config = Some(after_line.to_owned());
                    break;
                }
                Some((name, value)) => inspection.set(name, value),
                None => {}
            }
            rest = after_line;
        }

        if let Some(port) = inspection.temporary_listener_port {
            inspection.listening_ports.remove(&port);
        }
        inspection
    }

    /// `None` if there is no config, or if it is not valid TOML.
    pub(crate) fn parsed_config(&self) -> Option<toml::Table> {
        self.config.as_ref()?.parse().ok()
    }

    fn set(&mut self, name: &str, value: &str) {
        if let Some(folder) = name.strip_prefix("free.") {
            self.free_bytes_by_folder.insert(folder.to_owned(), value.parse().unwrap_or_default());
            return;
        }

        match name {
            "time" => self.host_unix_seconds = value.parse().unwrap_or_default(),
            "architecture" => self.architecture = value.to_owned(),
            "glibc" => self.glibc = value.strip_prefix("glibc ").and_then(GlibcVersion::parse),
            "systemd" => self.has_systemd = true,
            "packages" => {
                self.package_format = Some(if value == "deb" { PackageFormat::Deb } else { PackageFormat::Rpm });
            }
            "package" => self.package_version = Some(value.to_owned()),
            "version" => self.version = Some(version_number(value).to_owned()),
            "file" => self.add_file(value),
            "mark" => {
                if let Some(mark) = Mark::parse(value) {
                    self.marks.insert(mark);
                }
            }
            "sockets" => self.listening_ports.extend(value.split(',').filter_map(listening_port)),
            "probe" => self.temporary_listener_port = value.strip_prefix("port=").and_then(|port| port.parse().ok()),
            "needed_journal" => self.has_needed_journal = true,
            "stopped_timer" => self.has_stopped_timer = true,
            "own_unit" => self.sandbox.has_own_unit = true,
            "overrides" => self.sandbox.overrides = value.split_whitespace().map(str::to_owned).collect(),
            "first_port" => self.sandbox.first_unprivileged_port = value.parse().unwrap_or_default(),
            "data" => self.sandbox.resolved_data_folder = Some(value.to_owned()),
            "closed" => self.sandbox.closed_folder = Some(value.to_owned()),
            // The value is the path of the executable that the broker's process runs.
            "running" => self.service.runs_replaced_program = value != "/usr/bin/lockgate",
            // The remaining lines are the output of `systemctl show`.
            _ => self.service.set(name, value),
        }
    }

    /// Parses the value of a `file=` line. Its sixth and last field, the modification time, contains spaces.
    fn add_file(&mut self, value: &str) {
        let fields: Vec<_> = value.splitn(6, ' ').collect();
        if let [path, sha256, mode, user, group, modified] = fields[..] {
            let state = FileState {
                sha256: sha256.to_owned(),
                permissions: format!("{mode} {user} {group}"),
                modified: modified.chars().take(TIME_LENGTH).collect(),
            };
            self.files.insert(path.to_owned(), state);
        }
    }

    /// Whether the running broker has not read the current file, because the file was modified after the broker's start.
    pub(crate) fn is_unread(&self, path: &str) -> bool {
        let started = &self.service.started;
        if !self.service.has_process || started.is_empty() {
            return false;
        }
        let Some(file) = self.files.get(path) else { return false };

        // Some releases of systemd print whole seconds only, so the file's time is cut to the same length.
        file.modified.get(..started.len()).is_some_and(|modified| modified > started.as_str())
    }
}

impl ServiceState {
    /// Whether the broker has completed its start, and gives no reason why it is not ready.
    pub(crate) fn is_ready(&self) -> bool {
        self.is_active && matches!(self.status.as_str(), "" | "ready")
    }

    pub(crate) fn set(&mut self, name: &str, value: &str) {
        match name {
            "UnitFileState" => self.is_enabled = value == "enabled",
            "ActiveState" => {
                // A broker that reloads its configuration keeps serving.
                self.is_active = matches!(value, "active" | "reloading");
                self.has_failed = value == "failed";
            }
            "MainPID" => self.has_process = value != "0",
            // The value looks like this: Thu 2026-12-24 07:49:46.123456 UTC
            "ExecMainStartTimestamp" => {
                let time = value.split_once(' ').map_or("", |(_, time)| time.trim_end_matches(" UTC"));
                self.started = time.chars().take(TIME_LENGTH).collect();
            }
            "StatusText" => self.status = value.to_owned(),
            _ => {}
        }
    }
}

/// The version in the output of `lockgate --version`, or the whole output if it has another form.
fn version_number(output: &str) -> &str {
    match ProgramVersion::parse(output) {
        Some(parsed) => parsed.version,
        None => output,
    }
}

/// Parses a socket's port and state, both hexadecimal, such as `2385 0A`. Returns the port if the socket listens.
fn listening_port(socket: &str) -> Option<u16> {
    u16::from_str_radix(socket.strip_suffix(LISTENING_STATE_SUFFIX)?, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const REPORT: &str = "time=1798098586
architecture=x86_64
glibc=glibc 2.36
systemd=yes
free./usr/bin=123456
packages=deb
package=0.1.0
version=lockgate 0.1.0
file=/etc/lockgate/lockgate.toml 0a 644 root root 2026-12-24 07:49:46.123457789 +0000
mark=drain
ActiveState=active
UnitFileState=enabled
MainPID=12
ExecMainStartTimestamp=Thu 2026-12-24 07:49:46.123456 UTC
StatusText=a = b
running=/usr/bin/lockgate (deleted)
sockets=2385 0A,2386 01,  sl  r,
sockets=25AC 0A,2387 0A,
probe=port=9095
config=
# first
data = \"/a\"
";

    #[test]
    fn parse_report_returns_all_values() {
        let found = Inspection::parse(REPORT);
        assert_eq!(found.host_unix_seconds, 1_798_098_586);
        assert_eq!(found.glibc, Some(GlibcVersion::new(2, 36)));
        assert!(found.has_systemd);
        assert_eq!((found.package_version.as_deref(), found.version.as_deref()), (Some("0.1.0"), Some("0.1.0")));
        assert_eq!(found.free_bytes_by_folder["/usr/bin"], 123_456);
        assert_eq!(found.files["/etc/lockgate/lockgate.toml"].permissions, "644 root root");
        assert_eq!(found.marks, BTreeSet::from([Mark::Drain]));
        assert_eq!(found.listening_ports, BTreeSet::from([9093, 9644]));
        assert_eq!(found.temporary_listener_port, Some(9095));
        assert_eq!(found.config.as_deref(), Some("# first\ndata = \"/a\"\n"));
        let service = &found.service;
        assert!(service.is_active && service.is_enabled && service.has_process && service.runs_replaced_program);
        assert_eq!(service.status, "a = b");
    }

    #[test]
    fn is_unread_compares_with_start_of_process() {
        let path = "/etc/lockgate/lockgate.toml";
        let started = |time: &str| Inspection::parse(&REPORT.replace("07:49:46.123456 UTC", time)).is_unread(path);
        assert!(started("07:49:46.123456 UTC"));
        assert!(!started("07:49:46.123457 UTC"));
        assert!(started("07:49:45 UTC"));
        assert!(!started("07:49:46 UTC"));
        assert!(!started("07:49:46.123456 UTC".replace('4', "5").as_str()));
    }
}
