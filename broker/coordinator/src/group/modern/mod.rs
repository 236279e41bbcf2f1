//! The common code of [consumer](super::consumer) and [streams](super::streams) groups, which Kafka calls *modern*
//! groups. A [`Protocol`] supplies the parts that differ.
//!
//! The *group epoch* rises whenever members, subscriptions or subscribed topics change. The coordinator then computes
//! the *target assignment*: the partitions that each member should have in that epoch. A member's *current assignment*
//! is the partitions that it has now. *Reconciling* moves the current assignment towards the target.
//!
//! Stored state changes only through records, so replaying the log leads to the same state. A request applies its
//! records at once. They are *pending* until they are appended, and are rolled back if the request is refused or the
//! append fails.

mod assignment;
mod coordinator;
mod deadlines;
mod error;
mod member;
mod membership;
mod offset_checks;
mod reconcile;
pub(super) mod records;

use std::collections::{BTreeMap, HashMap};
use std::fmt::Debug;
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use lockgate_catalog::CatalogImage;
use lockgate_catalog::group_config::GroupTimes;
use tokio::time::Instant;

use super::GroupCoordinatorSettings;
use super::changes::EncodedRecord;
use super::limits::{
    ASSIGNED_ITEM_BYTES, ASSIGNMENT_INTERVAL_PER_ITEM, MAX_ASSIGNMENT_INTERVAL, MAX_IMMEDIATE_ASSIGNMENT,
    MAX_QUICK_ITEMS,
};
use super::records::OffsetCommitValue;
use super::state::{CurrentTime, GroupKind, GroupState};
pub(super) use assignment::{Assignment, Partitions};
pub use error::GroupError;
use member::MemberDeadlines;
pub(super) use member::{
    AssignmentEpochs, CurrentAssignment, JOIN_GROUP_EPOCH, LEAVE_GROUP_EPOCH, LEAVE_GROUP_STATIC_MEMBER_EPOCH, Member,
    MemberState, Metadata,
};
pub(super) use membership::unknown_member;

/// The part of a group that only its protocol has.
pub(super) trait Protocol: Debug + Default + Sized + 'static {
    /// A key and a partition index identify one item of an assignment. In a consumer group, the key is a topic id.
    type Key: Clone + Debug + Default + Ord;
    /// A resource that only one member can own at a time. In a consumer group it is a partition.
    type Claim: Debug + Eq + Hash;
    type Metadata: Metadata;
    /// The records that other protocols do not have.
    type Record: Clone + Debug;
    /// The type of the group, in messages.
    const NAME: &str;
    /// Whether a member that has to revoke partitions twice in a row gets a higher epoch in between.
    const RAISES_EPOCH_AFTER_REVOCATION: bool;

    fn group(kind: &mut GroupKind) -> Option<&mut ModernGroup<Self>>;

    fn encode(record: &Record<Self>, group: &str) -> EncodedRecord;

    /// Timeouts from the group's configs, or the broker's.
    fn times(group: &ModernGroup<Self>, image: &CatalogImage) -> GroupTimes;

    /// Returns the claims that a member has to own in order to get a partition.
    fn claims(member: &Self::Metadata, key: Self::Key, partition: i32) -> impl Iterator<Item = Self::Claim>;

    /// For the key of an active streams task, returns the key of its standby. All other keys have none.
    fn standby_of(key: &Self::Key) -> Option<Self::Key>;

    /// The key that a member has to be assigned to commit this offset.
    fn key_of(&self, topic: &str, offset: &OffsetCommitValue) -> Option<Self::Key>;

    /// Applies a record. Returns the record that reverts it.
    fn apply(&mut self, record: Self::Record) -> Self::Record;

    fn tombstones(&self) -> Vec<Self::Record>;

    /// Approximate memory that counts towards the limit of one group (bytes).
    fn bytes(&self) -> usize;

    /// Approximate further memory, which counts only towards the limit of all groups (bytes).
    fn subscription_bytes(&self) -> usize;

    fn on_metadata_changed(&mut self, before: Option<&Self::Metadata>, after: Option<&Self::Metadata>);

    /// Called after members were removed. It has to increase the group epoch.
    fn on_members_removed(group: &mut ModernGroup<Self>, image: &CatalogImage);
}

pub(super) type Record<P> = GroupRecord<<P as Protocol>::Key, <P as Protocol>::Metadata, <P as Protocol>::Record>;

/// A record of a group. `None` is a tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum GroupRecord<K, M, R> {
    GroupEpoch(Option<GroupEpoch>),
    MemberMetadata(Arc<str>, Option<M>),
    TargetAssignmentEpoch(Option<i32>),
    TargetAssignment(Arc<str>, Option<Partitions<K>>),
    CurrentAssignment(Arc<str>, Option<CurrentAssignment<K>>),
    Protocol(R),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct GroupEpoch {
    pub(super) epoch: i32,
    /// Changes with the metadata of a subscribed topic.
    pub(super) metadata_hash: i64,
}

/// When [`ModernGroup::set_metadata_hash`] increases the group epoch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum EpochIncrease {
    Always,
    /// Only if the hash of the subscribed topics has changed.
    IfTopicsChanged,
}

#[derive(Debug)]
pub(super) struct ModernGroup<P: Protocol> {
    pub(super) id: Arc<str>,
    pub(super) settings: Arc<GroupCoordinatorSettings>,
    pub(super) protocol: P,
    pub(super) epoch: GroupEpoch,
    /// The group epoch of the target assignment.
    pub(super) target_assignment_epoch: i32,
    pub(super) members: BTreeMap<Arc<str>, Member<P::Key, P::Metadata>>,
    pub(super) target_assignments: BTreeMap<Arc<str>, Partitions<P::Key>>,
    pub(super) member_ids_by_instance: HashMap<Arc<str>, Arc<str>>,
    /// The member that owns each claim. A member owns a partition until it has finished revoking it.
    pub(super) owners: HashMap<P::Claim, Arc<str>>,
    /// The earliest time for the next target assignment, see [`Self::set_target_assignment`]. `None` after a load.
    pub(super) next_assignment_at: Option<Instant>,
    /// The version of the catalog at the last check of the metadata hash. `None` after a load.
    pub(super) hashed_image_version: Option<u64>,
    /// Counts the changes of members' metadata and assignments, so that a cache can tell when it is outdated.
    pub(super) member_changes: u32,
    deadlines: HashMap<Arc<str>, MemberDeadlines>,
    /// [`Self::next_deadline`] clears this list.
    members_with_new_deadlines: Vec<Arc<str>>,
    /// Approximate memory of all members' metadata.
    member_bytes: usize,
    /// The [items](Partitions::item_count) of all target assignments.
    target_items: usize,
    /// The items of all current assignments.
    current_items: usize,
    /// Records that are applied but not yet appended.
    pending: Vec<PendingRecord<P>>,
}

#[derive(Debug)]
struct PendingRecord<P: Protocol> {
    record: Record<P>,
    inverse: Record<P>,
}

impl<P: Protocol> ModernGroup<P> {
    pub(super) fn new(id: Arc<str>, settings: Arc<GroupCoordinatorSettings>) -> Self {
        Self {
            id,
            settings,
            protocol: P::default(),
            epoch: GroupEpoch::default(),
            target_assignment_epoch: 0,
            members: BTreeMap::new(),
            target_assignments: BTreeMap::new(),
            member_ids_by_instance: HashMap::new(),
            owners: HashMap::new(),
            next_assignment_at: None,
            hashed_image_version: None,
            member_changes: 0,
            deadlines: HashMap::new(),
            members_with_new_deadlines: Vec::new(),
            member_bytes: 0,
            target_items: 0,
            current_items: 0,
            pending: Vec::new(),
        }
    }

    /// Completes the state after all records are applied. Returns `None` if the group is deleted.
    pub(super) fn finish_load(mut self, settings: &Arc<GroupCoordinatorSettings>) -> Option<Self> {
        let is_deleted = self.epoch.epoch == 0 && self.members.is_empty();
        if is_deleted {
            return None;
        }

        self.settings = Arc::clone(settings);
        // Rebuild the owners from the final assignments. The replay may have left wrong owners, because compaction has
        // removed intermediate records.
        self.owners.clear();
        for id in Vec::from_iter(self.members.keys().cloned()) {
            self.take_claims(&id);
        }
        Some(self)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.members.len()
    }

    /// Approximate size of what the members have sent, for the limit of one group.
    pub(super) fn bytes(&self) -> usize {
        self.member_bytes + self.protocol.bytes()
    }

    /// Approximate memory, for the limit of all groups.
    pub(super) fn memory_bytes(&self) -> usize {
        // A target counts in full from the start, so that moving towards it needs no more room.
        let assigned_items = self.target_items.max(self.current_items);
        self.bytes() + self.protocol.subscription_bytes() + assigned_items * ASSIGNED_ITEM_BYTES
    }

    /// Whether a heartbeat that changes no metadata is quick: it computes no assignment, and its member has few partitions.
    pub(super) fn is_settled_for(&self, member: &str, image: &CatalogImage) -> bool {
        let is_target_current =
            self.hashed_image_version == Some(image.version) && self.epoch.epoch <= self.target_assignment_epoch;
        let target_items = self.target_assignments.get(member).map_or(0, Partitions::item_count);
        is_target_current && target_items + self.current_items_of(member) <= MAX_QUICK_ITEMS
    }

    fn current_items_of(&self, id: &str) -> usize {
        let Some(member) = self.members.get(id) else { return 0 };
        member.current.assigned.item_count() + member.current.revoking.item_count()
    }

    pub(super) fn state(&self) -> GroupState {
        if self.members.is_empty() {
            GroupState::Empty
        } else if self.epoch.epoch > self.target_assignment_epoch {
            GroupState::Assigning
        } else if self.members.values().all(|member| member.is_reconciled_to(self.target_assignment_epoch)) {
            GroupState::Stable
        } else {
            GroupState::Reconciling
        }
    }

    pub(super) fn apply(&mut self, record: Record<P>) -> Record<P> {
        match record {
            GroupRecord::GroupEpoch(value) => {
                let before = std::mem::replace(&mut self.epoch, value.unwrap_or_default());
                GroupRecord::GroupEpoch(Some(before))
            }
            GroupRecord::TargetAssignmentEpoch(value) => {
                let before = std::mem::replace(&mut self.target_assignment_epoch, value.unwrap_or(0));
                GroupRecord::TargetAssignmentEpoch(Some(before))
            }
            GroupRecord::TargetAssignment(id, value) => {
                self.target_items += value.as_ref().map_or(0, Partitions::item_count);
                let before = match value {
                    Some(target) => self.target_assignments.insert(Arc::clone(&id), target),
                    None => self.target_assignments.remove(&id),
                };
                self.target_items -= before.as_ref().map_or(0, Partitions::item_count);
                GroupRecord::TargetAssignment(id, before)
            }
            GroupRecord::MemberMetadata(id, metadata) => {
                let before = self.change_member(&id, |group| group.set_metadata(&id, metadata));
                GroupRecord::MemberMetadata(id, before)
            }
            GroupRecord::CurrentAssignment(id, assignment) => {
                let before = self.set_current_assignment(&id, assignment);
                GroupRecord::CurrentAssignment(id, before)
            }
            GroupRecord::Protocol(record) => GroupRecord::Protocol(self.protocol.apply(record)),
        }
    }

    /// Sets a member's current assignment and returns the previous one. `None` means that the member has none.
    fn set_current_assignment(
        &mut self,
        id: &Arc<str>,
        assignment: Option<CurrentAssignment<P::Key>>,
    ) -> Option<CurrentAssignment<P::Key>> {
        // A tombstone must not create a member.
        if assignment.is_none() && !self.members.contains_key(id) {
            return None;
        }

        let before = self.change_member(id, |group| {
            let member = group.members.entry(Arc::clone(id)).or_default();
            std::mem::replace(&mut member.current, assignment.unwrap_or_default())
        });
        // In memory, the default value stands for a member without an assignment.
        if before == CurrentAssignment::default() { None } else { Some(before) }
    }

    /// Calls `change`, which modifies one member, and updates `owners` with that member's new claims.
    fn change_member<T>(&mut self, id: &Arc<str>, change: impl FnOnce(&mut Self) -> T) -> T {
        self.release_claims(id);
        self.current_items -= self.current_items_of(id);
        let result = change(self);
        self.current_items += self.current_items_of(id);
        self.take_claims(id);
        self.member_changes = self.member_changes.wrapping_add(1);
        result
    }

    fn release_claims(&mut self, id: &Arc<str>) {
        let Some(member) = self.members.get(id) else { return };
        for claim in claims_of::<P>(member) {
            // During a load, another member's record may already have taken it.
            if self.owners.get(&claim) == Some(id) {
                self.owners.remove(&claim);
            }
        }
    }

    fn take_claims(&mut self, id: &Arc<str>) {
        let Some(member) = self.members.get(id) else { return };
        for claim in claims_of::<P>(member) {
            self.owners.insert(claim, Arc::clone(id));
        }
    }

    /// Sets a member's metadata and returns the previous one. `None` removes the member.
    fn set_metadata(&mut self, id: &Arc<str>, metadata: Option<P::Metadata>) -> Option<P::Metadata> {
        let before = match metadata {
            Some(metadata) => self.insert_metadata(id, metadata),
            None => self.members.remove(id).map(|member| member.metadata),
        };
        let after = self.members.get(id).map(|member| &member.metadata);

        if let Some(instance) = before.as_ref().and_then(Metadata::instance)
            && self.member_ids_by_instance.get(instance) == Some(id)
        {
            self.member_ids_by_instance.remove(instance);
        }
        if let Some(instance) = after.and_then(Metadata::instance) {
            self.member_ids_by_instance.insert(Arc::clone(instance), Arc::clone(id));
        }

        self.member_bytes += after.map_or(0, Metadata::bytes);
        self.member_bytes -= before.as_ref().map_or(0, Metadata::bytes);
        self.protocol.on_metadata_changed(before.as_ref(), after);
        before
    }

    /// Replaces a member's metadata and returns the previous one, or adds the member and returns `None`.
    fn insert_metadata(&mut self, id: &Arc<str>, metadata: P::Metadata) -> Option<P::Metadata> {
        if let Some(member) = self.members.get_mut(id) {
            return Some(std::mem::replace(&mut member.metadata, metadata));
        }
        self.members.insert(Arc::clone(id), Member { metadata, current: Default::default() });
        None
    }

    /// Applies a record, and adds it to the pending records of the current request.
    pub(super) fn apply_and_queue(&mut self, record: Record<P>) {
        let inverse = self.apply(record.clone());
        self.pending.push(PendingRecord { record, inverse });
    }

    pub(super) fn pending_records(&self) -> impl Iterator<Item = &Record<P>> {
        self.pending.iter().map(|pending| &pending.record)
    }

    /// Describes why the pending records raise the group epoch, or returns `None` if they do not. Clients of these
    /// protocols send no reason, so it is derived from the first change of a member.
    fn pending_rebalance_cause(&self) -> Option<String> {
        if !self.pending_records().any(|record| matches!(record, GroupRecord::GroupEpoch(_))) {
            return None;
        }

        for PendingRecord { record, inverse } in &self.pending {
            if let GroupRecord::MemberMetadata(id, after) = record
                && let GroupRecord::MemberMetadata(_, before) = inverse
            {
                return describe_member_change(id, before.as_ref(), after.as_ref());
            }
        }
        Some("its topics have changed".to_owned())
    }

    pub(super) fn encoded_pending_records(&self) -> impl Iterator<Item = EncodedRecord> {
        self.pending_records().map(|record| P::encode(record, &self.id))
    }

    /// Reverts the records of a request that is refused or whose append failed.
    pub(super) fn roll_back(&mut self) {
        let mut reverted = Vec::with_capacity(self.pending.len());
        while let Some(PendingRecord { record, inverse }) = self.pending.pop() {
            self.apply(inverse);
            reverted.push(record);
        }

        // The metadata hash may have been reverted too, so the next request has to compute it again.
        self.hashed_image_version = None;
        for record in &reverted {
            self.remove_deadlines_of_non_member(record);
        }
    }

    /// Forgets the pending records once they are appended. They can no longer be rolled back.
    pub(super) fn clear_pending(&mut self) {
        for PendingRecord { record, .. } in std::mem::take(&mut self.pending) {
            self.remove_deadlines_of_non_member(&record);
        }
    }

    /// If `record` is the metadata of a member that is no longer in the group, removes that member's deadlines.
    fn remove_deadlines_of_non_member(&mut self, record: &Record<P>) {
        if let GroupRecord::MemberMetadata(id, _) = record
            && !self.members.contains_key(id)
        {
            self.deadlines.remove(id);
        }
    }

    /// The records that delete the group, in Kafka's order.
    pub(super) fn tombstones(&self) -> Vec<Record<P>> {
        let ids = || self.members.keys().cloned();
        let mut records: Vec<_> = ids().map(|id| GroupRecord::CurrentAssignment(id, None)).collect();
        records.extend(self.target_assignments.keys().cloned().map(|id| GroupRecord::TargetAssignment(id, None)));
        records.push(GroupRecord::TargetAssignmentEpoch(None));
        records.extend(ids().map(|id| GroupRecord::MemberMetadata(id, None)));
        records.extend(self.protocol.tombstones().into_iter().map(GroupRecord::Protocol));
        records.push(GroupRecord::GroupEpoch(None));
        records
    }

    pub(super) fn encoded_tombstones(&self) -> Vec<EncodedRecord> {
        self.tombstones().iter().map(|record| P::encode(record, &self.id)).collect()
    }

    pub(super) fn set_metadata_hash(&mut self, increase: EpochIncrease, metadata_hash: i64, image: &CatalogImage) {
        self.hashed_image_version = Some(image.version);
        if increase == EpochIncrease::Always || metadata_hash != self.epoch.metadata_hash {
            self.apply_and_queue(GroupRecord::GroupEpoch(Some(GroupEpoch {
                epoch: self.epoch.epoch + 1,
                metadata_hash,
            })));
        }
    }

    /// Stores the target assignment of the current group epoch, and sets the earliest time for the next one.
    pub(super) fn set_target_assignment(
        &mut self,
        targets: impl IntoIterator<Item = (Arc<str>, Partitions<P::Key>)>,
        partition_count: usize,
        now: CurrentTime,
    ) {
        self.next_assignment_at = Some(now.at + assignment_interval(self.members.len(), partition_count));

        for (id, target) in targets {
            if self.target_assignments.get(&id) != Some(&target) {
                self.apply_and_queue(GroupRecord::TargetAssignment(id, Some(target)));
            }
        }
        self.apply_and_queue(GroupRecord::TargetAssignmentEpoch(Some(self.epoch.epoch)));

        let epoch = self.epoch.epoch;
        let members = self.members.len();
        tracing::info!(group = %self.id, epoch, members, "group target assignment updated");
    }

    /// If the pending records have a large assignment, makes the next one wait at least as long as this one took. Otherwise each
    /// member that joins would cause another one once they take longer than their interval.
    pub(super) fn pause_after_slow_assignment(&mut self, started: CurrentTime, finished: Instant) {
        let has_assigned = self.pending_records().any(|record| matches!(record, GroupRecord::TargetAssignmentEpoch(_)));
        if has_assigned
            && let Some(next_at) = self.next_assignment_at
            && next_at > started.at
        {
            self.next_assignment_at = Some(next_at.max(finished + (finished - started.at)));
        }
    }
}

/// Returns the minimum time between two target assignments, like Kafka's `group.consumer.assignment.interval.ms`. Only
/// large groups have to wait, so that many members that join together cause only a few assignments.
fn assignment_interval(member_count: usize, partition_count: usize) -> Duration {
    let items = u32::try_from(member_count + partition_count).unwrap_or(u32::MAX);
    if items <= MAX_IMMEDIATE_ASSIGNMENT {
        return Duration::ZERO;
    }
    ASSIGNMENT_INTERVAL_PER_ITEM.saturating_mul(items).min(MAX_ASSIGNMENT_INTERVAL)
}

fn describe_member_change<M: Metadata>(id: &str, before: Option<&M>, after: Option<&M>) -> Option<String> {
    let (metadata, event) = match (before, after) {
        (None, Some(after)) => (after, "joined"),
        (Some(before), None) => (before, "left or timed out"),
        (Some(_), Some(after)) => (after, "changed its subscription"),
        (None, None) => return None,
    };
    Some(super::causes::describe(id, metadata.client(), event))
}

fn claims_of<P: Protocol>(member: &Member<P::Key, P::Metadata>) -> impl Iterator<Item = P::Claim> {
    member.current.owned().flat_map(|(key, partition)| P::claims(&member.metadata, key, partition))
}
