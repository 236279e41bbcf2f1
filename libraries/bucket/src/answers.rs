//! Lets callers see the store's answers within a long operation, so that time limits can count from the last one.
//!
//! A listing walks over old versions and deleted objects, and the store answers with empty pages meanwhile. object_store
//! hides pages, so such a listing looks like a store that does not respond.
//!
//! The HTTP client counts answers for each thread. An operation has got an answer if that count rises while it is polled.
//! This passes through all wrappers of a store, but not into tasks that the operation spawns.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use tokio::sync::Notify;
use tokio::time::error::Elapsed;
use tokio::time::timeout;

thread_local! {
    static ANSWERS: Cell<u64> = const { Cell::new(0) };
}

/// Notes a response that shows that the store works, for the operation that is being polled.
pub fn note_answer() {
    ANSWERS.set(ANSWERS.get() + 1);
}

fn observe<T>(poll: impl FnOnce() -> T, on_answer: &mut impl FnMut()) -> T {
    let before = ANSWERS.get();
    let polled = poll();
    for _ in before..ANSWERS.get() {
        on_answer();
    }
    polled
}

/// Runs an operation, and calls `on_answer` for each answer to its requests.
pub async fn on_each_answer<T>(operation: impl Future<Output = T>, mut on_answer: impl FnMut()) -> T {
    let mut operation = pin!(operation);
    poll_fn(|context| observe(|| operation.as_mut().poll(context), &mut on_answer)).await
}

/// Returns the same listing, which calls `on_page` for each of its pages, also for the empty ones.
pub fn on_each_page<T: 'static>(
    mut listing: BoxStream<'static, T>,
    mut on_page: impl FnMut() + Send + 'static,
) -> BoxStream<'static, T> {
    stream::poll_fn(move |context| observe(|| listing.poll_next_unpin(context), &mut on_page)).boxed()
}

/// Runs an operation until it ends, or until it has got no answer for `limit`.
pub async fn timeout_since_answer<T>(limit: Duration, operation: impl Future<Output = T>) -> Result<T, Elapsed> {
    let answered = Notify::new();
    let mut operation = pin!(on_each_answer(operation, || answered.notify_one()));
    loop {
        tokio::select! {
            biased;
            done = &mut operation => return Ok(done),
            answer = timeout(limit, answered.notified()) => answer?,
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    const LIMIT: Duration = Duration::from_secs(5);

    async fn pages(count: u32) {
        for _ in 0..count {
            sleep(LIMIT / 2).await;
            note_answer();
        }
    }

    #[tokio::test(start_paused = true)]
    async fn limit_counts_from_the_last_answer() {
        assert!(timeout_since_answer(LIMIT, pages(1_000)).await.is_ok());

        let began = Instant::now();
        let stalling = async {
            pages(4).await;
            std::future::pending::<()>().await;
        };
        assert!(timeout_since_answer(LIMIT, stalling).await.is_err());
        assert_eq!(began.elapsed(), 3 * LIMIT);
    }

    #[tokio::test(start_paused = true)]
    async fn answers_to_other_operations_do_not_count() {
        let began = Instant::now();
        let stalled = async {
            timeout_since_answer(LIMIT, std::future::pending::<()>()).await.expect_err("no answer");
            began.elapsed()
        };
        assert_eq!(tokio::join!(stalled, pages(10)).0, LIMIT);
    }
}
