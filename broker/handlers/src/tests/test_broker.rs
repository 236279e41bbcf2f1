use std::collections::HashSet;
use std::convert::Infallible;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};
use kafka_protocol::ResponseError;
use kafka_protocol::protocol::StrBytes;
use lockgate_auth::{Principal, Session, authorize};
use lockgate_catalog::memory_log::MemoryCatalogLog;
use lockgate_catalog::{Catalog, CatalogRecord};
use lockgate_cluster_state::Address;
use lockgate_cluster_state::view::testing::view;
use lockgate_cluster_state::view::{ConfirmedLeases, Membership};
use lockgate_common::clock::ManualClock;
use lockgate_config::Config;
use lockgate_coordinator::txn::{MarkerOutcome, MarkerRequest, TransactionPartitions, VerifyPartitionsRequest};
use lockgate_log::store::PartitionId;
use lockgate_log::{IfMissing, LogConfig};
use lockgate_services::Services;
use lockgate_services::peers::{PeerBrokers, RelayedRequest};
use lockgate_services::schemas::{SchemaLogRequest, SchemaLogResponse};
use lockgate_services::testing::{self, ROOT};
use lockgate_share_groups::leader::{SharePeerRequest, SharePeerResponse};
use parking_lot::Mutex;

use super::share::MockCoordinator;
use crate::{RequestContext, RequestHandler};

/// The services of broker 1 of the cluster in [`view`], with mock peers.
pub(super) struct TestBroker {
    pub(super) services: Arc<Services>,
    /// Shards for which the broker has a lease.
    pub(super) leased_shards: Arc<Mutex<HashSet<u32>>>,
    pub(super) peers: Arc<Mutex<PeerState>>,
    _folder: tempfile::TempDir,
}

/// A request to a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum PeerRequest {
    Marker(Address, MarkerRequest),
    Verify(Address, VerifyPartitionsRequest),
}

/// The requests to mock peers, and their responses.
pub(super) struct PeerState {
    requests: Vec<PeerRequest>,
    pub(super) share: MockCoordinator,
    pub(super) marked: MarkerOutcome,
    /// Whether peers refuse relayed requests, instead of not answering.
    pub(super) refuses_relayed: bool,
    pub(super) missing: Result<TransactionPartitions, ResponseError>,
}

struct MockPeers(Arc<Mutex<PeerState>>);

impl PeerBrokers for MockPeers {
    fn write_marker(&self, to: Address, marker_request: MarkerRequest) -> BoxFuture<'_, MarkerOutcome> {
        let mut peers = self.0.lock();
        peers.requests.push(PeerRequest::Marker(to, marker_request));
        ready(peers.marked).boxed()
    }

    fn add_or_verify(
        &self,
        to: Address,
        verification: VerifyPartitionsRequest,
    ) -> BoxFuture<'_, Result<TransactionPartitions, ResponseError>> {
        let mut peers = self.0.lock();
        peers.requests.push(PeerRequest::Verify(to, verification));
        ready(peers.missing.clone()).boxed()
    }

    fn exchange_schemas(
        &self,
        to: Address,
        request: SchemaLogRequest,
    ) -> BoxFuture<'_, Result<SchemaLogResponse, lockgate_services::peers::PeerFailure>> {
        ready(Err(lockgate_services::peers::PeerFailure::NoResponse(
            format!("{to} does not answer {request:?}").into(),
        )))
        .boxed()
    }

    fn exchange_share(
        &self,
        _: Address,
        request: SharePeerRequest,
    ) -> BoxFuture<'_, Result<SharePeerResponse, ResponseError>> {
        ready(self.0.lock().share.answer(request)).boxed()
    }

    fn answer(
        &self,
        to: Address,
        relayed: RelayedRequest,
    ) -> BoxFuture<'_, Result<Bytes, lockgate_services::peers::PeerFailure>> {
        if self.0.lock().refuses_relayed {
            return ready(Err(lockgate_services::peers::PeerFailure::Refused("unknown request".to_owned()))).boxed();
        }
        ready(Err(lockgate_services::peers::PeerFailure::NoResponse(
            format!("{to} does not answer {relayed:?}").into(),
        )))
        .boxed()
    }
}

impl TestBroker {
    /// The broker has a lease for shard 1.
    pub(super) async fn new() -> Self {
        // A grace period needs a format that only a real cluster can activate.
        Self::with_config(Config { topic_deletion_grace_ms: 0, ..Config::default() }).await
    }

    pub(super) async fn with_config(config: Config) -> Self {
        let leased_shards = Arc::new(Mutex::new(HashSet::from([1])));
        let leases = leased_shards.clone();
        let membership = Membership::in_cluster(Arc::new(move |shard| leases.lock().contains(&shard)));
        membership.update(Some(1), view());
        Self::with_membership(config, membership, leased_shards).await
    }

    /// A broker that is in no cluster.
    pub(super) async fn single() -> Self {
        Self::with_membership(Config::default(), Membership::single_broker(1), Arc::default()).await
    }

    async fn with_membership(
        config: Config,
        membership: Arc<Membership>,
        leased_shards: Arc<Mutex<HashSet<u32>>>,
    ) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let catalog = Catalog::load(Box::new(MemoryCatalogLog::default())).await.expect("an empty catalog");
        let shards = catalog.change(|_| Ok::<_, Infallible>((vec![CatalogRecord::DataShards { count: 3 }], ())));
        shards.await.expect("three data shards");
        let missing = Ok(TransactionPartitions::new());
        let peers = Arc::new(Mutex::new(PeerState {
            requests: Vec::new(),
            share: Default::default(),
            marked: MarkerOutcome::Written,
            refuses_relayed: false,
            missing,
        }));
        let clock = Arc::new(ManualClock::at(1_000_000));
        let mock_peers = Arc::new(MockPeers(peers.clone()));
        let services = testing::services(config, folder.path(), clock, catalog, membership, Some(mock_peers)).await;
        Self { services: Arc::new(services), leased_shards, peers, _folder: folder }
    }

    /// The requests to peers since the last call.
    pub(super) fn take_peer_requests(&self) -> Vec<PeerRequest> {
        std::mem::take(&mut self.peers.lock().requests)
    }

    pub(super) fn context(&self, version: i16, listener: &str) -> RequestContext {
        let session = Session {
            principal: Principal::parse(ROOT),
            host: IpAddr::V4(Ipv4Addr::LOCALHOST),
            listener: listener.into(),
        };
        RequestContext {
            version,
            client_id: None,
            session: Arc::new(session),
            connection: lockgate_auth::ConnectionId::unique(),
            activity: Arc::default(),
            listener: listener.into(),
            advertised: crate::AdvertisedAddress { host: StrBytes::from_static_str("own.example"), port: 1234 },
            leases: ConfirmedLeases::NONE,
        }
    }

    /// Sends a request as a super user on the listener `clients`.
    pub(super) async fn request<R: RequestHandler>(&self, version: i16, request: R) -> R::Response {
        let context = self.context(version, "clients");
        match authorize(request, self.services.access(&context.session)) {
            Ok(request) => R::handle(&self.services, &context, request).await,
            Err((refusal, _)) => panic!("refused: {}", refusal.0),
        }
    }

    /// Opens a partition like the owner of its shard.
    pub(super) async fn open_partition(&self, topic: &str, index: i32) {
        let topic = self.services.cluster.catalog.image().topic(topic).expect("a topic").id;
        let opened = self.services.cluster.logs.open(
            PartitionId { topic, index },
            Arc::new(LogConfig::default()),
            IfMissing::Create,
        );
        opened.await.expect("an open partition");
    }
}
