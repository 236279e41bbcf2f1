//! Requests to the services that exchange one credential for another. No error contains a credential.

use std::time::Duration;

use hyper::Request;
use hyper::header::CONTENT_TYPE;
use hyper::http::request::Builder;
use lockgate_common::Secret;
use object_store::ClientOptions;
use object_store::client::{HttpClient, HttpConnector, HttpRequest};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use url::form_urlencoded;

use crate::credentials::renewing::NewCredential;
use crate::error::{Result, SetupError};
use crate::http::StoreHttpConnector;
use crate::read::response_reason;
use crate::request::{TextResponse, send_with_retries};
use crate::setup_error;

/// The lifetime of a token whose service does not say when it expires.
const DEFAULT_LIFETIME: Duration = Duration::from_secs(300);

#[derive(Clone)]
pub(super) struct TokenClient(HttpClient);

impl TokenClient {
    pub(super) fn new() -> Result<Self> {
        StoreHttpConnector.connect(&ClientOptions::default()).map(Self).map_err(setup_error)
    }

    /// A client for the metadata service, which uses no proxy. [`StoreHttpConnector`] makes such a client if the
    /// connect timeout is one second, because that is how object_store asks for one.
    pub(super) fn for_metadata() -> Result<Self> {
        let options = ClientOptions::default().with_connect_timeout(Duration::from_secs(1));
        StoreHttpConnector.connect(&options).map(Self).map_err(setup_error)
    }

    /// Sends a request, and returns the body of a successful response. An error response may repeat the request's secrets.
    pub(super) async fn text(&self, request: &HttpRequest, secrets_to_redact: &[&str]) -> Result<String> {
        let host = request.uri().host().unwrap_or_default();
        let TextResponse { status, mut body } = send_with_retries(&self.0, request)
            .await
            .map_err(|source| SetupError::Unreachable { host: host.to_owned(), source })?;
        if status.is_success() {
            return Ok(body);
        }

        for secret in secrets_to_redact.iter().filter(|secret| !secret.is_empty()) {
            body = body.replace(secret, "…");
        }
        Err(SetupError::Refused { host: host.to_owned(), status, reason: response_reason(status, &body) })
    }

    pub(super) async fn json<T: DeserializeOwned>(
        &self,
        request: &HttpRequest,
        secrets_to_redact: &[&str],
    ) -> Result<T> {
        let host = request.uri().host().unwrap_or_default();
        parse_json(&self.text(request, secrets_to_redact).await?)
            .map_err(|why| SetupError::Invalid(format!("the response of {host} has {why}")))
    }

    /// An access token from an OAuth 2.0 token endpoint.
    pub(super) async fn access_token(
        &self,
        url: &str,
        fields: &[(&str, &str)],
        secrets_to_redact: &[&str],
    ) -> Result<NewCredential<String>> {
        #[derive(Deserialize)]
        struct TokenResponse {
            access_token: Secret,
            /// The token's lifetime in seconds.
            expires_in: Option<u32>,
        }

        let response: TokenResponse = self.json(&form_request(url, fields)?, secrets_to_redact).await?;
        let lifetime = response.expires_in.map_or(DEFAULT_LIFETIME, |seconds| Duration::from_secs(seconds.into()));
        Ok(NewCredential { credential: checked_token(response.access_token.expose())?, lifetime: Some(lifetime) })
    }
}

pub(super) fn form_request(url: &str, fields: &[(&str, &str)]) -> Result<HttpRequest> {
    let body = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
    with_body(Request::post(url).header(CONTENT_TYPE, "application/x-www-form-urlencoded"), body)
}

/// Completes a request with its body. Fails if a header is invalid, or the URL is not one for HTTP or HTTPS.
pub(super) fn with_body(request: Builder, body: String) -> Result<HttpRequest> {
    let request: HttpRequest =
        request.body(body.into()).map_err(|error| SetupError::Invalid(format!("invalid URL or token: {error}")))?;
    match request.uri().scheme_str() {
        Some("https" | "http") => Ok(request),
        _ => Err(SetupError::invalid("the URL of a token service must begin with https://")),
    }
}

/// Refuses a token that is not valid in a header, because object_store would panic on it.
pub(super) fn checked_token(token: &str) -> Result<String> {
    if !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic()) {
        Ok(token.to_owned())
    } else {
        Err(SetupError::invalid("the token is empty, or contains spaces or special characters"))
    }
}

/// Parses JSON with secrets. Unlike serde_json's errors, the error does not quote the text. It is a phrase that
/// completes a sentence such as "the response has …".
pub(super) fn parse_json<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    serde_json::from_str(text).map_err(|error| {
        let message = error.to_string();
        if message.starts_with("missing field") {
            format!("a {message}")
        } else {
            format!("unexpected content at line {}, column {}", error.line(), error.column())
        }
    })
}
