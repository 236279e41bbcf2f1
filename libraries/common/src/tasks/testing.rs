//! Shows in a test on which thread work runs.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Only ends a test that fails.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Repeats `work` on the only worker of a runtime, without yielding. Returns whether another task gets to run meanwhile.
pub fn lets_other_tasks_run(work: impl FnMut() + Send + 'static) -> bool {
    lets_other_tasks_run_within(TIMEOUT, work)
}

fn lets_other_tasks_run_within(timeout: Duration, mut work: impl FnMut() + Send + 'static) -> bool {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().expect("a runtime");
    let repetitions = runtime.spawn(async move {
        let has_other_run = Arc::new(AtomicBool::new(false));
        let set_by_other = Arc::clone(&has_other_run);
        tokio::spawn(async move { set_by_other.store(true, Ordering::SeqCst) });

        let began = Instant::now();
        while !has_other_run.load(Ordering::SeqCst) && began.elapsed() < timeout {
            work();
        }
        has_other_run.load(Ordering::SeqCst)
    });
    runtime.block_on(repetitions).expect("the work does not panic")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tasks::off_worker;

    #[test]
    fn only_work_that_leaves_the_worker_lets_other_tasks_run() {
        let work = || std::thread::sleep(Duration::from_millis(1));
        assert!(lets_other_tasks_run(move || off_worker(work)));
        assert!(!lets_other_tasks_run_within(Duration::from_millis(100), work));
    }
}
