//! Further connections for concurrent changes.
//!
//! A broker carries out the requests of one connection in order, so each change there waits for a flush of its own, and holds up
//! the reads behind it. Changes on different connections share a flush.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use super::Admin;
use crate::connection::BrokerConnection;
use crate::error::Result;

/// With the bootstrap connection, this is enough for the ten changes that Terraform makes at once by default.
const MAX_SPARE_CONNECTIONS: usize = 9;

#[derive(Default)]
pub(super) struct SpareConnections {
    idle: Mutex<Vec<Arc<BrokerConnection>>>,
    /// Failed logins count too, so that a password that has changed meanwhile is not tried again and again.
    login_attempts: AtomicUsize,
    /// Each change in flight on the bootstrap connection holds a clone.
    bootstrap_users: Arc<()>,
}

impl SpareConnections {
    fn lock_idle(&self) -> MutexGuard<'_, Vec<Arc<BrokerConnection>>> {
        self.idle.lock().expect("the lock is not poisoned")
    }

    fn take_idle(&self) -> Option<Arc<BrokerConnection>> {
        let mut idle = self.lock_idle();
        idle.retain(|connection| connection.is_usable());
        idle.pop()
    }
}

/// The connection of one request. A spare one becomes idle again when this is dropped.
pub(super) struct ChosenConnection<'a> {
    pub(super) connection: Arc<BrokerConnection>,
    kind: ConnectionKind<'a>,
}

enum ConnectionKind<'a> {
    Bootstrap { _user: Option<Arc<()>> },
    Spare(&'a SpareConnections),
}

impl Drop for ChosenConnection<'_> {
    fn drop(&mut self) {
        if let ConnectionKind::Spare(spares) = self.kind {
            spares.lock_idle().push(Arc::clone(&self.connection));
        }
    }
}

impl Admin {
    /// A handle whose concurrent requests may take different connections, so the broker carries them out in any order.
    pub fn with_spare_connections(self) -> Self {
        Self { uses_spare_connections: true, ..self }
    }

    /// No request waits for the login of a spare connection, because that takes longer than a flush.
    pub(super) async fn choose_connection(&self) -> Result<ChosenConnection<'_>> {
        if !self.uses_spare_connections {
            let connection = self.connection().await?;
            return Ok(ChosenConnection { connection, kind: ConnectionKind::Bootstrap { _user: None } });
        }

        let spares = &self.shared.spare_connections;
        if let Some(connection) = spares.take_idle() {
            return Ok(ChosenConnection { connection, kind: ConnectionKind::Spare(spares) });
        }

        let connection = self.connection().await?;
        let is_bootstrap_busy = Arc::strong_count(&spares.bootstrap_users) > 1;
        if is_bootstrap_busy && spares.login_attempts.fetch_add(1, Ordering::Relaxed) < MAX_SPARE_CONNECTIONS {
            tokio::spawn(self.clone().open_spare_connection(connection.server().to_owned()));
        }
        let kind = ConnectionKind::Bootstrap { _user: Some(Arc::clone(&spares.bootstrap_users)) };
        Ok(ChosenConnection { connection, kind })
    }

    async fn open_spare_connection(self, server: String) {
        match self.log_in(&[server]).await {
            Ok(connection) => self.shared.spare_connections.lock_idle().push(connection),
            Err(error) => tracing::debug!(%error, "spare connection not opened"),
        }
    }
}
