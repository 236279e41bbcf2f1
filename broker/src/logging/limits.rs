//! Fixed limits of the broker's log, with their reasons.

use std::time::Duration;

/// Minimum time between two messages from one place in a library. SlateDB logs each object that it cannot delete.
pub(crate) const LIBRARY_LOG_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum number of places in libraries whose messages are limited.
/// All libraries together log warnings and errors at fewer places.
pub(crate) const LIBRARY_LOG_PLACES: usize = 1_000;
/// Longest message (characters). Some contain a store's whole response, or a manifest.
pub(crate) const LIBRARY_MESSAGE_CHARACTERS: usize = 2_000;
