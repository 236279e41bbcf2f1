//! A read whose result many callers share: made once, and again after it was invalidated.

use std::future::Future;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use lockgate_client::{Error, Result};
use tokio::sync::OnceCell;

/// Why an object of the cluster could not be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReadError {
    /// The request for this object failed.
    Object(Error),
    /// A read that many objects share failed. Only the first caller gets this error.
    Shared { what: &'static str, error: Error },
    /// The same cause was reported to another caller.
    AlreadyReported,
}

impl From<Error> for ReadError {
    fn from(error: Error) -> Self {
        Self::Object(error)
    }
}

/// The result of one read, success or failure, for all callers until [`SharedRead::invalidate`].
///
/// A call that begins after an invalidation never gets the result of an older read, so it sees the change that caused
/// the invalidation.
pub(crate) struct SharedRead<T> {
    what: &'static str,
    /// The attempt that new callers join. An invalidation replaces it; callers that already wait keep the old one.
    current_attempt: Mutex<Arc<ReadAttempt<T>>>,
}

struct ReadAttempt<T> {
    result: OnceCell<Result<Arc<T>>>,
    is_error_reported: AtomicBool,
}

impl<T> ReadAttempt<T> {
    fn new() -> Arc<Self> {
        Arc::new(Self { result: OnceCell::new(), is_error_reported: AtomicBool::new(false) })
    }
}

impl<T> SharedRead<T> {
    pub(crate) fn new(what: &'static str) -> Self {
        Self { what, current_attempt: Mutex::new(ReadAttempt::new()) }
    }

    /// Returns the shared result. The first caller reads; if it is cancelled, the next one that waits reads instead.
    pub(crate) async fn get<Fut>(&self, read: impl FnOnce() -> Fut) -> Result<Arc<T>, ReadError>
    where
        Fut: Future<Output = Result<T>>,
    {
        let attempt = Arc::clone(&self.current_attempt.lock().expect("the lock is not poisoned"));
        let result = attempt.result.get_or_init(|| async { read().await.map(Arc::new) }).await;

        match result {
            Ok(value) => Ok(Arc::clone(value)),
            Err(error) => {
                let was_reported = attempt.is_error_reported.swap(true, Ordering::SeqCst);
                if was_reported {
                    Err(ReadError::AlreadyReported)
                } else {
                    Err(ReadError::Shared { what: self.what, error: error.clone() })
                }
            }
        }
    }

    pub(crate) fn invalidate(&self) {
        *self.current_attempt.lock().expect("the lock is not poisoned") = ReadAttempt::new();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use lockgate_client::ErrorCode;
    use tokio::sync::Notify;

    use super::*;
    use crate::fake::broker_error;

    #[tokio::test]
    async fn calls_share_one_read_until_it_is_invalidated() {
        let shared = SharedRead::new("numbers");
        let reads = AtomicUsize::new(0);
        let read = || async { Ok(reads.fetch_add(1, Ordering::SeqCst)) };
        for _ in 0..3 {
            assert_eq!(*shared.get(read).await.expect("read"), 0);
        }
        shared.invalidate();
        assert_eq!(*shared.get(read).await.expect("read"), 1);
    }

    #[tokio::test]
    async fn a_call_after_an_invalidation_does_not_get_an_older_read() {
        let shared = Arc::new(SharedRead::new("numbers"));
        let read_begun = Arc::new(Notify::new());
        let finish_read = Arc::new(Notify::new());
        let old = tokio::spawn({
            let shared = Arc::clone(&shared);
            let begun = Arc::clone(&read_begun);
            let finish = Arc::clone(&finish_read);
            async move {
                let slow_read = || async {
                    begun.notify_one();
                    finish.notified().await;
                    Ok("old")
                };
                shared.get(slow_read).await.map(|text| *text)
            }
        });
        read_begun.notified().await;
        shared.invalidate();
        assert_eq!(*shared.get(|| async { Ok("new") }).await.expect("read"), "new");
        finish_read.notify_one();
        assert_eq!(old.await.expect("no panic").expect("read"), "old", "it began before the invalidation");
        assert_eq!(*shared.get(|| async { Ok("newer") }).await.expect("read"), "new");
    }

    #[tokio::test]
    async fn a_failure_is_shared_and_reported_once() {
        let shared = SharedRead::<()>::new("numbers");
        let denied = || broker_error(ErrorCode::ClusterAuthorizationFailed);
        let first = shared.get(|| async { Err(denied()) }).await.expect_err("denied");
        assert_eq!(first, ReadError::Shared { what: "numbers", error: denied() });
        let second = shared.get(|| async { panic!("there is a result") }).await.expect_err("denied");
        assert_eq!(second, ReadError::AlreadyReported);
        shared.invalidate();
        shared.get(|| async { Ok(()) }).await.expect("the next read succeeds");
    }

    #[tokio::test]
    async fn a_cancelled_reader_leaves_the_read_to_the_next_caller() {
        let shared = Arc::new(SharedRead::new("numbers"));
        let stuck = tokio::spawn({
            let shared = Arc::clone(&shared);
            async move { shared.get(std::future::pending::<Result<&str>>).await.map(|text| *text) }
        });
        tokio::task::yield_now().await;
        let waiting = tokio::spawn({
            let shared = Arc::clone(&shared);
            async move { shared.get(|| async { Ok("read") }).await.map(|text| *text) }
        });
        tokio::task::yield_now().await;
        stuck.abort();
        assert_eq!(waiting.await.expect("no panic").expect("read"), "read");
    }
}
