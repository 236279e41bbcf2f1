//! Starts moves of partitions. Any broker can store their intent in the catalog; the controller does the rest.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use lockgate_catalog::moves::{MovePlan, MoveRefusal, MoveRequest};
use lockgate_catalog::{CatalogError, CatalogImage, ChangeError};
use lockgate_cluster_state::{BrokerId, Feature, View};
use lockgate_log::store::PartitionId;
use thiserror::Error;
use tokio::time::{Instant, sleep};

use super::ClusterServices;
use crate::limits;

/// Interval at which the owners of shards are checked.
const VIEW_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Time in which a broker that has just joined gets one of the existing shards, unless those have just moved.
const JOIN_TIME: Duration = Duration::from_secs(5);

/// Why no partition can be moved.
#[derive(Clone, Debug, Error)]
pub enum MoveError {
    #[error("cannot move partitions: this is a single broker, not a cluster")]
    SingleBroker,
    #[error(
        "partitions cannot be moved yet: all brokers need a release that supports it, and after an upgrade the cluster \
         waits 15 minutes for a rollback; try again then"
    )]
    NotActive,
    #[error(transparent)]
    Catalog(#[from] CatalogError),
}

impl MoveError {
    pub fn code(&self) -> ResponseError {
        match self {
            Self::SingleBroker | Self::NotActive => ResponseError::InvalidRequest,
            Self::Catalog(error) => error.code(),
        }
    }
}

impl ClusterServices {
    pub fn can_move_partitions(&self) -> Result<(), MoveError> {
        if self.membership.is_single_broker() {
            return Err(MoveError::SingleBroker);
        }
        let is_active = self.membership.is_active(Feature::PartitionMoves)
            || self.catalog.image().has_format(Feature::PartitionMoves);
        if is_active { Ok(()) } else { Err(MoveError::NotActive) }
    }

    /// Stores the intents in one catalog change. Results are in the order of the requests.
    pub async fn start_moves(
        &self,
        requests: &[MoveRequest],
        now_ms: i64,
    ) -> Result<Vec<Result<(), MoveRefusal>>, MoveError> {
        let start = self.admit_moves(requests.iter().map(|request| request.partition).collect()).await;
        self.plan_moves(now_ms, |_, plan| requests.iter().map(|request| start(plan, request)).collect()).await
    }

    /// Returns [`MovePlan::start`] for these partitions, which refuses the damaged ones: their move would never end.
    pub async fn admit_moves(
        &self,
        ids: Vec<PartitionId>,
    ) -> impl Fn(&mut MovePlan, &MoveRequest) -> Result<(), MoveRefusal> {
        let damaged = self.logs.immovable(ids).await;
        move |plan, request| match damaged.get(&request.partition) {
            Some(reason) => Err(MoveRefusal::Damaged(reason.clone())),
            None => plan.start(request),
        }
    }

    /// Stores what `decide` adds to a plan. It is called again if another change came first.
    pub async fn plan_moves<T: Send>(
        &self,
        now_ms: i64,
        decide: impl Fn(&CatalogImage, &mut MovePlan) -> T + Send + Sync,
    ) -> Result<T, MoveError> {
        self.can_move_partitions()?;

        let changed = self.catalog.change(|image| {
            let mut plan = MovePlan::new(image, now_ms);
            let result = decide(image, &mut plan);
            let records = plan.into_records();
            let switches = !image.has_format(Feature::PartitionMoves) && !records.is_empty();
            Ok::<_, Infallible>((records, (result, switches)))
        });

        let (result, switched) = changed.await.map_err(|ChangeError::Catalog(error)| error)?;
        if switched {
            tracing::info!(format = 6, "cluster switched format");
        }
        Ok(result)
    }

    /// Adds data shards until each of these brokers has one, or the time is up. Returns the last view.
    pub async fn provide_shards(&self, brokers: &BTreeSet<BrokerId>) -> Result<Arc<View>, MoveError> {
        self.can_move_partitions()?;

        let started = Instant::now();
        let mut has_added = false;
        loop {
            let view = self.membership.view().unwrap_or_default();
            let count = self.catalog.image().data_shards;
            let lacking: Vec<_> = brokers.iter().copied().filter(|id| !has_shard(&view, *id)).collect();
            if lacking.is_empty() || started.elapsed() >= limits::SHARD_WAIT {
                return Ok(view);
            }

            // A shard without an owner may be on its way to one of them.
            if view.shards.len() >= count as usize {
                let is_overdue = !has_added && started.elapsed() >= JOIN_TIME;
                let more = lacking.iter().map(|id| shards_to_add(&view, *id, is_overdue)).max().unwrap_or(0);
                if more > 0 {
                    self.catalog.add_data_shards((count + more).min(lockgate_common::limits::SHARDS)).await?;
                    has_added = true;
                }
            }
            sleep(VIEW_CHECK_INTERVAL).await;
        }
    }
}

/// Returns how many new shards it takes for one to go to `broker`. They go to the brokers without one, and last to the
/// controller, which has shard 0.
fn shards_to_add(view: &View, broker: BrokerId, is_overdue: bool) -> u32 {
    let is_controller = |id: BrokerId| view.controller_id == Some(id);
    let accepting: Vec<_> = view.brokers.iter().filter(|(_, broker)| !broker.draining).map(|(id, _)| *id).collect();

    // Shards are never removed, so none is added while an even spread of the existing ones may still give the broker one.
    let shard_of_controller = if is_controller(broker) { 0 } else { 1 };
    let is_enough = view.shards.len() + shard_of_controller >= accepting.len();
    if !accepting.contains(&broker) || (is_enough && !is_overdue) {
        return 0;
    }

    let turn = |id: BrokerId| (is_controller(id), id);
    accepting.into_iter().filter(|&id| turn(id) <= turn(broker) && !has_shard(view, id)).count() as u32
}

fn has_shard(view: &View, broker: BrokerId) -> bool {
    view.shards.values().any(|shard| shard.owner == broker)
}

#[cfg(test)]
mod tests {
    use lockgate_cluster_state::view::testing::view;

    use super::*;

    #[test]
    fn enough_shards_are_added_for_a_broker_and_no_more() {
        let mut view = View::clone(&view());
        assert_eq!((shards_to_add(&view, 3, true), shards_to_add(&view, 3, false)), (1, 0));
        view.shards.remove(&2);
        assert_eq!(shards_to_add(&view, 2, false), 2, "for broker 3, and then for the controller");
        assert_eq!(shards_to_add(&view, 9, true), 0, "it has left");
    }
}
