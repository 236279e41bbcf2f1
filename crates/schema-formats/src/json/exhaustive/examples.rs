//! Builds a document from a solution of the formulas, for a pair whose proof has failed.
//!
//! A solution names all members that a counterexample needs at once, which random changes rarely bring together. The formulas count
//! a value as possible in doubt, so each value that is built is validated.

use std::collections::{BTreeMap, HashMap};

use indexmap::IndexMap;
use serde_json::Value;

use super::formulas::Term;
use super::translation::{Atom, Group, Translation};
use super::{BYTES_PER_STEP, Literal, MAX_LEVELS, Query, Search, Statement};
use crate::json::counterexample;
use crate::json::node::Node;
use crate::json::scalars::{self, Types};
use crate::limits::MAX_CONSTRUCTION_STEPS;
use crate::{Budget, Cost, SchemaError};

/// Solutions that are tried for one object or array.
const MAX_SOLUTIONS: usize = 16;

/// The work of moving one entry in the cache of queries.
const CACHE_ENTRY_STEPS: usize = 5;

/// `None` if nothing could be built.
type Built<T> = Result<Option<T>, SchemaError>;
type StatementsByGroup<'l> = BTreeMap<Group, Vec<Statement<'l>>>;

/// A document that only the writer accepts. `None` proves nothing.
pub(in crate::json) fn counterexample(reader: Node<'_>, writer: Node<'_>, budget: &Budget) -> Built<Value> {
    let memory_bytes = BYTES_PER_STEP * MAX_CONSTRUCTION_STEPS;
    // As in the proof, half of the memory is for the formulas. If it is lacking, the request goes on, because the search by
    // random changes needs less.
    if budget.temporarily(|| budget.reserve(2 * memory_bytes)).is_err() {
        return Ok(None);
    }

    let build_budget = budget.without_limits();
    build_budget.set_limits(Cost { steps: MAX_CONSTRUCTION_STEPS, memory_bytes });
    let search = Search::new(reader, writer, &build_budget);
    let values = counterexample::Search::new(&build_budget);
    let built = Builder { search, values, known: IndexMap::new(), levels: 0 }.value(Query::only_for_writer());

    budget.spend(build_budget.cost().steps.min(MAX_CONSTRUCTION_STEPS))?;
    // A failure of the builder, such as the end of its budget, only means that no document was found.
    Ok(built.ok().flatten())
}

struct Builder<'a> {
    search: Search<'a>,
    values: counterexample::Search<'a>,
    /// The value that was built for each query. A query in progress has `None`, like a failed one, which ends recursion.
    known: IndexMap<Query, Option<Value>>,
    levels: usize,
}

impl<'a> Builder<'a> {
    /// Builds a value that fits the query, of the first type for which that succeeds.
    fn value(&mut self, mut query: Query) -> Built<Value> {
        query.normalize(self.search.comparison.budget)?;
        if let Some(known) = self.known.get(&query) {
            return known.as_ref().map(|value| self.values.copy(value)).transpose();
        }
        if self.levels == MAX_LEVELS {
            return Ok(None);
        }

        let (index, _) = self.known.insert_full(query.clone(), None);
        if self.levels > 0 && self.search.has_implied_failure(&query)? {
            return Ok(None);
        }

        self.levels += 1;
        let mut found = None;
        for only in Types::ALL.each() {
            found = self.value_as(only, &query)?;
            if found.is_some() {
                break;
            }
        }
        self.levels -= 1;

        if let Some(value) = &found {
            // Later queries may have failed only because this one was in progress, so their failures are forgotten.
            let later = self.known.split_off(index);
            self.search.comparison.budget.spend(CACHE_ENTRY_STEPS * later.len())?;
            self.known.extend(later.into_iter().filter(|(_, value)| value.is_some()));
            self.known.insert(query, Some(self.values.copy(value)?));
        }
        Ok(found)
    }

    fn value_as(&mut self, only: Types, query: &Query) -> Built<Value> {
        let (goal, translation) = Translation::of(&mut self.search, only, query)?;
        if goal == Term::FALSE {
            return Ok(None);
        }

        for candidate in self.values.candidates(&translation.own, only)? {
            if self.fits(&candidate, query)? {
                return Ok(Some(candidate));
            }
        }

        if only == Types::OBJECT || only == Types::ARRAY {
            self.container(only, query, goal, &translation)
        } else {
            Ok(None)
        }
    }

    /// Builds an object or an array from the first solution of the formulas whose members can be built.
    fn container(&mut self, only: Types, query: &Query, goal: Term, translation: &Translation<'a>) -> Built<Value> {
        let budget = self.search.comparison.budget;
        let mut found = None;
        let mut solutions = 0;
        let mut known_names = HashMap::new();

        // The callback returns false to make the solver try other values. True for a complete solution ends the search.
        translation.formulas.is_satisfiable(goal, budget, |values, is_complete| {
            budget.spend(values.len())?;
            let Some(groups) = statements_by_group(translation, values) else { return Ok(false) };

            let mut names = Vec::new();
            let mut members = Vec::new();
            for (group, statements) in groups {
                let Some(built) = self.members(group, &statements)? else { return Ok(false) };
                if only == Types::OBJECT {
                    let key = (group, built.len());
                    let group_names = match known_names.remove(&key) {
                        Some(cached) => cached,
                        None => self.names(translation, group, built.len())?,
                    };
                    names.extend(group_names.iter().cloned());
                    known_names.insert(key, group_names);
                    let lacks_names = names.len() < members.len() + built.len();
                    if lacks_names {
                        return Ok(false);
                    }
                }
                members.extend(built);
            }
            if !is_complete {
                return Ok(true);
            }

            let value = match only {
                Types::OBJECT => names.into_iter().zip(members).collect(),
                _ => Value::Array(members),
            };
            found = self.repaired(value, query)?;
            solutions += 1;
            Ok(found.is_some() || solutions == MAX_SOLUTIONS)
        })?;
        Ok(found)
    }

    /// Builds as few members as the statements about their group allow.
    fn members(&mut self, group: Group, statements: &[Statement<'_>]) -> Built<Vec<Value>> {
        let (mut present, absent): (Vec<Statement<'_>>, Vec<_>) =
            statements.iter().partition(|statement| statement.is_true);
        let each = Query::for_each_member(statements);

        let mut together = each.clone();
        together.holding.extend(present.iter().flat_map(|statement| statement.literals));
        if matches!(group, Group::One(_)) {
            return Ok(self.value(together)?.map(|value| vec![value]));
        }

        // If the number of members is limited, one member should serve all statements.
        let limited: Vec<_> = absent.iter().filter(|statement| statement.count > 1).collect();
        let mut members = Vec::new();
        if !limited.is_empty() && present.len() > 1 {
            members.extend(self.value(together)?);
        }

        // The most specific statements come first, because their members may also count for the others.
        present.sort_by_key(|statement| std::cmp::Reverse(statement.literals.len()));
        for Statement { literals, count, .. } in present {
            let mut missing = count;
            for member in &members {
                if self.holds(member, literals)? {
                    missing = missing.saturating_sub(1);
                }
            }
            for _ in 0..missing {
                let Some(member) = self.member(&each, literals, &limited)? else { return Ok(None) };
                members.push(member);
            }
        }
        Ok(Some(members))
    }

    /// Builds one member with these literals. If possible, it is of none of the kinds whose number is `limited`.
    fn member(&mut self, each: &Query, literals: &[Literal], limited: &[&Statement<'_>]) -> Built<Value> {
        let mut query = each.clone();
        query.holding.extend(literals);

        let mut uncounted = query.clone();
        for other in limited.iter().filter(|other| !other.literals.is_empty()) {
            uncounted.exclude(other.literals);
        }
        match self.value(uncounted)? {
            Some(member) => Ok(Some(member)),
            None => self.value(query),
        }
    }

    /// Finds `count` names for the members of a group, or fewer if there are no more.
    fn names(&mut self, translation: &Translation<'a>, group: Group, count: usize) -> Result<Vec<String>, SchemaError> {
        match group {
            Group::One(index) => Ok(vec![translation.names[index].to_owned()]),
            Group::Others(index) => {
                let patterns = translation.patterns.iter().copied().zip(translation.combinations[index].clone());
                self.values.names_matching(&Vec::from_iter(patterns), &translation.names, count)
            }
            Group::Names => unreachable!("it has no members of its own"),
        }
    }

    /// Tries to change a value until it fits the query. Its members alone may not satisfy `propertyNames`, `minProperties` and `uniqueItems`.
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

    fn holds(&mut self, value: &Value, literals: &[Literal]) -> Result<bool, SchemaError> {
        self.search.comparison.budget.spend(1)?;
        for literal in literals {
            if self.values.accepts(self.search.schemas[literal.schema], value)? != literal.is_satisfied {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// What the values of atoms say about the groups that have members. `None` if they ask for one of a schema's listed values,
/// which were already tried as candidates.
fn statements_by_group<'l>(
    translation: &'l Translation<'_>,
    values: &[(usize, bool)],
) -> Option<StatementsByGroup<'l>> {
    let mut groups = StatementsByGroup::new();
    for (atom, value) in values {
        match &translation.atoms[*atom] {
            Atom::Keywords(own) if *value && scalars::listed_values(translation.own[*own]).is_some() => {
                return None;
            }
            Atom::Members(group, literals, count) if *group != Group::Names => {
                let statement = Statement { literals: literals.as_slice(), count: *count, is_true: *value };
                groups.entry(*group).or_default().push(statement);
            }
            _ => {}
        }
    }

    groups.retain(|_, statements| statements.iter().any(|statement| statement.is_true));
    Some(groups)
}
