//! Keeps the offsets of a deleted topic while it can be restored, and gives them back when it is.
//!
//! Offsets are stored by topic name, and a new topic may take the name of a deleted one. So the deleted topic's offsets
//! are *parked*: moved to its [`id_alias`]. When the topic is restored, they are
//! *unparked*: moved to its current name. An offset that needs either step is *misplaced*.
//!
//! | Event | The offsets of the topic with id 7 are under |
//! |---|---|
//! | The group commits for `orders`, which has id 7. | `orders` |
//! | `orders` is deleted, and is [retained](lockgate_catalog::retained). | the alias of 7 |
//! | A new `orders` with id 8 gets commits. | the alias of 7 |
//! | Topic 7 is restored as `old-orders`. | `old-orders` |
//!
//! A move writes a copy under the new name, and only then a tombstone under the old one, so a crash loses no offset.
//!
//! A move that was based on an outdated image is undone by the opposite step.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use lockgate_catalog::CatalogImage;
use lockgate_catalog::retained::{id_alias, parse_id_alias};
use lockgate_common::tasks::off_worker_if;

use super::coordinator::{GroupCoordinator, GroupEntry};
use super::offsets::TopicPartition;
use super::records::OffsetCommitValue;
use super::state::{CurrentTime, Group, GroupChange};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    /// Moves an offset from a topic's name to the alias of its id.
    Park,
    /// Moves an offset from the alias to the topic's current name.
    Unpark,
}

impl Step {
    /// Whether an offset that moves replaces an offset of the same topic at its destination. The later commit wins. If
    /// both have the same millisecond, the one that is already parked counts as the earlier.
    fn replaces(self, moving: &OffsetCommitValue, existing: &OffsetCommitValue) -> bool {
        if moving.commit_timestamp != existing.commit_timestamp {
            return moving.commit_timestamp > existing.commit_timestamp;
        }
        match self {
            // `existing` is the parked one. If it is an exact copy, there is nothing to write.
            Step::Park => existing != moving,
            // `moving` is the parked one.
            Step::Unpark => false,
        }
    }
}

/// The move that a misplaced offset needs next.
struct NextMove {
    step: Step,
    /// The topic name or alias to which the offset moves.
    new_name: Arc<str>,
}

/// What becomes of a misplaced offset, given the offset that is at its destination already.
enum Arrival {
    /// It is copied to the destination, and removed from its old place.
    Copied,
    /// The destination has the same or a later commit, so it is only removed from its old place.
    Superseded,
    /// The destination belongs to a topic that this broker does not know yet, so both offsets stay where they are.
    Blocked,
}

impl Arrival {
    fn decide(
        image: &CatalogImage,
        step: Step,
        moving: &OffsetCommitValue,
        existing: Option<&OffsetCommitValue>,
    ) -> Self {
        let Some(existing) = existing else { return Self::Copied };
        if existing.topic_id == moving.topic_id {
            return if step.replaces(moving, existing) { Self::Copied } else { Self::Superseded };
        }
        // The offset there is of another topic with this name: a newer one, or a former one.
        if is_of_later_catalog(image, existing) { Self::Blocked } else { Self::Copied }
    }
}

#[derive(Default)]
struct OffsetMoves {
    /// The offsets to write, under their new names.
    copies: BTreeMap<TopicPartition, OffsetCommitValue>,
    /// These get tombstones.
    old_keys: Vec<TopicPartition>,
}

/// Returns the next move of an offset that is stored under `topic`, or `None` if the offset can stay.
fn next_step(image: &CatalogImage, topic: &str, value: &OffsetCommitValue) -> Option<NextMove> {
    // An offset in an old format has no topic id, and never moves.
    let id = value.topic_id?;
    let current_name = image.topic_names.get(&id);
    let is_parked = parse_id_alias(topic).is_some();
    if is_parked {
        // The offset stays parked until its topic is restored, and so has a name again.
        return current_name.map(|name| NextMove { step: Step::Unpark, new_name: name.as_str().into() });
    }

    let needs_parking = match current_name {
        // If the topic was restored under another name, its offsets get there by way of the alias.
        Some(name) => name.as_str() != topic,
        // A deleted topic is in `retained` during its grace period.
        None => image.retained.contains_key(&id),
    };
    if needs_parking { Some(NextMove { step: Step::Park, new_name: id_alias(id) }) } else { None }
}

fn is_misplaced(image: &CatalogImage, topic: &str, value: &OffsetCommitValue) -> bool {
    next_step(image, topic, value).is_some()
}

impl Group {
    /// Whether an offset belongs to a topic in its grace period, so that it does not expire.
    pub(super) fn is_offset_retained(&self, image: &CatalogImage, (topic, partition): &TopicPartition) -> bool {
        let id = self.offsets.get(topic, *partition).and_then(|value| value.topic_id);
        id.is_some_and(|id| image.retained.contains_key(&id))
    }

    /// Offsets in flight count too.
    fn has_misplaced_offsets(&self, image: &CatalogImage) -> bool {
        if self.offsets.iter().any(|offset| is_misplaced(image, offset.topic, offset.value)) {
            return true;
        }

        self.in_flight().any(|change| match change {
            GroupChange::OffsetsCommitted(offsets) => {
                offsets.iter().any(|((topic, _), value)| is_misplaced(image, topic, value))
            }
            _ => false,
        })
    }

    /// The offsets as they will be when all changes in flight are durable.
    fn latest_offsets(&self) -> BTreeMap<TopicPartition, &OffsetCommitValue> {
        let durable = self.offsets.iter().map(|stored| ((Arc::clone(stored.topic), stored.partition), stored.value));
        let mut latest: BTreeMap<_, _> = durable.collect();
        for change in self.in_flight() {
            match change {
                GroupChange::OffsetsCommitted(offsets) => {
                    latest.extend(offsets.iter().map(|(key, value)| (key.clone(), value)));
                }
                GroupChange::OffsetsRemoved(keys) => {
                    for key in keys {
                        latest.remove(key);
                    }
                }
                _ => {}
            }
        }
        latest
    }

    /// Plans the copies and tombstones for all offsets whose next step is `step`.
    fn plan_moves(&self, image: &CatalogImage, step: Step) -> OffsetMoves {
        let latest = self.latest_offsets();
        let mut moves = OffsetMoves::default();
        for (source, &value) in &latest {
            let (topic, partition) = source;
            let new_name = match next_step(image, topic, value) {
                Some(next_move) if next_move.step == step => next_move.new_name,
                Some(_) | None => continue,
            };

            let target = (new_name, *partition);
            // A copy that this plan has already made counts as being there.
            let offset_at_target = moves.copies.get(&target).or_else(|| latest.get(&target).copied());
            match Arrival::decide(image, step, value, offset_at_target) {
                Arrival::Copied => {
                    // The copy drops its expiry time: it needs the topic's id, and no record version has both.
                    moves.copies.insert(target, OffsetCommitValue { expire_timestamp: None, ..value.clone() });
                }
                Arrival::Superseded => {}
                Arrival::Blocked => continue,
            }

            // The old key stays while an open transaction has an offset for it, which a tombstone would delete too.
            let is_in_open_transaction = self.offsets.is_unstable(topic, *partition);
            if !is_in_open_transaction {
                moves.old_keys.push(source.clone());
            }
        }
        moves
    }
}

/// Only a cluster divides its storage into shards.
pub(super) fn is_cluster(image: &CatalogImage) -> bool {
    image.data_shards > 0
}

/// Whether the offset's topic has not reached this broker yet. In a cluster, a topic may arrive later than its offsets.
pub(super) fn is_of_later_catalog(image: &CatalogImage, value: &OffsetCommitValue) -> bool {
    let Some(id) = value.topic_id else { return false };
    is_cluster(image) && image.stored_topic(id).is_none() && !image.deleted_topics.contains(&id)
}

impl GroupCoordinator {
    /// Moves offsets to the names or aliases that their topics have in the catalog. Each commit and each read calls
    /// this first, so that a commit for a new topic cannot overwrite the offsets of a deleted one with its name. It
    /// cannot be left to the background task, because a request may see a change of the catalog before that task does.
    pub(super) fn move_misplaced_offsets(
        self: &Arc<Self>,
        entry: &Arc<GroupEntry>,
        group: &mut Group,
        now: CurrentTime,
    ) -> Result<(), ResponseError> {
        let image = self.catalog.image();
        let is_already_placed = group.offsets_placed_for_version == Some(image.version);
        if is_already_placed || group.is_dead() {
            return Ok(());
        }

        off_worker_if(group.offsets.is_large(), || self.move_misplaced_offsets_for(&image, entry, group, now))
    }

    fn move_misplaced_offsets_for(
        self: &Arc<Self>,
        image: &CatalogImage,
        entry: &Arc<GroupEntry>,
        group: &mut Group,
        now: CurrentTime,
    ) -> Result<(), ResponseError> {
        if group.has_misplaced_offsets(image) {
            // Parking comes first: it frees names, and an offset may need both steps.
            for step in [Step::Park, Step::Unpark] {
                let moves = group.plan_moves(image, step);
                self.write_moves(entry, group, moves, now)?;
            }
        }

        // A misplaced offset of an open transaction can move only after its commit, so the next call has to look again.
        let needs_another_check =
            group.offsets.pending.entries().any(|((topic, _), value)| is_misplaced(image, topic, value));
        group.offsets_placed_for_version = if needs_another_check { None } else { Some(image.version) };
        Ok(())
    }

    /// Appends the copies, and then the tombstones. There is no need to wait until they are durable: a read waits for
    /// all changes in flight, and a commit follows them in the log.
    fn write_moves(
        self: &Arc<Self>,
        entry: &Arc<GroupEntry>,
        group: &mut Group,
        OffsetMoves { copies, old_keys }: OffsetMoves,
        now: CurrentTime,
    ) -> Result<(), ResponseError> {
        if !copies.is_empty() {
            let _receiver = self.write_offsets(entry, group, copies.into_iter().collect(), now)?;
        }
        let _receiver = self.remove_offsets(entry, group, old_keys, now)?;
        Ok(())
    }
}
