//! Reloads credentials when the files that they come from change.
//!
//! The store gets its credentials through a [`CurrentProvider`]. A [`Reloader`] task polls the files. After a change it
//! reads the credentials again, tests them against the bucket, and only then puts them into the provider. While that
//! fails, the old credentials stay in use, and the task keeps trying.

use std::fmt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use lockgate_common::tasks::essential;
use lockgate_common::{Backoff, text};
use object_store::aws::{AmazonS3Builder, AwsCredential};
use object_store::azure::{AzureCredential, MicrosoftAzureBuilder};
use object_store::gcp::{GcpCredential, GoogleCloudStorageBuilder};
use object_store::{CredentialProvider, ObjectStore};
use tokio::sync::RwLock;
use tokio::time::sleep;

use super::rights::RightsCheck;
use super::{Variables, aws, azure, google};
use crate::error::{Result, SetupError};
use crate::setup_error;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

type Provider<C> = Arc<dyn CredentialProvider<Credential = C>>;
type OpenStore<B> = Box<dyn Fn(B) -> Result<Arc<dyn ObjectStore>> + Send + Sync>;
/// The pause after a failed reload grows from 1 s to 10 s.
type ReloadBackoff = Backoff<1_000, 10_000>;

/// The files that credentials were read from. Their versions are taken before the read, so that no change is missed.
#[derive(Default, PartialEq)]
pub(crate) struct CredentialFiles {
    paths: Vec<PathBuf>,
    /// One for each path. `None` if the file is missing or not a regular file.
    versions: Vec<Option<FileVersion>>,
}

#[derive(PartialEq)]
struct FileVersion {
    inode: u64,
    size: u64,
    modified: SystemTime,
}

impl FileVersion {
    fn of(path: &Path) -> Option<Self> {
        // Only regular files are watched: a pipe cannot be read a second time.
        let file = path.metadata().ok().filter(|file| file.is_file())?;
        Some(Self { inode: file.ino(), size: file.len(), modified: file.modified().ok()? })
    }
}

impl CredentialFiles {
    pub(super) fn of(paths: impl IntoIterator<Item = impl Into<PathBuf>>) -> Self {
        let paths: Vec<PathBuf> = paths.into_iter().map(Into::into).collect();
        Self { versions: paths.iter().map(|path| FileVersion::of(path)).collect(), paths }
    }

    /// Like [`Self::of`], for the file of a token, if `variable` names one. object_store reads it without a limit.
    pub(super) fn of_token(variable: &str, path: Option<&str>) -> Result<Self> {
        if let Some(path) = path {
            text::check_size(Path::new(path)).map_err(SetupError::unreadable(format!("{path} ({variable})")))?;
        }
        Ok(Self::of(path))
    }

    fn have_changed(&self) -> bool {
        Self::of(&self.paths) != *self
    }
}

/// The operations that object_store's builders for the three clouds have in common.
#[async_trait]
pub(crate) trait StoreBuilder: Clone + Send + Sync + 'static {
    type Credential: Send + Sync + 'static;

    /// Searches the cloud's standard places, and returns a builder that has credentials. It is unchanged if
    /// object_store finds them by itself. If they come from files, `files` is set to these, so that the caller can
    /// watch them for changes.
    async fn find_credentials(self, variables: &Variables, files: &mut CredentialFiles) -> Result<Self>;

    /// Builds a store only to get its credential provider.
    fn build_provider(self) -> Result<Provider<Self::Credential>>;

    fn with_provider(self, provider: Provider<Self::Credential>) -> Self;
}

macro_rules! store_builder {
    ($cloud:ident, $builder:ty, $credential:ty) => {
        #[async_trait]
        impl StoreBuilder for $builder {
            type Credential = $credential;

            async fn find_credentials(self, variables: &Variables, files: &mut CredentialFiles) -> Result<Self> {
                $cloud::with_credentials(self, variables, files).await
            }

            fn build_provider(self) -> Result<Provider<$credential>> {
                let store = self.build().map_err(setup_error)?;
                Ok(store.credentials().clone())
            }

            fn with_provider(self, provider: Provider<$credential>) -> Self {
                self.with_credentials(provider)
            }
        }
    };
}

store_builder!(aws, AmazonS3Builder, AwsCredential);
store_builder!(azure, MicrosoftAzureBuilder, AzureCredential);
store_builder!(google, GoogleCloudStorageBuilder, GcpCredential);

/// Adds the cloud's standard credentials to `builder`. If they come from files, a task reloads them whenever the files change,
/// for as long as the store is in use.
///
/// `open` builds the stores with which new credentials are tested. It has to build the same kind of store as the caller
/// does, because other kinds send requests that need other rights.
pub(crate) async fn with_current_credentials<B: StoreBuilder>(
    builder: B,
    variables: &Variables,
    check: RightsCheck,
    open: impl Fn(B) -> Result<Arc<dyn ObjectStore>> + Send + Sync + 'static,
) -> Result<B> {
    let mut files = CredentialFiles::default();
    let builder_with_credentials = builder.clone().find_credentials(variables, &mut files).await?;
    if files.paths.is_empty() {
        return Ok(builder_with_credentials);
    }

    let first_provider = builder_with_credentials.clone().build_provider()?;
    let current_provider = Arc::new(CurrentProvider(RwLock::new(first_provider)));

    let reloader = Reloader { builder, variables: variables.clone(), check, open: Box::new(open), files };
    let reload_task = reloader.run(Arc::downgrade(&current_provider));
    tokio::spawn(essential("credentials", reload_task));
    Ok(builder_with_credentials.with_provider(current_provider))
}

/// Delegates to a provider that the [`Reloader`] can replace.
struct CurrentProvider<C>(RwLock<Provider<C>>);

impl<C> CurrentProvider<C> {
    async fn replace(&self, provider: Provider<C>) {
        *self.0.write().await = provider;
    }
}

impl<C> fmt::Debug for CurrentProvider<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CurrentProvider(secret)")
    }
}

#[async_trait]
impl<C: Send + Sync + 'static> CredentialProvider for CurrentProvider<C> {
    type Credential = C;

    async fn get_credential(&self) -> object_store::Result<Arc<C>> {
        let provider = self.0.read().await.clone();
        provider.get_credential().await
    }
}

/// New credentials that have passed their test, and the files that they were read from.
struct Reloaded<C> {
    provider: Provider<C>,
    files: CredentialFiles,
}

/// The reloads that have failed since the last successful one.
#[derive(Default)]
struct FailedReloads {
    backoff: ReloadBackoff,
    last_reason: Option<String>,
}

impl FailedReloads {
    fn warn_unless_repeated(&mut self, paths: &[PathBuf], reason: String) {
        if self.last_reason.as_ref() != Some(&reason) {
            tracing::warn!(files = ?paths, reason, "bucket credentials not reloaded: the previous ones stay in use");
        }
        self.last_reason = Some(reason);
    }

    fn reset(&mut self) {
        self.backoff.reset();
        self.last_reason = None;
    }
}

struct Reloader<B> {
    /// The store's settings as they were before the search for credentials.
    builder: B,
    variables: Variables,
    check: RightsCheck,
    open: OpenStore<B>,
    /// The files of the credentials in use. A failed reload leaves the old versions here, and is therefore retried.
    files: CredentialFiles,
}

impl<B: StoreBuilder> Reloader<B> {
    /// Polls the files until the store, which owns the provider, is dropped.
    async fn run(mut self, weak_provider: Weak<CurrentProvider<B::Credential>>) {
        let mut failures = FailedReloads::default();

        loop {
            sleep(CHECK_INTERVAL).await;
            let Some(current_provider) = weak_provider.upgrade() else { return };
            if !self.files.have_changed() {
                continue;
            }

            match self.reload(current_provider.clone()).await {
                Ok(Reloaded { provider, files }) => {
                    self.files = files;
                    current_provider.replace(provider).await;
                    tracing::info!(files = ?self.files.paths, "bucket credentials reloaded");
                    failures.reset();
                }
                Err(error) => {
                    failures.warn_unless_repeated(&self.files.paths, error.to_string());
                    sleep(failures.backoff.next_delay()).await;
                }
            }
        }
    }

    /// Reads the credentials again, and returns them if they pass the [`RightsCheck`].
    async fn reload(&self, old_provider: Provider<B::Credential>) -> Result<Reloaded<B::Credential>> {
        let mut files = CredentialFiles::default();
        let builder = self.builder.clone().find_credentials(&self.variables, &mut files).await?;
        // Other paths mean that the search has ended at another source, such as the machine's identity.
        if files.paths != self.files.paths {
            return Err(SetupError::invalid("the files are missing or have no credentials"));
        }

        // Test the new credentials against the store: a file may be half written, and a new key may not be valid yet.
        let new_provider = builder.clone().build_provider()?;
        let new_store = (self.open)(builder.clone().with_provider(new_provider.clone()))?;
        // The check demands some rights only if the old credentials have them.
        let old_store = (self.open)(builder.with_provider(old_provider))?;
        self.check.run(&*new_store, &*old_store).await?;

        Ok(Reloaded { provider: new_provider, files })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The search only prepares the builder, and sends no request.
    async fn error_of(builder: impl StoreBuilder, variables: Variables) -> String {
        let result = builder.find_credentials(&variables, &mut CredentialFiles::default()).await;
        result.err().expect("the file is refused").to_string()
    }

    #[tokio::test]
    async fn file_without_an_end_is_refused() {
        let file = "/dev/zero";
        let web_identity = Variables::from([("AWS_WEB_IDENTITY_TOKEN_FILE", file), ("AWS_ROLE_ARN", "role")]);
        let container = Variables::from([
            ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", file),
            ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "/role"),
        ]);
        let profile = Variables::from([("AWS_SHARED_CREDENTIALS_FILE", file), ("AWS_EC2_METADATA_DISABLED", "true")]);

        for error in [
            error_of(AmazonS3Builder::new(), web_identity).await,
            error_of(AmazonS3Builder::new(), container).await,
            error_of(AmazonS3Builder::new(), profile).await,
            error_of(MicrosoftAzureBuilder::new().with_federated_token_file(file), Variables::from([])).await,
            error_of(GoogleCloudStorageBuilder::new(), Variables::from([("GOOGLE_SERVICE_ACCOUNT", file)])).await,
            error_of(GoogleCloudStorageBuilder::new(), Variables::from([("GOOGLE_APPLICATION_CREDENTIALS", file)]))
                .await,
        ] {
            assert!(error.contains(file) && error.contains("longer than 16 MiB"), "{error}");
        }
    }
}
