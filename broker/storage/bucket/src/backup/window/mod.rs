//! Limits the bytes that are in transfer: by the memory, and on a slow link by what arrives well within a request's timeout.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

/// The first and smallest size of the window. No reservation counts as more.
const MIN_BYTES: usize = 16 << 20;
/// The window follows the bytes that arrive within this time.
const TARGET_TIME: Duration = Duration::from_secs(6);

pub(super) struct Window {
    free_bytes: Semaphore,
    max_bytes: usize,
    state: watch::Sender<State>,
}

struct State {
    size: usize,
    done_bytes: u64,
    /// When each running transfer began, the oldest first.
    running: Vec<Instant>,
}

impl State {
    fn has_late_transfer(&self) -> bool {
        self.running.first().is_some_and(|began| began.elapsed() >= TARGET_TIME)
    }
}

/// A part of the window, which is free again when this is dropped.
pub(super) struct Reservation {
    window: Arc<Window>,
    bytes: usize,
    began: Instant,
    done_before: u64,
}

impl Window {
    pub(super) fn new(max_mib: usize) -> Arc<Self> {
        let state = watch::Sender::new(State { size: MIN_BYTES, done_bytes: 0, running: Vec::new() });
        let max_bytes = max_mib.saturating_mul(1 << 20).max(MIN_BYTES);
        Arc::new(Self { free_bytes: Semaphore::new(MIN_BYTES), max_bytes, state })
    }

    pub(super) async fn reserve(self: &Arc<Self>, bytes: u64) -> Reservation {
        let bytes = (bytes as usize).min(MIN_BYTES);
        let permit = self.free_bytes.acquire_many(bytes as u32).await.expect("the semaphore is never closed");

        // Connections share a link evenly, so a stream of small objects would starve a large one.
        _ = self.state.subscribe().wait_for(|state| !state.has_late_transfer()).await;
        permit.forget();

        let began = Instant::now();
        self.state.send_modify(|state| state.running.push(began));
        Reservation { window: self.clone(), bytes, began, done_before: self.state.borrow().done_bytes }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.window.state.send_modify(|state| {
            if let Some(index) = state.running.iter().position(|began| *began == self.began) {
                state.running.remove(index);
            }
            state.done_bytes += self.bytes as u64;

            // The link is fast if, at the rate seen during this transfer, a whole window arrives within `TARGET_TIME`.
            let turnover = (state.done_bytes - self.done_before) as f64 / state.size as f64;
            let is_fast = self.began.elapsed() < TARGET_TIME.mul_f64(turnover.min(1.0));

            // The window grows or shrinks by the size of this transfer.
            let others = state.size - self.bytes;
            let wanted = if is_fast { state.size + self.bytes } else { others };
            state.size = wanted.clamp(MIN_BYTES, self.window.max_bytes);
            self.window.free_bytes.add_permits(state.size - others);
        });
    }
}

#[cfg(test)]
mod tests;
