//! The catalog: topics, configs, ACLs, users, quotas and producer-id blocks. It is stored as an ordered log of records,
//! like Kafka's metadata log. An *image* is its content at one version, in memory.
//!
//! A change is checked against the newest image and appended in one atomic batch with the others that wait. When it is
//! durable, the resulting image is *published*: it replaces the one that readers get. [`CatalogLog`] hides where the
//! log is stored.
//!
//! The broker that writes the log is the catalog's *leader*. In a cluster, that is the controller. The other brokers
//! follow its [feed](Catalog::feed), a stream of updates, and propose their changes to it. A version is an offset of
//! the log, so it means the same on every broker.

pub mod acl;
mod assign;
mod batch;
pub mod broker_settings;
mod change;
pub mod copied_access;
mod feed;
mod format;
mod group;
pub mod group_config;
mod image;
mod leader;
pub mod limits;
#[cfg(any(test, feature = "testing"))]
pub mod memory_log;
pub mod mirrors;
pub mod moves;
pub mod namespaces;
mod partition_log;
pub mod quota;
pub mod record;
pub mod replication;
pub mod retained;
pub mod revocation;
mod schema_ids;
pub mod scram;
mod shards;
pub mod share_config;
pub mod streams_config;
#[cfg(test)]
mod tests;
pub mod topic_config;
mod writer;

use std::fmt;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Weak};

use arc_swap::ArcSwap;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use kafka_protocol::ResponseError;
use thiserror::Error;
use tokio::sync::watch;

pub use image::{Acls, CatalogImage, ScramCredential, ScramMechanism, Topic, UserCredentials};
pub use lockgate_common::names::{InvalidTopicName, TopicName};
pub use partition_log::{CATALOG_PARTITION, PartitionCatalogLog};
pub use record::{CatalogRecord, Restored};
pub use schema_ids::SchemaIds;

use group::OpenGroup;
use leader::CatalogLeader;
use replication::{ControllerClient, NoFollowers};
use revocation::PasswordWatches;
use writer::CatalogLogWriter;

#[derive(Clone, Debug, Error)]
pub enum CatalogError {
    #[error("the catalog's log cannot be used: {0}")]
    Log(Arc<str>),
    #[error("the catalog's log has an unreadable record (offset {offset}): {reason}")]
    Damaged { offset: i64, reason: String },
    #[error("the catalog's log ends at version {log}, but version {applied} was already applied")]
    Behind { log: u64, applied: u64 },
    #[error("the catalog has a record that this release cannot read ({record}): {reason}; upgrade this broker")]
    Unreadable { record: String, reason: String },
    /// The follower must subscribe to the feed again.
    #[error("catalog update out of order: {0}")]
    Feed(String),
    /// Nothing was changed.
    #[error("no controller available ({0}); try again")]
    NoController(String),
    #[error("outcome of the catalog change unknown: {0}; check before retrying")]
    Unknown(String),
}

impl CatalogError {
    /// The Kafka error for admin clients. Both codes are retriable.
    pub fn code(&self) -> ResponseError {
        match self {
            CatalogError::NoController(_) | CatalogError::Unknown(_) => ResponseError::RequestTimedOut,
            _ => ResponseError::KafkaStorageError,
        }
    }
}

/// Why a change failed: its own check refused it, or the catalog could not store it.
#[derive(Debug)]
pub enum ChangeError<E> {
    Refused(E),
    Catalog(CatalogError),
}

impl<E: fmt::Display> fmt::Display for ChangeError<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ChangeError::Refused(reason) => reason.fmt(f),
            ChangeError::Catalog(error) => error.fmt(f),
        }
    }
}

/// The catalog's log: ordered, durable, with small records.
pub trait CatalogLog: Send + Sync + 'static {
    /// Appends all records or none, waits until they are durable, and returns the first offset.
    fn append(&self, records: Vec<Bytes>) -> BoxFuture<'_, Result<i64, CatalogError>>;
    /// Reads all records with their offsets.
    fn read(&self) -> BoxFuture<'_, Result<Vec<(i64, Bytes)>, CatalogError>>;
    /// Deletes the records below `offset`.
    fn forget_before(&self, offset: i64) -> BoxFuture<'_, Result<(), CatalogError>>;
}

/// This broker's copy of the catalog, and the way to change it.
pub struct Catalog {
    /// For the tasks that store changes.
    this: Weak<Self>,
    image: ArcSwap<CatalogImage>,
    version: watch::Sender<u64>,
    /// This lock is held while an image is published, so that versions only increase and a previous controller cannot
    /// publish. Lock order: this first, then [`UpdateHistory`](feed::UpdateHistory).
    role: parking_lot::Mutex<CatalogRole>,
    /// Sends changes to the controller; `None` for a single broker.
    controller: Option<Arc<dyn ControllerClient>>,
    /// The changes that this broker proposes next, as a follower. A leader has a group of its own, so that it never waits for the
    /// answer of its predecessor.
    open_proposal: OpenGroup,
    outdated_proposals_in_a_row: AtomicUsize,
    /// This lock is held while the image is replaced, so that no new watch misses a revocation.
    password_watches: parking_lot::Mutex<PasswordWatches>,
}

#[derive(Default)]
struct CatalogRole {
    leader: Option<Arc<CatalogLeader>>,
    /// Increases each time this broker stops leading.
    term: u64,
    has_read_catalog: bool,
}

impl CatalogRole {
    fn begin_term(&mut self, leader: Arc<CatalogLeader>) {
        self.end_term();
        self.leader = Some(leader);
        self.has_read_catalog = true;
    }

    fn end_term(&mut self) {
        self.term += 1;
        if let Some(leader) = self.leader.take() {
            leader.stop.cancel();
        }
    }

    fn is_current_leader(&self, leader: &CatalogLeader) -> bool {
        self.leader.as_deref().is_some_and(|current| std::ptr::eq(current, leader))
    }
}

impl Catalog {
    /// The catalog of a single broker: reads the whole log and leads.
    pub fn load(log: Box<dyn CatalogLog>) -> BoxFuture<'static, Result<Arc<Self>, CatalogError>> {
        Box::pin(async move {
            let (writer, image) = CatalogLogWriter::open(log).await?;
            let catalog = Self::for_single_broker();
            catalog.role.lock().begin_term(CatalogLeader::new(writer, Arc::new(NoFollowers)));
            catalog.publish(image);
            Ok(catalog)
        })
    }

    /// The catalog of a broker in a cluster. It is empty and unusable until the first update of the feed, or until it
    /// leads.
    pub fn for_cluster(controller: Arc<dyn ControllerClient>) -> Arc<Self> {
        Self::new(Some(controller))
    }

    fn for_single_broker() -> Arc<Self> {
        Self::new(None)
    }

    fn new(controller: Option<Arc<dyn ControllerClient>>) -> Arc<Self> {
        Arc::new_cyclic(|this| Self {
            this: this.clone(),
            image: ArcSwap::default(),
            version: watch::Sender::new(0),
            role: parking_lot::Mutex::default(),
            controller,
            open_proposal: OpenGroup::default(),
            outdated_proposals_in_a_row: AtomicUsize::new(0),
            password_watches: parking_lot::Mutex::default(),
        })
    }

    /// This broker's newest image. All of it is durable.
    pub fn image(&self) -> Arc<CatalogImage> {
        self.image.load_full()
    }

    /// Subscribes to the image's version. The receiver is notified of every published change, and also when the catalog
    /// becomes usable.
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.version.subscribe()
    }

    pub fn is_usable(&self) -> bool {
        self.role.lock().has_read_catalog
    }

    pub async fn wait_until_usable(&self) {
        let mut versions = self.watch();
        while !self.is_usable() {
            if versions.changed().await.is_err() {
                return;
            }
        }
    }

    /// Makes `image` the newest one. Callers hold the role's lock, except in a constructor.
    fn publish(&self, image: CatalogImage) {
        let version = image.version;
        let image = Arc::new(image);

        let mut password_watches = self.password_watches.lock();
        let previous_image = self.image.swap(Arc::clone(&image));
        password_watches.signal_revocations(&previous_image, &image);
        drop(password_watches);

        self.version.send_replace(version);
    }
}
