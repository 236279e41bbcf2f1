//! Limits of the listeners. All are in docs/limits.md.

use std::time::Duration;

/// How long a new connection waits for a lease on the catalog. It is below the clients' timeouts for connecting.
pub(crate) const CATALOG_WAIT: Duration = Duration::from_secs(6);
/// After this time without a lease, connections are closed at once, so that clients leave a broker that is cut off.
pub(crate) const CATALOG_OUTAGE: Duration = Duration::from_secs(12);

/// The largest ClientHello that is read for its server name (bytes). The TLS handshake has the same limit.
pub(crate) const CLIENT_HELLO_BYTES: usize = 64 << 10;
/// The time limit for connecting to the broker that a client has named.
pub(crate) const FORWARD_CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum difference between this broker's clock and the time in the header of a forwarded connection. It is twice the
/// allowed difference between the brokers' clocks.
pub(crate) const FORWARD_HEADER_AGE: Duration = Duration::from_secs(120);
/// A stopping broker ends each connection that it forwards at a random moment within this time.
pub(crate) const FORWARD_DRAIN_TIME: Duration = Duration::from_secs(5);
/// The interval at which a broker checks that it can forward to the others, and that the target of a connection is still there.
pub(crate) const FORWARD_CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// Empty pipes that are kept for the next bytes to forward.
#[cfg(target_os = "linux")]
pub(crate) const IDLE_PIPES: usize = 16;
