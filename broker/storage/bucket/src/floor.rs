//! A shard's floor, the object `floors/<shard>`: how far the shard has got at least. SlateDB cannot tell a missing database
//! from a new one, or a write-ahead log without its last objects from a complete one.
//!
//! Invariant: a floor names only what the bucket already has, so it is read before the manifest and the write-ahead log.

use std::sync::Arc;
use std::time::Duration;

use lockgate_bucket::Bucket;
use lockgate_log::store::StoreError;
use object_store::ObjectStoreExt;
use object_store::path::Path;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::context::ShardContext;
use super::unknown;

/// Least time between two writes of a floor, each of which is a paid request.
pub(super) const FLOOR_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Floor {
    /// Writer epoch of the manifest.
    pub epoch: u64,
    /// The last object of the write-ahead log.
    pub wal_id: u64,
}

pub(super) fn floor_path(bucket: &Bucket, shard: u32) -> Path {
    bucket.path(&format!("floors/{shard}"))
}

/// Reads a shard's floor. Returns `None` also if it is invalid or may not be read: it holds no data, so the shard opens
/// as it would without one.
pub(super) async fn read_floor(bucket: &Bucket, shard: u32) -> Result<Option<Floor>, StoreError> {
    let path = floor_path(bucket, shard);
    let content = match bucket.store.get(&path).await {
        Ok(response) => response.bytes().await,
        Err(error) => Err(error),
    };
    let error = match content {
        Ok(bytes) => match serde_json::from_slice(&bytes) {
            Ok(floor) => return Ok(Some(floor)),
            Err(error) => error.to_string(),
        },
        Err(object_store::Error::NotFound { .. }) => return Ok(None),
        Err(error @ object_store::Error::PermissionDenied { .. }) => error.to_string(),
        Err(error) => return Err(unknown(format_args!("reading {path} from the bucket failed: {error}"))),
    };
    tracing::warn!(shard, object = %path, error, "shard floor ignored: missing objects may go unnoticed");
    Ok(None)
}

pub(super) async fn write_floor(bucket: &Bucket, shard: u32, floor: Floor) -> Result<(), StoreError> {
    let path = floor_path(bucket, shard);
    let json = serde_json::to_vec(&floor).map_err(unknown)?;
    let written = bucket.store.put(&path, json.into()).await;
    written.map(drop).map_err(|error| unknown(format_args!("writing {path} to the bucket failed: {error}")))
}

/// Raises the floor after the opening, while the shard gets writes, and when it is released. `wal_ids` has this owner's
/// last object of the write-ahead log.
pub(super) async fn run_floor(shard: Arc<ShardContext>, mut wal_ids: watch::Receiver<u64>, stop: CancellationToken) {
    let bucket = &shard.moves.bucket;
    let number = shard.moves.number;
    let write = |wal_id| write_floor(bucket, number, Floor { epoch: shard.epoch as u64, wal_id });
    let warn = |error: StoreError| {
        tracing::warn!(shard = number, %error, "shard floor not written: missing objects may go unnoticed");
    };

    let mut stored_wal_id = None;
    let mut has_warned = false;
    let raising = async {
        while let Ok(wal_id) = wal_ids.wait_for(|id| Some(*id) != stored_wal_id).await.map(|id| *id) {
            match write(wal_id).await {
                Ok(()) => {
                    stored_wal_id = Some(wal_id);
                    has_warned = false;
                }
                Err(_) if has_warned => {}
                Err(error) => {
                    warn(error);
                    has_warned = true;
                }
            }
            tokio::time::sleep(FLOOR_INTERVAL).await;
        }
    };
    stop.run_until_cancelled(raising).await;

    let wal_id = *wal_ids.borrow();
    // The last write happens only after an orderly release. An owner that was fenced would lower the floor of its successor.
    if shard.are_writes_stopped()
        && stored_wal_id != Some(wal_id)
        && let Ok(Err(error)) = tokio::time::timeout(shard.settings.close_timeout, write(wal_id)).await
    {
        warn(error);
    }
}
