//! Finds types of a reader and a writer that differ at most in namespaces. Java reads such unions by position.

use std::collections::HashMap;

use super::aliases::Renamed;
use super::compatibility::ENTRY_BYTES;
use super::types::{Kind, TypeId, Types};
use crate::{Budget, SchemaError};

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
        let mut users = HashMap::<Pair, Vec<Pair>>::new();
        while let Some((part, user)) = pending.pop() {
            budget.spend(2)?;
            let own = &readers[part.0];
            let written = &writer.types[part.1];
            if own.kind.name() != written.kind.name() {
                different.extend(user.or(Some(part)));
                continue;
            }
            if own.name.is_none() && !matches!(own.kind, Kind::Array(_) | Kind::Map(_) | Kind::Union(_)) {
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
        while let Some(part) = different.pop() {
            self.0.insert(part, false);
            different.extend(users.remove(&part).into_iter().flatten());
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
            (own.len() == written.len()).then(|| own.iter().copied().zip(written.iter().copied()).collect())
        }
        (Kind::Enum { symbols: own, .. }, Kind::Enum { symbols: written, .. }) => {
            (own.entries == written.entries).then(Vec::new)
        }
        _ if own.fields().len() != written.fields().len() => None,
        _ => {
            let fields = own.fields().iter().zip(written.fields());
            let pairs = fields.map(|((name, own), (_, written))| {
                let is_source = writer.field(id, name).is_some_and(|source| std::ptr::eq(source, written));
                is_source.then_some((own.kind, written.kind))
            });
            pairs.collect()
        }
    }
}
