//! Changes a value so that a schema probably accepts it, and adds and removes members (properties and items).
//!
//! The changes are random guesses. Their probabilities only affect how soon a counterexample is found, because each result is validated.

use serde_json::{Value, json};

use super::Search;
use super::validator::{Key, limits, members, size, size_limits};
use crate::SchemaError;
use crate::budget::BYTES_PER_HASH_STEP;
use crate::json::node::Node;

/// Nested subschemas that a change follows.
const MAX_NESTING: usize = 200;
/// Members that one change adds at most.
pub(super) const MAX_ADDED_MEMBERS: usize = 2_000;
/// An address that no value has. The validator does not take a scope entry with it for a loop of references.
const NO_VALUE_ADDRESS: usize = 0;

pub(super) type Changed = Result<(), SchemaError>;

pub(super) fn member_at<'v>(value: &'v mut Value, key: &Key) -> Option<&'v mut Value> {
    match key {
        Key::Name(name) => value.get_mut(name),
        Key::Index(index) => value.get_mut(index),
    }
}

/// Removes a property, or an item with all that follow it.
pub(super) fn remove(value: &mut Value, key: &Key) {
    match (value, key) {
        (Value::Object(entries), Key::Name(name)) => drop(entries.remove(name)),
        (Value::Array(items), Key::Index(index)) => items.truncate(*index),
        _ => {}
    }
}

impl<'a> Search<'a> {
    /// Runs `change`, unless the value's validity is already the wanted one, or the attempt has reached its limits.
    pub(super) fn change(
        &mut self,
        schema: Node<'a>,
        wants_valid: bool,
        value: &mut Value,
        change: impl FnOnce(&mut Self, &mut Value) -> Changed,
    ) -> Changed {
        if self.remaining == 0 || self.validator.scope.len() >= MAX_NESTING {
            return Ok(());
        }
        self.remember_names(schema, 1)?;
        if self.validator.accepts(schema, value)? == wants_valid {
            return Ok(());
        }

        self.remaining -= 1;
        // The schema has to be in the validator's scope, by which dynamic references are resolved.
        let held_bytes = self.validator.enter(schema, NO_VALUE_ADDRESS)?;
        let changed = change(self, value);
        self.validator.leave(held_bytes);
        changed
    }

    pub(super) fn make(&mut self, schema: Node<'a>, value: &mut Value, is_valid: bool) -> Changed {
        if is_valid { self.satisfy(schema, value) } else { self.violate(schema, value, &[]) }
    }

    pub(super) fn satisfy(&mut self, schema: Node<'a>, value: &mut Value) -> Changed {
        let wants_valid = true;
        self.change(schema, wants_valid, value, |this, value| {
            if !this.validator.accepts_kind(schema, value)? {
                this.replace(schema, value, wants_valid)?;
            }

            let (least, most) = size_limits(schema, value);
            for name in this.validator.missing_names(schema, value)? {
                this.insert(value, &Key::Name(name.to_owned()))?;
            }
            this.resize(schema, value, size(value).max(least).min(most))?;

            this.satisfy_in_place(schema, value)?;
            this.satisfy_members(schema, value)
        })
    }

    /// Satisfies the subschemas that apply to the value itself, and not to its members.
    fn satisfy_in_place(&mut self, schema: Node<'a>, value: &mut Value) -> Changed {
        for part in self.validator.parts(schema, value)? {
            self.satisfy(part, value)?;
        }
        for keyword in ["anyOf", "oneOf"] {
            self.satisfy_choice(schema, keyword, value)?;
        }

        if let Some(condition) = schema.child("if") {
            let holds = self.validator.accepts(condition, value)?;
            if let Some(consequence) = schema.child(if holds { "then" } else { "else" })
                && !self.validator.accepts(consequence, value)?
            {
                // Sometimes the condition is flipped, so that this consequence no longer applies.
                if self.one_in(4) {
                    self.make(condition, value, !holds)?;
                } else {
                    self.satisfy(consequence, value)?;
                }
            }
        }

        if let Some(excluded) = schema.child("not") {
            self.violate(excluded, value, &[])?;
        }
        Ok(())
    }

    /// Makes a branch of `anyOf` or `oneOf` valid if none is, and one of `oneOf` invalid if several are valid.
    fn satisfy_choice(&mut self, schema: Node<'a>, keyword: &str, value: &mut Value) -> Changed {
        let mut valid = Vec::new();
        for branch in schema.list(keyword) {
            if self.validator.accepts(branch, value)? {
                valid.push(branch);
            }
        }

        if valid.is_empty() {
            if let Some(branch) = self.choose(schema.list(keyword))? {
                self.satisfy(branch, value)?;
            }
        } else if valid.len() > 1
            && keyword == "oneOf"
            && let Some(branch) = self.choose(valid)?
        {
            self.violate(branch, value, &[])?;
        }
        Ok(())
    }

    fn satisfy_members(&mut self, schema: Node<'a>, value: &mut Value) -> Changed {
        let keys: Vec<_> = members(value).map(|(key, _)| key).collect();
        for (key, is_evaluated) in keys.into_iter().zip(self.validator.evaluated(schema, value)?) {
            let mut is_kept = self.validator.accepts_name(schema, &key)?;
            for needed in self.validator.applying(schema, &key, is_evaluated)? {
                let Some(member) = member_at(value, &key) else { break };
                if !self.validator.accepts(needed, member)? {
                    self.satisfy(needed, member)?;
                    // Another schema may undo this change every time, so sometimes the member is dropped.
                    if *needed.value == false || self.one_in(16) {
                        is_kept = false;
                    }
                }
            }

            if is_kept {
                continue;
            }
            let may_be_evaluated = self.let_evaluate(schema, value, &key)?;
            if !may_be_evaluated {
                remove(value, &key);
            }
        }

        if *schema.keyword("uniqueItems") == true
            && !self.validator.accepts(schema, value)?
            && let Some(item) = self.choose(value.as_array_mut().into_iter().flatten())?
        {
            *item = self.any_value();
        }

        if value.is_array()
            && let Some(contained) = schema.child("contains")
        {
            let (least, most) = limits(schema, ["minContains", "maxContains"], 1);
            self.set_contained(contained, value, |count| count.max(least).min(most))?;
        }
        Ok(())
    }

    /// Sometimes satisfies a subschema that may then evaluate the member. Returns whether it has tried.
    fn let_evaluate(&mut self, schema: Node<'a>, value: &mut Value, key: &Key) -> Result<bool, SchemaError> {
        if schema.get(key.unevaluated_keyword()).is_none() || self.one_in(2) {
            return Ok(false);
        }
        let Some(optional) = self.choose(schema.list("anyOf").chain(schema.child("if")))? else { return Ok(false) };
        self.satisfy(optional, value)?;
        Ok(true)
    }

    /// Changes the number of items that satisfy a schema.
    pub(super) fn set_contained(
        &mut self,
        contained: Node<'a>,
        array: &mut Value,
        wanted: impl Fn(usize) -> usize,
    ) -> Changed {
        let mut accepted = Vec::new();
        let mut refused = Vec::new();
        for (index, item) in array.as_array().into_iter().flatten().enumerate() {
            if self.validator.accepts(contained, item)? {
                accepted.push(index);
            } else {
                refused.push(index);
            }
        }

        let count = accepted.len();
        let wanted = wanted(count);
        let needs_fewer = wanted < count;
        let mut changeable = if needs_fewer { accepted } else { refused };
        self.shuffle(&mut changeable);

        for _ in 0..count.abs_diff(wanted).min(MAX_ADDED_MEMBERS) {
            // An existing item is changed. If more matching items are needed, half of them are appended instead.
            let changes_existing = !changeable.is_empty() && (needs_fewer || self.one_in(2));
            let existing_index = if changes_existing { changeable.pop() } else { None };
            let index = existing_index.unwrap_or(size(array));
            if let Some(item) = self.insert(array, &Key::Index(index))? {
                self.make(contained, item, !needs_fewer)?;
            }
        }
        Ok(())
    }

    /// Adds a member unless it exists, and returns it. The value becomes an object or an array if it is not one.
    pub(super) fn insert<'v>(&mut self, value: &'v mut Value, key: &Key) -> Result<Option<&'v mut Value>, SchemaError> {
        match (&mut *value, key) {
            (Value::Object(entries), Key::Name(name)) => {
                self.hold(1 + name.len() / BYTES_PER_HASH_STEP)?;
                if !entries.contains_key(name) {
                    entries.insert(name.clone(), self.new_member(entries.values().next())?);
                }
            }
            (Value::Array(items), Key::Index(index)) => {
                let missing = (index + 1).saturating_sub(items.len()).min(MAX_ADDED_MEMBERS);
                self.hold(missing)?;
                for _ in 0..missing {
                    items.push(self.new_member(items.last())?);
                }
            }
            _ => {
                *value = if matches!(key, Key::Name(_)) { json!({}) } else { json!([]) };
                return self.insert(value, key);
            }
        }
        Ok(member_at(value, key))
    }

    /// Sometimes copies a sibling, because often all members have to be of one kind.
    fn new_member(&mut self, sibling: Option<&Value>) -> Result<Value, SchemaError> {
        match sibling {
            Some(sibling) if self.one_in(3) => self.copy(sibling),
            _ => Ok(self.any_value()),
        }
    }

    /// Whether the value's next member is an item. For a value without members, that is decided at random.
    pub(super) fn treats_as_array(&mut self, value: &Value) -> bool {
        match value {
            Value::Array(_) => true,
            Value::Object(_) => false,
            _ => self.one_in(2),
        }
    }

    /// Makes a random change at any depth, regardless of the schemas. This finds documents that no single keyword leads to.
    pub(super) fn disturb(&mut self, value: &mut Value) -> Changed {
        let existing = self.choose(members(value).map(|(key, _)| key))?;
        let is_array = self.treats_as_array(value);

        // Out of six calls, one removes a member, two descend into one, one replaces one, and two add one.
        match (existing, self.below(6)) {
            (Some(key), 0) => remove(value, &key),
            (Some(key), 1 | 2) => {
                if let Some(member) = member_at(value, &key) {
                    self.disturb(member)?;
                }
            }
            (Some(key), 3) => {
                if let Some(member) = member_at(value, &key) {
                    *member = self.any_value();
                }
            }
            _ => {
                let key = if is_array { Key::Index(size(value)) } else { Key::Name(self.any_name()?) };
                self.insert(value, &key)?;
            }
        }
        Ok(())
    }

    pub(super) fn resize(&mut self, schema: Node<'a>, value: &mut Value, wanted: usize) -> Changed {
        for _ in size(value)..wanted.min(size(value) + MAX_ADDED_MEMBERS) {
            let key = if value.is_array() { Key::Index(size(value)) } else { Key::Name(self.name_for(schema)?) };
            self.insert(value, &key)?;
        }

        let surplus: Vec<_> = members(value).skip(wanted).map(|(key, _)| key).collect();
        for key in &surplus {
            remove(value, key);
        }
        Ok(())
    }

    /// A name for a new property: a declared one, one that satisfies `propertyNames`, or any.
    pub(super) fn name_for(&mut self, schema: Node<'a>) -> Result<String, SchemaError> {
        let mut name = Value::from(self.any_name()?);
        match (self.below(3), self.choose(schema.entries("properties"))?) {
            (0, Some((declared, _))) => return Ok(declared.to_owned()),
            (1, _) if let Some(needed) = schema.child("propertyNames") => self.satisfy(needed, &mut name)?,
            _ => {}
        }
        Ok(name.as_str().unwrap_or_default().to_owned())
    }
}
