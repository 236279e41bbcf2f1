//! Groups with the consumer protocol (KIP-848). The rules are those of Kafka's `GroupMetadataManager`.
//!
//! `ModernGroup` has the code that they share with streams groups. `ConsumerProtocol` adds the subscriptions to topics.

pub(super) mod assignor;
mod classic;
mod convert;
mod coordinator;
mod embedded;
mod heartbeat;
mod member;
mod queries;
pub(super) mod records;
mod regexes;
mod subscriptions;
mod target;
#[cfg(test)]
mod tests;
mod zones;

use std::collections::{BTreeMap, BTreeSet, btree_set};
use std::sync::Arc;

use lockgate_catalog::CatalogImage;
use lockgate_catalog::group_config::GroupTimes;
use uuid::Uuid;

use super::ConsumerGroupSettings;
use super::changes::EncodedRecord;
use super::limits::SUBSCRIBED_TOPIC_BYTES;
use super::modern::{EpochIncrease, ModernGroup, Protocol};
use super::records::OffsetCommitValue;
use super::state::GroupKind;
pub use assignor::Assignor;
pub(super) use embedded::decode_assignment;
pub use heartbeat::{ConsumerHeartbeatRequest, ConsumerHeartbeatResponse};
use member::MemberMetadata;
pub(super) use queries::partitions_by_topic;
pub use queries::{ConsumerGroupDescription, ConsumerGroupMemberDescription, TopicIdPartitions};
use records::{ConsumerRecord, ResolvedRegex, SubscriptionRecord};
use regexes::RegexMatches;
use subscriptions::SubscriptionCounts;
pub(super) use target::metadata_hash;
use zones::ZoneChanges;
pub use zones::{ShardZoneSource, ShardZones};

/// What a request needs to know from outside its group.
pub(super) struct RequestContext<'a> {
    pub(super) image: &'a CatalogImage,
    pub(super) shard_zones: Option<&'a ShardZones>,
    /// The topics of the member's regular expression, if this request has resolved it.
    pub(super) matches: Option<&'a RegexMatches>,
}

pub(super) type ConsumerGroup = ModernGroup<ConsumerProtocol>;

/// The state that a consumer group has in addition to that of every [`ModernGroup`].
#[derive(Debug, Default)]
pub(super) struct ConsumerProtocol {
    /// The matching topics of each subscribed regular expression.
    regexes: BTreeMap<Arc<str>, ResolvedRegex>,
    /// Approximate memory of those topics.
    matched_bytes: usize,
    subscriptions: SubscriptionCounts,
    zone_changes: ZoneChanges,
}

impl Protocol for ConsumerProtocol {
    /// A topic's id.
    type Key = Uuid;
    /// A partition.
    type Claim = (Uuid, i32);
    type Metadata = MemberMetadata;
    type Record = SubscriptionRecord;
    const NAME: &str = "consumer";
    const RAISES_EPOCH_AFTER_REVOCATION: bool = false;

    fn group(kind: &mut GroupKind) -> Option<&mut ConsumerGroup> {
        match kind {
            GroupKind::Consumer(consumer) => Some(consumer),
            GroupKind::Classic(_) | GroupKind::Share(_) | GroupKind::Streams(_) => None,
        }
    }

    fn encode(record: &ConsumerRecord, group: &str) -> EncodedRecord {
        record.encode(group)
    }

    /// The broker's timeouts, unless the group's configs override them.
    fn times(group: &ConsumerGroup, image: &CatalogImage) -> GroupTimes {
        let ConsumerGroupSettings { session_timeout, heartbeat_interval, .. } = *group.consumer_settings();
        GroupTimes { session_timeout, heartbeat_interval }.of(&group.id, image)
    }

    fn claims(_: &MemberMetadata, topic: Uuid, partition: i32) -> impl Iterator<Item = Self::Claim> {
        std::iter::once((topic, partition))
    }

    fn standby_of(_: &Uuid) -> Option<Uuid> {
        None
    }

    fn key_of(&self, _: &str, offset: &OffsetCommitValue) -> Option<Uuid> {
        offset.topic_id
    }

    fn apply(&mut self, record: SubscriptionRecord) -> SubscriptionRecord {
        match record {
            // This record of Kafka 4.0 has no effect, so it reverts itself.
            SubscriptionRecord::PartitionMetadata => SubscriptionRecord::PartitionMetadata,
            SubscriptionRecord::Regex(regex, new_matches) => {
                self.matched_bytes += new_matches.as_ref().map_or(0, matched_bytes);
                let old_matches = match new_matches {
                    Some(matches) => self.regexes.insert(Arc::clone(&regex), matches),
                    None => self.regexes.remove(&regex),
                };
                self.matched_bytes -= old_matches.as_ref().map_or(0, matched_bytes);
                SubscriptionRecord::Regex(regex, old_matches)
            }
        }
    }

    fn tombstones(&self) -> Vec<SubscriptionRecord> {
        let regexes = self.regexes.keys().cloned().map(|regex| SubscriptionRecord::Regex(regex, None));
        regexes.chain([SubscriptionRecord::PartitionMetadata]).collect()
    }

    /// The matches of regular expressions have limits of their own.
    fn bytes(&self) -> usize {
        0
    }

    fn subscription_bytes(&self) -> usize {
        self.subscriptions.name_count() * SUBSCRIBED_TOPIC_BYTES + self.matched_bytes
    }

    fn on_metadata_changed(&mut self, before: Option<&MemberMetadata>, after: Option<&MemberMetadata>) {
        self.subscriptions.update(before, after);
    }

    fn on_members_removed(group: &mut ConsumerGroup, image: &CatalogImage) {
        group.remove_unused_regexes();
        group.update_epoch(EpochIncrease::Always, image);
    }
}

fn matched_bytes(resolved: &ResolvedRegex) -> usize {
    resolved.topics.iter().map(|name| SUBSCRIBED_TOPIC_BYTES + name.len()).sum()
}

impl ConsumerGroup {
    fn consumer_settings(&self) -> &ConsumerGroupSettings {
        &self.settings.consumer
    }

    /// The topics that a member subscribes to, by name and by regular expression.
    fn topics_of<'a>(&'a self, metadata: &'a MemberMetadata) -> impl Iterator<Item = &'a Arc<str>> {
        let matches = if let Some(regex) = &metadata.regex
            && let Some(resolved) = self.protocol.regexes.get(regex)
        {
            resolved.topics.iter()
        } else {
            btree_set::Iter::default()
        };
        metadata.topic_names.iter().chain(matches)
    }

    pub(super) fn subscribed_topics(&self) -> BTreeSet<&Arc<str>> {
        let resolved = self.protocol.subscriptions.regexes().filter_map(|regex| self.protocol.regexes.get(regex));
        self.protocol.subscriptions.names().chain(resolved.flat_map(|resolved| &resolved.topics)).collect()
    }
}
