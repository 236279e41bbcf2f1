//! The client's errors. Each message names the operation, the cause and, if possible, a remedy. The command line and the
//! Terraform provider print the messages unchanged, so none may contain a secret.

use std::io;
use std::path::Path;
use std::time::Duration;

use kafka_protocol::protocol::StrBytes;
use lockgate_bucket::UrlError;
pub use lockgate_common::display::code_name;
use lockgate_common::duration;
use lockgate_extensions::BrokerProblem;
use lockgate_ssh::SshError;

use crate::ErrorCode;
use crate::connection::{ConnectionError, KerberosLogin, MskLogin, TokenLogin};
use crate::tunnel::TunnelError;

pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The likely cause of a policy violation that comes without a message.
pub(crate) const NAMESPACE_LIMIT: &str =
    "a namespace may be at its limit of groups or transactional ids, see lockgate namespace usage";

/// The start of the command with which a Lockgate broker ends the refusal for a missing right.
const ACL_COMMAND: &str = "lockgate acl create --principal";

/// Words by which a Lockgate broker addresses the owner of a namespace.
const OWN_NAMESPACES: &str = "your namespaces";

/// How rustls' messages name a certificate of X.509 version 1, for which it has no variant.
pub(crate) const VERSION_1_CERTIFICATE: &str = "UnsupportedCertVersion";

/// Why a SASL handshake fails on a listener with the protocol SSL or PLAINTEXT. Ansible's module for users searches the
/// message for `ILLEGAL_SASL_STATE`.
pub(crate) const LISTENER_WITHOUT_SASL: &str = "this listener has no SASL (ILLEGAL_SASL_STATE)";

/// Why a call has failed. In all variants, `what` names the object or the operation, and `place` is a path or URL.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The settings are contradictory or incomplete.
    #[error("{0}")]
    Settings(String),
    #[error("The cluster URL {:?} cannot be used: {}.", .0.url, .0.reason)]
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
    Authentication { server: String, user: String, mechanism: &'static str, reason: String },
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
        self.to_string().replace(&format!(": {ACL_COMMAND}"), &format!(":\n\n  {ACL_COMMAND}"))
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
            Self::Ssh(error) => error.may_pass(),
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

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerError {
    pub code: ErrorCode,
    /// The broker's own words, when it sent any.
    pub message: Option<String>,
}

impl std::error::Error for BrokerError {}

impl std::fmt::Display for BrokerError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let name = code_name(self.code);
        match (&self.message, advice(self.code)) {
            // Nothing may follow a command that the user will copy.
            (Some(message), _) if message.contains(ACL_COMMAND) => write!(f, "{name}: {message}"),
            // The advice for storage only guesses the cause, which a message names.
            (Some(message), Some(advice))
                if !is_for_namespace_owner(message) && self.code != ErrorCode::KafkaStorageError =>
            {
                write!(f, "{name}: {}. {advice}", message.trim_end_matches('.'))
            }
            (Some(message), _) => write!(f, "{name}: {}.", message.trim_end_matches('.')),
            (None, Some(advice)) => write!(f, "{name}. {advice}"),
            // The responses to commits, JoinGroup and InitProducerId cannot carry a message, so name the likely cause.
            (None, None) if self.code == ErrorCode::PolicyViolation => write!(f, "{name}: {NAMESPACE_LIMIT}."),
            (None, None) => write!(f, "The broker answered {name}."),
        }
    }
}

/// Nothing may follow a command that the user will copy, so the registry's error code is then left out.
fn registry_text(error: &crate::registry::RegistryError) -> String {
    if error.message.contains(ACL_COMMAND) { error.message.clone() } else { error.to_string() }
}

/// Whether the broker's message addresses the owner of a namespace. Advice about ACLs would mislead an owner, who has more
/// likely mistyped the namespace's prefix.
fn is_for_namespace_owner(message: &str) -> bool {
    message.contains(OWN_NAMESPACES)
}

/// Converts the error code in a response. 0, which means success, becomes `Unknown(0)`.
pub(crate) fn error_code(code: i16) -> ErrorCode {
    ErrorCode::try_from_code(code).unwrap_or(ErrorCode::Unknown(code))
}

/// Whether a retry may help. Besides the codes that Kafka marks as retriable, this includes codes that Kafka's clients
/// recover from by themselves.
fn is_retriable(code: ErrorCode) -> bool {
    use ErrorCode::*;
    code.is_retriable()
        || matches!(code, BrokerNotAvailable | NewLeaderElected | OperationNotAttempted | RebalanceInProgress)
        || matches!(code, FencedMemberEpoch | StaleMemberEpoch | ConcurrentTransactions)
        || matches!(code, OutOfOrderSequenceNumber | UnknownProducerId)
}

/// Fails when a response has an error code. `message` is the broker's own, if there is one.
pub(crate) fn check_code(code: i16, message: Option<StrBytes>) -> Result<()> {
    if code == 0 {
        return Ok(());
    }
    let message = message.map(|text| text.trim().to_owned()).filter(|text| !text.is_empty());
    Err(Error::Broker(BrokerError { code: error_code(code), message }))
}

/// Advice for the error codes whose names do not tell the user what to do.
fn advice(code: ErrorCode) -> Option<&'static str> {
    Some(match code {
        ErrorCode::TopicAuthorizationFailed
        | ErrorCode::GroupAuthorizationFailed
        | ErrorCode::ClusterAuthorizationFailed
        | ErrorCode::TransactionalIdAuthorizationFailed => {
            "The user is known but no ACL allows this; ask an admin for one (lockgate acl create). Owners find their prefixes with lockgate whoami."
        }
        ErrorCode::SecurityDisabled => "The broker has no authorizer, so it keeps no ACLs.",
        ErrorCode::GroupIdNotFound => "There is no such group.",
        ErrorCode::TransactionalIdNotFound => "There is no such transactional id, or it has expired.",
        ErrorCode::NonEmptyGroup => "The group still has members; stop its consumers first.",
        ErrorCode::UnknownTopicOrPartition => "There is no such topic or partition, or the user may not see it.",
        // This client follows leaders and coordinators by itself, so another bootstrap server would not help.
        ErrorCode::NotLeaderOrFollower | ErrorCode::LeaderNotAvailable => {
            "The partition has no leader at the moment, as during a failover; try again, or see lockgate cluster status."
        }
        ErrorCode::KafkaStorageError => {
            "The broker's disk is full, or the partition's data is missing or damaged; see lockgate cluster status."
        }
        ErrorCode::InvalidRegularExpression => {
            "Check the pattern's syntax, or simplify it: brokers limit its size and the work of matching it."
        }
        ErrorCode::NotCoordinator => "The coordinator is moving to another broker, as during a failover; try again.",
        ErrorCode::NotController => {
            "This cluster answers the request at another of its brokers; add that broker's address to the bootstrap servers."
        }
        _ => return None,
    })
}

/// The details that turn a low-level error into a useful message. The error comes from a connection, or from krafka.
pub(crate) struct ErrorContext<'a> {
    pub(crate) server: &'a str,
    /// What was being done, such as the name of a request.
    pub(crate) operation: &'a str,
    /// User and mechanism of the login.
    pub(crate) user: Option<(&'a str, &'static str)>,
    pub(crate) timeout: Duration,
}

impl ErrorContext<'_> {
    pub(crate) fn connection_error(&self, error: ConnectionError) -> Error {
        let server = self.server.to_owned();
        let what = self.operation.to_owned();
        match error {
            ConnectionError::NotSent => {
                Error::Connection { what, server, reason: "the server closed the connection".to_owned() }
            }
            ConnectionError::Io(error) => Error::Connection { what, server, reason: error.to_string() },
            ConnectionError::Timeout => Error::Timeout { what, server, after: self.timeout },
            ConnectionError::Tls(reason) => tls_error(server, &reason),
            ConnectionError::Authentication(reason) => self.authentication_error(&reason),
            ConnectionError::Credential(error) => *error,
            ConnectionError::Malformed(reason) => Error::Answer { what, server, reason },
            ConnectionError::Settings(reason) => Error::Settings(reason),
            ConnectionError::Tunnel(TunnelError::Host(error)) => Error::Ssh(error),
            ConnectionError::Tunnel(TunnelError::Broker(reason)) => Error::unreachable(&server, reason),
        }
    }

    pub(crate) fn authentication_error(&self, reason: &str) -> Error {
        let (user, mechanism) = self.user.unwrap_or(("", ""));
        let reason = reason.trim_end_matches(['.', ' ']).to_owned();
        Error::Authentication { server: self.server.to_owned(), user: user.to_owned(), mechanism, reason }
    }
}

fn client_name(user: &str) -> String {
    if user.is_empty() { "this client".to_owned() } else { format!("the user {user:?}") }
}

fn login_advice(mechanism: &str, reason: &str) -> &'static str {
    if reason == LISTENER_WITHOUT_SASL {
        return "Remove the SASL settings, or use the port of a listener with SASL. With mutual TLS, the client certificate is the login.";
    }
    match mechanism {
        TokenLogin::MECHANISM => "Check the token's issuer, audience and expiry; the broker's log has the cause.",
        MskLogin::MECHANISM => "Check the AWS region, this machine's clock, and the permission kafka-cluster:Connect.",
        KerberosLogin::MECHANISM => "Check the service name and the host name; the broker's log has the cause.",
        _ => "Check the user name, the password and the mechanism.",
    }
}

/// The error for a failed TLS handshake, with a hint that is chosen by the words in rustls' message. krafka passes on only that text.
pub(crate) fn tls_error(server: String, message: &str) -> Error {
    let reason = message.trim_start_matches("TLS handshake failed: ").trim_end_matches('.').to_owned();
    let hint = if reason.contains("UnknownIssuer") || reason.contains("BadSignature") {
        "The server's certificate is not signed by the CA in use: check the CA file, and that the address belongs to this cluster."
    } else if reason.contains("not valid for name") || reason.contains("NotValidForName") {
        "The server's certificate is for another name: connect to that name, or set the TLS server name."
    } else if reason.contains(VERSION_1_CERTIFICATE) {
        "The server's certificate is X.509 version 1, which has no subjectAltName: issue it again with one, or use a listener with the broker's own certificate."
    } else if reason.contains("xpired") {
        // Without its first letter, the word matches both "Expired" and "expired".
        "The certificate has expired: renew it, and check this machine's clock."
    } else if reason.contains("CertificateRevoked") {
        "The client certificate, or a CA that issued it, is revoked: get a new certificate."
    } else if reason.contains("CertificateRequired") || reason.contains("alert: HandshakeFailure") {
        "The server may ask for a client certificate: set client certificate and key."
    } else if reason.contains("BadCertificate") || reason.contains("UnknownCA") || reason.contains("CertificateUnknown")
    {
        "The server does not accept the client certificate."
    } else if reason.contains("corrupt message") || reason.contains("InvalidContentType") {
        "The server does not speak TLS on this port: check the port, or switch TLS off."
    } else {
        "Check that the port is a TLS listener and that the CA and certificates are this cluster's."
    };
    Error::Tls { server, reason, hint }
}

/// Ends a message with a full stop. A message of several lines gets a line break instead, because its last line is
/// meant to be copied.
fn sentence(message: &str) -> String {
    let end = if message.contains('\n') { '\n' } else { '.' };
    format!("{}{end}", message.trim_end_matches('.'))
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnreachableServer {
    pub server: String,
    pub cause: UnreachableCause,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnreachableCause {
    #[error("connection reset")]
    Reset,
    /// The server accepts the connection, but does not answer as the profile expects.
    #[error("connection closed; the port may expect TLS, or SASL, or neither of them")]
    Closed,
    #[error("{0}")]
    Other(String),
}

impl UnreachableCause {
    /// Shortens the message of a socket error to words that are the same on every operating system.
    pub(crate) fn of_socket_error(message: &str) -> Self {
        let lower = message.to_ascii_lowercase();
        for cause in ["connection refused", "network is unreachable", "no route to host"] {
            if lower.contains(cause) {
                return Self::Other(cause.to_owned());
            }
        }

        if lower.contains("connection reset") {
            Self::Reset
        } else if lower.contains("lookup") || lower.contains("name or service not known") || lower.contains("resolve") {
            Self::Other("host name not found".to_owned())
        } else if lower.contains("closed") {
            Self::Closed
        } else {
            Self::Other(message.to_owned())
        }
    }

    /// Whether a Lockgate broker has said that it refuses connections because of its bucket.
    fn is_refusal_of_broker(&self) -> bool {
        matches!(self, Self::Other(reason) if reason.starts_with(BrokerProblem::REFUSAL))
    }
}

fn unreachable_advice(tried: &[UnreachableServer]) -> String {
    if tried.iter().any(|server| server.cause.is_refusal_of_broker()) {
        return "Check the bucket, and the brokers' credentials and permissions for it.".to_owned();
    }
    format!("Check the addresses, that the broker runs, and the firewall.{}", closing_advice(tried))
}

/// A hint if a server has closed the connection, and otherwise an empty text. A broker without a controller closes
/// connections before the TLS handshake, so it cannot send the reason itself.
fn closing_advice(tried: &[UnreachableServer]) -> &'static str {
    let was_closed =
        tried.iter().any(|server| matches!(server.cause, UnreachableCause::Reset | UnreachableCause::Closed));
    if !was_closed {
        return "";
    }
    " A broker also resets connections beyond limits.connections, limits.connections_per_address or its open files; its log \
     says so. One of a cluster closes connections while it has no controller, as in an outage of the bucket; its /readyz has the reason."
}

fn list_servers(tried: &[UnreachableServer]) -> String {
    tried.iter().map(|UnreachableServer { server, cause }| format!("{server} ({cause})")).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use krafka::KrafkaError;

    use super::*;

    fn context<'a>() -> ErrorContext<'a> {
        ErrorContext {
            server: "b1:9093",
            operation: "Metadata",
            user: Some(("alice", "SCRAM-SHA-512")),
            timeout: Duration::from_secs(3),
        }
    }

    #[test]
    fn code_name_is_kafkas() {
        for (code, name) in [
            (ErrorCode::TopicAlreadyExists, "TOPIC_ALREADY_EXISTS"),
            (ErrorCode::UnknownTopicOrPartition, "UNKNOWN_TOPIC_OR_PARTITION"),
            (ErrorCode::NotLeaderOrFollower, "NOT_LEADER_OR_FOLLOWER"),
        ] {
            assert_eq!(code_name(code), name);
        }
    }

    #[test]
    fn broker_error_shows_message_and_advice() {
        let error = check_code(ErrorCode::ClusterAuthorizationFailed.code(), Some("Not allowed to Create.".into()))
            .expect_err("error");
        let text = error.to_string();
        assert!(text.starts_with("CLUSTER_AUTHORIZATION_FAILED: Not allowed to Create. The user is known"), "{text}");
    }

    #[test]
    fn authentication_error_names_server_user_and_mechanism() {
        let text = context()
            .krafka_error(&KrafkaError::auth("SASL authentication failed: SaslAuthenticationFailed - "))
            .to_string();
        for part in ["b1:9093", "alice", "SCRAM-SHA-512", "password"] {
            assert!(text.contains(part), "{part} in {text}");
        }
    }

    #[test]
    fn tls_error_says_what_to_do() {
        for (cause, hint) in [
            ("invalid peer certificate: UnknownIssuer", "not signed by the CA"),
            ("invalid peer certificate: certificate not valid for name \"x\"", "set the TLS server name"),
            ("invalid peer certificate: Other(OtherError(UnsupportedCertVersion))", "X.509 version 1"),
            ("received corrupt message of type InvalidContentType", "does not speak TLS"),
        ] {
            let io = std::io::Error::other(cause);
            let krafka = KrafkaError::auth_with_source(format!("TLS handshake failed: {cause}"), io);
            for error in
                [context().krafka_error(&krafka), context().connection_error(ConnectionError::Tls(cause.to_owned()))]
            {
                assert!(matches!(error, Error::Tls { .. }), "{error:?}");
                assert!(error.to_string().contains(hint), "{error}");
            }
        }
    }

    #[test]
    fn missing_leader_is_not_blamed_on_the_bootstrap_servers() {
        for code in [ErrorCode::NotLeaderOrFollower, ErrorCode::LeaderNotAvailable, ErrorCode::NotCoordinator] {
            let text = BrokerError { code, message: None }.to_string();
            assert!(text.contains("failover") && !text.contains("bootstrap"), "{text}");
        }
    }

    #[test]
    fn unreachable_error_lists_each_server_with_its_cause() {
        let tried = vec![
            UnreachableServer { server: "a:1".to_owned(), cause: UnreachableCause::Other("timed out".to_owned()) },
            UnreachableServer { server: "b:2".to_owned(), cause: UnreachableCause::Reset },
        ];
        let text = Error::Unreachable { tried }.to_string();
        assert!(text.contains("a:1 (timed out), b:2 (connection reset)"), "{text}");
        assert!(text.contains("limits.connections"), "{text}");
    }

    #[test]
    fn ssh_error_with_line_to_copy_ends_with_that_line() {
        for (message, end) in [
            ("it refuses", "it refuses."),
            ("It refuses.", "It refuses."),
            ("add:\nbastion AAAA", "add:\nbastion AAAA\n"),
        ] {
            let text = Error::Ssh(SshError::HostKey(message.to_owned())).to_string();
            assert!(text.ends_with(end), "{text:?}");
        }
    }

    #[test]
    fn transient_errors_are_those_that_waiting_heals() {
        let broker = |code| Error::Broker(BrokerError { code, message: None });
        assert!(broker(ErrorCode::CoordinatorLoadInProgress).is_transient());
        assert!(!broker(ErrorCode::UnknownTopicOrPartition).is_transient());
        assert!(broker(ErrorCode::UnknownTopicOrPartition).is_not_found());
        assert!(!broker(ErrorCode::TopicAuthorizationFailed).is_transient());
        assert!(Error::Ssh(SshError::Unreachable("it starts".to_owned())).is_transient());
        assert!(!Error::Ssh(SshError::Login("no key".to_owned())).is_transient());
    }
}
