//! The format of the write-ahead log's entries. An *entry* has the appends that one write makes durable together. It is
//! padded to whole blocks, so that it can be written without the page cache.
//!
//! An entry has one *extent* for each of its partitions: the newly appended bytes, and their place in a segment file.
//!
//! | bytes | content |
//! | --- | --- |
//! | 4 | `LGW1` |
//! | 4 | CRC-32C of everything after it, without the padding |
//! | 8 | the log's id |
//! | 8 | sequence number |
//! | 4 | length of the extents |
//! | | extents: topic id (16), partition (4), segment's base offset (8), position in its file (8), length (4), bytes |
//! | | zeros up to the next block |
//!
//! Numbers are big-endian. The log's id is chosen at random at each start, so that neither old entries nor the records
//! of a client look like a new entry.

use std::io;
use std::ops::Range;

use bytes::Buf;
use lockgate_log::store::{Offset, PartitionId};
use uuid::Uuid;

/// Positions, lengths and addresses of writes without the page cache are multiples of the disk's block size, which is
/// at most this.
pub(super) const BLOCK: usize = 4096;
const MAGIC: &[u8; 4] = b"LGW1";
/// The length of an entry's fields before its extents.
const HEADER: usize = 28;
/// The length of an extent's fields before its bytes.
const EXTENT_HEADER: usize = 40;

/// Where the fields are in an entry's header.
const CHECKSUM: Range<usize> = 4..8;
const LOG_ID: Range<usize> = 8..16;
const SEQUENCE: Range<usize> = 16..24;
const EXTENTS_LEN: Range<usize> = 24..28;

/// Where bytes belong: a position in a segment file of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ExtentPlace {
    pub(super) id: PartitionId,
    /// Base offset of the segment.
    pub(super) base: Offset,
    pub(super) position: u64,
    pub(super) len: usize,
}

/// The length of an entry whose extents have these numbers of bytes, padded to blocks.
pub(super) fn entry_len(extent_lens: impl Iterator<Item = usize>) -> usize {
    let extents_len: usize = extent_lens.map(|len| EXTENT_HEADER + len).sum();
    (HEADER + extents_len).next_multiple_of(BLOCK)
}

/// Builds one entry after the other in the same buffer: `begin`, `add` for each extent, and `finish`.
#[derive(Default)]
pub(super) struct EntryWriter {
    buffer: Vec<u8>,
    /// Where the entry begins and ends in `buffer`.
    start: usize,
    end: usize,
}

impl EntryWriter {
    /// Begins an entry of at most `len` bytes.
    pub(super) fn begin(&mut self, len: usize) {
        // The buffer has one block to spare, so that the entry can start at an aligned address.
        if self.buffer.len() < len + BLOCK {
            self.buffer = vec![0; (len + BLOCK).next_power_of_two()];
        }
        self.start = self.buffer.as_ptr().align_offset(BLOCK);
        self.end = self.start + HEADER;
    }

    /// Adds an extent. `read` has to fill the given slice with the extent's bytes.
    pub(super) fn add(
        &mut self,
        place: &ExtentPlace,
        read: impl FnOnce(&mut [u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        self.put(place.id.topic.as_bytes());
        self.put(&place.id.index.to_be_bytes());
        self.put(&place.base.to_be_bytes());
        self.put(&place.position.to_be_bytes());
        self.put(&(place.len as u32).to_be_bytes());

        let from = self.end;
        self.end += place.len;
        read(&mut self.buffer[from..self.end])
    }

    fn put(&mut self, bytes: &[u8]) {
        self.buffer[self.end..][..bytes.len()].copy_from_slice(bytes);
        self.end += bytes.len();
    }

    /// Fills in the header and the padding, and returns the complete entry.
    pub(super) fn finish(&mut self, log_id: u64, sequence: u64) -> &[u8] {
        let len = self.end - self.start;
        let (entry, rest_of_buffer) = self.buffer[self.start..].split_at_mut(len);
        entry[..MAGIC.len()].copy_from_slice(MAGIC);
        entry[LOG_ID].copy_from_slice(&log_id.to_be_bytes());
        entry[SEQUENCE].copy_from_slice(&sequence.to_be_bytes());
        entry[EXTENTS_LEN].copy_from_slice(&((len - HEADER) as u32).to_be_bytes());

        let checksum = crc_fast::crc32_iscsi(&entry[CHECKSUM.end..]);
        entry[CHECKSUM].copy_from_slice(&checksum.to_be_bytes());

        let padded_len = len.next_multiple_of(BLOCK);
        rest_of_buffer[..padded_len - len].fill(0);
        &self.buffer[self.start..][..padded_len]
    }
}

/// The header of an entry, which may be incomplete or damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct EntryHeader {
    pub(super) log_id: u64,
    pub(super) sequence: u64,
    /// The entry's length without the padding.
    pub(super) len: usize,
}

impl EntryHeader {
    pub(super) fn parse(block: &[u8]) -> Option<Self> {
        let header = block.get(..HEADER).filter(|header| header.starts_with(MAGIC))?;
        Some(Self {
            log_id: u64::from_be_bytes(header[LOG_ID].try_into().ok()?),
            sequence: u64::from_be_bytes(header[SEQUENCE].try_into().ok()?),
            len: HEADER + u32::from_be_bytes(header[EXTENTS_LEN].try_into().ok()?) as usize,
        })
    }
}

/// Decodes an entry, without its padding, into the place and the bytes of each extent. Returns `None` if the entry is
/// incomplete or damaged.
pub(super) fn extents(entry: &[u8]) -> Option<Vec<(ExtentPlace, &[u8])>> {
    let checksum = entry.get(CHECKSUM)?;
    if EntryHeader::parse(entry)?.len != entry.len() {
        return None;
    }
    if crc_fast::crc32_iscsi(&entry[CHECKSUM.end..]).to_be_bytes() != checksum {
        return None;
    }
    parse_extents(&entry[HEADER..])
}

fn parse_extents(mut rest: &[u8]) -> Option<Vec<(ExtentPlace, &[u8])>> {
    let mut extents = Vec::new();
    while !rest.is_empty() {
        let mut header = rest.split_off(..EXTENT_HEADER)?;
        let id = PartitionId { topic: Uuid::from_u128(header.get_u128()), index: header.get_i32() };
        let base = header.get_i64();
        let position = header.get_u64();
        let len = header.get_u32() as usize;

        let bytes = rest.split_off(..len)?;
        extents.push((ExtentPlace { id, base, position, len }, bytes));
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
    assert_eq!(&writer.finish(1, 2)[HEADER..][..bytes.len()], bytes);
}

#[cfg(test)]
mod tests {
    use rand::Rng;

    use super::*;

    #[test]
    fn entries_round_trip_and_truncated_or_damaged_ones_are_refused() {
        let mut random = lockgate_seed::rng(5);
        let mut writer = EntryWriter::default();
        for _ in 0..200 {
            let extents_of: Vec<(ExtentPlace, Vec<u8>)> = (0..random.random_range(0..5))
                .map(|_| {
                    let bytes: Vec<u8> = (0..random.random_range(0..3000)).map(|_| random.random()).collect();
                    let id = PartitionId { topic: Uuid::from_u128(random.random()), index: random.random() };
                    let base = random.random();
                    let position = random.random();
                    (ExtentPlace { id, base, position, len: bytes.len() }, bytes)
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
            assert_eq!((entry.len(), entry.as_ptr().align_offset(BLOCK)), (len, 0));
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
