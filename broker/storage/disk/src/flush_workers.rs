//! Threads that flush the partitions of one round in parallel.
//!
//! A file system commits its journal once for concurrent flushes, but once for each of consecutive flushes. On ext4 on
//! a virtual disk with a latency of 3 ms, eight files took 29 ms one after the other and 3 ms in parallel.

use parking_lot::{Condvar, Mutex};

/// Number of worker threads. The thread that runs the round works, too.
pub(super) const FLUSH_WORKERS: usize = 7;

struct WorkQueue<T> {
    waiting_tasks: Vec<T>,
    running_tasks: usize,
    stopped: bool,
}

/// The tasks of the current round, and the threads that run them.
pub(super) struct FlushWorkers<T> {
    queue: Mutex<WorkQueue<T>>,
    tasks_added: Condvar,
    last_task_ended: Condvar,
}

impl<T> Default for FlushWorkers<T> {
    fn default() -> Self {
        let queue = WorkQueue { waiting_tasks: Vec::new(), running_tasks: 0, stopped: false };
        Self { queue: Mutex::new(queue), tasks_added: Condvar::new(), last_task_ended: Condvar::new() }
    }
}

impl<T> FlushWorkers<T> {
    /// Runs all tasks, with the help of the worker threads. Returns after the last one.
    pub(super) fn run_all(&self, tasks: Vec<T>, work: impl Fn(T)) {
        // This thread takes one of the tasks itself.
        let needed_workers = tasks.len().saturating_sub(1).min(FLUSH_WORKERS);
        self.queue.lock().waiting_tasks = tasks;
        for _ in 0..needed_workers {
            self.tasks_added.notify_one();
        }

        while let Some(task) = self.take() {
            work(task);
            self.finish_task();
        }

        let mut queue = self.queue.lock();
        while queue.running_tasks > 0 {
            self.last_task_ended.wait(&mut queue);
        }
    }

    pub(super) fn run(&self, work: impl Fn(T)) {
        while let Some(task) = self.wait_and_take() {
            work(task);
            self.finish_task();
        }
    }

    /// Ends the worker threads. The caller of a running `run_all` does the remaining tasks alone.
    pub(super) fn stop(&self) {
        self.queue.lock().stopped = true;
        self.tasks_added.notify_all();
    }

    /// Like [`Self::take`], but waits until there is a task. Returns `None` after `stop`.
    fn wait_and_take(&self) -> Option<T> {
        let mut queue = self.queue.lock();
        while !queue.stopped {
            if let Some(task) = queue.waiting_tasks.pop() {
                queue.running_tasks += 1;
                return Some(task);
            }
            self.tasks_added.wait(&mut queue);
        }
        None
    }

    /// Takes a waiting task, and counts it as running until `finish_task`.
    fn take(&self) -> Option<T> {
        let mut queue = self.queue.lock();
        let task = queue.waiting_tasks.pop()?;
        queue.running_tasks += 1;
        Some(task)
    }

    fn finish_task(&self) {
        let mut queue = self.queue.lock();
        queue.running_tasks -= 1;
        if queue.running_tasks == 0 && queue.waiting_tasks.is_empty() {
            self.last_task_ended.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::sync::{Arc, Barrier};
    use std::thread;

    use super::*;

    #[test]
    fn run_all_finishes_all_work_concurrently_or_without_workers() {
        let workers = Arc::new(FlushWorkers::default());
        let done = AtomicUsize::new(0);
        // The barrier opens only when two tasks run at the same time.
        let together = Barrier::new(2);
        let work = |_task: u32| {
            together.wait();
            done.fetch_add(1, Ordering::Relaxed);
        };
        thread::scope(|scope| {
            scope.spawn(|| workers.run(work));
            for round in 1..=100 {
                workers.run_all(vec![1, 2], work);
                assert_eq!(done.load(Ordering::Relaxed), 2 * round);
            }
            workers.stop();
        });
        workers.run_all(vec![1, 2, 3], |_| _ = done.fetch_add(1, Ordering::Relaxed));
        assert_eq!(done.into_inner(), 203);
    }
}
