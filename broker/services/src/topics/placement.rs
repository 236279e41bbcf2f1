//! The shards of new partitions in a cluster that is balanced by load.

use std::collections::BTreeMap;

use lockgate_catalog::CatalogImage;
use lockgate_cluster_state::View;
use lockgate_cluster_state::balancer::{OwnedShard, place_partitions};

/// Chooses the shards of `count` new partitions, using one shard of each broker. `current_shards` has those of the topic's
/// existing partitions.
///
/// Returns `None` while shards are about to change owners. The caller then spreads the partitions over all shards, because the
/// chosen ones might end up on the same broker.
pub(super) fn on_each_broker(
    image: &CatalogImage,
    view: &View,
    current_shards: &[u32],
    count: usize,
) -> Option<Vec<u32>> {
    // Count the shards of each broker as the controller does when it spreads them. That includes the controller's own shard 0.
    let mut shard_counts = BTreeMap::new();
    for (&id, broker) in &view.brokers {
        if !broker.draining {
            let is_controller = view.controller_id == Some(id);
            shard_counts.insert(id, if is_controller { 1 } else { 0 });
        }
    }

    let mut shards = Vec::new();
    for shard in 1..=image.data_shards {
        // A shard without an owner is about to get one.
        let owner = view.shards.get(&shard)?.owner;
        // A draining owner is not in `shard_counts`, and is about to lose the shard.
        let owner_shard_count = shard_counts.get_mut(&owner)?;
        *owner_shard_count += 1;

        let partitions = image.shard_loads.get(&shard).map_or(0, |count| count.unsigned_abs());
        shards.push(OwnedShard { shard, owner, zone: &view.brokers[&owner].zone, partitions });
    }

    let controller_has_data_shard = shards.iter().any(|shard| Some(shard.owner) == view.controller_id);
    let max_shards_per_broker = if controller_has_data_shard {
        // The controller moves shards until the brokers' counts differ by at most one.
        shard_counts.values().min()? + 1
    } else {
        // The controller takes a shard for itself from any broker that has two.
        1
    };
    let will_shards_move = shard_counts.values().any(|shard_count| *shard_count > max_shards_per_broker);
    if will_shards_move {
        return None;
    }

    place_partitions(&shards, current_shards, count)
}

#[cfg(test)]
mod tests {
    use lockgate_cluster_state::{BrokerId, BrokerView, Incarnation, ShardView};

    use super::*;

    /// Three brokers, of which 0 is the controller, and the owners of four shards.
    fn placed(owners: &[BrokerId], draining: Option<BrokerId>) -> Option<Vec<u32>> {
        let incarnation = Incarnation(uuid::Uuid::nil());
        let broker = |id| BrokerView {
            incarnation,
            machine: "".into(),
            address: "broker:9094".into(),
            listeners: Vec::new().into(),
            zone: format!("zone-{id}").into(),
            metrics: None,
            draining: draining == Some(id),
        };
        let view = View {
            controller_id: Some(0),
            brokers: (0..3).map(|id| (id, broker(id))).collect(),
            shards: (1..)
                .zip(owners)
                .map(|(shard, &owner)| (shard, ShardView { owner, incarnation, epoch: 1 }))
                .collect(),
            ..View::default()
        };
        on_each_broker(&CatalogImage { data_shards: 4, ..CatalogImage::default() }, &view, &[], 6)
    }

    #[test]
    fn new_partitions_go_to_one_shard_of_each_broker_unless_shards_are_about_to_move() {
        assert_eq!(placed(&[0, 1, 1, 2], None), Some(vec![1, 3, 4, 1, 3, 4]));
        assert_eq!(placed(&[0, 0, 1, 1], Some(2)), Some(vec![2, 4, 2, 4, 2, 4]), "a drained broker gets none");
        assert_eq!(placed(&[0, 1, 1, 2], Some(2)), None, "a drain");
        assert_eq!(placed(&[0, 1, 2], None), None, "a failover");
        assert_eq!(placed(&[0, 0, 1, 2], None), None, "a broker has just joined");
        assert_eq!(placed(&[1, 1, 2, 2], None), None, "the controller is about to get a shard");
    }
}
