//! The config sections `[oauthbearer]` and `[[issuers]]`.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The issuer of tokens for OAUTHBEARER, and the requirements on their claims.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct OauthBearerSettings {
    /// The issuer's JSON Web Key Set: an `https://` URL, or a file.
    pub jwks: Option<String>,
    /// PEM file with the authorities that sign the certificate of the URL's host; by default the system's.
    pub ca_file: Option<PathBuf>,
    /// Required value of `iss`.
    pub issuer: Option<String>,
    /// The audience claim has to contain one of these.
    pub audiences: Vec<String>,
    pub audience_claim: String,
    /// The scope claim has to contain all of these.
    pub scopes: Vec<String>,
    pub principal_claim: String,
    pub scope_claim: String,
    /// Allowed difference between the clocks of issuer and broker (seconds).
    pub clock_skew_seconds: u64,
    /// Interval between reads of the key set (seconds).
    pub refresh_seconds: u64,
    /// How long cached keys stay valid if the key set cannot be read (seconds).
    pub keep_seconds: u64,
    /// The console's client at the issuer, and the endpoints for its logins.
    pub console_client_id: Option<String>,
    pub console_authorization_url: Option<String>,
    pub console_token_url: Option<String>,
}

impl Default for OauthBearerSettings {
    fn default() -> Self {
        Self {
            jwks: None,
            ca_file: None,
            issuer: None,
            audiences: Vec::new(),
            audience_claim: "aud".to_owned(),
            scopes: Vec::new(),
            principal_claim: "sub".to_owned(),
            scope_claim: "scope".to_owned(),
            clock_skew_seconds: 30,
            refresh_seconds: 3600,
            keep_seconds: 86_400,
            console_client_id: None,
            console_authorization_url: None,
            console_token_url: None,
        }
    }
}

/// One of several issuers. Fields without a comment are those of [`OauthBearerSettings`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct IssuerSettings {
    pub issuer: String,
    /// By default the issuer's discovery document names the key set.
    pub jwks: Option<String>,
    pub ca_file: Option<PathBuf>,
    /// File with a token for the requests to `jwks`, or for the discovery document.
    pub bearer_token_file: Option<PathBuf>,
    pub audiences: Vec<String>,
    pub audience_claim: String,
    /// The claims that a token needs, see [`RequiredClaims`](super::RequiredClaims).
    pub required_claims: Vec<String>,
    /// The text that precedes the names of this issuer's users and groups.
    pub prefix: String,
    /// Whether other issuers may have the same prefix.
    pub shared_prefix: bool,
    pub principal_claim: String,
    /// These rules are applied to the principal's claim, before the prefix is added.
    pub principal_mapping_rules: Vec<String>,
    pub groups_claim: Option<String>,
    /// The entries of `super_users` that tokens of this issuer may have.
    pub allowed_super_users: Vec<String>,
    pub scopes: Vec<String>,
    pub scope_claim: String,
    pub clock_skew_seconds: u64,
    pub refresh_seconds: u64,
    pub keep_seconds: u64,
    pub console_client_id: Option<String>,
    pub console_authorization_url: Option<String>,
    pub console_token_url: Option<String>,
}

impl Default for IssuerSettings {
    fn default() -> Self {
        let common = OauthBearerSettings::default();
        Self {
            issuer: String::new(),
            required_claims: Vec::new(),
            prefix: String::new(),
            shared_prefix: false,
            principal_mapping_rules: Vec::new(),
            groups_claim: None,
            allowed_super_users: Vec::new(),
            jwks: common.jwks,
            ca_file: common.ca_file,
            bearer_token_file: None,
            audiences: common.audiences,
            audience_claim: common.audience_claim,
            scopes: common.scopes,
            principal_claim: common.principal_claim,
            scope_claim: common.scope_claim,
            clock_skew_seconds: common.clock_skew_seconds,
            refresh_seconds: common.refresh_seconds,
            keep_seconds: common.keep_seconds,
            console_client_id: common.console_client_id,
            console_authorization_url: common.console_authorization_url,
            console_token_url: common.console_token_url,
        }
    }
}

impl IssuerSettings {
    /// The settings that `[oauthbearer]` has too.
    pub fn common(&self) -> OauthBearerSettings {
        let own = self.clone();
        OauthBearerSettings {
            issuer: Some(own.issuer),
            jwks: own.jwks,
            ca_file: own.ca_file,
            audiences: own.audiences,
            audience_claim: own.audience_claim,
            scopes: own.scopes,
            principal_claim: own.principal_claim,
            scope_claim: own.scope_claim,
            clock_skew_seconds: own.clock_skew_seconds,
            refresh_seconds: own.refresh_seconds,
            keep_seconds: own.keep_seconds,
            console_client_id: own.console_client_id,
            console_authorization_url: own.console_authorization_url,
            console_token_url: own.console_token_url,
        }
    }
}
