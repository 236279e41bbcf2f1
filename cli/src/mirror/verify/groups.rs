//! Compares the offsets of groups at the source with their copies in the local cluster, which runs the mirror.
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
use lockgate_extensions::matches_pattern;

use crate::failure::{CliResult, ItemErrors};
use crate::offsets::{ALL_PARTITIONS, offsets, partitions};

/// How long to wait for a group's offsets to be copied. A mirror copies them about three times in this period.
const COPY_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

type Offsets = BTreeMap<TopicPartition, i64>;

struct PendingGroup {
    name: String,
    kind: GroupKind,
    unreached_offsets: Offsets,
}

impl PendingGroup {
    fn remove_reached(&mut self, local_offsets: &Offsets) {
        self.unreached_offsets.retain(|partition, offset| is_behind(local_offsets, partition, *offset));
    }
}

/// Reads a group's offsets at the source, and translates them into the offsets that the copy should have.
struct SourceOffsets<'a> {
    source: &'a Admin,
    local_name_by_source_name: BTreeMap<&'a String, &'a String>,
    /// A group's copied offset is never beyond them.
    local_ends: Offsets,
}

impl SourceOffsets<'_> {
    /// The source's groups that match a pattern and have offsets in mirrored topics.
    async fn groups_to_compare(&self, patterns: &[String]) -> CliResult<Vec<PendingGroup>> {
        let mut groups = Vec::new();
        for listing in self.source.list_groups().await? {
            if patterns.iter().any(|pattern| matches_pattern(pattern, &listing.group)) {
                let kind = if listing.protocol_type == "share" { GroupKind::Share } else { GroupKind::Consumer };
                groups.push(PendingGroup { name: listing.group, kind, unreached_offsets: Offsets::new() });
            }
        }

        let all_offsets = read(self.source, &groups).await?;
        for (group, offsets) in groups.iter_mut().zip(all_offsets) {
            group.unreached_offsets = self.translate(offsets);
        }
        groups.retain(|group| !group.unreached_offsets.is_empty());
        Ok(groups)
    }

    /// A group's offsets at the source, under the local names of their topics and capped at the local end offsets.
    fn translate(&self, offsets: Offsets) -> Offsets {
        let mut expected_offsets = Offsets::new();
        for (source_partition, offset) in offsets {
            // The group may also read topics that are not mirrored.
            let Some(local_name) = self.local_name_by_source_name.get(&source_partition.topic) else { continue };
            let local_partition = TopicPartition::new(local_name, source_partition.partition);
            if let Some(&end_offset) = self.local_ends.get(&local_partition) {
                expected_offsets.insert(local_partition, offset.min(end_offset));
            }
        }
        expected_offsets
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
    let source_offsets = SourceOffsets { source, local_name_by_source_name: names, local_ends: ends };

    let pending_groups = source_offsets.groups_to_compare(patterns).await?;
    let group_count = pending_groups.len();

    let late_groups = wait_for_copies(local_cluster, pending_groups).await?;
    let all_local_offsets = read(local_cluster, &late_groups).await?;
    // Read the source again: if a group was reset there meanwhile, a lower local offset is right.
    let all_source_offsets = read(source, &late_groups).await?;
    for ((mut group, local_offsets), latest) in late_groups.into_iter().zip(all_local_offsets).zip(all_source_offsets) {
        group.remove_reached(&local_offsets);
        differences.extend(first_difference(&group, &local_offsets, &source_offsets.translate(latest)));
    }
    Ok(group_count)
}

/// Returns the groups that are still behind after `COPY_TIMEOUT`.
async fn wait_for_copies(local_cluster: &Admin, mut groups: Vec<PendingGroup>) -> CliResult<Vec<PendingGroup>> {
    let started_at = Instant::now();
    while started_at.elapsed() < COPY_TIMEOUT {
        let all_local_offsets = read(local_cluster, &groups).await?;
        for (group, local_offsets) in groups.iter_mut().zip(all_local_offsets) {
            group.remove_reached(&local_offsets);
        }

        groups.retain(|group| !group.unreached_offsets.is_empty());
        if groups.is_empty() {
            break;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    Ok(groups)
}

fn is_behind(local_offsets: &Offsets, partition: &TopicPartition, wanted_offset: i64) -> bool {
    local_offsets.get(partition).is_none_or(|offset| *offset < wanted_offset)
}

/// Describes the first pending partition that is also behind the group's current offset at the source.
fn first_difference(group: &PendingGroup, local_offsets: &Offsets, latest_source_offsets: &Offsets) -> Option<String> {
    for (partition, offset) in &group.unreached_offsets {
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

/// The offsets of each group in one cluster, in their order. A group that does not exist has none.
async fn read(admin: &Admin, groups: &[PendingGroup]) -> CliResult<Vec<Offsets>> {
    let mut results = BTreeMap::new();
    for kind in [GroupKind::Consumer, GroupKind::Share] {
        let names = Vec::from_iter(groups.iter().filter(|group| group.kind == kind).map(|group| group.name.clone()));
        results.extend(admin.offsets_of_groups(&names, kind).await?);
    }

    let mut all_offsets = Vec::new();
    for group in groups {
        all_offsets.push(match results.remove(&group.name).expect("each group has a result") {
            Ok(offsets) => ItemErrors::all(offsets)?,
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => Offsets::new(),
            Err(error) => return Err(error.into()),
        });
    }
    Ok(all_offsets)
}
