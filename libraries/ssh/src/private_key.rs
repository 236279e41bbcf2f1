//! Parses and generates private keys.
//!
//! Environment variables and CI systems often mangle a key's line breaks, so the parser also accepts a literal `\n`,
//! a space or nothing in their place. No error quotes the key.

use lockgate_common::Secret;
use lockgate_common::pem::{self, Block, PemError};
use lockgate_common::text::without_mark;
use russh::keys::key::safe_rng;
use russh::keys::{Algorithm, Error, PrivateKey, PublicKey, decode_secret_key, ssh_key};

use crate::error::SshError;

/// Why a text cannot be used as a key. The message continues a sentence that names the key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum KeyProblem {
    #[error("does not exist, only its public key does")]
    Missing,
    #[error("cannot be read: {0}")]
    Unreadable(String),
    #[error("is not a private key: the -----BEGIN line is missing")]
    NotAKey,
    #[error("is a public key; the private one is in the file without .pub")]
    PublicKey,
    #[error("is truncated or damaged; copy the whole text, from -----BEGIN to the end of the -----END line")]
    Damaged,
    #[error("is encrypted: set its passphrase, or add the key to the SSH agent with `ssh-add`")]
    Encrypted { public_key: Option<Box<PublicKey>> },
    #[error("belongs to a security key: add it to the SSH agent with `ssh-add`")]
    SecurityKey(Box<PublicKey>),
    #[error("is encrypted, and the passphrase is wrong")]
    WrongPassphrase,
    #[error("has an unsupported type ({0}): create a new one with `ssh-keygen -t ed25519`")]
    Unsupported(String),
    #[error("uses unsupported encryption: convert it with `ssh-keygen -p -f FILE`")]
    UnsupportedEncryption,
}

impl KeyProblem {
    /// The public part of a key that cannot be used itself, but that an agent may have.
    pub(crate) fn public_key(&self) -> Option<&PublicKey> {
        match self {
            Self::Encrypted { public_key } => public_key.as_deref(),
            Self::SecurityKey(key) => Some(key),
            _ => None,
        }
    }
}

/// A new key pair for logins.
pub struct SshKeyPair {
    /// The private key in OpenSSH's format, without a passphrase.
    pub private_key: Secret,
    /// The line for `authorized_keys`.
    pub public_key: String,
}

impl SshKeyPair {
    /// Generates an Ed25519 key. `comment` tells people what it is for.
    pub fn generate(comment: &str) -> Result<Self, SshError> {
        let failed = |error: &dyn std::fmt::Display| SshError::Settings(format!("cannot generate an SSH key: {error}"));
        let mut key = PrivateKey::random(&mut safe_rng(), Algorithm::Ed25519).map_err(|error| failed(&error))?;
        key.set_comment(comment);
        let private_key = key.to_openssh(ssh_key::LineEnding::LF).map_err(|error| failed(&error))?;
        let public_key = key.public_key().to_openssh().map_err(|error| failed(&error))?;
        Ok(Self { private_key: private_key.as_str().into(), public_key })
    }
}

/// Parses a key in any of the formats that OpenSSH, OpenSSL and PuTTY write.
pub(crate) fn read(text: &str, passphrase: Option<&Secret>) -> Result<PrivateKey, KeyProblem> {
    let text = with_unix_line_breaks(text);
    let text = without_mark(&text).trim();
    let passphrase = passphrase.map(Secret::expose).filter(|passphrase| !passphrase.is_empty());

    if text.starts_with("PuTTY-User-Key-File-") {
        if text.contains("\nEncryption: none") {
            return decode(text);
        }
        let passphrase = passphrase.ok_or(KeyProblem::Encrypted { public_key: None })?;
        return decrypt(text, passphrase);
    }

    let blocks = pem::blocks(text).map_err(|error| problem_without_block(text, error))?;
    // OpenSSL writes the parameters of a curve before the key.
    let block = blocks.iter().find(|block| block.label != "EC PARAMETERS").ok_or(KeyProblem::NotAKey)?;
    let standard_text = standard_text(block)?;
    match (protection(block)?, passphrase) {
        (Protection::Unencrypted, _) => decode(&standard_text),
        (Protection::Encrypted { .. }, Some(passphrase)) => decrypt(&standard_text, passphrase),
        (Protection::Encrypted { public_key }, None) => Err(KeyProblem::Encrypted { public_key }),
    }
}

/// Converts line breaks that are escaped with a backslash, and those of Windows.
fn with_unix_line_breaks(text: &str) -> String {
    let unescaped = text.replace(r"\r", "").replace(r"\n", "\n");
    unescaped.replace("\r\n", "\n")
}

/// Diagnoses a text that has no complete PEM block.
fn problem_without_block(text: &str, error: PemError) -> KeyProblem {
    let first_word = text.split_whitespace().next().unwrap_or_default();
    if ["ssh-", "ecdsa-", "sk-"].iter().any(|key_type| first_word.starts_with(key_type)) {
        KeyProblem::PublicKey
    } else if error == PemError::Damaged {
        KeyProblem::Damaged
    } else {
        KeyProblem::NotAKey
    }
}

/// Rebuilds the block with proper line breaks. Fails if its label or cipher is not supported.
fn standard_text(block: &Block<'_>) -> Result<String, KeyProblem> {
    let header = match (block.label, &block.cipher) {
        ("OPENSSH PRIVATE KEY" | "PRIVATE KEY" | "EC PRIVATE KEY" | "RSA PRIVATE KEY", None) => String::new(),
        ("ENCRYPTED PRIVATE KEY", None) => String::new(),
        // The library supports only this cipher for the old form. It is the one that `ssh-keygen -m PEM` uses.
        ("RSA PRIVATE KEY", Some(cipher)) if cipher.starts_with("AES-128-CBC,") => format!("DEK-Info: {cipher}\n"),
        ("RSA PRIVATE KEY" | "EC PRIVATE KEY", Some(_)) => return Err(KeyProblem::UnsupportedEncryption),
        (label, _) if label.ends_with("PUBLIC KEY") => return Err(KeyProblem::PublicKey),
        (label, _) => return Err(KeyProblem::Unsupported(label.to_lowercase())),
    };

    let content = block.der().map_err(|_| KeyProblem::Damaged)?;
    Ok(pem::encode(block.label, &content).replacen('\n', &format!("\n{header}"), 1))
}

fn protection(block: &Block<'_>) -> Result<Protection, KeyProblem> {
    if block.label == "OPENSSH PRIVATE KEY" {
        let key = openssh(block)?;
        if !key.is_encrypted() {
            return Ok(Protection::Unencrypted);
        }
        return Ok(Protection::Encrypted { public_key: Some(Box::new(key.public_key().clone())) });
    }

    if block.is_encrypted() { Ok(Protection::Encrypted { public_key: None }) } else { Ok(Protection::Unencrypted) }
}

enum Protection {
    Unencrypted,
    Encrypted {
        /// Only OpenSSH's format reveals this without the passphrase.
        public_key: Option<Box<PublicKey>>,
    },
}

/// Parses a key in OpenSSH's own format, without decrypting it.
fn openssh(block: &Block<'_>) -> Result<PrivateKey, KeyProblem> {
    let bytes = block.der().map_err(|_| KeyProblem::Damaged)?;
    let key = PrivateKey::from_bytes(&bytes).map_err(|error| match error {
        ssh_key::Error::AlgorithmUnknown => KeyProblem::Unsupported("unknown algorithm".to_owned()),
        ssh_key::Error::AlgorithmUnsupported { algorithm } => KeyProblem::Unsupported(algorithm.to_string()),
        _ => KeyProblem::Damaged,
    })?;

    match key.algorithm() {
        Algorithm::Ed25519 | Algorithm::Ecdsa { .. } | Algorithm::Rsa { .. } => Ok(key),
        Algorithm::SkEd25519 | Algorithm::SkEcdsaSha2NistP256 => {
            Err(KeyProblem::SecurityKey(Box::new(key.public_key().clone())))
        }
        algorithm => Err(KeyProblem::Unsupported(algorithm.to_string())),
    }
}

fn decode(text: &str) -> Result<PrivateKey, KeyProblem> {
    decode_secret_key(text, None).map_err(|error| match error {
        Error::UnsupportedKeyType { key_type_string, .. } => KeyProblem::Unsupported(key_type_string),
        Error::UnknownAlgorithm(id) => KeyProblem::Unsupported(id.to_string()),
        _ => KeyProblem::Damaged,
    })
}

fn decrypt(text: &str, passphrase: &str) -> Result<PrivateKey, KeyProblem> {
    let mut result = decode_secret_key(text, Some(passphrase));

    // A passphrase that was read from a file may still have a byte order mark or a line ending.
    let trimmed_passphrase = without_mark(passphrase).trim_end_matches(['\r', '\n']);
    if result.is_err() && trimmed_passphrase != passphrase {
        result = decode_secret_key(text, Some(trimmed_passphrase));
    }

    // A wrong passphrase decrypts to noise, which can cause any kind of error.
    result.map_err(|_| KeyProblem::WrongPassphrase)
}

#[cfg(test)]
mod tests {
    use rand::RngExt;
    use russh::keys::key::safe_rng;
    use russh::keys::ssh_key::LineEnding;
    use russh::keys::{encode_pkcs8_pem, encode_pkcs8_pem_encrypted};

    use super::*;

    fn new_key() -> PrivateKey {
        PrivateKey::random(&mut safe_rng(), Algorithm::Ed25519).expect("a key")
    }

    fn openssh_text(key: &PrivateKey) -> String {
        key.to_openssh(LineEnding::LF).expect("a text").to_string()
    }

    fn pkcs8(write: impl FnOnce(&mut Vec<u8>) -> Result<(), Error>) -> String {
        let mut text = Vec::new();
        write(&mut text).expect("a text");
        String::from_utf8(text).expect("text")
    }

    /// What becomes of a key on the way through environment variables and files of other systems.
    fn distorted(text: &str) -> Vec<String> {
        let crlf = text.replace('\n', "\r\n");
        vec![
            format!("\n  {text}\n"),
            text.replace('/', "\\/"),
            format!("-----BEGIN EC PARAMETERS-----\nBggqhkjOPQMBBw==\n-----END EC PARAMETERS-----\n{text}"),
            text.replace('\n', "\\n"),
            crlf.replace("\r\n", "\\r\\n"),
            crlf,
            text.replace('\n', " "),
            text.replace('\n', ""),
        ]
    }

    #[test]
    fn key_is_read_in_each_format_with_any_line_breaks() {
        let key = new_key();
        let plain = [openssh_text(&key), pkcs8(|text| encode_pkcs8_pem(&key, text))];
        let encrypted = [
            openssh_text(&key.encrypt(&mut safe_rng(), "hunter2").expect("encrypted")),
            pkcs8(|text| encode_pkcs8_pem_encrypted(&key, b"hunter2", 10, text)),
        ];
        let passphrase = Secret::new("hunter2");
        for text in plain.iter().flat_map(|text| distorted(text)) {
            // A passphrase that is not needed does no harm.
            for passphrase in [None, Some(&passphrase)] {
                let found = read(&text, passphrase).unwrap_or_else(|problem| panic!("{problem}: {text}"));
                assert_eq!(found.public_key().key_data(), key.public_key().key_data());
            }
        }
        for text in encrypted.iter().flat_map(|text| distorted(text)) {
            let found = read(&text, Some(&passphrase)).unwrap_or_else(|problem| panic!("{problem}: {text}"));
            assert_eq!(found.public_key().key_data(), key.public_key().key_data());
            assert_eq!(read(&text, Some(&Secret::new("other"))), Err(KeyProblem::WrongPassphrase));
            assert!(matches!(read(&text, None), Err(KeyProblem::Encrypted { .. })));
        }
        assert!(read(&encrypted[1], Some(&Secret::new("hunter2\r\n"))).is_ok());
        let problem = read(&encrypted[0], Some(&Secret::new(""))).expect_err("encrypted");
        assert_eq!(problem.public_key().map(PublicKey::key_data), Some(key.public_key().key_data()));
    }

    #[test]
    fn text_that_is_not_a_private_key_is_reported() {
        let key = new_key();
        let public = key.public_key().to_openssh().expect("a text");
        let text = openssh_text(&key);
        for (text, expected) in [
            ("", KeyProblem::NotAKey),
            ("~/.ssh/id_ed25519", KeyProblem::NotAKey),
            (public.as_str(), KeyProblem::PublicKey),
            ("\u{feff}sk-ssh-ed25519@openssh.com AAAA", KeyProblem::PublicKey),
            ("-----BEGIN PUBLIC KEY-----\nAAAA\n-----END PUBLIC KEY-----", KeyProblem::PublicKey),
            (&text[..text.len() / 2], KeyProblem::Damaged),
            ("-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----", KeyProblem::Damaged),
            (
                "-----BEGIN DSA PRIVATE KEY-----\nAAAA\n-----END DSA PRIVATE KEY-----",
                KeyProblem::Unsupported("dsa private key".to_owned()),
            ),
            (
                "-----BEGIN EC PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\nAA==\n-----END EC PRIVATE KEY-----",
                KeyProblem::UnsupportedEncryption,
            ),
        ] {
            assert_eq!(read(text, None).expect_err(text), expected, "{text}");
        }
    }

    #[test]
    fn damaged_key_never_panics_or_shows_itself() {
        let mut random = lockgate_seed::rng(5);
        let key = new_key();
        let texts = [openssh_text(&key), pkcs8(|text| encode_pkcs8_pem(&key, text))];
        for text in &texts {
            let secret = text.lines().nth(1).expect("the first line of the key")[..16].to_owned();
            for _ in 0..2_000 {
                let mut damaged = text.clone().into_bytes();
                for _ in 0..random.random_range(1..4) {
                    let at = random.random_range(0..damaged.len());
                    damaged[at] = random.random_range(b' '..=b'~');
                }
                let damaged = String::from_utf8(damaged).expect("ASCII");
                if let Err(problem) = read(&damaged, None) {
                    let message = format!("{problem} {problem:?}");
                    assert!(!message.contains(&secret), "{message}");
                }
            }
        }
    }
}
