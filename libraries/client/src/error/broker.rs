//! Kafka's error codes, with advice for the user.

use kafka_protocol::protocol::StrBytes;

use super::{ACL_COMMAND_START, Error, Result, code_name};
use crate::ErrorCode;

/// The likely cause of a policy violation that comes without a message.
pub(crate) const NAMESPACE_LIMIT_HINT: &str =
    "a namespace may be at its limit of groups or transactional ids, see lockgate namespace usage";

const NAMESPACE_OWNER_PHRASE: &str = "your namespaces";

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
            (Some(message), _) if message.contains(ACL_COMMAND_START) => write!(f, "{name}: {message}"),
            // The advice for storage only guesses the cause, which a message names.
            (Some(message), Some(advice))
                if !is_for_namespace_owner(message) && self.code != ErrorCode::KafkaStorageError =>
            {
                write!(f, "{name}: {}. {advice}", message.trim_end_matches('.'))
            }
            (Some(message), _) => write!(f, "{name}: {}.", message.trim_end_matches('.')),
            (None, Some(advice)) => write!(f, "{name}. {advice}"),
            // The responses to commits, JoinGroup and InitProducerId cannot carry a message, so name the likely cause.
            (None, None) if self.code == ErrorCode::PolicyViolation => write!(f, "{name}: {NAMESPACE_LIMIT_HINT}."),
            (None, None) => write!(f, "The broker answered {name}."),
        }
    }
}

/// Whether the broker's message addresses the owner of a namespace. Advice about ACLs would mislead an owner, who has more
/// likely mistyped the namespace's prefix.
fn is_for_namespace_owner(message: &str) -> bool {
    message.contains(NAMESPACE_OWNER_PHRASE)
}

/// Converts the error code in a response. 0, which means success, becomes `Unknown(0)`.
pub(crate) fn error_code(code: i16) -> ErrorCode {
    ErrorCode::try_from_code(code).unwrap_or(ErrorCode::Unknown(code))
}

/// Whether a retry may help. Besides the codes that Kafka marks as retriable, this includes codes that Kafka's clients
/// recover from by themselves.
pub(super) fn is_retriable(code: ErrorCode) -> bool {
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
        ErrorCode::GroupIdNotFound => "Look for its name in lockgate group list.",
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
