use super::super::ReadError;
use super::*;

const KEYS: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", "AKTEST"), ("AWS_SECRET_ACCESS_KEY", "hunter2")];

async fn read(answer: impl Fn(&str) -> MockResponse + Send + Sync + 'static) -> Result<String, ReadError> {
    let store = MockServer::start(answer).await;
    let bucket =
        open(&format!("s3://logs/one?endpoint={}", store.address), &Variables::from(KEYS)).await.expect("opened");
    bucket.text("admin/admin.json").await
}

fn refusal(code: &str) -> MockResponse {
    let body = format!("<Error><Code>{code}</Code><Message>No.</Message><Token-0>hunter2</Token-0></Error>");
    ("403 Forbidden".to_owned(), body)
}

fn listing(key: &str) -> MockResponse {
    let object = format!(
        "<Contents><Key>{key}</Key><LastModified>2026-01-01T00:00:00.000Z</LastModified><ETag>1</ETag><Size>4</Size></Contents>"
    );
    let body = format!("<ListBucketResult><IsTruncated>false</IsTruncated>{object}</ListBucketResult>");
    ("200 OK".to_owned(), body)
}

#[tokio::test]
async fn text_of_object_is_read() {
    assert_eq!(read(|_| (OBJECT.to_owned(), "text".to_owned())).await, Ok("text".to_owned()));
    let missing = || ("404 Not Found".to_owned(), "<Error><Code>NoSuchBucket</Code></Error>".to_owned());
    assert_eq!(read(move |_| missing()).await, Err(ReadError::Missing));
}

/// A store refuses what is not there to those who may not list all of the bucket.
#[tokio::test]
async fn refusal_of_missing_object_is_missing() {
    let with = |found: MockResponse| {
        move |request: &str| if request.contains("list-type=2") { found.clone() } else { refusal("AccessDenied") }
    };
    let denied = Err(ReadError::Denied("AccessDenied: No".to_owned()));
    assert_eq!(read(with(listing("one/admin/terraform.json"))).await, Err(ReadError::Missing));
    assert_eq!(read(with(listing("one/admin/admin.json"))).await, denied);
    assert_eq!(read(with(refusal("AccessDenied"))).await, denied);
}

#[tokio::test]
async fn unreachable_store_fails_with_cause() {
    let variables = Variables::from(KEYS);
    let bucket = open("s3://logs/one?endpoint=http://127.0.0.1:1", &variables).await.expect("nothing is asked yet");
    let Err(ReadError::Failed(reason)) = bucket.text("public/ca.pem").await else { panic!("the port is closed") };
    assert!(reason.contains("refused"), "{reason}");
}

#[tokio::test]
async fn open_does_not_create_the_folder() {
    let folder = tempfile::tempdir().expect("a folder");
    let url: ClusterUrl = format!("file://{}/a/b", folder.path().display()).parse().expect("a URL");
    assert!(url.open().await.expect_err("it is not there").transient);
    assert!(!folder.path().join("a").exists());
    url.make_folder().expect("made");
    let bucket = url.open().await.expect("opened");
    assert!(bucket.local);
    assert_eq!(bucket.text("public/ca.pem").await, Err(ReadError::Missing));
    std::fs::create_dir(folder.path().join("a/b/public")).expect("made");
    std::fs::write(folder.path().join("a/b/public/ca.pem"), "CA").expect("written");
    assert_eq!(bucket.text("public/ca.pem").await, Ok("CA".to_owned()));
    assert!(bucket.object_url("public/ca.pem").ends_with("/a/b/public/ca.pem"));
}
