//! High watermarks of partitions, whichever broker leads them, for the lag of share groups.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use bytes::BytesMut;
use futures_util::future::join_all;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{ApiKey, BrokerId, ListOffsetsRequest, ListOffsetsResponse};
use kafka_protocol::protocol::{Decodable, Encodable};
use lockgate_auth::Session;
use lockgate_catalog::{CatalogImage, Topic};
use lockgate_cluster_state::Address;
use lockgate_log::LogError;
use lockgate_log::store::PartitionId;
use lockgate_services::cluster::{ClusterServices, LeaderLocation};
use lockgate_services::peers::RelayedRequest;

use crate::RequestContext;
use crate::conversions::wire_topic;
use crate::records::list_offsets::LATEST;

const LIST_OFFSETS_VERSION: i16 = 6;
/// The replica id with which clients, as opposed to Kafka's followers, send ListOffsets.
const CONSUMER_REPLICA_ID: BrokerId = BrokerId(-1);

/// The high watermark of each partition. A partition whose leader is not available has no entry.
pub(crate) type EndOffsets = HashMap<PartitionId, i64>;

/// Partition indexes by topic name.
type PartitionsByTopic<'a> = BTreeMap<&'a str, Vec<i32>>;

/// Reads the high watermarks of this broker's partitions directly, and sends one ListOffsets request to each other leader.
/// These requests are made in the name of the client, so it needs Describe on the topics.
pub(crate) async fn end_offsets(
    cluster: &ClusterServices,
    image: &CatalogImage,
    context: &RequestContext,
    partitions: BTreeSet<PartitionId>,
) -> EndOffsets {
    let mut offsets = EndOffsets::new();
    let mut partitions_by_peer: HashMap<Address, PartitionsByTopic<'_>> = HashMap::new();
    for id in partitions {
        let Some(topic) = image.topic_by_id(id.topic) else { continue };
        match cluster.leader_location(topic, id.index) {
            LeaderLocation::ThisBroker => {
                if let Ok(end) = local_end_offset(cluster, context, topic, id.index) {
                    offsets.insert(id, end);
                }
            }
            LeaderLocation::Peer(address) => {
                let peer_topics = partitions_by_peer.entry(address).or_default();
                peer_topics.entry(topic.name.as_str()).or_default().push(id.index);
            }
            LeaderLocation::Unavailable => {}
        }
    }

    let requests: Vec<_> = partitions_by_peer
        .into_iter()
        .map(|(peer, topics)| list_offsets(cluster, peer, &context.session, topics))
        .collect();
    let received_responses = join_all(requests).await.into_iter().flatten();

    for topic_response in received_responses.flat_map(|response| response.topics) {
        let Some(topic) = image.topic(&topic_response.name) else { continue };
        for partition in topic_response.partitions.into_iter().filter(|partition| partition.error_code == 0) {
            offsets.insert(topic.partition_id(partition.partition_index), partition.offset);
        }
    }
    offsets
}

fn local_end_offset(
    cluster: &ClusterServices,
    context: &RequestContext,
    topic: &Topic,
    index: i32,
) -> Result<i64, LogError> {
    let end = cluster.partition(topic, index)?.bounds().readable().end;
    cluster.check_lease(topic, index, &context.leases)?;
    Ok(end)
}

/// Asks one peer for the latest offsets of these partitions. Returns `None` on any failure.
async fn list_offsets(
    cluster: &ClusterServices,
    peer: Address,
    session: &Session,
    topics: PartitionsByTopic<'_>,
) -> Option<ListOffsetsResponse> {
    let mut request = ListOffsetsRequest::default().with_replica_id(CONSUMER_REPLICA_ID);
    for (name, indexes) in topics {
        let partitions = indexes
            .into_iter()
            .map(|index| ListOffsetsPartition::default().with_partition_index(index).with_timestamp(LATEST))
            .collect();
        request.topics.push(ListOffsetsTopic::default().with_name(wire_topic(name)).with_partitions(partitions));
    }

    let mut body = BytesMut::new();
    request.encode(&mut body, LIST_OFFSETS_VERSION).ok()?;
    let api_key = ApiKey::ListOffsets as i16;
    let relayed =
        RelayedRequest { session: session.clone(), api_key, version: LIST_OFFSETS_VERSION, body: body.freeze() };

    let answer = cluster.peers.as_ref()?.answer(peer, relayed).await;
    let mut body = answer.inspect_err(|error| tracing::debug!(%error, "end offsets not received")).ok()?;
    ListOffsetsResponse::decode(&mut body, LIST_OFFSETS_VERSION).ok()
}
