//! Stops compacted topics that were not mirrored for longer than `delete.retention.ms`. The source may have removed tombstones
//! meanwhile, and the keys that they deleted would stay here forever.
//!
//! To measure that time, the catalog stores each mirror's last *contact*: a time at which its source answered.

use std::collections::HashMap;

use lockgate_catalog::mirrors::{Mirror, TopicMirrorState};
use lockgate_catalog::topic_config::TopicDefaults;
use lockgate_catalog::{CatalogImage, CatalogRecord};
use lockgate_extensions::MirrorState;
use uuid::Uuid;

use super::limits;
use super::transitions::topic_record;
use crate::fetch::PartitionProgress;

const CONTACT_INTERVAL_MS: i64 = limits::CONTACT_INTERVAL.as_millis() as i64;
/// The stored contact gets older than this only if the source does not answer.
const MAX_STORED_CONTACT_AGE_MS: i64 = 2 * CONTACT_INTERVAL_MS;

/// The time since the last stored contact, or since the mirror's creation if there was none.
fn silent_ms(image: &CatalogImage, mirror: &Mirror, now_ms: i64) -> i64 {
    now_ms.saturating_sub(image.mirror_contacts.get(&mirror.id).copied().unwrap_or(mirror.created_ms))
}

pub(super) fn is_due(image: &CatalogImage, mirror: &Mirror, now_ms: i64) -> bool {
    silent_ms(image, mirror, now_ms) >= CONTACT_INTERVAL_MS
}

/// The record that stores the start of a pause as the last contact. Returns `None` if the mirror was not running or its source was
/// silent already, because the silence then has to count from the earlier contact.
pub(super) fn at_pause(image: &CatalogImage, mirror: &Mirror, now_ms: i64) -> Option<CatalogRecord> {
    let has_contact = mirror.is_running() && silent_ms(image, mirror, now_ms) <= MAX_STORED_CONTACT_AGE_MS;
    has_contact.then_some(CatalogRecord::MirrorContact { id: mirror.id, at_ms: now_ms })
}

/// The records that stop the compacted topics which have not been mirrored for longer than their `delete.retention.ms`.
/// That time is the silence of the source, or the lag of a failing partition in `progress` if that is longer.
pub(super) fn stop_overdue(
    image: &CatalogImage,
    defaults: &TopicDefaults,
    mirror: &Mirror,
    progress: &[PartitionProgress],
    now_ms: i64,
) -> Vec<CatalogRecord> {
    // A pause stores its exact start as the last contact, so it needs no tolerance.
    let (tolerance_ms, cause) = match mirror.state {
        MirrorState::Paused => (0, "the mirror was paused"),
        _ => (MAX_STORED_CONTACT_AGE_MS, "the topic could not be fetched"),
    };
    let silent_ms = silent_ms(image, mirror, now_ms);
    let failing_ms_by_topic = longest_failures_ms(progress);

    if silent_ms <= tolerance_ms && failing_ms_by_topic.is_empty() {
        return Vec::new();
    }

    let mut records = Vec::new();
    for (topic, origin) in image.topics_of_mirror(mirror.id) {
        if !origin.state.is_mirrored() {
            continue;
        }

        let config = topic.log_config(defaults);
        let failing_ms = failing_ms_by_topic.get(&topic.id).copied().unwrap_or(0);
        let missed_ms = silent_ms.max(failing_ms);
        if config.cleanup.compact && missed_ms.saturating_sub(tolerance_ms) > config.delete_retention_ms {
            let reason = format!(
                "{cause} for longer than `delete.retention.ms` ({}), so deletions of keys may be missing; \
                 delete this topic to copy it again, or fail it over",
                config.delete_retention_ms
            );
            records.push(topic_record(topic, TopicMirrorState::Stopped { reason }));
        }
    }
    records
}

fn longest_failures_ms(progress: &[PartitionProgress]) -> HashMap<Uuid, i64> {
    let mut failing_ms: HashMap<Uuid, i64> = HashMap::new();
    for partition in progress.iter().filter(|partition| partition.error.is_some() && !partition.end_matches_source) {
        let lag_ms = i64::try_from(partition.lag_seconds).unwrap_or(i64::MAX).saturating_mul(1_000);
        let longest = failing_ms.entry(partition.topic).or_default();
        *longest = lag_ms.max(*longest);
    }
    failing_ms
}
