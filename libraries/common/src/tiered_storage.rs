//! The topic configs with which other Kafka implementations move records to a bucket. Lockgate ignores them. That
//! matters only on a single broker, whose disk then has to hold records that the user expects in a bucket.

/// Whether a topic config with this value asks for records in a bucket.
pub fn is_requested(name: &str, value: &str) -> bool {
    match name {
        "confluent.tier.enable"
        | "diskless.enable"
        | "inkless.enable"
        | "redpanda.cloud_topic.enabled"
        | "redpanda.remote.write"
        | "remote.storage.enable" => value.trim().eq_ignore_ascii_case("true"),
        "redpanda.storage.mode" => !matches!(value.trim(), "local" | "unset"),
        _ => false,
    }
}

/// The warning about such a config on a single broker.
pub fn warning(name: &str) -> String {
    format!(
        "{name} has no effect: a single broker keeps all records on its disk. Check that the disk is large enough for \
         retention.ms and retention.bytes, or use a cluster, which stores records in a bucket."
    )
}
