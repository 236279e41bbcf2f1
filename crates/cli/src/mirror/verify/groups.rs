//! Compares the offsets of groups at the source with their copies *here*, in the cluster that runs the mirror.
//!
//! Groups may commit during the comparison. So a copy only has to reach the offset that was first read at the source.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use lockgate_client::admin::{GroupKind, MirrorTopicStatus, OffsetSpec, TopicPartition};
use lockgate_client::{Admin, ErrorCode};
use lockgate_common::extensions::matches_pattern;

use crate::failure::{CliResult, ItemErrors};
use crate::offsets::{ALL_PARTITIONS, offsets, partitions};

/// How long to wait for a group's offsets to be copied: three rounds of a mirror.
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

/// Reads a group's offsets at the source, and translates them into the offsets that the copy should have.
struct SourceOffsets<'a> {
    source: &'a Admin,
    /// The names of the topics here, by their names at the source.
    names: BTreeMap<&'a String, &'a String>,
    /// The end offsets of the partitions here. A group's copied offset is never beyond them.
    ends: Offsets,
}

impl SourceOffsets<'_> {
    async fn read(&self, group: &str, kind: GroupKind) -> CliResult<Offsets> {
        let mut mirrored = Offsets::new();
        for (at_source, offset) in read(self.source, group, kind).await? {
            let Some(name) = self.names.get(&at_source.topic) else { continue };
            let here = TopicPartition::new(name, at_source.partition);
            if let Some(&end) = self.ends.get(&here) {
                mirrored.insert(here, offset.min(end));
            }
        }
        Ok(mirrored)
    }
}

/// Adds the groups whose offsets were not copied to `differences`. Returns the number of compared groups.
pub(super) async fn compare(
    copy: &Admin,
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
    let local_partitions = partitions(copy, &local_names, ALL_PARTITIONS).await?;
    let ends = offsets(copy, &local_partitions, OffsetSpec::Latest).await?;
    let source_offsets = SourceOffsets { source, names, ends };

    let mut pending = Vec::new();
    for listed in source.list_groups().await? {
        let kind = if listed.protocol_type == "share" { GroupKind::Share } else { GroupKind::Consumer };
        if patterns.iter().any(|pattern| matches_pattern(pattern, &listed.group)) {
            let wanted = source_offsets.read(&listed.group, kind).await?;
            if !wanted.is_empty() {
                pending.push(PendingGroup { name: listed.group, kind, wanted });
            }
        }
    }

    let group_count = pending.len();
    wait_for_copies(copy, &source_offsets, pending, differences).await?;
    Ok(group_count)
}

/// Polls the groups' offsets here. Adds the groups that are still behind after `COPY_TIMEOUT` to `differences`.
async fn wait_for_copies(
    copy: &Admin,
    source_offsets: &SourceOffsets<'_>,
    mut pending: Vec<PendingGroup>,
    differences: &mut Vec<String>,
) -> CliResult {
    let began = Instant::now();
    while !pending.is_empty() {
        let has_timed_out = began.elapsed() >= COPY_TIMEOUT;
        let mut still_behind = Vec::new();
        for mut group in pending {
            let here = read(copy, &group.name, group.kind).await?;
            group.wanted.retain(|partition, offset| is_behind(&here, partition, *offset));
            if has_timed_out {
                // Read the source again: if the group was reset there meanwhile, a lower offset here is right.
                let at_source = source_offsets.read(&group.name, group.kind).await?;
                differences.extend(first_difference(&group, &here, &at_source));
            } else if !group.wanted.is_empty() {
                still_behind.push(group);
            }
        }
        pending = still_behind;

        if !pending.is_empty() {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
    Ok(())
}

/// Whether the partition has no offset in `here`, or a lower one than `wanted`.
fn is_behind(here: &Offsets, partition: &TopicPartition, wanted: i64) -> bool {
    here.get(partition).is_none_or(|offset| *offset < wanted)
}

/// Describes the first pending partition that is also behind the group's current offset at the source.
fn first_difference(group: &PendingGroup, here: &Offsets, at_source: &Offsets) -> Option<String> {
    for (partition, offset) in &group.wanted {
        if let Some(&current) = at_source.get(partition)
            && is_behind(here, partition, current)
        {
            let name = &group.name;
            let here = here.get(partition).map_or_else(|| "none".to_owned(), i64::to_string);
            return Some(format!("group {name} has the offset {offset} in {partition} at the source, and {here} here"));
        }
    }
    None
}

/// A group's offsets in one cluster. A group that does not exist has none.
async fn read(admin: &Admin, group: &str, kind: GroupKind) -> CliResult<Offsets> {
    match admin.group_offsets(group, kind).await {
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => Ok(Offsets::new()),
        read => ItemErrors::all(read?),
    }
}
