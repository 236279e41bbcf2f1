//! Verifies bearer tokens: JSON Web Tokens (RFC 7519) of one issuer.
//!
//! Tokens are never logged. Claims are not used before the signature is verified, not even for the audit log.

mod fetch;
mod jwk;
mod keys;
mod settings;

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use serde::Deserialize;
use serde_json::{Map, Value};

pub use fetch::{KeySetError, is_url, issuer_client, url_problem};
pub use jwk::{KeySet, SignatureAlgorithm, VerificationKey};
pub use keys::IssuerKeys;

use lockgate_common::clock::Clock;

use super::Principal;
pub use settings::OauthBearerSettings;

/// Requirements on a token's claims.
#[derive(Clone, Debug)]
pub struct TokenRules {
    pub issuer: String,
    /// The token needs one of these audiences.
    pub audiences: Vec<String>,
    /// The token needs all of these scopes.
    pub scopes: Vec<String>,
    pub principal_claim: String,
    pub scope_claim: String,
    /// Allowed difference between the clocks of issuer and broker (milliseconds).
    pub skew_ms: i64,
}

/// The principal of a valid token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenIdentity {
    pub principal: Principal,
    /// Expiry of the token, milliseconds since 1970. If the token is valid only because of the allowed skew, the end of
    /// the skew.
    pub ends_ms: i64,
}

/// Why a token was refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenError {
    /// The principal's name, if the signature was valid.
    pub claimed: Option<String>,
    /// For the audit log.
    pub reason: &'static str,
    /// Only scopes are missing.
    pub lacks_scope: bool,
}

impl From<&'static str> for TokenError {
    fn from(reason: &'static str) -> Self {
        Self { claimed: None, reason, lacks_scope: false }
    }
}

/// The parts of a token before its signature is verified.
#[derive(Debug)]
pub struct UnverifiedToken<'a> {
    pub algorithm: SignatureAlgorithm,
    pub key_id: Option<String>,
    signed_text: &'a str,
    claims: &'a str,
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
        Ok(Self { algorithm, key_id: header.kid, signed_text, claims, signature })
    }

    /// The claims, if the signature is by one of the keys.
    pub fn verified_claims(&self, keys: &[VerificationKey]) -> Result<Map<String, Value>, &'static str> {
        if !keys.iter().any(|key| key.verifies(self.algorithm, self.signed_text.as_bytes(), &self.signature)) {
            return Err("the token's signature is not its issuer's");
        }
        let claims = BASE64_URL_SAFE_NO_PAD.decode(self.claims).map_err(|_| "the token's claims are not base64url")?;
        serde_json::from_slice(&claims).map_err(|_| "the token's claims cannot be read")
    }
}

impl TokenRules {
    pub fn from_settings(settings: &OauthBearerSettings) -> Self {
        Self {
            issuer: settings.issuer.clone().unwrap_or_default(),
            audiences: settings.audiences.clone(),
            scopes: settings.scopes.clone(),
            principal_claim: settings.principal_claim.clone(),
            scope_claim: settings.scope_claim.clone(),
            skew_ms: settings.clock_skew_seconds.saturating_mul(1000).min(i64::MAX as u64) as i64,
        }
    }

    /// Checks the claims of a token with a valid signature.
    pub fn check(&self, claims: &Map<String, Value>, now_ms: i64) -> Result<TokenIdentity, TokenError> {
        let name = claims.get(&self.principal_claim).and_then(Value::as_str);
        let refused =
            |reason: &'static str| TokenError { claimed: name.map(str::to_owned), reason, lacks_scope: false };
        let ends_ms = self.check_times(claims, now_ms).map_err(refused)?;
        if claims.get("iss").and_then(Value::as_str) != Some(self.issuer.as_str()) {
            return Err(refused("the token is from another issuer"));
        }
        if !strings(claims.get("aud")).any(|audience| self.audiences.iter().any(|wanted| wanted == audience)) {
            return Err(refused("the token is for another audience"));
        }
        let name = name.ok_or_else(|| refused("the token does not have the claim that names the principal"))?;
        let principal = Principal::from_external(name).map_err(refused)?;
        let granted = |scope: &String| {
            strings(claims.get(&self.scope_claim)).any(|text| text.split(' ').any(|granted| granted == scope))
        };
        if !self.scopes.iter().all(granted) {
            return Err(TokenError {
                lacks_scope: true,
                ..refused("the token does not have the scopes that are needed")
            });
        }
        Ok(TokenIdentity { principal, ends_ms })
    }

    /// The expiry of a token that is valid now.
    fn check_times(&self, claims: &Map<String, Value>, now_ms: i64) -> Result<i64, &'static str> {
        let latest_ms = now_ms.saturating_add(self.skew_ms);
        let ends_ms = date_ms(claims, "exp")?.ok_or("the token has no expiry")?;
        if now_ms >= ends_ms.saturating_add(self.skew_ms) {
            return Err("the token has expired");
        }
        if date_ms(claims, "nbf")?.is_some_and(|begins_ms| begins_ms > latest_ms) {
            return Err("the token is not valid yet");
        }
        if date_ms(claims, "iat")?.is_some_and(|issued_ms| issued_ms > latest_ms) {
            return Err("the token was issued in the future");
        }
        Ok(if ends_ms > now_ms { ends_ms } else { ends_ms.saturating_add(self.skew_ms) })
    }
}

/// A claim with a NumericDate, which may have a fraction, in milliseconds since 1970.
fn date_ms(claims: &Map<String, Value>, name: &str) -> Result<Option<i64>, &'static str> {
    match claims.get(name) {
        None => Ok(None),
        // The conversion saturates.
        Some(value) => value
            .as_f64()
            .map(|seconds| Some((seconds * 1000.0) as i64))
            .ok_or("the token has a time that is no number"),
    }
}

/// The strings of a claim that is a string or a list.
fn strings(value: Option<&Value>) -> impl Iterator<Item = &str> {
    let one = value.and_then(Value::as_str);
    let list = value.and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
    one.into_iter().chain(list)
}

/// Verifies tokens. One per broker.
pub struct TokenVerifier {
    pub rules: TokenRules,
    pub keys: Arc<IssuerKeys>,
    clock: Arc<dyn Clock>,
}

impl TokenVerifier {
    /// Fails if a file with keys cannot be read. An endpoint may become available later.
    pub async fn open(settings: &OauthBearerSettings, clock: Arc<dyn Clock>) -> Result<Arc<Self>, KeySetError> {
        let place = settings.jwks.clone().unwrap_or_default();
        let source = fetch::KeySetSource::open(&place, settings.ca_file.as_deref())?;
        let (refresh, keep) =
            (Duration::from_secs(settings.refresh_seconds), Duration::from_secs(settings.keep_seconds));
        let keys = Arc::new(IssuerKeys::open(source, refresh, keep, clock.clone()).await?);
        Ok(Arc::new(Self { rules: TokenRules::from_settings(settings), keys, clock }))
    }

    pub async fn verify(&self, token: &str) -> Result<TokenIdentity, TokenError> {
        let token = UnverifiedToken::parse(token)?;
        let keys = self.keys.candidates(token.key_id.as_deref(), token.algorithm).await;
        if keys.is_empty() {
            return Err("no known key of the issuer fits the token".into());
        }
        self.rules.check(&token.verified_claims(&keys)?, self.clock.now_ms())
    }
}

#[cfg(test)]
pub(crate) mod tests;
