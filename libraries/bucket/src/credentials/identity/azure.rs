//! Access tokens of an Azure workload identity or managed identity.

use std::path::Path;

use lockgate_common::{Secret, text};
use serde::Deserialize;

use super::{get_request, metadata_client};
use crate::credentials::azure::METADATA_HOST_VARIABLE;
use crate::credentials::token_service::{TokenClient, form_request};
use crate::credentials::{Variables, metadata};
use crate::error::{Result, SetupError};

const ADVICE: &str = "outside Azure, use `az account get-access-token` as the token command";
const CLIENT_ID: &str = "AZURE_CLIENT_ID";
const FEDERATED_TOKEN: &str = "AZURE_FEDERATED_TOKEN_FILE";
const DEFAULT_AUTHORITY: &str = "https://login.microsoftonline.com";

#[derive(Deserialize)]
struct TokenResponse {
    access_token: Secret,
}

pub(super) async fn token(audience: &str, variables: &Variables) -> Result<Secret> {
    let response = match variables.get(FEDERATED_TOKEN) {
        Some(file) => workload_token(Path::new(file), audience, variables).await?,
        None => managed_token(audience, variables).await?,
    };
    Ok(response.access_token)
}

/// Exchanges the token of a Kubernetes service account.
async fn workload_token(file: &Path, audience: &str, variables: &Variables) -> Result<TokenResponse> {
    let required = |name: &str| {
        variables.get(name).ok_or_else(|| SetupError::Invalid(format!("{FEDERATED_TOKEN} is set without {name}")))
    };
    let assertion = text::read_secret(file).map_err(SetupError::unreadable(FEDERATED_TOKEN))?;
    let authority = variables.get("AZURE_AUTHORITY_HOST").unwrap_or(DEFAULT_AUTHORITY).trim_end_matches('/');
    let url = format!("{authority}/{}/oauth2/v2.0/token", required("AZURE_TENANT_ID")?);

    let scope = format!("{audience}/.default");
    let fields = [
        ("grant_type", "client_credentials"),
        ("client_id", required(CLIENT_ID)?),
        ("client_assertion_type", "urn:ietf:params:oauth:client-assertion-type:jwt-bearer"),
        ("client_assertion", assertion.as_str()),
        ("scope", scope.as_str()),
    ];
    let request = form_request(&url, &fields)?;
    TokenClient::new()?.json(&request, &[assertion.as_str()]).await
}

/// Gets a token of the managed identity of this machine or app.
async fn managed_token(audience: &str, variables: &Variables) -> Result<TokenResponse> {
    // App Service and Container Apps have their own token service in place of the metadata service.
    if let Some(url) = variables.get("IDENTITY_ENDPOINT")
        && let Some(secret) = variables.get("IDENTITY_HEADER")
    {
        let query = managed_token_query("2019-08-01", audience, variables);
        let request = get_request(url, &query, ("X-IDENTITY-HEADER", secret))?;
        return TokenClient::for_metadata()?.json(&request, &[secret]).await;
    }

    let host = variables.get(METADATA_HOST_VARIABLE);
    let base = match host {
        Some(url) => url.trim_end_matches('/').to_owned(),
        None => format!("http://{}", metadata::ADDRESS),
    };
    let url = format!("{base}/metadata/identity/oauth2/token");
    let query = managed_token_query("2018-02-01", audience, variables);
    let request = get_request(&url, &query, ("Metadata", "true"))?;
    metadata_client(host, ADVICE).await?.json(&request, &[]).await
}

fn managed_token_query<'a>(
    api_version: &'a str,
    audience: &'a str,
    variables: &'a Variables,
) -> Vec<(&'a str, &'a str)> {
    let mut query = vec![("api-version", api_version), ("resource", audience)];
    if let Some(id) = variables.get(CLIENT_ID) {
        query.push(("client_id", id));
    }
    query
}
