//! Administration that Kafka has no requests for: the status of brokers and shards, draining a broker, rebalancing, and rotating secrets.

pub mod damage;
pub mod restore_points;
mod single_broker;
pub mod stored_logs;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use kafka_protocol::ResponseError;
use lockgate_catalog::{Catalog, CatalogError, ChangeError};
use lockgate_cluster_state::BrokerId;
use lockgate_extensions::{BackupRequest, ClusterStatus, DamageProgress, DamageRequest, RestorePointStatus, Rotation};
use lockgate_trust::{ClusterTrust, TrustError};
use serde::Serialize;

pub use self::single_broker::SingleBrokerControl;

/// Why a command failed: a code for programs, and a sentence for operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ControlError {
    pub code: ResponseError,
    pub reason: String,
}

impl From<CatalogError> for ControlError {
    fn from(error: CatalogError) -> Self {
        Self { code: error.code(), reason: error.to_string() }
    }
}

impl From<ChangeError<ControlError>> for ControlError {
    fn from(error: ChangeError<ControlError>) -> Self {
        match error {
            ChangeError::Refused(error) => error,
            ChangeError::Catalog(error) => error.into(),
        }
    }
}

/// Writes the audit entry for the repair of a resource.
pub type RepairAudit = Box<dyn Fn(&str) + Send + Sync>;

/// Commands about the cluster. Every broker accepts them.
pub trait ClusterControl: Send + Sync + 'static {
    /// A [`ClusterStatus`] as JSON.
    fn status(&self) -> BoxFuture<'_, Result<Bytes, ControlError>>;
    /// Drains a broker: it releases its shards and gets none. With `false` it gets shards again.
    fn drain(&self, broker: BrokerId, drain: bool) -> BoxFuture<'_, Result<(), ControlError>>;
    /// Declares the broker at an address lost for good, and gives up the writes that existed only in its memory.
    fn forget_broker(&self, address: &str) -> BoxFuture<'_, Result<(), ControlError>>;
    /// Plans moves of partitions, and starts them unless it is a dry run. Returns the plan as JSON.
    fn rebalance(&self, dry_run: bool) -> BoxFuture<'_, Result<Bytes, ControlError>>;
    /// Starts a check or a repair of the bucket, and waits some seconds for its end.
    fn check_or_repair(
        &self,
        request: DamageRequest,
        audit: RepairAudit,
    ) -> BoxFuture<'_, Result<DamageProgress, ControlError>>;
    /// Creates, lists or deletes restore points.
    fn restore_points(&self, request: BackupRequest) -> BoxFuture<'_, Result<Vec<RestorePointStatus>, ControlError>>;
    /// Rotates a secret, or does one step of a rotation. Returns the result as JSON, if there is any.
    fn rotate(&self, rotation: Rotation) -> BoxFuture<'_, Result<Bytes, ControlError>>;
}

pub fn invalid(reason: String) -> ControlError {
    ControlError { code: ResponseError::InvalidRequest, reason }
}

/// Replaces a secret that all brokers share: the certificate authority, or a user's password. Any broker can do it.
pub async fn rotate_secret(trust: &ClusterTrust, catalog: &Catalog, rotation: Rotation) -> Result<Bytes, ControlError> {
    let result = match rotation {
        Rotation::Authority(step) => trust.rotate_authority(step).await.map(|progress| to_json(&progress)),
        Rotation::AuthorityRequest => trust.request_authority_certificate().await.map(|request| to_json(&request)),
        Rotation::AuthorityCertificate(text) => {
            trust.begin_with_certificate(&text).await.map(|progress| to_json(&progress))
        }
        Rotation::Password(user) => trust.rotate_password(&user, catalog).await.map(|()| Bytes::new()),
    };

    result.map_err(|error| {
        let code = match &error {
            TrustError::Refused(_) => ResponseError::PolicyViolation,
            TrustError::Catalog(error) => error.code(),
            _ => ResponseError::UnknownServerError,
        };
        ControlError { code, reason: error.to_string() }
    })
}

pub fn to_json(result: &impl Serialize) -> Bytes {
    serde_json::to_vec(result).expect("strings and numbers serialize to JSON").into()
}

pub fn encode_status(status: &ClusterStatus) -> Result<Bytes, ControlError> {
    serde_json::to_vec(status).map(Bytes::from).map_err(|error| ControlError {
        code: ResponseError::UnknownServerError,
        reason: format!("cannot serialize the status: {error}"),
    })
}
