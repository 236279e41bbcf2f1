//! Finds branches of a reader's unions without looking at all of them.

use std::collections::HashMap;
use std::rc::Rc;

use super::compatibility::ENTRY_BYTES;
use super::types::{Kind, Name, TypeId, Types};
use crate::{Budget, SchemaError};

/// Unions with up to this many named branches are not cached: most unions are small, and their tables would take more memory
/// than the schema.
const MAX_UNCACHED_NAMES: usize = 2;
/// The fixed memory of each of the two hash tables in [`Branches`], estimated as a number of entries.
const TABLE_OVERHEAD_ENTRIES: usize = 2;

#[derive(Default)]
pub(super) struct Branches<'a> {
    /// The branches without a name. A union has at most one of each kind.
    pub(super) unnamed: Vec<TypeId>,
    /// The branches that are records, in the union's order.
    pub(super) records: Vec<TypeId>,
    pub(super) position_by_name: HashMap<&'a Name, usize>,
    namesakes: HashMap<NamesakeKey<'a>, Vec<TypeId>>,
}

/// Types are *namesakes* if they have the same short name in any namespace. Fixed types also need the same size.
#[derive(PartialEq, Eq, Hash)]
struct NamesakeKey<'a> {
    short_name: &'a str,
    fixed_size: Option<usize>,
}

impl<'a> Branches<'a> {
    /// The branches that are namesakes of a type. `fixed_size` is `None` unless that type is a fixed.
    pub(super) fn namesakes(&self, name: &'a Name, fixed_size: Option<usize>) -> &[TypeId] {
        self.namesakes.get(&NamesakeKey { short_name: &name.short, fixed_size }).map_or(&[], Vec::as_slice)
    }
}

/// A cache of the branches of the unions that a comparison has visited.
#[derive(Default)]
pub(super) struct Unions<'a>(HashMap<TypeId, Rc<Branches<'a>>>);

impl<'a> Unions<'a> {
    pub(super) fn get(
        &mut self,
        types: &'a Types,
        union: TypeId,
        budget: &Budget,
    ) -> Result<Rc<Branches<'a>>, SchemaError> {
        if let Some(branches) = self.0.get(&union) {
            return Ok(branches.clone());
        }

        let mut branches = Branches::default();
        for (position, id) in types[union].branches().iter().enumerate() {
            let Some(name) = &types[*id].name else {
                branches.unnamed.push(*id);
                continue;
            };

            // The name is hashed twice: for `position_by_name` and for `namesakes`.
            budget.spend(2 * name.steps())?;
            branches.position_by_name.insert(name, position);
            let key = NamesakeKey { short_name: &name.short, fixed_size: types[*id].fixed_size() };
            branches.namesakes.entry(key).or_default().push(*id);
            if matches!(types[*id].kind, Kind::Record(_)) {
                branches.records.push(*id);
            }
        }

        let branches = Rc::new(branches);
        if branches.position_by_name.len() > MAX_UNCACHED_NAMES {
            let entries_per_table = branches.position_by_name.len() + TABLE_OVERHEAD_ENTRIES;
            budget.reserve(2 * entries_per_table * ENTRY_BYTES)?;
            self.0.insert(union, branches.clone());
        }
        Ok(branches)
    }
}
