//! The broker's settings, from a TOML file, environment variables and defaults. Plain data without behaviour.
//!
//! The comment of a setting's field is its description in `docs/configuration.md`, which `make docs` generates.

mod address;
mod cluster;
mod console;
mod difference;
mod environment;
mod groups;
pub mod kafka_configs;
mod kerberos;
mod limits;
mod listener;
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
use std::path::PathBuf;

use lockgate_catalog::share_config::ShareGroupSettings;
use serde::{Deserialize, Serialize};

pub use address::host_and_port;
pub use cluster::{Acknowledgement, ClusterSettings};
pub use console::ConsoleSettings;
pub use difference::{changed_settings, cluster_wide_settings};
pub use groups::{GroupSettings, MigrationPolicy};
pub use kerberos::keytab_warnings;
pub use listener::{ClientCertificates, ListenerSettings, SecurityProtocol};
pub use load::{ConfigError, load};
pub use lockgate_auth::kerberos::KerberosSettings;
pub use lockgate_auth::sasl::SaslMechanism;
pub use lockgate_auth::token::{IssuerSettings, OauthBearerSettings};
pub use log::{LogFormat, LogSettings};
pub use mirror_credential::{MirrorCredential, MirrorMechanism};
pub use schema_registry::SchemaRegistrySettings;
pub use unchecked::unchecked_setting;
pub use zone_subnet::{Subnet, ZoneSubnet, ZoneSubnetError};

/// Value of an address or a zone that the broker determines itself.
pub const AUTO: &str = "auto";

/// All settings of a broker.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Config {
    /// Data folder with partitions, certificates and credentials; also the cluster URL `file://<data>`. Brokers in a
    /// cluster keep only their journal folder in it.
    pub data: PathBuf,
    /// [Folder on a disk](durability.md#journal-directory) in which a broker of a cluster flushes its copies of journals; by
    /// default `journal` in `data`. Set it empty if the disk does not outlast the broker: the bucket then acknowledges.
    pub journal_folder: Option<PathBuf>,
    /// Id of a single broker in Metadata.
    pub node_id: i32,
    /// Label of the deployed package and settings, which `lockgate cluster status` shows and
    /// [waits for](upgrades.md#wait-for-a-rollout). The Terraform modules set it.
    pub revision: Option<String>,
    /// Whether an upgraded cluster or single broker [keeps the way back](upgrades.md#keep-the-way-back) until
    /// `lockgate cluster finalize`.
    pub hold_features: bool,
    /// Name of the machine, where it may run several brokers. A [journal](durability.md#journal) needs copies on two
    /// machines. The Helm chart sets the pod's node.
    pub machine: String,
    /// Further names or addresses in the broker's own certificate, besides those that it advertises.
    pub certificate_names: Vec<String>,
    /// When a record counts as stored: `fsync` (on stable storage) or `page-cache` (handed to the kernel, as Apache
    /// Kafka does by default; a power cut may lose the last seconds). For single brokers; a cluster has
    /// `cluster.acknowledge`.
    pub durability: Durability,
    /// Records are refused when the data volume has less free space than this (bytes). For single brokers.
    pub reserve_bytes: u64,
    /// Threads that serve requests, up to 255; 0 for one per core. While requests need less than half a core, one of
    /// them serves nearly all.
    pub worker_threads: u8,
    /// `TLSv1.2` or `TLSv1.3`: the lowest version on all listeners, also those for HTTP.
    pub tls_min_version: TlsVersion,
    /// Whether a Metadata request for a missing topic creates it.
    pub auto_create_topics: bool,
    /// Number of partitions of topics that are created without one.
    pub default_partitions: i32,
    /// Time for which a [deleted topic](deleted-topics.md) can be restored (milliseconds), at most a year. With 0 its
    /// data is deleted at once.
    pub topic_deletion_grace_ms: u64,
    /// Whether `min.insync.replicas` is [described as 1](topic-configs.md#mininsyncreplicas), so that tools do not take
    /// partitions for under-replicated.
    pub mask_min_insync_replicas: bool,
    /// Principals that need no ACLs.
    pub super_users: Vec<String>,
    /// A client with SASL has to authenticate again on its connection within this time (milliseconds; Kafka's
    /// `connections.max.reauth.ms`), or the connection is closed. 0 disables this. Sessions always end with their
    /// token.
    pub connections_max_reauth_ms: u64,
    /// Interval between checks for retention and compaction (milliseconds). Kafka's `log.retention.check.interval.ms`
    /// and `log.cleaner.backoff.ms`.
    pub maintenance_interval_ms: u64,
    /// Rate at which closed segments are read in the background to find damage (bytes per second), each at most once a
    /// week. 0 disables the check. For single brokers.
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

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum TlsVersion {
    #[default]
    #[serde(rename = "TLSv1.2")]
    V1_2,
    #[serde(rename = "TLSv1.3")]
    V1_3,
}

/// The section `[http]`: metrics and health checks.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct HttpSettings {
    /// Serve `/metrics`, `/healthz` and `/readyz`.
    pub enabled: bool,
    /// Address and port to listen on. Other addresses than loopback need `tls` and a token.
    pub bind: SocketAddr,
    /// Serve HTTPS with the broker's certificate.
    pub tls: bool,
    /// File with the bearer token for `/metrics` and `/sd`. By default, a cluster uses a token in its bucket on other
    /// addresses than loopback or with `console.public_url`, which `lockgate cluster metrics-token` prints.
    pub token_file: Option<PathBuf>,
    /// Whether this listener serves the [console](console.md). By default on loopback, or with `console.public_url`.
    pub console: Option<bool>,
}

/// The section `[limits]`. Limits that cannot be configured are in [`lockgate_common::limits`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LimitSettings {
    /// Connections in total.
    pub connections: usize,
    /// Connections from one IP address.
    pub connections_per_address: usize,
    /// Maximum number of new connections per second on all listeners (Kafka's `max.connection.creation.rate`); others
    /// wait. 0 means no limit.
    pub connection_creation_rate: u32,
    /// Largest request after authentication (bytes). Before it, 64 KiB is the limit.
    pub request_bytes: usize,
    /// Requests held in memory at once, over all connections (bytes).
    pub in_flight_bytes: usize,
    /// A connection without a request for this long is closed (seconds).
    pub idle_seconds: u64,
    /// Timeout of each of the four steps of a [graceful shutdown](running.md#graceful-shutdown) (seconds).
    pub stop_seconds: u64,
}

/// The section `[transactions]`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct TransactionSettings {
    /// Maximum transaction timeout of producers (milliseconds). Kafka's `transaction.max.timeout.ms`.
    pub max_timeout_ms: i32,
    /// Time after which an unused transactional id expires (milliseconds). Kafka's `transactional.id.expiration.ms`.
    pub id_expiration_ms: i64,
}

impl Default for TransactionSettings {
    /// Apache Kafka's defaults.
    fn default() -> Self {
        Self { max_timeout_ms: 900_000, id_expiration_ms: 604_800_000 }
    }
}

impl Config {
    /// The listeners for clients and that of the schema registry, each with the key of its section.
    pub fn listener_sections(&self) -> impl Iterator<Item = (String, ListenerSettings)> {
        let listeners =
            self.listeners.iter().enumerate().map(|(index, listener)| (format!("listeners.{index}"), listener.clone()));
        let registry = self.schema_registry.listener().map(|listener| ("schema_registry".to_owned(), listener));
        listeners.chain(registry)
    }

    /// The certificate, key and token files that are configured, each after the full name of its setting.
    pub fn files(&self) -> impl Iterator<Item = (String, PathBuf)> {
        let mut files = Vec::new();
        for (section, listener) in self.listener_sections() {
            files.push((format!("{section}.certificate_file"), listener.certificate_file));
            files.push((format!("{section}.key_file"), listener.key_file));
            files.push((format!("{section}.ca_file"), listener.ca_file));
            files.push((format!("{section}.client_ca_file"), listener.client_ca_file));
            files.push((format!("{section}.client_crl_file"), listener.client_crl_file));
        }

        files.push(("oauthbearer.ca_file".to_owned(), self.oauthbearer.ca_file.clone()));
        files.push(("http.token_file".to_owned(), self.http.token_file.clone()));
        files.push(("kerberos.keytab".to_owned(), self.kerberos.keytab.clone()));
        files.extend(self.issuer_files());
        for (name, credential) in &self.mirror_credentials {
            files.extend(credential.files(name));
        }

        files.into_iter().filter_map(|(key, file)| Some((key, file?)))
    }

    /// Where this broker keeps its copies of journals. `None` for a single broker, and if `journal_folder` is empty.
    pub fn journal_path(&self) -> Option<PathBuf> {
        self.cluster.url.as_ref()?;
        match &self.journal_folder {
            Some(folder) if folder.as_os_str().is_empty() => None,
            Some(folder) => Some(folder.clone()),
            None => Some(self.data.join("journal")),
        }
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
            mask_min_insync_replicas: true,
            super_users: vec!["User:admin".to_owned(), "User:terraform".to_owned()],
            connections_max_reauth_ms: 0,
            topic_deletion_grace_ms: 86_400_000,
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
