//! Reads the bucket's clock, with which the state machine checks this machine's wall clock.

use lockgate_bucket::Bucket;
use lockgate_cluster_state::{Event, Incarnation};
use object_store::{Error, ObjectStoreExt, PutPayload};
use tokio::time::timeout;

use super::handle::DriverHandle;

/// Writes a small object and reads its modification time: the bucket's clock.
pub(super) fn read_clock(bucket: &Bucket, handle: &DriverHandle, incarnation: Incarnation) {
    let bucket = bucket.clone();
    let handle = handle.clone();
    tokio::spawn(async move {
        let path = bucket.path(&format!("probe/clock-{}", incarnation.0));
        let wall_ms = match timeout(handle.bucket_timeout(), write_clock_probe(&bucket, &path)).await {
            Ok(Ok(modified_ms)) => Some(modified_ms),
            Ok(Err(error)) => {
                tracing::warn!(%error, "bucket clock not read");
                None
            }
            Err(_elapsed) => None,
        };
        handle.send_event(Event::StoreClockRead { wall_ms });

        // A failed deletion is expected, because some stores allow only one change of an object per second. The object
        // is then overwritten later, or deleted as an old probe.
        if wall_ms.is_some()
            && let Err(error) = bucket.store.delete(&path).await
        {
            tracing::debug!(%error, "clock object not deleted");
        }
    });
}

/// Writes a probe, and returns the modification time that the bucket has given it (ms since 1970).
async fn write_clock_probe(bucket: &Bucket, path: &object_store::path::Path) -> Result<i64, Error> {
    bucket.store.put(path, PutPayload::from_static(b"clock")).await?;
    Ok(bucket.store.head(path).await?.last_modified.timestamp_millis())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use lockgate_common::clock::SystemClock;
    use lockgate_store_bucket::testing::{ConditionalWrites, TestStore};
    use object_store::path::Path;
    use uuid::Uuid;

    use super::super::DriverInput;
    use super::super::clocks::MachineClocks;
    use super::*;

    #[tokio::test]
    async fn read_clock_succeeds_when_deletion_fails() {
        let store = TestStore::new(ConditionalWrites::Honored);
        store.refuse_deletes(true);
        let bucket = Bucket { store, prefix: Path::default(), url: "s3://memory".to_owned(), local: false };
        let (handle, mut inboxes) = DriverHandle::new(MachineClocks::new(Arc::new(SystemClock)));
        read_clock(&bucket, &handle, Incarnation(Uuid::new_v4()));
        let input = inboxes.inputs.recv().await;
        assert!(matches!(input, Some(DriverInput::Event(Event::StoreClockRead { wall_ms: Some(_) }))));
    }
}
