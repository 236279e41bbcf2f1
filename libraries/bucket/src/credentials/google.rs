//! Finds credentials for Google Cloud Storage. It tries `GOOGLE_…` variables, then the application-default credentials,
//! and then the machine's identity.

use std::path::{Path, PathBuf};
use std::time::Duration;

use lockgate_common::{pem, text};
use object_store::gcp::{GcpCredential, GcpCredentialProvider, GoogleCloudStorageBuilder, GoogleConfigKey};
use serde::Deserialize;

use super::command::{self, CommandError};
use super::files::CredentialFiles;
use super::renewing::{NewCredential, RenewingProvider};
use super::{CredentialSearch, Variables, metadata};
use crate::error::{Result, SetupError};
use crate::setup_error;

const ADVICE: &str = "log in with `gcloud auth application-default login`";
const COMMAND_ARGS: [&str; 3] = ["auth", "application-default", "print-access-token"];
/// gcloud prints no expiry. A token lasts an hour, but may not be new.
const ASSUMED_GCLOUD_TOKEN_LIFETIME: Duration = Duration::from_secs(600);

/// Finds the credentials, as [`super::files::StoreBuilder::find_credentials`] describes.
pub(crate) async fn with_credentials(
    builder: GoogleCloudStorageBuilder,
    variables: &Variables,
    files: &mut CredentialFiles,
) -> Result<GoogleCloudStorageBuilder> {
    if let Some(path) = account_file_path(variables) {
        *files = CredentialFiles::of([path]);
        return with_account_file(builder, Path::new(path));
    }
    if is_complete(&builder) {
        return Ok(builder);
    }
    if let Some(path) = application_credentials_path(variables) {
        *files = CredentialFiles::of([&path]);
        return with_credentials_file(builder, &path, variables).await;
    }
    with_machine_identity(builder, variables).await
}

/// The last resort: the credentials that the machine's metadata service hands out.
async fn with_machine_identity(
    builder: GoogleCloudStorageBuilder,
    variables: &Variables,
) -> Result<GoogleCloudStorageBuilder> {
    let mut tried_places = CredentialSearch::default();
    tried_places.skip("application-default credentials", "there are none");

    let metadata_host =
        ["GCE_METADATA_HOST", "GCE_METADATA_ROOT", "GCE_METADATA_IP"].iter().find_map(|name| variables.get(name));
    // The store is built only to get its credential provider, which `instance_identity` tries out.
    let store = builder.clone().build().map_err(setup_error)?;
    let provider = metadata::instance_identity(metadata_host, store.credentials(), tried_places, ADVICE).await?;
    Ok(builder.with_credentials(provider))
}

/// The path of the service account's key file, if the variables name one. Several variables can set the account, as a
/// path or as the key itself. The last one in alphabetical order counts.
fn account_file_path(variables: &Variables) -> Option<&str> {
    let mut path = None;
    for (key, value) in variables.options("GOOGLE_") {
        match key {
            GoogleConfigKey::ServiceAccount => path = Some(value),
            // The key itself overrides an earlier path.
            GoogleConfigKey::ServiceAccountKey => path = None,
            _ => {}
        }
    }
    path
}

/// The file with the application-default credentials: the one that the variable names, or else gcloud's, if it exists.
fn application_credentials_path(variables: &Variables) -> Option<PathBuf> {
    if let Some(path) = variables.get("GOOGLE_APPLICATION_CREDENTIALS") {
        return Some(PathBuf::from(path));
    }

    let gcloud_path = match variables.get("CLOUDSDK_CONFIG") {
        Some(folder) => Some(Path::new(folder).join("application_default_credentials.json")),
        None => variables.at_home(".config/gcloud/application_default_credentials.json"),
    };
    gcloud_path.filter(|path| path.exists())
}

/// Whether the builder's settings already say how to authenticate, so that no search is needed.
fn is_complete(builder: &GoogleCloudStorageBuilder) -> bool {
    let credential_keys =
        [GoogleConfigKey::ServiceAccount, GoogleConfigKey::ServiceAccountKey, GoogleConfigKey::BearerToken];
    credential_keys.iter().any(|key| builder.get_config_value(key).is_some())
        || builder.get_config_value(&GoogleConfigKey::SkipSignature).as_deref() == Some("true")
}

/// Adds the key from the file of a service account, which `GOOGLE_SERVICE_ACCOUNT` names.
pub(crate) fn with_account_file(builder: GoogleCloudStorageBuilder, path: &Path) -> Result<GoogleCloudStorageBuilder> {
    let text = text::read(path)
        .map_err(SetupError::unreadable(format!("the key of the service account in {}", path.display())))?;
    Ok(builder.with_service_account_key(normalized_account(&text)?))
}

/// Validates the private key in a service account's JSON, and returns the JSON with the key rewritten as regular PEM.
/// A damaged key must not reach object_store, whose error would quote it.
pub(crate) fn normalized_account(json: &str) -> Result<String> {
    let unusable =
        |reason: String| SetupError::Invalid(reason).context("the key of the Google service account cannot be used");
    let mut account: serde_json::Map<String, serde_json::Value> = serde_json::from_str(json)
        .map_err(|error| unusable(format!("it is not a valid JSON key file (line {})", error.line())))?;

    // `disable_oauth` is for emulators, which need no valid key.
    let is_for_emulator = account.get("disable_oauth").and_then(serde_json::Value::as_bool) == Some(true);
    if !is_for_emulator && let Some(serde_json::Value::String(key)) = account.get_mut("private_key") {
        let parsed_key = pem::private_key(key).map_err(|error| unusable(error.to_string()))?;
        *key = pem::private_key_text(&parsed_key);
    }
    serde_json::to_string(&account).map_err(|error| unusable(error.to_string()))
}

async fn with_credentials_file(
    builder: GoogleCloudStorageBuilder,
    path: &Path,
    variables: &Variables,
) -> Result<GoogleCloudStorageBuilder> {
    #[derive(Deserialize)]
    struct CredentialType {
        r#type: String,
    }

    let place = format!("the application-default credentials in {}", path.display());
    let text = text::read(path).map_err(SetupError::unreadable(&place))?;
    let CredentialType { r#type: kind } = serde_json::from_str(&text).map_err(|error| {
        SetupError::Invalid(format!("{place} cannot be used: unexpected content at line {}", error.line()))
    })?;

    match &*kind {
        "service_account" => Ok(builder.with_service_account_key(normalized_account(&text)?)),
        "authorized_user" => Ok(builder.with_application_credentials(path.display().to_string())),
        // Other types, such as a federated or an impersonated identity, need the gcloud command.
        _ => {
            let provider = command_credentials(variables).await;
            let provider = provider.map_err(|error| error.context(format!("{place} ({kind}) cannot be used")))?;
            Ok(builder.with_credentials(provider))
        }
    }
}

pub(super) async fn command_credentials(variables: &Variables) -> Result<GcpCredentialProvider> {
    Ok(RenewingProvider::start_with(variables.clone(), fetch_by_command).await?)
}

async fn fetch_by_command(variables: Variables) -> Result<NewCredential<GcpCredential>> {
    let output = command::query(&variables, "gcloud", &COMMAND_ARGS).await.map_err(|error| match error {
        CommandError::NotInstalled => SetupError::invalid("they need the gcloud command, which is not installed"),
        CommandError::Failed(reason) => {
            SetupError::Invalid(format!("`gcloud {}` says: {reason}", COMMAND_ARGS.join(" ")))
        }
    })?;
    match output.trim() {
        "" => Err(SetupError::invalid("the gcloud command prints no token")),
        token => Ok(NewCredential {
            credential: GcpCredential { bearer: token.to_owned() },
            lifetime: Some(ASSUMED_GCLOUD_TOKEN_LIFETIME),
        }),
    }
}
