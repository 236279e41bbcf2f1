//! Reads whole objects and folders of the bucket, with errors that name them.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::TryStreamExt;
use lockgate_bucket::{Bucket, store_error_reason};
use lockgate_log::store::StoreError;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};

use crate::unknown;

/// Parses an object's name, without its extension, for example as a number.
pub(crate) fn stem<T: std::str::FromStr>(path: &Path) -> Option<T> {
    path.filename()?.split('.').next()?.parse().ok()
}

pub(crate) async fn list(store: &dyn ObjectStore, folder: &Path) -> Result<BTreeMap<Path, ObjectMeta>, StoreError> {
    let listed = store.list(Some(folder)).map_ok(|meta| (meta.location.clone(), meta)).try_collect().await;
    listed.map_err(|error| unknown(format_args!("listing {folder} failed: {}", store_error_reason(&error))))
}

/// Reads a whole object. Returns `None` if it does not exist.
pub(crate) async fn get(bucket: &Bucket, path: &Path) -> Result<Option<Bytes>, StoreError> {
    let content = match bucket.store.get(path).await {
        Ok(response) => response.bytes().await,
        Err(error) => Err(error),
    };
    match content {
        Err(object_store::Error::NotFound { .. }) => Ok(None),
        Err(error) => Err(unknown(format_args!("reading {path} failed: {}", store_error_reason(&error)))),
        Ok(bytes) => Ok(Some(bytes)),
    }
}
