//! A mutex for state that is locked during appends. If the disk stalls, the mutex stays locked until the write returns.

use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use lockgate_common::tasks::off_worker;

/// Far longer than an append to the page cache, so that ordinary contention costs no hand-over between threads.
const BRIEF_WAIT: Duration = Duration::from_millis(2);

/// A mutex whose waiters do not hold up the other tasks of their async workers for long.
#[derive(Debug, Default)]
pub struct AppendLock<T>(Mutex<T>);

impl<T> AppendLock<T> {
    pub fn new(value: T) -> Self {
        Self(Mutex::new(value))
    }

    /// Waits briefly on this thread. If the wait takes longer, the worker's other tasks first move to another thread.
    pub fn lock(&self) -> MutexGuard<'_, T> {
        if let Some(guard) = self.0.try_lock_for(BRIEF_WAIT) {
            return guard;
        }
        off_worker(|| self.0.lock())
    }
}
