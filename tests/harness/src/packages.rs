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

/// Builds both into `folder`.
pub fn build(folder: &Path) -> Result<Packages> {
    // Even the lowest level of xz takes most of a test's time.
    stdout_of(command(folder)?.env("DEB_COMPRESSOR", "none"))?;
    Ok(Packages { deb: find(folder, "deb")?, rpm: find(folder, "rpm")? })
}

/// Builds only the deb, with this version or that of the sources. The rpm takes much longer.
pub fn deb(folder: &Path, version: Option<&str>) -> Result<PathBuf> {
    let mut command = command(folder)?;
    command.env("RPM", "no").env("DEB_COMPRESSOR", "zstd").env("COMPRESSION", "1");
    stdout_of(command.envs(version.map(|version| ("PACKAGE_VERSION", version))))?;
    find(folder, "deb")
}

/// Builds a deb with the compression of a release, which is much slower to build and to install.
pub fn deb_with_xz(folder: &Path) -> Result<PathBuf> {
    stdout_of(command(folder)?.env("RPM", "no"))?;
    find(folder, "deb")
}

fn command(folder: &Path) -> Result<Command> {
    let built = binary("lockgate")?;
    let mut command = Command::new(workspace().join("scripts/package"));
    command.env("DIST", folder).env("LOCKGATE_BIN", built.parent().context("the program has no parent folder")?);
    // A development build is large.
    command.env("COMPRESSION", "0");
    Ok(command)
}

fn find(folder: &Path, extension: &str) -> Result<PathBuf> {
    let made = std::fs::read_dir(folder.join("packages"))?.collect::<std::io::Result<Vec<_>>>()?;
    let found = made.iter().map(|entry| entry.path()).find(|path| path.extension().is_some_and(|end| end == extension));
    found.with_context(|| format!("no {extension}"))
}
