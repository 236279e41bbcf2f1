//! Many requests in flight on one connection.
//!
//! A request is written as soon as it is started, whatever is still unanswered, so all that wait share one round trip. A
//! broker carries out a connection's requests in order and answers them in order. So a read that is started after a change
//! sees that change.
//!
//! One task owns the socket. It ends with the first failure, or when neither the [`Pipeline`] nor a [`PendingResponse`] is left.

use std::future::{Future, pending};
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, ReadHalf, WriteHalf};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{oneshot, watch};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::ConnectionError;
use super::stream::{AnyRequest, FrameReader, MessageStream, Socket, encode_frame, response_body, throttle_time};

type Reply = oneshot::Sender<Result<Bytes, ConnectionError>>;

/// Whether a broker answers a request. Only Produce with `acks=0` gets no response.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Expect {
    Response,
    Nothing,
}

pub(crate) struct Pipeline {
    requests: UnboundedSender<QueuedRequest>,
    latest_correlation_id: Mutex<i32>,
    task: Arc<SocketTask>,
}

struct SocketTask {
    handle: AbortHandle,
    /// Whether a caller has stopped waiting. Its request may be stuck, and would hold up all later ones.
    has_cancelled_request: AtomicBool,
}

impl Drop for SocketTask {
    fn drop(&mut self) {
        self.handle.abort();
    }
}

struct QueuedRequest {
    frame: BytesMut,
    expect: Expect,
    caller: Caller,
}

/// Who waits for a response, and how that is read.
struct Caller {
    correlation_id: i32,
    api_key: i16,
    version: i16,
    header_version: i16,
    reply: Reply,
}

/// The body of a response to come. Dropping it cancels the request if that is not written yet.
pub(crate) struct PendingResponse {
    reply: oneshot::Receiver<Result<Bytes, ConnectionError>>,
    task: Arc<SocketTask>,
    is_done: bool,
}

impl Future for PendingResponse {
    type Output = Result<Bytes, ConnectionError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let reply = ready!(Pin::new(&mut self.reply).poll(context));
        self.is_done = true;
        Poll::Ready(reply.unwrap_or_else(|_| Err(io::Error::other("an earlier request on it failed").into())))
    }
}

impl Drop for PendingResponse {
    fn drop(&mut self) {
        if !self.is_done {
            self.task.has_cancelled_request.store(true, Ordering::Relaxed);
        }
    }
}

impl Pipeline {
    /// Takes over an idle stream. A request's `request_timeout` counts from the response to the one before it.
    pub(super) fn new(stream: MessageStream, request_timeout: Duration) -> Self {
        let MessageStream { socket, frames, correlation_id, .. } = stream;
        let (requests, queue) = unbounded_channel();
        let handle = tokio::spawn(serve_socket(socket, frames, queue, request_timeout)).abort_handle();
        let task = Arc::new(SocketTask { handle, has_cancelled_request: AtomicBool::new(false) });
        Self { requests, latest_correlation_id: Mutex::new(correlation_id), task }
    }

    /// Whether new requests should use this connection.
    pub(super) fn is_open(&self) -> bool {
        !self.requests.is_closed() && !self.task.has_cancelled_request.load(Ordering::Relaxed)
    }

    pub(super) fn start(
        &self,
        version: i16,
        request: &dyn AnyRequest,
        expect: Expect,
    ) -> Result<PendingResponse, ConnectionError> {
        let mut latest_id = self.latest_correlation_id.lock().expect("the lock is not poisoned");
        let correlation_id = latest_id.wrapping_add(1);
        *latest_id = correlation_id;
        let frame = encode_frame(version, correlation_id, request)?;

        let (sender, receiver) = oneshot::channel();
        let caller = Caller {
            correlation_id,
            api_key: request.api_key(),
            version,
            header_version: request.response_header_version(version),
            reply: sender,
        };
        self.requests.send(QueuedRequest { frame, expect, caller }).map_err(|_| ConnectionError::NotSent)?;
        Ok(PendingResponse { reply: receiver, task: Arc::clone(&self.task), is_done: false })
    }
}

async fn serve_socket(
    socket: Box<dyn Socket>,
    frames: FrameReader,
    mut queue: UnboundedReceiver<QueuedRequest>,
    request_timeout: Duration,
) {
    let (read_half, write_half) = tokio::io::split(socket);
    let (written, callers) = unbounded_channel();
    let (throttle_sender, throttled_until) = watch::channel(Instant::now());
    let writer = RequestWriter { socket: write_half, written, throttled_until, request_timeout };
    let mut reader = ResponseReader {
        socket: BufReader::new(read_half),
        frames,
        callers,
        throttled_until: throttle_sender,
        request_timeout,
    };

    let write = async {
        writer.run(&mut queue).await;
        refuse_queued(&mut queue);
        // The responses to the requests that were written may still arrive.
        pending::<()>().await;
    };
    // Reading comes first, so that no request is written to a connection that is known to be closed.
    tokio::select! {
        biased;
        () = reader.run() => {}
        () = write => {}
    }
    refuse_queued(&mut queue);
}

/// Closes the queue, and tells its callers that their requests were not sent.
fn refuse_queued(queue: &mut UnboundedReceiver<QueuedRequest>) {
    queue.close();
    while let Ok(request) = queue.try_recv() {
        let _ = request.caller.reply.send(Err(ConnectionError::NotSent));
    }
}

struct RequestWriter {
    socket: WriteHalf<Box<dyn Socket>>,
    /// Passes each caller on to the [`ResponseReader`].
    written: UnboundedSender<Caller>,
    throttled_until: watch::Receiver<Instant>,
    request_timeout: Duration,
}

impl RequestWriter {
    /// Writes the requests until that fails, or the queue is closed.
    async fn run(mut self, queue: &mut UnboundedReceiver<QueuedRequest>) {
        while let Some(QueuedRequest { frame, expect, caller }) = queue.recv().await {
            // The broker reads no request before its throttle time is over (KIP-219).
            let throttled_until = *self.throttled_until.borrow();
            if Instant::now() < throttled_until {
                sleep_until(throttled_until).await;
            }
            if caller.reply.is_closed() {
                continue;
            }

            let is_written = match expect {
                // The reader gets the caller first, because it also reports a write that fails or takes too long.
                Expect::Response => self.written.send(caller).is_ok() && self.write(&frame).await.is_ok(),
                Expect::Nothing => self.write_and_confirm(&frame, caller.reply).await,
            };
            if !is_written {
                return;
            }
        }
    }

    async fn write(&mut self, frame: &[u8]) -> io::Result<()> {
        self.socket.write_all(frame).await?;
        self.socket.flush().await
    }

    /// Returns whether the frame was written.
    async fn write_and_confirm(&mut self, frame: &[u8], reply: Reply) -> bool {
        let request_timeout = self.request_timeout;
        let result = match timeout(request_timeout, self.write(frame)).await {
            Ok(Ok(())) => Ok(Bytes::new()),
            Ok(Err(error)) => Err(error.into()),
            Err(_elapsed) => Err(ConnectionError::Timeout),
        };
        let is_written = result.is_ok();
        let _ = reply.send(result);
        is_written
    }
}

struct ResponseReader {
    socket: BufReader<ReadHalf<Box<dyn Socket>>>,
    frames: FrameReader,
    /// The callers whose requests are written, in order.
    callers: UnboundedReceiver<Caller>,
    throttled_until: watch::Sender<Instant>,
    request_timeout: Duration,
}

impl ResponseReader {
    /// Delivers the responses until one fails, or the connection ends.
    async fn run(&mut self) {
        while let Some(caller) = self.next_caller().await {
            let response = self.read_response(&caller).await;
            let has_failed = response.is_err();
            // Sending fails when the call was cancelled.
            let _ = caller.reply.send(response);
            if has_failed {
                return;
            }
        }
    }

    /// `None` when the connection has ended. A server sends nothing unasked, so a readable idle socket counts as closed.
    async fn next_caller(&mut self) -> Option<Caller> {
        tokio::select! {
            biased;
            caller = self.callers.recv() => return caller,
            _ = self.socket.fill_buf() => {}
        }
        // `recv` may have yielded to other tasks although a caller waits.
        self.callers.try_recv().ok()
    }

    async fn read_response(&mut self, caller: &Caller) -> Result<Bytes, ConnectionError> {
        let throttled_until = *self.throttled_until.borrow();
        let deadline = throttled_until.max(Instant::now()) + self.request_timeout;
        let frame = timeout_at(deadline, self.frames.read(&mut self.socket)).await??;
        let body = response_body(frame, caller.header_version, caller.correlation_id)?;

        let pause = throttle_time(caller.api_key, caller.version, &body);
        self.throttled_until.send_replace(Instant::now() + pause);
        Ok(body)
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::DescribeAclsRequest;
    use tokio::io::{AsyncReadExt, DuplexStream};

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(60);

    fn connect(request_timeout: Duration) -> (Pipeline, DuplexStream) {
        let (client, server) = tokio::io::duplex(1 << 16);
        (Pipeline::new(MessageStream::new(Box::new(client)), request_timeout), server)
    }

    fn start(pipeline: &Pipeline, expect: Expect) -> PendingResponse {
        pipeline.start(1, &DescribeAclsRequest::default(), expect).expect("open")
    }

    /// Reads a request, and returns its correlation id.
    async fn receive(server: &mut DuplexStream) -> i32 {
        let mut frame = vec![0; server.read_u32().await.expect("a length") as usize];
        server.read_exact(&mut frame).await.expect("a request");
        i32::from_be_bytes(frame[4..8].try_into().expect("four bytes"))
    }

    /// Sends a response whose body is a throttle time of zero, and `mark`.
    async fn answer(server: &mut DuplexStream, correlation_id: i32, mark: u8) {
        let frame = [&9_i32.to_be_bytes()[..], &correlation_id.to_be_bytes(), &[0, 0, 0, 0, mark]].concat();
        server.write_all(&frame).await.expect("sent");
    }

    #[tokio::test]
    async fn all_requests_are_written_before_the_first_response() {
        let (pipeline, mut server) = connect(TIMEOUT);
        let responses = Vec::from_iter((0..200).map(|_| start(&pipeline, Expect::Response)));
        let mut ids = Vec::new();
        for _ in 0..200 {
            ids.push(receive(&mut server).await);
        }
        for (mark, id) in ids.into_iter().enumerate() {
            answer(&mut server, id, mark as u8).await;
        }
        for (mark, response) in responses.into_iter().enumerate() {
            assert_eq!(response.await.expect("answered")[4], mark as u8);
        }
        assert!(pipeline.is_open());
    }

    #[tokio::test]
    async fn cancelled_request_retires_the_connection_and_spares_those_in_flight() {
        let (pipeline, mut server) = connect(TIMEOUT);
        let cancelled = start(&pipeline, Expect::Response);
        let kept = start(&pipeline, Expect::Response);
        let ids = [receive(&mut server).await, receive(&mut server).await];
        drop(cancelled);
        assert!(!pipeline.is_open());
        drop(pipeline);

        answer(&mut server, ids[0], 1).await;
        answer(&mut server, ids[1], 2).await;
        assert_eq!(kept.await.expect("answered")[4], 2);
        assert_eq!(server.read(&mut [0]).await.expect("closed"), 0);
    }

    #[tokio::test]
    async fn written_requests_never_count_as_not_sent() {
        let (pipeline, _server) = connect(Duration::from_millis(50));
        let first = start(&pipeline, Expect::Response);
        let second = start(&pipeline, Expect::Response);
        assert!(matches!(first.await, Err(ConnectionError::Timeout)));
        assert!(matches!(second.await, Err(ConnectionError::Io(_))));
        let third = pipeline.start(1, &DescribeAclsRequest::default(), Expect::Response);
        assert!(matches!(third, Err(ConnectionError::NotSent)));
    }

    #[tokio::test]
    async fn request_on_a_closed_connection_is_not_sent() {
        let (pipeline, server) = connect(TIMEOUT);
        drop(server);
        tokio::task::yield_now().await;
        let started = pipeline.start(1, &DescribeAclsRequest::default(), Expect::Response);
        assert!(matches!(started, Err(ConnectionError::NotSent)));
    }

    #[tokio::test]
    async fn request_without_response_leaves_the_order_intact() {
        let (pipeline, mut server) = connect(TIMEOUT);
        start(&pipeline, Expect::Nothing).await.expect("written");
        let response = start(&pipeline, Expect::Response);
        receive(&mut server).await;
        let id = receive(&mut server).await;
        answer(&mut server, id, 7).await;
        assert_eq!(response.await.expect("answered")[4], 7);
    }
}
