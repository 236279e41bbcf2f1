//! `group list` and `group describe` for people, with the lag first.

use std::cmp::Reverse;

use lockgate_client::Admin;
use lockgate_client::admin::{Group, GroupKind, GroupListing, PartitionProgress};
use lockgate_common::duration;

use super::summary::{Summary, read_summaries};
use super::{GroupView, dead_letters, holder_cell};
use crate::output::{Layout, Table, dash_if_empty, or_dash};

fn summary_cells(name: &str, summary: Summary) -> Vec<String> {
    vec![
        name.to_owned(),
        or_dash(summary.lag),
        or_dash(summary.lag_seconds.map(duration::approximate)),
        or_dash(summary.members),
    ]
}

fn summary_table() -> Table {
    Table::new(&["GROUP", "LAG", "BEHIND", "MEMBERS", "STATE", "PROTOCOL", "TYPE"])
        .optional(&["STATE", "PROTOCOL", "TYPE"])
}

pub(super) async fn list(admin: &Admin, mut groups: Vec<GroupListing>) -> Table {
    let summaries = read_summaries(admin, &groups).await;
    let summary_of = |listing: &GroupListing| summaries.get(&listing.group).copied().unwrap_or_default();
    // The largest lag comes first, and unknown lags last.
    groups.sort_by_key(|listing| Reverse(summary_of(listing).lag));

    let mut table = summary_table();
    for listing in groups {
        let mut row = summary_cells(&listing.group, summary_of(&listing));
        row.extend([or_dash(listing.state), or_dash(listing.group_type), dash_if_empty(&listing.protocol_type)]);
        table.add_row(row);
    }
    table
}

pub(super) fn describe(view: &GroupView, layout: Layout) -> String {
    let group = &view.group;
    let mut partitions = [view.offsets.as_slice(), view.uncommitted.as_slice()].concat();
    partitions.sort_by_key(|progress| Reverse(progress.lag));

    let mut row = summary_cells(&group.group, Summary::new(group.members.len(), &partitions));
    row.extend([group.state.clone(), group.group_type.to_owned(), dash_if_empty(&group.protocol_type)]);
    let mut summary = summary_table();
    summary.add_row(row);

    let mut tables = vec![summary];
    if !view.waiting_dead_letters.is_empty() {
        tables.push(dead_letters::waiting_table(&view.waiting_dead_letters));
    }
    if !partitions.is_empty() {
        tables.push(partition_table(group, &partitions));
    }
    if !group.members.is_empty() {
        tables.push(member_table(group));
    }
    Vec::from_iter(tables.iter().map(|table| table.text(layout))).join("\n")
}

fn partition_table(group: &Group, partitions: &[PartitionProgress]) -> Table {
    let (offset_heading, member_heading) = match group.kind() {
        GroupKind::Consumer => ("COMMITTED", "MEMBER"),
        GroupKind::Share => ("START", "MEMBERS"),
    };
    let mut optional_columns = vec![offset_heading, "END"];
    if partitions.iter().all(|progress| progress.lost.unwrap_or(0) == 0) {
        optional_columns.push("LOST");
    }

    let mut table = Table::new(&["TOPIC", "PARTITION", "LAG", "BEHIND", "LOST", offset_heading, "END", member_heading])
        .optional(&optional_columns)
        .shortened(&["TOPIC", "MEMBER"]);
    for progress in partitions {
        table.add_row(vec![
            progress.partition.topic.clone(),
            progress.partition.partition.to_string(),
            or_dash(progress.lag),
            or_dash(progress.lag_seconds.map(duration::approximate)),
            or_dash(progress.lost),
            or_dash(progress.committed),
            or_dash(progress.end),
            holder_cell(group, progress),
        ]);
    }
    table
}

fn member_table(group: &Group) -> Table {
    let mut table = Table::new(&["MEMBER", "CLIENT", "HOST", "PARTITIONS"]).shortened(&["MEMBER", "CLIENT"]);
    for member in &group.members {
        let partitions: usize = member.assignment.iter().map(|topic| topic.partitions.len()).sum();
        table.add_row(vec![
            member.member_id.clone(),
            member.client_id.clone(),
            member.host.clone(),
            partitions.to_string(),
        ]);
    }
    table
}
