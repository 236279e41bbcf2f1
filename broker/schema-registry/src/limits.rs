//! Limits of the registry. All are in docs/limits.md.

use std::time::Duration;

/// Maximum number of requests that are decided at the same time. It is low, so that cores stay free for producers and consumers.
pub(crate) const CONCURRENT_DECISIONS: usize = 4;
/// Maximum number of large requests that are decided in addition. It is 1 because these requests parse stored schemas without a
/// limit on time or memory.
pub(crate) const CONCURRENT_LARGE_DECISIONS: usize = 1;
/// How long a reader of records waits for a large schema.
pub(crate) const RECORD_SCHEMA_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of versions in the whole registry. Each broker has all of them in memory.
pub(crate) const MAX_VERSIONS: usize = 1_000_000;
/// The largest size of the texts of all references of a new schema (bytes).
pub(crate) const MAX_REFERENCED_BYTES: usize = 16 << 20;
/// The highest id that an import may choose. New ids follow the highest one, so an import has to leave room above its id.
pub(crate) const MAX_IMPORTED_ID: i32 = 2_000_000_000;
/// The number of ids that become free again when `_schemas` is deleted after an import has used up all ids.
pub(crate) const SPARE_IDS: i32 = 1_000_000;
/// A request that needs more steps or memory (bytes) is a large one.
pub(crate) const SMALL_WORK_STEPS: usize = 2_000_000;
pub(crate) const SMALL_WORK_BYTES: usize = 64 << 20;
