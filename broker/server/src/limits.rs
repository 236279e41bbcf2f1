//! Limits of the listeners. All are in docs/limits.md.

use std::time::Duration;

/// How long a new connection waits for a lease on the catalog. Below the clients' timeouts for connecting.
pub(crate) const CATALOG_WAIT: Duration = Duration::from_secs(6);
/// After this time without a lease, connections are closed at once, so that clients leave a broker that is cut off.
pub(crate) const CATALOG_OUTAGE: Duration = Duration::from_secs(12);
