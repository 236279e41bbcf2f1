//! Reads and writes certificates and private keys as PEM text. It also reads text that environment variables or CI
//! systems have mangled: line breaks may be written as `\n`, be replaced by spaces, or be missing.
//!
//! The parsers of libraries quote the text in their errors, and so would show a private key. No error here does.

use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use thiserror::Error;

/// The length of a line of base64 in PEM text (RFC 7468).
const LINE_LENGTH: usize = 64;

/// Why a text has no certificate or key that can be used. No message quotes it.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum PemError {
    #[error("it is not PEM text: there is no -----BEGIN line")]
    NoBlock,
    #[error(
        "a PEM block in it is cut off or damaged; copy the whole text, from -----BEGIN to the end of the -----END line"
    )]
    Damaged,
    #[error("it holds no certificate (-----BEGIN CERTIFICATE-----)")]
    NoCertificate,
    #[error("it holds no private key (-----BEGIN PRIVATE KEY-----); SSH keys and certificates cannot be used here")]
    NoKey,
    #[error(
        "the private key has a password, which is not supported: write the key without one with `openssl pkey -in \
         KEY -out NEW-KEY`, and let only its user read the new file"
    )]
    Encrypted,
    #[error(
        "the private key is of a kind that is not supported here: make one with `openssl genpkey -algorithm EC -pkeyopt \
         ec_paramgen_curve:P-256 -out KEY`, and a certificate for it (P-384, Ed25519 and RSA from 2048 bits also work)"
    )]
    UnsupportedKey,
}

/// The part between a BEGIN and an END line.
pub struct Block<'a> {
    pub label: &'a str,
    /// The value of the header `DEK-Info`, by which OpenSSL's form from before PKCS #8 names the cipher of a key.
    pub cipher: Option<String>,
    base64: String,
}

/// Decodes base64 with or without `=` at the end, since some programs leave it out.
const LENIENT_BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

/// All certificates, at least one. Text around the blocks and blocks of other kinds are passed over.
pub fn certificates(text: &str) -> Result<Vec<CertificateDer<'static>>, PemError> {
    let mut certificates = Vec::new();
    for block in blocks(text)? {
        if matches!(block.label, "CERTIFICATE" | "X509 CERTIFICATE") {
            certificates.push(CertificateDer::from(block.der()?));
        }
    }
    if certificates.is_empty() { Err(PemError::NoCertificate) } else { Ok(certificates) }
}

/// All certificate revocation lists, as DER.
pub fn revocation_lists(text: &str) -> Result<Vec<Vec<u8>>, PemError> {
    blocks(text)?.iter().filter(|block| block.label == "X509 CRL").map(Block::der).collect()
}

/// The first private key, if TLS can use it.
pub fn private_key(text: &str) -> Result<PrivateKeyDer<'static>, PemError> {
    for block in blocks(text)? {
        if block.is_encrypted() {
            return Err(PemError::Encrypted);
        }

        let key = match block.label {
            "PRIVATE KEY" => PrivateKeyDer::Pkcs8(block.der()?.into()),
            "RSA PRIVATE KEY" => PrivateKeyDer::Pkcs1(block.der()?.into()),
            "EC PRIVATE KEY" => PrivateKeyDer::Sec1(block.der()?.into()),
            _ => continue,
        };
        return match rustls::crypto::ring::sign::any_supported_type(&key) {
            Ok(_) => Ok(key),
            Err(_) => Err(PemError::UnsupportedKey),
        };
    }
    Err(PemError::NoKey)
}

/// Returns the certificates as standard PEM text. Text that is standard already, and has no private key, is unchanged.
pub fn certificate_bundle(text: &str) -> Result<String, PemError> {
    let certificates = certificates(text)?;
    let strict_result = CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>();
    let is_standard_pem = strict_result.is_ok_and(|strict_certificates| strict_certificates == certificates);
    if is_standard_pem && !text.contains("PRIVATE KEY") {
        Ok(text.to_owned())
    } else {
        Ok(certificate_text(&certificates))
    }
}

/// The certificates as standard PEM text.
pub fn certificate_text(certificates: &[CertificateDer<'_>]) -> String {
    certificates.iter().map(|certificate| encode("CERTIFICATE", certificate)).collect()
}

/// A private key as standard PEM text. The text is secret.
pub fn private_key_text(key: &PrivateKeyDer<'_>) -> String {
    let label = match key {
        PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
        PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
        _ => "PRIVATE KEY",
    };
    encode(label, key.secret_der())
}

/// A block as standard PEM text.
pub fn encode(label: &str, der: &[u8]) -> String {
    let base64 = base64::prelude::BASE64_STANDARD.encode(der);
    let mut text = format!("-----BEGIN {label}-----\n");
    for line in base64.as_bytes().chunks(LINE_LENGTH) {
        text.extend(line.iter().map(|letter| char::from(*letter)));
        text.push('\n');
    }
    text + "-----END " + label + "-----\n"
}

/// All blocks, at least one. Text around them is passed over.
pub fn blocks(text: &str) -> Result<Vec<Block<'_>>, PemError> {
    const BEGIN: &str = "-----BEGIN ";
    const END: &str = "-----END ";
    const DASHES: &str = "-----";

    let mut blocks = Vec::new();
    let mut rest = text;
    while let Some((_, after_begin)) = rest.split_once(BEGIN) {
        let (label, after_label) = after_begin.split_once(DASHES).ok_or(PemError::Damaged)?;
        let (body, after_end) = after_label.split_once(END).ok_or(PemError::Damaged)?;
        let (end_label, after_block) = after_end.split_once(DASHES).ok_or(PemError::Damaged)?;
        if end_label != label || body.contains(BEGIN) {
            return Err(PemError::Damaged);
        }
        blocks.push(Block::new(label, body));
        rest = after_block;
    }

    if blocks.is_empty() { Err(PemError::NoBlock) } else { Ok(blocks) }
}

impl<'a> Block<'a> {
    fn new(label: &'a str, body: &str) -> Self {
        let mut block = Self { label, cipher: None, base64: String::with_capacity(body.len()) };
        for line in body.replace(r"\r", "").replace(r"\n", "\n").lines() {
            // The headers of an encrypted key are read by words, because spaces may have replaced the line breaks.
            let mut words = line.split_whitespace();
            while let Some(word) = words.next() {
                match word {
                    "Proc-Type:" | "4,ENCRYPTED" => {}
                    _ if word.ends_with("DEK-Info:") => block.cipher = words.next().map(str::to_owned),
                    // Only a header can contain a colon. Its value is the rest of the line.
                    _ if word.contains(':') => break,
                    // Backslashes remain of escapes such as JSON's `\/`.
                    _ => block.base64.extend(word.chars().filter(|letter| *letter != '\\')),
                }
            }
        }
        block
    }

    /// Whether PEM's label or headers say that this is a key with a password.
    pub fn is_encrypted(&self) -> bool {
        self.label == "ENCRYPTED PRIVATE KEY" || self.cipher.is_some()
    }

    /// The content, decoded from base64.
    pub fn der(&self) -> Result<Vec<u8>, PemError> {
        match LENIENT_BASE64.decode(&self.base64) {
            Ok(der) if !der.is_empty() => Ok(der),
            _ => Err(PemError::Damaged),
        }
    }
}

#[cfg(any(test, feature = "testing"))]
pub mod testing;

#[cfg(test)]
mod tests {
    use rand::RngExt;

    use super::testing::{CERTIFICATE, KEY, reformatted};
    use super::*;

    #[test]
    fn parsers_accept_any_line_breaks() {
        let key = private_key(KEY).expect("a key");
        let certificate = certificates(CERTIFICATE).expect("a certificate");
        assert_eq!(private_key_text(&key), KEY);
        assert_eq!(certificate_text(&certificate), CERTIFICATE);
        for text in reformatted(KEY) {
            assert_eq!(private_key(&text), Ok(key.clone_key()), "{text}");
        }
        for text in reformatted(CERTIFICATE) {
            assert_eq!(certificates(&text).as_ref(), Ok(&certificate), "{text}");
            assert_eq!(certificates(&(text.clone() + &text)).map(|found| found.len()), Ok(2), "{text}");
        }
    }

    #[test]
    fn certificate_bundle_changes_only_irregular_text() {
        let commented = format!("# our CA\r\n{CERTIFICATE}");
        assert_eq!(certificate_bundle(&commented).as_ref(), Ok(&commented));
        for text in [format!("{KEY}{CERTIFICATE}"), CERTIFICATE.replace('\n', "\\n")] {
            assert_eq!(certificate_bundle(&text).as_deref(), Ok(CERTIFICATE));
        }
    }

    #[test]
    fn parse_error_names_the_mistake() {
        let label = |label: &str| KEY.replace("PRIVATE KEY", label);
        let old = KEY.replacen("-----\n", "-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-128-CBC,00\n\n", 1);
        for (text, error) in [
            ("hunter2".to_owned(), PemError::NoBlock),
            (KEY[..KEY.len() - 20].to_owned(), PemError::Damaged),
            (KEY.replace("M", "!"), PemError::Damaged),
            (CERTIFICATE.to_owned(), PemError::NoKey),
            (label("OPENSSH PRIVATE KEY"), PemError::NoKey),
            (label("ENCRYPTED PRIVATE KEY"), PemError::Encrypted),
            (old.clone(), PemError::Encrypted),
            (old.replace('\n', "\\n"), PemError::Encrypted),
            (old.replace('\n', " "), PemError::Encrypted),
            (old.replace('\n', ""), PemError::Encrypted),
            (label("RSA PRIVATE KEY"), PemError::UnsupportedKey),
        ] {
            assert_eq!(private_key(&text), Err(error), "{text}");
        }
        assert_eq!(certificates(KEY), Err(PemError::NoCertificate));
    }

    #[test]
    fn parse_error_never_quotes_the_text() {
        let mut random = lockgate_seed::rng(1);
        let secret: Vec<&str> = KEY.lines().filter(|line| !line.starts_with('-')).collect();
        for _ in 0..500 {
            let texts = reformatted(KEY);
            let mut text: Vec<char> = texts[random.random_range(0..texts.len())].chars().collect();
            for _ in 0..random.random_range(1..4) {
                let at = random.random_range(0..text.len());
                match random.random_range(0..3) {
                    0 => drop(text.remove(at)),
                    1 => text.insert(at, random.random()),
                    _ => text.truncate(at.max(1)),
                }
            }
            let text: String = text.into_iter().collect();
            for error in [private_key(&text).err(), certificates(&text).err()].into_iter().flatten() {
                let shown = format!("{error} {error:?}");
                assert!(secret.iter().all(|line| !shown.contains(&line[..8])), "{shown}");
            }
        }
    }
}
