//! The table of features that ApiVersions advertises. Clients choose their group and transaction protocols by them.

/// A feature with the levels that this release supports. The highest level is always the finalized one.
#[derive(Clone, Copy, Debug)]
pub struct Feature {
    /// The feature's name in Kafka.
    pub name: &'static str,
    pub min: i16,
    pub max: i16,
}

/// The release of Apache Kafka that tools should assume: the first with the group and transaction protocols below.
const METADATA_VERSION_4_0_IV3: i16 = 25;

pub const FEATURES: &[Feature] = &[
    // Lockgate's own feature, by which its tools recognize the cluster. Kafka's clients ignore unknown features.
    // 1: every broker answers every admin request, and knows of a change as soon as the change is answered.
    Feature { name: "lockgate.version", min: 0, max: 1 },
    // Tools derive Kafka's release from it, and from that which admin requests they offer.
    Feature { name: "metadata.version", min: METADATA_VERSION_4_0_IV3, max: METADATA_VERSION_4_0_IV3 },
    // 1: the consumer group protocol (KIP-848).
    Feature { name: "group.version", min: 0, max: 1 },
    // 2: a new producer epoch for every transaction, and brokers add its partitions (KIP-890).
    Feature { name: "transaction.version", min: 0, max: 2 },
    // 1: share groups (KIP-932). 2: their dead letter topics (KIP-1191).
    Feature { name: "share.version", min: 0, max: 2 },
    // 1: streams groups (KIP-1071).
    Feature { name: "streams.version", min: 0, max: 1 },
];
