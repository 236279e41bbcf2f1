//! Presents one listed object as a store to SlateDB's readers. They ask for each block separately, so it reads ahead.
//!
//! Invariant: only a range outside of the object is "not found". SlateDB reports that as damage, and all other errors as an outage.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetRange, GetResult, GetResultPayload, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, ObjectStoreExt, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use parking_lot::Mutex;

/// The smallest size of a request (bytes). A scan holds this much memory for each file that it has open.
const WINDOW_BYTES: u64 = 1 << 20;

pub(super) struct WindowStore {
    store: Arc<dyn ObjectStore>,
    meta: ObjectMeta,
    window: Mutex<Window>,
}

/// The part of the object that was fetched last.
#[derive(Clone, Default)]
struct Window {
    start: u64,
    bytes: Bytes,
}

impl WindowStore {
    pub(super) fn new(store: &Arc<dyn ObjectStore>, meta: &ObjectMeta) -> Arc<Self> {
        Arc::new(Self { store: store.clone(), meta: meta.clone(), window: Mutex::default() })
    }

    /// Reads a range, or returns `None` if the object lacks it.
    pub(super) async fn read(&self, range: Range<u64>) -> Result<Option<Bytes>> {
        let ObjectMeta { location, size, .. } = &self.meta;
        if range.is_empty() || range.end > *size {
            return Ok(None);
        }

        let Window { mut start, mut bytes } = self.window.lock().clone();
        if range.start < start || range.end > start + bytes.len() as u64 {
            // Near the end of the object, the window extends backwards instead.
            start = range.start.min(size.saturating_sub(WINDOW_BYTES));
            let end = range.end.max(start + WINDOW_BYTES).min(*size);
            let read = self.store.get_range(location, start..end).await;
            bytes = read.map_err(|error| Error::Generic { store: "bucket", source: error.into() })?;
            *self.window.lock() = Window { start, bytes: bytes.clone() };
        }

        let in_window = (range.start - start) as usize..(range.end - start) as usize;
        Ok(bytes.get(in_window).map(Bytes::copy_from_slice))
    }
}

impl fmt::Debug for WindowStore {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}

impl fmt::Display for WindowStore {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.meta.location, formatter)
    }
}

fn refuse<T>() -> Result<T> {
    Err(Error::NotSupported { source: "this store only reads one object".into() })
}

#[async_trait]
impl ObjectStore for WindowStore {
    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        let range = match options.range {
            Some(GetRange::Bounded(range)) => range,
            Some(_) => return refuse(),
            None => 0..self.meta.size,
        };
        let bytes = if options.head {
            Bytes::new()
        } else {
            self.read(range.clone()).await?.ok_or_else(|| Error::NotFound {
                path: location.to_string(),
                source: "the object lacks this range".into(),
            })?
        };

        let payload = GetResultPayload::Stream(stream::iter([Ok(bytes)]).boxed());
        let meta = self.meta.clone();
        Ok(GetResult { range, payload, meta, attributes: Default::default(), extensions: Default::default() })
    }

    async fn put_opts(&self, _: &Path, _: PutPayload, _: PutOptions) -> Result<PutResult> {
        refuse()
    }

    async fn put_multipart_opts(&self, _: &Path, _: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        refuse()
    }

    fn delete_stream(&self, _: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        stream::iter([refuse()]).boxed()
    }

    fn list(&self, _: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        stream::iter([refuse()]).boxed()
    }

    async fn list_with_delimiter(&self, _: Option<&Path>) -> Result<ListResult> {
        refuse()
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        refuse()
    }
}
