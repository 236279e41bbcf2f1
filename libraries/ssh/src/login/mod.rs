//! Logs in with keys. Servers allow few attempts, so the order matters: first the key that the settings name, then the
//! keys of the SSH agent, and then the user's own key files from `~/.ssh`.

mod keys;

use std::path::Path;
use std::time::Duration;

use russh::client::{AuthResult, Handle, Handler};
use russh::keys::agent::AgentIdentity;
use russh::keys::agent::client::AgentClient;
use russh::keys::{Algorithm, Certificate, HashAlg, PrivateKeyWithHashAlg, PublicKey};
use russh::{AgentAuthError, MethodKind, MethodSet};
use tokio::net::UnixStream;

use self::keys::KeyFile;
pub(crate) use self::keys::Keys;
use crate::certificate::AgentKey;
use crate::host_key::fingerprint;
use crate::private_key::KeyProblem;

/// The time limit for the agent to list its keys, which needs no consent of the user.
const AGENT_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Login<'a, H: Handler> {
    handle: &'a mut Handle<H>,
    user: &'a str,
    tried_descriptions: Vec<String>,
    /// A key may be both in a file and in the agent, and must not be tried
    /// twice, because servers allow few attempts.
    tried_fingerprints: Vec<String>,
    tried_certificates: Vec<Certificate>,
    unusable_reasons: Vec<String>,
    accepted_methods: MethodSet,
    /// A key was accepted, but the server requires a second method.
    needs_second_method: bool,
    /// The hash for RSA signatures, chosen when the first RSA key is tried.
    rsa_hash: Option<HashAlg>,
}

/// A connection to the SSH agent, with the keys and certificates that the agent has listed.
struct ConnectedAgent {
    agent: AgentClient<UnixStream>,
    identities: Vec<AgentIdentity>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Attempt {
    Accepted,
    /// Not logged in, but the next key may be tried: the server has refused this one, or it was not offered at all.
    Refused,
    /// The server has ended the connection, as it does after several refused keys.
    Disconnected,
}

impl Attempt {
    fn ends_login(self) -> bool {
        matches!(self, Self::Accepted | Self::Disconnected)
    }
}

impl<'a, H: Handler> Login<'a, H> {
    pub(crate) fn new(handle: &'a mut Handle<H>, user: &'a str) -> Self {
        Self {
            handle,
            user,
            tried_descriptions: Vec::new(),
            tried_fingerprints: Vec::new(),
            tried_certificates: Vec::new(),
            unusable_reasons: Vec::new(),
            accepted_methods: MethodSet::empty(),
            needs_second_method: false,
            rsa_hash: None,
        }
    }

    /// Tries all keys until one is accepted. Returns `Refused` if none is left.
    pub(crate) async fn run(&mut self, keys: &Keys) -> Attempt {
        // Like OpenSSH, first try without a key: the answer lists the methods, and some servers know the user by other means.
        let answer = self.handle.authenticate_none(self.user).await;
        let keyless_attempt = self.outcome(answer);
        let accepts_keys = self.accepted_methods.contains(&MethodKind::PublicKey);
        if keyless_attempt.ends_login() || !accepts_keys {
            return keyless_attempt;
        }

        if let Some(settings_key) = &keys.settings_key {
            let attempt = self.try_file(settings_key, keys).await;
            if attempt.ends_login() {
                return attempt;
            }
        }

        let attempt = self.try_agent(keys).await;
        if attempt.ends_login() {
            return attempt;
        }

        for file in &keys.own_keys {
            // A file without a private key only selects one of the agent's keys, which have been tried above.
            let is_public_only = matches!(file.key, Err(KeyProblem::PublicKey | KeyProblem::Missing));
            if is_public_only {
                continue;
            }
            let attempt = self.try_file(file, keys).await;
            if attempt.ends_login() {
                return attempt;
            }
        }

        self.note_untried(keys);
        Attempt::Refused
    }

    /// Records, for the explanation, the certificates without a key and whatever was already unusable when `keys` was read.
    fn note_untried(&mut self, keys: &Keys) {
        let unused = keys.certificates.iter().filter(|file| !self.tried_certificates.contains(&file.certificate));
        let advice = "has no usable private key in a file or in the SSH agent";
        self.unusable_reasons.extend(unused.map(|file| format!("{} {advice}", file.description())));
        self.unusable_reasons.extend_from_slice(&keys.unusable);
    }

    /// Interprets the server's answer to an attempt, and stores which methods it still accepts.
    fn outcome<E>(&mut self, result: Result<AuthResult, E>) -> Attempt {
        match result {
            Ok(AuthResult::Success) => Attempt::Accepted,
            Ok(AuthResult::Failure { remaining_methods, partial_success }) if !self.handle.is_closed() => {
                self.accepted_methods = remaining_methods;
                self.needs_second_method |= partial_success;
                Attempt::Refused
            }
            _ => Attempt::Disconnected,
        }
    }

    /// Tries each certificate of a key file, and then the plain key.
    async fn try_file(&mut self, file: &KeyFile, keys: &Keys) -> Attempt {
        let key = match &file.key {
            Ok(key) => key,
            Err(problem) => {
                self.unusable_reasons.push(format!("{} {problem}", file.name));
                return Attempt::Refused;
            }
        };

        let fingerprint = fingerprint(key.public_key());
        let hash = self.rsa_hash(&key.algorithm()).await;
        while let Some(certificate) = self.next_certificate(key.public_key(), keys) {
            let key = PrivateKeyWithHashAlg::new(key.clone(), hash);
            let result = self.handle.authenticate_openssh_cert(self.user, key, certificate).await;
            let attempt = self.outcome(result);
            if attempt.ends_login() {
                return attempt;
            }
        }

        if !self.is_untried(&fingerprint) {
            return Attempt::Refused;
        }
        self.tried_fingerprints.push(fingerprint.clone());
        self.tried_descriptions.push(format!("{} ({fingerprint})", file.name));
        let result = self.handle.authenticate_publickey(self.user, PrivateKeyWithHashAlg::new(key.clone(), hash)).await;
        self.outcome(result)
    }

    async fn connect_agent(&mut self, socket: &Path) -> Result<ConnectedAgent, russh::keys::Error> {
        let binding = self.handle.agent_session_binding().cloned();
        let mut agent = AgentClient::connect_uds(socket).await?;
        // Binding the session unlocks keys that are restricted to certain hosts. Only OpenSSH's agent supports it.
        if let Some(binding) = &binding {
            let is_forwarding = false;
            let _ = agent.bind_session(binding, is_forwarding).await;
        }

        let identities = agent.request_identities().await?;
        Ok(ConnectedAgent { agent, identities })
    }

    async fn try_agent(&mut self, keys: &Keys) -> Attempt {
        let Some(socket) = &keys.agent_socket else { return Attempt::Refused };
        let agent_result = match tokio::time::timeout(AGENT_TIMEOUT, self.connect_agent(socket)).await {
            Ok(result) => result.map_err(|error| error.to_string()),
            Err(_) => Err("no answer".to_owned()),
        };
        let ConnectedAgent { mut agent, identities } = match agent_result {
            Ok(connected_agent) => connected_agent,
            Err(reason) => {
                self.unusable_reasons.push(format!("the SSH agent at {} does not work: {reason}", socket.display()));
                return Attempt::Refused;
            }
        };

        for identity in sorted_by_rank(identities, keys) {
            let attempt = self.try_agent_key(AgentKey { agent: &mut agent, identity: &identity }, keys).await;
            if attempt.ends_login() {
                return attempt;
            }
        }
        Attempt::Refused
    }

    /// Tries the certificate files that belong to one of the agent's identities, and then the identity itself.
    async fn try_agent_key(&mut self, mut signer: AgentKey<'_>, keys: &Keys) -> Attempt {
        let identity = signer.identity;
        let key = identity.public_key().into_owned();
        let comment = identity.comment();
        let fingerprint = fingerprint(&key);

        let hash = self.rsa_hash(&key.algorithm()).await;
        while let Some(certificate) = self.next_certificate(&key, keys) {
            let result = self.handle.authenticate_certificate_with(self.user, certificate, hash, &mut signer).await;
            let attempt = self.agent_outcome(result, comment);
            if attempt.ends_login() {
                return attempt;
            }
        }

        let result = match identity {
            AgentIdentity::PublicKey { .. } => {
                if !self.is_untried(&fingerprint) {
                    return Attempt::Refused;
                }
                self.tried_fingerprints.push(fingerprint.clone());
                self.tried_descriptions.push(format!("key {comment:?} of the agent ({fingerprint})"));
                self.handle.authenticate_publickey_with(self.user, key, hash, &mut signer).await
            }
            AgentIdentity::Certificate { certificate, .. } => {
                if self.tried_certificates.contains(certificate) {
                    return Attempt::Refused;
                }
                self.tried_descriptions.push(format!("certificate {comment:?} of the agent ({fingerprint})"));
                self.handle.authenticate_certificate_with(self.user, certificate.clone(), hash, &mut signer).await
            }
        };
        self.agent_outcome(result, comment)
    }

    /// Like [`Self::outcome`], but the agent's failure to sign counts as a refusal, so that the next key is tried.
    fn agent_outcome(&mut self, result: Result<AuthResult, AgentAuthError>, comment: &str) -> Attempt {
        if let Err(error) = &result
            && !self.handle.is_closed()
        {
            self.unusable_reasons.push(format!("the SSH agent failed to sign with its key {comment:?}: {error}"));
            return Attempt::Refused;
        }
        self.outcome(result)
    }

    /// Returns the next untried certificate of this key, and records it as tried.
    fn next_certificate(&mut self, key: &PublicKey, keys: &Keys) -> Option<Certificate> {
        let file = keys
            .certificates
            .iter()
            .find(|file| file.is_of(key) && !self.tried_certificates.contains(&file.certificate))?;
        self.tried_descriptions.push(file.description());
        self.tried_certificates.push(file.certificate.clone());
        Some(file.certificate.clone())
    }

    fn is_untried(&self, fingerprint: &str) -> bool {
        !self.tried_fingerprints.iter().any(|tried| tried == fingerprint)
    }

    /// The hash for RSA signatures. For the first RSA key, it chooses one that the server supports.
    async fn rsa_hash(&mut self, algorithm: &Algorithm) -> Option<HashAlg> {
        if matches!(algorithm, Algorithm::Rsa { .. }) && self.rsa_hash.is_none() {
            let hash = match self.handle.best_supported_rsa_hash().await {
                Ok(Some(Some(supported_hash))) => supported_hash,
                // If the server names no hash or only the broken SHA-1, try SHA-256.
                _ => HashAlg::Sha256,
            };
            self.rsa_hash = Some(hash);
        }
        self.rsa_hash
    }

    /// Explains why no key was accepted, without the names of host and user.
    pub(crate) fn explanation(&self) -> String {
        let accepts_keys = self.accepted_methods.is_empty() || self.accepted_methods.contains(&MethodKind::PublicKey);
        let mut text = self.attempts_text(accepts_keys);

        let methods: Vec<_> = self.accepted_methods.iter().map(|method| <&str>::from(method).to_owned()).collect();
        if !methods.is_empty() {
            text += &format!(" The host accepts: {}.", methods.join(", "));
        }

        if self.needs_second_method {
            text += " It accepted a key, but requires a second authentication method, which is not supported.";
        } else if !accepts_keys {
            text += " Only keys are supported here: `PubkeyAuthentication` must be enabled in its sshd_config.";
        } else if self.tried_descriptions.len() > 2 {
            // Most servers allow six attempts, so with several keys the right one may not get its turn.
            text +=
                " If the right key is not among them, set it, or name it in the SSH config with `IdentitiesOnly yes`.";
        } else if !self.tried_descriptions.is_empty() {
            text += " The public key must be in ~/.ssh/authorized_keys of that user.";
        }
        text
    }

    /// Says which keys were tried, and which could not be used.
    fn attempts_text(&self, accepts_keys: bool) -> String {
        let tried = self.tried_descriptions.join(", ");
        let unusable = self.unusable_reasons.join(", ");
        if !self.tried_descriptions.is_empty() && !self.unusable_reasons.is_empty() {
            format!("Tried: {tried}. Not usable: {unusable}.")
        } else if !self.tried_descriptions.is_empty() {
            format!("Tried: {tried}.")
        } else if !self.unusable_reasons.is_empty() {
            format!("No key can be used: {unusable}.")
        } else if accepts_keys {
            "There is no key to try: set one, add one to the SSH agent, or create one with `ssh-keygen -t ed25519`."
                .to_owned()
        } else {
            "No key was tried.".to_owned()
        }
    }
}

/// Sorts the agent's keys so that those that the config names come first, since servers allow few attempts.
fn sorted_by_rank(mut identities: Vec<AgentIdentity>, keys: &Keys) -> Vec<AgentIdentity> {
    let rank = |identity: &AgentIdentity| keys.rank(&identity.public_key());
    if keys.tries_only_ranked_agent_keys {
        identities.retain(|identity| rank(identity).is_some());
    }
    identities.sort_by_key(|identity| rank(identity).unwrap_or(usize::MAX));
    identities
}
