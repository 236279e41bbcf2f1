//! Groups of Kafka Streams (KIP-1071), whose members run the tasks of one topology. A task is one partition of a
//! subtopology's input topics. The rules are those of Kafka's `GroupMetadataManager`.
//!
//! A task has one *active* copy, and may have *standby* copies that only keep its state up to date. A *process* is an instance
//! of the application, and each of its threads is a member.

mod assignor;
mod coordinator;
mod heartbeat;
mod member;
mod queries;
pub(super) mod records;
mod request;
mod task_offsets;
#[cfg(test)]
mod tests;
mod topics;
mod topology;

use std::sync::Arc;

use lockgate_catalog::CatalogImage;
use lockgate_catalog::group_config::GroupTimes;
use lockgate_catalog::streams_config::StreamsConfig;
use lockgate_protocol::streams::SubtopologyTopics;
use tokio::time::Instant;

use super::changes::EncodedRecord;
use super::consumer::metadata_hash;
use super::modern::{EpochIncrease, ModernGroup, Protocol};
use super::records::OffsetCommitValue;
use super::series::PartitionOwner;
use super::state::{CurrentTime, GroupKind, GroupState};
pub use heartbeat::StreamsHeartbeatResult;
use member::{MemberMetadata, Role, TaskKey};
use records::StreamsRecord;
pub use request::StreamsHeartbeat;
use task_offsets::TaskOffsets;
use topics::ConfiguredTopics;
pub use topics::StreamsStatus;
use topology::StoredTopology;

pub(super) type StreamsGroup = ModernGroup<StreamsProtocol>;

/// The state that only streams groups have. Of this, only the topology is stored.
#[derive(Debug, Default)]
pub(super) struct StreamsProtocol {
    topology: Option<Arc<StoredTopology>>,
    /// The topology's topics with their partitions. `None` between a change of the topology and the next heartbeat.
    topics: Option<ConfiguredTopics>,
    initial_delay_end: Option<Instant>,
    shutdown_requested_by: Option<Arc<str>>,
    members_with_endpoint: usize,
    /// Members are sent the endpoints whenever the *endpoint epoch* changes. This is its first value. It is taken from the
    /// clock, so that they are sent again after the group is loaded from the log.
    first_endpoint_epoch: u32,
    /// The changelog offsets that the members' task states have reached.
    task_offsets: TaskOffsets,
    /// The end offsets of those changelogs, as the members report them.
    task_end_offsets: TaskOffsets,
}

impl StreamsProtocol {
    fn task_offset_bytes(&self) -> usize {
        self.task_offsets.memory_bytes + self.task_end_offsets.memory_bytes
    }
}

/// The right to a copy of a task, which only one member can have at a time.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) enum TaskClaim {
    /// The group may have only one active copy.
    ActiveCopy { subtopology: Arc<str>, partition: i32 },
    /// A process may have only one copy of any role, because its threads share their state folder.
    CopyInProcess { process: Arc<str>, subtopology: Arc<str>, partition: i32 },
}

impl Protocol for StreamsProtocol {
    type Key = TaskKey;
    type Claim = TaskClaim;
    type Metadata = MemberMetadata;
    /// The topology, or `None` for its tombstone.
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
        let process_claim = TaskClaim::CopyInProcess {
            process: Arc::clone(&member.process),
            subtopology: Arc::clone(&key.subtopology),
            partition,
        };
        let group_claim = match key.role {
            Role::Active => Some(TaskClaim::ActiveCopy { subtopology: key.subtopology, partition }),
            Role::Standby => None,
        };
        std::iter::once(process_claim).chain(group_claim)
    }

    fn standby_of(key: &TaskKey) -> Option<TaskKey> {
        match key.role {
            Role::Active => Some(TaskKey { role: Role::Standby, ..key.clone() }),
            Role::Standby => None,
        }
    }

    /// Returns the key of the active tasks that read a topic.
    fn key_of(&self, topic: &str, _: &OffsetCommitValue) -> Option<TaskKey> {
        let reading_subtopology = self.topology.as_ref()?.subtopology_by_input.get(topic)?;
        Some(TaskKey { role: Role::Active, subtopology: Arc::clone(reading_subtopology) })
    }

    fn apply(&mut self, topology: Self::Record) -> Self::Record {
        self.topics = None;
        std::mem::replace(&mut self.topology, topology)
    }

    fn tombstones(&self) -> Vec<Self::Record> {
        vec![None]
    }

    fn bytes(&self) -> usize {
        self.topology.as_ref().map_or(0, |topology| topology.memory_bytes) + self.task_offset_bytes()
    }

    /// The members subscribe through the topology, which [`Self::bytes`] counts.
    fn subscription_bytes(&self) -> usize {
        0
    }

    fn on_metadata_changed(&mut self, before: Option<&MemberMetadata>, after: Option<&MemberMetadata>) {
        if after.is_some_and(|member| member.endpoint.is_some()) {
            self.members_with_endpoint += 1;
        }
        if before.is_some_and(|member| member.endpoint.is_some()) {
            self.members_with_endpoint -= 1;
        }
    }

    fn on_members_removed(group: &mut StreamsGroup, image: &CatalogImage) {
        if group.is_empty() {
            group.protocol.shutdown_requested_by = None;
        }
        group.forget_task_offsets();
        group.update_epoch(EpochIncrease::Always, image);
    }
}

impl StreamsGroup {
    /// Returns each partition that an active task reads, as topic name and index, with the client that runs the task.
    pub(super) fn assigned_inputs(&self) -> Vec<((Arc<str>, i32), PartitionOwner)> {
        let mut inputs = Vec::new();
        for member in self.members.values() {
            let owner = PartitionOwner::new(&member.metadata.client_id, &member.metadata.client_host);
            for (topic, partitions) in self.input_partitions(&member.current.owned().collect(), Role::Active) {
                inputs.extend(partitions.into_iter().map(|partition| ((Arc::clone(topic), partition), owner.clone())));
            }
        }
        inputs
    }

    /// Sets up the state that is not stored, for a new or loaded group.
    pub(super) fn start(&mut self, image: &CatalogImage, now: CurrentTime) {
        self.protocol.first_endpoint_epoch = now.wall_ms as u32;
        self.protocol.topics = self.protocol.topology.as_ref().map(|topology| ConfiguredTopics::new(topology, image));
        self.start_sessions(image, now);
    }

    /// Increases the group epoch if members, topics or the configs of the assignor have changed. Also derives the topology's
    /// topics again if they may be outdated.
    fn update_epoch(&mut self, increase: EpochIncrease, image: &CatalogImage) {
        let catalog_changed = self.hashed_image_version != Some(image.version);
        let topology_changed = self.protocol.topics.is_none();
        let hash = match &self.protocol.topology {
            Some(topology) if catalog_changed || topology_changed => {
                self.protocol.topics = Some(ConfiguredTopics::new(topology, image));
                topics_hash(topology, image) ^ assignor_config_hash(&StreamsConfig::of(&self.id, image))
            }
            _ => self.epoch.metadata_hash,
        };

        self.set_metadata_hash(increase, hash, image);
    }

    /// Whether all topics of the topology exist with the right partition counts, so that tasks can be assigned.
    fn is_ready(&self) -> bool {
        self.protocol.topics.as_ref().is_some_and(|topics| topics.problem.is_none())
    }

    pub(super) fn streams_state(&self) -> GroupState {
        if self.is_empty() || self.is_ready() { self.state() } else { GroupState::NotReady }
    }

    /// The topics that members read. A group without members reads none, although it keeps its topology.
    pub(super) fn subscribed_topics(&self) -> impl Iterator<Item = Arc<str>> {
        let running_topology = if self.is_empty() { None } else { self.protocol.topology.as_ref() };
        running_topology.into_iter().flat_map(|topology| topology.subtopology_by_input.keys()).cloned()
    }

    /// Drops the offsets of members that have left or were replaced.
    fn forget_task_offsets(&mut self) {
        for offsets in [&mut self.protocol.task_offsets, &mut self.protocol.task_end_offsets] {
            offsets.retain(|member| self.members.contains_key(member));
        }
    }
}

/// A hash of those of the topology's topics that exist.
fn topics_hash(topology: &StoredTopology, image: &CatalogImage) -> i64 {
    let names = topology.subtopologies().flat_map(|subtopology| subtopology.topics());
    let topics: Vec<_> = names.filter_map(|name| image.topic(name).map(Arc::as_ref)).collect();
    metadata_hash(&topics)
}

/// A polynomial hash of the configs that the assignor uses. It is part of the stored metadata hash.
fn assignor_config_hash(config: &StreamsConfig) -> i64 {
    /// The multiplier of Java's `String.hashCode`. Changing it would rebalance the groups that have rack tags.
    const MULTIPLIER: i64 = 31;

    let mut hash = config.standby_replicas as i64;
    for byte in config.rack_tags.bytes() {
        hash = hash.wrapping_mul(MULTIPLIER).wrapping_add(byte.into());
    }
    hash
}
