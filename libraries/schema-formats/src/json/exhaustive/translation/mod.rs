//! Translates schemas into a formula that is true for exactly the values of one type that they accept.
//!
//! The variables of the formula are [`Atom`]s.
//!
//! For an object or an array, the members are first divided into [`Group`]s, so that a finite number of atoms covers all possible
//! names and indexes. Then each schema becomes the AND of the terms for its keywords.
//!
//! For example, `{"properties": {"a": A}, "patternProperties": {"^x": X}, "required": ["a"]}` has three groups: the property `a`,
//! the other properties that match `^x`, and all the rest. Its formula is:
//!
//! ```text
//! NOT (a member of the first group fails A)
//!     AND NOT (a member of the second group fails X)
//!     AND (the first group has a member)
//! ```

mod containers;

use std::collections::{HashMap, HashSet};

use indexmap::IndexSet;
use serde_json::Value;

use super::formulas::{Formulas, Term};
use super::{Literal, Query, Search};
use crate::SchemaError;
use crate::budget::BYTES_PER_LOOKUP_STEP;
use crate::json::compatibility::{NODE_STEPS, too_deep};
use crate::json::documents::address;
use crate::json::node::Node;
use crate::json::scalars::{self, Types};
use crate::json::unevaluated::prefix_length;

/// How deeply schemas for the same value may be nested, through `allOf`, references and the like.
const MAX_NESTING: usize = 64;
/// The work for an atom about members, and for each of its literals.
const ATOM_STEPS: usize = 5;
const LOOKUP_STEPS: usize = 2;

/// Members that all schemas treat alike.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) enum Group {
    /// A single member: the property with this index in [`Translation::names`], or the item at this index.
    One(usize),
    /// All other properties whose names match the patterns at this index of [`Translation::combinations`], or all other items.
    Others(usize),
    /// The names of all properties, as the strings that `propertyNames` checks.
    Names,
}

#[derive(PartialEq, Eq, Hash)]
pub(super) enum Atom<'a> {
    /// The value satisfies those keywords of a schema that have no terms of their own, such as `enum` and `minimum`.
    Keywords { schema_index: usize },
    /// The group has at least `count` members for which all these literals hold.
    Members { group: Group, literals: Vec<Literal>, count: u64 },
    /// This pattern matches this property name. Used only if the regex matcher cannot tell.
    Matches { pattern: &'a str, name: &'a str },
}

/// Demands that a member satisfies a subschema, or that it fails it. A [`Literal`] says the same with the subschema's index.
#[derive(Clone, Copy)]
struct Condition<'a> {
    schema: Node<'a>,
    is_satisfied: bool,
}

impl<'a> Condition<'a> {
    fn satisfies(schema: Node<'a>) -> Self {
        Self { schema, is_satisfied: true }
    }

    fn fails(schema: Node<'a>) -> Self {
        Self { schema, is_satisfied: false }
    }
}

/// A subschema that applies only if the term `guard` is true.
#[derive(Clone, Copy)]
struct GuardedSchema<'a> {
    guard: Term,
    schema: Node<'a>,
}

impl<'a> GuardedSchema<'a> {
    fn always(schema: Node<'a>) -> Self {
        Self { guard: Term::TRUE, schema }
    }
}

/// A formula, with the tables that say what its atoms mean.
pub(super) struct Translation<'a> {
    pub(super) formulas: Formulas,
    pub(super) atoms: IndexSet<Atom<'a>>,
    /// The schemas that [`Atom::Keywords`] refers to.
    pub(super) keyword_schemas: Vec<Node<'a>>,
    /// All property names and patterns that the schemas mention.
    pub(super) names: IndexSet<&'a str>,
    pub(super) patterns: IndexSet<&'a str>,
    /// The sets of patterns that one name can match. `[true, false]` means names that match the first of `patterns` only.
    pub(super) combinations: Vec<Vec<bool>>,
}

struct Translator<'s, 'a> {
    /// Holds the budget, the regex matcher, and the subschemas that literals refer to by index.
    search: &'s mut Search<'a>,
    /// The formula is only about values of this one type.
    json_type: Types,
    result: Translation<'a>,
    /// The number of leading array items that have subschemas of their own, as in `prefixItems`.
    prefix_length: usize,
    /// The groups of an object's or array's members, without [`Group::Names`]. Empty for other types.
    groups: Vec<Group>,
    term_by_schema_address: HashMap<usize, Term>,
    nesting: usize,
}

impl<'a> Translation<'a> {
    /// Returns the term for "a value of this type fits the query", and the tables that the term refers to.
    pub(super) fn of(search: &mut Search<'a>, json_type: Types, query: &Query) -> Result<(Term, Self), SchemaError> {
        let mut translator = Translator {
            search,
            json_type,
            result: Self {
                formulas: Formulas::new(),
                atoms: IndexSet::new(),
                keyword_schemas: Vec::new(),
                names: IndexSet::new(),
                patterns: IndexSet::new(),
                combinations: Vec::new(),
            },
            prefix_length: 0,
            groups: Vec::new(),
            term_by_schema_address: HashMap::new(),
            nesting: 0,
        };
        let goal = translator.fits_query(query)?;
        Ok((goal, translator.result))
    }

    pub(super) fn keyword_schema(&self, index: usize) -> Node<'a> {
        self.keyword_schemas[index]
    }
}

impl<'a> Translator<'_, 'a> {
    fn fits_query(&mut self, query: &Query) -> Result<Term, SchemaError> {
        let mut parts = Vec::new();
        if self.json_type == Types::OBJECT || self.json_type == Types::ARRAY {
            self.collect_mentioned_members(query)?;
            self.groups = self.find_groups()?;
            parts.push(self.rules_of_groups()?);
        }

        // The query demands that no list in `excluded` is true as a whole, and that all literals in `holding` are true.
        for literals in &query.excluded {
            parts.push(!self.all_hold(literals)?);
        }
        parts.push(self.all_hold(&query.holding)?);
        Ok(self.all(parts))
    }

    fn spend(&self, steps: usize) -> Result<(), SchemaError> {
        self.search.comparison.budget.spend(steps)
    }

    fn charge_table_lookup(&self, text: &str) -> Result<(), SchemaError> {
        self.spend(LOOKUP_STEPS + text.len() / BYTES_PER_LOOKUP_STEP)
    }

    fn charge_members_atom(&self, conditions: &[Condition<'a>]) -> Result<(), SchemaError> {
        self.spend(ATOM_STEPS * (1 + conditions.len()))
    }

    fn charge_schema_lookup(&self, schema: Node<'a>) -> Result<(), SchemaError> {
        self.spend(LOOKUP_STEPS + schema.type_steps())
    }

    fn charge_keywords(&self, schema: Node<'a>) -> Result<(), SchemaError> {
        self.spend(NODE_STEPS + scalars::keyword_steps(schema))
    }

    fn all(&mut self, terms: impl IntoIterator<Item = Term>) -> Term {
        self.result.formulas.all(terms)
    }

    fn any(&mut self, terms: impl IntoIterator<Item = Term>) -> Term {
        self.result.formulas.any(terms)
    }

    fn atom(&mut self, atom: Atom<'a>) -> Term {
        let (number, _) = self.result.atoms.insert_full(atom);
        self.result.formulas.atom(number)
    }

    fn all_hold(&mut self, literals: &[Literal]) -> Result<Term, SchemaError> {
        let mut terms = Vec::new();
        for literal in literals {
            let term = self.satisfies(self.search.schemas[literal.schema_index])?;
            terms.push(if literal.is_satisfied { term } else { !term });
        }
        Ok(self.all(terms))
    }

    /// The parts of `allOf`, and the targets of references. Fails, and so gives up the search, unless each reference has one target.
    fn parts(&self, schema: Node<'a>) -> Result<Vec<Node<'a>>, SchemaError> {
        let mut parts: Vec<_> = schema.children("allOf").collect();
        self.spend(NODE_STEPS + parts.len())?;
        for keyword in schema.reference_keywords() {
            match schema.targets(keyword, self.search.comparison.budget)?.as_slice() {
                [target] => parts.push(*target),
                // This error stands for any schema that is too complex to compare, not only for a deep one.
                _ => return Err(too_deep()),
            }
        }
        Ok(parts)
    }

    /// Notes the names, the patterns and the first items that the query's schemas mention.
    fn collect_mentioned_members(&mut self, query: &Query) -> Result<(), SchemaError> {
        let literals = query.holding.iter().chain(query.excluded.iter().flatten());
        let mut pending: Vec<_> = literals.map(|literal| self.search.schemas[literal.schema_index]).collect();
        let mut seen = HashSet::new();
        while let Some(schema) = pending.pop() {
            self.spend(1)?;
            let is_new = seen.insert(address(schema.value));
            if !is_new {
                continue;
            }

            pending.extend(
                self.parts(schema)?.into_iter().chain(schema.children("anyOf")).chain(schema.children("oneOf")),
            );
            pending.extend(["not", "if", "then", "else"].into_iter().filter_map(|keyword| schema.child(keyword)));
            if self.json_type == Types::ARRAY {
                self.prefix_length = self.prefix_length.max(prefix_length(schema));
            } else {
                pending.extend(schema.dependencies().map(|(_, dependency)| dependency));
                self.collect_names_and_patterns(schema)?;
            }
        }
        Ok(())
    }

    /// Divides the members into groups, by the collected names, patterns and first items. Also fills in `result.combinations`.
    fn find_groups(&mut self) -> Result<Vec<Group>, SchemaError> {
        self.spend(self.prefix_length)?;
        let patterns: Vec<_> = self.result.patterns.iter().copied().collect();
        self.result.combinations = self.search.comparison.patterns.combinations(&patterns)?;

        // An array has no patterns. Their only combination is the empty one, so its other items form one group.
        let single_member_count =
            if self.json_type == Types::ARRAY { self.prefix_length } else { self.result.names.len() };
        let single_members = (0..single_member_count).map(Group::One);
        let other_members = (0..self.result.combinations.len()).map(Group::Others);
        Ok(single_members.chain(other_members).collect())
    }

    fn collect_names_and_patterns(&mut self, schema: Node<'a>) -> Result<(), SchemaError> {
        let declared_names = schema.entries("properties").chain(schema.dependencies()).map(|(name, _)| name);
        for name in declared_names.chain(required_names(schema)) {
            self.charge_table_lookup(name)?;
            self.result.names.insert(name);
        }
        for (pattern, _) in schema.entries("patternProperties") {
            self.charge_table_lookup(pattern)?;
            self.result.patterns.insert(pattern);
        }
        Ok(())
    }

    /// The term for the rules that every real value obeys: an array has no gaps, and an object has names exactly if it has properties.
    fn rules_of_groups(&mut self) -> Result<Term, SchemaError> {
        let mut group_has_member = Vec::new();
        for group in self.groups.clone() {
            group_has_member.push(self.has_member(group)?);
        }

        let mut rules = Vec::new();
        if self.json_type == Types::ARRAY {
            for (has_item, has_next_item) in group_has_member.iter().zip(group_has_member.iter().skip(1)) {
                rules.push(self.implication(*has_next_item, *has_item));
            }
        } else {
            let has_names = self.has_member(Group::Names)?;
            let has_properties = self.any(group_has_member);
            rules.push(self.implication(has_names, has_properties));
            rules.push(self.implication(has_properties, has_names));
        }
        Ok(self.all(rules))
    }

    fn implication(&mut self, premise: Term, conclusion: Term) -> Term {
        self.any([!premise, conclusion])
    }

    fn has_member(&mut self, group: Group) -> Result<Term, SchemaError> {
        self.has_members(group, &[], 1)
    }

    fn has_failing_member(&mut self, group: Group, schema: Node<'a>) -> Result<Term, SchemaError> {
        self.has_members(group, &[Condition::fails(schema)], 1)
    }

    /// The term for "the group has at least `count` members that meet all these conditions".
    fn has_members(&mut self, group: Group, conditions: &[Condition<'a>], count: u64) -> Result<Term, SchemaError> {
        self.charge_members_atom(conditions)?;
        if count == 0 {
            return Ok(Term::TRUE);
        }

        let mut literals = Vec::new();
        for &Condition { schema, is_satisfied } in conditions {
            match schema.value.as_bool() {
                // Every member satisfies the schema `true` and fails the schema `false`, so this needs no literal.
                Some(accepts_all) if accepts_all == is_satisfied => {}
                // No member fails `true` or satisfies `false`.
                Some(_) => return Ok(Term::FALSE),
                None => {
                    let schema_index = self.search.index_of(schema)?;
                    literals.push(Literal { schema_index, is_satisfied });
                }
            }
        }
        Ok(self.atom(Atom::Members { group, literals, count }))
    }

    fn satisfies(&mut self, schema: Node<'a>) -> Result<Term, SchemaError> {
        self.charge_schema_lookup(schema)?;
        if let Some(term) = self.term_by_schema_address.get(&address(schema.value)) {
            return Ok(*term);
        }
        if !Types::of_schema(schema).overlaps(self.json_type) {
            return Ok(Term::FALSE);
        }
        if self.nesting == MAX_NESTING {
            return Err(too_deep());
        }

        self.nesting += 1;
        let terms = self.keyword_terms(schema)?;
        self.nesting -= 1;

        let term = self.all(terms);
        self.term_by_schema_address.insert(address(schema.value), term);
        Ok(term)
    }

    /// The terms that all hold if the value satisfies the schema's keywords.
    fn keyword_terms(&mut self, schema: Node<'a>) -> Result<Vec<Term>, SchemaError> {
        let mut terms = self.applicators(schema)?;
        match self.json_type {
            Types::OBJECT => terms.extend(self.object_terms(schema)?),
            Types::ARRAY => terms.extend(self.array_terms(schema)?),
            _ => {}
        }

        self.charge_keywords(schema)?;
        // An object or an array that has to equal a value of `enum` or `const` also has that value's size.
        let is_container = !self.groups.is_empty();
        if is_container && let Some(values) = scalars::listed_values(schema) {
            let has_size_of_a_value = self.has_size_of_one_of(values)?;
            terms.push(has_size_of_a_value);
        }

        if has_untranslated_keywords(schema, self.json_type) {
            terms.push(self.keywords_atom(schema));
        }
        Ok(terms)
    }

    /// Adds the one atom that stands for all keywords of the schema that get no terms of their own.
    fn keywords_atom(&mut self, schema: Node<'a>) -> Term {
        let index = self.result.keyword_schemas.len();
        self.result.keyword_schemas.push(schema);
        self.atom(Atom::Keywords { schema_index: index })
    }

    fn schemas(&mut self, schemas: impl IntoIterator<Item = Node<'a>>) -> Result<Vec<Term>, SchemaError> {
        schemas.into_iter().map(|schema| self.satisfies(schema)).collect()
    }

    /// Translates the keywords whose subschemas apply to the value itself: references, `allOf`, `anyOf`, `oneOf`, `not` and `if`.
    fn applicators(&mut self, schema: Node<'a>) -> Result<Vec<Term>, SchemaError> {
        let mut terms = self.schemas(self.parts(schema)?)?;
        if schema.keyword("anyOf").is_array() {
            let branches = self.schemas(schema.children("anyOf"))?;
            terms.push(self.at_least_one(branches));
        }
        if schema.keyword("oneOf").is_array() {
            let branches = self.schemas(schema.children("oneOf"))?;
            self.require_exactly_one(branches, &mut terms);
        }

        if let Some(excluded) = schema.child("not") {
            terms.push(!self.satisfies(excluded)?);
        }
        for consequence in self.consequences(schema)? {
            let is_satisfied = self.satisfies(consequence.schema)?;
            terms.push(self.implication(consequence.guard, is_satisfied));
        }
        Ok(terms)
    }

    /// The OR of the branches, built one branch at a time.
    fn at_least_one(&mut self, branches: Vec<Term>) -> Term {
        let mut any_so_far = Term::FALSE;
        for branch in branches {
            any_so_far = self.any([any_so_far, branch]);
        }
        any_so_far
    }

    /// Adds the terms for "no branch holds together with an earlier one" and for "some branch holds".
    fn require_exactly_one(&mut self, branches: Vec<Term>, terms: &mut Vec<Term>) {
        let mut any_so_far = Term::FALSE;
        for branch in branches {
            let overlaps_earlier = self.all([any_so_far, branch]);
            terms.push(!overlaps_earlier);
            any_so_far = self.any([any_so_far, branch]);
        }
        terms.push(any_so_far);
    }

    /// `then` and `else`, and when each applies.
    fn consequences(&mut self, schema: Node<'a>) -> Result<Vec<GuardedSchema<'a>>, SchemaError> {
        let Some(condition) = schema.child("if") else { return Ok(Vec::new()) };
        let holds = self.satisfies(condition)?;
        let mut consequences = Vec::new();
        for (guard, keyword) in [(holds, "then"), (!holds, "else")] {
            if let Some(consequence) = schema.child(keyword) {
                consequences.push(GuardedSchema { guard, schema: consequence });
            }
        }
        Ok(consequences)
    }
}

/// Whether the schema restricts values of this type by keywords that get no terms of their own, such as `enum` and `minimum`.
fn has_untranslated_keywords(schema: Node<'_>, json_type: Types) -> bool {
    match json_type {
        Types::OBJECT => scalars::listed_values(schema).is_some(),
        Types::ARRAY => scalars::listed_values(schema).is_some() || *schema.keyword("uniqueItems") == true,
        _ => {
            let accepts_whole_type = scalars::is_compatible(schema, schema.anything(), json_type);
            !accepts_whole_type
        }
    }
}

/// The names in `required`, or in the list of a dependency.
fn required_names(schema: Node<'_>) -> impl Iterator<Item = &str> {
    let names = match schema.value {
        Value::Array(dependent_names) => dependent_names.as_slice(),
        _ => schema.items_of("required"),
    };
    names.iter().filter_map(Value::as_str)
}
