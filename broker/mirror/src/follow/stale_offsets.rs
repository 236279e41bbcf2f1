//! Removes copied offsets that the source no longer has. They never expire here, so a standby would collect all groups there were.

use std::collections::{BTreeSet, HashMap};

use lockgate_catalog::mirrors::Mirror;
use lockgate_services::Services;
use uuid::Uuid;

use super::FollowError;
use super::limits::STALE_GROUPS_AT_ONCE;
use super::offsets::{read_group, topics_by_source_name};
use super::selection::matches_any;
use super::topics::{recreation, source_name};
use crate::control::{copied_groups, remove_copied_offsets};
use crate::source::Source;

/// Removes the copied offsets that are gone at the source. `seen` has the topics in which each group had offsets in the last round.
pub(crate) async fn remove_stale_offsets(
    services: &Services,
    mirror: &Mirror,
    source: &Source,
    seen: &HashMap<String, BTreeSet<Uuid>>,
) -> Result<(), FollowError> {
    let topics = topics_by_source_name(&services.cluster.catalog, mirror, None);
    if topics.is_empty() {
        return Ok(());
    }

    // The candidates are the copied offsets that the last round has not seen.
    let ids = BTreeSet::from_iter(topics.values().map(|topic| topic.id));
    let mut unseen = copied_groups(services).await;
    unseen.retain_mut(|(group, copied)| {
        copied.retain(|id| ids.contains(id) && seen.get(group).is_none_or(|seen| !seen.contains(id)));
        !copied.is_empty() && matches_any(&mirror.spec.groups, group)
    });

    let mut stale = Vec::new();
    for (group, mut copied) in unseen {
        // The source's list also hides a group whose permission was removed, so each group is asked for its offsets.
        let read = match read_group(source, &group, None, false).await {
            Err(error) if error.code().is_none() => return Err(error.into()),
            Err(_) => continue,
            Ok(read) => read,
        };
        for topic in read.offsets.iter().filter_map(|offset| topics.get(&offset.topic)) {
            copied.remove(&topic.id);
        }
        stale.push((group, copied));
        if stale.len() == STALE_GROUPS_AT_ONCE {
            break;
        }
    }
    if stale.is_empty() {
        return Ok(());
    }

    // The copy of a deleted topic stays, and so do its offsets.
    let metadata = source.metadata(Some(&Vec::from_iter(topics.keys().cloned()))).await?;
    let present = topics.values().filter(|topic| {
        let found = metadata.topics.get(source_name(topic));
        found.is_some_and(|found| found.error.is_none() && recreation(topic, found).is_none())
    });
    let present = BTreeSet::from_iter(present.map(|topic| topic.id));
    for (_, copied) in &mut stale {
        copied.retain(|id| present.contains(id));
    }
    stale.retain(|(_, copied)| !copied.is_empty());

    remove_copied_offsets(services, mirror.created_ms, stale).await;
    Ok(())
}
