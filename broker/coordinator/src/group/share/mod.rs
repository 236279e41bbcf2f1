//! Share groups (KIP-932). Members share partitions, so an assignment takes effect without a revocation. For each
//! partition the group also stores a [delivery state](lockgate_share_groups::state), in [`delivery`].
//!
//! A request first *plans* its records, which changes nothing. They are applied when they are appended, and the
//! response waits until they are durable. Replaying them from the log leads to the same state.

mod assignor;
mod coordinator;
mod delivery;
mod heartbeat;
mod offsets;
mod queries;
pub(super) mod records;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use lockgate_share_groups::state::Snapshot;
use tokio::time::Instant;
use uuid::Uuid;

use super::limits::{ASSIGNED_ITEM_BYTES, SHARE_STATE_BYTES, SUBSCRIBED_TOPIC_BYTES};
use super::modern::{Assignment, GroupEpoch};
use super::state::{DeadlineScope, GroupState};
pub use heartbeat::ShareHeartbeatRequest;
pub use lockgate_share_groups::leader::{LoadedShareState, ShareStateLoad, ShareStateWrite};
pub use offsets::{ShareOffset, StartOffset};
pub use queries::{ShareGroupDescription, ShareGroupMemberDescription};
use records::{MemberAssignment, MemberMetadata, ShareRecord, StoredState};

/// The epochs of a new group, as in Kafka.
const INITIAL_EPOCH: i32 = 1;

/// Approximate memory of a member's subscription to a topic, with that topic in its assignments (bytes).
const SUBSCRIPTION_BYTES: usize = SUBSCRIBED_TOPIC_BYTES + ASSIGNED_ITEM_BYTES;

/// Topic id and partition index.
type PartitionKey = (Uuid, i32);

#[derive(Debug, Default)]
struct ShareMember {
    metadata: MemberMetadata,
    /// The epoch and the partitions that the member was sent last.
    current: MemberAssignment,
    /// The partitions that the assignor has chosen for the member. Its next heartbeat makes them current.
    target: Assignment,
    session_deadline: Option<Instant>,
}

#[derive(Debug, Default)]
pub(super) struct ShareGroup {
    epoch: GroupEpoch,
    /// The group epoch of the target assignment.
    target_epoch: i32,
    members: BTreeMap<Arc<str>, ShareMember>,
    states: BTreeMap<PartitionKey, StoredState>,
    member_bytes: usize,
    /// The number of pairs of a member and a topic that it subscribes to.
    subscription_count: usize,
    state_bytes: usize,
    /// The version of the catalog at the last check of the subscribed topics.
    checked_image_version: Option<u64>,
    /// [`Self::next_deadline`] clears it.
    earliest_new_deadline: Option<Instant>,
}

/// The number of delivery states, and the memory, that planned records would add to a group.
struct ShareGrowth {
    states: usize,
    bytes: usize,
}

impl ShareGroup {
    fn create() -> (Self, Vec<ShareRecord>) {
        let epoch = GroupEpoch { epoch: INITIAL_EPOCH, metadata_hash: 0 };
        let records = vec![ShareRecord::GroupEpoch(Some(epoch)), ShareRecord::TargetEpoch(Some(INITIAL_EPOCH))];
        (Self { epoch, target_epoch: INITIAL_EPOCH, ..Self::default() }, records)
    }

    /// Whether the group has an epoch. It has none if a load has found only tombstones or leftover records of a deleted group.
    pub(super) fn exists(&self) -> bool {
        self.epoch.epoch > 0
    }

    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub(super) fn has_offsets(&self) -> bool {
        !self.states.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.members.len()
    }

    /// Approximate memory. The estimates of subscriptions and states include the assignments, which grow with them.
    pub(super) fn bytes(&self) -> usize {
        self.member_bytes + self.subscription_count * SUBSCRIPTION_BYTES + self.state_bytes
    }

    pub(super) fn state(&self) -> GroupState {
        if self.is_empty() { GroupState::Empty } else { GroupState::Stable }
    }

    /// Applies a record. An assignment may create its member, because after compaction it can come before the metadata.
    pub(super) fn apply(&mut self, record: ShareRecord) {
        match record {
            ShareRecord::GroupEpoch(epoch) => self.epoch = epoch.unwrap_or_default(),
            ShareRecord::TargetEpoch(epoch) => self.target_epoch = epoch.unwrap_or_default(),
            ShareRecord::Member(id, Some(metadata)) => {
                let member = self.members.entry(id).or_default();
                self.member_bytes += metadata.bytes();
                self.member_bytes -= member.metadata.bytes();
                self.subscription_count += metadata.topic_names.len();
                self.subscription_count -= member.metadata.topic_names.len();
                member.metadata = metadata;
            }
            ShareRecord::Member(id, None) => {
                if let Some(member) = self.members.remove(&id) {
                    self.member_bytes -= member.metadata.bytes();
                    self.subscription_count -= member.metadata.topic_names.len();
                }
            }
            ShareRecord::Target(id, Some(target)) => self.members.entry(id).or_default().target = target,
            ShareRecord::Current(id, Some(current)) => self.members.entry(id).or_default().current = current,
            // These are written only before the member's own tombstone, which removes its assignments with it.
            ShareRecord::Target(_, None) | ShareRecord::Current(_, None) => {}
            ShareRecord::State(partition, Some(state)) => {
                self.state_bytes += state.bytes();
                if let Some(old_state) = self.states.insert(partition, state) {
                    self.state_bytes -= old_state.bytes();
                }
            }
            ShareRecord::State(partition, None) => {
                if let Some(old_state) = self.states.remove(&partition) {
                    self.state_bytes -= old_state.bytes();
                }
            }
        }
    }

    /// By how much these records would increase the group at most.
    fn growth(&self, records: &[ShareRecord]) -> ShareGrowth {
        let mut states = 0;
        let mut bytes = 0;
        for record in records {
            match record {
                ShareRecord::Member(id, Some(metadata)) => {
                    let old_bytes = self.members.get(id).map_or(0, |member| member.metadata.memory_bytes());
                    bytes += metadata.memory_bytes().saturating_sub(old_bytes);
                }
                ShareRecord::State(partition, Some(state)) => match self.states.get(partition) {
                    Some(old_state) => bytes += state.bytes().saturating_sub(old_state.bytes()),
                    None => {
                        states += 1;
                        bytes += state.bytes();
                    }
                },
                // Tombstones add nothing, and epochs and assignments are not counted.
                _ => {}
            }
        }
        ShareGrowth { states, bytes }
    }

    /// The records that delete a group without members.
    pub(super) fn tombstones(&self) -> Vec<ShareRecord> {
        let states = self.states.keys().map(|partition| ShareRecord::State(*partition, None));
        states.chain([ShareRecord::TargetEpoch(None), ShareRecord::GroupEpoch(None)]).collect()
    }

    fn states_of(&self, topic: Uuid) -> impl Iterator<Item = (&PartitionKey, &StoredState)> {
        self.states.range((topic, i32::MIN)..=(topic, i32::MAX))
    }

    pub(super) fn subscribed_topics(&self) -> BTreeSet<&Arc<str>> {
        self.members.values().flat_map(|member| &member.metadata.topic_names).collect()
    }

    fn set_deadline(&mut self, id: &str, at: Instant) {
        if let Some(member) = self.members.get_mut(id) {
            member.session_deadline = Some(at);
            if self.earliest_new_deadline.is_none_or(|earliest| at < earliest) {
                self.earliest_new_deadline = Some(at);
            }
        }
    }

    pub(super) fn start_sessions(&mut self, timeout: Duration, now: Instant) {
        for member in self.members.values_mut() {
            member.session_deadline = Some(now + timeout);
        }
    }

    /// Returns the earliest deadline. After this call, no deadline counts as new.
    pub(super) fn next_deadline(&mut self, scope: DeadlineScope) -> Option<Instant> {
        let earliest_new_deadline = self.earliest_new_deadline.take();
        if scope == DeadlineScope::OnlyNew {
            earliest_new_deadline
        } else {
            self.members.values().filter_map(|member| member.session_deadline).min()
        }
    }
}

impl MemberMetadata {
    fn bytes(&self) -> usize {
        let name_bytes: usize = self.topic_names.iter().map(|name| name.len() + size_of::<Arc<str>>()).sum();
        let rack_bytes = self.rack.as_deref().map_or(0, str::len);
        rack_bytes + self.client_id.len() + self.client_host.len() + name_bytes
    }

    fn memory_bytes(&self) -> usize {
        self.bytes() + self.topic_names.len() * SUBSCRIPTION_BYTES
    }
}

impl StoredState {
    fn bytes(&self) -> usize {
        SHARE_STATE_BYTES + self.snapshot.as_ref().map_or(0, Snapshot::heap_bytes)
    }
}
