//! Sends responses. Plaintext connections send file ranges from the page cache without copying them; TLS connections
//! read and encrypt them.

use std::future::Future;
use std::io::{self, IoSlice};
use std::sync::Arc;

use bytes::{Buf, Bytes};
use lockgate_common::limits;
use lockgate_log::linux;
use lockgate_log::read_slice;
use lockgate_log::store::{BatchSlice, ByteSource, FileRange};
use tokio::io::{AsyncWriteExt, DuplexStream, Interest};

use super::page_cache;
use super::socket::{Socket, TcpSocket};
use super::tls_socket::TlsSocket;

/// Maximum number of response parts per system call.
const MAX_SLICES: usize = 64;

/// A client's byte stream.
pub trait Transport: Socket {
    /// Sends the parts in order.
    fn send(&mut self, parts: Vec<ByteSource>) -> impl Future<Output = io::Result<()>> + Send;

    /// The certificate that the client has presented, in DER.
    fn client_certificate(&self) -> Option<&[u8]> {
        None
    }
}

impl Transport for TcpSocket {
    async fn send(&mut self, parts: Vec<ByteSource>) -> io::Result<()> {
        // Consecutive parts in memory are collected, so that one system call can write them together.
        let mut buffers: Vec<Bytes> = Vec::with_capacity(parts.len());
        for part in parts {
            match part {
                ByteSource::Memory(bytes) => buffers.push(bytes),
                ByteSource::File(range) => {
                    write_memory(self, &mut buffers).await?;
                    // Sending bytes that are not cached would block this async worker on the disk.
                    page_cache::load_into_page_cache(&range).await?;
                    send_file(self, &range).await?;
                }
            }
        }
        write_memory(self, &mut buffers).await
    }
}

/// The connection of the web console, which runs within the broker's process.
impl Transport for DuplexStream {
    async fn send(&mut self, pieces: Vec<ByteSource>) -> io::Result<()> {
        // The pieces are wrapped in a slice only so that `read_slice` joins them. Its offset has no meaning here.
        let bytes = read_slice(BatchSlice { pieces, next_offset: 0 }).await.map_err(io::Error::other)?;
        self.write_all(&bytes).await
    }
}

impl Transport for TlsSocket<TcpSocket> {
    async fn send(&mut self, parts: Vec<ByteSource>) -> io::Result<()> {
        for part in parts {
            match part {
                ByteSource::Memory(bytes) => self.write_all(&bytes).await?,
                ByteSource::File(range) => send_encrypted(self, range).await?,
            }
        }
        self.flush().await
    }

    fn client_certificate(&self) -> Option<&[u8]> {
        Some(self.peer_certificates()?.first()?.as_ref())
    }
}

/// Writes and clears all buffers, many per system call.
async fn write_memory(stream: &mut TcpSocket, buffers: &mut Vec<Bytes>) -> io::Result<()> {
    let mut unwritten_buffers = &mut buffers[..];
    while !unwritten_buffers.is_empty() {
        let mut slices = [IoSlice::new(&[]); MAX_SLICES];
        let slice_count = unwritten_buffers.len().min(MAX_SLICES);
        for (slice, buffer) in slices.iter_mut().zip(unwritten_buffers.iter()) {
            *slice = IoSlice::new(buffer);
        }

        let written_bytes = stream.write_vectored(&slices[..slice_count]).await?;
        if written_bytes == 0 && unwritten_buffers.iter().any(|buffer| !buffer.is_empty()) {
            return Err(io::ErrorKind::WriteZero.into());
        }
        unwritten_buffers = skip_bytes(unwritten_buffers, written_bytes);
    }

    buffers.clear();
    Ok(())
}

/// Returns the buffers without their first `byte_count` bytes, which may end inside a buffer.
fn skip_bytes(buffers: &mut [Bytes], mut byte_count: usize) -> &mut [Bytes] {
    for (index, buffer) in buffers.iter_mut().enumerate() {
        if byte_count < buffer.len() {
            buffer.advance(byte_count);
            return &mut buffers[index..];
        }
        byte_count -= buffer.len();
    }
    &mut []
}

/// Sends a range of a file without copying it. A file that is too short is an error, which closes the connection.
/// Otherwise the client would wait for the rest of the frame.
async fn send_file(stream: &mut TcpSocket, range: &FileRange) -> io::Result<()> {
    let mut position = range.position;
    let end = range.position + range.len as u64;
    while position < end {
        let remaining_bytes = (end - position) as usize;
        let sent_bytes = stream
            .stream()
            .async_io(Interest::WRITABLE, || {
                linux::send_file(stream.stream(), &*range.file, position, remaining_bytes).map_err(io::Error::from)
            })
            .await?;
        if sent_bytes == 0 {
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "a segment file is shorter than its index says"));
        }
        position += sent_bytes as u64;
    }
    Ok(())
}

async fn send_encrypted(stream: &mut TlsSocket<TcpSocket>, range: FileRange) -> io::Result<()> {
    let mut buffer = vec![0; range.len.min(limits::TLS_CHUNK)];
    let mut sent_bytes = 0;
    while sent_bytes < range.len {
        let chunk_len = (range.len - sent_bytes).min(buffer.len());
        let position = range.position + sent_bytes as u64;
        let chunk = FileRange { file: Arc::clone(&range.file), position, len: chunk_len };

        buffer = page_cache::read(chunk, buffer).await?;
        stream.write_all(&buffer[..chunk_len]).await?;
        sent_bytes += chunk_len;
    }
    Ok(())
}
