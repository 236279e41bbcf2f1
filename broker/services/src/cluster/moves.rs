//! Starts moves of partitions. Any broker can store a planned move in the catalog, and the controller then carries it out.
//!
//! A move takes a partition to another shard, and thereby to the broker that owns the new shard. A broker without a shard has to
//! get one first: see [`ClusterServices::provide_shards`].

use std::collections::{BTreeSet, HashMap};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use lockgate_catalog::moves::{MovePlan, MoveRefusal, MoveRequest};
use lockgate_catalog::{CatalogError, CatalogImage, ChangeError};
use lockgate_cluster_state::{BrokerId, View};
use lockgate_log::store::PartitionId;
use thiserror::Error;
use tokio::time::{Instant, sleep};

use super::ClusterServices;
use crate::limits;

/// Interval at which the owners of shards are checked.
const VIEW_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// A broker that has just joined gets one of the existing shards within this time, unless shards have recently changed owners.
const JOIN_TIME: Duration = Duration::from_secs(5);

/// Why no partition can be moved.
#[derive(Clone, Debug, Error)]
pub enum MoveError {
    #[error("cannot move partitions: this is a single broker, not a cluster")]
    SingleBroker,
    #[error(transparent)]
    Catalog(#[from] CatalogError),
}

impl MoveError {
    pub fn code(&self) -> ResponseError {
        match self {
            Self::SingleBroker => ResponseError::InvalidRequest,
            Self::Catalog(error) => error.code(),
        }
    }
}

impl ClusterServices {
    pub fn can_move_partitions(&self) -> Result<(), MoveError> {
        if self.membership.is_single_broker() {
            return Err(MoveError::SingleBroker);
        }
        Ok(())
    }

    /// Stores the requested moves in one catalog change. Results are in the order of the requests.
    pub async fn start_moves(
        &self,
        requests: &[MoveRequest],
        now_ms: i64,
    ) -> Result<Vec<Result<(), MoveRefusal>>, MoveError> {
        let partitions = requests.iter().map(|request| request.partition).collect();
        let damage_by_partition = self.logs.immovable(partitions).await;

        let planning = self.plan_moves(now_ms, |_image, plan| {
            requests.iter().map(|request| start_unless_damaged(plan, request, &damage_by_partition)).collect()
        });
        planning.await
    }

    /// Returns a replacement for [`MovePlan::start`] that refuses the damaged partitions among `ids`.
    ///
    /// Call this before [`Self::plan_moves`]: the search for damage is asynchronous, so it cannot run inside `decide`.
    pub async fn admit_moves(
        &self,
        ids: Vec<PartitionId>,
    ) -> impl Fn(&mut MovePlan, &MoveRequest) -> Result<(), MoveRefusal> {
        let damage_by_partition = self.logs.immovable(ids).await;
        move |plan, request| start_unless_damaged(plan, request, &damage_by_partition)
    }

    /// Lets `decide` fill a plan, stores the plan, and returns the result of `decide`.
    /// If another catalog change comes first, `decide` is called again with the newer image.
    pub async fn plan_moves<T: Send>(
        &self,
        now_ms: i64,
        decide: impl Fn(&CatalogImage, &mut MovePlan) -> T + Send + Sync,
    ) -> Result<T, MoveError> {
        self.can_move_partitions()?;

        let change = self.catalog.change(|image| {
            let mut plan = MovePlan::new(image, now_ms);
            let result = decide(image, &mut plan);
            Ok::<_, Infallible>((plan.into_records(), result))
        });
        Ok(change.await.map_err(|ChangeError::Catalog(error)| error)?)
    }

    /// Adds data shards until each of these brokers has one, or the time is up. Returns the last view.
    pub async fn provide_shards(&self, brokers: &BTreeSet<BrokerId>) -> Result<Arc<View>, MoveError> {
        self.can_move_partitions()?;

        let started = Instant::now();
        let mut has_added_shards = false;
        loop {
            let view = self.membership.view().unwrap_or_default();
            let shard_count = self.catalog.image().data_shards;
            let brokers_without_shard: Vec<_> = brokers.iter().copied().filter(|id| !has_shard(&view, *id)).collect();
            if brokers_without_shard.is_empty() || started.elapsed() >= limits::SHARD_WAIT {
                return Ok(view);
            }

            // Only the first addition may be forced by time. After it, the brokers wait for the shards that were added.
            let is_overdue = !has_added_shards && started.elapsed() >= JOIN_TIME;
            if let Some(total_shards) = raised_shard_count(&view, shard_count, &brokers_without_shard, is_overdue) {
                self.catalog.add_data_shards(total_shards).await?;
                has_added_shards = true;
            }
            sleep(VIEW_CHECK_INTERVAL).await;
        }
    }
}

/// Adds a move to the plan. A damaged partition is refused, because its move would never end.
fn start_unless_damaged(
    plan: &mut MovePlan,
    request: &MoveRequest,
    damage_by_partition: &HashMap<PartitionId, String>,
) -> Result<(), MoveRefusal> {
    match damage_by_partition.get(&request.partition) {
        Some(reason) => Err(MoveRefusal::Damaged(reason.clone())),
        None => plan.start(request),
    }
}

/// The total of data shards that gives each of `brokers` one, within the cluster's limit. `None` if it is better to wait.
fn raised_shard_count(view: &View, shard_count: u32, brokers: &[BrokerId], is_overdue: bool) -> Option<u32> {
    // The controller may be about to give an unowned shard to one of these brokers, so wait for that first.
    let owned_shards = view.shards.len();
    if owned_shards < shard_count as usize {
        return None;
    }

    // The shards that are enough for the broker that is served last also serve the others.
    let new_shards = brokers.iter().map(|id| shards_to_add(view, *id, is_overdue)).max()?;
    if new_shards == 0 {
        return None;
    }
    Some((shard_count + new_shards).min(lockgate_common::limits::SHARDS))
}

/// Returns how many shards have to be added so that `broker` gets one, or 0 if none should be added now.
/// `is_overdue` means that the broker has not got an existing shard within [`JOIN_TIME`].
fn shards_to_add(view: &View, broker: BrokerId, is_overdue: bool) -> u32 {
    let queue = queue_for_new_shards(view);
    let Some(brokers_ahead) = queue.iter().position(|&id| id == broker) else {
        // The broker has left, or is giving up its shards ("draining").
        return 0;
    };

    // Shards are never removed, so prefer to wait for an existing one.
    if may_get_existing_shard(view, broker) && !is_overdue {
        return 0;
    }

    // Each broker ahead in the queue takes one new shard before this broker gets its own.
    brokers_ahead as u32 + 1
}

/// The brokers without a data shard, in the order in which they get new shards: by id, but with the controller last, because
/// it already owns the catalog's shard.
fn queue_for_new_shards(view: &View) -> Vec<BrokerId> {
    let mut queue: Vec<_> = eligible_brokers(view).filter(|&id| !has_shard(view, id)).collect();
    if let Some(position) = queue.iter().position(|&id| view.controller_id == Some(id)) {
        let controller = queue.remove(position);
        queue.push(controller);
    }
    queue
}

/// Whether an even spread of the existing data shards gives one to this broker.
fn may_get_existing_shard(view: &View, broker: BrokerId) -> bool {
    let broker_count = eligible_brokers(view).count();
    if view.controller_id == Some(broker) {
        // The controller is served last, so there has to be a shard for every broker.
        view.shards.len() >= broker_count
    } else {
        // A shard for every broker except the controller is enough.
        view.shards.len() >= broker_count - 1
    }
}

/// The brokers that accept shards, in the order of their ids.
fn eligible_brokers(view: &View) -> impl Iterator<Item = BrokerId> {
    view.brokers.iter().filter(|(_, broker)| !broker.draining).map(|(&id, _)| id)
}

fn has_shard(view: &View, broker: BrokerId) -> bool {
    view.shards.values().any(|shard| shard.owner == broker)
}

#[cfg(test)]
mod tests {
    use lockgate_cluster_state::view::testing::view;

    use super::*;

    const OVERDUE: bool = true;
    const JUST_JOINED: bool = false;

    #[test]
    fn enough_shards_are_added_for_a_broker_and_no_more() {
        let mut view = View::clone(&view());
        assert_eq!(shards_to_add(&view, 3, OVERDUE), 1);
        assert_eq!(shards_to_add(&view, 3, JUST_JOINED), 0);

        view.shards.remove(&2);
        assert_eq!(shards_to_add(&view, 2, JUST_JOINED), 2, "for broker 3, and then for the controller");
        assert_eq!(shards_to_add(&view, 9, OVERDUE), 0, "it has left");
    }
}
