//! Copies records from the source: each broker fetches the mirrored partitions that it leads.
//!
//! ```text
//! assignment ──▶ router ──▶ start ──▶ fetcher ──▶ cursor ──▶ local log
//!  catalog and    finds the  compares   one for each │ drops aborted
//!  shard owners   leader     the ends   source broker│ batches and markers
//!                   ▲                                │
//!                   └────────── any failure ─────────┘
//! ```
//!
//! Two rules keep a copy equal to its source:
//!
//! - No record is skipped. The local log end offset moves only past batches that the source has sent, offsets that the source has
//!   deleted, or offsets without records at the end of a compacted log. Each append names the log end offset that it expects.
//! - Two histories are never mixed. After every start or failure, the topic's id, the leader epoch and the last record are compared
//!   with the source before anything is appended.

mod assignment;
mod batches;
mod budget;
mod context;
mod cursor;
mod fetcher;
mod last_record;
mod limits;
mod old_format;
mod preview;
mod replica;
mod report;
mod router;
mod session;
mod start;
mod status;
mod stop;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use lockgate_catalog::CatalogImage;
use lockgate_cluster_state::view::{ConfirmedLeases, Membership};
use lockgate_cluster_state::{ShardId, ShardView};
use lockgate_log::store::{Offset, PartitionId};
use lockgate_monitoring::metrics::Metrics;
use lockgate_services::Services;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use self::assignment::Assignment;
pub use self::batches::{BatchError, BatchKind, SourceBatch, SourceBatches};
use self::context::{BrokerContext, FetchTiming};
pub(crate) use self::preview::preview;
pub use self::report::PartitionProgress;
use crate::control::stop_topic;

pub(crate) const REPARTITION_SUFFIX: &str = "-repartition";

/// How often the owners of the shards are polled while there is a mirror. No notification tells of their changes.
const OWNER_POLL_INTERVAL: Duration = Duration::from_millis(250);

pub struct Fetchers {
    broker: Arc<BrokerContext>,
    /// The assignment of each mirror that is not yet promoted or failed over, by the mirror's name.
    assignments: Mutex<BTreeMap<String, Assignment>>,
}

/// Allows a copy to follow its source's deletions below `offset`, because the groups' offsets were copied after those.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct TrimLimit {
    pub topic: Uuid,
    pub partition: i32,
    pub offset: Offset,
}

/// The snapshot of the catalog and the shards from which the assignments were last computed.
struct AssignmentInputs {
    image: Arc<CatalogImage>,
    shards: OwnShards,
}

impl AssignmentInputs {
    fn matches(&self, image: &CatalogImage, shards: &OwnShards) -> bool {
        Arc::ptr_eq(&self.image.topics, &image.topics)
            && Arc::ptr_eq(&self.image.mirrors, &image.mirrors)
            && self.shards == *shards
    }
}

/// The shards that this broker owns. A single broker has no shards, and leads all partitions.
#[derive(PartialEq)]
enum OwnShards {
    SingleBroker,
    Cluster(BTreeMap<ShardId, ShardView>),
}

impl OwnShards {
    fn of(membership: &Membership) -> Self {
        let Some(view) = membership.view() else { return Self::SingleBroker };
        let own = view.shards.iter().filter(|(_, shard)| shard.owner == membership.id());
        Self::Cluster(own.map(|(id, shard)| (*id, *shard)).collect())
    }
}

impl Fetchers {
    pub fn new(services: Arc<Services>) -> Arc<Self> {
        let metrics = Arc::clone(&services.metrics);
        let broker = BrokerContext {
            cluster: services.cluster.clone(),
            clock: Arc::clone(&services.clock),
            config: Arc::clone(&services.config),
            timing: FetchTiming::default(),
            stop_topic: Box::new(move |topic, reason| {
                let services = Arc::clone(&services);
                async move { stop_topic(&services, topic, reason).await }.boxed()
            }),
        };
        Self::with_context(broker, &metrics)
    }

    fn with_context(broker: BrokerContext, metrics: &Metrics) -> Arc<Self> {
        let fetchers = Arc::new(Self { broker: Arc::new(broker), assignments: Mutex::default() });
        let weak = Arc::downgrade(&fetchers);
        metrics.observe_mirrors(move || {
            let Some(fetchers) = weak.upgrade() else { return Vec::new() };
            let assignments = fetchers.assignments.lock();
            assignments.values().map(|assignment| report::observe(assignment, &fetchers.broker)).collect()
        });
        fetchers
    }

    /// Keeps the assignments in line with the catalog and the owners of the shards, until `stopping` is cancelled.
    pub async fn run(self: Arc<Self>, stopping: CancellationToken) {
        let cluster = &self.broker.cluster;
        let mut versions = cluster.catalog.watch();
        let mut last_inputs: Option<AssignmentInputs> = None;

        loop {
            let image = cluster.catalog.image();
            let shards = OwnShards::of(&cluster.membership);
            let is_current = last_inputs.as_ref().is_some_and(|inputs| inputs.matches(&image, &shards));
            if !is_current || self.has_panicked_task() {
                self.assign(&image, &shards);
            }
            let has_mirrors = !self.assignments.lock().is_empty();
            last_inputs = has_mirrors.then_some(AssignmentInputs { image, shards });

            tokio::select! {
                () = stopping.cancelled() => break,
                Ok(()) = versions.changed() => {}
                () = tokio::time::sleep(OWNER_POLL_INTERVAL), if has_mirrors => {}
            }
        }

        self.assignments.lock().clear();
    }

    fn has_panicked_task(&self) -> bool {
        self.assignments.lock().values().any(Assignment::has_panicked)
    }

    /// Updates the assignment of each mirror. Those of ended, deleted or recreated mirrors are dropped, which ends their tasks.
    fn assign(&self, image: &CatalogImage, shards: &OwnShards) {
        let mut assignments = self.assignments.lock();
        let mut old_assignments = std::mem::take(&mut *assignments);
        for (name, mirror) in image.mirrors.iter().filter(|(_, mirror)| !mirror.state.is_final()) {
            let old_assignment = old_assignments.remove(name).filter(|old| old.mirror.id == mirror.id);
            let mut assignment = old_assignment.unwrap_or_else(|| Assignment::new(Arc::clone(mirror)));
            assignment.update(&self.broker, image, mirror, shards);
            assignments.insert(name.clone(), assignment);
        }
    }

    /// Applies the limits of the partitions that this broker leads, and ignores the others.
    pub fn allow_trims(&self, mirror: &str, limits: &[TrimLimit]) {
        let assignments = self.assignments.lock();
        let Some(assignment) = assignments.get(mirror) else { return };
        for limit in limits {
            if let Some(led) = assignment.partitions.get(&PartitionId { topic: limit.topic, index: limit.partition }) {
                led.status.lock().trim_limit = limit.offset;
            }
        }
    }

    /// The progress of a mirror's read-only partitions on this broker. A partition is left out unless the broker has its lease.
    pub fn progress(&self, mirror: &str, leases: &ConfirmedLeases) -> Vec<PartitionProgress> {
        let assignments = self.assignments.lock();
        match assignments.get(mirror) {
            Some(assignment) => report::progress(assignment, &self.broker.cluster, leases),
            None => Vec::new(),
        }
    }
}
