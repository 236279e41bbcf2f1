//! The byte stream under an SSH connection: TCP, a tunnel through a jump host, or a proxy command.

use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

/// How long a write may make no progress. Keep-alive messages cannot detect a lost connection in that state, because
/// they queue behind the stalled data.
pub(crate) const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) trait Transport: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Transport for S {}

/// A transport that fails when writing makes no progress, or when the login has timed out. Without that, the library
/// would keep reading until the other side says something.
pub(crate) struct WatchedTransport<S> {
    inner: S,
    write_timeout: Duration,
    /// The timer of a write that is stalled. `None` while writing makes progress.
    stall_timer: Option<Pin<Box<Sleep>>>,
    /// `None` once the login's deadline has passed.
    login: Option<LoginWatch>,
}

struct LoginWatch {
    deadline: Pin<Box<Sleep>>,
    is_logged_in: Arc<AtomicBool>,
}

impl<S: Transport> WatchedTransport<S> {
    /// `is_logged_in` has to be set within `login_time`.
    pub(crate) fn new(inner: S, write_timeout: Duration, login_time: Duration, is_logged_in: Arc<AtomicBool>) -> Self {
        let login = LoginWatch { deadline: Box::pin(tokio::time::sleep(login_time)), is_logged_in };
        Self { inner, write_timeout, stall_timer: None, login: Some(login) }
    }

    /// Passes on the result of a write, or fails if writing has been stalled for too long.
    fn check<T>(&mut self, cx: &mut Context<'_>, progress: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if progress.is_ready() {
            self.stall_timer = None;
            return progress;
        }

        let stall_timer = self.stall_timer.get_or_insert_with(|| Box::pin(tokio::time::sleep(self.write_timeout)));
        ready!(stall_timer.as_mut().poll(cx));
        let message = format!("write timed out after {} s", self.write_timeout.as_secs());
        Poll::Ready(Err(io::Error::new(ErrorKind::TimedOut, message)))
    }
}

impl<S: Transport> AsyncRead for WatchedTransport<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if let Some(login) = &mut self.login
            && login.deadline.as_mut().poll(cx).is_ready()
        {
            let is_logged_in = login.is_logged_in.load(Ordering::Relaxed);
            self.login = None;
            if !is_logged_in {
                return Poll::Ready(Err(io::Error::new(ErrorKind::TimedOut, "login timed out")));
            }
        }
        Pin::new(&mut self.inner).poll_read(cx, buf)
    }
}

impl<S: Transport> AsyncWrite for WatchedTransport<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let progress = Pin::new(&mut self.inner).poll_write(cx, buf);
        self.check(cx, progress)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let progress = Pin::new(&mut self.inner).poll_flush(cx);
        self.check(cx, progress)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let progress = Pin::new(&mut self.inner).poll_shutdown(cx);
        self.check(cx, progress)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    const SHORT: Duration = Duration::from_millis(20);
    const LONG: Duration = Duration::from_secs(60);

    #[tokio::test]
    async fn write_without_progress_fails_after_the_limit() {
        let (near, _far) = tokio::io::duplex(4);
        let mut transport = WatchedTransport::new(near, SHORT, LONG, Arc::default());
        transport.write_all(b"1234").await.expect("fits into the buffer");
        let error = transport.write_all(b"5").await.expect_err("nobody reads");
        assert_eq!(error.kind(), ErrorKind::TimedOut);
    }

    #[tokio::test]
    async fn silent_transport_ends_unless_the_login_has_succeeded() {
        for is_logged_in in [false, true] {
            let (near, _far) = tokio::io::duplex(4);
            let mut transport = WatchedTransport::new(near, LONG, SHORT, Arc::new(is_logged_in.into()));
            let read = tokio::time::timeout(SHORT * 5, transport.read_u8()).await;
            assert_eq!(read.is_err(), is_logged_in, "{read:?}");
        }
    }
}
