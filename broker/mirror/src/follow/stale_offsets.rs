//! Removes copied offsets that the source no longer has. They never expire here, so a standby would otherwise keep every group
//! that its source has ever had.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use lockgate_catalog::Topic;
use lockgate_catalog::mirrors::Mirror;
use lockgate_services::Services;
use uuid::Uuid;

use super::FollowError;
use super::limits::STALE_GROUPS_AT_ONCE;
use super::offsets::{GroupKind, Purpose, read_group, topics_by_source_name};
use super::selection::matches_any;
use super::topics::{recreation, source_name};
use crate::control::{copied_groups, remove_copied_offsets};
use crate::source::Source;

/// Removes the copied offsets that are gone at the source. `seen_topics` has, for each group, the topics in which it had offsets
/// at the source in the last round.
pub(crate) async fn remove_stale_offsets(
    services: &Services,
    mirror: &Mirror,
    source: &Source,
    seen_topics: &HashMap<String, BTreeSet<Uuid>>,
) -> Result<(), FollowError> {
    let topics = topics_by_source_name(&services.cluster.catalog, mirror, None);
    if topics.is_empty() {
        return Ok(());
    }

    let mirrored_ids = BTreeSet::from_iter(topics.values().map(|topic| topic.id));
    let mut stale_groups = Vec::new();
    for (group, mut topic_ids) in copied_groups(services).await {
        // The candidates are the copied offsets that the last round has not seen.
        topic_ids.retain(|id| mirrored_ids.contains(id));
        if let Some(seen_ids) = seen_topics.get(&group) {
            topic_ids.retain(|id| !seen_ids.contains(id));
        }
        if topic_ids.is_empty() || !matches_any(&mirror.spec.groups, &group) {
            continue;
        }

        // The last round may have missed the group only because the mirror may no longer describe it. So the source is asked again.
        let source_offsets = match read_group(source, &group, GroupKind::Unknown, Purpose::Compare).await {
            Ok(answer) => answer.offsets,
            // The source refuses to tell, so the group keeps its offsets.
            Err(error) if error.code().is_some() => continue,
            Err(error) => return Err(error.into()),
        };
        for topic in source_offsets.iter().filter_map(|offset| topics.get(&offset.topic)) {
            topic_ids.remove(&topic.id);
        }

        stale_groups.push((group, topic_ids));
        if stale_groups.len() == STALE_GROUPS_AT_ONCE {
            break;
        }
    }
    if stale_groups.is_empty() {
        return Ok(());
    }

    // If the source has deleted a topic, its copy stays here, and so do the offsets in that copy.
    let ids_at_source = topics_still_at_source(source, &topics).await?;
    for (_, topic_ids) in &mut stale_groups {
        topic_ids.retain(|id| ids_at_source.contains(id));
    }
    stale_groups.retain(|(_, topic_ids)| !topic_ids.is_empty());

    remove_copied_offsets(services, mirror.created_ms, stale_groups).await;
    Ok(())
}

/// The local ids of the topics that the source has neither deleted nor recreated. `topics` is keyed by the names at the source.
async fn topics_still_at_source(
    source: &Source,
    topics: &HashMap<String, Arc<Topic>>,
) -> Result<BTreeSet<Uuid>, FollowError> {
    let source_names = Vec::from_iter(topics.keys().cloned());
    let metadata = source.metadata(Some(&source_names)).await?;
    let topics_at_source = topics.values().filter(|topic| {
        let Some(source_topic) = metadata.topics.get(source_name(topic)) else { return false };
        source_topic.error.is_none() && recreation(topic, source_topic).is_none()
    });
    Ok(topics_at_source.map(|topic| topic.id).collect())
}
