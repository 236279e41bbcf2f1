//! Describes a streams group to tools, and tells its members the endpoints for interactive queries. An *endpoint* is the host
//! and port at which an instance of the application answers queries about the state of its tasks.
//!
//! `self.protocol` is the state that only streams groups have. `wire` copies a text into the string type of messages.

use std::collections::BTreeMap;
use std::sync::Arc;

use lockgate_messages::streams::{
    DescribedGroup, DescribedMember, DescribedSubtopology, DescribedTopology, Endpoint, EndpointToPartitions, KeyValue,
    Subtopology, TaskAssignment, TopicInfo, TopicPartitions,
};

use super::member::{MemberMetadata, Role, TaskKey, Tasks, wire};
use super::{StreamsGroup, assignor};
use crate::group::modern::Member;

impl StreamsGroup {
    /// A positive number that changes whenever [`Self::partitions_by_endpoint`] may have changed, or 0 without endpoints.
    pub(super) fn endpoint_epoch(&self) -> i32 {
        if self.protocol.endpoints == 0 {
            return 0;
        }
        // The counter starts from the clock, and rises with each change of a member's metadata or tasks.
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
            .map(|(address, tasks)| EndpointToPartitions {
                user_endpoint: endpoint(address),
                active_partitions: self.input_partitions(&tasks, Role::Active),
                standby_partitions: self.input_partitions(&tasks, Role::Standby),
                ..Default::default()
            })
            .collect()
    }

    /// Returns the partitions that the tasks with this role read.
    fn input_partitions(&self, tasks: &Tasks, role: Role) -> Vec<TopicPartitions> {
        let Some(topology) = &self.protocol.topology else { return Vec::new() };
        let Some(topics) = &self.protocol.topics else { return Vec::new() };

        let mut inputs = Vec::new();
        // For tasks, `topics()` yields each subtopology and role with its partitions.
        for (key, task_partitions) in tasks.topics().filter(|(key, _)| key.role == role) {
            let Some(subtopology) = topology.subtopology(&key.subtopology) else { continue };
            for topic in subtopology.inputs() {
                // A topic may have fewer partitions than its subtopology has tasks.
                let partition_count = topics.partitions_of(topic).unwrap_or(0);
                let partitions = task_partitions.range(..partition_count).copied().collect();
                inputs.push(TopicPartitions { topic: topic.clone(), partitions, ..Default::default() });
            }
        }

        inputs.retain(|input| !input.partitions.is_empty());
        inputs
    }

    pub(super) fn describe(&self) -> DescribedGroup {
        let topology = self.protocol.topology.as_ref().map(|topology| DescribedTopology {
            epoch: topology.epoch(),
            subtopologies: Some(
                topology.subtopologies().map(|subtopology| self.describe_subtopology(subtopology)).collect(),
            ),
            ..Default::default()
        });

        DescribedGroup {
            group_id: wire(&self.id).into(),
            group_state: self.streams_state().name().into(),
            group_epoch: self.epoch.epoch,
            assignment_epoch: self.target_assignment_epoch,
            topology,
            members: self.members.iter().map(|(id, member)| self.describe_member(id, member)).collect(),
            assignor_name: Some(assignor::NAME.into()),
            ..Default::default()
        }
    }

    fn describe_member(&self, id: &str, member: &Member<TaskKey, MemberMetadata>) -> DescribedMember {
        let metadata = &member.metadata;
        let client_tags = metadata
            .tags
            .iter()
            .map(|(key, value)| KeyValue { key: wire(key), value: wire(value), ..Default::default() })
            .collect();

        DescribedMember {
            member_id: wire(id),
            member_epoch: member.current.epoch,
            instance_id: metadata.instance.as_deref().map(wire),
            rack_id: metadata.rack.as_deref().map(wire),
            client_id: wire(&metadata.client_id),
            client_host: wire(&metadata.client_host),
            topology_epoch: metadata.topology_epoch,
            process_id: wire(&metadata.process),
            user_endpoint: metadata.endpoint.as_ref().map(endpoint),
            client_tags,
            task_offsets: self.protocol.task_offsets.of(id).to_vec(),
            task_end_offsets: self.protocol.task_end_offsets.of(id).to_vec(),
            assignment: assignment(&member.current.assigned),
            target_assignment: self.target_assignments.get(id).map(assignment).unwrap_or_default(),
            ..Default::default()
        }
    }

    fn describe_subtopology(&self, subtopology: &Subtopology) -> DescribedSubtopology {
        DescribedSubtopology {
            subtopology_id: subtopology.subtopology_id.clone(),
            source_topics: subtopology.source_topics.clone(),
            repartition_sink_topics: subtopology.repartition_sink_topics.clone(),
            state_changelog_topics: self.describe_internal_topics(&subtopology.state_changelog_topics),
            repartition_source_topics: self.describe_internal_topics(&subtopology.repartition_source_topics),
            ..Default::default()
        }
    }

    /// Returns the topics with their derived partition counts, where those are known.
    fn describe_internal_topics(&self, internal_topics: &[TopicInfo]) -> Vec<TopicInfo> {
        internal_topics
            .iter()
            .map(|topic| {
                let derived_count = self.protocol.topics.as_ref().and_then(|topics| topics.partitions_of(&topic.name));
                TopicInfo { partitions: derived_count.unwrap_or(topic.partitions), ..topic.clone() }
            })
            .collect()
    }
}

fn endpoint((host, port): &(Arc<str>, u16)) -> Endpoint {
    Endpoint { host: wire(host), port: *port, ..Default::default() }
}

fn assignment(tasks: &Tasks) -> TaskAssignment {
    TaskAssignment {
        active_tasks: tasks.ids(Role::Active),
        standby_tasks: tasks.ids(Role::Standby),
        ..Default::default()
    }
}
