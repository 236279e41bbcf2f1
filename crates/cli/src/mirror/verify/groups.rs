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

/// Returns the number of groups.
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
    // A copied offset is never beyond the end.
    let ends = offsets(copy, &local, OffsetSpec::Latest).await?;
    let read_source = async |group: &str, kind| {
        let mirrored = read(source, group, kind).await?.into_iter().filter_map(|(at_source, offset)| {
            let here = TopicPartition { topic: (*names.get(&at_source.topic)?).clone(), ..at_source };
            let end = *ends.get(&here)?;
            Some((here, offset.min(end)))
        });
        CliResult::Ok(Offsets::from_iter(mirrored))
    };
    let mut pending = Vec::new();
    for listed in source.list_groups().await? {
        let kind = if listed.protocol_type == "share" { GroupKind::Share } else { GroupKind::Consumer };
        if patterns.iter().any(|pattern| matches_pattern(pattern, &listed.group)) {
            let wanted = read_source(&listed.group, kind).await?;
            pending.extend((!wanted.is_empty()).then_some((listed.group, kind, wanted)));
        }
    }
    let count = pending.len();
    let began = Instant::now();
    while !pending.is_empty() {
        let is_last = began.elapsed() >= COPY_TIMEOUT;
        for (group, kind, mut wanted) in std::mem::take(&mut pending) {
            let here = read(copy, &group, kind).await?;
            wanted.retain(|partition, offset| here.get(partition) < Some(offset));
            if is_last {
                // It may have been reset meanwhile.
                let now = read_source(&group, kind).await?;
                if let Some((partition, offset)) =
                    wanted.iter().find(|(partition, _)| here.get(partition) < now.get(partition))
                {
                    let here = here.get(partition).map_or_else(|| "none".to_owned(), i64::to_string);
                    differences.push(format!(
                        "group {group} has the offset {offset} in {partition} at the source, and {here} here"
                    ));
                }
            } else if !wanted.is_empty() {
                pending.push((group, kind, wanted));
            }
        }
        if !pending.is_empty() {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
    Ok(count)
}

async fn read(admin: &Admin, group: &str, kind: GroupKind) -> CliResult<Offsets> {
    match admin.group_offsets(group, kind).await {
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => Ok(Offsets::new()),
        read => ItemErrors::all(read?),
    }
}
