//! Reads the header of the PROXY protocol.

use std::io;

use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

/// Reads the header of the PROXY protocol that may precede a TLS handshake, without validating it.
/// Returns `None`, and consumes no bytes, if the connection has no such header.
pub async fn read_proxy_header(stream: &mut TcpStream) -> io::Result<Option<Vec<u8>>> {
    let mut first_byte = [0];
    // A TCP probe closes without sending anything, which must not count as a missing header.
    if stream.peek(&mut first_byte).await? == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }

    // Version 1 begins with "PROXY", and version 2 with "\r\n". TLS begins with neither.
    match &first_byte {
        b"P" => read_proxy_v1_header(stream).await.map(Some),
        b"\r" => read_proxy_v2_header(stream).await.map(Some),
        _ => Ok(None),
    }
}

/// Version 1 is a line of text. It is read byte by byte, so that the TLS handshake after it stays in the socket.
async fn read_proxy_v1_header(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    /// The limit in the protocol's specification (bytes).
    const LONGEST_LINE: usize = 107;

    let mut header = Vec::with_capacity(LONGEST_LINE);
    while !header.ends_with(b"\n") && header.len() < LONGEST_LINE {
        header.push(stream.read_u8().await?);
    }
    Ok(header)
}

/// Version 2 begins with 16 bytes, of which the last two are the length of the rest.
async fn read_proxy_v2_header(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut header = vec![0; 16];
    stream.read_exact(&mut header).await?;

    let length = u16::from_be_bytes([header[14], header[15]]);
    stream.take(length.into()).read_to_end(&mut header).await?;
    Ok(header)
}
