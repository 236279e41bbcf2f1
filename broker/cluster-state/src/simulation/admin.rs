//! Tests of administration: status, draining, and starts of the whole cluster.

use std::collections::BTreeMap;

use super::super::{BrokerId, ClusterDescription, Event};
use super::cluster::{ScenarioAction, Setup, SimulatedCluster};

fn cluster_description(cluster: &mut SimulatedCluster) -> Option<ClusterDescription> {
    let controller_changes =
        |host: &super::host::Host| host.node.as_ref().is_some_and(|node| node.controller_epoch().is_some());
    let controller = cluster.hosts.iter().position(controller_changes)?;
    let now = cluster.now(controller);
    cluster.hosts[controller].node.as_mut()?.describe(now, &BTreeMap::from([(2, 7)]))
}

/// Runs until the controller reports a balanced cluster, and `broker` has shards or not.
fn wait_until_balanced(
    cluster: &mut SimulatedCluster,
    broker: Option<BrokerId>,
    has_shards: bool,
) -> ClusterDescription {
    let has = |described: &ClusterDescription| described.shards.iter().any(|shard| shard.owner == broker) == has_shards;
    let healthy = |cluster: &mut SimulatedCluster| {
        cluster_description(cluster).is_some_and(|found| found.balanced && has(&found))
    };
    let end = cluster.time + 120_000;
    let reached = cluster.run(end, healthy);
    let found = cluster_description(cluster).expect("a controller");
    assert!(reached, "{:?}, {found:?}", cluster.failure);
    found
}

#[test]
fn drained_broker_gets_no_shards_until_resumed() {
    for seed in 0..6 {
        let mut cluster = SimulatedCluster::new(Setup { seed, brokers: 3, shards: 6 });
        let before = wait_until_balanced(&mut cluster, None, false);
        assert_eq!((before.brokers.len(), before.shards.len(), before.shards[2].partitions), (3, 7, 7));
        // In half of the runs, this broker is the controller.
        let id = before.shards[seed as usize % 2].owner;
        let host = (0..3).find(|host| cluster.hosts[*host].node.as_ref().is_some_and(|node| node.id() == id));
        let host = host.expect("it is registered");
        cluster.event(host, Event::Drain);
        let drained = wait_until_balanced(&mut cluster, id, false);
        assert!(drained.brokers.iter().any(|broker| Some(broker.id) == id && broker.draining), "{drained:?}");
        cluster.run_for(60_000);
        assert!(cluster.hosts[host].drained && cluster.hosts[host].handles.is_empty(), "it got shards back by itself");
        cluster.event(host, Event::Resume);
        wait_until_balanced(&mut cluster, id, true);
        assert!(!cluster.hosts[host].drained);
    }
}

/// The brokers are killed for even seeds, and stopped for odd ones.
#[test]
fn restarted_cluster_becomes_balanced() {
    for seed in 0..40_u64 {
        let brokers = 1 + seed as usize % 3;
        let mut cluster = SimulatedCluster::new(Setup { seed, brokers, shards: 4 });
        wait_until_balanced(&mut cluster, None, false);
        let end = |host| if seed.is_multiple_of(2) { ScenarioAction::Kill(host) } else { ScenarioAction::Stop(host) };
        for host in 0..brokers {
            cluster.schedule(50 * host as u64, end(host));
        }
        cluster.run_for(seed * 700);
        // One broker takes all shards over before the others start.
        cluster.schedule(0, ScenarioAction::Start(0));
        cluster.run_for(200);
        let alone = wait_until_balanced(&mut cluster, None, false);
        assert!(alone.shards.iter().all(|shard| shard.owner.is_some()), "seed {seed}: {alone:?}");
        for host in 1..brokers {
            cluster.schedule(0, ScenarioAction::Start(host));
        }
        cluster.run_for(200);
        assert_eq!(wait_until_balanced(&mut cluster, None, false).shards.len(), 5, "seed {seed}");
    }
}
