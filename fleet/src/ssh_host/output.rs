//! Parses the output of the scripts that run on a host.

use std::net::IpAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use lockgate_ssh::CommandOutput;
use serde::Deserialize;

use super::PROBE_TIMEOUT;
use crate::host::{LogLine, ProbeResult, Readiness, ReportFile};
use crate::shell::own_output;

const RESTARTS_UNTIL_FAILED: u32 = 5;
const INVALID_CONFIG_EXIT_STATUS: &str = "64";
const TIMEOUT_TOOL_EXIT_STATUS: &str = "124";

/// Removes what the user's shell has printed, and the warnings of sudo. If the script has started, sudo has succeeded, so
/// all of its messages are warnings.
pub(super) fn script_output(output: CommandOutput) -> CommandOutput {
    let total_bytes = output.stdout.len();
    let stdout = own_output(output.stdout);
    // `own_output` removes something only if it finds the marker that a script prints at its start.
    let has_started = stdout.len() < total_bytes;

    let mut stderr = Vec::new();
    for line in output.stderr.split_inclusive(|byte| *byte == b'\n') {
        let is_warning =
            line.starts_with(b"sudo: unable to resolve host") || (has_started && line.starts_with(b"sudo: "));
        if !is_warning {
            stderr.extend_from_slice(line);
        }
    }
    CommandOutput { status: output.status, stdout, stderr }
}

/// Reads a line of `resolve.sh`: a name and its addresses.
pub(super) fn parse_addresses(line: &str) -> Option<(String, Vec<IpAddr>)> {
    let mut words = line.split_whitespace();
    let name = words.next()?;
    Some((name.to_owned(), words.filter_map(|word| word.parse().ok()).collect()))
}

/// Reads a line of `report.sh`: the name of a file, and its content in base64.
pub(super) fn parse_report_file(line: &str) -> Option<ReportFile> {
    let (name, content) = line.split_once(' ')?;
    Some(ReportFile { name: name.to_owned(), content: STANDARD.decode(content).ok()? })
}

/// The error of `cluster status --wait-balanced` without its prefix.
pub(super) fn timeout_cause(error: &str) -> &str {
    if let Some((_, rest)) = error.split_once("Timed out after ")
        && let Some((_, cause)) = rest.split_once(": ")
    {
        return cause;
    }
    error
}

/// Reads a line of `probe.sh`: name, exit status, and the greeting or the error of bash.
pub(super) fn parse_probe(line: &str) -> Option<(String, ProbeResult)> {
    let (name, rest) = line.split_once(' ')?;
    let (status, text) = rest.split_once(' ')?;
    // An error of bash ends with its reason, as in `bash: connect: Connection refused`.
    let reason = text.rsplit(": ").next()?;
    let result = match status {
        "0" => ProbeResult::Connected { greeting: text.to_owned() },
        TIMEOUT_TOOL_EXIT_STATUS => ProbeResult::Failed(format!("timed out after {} s", PROBE_TIMEOUT.as_secs())),
        _ if reason == "Connection refused" => ProbeResult::Refused,
        _ => ProbeResult::Failed(reason.to_lowercase()),
    };
    Some((name.to_owned(), result))
}

/// Reads the three lines of `readiness.sh`: the unit's `state:status text`, the last exit status, and the number of restarts.
pub(super) fn parse_readiness(text: &str) -> Readiness {
    let mut lines = text.lines();
    let (unit_state, status_text) = lines.next().unwrap_or_default().split_once(':').unwrap_or_default();
    let exit_status = lines.next().unwrap_or_default();
    let restarts = lines.next().and_then(|line| line.parse::<u32>().ok()).unwrap_or_default();

    match unit_state {
        "active" if status_text.is_empty() || status_text == "ready" => Readiness::Ready,
        "failed" if exit_status == INVALID_CONFIG_EXIT_STATUS => {
            Readiness::Failed("the broker refuses its configuration".to_owned())
        }
        "failed" => Readiness::Failed(format!("the broker exited with status {exit_status}")),
        _ if restarts >= RESTARTS_UNTIL_FAILED => {
            Readiness::Failed(format!("the broker keeps exiting, last with status {exit_status}"))
        }
        _ if !status_text.is_empty() => Readiness::Waiting(status_text.to_owned()),
        _ if restarts > 0 => {
            Readiness::Waiting(format!("the broker exited with status {exit_status} and is restarting"))
        }
        _ => Readiness::Waiting("the broker is starting".to_owned()),
    }
}

#[derive(Deserialize)]
struct JournalEntry {
    #[serde(rename = "__REALTIME_TIMESTAMP")]
    time: String,
    #[serde(rename = "__CURSOR")]
    cursor: String,
    #[serde(rename = "MESSAGE")]
    message: JournalText,
}

/// A message in the JSON of `journalctl`: a string, or an array of bytes if it is not UTF-8.
#[derive(Deserialize)]
#[serde(untagged)]
enum JournalText {
    Text(String),
    Bytes(Vec<u8>),
}

pub(super) fn parse_log_line(line: &str) -> Option<LogLine> {
    let entry: JournalEntry = serde_json::from_str(line).ok()?;
    let text = match entry.message {
        JournalText::Text(text) => text,
        JournalText::Bytes(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
    };
    Some(LogLine { host_unix_micros: entry.time.parse().ok()?, text, cursor: entry.cursor })
}
