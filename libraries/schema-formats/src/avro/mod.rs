//! Avro schemas. Where implementations differ, Apache Avro's Java library 1.12 is the reference.

mod aliases;
mod branches;
mod compatibility;
mod decoder;
mod defaults;
mod encoder;
mod java;
mod layout;
mod limits;
mod logical;
mod names;
mod parser;
mod printer;
mod scalars;
mod specification;
#[cfg(test)]
mod tests;
mod types;

use crate::budget::BYTES_PER_HASH_STEP;
use crate::exact_json::{Json, without_comments};
use crate::{Budget, ReferencedText, SchemaError};
pub(crate) use compatibility::compare;
pub(crate) use decoder::FieldOrder;
use names::Definitions;
use printer::Style;
use types::{TypeId, Types};

pub(crate) struct AvroSchema {
    /// The normalized text, in which referenced types are only named.
    pub(crate) text: String,
    /// The schema's text with the definitions of referenced types.
    pub(crate) resolved_text: String,
    types: Types,
    root: TypeId,
    /// The error for the first name that Java refuses. The names of referenced types are not checked.
    invalid_name: Option<SchemaError>,
}

impl AvroSchema {
    pub(crate) fn parse(text: &str, references: &[ReferencedText], budget: &Budget) -> Result<Self, SchemaError> {
        // The memory for parsing is given back, and only that of the finished schema stays reserved.
        let (schema, memory_bytes) = budget.temporarily(|| Self::build(text, references, budget))?;
        budget.reserve(memory_bytes)?;
        Ok(schema)
    }

    fn build(text: &str, references: &[ReferencedText], budget: &Budget) -> Result<(Self, usize), SchemaError> {
        let text = without_comments(text);
        let json = Json::parse_within(&text, budget)?;

        let referenced_texts: Vec<_> =
            references.iter().map(|reference| without_comments(reference.source())).collect();
        let mut referenced_schemas = Vec::new();
        for (reference, text) in references.iter().zip(&referenced_texts) {
            let json = Json::parse_within(text, budget)
                .map_err(|error| with_reason(error, |reason| format!("reference {}: {reason}", reference.name)))?;
            referenced_schemas.push(json);
        }

        let definitions = Definitions::collect(&json, &referenced_schemas, budget)?;
        let parsed = parser::parse(&json, &definitions, budget)?;
        let text = printer::print(&json, &definitions, Style::Stored, budget)?;
        let resolved_text = printer::print(&json, &definitions, Style::Resolved, budget)?;

        let memory_bytes = parsed.kept_bytes + text.len() + resolved_text.len();
        let parser::Parsed { types, root, invalid_name, .. } = parsed;
        Ok((Self { text, resolved_text, types, root, invalid_name }, memory_bytes))
    }

    /// Refuses invalid names in a new schema. Parsing accepts them, because other registries have stored such schemas.
    pub(crate) fn validate(&self) -> Result<(), SchemaError> {
        match &self.invalid_name {
            Some(error) => Err(error.clone()),
            None => Ok(()),
        }
    }
}

/// Rewrites the reason of an invalid schema with `describe`. Errors of the budget stay as they are.
fn with_reason(error: SchemaError, describe: impl FnOnce(&str) -> String) -> SchemaError {
    match error {
        SchemaError::Invalid(reason) => SchemaError::new(describe(&reason)),
        other => other,
    }
}

fn steps_for(bytes: usize) -> usize {
    1 + bytes / BYTES_PER_HASH_STEP
}
