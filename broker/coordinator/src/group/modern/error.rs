//! The error of requests whose responses have a message besides the code.

use kafka_protocol::ResponseError;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupError {
    pub code: ResponseError,
    pub message: String,
}

impl GroupError {
    pub(in crate::group) fn new(code: ResponseError, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    pub(in crate::group) fn memory_limit() -> Self {
        let message = "The groups of this broker have reached their memory limit; delete unused groups.";
        Self::new(ResponseError::GroupMaxSizeReached, message)
    }
}

impl From<ResponseError> for GroupError {
    fn from(code: ResponseError) -> Self {
        // The coordinator's only policy is the limit of groups in a namespace.
        if code == ResponseError::PolicyViolation {
            return Self::new(
                code,
                "The group's namespace has reached its limit of groups; see `lockgate namespace usage`.",
            );
        }
        Self::new(code, code.to_string())
    }
}
