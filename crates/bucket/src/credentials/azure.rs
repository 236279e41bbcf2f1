//! Credentials for Azure Blob Storage: the environment with workload identity, the az command, the machine's identity.

use std::time::{Duration, SystemTime};

use lockgate_common::Secret;
use object_store::azure::{AzureConfigKey, AzureCredential, MicrosoftAzureBuilder};
use serde::Deserialize;

use super::command::{self, CommandError};
use super::files::CredentialFiles;
use super::renewing::{NewCredential, RenewingProvider, lifetime_until};
use super::{CredentialSearch, Variables, metadata};
use crate::error::Result;
use crate::setup_error;

const ADVICE: &str = "log in with `az login`";
const COMMAND_ARGS: [&str; 6] =
    ["account", "get-access-token", "--resource", "https://storage.azure.com/", "--output", "json"];
/// The variable that Azure's own libraries use.
pub(super) const METADATA_HOST: &str = "AZURE_POD_IDENTITY_AUTHORITY_HOST";
/// Old versions of the az command tell the end of a token in local time only. No token is valid for less.
const SHORTEST_LIFETIME: Duration = Duration::from_secs(300);

/// Adds the credentials that the builder does not find by itself, and sets `files` to those that they come from.
pub(crate) async fn with_credentials(
    builder: MicrosoftAzureBuilder,
    variables: &Variables,
    files: &mut CredentialFiles,
) -> Result<MicrosoftAzureBuilder> {
    if is_complete(&builder) {
        *files = CredentialFiles::of(builder.get_config_value(&AzureConfigKey::FederatedTokenFile));
        return Ok(builder);
    }
    if let Some(endpoint) = variables.get("IDENTITY_ENDPOINT") {
        return Ok(builder.with_msi_endpoint(endpoint));
    }

    let mut search = CredentialSearch::default();
    search.skip("AZURE_… variables", "no key, token, secret or federated token");
    match RenewingProvider::start_with(variables.clone(), fetch_by_command).await {
        Ok(provider) => return Ok(builder.with_credentials(provider)),
        // On a machine of Azure the command may be installed without a login.
        Err(reason) => search.skip("the az command", &reason.to_string()),
    }

    let host = variables.get(METADATA_HOST);
    let builder = match host {
        Some(host) => {
            builder.with_msi_endpoint(format!("{}/metadata/identity/oauth2/token", host.trim_end_matches('/')))
        }
        None => builder,
    };
    let store = builder.clone().build().map_err(setup_error)?;
    let provider = metadata::instance_identity(host, store.credentials(), search, ADVICE).await?;
    Ok(builder.with_credentials(provider))
}

/// Whether the environment has credentials.
fn is_complete(builder: &MicrosoftAzureBuilder) -> bool {
    use AzureConfigKey as Key;
    let given = [Key::AccessKey, Key::Token, Key::SasKey, Key::ClientSecret, Key::FederatedTokenFile];
    let chosen = [Key::CredentialType, Key::MsiEndpoint, Key::FabricTokenServiceUrl];
    let switched = [Key::SkipSignature, Key::UseEmulator, Key::UseAzureCli];
    given.iter().chain(&chosen).any(|key| builder.get_config_value(key).is_some())
        || switched.iter().any(|key| builder.get_config_value(key).as_deref() == Some("true"))
}

#[derive(Deserialize)]
struct PrintedCredential {
    #[serde(rename = "accessToken")]
    access_token: Secret,
    /// The time of expiry, in seconds since 1970.
    expires_on: Option<u64>,
}

async fn fetch_by_command(variables: Variables) -> Result<NewCredential<AzureCredential>> {
    let output = command::query(&variables, "az", &COMMAND_ARGS).await.map_err(|error| match error {
        CommandError::NotInstalled => "not installed".to_owned(),
        CommandError::Failed(reason) => reason,
    })?;
    let printed: PrintedCredential = serde_json::from_str(&output).map_err(|error| {
        format!("unexpected content at line {}, column {} of its output", error.line(), error.column())
    })?;

    let lifetime = match printed.expires_on {
        Some(seconds) => lifetime_until(SystemTime::UNIX_EPOCH + Duration::from_secs(seconds)),
        None => SHORTEST_LIFETIME,
    };
    let credential = AzureCredential::BearerToken(printed.access_token.expose().to_owned());
    Ok(NewCredential { credential, lifetime: Some(lifetime) })
}
