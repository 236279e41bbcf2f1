//! Reassigns a group when its partitions or members move to other availability zones. A member's zone is its rack. A
//! partition's zone is that of its shard. A partition is *local* if it is in the zone of its member.
//!
//! Failovers and restarts change zones only briefly. So a change is first just noted, as *unchecked*. When the zones
//! have settled, the *check* computes a trial assignment. The group gets a new epoch only if the trial assignment has
//! more local partitions than the current one.
//!
//! None of this is stored. A group that was just loaded starts with an unchecked change, in case its previous
//! coordinator had one.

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
    /// `None` until the zones are hashed for the first time.
    hashed: Option<HashedZones>,
    /// The first and the last change that the target assignment may not reflect.
    unchecked: Option<ChangeTimes>,
}

#[derive(Debug)]
struct HashedZones {
    /// A hash of the zones that the subscribed partitions are in.
    hash: u64,
    /// The hash is computed again only when these change.
    inputs: HashInputs,
}

#[derive(Debug, PartialEq)]
struct HashInputs {
    image_version: u64,
    shard_zones: ShardZones,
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

    /// Whether the zones have settled since the last change, or have kept changing for too long.
    fn is_check_due(&self, now: CurrentTime) -> bool {
        let Some(ChangeTimes { first, last }) = self.unchecked else { return false };
        now.at >= last + ZONE_SETTLE_TIME || now.at >= first + MAX_ZONE_SETTLE_TIME
    }
}

impl ConsumerGroup {
    /// Notes changes of zones, and runs the check if it is due. Returns whether the group needs a new assignment.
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

        let needs_assignment = self.can_have_more_local_partitions(context);
        // A change that needs an assignment stays unchecked, so that the check is repeated if that cannot be appended.
        if !needs_assignment {
            self.protocol.zone_changes.unchecked = None;
        }
        needs_assignment
    }

    /// Whether [`Self::follow_zones`] has nothing to compute.
    pub(super) fn are_zones_followed(&self, context: &RequestContext, now: CurrentTime) -> bool {
        let Some(shard_zones) = self.relevant_zones(context) else { return true };
        let changes = &self.protocol.zone_changes;
        let inputs = HashInputs { image_version: context.image.version, shard_zones: Arc::clone(shard_zones) };
        changes.hashed.as_ref().is_some_and(|hashed| hashed.inputs == inputs) && !changes.is_check_due(now)
    }

    fn can_have_more_local_partitions(&self, context: &RequestContext) -> bool {
        let spec = self.spec(context);
        let trial_assignment = super::assignor::assign(self.preferred_assignor(), &spec);
        let before = spec.local_partitions(&self.target_assignments);
        let after = spec.local_partitions(&trial_assignment);
        if after <= before {
            return false;
        }

        tracing::info!(group = %self.id, before, after, "group can have more partitions in its members' zones");
        true
    }

    /// Notes a change if the subscribed partitions are in other zones than at the last call.
    fn detect_zone_change(&mut self, context: &RequestContext, shard_zones: &ShardZones, now: CurrentTime) {
        let inputs = HashInputs { image_version: context.image.version, shard_zones: Arc::clone(shard_zones) };
        let previous = self.protocol.zone_changes.hashed.as_ref();
        if previous.is_some_and(|previous| previous.inputs == inputs) {
            return;
        }

        let hash = self.hash_zones(context, shard_zones);
        let has_changed = previous.is_none_or(|previous| previous.hash != hash);
        self.protocol.zone_changes.hashed = Some(HashedZones { hash, inputs });
        if has_changed {
            self.protocol.zone_changes.note_change(now);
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

        let zones_with_shards: HashSet<&Arc<str>> = shard_zones.values().collect();
        let mut zone_numbers: HashMap<&Arc<str>, Zone> = HashMap::new();
        // Both maps have the same member ids, so they yield the members in the same order.
        for (member, member_spec) in self.members.values().zip(spec.members.values_mut()) {
            member_spec.zone = match &member.metadata.rack {
                Some(rack) if zones_with_shards.contains(rack) => {
                    let next_number = zone_numbers.len();
                    Some(*zone_numbers.entry(rack).or_insert(next_number))
                }
                _ => None,
            };
        }
        if zone_numbers.is_empty() {
            return;
        }

        for topic in spec.topics.keys().filter_map(|id| context.image.topic_by_id(*id)) {
            let zones = zones_of(topic, shard_zones).map(|zone| zone.and_then(|name| zone_numbers.get(name).copied()));
            spec.zones.insert(topic.id, zones.collect());
        }
    }
}

fn zones_of<'a>(topic: &'a Topic, shard_zones: &'a ShardZones) -> impl Iterator<Item = Option<&'a Arc<str>>> {
    (0..topic.partitions).map(move |index| shard_zones.get(&topic.shard(index)?))
}
