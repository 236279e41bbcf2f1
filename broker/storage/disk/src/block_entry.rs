//! The frame of an *entry*: the bytes that one write makes durable together. The write-ahead log and the journal's log
//! both consist of such entries. They are padded to whole blocks, so that they can be written without the page cache.
//!
//! | bytes | content |
//! | --- | --- |
//! | 4 | the magic number of the kind of log |
//! | 4 | CRC-32C of everything after it, without the padding |
//! | 8 | the log's id |
//! | 8 | sequence number |
//! | 4 | length of the body |
//! | | the body |
//! | | zeros up to the next block |
//!
//! Numbers are big-endian. The log's id is chosen at random at each start, so that neither old entries nor the records
//! of a client look like a new entry.

use std::ops::Range;

/// Positions, lengths and addresses of writes without the page cache are multiples of the disk's block size, which is
/// at most this.
pub(super) const DIRECT_BLOCK_LEN: usize = 4096;
pub(super) const ENTRY_HEADER_LEN: usize = 28;

const MAGIC_NUMBER_FIELD: Range<usize> = 0..4;
const CHECKSUM_FIELD: Range<usize> = 4..8;
const LOG_ID_FIELD: Range<usize> = 8..16;
const SEQUENCE_FIELD: Range<usize> = 16..24;
const BODY_LEN_FIELD: Range<usize> = 24..28;

/// The length of an entry with a body of this length, padded to blocks.
pub(super) fn padded_len(body_len: usize) -> usize {
    (ENTRY_HEADER_LEN + body_len).next_multiple_of(DIRECT_BLOCK_LEN)
}

/// Builds one entry after the other in the same buffer: `begin`, `put` for each part of the body, and `finish`.
#[derive(Default)]
pub(super) struct EntryWriter<const MAGIC: u32> {
    buffer: Vec<u8>,
    /// Where the entry begins and ends in `buffer`.
    start: usize,
    end: usize,
}

impl<const MAGIC: u32> EntryWriter<MAGIC> {
    /// Begins an entry of at most `len` bytes, with its padding.
    pub(super) fn begin(&mut self, len: usize) {
        // The buffer has one block to spare, so that the entry can start at an aligned address.
        if self.buffer.len() < len + DIRECT_BLOCK_LEN {
            self.buffer = vec![0; (len + DIRECT_BLOCK_LEN).next_power_of_two()];
        }
        self.start = self.buffer.as_ptr().align_offset(DIRECT_BLOCK_LEN);
        self.end = self.start + ENTRY_HEADER_LEN;
    }

    pub(super) fn put(&mut self, bytes: &[u8]) {
        self.extend(bytes.len()).copy_from_slice(bytes);
    }

    /// Adds `len` bytes to the body, which the caller has to fill.
    pub(super) fn extend(&mut self, len: usize) -> &mut [u8] {
        let from = self.end;
        self.end += len;
        &mut self.buffer[from..self.end]
    }

    /// Fills in the header and the padding, and returns the complete entry.
    pub(super) fn finish(&mut self, log_id: u64, sequence: u64) -> &[u8] {
        let len = self.end - self.start;
        let (entry, rest_of_buffer) = self.buffer[self.start..].split_at_mut(len);
        entry[MAGIC_NUMBER_FIELD].copy_from_slice(&MAGIC.to_be_bytes());
        entry[LOG_ID_FIELD].copy_from_slice(&log_id.to_be_bytes());
        entry[SEQUENCE_FIELD].copy_from_slice(&sequence.to_be_bytes());
        entry[BODY_LEN_FIELD].copy_from_slice(&((len - ENTRY_HEADER_LEN) as u32).to_be_bytes());

        let checksum = crc_fast::crc32_iscsi(&entry[CHECKSUM_FIELD.end..]);
        entry[CHECKSUM_FIELD].copy_from_slice(&checksum.to_be_bytes());

        let padded_len = len.next_multiple_of(DIRECT_BLOCK_LEN);
        rest_of_buffer[..padded_len - len].fill(0);
        &self.buffer[self.start..][..padded_len]
    }
}

/// The header of an entry, which may be incomplete or damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct EntryHeader<const MAGIC: u32> {
    pub(super) log_id: u64,
    pub(super) sequence: u64,
    /// The entry's length without the padding.
    pub(super) len: usize,
}

impl<const MAGIC: u32> EntryHeader<MAGIC> {
    pub(super) fn parse(block: &[u8]) -> Option<Self> {
        let header =
            block.get(..ENTRY_HEADER_LEN).filter(|header| header[MAGIC_NUMBER_FIELD] == MAGIC.to_be_bytes())?;
        Some(Self {
            log_id: u64::from_be_bytes(header[LOG_ID_FIELD].try_into().ok()?),
            sequence: u64::from_be_bytes(header[SEQUENCE_FIELD].try_into().ok()?),
            len: ENTRY_HEADER_LEN + u32::from_be_bytes(header[BODY_LEN_FIELD].try_into().ok()?) as usize,
        })
    }

    /// Returns the body of the entry with this header, with which `bytes` begin. `None` if it is incomplete or damaged.
    pub(super) fn body<'a>(&self, bytes: &'a [u8]) -> Option<&'a [u8]> {
        let entry = bytes.get(..self.len)?;
        let is_intact = crc_fast::crc32_iscsi(&entry[CHECKSUM_FIELD.end..]).to_be_bytes() == entry[CHECKSUM_FIELD];
        if is_intact { Some(&entry[ENTRY_HEADER_LEN..]) } else { None }
    }
}
