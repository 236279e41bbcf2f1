//! The support bundle: an archive with the status, logs, systemd units and configs of all hosts. Secrets are redacted.

use std::io::{self, Write};

use flate2::Compression;
use flate2::write::GzEncoder;
use toml::{Table, Value};

use crate::error::FleetError;
use crate::host::{HostResult, ReportFile};
use crate::run::{Member, Run};

const TOP_FOLDER: &str = "lockgate-support";
const REDACTED: &str = "(secret)";
/// Words in names of settings whose values are secret, unless they name a file.
const SECRET_NAMES: [&str; 5] = ["password", "passphrase", "secret", "token", "credential"];
/// Settings of a unit whose values are secret.
const SECRET_DIRECTIVES: [&str; 3] = ["Environment", "SetCredential", "SetCredentialEncrypted"];
/// Log messages of systemd that are followed by the name and value of an environment variable.
const QUOTING_MESSAGES: [&str; 4] = [
    "invalid environment assignment",
    "Invalid environment assignment",
    "Invalid syntax, ignoring",
    "invalid UTF-8 value",
];

pub(crate) async fn collect(run: &Run<'_>) -> Result<Vec<u8>, FleetError> {
    let status = serde_json::to_vec_pretty(&run.status().await).unwrap_or_default();
    let host_reports = run.call_each(run.members.values(), host_files).await;

    let mut files = vec![ReportFile { name: "status.json".to_owned(), content: status }];
    for (host, reports) in host_reports.results {
        for ReportFile { name, content } in reports {
            files.push(ReportFile { name: format!("{host}/{name}"), content });
        }
    }
    for problem in host_reports.problems {
        files.push(ReportFile { name: format!("{}/problem.txt", problem.host), content: problem.message.into() });
    }

    archive(&files).map_err(|error| FleetError::Definition(vec![format!("the archive cannot be written: {error}")]))
}

async fn host_files(member: &Member) -> HostResult<Vec<ReportFile>> {
    let mut files = member.host.report().await?;
    for ReportFile { name, content } in &mut files {
        match name.as_str() {
            "unit.txt" => *content = without_environment(&String::from_utf8_lossy(content)).into_bytes(),
            "log.txt" => *content = without_ignored_assignments(&String::from_utf8_lossy(content)).into_bytes(),
            _ => {}
        }
    }

    if let Some(config) = member.host.inspect().await?.config {
        files.push(ReportFile { name: "lockgate.toml".to_owned(), content: without_secrets(&config).into_bytes() });
    }
    Ok(files)
}

/// Redacts the variables and credentials that a systemd unit sets, also in comments: `Environment=A=1 B=2` becomes
/// `Environment=A=(secret)`. The continuation lines of such a directive are left out.
fn without_environment(unit: &str) -> String {
    let mut redacted = String::new();
    let mut lines = unit.lines();
    while let Some(line) = lines.next() {
        if let Some((key, value)) = line.split_once('=')
            && SECRET_DIRECTIVES.contains(&key.trim_matches(['#', ';', ' ', '\t']))
        {
            // Only the first name is kept. A variable has the form `NAME=value`, and a credential `NAME:value`.
            let name = value.split_once(['=', ':']).map_or("", |(name, _)| name.trim_matches(['"', '\'', ' ']));
            redacted.extend([key, "=", name, "=", REDACTED]);
            if is_continued(line) {
                skip_continuation_lines(&mut lines);
            }
        } else {
            redacted.push_str(line);
        }
        redacted.push('\n');
    }
    redacted
}

fn is_continued(line: &str) -> bool {
    line.trim_end().ends_with('\\')
}

/// Consumes the remaining lines of a continued value, including its last one.
fn skip_continuation_lines(lines: &mut std::str::Lines<'_>) {
    for line in lines {
        // systemd skips comments between the lines of a value, so a comment does not end it.
        let is_comment = line.trim_start().starts_with(['#', ';']);
        if !is_comment && !is_continued(line) {
            break;
        }
    }
}

/// Redacts the variables that systemd could not parse, which it logs with their values.
fn without_ignored_assignments(log: &str) -> String {
    let mut redacted = String::new();
    let mut lines = log.lines().peekable();
    while let Some(line) = lines.next() {
        if let Some(message) = text_before_quoted_variable(line) {
            redacted.extend([message, " ", REDACTED]);
            // `journalctl` indents the continuation lines of a message, so an indented line is still part of the secret.
            while lines.peek().is_some_and(|next_line| next_line.starts_with(' ')) {
                lines.next();
            }
        } else {
            redacted.push_str(line);
        }
        redacted.push('\n');
    }
    redacted
}

/// A line of the log up to the end of one of the [`QUOTING_MESSAGES`]. `None` if it has none of them.
fn text_before_quoted_variable(line: &str) -> Option<&str> {
    for message in QUOTING_MESSAGES {
        if let Some(start) = line.find(message) {
            return Some(&line[..start + message.len()]);
        }
    }
    None
}

fn without_secrets(config: &str) -> String {
    match config.parse::<Table>() {
        Ok(mut table) => {
            for (name, value) in &mut table {
                replace_secrets(name, value);
            }
            table.to_string()
        }
        Err(error) => format!("# The configuration is not valid TOML: {}\n", error.message()),
    }
}

/// Also redacts all values nested in it.
fn replace_secrets(name: &str, value: &mut Value) {
    let is_secret = SECRET_NAMES.iter().any(|word| name.contains(word)) && !name.ends_with("_file");
    match value {
        Value::Table(table) => {
            for (name, value) in table.iter_mut() {
                replace_secrets(name, value);
            }
        }
        Value::Array(items) => {
            for item in items.iter_mut() {
                replace_secrets(name, item);
            }
        }
        Value::String(text) if is_secret || text.contains("PRIVATE KEY-----") => *text = REDACTED.to_owned(),
        Value::String(text) => *text = without_login(text),
        _ => {}
    }
}

/// Replaces user and password of a URL.
fn without_login(text: &str) -> String {
    let Some((scheme, rest)) = text.split_once("://") else { return text.to_owned() };
    let authority_end = rest.find(['/', '?']).unwrap_or(rest.len());
    match rest[..authority_end].rfind('@') {
        Some(at) => format!("{scheme}://{REDACTED}{}", &rest[at..]),
        None => text.to_owned(),
    }
}

fn archive(files: &[ReportFile]) -> io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
    for ReportFile { name, content } in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(crate::ssh_host::now().unsigned_abs());
        archive.append_data(&mut header, format!("{TOP_FOLDER}/{name}"), content.as_slice())?;
    }

    let mut encoder = archive.into_inner()?;
    encoder.flush()?;
    encoder.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_secrets_keeps_everything_else() {
        let config = "data = \"/a\"\n[http]\ntoken = \"hunter2\"\ntoken_file = \"/b\"\n[oauthbearer]\njwks = \"https://me:hunter2@host/keys\"\n";
        let shown = without_secrets(config);
        assert!(!shown.contains("hunter2"), "{shown}");
        for kept in ["/a", "/b", "https://(secret)@host/keys"] {
            assert!(shown.contains(kept), "{shown}");
        }
        assert!(!without_secrets("token = hunter2").contains("hunter2"));
    }

    #[test]
    fn without_environment_keeps_names() {
        let unit = "[Service]\nEnvironment=\"KEY=hunter2\"\nRestart=always\n";
        assert_eq!(without_environment(unit), "[Service]\nEnvironment=KEY=(secret)\nRestart=always\n");
    }

    #[test]
    fn without_environment_removes_all_lines_of_a_value() {
        let unit = "Environment = \"KEY=one \\\n# a comment\nhunter2 \\\nhunter2\"\n#Environment=OLD=hunter2\n\
                    SetCredential=key:hunter2\nEnvironment=hunter2\nEnvironmentFile=/a\n";
        let expected = "Environment =KEY=(secret)\n#Environment=OLD=(secret)\nSetCredential=key=(secret)\n\
                        Environment==(secret)\nEnvironmentFile=/a\n";
        assert_eq!(without_environment(unit), expected);
    }

    #[test]
    fn without_ignored_assignments_keeps_other_messages() {
        let log = "1 systemd[1]: Ignoring invalid environment assignment 'export KEY=hunter2\n    hunter2': /a\n2 ready\n    id=1\n";
        let expected = "1 systemd[1]: Ignoring invalid environment assignment (secret)\n2 ready\n    id=1\n";
        assert_eq!(without_ignored_assignments(log), expected);
    }

    #[test]
    fn archive_has_all_files() {
        let files = [
            ReportFile { name: "a/log.txt".to_owned(), content: b"one".to_vec() },
            ReportFile { name: "status.json".to_owned(), content: b"{}".to_vec() },
        ];
        let packed = archive(&files).expect("an archive");
        let mut unpacked = tar::Archive::new(flate2::read::GzDecoder::new(&packed[..]));
        let names = unpacked
            .entries()
            .expect("files")
            .map(|entry| entry.expect("a file").path().expect("a path").display().to_string());
        assert_eq!(names.collect::<Vec<_>>(), ["lockgate-support/a/log.txt", "lockgate-support/status.json"]);
    }
}
