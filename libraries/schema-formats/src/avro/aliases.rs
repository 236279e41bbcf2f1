//! Aliases as Avro's Java library applies them: it renames the writer's types and fields before it resolves the schema. So an alias
//! wins over a name, and the aliases of fields count only for a record with the same full name.

use std::collections::{HashMap, HashSet};

use super::AvroSchema;
use super::compatibility::ENTRY_BYTES;
use super::defaults::{Defaults, Purpose};
use super::types::{Field, Name, TypeId, Types};
use crate::exact_json::Json;
use crate::{Budget, Incompatibility, SchemaError};

/// A view of the writer's schema in which types and fields are renamed by the reader's aliases.
pub(super) struct Renamed<'a> {
    pub(super) types: &'a Types,
    new_type_names: HashMap<&'a Name, &'a Name>,
    /// The fields of the writer's records, by their new names. A record is here only if the reader has aliases for its fields.
    fields: HashMap<TypeId, HashMap<&'a str, &'a Field>>,
    /// The first reason for which Java would fail to apply the aliases.
    pub(super) failure: Option<Incompatibility>,
}

#[derive(Default)]
struct ReaderAliases<'a> {
    type_name_by_alias: HashMap<&'a Name, &'a Name>,
    field_aliases_by_record: HashMap<&'a Name, HashMap<&'a str, &'a str>>,
}

impl<'a> ReaderAliases<'a> {
    fn collect(reader: &'a AvroSchema, budget: &Budget) -> Result<Self, SchemaError> {
        let mut aliases = Self::default();
        for reader_type in &reader.types {
            let Some(name) = &reader_type.name else { continue };
            let alias_steps: usize = reader_type.aliases.iter().map(Name::steps).sum();
            budget.spend(reader_type.lookup_steps + alias_steps)?;
            aliases.type_name_by_alias.extend(reader_type.aliases.iter().map(|alias| (alias, name)));

            let mut field_aliases = HashMap::new();
            for (field_name, field) in reader_type.fields() {
                for alias in &field.aliases {
                    field_aliases.insert(alias.as_str(), field_name.as_str());
                }
            }
            budget.reserve((reader_type.aliases.len() + field_aliases.len()) * ENTRY_BYTES)?;
            if !field_aliases.is_empty() {
                aliases.field_aliases_by_record.insert(name, field_aliases);
            }
        }
        Ok(aliases)
    }

    fn is_empty(&self) -> bool {
        self.type_name_by_alias.is_empty() && self.field_aliases_by_record.is_empty()
    }
}

impl<'a> Renamed<'a> {
    /// If Java would fail to apply the aliases, the result has a `failure`.
    pub(super) fn new(reader: &'a AvroSchema, writer: &'a AvroSchema, budget: &'a Budget) -> Result<Self, SchemaError> {
        let mut renamed =
            Self { types: &writer.types, new_type_names: HashMap::new(), fields: HashMap::new(), failure: None };

        let reader_aliases = ReaderAliases::collect(reader, budget)?;
        if reader_aliases.is_empty() || differ_only_in_annotations(reader, writer, budget)? {
            return Ok(renamed);
        }

        renamed.new_type_names = reader_aliases.type_name_by_alias;
        for (id, writer_type) in writer.types.iter().enumerate() {
            budget.spend(writer_type.lookup_steps)?;
            if let Some(new_name) = renamed.name(id)
                && let Some(field_aliases) = reader_aliases.field_aliases_by_record.get(new_name)
            {
                renamed.rename_fields(id, field_aliases, budget)?;
            }
            renamed.check_union(id, budget)?;
        }
        renamed.check_defaults(budget)?;
        Ok(renamed)
    }

    /// Sets `failure` if a default of the writer has the wrong type. Java renames by copying the writer's schema, and
    /// checks each default while it copies.
    fn check_defaults(&mut self, budget: &'a Budget) -> Result<(), SchemaError> {
        let field_with_bad_default = Defaults::new(self.types, Purpose::Copying, budget).first_unusable()?;
        if let Some(path) = field_with_bad_default
            && self.failure.is_none()
        {
            let reason = "the writer's default has the wrong type, so Java cannot apply aliases to its schema; remove the \
                          reader's aliases";
            self.failure = Some(Incompatibility::new(&path, reason));
        }
        Ok(())
    }

    /// Stores the fields of the writer's record under their new names. Sets `failure` if two fields get the same name.
    fn rename_fields(
        &mut self,
        id: TypeId,
        aliases: &HashMap<&str, &'a str>,
        budget: &Budget,
    ) -> Result<(), SchemaError> {
        let record = &self.types[id];
        budget.reserve((record.fields().len() + 1) * ENTRY_BYTES)?;

        let fields = self.fields.entry(id).or_default();
        for (old_name, field) in record.fields() {
            let name = aliases.get(old_name.as_str()).copied().unwrap_or(old_name);
            budget.spend(super::steps_for(name.len()))?;
            let is_duplicate = fields.insert(name, field).is_some();
            if is_duplicate && self.failure.is_none() {
                let reason = "two fields of the writer get this name by the reader's aliases; remove an alias";
                self.failure = Some(Incompatibility::new(&format!("{}.{name}", record.label()), reason));
            }
        }
        Ok(())
    }

    /// Sets `failure` if the writer's type is a union in which two branches get the same name.
    fn check_union(&mut self, id: TypeId, budget: &Budget) -> Result<(), SchemaError> {
        let mut seen = HashSet::new();
        for branch in self.types[id].branches() {
            let Some(name) = self.name(*branch) else { continue };
            let old_name_steps = self.types[*branch].name.as_ref().map_or(0, Name::steps);
            budget.spend(name.steps() + old_name_steps)?;

            let is_duplicate = !seen.insert(name);
            if is_duplicate && self.failure.is_none() {
                let reason =
                    "two branches of the writer's union get this name by the reader's aliases; remove an alias";
                self.failure = Some(Incompatibility::new(&name.to_string(), reason));
            }
        }
        Ok(())
    }

    /// The new name of the writer's type. `None` for an unnamed type.
    pub(super) fn name(&self, id: TypeId) -> Option<&'a Name> {
        let old_name = self.types[id].name.as_ref()?;
        Some(self.new_type_names.get(old_name).copied().unwrap_or(old_name))
    }

    /// Finds a field of the writer's record by its new name.
    pub(super) fn field(&self, record: TypeId, name: &str) -> Option<&'a Field> {
        match self.fields.get(&record) {
            Some(fields) => fields.get(name).copied(),
            None => self.types[record].field(name),
        }
    }
}

/// Whether the schemas are equal apart from docs and aliases. Java applies no aliases in that case.
fn differ_only_in_annotations(reader: &AvroSchema, writer: &AvroSchema, budget: &Budget) -> Result<bool, SchemaError> {
    if reader.types.len() != writer.types.len() {
        return Ok(false);
    }

    budget.temporarily(|| {
        let reader_json = Json::parse_within(&reader.resolved_text, budget);
        let writer_json = Json::parse_within(&writer.resolved_text, budget);
        match (reader_json, writer_json) {
            (Ok(reader_json), Ok(writer_json)) => Ok(is_equal(&reader_json, &writer_json)),
            // With its references, a schema may have more levels than the parser of JSON allows.
            (Err(SchemaError::Invalid(_)), _) | (_, Err(SchemaError::Invalid(_))) => Ok(false),
            (Err(error), _) | (_, Err(error)) => Err(error),
        }
    })
}

/// Compares the JSON of two types or fields, and ignores their docs and aliases.
fn is_equal(left: &Json<'_>, right: &Json<'_>) -> bool {
    match (left, right) {
        (Json::Array(left), Json::Array(right)) => {
            left.len() == right.len() && left.iter().zip(right).all(|(left, right)| is_equal(left, right))
        }
        (Json::Object(_), Json::Object(_)) => are_objects_equal(left, right),
        _ => left == right,
    }
}

fn are_objects_equal(left: &Json<'_>, right: &Json<'_>) -> bool {
    let left_keys = entries(left).map(|(key, _)| key);
    let right_keys = entries(right).map(|(key, _)| key);
    if !left_keys.eq(right_keys) {
        return false;
    }

    entries(left).zip(entries(right)).all(|((key, left_value), (_, right_value))| match key {
        // These keys hold nested types or fields, which may have docs and aliases of their own.
        "type" | "fields" | "items" | "values" => is_equal(left_value, right_value),
        _ => left_value == right_value,
    })
}

fn entries<'j>(object: &'j Json<'j>) -> impl Iterator<Item = (&'j str, &'j Json<'j>)> {
    let entries = object.entries().iter().map(|(key, value)| (key.as_ref(), value));
    entries.filter(|(key, _)| !matches!(*key, "doc" | "aliases"))
}
