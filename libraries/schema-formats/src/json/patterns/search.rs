//! Answers questions about all names, by a search through the states of the patterns' automata: it begins in their
//! start states, tries every byte, and asks in each new set of states whether they accept.

use std::collections::{BTreeSet, HashSet};

use regex_automata::hybrid::LazyStateID;

use super::{AutomatonId, Match, Parts, Patterns};
use crate::SchemaError;

const OVERLAP_ENTRY_BYTES: usize = 128;

/// A search through the states of automata gives up when it has reached more than this many.
const MAX_SEARCHED_STATES: usize = 2_000;

/// The result of each of several patterns for one name.
type Combination = Vec<Match>;

struct Position {
    states: Vec<LazyStateID>,
    /// The first bytes of a character that is not complete yet. Empty between characters.
    partial_character: Vec<u8>,
}

/// What a search remembers of a [`Position`]. Of several with the same key, it continues only the first.
#[derive(PartialEq, Eq, Hash)]
struct SearchKey {
    states: Vec<LazyStateID>,
    partial_character_len: usize,
}

impl SearchKey {
    fn of_position(position: &Position) -> Self {
        Self { states: position.states.clone(), partial_character_len: position.partial_character.len() }
    }
}

impl<'a> Patterns<'a> {
    /// Returns false only if it is certain that no name matches both patterns.
    pub(in crate::json) fn may_overlap(&mut self, left: &'a str, right: &'a str) -> Result<bool, SchemaError> {
        let left_parts = self.compile(left)?;
        let right_parts = self.compile(right)?;
        let Some(left_parts) = left_parts else { return Ok(true) };
        let Some(right_parts) = right_parts else { return Ok(true) };
        if let Some(cached_result) = self.overlaps.get(&[left, right]) {
            return Ok(*cached_result);
        }

        let overlaps = self.may_all_accept(&[left_parts, right_parts].concat())?;
        self.budget.reserve(OVERLAP_ENTRY_BYTES)?;
        self.overlaps.insert([left, right], overlaps);
        Ok(overlaps)
    }

    /// Returns true only if it is certain that `wider` matches every text that `narrower` matches.
    pub(in crate::json) fn includes(&mut self, wider: &'a str, narrower: &'a str) -> Result<bool, SchemaError> {
        let combinations = self.combinations(&[wider, narrower])?;
        Ok(!combinations.iter().any(|matches| *matches == [false, true]))
    }

    /// Lists the sets of patterns that one name can match, each as one flag for each pattern. In doubt, a set is listed.
    ///
    /// For `^a` and `^ab`, these are `[false, false]`, `[true, false]` and `[true, true]`: no name matches only `^ab`.
    pub(in crate::json) fn combinations(&mut self, patterns: &[&'a str]) -> Result<Vec<Vec<bool>>, SchemaError> {
        let parts_by_pattern = patterns.iter().map(|pattern| self.compile(pattern)).collect::<Result<Vec<_>, _>>()?;
        let mut combinations = match self.reachable(&parts_by_pattern)? {
            Some(reachable) => reachable,
            // The search gave up, so nothing is known about any pattern.
            None => vec![vec![Match::Maybe; patterns.len()]],
        };

        for index in 0..patterns.len() {
            self.charge_combination_copies(combinations.len(), patterns.len())?;
            resolve_both_ways(&mut combinations, index);
        }
        Ok(combinations.into_iter().map(to_flags).collect())
    }

    /// Visits all states that a UTF-8 name can lead to, and collects their combinations. `None` if there are too many states.
    /// In `parts_by_pattern`, a pattern that could not be compiled has `None`.
    fn reachable(&mut self, parts_by_pattern: &[Option<Parts>]) -> Result<Option<Vec<Combination>>, SchemaError> {
        let compiled_patterns = parts_by_pattern.iter().flatten();
        let parts: Vec<AutomatonId> = compiled_patterns.flatten().copied().collect();
        let bytes = self.distinct_bytes(&parts)?;
        let mut combinations = BTreeSet::new();
        let Some(start) = self.start(&parts) else { return Ok(None) };

        let first_position = Position { states: start, partial_character: Vec::new() };
        let mut seen = HashSet::from([SearchKey::of_position(&first_position)]);
        let mut pending = vec![first_position];
        while let Some(Position { states, partial_character }) = pending.pop() {
            self.charge_position(&parts, &bytes, parts_by_pattern.len())?;
            let combination = self.combination(parts_by_pattern, &states);
            // A name can end only between characters.
            if partial_character.is_empty() {
                combinations.insert(combination);
            }

            for byte in &bytes {
                let Some(character) = partial_character_after(&partial_character, *byte) else { continue };
                let Some(next) = self.next(&parts, &states, *byte) else { return Ok(None) };
                if seen.len() > MAX_SEARCHED_STATES {
                    return Ok(None);
                }
                let position = Position { states: next, partial_character: character };
                let is_new = seen.insert(SearchKey::of_position(&position));
                if is_new {
                    pending.push(position);
                }
            }
        }
        Ok(Some(combinations.into_iter().collect()))
    }

    /// The result of each pattern for a name that ends here. `states` has one state for each part, pattern after pattern.
    fn combination(&mut self, parts_by_pattern: &[Option<Parts>], states: &[LazyStateID]) -> Combination {
        let mut rest = states;
        let mut combination = Vec::new();
        for parts in parts_by_pattern {
            let Some(parts) = parts else {
                combination.push(Match::Maybe);
                continue;
            };
            let (pattern_states, later_states) = rest.split_at(parts.len());
            combination.push(self.accepts(parts, pattern_states));
            rest = later_states;
        }
        combination
    }

    /// The candidate bytes for a search: one from each range of bytes that all these automata treat alike.
    fn distinct_bytes(&self, parts: &[AutomatonId]) -> Result<Vec<u8>, SchemaError> {
        self.charge_byte_ranges(parts)?;

        let mut bytes = vec![0];
        for byte in 1..=u8::MAX {
            // An automaton puts bytes that it treats alike into the same class.
            let mut classes = parts.iter().map(|part| self.automata[*part].dfa.byte_classes());
            let starts_new_range = classes.any(|class| class.get(byte) != class.get(byte - 1));
            if starts_new_range {
                bytes.push(byte);
            }
        }
        Ok(bytes)
    }

    /// Searches for a name that satisfies all parts. Returns true if there is one, or if the search has to give up.
    fn may_all_accept(&mut self, parts: &[AutomatonId]) -> Result<bool, SchemaError> {
        let bytes = self.distinct_bytes(parts)?;
        let Some(start) = self.start(parts) else { return Ok(true) };

        let mut seen = HashSet::from([start.clone()]);
        let mut pending = vec![start];
        while let Some(states) = pending.pop() {
            self.charge_transitions(parts, &bytes)?;
            let gives_up = seen.len() > MAX_SEARCHED_STATES;
            if gives_up || matches!(self.accepts(parts, &states), Match::Yes | Match::Maybe) {
                return Ok(true);
            }

            for byte in &bytes {
                let Some(next) = self.next(parts, &states, *byte) else { return Ok(true) };
                if self.is_dead_end(parts, &next) {
                    continue;
                }
                let is_new = seen.insert(next.clone());
                if is_new {
                    pending.push(next);
                }
            }
        }
        Ok(false)
    }

    /// Whether an automaton that has to match is in its dead state, from which no further bytes lead to a match.
    fn is_dead_end(&self, parts: &[AutomatonId], states: &[LazyStateID]) -> bool {
        parts.iter().zip(states).any(|(part, state)| state.is_dead() && self.automata[*part].must_match)
    }

    /// One transition of each automaton for each of the bytes.
    fn charge_transitions(&self, parts: &[AutomatonId], bytes: &[u8]) -> Result<(), SchemaError> {
        self.budget.spend(self.steps(parts) * bytes.len())
    }

    /// One result for each pattern, and one transition for each byte to try, at half the full rate.
    fn charge_position(&self, parts: &[AutomatonId], bytes: &[u8], pattern_count: usize) -> Result<(), SchemaError> {
        self.budget.spend(pattern_count + self.steps(parts) * bytes.len() / 2)
    }

    fn charge_combination_copies(&self, copies: usize, pattern_count: usize) -> Result<(), SchemaError> {
        const FIXED_STEPS_PER_COPY: usize = 4;
        self.budget.spend(copies * (FIXED_STEPS_PER_COPY + pattern_count))
    }

    /// Each automaton is asked about each possible byte.
    fn charge_byte_ranges(&self, parts: &[AutomatonId]) -> Result<(), SchemaError> {
        const BYTE_VALUES: usize = 256;
        self.budget.spend(BYTE_VALUES * parts.len())
    }
}

/// The [`Position::partial_character`] after one more byte. `None` if UTF-8 does not allow that byte here.
fn partial_character_after(partial_character: &[u8], byte: u8) -> Option<Vec<u8>> {
    let bytes = with_byte(partial_character, byte);
    match str::from_utf8(&bytes) {
        Ok(_) => Some(Vec::new()),
        // No character begins with these bytes.
        Err(error) if error.error_len().is_some() => None,
        Err(_) => Some(bytes),
    }
}

fn with_byte(bytes: &[u8], byte: u8) -> Vec<u8> {
    [bytes, &[byte]].concat()
}

/// Replaces each `Maybe` for the pattern at `index` by `No`, and appends a copy of its combination with `Yes`.
fn resolve_both_ways(combinations: &mut Vec<Combination>, index: usize) {
    let mut copies = Vec::new();
    for combination in combinations.iter_mut() {
        if combination[index] == Match::Maybe {
            combination[index] = Match::No;

            let mut copy = combination.clone();
            copy[index] = Match::Yes;
            copies.push(copy);
        }
    }
    combinations.extend(copies);
}

fn to_flags(combination: Combination) -> Vec<bool> {
    combination.into_iter().map(|result| result == Match::Yes).collect()
}
