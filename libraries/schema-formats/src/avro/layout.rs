//! Finds types of a reader and a writer that have the same *layout*: they differ at most in namespaces. If two unions have the
//! same layout, Java matches their branches by position.
//!
//! Types may be recursive, so a comparison has two steps:
//! 1. Visit all pairs of items, branches and fields. Cache each pair as equal for now, which ends the recursion, and
//!    collect the pairs that differ.
//! 2. Correct the cache: mark the differing pairs as unequal, and also all pairs that contain them.
//!
//! For example, both schemas have `Node { next: [null, Node], id }`, but `id` is an int in one and a string in the other.
//! Step 1 caches `Node` and the union as equal, stops when it meets `Node` again, and finds that `Node` differs in `id`.
//! Step 2 marks `Node` as unequal, and then the union, because it contains `Node`.

use std::collections::HashMap;

use super::aliases::Renamed;
use super::compatibility::ENTRY_BYTES;
use super::types::{Kind, Type, TypeId, Types};
use crate::{Budget, SchemaError};

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct TypePair {
    pub(super) reader: TypeId,
    pub(super) writer: TypeId,
}

const PAIR_STEPS: usize = 2;

/// Caches the result for each pair of types, so that all calls together take linear time.
#[derive(Default)]
pub(super) struct Layouts {
    /// During step 1, `true` only means that no difference is known yet.
    is_equal: HashMap<TypePair, bool>,
}

struct PendingPair {
    pair: TypePair,
    /// The pair that contains this one. `None` for the pair at which the comparison starts.
    parent: Option<TypePair>,
}

enum Visit {
    SamePrimitive,
    KindsDiffer,
    CachedAsEqual,
    CachedAsUnequal,
    /// The pair is new, and is cached as equal for now.
    First(Parts),
}

impl Layouts {
    /// Whether the two types of `root` have the same layout.
    pub(super) fn are_equal(
        &mut self,
        root: TypePair,
        reader_types: &Types,
        writer: &Renamed<'_>,
        budget: &Budget,
    ) -> Result<bool, SchemaError> {
        let mut pending = vec![PendingPair { pair: root, parent: None }];
        let mut unequal_pairs = Vec::new();
        // For each visited pair, the pairs that contain it. Step 2 follows these links upwards.
        let mut parents = HashMap::<TypePair, Vec<TypePair>>::new();

        while let Some(PendingPair { pair, parent }) = pending.pop() {
            let visit = self.visit(pair, reader_types, writer, budget)?;
            let is_in_cache = matches!(visit, Visit::CachedAsEqual | Visit::CachedAsUnequal | Visit::First(_));
            if is_in_cache && let Some(parent) = parent {
                parents.entry(pair).or_default().push(parent);
            }

            match visit {
                Visit::SamePrimitive | Visit::CachedAsEqual => {}
                // The difference is either too cheap to cache or cached already, so step 2 starts at the parent, if there is one.
                Visit::KindsDiffer | Visit::CachedAsUnequal => unequal_pairs.push(parent.unwrap_or(root)),
                Visit::First(Parts::TypesDiffer) => unequal_pairs.push(pair),
                Visit::First(Parts::Paired(parts)) => {
                    pending.extend(parts.into_iter().map(|part| PendingPair { pair: part, parent: Some(pair) }))
                }
            }
        }

        self.mark_unequal(unequal_pairs, parents);
        // Equal primitive types have no entry.
        Ok(self.is_equal.get(&root).copied().unwrap_or(true))
    }

    fn visit(
        &mut self,
        pair: TypePair,
        reader_types: &Types,
        writer: &Renamed<'_>,
        budget: &Budget,
    ) -> Result<Visit, SchemaError> {
        budget.spend(PAIR_STEPS)?;
        let TypePair { reader: reader_id, writer: writer_id } = pair;
        let reader_type = &reader_types[reader_id];
        let writer_type = &writer.types[writer_id];
        if reader_type.kind.name() != writer_type.kind.name() {
            return Ok(Visit::KindsDiffer);
        }
        if is_primitive(reader_type) {
            return Ok(Visit::SamePrimitive);
        }

        budget.reserve(ENTRY_BYTES)?;
        if let Some(&is_equal) = self.is_equal.get(&pair) {
            return Ok(if is_equal { Visit::CachedAsEqual } else { Visit::CachedAsUnequal });
        }

        self.is_equal.insert(pair, true);
        budget.spend(writer_type.lookup_steps)?;
        Ok(Visit::First(parts(pair, reader_types, writer)))
    }

    /// Caches these pairs as unequal, and also their parents at all levels.
    fn mark_unequal(&mut self, mut pairs: Vec<TypePair>, mut parents: HashMap<TypePair, Vec<TypePair>>) {
        while let Some(pair) = pairs.pop() {
            self.is_equal.insert(pair, false);
            pairs.extend(parents.remove(&pair).unwrap_or_default());
        }
    }
}

/// Whether the type has neither a name nor parts, so that its kind alone decides its layout.
fn is_primitive(avro_type: &Type) -> bool {
    let is_container = matches!(avro_type.kind, Kind::Array(_) | Kind::Map(_) | Kind::Union(_));
    avro_type.name.is_none() && !is_container
}

/// The result of comparing two types without descending into their parts.
enum Parts {
    /// The types have the same layout if all these pairs have.
    Paired(Vec<TypePair>),
    TypesDiffer,
}

/// Pairs up the items, branches or fields of two types of the same kind.
fn parts(pair: TypePair, reader_types: &Types, writer: &Renamed<'_>) -> Parts {
    let TypePair { reader: reader_id, writer: writer_id } = pair;
    let reader_type = &reader_types[reader_id];
    let writer_type = &writer.types[writer_id];
    let writer_short_name = writer.name(writer_id).map(|name| name.short.as_str());
    if reader_type.short_name() != writer_short_name || reader_type.fixed_size() != writer_type.fixed_size() {
        return Parts::TypesDiffer;
    }

    match (&reader_type.kind, &writer_type.kind) {
        (Kind::Array(reader_item), Kind::Array(writer_item)) | (Kind::Map(reader_item), Kind::Map(writer_item)) => {
            Parts::Paired(vec![TypePair { reader: *reader_item, writer: *writer_item }])
        }
        (Kind::Union(reader_branches), Kind::Union(writer_branches)) => {
            if reader_branches.len() != writer_branches.len() {
                return Parts::TypesDiffer;
            }
            let branches = reader_branches.iter().zip(writer_branches);
            Parts::Paired(branches.map(|(&reader, &writer)| TypePair { reader, writer }).collect())
        }
        (Kind::Enum { symbols: reader_symbols, .. }, Kind::Enum { symbols: writer_symbols, .. }) => {
            if reader_symbols.entries == writer_symbols.entries {
                Parts::Paired(Vec::new())
            } else {
                Parts::TypesDiffer
            }
        }
        // Records and fixed types are left. A fixed type has no fields, and so no parts.
        _ => field_pairs(pair, reader_types, writer),
    }
}

/// Pairs up the types of the fields of two records. The fields have to agree in number, names and order.
fn field_pairs(
    TypePair { reader: reader_id, writer: writer_id }: TypePair,
    reader_types: &Types,
    writer: &Renamed<'_>,
) -> Parts {
    let reader_fields = reader_types[reader_id].fields();
    let writer_fields = writer.types[writer_id].fields();
    if reader_fields.len() != writer_fields.len() {
        return Parts::TypesDiffer;
    }

    let mut pairs = Vec::new();
    for ((name, reader_field), (_, writer_field)) in reader_fields.iter().zip(writer_fields) {
        // The field has to get its value from the writer's field at the same position.
        let has_same_position = writer.field(writer_id, name).is_some_and(|source| std::ptr::eq(source, writer_field));
        if !has_same_position {
            return Parts::TypesDiffer;
        }
        pairs.push(TypePair { reader: reader_field.type_id, writer: writer_field.type_id });
    }
    Parts::Paired(pairs)
}
