//! The partitions of one mirror that this broker leads, and the tasks that fetch them.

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
    router: Option<(Arc<MirrorContext>, AbortOnDropHandle<()>)>,
}

pub(super) struct LedPartition {
    /// `None` on a single broker.
    shard: Option<(ShardId, ShardView)>,
    pub(super) status: Arc<Mutex<PartitionStatus>>,
}

/// Why a partition is no longer fetched.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReleaseReason {
    /// Nothing is appended to a sealed topic, so its comparison with the source stays valid.
    Sealed,
    Other,
}

impl LedPartition {
    fn new(shard: Option<(ShardId, ShardView)>) -> Self {
        Self { shard, status: Arc::new(Mutex::new(PartitionStatus::new(Instant::now()))) }
    }

    /// Prepares a released partition for being fetched. Returns false if it was not released.
    fn resume(&mut self) -> bool {
        let resumed = {
            let status = self.status.lock();
            if !status.released {
                return false;
            }
            status.resumed()
        };
        // The partition gets a new status, because the task that has the old one may not have noticed its release.
        self.status = Arc::new(Mutex::new(resumed));
        true
    }

    /// Marks the partition as released, so that the task that fetches it lets go of it.
    fn release(&self, reason: ReleaseReason) {
        let mut status = self.status.lock();
        status.lose_contact();
        status.released = true;
        status.error = None;
        if reason != ReleaseReason::Sealed {
            status.verified = false;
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

    pub(super) fn has_panicked(&self) -> bool {
        self.router.as_ref().is_some_and(|(_, task)| task.is_finished())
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

        let mut before = std::mem::take(&mut self.partitions);
        // This broker's share of the mirror's partitions sets its share of the bandwidth limit.
        let mut partitions_here = 0;
        let mut partitions_in_cluster = 0;
        let mut starting = Vec::new();
        for (topic, origin) in image.topics_of_mirror(mirror.id).filter(|(topic, _)| topic.active_mirror().is_some()) {
            let is_fetched = image.fetching_mirror(topic).is_some();
            if is_fetched {
                partitions_in_cluster += topic.partitions as usize;
            }

            for (index, shard) in own_partitions(topic, shards) {
                let id = topic.partition_id(index);
                let mut partition = before.remove(&id).unwrap_or_else(|| LedPartition::new(shard));
                if !is_fetched || partition.shard != shard {
                    let is_sealed = matches!(origin.state, TopicMirrorState::Sealed { .. });
                    partition.release(if is_sealed { ReleaseReason::Sealed } else { ReleaseReason::Other });
                    partition.shard = shard;
                }
                if is_fetched {
                    partitions_here += 1;
                    let was_released = partition.resume();
                    if was_released {
                        starting.push(Replica::new(Arc::clone(topic), origin, index, Arc::clone(&partition.status)));
                    }
                }
                self.partitions.insert(id, partition);
            }
        }
        // This releases the partitions that are no longer led here, or no longer mirrored.
        drop(before);

        if partitions_here == 0 {
            self.router = None;
            return;
        }
        self.usage.budget.set_limit(
            mirror.spec.max_bytes_per_second,
            partitions_here,
            partitions_in_cluster,
            Instant::now(),
        );
        let (context, _) = self.router.get_or_insert_with(|| start_router(broker, mirror, &self.usage));
        for replica in starting {
            context.retry(replica);
        }
    }
}

/// Whether running tasks can go on after this change of their mirror.
fn fetches_alike(before: &Mirror, after: &Mirror) -> bool {
    before.spec.source == after.spec.source
        && before.secrets == after.secrets
        && before.spec.stop_at_ms == after.spec.stop_at_ms
        && before.spec.stop_at_offsets == after.spec.stop_at_offsets
        && before.spec.follow_retention == after.spec.follow_retention
}

/// The indexes of the partitions that this broker leads, with their shards.
fn own_partitions(topic: &Topic, shards: &OwnShards) -> impl Iterator<Item = (i32, Option<(ShardId, ShardView)>)> {
    (0..topic.partitions).filter_map(move |index| match shards {
        OwnShards::SingleBroker => Some((index, None)),
        OwnShards::Cluster(shards) => {
            let shard = topic.shard(index)?;
            Some((index, Some((shard, *shards.get(&shard)?))))
        }
    })
}

fn start_router(
    broker: &Arc<BrokerContext>,
    mirror: &Arc<Mirror>,
    usage: &Arc<MirrorUsage>,
) -> (Arc<MirrorContext>, AbortOnDropHandle<()>) {
    let (waiting, inbox) = unbounded_channel();
    let context = Arc::new(MirrorContext {
        broker: Arc::clone(broker),
        mirror: Arc::clone(mirror),
        usage: Arc::clone(usage),
        waiting,
    });
    let router = Router::new(Arc::clone(&context));
    (context, AbortOnDropHandle::new(tokio::spawn(router.run(inbox))))
}
