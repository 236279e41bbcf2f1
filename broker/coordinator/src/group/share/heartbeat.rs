//! ShareGroupHeartbeat, with which members join, subscribe, receive partitions and leave. The checks and their messages
//! are Kafka's.
//!
//! A change of subscriptions or topics raises the group epoch, and each group epoch gets a target assignment for all
//! members. A member's next heartbeat makes its target its current assignment.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka_protocol::ResponseError;
use lockgate_catalog::{CatalogImage, Topic};
use lockgate_share_groups::state::Snapshot;

use super::assignor::{self, MemberSpec};
use super::records::{MemberAssignment, MemberMetadata, ShareRecord, StoredState};
use super::{ShareGroup, ShareMember};
use crate::group::GroupError;
use crate::group::consumer::metadata_hash;
use crate::group::limits::{MAX_GROUP_BYTES, MAX_NAME_BYTES, MAX_SHARE_MEMBER_ID_CHARS};
use crate::group::modern::{Assignment, GroupEpoch, JOIN_GROUP_EPOCH, LEAVE_GROUP_EPOCH, unknown_member};

/// A member's heartbeat. `None` means that a value has not changed.
#[derive(Clone, Debug, Default)]
pub struct ShareHeartbeatRequest {
    pub group: Arc<str>,
    pub member: Arc<str>,
    pub epoch: i32,
    pub rack: Option<Arc<str>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    /// The subscribed topics.
    pub topic_names: Option<Vec<Arc<str>>>,
}

impl ShareHeartbeatRequest {
    pub fn is_joining(&self) -> bool {
        self.epoch == JOIN_GROUP_EPOCH
    }

    /// Makes the checks that do not depend on the group's state.
    pub fn check(&self) -> Result<(), GroupError> {
        let mut identifiers = [&self.group, &self.client_id, &self.client_host].into_iter().chain(&self.rack);
        let message = if !(1..=MAX_SHARE_MEMBER_ID_CHARS).contains(&self.member.chars().count()) {
            "Invalid member id in the request."
        } else if self.group.is_empty() {
            "GroupId can't be empty."
        } else if self.rack.as_deref() == Some("") {
            "RackId can't be empty."
        } else if self.is_joining() && self.topic_names.as_ref().is_none_or(Vec::is_empty) {
            "SubscribedTopicNames must be set in first request."
        } else if self.epoch < LEAVE_GROUP_EPOCH {
            "MemberEpoch is invalid."
        } else if identifiers.any(|identifier| identifier.len() > MAX_NAME_BYTES) {
            "A name is too long."
        } else {
            return Ok(());
        };
        Err(GroupError::new(ResponseError::InvalidRequest, message))
    }

    fn updated_metadata(&self, before: &MemberMetadata) -> MemberMetadata {
        MemberMetadata {
            rack: self.rack.clone().or_else(|| before.rack.clone()),
            client_id: Arc::clone(&self.client_id),
            client_host: Arc::clone(&self.client_host),
            topic_names: match &self.topic_names {
                Some(names) => names.iter().cloned().collect(),
                None => before.topic_names.clone(),
            },
        }
    }
}

struct Subscriber<'a> {
    id: &'a Arc<str>,
    topic_names: &'a BTreeSet<Arc<str>>,
    /// The member's partitions in the target assignment so far.
    target: &'a Assignment,
}

struct PlannedTarget {
    records: Vec<ShareRecord>,
    epoch: i32,
    /// `None` unless the heartbeat has computed a new assignment.
    new_sender_partitions: Option<Assignment>,
}

impl ShareGroup {
    /// Plans the records for the heartbeat of a member that stays or joins.
    pub(super) fn plan_heartbeat(
        &self,
        request: &ShareHeartbeatRequest,
        image: &CatalogImage,
        max_size: usize,
    ) -> Result<Vec<ShareRecord>, GroupError> {
        let id = &request.member;
        let new_member = ShareMember::default();
        let existing_member = self.check_member(request, max_size)?;
        let member = existing_member.unwrap_or(&new_member);
        let metadata = request.updated_metadata(&member.metadata);

        let new_member_bytes = self.member_bytes - member.metadata.bytes() + metadata.bytes();
        if new_member_bytes > MAX_GROUP_BYTES {
            let message = format!("The subscriptions of the share group exceed {MAX_GROUP_BYTES} bytes.");
            return Err(GroupError::new(ResponseError::GroupMaxSizeReached, message));
        }

        let subscription_changed = metadata.topic_names != member.metadata.topic_names;
        let catalog_changed = self.checked_image_version != Some(image.version);
        let GroupEpoch { epoch: group_epoch, .. } = self.epoch;
        let target_is_behind = self.target_epoch < group_epoch;
        let target_may_be_outdated = subscription_changed || catalog_changed || target_is_behind;

        let PlannedTarget { mut records, epoch, new_sender_partitions } = if target_may_be_outdated {
            let sender = Subscriber { id, topic_names: &metadata.topic_names, target: &member.target };
            self.plan_target(sender, subscription_changed, image)
        } else {
            PlannedTarget { records: Vec::new(), epoch: self.target_epoch, new_sender_partitions: None }
        };

        if epoch != member.current.epoch {
            let partitions = new_sender_partitions.unwrap_or_else(|| member.target.clone());
            let current = MemberAssignment { epoch, previous_epoch: member.current.epoch, partitions };
            records.push(ShareRecord::Current(Arc::clone(id), Some(current)));
        }
        if metadata != member.metadata {
            // This record comes last. If a crash loses the end of these records, the member still has its old subscription,
            // so the next heartbeat that sends the new one plans the whole change again.
            records.push(ShareRecord::Member(Arc::clone(id), Some(metadata)));
        }
        Ok(records)
    }

    /// Plans the records that bring the group epoch, the delivery states and the target assignment up to date.
    fn plan_target(&self, sender: Subscriber<'_>, subscription_changed: bool, image: &CatalogImage) -> PlannedTarget {
        // The group does not have the sender's new subscription yet.
        let mut subscribers = self.subscribers(|other| other != sender.id);
        let sender_index = subscribers.partition_point(|other| other.id < sender.id);
        subscribers.insert(sender_index, sender);
        let topics = existing_topics(&subscribers, image);

        let mut records = Vec::new();
        let raised_epoch = self.raised_epoch(subscription_changed, &topics);
        if let Some(raised_epoch) = raised_epoch {
            records.push(ShareRecord::GroupEpoch(Some(raised_epoch)));
        }
        records.extend(topics.iter().flat_map(|topic| self.missing_states(topic)));

        let GroupEpoch { epoch, .. } = raised_epoch.unwrap_or(self.epoch);
        let is_target_up_to_date = epoch <= self.target_epoch;
        if is_target_up_to_date {
            return PlannedTarget { records, epoch, new_sender_partitions: None };
        }

        let mut targets = assign(&subscribers, &topics);
        for (subscriber, target) in subscribers.iter().zip(&targets) {
            if subscriber.target != target {
                records.push(ShareRecord::Target(Arc::clone(subscriber.id), Some(target.clone())));
            }
        }
        records.push(ShareRecord::TargetEpoch(Some(epoch)));
        let sender_target = targets.swap_remove(sender_index);
        PlannedTarget { records, epoch, new_sender_partitions: Some(sender_target) }
    }

    /// The next group epoch, if a subscription or the subscribed `topics` have changed. Each epoch has a hash of its topics.
    fn raised_epoch(&self, subscription_changed: bool, topics: &[&Topic]) -> Option<GroupEpoch> {
        let GroupEpoch { epoch, metadata_hash: old_hash } = self.epoch;
        let new_hash = metadata_hash(topics);
        if subscription_changed || new_hash != old_hash {
            Some(GroupEpoch { epoch: epoch + 1, metadata_hash: new_hash })
        } else {
            None
        }
    }

    /// Checks the epoch of a known member, or that a new member may join. Returns the member, or `None` if it is new.
    fn check_member(
        &self,
        request: &ShareHeartbeatRequest,
        max_size: usize,
    ) -> Result<Option<&ShareMember>, GroupError> {
        let Some(member) = self.members.get(&request.member) else {
            if self.members.len() >= max_size {
                let message = format!("The share group has reached its maximum capacity of {max_size} members.");
                return Err(GroupError::new(ResponseError::GroupMaxSizeReached, message));
            }
            return if request.is_joining() { Ok(None) } else { Err(unknown_member(&request.member, &request.group)) };
        };

        // The previous epoch is accepted too, because the last response may have been lost.
        let accepted_epochs = [JOIN_GROUP_EPOCH, member.current.epoch, member.current.previous_epoch];
        if !accepted_epochs.contains(&request.epoch) {
            return Err(fenced_epoch_error(request.epoch, &member.current));
        }
        Ok(Some(member))
    }

    /// The records that remove members. The next heartbeat assigns their partitions.
    pub(super) fn plan_member_removal(&self, leaving: &[Arc<str>], image: &CatalogImage) -> Vec<ShareRecord> {
        let staying = self.subscribers(|id| !leaving.contains(id));
        let epoch = self.epoch.epoch + 1;
        let metadata_hash = metadata_hash(&existing_topics(&staying, image));

        let mut records = vec![ShareRecord::GroupEpoch(Some(GroupEpoch { epoch, metadata_hash }))];
        for id in leaving {
            records.push(ShareRecord::Current(Arc::clone(id), None));
            records.push(ShareRecord::Target(Arc::clone(id), None));
            records.push(ShareRecord::Member(Arc::clone(id), None));
        }
        if staying.is_empty() {
            // No heartbeat will compute a target for an empty group, so its empty target counts as up to date.
            records.push(ShareRecord::TargetEpoch(Some(epoch)));
        }
        records
    }

    /// Returns the members whose ids `keep` accepts, in the order of their ids.
    fn subscribers(&self, keep: impl Fn(&Arc<str>) -> bool) -> Vec<Subscriber<'_>> {
        self.members
            .iter()
            .filter(|(id, _)| keep(id))
            .map(|(id, member)| Subscriber { id, topic_names: &member.metadata.topic_names, target: &member.target })
            .collect()
    }

    /// Returns the records that create a delivery state for each partition of a topic that has none. As in Kafka, a partition
    /// that was added to a topic which the group knows starts at offset 0, so that its first records are not missed.
    fn missing_states(&self, topic: &Topic) -> Vec<ShareRecord> {
        let knows_topic = self.states_of(topic.id).next().is_some();
        // Without a snapshot, the partition's leader chooses the start offset by `share.auto.offset.reset`.
        let snapshot = if knows_topic { Some(Snapshot::at(0)) } else { None };
        let state = StoredState { snapshot, ..StoredState::default() };

        (0..topic.partitions)
            .map(|index| (topic.id, index))
            .filter(|key| !self.states.contains_key(key))
            .map(|key| ShareRecord::State(key, Some(state.clone())))
            .collect()
    }
}

fn fenced_epoch_error(sent_epoch: i32, current: &MemberAssignment) -> GroupError {
    let MemberAssignment { epoch, previous_epoch, .. } = current;
    let (comparison, remark) = if sent_epoch < *epoch {
        ("smaller", format!(", and it does not match the previous member epoch ({previous_epoch})"))
    } else {
        ("greater", String::new())
    };

    let message = format!(
        "The share group member has a {comparison} member epoch ({sent_epoch}) than the one known by the group coordinator \
         ({epoch}){remark}. The member must abandon all its partitions and rejoin."
    );
    GroupError::new(ResponseError::FencedMemberEpoch, message)
}

/// The subscribed topics that exist, in the order of their names.
fn existing_topics<'a>(subscribers: &[Subscriber], image: &'a CatalogImage) -> Vec<&'a Topic> {
    let names: BTreeSet<_> = subscribers.iter().flat_map(|subscriber| subscriber.topic_names).collect();
    names.into_iter().filter_map(|name| image.topic(name).map(Arc::as_ref)).collect()
}

/// Runs the assignor. Returns the new target of each subscriber, in the order of `subscribers`.
fn assign(subscribers: &[Subscriber], topics: &[&Topic]) -> Vec<Assignment> {
    let ids: BTreeMap<_, _> = topics.iter().map(|topic| (topic.name.as_str(), topic.id)).collect();
    let members: Vec<_> = subscribers
        .iter()
        .map(|subscriber| MemberSpec {
            topics: subscriber.topic_names.iter().filter_map(|name| ids.get(&**name).copied()).collect(),
            previous: subscriber.target,
        })
        .collect();
    let partition_counts = topics.iter().map(|topic| (topic.id, topic.partitions)).collect();
    assignor::assign(&members, &partition_counts)
}
