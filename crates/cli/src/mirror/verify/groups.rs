//! Compares the offsets of groups. Both sides may be moving, so a copy has to reach what the source had at first.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use lockgate_client::admin::{GroupKind, MirrorTopicStatus, OffsetSpec, TopicPartition};
use lockgate_client::{Admin, ErrorCode};
use lockgate_common::extensions::matches_pattern;

use crate::failure::{CliResult, ItemErrors};
use crate::offsets::{offsets, partitions};

/// How long to wait for a group's offsets to be copied: three rounds of a mirror.
const COPY_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

type Offsets = BTreeMap<TopicPartition, i64>;

/// A group whose copy has not reached the source's offsets yet.
struct PendingGroup {
    name: String,
    kind: GroupKind,
    wanted: Offsets,
}

/// Reads groups' offsets at the source, as their copies should have them.
struct SourceOffsets<'a> {
    source: &'a Admin,
    /// The names of the topics here, by their names at the source.
    names: BTreeMap<&'a String, &'a String>,
    /// The ends of the copied partitions. A copied offset is never beyond the end.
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
    let local = partitions(copy, &Vec::from_iter(topics.iter().map(|topic| topic.name.clone())), &[]).await?;
    let ends = offsets(copy, &local, OffsetSpec::Latest).await?;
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

    let count = pending.len();
    let began = Instant::now();
    while !pending.is_empty() {
        let is_last = began.elapsed() >= COPY_TIMEOUT;
        for mut group in std::mem::take(&mut pending) {
            let here = read(copy, &group.name, group.kind).await?;
            group.wanted.retain(|partition, offset| is_behind(&here, partition, *offset));
            if is_last {
                // The group may have been reset at the source meanwhile.
                let now = source_offsets.read(&group.name, group.kind).await?;
                differences.extend(first_difference(&group, &here, &now));
            } else if !group.wanted.is_empty() {
                pending.push(group);
            }
        }

        if !pending.is_empty() {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
    Ok(count)
}

/// Whether the partition has no offset in `here`, or a lower one than `wanted`.
fn is_behind(here: &Offsets, partition: &TopicPartition, wanted: i64) -> bool {
    here.get(partition).is_none_or(|offset| *offset < wanted)
}

/// Describes the first pending partition that is also behind the offset that the source has `now`.
fn first_difference(group: &PendingGroup, here: &Offsets, now: &Offsets) -> Option<String> {
    for (partition, offset) in &group.wanted {
        if let Some(&current) = now.get(partition)
            && is_behind(here, partition, current)
        {
            let name = &group.name;
            let here = here.get(partition).map_or_else(|| "none".to_owned(), i64::to_string);
            return Some(format!("group {name} has the offset {offset} in {partition} at the source, and {here} here"));
        }
    }
    None
}

async fn read(admin: &Admin, group: &str, kind: GroupKind) -> CliResult<Offsets> {
    match admin.group_offsets(group, kind).await {
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => Ok(Offsets::new()),
        read => ItemErrors::all(read?),
    }
}
