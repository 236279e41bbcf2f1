//! Stores that do not respond, or limit the rate of requests.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use object_store::{ObjectStoreExt, PutMode};

use super::*;
use crate::http::REQUEST_TIMEOUT;

const KEYS: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", "AKTEST"), ("AWS_SECRET_ACCESS_KEY", "hunter2")];

async fn bucket(store: &MockServer) -> Bucket {
    open(&format!("s3://logs/one?endpoint={}", store.address), &Variables::from(KEYS)).await.expect("opened")
}

#[tokio::test]
async fn request_without_response_is_repeated_soon() {
    let asked = AtomicUsize::new(0);
    let store = MockServer::start(move |_| match asked.fetch_add(1, Ordering::SeqCst) {
        0 | 1 => (String::new(), String::new()),
        _ => (OBJECT.to_owned(), "text".to_owned()),
    })
    .await;
    let bucket = bucket(&store).await;
    let began = Instant::now();
    let path = bucket.path("a");
    let put = bucket.store.put_opts(&path, "1".into(), PutMode::Create.into());
    let (put, read) = tokio::join!(put, bucket.text("b"));
    put.expect("written by the second request");
    assert_eq!(read, Ok("text".to_owned()));
    assert!(began.elapsed() < REQUEST_TIMEOUT, "after {:?}", began.elapsed());
}

#[tokio::test]
async fn rest_of_stalled_response_is_requested() {
    let store = MockServer::start(|request| {
        if request.contains("range: bytes=4-") {
            let rest = OBJECT.replace("200 OK", "206 Partial Content\r\nContent-Range: bytes 4-12/13");
            (rest, " the rest".to_owned())
        } else {
            (OBJECT.to_owned(), "text… never".to_owned())
        }
    })
    .await;
    let bucket = bucket(&store).await;
    let began = Instant::now();
    let read = bucket.text("a").await;
    assert_eq!(read, Ok("text the rest".to_owned()));
    assert!(began.elapsed() < REQUEST_TIMEOUT, "after {:?}", began.elapsed());
}

/// Google Cloud Storage and R2 let an object change once a second.
#[tokio::test]
async fn request_after_429_waits_a_second() {
    let last = Mutex::new(Instant::now());
    let store = MockServer::start(move |_| {
        let since = std::mem::replace(&mut *last.lock().expect("no panic under the lock"), Instant::now()).elapsed();
        if since < Duration::from_secs(1) {
            ("429 Too Many Requests".to_owned(), String::new())
        } else {
            (OBJECT.to_owned(), String::new())
        }
    })
    .await;
    let bucket = bucket(&store).await;
    bucket.store.put(&bucket.path("a"), "1".into()).await.expect("written a second later");
    assert_eq!(store.requests().len(), 2);
}
