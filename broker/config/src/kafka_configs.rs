//! Kafka's names for settings of the config file, as DescribeConfigs returns them. Configs that can be changed at
//! runtime are the defaults of topics, see [`lockgate_catalog::topic_config`].

use lockgate_catalog::limits::MAX_OFFSET_METADATA_BYTES;
use lockgate_catalog::topic_config::ConfigType;

use super::{Config, ListenerSettings, SaslMechanism, SecurityProtocol};

/// A broker config that only the config file can change.
#[derive(Clone, Debug)]
pub struct FixedConfig {
    pub name: &'static str,
    pub kind: ConfigType,
    pub value: String,
    /// The value without a config file.
    pub default: String,
    pub doc: &'static str,
}

type ReadSetting = fn(&Config) -> String;

/// Name, type, function that reads the value from the config, documentation.
const FIXED: &[(&str, ConfigType, ReadSetting, &str)] = &[
    (
        "advertised.listeners",
        ConfigType::List,
        |config| listeners(config, |listener| listener.advertised.clone().unwrap_or_else(|| listener.bind.to_string())),
        "Advertised address of each listener (setting `listeners.advertised`).",
    ),
    (
        "auto.create.topics.enable",
        ConfigType::Boolean,
        |config| config.auto_create_topics.to_string(),
        "Whether metadata and produce requests create unknown topics (setting `auto_create_topics`).",
    ),
    (
        "connections.max.idle.ms",
        ConfigType::Long,
        |config| config.limits.idle_seconds.saturating_mul(1000).to_string(),
        "A connection without a request for this long is closed (setting `limits.idle_seconds`).",
    ),
    (
        "connections.max.reauth.ms",
        ConfigType::Long,
        |config| config.connections_max_reauth_ms.to_string(),
        "Clients with SASL have to authenticate again after this long (setting `connections_max_reauth_ms`).",
    ),
    ("default.replication.factor", ConfigType::Int, |_| "1".to_owned(), "Default replication factor of new topics."),
    ("delete.topic.enable", ConfigType::Boolean, |_| "true".to_owned(), "Topics can be deleted."),
    (
        "errors.deadletterqueue.auto.create.topics.enable",
        ConfigType::Boolean,
        |config| config.share_groups.auto_create_dead_letter_topics.to_string(),
        "Whether dead letter topics are created when needed (setting `share_groups.auto_create_dead_letter_topics`).",
    ),
    (
        "errors.deadletterqueue.topic.name.prefix",
        ConfigType::String,
        |config| config.share_groups.dead_letter_topic_prefix.clone(),
        "Prefix of dead letter topics (setting `share_groups.dead_letter_topic_prefix`).",
    ),
    (
        "group.consumer.assignors",
        ConfigType::List,
        |config| config.groups.consumer_assignors.join(","),
        "Server-side assignors (setting `groups.consumer_assignors`).",
    ),
    (
        "group.consumer.heartbeat.interval.ms",
        ConfigType::Int,
        |config| config.groups.consumer_heartbeat_interval_ms.to_string(),
        "Heartbeat interval with the consumer protocol (setting `groups.consumer_heartbeat_interval_ms`).",
    ),
    (
        "group.consumer.max.size",
        ConfigType::Int,
        |config| config.groups.consumer_max_size.to_string(),
        "Members of a group with the consumer protocol (setting `groups.consumer_max_size`).",
    ),
    (
        "group.consumer.migration.policy",
        ConfigType::String,
        |config| format!("{:?}", config.groups.consumer_migration_policy).to_lowercase(),
        "How groups may change their protocol (setting `groups.consumer_migration_policy`).",
    ),
    (
        "group.consumer.regex.refresh.interval.ms",
        ConfigType::Int,
        |config| config.groups.consumer_regex_refresh_interval_ms.to_string(),
        "How often subscriptions by pattern are resolved (setting `groups.consumer_regex_refresh_interval_ms`).",
    ),
    (
        "group.consumer.session.timeout.ms",
        ConfigType::Int,
        |config| config.groups.consumer_session_timeout_ms.to_string(),
        "Session timeout with the consumer protocol (setting `groups.consumer_session_timeout_ms`).",
    ),
    (
        "group.initial.rebalance.delay.ms",
        ConfigType::Int,
        |config| config.groups.initial_rebalance_delay_ms.to_string(),
        "Delay of the first rebalance of an empty group (setting `groups.initial_rebalance_delay_ms`).",
    ),
    (
        "group.max.session.timeout.ms",
        ConfigType::Int,
        |config| config.groups.max_session_timeout_ms.to_string(),
        "Maximum session timeout of members (setting `groups.max_session_timeout_ms`).",
    ),
    (
        "group.max.size",
        ConfigType::Int,
        |config| config.groups.max_size.to_string(),
        "Members of a group with the classic protocol (setting `groups.max_size`).",
    ),
    (
        "group.min.session.timeout.ms",
        ConfigType::Int,
        |config| config.groups.min_session_timeout_ms.to_string(),
        "Minimum session timeout of members (setting `groups.min_session_timeout_ms`).",
    ),
    ("group.share.assignors", ConfigType::List, |_| "simple".to_owned(), "The assignor of share groups."),
    (
        "group.share.delivery.count.limit",
        ConfigType::Int,
        |config| config.share_groups.delivery_count_limit.to_string(),
        "Deliveries of a record in share groups (setting `share_groups.delivery_count_limit`).",
    ),
    (
        "group.share.heartbeat.interval.ms",
        ConfigType::Int,
        |config| config.share_groups.heartbeat_interval_ms.to_string(),
        "Heartbeat interval in share groups (setting `share_groups.heartbeat_interval_ms`).",
    ),
    (
        "group.share.max.delivery.count.limit",
        ConfigType::Int,
        |config| config.share_groups.max_delivery_count_limit.to_string(),
        "Highest value for a group (setting `share_groups.max_delivery_count_limit`).",
    ),
    (
        "group.share.max.heartbeat.interval.ms",
        ConfigType::Int,
        |config| config.share_groups.max_heartbeat_interval_ms.to_string(),
        "Highest value for a group (setting `share_groups.max_heartbeat_interval_ms`).",
    ),
    (
        "group.share.max.partition.max.record.locks",
        ConfigType::Int,
        |config| config.share_groups.max_partition_max_record_locks.to_string(),
        "Highest value for a group (setting `share_groups.max_partition_max_record_locks`).",
    ),
    (
        "group.share.max.record.lock.duration.ms",
        ConfigType::Int,
        |config| config.share_groups.max_record_lock_duration_ms.to_string(),
        "Highest value for a group (setting `share_groups.max_record_lock_duration_ms`).",
    ),
    (
        "group.share.max.session.timeout.ms",
        ConfigType::Int,
        |config| config.share_groups.max_session_timeout_ms.to_string(),
        "Highest value for a group (setting `share_groups.max_session_timeout_ms`).",
    ),
    (
        "group.share.max.share.sessions",
        ConfigType::Int,
        |config| config.share_groups.max_sessions.to_string(),
        "Share sessions of a broker (setting `share_groups.max_sessions`).",
    ),
    (
        "group.share.max.size",
        ConfigType::Int,
        |config| config.share_groups.max_size.to_string(),
        "Members of a share group (setting `share_groups.max_size`).",
    ),
    (
        "group.share.min.delivery.count.limit",
        ConfigType::Int,
        |config| config.share_groups.min_delivery_count_limit.to_string(),
        "Lowest value for a group (setting `share_groups.min_delivery_count_limit`).",
    ),
    (
        "group.share.min.heartbeat.interval.ms",
        ConfigType::Int,
        |config| config.share_groups.min_heartbeat_interval_ms.to_string(),
        "Lowest value for a group (setting `share_groups.min_heartbeat_interval_ms`).",
    ),
    (
        "group.share.min.partition.max.record.locks",
        ConfigType::Int,
        |config| config.share_groups.min_partition_max_record_locks.to_string(),
        "Lowest value for a group (setting `share_groups.min_partition_max_record_locks`).",
    ),
    (
        "group.share.min.record.lock.duration.ms",
        ConfigType::Int,
        |config| config.share_groups.min_record_lock_duration_ms.to_string(),
        "Lowest value for a group (setting `share_groups.min_record_lock_duration_ms`).",
    ),
    (
        "group.share.min.session.timeout.ms",
        ConfigType::Int,
        |config| config.share_groups.min_session_timeout_ms.to_string(),
        "Lowest value for a group (setting `share_groups.min_session_timeout_ms`).",
    ),
    (
        "group.share.partition.max.record.locks",
        ConfigType::Int,
        |config| config.share_groups.partition_max_record_locks.to_string(),
        "Record locks for each partition in share groups (setting `share_groups.partition_max_record_locks`).",
    ),
    (
        "group.share.record.lock.duration.ms",
        ConfigType::Int,
        |config| config.share_groups.record_lock_duration_ms.to_string(),
        "Duration of record locks in share groups (setting `share_groups.record_lock_duration_ms`).",
    ),
    (
        "group.share.session.timeout.ms",
        ConfigType::Int,
        |config| config.share_groups.session_timeout_ms.to_string(),
        "Session timeout in share groups (setting `share_groups.session_timeout_ms`).",
    ),
    (
        "inter.broker.protocol.version",
        ConfigType::String,
        |_| "4.0-IV3".to_owned(),
        "The release in the feature `metadata.version`, for tools that look for it here.",
    ),
    (
        "listener.security.protocol.map",
        ConfigType::String,
        |config| {
            joined(config.listeners.iter().map(|listener| format!("{}:{}", listener.name, protocol(listener.protocol))))
        },
        "Security protocol of each listener (setting `listeners.protocol`).",
    ),
    (
        "listeners",
        ConfigType::List,
        |config| listeners(config, |listener| listener.bind.to_string()),
        "Addresses that the broker listens on (setting `listeners.bind`).",
    ),
    (
        "log.cleaner.backoff.ms",
        ConfigType::Long,
        |config| config.maintenance_interval_ms.to_string(),
        "How often partitions are checked for compaction (setting `maintenance_interval_ms`).",
    ),
    ("log.dirs", ConfigType::String, |config| config.data.display().to_string(), "Data folder (setting `data`)."),
    (
        "log.retention.check.interval.ms",
        ConfigType::Long,
        |config| config.maintenance_interval_ms.to_string(),
        "How often partitions are checked for retention (setting `maintenance_interval_ms`).",
    ),
    (
        "max.connection.creation.rate",
        ConfigType::Int,
        |config| match config.limits.connection_creation_rate {
            // Kafka's value for no limit.
            0 => i32::MAX.to_string(),
            rate => rate.to_string(),
        },
        "New connections per second (setting `limits.connection_creation_rate`).",
    ),
    (
        "max.connections",
        ConfigType::Int,
        |config| config.limits.connections.to_string(),
        "Connections in total (setting `limits.connections`).",
    ),
    (
        "max.connections.per.ip",
        ConfigType::Int,
        |config| config.limits.connections_per_address.to_string(),
        "Connections from one address (setting `limits.connections_per_address`).",
    ),
    ("node.id", ConfigType::Int, |config| config.node_id.to_string(), "Id of this broker (setting `node_id`)."),
    (
        "num.partitions",
        ConfigType::Int,
        |config| config.default_partitions.to_string(),
        "Default number of partitions of new topics (setting `default_partitions`).",
    ),
    (
        "offset.metadata.max.bytes",
        ConfigType::Int,
        |_| MAX_OFFSET_METADATA_BYTES.to_string(),
        "Longest metadata of a committed offset.",
    ),
    (
        "offsets.retention.check.interval.ms",
        ConfigType::Long,
        |config| config.groups.offsets_retention_check_interval_ms.to_string(),
        "How often offsets are checked for expiry (setting `groups.offsets_retention_check_interval_ms`).",
    ),
    (
        "offsets.retention.minutes",
        ConfigType::Int,
        |config| config.groups.offsets_retention_minutes.to_string(),
        "Time after which committed offsets expire (setting `groups.offsets_retention_minutes`).",
    ),
    (
        "queued.max.request.bytes",
        ConfigType::Long,
        |config| config.limits.in_flight_bytes.to_string(),
        "Requests held in memory at once (setting `limits.in_flight_bytes`).",
    ),
    (
        "sasl.enabled.mechanisms",
        ConfigType::List,
        mechanisms,
        "SASL mechanisms of all listeners (setting `listeners.mechanisms`).",
    ),
    (
        "socket.request.max.bytes",
        ConfigType::Int,
        |config| config.limits.request_bytes.to_string(),
        "Largest request after authentication (setting `limits.request_bytes`).",
    ),
    (
        "super.users",
        ConfigType::String,
        |config| config.super_users.join(";"),
        "Principals that need no ACL (setting `super_users`).",
    ),
    (
        "transaction.max.timeout.ms",
        ConfigType::Int,
        |config| config.transactions.max_timeout_ms.to_string(),
        "Maximum transaction timeout of producers (setting `transactions.max_timeout_ms`).",
    ),
    (
        "transactional.id.expiration.ms",
        ConfigType::Int,
        |config| config.transactions.id_expiration_ms.to_string(),
        "Time after which an unused transactional id expires (setting `transactions.id_expiration_ms`).",
    ),
];

/// All fixed configs of a broker, sorted by name.
pub fn fixed(config: &Config) -> impl Iterator<Item = FixedConfig> {
    let defaults = Config::default();
    FIXED.iter().map(move |(name, kind, read, doc)| FixedConfig {
        name,
        kind: *kind,
        value: read(config),
        default: read(&defaults),
        doc,
    })
}

/// Whether there is a fixed config with this name.
pub fn is_fixed(name: &str) -> bool {
    FIXED.iter().any(|(known, ..)| *known == name)
}

/// The setting of the config file that a fixed config reports, as its documentation names it.
pub fn setting_of(name: &str) -> Option<&'static str> {
    let (.., doc) = FIXED.iter().find(|(known, ..)| *known == name)?;
    doc.split_once("(setting `")?.1.strip_suffix("`).")
}

fn joined(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(",")
}

fn listeners(config: &Config, address: fn(&ListenerSettings) -> String) -> String {
    joined(config.listeners.iter().map(|listener| format!("{}://{}", listener.name, address(listener))))
}

fn protocol(protocol: SecurityProtocol) -> &'static str {
    match protocol {
        SecurityProtocol::SaslSsl => "SASL_SSL",
        SecurityProtocol::Ssl => "SSL",
        SecurityProtocol::SaslPlaintext => "SASL_PLAINTEXT",
        SecurityProtocol::Plaintext => "PLAINTEXT",
    }
}

fn mechanisms(config: &Config) -> String {
    let offered = |mechanism: SaslMechanism| {
        config.listeners.iter().any(|listener| listener.protocol.sasl() && listener.mechanisms.contains(&mechanism))
    };
    let all = [
        (SaslMechanism::ScramSha512, "SCRAM-SHA-512"),
        (SaslMechanism::ScramSha256, "SCRAM-SHA-256"),
        (SaslMechanism::Plain, "PLAIN"),
        (SaslMechanism::OauthBearer, "OAUTHBEARER"),
        (SaslMechanism::Gssapi, "GSSAPI"),
    ];
    joined(all.into_iter().filter(|(mechanism, _)| offered(*mechanism)).map(|(_, name)| name.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fixed_returns_settings_with_kafkas_names() {
        let mut config = Config { node_id: 7, ..Config::default() };
        config.listeners[0].advertised = Some("broker.example.com:9093".to_owned());
        let find = |name: &str| fixed(&config).find(|fixed| fixed.name == name).expect("a fixed config");
        assert_eq!((find("node.id").value, find("node.id").default), ("7".to_owned(), "1".to_owned()));
        assert_eq!(find("listeners").value, "clients://127.0.0.1:9093");
        assert_eq!(find("advertised.listeners").value, "clients://broker.example.com:9093");
        assert_eq!(find("listener.security.protocol.map").value, "clients:SASL_SSL");
        assert_eq!(find("sasl.enabled.mechanisms").value, "SCRAM-SHA-512,SCRAM-SHA-256,PLAIN");
        assert_eq!(find("transaction.max.timeout.ms").value, "900000");
        assert_eq!(find("group.min.session.timeout.ms").value, "6000");
        assert_eq!(find("group.consumer.migration.policy").value, "bidirectional");
        assert!(is_fixed("super.users") && !is_fixed("log.retention.ms"));
        assert!(FIXED.is_sorted_by_key(|(name, ..)| *name));
    }
}
