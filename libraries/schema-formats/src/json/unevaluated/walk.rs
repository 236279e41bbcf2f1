//! Collects the evaluators of a schema, with their guards.

use std::collections::HashSet;

use super::{Evaluator, Evaluators, Guard};
use crate::json::compatibility::{Comparison, NODE_STEPS, too_deep};
use crate::json::documents::address;
use crate::json::node::Node;
use crate::limits::MAX_COMPARISON_DEPTH;
use crate::{Budget, SchemaError};

/// Searching the list of enclosing schemas costs one step for this many of them.
const ANCESTORS_PER_STEP: usize = 16;

/// The memory that is reserved for an evaluator, and for each of its guards and subschemas.
const EVALUATOR_ENTRY_BYTES: usize = 4 * size_of::<Guard<'static>>();

#[derive(Default)]
struct EvaluatorWalk<'a> {
    evaluators: Vec<Evaluator<'a>>,
    /// The addresses of the schemas around the current one. Meeting one again is a loop of references.
    ancestors: Vec<usize>,
    /// The addresses of the evaluators without guards. They always count, so meeting one again adds nothing.
    unguarded_addresses: HashSet<usize>,
}

impl EvaluatorWalk<'_> {
    fn can_skip(&self, schema_address: usize) -> bool {
        self.ancestors.contains(&schema_address) || self.unguarded_addresses.contains(&schema_address)
    }

    /// The work of looking at a schema, copying its guards, and searching for it among the ancestors.
    fn visit_steps(&self, guards: &[Guard<'_>]) -> usize {
        NODE_STEPS + guards.len() + self.ancestors.len() / ANCESTORS_PER_STEP
    }
}

/// The subschemas directly below a schema that apply to the same value as it does.
struct NestedSchemas<'a> {
    /// Those that always count: the entries of `allOf`, and the targets of references.
    unguarded: Vec<Node<'a>>,
    guarded: Vec<(Node<'a>, Guard<'a>)>,
    /// Whether a reference is left out, because it has no known target or several possible ones.
    has_unknown_reference: bool,
}

impl<'a> NestedSchemas<'a> {
    fn of(node: Node<'a>, budget: &Budget) -> Result<Self, SchemaError> {
        let mut unguarded: Vec<_> = node.children("allOf").collect();
        let mut has_unknown_reference = false;
        for keyword in node.reference_keywords() {
            match node.targets(keyword, budget)?.as_slice() {
                [target] => unguarded.push(*target),
                _ => has_unknown_reference = true,
            }
        }
        Ok(Self { unguarded, guarded: guarded_subschemas(node), has_unknown_reference })
    }
}

impl<'a> Comparison<'a> {
    /// The evaluators of a schema: first the schema itself, then the nested ones. The result is cached.
    pub(super) fn evaluators(&mut self, schema: Node<'a>) -> Result<Evaluators<'a>, SchemaError> {
        if let Some(evaluators) = self.evaluators.get(&address(schema.value)) {
            return Ok(evaluators.clone());
        }

        let mut walk = EvaluatorWalk::default();
        self.add_evaluators(schema, &[], &mut walk)?;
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
        self.budget.spend(walk.visit_steps(guards))?;
        if walk.ancestors.len() > MAX_COMPARISON_DEPTH {
            return Err(too_deep());
        }
        let node_address = address(node.value);
        if walk.can_skip(node_address) {
            return Ok(());
        }
        if guards.is_empty() {
            walk.unguarded_addresses.insert(node_address);
        }

        let nested = NestedSchemas::of(node, self.budget)?;
        self.budget.reserve(evaluator_bytes(guards, &nested))?;
        walk.evaluators.push(Evaluator {
            node,
            guards: guards.to_vec(),
            has_unknown_reference: nested.has_unknown_reference,
            is_nested: !walk.ancestors.is_empty(),
        });

        walk.ancestors.push(node_address);
        for subschema in nested.unguarded {
            self.add_evaluators(subschema, guards, walk)?;
        }
        for (subschema, own_guard) in nested.guarded {
            let all_guards = [guards, &[own_guard]].concat();
            self.add_evaluators(subschema, &all_guards, walk)?;
        }
        walk.ancestors.pop();
        Ok(())
    }
}

/// The memory for one evaluator, its guards, and the lists of its nested schemas.
fn evaluator_bytes(guards: &[Guard<'_>], nested: &NestedSchemas<'_>) -> usize {
    let entry_count = 1 + guards.len() + nested.unguarded.len() + nested.guarded.len();
    entry_count * EVALUATOR_ENTRY_BYTES
}

/// The subschemas for the same value that count only under a condition, each with that condition.
fn guarded_subschemas(node: Node<'_>) -> Vec<(Node<'_>, Guard<'_>)> {
    let mut guarded = Vec::new();
    for branch in node.children("anyOf") {
        guarded.push((branch, Guard::Holds(branch)));
    }
    for branch in node.children("oneOf") {
        guarded.push((branch, Guard::Chosen { branch, parent_address: address(node.value) }));
    }
    if let Some(condition) = node.child("if") {
        guarded.push((condition, Guard::Holds(condition)));
        if let Some(subschema) = node.child("then") {
            guarded.push((subschema, Guard::Holds(condition)));
        }
        if let Some(subschema) = node.child("else") {
            guarded.push((subschema, Guard::Fails(condition)));
        }
    }
    for (name, subschema) in node.entries("dependentSchemas") {
        guarded.push((subschema, Guard::HasProperty(name)));
    }
    guarded
}
