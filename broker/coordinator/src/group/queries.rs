//! Reads groups for DescribeGroups, ListGroups, OffsetFetch and metrics.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::ResponseError;

use super::coordinator::{GroupCoordinator, GroupEntry, check_group_id};
use super::lock::in_turn;
use super::memory::GroupSize;
use super::offsets::GroupOffsets;
use super::state::{DurabilityWait, GroupKind, GroupState};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupDescription {
    pub state: GroupState,
    pub protocol_type: Arc<str>,
    /// Empty unless the group is stable.
    pub protocol: Arc<str>,
    pub members: Vec<MemberDescription>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberDescription {
    pub id: Arc<str>,
    pub instance: Option<Arc<str>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    pub metadata: Bytes,
    pub assignment: Bytes,
}

/// The protocol of a group's members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupType {
    Classic,
    Consumer,
    Share,
    Streams,
}

impl GroupType {
    pub fn name(self) -> &'static str {
        match self {
            GroupType::Classic => "classic",
            GroupType::Consumer => "consumer",
            GroupType::Share => "share",
            GroupType::Streams => "streams",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupListing {
    pub group: Arc<str>,
    pub protocol_type: Arc<str>,
    pub state: GroupState,
    pub kind: GroupType,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupCounts {
    pub by_state: BTreeMap<GroupState, usize>,
    pub members: usize,
}

impl GroupCounts {
    pub fn groups(&self) -> usize {
        self.by_state.values().sum()
    }
}

impl GroupCoordinator {
    /// Waits until the group has handled its queued requests, so that a read need not occupy a thread meanwhile.
    pub async fn wait_if_busy(&self, group: &str) {
        if let Ok(Some(entry)) = self.runtime.partitions.find(group) {
            // The read itself finds out if the coordinator has stopped.
            let _ = in_turn(entry, |_| ()).await;
        }
    }

    /// [`Self::wait_if_busy`] for all groups.
    pub async fn wait_for_busy_groups(&self) {
        for entry in self.runtime.partitions.entries() {
            let _ = in_turn(entry, |_| ()).await;
        }
    }

    /// Returns the size of a group without locking it. It is zero unless this broker has the group.
    pub fn size_of(&self, group: &str) -> GroupSize {
        match self.runtime.partitions.find(group) {
            Ok(Some(entry)) => entry.size(),
            Ok(None) | Err(_) => GroupSize::default(),
        }
    }

    /// The memory of a list of all groups, which takes `bytes_per_group` for each besides its id.
    pub fn listing_bytes(&self, bytes_per_group: usize) -> usize {
        self.runtime.partitions.listing_bytes(bytes_per_group)
    }

    /// Calls `read` with a group's durable offsets, which are empty if the group does not exist. First waits for
    /// commits that are not durable yet, because a client may fetch without waiting for the response to its commit.
    pub async fn read_offsets<R>(
        self: &Arc<Self>,
        group: &str,
        read: impl FnOnce(&GroupOffsets) -> R,
    ) -> Result<R, ResponseError> {
        let partition = self.runtime.partitions.partition_for(group)?;
        if let Some(entry) = partition.get(group)?
            && let Some(commits) = self.commits_in_flight(entry)?
        {
            commits.wait().await?;
        }

        // Look the group up again, because it may have been deleted or unloaded during the wait.
        match partition.get(group)? {
            Some(entry) => Ok(read(&entry.lock().offsets)),
            None => Ok(read(&GroupOffsets::default())),
        }
    }

    /// Returns a wait for the changes of offsets that are not durable yet, or `None` if there are none.
    fn commits_in_flight(self: &Arc<Self>, entry: Arc<GroupEntry>) -> Result<Option<DurabilityWait>, ResponseError> {
        let mut group = entry.lock();
        self.move_misplaced_offsets(&entry, &mut group, self.now())?;
        if group.has_offsets_in_flight() { Ok(Some(DurabilityWait::new(&group))) } else { Ok(None) }
    }

    pub fn describe(&self, group: &str) -> Result<GroupDescription, ResponseError> {
        check_group_id(group)?;
        let entry = self.runtime.partitions.find(group)?.ok_or(ResponseError::GroupIdNotFound)?;
        let guard = entry.lock();
        let group = match &guard.kind {
            GroupKind::Classic(classic) if !guard.is_dead() => classic,
            GroupKind::Classic(_) | GroupKind::Consumer(_) | GroupKind::Share(_) | GroupKind::Streams(_) => {
                return Err(ResponseError::GroupIdNotFound);
            }
        };

        let protocol = match &group.protocol {
            Some(protocol) if group.state == GroupState::Stable => Arc::clone(protocol),
            _ => Arc::default(),
        };
        let members = group
            .members
            .values()
            .map(|member| MemberDescription {
                id: Arc::clone(&member.id),
                instance: member.instance.clone(),
                client_id: Arc::clone(&member.client_id),
                client_host: Arc::clone(&member.client_host),
                metadata: member.metadata(&protocol),
                assignment: member.assignment.clone(),
            })
            .collect();

        Ok(GroupDescription {
            state: group.state,
            protocol_type: group.protocol_type.clone().unwrap_or_default(),
            protocol,
            members,
        })
    }

    /// Returns all loaded groups, and an error if some are not loaded.
    pub fn list(&self) -> (Vec<GroupListing>, Option<ResponseError>) {
        // Read the error first. Otherwise a partition could finish loading in between, and be missing without an error.
        let error = self.runtime.partitions.listing_error();
        let mut groups: Vec<_> = self.runtime.partitions.entries().into_iter().map(listing).collect();
        groups.retain(|group| group.state != GroupState::Dead);
        (groups, error)
    }

    pub fn counts(&self) -> GroupCounts {
        let mut counts =
            GroupCounts { by_state: GroupState::ALL.into_iter().map(|state| (state, 0)).collect(), members: 0 };
        for entry in self.runtime.partitions.entries() {
            let group = entry.lock();
            *counts.by_state.entry(group.state()).or_default() += 1;
            counts.members += group.member_count();
        }
        counts
    }

    pub fn memory_bytes(&self) -> usize {
        self.memory.bytes()
    }
}

fn listing(entry: Arc<GroupEntry>) -> GroupListing {
    let group = entry.lock();
    let (kind, protocol_type) = match &group.kind {
        GroupKind::Consumer(_) => (GroupType::Consumer, super::CONSUMER_PROTOCOL_TYPE.into()),
        GroupKind::Share(_) => (GroupType::Share, GroupType::Share.name().into()),
        GroupKind::Streams(_) => (GroupType::Streams, GroupType::Streams.name().into()),
        GroupKind::Classic(classic) => (GroupType::Classic, classic.protocol_type.clone().unwrap_or_default()),
    };
    GroupListing { group: Arc::clone(&group.id), protocol_type, state: group.state(), kind }
}
