//! The client's side of SCRAM-SHA-256 (RFC 5802), for connections without a client library.

use std::num::NonZeroU32;

use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use ring::digest::{SHA256, digest};
use ring::{hmac, pbkdf2};

pub struct Exchange {
    password: String,
    first_bare: String,
    nonce: String,
    server_signature: Vec<u8>,
}

impl Exchange {
    /// Returns the exchange and the first message.
    pub fn begin(user: &str, password: &str) -> (Self, String) {
        let nonce = BASE64_STANDARD.encode(rand::random::<[u8; 18]>());
        let first_bare = format!("n={user},r={nonce}");
        let message = format!("n,,{first_bare}");
        (Self { password: password.to_owned(), first_bare, nonce, server_signature: Vec::new() }, message)
    }

    /// Returns the response to the server's first message, with the proof.
    pub fn prove(&mut self, challenge: &str) -> Result<String> {
        let field = |name: &str| {
            challenge.split(',').find_map(|part| part.strip_prefix(name)).context("the challenge lacks a field")
        };
        let nonce = field("r=")?;
        ensure!(nonce.starts_with(&self.nonce), "the server's nonce does not extend ours");
        let salt = BASE64_STANDARD.decode(field("s=")?)?;
        let salted = salted_password(&self.password, &salt, field("i=")?.parse()?);
        let client_key = mac(&salted, b"Client Key");
        let without_proof = format!("c=biws,r={nonce}");
        let message = format!("{},{challenge},{without_proof}", self.first_bare);
        let signature = mac(digest(&SHA256, &client_key).as_ref(), message.as_bytes());
        let proof: Vec<u8> = client_key.iter().zip(&signature).map(|(key, sign)| key ^ sign).collect();
        self.server_signature = mac(&mac(&salted, b"Server Key"), message.as_bytes());
        Ok(format!("{without_proof},p={}", BASE64_STANDARD.encode(proof)))
    }

    /// Checks that the server has the password's credential.
    pub fn finish(&self, last: &str) -> Result<()> {
        ensure!(
            last == format!("v={}", BASE64_STANDARD.encode(&self.server_signature)),
            "the server's proof is wrong: {last}"
        );
        Ok(())
    }
}

/// `SaltedPassword` of RFC 5802.
pub fn salted_password(password: &str, salt: &[u8], iterations: NonZeroU32) -> [u8; 32] {
    let mut salted = [0; 32];
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, iterations, salt, password.as_bytes(), &mut salted);
    salted
}

fn mac(key: &[u8], message: &[u8]) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), message).as_ref().to_vec()
}
