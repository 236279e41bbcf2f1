//! Computes the target assignment of a consumer group. A change of subscriptions or of subscribed topics increases the
//! group epoch, and each new group epoch gets a new target assignment. Large groups keep a minimum interval between two
//! of them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use lockgate_catalog::{CatalogImage, Topic};
use sha2::{Digest, Sha256};

use super::assignor::{Assignor, GroupSpec, MemberSpec};
use super::{ConsumerGroup, RequestContext};
use crate::group::modern::EpochIncrease;
use crate::group::state::CurrentTime;

/// Hashes the subscribed topics' names, ids and partition counts. Kafka uses a different hash function, so a group that
/// is moved between Kafka and Lockgate rebalances once.
pub(in crate::group) fn metadata_hash(topics: &[&Topic]) -> i64 {
    if topics.is_empty() {
        return 0;
    }

    let mut hash = Sha256::new();
    for topic in topics {
        hash.update(topic.name.as_str());
        hash.update(topic.id.as_bytes());
        hash.update(topic.partitions.to_be_bytes());
    }

    let digest = hash.finalize();
    i64::from_be_bytes(*digest.first_chunk().expect("a digest has 32 bytes"))
}

impl ConsumerGroup {
    pub(super) fn update_epoch(&mut self, increase: EpochIncrease, image: &CatalogImage) {
        let is_hash_current = self.hashed_image_version == Some(image.version);
        if is_hash_current && increase == EpochIncrease::IfTopicsChanged {
            return;
        }
        let topics: Vec<_> =
            self.subscribed_topics().into_iter().filter_map(|name| image.topic(name).map(Arc::as_ref)).collect();
        self.set_metadata_hash(increase, metadata_hash(&topics), image);
    }

    pub(super) fn is_too_soon_to_assign(&self, now: CurrentTime) -> bool {
        let has_target_assignment = self.target_assignment_epoch > 0;
        has_target_assignment && self.next_assignment_at.is_some_and(|earliest| now.at < earliest)
    }

    /// Computes the target assignment for the current group epoch, unless the group already has it.
    pub(super) fn update_target_assignment(&mut self, context: &RequestContext, now: CurrentTime) {
        let is_up_to_date = self.epoch.epoch <= self.target_assignment_epoch;
        if is_up_to_date {
            return;
        }

        let spec = self.spec(context);
        let partition_count = spec.topics.values().map(|partitions| *partitions as usize).sum();
        let targets = super::assignor::assign(self.preferred_assignor(), &spec);
        self.set_target_assignment(targets, partition_count, now);
    }

    /// Returns how long a new member has to wait for its first target assignment, or `None` if it is not waiting.
    pub(super) fn time_to_assignment(&self, id: &str, now: CurrentTime) -> Option<Duration> {
        let is_waiting = self.epoch.epoch > self.target_assignment_epoch && !self.target_assignments.contains_key(id);
        if !is_waiting {
            return None;
        }
        self.next_assignment_at.map(|until| until.saturating_duration_since(now.at))
    }

    /// Returns the group as the input of an assignor.
    pub(super) fn spec(&self, context: &RequestContext) -> GroupSpec {
        let mut spec = GroupSpec::default();
        // Members with the same subscription share its topics, of which a regular expression may have thousands.
        let mut topics_by_subscription = BTreeMap::new();
        for (id, member) in &self.members {
            let subscription = (&member.metadata.regex, &member.metadata.topic_names);
            let topics = topics_by_subscription.entry(subscription).or_insert_with(|| {
                let mut ids = BTreeSet::new();
                for topic in self.topics_of(&member.metadata).filter_map(|name| context.image.topic(name)) {
                    ids.insert(topic.id);
                    spec.topics.insert(topic.id, topic.partitions);
                }
                Arc::new(ids)
            });

            let member = MemberSpec {
                instance: member.metadata.instance.clone(),
                zone: None,
                topics: Arc::clone(topics),
                owned: self.target_assignments.get(id).cloned().unwrap_or_default(),
            };
            spec.members.insert(Arc::clone(id), member);
        }

        self.add_zones(&mut spec, context);
        spec
    }

    /// The assignor that most members request, otherwise the first configured one.
    pub(super) fn preferred_assignor(&self) -> Assignor {
        let configured = &self.consumer_settings().assignors;
        let mut votes: BTreeMap<Assignor, usize> = BTreeMap::new();
        for member in self.members.values() {
            if let Some(name) = &member.metadata.assignor
                && let Some(assignor) = Assignor::parse(name)
                && configured.contains(&assignor)
            {
                *votes.entry(assignor).or_default() += 1;
            }
        }

        let mut winner = configured.first().copied().unwrap_or(Assignor::Uniform);
        let mut most_votes = 0;
        for (assignor, count) in votes {
            if count > most_votes {
                winner = assignor;
                most_votes = count;
            }
        }
        winner
    }
}
