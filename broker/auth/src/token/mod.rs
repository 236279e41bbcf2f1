//! Verifies bearer tokens: JSON Web Tokens (RFC 7519) of the configured issuers.
//!
//! Tokens are never logged. Before the signature is verified, claims only select among the configured issuers, and
//! only `iss` can reach the audit log.
//!
//! A token is parsed ([`UnverifiedToken`]), its signature is verified with its issuer's keys, and its claims are checked
//! against that issuer's `TokenRules`.
//!
//! An issuer is configured either in the one section `[oauthbearer]`, or in one of the sections `[[issuers]]`. Only the latter
//! have an `IssuerPolicy`, which restricts the tokens and names that the issuer is trusted with.

mod claims;
mod discovery;
mod fetch;
mod jwk;
mod keys;
mod policy;
mod rules;
mod settings;
mod unverified;
mod verifier;

use std::borrow::Cow;
use std::fmt;

use serde_json::Value;

pub use claims::{InvalidRequiredClaims, RequiredClaims};
pub use discovery::{DiscoveryError, key_set_url};
pub use fetch::{KeySetError, is_url, issuer_client, url_problem};
pub use jwk::{KeySet, SignatureAlgorithm, VerificationKey};
pub use keys::IssuerKeys;
pub use settings::{IssuerSettings, OauthBearerSettings};
pub use unverified::UnverifiedToken;
pub use verifier::{InvalidIssuer, IssuerError, TokenVerifier};

use super::Principal;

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
    /// The reason for the audit log.
    pub reason: Cow<'static, str>,
    /// All scopes that a token needs, separated by spaces. Set only if the token lacks nothing but scopes.
    pub needed_scopes: Option<String>,
}

impl<R: Into<Cow<'static, str>>> From<R> for TokenError {
    fn from(reason: R) -> Self {
        Self { claimed: None, reason: reason.into(), needed_scopes: None }
    }
}

const MAX_AUDITED_CLAIM_CHARACTERS: usize = 200;

/// A reason with the received and the expected value of a claim.
fn mismatch(reason: &str, claim: &str, received: Option<&Value>, expected: &dyn fmt::Debug) -> Cow<'static, str> {
    let received_text = match received {
        Some(value) => value.to_string().chars().take(MAX_AUDITED_CLAIM_CHARACTERS).collect(),
        None => "missing".to_owned(),
    };
    format!("{reason}: {claim} is {received_text}, expected {expected:?}").into()
}

#[cfg(test)]
pub(crate) mod tests;
