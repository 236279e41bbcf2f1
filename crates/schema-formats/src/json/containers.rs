//! Compatibility of the keywords for objects and arrays.
//!
//! `needed` is a subschema of the reader, and `written` its counterpart in the writer's schema. A check returns a list of
//! problems, which is empty if it passes.

use std::collections::{BTreeSet, HashSet};

use serde_json::Value;

use super::compatibility::{Checked, Comparison, Constraint, Problems, all_of, problem};
use super::members::{Member, Name, item_schema};
use super::node::{DEPENDENCIES, Node};
use super::scalars::weight;
use super::unevaluated::prefix_length;
use crate::budget::{BYTES_PER_HASH_STEP, BYTES_PER_LOOKUP_STEP};
use crate::{SchemaError, shortened};

impl<'a> Comparison<'a> {
    pub(super) fn objects(&mut self, reader: Node<'a>, writer: Constraint<'a>, path: &str) -> Checked {
        let mut problems = self.named_properties(reader, writer, path)?;
        problems.extend(self.pattern_properties(reader, writer, path)?);
        problems.extend(self.additional_properties(reader, writer, path)?);
        problems.extend(self.unevaluated_properties(reader, writer, path)?);
        problems.extend(self.children(reader, writer.node, "propertyNames", path)?);
        problems.extend(self.required(reader, writer.node, path)?);
        for keyword in DEPENDENCIES {
            problems.extend(self.dependencies(reader, writer, keyword, path)?);
        }
        Ok(problems)
    }

    fn named_properties(&mut self, reader: Node<'a>, writer: Constraint<'a>, path: &str) -> Checked {
        let declared = reader.entries("properties").chain(writer.node.entries("properties")).map(|(name, _)| name);
        let names: BTreeSet<_> = declared.chain(self.names_around(writer)?).collect();
        self.hold(names.len())?;
        all_of(names.into_iter().map(|name| self.scoped(|this| this.property(reader, writer, name, path))))
    }

    fn pattern_properties(&mut self, reader: Node<'a>, writer: Constraint<'a>, path: &str) -> Checked {
        all_of(reader.entries("patternProperties").map(|(pattern, needed)| {
            self.budget.spend(2 + pattern.len() / BYTES_PER_HASH_STEP)?;
            let name = Name { matches: Some(pattern), ..Name::default() };
            self.member(needed, writer, Member::Property(name), &format!("{path}/patternProperties/{pattern}"))
        }))
    }

    fn additional_properties(&mut self, reader: Node<'a>, writer: Constraint<'a>, path: &str) -> Checked {
        let Some(needed) = reader.child("additionalProperties") else { return Ok(Problems::new()) };
        let name = Name { misses: &[reader], ..Name::default() };
        self.member(needed, writer, Member::Property(name), &format!("{path}/additionalProperties"))
    }

    /// Compares all subschemas that apply to the property with the name `text`.
    fn property(&mut self, reader: Node<'a>, writer: Constraint<'a>, text: &'a str, path: &str) -> Checked {
        let path = format!("{path}/properties/{text}");
        let name = Name { text: Some(text), ..Name::default() };
        let applying = self.applying(reader, Member::Property(name))?;

        // Each of the reader's subschemas is compared under the assumption that makes it apply to the name.
        let misses = [reader];
        let certain = applying.certain.iter().map(|needed| (*needed, name));
        let possible =
            applying.possible.iter().map(|(pattern, needed)| (*needed, Name { matches: Some(pattern), ..name }));
        let additional = applying.additional.map(|needed| (needed, Name { misses: &misses, ..name }));
        let needed = certain.chain(possible).chain(additional);
        let problems = all_of(needed.map(|(needed, name)| self.member(needed, writer, Member::Property(name), &path)))?;
        if problems.is_empty() {
            return Ok(problems);
        }

        // The common causes get a clearer message.
        let written = self.applying(writer.node, Member::Property(name))?.cases(None);
        let is_unrestricted = written.iter().flat_map(|case| &case.schemas).all(|schema| *schema.value == true);
        let is_undeclared = writer.node.keyword("properties").get(text).is_none();
        let reason = if !applying.possible.is_empty() || written.iter().any(|case| case.pattern.is_some()) {
            "a pattern that cannot be evaluated may match this property; write it without backreferences, and without lookarounds in groups or alternatives"
        } else if is_undeclared && is_unrestricted && writer.closing.is_none() {
            "only the reader has this property, and the writer allows any value for it, because it lacks \"additionalProperties\": false"
        } else if applying.additional.is_some_and(|node| *node.value == false) {
            "only the writer has this property, and the reader allows no additional properties"
        } else {
            return Ok(problems);
        };
        problem(&path, reason)
    }

    fn required(&mut self, reader: Node<'a>, writer: Node<'a>, path: &str) -> Checked {
        let mut missing = self.missing_names(reader.keyword("required"), writer.keyword("required"))?;
        if !self.is_exact {
            // As in Confluent's registry, a default stands in for a required property.
            let properties = reader.keyword("properties");
            missing.retain(|name| name.as_str().is_none_or(|name| properties[name].get("default").is_none()));
        }

        all_of(missing.into_iter().map(|name| {
            problem(&format!("{path}/required"), format!("the reader requires {name}, and the writer does not"))
        }))
    }

    fn dependencies(&mut self, reader: Node<'a>, writer: Constraint<'a>, keyword: &str, path: &str) -> Checked {
        all_of(reader.entries(keyword).map(|(name, needed)| {
            self.budget.spend(4 + name.len() / BYTES_PER_LOOKUP_STEP)?;
            self.dependency(needed, writer, name, &shortened(format!("{path}/{keyword}/{name}")))
        }))
    }

    /// Compares what the property `name` needs, which is a list of other properties or a schema.
    fn dependency(&mut self, needed: Node<'a>, writer: Constraint<'a>, name: &str, path: &str) -> Checked {
        let is_list = needed.value.is_array();
        let object = writer.node;
        let keywords = ["dependencies", if is_list { "dependentRequired" } else { "dependentSchemas" }];
        let written = keywords
            .into_iter()
            .find_map(|keyword| object.keyword(keyword).get(name).filter(|value| value.is_array() == is_list));
        let written = written.map_or(object.anything(), |value| object.with(value));

        if !is_list {
            let mut known = self.constraints(written, writer.closing)?;
            known.push(writer);
            return self.schema_from(needed, &known, path);
        }
        let missing = self.missing_names(needed.value, written.value)?.into_iter();
        all_of(
            missing.map(|other| problem(path, format!("the reader requires {other} with it, and the writer does not"))),
        )
    }

    fn missing_names(&self, needed: &'a Value, written: &Value) -> Result<Vec<&'a Value>, SchemaError> {
        self.budget.spend(weight(needed) + weight(written))?;
        let written: HashSet<_> = written.as_array().into_iter().flatten().collect();
        Ok(needed.as_array().into_iter().flatten().filter(|name| !written.contains(name)).collect())
    }

    pub(super) fn arrays(&mut self, reader: Node<'a>, writer: Constraint<'a>, path: &str) -> Checked {
        // Both schemas treat all items from this index on alike, so it stands for all of them.
        let last = prefix_length(reader).max(self.written_prefix(writer)?);
        self.budget.spend(last)?;

        let mut problems = all_of((0..=last).map(|index| {
            let Some(needed) = item_schema(reader, index) else { return Ok(Problems::new()) };
            let path = if index < last { format!("{path}/items/{index}") } else { format!("{path}/items") };
            self.member(needed, writer, Member::Item(index), &path)
        }))?;

        problems.extend(self.unevaluated_items(reader, writer, path)?);
        problems.extend(self.contained(reader, writer, last, path)?);
        Ok(problems)
    }

    /// Compares `contains` with its limits. The writer treats all items from `last` on alike.
    fn contained(&mut self, reader: Node<'a>, writer: Constraint<'a>, last: usize, path: &str) -> Checked {
        let Some(needed) = reader.child("contains") else { return Ok(Problems::new()) };
        let path = format!("{path}/contains");

        let least = reader.number_or("minContains", 1.0);
        if !self.contains_at_least(least, needed, writer, last, &path)? {
            return problem(
                &path,
                format!("the reader needs at least {least} such items, and the writer allows fewer"),
            );
        }

        let most = reader.number_or("maxContains", f64::MAX);
        if !self.contains_at_most(most, needed, writer.node)? {
            return problem(&path, format!("the reader accepts at most {most} such items, and the writer allows more"));
        }
        Ok(Problems::new())
    }

    /// Whether each of the writer's arrays has at least this many items that satisfy `needed`.
    fn contains_at_least(
        &mut self,
        least: f64,
        needed: Node<'a>,
        writer: Constraint<'a>,
        last: usize,
        path: &str,
    ) -> Result<bool, SchemaError> {
        if least <= 0.0 {
            return Ok(true);
        }

        // The writer's own `contains` may guarantee them.
        let mut written_least = 0.0;
        if let Some(written) = writer.node.child("contains") {
            written_least = writer.node.number_or("minContains", 1.0);
            if written_least >= least && self.schemas(needed, written, path)?.is_empty() {
                return Ok(true);
            }
        }

        // Otherwise the array has to be long enough, and all its items have to satisfy the schema.
        if writer.node.number_or("minItems", 0.0).max(written_least) < least {
            return Ok(false);
        }
        let problems = all_of((0..=last).map(|index| self.member(needed, writer, Member::Item(index), path)))?;
        Ok(problems.is_empty())
    }

    /// Whether each of the writer's arrays has at most this many items that satisfy `needed`.
    fn contains_at_most(&mut self, most: f64, needed: Node<'a>, writer: Node<'a>) -> Result<bool, SchemaError> {
        if writer.number_or("maxItems", f64::MAX) <= most {
            return Ok(true);
        }
        match writer.child("contains") {
            Some(written) if writer.number_or("maxContains", f64::MAX) <= most => self.implies(needed, written),
            _ => Ok(false),
        }
    }
}
