//! Limits of the delivery state, each with its reason.

/// Offsets by which an acquisition may exceed its limit to reach the end of a batch. A compressed batch can have millions of
/// records, and each may need a range of its own in the stored state.
pub const MAX_BATCH_OVERSHOOT: i64 = 20_000;
