//! The config section `[oauthbearer]`.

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
    /// `aud` has to contain one of these.
    pub audiences: Vec<String>,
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
