//! The attributes of `lockgate_schema`.

use lockgate_client::registry::{RegisteredSchema, SchemaDefinition};
use lockgate_schema_formats::{CompatibilityLevel, SchemaReference};
use lockgate_tfplugin::{Attribute, Field, Number, Schema, Type, model};

/// Versions begin at 1, so the registry refuses this one, with a message for the user.
const INVALID_VERSION: i32 = 0;

model! {
    pub(crate) struct SchemaModel {
        subject: Field<String>,
        r#type: Field<String>,
        schema: Field<String>,
        references: Field<Vec<Field<ReferenceModel>>>,
        compatibility: Field<String>,
        deletion_protection: Field<bool>,
        schema_id: Field<Number>,
        version: Field<Number>,
    }
}

model! {
    pub(crate) struct ReferenceModel {
        name: Field<String>,
        subject: Field<String>,
        version: Field<Number>,
    }
}

pub(super) fn schema() -> Schema {
    Schema::new(
        "A subject of the cluster's schema registry. A changed schema becomes a new version, and earlier versions stay. The \
         plan fails if the change is incompatible. A subject that exists already is taken over. The plan warns if the schema is \
         not the subject's latest version.",
        vec![
            Attribute::required(
                "subject",
                Type::String,
                "Name of the subject, such as `orders-value`. A change replaces the subject.",
            )
            .replaces_on_change(),
            Attribute::optional("type", Type::String, "`AVRO`, `JSON` or `PROTOBUF`. Default `AVRO`.").default("AVRO"),
            Attribute::required(
                "schema",
                Type::String,
                "The schema's text, for example from `file()` or `jsonencode()`. Differences in whitespace, comments, \
                 key order or the spelling of a number in JSON are ignored.",
            ),
            Attribute::optional_list(
                "references",
                reference_attributes(Attribute::required),
                "Schemas that this one references.",
            ),
            Attribute::optional(
                "compatibility",
                Type::String,
                "`BACKWARD`, `FORWARD` or `FULL`, each also with `_TRANSITIVE`, or `NONE`. Default: the registry's level, or \
                 the level that the subject had when it was taken over, which Terraform then leaves alone.",
            ),
            Attribute::optional(
                "deletion_protection",
                Type::Bool,
                "Refuses every plan and apply that would delete the subject. To delete it, first apply with `false`. The deletion is \
                 soft: consumers still get the schemas by their ids. Default `true`.",
            )
            .default(true),
            Attribute::computed("schema_id", Type::Number, "The schema id, as written in records."),
            Attribute::computed(
                "version",
                Type::Number,
                "The version with this schema. Others may have registered later ones.",
            ),
        ],
    )
}

/// The attributes of a reference. `attribute` is `Attribute::required` for the resource, and `Attribute::computed` for the data source.
pub(crate) fn reference_attributes(attribute: fn(&'static str, Type, &'static str) -> Attribute) -> Vec<Attribute> {
    vec![
        attribute(
            "name",
            Type::String,
            "Avro: the full name of the type. JSON Schema: the URL in `$ref`. Protobuf: the imported file.",
        ),
        attribute("subject", Type::String, "The subject that has the schema."),
        attribute("version", Type::Number, "Its version."),
    ]
}

pub(crate) fn reference_models(references: Vec<SchemaReference>) -> Vec<Field<ReferenceModel>> {
    let mut models = Vec::new();
    for SchemaReference { name, subject, version } in references {
        let model = ReferenceModel { name: name.into(), subject: subject.into(), version: version.into() };
        models.push(Field::Known(model));
    }
    models
}

/// Converts a version attribute. Returns `None` if it is null or unknown, and a version that the registry refuses if it is a
/// fraction or out of range.
pub(crate) fn version_number(version: &Field<Number>) -> Option<i32> {
    match version.known()?.as_i64() {
        Some(number) => Some(i32::try_from(number).unwrap_or(INVALID_VERSION)),
        None => Some(INVALID_VERSION),
    }
}

impl SchemaModel {
    /// The schema as the registry takes it. `None` while a part of it is unknown.
    pub(super) fn definition(&self) -> Option<SchemaDefinition> {
        let mut references = Vec::new();
        if !self.references.is_null() {
            for model in self.references.known()? {
                let ReferenceModel { name, subject, version } = model.known()?;
                references.push(SchemaReference {
                    name: name.known()?.clone(),
                    subject: subject.known()?.clone(),
                    version: version_number(version)?,
                });
            }
        }

        Some(SchemaDefinition {
            schema_type: self.r#type.as_str()?.parse().ok()?,
            schema: self.schema.known()?.clone(),
            references,
        })
    }

    /// `None` if the attribute is null or unknown.
    pub(super) fn own_level(&self) -> Option<CompatibilityLevel> {
        self.compatibility.as_str()?.parse().ok()
    }

    /// Updates the state from a version in the registry. The configured text stays as long as the schema's id is the same.
    pub(super) fn refreshed(self, stored_schema: RegisteredSchema) -> Self {
        let state = Self { version: stored_schema.version.into(), ..self };
        if state.schema_id == stored_schema.id.into() {
            return state;
        }

        let SchemaDefinition { schema_type, schema, references } = stored_schema.definition;
        let references = if references.is_empty() { Field::Null } else { reference_models(references).into() };
        Self {
            r#type: schema_type.name().into(),
            schema: schema.into(),
            references,
            schema_id: stored_schema.id.into(),
            ..state
        }
    }
}
