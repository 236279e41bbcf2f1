use bytes::Bytes;
use lockgate_auth::quota::{QuotaShare, QuotaUsage};
use lockgate_auth::{Principal, Session};
use lockgate_cluster_state::Incarnation;
use lockgate_log::store::PartitionId;
use lockgate_services::peers::RelayedRequest;
use uuid::Uuid;

use super::Cluster;

#[tokio::test]
async fn admin_requests_return_remote_responses() {
    let cluster = Cluster::new().await;
    let asked = cluster.broker().await;
    let knows = cluster.broker().await;
    assert_eq!(asked.mesh.describe_status(&knows.address).await.expect("an answer"), None, "it is not the controller");
    let status = Bytes::from_static(b"{}");
    *knows.handler.status.lock() = Some(status.clone());
    assert_eq!(asked.mesh.describe_status(&knows.address).await.expect("an answer"), Some(status));
    assert_eq!(asked.mesh.drain(&knows.address, true).await.expect("an answer"), Ok(()));
    let refused = asked.mesh.drain(&knows.address, false).await.expect("an answer");
    assert_eq!(refused, Err("it was not drained".to_owned()));
    let usages = [QuotaUsage { quota: 3, used: 0.5, throttled: true }];
    let parts = asked.mesh.share_quotas(&knows.address, Incarnation(Uuid::nil()), &usages).await.expect("an answer");
    assert_eq!(parts, [QuotaShare { quota: 3, fraction: 0.25 }]);
    let id = |index| PartitionId { topic: Uuid::from_u128(1), index };
    let ends = asked.mesh.high_watermarks(&knows.address, vec![id(7), id(0), id(2)]).await.expect("an answer");
    assert_eq!(ends, [(id(2), 2..20), (id(7), 7..70)]);
    let session = Session {
        principal: Principal::user("admin"),
        host: std::net::IpAddr::from([127, 0, 0, 1]),
        listener: "clients".into(),
    };
    let relayed = RelayedRequest { session, api_key: 16, version: 5, body: Bytes::from_static(b"which groups?") };
    let answered = asked.mesh.answer_client(&knows.address, &relayed).await.expect("an answer");
    assert_eq!(answered, Ok(relayed.body.clone()));
    let refused =
        asked.mesh.answer_client(&knows.address, &RelayedRequest { version: 4, ..relayed }).await.expect("an answer");
    assert!(refused.is_err_and(|reason| reason.contains("127.0.0.1") && reason.contains("clients")));
    asked.stop().await;
    knows.stop().await;
}
