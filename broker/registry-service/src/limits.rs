//! Limits of the registry's work in a broker. All are in docs/limits.md.

use std::time::Duration;

/// Requests that are decided at the same time. Parsing must leave processors for records.
pub(crate) const CONCURRENT_DECISIONS: usize = 4;
/// Besides those, requests that need much time or memory. Stored schemas are parsed without a limit on either.
pub(crate) const CONCURRENT_LARGE_DECISIONS: usize = 1;
/// How long a reader of records waits for a large schema.
pub(crate) const RECORD_SCHEMA_TIMEOUT: Duration = Duration::from_secs(5);
