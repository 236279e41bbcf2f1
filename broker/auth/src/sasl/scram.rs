//! The server side of SCRAM-SHA-256 and SCRAM-SHA-512 (RFC 5802, RFC 7677), without channel binding.
//!
//! 1. The client's first message has its user name and a nonce.
//! 2. The server's *challenge* extends the nonce, and adds the salt and the iterations of the user's credential.
//! 3. The client's final message proves that it knows the password.
//! 4. The server checks the proof, and answers with its own signature.
//!
//! The server does not have the password. A [`ScramCredential`] has two keys that were derived from it: the *stored key* checks the
//! client's proof, and the *server key* makes the server's signature. It may also have the keys of the previous password.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use lockgate_catalog::revocation::CheckedPassword;
use lockgate_catalog::scram::SALT_OCTETS;
use lockgate_catalog::{ScramCredential, ScramMechanism, UserCredentials};
use lockgate_extensions::PasswordAge;
use rand::RngExt;
use rand::distr::Alphanumeric;
use subtle::ConstantTimeEq;

use super::{DEFAULT_ITERATIONS, SaslFailure, SaslMechanism, SaslStep};
use crate::{Principal, Proof};

const MAX_NAME_BYTES: usize = 1024;
const MAX_NONCE_BYTES: usize = 1024;
const SERVER_NONCE_CHARACTERS: usize = 24;

/// A client-first-message, without the parts that are not used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientFirstMessage<'a> {
    /// The start of the message, up to and including the second comma. The final message has to repeat it.
    pub gs2_header: &'a str,
    /// The message after the header. It is part of the signed text.
    pub bare: &'a str,
    pub user: String,
    pub nonce: &'a str,
}

/// A client-final-message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientFinalMessage<'a> {
    /// The message up to its proof. It is the end of the signed text.
    pub without_proof: &'a str,
    /// Since channel binding is not supported, this only repeats the header of the first message.
    pub channel_binding: Vec<u8>,
    pub nonce: &'a str,
    pub proof: Vec<u8>,
}

/// Reads a client-first-message. Never panics.
pub fn parse_client_first(message: &[u8]) -> Result<ClientFirstMessage<'_>, &'static str> {
    let text = std::str::from_utf8(message).map_err(|_| "it is not UTF-8")?;
    let (flag, rest) = text.split_once(',').ok_or("there is no comma after the channel binding flag")?;
    check_binding_flag(flag)?;
    let (authzid, bare) = rest.split_once(',').ok_or("there is no comma after the authorization id")?;
    let gs2_header = &text[..text.len() - bare.len()];

    let mut attributes = bare.split(',');
    let name = attributes.next().and_then(|part| part.strip_prefix("n=")).ok_or("the user name is missing")?;
    let user = unescape(name)?;
    let nonce = attributes.next().and_then(|part| part.strip_prefix("r=")).ok_or("the nonce is missing")?;
    check_nonce(nonce)?;
    if attributes.any(|extension| extension.starts_with("tokenauth=")) {
        return Err("delegation tokens are not supported");
    }

    if !authzid.is_empty() {
        let authorized_name = authzid.strip_prefix("a=").ok_or("the authorization id has no a= before it")?;
        if unescape(authorized_name)? != user {
            return Err("the authorization id is not the user");
        }
    }
    Ok(ClientFirstMessage { gs2_header, bare, user, nonce })
}

/// Checks the flag that begins the header of a first message. `n` and `y` both mean that the client uses no channel binding.
pub(super) fn check_binding_flag(flag: &str) -> Result<(), &'static str> {
    match flag {
        "n" | "y" => Ok(()),
        flag if flag.starts_with("p=") => Err("channel binding is not supported"),
        _ => Err("the channel binding flag is not n, y or p"),
    }
}

/// Reads a client-final-message. Never panics.
pub fn parse_client_final(message: &[u8]) -> Result<ClientFinalMessage<'_>, &'static str> {
    let text = std::str::from_utf8(message).map_err(|_| "it is not UTF-8")?;
    let (without_proof, proof) = text.rsplit_once(",p=").ok_or("the proof is missing")?;
    let proof = BASE64_STANDARD.decode(proof).map_err(|_| "the proof is not base64")?;

    let mut attributes = without_proof.split(',');
    let binding = attributes.next().and_then(|part| part.strip_prefix("c=")).ok_or("the channel binding is missing")?;
    let channel_binding = BASE64_STANDARD.decode(binding).map_err(|_| "the channel binding is not base64")?;
    let nonce = attributes.next().and_then(|part| part.strip_prefix("r=")).ok_or("the nonce is missing")?;
    Ok(ClientFinalMessage { without_proof, channel_binding, nonce, proof })
}

fn check_nonce(nonce: &str) -> Result<(), &'static str> {
    if nonce.is_empty() || nonce.len() > MAX_NONCE_BYTES {
        return Err("the nonce is empty or too long");
    }
    if !nonce.bytes().all(|octet| octet.is_ascii_graphic()) {
        return Err("the nonce has characters that are not printable");
    }
    Ok(())
}

/// Decodes a saslname: `=2C` is a comma, `=3D` an equals sign. Other equals signs are errors.
pub(super) fn unescape(name: &str) -> Result<String, &'static str> {
    if name.is_empty() || name.len() > MAX_NAME_BYTES {
        return Err("the user name is empty or too long");
    }

    let mut parts = name.split('=');
    let mut unescaped = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (character, rest) = match part.split_at_checked(2) {
            Some(("2C", rest)) => (',', rest),
            Some(("3D", rest)) => ('=', rest),
            _ => return Err("the user name has an equals sign that is not =2C or =3D"),
        };
        unescaped.push(character);
        unescaped.push_str(rest);
    }
    Ok(unescaped)
}

impl From<ScramMechanism> for SaslMechanism {
    fn from(mechanism: ScramMechanism) -> Self {
        match mechanism {
            ScramMechanism::Sha256 => SaslMechanism::ScramSha256,
            ScramMechanism::Sha512 => SaslMechanism::ScramSha512,
        }
    }
}

/// The credential of an unknown user: the same for every attempt with this name, and no password matches it.
pub(super) fn fake_credential(mechanism: ScramMechanism, user: &str, fake_salt_key: &[u8; 32]) -> ScramCredential {
    let mut salt = mechanism.hmac(fake_salt_key, user.as_bytes());
    salt.truncate(SALT_OCTETS);
    let server_key = vec![0; mechanism.octets()];
    // No hash is empty, so no password matches the empty stored key.
    let stored_key = Vec::new();
    ScramCredential {
        iterations: DEFAULT_ITERATIONS,
        salt,
        stored_key,
        server_key,
        password_id: Vec::new(),
        previous: None,
    }
}

/// The state that the server keeps from its challenge, to check the client's final message.
struct ScramChallenge {
    user: String,
    /// The user's credentials at the time of the challenge. They are empty for an unknown user.
    credentials: Arc<UserCredentials>,
    credential: ScramCredential,
    gs2_header: String,
    nonce: String,
    /// The start of the text that both sides sign (the RFC's AuthMessage): the client's first message without its header,
    /// and the challenge, each followed by a comma.
    auth_message: String,
}

impl ScramChallenge {
    /// Checks that a final message belongs to this challenge.
    fn check_repeated_fields(&self, client_final: &ClientFinalMessage<'_>) -> Result<(), ScramError> {
        if client_final.channel_binding != self.gs2_header.as_bytes() {
            return Err(ScramError::Malformed("the channel binding is not the one of the first message"));
        }
        // As in Kafka, the nonce may have extra text before it: librdkafka before 2.6.1 sends its own nonce twice. The
        // compared suffix includes the server's whole nonce, which prevents replays.
        if !client_final.nonce.ends_with(self.nonce.as_str()) {
            return Err(ScramError::Malformed("the nonce is not the one of this exchange"));
        }
        Ok(())
    }

    /// Checks the client's proof. Returns which password it proves, and the server's signature.
    fn check_proof(
        &self,
        mechanism: ScramMechanism,
        client_final: &ClientFinalMessage<'_>,
    ) -> Result<(PasswordAge, Vec<u8>), ScramError> {
        let hash_length = mechanism.octets();
        if client_final.proof.len() != hash_length {
            return Err(ScramError::Malformed("the proof has the wrong length"));
        }

        // The proof is the client's key XOR the client's signature, so another XOR with that signature recovers the key.
        // The password is right if the hash of that key is the stored key.
        let auth_message = format!("{}{}", self.auth_message, client_final.without_proof);
        let mut proven = None;
        for age in PasswordAge::ALL {
            // Without a previous password the work is the same, with keys that nothing matches.
            let keys = self.credential.keys(age).unwrap_or_default();
            let client_signature = mechanism.hmac(&keys.stored_key, auth_message.as_bytes());
            let client_key = xor(&client_final.proof, &client_signature);
            let server_signature = mechanism.hmac(&keys.server_key, auth_message.as_bytes());
            if bool::from(mechanism.hash(&client_key).ct_eq(&keys.stored_key)) {
                proven = Some((age, server_signature));
            }
        }
        proven.ok_or_else(|| self.credentials_error("unknown user or wrong password"))
    }

    fn credentials_error(&self, reason: &'static str) -> ScramError {
        ScramError::Credentials { user: self.user.clone(), reason }
    }
}

/// One authentication, with two messages from the client.
pub(super) struct ScramExchange {
    mechanism: ScramMechanism,
    server_nonce: String,
    /// `None` until the client's first message has been answered.
    challenge: Option<ScramChallenge>,
}

impl ScramExchange {
    pub(super) fn new(mechanism: ScramMechanism) -> Self {
        let nonce = rand::rng().sample_iter(Alphanumeric).take(SERVER_NONCE_CHARACTERS).map(char::from).collect();
        Self { mechanism, server_nonce: nonce, challenge: None }
    }

    /// Processes a message. Returns the exchange if the client has to send another one.
    pub(super) fn advance(
        self,
        users: &BTreeMap<String, Arc<UserCredentials>>,
        fake_salt_key: &[u8; 32],
        message: &[u8],
    ) -> (SaslStep, Option<Self>) {
        if let Some(sent_challenge) = &self.challenge {
            let last_step =
                self.verify_final(sent_challenge, users, message).unwrap_or_else(|error| self.failed_step(error));
            return (last_step, None);
        }

        match self.challenge(users, fake_salt_key, message) {
            Ok((next_exchange, reply)) => (SaslStep::Continue(reply), Some(next_exchange)),
            Err(error) => (self.failed_step(error), None),
        }
    }

    fn failed_step(&self, error: ScramError) -> SaslStep {
        let mechanism = self.mechanism.into();
        SaslStep::Failed(match error {
            ScramError::Malformed(reason) => SaslFailure::malformed(mechanism, reason),
            ScramError::Credentials { user, reason } => SaslFailure::refused(mechanism, &user, reason),
        })
    }

    /// Answers the client's first message. Returns the exchange that waits for the final message, and the reply.
    fn challenge(
        &self,
        users: &BTreeMap<String, Arc<UserCredentials>>,
        fake_salt_key: &[u8; 32],
        message: &[u8],
    ) -> Result<(Self, Bytes), ScramError> {
        let client_first = parse_client_first(message).map_err(ScramError::Malformed)?;
        // The fake credential is computed for real users too, so that the response time is the same.
        let fake = fake_credential(self.mechanism, &client_first.user, fake_salt_key);
        let credentials = users.get(&client_first.user).cloned().unwrap_or_default();
        let credential = credentials.get(&self.mechanism).cloned().unwrap_or(fake);

        let nonce = format!("{}{}", client_first.nonce, self.server_nonce);
        let reply = format!("r={nonce},s={},i={}", BASE64_STANDARD.encode(&credential.salt), credential.iterations);
        let challenge = ScramChallenge {
            auth_message: format!("{},{reply},", client_first.bare),
            gs2_header: client_first.gs2_header.to_owned(),
            user: client_first.user,
            credentials,
            credential,
            nonce,
        };
        let next =
            Self { mechanism: self.mechanism, server_nonce: self.server_nonce.clone(), challenge: Some(challenge) };
        Ok((next, reply.into()))
    }

    /// Checks the client's final message. Returns the last step, which has the server's signature.
    fn verify_final(
        &self,
        challenge: &ScramChallenge,
        users: &BTreeMap<String, Arc<UserCredentials>>,
        message: &[u8],
    ) -> Result<SaslStep, ScramError> {
        let client_final = parse_client_final(message).map_err(ScramError::Malformed)?;
        challenge.check_repeated_fields(&client_final)?;
        let (age, server_signature) = challenge.check_proof(self.mechanism, &client_final)?;

        // The password may have been revoked since the first message. One that has only become the previous one is accepted.
        let password = CheckedPassword { credentials: challenge.credentials.clone(), mechanism: self.mechanism, age };
        if password.age_in(users.get(&challenge.user)).is_none() {
            return Err(challenge.credentials_error("the credential changed during the exchange"));
        }

        // This `Proof` is not SCRAM's. The principal keeps it, so that the session can end with the password.
        let principal = Principal::user(&challenge.user).with_proof(Proof::Password(password));
        let bytes = format!("v={}", BASE64_STANDARD.encode(server_signature)).into();
        Ok(SaslStep::Done { principal, bytes, ends_ms: None })
    }
}

fn xor(left: &[u8], right: &[u8]) -> Vec<u8> {
    left.iter().zip(right).map(|(left_byte, right_byte)| left_byte ^ right_byte).collect()
}

enum ScramError {
    Malformed(&'static str),
    Credentials { user: String, reason: &'static str },
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The exchange of RFC 7677, section 3.
    #[test]
    fn exchange_follows_example_of_rfc_7677() {
        let mechanism = ScramMechanism::Sha256;
        let salt = BASE64_STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==").expect("base64");
        let salted = mechanism.salted_password(b"pencil", &salt, 4096);
        let credential = ScramCredential::from_salted(mechanism, &salted, salt, 4096);
        let user = Arc::new(UserCredentials::from([(mechanism, credential)]));
        let users = BTreeMap::from([("user".to_owned(), user)]);
        let exchange =
            ScramExchange { mechanism, server_nonce: "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0".to_owned(), challenge: None };

        let (step, exchange) = exchange.advance(&users, &[0; 32], b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO");
        let SaslStep::Continue(challenge) = step else { panic!("expected a challenge, got {step:?}") };
        let expected = "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
        assert_eq!(challenge, expected);

        let answer = b"c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
            p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
        let (step, rest) = exchange.expect("one message is missing").advance(&users, &[0; 32], answer);
        let SaslStep::Done { principal, bytes, .. } = step else { panic!("expected success, got {step:?}") };
        assert_eq!(bytes, "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
        assert_eq!(principal, Principal::user("user"));
        assert!(rest.is_none());
    }

    /// PBKDF2-HMAC-SHA-512, as RFC 5802 uses it, against a published vector ("password", "salt", 4096).
    #[test]
    fn salted_password_matches_published_sha_512_vector() {
        let salted = ScramMechanism::Sha512.salted_password(b"password", b"salt", 4096);
        let hex: String = salted.iter().take(16).map(|octet| format!("{octet:02x}")).collect();
        assert_eq!(hex, "d197b1b33db0143e018b12f3d1d1479e");
    }

    #[test]
    fn parse_client_first_refuses_malformed_messages() {
        let parsed = parse_client_first(b"y,a=a=2Cb,n=a=2Cb,r=xyz,ext=1").expect("valid");
        assert_eq!((parsed.user.as_str(), parsed.nonce, parsed.gs2_header), ("a,b", "xyz", "y,a=a=2Cb,"));
        assert_eq!(parsed.bare, "n=a=2Cb,r=xyz,ext=1");
        let bad: [&[u8]; 14] = [
            b"",
            b"n",
            b"n,",
            b"n,,",
            b"x,,n=u,r=z",
            b"p=tls-unique,,n=u,r=z",
            b"n,,m=ext,n=u,r=z",
            b"n,,n=,r=z",
            b"n,,n=u,r=",
            b"n,,n=u=,r=z",
            b"n,,n=u=2D,r=z",
            b"n,a=v,n=u,r=z",
            b"n,u,n=u,r=z",
            b"n,,n=u,r=z,tokenauth=true",
        ];
        for message in bad {
            assert!(parse_client_first(message).is_err(), "{}", String::from_utf8_lossy(message));
        }
        assert!(parse_client_first(format!("n,,n={},r=z", "u".repeat(MAX_NAME_BYTES + 1)).as_bytes()).is_err());
        assert!(parse_client_first(format!("n,,n=u,r={}", "z".repeat(MAX_NONCE_BYTES + 1)).as_bytes()).is_err());
    }

    #[test]
    fn parse_client_final_refuses_malformed_messages() {
        let parsed = parse_client_final(b"c=biws,r=xyz,ext=1,p=AAE=").expect("valid");
        assert_eq!((parsed.without_proof, parsed.nonce), ("c=biws,r=xyz,ext=1", "xyz"));
        assert_eq!((parsed.channel_binding, parsed.proof), (b"n,,".to_vec(), vec![0, 1]));
        let bad: [&[u8]; 6] =
            [b"", b"c=biws,r=x", b"r=x,p=AAE=", b"c=biws,p=AAE=", b"c=?,r=x,p=AAE=", b"c=biws,r=x,p=?"];
        for message in bad {
            assert!(parse_client_final(message).is_err(), "{}", String::from_utf8_lossy(message));
        }
    }
}
