//! The table of features that ApiVersions advertises. Clients choose their group and transaction protocols by them.

/// A feature with the levels that this release supports. The highest level is always the finalized one.
#[derive(Clone, Copy, Debug)]
pub struct Feature {
    /// Kafka's name.
    pub name: &'static str,
    pub min: i16,
    pub max: i16,
}

/// All features of the cluster.
pub const FEATURES: &[Feature] = &[
    // Lockgate's own feature, by which its tools recognize the cluster. Kafka's clients ignore unknown features.
    // 1: every broker answers every admin request, and knows of a change as soon as the change is answered.
    Feature { name: "lockgate.version", min: 0, max: 1 },
    // 1: the consumer group protocol (KIP-848).
    Feature { name: "group.version", min: 0, max: 1 },
    // 2: a new producer epoch for every transaction, and brokers add its partitions (KIP-890).
    Feature { name: "transaction.version", min: 0, max: 2 },
];
