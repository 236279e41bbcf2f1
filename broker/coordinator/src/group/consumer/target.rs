//! Computes the *target assignment*: the partitions that each member should end up with. There are three steps:
//!
//! 1. Subscribed regular expressions are *resolved* to the topics that match them.
//! 2. A change of subscriptions or of subscribed topics increases the group epoch.
//! 3. A new group epoch gets a new target assignment. Large groups keep a minimum interval between two of them.
//!
//! `put` applies a record in memory and queues it for the log. The *catalog* is the cluster metadata, and an `image` is
//! one version of it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use lockgate_catalog::{CatalogImage, Topic};
use regex::{Regex, RegexBuilder};
use sha2::{Digest, Sha256};

use super::assignor::{Assignor, GroupSpec, MemberSpec};
use super::records::{ConsumerRecord, ResolvedRegex, SubscriptionRecord};
use super::{ConsumerGroup, RequestContext};
use crate::group::limits::{MAX_REGEX_BYTES, MAX_REGEX_PROGRAM_BYTES, MIN_REGEX_REFRESH_INTERVAL_MS};
use crate::group::modern::GroupError;
use crate::group::state::CurrentTime;

/// When [`ConsumerGroup::update_epoch`] increases the group epoch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum EpochIncrease {
    Always,
    /// Only if the names, ids or partition counts of the subscribed topics have changed.
    IfTopicsChanged,
}

/// Compiles an expression that matches whole topic names. Kafka's syntax is RE2's, which `regex` almost supports.
pub(super) fn compile_regex(regex: &str) -> Result<Regex, GroupError> {
    if regex.len() > MAX_REGEX_BYTES {
        return Err(GroupError::new(
            ResponseError::InvalidRegularExpression,
            format!("SubscribedTopicRegex has {} bytes; the limit is {MAX_REGEX_BYTES}", regex.len()),
        ));
    }

    let invalid = |reason: String| {
        let message = format!("SubscribedTopicRegex `{regex}` is not a valid regular expression: {reason}");
        GroupError::new(ResponseError::InvalidRegularExpression, message)
    };
    let build = |text: &str| RegexBuilder::new(text).size_limit(MAX_REGEX_PROGRAM_BYTES).build();
    // The expression is checked alone first: an invalid one such as `a)(b` would compile inside the added parentheses.
    build(regex).map_err(|error| invalid(error.to_string()))?;
    build(&format!(r"\A(?:{regex})\z")).map_err(|error| invalid(error.to_string()))
}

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
    /// Resolves the regular expressions that are new or due for a refresh. If `deferred_regex` is new, it is left for
    /// the next call. Returns whether any matches have changed.
    pub(super) fn refresh_regexes(
        &mut self,
        deferred_regex: Option<&Arc<str>>,
        context: &RequestContext,
        now: CurrentTime,
    ) -> bool {
        let subscribed_regexes: Vec<Arc<str>> = self.protocol.subscriptions.regexes().cloned().collect();
        self.remove_unused_regexes();

        let mut matches_changed = false;
        for regex in subscribed_regexes {
            let old_matches = self.protocol.regexes.get(&regex);
            let is_due = match old_matches {
                Some(old_matches) => self.is_due(old_matches, context.image, now),
                None => deferred_regex != Some(&regex),
            };
            if !is_due {
                continue;
            }

            // A stored expression that does not compile is from a broker with another syntax.
            let topics = match compile_regex(&regex) {
                Ok(compiled) => matching_topics(&compiled, context),
                Err(_) => BTreeSet::new(),
            };
            if old_matches.is_none_or(|old_matches| old_matches.topics != topics) {
                matches_changed = true;
            }

            let version = i64::try_from(context.image.version).unwrap_or(i64::MAX);
            let resolved = ResolvedRegex { topics, version, at_ms: now.wall_ms };
            self.put(ConsumerRecord::Protocol(SubscriptionRecord::Regex(regex, Some(resolved))));
        }
        matches_changed
    }

    pub(super) fn remove_unused_regexes(&mut self) {
        let unused: Vec<_> = self
            .protocol
            .regexes
            .keys()
            .filter(|regex| !self.protocol.subscriptions.has_regex(regex))
            .cloned()
            .collect();
        for regex in unused {
            self.put(ConsumerRecord::Protocol(SubscriptionRecord::Regex(regex, None)));
        }
    }

    /// Whether an expression has to be resolved again. As in Kafka, that happens at most every ten seconds if the
    /// catalog has changed. It also happens at a longer interval, because access rights may have changed.
    fn is_due(&self, resolved: &ResolvedRegex, image: &CatalogImage, now: CurrentTime) -> bool {
        // The difference is absolute, because the clock may have been set back.
        let age_ms = now.wall_ms.abs_diff(resolved.at_ms);
        let interval_ms = u64::try_from(self.consumer_settings().regex_refresh.as_millis()).unwrap_or(u64::MAX);
        let image_changed = i64::try_from(image.version).unwrap_or(i64::MAX) != resolved.version;
        age_ms >= interval_ms || (image_changed && age_ms >= MIN_REGEX_REFRESH_INTERVAL_MS)
    }

    /// Updates the hash of the subscribed topics, and increases the group epoch as `increase` says.
    pub(super) fn update_epoch(&mut self, increase: EpochIncrease, image: &CatalogImage) {
        let force_new_epoch = increase == EpochIncrease::Always;
        let is_hash_current = self.hashed_image_version == Some(image.version);
        if is_hash_current && !force_new_epoch {
            return;
        }
        let topics: Vec<_> =
            self.subscribed_topics().into_iter().filter_map(|name| image.topic(name).map(Arc::as_ref)).collect();
        // This also raises the epoch if the hash has changed.
        self.set_metadata_hash(force_new_epoch, metadata_hash(&topics), image);
    }

    /// Whether the minimum interval since the last target assignment is still running.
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
        for (id, member) in &self.members {
            let topics: BTreeMap<_, _> = self
                .topics_of(&member.metadata)
                .filter_map(|name| context.image.topic(name))
                .map(|topic| (topic.id, topic.partitions))
                .collect();
            let member = MemberSpec {
                instance: member.metadata.instance.clone(),
                zone: None,
                topics: topics.keys().copied().collect(),
                owned: self.target_assignments.get(id).cloned().unwrap_or_default(),
            };
            spec.topics.extend(topics);
            spec.members.insert(Arc::clone(id), member);
        }

        // With availability zones, the assignor can give members the partitions in their own zone.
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

fn matching_topics(regex: &Regex, context: &RequestContext) -> BTreeSet<Arc<str>> {
    let names = context.image.topics.keys().map(|name| name.as_str());
    names.filter(|name| regex.is_match(name) && (context.may_describe)(name)).map(Arc::from).collect()
}
