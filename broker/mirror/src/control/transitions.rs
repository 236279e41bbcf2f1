//! Computes the records that change the states of mirrors and their topics, and stores nothing.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use kafka_protocol::ResponseError;
use lockgate_catalog::mirrors::{Mirror, MirrorOutcome, TopicMirror, TopicMirrorState};
use lockgate_catalog::{CatalogImage, CatalogRecord, Topic};
use lockgate_extensions::{MirrorSecrets, MirrorState};
use lockgate_log::store::PartitionId;
use lockgate_services::control::ControlError;

use super::refusal;
use crate::source::printable;

/// The records that carry out a request, or its refusal. There are no records if nothing has to change.
pub(super) type Decision = Result<Vec<CatalogRecord>, ControlError>;

pub(crate) const PROMOTION_SEALED: TopicMirrorState = TopicMirrorState::Sealed { outcome: MirrorOutcome::Promoted };
pub(super) const FAILOVER_SEALED: TopicMirrorState = TopicMirrorState::Sealed { outcome: MirrorOutcome::FailedOver };

pub(super) fn topic_record(topic: &Topic, state: TopicMirrorState) -> CatalogRecord {
    CatalogRecord::Topic(topic.with_mirror_state(state))
}

/// Returns the mirror with a new state. If it will never read its source again, its secrets are removed. Those of its own
/// login stay until they have been used to delete it.
pub(super) fn with_state(mirror: &Mirror, state: MirrorState) -> Mirror {
    let secrets = if is_ending(state) && mirror.own_login().is_none() {
        MirrorSecrets::default()
    } else {
        mirror.secrets.clone()
    };
    Mirror { state, secrets, ..mirror.clone() }
}

/// Whether a mirror is failing over or has ended. In both cases, it never reads its source again.
pub(super) fn is_ending(state: MirrorState) -> bool {
    state == MirrorState::FailingOver || state.is_final()
}

fn state_record(mirror: &Mirror, state: MirrorState) -> Vec<CatalogRecord> {
    if mirror.state == state { Vec::new() } else { vec![with_state(mirror, state).into_record()] }
}

/// The topics of a mirror that are not writable yet.
pub(super) fn active_topics<'a>(
    image: &'a CatalogImage,
    mirror: &Mirror,
) -> impl Iterator<Item = (&'a Arc<Topic>, &'a TopicMirror)> + use<'a> {
    image.topics_of_mirror(mirror.id).filter(|(topic, _)| topic.active_mirror().is_some())
}

fn wrong_state(mirror: &Mirror, action: &str, advice: &str) -> ControlError {
    let reason = format!("cannot {action} mirror '{}': its state is {}; {advice}", mirror.name, mirror.state.name());
    refusal(ResponseError::PolicyViolation, reason)
}

fn check_not_ending(mirror: &Mirror, action: &str) -> Result<(), ControlError> {
    if is_ending(mirror.state) {
        return Err(wrong_state(mirror, action, "to copy again, create a new mirror"));
    }
    Ok(())
}

/// Pauses a mirror, which also cancels its promotions.
pub(super) fn pause(image: &CatalogImage, mirror: &Mirror) -> Decision {
    check_not_ending(mirror, "pause")?;
    Ok(mirror.cancel_records(image, MirrorState::Paused))
}

pub(super) fn resume(mirror: &Mirror) -> Decision {
    check_not_ending(mirror, "resume")?;
    Ok(if mirror.is_running() { Vec::new() } else { state_record(mirror, MirrorState::Mirroring) })
}

/// Looks up the active topics among `names`, each once. Fails if one is not from this mirror, or is still being adopted by it.
fn named_topics<'a>(
    image: &'a CatalogImage,
    mirror: &Mirror,
    names: &[String],
) -> Result<Vec<(&'a Arc<Topic>, &'a TopicMirror)>, ControlError> {
    let mut topics = Vec::new();
    for name in names.iter().collect::<BTreeSet<_>>() {
        let topic = image.topic(name).filter(|topic| topic.mirror.as_ref().is_some_and(|it| it.mirror == mirror.id));
        let topic = topic.ok_or_else(|| {
            let name = printable(name);
            let reason = format!("mirror '{}' has no topic '{name}'; its status lists the local names", mirror.name);
            refusal(ResponseError::UnknownTopicOrPartition, reason)
        })?;

        let Some(origin) = topic.active_mirror() else { continue };
        if matches!(origin.state, TopicMirrorState::Adopting { .. }) {
            let reason = format!("topic '{name}' is being compared with the source; try again in a few seconds");
            return Err(refusal(ResponseError::PolicyViolation, reason));
        }
        topics.push((topic, origin));
    }
    Ok(topics)
}

/// Promotes the named topics. Without names it promotes the whole mirror, and [`follow_mirrors`] then changes its topics.
pub(super) fn promote(image: &CatalogImage, mirror: &Mirror, names: &[String]) -> Decision {
    if names.is_empty() { promote_whole_mirror(image, mirror) } else { promote_named_topics(image, mirror, names) }
}

fn promote_whole_mirror(image: &CatalogImage, mirror: &Mirror) -> Decision {
    if mirror.state.is_final() {
        return Ok(Vec::new());
    }

    let topics: Vec<_> = active_topics(image, mirror).collect();
    check_promotable(mirror, &topics)?;
    Ok(state_record(mirror, MirrorState::Promoting))
}

fn promote_named_topics(image: &CatalogImage, mirror: &Mirror, names: &[String]) -> Decision {
    let topics = named_topics(image, mirror, names)?;
    let are_all_writable = topics.is_empty();
    if mirror.state.is_final() || are_all_writable {
        return Ok(Vec::new());
    }

    check_promotable(mirror, &topics)?;
    let mirroring_topics = topics.into_iter().filter(|(_, origin)| origin.state == TopicMirrorState::Mirroring);
    Ok(mirroring_topics.map(|(topic, _)| topic_record(topic, TopicMirrorState::Promoting)).collect())
}

fn check_promotable(mirror: &Mirror, topics: &[(&Arc<Topic>, &TopicMirror)]) -> Result<(), ControlError> {
    match mirror.state {
        MirrorState::Paused => return Err(wrong_state(mirror, "promote", "resume it first, or fail over")),
        MirrorState::FailingOver => return Err(wrong_state(mirror, "promote", "its topics become writable anyway")),
        _ => {}
    }
    for (topic, origin) in topics {
        if let TopicMirrorState::Stopped { reason } = &origin.state {
            let reason =
                format!("cannot promote stopped topic '{}' ({reason}); fail it over or delete it first", topic.name);
            return Err(refusal(ResponseError::PolicyViolation, reason));
        }
    }
    Ok(())
}

/// Fails the named topics over. Without names it fails the whole mirror over, and [`follow_mirrors`] then changes its topics.
pub(super) fn fail_over(image: &CatalogImage, mirror: &Mirror, names: &[String]) -> Decision {
    let mut topics = named_topics(image, mirror, names)?;
    if is_ending(mirror.state) {
        return Ok(Vec::new());
    }
    if names.is_empty() {
        return Ok(state_record(mirror, MirrorState::FailingOver));
    }

    topics.retain(|(_, origin)| origin.state != FAILOVER_SEALED);
    let mut records: Vec<_> = topics.iter().map(|(topic, _)| topic_record(topic, FAILOVER_SEALED)).collect();

    let mut updated_mirror = mirror.clone();
    updated_mirror.released.extend(topics.iter().map(|(_, origin)| origin.source_name.clone()));
    if updated_mirror != *mirror {
        records.push(updated_mirror.into_record());
    }
    Ok(records)
}

/// Deletes a mirror. [`follow_mirrors`] then fails its topics over.
pub(super) fn delete(mirror: &Mirror) -> Decision {
    if mirror.spec.deletion_protection {
        let reason =
            format!("mirror '{}' is protected against deletion; turn `deletion_protection` off first", mirror.name);
        return Err(refusal(ResponseError::PolicyViolation, reason));
    }
    Ok(vec![CatalogRecord::MirrorDeleted { id: mirror.id }])
}

/// Makes topics follow the state of their mirror, and completes the failovers whose topics are all writable.
pub(super) fn follow_mirrors(image: &CatalogImage) -> Vec<CatalogRecord> {
    let states: HashMap<_, _> = image.mirrors.values().map(|mirror| (mirror.id, mirror.state)).collect();
    let mut records: Vec<_> = image
        .topics_with_origin()
        .filter_map(|(topic, origin)| follow_mirror(topic, origin, states.get(&origin.mirror).copied()))
        .collect();

    for mirror in image.mirrors.values() {
        if mirror.state == MirrorState::FailingOver && active_topics(image, mirror).next().is_none() {
            records.push(with_state(mirror, MirrorState::FailedOver).into_record());
        }
    }
    records
}

/// The change that a topic needs to follow its mirror, if any. `mirror_state` is `None` if the mirror was deleted.
fn follow_mirror(topic: &Topic, origin: &TopicMirror, mirror_state: Option<MirrorState>) -> Option<CatalogRecord> {
    if mirror_state.is_none_or(is_ending) {
        return failover_record(topic, origin);
    }

    let joins_promotion = mirror_state == Some(MirrorState::Promoting) && origin.state == TopicMirrorState::Mirroring;
    joins_promotion.then(|| topic_record(topic, TopicMirrorState::Promoting))
}

/// The change for a topic whose mirror is ending or deleted. `None` if the topic is writable or failing over already.
fn failover_record(topic: &Topic, origin: &TopicMirror) -> Option<CatalogRecord> {
    match &origin.state {
        TopicMirrorState::Ended { .. } | TopicMirrorState::Sealed { outcome: MirrorOutcome::FailedOver } => None,
        // The mirror was only checking whether it can continue in this existing topic, so the topic gets its previous origin back.
        TopicMirrorState::Adopting { previous } => {
            Some(CatalogRecord::Topic(Topic { mirror: previous.clone(), ..Topic::clone(topic) }))
        }
        TopicMirrorState::Mirroring
        | TopicMirrorState::Promoting
        | TopicMirrorState::Stopped { .. }
        | TopicMirrorState::Sealed { outcome: MirrorOutcome::Promoted } => Some(topic_record(topic, FAILOVER_SEALED)),
    }
}

/// Whether the catalog has not written the topic since it was read. Equal contents would not do: it may have been unsealed,
/// appended to, and sealed again.
pub(super) fn is_unchanged(image: &CatalogImage, topic: &Arc<Topic>) -> bool {
    image.topic_by_id(topic.id).is_some_and(|current| Arc::ptr_eq(current, topic))
}

pub(super) fn partitions(topic: &Topic) -> impl Iterator<Item = PartitionId> + use<> {
    let id = topic.id;
    (0..topic.partitions).map(move |index| PartitionId { topic: id, index })
}

/// Makes a sealed topic writable, if it is unchanged and all its ends are known.
pub(super) fn end_topic(
    image: &CatalogImage,
    topic: &Arc<Topic>,
    ends: &HashMap<PartitionId, i64>,
    at_ms: i64,
) -> Option<CatalogRecord> {
    let TopicMirrorState::Sealed { outcome } = topic.mirror.as_ref()?.state else { return None };
    let topic_ends = partitions(topic).map(|id| ends.get(&id).copied()).collect::<Option<_>>()?;
    if !is_unchanged(image, topic) {
        return None;
    }
    Some(topic_record(topic, TopicMirrorState::Ended { outcome, ends: topic_ends, at_ms }))
}

/// The records that complete the promotion of a mirror that has no active topics.
pub(super) fn end_promotion_without_topics(image: &CatalogImage, mirror: &Mirror) -> Vec<CatalogRecord> {
    match running_mirror(image, mirror) {
        Some(current) => Vec::from_iter(mirror_record_after_promotion(image, current, &[])),
        None => Vec::new(),
    }
}

/// Makes all of these sealed topics writable or none, and completes the promotion of the mirror if they are its last ones.
/// Returns `None` if the mirror is no longer running, or if [`end_topic`] refuses one of the topics.
pub(super) fn end_promotion(
    image: &CatalogImage,
    mirror: &Mirror,
    topics: &[Arc<Topic>],
    ends: &HashMap<PartitionId, i64>,
    at_ms: i64,
) -> Option<Vec<CatalogRecord>> {
    let current_mirror = running_mirror(image, mirror)?;
    let mut records = Vec::new();
    for topic in topics {
        records.push(end_topic(image, topic, ends, at_ms)?);
    }
    records.extend(mirror_record_after_promotion(image, current_mirror, topics));
    Some(records)
}

/// The version of a mirror in `image`, if it still reads its source.
fn running_mirror<'a>(image: &'a CatalogImage, mirror: &Mirror) -> Option<&'a Arc<Mirror>> {
    image.mirror_by_id(mirror.id).filter(|current| current.is_running())
}

/// Ends a mirror that is promoted as a whole if these topics are its last ones, and otherwise lists them as released.
/// Returns `None` if that changes nothing.
fn mirror_record_after_promotion(
    image: &CatalogImage,
    mirror: &Mirror,
    topics: &[Arc<Topic>],
) -> Option<CatalogRecord> {
    let completes_mirror =
        mirror.state == MirrorState::Promoting && active_topics(image, mirror).count() == topics.len();
    if completes_mirror {
        return Some(with_state(mirror, MirrorState::Promoted).into_record());
    }

    let mut updated_mirror = mirror.clone();
    let origins = topics.iter().filter_map(|topic| topic.mirror.as_ref());
    updated_mirror.released.extend(origins.map(|origin| origin.source_name.clone()));
    if updated_mirror == *mirror { None } else { Some(updated_mirror.into_record()) }
}
