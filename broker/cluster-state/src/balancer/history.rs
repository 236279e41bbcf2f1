//! The recent load of each partition. It stays valid when the partition moves.

use std::collections::HashMap;
use std::time::Duration;

use crate::balancer::{Load, PartitionKey};

/// Adds up each partition's traffic in two windows of time, the current and the previous one. So a burst of any size is
/// forgotten after two windows, which a decaying mean would not ensure.
#[derive(Default)]
pub(crate) struct LoadHistory {
    measured_time: Windows<Duration>,
    /// The two totals of each partition that had traffic.
    totals: HashMap<PartitionKey, Windows<Load>>,
}

#[derive(Default)]
struct Windows<T> {
    current: T,
    previous: T,
}

impl<T: Default> Windows<T> {
    fn start_next(&mut self) {
        self.previous = std::mem::take(&mut self.current);
    }
}

impl LoadHistory {
    /// Adds the loads of all partitions with traffic during `interval`. A new window starts first if the current one has
    /// reached the length `window`.
    pub(crate) fn add<'a>(
        &mut self,
        window: Duration,
        interval: Duration,
        loads: impl Iterator<Item = &'a (PartitionKey, Load)>,
    ) {
        if self.measured_time.current >= window {
            self.measured_time.start_next();
            for totals in self.totals.values_mut() {
                totals.start_next();
            }
            self.totals.retain(|_, totals| totals.previous != Load::default());
        }

        self.measured_time.current += interval;
        for (key, load) in loads {
            let totals = self.totals.entry(*key).or_default();
            totals.current = totals.current.plus(*load, interval.as_secs_f64());
        }
    }

    /// Returns the partition's mean load over both windows.
    pub(crate) fn load(&self, key: PartitionKey) -> Load {
        let Some(totals) = self.totals.get(&key) else { return Load::default() };
        let total = totals.current.plus(totals.previous, 1.0);
        let seconds = (self.measured_time.current + self.measured_time.previous).as_secs_f64();
        divided_by(total, seconds)
    }
}

fn divided_by(load: Load, divisor: f64) -> Load {
    Load::default().plus(load, divisor.recip())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn load_is_the_mean_of_two_windows_and_idle_partitions_are_forgotten() {
        let key = PartitionKey { topic: 1, index: 0 };
        let window = Duration::from_secs(10);
        let interval = Duration::from_secs(5);
        let mut history = LoadHistory::default();
        history.add(window, interval, [(key, Load { bytes_in: 900.0, bytes_out: 300.0, writes: 1.0 })].iter());
        let mut means = vec![history.load(key).bytes()];
        for _ in 0..4 {
            history.add(window, interval, [].iter());
            means.push(history.load(key).bytes());
        }
        assert_eq!(means, [1_200, 600, 400, 300, 0]);
        assert!(history.totals.is_empty());
    }
}
