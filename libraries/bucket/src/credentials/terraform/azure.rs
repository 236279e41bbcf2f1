//! A service principal from the `ARM_…` variables of the provider `azurerm`, with a secret or with OpenID Connect.

use std::path::Path;

use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE};
use hyper::{Method, Request};
use lockgate_common::{Secret, text};
use object_store::azure::{AzureCredential, AzureCredentialProvider, authority_hosts};
use serde::Deserialize;
use url::Url;

use crate::credentials::Variables;
use crate::credentials::renewing::{NewCredential, RenewingProvider};
use crate::credentials::token_service::{TokenClient, with_body};
use crate::error::{Result, SetupError};

const SCOPE: &str = "https://storage.azure.com/.default";
const ASSERTION_TYPE: &str = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer";
const DEFAULT_FEDERATION_AUDIENCE: &str = "api://AzureADTokenExchange";

// The variables with which a pipeline requests an OIDC token. In each list, the first one that is set counts.
const REQUEST_URL: [&str; 3] = ["ARM_OIDC_REQUEST_URL", "ACTIONS_ID_TOKEN_REQUEST_URL", "SYSTEM_OIDCREQUESTURI"];
const REQUEST_TOKEN: [&str; 3] = ["ARM_OIDC_REQUEST_TOKEN", "ACTIONS_ID_TOKEN_REQUEST_TOKEN", "SYSTEM_ACCESSTOKEN"];
const SERVICE_CONNECTION: [&str; 2] =
    ["ARM_ADO_PIPELINE_SERVICE_CONNECTION_ID", "ARM_OIDC_AZURE_SERVICE_CONNECTION_ID"];

pub(crate) fn is_configured(variables: &Variables) -> bool {
    variables.has("ARM_CLIENT_ID") || variables.has("ARM_CLIENT_ID_FILE_PATH")
}

/// Fetches a first token, and returns a provider that renews it.
pub(crate) async fn credentials(variables: &Variables) -> Result<AzureCredentialProvider> {
    let fetch_arguments = (TokenClient::new()?, variables.clone());
    let provider =
        RenewingProvider::start_with(fetch_arguments, |(client, variables)| fetch_token(client, variables)).await;
    Ok(provider.map_err(|error| error.context("the credentials of ARM_CLIENT_ID cannot be obtained"))?)
}

/// How the service principal proves its identity.
enum Proof {
    ClientSecret,
    OidcToken,
}

async fn fetch_token(client: TokenClient, variables: Variables) -> Result<NewCredential<AzureCredential>> {
    let client_id = value_or_file(&variables, "ARM_CLIENT_ID")?.unwrap_or_default();
    let tenant = variables.get("ARM_TENANT_ID").ok_or_else(|| SetupError::invalid("ARM_TENANT_ID is not set"))?;
    let url = format!("{}/{tenant}/oauth2/v2.0/token", authority_host(&variables)?);

    let (proof, secret) = match value_or_file(&variables, "ARM_CLIENT_SECRET")? {
        Some(secret) => (Proof::ClientSecret, secret),
        None => (Proof::OidcToken, oidc_token(&client, &variables).await?),
    };

    let mut fields = vec![("grant_type", "client_credentials"), ("client_id", &*client_id), ("scope", SCOPE)];
    match proof {
        Proof::ClientSecret => fields.push(("client_secret", secret.as_str())),
        Proof::OidcToken => {
            fields.push(("client_assertion_type", ASSERTION_TYPE));
            fields.push(("client_assertion", secret.as_str()));
        }
    }

    let secrets_to_redact = [secret.as_str()];
    let token = client.access_token(&url, &fields, &secrets_to_redact).await?;
    Ok(token.map(AzureCredential::BearerToken))
}

fn authority_host(variables: &Variables) -> Result<&str> {
    if let Some(host) = variables.get("AZURE_AUTHORITY_HOST") {
        return Ok(host.trim_end_matches('/'));
    }
    match &*variables.get("ARM_ENVIRONMENT").unwrap_or("public").to_ascii_lowercase() {
        "public" | "global" => Ok(authority_hosts::AZURE_PUBLIC_CLOUD),
        "usgovernment" | "usgovernmentl4" | "usgovernmentl5" | "dod" => Ok(authority_hosts::AZURE_GOVERNMENT),
        "china" => Ok(authority_hosts::AZURE_CHINA),
        other => Err(SetupError::Invalid(format!(
            "ARM_ENVIRONMENT {other:?} is not known; set AZURE_AUTHORITY_HOST to its login URL"
        ))),
    }
}

/// The variable `name`, or the content of the file in `<name>_FILE_PATH`. Files are read for each token, since they are rotated.
fn value_or_file(variables: &Variables, name: &str) -> Result<Option<String>> {
    if let Some(value) = variables.get(name) {
        return Ok(Some(value.to_owned()));
    }

    let path_name = format!("{name}_FILE_PATH");
    let Some(path) = variables.get(&path_name) else { return Ok(None) };
    // The error does not name the path: the variable may contain the secret by mistake.
    let text = text::read(Path::new(path)).map_err(SetupError::unreadable(format!("the file in {path_name}")))?;
    Ok(Some(text.trim().to_owned()))
}

/// Finds or requests an OIDC token, unless `ARM_USE_OIDC` forbids that. The variable need not be set: the user may have
/// enabled OIDC with `use_oidc` in the block of `azurerm`, which this provider cannot see.
async fn oidc_token(client: &TokenClient, variables: &Variables) -> Result<String> {
    if variables.get("ARM_USE_OIDC").is_some_and(|value| value.eq_ignore_ascii_case("false") || value == "0") {
        return Err(SetupError::invalid("ARM_CLIENT_SECRET is not set, and ARM_USE_OIDC is false"));
    }
    if let Some(token) = value_or_file(variables, "ARM_OIDC_TOKEN")? {
        return Ok(token);
    }

    if let Some((url_variable, url)) = variables.first(&REQUEST_URL)
        && let Some((_, bearer)) = variables.first(&REQUEST_TOKEN)
    {
        let connection = variables.first(&SERVICE_CONNECTION).map(|(_, id)| id);
        let token = request_oidc_token(client, url, bearer, connection).await;
        return token.map_err(|error| error.context(format!("no OIDC token from {url_variable}")));
    }

    if variables.has("ARM_CLIENT_CERTIFICATE") || variables.has("ARM_CLIENT_CERTIFICATE_PATH") {
        return Err(SetupError::invalid(
            "client certificates are not supported; log in with `az login --service-principal`",
        ));
    }
    Err(SetupError::invalid(
        "set ARM_CLIENT_SECRET, ARM_OIDC_TOKEN or ARM_OIDC_TOKEN_FILE_PATH; in GitHub Actions, give the job \
         the permission `id-token: write`; in Azure Pipelines, set SYSTEM_ACCESSTOKEN",
    ))
}

/// Requests an OIDC token from Azure Pipelines if there is a service connection, and otherwise from GitHub Actions.
async fn request_oidc_token(
    client: &TokenClient,
    url: &str,
    bearer: &str,
    service_connection: Option<&str>,
) -> Result<String> {
    #[derive(Deserialize)]
    struct OidcResponse {
        #[serde(alias = "oidcToken")]
        value: Secret,
    }

    let mut url = Url::parse(url).map_err(|error| SetupError::Invalid(format!("it is not a valid URL: {error}")))?;
    let (method, default_parameters) = match service_connection {
        Some(id) => (Method::POST, vec![("api-version", "7.1"), ("serviceConnectionId", id)]),
        None => (Method::GET, vec![("audience", DEFAULT_FEDERATION_AUDIENCE)]),
    };
    for (name, value) in default_parameters {
        if !url.query_pairs().any(|(existing_name, _)| existing_name == name) {
            url.query_pairs_mut().append_pair(name, value);
        }
    }

    let request = Request::builder()
        .method(method)
        .uri(url.as_str())
        .header(AUTHORIZATION, format!("Bearer {bearer}"))
        .header(ACCEPT, "application/json")
        .header(CONTENT_TYPE, "application/json")
        // Azure Pipelines refuses a POST without it.
        .header(CONTENT_LENGTH, 0);
    let request = with_body(request, String::new())?;

    let secrets_to_redact = [bearer];
    let response: OidcResponse = client.json(&request, &secrets_to_redact).await?;
    Ok(response.value.expose().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn authority_host_follows_the_environment() {
        let host = |name| authority_host(&Variables::from([("ARM_ENVIRONMENT", name)])).map(str::to_owned);
        assert_eq!(host("").unwrap(), "https://login.microsoftonline.com");
        assert_eq!(host("USGovernment").unwrap(), "https://login.microsoftonline.us");
        assert_eq!(host("china").unwrap(), "https://login.chinacloudapi.cn");
        assert!(host("stack").is_err_and(|error| error.to_string().contains("AZURE_AUTHORITY_HOST")));
    }
}
