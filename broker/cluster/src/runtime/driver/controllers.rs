//! The objects `controller/<epoch>` in the bucket, which name the current and earlier controllers.
//!
//! A broker that wins an election creates the object of its epoch, and the others find the controller by listing them.
//! [`list`] and [`create`] each spawn a task, which sends its result to the state machine as an event.
//!
//! A new controller also deletes the old objects below `probe/`.

use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt};
use lockgate_bucket::Bucket;
use lockgate_bucket::answers::timeout_since_answer;
use lockgate_cluster_state::{Address, BrokerId, ControllerRef, Epoch, Event, Incarnation};
use object_store::{Error, ObjectStore, ObjectStoreExt, PutMode, PutPayload};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use uuid::Uuid;

use super::handle::DriverHandle;

/// Number of objects that are read, newest first.
const MAX_READ_OBJECTS: usize = 10;
/// More than are read, so that no object is deleted while another broker reads it.
const MAX_STORED_OBJECTS: usize = 3 * MAX_READ_OBJECTS;
/// Larger objects are refused (bytes).
const MAX_OBJECT_BYTES: u64 = 4 << 10;
/// Names are padded, so that they sort by epoch.
const EPOCH_DIGITS: usize = 20;

/// Why a controller object cannot be read or written.
#[derive(Debug, thiserror::Error)]
enum ObjectError {
    #[error(transparent)]
    Request(#[from] Error),
    /// The content is too large, or cannot be converted from or to JSON.
    #[error("Generic controller error: {0}")]
    Content(String),
}

/// Age at which a probe counts as left over, and is deleted. Probes that are still in use are much younger.
const PROBE_RETENTION: Duration = Duration::from_secs(3600);

/// Content of an object; its name has the epoch.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ControllerObject {
    broker: Option<BrokerId>,
    incarnation: Uuid,
    address: String,
}

/// Reads the newest objects in a task, and reports them to the state machine.
pub(super) fn list(bucket: &Bucket, handle: &DriverHandle) {
    let bucket = bucket.clone();
    let handle = handle.clone();
    tokio::spawn(async move {
        let event = match timeout_since_answer(handle.bucket_timeout(), read_newest(&bucket, MAX_READ_OBJECTS)).await {
            Ok(Ok(controllers)) => Event::ControllersListed(controllers),
            Ok(Err(error @ ObjectError::Content(_))) => {
                tracing::warn!(%error, "controller objects not listed");
                Event::ControllerListFailed
            }
            // Failed requests are not logged here: they are retried several times a second, and the log has the summary
            // "bucket requests failed".
            Ok(Err(ObjectError::Request(_))) => Event::ControllerListFailed,
            Err(_elapsed) => Event::ControllerListFailed,
        };
        handle.send_event(event);
    });
}

/// The address of the newest controller, which may be dead.
pub(crate) async fn last_controller(bucket: &Bucket) -> Option<Address> {
    let newest_objects = read_newest(bucket, 1).await.ok()?;
    let controller = newest_objects.into_iter().next()?;
    Some(controller.address)
}

/// The epochs in the names of all controller objects, highest first. No object is read.
async fn epochs(bucket: &Bucket) -> Result<Vec<Epoch>, Error> {
    let objects: Vec<_> = bucket.store.list(Some(&bucket.path("controller"))).try_collect().await?;
    let mut epochs: Vec<Epoch> = objects.iter().filter_map(|object| object.location.filename()?.parse().ok()).collect();
    epochs.sort_unstable_by(|one, other| other.cmp(one));
    Ok(epochs)
}

/// Reads up to `count` controller objects concurrently, and returns them with the highest epoch first.
async fn read_newest(bucket: &Bucket, count: usize) -> Result<Vec<ControllerRef>, ObjectError> {
    let mut newest_epochs = epochs(bucket).await?;
    newest_epochs.truncate(count);
    futures_util::stream::iter(newest_epochs).map(|epoch| read(bucket, epoch)).buffered(count).try_collect().await
}

/// Reads the controller object of one epoch.
async fn read(bucket: &Bucket, epoch: Epoch) -> Result<ControllerRef, ObjectError> {
    let path = path_of(bucket, epoch);
    let response = bucket.store.get(&path).await?;
    let damaged = |reason: String| ObjectError::Content(format!("{path}: {reason}"));
    if response.meta.size > MAX_OBJECT_BYTES {
        return Err(damaged("the object is too large".into()));
    }

    let bytes = response.bytes().await?;
    let ControllerObject { broker, incarnation, address } =
        serde_json::from_slice(&bytes).map_err(|error| damaged(error.to_string()))?;
    Ok(ControllerRef { epoch, id: broker, incarnation: Incarnation(incarnation), address: address.into() })
}

fn path_of(bucket: &Bucket, epoch: Epoch) -> object_store::path::Path {
    bucket.path(&format!("controller/{epoch:0EPOCH_DIGITS$}"))
}

/// Creates an object unless it exists, and reports the one that exists afterwards.
pub(super) fn create(bucket: &Bucket, handle: &DriverHandle, object: ControllerRef) {
    let bucket = bucket.clone();
    let handle = handle.clone();
    tokio::spawn(async move {
        let epoch = object.epoch;
        let write_or_read_existing = async {
            let is_written = write_if_absent(&bucket, &object).await?;
            // An existing object may be this broker's own, if the response to an earlier attempt was lost.
            if is_written { Ok(object) } else { read(&bucket, epoch).await }
        };

        match timeout(handle.bucket_timeout(), write_or_read_existing).await {
            Ok(Ok(object)) => {
                handle.send_event(Event::ControllerCreated { object });
                clean_up(&bucket).await;
            }
            Ok(Err(error)) => {
                tracing::warn!(%error, "controller object not created");
                handle.send_event(Event::ControllerCreateFailed { epoch });
            }
            Err(_elapsed) => handle.send_event(Event::ControllerCreateFailed { epoch }),
        }
    });
}

/// Writes a controller object. Returns `false` if its epoch has one already.
async fn write_if_absent(bucket: &Bucket, object: &ControllerRef) -> Result<bool, ObjectError> {
    let content =
        ControllerObject { broker: object.id, incarnation: object.incarnation.0, address: object.address.to_string() };
    let bytes = serde_json::to_vec(&content).map_err(|error| ObjectError::Content(error.to_string()))?;

    let path = path_of(bucket, object.epoch);
    match bucket.store.put_opts(&path, PutPayload::from(bytes), PutMode::Create.into()).await {
        Ok(_) => Ok(true),
        Err(Error::AlreadyExists { .. } | Error::Precondition { .. }) => Ok(false),
        Err(error) => Err(ObjectError::Request(error)),
    }
}

/// Deletes old controller objects and old probes. After a failure, the next controller deletes the remaining ones.
async fn clean_up(bucket: &Bucket) {
    let controllers_result = delete_old(bucket).await;
    let probes_result = delete_old_probes(bucket, PROBE_RETENTION).await;
    for result in [controllers_result, probes_result] {
        if let Err(error) = result {
            tracing::debug!(%error, "old controller and probe objects not deleted");
        }
    }
}

async fn delete_old(bucket: &Bucket) -> Result<(), Error> {
    for epoch in epochs(bucket).await?.into_iter().skip(MAX_STORED_OBJECTS) {
        bucket.store.delete(&path_of(bucket, epoch)).await?;
    }
    Ok(())
}

/// Deletes the probes that are older than `max_age`. The newest controller object, which was just written, supplies the
/// current time, so that only the bucket's own clock is used.
async fn delete_old_probes(bucket: &Bucket, max_age: Duration) -> Result<(), Error> {
    let Some(newest_epoch) = epochs(bucket).await?.into_iter().next() else { return Ok(()) };
    let now = bucket.store.head(&path_of(bucket, newest_epoch)).await?.last_modified;
    let probes: Vec<_> = bucket.store.list(Some(&bucket.path("probe"))).try_collect().await?;
    for probe in probes {
        // The conversion fails for a probe that was written after `now`.
        let Ok(age) = (now - probe.last_modified).to_std() else { continue };
        if age > max_age {
            bucket.store.delete(&probe.location).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use object_store::memory::InMemory;
    use object_store::path::Path;

    use super::*;

    #[tokio::test]
    async fn delete_old_probes_removes_only_old_objects() {
        let store = Arc::new(InMemory::new());
        let bucket = Bucket { store, prefix: Path::default(), url: "s3://memory".to_owned(), local: false };
        let left = bucket.path("probe/left");
        bucket.store.put(&left, PutPayload::from_static(b"1")).await.expect("written");
        tokio::time::sleep(Duration::from_millis(20)).await;
        bucket.store.put(&path_of(&bucket, 1), PutPayload::from_static(b"{}")).await.expect("written");
        delete_old_probes(&bucket, PROBE_RETENTION).await.expect("nothing to do");
        assert!(bucket.store.head(&left).await.is_ok(), "its broker may still be probing");
        delete_old_probes(&bucket, Duration::from_millis(1)).await.expect("deleted");
        assert!(matches!(bucket.store.head(&left).await, Err(Error::NotFound { .. })));
    }
}
