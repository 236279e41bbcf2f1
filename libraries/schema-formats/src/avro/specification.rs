//! Schema resolution as Avro's specification describes it.

use std::collections::{HashMap, HashSet};

use super::AvroSchema;
use super::branches::{Branches, Unions};
use super::compatibility::{ENTRY_BYTES, Rules};
use super::types::{Field, Name, TypeId, Types};
use crate::{Budget, SchemaError};

pub(super) struct SpecificationRules<'a> {
    reader_types: &'a Types,
    writer_types: &'a Types,
    budget: &'a Budget,
    unions: Unions<'a>,
    reader_types_by_alias: HashMap<&'a Name, HashSet<TypeId>>,
}

impl<'a> SpecificationRules<'a> {
    pub(super) fn new(reader: &'a AvroSchema, writer: &'a AvroSchema, budget: &'a Budget) -> Result<Self, SchemaError> {
        let mut reader_types_by_alias = HashMap::<_, HashSet<_>>::new();
        budget.spend(reader.types.len())?;
        for (id, reader_type) in reader.types.iter().enumerate() {
            for alias in &reader_type.aliases {
                budget.spend(2 * alias.steps())?;
                budget.reserve(2 * ENTRY_BYTES)?;
                reader_types_by_alias.entry(alias).or_default().insert(id);
            }
        }
        Ok(Self {
            reader_types: &reader.types,
            writer_types: &writer.types,
            budget,
            unions: Unions::default(),
            reader_types_by_alias,
        })
    }

    /// The first branch that has the short name of the writer's type, in any namespace, and matches that type.
    fn first_namesake(
        &self,
        branches: &Branches<'a>,
        writer: TypeId,
        name: &'a Name,
    ) -> Result<Option<TypeId>, SchemaError> {
        let namesakes = branches.namesakes(name, self.writer_types[writer].fixed_size());
        let match_index = namesakes.iter().position(|branch| self.matches(*branch, writer));

        // Each namesake that was passed over has cost a comparison of the name.
        let mismatch_count = match_index.unwrap_or(namesakes.len());
        self.budget.spend(mismatch_count * name.steps())?;
        Ok(match_index.map(|index| namesakes[index]))
    }
}

impl<'a> Rules<'a> for SpecificationRules<'a> {
    const FINDING_SUFFIX: &'static str = "";

    fn matches(&self, reader: TypeId, writer: TypeId) -> bool {
        let reader_type = &self.reader_types[reader];
        let writer_type = &self.writer_types[writer];
        if !reader_type.kind.reads(&writer_type.kind) {
            return false;
        }
        if let Some(reader_decimal) = reader_type.decimal()
            && let Some(writer_decimal) = writer_type.decimal()
            && reader_decimal != writer_decimal
        {
            return false;
        }
        // The specification compares only the underlying types, so that microseconds would be read as milliseconds.
        if let Some(reader_temporal) = reader_type.temporal()
            && let Some(writer_temporal) = writer_type.temporal()
            && reader_temporal != writer_temporal
        {
            return false;
        }
        if reader_type.short_name() == writer_type.short_name() {
            return true;
        }

        // The names differ, so the reader's type needs the writer's name as an alias.
        let Some(name) = &writer_type.name else { return false };
        self.reader_types_by_alias.get(name).is_some_and(|types| types.contains(&reader))
    }

    fn branch(&mut self, union: TypeId, writer: TypeId) -> Result<Option<TypeId>, SchemaError> {
        let branches = self.unions.get(self.reader_types, union, self.budget)?;
        let matches = |branch: &TypeId| self.matches(*branch, writer);
        let Some(name) = &self.writer_types[writer].name else {
            return Ok(branches.unnamed.iter().copied().find(matches));
        };

        // The full name comes first, because types in different namespaces may have the same short name.
        let branch_ids = self.reader_types[union].branches();
        if let Some(branch) = branches.position_by_name.get(name).map(|position| branch_ids[*position]).filter(matches)
        {
            return Ok(Some(branch));
        }

        // Otherwise the candidates are the first namesake and all types that have the name as an alias. Among those that are
        // matching branches of this union, the earliest wins.
        let namesake = self.first_namesake(&branches, writer, name)?;
        let types_with_alias = self.reader_types_by_alias.get(name).into_iter().flatten();
        let mut earliest_position: Option<usize> = None;
        for candidate in types_with_alias.chain(&namesake) {
            let Some(candidate_name) = &self.reader_types[*candidate].name else { continue };
            self.budget.spend(candidate_name.steps() + name.steps())?;
            if let Some(&position) = branches.position_by_name.get(candidate_name)
                && matches(candidate)
                && earliest_position.is_none_or(|earliest| position < earliest)
            {
                earliest_position = Some(position);
            }
        }
        Ok(earliest_position.map(|position| branch_ids[position]))
    }

    fn writer_field(&self, name: &str, field: &Field, writer: TypeId) -> Option<&'a Field> {
        let mut names = std::iter::once(name).chain(field.aliases.iter().map(String::as_str));
        names.find_map(|name| self.writer_types[writer].field(name))
    }

    fn needs_no_resolution(&mut self, _: TypeId, _: TypeId) -> Result<bool, SchemaError> {
        Ok(false)
    }

    /// Accepts every default, because libraries accept more than the specification. The walk with Java's rules checks defaults.
    fn can_use_default(&mut self, _: &'a Field) -> Result<bool, SchemaError> {
        Ok(true)
    }
}
