//! Errors in finding credentials or setting up a client for a cloud's service. No error contains a secret.

use std::io;

use hyper::StatusCode;
use object_store::client::HttpError;

use crate::read::reason;

pub(crate) type Result<T, E = SetupError> = std::result::Result<T, E>;

#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    /// A setting, a file's content or a response is invalid.
    #[error("{0}")]
    Invalid(String),
    #[error("{place} cannot be read: {source}")]
    Unreadable { place: String, source: io::Error },
    #[error("{host} cannot be reached: {}", reason(source))]
    Unreachable { host: String, source: HttpError },
    #[error("{host} refused the request: {reason}")]
    Refused { host: String, status: StatusCode, reason: String },
    /// An error of object_store. Only its redacted reason is kept, because the error itself may quote a secret.
    #[error("{0}")]
    Store(String),
    #[error("TLS cannot be set up: {0}")]
    Tls(#[from] rustls::Error),
    #[error("the HTTP client cannot be created: {0}")]
    Client(#[from] reqwest::Error),
    #[error("no credentials found; tried: {}; {advice}", tried.join(", "))]
    NoCredentials { tried: Vec<String>, advice: String },
    #[error("{what}: {source}")]
    Context { what: String, source: Box<Self> },
    #[error("{source}; {advice}")]
    Advice { source: Box<Self>, advice: String },
}

impl SetupError {
    pub(crate) fn invalid(what: impl Into<String>) -> Self {
        Self::Invalid(what.into())
    }

    /// For use with `map_err`: turns an I/O error into "`place` cannot be read".
    pub(crate) fn unreadable(place: impl ToString) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Unreadable { place: place.to_string(), source }
    }

    pub(crate) fn context(self, what: impl Into<String>) -> Self {
        Self::Context { what: what.into(), source: Box::new(self) }
    }

    pub(crate) fn advise(self, advice: impl Into<String>) -> Self {
        Self::Advice { source: Box::new(self), advice: advice.into() }
    }
}

impl From<object_store::Error> for SetupError {
    fn from(error: object_store::Error) -> Self {
        Self::Store(reason(&error))
    }
}
