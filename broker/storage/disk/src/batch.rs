//! Finds record batches in files by their headers.

use std::io;

use super::fs::{DataFile, ReadFile, ReadMode, read_exact_at};
pub(super) use lockgate_log::store::header::{HEADER_LEN, StoredBatchHeader, crc_matches};

/// Largest valid batch (bytes). Limits how much recovery reads into memory because of a damaged length.
pub(super) const MAX_BATCH_BYTES: u64 = 256 << 20;
/// Bytes per read of headers: enough for several small batches, and small enough for the stack.
const WINDOW_BYTES: usize = 8 * 1024;

/// Reads batch headers of one file.
pub(super) struct HeaderScanner<'a> {
    file: &'a dyn DataFile,
    scan_end: u64,
    mode: ReadMode,
    /// The bytes of the last read. Only the first `window_len` are valid.
    window: [u8; WINDOW_BYTES],
    window_position: u64,
    window_len: usize,
}

impl<'a> HeaderScanner<'a> {
    pub(super) fn new(file: &'a dyn DataFile, scan_end: u64, mode: ReadMode) -> Self {
        Self { file, scan_end, mode, window: [0; WINDOW_BYTES], window_position: 0, window_len: 0 }
    }

    /// Reads the header at `position`. Returns `None` if it is invalid, or if its batch reaches beyond `scan_end`.
    pub(super) fn header(&mut self, position: u64) -> io::Result<Option<StoredBatchHeader>> {
        let header_end = position + HEADER_LEN as u64;
        if header_end > self.scan_end {
            return Ok(None);
        }

        let is_in_window =
            position >= self.window_position && header_end <= self.window_position + self.window_len as u64;
        if !is_in_window {
            let read_len = (self.scan_end - position).min(WINDOW_BYTES as u64) as usize;
            self.window_len = self.file.read_at(position, &mut self.window[..read_len], self.mode)?;
            self.window_position = position;
        }

        let from = (position - self.window_position) as usize;
        let header = StoredBatchHeader::parse(&self.window[from..self.window_len]);
        Ok(header.filter(|header| position + header.size <= self.scan_end))
    }
}

/// Reads whole batches and checks them, for recovery and scrubbing.
pub(super) struct BatchScanner<'a> {
    file: &'a dyn ReadFile,
    scan_end: u64,
    buffer: Vec<u8>,
    buffer_position: u64,
}

impl<'a> BatchScanner<'a> {
    /// Bytes per read; more for larger batches.
    const READ_BYTES: u64 = 1 << 20;

    pub(super) fn new(file: &'a dyn ReadFile, scan_end: u64) -> Self {
        Self { file, scan_end, buffer: Vec::new(), buffer_position: 0 }
    }

    /// Returns `len` bytes at `position`. Refills the buffer if it does not have all of them.
    fn bytes(&mut self, position: u64, len: u64) -> io::Result<&[u8]> {
        let buffered_range = self.buffer_position..self.buffer_position + self.buffer.len() as u64;
        if position < buffered_range.start || position + len > buffered_range.end {
            let read_ahead_len = Self::READ_BYTES.min(self.scan_end - position);
            self.buffer.resize(len.max(read_ahead_len) as usize, 0);
            self.buffer_position = position;
            read_exact_at(self.file, position, &mut self.buffer)?;
        }

        let from = (position - self.buffer_position) as usize;
        Ok(&self.buffer[from..from + len as usize])
    }

    /// The batch at `position` with its bytes; `None` if it is incomplete, implausible or damaged.
    pub(super) fn batch(&mut self, position: u64) -> io::Result<Option<(StoredBatchHeader, &[u8])>> {
        if position + HEADER_LEN as u64 > self.scan_end {
            return Ok(None);
        }
        let Some(header) = StoredBatchHeader::parse(self.bytes(position, HEADER_LEN as u64)?) else { return Ok(None) };
        if header.size > MAX_BATCH_BYTES || position + header.size > self.scan_end {
            return Ok(None);
        }

        let bytes = self.bytes(position, header.size)?;
        Ok(crc_matches(bytes).then_some((header, bytes)))
    }
}
