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

use crate::exact_json::{Json, without_comments};
use crate::{Budget, ReferencedText, SchemaError};
pub(crate) use compatibility::compare;
pub(crate) use decoder::FieldOrder;
use names::Definitions;
use printer::Style;
use types::{TypeId, Types};

pub(crate) struct AvroSchema {
    pub(crate) text: String,
    /// The schema's text with the definitions of referenced types.
    pub(crate) resolved: String,
    types: Types,
    root: TypeId,
    /// The first name that Java refuses, apart from those of referenced types.
    invalid_name: Option<SchemaError>,
}

impl AvroSchema {
    pub(crate) fn parse(text: &str, references: &[ReferencedText], budget: &Budget) -> Result<Self, SchemaError> {
        let schema = budget.temporarily(|| {
            let text = without_comments(text);
            let json = Json::parse_within(&text, budget)?;
            let texts = references.iter().map(|reference| reference.text.trim_start_matches('\u{feff}'));
            let texts: Vec<_> = texts.map(without_comments).collect();
            let referenced = references.iter().zip(&texts).map(|(reference, text)| {
                Json::parse_within(text, budget)
                    .map_err(|error| described(error, |reason| format!("reference {}: {reason}", reference.name)))
            });
            let referenced = referenced.collect::<Result<Vec<_>, _>>()?;
            let definitions = Definitions::collect(&json, &referenced, budget)?;
            let parsed = parser::parse(&json, &definitions, budget)?;
            let print = |style| printer::print(&json, &definitions, style, budget);
            let text = print(Style::Stored)?;
            let resolved = print(Style::Resolved)?;
            let bytes = parsed.bytes + text.len() + resolved.len();
            let parser::Parsed { types, root, invalid_name, .. } = parsed;
            Ok((Self { text, resolved, types, root, invalid_name }, bytes))
        });
        schema.and_then(|(schema, bytes)| budget.reserve(bytes).map(|()| schema))
    }

    /// Other registries have stored schemas with any names, so only new ones are checked.
    pub(crate) fn validate(&self) -> Result<(), SchemaError> {
        self.invalid_name.clone().map_or(Ok(()), Err)
    }
}

/// Says more about an invalid schema, and leaves errors of the budget as they are.
fn described(error: SchemaError, describe: impl FnOnce(&str) -> String) -> SchemaError {
    match error {
        SchemaError::Invalid(reason) => SchemaError::new(describe(&reason)),
        other => other,
    }
}

/// The steps for hashing or comparing a text.
fn steps_for(bytes: usize) -> usize {
    1 + bytes / 32
}
