//! The results by seed: a file in the repository, one line for each.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, Result};

use lockgate_harness::program::workspace;

const INTRODUCTION: &str = "# Made by `make faults SEEDS=... WRITE=1`: the last run of each seed.\n";

/// Result lines by seed.
pub struct Tally(BTreeMap<u64, String>);

fn path() -> PathBuf {
    workspace().join("tests/faults/tally")
}

impl Tally {
    /// An absent file is an empty tally.
    pub fn read() -> Result<Self> {
        let text = std::fs::read_to_string(path()).unwrap_or_default();
        let lines = text.lines().filter(|line| !line.starts_with('#'));
        let with_seed = |line: &str| {
            let seed = line.split_whitespace().next().and_then(|seed| seed.parse().ok());
            Ok((seed.with_context(|| format!("no seed: {line}"))?, line.to_owned()))
        };
        Ok(Self(lines.map(with_seed).collect::<Result<_>>()?))
    }

    /// Keeps only the first line. The run's own folder has the violations.
    pub fn note(&mut self, seed: u64, finding: &str) {
        self.0.insert(seed, finding.lines().next().unwrap_or_default().to_owned());
    }

    pub fn write(&self) -> Result<()> {
        let lines: String = self.0.values().map(|line| format!("{line}\n")).collect();
        std::fs::create_dir_all(path().parent().context("no folder")?)?;
        Ok(std::fs::write(path(), format!("{INTRODUCTION}{lines}"))?)
    }
}
