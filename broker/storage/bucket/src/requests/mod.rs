//! Counts the requests to an object store, for metrics, and detects when it no longer responds.

mod stats;

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt};
use lockgate_bucket::Bucket;
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, PutMode,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result, UploadPart,
};

pub(super) use self::stats::is_definite_answer;
pub use self::stats::{RequestCount, RequestKind, RequestStats};
use super::create_if_absent::create_if_absent;

/// Names in the response to one list request.
const NAMES_PER_LIST_REQUEST: usize = 1_000;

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
    use std::time::Duration;

    use futures_util::TryStreamExt;
    use object_store::{Error, ObjectStoreExt};

    use super::super::testing::{ConditionalWrites, TestStore};
    use super::super::tests::bucket_on;
    use super::stats::LATENCY_SAMPLES;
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
