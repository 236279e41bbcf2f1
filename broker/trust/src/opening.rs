//! Reads the trust files at a start, and creates those that are missing.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use arc_swap::ArcSwap;
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use futures_util::future::BoxFuture;
use lockgate_bucket::Bucket;
use lockgate_common::clock::Clock;
use lockgate_common::listeners::ClusterDescription;
use lockgate_common::pem::certificate_text;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use tokio::sync::watch;
use uuid::Uuid;

use super::authority::ClusterAuthority;
use super::authority_file::AuthorityFile;
use super::files::{FileAccess, TrustFolder, VolumeGate};
use super::storage::TrustStorage;
use super::users::read_or_create_user;
use super::{
    AUTHORITY_FILE, CA_BUNDLE, CLIENT_PROPERTIES, CLUSTER_FILE, ClusterTrust, FIRST_USERS, TrustError, parse_json,
    to_json,
};

/// The longest name in DNS.
const MAX_HOST_NAME: usize = 253;

/// Reads the trust files in the data folder, and creates missing ones. `host_names` are the host names and addresses of this
/// broker for its certificate, in addition to the local ones.
pub fn open_behind_gate<'a>(
    data: &'a Path,
    gate: Arc<dyn VolumeGate>,
    host_names: &'a [String],
    clock: Arc<dyn Clock>,
) -> BoxFuture<'a, Result<ClusterTrust, TrustError>> {
    let storage = TrustStorage::Folder(Arc::new(TrustFolder::behind_gate(data, gate)));
    Box::pin(open_storage(storage, host_names, clock))
}

/// Like [`open_behind_gate`], for a folder without a store.
#[cfg(any(test, feature = "testing"))]
pub async fn open_in_folder(
    data: &Path,
    host_names: &[String],
    clock: Arc<dyn Clock>,
) -> Result<ClusterTrust, TrustError> {
    open_storage(TrustStorage::Folder(Arc::new(TrustFolder::new(data))), host_names, clock).await
}

/// Reads the trust files in the cluster's bucket, and creates missing ones, as [`open_behind_gate`] does in a folder.
pub async fn open_in_bucket(
    bucket: &Bucket,
    host_names: &[String],
    clock: Arc<dyn Clock>,
) -> Result<ClusterTrust, TrustError> {
    open_storage(TrustStorage::bucket(bucket), host_names, clock).await
}

pub(super) async fn open_storage(
    storage: TrustStorage,
    host_names: &[String],
    clock: Arc<dyn Clock>,
) -> Result<ClusterTrust, TrustError> {
    storage.prepare().await?;

    // The client config is written last. Without it, no first start was completed.
    let is_folder = matches!(storage, TrustStorage::Folder(_));
    let lacks_client_config = is_folder && storage.read(CLIENT_PROPERTIES, FileAccess::Secret).await?.is_none();

    let cluster = read_or_create_description(&storage).await?;
    let authority = read_or_create_authority(&storage, &cluster.cluster_id, clock.now_ms()).await?;
    let bundle = create_or_correct_bundle(&storage, &authority).await?;

    let mut pending = Vec::new();
    for user in FIRST_USERS {
        if read_or_create_user(&storage, user).await?.pending {
            pending.push(user);
        }
    }

    let is_first_start = match &storage {
        TrustStorage::Folder(_) => lacks_client_config,
        // A bucket has no client config, so what counts is whether this process has just created any file.
        TrustStorage::Bucket(objects) => objects.has_created_object(),
    };
    Ok(ClusterTrust {
        storage,
        clock,
        cluster_id: cluster.cluster_id,
        authority: ArcSwap::from_pointee(authority),
        last_read_bundle: ArcSwap::from_pointee(bundle),
        own_listeners: watch::Sender::new(Vec::new()),
        host_names: certificate_names(host_names),
        is_first_start: AtomicBool::new(is_first_start),
        pending_users: pending,
        rotation_lock: tokio::sync::Mutex::default(),
    })
}

async fn read_or_create_description(storage: &TrustStorage) -> Result<ClusterDescription, TrustError> {
    if let Some(text) = storage.read(CLUSTER_FILE, FileAccess::Public).await? {
        return parse_json(storage, CLUSTER_FILE, &text);
    }

    // The authority is created after the description. So if the authority exists, the description was lost, and the
    // cluster id is recovered from the authority's name.
    let existing_id = match storage.read(AUTHORITY_FILE, FileAccess::Secret).await? {
        Some(text) => parse_signing_authority(storage, &text)?.cluster_id(),
        None => None,
    };
    let cluster = ClusterDescription::new(existing_id.unwrap_or_else(new_cluster_id), Vec::new());
    let stored_text = storage.create(CLUSTER_FILE, FileAccess::Public, to_json(&cluster)).await?;
    parse_json(storage, CLUSTER_FILE, &stored_text)
}

/// A random UUID as 22 characters, like Kafka's cluster ids. As in Kafka it never begins with a dash, which a command
/// line would take for an option.
pub(super) fn new_cluster_id() -> String {
    loop {
        let id = BASE64_URL_SAFE_NO_PAD.encode(Uuid::new_v4().as_bytes());
        if !id.starts_with('-') {
            return id;
        }
    }
}

async fn read_or_create_authority(
    storage: &TrustStorage,
    cluster_id: &str,
    now_ms: i64,
) -> Result<ClusterAuthority, TrustError> {
    let pem = match storage.read(AUTHORITY_FILE, FileAccess::Secret).await? {
        Some(text) => text,
        None => create_authority(storage, cluster_id, now_ms).await?,
    };
    parse_signing_authority(storage, &pem)
}

pub(super) fn parse_signing_authority(storage: &TrustStorage, text: &str) -> Result<ClusterAuthority, TrustError> {
    AuthorityFile::read(text).signing(&storage.place(AUTHORITY_FILE))
}

/// Makes sure that the bundle exists, and has the authority's whole path. Returns its text.
async fn create_or_correct_bundle(storage: &TrustStorage, authority: &ClusterAuthority) -> Result<String, TrustError> {
    let bundle = match storage.read(CA_BUNDLE, FileAccess::Public).await? {
        Some(text) => text,
        None => storage.create(CA_BUNDLE, FileAccess::Public, certificate_text(authority.path())).await?,
    };
    let Some(corrected) = corrected_bundle(&bundle, authority.path()) else { return Ok(bundle) };

    // The correction is computed again, because another broker may have changed the bundle since it was read.
    let path = authority.path().to_vec();
    storage
        .update(CA_BUNDLE, FileAccess::Public, move |text| Ok(corrected_bundle(text.unwrap_or_default(), &path)))
        .await?;
    Ok(corrected)
}

/// Returns a corrected `public/ca.pem`, or `None` if `bundle` already has all of `path`: the signing authority and its
/// issuers. A bundle without the authority is replaced. One that only lacks issuers keeps its other certificates,
/// since it has a second authority during a rotation.
fn corrected_bundle(bundle: &str, path: &[CertificateDer<'static>]) -> Option<String> {
    let mut certificates: Vec<_> = CertificateDer::pem_slice_iter(bundle.as_bytes()).filter_map(Result::ok).collect();
    let signing_certificate = &path[0];
    if !certificates.contains(signing_certificate) {
        return Some(certificate_text(path));
    }

    // A stored bundle can have the authority without its issuers.
    let missing_issuers: Vec<_> = path.iter().filter(|issuer| !certificates.contains(issuer)).cloned().collect();
    if missing_issuers.is_empty() {
        return None;
    }
    certificates.extend(missing_issuers);
    Some(certificate_text(&certificates))
}

/// Creates the first authority, and returns the text of its file.
/// If only the bundle exists, the authority was lost. That is an error, since clients would not trust a new one.
async fn create_authority(storage: &TrustStorage, cluster_id: &str, now_ms: i64) -> Result<String, TrustError> {
    if storage.read(CA_BUNDLE, FileAccess::Public).await?.is_some() {
        // Another broker may have created both files in the meantime.
        return storage.read(AUTHORITY_FILE, FileAccess::Secret).await?.ok_or_else(|| {
            TrustError::Refused(format!(
                "{} is missing, and clients trust no other CA: restore it, or also delete {} to create a new CA",
                storage.place(AUTHORITY_FILE),
                storage.place(CA_BUNDLE),
            ))
        });
    }
    storage.create(AUTHORITY_FILE, FileAccess::Secret, ClusterAuthority::generate(cluster_id, now_ms)?).await
}

/// The local names, this machine's host name, and `extra_names`, without names that a certificate cannot contain.
pub(super) fn certificate_names(extra_names: &[String]) -> BTreeSet<String> {
    let local = ["localhost", "127.0.0.1", "::1"].map(str::to_owned);
    let hostname = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let host_names = local.into_iter().chain([hostname]).chain(extra_names.iter().cloned());
    host_names
        .map(|name| name.trim().trim_start_matches('[').trim_end_matches(']').to_owned())
        .filter(|name| fits_certificate(name))
        .collect()
}

fn fits_certificate(name: &str) -> bool {
    match name.parse::<IpAddr>() {
        Ok(address) => !address.is_unspecified(),
        Err(_) => {
            let name = name.strip_prefix("*.").unwrap_or(name);
            !name.is_empty()
                && name.len() <= MAX_HOST_NAME
                && name.bytes().all(|octet| octet.is_ascii_alphanumeric() || b"-_.".contains(&octet))
        }
    }
}
