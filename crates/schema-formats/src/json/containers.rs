//! Compatibility of the keywords for objects and arrays.

use std::collections::{BTreeSet, HashSet};

use serde_json::Value;

use super::compatibility::{Checked, Comparison, Constraint, Problems, all_of, problem};
use super::members::{Member, Name, item_keywords};
use super::node::{DEPENDENCIES, Node};
use super::scalars::weight;
use super::unevaluated::prefix_length;
use crate::{SchemaError, shortened};

impl<'a> Comparison<'a> {
    pub(super) fn objects(&mut self, reader: Node<'a>, writer: Constraint<'a>, path: &str) -> Checked {
        let declared = reader.entries("properties").chain(writer.node.entries("properties")).map(|(name, _)| name);
        let names: BTreeSet<_> = declared.chain(self.names_around(writer)?).collect();
        self.hold(names.len())?;
        let mut problems =
            all_of(names.into_iter().map(|name| self.scoped(|this| this.property(reader, writer, name, path))))?;
        problems.extend(all_of(reader.entries("patternProperties").map(|(pattern, needed)| {
            self.budget.spend(2 + pattern.len() / 32)?;
            let name = Name { matches: Some(pattern), ..Name::default() };
            self.member(needed, writer, Member::Property(name), &format!("{path}/patternProperties/{pattern}"))
        }))?);
        if let Some(needed) = reader.child("additionalProperties") {
            let name = Name { misses: &[reader], ..Name::default() };
            problems.extend(self.member(
                needed,
                writer,
                Member::Property(name),
                &format!("{path}/additionalProperties"),
            )?);
        }
        problems.extend(self.unevaluated_properties(reader, writer, path)?);
        problems.extend(self.children(reader, writer.node, "propertyNames", path)?);
        problems.extend(self.required(reader, writer.node, path)?);
        for keyword in DEPENDENCIES {
            problems.extend(all_of(reader.entries(keyword).map(|(name, needed)| {
                self.budget.spend(4 + name.len() / 16)?;
                self.dependency(needed, writer, name, &shortened(format!("{path}/{keyword}/{name}")))
            }))?);
        }
        Ok(problems)
    }

    fn property(&mut self, reader: Node<'a>, writer: Constraint<'a>, text: &'a str, path: &str) -> Checked {
        let path = format!("{path}/properties/{text}");
        let name = Name { text: Some(text), ..Name::default() };
        let applying = self.applying(reader, Member::Property(name))?;
        let misses = [reader];
        let needed = (applying.certain.iter().map(|needed| (*needed, name)))
            .chain(applying.possible.iter().map(|(pattern, needed)| (*needed, Name { matches: Some(pattern), ..name })))
            .chain(applying.additional.map(|needed| (needed, Name { misses: &misses, ..name })));
        let problems = all_of(needed.map(|(needed, name)| self.member(needed, writer, Member::Property(name), &path)))?;
        if problems.is_empty() {
            return Ok(problems);
        }
        let written = self.applying(writer.node, Member::Property(name))?.cases(None);
        let is_unrestricted = written.iter().flat_map(|case| &case.schemas).all(|schema| *schema.value == true);
        let lacks = |node: Node<'_>| node.keyword("properties").get(text).is_none();
        let reason = if !applying.possible.is_empty() || written.iter().any(|case| case.pattern.is_some()) {
            "a pattern that cannot be evaluated may match this property; write it without backreferences, and without lookarounds in groups or alternatives"
        } else if lacks(writer.node) && is_unrestricted && writer.closing.is_none() {
            "only the reader has this property, and the writer allows any value for it, because it lacks \"additionalProperties\": false"
        } else if applying.additional.is_some_and(|node| *node.value == false) {
            "only the writer has this property, and the reader allows no additional properties"
        } else {
            return Ok(problems);
        };
        problem(&path, reason)
    }

    fn required(&mut self, reader: Node<'a>, writer: Node<'a>, path: &str) -> Checked {
        // As in Confluent's registry, a default stands in for a required property.
        let has_default = |name: &str| reader.keyword("properties")[name].get("default").is_some();
        let missing = self.missing_names(reader.keyword("required"), writer.keyword("required"))?.into_iter();
        all_of(missing.filter(|name| self.is_exact || !name.as_str().is_some_and(has_default)).map(|name| {
            problem(&format!("{path}/required"), format!("the reader requires {name}, and the writer does not"))
        }))
    }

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
        let (first, rest) = item_keywords(reader);
        let last = prefix_length(reader).max(self.written_prefix(writer)?);
        self.budget.spend(last)?;
        let mut problems = all_of((0..=last).map(|index| {
            let needed = reader.items_of(first).get(index).map(|value| reader.with(value)).or(reader.child(rest));
            let Some(needed) = needed else { return Ok(Problems::new()) };
            let path = if index < last { format!("{path}/items/{index}") } else { format!("{path}/items") };
            self.member(needed, writer, Member::Item(index), &path)
        }))?;
        problems.extend(self.unevaluated_items(reader, writer, path)?);
        problems.extend(self.contained(reader, writer, last, path)?);
        Ok(problems)
    }

    /// `contains` with its limits. The writer treats all items from `last` on alike.
    fn contained(&mut self, reader: Node<'a>, writer: Constraint<'a>, last: usize, path: &str) -> Checked {
        let Some(needed) = reader.child("contains") else { return Ok(Problems::new()) };
        let array = writer.node;
        let written = writer.node.child("contains");
        let path = format!("{path}/contains");
        let limit = |node: Node<'_>, keyword, otherwise| node.keyword(keyword).as_f64().unwrap_or(otherwise);
        let least = limit(reader, "minContains", 1.0);
        let most = limit(reader, "maxContains", f64::MAX);
        let written_least = written.map_or(0.0, |_| limit(array, "minContains", 1.0));
        let has_enough = least <= 0.0
            || written_least >= least && self.schemas(needed, written.unwrap_or(array.anything()), &path)?.is_empty()
            || limit(array, "minItems", 0.0).max(written_least) >= least
                && all_of((0..=last).map(|index| self.member(needed, writer, Member::Item(index), &path)))?.is_empty();
        if !has_enough {
            return problem(
                &path,
                format!("the reader needs at least {least} such items, and the writer allows fewer"),
            );
        }
        let has_too_many = limit(array, "maxItems", f64::MAX) > most
            && (limit(array, "maxContains", f64::MAX) > most
                || !written.map_or(Ok(false), |written| self.implies(needed, written))?);
        if has_too_many {
            problem(&path, format!("the reader accepts at most {most} such items, and the writer allows more"))
        } else {
            Ok(Problems::new())
        }
    }
}
