//! A filter in each of SlateDB's files: the first and the last key of every partition in it.
//!
//! Each file has keys of all partitions, so its key range overlaps nearly every scan. Without the filter, a scan would
//! read a block of every file. A file without the filter is always read.
//!
//! Invariant: a filter never excludes a key of its file, deleted keys included. An empty one excludes nothing.

use std::ops::Bound;
use std::sync::Arc;

use bytes::BufMut;
use slatedb::{Filter, FilterBuilder, FilterPolicy, FilterQuery, FilterTarget, RowEntry};

use super::super::keys::{PREFIX_LEN, ShardKey};

const PARTITION_KEY_PREFIX_LEN: usize = PREFIX_LEN + size_of::<u32>();
const OFFSET_LEN: usize = 8;
const KEY_LEN: usize = PARTITION_KEY_PREFIX_LEN + OFFSET_LEN;
/// An encoded entry is a partition's first key, and the offset of its last key.
const ENTRY_LEN: usize = KEY_LEN + OFFSET_LEN;

type Key = [u8; KEY_LEN];

pub(crate) fn filter_policies() -> Vec<Arc<dyn FilterPolicy>> {
    vec![Arc::new(OffsetFilterPolicy)]
}

struct OffsetFilterPolicy;

impl FilterPolicy for OffsetFilterPolicy {
    /// The name is stored in every file, so another format needs another name.
    fn name(&self) -> &str {
        "lockgate-offsets-1"
    }

    fn builder(&self) -> Box<dyn FilterBuilder> {
        Box::new(OffsetFilterBuilder { filter: Some(OffsetFilter::default()) })
    }

    fn decode(&self, data: &[u8]) -> Arc<dyn Filter> {
        Arc::new(OffsetFilter::decode(data).unwrap_or_default())
    }

    /// The size depends on the number of partitions, and is too small to matter for the size of files.
    fn estimate_size(&self, _keys: usize) -> usize {
        0
    }

    fn supports_range_queries(&self) -> bool {
        true
    }

    fn supports_prefix_queries(&self) -> bool {
        false
    }
}

struct OffsetFilterBuilder {
    /// `None` after a key that a filter cannot describe. The file then gets an empty filter.
    filter: Option<OffsetFilter>,
}

impl FilterBuilder for OffsetFilterBuilder {
    fn add_entry(&mut self, entry: &RowEntry) {
        let Some(filter) = &mut self.filter else { return };
        match filter.add(&entry.key) {
            Ok(()) => {}
            Err(UnsupportedKey) => self.filter = None,
        }
    }

    fn build(&mut self) -> Arc<dyn Filter> {
        Arc::new(self.filter.take().unwrap_or_default())
    }
}

/// A key that a filter cannot describe: it belongs to neither a batch nor a data object, or it is out of order.
struct UnsupportedKey;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct OffsetFilter {
    /// One pair for each partition, in order.
    first_and_last_keys: Vec<(Key, Key)>,
}

impl OffsetFilter {
    /// Extends the last partition's range to this key, or starts the range of the next partition.
    fn add(&mut self, key: &[u8]) -> Result<(), UnsupportedKey> {
        if !matches!(ShardKey::parse(key), Some(ShardKey::Batch(..) | ShardKey::Object(_))) {
            return Err(UnsupportedKey);
        }
        let Ok(key) = Key::try_from(key) else { return Err(UnsupportedKey) };

        match self.first_and_last_keys.last_mut() {
            Some((_, last)) if key < *last => return Err(UnsupportedKey),
            Some((_, last)) if key[..PARTITION_KEY_PREFIX_LEN] == last[..PARTITION_KEY_PREFIX_LEN] => *last = key,
            _ => self.first_and_last_keys.push((key, key)),
        }
        Ok(())
    }

    fn decode(data: &[u8]) -> Option<Self> {
        if !data.len().is_multiple_of(ENTRY_LEN) {
            return None;
        }

        let mut first_and_last_keys = Vec::with_capacity(data.len() / ENTRY_LEN);
        for entry in data.chunks(ENTRY_LEN) {
            let (first, last_offset) = entry.split_first_chunk::<KEY_LEN>()?;
            let mut last = *first;
            last[PARTITION_KEY_PREFIX_LEN..].copy_from_slice(last_offset);
            first_and_last_keys.push((*first, last));
        }

        let is_sorted = first_and_last_keys.iter().flat_map(|(first, last)| [first, last]).is_sorted();
        is_sorted.then_some(Self { first_and_last_keys })
    }

    /// Whether the file may have keys between these bounds.
    fn overlaps(&self, lower: Bound<&[u8]>, upper: Bound<&[u8]>) -> bool {
        if self.first_and_last_keys.is_empty() {
            return true;
        }

        // Skip the partitions that end before the lower bound. The next one overlaps unless it starts after the upper
        // bound.
        let skipped = self.first_and_last_keys.partition_point(|(_, last)| match lower {
            Bound::Included(lower) => last.as_slice() < lower,
            Bound::Excluded(lower) => last.as_slice() <= lower,
            Bound::Unbounded => false,
        });
        let Some((first, _)) = self.first_and_last_keys.get(skipped) else { return false };
        match upper {
            Bound::Included(upper) => first.as_slice() <= upper,
            Bound::Excluded(upper) => first.as_slice() < upper,
            Bound::Unbounded => true,
        }
    }
}

impl Filter for OffsetFilter {
    fn might_match(&self, query: &FilterQuery) -> bool {
        match &query.target {
            FilterTarget::Point(key) => self.overlaps(Bound::Included(&key[..]), Bound::Included(&key[..])),
            FilterTarget::Range { lower, upper } => {
                self.overlaps(lower.as_ref().map(|key| &key[..]), upper.as_ref().map(|key| &key[..]))
            }
            FilterTarget::Prefix(_) => true,
        }
    }

    fn encode(&self, writer: &mut dyn BufMut) {
        for (first, last) in &self.first_and_last_keys {
            writer.put_slice(first);
            writer.put_slice(&last[PARTITION_KEY_PREFIX_LEN..]);
        }
    }

    fn size(&self) -> usize {
        size_of_val(self.first_and_last_keys.as_slice())
    }

    fn clamp_allocated_size(&self) -> Arc<dyn Filter> {
        Arc::new(self.clone())
    }
}

/// A fuzz target: if `input` decodes as a filter, that filter must encode to the same bytes, and match its own keys.
pub fn fuzz_offset_filter(input: &[u8]) {
    if let Some(filter) = OffsetFilter::decode(input) {
        let mut encoded = Vec::new();
        filter.encode(&mut encoded);
        assert_eq!(encoded, input);
        for key in filter.first_and_last_keys.iter().flat_map(|(first, last)| [first.as_slice(), last.as_slice()]) {
            assert!(filter.overlaps(Bound::Included(key), Bound::Included(key)));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use bytes::Bytes;
    use rand::RngExt as _;
    use slatedb::ValueDeletable;

    use super::*;
    use crate::keys::{self, RetentionClass, SegmentPrefix};

    fn key(number: u32, offset: i64) -> Bytes {
        keys::batch(SegmentPrefix { class: RetentionClass::COMPACTED, time_span: 0 }, number, offset)
    }

    fn encoded(keys: impl IntoIterator<Item = Bytes>) -> Vec<u8> {
        let mut builder = OffsetFilterPolicy.builder();
        let mut encoded = Vec::new();
        for key in keys {
            let value = ValueDeletable::Tombstone;
            builder.add_entry(&RowEntry { key, value, seq: 1, create_ts: None, expire_ts: None });
        }
        builder.build().encode(&mut encoded);
        encoded
    }

    /// Buckets contain these bytes: a change here hides records.
    #[test]
    fn filter_format_never_changes() {
        let bytes = encoded([key(2, 3), key(2, 4), key(2, 258)]);
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, "01000000000000000200000000000000030000000000000102");
        assert_eq!(OffsetFilterPolicy.name(), "lockgate-offsets-1");
    }

    #[test]
    fn filter_matches_exactly_the_ranges_between_the_keys_of_a_partition() {
        let mut random = lockgate_seed::rng(1);
        for _ in 0..300 {
            let rows: BTreeSet<(u32, i64)> = (0..random.random_range(1..12))
                .map(|_| (random.random_range(0..4), random.random_range(0..20)))
                .collect();
            let mut bytes = encoded(rows.iter().map(|(number, offset)| key(*number, *offset)));
            let filter = OffsetFilterPolicy.decode(&bytes);
            for _ in 0..30 {
                let number = random.random_range(0..5);
                let from = random.random_range(0..20);
                let until = from + random.random_range(1..5);
                let offsets = || rows.iter().filter(|row| row.0 == number).map(|row| row.1);
                let expected = offsets().any(|offset| offset < until) && offsets().any(|offset| offset >= from);
                let range = FilterQuery::range(Bound::Included(key(number, from)), Bound::Excluded(key(number, until)));
                assert_eq!(filter.might_match(&range), expected, "{rows:?}: {number} {from}..{until}");
            }
            assert!(rows.iter().all(|row| filter.might_match(&FilterQuery::point(key(row.0, row.1)))));
            assert!(filter.might_match(&FilterQuery::range(Bound::Unbounded, Bound::Unbounded)));
            let at = random.random_range(0..bytes.len());
            bytes[at] ^= 1 << random.random_range(0..8);
            fuzz_offset_filter(&bytes);
            fuzz_offset_filter(&bytes[..at]);
        }
    }

    #[test]
    fn filter_of_other_keys_and_invalid_filter_exclude_nothing() {
        let truncated = encoded([key(1, 1)])[..ENTRY_LEN - 1].to_vec();
        for bytes in [encoded([keys::state(1, b"1234567"), key(1, 1)]), encoded([key(2, 1), key(1, 1)]), truncated] {
            assert!(OffsetFilterPolicy.decode(&bytes).might_match(&FilterQuery::point(key(9, 9))));
        }
    }
}
