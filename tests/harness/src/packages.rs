//! The broker's packages, from the binaries that the other tests use.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::broker::binary;
use crate::command::stdout_of;
use crate::program::workspace;

pub struct Packages {
    pub deb: PathBuf,
    pub rpm: PathBuf,
}

/// Builds them into `folder`, with this version or that of the sources.
pub fn build(folder: &Path, version: Option<&str>) -> Result<Packages> {
    let built = binary("lockgate")?;
    let mut command = Command::new(workspace().join("scripts/package"));
    command.env("DIST", folder).env("LOCKGATE_BIN", built.parent().context("the program has no parent folder")?);
    // A development build is large.
    command.env("COMPRESSION", "0");
    stdout_of(command.envs(version.map(|version| ("PACKAGE_VERSION", version))))?;
    let made = std::fs::read_dir(folder.join("packages"))?.collect::<std::io::Result<Vec<_>>>()?;
    let of_kind = |kind: &str| {
        let found = made.iter().map(|entry| entry.path()).find(|path| path.extension().is_some_and(|end| end == kind));
        found.with_context(|| format!("no {kind}"))
    };
    Ok(Packages { deb: of_kind("deb")?, rpm: of_kind("rpm")? })
}
