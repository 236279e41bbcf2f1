//! `az://`: Azure Blob Storage.

use std::sync::Arc;

use object_store::ObjectStore;
use object_store::azure::MicrosoftAzureBuilder;

use super::credentials::{Variables, azure};
use super::http::StoreHttpConnector;
use super::url::OpenError;
use super::{is_http, retry_config, setup_error};

pub(super) async fn open(
    account: &str,
    container: &str,
    endpoint: Option<&str>,
    variables: &Variables,
) -> Result<Arc<dyn ObjectStore>, OpenError> {
    let mut builder = MicrosoftAzureBuilder::new();
    for (key, value) in variables.options("AZURE_") {
        builder = builder.with_config(key, value);
    }
    builder = builder
        .with_account(account)
        .with_container_name(container)
        .with_http_connector(StoreHttpConnector)
        .with_retry(retry_config());
    if let Some(endpoint) = endpoint {
        builder = builder.with_endpoint(endpoint.to_owned()).with_allow_http(is_http(endpoint));
    }
    let builder = azure::with_credentials(builder, variables).await?;
    Ok(Arc::new(builder.build().map_err(setup_error)?))
}
