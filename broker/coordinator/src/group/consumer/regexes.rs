//! Resolves subscribed regular expressions to the topics that match them.
//!
//! A heartbeat resolves only the expression of its own member, with that member's rights. It does so before it locks the group, and
//! then stores the matches. Loading a group reads the stored matches, and compiles nothing.

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use lockgate_catalog::CatalogImage;

use super::records::{ConsumerRecord, ResolvedRegex, SubscriptionRecord};
use super::{ConsumerGroup, ConsumerHeartbeatRequest};
use crate::group::coordinator::GroupCoordinator;
use crate::group::limits::{MAX_GROUP_BYTES, MAX_SUBSCRIPTIONS, MIN_REGEX_REFRESH_INTERVAL_MS};
use crate::group::lock::Turn;
use crate::group::modern::GroupError;
use crate::group::state::CurrentTime;
use crate::pattern::limits::{MAX_REGEX_STEPS, QUICK_REGEX_STEPS};
use crate::pattern::{NamePattern, PatternError};
use crate::runtime::Requester;

pub(super) type MayDescribe<'a> = dyn Fn(&str) -> bool + Sync + 'a;

type Topics = BTreeSet<Arc<str>>;

/// An expression that a heartbeat has to resolve.
pub(super) struct DueRegex {
    regex: Arc<str>,
    /// Whether the heartbeat adds it to the group. Only then is a failure the client's error.
    is_new: bool,
}

/// The outcome of resolving an expression.
pub(in crate::group) struct RegexMatches {
    pub(super) regex: Arc<str>,
    /// `None` if an expression that the group has accepted earlier fails now. It keeps its previous matches.
    pub(super) topics: Option<Topics>,
    image_version: i64,
}

#[derive(PartialEq, Eq)]
pub(super) enum StoredMatches {
    Changed,
    Unchanged,
}

impl DueRegex {
    /// Returns the expression of the heartbeat's member, if it is new or due for a refresh. `group` is `None` unless it is a consumer group.
    pub(super) fn of(
        request: &ConsumerHeartbeatRequest,
        group: Option<&ConsumerGroup>,
        image: &CatalogImage,
        now: CurrentTime,
    ) -> Option<Self> {
        let regex = match &request.regex {
            Some(regex) => regex,
            None => group?.members.get(&request.member)?.metadata.regex.as_ref()?,
        };
        if regex.is_empty() || request.is_leaving() {
            return None;
        }

        if let Some(group) = group
            && let Some(resolved) = group.protocol.regexes.get(regex)
            && !group.is_refresh_due(resolved, image, now)
        {
            return None;
        }
        let is_new = group.is_none_or(|group| !group.protocol.subscriptions.has_regex(regex));
        Some(Self { regex: Arc::clone(regex), is_new })
    }

    /// Finds the matching topics within a budget of `steps`.
    pub(super) fn find_topics(
        &self,
        image: &CatalogImage,
        may_describe: &MayDescribe<'_>,
        steps: usize,
    ) -> Result<Topics, PatternError> {
        let mut pattern = NamePattern::compile(&self.regex, steps)?;
        let mut topics = Vec::new();
        for name in image.topics.keys().map(|name| name.as_str()) {
            if pattern.is_match(name)? && may_describe(name) {
                topics.push(Arc::from(name));
            }
        }
        Ok(topics.into_iter().collect())
    }

    pub(super) fn finish(
        self,
        group: &str,
        image: &CatalogImage,
        found: Result<Topics, PatternError>,
    ) -> Result<RegexMatches, GroupError> {
        let checked = match found {
            Ok(topics) => check_size(topics),
            Err(error) => Err(invalid_regex(&self.regex, &error)),
        };
        let topics = match checked {
            Ok(topics) => Some(topics),
            Err(error) if self.is_new => return Err(error),
            Err(error) => {
                warn_of_old_matches(group, &error);
                None
            }
        };
        Ok(RegexMatches { regex: self.regex, topics, image_version: stored_version(image) })
    }
}

pub(super) fn invalid_regex(regex: &str, error: &PatternError) -> GroupError {
    GroupError::new(ResponseError::InvalidRegularExpression, format!("SubscribedTopicRegex `{regex:.200}` {error}"))
}

/// The matches of an expression are stored in one record.
fn check_size(topics: Topics) -> Result<Topics, GroupError> {
    let bytes: usize = topics.iter().map(|name| name.len()).sum();
    if bytes <= MAX_GROUP_BYTES {
        return Ok(topics);
    }
    let message = format!(
        "The names that match SubscribedTopicRegex have {bytes} bytes; the limit is {MAX_GROUP_BYTES}. Subscribe to fewer topics."
    );
    Err(GroupError::new(ResponseError::GroupMaxSizeReached, message))
}

fn warn_of_old_matches(group: &str, error: &GroupError) {
    tracing::warn!(%group, reason = ?error.message, "subscription by regular expression gets no new topics");
}

fn stored_version(image: &CatalogImage) -> i64 {
    i64::try_from(image.version).unwrap_or(i64::MAX)
}

impl GroupCoordinator {
    /// Returns `None` if a refresh is left to a later heartbeat, because other expressions are being resolved.
    pub(super) async fn resolve_regex(
        &self,
        requester: &Requester,
        group: &str,
        turn: &mut Turn<'_>,
        due: DueRegex,
        may_describe: &MayDescribe<'_>,
    ) -> Result<Option<RegexMatches>, GroupError> {
        let image = self.catalog.image();
        let mut found = due.find_topics(&image, may_describe, QUICK_REGEX_STEPS);

        if found == Err(PatternError::TooMuchWork) {
            // The other members then find the expression resolved, instead of repeating the work.
            turn.hold().await;
            let search = || due.find_topics(&image, may_describe, MAX_REGEX_STEPS);
            found = if due.is_new {
                self.slow_regex_queue.run(&requester.principal, search).await
            } else {
                let Some(found) = self.slow_regex_queue.try_run(search) else { return Ok(None) };
                found
            };
        }
        due.finish(group, &image, found).map(Some)
    }
}

impl ConsumerGroup {
    /// Stores the matches of a subscribed expression.
    pub(super) fn store_matches(
        &mut self,
        matches: &RegexMatches,
        now: CurrentTime,
    ) -> Result<StoredMatches, GroupError> {
        let old_topics = self.protocol.regexes.get(&matches.regex).map(|resolved| resolved.topics.clone());
        let topics = matches.topics.as_ref().or(old_topics.as_ref()).cloned().unwrap_or_default();
        let has_changed = old_topics.as_ref() != Some(&topics);
        self.put_matches(matches, topics, now);
        if !has_changed {
            return Ok(StoredMatches::Unchanged);
        }

        match (self.check_subscription_count(), old_topics) {
            (Ok(()), _) => Ok(StoredMatches::Changed),
            (Err(error), None) => Err(error),
            // New topics must not end the members of a group that has worked so far.
            (Err(error), Some(old_topics)) => {
                warn_of_old_matches(&self.id, &error);
                self.put_matches(matches, old_topics, now);
                Ok(StoredMatches::Unchanged)
            }
        }
    }

    fn put_matches(&mut self, matches: &RegexMatches, topics: Topics, now: CurrentTime) {
        let resolved = ResolvedRegex { topics, image_version: matches.image_version, matched_at_ms: now.wall_ms };
        self.apply_and_queue(ConsumerRecord::Protocol(SubscriptionRecord::Regex(
            Arc::clone(&matches.regex),
            Some(resolved),
        )));
    }

    /// The number of pairs of a member and a topic that it subscribes to.
    pub(in crate::group) fn subscription_count(&self) -> usize {
        let mut count = self.protocol.subscriptions.name_count();
        for (regex, resolved) in &self.protocol.regexes {
            count += self.protocol.subscriptions.members_with(regex) * resolved.topics.len();
        }
        count
    }

    pub(super) fn check_subscription_count(&self) -> Result<(), GroupError> {
        let count = self.subscription_count();
        if count <= MAX_SUBSCRIPTIONS {
            return Ok(());
        }
        let message = format!(
            "The group would have {count} pairs of a member and a subscribed topic; the limit is {MAX_SUBSCRIPTIONS}. Split the \
             topics among several groups."
        );
        Err(GroupError::new(ResponseError::GroupMaxSizeReached, message))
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
            self.apply_and_queue(ConsumerRecord::Protocol(SubscriptionRecord::Regex(regex, None)));
        }
    }

    /// Whether an expression has to be resolved again. As in Kafka, that happens at most every ten seconds if the
    /// catalog has changed. It also happens at a longer interval, because access rights may have changed.
    fn is_refresh_due(&self, resolved: &ResolvedRegex, image: &CatalogImage, now: CurrentTime) -> bool {
        // The difference is absolute, because the clock may have been set back.
        let age_ms = now.wall_ms.abs_diff(resolved.matched_at_ms);
        let interval_ms = u64::try_from(self.consumer_settings().regex_refresh.as_millis()).unwrap_or(u64::MAX);
        let image_changed = stored_version(image) != resolved.image_version;
        age_ms >= interval_ms || (image_changed && age_ms >= MIN_REGEX_REFRESH_INTERVAL_MS)
    }
}
