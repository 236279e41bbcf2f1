//! Limits of SSH connections.

/// The most connections to one host whose server allows few commands on each (`MaxSessions`). Each needs a login.
pub(crate) const CONNECTIONS_PER_HOST: usize = 4;

/// How many of the last bytes of a `ProxyCommand`'s standard error are kept for messages.
pub(crate) const PROXY_STDERR_BYTES: usize = 2 << 10;
