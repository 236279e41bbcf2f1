//! Deletes old objects under `logs/`. Each broker deletes those of all brokers, so the logs of brokers that no longer
//! exist expire too.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{StreamExt, TryStreamExt};
use lockgate_bucket::{Bucket, store_error_reason};
use lockgate_common::clock::Clock;
use lockgate_extensions::LogStream;

use crate::logs::object::{HOUR_MS, ObjectName, stream_folder};

const RETENTION_INTERVAL: Duration = Duration::from_secs(3_600);

/// Deletes expired objects at once, and after that every hour. Never returns.
pub fn run_retention(
    bucket: Bucket,
    retention_days: Box<dyn Fn() -> u32 + Send>,
    clock: Arc<dyn Clock>,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        loop {
            let before_ms = clock.expiry_now_ms() - i64::from(retention_days()) * 24 * HOUR_MS;
            for stream in [LogStream::Broker, LogStream::Audit] {
                if let Err(error) = delete_before(&bucket, stream, before_ms).await {
                    let folder = stream_folder(stream);
                    let error = store_error_reason(&error);
                    tracing::warn!(folder, error, "expired logs not deleted: retrying in an hour");
                }
            }
            tokio::time::sleep(RETENTION_INTERVAL).await;
        }
    })
}

/// Deletes the objects whose entries are all older than this time.
pub(crate) async fn delete_before(bucket: &Bucket, stream: LogStream, before_ms: i64) -> object_store::Result<()> {
    let listing = bucket.store.list(Some(&bucket.path(stream_folder(stream))));
    let log_objects = listing.try_filter_map(|object| {
        let name = object.location.filename().and_then(ObjectName::parse);
        ready(Ok(name.map(|name| (name, object.location))))
    });

    // A bucket lists by name, and thus by time, so the listing can stop at the first object that is too new. A local
    // folder lists in any order, and has to be listed completely.
    let must_list_all = bucket.local;
    let expired_paths = log_objects
        .try_take_while(move |(name, _)| ready(Ok(must_list_all || name.first_ms < before_ms)))
        .try_filter(move |(name, _)| ready(name.last_ms < before_ms))
        .map_ok(|(_, path)| path);

    let mut deletions = bucket.store.delete_stream(expired_paths.boxed());
    while let Some(deletion) = deletions.next().await {
        match deletion {
            // Another broker may have been faster.
            Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
