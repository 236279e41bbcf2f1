//! Avro's rules of schema resolution.
//!
//! `apache-avro` decides on types without parts. The walk through the others is ours, because its check does not follow names to
//! their definitions, ignores aliases of types, and names no path.

use std::collections::{HashSet, VecDeque};

use apache_avro::Schema;
use apache_avro::schema::{EnumSchema, RecordSchema};
use apache_avro::schema_compatibility::SchemaCompatibility;

use super::printer::DEFAULT_KEY;
use super::{AvroSchema, NamedTypes, type_name};
use crate::{Budget, Incompatibility, MAX_INCOMPATIBILITIES, SchemaError, shortened};

pub(crate) fn compare(
    reader: &AvroSchema,
    writer: &AvroSchema,
    budget: &Budget,
) -> Result<Vec<Incompatibility>, SchemaError> {
    let path = type_name(&reader.root);
    let (reader_types, writer_types) = match (reader.types(), writer.types()) {
        (Ok(reader), Ok(writer)) => (reader, writer),
        (Err(error), _) | (_, Err(error)) => return Err(error),
    };
    let mut comparison =
        Comparison { reader_types, writer_types, pending: VecDeque::new(), seen: HashSet::new(), problems: Vec::new() };
    comparison.enqueue(&reader.root, &writer.root, path);
    while comparison.problems.len() < MAX_INCOMPATIBILITIES
        && let Some((reader, writer, path)) = comparison.pending.pop_front()
    {
        budget.spend(1)?;
        comparison.compare(reader, writer, &path);
    }
    Ok(comparison.problems)
}

struct Comparison<'a> {
    reader_types: NamedTypes<'a>,
    writer_types: NamedTypes<'a>,
    /// The reader's type, the writer's type, and their path.
    pending: VecDeque<(&'a Schema, &'a Schema, String)>,
    seen: HashSet<(*const Schema, *const Schema)>,
    problems: Vec<Incompatibility>,
}

impl<'a> Comparison<'a> {
    fn enqueue(&mut self, reader: &'a Schema, writer: &'a Schema, path: String) {
        let (reader, writer) = (self.reader_types.resolve(reader), self.writer_types.resolve(writer));
        if self.seen.insert((reader, writer)) {
            self.pending.push_back((reader, writer, shortened(path)));
        }
    }

    fn report(&mut self, path: &str, reason: String) {
        self.problems.push(Incompatibility::new(path, reason));
    }

    fn compare(&mut self, reader: &'a Schema, writer: &'a Schema, path: &str) {
        match (reader, writer) {
            (_, Schema::Union(union)) => {
                union.variants().iter().for_each(|branch| self.enqueue(reader, branch, path.to_owned()))
            }
            (Schema::Union(union), _) => {
                let branches = union.variants().iter().map(|branch| self.reader_types.resolve(branch));
                // Types in different namespaces may have the same short name.
                match branches
                    .filter(|branch| matches(branch, writer))
                    .min_by_key(|branch| branch.name() != writer.name())
                {
                    Some(branch) => self.enqueue(branch, writer, path.to_owned()),
                    None => {
                        self.report(path, format!("the reader's union lacks the writer's type {}", describe(writer)))
                    }
                }
            }
            _ if !matches(reader, writer) => {
                self.report(
                    path,
                    format!("the writer's type {} cannot be read as {}", describe(writer), describe(reader)),
                );
            }
            (Schema::Array(reader), Schema::Array(writer)) => {
                self.enqueue(&reader.items, &writer.items, format!("{path}[]"))
            }
            (Schema::Map(reader), Schema::Map(writer)) => {
                self.enqueue(&reader.types, &writer.types, format!("{path}{{}}"))
            }
            (Schema::Record(reader), Schema::Record(writer)) => self.compare_fields(reader, writer, path),
            (Schema::Enum(reader), Schema::Enum(writer)) => self.compare_symbols(reader, writer, path),
            _ => {}
        }
    }

    fn compare_fields(&mut self, reader: &'a RecordSchema, writer: &'a RecordSchema, path: &str) {
        let written: std::collections::HashMap<_, _> = writer.fields.iter().map(|field| (&field.name, field)).collect();
        for field in &reader.fields {
            let path = format!("{path}.{}", field.name);
            match std::iter::once(&field.name).chain(&field.aliases).find_map(|name| written.get(name)) {
                Some(written) => self.enqueue(&field.schema, &written.schema, path),
                None if field.custom_attributes.contains_key(DEFAULT_KEY) => {}
                None => {
                    self.report(&path, "the writer lacks this field, and the reader has no default for it".to_owned())
                }
            }
        }
    }

    fn compare_symbols(&mut self, reader: &EnumSchema, writer: &EnumSchema, path: &str) {
        let known: HashSet<_> = reader.symbols.iter().collect();
        let missing: Vec<_> = writer.symbols.iter().filter(|symbol| !known.contains(symbol)).cloned().collect();
        if !missing.is_empty() && reader.default.is_none() {
            self.report(path, format!("the reader's enum has no default, and lacks {}", missing.join(", ")));
        }
    }
}

/// Whether two types match, apart from their parts.
fn matches(reader: &Schema, writer: &Schema) -> bool {
    let has_name = || {
        let (Some(own), Some(written)) = (reader.name(), writer.name()) else { return false };
        let mut aliases = reader.aliases().into_iter().flatten();
        own.name() == written.name() || aliases.any(|alias| alias.fullname(None) == written.fullname(None))
    };
    match (reader, writer) {
        (Schema::Array(_), Schema::Array(_)) | (Schema::Map(_), Schema::Map(_)) => true,
        (Schema::Record(_), Schema::Record(_)) | (Schema::Enum(_), Schema::Enum(_)) => has_name(),
        (Schema::Fixed(own), Schema::Fixed(written)) => has_name() && own.size == written.size,
        (Schema::Record(_), _) | (_, Schema::Record(_)) => false,
        _ => SchemaCompatibility::can_read(writer, reader).is_ok(),
    }
}

fn describe(schema: &Schema) -> String {
    match schema {
        Schema::Fixed(fixed) => format!("{} of {} bytes", type_name(schema), fixed.size),
        Schema::Decimal(decimal) => format!("decimal({}, {})", decimal.precision, decimal.scale),
        _ => type_name(schema),
    }
}
