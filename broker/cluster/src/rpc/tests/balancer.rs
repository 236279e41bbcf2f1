use lockgate_log::PartitionTraffic;
use lockgate_services::control::ControlError;

use super::*;

/// Reports one partition, and allows only dry runs.
pub(super) struct DryRunsOnly;

fn refusal() -> ControlError {
    ControlError { code: ResponseError::LeaderNotAvailable, reason: "partitions are moving".to_owned() }
}

impl BalancerHandler for DryRunsOnly {
    fn take_traffic(&self) -> TrafficReport {
        let id = PartitionId { topic: Uuid::from_u128(1), index: 2 };
        let partitions = vec![(id, PartitionTraffic { writes: 3, bytes_in: 4, bytes_out: 5 })];
        TrafficReport { elapsed: Duration::from_secs(5), partitions }
    }

    fn rebalance(self: Arc<Self>, dry_run: bool) -> BoxFuture<'static, Result<Bytes, ControlError>> {
        ready(if dry_run { Ok(vec![b' '; 5_000_000].into()) } else { Err(refusal()) }).boxed()
    }
}

#[tokio::test]
async fn traffic_large_plans_and_refusals_reach_the_caller() {
    let cluster = Cluster::new().await;
    let caller = cluster.broker().await;
    let called = cluster.broker().await;
    assert_eq!(caller.mesh.take_traffic(&called.address).await.expect("an answer"), DryRunsOnly.take_traffic());
    let plan = caller.mesh.rebalance(&called.address, true).await.expect("an answer");
    assert_eq!(plan.map(|plan| plan.len()), Ok(5_000_000), "above gRPC's default limit");
    assert_eq!(caller.mesh.rebalance(&called.address, false).await.expect("an answer"), Err(refusal()));
    tokio::join!(caller.stop(), called.stop());
}
