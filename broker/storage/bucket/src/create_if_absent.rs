//! Creates an object only if it is absent, on stores that may refuse this although there is no such object.
//!
//! S3 answers `409 ConditionalRequestConflict` while another request for the same object is running, and object_store reports
//! every 409 as [`Error::AlreadyExists`]. Without this module, an owner would wrongly conclude that it is fenced, and a new
//! owner would skip a number of the write-ahead log.

use std::time::Duration;

use object_store::path::Path;
use object_store::{Error, ObjectStore, ObjectStoreExt, Result};

/// Pause after the first attempt. Each further one is twice as long.
const FIRST_RETRY_PAUSE: Duration = Duration::from_millis(25);
/// After this pause the error is returned, and the layers above retry.
const LAST_RETRY_PAUSE: Duration = Duration::from_millis(400);

/// Repeats `put`, which creates an object only if it is absent, while the store refuses it without having the object.
///
/// `AlreadyExists` then means that the object exists. An earlier attempt whose response was lost may have created it, so callers
/// compare the content with their own; SlateDB does so by an id in the object's metadata.
pub(super) async fn create_if_absent<T, F>(store: &dyn ObjectStore, location: &Path, put: impl Fn() -> F) -> Result<T>
where
    F: Future<Output = Result<T>>,
{
    let mut pause = FIRST_RETRY_PAUSE;
    loop {
        let refusal = match put().await {
            Err(error @ Error::AlreadyExists { .. }) => error,
            response => return response,
        };
        match store.head(location).await {
            Ok(_) => return Err(refusal),
            Err(Error::NotFound { .. }) if pause <= LAST_RETRY_PAUSE => {}
            Err(Error::NotFound { .. }) => return Err(Error::Generic { store: "bucket", source: refusal.into() }),
            // Without a response it is not known whether the object exists.
            Err(error) => return Err(error),
        }
        tracing::debug!(%location, ?pause, "creation of absent object refused, retrying");
        tokio::time::sleep(pause).await;
        pause *= 2;
    }
}
