//! Reports of damage as text.

use std::fmt::Write;

use lockgate_extensions::{DamageReport, DamagedObject, DamagedShard, NoticedDamage, RestorePointStatus};

use crate::output::{Table, join_list};

const PARTITIONS_PER_LINE: usize = 10;

pub(crate) const QUICK_NOTE: &str = "Data objects were not read, so corrupt ones are found only without --quick.\n";

pub(crate) fn text(report: &DamageReport, checksums: bool) -> String {
    let mut text = String::new();
    for shard in &report.damaged {
        write_shard(&mut text, shard);
    }

    if report.damaged.is_empty() {
        let finding = if checksums { "No damage found" } else { "No missing or truncated objects found" };
        let _ = writeln!(text, "{finding} in {} shards.", report.shards);
    }
    if !report.other_objects.is_empty() {
        let _ = writeln!(text, "No broker can start without these objects.\n\n{}", objects(&report.other_objects));
    }
    text += &points_text(&report.damaged_points);
    if !checksums {
        text += QUICK_NOTE;
    }
    if !report.journal_shards.is_empty() {
        let _ = writeln!(
            text,
            "Only the bucket was checked. The newest acknowledged records of these shards may be only in the journal on \
             the brokers' disks, so keep those disks: {}.",
            join_list(&report.journal_shards)
        );
    }
    text
}

fn write_shard(text: &mut String, shard: &DamagedShard) {
    // Only a repair sets objects aside.
    let _ = match &shard.set_aside {
        Some(folder) => {
            writeln!(text, "Shard {} was repaired. {folder}/ has this report and the damaged objects.\n", shard.shard)
        }
        None => writeln!(text, "Shard {} is damaged.\n", shard.shard),
    };

    let objects = objects(&shard.objects);
    let records = if !shard.records.is_empty() {
        records(shard).to_string()
    } else if shard.consequences.is_empty() {
        "No records are lost.\n".to_owned()
    } else {
        "No lost records can be named.\n".to_owned()
    };
    let _ = writeln!(text, "{objects}\n{records}");
    for sentence in &shard.consequences {
        let _ = writeln!(text, "{sentence}\n");
    }
}

pub(crate) fn points_text(points: &[RestorePointStatus]) -> String {
    let mut text = String::new();
    for point in points.iter().filter(|point| point.is_damaged()) {
        let _ = writeln!(text, "\nThe restore point {} is damaged.\n\n{}", point.id, objects(&point.damaged_objects));
    }
    text
}

fn objects(objects: &[DamagedObject]) -> Table {
    let mut table = Table::new(&["OBJECT", "STATE"]);
    for object in objects {
        table.add_row(vec![object.name.clone(), object.state.clone()]);
    }
    table
}

/// A table of the shard's damaged records. Partitions of a topic with the same offsets and state share a line.
fn records(shard: &DamagedShard) -> Table {
    let mut table = Table::new(&["TOPIC", "PARTITION", "OFFSETS", "STATE"]);
    let equal_runs = shard.records.chunk_by(|a, b| {
        a.topic == b.topic && a.first_offset == b.first_offset && a.last_offset == b.last_offset && a.state == b.state
    });
    for line_entries in equal_runs.flat_map(|run| run.chunks(PARTITIONS_PER_LINE)) {
        // The entries differ only in their partition, so the first one supplies the other columns.
        let first = &line_entries[0];
        let partitions = Vec::from_iter(line_entries.iter().map(|entry| entry.partition));
        let offsets = match first.last_offset {
            Some(last) => format!("{}-{last}", first.first_offset),
            None => format!("from {}", first.first_offset),
        };
        table.add_row(vec![first.topic.clone(), join_list(&partitions), offsets, first.state.clone()]);
    }
    table
}

pub(crate) fn status_text(noticed: &[NoticedDamage]) -> String {
    let mut table = Table::new(&["SHARD", "DAMAGE", "COUNT", "DETAIL"]);
    for damage in noticed {
        table.add_row(vec![
            damage.shard.to_string(),
            damage.kind.clone(),
            damage.count.to_string(),
            damage.detail.clone(),
        ]);
    }
    format!("{table}\n`lockgate cluster check` names the records that cannot be read.\n")
}
