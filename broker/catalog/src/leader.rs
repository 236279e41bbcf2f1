//! The *leader* is the broker that writes the log of the *catalog*, the cluster's metadata. It stores changes one after
//! the other: its own, and those that the other brokers, its *followers*, propose. An *image* is the catalog at one
//! version, in memory.
//!
//! A *commit* has these steps:
//!
//! 1. Lock the log's writer. Read the log again if the writer is *stale*: the log may have records that the image lacks.
//! 2. *Decide*: the caller's function reads the newest image, and returns the records of the change or refuses it.
//! 3. Append the records to the log.
//! 4. *Publish* the new image, so that this broker's readers and the followers see it.
//! 5. Wait until the other brokers have applied the change. Meanwhile, replace the log by a snapshot if it has grown long.
//!
//! Each period of leadership is a *term*, and has a [`CatalogLeader`] of its own. The catalog's `role` holds that of the current
//! term, and is locked while an image is published. So after [`Catalog::stop_leading`] nothing is published any more, even if a
//! write is still in progress.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::MutexGuard;
use tokio_util::sync::CancellationToken;

use super::batch::CatalogBatch;
use super::feed::UpdateHistory;
use super::replication::{CatalogProposal, ProposeError, VersionBarrier};
use super::writer::{CatalogLogWriter, WrittenSnapshot};
use super::{Catalog, CatalogError, CatalogImage, CatalogLog, CatalogRole};

/// The state of this broker while it leads the catalog.
pub(super) struct CatalogLeader {
    writer: tokio::sync::Mutex<CatalogLogWriter>,
    /// Waits until the other brokers have applied a version.
    barrier: Arc<dyn VersionBarrier>,
    /// The newest changes, for followers. The lock is held while an image is published, so that the history always
    /// ends at the version of the image.
    pub(super) history: Mutex<UpdateHistory>,
    /// This token is cancelled when the broker stops leading.
    pub(super) stop: CancellationToken,
}

/// Why the leader did not commit a change.
pub(super) enum CommitError<E> {
    /// The function that decides on the change has refused it.
    Refused(E),
    /// This broker does not lead any more. Nothing was written.
    NotLeader,
    /// The log failed, or the outcome is unknown.
    Catalog(CatalogError),
}

impl CatalogLeader {
    pub(super) fn new(writer: CatalogLogWriter, barrier: Arc<dyn VersionBarrier>) -> Arc<Self> {
        Arc::new(Self {
            writer: tokio::sync::Mutex::new(writer),
            barrier,
            history: Mutex::default(),
            stop: CancellationToken::new(),
        })
    }

    /// Waits for the writer's lock. Returns `None` if this broker stops leading first.
    async fn lock_writer(&self) -> Option<MutexGuard<'_, CatalogLogWriter>> {
        tokio::select! {
            biased;
            () = self.stop.cancelled() => None,
            writer = self.writer.lock() => Some(writer),
        }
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

    /// Fails if this leader's term has ended.
    fn check_term(&self, role: &CatalogRole) -> Result<(), CatalogError> {
        if role.is(self) { Ok(()) } else { Err(stopped_leading_error()) }
    }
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
        self.check_version(&image)?;

        let version = image.version;
        role.begin(CatalogLeader::new(writer, barrier));
        self.publish(image);
        Ok(version)
    }

    /// Stops leading at once. The outcome of a change in progress is unknown.
    pub fn stop_leading(&self) {
        self.role.lock().end();
    }

    /// Whether this broker leads the catalog.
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

        let decide = |image: &CatalogImage| {
            if image.version == proposal.version { Ok(batch) } else { Err(CommitError::Refused(image.version)) }
        };
        self.commit(&leader, decide).await.map_err(|error| match error {
            CommitError::Refused(newest_version) => ProposeError::Outdated(newest_version),
            CommitError::NotLeader => no_controller("this broker has just stopped leading the catalog"),
            CommitError::Catalog(error) => ProposeError::Unknown(error),
        })
    }

    /// Decides on a change by the newest image, stores and publishes it, and waits until the other brokers have applied
    /// it. Returns its version, which is the current one for a change without records.
    pub(super) async fn commit<E>(
        &self,
        leader: &CatalogLeader,
        decide: impl FnOnce(&CatalogImage) -> Result<CatalogBatch, CommitError<E>>,
    ) -> Result<u64, CommitError<E>> {
        let mut writer = leader.lock_writer().await.ok_or(CommitError::NotLeader)?;
        if writer.stale {
            self.reread(leader, &mut writer).await.map_err(CommitError::Catalog)?;
        }

        let current_image = self.image();
        let batch = decide(&current_image)?;
        if batch.is_empty() {
            return Ok(current_image.version);
        }

        self.store_batch(leader, writer, &current_image, batch).await.map_err(CommitError::Catalog)
    }

    /// Appends the batch, publishes the resulting image, and waits for the other brokers. Returns the new version.
    async fn store_batch(
        &self,
        leader: &CatalogLeader,
        mut writer: MutexGuard<'_, CatalogLogWriter>,
        current_image: &CatalogImage,
        batch: CatalogBatch,
    ) -> Result<u64, CatalogError> {
        let mut next_image = CatalogImage::clone(current_image);
        batch.apply(&mut next_image);

        let version = leader.try_while_leading(writer.append(batch.encoded().to_vec())).await?;
        next_image.version = version;
        self.publish_as_leader(leader, current_image.version, next_image, batch.into_encoded())?;

        leader.while_leading(self.finish_commit(leader, writer, version)).await?;
        Ok(version)
    }

    /// Waits until the other brokers have applied `version`, and meanwhile shortens the log if needed.
    ///
    /// `shorten_log` releases the writer's lock when it returns. So the next change can begin while this one still waits.
    async fn finish_commit(&self, leader: &CatalogLeader, writer: MutexGuard<'_, CatalogLogWriter>, version: u64) {
        tokio::join!(leader.barrier.wait_until_applied(version), self.shorten_log(leader, writer));
    }

    /// Reads the log again after an append with an unknown outcome.
    async fn reread(&self, leader: &CatalogLeader, writer: &mut CatalogLogWriter) -> Result<(), CatalogError> {
        // A successful read also resets `writer.stale`.
        let image = leader.try_while_leading(writer.reread()).await?;

        let role = self.role.lock();
        leader.check_term(&role)?;
        if let Err(error) = self.check_version(&image) {
            // The image is not published, so the next change has to read the log again.
            writer.stale = true;
            return Err(error);
        }

        // The log may have a change that the history lacks. Without a history, followers that are behind get a snapshot.
        let mut history = leader.history.lock();
        history.clear();
        self.publish(image);
        Ok(())
    }

    /// Replaces a long log by a snapshot. If that fails, the log only stays long, so the change still succeeds.
    async fn shorten_log(&self, leader: &CatalogLeader, mut writer: MutexGuard<'_, CatalogLogWriter>) {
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
                writer.stale = true;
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

    /// Refuses an image that is older than this broker's.
    fn check_version(&self, image_from_log: &CatalogImage) -> Result<(), CatalogError> {
        let applied_version = self.image().version;
        if image_from_log.version < applied_version {
            return Err(CatalogError::Behind { log: image_from_log.version, applied: applied_version });
        }
        Ok(())
    }
}
