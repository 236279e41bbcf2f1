//! Documentation of all settings, from which `docs/configuration.md` is generated. Tests fail if it does not match the
//! config structs.

mod features;

use std::fmt::Write;

use lockgate_catalog::topic_config::TOPIC_CONFIGS;
use toml::Value;

use self::features::NAMED_SECTION;
use super::{Config, IssuerSettings, MirrorCredential};

/// Documentation of a setting. The default comes from the structs.
struct Setting {
    key: &'static str,
    doc: &'static str,
}

const fn setting(key: &'static str, doc: &'static str) -> Setting {
    Setting { key, doc }
}

const GENERAL: &[Setting] = &[
    setting(
        "data",
        "Data folder with partitions, certificates and credentials; also the cluster URL `file://<data>`. Brokers in \
         a cluster do not use it.",
    ),
    setting("node_id", "Id of a single broker in Metadata."),
    setting(
        "journal_folder",
        "[Folder in memory](durability.md#journal-folder) in which a broker of a cluster keeps journal records across \
         restarts of its process. Empty for none. The package's unit and the Helm chart set `LOCKGATE_JOURNAL_FOLDER`.",
    ),
    setting(
        "revision",
        "Label of the deployed package and settings, which `lockgate cluster status` shows and \
         [waits for](upgrades.md#wait-for-a-rollout). The Terraform modules set it.",
    ),
    setting(
        "hold_features",
        "Whether an upgraded cluster [keeps the way back](upgrades.md#keep-the-way-back) until `lockgate cluster finalize`. \
         Set it as `LOCKGATE_HOLD_FEATURES`, which release 0.3.0 ignores.",
    ),
    setting(
        "machine",
        "Name of the machine, where it may run several brokers. The copies of a [journal](durability.md#journal) go to \
         different ones. The Helm chart sets the pod's node.",
    ),
    setting(
        "certificate_names",
        "Further names or addresses in the broker's own certificate, besides those that it advertises.",
    ),
    setting(
        "durability",
        "When a record counts as stored: `fsync` (on stable storage) or `page-cache` (handed to the kernel, as Apache \
         Kafka does by default; a power cut may lose the last seconds). For single brokers; a cluster has \
         `cluster.acknowledge`.",
    ),
    setting(
        "reserve_bytes",
        "Records are refused when the data volume has less free space than this (bytes). For single brokers.",
    ),
    setting(
        "worker_threads",
        "Threads that serve requests, up to 255; 0 for one per core. While requests need less than half a core, \
         one of them serves nearly all.",
    ),
    setting("tls_min_version", "`TLSv1.2` or `TLSv1.3`: the lowest version on all listeners, also those for HTTP."),
    setting("auto_create_topics", "Whether a Metadata request for a missing topic creates it."),
    setting("default_partitions", "Number of partitions of topics that are created without one."),
    setting(
        "topic_deletion_grace_ms",
        "Time for which a [deleted topic](deleted-topics.md) can be restored (milliseconds), at most a year. With 0 its \
         data is deleted at once.",
    ),
    setting(
        "mask_min_insync_replicas",
        "Whether `min.insync.replicas` is [described as 1](topic-configs.md#mininsyncreplicas), so that tools do not take \
         partitions for under-replicated. By default true, except in [some upgraded clusters](upgrades.md#from-010).",
    ),
    setting("super_users", "Principals that need no ACLs."),
    setting(
        "connections_max_reauth_ms",
        "A client with SASL has to authenticate again on its connection within this time (milliseconds; Kafka's \
         `connections.max.reauth.ms`), or the connection is closed. 0 disables this. Sessions always end with their \
         token.",
    ),
    setting(
        "maintenance_interval_ms",
        "Interval between checks for retention and compaction (milliseconds). Kafka's \
         `log.retention.check.interval.ms` and `log.cleaner.backoff.ms`.",
    ),
    setting(
        "scrub_bytes_per_second",
        "Rate at which closed segments are read in the background to find damage (bytes per second), each at most \
         once a week. 0 disables the check. For single brokers.",
    ),
];

const CLUSTER: &[Setting] = &[
    setting(
        "url",
        "URL of the cluster: `s3://bucket/prefix`, `az://account/container/prefix`, `gs://bucket/prefix`, or \
         `file:///path` to test several brokers on one machine. Without it this is a single broker, which stores its \
         data in `data`.",
    ),
    setting(
        "bind",
        "Address and port for other brokers. Connections always use TLS with certificates of the cluster's authority.",
    ),
    setting(
        "advertised",
        "`host:port` at which other brokers connect; by default the address in `bind`. Required if `bind` is 0.0.0.0 \
         or [::]; `auto` uses the address that this machine uses for other networks.",
    ),
    setting(
        "bootstrap_servers",
        "Addresses for the first connection of clients, such as a load balancer's, each as `host:port`. All brokers' \
         certificates include them. By default clients connect to the brokers directly.",
    ),
    setting("node_id", "Requested id of this broker; by default the lowest free one."),
    setting(
        "zone",
        "Availability zone. Clients see it as the broker's rack, and partition leaders are spread over the zones. \
         With `auto`, the broker reads it from the cloud's metadata service, and hands over its shards when that \
         announces the machine's termination.",
    ),
    setting(
        "zone_subnets",
        "The zones of clients by their addresses, for the [metric of traffic between zones](zones.md#measure). Each \
         entry is an IPv4 or IPv6 subnet with its zone, such as `10.0.1.0/24=eu-central-1a`. The longest prefix wins.",
    ),
    setting(
        "auto_scaling_group",
        "EC2 Auto Scaling group of this machine. The broker completes its lifecycle hooks `ready` and `drained`.",
    ),
    setting(
        "shards",
        "Least number of shards; some may be empty. The controller adds more for brokers that need one, unless `balance` \
         is off. The cluster keeps the largest number that it ever had.",
    ),
    setting(
        "balance",
        "Whether the controller [moves partitions and adds shards](balancing.md) by load. If not, new partitions are spread \
         over all shards and move only on request. Use the same value on all brokers.",
    ),
    setting(
        "acknowledge",
        "What producers with `acks=all` wait for. `bucket`: the bucket has the records. `journal`: the bucket has them, or \
         the memory of up to three brokers, and the bucket has them about a second later. `auto`: as `journal`, but \
         topics use the bucket while that is cheaper and holds no producer back. Set it on all brokers; see \
         [Acknowledgement](durability.md#acknowledgement).",
    ),
    setting(
        "accept_journal_loss",
        "With `acknowledge = \"journal\"`: whether a shard is opened when its owner and all brokers with its newest writes \
         have failed at once, so that acknowledged records of the last second may be missing. With `false` it waits for \
         `lockgate broker forget`.",
    ),
    setting(
        "journal_wait_ms",
        "Time after which journal members that are neither registered nor answer count as lost, so that their shard is \
         opened without its newest writes (milliseconds, at least 1000). Needs `accept_journal_loss`. Without it, a shard \
         waits for `lockgate broker forget`. Set 120000 unless you have a reason. See [Journal \
         loss](durability.md#journal-loss).",
    ),
    setting(
        "backup_interval_ms",
        "Time between two [restore points](backup.md#restore-points) (milliseconds); 0 for no schedule. With one, a point is \
         also created before the first broker with another release or `revision` joins. Set it on all brokers.",
    ),
    setting(
        "backup_retention_ms",
        "How long a restore point is kept, and with it the records that were deleted since (milliseconds, up to 366 days \
         and 80 intervals).",
    ),
    setting(
        "backup_copy_max_age_ms",
        "Age of the point that was last [copied](backup.md#copy) with `--notify-cluster`, above which an alert fires \
         (milliseconds); 0 for no alert.",
    ),
    setting(
        "create",
        "Whether the broker creates a new cluster if its URL, or a single broker's data folder, has none. Set it to false \
         after the first start, so that [an empty cluster never replaces a lost one](backup.md#no-empty-cluster).",
    ),
    setting(
        "suspect_after_ms",
        "Time without a heartbeat after which other brokers begin to open a broker's shards (milliseconds, from 1500 to \
         6000). The controller gets 0.5 s more, up to 6 s. Raise it if machines pause for seconds. Set it on all brokers; \
         see [Failover](cluster-operations.md#failover).",
    ),
    setting(
        "flush_interval_ms",
        "Minimum time between two flushes of a shard (milliseconds). Each flush is a paid request, and producers wait \
         for the next one. A shard with 8 MiB to write does not wait.",
    ),
    setting("cache_bytes", "Size of the cache for data read from the bucket, shared by all shards (bytes)."),
    setting(
        "buffer_bytes",
        "Memory for new records, shared by all shards (bytes): a quarter for those that the bucket lacks, up to a quarter \
         for consumers at the end of the log, and half for SlateDB's memtables. When it is full, producers are \
         [slowed](bucket.md#back-pressure).",
    ),
    setting(
        "journal_bytes",
        "Memory for the [journals](durability.md#journal) of other brokers' shards (bytes); the journal folder has a copy. \
         When it is full, their producers wait for the bucket.",
    ),
    setting(
        "auto_average_ms",
        "For experts: time over which [`acknowledge = \"auto\"`](durability.md#let-the-brokers-choose) averages the load \
         of a topic, and for which a new leader stays in the journal (milliseconds).",
    ),
    setting(
        "replay_bytes",
        "For experts: maximum size of the write-ahead log that the next owner of a shard has to replay (bytes). \
         Smaller values create more and smaller files.",
    ),
    setting(
        "garbage_age_ms",
        "For experts: age at which unused files in the bucket are deleted (milliseconds). Values below 60000, the \
         allowed difference of clocks, are for tests only.",
    ),
];

const LISTENER: &[Setting] = &[
    setting("name", "Unique name of the listener in logs, metrics and messages."),
    setting("bind", "Address and port to listen on. Port 0 selects a free port."),
    setting(
        "advertised",
        "`host:port` at which clients connect to this listener; by default the address in `bind`. Required \
         when `bind` is 0.0.0.0 or [::]: `auto` is this machine's own address there. With \
         `*.kafka.example.com:9095`, clients reach all brokers through [one address](one-address.md).",
    ),
    setting(
        "proxy_protocol_from",
        "Addresses or subnets of load balancers that send the client's address in version 1 or 2 of the \
         [PROXY protocol](one-address.md#the-clients-address). Their connections must have this header. Needs TLS.",
    ),
    setting("protocol", "`SASL_SSL`, `SSL`, `SASL_PLAINTEXT` or `PLAINTEXT`."),
    setting(
        "mechanisms",
        "SASL mechanisms: `SCRAM-SHA-512`, `SCRAM-SHA-256`, `PLAIN`, `OAUTHBEARER`, `GSSAPI` (needs `[kerberos]`). \
         On `SASL_PLAINTEXT`, `PLAIN` is \
         available only if it is listed here. `OAUTHBEARER` always has to be listed and needs an issuer.",
    ),
    setting(
        "client_certificates",
        "`none`, `optional` or `required`. Needs TLS and `client_ca_file`. On listeners with SASL, the certificate \
         allows the connection, and SASL determines the principal.",
    ),
    setting(
        "client_ca_file",
        "PEM file with the authorities that sign client certificates, or with self-signed client certificates. The \
         cluster's own authority is not accepted.",
    ),
    setting(
        "client_crl_file",
        "File with [revocation lists](security.md#revoke-a-client-certificate) for client certificates, as PEM or DER.",
    ),
    setting(
        "principal_mapping_rules",
        "Rules that map a certificate's subject to a principal, in the format of Kafka's \
         `ssl.principal.mapping.rules`. Not used on listeners with SASL.",
    ),
    setting(
        "connection_creation_rate",
        "Maximum number of new connections per second on this listener; others wait. \
    0 means no limit.",
    ),
    setting(
        "certificate_file",
        "PEM file with a certificate chain of your own PKI. By default the broker creates its own certificate.",
    ),
    setting("key_file", "PEM file with the private key of `certificate_file`."),
];

const HTTP: &[Setting] = &[
    setting("enabled", "Serve `/metrics`, `/healthz` and `/readyz`."),
    setting("bind", "Address and port to listen on. Other addresses than loopback need `tls` and a token."),
    setting("tls", "Serve HTTPS with the broker's certificate."),
    setting(
        "token_file",
        "File with the bearer token for `/metrics` and `/sd`. By default, a cluster uses a token in its bucket on \
         other addresses than loopback, which `lockgate cluster metrics-token` prints.",
    ),
    setting(
        "console",
        "Whether this listener serves the [console](console.md). By default on loopback, or with `console.public_url`.",
    ),
];

const SCHEMA_REGISTRY: &[Setting] = &[
    setting("enabled", "Whether the broker serves the [schema registry](schema-registry.md). Set it on all brokers."),
    setting("bind", "Address of the REST API."),
    setting(
        "protocol",
        "As for a listener: SSL means HTTPS, and SASL means that each request needs the header `Authorization`.",
    ),
    setting("mechanisms", "`PLAIN` for passwords (HTTP Basic), `OAUTHBEARER` for bearer tokens."),
    setting("client_certificates", "As for a listener."),
    setting("client_ca_file", "As for a listener."),
    setting("client_crl_file", "As for a listener."),
    setting("principal_mapping_rules", "As for a listener."),
    setting("certificate_file", "As for a listener. The broker's own certificate has the hosts of all listeners."),
    setting("key_file", "As for a listener."),
];

const LOG: &[Setting] = &[
    setting("format", "`text` or `json`, to standard error."),
    setting("level", "`error`, `warn`, `info`, `debug`, `trace`, or a filter such as `info,lockgate::group=debug`."),
    setting("bucket", "Whether a broker in a cluster also keeps its [log and audit log in the bucket](logs.md)."),
    setting("bucket_retention_days", "Age at which the logs in the bucket are deleted (days), from 1 to 3650."),
    setting("bucket_bytes_per_minute", "Most that a broker adds to them per minute (bytes), from 64 KiB to 32 MiB."),
];

const GROUPS: &[Setting] = &[
    setting(
        "initial_rebalance_delay_ms",
        "Time for which the first rebalance of an empty group waits for further members (milliseconds).",
    ),
    setting("max_size", "Maximum number of members in a group with the classic protocol."),
    setting("min_session_timeout_ms", "Minimum session timeout of members (milliseconds)."),
    setting("max_session_timeout_ms", "Maximum session timeout of members (milliseconds)."),
    setting(
        "offsets_retention_minutes",
        "Time after which committed offsets expire (minutes). It starts when the group becomes empty, or with the \
         commit if consumers assign partitions themselves, if the group no longer subscribes to the topic, and in \
         groups with the consumer protocol. Kafka's `offsets.retention.minutes`.",
    ),
    setting(
        "offsets_retention_check_interval_ms",
        "Interval between checks for expired offsets and groups (milliseconds). Kafka's \
         `offsets.retention.check.interval.ms`.",
    ),
    setting(
        "consumer_session_timeout_ms",
        "Time without a heartbeat after which a member with the consumer protocol is removed (milliseconds). Kafka's \
         `group.consumer.session.timeout.ms`.",
    ),
    setting(
        "consumer_heartbeat_interval_ms",
        "Heartbeat interval of members with the consumer protocol (milliseconds). Kafka's \
         `group.consumer.heartbeat.interval.ms`.",
    ),
    setting(
        "consumer_max_size",
        "Maximum number of members in a group with the consumer protocol. Kafka's `group.consumer.max.size`.",
    ),
    setting(
        "consumer_assignors",
        "Server-side assignors: `uniform` (balanced and sticky) and `range` (co-partitioned); the first one is the \
         default. Kafka's `group.consumer.assignors`; its class names are accepted too.",
    ),
    setting(
        "consumer_migration_policy",
        "Direction in which groups with members may change between the classic and the consumer protocol: \
         `bidirectional`, `upgrade`, `downgrade` or `disabled`. Kafka's `group.consumer.migration.policy`.",
    ),
    setting(
        "consumer_regex_refresh_interval_ms",
        "Subscriptions by regular expression are resolved again at least this often, and when topics change \
         (milliseconds). Kafka's `group.consumer.regex.refresh.interval.ms`.",
    ),
    setting(
        "alert_without_members",
        "Whether [groups without members](monitoring.md#alerts-on-consumers) raise an alert when their lag grows. With \
         `false`, only those with `alert.max.lag.ms` do, and those that have committed for less than an hour raise none.",
    ),
    setting(
        "alert_exempt",
        "Groups that raise no alerts on their lag, commits or lost records. `*` stands for any text.",
    ),
];

const TRANSACTIONS: &[Setting] = &[
    setting(
        "max_timeout_ms",
        "Maximum transaction timeout of producers (milliseconds). Kafka's `transaction.max.timeout.ms`.",
    ),
    setting(
        "id_expiration_ms",
        "Time after which an unused transactional id expires (milliseconds). Kafka's \
         `transactional.id.expiration.ms`.",
    ),
];

const LIMITS: &[Setting] = &[
    setting("connections", "Connections in total."),
    setting("connections_per_address", "Connections from one IP address."),
    setting(
        "connection_creation_rate",
        "Maximum number of new connections per second on all listeners (Kafka's `max.connection.creation.rate`); \
         others wait. 0 means no limit.",
    ),
    setting("request_bytes", "Largest request after authentication (bytes). Before it, 64 KiB is the limit."),
    setting("in_flight_bytes", "Requests held in memory at once, over all connections (bytes)."),
    setting("idle_seconds", "A connection without a request for this long is closed (seconds)."),
    setting(
        "stop_seconds",
        "Timeout of each of the four steps of a [graceful shutdown](running.md#graceful-shutdown) (seconds).",
    ),
];

/// Sections of the file with their titles and settings.
const SECTIONS: &[(&str, &str, &[Setting])] = &[
    ("", "General", GENERAL),
    ("cluster", "A cluster on object storage: `[cluster]`", CLUSTER),
    ("listeners", "Listeners: one `[[listeners]]` section for each", LISTENER),
    (
        "oauthbearer",
        "Tokens: `[oauthbearer]`, for listeners whose `mechanisms` name OAUTHBEARER",
        features::OAUTHBEARER,
    ),
    ("issuers", "Tokens of [several issuers](identities.md): one `[[issuers]]` section for each", features::ISSUER),
    ("kerberos", "Kerberos: `[kerberos]`, for listeners whose `mechanisms` name GSSAPI", features::KERBEROS),
    ("http", "Operations over HTTP: `[http]`", HTTP),
    ("console", "Console: `[console]`", features::CONSOLE),
    ("schema_registry", "Schema registry: `[schema_registry]`", SCHEMA_REGISTRY),
    ("log", "The broker's own log: `[log]`", LOG),
    ("limits", "Limits: `[limits]`", LIMITS),
    ("groups", "Consumer groups: `[groups]`", GROUPS),
    ("share_groups", "Share groups: `[share_groups]`", features::SHARE_GROUPS),
    ("transactions", "Transactions: `[transactions]`", TRANSACTIONS),
    (
        NAMED_SECTION,
        "Sources of mirrors: one `[mirror_credentials.NAME]` section for each",
        features::MIRROR_CREDENTIAL,
    ),
];

const INTRODUCTION: &str = "# Configuration

<!-- Made from the code. Update it with `make docs`. -->

One TOML file. Every setting has a default, so an empty file is a valid one; [`lockgate.toml`](lockgate.toml) is a
commented example. `lockgate check-config` validates a file as the broker would. An unknown
key is an error that names the nearest known one, and a broker with a wrong configuration ends with exit status 64
before it opens a port.

The environment overrides the file: `LOCKGATE_` and the key in capitals, with `__` between section and key. So
`LOCKGATE_DATA` is `data`, `LOCKGATE_LIMITS__CONNECTIONS` is `limits.connections`, `LOCKGATE_LISTENERS__0__BIND` is the
first listener's `bind` and `LOCKGATE_TOPIC_DEFAULTS__RETENTION_MS` is `retention.ms` in `topic_defaults`. Items of lists
are separated by commas.
";

const TOPIC_INTRODUCTION: &str = "
## Topic configs: `[topic_defaults]`

Configs of topics have Kafka's names. A topic's own value wins; then a broker-wide default that was set through the API
(under the name in the second column), then the value in `[topic_defaults]`, then the default below. Values are strings:

```toml
[topic_defaults]
\"retention.ms\" = \"86400000\"
```

";

/// The page `docs/configuration.md`.
fn markdown() -> String {
    let mut defaults = toml::Table::try_from(Config::default()).expect("settings can be serialized as TOML");
    defaults.extend(Value::try_from(MirrorCredential::default()).map(|section| (NAMED_SECTION.to_owned(), section)));
    defaults.extend(Value::try_from(IssuerSettings::default()).map(|section| ("issuers".to_owned(), section)));
    let mut page = INTRODUCTION.to_owned();
    for (section, title, settings) in SECTIONS {
        let values = match defaults.get(*section) {
            Some(Value::Array(items)) => items.first().and_then(Value::as_table),
            Some(section) => section.as_table(),
            None => Some(&defaults),
        };
        let _ = write!(page, "\n## {title}\n\n| setting | default | meaning |\n| --- | --- | --- |\n");
        for setting in *settings {
            let default = values.and_then(|values| values.get(setting.key));
            let default = default.map(|value| format!("`{value}`")).unwrap_or_default();
            let _ = writeln!(page, "| `{}` | {default} | {} |", setting.key, setting.doc);
        }
    }
    page.push_str(TOPIC_INTRODUCTION);
    page.push_str("| config | broker-wide | default | meaning |\n| --- | --- | --- | --- |\n");
    for config in TOPIC_CONFIGS {
        let code = |text: &str| if text.is_empty() { String::new() } else { format!("`{text}`") };
        let broker = code(config.broker_name);
        let default = code(config.default);
        let _ = writeln!(page, "| `{}` | {broker} | {default} | {} |", config.name, config.doc);
    }
    page
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;

    use super::*;
    use crate::kafka_configs;
    use crate::load::{ANY_NAME, all_settings};

    #[test]
    fn documentation_and_structs_have_same_settings() {
        let settings = all_settings();
        let mut known = BTreeSet::new();
        for (key, value) in &settings {
            match value {
                Value::Array(items) if items.first().is_some_and(Value::is_table) => {
                    known.extend(items[0].as_table().expect("checked").keys().map(|name| format!("{key}.{name}")));
                }
                Value::Table(inner) if inner.contains_key(ANY_NAME) => {
                    let names = inner[ANY_NAME].as_table().expect("a section").keys();
                    known.extend(names.map(|name| format!("{key}.{ANY_NAME}.{name}")));
                }
                Value::Table(inner) => known.extend(inner.keys().map(|name| format!("{key}.{name}"))),
                _ => drop(known.insert(format!(".{key}"))),
            }
        }
        let explained: BTreeSet<_> = SECTIONS
            .iter()
            .flat_map(|(section, _, settings)| settings.iter().map(move |setting| format!("{section}.{}", setting.key)))
            .collect();
        assert_eq!(explained, known);
    }

    #[test]
    fn kafkas_names_of_settings_are_fixed_configs_of_these_settings() {
        let mut keys = BTreeSet::new();
        for (section, _, settings) in SECTIONS {
            for setting in *settings {
                let key = format!("{section}.{}", setting.key).trim_start_matches('.').to_owned();
                let name = setting.doc.split_once("Kafka's `").and_then(|(_, rest)| rest.split_once('`'));
                if let Some((name, _)) =
                    name.filter(|_| ["", "limits", "groups", "share_groups", "transactions"].contains(section))
                {
                    assert_eq!(kafka_configs::setting_of(name), Some(&*key), "{name}");
                }
                keys.insert(key);
            }
        }
        for setting in
            kafka_configs::fixed(&Config::default()).filter_map(|fixed| kafka_configs::setting_of(fixed.name))
        {
            assert!(keys.contains(setting), "{setting}");
        }
    }

    #[test]
    fn configuration_page_is_current() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/configuration.md");
        if std::env::var_os("LOCKGATE_WRITE_DOCS").is_some() {
            std::fs::write(&path, markdown()).expect("docs can be written");
        }
        let page = std::fs::read_to_string(&path).expect("docs/configuration.md exists");
        assert!(page == markdown(), "run `make docs`");
    }
}
