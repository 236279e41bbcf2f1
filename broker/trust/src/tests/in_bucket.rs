use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use lockgate_bucket::{Bucket, ClusterUrl};
use lockgate_store_bucket::testing::{ConditionalWrites, TestStore};
use object_store::memory::InMemory;
use object_store::path::Path as Key;
use object_store::{ObjectStore, ObjectStoreExt, PutPayload};

use super::*;

/// The trust files, in the order in which a first start creates them.
const OBJECTS: [&str; 5] =
    ["public/cluster.json", "private/ca.pem", "public/ca.pem", "admin/admin.json", "admin/terraform.json"];

pub(super) fn bucket_on(store: Arc<dyn ObjectStore>) -> Bucket {
    let url = "s3://logs/one?region=eu-west-1".to_owned();
    Bucket { store, prefix: Key::from("one"), url, local: false }
}

fn bucket() -> Bucket {
    bucket_on(Arc::new(InMemory::new()))
}

async fn start_in(bucket: &Bucket) -> ClusterTrust {
    open_in_bucket(bucket, &[], clock()).await.unwrap_or_else(|error| panic!("{error}"))
}

async fn text(bucket: &Bucket, name: &str) -> String {
    let got = bucket.store.get(&bucket.path(name)).await.expect("it is there");
    String::from_utf8(got.bytes().await.expect("readable").into()).expect("text")
}

async fn put(bucket: &Bucket, name: &str, text: &str) {
    bucket.store.put(&bucket.path(name), PutPayload::from(text.to_owned())).await.expect("written");
}

async fn objects(bucket: &Bucket) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    let mut listed = bucket.store.list(Some(&bucket.prefix));
    while let Some(object) = listed.next().await {
        let location = object.expect("listed").location.to_string();
        let name = location.strip_prefix(bucket.prefix.as_ref()).expect("below").trim_start_matches('/').to_owned();
        let content = text(bucket, &name).await;
        found.insert(name, content);
    }
    found
}

#[tokio::test]
async fn first_start_creates_objects_and_second_start_keeps_them() {
    let bucket = bucket();
    let first = start_in(&bucket).await;
    assert!(first.is_first_start() && first.client_properties().is_none());
    first.publish_listeners(&[PublishedListener::with_defaults(&["broker:9093".to_owned()])]).await.expect("written");
    let before = objects(&bucket).await;
    assert_eq!(before.keys().cloned().collect::<BTreeSet<_>>(), OBJECTS.map(str::to_owned).into());
    assert!(!before["public/ca.pem"].contains("PRIVATE KEY"));
    assert!(before["public/cluster.json"].contains("broker:9093"));
    let second = start_in(&bucket).await;
    assert!(!second.is_first_start());
    assert_eq!(second.cluster_id(), first.cluster_id());
    assert_eq!(second.trusted_authorities().await.expect("the bundle"), [first.authority_certificate()]);
    assert_eq!(objects(&bucket).await, before);
}

#[tokio::test]
async fn directory_works_like_bucket() {
    let folder = TempDir::new().expect("a folder");
    let url = format!("file://{}", folder.path().display());
    let bucket = url.parse::<ClusterUrl>().expect("a URL").open().await.expect("opened");
    let first = start_in(&bucket).await;
    for addresses in [["a:1".to_owned()], ["b:1".to_owned()]] {
        first.publish_listeners(&[PublishedListener::with_defaults(&addresses)]).await.expect("written");
    }
    assert_eq!(start_in(&bucket).await.cluster_id(), first.cluster_id());
    // A single broker has the same files there, and a client config.
    assert_eq!(start(&folder).await.cluster_id(), first.cluster_id());
    assert!(contents(folder.path())[&folder.path().join(CLUSTER_FILE)].contains("b:1"));
}

#[tokio::test]
async fn concurrent_first_starts_use_same_files() {
    for conditional_writes in [ConditionalWrites::Honored, ConditionalWrites::LosesAnswers, ConditionalWrites::TimesOut]
    {
        let store = TestStore::new(conditional_writes);
        // Each request takes equally long, so that the starts overlap.
        store.delay(Duration::from_millis(5));
        let bucket = bucket_on(store);
        let brokers = join_all((0..4).map(|_| start_in(&bucket))).await;
        let [first, others @ ..] = &brokers[..] else { panic!("four were started") };
        for other in others {
            assert_eq!(other.cluster_id(), first.cluster_id());
            assert_eq!(other.authority_certificate(), first.authority_certificate());
        }
        assert!(brokers.iter().any(ClusterTrust::is_first_start));
        assert_eq!(objects(&bucket).await.len(), OBJECTS.len());
        assert!(!start_in(&bucket).await.is_first_start());
    }
}

#[tokio::test]
async fn first_start_continues_after_interruption() {
    let complete = bucket();
    start_in(&complete).await;
    let complete = objects(&complete).await;
    for made in 0..OBJECTS.len() {
        let bucket = bucket();
        for name in &OBJECTS[..made] {
            put(&bucket, name, &complete[*name]).await;
        }
        assert!(start_in(&bucket).await.is_first_start(), "after {made}");
        let after = objects(&bucket).await;
        assert_eq!(after.len(), OBJECTS.len());
        assert!(OBJECTS[..made].iter().all(|name| after[*name] == complete[*name]), "after {made}");
    }
}

#[tokio::test]
async fn errors_contain_url_of_object() {
    for (name, wrong) in [
        ("private/ca.pem", "hunter2"),
        ("public/cluster.json", "{\"hunter2\": 1}"),
        ("admin/admin.json", "{\"username\": \"hunter2\""),
    ] {
        let bucket = bucket();
        start_in(&bucket).await;
        put(&bucket, name, wrong).await;
        let error = open_in_bucket(&bucket, &[], clock()).await.map(|_| ()).expect_err("damage must stop the start");
        assert!(
            matches!(&error, TrustError::Damaged { path, .. } if *path == format!("s3://logs/one/{name}")),
            "{error}"
        );
        assert!(!error.to_string().contains("hunter2"), "{error}");
        assert_eq!(text(&bucket, name).await, wrong);
    }
    let bucket = bucket();
    put(&bucket, "private/ca.pem", &"x".repeat(2 << 20)).await;
    let error = open_in_bucket(&bucket, &[], clock()).await.map(|_| ()).expect_err("too large");
    assert!(error.to_string().contains("too large"), "{error}");

    let store = TestStore::new(ConditionalWrites::Honored);
    store.fail(true);
    let error = open_in_bucket(&bucket_on(store), &[], clock())
        .await
        .map(|_| ())
        .expect_err("an unreachable store stops the start");
    assert!(error.to_string().starts_with("cannot read s3://logs/one/public/cluster.json: "), "{error}");
}

#[tokio::test]
async fn publish_listeners_writes_changed_addresses_only() {
    let store = TestStore::new(ConditionalWrites::Honored);
    let trust = start_in(&bucket_on(store.clone())).await;
    let puts = || store.puts.load(std::sync::atomic::Ordering::SeqCst);
    let made = puts();
    let addresses = ["a:1".to_owned(), "b:1".to_owned()];
    for (addresses, expected) in [(&addresses[..], 1), (&addresses[..], 1), (&addresses[..1], 2)] {
        trust.publish_listeners(&[PublishedListener::with_defaults(addresses)]).await.expect("written");
        assert_eq!(puts() - made, expected);
    }
    let bucket = bucket_on(TestStore::new(ConditionalWrites::LosesAnswers));
    let trust = start_in(&bucket).await;
    trust
        .publish_listeners(&[PublishedListener::with_defaults(&addresses)])
        .await
        .expect("the existing bundle is kept");
    assert!(text(&bucket, CLUSTER_FILE).await.contains("b:1"));
}

#[tokio::test]
async fn bundle_with_two_authorities_stays() {
    let bucket = bucket();
    let trust = start_in(&bucket).await;
    let other = ClusterAuthority::read(&ClusterAuthority::generate("other", NOW_MS).expect("made")).expect("readable");
    let both = format!(
        "{}{}",
        certificate_text(&[other.certificate().clone()]),
        certificate_text(&[trust.authority_certificate()])
    );
    put(&bucket, CA_BUNDLE, &both).await;
    assert_eq!(start_in(&bucket).await.trusted_authorities().await.expect("the bundle").len(), 2);
    assert_eq!(text(&bucket, CA_BUNDLE).await, both);
}
