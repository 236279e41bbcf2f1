//! Errors of the REST API, with Confluent's codes. Clients match some messages, so those are Confluent's too.

use std::fmt::Display;

use lockgate_schema_formats::SchemaError;
use serde::Serialize;

/// The codes of the errors that have no constructor in [`ApiError`].
pub(crate) mod code {
    pub(crate) const FORBIDDEN: u32 = 40301;
    pub(crate) const SUBJECT_SOFT_DELETED: u32 = 40404;
    pub(crate) const SUBJECT_NOT_SOFT_DELETED: u32 = 40405;
    pub(crate) const VERSION_SOFT_DELETED: u32 = 40406;
    pub(crate) const VERSION_NOT_SOFT_DELETED: u32 = 40407;
    pub(crate) const NO_SUBJECT_CONFIG: u32 = 40408;
    pub(crate) const NO_SUBJECT_MODE: u32 = 40409;
    pub(crate) const INVALID_VERSION: u32 = 42202;
    pub(crate) const INVALID_LEVEL: u32 = 42203;
    pub(crate) const INVALID_MODE: u32 = 42204;
    pub(crate) const REFERENCE_EXISTS: u32 = 42206;
    pub(crate) const CONTEXT_NOT_EMPTY: u32 = 42211;
    pub(crate) const TIMEOUT: u32 = 50002;
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ApiError {
    /// The HTTP status, which two more digits may follow.
    pub error_code: u32,
    pub message: String,
}

impl From<SchemaError> for ApiError {
    fn from(error: SchemaError) -> Self {
        Self::invalid_schema(error)
    }
}

impl ApiError {
    pub fn new(error_code: u32, message: impl Into<String>) -> Self {
        Self { error_code, message: message.into() }
    }

    /// The HTTP status: the first three digits of the code.
    pub fn status(&self) -> u16 {
        let has_extra_digits = self.error_code > 999;
        let status = if has_extra_digits { self.error_code / 100 } else { self.error_code };
        status as u16
    }

    pub fn not_permitted(message: impl Into<String>) -> Self {
        Self::new(42205, message)
    }

    pub fn too_large(reason: impl Display) -> Self {
        Self::new(42209, format!("The schema is too large: {reason}"))
    }

    /// An error of the store, after which clients repeat the request.
    pub fn store(reason: impl Display) -> Self {
        Self::new(50001, format!("The schemas topic is not available: {reason}"))
    }

    pub(crate) fn no_route() -> Self {
        Self::new(404, "HTTP 404 Not Found")
    }

    pub(crate) fn no_subject(subject: &str) -> Self {
        Self::new(40401, format!("Subject '{subject}' not found."))
    }

    pub(crate) fn no_version(version: impl Display) -> Self {
        Self::new(40402, format!("Version {version} not found."))
    }

    pub(crate) fn no_schema() -> Self {
        Self::new(40403, "Schema not found")
    }

    pub(crate) fn invalid_schema(reason: impl Display) -> Self {
        Self::new(42201, format!("Invalid schema: {reason}"))
    }

    pub(crate) fn invalid_subject(subject: &str) -> Self {
        let message = "A name has 1 to 1024 bytes, no control characters, and is not reserved";
        Self::new(42208, format!("The specified subject '{}' is not valid. {message}.", subject.escape_debug()))
    }
}
