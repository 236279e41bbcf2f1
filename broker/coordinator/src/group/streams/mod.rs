//! Groups of Kafka Streams (KIP-1071): [modern](super::modern) groups whose members run the tasks of one topology. A task
//! is one partition of a subtopology's input topics. The rules are those of Kafka's `GroupMetadataManager`.

mod assignor;
mod coordinator;
mod heartbeat;
mod member;
mod queries;
pub(super) mod records;
mod task_offsets;
#[cfg(test)]
mod tests;
mod topics;
mod topology;

use std::sync::Arc;

use lockgate_catalog::CatalogImage;
use lockgate_catalog::group_config::GroupTimes;
use lockgate_catalog::streams_config::StreamsConfig;
use tokio::time::Instant;

use super::changes::EncodedRecord;
use super::consumer::metadata_hash;
use super::modern::{ModernGroup, Protocol};
use super::records::OffsetCommitValue;
use super::series::PartitionOwner;
use super::state::{CurrentTime, GroupKind, GroupState};
pub use heartbeat::{StreamsHeartbeat, StreamsHeartbeatResult};
use member::{MemberMetadata, Role, TaskKey};
use records::StreamsRecord;
use task_offsets::TaskOffsets;
use topics::ConfiguredTopics;
pub use topics::StreamsStatus;
use topology::StoredTopology;

pub(super) type StreamsGroup = ModernGroup<StreamsProtocol>;

/// Only the topology is stored.
#[derive(Debug, Default)]
pub(super) struct StreamsProtocol {
    topology: Option<Arc<StoredTopology>>,
    /// `None` from a change of the topology to the next heartbeat.
    topics: Option<ConfiguredTopics>,
    /// The end of the initial rebalance delay.
    delayed_until: Option<Instant>,
    /// The member that has asked all others to shut down.
    shutdown_by: Option<Arc<str>>,
    /// Number of members with an endpoint for interactive queries.
    endpoints: usize,
    /// Where the epoch of the endpoints starts. It differs with each load, so that members get them again.
    first_endpoint_epoch: u32,
    task_offsets: TaskOffsets,
    task_end_offsets: TaskOffsets,
}

impl StreamsProtocol {
    fn task_offset_bytes(&self) -> usize {
        self.task_offsets.bytes + self.task_end_offsets.bytes
    }
}

/// A task has one active copy, and a process one copy of any role: its threads share their state folder.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct TaskClaim {
    /// `None` for the active copy.
    process: Option<Arc<str>>,
    subtopology: Arc<str>,
    partition: i32,
}

impl Protocol for StreamsProtocol {
    type Key = TaskKey;
    type Claim = TaskClaim;
    type Metadata = MemberMetadata;
    type Record = Option<Arc<StoredTopology>>;
    const NAME: &str = "streams";
    const RAISES_EPOCH_AFTER_REVOCATION: bool = true;

    fn group(kind: &mut GroupKind) -> Option<&mut StreamsGroup> {
        match kind {
            GroupKind::Streams(streams) => Some(streams),
            GroupKind::Classic(_) | GroupKind::Consumer(_) | GroupKind::Share(_) => None,
        }
    }

    fn encode(record: &StreamsRecord, group: &str) -> EncodedRecord {
        record.encode(group)
    }

    fn times(group: &StreamsGroup, image: &CatalogImage) -> GroupTimes {
        StreamsConfig::of(&group.id, image).times
    }

    fn claims(member: &MemberMetadata, key: TaskKey, partition: i32) -> impl Iterator<Item = TaskClaim> {
        let scopes = [Some(Arc::clone(&member.process))].into_iter().chain((key.role == Role::Active).then_some(None));
        scopes.map(move |process| TaskClaim { process, subtopology: Arc::clone(&key.subtopology), partition })
    }

    fn standby_of(key: &TaskKey) -> Option<TaskKey> {
        (key.role == Role::Active).then(|| TaskKey { role: Role::Standby, ..key.clone() })
    }

    fn key_of(&self, topic: &str, _: &OffsetCommitValue) -> Option<TaskKey> {
        let subtopology = Arc::clone(self.topology.as_ref()?.readers.get(topic)?);
        Some(TaskKey { role: Role::Active, subtopology })
    }

    fn apply(&mut self, topology: Self::Record) -> Self::Record {
        self.topics = None;
        std::mem::replace(&mut self.topology, topology)
    }

    fn tombstones(&self) -> Vec<Self::Record> {
        vec![None]
    }

    fn bytes(&self) -> usize {
        self.topology.as_ref().map_or(0, |topology| topology.bytes) + self.task_offset_bytes()
    }

    fn on_metadata_changed(&mut self, before: Option<&MemberMetadata>, after: Option<&MemberMetadata>) {
        let count = |member: Option<&MemberMetadata>| usize::from(member.is_some_and(|it| it.endpoint.is_some()));
        self.endpoints = self.endpoints + count(after) - count(before);
    }

    fn on_members_removed(group: &mut StreamsGroup, image: &CatalogImage) {
        if group.is_empty() {
            group.protocol.shutdown_by = None;
        }
        group.forget_task_offsets();
        group.update_epoch(true, image);
    }
}

impl StreamsGroup {
    /// The partitions that the members' active tasks read.
    pub(super) fn assigned_inputs(&self) -> Vec<((Arc<str>, i32), PartitionOwner)> {
        let mut inputs = Vec::new();
        for member in self.members.values() {
            let owner = PartitionOwner::new(&member.metadata.client_id, &member.metadata.client_host);
            for (task, partition) in member.current.owned() {
                if task.role == Role::Active
                    && let Some(topology) = &self.protocol.topology
                    && let Some(subtopology) = topology.subtopology(&task.subtopology)
                {
                    inputs.extend(
                        subtopology.inputs().map(|topic| ((topic.to_string().into(), partition), owner.clone())),
                    );
                }
            }
        }
        inputs
    }

    /// Completes a new or loaded group.
    pub(super) fn start(&mut self, image: &CatalogImage, now: CurrentTime) {
        self.protocol.first_endpoint_epoch = now.wall_ms as u32;
        self.protocol.topics = self.protocol.topology.as_ref().map(|topology| ConfiguredTopics::new(topology, image));
        self.start_sessions(image, now);
    }

    /// Increases the group epoch if members (`bump`), topics or the configs of the assignor have changed.
    fn update_epoch(&mut self, bump: bool, image: &CatalogImage) {
        let mut hash = self.epoch.metadata_hash;
        let is_current = self.hashed_image_version == Some(image.version) && self.protocol.topics.is_some();
        if let Some(topology) = self.protocol.topology.as_ref().filter(|_| !is_current) {
            let names = topology.subtopologies().flat_map(|subtopology| subtopology.topics());
            let topics: Vec<_> = names.filter_map(|name| image.topic(name).map(Arc::as_ref)).collect();
            let config = StreamsConfig::of(&self.id, image);
            let add = |hash: i64, byte: u8| hash.wrapping_mul(31).wrapping_add(byte.into());
            hash = metadata_hash(&topics) ^ config.rack_tags.bytes().fold(config.standby_replicas as i64, add);
            self.protocol.topics = Some(ConfiguredTopics::new(topology, image));
        }
        self.set_metadata_hash(bump, hash, image);
    }

    fn is_ready(&self) -> bool {
        self.protocol.topics.as_ref().is_some_and(|topics| topics.problem.is_none())
    }

    pub(super) fn streams_state(&self) -> GroupState {
        if self.is_empty() || self.is_ready() { self.state() } else { GroupState::NotReady }
    }

    /// The topics that members read.
    pub(super) fn subscribed_topics(&self) -> impl Iterator<Item = Arc<str>> {
        let topology = self.protocol.topology.iter().filter(|_| !self.is_empty());
        topology.flat_map(|topology| topology.readers.keys().cloned())
    }

    /// Drops the offsets of members that have left or were replaced.
    fn forget_task_offsets(&mut self) {
        for offsets in [&mut self.protocol.task_offsets, &mut self.protocol.task_end_offsets] {
            offsets.retain(|member| self.members.contains_key(member));
        }
    }
}
