//! Finds types of a reader and a writer that have the same *layout*: they differ at most in namespaces. If two unions have the
//! same layout, Java matches their branches by position.

use std::collections::HashMap;

use super::aliases::Renamed;
use super::compatibility::ENTRY_BYTES;
use super::types::{Kind, TypeId, Types};
use crate::{Budget, SchemaError};

/// A type of the reader, and one of the writer.
type Pair = (TypeId, TypeId);

/// The work of visiting a pair, apart from its fields or symbols.
const PAIR_STEPS: usize = 2;

/// Caches the result for each pair of types, so that all calls together take linear time.
#[derive(Default)]
pub(super) struct Layouts {
    is_equal: HashMap<Pair, bool>,
}

struct PendingPair {
    pair: Pair,
    /// The pair that contains this one. `None` for the pair at which the comparison starts.
    parent: Option<Pair>,
}

impl Layouts {
    pub(super) fn are_equal(
        &mut self,
        root: Pair,
        readers: &Types,
        writer: &Renamed<'_>,
        budget: &Budget,
    ) -> Result<bool, SchemaError> {
        // Types may be recursive, so pairs count as equal until a difference in their parts is found.
        let mut pending = vec![PendingPair { pair: root, parent: None }];
        let mut different = Vec::new();
        let mut parents = HashMap::<Pair, Vec<Pair>>::new();
        while let Some(PendingPair { pair, parent }) = pending.pop() {
            budget.spend(PAIR_STEPS)?;
            let (own_id, written_id) = pair;
            let own = &readers[own_id];
            let written = &writer.types[written_id];
            if own.kind.name() != written.kind.name() {
                // This pair needs no entry in the cache, so its parent is marked directly.
                different.push(parent.unwrap_or(pair));
                continue;
            }
            let is_primitive =
                own.name.is_none() && !matches!(own.kind, Kind::Array(_) | Kind::Map(_) | Kind::Union(_));
            if is_primitive {
                continue;
            }

            budget.reserve(ENTRY_BYTES)?;
            parents.entry(pair).or_default().extend(parent);
            match self.is_equal.get(&pair) {
                Some(true) => {}
                Some(false) => different.extend(parent),
                None => {
                    self.is_equal.insert(pair, true);
                    budget.spend(written.steps)?;
                    match parts(pair, readers, writer) {
                        Some(parts) => {
                            pending.extend(parts.into_iter().map(|part| PendingPair { pair: part, parent: Some(pair) }))
                        }
                        None => different.push(pair),
                    }
                }
            }
        }

        // A difference spreads to all pairs that contain the differing one.
        while let Some(pair) = different.pop() {
            self.is_equal.insert(pair, false);
            different.extend(parents.remove(&pair).unwrap_or_default());
        }

        // Equal primitive types have no entry.
        Ok(self.is_equal.get(&root).copied().unwrap_or(true))
    }
}

/// Pairs up the items, branches or fields of two types of the same kind. `None` if the types themselves differ.
fn parts((reader, id): Pair, readers: &Types, writer: &Renamed<'_>) -> Option<Vec<Pair>> {
    let own = &readers[reader];
    let written = &writer.types[id];
    if own.short_name() != writer.name(id).map(|name| name.short.as_str()) || own.size() != written.size() {
        return None;
    }

    match (&own.kind, &written.kind) {
        (Kind::Array(own), Kind::Array(written)) | (Kind::Map(own), Kind::Map(written)) => Some(vec![(*own, *written)]),
        (Kind::Union(own), Kind::Union(written)) => {
            if own.len() != written.len() {
                return None;
            }
            Some(own.iter().copied().zip(written.iter().copied()).collect())
        }
        (Kind::Enum { symbols: own, .. }, Kind::Enum { symbols: written, .. }) => {
            if own.entries == written.entries {
                Some(Vec::new())
            } else {
                None
            }
        }
        _ if own.fields().len() != written.fields().len() => None,
        _ => {
            let mut pairs = Vec::new();
            for ((name, own), (_, written)) in own.fields().iter().zip(written.fields()) {
                // The field has to get its value from the writer's field at the same position.
                let source = writer.field(id, name)?;
                if !std::ptr::eq(source, written) {
                    return None;
                }
                pairs.push((own.kind, written.kind));
            }
            Some(pairs)
        }
    }
}
