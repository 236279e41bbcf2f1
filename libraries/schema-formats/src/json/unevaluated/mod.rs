//! Compatibility of `unevaluatedProperties` and `unevaluatedItems`.
//!
//! These keywords apply to the members for which no other keyword has a subschema. This schema allows the property `a`,
//! and allows `b` only together with `a`:
//!
//! ```json
//! {
//!   "allOf": [{"properties": {"a": true}}],
//!   "if": {"required": ["a"]},
//!   "then": {"properties": {"b": true}},
//!   "unevaluatedProperties": false
//! }
//! ```
//!
//! - The *closing* schema is the one with the `unevaluated…` keyword.
//! - Its *evaluators* are the schemas for the same value: itself, and here those in `allOf`, `if` and `then`.
//! - An evaluator *evaluates* the members for which it has a subschema: `then` evaluates `b`.
//! - It does so only if its *guards* hold. `then` has the guard that `if` holds, and `allOf` has none.
//!
//! In each [`Case`] in which the writer allows a member, the member has to satisfy the reader's `unevaluated…`
//! subschema, unless one of the reader's evaluators is sure to evaluate it.

mod walk;

use std::collections::BTreeSet;
use std::rc::Rc;

use super::compatibility::{Checked, Comparison, Constraint, Problems, all_of};
use super::documents::address;
use super::members::{Case, Member, Name, Subschemas, item_keywords};
use super::node::Node;
use crate::SchemaError;

/// The path for a check whose problems are not reported.
const UNREPORTED_PATH: &str = "#";

/// A condition under which a subschema counts.
#[derive(Clone, Copy)]
pub(super) enum Guard<'a> {
    /// The value satisfies this schema.
    Holds(Node<'a>),
    /// The value satisfies this branch of a `oneOf`. `parent_address` identifies the schema that has the `oneOf`.
    Chosen { branch: Node<'a>, parent_address: usize },
    /// The value fails this schema.
    Fails(Node<'a>),
    /// The value has this property, which is a key of `dependentSchemas`.
    HasProperty(&'a str),
}

impl<'a> Guard<'a> {
    fn required_schema(self) -> Option<Node<'a>> {
        match self {
            Self::Holds(schema) | Self::Chosen { branch: schema, .. } => Some(schema),
            Self::Fails(_) | Self::HasProperty(_) => None,
        }
    }
}

/// A schema that applies to the same value as the closing schema. It evaluates members of that value if all its guards hold.
pub(super) struct Evaluator<'a> {
    node: Node<'a>,
    guards: Vec<Guard<'a>>,
    /// Such a reference may evaluate any member.
    has_unknown_reference: bool,
    /// False for the closing schema itself. A nested evaluator with an `unevaluated…` keyword of its own evaluates all members.
    is_nested: bool,
}

impl<'a> Evaluator<'a> {
    /// The ways in which this evaluator may evaluate a member, for which it has these `subschemas`. The cases lack their guards.
    fn cases(&self, member: Member<'a, '_>, subschemas: Subschemas<'a>) -> impl Iterator<Item = Case<'a>> {
        let always_has_subschema = subschemas.is_total();
        let fallback_cases = if always_has_subschema { Vec::new() } else { self.cases_without_subschema(member) };
        subschemas.cases(None).into_iter().chain(fallback_cases)
    }

    /// The ways in which this evaluator may evaluate a member for which it has no subschema: by `contains`, by its own
    /// `unevaluated…` keyword, or through a reference with an unknown target.
    fn cases_without_subschema(&self, member: Member<'a, '_>) -> Vec<Case<'a>> {
        let case_of = |schema| Case::satisfying(vec![schema]);

        let mut cases = Vec::new();
        if matches!(member, Member::Item(_))
            && let Some(contained) = self.node.evaluating_contains()
        {
            cases.push(case_of(contained));
        }
        if self.is_nested
            && let Some(unevaluated) = self.node.child(member.unevaluated_keyword())
        {
            cases.push(case_of(unevaluated));
        }
        if self.has_unknown_reference {
            cases.push(case_of(self.node.anything()));
        }
        cases
    }
}

pub(super) type Evaluators<'a> = Rc<[Evaluator<'a>]>;

pub(super) fn is_closing(schema: Node<'_>) -> bool {
    schema.get("unevaluatedProperties").is_some() || schema.get("unevaluatedItems").is_some()
}

impl<'a> Comparison<'a> {
    /// Checks the reader's `unevaluatedProperties`: for each name that either side declares, and once for all undeclared names.
    pub(super) fn compare_unevaluated_properties(
        &mut self,
        reader: Node<'a>,
        writer: Constraint<'a>,
        path: &str,
    ) -> Checked {
        let Some(reader_schema) = reader.child("unevaluatedProperties") else { return Ok(Problems::new()) };
        let reader_evaluators = self.evaluators(reader)?;
        let writer_evaluators = self.evaluators(writer.closing.unwrap_or(writer.node))?;

        let mut names = BTreeSet::new();
        for evaluator in reader_evaluators.iter().chain(writer_evaluators.iter()) {
            self.add_declared_names(evaluator.node, &mut names)?;
        }

        let declared_names = names.into_iter().map(|text| Name { text: Some(text), ..Name::default() });
        let undeclared_names = Name::default();
        all_of(declared_names.chain([undeclared_names]).map(|name| {
            let path = match name.text {
                Some(text) => format!("{path}/properties/{text}"),
                None => format!("{path}/unevaluatedProperties"),
            };
            self.compare_unevaluated(reader_schema, &reader_evaluators, writer, Member::Property(name), &path)
        }))
    }

    /// Checks the reader's `unevaluatedItems`, index by index.
    pub(super) fn compare_unevaluated_items(
        &mut self,
        reader: Node<'a>,
        writer: Constraint<'a>,
        path: &str,
    ) -> Checked {
        let Some(reader_schema) = reader.child("unevaluatedItems") else { return Ok(Problems::new()) };
        let reader_evaluators = self.evaluators(reader)?;
        let path = format!("{path}/unevaluatedItems");

        // From this index on, both sides treat all items alike. So checking it covers all later items.
        let rest_index = longest_prefix(&reader_evaluators).max(self.writer_prefix_length(writer)?);
        let items = (0..=rest_index).map(Member::Item);
        all_of(items.map(|item| self.compare_unevaluated(reader_schema, &reader_evaluators, writer, item, &path)))
    }

    /// The longest [`prefix_length`] of the writer and of its closing schema's evaluators.
    pub(super) fn writer_prefix_length(&mut self, writer: Constraint<'a>) -> Result<usize, SchemaError> {
        let own_length = prefix_length(writer.node);
        let Some(closing) = writer.closing else { return Ok(own_length) };
        Ok(own_length.max(longest_prefix(&self.evaluators(closing)?)))
    }

    /// The property names that the evaluators of the writer's closing schema declare.
    pub(super) fn names_in_closing_schema(&mut self, writer: Constraint<'a>) -> Result<Vec<&'a str>, SchemaError> {
        let mut names = Vec::new();
        let Some(closing) = writer.closing else { return Ok(names) };
        for evaluator in self.evaluators(closing)?.iter() {
            self.add_declared_names(evaluator.node, &mut names)?;
        }
        Ok(names)
    }

    fn add_declared_names(&mut self, schema: Node<'a>, names: &mut impl Extend<&'a str>) -> Result<(), SchemaError> {
        self.reserve_entries(1 + schema.entries("properties").count())?;
        names.extend(schema.entries("properties").map(|(name, _)| name));
        Ok(())
    }

    /// Checks one member against `reader_schema`, which is the subschema of the reader's `unevaluated…` keyword. A mismatch does not
    /// count in a case in which one of the reader's `evaluators` evaluates the member, because the keyword then does not apply.
    fn compare_unevaluated(
        &mut self,
        reader_schema: Node<'a>,
        evaluators: &[Evaluator<'a>],
        writer: Constraint<'a>,
        member: Member<'a, '_>,
        path: &str,
    ) -> Checked {
        self.each_case(writer, member, |this, case| {
            // The case may assume that the property's name matches a pattern. The reader's evaluators can rely on that, too.
            let member = match member {
                Member::Property(name) => Member::Property(Name { matched_pattern: case.pattern, ..name }),
                Member::Item(_) => member,
            };

            let problems = this.compare_case(reader_schema, case, path)?;
            if problems.is_empty() {
                return Ok(problems);
            }

            // The writer allows values that `reader_schema` refuses, so the member has to be exempt from it.
            for evaluator in evaluators {
                let is_evaluated = this.with_scoped_memory(|this| this.evaluates(evaluator, writer, member, case))?;
                if is_evaluated {
                    return Ok(Problems::new());
                }
            }
            Ok(problems)
        })
    }

    /// Whether this evaluator of the reader is sure to evaluate the member in this case of the writer.
    fn evaluates(
        &mut self,
        evaluator: &Evaluator<'a>,
        writer: Constraint<'a>,
        member: Member<'a, '_>,
        case: &Case<'a>,
    ) -> Result<bool, SchemaError> {
        if !self.evaluates_if_guards_hold(evaluator, member, case)? {
            return Ok(false);
        }
        if evaluator.guards.is_empty() {
            return Ok(true);
        }

        // Each of the evaluator's guards has to follow from what the writer guarantees in this case.
        let writer_constraints = self.guaranteed_in_case(writer, case)?;
        for guard in &evaluator.guards {
            if !self.guard_follows(*guard, &writer_constraints, &case.guards)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// What the whole object or array is known to satisfy in this case: the writer's schema, and those of the case's guards.
    fn guaranteed_in_case(
        &mut self,
        writer: Constraint<'a>,
        case: &Case<'a>,
    ) -> Result<Vec<Constraint<'a>>, SchemaError> {
        let mut writer_constraints = vec![writer];
        for guard in &case.guards {
            if let Some(schema) = guard.required_schema() {
                writer_constraints.extend(self.constraints(schema, writer.closing)?);
            }
        }
        Ok(writer_constraints)
    }

    /// Whether the reader's evaluator evaluates the member, provided that the evaluator's guards hold.
    fn evaluates_if_guards_hold(
        &mut self,
        evaluator: &Evaluator<'a>,
        member: Member<'a, '_>,
        case: &Case<'a>,
    ) -> Result<bool, SchemaError> {
        let node = evaluator.node;
        // A reference with an unknown target has to be the same on both sides, so it evaluates the same members as the writer's.
        if evaluator.has_unknown_reference {
            return Ok(true);
        }
        // A nested `unevaluated…` keyword evaluates all members that are left.
        if evaluator.is_nested && node.get(member.unevaluated_keyword()).is_some() {
            return Ok(true);
        }
        let has_subschema = self.subschemas_for(node, member)?.is_total();
        if has_subschema {
            return Ok(true);
        }

        // `contains` evaluates the items that satisfy it.
        if matches!(member, Member::Item(_))
            && let Some(contains_schema) = node.evaluating_contains()
        {
            let problems = self.compare_case(contains_schema, case, UNREPORTED_PATH)?;
            return Ok(problems.is_empty());
        }
        Ok(false)
    }

    /// Whether the reader's guard holds for all values for which the writer's constraints and guards hold.
    fn guard_follows(
        &mut self,
        reader_guard: Guard<'a>,
        writer_constraints: &[Constraint<'a>],
        writer_guards: &[Guard<'a>],
    ) -> Result<bool, SchemaError> {
        if let Some(schema) = reader_guard.required_schema() {
            return self.follows(schema, writer_constraints);
        }

        // The other kinds of guard follow only from a writer's guard of the same kind.
        self.budget.spend(writer_guards.len())?;
        for writer_guard in writer_guards {
            let follows = match (reader_guard, *writer_guard) {
                (Guard::HasProperty(reader_name), Guard::HasProperty(writer_name)) => reader_name == writer_name,
                // If the reader's condition implies the writer's, a value that fails the writer's also fails the reader's.
                (Guard::Fails(reader_condition), Guard::Fails(writer_condition)) => {
                    self.implies(reader_condition, writer_condition)?
                }
                _ => false,
            };
            if follows {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The ways in which `closing` allows a member, given that the value satisfies `nested_schema`, which is one of its evaluators.
    ///
    /// In the module's example, `b` has two cases: `then` evaluates it and allows any value, or nothing evaluates it and
    /// the subschema `false` applies. `a` has only one, because the schema in `allOf` always evaluates it.
    pub(super) fn cases_within(
        &mut self,
        closing: Node<'a>,
        nested_schema: Node<'a>,
        member: Member<'a, '_>,
    ) -> Result<Vec<Case<'a>>, SchemaError> {
        let evaluators = self.evaluators(closing)?;
        let known_guards = guards_of(nested_schema, &evaluators);

        let mut cases = Vec::new();
        let mut certain_schemas = Vec::new();
        let mut is_always_evaluated = false;
        for evaluator in evaluators.iter() {
            let Evaluator { node, guards, .. } = evaluator;
            self.budget.spend(guard_comparison_steps(guards, known_guards))?;
            // Only one branch of a `oneOf` holds, so evaluators in another branch than `nested_schema` do not count.
            if are_in_different_branches(guards, known_guards) {
                continue;
            }

            let subschemas = self.subschemas_for(*node, member)?;
            // An evaluator without guards counts in every case.
            let always_evaluates = guards.is_empty() && subschemas.is_total();
            if always_evaluates {
                is_always_evaluated = true;
                certain_schemas.extend(&subschemas.certain);
            }

            for case in evaluator.cases(member, subschemas) {
                self.reserve_entries(1 + guards.len())?;
                cases.push(Case { guards: guards.clone(), ..case });
            }
        }

        // Subschemas that apply in every case make the distinction of cases unnecessary.
        if !certain_schemas.is_empty() {
            return Ok(vec![Case::satisfying(certain_schemas)]);
        }

        // In the last case, no evaluator evaluates the member, so the closing schema's keyword applies.
        if !is_always_evaluated {
            let unevaluated_schema = closing.child(member.unevaluated_keyword()).unwrap_or(closing.anything());
            cases.push(Case::satisfying(vec![unevaluated_schema]));
        }
        Ok(cases)
    }
}

/// The work of comparing each guard of one list with each guard of the other.
fn guard_comparison_steps(left_guards: &[Guard<'_>], right_guards: &[Guard<'_>]) -> usize {
    1 + left_guards.len() * right_guards.len()
}

/// The guards that are known to hold where `schema` applies. If the schema occurs several times among the evaluators, any of the
/// occurrences may be meant, so no guard is known.
fn guards_of<'a, 'e>(schema: Node<'a>, evaluators: &'e [Evaluator<'a>]) -> &'e [Guard<'a>] {
    let mut occurrences = evaluators.iter().filter(|evaluator| address(evaluator.node.value) == address(schema.value));
    let Some(first_occurrence) = occurrences.next() else { return &[] };
    let occurs_again = occurrences.next().is_some();
    if occurs_again { &[] } else { &first_occurrence.guards }
}

fn are_in_different_branches(left_guards: &[Guard<'_>], right_guards: &[Guard<'_>]) -> bool {
    left_guards.iter().any(|left| right_guards.iter().any(|right| are_exclusive(*left, *right)))
}

/// Whether the guards choose different branches of one `oneOf`, so that they cannot both hold.
fn are_exclusive(left: Guard<'_>, right: Guard<'_>) -> bool {
    let Guard::Chosen { branch: left_branch, parent_address: left_parent } = left else { return false };
    let Guard::Chosen { branch: right_branch, parent_address: right_parent } = right else { return false };
    left_parent == right_parent && address(left_branch.value) != address(right_branch.value)
}

/// The number of leading items that each have a subschema of their own.
pub(super) fn prefix_length(array: Node<'_>) -> usize {
    let prefix_keyword = item_keywords(array).prefix_keyword;
    array.items_of(prefix_keyword).len()
}

fn longest_prefix(evaluators: &[Evaluator<'_>]) -> usize {
    evaluators.iter().map(|evaluator| prefix_length(evaluator.node)).max().unwrap_or_default()
}
