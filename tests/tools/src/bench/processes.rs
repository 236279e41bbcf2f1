//! The processes of one side of a comparison, and what they use during a round of a load.

use std::fs;
use std::time::Instant;

use anyhow::{Context, Result};
use lockgate_harness::broker::{Broker, usage_of};
use lockgate_harness::kafka::Kafka;

use super::measure::mib;

/// The unit of times in `/proc`.
const TICKS_PER_SECOND: f64 = 100.0;
/// With a smaller share of idle CPU time, a latency shows the wait for the processor, and says nothing about the broker.
const MIN_IDLE_SHARE: f64 = 0.1;

/// Process ids.
pub(super) struct Processes(pub(super) Vec<u32>);

/// One run of a load.
pub(super) struct Round<T> {
    pub(super) result: T,
    pub(super) seconds: f64,
    pub(super) cpu_seconds: f64,
    /// The part of `cpu_seconds` that the compiler threads of JVMs have used.
    pub(super) compiler_seconds: f64,
    /// The share of the whole machine's CPU time that was not used.
    pub(super) idle_share: f64,
}

impl<T> Round<T> {
    pub(super) fn percent_of_a_core(&self) -> f64 {
        100.0 * self.cpu_seconds / self.seconds
    }

    pub(super) fn cpu_seconds_per_gib(&self, bytes: u64) -> f64 {
        self.cpu_seconds * 1024.0 / mib(bytes)
    }

    /// Returns a latency of this round, or NaN if the machine had no idle CPU. Tables show no number for NaN.
    pub(super) fn valid_latency(&self, millis: f64) -> f64 {
        if self.idle_share >= MIN_IDLE_SHARE { millis } else { f64::NAN }
    }
}

impl Processes {
    pub(super) fn of_brokers(brokers: &[Broker]) -> Result<Self> {
        Ok(Self(brokers.iter().map(Broker::process_id).collect::<Result<_>>()?))
    }

    pub(super) fn of_kafka(nodes: &[Kafka]) -> Result<Self> {
        Ok(Self(nodes.iter().map(Kafka::process_id).collect::<Result<_>>()?))
    }

    pub(super) fn measure<T>(&self, load: impl FnOnce() -> Result<T>) -> Result<Round<T>> {
        let compiler_before = self.compiler_seconds()?;
        let machine_before = MachineTicks::now()?;
        let cpu_before = self.cpu_seconds()?;
        let began = Instant::now();

        let result = load()?;

        let machine = MachineTicks::now()?;
        Ok(Round {
            result,
            seconds: began.elapsed().as_secs_f64(),
            cpu_seconds: self.cpu_seconds()? - cpu_before,
            compiler_seconds: self.compiler_seconds()? - compiler_before,
            idle_share: (machine.idle - machine_before.idle) / (machine.all - machine_before.all),
        })
    }

    /// The peak resident size of the largest process.
    pub(super) fn peak_mib(&self) -> Result<f64> {
        let mut peak_bytes = 0;
        for &process in &self.0 {
            peak_bytes = peak_bytes.max(usage_of(process)?.peak_bytes);
        }
        Ok(mib(peak_bytes))
    }

    fn cpu_seconds(&self) -> Result<f64> {
        self.0.iter().map(|&process| Ok(usage_of(process)?.cpu_seconds)).sum()
    }

    fn compiler_seconds(&self) -> Result<f64> {
        let mut ticks = 0.0;
        for process in &self.0 {
            for thread in fs::read_dir(format!("/proc/{process}/task"))? {
                // The thread may have ended since the listing.
                let stat = fs::read_to_string(thread?.path().join("stat")).unwrap_or_default();
                ticks += compiler_ticks(&stat)?;
            }
        }
        Ok(ticks / TICKS_PER_SECOND)
    }
}

/// Returns the CPU time in a thread's `stat` file if the thread is a JVM's compiler, and otherwise 0.
fn compiler_ticks(stat: &str) -> Result<f64> {
    const FIELDS_BETWEEN_NAME_AND_TIMES: usize = 11;

    // The kernel cuts a name such as "C2 CompilerThread0" after 15 bytes.
    let Some((_, fields)) = stat.split_once(" CompilerThre) ") else { return Ok(0.0) };
    let user_and_system = fields.split(' ').skip(FIELDS_BETWEEN_NAME_AND_TIMES).take(2);
    user_and_system.map(|ticks| Ok(ticks.parse::<f64>()?)).sum()
}

/// The time of all cores since the machine's start.
struct MachineTicks {
    all: f64,
    idle: f64,
}

impl MachineTicks {
    fn now() -> Result<Self> {
        let stat = fs::read_to_string("/proc/stat")?;
        let line = stat.lines().next().context("/proc/stat is empty")?;
        let ticks = line.split_whitespace().skip(1).map(str::parse).collect::<Result<Vec<f64>, _>>()?;

        let [user, nice, system, idle, iowait, irq, softirq, steal] =
            *ticks.first_chunk().context("/proc/stat has too few columns")?;
        Ok(Self { all: user + nice + system + idle + iowait + irq + softirq + steal, idle: idle + iowait })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_compiler_threads_count_as_compiler_time() -> Result<()> {
        let stat = "812 (C2 CompilerThre) S 1 799 799 0 -1 4194368 9051 0 0 0 1530 12 0 0 20 0 97 0";
        assert_eq!(compiler_ticks(stat)?, 1542.0);
        assert_eq!(compiler_ticks(&stat.replace("C2 CompilerThre", "GC Thread#0"))?, 0.0);
        Ok(())
    }

    #[test]
    fn machine_without_idle_cpu_has_no_latency() {
        let round = Round { result: (), seconds: 1.0, cpu_seconds: 1.0, compiler_seconds: 0.0, idle_share: 0.3 };
        assert_eq!(round.valid_latency(7.0), 7.0);
        assert!(Round { idle_share: 0.04, ..round }.valid_latency(7.0).is_nan());
    }
}
