//! Zones as clients see them (KIP-881, KIP-1123), and the zones of clients for the metrics.

use std::sync::Arc;

use kafka_protocol::messages::BrokerId;
use lockgate_auth::Session;
use lockgate_catalog::Topic;
use lockgate_cluster_state::view::Membership;
use lockgate_config::{Config, ZoneSubnet};
use lockgate_monitoring::metrics::{ClientZone, ZoneTraffic};

use crate::Services;

/// Kafka's value for a client that names no rack.
const NO_RACK: &str = "";

/// The replicas that clients see for a partition without a leader. If possible, this is a broker in the zone of the last leader,
/// because a classic consumer group rebalances when the racks of a partition's replicas change.
pub fn replicas_without_leader(membership: &Membership, topic: &Topic, index: i32) -> Vec<BrokerId> {
    let broker_in_zone = topic.shard(index).and_then(|shard| membership.broker_in_zone_of(shard));
    match broker_in_zone.or_else(|| membership.replica_without_leader(index)) {
        Some(id) => vec![BrokerId(id)],
        None => Vec::new(),
    }
}

/// Counts the bytes that a produce request has appended, by the zone of the producer.
pub fn count_produced(services: &Services, session: &Session, bytes: u64) {
    if let Some(traffic) = services.metrics.zone_traffic()
        && bytes > 0
    {
        // Unlike fetches, produce requests do not name the client's rack.
        traffic.count_produced(
            &client_zone(&services.config, &services.cluster.membership, traffic, session, NO_RACK),
            bytes,
        );
    }
}

/// The zone of a consumer; `None` if this broker has no zone.
pub fn consumer_zone(services: &Services, session: &Session, rack: &str) -> Option<ClientZone> {
    Some(client_zone(&services.config, &services.cluster.membership, services.metrics.zone_traffic()?, session, rack))
}

/// Finds the client's zone by its IP address, or else by the rack that it claims. The address wins because a rack may be wrong.
fn client_zone(
    config: &Config,
    membership: &Membership,
    traffic: &ZoneTraffic,
    session: &Session,
    rack: &str,
) -> ClientZone {
    let subnets = &config.cluster.zone_subnets;
    if let Some(zone) = ZoneSubnet::zone_of(subnets, session.host) {
        return ClientZone::Named(Arc::clone(zone));
    }
    if rack == NO_RACK {
        return ClientZone::Unknown;
    }

    // A rack counts as a zone only if the settings or one of the brokers name it.
    let mut configured_zones = std::iter::once(traffic.broker_zone()).chain(subnets.iter().map(|subnet| &subnet.zone));
    if let Some(zone) = configured_zones.find(|zone| zone.as_ref() == rack) {
        return ClientZone::Named(Arc::clone(zone));
    }
    if let Some(view) = membership.view()
        && let Some(broker) = view.brokers.values().find(|broker| &*broker.zone == rack)
    {
        return ClientZone::Named(Arc::clone(&broker.zone));
    }
    ClientZone::Other
}
