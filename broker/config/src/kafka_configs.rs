//! Kafka's names for settings of the config file, as DescribeConfigs returns them.
//!
//! These broker configs are *fixed*: clients cannot change them, except for the two about dead letter topics
//! ([`lockgate_catalog::share_config::find_broker_config`]). The other configs that clients can change are defined elsewhere:
//! the defaults of [topics](lockgate_catalog::topic_config) and of [streams groups](lockgate_catalog::streams_config).

use lockgate_catalog::limits::MAX_OFFSET_METADATA_BYTES;
use lockgate_catalog::topic_config::{ConfigType, find_by_broker_name};

use super::{Config, ListenerSettings, SaslMechanism, SecurityProtocol};

/// A broker config as the config file sets it.
#[derive(Clone, Debug)]
pub struct FixedConfig {
    pub name: &'static str,
    pub kind: ConfigType,
    pub value: String,
    /// The value without a config file.
    pub default: String,
    pub doc: &'static str,
}

/// Defines a fixed config.
struct Definition {
    name: &'static str,
    kind: ConfigType,
    /// Computes the value from the broker's settings.
    read: fn(&Config) -> String,
    /// If the value comes from a setting, the text ends with that setting's name, where [`setting_of`] finds it.
    doc: &'static str,
}

/// Builds an entry of [`FIXED_CONFIGS`] that shows one setting as it is: `setting!("kafka.name": Type = section.field, "doc")`.
/// It appends the setting's name to the documentation.
macro_rules! setting {
    ($name:literal: $kind:ident = $first:ident $(.$rest:ident)*, $doc:literal) => {
        Definition {
            name: $name,
            kind: ConfigType::$kind,
            read: |config| config.$first$(.$rest)*.to_string(),
            doc: concat!($doc, " (setting `", stringify!($first), $(".", stringify!($rest),)* "`)."),
        }
    };
}

/// All fixed configs, sorted by name.
const FIXED_CONFIGS: &[Definition] = &[
    Definition {
        name: "advertised.listeners",
        kind: ConfigType::List,
        read: |config| listeners(config, advertised_address),
        doc: "Advertised address of each listener (setting `listeners.advertised`).",
    },
    setting!("auto.create.topics.enable": Boolean = auto_create_topics,
        "Whether metadata and produce requests create unknown topics"),
    Definition {
        name: "connections.max.idle.ms",
        kind: ConfigType::Long,
        read: |config| config.limits.idle_seconds.saturating_mul(1000).to_string(),
        doc: "A connection without a request for this long is closed (setting `limits.idle_seconds`).",
    },
    setting!("connections.max.reauth.ms": Long = connections_max_reauth_ms,
        "Clients with SASL have to authenticate again after this long"),
    Definition {
        name: "default.replication.factor",
        kind: ConfigType::Int,
        read: |_| "1".to_owned(),
        doc: "Default replication factor of new topics.",
    },
    Definition {
        name: "delete.topic.enable",
        kind: ConfigType::Boolean,
        read: |_| "true".to_owned(),
        doc: "Topics can be deleted.",
    },
    setting!("errors.deadletterqueue.auto.create.topics.enable": Boolean = share_groups.auto_create_dead_letter_topics,
        "Whether dead letter topics are created when needed"),
    setting!("errors.deadletterqueue.topic.name.prefix": String = share_groups.dead_letter_topic_prefix,
        "Prefix of dead letter topics"),
    Definition {
        name: "group.consumer.assignors",
        kind: ConfigType::List,
        read: |config| config.groups.consumer_assignors.join(","),
        doc: "Server-side assignors (setting `groups.consumer_assignors`).",
    },
    setting!("group.consumer.heartbeat.interval.ms": Int = groups.consumer_heartbeat_interval_ms,
        "Heartbeat interval with the consumer protocol"),
    setting!("group.consumer.max.size": Int = groups.consumer_max_size,
        "Members of a group with the consumer protocol"),
    Definition {
        name: "group.consumer.migration.policy",
        kind: ConfigType::String,
        read: |config| format!("{:?}", config.groups.consumer_migration_policy).to_lowercase(),
        doc: "How groups may change their protocol (setting `groups.consumer_migration_policy`).",
    },
    setting!("group.consumer.regex.refresh.interval.ms": Int = groups.consumer_regex_refresh_interval_ms,
        "How often subscriptions by pattern are resolved"),
    setting!("group.consumer.session.timeout.ms": Int = groups.consumer_session_timeout_ms,
        "Session timeout with the consumer protocol"),
    setting!("group.initial.rebalance.delay.ms": Int = groups.initial_rebalance_delay_ms,
        "Delay of the first rebalance of an empty group"),
    setting!("group.max.session.timeout.ms": Int = groups.max_session_timeout_ms,
        "Maximum session timeout of members"),
    setting!("group.max.size": Int = groups.max_size, "Members of a group with the classic protocol"),
    setting!("group.min.session.timeout.ms": Int = groups.min_session_timeout_ms,
        "Minimum session timeout of members"),
    Definition {
        name: "group.share.assignors",
        kind: ConfigType::List,
        read: |_| "simple".to_owned(),
        doc: "The assignor of share groups.",
    },
    setting!("group.share.delivery.count.limit": Int = share_groups.delivery_count_limit,
        "Deliveries of a record in share groups"),
    setting!("group.share.heartbeat.interval.ms": Int = share_groups.heartbeat_interval_ms,
        "Heartbeat interval in share groups"),
    setting!("group.share.max.delivery.count.limit": Int = share_groups.max_delivery_count_limit,
        "Highest value for a group"),
    setting!("group.share.max.heartbeat.interval.ms": Int = share_groups.max_heartbeat_interval_ms,
        "Highest value for a group"),
    setting!("group.share.max.partition.max.record.locks": Int = share_groups.max_partition_max_record_locks,
        "Highest value for a group"),
    setting!("group.share.max.record.lock.duration.ms": Int = share_groups.max_record_lock_duration_ms,
        "Highest value for a group"),
    setting!("group.share.max.session.timeout.ms": Int = share_groups.max_session_timeout_ms,
        "Highest value for a group"),
    setting!("group.share.max.share.sessions": Int = share_groups.max_sessions, "Share sessions of a broker"),
    setting!("group.share.max.size": Int = share_groups.max_size, "Members of a share group"),
    setting!("group.share.min.delivery.count.limit": Int = share_groups.min_delivery_count_limit,
        "Lowest value for a group"),
    setting!("group.share.min.heartbeat.interval.ms": Int = share_groups.min_heartbeat_interval_ms,
        "Lowest value for a group"),
    setting!("group.share.min.partition.max.record.locks": Int = share_groups.min_partition_max_record_locks,
        "Lowest value for a group"),
    setting!("group.share.min.record.lock.duration.ms": Int = share_groups.min_record_lock_duration_ms,
        "Lowest value for a group"),
    setting!("group.share.min.session.timeout.ms": Int = share_groups.min_session_timeout_ms,
        "Lowest value for a group"),
    setting!("group.share.partition.max.record.locks": Int = share_groups.partition_max_record_locks,
        "Record locks for each partition in share groups"),
    setting!("group.share.record.lock.duration.ms": Int = share_groups.record_lock_duration_ms,
        "Duration of record locks in share groups"),
    setting!("group.share.session.timeout.ms": Int = share_groups.session_timeout_ms,
        "Session timeout in share groups"),
    Definition {
        name: "inter.broker.protocol.version",
        kind: ConfigType::String,
        read: |_| "4.0-IV3".to_owned(),
        doc: "The release in the feature `metadata.version`, for tools that look for it here.",
    },
    Definition {
        name: "listener.security.protocol.map",
        kind: ConfigType::String,
        read: |config| {
            joined(config.listeners.iter().map(|listener| format!("{}:{}", listener.name, protocol(listener.protocol))))
        },
        doc: "Security protocol of each listener (setting `listeners.protocol`).",
    },
    Definition {
        name: "listeners",
        kind: ConfigType::List,
        read: |config| listeners(config, |listener| listener.bind.to_string()),
        doc: "Addresses that the broker listens on (setting `listeners.bind`).",
    },
    setting!("log.cleaner.backoff.ms": Long = maintenance_interval_ms,
        "How often partitions are checked for compaction"),
    Definition {
        name: "log.dirs",
        kind: ConfigType::String,
        read: |config| config.data.display().to_string(),
        doc: "Data folder (setting `data`).",
    },
    setting!("log.retention.check.interval.ms": Long = maintenance_interval_ms,
        "How often partitions are checked for retention"),
    Definition {
        name: "max.connection.creation.rate",
        kind: ConfigType::Int,
        read: |config| match config.limits.connection_creation_rate {
            // Kafka's value for no limit.
            0 => i32::MAX.to_string(),
            rate => rate.to_string(),
        },
        doc: "New connections per second (setting `limits.connection_creation_rate`).",
    },
    setting!("max.connections": Int = limits.connections, "Connections in total"),
    setting!("max.connections.per.ip": Int = limits.connections_per_address, "Connections from one address"),
    setting!("node.id": Int = node_id, "Id of this broker"),
    setting!("num.partitions": Int = default_partitions, "Default number of partitions of new topics"),
    Definition {
        name: "offset.metadata.max.bytes",
        kind: ConfigType::Int,
        read: |_| MAX_OFFSET_METADATA_BYTES.to_string(),
        doc: "Longest metadata of a committed offset.",
    },
    setting!("offsets.retention.check.interval.ms": Long = groups.offsets_retention_check_interval_ms,
        "How often offsets are checked for expiry"),
    setting!("offsets.retention.minutes": Int = groups.offsets_retention_minutes,
        "Time after which committed offsets expire"),
    setting!("queued.max.request.bytes": Long = limits.in_flight_bytes, "Requests held in memory at once"),
    Definition {
        name: "sasl.enabled.mechanisms",
        kind: ConfigType::List,
        read: mechanisms,
        doc: "SASL mechanisms of all listeners (setting `listeners.mechanisms`).",
    },
    setting!("socket.request.max.bytes": Int = limits.request_bytes, "Largest request after authentication"),
    Definition {
        name: "super.users",
        kind: ConfigType::String,
        read: |config| config.super_users.join(";"),
        doc: "Principals that need no ACL (setting `super_users`).",
    },
    setting!("transaction.max.timeout.ms": Int = transactions.max_timeout_ms,
        "Maximum transaction timeout of producers"),
    setting!("transactional.id.expiration.ms": Int = transactions.id_expiration_ms,
        "Time after which an unused transactional id expires"),
];

/// All fixed configs of a broker, sorted by name.
pub fn fixed(config: &Config) -> impl Iterator<Item = FixedConfig> {
    let defaults = Config::default();
    FIXED_CONFIGS.iter().map(move |Definition { name, kind, read, doc }| FixedConfig {
        name,
        kind: *kind,
        value: read(config),
        default: read(&defaults),
        doc,
    })
}

/// Whether there is a fixed config with this name.
pub fn is_fixed(name: &str) -> bool {
    FIXED_CONFIGS.iter().any(|definition| definition.name == name)
}

/// The setting of the config file that a fixed config reports, as its documentation names it.
pub fn setting_of(name: &str) -> Option<&'static str> {
    let definition = FIXED_CONFIGS.iter().find(|definition| definition.name == name)?;
    let (_, after_marker) = definition.doc.split_once("(setting `")?;
    after_marker.strip_suffix("`).")
}

/// Recognizes Kafka's `server.properties`: returns the first of Kafka's keys in the text, or `None` if it is no such file.
pub(crate) fn key_of_properties(text: &str) -> Option<&str> {
    /// Typical keys of that file that are neither fixed configs nor defaults of topic configs.
    const OTHER_KEYS: [&str; 5] =
        ["broker.id", "controller.quorum.voters", "log.dir", "process.roles", "zookeeper.connect"];

    let has_toml_section = text.lines().any(|line| line.trim_start().starts_with('['));
    if has_toml_section {
        return None;
    }

    for line in text.lines() {
        let Some((key, value)) = line.split_once(['=', ':']) else { continue };
        let key = key.trim();
        let is_kafka_key = is_fixed(key) || OTHER_KEYS.contains(&key) || find_by_broker_name(key).is_some();
        // Lockgate has a key `listeners` too, but its value is a TOML array.
        let is_toml_array = value.trim_start().starts_with('[');
        if is_kafka_key && !is_toml_array {
            return Some(key);
        }
    }
    None
}

fn joined(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(",")
}

fn advertised_address(listener: &ListenerSettings) -> String {
    listener.advertised.clone().unwrap_or_else(|| listener.bind.to_string())
}

/// All listeners in Kafka's form `name://address`, separated by commas.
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

/// The SASL mechanisms that any listener offers, separated by commas.
fn mechanisms(config: &Config) -> String {
    let all = [
        (SaslMechanism::ScramSha512, "SCRAM-SHA-512"),
        (SaslMechanism::ScramSha256, "SCRAM-SHA-256"),
        (SaslMechanism::Plain, "PLAIN"),
        (SaslMechanism::OauthBearer, "OAUTHBEARER"),
        (SaslMechanism::Gssapi, "GSSAPI"),
    ];
    let offered =
        all.into_iter().filter(|(mechanism, _)| config.listeners.iter().any(|listener| listener.offers(*mechanism)));
    joined(offered.map(|(_, name)| name.to_owned()))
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
        assert!(FIXED_CONFIGS.is_sorted_by_key(|definition| definition.name));
    }
}
