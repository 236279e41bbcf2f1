//! Commands that rotate the certificate authority and the first users' passwords.

use serde::{Deserialize, Serialize};

/// A command that replaces the certificate authority or a password.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Rotation {
    /// One step of replacing the certificate authority.
    Authority(AuthorityStep),
    /// Asks for a certificate signing request for the next authority, and replaces nothing yet. The answer is PEM text.
    AuthorityRequest,
    /// Begins to replace the authority, with the certificate that another PKI has issued for that request.
    /// The string is PEM text: the certificate, followed by its issuers.
    AuthorityCertificate(String),
    /// Replaces the password of the user with this name, whose credential is stored under the cluster URL.
    Password(String),
}

/// Steps of replacing the certificate authority, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AuthorityStep {
    /// Creates the next authority, and trusts both. Refused if another PKI has signed the current one.
    Begin,
    /// Like `Begin`, but also gives up the signature of another PKI.
    BeginSelfSigned,
    /// Lets the next authority sign the brokers' certificates.
    Switch,
    /// Stops trusting the former authority.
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
    /// 0 if the step is done. Otherwise the step has to be requested again after this many seconds, by when all brokers
    /// have seen the previous step.
    pub wait_seconds: u64,
}
