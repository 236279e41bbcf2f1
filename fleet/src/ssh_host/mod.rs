//! Implements [`Host`] over SSH. Each step is a shell script that runs as root, and needs coreutils, util-linux and systemd.
//!
//! All scripts of a host share one connection, which is opened on first use. A script gets its arguments as shell
//! variables (`Script::set`), and the content of files on its standard input, which is `empty()` for most scripts.

mod lock;
mod output;
mod upload;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, UNIX_EPOCH};

use async_trait::async_trait;
use lockgate_ssh::{CommandOutput, SshAddress, SshError, SshSession, SshSettings};
use tokio::io::{AsyncRead, empty};
use tokio::net::lookup_host;
use tokio::sync::Mutex;
use tokio::time::timeout;

use self::output::{
    parse_addresses, parse_log_line, parse_probe, parse_readiness, parse_report_file, script_output, timeout_cause,
};
use self::upload::upload_target;
use crate::archive::ArchiveAction;
use crate::cluster::ClusterStatus;
use crate::definition::DEFAULT_DATA;
use crate::files::HostFile;
use crate::host::{
    Balance, CheckReport, ConfigCheck, Host, HostError, HostLock, HostResult, LogLine, ProbeResult, ProbeTarget,
    ProgressCallback, Readiness, ReportFile,
};
use crate::inspection::{Inspection, Mark};
use crate::payload::Payload;
use crate::shell::Script;
use crate::{planning, schedule};

/// For a script that only reads, and one that writes small files.
const SHORT_TIMEOUT: Duration = Duration::from_secs(60);
/// For a check of the bucket, and of a package whose dependencies have to be looked up.
const CHECK_TIMEOUT: Duration = Duration::from_secs(300);
/// For a transfer over a slow connection, and for a package manager that waits for another one.
const LONG_TIMEOUT: Duration = Duration::from_secs(1800);
/// The broker's unit allows 180 seconds.
const STOP_TIMEOUT: Duration = Duration::from_secs(240);
/// Interval of checks in `readiness.sh`.
const READINESS_INTERVAL: Duration = Duration::from_millis(200);
/// For one connection to another host, with its greeting.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
const TEMPORARY_LISTENER_LIFETIME: Duration = Duration::from_secs(120);
/// Folder for files that are checked before they are written.
const CHECK_FOLDER: &str = "/run/lockgate-fleet";

pub(crate) struct SshHost {
    pub address: SshAddress,
    pub settings: SshSettings,
    /// These are tried before `settings`.
    pub default_jump_host_settings: Option<SshSettings>,
    /// URL with which commands on the host reach its broker.
    pub cluster_url: String,
    pub data_folder: String,
    /// Shell code before each script. Tests set another root folder there.
    pub setup: String,
    connection: Mutex<Option<Arc<Connection>>>,
    host_key: OnceLock<String>,
    /// Whether this run has taken the host's lock. Dropping the lock resets it.
    is_locked: Arc<AtomicBool>,
}

/// Where scripts run.
enum Connection {
    Ssh(Box<SshSession>),
    /// A shell on this machine.
    #[cfg(test)]
    Shell(tests::LocalShell),
}

impl Connection {
    async fn run(
        &self,
        script: &Script,
        setup: &str,
        input: impl AsyncRead + Send + Unpin,
    ) -> Result<CommandOutput, SshError> {
        let output = match self {
            Self::Ssh(session) => session.run(&script.command(setup), input).await?,
            #[cfg(test)]
            Self::Shell(shell) => shell.run(&script.text(setup), input).await?,
        };
        Ok(script_output(output))
    }

    /// The name that was looked up to reach the host.
    fn host_name(&self) -> Option<&str> {
        match self {
            Self::Ssh(session) => session.host_name(),
            #[cfg(test)]
            Self::Shell(_) => None,
        }
    }

    fn is_closed(&self) -> bool {
        match self {
            Self::Ssh(session) => session.is_closed(),
            #[cfg(test)]
            Self::Shell(_) => false,
        }
    }
}

impl SshHost {
    pub(crate) fn new(address: SshAddress, settings: SshSettings, cluster_url: String, data_folder: String) -> Self {
        Self {
            address,
            settings,
            default_jump_host_settings: None,
            cluster_url,
            data_folder,
            setup: String::new(),
            connection: Mutex::new(None),
            host_key: OnceLock::new(),
            is_locked: Arc::default(),
        }
    }

    /// The connection, opened again if it has ended. That fails while the host is locked: the lock has ended with the
    /// connection, so the run must not continue.
    async fn connection(&self) -> HostResult<Arc<Connection>> {
        let mut connection = self.connection.lock().await;
        if let Some(existing_connection) = connection.as_ref() {
            if !existing_connection.is_closed() {
                return Ok(existing_connection.clone());
            }
            if self.is_locked.load(Ordering::Relaxed) {
                let message =
                    "the connection was lost, and with it the lock; run the command again to continue".to_owned();
                return Err(HostError::Unreachable { message, is_transient: true });
            }
        }

        let session = self.open_session().await?;
        // After a reconnection, the key of the first session is kept.
        let _ = self.host_key.set(session.host_key().to_owned());
        let new_connection = Arc::new(Connection::Ssh(Box::new(session)));
        *connection = Some(new_connection.clone());
        Ok(new_connection)
    }

    async fn open_session(&self) -> HostResult<SshSession> {
        let Some(jump_settings) = &self.default_jump_host_settings else {
            return SshSession::connect(&self.address, &self.settings).await.map_err(unreachable);
        };

        let jump_error = match SshSession::connect(&self.address, jump_settings).await {
            Ok(session) => return Ok(session),
            Err(error) => error,
        };
        SshSession::connect(&self.address, &self.settings).await.map_err(|direct_error| HostError::Unreachable {
            message: format!("through the jump host in LOCKGATE_SSH: {jump_error}; without it: {direct_error}"),
            is_transient: jump_error.is_transient() || direct_error.is_transient(),
        })
    }

    /// Runs a script, and returns its output regardless of its exit status.
    async fn output(
        &self,
        script: Script,
        input: impl AsyncRead + Send + Unpin,
        at_most: Duration,
    ) -> HostResult<CommandOutput> {
        let connection = self.connection().await?;
        match timeout(at_most, connection.run(&script, &self.setup, input)).await {
            Ok(result) => result.map_err(unreachable),
            Err(_) => Err(HostError::Failed(format!(
                "a step timed out after {} s; is the machine overloaded?",
                at_most.as_secs()
            ))),
        }
    }

    /// Runs a script that has to succeed, and returns what it prints.
    async fn run(&self, script: Script, input: impl AsyncRead + Send + Unpin, at_most: Duration) -> HostResult<String> {
        let output = self.output(script, input, at_most).await?;
        match output.status {
            Some(0) => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
            _ => Err(self.failure(&output)),
        }
    }

    /// Runs a script that has to succeed, and discards what it prints.
    async fn execute(&self, script: Script, input: impl AsyncRead + Send + Unpin, at_most: Duration) -> HostResult {
        self.run(script, input, at_most).await?;
        Ok(())
    }

    /// Turns the output of a failed script into an error, with advice if sudo has refused to run it.
    fn failure(&self, output: &CommandOutput) -> HostError {
        let text = failure_text(output);
        if text.starts_with("sudo: ") || text.contains("sudo: not found") {
            let reason = text.lines().next().unwrap_or_default();
            return sudo_refusal(reason);
        }
        HostError::Failed(text.trim_start_matches("lockgate: ").to_owned())
    }

    async fn remove_scheduled_copy(&self) -> HostResult {
        let script = Script::new(include_str!("../../../ansible/roles/broker/files/remove_copy.sh"));
        self.execute(script, empty(), STOP_TIMEOUT).await
    }

    /// Runs a command of the installed `lockgate`. The time limit is [`SHORT_TIMEOUT`] plus `wait_time`, for which the command
    /// itself may wait.
    async fn lockgate(&self, arguments: &str, wait_time: Duration) -> HostResult<String> {
        let script = Script::new(include_str!("../scripts/lockgate.sh"));
        self.run(script.set("url", &self.cluster_url).set("arguments", arguments), empty(), wait_time + SHORT_TIMEOUT)
            .await
    }
}

fn sudo_refusal(reason: &str) -> HostError {
    let (obstacle, sudoers_entry) = if reason.contains("must have a tty") {
        ("terminal", "`Defaults:USER !requiretty`")
    } else {
        ("password", "NOPASSWD")
    };
    HostError::Failed(format!(
        "root permissions are needed, and `sudo -n` refuses them ({reason}). Log in as root, or allow the user sudo without a \
         {obstacle}: {sudoers_entry} in /etc/sudoers.d"
    ))
}

/// The message of a failed script: its standard error, or else its output, or else how it has ended.
fn failure_text(output: &CommandOutput) -> String {
    for stream in [&output.stderr, &output.stdout] {
        let text = String::from_utf8_lossy(stream);
        if !text.trim().is_empty() {
            return text.trim().to_owned();
        }
    }
    match output.status {
        Some(status) => format!("a step failed with exit status {status} and no message"),
        None => "a step was killed by a signal".to_owned(),
    }
}

fn unreachable(error: SshError) -> HostError {
    HostError::Unreachable { message: error.to_string(), is_transient: error.is_transient() }
}

/// Seconds since 1970, by this machine's clock.
pub(crate) fn now() -> i64 {
    #[expect(clippy::disallowed_methods, reason = "hosts are compared with the real time")]
    let now = std::time::SystemTime::now();
    now.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs().cast_signed())
}

/// By how many seconds the host's clock is certainly ahead; negative if it is behind. The host has read its clock at
/// some moment between `asked_at` and `answered_at`, so any time in that range gives 0.
fn clock_ahead(host_time: i64, asked_at: i64, answered_at: i64) -> i64 {
    // The local clock may have been set back between question and answer.
    host_time - host_time.clamp(asked_at.min(answered_at), answered_at)
}

#[async_trait]
impl Host for SshHost {
    async fn connect(&self) -> HostResult {
        self.connection().await?;
        Ok(())
    }

    async fn inspect(&self) -> HostResult<Inspection> {
        let script = Script::new(concat!(
            include_str!("../../../ansible/roles/broker/files/journal_folder.sh"),
            include_str!("../scripts/inspect.sh")
        ));
        let script = script.set("data", &self.data_folder).set("files", &planning::inspected_files().join(" "));

        // Connecting first keeps the time of the login out of the comparison of the clocks.
        self.connect().await?;
        let asked_at = now();
        let report = self.run(script, empty(), SHORT_TIMEOUT).await?;
        let inspection = Inspection::parse(&report);
        Ok(Inspection { clock_ahead_seconds: clock_ahead(inspection.host_unix_seconds, asked_at, now()), ..inspection })
    }

    async fn lock(&self, holder: &str) -> HostResult<HostLock> {
        self.take_lock(holder).await
    }

    async fn is_ssh_alias(&self) -> bool {
        let name = self.address.host.as_str();
        let Ok(connection) = self.connection().await else { return false };
        if connection.host_name().is_some_and(|resolved| resolved.eq_ignore_ascii_case(name)) {
            return false;
        }

        // SSH has not looked up this name itself. It is an alias unless it resolves to another machine.
        let Ok(mut addresses) = lookup_host((name, 0)).await else { return true };
        addresses.all(|address| address.ip().is_loopback())
    }

    async fn resolve(&self, names: &[&str]) -> HostResult<BTreeMap<String, Vec<IpAddr>>> {
        let script = Script::new(include_str!("../scripts/resolve.sh")).set("names", &names.join(" "));
        let text = self.run(script, empty(), SHORT_TIMEOUT).await?;
        Ok(text.lines().filter_map(parse_addresses).collect())
    }

    async fn try_listen(&self, bind: &str, greeting: &str) -> HostResult<bool> {
        let script = Script::new(include_str!("../scripts/listen.sh")).set("bind", bind).set("greeting", greeting);
        let script = script.set("seconds", &TEMPORARY_LISTENER_LIFETIME.as_secs().to_string());
        Ok(self.run(script, empty(), SHORT_TIMEOUT).await?.trim() == "yes")
    }

    async fn stop_listening(&self) -> HostResult {
        // Without an address to bind, the script only stops the listener.
        let script = Script::new(include_str!("../scripts/listen.sh")).set("bind", "");
        self.execute(script, empty(), SHORT_TIMEOUT).await
    }

    async fn probe(&self, targets: &[ProbeTarget]) -> HostResult<BTreeMap<String, ProbeResult>> {
        let script =
            Script::new(include_str!("../scripts/probe.sh")).set("seconds", &PROBE_TIMEOUT.as_secs().to_string());
        let mut lines = String::new();
        for ProbeTarget { name, host, port, sends_greeting } in targets {
            let sends_greeting = if *sends_greeting { "yes" } else { "no" };
            lines.push_str(&format!("{name} {host} {port} {sends_greeting}\n"));
        }

        let text = self.run(script, lines.as_bytes(), SHORT_TIMEOUT).await?;
        Ok(text.lines().filter_map(parse_probe).collect())
    }

    async fn upload(&self, payload: &Payload, on_progress: ProgressCallback<'_>) -> HostResult {
        self.upload_unless_present(payload, on_progress).await
    }

    async fn check(&self, check: ConfigCheck<'_>) -> HostResult<CheckReport> {
        let target = check.payload.map_or(planning::PROGRAM.to_owned(), upload_target);
        let is_package = check.payload.is_some_and(Payload::is_package);

        let script = Script::new(concat!(
            include_str!("../../../ansible/roles/broker/files/journal_folder.sh"),
            include_str!("../../../ansible/roles/broker/files/removed_settings.sh"),
            include_str!("../scripts/prepare_check.sh"),
            include_str!("../../../ansible/roles/broker/files/check.sh")
        ));
        let script = script.set("folder", CHECK_FOLDER);
        let script = script.set("may_start_empty", if check.may_start_empty { "yes" } else { "no" });
        // The script takes the path in one of two variables, and expects the other one to be empty.
        let script = if is_package {
            script.set("program", "").set("package", &target)
        } else {
            script.set("program", &target).set("package", "")
        };

        let lines: String = check.files.iter().filter_map(|file| file.line_in(CHECK_FOLDER)).collect();
        let output = self.run(script, lines.as_bytes(), CHECK_TIMEOUT).await?;

        let mut report = CheckReport::default();
        for line in output.lines() {
            match line.split_once(": ") {
                Some(("problem", text)) => report.problems.push(text.to_owned()),
                Some(("warning", text)) => report.warnings.push(text.to_owned()),
                _ => {}
            }
        }
        Ok(report)
    }

    async fn install(&self, payload: &Payload, service_files: &[HostFile]) -> HostResult {
        let preparation = Script::new(concat!(
            include_str!("../../../ansible/roles/broker/files/removed_settings.sh"),
            include_str!("../scripts/prepare_install.sh")
        ));
        self.execute(preparation, empty(), SHORT_TIMEOUT).await?;

        let target = upload_target(payload);
        if payload.is_package() {
            let script = Script::new(include_str!("../../../ansible/roles/broker/files/install_package.sh"));
            return self.execute(script.set("package", &target), empty(), LONG_TIMEOUT).await;
        }

        let script = Script::new(include_str!("../scripts/install_program.sh")).set("staged", &target);
        let lines: String = service_files.iter().map(HostFile::line).collect();
        self.execute(script, lines.as_bytes(), SHORT_TIMEOUT).await
    }

    async fn write_files(&self, files: &[HostFile]) -> HostResult {
        // The units of the scheduled copy are removed separately: they have to be stopped first, and their removal must not
        // cause a restart of the broker.
        let is_removed_copy_file = |file: &HostFile| file.content.is_none() && schedule::PATHS.contains(&&*file.path);
        if files.iter().any(is_removed_copy_file) {
            self.remove_scheduled_copy().await?;
        }

        let custom_data_folder = if self.data_folder == DEFAULT_DATA { "" } else { &self.data_folder };
        let script = Script::new(include_str!("../scripts/write_files.sh")).set("data", custom_data_folder);
        let lines: String = files.iter().filter(|file| !is_removed_copy_file(file)).map(HostFile::line).collect();
        self.execute(script, lines.as_bytes(), SHORT_TIMEOUT).await
    }

    async fn start(&self) -> HostResult {
        self.execute(Script::new(include_str!("../scripts/start.sh")), empty(), SHORT_TIMEOUT).await
    }

    async fn restart(&self) -> HostResult {
        self.execute(Script::new(include_str!("../scripts/restart.sh")), empty(), STOP_TIMEOUT).await
    }

    async fn stop(&self) -> HostResult {
        self.remove_scheduled_copy().await?;
        self.execute(Script::new(include_str!("../scripts/stop.sh")), empty(), STOP_TIMEOUT).await
    }

    async fn remove_secrets(&self) -> HostResult {
        let script = Script::new(include_str!("../../../ansible/roles/broker/files/remove_secrets.sh"));
        self.execute(script, empty(), SHORT_TIMEOUT).await
    }

    async fn archive(&self, action: ArchiveAction, path: &str, ready_timeout: Duration) -> HostResult<String> {
        let action = match action {
            ArchiveAction::Backup => "backup",
            ArchiveAction::Restore => "restore",
        };
        let script = Script::new(include_str!("../../../ansible/roles/broker/files/archive.sh"));
        let script = script.set("action", action).set("archive", path).set("data", &self.data_folder);
        // There is no time limit, because the folder can have any size.
        self.run(script.set("seconds", &ready_timeout.as_secs().to_string()), empty(), Duration::MAX).await
    }

    async fn readiness(&self, at_most: Duration) -> HostResult<Readiness> {
        let attempts = at_most.as_millis() / READINESS_INTERVAL.as_millis();
        let script = Script::new(include_str!("../scripts/readiness.sh")).set("attempts", &attempts.to_string());
        Ok(parse_readiness(&self.run(script, empty(), at_most + SHORT_TIMEOUT).await?))
    }

    async fn cluster_status(&self) -> HostResult<ClusterStatus> {
        let text = self.lockgate("--json cluster status", Duration::ZERO).await?;
        serde_json::from_str(&text)
            .map_err(|error| HostError::Failed(format!("the cluster's status cannot be read: {error}")))
    }

    async fn drain(&self, broker: i32, at_most: Duration) -> HostResult {
        let arguments = format!("broker drain {broker} --wait --timeout {}", at_most.as_secs().max(1));
        self.lockgate(&arguments, at_most).await?;
        Ok(())
    }

    async fn resume(&self, broker: i32) -> HostResult {
        self.lockgate(&format!("broker resume {broker}"), Duration::ZERO).await?;
        Ok(())
    }

    async fn balanced(&self, brokers: usize, at_most: Duration) -> HostResult<Balance> {
        let seconds = at_most.as_secs().max(1);
        let arguments = format!("--json cluster status --wait-balanced --brokers {brokers} --timeout {seconds}");
        match self.lockgate(&arguments, at_most).await {
            Ok(_) => Ok(Balance::Reached),
            // The command fails when its timeout expires, and says why the shards are not balanced.
            Err(HostError::Failed(reason)) => Ok(Balance::Pending(timeout_cause(&reason).to_owned())),
            Err(error) => Err(error),
        }
    }

    async fn set_mark(&self, mark: Mark, is_set: bool) -> HostResult {
        let script = Script::new(include_str!("../scripts/mark.sh")).set("mark", mark.name());
        self.execute(script.set("set", if is_set { "yes" } else { "no" }), empty(), SHORT_TIMEOUT).await
    }

    async fn log(&self, lines: u32, after: Option<&str>) -> HostResult<Vec<LogLine>> {
        let script = Script::new(include_str!("../scripts/log.sh")).set("lines", &lines.to_string());
        let text = self.run(script.set("cursor", after.unwrap_or_default()), empty(), SHORT_TIMEOUT).await?;
        Ok(text.lines().filter_map(parse_log_line).collect())
    }

    async fn report(&self) -> HostResult<Vec<ReportFile>> {
        let text = self.run(Script::new(include_str!("../scripts/report.sh")), empty(), CHECK_TIMEOUT).await?;
        Ok(text.lines().filter_map(parse_report_file).collect())
    }

    fn host_key(&self) -> Option<String> {
        self.host_key.get().cloned()
    }
}

#[cfg(test)]
mod tests;
