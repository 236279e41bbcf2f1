use tokio::io::AsyncReadExt;

use super::*;

#[tokio::test]
async fn messages_between_three_brokers_arrive_in_order() {
    let cluster = Cluster::new().await;
    let mut brokers = [cluster.broker().await, cluster.broker().await, cluster.broker().await];
    let addresses = [0, 1, 2].map(|index| brokers[index].address.clone());
    for broker in &brokers {
        for to in addresses.iter().filter(|to| **to != broker.address) {
            for round in 0..20 {
                broker.mesh.send(to.clone(), ask(round));
            }
        }
    }
    for broker in &mut brokers {
        let mut next = std::collections::HashMap::new();
        for _ in 0..40 {
            let (from, message) = broker.next().await;
            let round = next.entry(from).or_insert(0);
            assert_eq!(message, ask(*round));
            *round += 1;
        }
        assert_eq!(next.len(), 2);
        assert!(addresses.iter().all(|from| *from == broker.address || next.contains_key(from)));
    }
    for broker in brokers {
        broker.stop().await;
    }
}

#[tokio::test]
async fn messages_reach_restarted_broker() {
    let cluster = Cluster::new().await;
    let one = cluster.broker().await;
    let mut two = cluster.broker().await;
    until_one_arrives(&one, &mut two).await;
    let address = two.address.clone();
    let mut refusals = one.mesh.refusals();
    two.stop().await;
    // No message is needed to notice the end.
    assert_eq!(timeout(LONG, refusals.recv()).await.expect("a report"), Ok(address.clone()));
    for round in 0..200 {
        one.mesh.send(address.clone(), ask(round));
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let mut again = cluster.broker_at(&address).await;
    until_one_arrives(&one, &mut again).await;
}

#[tokio::test]
async fn unresponsive_broker_delays_no_other_broker() {
    let cluster = Cluster::new().await;
    let one = cluster.broker().await;
    let mut two = cluster.broker().await;
    let mute = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address: Address = mute.local_addr().expect("bound").to_string().into();
    // Accepts connections and the first bytes, but never responds.
    let connections = tokio::spawn(async move {
        let mut held = Vec::new();
        while held.len() < 2 {
            let (mut stream, _) = mute.accept().await.expect("a connection");
            let _ = stream.read(&mut [0; 16]).await;
            held.push(stream);
        }
    });
    for round in 0..10_000 {
        one.mesh.send(address.clone(), ask(round));
    }
    until_one_arrives(&one, &mut two).await;
    let refreshed = async {
        while !connections.is_finished() {
            one.mesh.send(address.clone(), ask(0));
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(LONG, refreshed).await.expect("the first connection is closed");
    one.stop().await;
}

#[tokio::test]
async fn connections_of_unused_brokers_are_removed() {
    let cluster = Cluster::new().await;
    let mut two = cluster.broker().await;
    let timeouts = PeerTimeouts { unused: Duration::from_millis(200), ..PeerTimeouts::default() };
    let mesh = PeerMesh::with_timeouts("own:1".into(), cluster.tls().await, CancellationToken::new(), timeouts);
    for round in 0..3 {
        mesh.send(two.address.clone(), ask(round));
        assert_eq!(two.next().await, ("own:1".into(), ask(round)));
        let forgotten = async {
            while mesh.brokers() > 0 {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        timeout(LONG, forgotten).await.expect("forgotten");
    }
}

#[tokio::test]
async fn mesh_limits_number_of_brokers() {
    let cluster = Cluster::new().await;
    let stop = CancellationToken::new();
    let mesh = PeerMesh::new("own:1".into(), cluster.tls().await, stop.clone());
    stop.cancel();
    for number in 0..2 * lockgate_common::limits::PEER_BROKERS {
        mesh.send(format!("broker-{number}.invalid:1").into(), ask(0));
    }
    assert_eq!(mesh.brokers(), lockgate_common::limits::PEER_BROKERS);
    timeout(LONG, mesh.stopped()).await.expect("it ends");
}
