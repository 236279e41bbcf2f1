//! Runs checks and repairs for clients.
//!
//! A check or a repair takes longer than a request may, so it runs as a *job*. The client chooses the job's id, and
//! polls with it until there is a result. A job whose client has stopped polling is *abandoned*, and is removed.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared, ready};
use kafka_protocol::ResponseError;
use lockgate_extensions::{DamageProgress, DamageReport, DamageRequest, DamageTask, TransferProgress};
use lockgate_services::control::{ControlError, RepairAudit};
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::{Instant, timeout};

use super::{DamageService, Purpose};
use crate::damage::{self, bucket_fingerprint};

/// It is well below the timeout of clients.
const MAX_WAIT_PER_POLL: Duration = Duration::from_secs(3);
/// A job counts as abandoned when its client has not polled for this time.
const ABANDONED_AFTER: Duration = Duration::from_secs(60);
/// The number of checks and repairs that may run at once. Each holds the write-ahead logs of some shards in memory.
const MAX_RUNNING_JOBS: usize = 2;

/// The future result of a check or repair. Each poll of the client awaits a clone of it.
type Job = Shared<BoxFuture<'static, Result<DamageReport, ControlError>>>;

#[derive(Clone)]
pub(in crate::runtime) struct PolledJob {
    job: Job,
    progress: watch::Receiver<TransferProgress>,
    /// When the client last asked for the result.
    polled_at: Instant,
}

impl PolledJob {
    fn is_running(&self) -> bool {
        self.job.clone().now_or_never().is_none()
    }
}

impl DamageService {
    /// Answers a client that starts or polls a job.
    pub(in crate::runtime) async fn respond(
        self: &Arc<Self>,
        request: DamageRequest,
        audit: RepairAudit,
    ) -> Result<DamageProgress, ControlError> {
        // The client may name the bucket that it means, by a text that differs between a bucket and its copies.
        if let Some(expected_fingerprint) = request.bucket
            && expected_fingerprint != bucket_fingerprint(&self.bucket).await.map_err(failed)?
        {
            return Ok(DamageProgress::OtherBucket);
        }

        let PolledJob { job, progress, .. } = self.find_or_start(request.id, request.start, audit)?;
        if let Ok(job_result) = timeout(MAX_WAIT_PER_POLL, job).await {
            return job_result.map(DamageProgress::Done);
        }

        let TransferProgress { done_bytes, total_bytes, .. } = *progress.borrow();
        if total_bytes == 0 {
            return Ok(DamageProgress::Running);
        }
        Ok(DamageProgress::Checking { done_bytes, total_bytes })
    }

    /// Returns the job with this id, and records the time of the poll. If there is no such job, it starts
    /// `task_to_start`, or fails if the request was only a poll.
    fn find_or_start(
        self: &Arc<Self>,
        id: u64,
        task_to_start: Option<DamageTask>,
        audit: RepairAudit,
    ) -> Result<PolledJob, ControlError> {
        let mut jobs = self.jobs.lock();
        let running_jobs = jobs.values().filter(|entry| entry.is_running()).count();
        if let Some(entry) = jobs.get_mut(&id) {
            entry.polled_at = Instant::now();
            return Ok(entry.clone());
        }

        let Some(task) = task_to_start else {
            return Err(failed("outcome unknown: the connection to the broker was lost; run `lockgate cluster check`"));
        };
        if running_jobs >= MAX_RUNNING_JOBS {
            return Err(failed(format_args!(
                "this broker already runs {running_jobs} checks or repairs; try again later"
            )));
        }

        let job = self.start(id, task, audit);
        jobs.insert(id, job.clone());
        Ok(job)
    }

    fn is_abandoned(&self, id: u64) -> bool {
        self.jobs.lock()[&id].polled_at.elapsed() >= ABANDONED_AFTER
    }

    /// Spawns the job, and a second task that removes the job when it is abandoned.
    fn start(self: &Arc<Self>, id: u64, task: DamageTask, audit: RepairAudit) -> PolledJob {
        let (progress_sender, progress) = watch::channel(TransferProgress::default());
        let work = tokio::spawn(self.clone().run_job(task, audit, progress_sender));
        tokio::spawn(self.clone().remove_when_abandoned(id, task, work.abort_handle()));

        let job_result = work.map(|join_result| match join_result {
            Ok(job_result) => job_result,
            Err(join_error) => Err(failed(join_error)),
        });
        PolledJob { job: job_result.boxed().shared(), progress, polled_at: Instant::now() }
    }

    async fn run_job(
        self: Arc<Self>,
        task: DamageTask,
        audit: RepairAudit,
        progress: watch::Sender<TransferProgress>,
    ) -> Result<DamageReport, ControlError> {
        if task.repair {
            self.ask_all(Purpose::PrepareRepair).await;
        }

        let async_audit = move |resource: String| {
            audit(&resource);
            ready(Ok(())).boxed()
        };
        damage::run(&self.bucket, task, &async_audit, &progress).await.map_err(failed)
    }

    /// Aborts and removes a job when its client has stopped polling.
    async fn remove_when_abandoned(self: Arc<Self>, id: u64, task: DamageTask, work: AbortHandle) {
        // A repair goes on without its client, because its shard is offline until the end.
        let is_repairing = || task.repair && !work.is_finished();
        loop {
            if self.is_abandoned(id) && !is_repairing() {
                break;
            }
            tokio::time::sleep(MAX_WAIT_PER_POLL).await;
        }

        work.abort();
        self.jobs.lock().remove(&id);
    }
}

fn failed(reason: impl std::fmt::Display) -> ControlError {
    ControlError { code: ResponseError::UnknownServerError, reason: reason.to_string() }
}
