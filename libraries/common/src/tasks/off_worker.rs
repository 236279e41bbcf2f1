//! Keeps slow work from holding up the other tasks of an async worker.

use tokio::runtime::{Handle, RuntimeFlavor};

/// Runs `work` on this thread, after the worker's sockets and other tasks have moved to another one.
pub fn off_worker<T>(work: impl FnOnce() -> T) -> T {
    // `block_in_place` panics in a single-threaded runtime.
    let has_workers = Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread);
    if has_workers { tokio::task::block_in_place(work) } else { work() }
}

/// Like [`off_worker`], but saves the hand-over between threads unless the work `is_slow`.
pub fn off_worker_if<T>(is_slow: bool, work: impl FnOnce() -> T) -> T {
    if is_slow { off_worker(work) } else { work() }
}
