//! Proves that two small schemas are compatible, by showing that no value can satisfy the writer and fail the reader.
//!
//! The usual `Comparison` takes one constraint of the writer at a time, so it misses that several together rule out a value.
//! This search turns both schemas into one boolean formula, whose atoms say things like "the property `a` fails this
//! subschema". A solver proposes truth values for the atoms, and the search rejects those that no real value can have.
//!
//! For example, the writer requires the property `a` to be an integer, and the reader says it is a number. The formula is true
//! only if `a` satisfies `integer` and fails `number`. A nested search finds no such `a`, so the schemas are compatible.
//! In doubt, a value counts as possible, so the search may miss a proof.

mod formulas;
mod translation;

use std::collections::{BTreeMap, HashMap};

use serde_json::Value;

use super::compatibility::Comparison;
use super::documents::address;
use super::node::Node;
use super::numbers::{ExactValue, Numbers};
use super::scalars::{self, Types};
use crate::{Budget, SchemaError};
use formulas::{AtomValue, Verdict};
use translation::{Atom, Group, Translation};

/// Work (steps) of the first attempt, which is enough for most schemas, and of the second.
const ATTEMPT_STEPS: [usize; 2] = [100_000, 800_000];
/// Memory of an attempt (bytes) for each of its steps.
const BYTES_PER_STEP: usize = 32;
/// The fixed work for a query, for numbering a subschema, and for a statement about keywords. Their sizes add to it.
const QUERY_STEPS: usize = 10;
const NUMBERING_STEPS: usize = 5;
const STATEMENT_STEPS: usize = 10;
/// Checking a value against keywords is this many times cheaper than comparing the keywords of two schemas.
const VALUE_CHECKS_PER_COMPARISON: usize = 4;
/// The search descends through at most this many levels of properties and items.
const MAX_LEVELS: usize = 16;
const WRITER_SCHEMA_INDEX: usize = 0;
const READER_SCHEMA_INDEX: usize = 1;

/// Says that a value satisfies a subschema, or that it fails it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
struct Literal {
    schema_index: usize,
    is_satisfied: bool,
}

impl Literal {
    fn negated(self) -> Self {
        Self { is_satisfied: !self.is_satisfied, ..self }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Bound {
    AtLeast,
    FewerThan,
}

/// Says that a group has at least, or fewer than, `count` members for which all these literals hold.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Statement<'l> {
    literals: &'l [Literal],
    count: u64,
    bound: Bound,
}

impl<'l> Statement<'l> {
    /// The meaning of a truth value for the atom "at least `count` members have these literals".
    fn from_atom(literals: &'l [Literal], count: u64, is_true: bool) -> Self {
        let bound = if is_true { Bound::AtLeast } else { Bound::FewerThan };
        Self { literals, count, bound }
    }

    fn is_lower_bound(&self) -> bool {
        self.bound == Bound::AtLeast
    }

    fn allows_no_member(&self) -> bool {
        self.bound == Bound::FewerThan && self.count == 1
    }
}

/// Says whether a value satisfies those keywords of a schema that have no subschemas, such as `enum` and `minimum`.
struct KeywordStatement<'a> {
    schema: Node<'a>,
    is_satisfied: bool,
}

#[derive(PartialEq, Eq, Hash)]
struct GroupStatements<'l> {
    /// Whether the group is a single property or item.
    is_single_member: bool,
    statements: Vec<Statement<'l>>,
}

/// The meaning of the truth values that the solver has given to the atoms of a formula.
struct Statements<'l, 'a> {
    keywords: Vec<KeywordStatement<'a>>,
    groups: BTreeMap<Group, Vec<Statement<'l>>>,
}

impl<'l, 'a> Statements<'l, 'a> {
    fn of(translation: &'l Translation<'a>, values: &[AtomValue]) -> Self {
        let mut keywords = Vec::new();
        let mut groups = BTreeMap::<_, Vec<Statement<'_>>>::new();
        for &AtomValue { atom, is_true } in values {
            match &translation.atoms[atom] {
                Atom::Keywords { schema_index } => {
                    let schema = translation.keyword_schema(*schema_index);
                    keywords.push(KeywordStatement { schema, is_satisfied: is_true });
                }
                Atom::Members { group, literals, count } => {
                    groups.entry(*group).or_default().push(Statement::from_atom(literals, *count, is_true));
                }
                // It is unknown whether this pattern matches this property name, so both truth values count as possible.
                Atom::Matches { .. } => {}
            }
        }
        Self { keywords, groups }
    }
}

#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct Query {
    /// All these literals have to hold.
    holding: Vec<Literal>,
    /// In each of these lists, at least one literal has to be false.
    excluded: Vec<Vec<Literal>>,
}

impl Query {
    /// The query for a counterexample: a value that satisfies the writer and fails the reader.
    fn only_for_writer() -> Self {
        let writer = Literal { schema_index: WRITER_SCHEMA_INDEX, is_satisfied: true };
        let reader = Literal { schema_index: READER_SCHEMA_INDEX, is_satisfied: false };
        Self { holding: vec![writer, reader], excluded: Vec::new() }
    }

    /// The conditions on every member of a group. For example, "fewer than 1 member is a string" makes each member fail `string`.
    fn for_each_member(statements: &[Statement<'_>]) -> Self {
        let mut query = Self::default();
        for statement in statements.iter().filter(|statement| statement.allows_no_member()) {
            query.exclude(statement.literals);
        }
        query
    }

    /// Sorts the literals, so that queries can be compared, and charges the budget for the query.
    fn normalize(&mut self, budget: &Budget) -> Result<(), SchemaError> {
        budget.spend(self.steps())?;
        self.holding.sort_unstable();
        self.holding.dedup();
        Ok(())
    }

    /// The work for this query. The square pays for `has_implied_failure`, which looks at pairs of literals.
    fn steps(&self) -> usize {
        QUERY_STEPS + self.holding.len().pow(2) + self.excluded.len()
    }

    /// Adds the condition that at least one of these literals is false.
    fn exclude(&mut self, literals: &[Literal]) {
        match literals {
            [only] => self.holding.push(only.negated()),
            _ => self.excluded.push(literals.to_vec()),
        }
    }
}

/// Whether the reader is proven to accept all that the writer accepts. False if the search gives up.
pub(super) fn is_compatible(reader: Node<'_>, writer: Node<'_>, budget: &Budget) -> Result<bool, SchemaError> {
    for steps in ATTEMPT_STEPS {
        let attempt_budget = prepay_attempt(steps, budget)?;
        let mut search = Search::new(reader, writer, &attempt_budget);
        match search.is_possible(Query::only_for_writer()) {
            Ok(may_have_counterexample) => return Ok(!may_have_counterexample),
            // The schemas cannot be translated, so a larger budget would not help.
            Err(SchemaError::Invalid(_)) => break,
            // The attempt has used up its budget.
            Err(_) => {}
        }
    }
    Ok(false)
}

/// Whether it is proven that no value satisfies both schemas.
pub(super) fn are_disjoint(one: Node<'_>, other: Node<'_>, budget: &Budget) -> Result<bool, SchemaError> {
    let in_both =
        [WRITER_SCHEMA_INDEX, READER_SCHEMA_INDEX].map(|schema_index| Literal { schema_index, is_satisfied: true });
    let query = Query { holding: in_both.to_vec(), excluded: Vec::new() };
    Ok(!budget.temporarily(|| Search::new(one, other, budget).is_possible(query))?)
}

/// Charges the request for a whole attempt, and returns a separate budget for that attempt.
fn prepay_attempt(steps: usize, request_budget: &Budget) -> Result<Budget, SchemaError> {
    request_budget.spend(steps)?;
    let memory_bytes = BYTES_PER_STEP * steps;
    check_memory_for_search(memory_bytes, request_budget)?;
    Ok(Budget::with_limits(steps, memory_bytes))
}

/// Checks that the request has room for a search whose own budget allows `memory_bytes`.
fn check_memory_for_search(memory_bytes: usize, request_budget: &Budget) -> Result<(), SchemaError> {
    // The search's budget does not count the formulas, which get as much again.
    let bytes_with_formulas = 2 * memory_bytes;
    request_budget.temporarily(|| request_budget.reserve(bytes_with_formulas))
}

struct Search<'a> {
    /// Tests whether one schema implies another.
    comparison: Comparison<'a>,
    /// The schemas that literals refer to: the writer, the reader, and then the subschemas that [`Self::index_of`] has
    /// added.
    schemas: Vec<Node<'a>>,
    index_by_address: HashMap<usize, usize>,
    /// The index in `schemas` of the first subschema with this JSON.
    index_by_json: HashMap<&'a Value, usize>,
    /// The queries in progress, from the whole document down to the current member.
    queries_in_progress: Vec<Query>,
}

impl<'a> Search<'a> {
    fn new(reader: Node<'a>, writer: Node<'a>, budget: &'a Budget) -> Self {
        let comparison = Comparison::new(budget);
        let schemas = vec![writer, reader];
        Self {
            comparison,
            schemas,
            index_by_address: HashMap::new(),
            index_by_json: HashMap::new(),
            queries_in_progress: Vec::new(),
        }
    }

    /// Returns the index of a subschema in `schemas`, and adds it if it is new. Equivalent subschemas of reader and writer share
    /// an index, so that they yield the same literals.
    fn index_of(&mut self, schema: Node<'a>) -> Result<usize, SchemaError> {
        if let Some(index) = self.index_by_address.get(&address(schema.value)) {
            return Ok(*index);
        }

        self.comparison.budget.spend(numbering_steps(schema))?;
        let index = match self.index_by_json.get(&schema.value).copied() {
            // Equal JSON is not enough, because its references may have different targets.
            Some(lookalike) if self.are_equivalent(schema, self.schemas[lookalike])? => lookalike,
            Some(_) => self.push_schema(schema),
            None => {
                let index = self.push_schema(schema);
                self.index_by_json.insert(schema.value, index);
                index
            }
        };
        self.index_by_address.insert(address(schema.value), index);
        Ok(index)
    }

    fn push_schema(&mut self, schema: Node<'a>) -> usize {
        self.schemas.push(schema);
        self.schemas.len() - 1
    }

    /// Whether both schemas are known to accept the same values.
    fn are_equivalent(&mut self, one: Node<'a>, other: Node<'a>) -> Result<bool, SchemaError> {
        Ok(self.comparison.implies(one, other)? && self.comparison.implies(other, one)?)
    }

    /// Whether a value may exist that fits the query.
    fn is_possible(&mut self, mut query: Query) -> Result<bool, SchemaError> {
        query.normalize(self.comparison.budget)?;
        // With recursive schemas, a query can recur for a member. Answering "no" there loses nothing: if any value fits the
        // query, a smallest one does, and nothing inside the smallest one fits the query again.
        if self.queries_in_progress.contains(&query) {
            return Ok(false);
        }
        let is_member = !self.queries_in_progress.is_empty();
        if is_member && self.has_implied_failure(&query)? {
            return Ok(false);
        }
        // Deeper levels are not searched, and in doubt a value counts as possible.
        if self.queries_in_progress.len() == MAX_LEVELS {
            return Ok(true);
        }

        self.queries_in_progress.push(query.clone());
        let is_possible = self.is_possible_as_any_type(&query)?;
        self.queries_in_progress.pop();
        Ok(is_possible)
    }

    fn is_possible_as_any_type(&mut self, query: &Query) -> Result<bool, SchemaError> {
        for json_type in Types::ALL.single_types() {
            if self.is_possible_as(json_type, query)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether the query contradicts itself: the value has to satisfy a schema A and fail a schema B, although A implies B.
    fn has_implied_failure(&mut self, query: &Query) -> Result<bool, SchemaError> {
        for conclusion in query.holding.iter().filter(|literal| !literal.is_satisfied) {
            for premise in query.holding.iter().filter(|literal| literal.is_satisfied) {
                if premise.schema_index == conclusion.schema_index
                    || self
                        .comparison
                        .implies(self.schemas[premise.schema_index], self.schemas[conclusion.schema_index])?
                {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Solves the query's formula for one type, and rejects the solutions whose statements no real value can meet.
    fn is_possible_as(&mut self, json_type: Types, query: &Query) -> Result<bool, SchemaError> {
        let budget = self.comparison.budget;
        let (goal, translation) = Translation::of(self, json_type, query)?;

        let mut group_results = HashMap::new();
        // The solver calls the closure for partial and for complete solutions, which are checked alike.
        translation.formulas.is_satisfiable(goal, budget, |values| {
            budget.spend(values.len())?;
            let Statements { keywords, groups } = Statements::of(&translation, values);
            let is_possible =
                self.groups_fit(groups, &mut group_results)? && keywords_fit(&keywords, json_type, budget)?;
            Ok(if is_possible { Verdict::Accept } else { Verdict::Reject })
        })
    }

    /// Whether all groups can have members as stated. `results` caches the answers for single groups.
    fn groups_fit<'l>(
        &mut self,
        groups: BTreeMap<Group, Vec<Statement<'l>>>,
        results: &mut HashMap<GroupStatements<'l>, bool>,
    ) -> Result<bool, SchemaError> {
        for (group, statements) in groups {
            let may_be_empty = !statements.iter().any(Statement::is_lower_bound);
            if may_be_empty {
                continue;
            }

            let key = GroupStatements { is_single_member: matches!(group, Group::One(_)), statements };
            let fits = match results.get(&key) {
                Some(fits) => *fits,
                None => self.members_fit(&key)?,
            };
            results.insert(key, fits);
            if !fits {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn members_fit(&mut self, group: &GroupStatements<'_>) -> Result<bool, SchemaError> {
        let statements = &group.statements;
        let (lower_bounds, upper_bounds): (Vec<&Statement<'_>>, Vec<_>) =
            statements.iter().partition(|statement| statement.is_lower_bound());
        let mut base_query = Query::for_each_member(statements);

        // A single member has to meet all lower bounds at once.
        if group.is_single_member {
            base_query.holding.extend(lower_bounds.iter().flat_map(|bound| bound.literals));
            return self.is_possible(base_query);
        }

        // In a larger group, each lower bound may be met by other members.
        for lower_bound in lower_bounds {
            if !self.may_have_enough_members(lower_bound, &upper_bounds, &base_query)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether a group may have the members that `lower_bound` demands. Each member also has to fit `base_query`.
    ///
    /// For example, "at least 3 numbers" and "fewer than 2 integers" can both hold only if some number is not an integer.
    fn may_have_enough_members(
        &mut self,
        lower_bound: &Statement<'_>,
        upper_bounds: &[&Statement<'_>],
        base_query: &Query,
    ) -> Result<bool, SchemaError> {
        let mut demanded_member = base_query.clone();
        demanded_member.holding.extend(lower_bound.literals);

        // These upper bounds allow fewer members than are demanded, so some demanded member must not count towards them.
        // `base_query` already covers those with a count of 1.
        let tight_bounds = upper_bounds.iter().filter(|bound| (2..=lower_bound.count).contains(&bound.count));
        for upper_bound in tight_bounds {
            let mut uncounted_member = demanded_member.clone();
            uncounted_member.exclude(upper_bound.literals);
            if !self.is_possible(uncounted_member)? {
                return Ok(false);
            }
        }
        self.is_possible(demanded_member)
    }
}

/// Whether a value of this type may meet all statements about the keywords without subschemas.
fn keywords_fit(statements: &[KeywordStatement<'_>], json_type: Types, budget: &Budget) -> Result<bool, SchemaError> {
    let cost = KeywordCost::of(statements);
    budget.spend(cost.of_comparing_with(satisfied_schemas(statements).count()))?;

    // Null, the booleans and an `enum` have only a few values. One of those has to meet all statements.
    let no_numbers = Numbers::default();
    let only_values = match json_type.values() {
        Some(values) => Some((values, &no_numbers)),
        None => {
            satisfied_schemas(statements).find_map(|schema| Some((scalars::listed_values(schema)?, schema.numbers())))
        }
    };
    if let Some((values, numbers)) = only_values {
        budget.spend(cost.of_checking(values))?;
        let mut candidates = values.iter().filter(|value| json_type.overlaps(Types::of_value(value, numbers)));
        if !candidates.any(|value| may_meet_all(&numbers.exact(value), statements)) {
            return Ok(false);
        }
    }

    Ok(!keywords_contradict(statements, json_type))
}

/// Whether a failed schema follows from a satisfied one. For example, no number satisfies `minimum: 5` and fails `minimum: 3`.
fn keywords_contradict(statements: &[KeywordStatement<'_>], json_type: Types) -> bool {
    let mut failures = statements.iter().filter(|statement| !statement.is_satisfied);
    failures.any(|failure| {
        satisfied_schemas(statements).any(|premise| scalars::is_compatible(failure.schema, premise, json_type))
    })
}

fn satisfied_schemas<'a>(statements: &[KeywordStatement<'a>]) -> impl Iterator<Item = Node<'a>> {
    statements.iter().filter(|statement| statement.is_satisfied).map(|statement| statement.schema)
}

/// Whether the value meets each of the statements that can be decided.
fn may_meet_all(value: &ExactValue<'_>, statements: &[KeywordStatement<'_>]) -> bool {
    statements.iter().all(|statement| {
        scalars::accepts(statement.schema, value).is_none_or(|accepts| accepts == statement.is_satisfied)
    })
}

/// The work of `Search::index_of` for a new subschema, whose JSON is hashed for a lookup and again for an insertion.
fn numbering_steps(schema: Node<'_>) -> usize {
    let hashing_steps = scalars::value_steps(schema.value);
    NUMBERING_STEPS + 2 * hashing_steps
}

/// Estimates the work of `keywords_fit`, which makes several passes over its statements.
struct KeywordCost {
    steps_per_pass: usize,
}

impl KeywordCost {
    fn of(statements: &[KeywordStatement<'_>]) -> Self {
        let steps = statements.iter().map(|statement| STATEMENT_STEPS + scalars::keyword_steps(statement.schema));
        Self { steps_per_pass: steps.sum() }
    }

    /// One pass to read the statements, and one for each schema that they are compared with.
    fn of_comparing_with(&self, schema_count: usize) -> usize {
        self.steps_per_pass * (1 + schema_count)
    }

    fn of_checking(&self, values: &[Value]) -> usize {
        self.steps_per_pass * values.len() / VALUE_CHECKS_PER_COMPARISON
    }
}
