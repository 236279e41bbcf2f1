//! The patterns of `patternProperties`: which names they match, and whether two of them can match the same name.
//!
//! A pattern becomes automata, so nothing backtracks. Of what regular expressions cannot do, lookaheads at the start are
//! understood, as in `^(?!x-)`, and for a given name all lookarounds outside of groups and alternatives. Otherwise the answer is "maybe".

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};

use regex_automata::Anchored;
use regex_automata::hybrid::LazyStateID;
use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::nfa::thompson;
use regex_automata::util::start;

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

/// A part of a pattern: a lookaround, with whether it has to match, or the text between two of them.
#[derive(Clone, Copy)]
enum Piece {
    Plain,
    Ahead(bool),
    Behind(bool),
}

const LOOKAROUNDS: [(&str, Piece); 4] = [
    ("(?=", Piece::Ahead(true)),
    ("(?!", Piece::Ahead(false)),
    ("(?<=", Piece::Behind(true)),
    ("(?<!", Piece::Behind(false)),
];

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
        let end = self
            .start(&parts)
            .and_then(|start| name.bytes().try_fold(start, |states, byte| self.next(&parts, &states, byte)));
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
                starts.extend((!found.is_empty()).then_some(start));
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
            ends.extend(state.is_match().then_some(end));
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
        let (first, Some(start)) = (variant * 7 % bytes.len(), self.start(&parts)) else { return Ok(None) };
        bytes.rotate_left(first);
        bytes.sort_by_key(|byte| !byte.is_ascii());
        let mut seen = HashSet::new();
        let mut pending = VecDeque::from([(start, Vec::new())]);
        while let Some((states, text)) = pending.pop_front().filter(|_| seen.len() <= MAX_SEARCHED_STATES) {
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
            let mut rest = &states[..];
            let mut combination = Vec::new();
            for own in compiled {
                let (first, others) = rest.split_at(own.as_ref().map_or(0, Vec::len));
                combination.push(own.as_ref().and_then(|own| self.accepts(own, first)));
                rest = others;
            }
            found.extend(unfinished.is_empty().then_some(combination));
            for byte in &bytes {
                let mut character = [&unfinished[..], &[*byte]].concat();
                match str::from_utf8(&character) {
                    Ok(_) => character.clear(),
                    Err(error) if error.error_len().is_some() => continue,
                    Err(_) => {}
                }
                match self.next(&parts, &states, *byte).filter(|_| seen.len() <= MAX_SEARCHED_STATES) {
                    Some(next) if seen.insert((next.clone(), character.len())) => pending.push((next, character)),
                    Some(_) => {}
                    None => return Ok(None),
                }
            }
        }
        Ok(Some(found.into_iter().collect()))
    }

    /// One byte of each range that all these automata treat alike.
    fn distinct_bytes(&self, parts: &[usize]) -> Result<Vec<u8>, SchemaError> {
        self.budget.spend(256 * parts.len())?;
        let classes = || parts.iter().map(|part| self.automata[*part].dfa.byte_classes());
        let starts_range = |byte: &u8| *byte == 0 || classes().any(|class| class.get(*byte) != class.get(byte - 1));
        Ok((0..=u8::MAX).filter(starts_range).collect())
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
            let add = |(piece, text)| Ok(self.add(text, "", true)?.map(|part| (piece, part)));
            let added = pieces(pattern)
                .map_or(Ok(None), |pieces| pieces.into_iter().map(add).collect::<Result<_, SchemaError>>())?;
            self.pieces.insert(pattern, added);
        }
        Ok(self.pieces[pattern].clone())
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

/// Patterns that together mean the same, each with whether a name has to match it: `^(?!a)b` is "not `^(?:a)`" and `^b`.
fn without_lookaheads(pattern: &str) -> Vec<(String, bool)> {
    let split = || {
        let mut rest = pattern.strip_prefix('^')?;
        let mut parts = Vec::new();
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

/// Splits a pattern at the lookarounds that are in no group. `None` without any, or if the pieces depend on each other.
fn pieces(pattern: &str) -> Option<Vec<(Piece, &str)>> {
    let mut found = Vec::new();
    let mut plain_start = 0;
    let mut start = 0;
    for (offset, byte) in outside_groups(pattern) {
        let group = if byte == b')' { pattern.get(start..offset)? } else { "" };
        let lookaround = LOOKAROUNDS.iter().find_map(|(opening, piece)| Some((*piece, group.strip_prefix(opening)?)));
        if let Some(lookaround) = lookaround {
            found.extend([(Piece::Plain, &pattern[plain_start..start]), lookaround]);
            plain_start = offset + 1;
        } else if byte == b'|' || group.starts_with("(?") && !group.contains([':', '<']) {
            // Alternatives and flags reach across pieces.
            return None;
        }
        start = offset + 1 + usize::from(byte == b'\\');
    }
    found.push((Piece::Plain, &pattern[plain_start..]));
    (plain_start > 0).then_some(found)
}

/// The bytes of a pattern, with their offsets, that are not escaped and after which no group or class is open.
fn outside_groups(pattern: &str) -> impl Iterator<Item = (usize, u8)> {
    let mut depth = 0;
    let mut in_class = false;
    let mut escaped = false;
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
