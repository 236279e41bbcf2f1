//! OffsetCommit and OffsetDelete. Both return when their change is durable.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use lockgate_common::tasks::off_worker_if;

use super::changes::{ChangeReceiver, wait_until_durable};
use super::coordinator::{GroupCoordinator, GroupEntry};
use super::limits::{MAX_NAME_BYTES, MAX_QUICK_ITEMS};
use super::lock::in_turn;
use super::member::MemberIdentity;
use super::offsets::TopicPartition;
use super::records::OffsetCommitValue;
use super::state::Group;
use crate::runtime::Requester;

/// The decision about a request to delete offsets.
struct OffsetDeletion {
    results: Vec<Result<(), ResponseError>>,
    deletable_partitions: Vec<TopicPartition>,
}

impl OffsetDeletion {
    fn plan(group: &Group, partitions: Vec<TopicPartition>) -> Self {
        let subscribed_topics = group.subscribed();
        let mut results = Vec::with_capacity(partitions.len());
        let mut deletable_partitions = Vec::new();
        for (topic, partition) in partitions {
            if subscribed_topics.contains(&topic) {
                results.push(Err(ResponseError::GroupSubscribedToTopic));
                continue;
            }

            results.push(Ok(()));
            if group.offsets.get(&topic, partition).is_some() {
                deletable_partitions.push((topic, partition));
            }
        }
        Self { results, deletable_partitions }
    }
}

impl GroupCoordinator {
    pub async fn commit_offsets(
        self: &Arc<Self>,
        requester: &Requester,
        identity: &MemberIdentity,
        offsets: Vec<(TopicPartition, OffsetCommitValue)>,
    ) -> Result<(), ResponseError> {
        if identity.group.len() > MAX_NAME_BYTES {
            return Err(ResponseError::InvalidGroupId);
        }

        // Tools, and consumers that assign partitions themselves, commit without a generation and may create the group.
        let entry = if identity.generation < 0 {
            self.find_or_create(&identity.group, Some(requester))?
        } else {
            self.runtime.partitions.find(&identity.group)?.ok_or(ResponseError::IllegalGeneration)?
        };

        let coordinator = Arc::clone(self);
        let requester = requester.clone();
        let identity = identity.clone();
        let commit = in_turn(entry, move |entry| {
            let is_slow = offsets.len() > MAX_QUICK_ITEMS;
            off_worker_if(is_slow, || coordinator.commit_now(&requester, entry, &identity, offsets))
        });
        wait_until_durable(commit.await??).await
    }

    fn commit_now(
        self: &Arc<Self>,
        requester: &Requester,
        entry: &Arc<GroupEntry>,
        identity: &MemberIdentity,
        mut offsets: Vec<(TopicPartition, OffsetCommitValue)>,
    ) -> Result<ChangeReceiver, ResponseError> {
        self.with_group_for(Some(requester), entry, |group, now| {
            group.check_commit(identity, &offsets, now)?;
            self.move_misplaced_offsets(entry, group, now)?;
            if !group.has_room_for(&offsets, self.memory.room(Some(requester))) {
                return Err(ResponseError::InvalidCommitOffsetSize);
            }

            for (_, value) in &mut offsets {
                value.second_of_first_hour = group.offsets.second_of_first_hour(value.commit_timestamp);
            }
            self.write_offsets(entry, group, offsets, now).map_err(|code| match code {
                ResponseError::MessageTooLarge | ResponseError::RecordListTooLarge => {
                    ResponseError::InvalidCommitOffsetSize
                }
                other => other,
            })
        })
    }

    /// Deletes committed offsets, except of topics that the group subscribes to. Returns a result for each partition.
    pub async fn delete_offsets(
        self: &Arc<Self>,
        requester: &Requester,
        group: &Arc<str>,
        partitions: Vec<TopicPartition>,
    ) -> Result<Vec<Result<(), ResponseError>>, ResponseError> {
        let entry = self.runtime.partitions.find(group)?.ok_or(ResponseError::GroupIdNotFound)?;
        let (results, receiver) = self.with_group_for(Some(requester), &entry, |group, now| {
            group.check_offset_delete()?;
            off_worker_if(group.size().is_large() || partitions.len() > MAX_QUICK_ITEMS, || {
                let OffsetDeletion { results, deletable_partitions } = OffsetDeletion::plan(group, partitions);
                let receiver = self.remove_offsets(&entry, group, deletable_partitions, now)?;
                Ok::<_, ResponseError>((results, receiver))
            })
        })?;

        if let Some(receiver) = receiver {
            wait_until_durable(receiver).await?;
        }
        Ok(results)
    }
}
