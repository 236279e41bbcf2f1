//! Regular expressions: which names they match, whether two can match the same name, and whether one includes another.
//!
//! Patterns are compiled to *automata*: state machines that read a name byte by byte, and never backtrack. These cannot
//! express lookarounds such as `(?!a)`, so [`lookarounds`] splits a pattern into parts or pieces, with one automaton
//! each. Pieces can only test one given name. Questions about all names need parts, and are answered in [`search`].
//!
//! If a pattern can be split in neither way, or if an automaton runs out of memory, the answer is [`Match::Maybe`].

mod lookarounds;

use std::collections::{BTreeSet, HashMap, HashSet};

use regex_automata::Anchored;
use regex_automata::hybrid::LazyStateID;
use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::nfa::thompson;
use regex_automata::util::start;

use self::lookarounds::{Part, Piece, pieces, without_lookaheads};
use crate::budget::BYTES_PER_HASH_STEP;
use crate::{Budget, SchemaError};

/// The memory limit for the definition of one automaton, which the regex library calls its NFA.
const NFA_BYTES: usize = 1 << 18;
/// The memory limit for the states of one automaton, which it computes as it reaches them.
const CACHE_BYTES: usize = 1 << 18;
/// The memory for one entry of `Patterns::overlaps`.
const OVERLAP_ENTRY_BYTES: usize = 128;
/// The work of compiling a pattern: a fixed amount, and an amount for each of its bytes.
const COMPILATION_STEPS: usize = 5_000;
const COMPILATION_STEPS_PER_BYTE: usize = 50;
/// The work of a *transition*, in which an automaton reads one byte: a fixed amount, and one more step for this many NFA states.
const TRANSITION_STEPS: usize = 2;
const NFA_STATES_PER_STEP: usize = 128;
/// A longer pattern (bytes) does not fit an automaton.
const MAX_PATTERN_BYTES: usize = 1 << 14;
/// A search through the states of automata gives up when it has reached more than this many.
const MAX_SEARCHED_STATES: usize = 2_000;

/// Whether a pattern matches a name. The order of the variants sets the order of [`Patterns::combinations`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Match {
    Maybe,
    No,
    Yes,
}

type AutomatonId = usize;
/// The automata for the parts of one pattern.
type Parts = Vec<AutomatonId>;
/// The result of each of several patterns for one name.
type Combination = Vec<Match>;

#[derive(Clone, Copy)]
struct CompiledPiece {
    piece: Piece,
    automaton: AutomatonId,
}

#[derive(Clone, Copy)]
enum Role {
    /// A part may match anywhere in the name.
    Part { must_match: bool },
    /// A piece has to match from a given offset.
    Piece,
}

struct Position {
    states: Vec<LazyStateID>,
    /// The first bytes of a character that is not complete yet. Empty between characters.
    partial_character: Vec<u8>,
}

/// What a search remembers of a [`Position`]. Of several with the same key, it continues only the first.
#[derive(PartialEq, Eq, Hash)]
struct SearchKey {
    states: Vec<LazyStateID>,
    /// The length of the partial character.
    length: usize,
}

impl SearchKey {
    fn of_position(position: &Position) -> Self {
        Self { states: position.states.clone(), length: position.partial_character.len() }
    }
}

/// The offsets in a name at which the matches of a piece start and end.
#[derive(Default)]
struct MatchOffsets {
    starts: BTreeSet<usize>,
    ends: BTreeSet<usize>,
}

struct Automaton {
    dfa: DFA,
    /// The states that `dfa` has computed so far. A `LazyStateID` refers to one of them.
    cache: Cache,
    /// False for a negative lookahead.
    must_match: bool,
    /// The work of reading one byte.
    steps: usize,
}

pub(super) struct Patterns<'a> {
    /// The parts of each pattern. `None` if they cannot be compiled.
    compiled: HashMap<&'a str, Option<Parts>>,
    /// The pieces of the patterns without parts. `None` if those cannot be compiled either.
    pieces: HashMap<&'a str, Option<Vec<CompiledPiece>>>,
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
        self.charge_name_match(&parts, name)?;

        let Some(mut states) = self.start(&parts) else { return Ok(Match::Maybe) };
        for byte in name.bytes() {
            let Some(next) = self.next(&parts, &states, byte) else { return Ok(Match::Maybe) };
            states = next;
        }
        Ok(self.accepts(&parts, &states))
    }

    /// Matches piece by piece, and tracks the offsets in the name at which the next piece may begin. A plain piece advances
    /// these offsets, and a lookaround filters them. The name matches if an offset is left at the end.
    ///
    /// For `a(?!b)` and the name `abac`, the offsets begin as 0 to 4. The piece `a` leaves 1 and 3, where its matches end.
    /// The lookahead removes 1, where a `b` starts. Offset 3 is left, so the name matches.
    fn matches_pieces(&mut self, pattern: &'a str, name: &str) -> Result<Match, SchemaError> {
        let Some(pieces) = self.compile_pieces(pattern)? else { return Ok(Match::Maybe) };

        let mut reached_offsets: BTreeSet<_> = char_boundaries(name).collect();
        for CompiledPiece { piece, automaton } in pieces {
            self.charge_piece_match(automaton, name)?;

            // A lookbehind ends at a reached offset, so it may start anywhere.
            let starts_anywhere = matches!(piece, Piece::Behind { .. });
            let possible_starts =
                char_boundaries(name).filter(|start| starts_anywhere || reached_offsets.contains(start));
            let Some(MatchOffsets { starts, ends }) = self.match_offsets(automaton, name, possible_starts) else {
                return Ok(Match::Maybe);
            };

            match piece {
                Piece::Plain => reached_offsets = ends,
                Piece::Ahead { must_match: true } => reached_offsets.retain(|offset| starts.contains(offset)),
                Piece::Ahead { must_match: false } => reached_offsets.retain(|offset| !starts.contains(offset)),
                Piece::Behind { must_match: true } => reached_offsets.retain(|offset| ends.contains(offset)),
                Piece::Behind { must_match: false } => reached_offsets.retain(|offset| !ends.contains(offset)),
            }
        }
        Ok(if reached_offsets.is_empty() { Match::No } else { Match::Yes })
    }

    /// Runs a piece's automaton from each of the `possible_starts`. `None` if it runs out of memory.
    fn match_offsets(
        &mut self,
        automaton: AutomatonId,
        name: &str,
        possible_starts: impl Iterator<Item = usize>,
    ) -> Option<MatchOffsets> {
        let mut offsets = MatchOffsets::default();
        for start in possible_starts {
            let ends = self.ends(automaton, name.as_bytes(), start)?;
            if !ends.is_empty() {
                offsets.starts.insert(start);
                offsets.ends.extend(ends);
            }
        }
        Some(offsets)
    }

    /// The end offsets of all matches that begin at `offset`. `None` if the automaton runs out of memory.
    fn ends(&mut self, automaton: AutomatonId, name: &[u8], offset: usize) -> Option<Vec<usize>> {
        let Automaton { dfa, cache, .. } = &mut self.automata[automaton];
        // The match has to begin exactly at `offset`. The byte before it tells whether `^` holds there.
        let previous_byte = name[..offset].last().copied();
        let config = start::Config::new().anchored(Anchored::Yes).look_behind(previous_byte);
        let mut state = dfa.start_state(cache, &config).ok()?;

        let mut ends = Vec::new();
        for end in offset..=name.len() {
            // An automaton reports a match one byte late, so a match that ends at `end` shows after the byte at `end`.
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

    /// Returns false only if it is certain that no name matches both patterns.
    pub(super) fn may_overlap(&mut self, left: &'a str, right: &'a str) -> Result<bool, SchemaError> {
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
    pub(super) fn includes(&mut self, wider: &'a str, narrower: &'a str) -> Result<bool, SchemaError> {
        let combinations = self.combinations(&[wider, narrower])?;
        Ok(!combinations.iter().any(|matches| *matches == [false, true]))
    }

    /// Lists the sets of patterns that one name can match, each as one flag for each pattern. In doubt, a set is listed.
    ///
    /// For `^a` and `^ab`, these are `[false, false]`, `[true, false]` and `[true, true]`: no name matches only `^ab`.
    pub(super) fn combinations(&mut self, patterns: &[&'a str]) -> Result<Vec<Vec<bool>>, SchemaError> {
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

    /// The start state of each automaton. `None` if one runs out of memory.
    fn start(&mut self, parts: &[AutomatonId]) -> Option<Vec<LazyStateID>> {
        let config = start::Config::new().anchored(Anchored::Yes);
        parts
            .iter()
            .map(|part| {
                let Automaton { dfa, cache, .. } = &mut self.automata[*part];
                dfa.start_state(cache, &config).ok()
            })
            .collect()
    }

    /// The state of each automaton after this byte. `None` if one runs out of memory.
    fn next(&mut self, parts: &[AutomatonId], states: &[LazyStateID], byte: u8) -> Option<Vec<LazyStateID>> {
        parts
            .iter()
            .zip(states)
            .map(|(part, state)| {
                let Automaton { dfa, cache, .. } = &mut self.automata[*part];
                dfa.next_state(cache, *state, byte).ok()
            })
            .collect()
    }

    /// Whether a name that ends in these states satisfies all parts.
    fn accepts(&mut self, parts: &[AutomatonId], states: &[LazyStateID]) -> Match {
        let mut result = Match::Yes;
        for (part, state) in parts.iter().zip(states) {
            let Automaton { dfa, cache, must_match, .. } = &mut self.automata[*part];
            let Ok(final_state) = dfa.next_eoi_state(cache, *state) else { return Match::Maybe };
            if final_state.is_match() != *must_match {
                result = Match::No;
            }
        }
        result
    }

    /// The pattern's parts, which are compiled on first use. `None` if they cannot be compiled.
    fn compile(&mut self, pattern: &'a str) -> Result<Option<Parts>, SchemaError> {
        self.charge_cache_lookup(pattern)?;
        if pattern.len() > MAX_PATTERN_BYTES {
            return Ok(None);
        }

        if !self.compiled.contains_key(pattern) {
            self.budget.spend(translation_steps(pattern))?;
            let parts = self.add_parts(pattern)?;
            self.compiled.insert(pattern, parts);
        }
        Ok(self.compiled[pattern].clone())
    }

    fn add_parts(&mut self, pattern: &str) -> Result<Option<Parts>, SchemaError> {
        let mut parts = Vec::new();
        for Part { text, must_match } in without_lookaheads(pattern) {
            let Some(automaton) = self.add(&text, Role::Part { must_match })? else { return Ok(None) };
            parts.push(automaton);
        }
        Ok(Some(parts))
    }

    /// The pattern's pieces, which are compiled on first use. `None` if they cannot be compiled.
    fn compile_pieces(&mut self, pattern: &'a str) -> Result<Option<Vec<CompiledPiece>>, SchemaError> {
        if pattern.len() > MAX_PATTERN_BYTES {
            return Ok(None);
        }

        if !self.pieces.contains_key(pattern) {
            self.budget.spend(translation_steps(pattern))?;
            let compiled_pieces = self.add_pieces(pattern)?;
            self.pieces.insert(pattern, compiled_pieces);
        }
        Ok(self.pieces[pattern].clone())
    }

    fn add_pieces(&mut self, pattern: &str) -> Result<Option<Vec<CompiledPiece>>, SchemaError> {
        let Some(pieces) = pieces(pattern) else { return Ok(None) };
        let mut compiled_pieces = Vec::new();
        for (piece, text) in pieces {
            let Some(automaton) = self.add(text, Role::Piece)? else { return Ok(None) };
            compiled_pieces.push(CompiledPiece { piece, automaton });
        }
        Ok(Some(compiled_pieces))
    }

    /// Builds an automaton. `None` if the pattern has unsupported syntax or is too large.
    fn add(&mut self, pattern: &str, role: Role) -> Result<Option<AutomatonId>, SchemaError> {
        const ANY_TEXT: &str = "(?s:.*)";
        self.charge_compilation(pattern)?;
        // JSON Schema writes patterns in ECMAScript's syntax.
        let Ok(rust_pattern) = jsonschema_regex::to_rust_regex(pattern) else { return Ok(None) };
        let (padding, must_match) = match role {
            Role::Part { must_match } => (ANY_TEXT, must_match),
            Role::Piece => ("", true),
        };

        let Some(dfa) = build_dfa(&format!("{padding}(?:{rust_pattern}){padding}")) else { return Ok(None) };

        self.budget.reserve(automaton_bytes(&dfa))?;
        let cache = dfa.create_cache();
        let steps = transition_steps(&dfa);
        self.automata.push(Automaton { dfa, cache, must_match, steps });
        Ok(Some(self.automata.len() - 1))
    }
}

impl Patterns<'_> {
    /// The work of feeding one byte to all these automata.
    fn steps(&self, parts: &[AutomatonId]) -> usize {
        parts.iter().map(|part| self.automata[*part].steps).sum()
    }

    /// One transition of each automaton for each of the bytes.
    fn charge_transitions(&self, parts: &[AutomatonId], bytes: &[u8]) -> Result<(), SchemaError> {
        self.budget.spend(self.steps(parts) * bytes.len())
    }

    /// One transition for each byte and one for the end of the name, at a quarter of the full rate.
    fn charge_name_match(&self, parts: &[AutomatonId], name: &str) -> Result<(), SchemaError> {
        let transitions = name.len() + 1;
        self.budget.spend(self.steps(parts) * transitions / 4)
    }

    /// The automaton may run from each offset to the end of the name, which takes quadratic time.
    fn charge_piece_match(&self, automaton: AutomatonId, name: &str) -> Result<(), SchemaError> {
        self.budget.spend(self.steps(&[automaton]) * (2 + name.len()).pow(2) / 2)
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

    fn charge_cache_lookup(&self, pattern: &str) -> Result<(), SchemaError> {
        const FIXED_STEPS: usize = 2;
        self.budget.spend(FIXED_STEPS + pattern.len() / BYTES_PER_HASH_STEP)
    }

    fn charge_compilation(&self, pattern: &str) -> Result<(), SchemaError> {
        self.budget.spend(COMPILATION_STEPS + COMPILATION_STEPS_PER_BYTE * pattern.len())
    }
}

fn transition_steps(dfa: &DFA) -> usize {
    TRANSITION_STEPS + dfa.get_nfa().states().len() / NFA_STATES_PER_STEP
}

/// Estimates an automaton's memory as twice its definition, and a full cache.
fn automaton_bytes(dfa: &DFA) -> usize {
    2 * dfa.get_nfa().memory_usage() + CACHE_BYTES
}

/// Builds an automaton that reports every match, not only the first. `None` if the regex library refuses the pattern.
fn build_dfa(rust_pattern: &str) -> Option<DFA> {
    // The automaton is set to fail when its cache is full, because clearing the cache would invalidate the states of a search.
    let config = DFA::config().match_kind(regex_automata::MatchKind::All).cache_capacity(CACHE_BYTES);
    DFA::builder()
        .configure(config.minimum_cache_clear_count(Some(0)))
        .thompson(thompson::Config::new().nfa_size_limit(Some(NFA_BYTES)))
        .build(rust_pattern)
        .ok()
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

/// The offsets at which a character of the text starts, and the offset of the text's end.
fn char_boundaries(text: &str) -> impl Iterator<Item = usize> {
    (0..=text.len()).filter(|offset| text.is_char_boundary(*offset))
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

/// The work of translating a pattern from ECMAScript's syntax. The library parses the pattern again after each escape.
pub(super) fn translation_steps(pattern: &str) -> usize {
    pattern.len() * (1 + pattern.matches('\\').count() / 2)
}
