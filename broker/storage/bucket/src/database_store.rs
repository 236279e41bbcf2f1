//! The object store of one shard's database. It forwards requests to the bucket, and adds this:
//!
//! - Listings skip deleted objects, see [`super::listing`].
//! - Objects get checksums and are validated, see [`super::validation`].
//! - Writes wake SlateDB's compactor, and uploads count against its memory.
//! - Responses count as [`Progress`]: opening a shard times out only if the bucket stops responding.

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryFutureExt};
use lockgate_bucket::Bucket;
use lockgate_bucket::answers::{on_each_answer, on_each_page};
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, PutMultipartOptions,
    PutOptions, PutPayload, PutResult, Result,
};
use slatedb::admin::Admin;
use tokio::sync::{RwLock, watch};

use super::listing::{NumberedFolder, number};
use super::merges::polls::MergePolls;
use super::merges::uploads::FileUploads;
use super::progress::Progress;
use super::requests::is_definite_answer;
use super::validation::{get_validated, with_checksum};

pub(super) struct DatabaseStore {
    store: Arc<dyn ObjectStore>,
    /// Whether listings start after the deleted objects. S3's delete markers and Azure's deleted blobs slow listings.
    lists_from_offset: bool,
    /// The folder of the write-ahead log. Its objects are named by ascending ids, as are those of the next two.
    wal: Arc<NumberedFolder>,
    manifests: Arc<NumberedFolder>,
    compactions: Arc<NumberedFolder>,
    /// Set only for an open shard, which runs merges.
    merges: Option<MergeHooks>,
    progress: Progress,
    /// Writes wait while this is locked.
    pub(super) write_lock: RwLock<()>,
    pub(super) last_written_wal_id: watch::Sender<u64>,
}

struct MergeHooks {
    polls: Arc<MergePolls>,
    uploads: Arc<FileUploads>,
}

impl DatabaseStore {
    pub(super) fn new(bucket: &Bucket, shard: &Path) -> Self {
        let scheme = bucket.url.get(..3).unwrap_or_default().to_ascii_lowercase();
        Self {
            store: bucket.store.clone(),
            lists_from_offset: matches!(scheme.as_str(), "s3:" | "az:"),
            wal: NumberedFolder::wal(bucket.store.clone(), shard),
            manifests: NumberedFolder::with_boundary(bucket.store.clone(), shard, "manifest"),
            compactions: NumberedFolder::with_boundary(bucket.store.clone(), shard, "compactions"),
            merges: None,
            progress: Progress::default(),
            write_lock: RwLock::default(),
            last_written_wal_id: watch::Sender::new(0),
        }
    }

    /// SlateDB's access to a shard's database without opening it.
    pub(super) fn admin(bucket: &Bucket, shard: &Path) -> Admin {
        Admin::builder(shard.clone(), Arc::new(Self::new(bucket, shard))).build()
    }

    pub(super) fn with_merges(self, polls: Arc<MergePolls>, uploads: Arc<FileUploads>) -> Self {
        Self { merges: Some(MergeHooks { polls, uploads }), ..self }
    }

    pub(super) fn with_progress(self, progress: Progress) -> Self {
        Self { progress, ..self }
    }

    /// Returns the response unchanged. Counts it as progress, unless it leaves the outcome of the request unknown.
    fn answered<T>(&self, response: Result<T>) -> Result<T> {
        let is_answer = match &response {
            Ok(_) => true,
            Err(error) => is_definite_answer(error),
        };
        if is_answer {
            self.progress.record();
        }
        response
    }

    fn with_pages_as_progress(
        &self,
        listing: BoxStream<'static, Result<ObjectMeta>>,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        let progress = self.progress.clone();
        on_each_page(listing, move || progress.record_page())
    }

    /// Handles a successful write: records a new write-ahead log id, or tells the compactor about new state.
    fn written(&self, location: &Path) {
        if location.prefix_matches(&self.wal.path) {
            // The first write decides where listings of the folder start.
            self.wal.wal_written(location);
            let written_id = number(location).unwrap_or(0);
            self.last_written_wal_id.send_modify(|highest_id| *highest_id = written_id.max(*highest_id));
        } else if let Some(MergeHooks { polls, .. }) = &self.merges {
            if location.prefix_matches(&self.manifests.path) {
                polls.manifest_written();
            } else if location.prefix_matches(&self.compactions.path) {
                polls.compactions_written();
            }
        }
    }
}

/// Prints no details: SlateDB logs stores, and some stores print their credentials.
impl fmt::Debug for DatabaseStore {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("ObjectStore")
    }
}

impl fmt::Display for DatabaseStore {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.store, formatter)
    }
}

#[async_trait]
impl ObjectStore for DatabaseStore {
    async fn put_opts(&self, location: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        // Wait until writes are allowed. The lock is not needed during the write.
        drop(self.write_lock.read().await);
        let payload = with_checksum(location, payload);
        let response = self.store.put_opts(location, payload, options).await;
        let put = self.answered(response)?;
        self.written(location);
        Ok(put)
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        let upload = self.store.put_multipart_opts(location, options).await?;
        Ok(match &self.merges {
            Some(merges) => merges.uploads.count(upload),
            None => upload,
        })
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        // The store may repeat the read of a new object for minutes.
        let reading = on_each_answer(get_validated(&*self.store, location, options), || self.progress.record());
        self.answered(reading.await)
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        self.store.delete_stream(locations)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let folders = [&self.wal, &self.manifests, &self.compactions];
        let listing = match folders.into_iter().find(|folder| Some(&folder.path) == prefix) {
            Some(folder) if self.lists_from_offset => {
                folder.clone().list().map_ok(|objects| stream::iter(objects).map(Ok)).try_flatten_stream().boxed()
            }
            _ => self.store.list(prefix),
        };
        self.with_pages_as_progress(listing)
    }

    fn list_with_offset(&self, prefix: Option<&Path>, offset: &Path) -> BoxStream<'static, Result<ObjectMeta>> {
        self.with_pages_as_progress(self.store.list_with_offset(prefix, offset))
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.store.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.store.copy_opts(from, to, options).await
    }
}
