//! A sorted map whose copies share their entries, so that a request can keep a state while the next one is made.
//!
//! The entries are split into reference-counted *chunks*. Cloning the map copies only the pointers, and a change copies the one
//! chunk that it touches if that is shared.

use std::borrow::Borrow;
use std::sync::Arc;

/// A chunk is split in half when it reaches this many entries.
const CHUNK_ENTRIES: usize = 128;

#[derive(Clone, Debug)]
pub(crate) struct SharedMap<K, V> {
    /// The chunks are sorted by key, and no chunk is empty.
    chunks: Vec<Arc<Vec<(K, V)>>>,
    len: usize,
}

/// The place at which a key is, or at which it would be inserted.
struct Location {
    chunk: usize,
    index: usize,
    is_present: bool,
}

impl<K, V> Default for SharedMap<K, V> {
    fn default() -> Self {
        Self { chunks: Vec::new(), len: 0 }
    }
}

impl<K: Ord + Clone, V: Clone + PartialEq> PartialEq for SharedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<K: Ord + Clone, V: Clone> SharedMap<K, V> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    fn search<Q: Ord + ?Sized>(&self, key: &Q) -> Location
    where
        K: Borrow<Q>,
    {
        if self.chunks.is_empty() {
            return Location { chunk: 0, index: 0, is_present: false };
        }

        // A key belongs to the last chunk that starts at or before it, or else to the first chunk.
        let next_chunk = self.chunks.partition_point(|chunk| {
            let (first_key, _) = &chunk[0];
            first_key.borrow() <= key
        });
        let chunk = next_chunk.saturating_sub(1);

        match self.chunks[chunk].binary_search_by(|(other, _)| other.borrow().cmp(key)) {
            Ok(index) => Location { chunk, index, is_present: true },
            Err(index) => Location { chunk, index, is_present: false },
        }
    }

    pub(crate) fn get_key_value<Q: Ord + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        let Location { chunk, index, is_present } = self.search(key);
        if !is_present {
            return None;
        }

        let (key, value) = &self.chunks[chunk][index];
        Some((key, value))
    }

    pub(crate) fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.get_key_value(key).map(|(_, value)| value)
    }

    pub(crate) fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        let Location { chunk, index, is_present } = self.search(key);
        if !is_present {
            return None;
        }

        let (_, value) = &mut Arc::make_mut(&mut self.chunks[chunk])[index];
        Some(value)
    }

    pub(crate) fn insert(&mut self, key: K, value: V) {
        let Location { chunk, index, is_present } = self.search(&key);
        if self.chunks.is_empty() {
            self.chunks.push(Arc::default());
        }

        let entries = Arc::make_mut(&mut self.chunks[chunk]);
        if is_present {
            let (_, old_value) = &mut entries[index];
            *old_value = value;
        } else {
            entries.insert(index, (key, value));
            self.len += 1;
        }

        if entries.len() >= CHUNK_ENTRIES {
            let upper_half = entries.split_off(CHUNK_ENTRIES / 2);
            entries.shrink_to_fit();
            self.chunks.insert(chunk + 1, Arc::new(upper_half));
        }
    }

    pub(crate) fn remove<Q: Ord + ?Sized>(&mut self, key: &Q)
    where
        K: Borrow<Q>,
    {
        let Location { chunk, index, is_present } = self.search(key);
        if !is_present {
            return;
        }

        Arc::make_mut(&mut self.chunks[chunk]).remove(index);
        self.len -= 1;
        if self.chunks[chunk].is_empty() {
            self.chunks.remove(chunk);
        }
    }

    fn iter(&self) -> impl Iterator<Item = &(K, V)> {
        self.chunks.iter().flat_map(|chunk| chunk.iter())
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &K> {
        self.iter().map(|(key, _)| key)
    }

    /// The keys that are not less than `first`.
    pub(crate) fn keys_from<'a>(&'a self, first: &K) -> impl Iterator<Item = &'a K> + use<'a, K, V> {
        let Location { chunk, index, .. } = self.search(first);
        self.chunks[chunk..].iter().flat_map(|chunk| chunk.iter()).skip(index).map(|(key, _)| key)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rand::prelude::*;

    use super::*;

    #[test]
    fn map_and_its_earlier_copies_equal_a_btree_map() {
        let mut random = lockgate_seed::rng(1);
        let mut map = SharedMap::default();
        let mut model = BTreeMap::new();
        let mut copies = Vec::new();
        for step in 0..20_000 {
            let key: u32 = random.random_range(0..1_000);
            // The second half only removes, so that chunks become empty.
            match if step < 10_000 { random.random_range(0..4) } else { 0 } {
                0 => {
                    map.remove(&key);
                    model.remove(&key);
                }
                1 => {
                    for value in map.get_mut(&key).into_iter().chain(model.get_mut(&key)) {
                        *value += 1;
                    }
                }
                _ => {
                    map.insert(key, step);
                    model.insert(key, step);
                }
            }
            assert_eq!((map.get(&key), map.len()), (model.get(&key), model.len()), "step {step}");
            assert!(map.keys_from(&key).take(3).eq(model.range(key..).take(3).map(|(key, _)| key)), "step {step}");
            if step % 500 == 0 {
                copies.push((map.clone(), model.clone()));
            }
        }
        assert!(copies.into_iter().all(|(map, model)| map.iter().copied().eq(model)));
    }
}
