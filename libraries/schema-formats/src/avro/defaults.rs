//! Which defaults of fields Avro's Java library can use. Registries accept defaults of the wrong type, and many schemas have them.

use std::collections::HashMap;

use super::compatibility::ENTRY_BYTES;
use super::java::check_depth;
use super::steps_for;
use super::types::{Field, Kind, TypeId, Types};
use crate::exact_json::Json;
use crate::{Budget, SchemaError};

/// What Java needs a default for. It accepts different values for each purpose.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// A reader fills in a missing field. It is lenient: it cuts off fractions, and treats a scalar as an empty array or map.
    Reading,
    /// The writer's schema is copied to apply aliases, which checks the JSON type of each default.
    Copying,
}

pub(super) struct Defaults<'a> {
    types: &'a Types,
    purpose: Purpose,
    budget: &'a Budget,
    /// The cached results: whether each field's default is usable, by the field's address.
    is_usable_by_field: HashMap<*const Field, bool>,
}

impl<'a> Defaults<'a> {
    pub(super) fn new(types: &'a Types, purpose: Purpose, budget: &'a Budget) -> Self {
        Self { types, purpose, budget, is_usable_by_field: HashMap::new() }
    }

    pub(super) fn is_usable(&mut self, field: &Field) -> Result<bool, SchemaError> {
        self.field(field, 0)
    }

    /// The first field whose default cannot be used, as `Record.field`.
    pub(super) fn first_unusable(&mut self) -> Result<Option<String>, SchemaError> {
        for record in self.types {
            for (name, field) in record.fields() {
                if field.default.is_some() && !self.is_usable(field)? {
                    return Ok(Some(format!("{}.{name}", record.label())));
                }
            }
        }
        Ok(None)
    }

    /// Like [`Self::is_usable`], inside `depth` enclosing values. Caches the result.
    fn field(&mut self, field: &Field, depth: usize) -> Result<bool, SchemaError> {
        self.budget.spend(1)?;
        let Some(default) = &field.default else { return Ok(false) };

        // Java converts a string to a float or double if the string is the field's whole default.
        if let (Kind::Float | Kind::Double, Json::String(text)) = (&self.types[field.type_id].kind, default) {
            self.budget.spend(steps_for(text.len()))?;
            return Ok(is_java_float(text));
        }

        if let Some(is_usable) = self.is_usable_by_field.get(&std::ptr::from_ref(field)) {
            return Ok(*is_usable);
        }

        self.budget.reserve(ENTRY_BYTES / 2)?;
        // The default counts as unusable while it is checked, because one that contains itself would never end.
        self.is_usable_by_field.insert(field, false);
        let is_usable = self.value(field.type_id, default, depth)?;
        self.is_usable_by_field.insert(field, is_usable);
        Ok(is_usable)
    }

    fn value(&mut self, id: TypeId, json: &Json<'_>, depth: usize) -> Result<bool, SchemaError> {
        check_depth(depth)?;
        self.budget.spend(match json {
            Json::String(text) | Json::Number(text) => steps_for(text.len()),
            _ => 1,
        })?;

        use Purpose::{Copying, Reading};
        let types = self.types;
        let entry_values = json.entries().iter().map(|(_, value)| value);
        match (&types[id].kind, json, self.purpose) {
            (Kind::Int, _, Copying) => Ok(json.integer::<i32>().is_some()),
            (Kind::Long, _, Copying) => Ok(json.integer::<i64>().is_some()),

            (Kind::Enum { .. }, Json::String(_), Copying) => Ok(true),
            (Kind::Enum { symbols, .. }, Json::String(symbol), Reading) => Ok(symbols.position(symbol).is_some()),
            (Kind::Enum { .. }, _, _) => Ok(false),

            (Kind::Array(item), Json::Array(items), _) => self.all(*item, items.iter(), depth),
            // A reader takes the values of an object as the items. A scalar has none.
            (Kind::Array(item), _, Reading) => self.all(*item, entry_values, depth),
            (Kind::Array(_), _, Copying) => Ok(false),

            (Kind::Map(item), Json::Object(_), _) => self.all(*item, entry_values, depth),
            // A reader takes a scalar or an empty array as an empty map.
            (Kind::Map(_), _, Reading) => Ok(json.items().is_empty()),
            (Kind::Map(_), _, Copying) => Ok(false),

            (Kind::Record(_), Json::Object(_), _) | (Kind::Record(_), _, Reading) => self.record(id, json, depth),
            (Kind::Record(_), _, Copying) => Ok(false),

            (Kind::Union(branches), _, _) => self.union(branches, json, depth),
            (kind, _, _) => Ok(may_hold(kind, json)),
        }
    }

    /// Whether each field of the record has an accepted value in `json`, or is left out and has a usable default.
    fn record(&mut self, id: TypeId, json: &Json<'_>, depth: usize) -> Result<bool, SchemaError> {
        let record = &self.types[id];
        self.budget.spend(record.lookup_steps)?;
        for (name, field) in record.fields() {
            let is_usable = match json.get(name) {
                Some(value) => self.value(field.type_id, value, depth + 1)?,
                None => self.field(field, depth + 1)?,
            };
            if !is_usable {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn union(&mut self, branches: &[TypeId], json: &Json<'_>, depth: usize) -> Result<bool, SchemaError> {
        for branch in branches {
            self.budget.spend(1)?;
            if !may_hold(&self.types[*branch].kind, json) {
                continue;
            }
            if self.value(*branch, json, depth + 1)? {
                return Ok(true);
            }
            // A reader tries no second branch.
            if self.purpose == Purpose::Reading {
                return Ok(false);
            }
        }
        Ok(false)
    }

    fn all<'j>(
        &mut self,
        id: TypeId,
        values: impl Iterator<Item = &'j Json<'j>>,
        depth: usize,
    ) -> Result<bool, SchemaError> {
        for value in values {
            if !self.value(id, value, depth + 1)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Whether Java parses the text as a floating-point number, which may have a suffix as in `1.5f`.
fn is_java_float(text: &str) -> bool {
    let is_special = matches!(text.trim_start_matches(['-', '+']), "NaN" | "Infinity");
    is_special || text.trim().trim_end_matches(['f', 'F', 'd', 'D']).parse().is_ok_and(f64::is_finite)
}

/// Whether the JSON value has the right type for this kind. Java checks that only for primitive and fixed types, so all others pass.
fn may_hold(kind: &Kind, json: &Json<'_>) -> bool {
    match kind {
        Kind::Null => matches!(json, Json::Null),
        Kind::Boolean => matches!(json, Json::Bool(_)),
        Kind::Int | Kind::Long | Kind::Float | Kind::Double => matches!(json, Json::Number(_)),
        Kind::Bytes | Kind::String | Kind::Fixed(_) => matches!(json, Json::String(_)),
        Kind::Array(_) | Kind::Map(_) | Kind::Union(_) | Kind::Record(_) | Kind::Enum { .. } => true,
    }
}
