//! Limits of the registry. All are in docs/limits.md.

use std::time::Duration;

/// Maximum number of requests that are decided at the same time. Parsing must leave processors for records.
pub(crate) const CONCURRENT_DECISIONS: usize = 4;
/// Maximum number of requests that need much time or memory and are decided beside those.
/// Stored schemas are parsed without a limit on either.
pub(crate) const CONCURRENT_LARGE_DECISIONS: usize = 1;
/// How long a reader of records waits for a large schema.
pub(crate) const RECORD_SCHEMA_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of versions in the whole registry. Each broker has all of them in memory.
pub(crate) const MAX_VERSIONS: usize = 1_000_000;
/// The largest size of the texts of all references of a new schema (bytes).
pub(crate) const MAX_REFERENCED_BYTES: usize = 16 << 20;
/// The highest id that an import may choose. New ids follow the highest one, so an import has to leave some.
pub(crate) const MAX_IMPORTED_ID: i32 = 2_000_000_000;
/// Ids that are left after the deletion of a topic in which an import had used up all of them.
pub(crate) const SPARE_IDS: i32 = 1_000_000;
/// A request that needs more steps or memory (bytes) is a large one.
pub(crate) const SMALL_WORK_STEPS: usize = 2_000_000;
pub(crate) const SMALL_WORK_BYTES: usize = 64 << 20;
