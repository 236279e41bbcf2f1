//! The object store of a shard's database. It passes reads of records to a [`RangeQueue`], and all other requests on
//! unchanged.

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use futures_util::StreamExt;
use futures_util::future::ready;
use futures_util::stream::{self, BoxStream};
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetRange, GetResult, GetResultPayload, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use slatedb::object_store_tag::{ObjectStoreCallTag, TableStoreKind};

use super::super::keys::{RetentionClass, SegmentPrefix};
use super::queue::{RangeQueue, RangeResponse};
use super::{ColdReads, MIN_SCAN_READ_AHEAD_BYTES};

pub(super) struct QueuedStore {
    pub(super) store: Arc<dyn ObjectStore>,
    pub(super) queue: Arc<RangeQueue>,
    pub(super) limits: Arc<ColdReads>,
}

/// Whether a request reads records for consumers. Other reads (merges, the write-ahead log, headers and state) bypass
/// the queue, so that they never wait behind consumers.
fn reads_records(options: &GetOptions) -> bool {
    let Some(tag) = options.extensions.get::<ObjectStoreCallTag>() else { return false };
    let Some(segment) = &tag.segment else { return false };
    tag.kind == TableStoreKind::Main
        && SegmentPrefix::parse(segment).is_some_and(|prefix| prefix.class != RetentionClass::META)
}

impl fmt::Debug for QueuedStore {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}

impl fmt::Display for QueuedStore {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.store, formatter)
    }
}

#[async_trait]
impl ObjectStore for QueuedStore {
    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        let range = match &options.range {
            Some(GetRange::Bounded(range)) if !range.is_empty() && reads_records(&options) => range.clone(),
            _ => return self.store.get_opts(location, options).await,
        };

        // Small reads are limited well enough by their number.
        let len = (range.end - range.start) as usize;
        let _reservation =
            if len > MIN_SCAN_READ_AHEAD_BYTES { Some(self.limits.large_blocks.reserve(len).await) } else { None };

        let start = range.start;
        let RangeResponse { bytes, meta } = self.queue.get(location.clone(), range).await?;
        Ok(GetResult {
            range: start..start + bytes.len() as u64,
            payload: GetResultPayload::Stream(stream::once(ready(Ok(bytes))).boxed()),
            meta,
            attributes: Default::default(),
            extensions: Default::default(),
        })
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

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        self.store.delete_stream(locations)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.store.list(prefix)
    }

    fn list_with_offset(&self, prefix: Option<&Path>, offset: &Path) -> BoxStream<'static, Result<ObjectMeta>> {
        self.store.list_with_offset(prefix, offset)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.store.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.store.copy_opts(from, to, options).await
    }
}
