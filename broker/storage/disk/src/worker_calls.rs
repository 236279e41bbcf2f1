//! Keeps the runtime responsive while async workers append and flush.
//!
//! A *call* is such a piece of blocking work. It runs on the worker itself, because it usually takes less time than a
//! hand-over to another thread. But any call may stall for seconds, so there are two safeguards:
//!
//! - The last free worker hands its other tasks to another thread before such a call.
//! - A *watchdog* thread regularly wakes a free worker while calls are running. Only one of Tokio's workers waits for
//!   sockets and timers. If that one stalls in a call, the others would sleep on, and not notice new requests.

use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tokio::runtime::{Handle, RuntimeFlavor};

/// How long a stalled call can delay other requests. A shorter time costs more wake-ups under a light load.
const WAKE_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Default)]
pub(super) struct WorkerCalls {
    state: Mutex<CallState>,
    /// Wakes the watchdog.
    wake: Condvar,
}

#[derive(Default)]
struct CallState {
    runtime: Option<Handle>,
    /// The number of calls that occupy a worker now.
    running: usize,
    /// Whether a call began during the current [`WAKE_INTERVAL`].
    had_call: bool,
    /// Whether the watchdog sleeps until the next call, as it does after an interval without calls.
    is_asleep: bool,
    stopped: bool,
}

impl WorkerCalls {
    /// Runs work that may wait for the disk, on the caller's thread.
    pub(super) fn call<T>(&self, work: impl FnOnce() -> T) -> T {
        let runtime = match Handle::try_current() {
            Ok(runtime) if runtime.runtime_flavor() == RuntimeFlavor::MultiThread => runtime,
            _ => return work(),
        };
        let may_block_worker = self.occupy_worker(runtime);
        if !may_block_worker {
            return tokio::task::block_in_place(work);
        }

        let result = work();
        self.state.lock().running -= 1;
        result
    }

    /// Counts a call as running and returns true, unless the call would leave no worker free.
    fn occupy_worker(&self, runtime: Handle) -> bool {
        let worker_count = runtime.metrics().num_workers();
        let mut state = self.state.lock();
        let is_last_free_worker = state.running + 1 >= worker_count;
        if is_last_free_worker {
            return false;
        }

        state.running += 1;
        state.had_call = true;
        state.runtime.get_or_insert(runtime);
        if state.is_asleep {
            state.is_asleep = false;
            self.wake.notify_one();
        }
        true
    }

    /// Runs the watchdog thread.
    pub(super) fn run(&self) {
        let mut state = self.state.lock();
        while !state.stopped {
            if state.running == 0 && !state.had_call {
                state.is_asleep = true;
                self.wake.wait(&mut state);
                continue;
            }

            state.had_call = false;
            self.wake.wait_for(&mut state, WAKE_INTERVAL);
            if state.running > 0
                && let Some(runtime) = &state.runtime
            {
                // The empty task wakes a free worker, which then takes over the queued tasks, the sockets and the
                // timers.
                runtime.spawn(async {});
            }
        }
    }

    pub(super) fn stop(&self) {
        self.state.lock().stopped = true;
        self.wake.notify_all();
    }
}
