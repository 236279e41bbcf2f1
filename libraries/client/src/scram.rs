//! SCRAM, the client's side (RFC 5802, RFC 7677), without channel binding. Neither the password nor its hash is sent.
//!
//! 1. The client sends the user's name and a nonce (`ScramClient::first_message`).
//! 2. The server answers with a *challenge*: a longer nonce, the salt and the number of iterations.
//! 3. The client sends a *proof* that it knows the password (`ScramClient::prove`).
//! 4. The server sends a signature, which shows that it has the user's credential (`ServerVerifier::verify`).
//!
//! The keys and messages have the names of RFC 5802, section 3.

use std::fmt;
use std::num::NonZeroU32;
use std::str::FromStr;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use rand::RngExt;
use rand::distr::Alphanumeric;
use ring::{digest, hmac, pbkdf2};
use serde::Serialize;

use lockgate_common::Secret;

/// The start of the first message. It says that there is no channel binding and no separate authorization identity.
const GS2_HEADER: &str = "n,,";
const CLIENT_NONCE_CHARACTERS: usize = 32;
/// Fewer would let a hostile server find the password from the proof; more would keep
/// the client busy.
const ACCEPTED_ITERATIONS: std::ops::RangeInclusive<u32> = 4096..=1_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub enum ScramMechanism {
    #[serde(rename = "SCRAM-SHA-256")]
    Sha256,
    #[serde(rename = "SCRAM-SHA-512")]
    Sha512,
}

impl ScramMechanism {
    pub fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    /// Derives `SaltedPassword` with PBKDF2, which RFC 5802 calls `Hi`. This is slow by design.
    pub(crate) fn salt_password(self, password: &Secret, salt: &[u8], iterations: u32) -> Vec<u8> {
        let (algorithm, length) = match self {
            Self::Sha256 => (pbkdf2::PBKDF2_HMAC_SHA256, digest::SHA256_OUTPUT_LEN),
            Self::Sha512 => (pbkdf2::PBKDF2_HMAC_SHA512, digest::SHA512_OUTPUT_LEN),
        };

        let mut salted_password = vec![0; length];
        let iterations = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
        pbkdf2::derive(algorithm, iterations, salt, password.expose().as_bytes(), &mut salted_password);
        salted_password
    }

    /// Computes `StoredKey`, by which a broker recognizes a password.
    pub(crate) fn stored_key(self, salted_password: &[u8]) -> Vec<u8> {
        self.hash(self.client_key(salted_password).as_ref()).as_ref().to_vec()
    }

    fn client_key(self, salted_password: &[u8]) -> hmac::Tag {
        hmac::sign(&self.hmac_key(salted_password), b"Client Key")
    }

    /// Computes `ClientProof`, which is `ClientKey` XOR `ClientSignature`.
    fn client_proof(self, salted_password: &[u8], auth_message: &str) -> Vec<u8> {
        let client_key = self.client_key(salted_password);
        let client_signature = hmac::sign(&self.hmac_key(&self.stored_key(salted_password)), auth_message.as_bytes());

        let byte_pairs = client_key.as_ref().iter().zip(client_signature.as_ref());
        byte_pairs.map(|(key_byte, signature_byte)| key_byte ^ signature_byte).collect()
    }

    fn hmac_key(self, key: &[u8]) -> hmac::Key {
        let algorithm = match self {
            Self::Sha256 => hmac::HMAC_SHA256,
            Self::Sha512 => hmac::HMAC_SHA512,
        };
        hmac::Key::new(algorithm, key)
    }

    fn hash(self, message: &[u8]) -> digest::Digest {
        let algorithm = match self {
            Self::Sha256 => &digest::SHA256,
            Self::Sha512 => &digest::SHA512,
        };
        digest::digest(algorithm, message)
    }
}

impl fmt::Display for ScramMechanism {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl FromStr for ScramMechanism {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        [Self::Sha256, Self::Sha512]
            .into_iter()
            .find(|mechanism| mechanism.name().eq_ignore_ascii_case(text))
            .ok_or_else(|| format!("{text:?} is not a SCRAM mechanism; expected one of SCRAM-SHA-256, SCRAM-SHA-512"))
    }
}

pub(crate) struct ScramClient {
    mechanism: ScramMechanism,
    password: Secret,
    nonce: String,
    /// The first message without the GS2 header: the user name and the nonce.
    first_message_bare: String,
}

/// The client's final message, and the verifier for the server's answer to it.
#[derive(Debug)]
pub(crate) struct ScramProof {
    pub(crate) final_message: String,
    pub(crate) verifier: ServerVerifier,
}

/// Checks the server's signature, which only a server with the user's credential can make.
#[derive(Debug)]
pub(crate) struct ServerVerifier {
    server_key: hmac::Key,
    auth_message: String,
}

impl ScramClient {
    pub(crate) fn new(mechanism: ScramMechanism, username: &str, password: Secret) -> Self {
        let nonce = rand::rng().sample_iter(Alphanumeric).take(CLIENT_NONCE_CHARACTERS).map(char::from).collect();
        Self::with_nonce(mechanism, username, password, nonce)
    }

    fn with_nonce(mechanism: ScramMechanism, username: &str, password: Secret, nonce: String) -> Self {
        // `=` and `,` are the separators of a message, so they are escaped.
        let username = username.replace('=', "=3D").replace(',', "=2C");
        Self { mechanism, password, first_message_bare: format!("n={username},r={nonce}"), nonce }
    }

    pub(crate) fn first_message(&self) -> String {
        format!("{GS2_HEADER}{}", self.first_message_bare)
    }

    /// Answers the server's first message. This runs PBKDF2, so call it on a thread that may block.
    pub(crate) fn prove(&self, challenge: &[u8]) -> Result<ScramProof, ScramError> {
        let server_first_message = std::str::from_utf8(challenge).map_err(|_| ScramError::Encoding("first"))?;
        let Challenge { nonce, salt, iterations } = Challenge::parse(server_first_message)?;

        // The server has to extend the nonce, or an earlier login could be replayed.
        let extends_client_nonce = nonce.starts_with(&self.nonce) && nonce.len() > self.nonce.len();
        if !extends_client_nonce {
            return Err(ScramError::Nonce);
        }
        if !ACCEPTED_ITERATIONS.contains(&iterations) {
            return Err(ScramError::Iterations {
                iterations,
                min: *ACCEPTED_ITERATIONS.start(),
                max: *ACCEPTED_ITERATIONS.end(),
            });
        }

        let mechanism = self.mechanism;
        let salted_password = mechanism.salt_password(&self.password, &salt, iterations);
        let final_message_bare = format!("c={},r={nonce}", BASE64_STANDARD.encode(GS2_HEADER));
        let auth_message = format!("{},{server_first_message},{final_message_bare}", self.first_message_bare);
        let proof = mechanism.client_proof(&salted_password, &auth_message);

        Ok(ScramProof {
            final_message: format!("{final_message_bare},p={}", BASE64_STANDARD.encode(proof)),
            verifier: ServerVerifier::new(mechanism, &salted_password, auth_message),
        })
    }
}

impl ServerVerifier {
    /// `auth_message` is the text that both sides sign: the first three messages, without the GS2 header and the proof.
    pub(crate) fn new(mechanism: ScramMechanism, salted_password: &[u8], auth_message: String) -> Self {
        let server_key = hmac::sign(&mechanism.hmac_key(salted_password), b"Server Key");
        Self { server_key: mechanism.hmac_key(server_key.as_ref()), auth_message }
    }

    /// The last message of a server that knows the credential.
    #[cfg(test)]
    pub(crate) fn expected_message(&self) -> String {
        let signature = hmac::sign(&self.server_key, self.auth_message.as_bytes());
        format!("v={}", BASE64_STANDARD.encode(signature))
    }

    /// Fails when the server's last message does not prove that it knows the user's credential.
    pub(crate) fn verify(&self, message: &[u8]) -> Result<(), ScramError> {
        let text = std::str::from_utf8(message).map_err(|_| ScramError::Encoding("last"))?;
        if let Some(error) = text.strip_prefix("e=") {
            return Err(ScramError::Server(error.to_owned()));
        }

        let first_attribute = text.split(',').next().unwrap_or_default();
        let encoded_signature = first_attribute.strip_prefix("v=").ok_or(ScramError::Proof)?;
        let signature = BASE64_STANDARD.decode(encoded_signature).map_err(|_| ScramError::Proof)?;
        hmac::verify(&self.server_key, self.auth_message.as_bytes(), &signature).map_err(|_| ScramError::Proof)
    }
}

/// The server's first message.
struct Challenge<'a> {
    nonce: &'a str,
    salt: Vec<u8>,
    iterations: u32,
}

impl<'a> Challenge<'a> {
    /// Parses `r=NONCE,s=SALT,i=ITERATIONS`, or the server's refusal `e=REASON`.
    fn parse(text: &'a str) -> Result<Self, ScramError> {
        if let Some(error) = text.strip_prefix("e=") {
            return Err(ScramError::Server(error.to_owned()));
        }

        let mut attributes = text.split(',');
        let nonce = next_attribute(&mut attributes, "r=").ok_or(ScramError::Missing("nonce"))?;
        let salt = next_attribute(&mut attributes, "s=")
            .and_then(|salt| BASE64_STANDARD.decode(salt).ok())
            .ok_or(ScramError::Missing("salt"))?;
        let iterations = next_attribute(&mut attributes, "i=")
            .and_then(|iterations| iterations.parse().ok())
            .ok_or(ScramError::Missing("iterations"))?;
        Ok(Self { nonce, salt, iterations })
    }
}

/// Consumes the next attribute, and returns its value if it begins with `prefix`.
fn next_attribute<'a>(attributes: &mut impl Iterator<Item = &'a str>, prefix: &str) -> Option<&'a str> {
    attributes.next()?.strip_prefix(prefix)
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ScramError {
    #[error("{0}")]
    Server(String),
    #[error("the server's {0} message is not UTF-8")]
    Encoding(&'static str),
    #[error("the server's first message has no {0}")]
    Missing(&'static str),
    #[error("the server's nonce does not start with the client's nonce")]
    Nonce,
    #[error("the server asks for {iterations} iterations, not {min} to {max}")]
    Iterations { iterations: u32, min: u32, max: u32 },
    #[error("the server did not prove that it knows the user's credential")]
    Proof,
}
#[cfg(test)]
mod tests {
    use rand::Rng;

    use super::*;

    /// The example of RFC 7677.
    const NONCE: &str = "rOprNGfwEbeRWgbNEkqO";
    const SERVER_FIRST: &str = "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
    const SERVER_FINAL: &str = "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";

    fn client() -> ScramClient {
        ScramClient::with_nonce(ScramMechanism::Sha256, "user", "pencil".into(), NONCE.to_owned())
    }

    #[test]
    fn exchange_agrees_with_the_standards_example() {
        let client = client();
        assert_eq!(client.first_message(), "n,,n=user,r=rOprNGfwEbeRWgbNEkqO");
        let proof = client.prove(SERVER_FIRST.as_bytes()).expect("valid");
        assert_eq!(
            proof.final_message,
            "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="
        );
        assert_eq!(proof.verifier.verify(SERVER_FINAL.as_bytes()), Ok(()));
        assert_eq!(proof.verifier.verify(b"e=other-error"), Err(ScramError::Server("other-error".to_owned())));
        for forged in ["", "v=", "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G5=", "v=AAAA", "6rri"] {
            proof.verifier.verify(forged.as_bytes()).expect_err(forged);
        }
    }

    #[test]
    fn prove_hostile_challenge_fails() {
        let salt = "s=W22ZaJ0SNY7soEsUEjb6gQ==";
        for (challenge, reason) in [
            (format!("r={NONCE},{salt},i=4096"), "nonce"),
            (format!("r=other{NONCE}x,{salt},i=4096"), "nonce"),
            (format!("r={NONCE}x,{salt},i=4095"), "iterations"),
            (format!("r={NONCE}x,{salt},i=1000001"), "iterations"),
            (format!("r={NONCE}x,{salt},i=99999999999"), "iterations"),
            (format!("r={NONCE}x,s=?,i=4096"), "salt"),
            (format!("m=must,r={NONCE}x,{salt},i=4096"), "nonce"),
            ("e=unknown-user".to_owned(), "unknown-user"),
            (String::new(), "nonce"),
        ] {
            let error = client().prove(challenge.as_bytes()).expect_err(&challenge);
            assert!(error.to_string().contains(reason), "{challenge}: {error}");
        }
    }

    #[test]
    fn prove_any_message_returns() {
        let mut random = lockgate_seed::rng(3);
        for _ in 0..5_000 {
            // Too few iterations, so that nothing is computed.
            let mut message = format!("r={NONCE}x,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=7").into_bytes();
            for _ in 0..random.random_range(1..4) {
                let at = random.random_range(0..message.len());
                message[at] = random.next_u32() as u8;
            }
            message.truncate(random.random_range(0..=message.len()));
            client().prove(&message).expect_err("no iterations");
        }
    }

    #[test]
    fn first_message_escapes_the_user_name() {
        let client = ScramClient::new(ScramMechanism::Sha512, "a=b,c", "x".into());
        assert!(client.first_message().starts_with("n,,n=a=3Db=2Cc,r="));
        assert_ne!(client.nonce, ScramClient::new(ScramMechanism::Sha512, "a=b,c", "x".into()).nonce);
    }
}
