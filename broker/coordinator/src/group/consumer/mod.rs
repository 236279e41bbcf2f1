//! Groups with the consumer protocol (KIP-848). The coordinator assigns the partitions, and each member reconciles its
//! own assignment with the target. The rules are those of Kafka's `GroupMetadataManager`.
//!
//! The state consists of the group's records ([`ConsumerGroup::apply`]), so that a restart at any point leads to the
//! same state. A request applies its records at once. They are rolled back if the request is refused or the append
//! fails, and the response waits until they are durable.

pub(super) mod assignment;
pub(super) mod assignor;
mod classic;
mod convert;
mod coordinator;
mod embedded;
mod heartbeat;
mod member;
mod membership;
mod queries;
mod reconcile;
pub(super) mod records;
mod subscriptions;
mod target;
#[cfg(test)]
mod tests;
mod zones;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use lockgate_catalog::CatalogImage;
use lockgate_catalog::group_config::GroupTimes;
use tokio::time::Instant;
use uuid::Uuid;

use super::{ConsumerGroupSettings, GroupCoordinatorSettings};
use assignment::Assignment;
pub use assignor::Assignor;
pub(super) use heartbeat::unknown_member;
pub use heartbeat::{ConsumerHeartbeatRequest, ConsumerHeartbeatResponse, GroupError};
use member::{ConsumerMember, CurrentAssignment, MemberDeadlines, MemberMetadata};
pub(super) use queries::named;
pub use queries::{ConsumerGroupDescription, ConsumerGroupMemberDescription, TopicIdPartitions};
use records::{ConsumerRecord, GroupEpoch, ResolvedRegex};
use subscriptions::SubscriptionCounts;
pub(super) use target::metadata_hash;
use zones::ZoneChanges;
pub use zones::{ShardZoneSource, ShardZones};

/// What a request needs besides the group.
pub(super) struct RequestContext<'a> {
    pub(super) image: &'a CatalogImage,
    pub(super) shard_zones: Option<&'a ShardZones>,
    /// Whether the client has access to a topic.
    pub(super) may_describe: &'a (dyn Fn(&str) -> bool + Sync),
}

/// A record that is applied but not appended, with the record that reverts it.
#[derive(Debug)]
struct PendingRecord {
    record: ConsumerRecord,
    inverse: ConsumerRecord,
}

#[derive(Debug)]
pub(super) struct ConsumerGroup {
    pub(super) id: Arc<str>,
    settings: Arc<GroupCoordinatorSettings>,
    epoch: GroupEpoch,
    /// The group epoch of the target assignment.
    target_assignment_epoch: i32,
    members: BTreeMap<Arc<str>, ConsumerMember>,
    target_assignments: BTreeMap<Arc<str>, Assignment>,
    regexes: BTreeMap<Arc<str>, ResolvedRegex>,
    /// Member ids by instance id.
    static_members: HashMap<Arc<str>, Arc<str>>,
    /// The member that has each partition, also while it is being revoked. No other member gets it before.
    partition_owners: HashMap<(Uuid, i32), Arc<str>>,
    deadlines: HashMap<Arc<str>, MemberDeadlines>,
    /// Members with new deadlines since the last [`Self::next_deadline`].
    changed_deadlines: Vec<Arc<str>>,
    subscriptions: SubscriptionCounts,
    /// The earliest time for the next target assignment, see [`Self::update_target_assignment`]. `None` after a load.
    next_assignment_at: Option<Instant>,
    /// Approximate memory of all members' metadata.
    bytes: usize,
    /// Version of the catalog's image at the last check of the metadata hash. `None` after a load.
    hashed_image_version: Option<u64>,
    zone_changes: ZoneChanges,
    pending: Vec<PendingRecord>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConsumerGroupState {
    Empty,
    Assigning,
    Reconciling,
    Stable,
}

impl ConsumerGroup {
    pub(super) fn new(id: Arc<str>, settings: Arc<GroupCoordinatorSettings>) -> Self {
        Self {
            id,
            settings,
            epoch: GroupEpoch::default(),
            target_assignment_epoch: 0,
            members: BTreeMap::new(),
            target_assignments: BTreeMap::new(),
            regexes: BTreeMap::new(),
            static_members: HashMap::new(),
            partition_owners: HashMap::new(),
            deadlines: HashMap::new(),
            changed_deadlines: Vec::new(),
            subscriptions: SubscriptionCounts::default(),
            next_assignment_at: None,
            bytes: 0,
            hashed_image_version: None,
            zone_changes: ZoneChanges::default(),
            pending: Vec::new(),
        }
    }

    /// Completes the state after all records are applied. Returns `None` if the group is deleted.
    pub(super) fn finish_load(mut self, settings: &Arc<GroupCoordinatorSettings>) -> Option<Self> {
        if self.epoch.epoch == 0 && self.members.is_empty() {
            return None;
        }
        self.settings = Arc::clone(settings);
        // Compaction removes records, so the owners cannot be derived from the order of the others.
        self.partition_owners.clear();
        for (id, member) in &self.members {
            let current = &member.current;
            let partitions = current.assigned.partitions().chain(current.revoking.partitions());
            self.partition_owners.extend(partitions.map(|partition| (partition, Arc::clone(id))));
        }
        Some(self)
    }

    fn consumer_settings(&self) -> &ConsumerGroupSettings {
        &self.settings.consumer
    }

    /// Timeouts from the group's configs, or the broker's.
    fn times(&self, image: &CatalogImage) -> GroupTimes {
        let ConsumerGroupSettings { session_timeout, heartbeat_interval, .. } = *self.consumer_settings();
        GroupTimes { session_timeout, heartbeat_interval }.of(&self.id, image)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.members.len()
    }

    /// Approximate memory of the members' metadata. Assignments are limited by the number of partitions.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn state(&self) -> ConsumerGroupState {
        if self.members.is_empty() {
            ConsumerGroupState::Empty
        } else if self.epoch.epoch > self.target_assignment_epoch {
            ConsumerGroupState::Assigning
        } else if self.members.values().all(|member| member.is_reconciled_to(self.target_assignment_epoch)) {
            ConsumerGroupState::Stable
        } else {
            ConsumerGroupState::Reconciling
        }
    }

    /// Applies a record. Returns the record that reverts it.
    pub(super) fn apply(&mut self, record: ConsumerRecord) -> ConsumerRecord {
        match record {
            ConsumerRecord::GroupEpoch(value) => {
                let before = std::mem::replace(&mut self.epoch, value.unwrap_or_default());
                ConsumerRecord::GroupEpoch(Some(before))
            }
            ConsumerRecord::PartitionMetadata => ConsumerRecord::PartitionMetadata,
            ConsumerRecord::TargetAssignmentEpoch(value) => ConsumerRecord::TargetAssignmentEpoch(Some(
                std::mem::replace(&mut self.target_assignment_epoch, value.unwrap_or(0)),
            )),
            ConsumerRecord::TargetAssignment(id, value) => {
                let before = match value {
                    Some(target) => self.target_assignments.insert(Arc::clone(&id), target),
                    None => self.target_assignments.remove(&id),
                };
                ConsumerRecord::TargetAssignment(id, before)
            }
            ConsumerRecord::Regex(regex, value) => {
                let before = match value {
                    Some(resolved) => self.regexes.insert(Arc::clone(&regex), resolved),
                    None => self.regexes.remove(&regex),
                };
                ConsumerRecord::Regex(regex, before)
            }
            ConsumerRecord::MemberMetadata(id, metadata) => self.apply_metadata(id, metadata),
            ConsumerRecord::CurrentAssignment(id, current) => self.apply_current(id, current),
        }
    }

    fn apply_metadata(&mut self, id: Arc<str>, metadata: Option<MemberMetadata>) -> ConsumerRecord {
        let Some(metadata) = metadata else {
            let removed = self.members.remove(&id);
            if let Some(member) = &removed {
                self.bytes -= member.metadata.bytes();
                self.subscriptions.update(Some(&member.metadata), None);
                self.release_partitions(&id, &member.current);
                if let Some(instance) = &member.metadata.instance
                    && self.static_members.get(instance) == Some(&id)
                {
                    self.static_members.remove(instance);
                }
            }
            return ConsumerRecord::MemberMetadata(id, removed.map(|member| member.metadata));
        };
        if let Some(instance) = &metadata.instance {
            self.static_members.insert(Arc::clone(instance), Arc::clone(&id));
        }
        self.bytes += metadata.bytes();
        let before = match self.members.get_mut(&id) {
            Some(member) => Some(std::mem::replace(&mut member.metadata, metadata)),
            None => {
                self.members
                    .insert(Arc::clone(&id), ConsumerMember { metadata, current: CurrentAssignment::default() });
                None
            }
        };
        self.bytes -= before.as_ref().map_or(0, MemberMetadata::bytes);
        self.subscriptions.update(before.as_ref(), self.members.get(&id).map(|member| &member.metadata));
        ConsumerRecord::MemberMetadata(id, before)
    }

    fn apply_current(&mut self, id: Arc<str>, current: Option<CurrentAssignment>) -> ConsumerRecord {
        // A tombstone must not create a member.
        if current.is_none() && !self.members.contains_key(&id) {
            return ConsumerRecord::CurrentAssignment(id, None);
        }
        let current = current.unwrap_or_default();
        let member = self.members.entry(Arc::clone(&id)).or_default();
        let before = std::mem::replace(&mut member.current, current.clone());
        self.release_partitions(&id, &before);
        for partition in current.assigned.partitions().chain(current.revoking.partitions()) {
            self.partition_owners.insert(partition, Arc::clone(&id));
        }
        ConsumerRecord::CurrentAssignment(id, Some(before).filter(|before| *before != CurrentAssignment::default()))
    }

    /// Releases partitions that the member still owns. During a load, another member's record may already have taken
    /// them.
    fn release_partitions(&mut self, id: &Arc<str>, current: &CurrentAssignment) {
        for partition in current.assigned.partitions().chain(current.revoking.partitions()) {
            if self.partition_owners.get(&partition) == Some(id) {
                self.partition_owners.remove(&partition);
            }
        }
    }

    /// Applies a record and adds it to those of the current request.
    fn put(&mut self, record: ConsumerRecord) {
        let inverse = self.apply(record.clone());
        self.pending.push(PendingRecord { record, inverse });
    }

    /// The records of the current request, in order.
    pub(super) fn pending_records(&self) -> impl Iterator<Item = &ConsumerRecord> {
        self.pending.iter().map(|pending| &pending.record)
    }

    /// Reverts the records of a request that is refused or whose append failed.
    pub(super) fn roll_back(&mut self) {
        let mut reverted = Vec::with_capacity(self.pending.len());
        while let Some(PendingRecord { record, inverse }) = self.pending.pop() {
            self.apply(inverse);
            reverted.push(record);
        }
        self.hashed_image_version = None;
        reverted.iter().for_each(|record| self.remove_deadlines_of_non_member(record));
    }

    /// Called when the request's records are appended.
    pub(super) fn clear_pending(&mut self) {
        for PendingRecord { record, .. } in std::mem::take(&mut self.pending) {
            self.remove_deadlines_of_non_member(&record);
        }
    }

    /// Removes the deadlines of a removed member.
    fn remove_deadlines_of_non_member(&mut self, record: &ConsumerRecord) {
        if let ConsumerRecord::MemberMetadata(id, _) = record
            && !self.members.contains_key(id)
        {
            self.deadlines.remove(id);
        }
    }

    /// The records that delete the group, in Kafka's order.
    pub(super) fn tombstones(&self) -> Vec<ConsumerRecord> {
        let ids = || self.members.keys().cloned();
        let mut records: Vec<_> = ids().map(|id| ConsumerRecord::CurrentAssignment(id, None)).collect();
        records.extend(self.target_assignments.keys().cloned().map(|id| ConsumerRecord::TargetAssignment(id, None)));
        records.push(ConsumerRecord::TargetAssignmentEpoch(None));
        records.extend(ids().map(|id| ConsumerRecord::MemberMetadata(id, None)));
        records.extend(self.regexes.keys().cloned().map(|regex| ConsumerRecord::Regex(regex, None)));
        records.extend([ConsumerRecord::PartitionMetadata, ConsumerRecord::GroupEpoch(None)]);
        records
    }

    /// The topics that a member subscribes to, by name and by regular expression.
    fn topics_of<'a>(&'a self, metadata: &'a MemberMetadata) -> impl Iterator<Item = &'a Arc<str>> {
        let resolved = metadata.regex.as_ref().and_then(|regex| self.regexes.get(regex));
        metadata.names.iter().chain(resolved.into_iter().flat_map(|resolved| &resolved.topics))
    }

    /// The topics that any member subscribes to.
    pub(super) fn subscribed_topics(&self) -> BTreeSet<&Arc<str>> {
        let resolved = self.subscriptions.regexes().filter_map(|regex| self.regexes.get(regex));
        self.subscriptions.names().chain(resolved.flat_map(|resolved| &resolved.topics)).collect()
    }

    fn deadlines_of(&mut self, id: &Arc<str>) -> &mut MemberDeadlines {
        self.changed_deadlines.push(Arc::clone(id));
        self.deadlines.entry(Arc::clone(id)).or_default()
    }
}
