//! Regular expressions: which names they match, whether two can match the same name, and whether one includes another.
//!
//! Patterns are compiled to *automata*: state machines that read a name byte by byte, and never backtrack. These cannot
//! express lookarounds such as `(?!a)`, so [`lookarounds`] splits a pattern into parts or pieces, with one automaton
//! each. Pieces can only test one given name. Questions about all names need parts, and are answered in [`search`].
//!
//! If a pattern can be split in neither way, or if an automaton runs out of memory, the answer is [`Match::Maybe`].

mod lookarounds;
mod search;

use std::collections::{BTreeSet, HashMap};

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
/// The work of compiling a pattern: a fixed amount, and an amount for each of its bytes.
const COMPILATION_STEPS: usize = 5_000;
const COMPILATION_STEPS_PER_BYTE: usize = 50;
/// The work of a *transition*, in which an automaton reads one byte: a fixed amount, and one more step for this many NFA states.
const TRANSITION_STEPS: usize = 2;
const NFA_STATES_PER_STEP: usize = 128;
/// A longer pattern (bytes) does not fit an automaton.
const MAX_PATTERN_BYTES: usize = 1 << 14;

/// Whether a pattern matches a name. The order of the variants sets the order of [`Patterns::combinations`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Match {
    Maybe,
    No,
    Yes,
}

type AutomatonId = usize;
type Parts = Vec<AutomatonId>;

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
    steps_per_byte: usize,
}

pub(super) struct Patterns<'a> {
    /// `None` if the parts cannot be compiled.
    parts_by_pattern: HashMap<&'a str, Option<Parts>>,
    /// The pieces of the patterns without parts. `None` if those cannot be compiled either.
    pieces: HashMap<&'a str, Option<Vec<CompiledPiece>>>,
    automata: Vec<Automaton>,
    overlaps: HashMap<[&'a str; 2], bool>,
    budget: &'a Budget,
}

impl<'a> Patterns<'a> {
    pub(super) fn new(budget: &'a Budget) -> Self {
        Self {
            parts_by_pattern: HashMap::new(),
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

        if !self.parts_by_pattern.contains_key(pattern) {
            self.budget.spend(translation_steps(pattern))?;
            let parts = self.add_parts(pattern)?;
            self.parts_by_pattern.insert(pattern, parts);
        }
        Ok(self.parts_by_pattern[pattern].clone())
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
        self.automata.push(Automaton { dfa, cache, must_match, steps_per_byte: steps });
        Ok(Some(self.automata.len() - 1))
    }
}

impl Patterns<'_> {
    /// The work of feeding one byte to all these automata.
    fn steps(&self, parts: &[AutomatonId]) -> usize {
        parts.iter().map(|part| self.automata[*part].steps_per_byte).sum()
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

/// The offsets at which a character of the text starts, and the offset of the text's end.
fn char_boundaries(text: &str) -> impl Iterator<Item = usize> {
    (0..=text.len()).filter(|offset| text.is_char_boundary(*offset))
}

/// The work of translating a pattern from ECMAScript's syntax. The library parses the pattern again after each escape.
pub(super) fn translation_steps(pattern: &str) -> usize {
    pattern.len() * (1 + pattern.matches('\\').count() / 2)
}
