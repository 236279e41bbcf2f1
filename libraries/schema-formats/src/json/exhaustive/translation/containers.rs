//! Translates the keywords for objects and arrays into terms of a formula. [`crate::json::unevaluated`] explains
//! evaluators and guards.

use serde_json::Value;

use super::{Atom, Condition, Group, GuardedSchema, Translator, required_names};
use crate::SchemaError;
use crate::budget::BYTES_PER_LOOKUP_STEP;
use crate::json::exhaustive::formulas::Term;
use crate::json::members::{ItemKeywords, item_keywords};
use crate::json::node::Node;
use crate::json::patterns::Match;
use crate::json::scalars::Types;

/// The work of finding a group's subschemas.
const SUBSCHEMA_STEPS: usize = 4;
/// The work of updating one term that counts items.
const COUNTING_TERM_STEPS: usize = 4;
/// The work of copying an `UnevaluatedCase`, apart from its entries.
const CASE_STEPS: usize = 10;

/// A keyword for a lower limit, and one for an upper limit.
struct LimitKeywords {
    min: &'static str,
    max: &'static str,
    default_min: u64,
}

const PROPERTY_LIMITS: LimitKeywords = LimitKeywords { min: "minProperties", max: "maxProperties", default_min: 0 };
const ITEM_LIMITS: LimitKeywords = LimitKeywords { min: "minItems", max: "maxItems", default_min: 0 };
const CONTAINS_LIMITS: LimitKeywords = LimitKeywords { min: "minContains", max: "maxContains", default_min: 1 };

/// Items have no names that patterns could tell apart, so all items after the prefix form one group.
const ITEMS_AFTER_PREFIX: Group = Group::Others(0);

/// A way in which a member can fail `unevaluatedProperties` or `unevaluatedItems`.
///
/// Usually there is one case, which demands that no member fails the keyword's schema U. An evaluator with the guard G and
/// `contains` C exempts the items that satisfy C, but only if G holds. That makes two cases:
///
/// | `failed` | `exemptions` | Demand                          |
/// |----------|--------------|---------------------------------|
/// | U        | G            | unless G holds, no item fails U |
/// | U, C     |              | no item fails both U and C      |
#[derive(Clone)]
struct UnevaluatedCase<'a> {
    /// The schemas that the member fails.
    failed: Vec<Condition<'a>>,
    /// If one of these terms is true, the member counts as evaluated, so its failure does not matter.
    exemptions: Vec<Term>,
}

enum Coverage {
    AllMembers,
    MembersWithSubschema,
}

impl<'a> Translator<'_, 'a> {
    fn subschemas_for(&mut self, schema: Node<'a>, group: Group) -> Result<Vec<GuardedSchema<'a>>, SchemaError> {
        self.spend(SUBSCHEMA_STEPS)?;
        if self.json_type == Types::ARRAY {
            Ok(item_schema(schema, group).into_iter().map(GuardedSchema::always).collect())
        } else {
            self.property_schemas(schema, group)
        }
    }

    /// The subschemas for a group from `properties` and `patternProperties`, or else from `additionalProperties`.
    fn property_schemas(&mut self, schema: Node<'a>, group: Group) -> Result<Vec<GuardedSchema<'a>>, SchemaError> {
        let name = if let Group::One(index) = group { Some(self.result.names[index]) } else { None };
        self.charge_name(name.unwrap_or_default())?;

        let mut subschemas = Vec::new();
        if let Some(name) = name
            && let Some(declared) = schema.keyword("properties").get(name)
        {
            subschemas.push(GuardedSchema::always(schema.nested(declared)));
        }
        for (pattern, subschema) in schema.entries("patternProperties") {
            subschemas.push(GuardedSchema { guard: self.matches(pattern, group)?, schema: subschema });
        }

        let no_other_applies = self.all(subschemas.iter().map(|subschema| !subschema.guard));
        if let Some(additional) = schema.child("additionalProperties") {
            subschemas.push(GuardedSchema { guard: no_other_applies, schema: additional });
        }
        subschemas.retain(|subschema| subschema.guard != Term::FALSE);
        Ok(subschemas)
    }

    /// The term for "the names of this group match the pattern".
    fn matches(&mut self, pattern: &'a str, group: Group) -> Result<Term, SchemaError> {
        self.charge_table_lookup(pattern)?;
        let name = match group {
            Group::One(index) => self.result.names[index],
            Group::Others(index) => {
                let position = self.result.patterns.get_index_of(pattern).expect("all patterns were collected");
                // Such a group is defined by one flag for each pattern: whether its names match that pattern.
                let match_flags = &self.result.combinations[index];
                return Ok(Term::constant(match_flags[position]));
            }
            Group::Names => unreachable!("no schema has subschemas for this group"),
        };

        Ok(match self.search.comparison.patterns.matches(pattern, name)? {
            Match::Yes => Term::TRUE,
            Match::No => Term::FALSE,
            // The regex matcher cannot tell, so the answer becomes a variable of the formula.
            Match::Maybe => self.atom(Atom::Matches { pattern, name }),
        })
    }

    fn has_property(&mut self, name: &str) -> Result<Term, SchemaError> {
        self.charge_name(name)?;
        let index = self.result.names.get_index_of(name).expect("all names were collected");
        self.has_member(Group::One(index))
    }

    /// The terms that all hold if an object satisfies the schema's keywords for objects.
    pub(super) fn object_terms(&mut self, schema: Node<'a>) -> Result<Vec<Term>, SchemaError> {
        let mut terms = self.each_member(schema, "unevaluatedProperties")?;
        for name in required_names(schema) {
            terms.push(self.has_property(name)?);
        }
        for (name, subschema) in schema.dependencies() {
            let is_present = self.has_property(name)?;
            // If the dependency is a list of names, it is translated like a schema that requires them.
            let is_satisfied = self.satisfies(subschema)?;
            terms.push(self.implication(is_present, is_satisfied));
        }

        if let Some(subschema) = schema.child("propertyNames") {
            terms.push(!self.has_failing_member(Group::Names, subschema)?);
        }
        terms.push(self.is_within_limits(schema, PROPERTY_LIMITS, Self::has_size_at_least)?);
        Ok(terms)
    }

    /// The terms that all hold if an array satisfies the schema's keywords for arrays.
    pub(super) fn array_terms(&mut self, schema: Node<'a>) -> Result<Vec<Term>, SchemaError> {
        let mut terms = self.each_member(schema, "unevaluatedItems")?;
        terms.push(self.is_within_limits(schema, ITEM_LIMITS, Self::has_size_at_least)?);
        if let Some(contained) = schema.child("contains") {
            let conditions = [Condition::satisfies(contained)];
            terms.push(
                self.is_within_limits(schema, CONTAINS_LIMITS, |this, count| this.has_items(&conditions, count))?,
            );
        }
        Ok(terms)
    }

    /// The term for "the object or array has at least `count` members".
    fn has_size_at_least(&mut self, count: u64) -> Result<Term, SchemaError> {
        if self.json_type == Types::ARRAY {
            self.has_items(&[], count)
        } else {
            self.has_members(Group::Names, &[], count)
        }
    }

    /// The term for "the object or array is as large as one of these values".
    pub(super) fn has_size_of_one_of(&mut self, values: &[Value]) -> Result<Term, SchemaError> {
        let mut sizes = Vec::new();
        for value in values {
            let size = match (value, self.json_type) {
                (Value::Array(items), Types::ARRAY) => items.len() as u64,
                (Value::Object(entries), Types::OBJECT) => entries.len() as u64,
                _ => continue,
            };
            // A size of exactly n means at least n members, and not at least n + 1.
            let enough = self.has_size_at_least(size);
            let too_many = self.has_size_at_least(size + 1);
            sizes.push(self.all([enough?, !too_many?]));
        }
        Ok(self.any(sizes))
    }

    /// The term for "a count is within the schema's limits". `at_least` builds the term for "the count is at least n".
    fn is_within_limits(
        &mut self,
        schema: Node<'a>,
        keywords: LimitKeywords,
        at_least: impl Fn(&mut Self, u64) -> Result<Term, SchemaError>,
    ) -> Result<Term, SchemaError> {
        let limit = |keyword| schema.keyword(keyword).as_f64().map(|limit| limit as u64);
        let enough = at_least(self, limit(keywords.min).unwrap_or(keywords.default_min))?;
        let too_many = match limit(keywords.max) {
            Some(max) => at_least(self, max.saturating_add(1))?,
            None => Term::FALSE,
        };
        Ok(self.all([enough, !too_many]))
    }

    /// The term for "at least `count` items meet all these conditions".
    ///
    /// The items are spread over several groups, so the term is built from the back of the array. With a prefix of one item, "at
    /// least 2 qualify" becomes: "at least 2 of the rest qualify, or item 0 and at least 1 of the rest do".
    fn has_items(&mut self, conditions: &[Condition<'a>], count: u64) -> Result<Term, SchemaError> {
        // An item *qualifies* if it meets the conditions. The *tail* is the items handled so far: at first, those after the prefix.
        // `enough[n]` is the term for "at least `count - n` items of the tail qualify", which is enough if `n` earlier items do.
        let mut enough = Vec::new();
        for earlier_count in 0..=count.min(self.prefix_length as u64) {
            enough.push(self.has_members(ITEMS_AFTER_PREFIX, conditions, count - earlier_count)?);
        }

        // Each round extends the tail by the item before it. The longer tail has enough if the old tail had, or if the new item
        // qualifies and the old tail lacked only one.
        for index in (0..self.prefix_length).rev() {
            self.spend(COUNTING_TERM_STEPS * enough.len())?;
            let item_qualifies = self.has_members(Group::One(index), conditions, 1)?;
            for earlier_count in 0..enough.len() - 1 {
                let enough_with_item = self.all([item_qualifies, enough[earlier_count + 1]]);
                enough[earlier_count] = self.any([enough[earlier_count], enough_with_item]);
            }
        }

        // Now the tail is the whole array, so there are no earlier items.
        Ok(enough[0])
    }

    /// The terms for "all members satisfy their subschemas". `keyword` is `unevaluatedProperties` or `unevaluatedItems`.
    fn each_member(&mut self, schema: Node<'a>, keyword: &str) -> Result<Vec<Term>, SchemaError> {
        let mut terms = Vec::new();
        let unevaluated_schema = schema.child(keyword);
        let evaluators = if unevaluated_schema.is_some() { self.evaluators(schema)? } else { Vec::new() };

        for group in self.groups.clone() {
            for subschema in self.subschemas_for(schema, group)? {
                let fails = self.has_failing_member(group, subschema.schema)?;
                terms.push(!self.all([subschema.guard, fails]));
            }
            if let Some(unevaluated_schema) = unevaluated_schema {
                self.unevaluated_members(group, keyword, unevaluated_schema, &evaluators, &mut terms)?;
            }
        }
        Ok(terms)
    }

    /// Adds the terms for "each member of the group is evaluated, or satisfies `unevaluated_schema`", which is the schema of `keyword`.
    fn unevaluated_members(
        &mut self,
        group: Group,
        keyword: &str,
        unevaluated_schema: Node<'a>,
        evaluators: &[GuardedSchema<'a>],
        terms: &mut Vec<Term>,
    ) -> Result<(), SchemaError> {
        let mut ways_to_evaluate = Vec::new();
        let mut cases =
            vec![UnevaluatedCase { failed: vec![Condition::fails(unevaluated_schema)], exemptions: Vec::new() }];
        for (index, evaluator) in evaluators.iter().enumerate() {
            // The first evaluator is the schema itself. A nested one with the same keyword evaluates every member.
            let is_nested = index > 0;
            let coverage = if is_nested && evaluator.schema.get(keyword).is_some() {
                Coverage::AllMembers
            } else {
                Coverage::MembersWithSubschema
            };
            ways_to_evaluate.push(self.evaluates_group(*evaluator, group, coverage)?);

            // Since draft 2020-12, `contains` evaluates the items that satisfy it, which may be only a part of the group.
            if self.json_type == Types::ARRAY
                && let Some(contained) = evaluator.schema.evaluating_contains()
            {
                self.charge_case_copies(&cases, index)?;
                split_by_contains(&mut cases, contained, evaluator.guard);
            }
        }

        // In each case, the failure is harmless, or the whole group is evaluated, or no member fails in that way.
        let is_evaluated = self.any(ways_to_evaluate);
        for UnevaluatedCase { failed, exemptions } in cases {
            let fails = self.has_members(group, &failed, 1)?;
            terms.push(self.any(exemptions.into_iter().chain([is_evaluated, !fails])));
        }
        Ok(())
    }

    /// The term for "the evaluator applies, and evaluates all members of the group".
    fn evaluates_group(
        &mut self,
        evaluator: GuardedSchema<'a>,
        group: Group,
        coverage: Coverage,
    ) -> Result<Term, SchemaError> {
        let subschema_guards =
            self.subschemas_for(evaluator.schema, group)?.into_iter().map(|subschema| subschema.guard);
        let covers_group = match coverage {
            Coverage::AllMembers => Term::TRUE,
            Coverage::MembersWithSubschema => self.any(subschema_guards),
        };
        Ok(self.all([evaluator.guard, covers_group]))
    }

    /// The evaluators with their guards: first the schema itself, then its subschemas that apply to the same value.
    fn evaluators(&mut self, schema: Node<'a>) -> Result<Vec<GuardedSchema<'a>>, SchemaError> {
        let mut evaluators = Vec::new();
        let mut pending = vec![GuardedSchema::always(schema)];
        while let Some(evaluator) = pending.pop() {
            evaluators.push(evaluator);
            for child in self.child_evaluators(evaluator.schema)? {
                let guard = self.all([evaluator.guard, child.guard]);
                pending.push(GuardedSchema { guard, schema: child.schema });
            }
        }
        Ok(evaluators)
    }

    /// The evaluators directly inside a schema. Their guards do not include the guard of that schema.
    fn child_evaluators(&mut self, schema: Node<'a>) -> Result<Vec<GuardedSchema<'a>>, SchemaError> {
        // These are `then` and `else`, followed by the parts of `allOf` and the targets of references.
        let mut children = self.consequences(schema)?;
        children.extend(self.parts(schema)?.into_iter().map(GuardedSchema::always));

        // A branch or a condition evaluates members only if the value satisfies it.
        for branch in schema.children("anyOf").chain(schema.children("oneOf")).chain(schema.child("if")) {
            children.push(GuardedSchema { guard: self.satisfies(branch)?, schema: branch });
        }
        if self.json_type == Types::OBJECT {
            for (name, dependent) in schema.entries("dependentSchemas") {
                children.push(GuardedSchema { guard: self.has_property(name)?, schema: dependent });
            }
        }
        Ok(children)
    }

    fn charge_name(&self, name: &str) -> Result<(), SchemaError> {
        self.spend(name.len() / BYTES_PER_LOOKUP_STEP)
    }

    /// Charges the budget for copying the cases. Each has grown by up to one entry for each earlier evaluator.
    fn charge_case_copies(&self, cases: &[UnevaluatedCase<'a>], earlier_evaluators: usize) -> Result<(), SchemaError> {
        self.spend(cases.len() * (CASE_STEPS + earlier_evaluators))
    }
}

/// The subschema for a group of items, from `prefixItems` or else `items`, or from their equivalents in older drafts.
fn item_schema(schema: Node<'_>, group: Group) -> Option<Node<'_>> {
    let ItemKeywords { prefix_keyword, rest_keyword } = item_keywords(schema);
    let prefix_schema = match group {
        Group::One(index) => schema.items_of(prefix_keyword).get(index).map(|value| schema.nested(value)),
        Group::Others(_) | Group::Names => None,
    };
    prefix_schema.or(schema.child(rest_keyword))
}

/// Splits each case in two: either the item also fails the schema of `contains`, or it counts as evaluated if `guard` holds.
fn split_by_contains<'a>(cases: &mut Vec<UnevaluatedCase<'a>>, contained: Node<'a>, guard: Term) {
    let mut failing_contains = cases.clone();
    for case in &mut failing_contains {
        case.failed.push(Condition::fails(contained));
    }
    for case in cases.iter_mut() {
        case.exemptions.push(guard);
    }
    cases.extend(failing_contains);
}
