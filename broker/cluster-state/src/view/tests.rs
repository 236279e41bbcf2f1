use std::time::Duration;

use super::testing::{broker_1_of_3, view};
use super::*;

fn own() -> (StrBytes, i32) {
    (StrBytes::from_static_str("own.example"), 1234)
}

fn ids(nodes: &[Node]) -> Vec<BrokerId> {
    nodes.iter().map(|node| node.id).collect()
}

#[test]
fn nodes_have_addresses_of_the_listener() {
    let membership = broker_1_of_3();
    let nodes = membership.nodes("clients", &own());
    assert_eq!(ids(&nodes), [1, 2, 3]);
    let rack = |at: usize| nodes[at].rack.as_deref();
    assert_eq!((rack(0), rack(1), rack(2)), (Some("a"), Some("b"), None));
    assert_eq!((&*nodes[1].host, nodes[1].port), ("broker-2.example", 9092));
    assert_eq!(ids(&membership.nodes("internal", &own())), [1, 2]);
    assert_eq!(membership.node(2, "internal", &own()).map(|node| node.port), Some(9093));
    assert_eq!(membership.node(3, "internal", &own()), None, "it has no such listener");
    assert_eq!(membership.node(9, "clients", &own()), None);
    assert_eq!((membership.controller("clients"), membership.controller("nothing")), (2, 1));
}

#[test]
fn nodes_without_view_contain_this_broker() {
    let membership = Membership::in_cluster(Arc::new(|_| false));
    assert_eq!(ids(&membership.nodes("clients", &own())), [] as [BrokerId; 0], "without an id");
    assert_eq!(membership.replica_without_leader(0), None);
    membership.update(Some(7), Arc::default());
    assert_eq!(ids(&membership.nodes("clients", &own())), [7]);
    assert_eq!(membership.node(7, "clients", &own()).map(|node| node.port), Some(1234));
    assert_eq!((membership.controller("clients"), membership.replica_without_leader(5)), (7, Some(7)));
}

#[test]
fn leader_of_prefers_the_highest_epoch() {
    let membership = broker_1_of_3();
    let leader = |id, epoch| Some(Leader { id, epoch });
    for (shard, open, expected, why) in [
        (1, Some(5), leader(1, 5), "this broker's, open"),
        (1, None, None, "this broker's, still being opened"),
        (2, None, leader(2, 7), "another broker's"),
        (2, Some(6), leader(2, 7), "another broker's, with an old handle here"),
        (2, Some(8), leader(1, 8), "taken over from another broker, and the view is outdated"),
        (3, None, None, "no owner"),
        (3, Some(2), leader(1, 2), "opened here, and the view is outdated"),
        (9, None, None, "unknown"),
    ] {
        assert_eq!(membership.leader_of(Some(shard), open), expected, "{why}");
    }
    assert_eq!(membership.leader_of(None, None), None);
}

#[test]
fn may_read_requires_a_lease() {
    let membership = broker_1_of_3();
    assert!(membership.may_read(1) && !membership.may_read(2));
}

#[test]
fn update_counts_brokers_lost_without_draining() {
    let membership = broker_1_of_3();
    let without = |id: BrokerId, before: &View| {
        let mut view = before.clone();
        view.brokers.remove(&id);
        Arc::new(view)
    };
    let mut draining = (*view()).clone();
    draining.brokers.get_mut(&3).expect("one of three").draining = true;
    assert_eq!(membership.update(Some(1), Arc::new(draining.clone())), 0);
    let two = without(3, &draining);
    assert_eq!(membership.update(Some(1), two.clone()), 0, "it had handed its shards over");
    assert_eq!(membership.update(Some(1), without(2, &two)), 1);
    assert_eq!(membership.lost_within(Duration::MAX), [(2, Address::from("broker-2:9999"))]);
    assert!(membership.lost_within(Duration::ZERO).is_empty());
    assert_eq!(membership.update(Some(1), view()), 0);
    assert!(membership.lost_within(Duration::MAX).is_empty(), "it has returned");
}

#[test]
fn single_broker_leads_all_partitions() {
    let membership = Membership::single_broker(4);
    assert!(membership.is_single_broker() && membership.may_read(0) && membership.may_read(7));
    assert_eq!((membership.controller("any"), membership.ids()), (4, vec![4]));
    let node = Node { id: 4, host: own().0, port: 1234, rack: None };
    assert_eq!(membership.nodes("any", &own()), std::slice::from_ref(&node));
    assert_eq!((membership.node(4, "any", &own()), membership.node(5, "any", &own())), (Some(node), None));
    assert_eq!(membership.leader_of(None, Some(3)), Some(Leader { id: 4, epoch: 3 }));
    assert_eq!((membership.leader_of(None, None), membership.replica_without_leader(8)), (None, Some(4)));
}

#[test]
fn lost_broker_is_listed_until_its_shards_have_owners() {
    let membership = broker_1_of_3();
    let mut next = (*view()).clone();
    let shard = next.shards.remove(&2).expect("broker 2 owns it");
    next.brokers.retain(|id, _| *id == 1);
    membership.update(Some(1), Arc::new(next.clone()));
    assert_eq!(ids(&membership.nodes("clients", &own())), [1, 2], "broker 3 had no shard");
    assert_eq!((membership.ids(), membership.node(2, "clients", &own())), (vec![1], None));
    next.shards.insert(2, crate::ShardView { owner: 1, ..shard });
    membership.update(Some(1), Arc::new(next));
    assert_eq!(ids(&membership.nodes("clients", &own())), [1]);
}

#[test]
fn last_broker_of_a_stopping_cluster_lists_the_others() {
    let membership = broker_1_of_3();
    let mut last = (*view()).clone();
    last.brokers.retain(|id, _| *id == 1);
    for shard in last.shards.values_mut() {
        shard.owner = 1;
    }

    // The others have left before the last one begins to stop.
    for (is_draining, listed) in [(false, vec![1]), (true, vec![1, 2, 3]), (false, vec![1])] {
        last.brokers.get_mut(&1).expect("it is left").draining = is_draining;
        membership.update(Some(1), Arc::new(last.clone()));
        assert_eq!(ids(&membership.nodes("clients", &own())), listed);
    }
}
