//! A connection to one host.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use russh::ChannelOpenFailure;
use russh::client::Handle;
use tokio::io::AsyncRead;

use crate::address::SshAddress;
use crate::command::{self, CommandOutput, CommandProblem, CommandSlots};
use crate::connect::{self, Connection, Events};
use crate::error::SshError;
use crate::jump_host::JumpHost;
use crate::settings::SshSettings;
use crate::stream::SshStream;

/// Boxed, because the body of an `async fn` is compiled again in each crate that awaits it, here with most of russh.
type SshFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, SshError>> + Send + 'a>>;

/// A connection to one host, over which commands and tunnels run in parallel. Closed when it and its tunnels are dropped.
pub struct SshSession {
    pub(crate) handle: Arc<Handle<Events>>,
    pub(crate) connection: Arc<Connection>,
    pub(crate) host_key: String,
    /// For one step, such as a TCP connection from there.
    pub(crate) step_timeout: Duration,
    pub(crate) slots: CommandSlots,
    /// Carries this connection.
    pub(crate) _jump_host: Option<Arc<JumpHost>>,
}

impl fmt::Debug for SshSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SshSession({})", self.connection.host)
    }
}

impl SshSession {
    /// Connects and logs in.
    pub fn connect<'a>(address: &'a SshAddress, settings: &'a SshSettings) -> SshFuture<'a, Self> {
        Box::pin(connect::connect(address, settings, &[]))
    }

    /// Runs a command in the user's shell, with `input` as its standard input. If the returned future is dropped, the command's input and
    /// output are closed.
    pub async fn run(&self, command: &str, input: impl AsyncRead + Send + Unpin) -> Result<CommandOutput, SshError> {
        let mut slot = self.slots.take().await;
        let mut refused = None;
        let channel = loop {
            let handle = self.handle.clone();
            match self.open(async move { handle.channel_open_session().await }).await? {
                Ok(channel) => break channel,
                Err(_) if slot.wait_for_another(*refused.get_or_insert_with(Instant::now)).await => {}
                Err(reason) => {
                    return Err(SshError::Other(format!(
                        "{} refuses to open a session ({reason:?}): check `MaxSessions` in its sshd_config, and the \
                         options of the key in authorized_keys",
                        self.connection.host
                    )));
                }
            }
        };
        slot.started();
        let host = &self.connection.host;
        command::run(channel, command, input).await.map_err(|problem| match problem {
            CommandProblem::Disconnected => self.connection.lost(),
            CommandProblem::Refused => SshError::Other(format!("{host} does not let this user run commands")),
            CommandProblem::Input(error) => {
                SshError::Other(format!("the input of a command on {host} cannot be read: {error}"))
            }
            CommandProblem::TooMuchOutput => {
                SshError::Other(format!("a command on {host} was stopped: its output is too large"))
            }
        })
    }

    /// Connects to `host:port` from there, where the name is also resolved.
    pub fn open_tcp<'a>(&'a self, host: &'a str, port: u16) -> SshFuture<'a, SshStream> {
        Box::pin(self.open_direct_tcpip(host, port))
    }

    async fn open_direct_tcpip(&self, host: &str, port: u16) -> Result<SshStream, SshError> {
        let (handle, target) = (self.handle.clone(), host.to_owned());
        let opening = self.open(async move {
            // The host only logs where the connection comes from.
            handle.channel_open_direct_tcpip(target, u32::from(port), "127.0.0.1", 0).await
        });
        let via = &self.connection.host;
        let target = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        let opened = tokio::time::timeout(self.step_timeout, opening).await.map_err(|_| {
            let seconds = self.step_timeout.as_secs();
            SshError::TargetUnreachable(format!("{via} cannot connect to {target}: timed out after {seconds} s"))
        })?;
        opened?.map(SshStream::new).map_err(|reason| match reason {
            ChannelOpenFailure::ConnectFailed => SshError::TargetUnreachable(format!(
                "{via} cannot connect to {target}: nothing listens there, a firewall blocks it, or the name is unknown on {via}"
            )),
            ChannelOpenFailure::AdministrativelyProhibited | ChannelOpenFailure::UnknownChannelType => {
                SshError::ForwardingRefused(format!(
                    "{via} refuses to forward to {target}: check `AllowTcpForwarding` and `PermitOpen` in its \
                     sshd_config, and the options of the key in authorized_keys"
                ))
            }
            reason => SshError::Other(format!("{via} cannot connect to {target}: {reason:?}")),
        })
    }

    /// The host's public key: `ssh-ed25519 AAAA…`.
    pub fn host_key(&self) -> &str {
        &self.host_key
    }

    /// Whether the connection has ended.
    pub fn is_closed(&self) -> bool {
        self.handle.is_closed()
    }

    /// Opens a channel in a task, so that one that opens after its caller has given up is closed again.
    async fn open<F>(
        &self,
        opening: F,
    ) -> Result<Result<russh::Channel<russh::client::Msg>, ChannelOpenFailure>, SshError>
    where
        F: Future<Output = Result<russh::Channel<russh::client::Msg>, russh::Error>> + Send + 'static,
    {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        tokio::spawn(async move {
            if let Err(Ok(unwanted)) = sender.send(opening.await) {
                let _ = unwanted.close().await;
            }
        });
        match receiver.await {
            Ok(Ok(channel)) => Ok(Ok(channel)),
            Ok(Err(russh::Error::ChannelOpenFailure(reason))) => Ok(Err(reason)),
            Ok(Err(_)) | Err(_) => Err(self.connection.lost()),
        }
    }
}
