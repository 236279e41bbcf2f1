//! Edits a JSON value so that a schema probably accepts it (`satisfy`), or edits it blindly (`disturb`).
//!
//! This serves the search for a document that one schema accepts and another refuses. The search makes many *attempts*, each from
//! a new random value. The edits are guesses, and each result is validated, so their probabilities cannot cause a false finding.
//!
//! A *member* is a property or an item. A `Node` is a subschema: `child` and `list` return the subschemas under a keyword.
//! `choose` picks a random item. `hold` counts new values against the request's limits, and `copy` is a clone that does so too.

use serde_json::{Value, json};

use super::validator::{CountLimits, Evaluation, Key, contains_limits, members, size, size_limits};
use super::{Search, Validity};
use crate::SchemaError;
use crate::budget::BYTES_PER_HASH_STEP;
use crate::json::node::Node;

/// A change does not descend through more than this many nested subschemas.
const MAX_NESTING: usize = 200;
/// One change adds at most this many members.
pub(super) const MAX_ADDED_MEMBERS: usize = 2_000;
/// How many property names a change draws from its schema, for use in later changes.
const NAMES_PER_CHANGE: usize = 1;
/// An address that no value has. The validator takes the same schema with the same value's address for a loop of references.
/// This address keeps an edit in progress from looking like one.
const NO_VALUE_ADDRESS: usize = 0;

/// The result of a change. `Ok` does not mean that the change has reached its goal.
pub(super) type Changed = Result<(), SchemaError>;

/// A blind change of a value's members.
#[derive(Clone, Copy)]
enum Disturbance {
    Remove,
    /// Disturb a member in turn.
    Descend,
    Replace,
    Add,
}

/// The list from which a disturbance is drawn. Those that occur twice are twice as likely.
const DISTURBANCES: [Disturbance; 6] = [
    Disturbance::Remove,
    Disturbance::Descend,
    Disturbance::Descend,
    Disturbance::Replace,
    Disturbance::Add,
    Disturbance::Add,
];

/// What to do with a member after trying to repair it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Repair {
    Keep,
    GiveUp,
}

/// Where the name of a new property comes from.
#[derive(Clone, Copy)]
enum NameSource {
    Declared,
    PropertyNames,
    Random,
}

const NAME_SOURCES: [NameSource; 3] = [NameSource::Declared, NameSource::PropertyNames, NameSource::Random];

pub(super) fn member_at<'v>(value: &'v mut Value, key: &Key) -> Option<&'v mut Value> {
    match key {
        Key::Name(name) => value.get_mut(name),
        Key::Index(index) => value.get_mut(index),
    }
}

/// Removes a property, or an item with all that follow it.
pub(super) fn remove(value: &mut Value, key: &Key) {
    match (value, key) {
        (Value::Object(entries), Key::Name(name)) => {
            entries.remove(name);
        }
        (Value::Array(items), Key::Index(index)) => items.truncate(*index),
        _ => {}
    }
}

impl<'a> Search<'a> {
    /// Runs `edit`, unless the value's validity is already the wanted one, or the attempt has reached its limits.
    pub(super) fn change(
        &mut self,
        schema: Node<'a>,
        goal: Validity,
        value: &mut Value,
        edit: impl FnOnce(&mut Self, &mut Value) -> Changed,
    ) -> Changed {
        if self.has_reached_edit_limit() {
            return Ok(());
        }

        self.remember_names(schema, NAMES_PER_CHANGE)?;
        if Validity::of(self.validator.accepts(schema, value)?) == goal {
            return Ok(());
        }

        self.current_attempt.remaining -= 1;
        // The validator resolves `$dynamicRef` by the schemas that it has entered, so it has to know of this one.
        let held_bytes = self.validator.enter(schema, NO_VALUE_ADDRESS)?;
        let result = edit(self, value);
        self.validator.leave(held_bytes);
        result
    }

    /// Recursive schemas can ask for endless values, so both the number of an attempt's edits and their nesting are limited.
    fn has_reached_edit_limit(&self) -> bool {
        let remaining_edits = self.current_attempt.remaining;
        let nesting = self.validator.scope.len();
        remaining_edits == 0 || nesting >= MAX_NESTING
    }

    /// Tries to make the value valid or invalid for the schema.
    pub(super) fn make(&mut self, schema: Node<'a>, value: &mut Value, goal: Validity) -> Changed {
        match goal {
            Validity::Valid => self.satisfy(schema, value),
            Validity::Invalid => self.violate_anywhere(schema, value),
        }
    }

    /// Tries to make the value invalid. The empty path lets `violate` choose which part of the value fails.
    fn violate_anywhere(&mut self, schema: Node<'a>, value: &mut Value) -> Changed {
        self.violate(schema, value, &[])
    }

    /// Tries to make the value valid. It repairs the value's type and bounds, then its size, and then satisfies the subschemas.
    pub(super) fn satisfy(&mut self, schema: Node<'a>, value: &mut Value) -> Changed {
        self.change(schema, Validity::Valid, value, |this, value| {
            this.satisfy_type_and_bounds(schema, value)?;
            this.add_required_properties(schema, value)?;
            this.satisfy_member_count(schema, value)?;
            this.satisfy_in_place(schema, value)?;
            this.satisfy_members(schema, value)
        })
    }

    /// Replaces the whole value if it fails a keyword such as `type`, `minimum` or `pattern`.
    fn satisfy_type_and_bounds(&mut self, schema: Node<'a>, value: &mut Value) -> Changed {
        if self.validator.accepts_kind(schema, value)? {
            return Ok(());
        }
        self.replace(schema, value, Validity::Valid)
    }

    fn add_required_properties(&mut self, schema: Node<'a>, value: &mut Value) -> Changed {
        for name in self.validator.missing_names(schema, value)? {
            self.insert(value, &Key::Name(name.to_owned()))?;
        }
        Ok(())
    }

    fn satisfy_member_count(&mut self, schema: Node<'a>, value: &mut Value) -> Changed {
        let member_count = size(value);
        let wanted_count = size_limits(schema, value).nearest_to(member_count);
        self.resize(schema, value, wanted_count)
    }

    /// Satisfies the subschemas that apply to the value itself, and not to its members.
    fn satisfy_in_place(&mut self, schema: Node<'a>, value: &mut Value) -> Changed {
        // The parts are those of `allOf`, the targets of references, and dependent schemas.
        for part in self.validator.parts(schema, value)? {
            self.satisfy(part, value)?;
        }
        for keyword in ["anyOf", "oneOf"] {
            self.satisfy_choice(schema, keyword, value)?;
        }
        self.satisfy_consequence(schema, value)?;
        if let Some(negated_schema) = schema.child("not") {
            self.violate_anywhere(negated_schema, value)?;
        }
        Ok(())
    }

    /// Satisfies `then` or `else`, whichever applies to the value.
    fn satisfy_consequence(&mut self, schema: Node<'a>, value: &mut Value) -> Changed {
        let Some(condition) = schema.child("if") else { return Ok(()) };
        let holds = self.validator.accepts(condition, value)?;
        let Some(consequence) = schema.child(if holds { "then" } else { "else" }) else { return Ok(()) };
        if self.validator.accepts(consequence, value)? {
            return Ok(());
        }

        // Sometimes the condition is flipped, so that this consequence no longer applies.
        if self.random.one_in(4) {
            let opposite = if holds { Validity::Invalid } else { Validity::Valid };
            self.make(condition, value, opposite)
        } else {
            self.satisfy(consequence, value)
        }
    }

    /// Makes a branch of `anyOf` or `oneOf` valid if none is, and one of `oneOf` invalid if several are valid.
    fn satisfy_choice(&mut self, schema: Node<'a>, keyword: &str, value: &mut Value) -> Changed {
        let mut valid_branches = Vec::new();
        for branch in schema.list(keyword) {
            if self.validator.accepts(branch, value)? {
                valid_branches.push(branch);
            }
        }

        let has_too_many = keyword == "oneOf" && valid_branches.len() > 1;
        if valid_branches.is_empty() {
            if let Some(branch) = self.choose(schema.list(keyword))? {
                self.satisfy(branch, value)?;
            }
        } else if has_too_many && let Some(branch) = self.choose(valid_branches)? {
            self.violate_anywhere(branch, value)?;
        }
        Ok(())
    }

    fn satisfy_members(&mut self, schema: Node<'a>, value: &mut Value) -> Changed {
        let keys: Vec<_> = members(value).map(|(key, _)| key).collect();
        // For each member, whether a subschema such as one of `allOf` exempts it from `unevaluatedProperties` or `unevaluatedItems`.
        let evaluations = self.validator.evaluated(schema, value)?;
        for (key, evaluation) in keys.into_iter().zip(evaluations) {
            self.repair_or_remove_member(schema, value, &key, evaluation)?;
        }

        // The schema may still refuse the value because of a duplicate, which a random replacement may remove.
        if *schema.keyword("uniqueItems") == true && !self.validator.accepts(schema, value)? {
            self.replace_random_item(value)?;
        }

        if value.is_array()
            && let Some(contained) = schema.child("contains")
        {
            self.set_contained(contained, value, contains_limits(schema))?;
        }
        Ok(())
    }

    /// Replaces a random item by a random value. Does nothing if `value` has no items.
    fn replace_random_item(&mut self, value: &mut Value) -> Changed {
        let items = value.as_array_mut().into_iter().flatten();
        if let Some(item) = self.choose(items)? {
            *item = self.any_value();
        }
        Ok(())
    }

    fn repair_or_remove_member(
        &mut self,
        schema: Node<'a>,
        value: &mut Value,
        key: &Key,
        evaluation: Evaluation,
    ) -> Changed {
        let has_valid_name = self.validator.accepts_name(schema, key)?;
        let member_schemas = self.validator.applying(schema, key, evaluation)?;
        let repair = match member_at(value, key) {
            Some(member) => self.repair_member(member_schemas, member)?,
            // An earlier edit has removed the member.
            None => Repair::Keep,
        };
        if has_valid_name && repair == Repair::Keep {
            return Ok(());
        }

        let may_be_allowed_now = self.let_evaluate(schema, value, key)?;
        if !may_be_allowed_now {
            remove(value, key);
        }
        Ok(())
    }

    /// Tries to make a member satisfy all of its schemas.
    fn repair_member(&mut self, schemas: Vec<Node<'a>>, member: &mut Value) -> Result<Repair, SchemaError> {
        let mut repair = Repair::Keep;
        for schema in schemas {
            if self.validator.accepts(schema, member)? {
                continue;
            }
            self.satisfy(schema, member)?;

            // Sometimes a possible repair is given up too, in case another schema keeps undoing it.
            let is_impossible = *schema.value == false;
            if is_impossible || self.random.one_in(16) {
                repair = Repair::GiveUp;
            }
        }
        Ok(repair)
    }

    /// Sometimes satisfies `if` or a branch of `anyOf`, which may then exempt the member from `unevaluatedProperties` or
    /// `unevaluatedItems`. Returns whether it has tried that.
    fn let_evaluate(&mut self, schema: Node<'a>, value: &mut Value, key: &Key) -> Result<bool, SchemaError> {
        if schema.get(key.unevaluated_keyword()).is_none() || self.random.one_in(2) {
            return Ok(false);
        }
        let Some(subschema) = self.choose(schema.list("anyOf").chain(schema.child("if")))? else { return Ok(false) };
        self.satisfy(subschema, value)?;
        Ok(true)
    }

    /// Tries to bring the number of items that satisfy the schema `contained` within the limits.
    pub(super) fn set_contained(&mut self, contained: Node<'a>, array: &mut Value, limits: CountLimits) -> Changed {
        let mut matching_indexes = Vec::new();
        let mut other_indexes = Vec::new();
        for (index, item) in array.as_array().into_iter().flatten().enumerate() {
            if self.validator.accepts(contained, item)? {
                matching_indexes.push(index);
            } else {
                other_indexes.push(index);
            }
        }

        let count = matching_indexes.len();
        let wanted_count = limits.nearest_to(count);
        let change_count = count.abs_diff(wanted_count).min(MAX_ADDED_MEMBERS);
        if wanted_count < count {
            self.violate_items(contained, array, matching_indexes, change_count)
        } else {
            self.satisfy_items(contained, array, other_indexes, change_count)
        }
    }

    /// Makes `count` random items among those at `indexes` fail the schema.
    fn violate_items(&mut self, schema: Node<'a>, array: &mut Value, mut indexes: Vec<usize>, count: usize) -> Changed {
        self.random.shuffle(&mut indexes);
        for index in indexes.into_iter().rev().take(count) {
            if let Some(item) = self.insert(array, &Key::Index(index))? {
                self.violate_anywhere(schema, item)?;
            }
        }
        Ok(())
    }

    /// Makes `count` more items satisfy the schema. About half are taken from those at `indexes`, and the others are appended.
    fn satisfy_items(&mut self, schema: Node<'a>, array: &mut Value, mut indexes: Vec<usize>, count: usize) -> Changed {
        self.random.shuffle(&mut indexes);
        for _ in 0..count {
            let changes_existing = !indexes.is_empty() && self.random.one_in(2);
            let existing_index = if changes_existing { indexes.pop() } else { None };
            let end_index = size(array);
            let index = existing_index.unwrap_or(end_index);
            if let Some(item) = self.insert(array, &Key::Index(index))? {
                self.satisfy(schema, item)?;
            }
        }
        Ok(())
    }

    /// Adds a member unless it exists, and returns it. The value becomes an object or an array if it is not one.
    /// `None` if an index lies more than [`MAX_ADDED_MEMBERS`] beyond the end of the array.
    pub(super) fn insert<'v>(&mut self, value: &'v mut Value, key: &Key) -> Result<Option<&'v mut Value>, SchemaError> {
        match (&mut *value, key) {
            (Value::Object(entries), Key::Name(name)) => {
                self.charge_new_property(name)?;
                if !entries.contains_key(name) {
                    entries.insert(name.clone(), self.new_member(entries.values().next())?);
                }
            }
            (Value::Array(items), Key::Index(index)) => {
                let missing_count = (index + 1).saturating_sub(items.len()).min(MAX_ADDED_MEMBERS);
                self.hold(missing_count)?;
                for _ in 0..missing_count {
                    items.push(self.new_member(items.last())?);
                }
            }
            // The value cannot have such a member, so it is replaced by an empty one that can.
            _ => {
                *value = if matches!(key, Key::Name(_)) { json!({}) } else { json!([]) };
                return self.insert(value, key);
            }
        }
        Ok(member_at(value, key))
    }

    /// A property counts as one new value, or as several if its name is long.
    fn charge_new_property(&mut self, name: &str) -> Result<(), SchemaError> {
        self.hold(1 + name.len() / BYTES_PER_HASH_STEP)
    }

    /// A value for a new member. Sometimes it is a copy of a sibling, because often all members have to be of one kind.
    fn new_member(&mut self, sibling: Option<&Value>) -> Result<Value, SchemaError> {
        match sibling {
            Some(sibling) if self.random.one_in(3) => self.copy(sibling),
            _ => Ok(self.any_value()),
        }
    }

    /// Whether to add an item to the value, and not a property. For a scalar, that is decided at random.
    pub(super) fn treats_as_array(&mut self, value: &Value) -> bool {
        match value {
            Value::Array(_) => true,
            Value::Object(_) => false,
            _ => self.random.one_in(2),
        }
    }

    /// Makes a random change at any depth, regardless of the schemas. This finds documents that no single keyword leads to.
    pub(super) fn disturb(&mut self, value: &mut Value) -> Changed {
        let existing_key = self.choose(members(value).map(|(key, _)| key))?;
        let is_array = self.treats_as_array(value);
        let disturbance = DISTURBANCES[self.random.below(DISTURBANCES.len())];

        match (existing_key, disturbance) {
            (Some(key), Disturbance::Remove) => remove(value, &key),
            (Some(key), Disturbance::Descend) => {
                if let Some(member) = member_at(value, &key) {
                    self.disturb(member)?;
                }
            }
            (Some(key), Disturbance::Replace) => {
                if let Some(member) = member_at(value, &key) {
                    *member = self.any_value();
                }
            }
            (Some(_), Disturbance::Add) | (None, _) => {
                let key = if is_array { Key::Index(size(value)) } else { Key::Name(self.any_name()?) };
                self.insert(value, &key)?;
            }
        }
        Ok(())
    }

    /// Adds members, or removes the last ones, to reach the wanted size.
    pub(super) fn resize(&mut self, schema: Node<'a>, value: &mut Value, wanted_size: usize) -> Changed {
        let missing_count = wanted_size.saturating_sub(size(value)).min(MAX_ADDED_MEMBERS);
        for _ in 0..missing_count {
            let key = if value.is_array() { Key::Index(size(value)) } else { Key::Name(self.name_for(schema)?) };
            self.insert(value, &key)?;
        }

        let surplus_keys: Vec<_> = members(value).skip(wanted_size).map(|(key, _)| key).collect();
        for key in &surplus_keys {
            remove(value, key);
        }
        Ok(())
    }

    /// A name for a new property: a declared one, one that satisfies `propertyNames`, or any.
    pub(super) fn name_for(&mut self, schema: Node<'a>) -> Result<String, SchemaError> {
        let mut name = Value::from(self.any_name()?);
        let source = NAME_SOURCES[self.random.below(NAME_SOURCES.len())];
        let declared_property = self.choose(schema.entries("properties"))?;

        // If the schema lacks the chosen source, the random name stays.
        match source {
            NameSource::Declared if let Some((declared_name, _)) = declared_property => {
                return Ok(declared_name.to_owned());
            }
            NameSource::PropertyNames if let Some(name_schema) = schema.child("propertyNames") => {
                self.satisfy(name_schema, &mut name)?
            }
            _ => {}
        }
        Ok(name.as_str().unwrap_or_default().to_owned())
    }
}
