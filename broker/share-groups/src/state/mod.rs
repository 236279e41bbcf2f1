//! The *delivery state* of one partition in one share group: which records the members hold or have finished. No I/O
//! and no clock.
//!
//! Each offset from the group's start offset on is in one state:
//!
//! ```text
//!               acquire               accept
//!   available ──────────▶ acquired ──────────────────────────────────────────▶ finished
//!       ▲                  │    │                                                 ▲
//!       └──────────────────┘    └──────────────────────▶ awaiting a dead letter ──┘
//!     release, lock timeout,      reject, or released      (only if the group has
//!     end of the session          after its last delivery   a dead letter topic)
//! ```
//!
//! With a backoff, a record is delayed before it is available again. A *finished* record is never delivered again.
//!
//! The start offset moves past finished records. The partition's leader keeps a [`SharePartition`], and stores its
//! [`Snapshot`] with the group's coordinator before it confirms an acknowledgement. Locks and delays are not stored: after a
//! failover, acquired and delayed records are available again.

mod acknowledge;
mod acquire;
mod partition;
mod snapshot;
#[cfg(test)]
mod tests;
mod window;

pub use acknowledge::{AcknowledgeError, AcknowledgeType, Acknowledgement};
pub use acquire::{AcquireMode, AcquireRequest, AcquiredRange, Batch, LogRead};
pub use partition::{Counters, DeadLetterRange, DeliveryConfig, Gauges, SharePartition};
pub use snapshot::{DeadLetterCause, Snapshot, SnapshotError};
