//! Why a source cannot be read, in texts that are safe to log and to show.

use kafka_protocol::ResponseError;
use lockgate_client::Error;
pub use lockgate_client::code_name;

use super::limits::SOURCE_ERROR_CHARS;

pub type Result<T, E = SourceError> = std::result::Result<T, E>;

/// Why a request to a source has failed. Each text is one printable line without secrets.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SourceError {
    #[error("{0}")]
    Settings(String),
    #[error("{0}")]
    Connection(String),
    #[error("{0}")]
    Authentication(String),
    #[error("The response of {server} is malformed: {reason}.")]
    Malformed { server: String, reason: String },
    #[error("{server} supports no suitable version of {request}; a source has to be Kafka 2.8 or newer.")]
    Unsupported { server: String, request: &'static str },
    #[error(
        "{server} belongs to the cluster {found:?}, and the mirror's source is {expected:?}. Correct the address, or \
         create another mirror."
    )]
    OtherCluster { server: String, expected: String, found: String },
    #[error("The source answered {what} with {}.{}", code_name(*error), advice(*error))]
    Refused { what: String, error: ResponseError },
}

impl SourceError {
    pub fn code(&self) -> Option<ResponseError> {
        match self {
            Self::Refused { error, .. } => Some(*error),
            _ => None,
        }
    }

    pub(super) fn malformed(server: &str, reason: &str) -> Self {
        Self::Malformed { server: printable(server), reason: printable(reason) }
    }

    /// Fails unless `code` is zero. `what` names the request for the error's text.
    pub(super) fn check_code(code: i16, what: impl FnOnce() -> String) -> Result<()> {
        match ResponseError::try_from_code(code) {
            Some(error) => Err(Self::Refused { what: printable(&what()), error }),
            None => Ok(()),
        }
    }
}

impl From<Error> for SourceError {
    fn from(error: Error) -> Self {
        let text = printable(&error.to_string());
        match error {
            Error::Settings(_) => Self::Settings(text),
            Error::Authentication { .. } | Error::Credential { .. } => Self::Authentication(text),
            Error::Answer { what, server, reason } => Self::malformed(&server, &format!("{what}: {reason}")),
            _ => Self::Connection(text),
        }
    }
}

fn advice(error: ResponseError) -> &'static str {
    match error {
        ResponseError::TopicAuthorizationFailed => {
            " The mirror's user needs Read and DescribeConfigs on the topic there."
        }
        ResponseError::GroupAuthorizationFailed => " The mirror's user needs Describe on the group there.",
        ResponseError::ClusterAuthorizationFailed => {
            " The mirror's user needs Describe on the cluster there, for quotas DescribeConfigs, and for users it has to be a super user."
        }
        _ => "",
    }
}

/// A source's text as one bounded line, without characters that control a terminal or the direction of writing.
pub fn printable(text: &str) -> String {
    let mut line = String::new();
    let mut length = 0;
    for character in text.chars() {
        if length >= SOURCE_ERROR_CHARS {
            return line + "...";
        }
        if character == ' ' || character.is_ascii_graphic() || character.is_alphanumeric() {
            line.push(character);
            length += 1;
        } else {
            length += character.escape_default().len();
            line.extend(character.escape_default());
        }
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printable_escapes_and_cuts() {
        assert_eq!(printable("für \"a\"\n\x1b[2J\u{202e}"), r#"für "a"\n\u{1b}[2J\u{202e}"#);
        assert_eq!(printable(&"\n".repeat(10_000)), r"\n".repeat(SOURCE_ERROR_CHARS / 2) + "...");
    }

    #[test]
    fn refusal_names_the_code_and_the_missing_right() {
        let error = SourceError::check_code(30, || "OffsetFetch for group a\n".to_owned()).expect_err("a code");
        assert_eq!(
            error.to_string(),
            "The source answered OffsetFetch for group a\\n with GROUP_AUTHORIZATION_FAILED. The mirror's user needs \
             Describe on the group there."
        );
    }
}
