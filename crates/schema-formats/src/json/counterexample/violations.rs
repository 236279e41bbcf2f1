//! Changes a value so that a schema probably refuses it.
//!
//! A *member* is a property or an item. A *route* is a list of steps from a value to the nested member that should fail. Until the
//! route ends, only those violations are tried that can pass it on to a subschema.

use serde_json::{Value, json};

use super::changes::{Changed, MAX_ADDED_MEMBERS, member_at, remove};
use super::validator::{Key, contains_limits, size, size_limits};
use super::{Search, Step};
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
    /// Add this property, and violate what its presence requires.
    Dependency(&'a str, Node<'a>),
    /// Violate a part of `allOf`, the target of a reference, or a dependent schema.
    Part(Node<'a>),
    /// Violate a branch of `anyOf` or `oneOf`.
    Branch(Node<'a>),
    /// Violate `needed`, which is the schema of `then` or `else`. It applies if the value's validity for `condition` equals `holds`.
    Consequence { needed: Node<'a>, condition: Node<'a>, holds: bool },
    /// Satisfy the schema of `not`, or a second branch of `oneOf`.
    Excluded(Node<'a>),
}

impl<'a> Search<'a> {
    /// Tries violations in random order until the schema refuses the value. `route` leads to the member that should fail.
    pub(super) fn violate(&mut self, schema: Node<'a>, value: &mut Value, route: &[Step]) -> Changed {
        let wants_valid = false;
        self.change(schema, wants_valid, value, |this, value| {
            let mut violations = this.violations(schema, value, route.is_empty())?;
            this.shuffle(&mut violations);

            for violation in violations {
                let mut candidate = this.copy(value)?;
                this.apply(violation, schema, &mut candidate, route)?;
                if !this.validator.accepts(schema, &candidate)? {
                    *value = candidate;
                    break;
                }
                if this.remaining == 0 {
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
        // A reference to the schema itself is skipped, because it would only lead to this list again.
        for part in self.validator.parts(schema, value)? {
            if address(part.value) != address(schema.value) {
                violations.push(Violation::Part(part));
            }
        }
        violations.extend(schema.list("anyOf").chain(schema.list("oneOf")).map(Violation::Branch));
        violations.extend(schema.dependencies().map(|(name, dependency)| Violation::Dependency(name, dependency)));
        for (keyword, holds) in [("then", true), ("else", false)] {
            if let Some(needed) = schema.child(keyword)
                && let Some(condition) = schema.child("if")
            {
                violations.push(Violation::Consequence { needed, condition, holds });
            }
        }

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
            Violation::Kind => {
                let wants_valid = false;
                self.replace(schema, value, wants_valid)
            }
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
        let (min_count, max_count) = contains_limits(schema);
        let Some(wanted_count) = self.number_outside(min_count, max_count)? else { return Ok(()) };
        self.set_contained(contained, value, |_| wanted_count)
    }

    /// Gives the value too few or too many members, and a repeated item if the schema forbids that.
    fn violate_size(&mut self, schema: Node<'a>, value: &mut Value) -> Changed {
        if !value.is_array() && !value.is_object() {
            *value = if self.one_in(2) { json!([]) } else { json!({}) };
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

        let (min_size, max_size) = size_limits(schema, value);
        let Some(wanted_size) = self.number_outside(min_size, max_size)? else { return Ok(()) };
        self.resize(schema, value, wanted_size)
    }

    /// Chooses `least - 1` or `most + 1`. `None` if both are out of the range of `usize`.
    fn number_outside(&mut self, least: usize, most: usize) -> Result<Option<usize>, SchemaError> {
        self.choose([least.checked_sub(1), most.checked_add(1)].into_iter().flatten())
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
        /// A random index may also lie this far behind the items that exist or have their own subschemas.
        const EXTRA_INDEXES: usize = 3;
        let any_index = self.below(prefix_length(schema).max(size(value)) + EXTRA_INDEXES);
        let key = match route.first() {
            Some(Step::Property(name)) => Key::Name(name.clone()),
            Some(Step::Matching(step_pattern)) => {
                let entries = schema.entries("patternProperties").filter(|(pattern, _)| pattern == step_pattern);
                let Some((pattern, _)) = self.choose(entries)? else { return Ok(None) };
                let mut pieces = vec![self.text_for(pattern, 0)?];
                if self.one_in(2) {
                    pieces.push(self.any_name()?);
                }
                self.shuffle(&mut pieces);
                Key::Name(pieces.concat())
            }
            Some(Step::Item(index)) => Key::Index(index.unwrap_or(any_index).min(MAX_ADDED_MEMBERS)),
            None if self.treats_as_array(value) => Key::Index(any_index),
            Some(Step::OtherProperty) | None => Key::Name(self.name_for(schema)?),
        };
        Ok(Some(key))
    }

    /// Adds the next member of the route if it is missing, and makes it fail one of its subschemas.
    fn violate_member(&mut self, schema: Node<'a>, value: &mut Value, route: &[Step]) -> Changed {
        let Some(key) = self.next_key(schema, value, route)? else { return Ok(()) };
        self.insert(value, &key)?;

        let is_evaluated = false;
        let subschemas = self.validator.applying(schema, &key, is_evaluated)?;
        let Some(subschema) = self.choose(subschemas)? else { return Ok(()) };
        let Some(member) = member_at(value, &key) else { return Ok(()) };

        // The member is made valid first, so that it has its required properties and fails only where the route ends.
        self.satisfy(subschema, member)?;
        self.violate(subschema, member, route.get(1..).unwrap_or_default())
    }
}
