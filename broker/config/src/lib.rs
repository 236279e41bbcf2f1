//! The broker's settings, from a TOML file, environment variables and defaults. Plain data without behaviour.

mod cluster;
mod console;
mod difference;
pub mod kafka_configs;
mod kerberos;
mod limits;
mod load;
mod log;
mod mirror_credential;
#[cfg(test)]
mod reference;
mod schema_registry;
mod share_groups;
mod tokens;
mod unchecked;
mod validate;
mod zone_subnet;

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use lockgate_catalog::group_config::GroupTimes;
use lockgate_catalog::share_config::ShareGroupSettings;
use serde::{Deserialize, Serialize};

pub use cluster::{Acknowledgement, ClusterSettings};
pub use console::ConsoleSettings;
pub use difference::{changed_settings, cluster_wide_settings};
pub use kerberos::keytab_warnings;
pub use load::{ConfigError, load};
pub use lockgate_auth::kerberos::KerberosSettings;
pub use lockgate_auth::sasl::SaslMechanism;
pub use lockgate_auth::token::{IssuerSettings, OauthBearerSettings};
pub use log::{LogFormat, LogSettings};
pub use mirror_credential::{MirrorCredential, MirrorMechanism};
pub use schema_registry::SchemaRegistrySettings;
pub use unchecked::unchecked_setting;
pub use validate::host_and_port;
pub use zone_subnet::{Subnet, ZoneSubnet, ZoneSubnetError};

/// Value of an address or a zone that the broker determines itself.
pub const AUTO: &str = "auto";

/// All settings of a broker.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Config {
    /// Data folder with partitions, certificates and credentials.
    pub data: PathBuf,
    /// Where a journal member keeps its records across restarts.
    /// It is not in `cluster`, because earlier releases refuse unknown variables of a section.
    pub journal_folder: Option<PathBuf>,
    /// Id of a single broker in Metadata.
    pub node_id: i32,
    /// Label of the deployed package and settings, for the cluster's status.
    pub revision: Option<String>,
    /// Whether features that the previous release lacks wait for `lockgate cluster finalize`.
    /// It is not in `cluster`, for the same reason as `journal_folder`.
    pub hold_features: bool,
    /// The machine that this broker may share with others, such as a node of Kubernetes.
    pub machine: String,
    /// Further names in the broker's own certificate.
    pub certificate_names: Vec<String>,
    /// When a record counts as stored.
    pub durability: Durability,
    /// Records from clients are refused when the data volume has less free space than this (bytes).
    pub reserve_bytes: u64,
    /// Threads that serve requests; 0 for one per core.
    pub worker_threads: u8,
    /// The lowest version that any listener accepts.
    pub tls_min_version: TlsVersion,
    /// Whether a Metadata request for a missing topic creates it.
    pub auto_create_topics: bool,
    /// Number of partitions of topics that are created without one.
    pub default_partitions: i32,
    /// Time for which a deleted topic can be restored (milliseconds). 0 deletes its data at once.
    pub topic_deletion_grace_ms: u64,
    /// Whether `min.insync.replicas` is described as 1. The default is what was decided when the cluster was created.
    pub mask_min_insync_replicas: Option<bool>,
    /// Principals that need no ACLs, such as `User:admin`.
    pub super_users: Vec<String>,
    /// Time after which clients with SASL have to authenticate again (milliseconds). 0 disables this.
    pub connections_max_reauth_ms: u64,
    /// Interval between checks for retention and compaction (milliseconds).
    pub maintenance_interval_ms: u64,
    /// Rate at which closed segments are read to find damage (bytes per second). 0 disables the check.
    pub scrub_bytes_per_second: u64,
    /// Without a URL this is a single broker.
    pub cluster: ClusterSettings,
    pub listeners: Vec<ListenerSettings>,
    pub oauthbearer: OauthBearerSettings,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub issuers: Vec<IssuerSettings>,
    pub kerberos: KerberosSettings,
    pub http: HttpSettings,
    pub console: ConsoleSettings,
    pub schema_registry: SchemaRegistrySettings,
    pub log: LogSettings,
    pub limits: LimitSettings,
    pub groups: GroupSettings,
    pub share_groups: ShareGroupSettings,
    pub transactions: TransactionSettings,
    /// Sources that mirrors may name.
    #[serde(skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub mirror_credentials: std::collections::BTreeMap<String, MirrorCredential>,
    /// Defaults of topic configs, under Kafka's names (`retention.ms`).
    pub topic_defaults: std::collections::BTreeMap<String, String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Durability {
    /// Acknowledged records are on stable storage.
    Fsync,
    /// Acknowledged records are in the page cache, as with Apache Kafka by default.
    PageCache,
}

/// Kafka's security protocols.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SecurityProtocol {
    #[serde(rename = "SASL_SSL")]
    SaslSsl,
    #[serde(rename = "SSL")]
    Ssl,
    #[serde(rename = "SASL_PLAINTEXT")]
    SaslPlaintext,
    #[serde(rename = "PLAINTEXT")]
    Plaintext,
}

impl SecurityProtocol {
    pub fn tls(self) -> bool {
        matches!(self, Self::SaslSsl | Self::Ssl)
    }

    pub fn sasl(self) -> bool {
        matches!(self, Self::SaslSsl | Self::SaslPlaintext)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ClientCertificates {
    None,
    Optional,
    Required,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum TlsVersion {
    #[default]
    #[serde(rename = "TLSv1.2", alias = "1.2")]
    V1_2,
    #[serde(rename = "TLSv1.3", alias = "1.3")]
    V1_3,
}

/// A section `[[listeners]]`: an address for clients.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ListenerSettings {
    pub name: String,
    pub bind: SocketAddr,
    /// `host:port` at which clients connect, or [`AUTO`]; by default the address in `bind`. See also [`Self::domain`].
    pub advertised: Option<String>,
    /// Load balancers whose connections begin with a header of the PROXY protocol.
    pub proxy_protocol_from: Vec<Subnet>,
    pub protocol: SecurityProtocol,
    pub mechanisms: Vec<SaslMechanism>,
    pub client_certificates: ClientCertificates,
    /// PEM file with the authorities that sign client certificates. It must not contain the cluster's own authority.
    pub client_ca_file: Option<PathBuf>,
    /// File with the revocation lists of these authorities.
    pub client_crl_file: Option<PathBuf>,
    /// Rules that map a certificate's subject to a principal, in the format of Kafka's `ssl.principal.mapping.rules`.
    pub principal_mapping_rules: Vec<String>,
    /// Maximum number of new connections per second. 0 means no limit.
    pub connection_creation_rate: u32,
    /// PEM file with a certificate chain. By default the broker creates its own certificate.
    pub certificate_file: Option<PathBuf>,
    pub key_file: Option<PathBuf>,
}

/// The section `[http]`: metrics and health checks.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct HttpSettings {
    pub enabled: bool,
    pub bind: SocketAddr,
    /// Whether the listener serves HTTPS with the broker's certificate. It has to on other addresses than loopback.
    pub tls: bool,
    /// File with the bearer token for `/metrics`. By default a cluster uses the one in its bucket, on other addresses
    /// than loopback.
    pub token_file: Option<PathBuf>,
    /// Whether the listener serves the console; by default on loopback, or with a public URL.
    pub console: Option<bool>,
}

/// The section `[limits]`. Limits that cannot be configured are in [`lockgate_common::limits`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LimitSettings {
    pub connections: usize,
    pub connections_per_address: usize,
    /// Maximum number of new connections per second on all listeners (Kafka's `max.connection.creation.rate`). 0 means
    /// no limit.
    pub connection_creation_rate: u32,
    /// Largest request after authentication (bytes).
    pub request_bytes: usize,
    /// Requests held in memory at once, over all connections (bytes).
    pub in_flight_bytes: usize,
    /// A connection without a request for this long is closed (seconds).
    pub idle_seconds: u64,
    /// Timeout of each step of a graceful shutdown (seconds).
    pub stop_seconds: u64,
}

/// The section `[groups]`: consumer groups.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct GroupSettings {
    /// Time for which the first rebalance of an empty group waits for further members (milliseconds).
    pub initial_rebalance_delay_ms: u64,
    /// Maximum number of members in a group with the classic protocol.
    pub max_size: usize,
    /// Minimum session timeout of members (milliseconds).
    pub min_session_timeout_ms: u64,
    pub max_session_timeout_ms: u64,
    /// Time after which offsets of a group without members expire (minutes).
    pub offsets_retention_minutes: u64,
    /// Interval between checks for expired offsets (milliseconds).
    pub offsets_retention_check_interval_ms: u64,
    /// Time without a heartbeat after which a member with the consumer protocol is removed (milliseconds).
    pub consumer_session_timeout_ms: u64,
    /// Heartbeat interval of members with the consumer protocol (milliseconds).
    pub consumer_heartbeat_interval_ms: u64,
    /// Maximum number of members in a group with the consumer protocol.
    pub consumer_max_size: usize,
    /// Server-side assignors, the default one first.
    pub consumer_assignors: Vec<String>,
    pub consumer_migration_policy: MigrationPolicy,
    /// Subscriptions by regular expression are resolved again at least this often (milliseconds).
    pub consumer_regex_refresh_interval_ms: u64,
    /// Whether a growing lag raises an alert although no member reads the topic.
    pub alert_without_members: bool,
    /// Patterns for the groups that raise no alerts on their lag or their lost records.
    pub alert_exempt: Vec<String>,
}

impl GroupSettings {
    /// Timeouts of members with the consumer protocol, unless their group has its own.
    pub fn consumer_times(&self) -> GroupTimes {
        GroupTimes {
            session_timeout: Duration::from_millis(self.consumer_session_timeout_ms),
            heartbeat_interval: Duration::from_millis(self.consumer_heartbeat_interval_ms),
        }
    }

    /// Allowed session timeouts of members and groups (milliseconds).
    pub fn session_timeouts(&self) -> RangeInclusive<u64> {
        self.min_session_timeout_ms..=self.max_session_timeout_ms
    }
}

/// The section `[transactions]`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct TransactionSettings {
    /// Maximum transaction timeout of producers (milliseconds).
    pub max_timeout_ms: i32,
    /// Time after which an unused transactional id expires (milliseconds).
    pub id_expiration_ms: i64,
}

impl Default for TransactionSettings {
    /// Apache Kafka's defaults.
    fn default() -> Self {
        Self { max_timeout_ms: 900_000, id_expiration_ms: 604_800_000 }
    }
}

/// Directions in which groups with members may change between the classic and the consumer protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MigrationPolicy {
    Bidirectional,
    Upgrade,
    Downgrade,
    Disabled,
}

impl Default for GroupSettings {
    /// Apache Kafka's defaults.
    fn default() -> Self {
        Self {
            initial_rebalance_delay_ms: 3_000,
            max_size: 10_000,
            min_session_timeout_ms: 6_000,
            max_session_timeout_ms: 1_800_000,
            offsets_retention_minutes: 10_080,
            offsets_retention_check_interval_ms: 600_000,
            consumer_session_timeout_ms: 45_000,
            consumer_heartbeat_interval_ms: 5_000,
            consumer_max_size: 10_000,
            consumer_assignors: vec!["uniform".to_owned(), "range".to_owned()],
            consumer_migration_policy: MigrationPolicy::Bidirectional,
            consumer_regex_refresh_interval_ms: 600_000,
            alert_without_members: true,
            alert_exempt: vec!["console-consumer-*".to_owned()],
        }
    }
}

impl Config {
    /// The listeners for clients and that of the schema registry, each with the key of its section.
    pub fn listener_sections(&self) -> impl Iterator<Item = (String, ListenerSettings)> {
        let listeners =
            self.listeners.iter().enumerate().map(|(index, listener)| (format!("listeners.{index}"), listener.clone()));
        listeners.chain(self.schema_registry.listener().map(|listener| ("schema_registry".to_owned(), listener)))
    }

    /// The certificate, key and token files that are set, with their keys.
    pub fn files(&self) -> impl Iterator<Item = (String, PathBuf)> {
        let of_listeners = self.listener_sections().flat_map(|(section, listener)| {
            let files = [
                ("certificate_file", listener.certificate_file),
                ("key_file", listener.key_file),
                ("client_ca_file", listener.client_ca_file),
                ("client_crl_file", listener.client_crl_file),
            ];
            files.map(|(name, file)| (format!("{section}.{name}"), file))
        });
        let others = [("oauthbearer.ca_file", &self.oauthbearer.ca_file), ("http.token_file", &self.http.token_file)];
        of_listeners
            .chain(others.map(|(key, file)| (key.to_owned(), file.clone())))
            .chain([("kerberos.keytab".to_owned(), self.kerberos.keytab.clone())])
            .chain(self.issuer_files())
            .chain(self.mirror_credentials.iter().flat_map(|(name, credential)| credential.files(name)))
            .filter_map(|(key, file)| Some((key, file?)))
    }
}

impl Default for Config {
    fn default() -> Self {
        Self {
            data: PathBuf::from("/var/lib/lockgate"),
            journal_folder: None,
            node_id: 1,
            revision: None,
            hold_features: false,
            machine: String::new(),
            certificate_names: Vec::new(),
            durability: Durability::Fsync,
            reserve_bytes: 256 << 20,
            worker_threads: 0,
            tls_min_version: TlsVersion::default(),
            auto_create_topics: false,
            default_partitions: 1,
            mask_min_insync_replicas: None,
            super_users: vec!["User:admin".to_owned(), "User:terraform".to_owned()],
            connections_max_reauth_ms: 0,
            topic_deletion_grace_ms: 0,
            maintenance_interval_ms: 15_000,
            scrub_bytes_per_second: 4 << 20,
            cluster: ClusterSettings::default(),
            listeners: vec![ListenerSettings::default()],
            oauthbearer: OauthBearerSettings::default(),
            issuers: Vec::new(),
            kerberos: KerberosSettings::default(),
            http: HttpSettings::default(),
            console: ConsoleSettings::default(),
            schema_registry: SchemaRegistrySettings::default(),
            log: LogSettings::default(),
            limits: LimitSettings::default(),
            groups: GroupSettings::default(),
            share_groups: ShareGroupSettings::default(),
            transactions: TransactionSettings::default(),
            mirror_credentials: Default::default(),
            topic_defaults: Default::default(),
        }
    }
}

impl Default for ListenerSettings {
    fn default() -> Self {
        Self {
            name: "clients".to_owned(),
            bind: SocketAddr::from(([127, 0, 0, 1], 9093)),
            advertised: None,
            proxy_protocol_from: Vec::new(),
            protocol: SecurityProtocol::SaslSsl,
            mechanisms: vec![SaslMechanism::ScramSha512, SaslMechanism::ScramSha256, SaslMechanism::Plain],
            client_certificates: ClientCertificates::None,
            client_ca_file: None,
            client_crl_file: None,
            principal_mapping_rules: Vec::new(),
            connection_creation_rate: 0,
            certificate_file: None,
            key_file: None,
        }
    }
}

impl ListenerSettings {
    /// With `*.DOMAIN:port` as `advertised`, all brokers share one address, and each has the name `b<id>.DOMAIN`.
    pub fn domain(&self) -> Option<&str> {
        Some(self.advertised.as_deref()?.strip_prefix("*.")?.rsplit_once(':')?.0)
    }

    /// Whether clients can log in with this mechanism.
    pub fn offers(&self, mechanism: SaslMechanism) -> bool {
        self.protocol.sasl() && self.mechanisms.contains(&mechanism)
    }

    /// Removes PLAIN from the default mechanisms of a listener without TLS, since it sends passwords as they are.
    fn restrict_default_mechanisms(&mut self, has_defaults: bool) {
        if has_defaults && !self.protocol.tls() {
            self.mechanisms.retain(|mechanism| *mechanism != SaslMechanism::Plain);
        }
    }
}

impl Default for HttpSettings {
    fn default() -> Self {
        Self {
            enabled: true,
            bind: SocketAddr::from(([127, 0, 0, 1], 9644)),
            tls: false,
            token_file: None,
            console: None,
        }
    }
}

impl Default for LimitSettings {
    fn default() -> Self {
        Self {
            connections: 20_000,
            connections_per_address: 10_000,
            connection_creation_rate: 0,
            request_bytes: 100 << 20,
            in_flight_bytes: 512 << 20,
            idle_seconds: 600,
            stop_seconds: 30,
        }
    }
}

#[cfg(test)]
mod tests;
