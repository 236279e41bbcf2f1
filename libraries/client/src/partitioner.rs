//! How producers choose the partition of a key. Kafka's clients use different hash functions by default.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Partitioner {
    /// The default of Kafka's Java client.
    Murmur2,
    /// The default of librdkafka.
    Crc32,
}

impl Partitioner {
    pub const ALL: [Self; 2] = [Self::Murmur2, Self::Crc32];

    /// The hash of a key. The key's partition is this hash modulo the number of partitions.
    pub fn hash(self, key: &[u8]) -> u32 {
        match self {
            // Java clears the sign bit.
            Self::Murmur2 => krafka::producer::murmur2(key) & 0x7fff_ffff,
            Self::Crc32 => crc32fast::hash(key),
        }
    }

    /// The partition of a key, or a random one for a record without a key. Unlike in librdkafka, an empty key always goes to
    /// the same partition.
    pub fn partition(self, key: Option<&[u8]>, partitions: i32) -> i32 {
        let hash = match key {
            Some(key) => self.hash(key),
            None => rand::random(),
        };
        (hash % partitions.unsigned_abs()) as i32
    }
}
