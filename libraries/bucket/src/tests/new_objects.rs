//! S3 in the minutes after versioning is enabled: it lists new objects, and may answer 404 for them.

use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::TryStreamExt;
use lockgate_common::clock::{Clock, SystemClock};
use object_store::{Error, ObjectStoreExt, PutMode, UpdateVersion};

use super::*;
use crate::ReadError;

const KEYS: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", "AKTEST"), ("AWS_SECRET_ACCESS_KEY", "hunter2")];
const MANIFEST: &str = "manifest/00000000000000000007.manifest";
const NEXT_MANIFEST: &str = "manifest/00000000000000000008.manifest";

/// A store with at most one object.
#[derive(Default)]
struct Contents {
    name: Mutex<Option<&'static str>>,
    age_minutes: i64,
    /// The number of further requests for the object that get 404.
    wrong_answers: AtomicUsize,
    listings: AtomicUsize,
}

impl Contents {
    fn with(name: &'static str, wrong_answers: usize) -> Self {
        Self { name: Mutex::new(Some(name)), wrong_answers: wrong_answers.into(), ..Self::default() }
    }

    fn set(&self, name: Option<&'static str>, wrong_answers: usize) {
        *self.name.lock().expect("no panic under the lock") = name;
        self.wrong_answers.store(wrong_answers, Ordering::SeqCst);
    }

    fn take_listings(&self) -> usize {
        self.listings.swap(0, Ordering::SeqCst)
    }

    fn respond(&self, request: &str) -> MockResponse {
        let name = *self.name.lock().expect("no panic under the lock");
        if request.contains("list-type=2") {
            self.listings.fetch_add(1, Ordering::SeqCst);
            let written_ms = SystemClock.now_ms() - self.age_minutes * 60_000;
            let written = chrono::DateTime::from_timestamp_millis(written_ms).expect("a time").to_rfc3339();
            let fields = format!("<LastModified>{written}</LastModified><Size>4</Size>");
            let object = name.map(|name| format!("<Contents><Key>one/{name}</Key>{fields}</Contents>"));
            return (
                "200 OK".to_owned(),
                format!("<ListBucketResult>{}</ListBucketResult>", object.unwrap_or_default()),
            );
        }

        let creates = request.starts_with("PUT ") && !request.contains("if-match");
        let exists = name.is_some_and(|name| request.contains(&format!("/one/{name} ")));
        let is_wrong =
            || self.wrong_answers.try_update(Ordering::SeqCst, Ordering::SeqCst, |n| n.checked_sub(1)).is_ok();
        if creates || exists && !is_wrong() {
            (OBJECT.to_owned(), "text".to_owned())
        } else {
            ("404 Not Found".to_owned(), "<Error><Code>NoSuchKey</Code></Error>".to_owned())
        }
    }
}

async fn bucket_with(contents: Contents) -> (Bucket, Arc<Contents>) {
    let contents = Arc::new(contents);
    let served = contents.clone();
    let store = MockServer::start(move |request| served.respond(request)).await;
    let bucket = open(&format!("s3://logs/one?endpoint={}", store.address), &Variables::from(KEYS)).await;
    (bucket.expect("opened"), contents)
}

async fn list_manifests(bucket: &Bucket) {
    let listed: Vec<_> = bucket.store.list(Some(&bucket.path("manifest"))).try_collect().await.expect("listed");
    assert_eq!(listed.len(), 1);
}

#[tokio::test]
async fn new_object_is_read_and_replaced_despite_404s() {
    let (bucket, contents) = bucket_with(Contents::with("private/ca.pem", 3)).await;
    let path = bucket.path("private/ca.pem");
    assert_eq!(bucket.text("private/ca.pem").await, Ok("text".to_owned()));

    contents.set(Some("private/ca.pem"), 2);
    bucket.store.head(&path).await.expect("found");

    contents.set(Some("private/ca.pem"), 2);
    let if_unchanged = PutMode::Update(UpdateVersion { e_tag: Some("1".to_owned()), version: None });
    bucket.store.put_opts(&path, "new".into(), if_unchanged.into()).await.expect("replaced");
}

#[tokio::test]
async fn object_that_is_deleted_after_its_listing_is_missing_after_one_check() {
    let (bucket, contents) = bucket_with(Contents::with(MANIFEST, 0)).await;
    list_manifests(&bucket).await;
    contents.set(None, 0);
    contents.take_listings();
    assert_eq!(bucket.text(MANIFEST).await, Err(ReadError::Missing));
    assert_eq!(contents.take_listings(), 1);
}

#[tokio::test]
async fn listed_object_is_missing_if_it_is_old_or_has_another_name() {
    let old = Contents { age_minutes: 17, ..Contents::with("a", usize::MAX) };
    for contents in [old, Contents::with("ab", 0)] {
        let (bucket, contents) = bucket_with(contents).await;
        assert_eq!(bucket.text("a").await, Err(ReadError::Missing));
        assert_eq!(contents.take_listings(), 1);
    }
}

#[tokio::test]
async fn polls_cost_no_listings_and_a_write_ends_them() {
    let (bucket, contents) = bucket_with(Contents::with(MANIFEST, 0)).await;
    list_manifests(&bucket).await;
    contents.take_listings();
    for (polled, listings) in [(NEXT_MANIFEST, 0), ("gc/manifest.boundary", 3)] {
        for _ in 0..20 {
            assert_eq!(bucket.text(polled).await, Err(ReadError::Missing));
        }
        assert_eq!(contents.take_listings(), listings, "{polled}");
    }

    bucket.store.put(&bucket.path("gc/manifest.boundary"), "7".into()).await.expect("written");
    contents.set(Some("gc/manifest.boundary"), 1);
    assert_eq!(bucket.text("gc/manifest.boundary").await, Ok("text".to_owned()));
}

#[tokio::test]
async fn polls_are_checked_after_a_wrong_answer() {
    let (bucket, contents) = bucket_with(Contents::with(MANIFEST, 1)).await;
    list_manifests(&bucket).await;
    assert_eq!(bucket.text(MANIFEST).await, Ok("text".to_owned()));

    contents.set(Some(NEXT_MANIFEST), 1);
    assert_eq!(bucket.text(NEXT_MANIFEST).await, Ok("text".to_owned()));
}

#[tokio::test]
async fn object_is_not_called_missing_while_listings_fail() {
    let store = MockServer::start(|request| {
        let status = if request.contains("list-type=2") { "503 Service Unavailable" } else { "404 Not Found" };
        (status.to_owned(), String::new())
    })
    .await;
    let url = format!("s3://logs/one?endpoint={}", store.address);
    let bucket = open(&url, &Variables::from(KEYS)).await.expect("opened");
    assert!(matches!(bucket.store.head(&bucket.path("a")).await, Err(Error::Generic { .. })));
}
