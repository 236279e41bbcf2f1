//! `s3://`: Amazon S3, and what speaks its protocol.

use std::sync::Arc;
use std::time::Duration;

use object_store::ObjectStore;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::path::Path;
use reqwest::StatusCode;

use super::credentials::files::with_current_credentials;
use super::credentials::rights::{RightsCheck, StoreUser};
use super::credentials::{Variables, terraform};
use super::http::{SharedHttpConnector, client};
use super::s3_payloads::{UnsignedPayloadStore, may_be_unsigned};
use super::url::OpenError;
use super::{AwsIdentity, SetupError, is_http, retry_config, setup_error};

const REGION_HEADER: &str = "x-amz-bucket-region";
/// The region for stores that know no regions.
const DEFAULT_REGION: &str = "us-east-1";
/// How the names of directory buckets (S3 Express One Zone) end.
const DIRECTORY_BUCKET_SUFFIX: &str = "--x-s3";

pub(super) fn open(
    builder: AmazonS3Builder,
    prefix: &Path,
    variables: &Variables,
) -> Result<Arc<dyn ObjectStore>, SetupError> {
    if may_be_unsigned(&builder, variables) {
        return UnsignedPayloadStore::open(builder, prefix).map_err(setup_error);
    }
    Ok(Arc::new(builder.build().map_err(setup_error)?))
}

/// A store that copies from the bucket `source` to that of `target`. object_store names its bucket as the source of a
/// copy, and takes the endpoint of a virtual host as it is.
pub(super) fn open_copier(target: AmazonS3Builder, source: &str) -> Option<Arc<dyn ObjectStore>> {
    let setting = |key| target.get_config_value(&key);
    let bucket = setting(AmazonS3ConfigKey::Bucket).filter(|name| !name.ends_with(DIRECTORY_BUCKET_SUFFIX))?;
    let url = match setting(AmazonS3ConfigKey::S3Endpoint).or_else(|| setting(AmazonS3ConfigKey::Endpoint)) {
        Some(_) if setting(AmazonS3ConfigKey::VirtualHostedStyleRequest)? != "false" => return None,
        Some(endpoint) => format!("{}/{bucket}", endpoint.trim_end_matches('/')),
        None => format!("https://s3.{}.amazonaws.com/{bucket}", setting(AmazonS3ConfigKey::Region)?),
    };

    let builder = target.with_config(AmazonS3ConfigKey::S3Endpoint, url).with_virtual_hosted_style_request(true);
    Some(Arc::new(builder.with_bucket_name(source).build().ok()?))
}

/// The settings for a bucket. `identity` replaces the standard credentials.
pub(super) async fn configure(
    bucket: &str,
    region: Option<&str>,
    endpoint: Option<&str>,
    prefix: &Path,
    variables: &Variables,
    user: StoreUser,
    identity: Option<&AwsIdentity>,
) -> Result<AmazonS3Builder, OpenError> {
    let mut builder = AmazonS3Builder::new();
    for (key, value) in variables.options("AWS_") {
        builder = builder.with_config(key, value);
    }
    builder = builder
        .with_bucket_name(bucket)
        .with_http_connector(SharedHttpConnector::default())
        .with_retry(retry_config())
        .with_s3_express(bucket.ends_with(DIRECTORY_BUCKET_SUFFIX));
    if let Some(endpoint) = endpoint {
        builder = builder.with_endpoint(endpoint).with_allow_http(is_http(endpoint));
    }

    let configured = builder.get_config_value(&AmazonS3ConfigKey::Region);
    let is_amazon = [AmazonS3ConfigKey::Endpoint, AmazonS3ConfigKey::S3Endpoint]
        .iter()
        .all(|key| builder.get_config_value(key).is_none());
    let region = match region {
        Some(region) => region.to_owned(),
        None if is_amazon => bucket_region(bucket, configured).await?,
        None => configured.unwrap_or_else(|| DEFAULT_REGION.to_owned()),
    };
    let builder = builder.with_region(region);

    Ok(match identity {
        None => {
            let check = RightsCheck::new(user, prefix);
            let prefix = prefix.clone();
            let settings = variables.clone();
            with_current_credentials(builder, variables, check, move |builder| open(builder, &prefix, &settings))
                .await?
        }
        Some(identity) => {
            let credentials = terraform::aws::credentials(&builder, identity, variables).await?;
            builder.with_credentials(credentials)
        }
    })
}

/// The bucket's region, as reported by S3. `configured` is the region in the environment. The bucket may be in another one, but
/// without internet access the configured region may be the only one that can be reached.
async fn bucket_region(bucket: &str, configured: Option<String>) -> Result<String, OpenError> {
    const HINT: &str = "set it in the URL with ?region=…";
    if bucket.ends_with(DIRECTORY_BUCKET_SUFFIX) {
        return configured.ok_or_else(|| OpenError::Permanent(format!("a directory bucket needs its region; {HINT}")));
    }

    let host = match &configured {
        Some(region) => format!("s3.{region}.amazonaws.com"),
        None => "s3.amazonaws.com".to_owned(),
    };
    // The wildcard in S3's certificate matches only a name without dots.
    let address =
        if bucket.contains('.') { format!("https://{host}/{bucket}") } else { format!("https://{bucket}.{host}") };

    match (fetch_region(&address).await, configured) {
        (Ok(region), _) => Ok(region),
        (Err(RegionError::NoBucket), _) => {
            Err(OpenError::Missing("the bucket does not exist; create it, or correct its name".to_owned()))
        }
        (Err(_), Some(configured)) => Ok(configured),
        (Err(RegionError::Unreachable(reason)), None) => {
            Err(OpenError::Missing(format!("the bucket's region cannot be looked up in S3 ({reason}); {HINT}")))
        }
        (Err(RegionError::Missing), None) => {
            Err(OpenError::Permanent(format!("S3 did not return the bucket's region; {HINT}")))
        }
    }
}

/// Why the region of a bucket is not known.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum RegionError {
    NoBucket,
    Unreachable(String),
    /// S3 did not tell it.
    Missing,
}

/// Asks S3 for the region of a bucket, which it reports without authentication.
pub(super) async fn fetch_region(address: &str) -> Result<String, RegionError> {
    let client = client(Duration::from_secs(3)).map_err(|error| RegionError::Unreachable(error.to_string()))?;
    let response = client.head(address).send().await;
    let response = response.map_err(|error| RegionError::Unreachable(super::read::reason(&error.without_url())))?;
    if response.status() == StatusCode::NOT_FOUND {
        return Err(RegionError::NoBucket);
    }

    let region = response.headers().get(REGION_HEADER).and_then(|region| region.to_str().ok());
    region.map(str::to_owned).ok_or(RegionError::Missing)
}
