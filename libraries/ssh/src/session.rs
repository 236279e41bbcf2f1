//! A session with one host, which runs commands and opens TCP tunnels.
//!
//! A session consists of one or more links. Each command and each tunnel takes one SSH channel of a link. Tunnels use
//! the first link, and commands the least busy one. If the server refuses a command's channel while every link is busy,
//! the session adds a link, or else waits for another command to end.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use russh::client::{Handle, Msg};
use russh::{Channel, ChannelOpenFailure};
use tokio::io::AsyncRead;
use tokio::sync::{Notify, Semaphore};

use crate::address::SshAddress;
use crate::command::{self, CommandOutput, CommandProblem};
use crate::connect::{self, ConnectionState, EventHandler};
use crate::error::SshError;
use crate::jump_host::JumpHost;
use crate::limits::CONNECTIONS_PER_HOST;
use crate::settings::{HostKeyPolicy, SshSettings};
use crate::stream::SshStream;

/// How many commands run at once on one host; others wait. It is the default of `MaxSessions` in OpenSSH's server.
const PARALLEL_COMMANDS: usize = 10;

/// How long a command waits for another one to end, if the server refuses a further channel. Some commands never end.
const SLOT_TIMEOUT: Duration = Duration::from_secs(45);

/// How long a refused command is retried if a link is idle: the server may not have freed the last channel yet.
const IDLE_SLOT_TIMEOUT: Duration = Duration::from_secs(2);

/// A refused command is retried after this time, or at once when another one ends. If it is still refused after this
/// time, the session adds a link.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
const NO_JUMP_CHAIN: &[SshAddress] = &[];

/// The future of a call. It is boxed, because the body of an `async fn` is compiled again in each crate that awaits it,
/// here with most of russh.
type SshFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, SshError>> + Send + 'a>>;

/// A connection to one host, over which commands and tunnels run in parallel. Closed when it and its tunnels are dropped.
///
/// If the server allows too few commands on one connection (`MaxSessions`), the session opens further ones. It counts as
/// closed as soon as any of its connections has ended.
pub struct SshSession {
    first: Arc<Link>,
    /// Including the first one.
    links: Mutex<Vec<Arc<Link>>>,
    /// Locked while a link is added, so that only one is added at a time.
    adding_links: tokio::sync::Mutex<AddingLinks>,
    address: SshAddress,
    settings: SshSettings,
    slots: Semaphore,
    command_ended: Notify,
}

// Without these explicit impls, the compiler walks through all of russh's types for each `async_trait` method that can
// reach a session, which more than doubles the compile time of the provider's crate.
// SAFETY: every field is `Send` and `Sync`, which the function below lets the compiler check once.
unsafe impl Send for SshSession {}
unsafe impl Sync for SshSession {}

fn _fields_are_send_and_sync(session: SshSession) -> impl Send + Sync {
    let SshSession { first, links, adding_links, address, settings, slots, command_ended } = session;
    (first, links, adding_links, address, settings, slots, command_ended)
}

/// One SSH connection that is logged in.
pub(crate) struct Link {
    pub(crate) handle: Arc<Handle<EventHandler>>,
    pub(crate) connection: Arc<ConnectionState>,
    pub(crate) host_name: Option<String>,
    pub(crate) host_key: String,
    /// The time limit for opening a tunnel.
    pub(crate) step_timeout: Duration,
    pub(crate) running_command_count: AtomicUsize,
    /// The jump host that carries this connection.
    pub(crate) _jump_host: Option<Arc<JumpHost>>,
}

/// Whether the session still tries to add links. It stops after the first failure.
enum AddingLinks {
    Allowed,
    Failed(SshError),
}

/// How the attempts to open a command's channel on the existing links have ended.
enum RetryOutcome<'a> {
    Opened(Channel<Msg>, RunningCommand<'a>),
    /// The session has a new link, so the command starts over, with new time limits.
    LinkAdded,
}

enum ChannelAnswer {
    Opened(Channel<Msg>),
    Refused(ChannelOpenFailure),
}

/// A guard for a command that is counted in [`Link::running_command_count`]. Dropping it lowers the count and wakes
/// waiting commands.
struct RunningCommand<'a> {
    link: Arc<Link>,
    ended: &'a Notify,
}

impl Drop for RunningCommand<'_> {
    fn drop(&mut self) {
        self.link.running_command_count.fetch_sub(1, Ordering::AcqRel);
        self.ended.notify_waiters();
    }
}

impl fmt::Debug for SshSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SshSession({})", self.first.connection.host)
    }
}

impl SshSession {
    /// Connects and logs in.
    pub fn connect<'a>(address: &'a SshAddress, settings: &'a SshSettings) -> SshFuture<'a, Self> {
        Box::pin(connect::connect(address, settings, NO_JUMP_CHAIN))
    }

    pub(crate) fn new(first: Link, address: &SshAddress, settings: &SshSettings) -> Self {
        let mut settings = settings.clone();
        // `First` accepts an unknown key. Further connections must reach the same machine, so they require that very key.
        if settings.host_key == HostKeyPolicy::First {
            settings.host_key = HostKeyPolicy::Exactly(first.host_key.clone());
        }

        let first = Arc::new(first);
        Self {
            links: Mutex::new(vec![first.clone()]),
            first,
            adding_links: tokio::sync::Mutex::new(AddingLinks::Allowed),
            address: address.clone(),
            settings,
            slots: Semaphore::new(PARALLEL_COMMANDS),
            command_ended: Notify::new(),
        }
    }

    /// Runs a command in the user's shell, with `input` as its standard input. If the returned future is dropped, the command's input and
    /// output are closed.
    pub async fn run(&self, command: &str, input: impl AsyncRead + Send + Unpin) -> Result<CommandOutput, SshError> {
        let _slot = self.slots.acquire().await.expect("never closed");
        let (channel, command_guard) = self.command_channel().await?;

        let connection = &command_guard.link.connection;
        let host = &connection.host;
        command::run(channel, command, input).await.map_err(|problem| match problem {
            CommandProblem::Disconnected => connection.lost(),
            CommandProblem::Refused => SshError::Other(format!("{host} does not let this user run commands")),
            CommandProblem::Input(error) => {
                SshError::Other(format!("the input of a command on {host} cannot be read: {error}"))
            }
            CommandProblem::TooMuchOutput => {
                SshError::Other(format!("a command on {host} was stopped: its output is too large"))
            }
        })
    }

    /// Opens a channel on the link with the fewest commands. If the server refuses, it waits or adds a link.
    ///
    /// For example, a server allows two commands per connection, and refuses a third:
    ///
    /// 1. The command is retried for [`RETRY_INTERVAL`], in case one of the two ends.
    /// 2. Then a link is added, and the command starts over on it.
    /// 3. If no link can be added, the command is retried until [`SLOT_TIMEOUT`], and then fails.
    ///
    /// If the server refuses although a link is idle, no link is added, and the command fails after [`IDLE_SLOT_TIMEOUT`].
    fn command_channel(&self) -> SshFuture<'_, (Channel<Msg>, RunningCommand<'_>)> {
        Box::pin(async move {
            loop {
                match self.retry_on_existing_links().await? {
                    RetryOutcome::Opened(channel, command_guard) => return Ok((channel, command_guard)),
                    RetryOutcome::LinkAdded => {}
                }
            }
        })
    }

    /// Asks for a command's channel until the server opens it, a link is added, or the time is up.
    async fn retry_on_existing_links(&self) -> Result<RetryOutcome<'_>, SshError> {
        let mut first_refused_at = None;
        loop {
            let links = self.links_by_load()?;
            let least_busy_link = &links[0];
            let reason = match least_busy_link.open_command_channel().await? {
                ChannelAnswer::Opened(channel) => {
                    return Ok(RetryOutcome::Opened(channel, self.count_command_on(least_busy_link)));
                }
                ChannelAnswer::Refused(reason) => reason,
            };
            let time_waited = first_refused_at.get_or_insert_with(Instant::now).elapsed();

            // Another link only helps if running commands are the cause of the refusal.
            let all_are_busy = links.iter().all(|link| link.running_command_count.load(Ordering::Acquire) > 0);
            if all_are_busy && time_waited >= RETRY_INTERVAL {
                let has_new_link = self.add_link(links.len()).await;
                if has_new_link {
                    return Ok(RetryOutcome::LinkAdded);
                }
            }

            let limit = if all_are_busy { SLOT_TIMEOUT } else { IDLE_SLOT_TIMEOUT };
            if time_waited >= limit {
                return Err(self.refusal_error(reason).await);
            }
            let _ = tokio::time::timeout(RETRY_INTERVAL, self.command_ended.notified()).await;
        }
    }

    /// All links, the least busy one first. Fails if any of them is closed.
    fn links_by_load(&self) -> Result<Vec<Arc<Link>>, SshError> {
        let mut links = self.links.lock().clone();
        if let Some(closed_link) = links.iter().find(|link| link.handle.is_closed()) {
            return Err(closed_link.connection.lost());
        }

        links.sort_by_cached_key(|link| link.running_command_count.load(Ordering::Acquire));
        Ok(links)
    }

    /// Counts a command as running on `link`, until the result is dropped.
    fn count_command_on(&self, link: &Arc<Link>) -> RunningCommand<'_> {
        link.running_command_count.fetch_add(1, Ordering::AcqRel);
        RunningCommand { link: link.clone(), ended: &self.command_ended }
    }

    async fn refusal_error(&self, reason: ChannelOpenFailure) -> SshError {
        let link_failure = match &*self.adding_links.lock().await {
            AddingLinks::Allowed => String::new(),
            AddingLinks::Failed(error) => format!(". Another connection failed: {error}"),
        };
        SshError::Other(format!(
            "{} refuses to open a session ({reason:?}): check `MaxSessions` in its sshd_config, and the \
             options of the key in authorized_keys{link_failure}",
            self.first.connection.host
        ))
    }

    /// Adds a link, unless another command has just done so. Returns whether there are now more links than the
    /// `known_count` that the caller has seen.
    async fn add_link(&self, known_count: usize) -> bool {
        let mut adding_links = self.adding_links.lock().await;
        let is_still_needed = self.links.lock().len() == known_count;
        let is_allowed = known_count < CONNECTIONS_PER_HOST && matches!(*adding_links, AddingLinks::Allowed);
        if is_still_needed && is_allowed {
            match connect::link(&self.address, &self.settings, NO_JUMP_CHAIN).await {
                Ok(link) if link.host_key == self.first.host_key => self.links.lock().push(Arc::new(link)),
                Ok(_) => {
                    let error = SshError::HostKey("it reached a machine with another host key".to_owned());
                    *adding_links = AddingLinks::Failed(error);
                }
                Err(error) => *adding_links = AddingLinks::Failed(error),
            }
        }
        self.links.lock().len() > known_count
    }

    /// Opens a tunnel: the SSH server resolves `host` and connects to `host:port`.
    pub fn open_tcp<'a>(&'a self, host: &'a str, port: u16) -> SshFuture<'a, SshStream> {
        Box::pin(self.first.open_direct_tcpip(host, port))
    }

    /// The name or address that this machine or a jump host has looked up: `HostName` of the config. `None` behind a `ProxyCommand`.
    pub fn host_name(&self) -> Option<&str> {
        self.first.host_name.as_deref()
    }

    /// The host's public key: `ssh-ed25519 AAAA…`.
    pub fn host_key(&self) -> &str {
        &self.first.host_key
    }

    /// Whether a connection has ended.
    pub fn is_closed(&self) -> bool {
        self.links.lock().iter().any(|link| link.handle.is_closed())
    }
}

impl Link {
    async fn open_command_channel(&self) -> Result<ChannelAnswer, SshError> {
        let handle = self.handle.clone();
        self.open(async move { handle.channel_open_session().await }).await
    }

    async fn open_direct_tcpip(&self, host: &str, port: u16) -> Result<SshStream, SshError> {
        let handle = self.handle.clone();
        let target_host = host.to_owned();
        let opening = self.open(async move {
            // The server only logs the originator, so any value will do.
            let originator_address = "127.0.0.1";
            let originator_port = 0;
            handle.channel_open_direct_tcpip(target_host, u32::from(port), originator_address, originator_port).await
        });

        let via = &self.connection.host;
        let target = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        let answer = tokio::time::timeout(self.step_timeout, opening).await.map_err(|_| {
            let seconds = self.step_timeout.as_secs();
            SshError::TargetUnreachable(format!("{via} cannot connect to {target}: timed out after {seconds} s"))
        })?;

        match answer? {
            ChannelAnswer::Opened(channel) => Ok(SshStream::new(channel)),
            ChannelAnswer::Refused(reason) => Err(self.tunnel_error(&target, reason)),
        }
    }

    fn tunnel_error(&self, target: &str, reason: ChannelOpenFailure) -> SshError {
        let via = &self.connection.host;
        match reason {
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
        }
    }

    /// Runs a request for a channel. Fails if the connection is lost.
    ///
    /// The opening runs in a task, which closes the channel again if the caller has given up in the meantime.
    async fn open<F>(&self, opening: F) -> Result<ChannelAnswer, SshError>
    where
        F: Future<Output = Result<Channel<Msg>, russh::Error>> + Send + 'static,
    {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        tokio::spawn(async move {
            let result = opening.await;
            let Err(undelivered_result) = sender.send(result) else { return };
            if let Ok(channel) = undelivered_result {
                let _ = channel.close().await;
            }
        });

        match receiver.await {
            Ok(Ok(channel)) => Ok(ChannelAnswer::Opened(channel)),
            Ok(Err(russh::Error::ChannelOpenFailure(reason))) => Ok(ChannelAnswer::Refused(reason)),
            Ok(Err(_)) | Err(_) => Err(self.connection.lost()),
        }
    }
}
