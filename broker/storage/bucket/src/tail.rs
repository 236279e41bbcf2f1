//! The newest batches of a partition in memory, for consumers at the end of the log.
//!
//! Invariant: every batch that is not durable yet is here. Durable batches stay until the shard's share of memory is used up.
//! The bytes are shared with SlateDB's memtable.

use std::collections::VecDeque;

use bytes::Bytes;

use lockgate_log::store::{BatchSlice, ByteSource, Offset, ReadRange};

struct TailBatch {
    last_offset: Offset,
    bytes: Bytes,
}

pub(super) struct LogTail {
    batches: VecDeque<TailBatch>,
    /// All batches from here to the end of the log are in `batches`.
    start: Offset,
}

impl LogTail {
    pub(super) fn new(end: Offset) -> Self {
        Self { batches: VecDeque::new(), start: end }
    }

    pub(super) fn start(&self) -> Offset {
        self.start
    }

    pub(super) fn push(&mut self, last_offset: Offset, bytes: Bytes) {
        self.batches.push_back(TailBatch { last_offset, bytes });
    }

    /// Removes the batches that end below an offset.
    pub(super) fn remove_below(&mut self, offset: Offset) {
        while let Some(oldest) = self.batches.pop_front_if(|oldest| oldest.last_offset < offset) {
            self.start = oldest.last_offset + 1;
        }
    }

    /// Adds the batches from `from` on to a slice. `from` must not be before the start.
    pub(super) fn read(&self, from: Offset, read: &ReadRange, slice: &mut BatchSlice) {
        let first = self.batches.partition_point(|batch| batch.last_offset < from);
        let mut len = slice.len();
        for batch in self.batches.range(first..) {
            if batch.last_offset >= read.until || !read.fits(len, batch.bytes.len()) {
                return;
            }
            len += batch.bytes.len();
            slice.pieces.push(ByteSource::Memory(batch.bytes.clone()));
            slice.next_offset = batch.last_offset + 1;
        }
    }
}
