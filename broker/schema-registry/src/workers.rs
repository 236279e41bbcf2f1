//! Parses and compares schemas on separate threads, and limits the cores and the memory that this takes. Large [`Work`]
//! has fewer permits than small work.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use lockgate_auth::Principal;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore, oneshot};

use crate::limits::{CONCURRENT_DECISIONS, CONCURRENT_LARGE_DECISIONS};
use crate::model::{ApiError, Work};

pub(crate) struct Workers {
    small_permits: Arc<Semaphore>,
    large_permits: Arc<Semaphore>,
    /// A lock for each user, which a request holds while it waits for and runs large work. So each user has only one
    /// request in the queue for a permit, and cannot delay other users by sending many requests.
    user_locks: parking_lot::Mutex<HashMap<Principal, Weak<Mutex<()>>>>,
}

impl Default for Workers {
    fn default() -> Self {
        Self {
            small_permits: Arc::new(Semaphore::new(CONCURRENT_DECISIONS)),
            large_permits: Arc::new(Semaphore::new(CONCURRENT_LARGE_DECISIONS)),
            user_locks: parking_lot::Mutex::default(),
        }
    }
}

/// Cancels work when its request is dropped: the client has left, the request has timed out, or the broker stops.
struct CancelOnDrop(Arc<Work>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

/// A job has exceeded the budget of small work.
#[derive(Debug, PartialEq)]
pub(crate) struct NeedsLargeWork;

fn failure() -> ApiError {
    ApiError::new(500, "The request cannot be processed.")
}

impl Workers {
    pub(crate) async fn run_small<T: Send + 'static>(
        &self,
        job: impl FnOnce(&Work) -> T + Send + 'static,
    ) -> Result<Result<T, NeedsLargeWork>, ApiError> {
        let permit = self.small_permits.clone().acquire_owned().await;
        let work = Arc::new(Work::small());
        let _cancel = CancelOnDrop(work.clone());

        let task = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            let result = job(&work);
            if work.is_exceeded() { Err(NeedsLargeWork) } else { Ok(result) }
        });
        task.await.map_err(|_| failure())
    }

    /// Runs a job as large work. Returns its result with the permit, which the caller keeps while the result takes much memory.
    pub(crate) async fn run_large<T: Send + 'static>(
        &self,
        user: &Principal,
        job: impl FnOnce(&Work) -> T + Send + 'static,
    ) -> Result<(T, OwnedSemaphorePermit), ApiError> {
        let _user_guard = self.lock_of(user).lock_owned().await;
        let permit = self.large_permits.clone().acquire_owned().await.map_err(|_| failure())?;
        let work = Arc::new(Work::large());
        let _cancel = CancelOnDrop(work.clone());

        let (sender, receiver) = oneshot::channel();
        // The job gets its own thread, because the runtime's shutdown would wait for a blocking task, and some libraries cannot be
        // interrupted.
        let thread = std::thread::Builder::new().name("schema-work".to_owned());
        thread
            .spawn(move || {
                let result = job(&work);
                let _ = sender.send((result, permit));
            })
            .map_err(|_| failure())?;
        receiver.await.map_err(|_| failure())
    }

    /// Returns the user's lock, and creates it if needed. Locks that are no longer in use are removed on the way.
    fn lock_of(&self, user: &Principal) -> Arc<Mutex<()>> {
        let mut user_locks = self.user_locks.lock();
        user_locks.retain(|_, lock| lock.strong_count() > 0);
        if let Some(lock) = user_locks.get(user).and_then(Weak::upgrade) {
            return lock;
        }

        let lock = Arc::default();
        user_locks.insert(user.clone(), Arc::downgrade(&lock));
        lock
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use futures_util::FutureExt;
    use tokio::time::timeout;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(60);

    #[tokio::test]
    async fn large_work_blocks_no_small_work_and_ends_with_its_request() {
        let workers = Workers::default();
        let [user, other] = ["app", "other"].map(Principal::user);
        let endless = |work: &Work| {
            while !work.has_ended() {
                std::thread::sleep(Duration::from_millis(1));
            }
        };
        let mut first = workers.run_large(&user, endless).boxed();
        let mut second = workers.run_large(&other, |_| 2).boxed();
        assert!((&mut first).now_or_never().is_none());
        assert!((&mut second).now_or_never().is_none());
        assert_eq!(workers.run_small(|_| 1).await, Ok(Ok(1)));
        assert!((&mut second).now_or_never().is_none(), "large work runs one at a time");
        drop(first);
        assert_eq!(timeout(TIMEOUT, second).await.expect("the first was cancelled").expect("a result").0, 2);
    }

    #[tokio::test]
    async fn users_take_turns_at_large_work() {
        let workers = Workers::default();
        let [a, b] = ["a", "b"].map(Principal::user);
        let requests = [(&a, "a1"), (&a, "a2"), (&a, "a3"), (&b, "b1")];
        let running = workers.large_permits.clone().acquire_owned().await;
        let (sender, order) = mpsc::channel();
        let run = |(user, request)| {
            let sender = sender.clone();
            workers.run_large(user, move |_| sender.send(request)).map(drop)
        };
        let mut all = futures_util::future::join_all(requests.map(run));
        assert!((&mut all).now_or_never().is_none());
        drop(running);
        all.await;
        assert_eq!(order.try_iter().collect::<Vec<_>>(), ["a1", "b1", "a2", "a3"]);
    }
}
