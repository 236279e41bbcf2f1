//! A cluster of real processes under load and faults, and a check of what its clients saw. The faults come from a seed,
//! but the processes' timing does not, so a seed does not reproduce a run exactly.

pub mod checker;
mod clocks;
mod fixture;
pub mod history;
mod load;
pub mod plan;
pub mod tally;

use std::fmt;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Mutex;
use std::thread;
use std::time::Instant;

use anyhow::{Context, Result};

use self::checker::{Violation, check};
use self::fixture::FaultFixture;
use self::history::Event;
use self::plan::FaultPlan;
use lockgate_harness::program::workspace;

/// The result of one run.
pub struct Outcome {
    pub name: String,
    pub plan: FaultPlan,
    pub seconds: f64,
    pub acknowledged: usize,
    pub transactions: usize,
    pub violations: Vec<Violation>,
    /// Contains the history, the brokers' logs and the plan. Removed after a run without violations.
    pub folder: PathBuf,
}

/// Runs the plans of several seeds concurrently and reports each result. An error means that a run could not be checked.
pub fn run(
    seeds: RangeInclusive<u64>,
    jobs: usize,
    plan: impl Fn(u64) -> FaultPlan + Sync,
    tell: impl Fn(u64, Result<Outcome>) + Sync,
) {
    let seeds = Mutex::new(seeds);
    thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(|| {
                loop {
                    let next = seeds.lock().expect("no panic under the lock").next();
                    let Some(seed) = next else { return };
                    tell(seed, play(&seed.to_string(), plan(seed)));
                }
            });
        }
    });
}

/// Runs one plan.
pub fn play(name: &str, plan: FaultPlan) -> Result<Outcome> {
    let began = Instant::now();
    let folder = workspace().join("target/faults").join(name);
    let _ = std::fs::remove_dir_all(&folder);
    std::fs::create_dir_all(&folder)?;
    std::fs::write(folder.join("plan"), format!("{plan}\n"))?;
    let mut fixture = FaultFixture::start(&plan, &folder).with_context(|| format!("{plan}"))?;
    let played = fixture.play(&plan, &folder);
    let mut violations = fixture.keep_logs(&folder)?;
    drop(fixture);
    let history =
        played.and_then(|path| history::read(&path)).with_context(|| format!("{plan}: {}", folder.display()))?;
    violations.extend(check(&history));
    if violations.is_empty() {
        std::fs::remove_dir_all(&folder)?;
    }
    let count = |wanted: fn(&Event) -> bool| history.iter().filter(|event| wanted(event)).count();
    Ok(Outcome {
        name: name.to_owned(),
        plan,
        seconds: began.elapsed().as_secs_f64(),
        acknowledged: count(|event| matches!(event, Event::Acknowledged { .. })),
        transactions: count(|event| matches!(event, Event::Committed { .. })),
        violations,
        folder,
    })
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = if self.violations.is_empty() { "clean" } else { "WRONG" };
        write!(
            f,
            "{:>4} {verdict} {:.0} s, {} records, {} transactions: {}",
            self.name, self.seconds, self.acknowledged, self.transactions, self.plan
        )?;
        for violation in &self.violations {
            write!(f, "\n     {:?}: {}", violation.kind, violation.what)?;
        }
        match self.violations.is_empty() {
            true => Ok(()),
            false => write!(
                f,
                "\n     logs: {}; again: make faults SEEDS={}{}",
                self.folder.display(),
                self.name,
                if self.plan.journal { " JOURNAL=1" } else { "" }
            ),
        }
    }
}
