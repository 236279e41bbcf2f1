//! Saves the state of one shard for a restore point. The broker *holds* (pauses) the task that writes to the shard, and
//! stores a SlateDB checkpoint of all earlier writes.
//!
//! The hold only fixes which writes come before the checkpoint. The checkpoint is queued behind them on their way to
//! SlateDB, so the writer can continue without waiting for the bucket.
//!
//! 1. [`Shard::hold_writes`] sends a [`HoldRequest`] to the writer.
//! 2. The writer queues the [`PendingCheckpoint`], and waits in [`Pause::wait`].
//! 3. When all shards are held, the caller calls [`ShardHold::release`]. The writer confirms that it was still held,
//!    and continues.
//! 4. The caller waits until the checkpoint is stored, and then writes the restore point's record to the
//!    [`PointStore`].
//!
//! [`run_checkpoint_cleanup`] removes checkpoints that have no record.

use std::sync::Arc;

use lockgate_common::format::Format;
use lockgate_log::store::StoreError;
use slatedb::config::{CheckpointOptions, CheckpointScope, FlushOptions, FlushType};
use tokio::sync::oneshot;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::PointStore;
use super::pinned::PointCheckpoint;
use crate::context::ShardContext;
use crate::database_store::DatabaseStore;
use crate::limits::{HOLD_TIME, UNRECORDED_CHECKPOINT_AGE};
use crate::objects::layout::ObjectId;
use crate::registry::PartitionRegistry;
use crate::shard::{Shard, shard_path};
use crate::{rejected, unknown};

type ManifestIdResult = Result<u64, slatedb::Error>;

struct Release {
    /// The writer confirms here that it was still held.
    confirmation: oneshot::Sender<()>,
}

/// Asks the shard's writer to put a checkpoint behind its writes so far, and then to pause.
pub(crate) struct HoldRequest {
    pub(crate) checkpoint: PendingCheckpoint,
    pub(crate) pause: Pause,
}

/// The writer's side of a hold.
pub(crate) struct Pause {
    paused: oneshot::Sender<()>,
    released: oneshot::Receiver<Release>,
}

/// A checkpoint that is not stored yet. While one exists, the shard drops no data. Otherwise records that are deleted
/// after the hold could vanish from SlateDB's files before the checkpoint protects those files.
pub(crate) struct PendingCheckpoint {
    point_id: String,
    /// Counts this checkpoint as pending until it is dropped.
    registry: Arc<PartitionRegistry>,
    /// It is an `Option` so that it can be moved out of a type that implements `Drop`.
    result: Option<oneshot::Sender<ManifestIdResult>>,
    /// The last data object before the hold.
    pub(crate) last_object: ObjectId,
}

/// A held writer. It continues when this is released or dropped, and at the latest after [`HOLD_TIME`].
pub struct ShardHold {
    number: u32,
    release: oneshot::Sender<Release>,
    result: oneshot::Receiver<ManifestIdResult>,
}

impl Shard {
    /// Holds the writer, and returns when the shard takes no more writes. The shard needs the format of
    /// [`Format::Backups`], because the sweep of any other shard deletes the point's data objects as unused.
    pub async fn hold_writes(&self, point_id: &str) -> Result<ShardHold, StoreError> {
        let number = self.number();
        if !self.has_format(Format::Backups) || self.context.is_ending() {
            return Err(rejected(format_args!("shard {number} is moving to another broker")));
        }

        let (result_sender, result_receiver) = oneshot::channel();
        let checkpoint = PendingCheckpoint::new(point_id, self.context.registry.clone(), result_sender);

        let (paused_sender, paused_receiver) = oneshot::channel();
        let (release_sender, release_receiver) = oneshot::channel();
        let pause = Pause { paused: paused_sender, released: release_receiver };
        // If the writer has ended, the request is dropped and `paused_receiver` fails.
        _ = self.hold_sender.send(HoldRequest { checkpoint, pause });
        paused_receiver.await.map_err(|_| self.context.dropped_write_error())?;
        Ok(ShardHold { number, release: release_sender, result: result_receiver })
    }
}

impl ShardHold {
    /// Releases the writer at once. The future returns the shard's number and the id of the checkpoint's manifest. It
    /// fails if the hold had already timed out.
    pub fn release(self) -> impl Future<Output = Result<(u32, u64), StoreError>> + Send {
        let Self { number, release, result: result_receiver } = self;
        let (confirmation_sender, confirmation) = oneshot::channel();
        _ = release.send(Release { confirmation: confirmation_sender });

        async move {
            confirmation
                .await
                .map_err(|_| rejected(format_args!("shard {number} was not released within {HOLD_TIME:?}")))?;
            let result = result_receiver.await.map_err(|_| rejected(format_args!("shard {number} was closed")))?;
            let manifest = result.map_err(|error| unknown(format_args!("checkpoint of shard {number}: {error}")))?;
            Ok((number, manifest))
        }
    }
}

impl Pause {
    /// Reports that the writer is held, and waits for the release. A release after [`HOLD_TIME`] is not confirmed.
    pub(crate) async fn wait(self) {
        _ = self.paused.send(());
        let Ok(release) = timeout(HOLD_TIME, self.released).await else {
            return;
        };
        // An error means that the `ShardHold` was dropped, so no caller waits for a confirmation.
        if let Ok(Release { confirmation }) = release {
            _ = confirmation.send(());
        }
    }
}

impl PendingCheckpoint {
    fn new(point_id: &str, registry: Arc<PartitionRegistry>, result_sender: oneshot::Sender<ManifestIdResult>) -> Self {
        registry.write().pending_checkpoints += 1;
        // The writer sets the real value when it takes the request.
        let last_object = ObjectId::from_bits(0);
        Self { point_id: point_id.to_owned(), registry, result: Some(result_sender), last_object }
    }

    /// Begins the checkpoint, and returns when later writes can no longer become part of it. A task waits until it is
    /// stored.
    pub(crate) async fn begin(self, shard: &ShardContext) {
        let name = PointCheckpoint::name(&self.point_id, self.last_object);
        let options = CheckpointOptions { name: Some(name), ..CheckpointOptions::default() };
        // Without this flush, the checkpoint would keep objects of the write-ahead log. Listings of that log begin at
        // its oldest object, so they would get longer.
        let begin_result = match shard.db.flush_with_options(FlushOptions { flush_type: FlushType::Wal }).await {
            Ok(()) => shard.db.begin_checkpoint(CheckpointScope::All, &options).await,
            Err(error) => Err(error),
        };

        tokio::spawn(async move {
            let result = match begin_result {
                Ok(checkpoint) => checkpoint.wait().await.map(|created| created.manifest_id),
                Err(error) => Err(error),
            };
            self.finish(result);
        });
    }

    fn finish(mut self, result: ManifestIdResult) {
        let sender = self.result.take();
        // Dropping comes first, so that the checkpoint no longer counts as pending when the caller gets the result.
        drop(self);
        if let Some(sender) = sender {
            _ = sender.send(result);
        }
    }
}

impl Drop for PendingCheckpoint {
    fn drop(&mut self) {
        self.registry.write().pending_checkpoints -= 1;
    }
}

/// Removes the checkpoints of points that were deleted or never recorded, at intervals, until the shard is closed.
pub(crate) async fn run_checkpoint_cleanup(shard: Arc<ShardContext>, stop: CancellationToken) {
    let cleaning = async {
        loop {
            tokio::time::sleep(shard.settings.garbage_interval).await;
            if let Err(error) = remove_unrecorded(&shard).await {
                tracing::warn!(shard = shard.number, %error, "deleted restore points not freed, retrying");
            }
        }
    };
    stop.run_until_cancelled(cleaning).await;
}

/// Deletes the shard's checkpoints whose restore points have no record.
pub(super) async fn remove_unrecorded(shard: &ShardContext) -> Result<(), StoreError> {
    // `expiry_now_ms` is the earlier of this broker's and the cluster's time, so a fast clock deletes nothing too soon.
    let cutoff_ms = shard.clock.expiry_now_ms() - UNRECORDED_CHECKPOINT_AGE.as_millis() as i64;
    let mut checkpoints = PointCheckpoint::all(&shard.db.manifest());
    // Younger checkpoints are spared, because their records may not be written yet.
    checkpoints.retain(|checkpoint| checkpoint.created_ms < cutoff_ms);
    if checkpoints.is_empty() {
        return Ok(());
    }

    let bucket = &shard.bucket;
    let recorded_points = PointStore::of_cluster(bucket.clone()).ids().await?;
    let path = shard_path(bucket, shard.number);
    let admin = DatabaseStore::admin(bucket, &path);
    for checkpoint in checkpoints.into_iter().filter(|checkpoint| !recorded_points.contains(&checkpoint.point_id)) {
        admin.delete_checkpoint(checkpoint.id).await.map_err(unknown)?;
    }
    Ok(())
}
