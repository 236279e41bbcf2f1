//! The commands that list or disconnect the clients of the whole cluster, and list the rebalances of groups.

use futures_util::future::BoxFuture;
use lockgate_auth::audit::AuditLog;
use lockgate_auth::{Access, Principal};
use lockgate_catalog::acl::{Operation, ResourceType};
use lockgate_coordinator::group::GroupCoordinator;
use lockgate_extensions::{ClientStatus, ClientsRequest, ClientsResponse};

use super::registry::ClientRegistry;
use crate::cluster::ClusterServices;
use crate::usage::peers::{PeerAnswers, Query, ask_peers};

const SHOWN_REBALANCES: usize = 10;

#[derive(Clone, Copy)]
pub struct ClusterClients<'a> {
    pub(crate) cluster: &'a ClusterServices,
    pub(crate) registry: &'a ClientRegistry,
    pub(crate) groups: &'a GroupCoordinator,
    pub(crate) audit: &'a AuditLog,
}

impl<'a> ClusterClients<'a> {
    /// Carries out a request on all brokers, and merges their responses. The caller has to authorize the request first.
    pub fn respond(self, access: &'a Access, request: ClientsRequest) -> BoxFuture<'a, ClientsResponse> {
        Box::pin(async move {
            if let ClientsRequest::Disconnect { principal } = &request {
                self.audit.log_change(access.session(), "DisconnectClients", Principal::parse(principal).as_str());
            }

            let query = Query::Clients(request.clone());
            let PeerAnswers { answers, missing_brokers } =
                ask_peers::<ClientsResponse>(self.cluster, access.session(), &query).await;
            // This broker comes last, because the caller may be closing its own connection.
            let mut all = ClientsResponse { missing_brokers, ..self.respond_locally(access, &request) };
            for response in answers {
                all.clients.extend(response.clients);
                all.disconnected += response.disconnected;
                all.rebalances.extend(response.rebalances);
                for (group, events) in response.more_rebalances {
                    all.more_rebalances.entry(group).or_default().extend(events);
                }
            }

            // A client may be connected to several brokers, and gets one entry for all of them.
            ClientStatus::merge(&mut all.clients);
            for events in all.more_rebalances.values_mut().chain([&mut all.rebalances]) {
                events.sort_by_key(|event| event.seconds_ago);
                events.truncate(SHOWN_REBALANCES);
            }
            all
        })
    }

    /// Carries out a request on this broker only.
    pub(crate) fn respond_locally(&self, access: &Access, request: &ClientsRequest) -> ClientsResponse {
        let mut response = ClientsResponse::default();
        match request {
            ClientsRequest::List => response.clients = self.registry.statuses(access),
            ClientsRequest::Disconnect { principal } => response.disconnected = self.registry.disconnect(principal),
            ClientsRequest::Rebalances { group, more_groups } => {
                let is_visible = |group: &str| access.allows_unaudited(Operation::Describe, ResourceType::Group, group);
                if is_visible(group) {
                    response.rebalances = self.groups.causes.of(group);
                }
                if !more_groups.is_empty() {
                    response.more_rebalances = self.groups.causes.by_group();
                    response.more_rebalances.retain(|name, _| more_groups.contains(name) && is_visible(name));
                }
            }
        }
        response
    }
}
