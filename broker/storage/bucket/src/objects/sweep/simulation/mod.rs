//! Seeded simulation of the life of data objects: owners that pause and crash, journals, trims, deletions and replacements.
//!
//! The [`Sweeper`], the selection of batches and all rows are the real ones. The bucket, SlateDB and the order of a shard's writes
//! are a model ([`world`]). A sweep can be interrupted before and after each of its requests.

mod mutation;
mod owner;
mod world;

use std::cell::RefCell;
use std::task::{Context, Waker};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use rand::RngExt as _;

use self::mutation::Mutation;
use self::owner::{SimulatedShard, interruption};
use self::world::{Counts, GARBAGE_AGE, World};
use super::Sweeper;

const STEPS: usize = 1_500;
/// Steps in which a sweep finishes a round, if it is not interrupted by faults.
const MAX_ROUND_STEPS: usize = 10_000;

struct Simulation<'a> {
    world: &'a RefCell<World>,
    /// The sweep of each owner.
    sweeps: Vec<LocalBoxFuture<'a, ()>>,
}

impl Simulation<'_> {
    fn take_over(&mut self) {
        let world = self.world;
        let owner = self.world.borrow_mut().take_over();
        let garbage_age = if world.borrow().has(Mutation::NoGarbageAge) { Duration::ZERO } else { GARBAGE_AGE };
        let sweeping = async move {
            let shard = SimulatedShard { world, owner };
            let mut sweeper = Sweeper::new(garbage_age, owner > 0);
            loop {
                sweeper.sweep(&shard).await;
                world.borrow_mut().owners[owner].rounds += 1;
                interruption().await;
            }
        };
        self.sweeps.push(sweeping.boxed_local());
    }

    fn continue_sweep(&mut self, owner: usize) {
        _ = self.sweeps[owner].as_mut().poll(&mut Context::from_waker(Waker::noop()));
    }

    fn step(&mut self) {
        let mut world = self.world.borrow_mut();
        let action = world.random.random_range(0..1_000);
        let newest = world.owners.len() - 1;
        let owner = match world.random.random_range(0..10) {
            0 => world.random.random_range(0..=newest),
            1..4 => newest.saturating_sub(1),
            _ => newest,
        };
        let runs = world.owners[owner].runs(world.now);
        // A former owner learns of its fencing with its next write, so it sweeps for long only with few of them.
        let has_clients = owner == newest || world.random.random_bool(0.05);
        match action {
            0..100 => world.now += Duration::from_secs(1),
            100..104 => {
                if world.random.random() {
                    world.finish_writes(newest);
                }
                drop(world);
                self.take_over();
            }
            104..106 => world.owners[owner].has_ended = true,
            106..110 => {
                let pause = Duration::from_secs(world.random.random_range(1..30));
                world.owners[owner].paused_until = world.now + pause;
            }
            110 => world.lose_object(),
            111..140 if !runs && owner == newest => {
                drop(world);
                self.take_over();
            }
            _ if !runs => {}
            111..270 if !has_clients => {}
            111..230 => world.append(owner),
            230..245 => world.trim(owner),
            245..260 => world.replace(owner),
            260 => world.delete_partition(owner),
            261..290 => world.drain(owner),
            290..340 => world.end_group(owner),
            340..430 => world.upload(owner),
            430..520 => world.commit(owner),
            520..580 => world.flush(owner),
            580..600 => world.finish_writes(owner),
            _ => {
                let polls = world.random.random_range(1..4);
                drop(world);
                for _ in 0..polls {
                    self.continue_sweep(owner);
                }
            }
        }
    }

    /// Ends the faults. The newest owner then has to delete all dead objects, also those that its predecessors upload only now.
    fn settle(&mut self) {
        self.world.borrow_mut().has_faults = false;
        if self.world.borrow().owners.last().is_some_and(|owner| owner.has_ended) {
            self.take_over();
        }
        let newest = self.sweeps.len() - 1;
        for owner in 0..=newest {
            self.world.borrow_mut().finish_writes(owner);
        }
        let rounds = |world: &RefCell<World>| world.borrow().owners[newest].rounds;
        // The sweep runs until the next listing, and the deletion of what that finds.
        let last_round = (rounds(self.world) + 1) * super::LISTING_BACKOFF + 2;
        for round in rounds(self.world)..last_round {
            self.world.borrow_mut().now += GARBAGE_AGE;
            let has_finished = (0..MAX_ROUND_STEPS).any(|_| {
                self.continue_sweep(newest);
                self.world.borrow_mut().finish_writes(newest);
                rounds(self.world) > round
            });
            assert!(has_finished, "the sweep hangs");
        }
    }
}

/// Runs one seed. The error is the first violation.
fn run(seed: u64, mutation: Option<Mutation>) -> Result<Counts, String> {
    let world = RefCell::new(World::new(seed, mutation));
    let mut simulation = Simulation { world: &world, sweeps: Vec::new() };
    simulation.take_over();
    for _ in 0..STEPS {
        simulation.step();
        world.borrow_mut().check()?;
    }
    simulation.settle();
    world.borrow_mut().check()?;
    world.borrow().check_nothing_is_left()?;
    Ok(world.borrow().counts)
}

fn number_from_environment(variable: &str, default: u64) -> u64 {
    std::env::var(variable).ok().and_then(|value| value.parse().ok()).unwrap_or(default)
}

/// `LOCKGATE_LONGER` multiplies the number of seeds. `LOCKGATE_SEED` is the first seed.
#[test]
fn random_faults_lose_no_record_and_leave_no_dead_object() {
    let first = lockgate_seed::seed();
    let count = 200 * number_from_environment("LOCKGATE_LONGER", 1);
    let outcome = |seed| run(seed, None).unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
    let runs: Vec<Counts> = (first..first + count).map(outcome).collect();
    let total = |count: fn(&Counts) -> u64| runs.iter().map(count).sum::<u64>();
    let totals = [
        ("deleted objects", total(|counts| counts.deleted)),
        ("deletions by former owners", total(|counts| counts.deleted_by_former_owners)),
        ("uploads by former owners", total(|counts| counts.late_uploads)),
        ("changes from journals", total(|counts| counts.recovered)),
        ("replaced pointers", total(|counts| counts.replaced_pointers)),
        ("drained prefixes", total(|counts| counts.drains)),
    ];
    println!("{count} seeds: {totals:?}");
    for (what, total) in totals {
        assert!(total > count / 10, "too few {what}: {total}");
    }
}

#[test]
fn checker_detects_every_mutation() {
    for (mutation, expected) in Mutation::ALL {
        let violation = |seed| run(seed, Some(mutation)).err().filter(|violation| violation.contains(expected));
        match (1..2_000).find_map(|seed| Some((seed, violation(seed)?))) {
            Some((seed, violation)) => {
                assert!(run(seed, None).is_ok(), "seed {seed} also fails without {mutation:?}");
                println!("{mutation:?}: seed {seed}: {violation}");
            }
            None => panic!("{mutation:?} is not detected"),
        }
    }
}
