//! The damage of a shard in an operator's terms: names of topics, and the consequences of a repair.
//!
//! *Lost* offsets become gaps in a repair. *Offline* offsets are not served now, and a repair brings them back unless
//! they are lost too. If a shard *lacks writes*, the content of these writes is unknown, so the offsets after the
//! stored end offset of each partition are *possibly lost*.

use lockgate_bucket::Bucket;
use lockgate_catalog::{CATALOG_PARTITION, CatalogImage};
use lockgate_cluster_state::CATALOG_SHARD;
use lockgate_extensions::{DamagedShard, UnreadableRecords};
use lockgate_log::store::PartitionId;
use lockgate_store_bucket::{PartitionOffsets, ShardReport};

/// No topic can have it.
const CATALOG_TOPIC_NAME: &str = "(catalog)";
const LOST_WRITES: &str = "Writes may be missing, and nothing says which partitions they had. Records after the last stored offset of \
    any partition in the shard may be lost. Its partitions skip offsets, so that no new record gets the offset of a lost one. \
    A transaction whose end is lost may be aborted. Aborted and deleted records may become visible.";
pub(super) const LOST_CATALOG: &str = "The cluster's objects are gone: nothing is left of its catalog. Put their earlier versions back, or \
    restore the cluster with `lockgate backup restore`. `lockgate cluster repair` brings nothing back. An empty cluster \
    needs an empty URL.";
const LOSS_CONSEQUENCE_BY_TOPIC: [(&str, &str); 4] = [
    (
        CATALOG_TOPIC_NAME,
        "Older values come back in the catalog: topics, configs, users and ACLs may be missing, and deleted ones may exist again. Review them, and restart all brokers after the repair.",
    ),
    (
        "__consumer_offsets",
        "Older values may come back in __consumer_offsets: groups read records again, or have no offset.",
    ),
    (
        "__transaction_state",
        "Older values may come back in __transaction_state: a transaction may be aborted in some partitions only.",
    ),
    ("_schemas", "Older values may come back in _schemas: schemas may be missing, and deleted ones may exist again."),
];

fn topic_name(catalog: &CatalogImage, id: PartitionId) -> String {
    if id == CATALOG_PARTITION {
        return CATALOG_TOPIC_NAME.to_owned();
    }
    match catalog.stored_topic(id.topic) {
        Some(topic) => topic.name.to_string(),
        None => id.topic.to_string(),
    }
}

pub fn describe(bucket: &Bucket, report: &ShardReport, catalog: &CatalogImage) -> DamagedShard {
    let objects = report.objects.iter().map(|(path, fault)| fault.of_object(bucket, path)).collect();
    let records = unreadable_records(report, catalog);
    let consequences = consequences(report, &records);
    DamagedShard { shard: report.shard, objects, records, consequences, ..DamagedShard::default() }
}

/// Whether this is the report of the catalog's shard, and nothing is left of the catalog.
pub(super) fn is_catalog_gone(report: &ShardReport) -> bool {
    // `ends` has the end offset of each partition that was found.
    report.shard == CATALOG_SHARD && report.lacks_writes && report.ends.is_empty()
}

/// Explains the consequences of the damage, in sentences for the operator.
fn consequences(report: &ShardReport, records: &[UnreadableRecords]) -> Vec<String> {
    if is_catalog_gone(report) {
        return vec![LOST_CATALOG.to_owned()];
    }

    let mut consequences = Vec::new();
    if report.lacks_writes {
        consequences.push(LOST_WRITES.to_owned());
    }
    for (topic, text) in LOSS_CONSEQUENCE_BY_TOPIC {
        if records.iter().any(|lost| lost.topic == topic) {
            consequences.push(text.to_owned());
        }
    }

    if !report.unnamed.is_empty() {
        let offsets: i64 = report.unnamed.iter().map(|partition| partition.offsets.end - partition.offsets.start).sum();
        let partitions = report.unnamed.len();
        consequences.push(format!(
            "The topics of {partitions} partitions with {offsets} offsets are no longer known. Their records are kept, but not served."
        ));
    }
    consequences
}

/// Lists the ranges of offsets that are lost, possibly lost or offline.
fn unreadable_records(report: &ShardReport, catalog: &CatalogImage) -> Vec<UnreadableRecords> {
    let mut records = Vec::new();
    for (ranges, state) in [(&report.lost, "lost"), (&report.offline, "offline")] {
        // A partition whose topic is no longer known has the nil id, and cannot be listed by name.
        for PartitionOffsets { id, offsets } in ranges.iter().filter(|range| !range.id.topic.is_nil()) {
            let last_offset = if offsets.is_empty() { None } else { Some(offsets.end - 1) };
            records.push(UnreadableRecords { last_offset, ..records_from(catalog, *id, offsets.start, state) });
        }
    }

    // It is unknown which partitions the missing writes belonged to, so any of them may have lost its newest records.
    if report.lacks_writes {
        let mut ids: Vec<_> = catalog.partitions_of_shard(report.shard).into_iter().map(|(id, _)| id).collect();
        if report.shard == CATALOG_SHARD {
            ids.push(CATALOG_PARTITION);
        }
        for id in ids {
            match report.ends.get(&id) {
                Some(end_offset) => records.push(records_from(catalog, id, *end_offset, "possibly lost")),
                None => records.push(records_from(catalog, id, 0, "lost")),
            }
        }
    }

    merge_adjacent(&mut records);
    records
}

/// Describes a partition's records from `first_offset` on, without a last offset.
fn records_from(catalog: &CatalogImage, id: PartitionId, first_offset: i64, state: &str) -> UnreadableRecords {
    let topic = topic_name(catalog, id);
    UnreadableRecords { topic, partition: id.index, first_offset, last_offset: None, state: state.to_owned() }
}

/// Sorts the ranges, and joins those of one partition and state that follow each other without a gap.
fn merge_adjacent(records: &mut Vec<UnreadableRecords>) {
    records.sort();
    for next in std::mem::take(records) {
        match records.last_mut() {
            Some(previous) if are_adjacent(previous, &next) => previous.last_offset = next.last_offset,
            _ => records.push(next),
        }
    }
}

fn are_adjacent(previous: &UnreadableRecords, next: &UnreadableRecords) -> bool {
    next.topic == previous.topic
        && next.partition == previous.partition
        && next.state == previous.state
        && previous.last_offset == Some(next.first_offset - 1)
}
