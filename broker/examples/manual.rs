//! Writes the man pages and the shell completions of the command line into a folder, for the packages: `manual FOLDER`.

use std::path::PathBuf;

use anyhow::Context;
use clap_complete::Shell;
use lockgate::cli::{command, help_command};

fn main() -> anyhow::Result<()> {
    let folder = PathBuf::from(std::env::args_os().nth(1).context("usage: manual FOLDER")?);
    let pages = folder.join("man1");
    let completions = folder.join("completions");
    for folder in [&pages, &completions] {
        std::fs::create_dir_all(folder).with_context(|| format!("cannot make {}", folder.display()))?;
    }
    // The version lacks the mark of a development build, because the packages have a release build.
    let version = env!("CARGO_PKG_VERSION");
    clap_mangen::generate_to(help_command().version(version), &pages)?;
    for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
        clap_complete::generate_to(shell, &mut command().version(version), "lockgate", &completions)?;
    }
    Ok(())
}
