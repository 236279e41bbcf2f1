//! [`Services`] for unit tests, also of the layers above.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};
use kafka_protocol::ResponseError;
use lockgate_auth::audit::AuditLog;
use lockgate_auth::quota::ClientQuotas;
use lockgate_auth::sasl::SaslAuthenticator;
use lockgate_auth::{Access, Authorizer, Session};
use lockgate_catalog::Catalog;
use lockgate_cluster_state::view::Membership;
use lockgate_common::clock::Clock;
use lockgate_config::Config;
use lockgate_coordinator::runtime::StateTopicLog;
use lockgate_coordinator::txn::{MarkerWriter, ProducerIdGenerator};
use lockgate_coordinator::{CoordinatorKind, group, txn};
use lockgate_extensions::{MirrorRequest, MirrorStatus};
use lockgate_log::{EndMarker, LogError, LogManager};
use lockgate_monitoring::metrics::Metrics;
use lockgate_store_disk::{Durability, LocalSettings, LocalStore, fs::RealFs};
use lockgate_trust as trust;
use tokio_util::task::TaskTracker;

use crate::cluster::ClusterServices;
use crate::console::ConsoleService;
use crate::control::{ControlError, SingleBrokerControl};
use crate::mirrors::MirrorService;
use crate::peers::{PeerBrokers, RelayedRequest};
use crate::schemas::{SchemaBatch, SchemaLogRequest, SchemaLogResponse, SchemaRefusals, SchemaService};
use crate::transactions::ProducerIdAllocator;
use crate::{AdminServices, ClientServices, Services};

/// The super user.
pub const ROOT: &str = "User:root";

/// A broker of the cluster "cluster", with its partitions in `folder`. Its coordinators do not run yet.
pub async fn services(
    config: Config,
    folder: &Path,
    clock: Arc<dyn Clock>,
    catalog: Arc<Catalog>,
    membership: Arc<Membership>,
    peers: Option<Arc<dyn PeerBrokers>>,
) -> Services {
    let path = folder.to_owned();
    let settings = LocalSettings { path, durability: Durability::Fsync, reserve_bytes: 0 };
    let store = LocalStore::open(settings, Arc::new(RealFs), clock.clone()).expect("an open store");
    let logs = LogManager::new(store, clock.clone());
    let state_log = |kind: CoordinatorKind| {
        Arc::new(StateTopicLog::new(kind.topic(), catalog.clone(), logs.clone(), membership.lease_check(), 12))
    };
    let groups = group::GroupCoordinatorSettings::default();
    let groups =
        group::GroupCoordinator::new(groups, clock.clone(), state_log(CoordinatorKind::Group), catalog.clone(), None);
    let transactions = txn::TransactionCoordinator::new(
        txn::TransactionCoordinatorSettings::default(),
        clock.clone(),
        state_log(CoordinatorKind::Transaction),
        Arc::new(Unavailable),
        Arc::new(Unavailable),
    );
    let control = SingleBrokerControl {
        id: 1,
        started_ms: 0,
        topic_defaults: config.topic_defaults.clone(),
        revision: None,
        clock: clock.clone(),
        catalog: catalog.clone(),
        trust: Arc::new(trust::open_in_folder(folder, &[], clock.clone()).await.expect("an authority")),
    };
    let work = crate::work::RequestWork::new(config.limits.in_flight_bytes);
    Services {
        config: Arc::new(config),
        clock: clock.clone(),
        metrics: Arc::new(Metrics::new(0)),
        stopping: Default::default(),
        cluster: ClusterServices { id: "cluster".into(), catalog: catalog.clone(), membership, logs, peers },
        groups,
        share: Arc::default(),
        transactions,
        producer_ids: Arc::new(ProducerIdAllocator::new(catalog.clone(), clock.clone())),
        schemas: Arc::new(NotUsed),
        console: Arc::new(NotUsed),
        mirrors: Arc::new(NotUsed),
        clients: ClientServices {
            authenticator: SaslAuthenticator::new(catalog, None, None),
            authorizer: Authorizer::new(&[ROOT.to_owned()], Arc::new(AuditLog::new(clock.clone()))),
            quotas: Arc::new(ClientQuotas::new(clock)),
            registry: Default::default(),
            fetch_sessions: Default::default(),
            refused_batches: Default::default(),
            missing_topics: Default::default(),
            produce_load: Default::default(),
            connections: Default::default(),
            request_memory: Default::default(),
            traffic: Default::default(),
            work,
        },
        admin: AdminServices {
            control: Arc::new(control),
            topic_lock: Default::default(),
            former_shards: Default::default(),
            health: Default::default(),
            backlog_cache: Default::default(),
            stored_logs: None,
            running_changes: TaskTracker::new(),
        },
    }
}

/// Writes no markers and allocates no ids.
struct Unavailable;

impl MarkerWriter for Unavailable {
    fn write<'a>(&'a self, _: &'a str, _: i32, _: EndMarker) -> BoxFuture<'a, bool> {
        ready(false).boxed()
    }
}

impl ProducerIdGenerator for Unavailable {
    fn next(&self) -> BoxFuture<'_, Result<i64, ResponseError>> {
        ready(Err(ResponseError::CoordinatorNotAvailable)).boxed()
    }
}

/// The schema registry, the console and mirrors, which these tests do not use.
struct NotUsed;

impl SchemaService for NotUsed {
    fn respond_to_field<'a>(&'a self, _: &'a Services, _: &'a Arc<Session>, _: &'a [u8]) -> BoxFuture<'a, Bytes> {
        unreachable!("a request for the schema registry")
    }

    fn validate<'a>(&'a self, _: &'a Services, batches: Vec<SchemaBatch>) -> BoxFuture<'a, SchemaRefusals> {
        assert!(batches.is_empty(), "no topic has schema validation");
        Box::pin(async { SchemaRefusals::new() })
    }

    fn answer_as_leader<'a>(
        &'a self,
        _: &'a Services,
        _: SchemaLogRequest,
    ) -> BoxFuture<'a, Result<SchemaLogResponse, LogError>> {
        unreachable!("a request for the schema registry")
    }
}

impl ConsoleService for NotUsed {
    fn respond_to_field<'a>(
        self: Arc<Self>,
        _: &'a Services,
        _: &'a Arc<Session>,
        _: &'a [u8],
    ) -> BoxFuture<'a, Bytes> {
        unreachable!("a request for the console")
    }

    fn answer_query(self: Arc<Self>, _: &Services, _: RelayedRequest) -> BoxFuture<'_, Result<Bytes, String>> {
        unreachable!("a request for the console")
    }
}

impl MirrorService for NotUsed {
    fn respond<'a>(
        &'a self,
        _: &'a Access,
        _: MirrorRequest,
    ) -> BoxFuture<'a, Result<Vec<MirrorStatus>, ControlError>> {
        unreachable!("a request about mirrors")
    }

    fn answer_query(&self, _: Bytes) -> BoxFuture<'_, Result<Bytes, String>> {
        unreachable!("a request about mirrors")
    }
}
