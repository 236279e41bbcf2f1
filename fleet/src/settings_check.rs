//! Lets the local `lockgate` check the settings of brokers, so that a wrong one is reported before any connection.

use std::io::Write;
use std::path::Path;
use std::process::Stdio;

use crate::payload;

/// How `check-config` ends a sentence about a file that is missing here, but may exist on the hosts.
const MISSING_FILE: &str = "which is not there";

/// Runs `check-config`. It also succeeds if the program cannot run here, since the hosts check the configuration again.
pub(crate) fn check(program: &Path, config: &str) -> Result<(), Vec<String>> {
    // The local environment is cleared, because the brokers will not have its variables.
    let mut command = payload::command(program);
    command.args(["check-config", "/dev/stdin"]).env_clear();
    let child = command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn();
    let Ok(mut child) = child else { return Ok(()) };

    if let Some(mut input) = child.stdin.take() {
        // A failed write is ignored: the program has then exited early, and its error is read below.
        let _ = input.write_all(config.as_bytes());
    }
    let Ok(output) = child.wait_with_output() else { return Ok(()) };

    let printed = String::from_utf8_lossy(&output.stderr);
    let problems: Vec<_> = printed
        .lines()
        .filter(|line| !line.ends_with(MISSING_FILE))
        .map(|line| line.replace("lockgate: ", "").replace("/dev/stdin", "config"))
        .collect();
    if output.status.success() || problems.is_empty() { Ok(()) } else { Err(problems) }
}
