//! Builds the responses of ShareFetch and ShareAcknowledge from each partition's acquired records and errors.

use indexmap::IndexMap;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::ShareAcknowledgeResponse;
use kafka_protocol::messages::share_acknowledge_response::{
    LeaderIdAndEpoch, NodeEndpoint as AcknowledgeEndpoint, PartitionData, ShareAcknowledgeTopicResponse,
};
use kafka_protocol::protocol::StrBytes;
use lockgate_cluster_state::view::{Leader, Node};
use lockgate_log::store::PartitionId;
use lockgate_protocol::fetch::{CurrentLeader, NodeEndpoint};
use lockgate_protocol::share_fetch::{AcquiredRecords, ShareFetchResponse, SharedPartition, SharedTopic};
use lockgate_services::Services;
use lockgate_services::cluster::ClusterServices;
use lockgate_share_groups::leader::{Outcome, Outcomes, ShareError};
use uuid::Uuid;

use crate::RequestContext;

/// A partition's new leader. It is sent only along with NOT_LEADER_OR_FOLLOWER.
type LeaderHint = Option<Leader>;

/// The hint for a partition that has moved to a leader that this broker does not know.
const UNKNOWN_LEADER: Leader = Leader { id: -1, epoch: -1 };

struct ResponseContent<P> {
    topics: IndexMap<Uuid, Vec<P>>,
    /// The addresses of the brokers that the partitions name as their new leaders.
    leaders: Vec<Node>,
}

pub(crate) fn fetch_response(outcomes: Outcomes, services: &Services, context: &RequestContext) -> ShareFetchResponse {
    let ResponseContent { topics, leaders } = by_topic(outcomes, &services.cluster, context, fetched_partition);

    let leaders = leaders.into_iter().map(|node| NodeEndpoint {
        node_id: node.id,
        host: node.host,
        port: node.port,
        rack: node.rack,
    });
    ShareFetchResponse {
        topics: topics.into_iter().map(|(id, partitions)| SharedTopic { id, partitions }).collect(),
        leaders: leaders.collect(),
        ..ShareFetchResponse::default()
    }
}

fn fetched_partition(index: i32, outcome: Outcome, current_leader: LeaderHint) -> SharedPartition {
    let (error_code, error_message) = fields(outcome.error);
    let (acknowledge_error_code, acknowledge_error_message) = fields(outcome.acknowledge_error);
    let acquired = outcome.acquired.into_iter().map(|range| AcquiredRecords {
        first_offset: range.first_offset,
        last_offset: range.last_offset,
        delivery_count: range.delivery_count,
    });
    SharedPartition {
        index,
        error_code,
        error_message,
        acknowledge_error_code,
        acknowledge_error_message,
        current_leader: current_leader.map(|leader| CurrentLeader { node_id: leader.id, epoch: leader.epoch }),
        records: outcome.records,
        acquired: acquired.collect(),
    }
}

pub(crate) fn acknowledge_response(
    outcomes: Outcomes,
    services: &Services,
    context: &RequestContext,
) -> ShareAcknowledgeResponse {
    let ResponseContent { topics, leaders } = by_topic(outcomes, &services.cluster, context, acknowledged_partition);

    let topics = topics
        .into_iter()
        .map(|(id, partitions)| ShareAcknowledgeTopicResponse::default().with_topic_id(id).with_partitions(partitions));
    let leaders = leaders.into_iter().map(|node| {
        AcknowledgeEndpoint::default()
            .with_node_id(node.id.into())
            .with_host(node.host)
            .with_port(node.port)
            .with_rack(node.rack)
    });
    ShareAcknowledgeResponse::default().with_responses(topics.collect()).with_node_endpoints(leaders.collect())
}

fn acknowledged_partition(index: i32, outcome: Outcome, leader: LeaderHint) -> PartitionData {
    let (code, message) = fields(outcome.acknowledge_error);
    // The field is not optional, so it has zeros if there is no hint.
    let Leader { id, epoch } = leader.unwrap_or(Leader { id: 0, epoch: 0 });
    PartitionData::default()
        .with_partition_index(index)
        .with_error_code(code)
        .with_error_message(message)
        .with_current_leader(LeaderIdAndEpoch::default().with_leader_id(id).with_leader_epoch(epoch))
}

/// Converts each partition's outcome with `to_response`, and groups the results by topic. Also returns the leaders that they name.
fn by_topic<P>(
    outcomes: Outcomes,
    cluster: &ClusterServices,
    context: &RequestContext,
    to_response: impl Fn(i32, Outcome, LeaderHint) -> P,
) -> ResponseContent<P> {
    let Outcomes(outcome_by_partition) = outcomes;
    let mut topics = IndexMap::<_, Vec<_>>::new();
    let mut leader_ids = Vec::new();
    for (id, outcome) in outcome_by_partition {
        let mut hint = None;
        if is_not_leader(&outcome.error) || is_not_leader(&outcome.acknowledge_error) {
            let leader = leader_hint(cluster, id).unwrap_or(UNKNOWN_LEADER);
            hint = Some(leader);
            let is_known = leader.id >= 0;
            if is_known {
                leader_ids.push(leader.id);
            }
        }
        topics.entry(id.topic).or_default().push(to_response(id.index, outcome, hint));
    }

    ResponseContent { topics, leaders: context.nodes(&cluster.membership, leader_ids) }
}

fn is_not_leader(error: &Option<ShareError>) -> bool {
    error.as_ref().is_some_and(|error| error.code == ResponseError::NotLeaderOrFollower)
}

fn leader_hint(cluster: &ClusterServices, id: PartitionId) -> LeaderHint {
    let image = cluster.catalog.image();
    let topic = image.topic_by_id(id.topic)?;
    cluster.leader_hint(topic, id.index)
}

fn fields(error: Option<ShareError>) -> (i16, Option<StrBytes>) {
    error.map_or((0, None), |error| (error.code.code(), error.message))
}
