//! Finds the subschemas that apply to a property or an item, and compares the reader's with the writer's.
//!
//! A *member* is a property of an object or an item of an array. It is not always known which patterns a property's name matches,
//! so the writer's subschemas for a member are split into [`Case`]s. The reader has to accept the member in each case.
//!
//! For example, a writer allows strings for names that match `^a`, and integers as `additionalProperties`. The property
//! `age` has one case: it is a string. A property of unknown name has two: it matches `^a` and is a string, or it is an
//! integer.

use super::compatibility::{Checked, Comparison, Constraint, Problems, all_of, any_of};
use super::node::Node;
use super::patterns::Match;
use super::unevaluated::Guard;
use crate::SchemaError;
use crate::budget::{BYTES_PER_HASH_STEP, BYTES_PER_LOOKUP_STEP};

const PROPERTY_LOOKUP_STEPS: usize = 4;

/// One member, or a class of members that the schemas treat alike.
#[derive(Clone, Copy)]
pub(super) enum Member<'a, 'm> {
    Property(Name<'a, 'm>),
    Item(usize),
}

/// Describes a property's name, or a class of names, by its text and by assumptions about the patterns that it matches.
#[derive(Clone, Copy, Default)]
pub(super) struct Name<'a, 'm> {
    /// The name itself. `None` stands for all names that no `properties` declares.
    pub(super) text: Option<&'a str>,
    pub(super) matched_pattern: Option<&'a str>,
    pub(super) schemas_with_missed_patterns: &'m [Node<'a>],
}

impl Name<'_, '_> {
    fn is_assumed_to_match(self, pattern: &str) -> bool {
        self.matched_pattern == Some(pattern)
    }

    fn is_assumed_to_miss(self, pattern: &str) -> bool {
        self.schemas_with_missed_patterns
            .iter()
            .any(|schema| schema.keyword("patternProperties").get(pattern).is_some())
    }

    /// The work of finding the subschemas for this name, apart from testing patterns.
    fn lookup_steps(self) -> usize {
        let name_bytes = self.text.map_or(0, str::len);
        PROPERTY_LOOKUP_STEPS + name_bytes / BYTES_PER_LOOKUP_STEP
    }

    /// The work of comparing a pattern with `matched_pattern`, and of looking it up in each of
    /// `schemas_with_missed_patterns`.
    fn assumption_steps(self, pattern: &str) -> usize {
        let comparisons = 1 + self.schemas_with_missed_patterns.len();
        let steps_per_comparison = 1 + pattern.len() / BYTES_PER_HASH_STEP;
        comparisons * steps_per_comparison
    }
}

impl Member<'_, '_> {
    pub(super) fn unevaluated_keyword(self) -> &'static str {
        match self {
            Self::Property(_) => "unevaluatedProperties",
            Self::Item(_) => "unevaluatedItems",
        }
    }
}

/// The subschemas of one schema for a member.
#[derive(Default)]
pub(super) struct Subschemas<'a> {
    /// The subschemas that are sure to apply.
    pub(super) certain: Vec<Node<'a>>,
    /// The entries of `patternProperties` whose pattern may or may not match the name.
    pub(super) possible: Vec<(&'a str, Node<'a>)>,
    /// The schema of `additionalProperties`, which applies if no pattern in `possible` matches. `None` if a subschema is certain.
    pub(super) additional: Option<Node<'a>>,
}

/// One way in which a writer can allow a member.
#[derive(Default)]
pub(super) struct Case<'a> {
    /// The subschemas that the member satisfies in this case. Never empty.
    pub(super) schemas: Vec<Node<'a>>,
    /// A pattern that the name matches in this case.
    pub(super) pattern: Option<&'a str>,
    /// The conditions that the whole object or array meets in this case, such as "it satisfies the schema of `if`".
    pub(super) guards: Vec<Guard<'a>>,
}

impl<'a> Case<'a> {
    pub(super) fn satisfying(schemas: Vec<Node<'a>>) -> Self {
        Self { schemas, ..Self::default() }
    }
}

impl<'a> Subschemas<'a> {
    /// Whether at least one subschema applies, whichever patterns match.
    pub(super) fn is_total(&self) -> bool {
        !self.certain.is_empty() || self.additional.is_some()
    }

    /// Lists the cases. `fallback_schema` is the schema for a member to which no subschema applies. `None` leaves that
    /// case out.
    pub(super) fn cases(self, fallback_schema: Option<Node<'a>>) -> Vec<Case<'a>> {
        if !self.certain.is_empty() {
            return vec![Case::satisfying(self.certain)];
        }

        let mut cases = Vec::new();
        for (pattern, schema) in self.possible {
            cases.push(Case { pattern: Some(pattern), ..Case::satisfying(vec![schema]) });
        }
        // In the last case, no pattern matches.
        if let Some(schema) = self.additional.or(fallback_schema) {
            cases.push(Case::satisfying(vec![schema]));
        }
        cases
    }
}

impl<'a> Comparison<'a> {
    pub(super) fn subschemas_for(
        &mut self,
        schema: Node<'a>,
        member: Member<'a, '_>,
    ) -> Result<Subschemas<'a>, SchemaError> {
        match member {
            Member::Property(name) => self.subschemas_for_property(schema, name),
            Member::Item(index) => self.subschemas_for_item(schema, index),
        }
    }

    fn subschemas_for_item(&mut self, schema: Node<'a>, index: usize) -> Result<Subschemas<'a>, SchemaError> {
        self.reserve_entries(1)?;
        match item_schema(schema, index) {
            Some(subschema) => Ok(Subschemas { certain: vec![subschema], ..Subschemas::default() }),
            None => Ok(Subschemas::default()),
        }
    }

    fn subschemas_for_property(&mut self, schema: Node<'a>, name: Name<'a, '_>) -> Result<Subschemas<'a>, SchemaError> {
        self.budget.spend(name.lookup_steps())?;

        let mut certain = Vec::new();
        if let Some(text) = name.text
            && let Some(declared) = schema.keyword("properties").get(text)
        {
            certain.push(schema.nested(declared));
        }
        let mut possible = Vec::new();
        for (pattern, subschema) in schema.entries("patternProperties") {
            match self.matches(name, pattern)? {
                Match::Yes => certain.push(subschema),
                Match::Maybe => possible.push((pattern, subschema)),
                Match::No => {}
            }
        }
        self.reserve_entries(certain.len() + possible.len())?;

        let additional = if certain.is_empty() { schema.child("additionalProperties") } else { None };
        Ok(Subschemas { certain, possible, additional })
    }

    /// Whether a name matches a pattern. The assumptions about the name decide first, and then its text.
    fn matches(&mut self, name: Name<'a, '_>, pattern: &'a str) -> Result<Match, SchemaError> {
        self.budget.spend(name.assumption_steps(pattern))?;

        if name.is_assumed_to_match(pattern) {
            return Ok(Match::Yes);
        }
        if name.is_assumed_to_miss(pattern) {
            return Ok(Match::No);
        }

        if let Some(text) = name.text {
            return self.patterns.matches(pattern, text);
        }

        // The text is unknown. But a name that is assumed to match `^a`, for example, cannot also match `^b`.
        let may_match = match name.matched_pattern {
            Some(assumed_pattern) => self.patterns.may_overlap(assumed_pattern, pattern)?,
            None => true,
        };
        Ok(if may_match { Match::Maybe } else { Match::No })
    }

    /// Checks that every value that the writer allows for a member satisfies `reader_schema`.
    pub(super) fn compare_member(
        &mut self,
        reader_schema: Node<'a>,
        writer: Constraint<'a>,
        member: Member<'a, '_>,
        path: &str,
    ) -> Checked {
        let reader_accepts_anything = *reader_schema.value == true;
        if reader_accepts_anything {
            return Ok(Problems::new());
        }
        self.each_case(writer, member, |this, case| this.compare_case(reader_schema, case, path))
    }

    /// Checks one case. The member satisfies all of the case's subschemas, so it is enough if one of them fits the reader.
    pub(super) fn compare_case(&mut self, reader_schema: Node<'a>, case: &Case<'a>, path: &str) -> Checked {
        let comparisons =
            case.schemas.iter().map(|writer_schema| self.compare_schemas(reader_schema, *writer_schema, path));
        any_of(comparisons)
    }

    /// Runs `check` for each case in which the writer allows the member.
    pub(super) fn each_case(
        &mut self,
        writer: Constraint<'a>,
        member: Member<'a, '_>,
        mut check: impl FnMut(&mut Self, &Case<'a>) -> Checked,
    ) -> Checked {
        self.with_scoped_memory(|this| {
            // The writer allows any value for a member for which it has no subschema.
            let any_value = writer.node.anything();
            let own_cases = this.subschemas_for(writer.node, member)?.cases(Some(any_value));
            let problems = all_of(own_cases.iter().map(|case| check(this, case)))?;
            if problems.is_empty() {
                return Ok(problems);
            }

            // The writer's closing schema may forbid the values that have just failed, so check again with only the
            // cases that it allows.
            let Some(closing) = writer.closing else { return Ok(problems) };
            let closing_cases = this.cases_within(closing, writer.node, member)?;
            all_of(closing_cases.iter().map(|case| check(this, case)))
        })
    }
}

/// The subschema that an array's schema has for the item at this index.
pub(super) fn item_schema(array: Node<'_>, index: usize) -> Option<Node<'_>> {
    let ItemKeywords { prefix_keyword, rest_keyword } = item_keywords(array);
    match array.items_of(prefix_keyword).get(index) {
        Some(subschema) => Some(array.nested(subschema)),
        None => array.child(rest_keyword),
    }
}

pub(super) struct ItemKeywords {
    pub(super) prefix_keyword: &'static str,
    pub(super) rest_keyword: &'static str,
}

/// Draft 2020-12 has renamed both, and an array under `items` shows that a schema uses the older names.
pub(super) fn item_keywords(array: Node<'_>) -> ItemKeywords {
    if array.keyword("items").is_array() {
        ItemKeywords { prefix_keyword: "items", rest_keyword: "additionalItems" }
    } else {
        ItemKeywords { prefix_keyword: "prefixItems", rest_keyword: "items" }
    }
}
