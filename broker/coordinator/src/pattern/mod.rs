//! Regular expressions that clients send to select topics or transactional ids. They match whole names. Kafka's syntax is RE2's, which
//! the library almost supports: see [`re2`].
//!
//! A short pattern can be expensive to compile or to match, so both are paid from a budget. It counts [steps](limits), not time, so that all
//! brokers give the same answer under any load.
//!
//! Matching builds an automaton as it goes. A known transition costs next to nothing. A new one costs as much as the states at its
//! ends are large, and a state is as large as the number of places in the pattern that the name may have reached.

pub mod cost;
pub mod limits;
mod re2;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};

use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::hybrid::{CacheError, LazyStateID};
use regex_automata::nfa::thompson::pikevm::PikeVM;
use regex_automata::nfa::thompson::{self, NFA, State, WhichCaptures};
use regex_automata::util::start;
use regex_automata::{Anchored, Input, MatchKind};
use regex_syntax::ast::{self, Ast, Span};
use regex_syntax::hir::translate::Translator;
use regex_syntax::hir::{Hir, Look};

use self::limits::{MAX_REGEX_BYTES, MAX_REGEX_PROGRAM_BYTES, MAX_REGEX_STATE_BYTES, MAX_REGEX_STEPS};
use self::re2::Rewritten;

const SETUP_STEPS: usize = 1_000;
const STEPS_PER_PATTERN_BYTE: usize = 4;
const PROGRAM_BYTES_PER_STEP: usize = 16;
const NAME_BYTES_PER_STEP: usize = 32;
/// A state takes at least a byte for each of its places in the pattern.
const PLACES_PER_STEP: usize = 8;
/// What the caller does with a name that matches: it checks the ACLs, and copies the name.
const MATCH_STEPS: usize = 10;

/// Continues a sentence that names the pattern.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PatternError {
    #[error("has {0} bytes; the limit is {MAX_REGEX_BYTES}")]
    TooLong(usize),
    #[error("is not a valid regular expression: {reason} at byte {position}")]
    Invalid { reason: String, position: usize },
    #[error("needs more than {MAX_REGEX_PROGRAM_BYTES} bytes when compiled; use fewer or smaller repetitions")]
    TooLarge,
    #[error("takes too much work to compile or match; use fewer wildcards, repetitions and case-insensitive classes")]
    TooMuchWork,
}

impl PatternError {
    fn invalid(reason: impl ToString, span: &Span, pattern: &Rewritten) -> Self {
        Self::Invalid { reason: reason.to_string(), position: pattern.origin(span.start.offset) }
    }
}

struct Budget {
    steps_left: usize,
}

impl Budget {
    fn spend(&mut self, steps: usize) -> Result<(), PatternError> {
        self.steps_left = self.steps_left.checked_sub(steps).ok_or(PatternError::TooMuchWork)?;
        Ok(())
    }
}

/// A compiled pattern, with what is left of its budget.
pub(crate) struct NamePattern {
    automaton: DFA,
    /// The states and transitions that are known so far. It is never cleared, so the ids of states stay valid.
    cache: Cache,
    start: LazyStateID,
    /// The steps for entering or leaving each state by a new transition.
    state_steps: HashMap<LazyStateID, usize>,
    is_match_by_final_state: HashMap<LazyStateID, bool>,
    /// Each new transition may have to try these branches, although they do not make its states larger.
    repeated_branches: usize,
    budget: Budget,
}

impl NamePattern {
    /// Refuses most bad patterns, in a time that grows only with their length.
    pub(crate) fn check(text: &str) -> Result<(), PatternError> {
        parse(text, &mut Budget { steps_left: MAX_REGEX_STEPS })?;
        Ok(())
    }

    /// Compiling and all later matches together may take `steps`.
    pub(crate) fn compile(text: &str, steps: usize) -> Result<Self, PatternError> {
        let mut budget = Budget { steps_left: steps };
        let (rewritten, parsed) = parse(text, &mut budget)?;
        let translated = Translator::new()
            .translate(&rewritten.text, &parsed)
            .map_err(|error| PatternError::invalid(error.kind(), error.span(), &rewritten))?;
        let program = compile_program(&Hir::concat(vec![translated, Hir::look(Look::End)]), &mut budget)?;
        let repeated_branches = count_repeated_branches(&program);

        let config = DFA::config()
            .match_kind(MatchKind::All)
            .unicode_word_boundary(true)
            .cache_capacity(MAX_REGEX_STATE_BYTES)
            .minimum_cache_clear_count(Some(0));
        let automaton = DFA::builder().configure(config).build_from_nfa(program).map_err(|_| PatternError::TooLarge)?;

        let mut cache = automaton.create_cache();
        let bytes_before = cache.memory_usage();
        let at_first_byte = start::Config::new().anchored(Anchored::Yes);
        let start = automaton.start_state(&mut cache, &at_first_byte).map_err(|_| PatternError::TooLarge)?;

        let mut pattern = Self {
            automaton,
            cache,
            start,
            state_steps: HashMap::new(),
            is_match_by_final_state: HashMap::new(),
            repeated_branches,
            budget,
        };
        pattern.measure_state(start, bytes_before);
        Ok(pattern)
    }

    pub(crate) fn is_match(&mut self, name: &str) -> Result<bool, PatternError> {
        self.budget.spend(1 + name.len() / NAME_BYTES_PER_STEP)?;
        let is_match = self.run_automaton(name)?;
        if is_match {
            self.budget.spend(MATCH_STEPS)?;
        }
        Ok(is_match)
    }

    fn run_automaton(&mut self, name: &str) -> Result<bool, PatternError> {
        let mut state = self.start;
        for byte in name.bytes() {
            if state.is_tagged() {
                break;
            }
            let known_state = self.automaton.next_state_untagged(&self.cache, state, byte);
            state = if known_state.is_unknown() {
                self.add_transition(state, |automaton, cache| automaton.next_state(cache, state, byte))?
            } else {
                known_state
            };
        }

        if state.is_dead() {
            return Ok(false);
        }
        if state.is_quit() {
            return self.run_program(name);
        }
        if let Some(&is_match) = self.is_match_by_final_state.get(&state) {
            return Ok(is_match);
        }

        let is_match =
            self.add_transition(state, |automaton, cache| automaton.next_eoi_state(cache, state))?.is_match();
        self.is_match_by_final_state.insert(state, is_match);
        Ok(is_match)
    }

    /// Matches without the automaton, which cannot find word boundaries in a name that is not ASCII.
    fn run_program(&mut self, name: &str) -> Result<bool, PatternError> {
        let program = self.automaton.get_nfa();
        let places = program.states().len() + self.repeated_branches;
        self.budget.spend(places * (name.len() + 1) / PLACES_PER_STEP)?;

        let machine = PikeVM::new_from_nfa(program.clone()).map_err(|_| PatternError::TooLarge)?;
        Ok(machine.is_match(&mut machine.create_cache(), Input::new(name).anchored(Anchored::Yes)))
    }

    /// Calls `compute`, which returns the state that follows `from`, and pays for it. The limit of the program bounds a single call.
    fn add_transition(
        &mut self,
        from: LazyStateID,
        compute: impl FnOnce(&DFA, &mut Cache) -> Result<LazyStateID, CacheError>,
    ) -> Result<LazyStateID, PatternError> {
        let bytes_before = self.cache.memory_usage();
        // This fails when the cache is full.
        let to = compute(&self.automaton, &mut self.cache).map_err(|_| PatternError::TooMuchWork)?;

        let to_steps = self.measure_state(to, bytes_before);
        self.budget.spend(self.state_steps[&from] + to_steps + self.repeated_branches / PLACES_PER_STEP)?;
        Ok(to)
    }

    /// Returns the steps of a state. The size of a new one shows in how much the cache has grown.
    fn measure_state(&mut self, state: LazyStateID, bytes_before: usize) -> usize {
        let transition_bytes = size_of::<LazyStateID>() << self.automaton.byte_classes().stride2();
        let state_bytes = self.cache.memory_usage().saturating_sub(bytes_before + transition_bytes);
        *self.state_steps.entry(state).or_insert(1 + state_bytes / PLACES_PER_STEP)
    }
}

/// Parses a pattern, and pays for its translation in advance.
fn parse(text: &str, budget: &mut Budget) -> Result<(Rewritten, Ast), PatternError> {
    if text.len() > MAX_REGEX_BYTES {
        return Err(PatternError::TooLong(text.len()));
    }

    let rewritten = Rewritten::of(text);
    budget.spend(SETUP_STEPS + STEPS_PER_PATTERN_BYTE * rewritten.text.len())?;
    let parsed = ast::parse::Parser::new()
        .parse(&rewritten.text)
        .map_err(|error| PatternError::invalid(error.kind(), error.span(), &rewritten))?;
    budget.spend(cost::translation_steps(&parsed))?;
    Ok((rewritten, parsed))
}

/// The work of this grows with the program, so the compiler is stopped at the size that the budget can pay for.
fn compile_program(pattern: &Hir, budget: &mut Budget) -> Result<NFA, PatternError> {
    let max_bytes = MAX_REGEX_PROGRAM_BYTES.min(budget.steps_left.saturating_mul(PROGRAM_BYTES_PER_STEP));
    let config = thompson::Config::new().which_captures(WhichCaptures::None).nfa_size_limit(Some(max_bytes));
    match thompson::Compiler::new().configure(config).build_from_hir(pattern) {
        Ok(program) => {
            budget.spend(program.memory_usage() / PROGRAM_BYTES_PER_STEP)?;
            Ok(program)
        }
        Err(_) if max_bytes < MAX_REGEX_PROGRAM_BYTES => Err(PatternError::TooMuchWork),
        Err(_) => Err(PatternError::TooLarge),
    }
}

/// Counts the branches of alternations that lead to the same place as an earlier branch, as the empty ones of `(a||||)` do.
fn count_repeated_branches(program: &NFA) -> usize {
    let mut repeated = 0;
    for state in program.states() {
        if let State::Union { alternates } = state {
            repeated += alternates.len() - alternates.iter().collect::<HashSet<_>>().len();
        }
    }
    repeated
}
