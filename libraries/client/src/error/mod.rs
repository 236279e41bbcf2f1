//! The client's errors. Each message names the operation, the cause and, if possible, a remedy. The command line and the
//! Terraform provider print the messages unchanged, so none may contain a secret.

mod broker;
mod connection;
#[cfg(test)]
mod tests;

use std::io;
use std::path::Path;
use std::time::Duration;

use lockgate_bucket::UrlError;
use lockgate_common::duration;
use lockgate_ssh::SshError;

pub use self::broker::BrokerError;
use self::broker::is_retriable;
pub(crate) use self::broker::{NAMESPACE_LIMIT_HINT, check_code, error_code};
pub(crate) use self::connection::{ErrorContext, VERSION_1_CERTIFICATE, tls_error};
pub use self::connection::{LoginRefusal, UnreachableCause, UnreachableServer};
use self::connection::{client_name, list_servers, login_advice, unreachable_advice};
use crate::ErrorCode;
pub use lockgate_common::display::code_name;

pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The start of the command with which a Lockgate broker ends the refusal for a missing right.
const ACL_COMMAND_START: &str = "lockgate acl create --principal";

/// Why a call has failed. In all variants, `what` names the object or the operation, and `place` is a path or URL.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The settings are contradictory or incomplete.
    #[error("{0}")]
    Settings(String),
    #[error("The URL {:?} cannot be used: {}.", .0.url, .0.reason)]
    ClusterUrl(#[from] UrlError),
    /// A file, or an object under the cluster URL, does not exist.
    #[error("There is no {what} at {place}: {hint}.")]
    Missing { what: &'static str, place: String, hint: &'static str },
    /// Access to a file or an object is denied. `who` advises the user on who may read it.
    #[error("The {what} at {place} may not be read ({reason}): {who}.{}", new_permission_hint(place, reason))]
    Denied { what: &'static str, place: String, reason: String, who: &'static str },
    #[error("The {what} at {place} cannot be used: {reason}.")]
    Unusable { what: &'static str, place: String, reason: String },
    /// The object store is out of reach, or fails.
    #[error("The {what} at {place} cannot be read: {reason}.")]
    Store { what: &'static str, place: String, reason: String },
    /// No server accepted a connection.
    #[error("No server could be reached; tried {}. {}", list_servers(tried), unreachable_advice(tried))]
    Unreachable { tried: Vec<UnreachableServer> },
    /// The SSH host between us and the brokers cannot be reached or used.
    #[error("The brokers cannot be reached through SSH: {}", sentence(&.0.to_string()))]
    Ssh(#[from] SshError),
    #[error("The TLS handshake with {server} failed: {reason}. {hint}")]
    Tls { server: String, reason: String, hint: &'static str },
    /// There is no token, key or ticket to log in with.
    #[error("The {what} for the login cannot be obtained from {origin}: {reason}.")]
    Credential { what: &'static str, origin: String, reason: String },
    /// `user` is empty if the settings name no user, as with a token that carries the name itself.
    #[error(
        "{server} refused to authenticate {} with {mechanism}: {reason}. {}",
        client_name(user),
        login_advice(mechanism, reason)
    )]
    Authentication { server: String, user: String, mechanism: &'static str, reason: LoginRefusal },
    /// The broker did not answer in time; a change may or may not have been made.
    #[error("{server} did not answer {what} within {}.", duration::format(*after))]
    Timeout { what: String, server: String, after: Duration },
    /// The connection broke while a request was under way.
    #[error("The connection to {server} broke during {what}: {reason}.")]
    Connection { what: String, server: String, reason: String },
    #[error("{server} does not support the request {what} in any version that this client supports.")]
    Unsupported { what: String, server: String },
    /// The broker's response is malformed.
    #[error("The response of {server} to {what} is malformed: {reason}.")]
    Answer { what: String, server: String, reason: String },
    /// Producing or consuming cannot go on.
    #[error("Stopped while {what}: {reason}.")]
    Failed { what: String, reason: String },
    #[error("{0}")]
    Broker(#[from] BrokerError),

    #[error("{}", registry_text(.0))]
    Registry(#[from] crate::registry::RegistryError),
}

impl Error {
    /// The only server that was tried is unreachable.
    pub fn unreachable(server: &str, reason: impl Into<String>) -> Self {
        let cause = UnreachableCause::Other(reason.into());
        Self::Unreachable { tried: vec![UnreachableServer { server: server.to_owned(), cause }] }
    }

    /// A file that a user has named cannot be read.
    pub(crate) fn of_file(what: &'static str, path: &Path, error: &io::Error) -> Self {
        let place = path.display().to_string();
        let reason = error.to_string();
        match error.kind() {
            io::ErrorKind::NotFound => Self::Missing { what, place, hint: "check the path" },
            io::ErrorKind::PermissionDenied => {
                Self::Denied { what, place, reason, who: "change its owner or mode, or become another user" }
            }
            _ => Self::Unusable { what, place, reason },
        }
    }

    /// The message with the command that it ends with on an indented line, which Terraform does not wrap.
    pub fn to_paragraphs(&self) -> String {
        self.to_string().replace(&format!(": {ACL_COMMAND_START}"), &format!(":\n\n  {ACL_COMMAND_START}"))
    }

    /// The broker's error code, when a broker answered.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Broker(error) => Some(error.code),
            _ => None,
        }
    }

    /// Whether the broker refused the request because no ACL allows it.
    pub fn is_denied(&self) -> bool {
        matches!(
            self.code(),
            Some(
                ErrorCode::TopicAuthorizationFailed
                    | ErrorCode::GroupAuthorizationFailed
                    | ErrorCode::ClusterAuthorizationFailed
                    | ErrorCode::TransactionalIdAuthorizationFailed
            )
        )
    }

    /// Whether the broker said explicitly that the named object does not exist.
    pub fn is_not_found(&self) -> bool {
        matches!(
            self.code(),
            Some(
                ErrorCode::UnknownTopicOrPartition
                    | ErrorCode::ResourceNotFound
                    | ErrorCode::GroupIdNotFound
                    | ErrorCode::TransactionalIdNotFound
            )
        )
    }

    /// If a bucket denies access for lack of a permission: how long its cloud may need to apply a new one.
    pub fn permission_delay(&self) -> Option<Duration> {
        let Self::Denied { place, reason, .. } = self else { return None };
        lockgate_bucket::permission_delay(place, reason)
    }

    /// Whether a later retry may succeed, as when the cluster is starting, failing over, or temporarily unreachable.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Missing { .. }
            | Self::Store { .. }
            | Self::Unreachable { .. }
            | Self::Timeout { .. }
            | Self::Connection { .. } => true,
            Self::Ssh(error) => error.is_transient(),
            Self::ClusterUrl(error) => error.transient,
            Self::Broker(error) => is_retriable(error.code) && !self.is_not_found(),
            _ => false,
        }
    }
}

fn new_permission_hint(place: &str, reason: &str) -> String {
    let Some(delay) = lockgate_bucket::permission_delay(place, reason) else { return String::new() };
    format!(" A permission that was just granted can take {} to apply.", duration::format(delay))
}

/// Nothing may follow a command that the user will copy, so the registry's error code is then left out.
fn registry_text(error: &crate::registry::RegistryError) -> String {
    if error.message.contains(ACL_COMMAND_START) { error.message.clone() } else { error.to_string() }
}

/// Ends a message with a full stop. A message of several lines gets a line break instead, because its last line is
/// meant to be copied.
fn sentence(message: &str) -> String {
    let end = if message.contains('\n') { '\n' } else { '.' };
    format!("{}{end}", message.trim_end_matches('.'))
}
