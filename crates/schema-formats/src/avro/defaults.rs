//! Which defaults of fields Avro's Java library can use. Registries accept defaults of the wrong type, and many schemas have them.

use std::collections::HashMap;

use super::compatibility::ENTRY_BYTES;
use super::java::check_depth;
use super::steps_for;
use super::types::{Field, Kind, TypeId, Types};
use crate::exact_json::Json;
use crate::{Budget, SchemaError};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// A reader fills in a missing field. It cuts off fractions, and takes other values for an empty array or map.
    Reading,
    /// The writer's schema is copied to apply aliases, which checks the JSON type of each default.
    Copying,
}

pub(super) struct Defaults<'a> {
    types: &'a Types,
    purpose: Purpose,
    budget: &'a Budget,
    /// Whether each field's default is usable, by the field's address.
    known: HashMap<*const Field, bool>,
}

impl<'a> Defaults<'a> {
    pub(super) fn new(types: &'a Types, purpose: Purpose, budget: &'a Budget) -> Self {
        Self { types, purpose, budget, known: HashMap::new() }
    }

    /// Whether the field has a default that Java can use.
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

    fn field(&mut self, field: &Field, depth: usize) -> Result<bool, SchemaError> {
        self.budget.spend(1)?;
        let Some(default) = &field.default else { return Ok(false) };
        if let (Kind::Float | Kind::Double, Json::String(text)) = (&self.types[field.kind].kind, default) {
            self.budget.spend(steps_for(text.len()))?;
            return Ok(is_java_float(text));
        }

        if let Some(known) = self.known.get(&std::ptr::from_ref(field)) {
            return Ok(*known);
        }

        self.budget.reserve(ENTRY_BYTES / 2)?;
        // The default counts as unusable while it is checked, because one that contains itself would never end.
        self.known.insert(field, false);
        let is_usable = self.value(field.kind, default, depth)?;
        self.known.insert(field, is_usable);
        Ok(is_usable)
    }

    /// Whether Java accepts this JSON as a value of the type.
    fn value(&mut self, id: TypeId, json: &Json<'_>, depth: usize) -> Result<bool, SchemaError> {
        check_depth(depth)?;
        self.budget.spend(match json {
            Json::String(text) | Json::Number(text) => steps_for(text.len()),
            _ => 1,
        })?;

        let types = self.types;
        let is_reading = self.purpose == Purpose::Reading;
        Ok(match (&types[id].kind, json) {
            (Kind::Int, _) if !is_reading => json.integer::<i32>().is_some(),
            (Kind::Long, _) if !is_reading => json.integer::<i64>().is_some(),
            (Kind::Enum { symbols, .. }, Json::String(symbol)) => !is_reading || symbols.position(symbol).is_some(),
            (Kind::Enum { .. }, _) => false,
            (Kind::Array(item), Json::Array(items)) => self.all(*item, items.iter(), depth)?,
            (Kind::Map(item), Json::Object(entries)) => {
                self.all(*item, entries.iter().map(|(_, value)| value), depth)?
            }
            (Kind::Array(item), _) => {
                is_reading && self.all(*item, json.entries().iter().map(|(_, value)| value), depth)?
            }
            (Kind::Map(_), _) => is_reading && json.items().is_empty(),
            (Kind::Record(_), _) if !is_reading && !matches!(json, Json::Object(_)) => false,
            (Kind::Record(fields), _) => {
                self.budget.spend(types[id].steps)?;
                for (name, field) in &fields.entries {
                    let is_usable = match json.get(name) {
                        Some(value) => self.value(field.kind, value, depth + 1)?,
                        None => self.field(field, depth + 1)?,
                    };
                    if !is_usable {
                        return Ok(false);
                    }
                }
                true
            }
            (Kind::Union(branches), _) => {
                for branch in branches {
                    self.budget.spend(1)?;
                    if may_hold(&types[*branch].kind, json) {
                        // A reader tries no second branch.
                        let is_usable = self.value(*branch, json, depth + 1)?;
                        if is_usable || is_reading {
                            return Ok(is_usable);
                        }
                    }
                }
                false
            }
            (kind, _) => may_hold(kind, json),
        })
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

/// Java looks at the type of the JSON value only for these kinds.
fn may_hold(kind: &Kind, json: &Json<'_>) -> bool {
    match kind {
        Kind::Null => matches!(json, Json::Null),
        Kind::Boolean => matches!(json, Json::Bool(_)),
        Kind::Int | Kind::Long | Kind::Float | Kind::Double => matches!(json, Json::Number(_)),
        Kind::Bytes | Kind::String | Kind::Fixed(_) => matches!(json, Json::String(_)),
        Kind::Array(_) | Kind::Map(_) | Kind::Union(_) | Kind::Record(_) | Kind::Enum { .. } => true,
    }
}
