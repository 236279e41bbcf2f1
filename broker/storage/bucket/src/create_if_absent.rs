//! Creates an object only if it is absent, on stores that may refuse this although there is no such object.
//!
//! S3 answers `409 ConditionalRequestConflict` while another request for the same object is running, and object_store
//! reports every 409 as [`Error::AlreadyExists`]. Without this module, an owner would wrongly conclude that it is
//! fenced, and a new owner would skip a number of the write-ahead log.

use backon::Retryable;
use object_store::path::Path;
use object_store::{Error, ObjectStore, ObjectStoreExt, Result};

/// Pauses that grow from 25 ms to 400 ms.
type Backoff = lockgate_common::Backoff<25, 400>;
/// After this many retries the error is returned, and the layers above retry.
const MAX_RETRIES: usize = 5;

enum Failure {
    /// The store has refused the object as existing, but does not have it.
    Conflict(Error),
    Other(Error),
}

/// Repeats `put`, which creates an object only if it is absent, while the store refuses it without having the object.
///
/// `AlreadyExists` then means that the object exists. An earlier attempt whose response was lost may have created it,
/// so callers compare the content with their own; SlateDB does so by an id in the object's metadata.
pub(super) async fn create_if_absent<T, F>(store: &dyn ObjectStore, location: &Path, put: impl Fn() -> F) -> Result<T>
where
    F: Future<Output = Result<T>>,
{
    let result = (move || attempt(store, location, put()))
        .retry(Backoff::default().take(MAX_RETRIES))
        .when(|failure| matches!(failure, Failure::Conflict(_)))
        .notify(|_, pause| tracing::debug!(%location, ?pause, "creation of absent object refused, retrying"))
        .await;
    result.map_err(|failure| match failure {
        Failure::Conflict(refusal) => Error::Generic { store: "bucket", source: refusal.into() },
        Failure::Other(error) => error,
    })
}

async fn attempt<T, F>(store: &dyn ObjectStore, location: &Path, put: F) -> Result<T, Failure>
where
    F: Future<Output = Result<T>>,
{
    let refusal = match put.await {
        Err(error @ Error::AlreadyExists { .. }) => error,
        response => return response.map_err(Failure::Other),
    };

    match store.head(location).await {
        Ok(_) => Err(Failure::Other(refusal)),
        Err(Error::NotFound { .. }) => Err(Failure::Conflict(refusal)),
        // Without a response it is not known whether the object exists.
        Err(error) => Err(Failure::Other(error)),
    }
}
