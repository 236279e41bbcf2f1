//! Warms one side of a comparison with the measured load. A JVM needs minutes until its cost has stopped falling.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::processes::Round;
use super::rows::print_figure;

/// The last quarter of the rounds is compared with the quarter before it, and each has at least this many rounds.
const MIN_COMPARED_ROUNDS: usize = 2;
/// A cost that has fallen by less than this share counts as stable.
const MAX_FALL: f64 = 0.05;
/// A JVM whose compilers use more than this share of its CPU time is still getting faster.
const MAX_COMPILER_SHARE: f64 = 0.05;
const TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// Repeats `run_round` until the side is warm, and records for how long the load ran. All rounds must do the same work.
pub(super) fn warm_up<T>(side: &str, mut run_round: impl FnMut() -> Result<Round<T>>) -> Result<()> {
    let began = Instant::now();
    let mut rounds = Vec::new();
    while !is_warm(&rounds) {
        ensure!(began.elapsed() < TIMEOUT, "{side} is not warm after {} s", TIMEOUT.as_secs());

        let round = run_round()?;
        println!(
            "    {side}, warm-up: {:.1} s, {:.2} CPU s, of which compilers {:.2}",
            round.seconds, round.cpu_seconds, round.compiler_seconds
        );
        rounds.push(round);
    }

    print_figure(&format!("{side}: warm-up, s"), rounds.iter().map(|round| round.seconds).sum());
    Ok(())
}

fn is_warm<T>(rounds: &[Round<T>]) -> bool {
    let mut quarters = rounds.rchunks_exact((rounds.len() / 4).max(MIN_COMPARED_ROUNDS));
    let Some(last) = quarters.next() else { return false };
    let Some(previous) = quarters.next() else { return false };
    if cpu_seconds(last) < (1.0 - MAX_FALL) * cpu_seconds(previous) {
        return false;
    }

    // The cost alone is not enough: it is also stable while a cold JVM takes all the CPU time that the machine has.
    let newest = &rounds[rounds.len() - MIN_COMPARED_ROUNDS..];
    let compiler_seconds: f64 = newest.iter().map(|round| round.compiler_seconds).sum();
    compiler_seconds <= MAX_COMPILER_SHARE * cpu_seconds(newest)
}

fn cpu_seconds<T>(rounds: &[Round<T>]) -> f64 {
    rounds.iter().map(|round| round.cpu_seconds).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rounds_until_warm(costs: &[f64], compiler_seconds: f64) -> Option<usize> {
        let mut rounds = Vec::new();
        for &cpu_seconds in costs {
            rounds.push(Round { result: (), seconds: 1.0, cpu_seconds, compiler_seconds, idle_share: 0.5 });
            if is_warm(&rounds) {
                return Some(rounds.len());
            }
        }
        None
    }

    #[test]
    fn warm_up_lasts_until_the_cost_has_stopped_falling() {
        assert_eq!(rounds_until_warm(&[0.9, 1.0, 1.0, 1.1, 1.0], 0.0), Some(4));
        assert_eq!(rounds_until_warm(&[10.0, 6.6, 4.1, 4.2, 3.8, 3.5, 3.5, 3.6, 3.5], 0.0), Some(8));
    }

    #[test]
    fn jvm_that_still_compiles_is_cold_although_its_cost_is_stable() {
        assert_eq!(rounds_until_warm(&[1.85; 20], 0.3), None);
    }
}
