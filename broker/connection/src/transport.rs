//! Sends responses. Plaintext connections send file ranges from the page cache without copying them; TLS connections read and encrypt
//! them.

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
        let mut memory: Vec<Bytes> = Vec::with_capacity(parts.len());
        for part in parts {
            match part {
                ByteSource::Memory(bytes) => memory.push(bytes),
                ByteSource::File(range) => {
                    write_memory(self, &mut memory).await?;
                    page_cache::load_into_page_cache(&range).await?;
                    send_file(self, &range).await?;
                }
            }
        }
        write_memory(self, &mut memory).await
    }
}

/// The console's connection within the process.
impl Transport for DuplexStream {
    async fn send(&mut self, pieces: Vec<ByteSource>) -> io::Result<()> {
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
    // The index of the first buffer that still has bytes to write.
    let mut first = 0;
    while first < buffers.len() {
        let mut slices = [IoSlice::new(&[]); MAX_SLICES];
        let mut count = 0;
        for buffer in buffers[first..].iter().take(MAX_SLICES) {
            slices[count] = IoSlice::new(buffer);
            count += 1;
        }

        let mut written = stream.write_vectored(&slices[..count]).await?;
        if written == 0 && buffers[first..].iter().any(|buffer| !buffer.is_empty()) {
            return Err(io::ErrorKind::WriteZero.into());
        }

        // The next write begins behind the bytes that were written, which may be inside a buffer.
        while first < buffers.len() && written >= buffers[first].len() {
            written -= buffers[first].len();
            first += 1;
        }
        if first < buffers.len() {
            buffers[first].advance(written);
        }
    }

    buffers.clear();
    Ok(())
}

/// Sends a range of a file without copying it. A file that is too short is an error, which closes the connection.
/// Otherwise the client would wait for the rest of the frame.
async fn send_file(stream: &mut TcpSocket, range: &FileRange) -> io::Result<()> {
    let mut position = range.position;
    let end = range.position + range.len as u64;
    while position < end {
        let left = (end - position) as usize;
        let sent = stream
            .stream()
            .async_io(Interest::WRITABLE, || {
                linux::send_file(stream.stream(), &*range.file, position, left).map_err(io::Error::from)
            })
            .await?;
        if sent == 0 {
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "a segment file is shorter than its index says"));
        }
        position += sent as u64;
    }
    Ok(())
}

async fn send_encrypted(stream: &mut TlsSocket<TcpSocket>, range: FileRange) -> io::Result<()> {
    let mut buffer = vec![0; range.len.min(limits::TLS_CHUNK)];
    let mut sent = 0;
    while sent < range.len {
        let wanted = (range.len - sent).min(buffer.len());
        let chunk = FileRange { file: Arc::clone(&range.file), position: range.position + sent as u64, len: wanted };
        buffer = page_cache::read(chunk, buffer).await?;
        stream.write_all(&buffer[..wanted]).await?;
        sent += wanted;
    }
    Ok(())
}
