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

/// The version of ListOffsets that other brokers are asked with. All releases have it.
const VERSION: i16 = 6;

/// A partition whose leader is not available is missing.
pub(crate) type EndOffsets = HashMap<PartitionId, i64>;

/// Other brokers are asked with ListOffsets in the name of the client, which needs Describe on the topics.
pub(crate) async fn end_offsets(
    cluster: &ClusterServices,
    image: &CatalogImage,
    context: &RequestContext,
    partitions: BTreeSet<PartitionId>,
) -> EndOffsets {
    let mut found = EndOffsets::new();
    let mut remote: HashMap<Address, BTreeMap<&str, Vec<i32>>> = HashMap::new();
    for id in partitions {
        let Some(topic) = image.topic_by_id(id.topic) else { continue };
        match cluster.leader_location(topic, id.index) {
            LeaderLocation::ThisBroker => {
                if let Ok(end) = local_end_offset(cluster, context, topic, id.index) {
                    found.insert(id, end);
                }
            }
            LeaderLocation::Peer(address) => {
                remote.entry(address).or_default().entry(topic.name.as_str()).or_default().push(id.index);
            }
            LeaderLocation::Unavailable => {}
        }
    }

    let requests: Vec<_> =
        remote.into_iter().map(|(to, topics)| list_offsets(cluster, to, &context.session, topics)).collect();
    for listed in join_all(requests).await.into_iter().flatten().flat_map(|response| response.topics) {
        let Some(topic) = image.topic(&listed.name) else { continue };
        for partition in listed.partitions.into_iter().filter(|partition| partition.error_code == 0) {
            found.insert(topic.partition_id(partition.partition_index), partition.offset);
        }
    }
    found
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

async fn list_offsets(
    cluster: &ClusterServices,
    to: Address,
    session: &Session,
    topics: BTreeMap<&str, Vec<i32>>,
) -> Option<ListOffsetsResponse> {
    let mut request = ListOffsetsRequest::default().with_replica_id(BrokerId(-1));
    for (name, indexes) in topics {
        let partitions = indexes
            .into_iter()
            .map(|index| ListOffsetsPartition::default().with_partition_index(index).with_timestamp(LATEST))
            .collect();
        request.topics.push(ListOffsetsTopic::default().with_name(wire_topic(name)).with_partitions(partitions));
    }

    let mut body = BytesMut::new();
    request.encode(&mut body, VERSION).ok()?;
    let api_key = ApiKey::ListOffsets as i16;
    let relayed = RelayedRequest { session: session.clone(), api_key, version: VERSION, body: body.freeze() };

    let answer = cluster.peers.as_ref()?.answer(to, relayed).await;
    let mut body = answer.inspect_err(|error| tracing::debug!(%error, "end offsets not received")).ok()?;
    ListOffsetsResponse::decode(&mut body, VERSION).ok()
}
