//! The state of a running broker and the operations on it, with one module for each feature.
//!
//! Nothing here knows the version of a request. Kafka's handlers, the cluster, mirrors, the schema registry and the console
//! all build on [`Services`]. To call one of those layers, this crate defines a trait, and the server supplies the implementation.
//!
//! A feature that needs several parts of [`Services`] is a struct that borrows them, such as [`DeadLetters`].

pub mod access;
pub mod acknowledgement;
pub mod clients;
pub mod cluster;
pub mod configs;
pub mod console;
pub mod control;
pub mod dead_letters;
pub mod deleted_topics;
pub mod groups;
pub mod health;
mod limits;
pub mod mirrors;
pub mod namespaces;
pub mod peers;
pub mod remembered_defaults;
pub mod schemas;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod topics;
pub mod transactions;
pub mod usage;
pub mod work;

use std::sync::Arc;

use lockgate_auth::audit::AuditLog;
use lockgate_auth::quota::ClientQuotas;
use lockgate_auth::sasl::SaslAuthenticator;
use lockgate_auth::{Access, Authorizer, Session};
use lockgate_catalog::CatalogImage;
use lockgate_catalog::topic_config::TopicDefaults;
use lockgate_common::clock::Clock;
use lockgate_common::holdings::Holdings;
use lockgate_config::Config;
use lockgate_coordinator::runtime::DynCoordinator;
use lockgate_coordinator::{CoordinatorKind, group, txn};
use lockgate_monitoring::metrics::Metrics;
use lockgate_share_groups::leader::ShareLeader;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::acknowledgement::ProduceLoad;
use self::clients::commands::ClusterClients;
use self::clients::fetch_sessions::FetchSessions;
use self::clients::missing_topics::MissingTopicLog;
use self::clients::refused_batches::RefusedBatches;
use self::cluster::ClusterServices;
use self::control::ClusterControl;
use self::dead_letters::DeadLetters;
use self::deleted_topics::DeletedTopics;
use self::groups::ShareRequests;
use self::health::{Backlogs, HealthReports, LocalStorage};
use self::mirrors::{MirroredOffsets, MirroredTopics};
use self::namespaces::NamespaceCommands;
use self::topics::{FormerShards, TopicCreation};
use self::transactions::{LocalMarkerWriter, ProducerIdAllocator, TransactionChecks};
use self::usage::{EntryCounts, TrafficMeter, UnusedEntries, UsageReports};

/// The state of a running broker, which requests and background tasks share.
pub struct Services {
    pub config: Arc<Config>,
    pub clock: Arc<dyn Clock>,
    pub metrics: Arc<Metrics>,
    /// Cancelled when the broker stops. Requests that wait, such as Fetch, are answered then.
    pub stopping: CancellationToken,
    pub cluster: ClusterServices,
    pub groups: Arc<group::GroupCoordinator>,
    /// Delivers this broker's partitions to share groups.
    pub share: Arc<ShareLeader>,
    pub transactions: Arc<txn::TransactionCoordinator>,
    pub producer_ids: Arc<ProducerIdAllocator>,
    pub schemas: Arc<dyn schemas::SchemaService>,
    pub console: Arc<dyn console::ConsoleService>,
    pub mirrors: Arc<dyn mirrors::MirrorService>,
    pub clients: ClientServices,
    pub admin: AdminServices,
}

/// Authentication, authorization and accounting of this broker's clients.
pub struct ClientServices {
    pub authenticator: Arc<SaslAuthenticator>,
    pub authorizer: Authorizer,
    pub quotas: Arc<ClientQuotas>,
    pub registry: clients::registry::ClientRegistry,
    pub fetch_sessions: FetchSessions,
    pub missing_topics: MissingTopicLog,
    /// Keeps an idempotent producer's later batches from overtaking the retry of a refused one.
    pub refused_batches: RefusedBatches,
    pub produce_load: Arc<ProduceLoad>,
    /// The number of connections of each principal.
    pub connections: Arc<Holdings>,
    /// The bytes that the large requests of each principal occupy.
    pub request_memory: Arc<Holdings>,
    pub traffic: usage::Traffic,
    pub work: work::RequestWork,
}

/// State for administrative requests.
pub struct AdminServices {
    pub control: Arc<dyn ClusterControl>,
    /// Held by a single broker while it creates, grows or deletes topics, so that its partitions and its catalog stay consistent.
    pub topic_lock: tokio::sync::Mutex<()>,
    /// Where the partitions of recently deleted topics were stored. A recreated topic gets the same places.
    pub former_shards: FormerShards,
    pub health: health::Health,
    pub backlog_cache: health::BacklogCache,
    /// Changes that are finished even if their client disconnects.
    pub running_changes: TaskTracker,
    /// The brokers' log messages in object storage; `None` for a single broker.
    pub stored_logs: Option<lockgate_monitoring::logs::LogReader>,
}

impl Services {
    /// The permissions of a session, with the ACLs as they are now.
    pub fn access(&self, session: &Arc<Session>) -> Access {
        self.clients.authorizer.access(session.clone(), self.cluster.catalog.image())
    }

    pub fn audit(&self) -> &AuditLog {
        self.clients.authorizer.audit()
    }

    pub fn coordinator(&self, kind: CoordinatorKind) -> Arc<dyn DynCoordinator> {
        match kind {
            CoordinatorKind::Group => self.groups.clone(),
            CoordinatorKind::Transaction => self.transactions.clone(),
        }
    }

    pub fn local_marker_writer(&self) -> LocalMarkerWriter {
        LocalMarkerWriter { cluster: self.cluster.clone(), groups: self.groups.clone() }
    }

    pub fn topic_defaults<'a>(&'a self, image: &'a CatalogImage) -> TopicDefaults<'a> {
        image.config_defaults(&self.config.topic_defaults)
    }
}

/// The features. Each borrows the parts that it uses, so building one neither allocates nor locks.
impl Services {
    pub fn backlogs(&self) -> Backlogs<'_> {
        Backlogs { cluster: &self.cluster, clock: &*self.clock, cache: &self.admin.backlog_cache }
    }

    pub fn cluster_clients(&self) -> ClusterClients<'_> {
        ClusterClients {
            cluster: &self.cluster,
            registry: &self.clients.registry,
            groups: &self.groups,
            audit: self.audit(),
        }
    }

    pub fn dead_letters(&self) -> DeadLetters<'_> {
        DeadLetters {
            config: &self.config,
            cluster: &self.cluster,
            groups: &self.groups,
            authorizer: &self.clients.authorizer,
        }
    }

    pub fn deleted_topics(&self) -> DeletedTopics<'_> {
        DeletedTopics { config: &self.config, cluster: &self.cluster, running_changes: &self.admin.running_changes }
    }

    pub fn entry_counts(&self) -> EntryCounts<'_> {
        EntryCounts { cluster: &self.cluster, groups: &self.groups, transactions: &self.transactions }
    }

    pub fn health_reports(&self) -> HealthReports<'_> {
        HealthReports {
            cluster: &self.cluster,
            control: &*self.admin.control,
            health: &self.admin.health,
            storage: self.local_storage(),
            backlogs: self.backlogs(),
        }
    }

    pub fn local_storage(&self) -> LocalStorage<'_> {
        LocalStorage { config: &self.config, cluster: &self.cluster, audit: self.audit() }
    }

    pub fn mirrored_offsets(&self) -> MirroredOffsets<'_> {
        MirroredOffsets { cluster: &self.cluster, groups: &self.groups }
    }

    pub fn mirrored_topics(&self) -> MirroredTopics<'_> {
        MirroredTopics { config: &self.config, cluster: &self.cluster }
    }

    pub fn namespace_commands(&self) -> NamespaceCommands<'_> {
        NamespaceCommands {
            config: &self.config,
            catalog: &self.cluster.catalog,
            schemas: &*self.schemas,
            counts: self.entry_counts(),
            audit: self.audit(),
        }
    }

    pub fn share_requests(&self) -> ShareRequests<'_> {
        ShareRequests {
            cluster: &self.cluster,
            groups: &self.groups,
            metrics: &self.metrics,
            dead_letters: self.dead_letters(),
        }
    }

    pub fn topic_creation(&self) -> TopicCreation<'_> {
        TopicCreation {
            config: &self.config,
            cluster: &self.cluster,
            topic_lock: &self.admin.topic_lock,
            former_shards: &self.admin.former_shards,
            audit: self.audit(),
        }
    }

    pub fn traffic_meter(&self) -> TrafficMeter<'_> {
        TrafficMeter { traffic: &self.clients.traffic, catalog: &self.cluster.catalog }
    }

    pub fn transaction_checks(&self) -> TransactionChecks<'_> {
        TransactionChecks { cluster: &self.cluster, transactions: &self.transactions }
    }

    pub fn unused_entries(&self) -> UnusedEntries<'_> {
        UnusedEntries {
            cluster: &self.cluster,
            groups: &self.groups,
            transactions: &self.transactions,
            counts: self.entry_counts(),
            audit: self.audit(),
        }
    }

    pub fn usage_reports(&self) -> UsageReports<'_> {
        UsageReports {
            config: &self.config,
            cluster: &self.cluster,
            groups: &self.groups,
            transactions: &self.transactions,
            share: &self.share,
            schemas: &*self.schemas,
            clients: &self.clients,
            counts: self.entry_counts(),
        }
    }
}
