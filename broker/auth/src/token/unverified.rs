//! Parses a token, and checks its signature.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use serde::Deserialize;
use serde_json::{Map, Value};

use super::{SignatureAlgorithm, VerificationKey};

/// The parts of a token before its signature is verified.
#[derive(Debug)]
pub struct UnverifiedToken<'a> {
    pub algorithm: SignatureAlgorithm,
    pub key_id: Option<String>,
    /// The text `header.claims`, which the signature covers.
    signed_text: &'a str,
    base64_claims: &'a str,
    signature: Vec<u8>,
}

#[derive(Deserialize)]
struct TokenHeader {
    alg: String,
    kid: Option<String>,
    crit: Option<Value>,
}

impl<'a> UnverifiedToken<'a> {
    /// Parses a token in the compact form (RFC 7515). Never panics.
    pub fn parse(token: &'a str) -> Result<Self, &'static str> {
        let (signed_text, signature) = token.rsplit_once('.').ok_or("the token is not a signed JWT")?;
        let (header, claims) = signed_text.split_once('.').ok_or("the token is not a signed JWT")?;
        if claims.contains('.') {
            return Err("the token is not a signed JWT");
        }

        let header = BASE64_URL_SAFE_NO_PAD.decode(header).map_err(|_| "the token's header is not base64url")?;
        let header: TokenHeader = serde_json::from_slice(&header).map_err(|_| "the token's header cannot be read")?;
        if header.crit.is_some() {
            return Err("the token has critical extensions, and none are known");
        }

        let algorithm =
            SignatureAlgorithm::parse(&header.alg).ok_or("the token's algorithm is not one that is accepted")?;
        let signature =
            BASE64_URL_SAFE_NO_PAD.decode(signature).map_err(|_| "the token's signature is not base64url")?;
        Ok(Self { algorithm, key_id: header.kid, signed_text, base64_claims: claims, signature })
    }

    /// The claims, if the signature is by one of the keys.
    pub fn verified_claims(&self, keys: &[VerificationKey]) -> Result<Map<String, Value>, &'static str> {
        if !keys.iter().any(|key| key.verifies(self.algorithm, self.signed_text.as_bytes(), &self.signature)) {
            return Err("the token's signature is not its issuer's");
        }
        self.unverified_claims()
    }

    pub(super) fn unverified_claims(&self) -> Result<Map<String, Value>, &'static str> {
        let claims =
            BASE64_URL_SAFE_NO_PAD.decode(self.base64_claims).map_err(|_| "the token's claims are not base64url")?;
        serde_json::from_slice(&claims).map_err(|_| "the token's claims cannot be read")
    }
}
