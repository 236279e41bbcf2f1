//! Presents one listed object as a store to SlateDB's readers. They ask for each block separately, so it reads ahead.
//!
//! Invariant: only a range outside of the object is "not found". SlateDB reports that as damage, and all other errors
//! as an outage.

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

/// A scan holds this much memory for each file that it has open.
const MIN_REQUEST_BYTES: u64 = 1 << 20;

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

impl Window {
    fn covers(&self, range: &Range<u64>) -> bool {
        self.start <= range.start && range.end <= self.start + self.bytes.len() as u64
    }
}

impl WindowStore {
    pub(super) fn new(store: &Arc<dyn ObjectStore>, meta: &ObjectMeta) -> Arc<Self> {
        Arc::new(Self { store: store.clone(), meta: meta.clone(), window: Mutex::default() })
    }

    /// Reads a range, or returns `None` if the object lacks it.
    pub(super) async fn read(&self, range: Range<u64>) -> Result<Option<Bytes>> {
        if range.is_empty() || range.end > self.meta.size {
            return Ok(None);
        }

        let mut window = self.window.lock().clone();
        if !window.covers(&range) {
            window = self.fetch_window(&range).await?;
            *self.window.lock() = window.clone();
        }

        let range_in_window = (range.start - window.start) as usize..(range.end - window.start) as usize;
        Ok(window.bytes.get(range_in_window).map(Bytes::copy_from_slice))
    }

    /// Fetches `range`, extended to [`MIN_REQUEST_BYTES`]: forwards, or backwards if the object ends too soon.
    async fn fetch_window(&self, range: &Range<u64>) -> Result<Window> {
        let ObjectMeta { location, size, .. } = &self.meta;
        let start = range.start.min(size.saturating_sub(MIN_REQUEST_BYTES));
        let end = range.end.max(start + MIN_REQUEST_BYTES).min(*size);

        let result = self.store.get_range(location, start..end).await;
        let bytes = result.map_err(|error| Error::Generic { store: "bucket", source: error.into() })?;
        Ok(Window { start, bytes })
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
