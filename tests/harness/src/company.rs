//! A workload that looks like a company: the applications in `tests/clients/streams/src/Company.java`.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::command::Process;
use crate::streams::{Streams, output_tail};
use crate::until;

const COMMAND_TIMEOUT: Duration = Duration::from_secs(300);

pub struct Company {
    process: Process,
    folder: tempfile::TempDir,
}

impl Company {
    /// Creates the topics, and starts all applications. The factor multiplies services, quiet topics and bulk.
    pub fn start(clients: &Streams, factor: usize) -> Result<Self> {
        Self::start_with_rate(clients, factor, 0)
    }

    /// Starts a company that writes this many KiB a second, four fifths of them in bulk. With 0, it writes a few records.
    pub fn start_with_rate(clients: &Streams, factor: usize, kib_per_second: usize) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let path = folder.path().to_str().context("the path is not UTF-8")?;
        let args = ["Company", path, &factor.to_string(), &kib_per_second.to_string()];
        let process = clients.start(&args, &folder.path().join("output"))?;
        let mut company = Self { process, folder };
        company.command("start")?;
        Ok(company)
    }

    /// Replaces the pods of all services.
    pub fn deploy(&mut self) -> Result<()> {
        self.command("deploy")
    }

    /// Stops producers and jobs, so that all figures come to rest.
    pub fn rest(&mut self) -> Result<()> {
        self.command("rest")
    }

    /// What the clients have done, by `produced TOPIC`, `bytes TOPIC` and `consumed GROUP`.
    pub fn counts(&mut self) -> Result<BTreeMap<String, i64>> {
        self.command("count")?;
        let mut counts = BTreeMap::new();
        for line in std::fs::read_to_string(self.folder.path().join("counts"))?.lines() {
            let (name, count) = line.split_once('=').context("no count")?;
            counts.insert(name.to_owned(), count.parse()?);
        }
        Ok(counts)
    }

    fn command(&mut self, name: &str) -> Result<()> {
        let file = self.folder.path().join(name);
        std::fs::write(&file, "")?;
        let ended = until(COMMAND_TIMEOUT, name, || {
            let has_failed = !matches!(self.process.0.try_wait(), Ok(None));
            (has_failed || !file.exists()).then_some(())
        });
        ensure!(
            ended.is_ok() && !file.exists(),
            "the company has failed to {name}:\n{}",
            output_tail(&self.folder.path().join("output"))
        );
        Ok(())
    }
}
