//! Searches for a document that a writer's schema accepts and a reader's refuses.
//!
//! First `exhaustive` tries to derive such a document from the schemas, which suits small ones. If that fails, a random search
//! follows. Each *attempt* starts from a random document, and changes it repeatedly in one of three ways:
//! - `satisfy` tries to make the writer accept it.
//! - `violate` tries to make the reader refuse it. A *route*, which is a path into the document, says where to try.
//! - `disturb` changes it blindly.
//!
//! Choices are pseudo-random from a fixed seed, so all brokers give the same answer.
//!
//! A `Node` is a subschema. The `Budget` limits a request's memory and work, and charging it fails once it is used up.

mod changes;
mod validator;
mod values;
mod violations;

use std::collections::HashMap;
use std::iter::Peekable;
use std::str::Split;

use indexmap::IndexSet;
use serde_json::Value;

use super::documents::{APPLICATORS, ROOT_POINTER, visit};
use super::exhaustive;
use super::node::{DEPENDENCIES, Node, REFERENCE_KEYWORDS};
use super::patterns::Patterns;
use super::scalars::{self, weight};
use crate::limits::{MAX_COUNTEREXAMPLE_ATTEMPTS, MAX_COUNTEREXAMPLE_STEPS};
use crate::{Budget, Incompatibility, SchemaError};
use validator::Validator;

/// How often one attempt may change the document.
const TURNS: usize = 16;
/// The number of subschemas that the shortest attempts may work on.
const SHORTEST_ATTEMPT: usize = 100;
/// Property names are built from *words*. These are known before any schema is read.
const FIRST_WORDS: [&str; 3] = ["", "a", "0"];
/// The number of recently seen words, which new names prefer.
const RECENT_WORDS: usize = 4;
/// Before the first attempt, words are collected from this many subschemas of the reader, and as many of the writer.
const FIRST_SUBSCHEMAS: usize = 100;
/// How many names are drawn from each of those.
const NAMES_PER_SUBSCHEMA: usize = 3;
/// The memory and the work for each unit of a new value's `weight`, which is about the number of JSON values in it.
const VALUE_BYTES: usize = 700;
const VALUE_STEPS: usize = 2;

/// Whether a schema accepts a value.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Validity {
    Valid,
    Invalid,
}

impl Validity {
    fn of(is_valid: bool) -> Self {
        if is_valid { Self::Valid } else { Self::Invalid }
    }
}

/// One level of a route to a value in a document.
enum Step {
    Property(String),
    /// A property whose name matches this pattern.
    Matching(String),
    /// A property that the schema does not declare.
    OtherProperty,
    Item(usize),
    AnyItem,
}

pub(super) struct Search<'a> {
    validator: Validator<'a>,
    random: Random,
    vocabulary: Vocabulary<'a>,
    current_attempt: AttemptState<'a>,
}

#[derive(Default)]
struct AttemptState<'a> {
    /// How many more subschemas this attempt may work on. It is limited, because recursive schemas can ask for endless documents.
    remaining: usize,
    /// Memory of this attempt's values.
    held_bytes: usize,
    /// The schema against which a value was last replaced by an invalid one. Later replacements prefer values that fail it too.
    violated: Option<Node<'a>>,
}

/// The material for new property names and strings. It grows over all attempts.
struct Vocabulary<'a> {
    /// The parts of new property names: names that the schemas mention, and texts that match their patterns.
    words: IndexSet<String>,
    /// The words that were used last, as indexes in `words`.
    recent_words: [usize; RECENT_WORDS],
    /// Cached texts that match a pattern. `None` if no text was found.
    examples: HashMap<ExampleKey<'a>, Option<String>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct ExampleKey<'a> {
    pattern: &'a str,
    least_length: usize,
    /// Selects one of several texts for the same pattern and length.
    variant: usize,
}

/// The pseudo-random generator SplitMix64.
struct Random {
    state: u64,
}

impl Random {
    /// A number in `0..limit`. `limit` must not be 0.
    fn below(&mut self, limit: usize) -> usize {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.state ^ (self.state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % limit as u64) as usize
    }

    /// Returns true for one of this many calls, on average.
    fn one_in(&mut self, calls: usize) -> bool {
        self.below(calls) == 0
    }

    fn shuffle<T>(&mut self, items: &mut [T]) {
        for index in 1..items.len() {
            items.swap(index, self.below(index + 1));
        }
    }
}

/// Returns a counterexample, if one is found. It may rest on a guess about a pattern that cannot be evaluated.
/// `problems` are the suspected incompatibilities, whose paths guide the search. There must be at least one.
pub(super) fn find<'a>(
    reader: Node<'a>,
    writer: Node<'a>,
    problems: &[Incompatibility],
    budget: &'a Budget,
) -> Result<Option<Value>, SchemaError> {
    let work_so_far = budget.cost().steps;
    let step_limit = work_so_far.saturating_add(MAX_COUNTEREXAMPLE_STEPS);
    if let Some(document) = exhaustive::counterexample(reader, writer, budget)? {
        return Ok(Some(document));
    }
    by_changes(reader, writer, problems, budget, step_limit)
}

/// The random search. It begins no further attempt once the work counted by the budget has reached `step_limit`.
pub(super) fn by_changes<'a>(
    reader: Node<'a>,
    writer: Node<'a>,
    problems: &[Incompatibility],
    budget: &'a Budget,
    step_limit: usize,
) -> Result<Option<Value>, SchemaError> {
    let mut search = Search::new(budget);
    search.remember_first_names(reader)?;
    search.remember_first_names(writer)?;

    let routes: Vec<_> = problems.iter().map(|problem| route(&problem.path)).collect();
    // The attempt numbers have 0, 1, 0, 2, 0, 1, 0, 3, … trailing zero bits, so most attempts are short and a few are long.
    for attempt in 1..=MAX_COUNTEREXAMPLE_ATTEMPTS {
        if budget.cost().steps >= step_limit {
            break;
        }

        search.begin_attempt(attempt.trailing_zeros());
        let route = search.choose_route(&routes);

        let outcome = search.attempt(reader, writer, route);
        budget.release(search.current_attempt.held_bytes);
        if let Some(document) = outcome? {
            return Ok(Some(document));
        }
    }
    Ok(None)
}

impl<'a> Search<'a> {
    pub(super) fn new(budget: &'a Budget) -> Self {
        Self {
            validator: Validator { patterns: Patterns::new(budget), budget, assumes_match: true, scope: Vec::new() },
            random: Random { state: 0 },
            vocabulary: Vocabulary {
                words: FIRST_WORDS.map(str::to_owned).into(),
                recent_words: [0; RECENT_WORDS],
                examples: HashMap::new(),
            },
            current_attempt: AttemptState::default(),
        }
    }

    /// Resets the state for an attempt whose length is the shortest one, doubled this many times.
    fn begin_attempt(&mut self, doublings: u32) {
        self.current_attempt = AttemptState { remaining: SHORTEST_ATTEMPT << doublings, ..AttemptState::default() };
        // Some regular expressions cannot be evaluated. Three out of four attempts assume that they match.
        self.validator.assumes_match = !self.random.one_in(4);
    }

    /// Adds names from the first subschemas of `root` to the words.
    fn remember_first_names(&mut self, root: Node<'a>) -> Result<(), SchemaError> {
        let budget = self.validator.budget;
        let mut visit_count = 0;
        visit(root, ROOT_POINTER, budget, &mut |schema, _| {
            visit_count += 1;
            if visit_count <= FIRST_SUBSCHEMAS {
                self.remember_names(schema, NAMES_PER_SUBSCHEMA)?;
            }
            Ok(())
        })
    }

    pub(super) fn accepts(&mut self, schema: Node<'a>, value: &Value) -> Result<bool, SchemaError> {
        self.validator.accepts(schema, value)
    }

    /// A short attempt to give the value this validity.
    pub(super) fn repair(&mut self, schema: Node<'a>, value: &mut Value, wants_valid: bool) -> Result<(), SchemaError> {
        self.current_attempt.remaining = SHORTEST_ATTEMPT;
        self.make(schema, value, Validity::of(wants_valid))
    }

    /// A random one of the routes, or sometimes only its start.
    fn choose_route<'r>(&mut self, routes: &'r [Vec<Step>]) -> &'r [Step] {
        let route = &routes[self.random.below(routes.len())];
        let length = if self.random.one_in(4) { self.random.below(route.len() + 1) } else { route.len() };
        &route[..length]
    }

    /// The random document from which an attempt starts.
    fn starting_document(&mut self, writer: Node<'a>, route: &[Step]) -> Result<Value, SchemaError> {
        let mut document = self.any_value();
        if self.random.one_in(3) {
            // Violating the writer can add properties and items that only the writer mentions. The attempt repairs the violation.
            self.satisfy(writer, &mut document)?;
            self.violate(writer, &mut document, route)?;
        }
        Ok(document)
    }

    /// Changes a random value until only the writer accepts it. `None` if that takes more than [`TURNS`] changes.
    fn attempt(&mut self, reader: Node<'a>, writer: Node<'a>, route: &[Step]) -> Result<Option<Value>, SchemaError> {
        let mut document = self.starting_document(writer, route)?;

        // Half of the attempts make blind changes, in two out of three turns.
        let allows_blind_changes = self.random.one_in(2);
        for _ in 0..TURNS {
            let writer_accepts = self.validator.accepts(writer, &document)?;
            if writer_accepts && !self.validator.accepts(reader, &document)? {
                return Ok(Some(document));
            }

            let changes_blindly = allows_blind_changes && !self.random.one_in(3);
            if changes_blindly {
                self.disturb(&mut document)?;
            } else if writer_accepts {
                self.violate(reader, &mut document, route)?;
            } else {
                self.satisfy(writer, &mut document)?;
            }
        }
        Ok(None)
    }

    /// A random one of the items. `None` if there are none.
    fn choose<T>(&mut self, items: impl IntoIterator<Item = T>) -> Result<Option<T>, SchemaError> {
        let mut items: Vec<_> = items.into_iter().collect();
        self.validator.budget.spend(1 + items.len())?;
        if items.is_empty() {
            return Ok(None);
        }
        Ok(Some(items.swap_remove(self.random.below(items.len()))))
    }

    /// Charges the budget for new values of this total [`weight`]. Their memory is released when the attempt ends.
    fn hold(&mut self, weight: usize) -> Result<(), SchemaError> {
        self.validator.budget.spend(VALUE_STEPS * weight)?;
        let bytes = weight * VALUE_BYTES;
        self.current_attempt.held_bytes += bytes;
        self.validator.budget.reserve(bytes)
    }

    /// Clones a value, and charges the budget for it.
    pub(super) fn copy(&mut self, value: &Value) -> Result<Value, SchemaError> {
        self.hold(weight(value))?;
        Ok(value.clone())
    }
}

/// Converts a problem's path in the schema to a route in a document: `#/properties/a/items/2` leads to the item 2 of the property
/// `a`. A wrong route does no harm, because it only guides the search.
fn route(path: &str) -> Vec<Step> {
    let mut segments = path.split('/').peekable();
    let mut steps = Vec::new();
    while let Some(keyword) = segments.next() {
        let argument = take_argument(keyword, &mut segments);
        if let Some(step) = step_for(keyword, &argument) {
            steps.push(step);
        }
    }
    steps
}

/// Takes the segments of the name or index that follows `keyword` in a path.
fn take_argument<'p>(keyword: &str, segments: &mut Peekable<Split<'p, char>>) -> Vec<&'p str> {
    let has_name = ["properties", "patternProperties"].contains(&keyword) || DEPENDENCIES.contains(&keyword);
    let mut argument = Vec::new();
    // A name may itself look like a keyword, so its first segment is taken without a check.
    if has_name && let Some(name) = segments.next() {
        argument.push(name);
    }
    // A name may contain slashes, so it reaches up to the next keyword.
    while let Some(segment) = segments.next_if(|segment| !is_keyword(segment)) {
        argument.push(segment);
    }
    argument
}

/// The step for a keyword and the segments that follow it in a path. `None` if the keyword selects no property or item.
fn step_for(keyword: &str, argument: &[&str]) -> Option<Step> {
    match keyword {
        "properties" => Some(Step::Property(argument.join("/"))),
        "patternProperties" => Some(Step::Matching(argument.join("/"))),
        "additionalProperties" | "unevaluatedProperties" => Some(Step::OtherProperty),
        "items" | "unevaluatedItems" => match argument.concat().parse() {
            Ok(index) => Some(Step::Item(index)),
            Err(_) => Some(Step::AnyItem),
        },
        _ => None,
    }
}

/// Whether this is a keyword that restricts values, holds subschemas, or refers to another schema.
fn is_keyword(segment: &str) -> bool {
    scalars::assertions().chain(APPLICATORS).chain(REFERENCE_KEYWORDS).any(|keyword| keyword == segment)
}
