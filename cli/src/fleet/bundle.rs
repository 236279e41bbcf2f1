//! `lockgate fleet support-bundle`.

use std::fs::OpenOptions;
use std::io::{ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use lockgate_common::clock::{Clock, SystemClock};
use lockgate_fleet::Fleet;
use serde::Serialize;
use time::OffsetDateTime;

use super::super::failure::{CliError, CliResult};
use super::super::output::Output;
use super::failure::into_cli_error;
use super::progress::{Watched, print_json_line, watch};

#[derive(Serialize)]
struct SupportBundle<'a> {
    file: &'a Path,
    bytes: usize,
}

/// Collects and writes the bundle. It never replaces a file: an earlier bundle may be the only trace of a problem.
pub(super) async fn write(fleet: &Fleet, archive: Option<PathBuf>, output: Output) -> CliResult {
    let path = archive.unwrap_or_else(|| default_name(SystemClock.now_ms()));
    if path.exists() {
        return Err(already_exists_error(&path));
    }

    let result = fleet.support_bundle(&*watch(output, Watched::Reading)).await;
    let bundle = result.map_err(|error| into_cli_error(error, output))?;
    create(&path, &bundle)?;

    let summary = SupportBundle { file: &path, bytes: bundle.len() };
    if output.is_json() {
        print_json_line(&summary);
    } else {
        output.print_line(&summary, &format!("Wrote {}. Read it before you send it to anyone.", path.display()))?;
    }
    Ok(())
}

fn default_name(now_ms: i64) -> PathBuf {
    let now = OffsetDateTime::from_unix_timestamp(now_ms / 1000).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    format!("lockgate-support-{}.tar.gz", now.date()).into()
}

fn create(path: &Path, content: &[u8]) -> CliResult {
    // Only the owner may read it, because logs name users, topics and addresses.
    let open_result = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
    match open_result.and_then(|mut file| file.write_all(content)) {
        Ok(()) => Ok(()),
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Err(already_exists_error(path)),
        Err(error) => Err(CliError::File(format!("The file {} cannot be written", path.display()), error)),
    }
}

fn already_exists_error(path: &Path) -> CliError {
    CliError::Text(format!("{} already exists. Choose another file.", path.display()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn default_name_has_the_date() {
        assert_eq!(default_name(1_798_099_200_000), PathBuf::from("lockgate-support-2026-12-24.tar.gz"));
    }

    #[test]
    fn create_keeps_existing_file() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let path = folder.path().join("bundle.tar.gz");
        create(&path, b"first").expect("written");
        assert!(create(&path, b"second").is_err_and(|error| error.to_string().contains("already exists")));
        assert_eq!(std::fs::read(&path).expect("readable"), b"first");
        assert_eq!(std::fs::metadata(&path).expect("there").permissions().mode() & 0o777, 0o600);
    }
}
