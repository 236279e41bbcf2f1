//! The cluster's identity, certificate authority and first users. They are created at the first start, in the data
//! folder of a single broker or in the bucket of a cluster:
//!
//! | file | holds |
//! | --- | --- |
//! | `public/cluster.json` | cluster id, and the listeners with their addresses and CAs |
//! | `public/ca.pem` | the authorities that clients trust, with their issuers if another PKI has signed them |
//! | `private/ca.pem` | key, certificate and issuers of the authority, and those of the next one if it exists |
//! | `private/forwarding.key` | signs the connections that brokers forward to each other; only with one address |
//! | `admin/admin.json`, `admin/terraform.json` | credentials of the first two users |
//! | `admin/metrics.token` | token for reading metrics from other machines; in a bucket only |
//! | `admin/client.properties` | a complete client config; in a folder only |
//! | `admin/client-ca.pem` | the CAs in that config, if its listener has a `certificate_file` |
//!
//! A file is only created if it is missing, and appears complete. So an interrupted first start continues where it
//! stopped, and brokers that start at the same time use the same files.
//!
//! The *bundle* is `public/ca.pem`.

mod authority;
mod authority_file;
pub mod certificate;
mod files;
pub mod listeners;
mod objects;
mod opening;
mod password_rotation;
mod published;
mod rotation;
mod signed_authority;
mod storage;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod tls;
mod users;

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;
use futures_util::future::BoxFuture;
use lockgate_catalog::CatalogError;
use lockgate_common::clock::Clock;
use lockgate_common::listeners::PublishedListener;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde::Serialize;
use thiserror::Error;
use tokio::sync::watch;
use uuid::Uuid;

pub use authority::{CERTIFICATE_LIFE, EARLIEST_CLOCK_SECONDS, IssuedCertificate};
use authority::{ClusterAuthority, is_cluster_authority};
use files::FileAccess;
pub use files::VolumeGate;
pub use lockgate_common::names::FIRST_USERS;
#[cfg(any(test, feature = "testing"))]
pub use opening::open_in_folder;
pub use opening::{open_behind_gate, open_in_bucket};
use storage::TrustStorage;
use users::new_password;

const CLUSTER_FILE: &str = "public/cluster.json";
const CA_BUNDLE: &str = "public/ca.pem";
const AUTHORITY_FILE: &str = "private/ca.pem";
const CLIENT_PROPERTIES: &str = "admin/client.properties";
const CLIENT_CA: &str = "admin/client-ca.pem";
const METRICS_TOKEN: &str = "admin/metrics.token";
const FORWARDING_KEY: &str = "private/forwarding.key";

/// Scheme of the URIs in the certificates with which brokers connect to each other.
const BROKER_SCHEME: &str = "lockgate://";

#[derive(Debug, Error)]
pub enum TrustError {
    #[error("cannot {action} {path}: {source}")]
    Io { action: &'static str, path: PathBuf, source: io::Error },
    #[error("cannot {action} {path}: {reason}")]
    Store { action: &'static str, path: String, reason: String },
    #[error("{path} is damaged: {reason}; restore it from a backup")]
    Damaged { path: String, reason: String },
    #[error("cannot create a certificate: {0}")]
    Certificate(#[from] rcgen::Error),
    #[error("the first users cannot be stored: {0}")]
    Catalog(CatalogError),
    #[error("{0}")]
    Refused(String),
    #[error("the process is stopping")]
    Stopping,
}

impl TrustError {
    fn io(action: &'static str, path: &Path, source: io::Error) -> Self {
        Self::Io { action, path: path.to_owned(), source }
    }
}

/// Access to the trust files. A broker has one.
pub struct ClusterTrust {
    storage: TrustStorage,
    clock: Arc<dyn Clock>,
    cluster_id: String,
    /// The authority that signs. Another broker may replace it, see [`Self::refresh_authority`].
    authority: ArcSwap<ClusterAuthority>,
    last_read_bundle: ArcSwap<String>,
    own_listeners: watch::Sender<Vec<PublishedListener>>,
    /// The host names and addresses in this broker's server certificate.
    host_names: BTreeSet<String>,
    is_first_start: AtomicBool,
    /// First users whose credential was [pending](users) at the start.
    pending_users: Vec<&'static str>,
    /// This lock is held while an authority or a password is replaced.
    rotation_lock: tokio::sync::Mutex<()>,
}

impl ClusterTrust {
    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// Whether this is the first start, or continues an interrupted one.
    /// In a bucket, it says whether this process has created any file.
    pub fn is_first_start(&self) -> bool {
        self.is_first_start.load(Ordering::Relaxed)
    }

    /// The certificate of the authority that signs now.
    pub fn authority_certificate(&self) -> CertificateDer<'static> {
        self.authority.load().certificate().clone()
    }

    /// Start and end of the time in which the signing authority and all of its issuers are valid (seconds since 1970).
    pub fn authority_validity(&self) -> (i64, i64) {
        self.authority.load().validity()
    }

    /// Path of the client config that [`Self::publish_listeners`] writes. A bucket has no client config, because the
    /// config has to name the bundle by a local path.
    pub fn client_properties(&self) -> Option<PathBuf> {
        self.storage.path(CLIENT_PROPERTIES)
    }

    pub fn issue_server_certificate(&self) -> Result<IssuedCertificate, TrustError> {
        Ok(self.authority.load().issue_server_certificate(&self.host_names, self.clock.now_ms())?)
    }

    /// Creates the certificate with which a broker connects to the others. `incarnation` identifies its process.
    pub fn issue_broker_certificate(&self, incarnation: Uuid) -> Result<IssuedCertificate, TrustError> {
        let uri = format!("{}{incarnation}", self.broker_uri_prefix());
        Ok(self.authority.load().issue_broker_certificate(&uri, self.clock.now_ms())?)
    }

    /// The URI in the certificates of this cluster's brokers, without the incarnation at its end.
    pub fn broker_uri_prefix(&self) -> String {
        format!("{BROKER_SCHEME}{}/broker/", self.cluster_id)
    }

    /// The token for reading metrics of all brokers. Created if it is missing.
    pub fn metrics_token(&self) -> BoxFuture<'_, Result<String, TrustError>> {
        Box::pin(async move { self.secret(METRICS_TOKEN).await })
    }

    /// The key with which brokers vouch for the address of a client. Created if it is missing.
    pub fn forwarding_key(&self) -> BoxFuture<'_, Result<String, TrustError>> {
        Box::pin(async move { self.secret(FORWARDING_KEY).await })
    }

    /// Reads a file that holds a random secret, and creates the file if it is missing.
    async fn secret(&self, name: &str) -> Result<String, TrustError> {
        match self.storage.read(name, FileAccess::Secret).await? {
            Some(secret) => Ok(secret),
            None => self.storage.create(name, FileAccess::Secret, new_password().password).await,
        }
    }

    /// The authorities in the current bundle, which are two during a rotation.
    /// Their issuers are left out: brokers must not trust other certificates of the PKI that signed an authority.
    pub async fn trusted_authorities(&self) -> Result<Vec<CertificateDer<'static>>, TrustError> {
        let mut trusted = self.trusted_certificates().await?;
        trusted.retain(is_cluster_authority);
        Ok(trusted)
    }

    /// All certificates in the current bundle, which clients trust.
    async fn trusted_certificates(&self) -> Result<Vec<CertificateDer<'static>>, TrustError> {
        let bundle = self.published_authorities().await?;
        CertificateDer::pem_slice_iter(bundle.as_bytes()).collect::<Result<_, _>>().map_err(|error| {
            TrustError::Damaged { path: self.storage.place(CA_BUNDLE), reason: format!("invalid PEM: {error}") }
        })
    }
}

fn parse_json<T: serde::de::DeserializeOwned>(storage: &TrustStorage, name: &str, text: &str) -> Result<T, TrustError> {
    parse_json_at(&storage.place(name), text)
}

/// Parses a trust file. The error contains the position but not the text, which may be a password.
fn parse_json_at<T: serde::de::DeserializeOwned>(place: &str, text: &str) -> Result<T, TrustError> {
    serde_json::from_str(text).map_err(|error| {
        let reason = format!("invalid content at line {} column {}", error.line(), error.column());
        TrustError::Damaged { path: place.to_owned(), reason }
    })
}

fn to_json<T: Serialize>(value: &T) -> String {
    let mut text = serde_json::to_string_pretty(value).expect("structs of strings can be serialized as JSON");
    text.push('\n');
    text
}

#[cfg(test)]
mod tests;
