//! The patterns of `patternProperties`: which names they match, and whether two of them can match the same name.
//!
//! A pattern becomes automata, so nothing backtracks. Of what regular expressions cannot do, only lookaheads at the start are
//! understood, as in `^(?!x-)`. For other patterns the answer is "maybe".

use std::collections::{HashMap, HashSet};

use regex_automata::Anchored;
use regex_automata::hybrid::LazyStateID;
use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::nfa::thompson;
use regex_automata::util::start;

use crate::{Budget, SchemaError};

/// Memory of one automaton (bytes): for its definition, and for the states that it reaches.
const NFA_BYTES: usize = 1 << 18;
const CACHE_BYTES: usize = 1 << 18;
const COMPILATION_STEPS: usize = 5_000;
/// A longer pattern (bytes) does not fit an automaton.
const MAX_PATTERN_BYTES: usize = 1 << 14;
/// Combinations of states that are searched for a name that two patterns match.
const MAX_SEARCHED_STATES: usize = 2_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Match {
    Yes,
    No,
    Maybe,
}

struct Automaton {
    dfa: DFA,
    cache: Cache,
    /// False for a negative lookahead.
    must_match: bool,
    /// Work for one byte.
    steps: usize,
}

pub(super) struct Patterns<'a> {
    /// The indexes of each pattern's automata. `None` if it is not understood.
    compiled: HashMap<&'a str, Option<Vec<usize>>>,
    automata: Vec<Automaton>,
    overlaps: HashMap<[&'a str; 2], bool>,
    budget: &'a Budget,
}

impl<'a> Patterns<'a> {
    pub(super) fn new(budget: &'a Budget) -> Self {
        Self { compiled: HashMap::new(), automata: Vec::new(), overlaps: HashMap::new(), budget }
    }

    pub(super) fn matches(&mut self, pattern: &'a str, name: &str) -> Result<Match, SchemaError> {
        let Some(parts) = self.compile(pattern)? else { return Ok(Match::Maybe) };
        self.budget.spend(self.steps(&parts) * (1 + name.len()) / 4)?;
        let end = self
            .start(&parts)
            .and_then(|start| name.bytes().try_fold(start, |states, byte| self.next(&parts, &states, byte)));
        Ok(match end.and_then(|states| self.accepts(&parts, &states)) {
            Some(true) => Match::Yes,
            Some(false) => Match::No,
            None => Match::Maybe,
        })
    }

    /// False only if no name matches both.
    pub(super) fn may_overlap(&mut self, left: &'a str, right: &'a str) -> Result<bool, SchemaError> {
        let (Some(first), Some(second)) = (self.compile(left)?, self.compile(right)?) else { return Ok(true) };
        if let Some(known) = self.overlaps.get(&[left, right]) {
            return Ok(*known);
        }
        let overlaps = self.may_all_accept(&[first, second].concat())?;
        self.budget.reserve(128)?;
        self.overlaps.insert([left, right], overlaps);
        Ok(overlaps)
    }

    fn may_all_accept(&mut self, parts: &[usize]) -> Result<bool, SchemaError> {
        let class =
            |byte| parts.iter().map(|part| self.automata[*part].dfa.byte_classes().get(byte)).collect::<Vec<_>>();
        let mut bytes: Vec<_> = (0..=u8::MAX).collect();
        bytes.dedup_by_key(|byte| class(*byte));
        self.budget.spend(256 * parts.len())?;
        let Some(start) = self.start(parts) else { return Ok(true) };
        let (mut seen, mut pending) = (HashSet::from([start.clone()]), vec![start]);
        while let Some(states) = pending.pop() {
            self.budget.spend(self.steps(parts) * bytes.len())?;
            if seen.len() > MAX_SEARCHED_STATES || self.accepts(parts, &states) != Some(false) {
                return Ok(true);
            }
            for byte in &bytes {
                let Some(next) = self.next(parts, &states, *byte) else { return Ok(true) };
                let has_failed =
                    parts.iter().zip(&next).any(|(part, state)| state.is_dead() && self.automata[*part].must_match);
                if !has_failed && seen.insert(next.clone()) {
                    pending.push(next);
                }
            }
        }
        Ok(false)
    }

    fn steps(&self, parts: &[usize]) -> usize {
        parts.iter().map(|part| self.automata[*part].steps).sum()
    }

    /// This and the next two are `None` if an automaton has no room for further states.
    fn start(&mut self, parts: &[usize]) -> Option<Vec<LazyStateID>> {
        let config = start::Config::new().anchored(Anchored::Yes);
        let start = |part: &usize| {
            let Automaton { dfa, cache, .. } = &mut self.automata[*part];
            dfa.start_state(cache, &config).ok()
        };
        parts.iter().map(start).collect()
    }

    fn next(&mut self, parts: &[usize], states: &[LazyStateID], byte: u8) -> Option<Vec<LazyStateID>> {
        let next = |(part, state): (&usize, &LazyStateID)| {
            let Automaton { dfa, cache, .. } = &mut self.automata[*part];
            dfa.next_state(cache, *state, byte).ok()
        };
        parts.iter().zip(states).map(next).collect()
    }

    fn accepts(&mut self, parts: &[usize], states: &[LazyStateID]) -> Option<bool> {
        parts.iter().zip(states).try_fold(true, |all, (part, state)| {
            let Automaton { dfa, cache, must_match, .. } = &mut self.automata[*part];
            Some(all & (dfa.next_eoi_state(cache, *state).ok()?.is_match() == *must_match))
        })
    }

    fn compile(&mut self, pattern: &'a str) -> Result<Option<Vec<usize>>, SchemaError> {
        self.budget.spend(2 + pattern.len() / 32)?;
        if pattern.len() > MAX_PATTERN_BYTES {
            return Ok(None);
        }
        if !self.compiled.contains_key(pattern) {
            self.budget.spend(translation_steps(pattern))?;
            let parts = without_lookaheads(pattern).into_iter().map(|(part, must_match)| self.add(&part, must_match));
            let indexes = parts.collect::<Result<_, _>>()?;
            self.compiled.insert(pattern, indexes);
        }
        Ok(self.compiled[pattern].clone())
    }

    /// Adds an automaton that accepts all names in which the pattern is found, and returns its index.
    fn add(&mut self, pattern: &str, must_match: bool) -> Result<Option<usize>, SchemaError> {
        self.budget.spend(COMPILATION_STEPS + 50 * pattern.len())?;
        let Ok(translated) = jsonschema_regex::to_rust_regex(pattern) else { return Ok(None) };
        // Clearing the cache would invalidate the states of a search.
        let config = DFA::config().match_kind(regex_automata::MatchKind::All).cache_capacity(CACHE_BYTES);
        let built = DFA::builder()
            .configure(config.minimum_cache_clear_count(Some(0)))
            .thompson(thompson::Config::new().nfa_size_limit(Some(NFA_BYTES)))
            .build(&format!("(?s:.*)(?:{translated})(?s:.*)"));
        let Ok(dfa) = built else { return Ok(None) };
        self.budget.reserve(2 * dfa.get_nfa().memory_usage() + CACHE_BYTES)?;
        let (cache, steps) = (dfa.create_cache(), 2 + dfa.get_nfa().states().len() / 128);
        self.automata.push(Automaton { dfa, cache, must_match, steps });
        Ok(Some(self.automata.len() - 1))
    }
}

/// The translation from ECMAScript's syntax parses a pattern again after each escape.
pub(super) fn translation_steps(pattern: &str) -> usize {
    pattern.len() * (1 + pattern.matches('\\').count() / 2)
}

/// Patterns that together mean the same, each with whether a name has to match it: `^(?!a)b` is "not `^(?:a)`" and `^b`.
fn without_lookaheads(pattern: &str) -> Vec<(String, bool)> {
    let split = || {
        let (mut rest, mut parts) = (pattern.strip_prefix('^')?, Vec::new());
        while rest.starts_with("(?=") || rest.starts_with("(?!") {
            let (end, _) = outside_groups(rest).find(|(_, byte)| *byte == b')')?;
            parts.push((format!("^(?:{})", &rest[3..end]), rest.starts_with("(?=")));
            rest = &rest[end + 1..];
        }
        parts.push((format!("^{rest}"), true));
        let is_sequence = !rest.starts_with(['*', '+', '?', '{']) && outside_groups(rest).all(|(_, byte)| byte != b'|');
        is_sequence.then_some(parts)
    };
    split().unwrap_or_else(|| vec![(pattern.to_owned(), true)])
}

/// The bytes of a pattern, with their offsets, that are not escaped and after which no group or class is open.
fn outside_groups(pattern: &str) -> impl Iterator<Item = (usize, u8)> {
    let (mut depth, mut in_class, mut escaped) = (0, false, false);
    pattern.bytes().enumerate().filter(move |(_, byte)| {
        if std::mem::take(&mut escaped) {
            return false;
        }
        match byte {
            b'\\' => escaped = true,
            b'[' | b']' => in_class = *byte == b'[',
            b'(' if !in_class => depth += 1,
            b')' if !in_class => depth -= 1,
            _ => {}
        }
        depth == 0 && !in_class
    })
}
