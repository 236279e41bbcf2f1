//! Limits the bytes that are in transfer. The limit adapts to the link: it grows up to the available
//! memory while transfers are fast, and shrinks when they are slow, so that requests end well within their timeout.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

/// The initial and smallest size of the window. Reservations are capped at this size, so that each one fits.
const MIN_BYTES: usize = 16 << 20;
/// The window is adjusted towards the number of bytes that the link transfers in this time.
const TARGET_TIME: Duration = Duration::from_secs(6);

pub(super) struct Window {
    /// Has one permit for each byte of the window that is not reserved.
    free_bytes: Semaphore,
    max_bytes: usize,
    /// A watch channel, so that a new transfer can wait for the end of one that has exceeded `TARGET_TIME`.
    state: watch::Sender<State>,
}

struct State {
    size_bytes: usize,
    /// The total size of all transfers that have ended.
    done_bytes: u64,
    /// The oldest transfer comes first.
    running_since: Vec<Instant>,
}

impl State {
    /// Whether a transfer has been running for [`TARGET_TIME`] or longer.
    fn has_late_transfer(&self) -> bool {
        self.running_since.first().is_some_and(|began| began.elapsed() >= TARGET_TIME)
    }
}

/// A part of the window, which is free again when this is dropped.
pub(super) struct Reservation {
    window: Arc<Window>,
    bytes: usize,
    began: Instant,
    done_bytes_at_start: u64,
}

impl Window {
    pub(super) fn new(max_mib: usize) -> Arc<Self> {
        let state = watch::Sender::new(State { size_bytes: MIN_BYTES, done_bytes: 0, running_since: Vec::new() });
        let max_bytes = max_mib.saturating_mul(1 << 20).max(MIN_BYTES);
        Arc::new(Self { free_bytes: Semaphore::new(MIN_BYTES), max_bytes, state })
    }

    /// Waits until a transfer of this size may start.
    pub(super) async fn reserve(self: &Arc<Self>, bytes: u64) -> Reservation {
        let bytes = (bytes as usize).min(MIN_BYTES);
        let permit = self.free_bytes.acquire_many(bytes as u32).await.expect("the semaphore is never closed");

        // No transfer starts while another is late: connections share a link evenly, so many small objects would starve
        // a large one.
        _ = self.state.subscribe().wait_for(|state| !state.has_late_transfer()).await;
        // Dropping the reservation adds the permits again.
        permit.forget();

        let began = Instant::now();
        self.state.send_modify(|state| state.running_since.push(began));
        Reservation { window: self.clone(), bytes, began, done_bytes_at_start: self.state.borrow().done_bytes }
    }
}

impl Reservation {
    /// Whether the link was fast during this transfer: the transfer took less than [`TARGET_TIME`], and at the rate of
    /// all transfers together, a whole window would take less than that too.
    fn was_link_fast(&self, state: &State) -> bool {
        let transferred_bytes = state.done_bytes - self.done_bytes_at_start;
        let fraction_of_window = (transferred_bytes as f64 / state.size_bytes as f64).min(1.0);
        // For example, a quarter of the window has to be transferred within a quarter of the time.
        self.began.elapsed() < TARGET_TIME.mul_f64(fraction_of_window)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.window.state.send_modify(|state| {
            if let Some(index) = state.running_since.iter().position(|began| *began == self.began) {
                state.running_since.remove(index);
            }
            state.done_bytes += self.bytes as u64;

            // The window grows or shrinks by the size of this transfer.
            let old_size = state.size_bytes;
            let wanted_size = if self.was_link_fast(state) { old_size + self.bytes } else { old_size - self.bytes };
            state.size_bytes = wanted_size.clamp(MIN_BYTES, self.window.max_bytes);

            // This reservation's permits were forgotten. Add as many as bring the total to the new size.
            let existing_permits = old_size - self.bytes;
            self.window.free_bytes.add_permits(state.size_bytes - existing_permits);
        });
    }
}

#[cfg(test)]
mod tests;
