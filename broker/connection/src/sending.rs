//! Sends a response, and gives up if its client does not read while others need the memory.
//!
//! A client is *stalled* if for [`STALL_TIME`] it has read so little that it would miss the time limit for the response. That
//! alone is harmless. Its connection is closed in two cases:
//!
//! - Loads from the bucket wait for memory, which loaded records keep until they are sent.
//! - All responses that wait for full sockets have more than [`UNSENT_RESPONSE_BYTES`] in memory. That bounds the bytes for which
//!   no load has reserved memory, such as the newest records, which responses keep after the store has dropped them.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use lockgate_common::limits::TRANSFER_SECONDS;
use lockgate_log::store::ByteSource;
use tokio::time::{Instant, timeout_at};

use super::CloseReason;
use super::limits::{STALL_TIME, UNSENT_RESPONSE_BYTES};
use super::transport::{SendError, Transport, UnsentParts};

const TIMED_OUT: &str = "timed out sending a response";
const STALLED: &str = "the client does not read its response, and others need the memory";

const TRANSFER_TIME: Duration = Duration::from_secs(TRANSFER_SECONDS);
/// How often a response that waits for a full socket is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Closing a connection does not pay for less memory than its buffers have anyway (bytes).
const MIN_FREED_BYTES: usize = 64 << 10;

/// The memory of all responses that wait for full sockets. Bytes that several of them share count for each.
#[derive(Default)]
pub(super) struct UnsentMemory(AtomicUsize);

pub(super) async fn send_response(
    transport: &mut impl Transport,
    mut parts: UnsentParts,
    now: Instant,
    memory: &UnsentMemory,
    do_loads_wait_for_memory: impl Fn() -> bool,
) -> Result<(), CloseReason> {
    let sending = async {
        let mut share = UnsentShare { total: memory, bytes: 0 };
        let mut pace = ReadingPace::default();
        let mut pause_at = now + CHECK_INTERVAL;
        loop {
            match transport.send(&mut parts, pause_at).await {
                Ok(()) => return Ok(()),
                Err(SendError::Failed(error)) => return Err(CloseReason::Io(error)),
                Err(SendError::Paused) => {}
            }

            let paused_at = Instant::now();
            share.set(memory_bytes(&parts));
            let unread_bytes = parts.iter().map(ByteSource::len).sum::<usize>() + transport.queued_bytes();
            if pace.is_stalled(unread_bytes, paused_at) && (share.is_too_much() || do_loads_wait_for_memory()) {
                return Err(CloseReason::Timeout(STALLED));
            }
            pause_at = paused_at + CHECK_INTERVAL;
        }
    };
    timeout_at(now + TRANSFER_TIME, sending).await.unwrap_or(Err(CloseReason::Timeout(TIMED_OUT)))
}

fn memory_bytes(parts: &UnsentParts) -> usize {
    parts.iter().filter(|part| matches!(part, ByteSource::Memory(_))).map(ByteSource::len).sum()
}

/// One response's part of the [`UnsentMemory`], until it is dropped.
struct UnsentShare<'a> {
    total: &'a UnsentMemory,
    bytes: usize,
}

impl UnsentShare<'_> {
    fn set(&mut self, bytes: usize) {
        // Most responses never wait, and so leave the shared counter alone.
        if bytes != self.bytes {
            self.total.0.fetch_add(bytes, Ordering::Relaxed);
            self.total.0.fetch_sub(self.bytes, Ordering::Relaxed);
            self.bytes = bytes;
        }
    }

    fn is_too_much(&self) -> bool {
        self.bytes >= MIN_FREED_BYTES && self.total.0.load(Ordering::Relaxed) > UNSENT_RESPONSE_BYTES
    }
}

impl Drop for UnsentShare<'_> {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// Follows how fast a client reads one response.
#[derive(Default)]
struct ReadingPace {
    last_step: Option<ReadingStep>,
}

/// A time at which the client had read enough.
struct ReadingStep {
    at: Instant,
    unread_bytes: usize,
}

impl ReadingPace {
    fn is_stalled(&mut self, unread_bytes: usize, now: Instant) -> bool {
        if let Some(step) = &self.last_step {
            let needed_bytes = step.unread_bytes as f64 * STALL_TIME.div_duration_f64(TRANSFER_TIME);
            let read_bytes = step.unread_bytes.saturating_sub(unread_bytes);
            if (read_bytes as f64) < needed_bytes {
                return now - step.at >= STALL_TIME;
            }
        }

        self.last_step = Some(ReadingStep { at: now, unread_bytes });
        false
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures_util::future::join_all;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::time::sleep;

    use super::super::socket::TcpSocket;
    use super::*;

    const MIB: usize = 1 << 20;

    #[derive(Debug, PartialEq)]
    struct Outcome {
        error: Option<String>,
        seconds: u64,
    }

    fn closed(reason: &str, seconds: u64) -> Outcome {
        Outcome { error: Some(reason.to_owned()), seconds }
    }

    fn response(bytes: usize) -> UnsentParts {
        UnsentParts::from([ByteSource::Memory(Bytes::from(vec![0; bytes]))])
    }

    #[derive(PartialEq)]
    enum StoreMemory {
        Enough,
        Short,
    }

    /// Sends a response to a client that reads at this rate.
    async fn send(bytes: usize, bytes_per_second: usize, memory: &UnsentMemory, store: StoreMemory) -> Outcome {
        let (mut server, mut client) = duplex(1 << 10);
        let reading = async {
            let mut buffer = vec![0; bytes_per_second];
            loop {
                sleep(Duration::from_secs(1)).await;
                client.read_exact(&mut buffer).await.expect("read");
            }
        };

        let began = Instant::now();
        let result = tokio::select! {
            result = send_response(&mut server, response(bytes), began, memory, || store == StoreMemory::Short) => result,
            () = reading => unreachable!("the client never ends"),
        };
        Outcome { error: result.err().map(|reason| reason.to_string()), seconds: began.elapsed().as_secs() }
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_client_is_disconnected_early_only_if_memory_is_short() {
        let memory = UnsentMemory::default();
        assert_eq!(send(7 * MIB, 0, &memory, StoreMemory::Enough).await, closed(TIMED_OUT, 60));
        assert_eq!(send(7 * MIB, 0, &memory, StoreMemory::Short).await, closed(STALLED, 2));
        assert_eq!(memory.0.into_inner(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn slow_client_stays_if_it_can_finish_in_time() {
        let memory = UnsentMemory::default();
        assert_eq!(send(MIB, MIB / 50, &memory, StoreMemory::Short).await, Outcome { error: None, seconds: 50 });
        assert_eq!(send(MIB, MIB / 100, &memory, StoreMemory::Short).await, closed(STALLED, 2));
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_clients_are_disconnected_until_their_responses_fit() {
        let memory = UnsentMemory::default();
        let small_response = send(MIN_FREED_BYTES / 2, 0, &memory, StoreMemory::Enough);
        let large_responses = join_all((0..20).map(|_| send(7 * MIB, 0, &memory, StoreMemory::Enough)));
        let (small_outcome, outcomes) = tokio::join!(small_response, large_responses);

        assert_eq!(small_outcome, closed(TIMED_OUT, 60));
        let count = |outcome| outcomes.iter().filter(|other| **other == outcome).count();
        assert_eq!((count(closed(STALLED, 2)), count(closed(TIMED_OUT, 60))), (11, 9));
    }

    /// The kernel wakes a writer only when a third of its buffer is free, which a slow client may take many seconds for.
    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn queued_bytes_fall_as_the_client_reads() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("bound");
        let mut client = TcpStream::connect(listener.local_addr().expect("an address")).await.expect("connected");
        let mut server = TcpSocket::new(listener.accept().await.expect("accepted").0);
        let mut parts = response(64 * MIB);
        let result = server.send(&mut parts, Instant::now() + CHECK_INTERVAL).await;
        assert!(matches!(result, Err(SendError::Paused)) && server.queued_bytes() > 0, "{result:?}");

        server.shutdown().await.expect("shut down");
        let read_bytes = client.read_to_end(&mut Vec::new()).await.expect("read");
        assert_eq!(read_bytes + memory_bytes(&parts), 64 * MIB);
        while server.queued_bytes() > 0 {
            sleep(Duration::from_millis(10)).await;
        }
    }
}
