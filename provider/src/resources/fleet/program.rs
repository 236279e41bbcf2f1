//! Finds the program `lockgate` that is uploaded to the hosts.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use lockgate_common::version::ProgramVersion;
use tokio::process::Command;

const NAME: &str = "lockgate";
/// The version that the program has to have: provider and broker are released together.
pub(super) const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The limit for `lockgate --version`. The real program answers at once, but an unrelated one of this name might hang.
const VERSION_TIMEOUT: Duration = Duration::from_secs(5);

/// A `lockgate` of the provider's version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Program {
    pub(super) path: PathBuf,
    pub(super) is_development: bool,
}

/// What `lockgate --version` prints.
struct ReportedVersion {
    version: String,
    is_development: bool,
}

/// Tries the provider's own binary, which is `lockgate` in releases, then the provider's folder, and then `PATH`.
pub(super) async fn find() -> Result<Program, String> {
    let provider_path = std::env::current_exe().ok();
    if let Some(path) = &provider_path
        && let Some(reported) = version(path).await
        && reported.version == VERSION
    {
        return Ok(Program { path: path.clone(), is_development: reported.is_development });
    }

    let mut folders = Vec::new();
    if let Some(folder) = provider_path.as_deref().and_then(Path::parent) {
        folders.push(folder.to_owned());
    }
    let path_variable = std::env::var_os("PATH").unwrap_or_default();
    folders.extend(std::env::split_paths(&path_variable));
    find_in(&folders).await
}

async fn find_in(folders: &[PathBuf]) -> Result<Program, String> {
    let mut mismatches = Vec::new();
    for folder in folders {
        let program = folder.join(NAME);
        if !program.is_file() {
            continue;
        }
        match version(&program).await {
            Some(reported) if reported.version == VERSION => {
                return Ok(Program { path: program, is_development: reported.is_development });
            }
            Some(reported) => mismatches.push(format!("{} has version {}", program.display(), reported.version)),
            None => mismatches.push(format!("{} does not report its version", program.display())),
        }
    }

    let problem = if mismatches.is_empty() {
        "The program lockgate was not found in the provider's folder or in PATH".to_owned()
    } else {
        mismatches.dedup();
        mismatches.join(", ")
    };
    Err(format!(
        "{problem}, and the provider can upload only version {VERSION}. Install that version on this machine, or set package to a \
         .deb or .rpm."
    ))
}

/// Runs a program with `--version`. Returns `None` if it cannot be run, times out, or prints no version of Lockgate.
async fn version(program: &Path) -> Option<ReportedVersion> {
    let mut command = Command::new(program);
    command.arg("--version").stdin(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true);
    let run_result = tokio::time::timeout(VERSION_TIMEOUT, command.output()).await.ok()?;
    let output = run_result.ok()?;

    let text = String::from_utf8(output.stdout).ok()?;
    let parsed = ProgramVersion::parse(&text)?;
    Some(ReportedVersion { version: parsed.version.to_owned(), is_development: parsed.is_development })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn folder_with_program(output: &str) -> tempfile::TempDir {
        let folder = tempfile::tempdir().expect("a folder");
        let program = folder.path().join(NAME);
        std::fs::write(&program, format!("#!/bin/sh\necho '{output}'\n")).expect("written");
        std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).expect("executable");
        folder
    }

    #[tokio::test]
    async fn the_first_program_with_the_version_of_the_provider_is_found() {
        let empty = tempfile::tempdir().expect("a folder");
        let [old, right] =
            ["lockgate 0.0.1".to_owned(), format!("lockgate {VERSION}")].map(|o| folder_with_program(&o));
        let folders = |folders: &[&tempfile::TempDir]| folders.iter().map(|f| f.path().to_owned()).collect::<Vec<_>>();
        let found = find_in(&folders(&[&empty, &old, &right])).await;
        assert_eq!(found, Ok(Program { path: right.path().join(NAME), is_development: false }));
        let problem = find_in(&folders(&[&empty, &old])).await.expect_err("only another version");
        assert!(problem.contains("has version 0.0.1") && problem.contains("set package"), "{problem}");
        let problem = find_in(&folders(&[&empty])).await.expect_err("there is none");
        assert!(problem.starts_with("The program lockgate was not found"), "{problem}");
    }

    #[tokio::test]
    async fn a_development_build_is_found_and_marked() {
        let folder = folder_with_program(&format!("lockgate {VERSION} (development build)"));
        let found = find_in(&[folder.path().to_owned()]).await;
        assert_eq!(found, Ok(Program { path: folder.path().join(NAME), is_development: true }));
    }
}
