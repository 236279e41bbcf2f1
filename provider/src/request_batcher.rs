//! Sends concurrent calls of one kind in few requests.
//!
//! A call that finds no request under way is sent at once. Calls that come during a request are queued, and the next
//! request takes them together: a single caller never waits, and many callers share requests.

use std::collections::{HashSet, VecDeque};
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};

use lockgate_client::{Error, Result};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

/// One call's part of a request.
pub(crate) trait BatchItem: Send + 'static {
    /// Two items with the same key never go in the same request, because a cluster refuses to change an object twice.
    fn conflict_key(&self) -> Option<&str> {
        None
    }

    /// How much the item counts towards the size limit of a request, such as the number of partitions of a new topic.
    fn weight(&self) -> usize {
        1
    }
}

/// A name to look up. The same name may be in a request twice.
impl BatchItem for String {}

/// The result of each item of a request, in the order of the items. The outer result fails when the whole request did.
pub(crate) type BatchResults<A> = Result<Vec<Result<A>>>;

type SendBatch<I, A> = dyn Fn(Vec<I>) -> Pin<Box<dyn Future<Output = BatchResults<A>> + Send>> + Send + Sync;

/// Batches the calls of one kind of request. Each call sends an item `I` and gets an answer `A`.
pub(crate) struct RequestBatcher<I, A> {
    state: Arc<BatcherState<I, A>>,
}

struct BatcherState<I, A> {
    send: Box<SendBatch<I, A>>,
    /// An item that exceeds it by itself is sent alone.
    max_weight: usize,
    queue: Mutex<CallQueue<I, A>>,
}

struct CallQueue<I, A> {
    calls: VecDeque<QueuedCall<I, A>>,
    /// A task is sending requests, and takes every call that is put into the queue.
    is_sending: bool,
}

/// Whether a task is there to send a call that has just been queued.
#[derive(PartialEq)]
enum SendingTask {
    Running,
    /// The queue counts it as running from now on, so only one caller is told to start it.
    MustBeStarted,
}

struct QueuedCall<I, A> {
    item: I,
    result: oneshot::Sender<Result<A>>,
}

impl<I: BatchItem, A: Send + 'static> RequestBatcher<I, A> {
    pub(crate) fn new<F, Fut>(max_weight: usize, send: F) -> Self
    where
        F: Fn(Vec<I>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = BatchResults<A>> + Send + 'static,
    {
        let queue = Mutex::new(CallQueue { calls: VecDeque::new(), is_sending: false });
        let state = BatcherState { send: Box::new(move |items| Box::pin(send(items))), max_weight, queue };
        Self { state: Arc::new(state) }
    }

    /// Sends one item and waits for its result. It is sent even if this call is cancelled: others may share the request.
    pub(crate) async fn call(&self, item: I) -> Result<A> {
        let (sender, receiver) = oneshot::channel();
        let sending_task = self.state.lock_queue().push(QueuedCall { item, result: sender });
        if sending_task == SendingTask::MustBeStarted {
            spawn(Box::pin(Arc::clone(&self.state).send_queued_calls()));
        }

        receiver.await.unwrap_or_else(|_| Err(interrupted_error()))
    }
}

impl<I: BatchItem, A: Send + 'static> BatcherState<I, A> {
    fn lock_queue(&self) -> MutexGuard<'_, CallQueue<I, A>> {
        self.queue.lock().expect("the lock is not poisoned")
    }

    /// Makes requests until the queue is empty.
    async fn send_queued_calls(self: Arc<Self>) {
        // Let other runnable tasks queue their calls, so that those share the first request.
        tokio::task::yield_now().await;

        while let Some(batch) = self.take_batch() {
            let (items, callers) = batch.into_iter().map(|call| (call.item, call.result)).unzip();
            let request = (self.send)(items);

            // Each request runs in its own task, so that this loop survives a panic in it. The panic drops the senders in
            // `callers`, which fails their calls, so the task's own result can be ignored.
            let request_task = spawn(Box::pin(async move { deliver_results(request.await, callers) }));
            let _ = request_task.await;
        }
    }

    /// Takes the calls for the next request. After `None`, the sending task has to end.
    fn take_batch(&self) -> Option<Vec<QueuedCall<I, A>>> {
        let mut queue = self.lock_queue();
        if queue.calls.is_empty() {
            // The sending task ends now. The flag changes under the queue's lock, so the next call starts a new task.
            queue.is_sending = false;
            return None;
        }
        Some(queue.take_up_to(self.max_weight))
    }
}

impl<I: BatchItem, A> CallQueue<I, A> {
    fn push(&mut self, call: QueuedCall<I, A>) -> SendingTask {
        self.calls.push_back(call);
        if self.is_sending {
            return SendingTask::Running;
        }

        self.is_sending = true;
        SendingTask::MustBeStarted
    }

    /// Takes the oldest calls that fit in one request, at most one for each key.
    fn take_up_to(&mut self, weight_limit: usize) -> Vec<QueuedCall<I, A>> {
        let mut batch = Vec::new();
        let mut batch_weight = 0;
        let mut batch_keys = HashSet::new();
        let mut postponed_calls = VecDeque::new();

        while let Some(call) = self.calls.pop_front() {
            // The first call is always taken, even if it exceeds the limit.
            let new_weight = batch_weight + call.item.weight();
            if !batch.is_empty() && new_weight > weight_limit {
                postponed_calls.push_back(call);
                break;
            }

            // A second change of the same object waits for a later request.
            if let Some(key) = call.item.conflict_key() {
                let is_new_key = batch_keys.insert(key.to_owned());
                if !is_new_key {
                    postponed_calls.push_back(call);
                    continue;
                }
            }

            batch_weight = new_weight;
            batch.push(call);
        }

        postponed_calls.append(&mut self.calls);
        self.calls = postponed_calls;

        batch
    }
}

/// This function is not generic, so that tokio's task code is compiled once instead of twice for each kind of request.
fn spawn(task: Pin<Box<dyn Future<Output = ()> + Send>>) -> JoinHandle<()> {
    tokio::spawn(task)
}

/// Gives each caller the result of its item, or all of them the error of the whole request.
fn deliver_results<A>(results: BatchResults<A>, callers: Vec<oneshot::Sender<Result<A>>>) {
    let results = match results {
        Ok(results) => results,
        Err(error) => callers.iter().map(|_| Err(error.clone())).collect(),
    };
    for (caller, result) in callers.into_iter().zip(results) {
        // Sending fails when the call was cancelled.
        let _ = caller.send(result);
    }
}

/// The error of a call that got no result, because its request panicked or the runtime is shutting down.
fn interrupted_error() -> Error {
    Error::Failed {
        what: "sending a request to the cluster".to_owned(),
        reason: "interrupted, outcome unknown".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use lockgate_client::ErrorCode;
    use tokio::sync::Semaphore;

    use super::*;
    use crate::fake::broker_error;

    struct TestItem(&'static str, usize);

    impl BatchItem for TestItem {
        fn conflict_key(&self) -> Option<&str> {
            Some(self.0)
        }

        fn weight(&self) -> usize {
            self.1
        }
    }

    type TestBatcher = Arc<RequestBatcher<TestItem, String>>;

    /// A cluster that records its requests, and answers one for each permit.
    #[derive(Clone)]
    struct SlowCluster {
        requests: Arc<Mutex<Vec<Vec<&'static str>>>>,
        permits: Arc<Semaphore>,
    }

    impl SlowCluster {
        fn with_batcher(max_weight: usize) -> (TestBatcher, Self) {
            let cluster = Self { requests: Arc::default(), permits: Arc::new(Semaphore::new(0)) };
            let answering = cluster.clone();
            let batcher = RequestBatcher::new(max_weight, move |items| answering.clone().answer(items));
            (Arc::new(batcher), cluster)
        }

        async fn answer(self, items: Vec<TestItem>) -> BatchResults<String> {
            self.requests.lock().expect("no panic").push(items.iter().map(|item| item.0).collect());
            self.permits.acquire().await.expect("never closed").forget();
            assert!(items.iter().all(|item| item.0 != "panic"), "as the test wants");
            if items.iter().any(|item| item.0 == "denied") {
                return Err(broker_error(ErrorCode::ClusterAuthorizationFailed));
            }
            let result = |item: TestItem| match item.0 {
                "invalid" => Err(broker_error(ErrorCode::InvalidTopicException)),
                name => Ok(format!("made {name}")),
            };
            Ok(items.into_iter().map(result).collect())
        }

        fn requests(&self) -> Vec<Vec<&'static str>> {
            self.requests.lock().expect("no panic").clone()
        }
    }

    fn spawn_call(batcher: &TestBatcher, item: TestItem) -> tokio::task::JoinHandle<Result<String>> {
        let batcher = Arc::clone(batcher);
        tokio::spawn(async move { batcher.call(item).await })
    }

    async fn run_other_tasks() {
        for _ in 0..20 {
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test]
    async fn calls_during_a_request_share_the_next_one_and_get_their_own_results() {
        let (batcher, cluster) = SlowCluster::with_batcher(100);
        let first = spawn_call(&batcher, TestItem("a", 1));
        run_other_tasks().await;
        let queued: Vec<_> = ["b", "invalid", "c"].map(|name| spawn_call(&batcher, TestItem(name, 1))).into();
        run_other_tasks().await;
        assert_eq!(cluster.requests(), [vec!["a"]], "the other calls are queued");
        cluster.permits.add_permits(2);
        assert_eq!(first.await.expect("no panic").expect("made"), "made a");
        let mut results = Vec::new();
        for call in queued {
            results.push(call.await.expect("no panic").ok());
        }
        assert_eq!(results, [Some("made b".to_owned()), None, Some("made c".to_owned())]);
        assert_eq!(cluster.requests(), [vec!["a"], vec!["b", "invalid", "c"]]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_single_caller_does_not_wait() {
        let (batcher, cluster) = SlowCluster::with_batcher(100);
        cluster.permits.add_permits(100);
        let start = tokio::time::Instant::now();
        for _ in 0..40 {
            batcher.call(TestItem("a", 1)).await.expect("made");
        }
        assert_eq!(start.elapsed(), Duration::ZERO);
    }

    #[tokio::test]
    async fn a_request_has_each_key_once_and_keeps_to_the_limit() {
        let (batcher, cluster) = SlowCluster::with_batcher(4);
        cluster.permits.add_permits(100);
        let calls = [("a", 1), ("b", 1), ("b", 1), ("c", 2), ("heavy", 9), ("d", 3)]
            .map(|(name, weight)| spawn_call(&batcher, TestItem(name, weight)));
        for call in calls {
            call.await.expect("no panic").expect("made");
        }
        assert_eq!(cluster.requests(), [vec!["a", "b", "c"], vec!["b"], vec!["heavy"], vec!["d"]]);
    }

    #[tokio::test]
    async fn a_cancelled_call_does_not_disturb_the_others() {
        let (batcher, cluster) = SlowCluster::with_batcher(100);
        let first = spawn_call(&batcher, TestItem("a", 1));
        run_other_tasks().await;
        let cancelled = spawn_call(&batcher, TestItem("b", 1));
        let waiting = spawn_call(&batcher, TestItem("c", 1));
        run_other_tasks().await;
        first.abort();
        cancelled.abort();
        cluster.permits.add_permits(2);
        assert_eq!(waiting.await.expect("no panic").expect("made"), "made c");
        assert_eq!(cluster.requests(), [vec!["a"], vec!["b", "c"]], "cancelled calls are still sent");
    }

    #[tokio::test]
    async fn a_panic_fails_one_request() {
        let (batcher, cluster) = SlowCluster::with_batcher(100);
        cluster.permits.add_permits(100);
        assert!(batcher.call(TestItem("panic", 1)).await.is_err());
        assert_eq!(batcher.call(TestItem("a", 1)).await.expect("made"), "made a");
    }

    #[tokio::test]
    async fn a_failed_request_fails_all_its_calls_and_no_later_one() {
        let (batcher, cluster) = SlowCluster::with_batcher(100);
        cluster.permits.add_permits(100);
        let calls = ["a", "denied"].map(|name| spawn_call(&batcher, TestItem(name, 1)));
        for call in calls {
            let error = call.await.expect("no panic").expect_err("refused");
            assert_eq!(error.code(), Some(ErrorCode::ClusterAuthorizationFailed));
        }
        assert_eq!(batcher.call(TestItem("a", 1)).await.expect("made"), "made a");
    }
}
