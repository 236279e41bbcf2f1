//! Finds branches of a reader's unions without looking at all of them.

use std::collections::HashMap;
use std::rc::Rc;

use super::compatibility::ENTRY_BYTES;
use super::types::{Kind, Name, TypeId, Types};
use crate::{Budget, SchemaError};

/// Unions with up to this many named branches are not cached: most unions are small, and their tables would take more memory
/// than the schema.
const MAX_UNCACHED_NAMES: usize = 2;

/// An index of the branches of one union.
#[derive(Default)]
pub(super) struct Branches<'a> {
    /// The branches without a name. A union has at most one of each kind.
    pub(super) unnamed: Vec<TypeId>,
    pub(super) records: Vec<TypeId>,
    /// The position in the union of each named branch.
    pub(super) positions: HashMap<&'a Name, usize>,
    /// The named branches, by short name and, for fixed types, size.
    namesakes: HashMap<(&'a str, Option<usize>), Vec<TypeId>>,
}

impl<'a> Branches<'a> {
    /// The branches with the same short name in any namespace. `size` is the size of a fixed type, and `None` for other types.
    pub(super) fn namesakes(&self, name: &'a Name, size: Option<usize>) -> &[TypeId] {
        self.namesakes.get(&(name.short.as_str(), size)).map_or(&[], Vec::as_slice)
    }
}

/// A cache of the branches of the unions that a comparison has visited.
#[derive(Default)]
pub(super) struct Unions<'a>(HashMap<TypeId, Rc<Branches<'a>>>);

impl<'a> Unions<'a> {
    /// Returns the index of the union's branches, and builds it unless it is cached.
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
            budget.spend(2 * name.steps())?;
            branches.positions.insert(name, position);
            branches.namesakes.entry((&name.short, types[*id].size())).or_default().push(*id);
            if matches!(types[*id].kind, Kind::Record(_)) {
                branches.records.push(*id);
            }
        }

        let branches = Rc::new(branches);
        if branches.positions.len() > MAX_UNCACHED_NAMES {
            budget.reserve((branches.positions.len() + 2) * 2 * ENTRY_BYTES)?;
            self.0.insert(union, branches.clone());
        }
        Ok(branches)
    }
}
