//! Reads the keys and certificates that a login may try, before the connection is made.
//!
//! Keys have three sources: the one key that the settings name, the user's *own* keys (`IdentityFile` in the SSH
//! config), and the SSH agent. A key file that cannot be used, such as an encrypted one, is kept: its problem appears
//! in messages, and its public key selects the same key in the agent.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use lockgate_common::Secret;
use lockgate_common::text::without_mark;
use russh::keys::{Certificate, PrivateKey, PublicKey};

use crate::certificate::CertificateFile;
use crate::config::HostConfig;
use crate::error::SshError;
use crate::private_key::{self, KeyProblem};
use crate::settings::SshSettings;
use crate::text_file;

/// OpenSSH looks for the certificate of a key in the file with this suffix.
const CERTIFICATE_SUFFIX: &str = "-cert.pub";

pub(super) struct KeyFile {
    /// The key's name in messages.
    pub(super) name: String,
    pub(super) key: Result<Arc<PrivateKey>, KeyProblem>,
    /// The public key is known even for some keys that cannot be used here, but that an agent may have.
    public_key: Option<PublicKey>,
}

pub(crate) struct Keys {
    pub(super) settings_key: Option<KeyFile>,
    /// From `~/.ssh`.
    pub(super) own_keys: Vec<KeyFile>,
    /// Each certificate is tried with its key, which may be in a file or in the agent.
    pub(super) certificates: Vec<CertificateFile>,
    /// Describes the certificates and smart card keys that cannot be used, for the error of a failed login.
    pub(super) unusable: Vec<String>,
    /// The agent's socket, if the agent is needed.
    pub(super) agent_socket: Option<PathBuf>,
    pub(super) tries_only_ranked_agent_keys: bool,
}

impl Keys {
    /// Reads and decrypts the key files, which takes a moment.
    ///
    /// If the settings name a key, the user's own keys are left out. A jump host gets them anyway, because it may need
    /// another key than the final host.
    pub(crate) fn read(settings: &SshSettings, config: &HostConfig, is_jump_host: bool) -> Result<Self, SshError> {
        let settings_key = KeyFile::from_settings(settings, config)?;
        let uses_own_keys = settings_key.is_none() || is_jump_host;
        let own_keys = if uses_own_keys { KeyFile::all_of(config, settings.passphrase.as_ref()) } else { Vec::new() };

        // The key in the settings may be one that only the agent can use, such as an encrypted one.
        let needs_agent = uses_own_keys || settings_key.as_ref().is_some_and(|file| file.key.is_err());
        let agent_socket = if needs_agent { config.agent_socket.clone() } else { None };

        let mut certificate_files = config.certificate_files.clone();
        if let Some(file) = &settings.private_key_file {
            certificate_files.push(certificate_file_of(file));
        }
        if uses_own_keys {
            certificate_files.extend(config.identity_files.iter().map(|file| certificate_file_of(file)));
        }

        let mut certificates = Vec::new();
        let mut unusable = Vec::new();
        for file in certificate_files {
            match CertificateFile::read(&file) {
                Ok(Some(certificate)) => certificates.push(certificate),
                // Most keys have no certificate file.
                Ok(None) => {}
                Err(problem) => unusable.push(problem),
            }
        }
        if uses_own_keys && let Some(library) = &config.smart_card_library {
            unusable.push(format!("keys of PKCS11Provider, unless `ssh-add -s {library}` adds them to the SSH agent"));
        }

        let tries_only_ranked_agent_keys = config.identities_only || !uses_own_keys;
        Ok(Self { settings_key, own_keys, certificates, unusable, agent_socket, tries_only_ranked_agent_keys })
    }

    /// The rank of one of the agent's keys in the order of attempts: the position of the matching key file.
    ///
    /// If the settings name no key, a key that only matches a certificate ranks after all key files. Any other key has
    /// no rank.
    pub(super) fn rank(&self, key: &PublicKey) -> Option<usize> {
        if let Some(position) = self.all().position(|file| file.has_public_key(key)) {
            return Some(position);
        }
        let is_certified = self.settings_key.is_none() && self.certificates.iter().any(|file| file.is_of(key));
        if is_certified { Some(self.own_keys.len()) } else { None }
    }

    fn all(&self) -> impl Iterator<Item = &KeyFile> {
        self.settings_key.iter().chain(&self.own_keys)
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

    fn has_public_key(&self, key: &PublicKey) -> bool {
        self.public_key.as_ref().is_some_and(|file_key| file_key.key_data() == key.key_data())
    }

    /// Reads the key that the settings name, if any. One that cannot be used is an error, unless the agent may have it.
    fn from_settings(settings: &SshSettings, config: &HostConfig) -> Result<Option<Self>, SshError> {
        let passphrase = settings.passphrase.as_ref();
        let key_file = match (&settings.private_key, &settings.private_key_file) {
            (Some(_), Some(file)) => {
                let file = file.display();
                return Err(SshError::Settings(format!("both an SSH key and the key file {file} are set: remove one")));
            }
            (Some(text), None) => Self::new("the SSH key that is set".to_owned(), text.expose(), passphrase),
            (None, Some(file)) => Self::read(file, passphrase).map_err(|error| {
                SshError::Settings(format!("the SSH key {} cannot be read: {error}", file.display()))
            })?,
            (None, None) => return Ok(None),
        };

        let may_be_in_agent = key_file.public_key.is_some() && config.agent_socket.is_some();
        if !may_be_in_agent && let Err(problem) = &key_file.key {
            let prefix = if settings.private_key_file.is_some() { "the SSH key " } else { "" };
            return Err(SshError::Settings(format!("{prefix}{} {problem}", key_file.name)));
        }
        Ok(Some(key_file))
    }

    /// Reads the key files that the config names and that exist.
    fn all_of(config: &HostConfig, passphrase: Option<&Secret>) -> Vec<Self> {
        let mut keys = Vec::new();
        for file in &config.identity_files {
            match Self::read(file, passphrase) {
                Ok(key) => keys.push(key),
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => {
                    let key = Err(KeyProblem::Unreadable(error.to_string()));
                    keys.push(Self { name: file.display().to_string(), key, public_key: None });
                }
            }
        }
        keys
    }

    /// Reads a private key file. If that does not reveal the public key, the `.pub` file next to it is used.
    fn read(file: &Path, passphrase: Option<&Secret>) -> std::io::Result<Self> {
        let public_text = text_file::read(&with_suffix(file, ".pub"));
        let name = file.display().to_string();
        let mut key = match text_file::read(file) {
            Ok(text) => Self::new(name, &text, passphrase),
            // Perhaps the agent has the private part.
            Err(error) if error.kind() == ErrorKind::NotFound && public_text.is_ok() => {
                Self { name, key: Err(KeyProblem::Missing), public_key: None }
            }
            Err(error) => return Err(error),
        };

        if key.public_key.is_none()
            && let Ok(text) = public_text
        {
            key.public_key = public_key(&text);
        }
        Ok(key)
    }
}

/// The file with the certificate of a key file. An `IdentityFile` may also be a certificate itself.
fn certificate_file_of(file: &Path) -> PathBuf {
    if file.to_string_lossy().ends_with(CERTIFICATE_SUFFIX) {
        file.to_owned()
    } else {
        with_suffix(file, CERTIFICATE_SUFFIX)
    }
}

fn with_suffix(file: &Path, suffix: &str) -> PathBuf {
    let mut path = file.as_os_str().to_owned();
    path.push(suffix);
    path.into()
}

/// The key of a public key file or a certificate. It may be of any type that an agent has, such as that of a security key.
fn public_key(text: &str) -> Option<PublicKey> {
    // Keep the type and the base64 text, and drop a byte order mark and the comment.
    let line = without_mark(text).split_whitespace().take(2).collect::<Vec<_>>().join(" ");
    if let Ok(key) = PublicKey::from_openssh(&line) {
        return Some(key);
    }
    let certificate = Certificate::from_openssh(&line).ok()?;
    Some(PublicKey::new(certificate.public_key().clone(), ""))
}
