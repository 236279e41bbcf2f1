//! Lists SlateDB's folders of numbered objects, skipping the low numbers that are already deleted.
//!
//! A bucket with versions or soft deletion keeps an entry for each deleted object, and has to skip all those in front of the first
//! object to answer a listing. SlateDB always lists whole folders.
//!
//! A *fence* is the empty object that a new owner writes first to the write-ahead log. The *boundary* is the number up
//! to which SlateDB has deleted a folder's objects.
//!
//! | folder | listed for | first listing starts |
//! | --- | --- | --- |
//! | `wal/` | garbage collection; fencing and replay read objects by their numbers | before this owner's fence |
//! | `manifest/`, `compactions/` | garbage collection, and to find the newest object | before SlateDB's boundary of deleted ones |
//!
//! Each later listing starts at the oldest object that the previous listing found, not counting fences. An occasional listing of
//! the whole folder in the background finds older garbage.
//!
//! Invariant: a listing contains the newest object of its folder. New objects have higher numbers than the boundary and than all
//! existing ones, and an empty result is checked with a whole listing. So a late start can only delay a deletion.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::TryStreamExt;
use object_store::path::Path;
use object_store::{Error, ObjectMeta, ObjectStore, ObjectStoreExt, Result};

/// The first listing of the write-ahead log starts this many numbers before the fence, to find the previous owner's garbage.
/// With the default settings, that garbage is up to 9,000 objects.
const WAL_NUMBERS_BEFORE_FENCE: u64 = 50_000;
/// The first listing of another folder starts this many numbers before the boundary. Its garbage is up to 1,000 objects.
const NUMBERS_BEFORE_BOUNDARY: u64 = 5_000;
/// With the garbage collector's default interval, these listings take an hour.
const LISTINGS_BEFORE_FIRST_WHOLE_ONE: u64 = 12;
/// With the default interval, these listings take a day.
const LISTINGS_PER_WHOLE_ONE: u64 = 288;
const UNKNOWN_START: u64 = u64::MAX;

pub(super) struct NumberedFolder {
    store: Arc<dyn ObjectStore>,
    pub(super) path: Path,
    /// The object with SlateDB's boundary. The write-ahead log has none.
    boundary: Option<Path>,
    /// The lowest number that is listed.
    start: AtomicU64,
    listing_count: AtomicU64,
}

impl NumberedFolder {
    pub(super) fn wal(store: Arc<dyn ObjectStore>, shard: &Path) -> Arc<Self> {
        Self::new(store, shard.clone().join("wal"), None)
    }

    pub(super) fn with_boundary(store: Arc<dyn ObjectStore>, shard: &Path, name: &str) -> Arc<Self> {
        let boundary = shard.clone().join("gc").join(format!("{name}.boundary"));
        Self::new(store, shard.clone().join(name), Some(boundary))
    }

    fn new(store: Arc<dyn ObjectStore>, path: Path, boundary: Option<Path>) -> Arc<Self> {
        Arc::new(Self { store, path, boundary, start: AtomicU64::new(UNKNOWN_START), listing_count: AtomicU64::new(0) })
    }

    /// Notes that this owner has written an object of the write-ahead log. Only the first call has an effect: that object is the
    /// fence, which decides where the first listing starts.
    pub(super) fn wal_written(&self, location: &Path) {
        if let Some(number) = number(location) {
            self.init_start(number.saturating_sub(WAL_NUMBERS_BEFORE_FENCE));
        }
    }

    /// Lists the folder from the current start, and moves the start to the oldest deletable object that was found.
    pub(super) async fn list(self: Arc<Self>) -> Result<Vec<ObjectMeta>> {
        self.init_start_from_boundary().await?;
        let start = self.start();
        let objects = self.list_from(start).await?;
        if let Some(oldest) = objects.iter().filter_map(deletable_number).min() {
            self.move_start(start, oldest);
        }

        let earlier_listings = self.listing_count.fetch_add(1, Ordering::Relaxed);
        let is_whole_listing_due = earlier_listings % LISTINGS_PER_WHOLE_ONE == LISTINGS_BEFORE_FIRST_WHOLE_ONE;
        if is_whole_listing_due {
            tokio::spawn(self.find_older_garbage());
        }
        Ok(objects)
    }

    /// Lists the objects from the number `start` on. If there are none, or the start is unknown, it lists the whole folder.
    async fn list_from(&self, start: u64) -> Result<Vec<ObjectMeta>> {
        let can_skip_objects = start != 0 && start != UNKNOWN_START;
        if can_skip_objects {
            // Without its extension, this name sorts just before the object with that number.
            let offset = self.path.clone().join(format!("{start:020}"));
            let objects: Vec<_> = self.store.list_with_offset(Some(&self.path), &offset).try_collect().await?;
            if !objects.is_empty() {
                return Ok(objects);
            }
        }
        self.store.list(Some(&self.path)).try_collect().await
    }

    /// Moves the start of listings, unless another listing has moved it meanwhile, possibly back to older garbage.
    fn move_start(&self, from: u64, to: u64) {
        let _ = self.start.compare_exchange(from, to, Ordering::AcqRel, Ordering::Acquire);
    }

    fn start(&self) -> u64 {
        self.start.load(Ordering::Acquire)
    }

    fn init_start(&self, start: u64) {
        self.move_start(UNKNOWN_START, start);
    }

    /// Derives the start from the folder's boundary, if it has one and the start is still unknown.
    async fn init_start_from_boundary(&self) -> Result<()> {
        if let Some(boundary) = &self.boundary
            && self.start() == UNKNOWN_START
        {
            let deleted_up_to = self.read_boundary(boundary).await?;
            self.init_start(deleted_up_to.saturating_sub(NUMBERS_BEFORE_BOUNDARY));
        }
        Ok(())
    }

    /// Reads a boundary, which is stored as decimal text. A missing or invalid one counts as 0, so that nothing is skipped.
    async fn read_boundary(&self, boundary: &Path) -> Result<u64> {
        let text = match self.store.get(boundary).await {
            Ok(object) => object.bytes().await?,
            Err(Error::NotFound { .. }) => return Ok(0),
            Err(error) => return Err(error),
        };
        Ok(String::from_utf8_lossy(&text).trim().parse().unwrap_or(0))
    }

    /// Lists the whole folder to find garbage before the start. Nothing waits for this listing, so it may be slow or fail.
    async fn find_older_garbage(self: Arc<Self>) {
        let search = self.store.list(Some(&self.path)).try_for_each(|object| {
            if let Some(number) = deletable_number(&object) {
                self.start.fetch_min(number, Ordering::AcqRel);
            }
            std::future::ready(Ok(()))
        });
        if let Err(error) = search.await {
            tracing::info!(folder = %self.path, %error, "search for old garbage failed");
        }
    }
}

/// The number in an object's name, which has the form `<number>.<extension>`.
pub(super) fn number(location: &Path) -> Option<u64> {
    let (stem, _extension) = location.filename()?.split_once('.')?;
    stem.parse().ok()
}

/// The number of an object. Returns `None` for fences, which are empty and never deleted.
fn deletable_number(object: &ObjectMeta) -> Option<u64> {
    if object.size == 0 { None } else { number(&object.location) }
}

#[cfg(test)]
mod tests {
    use object_store::memory::InMemory;

    use super::*;

    fn object(folder: &NumberedFolder, number: u64) -> Path {
        folder.path.clone().join(format!("{number:020}.sst"))
    }

    async fn put(folder: &NumberedFolder, numbers: &[u64], content: &'static str) {
        for number in numbers {
            folder.store.put(&object(folder, *number), content.into()).await.expect("written");
        }
    }

    async fn listed(folder: &Arc<NumberedFolder>) -> Vec<u64> {
        let found = folder.clone().list().await.expect("listed");
        found.iter().filter_map(|object| number(&object.location)).collect()
    }

    #[tokio::test]
    async fn listing_follows_the_oldest_object_that_is_not_a_fence() {
        let wal = NumberedFolder::wal(Arc::new(InMemory::new()), &Path::from("shards/1"));
        put(&wal, &[1, 60_000, 100_000], "").await;
        put(&wal, &[70_000, 70_001, 100_001], "rows").await;
        for number in &[100_000, 100_001] {
            wal.wal_written(&object(&wal, *number));
        }
        assert_eq!(listed(&wal).await, [60_000, 70_000, 70_001, 100_000, 100_001]);
        // The deletion of the oldest one has failed.
        wal.store.delete(&object(&wal, 70_001)).await.expect("deleted");
        assert_eq!(listed(&wal).await, [70_000, 100_000, 100_001]);
        wal.store.delete(&object(&wal, 70_000)).await.expect("deleted");
        assert_eq!((listed(&wal).await, listed(&wal).await), (vec![100_000, 100_001], vec![100_001]));
    }

    #[tokio::test]
    async fn garbage_before_the_start_is_found_later() {
        let wal = NumberedFolder::wal(Arc::new(InMemory::new()), &Path::from("shards/1"));
        put(&wal, &[7, 100_000], "rows").await;
        wal.wal_written(&object(&wal, 100_000));
        for _ in 0..=LISTINGS_BEFORE_FIRST_WHOLE_ONE {
            assert_eq!(listed(&wal).await, [100_000]);
        }
        tokio::task::yield_now().await;
        assert_eq!(listed(&wal).await, [7, 100_000]);
    }

    #[tokio::test]
    async fn newest_object_is_listed_with_any_boundary() {
        for (boundary, expected) in
            [("9000", &[8_000, 9_001][..]), ("damaged", &[3, 8_000, 9_001]), ("99000", &[3, 8_000, 9_001])]
        {
            let store = Arc::new(InMemory::new());
            store.put(&Path::from("shards/1/gc/manifest.boundary"), boundary.into()).await.expect("written");
            let manifests = NumberedFolder::with_boundary(store, &Path::from("shards/1"), "manifest");
            put(&manifests, &[3, 8_000, 9_001], "files").await;
            assert_eq!(listed(&manifests).await, expected, "{boundary}");
        }
    }
}
