//! Commands that rotate the certificate authority and the first users' passwords.

use serde::{Deserialize, Serialize};

/// What is to be replaced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Rotation {
    /// One step of replacing the certificate authority.
    Authority(AuthorityStep),
    /// Nothing yet: asks for a certificate signing request for the next authority. The answer is PEM text.
    AuthorityRequest,
    /// The certificate authority: its first step, with the certificate that another PKI has made for the request. PEM text,
    /// with the issuers behind it.
    AuthorityCertificate(String),
    /// The password of a user whose credential is stored under the cluster URL.
    Password(String),
}

/// Steps of replacing the certificate authority, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AuthorityStep {
    /// Make the next one, and trust both.
    Begin,
    /// Have the next one sign the brokers' certificates.
    Switch,
    /// Trust the former one no more.
    Finish,
}

/// How far the certificate authority is replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AuthorityStage {
    /// There is only one authority.
    Settled,
    /// The next one is there and trusted, and the former still signs.
    Begun,
    /// The new one signs, and the former is still trusted.
    Switched,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthorityProgress {
    pub stage: AuthorityStage,
    /// If not 0, the step is still to be done, and can be done after this time (seconds). Until then a broker may not have
    /// heard of the previous step.
    pub wait_seconds: u64,
}
