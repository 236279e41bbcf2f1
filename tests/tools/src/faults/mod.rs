//! A cluster of real processes under load and faults, and a check of what its clients saw. The faults come from a seed,
//! but the processes' timing does not, so a seed does not reproduce a run exactly.

pub mod checker;
pub mod clocks;
mod fixture;
pub mod history;
pub mod load;
pub mod plan;
pub mod upgrade;

use std::fmt;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use self::checker::{Kind, Violation, check, check_moves, removed_records};
use self::fixture::{FaultFixture, keep_logs};
use self::history::{Entry, Event};
use self::plan::FaultPlan;
use crate::bench::store::Traffic;
use lockgate_harness::moves::MoveEvent;
use lockgate_harness::program::workspace;

/// The result of one run.
pub struct Outcome {
    pub name: String,
    pub plan: FaultPlan,
    pub seconds: f64,
    pub acknowledged: usize,
    pub transactions: usize,
    /// Moves of partitions that have finished.
    pub moves: usize,
    /// Records that compaction has removed, and those that retention has.
    pub compacted: usize,
    pub expired: usize,
    /// The requests for data objects.
    pub objects: Traffic,
    /// How often `acknowledge = "auto"` has switched to the bucket, and back.
    pub switches: [usize; 2],
    pub violations: Vec<Violation>,
    /// Contains the history, the moves, the brokers' logs and the plan. Removed after a run without violations.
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
    let folder = empty_folder(name)?;
    std::fs::write(folder.join("plan"), format!("{plan}\n"))?;

    let mut fixture = FaultFixture::start(&plan, &folder).with_context(|| format!("{plan}"))?;
    let played = fixture.play(&plan, &folder);
    let mut violations = fixture.wait_for_leavers(plan.recovery_timeout);
    violations.extend(keep_logs(&fixture.cluster, &folder)?);
    let objects = fixture.data_objects();
    let switches = fixture.switches();
    drop(fixture);

    let read = played.and_then(|played| Ok((history::read(&played.history)?, played.moves)));
    let (history, moves) = read.with_context(|| format!("{plan}: {}", folder.display()))?;
    let (compacted, expired) = removed_records(&history);
    violations.extend(check(&history));
    violations.extend(check_moves(&moves));
    violations.extend(not_exercised(objects, switches));

    if violations.is_empty() {
        std::fs::remove_dir_all(&folder)?;
    }
    Ok(Outcome {
        name: name.to_owned(),
        plan,
        seconds: began.elapsed().as_secs_f64(),
        acknowledged: count(&history, |event| matches!(event, Event::Acknowledged { .. })),
        transactions: count(&history, |event| matches!(event, Event::Committed { .. })),
        moves: finished_moves(&moves),
        compacted,
        expired,
        objects,
        switches,
        violations,
        folder,
    })
}

/// The folder for the history and the logs of a run.
fn empty_folder(name: &str) -> Result<PathBuf> {
    let folder = workspace().join("target/faults").join(name);
    let _ = std::fs::remove_dir_all(&folder);
    std::fs::create_dir_all(&folder)?;
    Ok(folder)
}

fn count(history: &[Entry], is_counted: fn(&Event) -> bool) -> usize {
    history.iter().filter(|entry| is_counted(&entry.event)).count()
}

fn finished_moves(events: &[(Duration, MoveEvent)]) -> usize {
    events.iter().filter(|(_, event)| matches!(event, MoveEvent::Finished { .. })).count()
}

fn not_exercised(objects: Traffic, [to_bucket, to_journal]: [usize; 2]) -> Option<Violation> {
    let counts = [
        (objects.puts, "no data object was written"),
        (objects.read_bytes, "no data object was read"),
        (objects.deleted_objects, "no data object was deleted"),
        (to_bucket as u64, "auto has not switched to the bucket"),
        (to_journal as u64, "auto has not switched back to the journal"),
    ];
    let (_, missing) = counts.into_iter().find(|(count, _)| *count == 0)?;
    Some(Violation { kind: Kind::NotExercised, what: format!("not exercised: {missing}") })
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = if self.violations.is_empty() { "clean" } else { "WRONG" };
        write!(
            f,
            "{:>4} {verdict} {:.0} s, {} records ({} compacted, {} expired), {} transactions, {} moves, \
             {} data objects ({} deleted), {} switches: {}",
            self.name,
            self.seconds,
            self.acknowledged,
            self.compacted,
            self.expired,
            self.transactions,
            self.moves,
            self.objects.puts,
            self.objects.deleted_objects,
            self.switches.iter().sum::<usize>(),
            self.plan
        )?;
        for violation in &self.violations {
            write!(f, "\n     {:?}: {}", violation.kind, violation.what)?;
        }
        if self.violations.is_empty() {
            return Ok(());
        }
        write!(
            f,
            "\n     logs: {}; again: make faults SEEDS={}{}",
            self.folder.display(),
            self.name,
            if self.plan.journal { " JOURNAL=1" } else { "" }
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn run_has_to_use_data_objects_and_to_switch_in_both_directions() {
        let all = Traffic { puts: 1, read_bytes: 1, deleted_objects: 1, ..Traffic::default() };
        assert_eq!(not_exercised(all, [1, 1]), None);
        assert!(not_exercised(all, [3, 0]).is_some() && not_exercised(all, [0, 1]).is_some());
        for lacking in [Traffic::default(), Traffic { read_bytes: 0, ..all }, Traffic { deleted_objects: 0, ..all }] {
            assert_eq!(not_exercised(lacking, [1, 1]).map(|violation| violation.kind), Some(Kind::NotExercised));
        }
    }
}
