//! Limits on the work and the memory of parsers and comparisons, and their cancellation.
//!
//! Code calls [`Budget::spend`] before it does work, and [`Budget::reserve`] before it allocates. The amounts are estimates. Most
//! have a fixed part and a part that grows with the input: `4 + name.len() / BYTES_PER_LOOKUP_STEP` is four steps for a lookup,
//! and more for a long name. Raising an estimate can make a registry refuse a schema that it has accepted so far.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use crate::SchemaError;
use crate::limits::{MAX_REQUEST_MEMORY_BYTES, MAX_REQUEST_STEPS};

/// Hashing or comparing a text costs one step for this many bytes.
pub(crate) const BYTES_PER_HASH_STEP: usize = 32;
/// Looking up a name in a map costs one step for this many bytes of the name.
pub(crate) const BYTES_PER_LOOKUP_STEP: usize = 16;

/// The work and memory that parsers and comparisons may use. Work is counted in steps, not in time, so all brokers give the same
/// answer under any load.
#[derive(Debug)]
pub struct Budget {
    steps: Account,
    memory: Account,
    cancelled: Arc<AtomicBool>,
    /// Whether the work is on schemas that a registry has already stored.
    is_for_stored: bool,
}

/// An amount of work and memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cost {
    pub steps: usize,
    pub memory_bytes: usize,
}

#[derive(Debug)]
struct Account {
    used: AtomicUsize,
    peak: AtomicUsize,
    limit: AtomicUsize,
}

impl Account {
    fn new(limit: usize) -> Self {
        Self { used: AtomicUsize::new(0), peak: AtomicUsize::new(0), limit: AtomicUsize::new(limit) }
    }

    /// Adds to the used amount, and returns whether the sum is within the limit.
    fn add(&self, amount: usize) -> bool {
        // This is a saturating `fetch_add`. Both variants of the result hold the previous value.
        let (Ok(before) | Err(before)) =
            self.used.try_update(Relaxed, Relaxed, |used| Some(used.saturating_add(amount)));
        let used = before.saturating_add(amount);
        // A separate load and store are enough, because only one thread at a time works on a budget.
        self.peak.store(used.max(self.peak.load(Relaxed)), Relaxed);
        used <= self.limit.load(Relaxed)
    }
}

impl Budget {
    /// The budget for schemas that a user sends, and for comparisons with them.
    pub fn for_request() -> Self {
        Self::with_limits(MAX_REQUEST_STEPS, MAX_REQUEST_MEMORY_BYTES)
    }

    /// A budget without limits: a schema that a registry has stored always loads.
    pub fn for_stored() -> Self {
        Self { is_for_stored: true, ..Self::with_limits(usize::MAX, usize::MAX) }
    }

    pub fn with_limits(steps: usize, memory_bytes: usize) -> Self {
        Self {
            steps: Account::new(steps),
            memory: Account::new(memory_bytes),
            cancelled: Arc::default(),
            is_for_stored: false,
        }
    }

    /// A budget without limits that is cancelled together with this one.
    pub fn without_limits(&self) -> Self {
        Self { cancelled: self.cancelled.clone(), ..Self::for_stored() }
    }

    pub fn limits(&self) -> Cost {
        Cost { steps: self.steps.limit.load(Relaxed), memory_bytes: self.memory.limit.load(Relaxed) }
    }

    pub fn set_limits(&self, limits: Cost) {
        self.steps.limit.store(limits.steps, Relaxed);
        self.memory.limit.store(limits.memory_bytes, Relaxed);
    }

    /// The lowest limits that would have been enough for the work so far.
    pub fn cost(&self) -> Cost {
        Cost { steps: self.steps.peak.load(Relaxed), memory_bytes: self.memory.peak.load(Relaxed) }
    }

    /// Ends the work on this budget, from any thread.
    pub fn cancel(&self) {
        self.cancelled.store(true, Relaxed);
    }

    /// Counts work before it is done. A step takes up to about 100 ns.
    pub fn spend(&self, steps: usize) -> Result<(), SchemaError> {
        if self.cancelled.load(Relaxed) {
            return Err(SchemaError::Cancelled);
        }
        let is_within_limit = self.steps.add(steps);
        if !is_within_limit {
            return Err(SchemaError::TooMuchWork { steps: self.limits().steps });
        }
        Ok(())
    }

    /// Counts memory before it is allocated.
    pub fn reserve(&self, bytes: usize) -> Result<(), SchemaError> {
        let is_within_limit = self.memory.add(bytes);
        if !is_within_limit {
            return Err(SchemaError::TooMuchMemory { bytes: self.limits().memory_bytes });
        }
        // Fails if the budget has been cancelled, or its steps are used up already.
        self.spend(0)
    }

    pub(crate) fn release(&self, bytes: usize) {
        self.memory.used.fetch_sub(bytes, Relaxed);
    }

    /// Runs `work`, and gives back the memory that it has reserved if it fails.
    pub(crate) fn attempt<T, E>(&self, work: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
        let before = self.memory.used.load(Relaxed);
        work().inspect_err(|_| self.memory.used.store(before, Relaxed))
    }

    /// Runs `work`, and then gives back the memory that it has reserved.
    pub(crate) fn temporarily<T>(&self, work: impl FnOnce() -> T) -> T {
        let before = self.memory.used.load(Relaxed);
        let result = work();
        self.memory.used.store(before, Relaxed);
        result
    }

    pub(crate) fn is_for_stored(&self) -> bool {
        self.is_for_stored
    }
}
