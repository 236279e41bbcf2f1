//! Why a host cannot be reached or used. Each message names the host, and what to do.

/// The message is complete; the variants are for callers that react differently.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SshError {
    /// A setting, key or config file cannot be used. Nothing was sent.
    #[error("{0}")]
    Settings(String),
    /// The host or its SSH server does not answer. This may be temporary, such as while a machine starts.
    #[error("{0}")]
    Unreachable(String),
    /// The host's key is unknown, has changed, or is revoked.
    #[error("{0}")]
    HostKey(String),
    /// The host accepts none of the keys.
    #[error("{0}")]
    Login(String),
    /// The connection to the host has ended.
    #[error("{0}")]
    Disconnected(String),
    /// The host does not allow TCP forwarding.
    #[error("{0}")]
    ForwardingRefused(String),
    /// The host works, but cannot connect to the target of a tunnel.
    #[error("{0}")]
    TargetUnreachable(String),
    #[error("{0}")]
    Other(String),
}

impl SshError {
    /// Whether the error may be temporary, so that a retry makes sense.
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Unreachable(_) | Self::Disconnected(_))
    }
}
