//! Reads and writes the two objects with which a broker asks through the bucket whether the controller is alive.
//!
//! Failures cause no event, because the state machine repeats its reads and writes anyway.

use lockgate_bucket::Bucket;
use lockgate_cluster_state::{Event, Incarnation, LivenessNote, LivenessObject};
use object_store::path::Path;
use object_store::{ObjectStoreExt, PutPayload};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use uuid::Uuid;

use super::handle::DriverHandle;

/// Larger objects are ignored (bytes).
const MAX_OBJECT_BYTES: u64 = 4 << 10;

/// The JSON form of a [`LivenessNote`].
#[derive(Serialize, Deserialize)]
struct StoredNote {
    incarnation: Uuid,
    number: u64,
    address: String,
    isolated: bool,
    brokers: usize,
}

fn path_of(bucket: &Bucket, object: LivenessObject) -> Path {
    bucket.path(match object {
        LivenessObject::Request => "probe/liveness-request",
        LivenessObject::Response => "probe/liveness-response",
    })
}

/// Reads an object in a task, and reports its note to the state machine.
pub(super) fn read(bucket: &Bucket, handle: &DriverHandle, object: LivenessObject) {
    let path = path_of(bucket, object);
    let bucket = bucket.clone();
    spawn(handle, async move {
        // A damaged object counts as missing: an error would prevent elections for good.
        let stored_note = match bucket.store.get(&path).await {
            Ok(response) if response.meta.size <= MAX_OBJECT_BYTES => {
                serde_json::from_slice(&response.bytes().await?).ok()
            }
            Ok(_) | Err(object_store::Error::NotFound { .. }) => None,
            Err(error) => return Err(error.into()),
        };

        let note = stored_note.map(|StoredNote { incarnation, number, address, isolated, brokers }| LivenessNote {
            incarnation: Incarnation(incarnation),
            number,
            address: address.into(),
            isolated,
            brokers,
        });
        Ok(Event::LivenessRead(object, note))
    });
}

/// Writes a note in a task, and reports the success to the state machine.
pub(super) fn write(bucket: &Bucket, handle: &DriverHandle, object: LivenessObject, note: LivenessNote) {
    let path = path_of(bucket, object);
    let bucket = bucket.clone();
    let LivenessNote { incarnation, number, address, isolated, brokers } = note;
    let stored_note =
        StoredNote { incarnation: incarnation.0, number, address: address.to_string(), isolated, brokers };
    spawn(handle, async move {
        let json = serde_json::to_vec(&stored_note)?;
        bucket.store.put(&path, PutPayload::from(json)).await?;
        Ok(Event::LivenessWritten(object))
    });
}

/// Runs an operation in a task with a time limit, and sends its event to the state machine if it succeeds.
fn spawn(handle: &DriverHandle, operation: impl Future<Output = anyhow::Result<Event>> + Send + 'static) {
    let handle = handle.clone();
    tokio::spawn(async move {
        match timeout(handle.bucket_timeout(), operation).await {
            Ok(Ok(event)) => handle.send_event(event),
            Ok(Err(error)) => tracing::debug!(%error, "liveness object not read or written"),
            Err(_) => {}
        }
    });
}
