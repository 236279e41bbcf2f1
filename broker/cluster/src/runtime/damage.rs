//! What this broker has noticed of damage in the bucket, and the checks and repairs that it runs for clients.
//!
//! *Noticed* damage is what a broker comes across in its normal work: a shard that cannot be opened and so stays *offline*,
//! missing or unreadable objects, or a bucket that somebody has *emptied*.
//!
//! A check or a repair takes longer than a request may, so it runs as a *job*. The client chooses the job's id, and polls
//! with it until there is a result. A job whose client has stopped polling is *abandoned*, and is removed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared, join_all, ready};
use kafka_protocol::ResponseError;
use lockgate_bucket::Bucket;
use lockgate_cluster_state::{CATALOG_SHARD, ShardId};
use lockgate_common::extensions::{DamageProgress, DamageReport, DamageRequest, DamageTask, NoticedDamage};
use lockgate_services::control::{ControlError, RepairAudit};
use lockgate_store_bucket::{BucketStore, ShardEnvironment, has_lost_catalog, is_emptied, last_restore};
use parking_lot::Mutex;
use tokio::task::AbortHandle;
use tokio::time::{Instant, timeout};

use super::driver::DriverHandle;
use crate::damage::{self, bucket_fingerprint};
use crate::rpc::PeerMesh;

/// A request waits this long for its result. Well below the timeout of clients.
const POLL_TIME: Duration = Duration::from_secs(3);
/// A check ends, and a result is dropped, when its client has not asked for this time.
const ABANDONED_AFTER: Duration = Duration::from_secs(60);
/// The number of checks and repairs that may run at once. Each holds the write-ahead logs of some shards in memory.
const MAX_RUNNING_JOBS: usize = 2;
/// The status waits this long for a broker, which may be dead.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// Limit for a shard to save its memory to the bucket before a repair.
const SAVE_TIMEOUT: Duration = Duration::from_secs(20);
/// How often a broker checks that its bucket was not emptied. Each check is a paid request.
const WATCH_INTERVAL: Duration = Duration::from_secs(15);

/// These texts are as public as `/readyz`, so they do not name the bucket.
const EMPTIED: &str = "the cluster's objects are gone from its bucket; put their earlier versions back, or stop the \
    brokers and run `lockgate backup restore`. `lockgate cluster repair` would leave an empty cluster";
pub(super) const EMPTY_CATALOG: &str = "the cluster has lost its catalog with all topics, and `cluster.create` is false; stop the \
    brokers, and run `lockgate backup restore`, or set `cluster.create = true` to begin an empty cluster";

pub(super) struct DamageService {
    pub(super) bucket: Bucket,
    pub(super) handle: DriverHandle,
    pub(super) mesh: Arc<PeerMesh>,
    pub(super) store: Arc<BucketStore>,
    pub(super) environment: ShardEnvironment,
    /// The checks and repairs by id.
    pub(super) jobs: Mutex<BTreeMap<u64, PolledJob>>,
}

/// The future result of a check or repair. Each poll of the client awaits a clone of it.
type Job = Shared<BoxFuture<'static, Result<DamageReport, ControlError>>>;

pub(super) struct PolledJob {
    job: Job,
    /// When the client last asked for the result.
    polled_at: Instant,
}

impl PolledJob {
    fn is_running(&self) -> bool {
        self.job.clone().now_or_never().is_none()
    }
}

impl DamageService {
    /// Runs the background work: keeps the list of offline shards up to date with the cluster's view, and watches the bucket.
    pub(super) async fn follow_view(self: Arc<Self>) {
        let mut status = self.handle.status();
        let following = async {
            while status.changed().await.is_ok() {
                self.forget_recovered_shards();
            }
        };
        tokio::select! {
            () = following => {}
            () = self.watch_bucket() => {}
        }
    }

    /// Removes the shards that any broker serves again from the list of offline shards.
    fn forget_recovered_shards(&self) {
        let _still_offline = self.offline_shards();
    }

    /// Notices when the bucket is emptied, which no request of an idle broker would. Never returns.
    async fn watch_bucket(&self) {
        let offline = &self.environment.offline;
        // The bucket of a new cluster is empty until it has a controller.
        _ = self.handle.status().wait_for(|status| status.view.controller_id.is_some()).await;

        let interval = WATCH_INTERVAL.min(self.environment.settings.garbage_age);
        let restore_at_start = loop {
            match last_restore(&self.bucket).await {
                Ok(restore) => break restore,
                Err(_) => tokio::time::sleep(interval).await,
            }
        };

        loop {
            tokio::time::sleep(interval).await;

            // An error of the bucket says nothing about its objects, and is reported as an outage.
            let Ok(is_emptied) = is_emptied(&self.bucket).await else { continue };
            if is_emptied {
                self.raise_emptied_alarm();
                continue;
            }

            // The alarm ends only if the cluster's own objects were put back. A repair fills the bucket too, but leaves the
            // catalog lost, and a restore brings another catalog than the one that this process knows.
            let are_own_objects_back = offline.is_emptied.load(Ordering::Relaxed)
                && matches!(has_lost_catalog(&self.bucket).await, Ok(false))
                && last_restore(&self.bucket).await.is_ok_and(|restore| restore == restore_at_start);
            if are_own_objects_back {
                offline.is_emptied.store(false, Ordering::Relaxed);
            }
        }
    }

    /// Records that the bucket is emptied, logs that once, and stops all shards of this broker.
    fn raise_emptied_alarm(&self) {
        let was_emptied = self.environment.offline.is_emptied.swap(true, Ordering::Relaxed);
        if !was_emptied {
            tracing::error!(url = self.bucket.url, "bucket emptied: {EMPTIED}");
        }

        // Further writes would be acknowledged and lost, and would damage a cluster that is restored into this bucket.
        for shard in self.store.shards() {
            shard.abort();
        }
    }

    /// Returns a message for the operator if the whole cluster is lost.
    pub(super) fn loss(&self) -> Option<&'static str> {
        if self.environment.offline.is_emptied.load(Ordering::Relaxed) {
            return Some(EMPTIED);
        }
        self.store.shard(CATALOG_SHARD)?.has_lost_catalog().then_some(EMPTY_CATALOG)
    }

    /// Forgets the offline shards that a broker serves again, and returns the others with their reasons.
    pub(super) fn offline_shards(&self) -> BTreeMap<ShardId, Arc<str>> {
        let view = self.handle.view();
        self.environment.offline.without(|shard| match shard {
            CATALOG_SHARD => self.handle.has_catalog_lease(),
            _ => view.shards.contains_key(&shard),
        })
    }

    /// Lists the damage that this broker has noticed.
    pub(super) fn noticed(&self) -> Vec<NoticedDamage> {
        let mut damage = Vec::new();
        let cluster_loss = self.loss();
        if let Some(message) = cluster_loss {
            damage.push(damage_entry(CATALOG_SHARD, NoticedDamage::MISSING_OBJECTS, 1, message));
        }
        for (shard, reason) in self.offline_shards() {
            damage.push(damage_entry(shard, NoticedDamage::OFFLINE, 1, reason));
        }

        for shard in self.store.shards() {
            let number = shard.number();
            let missing_objects = shard.missing_objects();
            let read_errors = shard.unreadable();
            let failing_merges = shard.failing_merges();

            // If the whole cluster is lost, its entry above stands for the missing objects of all shards.
            if let Some(first_name) = missing_objects.first()
                && cluster_loss.is_none()
            {
                damage.push(damage_entry(number, NoticedDamage::MISSING_OBJECTS, missing_objects.len(), first_name));
            }
            if let Some(first_error) = read_errors.first() {
                damage.push(damage_entry(number, NoticedDamage::UNREADABLE, read_errors.len(), first_error));
            }
            if failing_merges > 0 {
                damage.push(damage_entry(number, NoticedDamage::FAILING_MERGES, failing_merges, "see the owner's log"));
            }
        }
        damage
    }

    /// Returns the damage that this broker has noticed. With `saves_memory`, its shards first write what they have in memory
    /// to new files, in preparation for a repair.
    pub(super) async fn answer(&self, saves_memory: bool) -> Vec<NoticedDamage> {
        if saves_memory {
            // Failures are ignored, because the repair finds whatever was not saved as damage.
            join_all(self.store.shards().iter().map(|shard| timeout(SAVE_TIMEOUT, shard.save_memory()))).await;
        }
        self.noticed()
    }

    /// Calls [`Self::answer`] on all brokers, and combines the answers that arrive in time: one entry for each shard and kind.
    pub(super) async fn ask_all(&self, saves_memory: bool) -> Vec<NoticedDamage> {
        let status = self.handle.status().borrow().clone();
        let limit = if saves_memory { SAVE_TIMEOUT } else { STATUS_TIMEOUT };
        let others = status.view.brokers.iter().filter(|(id, _)| Some(**id) != status.id);
        let requests = others.map(|(_, other)| timeout(limit, self.mesh.describe_damage(&other.address, saves_memory)));
        let (mut all_damage, answers) = tokio::join!(self.answer(saves_memory), join_all(requests));

        for answer in answers {
            if let Ok(Ok(damage)) = answer {
                all_damage.extend(damage);
            }
        }
        all_damage.sort();
        all_damage.dedup_by(|next, previous| next.shard == previous.shard && next.kind == previous.kind);
        all_damage
    }

    /// Answers a client that starts or polls a job.
    pub(super) async fn respond(
        self: &Arc<Self>,
        request: DamageRequest,
        audit: RepairAudit,
    ) -> Result<DamageProgress, ControlError> {
        if let Some(expected_fingerprint) = request.bucket
            && expected_fingerprint != bucket_fingerprint(&self.bucket).await.map_err(failed)?
        {
            return Ok(DamageProgress::OtherBucket);
        }

        let job = self.find_or_start(request.id, request.start, audit)?;
        match timeout(POLL_TIME, job).await {
            Ok(job_result) => job_result.map(DamageProgress::Done),
            Err(_elapsed) => Ok(DamageProgress::Running),
        }
    }

    /// Returns the job with this id, and notes that its client still waits. An unknown job is started if there is a task.
    fn find_or_start(
        self: &Arc<Self>,
        id: u64,
        task: Option<DamageTask>,
        audit: RepairAudit,
    ) -> Result<Job, ControlError> {
        let mut jobs = self.jobs.lock();
        let running_jobs = jobs.values().filter(|entry| entry.is_running()).count();
        if let Some(entry) = jobs.get_mut(&id) {
            entry.polled_at = Instant::now();
            return Ok(entry.job.clone());
        }

        let Some(task) = task else {
            return Err(failed("outcome unknown: the connection to the broker was lost; run `lockgate cluster check`"));
        };
        if running_jobs >= MAX_RUNNING_JOBS {
            return Err(failed(format_args!(
                "this broker already runs {running_jobs} checks or repairs; try again later"
            )));
        }

        let job = self.start(id, task, audit);
        jobs.insert(id, PolledJob { job: job.clone(), polled_at: Instant::now() });
        Ok(job)
    }

    fn is_abandoned(&self, id: u64) -> bool {
        self.jobs.lock()[&id].polled_at.elapsed() >= ABANDONED_AFTER
    }

    fn start(self: &Arc<Self>, id: u64, task: DamageTask, audit: RepairAudit) -> Job {
        let work = tokio::spawn(self.clone().run_job(task, audit));
        tokio::spawn(self.clone().remove_when_abandoned(id, task, work.abort_handle()));
        work.map(|join_result| join_result.map_err(failed)?).boxed().shared()
    }

    /// Has the shards of all brokers write what they have in memory to new files.
    async fn save_memory_of_all_shards(&self) {
        let saves_memory = true;
        let _noticed_damage = self.ask_all(saves_memory).await;
    }

    async fn run_job(self: Arc<Self>, task: DamageTask, audit: RepairAudit) -> Result<DamageReport, ControlError> {
        if task.repair {
            self.save_memory_of_all_shards().await;
        }

        let audit = move |resource: String| {
            audit(&resource);
            ready(Ok(())).boxed()
        };
        damage::run(&self.bucket, task, &audit).await.map_err(failed)
    }

    /// Aborts and removes a job when its client has stopped polling.
    async fn remove_when_abandoned(self: Arc<Self>, id: u64, task: DamageTask, work: AbortHandle) {
        loop {
            if self.is_abandoned(id) {
                // A repair goes on without its client, because its shard is offline until the end.
                let is_repairing = task.repair && !work.is_finished();
                if !is_repairing {
                    break;
                }
            }
            tokio::time::sleep(POLL_TIME).await;
        }

        work.abort();
        self.jobs.lock().remove(&id);
    }
}

fn damage_entry(shard: ShardId, kind: &str, count: usize, detail: impl ToString) -> NoticedDamage {
    NoticedDamage { shard, kind: kind.to_owned(), count, detail: detail.to_string() }
}

fn failed(reason: impl std::fmt::Display) -> ControlError {
    ControlError { code: ResponseError::UnknownServerError, reason: reason.to_string() }
}
