//! Handlers of Kafka's requests, one file per API: an authorized request in, its response out. They know no sockets.

/// For the [`RequestHandler`] of an API whose last version comes from [`lockgate_messages::Newest`].
macro_rules! newest_codec {
    () => {
        fn decode_request(request: &crate::EncodedRequest) -> Result<Self, crate::ProtocolError> {
            request.decode().map(|lockgate_messages::Newest(request)| request)
        }

        fn encode_response(
            response: Self::Response,
            request: &crate::EncodedRequest,
        ) -> Result<crate::EncodedResponse, crate::ProtocolError> {
            crate::encode(&lockgate_messages::Newest(response), request.version, request.correlation_id)
        }
    };
}

pub mod acknowledgement;
mod acl_filter;
mod add_offsets_to_txn;
mod add_partitions_to_txn;
pub mod advice;
mod alter_client_quotas;
mod alter_configs;
mod alter_partition_reassignments;
mod alter_share_group_offsets;
mod alter_user_scram_credentials;
mod api_versions;
mod back_pressure;
mod backup;
mod cluster;
mod cluster_control;
mod commands;
mod configs;
pub mod console;
mod consumer_group_describe;
mod consumer_group_heartbeat;
mod conversions;
mod create_acls;
mod create_partitions;
mod create_topics;
mod damage;
mod dead_letter_config;
mod dead_letter_sources;
mod dead_letter_status;
mod delete_acls;
mod delete_groups;
mod delete_records;
mod delete_share_group_offsets;
mod delete_topics;
mod deleted_topics;
mod describe_acls;
mod describe_client_quotas;
mod describe_cluster;
mod describe_configs;
mod describe_groups;
mod describe_log_dirs;
mod describe_producers;
mod describe_share_group_offsets;
mod describe_topic_partitions;
mod describe_transactions;
mod describe_user_scram_credentials;
mod dispatch;
mod elect_leaders;
mod end_offsets;
mod end_txn;
mod features;
mod fetch;
mod fetch_session;
mod find_coordinator;
mod group_acls;
mod group_config_limit;
mod heartbeat;
mod incremental_alter_configs;
mod init_producer_id;
mod join_group;
mod leave_group;
mod limits;
mod list_config_resources;
mod list_groups;
mod list_offsets;
mod list_partition_reassignments;
mod list_transactions;
mod metadata;
pub mod mirrored_access;
mod mirrored_offsets;
pub mod mirrors;
mod missing_topics;
mod move_wait;
mod moves;
mod namespaces;
mod offset_commit;
mod offset_delete;
mod offset_fetch;
mod offset_for_leader_epoch;
mod peers;
mod produce;
mod producer_ids;
mod refused_batches;
mod relay;
pub mod schemas;
mod share_acknowledge;
mod share_broker;
mod share_fetch;
mod share_group_describe;
mod share_group_heartbeat;
mod share_response;
mod stored_logs;
mod streams_group_describe;
mod streams_group_heartbeat;
mod sync_group;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod topics;
mod transaction_markers;
mod transactions;
mod txn_offset_commit;
mod update_features;
pub mod usage;
mod verification;
mod write_txn_markers;
mod zones;

use std::sync::Arc;

use kafka_protocol::protocol::{Request, StrBytes};
use lockgate_auth::audit::AuditLog;
use lockgate_auth::quota::{ClientQuotas, QuotaClient};
use lockgate_auth::sasl::SaslAuthenticator;
use lockgate_auth::{Access, AuthorizationError, AuthorizeRequest, AuthorizedRequest, Authorizer, Session};
use lockgate_catalog::CatalogImage;
use lockgate_catalog::topic_config::TopicDefaults;
use lockgate_common::clock::Clock;
use lockgate_common::holdings::Holdings;
use lockgate_config::Config;
use lockgate_coordinator::CoordinatorKind;
use lockgate_coordinator::group;
use lockgate_coordinator::runtime::DynCoordinator;
use lockgate_coordinator::txn;
use lockgate_monitoring::metrics::Metrics;
use lockgate_protocol::{EncodedRequest, EncodedResponse, ProtocolError, encode};
use lockgate_share_groups::leader::ShareLeader;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub use api_versions::{api_versions, check_expected_broker};
pub use cluster::ClusterServices;
pub use cluster::LeaderLocation;
pub use cluster_control::{
    ClusterControl, ControlError, RepairAudit, SingleBrokerControl, encode_status, rotate_secret,
};
pub use dead_letter_config::DeadLetterTopicError;
pub use deleted_topics::purge_deleted_topics;
pub use dispatch::{ThrottledResponse, dispatch};
pub use fetch::fetch;
pub use fetch_session::FetchSessions;
pub use lockgate_auth::ConnectionId;
pub use mirrors::{add_mirrored_partitions, create_mirrored_topics};
pub use missing_topics::MissingTopicLog;
pub use moves::MoveError;
pub use peers::{PeerBrokers, PeerFailure};
pub use produce::{PendingProduce, ProduceProgress, produce};
pub use producer_ids::ProducerIdAllocator;
pub use refused_batches::RefusedBatches;
pub use relay::RelayedRequest;
pub use topics::{FormerShards, NewTopic, TopicError, create_topics};
pub use transaction_markers::{ClusterMarkerWriter, LocalMarkerWriter};

/// What request handlers work with, by subject.
pub struct Services {
    pub config: Arc<Config>,
    pub clock: Arc<dyn Clock>,
    pub metrics: Arc<Metrics>,
    /// Cancelled when the broker stops. Requests that wait, such as Fetch, are answered then.
    pub stopping: CancellationToken,
    pub cluster: ClusterServices,
    pub groups: Arc<group::GroupCoordinator>,
    pub share: Arc<ShareLeader>,
    pub transactions: Arc<txn::TransactionCoordinator>,
    pub producer_ids: Arc<ProducerIdAllocator>,
    pub schemas: Arc<dyn schemas::SchemaService>,
    pub console: Arc<dyn console::ConsoleService>,
    pub mirrors: Arc<dyn mirrors::MirrorService>,
    pub clients: ClientServices,
    pub admin: AdminServices,
}

/// What the broker knows about its clients.
pub struct ClientServices {
    pub authenticator: Arc<SaslAuthenticator>,
    pub authorizer: Authorizer,
    pub quotas: Arc<ClientQuotas>,
    pub fetch_sessions: FetchSessions,
    pub missing_topics: MissingTopicLog,
    pub refused_batches: RefusedBatches,
    pub produce_load: Arc<advice::ProduceLoad>,
    pub connections: Arc<Holdings>,
    /// Bytes of large requests.
    pub request_memory: Arc<Holdings>,
    pub traffic: usage::Traffic,
}

/// Changes by administrators.
pub struct AdminServices {
    pub control: Arc<dyn ClusterControl>,
    /// Held by a single broker while it creates, grows or deletes topics, so that its partitions and its catalog stay consistent.
    pub topic_lock: tokio::sync::Mutex<()>,
    pub former_shards: FormerShards,
    /// Changes that are finished even if their client disconnects, see [`lockgate_protocol::api::OnDisconnect`].
    pub running_changes: TaskTracker,
    /// The logs in the bucket; `None` for a single broker.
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
        TopicDefaults { file: &self.config.topic_defaults, dynamic: &image.broker_configs }
    }
}

/// The version, client and listener of a request.
#[derive(Clone, Debug)]
pub struct RequestContext {
    pub version: i16,
    pub client_id: Option<StrBytes>,
    pub session: Arc<Session>,
    pub connection: ConnectionId,
    /// Name of the listener that the client is connected to.
    pub listener: Arc<str>,
    /// Host and port that this listener advertises.
    pub advertised: (StrBytes, i32),
}

impl RequestContext {
    /// Copies what refers to the request's frame, so that a request that waits does not keep the frame in memory.
    pub fn detach(&mut self) {
        self.client_id = self.client_id.as_ref().map(|id| StrBytes::from_string(id.to_string()));
    }

    /// The client whose quotas apply.
    pub fn client(&self) -> QuotaClient<'_> {
        QuotaClient::new(&self.session, self.client_id.as_deref())
    }
}

/// Handles the requests of one API.
pub trait RequestHandler: AuthorizeRequest + Request {
    fn handle(
        services: &Services,
        context: &RequestContext,
        request: AuthorizedRequest<Self>,
    ) -> impl Future<Output = Self::Response> + Send;

    /// The response to a request that is refused as a whole.
    fn refuse(refusal: AuthorizationError, request: &Self, context: &RequestContext) -> Self::Response;

    fn decode_request(request: &EncodedRequest) -> Result<Self, ProtocolError> {
        request.decode()
    }

    fn encode_response(response: Self::Response, request: &EncodedRequest) -> Result<EncodedResponse, ProtocolError> {
        encode(&response, request.version, request.correlation_id)
    }
}
