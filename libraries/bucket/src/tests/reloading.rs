//! Credentials files that change while the store is in use.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use super::credentials::{SECRET, TestHome};
use super::*;

/// Made for these tests. Google's keys are RSA.
const RSA_KEY: &str = include_str!("service-account-key.txt");
/// The words that stand for three keys. Each consists of one letter, so that its Base64 does not depend on its position.
const OLD: &str = "ooooooooo";
const REFUSED: &str = "xxxxxxxxx";
const NEW: &str = "nnnnnnnnn";

fn has_key(request: &str, key: &str) -> bool {
    let encoded = match key {
        OLD => "b29vb29v",
        REFUSED => "eHh4eHh4",
        _ => "bm5ubm5u",
    };
    request.contains(key) || request.contains(encoded)
}

/// A token service of AWS and Azure, whose credentials name the token that it was given.
async fn token_service() -> MockServer {
    MockServer::start(|request| {
        let Some(key) = [OLD, REFUSED, NEW].into_iter().find(|key| request.contains(key)) else {
            return ("400 Bad Request".to_owned(), String::new());
        };
        let body = if request.contains("AssumeRoleWithWebIdentity") {
            format!(
                "<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials><SessionToken>t</SessionToken>\
                 <SecretAccessKey>{SECRET}</SecretAccessKey><AccessKeyId>{key}</AccessKeyId><Expiration>2999-01-01T00:00:00Z</Expiration>\
                 </Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>"
            )
        } else {
            let fields = serde_json::json!({
                "access_token": key, "expires_in": 3600,
                "AccessKeyId": key, "SecretAccessKey": SECRET, "Token": "t", "Expiration": "2999-01-01T00:00:00Z"
            });
            fields.to_string()
        };
        ("200 OK".to_owned(), body)
    })
    .await
}

/// Counts warnings, and checks that no line of the log has a secret.
struct WarningCounter(Arc<AtomicUsize>);

impl tracing::Subscriber for WarningCounter {
    fn enabled(&self, metadata: &tracing::Metadata<'_>) -> bool {
        metadata.target().starts_with("lockgate_bucket")
    }

    fn event(&self, event: &tracing::Event<'_>) {
        let mut line = String::new();
        event.record(&mut |_: &tracing::field::Field, value: &dyn std::fmt::Debug| line += &format!("{value:?} "));
        for secret in [SECRET, OLD, REFUSED, NEW, &RSA_KEY[30..60]] {
            assert!(!line.contains(secret), "{line}");
        }
        if *event.metadata().level() == tracing::Level::WARN {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }

    fn new_span(&self, _: &tracing::span::Attributes<'_>) -> tracing::span::Id {
        tracing::span::Id::from_u64(1)
    }
    fn record(&self, _: &tracing::span::Id, _: &tracing::span::Record<'_>) {}
    fn record_follows_from(&self, _: &tracing::span::Id, _: &tracing::span::Id) {}
    fn enter(&self, _: &tracing::span::Id) {}
    fn exit(&self, _: &tracing::span::Id) {}
}

async fn until(what: &str, condition: impl AsyncFn() -> bool) {
    let waiting = async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), waiting).await.expect(what);
}

#[derive(Clone, Copy)]
enum FileFault {
    Missing,
    HalfWritten,
    RefusedKey,
    /// The key has all rights except for this one.
    KeyWithout(Right),
}

#[derive(Clone, Copy, PartialEq)]
enum Right {
    List,
    Read,
    Write,
    Delete,
}

/// `None` for other requests, such as Azure's Blob Batch, which the modules' policies do not allow.
fn needed_right(request: &str) -> Option<Right> {
    let (method, target) = request.lines().next()?.split_once(' ')?;
    match method {
        "GET" if target.contains("prefix=") => Some(Right::List),
        "GET" => Some(Right::Read),
        "PUT" => Some(Right::Write),
        "DELETE" => Some(Right::Delete),
        "POST" if target.contains("?delete") => Some(Right::Delete),
        _ => None,
    }
}

/// A store of any cloud that answers the requests that `allows` accepts.
async fn store_with_policy(allows: impl Fn(&str, Right) -> bool + Send + Sync + 'static) -> MockServer {
    MockServer::start(move |request| {
        let body = match needed_right(request).filter(|right| allows(request, *right)) {
            None => return ("403 Forbidden".to_owned(), String::new()),
            Some(Right::List) => {
                "<List><Blobs></Blobs><Contents><Key>p/public/first</Key><Size>4</Size>\
                 <LastModified>2026-01-01T00:00:00Z</LastModified></Contents></List>"
            }
            Some(Right::Delete) => "<DeleteResult><Deleted><Key>probe</Key></Deleted></DeleteResult>",
            Some(Right::Read | Right::Write) => "text",
        };
        (OBJECT.to_owned(), body.to_owned())
    })
    .await
}

/// Checks that the old key stays in use during the fault, and that the new one replaces it. `variable` names the file.
async fn assert_reloads(
    url: &str,
    variable: &str,
    more_variables: &[(&str, &str)],
    content: fn(&str) -> String,
    fault: FileFault,
) {
    assert_reloads_as(StoreUser::Broker, url, variable, more_variables, content, fault).await;
}

/// Checks like [`assert_reloads`], and returns the store's requests.
async fn assert_reloads_as(
    user: StoreUser,
    url: &str,
    variable: &str,
    more_variables: &[(&str, &str)],
    content: fn(&str) -> String,
    fault: FileFault,
) -> Vec<String> {
    let warnings = Arc::new(AtomicUsize::new(0));
    let _log = tracing::subscriber::set_default(WarningCounter(warnings.clone()));
    let store = store_with_policy(move |request, right| match fault {
        FileFault::KeyWithout(missing) if has_key(request, REFUSED) => right != missing,
        _ => has_key(request, OLD) || has_key(request, NEW),
    })
    .await;
    let home = TestHome::new().file("keys", &content(OLD));
    let file = home.path().join("keys");
    let variables = home.variables(&[more_variables, &[(variable, file.to_str().expect("text"))]].concat());
    let bucket = open_as(user, &format!("{url}?endpoint={}", store.address), &variables).await.expect("opened");
    let uses = async |key| {
        assert_eq!(bucket.text("public/ca.pem").await, Ok("text".to_owned()));
        has_key(store.requests().iter().rfind(|request| request.contains("pem HTTP")).expect("a request"), key)
    };
    assert!(uses(OLD).await);

    let whole = content(NEW);
    match fault {
        FileFault::Missing => std::fs::remove_file(&file),
        FileFault::HalfWritten => std::fs::write(&file, &whole[..whole.len() / 2]),
        FileFault::RefusedKey | FileFault::KeyWithout(_) => std::fs::write(&file, content(REFUSED)),
    }
    .expect("changed");
    until("a warning", async || warnings.load(Ordering::SeqCst) > 0).await;
    assert!(uses(OLD).await);

    std::fs::write(&file, whole).expect("written");
    until("the new key is in use", async || uses(NEW).await).await;
    store.requests()
}

fn profile(key: &str) -> String {
    format!("[default]\naws_access_key_id = {key}\naws_secret_access_key = {SECRET}\n")
}

fn service_account(key: &str) -> String {
    let account = serde_json::json!({"type": "service_account", "private_key": RSA_KEY, "private_key_id": key, "client_email": "e"});
    account.to_string()
}

#[tokio::test]
async fn s3_follows_the_credentials_file() {
    assert_reloads("s3://b/p", "AWS_SHARED_CREDENTIALS_FILE", &[], profile, FileFault::RefusedKey).await;
}

#[tokio::test]
async fn s3_follows_the_config_file() {
    assert_reloads("s3://b/p", "AWS_CONFIG_FILE", &[], profile, FileFault::HalfWritten).await;
}

#[tokio::test]
async fn s3_follows_the_web_identity_token() {
    let service = token_service().await;
    let more_variables = [("AWS_ROLE_ARN", "arn:aws:iam::1:role/x"), ("AWS_ENDPOINT_URL_STS", &*service.address)];
    assert_reloads("s3://b/p", "AWS_WEB_IDENTITY_TOKEN_FILE", &more_variables, str::to_owned, FileFault::Missing).await;
}

#[tokio::test]
async fn s3_follows_the_container_token() {
    let service = token_service().await;
    let more_variables = [("AWS_CONTAINER_CREDENTIALS_FULL_URI", &*service.address)];
    assert_reloads(
        "s3://b/p",
        "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
        &more_variables,
        str::to_owned,
        FileFault::HalfWritten,
    )
    .await;
}

#[tokio::test]
async fn azure_follows_the_federated_token() {
    let service = token_service().await;
    let more_variables =
        [("AZURE_CLIENT_ID", "client"), ("AZURE_TENANT_ID", "tenant"), ("AZURE_AUTHORITY_HOST", &*service.address)];
    assert_reloads(
        "az://acc/box/p",
        "AZURE_FEDERATED_TOKEN_FILE",
        &more_variables,
        str::to_owned,
        FileFault::KeyWithout(Right::Delete),
    )
    .await;
}

#[tokio::test]
async fn google_follows_the_application_default_credentials() {
    assert_reloads("gs://b/p", "GOOGLE_APPLICATION_CREDENTIALS", &[], service_account, FileFault::HalfWritten).await;
}

#[tokio::test]
async fn google_follows_the_service_account_file() {
    assert_reloads("gs://b/p", "GOOGLE_SERVICE_ACCOUNT", &[], service_account, FileFault::Missing).await;
}

#[tokio::test]
async fn broker_keeps_its_key_if_the_new_one_cannot_list() {
    assert_reloads("s3://b/p", "AWS_SHARED_CREDENTIALS_FILE", &[], profile, FileFault::KeyWithout(Right::List)).await;
}

#[tokio::test]
async fn broker_keeps_its_key_if_the_new_one_cannot_read() {
    assert_reloads("s3://b/p", "AWS_SHARED_CREDENTIALS_FILE", &[], profile, FileFault::KeyWithout(Right::Read)).await;
}

#[tokio::test]
async fn broker_keeps_its_key_if_the_new_one_cannot_write() {
    assert_reloads("s3://b/p", "AWS_SHARED_CREDENTIALS_FILE", &[], profile, FileFault::KeyWithout(Right::Write)).await;
}

#[tokio::test]
async fn broker_keeps_its_key_if_the_new_one_cannot_delete() {
    assert_reloads("s3://b/p", "AWS_SHARED_CREDENTIALS_FILE", &[], profile, FileFault::KeyWithout(Right::Delete)).await;
}

#[tokio::test]
async fn client_needs_a_key_that_reads_and_writes_nothing() {
    let fault = FileFault::KeyWithout(Right::Read);
    let requests =
        assert_reloads_as(StoreUser::Client, "s3://b/p", "AWS_SHARED_CREDENTIALS_FILE", &[], profile, fault).await;
    assert!(requests.iter().all(|request| request.starts_with("GET ")), "{requests:?}");
}

#[tokio::test]
async fn key_that_cannot_delete_replaces_an_expired_one_with_a_warning() {
    let warnings = Arc::new(AtomicUsize::new(0));
    let _log = tracing::subscriber::set_default(WarningCounter(warnings.clone()));
    let store = store_with_policy(|request, right| has_key(request, NEW) && right != Right::Delete).await;
    let home = TestHome::new().file(".aws/credentials", &profile("expired"));
    let url = format!("s3://b/p?endpoint={}", store.address);
    let bucket = open_as(StoreUser::Broker, &url, &home.variables(&[])).await.expect("opened");

    let _home = home.file(".aws/credentials", &profile(NEW));
    until("the new key is in use", async || bucket.text("public/ca.pem").await.is_ok()).await;
    assert_eq!(warnings.load(Ordering::SeqCst), 1);
}
