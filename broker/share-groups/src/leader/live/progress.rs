//! Which changes of a live state the coordinator has stored.
//!
//! A *check* asks the coordinator whether the stored state was reset or deleted. Each change and each check gets a
//! sequence number. A write carries the whole state, so its success confirms all numbers up to its own.

use tokio::sync::oneshot;

/// How far the coordinator has confirmed the changes and checks.
///
/// An example of how the four sequence numbers move:
///
/// | Event                         | `last_change` | `last_change_or_check` | `last_sent` | `last_confirmed` |
/// | ----------------------------- | ------------- | ---------------------- | ----------- | ---------------- |
/// | A stored state is loaded.     | 0             | 0                      | 0           | 0                |
/// | A member accepts a record.    | 1             | 1                      | 0           | 0                |
/// | Write 1 begins.               | 1             | 1                      | 1           | 0                |
/// | Write 1 fails.                | 1             | 1                      | 0           | 0                |
/// | A check is requested.         | 1             | 2                      | 0           | 0                |
/// | Write 2 begins, and succeeds. | 1             | 2                      | 2           | 2                |
#[derive(Default)]
pub(super) struct WriteProgress {
    last_change: u64,
    last_change_or_check: u64,
    /// The numbers up to this one need no new write: they are confirmed, or a write with them is in flight.
    last_sent: u64,
    last_confirmed: u64,
    /// Each waiter is told when its sequence number is confirmed.
    waiters: Vec<ConfirmationWaiter>,
}

struct ConfirmationWaiter {
    sequence: u64,
    sender: oneshot::Sender<()>,
}

/// Tells when the coordinator has stored or checked a state.
pub(crate) enum Confirmation {
    Confirmed,
    Pending(oneshot::Receiver<()>),
}

impl Confirmation {
    /// Waits for the coordinator. Returns false if the partition was closed before.
    pub(crate) async fn wait(self) -> bool {
        match self {
            Self::Confirmed => true,
            Self::Pending(receiver) => receiver.await.is_ok(),
        }
    }
}

impl WriteProgress {
    pub(super) fn add_change(&mut self) {
        self.last_change_or_check += 1;
        self.last_change = self.last_change_or_check;
    }

    pub(super) fn add_check(&mut self) {
        self.last_change_or_check += 1;
    }

    /// Whether there is a change or check that no write has carried yet, or whose write has failed.
    pub(super) fn is_write_due(&self) -> bool {
        self.last_change_or_check > self.last_sent
    }

    pub(super) fn has_unstored_change(&self) -> bool {
        self.last_change > self.last_confirmed
    }

    /// Notes that a write begins, and returns its sequence number.
    pub(super) fn mark_all_sent(&mut self) -> u64 {
        self.last_sent = self.last_change_or_check;
        self.last_sent
    }

    /// Makes a new write due, unless another one has already taken the place of the failed one.
    pub(super) fn note_failed_write(&mut self, sequence: u64) {
        let is_latest_write = sequence == self.last_sent;
        if is_latest_write {
            self.last_sent = self.last_confirmed;
        }
    }

    /// Notes that the coordinator has confirmed all sequence numbers up to this one, and tells their waiters.
    pub(super) fn confirm_up_to(&mut self, sequence: u64) {
        self.last_confirmed = self.last_confirmed.max(sequence);
        // The failure of a later write may have set `last_sent` back below this number.
        self.last_sent = self.last_sent.max(sequence);

        for waiter in self.waiters.extract_if(.., |waiter| waiter.sequence <= sequence) {
            let _ = waiter.sender.send(());
        }
        self.waiters.shrink_to_fit();
    }

    pub(super) fn confirmation(&mut self) -> Confirmation {
        if self.last_change_or_check <= self.last_confirmed {
            return Confirmation::Confirmed;
        }

        let (sender, receiver) = oneshot::channel();
        // Forget the callers that have stopped waiting.
        self.waiters.retain(|waiter| !waiter.sender.is_closed());
        self.waiters.push(ConfirmationWaiter { sequence: self.last_change_or_check, sender });
        Confirmation::Pending(receiver)
    }
}
