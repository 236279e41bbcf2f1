//! Counts the requests to an object store, for metrics, and detects when it no longer responds.
//!
//! A response is *usable* if it shows that the store works: a success, or an error such as "not found".

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt};
use lockgate_bucket::answers::on_each_answer;
use lockgate_bucket::{Bucket, store_error_code};
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, PutMode,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result, UploadPart,
};
use parking_lot::Mutex;

use super::create_if_absent::create_if_absent;

/// Names in the response to one list request.
const NAMES_PER_LIST_REQUEST: usize = 1_000;

/// The latency is the median of this many reads, so that single slow ones do not count.
const LATENCY_SAMPLES: usize = 7;
/// Reads older than this say nothing about the present latency.
const MAX_SAMPLE_AGE: Duration = Duration::from_secs(20);

/// Kinds of requests with different prices.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestKind {
    /// Writes of objects and parts, start and end of multipart uploads, copies.
    Put,
    /// Reads of objects and ranges, and HEAD requests.
    Get,
    /// Listings. Each request returns up to 1,000 objects.
    List,
    /// Deleted objects. Stores do not charge for them.
    Delete,
}

impl RequestKind {
    pub const ALL: [Self; 4] = [Self::Put, Self::Get, Self::List, Self::Delete];

    pub fn name(self) -> &'static str {
        match self {
            Self::Put => "put",
            Self::Get => "get",
            Self::List => "list",
            Self::Delete => "delete",
        }
    }
}

/// Requests of one kind since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct RequestCount {
    pub requests: u64,
    /// Finished requests without a usable response, see `is_definite_answer`.
    pub failed: u64,
    /// Bytes written or read.
    pub bytes: u64,
    /// Total duration, including object_store's retries.
    pub took: Duration,
}

/// All requests to one store. A request counts once, also if object_store retries it.
#[derive(Debug, Default)]
pub struct RequestStats {
    counts: [Mutex<RequestCount>; RequestKind::ALL.len()],
    outage: Mutex<Outage>,
    /// The last reads with a usable response, oldest first. Writes are not sampled, because their duration
    /// also depends on their size.
    reads: Mutex<[Option<ReadSample>; LATENCY_SAMPLES]>,
    failed_writes: Mutex<Option<FailedWrites>>,
    last_error: Mutex<Option<ErrorResponse>>,
}

#[derive(Clone, Debug)]
struct ErrorResponse {
    received_at: Instant,
    /// The HTTP status, followed by the store's error code if it has sent one.
    code: String,
}

#[derive(Clone, Copy, Debug)]
struct ReadSample {
    ended_at: Instant,
    duration: Duration,
}

/// The writes that have failed since the last successful one.
#[derive(Clone, Copy, Debug)]
struct FailedWrites {
    first_at: Instant,
    last_at: Instant,
}

/// After this long without any request, the time without a usable response is counted from zero again.
const OUTAGE_GAP: Duration = Duration::from_secs(10);

/// The time without a usable response.
#[derive(Debug, Default)]
struct Outage {
    /// Start of the first request after the last usable response.
    unanswered_since: Option<Instant>,
    open_requests: usize,
    last_request_end: Option<Instant>,
}

impl Outage {
    fn request_began(&mut self, now: Instant) {
        // A request that was cancelled long ago does not indicate an outage now.
        let was_idle = self.open_requests == 0
            && self.last_request_end.is_none_or(|last_request_end| last_request_end.elapsed() >= OUTAGE_GAP);
        if was_idle || self.unanswered_since.is_none() {
            self.unanswered_since = Some(now);
        }
        self.open_requests += 1;
    }

    /// Notes the end of a request, whether it has succeeded, has failed or was cancelled.
    fn request_ended(&mut self) {
        self.open_requests -= 1;
        self.last_request_end = Some(Instant::now());
    }

    fn got_usable_response(&mut self) {
        self.unanswered_since = None;
    }

    /// When the store's state was last observed. Returns `None` without recent requests, because then it is unknown.
    fn last_observed(&self) -> Option<Instant> {
        if self.open_requests > 0 {
            Some(Instant::now())
        } else {
            self.last_request_end.filter(|last_request_end| last_request_end.elapsed() < MAX_FAILURE_AGE)
        }
    }
}

/// A request without a response so far. Ends when it is dropped.
struct OpenRequest<'a>(&'a Mutex<Outage>);

impl<'a> OpenRequest<'a> {
    fn begin(outage: &'a Mutex<Outage>, now: Instant) -> Self {
        outage.lock().request_began(now);
        Self(outage)
    }
}

impl Drop for OpenRequest<'_> {
    fn drop(&mut self) {
        self.0.lock().request_ended();
    }
}

/// Failures older than this say nothing about the present state of the store.
const MAX_FAILURE_AGE: Duration = Duration::from_secs(60);

impl RequestStats {
    pub fn of(&self, kind: RequestKind) -> RequestCount {
        *self.counts[kind as usize].lock()
    }

    fn add_bytes(&self, kind: RequestKind, bytes: u64) {
        self.counts[kind as usize].lock().bytes += bytes;
    }

    /// The median time until the response to a read begins. Missing and outdated samples count as zero.
    pub fn latency(&self) -> Duration {
        let mut times = self.reads.lock().map(|read| match read {
            Some(sample) if sample.ended_at.elapsed() < MAX_SAMPLE_AGE => sample.duration,
            _ => Duration::ZERO,
        });
        times.sort_unstable();
        times[LATENCY_SAMPLES / 2]
    }

    /// Time without a usable response, up to the last request. `None` if the last response was usable, or without recent
    /// requests.
    pub fn unanswered_for(&self) -> Option<Duration> {
        let outage = self.outage.lock();
        let observed_at = outage.last_observed()?;
        let unanswered_since = outage.unanswered_since?;
        Some(observed_at.saturating_duration_since(unanswered_since))
    }

    /// Time in which all writes failed, up to the last one. `None` without recent failures.
    pub fn writes_failing_for(&self) -> Option<Duration> {
        let FailedWrites { first_at, last_at } = (*self.failed_writes.lock())?;
        if last_at.elapsed() < MAX_FAILURE_AGE { Some(last_at - first_at) } else { None }
    }

    /// The HTTP status and the code of the last error response, if that is recent.
    pub fn last_error(&self) -> Option<String> {
        let ErrorResponse { received_at, code } = self.last_error.lock().clone()?;
        (received_at.elapsed() < MAX_FAILURE_AGE).then_some(code)
    }

    fn note_error(&self, error: &Error) {
        let Some(code) = store_error_code(error) else { return };
        // The response to a HEAD request has only the status, which must not replace a status with a code.
        let code = match self.last_error() {
            Some(previous) if previous.starts_with(&code) => previous,
            Some(_) | None => code,
        };
        *self.last_error.lock() = Some(ErrorResponse { received_at: Instant::now(), code });
    }

    fn note_read(&self, duration: Duration) {
        let mut reads = self.reads.lock();
        // Overwrite the oldest sample, and move it to the end.
        reads[0] = Some(ReadSample { ended_at: Instant::now(), duration });
        reads.rotate_left(1);
    }

    fn note_failed_write(&self, started: Instant) {
        let mut failed_writes = self.failed_writes.lock();
        let first_at = match *failed_writes {
            Some(earlier) if earlier.last_at.elapsed() < MAX_FAILURE_AGE => earlier.first_at,
            _ => started,
        };
        *failed_writes = Some(FailedWrites { first_at, last_at: Instant::now() });
    }

    /// Runs a request, and records its duration and its outcome.
    async fn count<T>(&self, kind: RequestKind, request: impl Future<Output = Result<T>>) -> Result<T> {
        let started = Instant::now();
        let open_request = OpenRequest::begin(&self.outage, started);
        // The store may send many empty pages before the next name of a listing.
        let mut responses = 0;
        let mut first_response_after = None;
        let answer = on_each_answer(request, || {
            responses += 1;
            first_response_after.get_or_insert_with(|| started.elapsed());
            self.outage.lock().got_usable_response();
        })
        .await;
        drop(open_request);

        let error = answer.as_ref().err();
        let failure = error.filter(|error| !is_definite_answer(error));
        match failure {
            Some(failure) => self.note_failure(kind, started, failure),
            None => self.note_usable_response(kind, first_response_after.unwrap_or_else(|| started.elapsed()), error),
        }

        let mut count = self.counts[kind as usize].lock();
        count.requests += if kind == RequestKind::List { u64::max(responses, 1) } else { 1 };
        if failure.is_some() {
            count.failed += 1;
        }
        count.took += started.elapsed();
        answer
    }

    fn note_failure(&self, kind: RequestKind, started: Instant, error: &Error) {
        self.note_error(error);
        if kind == RequestKind::Put {
            self.note_failed_write(started);
        }
    }

    /// Notes a success, or an `error` that shows that the store works.
    fn note_usable_response(&self, kind: RequestKind, latency: Duration, error: Option<&Error>) {
        self.outage.lock().got_usable_response();

        // An unsupported operation does not show whether writes work.
        let is_unsupported = matches!(error, Some(Error::NotImplemented { .. } | Error::NotSupported { .. }));
        match kind {
            RequestKind::Get | RequestKind::List => self.note_read(latency),
            RequestKind::Put if !is_unsupported => *self.failed_writes.lock() = None,
            RequestKind::Put | RequestKind::Delete => {}
        }
    }
}

/// Whether an error is a usable response: the store works, and the object or condition is not as expected.
pub(super) fn is_definite_answer(error: &Error) -> bool {
    matches!(
        error,
        Error::NotFound { .. }
            | Error::AlreadyExists { .. }
            | Error::Precondition { .. }
            | Error::NotModified { .. }
            | Error::NotImplemented { .. }
            | Error::NotSupported { .. }
    )
}

/// Returns the same bucket, with counted requests.
pub fn count_requests(bucket: Bucket) -> (Bucket, Arc<RequestStats>) {
    let requests = Arc::new(RequestStats::default());
    let store = Arc::new(CountingStore { store: bucket.store, requests: requests.clone() });
    (Bucket { store, ..bucket }, requests)
}

struct CountingStore {
    store: Arc<dyn ObjectStore>,
    requests: Arc<RequestStats>,
}

/// Prints no details: SlateDB logs stores, and some stores print their credentials.
impl fmt::Debug for CountingStore {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("ObjectStore")
    }
}

impl fmt::Display for CountingStore {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.store.fmt(formatter)
    }
}

impl CountingStore {
    async fn put_once(&self, location: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        tracing::trace!(%location, "put");
        let bytes = payload.content_length() as u64;
        let put = self.requests.count(RequestKind::Put, self.store.put_opts(location, payload, options)).await?;
        self.requests.add_bytes(RequestKind::Put, bytes);
        Ok(put)
    }
}

#[async_trait]
impl ObjectStore for CountingStore {
    async fn put_opts(&self, location: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        match options.mode {
            PutMode::Create => {
                create_if_absent(self, location, || self.put_once(location, payload.clone(), options.clone())).await
            }
            _ => self.put_once(location, payload, options).await,
        }
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        tracing::trace!(%location, "put multipart");
        let upload = self.requests.count(RequestKind::Put, self.store.put_multipart_opts(location, options)).await?;
        Ok(Box::new(CountingUpload { upload, requests: self.requests.clone() }))
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        tracing::trace!(%location, "get");
        let is_head = options.head;
        let response = self.requests.count(RequestKind::Get, self.store.get_opts(location, options)).await?;
        if !is_head {
            self.requests.add_bytes(RequestKind::Get, response.range.end.saturating_sub(response.range.start));
        }
        Ok(response)
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let requests = self.requests.clone();
        // The store's own requests are not visible here, so each result counts as one request that has already finished.
        self.store
            .delete_stream(locations)
            .then(move |result| {
                let requests = requests.clone();
                async move { requests.count(RequestKind::Delete, std::future::ready(result)).await }
            })
            .boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        tracing::trace!(prefix = prefix.map(tracing::field::display), "list");
        count_list_requests(self.store.list(prefix), self.requests.clone())
    }

    fn list_with_offset(&self, prefix: Option<&Path>, offset: &Path) -> BoxStream<'static, Result<ObjectMeta>> {
        tracing::trace!(prefix = prefix.map(tracing::field::display), "list");
        count_list_requests(self.store.list_with_offset(prefix, offset), self.requests.clone())
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        tracing::trace!(prefix = prefix.map(tracing::field::display), "list");
        self.requests.count(RequestKind::List, self.store.list_with_delimiter(prefix)).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.requests.count(RequestKind::Put, self.store.copy_opts(from, to, options)).await
    }
}

/// Counts the requests of a listing. Stores return it in pages, and each page is a request that runs while its first name
/// is awaited.
fn count_list_requests(
    listing: BoxStream<'static, Result<ObjectMeta>>,
    requests: Arc<RequestStats>,
) -> BoxStream<'static, Result<ObjectMeta>> {
    stream::unfold(CountedListing { listing, requests, names_returned: 0 }, CountedListing::advance).boxed()
}

struct CountedListing {
    listing: BoxStream<'static, Result<ObjectMeta>>,
    requests: Arc<RequestStats>,
    names_returned: usize,
}

impl CountedListing {
    /// Returns the next object and the rest of the listing, or `None` at its end.
    async fn advance(mut self) -> Option<(Result<ObjectMeta>, Self)> {
        let starts_page = self.names_returned.is_multiple_of(NAMES_PER_LIST_REQUEST);
        let next = if starts_page {
            let page_request = self.listing.next().map(Option::transpose);
            self.requests.count(RequestKind::List, page_request).await.transpose()
        } else {
            self.listing.next().await
        };
        self.names_returned += 1;
        Some((next?, self))
    }
}

/// A multipart upload. Each part is a request.
#[derive(Debug)]
struct CountingUpload {
    upload: Box<dyn MultipartUpload>,
    requests: Arc<RequestStats>,
}

#[async_trait]
impl MultipartUpload for CountingUpload {
    fn put_part(&mut self, data: PutPayload) -> UploadPart {
        let requests = self.requests.clone();
        let bytes = data.content_length() as u64;
        let part = self.upload.put_part(data);
        async move {
            requests.count(RequestKind::Put, part).await?;
            requests.add_bytes(RequestKind::Put, bytes);
            Ok(())
        }
        .boxed()
    }

    async fn complete(&mut self) -> Result<PutResult> {
        self.requests.count(RequestKind::Put, self.upload.complete()).await
    }

    async fn abort(&mut self) -> Result<()> {
        self.upload.abort().await
    }
}

#[cfg(test)]
mod tests {
    use futures_util::TryStreamExt;
    use object_store::ObjectStoreExt;

    use super::super::testing::{ConditionalWrites, TestStore};
    use super::super::tests::bucket_on;
    use super::*;

    fn counted() -> (Arc<TestStore>, Arc<RequestStats>, Arc<dyn ObjectStore>) {
        let store = TestStore::new(ConditionalWrites::Honored);
        let (bucket, requests) = count_requests(bucket_on(store.clone()));
        (store, requests, bucket.store)
    }

    fn counts(requests: &RequestStats) -> [(u64, u64); 4] {
        RequestKind::ALL.map(|kind| requests.of(kind)).map(|count| (count.requests, count.failed))
    }

    #[tokio::test]
    async fn requests_are_counted_by_kind() {
        let (_, requests, store) = counted();
        let path = Path::from("a/b");
        store.put(&path, "12345".into()).await.expect("written");
        assert!(store.put_opts(&path, "1".into(), PutMode::Create.into()).await.is_err());
        store.head(&path).await.expect("there");
        assert_eq!(store.get_range(&path, 1..4).await.expect("read").len(), 3);
        assert!(store.get(&Path::from("c")).await.is_err());
        let mut upload = store.put_multipart(&Path::from("d")).await.expect("begun");
        upload.put_part("123".into()).await.expect("written");
        upload.complete().await.expect("completed");
        let listing: Vec<_> = store.list(None).try_collect().await.expect("listed");
        assert_eq!(listing.len(), 2);
        store.delete(&path).await.expect("deleted");
        // Refusals and missing objects are usable responses. The refused creation is followed by a HEAD request.
        assert_eq!(counts(&requests), [(5, 0), (4, 0), (1, 0), (1, 0)]);
        assert_eq!((requests.of(RequestKind::Put).bytes, requests.of(RequestKind::Get).bytes), (8, 3));
    }

    #[tokio::test]
    async fn refused_creation_of_an_absent_object_is_retried() {
        let (test_store, _, store) = counted();
        let create = async |path: &str| store.put_opts(&Path::from(path), "1".into(), PutMode::Create.into()).await;
        test_store.refuse_creates(3);
        create("a").await.expect("created by the fourth attempt");
        assert!(matches!(create("a").await, Err(Error::AlreadyExists { .. })));
        test_store.refuse_creates(usize::MAX);
        let error = create("b").await.expect_err("it was never created");
        assert!(matches!(error, Error::Generic { .. }), "the error differs from that of an existing object: {error}");
        // Without a response to the HEAD request, it is not known whether the object exists.
        test_store.fail(true);
        assert!(matches!(create("a").await, Err(Error::Generic { .. })));
    }

    #[tokio::test]
    async fn each_page_of_a_listing_is_a_request() {
        let (_, requests, store) = counted();
        assert_eq!(store.list(None).count().await, 0);
        assert_eq!(requests.of(RequestKind::List).requests, 1);
        for name in 0..NAMES_PER_LIST_REQUEST + 1 {
            store.put(&Path::from(name.to_string()), "".into()).await.expect("written");
        }
        assert_eq!(store.list(None).count().await, NAMES_PER_LIST_REQUEST + 1);
        assert_eq!(requests.of(RequestKind::List).requests, 3);
    }

    #[tokio::test]
    async fn empty_pages_are_requests_and_neither_an_outage_nor_latency() {
        let requests = RequestStats::default();
        for _ in 0..LATENCY_SAMPLES {
            let listing = async {
                for _ in 0..3 {
                    lockgate_bucket::answers::note_answer();
                    tokio::time::sleep(Duration::from_millis(20)).await;
                    assert_eq!(requests.unanswered_for(), None);
                }
                Ok(())
            };
            requests.count(RequestKind::List, listing).await.expect("listed");
        }
        assert_eq!(requests.of(RequestKind::List).requests, 3 * LATENCY_SAMPLES as u64);
        assert!(requests.latency() < Duration::from_millis(60), "{:?}", requests.latency());
    }

    #[tokio::test]
    async fn outage_is_measured_until_the_next_usable_response() {
        let (test_store, requests, store) = counted();
        assert_eq!(requests.unanswered_for(), None);
        test_store.fail(true);
        assert!(store.get(&Path::from("a")).await.is_err());
        tokio::time::sleep(Duration::from_millis(20)).await;
        assert!(store.get(&Path::from("a")).await.is_err());
        assert!(requests.unanswered_for().is_some_and(|waited| waited >= Duration::from_millis(20)));
        assert_eq!(counts(&requests)[1], (2, 2));
        test_store.fail(false);
        assert!(store.get(&Path::from("a")).await.is_err(), "it does not exist");
        assert_eq!(requests.unanswered_for(), None);
        assert_eq!(counts(&requests)[1], (3, 2));
    }

    #[tokio::test]
    async fn cancelled_request_does_not_prolong_the_outage() {
        let requests = RequestStats::default();
        let unanswered = requests.count(RequestKind::Get, std::future::pending::<Result<()>>());
        tokio::time::timeout(Duration::from_millis(1), unanswered).await.expect_err("no response");
        let waited = requests.unanswered_for().expect("an outage");
        tokio::time::sleep(Duration::from_millis(20)).await;
        assert_eq!(requests.unanswered_for(), Some(waited));
    }

    #[tokio::test]
    async fn failing_writes_are_measured_while_reads_work() {
        let (test_store, requests, store) = counted();
        let path = Path::from("a");
        test_store.fail(true);
        assert!(store.put(&path, "1".into()).await.is_err());
        test_store.fail(false);
        assert!(store.get(&path).await.is_err(), "it does not exist");
        assert!(requests.writes_failing_for().is_some());
        store.put(&path, "1".into()).await.expect("written");
        assert_eq!(requests.writes_failing_for(), None);
    }
}
