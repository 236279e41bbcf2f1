//! Deletes blobs with one Delete Blob request each.
//!
//! object_store would send a Blob Batch request, even for one blob. That request needs the permission
//! `containers/write`, which also allows changing the container.

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt};
use hyper::{Request, StatusCode};
use object_store::azure::{AzureAuthorizer, AzureCredentialProvider, MicrosoftAzure};
use object_store::client::{HttpClient, HttpRequestBody};
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use url::Url;

use super::read::response_reason;
use super::request::{TextResponse, send_with_retries};

/// Maximum number of requests in flight for one stream of deletions. Each occupies a connection of the pool that reads
/// and writes also use.
pub(super) const CONCURRENT_DELETIONS: usize = 16;

/// Passes deletions to `deleter`, and all other requests to `store`.
pub(super) struct SingleDeletionStore {
    pub(super) store: MicrosoftAzure,
    pub(super) deleter: Arc<BlobDeleter>,
}

pub(super) struct BlobDeleter {
    pub(super) client: HttpClient,
    pub(super) account: String,
    pub(super) container_url: Url,
    /// `None` if requests are not signed.
    pub(super) credentials: Option<AzureCredentialProvider>,
}

impl BlobDeleter {
    async fn delete(&self, location: Path) -> Result<Path> {
        let mut url = self.container_url.clone();
        url.path_segments_mut().map_err(|()| failure("the endpoint is not an HTTP URL"))?.extend(location.parts());
        let mut request = Request::delete(url.as_str()).body(HttpRequestBody::empty()).map_err(failure)?;
        if let Some(credentials) = &self.credentials {
            let credential = credentials.get_credential().await?;
            AzureAuthorizer::new(&credential, &self.account).try_authorize(&mut request)?;
        }

        let TextResponse { status, body } = send_with_retries(&self.client, &request).await.map_err(failure)?;
        if status.is_success() {
            return Ok(location);
        }

        let path = location.to_string();
        let source = response_reason(status, &body).into();
        Err(match status {
            StatusCode::NOT_FOUND => Error::NotFound { path, source },
            StatusCode::FORBIDDEN => Error::PermissionDenied { path, source },
            StatusCode::UNAUTHORIZED => Error::Unauthenticated { path, source },
            _ => failure(format!("{path} cannot be deleted: {source}")),
        })
    }
}

fn failure(source: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
    Error::Generic { store: "MicrosoftAzure", source: source.into() }
}

/// Prints no details, because the store would print its credentials.
impl fmt::Debug for SingleDeletionStore {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}

impl fmt::Display for SingleDeletionStore {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.store, formatter)
    }
}

#[async_trait]
impl ObjectStore for SingleDeletionStore {
    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let deleter = self.deleter.clone();
        let deletions = locations.map(move |location| {
            let deleter = deleter.clone();
            async move { deleter.delete(location?).await }
        });
        deletions.buffered(CONCURRENT_DELETIONS).boxed()
    }

    async fn put_opts(&self, location: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        self.store.put_opts(location, payload, options).await
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.store.put_multipart_opts(location, options).await
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        self.store.get_opts(location, options).await
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.store.list(prefix)
    }

    fn list_with_offset(&self, prefix: Option<&Path>, offset: &Path) -> BoxStream<'static, Result<ObjectMeta>> {
        // Azure begins at the offset, which it gets as `startFrom`. Older releases of its emulator ignore that.
        let listing = self.store.list_with_offset(prefix, offset);
        let offset = offset.clone();
        listing.try_filter(move |object| std::future::ready(object.location > offset)).boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.store.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.store.copy_opts(from, to, options).await
    }
}
