//! Runs local programs that have to succeed.

use std::process::Command;

use anyhow::{Context, Result, ensure};

/// The program's output. An error contains its error output.
pub fn stdout_of(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("{command:?} cannot be started"))?;
    let error_output = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{command:?}: {}\n{error_output}", output.status);
    Ok(String::from_utf8(output.stdout)?)
}
