//! Bytes of records between clients and this broker, by their zones.

use std::sync::Arc;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;

/// Where a client is. Clients choose their rack, so only names from the cluster's settings become labels.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientZone {
    /// The zone of a broker or of a configured subnet.
    Named(Arc<str>),
    /// The client's rack names neither a broker's zone nor a subnet's.
    Other,
    /// The client has no rack, and its address is in no configured subnet.
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(super) struct ZoneLabels {
    direction: &'static str,
    broker_zone: Arc<str>,
    client_zone: Arc<str>,
    /// The locality follows from the two zones. It is a label of its own because PromQL cannot compare labels.
    locality: &'static str,
}

pub(super) type ZoneBytes = Family<ZoneLabels, Counter>;

/// The counters of a broker with a zone.
pub struct ZoneTraffic {
    bytes: ZoneBytes,
    broker_zone: Arc<str>,
    /// The label values for [`ClientZone::Other`] and [`ClientZone::Unknown`], kept so that counting does not allocate.
    other: Arc<str>,
    unknown: Arc<str>,
}

impl ZoneTraffic {
    pub(super) fn new(bytes: ZoneBytes, broker_zone: &str) -> Self {
        let traffic = Self { bytes, broker_zone: broker_zone.into(), other: "other".into(), unknown: "unknown".into() };
        // Counting 0 bytes creates the series before the first record, so that Prometheus sees them increase from 0.
        for client in [ClientZone::Named(broker_zone.into()), ClientZone::Unknown] {
            traffic.count_produced(&client, 0);
            traffic.count_fetched(&client, 0);
        }
        traffic
    }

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
        let labels =
            ZoneLabels { direction, broker_zone: self.broker_zone.clone(), client_zone: client_zone.clone(), locality };
        self.bytes.get_or_create(&labels).inc_by(bytes);
    }
}
