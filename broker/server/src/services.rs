//! Builds [`Services`], which request handlers use, from the broker's storage and configuration.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use lockgate_auth::Authorizer;
use lockgate_auth::audit::AuditLog;
use lockgate_auth::kerberos::KerberosVerifier;
use lockgate_auth::quota::ClientQuotas;
use lockgate_auth::sasl::SaslAuthenticator;
use lockgate_auth::token::TokenVerifier;
use lockgate_cluster::runtime::{JoinedCluster, RelayHandler};
use lockgate_common::clock::Clock;
use lockgate_config as config;
use lockgate_config::{Config, MigrationPolicy};
use lockgate_console::Console;
use lockgate_coordinator::CoordinatorKind;
use lockgate_coordinator::group;
use lockgate_coordinator::runtime::StateTopicLog;
use lockgate_coordinator::txn;
use lockgate_handlers::RelayedRequests;
use lockgate_mirror::Mirrors;
use lockgate_monitoring::logs::LogReader;
use lockgate_monitoring::metrics::Metrics;
use lockgate_schema_registry::SchemaRegistry;
use lockgate_services::acknowledgement::is_journal_default;
use lockgate_services::cluster::ClusterServices;
use lockgate_services::control::{ClusterControl, SingleBrokerControl};
use lockgate_services::peers::RelayedRequest;
use lockgate_services::transactions::{ClusterMarkerWriter, LocalMarkerWriter, ProducerIdAllocator};
use lockgate_services::work::RequestWork;
use lockgate_services::{AdminServices, ClientServices, Services};
use lockgate_share_groups::leader::ShareLeader;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::storage::BrokerStorage;

/// Lets the cluster answer relayed requests with Kafka's handlers.
pub(super) struct Relay(pub(super) RelayedRequests);

impl RelayHandler for Relay {
    fn answer(&self, request: RelayedRequest) -> BoxFuture<'_, Result<Bytes, String>> {
        self.0.answer(request)
    }
}

/// Parts of the broker whose crates depend on [`Services`], and to which it passes requests in turn.
pub(super) struct UpperLayers {
    pub(super) schemas: Arc<SchemaRegistry>,
    pub(super) console: Arc<Console>,
    pub(super) mirrors: Arc<Mirrors>,
}

pub(super) fn build(
    config: &Arc<Config>,
    clock: &Arc<dyn Clock>,
    storage: &BrokerStorage,
    metrics: Arc<Metrics>,
    tokens: Option<Arc<TokenVerifier>>,
    kerberos: Option<KerberosVerifier>,
    layers: &UpperLayers,
) -> Arc<Services> {
    let BrokerStorage { trust, catalog, logs, membership, joined, .. } = storage;
    let record_clock = storage.record_clock(clock);

    let offsets_log = state_log(CoordinatorKind::Group, config, storage);
    let zones: Option<group::ShardZoneSource> = if membership.is_single_broker() {
        None
    } else {
        let membership = membership.clone();
        Some(Arc::new(move || membership.shard_zones()))
    };
    let groups =
        group::GroupCoordinator::new(group_settings(config), record_clock.clone(), offsets_log, catalog.clone(), zones);

    if !config.cluster.zone.is_empty() {
        metrics.count_by_zone(&config.cluster.zone);
    }

    let producer_ids = Arc::new(ProducerIdAllocator::new(catalog.clone(), record_clock.clone()));
    let cluster = ClusterServices {
        id: trust.cluster_id().into(),
        catalog: catalog.clone(),
        membership: membership.clone(),
        logs: logs.clone(),
        peers: joined.as_ref().map(JoinedCluster::peer_client),
    };
    let marker_writer = LocalMarkerWriter { cluster: cluster.clone(), groups: groups.clone() };
    let transactions = txn::TransactionCoordinator::new(
        transaction_settings(config),
        record_clock,
        state_log(CoordinatorKind::Transaction, config, storage),
        Arc::new(ClusterMarkerWriter::new(marker_writer)),
        producer_ids.clone(),
    );

    let quotas = Arc::new(ClientQuotas::new(clock.clone()));
    quotas.apply(&catalog.image());
    let share_leader = Arc::new(ShareLeader::default());
    share_leader.report_to(&metrics);

    Arc::new(Services {
        config: config.clone(),
        clock: clock.clone(),
        metrics,
        stopping: CancellationToken::new(),
        cluster,
        groups,
        share: share_leader,
        transactions,
        producer_ids,
        schemas: layers.schemas.clone(),
        console: layers.console.clone(),
        mirrors: layers.mirrors.clone(),
        clients: ClientServices {
            authenticator: SaslAuthenticator::new(catalog.clone(), tokens, kerberos),
            authorizer: Authorizer::new(&config.super_users, Arc::new(AuditLog::new(clock.clone()))),
            quotas,
            registry: Default::default(),
            fetch_sessions: Default::default(),
            refused_batches: Default::default(),
            missing_topics: Default::default(),
            produce_load: Default::default(),
            connections: Default::default(),
            request_memory: Default::default(),
            traffic: Default::default(),
            work: RequestWork::new(config.limits.in_flight_bytes),
        },
        admin: AdminServices {
            control: cluster_control(config, clock, storage),
            topic_lock: Default::default(),
            former_shards: Default::default(),
            health: Default::default(),
            backlog_cache: Default::default(),
            running_changes: TaskTracker::new(),
            stored_logs: storage.log_files_bucket.clone().map(|bucket| LogReader::new(bucket, config.log.bucket)),
        },
    })
}

fn state_log(kind: CoordinatorKind, config: &Config, storage: &BrokerStorage) -> Arc<StateTopicLog> {
    let BrokerStorage { catalog, logs, membership, .. } = storage;
    let topic = kind.topic();
    let partitions = kind.default_partitions();
    let log = StateTopicLog::new(topic, catalog.clone(), logs.clone(), membership.lease_check(), partitions);
    Arc::new(log.with_journal(is_journal_default(config)))
}

fn cluster_control(config: &Config, clock: &Arc<dyn Clock>, storage: &BrokerStorage) -> Arc<dyn ClusterControl> {
    match &storage.joined {
        Some(joined) => joined.admin(),
        None => Arc::new(SingleBrokerControl {
            id: config.node_id,
            started_ms: clock.now_ms(),
            topic_defaults: config.topic_defaults.clone(),
            revision: config.revision.clone(),
            clock: clock.clone(),
            catalog: storage.catalog.clone(),
            trust: storage.trust.clone(),
        }),
    }
}

fn group_settings(config: &Config) -> group::GroupCoordinatorSettings {
    let groups = &config.groups;
    let offsets_retention_ms = groups.offsets_retention_minutes.saturating_mul(60_000);
    group::GroupCoordinatorSettings {
        initial_rebalance_delay: Duration::from_millis(groups.initial_rebalance_delay_ms),
        min_session_timeout: Duration::from_millis(groups.min_session_timeout_ms),
        max_session_timeout: Duration::from_millis(groups.max_session_timeout_ms),
        max_size: groups.max_size,
        consumer: consumer_settings(groups),
        share: config.share_groups.clone(),
        offsets_retention_ms: i64::try_from(offsets_retention_ms).unwrap_or(i64::MAX),
        retention_check: Duration::from_millis(groups.offsets_retention_check_interval_ms),
    }
}

fn consumer_settings(groups: &config::GroupSettings) -> group::ConsumerGroupSettings {
    group::ConsumerGroupSettings {
        session_timeout: Duration::from_millis(groups.consumer_session_timeout_ms),
        heartbeat_interval: Duration::from_millis(groups.consumer_heartbeat_interval_ms),
        max_size: groups.consumer_max_size,
        // The validation of the config refuses unknown names, so none is dropped here.
        assignors: groups.consumer_assignors.iter().filter_map(|name| group::Assignor::parse(name)).collect(),
        migration: match groups.consumer_migration_policy {
            MigrationPolicy::Bidirectional => group::GroupMigrationPolicy::Bidirectional,
            MigrationPolicy::Upgrade => group::GroupMigrationPolicy::Upgrade,
            MigrationPolicy::Downgrade => group::GroupMigrationPolicy::Downgrade,
            MigrationPolicy::Disabled => group::GroupMigrationPolicy::Disabled,
        },
        regex_refresh: Duration::from_millis(groups.consumer_regex_refresh_interval_ms),
    }
}

fn transaction_settings(config: &Config) -> txn::TransactionCoordinatorSettings {
    let transactions = &config.transactions;
    txn::TransactionCoordinatorSettings {
        max_timeout_ms: transactions.max_timeout_ms,
        expiration_ms: transactions.id_expiration_ms,
        ..txn::TransactionCoordinatorSettings::default()
    }
}
