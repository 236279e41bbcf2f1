//! Finds types of a reader and a writer that differ at most in namespaces. Java reads such unions by position.

use std::collections::HashMap;

use super::aliases::Renamed;
use super::compatibility::ENTRY_BYTES;
use super::types::{Kind, TypeId, Types};
use crate::{Budget, SchemaError};

/// A type of the reader, and one of the writer.
type Pair = (TypeId, TypeId);

/// Remembers each pair of types, so that all questions together take linear time.
#[derive(Default)]
pub(super) struct Layouts(HashMap<Pair, bool>);

impl Layouts {
    pub(super) fn are_equal(
        &mut self,
        pair: Pair,
        readers: &Types,
        writer: &Renamed<'_>,
        budget: &Budget,
    ) -> Result<bool, SchemaError> {
        // Types may be recursive, so pairs count as equal until a difference in their parts is found.
        let mut pending = vec![(pair, None)];
        let mut different = Vec::new();
        // The users of a pair are the pairs that contain it.
        let mut users = HashMap::<Pair, Vec<Pair>>::new();
        while let Some((part, user)) = pending.pop() {
            budget.spend(2)?;
            let (own_id, written_id) = part;
            let own = &readers[own_id];
            let written = &writer.types[written_id];
            if own.kind.name() != written.kind.name() {
                different.push(user.unwrap_or(part));
                continue;
            }
            let is_primitive =
                own.name.is_none() && !matches!(own.kind, Kind::Array(_) | Kind::Map(_) | Kind::Union(_));
            if is_primitive {
                continue;
            }

            budget.reserve(ENTRY_BYTES)?;
            users.entry(part).or_default().extend(user);
            match self.0.get(&part) {
                Some(true) => {}
                Some(false) => different.extend(user),
                None => {
                    self.0.insert(part, true);
                    budget.spend(written.steps)?;
                    match parts(part, readers, writer) {
                        Some(parts) => pending.extend(parts.into_iter().map(|inner| (inner, Some(part)))),
                        None => different.push(part),
                    }
                }
            }
        }

        // A difference spreads to all pairs that contain the differing one.
        while let Some(part) = different.pop() {
            self.0.insert(part, false);
            different.extend(users.remove(&part).unwrap_or_default());
        }
        Ok(self.0.get(&pair) != Some(&false))
    }
}

/// The parts of two types of one kind. `None` if the types themselves differ.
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
