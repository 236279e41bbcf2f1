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
    /// The value satisfies this schema.
    Holds(Node<'a>),
    /// The value satisfies this branch of a `oneOf`. The number is the address of the schema that has the `oneOf`.
    Chosen(Node<'a>, usize),
    /// The value fails this schema.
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

/// The state of the walk that collects the evaluators of a schema.
#[derive(Default)]
struct EvaluatorWalk<'a> {
    evaluators: Vec<Evaluator<'a>>,
    /// The addresses of the schemas around the current one. Meeting one again is a loop of references.
    ancestors: Vec<usize>,
    /// The addresses of the evaluators without guards. They always count, so meeting one again adds nothing.
    unguarded_addresses: HashSet<usize>,
}

pub(super) fn is_closing(schema: Node<'_>) -> bool {
    schema.get("unevaluatedProperties").or(schema.get("unevaluatedItems")).is_some()
}

impl<'a> Comparison<'a> {
    pub(super) fn unevaluated_properties(&mut self, reader: Node<'a>, writer: Constraint<'a>, path: &str) -> Checked {
        let Some(reader_schema) = reader.child("unevaluatedProperties") else { return Ok(Problems::new()) };
        let reader_evaluators = self.evaluators(reader)?;
        let writer_evaluators = self.evaluators(writer.closing.unwrap_or(writer.node))?;

        let mut names = BTreeSet::new();
        for evaluator in reader_evaluators.iter().chain(writer_evaluators.iter()) {
            self.hold(1 + evaluator.node.entries("properties").count())?;
            names.extend(evaluator.node.entries("properties").map(|(name, _)| name));
        }

        // `None` stands for all other names.
        all_of(names.into_iter().map(Some).chain([None]).map(|text| {
            let path = match text {
                Some(name) => format!("{path}/properties/{name}"),
                None => format!("{path}/unevaluatedProperties"),
            };
            self.unevaluated(
                reader_schema,
                &reader_evaluators,
                writer,
                Member::Property(Name { text, ..Name::default() }),
                &path,
            )
        }))
    }

    pub(super) fn unevaluated_items(&mut self, reader: Node<'a>, writer: Constraint<'a>, path: &str) -> Checked {
        let Some(reader_schema) = reader.child("unevaluatedItems") else { return Ok(Problems::new()) };
        let reader_evaluators = self.evaluators(reader)?;
        let path = format!("{path}/unevaluatedItems");
        let rest_index = longest_prefix(&reader_evaluators).max(self.written_prefix(writer)?);
        all_of(
            (0..=rest_index)
                .map(|index| self.unevaluated(reader_schema, &reader_evaluators, writer, Member::Item(index), &path)),
        )
    }

    /// The index from which the writer treats all items alike.
    pub(super) fn written_prefix(&mut self, writer: Constraint<'a>) -> Result<usize, SchemaError> {
        let own_length = prefix_length(writer.node);
        let Some(closing) = writer.closing else { return Ok(own_length) };
        Ok(own_length.max(longest_prefix(&self.evaluators(closing)?)))
    }

    /// The property names that the evaluators of the writer's closing schema declare.
    pub(super) fn names_around(&mut self, writer: Constraint<'a>) -> Result<Vec<&'a str>, SchemaError> {
        let mut names = Vec::new();
        let Some(closing) = writer.closing else { return Ok(names) };
        for evaluator in self.evaluators(closing)?.iter() {
            self.hold(1 + evaluator.node.entries("properties").count())?;
            names.extend(evaluator.node.entries("properties").map(|(name, _)| name));
        }
        Ok(names)
    }

    /// In each case in which the writer allows the member, the reader has to evaluate it, or its value has to satisfy `reader_schema`.
    fn unevaluated(
        &mut self,
        reader_schema: Node<'a>,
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
            let problems = this.case(reader_schema, case, path)?;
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
        // A reference with an unknown target has to be the same on both sides, so it evaluates the same members as the writer's.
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
        let mut writer_constraints = vec![writer];
        for guard in &case.guards {
            if let Guard::Holds(schema) | Guard::Chosen(schema, _) = guard {
                writer_constraints.extend(self.constraints(*schema, writer.closing)?);
            }
        }
        for guard in &evaluator.guards {
            if !self.guard_follows(*guard, &writer_constraints, &case.guards)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether the reader's guard holds for all values for which the writer's constraints and guards hold.
    fn guard_follows(
        &mut self,
        reader_guard: Guard<'a>,
        writer_constraints: &[Constraint<'a>],
        writer_guards: &[Guard<'a>],
    ) -> Result<bool, SchemaError> {
        if let Guard::Holds(schema) | Guard::Chosen(schema, _) = reader_guard {
            return self.follows(schema, writer_constraints);
        }

        self.budget.spend(writer_guards.len())?;
        for guard in writer_guards {
            match (reader_guard, *guard) {
                (Guard::HasProperty(name), Guard::HasProperty(writer_name)) if name == writer_name => return Ok(true),
                (Guard::Fails(condition), Guard::Fails(writer_condition))
                    if self.implies(condition, writer_condition)? =>
                {
                    return Ok(true);
                }
                _ => {}
            }
        }
        Ok(false)
    }

    /// The ways in which `closing` allows a member, given that the value satisfies `nested_schema`, which is one of its evaluators.
    pub(super) fn cases_within(
        &mut self,
        closing: Node<'a>,
        nested_schema: Node<'a>,
        member: Member<'a, '_>,
    ) -> Result<Vec<Case<'a>>, SchemaError> {
        let evaluators = self.evaluators(closing)?;
        let mut occurrences =
            evaluators.iter().filter(|evaluator| address(evaluator.node.value) == address(nested_schema.value));
        // The guards of `nested_schema` are known to hold only if it occurs once.
        let known_guards = match (occurrences.next(), occurrences.next()) {
            (Some(occurrence), None) => occurrence.guards.as_slice(),
            _ => &[],
        };

        let mut cases = Vec::new();
        let mut certain_schemas = Vec::new();
        let mut is_always_evaluated = false;
        for (index, evaluator) in evaluators.iter().enumerate() {
            let Evaluator { node, guards, .. } = evaluator;
            self.budget.spend(1 + guards.len() * known_guards.len())?;
            if guards.iter().any(|guard| known_guards.iter().any(|other| are_exclusive(*guard, *other))) {
                continue;
            }

            let applying = self.applying(*node, member)?;
            // An evaluator without guards counts in every case.
            if guards.is_empty() {
                certain_schemas.extend(&applying.certain);
                is_always_evaluated |= applying.is_total();
            }

            let is_nested = index > 0;
            let other_cases = if applying.is_total() { Vec::new() } else { evaluator.other_cases(member, is_nested) };
            let fallback_schema = None;
            for case in applying.cases(fallback_schema).into_iter().chain(other_cases) {
                self.hold(1 + guards.len())?;
                cases.push(Case { guards: guards.clone(), ..case });
            }
        }

        if !is_always_evaluated {
            let unevaluated_schema = closing.child(member.unevaluated_keyword()).unwrap_or(closing.anything());
            cases.push(Case { schemas: vec![unevaluated_schema], ..Case::default() });
        }

        // Subschemas that apply in every case make the distinction of cases unnecessary.
        Ok(if certain_schemas.is_empty() { cases } else { vec![Case { schemas: certain_schemas, ..Case::default() }] })
    }

    /// The evaluators of a schema: first the schema itself, then the nested ones.
    fn evaluators(&mut self, schema: Node<'a>) -> Result<Evaluators<'a>, SchemaError> {
        if let Some(evaluators) = self.evaluators.get(&address(schema.value)) {
            return Ok(evaluators.clone());
        }

        let mut walk = EvaluatorWalk::default();
        let no_guards = &[];
        self.add_evaluators(schema, no_guards, &mut walk)?;
        let evaluators = Evaluators::from(walk.evaluators);
        self.evaluators.insert(address(schema.value), evaluators.clone());
        Ok(evaluators)
    }

    /// Adds `node` as an evaluator with these guards, and then the evaluators that are nested in it.
    fn add_evaluators(
        &mut self,
        node: Node<'a>,
        guards: &[Guard<'a>],
        walk: &mut EvaluatorWalk<'a>,
    ) -> Result<(), SchemaError> {
        self.budget.spend(NODE_STEPS + guards.len() + walk.ancestors.len() / ANCESTORS_PER_STEP)?;
        if walk.ancestors.len() > MAX_COMPARISON_DEPTH {
            return Err(too_deep());
        }
        let node_address = address(node.value);
        if walk.ancestors.contains(&node_address) || walk.unguarded_addresses.contains(&node_address) {
            return Ok(());
        }
        if guards.is_empty() {
            walk.unguarded_addresses.insert(node_address);
        }

        let mut unguarded_parts: Vec<_> = node.list("allOf").collect();
        let mut is_open = false;
        for keyword in node.reference_keywords() {
            match node.targets(keyword, self.budget)?.as_slice() {
                [target] => unguarded_parts.push(*target),
                _ => is_open = true,
            }
        }
        let guarded_parts = guarded_parts(node);

        let entry_count = 1 + guards.len() + unguarded_parts.len() + guarded_parts.len();
        self.budget.reserve(entry_count * EVALUATOR_ENTRY_BYTES)?;
        walk.evaluators.push(Evaluator { node, guards: guards.to_vec(), is_open });

        walk.ancestors.push(node_address);
        for part in unguarded_parts {
            self.add_evaluators(part, guards, walk)?;
        }
        for (part, guard) in guarded_parts {
            self.add_evaluators(part, &[guards, &[guard]].concat(), walk)?;
        }
        walk.ancestors.pop();
        Ok(())
    }
}

/// The subschemas for the same value that count only under a condition, each with that condition.
fn guarded_parts(node: Node<'_>) -> Vec<(Node<'_>, Guard<'_>)> {
    let mut parts = Vec::new();
    parts.extend(node.list("anyOf").map(|branch| (branch, Guard::Holds(branch))));
    parts.extend(node.list("oneOf").map(|branch| (branch, Guard::Chosen(branch, address(node.value)))));
    if let Some(condition) = node.child("if") {
        parts.push((condition, Guard::Holds(condition)));
        if let Some(part) = node.child("then") {
            parts.push((part, Guard::Holds(condition)));
        }
        if let Some(part) = node.child("else") {
            parts.push((part, Guard::Fails(condition)));
        }
    }
    parts.extend(node.entries("dependentSchemas").map(|(name, part)| (part, Guard::HasProperty(name))));
    parts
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
