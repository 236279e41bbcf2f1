use lockgate_log::EndMarker;

use super::*;

fn marker_request() -> MarkerRequest {
    let marker = EndMarker {
        producer_id: 7,
        producer_epoch: 3,
        coordinator_epoch: 5,
        commit: true,
        attempt: 9,
        decided_ms: None,
    };
    MarkerRequest { topic: "orders".into(), partition: 4, marker }
}

fn verify_request() -> VerifyPartitionsRequest {
    let partitions = [("orders".into(), [0, 4].into())].into();
    VerifyPartitionsRequest { id: "till".into(), producer: (7, 3), partitions, add: true }
}

#[tokio::test]
async fn write_marker_returns_remote_outcome() {
    let cluster = Cluster::new().await;
    let one = cluster.broker().await;
    let two = cluster.broker().await;
    for outcome in [MarkerOutcome::Written, MarkerOutcome::Retry, MarkerOutcome::Fenced] {
        *two.handler.marked.lock() = Box::new(move |asked| {
            assert_eq!(asked, marker_request());
            async move { outcome }.boxed()
        });
        assert_eq!(one.mesh.write_marker(&two.address, &marker_request()).await, outcome);
    }
    *two.handler.marked.lock() = Box::new(|_| async { panic!("on purpose") }.boxed());
    assert_eq!(one.mesh.write_marker(&two.address, &marker_request()).await, MarkerOutcome::Retry);

    let address = two.address.clone();
    two.stop().await;
    assert_eq!(one.mesh.write_marker(&address, &marker_request()).await, MarkerOutcome::Retry, "no broker listens");
    let two = cluster.broker_at(&address).await;
    assert_eq!(one.mesh.write_marker(&two.address, &marker_request()).await, MarkerOutcome::Written);
}

#[tokio::test]
async fn add_or_verify_returns_coordinators_response() {
    let cluster = Cluster::new().await;
    let one = cluster.broker().await;
    let two = cluster.broker().await;
    assert_eq!(one.mesh.add_or_verify(&two.address, &verify_request()).await, Ok(verify_request().partitions));
    let answers = [
        Ok(TransactionPartitions::new()),
        Err(ResponseError::ProducerFenced),
        Err(ResponseError::NotCoordinator),
        Err(ResponseError::ConcurrentTransactions),
    ];
    for answer in answers {
        let given = answer.clone();
        *two.handler.asked.lock() = Box::new(move |asked| {
            assert_eq!(asked, verify_request());
            let given = given.clone();
            async move { given }.boxed()
        });
        assert_eq!(one.mesh.add_or_verify(&two.address, &verify_request()).await, answer);
    }
    let address = two.address.clone();
    two.stop().await;
    let answer = one.mesh.add_or_verify(&address, &verify_request()).await;
    assert_eq!(answer, Err(ResponseError::CoordinatorNotAvailable));
}

#[tokio::test]
async fn requests_after_timeout_use_new_connection() {
    let cluster = Cluster::new().await;
    let two = cluster.broker().await;
    *two.handler.marked.lock() = Box::new(|_| std::future::pending().boxed());
    *two.handler.asked.lock() = Box::new(|_| std::future::pending().boxed());
    let timeouts = PeerTimeouts { ask: Duration::from_millis(500), ..PeerTimeouts::default() };
    let mesh = PeerMesh::with_timeouts("own:1".into(), cluster.tls().await, CancellationToken::new(), timeouts);
    assert_eq!(mesh.write_marker(&two.address, &marker_request()).await, MarkerOutcome::Retry);
    let late = mesh.add_or_verify(&two.address, &verify_request()).await;
    assert_eq!(late, Err(ResponseError::CoordinatorNotAvailable));
    *two.handler.marked.lock() = Box::new(|_| async { MarkerOutcome::Written }.boxed());
    assert_eq!(mesh.write_marker(&two.address, &marker_request()).await, MarkerOutcome::Written);
}
