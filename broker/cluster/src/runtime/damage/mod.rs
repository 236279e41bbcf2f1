//! Reports the damage in the bucket that this broker has noticed.
//!
//! A broker notices damage in its normal work: a shard that cannot be opened, missing or unreadable objects, or a bucket
//! from which the cluster's objects were deleted. Such an emptied bucket stops this broker's shards.

mod jobs;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use lockgate_bucket::Bucket;
use lockgate_cluster_state::{CATALOG_SHARD, ShardId, View};
use lockgate_extensions::NoticedDamage;
use lockgate_store_bucket::{BucketStore, ShardEnvironment, has_lost_catalog, is_emptied, last_restore};
use parking_lot::Mutex;
use tokio::time::timeout;

use self::jobs::PolledJob;
use super::driver::DriverHandle;
use crate::rpc::PeerMesh;

/// How long the cluster's status waits for the damage report of another broker, which may be dead.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// Limit for a shard to save its memory to the bucket before a repair.
const SAVE_TIMEOUT: Duration = Duration::from_secs(20);
/// How often a broker checks that its bucket was not emptied. Each check is a paid request. A restore waits for it:
/// see `RESTORE_WAIT_FOR_BROKERS` in `lockgate_backup`.
const WATCH_INTERVAL: Duration = Duration::from_secs(15);

// The next two texts appear in `/readyz`, which needs no login, so they do not name the bucket.
const EMPTIED: &str = "the cluster's objects are gone from its bucket; put their earlier versions back, or stop the \
    brokers and run `lockgate backup restore`. `lockgate cluster repair` brings nothing back";
pub(super) const EMPTY_CATALOG: &str = "the cluster has lost its catalog with all topics; stop the brokers, and put its \
    objects back or run `lockgate backup restore`. An empty cluster needs an empty URL";

/// Why all brokers are asked for the damage that they have noticed.
#[derive(Clone, Copy, PartialEq)]
enum Purpose {
    ShowStatus,
    /// Each broker first writes the in-memory data of its shards to new files.
    PrepareRepair,
}

pub(super) struct DamageService {
    pub(super) bucket: Bucket,
    pub(super) handle: DriverHandle,
    pub(super) mesh: Arc<PeerMesh>,
    pub(super) store: Arc<BucketStore>,
    /// What this broker's shards share, including the list of those that are offline.
    pub(super) environment: ShardEnvironment,
    /// The checks and repairs by id.
    pub(super) jobs: Mutex<BTreeMap<u64, PolledJob>>,
}

impl DamageService {
    /// Runs the background work: keeps the list of offline shards up to date with the cluster's view, and watches the
    /// bucket.
    pub(super) async fn follow_view(self: Arc<Self>) {
        let mut status = self.handle.status();
        let following = async {
            while status.changed().await.is_ok() {
                self.forget_recovered_shards();
            }
        };
        tokio::select! {
            () = following => {}
            () = self.watch_bucket() => {}
        }
    }

    /// Removes the shards that any broker serves again from the list of offline shards.
    fn forget_recovered_shards(&self) {
        let view = self.handle.view();
        // `without` removes the matching shards from the list itself.
        self.environment.offline.without(|shard| self.is_served(&view, shard));
    }

    /// Whether any broker serves the shard. A lease on the catalog shows that the controller serves shard 0.
    fn is_served(&self, view: &View, shard: ShardId) -> bool {
        if shard == CATALOG_SHARD { self.handle.has_catalog_lease() } else { view.shards.contains_key(&shard) }
    }

    /// Checks at intervals whether the bucket was emptied, and raises or ends the alarm. An idle broker would not
    /// notice that otherwise. Never returns.
    async fn watch_bucket(&self) {
        // The bucket of a new cluster is empty until it has a controller.
        _ = self.handle.status().wait_for(|status| status.view.controller_id.is_some()).await;

        let interval = WATCH_INTERVAL.min(self.environment.settings.garbage_age);

        // Remember the restore from which this cluster comes, if any, so that a later restore can be recognized.
        let restore_at_start = self.read_last_restore(interval).await;

        loop {
            tokio::time::sleep(interval).await;

            // A failed request does not show whether the objects exist. It is reported elsewhere, as an outage.
            let Ok(are_objects_gone) = is_emptied(&self.bucket).await else { continue };
            if are_objects_gone {
                self.raise_emptied_alarm();
            } else if self.is_emptied_alarm_raised() && self.has_own_objects_again(&restore_at_start).await {
                self.end_emptied_alarm();
            }
        }
    }

    /// Reads what identifies the bucket's last restore, if there was one. Failed requests are repeated.
    async fn read_last_restore(&self, retry_pause: Duration) -> Option<Bytes> {
        loop {
            match last_restore(&self.bucket).await {
                Ok(restore) => return restore,
                Err(_) => tokio::time::sleep(retry_pause).await,
            }
        }
    }

    /// Whether the objects in a bucket that was emptied are this cluster's own. A failed request counts as no.
    async fn has_own_objects_again(&self, restore_at_start: &Option<Bytes>) -> bool {
        // Shards that were still closing may have written objects, but no catalog.
        let has_catalog = has_lost_catalog(&self.bucket).await.is_ok_and(|is_lost| !is_lost);
        if !has_catalog {
            return false;
        }

        // A new restore brings another catalog.
        last_restore(&self.bucket).await.is_ok_and(|restore| restore == *restore_at_start)
    }

    /// Stops all shards of this broker. Only the first call logs.
    fn raise_emptied_alarm(&self) {
        let was_emptied = self.environment.offline.is_emptied.swap(true, Ordering::Relaxed);
        if !was_emptied {
            tracing::error!(url = self.bucket.url, "bucket emptied: {EMPTIED}");
        }

        // Further writes would be acknowledged and lost, and would damage a cluster that is restored into this bucket.
        for shard in self.store.shards() {
            shard.abort();
        }
    }

    fn end_emptied_alarm(&self) {
        self.environment.offline.is_emptied.store(false, Ordering::Relaxed);
    }

    fn is_emptied_alarm_raised(&self) -> bool {
        self.environment.offline.is_emptied.load(Ordering::Relaxed)
    }

    pub(super) fn cluster_loss_message(&self) -> Option<&'static str> {
        if self.is_emptied_alarm_raised() {
            return Some(EMPTIED);
        }

        let catalog_shard = self.store.shard(CATALOG_SHARD)?;
        if catalog_shard.has_lost_catalog() { Some(EMPTY_CATALOG) } else { None }
    }

    /// Forgets the offline shards that a broker serves again, and returns the others with their reasons.
    pub(super) fn offline_shards(&self) -> BTreeMap<ShardId, Arc<str>> {
        let view = self.handle.view();
        self.environment.offline.without(|shard| self.is_served(&view, shard))
    }

    /// Lists the damage that this broker has noticed.
    pub(super) fn noticed(&self) -> Vec<NoticedDamage> {
        let mut damage = Vec::new();
        let cluster_loss = self.cluster_loss_message();
        if let Some(message) = cluster_loss {
            damage.push(damage_entry(CATALOG_SHARD, NoticedDamage::MISSING_OBJECTS, 1, message));
        }
        for (shard, reason) in self.offline_shards() {
            damage.push(damage_entry(shard, NoticedDamage::OFFLINE, 1, reason));
        }

        for shard in self.store.shards() {
            let number = shard.number();
            let missing_objects = shard.missing_objects();
            let read_errors = shard.unreadable();
            let failing_merges = shard.failing_merges();

            // If the whole cluster is lost, its entry above stands for the missing objects of all shards.
            if let Some(first_name) = missing_objects.first()
                && cluster_loss.is_none()
            {
                damage.push(damage_entry(number, NoticedDamage::MISSING_OBJECTS, missing_objects.len(), first_name));
            }
            if let Some(first_error) = read_errors.first() {
                damage.push(damage_entry(number, NoticedDamage::UNREADABLE, read_errors.len(), first_error));
            }
            if failing_merges > 0 {
                damage.push(damage_entry(number, NoticedDamage::FAILING_MERGES, failing_merges, "see the owner's log"));
            }
        }
        damage
    }

    /// This broker's part of [`Self::ask_all`]: returns the damage that it has noticed. With `saves_memory`, the broker first
    /// writes the in-memory data of its shards to new files, to prepare a repair.
    pub(super) async fn answer(&self, saves_memory: bool) -> Vec<NoticedDamage> {
        if saves_memory {
            // Failures are ignored: if data is still missing afterwards, the repair reports it as damage.
            join_all(self.store.shards().iter().map(|shard| timeout(SAVE_TIMEOUT, shard.save_memory()))).await;
        }
        self.noticed()
    }

    /// Lists the damage that any broker has noticed.
    pub(super) async fn noticed_by_all_brokers(&self) -> Vec<NoticedDamage> {
        self.ask_all(Purpose::ShowStatus).await
    }

    /// Calls [`Self::answer`] on all brokers, and combines the answers that arrive in time: one entry for each shard
    /// and kind.
    async fn ask_all(&self, purpose: Purpose) -> Vec<NoticedDamage> {
        let saves_memory = purpose == Purpose::PrepareRepair;
        let status = self.handle.status().borrow().clone();
        let time_limit = if saves_memory { SAVE_TIMEOUT } else { STATUS_TIMEOUT };
        let other_brokers = status.view.brokers.iter().filter(|(id, _)| Some(**id) != status.id);
        let requests = other_brokers
            .map(|(_, broker)| timeout(time_limit, self.mesh.describe_damage(&broker.address, saves_memory)));
        let (mut all_damage, answers) = tokio::join!(self.answer(saves_memory), join_all(requests));

        for answer in answers {
            if let Ok(Ok(damage)) = answer {
                all_damage.extend(damage);
            }
        }
        all_damage.sort();
        all_damage.dedup_by(|next, previous| next.shard == previous.shard && next.kind == previous.kind);
        all_damage
    }
}

fn damage_entry(shard: ShardId, kind: &str, count: usize, detail: impl ToString) -> NoticedDamage {
    NoticedDamage { shard, kind: kind.to_owned(), count, detail: detail.to_string() }
}
