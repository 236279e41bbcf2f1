//! Opens a cluster's folder in an object store, given the cluster's URL. Brokers keep all their data there. Operators
//! and clients read the objects under `admin/` and `public/`.

pub mod answers;
mod azure;
mod azure_deletions;
mod copier;
mod credentials;
mod error;
mod google;
pub mod http;
mod limits;
mod permissions;
mod read;
mod request;
mod s3;
pub mod s3_deletions;
mod s3_new_objects;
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
pub use self::permissions::permission_delay;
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
    /// Whether the store is a directory on this machine. Of the conditional writes, such a store supports "create if
    /// absent", but not "replace if unchanged".
    pub local: bool,
}

/// Leaves out the store, which would print the credentials that it holds.
impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Bucket").field("url", &self.url).finish_non_exhaustive()
    }
}

impl Bucket {
    /// The full path of an object or folder. `name` is relative to the prefix, such as `logs/audit`.
    pub fn path(&self, name: &str) -> Path {
        name.split('/').fold(self.prefix.clone(), |path, part| path.join(part))
    }

    /// The URL of an object or folder, for messages. `name` is relative to the prefix.
    pub fn object_url(&self, name: &str) -> String {
        let url_without_query = self.url.split('?').next().unwrap_or_default();
        format!("{}/{name}", url_without_query.trim_end_matches('/'))
    }
}

/// The pause between the attempts at a request grows from 100 ms to 2 s.
type Backoff = lockgate_common::Backoff<100, 2_000>;

/// Limits the retries of one request, so that its error soon reaches the caller, which decides whether to go on.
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
