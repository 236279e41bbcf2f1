//! Keeps work that takes more than a few milliseconds away from the async workers, which serve sockets and heartbeats.

use std::collections::HashMap;
use std::future::poll_fn;
use std::sync::{Arc, Weak};
use std::task::Poll;

use kafka_protocol::ResponseError;
use lockgate_common::tasks::off_worker;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument;

/// The jobs of one [`WorkQueue`] that run at the same time. With two, a single principal cannot make the others wait.
const CONCURRENT_JOBS: usize = 2;

/// Starts `work` in the caller's task, and finishes it in a task of its own if it has to wait.
///
/// A connection does not poll its requests while its client is slow to read. A request that reached the head of a queue during that
/// time would hold up everybody behind it.
pub(crate) async fn detach_if_waiting<T: Send + 'static>(
    work: impl Future<Output = T> + Send + 'static,
) -> Result<T, ResponseError> {
    let mut work = Box::pin(work);
    if let Poll::Ready(result) = poll_fn(|context| Poll::Ready(work.as_mut().poll(context))).await {
        return Ok(result);
    }

    let task = AbortOnDropHandle::new(tokio::spawn(work.in_current_span()));
    task.await.map_err(|_| ResponseError::CoordinatorNotAvailable)
}

/// Limits the processors and the memory that jobs of one kind take together. Principals take turns, with one job each.
pub(crate) struct WorkQueue {
    running: Semaphore,
    /// Has an entry for each principal with jobs.
    first_job_locks: Mutex<HashMap<Arc<str>, Weak<tokio::sync::Mutex<()>>>>,
}

impl Default for WorkQueue {
    fn default() -> Self {
        Self { running: Semaphore::new(CONCURRENT_JOBS), first_job_locks: Mutex::default() }
    }
}

impl WorkQueue {
    /// Waits for the principal's turn, and runs `job` [`off_worker`].
    pub(crate) async fn run<T>(&self, principal: &Arc<str>, job: impl FnOnce() -> T) -> T {
        let own_jobs = self.jobs_of(principal);
        let _first_of_principal = own_jobs.lock().await;
        let _permit = self.running.acquire().await.expect("the semaphore is never closed");
        off_worker(job)
    }

    /// Runs `job` [`off_worker`], or returns `None` if it would have to wait.
    pub(crate) fn try_run<T>(&self, job: impl FnOnce() -> T) -> Option<T> {
        let _permit = self.running.try_acquire().ok()?;
        Some(off_worker(job))
    }

    fn jobs_of(&self, principal: &Arc<str>) -> Arc<tokio::sync::Mutex<()>> {
        let mut principals = self.first_job_locks.lock();
        if let Some(jobs) = principals.get(principal).and_then(Weak::upgrade) {
            return jobs;
        }

        principals.retain(|_, jobs| jobs.strong_count() > 0);
        let jobs = Arc::default();
        principals.insert(Arc::clone(principal), Arc::downgrade(&jobs));
        jobs
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::mpsc;

    use futures_util::FutureExt;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn running_job_delays_only_the_jobs_of_its_principal() {
        let queue = Arc::new(WorkQueue::default());
        let busy: Arc<str> = "busy".into();
        let (started, has_started) = oneshot::channel();
        let (release, released) = mpsc::channel();
        let running = tokio::spawn({
            let queue = Arc::clone(&queue);
            let busy = Arc::clone(&busy);
            async move {
                let job = move || {
                    started.send(()).expect("the test waits");
                    released.recv().expect("the test releases the job");
                };
                queue.run(&busy, job).await;
            }
        });
        has_started.await.expect("the job starts");

        let mut second = pin!(queue.run(&busy, || "second"));
        assert_eq!(second.as_mut().now_or_never(), None);
        let other_queue = Arc::clone(&queue);
        let on_the_only_worker = tokio::spawn(async move { other_queue.run(&"other".into(), || "other").await });
        assert_eq!(on_the_only_worker.await.expect("a result"), "other");

        release.send(()).expect("the job waits");
        running.await.expect("the job ends");
        assert_eq!(second.await, "second");
    }

    #[tokio::test]
    async fn request_that_is_no_longer_polled_leaves_the_queue() {
        let queue = Arc::new(tokio::sync::Mutex::new(()));
        let first = queue.lock().await;
        let same_queue = Arc::clone(&queue);
        let mut stalled = pin!(detach_if_waiting(async move { drop(same_queue.lock().await) }));
        assert_eq!(stalled.as_mut().now_or_never(), None);

        drop(first);
        drop(queue.lock().await);
        assert_eq!(stalled.await, Ok(()));
    }
}
