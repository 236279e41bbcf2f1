//! Opens an SSH connection, a [`Link`], in these steps:
//!
//! 1. Read the host's config, its known keys and the user's keys.
//! 2. Reach the host's SSH port through a jump host, through a proxy command, or by TCP.
//! 3. Run the handshake, during which russh calls [`EventHandler`] to check the host's key.
//! 4. Log in.
//!
//! A jump host is connected by the same steps, recursively. `jump_chain` lists the jump hosts that this recursion has
//! entered so far, so that a loop is detected. It is empty for the final host.
//!
//! The *settings* come from the caller, the *config* from `~/.ssh/config`.

use std::borrow::Cow;
use std::io::ErrorKind;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use russh::client::{self, DisconnectReason, Handle};
use russh::keys::{PublicKey, PublicKeyOrCertificate};
use russh::{Preferred, SshId, cipher, kex};

use crate::address::SshAddress;
use crate::config::HostConfig;
use crate::error::SshError;
use crate::host_key::HostKeyCheck;
use crate::jump_host::JumpHost;
use crate::known_hosts::key_text;
use crate::login::{Attempt, Keys, Login};
use crate::proxy_command::ProxyReport;
use crate::quick_ack_socket::QuickAckSocket;
use crate::session::{Link, SshSession};
use crate::settings::{HostKeyPolicy, SshSettings};
use crate::tcp;
use crate::transport::{Transport, WRITE_TIMEOUT, WatchedTransport};

/// The limit for each step, if neither the settings nor the config say another time.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);

/// Idle time after which a keep-alive message is sent. Firewalls drop idle connections after some minutes.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(15);

const MAX_UNANSWERED_KEEP_ALIVES: usize = 3;

/// Time for the end of a connection to be noticed after the server has refused a login.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// A [`Link`] shares this with its [`EventHandler`], which needs it before the link exists.
pub(crate) struct ConnectionState {
    /// The address as it was given, for messages.
    pub(crate) host: String,
    check: HostKeyCheck,
    /// The host's key, or why it was refused. Set during the handshake.
    host_key: OnceLock<Result<PublicKey, SshError>>,
    end_reason: Mutex<Option<String>>,
    /// The messages and exit status of the `ProxyCommand`, if one is used.
    proxy: Option<ProxyReport>,
}

impl ConnectionState {
    /// The error to report after the connection was lost.
    pub(crate) fn lost(&self) -> SshError {
        let reason = match &*self.end_reason.lock() {
            Some(end_reason) => format!(": {end_reason}"),
            None => String::new(),
        };
        let messages = self.proxy.as_ref().map(ProxyReport::messages).unwrap_or_default();
        SshError::Disconnected(format!("the SSH connection to {} was lost{reason}{messages}", self.host))
    }

    /// The key that the handshake has accepted, or the reason why it was refused. `None` if no key was checked.
    fn accepted_host_key(&self) -> Result<Option<&PublicKey>, SshError> {
        match self.host_key.get() {
            Some(Ok(key)) => Ok(Some(key)),
            Some(Err(refusal)) => Err(refusal.clone()),
            None => Ok(None),
        }
    }

    /// Explains a failed handshake. A proxy command gets the blame, unless an SSH server has clearly answered.
    async fn handshake_failure(&self, error: russh::Error) -> SshError {
        let has_answered = matches!(error, russh::Error::NoCommonAlgo { .. });
        match &self.proxy {
            Some(proxy) if !has_answered => proxy.failure(&self.host, "reached no SSH server").await,
            _ => handshake_problem(&self.host, &error),
        }
    }

    async fn handshake_timeout(&self, step_timeout: Duration) -> SshError {
        let Some(proxy) = &self.proxy else { return self.timeout_error("SSH handshake", step_timeout) };
        let event = format!("timed out after {} s; ConnectTimeout allows more", step_timeout.as_secs());
        proxy.failure(&self.host, &event).await
    }

    fn timeout_error(&self, step: &str, limit: Duration) -> SshError {
        SshError::Unreachable(format!("{} is unreachable: {step} timed out after {} s", self.host, limit.as_secs()))
    }
}

pub(crate) struct EventHandler(Arc<ConnectionState>);

impl client::Handler for EventHandler {
    type Error = russh::Error;

    async fn check_server_key(&mut self, presented: &PublicKeyOrCertificate) -> Result<bool, russh::Error> {
        let Self(connection) = self;
        let verdict = connection.check.verify(presented).await;
        let is_accepted = verdict.is_ok();
        let _ = connection.host_key.set(verdict);
        Ok(is_accepted)
    }

    async fn disconnected(&mut self, end_reason: DisconnectReason<russh::Error>) -> Result<(), russh::Error> {
        let (message, result) = match end_reason {
            DisconnectReason::ReceivedDisconnect(info) => (info.message, Ok(())),
            DisconnectReason::Error(error) => (reason(&error), Err(error)),
        };
        let Self(connection) = self;
        *connection.end_reason.lock() = if message.is_empty() { None } else { Some(message) };
        result
    }
}

/// Describes an error for users. The library's own words are for developers.
fn reason(error: &russh::Error) -> String {
    match error {
        russh::Error::IO(error) if error.kind() == ErrorKind::UnexpectedEof => "closed by the host".to_owned(),
        russh::Error::Disconnect | russh::Error::HUP => "closed by the host".to_owned(),
        russh::Error::KeepaliveTimeout => "keep-alive timed out".to_owned(),
        error => error.to_string(),
    }
}

pub(crate) async fn connect(
    address: &SshAddress,
    settings: &SshSettings,
    jump_chain: &[SshAddress],
) -> Result<SshSession, SshError> {
    let first_link = link(address, settings, jump_chain).await?;
    Ok(SshSession::new(first_link, address, settings))
}

pub(crate) async fn link(
    address: &SshAddress,
    settings: &SshSettings,
    jump_chain: &[SshAddress],
) -> Result<Link, SshError> {
    // Step 1: read the config and the keys.
    let address = checked_address(address, settings)?;
    let config = read_config(&address, settings).await?;
    let host = address.to_string();
    let check = HostKeyCheck::read(&host, &config, host_key_policy(settings, &config))?;
    let is_jump_host = !jump_chain.is_empty();
    let keys = read_keys(settings, &config, is_jump_host).await?;
    let step_timeout = settings.connect_timeout.or(config.connect_timeout).unwrap_or(STEP_TIMEOUT);
    let russh_config = {
        // The known keys decide which algorithms are asked for. This adds those that `KnownHostsCommand` prints.
        let check_with_all_keys = check.before_handshake().await?;
        Arc::new(library_config(&config, &check_with_all_keys))
    };

    // Step 2: reach the SSH port.
    let jump_host = jump_host(settings, &config, jump_chain).await?;
    let (stream, proxy) = open_transport(&host, &config, jump_host.as_deref(), step_timeout).await?;
    let connection =
        Arc::new(ConnectionState { host, check, host_key: OnceLock::new(), end_reason: Mutex::new(None), proxy });

    // Step 3: the handshake. The watched stream fails unless `is_logged_in` is set in time. Otherwise russh would keep
    // reading from a silent host.
    let is_logged_in = Arc::new(AtomicBool::new(false));
    let handshake_and_login_time = step_timeout * 2 + DISCONNECT_TIMEOUT;
    let stream = WatchedTransport::new(stream, WRITE_TIMEOUT, handshake_and_login_time, is_logged_in.clone());
    let handshake = client::connect_stream(russh_config, stream, EventHandler(connection.clone()));
    let handshake_result = tokio::time::timeout(step_timeout, handshake).await;

    // If the host key was refused, report that rather than the handshake error that it caused.
    let host_key = connection.accepted_host_key()?.map(key_text).unwrap_or_default();
    let mut handle = match handshake_result {
        Ok(Ok(handle)) => handle,
        Ok(Err(error)) => return Err(connection.handshake_failure(error).await),
        Err(_) => return Err(connection.handshake_timeout(step_timeout).await),
    };

    // Step 4: log in.
    let login = log_in(&mut handle, &config.user, &keys, &connection);
    match tokio::time::timeout(step_timeout, login).await {
        Ok(login_result) => login_result?,
        Err(_) => return Err(connection.timeout_error("SSH login", step_timeout)),
    }
    is_logged_in.store(true, Ordering::Relaxed);
    tracing::debug!(host = connection.host, user = config.user, "SSH session opened");

    // A proxy command may connect anywhere, so behind one the host's real name is unknown.
    let host_name = if connection.proxy.is_none() { Some(config.host_name) } else { None };
    Ok(Link {
        handle: Arc::new(handle),
        connection,
        host_name,
        host_key,
        step_timeout,
        running_command_count: AtomicUsize::new(0),
        _jump_host: jump_host,
    })
}

fn checked_address(address: &SshAddress, settings: &SshSettings) -> Result<SshAddress, SshError> {
    let mut address = address.clone();
    address.user = address.user.or_else(|| settings.user.clone());
    address.check().map_err(|problem| {
        SshError::Settings(format!("the SSH address {:?} is invalid: {problem}", address.to_string()))
    })?;
    Ok(address)
}

/// Reads the host's config. A `known_hosts` file in the settings replaces the config's sources of known keys.
async fn read_config(address: &SshAddress, settings: &SshSettings) -> Result<HostConfig, SshError> {
    let mut config = HostConfig::read(address, settings).await?;
    if let Some(file) = &settings.known_hosts_file {
        config.known_hosts_files = vec![with_home(file)];
        config.known_hosts_command = None;
    }
    Ok(config)
}

/// Reaches the host's SSH port through the jump host, or else through a proxy command, or else directly.
async fn open_transport(
    host: &str,
    config: &HostConfig,
    jump_host: Option<&JumpHost>,
    step_timeout: Duration,
) -> Result<(Box<dyn Transport>, Option<ProxyReport>), SshError> {
    if let Some(jump_host) = jump_host {
        let stream = jump_host.session().open_tcp(&config.host_name, config.port).await?;
        Ok((Box::new(stream), None))
    } else if let Some(command) = &config.proxy_command {
        let (stream, report) = command.start(host, step_timeout).await?;
        Ok((Box::new(stream), Some(report)))
    } else {
        let stream = tcp::connect(host, config, step_timeout).await?;
        Ok((Box::new(QuickAckSocket(stream)), None))
    }
}

/// The policy of the settings, unless `NoHostAuthenticationForLocalhost` applies. That option is for virtual machines
/// behind a local port, whose keys change.
fn host_key_policy<'a>(settings: &'a SshSettings, config: &HostConfig) -> &'a HostKeyPolicy {
    let is_loopback =
        config.host_name == "localhost" || config.host_name.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    let is_trusted =
        config.trusts_loopback && is_loopback && config.is_direct(settings) && config.host_key_alias.is_none();
    match &settings.host_key {
        // `First` accepts the key that the host presents, even if it is unknown.
        HostKeyPolicy::KnownHosts if is_trusted && settings.known_hosts_file.is_none() => &HostKeyPolicy::First,
        policy => policy,
    }
}

/// Reads the keys on a blocking thread, since decrypting them is slow by design.
async fn read_keys(settings: &SshSettings, config: &HostConfig, is_jump_host: bool) -> Result<Keys, SshError> {
    let mut settings = settings.clone();
    settings.private_key_file = settings.private_key_file.map(|file| with_home(&file));
    let config = config.clone();
    let reading = tokio::task::spawn_blocking(move || Keys::read(&settings, &config, is_jump_host));
    reading.await.expect("reading keys does not panic")
}

/// Expands a leading `~` to the home folder. A path in the settings may not have passed through a shell.
fn with_home(file: &Path) -> PathBuf {
    match (file.strip_prefix("~"), std::env::home_dir()) {
        (Ok(relative_path), Some(home)) => home.join(relative_path),
        _ => file.to_owned(),
    }
}

fn library_config(config: &HostConfig, check: &HostKeyCheck) -> client::Config {
    let mut exchanges = Preferred::DEFAULT.kex.to_vec();
    let mut ciphers = Preferred::DEFAULT.cipher.to_vec();
    // OpenSSH has these as well, and some servers are limited to them.
    ciphers.push(cipher::AES_128_GCM);
    exchanges.extend([kex::ECDH_SHA2_NISTP256, kex::ECDH_SHA2_NISTP384, kex::ECDH_SHA2_NISTP521]);

    let mut library_config = client::Config::default();
    library_config.client_id = SshId::Standard(Cow::Borrowed(concat!("SSH-2.0-Lockgate_", env!("CARGO_PKG_VERSION"))));
    library_config.preferred = Preferred {
        kex: exchanges.into(),
        cipher: ciphers.into(),
        key: check.algorithms().into(),
        host_key_certificates: check.certificate_algorithms().into(),
        ..Preferred::DEFAULT
    };
    library_config.keepalive_interval = Some(config.keep_alive_interval.unwrap_or(KEEP_ALIVE_INTERVAL));
    library_config.keepalive_max = config.max_unanswered_keep_alives.unwrap_or(MAX_UNANSWERED_KEEP_ALIVES);
    library_config
}

/// Connects to the last jump host before this host, if there is one. That connection goes through the earlier ones.
///
/// With the jump hosts `a,b,c`, this connects to `c` with the jump hosts `a,b`, which in turn connects to `b` through `a`.
async fn jump_host(
    settings: &SshSettings,
    config: &HostConfig,
    jump_chain: &[SshAddress],
) -> Result<Option<Arc<JumpHost>>, SshError> {
    let jump_hosts = settings.jump_hosts.as_ref().unwrap_or(&config.jump_hosts);
    let Some((last_hop, earlier_hops)) = jump_hosts.split_last() else { return Ok(None) };

    let hop_settings = SshSettings {
        // The config has its own users for the jump hosts that it names.
        user: if settings.jump_hosts.is_some() { settings.user.clone() } else { None },
        // `None` lets the config name a further jump host in front of the first one.
        jump_hosts: if earlier_hops.is_empty() { None } else { Some(earlier_hops.to_vec()) },
        host_key: HostKeyPolicy::KnownHosts,
        ..settings.clone()
    };
    JumpHost::connect(last_hop, &hop_settings, jump_chain).await.map(Some)
}

fn handshake_problem(host: &str, error: &russh::Error) -> SshError {
    match error {
        russh::Error::NoCommonAlgo { kind, theirs, .. } => {
            let kind = format!("{kind:?}").to_lowercase();
            // The list of key exchanges also has names that are not algorithms.
            let theirs: Vec<_> =
                theirs.iter().map(String::as_str).filter(|name| !name.starts_with("kex-strict-")).collect();
            let theirs = theirs.join(", ");
            SshError::Other(format!(
                "{host} offers no supported {kind} algorithm, only {theirs}: update its SSH server or allow others there"
            ))
        }
        error => SshError::Unreachable(format!(
            "the SSH handshake with {host} failed ({}): another service listens there, or the SSH server has too many connections",
            reason(error)
        )),
    }
}

async fn log_in(
    handle: &mut Handle<EventHandler>,
    user: &str,
    keys: &Keys,
    connection: &ConnectionState,
) -> Result<(), SshError> {
    let mut login = Login::new(handle, user);
    let attempt = login.run(keys).await;
    let explanation = login.explanation();

    let host = &connection.host;
    let of_user = if host.starts_with(&format!("{user}@")) { String::new() } else { format!(" of {user}") };
    match attempt {
        Attempt::Accepted => Ok(()),
        Attempt::Refused => Err(SshError::Login(format!("{host} refuses the login{of_user}. {explanation}"))),
        Attempt::Disconnected => {
            // Wait for the connection's task to finish: it stores the reason in `connection.end_reason`.
            let _ = tokio::time::timeout(DISCONNECT_TIMEOUT, handle).await;
            let reason = connection.end_reason.lock().clone().unwrap_or_else(|| "closed by the host".to_owned());
            Err(SshError::Login(format!(
                "{host} closed the connection during the login{of_user}: {reason}. {explanation}"
            )))
        }
    }
}
