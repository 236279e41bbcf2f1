//! Moves bytes from one socket to another inside the kernel, through a pipe. A connection borrows a pipe only while it has
//! bytes to forward, so an idle connection needs no buffer.

use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;

use lockgate_log::descriptors::ConnectionDescriptor;
use lockgate_monitoring::metrics::Counter;
use parking_lot::Mutex;
use rustix::pipe::{PipeFlags, SpliceFlags, fcntl_setpipe_size, pipe_with, splice};
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::limits::IDLE_PIPES;

/// Larger pipes need fewer system calls.
const PIPE_BYTES: usize = 256 << 10;

struct Pipe {
    reader: OwnedFd,
    writer: OwnedFd,
    /// Counts both ends of the pipe as open file descriptors.
    _descriptors: [ConnectionDescriptor; 2],
}

#[derive(Default)]
pub(super) struct Pipes(Mutex<Vec<Pipe>>);

impl Pipes {
    /// Copies until `from` ends, and then shuts down writing to `to`. Fails if `to` accepts no bytes for `stall_timeout`.
    pub(super) async fn copy(
        &self,
        from: &TcpStream,
        to: &TcpStream,
        stall_timeout: Duration,
        forwarded_bytes: &Counter,
    ) -> io::Result<()> {
        loop {
            let (pipe, received_bytes) = from.async_io(Interest::READABLE, || self.fill(from)).await?;

            let mut unsent_bytes = received_bytes;
            while unsent_bytes > 0 {
                let write = to.async_io(Interest::WRITABLE, || {
                    Ok(splice(&pipe.reader, None, to, None, unsent_bytes, SpliceFlags::NONBLOCK)?)
                });
                let sent_bytes = timeout(stall_timeout, write).await??;
                unsent_bytes -= sent_bytes;
            }
            self.put_back(pipe);

            forwarded_bytes.inc_by(received_bytes as u64);
            if received_bytes == 0 {
                return Ok(rustix::net::shutdown(to, rustix::net::Shutdown::Write)?);
            }
            // Yields now and then, because sockets that are always ready would never let other tasks run.
            tokio::task::coop::consume_budget().await;
        }
    }

    /// Moves the bytes that a socket has received into an empty pipe. Returns the pipe and the number of bytes in it, which is 0
    /// at the end of the stream.
    fn fill(&self, from: &TcpStream) -> io::Result<(Pipe, usize)> {
        let pipe = self.take()?;
        match splice(from, None, &pipe.writer, None, PIPE_BYTES, SpliceFlags::NONBLOCK) {
            Ok(count) => Ok((pipe, count)),
            Err(error) => {
                self.put_back(pipe);
                Err(error.into())
            }
        }
    }

    fn take(&self) -> io::Result<Pipe> {
        if let Some(pipe) = self.0.lock().pop() {
            return Ok(pipe);
        }

        let (reader, writer) = pipe_with(PipeFlags::CLOEXEC | PipeFlags::NONBLOCK)?;
        // If the user's limit for pipes is reached, this fails and the pipe stays smaller.
        _ = fcntl_setpipe_size(&writer, PIPE_BYTES);
        Ok(Pipe { reader, writer, _descriptors: [ConnectionDescriptor::acquire(), ConnectionDescriptor::acquire()] })
    }

    fn put_back(&self, pipe: Pipe) {
        let mut idle = self.0.lock();
        if idle.len() < IDLE_PIPES {
            idle.push(pipe);
        }
    }
}
