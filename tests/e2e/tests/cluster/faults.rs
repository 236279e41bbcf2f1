//! A cluster of real processes with injected faults, checked by the results of its clients.

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use lockgate_tools::faults::plan::FaultPlan;
use lockgate_tools::faults::run;

/// Number of seeds in this test. `make test-seeds` and `make faults` run more.
const SEEDS: u64 = 6;
const JOBS: usize = 3;
/// Other tests share the machine, so a cluster gets four times as long to recover as in `make faults`.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);

#[test]
fn acknowledgements_are_correct_and_cluster_recovers_under_all_faults() -> Result<()> {
    let failures = Mutex::new(Vec::new());
    let compacted = AtomicUsize::new(0);
    let expired = AtomicUsize::new(0);

    let plan = |seed| FaultPlan { recovery_timeout: RECOVERY_TIMEOUT, ..FaultPlan::of(seed) };
    run(1..=lockgate_harness::longer(SEEDS), JOBS, plan, |seed, outcome| {
        let failure = match outcome {
            Ok(outcome) if outcome.violations.is_empty() => {
                compacted.fetch_add(outcome.compacted, Ordering::Relaxed);
                expired.fetch_add(outcome.expired, Ordering::Relaxed);
                return println!("{outcome}");
            }
            Ok(outcome) => outcome.to_string(),
            Err(error) => format!("{seed:>4} could not be checked: {error:#}"),
        };
        failures.lock().expect("no panic under the lock").push(failure);
    });

    let failures = failures.into_inner()?;
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    ensure!(compacted.into_inner() > 0 && expired.into_inner() > 0, "not exercised: compaction or retention");
    Ok(())
}
