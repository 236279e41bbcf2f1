//! Compares `not`, and `if` with its `then` and `else`.

use super::{Checked, Comparison, Constraint, Problems, all_of, problem};
use crate::json::node::Node;
use crate::{SchemaError, shortened};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Consequence {
    Then,
    Else,
}

impl Consequence {
    fn keyword(self) -> &'static str {
        match self {
            Self::Then => "then",
            Self::Else => "else",
        }
    }
}

impl<'a> Comparison<'a> {
    /// The writer's `not` has to exclude every value that the reader's `not` excludes.
    pub(super) fn compare_negation(&mut self, reader: Node<'a>, writer: Node<'a>, path: &str) -> Checked {
        let Some(reader_negation) = reader.child("not") else { return Ok(Problems::new()) };
        if let Some(writer_negation) = writer.child("not")
            && self.implies(reader_negation, writer_negation)?
        {
            return Ok(Problems::new());
        }
        problem(&format!("{path}/not"), "the reader excludes more than the writer")
    }

    pub(super) fn compare_then_and_else(&mut self, reader: Node<'a>, writer: Constraint<'a>, path: &str) -> Checked {
        let consequences = [Consequence::Then, Consequence::Else];
        all_of(consequences.into_iter().map(|consequence| self.compare_consequence(reader, writer, consequence, path)))
    }

    /// Whether the writer's `then` (or `else`) applies to every value to which the reader's does.
    ///
    /// For example, the reader's `if` is `minimum: 10`, and the writer's is `minimum: 5`. That is true for `then`. It is false for
    /// `else`: for 7, only the reader's `else` applies.
    fn writer_consequence_applies(
        &mut self,
        reader_condition: Node<'a>,
        writer: Node<'a>,
        consequence: Consequence,
    ) -> Result<bool, SchemaError> {
        let Some(writer_condition) = writer.child("if") else { return Ok(false) };
        match consequence {
            Consequence::Then => self.implies(reader_condition, writer_condition),
            // `else` applies if the condition fails, so the implication is reversed.
            Consequence::Else => self.implies(writer_condition, reader_condition),
        }
    }

    /// Compares `then` or `else`. The writer's subschema can be relied on only if it applies whenever the reader's does.
    fn compare_consequence(
        &mut self,
        reader: Node<'a>,
        writer: Constraint<'a>,
        consequence: Consequence,
        path: &str,
    ) -> Checked {
        let keyword = consequence.keyword();
        let Some(reader_condition) = reader.child("if") else { return Ok(Problems::new()) };
        let Some(reader_consequence) = reader.child(keyword) else { return Ok(Problems::new()) };

        let writer_applies_too = self.writer_consequence_applies(reader_condition, writer.node, consequence)?;
        let writer_consequence = match writer.node.child(keyword) {
            Some(subschema) if writer_applies_too => subschema,
            _ => reader.anything(),
        };

        // The premises are what is known about a value of the writer to which the reader's subschema applies.
        let mut premises = self.constraints(writer_consequence, writer.closing)?;
        premises.push(writer);
        if consequence == Consequence::Then {
            premises.extend(self.own_constraints(reader_condition)?);
        }

        let problems =
            self.compare_with_constraints(reader_consequence, &premises, &shortened(format!("{path}/{keyword}")))?;
        if problems.is_empty() || writer_applies_too {
            Ok(problems)
        } else {
            problem(&format!("{path}/if"), "the writer does not have this condition")
        }
    }
}
