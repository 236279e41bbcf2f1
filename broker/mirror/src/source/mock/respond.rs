//! The mock's answers to all requests but Fetch.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::describe_configs_response::{DescribeConfigsResourceResult, DescribeConfigsResult};
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::list_offsets_request::ListOffsetsPartition;
use kafka_protocol::messages::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::offset_fetch_response::{OffsetFetchResponsePartition, OffsetFetchResponseTopic};
use kafka_protocol::messages::offset_for_leader_epoch_request::OffsetForLeaderPartition;
use kafka_protocol::messages::offset_for_leader_epoch_response::{EpochEndOffset, OffsetForLeaderTopicResult};
use kafka_protocol::messages::{
    ApiKey, ApiVersionsResponse, BrokerId, DescribeClusterResponse, DescribeConfigsRequest, DescribeConfigsResponse,
    DescribeShareGroupOffsetsResponse, FindCoordinatorResponse, GroupId, ListGroupsResponse, ListOffsetsRequest,
    ListOffsetsResponse, MetadataRequest, MetadataResponse, OffsetFetchRequest, OffsetFetchResponse,
    OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
};
use lockgate_extensions::LOCKGATE_TAG;

use super::{BatchHeader, MockPartition, MockRequest, MockState, Reply};
use crate::source::metadata::topic_name;

const HOST: &str = "127.0.0.1";
const UNKNOWN_TOPIC: ResponseError = ResponseError::UnknownTopicOrPartition;
const READ_COMMITTED: i8 = 1;
/// The timestamps with which ListOffsets asks for the start and the end of a log.
const EARLIEST_TIMESTAMP: i64 = -2;
const LATEST_TIMESTAMP: i64 = -1;
const NO_TIMESTAMP: i64 = -1;
const NO_OFFSET: i64 = -1;
const NO_EPOCH: i32 = -1;
/// The first version of ListOffsets whose response has leader epochs.
const FIRST_VERSION_WITH_EPOCHS: i16 = 4;
/// Kafka's codes for where the value of a config comes from.
const TOPIC_CONFIG: i8 = 1;
const DEFAULT_CONFIG: i8 = 5;

impl MockState {
    pub(super) fn respond(&self, request: &MockRequest) -> Reply {
        let version = request.version;
        match request.key {
            ApiKey::ApiVersions => Reply::response(version, &self.api_versions()),
            ApiKey::Metadata => Reply::response(version, &self.metadata(request.decode())),
            ApiKey::ListOffsets => Reply::response(version, &self.list_offsets(request)),
            ApiKey::OffsetForLeaderEpoch => Reply::response(version, &self.epoch_ends(request)),
            ApiKey::DescribeConfigs => Reply::response(version, &self.configs(request.decode())),
            ApiKey::ListGroups => Reply::response(version, &self.list_groups(request.broker)),
            ApiKey::OffsetFetch => Reply::response(version, &self.group_offsets(request)),
            ApiKey::DescribeShareGroupOffsets => {
                Reply::response(version, &DescribeShareGroupOffsetsResponse::default())
            }
            ApiKey::FindCoordinator => Reply::response(version, &self.find_coordinator()),
            ApiKey::DescribeCluster => Reply::response(version, &self.describe_cluster()),
            _ => Reply::Close,
        }
    }

    /// The partition, if this broker leads it in this epoch. A negative epoch is never fenced.
    pub(super) fn led(
        &self,
        broker: i32,
        topic: &str,
        index: i32,
        epoch: i32,
    ) -> Result<&MockPartition, ResponseError> {
        let partition =
            self.topics.get(topic).and_then(|topic| topic.partitions.get(index as usize)).ok_or(UNKNOWN_TOPIC)?;

        if partition.leader != broker {
            Err(ResponseError::NotLeaderOrFollower)
        } else if epoch >= 0 && epoch < partition.leader_epoch {
            Err(ResponseError::FencedLeaderEpoch)
        } else if epoch > partition.leader_epoch {
            Err(ResponseError::UnknownLeaderEpoch)
        } else {
            Ok(partition)
        }
    }

    fn find_coordinator(&self) -> FindCoordinatorResponse {
        let response = FindCoordinatorResponse::default().with_node_id(self.coordinator.into());
        let port = self.ports[self.coordinator as usize];
        response.with_host(HOST.into()).with_port(port.into())
    }

    /// Answers with the source's own mirrors, if it is a Lockgate cluster.
    fn describe_cluster(&self) -> DescribeClusterResponse {
        let mut response = DescribeClusterResponse::default();
        if let Some(mirrors) = &self.mirrors {
            let json = serde_json::json!(mirrors).to_string();
            response.unknown_tagged_fields.insert(LOCKGATE_TAG, json.into());
        }
        response
    }

    fn api_versions(&self) -> ApiVersionsResponse {
        let mut response = ApiVersionsResponse::default();
        for key in ApiKey::iter() {
            let range = key.valid_versions();
            let max = self.max_versions.get(&key).copied().unwrap_or(range.max);
            let api = ApiVersion::default().with_api_key(key as i16).with_min_version(range.min).with_max_version(max);
            response.api_keys.push(api);
        }
        response
    }

    fn metadata(&self, request: MetadataRequest) -> MetadataResponse {
        let mut response = MetadataResponse::default().with_cluster_id(Some(self.cluster_id.clone().into()));
        for (port, id) in self.ports.iter().zip(0..) {
            let broker = MetadataResponseBroker::default().with_node_id(BrokerId(id));
            response.brokers.push(broker.with_host(HOST.into()).with_port((*port).into()));
        }

        let names: Vec<String> = match request.topics {
            Some(topics) => topics.into_iter().filter_map(|topic| Some(topic.name?.to_string())).collect(),
            None => self.topics.keys().cloned().collect(),
        };
        for name in names {
            let answer = MetadataResponseTopic::default().with_name(Some(topic_name(&name)));
            let Some(topic) = self.topics.get(&name) else {
                response.topics.push(answer.with_error_code(UNKNOWN_TOPIC.code()));
                continue;
            };

            let partitions = topic.partitions.iter().zip(0..).map(|(partition, index)| {
                MetadataResponsePartition::default()
                    .with_partition_index(index)
                    .with_leader_id(partition.leader.into())
                    .with_leader_epoch(partition.leader_epoch)
            });
            let answer = answer.with_topic_id(topic.id).with_is_internal(topic.is_internal);
            response.topics.push(answer.with_partitions(partitions.collect()));
        }
        response
    }

    fn list_offsets(&self, request: &MockRequest) -> ListOffsetsResponse {
        let body: ListOffsetsRequest = request.decode();
        let mut response = ListOffsetsResponse::default();
        for topic in body.topics {
            let partitions = topic
                .partitions
                .iter()
                .map(|question| self.list_offset(request, body.isolation_level, &topic.name, question));
            let answer = ListOffsetsTopicResponse::default().with_partitions(partitions.collect());
            response.topics.push(answer.with_name(topic.name));
        }
        response
    }

    fn list_offset(
        &self,
        request: &MockRequest,
        isolation_level: i8,
        topic: &str,
        question: &ListOffsetsPartition,
    ) -> ListOffsetsPartitionResponse {
        let answer = ListOffsetsPartitionResponse::default().with_partition_index(question.partition_index);
        let partition = match self.led(request.broker, topic, question.partition_index, question.current_leader_epoch) {
            Ok(partition) => partition,
            Err(error) => return answer.with_error_code(error.code()),
        };

        let end_offset = match partition.last_stable {
            Some(last_stable) if isolation_level == READ_COMMITTED => last_stable,
            _ => partition.high_watermark,
        };
        let mut batches = partition.batches.iter().map(|batch| BatchHeader::of(batch));
        let (offset, timestamp) = match question.timestamp {
            EARLIEST_TIMESTAMP => (partition.log_start, NO_TIMESTAMP),
            LATEST_TIMESTAMP => (end_offset, NO_TIMESTAMP),
            time => {
                let readable = partition.log_start..end_offset;
                match batches.find(|batch| batch.max_timestamp >= time && readable.contains(&batch.base_offset)) {
                    Some(batch) => (batch.base_offset, batch.max_timestamp),
                    None => (NO_OFFSET, NO_TIMESTAMP),
                }
            }
        };

        let has_epoch = request.version >= FIRST_VERSION_WITH_EPOCHS && offset >= 0;
        let epoch = if has_epoch { partition.leader_epoch } else { NO_EPOCH };
        answer.with_offset(offset).with_timestamp(timestamp).with_leader_epoch(epoch)
    }

    fn epoch_ends(&self, request: &MockRequest) -> OffsetForLeaderEpochResponse {
        let mut response = OffsetForLeaderEpochResponse::default();
        for topic in request.decode::<OffsetForLeaderEpochRequest>().topics {
            let partitions =
                topic.partitions.iter().map(|question| self.epoch_end(request.broker, &topic.topic, question));
            let answer = OffsetForLeaderTopicResult::default().with_partitions(partitions.collect());
            response.topics.push(answer.with_topic(topic.topic));
        }
        response
    }

    /// Answers with the latest epoch up to the asked one, and the offset at which the next epoch starts.
    fn epoch_end(&self, broker: i32, topic: &str, question: &OffsetForLeaderPartition) -> EpochEndOffset {
        let answer = EpochEndOffset::default().with_partition(question.partition);
        let partition = match self.led(broker, topic, question.partition, question.current_leader_epoch) {
            // An epoch that has not begun yet gets an answer without an epoch and an offset.
            Ok(partition) if question.leader_epoch > partition.leader_epoch => return answer,
            Ok(partition) => partition,
            Err(error) => return answer.with_error_code(error.code()),
        };

        let batches = partition.batches.iter().map(|batch| BatchHeader::of(batch));
        let next_epoch_batch = batches.clone().find(|batch| batch.leader_epoch > question.leader_epoch);
        let end_offset = next_epoch_batch.map_or(partition.high_watermark, |batch| batch.base_offset);

        let epochs = batches.map(|batch| batch.leader_epoch).chain([partition.leader_epoch]);
        let latest_epoch = epochs.filter(|epoch| *epoch <= question.leader_epoch).max();
        answer.with_leader_epoch(latest_epoch.unwrap_or(question.leader_epoch)).with_end_offset(end_offset)
    }

    fn configs(&self, request: DescribeConfigsRequest) -> DescribeConfigsResponse {
        let results = request.resources.into_iter().map(|resource| {
            let topic = self.topics.get(resource.resource_name.as_str());
            let configs = topic.iter().flat_map(|topic| &topic.configs).map(|(name, config)| {
                DescribeConfigsResourceResult::default()
                    .with_name(name.clone().into())
                    .with_value(Some(config.value.clone().into()))
                    .with_config_source(if config.is_set_on_topic { TOPIC_CONFIG } else { DEFAULT_CONFIG })
            });
            DescribeConfigsResult::default()
                .with_error_code(if topic.is_some() { 0 } else { UNKNOWN_TOPIC.code() })
                .with_resource_name(resource.resource_name)
                .with_configs(configs.collect())
        });
        DescribeConfigsResponse::default().with_results(results.collect())
    }

    fn list_groups(&self, broker: i32) -> ListGroupsResponse {
        if broker != self.coordinator {
            return ListGroupsResponse::default();
        }

        let groups = self.groups.keys().map(|id| {
            ListedGroup::default().with_group_id(GroupId(id.clone().into())).with_protocol_type("consumer".into())
        });
        ListGroupsResponse::default().with_groups(groups.collect())
    }

    fn group_offsets(&self, request: &MockRequest) -> OffsetFetchResponse {
        if request.broker != self.coordinator {
            return OffsetFetchResponse::default().with_error_code(ResponseError::NotCoordinator.code());
        }

        let offsets = self.groups.get(request.decode::<OffsetFetchRequest>().group_id.as_str());
        let topics = offsets.into_iter().flatten().map(|offset| {
            let partition = OffsetFetchResponsePartition::default()
                .with_partition_index(offset.partition)
                .with_committed_offset(offset.offset)
                .with_metadata(Some(offset.metadata.clone().into()));
            OffsetFetchResponseTopic::default().with_name(topic_name(&offset.topic)).with_partitions(vec![partition])
        });
        OffsetFetchResponse::default().with_topics(topics.collect())
    }
}
