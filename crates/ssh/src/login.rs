//! Logging in with keys: the one that is set, else those of the agent and of `~/.ssh`.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use lockgate_common::Secret;
use russh::client::{AuthResult, Handle, Handler};
use russh::keys::agent::AgentIdentity;
use russh::keys::agent::client::AgentClient;
use russh::keys::{Algorithm, Certificate, HashAlg, PrivateKey, PrivateKeyWithHashAlg, PublicKey};
use russh::{MethodKind, MethodSet};
use tokio::net::UnixStream;

use crate::config::HostConfig;
use crate::error::SshError;
use crate::host_key::fingerprint;
use crate::known_hosts;
use crate::private_key::{self, KeyProblem};
use crate::settings::SshSettings;

/// Time for the agent to list its keys, which needs no consent of the user.
const AGENT_TIMEOUT: Duration = Duration::from_secs(10);

/// A key that may be tried, read before the connection is made.
pub(crate) struct KeyFile {
    /// For messages.
    name: String,
    key: Result<Arc<PrivateKey>, KeyProblem>,
    /// Known even for some keys that cannot be used, which an agent may have.
    public_key: Option<PublicKey>,
    certificate: Option<Certificate>,
}

/// The keys to try.
pub(crate) struct Keys {
    /// The one that the settings name. It has to work.
    set: Option<KeyFile>,
    /// Those of `~/.ssh`.
    own: Vec<KeyFile>,
    /// `None` if it is not needed.
    agent_socket: Option<PathBuf>,
    /// The agent may only use the keys above.
    only_listed: bool,
}

impl Keys {
    /// Reads the key files; decrypting them takes a moment. Jump hosts of the SSH config may need other keys than the one that is set, so
    /// `own_too` adds those.
    pub(crate) fn read(settings: &SshSettings, config: &HostConfig, own_too: bool) -> Result<Self, SshError> {
        let certificates: Vec<_> = config.certificate_files.iter().filter_map(|file| certificate(file)).collect();
        let passphrase = settings.passphrase.as_ref();
        let set = match (&settings.private_key, &settings.private_key_file) {
            (Some(_), Some(file)) => {
                let file = file.display();
                return Err(SshError::Settings(format!("both an SSH key and the key file {file} are set: remove one")));
            }
            (Some(text), None) => Some(KeyFile::new("the SSH key that is set".to_owned(), text.expose(), passphrase)),
            (None, Some(file)) => Some(KeyFile::read(file, passphrase, &certificates).map_err(|error| {
                SshError::Settings(format!("the SSH key {} cannot be read: {error}", file.display()))
            })?),
            (None, None) => None,
        };
        if let Some(KeyFile { name, key: Err(problem), public_key, .. }) = &set
            && (public_key.is_none() || config.agent_socket.is_none())
        {
            let kind = if settings.private_key_file.is_some() { "the SSH key " } else { "" };
            return Err(SshError::Settings(format!("{kind}{name} {problem}")));
        }
        let with_own = set.is_none() || own_too;
        let own = if with_own { KeyFile::all_of(config, passphrase, &certificates) } else { Vec::new() };
        // A key that is set may be one that only the agent can use.
        let needs_agent = with_own || set.as_ref().is_some_and(|set| set.key.is_err());
        let agent_socket = config.agent_socket.clone().filter(|_| needs_agent);
        Ok(Self { set, own, agent_socket, only_listed: config.identities_only || !with_own })
    }

    fn all(&self) -> impl Iterator<Item = &KeyFile> {
        self.set.iter().chain(&self.own)
    }
}

impl KeyFile {
    fn new(name: String, text: &str, passphrase: Option<&Secret>) -> Self {
        let key = private_key::read(text, passphrase).map(Arc::new);
        let public_key = match &key {
            Ok(key) => Some(key.public_key().clone()),
            // An `IdentityFile` may be a public key, to choose one of the agent's.
            Err(KeyProblem::PublicKey) => known_hosts::public_key(text),
            Err(problem) => problem.public_key().cloned(),
        };
        Self { name, key, public_key, certificate: None }
    }

    /// Those that the config names and that exist.
    fn all_of(config: &HostConfig, passphrase: Option<&Secret>, certificates: &[Certificate]) -> Vec<Self> {
        let read = |file: &PathBuf| match Self::read(file, passphrase, certificates) {
            Ok(key) => Some(key),
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            Err(error) => {
                let key = Err(KeyProblem::Unreadable(error.to_string()));
                Some(Self { name: file.display().to_string(), key, public_key: None, certificate: None })
            }
        };
        config.identity_files.iter().filter_map(read).collect()
    }

    fn read(file: &Path, passphrase: Option<&Secret>, certificates: &[Certificate]) -> std::io::Result<Self> {
        let beside = |suffix: &str| {
            let mut path = file.as_os_str().to_owned();
            path.push(suffix);
            PathBuf::from(path)
        };
        let public_text = fs::read_to_string(beside(".pub"));
        let name = file.display().to_string();
        let mut key = match fs::read(file) {
            Ok(text) => Self::new(name, &String::from_utf8_lossy(&text), passphrase),
            // Perhaps the agent has the private part.
            Err(error) if error.kind() == ErrorKind::NotFound && public_text.is_ok() => {
                Self { name, key: Err(KeyProblem::Missing), public_key: None, certificate: None }
            }
            Err(error) => return Err(error),
        };
        key.public_key = key.public_key.or_else(|| known_hosts::public_key(&public_text.ok()?));
        let certificates = certificates.iter().cloned().chain(certificate(&beside("-cert.pub")));
        let of_this_key = |certificate: &Certificate| {
            key.public_key.as_ref().is_some_and(|key| key.key_data() == certificate.public_key())
        };
        key.certificate = certificates.into_iter().find(of_this_key);
        Ok(key)
    }
}

fn certificate(file: &Path) -> Option<Certificate> {
    Certificate::from_openssh(fs::read_to_string(file).ok()?.trim()).ok()
}

/// Tries one key after the other.
pub(crate) struct Login<'a, H: Handler> {
    handle: &'a mut Handle<H>,
    user: &'a str,
    /// Names with fingerprints.
    tried: Vec<String>,
    unusable: Vec<String>,
    /// What the server accepts.
    methods: MethodSet,
    /// A key was accepted, but the server wants more.
    more_wanted: bool,
    rsa_hash: Option<HashAlg>,
}

/// How an attempt ended.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Attempt {
    Accepted,
    Refused,
    /// The server has ended the connection, as it does after several refused keys.
    Disconnected,
}

impl<'a, H: Handler> Login<'a, H> {
    pub(crate) fn new(handle: &'a mut Handle<H>, user: &'a str) -> Self {
        let (tried, unusable, methods) = (Vec::new(), Vec::new(), MethodSet::empty());
        Self { handle, user, tried, unusable, methods, more_wanted: false, rsa_hash: None }
    }

    /// `Refused` if no key is left.
    pub(crate) async fn run(&mut self, keys: &Keys) -> Attempt {
        // As OpenSSH does: the answer lists the methods, and some servers have other means to know the user.
        let first = self.handle.authenticate_none(self.user).await;
        let mut state = self.outcome(first);
        if state == Attempt::Refused && !self.methods.contains(&MethodKind::PublicKey) {
            return state;
        }
        // The key that is set comes first, since servers allow few attempts.
        if let Some(file) = &keys.set
            && state == Attempt::Refused
        {
            state = self.try_file(file).await;
        }
        if state == Attempt::Refused {
            state = self.try_agent(keys).await;
        }
        for file in &keys.own {
            // A file without a private key only chooses one of the agent's.
            let chooses = matches!(file.key, Err(KeyProblem::PublicKey | KeyProblem::Missing));
            if state == Attempt::Refused && !chooses {
                state = self.try_file(file).await;
            }
        }
        state
    }

    fn outcome<E>(&mut self, result: Result<AuthResult, E>) -> Attempt {
        match result {
            Ok(AuthResult::Success) => Attempt::Accepted,
            Ok(AuthResult::Failure { remaining_methods, partial_success }) if !self.handle.is_closed() => {
                self.methods = remaining_methods;
                self.more_wanted |= partial_success;
                Attempt::Refused
            }
            _ => Attempt::Disconnected,
        }
    }

    async fn try_file(&mut self, file: &KeyFile) -> Attempt {
        let key = match &file.key {
            Ok(key) => key,
            Err(problem) => {
                self.unusable.push(format!("{} {problem}", file.name));
                return Attempt::Refused;
            }
        };
        let fingerprint = fingerprint(key.public_key());
        let hash = self.rsa_hash(&key.algorithm()).await;
        if let Some(certificate) = &file.certificate {
            self.tried.push(format!("the certificate of {}", file.name));
            let key = PrivateKeyWithHashAlg::new(key.clone(), hash);
            let result = self.handle.authenticate_openssh_cert(self.user, key, certificate.clone()).await;
            let state = self.outcome(result);
            if state != Attempt::Refused {
                return state;
            }
        }
        if self.has_tried(&fingerprint) {
            return Attempt::Refused;
        }
        self.tried.push(format!("{} ({fingerprint})", file.name));
        let result = self.handle.authenticate_publickey(self.user, PrivateKeyWithHashAlg::new(key.clone(), hash)).await;
        self.outcome(result)
    }

    async fn try_agent(&mut self, keys: &Keys) -> Attempt {
        let Some(socket) = &keys.agent_socket else { return Attempt::Refused };
        let binding = self.handle.agent_session_binding().cloned();
        let listing = async {
            let mut agent = AgentClient::connect_uds(socket).await?;
            // Only agents of OpenSSH know this; it allows keys that are restricted to certain hosts.
            if let Some(binding) = &binding {
                let _ = agent.bind_session(binding, false).await;
            }
            let identities = agent.request_identities().await?;
            Ok::<_, russh::keys::Error>((agent, identities))
        };
        let (mut agent, identities) = match tokio::time::timeout(AGENT_TIMEOUT, listing).await {
            Ok(Ok(found)) => found,
            problem => {
                let reason = problem.map_or_else(
                    |_| "no answer".to_owned(),
                    |result| result.err().map_or_else(String::new, |error| error.to_string()),
                );
                self.unusable.push(format!("the SSH agent at {} does not work: {reason}", socket.display()));
                return Attempt::Refused;
            }
        };
        for identity in in_order(identities, keys) {
            let state = self.try_agent_key(&mut agent, identity).await;
            if state != Attempt::Refused {
                return state;
            }
        }
        Attempt::Refused
    }

    async fn try_agent_key(&mut self, agent: &mut AgentClient<UnixStream>, identity: AgentIdentity) -> Attempt {
        let (comment, fingerprint) = (identity.comment().to_owned(), fingerprint(&identity.public_key()));
        if matches!(identity, AgentIdentity::PublicKey { .. }) && self.has_tried(&fingerprint) {
            return Attempt::Refused;
        }
        self.tried.push(format!("key {comment:?} of the agent ({fingerprint})"));
        let hash = self.rsa_hash(&identity.public_key().algorithm()).await;
        let result = match identity {
            AgentIdentity::PublicKey { key, .. } => {
                self.handle.authenticate_publickey_with(self.user, key, hash, agent).await
            }
            AgentIdentity::Certificate { certificate, .. } => {
                self.handle.authenticate_certificate_with(self.user, certificate, hash, agent).await
            }
        };
        if let Err(error) = &result
            && !self.handle.is_closed()
        {
            self.unusable.push(format!("the SSH agent failed to sign with its key {comment:?}: {error}"));
            return Attempt::Refused;
        }
        self.outcome(result)
    }

    /// Files and the agent may have the same key.
    fn has_tried(&self, fingerprint: &str) -> bool {
        self.tried.iter().any(|tried| tried.contains(fingerprint))
    }

    /// RSA keys sign with a hash that the server has to support.
    async fn rsa_hash(&mut self, algorithm: &Algorithm) -> Option<HashAlg> {
        if matches!(algorithm, Algorithm::Rsa { .. }) && self.rsa_hash.is_none() {
            let supported = self.handle.best_supported_rsa_hash().await.ok().flatten().flatten();
            // SHA-1 is broken, and OpenSSH does not use it any more either.
            self.rsa_hash = Some(supported.unwrap_or(HashAlg::Sha256));
        }
        self.rsa_hash
    }

    /// Why no key was accepted, without the names of host and user.
    pub(crate) fn explanation(&self) -> String {
        let list = |items: &[String]| items.join(", ");
        let accepts_keys = self.methods.is_empty() || self.methods.contains(&MethodKind::PublicKey);
        let mut text = match (self.tried.is_empty(), self.unusable.is_empty()) {
            (false, true) => format!("Tried: {}.", list(&self.tried)),
            (false, false) => format!("Tried: {}. Not usable: {}.", list(&self.tried), list(&self.unusable)),
            (true, false) => format!("No key can be used: {}.", list(&self.unusable)),
            (true, true) if !accepts_keys => "No key was tried.".to_owned(),
            (true, true) => {
                "There is no key to try: set one, add one to the SSH agent, or create one with `ssh-keygen -t ed25519`."
                    .to_owned()
            }
        };
        let methods: Vec<_> = self.methods.iter().map(|method| <&str>::from(method).to_owned()).collect();
        if !methods.is_empty() {
            text += &format!(" The host accepts: {}.", list(&methods));
        }
        if self.more_wanted {
            text += " It accepted a key, but requires a second authentication method, which is not supported.";
        } else if !accepts_keys {
            text += " Only keys are supported here: `PubkeyAuthentication` must be enabled in its sshd_config.";
        } else if self.tried.len() > 2 {
            // Most servers allow six attempts.
            text +=
                " If the right key is not among them, set it, or name it in the SSH config with `IdentitiesOnly yes`.";
        } else if !self.tried.is_empty() {
            text += " The public key must be in ~/.ssh/authorized_keys of that user.";
        }
        text
    }
}

/// Those that the config names come first, since servers allow few attempts.
fn in_order(identities: Vec<AgentIdentity>, keys: &Keys) -> Vec<AgentIdentity> {
    let place = |identity: &AgentIdentity| {
        let key = identity.public_key().into_owned();
        keys.all().position(|file| file.public_key.as_ref().is_some_and(|public| public.key_data() == key.key_data()))
    };
    let mut placed: Vec<_> = identities.into_iter().map(|identity| (place(&identity), identity)).collect();
    if keys.only_listed {
        placed.retain(|(place, _)| place.is_some());
    }
    placed.sort_by_key(|(place, _)| place.unwrap_or(usize::MAX));
    placed.into_iter().map(|(_, identity)| identity).collect()
}
