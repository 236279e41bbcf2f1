//! Keeps a broker of a lost cluster from changing the cluster that is restored at its URL.
//!
//! Such a broker may have been suspended, or cut off from the bucket, during the whole restore. So a broker writes and deletes
//! only for [`CONFIRMATION_LIFETIME`] after it has *confirmed* that no restore has begun since its start. A restore to the old URL
//! first marks it, and then waits for longer than that.

use std::fmt;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt};
use lockgate_bucket::Bucket;
use lockgate_common::clock::Clock;
use lockgate_log::store::StoreError;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{last_restore, rejected};

/// It has to be shorter than the 20 s for which a restore waits.
const CONFIRMATION_LIFETIME: Duration = Duration::from_secs(18);
/// At this age, a write renews the confirmation in the background, so that the writes of a busy broker never wait for one.
const RENEWAL_AGE: Duration = Duration::from_secs(15);

/// Returns the bucket with a store that refuses to write and delete once a restore has begun there. Fails while one runs.
pub async fn guard_against_restores(bucket: Bucket, clock: Arc<dyn Clock>) -> Result<Bucket, StoreError> {
    let confirmed_at = Mutex::new(Moment::now(&*clock));
    let restore_at_start = last_restore(&bucket).await?;
    let guard = RestoreGuard {
        unguarded_bucket: bucket.clone(),
        clock,
        restore_at_start,
        confirmed_at,
        is_renewing: AtomicBool::new(false),
        is_reported: AtomicBool::new(false),
    };
    Ok(Bucket { store: Arc::new(GuardedStore(Arc::new(guard))), ..bucket })
}

/// A reading of both clocks, because the monotonic one may stop while the machine is suspended.
#[derive(Clone, Copy)]
struct Moment {
    monotonic: Instant,
    wall_ms: i64,
}

impl Moment {
    fn now(clock: &dyn Clock) -> Self {
        Self { monotonic: Instant::now(), wall_ms: clock.now_ms() }
    }

    fn age(self, clock: &dyn Clock) -> Duration {
        let wall_age = Duration::from_millis(clock.now_ms().abs_diff(self.wall_ms));
        self.monotonic.elapsed().max(wall_age)
    }
}

struct RestoreGuard {
    unguarded_bucket: Bucket,
    clock: Arc<dyn Clock>,
    restore_at_start: Option<Bytes>,
    /// When the reads of the last confirmation began.
    confirmed_at: Mutex<Moment>,
    is_renewing: AtomicBool,
    is_reported: AtomicBool,
}

impl RestoreGuard {
    fn age(&self) -> Duration {
        let confirmed_at = *self.confirmed_at.lock();
        confirmed_at.age(&*self.clock)
    }

    async fn confirm(&self) -> Result<(), StoreError> {
        let began = Moment::now(&*self.clock);
        let restore = last_restore(&self.unguarded_bucket).await?;
        // If the object is only missing, the bucket was emptied, and its objects may be put back.
        if restore.is_some() && restore != self.restore_at_start {
            let reason = "another cluster was restored at this URL, so this broker writes nothing; stop or restart it";
            if !self.is_reported.swap(true, Ordering::Relaxed) {
                tracing::error!(url = self.unguarded_bucket.url, "cluster replaced: {reason}");
            }
            return Err(rejected(reason));
        }

        let mut confirmed_at = self.confirmed_at.lock();
        if began.monotonic >= confirmed_at.monotonic {
            *confirmed_at = began;
        }
        Ok(())
    }

    fn renew_if_due(self: &Arc<Self>) {
        if self.age() < RENEWAL_AGE || self.is_renewing.swap(true, Ordering::Relaxed) {
            return;
        }

        let guard = Arc::clone(self);
        tokio::spawn(async move {
            // After a failure, the first write that finds the confirmation expired gets the error.
            _ = guard.confirm().await;
            guard.is_renewing.store(false, Ordering::Relaxed);
        });
    }

    /// Runs a request that changes the bucket. The confirmation has to hold at each of its steps, because the store repeats
    /// failed requests, and the process can be suspended at any time.
    async fn run<T>(self: &Arc<Self>, request: impl Future<Output = Result<T>>) -> Result<T> {
        let mut request = pin!(request);
        loop {
            if self.age() >= CONFIRMATION_LIFETIME {
                self.confirm().await.map_err(|error| Error::Generic { store: "bucket", source: error.into() })?;
            }
            self.renew_if_due();

            let while_confirmed = poll_fn(|context| {
                if self.age() < CONFIRMATION_LIFETIME {
                    request.as_mut().poll(context).map(Some)
                } else {
                    Poll::Ready(None)
                }
            });
            if let Some(result) = while_confirmed.await {
                return result;
            }
        }
    }
}

struct GuardedStore(Arc<RestoreGuard>);

impl GuardedStore {
    fn store(&self) -> &dyn ObjectStore {
        &*self.0.unguarded_bucket.store
    }
}

/// Prints no details: SlateDB logs stores, and some stores print their credentials.
impl fmt::Debug for GuardedStore {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("ObjectStore")
    }
}

impl fmt::Display for GuardedStore {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self.store(), formatter)
    }
}

#[async_trait]
impl ObjectStore for GuardedStore {
    async fn put_opts(&self, location: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        self.0.run(self.store().put_opts(location, payload, options)).await
    }

    /// An upload that has begun may finish. Its object has a new name, so it takes the place of no other.
    async fn put_multipart_opts(
        &self,
        location: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.0.run(self.store().put_multipart_opts(location, options)).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.0.run(self.store().copy_opts(from, to, options)).await
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let guard = Arc::clone(&self.0);
        let deletions = self.store().delete_stream(locations);
        stream::unfold(Some(deletions), move |deletions| next_deletion(Arc::clone(&guard), deletions)).boxed()
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        self.store().get_opts(location, options).await
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.store().list(prefix)
    }

    fn list_with_offset(&self, prefix: Option<&Path>, offset: &Path) -> BoxStream<'static, Result<ObjectMeta>> {
        self.store().list_with_offset(prefix, offset)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.store().list_with_delimiter(prefix).await
    }
}

/// The deletions that are still to do; `None` after a refusal of the guard.
type Deletions = Option<BoxStream<'static, Result<Path>>>;

/// Returns the result of the next deletion and the remaining ones, or `None` at their end.
async fn next_deletion(guard: Arc<RestoreGuard>, deletions: Deletions) -> Option<(Result<Path>, Deletions)> {
    let mut deletions = deletions?;
    let next = guard.run(deletions.next().map(Ok)).await;
    match next {
        Ok(result) => Some((result?, Some(deletions))),
        Err(refusal) => Some((Err(refusal), None)),
    }
}

#[cfg(test)]
mod tests {
    use lockgate_common::clock::ManualClock;
    use object_store::ObjectStoreExt;
    use object_store::memory::InMemory;

    use super::*;
    use crate::tests::bucket_on;

    const MARKER: &str = "shards/0/restoring";
    const OUTCOME: &str = "private/restored.json";

    async fn put(bucket: &Bucket, name: &str, content: &'static str) -> Result<PutResult> {
        bucket.store.put(&bucket.path(name), content.into()).await
    }

    /// A bucket with a restored cluster, and the same one as a broker of that cluster has it.
    async fn unguarded_and_guarded_bucket(clock: Arc<ManualClock>) -> (Bucket, Bucket) {
        let bucket = bucket_on(Arc::new(InMemory::new()));
        put(&bucket, OUTCOME, "first").await.expect("written");
        put(&bucket, "floors/0", "").await.expect("written");
        let guarded = guard_against_restores(bucket.clone(), clock).await.expect("no restore runs");
        (bucket, guarded)
    }

    #[tokio::test(start_paused = true)]
    async fn suspended_broker_changes_nothing_during_or_after_a_restore() {
        for name in [MARKER, OUTCOME] {
            let clock = Arc::new(ManualClock::at(0));
            let (bucket, guarded) = unguarded_and_guarded_bucket(clock.clone()).await;
            clock.advance(60_000);
            put(&guarded, "floors/1", "").await.expect("its own restore does not count");

            put(&bucket, name, "second").await.expect("written");
            clock.advance(CONFIRMATION_LIFETIME.as_millis() as i64);
            assert!(put(&guarded, "floors/2", "").await.is_err(), "{name}");
            assert!(guarded.store.delete(&bucket.path("floors/0")).await.is_err(), "{name}");
            assert!(bucket.store.head(&bucket.path("floors/2")).await.is_err(), "{name}");
            assert!(guarded.store.head(&bucket.path("floors/0")).await.is_ok(), "{name}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn request_that_began_before_a_restore_is_not_continued_after_it() {
        let (bucket, guarded) = unguarded_and_guarded_bucket(Arc::new(ManualClock::at(0))).await;
        let floor = bucket.path("floors/0");
        let delayed_path = async move {
            tokio::time::sleep(2 * CONFIRMATION_LIFETIME).await;
            Ok(floor)
        };
        let mut deletions = guarded.store.delete_stream(stream::once(delayed_path).boxed());

        let (deletion, restore) = tokio::join!(deletions.next(), put(&bucket, OUTCOME, "second"));
        restore.expect("written");
        assert!(deletion.is_some_and(|result| result.is_err()));
        assert!(bucket.store.head(&bucket.path("floors/0")).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn emptied_bucket_is_no_restore() {
        let (bucket, guarded) = unguarded_and_guarded_bucket(Arc::new(ManualClock::at(0))).await;
        bucket.store.delete(&bucket.path(OUTCOME)).await.expect("deleted");
        tokio::time::sleep(CONFIRMATION_LIFETIME).await;
        guarded.store.delete(&bucket.path("floors/0")).await.expect("deleted");
    }
}
