//! Messages between the brokers of a cluster about the catalog: updates from the controller, and proposals to it.

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};
use thiserror::Error;

use super::CatalogError;

/// An element of the controller's feed. Each update begins at the version of the previous one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CatalogUpdate {
    /// The version before this update; `None` if the records are the whole catalog.
    pub base: Option<u64>,
    pub version: u64,
    /// Records as stored in the log. Empty if a snapshot has replaced the log, which changes only the version.
    pub records: Vec<Bytes>,
}

/// A change that a broker decided on by its own image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CatalogProposal {
    /// Version of that image. The controller refuses the change unless this is the newest version.
    pub version: u64,
    pub records: Vec<Bytes>,
}

#[derive(Clone, Debug, Error)]
pub enum ProposeError {
    /// The catalog has this newer version. Decide again by its image.
    #[error("the catalog was changed concurrently (version {0})")]
    Outdated(u64),
    /// No controller accepts proposals now. Nothing was changed.
    #[error("no controller available: {0}")]
    NoController(String),
    #[error(transparent)]
    Unknown(CatalogError),
}

/// Sends proposals to the cluster's controller.
pub trait ControllerClient: Send + Sync + 'static {
    /// Returns the change's version when all brokers with a valid lease have applied it.
    fn propose(&self, proposal: CatalogProposal) -> BoxFuture<'_, Result<u64, ProposeError>>;
}

/// Delays the response to a change until other brokers have applied it.
pub trait VersionBarrier: Send + Sync + 'static {
    /// Returns when every broker has applied this version or has lost its lease.
    fn wait_until_applied(&self, version: u64) -> BoxFuture<'_, ()>;
}

/// The barrier of a single broker, which has no other brokers to wait for.
pub(super) struct NoFollowers;

impl VersionBarrier for NoFollowers {
    fn wait_until_applied(&self, _: u64) -> BoxFuture<'_, ()> {
        ready(()).boxed()
    }
}
