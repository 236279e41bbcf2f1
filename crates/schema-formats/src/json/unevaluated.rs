//! Compatibility of `unevaluatedProperties` and `unevaluatedItems`.
//!
//! A schema with one of these keywords is a *closing* schema. The keyword applies to the members (properties or items) that no
//! *evaluator* has a subschema for. The evaluators are the closing schema itself, and the schemas *nested* in it that apply to the
//! same value, through `allOf`, `$ref`, `if` and the like. A nested evaluator counts only if its *guards* hold: for `then`, the
//! guard is that `if` holds.

use std::collections::{BTreeSet, HashSet};
use std::rc::Rc;

use super::compatibility::{Checked, Comparison, Constraint, NODE_STEPS, Problems, all_of, too_deep};
use super::documents::address;
use super::members::{Case, Member, Name, item_keywords};
use super::node::Node;
use crate::SchemaError;
use crate::limits::MAX_COMPARISON_DEPTH;

/// Searching the list of enclosing schemas costs one step for this many of them.
const ANCESTORS_PER_STEP: usize = 16;
/// The memory that is reserved for an evaluator, and for each of its guards and subschemas.
const EVALUATOR_ENTRY_BYTES: usize = 4 * size_of::<Guard<'static>>();

/// A condition under which a subschema counts.
#[derive(Clone, Copy)]
pub(super) enum Guard<'a> {
    Holds(Node<'a>),
    /// A branch of the `oneOf` in the schema with this address.
    Chosen(Node<'a>, usize),
    Fails(Node<'a>),
    HasProperty(&'a str),
}

/// A schema for the same value as the closing schema, which evaluates its members if all guards hold.
pub(super) struct Evaluator<'a> {
    node: Node<'a>,
    guards: Vec<Guard<'a>>,
    /// Whether it has a reference whose target is not known, and which may evaluate any member.
    is_open: bool,
}

impl<'a> Evaluator<'a> {
    /// The ways in which it may evaluate a member for which it has no subschema.
    fn other_cases(&self, member: Member<'a, '_>, is_nested: bool) -> Vec<Case<'a>> {
        let case_of = |schema| Case { schemas: vec![schema], ..Case::default() };

        let mut cases = Vec::new();
        if matches!(member, Member::Item(_))
            && let Some(contained) = self.node.evaluating_contains()
        {
            cases.push(case_of(contained));
        }
        if is_nested && let Some(unevaluated) = self.node.child(member.unevaluated_keyword()) {
            cases.push(case_of(unevaluated));
        }
        if self.is_open {
            cases.push(case_of(self.node.anything()));
        }
        cases
    }
}

pub(super) type Evaluators<'a> = Rc<[Evaluator<'a>]>;

pub(super) fn is_closing(schema: Node<'_>) -> bool {
    schema.get("unevaluatedProperties").or(schema.get("unevaluatedItems")).is_some()
}

impl<'a> Comparison<'a> {
    pub(super) fn unevaluated_properties(&mut self, reader: Node<'a>, writer: Constraint<'a>, path: &str) -> Checked {
        let Some(needed) = reader.child("unevaluatedProperties") else { return Ok(Problems::new()) };
        let own = self.evaluators(reader)?;
        let written = self.evaluators(writer.closing.unwrap_or(writer.node))?;

        let mut names = BTreeSet::new();
        for evaluator in own.iter().chain(written.iter()) {
            self.hold(1 + evaluator.node.entries("properties").count())?;
            names.extend(evaluator.node.entries("properties").map(|(name, _)| name));
        }

        // `None` stands for all other names.
        all_of(names.into_iter().map(Some).chain([None]).map(|text| {
            let path = match text {
                Some(name) => format!("{path}/properties/{name}"),
                None => format!("{path}/unevaluatedProperties"),
            };
            self.unevaluated(needed, &own, writer, Member::Property(Name { text, ..Name::default() }), &path)
        }))
    }

    pub(super) fn unevaluated_items(&mut self, reader: Node<'a>, writer: Constraint<'a>, path: &str) -> Checked {
        let Some(needed) = reader.child("unevaluatedItems") else { return Ok(Problems::new()) };
        let own = self.evaluators(reader)?;
        let path = format!("{path}/unevaluatedItems");
        let last = longest_prefix(&own).max(self.written_prefix(writer)?);
        all_of((0..=last).map(|index| self.unevaluated(needed, &own, writer, Member::Item(index), &path)))
    }

    /// The writer treats all items from this index on alike.
    pub(super) fn written_prefix(&mut self, writer: Constraint<'a>) -> Result<usize, SchemaError> {
        let own = prefix_length(writer.node);
        let Some(closing) = writer.closing else { return Ok(own) };
        Ok(own.max(longest_prefix(&self.evaluators(closing)?)))
    }

    /// The names that the writer's closing schema treats differently from all others.
    pub(super) fn names_around(&mut self, writer: Constraint<'a>) -> Result<Vec<&'a str>, SchemaError> {
        let mut names = Vec::new();
        let Some(closing) = writer.closing else { return Ok(names) };
        for evaluator in self.evaluators(closing)?.iter() {
            self.hold(1 + evaluator.node.entries("properties").count())?;
            names.extend(evaluator.node.entries("properties").map(|(name, _)| name));
        }
        Ok(names)
    }

    /// In each case in which the writer allows the member, the reader has to evaluate it, or its value has to satisfy `needed`.
    fn unevaluated(
        &mut self,
        needed: Node<'a>,
        evaluators: &[Evaluator<'a>],
        writer: Constraint<'a>,
        member: Member<'a, '_>,
        path: &str,
    ) -> Checked {
        self.each_case(writer, member, |this, case| {
            let member = match member {
                Member::Property(name) => Member::Property(Name { matches: case.pattern, ..name }),
                Member::Item(_) => member,
            };
            let problems = this.case(needed, case, path)?;
            if problems.is_empty() {
                return Ok(problems);
            }

            for (index, evaluator) in evaluators.iter().enumerate() {
                let is_nested = index > 0;
                if this.scoped(|this| this.evaluates(evaluator, is_nested, writer, member, case))? {
                    return Ok(Problems::new());
                }
            }
            Ok(problems)
        })
    }

    /// Whether one of the reader's schemas is sure to evaluate the member in this case.
    fn evaluates(
        &mut self,
        evaluator: &Evaluator<'a>,
        is_nested: bool,
        writer: Constraint<'a>,
        member: Member<'a, '_>,
        case: &Case<'a>,
    ) -> Result<bool, SchemaError> {
        let node = evaluator.node;
        // An open reference is the same on both sides.
        let mut covers_member = evaluator.is_open
            || (is_nested && node.get(member.unevaluated_keyword()).is_some())
            || self.applying(node, member)?.is_total();
        if !covers_member
            && matches!(member, Member::Item(_))
            && let Some(contained) = node.evaluating_contains()
        {
            covers_member = self.case(contained, case, "#")?.is_empty();
        }
        if !covers_member {
            return Ok(false);
        }
        if evaluator.guards.is_empty() {
            return Ok(true);
        }

        // Each of the evaluator's guards has to follow from what the writer guarantees in this case.
        let mut known = vec![writer];
        for guard in &case.guards {
            if let Guard::Holds(schema) | Guard::Chosen(schema, _) = guard {
                known.extend(self.constraints(*schema, writer.closing)?);
            }
        }
        for guard in &evaluator.guards {
            if !self.guard_follows(*guard, &known, &case.guards)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether the reader's guard holds for all values with the writer's constraints `known` and the writer's `guards`.
    fn guard_follows(
        &mut self,
        needed: Guard<'a>,
        known: &[Constraint<'a>],
        guards: &[Guard<'a>],
    ) -> Result<bool, SchemaError> {
        if let Guard::Holds(schema) | Guard::Chosen(schema, _) = needed {
            return self.follows(schema, known);
        }

        self.budget.spend(guards.len())?;
        for guard in guards {
            match (needed, *guard) {
                (Guard::HasProperty(name), Guard::HasProperty(written)) if name == written => return Ok(true),
                (Guard::Fails(condition), Guard::Fails(written)) if self.implies(condition, written)? => {
                    return Ok(true);
                }
                _ => {}
            }
        }
        Ok(false)
    }

    /// The ways in which `closing` allows a member, given that `inside` holds.
    pub(super) fn cases_within(
        &mut self,
        closing: Node<'a>,
        inside: Node<'a>,
        member: Member<'a, '_>,
    ) -> Result<Vec<Case<'a>>, SchemaError> {
        let evaluators = self.evaluators(closing)?;
        let mut places = evaluators.iter().filter(|evaluator| address(evaluator.node.value) == address(inside.value));
        // The guards of `inside` are known to hold only if it occurs once.
        let given = match (places.next(), places.next()) {
            (Some(only), None) => only.guards.as_slice(),
            _ => &[],
        };

        let mut cases = Vec::new();
        let mut certain = Vec::new();
        let mut is_total = false;
        for (index, evaluator) in evaluators.iter().enumerate() {
            let Evaluator { node, guards, .. } = evaluator;
            self.budget.spend(1 + guards.len() * given.len())?;
            if guards.iter().any(|guard| given.iter().any(|other| are_exclusive(*guard, *other))) {
                continue;
            }

            let applying = self.applying(*node, member)?;
            if guards.is_empty() {
                certain.extend(&applying.certain);
                is_total |= applying.is_total();
            }

            let is_nested = index > 0;
            let others = if applying.is_total() { Vec::new() } else { evaluator.other_cases(member, is_nested) };
            for case in applying.cases(None).into_iter().chain(others) {
                self.hold(1 + guards.len())?;
                cases.push(Case { guards: guards.clone(), ..case });
            }
        }

        if !is_total {
            let rest = closing.child(member.unevaluated_keyword()).unwrap_or(closing.anything());
            cases.push(Case { schemas: vec![rest], ..Case::default() });
        }
        Ok(if certain.is_empty() { cases } else { vec![Case { schemas: certain, ..Case::default() }] })
    }

    /// The evaluators of a schema: first the schema itself, then the nested ones.
    fn evaluators(&mut self, schema: Node<'a>) -> Result<Evaluators<'a>, SchemaError> {
        if let Some(known) = self.evaluators.get(&address(schema.value)) {
            return Ok(known.clone());
        }

        let mut found = Vec::new();
        let mut unguarded = HashSet::new();
        self.add_evaluators(schema, &[], &mut Vec::new(), &mut unguarded, &mut found)?;
        let found = Evaluators::from(found);
        self.evaluators.insert(address(schema.value), found.clone());
        Ok(found)
    }

    /// `ancestors` has the addresses of the enclosing schemas, and `unguarded` those of the evaluators without guards so far.
    fn add_evaluators(
        &mut self,
        node: Node<'a>,
        guards: &[Guard<'a>],
        ancestors: &mut Vec<usize>,
        unguarded: &mut HashSet<usize>,
        found: &mut Vec<Evaluator<'a>>,
    ) -> Result<(), SchemaError> {
        self.budget.spend(NODE_STEPS + guards.len() + ancestors.len() / ANCESTORS_PER_STEP)?;
        if ancestors.len() > MAX_COMPARISON_DEPTH {
            return Err(too_deep());
        }
        let node_address = address(node.value);
        if ancestors.contains(&node_address) || unguarded.contains(&node_address) {
            return Ok(());
        }
        if guards.is_empty() {
            unguarded.insert(node_address);
        }

        // List the subschemas for the same value, each with the guard that it adds.
        let mut inner: Vec<_> = node.list("allOf").map(|part| (part, None)).collect();
        let mut is_open = false;
        for keyword in node.reference_keywords() {
            match node.targets(keyword, self.budget)?.as_slice() {
                [target] => inner.push((*target, None)),
                _ => is_open = true,
            }
        }

        inner.extend(node.list("anyOf").map(|branch| (branch, Some(Guard::Holds(branch)))));
        inner.extend(node.list("oneOf").map(|branch| (branch, Some(Guard::Chosen(branch, node_address)))));
        if let Some(condition) = node.child("if") {
            inner.push((condition, Some(Guard::Holds(condition))));
            if let Some(part) = node.child("then") {
                inner.push((part, Some(Guard::Holds(condition))));
            }
            if let Some(part) = node.child("else") {
                inner.push((part, Some(Guard::Fails(condition))));
            }
        }
        inner.extend(node.entries("dependentSchemas").map(|(name, part)| (part, Some(Guard::HasProperty(name)))));

        self.budget.reserve((1 + guards.len() + inner.len()) * EVALUATOR_ENTRY_BYTES)?;
        found.push(Evaluator { node, guards: guards.to_vec(), is_open });
        ancestors.push(node_address);
        for (part, guard) in inner {
            self.add_evaluators(part, &[guards, guard.as_slice()].concat(), ancestors, unguarded, found)?;
        }
        ancestors.pop();
        Ok(())
    }
}

/// Whether they are different branches of one `oneOf`.
fn are_exclusive(left: Guard<'_>, right: Guard<'_>) -> bool {
    let (Guard::Chosen(left, left_choice), Guard::Chosen(right, right_choice)) = (left, right) else { return false };
    left_choice == right_choice && address(left.value) != address(right.value)
}

/// The number of leading items that each have a subschema of their own.
pub(super) fn prefix_length(array: Node<'_>) -> usize {
    let (prefix_keyword, _) = item_keywords(array);
    array.items_of(prefix_keyword).len()
}

fn longest_prefix(evaluators: &[Evaluator<'_>]) -> usize {
    evaluators.iter().map(|evaluator| prefix_length(evaluator.node)).max().unwrap_or_default()
}
