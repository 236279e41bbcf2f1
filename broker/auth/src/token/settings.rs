//! The config sections `[oauthbearer]` and `[[issuers]]`.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The issuer of tokens for OAUTHBEARER, and the requirements on their claims.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct OauthBearerSettings {
    /// The issuer's JSON Web Key Set: an `https://` URL (`http://` on loopback only), or a file.
    pub jwks: Option<String>,
    /// PEM file with the authorities that sign the certificate of the URL's host; by default the system's authorities.
    pub ca_file: Option<PathBuf>,
    /// Required value of a token's `iss`.
    pub issuer: Option<String>,
    /// A token's `aud` has to contain one of these.
    pub audiences: Vec<String>,
    /// The claim that is compared with `audiences`: `client_id` for Amazon Cognito's access tokens.
    pub audience_claim: String,
    /// A token's scope claim has to contain all of these.
    pub scopes: Vec<String>,
    /// The claim whose value becomes the principal `User:<value>`.
    pub principal_claim: String,
    /// Which of `User:admin` and `User:terraform` a token may log in as. By default these names need their passwords.
    pub allowed_super_users: Vec<String>,
    /// Claim with the scopes, as a list or a string separated by spaces.
    pub scope_claim: String,
    /// Allowed difference between the clocks of the issuer and the broker (seconds).
    pub clock_skew_seconds: u64,
    /// Interval at which the key set is read again (seconds). A file is checked every few seconds.
    pub refresh_seconds: u64,
    /// Time for which known keys stay valid if the key set cannot be read (seconds). After that, no token is accepted.
    pub keep_seconds: u64,
    /// Id of a public client at the issuer, for [single sign-on](console.md#logins) to the console.
    pub console_client_id: Option<String>,
    /// The issuer's authorization endpoint. Parameters in it, such as `scope`, are kept.
    pub console_authorization_url: Option<String>,
    /// The issuer's token endpoint.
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
            allowed_super_users: Vec::new(),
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

/// One of several issuers, from a section `[[issuers]]`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct IssuerSettings {
    /// Required. The exact `iss` of the tokens that this section verifies.
    pub issuer: String,
    /// The key set, as a URL or a file. By default the `jwks_uri` in `<issuer>/.well-known/openid-configuration`.
    pub jwks: Option<String>,
    /// PEM file with the authorities of the issuer's endpoints; by default the system's.
    pub ca_file: Option<PathBuf>,
    /// File with a token for the requests to `jwks`, or else for the discovery document, as Kubernetes' issuer needs.
    /// It is never sent to a discovered URL.
    pub bearer_token_file: Option<PathBuf>,
    /// Required. A token's `aud` has to contain one. Sections with the same issuer need different ones.
    pub audiences: Vec<String>,
    /// As in `[oauthbearer]`.
    pub audience_claim: String,
    /// Required. [Claims that a token needs](identities.md#required-claims), each as `name=value`, or `["any"]`.
    pub required_claims: Vec<String>,
    /// Text before the names of this issuer's users and groups, such as `aws:`. Required with `groups_claim`, and
    /// without `principal_mapping_rules`.
    pub prefix: String,
    /// Whether other sections may have the same prefix, and so the same users and groups.
    pub shared_prefix: bool,
    /// The claim whose value becomes the principal `User:<prefix><value>`.
    pub principal_claim: String,
    /// Rules as for listeners, which change that value before the prefix is added.
    pub principal_mapping_rules: Vec<String>,
    /// The claim whose values become [groups](identities.md#groups) `Group:<prefix><value>`.
    pub groups_claim: Option<String>,
    /// The entries of `super_users` that tokens of this issuer may have; others are refused.
    pub allowed_super_users: Vec<String>,
    /// As in `[oauthbearer]`.
    pub scopes: Vec<String>,
    /// As in `[oauthbearer]`.
    pub scope_claim: String,
    /// As in `[oauthbearer]`.
    pub clock_skew_seconds: u64,
    /// As in `[oauthbearer]`.
    pub refresh_seconds: u64,
    /// As in `[oauthbearer]`.
    pub keep_seconds: u64,
    /// As in `[oauthbearer]`. Only one section may have it.
    pub console_client_id: Option<String>,
    /// As in `[oauthbearer]`.
    pub console_authorization_url: Option<String>,
    /// As in `[oauthbearer]`.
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
            allowed_super_users: common.allowed_super_users,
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
            allowed_super_users: own.allowed_super_users,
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
