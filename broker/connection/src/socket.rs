//! A client's socket that wakes its reader only when enough bytes have arrived.
//!
//! Otherwise each TLS record wakes the reader, and a frame may have a hundred of them. With librdkafka over TLS, that
//! took most of the broker's processor time.

use std::io::{self, IoSlice};
use std::os::fd::{AsFd, AsRawFd};
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// The default low-water mark: the number of received bytes that wakes the reader.
const WAKE_AT_ANY_BYTE: usize = 1;
/// A smaller low-water mark is not worth a system call.
const MIN_LOW_WATER_BYTES: usize = 16 << 10;
/// A larger low-water mark would stop the client from sending, because the receive buffer would be full.
const MAX_LOW_WATER_BYTES: usize = 64 << 10;

/// A byte stream that can wait for a number of bytes.
pub trait Socket: AsyncRead + AsyncWrite + Unpin + Send {
    /// Announces that the reader needs at least this many more bytes, and does not have to wake before. If they never
    /// come, it waits forever.
    fn expect(&mut self, bytes: usize);
}

/// A client's TCP connection.
pub struct TcpSocket {
    stream: TcpStream,
    low_water: usize,
}

impl TcpSocket {
    pub fn new(stream: TcpStream) -> Self {
        Self { stream, low_water: WAKE_AT_ANY_BYTE }
    }

    pub(super) fn stream(&self) -> &TcpStream {
        &self.stream
    }

    /// The written bytes that the client's machine has not acknowledged, or 0 if the system does not tell.
    pub(super) fn unacknowledged_bytes(&self) -> usize {
        let mut bytes: libc::c_int = 0;
        // SAFETY: the descriptor is open as long as the stream is borrowed, and the request writes one int.
        let status = unsafe { libc::ioctl(self.stream.as_raw_fd(), libc::TIOCOUTQ, &raw mut bytes) };
        if status == 0 { usize::try_from(bytes).unwrap_or(0) } else { 0 }
    }
}

impl Socket for TcpSocket {
    fn expect(&mut self, bytes: usize) {
        let low_water = if bytes < MIN_LOW_WATER_BYTES { WAKE_AT_ANY_BYTE } else { bytes.min(MAX_LOW_WATER_BYTES) };
        if low_water == self.low_water {
            return;
        }

        // No wakeup is lost: if enough bytes are there already, setting the option wakes the reader
        // (`tcp_set_rcvlowat`).
        let result = set_low_water(&self.stream, low_water);
        if result.is_ok() {
            self.low_water = low_water;
        }
    }
}

/// Sets `SO_RCVLOWAT`, for which no dependency has a safe function.
fn set_low_water(socket: &impl AsFd, bytes: usize) -> io::Result<()> {
    let value = libc::c_int::try_from(bytes).map_err(io::Error::other)?;
    // SAFETY: the descriptor is open as long as it is borrowed, and the option's value is an int that lives across the
    // call.
    let status = unsafe {
        libc::setsockopt(
            socket.as_fd().as_raw_fd(),
            libc::SOL_SOCKET,
            libc::SO_RCVLOWAT,
            (&raw const value).cast(),
            size_of_val(&value) as libc::socklen_t,
        )
    };
    if status == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

impl AsyncRead for TcpSocket {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, out)
    }
}

impl AsyncWrite for TcpSocket {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

impl Socket for tokio::io::DuplexStream {
    fn expect(&mut self, _: usize) {}
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use tokio::time::timeout;

    use super::*;

    async fn connected() -> (TcpSocket, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("bound");
        let address = listener.local_addr().expect("an address");
        let (accepted, client) = tokio::join!(listener.accept(), TcpStream::connect(address));
        (TcpSocket::new(accepted.expect("accepted").0), client.expect("connected"))
    }

    #[tokio::test]
    async fn reader_wakes_when_expected_bytes_arrived() {
        let (mut socket, mut client) = connected().await;
        let mut buffer = vec![0; 256 << 10];
        client.write_all(&[1; 1_000]).await.expect("sent");
        assert_eq!(socket.read(&mut buffer).await.expect("the first bytes"), 1_000);
        socket.expect(30_000);
        client.write_all(&[2; 20_000]).await.expect("sent");
        let early_read = timeout(Duration::from_millis(300), socket.read(&mut buffer)).await;
        // The runtime may read before it waits, but these bytes do not wake it.
        let received = early_read.map_or(0, |read| read.expect("read"));
        socket.expect(30_000 - received);
        client.write_all(&[3; 10_000]).await.expect("sent");
        let mut rest = 30_000 - received;
        while rest > 0 {
            socket.expect(rest);
            let read = timeout(Duration::from_secs(10), socket.read(&mut buffer)).await;
            rest -= read.expect("woken").expect("read");
        }
    }

    #[tokio::test]
    async fn earlier_bytes_count_as_expected() {
        let (mut socket, mut client) = connected().await;
        socket.expect(usize::MAX);
        client.write_all(&[1; 100]).await.expect("sent");
        tokio::time::sleep(Duration::from_millis(100)).await;
        socket.expect(100);
        let read = timeout(Duration::from_secs(10), socket.read(&mut [0; 200])).await;
        assert_eq!(read.expect("woken").expect("read"), 100);
    }

    #[tokio::test]
    async fn reader_wakes_when_client_disconnects() {
        let (mut socket, mut client) = connected().await;
        socket.expect(usize::MAX);
        client.write_all(&[1; 100]).await.expect("sent");
        drop(client);
        let mut all = Vec::new();
        let read = timeout(Duration::from_secs(10), socket.read_to_end(&mut all)).await;
        assert_eq!(read.expect("woken").expect("read"), 100);
    }
}
