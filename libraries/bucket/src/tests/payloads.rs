//! Signatures and checksums of payloads, and offsets of listings, as S3 receives them.

use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::TryStreamExt;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};

use super::super::http::SharedHttpConnector;
use super::super::s3_payloads::{UnsignedPayloadStore, may_be_unsigned};
use super::*;

const UNSIGNED: &str = "x-amz-content-sha256: UNSIGNED-PAYLOAD";
const CRC: &str = "x-amz-checksum-crc64nvme: ";

/// A store that answers the requests for which `refuse` has a status with it.
async fn s3(refuse: impl Fn(&str) -> Option<&'static str> + Send + Sync + 'static) -> MockServer {
    MockServer::start(move |request| {
        let body = match request.split(' ').take(2).collect::<Vec<_>>()[..] {
            ["POST", target] if target.contains("?uploads") => "<Result><UploadId>1</UploadId></Result>",
            ["POST", _] => "<Result><ETag>1</ETag></Result>",
            _ => "<Result></Result>",
        };
        (refuse(request).unwrap_or(OBJECT).to_owned(), body.to_owned())
    })
    .await
}

fn builder(server: &MockServer) -> AmazonS3Builder {
    AmazonS3Builder::new()
        .with_bucket_name("logs")
        .with_endpoint(&server.address)
        .with_allow_http(true)
        .with_access_key_id("AKTEST")
        .with_secret_access_key("hunter2")
        .with_http_connector(SharedHttpConnector::default())
}

/// The store of an HTTPS endpoint, without the TLS.
fn store(builder: AmazonS3Builder) -> Arc<dyn ObjectStore> {
    UnsignedPayloadStore::open(builder, &Path::from("one")).expect("opened")
}

async fn put(store: &dyn ObjectStore) -> bool {
    store.put(&Path::from("one/a"), "text".into()).await.is_ok()
}

/// How the payloads of an object were sent.
fn modes(server: &MockServer, object: &str) -> Vec<&'static str> {
    let mode = |request: &String| match (request.contains(UNSIGNED), request.contains(CRC)) {
        (true, true) => "checksum",
        (true, false) => "unsigned",
        (false, _) => "signed",
    };
    server
        .requests()
        .iter()
        .filter(|request| request.starts_with(&format!("PUT /logs/one/{object}")))
        .map(mode)
        .collect()
}

#[tokio::test]
async fn first_accepted_payload_mode_is_kept() {
    for (refused, status, expected) in [
        ("nothing", "", &["checksum", "checksum"][..]),
        (CRC, "400 Bad Request", &["checksum", "unsigned", "unsigned"]),
        (UNSIGNED, "403 Forbidden", &["checksum", "unsigned", "signed", "signed"]),
    ] {
        let server = s3(move |request| request.contains(refused).then_some(status)).await;
        let store = store(builder(&server));
        assert!(put(&*store).await && put(&*store).await);
        assert_eq!(modes(&server, "a"), expected);
        store.get(&Path::from("one/a")).await.expect("read");
        assert!(server.requests().last().is_some_and(|request| !request.contains(UNSIGNED)));
    }
}

#[tokio::test]
async fn only_a_new_policy_changes_a_mode_that_has_worked() {
    for (refused, status, expected) in [
        (UNSIGNED, "403 Forbidden", &["checksum", "checksum", "signed", "signed"][..]),
        ("PUT", "403 Forbidden", &["checksum", "checksum", "signed", "checksum"]),
        (CRC, "400 Bad Request", &["checksum", "checksum", "checksum"]),
    ] {
        let is_refusing = Arc::new(AtomicBool::new(false));
        let refusing = is_refusing.clone();
        let server =
            s3(move |request| (refusing.load(Ordering::SeqCst) && request.contains(refused)).then_some(status)).await;
        let store = store(builder(&server));
        for refuse in [false, true, false] {
            is_refusing.store(refuse, Ordering::SeqCst);
            assert_eq!(put(&*store).await, !refuse || refused == UNSIGNED);
        }
        assert_eq!(modes(&server, "a"), expected);
    }
}

#[tokio::test]
async fn multipart_uploads_are_probed_separately() {
    for (refused, probes, expected) in
        [("nothing", &["checksum"][..], "checksum"), (CRC, &["checksum", "unsigned"], "unsigned")]
    {
        let is_refused = move |request: &str| request.contains("partNumber") && request.contains(refused);
        let server = s3(move |request| is_refused(request).then_some("400 Bad Request")).await;
        let store = store(builder(&server));
        for _ in 0..2 {
            let mut upload = store.put_multipart(&Path::from("one/file")).await.expect("started");
            upload.put_part("text".into()).await.expect("uploaded");
            upload.complete().await.expect("completed");
        }
        assert!(put(&*store).await);
        assert_eq!(modes(&server, "probe/multipart-"), probes);
        assert_eq!((modes(&server, "file"), modes(&server, "a")), (vec![expected; 2], vec!["checksum"]));
    }
}

#[tokio::test]
async fn configured_checksum_is_kept() {
    let server = s3(|_| None).await;
    assert!(put(&*store(builder(&server).with_checksum_algorithm(Checksum::SHA256))).await);
    assert!(server.requests()[0].contains("x-amz-checksum-sha256: ") && !server.requests()[0].contains(CRC));
}

#[test]
fn payloads_are_unsigned_only_over_https_and_without_the_variable() {
    let none = Variables::from([]);
    let amazon = AmazonS3Builder::new();
    let https = amazon.clone().with_endpoint("https://127.0.0.1");
    assert!(may_be_unsigned(&amazon, &none) && may_be_unsigned(&https, &none));
    assert!(!may_be_unsigned(&amazon.clone().with_endpoint("HTTP://127.0.0.1"), &none));
    assert!(!may_be_unsigned(&https.with_config(AmazonS3ConfigKey::S3Endpoint, "http://127.0.0.1"), &none));
    assert!(!may_be_unsigned(&amazon, &Variables::from([("AWS_UNSIGNED_PAYLOAD", "false")])));
}

#[tokio::test]
async fn payloads_over_http_are_signed_unless_the_environment_decides() {
    let server = s3(|_| None).await;
    let keys = [("AWS_ACCESS_KEY_ID", "AKTEST"), ("AWS_SECRET_ACCESS_KEY", "hunter2")];
    let options = [("AWS_UNSIGNED_PAYLOAD", "true"), ("AWS_CHECKSUM_ALGORITHM", "crc64nvme")];
    for count in 0..=options.len() {
        let variables = keys.iter().chain(&options[..count]).copied().collect();
        let bucket = open(&format!("s3://logs/one?endpoint={}", server.address), &variables).await.expect("opened");
        assert!(put(&*bucket.store).await);
    }
    assert_eq!(modes(&server, "a"), ["signed", "unsigned", "checksum"]);
}

#[tokio::test]
async fn offset_of_a_listing_is_sent_to_the_store() {
    let server = s3(|_| None).await;
    let listing = store(builder(&server)).list_with_offset(Some(&Path::from("one/wal")), &Path::from("one/wal/007"));
    listing.try_collect::<Vec<_>>().await.expect("listed");
    assert!(server.requests()[0].contains("start-after=one%2Fwal%2F007"), "{:?}", server.requests());
}
