//! Moves bytes from one socket to another through a buffer, on systems without splice.

use std::io;
use std::time::Duration;

use lockgate_monitoring::metrics::Counter;
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::time::timeout;

const PIECE_BYTES: usize = 32 << 10;

/// Has the interface of the type in `splice.rs`, but needs no pipes.
#[derive(Default)]
pub(super) struct Pipes(());

impl Pipes {
    /// Copies until `from` ends, and then shuts down writing to `to`. Fails if `to` accepts no bytes for `stall_timeout`.
    pub(super) async fn copy(
        &self,
        from: &TcpStream,
        to: &TcpStream,
        stall_timeout: Duration,
        forwarded_bytes: &Counter,
    ) -> io::Result<()> {
        let mut piece = vec![0; PIECE_BYTES];
        loop {
            let count = from.async_io(Interest::READABLE, || Ok(rustix::io::read(from, &mut piece[..])?)).await?;
            if count == 0 {
                return Ok(rustix::net::shutdown(to, rustix::net::Shutdown::Write)?);
            }

            let mut sent = 0;
            while sent < count {
                let write = || Ok(rustix::io::write(to, &piece[sent..count])?);
                let written = timeout(stall_timeout, to.async_io(Interest::WRITABLE, write)).await??;
                sent += written;
            }
            forwarded_bytes.inc_by(count as u64);

            // Yields now and then, because sockets that are always ready would never let other tasks run.
            tokio::task::coop::consume_budget().await;
        }
    }
}
