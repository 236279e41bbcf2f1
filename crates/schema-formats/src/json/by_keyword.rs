//! Whether a reader's JSON Schema accepts every value that a writer's allows, judged one keyword at a time.
//!
//! These are the rules of release 0.1.0. They overlook how keywords interact. What they accept is refused only if a document is
//! found that proves them wrong, so they must not become stricter.
//!
//! A schema is split into *constraints* that all have to hold. For example, `{"type": "string", "anyOf": [A, B]}` has two:
//! "is a string" and "satisfies A or B". Each constraint of the reader has to follow from one of the writer.
//!
//! A method that takes a reader and a writer is named after what it compares, and returns true if that part is compatible.
//!
//! A `Node` is a subschema. Its `keyword` returns a keyword's JSON or null, `child` and `list` return a keyword's subschemas,
//! `with` makes a node of nested JSON, and `anything` is the schema `true`.
//! The `Budget` limits a request's memory and its work, which is counted in *steps*. Charging it fails once it is used up.

use std::collections::{BTreeSet, HashMap, HashSet};

use indexmap::IndexSet;
use regex::{Regex, RegexBuilder};
use serde_json::Value;

use super::compatibility::{
    ConstraintKind, ENTRY_BYTES, KEYWORDS_STEPS, PAIR_STEPS, charge_list_comparison, charge_subschema_visit, too_deep,
};
use super::documents::address;
use super::members::item_schema;
use super::node::{DEPENDENCIES, Node, REFERENCE_KEYWORDS};
use super::patterns::{COMPILATION_STEPS, COMPILATION_STEPS_PER_BYTE, NFA_BYTES};
use super::scalars::{self, Types, weight};
use super::unevaluated::prefix_length;
use crate::budget::BYTES_PER_LOOKUP_STEP;
use crate::limits::MAX_COMPARISON_DEPTH;
use crate::{Budget, SchemaError};

/// The memory for a compiled regular expression: room for its automata and caches, and an amount for each byte of its pattern.
const REGEX_BYTES: usize = 4 * NFA_BYTES;
const REGEX_BYTES_PER_PATTERN_BYTE: usize = 256;
/// Matching costs these steps for each byte of the name, and one more for every `PATTERN_BYTES_PER_STEP` of the pattern.
const MIN_STEPS_PER_NAME_BYTE: usize = 2;
const PATTERN_BYTES_PER_STEP: usize = 8;
/// The work of looking up a property with a short name.
const LOOKUP_STEPS: usize = 4;

/// Where the search among the reader's branches starts if none is more likely than the others.
const FIRST_BRANCH: usize = 0;

/// Whether a check has passed. An error ends the whole comparison.
type Verdict = Result<bool, SchemaError>;

#[derive(Clone, Copy)]
struct Constraint<'a> {
    node: Node<'a>,
    /// `Keywords` for the node's own keywords, or `Choice` for its `anyOf` or `oneOf`.
    kind: ConstraintKind,
}

struct ConstraintList<'a> {
    constraints: Vec<Constraint<'a>>,
    /// The memory to release when the list is no longer needed.
    reserved_bytes: usize,
}

/// A cache key for a reader's and a writer's constraint. A schema is identified by its address in memory.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Pair {
    reader: usize,
    reader_kind: ConstraintKind,
    writer: usize,
    writer_kind: ConstraintKind,
}

impl Pair {
    fn of(reader: Constraint<'_>, writer: Constraint<'_>) -> Self {
        Self {
            reader: address(reader.node.value),
            reader_kind: reader.kind,
            writer: address(writer.node.value),
            writer_kind: writer.kind,
        }
    }
}

pub(super) fn is_compatible(reader: Node<'_>, writer: Node<'_>, budget: &Budget) -> Verdict {
    let mut comparison = KeywordComparison {
        assumed: IndexSet::new(),
        failed: HashSet::new(),
        patterns: HashMap::new(),
        budget,
        depth: 0,
    };

    // These rules also count the keywords that a schema's draft of JSON Schema lacks.
    let reader = reader.ignoring_drafts();
    let writer = writer.ignoring_drafts();

    // `temporarily` gives the comparison's memory back to the budget afterwards.
    match budget.temporarily(|| comparison.schemas(reader, writer)) {
        // Schemas that cannot be compared, for example because they are nested too deeply, do not pass these rules.
        Err(SchemaError::Invalid(_)) => Ok(false),
        verdict => verdict,
    }
}

struct KeywordComparison<'a> {
    /// Pairs that are compatible, or are still being compared. Assuming that the latter are compatible ends recursion.
    assumed: IndexSet<Pair>,
    /// Pairs that are incompatible.
    failed: HashSet<Pair>,
    /// The compiled patterns. `None` for a pattern that the library refuses.
    patterns: HashMap<&'a str, Option<Regex>>,
    budget: &'a Budget,
    /// How many comparisons of pairs are in progress, one inside the other.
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
    /// Whether the reader accepts every value that the writer allows. Each nested subschema starts here again.
    fn schemas(&mut self, reader: Node<'a>, writer: Node<'a>) -> Verdict {
        self.with_constraints(writer, |this, writer_constraints| this.schema_from(reader, writer_constraints))
    }

    /// Whether each constraint of the reader follows from one of the writer.
    fn schema_from(&mut self, reader: Node<'a>, writer_constraints: &[Constraint<'a>]) -> Verdict {
        self.with_constraints(reader, |this, reader_constraints| {
            all(reader_constraints, |constraint| this.constraint_from(*constraint, writer_constraints))
        })
    }

    /// Whether this constraint of the reader follows from one of the writer.
    fn constraint_from(&mut self, reader: Constraint<'a>, writer_constraints: &[Constraint<'a>]) -> Verdict {
        any(writer_constraints, |writer| self.pair(reader, *writer))
    }

    /// Calls `check` with the constraints of a schema. Their memory stays reserved until `check` returns.
    fn with_constraints(
        &mut self,
        schema: Node<'a>,
        check: impl FnOnce(&mut Self, &[Constraint<'a>]) -> Verdict,
    ) -> Verdict {
        let ConstraintList { constraints, reserved_bytes } = self.list_constraints(schema)?;
        let verdict = check(self, &constraints);
        self.budget.release(reserved_bytes);
        verdict
    }

    /// Lists the constraints of a schema, including those of its `allOf` and `$ref`.
    fn list_constraints(&self, schema: Node<'a>) -> Result<ConstraintList<'a>, SchemaError> {
        let mut constraints = Vec::new();
        let mut pending = vec![schema];
        let mut seen = HashSet::new();
        while let Some(node) = pending.pop() {
            charge_subschema_visit(self.budget, node)?;
            let is_new = seen.insert(address(node.value));
            if !is_new {
                continue;
            }
            self.budget.reserve(ENTRY_BYTES)?;

            constraints.extend(self.keywords_constraint(node)?);
            constraints.extend(choice_constraints(node));
            pending.extend(node.list("allOf").chain(node.targets("$ref", self.budget)?));
        }

        // A schema without constraints allows every value.
        if constraints.is_empty() {
            constraints.push(Constraint { node: schema.anything(), kind: ConstraintKind::Keywords(Types::ALL) });
        }
        Ok(ConstraintList { constraints, reserved_bytes: seen.len() * ENTRY_BYTES })
    }

    /// The constraint for the schema's own keywords. `None` if it has none that restrict values.
    fn keywords_constraint(&self, node: Node<'a>) -> Result<Option<Constraint<'a>>, SchemaError> {
        let restricts_values = scalars::has_assertions(node) || self.open_references(node)?.next().is_some();
        if !restricts_values {
            return Ok(None);
        }
        Ok(Some(Constraint { node, kind: ConstraintKind::Keywords(Types::of_schema(node)) }))
    }

    /// The keywords of the schema's *open* references, which are not followed, but compared as text: `$dynamicRef`,
    /// `$recursiveRef`, and a `$ref` whose target is unknown.
    fn open_references(&self, schema: Node<'a>) -> Result<impl Iterator<Item = &'static str>, SchemaError> {
        let is_ref_unresolved = schema.targets("$ref", self.budget)?.is_empty();
        let is_present = move |keyword: &str| !schema.keyword(keyword).is_null();
        let is_open = move |keyword: &str| if keyword == "$ref" { is_ref_unresolved } else { true };
        Ok(REFERENCE_KEYWORDS.into_iter().filter(move |keyword| is_present(keyword) && is_open(keyword)))
    }

    /// Compares two constraints, unless their result is already known or assumed.
    fn pair(&mut self, reader: Constraint<'a>, writer: Constraint<'a>) -> Verdict {
        self.budget.spend(PAIR_STEPS)?;
        if self.depth > MAX_COMPARISON_DEPTH {
            return Err(too_deep());
        }

        let pair = Pair::of(reader, writer);
        if self.failed.contains(&pair) {
            return Ok(false);
        }
        // The schema `true` accepts every value.
        if *reader.node.value == true {
            return Ok(true);
        }

        // Assume that the pair passes while it is compared, so that a schema that refers to itself ends here.
        let (position, is_new) = self.assumed.insert_full(pair);
        if !is_new {
            return Ok(true);
        }

        self.budget.reserve(ENTRY_BYTES)?;
        self.depth += 1;
        let is_compatible = self.new_pair(reader, writer)?;
        self.depth -= 1;

        if !is_compatible {
            self.withdraw_assumption(pair, position);
        }
        Ok(is_compatible)
    }

    /// Moves a pair from `position` in `assumed` to `failed`, and forgets the later pairs, which may have relied on it.
    ///
    /// For example, A contains B, which refers back to A. Then B passes only because A is assumed to pass. If A fails after
    /// all, B has to be compared again.
    fn withdraw_assumption(&mut self, pair: Pair, position: usize) {
        // The failed pair itself keeps its memory.
        let later_pairs = self.assumed.len() - position - 1;
        self.budget.release(later_pairs * ENTRY_BYTES);
        self.assumed.truncate(position);
        self.failed.insert(pair);
    }

    /// Compares two constraints that have no cached result.
    fn new_pair(&mut self, reader: Constraint<'a>, writer: Constraint<'a>) -> Verdict {
        match (reader.kind, writer.kind) {
            // The reader has to accept each branch of the writer.
            (_, ConstraintKind::Choice(keyword)) => {
                all(writer.node.list(keyword).enumerate(), |(index, branch)| self.writer_branch(reader, branch, index))
            }
            // Each type that the writer allows may be accepted by another branch of the reader.
            (ConstraintKind::Choice(keyword), ConstraintKind::Keywords(types)) => all(types.each(), |json_type| {
                let writer_of_type = Constraint { kind: ConstraintKind::Keywords(json_type), ..writer };
                self.any_branch(reader.node, keyword, FIRST_BRANCH, &[writer_of_type])
            }),
            // A writer that allows no value is compatible with every reader.
            (ConstraintKind::Keywords(_), ConstraintKind::Keywords(Types::NONE)) => Ok(true),
            (ConstraintKind::Keywords(reader_types), ConstraintKind::Keywords(writer_types)) => {
                let accepts_all_types = writer_types.without(reader_types) == Types::NONE;
                Ok(accepts_all_types && self.keywords(reader.node, writer.node, writer_types)?)
            }
        }
    }

    /// Whether the reader accepts the branch at `index` of the writer's `anyOf` or `oneOf`.
    fn writer_branch(&mut self, reader: Constraint<'a>, branch: Node<'a>, index: usize) -> Verdict {
        self.with_constraints(branch, |this, writer_constraints| {
            // Usually the reader's matching branch has the same index.
            if let ConstraintKind::Choice(keyword) = reader.kind
                && this.any_branch(reader.node, keyword, index, writer_constraints)?
            {
                return Ok(true);
            }
            this.constraint_from(reader, writer_constraints)
        })
    }

    /// Whether a branch of the reader's `anyOf` or `oneOf` accepts the writer. The search starts at `first_index`, and wraps around.
    fn any_branch(
        &mut self,
        reader: Node<'a>,
        keyword: &str,
        first_index: usize,
        writer_constraints: &[Constraint<'a>],
    ) -> Verdict {
        let branches = reader.items_of(keyword);
        any(0..branches.len(), |attempt| {
            let index = (first_index + attempt) % branches.len();
            self.schema_from(reader.with(&branches[index]), writer_constraints)
        })
    }

    /// Compares the schemas' own keywords, for values of the `types` that the writer allows.
    fn keywords(&mut self, reader: Node<'a>, writer: Node<'a>, types: Types) -> Verdict {
        charge_keyword_comparison(self.budget, reader, writer)?;

        // `scalars` compares the keywords without subschemas, such as `enum` and `minimum`.
        Ok(self.references(reader, writer)?
            && scalars::is_compatible(reader, writer, types)
            && self.containers(reader, writer, types)?
            && self.negations(reader, writer)?
            && self.conditions(reader, writer)?)
    }

    /// Compares the keywords for objects and for arrays, as far as the writer allows these `types`.
    fn containers(&mut self, reader: Node<'a>, writer: Node<'a>, types: Types) -> Verdict {
        if types.has(Types::OBJECT) && !self.objects(reader, writer)? {
            return Ok(false);
        }
        if types.has(Types::ARRAY) { self.arrays(reader, writer) } else { Ok(true) }
    }

    /// The writer has to have each open reference of the reader, with the same URL.
    fn references(&self, reader: Node<'a>, writer: Node<'a>) -> Verdict {
        Ok(self.open_references(reader)?.all(|keyword| reader.keyword(keyword) == writer.keyword(keyword)))
    }

    /// The writer has to exclude every value that the reader excludes, so the two `not` schemas are compared in swapped roles.
    fn negations(&mut self, reader: Node<'a>, writer: Node<'a>) -> Verdict {
        let Some(reader_negation) = reader.child("not") else { return Ok(true) };
        let Some(writer_negation) = writer.child("not") else { return Ok(false) };
        self.schemas(writer_negation, reader_negation)
    }

    /// The writer has to have the same `if`, and compatible `then` and `else`.
    fn conditions(&mut self, reader: Node<'a>, writer: Node<'a>) -> Verdict {
        let Some(condition) = reader.get("if") else { return Ok(true) };
        Ok(condition == writer.keyword("if")
            && self.children(reader, writer, "then")?
            && self.children(reader, writer, "else")?)
    }

    /// Compares the subschemas under one keyword. A missing subschema allows every value.
    fn children(&mut self, reader: Node<'a>, writer: Node<'a>, keyword: &str) -> Verdict {
        let Some(reader_child) = reader.child(keyword) else { return Ok(true) };
        self.schemas(reader_child, writer.child(keyword).unwrap_or(writer.anything()))
    }

    fn objects(&mut self, reader: Node<'a>, writer: Node<'a>) -> Verdict {
        Ok(self.required_properties(reader, writer)?
            && self.declared_properties(reader, writer)?
            && self.pattern_properties(reader, writer)?
            && self.schemas(other_properties(reader), other_properties(writer))?
            && self.children(reader, writer, "propertyNames")?
            && all(reader.dependencies(), |(name, dependency)| self.dependency(dependency, writer, name))?)
    }

    /// A property that only the reader requires needs a default in the reader's schema.
    fn required_properties(&self, reader: Node<'a>, writer: Node<'a>) -> Verdict {
        let missing_names = self.missing(reader.keyword("required"), writer.keyword("required"))?;
        let has_default = |name: &str| reader.keyword("properties")[name].get("default").is_some();
        Ok(missing_names.into_iter().all(has_default))
    }

    fn declared_properties(&mut self, reader: Node<'a>, writer: Node<'a>) -> Verdict {
        let names = keys_of_both(reader, writer, "properties");
        all(names, |name| self.property(reader, writer, name))
    }

    fn pattern_properties(&mut self, reader: Node<'a>, writer: Node<'a>) -> Verdict {
        let patterns = keys_of_both(reader, writer, "patternProperties");
        all(patterns, |pattern| self.schemas(schema_for_pattern(reader, pattern), schema_for_pattern(writer, pattern)))
    }

    /// Each of the reader's subschemas for the property has to follow from one of the writer's.
    fn property(&mut self, reader: Node<'a>, writer: Node<'a>, name: &str) -> Verdict {
        let reader_schemas = self.of_property(reader, name)?;
        let writer_schemas = self.of_property(writer, name)?;
        all(reader_schemas, |reader_schema| {
            any(&writer_schemas, |writer_schema| self.schemas(reader_schema, *writer_schema))
        })
    }

    /// All schemas that the property has to satisfy.
    fn of_property(&mut self, object: Node<'a>, name: &str) -> Result<Vec<Node<'a>>, SchemaError> {
        let mut schemas = Vec::new();
        if let Some(declared_schema) = object.keyword("properties").get(name) {
            schemas.push(object.with(declared_schema));
        }
        charge_name_lookup(self.budget, name)?;

        for (pattern, schema) in object.entries("patternProperties") {
            if self.matches(pattern, name)? {
                schemas.push(schema);
            }
        }

        Ok(if schemas.is_empty() { vec![other_properties(object)] } else { schemas })
    }

    /// Compiles the pattern at its first use. A pattern that the library refuses matches nothing.
    fn matches(&mut self, pattern: &'a str, name: &str) -> Result<bool, SchemaError> {
        charge_regex_match(self.budget, pattern, name)?;
        if !self.patterns.contains_key(pattern) {
            charge_regex_compilation(self.budget, pattern)?;
            let compiled = RegexBuilder::new(pattern).size_limit(NFA_BYTES).dfa_size_limit(NFA_BYTES).build();
            self.patterns.insert(pattern, compiled.ok());
        }
        Ok(self.patterns[pattern].as_ref().is_some_and(|regex| regex.is_match(name)))
    }

    /// Compares the dependencies of the property `name`. A dependency is a list of required properties or a schema, and is compared
    /// only with one of the same form.
    fn dependency(&mut self, reader_dependency: Node<'a>, writer: Node<'a>, name: &str) -> Verdict {
        let is_list = reader_dependency.value.is_array();
        let writer_dependency = DEPENDENCIES
            .into_iter()
            .filter_map(|keyword| writer.keyword(keyword).get(name))
            .find(|value| value.is_array() == is_list)
            .map_or(writer.anything(), |value| writer.with(value));
        if is_list {
            Ok(self.missing(reader_dependency.value, writer_dependency.value)?.is_empty())
        } else {
            self.schemas(reader_dependency, writer_dependency)
        }
    }

    /// The names in the reader's list that the writer's list lacks.
    fn missing(&self, reader_names: &'a Value, writer_names: &Value) -> Result<Vec<&'a str>, SchemaError> {
        charge_list_comparison(self.budget, reader_names, writer_names)?;
        let writer_names: BTreeSet<_> =
            writer_names.as_array().into_iter().flatten().filter_map(Value::as_str).collect();
        let reader_names = reader_names.as_array().into_iter().flatten().filter_map(Value::as_str);
        Ok(reader_names.filter(|name| !writer_names.contains(name)).collect())
    }

    fn arrays(&mut self, reader: Node<'a>, writer: Node<'a>) -> Verdict {
        let demands_more_matches = reader.number_or("minContains", 1.0) > writer.number_or("minContains", 1.0);
        let allows_fewer_matches =
            reader.number_or("maxContains", f64::MAX) < writer.number_or("maxContains", f64::MAX);
        if demands_more_matches || allows_fewer_matches {
            return Ok(false);
        }

        // `prefix_length` counts the leading items that have a subschema each. All later items share one subschema, so the first
        // of them stands for the rest.
        let rest_index = prefix_length(reader).max(prefix_length(writer));
        for index in 0..=rest_index {
            if !self.schemas(schema_for_item(reader, index), schema_for_item(writer, index))? {
                return Ok(false);
            }
        }
        self.children(reader, writer, "contains")
    }
}

/// A constraint for the schema's `anyOf`, and one for its `oneOf`, if it has them.
fn choice_constraints(node: Node<'_>) -> impl Iterator<Item = Constraint<'_>> {
    ["anyOf", "oneOf"]
        .into_iter()
        .filter(move |keyword| node.keyword(keyword).is_array())
        .map(move |keyword| Constraint { node, kind: ConstraintKind::Choice(keyword) })
}

/// The keys of the object under `keyword`: first the reader's, and then the writer's.
fn keys_of_both<'a>(reader: Node<'a>, writer: Node<'a>, keyword: &'static str) -> impl Iterator<Item = &'a str> {
    reader.entries(keyword).chain(writer.entries(keyword)).map(|(key, _)| key)
}

fn schema_for_item(array: Node<'_>, index: usize) -> Node<'_> {
    item_schema(array, index).or(array.child("unevaluatedItems")).unwrap_or(array.anything())
}

/// The schema for the properties that match `pattern`. Patterns are compared as text.
fn schema_for_pattern<'a>(object: Node<'a>, pattern: &str) -> Node<'a> {
    match object.keyword("patternProperties").get(pattern) {
        Some(subschema) => object.with(subschema),
        None => other_properties(object),
    }
}

/// The schema for the properties that neither `properties` nor `patternProperties` covers.
fn other_properties(object: Node<'_>) -> Node<'_> {
    object.child("additionalProperties").or(object.child("unevaluatedProperties")).unwrap_or(object.anything())
}

// Budget accounting. `weight` is the work of reading a whole JSON value.

fn charge_keyword_comparison(budget: &Budget, reader: Node<'_>, writer: Node<'_>) -> Result<(), SchemaError> {
    let large_keyword_steps = scalars::steps(reader) + scalars::steps(writer) + weight(reader.keyword("if"));
    budget.spend(KEYWORDS_STEPS + large_keyword_steps)
}

fn charge_name_lookup(budget: &Budget, name: &str) -> Result<(), SchemaError> {
    budget.spend(LOOKUP_STEPS + name.len() / BYTES_PER_LOOKUP_STEP)
}

/// At worst, matching takes time in proportion to the pattern's length times the name's.
fn charge_regex_match(budget: &Budget, pattern: &str, name: &str) -> Result<(), SchemaError> {
    let steps_per_name_byte = MIN_STEPS_PER_NAME_BYTE + pattern.len() / PATTERN_BYTES_PER_STEP;
    budget.spend(steps_per_name_byte * (1 + name.len()))
}

fn charge_regex_compilation(budget: &Budget, pattern: &str) -> Result<(), SchemaError> {
    budget.spend(COMPILATION_STEPS + COMPILATION_STEPS_PER_BYTE * pattern.len())?;
    budget.reserve(REGEX_BYTES + REGEX_BYTES_PER_PATTERN_BYTE * pattern.len())
}
