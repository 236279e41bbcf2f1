//! Limits of the registry. All are in docs/limits.md.

/// Versions in the whole registry. Each broker has all of them in memory.
pub(crate) const MAX_VERSIONS: usize = 1_000_000;
/// Texts of all references of a new schema (bytes).
pub(crate) const MAX_REFERENCED_BYTES: usize = 16 << 20;
/// New ids follow the highest one, so an import has to leave some.
pub(crate) const MAX_IMPORTED_ID: i32 = 2_000_000_000;
/// Ids that are left after the deletion of a topic in which an import had used up all of them.
pub(crate) const SPARE_IDS: i32 = 1_000_000;
/// A request that needs more steps or memory (bytes) is a large one.
pub(crate) const SMALL_WORK_STEPS: usize = 2_000_000;
pub(crate) const SMALL_WORK_BYTES: usize = 64 << 20;
