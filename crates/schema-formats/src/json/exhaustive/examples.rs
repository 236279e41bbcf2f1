//! Builds a JSON document that the writer's schema accepts and the reader's refuses.
//!
//! The schemas are translated into a boolean formula. A *solution* gives truth values to its variables (*atoms*), and so says which
//! properties or items the document needs. For example, the writer requires a number `a`, and the reader wants an integer. A
//! solution says that `a` satisfies `number` and fails `integer`. A recursive call builds 0.5 for that, which gives `{"a": 0.5}`.
//!
//! - A *member* is a property or an item. A *group* is a set of members that all schemas treat alike.
//! - A *literal* says that a value satisfies, or fails, one subschema.
//! - A *query* describes a wanted value: all literals in `holding` are true, and each list in `excluded` has a false one.
//! - A *statement* says that a group has at least `count` members with some literals (a lower bound), or fewer (an upper bound).
//! - *Steps* are the unit in which a `Budget` limits work.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};

use indexmap::IndexMap;
use serde_json::Value;

use super::formulas::{AtomValue, Solution, Term, Verdict};
use super::translation::{Atom, Group, Translation};
use super::{BYTES_PER_STEP, Literal, MAX_LEVELS, Query, Search, Statement, check_memory_for_search};
use crate::json::counterexample;
use crate::json::node::Node;
use crate::json::scalars::{self, Types};
use crate::limits::MAX_CONSTRUCTION_STEPS;
use crate::{Budget, Cost, SchemaError};

/// At most this many solutions are tried for one object or array.
const MAX_SOLUTIONS: usize = 16;

/// The work of moving one entry in the cache of queries.
const CACHE_ENTRY_STEPS: usize = 5;

/// `None` if nothing could be built.
type Built<T> = Result<Option<T>, SchemaError>;
type StatementsByGroup<'l> = BTreeMap<Group, Vec<Statement<'l>>>;
/// Property names that were found, by their group and by the number that was asked for.
type NameCache = HashMap<(Group, usize), Vec<String>>;

/// The members of an object or an array.
struct Contents {
    /// The name of each member. Empty for an array.
    names: Vec<String>,
    members: Vec<Value>,
}

impl Contents {
    fn into_value(self, json_type: Types) -> Value {
        if json_type == Types::OBJECT {
            Value::Object(self.names.into_iter().zip(self.members).collect())
        } else {
            Value::Array(self.members)
        }
    }
}

/// Builds a document that only the writer accepts. `None` if it finds none, although one may exist.
pub(in crate::json) fn counterexample(reader: Node<'_>, writer: Node<'_>, budget: &Budget) -> Built<Value> {
    // A lack of memory is not an error here, because the search by random changes needs less and can still run.
    let Some(build_budget) = budget_for_builder(budget) else { return Ok(None) };
    let search = Search::new(reader, writer, &build_budget);
    let values = counterexample::Search::new(&build_budget);
    let mut builder = Builder { search, values, known: IndexMap::new(), levels: 0 };
    let outcome = builder.value(Query::only_for_writer());

    charge_for_builder(budget, &build_budget)?;
    // A failure of the builder, such as the end of its budget, only means that no document was found.
    Ok(outcome.unwrap_or(None))
}

/// A separate budget that is cancelled together with the request's. `None` if the request has no room for it.
fn budget_for_builder(request_budget: &Budget) -> Option<Budget> {
    let memory_bytes = BYTES_PER_STEP * MAX_CONSTRUCTION_STEPS;
    check_memory_for_search(memory_bytes, request_budget).ok()?;

    let build_budget = request_budget.without_limits();
    build_budget.set_limits(Cost { steps: MAX_CONSTRUCTION_STEPS, memory_bytes });
    Some(build_budget)
}

/// Charges the request for the builder's work. Steps beyond the builder's limit were counted, but never done.
fn charge_for_builder(request_budget: &Budget, build_budget: &Budget) -> Result<(), SchemaError> {
    request_budget.spend(build_budget.cost().steps.min(MAX_CONSTRUCTION_STEPS))
}

enum QueryState {
    InProgress,
    Solved(Value),
    Failed,
}

struct Builder<'a> {
    /// Holds the budget, and the subschemas that literals refer to by index.
    search: Search<'a>,
    /// Proposes, validates and repairs values. Its `copy` is a clone that charges the budget.
    values: counterexample::Search<'a>,
    /// A cache of the queries, in the order in which they were added.
    known: IndexMap<Query, QueryState>,
    /// The number of objects and arrays around the value that is being built.
    levels: usize,
}

impl<'a> Builder<'a> {
    fn budget(&self) -> &'a Budget {
        self.search.comparison.budget
    }

    /// Builds a value that fits the query, of the first type for which that succeeds.
    fn value(&mut self, mut query: Query) -> Built<Value> {
        // This sorts the literals, so that their order does not matter to the cache.
        query.normalize(self.budget())?;
        match self.known.get(&query) {
            Some(QueryState::Solved(cached_value)) => return Ok(Some(self.values.copy(cached_value)?)),
            // Giving up on a query that recurs inside itself ends the recursion.
            Some(QueryState::InProgress | QueryState::Failed) => return Ok(None),
            None => {}
        }
        if self.levels == MAX_LEVELS {
            return Ok(None);
        }

        let (cache_index, _) = self.known.insert_full(query.clone(), QueryState::InProgress);
        let Some(value) = self.uncached_value(&query)? else {
            self.known.insert(query, QueryState::Failed);
            return Ok(None);
        };

        self.forget_unsolved_from(cache_index)?;
        self.known.insert(query, QueryState::Solved(self.values.copy(&value)?));
        Ok(Some(value))
    }

    fn uncached_value(&mut self, query: &Query) -> Built<Value> {
        // A query may contradict itself, by asking for a value that satisfies A and fails B although A implies B.
        let is_member = self.levels > 0;
        if is_member && self.search.has_implied_failure(query)? {
            return Ok(None);
        }

        self.levels += 1;
        let mut example = None;
        for json_type in Types::ALL.each() {
            example = self.value_as(json_type, query)?;
            if example.is_some() {
                break;
            }
        }
        self.levels -= 1;
        Ok(example)
    }

    /// Removes the unsolved queries from this index of the cache on, once the query at the index has succeeded. The later ones may
    /// have failed only because that one was still in progress.
    fn forget_unsolved_from(&mut self, cache_index: usize) -> Result<(), SchemaError> {
        let later_queries = self.known.split_off(cache_index);
        self.budget().spend(CACHE_ENTRY_STEPS * later_queries.len())?;
        self.known.extend(later_queries.into_iter().filter(|(_, state)| matches!(state, QueryState::Solved(_))));
        Ok(())
    }

    /// Builds a value of one type that fits the query.
    fn value_as(&mut self, json_type: Types, query: &Query) -> Built<Value> {
        // `goal` is the formula for "a value of this type fits the query". `translation` says what its atoms mean.
        let (goal, translation) = Translation::of(&mut self.search, json_type, query)?;
        if goal == Term::FALSE {
            return Ok(None);
        }

        // Try simple values first, and those suggested by keywords such as `enum` and `minimum`, whose schemas are in `own`.
        for candidate in self.values.candidates(&translation.own, json_type)? {
            if self.fits(&candidate, query)? {
                return Ok(Some(candidate));
            }
        }

        if json_type == Types::OBJECT || json_type == Types::ARRAY {
            self.container(json_type, query, goal, &translation)
        } else {
            Ok(None)
        }
    }

    /// Builds an object or an array from the first solution of the formulas whose members can be built.
    fn container(
        &mut self,
        json_type: Types,
        query: &Query,
        goal: Term,
        translation: &Translation<'a>,
    ) -> Built<Value> {
        let budget = self.budget();
        let mut example = None;
        let mut solution_count = 0;
        let mut name_cache = NameCache::new();

        // The solver proposes solutions. `Reject` makes it try another one. `Accept` makes it extend a partial solution, or stop at a
        // complete one. Its own result is of no interest: the closure leaves the value in `example`.
        translation.formulas.is_satisfiable(goal, budget, |atom_values, solution| {
            budget.spend(atom_values.len())?;
            let Some(groups) = statements_by_group(translation, atom_values) else { return Ok(Verdict::Reject) };
            let Some(contents) = self.contents(json_type, groups, translation, &mut name_cache)? else {
                return Ok(Verdict::Reject);
            };
            if solution == Solution::Partial {
                return Ok(Verdict::Accept);
            }

            example = self.repaired(contents.into_value(json_type), query)?;
            solution_count += 1;
            let should_stop = example.is_some() || solution_count == MAX_SOLUTIONS;
            Ok(if should_stop { Verdict::Accept } else { Verdict::Reject })
        })?;
        Ok(example)
    }

    /// Builds the members of all groups, and for an object also their names.
    fn contents(
        &mut self,
        json_type: Types,
        groups: StatementsByGroup<'_>,
        translation: &Translation<'a>,
        name_cache: &mut NameCache,
    ) -> Built<Contents> {
        let mut names = Vec::new();
        let mut members = Vec::new();
        for (group, statements) in groups {
            let Some(group_members) = self.members(group, &statements)? else { return Ok(None) };
            let count = group_members.len();
            members.extend(group_members);
            if json_type != Types::OBJECT {
                continue;
            }

            let group_names = match name_cache.entry((group, count)) {
                Entry::Occupied(entry) => entry.into_mut(),
                Entry::Vacant(entry) => entry.insert(self.names(translation, group, count)?),
            };
            names.extend(group_names.iter().cloned());
            let has_unnamed_member = names.len() < members.len();
            if has_unnamed_member {
                return Ok(None);
            }
        }
        Ok(Some(Contents { names, members }))
    }

    /// Builds as few members as the statements about their group allow.
    fn members(&mut self, group: Group, statements: &[Statement<'_>]) -> Built<Vec<Value>> {
        let (mut lower_bounds, all_upper_bounds): (Vec<Statement<'_>>, Vec<_>) =
            statements.iter().partition(|statement| statement.is_lower_bound());
        // Every member has to fit this query. For example, "fewer than 1 member is a string" makes each one fail `string`.
        let base_query = Query::for_each_member(statements);

        // The query for one member that counts towards all lower bounds at once.
        let mut combined_query = base_query.clone();
        combined_query.holding.extend(lower_bounds.iter().flat_map(|bound| bound.literals));
        let is_single_member = matches!(group, Group::One(_));
        if is_single_member {
            return Ok(self.value(combined_query)?.map(|value| vec![value]));
        }

        // Such a member is the best way to stay below upper bounds, so it is tried first. An upper bound that allows no member is
        // already part of `base_query`.
        let upper_bounds: Vec<_> = all_upper_bounds.iter().filter(|bound| bound.count > 1).collect();
        let mut members = Vec::new();
        if !upper_bounds.is_empty()
            && lower_bounds.len() > 1
            && let Some(combined_member) = self.value(combined_query)?
        {
            members.push(combined_member);
        }

        // The bounds with the most literals come first, because their members may also count for the others.
        lower_bounds.sort_by_key(|bound| std::cmp::Reverse(bound.literals.len()));
        for Statement { literals, count, .. } in lower_bounds {
            let missing_count = count.saturating_sub(self.count_matching(&members, literals)?);
            for _ in 0..missing_count {
                let Some(member) = self.member_avoiding_bounds(&base_query, literals, &upper_bounds)? else {
                    return Ok(None);
                };
                members.push(member);
            }
        }
        Ok(Some(members))
    }

    /// The number of members for which all these literals are true.
    fn count_matching(&mut self, members: &[Value], literals: &[Literal]) -> Result<u64, SchemaError> {
        let mut count = 0;
        for member in members {
            if self.holds(member, literals)? {
                count += 1;
            }
        }
        Ok(count)
    }

    /// Builds one member with these literals. If possible, it counts towards none of the `upper_bounds`.
    fn member_avoiding_bounds(
        &mut self,
        base_query: &Query,
        literals: &[Literal],
        upper_bounds: &[&Statement<'_>],
    ) -> Built<Value> {
        let mut query = base_query.clone();
        query.holding.extend(literals);

        // A member avoids a bound if one of the bound's literals is false for it. A bound without literals counts every member.
        let mut preferred_query = query.clone();
        for bound in upper_bounds.iter().filter(|bound| !bound.literals.is_empty()) {
            preferred_query.exclude(bound.literals);
        }
        match self.value(preferred_query)? {
            Some(member) => Ok(Some(member)),
            None => self.value(query),
        }
    }

    /// Finds `count` names for the members of a group, or fewer if there are no more.
    fn names(&mut self, translation: &Translation<'a>, group: Group, count: usize) -> Result<Vec<String>, SchemaError> {
        match group {
            // A property that the schemas mention by name.
            Group::One(index) => Ok(vec![translation.names[index].to_owned()]),
            Group::Others(index) => {
                // Unmentioned properties are grouped by which patterns of `patternProperties` their names match.
                let must_match = translation.combinations[index].iter().copied();
                let patterns = translation.patterns.iter().copied().zip(must_match);
                self.values.names_matching(&Vec::from_iter(patterns), &translation.names, count)
            }
            Group::Names => unreachable!("it has no members of its own"),
        }
    }

    /// Tries to change a value until it fits the query. A value with the right members may still violate `propertyNames`,
    /// `minProperties` or `uniqueItems`.
    fn repaired(&mut self, mut value: Value, query: &Query) -> Built<Value> {
        if self.fits(&value, query)? {
            return Ok(Some(value));
        }

        for literal in &query.holding {
            self.values.repair(self.search.schemas[literal.schema], &mut value, literal.is_satisfied)?;
        }
        Ok(self.fits(&value, query)?.then_some(value))
    }

    fn fits(&mut self, value: &Value, query: &Query) -> Result<bool, SchemaError> {
        for literals in &query.excluded {
            if self.holds(value, literals)? {
                return Ok(false);
            }
        }
        self.holds(value, &query.holding)
    }

    /// Whether all these literals are true for the value.
    fn holds(&mut self, value: &Value, literals: &[Literal]) -> Result<bool, SchemaError> {
        self.budget().spend(1)?;
        for literal in literals {
            if self.values.accepts(self.search.schemas[literal.schema], value)? != literal.is_satisfied {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Collects the statements of a solution for each group that has members. `None` if the solution asks for a value of `enum` or
/// `const`, because those were already tried as candidates.
fn statements_by_group<'l>(translation: &'l Translation<'_>, values: &[AtomValue]) -> Option<StatementsByGroup<'l>> {
    let mut groups = StatementsByGroup::new();
    for &AtomValue { atom, is_true } in values {
        match &translation.atoms[atom] {
            Atom::Keywords(index)
                if is_true && scalars::listed_values(translation.keyword_schema(*index)).is_some() =>
            {
                return None;
            }
            // `Group::Names` stands for the property names as strings, so it has no members to build.
            Atom::Members { group, literals, count } if *group != Group::Names => {
                groups.entry(*group).or_default().push(Statement::from_atom(literals, *count, is_true));
            }
            Atom::Keywords(_) | Atom::Members { .. } | Atom::Matches { .. } => {}
        }
    }

    groups.retain(|_, statements| statements.iter().any(Statement::is_lower_bound));
    Some(groups)
}
