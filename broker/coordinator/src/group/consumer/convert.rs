//! Online upgrade and downgrade. A classic group moves to the consumer protocol with the first member that uses it, and
//! back when the last such member leaves.

use std::sync::Arc;

use kafka_protocol::ResponseError;
use lockgate_catalog::CatalogImage;

use super::classic::{classic_assignment, partitions_by_id};
use super::embedded;
use super::member::{ClassicMemberMetadata, ConsumerMember, MemberMetadata};
use super::records::ConsumerRecord;
use super::{ConsumerGroup, RequestContext};
use crate::group::CONSUMER_PROTOCOL_TYPE;
use crate::group::classic::ClassicGroup;
use crate::group::member::{ClassicMember, JoinRequest, duration_to_ms};
use crate::group::modern::{Assignment, CurrentAssignment, GroupEpoch, GroupError, MemberState};
use crate::group::offsets::TopicPartition;
use crate::group::records::GroupMemberValue;
use crate::group::state::{CurrentTime, GroupState};
use crate::runtime::records::RecordError;

/// A member of a classic group, converted for a consumer group.
struct UpgradedMember {
    metadata: MemberMetadata,
    owned_partitions: Vec<TopicPartition>,
}

impl ConsumerGroup {
    /// Upgrades a classic group, and leaves the new group's pending records for the caller to append. An empty group
    /// starts at epoch 0.
    pub(super) fn from_classic(group: &ClassicGroup, context: &RequestContext) -> Result<Self, GroupError> {
        let mut consumer = Self::new(Arc::clone(&group.id), Arc::clone(&group.settings));
        if group.members.is_empty() {
            return Ok(consumer);
        }
        consumer.check_upgrade(group)?;

        for member in group.members.values() {
            let UpgradedMember { metadata, owned_partitions } =
                upgrade_member(member, group.protocol.as_deref()).map_err(|_| malformed_protocol(&group.id))?;

            // A leader can assign a partition to several members. The one that is added first keeps it.
            let assigned = consumer.without_owned_partitions(partitions_by_id(context.image, &owned_partitions));
            consumer.add_stable_member(&member.id, metadata, assigned, group.generation);
        }

        // The heartbeat that causes the upgrade goes on to compute the hash of the subscribed topics.
        consumer.apply_and_queue(ConsumerRecord::GroupEpoch(Some(GroupEpoch {
            epoch: group.generation,
            metadata_hash: 0,
        })));
        consumer.apply_and_queue(ConsumerRecord::TargetAssignmentEpoch(Some(group.generation)));
        Ok(consumer)
    }

    fn without_owned_partitions(&self, mut partitions: Assignment) -> Assignment {
        let owned: Vec<_> = partitions.partitions().filter(|partition| self.owners.contains_key(partition)).collect();
        for (topic, partition) in owned {
            partitions.remove(topic, partition);
        }
        partitions
    }

    /// Adds a member that owns `assigned` and is to keep it.
    fn add_stable_member(&mut self, id: &Arc<str>, metadata: MemberMetadata, assigned: Assignment, epoch: i32) {
        let current = CurrentAssignment {
            epoch,
            previous_epoch: epoch,
            state: MemberState::Stable,
            assigned: assigned.clone(),
            ..Default::default()
        };

        self.apply_and_queue(ConsumerRecord::MemberMetadata(Arc::clone(id), Some(metadata)));
        self.apply_and_queue(ConsumerRecord::TargetAssignment(Arc::clone(id), Some(assigned)));
        self.apply_and_queue(ConsumerRecord::CurrentAssignment(Arc::clone(id), Some(current)));
    }

    fn check_upgrade(&self, group: &ClassicGroup) -> Result<(), GroupError> {
        let why = if !self.consumer_settings().migration.upgrades() {
            "online upgrade is disabled"
        } else if group.protocol_type.as_deref() != Some(CONSUMER_PROTOCOL_TYPE) {
            "the group does not use the consumer embedded protocol"
        } else if group.members.len() > self.consumer_settings().max_size {
            "its size is greater than the consumer group maximum size"
        } else {
            return Ok(());
        };

        tracing::info!(group = %self.id, why, "classic group cannot be upgraded");
        let message = format!("Cannot upgrade classic group {} to consumer group because {why}.", self.id);
        Err(GroupError::new(ResponseError::GroupIdNotFound, message))
    }

    /// Whether the group is downgraded when these members leave.
    pub(super) fn should_downgrade_without(&self, leaving: &[Arc<str>]) -> bool {
        // A member with the consumer protocol that stays prevents the downgrade.
        if self.members.iter().any(|(id, member)| !member.is_classic() && !leaving.contains(id)) {
            return false;
        }

        let loses_consumer_member =
            self.members.iter().any(|(id, member)| !member.is_classic() && leaving.contains(id));
        let remaining_count = self.members.keys().filter(|&id| !leaving.contains(id)).count();
        loses_consumer_member && remaining_count > 0 && self.may_downgrade(remaining_count)
    }

    /// Whether the group has to be downgraded after this JoinGroup. A new static member can take the place of the last
    /// member with the consumer protocol, which leaves only classic members.
    pub(super) fn replaced_last_consumer_member(&self, join: &JoinRequest) -> bool {
        let is_new_static_member = join.instance.is_some() && join.member.is_empty();
        is_new_static_member
            && self.members.values().all(ConsumerMember::is_classic)
            && self.may_downgrade(self.members.len())
    }

    fn may_downgrade(&self, member_count: usize) -> bool {
        self.consumer_settings().migration.downgrades() && member_count <= self.settings.max_size
    }

    /// Converts the group to a classic one, without the `leaving` members. The caller starts a rebalance.
    pub(super) fn to_classic(&self, leaving: &[Arc<str>], image: &CatalogImage, now: CurrentTime) -> ClassicGroup {
        let mut group = ClassicGroup::new(Arc::clone(&self.id), Arc::clone(&self.settings), now);
        group.generation = self.epoch.epoch;

        for (id, member) in self.members.iter().filter(|(id, _)| !leaving.contains(id)) {
            let Some(classic) = &member.metadata.classic else { continue };
            let value = GroupMemberValue {
                id: Arc::clone(id),
                instance_id: member.metadata.instance.clone(),
                client_id: Arc::clone(&member.metadata.client_id),
                client_host: Arc::clone(&member.metadata.client_host),
                rebalance_timeout_ms: member.metadata.rebalance_timeout_ms,
                session_timeout_ms: classic.session_timeout_ms,
                subscription: Default::default(),
                assignment: classic_assignment(member, image),
            };
            // A record has room for only one protocol, so the full list is set afterwards.
            let protocol = None;
            let mut classic_member = ClassicMember::from_record(value, protocol, now.at);
            classic_member.protocols = classic.protocols.clone();
            group.add(classic_member, CONSUMER_PROTOCOL_TYPE.into());
        }

        group.protocol = group.select_protocol();
        group.transition(GroupState::Stable, now);
        group
    }
}

fn malformed_protocol(group: &str) -> GroupError {
    let message = format!(
        "Cannot upgrade the classic group {group} to consumer group because the embedded consumer protocol is \
         malformed."
    );
    GroupError::new(ResponseError::GroupIdNotFound, message)
}

/// Decodes a member's subscription and assignment. The subscription is that for the group's `protocol`, or for the
/// member's first protocol if it does not support the group's.
fn upgrade_member(member: &ClassicMember, protocol: Option<&str>) -> Result<UpgradedMember, RecordError> {
    let group_protocol = member.protocols.iter().find(|supported| Some(&*supported.name) == protocol);
    let member_protocol = group_protocol.or(member.protocols.first());
    let subscription_bytes = member_protocol.map(|protocol| protocol.metadata.clone()).unwrap_or_default();
    let subscription = embedded::decode_subscription(&subscription_bytes)?;
    let owned_partitions = embedded::decode_assignment(&member.assignment)?;

    let metadata = MemberMetadata {
        instance: member.instance.clone(),
        rack: subscription.rack,
        client_id: Arc::clone(&member.client_id),
        client_host: Arc::clone(&member.client_host),
        topic_names: subscription.topics,
        regex: None,
        rebalance_timeout_ms: duration_to_ms(member.rebalance_timeout),
        assignor: None,
        classic: Some(ClassicMemberMetadata {
            session_timeout_ms: duration_to_ms(member.session_timeout),
            protocols: member.protocols.clone(),
        }),
    };
    Ok(UpgradedMember { metadata, owned_partitions })
}
