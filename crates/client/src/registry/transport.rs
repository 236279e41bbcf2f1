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
        let is_plain = |url: Url| {
            matches!(url.scheme(), "http" | "https") && url.username().is_empty() && url.password().is_none()
        };
        if !Url::parse(url).is_ok_and(is_plain) {
            return Err(Error::Settings(
                "The URL of the schema registry must begin with https:// or http://, and must not contain a user or password."
                    .to_owned(),
            ));
        }
        let login = user_info
            .map(|text| text.split_once(':').unwrap_or((text, "")))
            .map(|(user, password)| (user.to_owned(), password.to_owned()));
        let client =
            lockgate_bucket::http::client(CONNECT_TIMEOUT).map_err(|error| Error::Settings(error.to_string()))?;
        Ok(Self::Http { client, url: url.trim_end_matches('/').to_owned(), login })
    }

    /// The status and the body of the response.
    pub(super) async fn send(&self, method: &str, target: &str, body: String) -> Result<(u16, Bytes)> {
        match self {
            Self::Broker(admin) => {
                let mut field = admin.query_registry(format!("{method} {target} {body}").into()).await?;
                Ok((field.try_get_u16().unwrap_or_default(), field))
            }
            Self::Http { client, url, login } => {
                let request = client.request(
                    method.parse().expect("methods are constants"),
                    format!("{url}{}", target.trim_end_matches('/')),
                );
                let request =
                    login.iter().fold(request, |request, (user, password)| request.basic_auth(user, Some(password)));
                let failed = |error: reqwest::Error| {
                    let causes = std::iter::successors(Some(&error as &dyn std::error::Error), |error| error.source());
                    Error::Store {
                        what: "schema registry",
                        place: url.clone(),
                        reason: causes.last().map(ToString::to_string).unwrap_or_default(),
                    }
                };
                let response =
                    request.header(CONTENT_TYPE, super::MEDIA_TYPE).body(body).send().await.map_err(failed)?;
                Ok((response.status().as_u16(), response.bytes().await.map_err(failed)?))
            }
        }
    }
}
