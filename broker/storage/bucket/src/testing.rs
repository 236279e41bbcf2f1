//! An object store that fails on demand, for the tests of this crate and of the crates that use it.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::ready;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt};
use lockgate_bucket::answers::note_answer;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, ObjectStoreExt,
    PutMode, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use parking_lot::Mutex;
use tokio::sync::watch;

pub use crate::backup::testing::write_sample_point;

pub const EMPTY_PAGE_TIME: Duration = Duration::from_secs(1);

/// How the store handles conditional writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConditionalWrites {
    Honored,
    /// Creating an object only if it is absent overwrites it.
    CreateOverwrites,
    /// Replacing an object only if it is unchanged overwrites it.
    UpdateOverwrites,
    /// Conditions are checked some time before the write, and writes in between are overwritten.
    ChecksFirst,
    /// Conditions are checked some time before the write, but only when an object is replaced.
    ChecksUpdatesFirst,
    /// A write whose condition does not hold is refused, but the object is replaced.
    RefusesAndWrites,
    /// Conditional writes succeed and return a refusal, like a retry after a lost response.
    LosesAnswers,
    /// Conditional writes succeed and return an unspecific error.
    TimesOut,
    /// Conditional writes are not supported.
    Unsupported,
}

/// A store in memory that can be slow, stop responding, fail, and ignore conditions.
#[derive(Debug)]
pub struct TestStore {
    inner: InMemory,
    conditional_writes: ConditionalWrites,
    delay: Mutex<Duration>,
    /// The number of empty pages with which each listing begins.
    empty_pages: AtomicUsize,
    /// Whether requests wait.
    held: watch::Sender<bool>,
    failing: AtomicBool,
    requests_left: AtomicUsize,
    refusing_deletes: AtomicBool,
    refusing_data_objects: AtomicBool,
    /// How often the creation of each absent object is refused, and how often it was.
    refusals: AtomicUsize,
    refused: Mutex<BTreeMap<Path, usize>>,
    pub puts: AtomicUsize,
    /// Reads of SlateDB's data files.
    pub file_reads: AtomicUsize,
}

impl TestStore {
    pub fn new(conditional_writes: ConditionalWrites) -> Arc<Self> {
        Arc::new(Self {
            inner: InMemory::new(),
            conditional_writes,
            delay: Mutex::new(Duration::ZERO),
            empty_pages: AtomicUsize::new(0),
            held: watch::Sender::new(false),
            requests_left: AtomicUsize::new(usize::MAX),
            failing: AtomicBool::new(false),
            refusing_deletes: AtomicBool::new(false),
            refusing_data_objects: AtomicBool::new(false),
            refusals: AtomicUsize::new(0),
            refused: Mutex::default(),
            puts: AtomicUsize::new(0),
            file_reads: AtomicUsize::new(0),
        })
    }

    pub fn slow(delay: Duration) -> Arc<Self> {
        let store = Self::new(ConditionalWrites::Honored);
        store.delay(delay);
        store
    }

    /// Delays every request from now on.
    pub fn delay(&self, delay: Duration) {
        *self.delay.lock() = delay;
    }

    /// Begins each listing with empty pages of [`EMPTY_PAGE_TIME`], as Azure does while it walks over deleted blobs.
    pub fn begin_listings_with_empty_pages(&self, pages: usize) {
        self.empty_pages.store(pages, Ordering::SeqCst);
    }

    pub fn hold(&self, hold: bool) {
        self.held.send_replace(hold);
    }

    pub fn fail(&self, fail: bool) {
        self.failing.store(fail, Ordering::SeqCst);
    }

    /// Fails all requests after this many, as if their process had been killed.
    pub fn fail_after(&self, requests: usize) {
        self.requests_left.store(requests, Ordering::SeqCst);
    }

    /// Refuses the creation of each absent object this many times, as S3 does while another request for the object is running.
    pub fn refuse_creates(&self, refusals: usize) {
        self.refusals.store(refusals, Ordering::SeqCst);
    }

    pub fn refuse_deletes(&self, refuse: bool) {
        self.refusing_deletes.store(refuse, Ordering::SeqCst);
    }

    pub fn refuse_data_objects(&self, refuse: bool) {
        self.refusing_data_objects.store(refuse, Ordering::SeqCst);
    }

    fn refuse_creation(&self, location: &Path) -> Result<()> {
        let mut refused = self.refused.lock();
        let times = refused.entry(location.clone()).or_default();
        if *times >= self.refusals.load(Ordering::SeqCst) {
            return Ok(());
        }
        *times += 1;
        let source = "409 ConditionalRequestConflict".into();
        Err(Error::AlreadyExists { path: location.to_string(), source })
    }

    fn count_read(&self, location: &Path) {
        if location.as_ref().contains("/compacted/") {
            self.file_reads.fetch_add(1, Ordering::SeqCst);
        }
    }

    fn check(&self) -> Result<()> {
        let counted = self.requests_left.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1));
        if counted.is_err() || self.failing.load(Ordering::SeqCst) {
            return Err(Error::Generic { store: "test", source: "injected failure".into() });
        }
        Ok(())
    }

    async fn check_condition(&self, location: &Path, mode: &PutMode) -> Result<()> {
        let found = self.inner.head(location).await.ok().and_then(|found| found.e_tag);
        let holds = match mode {
            PutMode::Overwrite => true,
            PutMode::Create => found.is_none(),
            PutMode::Update(expected) => found == expected.e_tag,
        };
        let refusal =
            || Error::Precondition { path: location.to_string(), source: "the condition does not hold".into() };
        holds.then_some(()).ok_or_else(refusal)
    }

    async fn wait_and_check(&self) -> Result<()> {
        let mut held = self.held.subscribe();
        _ = held.wait_for(|held| !held).await;
        let delay = *self.delay.lock();
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        self.check()
    }
}

impl fmt::Display for TestStore {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("TestStore")
    }
}

#[async_trait]
impl ObjectStore for TestStore {
    async fn put_opts(&self, location: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        use object_store::PutMode::{Create, Overwrite, Update};
        self.wait_and_check().await?;
        if self.refusing_data_objects.load(Ordering::SeqCst) && location.as_ref().contains("/records/") {
            return Err(Error::Generic { store: "test", source: "injected failure".into() });
        }
        self.puts.fetch_add(1, Ordering::SeqCst);
        let overwrite = PutOptions { mode: Overwrite, ..options.clone() };
        let conditional = !matches!(options.mode, Overwrite);
        if options.mode == Create {
            self.refuse_creation(location)?;
        }
        match (self.conditional_writes, &options.mode) {
            (ConditionalWrites::CreateOverwrites, Create) | (ConditionalWrites::UpdateOverwrites, Update(_)) => {
                self.inner.put_opts(location, payload, overwrite).await
            }
            (ConditionalWrites::ChecksFirst, Create | Update(_))
            | (ConditionalWrites::ChecksUpdatesFirst, Update(_)) => {
                self.check_condition(location, &options.mode).await?;
                tokio::time::sleep(Duration::from_millis(5)).await;
                self.inner.put_opts(location, payload, overwrite).await
            }
            (ConditionalWrites::RefusesAndWrites, _) if conditional => {
                let put = self.inner.put_opts(location, payload.clone(), options).await;
                if put.is_err() {
                    self.inner.put_opts(location, payload, overwrite).await?;
                }
                put
            }
            (ConditionalWrites::LosesAnswers, _) if conditional => {
                self.inner.put_opts(location, payload, options).await?;
                let source = "it is there by now".into();
                Err(Error::Precondition { path: location.to_string(), source })
            }
            (ConditionalWrites::TimesOut, _) if conditional => {
                self.inner.put_opts(location, payload, options).await?;
                Err(Error::Generic { store: "test", source: "no answer in time".into() })
            }
            (ConditionalWrites::Unsupported, _) if conditional => Err(Error::NotImplemented {
                operation: "conditional put".to_owned(),
                implementer: "TestStore".to_owned(),
            }),
            _ => self.inner.put_opts(location, payload, options).await,
        }
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.wait_and_check().await?;
        self.inner.put_multipart_opts(location, options).await
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        self.wait_and_check().await?;
        self.count_read(location);
        self.inner.get_opts(location, options).await
    }

    async fn get_ranges(&self, location: &Path, ranges: &[Range<u64>]) -> Result<Vec<Bytes>> {
        self.wait_and_check().await?;
        self.count_read(location);
        self.inner.get_ranges(location, ranges).await
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        if self.refusing_deletes.load(Ordering::SeqCst) {
            let refused = |_| Err(Error::Generic { store: "test", source: "429 Too Many Requests".into() });
            return locations.map(refused).boxed();
        }
        if self.check().is_err() {
            return locations.map(|_| Err(Error::Generic { store: "test", source: "injected failure".into() })).boxed();
        }
        self.inner.delete_stream(locations)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        if let Err(error) = self.check() {
            return stream::once(ready(Err(error))).boxed();
        }

        let objects = self.inner.list(prefix);
        let empty_pages = self.empty_pages.load(Ordering::SeqCst);
        let listing = async move {
            for _ in 0..empty_pages {
                tokio::time::sleep(EMPTY_PAGE_TIME).await;
                note_answer();
            }
            objects
        };
        listing.flatten_stream().boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.wait_and_check().await?;
        self.inner.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.wait_and_check().await?;
        self.inner.copy_opts(from, to, options).await
    }
}

/// Bytes of all objects below a path.
pub async fn stored_bytes(store: &dyn ObjectStore, below: &Path) -> u64 {
    let mut objects = store.list(Some(below));
    let mut bytes = 0;
    while let Some(object) = objects.next().await {
        bytes += object.map_or(0, |object| object.size);
    }
    bytes
}
