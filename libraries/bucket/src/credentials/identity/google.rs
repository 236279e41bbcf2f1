//! ID tokens of the service account of a Google Cloud instance, pod or service.

use lockgate_common::Secret;

use super::{get_request, metadata_client};
use crate::credentials::token_service::checked_token;
use crate::credentials::{Variables, metadata};
use crate::error::Result;

const ADVICE: &str = "outside Google Cloud, use `gcloud auth print-identity-token` as the token command";

pub(super) async fn token(audience: &str, variables: &Variables) -> Result<Secret> {
    let host = variables.first(&["GCE_METADATA_HOST", "GCE_METADATA_ROOT", "GCE_METADATA_IP"]).map(|(_, host)| host);
    let address = host.unwrap_or(metadata::ADDRESS);
    let url = format!("http://{address}/computeMetadata/v1/instance/service-accounts/default/identity");
    // Only the full format has the account's email address.
    let request = get_request(&url, &[("audience", audience), ("format", "full")], ("Metadata-Flavor", "Google"))?;
    let body = metadata_client(host, ADVICE).await?.text(&request, &[]).await?;
    checked_token(body.trim()).map(Secret::new)
}
