//! Serves one shard: keeps those partitions open that the catalog assigns to it.
//!
//! After each change of the catalog, [`ShardServer::sync`] opens or reconfigures the assigned partitions, releases
//! those that have moved, and deletes those of deleted topics. It is repeated until all of that succeeds.
//!
//! | The partition is | Step of `sync` | Result |
//! |---|---|---|
//! | assigned to this shard | `open` | created, opened or reconfigured |
//! | open, but assigned to another shard | `remove_others` | released |
//! | open, and its topic is deleted | `remove_others` | deleted |
//! | only stored, and its topic is deleted | `delete_leftovers` | deleted |
//!
//! This broker's copy of the catalog may lag behind the controller's.
//!
//! Invariants:
//!
//! - A partition is deleted only when its topic has been deleted, and any grace period is over.
//! - A partition that the catalog assigns to another shard is only released. Its batches stay here as a loan.
//! - A partition that has ever moved is never created empty: it has to be imported from its previous shard.

mod coordinators;
mod move_steps;
mod open_partitions;

use std::collections::{HashMap, HashSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use lockgate_catalog::moves::Placement;
use lockgate_catalog::{Catalog, CatalogImage, Topic};
use lockgate_common::format::Format;
use lockgate_common::tasks::essential;
use lockgate_config::Config;
use lockgate_coordinator::CoordinatorKind;
use lockgate_coordinator::group;
use lockgate_coordinator::runtime::DynCoordinator;
use lockgate_coordinator::txn;
use lockgate_log::limits::PARTITIONS_SHARING_A_FLUSH;
use lockgate_log::store::PartitionId;
use lockgate_log::{LogConfig, LogError, LogManager};
use lockgate_services::acknowledgement::is_journaled;
use lockgate_store_bucket::{BucketStore, PartitionPlacement, Shard};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

pub(super) use self::coordinators::CoordinatorClaims;
use self::open_partitions::{CatalogParts, ConfigSources, OpenPartitions};
use super::settings::{FileDefaults, agreed_log_config};
use super::shard_journal::{JournalSettings, OwnedJournal};
use crate::runtime::driver::DriverHandle;

/// Pause before failed openings and deletions are repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Opens, configures and deletes the partitions of data shards.
pub(super) struct ShardServer {
    /// `None` if the bucket acknowledges all writes.
    pub(super) journal: Option<JournalSettings>,
    /// Is cancelled when the broker stops serving clients.
    pub(super) stopping: CancellationToken,
    pub(super) handle: DriverHandle,
    pub(super) config: Arc<Config>,
    pub(super) store: Arc<BucketStore>,
    pub(super) catalog: Arc<Catalog>,
    pub(super) logs: Arc<LogManager>,
    pub(super) groups: Arc<group::GroupCoordinator>,
    pub(super) transactions: Arc<txn::TransactionCoordinator>,
    /// Loads and unloads the two coordinators above as the partitions of their topics come and go.
    pub(super) coordinators: CoordinatorClaims,
    /// The topic defaults in the config files of all brokers.
    pub(super) file_defaults: watch::Receiver<FileDefaults>,
}

/// The outcome of a sync, or of one of its steps.
#[derive(Clone, Copy, PartialEq)]
enum SyncOutcome {
    Complete,
    /// Something has failed or was postponed, so the sync has to be repeated.
    Incomplete,
}

struct OpeningOutcome {
    id: PartitionId,
    topic: Arc<Topic>,
    result: Result<(), LogError>,
}

struct FailedOpening {
    topic: Arc<Topic>,
    partition: i32,
    error: LogError,
}

/// The unexpected failures of one sync. Only the first is kept, because the others usually have the same cause.
#[derive(Default)]
struct FailedOpenings {
    first: Option<FailedOpening>,
    count: i32,
}

impl FailedOpenings {
    fn add(&mut self, failure: FailedOpening) {
        self.first.get_or_insert(failure);
        self.count += 1;
    }

    fn log_unless_ending(self, shard: &Shard) {
        let Some(FailedOpening { topic, partition, error }) = self.first else { return };
        if shard.is_ending() {
            return;
        }
        tracing::warn!(
            topic = %topic.name.as_str(),
            partition,
            partitions = self.count,
            %error,
            "partition not opened, retrying"
        );
    }
}

impl ShardServer {
    /// Serves the shard until `stop`, or until the shard fails, and then releases its partitions.
    pub(super) async fn run(&self, shard: Arc<Shard>, stop: CancellationToken) {
        // The guard also stops the journal when this function returns because the shard has failed.
        let journal_stop = stop.child_token();
        let _journal_guard = journal_stop.clone().drop_guard();
        let journal = self.start_journal(&shard, journal_stop);
        self.store.insert(shard.clone());

        let open_partitions = self.keep_in_sync(&shard, journal.as_deref(), &stop).await;
        self.release_partitions(&shard, open_partitions);
    }

    /// Repeats [`Self::sync`] until `stop`, or until the shard fails. Returns the partitions that are open by then.
    async fn keep_in_sync(
        &self,
        shard: &Arc<Shard>,
        journal: Option<&OwnedJournal>,
        stop: &CancellationToken,
    ) -> OpenPartitions {
        let mut open_partitions = OpenPartitions::default();
        let mut changes = self.catalog.watch();
        let mut file_defaults = self.file_defaults.clone();
        file_defaults.mark_unchanged();
        let mut shard_failure = shard.failed();
        let mut catalog_caught_up = pin!(self.handle.wait_for_current_catalog());

        loop {
            changes.mark_unchanged();
            let sync = self.sync(shard, journal, &mut open_partitions);
            // If `stop` interrupts the sync, the `select!` below ends the loop.
            let outcome = stop.run_until_cancelled(sync).await.unwrap_or(SyncOutcome::Incomplete);

            // After a complete sync, only a change of the catalog brings new work. An incomplete one is repeated soon.
            let change_or_retry = async {
                if outcome == SyncOutcome::Complete {
                    _ = changes.changed().await;
                } else {
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
            };
            tokio::select! {
                () = stop.cancelled() => break,
                _ = shard_failure.wait_for(Option::is_some) => break,
                // This happens once. The next sync creates the partitions that `open` has postponed.
                () = &mut catalog_caught_up, if !open_partitions.has_current_catalog => {
                    open_partitions.has_current_catalog = true;
                    self.warn_of_unknown_partitions(shard);
                }
                Ok(()) = file_defaults.changed() => open_partitions.forget_configs(),
                () = change_or_retry => {}
            }
        }
        open_partitions
    }

    /// Attaches a journal to the shard, and runs it until `stop`. Returns `None` if the shard gets no journal.
    fn start_journal(&self, shard: &Arc<Shard>, stop: CancellationToken) -> Option<Arc<OwnedJournal>> {
        let settings = self.journal.as_ref()?;
        // A shard that arrives while the broker stops gets no journal. It may miss the final flush, and its next owner would
        // then have to wait for the journal's members.
        if self.stopping.is_cancelled() {
            return None;
        }

        let journal = OwnedJournal::new(shard, settings.clone());
        shard.attach_journal(journal.clone());
        tokio::spawn(essential("journal", journal.clone().run(stop)));
        Some(journal)
    }

    /// Releases all partitions of the shard, and removes the shard from the store.
    fn release_partitions(&self, shard: &Arc<Shard>, open_partitions: OpenPartitions) {
        let ids: Vec<_> = open_partitions.started.into_iter().collect();
        self.release(shard, &ids);
        // Only this opening of the shard is removed, never another one with its number.
        if self.store.shard(shard.number()).is_some_and(|current| Arc::ptr_eq(&current, shard)) {
            self.store.remove(shard.number());
        }
    }

    /// Releases partitions of a shard. It leaves alone those that another shard of this broker has opened since.
    fn release(&self, shard: &Shard, ids: &[PartitionId]) {
        for id in ids {
            self.coordinators.release_any(*id, shard.number());
        }
        self.logs.release_from(shard, ids);
    }

    /// Makes the shard's format, journal and partitions match the catalog.
    async fn sync(
        &self,
        shard: &Arc<Shard>,
        journal: Option<&OwnedJournal>,
        open_partitions: &mut OpenPartitions,
    ) -> SyncOutcome {
        let image = self.catalog.image();
        // Only with this mark does a shard store batches in objects outside its database.
        if let Err(error) = shard.enable_format(Format::DataObjects).await {
            tracing::warn!(shard = shard.number(), %error, "shard format not switched, retrying");
            return SyncOutcome::Incomplete;
        }
        if open_partitions.is_up_to_date(&image) {
            return SyncOutcome::Complete;
        }

        let assigned_partitions = image.partitions_of_shard(shard.number());
        if let Some(journal) = journal {
            journal.set_needed(self.needs_journal(shard, &image, &assigned_partitions));
        }

        let assigned_ids: HashSet<_> = assigned_partitions.iter().map(|(id, _)| *id).collect();
        let opening = self.open(shard, &image, assigned_partitions, open_partitions).await;
        let removal = self.remove_others(shard, &image, &assigned_ids, open_partitions).await;
        let cleanup = self.delete_leftovers(shard, &image, shard.stored_partitions()).await;

        if [opening, removal, cleanup].contains(&SyncOutcome::Incomplete) {
            open_partitions.up_to_date_with = None;
            return SyncOutcome::Incomplete;
        }
        open_partitions.up_to_date_with = Some(CatalogParts::of(&image));
        SyncOutcome::Complete
    }

    /// Whether any partition of the shard is acknowledged by the journal.
    fn needs_journal(
        &self,
        shard: &Shard,
        image: &CatalogImage,
        assigned_partitions: &[(PartitionId, &Arc<Topic>)],
    ) -> bool {
        // Partitions that are moving here count too, so that the journal is ready when they arrive.
        let incoming_moves = image.moves.running.values().filter(|running_move| running_move.to == shard.number());
        let incoming_topics = incoming_moves.filter_map(|running_move| image.stored_topic(running_move.topic));
        let mut topics = assigned_partitions.iter().map(|(_, topic)| *topic).chain(incoming_topics);
        topics.any(|topic| is_journaled(&self.config, topic))
    }

    /// Creates, opens and reconfigures partitions.
    async fn open(
        &self,
        shard: &Arc<Shard>,
        image: &CatalogImage,
        mut partitions: Vec<(PartitionId, &Arc<Topic>)>,
        open_partitions: &mut OpenPartitions,
    ) -> SyncOutcome {
        partitions.retain(|(id, topic)| {
            let needs_nothing = open_partitions.is_configured(*id, topic, image) || shard.has_moved_away(*id);
            !needs_nothing
        });

        let existing_ids: HashSet<_> = shard.partitions().into_iter().collect();
        // An outdated catalog may name a partition that has left this shard, so nothing is created until it is current.
        let may_have_missed_moves = !open_partitions.has_current_catalog && !image.moves.is_empty();
        let postpones_creations = may_have_missed_moves && partitions.iter().any(|(id, _)| !existing_ids.contains(id));
        if postpones_creations {
            partitions.retain(|(id, _)| existing_ids.contains(id));
        }

        // Existing partitions come first (`false` before `true`): the producers of one that has just moved here are waiting,
        // and each creation would delay them by a write to the bucket.
        partitions.sort_by_key(|(id, _)| !existing_ids.contains(id));
        open_partitions.started.extend(partitions.iter().map(|(id, _)| *id));

        let outcome = self.open_concurrently(shard, image, partitions, open_partitions).await;
        if postpones_creations { SyncOutcome::Incomplete } else { outcome }
    }

    /// Opens these partitions, and records those that succeed in `open_partitions`.
    async fn open_concurrently(
        &self,
        shard: &Arc<Shard>,
        image: &CatalogImage,
        partitions: Vec<(PartitionId, &Arc<Topic>)>,
        open_partitions: &mut OpenPartitions,
    ) -> SyncOutcome {
        // The partitions of a topic share one config.
        let mut configs: HashMap<_, Arc<LogConfig>> = HashMap::new();
        let mut openings = Vec::new();
        for (id, topic) in partitions {
            let config = configs.entry(id.topic).or_insert_with(|| self.log_config(topic)).clone();
            let topic = topic.clone();
            let Some(placement) = image.placement(id) else { continue };
            openings.push(async move {
                let result = self.open_one(shard, id, &topic, config, placement).await;
                OpeningOutcome { id, topic, result }
            });
        }
        let mut outcomes = stream::iter(openings).buffer_unordered(PARTITIONS_SHARING_A_FLUSH);

        let mut sync_outcome = SyncOutcome::Complete;
        let mut failures = FailedOpenings::default();
        while let Some(OpeningOutcome { id, topic, result }) = outcomes.next().await {
            match result {
                Ok(()) => {
                    let sources = ConfigSources { topic, defaults: image.broker_configs.clone() };
                    open_partitions.partitions.insert(id, sources);
                }
                // The partition is moving to another shard, so this failure is expected and is not logged.
                Err(LogError::NotLeader) if self.has_left(id, image) => sync_outcome = SyncOutcome::Incomplete,
                Err(error) => {
                    sync_outcome = SyncOutcome::Incomplete;
                    failures.add(FailedOpening { topic, partition: id.index, error });
                }
            }
        }

        failures.log_unless_ending(shard);
        sync_outcome
    }

    /// Opens or reconfigures one partition, and loads its coordinator if it has one.
    async fn open_one(
        &self,
        shard: &Arc<Shard>,
        id: PartitionId,
        topic: &Topic,
        config: Arc<LogConfig>,
        Placement { move_number, epoch_offset, .. }: Placement,
    ) -> Result<(), LogError> {
        if let Some(coordinator) = self.coordinator_of(topic) {
            // If the partition comes from another shard of this broker, the claim unloads the coordinator's old state.
            self.coordinators.claim(id, shard.number(), move_number, coordinator);
        }
        // The partition's leader epoch is the shard's epoch plus `epoch_offset`.
        let placement = PartitionPlacement { last_move: move_number, epoch_offset };
        // Only a partition that has never moved may be created. Any other has to be here from its import.
        let may_create = move_number == 0;
        self.logs.open_in(shard.clone(), id, config, placement, may_create).await?;
        self.coordinators.load(id, move_number);
        Ok(())
    }

    /// Whether a partition is leaving the place that it has in `image`, or has left it.
    fn has_left(&self, id: PartitionId, image: &CatalogImage) -> bool {
        let newest_image = self.catalog.image();
        let is_moving = newest_image.moves.running.contains_key(&id);
        is_moving || newest_image.placement(id) != image.placement(id)
    }

    /// Releases the partitions that have moved, and deletes those of deleted topics.
    async fn remove_others(
        &self,
        shard: &Shard,
        image: &CatalogImage,
        assigned_ids: &HashSet<PartitionId>,
        open_partitions: &mut OpenPartitions,
    ) -> SyncOutcome {
        let unassigned_ids = open_partitions.started.difference(assigned_ids).copied();
        // If the topic of an unassigned partition still exists, the partition is in another shard.
        let (moved_ids, deleted_ids): (Vec<_>, Vec<_>) =
            unassigned_ids.partition(|id| image.stored_topic(id.topic).is_some());
        self.release(shard, &moved_ids);

        let mut removed_ids = moved_ids;
        let deletion = self.delete(shard, &deleted_ids).await;
        if deletion == SyncOutcome::Complete {
            removed_ids.extend(deleted_ids);
        }

        for id in removed_ids {
            open_partitions.partitions.remove(&id);
            open_partitions.started.remove(&id);
        }
        deletion
    }

    /// Deletes those of `ids` whose topics the catalog lists as deleted.
    ///
    /// This covers data that is stored but not open: loans, imports, and partitions whose topic was deleted while the
    /// shard had no owner.
    async fn delete_leftovers(&self, shard: &Shard, image: &CatalogImage, mut ids: Vec<PartitionId>) -> SyncOutcome {
        ids.retain(|id| image.stored_topic(id.topic).is_none() && image.deleted_topics.contains(&id.topic));
        if self.delete(shard, &ids).await == SyncOutcome::Incomplete {
            return SyncOutcome::Incomplete;
        }
        for id in &ids {
            tracing::info!(topic = %id.topic, partition = id.index, "leftover partition of a deleted topic deleted");
        }
        SyncOutcome::Complete
    }

    async fn delete(&self, shard: &Shard, ids: &[PartitionId]) -> SyncOutcome {
        let Some(first) = ids.first() else { return SyncOutcome::Complete };
        if let Err(error) = self.logs.delete_from(shard, ids).await {
            let topic = first.topic;
            let partition = first.index;
            let partitions = ids.len();
            tracing::warn!(%topic, partition, partitions, %error, "partition not deleted, retrying");
            return SyncOutcome::Incomplete;
        }
        SyncOutcome::Complete
    }

    /// Warns of stored partitions that the catalog lacks. The catalog has to be newer than the opening of the shard: in
    /// an older one, new topics are missing too.
    fn warn_of_unknown_partitions(&self, shard: &Shard) {
        let partitions = shard.stored_partitions();
        // The list is read before the image, so a partition created in between is in the image.
        let image = self.catalog.image();
        for id in partitions {
            if image.shard_of(id).is_none() && !image.deleted_topics.contains(&id.topic) {
                tracing::warn!(
                    topic = %id.topic,
                    partition = id.index,
                    "unknown partition kept: it is not in the catalog"
                );
            }
        }
    }

    /// The coordinator that stores its state in this topic, if any.
    fn coordinator_of(&self, topic: &Topic) -> Option<Arc<dyn DynCoordinator>> {
        Some(match CoordinatorKind::from_topic(topic.name.as_str())? {
            CoordinatorKind::Group => self.groups.clone(),
            CoordinatorKind::Transaction => self.transactions.clone(),
        })
    }

    fn log_config(&self, topic: &Topic) -> Arc<LogConfig> {
        // When a default is removed from the config files, the catalog remembers it. If the image were read first, a
        // default that is removed between these two reads would be missing in both.
        let file_defaults = self.file_defaults.borrow();
        let image = self.catalog.image();
        let defaults = image.config_defaults(&self.config.topic_defaults);
        let config = match CoordinatorKind::from_topic(topic.name.as_str()) {
            Some(kind) => kind.topic().log_config(),
            None => agreed_log_config(topic, &defaults, &file_defaults),
        };
        Arc::new(LogConfig { journaled: is_journaled(&self.config, topic), ..config })
    }
}
