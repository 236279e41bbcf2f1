//! Fixed limits of the broker's log, with their reasons.

use std::time::Duration;

/// Minimum time between two messages from one place in a library. SlateDB logs each object that it cannot delete.
pub(crate) const LIBRARY_LOG_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum number of places in libraries that the rate limiter tracks. It is more than the number of places at which
/// all libraries together log warnings and errors.
pub(crate) const LIBRARY_LOG_PLACES: usize = 1_000;
/// Longest message (characters). Some contain a store's whole response, or a manifest.
pub(crate) const LIBRARY_MESSAGE_CHARACTERS: usize = 2_000;

/// How long a task waits for its line to be written. It is far below the time after which a broker's leases end.
pub(crate) const LINE_WAIT: Duration = Duration::from_millis(100);
/// Lines that are kept while the reader of the log stalls (bytes). That is about 20,000 lines.
pub(crate) const PENDING_BYTES: usize = 4 << 20;
/// How long an exiting broker waits for a stalled reader, because the last line usually says why the broker exits.
pub(crate) const EXIT_WAIT: Duration = Duration::from_secs(2);
