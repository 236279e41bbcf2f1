//! Describes a streams group to tools, and tells its members the endpoints for interactive queries. An *endpoint* is the host
//! and port at which an instance of the application answers queries about the state of its tasks.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::messages::streams_group_describe_response::{self as described, DescribedGroup};
use kafka_protocol::messages::streams_group_heartbeat_request::{Subtopology, TaskOffset, TopicInfo};
use kafka_protocol::messages::streams_group_heartbeat_response::{Endpoint, EndpointToPartitions, TopicPartition};

use super::member::{MemberMetadata, Role, TaskKey, Tasks, to_str_bytes};
use super::topics::Input;
use super::{StreamsGroup, assignor};
use crate::group::modern::Member;

impl StreamsGroup {
    /// A positive number that changes whenever [`Self::partitions_by_endpoint`] may have changed, or 0 without endpoints.
    pub(super) fn endpoint_epoch(&self) -> i32 {
        if self.protocol.members_with_endpoint == 0 {
            return 0;
        }
        let counter = self.protocol.first_endpoint_epoch.wrapping_add(self.member_changes);
        // Map the counter to `1..=i32::MAX`.
        (counter % i32::MAX as u32) as i32 + 1
    }

    /// Returns the partitions behind each endpoint. All threads of an instance share one entry, because clients keep only
    /// the last entry for an endpoint.
    pub(super) fn partitions_by_endpoint(&self) -> Vec<EndpointToPartitions> {
        let mut tasks_by_endpoint: BTreeMap<_, Tasks> = BTreeMap::new();
        for member in self.members.values() {
            if let Some(endpoint) = &member.metadata.endpoint {
                tasks_by_endpoint.entry(endpoint).or_default().extend(member.current.assigned.partitions());
            }
        }

        tasks_by_endpoint
            .into_iter()
            .map(|((host, port), tasks)| {
                EndpointToPartitions::default()
                    .with_user_endpoint(Endpoint::default().with_host(to_str_bytes(host)).with_port(*port))
                    .with_active_partitions(topic_partitions(self.input_partitions(&tasks, Role::Active)))
                    .with_standby_partitions(topic_partitions(self.input_partitions(&tasks, Role::Standby)))
            })
            .collect()
    }

    /// Returns the partitions that the tasks with this role read, by topic.
    pub(super) fn input_partitions(&self, tasks: &Tasks, role: Role) -> Vec<(&Arc<str>, Vec<i32>)> {
        let Some(topics) = &self.protocol.topics else { return Vec::new() };

        let mut inputs = Vec::new();
        for (key, task_partitions) in tasks.topics().filter(|(key, _)| key.role == role) {
            for Input { topic, partition_count } in topics.inputs_of(&key.subtopology) {
                // A topic may have fewer partitions than its subtopology has tasks. Then so have all later ones.
                let partitions: Vec<_> = task_partitions.range(..*partition_count).copied().collect();
                if partitions.is_empty() {
                    break;
                }
                inputs.push((topic, partitions));
            }
        }
        inputs
    }

    pub(super) fn describe(&self) -> DescribedGroup {
        let topology = self.protocol.topology.as_ref().map(|topology| {
            described::Topology::default().with_epoch(topology.epoch()).with_subtopologies(Some(
                topology.subtopologies().map(|subtopology| self.describe_subtopology(subtopology)).collect(),
            ))
        });

        DescribedGroup::default()
            .with_group_id(to_str_bytes(&self.id).into())
            .with_group_state(self.streams_state().name().into())
            .with_group_epoch(self.epoch.epoch)
            .with_assignment_epoch(self.target_assignment_epoch)
            .with_topology(topology)
            .with_members(self.members.iter().map(|(id, member)| self.describe_member(id, member)).collect())
            .with_assignor_name(Some(assignor::NAME.into()))
    }

    fn describe_member(&self, id: &str, member: &Member<TaskKey, MemberMetadata>) -> described::Member {
        let metadata = &member.metadata;
        let client_tags = metadata.tags.iter().map(|(key, value)| key_value(key, value)).collect();

        described::Member::default()
            .with_member_id(to_str_bytes(id))
            .with_member_epoch(member.current.epoch)
            .with_instance_id(metadata.instance.as_deref().map(to_str_bytes))
            .with_rack_id(metadata.rack.as_deref().map(to_str_bytes))
            .with_client_id(to_str_bytes(&metadata.client_id))
            .with_client_host(to_str_bytes(&metadata.client_host))
            .with_topology_epoch(metadata.topology_epoch)
            .with_process_id(to_str_bytes(&metadata.process))
            .with_user_endpoint(metadata.endpoint.as_ref().map(endpoint))
            .with_client_tags(client_tags)
            .with_task_offsets(self.protocol.task_offsets.of(id).iter().map(task_offset).collect())
            .with_task_end_offsets(self.protocol.task_end_offsets.of(id).iter().map(task_offset).collect())
            .with_assignment(assignment(&member.current.assigned))
            .with_target_assignment(self.target_assignments.get(id).map(assignment).unwrap_or_default())
    }

    fn describe_subtopology(&self, subtopology: &Subtopology) -> described::Subtopology {
        described::Subtopology::default()
            .with_subtopology_id(subtopology.subtopology_id.clone())
            .with_source_topics(subtopology.source_topics.clone())
            .with_repartition_sink_topics(subtopology.repartition_sink_topics.clone())
            .with_state_changelog_topics(self.describe_internal_topics(&subtopology.state_changelog_topics))
            .with_repartition_source_topics(self.describe_internal_topics(&subtopology.repartition_source_topics))
    }

    /// Returns the topics with their derived partition counts, where those are known.
    fn describe_internal_topics(&self, internal_topics: &[TopicInfo]) -> Vec<described::TopicInfo> {
        internal_topics
            .iter()
            .map(|topic| {
                let derived_count = self.protocol.topics.as_ref().and_then(|topics| topics.partitions_of(&topic.name));
                let configs = topic.topic_configs.iter().map(|config| key_value(&config.key, &config.value));
                described::TopicInfo::default()
                    .with_name(topic.name.clone())
                    .with_partitions(derived_count.unwrap_or(topic.partitions))
                    .with_replication_factor(topic.replication_factor)
                    .with_topic_configs(configs.collect())
            })
            .collect()
    }
}

fn topic_partitions(inputs: Vec<(&Arc<str>, Vec<i32>)>) -> Vec<TopicPartition> {
    inputs
        .into_iter()
        .map(|(topic, partitions)| {
            TopicPartition::default().with_topic(to_str_bytes(topic).into()).with_partitions(partitions)
        })
        .collect()
}

fn endpoint((host, port): &(Arc<str>, u16)) -> described::Endpoint {
    described::Endpoint::default().with_host(to_str_bytes(host)).with_port(*port)
}

fn assignment(tasks: &Tasks) -> described::Assignment {
    described::Assignment::default()
        .with_active_tasks(task_ids(tasks, Role::Active))
        .with_standby_tasks(task_ids(tasks, Role::Standby))
}

fn task_ids(tasks: &Tasks, role: Role) -> Vec<described::TaskIds> {
    tasks
        .by_subtopology(role)
        .map(|(id, partitions)| described::TaskIds::default().with_subtopology_id(id).with_partitions(partitions))
        .collect()
}

fn task_offset(task: &TaskOffset) -> described::TaskOffset {
    described::TaskOffset::default()
        .with_subtopology_id(task.subtopology_id.clone())
        .with_partition(task.partition)
        .with_offset(task.offset)
}

fn key_value(key: &str, value: &str) -> described::KeyValue {
    described::KeyValue::default().with_key(to_str_bytes(key)).with_value(to_str_bytes(value))
}
