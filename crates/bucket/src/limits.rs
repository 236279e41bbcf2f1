//! Fixed limits of the objects that this crate writes, with their reasons.

/// The number of objects for the reasons of failed starts. It is small, because a reader requests each of them.
pub(crate) const START_FAILURE_OBJECTS: u32 = 8;
/// Longest reason (characters). It is printed in messages.
pub(crate) const START_FAILURE_CHARACTERS: usize = 4_000;
/// Time after which a repeated failure is written again (ms). Writes are rare, because a bucket may keep each version.
pub(crate) const START_FAILURE_INTERVAL_MS: u64 = 60_000;
