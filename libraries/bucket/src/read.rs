//! Reads small text objects, and turns a store's errors into short reasons without secrets. Callers can tell a missing object,
//! which may still appear, from denied access.

use std::error::Error as StdError;
use std::fmt::Display;
use std::io;

use futures_util::StreamExt;
use lockgate_common::text;
use object_store::{Error, ObjectStore, ObjectStoreExt};

use super::Bucket;

/// It is far more than any text under `public/` and `admin/` has.
const MAX_TEXT_BYTES: u64 = 1 << 20;
const MAX_REASON_CHARACTERS: usize = 300;
/// A longer text is not an error's code.
const MAX_CODE_BYTES: usize = 64;

/// Why a text object cannot be read. The reasons hold no secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadError {
    Missing,
    Denied(String),
    /// The store cannot be reached, or fails.
    Failed(String),
    /// The object is not a text, or too long.
    Unusable(&'static str),
}

impl Bucket {
    /// The text of the object `name` below the prefix.
    pub async fn text(&self, name: &str) -> Result<String, ReadError> {
        let object = match self.store.get(&self.path(name)).await {
            Ok(object) => object,
            Err(error) => return Err(self.read_error(name, &error).await),
        };
        if object.meta.size > MAX_TEXT_BYTES {
            return Err(ReadError::Unusable("it is too large"));
        }

        let bytes = object.bytes().await.map_err(|error| ReadError::Failed(reason(&error)))?;
        // People edit some of these objects, such as the CA bundle, and their editors may change the encoding.
        text::decode(&bytes).map_err(|_| ReadError::Unusable("it is not UTF-8 text"))
    }

    async fn read_error(&self, name: &str, error: &Error) -> ReadError {
        match error {
            Error::NotFound { .. } => ReadError::Missing,
            Error::PermissionDenied { .. } | Error::Unauthenticated { .. } => {
                // For a missing object, a store also answers "denied" unless the user may list the whole bucket. Users may list
                // the folders that they may read, so a listing of the folder tells whether the object is only missing.
                if self.listing_proves_missing(name).await {
                    ReadError::Missing
                } else {
                    ReadError::Denied(reason(error))
                }
            }
            _ if is_permission_error(error) => ReadError::Denied(reason(error)),
            _ => ReadError::Failed(reason(error)),
        }
    }

    /// Whether the object's folder can be listed completely, and does not contain the object.
    async fn listing_proves_missing(&self, name: &str) -> bool {
        let Some((folder, _)) = name.rsplit_once('/') else { return false };
        let path = self.path(name);

        let mut listing = self.store.list(Some(&self.path(folder)));
        while let Some(result) = listing.next().await {
            let Ok(object) = result else { return false };
            if object.location == path {
                return false;
            }
        }
        true
    }
}

/// Whether the operating system has denied access, as it may for a local folder.
fn is_permission_error(error: &Error) -> bool {
    causes(error).any(|cause| {
        cause.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::PermissionDenied)
    })
}

fn causes<'a>(error: &'a (dyn StdError + 'static)) -> impl Iterator<Item = &'a (dyn StdError + 'static)> {
    std::iter::successors(Some(error), |&error| error.source())
}

/// Describes an error by its innermost cause, since the outer ones only name the request. If the cause is a store's response,
/// only its message is shown: the rest may repeat the request, including a token.
pub(super) fn reason(error: &(dyn StdError + 'static)) -> String {
    let text = causes(error).last().map(redacted_text).unwrap_or_default();
    // object_store has a response only in its error's text, as "… status code: 403 Forbidden: <body>".
    match text.split_once("status code: ") {
        Some((_, response)) => {
            let (status, body) = response.split_once(": ").unwrap_or((response, ""));
            response_reason(status, body)
        }
        None => shortened(&text),
    }
}

/// The HTTP status and the error's code, such as `HTTP 403 ExpiredToken`; `None` if there was no response. It contains no secret.
pub fn store_error_code(error: &Error) -> Option<String> {
    let text = causes(error).last()?.to_string();
    let (_, response) = text.split_once("status code: ")?;
    let status: u16 = response.get(..3)?.parse().ok()?;
    Some(match xml_element(response, "Code") {
        Some(code) if is_error_code(code) => format!("HTTP {status} {code}"),
        _ => format!("HTTP {status}"),
    })
}

fn is_error_code(text: &str) -> bool {
    text.len() <= MAX_CODE_BYTES && text.bytes().all(|byte| byte.is_ascii_alphanumeric())
}

/// The message of an error response.
pub(super) fn response_reason(status: impl Display, body: &str) -> String {
    shortened(&store_message(body).unwrap_or_else(|| format!("it returned {status}")))
}

fn shortened(reason: &str) -> String {
    let line = reason.lines().next().unwrap_or_default().trim().trim_end_matches('.');
    line.chars().take(MAX_REASON_CHARACTERS).collect()
}

/// The text of an error. That of a PEM or JSON parser is replaced, because it may quote a key from the input.
fn redacted_text(error: &(dyn StdError + 'static)) -> String {
    if error.is::<rustls::pki_types::pem::Error>() {
        return "it is not PEM text".to_owned();
    }
    match error.downcast_ref::<serde_json::Error>().filter(|error| error.is_data()) {
        Some(error) => format!("unexpected content at line {}, column {}", error.line(), error.column()),
        None => error.to_string(),
    }
}

/// Finds the message in an error response: `<Code>` and `<Message>` in the XML of S3, Azure and Google, or
/// `error_description` in the JSON of a token service.
fn store_message(body: &str) -> Option<String> {
    if let Some(code) = xml_element(body, "Code") {
        return Some(match xml_element(body, "Message") {
            Some(message) => format!("{code}: {message}"),
            None => code.to_owned(),
        });
    }

    let json: serde_json::Value = serde_json::from_str(body).ok()?;
    let text =
        json.get("error_description").or_else(|| json.get("error")?.get("message")).or_else(|| json.get("error"));
    text?.as_str().map(str::to_owned)
}

/// The text of the first element with this name.
pub(super) fn xml_element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = xml.split_once(&format!("<{name}>"))?;
    rest.split_once(&format!("</{name}>")).map(|(text, _)| text.trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_code_has_nothing_else_of_the_response() {
        let code = |text: &str| store_error_code(&Error::Generic { store: "S3", source: text.into() });
        let whole = "status code: 400 Bad Request: <Error><Code>ExpiredToken</Code><Token>sécret</Token></Error>";
        assert_eq!(code(whole).as_deref(), Some("HTTP 400 ExpiredToken"));
        for (end, _) in whole.char_indices() {
            assert!(code(&whole[..end]).is_none_or(|code| "HTTP 400 ExpiredToken".starts_with(&code)));
        }
        for other in ["key=secret", "a\nb", &"A".repeat(65)] {
            assert_eq!(code(&whole.replace("ExpiredToken", other)).as_deref(), Some("HTTP 400"));
        }
        assert_eq!((code("connection refused"), code("status code: éé")), (None, None));
    }
}
