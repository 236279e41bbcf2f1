//! Avro schemas.

mod compatibility;
mod printer;
mod records;

use apache_avro::Schema;
use apache_avro::schema::{Name, ResolvedSchema};

use crate::{Budget, ReferencedText, SchemaError, parse_json, parse_referenced_json};
pub(crate) use compatibility::compare;
use printer::{NO_NAMESPACE, Printer, Style};

pub(crate) struct AvroSchema {
    pub(crate) text: String,
    /// With the definitions of referenced types.
    pub(crate) resolved: String,
    root: Schema,
}

impl AvroSchema {
    pub(crate) fn parse(text: &str, references: &[ReferencedText], budget: &Budget) -> Result<Self, SchemaError> {
        budget.spend(text.len())?;
        let json = parse_json(text)?;
        let referenced = references.iter().map(parse_referenced_json).collect::<Result<Vec<_>, _>>()?;
        let definitions = printer::definitions(&referenced);
        let print = |style| Printer::print(&json, &definitions, style);
        let root = Schema::parse_str(&print(Style::Structure)?).map_err(SchemaError::new)?;
        Ok(Self { text: print(Style::Stored)?, resolved: print(Style::Resolved)?, root })
    }

    fn types(&self) -> Result<NamedTypes<'_>, SchemaError> {
        ResolvedSchema::new(&self.root).map(NamedTypes).map_err(SchemaError::new)
    }
}

/// The records, enums and fixed types of a schema.
struct NamedTypes<'a>(ResolvedSchema<'a>);

impl<'a> NamedTypes<'a> {
    /// Replaces a name by its definition.
    fn resolve(&self, schema: &'a Schema) -> &'a Schema {
        match schema {
            Schema::Ref { name } => self.0.get_names().get(name).copied().unwrap_or(schema),
            _ => schema,
        }
    }
}

fn full_name(name: &Name) -> String {
    if name.namespace() == Some(NO_NAMESPACE) { name.name().to_owned() } else { name.fullname(None) }
}

/// The name of a type in messages, and of a union's branch in Avro's JSON encoding.
fn type_name(schema: &Schema) -> String {
    match (schema.name(), schema) {
        (Some(name), _) => full_name(name),
        (_, Schema::Decimal(_)) => "bytes".to_owned(),
        _ => format!("{:?}", apache_avro::schema::SchemaKind::from(schema)).to_lowercase(),
    }
}
