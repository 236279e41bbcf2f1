//! The patterns of `patternProperties`: which names they match, and whether two of them can match the same name.
//!
//! A pattern becomes automata, so nothing backtracks. Of what regular expressions cannot do, lookaheads at the start are
//! understood, as in `^(?!x-)`, and for a given name all lookarounds outside of groups and alternatives. Otherwise the answer is "maybe".

mod lookarounds;

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};

use regex_automata::Anchored;
use regex_automata::hybrid::LazyStateID;
use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::nfa::thompson;
use regex_automata::util::start;

use self::lookarounds::{Piece, pieces, without_lookaheads};
use crate::{Budget, SchemaError};

/// Memory of one automaton (bytes): for its definition, and for the states that it reaches.
pub(super) const NFA_BYTES: usize = 1 << 18;
const CACHE_BYTES: usize = 1 << 18;
pub(super) const COMPILATION_STEPS: usize = 5_000;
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
    /// The pieces of patterns that are not understood as a whole, each with its automaton.
    pieces: HashMap<&'a str, Option<Vec<(Piece, usize)>>>,
    automata: Vec<Automaton>,
    overlaps: HashMap<[&'a str; 2], bool>,
    budget: &'a Budget,
}

impl<'a> Patterns<'a> {
    pub(super) fn new(budget: &'a Budget) -> Self {
        Self {
            compiled: HashMap::new(),
            pieces: HashMap::new(),
            automata: Vec::new(),
            overlaps: HashMap::new(),
            budget,
        }
    }

    pub(super) fn matches(&mut self, pattern: &'a str, name: &str) -> Result<Match, SchemaError> {
        let Some(parts) = self.compile(pattern)? else { return self.matches_pieces(pattern, name) };
        self.budget.spend(self.steps(&parts) * (1 + name.len()) / 4)?;

        let mut end = self.start(&parts);
        for byte in name.bytes() {
            let Some(states) = &end else { break };
            end = self.next(&parts, states, byte);
        }
        Ok(match end.and_then(|states| self.accepts(&parts, &states)) {
            Some(true) => Match::Yes,
            Some(false) => Match::No,
            None => Match::Maybe,
        })
    }

    /// Follows the offsets in the name that can be reached after each piece.
    fn matches_pieces(&mut self, pattern: &'a str, name: &str) -> Result<Match, SchemaError> {
        let Some(pieces) = self.compile_pieces(pattern)? else { return Ok(Match::Maybe) };

        let offsets = || (0..=name.len()).filter(|offset| name.is_char_boundary(*offset));
        let mut reached: BTreeSet<_> = offsets().collect();
        for (piece, part) in pieces {
            self.budget.spend(self.steps(&[part]) * (2 + name.len()).pow(2) / 2)?;
            let mut starts = BTreeSet::new();
            let mut ends = BTreeSet::new();
            for start in offsets().filter(|start| matches!(piece, Piece::Behind(_)) || reached.contains(start)) {
                let Some(found) = self.ends(part, name.as_bytes(), start) else { return Ok(Match::Maybe) };
                if !found.is_empty() {
                    starts.insert(start);
                }
                ends.extend(found);
            }

            match piece {
                Piece::Plain => reached = ends,
                Piece::Ahead(must_match) => reached.retain(|offset| starts.contains(offset) == must_match),
                Piece::Behind(must_match) => reached.retain(|offset| ends.contains(offset) == must_match),
            }
        }
        Ok(if reached.is_empty() { Match::No } else { Match::Yes })
    }

    /// The ends of all matches that begin at this offset.
    fn ends(&mut self, part: usize, name: &[u8], offset: usize) -> Option<Vec<usize>> {
        let Automaton { dfa, cache, .. } = &mut self.automata[part];
        let config = start::Config::new().anchored(Anchored::Yes).look_behind(name[..offset].last().copied());
        let mut state = dfa.start_state(cache, &config).ok()?;

        let mut ends = Vec::new();
        for end in offset..=name.len() {
            // An automaton reports a match one byte late.
            state = match name.get(end) {
                Some(byte) => dfa.next_state(cache, state, *byte).ok()?,
                None => dfa.next_eoi_state(cache, state).ok()?,
            };
            if state.is_match() {
                ends.push(end);
            }
        }
        Some(ends)
    }

    /// One of the shortest texts of at least this length (bytes) that match. `variant` selects among them.
    pub(super) fn example(
        &mut self,
        pattern: &'a str,
        length: usize,
        variant: usize,
    ) -> Result<Option<String>, SchemaError> {
        let Some(parts) = self.compile(pattern)? else { return Ok(None) };
        let mut bytes = self.distinct_bytes(&parts)?;
        let Some(start) = self.start(&parts) else { return Ok(None) };

        // Each variant tries the bytes in another order, but always those of ASCII first.
        let first = variant * 7 % bytes.len();
        bytes.rotate_left(first);
        bytes.sort_by_key(|byte| !byte.is_ascii());

        let mut seen = HashSet::new();
        let mut pending = VecDeque::from([(start, Vec::new())]);
        while let Some((states, text)) = pending.pop_front()
            && seen.len() <= MAX_SEARCHED_STATES
        {
            self.budget.spend(self.steps(&parts) * bytes.len() + text.len() / 8)?;
            if text.len() >= length
                && self.accepts(&parts, &states) == Some(true)
                && let Ok(text) = str::from_utf8(&text)
            {
                return Ok(Some(text.to_owned()));
            }

            for byte in &bytes {
                let Some(next) = self.next(&parts, &states, *byte) else { return Ok(None) };
                if seen.insert((next.clone(), length.min(text.len() + 1))) {
                    pending.push_back((next, [&text[..], &[*byte]].concat()));
                }
            }
        }
        Ok(None)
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

    /// Lists which of the patterns a name matches, for all names. In doubt, a combination is listed.
    pub(super) fn combinations(&mut self, patterns: &[&'a str]) -> Result<Vec<Vec<bool>>, SchemaError> {
        let compiled = patterns.iter().map(|pattern| self.compile(pattern)).collect::<Result<Vec<_>, _>>()?;
        let mut all = self.reachable(&compiled)?.unwrap_or_else(|| vec![vec![None; patterns.len()]]);

        // An unknown result counts both ways: it gets a copy that matches, and becomes false itself at the end.
        for index in 0..patterns.len() {
            self.budget.spend(all.len() * (4 + patterns.len()))?;
            let mut matching: Vec<_> = all.iter().filter(|one| one[index].is_none()).cloned().collect();
            for one in &mut matching {
                one[index] = Some(true);
            }
            all.extend(matching);
        }
        Ok(all.into_iter().map(|one| one.into_iter().map(Option::unwrap_or_default).collect()).collect())
    }

    /// The combinations of the patterns that are understood. `None` if their automata have too many states.
    fn reachable(&mut self, compiled: &[Option<Vec<usize>>]) -> Result<Option<Vec<Vec<Option<bool>>>>, SchemaError> {
        let parts: Vec<_> = compiled.iter().flatten().flatten().copied().collect();
        let bytes = self.distinct_bytes(&parts)?;
        let mut found = BTreeSet::new();
        let Some(start) = self.start(&parts) else { return Ok(None) };

        let mut seen = HashSet::from([(start.clone(), 0)]);
        let mut pending = vec![(start, Vec::new())];
        // With each state goes the start of a character that is not complete yet.
        while let Some((states, unfinished)) = pending.pop() {
            self.budget.spend(compiled.len() + self.steps(&parts) * bytes.len() / 2)?;
            let combination = self.combination(compiled, &states);
            if unfinished.is_empty() {
                found.insert(combination);
            }

            for byte in &bytes {
                let mut character = [&unfinished[..], &[*byte]].concat();
                match str::from_utf8(&character) {
                    Ok(_) => character.clear(),
                    Err(error) if error.error_len().is_some() => continue,
                    Err(_) => {}
                }

                let Some(next) = self.next(&parts, &states, *byte) else { return Ok(None) };
                if seen.len() > MAX_SEARCHED_STATES {
                    return Ok(None);
                }
                if seen.insert((next.clone(), character.len())) {
                    pending.push((next, character));
                }
            }
        }
        Ok(Some(found.into_iter().collect()))
    }

    /// Whether each pattern matches a name that ends in these states, which belong to the patterns' automata in order.
    fn combination(&mut self, compiled: &[Option<Vec<usize>>], states: &[LazyStateID]) -> Vec<Option<bool>> {
        let mut rest = states;
        let mut combination = Vec::new();
        for own in compiled {
            let Some(own) = own else {
                combination.push(None);
                continue;
            };
            let (first, others) = rest.split_at(own.len());
            combination.push(self.accepts(own, first));
            rest = others;
        }
        combination
    }

    /// One byte of each range that all these automata treat alike.
    fn distinct_bytes(&self, parts: &[usize]) -> Result<Vec<u8>, SchemaError> {
        self.budget.spend(256 * parts.len())?;
        let mut bytes = vec![0];
        for byte in 1..=u8::MAX {
            let mut classes = parts.iter().map(|part| self.automata[*part].dfa.byte_classes());
            if classes.any(|class| class.get(byte) != class.get(byte - 1)) {
                bytes.push(byte);
            }
        }
        Ok(bytes)
    }

    fn may_all_accept(&mut self, parts: &[usize]) -> Result<bool, SchemaError> {
        let bytes = self.distinct_bytes(parts)?;
        let Some(start) = self.start(parts) else { return Ok(true) };

        let mut seen = HashSet::from([start.clone()]);
        let mut pending = vec![start];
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

    /// The first states of these automata. Like `next` and `accepts`, it returns `None` if one has no room for further states.
    fn start(&mut self, parts: &[usize]) -> Option<Vec<LazyStateID>> {
        let config = start::Config::new().anchored(Anchored::Yes);
        parts
            .iter()
            .map(|part| {
                let Automaton { dfa, cache, .. } = &mut self.automata[*part];
                dfa.start_state(cache, &config).ok()
            })
            .collect()
    }

    fn next(&mut self, parts: &[usize], states: &[LazyStateID], byte: u8) -> Option<Vec<LazyStateID>> {
        parts
            .iter()
            .zip(states)
            .map(|(part, state)| {
                let Automaton { dfa, cache, .. } = &mut self.automata[*part];
                dfa.next_state(cache, *state, byte).ok()
            })
            .collect()
    }

    fn accepts(&mut self, parts: &[usize], states: &[LazyStateID]) -> Option<bool> {
        let mut all_accept = true;
        for (part, state) in parts.iter().zip(states) {
            let Automaton { dfa, cache, must_match, .. } = &mut self.automata[*part];
            all_accept &= dfa.next_eoi_state(cache, *state).ok()?.is_match() == *must_match;
        }
        Some(all_accept)
    }

    fn compile(&mut self, pattern: &'a str) -> Result<Option<Vec<usize>>, SchemaError> {
        self.budget.spend(2 + pattern.len() / 32)?;
        if pattern.len() > MAX_PATTERN_BYTES {
            return Ok(None);
        }

        if !self.compiled.contains_key(pattern) {
            self.budget.spend(translation_steps(pattern))?;
            let parts = without_lookaheads(pattern)
                .into_iter()
                .map(|(part, must_match)| self.add(&part, "(?s:.*)", must_match));
            let indexes = parts.collect::<Result<_, _>>()?;
            self.compiled.insert(pattern, indexes);
        }
        Ok(self.compiled[pattern].clone())
    }

    fn compile_pieces(&mut self, pattern: &'a str) -> Result<Option<Vec<(Piece, usize)>>, SchemaError> {
        if pattern.len() > MAX_PATTERN_BYTES {
            return Ok(None);
        }

        if !self.pieces.contains_key(pattern) {
            self.budget.spend(translation_steps(pattern))?;
            let added = self.add_pieces(pattern)?;
            self.pieces.insert(pattern, added);
        }
        Ok(self.pieces[pattern].clone())
    }

    fn add_pieces(&mut self, pattern: &str) -> Result<Option<Vec<(Piece, usize)>>, SchemaError> {
        let Some(pieces) = pieces(pattern) else { return Ok(None) };
        let mut added = Vec::new();
        for (piece, text) in pieces {
            let Some(part) = self.add(text, "", true)? else { return Ok(None) };
            added.push((piece, part));
        }
        Ok(Some(added))
    }

    /// Adds an automaton for the pattern with `around` on both sides, and returns its index.
    fn add(&mut self, pattern: &str, around: &str, must_match: bool) -> Result<Option<usize>, SchemaError> {
        self.budget.spend(COMPILATION_STEPS + 50 * pattern.len())?;
        let Ok(translated) = jsonschema_regex::to_rust_regex(pattern) else { return Ok(None) };

        // Clearing the cache would invalidate the states of a search.
        let config = DFA::config().match_kind(regex_automata::MatchKind::All).cache_capacity(CACHE_BYTES);
        let built = DFA::builder()
            .configure(config.minimum_cache_clear_count(Some(0)))
            .thompson(thompson::Config::new().nfa_size_limit(Some(NFA_BYTES)))
            .build(&format!("{around}(?:{translated}){around}"));
        let Ok(dfa) = built else { return Ok(None) };

        self.budget.reserve(2 * dfa.get_nfa().memory_usage() + CACHE_BYTES)?;
        let cache = dfa.create_cache();
        let steps = 2 + dfa.get_nfa().states().len() / 128;
        self.automata.push(Automaton { dfa, cache, must_match, steps });
        Ok(Some(self.automata.len() - 1))
    }
}

/// The translation from ECMAScript's syntax parses a pattern again after each escape.
pub(super) fn translation_steps(pattern: &str) -> usize {
    pattern.len() * (1 + pattern.matches('\\').count() / 2)
}
