//! An owner's part in a restore point: it *holds*, or pauses, the shard's writer, and stores a checkpoint of all earlier writes.
//!
//! The hold only fixes which writes come before the checkpoint. The checkpoint is queued behind them on their way to SlateDB, so
//! the writer can continue without waiting for the bucket.

use std::sync::Arc;

use lockgate_common::features::Feature;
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

/// Asks the shard's writer to put a checkpoint behind its writes so far, and then to pause.
pub(crate) struct HoldRequest {
    pub(crate) checkpoint: PendingCheckpoint,
    pub(crate) pause: Pause,
}

pub(crate) struct Pause {
    began: oneshot::Sender<()>,
    /// Signals the release. The writer confirms through the enclosed sender that it was still held.
    released: oneshot::Receiver<oneshot::Sender<()>>,
}

/// A checkpoint that is not stored yet. While one exists, the shard drops no data: a trim after the hold could be applied
/// to the files before they are pinned.
pub(crate) struct PendingCheckpoint {
    point: String,
    registry: Arc<PartitionRegistry>,
    stored: Option<oneshot::Sender<Result<u64, slatedb::Error>>>,
    pub(crate) last_object: ObjectId,
}

/// A held writer. It continues when this is released or dropped, and at the latest after [`HOLD_TIME`].
pub struct ShardHold {
    number: u32,
    release: oneshot::Sender<oneshot::Sender<()>>,
    stored: oneshot::Receiver<Result<u64, slatedb::Error>>,
}

impl Shard {
    /// Holds the writer, and returns when the shard takes no more writes. The shard needs the format of
    /// [`Feature::Backups`], because the sweep of earlier releases would delete the point's objects.
    pub async fn hold_writes(&self, point: &str) -> Result<ShardHold, StoreError> {
        let number = self.number();
        if !self.has_format(Feature::Backups) || self.context.is_ending() {
            return Err(rejected(format_args!("shard {number} is moving to another broker")));
        }

        let (sender, stored) = oneshot::channel();
        let registry = self.context.registry.clone();
        registry.write().pending_checkpoints += 1;
        let point = point.to_owned();
        // The writer sets the real value when it takes the request.
        let last_object = ObjectId::from_bits(0);
        let checkpoint = PendingCheckpoint { point, registry, stored: Some(sender), last_object };

        let (began, has_begun) = oneshot::channel();
        let (release, released) = oneshot::channel();
        // If the writer has ended, the request is dropped and `has_begun` fails.
        _ = self.holds.send(HoldRequest { checkpoint, pause: Pause { began, released } });
        has_begun.await.map_err(|_| self.context.dropped_write_error())?;
        Ok(ShardHold { number, release, stored })
    }
}

impl ShardHold {
    /// Releases the writer at once. The future returns the shard's number and the id of the checkpoint's manifest. It fails if
    /// the hold had already timed out.
    pub fn release(self) -> impl Future<Output = Result<(u32, u64), StoreError>> + Send {
        let Self { number, release, stored } = self;
        let (confirm, confirmed) = oneshot::channel();
        _ = release.send(confirm);

        async move {
            confirmed
                .await
                .map_err(|_| rejected(format_args!("shard {number} was not released within {HOLD_TIME:?}")))?;
            let stored = stored.await.map_err(|_| rejected(format_args!("shard {number} was closed")))?;
            let manifest = stored.map_err(|error| unknown(format_args!("checkpoint of shard {number}: {error}")))?;
            Ok((number, manifest))
        }
    }
}

impl Pause {
    /// Reports that the writer is held, and waits for the release. A release after [`HOLD_TIME`] is not confirmed.
    pub(crate) async fn wait(self) {
        _ = self.began.send(());
        if let Ok(Ok(confirm)) = timeout(HOLD_TIME, self.released).await {
            _ = confirm.send(());
        }
    }
}

impl PendingCheckpoint {
    /// Begins the checkpoint, and returns when later writes can no longer become part of it. A task waits until it is stored.
    pub(crate) async fn begin(mut self, shard: &ShardContext) {
        let name = PointCheckpoint::name(&self.point, self.last_object);
        let options = CheckpointOptions { name: Some(name), ..CheckpointOptions::default() };
        let begun = async {
            // Without this flush, the checkpoint would pin the write-ahead log, whose listings begin at the oldest object.
            shard.db.flush_with_options(FlushOptions { flush_type: FlushType::Wal }).await?;
            shard.db.begin_checkpoint(CheckpointScope::All, &options).await
        };
        let begun = begun.await;

        tokio::spawn(async move {
            let stored = match begun {
                Ok(checkpoint) => checkpoint.wait().await.map(|created| created.manifest_id),
                Err(error) => Err(error),
            };
            let sender = self.stored.take();
            // The checkpoint is no longer pending when the caller gets its result.
            drop(self);
            if let Some(sender) = sender {
                _ = sender.send(stored);
            }
        });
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
                tracing::warn!(shard = shard.moves.number, %error, "deleted restore points not freed, retrying");
            }
        }
    };
    stop.run_until_cancelled(cleaning).await;
}

pub(super) async fn remove_unrecorded(shard: &ShardContext) -> Result<(), StoreError> {
    let before_ms = shard.clock.expiry_now_ms() - UNRECORDED_CHECKPOINT_AGE.as_millis() as i64;
    let mut checkpoints = PointCheckpoint::all(&shard.db.manifest());
    // The record of a younger checkpoint may still be on its way.
    checkpoints.retain(|checkpoint| checkpoint.created_ms < before_ms);
    if checkpoints.is_empty() {
        return Ok(());
    }

    let bucket = &shard.moves.bucket;
    let ids = PointStore::of_cluster(bucket.clone()).ids().await?;
    let path = shard_path(bucket, shard.moves.number);
    let admin = DatabaseStore::admin(bucket, &path);
    for checkpoint in checkpoints.into_iter().filter(|checkpoint| !ids.contains(&checkpoint.point)) {
        admin.delete_checkpoint(checkpoint.id).await.map_err(unknown)?;
    }
    Ok(())
}
