//! The body of the write-ahead log's [entries](crate::block_entry), whose magic number is `LGW1`.
//!
//! An entry has one *extent* for each of its partitions: the newly appended bytes, and their place in a segment file.
//! An extent consists of topic id (16 bytes), partition (4), segment's base offset (8), position in its file (8),
//! length (4), and the bytes. Numbers are big-endian.

use std::io;

use bytes::Buf;
use lockgate_log::store::{Offset, PartitionId};
use uuid::Uuid;

use crate::block_entry::{self, padded_len};

const MAGIC: u32 = u32::from_be_bytes(*b"LGW1");
const EXTENT_HEADER_LEN: usize = 40;

pub(super) type EntryWriter = block_entry::EntryWriter<MAGIC>;
pub(super) type EntryHeader = block_entry::EntryHeader<MAGIC>;

/// Where bytes belong: a position in a segment file of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ExtentPlace {
    pub(super) id: PartitionId,
    pub(super) base_offset: Offset,
    pub(super) position: u64,
    pub(super) len: usize,
}

/// The length of an entry whose extents have these numbers of bytes, padded to blocks.
pub(super) fn entry_len(extent_lens: impl Iterator<Item = usize>) -> usize {
    padded_len(extent_lens.map(|len| EXTENT_HEADER_LEN + len).sum())
}

impl EntryWriter {
    /// Adds an extent. `read` has to fill the given slice with the extent's bytes.
    pub(super) fn add(
        &mut self,
        place: &ExtentPlace,
        read: impl FnOnce(&mut [u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        self.put(place.id.topic.as_bytes());
        self.put(&place.id.index.to_be_bytes());
        self.put(&place.base_offset.to_be_bytes());
        self.put(&place.position.to_be_bytes());
        self.put(&(place.len as u32).to_be_bytes());
        read(self.extend(place.len))
    }
}

/// Decodes an entry into the place and the bytes of each extent. Returns `None` if the entry is incomplete or damaged.
pub(super) fn extents(entry: &[u8]) -> Option<Vec<(ExtentPlace, &[u8])>> {
    parse_extents(EntryHeader::parse(entry)?.body(entry)?)
}

fn parse_extents(mut rest: &[u8]) -> Option<Vec<(ExtentPlace, &[u8])>> {
    let mut extents = Vec::new();
    while !rest.is_empty() {
        let mut header = rest.split_off(..EXTENT_HEADER_LEN)?;
        let id = PartitionId { topic: Uuid::from_u128(header.get_u128()), index: header.get_i32() };
        let base_offset = header.get_i64();
        let position = header.get_u64();
        let len = header.get_u32() as usize;

        let bytes = rest.split_off(..len)?;
        extents.push((ExtentPlace { id, base_offset, position, len }, bytes));
    }
    Some(extents)
}

/// Passes bytes to the decoder, for `fuzz/`.
#[cfg(fuzzing)]
pub(in super::super) fn fuzz(bytes: &[u8]) {
    _ = extents(bytes);
    let Some(extents) = parse_extents(bytes) else { return };
    let mut writer = EntryWriter::default();
    writer.begin(entry_len(extents.iter().map(|(place, _)| place.len)));
    for (place, from) in extents {
        let copy = |to: &mut [u8]| {
            to.copy_from_slice(from);
            Ok(())
        };
        writer.add(&place, copy).expect("copying does not fail");
    }
    assert_eq!(&writer.finish(1, 2)[block_entry::ENTRY_HEADER_LEN..][..bytes.len()], bytes);
}

#[cfg(test)]
mod tests {
    use rand::RngExt;

    use super::*;
    use crate::block_entry::DIRECT_BLOCK_LEN;

    #[test]
    fn entries_round_trip_and_truncated_or_damaged_ones_are_refused() {
        let mut random = lockgate_seed::rng(5);
        let mut writer = EntryWriter::default();
        for _ in 0..200 {
            let extents_of: Vec<(ExtentPlace, Vec<u8>)> = (0..random.random_range(0..5))
                .map(|_| {
                    let bytes: Vec<u8> = (0..random.random_range(0..3000)).map(|_| random.random()).collect();
                    let id = PartitionId { topic: Uuid::from_u128(random.random()), index: random.random() };
                    let base_offset = random.random();
                    let position = random.random();
                    (ExtentPlace { id, base_offset, position, len: bytes.len() }, bytes)
                })
                .collect();
            let len = entry_len(extents_of.iter().map(|(_, bytes)| bytes.len()));
            writer.begin(len);
            for (place, bytes) in &extents_of {
                let copy = |to: &mut [u8]| {
                    to.copy_from_slice(bytes);
                    Ok(())
                };
                writer.add(place, copy).expect("copied");
            }
            let log_id = random.random();
            let sequence = random.random();
            let entry = writer.finish(log_id, sequence);
            assert_eq!((entry.len(), entry.as_ptr().align_offset(DIRECT_BLOCK_LEN)), (len, 0));
            let header = EntryHeader::parse(entry).expect("a header");
            assert_eq!((header.log_id, header.sequence), (log_id, sequence));
            let entry = &entry[..header.len];
            let found = extents(entry).expect("complete");
            assert!(found.iter().map(|(place, bytes)| (*place, bytes.to_vec())).eq(extents_of), "other extents");
            let cut = random.random_range(0..entry.len());
            assert_eq!(extents(&entry[..cut]), None, "cut at {cut}");
            let mut damaged = entry.to_vec();
            damaged[cut] ^= 1 << random.random_range(0..8);
            assert_eq!(extents(&damaged), None, "damaged at {cut}");
        }
    }
}
