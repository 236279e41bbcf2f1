//! The ciphertext between a socket and rustls, in both directions.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use rustls::unbuffered::{EncodeError, EncryptError, InsufficientSizeError};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Buffers are small until a read fills them, because thousands of connections may be idle.
const SMALL_BUFFER_BYTES: usize = 4 << 10;
const LARGE_BUFFER_BYTES: usize = 256 << 10;
/// The same as that of rustls's own buffers.
const MAX_HANDSHAKE_BUFFER_BYTES: usize = 64 << 10;

/// Received bytes: `buffer[start..end]` is not processed yet.
pub(super) struct ReceiveBuffer {
    buffer: Vec<u8>,
    start: usize,
    end: usize,
    /// The buffer grows up to this size.
    max_size: usize,
}

impl ReceiveBuffer {
    pub(super) fn for_handshake(mut received: Vec<u8>) -> Self {
        let end = received.len();
        received.resize(end.max(SMALL_BUFFER_BYTES), 0);
        Self { buffer: received, start: 0, end, max_size: MAX_HANDSHAKE_BUFFER_BYTES }
    }

    pub(super) fn end_handshake(&mut self) {
        self.max_size = LARGE_BUFFER_BYTES;
    }

    /// The bytes that rustls has yet to process. It decrypts them in place.
    pub(super) fn unprocessed(&mut self) -> &mut [u8] {
        &mut self.buffer[self.start..self.end]
    }

    pub(super) fn consume(&mut self, processed_bytes: usize) {
        self.start += processed_bytes;
    }

    /// Reads more bytes and returns their number, which is 0 if the client has closed its side.
    pub(super) fn poll_fill(
        &mut self,
        socket: &mut (impl AsyncRead + Unpin),
        context: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        self.move_unprocessed_to_front();
        self.grow_if_full();
        if self.is_full() {
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::InvalidData, "a TLS message without an end")));
        }

        let mut free_space = ReadBuf::new(&mut self.buffer[self.end..]);
        ready!(Pin::new(socket).poll_read(context, &mut free_space))?;
        let count = free_space.filled().len();
        self.end += count;

        // A read that fills the small buffer shows a busy client, whose next reads get the large one.
        self.grow_if_full();
        Poll::Ready(Ok(count))
    }

    fn move_unprocessed_to_front(&mut self) {
        if self.start > 0 {
            self.buffer.copy_within(self.start..self.end, 0);
            self.end -= self.start;
            self.start = 0;
        }
    }

    fn grow_if_full(&mut self) {
        if self.is_full() && self.buffer.len() < self.max_size {
            self.buffer.resize(self.max_size, 0);
        }
    }

    fn is_full(&self) -> bool {
        self.end == self.buffer.len()
    }
}

/// Encrypted bytes: `buffer[start..end]` is not sent yet.
#[derive(Default)]
pub(super) struct SendBuffer {
    buffer: Vec<u8>,
    start: usize,
    end: usize,
}

impl SendBuffer {
    pub(super) fn unsent_bytes(&self) -> usize {
        self.end - self.start
    }

    /// An idle connection needs no large buffer. All bytes must have been sent.
    pub(super) fn release_if_large(&mut self) {
        if self.buffer.len() > SMALL_BUFFER_BYTES {
            self.buffer = Vec::new();
        }
    }

    /// Adds the bytes that `write` puts into the buffer. If `write` needs more room, the buffer grows and it is called
    /// again.
    pub(super) fn extend(&mut self, mut write: impl FnMut(&mut [u8]) -> Result<usize, WriteError>) -> io::Result<()> {
        let mut result = write(&mut self.buffer[self.end..]);
        if let Err(WriteError::NeedsRoom(required_bytes)) = result {
            self.buffer.resize(self.end + required_bytes, 0);
            result = write(&mut self.buffer[self.end..]);
        }

        let written_bytes = result.map_err(|_| io::Error::other("the connection's keys are used up"))?;
        self.end += written_bytes;
        Ok(())
    }

    pub(super) fn poll_send(
        &mut self,
        socket: &mut (impl AsyncWrite + Unpin),
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        while self.start < self.end {
            match ready!(Pin::new(&mut *socket).poll_write(context, &self.buffer[self.start..self.end]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => self.start += count,
            }
        }
        self.start = 0;
        self.end = 0;
        Poll::Ready(Ok(()))
    }
}

pub(super) enum WriteError {
    /// The buffer needs room for this many bytes.
    NeedsRoom(usize),
    Failed,
}

impl From<EncodeError> for WriteError {
    fn from(error: EncodeError) -> Self {
        match error {
            EncodeError::InsufficientSize(InsufficientSizeError { required_size }) => Self::NeedsRoom(required_size),
            _ => Self::Failed,
        }
    }
}

impl From<EncryptError> for WriteError {
    fn from(error: EncryptError) -> Self {
        match error {
            EncryptError::InsufficientSize(InsufficientSizeError { required_size }) => Self::NeedsRoom(required_size),
            _ => Self::Failed,
        }
    }
}
