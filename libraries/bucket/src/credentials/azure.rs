//! Finds credentials for Azure Blob Storage. It tries environment variables (including workload identity), then the
//! az command, and then the machine's managed identity.

use std::time::{Duration, SystemTime};

use lockgate_common::Secret;
use object_store::azure::{AzureConfigKey, AzureCredential, MicrosoftAzureBuilder};
use serde::Deserialize;

use super::command::{self, CommandError};
use super::files::CredentialFiles;
use super::renewing::{NewCredential, RenewingProvider, lifetime_until};
use super::{CredentialSearch, Variables, metadata};
use crate::error::{Result, SetupError};
use crate::setup_error;

const ADVICE: &str = "log in with `az login`";
const COMMAND_ARGS: [&str; 6] =
    ["account", "get-access-token", "--resource", "https://storage.azure.com/", "--output", "json"];
/// Azure's own libraries use the same one.
pub(super) const METADATA_HOST_VARIABLE: &str = "AZURE_POD_IDENTITY_AUTHORITY_HOST";
/// The shortest lifetime of a token. It is assumed for old versions of the az command, which print no `expires_on`.
const SHORTEST_LIFETIME: Duration = Duration::from_secs(300);

/// Finds the credentials, as [`super::files::StoreBuilder::find_credentials`] describes.
pub(crate) async fn with_credentials(
    builder: MicrosoftAzureBuilder,
    variables: &Variables,
    files: &mut CredentialFiles,
) -> Result<MicrosoftAzureBuilder> {
    if is_complete(&builder) {
        let token_file = builder.get_config_value(&AzureConfigKey::FederatedTokenFile);
        *files = CredentialFiles::of_token("AZURE_FEDERATED_TOKEN_FILE", token_file.as_deref())?;
        return Ok(builder);
    }
    if let Some(endpoint) = variables.get("IDENTITY_ENDPOINT") {
        return Ok(builder.with_msi_endpoint(endpoint));
    }

    let mut search = CredentialSearch::default();
    search.skip("AZURE_… variables", "no key, token, secret or federated token");
    match RenewingProvider::start_with(variables.clone(), fetch_by_command).await {
        Ok(provider) => return Ok(builder.with_credentials(provider)),
        // The search goes on: an Azure machine may have the command without a login, and still have an identity.
        Err(reason) => search.skip("the az command", &reason.to_string()),
    }

    let host = variables.get(METADATA_HOST_VARIABLE);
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

/// Whether the builder's settings already say how to authenticate, so that no search is needed.
fn is_complete(builder: &MicrosoftAzureBuilder) -> bool {
    use AzureConfigKey as Key;

    let credential_keys = [Key::AccessKey, Key::Token, Key::SasKey, Key::ClientSecret, Key::FederatedTokenFile];
    let source_keys = [Key::CredentialType, Key::MsiEndpoint, Key::FabricTokenServiceUrl];
    let flag_keys = [Key::SkipSignature, Key::UseEmulator, Key::UseAzureCli];
    credential_keys.iter().chain(&source_keys).any(|key| builder.get_config_value(key).is_some())
        || flag_keys.iter().any(|key| builder.get_config_value(key).as_deref() == Some("true"))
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
        CommandError::NotInstalled => SetupError::invalid("not installed"),
        CommandError::Failed(reason) => SetupError::Invalid(reason),
    })?;
    let printed: PrintedCredential = serde_json::from_str(&output).map_err(|error| {
        SetupError::Invalid(format!(
            "unexpected content at line {}, column {} of its output",
            error.line(),
            error.column()
        ))
    })?;

    let lifetime = match printed.expires_on {
        Some(seconds) => lifetime_until(SystemTime::UNIX_EPOCH + Duration::from_secs(seconds)),
        None => SHORTEST_LIFETIME,
    };
    let credential = AzureCredential::BearerToken(printed.access_token.expose().to_owned());
    Ok(NewCredential { credential, lifetime: Some(lifetime) })
}
