//! Changes a value so that a schema probably refuses it.

use serde_json::{Value, json};

use super::changes::{Changed, MAX_ADDED_MEMBERS, member_at, remove};
use super::validator::{Key, limits, size, size_limits};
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
    /// `then` or `else`, with the condition and whether it has to hold.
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
                let mut changed = this.copy(value)?;
                this.apply(violation, schema, &mut changed, route)?;
                if !this.validator.accepts(schema, &changed)? {
                    *value = changed;
                    break;
                }
                if this.remaining == 0 {
                    break;
                }
            }
            Ok(())
        })
    }

    fn violations(
        &mut self,
        schema: Node<'a>,
        value: &Value,
        is_end_of_route: bool,
    ) -> Result<Vec<Violation<'a>>, SchemaError> {
        let mut found = vec![Violation::Member];
        // A schema that refers to itself for the same value has no other violations there.
        for part in self.validator.parts(schema, value)? {
            if address(part.value) != address(schema.value) {
                found.push(Violation::Part(part));
            }
        }
        found.extend(schema.list("anyOf").chain(schema.list("oneOf")).map(Violation::Branch));
        found.extend(schema.dependencies().map(|(name, needed)| Violation::Dependency(name, needed)));
        for (keyword, holds) in [("then", true), ("else", false)] {
            if let Some(needed) = schema.child(keyword)
                && let Some(condition) = schema.child("if")
            {
                found.push(Violation::Consequence { needed, condition, holds });
            }
        }

        if is_end_of_route {
            found.extend([Violation::Kind, Violation::Size, Violation::MissingName]);
            if let Some(contained) = schema.child("contains") {
                found.push(Violation::Contained(contained));
            }
            if let Some(excluded) = schema.child("not") {
                found.push(Violation::Excluded(excluded));
            }
            found.extend(schema.list("oneOf").map(Violation::Excluded));
        }

        self.validator.budget.spend(found.len())?;
        Ok(found)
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
            Violation::Contained(contained) => {
                if !value.is_array() {
                    *value = json!([]);
                }
                let (least, most) = limits(schema, ["minContains", "maxContains"], 1);
                let Some(wanted) = self.number_outside(least, most)? else { return Ok(()) };
                self.set_contained(contained, value, |_| wanted)
            }
            Violation::Dependency(name, needed) => {
                self.insert(value, &Key::Name(name.to_owned()))?;
                match needed.value {
                    Value::Array(names) => self.remove_one_of(names, value),
                    _ => self.violate(needed, value, route),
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

    /// Gives the value too few or too many members, and a repeated item if the schema forbids that.
    fn violate_size(&mut self, schema: Node<'a>, value: &mut Value) -> Changed {
        if !value.is_array() && !value.is_object() {
            *value = if self.one_in(2) { json!([]) } else { json!({}) };
        }

        if *schema.keyword("uniqueItems") == true
            && let Some(items) = value.as_array_mut()
        {
            let repeated = match items.first() {
                Some(first) => self.copy(first)?,
                None => Value::Null,
            };
            items.extend([self.copy(&repeated)?, repeated]);
        }

        let (least, most) = size_limits(schema, value);
        let Some(wanted) = self.number_outside(least, most)? else { return Ok(()) };
        self.resize(schema, value, wanted)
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

    fn violate_member(&mut self, schema: Node<'a>, value: &mut Value, route: &[Step]) -> Changed {
        /// A random index may also lie this far behind the items that exist or have their own subschemas.
        const EXTRA_INDEXES: usize = 3;
        let any_index = self.below(prefix_length(schema).max(size(value)) + EXTRA_INDEXES);
        let key = match route.first() {
            Some(Step::Property(name)) => Key::Name(name.clone()),
            Some(Step::Matching(text)) => {
                let same = schema.entries("patternProperties").filter(|(pattern, _)| pattern == text);
                let Some((pattern, _)) = self.choose(same)? else { return Ok(()) };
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

        self.insert(value, &key)?;
        let is_evaluated = false;
        let applying = self.validator.applying(schema, &key, is_evaluated)?;
        let Some(needed) = self.choose(applying)? else { return Ok(()) };
        let Some(member) = member_at(value, &key) else { return Ok(()) };

        // The member is made valid first, so that it has its required properties and fails only where the route ends.
        self.satisfy(needed, member)?;
        self.violate(needed, member, route.get(1..).unwrap_or_default())
    }
}
