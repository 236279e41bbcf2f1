//! Logging in with keys: the one that is set, else those of the agent and of `~/.ssh`.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use lockgate_common::Secret;
use russh::client::{AuthResult, Handle, Handler};
use russh::keys::agent::AgentIdentity;
use russh::keys::agent::client::AgentClient;
use russh::keys::{Algorithm, Certificate, HashAlg, PrivateKey, PrivateKeyWithHashAlg, PublicKey};
use russh::{AgentAuthError, MethodKind, MethodSet};

use crate::certificate::{AgentKey, CertificateFile};
use crate::config::HostConfig;
use crate::error::SshError;
use crate::host_key::fingerprint;
use crate::private_key::{self, KeyProblem};
use crate::settings::SshSettings;
use crate::text_file;

/// Time for the agent to list its keys, which needs no consent of the user.
const AGENT_TIMEOUT: Duration = Duration::from_secs(10);

/// OpenSSH looks for the certificate of a key in the file with this suffix.
const CERTIFICATE_SUFFIX: &str = "-cert.pub";

/// A key that may be tried, read before the connection is made.
pub(crate) struct KeyFile {
    /// What messages call the key.
    name: String,
    key: Result<Arc<PrivateKey>, KeyProblem>,
    /// Known even for some keys that cannot be used, which an agent may have.
    public_key: Option<PublicKey>,
}

/// The keys to try.
pub(crate) struct Keys {
    /// The key that the settings name. It has to work.
    set: Option<KeyFile>,
    /// The user's own keys, from `~/.ssh`.
    own: Vec<KeyFile>,
    /// Each is tried with its key, wherever that is.
    certificates: Vec<CertificateFile>,
    /// What the config names and cannot be used, for the message.
    unusable: Vec<String>,
    /// `None` if it is not needed.
    agent_socket: Option<PathBuf>,
    /// The agent may only use the keys above.
    only_listed: bool,
}

impl Keys {
    /// Reads the key files; decrypting them takes a moment. Jump hosts of the SSH config may need other keys than the one that is set, so
    /// `own_too` adds those.
    pub(crate) fn read(settings: &SshSettings, config: &HostConfig, own_too: bool) -> Result<Self, SshError> {
        let passphrase = settings.passphrase.as_ref();
        let set = match (&settings.private_key, &settings.private_key_file) {
            (Some(_), Some(file)) => {
                let file = file.display();
                return Err(SshError::Settings(format!("both an SSH key and the key file {file} are set: remove one")));
            }
            (Some(text), None) => Some(KeyFile::new("the SSH key that is set".to_owned(), text.expose(), passphrase)),
            (None, Some(file)) => Some(KeyFile::read(file, passphrase).map_err(|error| {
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
        let own = if with_own { KeyFile::all_of(config, passphrase) } else { Vec::new() };
        // A key that is set may be one that only the agent can use.
        let needs_agent = with_own || set.as_ref().is_some_and(|set| set.key.is_err());
        let agent_socket = config.agent_socket.clone().filter(|_| needs_agent);
        let key_files = settings.private_key_file.iter().chain(config.identity_files.iter().filter(|_| with_own));
        // An `IdentityFile` may also be a certificate itself.
        let of_key = |file: &PathBuf| {
            if file.to_string_lossy().ends_with(CERTIFICATE_SUFFIX) {
                file.clone()
            } else {
                beside(file, CERTIFICATE_SUFFIX)
            }
        };
        let mut certificates = Vec::new();
        let mut unusable = Vec::new();
        for file in config.certificate_files.iter().cloned().chain(key_files.map(of_key)) {
            match CertificateFile::read(&file) {
                Some(Ok(certificate)) => certificates.push(certificate),
                Some(Err(problem)) => unusable.push(problem),
                None => {}
            }
        }
        if let Some(library) = config.smart_card_library.as_ref().filter(|_| with_own) {
            unusable.push(format!("keys of PKCS11Provider, unless `ssh-add -s {library}` adds them to the SSH agent"));
        }
        let only_listed = config.identities_only || !with_own;
        Ok(Self { set, own, certificates, unusable, agent_socket, only_listed })
    }

    /// Where the config or the settings name a key: lower is earlier. Without a key that is set, a certificate names its key too.
    fn place(&self, key: &PublicKey) -> Option<usize> {
        let is_same = |file: &KeyFile| file.public_key.as_ref().is_some_and(|own| own.key_data() == key.key_data());
        let is_certified = self.set.is_none() && self.certificates.iter().any(|file| file.is_of(key));
        self.all().position(is_same).or(is_certified.then_some(self.own.len()))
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
            Err(KeyProblem::PublicKey) => public_key(text),
            Err(problem) => problem.public_key().cloned(),
        };
        Self { name, key, public_key }
    }

    /// Reads the key files that the config names and that exist.
    fn all_of(config: &HostConfig, passphrase: Option<&Secret>) -> Vec<Self> {
        let read = |file: &PathBuf| match Self::read(file, passphrase) {
            Ok(key) => Some(key),
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            Err(error) => {
                let key = Err(KeyProblem::Unreadable(error.to_string()));
                Some(Self { name: file.display().to_string(), key, public_key: None })
            }
        };
        config.identity_files.iter().filter_map(read).collect()
    }

    fn read(file: &Path, passphrase: Option<&Secret>) -> std::io::Result<Self> {
        let public_text = text_file::read(&beside(file, ".pub"));
        let name = file.display().to_string();
        let mut key = match text_file::read(file) {
            Ok(text) => Self::new(name, &text, passphrase),
            // Perhaps the agent has the private part.
            Err(error) if error.kind() == ErrorKind::NotFound && public_text.is_ok() => {
                Self { name, key: Err(KeyProblem::Missing), public_key: None }
            }
            Err(error) => return Err(error),
        };
        key.public_key = key.public_key.or_else(|| public_key(&public_text.ok()?));
        Ok(key)
    }
}

fn beside(file: &Path, suffix: &str) -> PathBuf {
    let mut path = file.as_os_str().to_owned();
    path.push(suffix);
    path.into()
}

/// The key of a public key file or a certificate. It may be of any type that an agent has, such as that of a security key.
fn public_key(text: &str) -> Option<PublicKey> {
    let line = text.trim_start_matches('\u{feff}').split_whitespace().take(2).collect::<Vec<_>>().join(" ");
    let certified = || Certificate::from_openssh(&line).map(|found| PublicKey::new(found.public_key().clone(), ""));
    PublicKey::from_openssh(&line).or_else(|_| certified()).ok()
}

/// Tries one key after the other.
pub(crate) struct Login<'a, H: Handler> {
    handle: &'a mut Handle<H>,
    user: &'a str,
    /// Names with fingerprints.
    tried: Vec<String>,
    /// Files and the agent may have the same keys and certificates, and servers allow few attempts.
    tried_keys: Vec<String>,
    tried_certificates: Vec<Certificate>,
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
        let tried = Vec::new();
        let unusable = Vec::new();
        let methods = MethodSet::empty();
        let tried_keys = Vec::new();
        let tried_certificates = Vec::new();
        Self {
            handle,
            user,
            tried,
            tried_keys,
            tried_certificates,
            unusable,
            methods,
            more_wanted: false,
            rsa_hash: None,
        }
    }

    /// `Refused` if no key is left.
    pub(crate) async fn run(&mut self, keys: &Keys) -> Attempt {
        // Like OpenSSH, first try without a key: the answer lists the methods, and some servers know the user by other means.
        let first = self.handle.authenticate_none(self.user).await;
        let mut state = self.outcome(first);
        if state == Attempt::Refused && !self.methods.contains(&MethodKind::PublicKey) {
            return state;
        }
        // The key that is set comes first, since servers allow few attempts.
        if let Some(file) = &keys.set
            && state == Attempt::Refused
        {
            state = self.try_file(file, keys).await;
        }
        if state == Attempt::Refused {
            state = self.try_agent(keys).await;
        }
        for file in &keys.own {
            // A file without a private key only chooses one of the agent's.
            let chooses = matches!(file.key, Err(KeyProblem::PublicKey | KeyProblem::Missing));
            if state == Attempt::Refused && !chooses {
                state = self.try_file(file, keys).await;
            }
        }
        if state == Attempt::Refused {
            let unused = keys.certificates.iter().filter(|file| !self.tried_certificates.contains(&file.certificate));
            let advice = "has no usable private key in a file or in the SSH agent";
            self.unusable.extend(unused.map(|file| format!("{} {advice}", file.description())));
            self.unusable.extend_from_slice(&keys.unusable);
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

    async fn try_file(&mut self, file: &KeyFile, keys: &Keys) -> Attempt {
        let key = match &file.key {
            Ok(key) => key,
            Err(problem) => {
                self.unusable.push(format!("{} {problem}", file.name));
                return Attempt::Refused;
            }
        };
        let fingerprint = fingerprint(key.public_key());
        let hash = self.rsa_hash(&key.algorithm()).await;
        while let Some(certificate) = self.next_certificate(key.public_key(), keys) {
            let key = PrivateKeyWithHashAlg::new(key.clone(), hash);
            let result = self.handle.authenticate_openssh_cert(self.user, key, certificate).await;
            let state = self.outcome(result);
            if state != Attempt::Refused {
                return state;
            }
        }
        if !self.is_new_key(&fingerprint) {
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
            let state = self.try_agent_key(AgentKey { agent: &mut agent, identity: &identity }, keys).await;
            if state != Attempt::Refused {
                return state;
            }
        }
        Attempt::Refused
    }

    /// Tries the certificates in files that belong to one of the agent's keys, then the key as the agent has it.
    async fn try_agent_key(&mut self, mut signer: AgentKey<'_>, keys: &Keys) -> Attempt {
        let identity = signer.identity;
        let key = identity.public_key().into_owned();
        let comment = identity.comment();
        let fingerprint = fingerprint(&key);
        let hash = self.rsa_hash(&key.algorithm()).await;
        while let Some(certificate) = self.next_certificate(&key, keys) {
            let result = self.handle.authenticate_certificate_with(self.user, certificate, hash, &mut signer).await;
            let state = self.agent_outcome(result, comment);
            if state != Attempt::Refused {
                return state;
            }
        }
        let result = match identity {
            AgentIdentity::PublicKey { .. } => {
                if !self.is_new_key(&fingerprint) {
                    return Attempt::Refused;
                }
                self.tried.push(format!("key {comment:?} of the agent ({fingerprint})"));
                self.handle.authenticate_publickey_with(self.user, key, hash, &mut signer).await
            }
            AgentIdentity::Certificate { certificate, .. } => {
                if self.tried_certificates.contains(certificate) {
                    return Attempt::Refused;
                }
                self.tried.push(format!("certificate {comment:?} of the agent ({fingerprint})"));
                self.handle.authenticate_certificate_with(self.user, certificate.clone(), hash, &mut signer).await
            }
        };
        self.agent_outcome(result, comment)
    }

    fn agent_outcome(&mut self, result: Result<AuthResult, AgentAuthError>, comment: &str) -> Attempt {
        if let Err(error) = &result
            && !self.handle.is_closed()
        {
            self.unusable.push(format!("the SSH agent failed to sign with its key {comment:?}: {error}"));
            return Attempt::Refused;
        }
        self.outcome(result)
    }

    /// A certificate of this key that was not tried yet. It counts as tried from here on.
    fn next_certificate(&mut self, key: &PublicKey, keys: &Keys) -> Option<Certificate> {
        let is_next = |file: &&CertificateFile| file.is_of(key) && !self.tried_certificates.contains(&file.certificate);
        let file = keys.certificates.iter().find(is_next)?;
        self.tried.push(file.description());
        self.tried_certificates.push(file.certificate.clone());
        Some(file.certificate.clone())
    }

    /// Whether a key was not tried yet. It counts as tried from here on.
    fn is_new_key(&mut self, fingerprint: &str) -> bool {
        let is_new = !self.tried_keys.iter().any(|tried| tried == fingerprint);
        self.tried_keys.push(fingerprint.to_owned());
        is_new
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

/// Sorts the agent's keys so that those that the config names come first, since servers allow few attempts.
fn in_order(identities: Vec<AgentIdentity>, keys: &Keys) -> Vec<AgentIdentity> {
    let mut placed: Vec<_> = identities
        .into_iter()
        .map(|identity| {
            let place = keys.place(&identity.public_key());
            (place, identity)
        })
        .collect();
    if keys.only_listed {
        placed.retain(|(place, _)| place.is_some());
    }
    placed.sort_by_key(|(place, _)| place.unwrap_or(usize::MAX));
    placed.into_iter().map(|(_, identity)| identity).collect()
}
