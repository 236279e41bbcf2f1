//! A valid request of every API with filled arrays, for tests that corrupt it.

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::{Request, StrBytes};

use crate::arguments::{NodeId, PartitionIndex};
use crate::batch::Batch;
use crate::requests::{ACKS_ALL, produce_request, topic_name};
use crate::wire::{expected_broker, frame};

/// Topic of the samples. It does not have to exist.
pub const TOPIC: &str = "sample";

/// Requests of that API and version, or none if the codec does not know it.
pub fn samples(key: i16, version: i16) -> Vec<BytesMut> {
    let Ok(api) = ApiKey::try_from(key) else { return Vec::new() };
    match api {
        ApiKey::Produce => {
            let batch = Batch::of(["one", "two"]).encode().freeze();
            filled_and_empty(&produce_request(TOPIC, PartitionIndex(0), ACKS_ALL, batch), version)
        }
        ApiKey::Fetch => filled_and_empty(&fetch(), version),
        ApiKey::ListOffsets => filled_and_empty(&list_offsets(), version),
        ApiKey::Metadata => {
            let topic = MetadataRequestTopic::default().with_name(Some(topic_name(TOPIC)));
            filled_and_empty(&MetadataRequest::default().with_topics(Some(vec![topic])), version)
        }
        ApiKey::CreateTopics => {
            let topic = CreatableTopic::default().with_name(topic_name("created")).with_num_partitions(-1);
            let topic = topic.with_replication_factor(-1);
            filled_and_empty(&CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(1000), version)
        }
        ApiKey::DescribeConfigs => {
            let resource = DescribeConfigsResource::default()
                .with_resource_type(2)
                .with_resource_name(StrBytes::from_static_str(TOPIC))
                .with_configuration_keys(Some(vec![StrBytes::from_static_str("retention.ms")]));
            filled_and_empty(&DescribeConfigsRequest::default().with_resources(vec![resource]), version)
        }
        ApiKey::JoinGroup => filled_and_empty(&join_group(), version),
        ApiKey::SaslAuthenticate => filled_and_empty(
            &SaslAuthenticateRequest::default().with_auth_bytes(Bytes::from_static(b"n,,n=x,r=y")),
            version,
        ),
        ApiKey::SaslHandshake => filled_and_empty(
            &SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str("PLAIN")),
            version,
        ),
        ApiKey::OffsetCommit => empty::<OffsetCommitRequest>(version),
        ApiKey::OffsetFetch => empty::<OffsetFetchRequest>(version),
        ApiKey::FindCoordinator => empty::<FindCoordinatorRequest>(version),
        ApiKey::Heartbeat => empty::<HeartbeatRequest>(version),
        ApiKey::LeaveGroup => empty::<LeaveGroupRequest>(version),
        ApiKey::SyncGroup => empty::<SyncGroupRequest>(version),
        ApiKey::DescribeGroups => empty::<DescribeGroupsRequest>(version),
        ApiKey::ListGroups => empty::<ListGroupsRequest>(version),
        ApiKey::ApiVersions if version == 5 => filled_and_empty(&expected_broker(Some("sample"), NodeId(1)), version),
        ApiKey::ApiVersions => empty::<ApiVersionsRequest>(version),
        ApiKey::DeleteTopics => empty::<DeleteTopicsRequest>(version),
        ApiKey::DeleteRecords => empty::<DeleteRecordsRequest>(version),
        ApiKey::InitProducerId => empty::<InitProducerIdRequest>(version),
        ApiKey::OffsetForLeaderEpoch => empty::<OffsetForLeaderEpochRequest>(version),
        ApiKey::DescribeAcls => empty::<DescribeAclsRequest>(version),
        ApiKey::CreateAcls => empty::<CreateAclsRequest>(version),
        ApiKey::DeleteAcls => empty::<DeleteAclsRequest>(version),
        ApiKey::AlterConfigs => empty::<AlterConfigsRequest>(version),
        ApiKey::CreatePartitions => empty::<CreatePartitionsRequest>(version),
        ApiKey::DeleteGroups => empty::<DeleteGroupsRequest>(version),
        ApiKey::IncrementalAlterConfigs => empty::<IncrementalAlterConfigsRequest>(version),
        ApiKey::OffsetDelete => empty::<OffsetDeleteRequest>(version),
        ApiKey::DescribeClientQuotas => filled_and_empty(&describe_quotas(), version),
        ApiKey::AlterClientQuotas => filled_and_empty(&alter_quotas(), version),
        ApiKey::DescribeUserScramCredentials => empty::<DescribeUserScramCredentialsRequest>(version),
        ApiKey::AlterUserScramCredentials => empty::<AlterUserScramCredentialsRequest>(version),
        ApiKey::DescribeCluster => empty::<DescribeClusterRequest>(version),
        ApiKey::ConsumerGroupHeartbeat => filled_and_empty(&consumer_group_heartbeat(), version),
        ApiKey::ConsumerGroupDescribe => {
            let group = GroupId(StrBytes::from_static_str("sample"));
            filled_and_empty(&ConsumerGroupDescribeRequest::default().with_group_ids(vec![group]), version)
        }
        ApiKey::ShareGroupHeartbeat => {
            let request = ShareGroupHeartbeatRequest::default().with_group_id(share_group()).with_member_id("m".into());
            filled_and_empty(&request.with_subscribed_topic_names(Some(vec![topic_name(TOPIC)])), version)
        }
        ApiKey::ShareGroupDescribe => {
            filled_and_empty(&ShareGroupDescribeRequest::default().with_group_ids(vec![share_group()]), version)
        }
        ApiKey::ShareFetch => filled_and_empty(&share_fetch(), version),
        ApiKey::ShareAcknowledge => filled_and_empty(&share_acknowledge(), version),
        ApiKey::DescribeShareGroupOffsets => {
            use describe_share_group_offsets_request::*;
            let topic = DescribeShareGroupOffsetsRequestTopic::default().with_topic_name(topic_name(TOPIC));
            let group = DescribeShareGroupOffsetsRequestGroup::default().with_group_id(share_group());
            let groups = vec![group.with_topics(Some(vec![topic.with_partitions(vec![0, 1])]))];
            filled_and_empty(&DescribeShareGroupOffsetsRequest::default().with_groups(groups), version)
        }
        ApiKey::AlterShareGroupOffsets => {
            use alter_share_group_offsets_request::*;
            let topic = AlterShareGroupOffsetsRequestTopic::default().with_topic_name(topic_name(TOPIC));
            let topics = vec![topic.with_partitions(vec![Default::default()])];
            filled_and_empty(
                &AlterShareGroupOffsetsRequest::default().with_group_id(share_group()).with_topics(topics),
                version,
            )
        }
        ApiKey::DeleteShareGroupOffsets => {
            use delete_share_group_offsets_request::*;
            let topics = vec![DeleteShareGroupOffsetsRequestTopic::default().with_topic_name(topic_name(TOPIC))];
            filled_and_empty(
                &DeleteShareGroupOffsetsRequest::default().with_group_id(share_group()).with_topics(topics),
                version,
            )
        }
        ApiKey::DescribeTopicPartitions => filled_and_empty(&describe_topic_partitions(), version),
        ApiKey::DescribeLogDirs => {
            use describe_log_dirs_request::DescribableLogDirTopic;
            let topic = DescribableLogDirTopic::default().with_topic(topic_name(TOPIC)).with_partitions(vec![0, 1]);
            filled_and_empty(&DescribeLogDirsRequest::default().with_topics(Some(vec![topic])), version)
        }
        ApiKey::ElectLeaders => {
            use elect_leaders_request::TopicPartitions;
            let topic = TopicPartitions::default().with_topic(topic_name(TOPIC)).with_partitions(vec![0, 1]);
            filled_and_empty(&ElectLeadersRequest::default().with_topic_partitions(Some(vec![topic])), version)
        }
        ApiKey::ListConfigResources => {
            filled_and_empty(&ListConfigResourcesRequest::default().with_resource_types(vec![2, 4]), version)
        }
        ApiKey::AlterPartitionReassignments => {
            use alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
            let partitions = vec![ReassignablePartition::default().with_replicas(Some(vec![BrokerId(1)]))];
            let topic = ReassignableTopic::default().with_name(topic_name(TOPIC)).with_partitions(partitions);
            filled_and_empty(&AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]), version)
        }
        ApiKey::ListPartitionReassignments => {
            use list_partition_reassignments_request::ListPartitionReassignmentsTopics as Topic;
            let topic = Topic::default().with_name(topic_name(TOPIC)).with_partition_indexes(vec![0, 1]);
            filled_and_empty(&ListPartitionReassignmentsRequest::default().with_topics(Some(vec![topic])), version)
        }
        ApiKey::AddPartitionsToTxn => filled_and_empty(&add_partitions_to_txn(version), version),
        ApiKey::AddOffsetsToTxn => empty::<AddOffsetsToTxnRequest>(version),
        ApiKey::EndTxn => empty::<EndTxnRequest>(version),
        ApiKey::WriteTxnMarkers => filled_and_empty(&write_txn_markers(), version),
        ApiKey::TxnOffsetCommit => filled_and_empty(&txn_offset_commit(), version),
        ApiKey::DescribeProducers => {
            use describe_producers_request::TopicRequest;
            let topic = TopicRequest::default().with_name(topic_name(TOPIC)).with_partition_indexes(vec![0, 1]);
            filled_and_empty(&DescribeProducersRequest::default().with_topics(vec![topic]), version)
        }
        ApiKey::DescribeTransactions => {
            let ids = vec![TransactionalId(StrBytes::from_static_str("sample"))];
            filled_and_empty(&DescribeTransactionsRequest::default().with_transactional_ids(ids), version)
        }
        ApiKey::ListTransactions => {
            let states = vec![StrBytes::from_static_str("Ongoing"), StrBytes::from_static_str("no state")];
            let request = ListTransactionsRequest::default().with_state_filters(states);
            filled_and_empty(&request.with_producer_id_filters(vec![ProducerId(1)]), version)
        }
        ApiKey::StreamsGroupHeartbeat => filled_and_empty(&streams_group_heartbeat(), version),
        ApiKey::StreamsGroupDescribe => {
            filled_and_empty(&StreamsGroupDescribeRequest::default().with_group_ids(vec![share_group()]), version)
        }
        ApiKey::UpdateFeatures => {
            let update = update_features_request::FeatureUpdateKey::default().with_feature("group.version".into());
            filled_and_empty(&UpdateFeaturesRequest::default().with_feature_updates(vec![update]), version)
        }
        _ => Vec::new(),
    }
}

fn streams_group_heartbeat() -> StreamsGroupHeartbeatRequest {
    let mut request = crate::streams::join("sample-streams", "m", crate::streams::counting(TOPIC));
    request.user_endpoint =
        Some(streams_group_heartbeat_request::Endpoint::default().with_host("h".into()).with_port(1));
    request.client_tags = Some(vec![Default::default()]);
    request
}

fn add_partitions_to_txn(version: i16) -> AddPartitionsToTxnRequest {
    use add_partitions_to_txn_request::{AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction};
    let id = TransactionalId(StrBytes::from_static_str("sample"));
    let topics = vec![AddPartitionsToTxnTopic::default().with_name(topic_name(TOPIC)).with_partitions(vec![0, 1])];
    if version < 4 {
        let request = AddPartitionsToTxnRequest::default().with_v3_and_below_transactional_id(id);
        return request.with_v3_and_below_topics(topics);
    }
    let transaction = AddPartitionsToTxnTransaction::default().with_transactional_id(id).with_topics(topics);
    AddPartitionsToTxnRequest::default().with_transactions(vec![transaction])
}

fn write_txn_markers() -> WriteTxnMarkersRequest {
    use write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
    let topic = WritableTxnMarkerTopic::default().with_name(topic_name(TOPIC)).with_partition_indexes(vec![0, 1]);
    let marker = WritableTxnMarker::default().with_producer_id(ProducerId(1)).with_topics(vec![topic]);
    WriteTxnMarkersRequest::default().with_markers(vec![marker])
}

fn txn_offset_commit() -> TxnOffsetCommitRequest {
    use txn_offset_commit_request::{TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic};
    let partition = TxnOffsetCommitRequestPartition::default().with_committed_offset(1);
    let topic = TxnOffsetCommitRequestTopic::default().with_name(topic_name(TOPIC)).with_partitions(vec![partition]);
    TxnOffsetCommitRequest::default().with_topics(vec![topic])
}

fn empty<R: Request + Default>(version: i16) -> Vec<BytesMut> {
    frame(&R::default(), version, 1).into_iter().collect()
}

/// The filled request if this version can encode it, and the empty one.
fn filled_and_empty<R: Request + Default>(request: &R, version: i16) -> Vec<BytesMut> {
    frame(request, version, 1).into_iter().chain(empty::<R>(version)).collect()
}

fn fetch() -> FetchRequest {
    let partition = FetchPartition::default().with_partition_max_bytes(1000).with_current_leader_epoch(-1);
    let topic = FetchTopic::default().with_topic(topic_name(TOPIC)).with_partitions(vec![partition]);
    FetchRequest::default().with_max_wait_ms(1).with_session_epoch(-1).with_topics(vec![topic])
}

fn describe_topic_partitions() -> DescribeTopicPartitionsRequest {
    use describe_topic_partitions_request::{Cursor, TopicRequest};
    let cursor = Cursor::default().with_topic_name(topic_name(TOPIC)).with_partition_index(0);
    DescribeTopicPartitionsRequest::default()
        .with_topics(vec![TopicRequest::default().with_name(topic_name(TOPIC))])
        .with_response_partition_limit(10)
        .with_cursor(Some(cursor))
}

fn describe_quotas() -> DescribeClientQuotasRequest {
    let component = describe_client_quotas_request::ComponentData::default()
        .with_entity_type(StrBytes::from_static_str("user"))
        .with_match(Some(StrBytes::from_static_str("sample")));
    DescribeClientQuotasRequest::default().with_components(vec![component])
}

/// The request has `validate_only`, so that no mutation of it sets a quota for the well-behaved client.
fn alter_quotas() -> AlterClientQuotasRequest {
    use alter_client_quotas_request::{EntityData, EntryData, OpData};
    let entity = EntityData::default().with_entity_type(StrBytes::from_static_str("user"));
    let op = OpData::default().with_key(StrBytes::from_static_str("request_percentage")).with_value(1e9);
    let entry = EntryData::default().with_entity(vec![entity.with_entity_name(Some("sample".into()))]);
    AlterClientQuotasRequest::default().with_entries(vec![entry.with_ops(vec![op])]).with_validate_only(true)
}

fn list_offsets() -> ListOffsetsRequest {
    let partition = ListOffsetsPartition::default().with_timestamp(-1).with_current_leader_epoch(-1);
    let topic = ListOffsetsTopic::default().with_name(topic_name(TOPIC)).with_partitions(vec![partition]);
    ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(vec![topic])
}

fn consumer_group_heartbeat() -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest::default()
        .with_group_id(GroupId(StrBytes::from_static_str("sample-consumers")))
        .with_member_id(StrBytes::from_static_str("member"))
        .with_rebalance_timeout_ms(1000)
        .with_subscribed_topic_names(Some(vec![topic_name(TOPIC)]))
        .with_topic_partitions(Some(Vec::new()))
}

fn share_group() -> GroupId {
    GroupId(StrBytes::from_static_str("sample-workers"))
}

fn share_fetch() -> ShareFetchRequest {
    use share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic};
    let batch = AcknowledgementBatch::default().with_acknowledge_types(vec![1]);
    let partition = FetchPartition::default().with_acknowledgement_batches(vec![batch]);
    ShareFetchRequest::default()
        .with_group_id(Some(share_group()))
        .with_member_id(Some("m".into()))
        .with_share_session_epoch(1)
        .with_topics(vec![FetchTopic::default().with_partitions(vec![partition])])
}

fn share_acknowledge() -> ShareAcknowledgeRequest {
    use share_acknowledge_request::{AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch};
    let batch = AcknowledgementBatch::default().with_acknowledge_types(vec![1]);
    let partition = AcknowledgePartition::default().with_acknowledgement_batches(vec![batch]);
    ShareAcknowledgeRequest::default()
        .with_group_id(Some(share_group()))
        .with_member_id(Some("m".into()))
        .with_share_session_epoch(1)
        .with_topics(vec![AcknowledgeTopic::default().with_partitions(vec![partition])])
}

fn join_group() -> JoinGroupRequest {
    let protocol = JoinGroupRequestProtocol::default()
        .with_name(StrBytes::from_static_str("range"))
        .with_metadata(Bytes::from_static(&[0; 12]));
    JoinGroupRequest::default()
        .with_group_id(GroupId(StrBytes::from_static_str("sample")))
        .with_protocol_type(StrBytes::from_static_str("consumer"))
        .with_session_timeout_ms(6000)
        .with_rebalance_timeout_ms(100)
        .with_protocols(vec![protocol])
}
