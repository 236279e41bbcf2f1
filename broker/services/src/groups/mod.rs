//! Operations on groups that need the state of the cluster as well as the group coordinator.

mod share_broker;
mod share_requests;

use std::time::Duration;

pub use self::share_requests::ShareRequests;
use crate::cluster::{ClusterServices, CoordinatorKey};

/// librdkafka's 15 minutes, plus a margin.
const CLIENT_COORDINATOR_CACHE_TIME: Duration = Duration::from_secs(20 * 60);
const CHECKS_IN_A_ROW_FOR_STALL: u32 = 3;
const STALL_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Waits until a client that has sent AddOffsetsToTxn looks stuck, which may be never. The caller can then close its connection.
///
/// librdkafka waits forever for a coordinator that has left, and looks up the new one only when a connection opens or closes.
/// So a client looks stuck if, for several checks in a row, a broker has left lately and the group has a coordinator again.
pub async fn wait_for_stalled_offset_commit(cluster: &ClusterServices, group: &str) {
    let mut checks_in_a_row = 0;
    while checks_in_a_row < CHECKS_IN_A_ROW_FOR_STALL {
        tokio::time::sleep(STALL_CHECK_INTERVAL).await;
        let has_coordinator = cluster.coordinator_of(CoordinatorKey::Group(group)).is_some();
        let has_broker_left = cluster.membership.had_departure_within(CLIENT_COORDINATOR_CACHE_TIME);
        if has_coordinator && has_broker_left {
            checks_in_a_row += 1;
        } else {
            checks_in_a_row = 0;
        }
    }
}
