//! Splits the received bytes into request frames without copying them. The buffer grows as bytes arrive.
//!
//! A *frame* is a length followed by one request. If a small read cannot complete it, it is a *large frame*, whose
//! bytes count towards the [memory budget](super::memory_budget). A frame above the [`FrameLimit`] can be discarded as
//! it arrives.
//!
//! Memory follows the bytes that have arrived, because a client can claim any length. If 1 MiB of a 10 MiB frame has
//! arrived, the reader asks for at most 1 MiB more. With 8 MiB received, it asks only for the missing 2 MiB.

use std::io;

use bytes::{Buf, Bytes, BytesMut};
use lockgate_common::limits;
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncReadExt};

use super::memory_budget::{AddressBudget, MemoryShare};

/// Each frame begins with its length, which does not count these bytes.
const LENGTH_BYTES: usize = 4;
/// The first bytes of a TLS handshake: its record type and the major version.
const TLS_HANDSHAKE_START: [u8; 2] = [0x16, 0x03];
/// An idle connection releases its buffer if that has more than this many times the room for one read.
const MAX_IDLE_BUFFER_FACTOR: usize = 4;

#[derive(Debug, Error)]
pub(super) enum FrameError {
    #[error("a request of {size} bytes exceeds the limit of {}{}", limit.bytes, limit.origin())]
    TooLarge { size: usize, limit: FrameLimit },
    #[error("the first bytes are not a Kafka request{0}")]
    NotKafka(&'static str),
}

/// The largest frame that a client may send now.
#[derive(Clone, Copy, Debug)]
pub(super) struct FrameLimit {
    pub(super) bytes: usize,
    pub(super) is_authenticated: bool,
}

impl FrameLimit {
    fn origin(self) -> &'static str {
        if self.is_authenticated { " (limits.request_bytes)" } else { " before authentication" }
    }
}

/// A complete frame, with its share of the memory budget if it is large.
pub(super) struct RequestFrame {
    pub(super) bytes: Bytes,
    pub(super) memory: Option<MemoryShare>,
}

#[derive(Clone, Copy, PartialEq)]
enum ReadSize {
    /// For a client that is quiet or not authenticated.
    Small,
    /// For a client that has filled the buffer.
    Large,
}

impl ReadSize {
    fn bytes(self) -> usize {
        match self {
            Self::Small => limits::RECEIVE_BUFFER_SMALL,
            Self::Large => limits::RECEIVE_BUFFER_LARGE,
        }
    }
}

pub(super) struct FrameReader {
    buffer: BytesMut,
    /// The memory of the frame that is being received, if it is large.
    memory: Option<MemoryShare>,
    pub(super) budget: AddressBudget,
    /// Whether the reader waits for the memory budget, and not for the client.
    waits_for_memory: bool,
    read_size: ReadSize,
    discarded_bytes: usize,
    bytes_to_discard: usize,
}

impl FrameReader {
    pub(super) fn new(budget: AddressBudget) -> Self {
        Self {
            buffer: BytesMut::new(),
            memory: None,
            budget,
            waits_for_memory: false,
            read_size: ReadSize::Small,
            discarded_bytes: 0,
            bytes_to_discard: 0,
        }
    }

    /// The first `length` bytes of the frame that is being received, when they are there.
    pub(super) fn first_bytes(&self, length: usize) -> Option<Bytes> {
        self.buffer.get(LENGTH_BYTES..LENGTH_BYTES + length).map(Bytes::copy_from_slice)
    }

    /// Discards the frame of `size` bytes that is being received.
    pub(super) fn discard_frame(&mut self, size: usize) {
        self.discarded_bytes = 0;
        self.bytes_to_discard = LENGTH_BYTES + size;
        self.discard_received();
    }

    pub(super) fn is_discarding(&self) -> bool {
        self.bytes_to_discard > 0
    }

    fn discard_received(&mut self) {
        let count = self.bytes_to_discard.min(self.buffer.len());
        self.buffer.advance(count);
        self.discarded_bytes += count;
        self.bytes_to_discard -= count;
    }

    /// Takes the next frame (without its length) if it has arrived completely.
    pub(super) fn next_frame(&mut self, limit: FrameLimit) -> Result<Option<RequestFrame>, FrameError> {
        let Some(size) = self.frame_size(limit)? else { return Ok(None) };
        if self.buffer.len() < LENGTH_BYTES + size {
            return Ok(None);
        }

        self.buffer.advance(LENGTH_BYTES);
        let bytes = self.buffer.split_to(size).freeze();
        let is_frame_larger_than_read = size > limits::RECEIVE_BUFFER_LARGE;
        let is_little_left = self.buffer.len() < limits::RECEIVE_BUFFER_LARGE;
        if is_frame_larger_than_read && is_little_left {
            // The few remaining bytes move to a new buffer. In the old one, they would keep the frame's memory
            // allocated.
            self.buffer = BytesMut::from(&self.buffer[..]);
        }
        Ok(Some(RequestFrame { bytes, memory: self.memory.take() }))
    }

    pub(super) fn has_partial_frame(&self) -> bool {
        !self.buffer.is_empty() || self.is_discarding()
    }

    pub(super) fn received_bytes(&self) -> usize {
        if self.is_discarding() { self.discarded_bytes } else { self.buffer.len() }
    }

    pub(super) fn waits_for_memory(&self) -> bool {
        self.waits_for_memory
    }

    /// Missing bytes of the frame that is being received. 0 before its length is there.
    pub(super) fn missing_bytes(&self, limit: FrameLimit) -> usize {
        match self.frame_size(limit) {
            Ok(Some(size)) => (LENGTH_BYTES + size).saturating_sub(self.buffer.len()),
            _ => 0,
        }
    }

    /// Reads more bytes and returns their number, which is 0 if the client has closed its side. Cancel safe.
    pub(super) async fn read(&mut self, source: &mut (impl AsyncRead + Unpin), limit: FrameLimit) -> io::Result<usize> {
        let missing_bytes = self.missing_bytes(limit);
        let received_bytes = self.buffer.len();
        let growth_bytes = self.growth_bytes(missing_bytes);

        // A frame that has taken memory stays large, even when only a few bytes are missing.
        let is_large_frame = missing_bytes > limits::RECEIVE_BUFFER_SMALL || self.memory.is_some();
        // Unauthenticated clients do not use the budget. Their frame limit is small enough.
        if limit.is_authenticated && is_large_frame {
            let frame_bytes_after_read = received_bytes + growth_bytes.min(missing_bytes);
            self.wait_for_budget(frame_bytes_after_read).await;
        }
        self.make_room(missing_bytes, growth_bytes);

        let free_bytes = self.free_bytes();
        let read_bytes = source.read_buf(&mut self.buffer).await?;

        // A busy client gets large reads from now on, and a client that has become quiet gets small ones again.
        let has_filled_buffer = read_bytes == free_bytes;
        let is_small_new_request = read_bytes < limits::RECEIVE_BUFFER_SMALL / 2 && missing_bytes == 0;
        if has_filled_buffer && limit.is_authenticated {
            self.read_size = ReadSize::Large;
        } else if is_small_new_request {
            self.read_size = ReadSize::Small;
        }

        self.discard_received();
        Ok(read_bytes)
    }

    /// Waits until the frame that is being received has `frame_bytes` of the memory budget.
    async fn wait_for_budget(&mut self, frame_bytes: usize) {
        let share = self.memory.get_or_insert_default();
        // If this future is cancelled while it waits, the flag stays set, so the caller can see the cause of the delay.
        self.waits_for_memory = true;
        self.budget.increase(share, frame_bytes).await;
        self.waits_for_memory = false;
    }

    fn make_room(&mut self, missing_bytes: usize, growth_bytes: usize) {
        self.release_idle_buffer(growth_bytes);
        if self.free_bytes() < self.room_needed(missing_bytes) {
            self.buffer.reserve(growth_bytes);
        }
    }

    /// By how much the buffer may grow for the next read of a frame that lacks `missing_bytes`.
    fn growth_bytes(&self, missing_bytes: usize) -> usize {
        let read_bytes = self.read_size.bytes();
        if missing_bytes <= read_bytes {
            return read_bytes;
        }

        // The buffer at most doubles, so that memory follows the received bytes and not the claimed length.
        let max_growth_bytes = read_bytes.max(self.buffer.len());
        missing_bytes.min(max_growth_bytes)
    }

    /// Frees the buffer of a quiet client, if it is empty and far larger than the next read needs.
    fn release_idle_buffer(&mut self, next_read_bytes: usize) {
        let is_idle = self.buffer.is_empty() && self.read_size == ReadSize::Small;
        if is_idle && self.buffer.capacity() > next_read_bytes * MAX_IDLE_BUFFER_FACTOR {
            self.buffer = BytesMut::new();
        }
    }

    fn free_bytes(&self) -> usize {
        self.buffer.capacity() - self.buffer.len()
    }

    /// The least free room for the next read of a frame that lacks `missing_bytes`. If one read can complete the frame,
    /// its rest has to fit. Otherwise the room for a small read is enough.
    fn room_needed(&self, missing_bytes: usize) -> usize {
        let can_complete_frame = missing_bytes <= self.read_size.bytes();
        if can_complete_frame { missing_bytes.max(limits::RECEIVE_BUFFER_SMALL) } else { limits::RECEIVE_BUFFER_SMALL }
    }

    /// The size of the next frame, or `None` if its length has not arrived yet.
    fn frame_size(&self, limit: FrameLimit) -> Result<Option<usize>, FrameError> {
        let Some(head) = self.buffer.first_chunk::<LENGTH_BYTES>() else { return Ok(None) };
        let size = i32::from_be_bytes(*head);
        match usize::try_from(size) {
            Ok(size) if size <= limit.bytes => Ok(Some(size)),
            _ => Err(explain_invalid_length(*head, limit)),
        }
    }
}

/// Chooses the most helpful error for first bytes that are not an acceptable length.
fn explain_invalid_length(head: [u8; LENGTH_BYTES], limit: FrameLimit) -> FrameError {
    if head.starts_with(&TLS_HANDSHAKE_START) {
        return FrameError::NotKafka(": they look like TLS, but this listener has no TLS");
    }
    if head.iter().all(|byte| byte.is_ascii_graphic() || *byte == b' ') {
        return FrameError::NotKafka(": they look like text, such as HTTP");
    }

    match usize::try_from(i32::from_be_bytes(head)) {
        Ok(size) => FrameError::TooLarge { size, limit },
        Err(_) => FrameError::NotKafka(": the length is negative"),
    }
}
