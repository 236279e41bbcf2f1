//! Carries out [`ShardPlan`]s: copies objects, reads them back, and verifies their checksums, many at a time.
//!
//! An object is copied in one of two ways. The *copier* asks the store for a server-side copy. If there is none, or it
//! does not work, the object *passes through* this process: it is downloaded and uploaded. Damage is no error, but a
//! [`Fault`](crate::Fault).
//!
//! [`Transfers::run`] starts a job for each file and data object. A *large* file is streamed in parts; all other
//! objects are held in memory as a whole.

mod job;

use std::ops::Range;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use lockgate_bucket::{Bucket, StoreCopier, store_error_reason};
use lockgate_extensions::{CopiedObjects, TransferProgress};
use lockgate_log::store::StoreError;
use object_store::path::Path;
use object_store::{Error, ObjectStoreExt};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;

use self::job::{Job, Object};
use super::failed;
use super::pinned::ObjectRows;
use super::plan::{Action, ShardPlan};
use super::window::Window;
use crate::check::retry;
use crate::objects::layout::ObjectName;
use crate::{rejected, unknown};

/// The size of a range that is read, and of a part of an upload (bytes).
const PART_BYTES: u64 = 8 << 20;
/// Each object has a connection to both stores, and a process may often have only 1,024 open
/// files.
const MAX_OBJECTS_IN_TRANSFER: usize = 384;

/// The limits and the progress that all transfers of one command share.
pub struct Transfers {
    /// Limits the bytes in transfer.
    window: Arc<Window>,
    max_objects: usize,
    /// Only a few large files are in transfer, so that an interruption loses little.
    large_file_permits: Semaphore,
    copier: Option<StoreCopier>,
    /// Set by the first server-side copy of an object that is intact in the source.
    copier_verdict: OnceLock<CopierVerdict>,
    /// Why server-side copies do not work, once one has failed.
    copy_refusal: watch::Sender<Option<String>>,
    pub(super) progress: watch::Sender<TransferProgress>,
}

#[derive(PartialEq, Eq)]
enum CopierVerdict {
    Works,
    Fails,
}

/// How an object that is corrupt in the source is treated. It is noted in the source's snapshot in any case.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CorruptObjects {
    Skip,
    /// It is copied, so that a repair can save its intact parts.
    Copy,
}

impl Transfers {
    pub fn without_copier(memory_mib: usize, progress: watch::Sender<TransferProgress>) -> Arc<Self> {
        Self::new(memory_mib, None, progress)
    }

    pub fn new(memory_mib: usize, copier: Option<StoreCopier>, progress: watch::Sender<TransferProgress>) -> Arc<Self> {
        // Half of the memory holds objects in transfer. The other half is for the buffers of the connections.
        let window_mib = memory_mib / 2;
        let part_mib = (PART_BYTES >> 20) as usize;
        Arc::new(Self {
            window: Window::new(window_mib),
            // At most one object for each MiB of the window, and one large file for each part that fits into it.
            max_objects: window_mib.clamp(1, MAX_OBJECTS_IN_TRANSFER),
            large_file_permits: Semaphore::new(window_mib.div_ceil(part_mib).max(1)),
            copier,
            copier_verdict: OnceLock::new(),
            copy_refusal: watch::Sender::default(),
            progress,
        })
    }

    pub fn copied(&self) -> CopiedObjects {
        self.progress.borrow().copied
    }

    pub(super) fn has_copier(&self) -> bool {
        self.copier.is_some()
    }

    /// The copier, unless it has turned out not to work.
    fn usable_copier(&self) -> Option<&StoreCopier> {
        match self.copier_verdict.get() {
            Some(CopierVerdict::Works) | None => self.copier.as_ref(),
            Some(CopierVerdict::Fails) => None,
        }
    }

    /// Turns server-side copies off and reports why, unless an earlier copy has already shown whether they work.
    /// `error` is `None` if the store had claimed success.
    fn give_up_untested_copier(&self, error: Option<&Error>) {
        let is_first_verdict = self.copier_verdict.set(CopierVerdict::Fails).is_ok();
        if is_first_verdict {
            let reason = match error {
                None => "it reported a copy that was missing or differed".to_owned(),
                Some(error) => store_error_reason(error),
            };
            self.copy_refusal.send_replace(Some(reason));
        }
    }

    /// Returns a receiver that gets the reason if server-side copies turn out not to work.
    pub fn copy_refusal(&self) -> watch::Receiver<Option<String>> {
        self.copy_refusal.subscribe()
    }

    /// Carries out the plans. Damage is not an error: it is noted in the `source` of the plan.
    pub(super) async fn run(
        self: &Arc<Self>,
        plans: &[ShardPlan],
        corrupt_objects: CorruptObjects,
    ) -> Result<(), StoreError> {
        for plan in plans {
            self.progress.send_modify(|progress| {
                progress.total_bytes += plan.bytes;
                progress.copied.skipped += plan.already_trusted_count;
            });
        }

        let mut tasks = JoinSet::new();
        for plan in plans {
            self.spawn_jobs(plan, corrupt_objects, &mut tasks).await?;
        }
        join_all_tasks(&mut tasks).await
    }

    /// Starts a job for each file of the plan, and then for each data object.
    async fn spawn_jobs(
        self: &Arc<Self>,
        plan: &ShardPlan,
        corrupt_objects: CorruptObjects,
        tasks: &mut JoinSet<Result<(), StoreError>>,
    ) -> Result<(), StoreError> {
        let new_job = |object, size, action| Job {
            transfers: self.clone(),
            source: plan.source.clone(),
            target: plan.target.clone(),
            checksums: plan.checksums.clone(),
            corrupt_objects,
            object,
            size,
            action,
        };

        for (file, action) in &plan.files {
            let job = new_job(Object::File(Box::new(file.clone())), file.meta.size, *action);
            self.spawn_and_wait_for_room(job, tasks).await?;
        }

        for &prefix in plan.source.files.keys() {
            if !plan.objects.values().any(|objects| objects.has_prefix(prefix)) {
                continue;
            }

            // A job needs the object's row, which describes its content. The plan omits the rows to save memory, so
            // they are read again.
            let mut rows = ObjectRows::of_prefix(&plan.source, prefix);
            while let Some((name, row)) = rows.next().await? {
                if let Some((action, size)) = planned_action_and_size(plan, name) {
                    let job = new_job(Object::Data(name, row), size, action);
                    self.spawn_and_wait_for_room(job, tasks).await?;
                }
            }
        }
        Ok(())
    }

    /// Starts `job`, and returns when one more job may be started.
    async fn spawn_and_wait_for_room(
        &self,
        job: Job,
        tasks: &mut JoinSet<Result<(), StoreError>>,
    ) -> Result<(), StoreError> {
        tasks.spawn(job.run());
        join_until(tasks, self.max_objects - 1).await
    }
}

/// Looks up a data object in the plan, which has at most one action for it.
fn planned_action_and_size(plan: &ShardPlan, name: ObjectName) -> Option<(Action, u64)> {
    plan.objects.iter().find_map(|(&action, sizes)| sizes.get(name).map(|size| (action, size)))
}

async fn join_all_tasks(tasks: &mut JoinSet<Result<(), StoreError>>) -> Result<(), StoreError> {
    join_until(tasks, 0).await
}

/// Waits until at most `max_remaining` tasks are left, or until one has failed.
async fn join_until(tasks: &mut JoinSet<Result<(), StoreError>>, max_remaining: usize) -> Result<(), StoreError> {
    while tasks.len() > max_remaining
        && let Some(join_result) = tasks.join_next().await
    {
        let task_result = join_result.map_err(unknown)?;
        task_result?;
    }
    Ok(())
}

/// The error for an intact object in the target that has the name of a source's object, but other content.
pub(super) fn differs(copy: &Path) -> StoreError {
    rejected(format_args!("{copy} differs from the source's object, and earlier points may need it; use a new URL"))
}

pub(super) async fn read_range(bucket: &Bucket, path: &Path, range: Range<u64>) -> Result<Bytes, StoreError> {
    retry(|| async {
        bucket.store.get_range(path, range.clone()).await.map_err(|error| failed("reading", path, &error))
    })
    .await
}
