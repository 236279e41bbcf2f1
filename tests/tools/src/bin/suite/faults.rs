//! `make faults`: seeded runs of a cluster with injected faults, one result line per run.
//!
//! Usage: `suite faults SEEDS [JOBS] [--journal]`, where SEEDS is a number or a range as in `1-200`. With
//! `--journal` all seeds have `cluster.acknowledge = "journal"`, and not only the even ones.

use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Context, Result, ensure};
use lockgate_tools::faults;
use lockgate_tools::faults::plan::FaultPlan;

/// A run mostly waits, so many can run at once.
const JOBS: usize = 4;

pub(crate) fn run(args: &[String]) -> Result<()> {
    let (options, args): (Vec<_>, Vec<_>) = args.iter().cloned().partition(|arg| arg.starts_with("--"));
    let seeds = args.first().context("missing SEEDS, such as 1-20")?;
    let (first, last) = seeds.split_once('-').unwrap_or((seeds, seeds));
    let seeds = first.parse::<u64>()?..=last.parse()?;
    let jobs = args.get(1).map_or(Ok(JOBS), |count| count.parse())?;
    let has_journal = options.contains(&"--journal".to_owned());
    let plan = |seed| if has_journal { FaultPlan::of(seed).with_journal() } else { FaultPlan::of(seed) };

    let wrong = AtomicUsize::new(0);
    let moves = AtomicUsize::new(0);
    faults::run(seeds, jobs, plan, |seed, outcome| {
        moves.fetch_add(outcome.as_ref().map_or(0, |outcome| outcome.moves), Ordering::Relaxed);
        let (clean, finding) = match outcome {
            Ok(outcome) => (outcome.violations.is_empty(), outcome.to_string()),
            Err(error) => (false, format!("{seed:>4} could not be checked: {error:#}")),
        };
        println!("{finding}");
        wrong.fetch_add(usize::from(!clean), Ordering::Relaxed);
    });
    println!("{} moves have finished", moves.into_inner());
    let wrong = wrong.into_inner();
    ensure!(wrong == 0, "{wrong} seeds were not clean");
    Ok(())
}
