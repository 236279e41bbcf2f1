//! A cluster's folder in an object store, by the cluster's URL. Brokers keep everything there; operators and clients read
//! what is under `admin/` and `public/`.

mod azure;
mod azure_deletions;
mod copier;
mod credentials;
mod error;
mod google;
pub mod http;
mod limits;
mod read;
mod request;
mod s3;
pub mod s3_deletions;
mod s3_payloads;
mod start_failure;
mod url;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use object_store::path::Path;
use object_store::{BackoffConfig, ObjectStore, RetryConfig};

pub use self::copier::StoreCopier;
pub use self::credentials::Variables;
pub use self::credentials::identity::{AwsKeySource, AwsKeys, CloudIdentity, command_output};
pub use self::credentials::terraform::aws::{AwsIdentity, AwsRole};
pub use self::error::SetupError;
pub use self::read::{ReadError, store_error_code};
pub use self::start_failure::StartFailure;
pub use self::url::{ClusterUrl, UrlError};

/// A folder of an object store.
#[derive(Clone)]
pub struct Bucket {
    pub store: Arc<dyn ObjectStore>,
    /// The prefix of all of the cluster's objects.
    pub prefix: Path,
    /// The URL as the user wrote it. It holds nothing secret.
    pub url: String,
    /// A directory on this machine. It can create an object only if absent, but not replace one only if unchanged.
    pub local: bool,
}

/// Leaves out the store, which would print the credentials that it holds.
impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Bucket").field("url", &self.url).finish_non_exhaustive()
    }
}

impl Bucket {
    /// The path of something below the prefix; `below` has its parts between slashes.
    pub fn path(&self, below: &str) -> Path {
        below.split('/').fold(self.prefix.clone(), |path, part| path.join(part))
    }

    /// The URL of something below the prefix, for messages.
    pub fn object_url(&self, below: &str) -> String {
        let url = self.url.split('?').next().unwrap_or_default();
        format!("{}/{below}", url.trim_end_matches('/'))
    }
}

type Backoff = lockgate_common::Backoff<100, 2_000>;

/// Bounds how long one request is repeated before its error shows. The callers repeat it as long as it makes sense to them.
fn retry_config() -> RetryConfig {
    let backoff = BackoffConfig { init_backoff: Backoff::FIRST, max_backoff: Backoff::LONGEST, base: 2.0 };
    RetryConfig { backoff, max_retries: 4, retry_timeout: Duration::from_secs(20) }
}

fn is_http(endpoint: &str) -> bool {
    endpoint.starts_with("http://")
}

/// Why a request failed, without the parts of the store's response that may hold a secret.
pub fn store_error_reason(error: &object_store::Error) -> String {
    read::reason(error)
}

fn setup_error(error: object_store::Error) -> SetupError {
    SetupError::from(error).context("the store cannot be set up")
}

#[cfg(test)]
mod tests;
