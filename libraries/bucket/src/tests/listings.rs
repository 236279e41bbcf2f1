//! Azure's listings, which return empty pages while they walk over deleted blobs.

use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::TryStreamExt;

use super::*;
use crate::answers::on_each_page;

async fn container(store: &MockServer) -> Bucket {
    let url = format!("az://acc/box/p?endpoint={}", store.address);
    open(&url, &Variables::from([("AZURE_STORAGE_TOKEN", "hunter2")])).await.expect("opened")
}

fn page(names: &[&str], next_marker: &str) -> MockResponse {
    let properties = "<Last-Modified>Thu, 01 Jan 2026 00:00:00 GMT</Last-Modified>\
        <Content-Length>1</Content-Length><Content-Type>text/plain</Content-Type>";
    let blob = |name: &&str| format!("<Blob><Name>p/wal/{name}</Name><Properties>{properties}</Properties></Blob>");
    let blobs = names.iter().map(blob).collect::<Vec<_>>().concat();
    let body = format!(
        "<EnumerationResults><Blobs>{blobs}</Blobs><NextMarker>{next_marker}</NextMarker></EnumerationResults>"
    );
    ("200 OK".to_owned(), body)
}

#[tokio::test]
async fn empty_pages_count_as_answers_and_errors_do_not() {
    let asked = AtomicUsize::new(0);
    let store = MockServer::start(move |_| match asked.fetch_add(1, Ordering::SeqCst) {
        0..5 => page(&[], "more"),
        5 => ("503 Service Unavailable".to_owned(), String::new()),
        _ => page(&["7"], ""),
    })
    .await;
    let bucket = container(&store).await;

    let pages = Arc::new(AtomicUsize::new(0));
    let counted = pages.clone();
    let listing = on_each_page(bucket.store.list(Some(&bucket.path("wal"))), move || {
        counted.fetch_add(1, Ordering::SeqCst);
    });
    assert_eq!(listing.try_collect::<Vec<_>>().await.expect("listed").len(), 1);
    assert_eq!(pages.load(Ordering::SeqCst), 6);
}

/// Old releases of azurite ignore the offset.
#[tokio::test]
async fn offset_is_sent_to_azure_and_holds_if_it_is_ignored() {
    let store = MockServer::start(|_| page(&["1", "2", "3"], "")).await;
    let bucket = container(&store).await;
    let listing = bucket.store.list_with_offset(Some(&bucket.path("wal")), &bucket.path("wal/2"));
    let listed: Vec<_> = listing.map_ok(|object| object.location).try_collect().await.expect("listed");
    assert_eq!(listed, [bucket.path("wal/3")]);
    assert!(store.requests()[0].contains("startFrom=p%2Fwal%2F2"), "{:?}", store.requests());
}

#[tokio::test]
async fn late_page_is_used_although_its_request_was_repeated() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let store =
        MockServer { address: format!("http://{}", listener.local_addr().expect("bound")), requests: Arc::default() };
    let bucket = container(&store).await;
    let server = async {
        let (first, _) = listener.accept().await.expect("the request");
        let _unanswered = listener.accept().await.expect("its repetition");
        serve(first, &store.requests, &|_: &str| page(&["7"], "")).await;
        std::future::pending::<()>().await;
    };
    tokio::select! {
        listed = bucket.store.list(None).try_collect::<Vec<_>>() => assert_eq!(listed.expect("listed").len(), 1),
        () = server => unreachable!("the server never ends"),
    }
}
