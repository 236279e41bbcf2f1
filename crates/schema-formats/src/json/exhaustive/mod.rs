//! A second way to show compatibility, for small schemas: no value can satisfy the writer and fail the reader.
//!
//! The comparison by structure takes one constraint of the writer at a time, so it misses what only several of them exclude together.
//! Here, for each type, the schemas become one formula over statements such as "the property `a` fails this subschema". Statements
//! about the same member have to fit together, which is the same question one level down. In doubt, a value counts as possible.
//!
//! A *member* is a property or an item, and a [`Group`] is a set of members that all schemas treat alike. A parameter `only` is
//! the single JSON type that is being considered.

mod examples;
mod formulas;
mod translation;

use std::collections::{BTreeMap, HashMap};

use serde_json::Value;

use super::compatibility::Comparison;
use super::documents::address;
use super::node::Node;
use super::scalars::{self, Types};
use crate::{Budget, SchemaError};
pub(super) use examples::counterexample;
use translation::{Atom, Group, Translation};

/// Work (steps) of the first attempt, which is enough for most schemas, and of the second.
const ATTEMPT_STEPS: [usize; 2] = [100_000, 800_000];
/// Memory of an attempt (bytes) for each of its steps.
const BYTES_PER_STEP: usize = 32;
/// The fixed work for a query, for numbering a subschema, and for a statement about keywords. Their sizes add to it.
const QUERY_STEPS: usize = 10;
const NUMBERING_STEPS: usize = 5;
const STATEMENT_STEPS: usize = 10;
/// Levels of properties and items.
const MAX_LEVELS: usize = 16;

/// Says that a value satisfies a subschema, or that it fails it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
struct Literal {
    /// The index in `Search::schemas`.
    schema: usize,
    is_satisfied: bool,
}

/// Says whether a group has at least `count` members for which all these literals hold.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Statement<'l> {
    literals: &'l [Literal],
    count: u64,
    is_true: bool,
}

/// The conditions on a value that is searched for.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct Query {
    /// All these literals have to hold.
    holding: Vec<Literal>,
    /// In each of these lists, at least one literal has to be false.
    excluded: Vec<Vec<Literal>>,
}

impl Query {
    fn only_for_writer() -> Self {
        // `Search::new` puts the writer first, and the reader second.
        let writer = Literal { schema: 0, is_satisfied: true };
        let reader = Literal { schema: 1, is_satisfied: false };
        Self { holding: vec![writer, reader], excluded: Vec::new() }
    }

    /// The conditions on every member of a group. If "at least one member has these literals" is false, each member excludes them.
    fn for_each_member(statements: &[Statement<'_>]) -> Self {
        let mut each = Self::default();
        for statement in statements.iter().filter(|statement| !statement.is_true && statement.count == 1) {
            each.exclude(statement.literals);
        }
        each
    }

    fn normalize(&mut self, budget: &Budget) -> Result<(), SchemaError> {
        // The square pays for `has_implied_failure`, which looks at pairs of literals.
        budget.spend(QUERY_STEPS + self.holding.len().pow(2) + self.excluded.len())?;
        self.holding.sort_unstable();
        self.holding.dedup();
        Ok(())
    }

    fn exclude(&mut self, literals: &[Literal]) {
        match literals {
            [only] => self.holding.push(Literal { schema: only.schema, is_satisfied: !only.is_satisfied }),
            _ => self.excluded.push(literals.to_vec()),
        }
    }
}

/// False if there may be a document that only the writer accepts, or if the search is too long.
pub(super) fn is_compatible(reader: Node<'_>, writer: Node<'_>, budget: &Budget) -> Result<bool, SchemaError> {
    for steps in ATTEMPT_STEPS {
        budget.spend(steps)?;
        // Half of the memory is for the formulas, which grow with the steps. The attempt's own budget gets the other half, for
        // patterns and comparisons.
        budget.temporarily(|| budget.reserve(2 * BYTES_PER_STEP * steps))?;
        let attempt_budget = Budget::with_limits(steps, BYTES_PER_STEP * steps);
        let mut search = Search::new(reader, writer, &attempt_budget);
        match search.is_possible(Query::only_for_writer()) {
            Ok(is_possible) => return Ok(!is_possible),
            Err(SchemaError::Invalid(_)) => break,
            // The attempt has used up its budget.
            Err(_) => {}
        }
    }
    Ok(false)
}

struct Search<'a> {
    comparison: Comparison<'a>,
    schemas: Vec<Node<'a>>,
    /// Indexes in `schemas`, by address and by content.
    numbers: HashMap<usize, usize>,
    by_text: HashMap<&'a Value, usize>,
    /// The queries for the values around the current one.
    open: Vec<Query>,
}

impl<'a> Search<'a> {
    fn new(reader: Node<'a>, writer: Node<'a>, budget: &'a Budget) -> Self {
        let comparison = Comparison::new(budget);
        let schemas = vec![writer, reader];
        Self { comparison, schemas, numbers: HashMap::new(), by_text: HashMap::new(), open: Vec::new() }
    }

    /// The index of a subschema in `schemas`. Equivalent subschemas of reader and writer share one, so most of their formulas are equal.
    fn number(&mut self, schema: Node<'a>) -> Result<usize, SchemaError> {
        if let Some(number) = self.numbers.get(&address(schema.value)) {
            return Ok(*number);
        }

        self.comparison.budget.spend(NUMBERING_STEPS + 2 * scalars::weight(schema.value))?;
        // Equal JSON is not enough, because its references may have different targets.
        let mut number = *self.by_text.entry(schema.value).or_insert(self.schemas.len());
        let is_same = match self.schemas.get(number) {
            Some(other) => self.comparison.implies(schema, *other)? && self.comparison.implies(*other, schema)?,
            None => false,
        };

        if !is_same {
            number = self.schemas.len();
            self.schemas.push(schema);
        }
        self.numbers.insert(address(schema.value), number);
        Ok(number)
    }

    /// Whether a value may exist that fits the query.
    fn is_possible(&mut self, mut query: Query) -> Result<bool, SchemaError> {
        query.normalize(self.comparison.budget)?;
        // A query that recurs inside itself can be cut off: the smallest value that fits it has no member that fits it too.
        let is_member = !self.open.is_empty();
        if self.open.contains(&query) || (is_member && self.has_implied_failure(&query)?) {
            return Ok(false);
        }
        if self.open.len() == MAX_LEVELS {
            return Ok(true);
        }

        self.open.push(query.clone());
        let mut found = false;
        for only in Types::ALL.each() {
            if self.is_possible_as(only, &query)? {
                found = true;
                break;
            }
        }
        self.open.pop();
        Ok(found)
    }

    /// Whether the value has to fail a schema that follows from one that it satisfies.
    fn has_implied_failure(&mut self, query: &Query) -> Result<bool, SchemaError> {
        for failed in query.holding.iter().filter(|literal| !literal.is_satisfied) {
            for known in query.holding.iter().filter(|literal| literal.is_satisfied) {
                if known.schema == failed.schema
                    || self.comparison.implies(self.schemas[known.schema], self.schemas[failed.schema])?
                {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Solves the query's formula for one type, and rejects the solutions whose statements no real value can meet.
    fn is_possible_as(&mut self, only: Types, query: &Query) -> Result<bool, SchemaError> {
        let budget = self.comparison.budget;
        let (goal, Translation { formulas, atoms, own, .. }) = Translation::of(self, only, query)?;

        let mut group_results = HashMap::new();
        formulas.is_satisfiable(goal, budget, |values, _| {
            budget.spend(values.len())?;
            let mut keywords = Vec::new();
            let mut groups = BTreeMap::<_, Vec<Statement<'_>>>::new();
            for (atom, value) in values {
                match &atoms[*atom] {
                    Atom::Keywords(index) => keywords.push((own[*index], *value)),
                    Atom::Members(group, literals, count) => {
                        let statement = Statement { literals: literals.as_slice(), count: *count, is_true: *value };
                        groups.entry(*group).or_default().push(statement);
                    }
                    Atom::Matches(..) => {}
                }
            }

            for (group, statements) in groups {
                // If no statement asks for a member, the empty group fits.
                if !statements.iter().any(|statement| statement.is_true) {
                    continue;
                }

                let is_one = matches!(group, Group::One(_));
                let key = (is_one, statements);
                let (_, statements) = &key;
                let fits = match group_results.get(&key) {
                    Some(fits) => *fits,
                    None => self.members_fit(is_one, statements)?,
                };
                group_results.insert(key, fits);
                if !fits {
                    return Ok(false);
                }
            }
            keywords_fit(&keywords, only, budget)
        })
    }

    /// Whether a group can have members as stated. `is_one` says that the group is a single property or item.
    fn members_fit(&mut self, is_one: bool, statements: &[Statement<'_>]) -> Result<bool, SchemaError> {
        let (present, absent): (Vec<&Statement<'_>>, Vec<_>) =
            statements.iter().partition(|statement| statement.is_true);
        let mut each = Query::for_each_member(statements);
        if is_one {
            each.holding.extend(present.iter().flat_map(|statement| statement.literals));
            return self.is_possible(each);
        }

        for statement in present {
            let mut query = each.clone();
            query.holding.extend(statement.literals);
            // With at least n members of kind A and fewer than n of kind B, some member is of kind A and not of kind B.
            // A count of 1 is already part of `each`.
            for other in absent.iter().filter(|other| (2..=statement.count).contains(&other.count)) {
                let mut query = query.clone();
                query.exclude(other.literals);
                if !self.is_possible(query)? {
                    return Ok(false);
                }
            }
            if !self.is_possible(query)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Checks the keywords without subschemas. Each statement is a schema, and whether the value has to satisfy its keywords.
/// Returns false if no value of this type can meet all statements.
fn keywords_fit(statements: &[(Node<'_>, bool)], only: Types, budget: &Budget) -> Result<bool, SchemaError> {
    let steps: usize = statements.iter().map(|(schema, _)| STATEMENT_STEPS + scalars::steps(*schema)).sum();
    let satisfied = statements.iter().filter(|(_, is_satisfied)| *is_satisfied).map(|(schema, _)| *schema);
    budget.spend(steps * (1 + satisfied.clone().count()))?;

    // If only few values are possible, one of them has to fit all statements.
    if let Some(values) = only.values().or_else(|| satisfied.clone().find_map(scalars::listed_values)) {
        budget.spend(steps * values.len() / 4)?;
        let has_fitting = values.iter().filter(|value| only.has(Types::of_value(value))).any(|value| {
            statements
                .iter()
                .all(|(schema, stated)| scalars::accepts(*schema, value).is_none_or(|accepts| accepts == *stated))
        });
        if !has_fitting {
            return Ok(false);
        }
    }

    // No failed schema may follow from a satisfied one.
    for (failed, _) in statements.iter().filter(|(_, is_satisfied)| !is_satisfied) {
        if satisfied.clone().any(|known| scalars::compare(*failed, known, only, "").is_empty()) {
            return Ok(false);
        }
    }
    Ok(true)
}
