//! Schema resolution as Avro's Java library does it.
//!
//! In a union, Java takes the branch with the writer's full name. If there is none, an enum or fixed type is unreadable, while
//! for a record Java *attempts* the union's records by comparing their fields. An attempt computes the defaults of missing fields,
//! so an invalid default makes Java fail even if it would have taken another branch.
//!
//! For example, the writer has the record `old.Order`, and the reader the union `[new.Refund, new.Order]`. No full name matches.
//! Java takes `new.Order`, which has the same short name, if its fields fit. Otherwise it takes `new.Refund`, if those fit.
//!
//! Three functions call each other in a circle:
//! - `branch` chooses a branch of a union, for which it attempts records.
//! - `attempt` compares two records, field by field.
//! - `resolves` compares the types of two fields, which may be unions or records again.
//!
//! They are as lenient as Java's choice. The full check of the chosen branch is left to the caller of [`Rules`].

use std::collections::HashMap;

use super::AvroSchema;
use super::aliases::Renamed;
use super::branches::{Branches, Unions};
use super::compatibility::{ENTRY_BYTES, Rules, unusable_default};
use super::defaults::{Defaults, Purpose};
use super::layout::{Layouts, TypePair};
use super::limits::MAX_RESOLUTION_DEPTH;
use super::types::{Field, Kind, Name, TypeId, Types};
use crate::{Budget, Incompatibility, SchemaError};

pub(super) struct JavaRules<'a> {
    reader_types: &'a Types,
    writer: Renamed<'a>,
    budget: &'a Budget,
    unions: Unions<'a>,
    layouts: Layouts,
    defaults: Defaults<'a>,
    /// Whether the reader has a default that Java cannot use. If so, all of Java's attempts are repeated here, even those that do not
    /// affect the choice of a branch, because each may run into that default.
    has_unusable_default: bool,
    /// The cached results of [`Self::attempt`].
    attempts: HashMap<TypePair, Attempt>,
    resolution_depth: usize,
    /// The first reason for which Java throws an exception while it resolves the schemas, before it reads any record.
    pub(super) failure: Option<Incompatibility>,
}

/// The result of trying a reader's record for a writer's.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Attempt {
    Fits,
    /// Both records have a field whose types do not fit.
    FieldDiffers,
    /// The writer lacks a field for which the reader has no default. This takes precedence over `FieldDiffers`.
    FieldMissing,
}

impl<'a> JavaRules<'a> {
    pub(super) fn new(reader: &'a AvroSchema, writer: &'a AvroSchema, budget: &'a Budget) -> Result<Self, SchemaError> {
        let mut writer = Renamed::new(reader, writer, budget)?;
        let mut defaults = Defaults::new(&reader.types, Purpose::Reading, budget);
        Ok(Self {
            reader_types: &reader.types,
            failure: writer.failure.take(),
            writer,
            budget,
            unions: Unions::default(),
            layouts: Layouts::default(),
            has_unusable_default: defaults.first_unusable()?.is_some(),
            defaults,
            attempts: HashMap::new(),
            resolution_depth: 0,
        })
    }

    /// Compares the fields of two records. Sets `failure` if that needs a default that Java cannot use.
    fn attempt(&mut self, reader: TypeId, writer: TypeId) -> Result<Attempt, SchemaError> {
        self.budget.spend(1)?;
        if let Some(cached_attempt) = self.attempts.get(&TypePair { reader, writer }) {
            return Ok(*cached_attempt);
        }

        let record = &self.reader_types[reader];
        self.budget.spend(record.lookup_steps)?;
        self.budget.reserve(ENTRY_BYTES / 2)?;

        // `Fits` is cached first, so that the recursion ends at a field that refers to this record.
        let mut attempt = Attempt::Fits;
        self.attempts.insert(TypePair { reader, writer }, attempt);
        for (name, field) in record.fields() {
            match self.writer.field(writer, name) {
                Some(writer_field) => {
                    let resolves = self.resolves(field.type_id, writer_field.type_id)?;
                    if !resolves && attempt == Attempt::Fits {
                        attempt = Attempt::FieldDiffers;
                    }
                }
                None if field.default.is_none() => attempt = Attempt::FieldMissing,
                // Java computes no defaults after a missing field.
                None if attempt == Attempt::FieldMissing => {}
                None => self.note_unusable_default(reader, name, field, writer)?,
            }
        }

        self.attempts.insert(TypePair { reader, writer }, attempt);
        Ok(attempt)
    }

    /// Sets `failure` if Java cannot use the default of this field of the reader's record. An earlier failure is kept.
    fn note_unusable_default(
        &mut self,
        reader: TypeId,
        name: &str,
        field: &Field,
        writer: TypeId,
    ) -> Result<(), SchemaError> {
        if self.failure.is_some() || self.defaults.is_usable(field)? {
            return Ok(());
        }

        let writer_label = self.writer.types[writer].label();
        let problem = unusable_default(&self.reader_types[field.type_id]);
        let reason = format!("Java tries this record for the writer's {writer_label} in a union, and {problem}");
        let path = format!("{}.{name}", self.reader_types[reader].label());
        self.failure = Some(Incompatibility::new(&path, reason));
        Ok(())
    }

    /// Whether the types of two fields fit, for an attempt. The items of arrays and maps do not affect the result, and a writer's
    /// union always fits. Nested records are attempted too, which may set `failure`.
    fn resolves(&mut self, reader: TypeId, writer: TypeId) -> Result<bool, SchemaError> {
        self.resolution_depth += 1;
        check_depth(self.resolution_depth)?;
        let writer_type = &self.writer.types[writer];
        self.budget.spend(writer_type.name.as_ref().map_or(1, |name| name.steps()))?;

        let resolves = match (&self.reader_types[reader].kind, &writer_type.kind) {
            (_, Kind::Union(branches)) => {
                if self.has_unusable_default && !self.needs_no_resolution(reader, writer)? {
                    for branch in branches {
                        self.probe_defaults(reader, *branch)?;
                    }
                }
                true
            }
            (Kind::Union(_), _) => match self.branch(reader, writer)? {
                Some(branch) => {
                    self.probe_defaults(branch, writer)?;
                    true
                }
                None => false,
            },
            (Kind::Array(reader_item), Kind::Array(writer_item)) | (Kind::Map(reader_item), Kind::Map(writer_item)) => {
                self.probe_defaults(*reader_item, *writer_item)?;
                true
            }
            // Nested records fit even if the types of their fields differ.
            (Kind::Record(_), Kind::Record(_)) => self.attempt(reader, writer)? != Attempt::FieldMissing,
            _ => self.has_kind_and_name(reader, writer),
        };

        self.resolution_depth -= 1;
        Ok(resolves)
    }

    /// Visits two nested types that do not affect the choice of a branch. Sets `failure` if Java meets an unusable default there.
    fn probe_defaults(&mut self, reader: TypeId, writer: TypeId) -> Result<(), SchemaError> {
        if self.has_unusable_default {
            self.resolves(reader, writer)?;
        }
        Ok(())
    }

    /// Whether the reader's kind reads the writer's, and their short names are equal. Java ignores the names of records here.
    fn has_kind_and_name(&self, reader: TypeId, writer: TypeId) -> bool {
        let reader_type = &self.reader_types[reader];
        if !reader_type.kind.reads(&self.writer.types[writer].kind) {
            return false;
        }
        if matches!(reader_type.kind, Kind::Record(_)) {
            return true;
        }

        // Two types without a name, such as `int` and `long`, count as having the same one.
        let writer_short_name = self.writer.name(writer).map(|name| name.short.as_str());
        reader_type.short_name() == writer_short_name
    }

    /// Attempts the reader's records in order, and returns the first that fits the writer's record.
    fn first_that_fits<'r>(
        &mut self,
        records: impl Iterator<Item = &'r TypeId>,
        writer: TypeId,
    ) -> Result<Option<TypeId>, SchemaError> {
        for record in records {
            self.budget.spend(1)?;
            if !matches!(self.reader_types[*record].kind, Kind::Record(_)) {
                continue;
            }
            let attempt = self.attempt(*record, writer)?;
            if attempt == Attempt::Fits {
                return Ok(Some(*record));
            }
        }
        Ok(None)
    }

    /// Chooses the branch for a writer's type without a name. A branch of the same kind wins over one that needs a promotion.
    fn unnamed_branch(&self, branches: &Branches<'a>, writer_kind: &Kind) -> Option<TypeId> {
        for &branch in &branches.unnamed {
            if self.reader_types[branch].kind.name() == writer_kind.name() {
                return Some(branch);
            }
        }
        branches.unnamed.iter().copied().find(|branch| self.reader_types[*branch].kind.reads(writer_kind))
    }

    /// Chooses the branch for a writer's record. `full_name_match` is the reader's record with the same full `name`, if there is one.
    fn record_branch(
        &mut self,
        branches: &Branches<'a>,
        writer: TypeId,
        name: &'a Name,
        full_name_match: Option<TypeId>,
    ) -> Result<Option<TypeId>, SchemaError> {
        // Java first attempts all records that precede the match. These attempts matter only because they may set `failure`.
        if self.has_unusable_default {
            for &record in &branches.records {
                if Some(record) == full_name_match {
                    break;
                }
                self.attempt(record, writer)?;
            }
        }
        if full_name_match.is_some() {
            return Ok(full_name_match);
        }

        // The last fitting record with the same short name wins, or else the first fitting record of any name.
        let namesakes = branches.namesakes(name, self.writer.types[writer].fixed_size());
        match self.first_that_fits(namesakes.iter().rev(), writer)? {
            Some(namesake) => Ok(Some(namesake)),
            None => self.first_that_fits(branches.records.iter(), writer),
        }
    }
}

impl<'a> Rules<'a> for JavaRules<'a> {
    const FINDING_SUFFIX: &'static str =
        " (as Java resolves unions and aliases; after a change of a namespace, add the old full name as an alias)";

    fn matches(&self, reader: TypeId, writer: TypeId) -> bool {
        // Java would read a decimal with another scale as a different number, so that counts as a mismatch.
        let has_same_scale = match (self.reader_types[reader].decimal(), self.writer.types[writer].decimal()) {
            (Some(reader_decimal), Some(writer_decimal)) => reader_decimal.scale == writer_decimal.scale,
            _ => true,
        };
        self.has_kind_and_name(reader, writer) && has_same_scale
    }

    fn branch(&mut self, union: TypeId, writer: TypeId) -> Result<Option<TypeId>, SchemaError> {
        let reader_types = self.reader_types;
        let writer_kind = &self.writer.types[writer].kind;
        let branches = self.unions.get(reader_types, union, self.budget)?;
        let Some(name) = self.writer.name(writer) else {
            return Ok(self.unnamed_branch(&branches, writer_kind));
        };

        let position_of_name = branches.position_by_name.get(name);
        let branch_with_name = position_of_name.map(|position| reader_types[union].branches()[*position]);
        let full_name_match = branch_with_name.filter(|branch| reader_types[*branch].kind.name() == writer_kind.name());
        if matches!(writer_kind, Kind::Record(_)) {
            self.record_branch(&branches, writer, name, full_name_match)
        } else {
            Ok(full_name_match)
        }
    }

    /// The writer's field for the reader's field `name`. The reader's aliases have been applied to the writer already.
    fn writer_field(&self, name: &str, _: &Field, writer: TypeId) -> Option<&'a Field> {
        self.writer.field(writer, name)
    }

    /// Whether the two types differ at most in namespaces, so that Java pairs their branches by position.
    fn needs_no_resolution(&mut self, reader: TypeId, union: TypeId) -> Result<bool, SchemaError> {
        self.layouts.are_equal(TypePair { reader, writer: union }, self.reader_types, &self.writer, self.budget)
    }

    fn can_use_default(&mut self, field: &'a Field) -> Result<bool, SchemaError> {
        self.defaults.is_usable(field)
    }
}

pub(super) fn check_depth(resolution_depth: usize) -> Result<(), SchemaError> {
    if resolution_depth > MAX_RESOLUTION_DEPTH {
        return Err(SchemaError::new(format!(
            "the schema is too complex: its types refer to each other through more than {MAX_RESOLUTION_DEPTH} levels"
        )));
    }
    Ok(())
}
