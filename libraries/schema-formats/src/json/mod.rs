//! JSON Schema, from draft 4 to 2020-12. Without `$schema` it is draft 7, as in Confluent's registry.

mod compatibility;
mod containers;
mod dialect;
mod documents;
mod exhaustive;
mod members;
mod node;
mod numbers;
mod patterns;
mod scalars;
#[cfg(test)]
mod tests;
mod unevaluated;
mod validity;

use std::error::Error;
use std::sync::{Arc, OnceLock};

use jsonschema::{Retrieve, Uri, Validator};
use serde_json::Value;

use crate::{Budget, ReferencedText, SchemaError};
pub(crate) use compatibility::compare;
use dialect::Dialect;
use documents::Documents;

pub(crate) struct JsonSchema {
    /// The schema's text without whitespace. Keys keep their order, from which tools take the order of columns.
    pub(crate) text: String,
    pub(crate) normalized: String,
    /// The parsed JSON of the schema itself, and of the other schemas that it refers to.
    documents: Arc<Documents>,
    /// The validator for records, which is built at its first use.
    validator: OnceLock<Result<Validator, SchemaError>>,
}

impl JsonSchema {
    pub(crate) fn parse(text: &str, references: &[ReferencedText], budget: &Budget) -> Result<Self, SchemaError> {
        let root = documents::parse(text, budget)?;
        budget.reserve(memory_for_texts(text))?;
        if !root.is_object() && !root.is_boolean() {
            return Err(SchemaError::new("a JSON Schema must be an object, true or false"));
        }

        let documents = Arc::new(Documents::new(root, text, references, budget)?);
        let normalized = numbers::normalized_text(documents.main_document(), text)?;
        Ok(Self { text: without_whitespace(text), normalized, documents, validator: OnceLock::new() })
    }

    /// The draft that `$schema` names, or else draft 7.
    fn dialect(&self) -> Dialect {
        Dialect::declared_by(self.documents.main_document()).unwrap_or(Dialect::Draft7)
    }

    /// Checks the schema itself: it has to follow the rules of its draft, and its `$ref`s need targets.
    pub(crate) fn validate(&self, budget: &Budget) -> Result<(), SchemaError> {
        validity::check(self.documents.root(Dialect::Draft7), self.dialect(), budget)
    }

    pub(crate) fn check_record(&self, record: &Value) -> Result<(), SchemaError> {
        let validator = match self.validator.get_or_init(|| self.build_validator()) {
            Ok(validator) => validator,
            Err(error) => return Err(error.clone()),
        };
        // `masked` leaves the offending value out of the message.
        validator
            .validate(record)
            .map_err(|error| SchemaError::new(format!("#{}: {}", error.instance_path(), error.masked())))
    }

    fn build_validator(&self) -> Result<Validator, SchemaError> {
        jsonschema::options()
            .with_draft(self.dialect().draft())
            .with_base_uri("registry://subjects/")
            .with_retriever(ReferenceRetriever(self.documents.clone()))
            .build(self.documents.main_document())
            .map_err(SchemaError::new)
    }
}

/// Finds the targets of `$ref` in the schema's references, and nowhere else.
struct ReferenceRetriever(Arc<Documents>);

impl Retrieve for ReferenceRetriever {
    fn retrieve(&self, uri: &Uri<String>) -> Result<Value, Box<dyn Error + Send + Sync>> {
        let target = self.0.resource(uri.as_str()).ok_or("it is not among the schema's references")?;
        Ok(target.clone())
    }
}

/// The bytes for the fields `text` and `normalized`, whose buffers may each grow to twice the length of the source.
fn memory_for_texts(source: &str) -> usize {
    let bytes_per_buffer = 2 * source.len();
    2 * bytes_per_buffer
}

fn without_whitespace(json: &str) -> String {
    let mut in_string = false;
    let mut escaped = false;
    let mut compact_text = String::new();
    for character in json.chars() {
        if character == '"' && !escaped {
            in_string = !in_string;
        }
        escaped = character == '\\' && !escaped;
        if in_string || !character.is_ascii_whitespace() {
            compact_text.push(character);
        }
    }
    compact_text
}
