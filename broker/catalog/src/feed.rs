//! The *feed* streams changes of the catalog from the leader to the other brokers.
//!
//! A follower subscribes with the version that it has ([`Catalog::feed`]), and applies each update that it receives
//! ([`Catalog::apply`]). An update leads from one version, its *base*, to a later one.
//!
//! The leader has no queue per follower, only one history of the newest changes. A follower that is further behind than the
//! history gets a [snapshot](CatalogImage::snapshot), in an update without a base.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use tokio::sync::watch;

use super::batch::CatalogBatch;
use super::leader::CatalogLeader;
use super::replication::CatalogUpdate;
use super::{Catalog, CatalogError, CatalogImage};

const MAX_HISTORY_UPDATES: usize = 1_000;
const MAX_HISTORY_BYTES: usize = 4 << 20;

/// The newest changes, oldest first and without gaps.
#[derive(Default)]
pub(super) struct UpdateHistory {
    updates: VecDeque<HistoryEntry>,
    record_bytes: usize,
}

struct HistoryEntry {
    base_version: u64,
    update: CatalogUpdate,
}

impl UpdateHistory {
    /// Adds the change from `base` to `version`, and drops the oldest changes if the history gets too large.
    pub(super) fn push(&mut self, base: u64, version: u64, records: Vec<Bytes>) {
        self.record_bytes += total_bytes(&records);
        let update = CatalogUpdate { base: Some(base), version, records };
        self.updates.push_back(HistoryEntry { base_version: base, update });

        // The newest change is always kept, even if it is larger than the limit.
        while self.updates.len() > 1 && self.exceeds_limits() {
            if let Some(oldest) = self.updates.pop_front() {
                self.record_bytes -= total_bytes(&oldest.update.records);
            }
        }
    }

    fn exceeds_limits(&self) -> bool {
        self.updates.len() > MAX_HISTORY_UPDATES || self.record_bytes > MAX_HISTORY_BYTES
    }

    /// Removes all changes. The leader does so after it has reread its log, because the history may then have a gap.
    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    /// The change that begins at this version.
    fn update_after(&self, version: u64) -> Option<&CatalogUpdate> {
        let index = self.updates.binary_search_by_key(&version, |entry| entry.base_version).ok()?;
        self.updates.get(index).map(|entry| &entry.update)
    }
}

fn total_bytes(records: &[Bytes]) -> usize {
    records.iter().map(Bytes::len).sum()
}

enum NextUpdate {
    Change(CatalogUpdate),
    Snapshot(Arc<CatalogImage>),
    UpToDate,
}

enum Wakeup {
    NewVersion,
    FeedEnded,
}

/// A follower's position in the feed.
struct FeedFollower {
    catalog: Arc<Catalog>,
    leader: Arc<CatalogLeader>,
    /// Signals each version that the leader publishes.
    versions: watch::Receiver<u64>,
    /// The follower's version; `None` if it has no catalog.
    version: Option<u64>,
}

impl FeedFollower {
    /// Waits for the follower's next update. `None` ends the feed: this broker has stopped leading, or cannot encode a snapshot.
    async fn next(&mut self) -> Option<CatalogUpdate> {
        loop {
            if self.leader.stop.is_cancelled() {
                return None;
            }

            // Mark the current version as seen before reading the image, so that the wait below misses no later version.
            self.versions.mark_unchanged();
            let update = match self.next_update() {
                NextUpdate::Change(update) => update,
                NextUpdate::Snapshot(image) => snapshot_update(&image)?,
                NextUpdate::UpToDate => match self.wait_for_version().await {
                    Wakeup::NewVersion => continue,
                    Wakeup::FeedEnded => return None,
                },
            };

            self.version = Some(update.version);
            return Some(update);
        }
    }

    async fn wait_for_version(&mut self) -> Wakeup {
        tokio::select! {
            biased;
            () = self.leader.stop.cancelled() => Wakeup::FeedEnded,
            changed = self.versions.changed() => match changed {
                Ok(()) => Wakeup::NewVersion,
                Err(_closed) => Wakeup::FeedEnded,
            },
        }
    }

    /// What the follower needs now. It does not wait.
    fn next_update(&self) -> NextUpdate {
        // The leader holds this lock while it publishes an image. So the image that is read here matches the history.
        let history = self.leader.history.lock();
        let image = self.catalog.image();
        let Some(version) = self.version else { return NextUpdate::Snapshot(image) };
        if version == image.version {
            return NextUpdate::UpToDate;
        }

        match history.update_after(version) {
            Some(update) => NextUpdate::Change(update.clone()),
            None => NextUpdate::Snapshot(image),
        }
    }
}

/// Encodes the whole image as an update. If that fails, it logs the error and returns `None`.
fn snapshot_update(image: &CatalogImage) -> Option<CatalogUpdate> {
    match CatalogBatch::encode(image.snapshot()) {
        Ok(batch) => Some(CatalogUpdate { base: None, version: image.version, records: batch.into_encoded() }),
        Err(error) => {
            tracing::error!(%error, "catalog snapshot not sent to another broker");
            None
        }
    }
}

/// The image to which the records of an update from `base` to `version` are applied.
fn starting_image(current: &CatalogImage, base: Option<u64>, version: u64) -> Result<CatalogImage, CatalogError> {
    let is_snapshot = base.is_none();
    if is_snapshot && version >= current.version {
        Ok(CatalogImage::default())
    } else if base == Some(current.version) {
        Ok(CatalogImage::clone(current))
    } else {
        Err(out_of_order_error(base, version, current.version))
    }
}

fn out_of_order_error(base: Option<u64>, version: u64, local_version: u64) -> CatalogError {
    let start = match base {
        Some(base) => format!("version {base}"),
        None => "nothing".to_owned(),
    };
    CatalogError::Feed(format!("it leads from {start} to {version}, but the local version is {local_version}"))
}

impl Catalog {
    /// Streams the changes after `follower_version`. If that version is 0 or older than the history, the stream begins with a
    /// snapshot. It ends when this broker stops leading.
    pub fn feed(self: &Arc<Self>, follower_version: u64) -> BoxStream<'static, CatalogUpdate> {
        let Some(leader) = self.leader() else { return stream::empty().boxed() };
        let follower_has_catalog = follower_version > 0;
        let version = follower_has_catalog.then_some(follower_version);
        let follower = FeedFollower { catalog: Arc::clone(self), leader, versions: self.watch(), version };
        stream::unfold(follower, |mut follower| async move {
            let update = follower.next().await?;
            Some((update, follower))
        })
        .boxed()
    }

    /// Applies an update of the leader's feed, and returns this broker's version. The first update makes the catalog *usable*.
    /// From then on, updates that bring no newer version are ignored.
    ///
    /// # Errors
    ///
    /// Returns `Feed` if the update does not follow this broker's version: subscribe again from that version. Returns
    /// `Unreadable` if this release does not know a record.
    pub fn apply(&self, update: CatalogUpdate) -> Result<u64, CatalogError> {
        let CatalogUpdate { base, version, records } = update;
        // Skip the decoding of an old update. The check is repeated under the lock.
        if self.is_usable() && version <= self.image().version {
            return Ok(self.image().version);
        }
        let batch = CatalogBatch::decode(records)?;

        // While this lock is held, the broker cannot become the leader, and no other task can replace the image.
        let mut role = self.role.lock();
        if role.leader.is_some() {
            return Err(CatalogError::Feed("this broker leads the catalog itself".to_owned()));
        }
        let current = self.image();
        if role.has_read_catalog && version <= current.version {
            return Ok(current.version);
        }

        let mut image = starting_image(&current, base, version)?;
        batch.apply(&mut image);
        image.version = version;
        role.has_read_catalog = true;
        self.publish(image);
        Ok(version)
    }
}
