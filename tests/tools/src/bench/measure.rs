//! Measurements that all benchmarks share.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use lockgate_harness::broker::{Broker, Usage};

const FILL_STEP_BYTES: u64 = 1 << 30;
/// Whether the kernel has freed pages that were to fill the cache. Further attempts would only make it free more, and
/// a virtual machine's disk can stall while that memory is returned to the host.
static IS_FILLING_FUTILE: AtomicBool = AtomicBool::new(false);

/// What the broker used during a measurement.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cost {
    pub(super) elapsed: Duration,
    /// Processor time of the broker's process (seconds).
    pub(super) cpu: f64,
}

impl Cost {
    /// Runs `work`, and returns what the broker used.
    pub(super) fn of<T>(broker: &Broker, work: impl FnOnce() -> Result<T>) -> Result<(T, Self)> {
        let before = broker.usage()?;
        let started = Instant::now();
        let done = work()?;
        let elapsed = started.elapsed();
        Ok((done, Self { elapsed, cpu: broker.usage()?.cpu_seconds - before.cpu_seconds }))
    }

    pub(super) fn millis(&self) -> f64 {
        self.elapsed.as_secs_f64() * 1e3
    }
}

pub(crate) fn mib(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}

/// Formats a number with two decimals, or as `-` if it is the result of a division by zero.
pub(crate) fn decimal(value: f64) -> String {
    if value.is_finite() { format!("{value:.2}") } else { "-".to_owned() }
}

/// Growth of the resident memory between two moments (bytes).
pub(super) fn growth(before: Usage, after: Usage) -> f64 {
    after.resident_bytes as f64 - before.resident_bytes as f64
}

/// Median and 99th percentile.
#[derive(Clone, Copy, Debug)]
pub(super) struct Latency {
    pub(super) p50: f64,
    pub(super) p99: f64,
}

impl Latency {
    /// `millis` has the duration of each call, and must not be empty.
    pub(super) fn of(mut millis: Vec<f64>) -> Self {
        millis.sort_by(f64::total_cmp);
        Self { p50: millis[millis.len() / 2], p99: millis[millis.len() * 99 / 100] }
    }

    /// Calls `once` so many times (milliseconds).
    pub(super) fn measure(times: usize, mut once: impl FnMut() -> Result<()>) -> Result<Self> {
        let mut millis = Vec::with_capacity(times);
        for _ in 0..times {
            millis.push(timed(&mut once)?.1);
        }
        Ok(Self::of(millis))
    }
}

/// The result of `work`, and how long it took (milliseconds).
pub(super) fn timed<T>(work: impl FnOnce() -> Result<T>) -> Result<(T, f64)> {
    let started = Instant::now();
    let done = work()?;
    Ok((done, started.elapsed().as_secs_f64() * 1e3))
}

/// The median by `key`.
pub(super) fn median<T>(mut runs: Vec<T>, key: impl Fn(&T) -> f64) -> T {
    runs.sort_by(|a, b| key(a).total_cmp(&key(b)));
    runs.swap_remove(runs.len() / 2)
}

/// Fills the page cache first, as on a server that has run for a while: on some machines the first access to free
/// memory is slow, which would hide every difference.
pub(crate) fn fill_page_cache(folder: &Path) -> Result<()> {
    if IS_FILLING_FUTILE.load(Ordering::Relaxed) {
        return Ok(());
    }

    let free = || -> Result<u64> {
        let text = std::fs::read_to_string("/proc/meminfo")?;
        let line = text.lines().find_map(|line| line.strip_prefix("MemFree:")).context("no MemFree")?;
        Ok(line.trim().trim_end_matches(" kB").parse::<u64>()? << 10)
    };
    let mut file = File::options().create(true).truncate(false).read(true).write(true).open(folder.join("filler"))?;
    let mut piece = vec![0; 1 << 20];
    loop {
        let before = free()?;
        let wanted = before.saturating_sub(500 << 20).min(FILL_STEP_BYTES);
        let end = file.seek(SeekFrom::End(0))?;
        file.set_len(end + wanted)?;
        while file.read(&mut piece)? > 0 {}
        if wanted < FILL_STEP_BYTES {
            return Ok(());
        }

        // Under a memory limit, or where the kernel reclaims idle pages by itself, the cache stops growing while memory is free.
        let has_grown = before.saturating_sub(free()?) > wanted / 4;
        if !has_grown {
            IS_FILLING_FUTILE.store(true, Ordering::Relaxed);
            // The remaining pages are freed now, instead of during a measurement.
            return Ok(file.set_len(0)?);
        }
    }
}
