//! Verifies the key or certificate that a host presents, against the settings and `known_hosts`.
//!
//! [`HostKeyCheck::read`] collects the host's entries in `known_hosts` before the connection is made. They determine
//! which algorithms the host is asked for. During the handshake, [`HostKeyCheck::verify`] decides in this order:
//!
//! 1. A key in `RevokedHostKeys` is refused.
//! 2. If the settings require one exact key, only that key is accepted.
//! 3. A key that `known_hosts` marks as `@revoked` is refused.
//! 4. A key that the settings allow is accepted.
//! 5. A certificate from a known certificate authority is accepted if it is valid.
//! 6. Any other key is looked up in `known_hosts`.

mod programs;

use std::fs::{self, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use lockgate_common::display::shell_quoted;
use russh::keys::{Algorithm, Certificate, EcdsaCurve, HashAlg, PublicKey, PublicKeyOrCertificate};

use crate::config::{HostConfig, NewHostKeys};
use crate::error::SshError;
use crate::known_hosts::{self, KeyRole, KnownKey, key_text, keys_of, line_for, listed_name, public_key};
use crate::settings::HostKeyPolicy;
use crate::text_file;

pub(crate) use programs::KnownHostsCommand;

/// The algorithms that a host is asked for, in OpenSSH's default order.
const ALGORITHMS: [Algorithm; 6] = [
    Algorithm::Ed25519,
    Algorithm::Ecdsa { curve: EcdsaCurve::NistP256 },
    Algorithm::Ecdsa { curve: EcdsaCurve::NistP384 },
    Algorithm::Ecdsa { curve: EcdsaCurve::NistP521 },
    Algorithm::Rsa { hash: Some(HashAlg::Sha512) },
    Algorithm::Rsa { hash: Some(HashAlg::Sha256) },
];

#[derive(Clone)]
pub(crate) struct HostKeyCheck {
    /// The host's name in messages.
    host: String,
    listed_name: String,
    /// The host's name without the port, if `listed_name` has the form `[host]:port`.
    name_without_port: Option<String>,
    certificate_principal: String,
    rule: Rule,
    /// Keys that are listed under `listed_name`.
    known: Vec<KnownHostsEntry>,
    /// Keys that are listed without the port. They are accepted if no key is listed with the port. One that differs does not
    /// count as a changed key.
    entries_without_port: Vec<KnownHostsEntry>,
    /// Lines for this host that cannot be used, for the message.
    unusable_lines: Vec<String>,
    /// The `known_hosts` files. New keys are added to the first one.
    files: Vec<PathBuf>,
    command: Option<KnownHostsCommand>,
    revoked_keys_file: Option<PathBuf>,
    new_keys: NewHostKeys,
    hash_names: bool,
}

/// Which keys are accepted: [`HostKeyPolicy`] with parsed keys.
#[derive(Clone)]
enum Rule {
    /// Those in `known_hosts`.
    Known,
    /// Those in `known_hosts`, and this one.
    KnownOr(Box<PublicKey>),
    /// Only this one.
    Exactly(Box<PublicKey>),
    /// Any key that is not revoked.
    Any,
}

impl Rule {
    /// Whether the rule accepts this key without an entry in `known_hosts`.
    fn allows_unlisted(&self, key: &PublicKey) -> bool {
        match self {
            Self::Known => false,
            Self::KnownOr(allowed_key) | Self::Exactly(allowed_key) => allowed_key.key_data() == key.key_data(),
            Self::Any => true,
        }
    }
}

/// An entry of `known_hosts`, with its source.
#[derive(Clone)]
struct KnownHostsEntry {
    source: Source,
    known: KnownKey,
}

impl KnownHostsEntry {
    fn place(&self) -> String {
        place(&self.source, self.known.line)
    }
}

/// The origin of lines in the format of `known_hosts`.
#[derive(Clone)]
enum Source {
    File(PathBuf),
    KnownHostsCommand,
}

fn place(source: &Source, line: usize) -> String {
    match source {
        Source::File(file) => format!("{} line {line}", file.display()),
        Source::KnownHostsCommand => format!("the output of KnownHostsCommand line {line}"),
    }
}

impl HostKeyCheck {
    pub(crate) fn read(host: &str, config: &HostConfig, policy: &HostKeyPolicy) -> Result<Self, SshError> {
        let name = match &config.host_key_alias {
            Some(alias) => alias.to_lowercase(),
            None => listed_name(&config.host_name, config.port),
        };
        let name_has_port = config.host_key_alias.is_none() && config.port != 22;
        let name_without_port = if name_has_port { Some(config.host_name.to_lowercase()) } else { None };

        let mut check = Self {
            host: host.to_owned(),
            certificate_principal: config.host_key_alias.as_ref().unwrap_or(&config.host_name).to_lowercase(),
            rule: rule(host, policy)?,
            known: Vec::new(),
            entries_without_port: Vec::new(),
            unusable_lines: Vec::new(),
            files: config.known_hosts_files.clone(),
            command: config.known_hosts_command.clone(),
            revoked_keys_file: config.revoked_keys_file.clone(),
            new_keys: config.new_host_keys,
            hash_names: config.hash_known_hosts,
            listed_name: name,
            name_without_port,
        };

        for file in &config.known_hosts_files {
            let text = match text_file::read(file) {
                Ok(text) => text,
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                Err(error) => return Err(unreadable(file, &error)),
            };
            check.add(&text, &Source::File(file.clone()));
        }
        Ok(check)
    }

    fn add(&mut self, text: &str, source: &Source) {
        let entries = keys_of(text, &self.listed_name);
        self.unusable_lines.extend(entries.unusable.iter().map(|line| place(source, *line)));
        for known_key in entries.keys {
            self.known.push(KnownHostsEntry { source: source.clone(), known: known_key });
        }

        if let Some(name) = &self.name_without_port {
            for known_key in keys_of(text, name).keys {
                self.entries_without_port.push(KnownHostsEntry { source: source.clone(), known: known_key });
            }
        }
    }

    /// A copy of this check for choosing the algorithms. It includes the keys that `KnownHostsCommand` prints.
    pub(crate) async fn before_handshake(&self) -> Result<Self, SshError> {
        self.with_command_keys(None).await
    }

    /// A copy of this check with the keys that `KnownHostsCommand` prints. `key` is the key that the host has presented,
    /// or `None` before the handshake.
    async fn with_command_keys(&self, key: Option<&PublicKey>) -> Result<Self, SshError> {
        let mut check = self.clone();
        let Some(command) = &self.command else { return Ok(check) };
        if !matches!(self.rule, Rule::Known | Rule::KnownOr(_)) {
            return Ok(check);
        }

        let problem = |reason| SshError::Settings(format!("the KnownHostsCommand for {} failed: {reason}", self.host));
        let lines = command.lines(&self.listed_name, key).await.map_err(problem)?;
        check.add(&lines, &Source::KnownHostsCommand);

        // If nothing is known for `[host]:port`, ask again for the bare host.
        if let Some(name) = &self.name_without_port
            && check.known.is_empty()
        {
            let lines = command.lines(name, key).await.map_err(problem)?;
            check.add(&lines, &Source::KnownHostsCommand);
        }
        Ok(check)
    }

    /// The algorithms to ask the host for. A host has several keys and presents the first that fits, so the algorithms
    /// of its known keys come first.
    pub(crate) fn algorithms(&self) -> Vec<Algorithm> {
        let (expected_algorithms, other_algorithms): (Vec<_>, Vec<_>) =
            ALGORITHMS.into_iter().partition(|algorithm| self.expects_kind(algorithm));
        [expected_algorithms, other_algorithms].concat()
    }

    fn expects_kind(&self, algorithm: &Algorithm) -> bool {
        match &self.rule {
            Rule::Exactly(key) | Rule::KnownOr(key) => same_kind(&key.algorithm(), algorithm),
            Rule::Known => self.listed(KeyRole::Host).any(|key| same_kind(&key.known.key.algorithm(), algorithm)),
            Rule::Any => false,
        }
    }

    /// The certificate algorithms to ask the host for. Empty if no certificate authority is known for the host.
    pub(crate) fn certificate_algorithms(&self) -> Vec<Algorithm> {
        if self.listed(KeyRole::Authority).next().is_none() {
            return Vec::new();
        }

        // Ask for certificates even if the settings name a key, because some servers present their key only in a certificate.
        match &self.rule {
            Rule::Exactly(key) => {
                ALGORITHMS.into_iter().filter(|algorithm| same_kind(&key.algorithm(), algorithm)).collect()
            }
            Rule::Known | Rule::KnownOr(_) | Rule::Any => ALGORITHMS.to_vec(),
        }
    }

    /// Checks the key or certificate that the host presents, and returns its key if it is accepted.
    pub(crate) async fn verify(&self, presented: &PublicKeyOrCertificate) -> Result<PublicKey, SshError> {
        let key = presented.public_key();
        if let Some(file) = &self.revoked_keys_file {
            let name = file.display().to_string();
            let is_revoked = programs::is_revoked(file, presented).await.map_err(|reason| {
                SshError::Settings(format!("the RevokedHostKeys for {} in {name} cannot be read: {reason}", self.host))
            })?;
            if is_revoked {
                return Err(self.revoked(&name, &key));
            }
        }

        self.with_command_keys(Some(&key)).await?.check(presented)
    }

    /// Steps 2 to 6 of the module's description.
    fn check(&self, presented: &PublicKeyOrCertificate) -> Result<PublicKey, SshError> {
        let key = presented.public_key();

        // Step 2: the settings require one exact key.
        if let Rule::Exactly(expected) = &self.rule {
            if expected.key_data() != key.key_data() {
                return Err(self.differs_from(expected, &key));
            }
            return Ok(key);
        }

        // Step 3: the key, or the authority of its certificate, is revoked.
        let authority = presented.certificate().map(Certificate::signature_key);
        for entry in self.listed(KeyRole::Revoked) {
            let revoked_key = entry.known.key.key_data();
            if revoked_key == key.key_data() || Some(revoked_key) == authority {
                return Err(self.revoked(&entry.place(), &key));
            }
        }

        // Step 4: the settings allow the key.
        if self.rule.allows_unlisted(&key) {
            return Ok(key);
        }

        // Step 5: a known authority has signed the certificate.
        if let Some(certificate) = presented.certificate()
            && self.listed(KeyRole::Authority).any(|entry| Some(entry.known.key.key_data()) == authority)
        {
            self.check_certificate(certificate)?;
            return Ok(key);
        }

        // Step 6: the key itself has to be known.
        self.check_listed(key)
    }

    /// Checks a plain key against `known_hosts`. With `accept-new`, the key of an unknown host is added to the file.
    fn check_listed(&self, key: PublicKey) -> Result<PublicKey, SshError> {
        if lists_host_key(&self.known, &key) {
            return Ok(key);
        }
        if let Some(old_entry) = self.known.iter().find(|entry| entry.known.role == KeyRole::Host) {
            return Err(self.changed(old_entry, &key));
        }
        if lists_host_key(&self.entries_without_port, &key) {
            return Ok(key);
        }

        match (self.new_keys, self.files.first()) {
            (NewHostKeys::Add, Some(file)) => {
                append(file, &line_for(&self.listed_name, &key, self.hash_names)).map_err(|error| {
                    let file = file.display();
                    SshError::HostKey(format!("the new host key of {} cannot be added to {file}: {error}", self.host))
                })?;
                tracing::info!(host = self.host, key = fingerprint(&key), file = %file.display(), "host key added");
                Ok(key)
            }
            _ => Err(self.unknown(&key)),
        }
    }

    /// Validates a certificate whose authority the caller has found in `known_hosts`.
    fn check_certificate(&self, certificate: &Certificate) -> Result<(), SshError> {
        let authority = PublicKey::new(certificate.signature_key().clone(), "");
        let trusted_authorities = [authority.fingerprint(HashAlg::Sha256)];
        let principals = certificate.valid_principals();
        let names_host = principals.is_empty()
            || principals.iter().any(|name| known_hosts::matches(name, &self.certificate_principal));
        // OpenSSH refuses signatures with SHA-1, too.
        let uses_sha1 = certificate.signature().algorithm() == Algorithm::Rsa { hash: None };
        // Validating at the start of its validity tells a bad signature from an expired certificate.
        let has_bad_signature = || certificate.validate_at(certificate.valid_after(), &trusted_authorities).is_err();

        let reason = if !certificate.cert_type().is_host() {
            "it is for users, not for hosts".to_owned()
        } else if uses_sha1 || has_bad_signature() {
            "its signature is invalid".to_owned()
        } else if certificate.validate(&trusted_authorities).is_err() {
            "it has expired or is not valid yet; check the clocks of both machines".to_owned()
        } else if !names_host {
            format!("it is for {}, not for {}", principals.join(", "), self.certificate_principal)
        } else if !certificate.critical_options().is_empty() {
            "it has options that are not supported".to_owned()
        } else {
            return Ok(());
        };

        let id = certificate.key_id();
        Err(SshError::HostKey(format!("the host certificate {id:?} of {} cannot be accepted: {reason}", self.host)))
    }

    /// The host's entries that have this role, whether they are listed with or without the port.
    fn listed(&self, role: KeyRole) -> impl Iterator<Item = &KnownHostsEntry> {
        self.known.iter().chain(&self.entries_without_port).filter(move |entry| entry.known.role == role)
    }

    /// The error for a key other than the one that the settings require.
    fn differs_from(&self, expected: &PublicKey, key: &PublicKey) -> SshError {
        let host = &self.host;
        let expected = fingerprint(expected);
        let actual = fingerprint(key);
        SshError::HostKey(format!(
            "{host} has the host key {actual}, but {expected} is required. Either the connection is being intercepted, \
             or the host was reinstalled; in that case, set its new key"
        ))
    }

    /// The error for a key other than the one in `known_hosts`.
    fn changed(&self, old_entry: &KnownHostsEntry, key: &PublicKey) -> SshError {
        let host = &self.host;
        let place = old_entry.place();
        let actual = fingerprint(key);
        let advice = match &old_entry.source {
            Source::File(file) => {
                let file = shell_quoted(&file.to_string_lossy());
                format!("remove the old key with `ssh-keygen -f {file} -R {}`", shell_quoted(&self.listed_name))
            }
            Source::KnownHostsCommand => "replace the key at its source".to_owned(),
        };
        SshError::HostKey(format!(
            "the host key of {host} has changed: it is {actual}, but {place} lists another one. Either the connection is \
             being intercepted, or the host was reinstalled; in that case, {advice}"
        ))
    }

    fn revoked(&self, place: &str, key: &PublicKey) -> SshError {
        let host = &self.host;
        let actual = fingerprint(key);
        SshError::HostKey(format!(
            "the host key {actual} of {host} is revoked in {place}, so it does not identify the host. The host needs a new key"
        ))
    }

    /// The error for a host that is not in `known_hosts`. It shows the line to add.
    fn unknown(&self, key: &PublicKey) -> SshError {
        let host = &self.host;
        let actual = fingerprint(key);
        let line = format!("{} {}", self.listed_name, key_text(key));
        let file = match self.files.first().filter(|file| *file != Path::new("/dev/null")) {
            Some(file) => file.display().to_string(),
            None => "a file, and name that as UserKnownHostsFile in the SSH config".to_owned(),
        };
        let kind = match key.algorithm() {
            Algorithm::Ed25519 => "ed25519",
            Algorithm::Ecdsa { .. } => "ecdsa",
            _ => "rsa",
        };

        let mut message = format!(
            "the host key of {host} is unknown: {actual}. Compare it with what `ssh-keygen -lf /etc/ssh/ssh_host_{kind}_key.pub` \
             shows on the host, then add this line to {file}:\n{line}"
        );
        if !self.unusable_lines.is_empty() {
            message += &format!("\nLines for this host that cannot be used: {}", self.unusable_lines.join(", "));
        }
        if self.new_keys == NewHostKeys::AcceptAll {
            message +=
                "\nStrictHostKeyChecking in the SSH config would accept any key, which is not supported; accept-new is";
        }
        SshError::HostKey(message)
    }
}

fn lists_host_key(keys: &[KnownHostsEntry], key: &PublicKey) -> bool {
    keys.iter().any(|entry| entry.known.role == KeyRole::Host && entry.known.key == *key)
}

fn rule(host: &str, policy: &HostKeyPolicy) -> Result<Rule, SshError> {
    match policy {
        HostKeyPolicy::KnownHosts => Ok(Rule::Known),
        HostKeyPolicy::KnownHostsOr(text) => parse_policy_key(host, text).map(Rule::KnownOr),
        HostKeyPolicy::First => Ok(Rule::Any),
        HostKeyPolicy::Exactly(text) => parse_policy_key(host, text).map(Rule::Exactly),
    }
}

fn parse_policy_key(host: &str, text: &str) -> Result<Box<PublicKey>, SshError> {
    match public_key(text) {
        Some(key) => Ok(Box::new(key)),
        None => Err(SshError::Settings(format!(
            "the host key that is set for {host} is not a valid public key such as `ssh-ed25519 AAAA…`: copy it from \
             /etc/ssh/ssh_host_ed25519_key.pub on the host"
        ))),
    }
}

/// Whether two algorithms use the same kind of key. One RSA key signs with several hashes.
fn same_kind(a: &Algorithm, b: &Algorithm) -> bool {
    a == b || matches!((a, b), (Algorithm::Rsa { .. }, Algorithm::Rsa { .. }))
}

pub(crate) fn fingerprint(key: &PublicKey) -> String {
    key.fingerprint(HashAlg::Sha256).to_string()
}

fn unreadable(file: &Path, error: &io::Error) -> SshError {
    SshError::Settings(format!("the known hosts in {} cannot be read: {error}", file.display()))
}

/// Adds a line in one write, so that parallel connections do not mix theirs.
fn append(file: &Path, line: &str) -> io::Result<()> {
    if let Some(folder) = file.parent()
        && !folder.as_os_str().is_empty()
    {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    }
    let bytes = text_file::next_line(&lockgate_common::text::read_bytes(file).unwrap_or_default(), line);
    let mut file = OpenOptions::new().append(true).create(true).mode(0o600).open(file)?;
    file.write_all(&bytes)
}

#[cfg(test)]
mod tests;
