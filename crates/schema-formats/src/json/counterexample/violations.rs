//! Changes a value so that a schema probably refuses it.
//!
//! This is part of a random search for a document that one schema accepts and another refuses. The search makes many *attempts*,
//! each with a limited number of changes, and a *budget* limits its total work.
//!
//! A *member* is a property or an item. A *route* is the path from a value to the nested member that should fail. If the route is
//! empty, the value itself should fail.
//!
//! These methods of the search come from other files:
//! - `satisfy` tries to make a value valid, and `make` to give it a chosen validity.
//! - `insert` adds a member unless it exists, and `resize` adds or removes members.
//! - `choose` picks a random item, and `copy` is a clone that charges the budget.

use serde_json::{Value, json};

use super::changes::{Changed, MAX_ADDED_MEMBERS, member_at, remove};
use super::validator::{CountLimits, Evaluation, Key, contains_limits, size, size_limits};
use super::values::ANY_LENGTH;
use super::{Search, Step, Validity};
use crate::SchemaError;
use crate::json::documents::address;
use crate::json::node::Node;
use crate::json::unevaluated::prefix_length;

/// A way to make a schema refuse a value.
#[derive(Clone, Copy)]
enum Violation<'a> {
    /// Replace the value by one that fails `type`, `enum`, a bound or the like.
    Kind,
    /// Give the value too few or too many members (properties or items).
    Size,
    /// Remove a required property.
    MissingName,
    /// Make one member fail its subschema.
    Member,
    /// Make too few or too many items satisfy `contains`.
    Contained(Node<'a>),
    /// Add this property, and violate its dependency: a schema, or a list of required properties.
    Dependency(&'a str, Node<'a>),
    /// Violate a part of `allOf`, the target of a reference, or a dependent schema.
    Part(Node<'a>),
    /// Violate a branch of `anyOf` or `oneOf`.
    Branch(Node<'a>),
    /// Violate the schema `needed`, which is `then` or `else`. It applies if the value has the validity `holds` for `condition`.
    Consequence { needed: Node<'a>, condition: Node<'a>, holds: Validity },
    /// Satisfy the schema of `not`, or a second branch of `oneOf`.
    Excluded(Node<'a>),
}

impl<'a> Search<'a> {
    /// Tries violations in random order until the schema refuses the value. `route` leads to the member that should fail.
    pub(super) fn violate(&mut self, schema: Node<'a>, value: &mut Value, route: &[Step]) -> Changed {
        // `change` skips the closure if the value is invalid already, or if the attempt has reached its limits.
        self.change(schema, Validity::Invalid, value, |this, value| {
            let mut violations = this.violations(schema, value, route.is_empty())?;
            this.random.shuffle(&mut violations);

            for violation in violations {
                let mut candidate = this.copy(value)?;
                this.apply(violation, schema, &mut candidate, route)?;
                if !this.validator.accepts(schema, &candidate)? {
                    *value = candidate;
                    break;
                }
                let is_attempt_used_up = this.current_attempt.remaining == 0;
                if is_attempt_used_up {
                    break;
                }
            }
            Ok(())
        })
    }

    /// Lists the violations that are worth trying for this schema.
    fn violations(
        &mut self,
        schema: Node<'a>,
        value: &Value,
        is_end_of_route: bool,
    ) -> Result<Vec<Violation<'a>>, SchemaError> {
        let mut violations = vec![Violation::Member];
        // The parts are the other schemas that this value has to satisfy. A reference to the schema itself (the same memory
        // address) is skipped, because it would only lead to this list again.
        for part in self.validator.parts(schema, value)? {
            if address(part.value) != address(schema.value) {
                violations.push(Violation::Part(part));
            }
        }
        violations.extend(schema.list("anyOf").chain(schema.list("oneOf")).map(Violation::Branch));
        violations.extend(schema.dependencies().map(|(name, dependency)| Violation::Dependency(name, dependency)));
        for (keyword, holds) in [("then", Validity::Valid), ("else", Validity::Invalid)] {
            if let Some(needed) = schema.child(keyword)
                && let Some(condition) = schema.child("if")
            {
                violations.push(Violation::Consequence { needed, condition, holds });
            }
        }

        // These violations break the value itself, and cannot follow a route into it.
        if is_end_of_route {
            violations.extend([Violation::Kind, Violation::Size, Violation::MissingName]);
            if let Some(contained) = schema.child("contains") {
                violations.push(Violation::Contained(contained));
            }
            if let Some(excluded) = schema.child("not") {
                violations.push(Violation::Excluded(excluded));
            }
            violations.extend(schema.list("oneOf").map(Violation::Excluded));
        }

        self.validator.budget.spend(violations.len())?;
        Ok(violations)
    }

    fn apply(&mut self, violation: Violation<'a>, schema: Node<'a>, value: &mut Value, route: &[Step]) -> Changed {
        match violation {
            Violation::Kind => self.replace(schema, value, Validity::Invalid),
            Violation::Size => self.violate_size(schema, value),
            Violation::MissingName => self.remove_one_of(schema.items_of("required"), value),
            Violation::Member => self.violate_member(schema, value, route),
            Violation::Contained(contained) => self.violate_contains(schema, contained, value),
            Violation::Dependency(name, dependency) => {
                self.insert(value, &Key::Name(name.to_owned()))?;
                match dependency.value {
                    Value::Array(names) => self.remove_one_of(names, value),
                    _ => self.violate(dependency, value, route),
                }
            }
            Violation::Part(part) => self.violate(part, value, route),
            Violation::Branch(branch) => {
                // Starting from a valid value makes the branch fail only where the route ends.
                self.satisfy(branch, value)?;
                self.violate(branch, value, route)
            }
            Violation::Consequence { needed, condition, holds } => {
                self.make(condition, value, holds)?;
                self.violate(needed, value, route)?;
                // The violation may have flipped the condition.
                self.make(condition, value, holds)
            }
            Violation::Excluded(excluded) => self.satisfy(excluded, value),
        }
    }

    /// Makes too few or too many items satisfy `contained`, which is the subschema of `contains`.
    fn violate_contains(&mut self, schema: Node<'a>, contained: Node<'a>, value: &mut Value) -> Changed {
        if !value.is_array() {
            *value = json!([]);
        }
        let Some(wanted_count) = self.number_outside(contains_limits(schema))? else { return Ok(()) };
        self.set_contained(contained, value, CountLimits::exactly(wanted_count))
    }

    /// Gives the value too few or too many members, and a repeated item if the schema forbids that.
    fn violate_size(&mut self, schema: Node<'a>, value: &mut Value) -> Changed {
        if !value.is_array() && !value.is_object() {
            *value = if self.random.one_in(2) { json!([]) } else { json!({}) };
        }

        if *schema.keyword("uniqueItems") == true
            && let Some(items) = value.as_array_mut()
        {
            let duplicate = match items.first() {
                Some(first) => self.copy(first)?,
                None => Value::Null,
            };
            items.extend([self.copy(&duplicate)?, duplicate]);
        }

        let Some(wanted_size) = self.number_outside(size_limits(schema, value))? else { return Ok(()) };
        self.resize(schema, value, wanted_size)
    }

    /// Chooses a count just below or just above the limits. `None` if they allow every count.
    fn number_outside(&mut self, limits: CountLimits) -> Result<Option<usize>, SchemaError> {
        let too_few = limits.min.checked_sub(1);
        let too_many = limits.max.checked_add(1);
        self.choose(too_few.into_iter().chain(too_many))
    }

    fn remove_one_of(&mut self, names: &[Value], value: &mut Value) -> Changed {
        let Some(name) = self.choose(names.iter().filter_map(Value::as_str))? else { return Ok(()) };
        if !value.is_object() {
            *value = json!({});
        }
        remove(value, &Key::Name(name.to_owned()));
        Ok(())
    }

    /// Chooses the member that the first step of the route means, or a random one at the end of the route.
    /// `None` if the step names a pattern that the schema lacks.
    fn next_key(&mut self, schema: Node<'a>, value: &Value, route: &[Step]) -> Result<Option<Key>, SchemaError> {
        let any_index = self.random_item_index(schema, value);
        let key = match route.first() {
            Some(Step::Property(name)) => Key::Name(name.clone()),
            Some(Step::Matching(step_pattern)) => {
                let entries = schema.entries("patternProperties").filter(|(pattern, _)| pattern == step_pattern);
                let Some((pattern, _)) = self.choose(entries)? else { return Ok(None) };
                Key::Name(self.name_for_pattern(pattern)?)
            }
            // The index is capped, because the array has to be filled up to it.
            Some(Step::Item(index)) => Key::Index(MAX_ADDED_MEMBERS.min(*index)),
            Some(Step::AnyItem) => Key::Index(MAX_ADDED_MEMBERS.min(any_index)),
            None if self.treats_as_array(value) => Key::Index(any_index),
            Some(Step::OtherProperty) | None => Key::Name(self.name_for(schema)?),
        };
        Ok(Some(key))
    }

    /// The index of an item that exists or has its own subschema (as in `prefixItems`), or an index shortly after those.
    fn random_item_index(&mut self, schema: Node<'a>, value: &Value) -> usize {
        const EXTRA_INDEXES: usize = 3;
        let known_item_count = prefix_length(schema).max(size(value));
        self.random.below(known_item_count + EXTRA_INDEXES)
    }

    /// A name meant to match the pattern. Half of the time it gets a random prefix or suffix, so that it may match other patterns too.
    fn name_for_pattern(&mut self, pattern: &'a str) -> Result<String, SchemaError> {
        let mut pieces = vec![self.text_for(pattern, ANY_LENGTH)?];
        if self.random.one_in(2) {
            pieces.push(self.any_name()?);
        }
        self.random.shuffle(&mut pieces);
        Ok(pieces.concat())
    }

    /// Adds the next member of the route if it is missing, and makes it fail one of its subschemas.
    fn violate_member(&mut self, schema: Node<'a>, value: &mut Value, route: &[Step]) -> Changed {
        let Some(key) = self.next_key(schema, value, route)? else { return Ok(()) };
        self.insert(value, &key)?;

        // Find the subschemas that the member has to satisfy. `Unevaluated` makes `unevaluatedProperties` or `unevaluatedItems`
        // count if there is no other.
        let subschemas = self.validator.applying(schema, &key, Evaluation::Unevaluated)?;
        let Some(subschema) = self.choose(subschemas)? else { return Ok(()) };
        let Some(member) = member_at(value, &key) else { return Ok(()) };

        // The member is made valid first, so that it has its required properties and fails only where the route ends.
        self.satisfy(subschema, member)?;
        let rest_of_route = route.get(1..).unwrap_or_default();
        self.violate(subschema, member, rest_of_route)
    }
}
