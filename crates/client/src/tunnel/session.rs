//! The SSH session that all connections to brokers share.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use lockgate_bucket::ClusterUrl;
use lockgate_ssh::{HostKeyPolicy, SshAddress, SshError, SshSession, SshSettings, SshStream};
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::SshTunnel;
use crate::discovery;
use crate::error::{Error, Result};

/// Why a broker cannot be reached through SSH.
#[derive(Debug)]
pub(crate) enum TunnelError {
    /// The SSH host cannot be reached, or refuses to connect to any broker.
    Host(SshError),
    /// The SSH host cannot connect to this broker.
    Broker(String),
}

/// An SSH session that is opened for the first connection, and again for the next one after it has ended. Cheap to clone.
#[derive(Clone)]
pub(crate) struct SharedSshSession {
    shared: Arc<SessionState>,
}

struct SessionState {
    address: SshAddress,
    settings: SshSettings,
    /// Where the cluster's own jump host publishes its key.
    cluster: Option<ClusterUrl>,
    current: Mutex<Option<Arc<SshSession>>>,
}

impl fmt::Debug for SharedSshSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SharedSshSession({})", self.shared.address)
    }
}

impl SharedSshSession {
    /// Makes no connection yet.
    pub(crate) fn new(tunnel: SshTunnel, cluster: Option<ClusterUrl>) -> Result<Self> {
        let SshTunnel { address, settings } = tunnel;
        let address = address.ok_or_else(|| {
            Error::Settings(
                "SSH settings are given without an SSH host: set it as user@host (LOCKGATE_SSH).".to_owned(),
            )
        })?;
        Ok(Self { shared: Arc::new(SessionState { address, settings, cluster, current: Mutex::default() }) })
    }

    /// Has the SSH host connect to `host:port`, for `limit` at most. The session itself has its own limits.
    pub(crate) async fn open_tcp(&self, server: &str, limit: Duration) -> Result<SshStream, TunnelError> {
        let (host, port) = split_server(server).ok_or_else(|| TunnelError::Broker("it is not host:port".to_owned()))?;

        let mut is_repeated = false;
        loop {
            let session = self.session().await.map_err(TunnelError::Host)?;
            let error = match timeout(limit, session.open_tcp(host, port)).await {
                Ok(Ok(stream)) => return Ok(stream),
                Ok(Err(error)) => error,
                Err(_) => {
                    let reason = format!("no answer through the SSH host {} within {limit:?}", self.shared.address);
                    return Err(TunnelError::Broker(reason));
                }
            };

            match error {
                // A lost session may be noticed only at its next use, so it is opened again once.
                SshError::Disconnected(reason) if !is_repeated => {
                    tracing::debug!(reason, "SSH session lost");
                    self.forget(&session).await;
                    is_repeated = true;
                }
                SshError::TargetUnreachable(_) => {
                    let reason = format!("{} cannot connect to it, or cannot resolve its name", self.shared.address);
                    return Err(TunnelError::Broker(reason));
                }
                error => return Err(TunnelError::Host(error)),
            }
        }
    }

    /// Returns the open session, or opens one. Other callers wait meanwhile.
    async fn session(&self) -> Result<Arc<SshSession>, SshError> {
        let SessionState { address, current, .. } = &*self.shared;
        let mut current = current.lock().await;
        if let Some(session) = &*current
            && !session.is_closed()
        {
            return Ok(session.clone());
        }

        let session = SshSession::connect(address, &self.shared.settings().await).await?;
        tracing::debug!(host = %address, "SSH session opened");
        let session = Arc::new(session);
        *current = Some(session.clone());
        Ok(session)
    }

    /// Drops a lost session, unless another caller has already replaced it.
    async fn forget(&self, lost_session: &Arc<SshSession>) {
        let mut current = self.shared.current.lock().await;
        if current.as_ref().is_some_and(|session| Arc::ptr_eq(session, lost_session)) {
            *current = None;
        }
    }
}

impl SessionState {
    /// The settings for a new session. Under the default policy, they also trust the key of the cluster's own jump host.
    /// The jump host may have been replaced since the last connection, so its key is read each time.
    async fn settings(&self) -> SshSettings {
        let mut settings = self.settings.clone();
        if settings.host_key == HostKeyPolicy::KnownHosts
            && let Some(cluster) = &self.cluster
            && let Some(key) = discovery::jump_host_key(cluster).await
        {
            settings.host_key = HostKeyPolicy::KnownHostsOr(key);
        }
        settings
    }
}

/// `host:port`, the host without the brackets of an IPv6 address.
fn split_server(server: &str) -> Option<(&str, u16)> {
    let (host, port) = server.rsplit_once(':')?;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    Some((host, port.parse().ok()?))
}
