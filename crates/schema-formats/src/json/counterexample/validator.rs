//! Validates a JSON value against a schema, with limited work and memory. The entry point is `accepts`.
//! The `jsonschema` crate cannot be interrupted, and takes exponential time for some schemas.
//!
//! A *member* is a property or an item. A subschema *marks* the members that it has checked, because `unevaluatedProperties` and
//! `unevaluatedItems` apply only to the others. `marks` has one entry for each member of a value.
//!
//! For example, a schema has an `allOf` that declares the property `a`, and `"unevaluatedProperties": false`. In `{"a": 1, "b": 2}`,
//! the `allOf` marks `a`. So `false` applies only to `b`, and refuses the value.
//!
//! A `Node` is a subschema. Its `keyword` returns a keyword's JSON or null, and `child` and `list` return a keyword's subschemas.
//! The `charge_…` methods count work in *steps*, and fail once the request's `Budget` is used up.

use serde_json::Value;

use crate::budget::{BYTES_PER_HASH_STEP, BYTES_PER_LOOKUP_STEP};
use crate::json::by_keyword::all;
use crate::json::compatibility::{ENTRY_BYTES, KEYWORDS_STEPS, too_deep};
use crate::json::documents::address;
use crate::json::members::item_schema;
use crate::json::node::{DEPENDENCIES, Node, REFERENCE_KEYWORDS};
use crate::json::patterns::{Match, Patterns};
use crate::json::scalars::{self, Types, weight};
use crate::limits::MAX_COMPARISON_DEPTH;
use crate::{Budget, SchemaError};

/// Searching the stack of schemas that are being applied costs one step for this many entries.
const SCOPE_ENTRIES_PER_STEP: usize = 8;
/// The work of finding a member's subschemas, apart from its name and the patterns.
const MEMBER_STEPS: usize = 10;
/// The work of checking whether one dependency applies.
const DEPENDENCY_STEPS: usize = 2;
/// The memory for each subschema or name that is listed while a schema is applied.
const LIST_ENTRY_BYTES: usize = 2 * ENTRY_BYTES;

/// Whether a subschema has evaluated a member.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Evaluation {
    Evaluated,
    Unevaluated,
}

/// Inclusive limits for a number of members. A schema may set `min` above `max`.
#[derive(Clone, Copy)]
pub(super) struct CountLimits {
    pub(super) min: usize,
    pub(super) max: usize,
}

impl CountLimits {
    pub(super) fn exactly(count: usize) -> Self {
        Self { min: count, max: count }
    }

    fn allow(self, count: usize) -> bool {
        (self.min..=self.max).contains(&count)
    }

    /// The allowed count that is nearest to `count`. If the limits contradict each other, `max` wins.
    pub(super) fn nearest_to(self, count: usize) -> usize {
        count.max(self.min).min(self.max)
    }
}

/// The place of a member in an object or an array.
pub(super) enum Key {
    Name(String),
    Index(usize),
}

impl Key {
    pub(super) fn unevaluated_keyword(&self) -> &'static str {
        match self {
            Self::Name(_) => "unevaluatedProperties",
            Self::Index(_) => "unevaluatedItems",
        }
    }
}

pub(super) fn members(value: &Value) -> impl Iterator<Item = (Key, &Value)> {
    let properties = value.as_object().into_iter().flatten().map(|(name, member)| (Key::Name(name.clone()), member));
    let items = value.as_array().into_iter().flatten().enumerate().map(|(index, member)| (Key::Index(index), member));
    properties.chain(items)
}

/// The number of members.
pub(super) fn size(value: &Value) -> usize {
    match value {
        Value::Array(items) => items.len(),
        Value::Object(entries) => entries.len(),
        _ => 0,
    }
}

/// The minimum and the maximum that these keywords allow.
fn limits(schema: Node<'_>, min_keyword: &str, max_keyword: &str, default_min: usize) -> CountLimits {
    let limit = |keyword| schema.keyword(keyword).as_f64().map(|limit| limit as usize);
    CountLimits { min: limit(min_keyword).unwrap_or(default_min), max: limit(max_keyword).unwrap_or(usize::MAX) }
}

/// The minimum and the maximum number of items that satisfy `contains`.
pub(super) fn contains_limits(schema: Node<'_>) -> CountLimits {
    limits(schema, "minContains", "maxContains", 1)
}

/// The minimum and the maximum number of members for a value of this type.
pub(super) fn size_limits(schema: Node<'_>, value: &Value) -> CountLimits {
    match value {
        Value::Array(_) => limits(schema, "minItems", "maxItems", 0),
        Value::Object(_) => limits(schema, "minProperties", "maxProperties", 0),
        _ => CountLimits { min: 0, max: 0 },
    }
}

/// Marks each member that `new_marks` has marked. Existing marks stay.
fn add_marks(marks: &mut [Evaluation], new_marks: &[Evaluation]) {
    for (mark, new_mark) in marks.iter_mut().zip(new_marks) {
        if *new_mark == Evaluation::Evaluated {
            *mark = Evaluation::Evaluated;
        }
    }
}

fn are_distinct(items: &[Value]) -> bool {
    for (index, item) in items.iter().enumerate() {
        if items[..index].iter().any(|earlier| scalars::is_same(earlier, item)) {
            return false;
        }
    }
    true
}

/// The memory for the temporary lists of subschemas and names that are built while this schema is applied.
fn temporary_list_bytes(schema: Node<'_>) -> usize {
    let list_keywords = ["allOf", "anyOf", "oneOf", "required"].into_iter().chain(DEPENDENCIES);
    let entry_count: usize = list_keywords.map(|keyword| size(schema.keyword(keyword))).sum();
    LIST_ENTRY_BYTES * entry_count
}

pub(super) struct Validator<'a> {
    pub(super) patterns: Patterns<'a>,
    pub(super) budget: &'a Budget,
    /// Whether a pattern that cannot be evaluated matches.
    pub(super) assumes_match: bool,
    /// The schemas that are being applied, from the outermost one on.
    pub(super) scope: Vec<ScopeEntry<'a>>,
}

pub(super) struct ScopeEntry<'a> {
    schema: Node<'a>,
    /// Identifies the value that the schema is applied to, by its address in memory.
    value_address: usize,
}

impl<'a> Validator<'a> {
    pub(super) fn accepts(&mut self, schema: Node<'a>, value: &Value) -> Result<bool, SchemaError> {
        let no_marks: &mut [Evaluation] = &mut [];
        self.accepts_and_marks(schema, value, no_marks)
    }

    /// Adds a schema to the scope, and reserves memory for lists of its subschemas. Returns these bytes, for [`Self::leave`].
    pub(super) fn enter(&mut self, schema: Node<'a>, value_address: usize) -> Result<usize, SchemaError> {
        let bytes = temporary_list_bytes(schema);
        self.scope.push(ScopeEntry { schema, value_address });
        self.budget.reserve(bytes)?;
        Ok(bytes)
    }

    pub(super) fn leave(&mut self, held_bytes: usize) {
        self.scope.pop();
        self.budget.release(held_bytes);
    }

    /// Returns whether the value is valid. If it is, also marks the members that the schema evaluates.
    /// A caller that needs no marks passes an empty slice.
    fn accepts_and_marks(
        &mut self,
        schema: Node<'a>,
        value: &Value,
        marks: &mut [Evaluation],
    ) -> Result<bool, SchemaError> {
        self.charge_visit(value)?;
        if let Some(accepts) = schema.value.as_bool() {
            return Ok(accepts);
        }
        if self.scope.len() > MAX_COMPARISON_DEPTH {
            return Err(too_deep());
        }

        // The specification leaves a loop of references undefined. As in the `jsonschema` crate, a loop accepts the value.
        if self.is_being_applied(schema, value) {
            return Ok(true);
        }

        let held_bytes = self.enter(schema, address(value))?;
        // A schema does not see the marks of its siblings, and its own marks count only if it accepts the value.
        let mut own_marks = vec![Evaluation::Unevaluated; size(value)];
        // The members come last, because their check needs the marks of `allOf`, `if` and the like.
        let is_valid = self.accepts_itself(schema, value)?
            && self.accepts_in_place(schema, value, &mut own_marks)?
            && self.accepts_members(schema, value, &mut own_marks)?;
        self.leave(held_bytes);

        if is_valid {
            add_marks(marks, &own_marks);
        }
        Ok(is_valid)
    }

    /// Whether an enclosing call already applies this very schema to this very value.
    fn is_being_applied(&self, schema: Node<'a>, value: &Value) -> bool {
        self.scope
            .iter()
            .any(|entry| address(entry.schema.value) == address(schema.value) && entry.value_address == address(value))
    }

    /// Checks the keywords without subschemas: type and bounds, the number of members, `uniqueItems`, and required names.
    fn accepts_itself(&mut self, schema: Node<'a>, value: &Value) -> Result<bool, SchemaError> {
        let items_to_compare = if *schema.keyword("uniqueItems") == true { value.as_array() } else { None };
        self.charge_duplicate_search(items_to_compare.map(Vec::len), value)?;

        Ok(self.accepts_kind(schema, value)?
            && size_limits(schema, value).allow(size(value))
            && items_to_compare.is_none_or(|items| are_distinct(items))
            && self.missing_names(schema, value)?.is_empty())
    }

    /// Checks only type and bounds: keywords such as `type`, `minimum`, `maxLength` and `pattern`.
    pub(super) fn accepts_kind(&mut self, schema: Node<'a>, value: &Value) -> Result<bool, SchemaError> {
        self.charge_type_and_bounds(schema, value)?;
        let has_allowed_type = Types::of_schema(schema).has(Types::of_value(value));
        let fits = has_allowed_type && scalars::is_within_limits(schema, value);
        if !fits {
            return Ok(false);
        }

        match (schema.keyword("pattern"), value) {
            (Value::String(pattern), Value::String(text)) => self.matches(pattern, text),
            _ => Ok(true),
        }
    }

    /// The properties that the value lacks although `required` or a dependency asks for them.
    pub(super) fn missing_names(&self, schema: Node<'a>, value: &Value) -> Result<Vec<&'a str>, SchemaError> {
        let Some(object) = value.as_object() else { return Ok(Vec::new()) };
        let mut lists = vec![schema.keyword("required")];
        for dependency in self.dependencies(schema, value)? {
            if dependency.value.is_array() {
                lists.push(dependency.value);
            }
        }
        self.charge_name_lists(&lists)?;

        let names = lists.into_iter().filter_map(Value::as_array).flatten().filter_map(Value::as_str);
        Ok(names.filter(|name| !object.contains_key(*name)).collect())
    }

    /// The dependencies of the properties that the value has. Each is a schema or a list of names.
    fn dependencies(&self, schema: Node<'a>, value: &Value) -> Result<Vec<Node<'a>>, SchemaError> {
        let dependencies = schema.dependencies();
        self.charge_dependencies(schema)?;
        Ok(dependencies.filter(|(name, _)| value.get(name).is_some()).map(|(_, dependency)| dependency).collect())
    }

    pub(super) fn matches(&mut self, pattern: &'a str, text: &str) -> Result<bool, SchemaError> {
        Ok(match self.patterns.matches(pattern, text)? {
            Match::Yes => true,
            Match::No => false,
            Match::Maybe => self.assumes_match,
        })
    }

    /// The subschemas that this value has to satisfy too: `allOf`, the targets of references, and dependent schemas.
    pub(super) fn parts(&self, schema: Node<'a>, value: &Value) -> Result<Vec<Node<'a>>, SchemaError> {
        let mut parts: Vec<_> = schema.list("allOf").collect();
        for keyword in REFERENCE_KEYWORDS {
            let targets = schema.targets(keyword, self.budget)?;
            self.charge_target_choice(parts.len(), targets.len())?;
            if let Some(target) = self.choose_target(&targets) {
                parts.push(target);
            }
        }

        let dependencies = self.dependencies(schema, value)?;
        let dependent_schemas = dependencies.into_iter().filter(|dependency| !dependency.value.is_array());
        parts.extend(dependent_schemas);
        Ok(parts)
    }

    /// The target that a reference means here. `None` if it has no targets.
    ///
    /// A dynamic reference may have targets in several *resources*: documents, or subschemas with their own URL. It means the
    /// target in the resource that the validator has entered first.
    fn choose_target(&self, targets: &[Node<'a>]) -> Option<Node<'a>> {
        for entry in &self.scope {
            let entered_resource = address(entry.schema.resource);
            if let Some(target) = targets.iter().find(|target| address(target.resource) == entered_resource) {
                return Some(*target);
            }
        }
        targets.first().copied()
    }

    /// Checks the keywords that apply further schemas to the same value, such as `anyOf`, `allOf`, `$ref`, `if` and `not`.
    fn accepts_in_place(
        &mut self,
        schema: Node<'a>,
        value: &Value,
        marks: &mut [Evaluation],
    ) -> Result<bool, SchemaError> {
        Ok(self.passes_any_of(schema, value, marks)?
            && self.passes_one_of(schema, value, marks)?
            && self.passes_mandatory_subschemas(schema, value, marks)?
            && self.passes_not(schema, value)?)
    }

    fn passes_any_of(
        &mut self,
        schema: Node<'a>,
        value: &Value,
        marks: &mut [Evaluation],
    ) -> Result<bool, SchemaError> {
        let valid_count = self.count_valid_branches(schema, "anyOf", value, marks)?;
        if schema.keyword("anyOf").is_array() { Ok(valid_count > 0) } else { Ok(true) }
    }

    fn passes_one_of(
        &mut self,
        schema: Node<'a>,
        value: &Value,
        marks: &mut [Evaluation],
    ) -> Result<bool, SchemaError> {
        let valid_count = self.count_valid_branches(schema, "oneOf", value, marks)?;
        if schema.keyword("oneOf").is_array() { Ok(valid_count == 1) } else { Ok(true) }
    }

    /// Checks `allOf`, references, dependent schemas, and whichever of `then` and `else` applies.
    fn passes_mandatory_subschemas(
        &mut self,
        schema: Node<'a>,
        value: &Value,
        marks: &mut [Evaluation],
    ) -> Result<bool, SchemaError> {
        let mut subschemas = self.parts(schema, value)?;
        if let Some(condition) = schema.child("if") {
            let holds = self.accepts_and_marks(condition, value, marks)?;
            subschemas.extend(schema.child(if holds { "then" } else { "else" }));
        }
        all(subschemas, |subschema| self.accepts_and_marks(subschema, value, marks))
    }

    fn passes_not(&mut self, schema: Node<'a>, value: &Value) -> Result<bool, SchemaError> {
        match schema.child("not") {
            Some(excluded) => Ok(!self.accepts(excluded, value)?),
            None => Ok(true),
        }
    }

    /// Counts the branches of `anyOf` or `oneOf` that accept the value. Each of them also marks the members that it evaluates.
    fn count_valid_branches(
        &mut self,
        schema: Node<'a>,
        keyword: &str,
        value: &Value,
        marks: &mut [Evaluation],
    ) -> Result<usize, SchemaError> {
        let mut valid_count = 0;
        for branch in schema.list(keyword) {
            if self.accepts_and_marks(branch, value, marks)? {
                valid_count += 1;
            }
        }
        Ok(valid_count)
    }

    /// Returns the marks that `allOf`, `anyOf` and the other subschemas for the value itself set. The value need not be valid.
    pub(super) fn evaluated(&mut self, schema: Node<'a>, value: &Value) -> Result<Vec<Evaluation>, SchemaError> {
        let mut marks = vec![Evaluation::Unevaluated; size(value)];
        self.accepts_in_place(schema, value, &mut marks)?;
        Ok(marks)
    }

    /// Checks the name and the subschemas of each member, and `contains`. Marks the members that these evaluate.
    fn accepts_members(
        &mut self,
        schema: Node<'a>,
        value: &Value,
        marks: &mut [Evaluation],
    ) -> Result<bool, SchemaError> {
        let contains_schema = if value.is_array() { schema.child("contains") } else { None };
        let mut contained_count = 0;
        for ((key, member), mark) in members(value).zip(marks) {
            if let Some(contains_schema) = contains_schema
                && self.accepts(contains_schema, member)?
            {
                contained_count += 1;
                // `contains` marks the items that it accepts only since draft 2020-12.
                if schema.evaluating_contains().is_some() {
                    *mark = Evaluation::Evaluated;
                }
            }

            let subschemas = self.applying(schema, &key, *mark)?;
            if !subschemas.is_empty() {
                *mark = Evaluation::Evaluated;
            }
            let is_member_valid =
                self.accepts_name(schema, &key)? && all(subschemas, |subschema| self.accepts(subschema, member))?;
            if !is_member_valid {
                return Ok(false);
            }
        }

        Ok(contains_schema.is_none() || contains_limits(schema).allow(contained_count))
    }

    pub(super) fn accepts_name(&mut self, schema: Node<'a>, key: &Key) -> Result<bool, SchemaError> {
        match (schema.child("propertyNames"), key) {
            (Some(name_schema), Key::Name(name)) => self.accepts(name_schema, &name.as_str().into()),
            _ => Ok(true),
        }
    }

    /// The subschemas that the member at `key` has to satisfy.
    pub(super) fn applying(
        &mut self,
        schema: Node<'a>,
        key: &Key,
        evaluation: Evaluation,
    ) -> Result<Vec<Node<'a>>, SchemaError> {
        self.budget.spend(MEMBER_STEPS)?;
        let mut subschemas = match key {
            Key::Name(name) => self.property_schemas(schema, name)?,
            Key::Index(index) => Vec::from_iter(item_schema(schema, *index)),
        };

        if subschemas.is_empty()
            && evaluation == Evaluation::Unevaluated
            && let Some(unevaluated) = schema.child(key.unevaluated_keyword())
        {
            subschemas.push(unevaluated);
        }
        Ok(subschemas)
    }

    /// The subschemas for a property from `properties` and `patternProperties`, or else from `additionalProperties`.
    fn property_schemas(&mut self, schema: Node<'a>, name: &str) -> Result<Vec<Node<'a>>, SchemaError> {
        self.charge_name_lookup(name)?;
        let mut subschemas = Vec::new();
        if let Some(declared_schema) = schema.keyword("properties").get(name) {
            subschemas.push(schema.with(declared_schema));
        }
        for (pattern, subschema) in schema.entries("patternProperties") {
            if self.matches(pattern, name)? {
                subschemas.push(subschema);
            }
        }

        if subschemas.is_empty()
            && let Some(additional) = schema.child("additionalProperties")
        {
            subschemas.push(additional);
        }
        Ok(subschemas)
    }
}

/// Budget accounting. `weight` is the number of steps for reading a whole JSON value.
impl Validator<'_> {
    /// A visit searches the scope for a loop, and creates a mark for each member.
    fn charge_visit(&self, value: &Value) -> Result<(), SchemaError> {
        let loop_search_steps = self.scope.len() / SCOPE_ENTRIES_PER_STEP;
        self.budget.spend(1 + loop_search_steps + size(value))
    }

    /// Each item is compared with the rest of the array. `item_count` is `None` if no search is needed.
    fn charge_duplicate_search(&self, item_count: Option<usize>, array: &Value) -> Result<(), SchemaError> {
        self.budget.spend(item_count.map_or(0, |count| count * weight(array)))
    }

    /// The work grows with large keywords such as `enum`, and with the length of a string.
    fn charge_type_and_bounds(&self, schema: Node<'_>, value: &Value) -> Result<(), SchemaError> {
        let text_steps = value.as_str().map_or(0, str::len) / BYTES_PER_HASH_STEP;
        self.budget.spend(KEYWORDS_STEPS + scalars::steps(schema) + text_steps)
    }

    fn charge_name_lists(&self, lists: &[&Value]) -> Result<(), SchemaError> {
        self.budget.spend(lists.iter().copied().map(weight).sum())
    }

    fn charge_dependencies(&self, schema: Node<'_>) -> Result<(), SchemaError> {
        let count: usize = DEPENDENCIES.into_iter().map(|keyword| size(schema.keyword(keyword))).sum();
        self.budget.spend(DEPENDENCY_STEPS * count)
    }

    /// One step for each subschema listed so far, and a search of the scope for each target of a reference.
    fn charge_target_choice(&self, listed_count: usize, target_count: usize) -> Result<(), SchemaError> {
        self.budget.spend(listed_count + target_count * self.scope.len() / SCOPE_ENTRIES_PER_STEP)
    }

    fn charge_name_lookup(&self, name: &str) -> Result<(), SchemaError> {
        self.budget.spend(name.len() / BYTES_PER_LOOKUP_STEP)
    }
}
