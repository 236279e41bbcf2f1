//! Compares the offsets of groups at the source with their copies in the *local* cluster, which runs the mirror.
//!
//! Groups may commit during the comparison. So a copy only has to reach the offset that was first read at the source.
//!
//! For example, a group has offset 100 at the source, and 80 here:
//!
//! - If the local offset reaches 100 within [`COPY_TIMEOUT`], the group is fine, even if the source is at 130 by then.
//! - If it stays at 80, the source is read again. The group differs unless it was reset there to 80 or less.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use lockgate_client::admin::{GroupKind, MirrorTopicStatus, OffsetSpec, TopicPartition};
use lockgate_client::{Admin, ErrorCode};
use lockgate_common::extensions::matches_pattern;

use crate::failure::{CliResult, ItemErrors};
use crate::offsets::{ALL_PARTITIONS, offsets, partitions};

/// How long to wait for a group's offsets to be copied. A mirror copies them about three times in this period.
const COPY_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

type Offsets = BTreeMap<TopicPartition, i64>;

/// A group whose copy has not reached the source's offsets yet.
struct PendingGroup {
    name: String,
    kind: GroupKind,
    /// The offsets that the copy has yet to reach.
    wanted: Offsets,
}

impl PendingGroup {
    /// Removes the wanted offsets that the copy has reached.
    fn remove_reached(&mut self, local_offsets: &Offsets) {
        self.wanted.retain(|partition, offset| is_behind(local_offsets, partition, *offset));
    }
}

/// Reads a group's offsets at the source, and translates them into the offsets that the copy should have.
struct SourceOffsets<'a> {
    source: &'a Admin,
    /// The local names of the mirrored topics, by their names at the source.
    names: BTreeMap<&'a String, &'a String>,
    /// The end offsets of the local partitions. A group's copied offset is never beyond them.
    ends: Offsets,
}

impl SourceOffsets<'_> {
    /// The source's groups that match a pattern and have offsets in mirrored topics.
    async fn groups_to_compare(&self, patterns: &[String]) -> CliResult<Vec<PendingGroup>> {
        let mut groups = Vec::new();
        for listing in self.source.list_groups().await? {
            let is_mirrored = patterns.iter().any(|pattern| matches_pattern(pattern, &listing.group));
            if !is_mirrored {
                continue;
            }

            let kind = if listing.protocol_type == "share" { GroupKind::Share } else { GroupKind::Consumer };
            let wanted = self.read(&listing.group, kind).await?;
            if !wanted.is_empty() {
                groups.push(PendingGroup { name: listing.group, kind, wanted });
            }
        }
        Ok(groups)
    }

    /// The group's offsets at the source, under the local names of their topics and capped at the local end offsets.
    async fn read(&self, group: &str, kind: GroupKind) -> CliResult<Offsets> {
        let mut expected_offsets = Offsets::new();
        for (source_partition, offset) in read(self.source, group, kind).await? {
            // The group may also read topics that are not mirrored.
            let Some(local_name) = self.names.get(&source_partition.topic) else { continue };
            let local_partition = TopicPartition::new(local_name, source_partition.partition);
            if let Some(&end_offset) = self.ends.get(&local_partition) {
                expected_offsets.insert(local_partition, offset.min(end_offset));
            }
        }
        Ok(expected_offsets)
    }
}

/// Adds the groups whose offsets were not copied to `differences`. Returns the number of compared groups.
pub(super) async fn compare(
    local_cluster: &Admin,
    source: &Admin,
    patterns: &[String],
    topics: &[MirrorTopicStatus],
    differences: &mut Vec<String>,
) -> CliResult<usize> {
    if patterns.is_empty() || topics.is_empty() {
        return Ok(0);
    }

    let names = BTreeMap::from_iter(topics.iter().map(|topic| (&topic.source_name, &topic.name)));
    let local_names = Vec::from_iter(topics.iter().map(|topic| topic.name.clone()));
    let local_partitions = partitions(local_cluster, &local_names, ALL_PARTITIONS).await?;
    let ends = offsets(local_cluster, &local_partitions, OffsetSpec::Latest).await?;
    let source_offsets = SourceOffsets { source, names, ends };

    let pending_groups = source_offsets.groups_to_compare(patterns).await?;
    let group_count = pending_groups.len();

    let late_groups = wait_for_copies(local_cluster, pending_groups).await?;
    for mut group in late_groups {
        let local_offsets = read(local_cluster, &group.name, group.kind).await?;
        group.remove_reached(&local_offsets);

        // Read the source again: if the group was reset there meanwhile, a lower local offset is right.
        let latest_source_offsets = source_offsets.read(&group.name, group.kind).await?;
        differences.extend(first_difference(&group, &local_offsets, &latest_source_offsets));
    }
    Ok(group_count)
}

/// Polls the groups' local offsets. Returns the groups that are still behind after `COPY_TIMEOUT`.
async fn wait_for_copies(local_cluster: &Admin, mut groups: Vec<PendingGroup>) -> CliResult<Vec<PendingGroup>> {
    let started_at = Instant::now();
    while started_at.elapsed() < COPY_TIMEOUT {
        for group in &mut groups {
            let local_offsets = read(local_cluster, &group.name, group.kind).await?;
            group.remove_reached(&local_offsets);
        }

        groups.retain(|group| !group.wanted.is_empty());
        if groups.is_empty() {
            break;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    Ok(groups)
}

/// Whether the partition has no local offset, or a lower one than `wanted_offset`.
fn is_behind(local_offsets: &Offsets, partition: &TopicPartition, wanted_offset: i64) -> bool {
    local_offsets.get(partition).is_none_or(|offset| *offset < wanted_offset)
}

/// Describes the first pending partition that is also behind the group's current offset at the source.
fn first_difference(group: &PendingGroup, local_offsets: &Offsets, latest_source_offsets: &Offsets) -> Option<String> {
    for (partition, offset) in &group.wanted {
        if let Some(&latest_offset) = latest_source_offsets.get(partition)
            && is_behind(local_offsets, partition, latest_offset)
        {
            let name = &group.name;
            let local_offset = local_offsets.get(partition).map_or_else(|| "none".to_owned(), i64::to_string);
            return Some(format!(
                "group {name} has the offset {offset} in {partition} at the source, and {local_offset} here"
            ));
        }
    }
    None
}

/// A group's offsets in one cluster. A group that does not exist has none.
async fn read(admin: &Admin, group: &str, kind: GroupKind) -> CliResult<Offsets> {
    match admin.group_offsets(group, kind).await {
        Ok(offsets) => ItemErrors::all(offsets),
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => Ok(Offsets::new()),
        Err(error) => Err(error.into()),
    }
}
