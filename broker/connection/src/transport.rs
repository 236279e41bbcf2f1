//! Writes responses to sockets. Plaintext connections send file ranges from the page cache without copying them; TLS
//! connections read and encrypt them.

use std::collections::VecDeque;
use std::future::Future;
use std::io::{self, IoSlice};

use bytes::Buf;
use lockgate_common::limits;
use lockgate_log::linux;
use lockgate_log::read_slice;
use lockgate_log::store::{BatchSlice, ByteSource, FileRange};
use tokio::io::{AsyncWriteExt, DuplexStream, Interest};
use tokio::time::{Instant, timeout_at};

use super::page_cache;
use super::socket::{Socket, TcpSocket};
use super::tls_socket::TlsSocket;

const MAX_PARTS_PER_SYSTEM_CALL: usize = 64;
/// The most bytes of a file that are brought into the page cache at once. A paused send checks them again.
const FILE_STEP_BYTES: usize = 4 << 20;

pub type UnsentParts = VecDeque<ByteSource>;

#[derive(Debug)]
pub enum SendError {
    /// The socket was full at the time for a pause. Another call continues.
    Paused,
    Failed(io::Error),
}

impl From<io::Error> for SendError {
    fn from(error: io::Error) -> Self {
        Self::Failed(error)
    }
}

/// A client's byte stream.
pub trait Transport: Socket {
    /// Sends the parts in order, and drops each as soon as the socket has taken it. It waits for the client until `pause_at`,
    /// and keeps no buffer with the content of files afterwards.
    fn send(
        &mut self,
        parts: &mut UnsentParts,
        pause_at: Instant,
    ) -> impl Future<Output = Result<(), SendError>> + Send;

    /// The bytes that [`Self::send`] has taken, and that have not reached the client's machine.
    fn queued_bytes(&self) -> usize {
        0
    }

    /// The certificate that the client has presented, in DER.
    fn client_certificate(&self) -> Option<&[u8]> {
        None
    }
}

impl Transport for TcpSocket {
    async fn send(&mut self, parts: &mut UnsentParts, pause_at: Instant) -> Result<(), SendError> {
        while let Some(first_part) = next_part(parts) {
            match first_part {
                ByteSource::Memory(_) => {
                    let written_bytes = write_until(pause_at, write_memory(self, parts)).await?;
                    advance(parts, written_bytes);
                }
                ByteSource::File(range) => send_file(self, range, pause_at).await?,
            }
        }
        Ok(())
    }

    fn queued_bytes(&self) -> usize {
        self.unacknowledged_bytes()
    }
}

/// The connection of the web console, which runs within the broker's process.
impl Transport for DuplexStream {
    async fn send(&mut self, parts: &mut UnsentParts, pause_at: Instant) -> Result<(), SendError> {
        while let Some(first_part) = next_part(parts) {
            match first_part {
                ByteSource::Memory(bytes) => {
                    let written_bytes = write_until(pause_at, self.write(bytes)).await?;
                    bytes.advance(written_bytes);
                }
                ByteSource::File(_) => {
                    // The offset of the slice has no meaning here.
                    let slice = BatchSlice { pieces: vec![first_part.clone()], next_offset: 0 };
                    *first_part = ByteSource::Memory(read_slice(slice).await.map_err(io::Error::other)?);
                }
            }
        }
        Ok(())
    }
}

impl Transport for TlsSocket<TcpSocket> {
    async fn send(&mut self, parts: &mut UnsentParts, pause_at: Instant) -> Result<(), SendError> {
        // After a pause, no file is read before the socket has room again.
        if self.unsent_bytes() > 0 {
            wait_until(pause_at, self.flush()).await?;
        }

        while let Some(first_part) = next_part(parts) {
            match first_part {
                ByteSource::Memory(bytes) => {
                    let written_bytes = write_until(pause_at, self.write(bytes)).await?;
                    bytes.advance(written_bytes);
                }
                ByteSource::File(range) => send_encrypted(self, range, pause_at).await?,
            }
        }
        wait_until(pause_at, self.flush()).await
    }

    fn queued_bytes(&self) -> usize {
        self.unsent_bytes() + self.socket().unacknowledged_bytes()
    }

    fn client_certificate(&self) -> Option<&[u8]> {
        Some(self.peer_certificates()?.first()?.as_ref())
    }
}

/// Drops the parts that are sent, and returns the next one.
fn next_part(parts: &mut UnsentParts) -> Option<&mut ByteSource> {
    while parts.front().is_some_and(ByteSource::is_empty) {
        parts.pop_front();
    }
    parts.front_mut()
}

/// Runs a cancel safe operation of the socket.
async fn wait_until<T>(pause_at: Instant, operation: impl Future<Output = io::Result<T>>) -> Result<T, SendError> {
    match timeout_at(pause_at, operation).await {
        Ok(result) => Ok(result?),
        Err(_elapsed) => Err(SendError::Paused),
    }
}

/// Runs one write of at least one byte, and returns the number of bytes that the socket has taken.
async fn write_until(pause_at: Instant, write: impl Future<Output = io::Result<usize>>) -> Result<usize, SendError> {
    match wait_until(pause_at, write).await? {
        0 => Err(SendError::Failed(io::ErrorKind::WriteZero.into())),
        written_bytes => Ok(written_bytes),
    }
}

/// Writes from the parts before the first file range, with one system call.
async fn write_memory(stream: &mut TcpSocket, parts: &UnsentParts) -> io::Result<usize> {
    let mut slices = [IoSlice::new(&[]); MAX_PARTS_PER_SYSTEM_CALL];
    let mut slice_count = 0;
    for (slice, part) in slices.iter_mut().zip(parts) {
        let ByteSource::Memory(bytes) = part else { break };
        *slice = IoSlice::new(bytes);
        slice_count += 1;
    }
    stream.write_vectored(&slices[..slice_count]).await
}

/// Removes the bytes that [`write_memory`] has written, which may end inside a part.
fn advance(parts: &mut UnsentParts, mut byte_count: usize) {
    while let Some(ByteSource::Memory(bytes)) = parts.front_mut() {
        if byte_count < bytes.len() {
            bytes.advance(byte_count);
            return;
        }
        byte_count -= bytes.len();
        parts.pop_front();
    }
}

fn advance_range(range: &mut FileRange, byte_count: usize) {
    range.position += byte_count as u64;
    range.len -= byte_count;
}

/// Sends the start of a range without copying it. A file that is too short is an error, which closes the connection.
/// Otherwise the client would wait for the rest of the frame.
async fn send_file(socket: &TcpSocket, range: &mut FileRange, pause_at: Instant) -> Result<(), SendError> {
    let mut step = FileRange { len: range.len.min(FILE_STEP_BYTES), ..range.clone() };
    // Sending bytes that are not cached would block this async worker on the disk.
    page_cache::load_into_page_cache(&step).await?;

    let stream = socket.stream();
    while step.len > 0 {
        let write = stream.async_io(Interest::WRITABLE, || {
            linux::send_file(stream, &*step.file, step.position, step.len).map_err(io::Error::from)
        });
        let sent_bytes = wait_until(pause_at, write).await?;
        if sent_bytes == 0 {
            let reason = "a segment file is shorter than its index says";
            return Err(SendError::Failed(io::Error::new(io::ErrorKind::UnexpectedEof, reason)));
        }
        advance_range(&mut step, sent_bytes);
        advance_range(range, sent_bytes);
    }
    Ok(())
}

async fn send_encrypted(
    stream: &mut TlsSocket<TcpSocket>,
    range: &mut FileRange,
    pause_at: Instant,
) -> Result<(), SendError> {
    let mut buffer = vec![0; range.len.min(limits::TLS_CHUNK)];
    while range.len > 0 {
        let chunk_len = range.len.min(buffer.len());
        buffer = page_cache::read(FileRange { len: chunk_len, ..range.clone() }, buffer).await?;

        let mut rest = &buffer[..chunk_len];
        while !rest.is_empty() {
            let written_bytes = write_until(pause_at, stream.write(rest)).await?;
            rest = &rest[written_bytes..];
            advance_range(range, written_bytes);
        }
    }
    Ok(())
}
