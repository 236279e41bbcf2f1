//! Connections to jump hosts. Sessions share them, because a login takes time and servers limit the number of
//! simultaneous logins (`MaxStartups`).

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::runtime::{Handle, Id};
use tokio::sync::OnceCell;

use crate::address::SshAddress;
use crate::connect;
use crate::error::SshError;
use crate::session::SshSession;
use crate::settings::SshSettings;

/// The longest chain of jump hosts. A longer one is a mistake.
const MAX_JUMP_HOSTS: usize = 8;

static JUMP_HOSTS: Mutex<Vec<Weak<JumpHost>>> = Mutex::new(Vec::new());

/// A connection to a jump host, which may still be opening.
pub(crate) struct JumpHost {
    /// The Tokio runtime that drives the connection. Other runtimes must not share it, because they may outlive this one.
    runtime: Id,
    address: SshAddress,
    settings: SshSettings,
    /// The other jump hosts that are reached through this one.
    jump_chain: Vec<SshAddress>,
    session: OnceCell<Result<SshSession, SshError>>,
}

impl JumpHost {
    /// Returns a connection to `address`. Callers that ask at the same time share the attempt and its error.
    pub(crate) async fn connect(
        address: &SshAddress,
        settings: &SshSettings,
        jump_chain: &[SshAddress],
    ) -> Result<Arc<Self>, SshError> {
        if jump_chain.contains(address) || jump_chain.len() >= MAX_JUMP_HOSTS {
            let way: Vec<_> = jump_chain.iter().chain([address]).map(ToString::to_string).collect();
            return Err(SshError::Settings(format!(
                "the jump hosts form a loop: {}. Set `ProxyJump none` for the one that is reached directly",
                way.join(" through ")
            )));
        }

        let jump_host = Self::shared(address, settings, jump_chain);
        let mut chain = jump_chain.to_vec();
        chain.push(address.clone());
        // The future is boxed, because the way to a jump host may lead through others.
        match jump_host.session.get_or_init(|| Box::pin(connect::connect(address, settings, &chain))).await {
            Ok(_) => Ok(jump_host),
            Err(error) => Err(error.clone()),
        }
    }

    /// Finds a usable jump host with the same settings, or registers a new one that is not connected yet.
    fn shared(address: &SshAddress, settings: &SshSettings, jump_chain: &[SshAddress]) -> Arc<Self> {
        let runtime = Handle::current().id();
        let mut all = JUMP_HOSTS.lock();
        all.retain(|jump_host| jump_host.strong_count() > 0);

        for jump_host in all.iter().filter_map(Weak::upgrade) {
            if jump_host.is_usable()
                && jump_host.runtime == runtime
                && jump_host.address == *address
                && jump_host.settings == *settings
                && jump_host.jump_chain == jump_chain
            {
                return jump_host;
            }
        }

        let address = address.clone();
        let settings = settings.clone();
        let jump_chain = jump_chain.to_vec();
        let jump_host = Arc::new(Self { runtime, address, settings, jump_chain, session: OnceCell::new() });
        all.push(Arc::downgrade(&jump_host));
        jump_host
    }

    /// Whether the connection is still being made, or is open.
    fn is_usable(&self) -> bool {
        match self.session.get() {
            None => true,
            Some(Ok(session)) => !session.is_closed(),
            Some(Err(_)) => false,
        }
    }

    pub(crate) fn session(&self) -> &SshSession {
        match self.session.get() {
            Some(Ok(session)) => session,
            _ => panic!("only connected jump hosts are returned"),
        }
    }
}
