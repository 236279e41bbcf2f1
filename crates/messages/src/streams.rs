//! Messages of streams groups (KIP-1071) as in Kafka 4.4.
//!
//! `structure!` defines a struct and its encoding. A field is `NAME [BUILDER]: TYPE [= DEFAULT] [, since V [until V]];`,
//! where `since` and `until` name the first and the last version that has it.

use anyhow::Result;
use kafka_protocol::messages::GroupId;
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Message, Request, StrBytes, VersionRange};

use crate::codec::Nullable;

api!(StreamsGroupHeartbeat 0..=1: StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse);
api!(StreamsGroupDescribe 0..=1: StreamsGroupDescribeRequest, StreamsGroupDescribeResponse);
// Coordinators store a topology by itself, in the encoding of version 0.
encoding_traits!(Topology, versions: 0..=0);

impl Nullable for Topology {}
impl Nullable for DescribedTopology {}
impl Nullable for Endpoint {}

structure!(
    /// A field that is `None` has not changed since the member's last heartbeat.
    StreamsGroupHeartbeatRequest {
        group_id: GroupId;
        member_id: StrBytes;
        member_epoch: i32;
        endpoint_information_epoch: i32;
        instance_id: Option<StrBytes>;
        rack_id: Option<StrBytes>;
        rebalance_timeout_ms: i32 = -1;
        topology: Option<Topology>;
        active_tasks: Option<Vec<TaskIds>>;
        standby_tasks: Option<Vec<TaskIds>>;
        warmup_tasks: Option<Vec<TaskIds>>;
        process_id: Option<StrBytes>;
        user_endpoint: Option<Endpoint>;
        client_tags: Option<Vec<KeyValue>>;
        task_offsets: Option<Vec<TaskOffset>>;
        task_end_offsets: Option<Vec<TaskOffset>>;
        shutdown_application: bool;
    }
);

structure!(StreamsGroupHeartbeatResponse {
    throttle_time_ms with_throttle_time_ms: i32;
    error_code: i16;
    error_message: Option<StrBytes>;
    member_id: StrBytes;
    member_epoch: i32;
    heartbeat_interval_ms: i32;
    acceptable_recovery_lag_legacy: i32, since 0 until 0;
    task_offset_interval_ms: i32;
    acceptable_recovery_lag: i64 = -1, since 1;
    status: Option<Vec<Status>> = Some(Vec::new());
    active_tasks: Option<Vec<TaskIds>>;
    standby_tasks: Option<Vec<TaskIds>>;
    warmup_tasks: Option<Vec<TaskIds>>;
    topology_description_required: bool, since 1;
    endpoint_information_epoch: i32;
    partitions_by_user_endpoint: Option<Vec<EndpointToPartitions>>;
});

structure!(Topology {
    epoch: i32;
    subtopologies: Vec<Subtopology>;
});

structure!(Subtopology {
    subtopology_id: StrBytes;
    source_topics: Vec<StrBytes>;
    source_topic_regex: Vec<StrBytes>;
    state_changelog_topics: Vec<TopicInfo>;
    repartition_sink_topics: Vec<StrBytes>;
    repartition_source_topics: Vec<TopicInfo>;
    copartition_groups: Vec<CopartitionGroup>;
});

structure!(
    /// Indexes into the subtopology's lists with the same names.
    CopartitionGroup {
        source_topics: Vec<i16>;
        source_topic_regex: Vec<i16>;
        repartition_source_topics: Vec<i16>;
    }
);

structure!(
    /// An internal topic. If `partitions` or `replication_factor` is 0, the broker chooses it.
    TopicInfo {
        name: StrBytes;
        partitions: i32;
        replication_factor: i16;
        topic_configs: Vec<KeyValue>;
    }
);

structure!(KeyValue { key: StrBytes; value: StrBytes; });
structure!(Endpoint { host: StrBytes; port: u16; });
structure!(TaskIds { subtopology_id: StrBytes; partitions: Vec<i32>; });
structure!(TaskOffset { subtopology_id: StrBytes; partition: i32; offset: i64; });
structure!(Status { status_code: i8; status_detail: StrBytes; });
structure!(TopicPartitions { topic: StrBytes; partitions: Vec<i32>; });

structure!(EndpointToPartitions {
    user_endpoint: Endpoint;
    active_partitions: Vec<TopicPartitions>;
    standby_partitions: Vec<TopicPartitions>;
});

structure!(StreamsGroupDescribeRequest {
    group_ids with_group_ids: Vec<GroupId>;
    include_authorized_operations: bool;
    include_topology_description: bool, since 1;
});

structure!(StreamsGroupDescribeResponse {
    throttle_time_ms with_throttle_time_ms: i32;
    groups with_groups: Vec<DescribedGroup>;
});

structure!(DescribedGroup {
    error_code: i16;
    error_message: Option<StrBytes>;
    group_id: GroupId;
    group_state: StrBytes;
    group_epoch: i32;
    assignment_epoch: i32;
    topology: Option<DescribedTopology>;
    members: Vec<DescribedMember>;
    authorized_operations: i32 = i32::MIN;
    /// In Kafka this is a nullable structure, which a broker plugin fills. Here it is only the marker byte for null.
    topology_description: i8 = -1, since 1;
    topology_description_status: i8, since 1;
    assignor_name: Option<StrBytes>, since 1;
});

structure!(DescribedTopology {
    epoch: i32;
    subtopologies: Option<Vec<DescribedSubtopology>>;
});

structure!(DescribedSubtopology {
    subtopology_id: StrBytes;
    source_topics: Vec<StrBytes>;
    repartition_sink_topics: Vec<StrBytes>;
    state_changelog_topics: Vec<TopicInfo>;
    repartition_source_topics: Vec<TopicInfo>;
});

structure!(DescribedMember {
    member_id: StrBytes;
    member_epoch: i32;
    instance_id: Option<StrBytes>;
    rack_id: Option<StrBytes>;
    client_id: StrBytes;
    client_host: StrBytes;
    topology_epoch: i32;
    process_id: StrBytes;
    user_endpoint: Option<Endpoint>;
    client_tags: Vec<KeyValue>;
    task_offsets: Vec<TaskOffset>;
    task_end_offsets: Vec<TaskOffset>;
    assignment: TaskAssignment;
    target_assignment: TaskAssignment;
    is_classic: bool;
});

structure!(TaskAssignment {
    active_tasks: Vec<TaskIds>;
    standby_tasks: Vec<TaskIds>;
    warmup_tasks: Vec<TaskIds>;
});

macro_rules! subtopology_topics {
    ($($name:ident),+) => {
        $(impl $name {
            /// The topics whose partitions the subtopology's tasks read.
            pub fn inputs(&self) -> impl Iterator<Item = &StrBytes> + Clone {
                self.source_topics.iter().chain(self.repartition_source_topics.iter().map(|topic| &topic.name))
            }

            /// All topics that the subtopology names.
            pub fn topics(&self) -> impl Iterator<Item = &StrBytes> {
                let changelogs = self.state_changelog_topics.iter().map(|topic| &topic.name);
                self.inputs().chain(&self.repartition_sink_topics).chain(changelogs)
            }
        })+
    };
}

subtopology_topics!(Subtopology, DescribedSubtopology);
