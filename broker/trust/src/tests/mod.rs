mod in_bucket;
mod rotation;
mod signed;

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::sync::atomic::AtomicUsize;

use lockgate_catalog::memory_log::MemoryCatalogLog;
use lockgate_catalog::{Catalog, ScramCredential, ScramMechanism};
use lockgate_common::clock::ManualClock;
use lockgate_common::pem::certificate_text;
use tempfile::TempDir;

use super::files::TrustFolder;
use super::opening::{certificate_names, new_cluster_id, open_storage};
use super::users::{PASSWORD_CHARACTERS, read_or_create_user};
use super::*;

/// A time in 2026, when the certificates are valid.
const NOW_MS: i64 = 1_790_000_000_000;

fn clock() -> Arc<dyn Clock> {
    Arc::new(ManualClock::at(NOW_MS))
}

async fn start(folder: &TempDir) -> ClusterTrust {
    open_in_folder(folder.path(), &[], clock()).await.expect("the folder can be used")
}

fn properties_of(trust: &ClusterTrust) -> PathBuf {
    trust.client_properties().expect("there is one in a folder")
}

/// All trust files below `folder` with their text.
fn contents(folder: &Path) -> BTreeMap<PathBuf, String> {
    let mut found = BTreeMap::new();
    for part in ["public", "admin", "private"] {
        for entry in fs::read_dir(folder.join(part)).into_iter().flatten() {
            let path = entry.expect("an entry").path();
            found.insert(path.clone(), fs::read_to_string(path).expect("text"));
        }
    }
    found
}

fn mode(folder: &TempDir, name: &str) -> u32 {
    fs::metadata(folder.path().join(name)).expect("it is there").permissions().mode() & 0o777
}

#[tokio::test]
async fn first_start_creates_files_and_second_start_keeps_them() {
    let folder = TempDir::new().expect("a folder");
    let first = start(&folder).await;
    assert!(first.is_first_start());
    first
        .publish_listeners(&[PublishedListener::with_defaults(&["localhost:9093".to_owned()])])
        .await
        .expect("written");
    let before = contents(folder.path());
    let second = start(&folder).await;
    assert!(!second.is_first_start());
    assert_eq!(second.cluster_id(), first.cluster_id());
    assert_eq!(second.authority_certificate(), first.authority_certificate());
    second
        .publish_listeners(&[PublishedListener::with_defaults(&["localhost:9093".to_owned()])])
        .await
        .expect("written");
    assert_eq!(contents(folder.path()), before);
    assert_eq!(before.len(), 6, "{:?}", before.keys());
}

/// A machine may start its first broker before its clock is set, and clients keep the authority.
#[tokio::test]
async fn authority_created_at_wrong_time_is_valid_at_right_time() {
    const YEAR_MS: i64 = 365 * 86_400_000;
    for wrong_ms in [0, i64::MIN, 946_684_800_000, NOW_MS - YEAR_MS, NOW_MS + YEAR_MS, NOW_MS + 15 * YEAR_MS] {
        let folder = TempDir::new().expect("a folder");
        let trust =
            open_in_folder(folder.path(), &[], Arc::new(ManualClock::at(wrong_ms))).await.expect("the trust files");
        let (from, until) = trust.authority_validity();
        for clock_ms in [wrong_ms.max(0), NOW_MS, NOW_MS + 9 * YEAR_MS] {
            let clock = clock_ms / 1_000;
            assert!(
                (from..until).contains(&clock),
                "made at {wrong_ms}: valid from {from} until {until}, not at {clock}"
            );
        }
    }
}

#[tokio::test]
async fn secret_files_are_readable_for_owner_only() {
    let folder = TempDir::new().expect("a folder");
    start(&folder).await.publish_listeners(&[PublishedListener::with_defaults(&[])]).await.expect("written");
    for secret in ["private/ca.pem", "admin/admin.json", "admin/terraform.json", "admin/client.properties"] {
        assert_eq!(mode(&folder, secret), 0o600, "{secret}");
    }
    for secret in ["private", "admin"] {
        assert_eq!(mode(&folder, secret), 0o700, "{secret}");
    }
    for public in ["public/cluster.json", "public/ca.pem"] {
        assert_eq!(mode(&folder, public), 0o644, "{public}");
    }
    let public: String = fs::read_to_string(folder.path().join("public/ca.pem")).expect("text");
    assert!(!public.contains("PRIVATE KEY"));
}

#[tokio::test]
async fn first_start_continues_after_interruption_at_any_step() {
    let mut steps = 0;
    loop {
        let folder = TempDir::new().expect("a folder");
        let mut files = TrustFolder::new(folder.path());
        files.crash_points_left = Some(AtomicUsize::new(steps));
        let interrupted = async {
            let trust = open_storage(TrustStorage::Folder(Arc::new(files)), &[], clock()).await?;
            trust.publish_listeners(&[PublishedListener::with_defaults(&["localhost:1".to_owned()])]).await
        };
        let interrupted = interrupted.await;
        let before = contents(folder.path());
        let trust = start(&folder).await;
        assert_eq!(trust.is_first_start(), !before.contains_key(&properties_of(&trust)), "after {steps} steps");
        trust
            .publish_listeners(&[PublishedListener::with_defaults(&["localhost:2".to_owned()])])
            .await
            .expect("written");
        let after = contents(folder.path());
        assert_eq!(after.len(), 6, "after {steps} steps: {:?}", after.keys());
        // Complete files stay, since clients may have read them.
        for (path, text) in before.iter().filter(|(path, _)| !path.to_string_lossy().ends_with(".tmp")) {
            let rewritten = path.ends_with("cluster.json") || path.ends_with("client.properties");
            assert!(rewritten || after.get(path) == Some(text), "after {steps} steps: {}", path.display());
        }
        if let Some(text) = before.get(&folder.path().join("public/cluster.json")) {
            assert!(text.contains(trust.cluster_id()), "after {steps} steps");
        }
        if interrupted.is_ok() {
            break;
        }
        steps += 1;
    }
    assert!(steps > 30, "only {steps} steps were interrupted");
}

#[test]
fn create_returns_existing_file() {
    let folder = TempDir::new().expect("a folder");
    for part in ["public", "admin", "private"] {
        fs::create_dir_all(folder.path().join(part)).expect("made");
    }
    let one = TrustFolder::new(folder.path());
    let two = TrustFolder::new(folder.path());
    let first = one.create(AUTHORITY_FILE, FileAccess::Secret, "first").expect("created");
    let second = two.create(AUTHORITY_FILE, FileAccess::Secret, "second").expect("created");
    assert_eq!((first.as_str(), second.as_str()), ("first", "first"));
    assert_eq!(contents(folder.path()).len(), 1);
}

#[tokio::test]
async fn damaged_file_stops_start_and_stays() {
    for (name, text) in
        [("private/ca.pem", "garbage"), ("public/cluster.json", "{"), ("admin/admin.json", "{\"username\": 1}")]
    {
        let folder = TempDir::new().expect("a folder");
        start(&folder).await;
        fs::write(folder.path().join(name), text).expect("written");
        let error =
            open_in_folder(folder.path(), &[], clock()).await.map(|_| ()).expect_err("damage must stop the start");
        assert!(matches!(&error, TrustError::Damaged { path, .. } if path.ends_with(name)), "{error}");
        assert!(!error.to_string().contains("hunter2"), "{error}");
        assert_eq!(fs::read_to_string(folder.path().join(name)).expect("text"), text);
    }
}

#[tokio::test]
async fn lost_description_is_restored_and_lost_authority_is_an_error() {
    let folder = TempDir::new().expect("a folder");
    let before = start(&folder).await;
    fs::remove_file(folder.path().join(CLUSTER_FILE)).expect("removed");
    assert_eq!(start(&folder).await.cluster_id(), before.cluster_id());

    fs::remove_file(folder.path().join(AUTHORITY_FILE)).expect("removed");
    let error = open_in_folder(folder.path(), &[], clock())
        .await
        .map(|_| ())
        .expect_err("a lost CA must be an error")
        .to_string();
    assert!(error.contains(AUTHORITY_FILE) && error.contains(CA_BUNDLE), "{error}");
    fs::remove_file(folder.path().join(CA_BUNDLE)).expect("removed");
    assert_ne!(start(&folder).await.authority_certificate(), before.authority_certificate());
}

#[tokio::test]
async fn bundle_with_two_authorities_stays_and_unrelated_bundle_is_replaced() {
    let folder = TempDir::new().expect("a folder");
    let trust = start(&folder).await;
    let path = folder.path().join(CA_BUNDLE);
    let other = ClusterAuthority::read(&ClusterAuthority::generate("other", NOW_MS).expect("made")).expect("readable");
    let both = format!(
        "{}{}",
        certificate_text(&[other.certificate().clone()]),
        certificate_text(&[trust.authority_certificate()])
    );
    fs::write(&path, &both).expect("written");
    start(&folder).await;
    assert_eq!(fs::read_to_string(&path).expect("text"), both);
    fs::write(&path, certificate_text(&[other.certificate().clone()])).expect("written");
    start(&folder).await;
    assert_eq!(fs::read_to_string(&path).expect("text"), certificate_text(&[trust.authority_certificate()]));
}

#[tokio::test]
async fn publish_listeners_writes_description_and_client_config() {
    let folder = TempDir::new().expect("a folder");
    let trust = start(&folder).await;
    trust
        .publish_listeners(&[PublishedListener::with_defaults(&["broker:9093".to_owned(), "other:9094".to_owned()])])
        .await
        .expect("written");
    let cluster: serde_json::Value =
        serde_json::from_str(&fs::read_to_string(folder.path().join(CLUSTER_FILE)).expect("text")).expect("JSON");
    assert_eq!(cluster["bootstrap_servers"], serde_json::json!(["broker:9093", "other:9094"]));
    assert_eq!(cluster["cluster_id"].as_str().map(str::len), Some(22));
    let admin: serde_json::Value =
        serde_json::from_str(&fs::read_to_string(folder.path().join("admin/admin.json")).expect("text")).expect("JSON");
    assert_eq!((&admin["username"], &admin["mechanism"]), (&"admin".into(), &"SCRAM-SHA-512".into()));
    assert!(admin["next"].is_null());
    let password = admin["current"]["password"].as_str().expect("a password");
    assert_eq!(password.len(), PASSWORD_CHARACTERS);
    let properties = fs::read_to_string(properties_of(&trust)).expect("text");
    for line in [
        "bootstrap.servers=broker:9093,other:9094",
        "security.protocol=SASL_SSL",
        "sasl.mechanism=SCRAM-SHA-512",
        "sasl.username=admin",
        &format!("sasl.password={password}"),
        &format!("ssl.ca.location={}", folder.path().join(CA_BUNDLE).display()),
    ] {
        assert!(properties.lines().any(|found| found == line), "{line}");
    }
}

#[tokio::test]
async fn install_users_adds_missing_users_only() {
    let folder = TempDir::new().expect("a folder");
    let trust = start(&folder).await;
    let catalog = Catalog::load(Box::new(MemoryCatalogLog::default())).await.expect("an empty log");
    trust.install_users(&catalog).await.expect("installed");
    let users = catalog.image().users.clone();
    assert_eq!(users.keys().collect::<Vec<_>>(), ["admin", "terraform"]);
    for (user, credentials) in users.iter() {
        assert_eq!(credentials.len(), 2, "{user} has both mechanisms");
    }
    assert!(password_matches(&trust, &catalog).await);

    let version = catalog.image().version;
    trust.install_users(&catalog).await.expect("nothing to do");
    assert_eq!(catalog.image().version, version);
}

/// Whether the catalog has the password from the file.
async fn password_matches(trust: &ClusterTrust, catalog: &Catalog) -> bool {
    let admin = read_or_create_user(&trust.storage, "admin").await.expect("it is there");
    let stored = &catalog.image().users["admin"][&ScramMechanism::Sha256];
    let salted =
        ScramMechanism::Sha256.salted_password(admin.current.password.as_bytes(), &stored.salt, stored.iterations);
    *stored == ScramCredential::from_salted(ScramMechanism::Sha256, &salted, stored.salt.clone(), stored.iterations)
}

#[tokio::test]
async fn install_users_replaces_password_if_file_is_missing() {
    let folder = TempDir::new().expect("a folder");
    let catalog = Catalog::load(Box::new(MemoryCatalogLog::default())).await.expect("an empty log");
    start(&folder).await.install_users(&catalog).await.expect("installed");
    fs::remove_dir_all(folder.path().join("admin")).expect("removed");
    let trust = start(&folder).await;
    assert!(!password_matches(&trust, &catalog).await);
    trust.install_users(&catalog).await.expect("installed");
    assert!(password_matches(&trust, &catalog).await && !trust.is_first_start());

    let version = catalog.image().version;
    start(&folder).await.install_users(&catalog).await.expect("nothing to do");
    assert_eq!(catalog.image().version, version);
}

#[test]
fn certificate_names_omits_invalid_names() {
    let names =
        certificate_names(&["[::1]", "0.0.0.0", "broker-1.example.com", "bad name", "", "10.1.2.3"].map(str::to_owned));
    for name in ["localhost", "127.0.0.1", "::1", "broker-1.example.com", "10.1.2.3"] {
        assert!(names.contains(name), "{name}");
    }
    for name in ["0.0.0.0", "bad name", "", "[::1]"] {
        assert!(!names.contains(name), "{name}");
    }
}

#[test]
fn new_cluster_id_never_begins_with_dash() {
    let ids: Vec<_> = std::iter::repeat_with(new_cluster_id).take(1000).collect();
    assert!(ids.iter().all(|id| id.len() == 22 && !id.starts_with('-')), "{ids:?}");
}
