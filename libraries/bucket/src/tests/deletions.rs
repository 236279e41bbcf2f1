//! Deletions on Azure and S3.

use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::{StreamExt, stream};
use object_store::{Error, ObjectStoreExt};

use super::*;
use crate::azure_deletions::CONCURRENT_DELETIONS;

const TOKEN: (&str, &str) = ("AZURE_STORAGE_TOKEN", "hunter2");

async fn container(store: &MockServer, credential: (&str, &str)) -> Bucket {
    let url = format!("az://acc/box/p?endpoint={}", store.address);
    open(&url, &Variables::from([credential])).await.expect("opened")
}

fn response(status: &str) -> MockResponse {
    (status.to_owned(), String::new())
}

#[tokio::test]
async fn azure_deletes_with_a_signed_delete_blob_request() {
    for (credential, expected) in [
        (TOKEN, "authorization: Bearer hunter2"),
        (("AZURE_STORAGE_ACCOUNT_KEY", "a2V5"), "authorization: SharedKey acc:"),
        (("AZURE_STORAGE_SAS_KEY", "sig=hunter2"), "?sig=hunter2 "),
    ] {
        let store = MockServer::start(|_| response("202 Accepted")).await;
        let bucket = container(&store, credential).await;
        bucket.store.delete(&bucket.path("shards/a b")).await.expect("deleted");
        let [request] = &store.requests()[..] else { panic!("{:?}", store.requests()) };
        assert!(request.starts_with("DELETE /box/p/shards/a%20b"), "{request}");
        assert!(request.contains(expected) && request.contains("x-ms-version: "), "{request}");
    }
}

#[tokio::test]
async fn azure_reports_each_deletion_in_order_and_retries() {
    let busy = AtomicUsize::new(2);
    let store = MockServer::start(move |request| match request.split(['/', '?']).nth(3) {
        Some("missing") => response("404 Not Found"),
        Some("denied") => ("403 Forbidden".to_owned(), "<Code>AuthorizationPermissionMismatch</Code>".to_owned()),
        Some("leased") => response("412 Precondition Failed"),
        Some("busy") if busy.fetch_sub(1, Ordering::SeqCst) > 0 => response("503 Server Busy"),
        _ => response("202 Accepted"),
    })
    .await;
    let bucket = container(&store, ("AZURE_STORAGE_SAS_KEY", "sig=hunter2")).await;
    let paths = ["busy", "missing", "denied", "leased", "last"].map(|name| bucket.path(name));
    let results: Vec<_> = bucket.store.delete_stream(stream::iter(paths.clone()).map(Ok).boxed()).collect().await;
    let [Ok(busy), Err(Error::NotFound { .. }), Err(denied @ Error::PermissionDenied { .. }), Err(leased), Ok(last)] =
        &results[..]
    else {
        panic!("{results:?}")
    };
    assert_eq!([busy, last], [&paths[0], &paths[4]]);
    assert!(denied.to_string().contains("AuthorizationPermissionMismatch"), "{denied}");
    assert!(leased.to_string().contains("p/leased cannot be deleted: it returned 412"), "{leased}");
    assert!(!format!("{results:?}").contains("hunter2"), "{results:?}");
}

#[tokio::test]
async fn azure_limits_concurrent_deletions() {
    let store = MockServer::start(|_| response("")).await;
    let bucket = container(&store, TOKEN).await;
    let taken = Arc::new(AtomicUsize::new(0));
    let path = bucket.path("blob");
    let counter = taken.clone();
    let paths = stream::iter(0..10 * CONCURRENT_DELETIONS).map(move |_| {
        counter.fetch_add(1, Ordering::SeqCst);
        Ok(path.clone())
    });
    let mut deletions = bucket.store.delete_stream(paths.boxed());
    let all_sent = async {
        while store.requests().len() < CONCURRENT_DELETIONS {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        ended = deletions.next() => panic!("the store does not respond: {ended:?}"),
        () = all_sent => assert_eq!(taken.load(Ordering::SeqCst), CONCURRENT_DELETIONS),
    }
}

/// Which of the objects `0` and `1` count as deleted if S3 responds with this body.
async fn deleted_on_s3(body: &str) -> Vec<bool> {
    let body = body.to_owned();
    let store = MockServer::start(move |_| ("200 OK".to_owned(), body.clone())).await;
    let keys = Variables::from([("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "hunter2")]);
    let bucket = open(&format!("s3://box/p?endpoint={}", store.address), &keys).await.expect("opened");

    let paths = stream::iter([bucket.path("0"), bucket.path("1")]);
    bucket.store.delete_stream(paths.map(Ok).boxed()).map(|result| result.is_ok()).collect().await
}

#[tokio::test]
async fn s3_counts_an_empty_result_as_deleted() {
    for body in ["", "<DeleteResult/>", "<?xml version=\"1.0\"?>\n<DeleteResult xmlns=\"s3\">\n</DeleteResult>\n"] {
        assert_eq!(deleted_on_s3(body).await, [true, true], "{body}");
    }
    for body in ["<html>Log in</html>", "<DeleteResult>", "<Error><Code>AccessDenied</Code></Error>"] {
        assert_eq!(deleted_on_s3(body).await, [false], "{body}");
    }
}

#[tokio::test]
async fn s3_fails_only_for_objects_that_are_still_there() {
    let entries = [
        ("", true),
        ("<Deleted><Key>KEY</Key></Deleted>", true),
        ("<Error><Key>KEY</Key><Code>NoSuchKey</Code><Message>gone</Message></Error>", true),
        ("<Error><Key>KEY</Key><Code>AccessDenied</Code><Message>no</Message></Error>", false),
    ];
    for (first, is_first_gone) in entries {
        for (second, is_second_gone) in entries {
            let body =
                format!("<DeleteResult>{}{}</DeleteResult>", first.replace("KEY", "p/0"), second.replace("KEY", "p/1"));
            assert_eq!(deleted_on_s3(&body).await, [is_first_gone, is_second_gone], "{body}");
        }
    }
}
