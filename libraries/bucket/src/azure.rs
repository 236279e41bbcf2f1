//! `az://`: Azure Blob Storage.

use std::sync::Arc;

use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::client::HttpConnector;
use object_store::path::Path;
use object_store::{ClientOptions, ObjectStore};
use url::Url;

use super::azure_deletions::{BlobDeleter, SingleDeletionStore};
use super::credentials::files::with_current_credentials;
use super::credentials::rights::RightsCheck;
use super::credentials::{CredentialChain, Variables, terraform};
use super::http::SharedHttpConnector;
use super::url::OpenError;
use super::{is_http, retry_config, setup_error};
use crate::error::{Result, SetupError};

/// Where object_store expects an emulator.
const EMULATOR_URL: &str = "http://127.0.0.1:10000";

pub(super) async fn open(
    account: &str,
    container: &str,
    endpoint: Option<&str>,
    prefix: &Path,
    variables: &Variables,
    chain: CredentialChain,
) -> Result<Arc<dyn ObjectStore>, OpenError> {
    let mut builder = MicrosoftAzureBuilder::new();
    for (key, value) in variables.options("AZURE_") {
        builder = builder.with_config(key, value);
    }
    let connector = SharedHttpConnector::default();
    builder = builder
        .with_account(account)
        .with_container_name(container)
        .with_http_connector(connector.clone())
        .with_retry(retry_config());
    if let Some(endpoint) = endpoint {
        builder = builder.with_endpoint(endpoint.to_owned()).with_allow_http(is_http(endpoint));
    }

    // New credentials are tested with stores that are built like this one, so the reloader gets `open_store` too.
    let container_url = container_url(&builder, account, container, variables)?;
    let account = account.to_owned();
    let open_store = move |builder| build(builder, &connector, &account, &container_url);
    let builder = match chain {
        CredentialChain::Standard(user) => {
            with_current_credentials(builder, variables, RightsCheck::new(user, prefix), open_store.clone()).await?
        }
        CredentialChain::Terraform => builder.with_credentials(terraform::azure::credentials(variables).await?),
    };
    Ok(open_store(builder)?)
}

/// Builds a store that deletes each blob with a request of its own.
fn build(
    builder: MicrosoftAzureBuilder,
    connector: &SharedHttpConnector,
    account: &str,
    container_url: &Url,
) -> Result<Arc<dyn ObjectStore>> {
    let store = builder.clone().build().map_err(setup_error)?;
    let is_signed = !is_enabled(&builder, AzureConfigKey::SkipSignature);
    let deleter = BlobDeleter {
        client: connector.connect(&ClientOptions::default()).map_err(setup_error)?,
        account: account.to_owned(),
        container_url: container_url.clone(),
        credentials: is_signed.then(|| store.credentials().clone()),
    };
    Ok(Arc::new(SingleDeletionStore { store, deleter: Arc::new(deleter) }))
}

/// The URL to which the builder's store sends its requests. The store does not expose it.
fn container_url(
    builder: &MicrosoftAzureBuilder,
    account: &str,
    container: &str,
    variables: &Variables,
) -> Result<Url> {
    let is_emulator = is_enabled(builder, AzureConfigKey::UseEmulator);
    let service = if is_emulator {
        variables.get("AZURITE_BLOB_STORAGE_URL").unwrap_or(EMULATOR_URL).to_owned()
    } else if let Some(endpoint) = builder.get_config_value(&AzureConfigKey::Endpoint) {
        endpoint
    } else if is_enabled(builder, AzureConfigKey::UseFabricEndpoint) {
        format!("https://{account}.blob.fabric.microsoft.com")
    } else {
        format!("https://{account}.blob.core.windows.net")
    };

    let invalid = || SetupError::invalid("the store's endpoint is not an http:// or https:// URL");
    let mut url = Url::parse(&service).map_err(|_| invalid())?;
    let segments: &[&str] = if is_emulator { &[account, container] } else { &[container] };
    url.path_segments_mut().map_err(|()| invalid())?.extend(segments);
    Ok(url)
}

/// Whether a boolean setting is true, in any spelling that object_store accepts.
fn is_enabled(builder: &MicrosoftAzureBuilder, key: AzureConfigKey) -> bool {
    let value = builder.get_config_value(&key).unwrap_or_default().to_ascii_lowercase();
    matches!(&*value, "1" | "true" | "on" | "yes" | "y")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn container_url_follows_the_settings() {
        let variables = Variables::from([("AZURITE_BLOB_STORAGE_URL", "http://127.0.0.1:1")]);
        for (key, value, expected) in [
            (AzureConfigKey::UseEmulator, "false", "https://acc.blob.core.windows.net/box"),
            (AzureConfigKey::UseEmulator, "Yes", "http://127.0.0.1:1/acc/box"),
            (AzureConfigKey::UseFabricEndpoint, "1", "https://acc.blob.fabric.microsoft.com/box"),
            (AzureConfigKey::Endpoint, "http://127.0.0.1:2/acc", "http://127.0.0.1:2/acc/box"),
        ] {
            let builder = MicrosoftAzureBuilder::new().with_config(key, value);
            assert_eq!(container_url(&builder, "acc", "box", &variables).expect("a URL").as_str(), expected);
        }
    }
}
