//! Records how far a shard has got.
//!
//! A shard below its [`Floor`] has lost objects. SlateDB
//! alone cannot tell a missing database from a new one, or a write-ahead log without its last objects from a complete
//! one.
//!
//! Invariant: a floor is written after the objects that it names. So if it is read before the shard's own objects, an
//! intact shard is never below it.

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

/// The object `floors/<shard>`: a writer epoch and a write-ahead log object that the shard has reached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Floor {
    pub epoch: u64,
    /// The last object of the write-ahead log.
    pub wal_id: u64,
}

pub(super) fn floor_path(bucket: &Bucket, shard: u32) -> Path {
    bucket.path(&format!("floors/{shard}"))
}

/// Reads a shard's floor. Returns `None` if it is missing or invalid, or if access to it is denied. A floor holds no
/// records, so the shard can open without it.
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
    match bucket.store.put(&path, json.into()).await {
        Ok(_) => Ok(()),
        Err(error) => Err(unknown(format_args!("writing {path} to the bucket failed: {error}"))),
    }
}

/// Raises the floor when the shard has opened, while it gets writes, and when this owner releases it.
pub(super) async fn run_floor(
    shard: Arc<ShardContext>,
    last_written_wal_id: watch::Receiver<u64>,
    stop: CancellationToken,
) {
    let mut writer = FloorWriter { shard, last_written_wal_id, stored_wal_id: None };
    stop.run_until_cancelled(writer.raise_continually()).await;
    writer.raise_after_release().await;
}

struct FloorWriter {
    shard: Arc<ShardContext>,
    last_written_wal_id: watch::Receiver<u64>,
    /// The id in the last floor that this owner has written. `None` before the first one.
    stored_wal_id: Option<u64>,
}

impl FloorWriter {
    /// Writes the floor whenever it is outdated, but at most once per [`FLOOR_INTERVAL`].
    async fn raise_continually(&mut self) {
        // Only the first of several failures in a row is logged.
        let mut has_warned = false;
        while let Some(wal_id) = self.wait_for_new_wal_id().await {
            match self.write(wal_id).await {
                Ok(()) => {
                    self.stored_wal_id = Some(wal_id);
                    has_warned = false;
                }
                Err(_) if has_warned => {}
                Err(error) => {
                    self.warn(&error);
                    has_warned = true;
                }
            }
            tokio::time::sleep(FLOOR_INTERVAL).await;
        }
    }

    /// Waits until the current id differs from the stored one, and returns it. Returns `None` if the sender is gone.
    async fn wait_for_new_wal_id(&mut self) -> Option<u64> {
        let wal_id = self.last_written_wal_id.wait_for(|id| Some(*id) != self.stored_wal_id).await.ok()?;
        Some(*wal_id)
    }

    /// Writes the floor a last time, but only after an orderly release. An owner that was fenced would lower the floor
    /// of its successor.
    async fn raise_after_release(&self) {
        let wal_id = *self.last_written_wal_id.borrow();
        let is_released = self.shard.are_writes_stopped();
        let is_outdated = self.stored_wal_id != Some(wal_id);
        if is_released && is_outdated {
            let Ok(result) = tokio::time::timeout(self.shard.settings.close_timeout, self.write(wal_id)).await else {
                return;
            };
            if let Err(error) = result {
                self.warn(&error);
            }
        }
    }

    async fn write(&self, wal_id: u64) -> Result<(), StoreError> {
        let floor = Floor { epoch: self.shard.epoch as u64, wal_id };
        write_floor(&self.shard.bucket, self.shard.number, floor).await
    }

    fn warn(&self, error: &StoreError) {
        let shard = self.shard.number;
        tracing::warn!(shard, %error, "shard floor not written: missing objects may go unnoticed");
    }
}

#[cfg(test)]
mod tests {
    use lockgate_common::clock::ManualClock;
    use lockgate_common::format::Format;
    use object_store::memory::InMemory;

    use super::*;
    use crate::clock::ClusterClock;
    use crate::{BucketSettings, Shard, ShardEnvironment};

    #[tokio::test]
    async fn stopping_broker_can_wait_for_the_last_floor() {
        let bucket =
            Bucket { store: Arc::new(InMemory::new()), prefix: Path::default(), url: String::new(), local: false };
        let clock = ClusterClock::new(Arc::new(ManualClock::at(1_000)));
        let environment = ShardEnvironment::new(BucketSettings::default(), clock, 1 << 20);
        let shard = Shard::open(&bucket, 1, None, environment.clone()).await.expect("opened");
        shard.enable_format(Format::DataObjects).await.expect("written");
        let first_floor = read_floor(&bucket, 1).await.expect("read").expect("written at the opening");

        shard.enable_format(Format::PartitionMoves).await.expect("written");
        shard.stop_writes().await.expect("released");
        shard.abort();
        environment.wait_for_last_floors().await;

        let last_floor = read_floor(&bucket, 1).await.expect("read").expect("it exists");
        assert!(last_floor.wal_id > first_floor.wal_id, "{last_floor:?}");
    }
}
