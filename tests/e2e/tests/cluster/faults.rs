//! A cluster of real processes with injected faults, checked by the results of its clients.

use std::sync::Mutex;

use anyhow::{Result, ensure};
use lockgate_tools::faults::checker::Kind;
use lockgate_tools::faults::plan::FaultPlan;
use lockgate_tools::faults::run;

/// `make faults` runs more.
const SEEDS: std::ops::RangeInclusive<u64> = 1..=12;
const SIDE_BY_SIDE: usize = 3;
/// Number of runs that are checked, and how many of them must have no violation at all.
const JUDGED: usize = 10;
const LEAST: usize = 3;

/// Recovery times depend on the machine, which runs other tests as well, so only `make faults` checks them. The
/// promises to clients hold on any machine.
#[test]
fn acknowledgements_are_correct_under_all_faults() -> Result<()> {
    let (wrong, whole, judged) = (Mutex::new(Vec::new()), Mutex::new(0), Mutex::new(0));
    let plan = |seed: u64| match seed.is_multiple_of(2) {
        true => FaultPlan::of(seed).with_journal(),
        false => FaultPlan::of(seed),
    };
    run(SEEDS, SIDE_BY_SIDE, plan, |seed, outcome| match outcome {
        Ok(outcome) => {
            println!("{outcome}");
            if outcome.violations.iter().any(|violation| violation.kind != Kind::Stuck) {
                wrong.lock().expect("no panic under the lock").push(outcome.to_string());
            }
            *judged.lock().expect("no panic under the lock") += 1;
            *whole.lock().expect("no panic under the lock") += usize::from(outcome.violations.is_empty());
        }
        Err(error) => println!("{seed} could not be judged: {error:#}"),
    });
    let (wrong, whole, judged) = (wrong.into_inner()?, whole.into_inner()?, judged.into_inner()?);
    ensure!(wrong.is_empty(), "{}", wrong.join("\n"));
    ensure!(judged >= JUDGED, "only {judged} runs could be judged");
    ensure!(whole >= LEAST, "only {whole} runs came to a good end");
    Ok(())
}
