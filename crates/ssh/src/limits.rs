//! Limits of SSH connections.

/// Connections to one host whose server allows few commands on each (`MaxSessions`). Each is a login.
pub(crate) const CONNECTIONS_PER_HOST: usize = 4;

/// End of a `ProxyCommand`'s standard error that is kept for messages (bytes).
pub(crate) const PROXY_STDERR_BYTES: usize = 2 << 10;
