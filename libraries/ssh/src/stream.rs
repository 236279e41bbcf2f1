//! [`SshStream`]: a TCP connection that a host makes for us.
//!
//! A background task reads the SSH channel and queues its data for the stream, so that one slow reader does not stall
//! the other channels of the connection. Writes go directly to the channel.
//!
//! The channel of a command has no such task to close it, and uses [`CloseOnDrop`] for that.

use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use russh::client::Msg;
use russh::{Channel, ChannelMsg, ChannelReadHalf, ChannelWriteHalf};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

/// How many bytes a stream holds for a slow reader. Beyond that, the library stalls all streams of the connection, so it
/// has to be more than Kafka's clients request at once (`fetch.max.bytes` is 50 MiB).
const MAX_BUFFERED_BYTES: usize = 64 << 20;

/// A TCP connection that the host makes for us. Closed when dropped.
pub struct SshStream {
    incoming: UnboundedReceiver<Incoming>,
    unread: Option<Data>,
    /// How the incoming data has ended, once the reader has reached that point.
    end: Option<End>,
    writer: Box<dyn AsyncWrite + Send + Sync + Unpin>,
    /// Wakes a waiting writer when the channel ends, which russh does not do.
    closed: CloseSignal,
}

enum CloseSignal {
    /// The receiver becomes ready when the channel ends, and must not be polled after that.
    Pending(oneshot::Receiver<()>),
    Fired,
}

struct Data {
    bytes: Bytes,
    /// The share of [`MAX_BUFFERED_BYTES`] that the bytes take until they have been read.
    _space: OwnedSemaphorePermit,
}

enum Incoming {
    Data(Data),
    End(End),
}

#[derive(Clone, Copy)]
enum End {
    /// The other side has sent everything.
    Complete,
    /// The SSH connection ended first.
    Lost,
}

impl SshStream {
    pub(crate) fn new(channel: Channel<Msg>) -> Self {
        let (read_half, write_half) = channel.split();
        let writer = Box::new(write_half.make_writer());
        let (sender, incoming) = unbounded_channel();
        let (closed_sender, closed) = oneshot::channel();

        tokio::spawn(async move {
            receive(read_half, &sender).await;
            drop(closed_sender);
            let _ = write_half.close().await;
        });
        Self { incoming, unread: None, end: None, writer, closed: CloseSignal::Pending(closed) }
    }

    /// Fails once the channel has ended. Until then, registers the task to be woken when it ends.
    fn check_open(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        if let CloseSignal::Pending(receiver) = &mut self.closed
            && Pin::new(receiver).poll(cx).is_pending()
        {
            return Ok(());
        }

        self.closed = CloseSignal::Fired;
        Err(io::Error::new(ErrorKind::BrokenPipe, "the connection through SSH is closed"))
    }
}

/// Queues the channel's data for the stream, until the channel ends or the stream is dropped, which closes `queue`.
async fn receive(mut channel: ChannelReadHalf, queue: &UnboundedSender<Incoming>) {
    let space = Arc::new(Semaphore::new(MAX_BUFFERED_BYTES));
    let mut has_seen_eof = false;
    loop {
        let message = tokio::select! {
            message = channel.wait() => message,
            () = queue.closed() => return,
        };

        match message {
            Some(ChannelMsg::Data { data: bytes }) => {
                let size = u32::try_from(bytes.len()).expect("packets are small");
                let permit = tokio::select! {
                    permit = space.clone().acquire_many_owned(size) => permit.expect("never closed"),
                    () = queue.closed() => return,
                };
                let _ = queue.send(Incoming::Data(Data { bytes, _space: permit }));
            }
            // No more data will come, but the channel stays open for writing.
            Some(ChannelMsg::Eof) => {
                has_seen_eof = true;
                let _ = queue.send(Incoming::End(End::Complete));
            }
            // This may come with or without an EOF before it. The reader stops at the first end in the queue.
            Some(ChannelMsg::Close) => {
                let _ = queue.send(Incoming::End(End::Complete));
                return;
            }
            Some(_) => {}
            None => {
                if !has_seen_eof {
                    let _ = queue.send(Incoming::End(End::Lost));
                }
                return;
            }
        }
    }
}

impl AsyncRead for SshStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        loop {
            if let Some(unread) = &mut self.unread {
                let size = unread.bytes.len().min(buf.remaining());
                buf.put_slice(&unread.bytes[..size]);
                unread.bytes.advance(size);
                if unread.bytes.is_empty() {
                    self.unread = None;
                }
                return Poll::Ready(Ok(()));
            }

            match self.end {
                Some(End::Complete) => return Poll::Ready(Ok(())),
                Some(End::Lost) => {
                    let error = io::Error::new(ErrorKind::ConnectionReset, "the SSH connection was lost");
                    return Poll::Ready(Err(error));
                }
                None => {}
            }

            match ready!(self.incoming.poll_recv(cx)) {
                // Skip an empty packet, because a read of zero bytes would signal the end of the stream.
                Some(Incoming::Data(data)) if data.bytes.is_empty() => {}
                Some(Incoming::Data(data)) => self.unread = Some(data),
                Some(Incoming::End(end)) => self.end = Some(end),
                None => self.end = Some(End::Lost),
            }
        }
    }
}

impl AsyncWrite for SshStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.check_open(cx)?;
        if buf.is_empty() {
            return Poll::Ready(Ok(0));
        }
        Pin::new(&mut self.writer).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.writer).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.check_open(cx).is_err() {
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.writer).poll_shutdown(cx)
    }
}

/// Closes the channel of a command when it is not needed any more.
pub(crate) struct CloseOnDrop(Option<ChannelWriteHalf<Msg>>);

impl CloseOnDrop {
    pub(crate) fn new(channel: ChannelWriteHalf<Msg>) -> Self {
        Self(Some(channel))
    }

    pub(crate) fn channel(&self) -> &ChannelWriteHalf<Msg> {
        self.0.as_ref().expect("present until drop")
    }
}

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        if let Some(channel) = self.0.take()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn(async move { channel.close().await });
        }
    }
}
