//! Bytes of records between clients and this broker, by their zones.

use std::sync::Arc;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::{Registry, Unit};

/// Where a client is. Clients choose their rack, so only names from the cluster's settings become labels.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientZone {
    /// The zone of a broker or of a configured subnet.
    Named(Arc<str>),
    /// The client's rack is no such zone.
    Other,
    /// The client has no rack, and its address is in no configured subnet.
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ZoneLabels {
    direction: &'static str,
    broker_zone: Arc<str>,
    client_zone: Arc<str>,
    /// The locality follows from the two zones. It is a label of its own because PromQL cannot compare labels.
    locality: &'static str,
}

#[derive(Clone, Default)]
pub(super) struct ZoneBytes(Family<ZoneLabels, Counter>);

impl ZoneBytes {
    pub(super) fn register(&self, registry: &mut Registry) {
        let help = "Bytes of record batches appended and read by clients, by the zones of broker and client";
        registry.register_with_unit("lockgate_zone", help, Unit::Bytes, self.0.clone());
    }

    /// The counters of a broker in this zone.
    pub(super) fn of(&self, broker_zone: &str) -> ZoneTraffic {
        let traffic = ZoneTraffic {
            bytes: self.clone(),
            broker_zone: broker_zone.into(),
            other: "other".into(),
            unknown: "unknown".into(),
        };
        // They exist before the first record, so that Prometheus sees them increase from 0.
        for client in [ClientZone::Named(broker_zone.into()), ClientZone::Unknown] {
            traffic.count_produced(&client, 0);
            traffic.count_fetched(&client, 0);
        }
        traffic
    }
}

/// The counters of a broker with a zone.
pub struct ZoneTraffic {
    bytes: ZoneBytes,
    broker_zone: Arc<str>,
    other: Arc<str>,
    unknown: Arc<str>,
}

impl ZoneTraffic {
    pub fn broker_zone(&self) -> &Arc<str> {
        &self.broker_zone
    }

    pub fn count_produced(&self, client: &ClientZone, bytes: u64) {
        self.count("produced", client, bytes);
    }

    pub fn count_fetched(&self, client: &ClientZone, bytes: u64) {
        self.count("fetched", client, bytes);
    }

    fn count(&self, direction: &'static str, client: &ClientZone, bytes: u64) {
        let (client_zone, locality) = match client {
            ClientZone::Named(zone) if *zone == self.broker_zone => (zone, "same_zone"),
            ClientZone::Named(zone) => (zone, "cross_zone"),
            ClientZone::Other => (&self.other, "cross_zone"),
            ClientZone::Unknown => (&self.unknown, "unknown"),
        };
        let broker_zone = Arc::clone(&self.broker_zone);
        let client_zone = Arc::clone(client_zone);
        self.bytes.0.get_or_create(&ZoneLabels { direction, broker_zone, client_zone, locality }).inc_by(bytes);
    }
}
