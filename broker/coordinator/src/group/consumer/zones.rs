//! Keeps the partitions of a group with racks in the zones of their members, when partitions or members change their
//! zone. Failovers and restarts do that for a moment, so the group waits until the zones have settled. It then gets a
//! new epoch only if more partitions would be in their member's zone.
//!
//! Nothing of this is stored. A load counts as a change, so a new coordinator makes up for what the old one has missed.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use lockgate_catalog::Topic;
use tokio::time::Instant;

use super::assignor::{GroupSpec, Zone};
use super::{ConsumerGroup, RequestContext};
use crate::group::limits::{MAX_ZONE_SETTLE_TIME, ZONE_SETTLE_TIME};
use crate::group::state::CurrentTime;

/// The zone of each shard that has one.
pub type ShardZones = Arc<BTreeMap<u32, Arc<str>>>;
/// Returns the current zones of the shards; `None` for a single broker.
pub type ShardZoneSource = Arc<dyn Fn() -> Option<ShardZones> + Send + Sync>;

#[derive(Debug, Default)]
pub(super) struct ZoneChanges {
    /// The version of the catalog's image and the zones of the shards, when `hash` was computed.
    hashed: Option<(u64, ShardZones)>,
    /// A hash of the zones that the subscribed partitions are in.
    hash: Option<u64>,
    /// The first and the last change that the target assignment may not reflect.
    unchecked: Option<ChangeTimes>,
}

#[derive(Clone, Copy, Debug)]
struct ChangeTimes {
    first: Instant,
    last: Instant,
}

impl ZoneChanges {
    pub(super) fn note_change(&mut self, now: CurrentTime) {
        let first = match self.unchecked {
            Some(times) => times.first,
            None => now.at,
        };
        self.unchecked = Some(ChangeTimes { first, last: now.at });
    }

    fn is_check_due(&self, now: CurrentTime) -> bool {
        let Some(ChangeTimes { first, last }) = self.unchecked else { return false };
        now.at >= last + ZONE_SETTLE_TIME || now.at >= first + MAX_ZONE_SETTLE_TIME
    }
}

impl ConsumerGroup {
    /// Follows the zones of the subscribed partitions. Returns whether the group needs a new assignment for them.
    pub(super) fn follow_zones(&mut self, context: &RequestContext, now: CurrentTime) -> bool {
        let Some(shard_zones) = self.relevant_zones(context) else {
            self.protocol.zone_changes = ZoneChanges::default();
            return false;
        };

        self.detect_zone_change(context, shard_zones, now);
        let is_assignment_pending = self.epoch.epoch > self.target_assignment_epoch;
        if is_assignment_pending || !self.protocol.zone_changes.is_check_due(now) {
            return false;
        }

        let spec = self.spec(context);
        let assigned = super::assignor::assign(self.preferred_assignor(), &spec);
        let before = spec.local_partitions(&self.target_assignments);
        let after = spec.local_partitions(&assigned);
        if after > before {
            // The change stays unchecked, since the append of the new assignment may fail.
            tracing::info!(group = %self.id, before, after, "group can have more partitions in its members' zones");
        } else {
            self.protocol.zone_changes.unchecked = None;
        }
        after > before
    }

    /// Notes a change if the subscribed partitions are in other zones than at the last call.
    fn detect_zone_change(&mut self, context: &RequestContext, shard_zones: &ShardZones, now: CurrentTime) {
        let current = Some((context.image.version, Arc::clone(shard_zones)));
        if self.protocol.zone_changes.hashed == current {
            return;
        }

        let hash = self.hash_zones(context, shard_zones);
        let changes = &mut self.protocol.zone_changes;
        changes.hashed = current;
        if changes.hash != Some(hash) {
            changes.hash = Some(hash);
            changes.note_change(now);
        }
    }

    /// Returns the zones of the shards, or `None` unless both a member and a shard have a zone.
    fn relevant_zones<'a>(&self, context: &RequestContext<'a>) -> Option<&'a ShardZones> {
        let zones = context.shard_zones?;
        if self.protocol.subscriptions.has_racks() && !zones.is_empty() { Some(zones) } else { None }
    }

    fn hash_zones(&self, context: &RequestContext, shard_zones: &ShardZones) -> u64 {
        let mut hasher = DefaultHasher::new();
        for topic in self.subscribed_topics().into_iter().filter_map(|name| context.image.topic(name)) {
            for zone in zones_of(topic, shard_zones) {
                zone.hash(&mut hasher);
            }
        }
        hasher.finish()
    }

    /// Sets the zones of the members and partitions in `spec`. Only zones that have both a member and a shard count.
    pub(super) fn add_zones(&self, spec: &mut GroupSpec, context: &RequestContext) {
        let Some(shard_zones) = self.relevant_zones(context) else { return };

        let with_shards: HashSet<&Arc<str>> = shard_zones.values().collect();
        let mut numbers: HashMap<&Arc<str>, Zone> = HashMap::new();
        for (member, member_spec) in self.members.values().zip(spec.members.values_mut()) {
            member_spec.zone = match &member.metadata.rack {
                Some(rack) if with_shards.contains(rack) => {
                    let next = numbers.len();
                    Some(*numbers.entry(rack).or_insert(next))
                }
                _ => None,
            };
        }
        if numbers.is_empty() {
            return;
        }

        for topic in spec.topics.keys().filter_map(|id| context.image.topic_by_id(*id)) {
            let zones = zones_of(topic, shard_zones).map(|zone| numbers.get(zone?).copied());
            spec.zones.insert(topic.id, zones.collect());
        }
    }
}

fn zones_of<'a>(topic: &'a Topic, shard_zones: &'a ShardZones) -> impl Iterator<Item = Option<&'a Arc<str>>> {
    (0..topic.partitions).map(move |index| shard_zones.get(&topic.shard(index)?))
}
