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

#[derive(Debug)]
pub(crate) enum TunnelError {
    /// The SSH host cannot be reached, or refuses to connect to any broker.
    Host(SshError),
    /// The SSH host cannot connect to this broker.
    Broker(String),
}

/// An SSH session that is opened on first use, and reopened on the next use after it has ended. Cheap to clone.
#[derive(Clone)]
pub(crate) struct SharedSshSession {
    shared: Arc<SessionState>,
}

struct SessionState {
    address: SshAddress,
    settings: SshSettings,
    /// If the cluster has its own SSH host (jump host), that host publishes its key under this URL.
    cluster: Option<ClusterUrl>,
    /// `None` before the first use, and after a session was lost.
    latest_session: Mutex<Option<Arc<SshSession>>>,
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
        Ok(Self { shared: Arc::new(SessionState { address, settings, cluster, latest_session: Mutex::default() }) })
    }

    /// Asks the SSH host to connect to `server`, which is `host:port`. `limit` is the timeout for that step only: opening the
    /// SSH session has its own timeouts.
    pub(crate) async fn open_tcp(&self, server: &str, limit: Duration) -> Result<SshStream, TunnelError> {
        let (host, port) = split_server(server).ok_or_else(|| TunnelError::Broker("it is not host:port".to_owned()))?;

        let mut has_retried = false;
        loop {
            let session = self.session().await.map_err(TunnelError::Host)?;
            let error = match timeout(limit, session.open_tcp(host, port)).await {
                Ok(Ok(stream)) => return Ok(stream),
                Ok(Err(error)) => error,
                Err(_elapsed) => {
                    let reason = format!("no answer through the SSH host {} within {limit:?}", self.shared.address);
                    return Err(TunnelError::Broker(reason));
                }
            };

            match error {
                // A session may have been lost while it was idle, which shows only now. So retry once with a new session.
                SshError::Disconnected(reason) if !has_retried => {
                    tracing::debug!(reason, "SSH session lost");
                    self.forget(&session).await;
                    has_retried = true;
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
        let SessionState { address, latest_session, .. } = &*self.shared;
        let mut latest_session = latest_session.lock().await;
        if let Some(session) = &*latest_session
            && !session.is_closed()
        {
            return Ok(session.clone());
        }

        let session = SshSession::connect(address, &self.shared.settings().await).await?;
        tracing::debug!(host = %address, "SSH session opened");
        let session = Arc::new(session);
        *latest_session = Some(session.clone());
        Ok(session)
    }

    /// Drops a lost session, unless another caller has already replaced it.
    async fn forget(&self, lost_session: &Arc<SshSession>) {
        let mut latest_session = self.shared.latest_session.lock().await;
        if latest_session.as_ref().is_some_and(|session| Arc::ptr_eq(session, lost_session)) {
            *latest_session = None;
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

/// Splits `host:port`, and removes the brackets around an IPv6 address.
fn split_server(server: &str) -> Option<(&str, u16)> {
    let (host, port) = server.rsplit_once(':')?;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    Some((host, port.parse().ok()?))
}
