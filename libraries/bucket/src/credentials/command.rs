//! Runs programs that print a credential. Their output is secret, and shows in no error.

use std::io;
use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;

use super::Variables;

/// How long a program may run. Some wait for a second factor.
const TIMEOUT: Duration = Duration::from_secs(60);
const MAX_REASON_CHARACTERS: usize = 300;

/// Why a program printed no credential.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum CommandError {
    NotInstalled,
    Failed(String),
}

/// The output of a cloud's own command. Its error message is shown, as it says what to do, such as to log in again.
pub(super) async fn query(variables: &Variables, program: &str, args: &[&str]) -> Result<String, CommandError> {
    let mut command = Command::new(program);
    command.args(args).stderr(Stdio::piped());
    output(variables, command).await
}

/// The output of a shell command line from the user's configuration. Neither the line nor its messages are shown: both may hold a
/// secret.
pub(super) async fn run_shell(variables: &Variables, line: &str) -> Result<String, CommandError> {
    let mut command = Command::new("sh");
    command.args(["-c", line]).stderr(Stdio::null());
    output(variables, command).await
}

async fn output(variables: &Variables, mut command: Command) -> Result<String, CommandError> {
    // The program gets its `AWS_…` variables from `variables` alone. If the URL has an `env_prefix`, those of this
    // process belong to another store.
    for (name, _) in std::env::vars_os() {
        if name.as_encoded_bytes().starts_with(b"AWS_") {
            command.env_remove(name);
        }
    }

    command.stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true).envs(&*variables.0);
    let child = command.spawn().map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => CommandError::NotInstalled,
        _ => CommandError::Failed(error.to_string()),
    })?;

    let output = tokio::time::timeout(TIMEOUT, child.wait_with_output())
        .await
        .map_err(|_| CommandError::Failed(format!("it timed out after {} s", TIMEOUT.as_secs())))?
        .map_err(|error| CommandError::Failed(error.to_string()))?;

    if !output.status.success() {
        let reason = error_line(&output.stderr).unwrap_or_else(|| format!("it failed with {}", output.status));
        return Err(CommandError::Failed(reason));
    }
    String::from_utf8(output.stdout).map_err(|_| CommandError::Failed("its output is not UTF-8".to_owned()))
}

/// The first line with the word error, or else the last one.
fn error_line(stderr: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(stderr);
    let lines = || text.lines().map(str::trim).filter(|line| !line.is_empty());
    let line = lines().find(|line| line.to_ascii_lowercase().contains("error")).or_else(|| lines().next_back())?;
    Some(line.trim_end_matches('.').chars().take(MAX_REASON_CHARACTERS).collect())
}
