//! Creates restore points. Any broker can create one while the cluster runs.
//!
//! All owners hold their writers at the same time, and take a checkpoint of each shard. So a point is a state
//! that a crash of all brokers could have left.
//!
//! The creating broker sends each owner three [steps](PeerRequest): `Prepare`, `Hold` and `Release`. It then writes the
//! point's record, which lists the checkpoints. If any step fails, the attempt is *void*, and is repeated.
//!
//! ```text
//! the creating broker:  create -> attempt -> ask_all (once per step) -> ask (once per owner)
//! each owner:           answer -> step
//! ```
//!
//! For its own shards, the creating broker calls `step` directly. Points are created for an operator (`respond`), by the
//! [`schedule`], and before the first broker of a rollout joins (`before_join`).

mod owner_steps;
mod schedule;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kafka_protocol::ResponseError;
use lockgate_bucket::Bucket;
use lockgate_catalog::broker_settings::Retention;
use lockgate_catalog::{Catalog, CatalogError, CatalogRecord, ChangeError};
use lockgate_cluster_state::{Address, CATALOG_SHARD};
use lockgate_config::ClusterSettings;
use lockgate_extensions::{BackupRequest, RestorePointStatus};
use lockgate_log::store::StoreError;
use lockgate_services::cluster::ClusterServices;
use lockgate_services::control::ControlError;
use lockgate_store_bucket::clock::ClusterClock;
use lockgate_store_bucket::{BucketStore, CA_KEY, PointStore, RestorePoint};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use self::owner_steps::HeldShards;
use self::schedule::UsablePoints;
use super::driver::DriverHandle;
use crate::damage::reason as error_text;
use crate::limits::{RESTORE_POINT_RETRY_TIME, RESTORE_POINT_TIMEOUT, RESTORE_POINTS};
use crate::rpc::PeerMesh;

/// The hidden broker config with a random id of the catalog.
pub const CATALOG_ID: &str = "lockgate.catalog.id";

/// Pause after a void attempt (ms). It is random, because simultaneous attempts of two brokers make each other fail.
const RETRY_PAUSE_MS: std::ops::Range<u64> = 500..1_500;
/// It is well within a client's timeout.
const MAX_VERIFY_TIME_PER_LISTING: Duration = Duration::from_secs(10);
/// Stands for a shard's manifest id in the answers to steps that take no checkpoint.
const NO_MANIFEST: u64 = 0;

/// A step that one broker asks of another.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum PeerRequest {
    /// Switches the shards to the format with restore points. It is a step of its own, so that no writer is held while
    /// the switch waits for the bucket, or while a dead broker fails to answer.
    Prepare,
    /// Holds the writers of the broker's shards for the point with this id.
    Hold(String),
    /// Lets the writers continue, and waits until the checkpoints of the point with this id are stored.
    Release(String),
    /// Tells the controller that a broker of this version is about to join.
    BeforeJoin(Version),
}

/// A broker's release and `revision` (the label of its deployment). Brokers send it as a JSON array, so it has to stay a tuple.
pub(super) type Version = (String, Option<String>);

/// A broker's answer to a [`PeerRequest`].
#[derive(Default, Serialize, Deserialize)]
pub(super) struct OwnedShards {
    /// The manifest id of each shard's checkpoint, by shard number. It is [`NO_MANIFEST`] except in the answer to `Release`.
    shards: BTreeMap<u32, u64>,
    /// The number of data shards in the broker's catalog.
    data_shards: u32,
    /// The id of the catalog, which only the controller sends, from release 0.5 on.
    catalog_id: Option<String>,
}

impl OwnedShards {
    fn merge(&mut self, other: Self) {
        if self.catalog_id.is_none() {
            self.catalog_id = other.catalog_id;
        }
        self.shards.extend(other.shards);
        self.data_shards = self.data_shards.max(other.data_shards);
    }

    /// The first shard of the cluster for which no owner has answered.
    fn first_missing_shard(&self) -> Option<u32> {
        // Data shards are numbered from 1, and a cluster has at least one.
        let last_shard = self.data_shards.max(1);
        (CATALOG_SHARD..=last_shard).find(|shard| !self.shards.contains_key(shard))
    }
}

/// A broker that owns shards.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Owner {
    ThisBroker,
    Peer(Address),
}

/// How long a new point is kept.
enum PointRetention {
    /// The longest retention in the settings of any broker.
    FromSettings,
    /// The time that an operator has asked for.
    Requested { ms: u64 },
}

pub(super) struct RestorePoints {
    pub(super) bucket: Bucket,
    pub(super) cluster: ClusterServices,
    pub(super) handle: DriverHandle,
    pub(super) mesh: Arc<PeerMesh>,
    pub(super) store: Arc<BucketStore>,
    pub(super) clock: Arc<ClusterClock>,
    pub(super) settings: ClusterSettings,
    pub(super) own_version: Version,
    pub(super) state: State,
}

#[derive(Default)]
pub(super) struct State {
    /// The holds on this broker's shards, between the steps `Hold` and `Release`.
    held: Mutex<Option<HeldShards>>,
    /// This lock is held while the broker creates a point, so that it creates one at a time.
    creating: tokio::sync::Mutex<()>,
    /// The last version whose rollout has got its point. It is read and written only while `creating` is held.
    last_rollout: Mutex<Option<Version>>,
    /// This lock is held while a listing searches for damage. Concurrent listings skip the search, to limit the use of memory.
    verifying: tokio::sync::Mutex<()>,
    /// The number and age of the usable points, for metrics. It is `None` unless this broker is the controller.
    usable_points: Mutex<Option<UsablePoints>>,
}

impl RestorePoints {
    fn points(&self) -> PointStore {
        PointStore::of_cluster(self.bucket.clone())
    }

    fn catalog_id(&self) -> Option<String> {
        self.cluster.catalog.image().broker_configs.get(CATALOG_ID).cloned()
    }

    /// Answers an operator's request with the points that it has created or listed.
    pub(super) async fn respond(&self, request: BackupRequest) -> Result<Vec<RestorePointStatus>, ControlError> {
        match request {
            BackupRequest::Create { retention_ms } => {
                let retention = match retention_ms {
                    Some(ms) => PointRetention::Requested { ms },
                    None => PointRetention::FromSettings,
                };
                let _creation_guard = self.state.creating.lock().await;
                Ok(vec![self.create("manual", retention).await?])
            }
            BackupRequest::List => {
                // If another listing is searching for damage, this one gets no time for the search.
                let verify_guard = self.state.verifying.try_lock();
                let verify_time = if verify_guard.is_ok() { MAX_VERIFY_TIME_PER_LISTING } else { Duration::ZERO };
                self.points().list(verify_time).await.map_err(failed)
            }
            BackupRequest::Delete { id } => {
                self.points().delete(&id).await.map_err(failed)?;
                Ok(Vec::new())
            }
        }
    }

    /// Creates a point, and repeats void attempts for a limited time. The caller holds the lock `creating`.
    async fn create(&self, point_reason: &str, retention: PointRetention) -> Result<RestorePointStatus, ControlError> {
        self.check_preconditions().await?;

        let retention_ms = self.retention_ms(retention);
        let began = Instant::now();
        loop {
            let error = match timeout(RESTORE_POINT_TIMEOUT, self.attempt(point_reason, retention_ms)).await {
                Ok(Ok(point)) => {
                    tracing::info!(id = point.id, reason = point_reason, "restore point created");
                    return Ok(point.status());
                }
                Ok(Err(error)) => error_text(&error),
                Err(_) => format!("timed out after {} s", RESTORE_POINT_TIMEOUT.as_secs()),
            };

            if began.elapsed() >= RESTORE_POINT_RETRY_TIME {
                let reason = format!("no restore point was created: {error}; see `lockgate cluster status`");
                return Err(ControlError { code: ResponseError::UnknownServerError, reason });
            }
            tracing::debug!(error, "restore point void, retrying");
            sleep(Duration::from_millis(rand::random_range(RETRY_PAUSE_MS))).await;
        }
    }

    /// Fails if there are too many points, or if a new one could not be restored.
    async fn check_preconditions(&self) -> Result<(), ControlError> {
        let point_count = self.points().ids().await.map_err(failed)?.len();
        if point_count >= RESTORE_POINTS {
            let reason = format!("restore point limit reached: the limit is {RESTORE_POINTS}; delete some first");
            return Err(ControlError { code: ResponseError::PolicyViolation, reason });
        }

        let has_ca_key = self.points().trust_files().await.map_err(failed)?.contains_key(CA_KEY);
        if !has_ca_key {
            let reason = format!("{CA_KEY} is missing in the bucket, and no broker can start without it; restore it");
            return Err(ControlError { code: ResponseError::UnknownServerError, reason });
        }
        Ok(())
    }

    fn retention_ms(&self, retention: PointRetention) -> i64 {
        let ms = match retention {
            PointRetention::Requested { ms } => ms,
            PointRetention::FromSettings => {
                let image = self.cluster.catalog.image();
                image.broker_settings.longest(Retention::RestorePoints, self.settings.backup_retention_ms)
            }
        };
        i64::try_from(ms).unwrap_or(i64::MAX)
    }

    /// Makes one attempt to create a point: takes all owners through the three steps, and writes the point's record.
    async fn attempt(&self, point_reason: &str, retention_ms: i64) -> Result<RestorePoint, StoreError> {
        let owners = self.owners()?;
        let points = self.points();
        let trust_files = points.trust_files().await?;
        self.ask_all(&owners, PeerRequest::Prepare).await?;

        let created_ms = self.clock.now_ms();
        let id = RestorePoint::id_at(created_ms);
        let OwnedShards { shards: manifests, catalog_id, .. } = self.take_checkpoints(&owners, &id).await?;

        // The trust files hold the passwords of the cluster's first users. If the files have changed since they were
        // read above, they may not match the catalog in the checkpoint.
        if points.trust_files().await? != trust_files {
            return Err(void_attempt("a secret is being rotated"));
        }

        // The point's origin tells this cluster apart from a restored or a new one with the same URL and id.
        let image = self.cluster.catalog.image();
        let restored_ms = image.restored.as_ref().map_or(0, |restored| restored.at_ms);
        // The catalog id from the controller is preferred, because this broker may still have a copy of a lost catalog.
        let catalog_id = catalog_id.or_else(|| self.catalog_id()).unwrap_or_default();
        let point = RestorePoint {
            id,
            created_ms,
            expires_ms: created_ms.saturating_add(retention_ms),
            reason: point_reason.to_owned(),
            cluster_id: self.cluster.id.to_string(),
            origin: RestorePoint::origin_of(&self.bucket, &self.cluster.id, restored_ms, &catalog_id),
            manifests,
            trust_files,
            is_verified: false,
        };

        // The record is written last: only it makes the checkpoints a restore point.
        points.write(&point).await?;
        Ok(point)
    }

    /// Holds the writers of all shards, and releases them again. Returns the checkpoints that were taken in between.
    async fn take_checkpoints(&self, owners: &BTreeSet<Owner>, point: &str) -> Result<OwnedShards, StoreError> {
        // The release is sent even if a hold has failed, so that the other shards continue at once.
        let hold_result = self.ask_all(owners, PeerRequest::Hold(point.to_owned())).await;
        let release_result = self.ask_all(owners, PeerRequest::Release(point.to_owned())).await;
        hold_result?;
        release_result
    }

    /// The current owners of all shards, including the controller, which owns shard 0.
    fn owners(&self) -> Result<BTreeSet<Owner>, StoreError> {
        let status = self.handle.status().borrow().clone();
        let controller = status.view.controller_id.ok_or_else(|| void_attempt("there is no controller"))?;
        let ids = status.view.shards.values().map(|shard| shard.owner).chain([controller]);

        let mut owners = BTreeSet::new();
        for id in ids {
            let Some(broker) = status.view.brokers.get(&id) else { continue };
            if Some(id) == status.id {
                owners.insert(Owner::ThisBroker);
            } else {
                owners.insert(Owner::Peer(broker.address.clone()));
            }
        }
        Ok(owners)
    }

    /// Has all owners do a step at the same time, and combines their shards. Fails unless all shards have answered.
    async fn ask_all(&self, owners: &BTreeSet<Owner>, request: PeerRequest) -> Result<OwnedShards, StoreError> {
        let mut requests = Vec::new();
        for owner in owners {
            requests.push(self.ask(owner, &request));
        }

        let mut combined = OwnedShards::default();
        for answer in join_all(requests).await {
            combined.merge(answer?);
        }

        match combined.first_missing_shard() {
            Some(shard) => Err(void_attempt(format_args!("shard {shard} has no owner"))),
            None => Ok(combined),
        }
    }

    async fn ask(&self, owner: &Owner, request: &PeerRequest) -> Result<OwnedShards, StoreError> {
        let Owner::Peer(address) = owner else { return self.step(request.clone()).await };
        let answer = self.mesh.exchange_restore_point(address, request).await.map_err(void_attempt)?;
        let result: Result<OwnedShards, String> = serde_json::from_slice(&answer).map_err(void_attempt)?;
        result.map_err(void_attempt)
    }

    /// Creates a point if the joining broker is the first one with its version, which means that a rollout begins.
    async fn before_join(&self, version: Version) -> Result<(), ControlError> {
        // This broker may not be registered yet, as when all brokers start together.
        if version == self.own_version {
            return Ok(());
        }

        let _creation_guard = self.state.creating.lock().await;
        // Only the brokers' versions are needed from the description.
        let no_partition_counts = Arc::default();
        let Some(cluster) = self.handle.describe(no_partition_counts).await else {
            // This broker is not the controller.
            return Ok(());
        };
        let (release, revision) = &version;
        let is_version_running =
            cluster.brokers.iter().any(|broker| broker.release == *release && broker.revision == *revision);

        // A broker that restarts before it has registered gets no second point.
        let has_point = self.state.last_rollout.lock().as_ref() == Some(&version);
        if is_version_running || has_point {
            return Ok(());
        }

        self.create("rollout", PointRetention::FromSettings).await?;
        *self.state.last_rollout.lock() = Some(version);
        Ok(())
    }
}

/// Gives a new, empty catalog a random id, which becomes part of the origin of its restore points.
///
/// A cluster that has lost all records can keep its URL and cluster id. Without the catalog's id, the points of the empty
/// cluster would displace those of the lost cluster in a backup.
pub(super) async fn identify_new_catalog(catalog: &Catalog) -> Result<(), CatalogError> {
    let change = catalog.change(|image| {
        let mut records = Vec::new();
        let is_new_catalog = image.data_shards == 0;
        if is_new_catalog {
            let value = Some(Uuid::new_v4().to_string());
            records.push(CatalogRecord::BrokerConfig { name: CATALOG_ID.to_owned(), value });
        }
        Ok::<_, Infallible>((records, ()))
    });
    change.await.map_err(|ChangeError::Catalog(error)| error)
}

/// Has the controller create a point if this broker begins a rollout. A failure is only logged: the broker starts anyway.
pub(super) async fn ask_before_join(mesh: &PeerMesh, controller: &Address, version: Version) {
    match mesh.exchange_restore_point(controller, &PeerRequest::BeforeJoin(version)).await {
        Ok(answer) => {
            if let Ok(Err(error)) = serde_json::from_slice::<Result<OwnedShards, String>>(&answer) {
                tracing::warn!(error, "restore point not created before the rollout");
            }
        }
        Err(error) => tracing::info!(%error, "restore point not requested: the last controller does not answer"),
    }
}

fn void_attempt(reason: impl std::fmt::Display) -> StoreError {
    StoreError::Rejected(reason.to_string().into())
}

fn failed(error: StoreError) -> ControlError {
    let is_refused = matches!(error, StoreError::Rejected(_));
    let code = if is_refused { ResponseError::InvalidRequest } else { ResponseError::UnknownServerError };
    ControlError { code, reason: error_text(&error) }
}
