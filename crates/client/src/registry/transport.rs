//! How requests reach a registry.

use std::time::Duration;

use bytes::{Buf, Bytes};
use reqwest::header::CONTENT_TYPE;
use url::Url;

use crate::{Admin, Error, Result};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub(super) enum Transport {
    Broker(Admin),
    Http { client: reqwest::Client, url: String, login: Option<(String, String)> },
}

impl Transport {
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
            (user.to_owned(), password.to_owned())
        });
        let client =
            lockgate_bucket::http::client(CONNECT_TIMEOUT).map_err(|error| Error::Settings(error.to_string()))?;
        Ok(Self::Http { client, url: url.trim_end_matches('/').to_owned(), login })
    }

    /// The status and the body of the response.
    pub(super) async fn send(&self, method: &str, target: &str, body: String) -> Result<(u16, Bytes)> {
        match self {
            Self::Broker(admin) => {
                // The broker's answer is the HTTP status in two bytes, followed by the body.
                let mut field = admin.query_registry(format!("{method} {target} {body}").into()).await?;
                let status = field.try_get_u16().unwrap_or_default();
                Ok((status, field))
            }
            Self::Http { client, url, login } => {
                let method = method.parse().expect("methods are constants");
                let mut request = client.request(method, format!("{url}{}", target.trim_end_matches('/')));
                if let Some((user, password)) = login {
                    request = request.basic_auth(user, Some(password));
                }

                let failed = |error| http_error(url, &error);
                let response =
                    request.header(CONTENT_TYPE, super::MEDIA_TYPE).body(body).send().await.map_err(failed)?;
                Ok((response.status().as_u16(), response.bytes().await.map_err(failed)?))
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
