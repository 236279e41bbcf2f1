//! Schema resolution as Avro's specification describes it.

use std::collections::{HashMap, HashSet};

use super::AvroSchema;
use super::branches::Unions;
use super::compatibility::{ENTRY_BYTES, Rules};
use super::types::{Field, Name, TypeId, Types};
use crate::{Budget, SchemaError};

pub(super) struct SpecificationRules<'a> {
    readers: &'a Types,
    writers: &'a Types,
    budget: &'a Budget,
    unions: Unions<'a>,
    /// The reader's types that have an alias.
    by_alias: HashMap<&'a Name, HashSet<TypeId>>,
}

impl<'a> SpecificationRules<'a> {
    pub(super) fn new(reader: &'a AvroSchema, writer: &'a AvroSchema, budget: &'a Budget) -> Result<Self, SchemaError> {
        let mut by_alias = HashMap::<_, HashSet<_>>::new();
        budget.spend(reader.types.len())?;
        for (id, named) in reader.types.iter().enumerate() {
            for alias in &named.aliases {
                budget.spend(2 * alias.steps())?;
                budget.reserve(2 * ENTRY_BYTES)?;
                by_alias.entry(alias).or_default().insert(id);
            }
        }
        Ok(Self { readers: &reader.types, writers: &writer.types, budget, unions: Unions::default(), by_alias })
    }
}

impl<'a> Rules<'a> for SpecificationRules<'a> {
    const NOTE: &'static str = "";

    fn matches(&self, reader: TypeId, writer: TypeId) -> bool {
        let own = &self.readers[reader];
        let written = &self.writers[writer];
        if !own.kind.reads(&written.kind) {
            return false;
        }
        if let Some(own) = own.decimal()
            && let Some(written) = written.decimal()
            && own != written
        {
            return false;
        }
        if own.short_name() == written.short_name() {
            return true;
        }

        let Some(name) = &written.name else { return false };
        self.by_alias.get(name).is_some_and(|types| types.contains(&reader))
    }

    fn branch(&mut self, union: TypeId, writer: TypeId) -> Result<Option<TypeId>, SchemaError> {
        let branches = self.unions.get(self.readers, union, self.budget)?;
        let matches = |branch: &TypeId| self.matches(*branch, writer);
        let Some(name) = &self.writers[writer].name else { return Ok(branches.unnamed.iter().copied().find(matches)) };

        // The full name comes first, because types in different namespaces may have the same short name.
        let all = self.readers[union].branches();
        if let Some(exact) = branches.positions.get(name).map(|position| all[*position]).filter(matches) {
            return Ok(Some(exact));
        }

        let namesakes = branches.namesakes(name, self.writers[writer].size());
        let first = namesakes.iter().position(matches);
        self.budget.spend(first.unwrap_or(namesakes.len()) * name.steps())?;

        // Among that namesake and the types with the name as an alias, the earliest branch wins.
        let namesake = first.map(|index| &namesakes[index]);
        let with_alias = self.by_alias.get(name).into_iter().flatten();
        let mut best: Option<usize> = None;
        for candidate in with_alias.chain(namesake) {
            let Some(own) = &self.readers[*candidate].name else { continue };
            self.budget.spend(own.steps() + name.steps())?;
            if let Some(&position) = branches.positions.get(own)
                && matches(candidate)
                && best.is_none_or(|best| position < best)
            {
                best = Some(position);
            }
        }
        Ok(best.map(|position| all[position]))
    }

    fn source(&self, name: &str, field: &Field, writer: TypeId) -> Option<&'a Field> {
        let mut names = std::iter::once(name).chain(field.aliases.iter().map(String::as_str));
        names.find_map(|name| self.writers[writer].field(name))
    }

    fn needs_no_resolution(&mut self, _: TypeId, _: TypeId) -> Result<bool, SchemaError> {
        Ok(false)
    }

    /// Libraries accept more defaults than the specification. The rules of Java decide on them.
    fn can_use_default(&mut self, _: &'a Field) -> Result<bool, SchemaError> {
        Ok(true)
    }
}
