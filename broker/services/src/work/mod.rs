//! Runs expensive requests off the threads that serve sockets, and limits the cores and the memory that they take together.
//!
//! Work is *small* or *large* by its memory. Each size has a *lane* with budgets of its own, so that small work never waits for large:
//!
//! 1. A request reserves the memory for its decoded form and its answer. It holds no other reservation while it waits for that.
//! 2. It takes a *turn* at one of the lane's threads whenever it can go on, and gives it back whenever it has to wait.
//! 3. Before it encodes a large response, it reserves that too. This reservation lasts until the socket has taken the response.

mod memory;

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use lockgate_auth::Principal;
use lockgate_common::limits::RESPONSE_BYTES;
use lockgate_common::tasks::off_worker;
use tokio::sync::Semaphore;

pub use self::memory::MemoryPermit;
use self::memory::SharedMemory;
pub use crate::limits::SMALL_WORK_BYTES;
use crate::limits::{MIN_SMALL_WORK_THREADS, SMALL_LANE_BYTES};

pub struct RequestWork {
    small: Lane,
    large: Lane,
}

struct Lane {
    turns: Semaphore,
    /// For requests and their answers, while they are handled.
    handling: SharedMemory,
    /// For encoded responses, until they are sent.
    responses: SharedMemory,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkSize {
    Small,
    Large,
}

impl WorkSize {
    fn of(bytes: usize) -> Self {
        if bytes <= SMALL_WORK_BYTES { Self::Small } else { Self::Large }
    }
}

/// The memory of one request, until this is dropped.
pub struct Reservation {
    size: WorkSize,
    _permit: Option<MemoryPermit>,
}

impl Reservation {
    pub fn size(&self) -> WorkSize {
        self.size
    }
}

impl RequestWork {
    /// Large work gets as much memory as the setting `limits.in_flight_bytes` gives to encoded requests, and half of the cores.
    pub fn new(in_flight_bytes: usize) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let small = Lane {
            turns: Semaphore::new(cores.max(MIN_SMALL_WORK_THREADS)),
            handling: SharedMemory::new(SMALL_LANE_BYTES),
            responses: SharedMemory::new(SMALL_LANE_BYTES),
        };
        let large = Lane {
            turns: Semaphore::new(cores.div_ceil(2)),
            handling: SharedMemory::new(in_flight_bytes.max(RESPONSE_BYTES)),
            responses: SharedMemory::new(RESPONSE_BYTES),
        };
        Self { small, large }
    }

    /// The most that one request can reserve.
    pub fn max_bytes(&self) -> usize {
        self.large.handling.capacity()
    }

    /// Waits for the memory to handle a request, or for [`Self::max_bytes`] if that is less.
    pub async fn reserve(&self, user: &Principal, bytes: usize) -> Reservation {
        let size = WorkSize::of(bytes);
        let permit = if bytes == 0 { None } else { Some(self.lane(size).handling.acquire(user, bytes).await) };
        Reservation { size, _permit: permit }
    }

    /// Waits for the memory of an encoded response.
    pub async fn reserve_response(&self, user: &Principal, bytes: usize) -> MemoryPermit {
        self.lane(WorkSize::of(bytes)).responses.acquire(user, bytes).await
    }

    /// Takes the memory of an encoded response if it is free now.
    pub fn try_reserve_response(&self, user: &Principal, bytes: usize) -> Option<MemoryPermit> {
        self.lane(WorkSize::of(bytes)).responses.try_acquire(user, bytes)
    }

    /// Runs a future whose polls may take long. The calling task must not wait for anything else meanwhile: it could be given a turn
    /// without using it.
    pub async fn run<F: Future>(&self, size: WorkSize, future: F) -> F::Output {
        let mut future = pin!(future);
        loop {
            // This cannot fail, because the semaphore is never closed.
            let turn = self.lane(size).turns.acquire().await;
            let progress = poll_fn(|task| Poll::Ready(off_worker(|| future.as_mut().poll(task)))).await;
            drop(turn);

            match progress {
                Poll::Ready(output) => return output,
                Poll::Pending => until_woken().await,
            }
        }
    }

    fn lane(&self, size: WorkSize) -> &Lane {
        match size {
            WorkSize::Small => &self.small,
            WorkSize::Large => &self.large,
        }
    }
}

/// Waits until the task is polled again. Another future must have registered its waker.
async fn until_woken() {
    let mut has_waited = false;
    poll_fn(|_| if std::mem::replace(&mut has_waited, true) { Poll::Ready(()) } else { Poll::Pending }).await;
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, mpsc};
    use std::time::Duration;

    use futures_util::FutureExt;
    use tokio::sync::oneshot;

    use super::*;

    /// Only ends a test that would hang.
    const TIMEOUT: Duration = Duration::from_secs(60);

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn large_work_blocks_neither_the_worker_nor_small_work() {
        let work = Arc::new(RequestWork::new(0));
        let (begin, has_begun) = oneshot::channel();
        let (end, may_end) = mpsc::channel();
        let large_work = work.clone();
        let large = tokio::spawn(async move {
            let blocking = async move {
                _ = begin.send(());
                may_end.recv_timeout(TIMEOUT)
            };
            large_work.run(WorkSize::Large, blocking).await
        });

        has_begun.await.expect("the large work has begun");
        tokio::spawn(async move { work.run(WorkSize::Small, async { _ = end.send(()) }).await });
        assert_eq!(large.await.expect("no panic"), Ok(()));
    }

    #[tokio::test]
    async fn work_needs_a_turn_only_while_it_runs() {
        let work = RequestWork::new(0);
        let turns = &work.large.turns;
        let all_turns = turns.available_permits();
        let (sender, receiver) = oneshot::channel();
        let mut waiting = pin!(work.run(WorkSize::Large, receiver));
        assert!((&mut waiting).now_or_never().is_none());
        assert_eq!(turns.available_permits(), all_turns);

        let taken_turns = turns.acquire_many(all_turns as u32).await;
        sender.send(7).expect("it waits");
        assert!((&mut waiting).now_or_never().is_none());
        drop(taken_turns);
        assert_eq!(waiting.await, Ok(7));
    }

    #[tokio::test]
    async fn small_work_gets_memory_while_large_work_has_all_of_its_own() {
        let work = RequestWork::new(0);
        let user = Principal::user("app");
        let _large = work.reserve(&user, usize::MAX).await;
        assert!(work.reserve(&user, SMALL_WORK_BYTES + 1).now_or_never().is_none());
        assert!(work.reserve(&user, SMALL_WORK_BYTES).now_or_never().is_some());
    }
}
