//! A sequence of numbers that has to arrive completely while brokers restart.

use std::collections::BTreeMap;
use std::io::Write;
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::kcat::{Kcat, KcatRecord};

/// An idempotent producer that continues while brokers restart.
pub struct SequenceProducer {
    kcat: Child,
    stop: Arc<AtomicBool>,
    feeding: JoinHandle<Result<u64>>,
}

impl SequenceProducer {
    /// Sends the numbers from 0 on to the topic, about one every 2 ms.
    pub fn start(kcat: &Kcat, topic: &str) -> Result<Self> {
        Self::start_with(kcat, topic, &[])
    }

    pub fn start_with(kcat: &Kcat, topic: &str, flags: &[&str]) -> Result<Self> {
        // There is no timeout here, since the test limits the time.
        let timeout = "message.timeout.ms=0";
        let settings = ["enable.idempotence=true", "linger.ms=20", "partitioner=random", timeout];
        let settings = settings.iter().flat_map(|setting| ["-X", *setting]);
        let args: Vec<_> = ["-P", "-t", topic].into_iter().chain(flags.iter().copied()).chain(settings).collect();
        let mut kcat = kcat.command(&args).stdin(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        let mut input = kcat.stdin.take().context("standard input")?;
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = stop.clone();
        let feeding = thread::spawn(move || {
            let mut number = 0;
            while !stopped.load(Ordering::Relaxed) {
                writeln!(input, "{number}")?;
                number += 1;
                thread::sleep(Duration::from_millis(2));
            }
            Ok(number)
        });
        Ok(Self { kcat, stop, feeding })
    }

    /// Returns how many records were acknowledged, which is all of them.
    pub fn finish(self) -> Result<u64> {
        self.stop.store(true, Ordering::Relaxed);
        let count = self.feeding.join().map_err(|_| anyhow::anyhow!("panicked"))??;
        let output = self.kcat.wait_with_output()?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "not every record was delivered:\n{stderr}");
        Ok(count)
    }
}

/// A member of a group, which reads a topic while brokers come and go.
pub struct Reader {
    kcat: Child,
    stderr: tempfile::NamedTempFile,
}

impl Reader {
    pub fn start(kcat: &Kcat, group: &str, topic: &str) -> Result<Self> {
        let stderr = tempfile::NamedTempFile::new()?;
        let mut command = kcat.command(&["-G", group, "-q", topic]);
        let kcat = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(stderr.reopen()?).spawn()?;
        Ok(Self { kcat, stderr })
    }

    /// Fails if its client reported an error that it did not recover from.
    pub fn finish(mut self) -> Result<()> {
        let ended = self.kcat.try_wait()?;
        let stderr = std::fs::read_to_string(self.stderr.path())?;
        ensure!(ended.is_none() && !stderr.contains("% ERROR"), "the consumer ended with {ended:?}:\n{stderr}");
        Ok(())
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        let _ = self.kcat.kill();
        let _ = self.kcat.wait();
    }
}

/// Fails unless every number below `count` occurs once, in ascending order within each partition.
pub fn each_once(found: &[KcatRecord], count: u64) -> Result<()> {
    let mut last = BTreeMap::new();
    let mut times = vec![0; count as usize];
    for record in found {
        let number: u64 = record.value().parse()?;
        let before = last.insert(record.partition, number);
        ensure!(before.is_none_or(|before| before < number), "{number} after {before:?} in {}", record.partition);
        *times.get_mut(number as usize).with_context(|| format!("{number} was never sent"))? += 1;
    }
    let wrong: Vec<_> = times.iter().enumerate().filter(|(_, times)| **times != 1).take(10).collect();
    ensure!(wrong.is_empty(), "lost or duplicated (number, count): {wrong:?}");
    Ok(())
}
