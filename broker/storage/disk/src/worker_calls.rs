//! Keeps one async worker free while others append and flush.
//!
//! A *call* is such a piece of blocking work. It runs on the worker itself, because it usually takes less time than a
//! hand-over to another thread. But any call may stall for seconds, so the last free worker first hands its other tasks
//! to another thread.
//!
//! The free worker may be asleep, and then notices neither sockets nor timers. The owner of the runtime has to wake it,
//! as the broker's watchdog does.

use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::runtime::{Handle, RuntimeFlavor};

#[derive(Default)]
pub(super) struct WorkerCalls {
    occupied_workers: AtomicUsize,
}

impl WorkerCalls {
    /// Runs work that may wait for the disk, on the caller's thread.
    pub(super) fn call<T>(&self, work: impl FnOnce() -> T) -> T {
        let worker_count = match Handle::try_current() {
            Ok(runtime) if runtime.runtime_flavor() == RuntimeFlavor::MultiThread => runtime.metrics().num_workers(),
            _ => return work(),
        };
        if !self.try_occupy_worker(worker_count) {
            return tokio::task::block_in_place(work);
        }

        let result = work();
        self.occupied_workers.fetch_sub(1, Ordering::Relaxed);
        result
    }

    /// Returns false if the call would leave no worker free.
    fn try_occupy_worker(&self, worker_count: usize) -> bool {
        self.occupied_workers
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |occupied| {
                (occupied + 1 < worker_count).then_some(occupied + 1)
            })
            .is_ok()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, mpsc};
    use std::time::Duration;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(30);

    #[test]
    fn tasks_run_while_more_calls_stall_than_there_are_workers() {
        for worker_count in [1, 2, 4] {
            let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(worker_count).build().unwrap();
            let calls = Arc::new(WorkerCalls::default());

            // Each call stalls until its sender is dropped.
            let mut stall_senders = Vec::new();
            for stalled_count in 0..=worker_count {
                let (begin, has_begun) = mpsc::channel();
                let (stall_sender, stall) = mpsc::channel::<()>();
                stall_senders.push(stall_sender);
                let calls = calls.clone();
                runtime.spawn(async move {
                    calls.call(|| {
                        _ = begin.send(());
                        _ = stall.recv();
                    });
                });
                assert!(has_begun.recv_timeout(TIMEOUT).is_ok(), "{stalled_count} calls occupy {worker_count} workers");
            }
        }
    }
}
