//! How requests reach a registry.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use lockgate_extensions::registry::{BatchedRequest, MAX_BATCHED_REQUESTS};
use reqwest::header::CONTENT_TYPE;
use url::Url;

use super::batches::RequestBatcher;
use crate::{Error, Result};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Concurrent requests over HTTP, each of which needs a connection.
const CONCURRENT_HTTP_REQUESTS: usize = 8;

#[derive(Clone)]
pub(super) enum Transport {
    /// Lockgate's own registry, over the Kafka connection to a broker.
    Broker(Arc<RequestBatcher>),
    /// Any registry with Confluent's HTTP API.
    Http { client: reqwest::Client, url: String, login: Option<BasicAuth> },
}

#[derive(Clone)]
pub(super) struct BasicAuth {
    user: String,
    password: String,
}

pub(super) struct Response {
    pub(super) status: u16,
    pub(super) body: Bytes,
}

impl Transport {
    /// `user_info` is `user:password`. Without a colon, the password is empty.
    pub(super) fn http(url: &str, user_info: Option<&str>) -> Result<Self> {
        let is_valid = Url::parse(url).is_ok_and(|url| {
            matches!(url.scheme(), "http" | "https") && url.username().is_empty() && url.password().is_none()
        });
        if !is_valid {
            return Err(Error::Settings(
                "The URL of the schema registry must begin with https:// or http://, and must not contain a user or password."
                    .to_owned(),
            ));
        }

        let login = user_info.map(|text| {
            let (user, password) = text.split_once(':').unwrap_or((text, ""));
            BasicAuth { user: user.to_owned(), password: password.to_owned() }
        });
        let client =
            lockgate_bucket::http::client(CONNECT_TIMEOUT).map_err(|error| Error::Settings(error.to_string()))?;
        Ok(Self::Http { client, url: url.trim_end_matches('/').to_owned(), login })
    }

    /// How many requests a caller with many of them should have in progress.
    pub(super) fn concurrency(&self) -> usize {
        match self {
            Self::Broker(_) => MAX_BATCHED_REQUESTS,
            Self::Http { .. } => CONCURRENT_HTTP_REQUESTS,
        }
    }

    /// Sends one request. `target` is the path with its query.
    pub(super) async fn send(&self, method: &str, target: &str, body: String) -> Result<Response> {
        match self {
            Self::Broker(batcher) => {
                batcher.send(BatchedRequest { method: method.to_owned(), target: target.to_owned(), body }).await
            }
            Self::Http { client, url, login } => {
                let method = method.parse().expect("methods are constants");
                let mut request = client.request(method, format!("{url}{}", target.trim_end_matches('/')));
                if let Some(BasicAuth { user, password }) = login {
                    request = request.basic_auth(user, Some(password));
                }

                let request = request.header(CONTENT_TYPE, super::MEDIA_TYPE).body(body);
                let response = request.send().await.map_err(|error| http_error(url, &error))?;
                let status = response.status().as_u16();
                let body = response.bytes().await.map_err(|error| http_error(url, &error))?;
                Ok(Response { status, body })
            }
        }
    }
}

/// Reports the innermost cause of a failed request.
fn http_error(url: &str, error: &reqwest::Error) -> Error {
    let mut cause: &dyn std::error::Error = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    Error::Store { what: "schema registry", place: url.to_owned(), reason: cause.to_string() }
}
