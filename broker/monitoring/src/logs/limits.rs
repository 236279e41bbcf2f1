//! Fixed limits of the logs in the bucket, with their reasons.

use std::time::Duration;

/// Time between uploads. A killed broker loses the entries of this time, and each upload is a request that costs money.
pub(crate) const LOG_UPLOAD_INTERVAL: Duration = Duration::from_secs(10);
/// Time for the last upload of a process. A bucket that does not respond must not prevent a restart.
pub(crate) const LOG_STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// Entries that wait for their upload (bytes).
pub(crate) const LOG_BUFFER_BYTES: usize = 8 << 20;
/// Text of one entry, with its fields (bytes). Some messages contain a store's whole response.
pub(crate) const LOG_ENTRY_BYTES: usize = 8 << 10;
/// Text of the message or of one field (bytes), so that a long one leaves room for the others.
pub(crate) const LOG_VALUE_BYTES: usize = 4 << 10;
/// Entries in one object (bytes). A query holds several objects in memory.
pub(crate) const LOG_OBJECT_BYTES: usize = 256 << 10;
/// Stored size of the entries in one page of a query (bytes).
pub(crate) const LOG_PAGE_BYTES: usize = 512 << 10;
/// Maximum number of objects that are read for a page, so that a query with few matches does not time out. Objects
/// that begin at or before the start of the page do not count.
pub(crate) const LOG_PAGE_OBJECTS: usize = 128;
/// Maximum number of hour folders that are listed for a page, so that a query with few matches does not time out.
pub(crate) const LOG_PAGE_HOURS: usize = 24;
/// Maximum number of queries that a broker answers at once. Further ones wait.
pub(crate) const LOG_QUERIES: usize = 2;
/// Time for one page, below the clients' timeout of 30 s.
pub(crate) const LOG_PAGE_TIMEOUT: Duration = Duration::from_secs(25);
