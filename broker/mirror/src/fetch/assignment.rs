//! An *assignment* has the partitions of one mirror that this broker leads, and the tasks that fetch them.
//!
//! The [`Router`] gets each partition as a [`Replica`], which shares a [`PartitionStatus`] with the assignment.
//!
//! - To *release* a partition sets a flag in that status, and the task that has the replica drops it. New ones begin as released.
//! - To *resume* it hands out a new replica with a new status.

use std::collections::HashMap;
use std::sync::Arc;

use lockgate_catalog::mirrors::{Mirror, TopicMirrorState};
use lockgate_catalog::{CatalogImage, Topic};
use lockgate_cluster_state::{ShardId, ShardView};
use lockgate_log::store::PartitionId;
use parking_lot::Mutex;
use tokio::sync::mpsc::unbounded_channel;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::OwnShards;
use super::context::{BrokerContext, MirrorContext, MirrorUsage};
use super::replica::Replica;
use super::router::Router;
use super::status::PartitionStatus;

pub(super) struct Assignment {
    pub(super) mirror: Arc<Mirror>,
    pub(super) usage: Arc<MirrorUsage>,
    /// The partitions that this broker leads. Those that are not being fetched stay here until their topics are writable.
    pub(super) partitions: HashMap<PartitionId, LedPartition>,
    /// `None` while there is nothing to fetch.
    router: Option<RunningRouter>,
}

/// Dropping this ends the router and all its fetchers.
struct RunningRouter {
    context: Arc<MirrorContext>,
    task: AbortOnDropHandle<()>,
}

/// The shard that holds a partition. When its id or its `view` (owner and leader epoch) changes, the fetch starts over.
#[derive(Clone, Copy, PartialEq)]
struct OwnShard {
    id: ShardId,
    view: ShardView,
}

#[derive(Default)]
struct FetchedPartitions {
    count_here: usize,
    count_in_cluster: usize,
    /// The partitions on this broker that no task is fetching yet.
    replicas_to_start: Vec<Replica>,
}

/// A partition that this broker leads, whether or not it is being fetched.
pub(super) struct LedPartition {
    /// `None` on a single broker.
    shard: Option<OwnShard>,
    pub(super) status: Arc<Mutex<PartitionStatus>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ReleaseReason {
    /// The topic is about to become writable. Until then it takes no records, so its comparison with the source stays valid.
    Sealed,
    Other,
}

impl ReleaseReason {
    fn of(state: &TopicMirrorState) -> Self {
        if matches!(state, TopicMirrorState::Sealed { .. }) { Self::Sealed } else { Self::Other }
    }
}

impl LedPartition {
    fn new(shard: Option<OwnShard>) -> Self {
        Self { shard, status: Arc::new(Mutex::new(PartitionStatus::new(Instant::now()))) }
    }

    fn is_released(&self) -> bool {
        self.status.lock().should_stop_fetching
    }

    /// Gives a released partition a new status, and returns it for the new replica.
    /// The old status stays released, because the task that has it may not have noticed that yet.
    fn resume(&mut self) -> Arc<Mutex<PartitionStatus>> {
        let new_status = self.status.lock().resumed();
        self.status = Arc::new(Mutex::new(new_status));
        Arc::clone(&self.status)
    }

    fn release(&self, reason: ReleaseReason) {
        let mut status = self.status.lock();
        status.start_lagging();
        status.should_stop_fetching = true;
        status.error = None;
        if reason != ReleaseReason::Sealed {
            // The next fetch has to compare the log with the source again, and to find where `stop_at_ms` ends it.
            status.end_matches_source = false;
            status.stop_offset = None;
        }
    }
}

impl Drop for LedPartition {
    fn drop(&mut self) {
        self.release(ReleaseReason::Other);
    }
}

impl Assignment {
    pub(super) fn new(mirror: Arc<Mirror>) -> Self {
        Self { mirror, usage: Arc::new(MirrorUsage::new()), partitions: HashMap::new(), router: None }
    }

    /// Whether a fetch task has panicked. The router ends by itself for no other reason.
    pub(super) fn has_panicked(&self) -> bool {
        self.router.as_ref().is_some_and(|router| router.task.is_finished())
    }

    /// Starts and ends the fetching of partitions, so that it matches the catalog and the shards of this broker.
    pub(super) fn update(
        &mut self,
        broker: &Arc<BrokerContext>,
        image: &CatalogImage,
        mirror: &Arc<Mirror>,
        shards: &OwnShards,
    ) {
        if self.has_panicked() || !fetches_alike(&self.mirror, mirror) {
            self.router = None;
            for partition in self.partitions.values() {
                partition.release(ReleaseReason::Other);
            }
        }
        self.mirror = Arc::clone(mirror);

        let FetchedPartitions { count_here, count_in_cluster, replicas_to_start } =
            self.update_partitions(image, mirror, shards);
        if count_here == 0 {
            self.router = None;
            return;
        }

        self.usage.budget.set_limit(mirror.spec.max_bytes_per_second, count_here, count_in_cluster, Instant::now());
        let router = self.router.get_or_insert_with(|| start_router(broker, mirror, &self.usage));
        // New replicas reach the router through the same queue as those that have failed.
        for replica in replicas_to_start {
            router.context.retry(replica);
        }
    }

    /// Rebuilds `self.partitions`, and releases or resumes each partition as its topic's state and its shard require.
    fn update_partitions(&mut self, image: &CatalogImage, mirror: &Mirror, shards: &OwnShards) -> FetchedPartitions {
        let mut old_partitions = std::mem::take(&mut self.partitions);
        let mut to_fetch = FetchedPartitions::default();

        for (topic, origin) in image.topics_of_mirror(mirror.id) {
            let is_writable = topic.active_mirror().is_none();
            if is_writable {
                continue;
            }

            // A read-only topic is not fetched if, for example, it is sealed or its mirror is not running.
            let is_fetched = image.fetching_mirror(topic).is_some();
            if is_fetched {
                to_fetch.count_in_cluster += topic.partitions as usize;
            }

            for (index, shard) in own_partitions(topic, shards) {
                let id = topic.partition_id(index);
                let mut partition = old_partitions.remove(&id).unwrap_or_else(|| LedPartition::new(shard));
                let has_shard_changed = partition.shard != shard;
                if !is_fetched || has_shard_changed {
                    partition.release(ReleaseReason::of(&origin.state));
                    partition.shard = shard;
                }

                if is_fetched {
                    to_fetch.count_here += 1;
                    if partition.is_released() {
                        let status = partition.resume();
                        to_fetch.replicas_to_start.push(Replica::new(Arc::clone(topic), origin, index, status));
                    }
                }
                self.partitions.insert(id, partition);
            }
        }

        // This releases the partitions that are no longer led here, or no longer mirrored.
        drop(old_partitions);
        to_fetch
    }
}

/// Whether running tasks can go on after this change of their mirror.
fn fetches_alike(before: &Mirror, after: &Mirror) -> bool {
    before.spec.source == after.spec.source
        && before.secrets == after.secrets
        && before.spec.stop_at_ms == after.spec.stop_at_ms
        && before.spec.stop_at_offsets == after.spec.stop_at_offsets
        && before.spec.follow_retention == after.spec.follow_retention
        && before.spec.groups.is_empty() == after.spec.groups.is_empty()
}

/// The indexes of the partitions that this broker leads, each with its shard. On a single broker, the shard is `None`.
fn own_partitions(topic: &Topic, shards: &OwnShards) -> impl Iterator<Item = (i32, Option<OwnShard>)> {
    (0..topic.partitions).filter_map(move |index| match shards {
        OwnShards::SingleBroker => Some((index, None)),
        OwnShards::Cluster(shards) => {
            let id = topic.shard(index)?;
            let view = *shards.get(&id)?;
            Some((index, Some(OwnShard { id, view })))
        }
    })
}

fn start_router(broker: &Arc<BrokerContext>, mirror: &Arc<Mirror>, usage: &Arc<MirrorUsage>) -> RunningRouter {
    let (router_inbox, inbox) = unbounded_channel();
    let context = Arc::new(MirrorContext {
        broker: Arc::clone(broker),
        mirror: Arc::clone(mirror),
        usage: Arc::clone(usage),
        router_inbox,
    });
    let router = Router::new(Arc::clone(&context));
    let task = AbortOnDropHandle::new(tokio::spawn(router.run(inbox)));
    RunningRouter { context, task }
}
