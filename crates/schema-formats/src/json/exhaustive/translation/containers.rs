//! Translates the keywords for objects and arrays into terms of a formula.
//!
//! A *member* is a property or an item. An *evaluator* is a schema whose subschemas exempt members from `unevaluatedProperties`
//! or `unevaluatedItems`, and its *guard* is the term that says when it does so.

use serde_json::Value;

use super::{Atom, Group, Translator, required_names};
use crate::SchemaError;
use crate::budget::BYTES_PER_LOOKUP_STEP;
use crate::json::exhaustive::formulas::Term;
use crate::json::members::item_keywords;
use crate::json::node::Node;
use crate::json::patterns::Match;
use crate::json::scalars::Types;

/// A way in which a member can fail `unevaluatedProperties` or `unevaluatedItems`.
#[derive(Clone)]
struct UnevaluatedCase<'a> {
    /// The schemas that the member fails, as [`Translator::members`] takes them.
    failed: Vec<(Node<'a>, bool)>,
    /// If one of these terms is true, the member counts as evaluated, so its failure does not matter.
    harmless: Vec<Term>,
}

impl<'a> Translator<'_, 'a> {
    /// The subschemas of `schema` for a group, and when each applies.
    fn applying(&mut self, schema: Node<'a>, group: Group) -> Result<Vec<(Term, Node<'a>)>, SchemaError> {
        self.spend(4)?;
        let index = if let Group::One(index) = group { Some(index) } else { None };
        if self.only == Types::ARRAY {
            let (first, rest) = item_keywords(schema);
            let own = index.and_then(|index| schema.items_of(first).get(index)).map(|value| schema.with(value));
            return Ok(match own.or(schema.child(rest)) {
                Some(item) => vec![(Term::TRUE, item)],
                None => Vec::new(),
            });
        }

        let name = index.map(|index| self.result.names[index]);
        self.spend(name.unwrap_or_default().len() / BYTES_PER_LOOKUP_STEP)?;
        let mut found = Vec::new();
        if let Some(name) = name
            && let Some(declared) = schema.keyword("properties").get(name)
        {
            found.push((Term::TRUE, schema.with(declared)));
        }
        for (pattern, subschema) in schema.entries("patternProperties") {
            found.push((self.matches(pattern, group)?, subschema));
        }

        let is_additional = self.all(found.iter().map(|(applies, _)| !*applies));
        if let Some(additional) = schema.child("additionalProperties") {
            found.push((is_additional, additional));
        }
        found.retain(|(applies, _)| *applies != Term::FALSE);
        Ok(found)
    }

    fn matches(&mut self, pattern: &'a str, group: Group) -> Result<Term, SchemaError> {
        self.spend(2 + pattern.len() / BYTES_PER_LOOKUP_STEP)?;
        let name = match group {
            Group::One(index) => self.result.names[index],
            Group::Others(index) => {
                let position = self.result.patterns.get_index_of(pattern).expect("all patterns were collected");
                return Ok(Term::constant(self.result.combinations[index][position]));
            }
            Group::Names => unreachable!("no schema has subschemas for this group"),
        };

        Ok(match self.search.comparison.patterns.matches(pattern, name)? {
            Match::Yes => Term::TRUE,
            Match::No => Term::FALSE,
            Match::Maybe => self.atom(Atom::Matches(pattern, name)),
        })
    }

    fn has_property(&mut self, name: &str) -> Result<Term, SchemaError> {
        self.spend(name.len() / BYTES_PER_LOOKUP_STEP)?;
        let index = self.result.names.get_index_of(name).expect("all names were collected");
        self.has_member(Group::One(index))
    }

    pub(super) fn object(&mut self, schema: Node<'a>) -> Result<Vec<Term>, SchemaError> {
        let mut terms = self.each_member(schema, "unevaluatedProperties")?;
        // The list of a dependency is translated like a schema that requires its names.
        for name in required_names(schema) {
            terms.push(self.has_property(name)?);
        }
        for (name, needed) in schema.dependencies() {
            let is_present = self.has_property(name)?;
            let needed = self.schema(needed)?;
            terms.push(self.any([!is_present, needed]));
        }

        if let Some(needed) = schema.child("propertyNames") {
            terms.push(!self.has_failing_member(Group::Names, needed)?);
        }
        let limits = ["minProperties", "maxProperties"];
        terms.push(self.within(schema, limits, 0, |this, count| this.members(Group::Names, &[], count))?);
        Ok(terms)
    }

    pub(super) fn array(&mut self, schema: Node<'a>) -> Result<Vec<Term>, SchemaError> {
        let mut terms = self.each_member(schema, "unevaluatedItems")?;
        terms.push(self.within(schema, ["minItems", "maxItems"], 0, |this, count| this.items(&[], count))?);
        if let Some(contained) = schema.child("contains") {
            let limits = ["minContains", "maxContains"];
            terms.push(self.within(schema, limits, 1, |this, count| this.items(&[(contained, true)], count))?);
        }
        Ok(terms)
    }

    /// The term for "the object or array is as large as one of these values".
    pub(super) fn size_of_one(&mut self, values: &[Value]) -> Result<Term, SchemaError> {
        let mut sizes = Vec::new();
        for value in values {
            // A size of exactly n means at least n members, and not at least n + 1.
            let [enough, too_many] = match (value, self.only) {
                (Value::Array(items), Types::ARRAY) => [0, 1].map(|more| self.items(&[], items.len() as u64 + more)),
                (Value::Object(entries), Types::OBJECT) => {
                    [0, 1].map(|more| self.members(Group::Names, &[], entries.len() as u64 + more))
                }
                _ => continue,
            };
            sizes.push(self.all([enough?, !too_many?]));
        }
        Ok(self.any(sizes))
    }

    /// The term for "a number is within the limits of these two keywords". `least` is the default of the lower limit.
    fn within(
        &mut self,
        schema: Node<'a>,
        keywords: [&str; 2],
        least: u64,
        at_least: impl Fn(&mut Self, u64) -> Result<Term, SchemaError>,
    ) -> Result<Term, SchemaError> {
        let [min, max] = keywords.map(|keyword| schema.keyword(keyword).as_f64().map(|limit| limit as u64));
        let enough = at_least(self, min.unwrap_or(least))?;
        let too_many = match max {
            Some(max) => at_least(self, max.saturating_add(1))?,
            None => Term::FALSE,
        };
        Ok(self.all([enough, !too_many]))
    }

    /// The term for "at least `count` items satisfy or fail these schemas".
    fn items(&mut self, schemas: &[(Node<'a>, bool)], count: u64) -> Result<Term, SchemaError> {
        // The term is built from the back: first for the items after the prefix, then with one more prefix item in each round.
        // `enough[n]` says that the items covered so far complete the count, if `n` of the items before them qualify.
        let rest = (count.saturating_sub(self.prefix as u64)..=count).rev();
        let mut enough =
            rest.map(|missing| self.members(Group::Others(0), schemas, missing)).collect::<Result<Vec<_>, _>>()?;

        for index in (0..self.prefix).rev() {
            self.spend(4 * enough.len())?;
            let is_counted = self.members(Group::One(index), schemas, 1)?;
            for counted in 0..enough.len() - 1 {
                let with_this = self.all([is_counted, enough[counted + 1]]);
                enough[counted] = self.any([enough[counted], with_this]);
            }
        }
        Ok(enough[0])
    }

    /// The terms for "all members satisfy their subschemas, or else that of the keyword `unevaluated`".
    fn each_member(&mut self, schema: Node<'a>, unevaluated: &str) -> Result<Vec<Term>, SchemaError> {
        let mut terms = Vec::new();
        let rest = schema.child(unevaluated);
        let evaluators = if rest.is_some() { self.evaluators(schema)? } else { Vec::new() };

        for group in self.groups.clone() {
            for (applies, subschema) in self.applying(schema, group)? {
                let fails = self.has_failing_member(group, subschema)?;
                terms.push(!self.all([applies, fails]));
            }
            if let Some(rest) = rest {
                self.unevaluated_members(group, unevaluated, rest, &evaluators, &mut terms)?;
            }
        }
        Ok(terms)
    }

    /// Adds the terms for "each member of the group is evaluated, or satisfies `rest`", which is the schema of `keyword`.
    fn unevaluated_members(
        &mut self,
        group: Group,
        keyword: &str,
        rest: Node<'a>,
        evaluators: &[(Term, Node<'a>)],
        terms: &mut Vec<Term>,
    ) -> Result<(), SchemaError> {
        let mut evaluated = Vec::new();
        let mut cases = vec![UnevaluatedCase { failed: vec![(rest, false)], harmless: Vec::new() }];
        for (index, (guard, evaluator)) in evaluators.iter().enumerate() {
            // The first evaluator is the schema itself. A nested one with the same keyword evaluates every member.
            let is_nested = index > 0;
            let is_closed = Term::constant(is_nested && evaluator.get(keyword).is_some());
            let applying = self.applying(*evaluator, group)?.into_iter().map(|(applies, _)| applies);
            let covers_group = self.any(applying.chain([is_closed]));
            evaluated.push(self.all([*guard, covers_group]));

            // `contains` splits each case: either the item fails it too, or it is evaluated if the guard holds.
            if self.only == Types::ARRAY
                && let Some(contained) = evaluator.evaluating_contains()
            {
                // Each case is copied, and has up to one entry for each earlier evaluator.
                self.spend(cases.len() * (10 + index))?;
                let mut failing_contains = cases.clone();
                for case in &mut failing_contains {
                    case.failed.push((contained, false));
                }
                for case in &mut cases {
                    case.harmless.push(*guard);
                }
                cases.extend(failing_contains);
            }
        }

        let is_evaluated = self.any(evaluated);
        for UnevaluatedCase { failed, harmless } in cases {
            let fails = self.members(group, &failed, 1)?;
            terms.push(self.any(harmless.into_iter().chain([is_evaluated, !fails])));
        }
        Ok(())
    }

    /// The evaluators with their guards: first the schema itself, then its subschemas that apply to the same value.
    fn evaluators(&mut self, schema: Node<'a>) -> Result<Vec<(Term, Node<'a>)>, SchemaError> {
        let mut found = Vec::new();
        let mut pending = vec![(Term::TRUE, schema)];
        while let Some((guard, schema)) = pending.pop() {
            found.push((guard, schema));

            let mut inner = self.consequences(schema)?;
            inner.extend(self.parts(schema)?.into_iter().map(|part| (Term::TRUE, part)));
            for optional in schema.list("anyOf").chain(schema.list("oneOf")).chain(schema.child("if")) {
                inner.push((self.schema(optional)?, optional));
            }
            if self.only == Types::OBJECT {
                for (name, dependent) in schema.entries("dependentSchemas") {
                    inner.push((self.has_property(name)?, dependent));
                }
            }
            pending.extend(inner.into_iter().map(|(own, part)| (self.all([guard, own]), part)));
        }
        Ok(found)
    }
}
