//! Wall clocks of broker processes that differ and jump, through libfaketime. Monotonic clocks are unchanged.

use std::path::PathBuf;

use anyhow::{Context, Result};

/// The clock of one broker.
pub struct WallClock {
    /// The file with the clock's offset, which the process reads again every second.
    file: PathBuf,
}

impl WallClock {
    pub fn new(file: PathBuf, ahead_seconds: i64) -> Result<Self> {
        let clock = Self { file };
        clock.set(ahead_seconds)?;
        Ok(clock)
    }

    /// Sets how far the clock is ahead of the machine's; negative when it is behind. Applied within a second.
    pub fn set(&self, ahead_seconds: i64) -> Result<()> {
        // Replaced atomically, so that processes never read a partial file.
        let next = self.file.with_extension("next");
        std::fs::write(&next, format!("{ahead_seconds:+}\n"))?;
        Ok(std::fs::rename(next, &self.file)?)
    }

    /// The environment variables that make a process use it.
    pub fn environment(&self) -> Result<Vec<(&'static str, String)>> {
        let library = library().context("libfaketime is missing: scripts/requirements test")?;
        Ok(vec![
            ("LD_PRELOAD", library.display().to_string()),
            ("FAKETIME_TIMESTAMP_FILE", self.file.display().to_string()),
            ("FAKETIME_CACHE_DURATION", "1".to_owned()),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
            ("NO_FAKE_STAT", "1".to_owned()),
        ])
    }
}

/// Debian's path of the library for programs with threads.
fn library() -> Option<PathBuf> {
    let places = std::fs::read_dir("/usr/lib").ok()?.flatten();
    places.map(|place| place.path().join("faketime/libfaketimeMT.so.1")).find(|path| path.exists())
}
