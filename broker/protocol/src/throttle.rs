//! The throttle time in encoded responses. It is written after encoding, when the time that the request took is known.

use bytes::BytesMut;
use lockgate_log::store::ByteSource;

use super::EncodedResponse;
use super::api::{Api, ThrottleTime};

/// Length and correlation id.
const FRAME_HEADER_BYTES: usize = 8;

impl ThrottleTime {
    /// The field's position in the body, if this version has it at a fixed one.
    fn position(self, version: i16) -> Option<usize> {
        let (first_version, position) = match self {
            ThrottleTime::Absent | ThrottleTime::AtEnd => return None,
            ThrottleTime::SinceV0 => (0, 0),
            ThrottleTime::SinceV1 => (1, 0),
            ThrottleTime::SinceV2 => (2, 0),
            ThrottleTime::SinceV3 => (3, 0),
            ThrottleTime::AfterError => (0, 2),
        };
        (version >= first_version).then_some(position)
    }
}

fn position_in_frame(api: &Api, version: i16) -> Option<usize> {
    // Since header version 1, one more byte says that there are no tagged fields.
    let has_tags = api.key.response_header_version(version) >= 1;
    let header_bytes = if has_tags { FRAME_HEADER_BYTES + 1 } else { FRAME_HEADER_BYTES };
    api.throttle_time.position(version).map(|position| header_bytes + position)
}

/// The throttle time that the response tells the client; 0 when it has none.
pub fn throttle_time_ms(api: &Api, version: i16, response: &EncodedResponse) -> i32 {
    let Some(position) = position_in_frame(api, version) else { return 0 };
    let Some(ByteSource::Memory(frame)) = response.parts.first() else { return 0 };
    frame.get(position..).and_then(|field| field.first_chunk()).map_or(0, |field| i32::from_be_bytes(*field))
}

/// Writes the throttle time where the version has it.
pub fn set_throttle_time(api: &Api, version: i16, response: &mut EncodedResponse, throttle_ms: i32) {
    let Some(position) = position_in_frame(api, version) else { return };
    let Some(ByteSource::Memory(frame)) = response.parts.first_mut() else { return };
    if frame.len() < position + 4 {
        return;
    }

    let mut changed = BytesMut::from(std::mem::take(frame));
    changed[position..position + 4].copy_from_slice(&throttle_ms.to_be_bytes());
    *frame = changed.freeze();
}

#[cfg(test)]
mod tests {
    use kafka_protocol::protocol::Message;
    use lockgate_messages::*;

    use super::*;
    use crate::api::APIS;
    use crate::encode;

    macro_rules! check {
        ($($key:ident => $response:ident),+ $(,)?) => {{
            let mut checked = Vec::new();
            $(
                let api = APIS.iter().find(|api| api.key == ApiKey::$key).expect("it is served");
                // `Newest` adds a version that begins like the one before it.
                for version in api.min..=api.max.min($response::VERSIONS.max) {
                    let mut changed = encode(&$response::default(), version, 7).expect("encoded");
                    set_throttle_time(api, version, &mut changed, 0x0102_0304);
                    // Versions without the field refuse or leave out a value.
                    let expected = $response::default().with_throttle_time_ms(0x0102_0304);
                    if let Ok(expected) = encode(&expected, version, 7) {
                        let written = position_in_frame(api, version).map_or(0, |_| 0x0102_0304);
                        assert_eq!(throttle_time_ms(api, version, &changed), written, "{api:?} version {version}");
                        let (ByteSource::Memory(changed), ByteSource::Memory(expected)) = (&changed.parts[0], &expected.parts[0])
                        else {
                            panic!("both are in memory")
                        };
                        assert_eq!(changed, expected, "{api:?} version {version}");
                    }
                }
                checked.push(ApiKey::$key);
            )+
            checked
        }};
    }

    #[test]
    fn throttle_time_is_where_kafka_has_it_in_every_version() {
        let checked = check!(
            Fetch => FetchResponse, ListOffsets => ListOffsetsResponse, Metadata => MetadataResponse,
            OffsetCommit => OffsetCommitResponse, OffsetFetch => OffsetFetchResponse,
            FindCoordinator => FindCoordinatorResponse, JoinGroup => JoinGroupResponse,
            Heartbeat => HeartbeatResponse, LeaveGroup => LeaveGroupResponse, SyncGroup => SyncGroupResponse,
            DescribeGroups => DescribeGroupsResponse, ListGroups => ListGroupsResponse,
            CreateTopics => CreateTopicsResponse, DeleteTopics => DeleteTopicsResponse,
            DeleteRecords => DeleteRecordsResponse, InitProducerId => InitProducerIdResponse,
            OffsetForLeaderEpoch => OffsetForLeaderEpochResponse, DescribeAcls => DescribeAclsResponse,
            CreateAcls => CreateAclsResponse, DeleteAcls => DeleteAclsResponse,
            DescribeConfigs => DescribeConfigsResponse, AlterConfigs => AlterConfigsResponse,
            CreatePartitions => CreatePartitionsResponse, DeleteGroups => DeleteGroupsResponse,
            IncrementalAlterConfigs => IncrementalAlterConfigsResponse, OffsetDelete => OffsetDeleteResponse,
            DescribeClientQuotas => DescribeClientQuotasResponse, AlterClientQuotas => AlterClientQuotasResponse,
            DescribeUserScramCredentials => DescribeUserScramCredentialsResponse,
            AlterUserScramCredentials => AlterUserScramCredentialsResponse, DescribeCluster => DescribeClusterResponse,
            AddPartitionsToTxn => AddPartitionsToTxnResponse, AddOffsetsToTxn => AddOffsetsToTxnResponse,
            EndTxn => EndTxnResponse, TxnOffsetCommit => TxnOffsetCommitResponse,
            DescribeProducers => DescribeProducersResponse, DescribeTransactions => DescribeTransactionsResponse,
            ListTransactions => ListTransactionsResponse, ConsumerGroupHeartbeat => ConsumerGroupHeartbeatResponse,
            ConsumerGroupDescribe => ConsumerGroupDescribeResponse,
            DescribeTopicPartitions => DescribeTopicPartitionsResponse, DescribeLogDirs => DescribeLogDirsResponse,
            ElectLeaders => ElectLeadersResponse, ListConfigResources => ListConfigResourcesResponse,
            AlterPartitionReassignments => AlterPartitionReassignmentsResponse,
            ListPartitionReassignments => ListPartitionReassignmentsResponse,
            ShareGroupHeartbeat => ShareGroupHeartbeatResponse, ShareGroupDescribe => ShareGroupDescribeResponse,
            ShareFetch => ShareFetchResponse, ShareAcknowledge => ShareAcknowledgeResponse,
            DescribeShareGroupOffsets => DescribeShareGroupOffsetsResponse,
            AlterShareGroupOffsets => AlterShareGroupOffsetsResponse,
            DeleteShareGroupOffsets => DeleteShareGroupOffsetsResponse,
            StreamsGroupHeartbeat => StreamsGroupHeartbeatResponse,
            StreamsGroupDescribe => StreamsGroupDescribeResponse, UpdateFeatures => UpdateFeaturesResponse,
        );
        for api in APIS.iter().filter(|api| position_in_frame(api, api.max).is_some()) {
            assert!(checked.contains(&api.key), "{:?} is not checked", api.key);
        }
    }
}
