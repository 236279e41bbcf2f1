//! Makes a produce request wait while one of its partitions is between two shards, so that the response names the new leader.
//!
//! A partition has *arrived* when its move has ended, but the new leader still needs a moment to open it.

use std::time::Duration;

use kafka_protocol::messages::ProduceRequest;
use lockgate_catalog::CatalogImage;
use lockgate_cluster_state::view::Membership;
use lockgate_common::clock::Clock;
use lockgate_log::store::PartitionId;
use lockgate_services::Services;
use tokio::time::{Instant, sleep, timeout_at};

use super::topic_of;

/// For how long after the start of a move, or after the arrival, requests wait instead of being refused. Refused clients back off
/// exponentially, and would return long after the move has finished.
pub(crate) const MOVE_WAIT: Duration = Duration::from_secs(2);
/// How often a request checks whether this broker has opened a partition that has arrived.
const OPEN_CHECK_INTERVAL: Duration = Duration::from_millis(5);

pub(crate) struct MoveWait {
    partitions: Vec<PartitionId>,
    deadline: Instant,
}

impl MoveWait {
    /// Returns `None` if the request does not have to wait.
    pub(crate) fn of(
        services: &Services,
        image: &CatalogImage,
        request: &ProduceRequest,
        version: i16,
    ) -> Option<Self> {
        // Most requests end here: no partition moves, and none has just arrived.
        let has_recent_move = !image.moves.running.is_empty()
            || image.moves.history.back().is_some_and(|last| time_left(&*services.clock, last.finished_ms).is_some());
        if !has_recent_move {
            return None;
        }

        let mut partitions = Vec::new();
        let mut longest_wait = Duration::ZERO;
        for data in &request.topic_data {
            let Ok(topic) = topic_of(image, data, version) else { continue };
            for id in data.partition_data.iter().map(|data| PartitionId { topic: topic.id, index: data.index }) {
                if let Some(remaining_time) = wait_time(services, image, id) {
                    partitions.push(id);
                    longest_wait = longest_wait.max(remaining_time);
                }
            }
        }
        if partitions.is_empty() {
            return None;
        }

        let client_timeout = Duration::from_millis(request.timeout_ms.max(0) as u64);
        Some(Self { partitions, deadline: Instant::now() + longest_wait.min(client_timeout) })
    }

    pub(crate) async fn wait(mut self, services: &Services) {
        let deadline = self.deadline;
        // After a timeout the request goes on, and the partitions that have not arrived refuse it, as during a failover.
        let _ = timeout_at(deadline, self.wait_for_arrivals(services)).await;
    }

    /// Waits until [`wait_time`] finds no reason to wait for any of the partitions.
    async fn wait_for_arrivals(&mut self, services: &Services) {
        let mut changes = services.cluster.catalog.watch();
        loop {
            let image = services.cluster.catalog.image();
            self.partitions.retain(|id| wait_time(services, &image, *id).is_some());
            if self.partitions.is_empty() {
                return;
            }

            let has_running_move = self.partitions.iter().any(|id| image.moves.running.contains_key(id));
            if has_running_move {
                // The end of a move is a change of the catalog.
                let is_catalog_closed = changes.changed().await.is_err();
                if is_catalog_closed {
                    return;
                }
            } else {
                // Nothing signals that this broker has opened a partition, so poll.
                sleep(OPEN_CHECK_INTERVAL).await;
            }
        }
    }
}

/// How much longer to wait for a partition that is moving from or to this broker, or has just arrived here.
/// Returns `None` for any other partition, for one that is open, and when the time is up.
fn wait_time(services: &Services, image: &CatalogImage, id: PartitionId) -> Option<Duration> {
    let since_ms = local_move_time_ms(&services.cluster.membership, image, id)?;
    let remaining_time = time_left(&*services.clock, since_ms)?;
    let is_open = services.cluster.logs.get(id).is_ok();
    if is_open { None } else { Some(remaining_time) }
}

/// When the partition's running move from or to this broker started, or else when the partition arrived here.
/// Returns `None` if the partition has not moved, or if its move does not concern this broker.
fn local_move_time_ms(membership: &Membership, image: &CatalogImage, id: PartitionId) -> Option<i64> {
    // This broker may read only the shards that it owns.
    let owns_shard = |shard| membership.may_read(shard);

    if let Some(running_move) = image.moves.running.get(&id) {
        let concerns_this_broker = owns_shard(running_move.from) || owns_shard(running_move.to);
        return concerns_this_broker.then_some(running_move.started_ms);
    }

    let placement = image.moves.placed(id)?;
    owns_shard(placement.shard).then_some(placement.moved_ms)
}

/// The rest of a [`MOVE_WAIT`] that began at `since_ms`, or `None` if it is over. `since_ms` comes from another broker's clock and
/// may be in the future, so the distance in either direction counts.
fn time_left(clock: &dyn Clock, since_ms: i64) -> Option<Duration> {
    let age = Duration::from_millis(clock.now_ms().abs_diff(since_ms));
    MOVE_WAIT.checked_sub(age)
}
