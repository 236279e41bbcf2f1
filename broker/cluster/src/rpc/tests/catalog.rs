use bytes::Bytes;
use lockgate_catalog::CatalogError;

use super::*;

fn proposal() -> CatalogProposal {
    CatalogProposal { version: 41, records: vec![Bytes::from_static(b"{}"), Bytes::from(vec![7; 3 << 20])] }
}

#[tokio::test]
async fn propose_returns_version_or_known_reason() {
    let cluster = Cluster::new().await;
    let one = cluster.broker().await;
    let two = cluster.broker().await;
    two.on_proposal(|proposed| async move {
        assert_eq!(proposed, proposal());
        Ok(42)
    });
    assert!(matches!(one.mesh.propose(&two.address, proposal()).await, Ok(42)));
    two.on_proposal(|_| async { Err(ProposeError::Outdated(50)) });
    assert!(matches!(one.mesh.propose(&two.address, proposal()).await, Err(ProposeError::Outdated(50))));
    two.on_proposal(|_| async { Err(ProposeError::NoController("not me".into())) });
    let refused = one.mesh.propose(&two.address, proposal()).await;
    assert!(matches!(&refused, Err(ProposeError::NoController(reason)) if reason == "not me"), "{refused:?}");
    two.on_proposal(|_| async { panic!("on purpose") });
    let unknown = one.mesh.propose(&two.address, proposal()).await;
    assert!(matches!(unknown, Err(ProposeError::Unknown(_))), "{unknown:?}");

    let large = CatalogProposal { version: 1, records: vec![Bytes::from(vec![0; 9 << 20])] };
    let refused = one.mesh.propose(&two.address, large).await;
    assert!(matches!(&refused, Err(ProposeError::NoController(reason)) if reason.contains("split it")), "{refused:?}");

    let address = two.address.clone();
    two.stop().await;
    let unreachable = one.mesh.propose(&address, proposal()).await;
    assert!(matches!(unreachable, Err(ProposeError::NoController(_))), "{unreachable:?}");
    let two = cluster.broker_at(&address).await;
    assert!(matches!(one.mesh.propose(&two.address, proposal()).await, Ok(42)));
}

#[tokio::test]
async fn propose_without_response_has_unknown_outcome() {
    let cluster = Cluster::new().await;
    let two = cluster.broker().await;
    let (entered, mut deciding) = mpsc::unbounded_channel();
    two.on_proposal(move |_| {
        let _ = entered.send(());
        std::future::pending()
    });
    let timeouts = PeerTimeouts { propose: Duration::from_secs(2), ..PeerTimeouts::default() };
    let mesh = PeerMesh::with_timeouts("own:1".into(), cluster.tls().await, CancellationToken::new(), timeouts);
    let unknown = mesh.propose(&two.address, proposal()).await;
    assert!(deciding.try_recv().is_ok());
    let late = |reason: &str| reason.contains("in time");
    assert!(matches!(&unknown, Err(ProposeError::Unknown(CatalogError::Log(reason))) if late(reason)), "{unknown:?}");

    // The outcome is also unknown if the process stops during the request.
    let mesh = PeerMesh::new("own:1".into(), cluster.tls().await, CancellationToken::new());
    let address = two.address.clone();
    let (unknown, ()) = tokio::join!(mesh.propose(&address, proposal()), async {
        timeout(LONG, deciding.recv()).await.expect("the proposal is in progress");
        two.stop().await;
    });
    assert!(matches!(unknown, Err(ProposeError::Unknown(_))), "{unknown:?}");
}

#[tokio::test]
async fn watch_catalog_streams_snapshot_then_changes() {
    let cluster = Cluster::new().await;
    let one = cluster.broker().await;
    let two = cluster.broker().await;
    let record = |number: usize| Bytes::from(format!("{number:1000}"));
    let snapshot = CatalogUpdate { base: None, version: 100, records: (0..10_000).map(record).collect() };
    let change =
        |base: u64| CatalogUpdate { base: Some(base), version: base + 1, records: vec![record(base as usize)] };
    let huge = CatalogUpdate { base: Some(102), version: 103, records: vec![Bytes::from(vec![1; 5 << 20])] };
    two.updates.send(snapshot.clone()).expect("sent");
    let mut watch = one.mesh.watch_catalog(&two.address, 7);
    let mut next = async || timeout(LONG, watch.next()).await.expect("an update").expect("more").expect("no error");
    assert_eq!(next().await, snapshot);
    for update in [change(100), change(101), huge] {
        two.updates.send(update.clone()).expect("sent");
        assert_eq!(next().await, update);
    }
    assert_eq!(*two.handler.watched_from.lock(), Some(7));
    drop(two.updates.clone());

    // The second stream is empty, because the broker is no longer the controller.
    let mut none = one.mesh.watch_catalog(&two.address, 0);
    assert!(timeout(LONG, none.next()).await.expect("it ends").is_none());

    // The first stream ends when the controller stops.
    let address = two.address.clone();
    two.stop().await;
    let ended = timeout(LONG, watch.next()).await.expect("it ends");
    assert!(matches!(ended, None | Some(Err(PeerError::Broken { .. }))), "{ended:?}");
    let mut gone = one.mesh.watch_catalog(&address, 0);
    assert!(matches!(gone.next().await, Some(Err(PeerError::Unreachable { .. }))));
    assert!(gone.next().await.is_none());
}
