//! The cluster URL: `s3://bucket/prefix[?region=…&endpoint=…&env_prefix=…]`, `az://account/container/prefix[?endpoint=…]`,
//! `gs://bucket/prefix[?endpoint=…]` or `file:///path`.
//!
//! The URL's store is opened with one of two *chains* of credentials:
//!
//! - The *standard* ones are those that the cloud's own command would find. Brokers use only these.
//! - *Terraform's* come from the variables of its providers for Azure and Google, or from an [`AwsIdentity`].
//!   Clients fall back to them.
//!
//! With `env_prefix=BACKUP_`, an S3 URL reads the variables `BACKUP_AWS_…` in place of `AWS_…`.

mod backup;
mod folder;
mod parse;

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use object_store::ObjectStore;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use thiserror::Error;

use super::copier::{AZURE_HEADER, CopySource, GOOGLE_HEADER, StoreCopier};
use super::credentials::rights::StoreUser;
use super::credentials::{CredentialChain, Variables, terraform};
use super::{AwsIdentity, Bucket, ReadError, azure, google, permission_delay, s3, setup_error};

/// A cluster URL is invalid, or its store cannot be used. The reason is one sentence that includes the remedy.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error("{url}: {reason}")]
pub struct UrlError {
    pub url: String,
    pub reason: String,
    /// Waiting may help: the bucket is not there yet, or out of reach for now.
    pub transient: bool,
}

/// Why a store cannot be opened.
#[derive(Debug)]
pub(super) enum OpenError {
    /// The bucket or folder does not exist or cannot be reached. A later attempt may succeed.
    Transient(String),
    Permanent(String),
}

impl From<crate::SetupError> for OpenError {
    fn from(error: crate::SetupError) -> Self {
        Self::Permanent(error.to_string())
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterUrl {
    text: String,
    location: StoreLocation,
    prefix: Path,
    /// The profile or role that a client falls back to if the standard credentials do not work.
    aws: Option<Arc<AwsIdentity>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum StoreLocation {
    S3 { bucket: String, region: Option<String>, endpoint: Option<String>, env_prefix: Option<String> },
    Azure { account: String, container: String, endpoint: Option<String> },
    Google { bucket: String, endpoint: Option<String> },
    File { path: PathBuf },
}

impl fmt::Display for ClusterUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl ClusterUrl {
    /// Sets a profile or role for [`Self::open_as_client`]. Only `s3://` uses them.
    pub fn with_aws_identity(self, identity: AwsIdentity) -> Self {
        let aws = if identity == AwsIdentity::default() { None } else { Some(Arc::new(identity)) };
        Self { aws, ..self }
    }

    /// Prepares the store for a broker, with the standard credentials. This creates no object. Only when the
    /// credentials' files change later is a probe object written, to test the new credentials.
    pub async fn open(&self) -> Result<Bucket, UrlError> {
        self.open_with(&Variables::of_process(), CredentialChain::Standard(StoreUser::Broker)).await
    }

    /// Prepares the store for the command line or the provider. They use Terraform's credentials if there are no standard ones,
    /// or if those cannot read the object `name`.
    pub fn open_as_client<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Bucket, UrlError>> {
        async move { self.open_as_client_with(name, &Variables::of_process()).await }.boxed()
    }

    pub(super) async fn open_as_client_with(&self, name: &str, variables: &Variables) -> Result<Bucket, UrlError> {
        let standard_result = self.open_with(variables, CredentialChain::Standard(StoreUser::Client)).await;
        if !self.has_terraform_credentials(variables) {
            return standard_result;
        }

        let standard_error = match standard_result {
            Ok(bucket) => match self.check_standard_access(&bucket, name).await {
                Ok(()) => return Ok(bucket),
                Err(error) => error,
            },
            // The bucket is missing or unreachable, so other credentials would not help.
            Err(error) if error.transient => return Err(error),
            Err(error) => error,
        };

        let terraform_result = self.open_with(variables, CredentialChain::Terraform).await;
        terraform_result.map_err(|terraform_error| error_of_both_chains(standard_error, terraform_error))
    }

    /// Tests the standard credentials, with which `bucket` was opened, by reading the object `name`.
    async fn check_standard_access(&self, bucket: &Bucket, name: &str) -> Result<(), UrlError> {
        let cannot_read = |reason: &str| format!("the standard credentials cannot read {name}: {reason}");
        match bucket.text(name).await {
            // A missing object or unusable content is not the fault of the credentials.
            Ok(_) | Err(ReadError::Missing | ReadError::Unusable(_)) => Ok(()),
            Err(ReadError::Denied(reason)) if permission_delay(&self.text, &reason).is_none() => {
                Err(self.permanent_error(cannot_read(&reason)))
            }
            // A denial is transient too, because a new permission takes a while to apply.
            Err(ReadError::Denied(reason) | ReadError::Failed(reason)) => {
                Err(self.transient_error(cannot_read(&reason)))
            }
        }
    }

    fn has_terraform_credentials(&self, variables: &Variables) -> bool {
        match self.location {
            StoreLocation::S3 { .. } => self.aws.is_some(),
            StoreLocation::Azure { .. } => terraform::azure::is_configured(variables),
            StoreLocation::Google { .. } => terraform::google::is_configured(variables),
            StoreLocation::File { .. } => false,
        }
    }

    /// Opens the store with one chain of credentials, without a fallback.
    pub(super) async fn open_with(&self, variables: &Variables, chain: CredentialChain) -> Result<Bucket, UrlError> {
        let variables = self.own_variables(variables)?;
        let store = self.open_store(&variables, chain).await.map_err(|error| self.explain_open_error(error))?;

        let local = matches!(self.location, StoreLocation::File { .. });
        Ok(Bucket { store, prefix: self.prefix.clone(), url: self.text.clone(), local })
    }

    fn explain_open_error(&self, error: OpenError) -> UrlError {
        match error {
            OpenError::Transient(reason) => self.transient_error(reason),
            OpenError::Permanent(reason) => match self.env_prefix() {
                Some(prefix) => {
                    self.permanent_error(format!("{reason}; this URL reads {prefix}AWS_… in place of AWS_…"))
                }
                None => self.permanent_error(reason),
            },
        }
    }

    async fn open_store(
        &self,
        variables: &Variables,
        chain: CredentialChain,
    ) -> Result<Arc<dyn ObjectStore>, OpenError> {
        match &self.location {
            StoreLocation::S3 { bucket, region, endpoint, .. } => {
                let (user, identity) = match chain {
                    CredentialChain::Standard(user) => (user, None),
                    CredentialChain::Terraform => (StoreUser::Client, self.aws.as_deref()),
                };
                let builder = s3::configure(
                    bucket,
                    region.as_deref(),
                    endpoint.as_deref(),
                    &self.prefix,
                    variables,
                    user,
                    identity,
                )
                .await?;
                Ok(s3::open(builder, &self.prefix, variables)?)
            }
            StoreLocation::Azure { account, container, endpoint } => {
                azure::open(account, container, endpoint.as_deref(), &self.prefix, variables, chain).await
            }
            StoreLocation::Google { bucket, endpoint } => {
                google::open(bucket, endpoint.as_deref(), &self.prefix, variables, chain).await
            }
            StoreLocation::File { path } => open_folder(path),
        }
    }

    fn env_prefix(&self) -> Option<&str> {
        match &self.location {
            StoreLocation::S3 { env_prefix, .. } => env_prefix.as_deref(),
            StoreLocation::Azure { .. } | StoreLocation::Google { .. } | StoreLocation::File { .. } => None,
        }
    }

    /// Applies this URL's `env_prefix` to the variables, if it has one.
    fn own_variables(&self, variables: &Variables) -> Result<Variables, UrlError> {
        match self.env_prefix() {
            Some(prefix) => variables.with_aws_prefix(prefix).map_err(|error| self.permanent_error(error.to_string())),
            None => Ok(variables.clone()),
        }
    }

    /// Prepares server-side copies from `source` to `target`, which is the opened bucket of this URL. Returns `None` if
    /// the store cannot make them, such as when the buckets are in different services.
    pub async fn copier(&self, target: &Bucket, source: &Self) -> Option<StoreCopier> {
        use StoreLocation::{Azure, Google, S3};

        // URLs with different `env_prefix` have different credentials, but a copy is one request with one identity.
        // They may also be in different services, where the source's name could be that of an unrelated bucket.
        if self.env_prefix() != source.env_prefix() {
            return None;
        }

        match (&source.location, &self.location) {
            (S3 { bucket: source_bucket, endpoint: source_endpoint, .. }, S3 { bucket, region, endpoint, .. })
                if endpoint == source_endpoint =>
            {
                self.s3_copier(source_bucket, bucket, region.as_deref(), endpoint.as_deref()).await
            }
            (Google { bucket: source_bucket, endpoint: source_endpoint }, Google { endpoint, .. })
                if endpoint == source_endpoint =>
            {
                let copy_source = CopySource { header: GOOGLE_HEADER, location: source_bucket.clone() };
                Some(StoreCopier { store: target.store.clone(), source: Some(copy_source) })
            }
            (Azure { account, container, endpoint: None }, Azure { endpoint: None, .. }) => {
                let source_url = format!("https://{account}.blob.core.windows.net/{container}");
                let copy_source = CopySource { header: AZURE_HEADER, location: source_url };
                Some(StoreCopier { store: target.store.clone(), source: Some(copy_source) })
            }
            _ => None,
        }
    }

    /// S3 needs a store of its own for copies, see [`crate::copier`].
    async fn s3_copier(
        &self,
        source_bucket: &str,
        target_bucket: &str,
        region: Option<&str>,
        endpoint: Option<&str>,
    ) -> Option<StoreCopier> {
        let variables = self.own_variables(&Variables::of_process()).ok()?;
        // Copies are made with the standard credentials.
        let identity = None;
        let builder =
            s3::configure(target_bucket, region, endpoint, &self.prefix, &variables, StoreUser::Client, identity)
                .await
                .ok()?;
        let store = s3::open_copier(builder, source_bucket)?;
        Some(StoreCopier { store, source: None })
    }

    /// Creates the folder of `file:///path` if it is missing, and gives only its owner access. Buckets have to exist.
    pub fn make_folder(&self) -> Result<(), UrlError> {
        let StoreLocation::File { path } = &self.location else { return Ok(()) };
        folder::make_private(path).map_err(|reason| self.permanent_error(reason))
    }

    fn transient_error(&self, reason: String) -> UrlError {
        UrlError { url: self.text.clone(), reason, transient: true }
    }

    fn permanent_error(&self, reason: String) -> UrlError {
        UrlError { url: self.text.clone(), reason, transient: false }
    }
}

/// The error if neither chain of credentials works. It gives both reasons, unless they are the same.
fn error_of_both_chains(standard_error: UrlError, terraform_error: UrlError) -> UrlError {
    if terraform_error.reason == standard_error.reason {
        return terraform_error;
    }
    let reason = format!("{}. Before that: {}", terraform_error.reason, standard_error.reason);
    UrlError { url: standard_error.url, reason, transient: standard_error.transient }
}

fn open_folder(path: &std::path::Path) -> Result<Arc<dyn ObjectStore>, OpenError> {
    if std::fs::metadata(path).is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
        return Err(OpenError::Transient(
            "the folder does not exist; check the path, or for a new cluster start its first broker".to_owned(),
        ));
    }
    if std::fs::read_dir(path).is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied) {
        return Err(OpenError::Permanent("only root and the broker's own user may read it; try sudo".to_owned()));
    }
    Ok(Arc::new(LocalFileSystem::new_with_prefix(path).map_err(setup_error)?.with_fsync(true)))
}

#[cfg(test)]
mod tests {
    use super::parse::redact_secrets;
    use super::*;

    fn parsed(text: &str) -> (StoreLocation, String) {
        let url: ClusterUrl = text.parse().unwrap_or_else(|error| panic!("{error}"));
        (url.location, url.prefix.to_string())
    }

    #[test]
    fn parse_reads_every_kind_of_url() {
        let s3 = |region: Option<&str>, endpoint: Option<&str>| StoreLocation::S3 {
            bucket: "logs".into(),
            region: region.map(Into::into),
            endpoint: endpoint.map(Into::into),
            env_prefix: None,
        };
        assert_eq!(parsed("s3://logs/a/b"), (s3(None, None), "a/b".into()));
        assert_eq!(parsed("s3://logs"), (s3(None, None), String::new()));
        assert_eq!(parsed("s3://logs/a/?region=eu-west-1"), (s3(Some("eu-west-1"), None), "a".into()));
        let endpoint = "http://127.0.0.1:8333";
        assert_eq!(parsed(&format!("s3://logs/a?endpoint={endpoint}")), (s3(None, Some(endpoint)), "a".into()));
        let google = StoreLocation::Google { bucket: "logs".into(), endpoint: None };
        assert_eq!(parsed("gs://logs/a"), (google, "a".into()));
        let azure = StoreLocation::Azure { account: "acc".into(), container: "box".into(), endpoint: None };
        assert_eq!(parsed("az://acc/box/a/b"), (azure.clone(), "a/b".into()));
        assert_eq!(parsed("az://acc/box"), (azure, String::new()));
        let file = StoreLocation::File { path: "/var/lib/x".into() };
        assert_eq!(parsed("file:///var/lib/x"), (file, String::new()));
    }

    #[test]
    fn parse_error_names_the_mistake() {
        for (text, says) in [
            ("logs", "must begin with s3://"),
            ("http://logs/a", "must begin with s3://"),
            ("s3:///a", "bucket is missing"),
            ("gs:///a", "bucket is missing"),
            ("az://acc", "container is missing"),
            ("file://host/a", "three slashes"),
            ("file:///", "three slashes"),
            ("file://rel dir", "three slashes"),
            ("file://./data", "three slashes"),
            ("/var/lib/lockgate", "as in file:///path"),
            ("s3://my logs/a", "bucket's name"),
            ("az://my account/box", "account's name"),
            ("s3://logs/a?zone=1", "parameters are region, endpoint and env_prefix"),
            ("s3://logs/a?region=", "empty"),
            ("s3://logs/a?region=a&region=b", "repeated"),
            ("gs://logs/a?env_prefix=BACKUP_", "leave it out"),
            ("s3://logs/a?env_prefix=BACKUP", "end with _"),
            ("gs://logs/a?region=x", "leave it out"),
            ("file:///a?endpoint=http://b", "leave it out"),
            ("s3://logs/a?endpoint=ftp://b", "must be an http://"),
            ("s3://logs/a?endpoint=https://u:p@b", "must be an http://"),
            ("s3://logs:80/a", "must not have a port or #"),
            ("s3://logs/a#b", "must not have a port or #"),
            ("s3://logs/a//b", "empty part"),
        ] {
            let error = text.parse::<ClusterUrl>().expect_err(text).to_string();
            assert!(error.contains(says) && error.starts_with(&redact_secrets(text)), "{text}: {error}");
        }
    }

    #[test]
    fn parse_error_hides_passwords() {
        for (text, says) in [
            ("s3://key:secret@logs/a", "environment"),
            ("s3://key:p@secret@logs/a", "environment"),
            ("key:secret@logs/a", "must begin with s3://"),
            (
                "https://acc.blob.core.windows.net/box?sv=2024&sig=secret",
                "parameters are region, endpoint and env_prefix",
            ),
            ("s3://logs/a?env_prefix=secret_", "such as BACKUP_"),
            ("az://acc/box?sig=secret", "parameters are region, endpoint and env_prefix"),
            ("s3://logs/a?endpoint=https://key:secret@b", "must be an http://"),
        ] {
            let error = text.parse::<ClusterUrl>().expect_err("refused").to_string();
            assert!(error.contains(says) && !error.contains("secret"), "{error}");
        }
    }

    #[tokio::test]
    async fn open_builds_a_store_of_every_cloud() {
        let variables = Variables::from([
            ("AWS_ACCESS_KEY_ID", "id"),
            ("AWS_SECRET_ACCESS_KEY", "key"),
            ("AZURE_STORAGE_ACCOUNT_KEY", "a2V5"),
            ("GOOGLE_BEARER_TOKEN", "token"),
        ]);
        for text in ["s3://b/p?region=eu-west-1", "az://acc/box/p", "gs://b/p", "s3://b/p?endpoint=http://[::1]:1"] {
            let url = text.parse::<ClusterUrl>().expect("parsed");
            let opened = url.open_with(&variables, CredentialChain::Standard(StoreUser::Client)).await;
            assert!(opened.is_ok_and(|bucket| bucket.prefix.to_string() == "p" && !bucket.local), "{text}");
        }
    }
}
