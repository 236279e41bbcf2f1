//! Splits a schema into the constraints that all have to hold.

use std::collections::HashSet;

use super::Comparison;
use crate::json::documents::address;
use crate::json::node::Node;
use crate::json::scalars::{self, Types};
use crate::json::unevaluated;
use crate::{Budget, SchemaError};

pub(in crate::json) const NODE_STEPS: usize = 15;

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum ConstraintKind {
    /// The schema's own keywords, for values of these types.
    Keywords(Types),
    /// As in Confluent's registry, branches of `oneOf` are assumed not to overlap.
    Choice { keyword: &'static str },
}

#[derive(Clone, Copy)]
pub(in crate::json) struct Constraint<'a> {
    pub(in crate::json) node: Node<'a>,
    pub(super) kind: ConstraintKind,
    /// The nearest [closing](crate::json::unevaluated) schema for the same value. It is `node` itself
    /// or includes it, for example by `allOf`, and may forbid properties and items that `node` alone would allow.
    pub(in crate::json) closing: Option<Node<'a>>,
}

impl<'a> Constraint<'a> {
    fn of_keywords(node: Node<'a>, closing: Option<Node<'a>>) -> Self {
        Self { node, kind: ConstraintKind::Keywords(Types::of_schema(node)), closing }
    }

    /// A constraint for the schema's `anyOf`, and one for its `oneOf`, if it has them.
    fn of_choices(node: Node<'a>, closing: Option<Node<'a>>) -> impl Iterator<Item = Self> {
        ["anyOf", "oneOf"]
            .into_iter()
            .filter(move |keyword| node.keyword(keyword).is_array())
            .map(move |keyword| Self { node, kind: ConstraintKind::Choice { keyword }, closing })
    }
}

impl<'a> Comparison<'a> {
    pub(super) fn own_constraints(&mut self, node: Node<'a>) -> Result<Vec<Constraint<'a>>, SchemaError> {
        self.constraints(node, None)
    }

    /// Lists the constraints of a schema, including those of its `allOf` and of its references.
    /// `outer_closing` is the [`Constraint::closing`] of the schema around it.
    pub(in crate::json) fn constraints(
        &mut self,
        schema: Node<'a>,
        outer_closing: Option<Node<'a>>,
    ) -> Result<Vec<Constraint<'a>>, SchemaError> {
        let mut constraints = Vec::new();
        let mut pending = vec![(schema, outer_closing)];
        let mut seen = HashSet::new();
        while let Some((node, inherited_closing)) = pending.pop() {
            charge_subschema_visit(self.budget, node)?;
            let is_new = seen.insert(address(node.value));
            if !is_new {
                continue;
            }
            let part_count = node.items_of("allOf").len();
            self.reserve_entries(1 + part_count)?;

            let closing = if unevaluated::is_closing(node) { Some(node) } else { inherited_closing };
            pending.extend(node.children("allOf").map(|part| (part, closing)));

            // A reference with exactly one target is followed. Any other is *open*, and is compared like a keyword.
            let mut has_open_reference = false;
            for keyword in node.reference_keywords() {
                match node.targets(keyword, self.budget)?.as_slice() {
                    [target] => pending.push((*target, closing)),
                    _ => has_open_reference = true,
                }
            }

            if scalars::has_assertions(node) || has_open_reference {
                constraints.push(Constraint::of_keywords(node, closing));
            }
            constraints.extend(Constraint::of_choices(node, closing));
        }

        // A schema without constraints allows every value.
        if constraints.is_empty() {
            let kind = ConstraintKind::Keywords(Types::ALL);
            constraints.push(Constraint { node: schema.anything(), kind, closing: outer_closing });
        }
        Ok(constraints)
    }
}

fn charge_subschema_visit(budget: &Budget, schema: Node<'_>) -> Result<(), SchemaError> {
    budget.spend(NODE_STEPS + schema.type_steps())
}
