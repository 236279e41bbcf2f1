//! Plain durable writes beside a benchmark, which show what the disk allowed in the same seconds.

use std::io::Write;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;

use super::measure::Latency;

/// More frequent writes would keep a slow disk busy by themselves.
const INTERVAL: Duration = Duration::from_millis(100);
const WRITE_BYTES: usize = 16 << 10;
/// The disk is at rest when no write has taken [`STALL_MS`] for this long.
const QUIET_TIME: Duration = Duration::from_secs(3);
const STALL_MS: f64 = 50.0;
const MAX_REST: Duration = Duration::from_secs(60);

/// The result of a benchmark, and the p99 of the writes beside it.
pub(crate) struct Probed<T> {
    pub(crate) result: T,
    pub(crate) disk_p99_ms: f64,
}

/// Writes out what earlier loads have left in the page cache, and waits until the disk has stopped stalling.
/// A virtual disk can also stall while the machine returns freed memory to its host, which it does every two seconds.
pub(super) fn let_disk_rest() -> Result<()> {
    rustix::fs::sync();

    let began = Instant::now();
    while began.elapsed() < MAX_REST {
        let probed = probe_disk(|| {
            thread::sleep(QUIET_TIME);
            Ok(())
        })?;
        if probed.disk_p99_ms < STALL_MS {
            return Ok(());
        }
    }

    println!("    The disk still stalls after {} s without a load.", MAX_REST.as_secs());
    Ok(())
}

/// Runs `work`, and meanwhile appends to a temporary file.
pub(crate) fn probe_disk<T>(work: impl FnOnce() -> Result<T>) -> Result<Probed<T>> {
    let (running, ended) = channel();
    let probe = thread::spawn(move || append_until(&ended));
    let result = work();
    drop(running);
    let latency = probe.join().expect("the probe does not panic")?;
    Ok(Probed { result: result?, disk_p99_ms: latency.p99 })
}

/// A write counts from the time at which it was due, as a producer's record does. Otherwise a stall would count only once.
fn append_until(ended: &Receiver<()>) -> Result<Latency> {
    let mut file = tempfile::tempfile()?;
    let mut millis = Vec::new();
    let mut next = Instant::now();
    loop {
        let mut written = Vec::new();
        while next <= Instant::now() {
            file.write_all(&[7; WRITE_BYTES])?;
            written.push(next);
            next += INTERVAL;
        }
        file.sync_data()?;
        millis.extend(written.iter().map(|due| due.elapsed().as_secs_f64() * 1e3));
        if ended.recv_timeout(next.saturating_duration_since(Instant::now())) != Err(RecvTimeoutError::Timeout) {
            return Ok(Latency::of(millis));
        }
    }
}
