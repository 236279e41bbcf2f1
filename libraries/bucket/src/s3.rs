//! `s3://`: Amazon S3 and compatible stores.

use std::sync::Arc;
use std::time::Duration;

use object_store::ObjectStore;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::path::Path;
use reqwest::StatusCode;

use super::credentials::files::with_current_credentials;
use super::credentials::profile::default_region;
use super::credentials::rights::{RightsCheck, StoreUser};
use super::credentials::{Variables, terraform};
use super::http::{SharedHttpConnector, client};
use super::s3_new_objects::NewObjectStore;
use super::s3_payloads::{UnsignedPayloadStore, may_be_unsigned};
use super::url::OpenError;
use super::{AwsIdentity, SetupError, is_http, retry_config, setup_error};

const REGION_HEADER: &str = "x-amz-bucket-region";
/// The region for stores that know no regions.
const DEFAULT_REGION: &str = "us-east-1";
/// How the names of directory buckets (S3 Express One Zone) end.
const DIRECTORY_BUCKET_SUFFIX: &str = "--x-s3";
const REGION_LOOKUP_CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Builds the store. Where possible, it is one that saves CPU time by not signing the payloads of writes.
pub(super) fn open(
    builder: AmazonS3Builder,
    prefix: &Path,
    variables: &Variables,
) -> Result<Arc<dyn ObjectStore>, SetupError> {
    let bucket = builder.get_config_value(&AmazonS3ConfigKey::Bucket).unwrap_or_default();
    let plain_store = Arc::new(builder.clone().build().map_err(setup_error)?);
    let store: Arc<dyn ObjectStore> = if may_be_unsigned(&builder, variables) {
        UnsignedPayloadStore::open(builder, prefix).map_err(setup_error)?
    } else {
        plain_store.clone()
    };

    // Directory buckets have no versions, and cannot list a single name.
    if bucket.ends_with(DIRECTORY_BUCKET_SUFFIX) {
        return Ok(store);
    }
    Ok(Arc::new(NewObjectStore::new(store, plain_store)))
}

/// Builds a store whose copies go from `source_bucket` to the bucket of `target`. Returns `None` if the target's
/// settings do not allow that.
///
/// object_store uses its bucket name for two things: the URL of a request, and the source of a copy. In virtual-hosted
/// style, however, it takes the endpoint as the bucket's whole URL. So the endpoint can name the target, while the
/// bucket name names the source.
pub(super) fn open_copier(target: AmazonS3Builder, source_bucket: &str) -> Option<Arc<dyn ObjectStore>> {
    let target_url = path_style_url(&target)?;
    let builder = target
        .with_config(AmazonS3ConfigKey::S3Endpoint, target_url)
        .with_virtual_hosted_style_request(true)
        .with_bucket_name(source_bucket);
    Some(Arc::new(builder.build().ok()?))
}

/// The URL `<endpoint>/<bucket>`. Directory buckets and custom endpoints in virtual-hosted style have none.
fn path_style_url(builder: &AmazonS3Builder) -> Option<String> {
    let bucket = builder.get_config_value(&AmazonS3ConfigKey::Bucket)?;
    if bucket.ends_with(DIRECTORY_BUCKET_SUFFIX) {
        return None;
    }

    let Some(endpoint) = custom_endpoint(builder) else {
        let region = builder.get_config_value(&AmazonS3ConfigKey::Region)?;
        return Some(format!("https://s3.{region}.amazonaws.com/{bucket}"));
    };

    let is_path_style = builder.get_config_value(&AmazonS3ConfigKey::VirtualHostedStyleRequest)? == "false";
    is_path_style.then(|| format!("{}/{bucket}", endpoint.trim_end_matches('/')))
}

fn custom_endpoint(builder: &AmazonS3Builder) -> Option<String> {
    builder
        .get_config_value(&AmazonS3ConfigKey::S3Endpoint)
        .or_else(|| builder.get_config_value(&AmazonS3ConfigKey::Endpoint))
}

/// The endpoint that requests go to in place of Amazon's, if any. `endpoint` is that of the cluster URL.
pub(super) fn endpoint_in_use(bucket: &str, endpoint: Option<&str>, variables: &Variables) -> Option<String> {
    custom_endpoint(&base_builder(bucket, endpoint, variables))
}

/// Makes a builder with the bucket's region and credentials. `identity`, if given, replaces the standard credentials.
pub(super) async fn configure(
    bucket: &str,
    region: Option<&str>,
    endpoint: Option<&str>,
    prefix: &Path,
    variables: &Variables,
    user: StoreUser,
    identity: Option<&AwsIdentity>,
) -> Result<AmazonS3Builder, OpenError> {
    let builder = base_builder(bucket, endpoint, variables);

    // A profile that cannot be read is reported by the search for credentials, if that needs it.
    let profile_name = identity.and_then(|identity| identity.profile.as_deref());
    let environment_region = default_region(profile_name, variables).ok().flatten();
    let is_amazon = custom_endpoint(&builder).is_none();
    let region = match region {
        Some(region) => region.to_owned(),
        None if is_amazon => bucket_region(bucket, environment_region).await?,
        None => environment_region.unwrap_or_else(|| DEFAULT_REGION.to_owned()),
    };
    let builder = builder.with_region(region);

    if let Some(identity) = identity {
        let credentials = terraform::aws::credentials(&builder, identity, variables).await?;
        return Ok(builder.with_credentials(credentials));
    }

    // The standard credentials are reloaded when their files change. New ones first have to pass `check` on a test store.
    let check = RightsCheck::new(user, prefix);
    let prefix = prefix.clone();
    let store_variables = variables.clone();
    let open_test_store = move |builder| open(builder, &prefix, &store_variables);
    Ok(with_current_credentials(builder, variables, check, open_test_store).await?)
}

/// A builder for the bucket with the settings of the `AWS_…` variables, and with `endpoint` if that is given.
fn base_builder(bucket: &str, endpoint: Option<&str>, variables: &Variables) -> AmazonS3Builder {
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
    builder
}

/// Asks S3 for the bucket's region, which may differ from that of the environment or profile. If S3 cannot be reached or reports no
/// region, the environment's is assumed. The error is [`OpenError::Transient`] whenever a later attempt may succeed.
async fn bucket_region(bucket: &str, environment_region: Option<String>) -> Result<String, OpenError> {
    const HINT: &str = "set it in the URL with ?region=…";
    if bucket.ends_with(DIRECTORY_BUCKET_SUFFIX) {
        return environment_region
            .ok_or_else(|| OpenError::Permanent(format!("a directory bucket needs its region; {HINT}")));
    }

    // Without internet access, S3 may be reachable only in the environment's region.
    let host = match &environment_region {
        Some(region) => format!("s3.{region}.amazonaws.com"),
        None => "s3.amazonaws.com".to_owned(),
    };
    // A bucket name with dots goes into the path: in the host name, S3's wildcard certificate would not match it.
    let address =
        if bucket.contains('.') { format!("https://{host}/{bucket}") } else { format!("https://{bucket}.{host}") };

    match fetch_region(&address).await {
        Ok(region) => Ok(region),
        Err(RegionError::NoBucket) => {
            Err(OpenError::Transient("the bucket does not exist; create it, or correct its name".to_owned()))
        }
        Err(RegionError::Unreachable(reason)) => environment_region.ok_or_else(|| {
            OpenError::Transient(format!("the bucket's region cannot be looked up in S3 ({reason}); {HINT}"))
        }),
        Err(RegionError::NoRegionHeader) => environment_region
            .ok_or_else(|| OpenError::Permanent(format!("S3 did not return the bucket's region; {HINT}"))),
    }
}

/// Why the region of a bucket is not known.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum RegionError {
    NoBucket,
    Unreachable(String),
    NoRegionHeader,
}

/// Asks S3 for the region of a bucket, which it reports without authentication.
pub(super) async fn fetch_region(address: &str) -> Result<String, RegionError> {
    let client = client(REGION_LOOKUP_CONNECT_TIMEOUT).map_err(|error| RegionError::Unreachable(error.to_string()))?;
    let response = client.head(address).send().await;
    let response = response.map_err(|error| RegionError::Unreachable(super::read::reason(&error.without_url())))?;
    if response.status() == StatusCode::NOT_FOUND {
        return Err(RegionError::NoBucket);
    }

    let region = response.headers().get(REGION_HEADER).and_then(|region| region.to_str().ok());
    region.map(str::to_owned).ok_or(RegionError::NoRegionHeader)
}
