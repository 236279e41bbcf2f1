//! Seeded simulation of the moves of one partition among three shards: owners that crash or go on after a takeover, lost journals,
//! old catalogs, and messages that are late, lost or repeated. Transactions, compaction, retention and the topic's deletion go on
//! meanwhile.
//!
//! The [`super::rules`] and the ranges of scans are the real ones. Shards and the catalog are a model ([`world`]).

mod checks;
mod mutation;
mod steps;
mod world;

use rand::RngExt as _;

use self::mutation::Mutation;
use self::world::{Counts, GARBAGE_AGE, OwnerId, SHARDS, World};

const STEPS: usize = 2_000;
/// Rounds without faults that finish a move, or empty all loans.
const SETTLING_ROUNDS: usize = 6;

impl World {
    fn step(&mut self, step: usize) {
        let shard = if self.random.random() { self.catalog().shard } else { self.random.random_range(0..SHARDS) };
        let owner = self.any_owner(shard);
        match self.random.random_range(0..1_000) {
            0..40 => self.now += 1,
            40..55 => self.take_over(shard),
            55..175 => self.flush(shard),
            175..225 => self.learn_catalog(owner),
            225..235 => self.create(owner),
            235..325 => self.append(owner),
            325..340 => self.trim(owner),
            340..355 => self.compact(owner),
            355..375 => self.start_move(),
            375..435 => self.seal_any(),
            435..515 => self.export_any(),
            515..605 => self.ask_loans(owner),
            605..675 => self.shrink_loans(owner),
            675..715 => self.start_read(owner),
            715..730 => self.finish_read(),
            730..740 => self.delete_rows(owner),
            740..742 if step > STEPS * 3 / 4 => self.delete_topic(),
            _ => self.deliver_any(),
        }
    }

    /// Runs every step once, in order, at the newest owners.
    fn round_without_faults(&mut self) {
        self.now += GARBAGE_AGE;
        if let Some(running) = self.running {
            self.seal(self.newest(running.source), running);
            self.export(self.newest(running.source), running);
        }
        for shard in 0..SHARDS {
            let owner: OwnerId = self.newest(shard);
            self.owner(owner).catalog = self.catalogs.len() - 1;
            self.create(owner);
            self.delete_rows(owner);
            self.shrink_loans(owner);
            self.ask_loans(owner);
        }
        for _ in 0..2 {
            for shard in 0..SHARDS {
                self.flush_all(shard);
            }
            for message in std::mem::take(&mut self.messages) {
                self.deliver(&message);
            }
        }
    }

    fn settle(&mut self) {
        self.has_faults = false;
        for _ in 0..SETTLING_ROUNDS {
            self.round_without_faults();
        }
        let owner = self.newest(self.catalog().shard);
        self.trim(owner);
        for _ in 0..SETTLING_ROUNDS {
            self.round_without_faults();
        }
        for _ in 0..self.reads.len() {
            self.finish_read();
        }
        self.check_nothing_is_left();
    }
}

/// Runs one seed. The error is the first violation.
fn run(seed: u64, mutation: Option<Mutation>) -> Result<Counts, String> {
    let mut world = World::new(seed, mutation);
    for step in 0..STEPS {
        world.step(step);
        if let Some(violation) = world.violation {
            return Err(violation);
        }
    }
    world.settle();
    world.violation.map_or(Ok(world.counts), Err)
}

fn number_from_environment(variable: &str, default: u64) -> u64 {
    std::env::var(variable).ok().and_then(|value| value.parse().ok()).unwrap_or(default)
}

/// `LOCKGATE_LONGER` multiplies the number of seeds. `LOCKGATE_SEED` is the first seed.
#[test]
fn random_faults_lose_no_record_and_leave_no_loan() {
    let first = lockgate_seed::seed();
    let count = 200 * number_from_environment("LOCKGATE_LONGER", 1);
    let outcome = |seed| run(seed, None).unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
    let runs: Vec<Counts> = (first..first + count).map(outcome).collect();
    let total = |count: fn(&Counts) -> u64| runs.iter().map(count).sum::<u64>();
    let totals = [
        ("moves", total(|counts| counts.moves)),
        ("returns", total(|counts| counts.returns)),
        ("moves during transactions", total(|counts| counts.moves_in_transactions)),
        ("lost seals", total(|counts| counts.lost_seals)),
        ("lost imports", total(|counts| counts.lost_imports)),
        ("compacted foreign segments", total(|counts| counts.brought_home)),
        ("foreign reads", total(|counts| counts.foreign_reads)),
        ("reads below a loan", total(|counts| counts.refused_reads)),
        ("deletions during moves", total(|counts| counts.deletions_during_moves)),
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
