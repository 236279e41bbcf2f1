//! JSON Schema, from draft 4 to 2020-12. Without `$schema` it is draft 7, as in Confluent's registry.

mod compatibility;
mod containers;
mod documents;
mod scalars;

use std::error::Error;
use std::sync::{Arc, OnceLock};

use jsonschema::{Draft, Retrieve, Uri, Validator};
use serde_json::Value;

use crate::{ReferencedText, SchemaError, parse_json};
pub(crate) use compatibility::compare;
use documents::Documents;

pub(crate) struct JsonSchema {
    /// Without whitespace. Keys keep their order, from which tools take the order of columns.
    pub(crate) text: String,
    pub(crate) normalized: String,
    documents: Arc<Documents>,
    validator: OnceLock<Result<Validator, SchemaError>>,
}

impl JsonSchema {
    pub(crate) fn parse(text: &str, references: &[ReferencedText]) -> Result<Self, SchemaError> {
        let root = parse_json(text)?;
        if !root.is_object() && !root.is_boolean() {
            return Err(SchemaError::new("a JSON Schema must be an object, true or false"));
        }
        let normalized = root.to_string();
        let documents = Arc::new(Documents::new(root, references)?);
        Ok(Self { text: without_whitespace(text), normalized, documents, validator: OnceLock::new() })
    }

    fn draft(&self) -> Draft {
        let declared = self.documents.root().value["$schema"].as_str().unwrap_or_default();
        let drafts = [
            ("draft-04", Draft::Draft4),
            ("draft-06", Draft::Draft6),
            ("2019-09", Draft::Draft201909),
            ("2020-12", Draft::Draft202012),
        ];
        drafts.into_iter().find(|(name, _)| declared.contains(name)).map_or(Draft::Draft7, |(_, draft)| draft)
    }

    pub(crate) fn validate(&self) -> Result<(), SchemaError> {
        let root = self.documents.root().value;
        let checked = match self.draft() {
            Draft::Draft4 => jsonschema::draft4::meta::validate(root),
            Draft::Draft6 => jsonschema::draft6::meta::validate(root),
            Draft::Draft201909 => jsonschema::draft201909::meta::validate(root),
            Draft::Draft202012 => jsonschema::draft202012::meta::validate(root),
            _ => jsonschema::draft7::meta::validate(root),
        };
        checked.map_err(|error| SchemaError::new(format!("#{}: {error}", error.instance_path())))?;
        self.documents.check_references()
    }

    pub(crate) fn check_record(&self, record: &Value) -> Result<(), SchemaError> {
        let validator = self.validator.get_or_init(|| {
            let options = jsonschema::options().with_draft(self.draft()).with_base_uri("registry://subjects/");
            let options = options.with_retriever(ReferenceRetriever(self.documents.clone()));
            options.build(self.documents.root().value).map_err(SchemaError::new)
        });
        let checked = validator.as_ref().map_err(Clone::clone)?.validate(record);
        checked.map_err(|error| SchemaError::new(format!("#{}: {}", error.instance_path(), error.masked())))
    }
}

/// Finds the targets of `$ref` in the schema's references, and nowhere else.
struct ReferenceRetriever(Arc<Documents>);

impl Retrieve for ReferenceRetriever {
    fn retrieve(&self, uri: &Uri<String>) -> Result<Value, Box<dyn Error + Send + Sync>> {
        Ok(self.0.resource(uri.as_str()).ok_or("it is not among the schema's references")?.value.clone())
    }
}

fn without_whitespace(json: &str) -> String {
    let (mut in_string, mut escaped) = (false, false);
    let is_kept = |character: &char| {
        in_string ^= *character == '"' && !escaped;
        escaped = *character == '\\' && !escaped;
        in_string || !character.is_ascii_whitespace()
    };
    json.chars().filter(is_kept).collect()
}
