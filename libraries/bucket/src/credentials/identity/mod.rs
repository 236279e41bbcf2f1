//! Lets a program log in to brokers with its cloud identity: with a token from the cloud, or by signing with AWS keys.

mod aws;
mod azure;
mod google;

use hyper::Request;
use lockgate_common::Secret;
use object_store::client::HttpRequest;
use url::Url;

pub use self::aws::{AwsKeySource, AwsKeys};
use super::command::{self, CommandError};
use super::token_service::{TokenClient, with_body};
use super::{Variables, metadata};
use crate::error::{Result, SetupError};

/// Where a token with the program's identity comes from.
#[derive(Debug)]
pub enum CloudIdentity {
    Aws(AwsKeySource),
    Azure(Variables),
    Google(Variables),
}

impl CloudIdentity {
    /// A new JSON Web Token for this audience. No error contains a secret.
    pub async fn token(&self, audience: &str) -> Result<Secret> {
        match self {
            Self::Aws(source) => source.web_identity_token(audience).await,
            Self::Azure(variables) => azure::token(audience, variables).await,
            Self::Google(variables) => google::token(audience, variables).await,
        }
    }
}

/// Runs a shell command line and returns its output. No error shows the line or its messages, which may hold a secret.
pub async fn command_output(line: &Secret) -> Result<Secret> {
    match command::run_shell(&Variables::of_process(), line.expose()).await {
        Ok(output) => Ok(Secret::new(output)),
        Err(CommandError::NotInstalled) => Err(SetupError::invalid("there is no sh to run it")),
        Err(CommandError::Failed(reason)) => Err(SetupError::Invalid(format!("{reason}; run it to see why"))),
    }
}

/// A client for the metadata service at `endpoint`, or else at its usual address. If the service cannot be reached, the
/// error ends with `advice`.
async fn metadata_client(endpoint: Option<&str>, advice: &str) -> Result<TokenClient> {
    if !metadata::is_reachable(endpoint).await {
        return Err(SetupError::Invalid(format!("{} cannot be reached; {advice}", metadata::NAME_IN_ERRORS)));
    }
    TokenClient::for_metadata()
}

fn get_request(url: &str, query: &[(&str, &str)], header: (&str, &str)) -> Result<HttpRequest> {
    let url = Url::parse_with_params(url, query).map_err(|error| {
        SetupError::Invalid(format!("the address of {} is not valid ({error})", metadata::NAME_IN_ERRORS))
    })?;
    let (header_name, header_value) = header;
    with_body(Request::get(url.as_str()).header(header_name, header_value), String::new())
}
