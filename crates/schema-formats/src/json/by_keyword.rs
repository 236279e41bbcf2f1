//! The rules of release 0.1.0: each keyword of the reader is compared with the same keyword of the writer.
//!
//! These rules overlook how keywords interact. A pair of schemas that they accept is refused only if a
//! [`counterexample`](super::counterexample) is found, so the rules must not become stricter.
//!
//! In this file, `needed` is something of the reader's schema, and `written` its counterpart in the writer's.

use std::collections::{BTreeSet, HashMap, HashSet};

use indexmap::IndexSet;
use regex::{Regex, RegexBuilder};
use serde_json::Value;

use super::compatibility::{ConstraintKind, ENTRY_BYTES, KEYWORDS_STEPS, NODE_STEPS, PAIR_STEPS, too_deep};
use super::documents::address;
use super::members::item_schema;
use super::node::{DEPENDENCIES, Node};
use super::patterns::{COMPILATION_STEPS, COMPILATION_STEPS_PER_BYTE, NFA_BYTES};
use super::scalars::{self, Types, weight};
use super::unevaluated::prefix_length;
use crate::budget::BYTES_PER_LOOKUP_STEP;
use crate::limits::MAX_COMPARISON_DEPTH;
use crate::{Budget, SchemaError};

/// The memory for a compiled regular expression: room for its automata and caches, and an amount for each byte of its pattern.
const REGEX_BYTES: usize = 4 * NFA_BYTES;
const REGEX_BYTES_PER_PATTERN_BYTE: usize = 256;

/// Whether a check has passed. An error ends the whole comparison.
type Verdict = Result<bool, SchemaError>;
type Constraint<'a> = (Node<'a>, ConstraintKind);
/// Identifies a reader's and a writer's constraint, each by its schema's address and its kind.
type Pair = [(usize, ConstraintKind); 2];

pub(super) fn is_compatible(reader: Node<'_>, writer: Node<'_>, budget: &Budget) -> Verdict {
    let mut comparison = KeywordComparison {
        assumed: IndexSet::new(),
        failed: HashSet::new(),
        patterns: HashMap::new(),
        budget,
        depth: 0,
    };
    match budget.temporarily(|| comparison.schemas(reader.ignoring_drafts(), writer.ignoring_drafts())) {
        Err(SchemaError::Invalid(_)) => Ok(false),
        verdict => verdict,
    }
}

struct KeywordComparison<'a> {
    /// Pairs that are compatible, or are being compared.
    assumed: IndexSet<Pair>,
    failed: HashSet<Pair>,
    patterns: HashMap<&'a str, Option<Regex>>,
    budget: &'a Budget,
    depth: usize,
}

/// Works like [`Iterator::all`], with a check that can fail.
pub(super) fn all<T>(items: impl IntoIterator<Item = T>, mut check: impl FnMut(T) -> Verdict) -> Verdict {
    for item in items {
        if !check(item)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Works like [`Iterator::any`], with a check that can fail.
pub(super) fn any<T>(items: impl IntoIterator<Item = T>, mut check: impl FnMut(T) -> Verdict) -> Verdict {
    for item in items {
        if check(item)? {
            return Ok(true);
        }
    }
    Ok(false)
}

impl<'a> KeywordComparison<'a> {
    fn schemas(&mut self, reader: Node<'a>, writer: Node<'a>) -> Verdict {
        self.with_constraints(writer, |this, written| this.schema_from(reader, written))
    }

    /// Whether each constraint of the reader follows from one of the writer.
    fn schema_from(&mut self, reader: Node<'a>, written: &[Constraint<'a>]) -> Verdict {
        self.with_constraints(reader, |this, needed| {
            all(needed, |needed| any(written, |written| this.pair(*needed, *written)))
        })
    }

    /// Calls `check` with the constraints of a schema, including those of its `allOf` and `$ref`.
    fn with_constraints(
        &mut self,
        schema: Node<'a>,
        check: impl FnOnce(&mut Self, &[Constraint<'a>]) -> Verdict,
    ) -> Verdict {
        let mut found = Vec::new();
        let mut pending = vec![schema];
        let mut seen = HashSet::new();
        while let Some(node) = pending.pop() {
            self.budget.spend(NODE_STEPS + node.type_steps())?;
            if !seen.insert(address(node.value)) {
                continue;
            }
            self.budget.reserve(ENTRY_BYTES)?;

            if scalars::has_assertions(node) || self.open_references(node)?.iter().any(|url| !url.is_null()) {
                found.push((node, ConstraintKind::Keywords(Types::of_schema(node))));
            }
            for keyword in ["anyOf", "oneOf"] {
                if node.keyword(keyword).is_array() {
                    found.push((node, ConstraintKind::Choice(keyword)));
                }
            }
            pending.extend(node.list("allOf").chain(node.targets("$ref", self.budget)?));
        }
        if found.is_empty() {
            found.push((schema.anything(), ConstraintKind::Keywords(Types::ALL)));
        }

        let verdict = check(self, &found);
        self.budget.release(seen.len() * ENTRY_BYTES);
        verdict
    }

    /// The values of an unresolved `$ref`, of `$dynamicRef` and of `$recursiveRef`, which are compared as text. A missing one is null.
    fn open_references(&self, schema: Node<'a>) -> Result<[&'a Value; 3], SchemaError> {
        let unknown = if schema.targets("$ref", self.budget)?.is_empty() { schema } else { schema.anything() };
        Ok([unknown.keyword("$ref"), schema.keyword("$dynamicRef"), schema.keyword("$recursiveRef")])
    }

    /// Compares two constraints, unless their result is already known or assumed.
    fn pair(&mut self, reader: Constraint<'a>, writer: Constraint<'a>) -> Verdict {
        self.budget.spend(PAIR_STEPS)?;
        if self.depth > MAX_COMPARISON_DEPTH {
            return Err(too_deep());
        }

        let pair = [reader, writer].map(|(node, kind)| (address(node.value), kind));
        let assumed_before = self.assumed.len();
        if self.failed.contains(&pair) {
            return Ok(false);
        }
        let (reader_node, _) = reader;
        if *reader_node.value == true {
            return Ok(true);
        }
        let is_new = self.assumed.insert(pair);
        if !is_new {
            return Ok(true);
        }

        self.budget.reserve(ENTRY_BYTES)?;
        self.depth += 1;
        let is_compatible = self.new_pair(reader, writer)?;
        self.depth -= 1;

        if !is_compatible {
            // The pairs that were assumed since may have relied on this one. Its own entry moves to `failed`, and stays reserved.
            let later_pairs = self.assumed.len() - assumed_before - 1;
            self.budget.release(later_pairs * ENTRY_BYTES);
            self.assumed.truncate(assumed_before);
            self.failed.insert(pair);
        }
        Ok(is_compatible)
    }

    fn new_pair(&mut self, reader: Constraint<'a>, writer: Constraint<'a>) -> Verdict {
        let (reader_node, reader_kind) = reader;
        let (writer_node, writer_kind) = writer;

        match (reader_kind, writer_kind) {
            // The reader has to accept each branch of the writer. Usually its matching branch has the same index.
            (_, ConstraintKind::Choice(keyword)) => all(writer_node.list(keyword).enumerate(), |(index, branch)| {
                self.with_constraints(branch, |this, written| {
                    if let ConstraintKind::Choice(keyword) = reader_kind
                        && this.any_branch(reader_node, keyword, index, written)?
                    {
                        return Ok(true);
                    }
                    any(written, |written| this.pair(reader, *written))
                })
            }),
            // Each type that the writer allows may be accepted by another branch of the reader.
            (ConstraintKind::Choice(keyword), ConstraintKind::Keywords(types)) => all(types.each(), |only| {
                self.any_branch(reader_node, keyword, 0, &[(writer_node, ConstraintKind::Keywords(only))])
            }),
            (ConstraintKind::Keywords(_), ConstraintKind::Keywords(Types::NONE)) => Ok(true),
            (ConstraintKind::Keywords(accepted), ConstraintKind::Keywords(types)) => {
                Ok(types.without(accepted) == Types::NONE && self.keywords(reader_node, writer_node, types)?)
            }
        }
    }

    /// Tries the reader's branches, from the one at `first` on.
    fn any_branch(&mut self, reader: Node<'a>, keyword: &str, first: usize, written: &[Constraint<'a>]) -> Verdict {
        let branches = reader.items_of(keyword);
        any(0..branches.len(), |index| {
            self.schema_from(reader.with(&branches[(first + index) % branches.len()]), written)
        })
    }

    fn keywords(&mut self, reader: Node<'a>, writer: Node<'a>, types: Types) -> Verdict {
        let steps = scalars::steps(reader) + scalars::steps(writer) + weight(reader.keyword("if"));
        self.budget.spend(KEYWORDS_STEPS + steps)?;

        Ok(self.references(reader, writer)?
            && scalars::compare(reader, writer, types, "").is_empty()
            && (!types.has(Types::OBJECT) || self.objects(reader, writer)?)
            && (!types.has(Types::ARRAY) || self.arrays(reader, writer)?)
            && self.negations(reader, writer)?
            && self.conditions(reader, writer)?)
    }

    fn references(&self, reader: Node<'a>, writer: Node<'a>) -> Verdict {
        let needed = self.open_references(reader)?;
        let written = ["$ref", "$dynamicRef", "$recursiveRef"].map(|keyword| writer.keyword(keyword));
        Ok(needed.into_iter().zip(written).all(|(needed, written)| needed.is_null() || needed == written))
    }

    /// The writer has to exclude at least what the reader excludes.
    fn negations(&mut self, reader: Node<'a>, writer: Node<'a>) -> Verdict {
        let Some(excluded) = reader.child("not") else { return Ok(true) };
        let Some(written) = writer.child("not") else { return Ok(false) };
        self.schemas(written, excluded)
    }

    fn conditions(&mut self, reader: Node<'a>, writer: Node<'a>) -> Verdict {
        let Some(condition) = reader.get("if") else { return Ok(true) };
        Ok(condition == writer.keyword("if")
            && self.children(reader, writer, "then")?
            && self.children(reader, writer, "else")?)
    }

    fn children(&mut self, reader: Node<'a>, writer: Node<'a>, keyword: &str) -> Verdict {
        let Some(needed) = reader.child(keyword) else { return Ok(true) };
        self.schemas(needed, writer.child(keyword).unwrap_or(writer.anything()))
    }

    fn objects(&mut self, reader: Node<'a>, writer: Node<'a>) -> Verdict {
        // A default stands in for a required property.
        let missing = self.missing(reader.keyword("required"), writer.keyword("required"))?;
        if missing.into_iter().any(|name| reader.keyword("properties")[name].get("default").is_none()) {
            return Ok(false);
        }

        let keys = |keyword| reader.entries(keyword).chain(writer.entries(keyword)).map(|(key, _)| key);
        Ok(all(keys("properties"), |name| self.property(reader, writer, name))?
            && all(keys("patternProperties"), |key| self.schemas(of_pattern(reader, key), of_pattern(writer, key)))?
            && self.schemas(other_properties(reader), other_properties(writer))?
            && self.children(reader, writer, "propertyNames")?
            && all(reader.dependencies(), |(name, needed)| self.dependency(needed, writer, name))?)
    }

    fn property(&mut self, reader: Node<'a>, writer: Node<'a>, name: &str) -> Verdict {
        let needed = self.of_property(reader, name)?;
        let written = self.of_property(writer, name)?;
        all(needed, |needed| any(&written, |written| self.schemas(needed, *written)))
    }

    /// All schemas that the property has to satisfy. A pattern that the library refuses matches nothing.
    fn of_property(&mut self, object: Node<'a>, name: &str) -> Result<Vec<Node<'a>>, SchemaError> {
        let mut found = Vec::from_iter(object.keyword("properties").get(name).map(|own| object.with(own)));
        self.budget.spend(4 + name.len() / BYTES_PER_LOOKUP_STEP)?;

        for (pattern, schema) in object.entries("patternProperties") {
            // At worst, matching takes time in proportion to the pattern's length times the name's.
            let steps_per_name_byte = 2 + pattern.len() / 8;
            self.budget.spend(steps_per_name_byte * (1 + name.len()))?;
            if !self.patterns.contains_key(pattern) {
                self.budget.spend(COMPILATION_STEPS + COMPILATION_STEPS_PER_BYTE * pattern.len())?;
                self.budget.reserve(REGEX_BYTES + REGEX_BYTES_PER_PATTERN_BYTE * pattern.len())?;
                let compiled = RegexBuilder::new(pattern).size_limit(NFA_BYTES).dfa_size_limit(NFA_BYTES).build();
                self.patterns.insert(pattern, compiled.ok());
            }
            if let Some(regex) = &self.patterns[pattern]
                && regex.is_match(name)
            {
                found.push(schema);
            }
        }

        Ok(if found.is_empty() { vec![other_properties(object)] } else { found })
    }

    fn dependency(&mut self, needed: Node<'a>, writer: Node<'a>, name: &str) -> Verdict {
        let is_list = needed.value.is_array();
        let written = DEPENDENCIES
            .into_iter()
            .filter_map(|keyword| writer.keyword(keyword).get(name))
            .find(|value| value.is_array() == is_list)
            .map_or(writer.anything(), |own| writer.with(own));
        if is_list { Ok(self.missing(needed.value, written.value)?.is_empty()) } else { self.schemas(needed, written) }
    }

    /// The names of one list that another lacks.
    fn missing(&self, needed: &'a Value, written: &Value) -> Result<Vec<&'a str>, SchemaError> {
        self.budget.spend(weight(needed) + weight(written))?;
        let written: BTreeSet<_> = written.as_array().into_iter().flatten().filter_map(Value::as_str).collect();
        let needed = needed.as_array().into_iter().flatten().filter_map(Value::as_str);
        Ok(needed.filter(|name| !written.contains(name)).collect())
    }

    fn arrays(&mut self, reader: Node<'a>, writer: Node<'a>) -> Verdict {
        let last = prefix_length(reader).max(prefix_length(writer));
        Ok(reader.number_or("minContains", 1.0) <= writer.number_or("minContains", 1.0)
            && reader.number_or("maxContains", f64::MAX) >= writer.number_or("maxContains", f64::MAX)
            && all(0..=last, |index| self.schemas(of_item(reader, index), of_item(writer, index)))?
            && self.children(reader, writer, "contains")?)
    }
}

fn of_item(array: Node<'_>, index: usize) -> Node<'_> {
    item_schema(array, index).or(array.child("unevaluatedItems")).unwrap_or(array.anything())
}

fn of_pattern<'a>(object: Node<'a>, pattern: &str) -> Node<'a> {
    match object.keyword("patternProperties").get(pattern) {
        Some(own) => object.with(own),
        None => other_properties(object),
    }
}

fn other_properties(object: Node<'_>) -> Node<'_> {
    object.child("additionalProperties").or(object.child("unevaluatedProperties")).unwrap_or(object.anything())
}
