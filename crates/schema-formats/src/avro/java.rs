//! Schema resolution as Avro's Java library does it.
//!
//! In a union, Java takes the branch with the writer's full name. If there is none, an enum or fixed type is unreadable, while
//! for a record Java *attempts* the union's records by comparing their fields. An attempt computes the defaults of missing fields,
//! so an invalid default makes Java fail even if it would have taken another branch.
//!
//! In this file, `own` is a type of the reader, and `written` one of the writer.

use std::collections::HashMap;

use super::AvroSchema;
use super::aliases::Renamed;
use super::branches::Unions;
use super::compatibility::{ENTRY_BYTES, Rules, unusable_default};
use super::defaults::{Defaults, Purpose};
use super::layout::Layouts;
use super::limits::MAX_RESOLUTION_DEPTH;
use super::types::{Field, Kind, TypeId, Types};
use crate::{Budget, Incompatibility, SchemaError};

pub(super) struct JavaRules<'a> {
    readers: &'a Types,
    writer: Renamed<'a>,
    budget: &'a Budget,
    unions: Unions<'a>,
    layouts: Layouts,
    defaults: Defaults<'a>,
    /// Whether the reader has a default that Java cannot use. Only then do the attempts matter whose branch is not taken.
    has_unusable_default: bool,
    attempts: HashMap<(TypeId, TypeId), Attempt>,
    depth: usize,
    /// Why Java fails before it reads any record.
    pub(super) failure: Option<Incompatibility>,
}

/// The result of trying a reader's record for a writer's.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Attempt {
    Fits,
    FieldDiffers,
    FieldMissing,
}

impl<'a> JavaRules<'a> {
    pub(super) fn new(reader: &'a AvroSchema, writer: &'a AvroSchema, budget: &'a Budget) -> Result<Self, SchemaError> {
        let mut writer = Renamed::new(reader, writer, budget)?;
        let mut defaults = Defaults::new(&reader.types, Purpose::Reading, budget);
        Ok(Self {
            readers: &reader.types,
            failure: writer.failure.take(),
            writer,
            budget,
            unions: Unions::default(),
            layouts: Layouts::default(),
            has_unusable_default: defaults.first_unusable()?.is_some(),
            defaults,
            attempts: HashMap::new(),
            depth: 0,
        })
    }

    fn attempt(&mut self, reader: TypeId, writer: TypeId) -> Result<Attempt, SchemaError> {
        self.budget.spend(1)?;
        if let Some(known) = self.attempts.get(&(reader, writer)) {
            return Ok(*known);
        }

        let record = &self.readers[reader];
        self.budget.spend(record.steps)?;
        self.budget.reserve(ENTRY_BYTES / 2)?;

        // A recursive record fits until its other fields are tried.
        let mut attempt = Attempt::Fits;
        self.attempts.insert((reader, writer), attempt);
        for (name, field) in record.fields() {
            if let Some(written) = self.writer.field(writer, name) {
                let resolves = self.resolves(field.kind, written.kind)?;
                if !resolves && attempt == Attempt::Fits {
                    attempt = Attempt::FieldDiffers;
                }
                continue;
            }
            if field.default.is_none() {
                attempt = Attempt::FieldMissing;
                continue;
            }

            // Defaults after a missing field do not count, and only the first failure is reported.
            if attempt == Attempt::FieldMissing || self.failure.is_some() {
                continue;
            }
            if !self.defaults.is_usable(field)? {
                let written = self.writer.types[writer].label();
                let reason = unusable_default(&self.readers[field.kind]);
                let reason = format!("Java tries this record for the writer's {written} in a union, and {reason}");
                self.failure = Some(Incompatibility::new(&format!("{}.{name}", record.label()), reason));
            }
        }

        self.attempts.insert((reader, writer), attempt);
        Ok(attempt)
    }

    /// Whether the types of two fields fit. For that, Java does not look into arrays, maps and the writer's unions.
    fn resolves(&mut self, reader: TypeId, writer: TypeId) -> Result<bool, SchemaError> {
        self.depth += 1;
        check_depth(self.depth)?;
        let written = &self.writer.types[writer];
        self.budget.spend(written.name.as_ref().map_or(1, |name| name.steps()))?;

        let mut parts = Vec::new();
        let resolves = match (&self.readers[reader].kind, &written.kind) {
            (_, Kind::Union(branches)) => {
                if self.has_unusable_default && !self.needs_no_resolution(reader, writer)? {
                    parts.extend(branches.iter().map(|branch| (reader, *branch)));
                }
                true
            }
            (Kind::Union(_), _) => match self.branch(reader, writer)? {
                Some(branch) => {
                    parts.push((branch, writer));
                    true
                }
                None => false,
            },
            (Kind::Array(own), Kind::Array(written)) | (Kind::Map(own), Kind::Map(written)) => {
                parts.push((*own, *written));
                true
            }
            (Kind::Record(_), Kind::Record(_)) => self.attempt(reader, writer)? != Attempt::FieldMissing,
            _ => self.has_kind_and_name(reader, writer),
        };

        // The parts do not change the result. They are visited only to find a default at which Java fails.
        if self.has_unusable_default {
            for (reader, writer) in parts {
                self.resolves(reader, writer)?;
            }
        }
        self.depth -= 1;
        Ok(resolves)
    }

    fn has_kind_and_name(&self, reader: TypeId, writer: TypeId) -> bool {
        let own = &self.readers[reader];
        if !own.kind.reads(&self.writer.types[writer].kind) {
            return false;
        }
        matches!(own.kind, Kind::Record(_))
            || own.short_name() == self.writer.name(writer).map(|name| name.short.as_str())
    }

    fn first_that_fits<'r>(
        &mut self,
        records: impl Iterator<Item = &'r TypeId>,
        writer: TypeId,
    ) -> Result<Option<TypeId>, SchemaError> {
        for record in records {
            self.budget.spend(1)?;
            if matches!(self.readers[*record].kind, Kind::Record(_)) && self.attempt(*record, writer)? == Attempt::Fits
            {
                return Ok(Some(*record));
            }
        }
        Ok(None)
    }
}

impl<'a> Rules<'a> for JavaRules<'a> {
    const NOTE: &'static str =
        " (as Java resolves unions and aliases; after a change of a namespace, add the old full name as an alias)";

    fn matches(&self, reader: TypeId, writer: TypeId) -> bool {
        // With another scale, Java reads another number.
        let has_same_scale = match (self.readers[reader].decimal(), self.writer.types[writer].decimal()) {
            (Some((_, own_scale)), Some((_, written_scale))) => own_scale == written_scale,
            _ => true,
        };
        self.has_kind_and_name(reader, writer) && has_same_scale
    }

    fn branch(&mut self, union: TypeId, writer: TypeId) -> Result<Option<TypeId>, SchemaError> {
        let readers = self.readers;
        let written = &self.writer.types[writer].kind;
        let branches = self.unions.get(readers, union, self.budget)?;
        let has_kind = |branch: &TypeId| readers[*branch].kind.name() == written.name();

        let Some(name) = self.writer.name(writer) else {
            // A branch of the same kind wins over one to which the writer's kind is promoted.
            if let Some(same) = branches.unnamed.iter().copied().find(has_kind) {
                return Ok(Some(same));
            }
            return Ok(branches.unnamed.iter().copied().find(|branch| readers[*branch].kind.reads(written)));
        };

        let exact = branches.positions.get(name).map(|position| readers[union].branches()[*position]).filter(has_kind);
        if !matches!(written, Kind::Record(_)) {
            return Ok(exact);
        }

        // Java also tries the records before the exact one, and may fail at their defaults.
        if self.has_unusable_default {
            for record in branches.records.iter().take_while(|record| Some(**record) != exact) {
                self.attempt(*record, writer)?;
            }
        }
        if exact.is_some() {
            return Ok(exact);
        }

        // The last fitting record with the same short name wins, or else the first fitting record of any name.
        match self.first_that_fits(branches.namesakes(name, None).iter().rev(), writer)? {
            Some(namesake) => Ok(Some(namesake)),
            None => self.first_that_fits(branches.records.iter(), writer),
        }
    }

    fn source(&self, name: &str, _: &Field, writer: TypeId) -> Option<&'a Field> {
        self.writer.field(writer, name)
    }

    fn needs_no_resolution(&mut self, reader: TypeId, union: TypeId) -> Result<bool, SchemaError> {
        self.layouts.are_equal((reader, union), self.readers, &self.writer, self.budget)
    }

    fn can_use_default(&mut self, field: &'a Field) -> Result<bool, SchemaError> {
        self.defaults.is_usable(field)
    }
}

pub(super) fn check_depth(depth: usize) -> Result<(), SchemaError> {
    if depth > MAX_RESOLUTION_DEPTH {
        return Err(SchemaError::new(format!(
            "the schema is too complex: its types refer to each other through more than {MAX_RESOLUTION_DEPTH} levels"
        )));
    }
    Ok(())
}
