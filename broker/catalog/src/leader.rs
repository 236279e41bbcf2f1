//! The leader of the catalog stores groups of changes one after the other: its own, and those that followers propose.
//!
//! A *commit* has these steps:
//!
//! 1. Lock the log's writer. Read the log again if it may have records that the image lacks.
//! 2. Let this broker's [group](super::group) of changes decide on the newest image, or check that a proposal is based on it.
//! 3. Append the records to the log.
//! 4. Publish the new image, so that this broker's readers and the followers see it.
//! 5. Wait until the other brokers have applied the change. Meanwhile, replace the log by a snapshot if it has grown long.
//!
//! Each period of leadership is a *term*, and has a [`CatalogLeader`] of its own. The catalog's `role` holds that of the current
//! term, and is locked while an image is published. So after [`Catalog::stop_leading`] nothing is published any more, even if a
//! write is still in progress.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::batch::CatalogBatch;
use super::feed::UpdateHistory;
use super::group::OpenGroup;
use super::replication::{CatalogProposal, ProposeError, VersionBarrier};
use super::writer::{CatalogLogWriter, WrittenSnapshot};
use super::{Catalog, CatalogError, CatalogImage, CatalogLog, CatalogRole};

/// How long the leader's own changes wait for a follower to repeat a proposal that was outdated. Otherwise a steady stream of
/// them would outdate every proposal.
const RETRY_WAIT: Duration = Duration::from_millis(50);
const MAX_RETRIES_BEFORE_OWN_CHANGES: usize = 2;
/// The answer to a proposal that has outdated others is delayed by this time, so that those come before its sender's next one.
const YIELD_PAUSE: Duration = Duration::from_millis(25);

pub(super) type LockedWriter = OwnedMutexGuard<CatalogLogWriter>;

/// The state of this broker while it leads the catalog.
pub(super) struct CatalogLeader {
    /// This broker's own changes. Lock order: this first, then `writer`.
    pub(super) open_group: OpenGroup,
    writer: Arc<tokio::sync::Mutex<CatalogLogWriter>>,
    /// Whether the last proposal was outdated, so that its sender will soon repeat it.
    expects_retry: AtomicBool,
    outdated_proposals: AtomicU64,
    barrier: Arc<dyn VersionBarrier>,
    /// The newest changes, for followers. The lock is held while an image is published, so that the history always
    /// ends at the version of the image.
    pub(super) history: Mutex<UpdateHistory>,
    pub(super) stop: CancellationToken,
}

impl CatalogLeader {
    pub(super) fn new(writer: CatalogLogWriter, barrier: Arc<dyn VersionBarrier>) -> Arc<Self> {
        Arc::new(Self {
            open_group: OpenGroup::default(),
            writer: Arc::new(tokio::sync::Mutex::new(writer)),
            expects_retry: AtomicBool::new(false),
            outdated_proposals: AtomicU64::new(0),
            barrier,
            history: Mutex::default(),
            stop: CancellationToken::new(),
        })
    }

    /// Waits for `work`. If this broker stops leading first, it drops `work` and returns an error.
    async fn while_leading<T>(&self, work: impl Future<Output = T>) -> Result<T, CatalogError> {
        tokio::select! {
            biased;
            () = self.stop.cancelled() => Err(stopped_leading_error()),
            done = work => Ok(done),
        }
    }

    /// Like [`Self::while_leading`], for work that can fail by itself.
    async fn try_while_leading<T>(
        &self,
        work: impl Future<Output = Result<T, CatalogError>>,
    ) -> Result<T, CatalogError> {
        self.while_leading(work).await?
    }

    fn check_term(&self, role: &CatalogRole) -> Result<(), CatalogError> {
        if role.is_current_leader(self) { Ok(()) } else { Err(stopped_leading_error()) }
    }
}

/// The error for a change of which nothing was written.
pub(super) fn not_leader_error() -> ProposeError {
    ProposeError::NoController("this broker has just stopped leading the catalog".to_owned())
}

fn stopped_leading_error() -> CatalogError {
    CatalogError::Unknown("this broker lost leadership during the change".to_owned())
}

impl Catalog {
    /// Reads the log and leads until [`Self::stop_leading`]. Returns the version of the log's last record.
    ///
    /// # Errors
    ///
    /// Returns the errors of the log, `Behind` if the log ends before this broker's version, and `Unknown` if
    /// [`Self::stop_leading`] was called meanwhile.
    pub async fn lead(&self, log: Box<dyn CatalogLog>, barrier: Arc<dyn VersionBarrier>) -> Result<u64, CatalogError> {
        // The term increases when leadership ends, so it reveals a call of `stop_leading` while the log is read.
        let term_at_start = self.role.lock().term;
        let (writer, image) = CatalogLogWriter::open(log).await?;

        let mut role = self.role.lock();
        if role.term != term_at_start {
            return Err(stopped_leading_error());
        }
        self.refuse_older_image(&image)?;

        let version = image.version;
        role.begin_term(CatalogLeader::new(writer, barrier));
        self.publish(image);
        Ok(version)
    }

    /// Stops leading at once. The outcome of a change in progress is unknown.
    pub fn stop_leading(&self) {
        self.role.lock().end_term();
    }

    pub fn leads(&self) -> bool {
        self.leader().is_some()
    }

    pub(super) fn leader(&self) -> Option<Arc<CatalogLeader>> {
        self.role.lock().leader.clone()
    }

    /// Commits a change that another broker decided on, and returns its version.
    ///
    /// The commit runs in its own task, so that the caller cannot cancel it. A cancellation after the append would leave
    /// the records in the log, but in no image.
    ///
    /// # Errors
    ///
    /// Returns `NoController` if this broker does not lead, or cannot decode the records.
    pub async fn propose(self: &Arc<Self>, proposal: CatalogProposal) -> Result<u64, ProposeError> {
        let catalog = Arc::clone(self);
        let task = tokio::spawn(async move { catalog.accept_proposal(proposal).await });
        match task.await {
            Ok(outcome) => outcome,
            Err(join_error) => Err(ProposeError::Unknown(CatalogError::Unknown(join_error.to_string()))),
        }
    }

    /// Commits a proposal if it is based on the newest image.
    async fn accept_proposal(&self, proposal: CatalogProposal) -> Result<u64, ProposeError> {
        let no_controller = |reason: &str| ProposeError::NoController(reason.to_owned());
        let leader = self.leader().ok_or_else(|| no_controller("this broker does not lead the catalog"))?;
        let batch = CatalogBatch::decode(proposal.records).map_err(|error| no_controller(&error.to_string()))?;

        let mut writer = self.lock_writer(&leader).await?;
        let mut image = CatalogImage::clone(&self.image());
        let is_outdated = image.version != proposal.version;
        leader.expects_retry.store(is_outdated, Ordering::Relaxed);
        if is_outdated {
            leader.outdated_proposals.fetch_add(1, Ordering::Relaxed);
            return Err(ProposeError::Outdated(image.version));
        }
        if batch.is_empty() {
            return Ok(image.version);
        }

        let outdated_before = leader.outdated_proposals.load(Ordering::Relaxed);
        batch.apply(&mut image);
        let version = self.append_and_publish(&leader, &mut writer, image, batch.into_encoded()).await?;
        self.finish_commit(&leader, writer, version).await?;

        if leader.outdated_proposals.load(Ordering::Relaxed) > outdated_before {
            sleep(YIELD_PAUSE).await;
        }
        Ok(version)
    }

    /// Locks the writer. While the lock is held, this broker's image has all records of the log.
    async fn lock_writer(&self, leader: &CatalogLeader) -> Result<LockedWriter, ProposeError> {
        let locking = Arc::clone(&leader.writer).lock_owned();
        let mut writer = leader.while_leading(locking).await.map_err(|_| not_leader_error())?;
        if writer.needs_reread {
            self.reread(leader, &mut writer).await.map_err(ProposeError::Unknown)?;
        }
        Ok(writer)
    }

    /// Locks the writer for this broker's own changes, after followers have had the chance to repeat outdated proposals.
    pub(super) async fn lock_writer_after_retries(&self, leader: &CatalogLeader) -> Result<LockedWriter, ProposeError> {
        for _ in 0..MAX_RETRIES_BEFORE_OWN_CHANGES {
            let writer = self.lock_writer(leader).await?;
            if !leader.expects_retry.swap(false, Ordering::Relaxed) {
                return Ok(writer);
            }

            let next_version = self.image().version + 1;
            drop(writer);
            let _ = timeout(RETRY_WAIT, self.wait_until_version(next_version)).await;
        }
        self.lock_writer(leader).await
    }

    /// Appends the records that lead from the newest image to `next_image`, and publishes that. Returns its version.
    pub(super) async fn append_and_publish(
        &self,
        leader: &CatalogLeader,
        writer: &mut CatalogLogWriter,
        mut next_image: CatalogImage,
        records: Vec<Bytes>,
    ) -> Result<u64, ProposeError> {
        let base_version = self.image().version;
        let version = leader.try_while_leading(writer.append(records.clone())).await.map_err(ProposeError::Unknown)?;

        next_image.version = version;
        self.publish_as_leader(leader, base_version, next_image, records).map_err(ProposeError::Unknown)?;
        Ok(version)
    }

    /// Waits until the other brokers have applied `version`, and meanwhile shortens the log if needed.
    ///
    /// `shorten_log` releases the writer's lock when it returns. So the next change can begin while this one still waits.
    pub(super) async fn finish_commit(
        &self,
        leader: &CatalogLeader,
        writer: LockedWriter,
        version: u64,
    ) -> Result<(), ProposeError> {
        let finishing = async {
            tokio::join!(leader.barrier.wait_until_applied(version), self.shorten_log(leader, writer));
        };
        leader.while_leading(finishing).await.map_err(ProposeError::Unknown)
    }

    /// Reads the log again after an append with an unknown outcome.
    async fn reread(&self, leader: &CatalogLeader, writer: &mut CatalogLogWriter) -> Result<(), CatalogError> {
        let image = leader.try_while_leading(writer.reread()).await?;

        let role = self.role.lock();
        leader.check_term(&role)?;
        if let Err(error) = self.refuse_older_image(&image) {
            // The image is not published, so the next change has to read the log again.
            writer.needs_reread = true;
            return Err(error);
        }

        // The log may have a change that the history lacks. Without a history, followers that are behind get a snapshot.
        let mut history = leader.history.lock();
        history.clear();
        self.publish(image);
        Ok(())
    }

    /// Replaces a long log by a snapshot. If that fails, the log only stays long, so the change still succeeds.
    async fn shorten_log(&self, leader: &CatalogLeader, mut writer: LockedWriter) {
        let image = self.image();
        if !writer.is_long(&image) {
            return;
        }
        if let Err(error) = self.snapshot(leader, &mut writer, &image).await {
            tracing::warn!(%error, "catalog log not trimmed");
        }
    }

    /// Appends a snapshot of `image` to the log, and deletes the records before it.
    async fn snapshot(
        &self,
        leader: &CatalogLeader,
        writer: &mut CatalogLogWriter,
        image: &CatalogImage,
    ) -> Result<(), CatalogError> {
        let append_result = leader.while_leading(writer.snapshot(image)).await?;
        let WrittenSnapshot { start_offset, version } = match append_result {
            Ok(written) => written,
            Err(error) => {
                // The log may have a part of the snapshot, beyond the image's version. So the next change has to read it again.
                writer.needs_reread = true;
                return Err(error);
            }
        };

        // The snapshot advances the version without changing the content, so followers get an update without records.
        let next_image = CatalogImage { version, ..CatalogImage::clone(image) };
        self.publish_as_leader(leader, image.version, next_image, Vec::new())?;
        leader.try_while_leading(writer.forget_before(start_offset, version)).await
    }

    /// Publishes a stored change, unless this broker has stopped leading. `records` lead from `base_version` to `image`.
    fn publish_as_leader(
        &self,
        leader: &CatalogLeader,
        base_version: u64,
        image: CatalogImage,
        records: Vec<Bytes>,
    ) -> Result<(), CatalogError> {
        let role = self.role.lock();
        leader.check_term(&role)?;

        let mut history = leader.history.lock();
        history.push(base_version, image.version, records);
        self.publish(image);
        Ok(())
    }

    fn refuse_older_image(&self, image_from_log: &CatalogImage) -> Result<(), CatalogError> {
        let applied_version = self.image().version;
        if image_from_log.version < applied_version {
            return Err(CatalogError::Behind { log: image_from_log.version, applied: applied_version });
        }
        Ok(())
    }
}
