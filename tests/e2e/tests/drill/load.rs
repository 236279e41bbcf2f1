//! Producers of librdkafka, and the check of what was acknowledged to them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::process::Stdio;

use anyhow::{Context, Result, bail, ensure};
use lockgate_harness::command::Process;
use lockgate_harness::kcat::KcatRecord;
use lockgate_harness::program::{ProgramEnvironment, installed, workspace};
use lockgate_harness::until;
use tempfile::NamedTempFile;

use super::TIMEOUT;

pub(super) const TOPIC: &str = "orders";
pub(super) const PARTITIONS: i32 = 4;

/// One producer at a time, and the acknowledgements of all so far.
pub(super) struct Load {
    environment: ProgramEnvironment,
    producer: Option<Process>,
    starts: usize,
    output: NamedTempFile,
}

#[derive(Debug)]
struct Acknowledgement {
    partition: i32,
    offset: i64,
    value: String,
}

impl Load {
    pub(super) fn new(environment: ProgramEnvironment) -> Result<Self> {
        Ok(Self { environment, producer: None, starts: 0, output: NamedTempFile::new()? })
    }

    /// Starts a producer, which reads the CA file only now, and waits until it writes.
    pub(super) fn start(&mut self) -> Result<()> {
        self.starts += 1;
        self.environment.prefix = self.starts.to_string();
        let mut command = self.environment.command(&installed("venv/bin/python")?);
        command.arg(workspace().join("tests/clients/python/drill_client.py")).args([TOPIC, &PARTITIONS.to_string()]);
        command.stdin(Stdio::piped()).stdout(File::options().append(true).open(self.output.path())?);
        self.producer = Some(Process(command.spawn()?));
        self.wait_for_progress()
    }

    /// Ends the producer when all its records are acknowledged.
    pub(super) fn stop(&mut self) -> Result<()> {
        let mut producer = self.producer.take().context("no producer runs")?;
        drop(producer.0.stdin.take());
        producer.succeeds(TIMEOUT, "the producer has delivered its records")
    }

    /// Waits until each partition has acknowledged another record.
    pub(super) fn wait_for_progress(&mut self) -> Result<()> {
        let before = self.output.as_file().metadata()?.len() as usize;
        until(TIMEOUT, "each partition acknowledges a record", || {
            if let Some(status) = self.producer.as_mut()?.0.try_wait().ok()? {
                return Some(Err(anyhow::anyhow!("the producer has ended with {status}")));
            }
            // The first of the new lines may have been begun before.
            let text = fs::read_to_string(self.output.path()).ok()?;
            let partitions: BTreeSet<_> =
                text[before..].lines().skip(1).filter_map(|line| line.split(' ').next()).collect();
            (partitions.len() == PARTITIONS as usize).then_some(Ok(()))
        })?
    }

    fn acknowledgements(&self) -> Result<Vec<Acknowledgement>> {
        let text = fs::read_to_string(self.output.path())?;
        let mut all = Vec::new();
        // The last line may be incomplete.
        for line in text.split_inclusive('\n').filter(|line| line.ends_with('\n')) {
            let words: Vec<_> = line.split_whitespace().collect();
            let [partition, offset, value] = words[..] else { bail!("the producer has printed {line:?}") };
            all.push(Acknowledgement {
                partition: partition.parse()?,
                offset: offset.parse()?,
                value: value.to_owned(),
            });
        }
        Ok(all)
    }

    /// Fails unless each acknowledged record is stored at its offset, and no record twice.
    pub(super) fn check(&self, stored: &[KcatRecord]) -> Result<()> {
        let values: BTreeMap<_, _> =
            stored.iter().map(|record| ((record.partition, record.offset), record.value())).collect();
        let acknowledged = self.acknowledgements()?;
        let lost: Vec<_> = acknowledged
            .iter()
            .filter(|record| values.get(&(record.partition, record.offset)) != Some(&&*record.value))
            .collect();
        if let Some(first) = lost.first() {
            bail!("{} of {} acknowledged records are lost, the first is {first:?}", lost.len(), acknowledged.len());
        }
        let distinct: BTreeSet<_> = values.values().collect();
        ensure!(distinct.len() == stored.len(), "{} records are stored twice", stored.len() - distinct.len());
        eprintln!("all {} acknowledged records are stored", acknowledged.len());
        Ok(())
    }
}
