//! A cluster of three brokers, for tests.

use std::sync::Arc;

use uuid::Uuid;

use super::Membership;
use crate::{BrokerId, BrokerView, Incarnation, ListenerAddress, ShardView, View};

fn incarnation(id: BrokerId) -> Incarnation {
    Incarnation(Uuid::from_u128(id as u128))
}

/// Brokers 1, 2 and 3 in the zones a, b and none. All have the listener `clients` (9092), and 1 and 2 also `internal`
/// (9093). Broker 1 owns shard 1 in epoch 5, broker 2 owns shard 2 in epoch 7, and shard 3 has no owner. Broker 2 is
/// the controller.
pub fn view() -> Arc<View> {
    let broker = |id: BrokerId, zone: &str| {
        let listener =
            |name: &str, port| ListenerAddress { name: name.into(), host: format!("broker-{id}.example").into(), port };
        let mut listeners = vec![listener("clients", 9092)];
        if id != 3 {
            listeners.push(listener("internal", 9093));
        }
        let address = format!("broker-{id}:9999").into();
        let listeners = listeners.into();
        let zone = zone.into();
        let metrics = Some(format!("broker-{id}:9644").into());
        (
            id,
            BrokerView {
                incarnation: incarnation(id),
                machine: "".into(),
                address,
                listeners,
                zone,
                metrics,
                draining: false,
            },
        )
    };
    let shard = |shard, owner, epoch| (shard, ShardView { owner, incarnation: incarnation(owner), epoch });
    Arc::new(View {
        controller: 4,
        version: 1,
        controller_id: Some(2),
        brokers: [broker(1, "a"), broker(2, "b"), broker(3, "")].into(),
        shards: [shard(1, 1, 5), shard(2, 2, 7)].into(),
        ..View::default()
    })
}

/// Broker 1 of [`view`], with a lease for shard 1.
pub fn broker_1_of_3() -> Arc<Membership> {
    let membership = Membership::in_cluster(Arc::new(|shard| shard == 1));
    membership.update(Some(1), view());
    membership
}
