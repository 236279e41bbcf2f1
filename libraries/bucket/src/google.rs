//! `gs://`: Google Cloud Storage.

use std::path::Path;
use std::sync::Arc;

use object_store::ObjectStore;
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};

use super::credentials::files::with_current_credentials;
use super::credentials::rights::RightsCheck;
use super::credentials::{CredentialChain, Variables, google, terraform};
use super::http::StoreHttpConnector;
use super::url::OpenError;
use super::{SetupError, retry_config, setup_error};

pub(super) async fn open(
    bucket: &str,
    endpoint: Option<&str>,
    prefix: &object_store::path::Path,
    variables: &Variables,
    chain: CredentialChain,
) -> Result<Arc<dyn ObjectStore>, OpenError> {
    // Batches belong to the JSON API. All other requests use the XML API, so an endpoint has to offer only that.
    let mut builder = GoogleCloudStorageBuilder::new().with_disable_bulk_delete(true);
    for (key, value) in variables.options("GOOGLE_") {
        builder = match key {
            GoogleConfigKey::ServiceAccountKey => builder.with_service_account_key(google::normalized_account(value)?),
            GoogleConfigKey::ServiceAccount if chain == CredentialChain::Terraform => {
                google::with_account_file(builder, Path::new(value))?
            }
            // These keys name files, which the search for credentials below reads itself.
            GoogleConfigKey::ServiceAccount | GoogleConfigKey::ApplicationCredentials => builder,
            key => builder.with_config(key, value),
        };
    }
    builder = builder.with_bucket_name(bucket).with_http_connector(StoreHttpConnector).with_retry(retry_config());
    if let Some(endpoint) = endpoint {
        builder = builder.with_base_url(endpoint);
    }

    let builder = match chain {
        CredentialChain::Standard(user) => {
            with_current_credentials(builder, variables, RightsCheck::new(user, prefix), build).await?
        }
        CredentialChain::Terraform => {
            let credentials = terraform::google::credentials(&builder, variables).await?;
            builder.with_credentials(credentials)
        }
    };
    Ok(build(builder)?)
}

fn build(builder: GoogleCloudStorageBuilder) -> Result<Arc<dyn ObjectStore>, SetupError> {
    Ok(Arc::new(builder.build().map_err(setup_error)?))
}
