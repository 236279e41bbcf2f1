//! The damage of a shard in an operator's terms: names of topics, and the consequences of a repair.

use lockgate_bucket::Bucket;
use lockgate_catalog::{CATALOG_PARTITION, CatalogImage};
use lockgate_common::extensions::{DamagedShard, UnreadableRecords};
use lockgate_log::store::PartitionId;
use lockgate_store_bucket::{PartitionOffsets, ShardReport};

/// The name that reports use for the catalog. No topic can have it.
const CATALOG: &str = "(catalog)";
const LOST_WRITES: &str = "Writes may be missing, and nothing says which partitions they had. Records after the last stored offset of \
    any partition in the shard may be lost, and their offsets may be used again. Leader epochs rise, so that consumers notice. \
    A transaction whose end is lost may be aborted. Aborted and deleted records may become visible.";
const LOST_CATALOG: &str = "The cluster's objects are gone: nothing is left of its catalog. Put their earlier versions back, or \
    restore the cluster with `lockgate backup restore`. After `lockgate cluster repair` it has no topics, users or ACLs, and \
    its brokers start only with `cluster.create = true`.";
/// What a loss means for the topics that hold state.
const STATE_TOPICS: [(&str, &str); 4] = [
    (
        CATALOG,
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
    match catalog.stored_topic(id.topic) {
        _ if id == CATALOG_PARTITION => CATALOG.to_owned(),
        Some(topic) => topic.name.to_string(),
        None => id.topic.to_string(),
    }
}

pub(crate) fn describe(bucket: &Bucket, report: &ShardReport, catalog: &CatalogImage) -> DamagedShard {
    let objects = report.objects.iter().map(|(path, fault)| fault.of_object(bucket, path));
    let records = unreadable_records(report, catalog);
    let mut consequences = Vec::from_iter(report.lacks_writes.then(|| LOST_WRITES.to_owned()));
    let affected = STATE_TOPICS.iter().filter(|(topic, _)| records.iter().any(|lost| lost.topic == *topic));
    consequences.extend(affected.map(|(_, text)| (*text).to_owned()));
    if !report.unnamed.is_empty() {
        let offsets: i64 = report.unnamed.iter().map(|one| one.offsets.end - one.offsets.start).sum();
        let partitions = report.unnamed.len();
        consequences.push(format!(
            "The topics of {partitions} partitions with {offsets} offsets are no longer known. Their records are kept, but not served."
        ));
    }
    if report.shard == 0 && report.lacks_writes && report.ends.is_empty() {
        consequences = vec![LOST_CATALOG.to_owned()];
    }
    DamagedShard { shard: report.shard, objects: objects.collect(), records, consequences, ..DamagedShard::default() }
}

fn unreadable_records(report: &ShardReport, catalog: &CatalogImage) -> Vec<UnreadableRecords> {
    let mut records = Vec::new();
    let mut add = |id: PartitionId, first_offset, last_offset, state: &str| {
        let topic = topic_name(catalog, id);
        let state = state.to_owned();
        records.push(UnreadableRecords { topic, partition: id.index, first_offset, last_offset, state });
    };
    for (ranges, state) in [(&report.lost, "lost"), (&report.offline, "offline")] {
        for PartitionOffsets { id, offsets } in ranges.iter().filter(|one| !one.id.topic.is_nil()) {
            add(*id, offsets.start, (!offsets.is_empty()).then(|| offsets.end - 1), state);
        }
    }
    if report.lacks_writes {
        let ids = catalog.partitions_of_shard(report.shard).into_iter().map(|(id, _)| id);
        for id in ids.chain((report.shard == 0).then_some(CATALOG_PARTITION)) {
            match report.ends.get(&id) {
                Some(end) => add(id, *end, None, "possibly lost"),
                None => add(id, 0, None, "lost"),
            }
        }
    }
    records.sort();
    records.dedup_by(|next, kept| {
        let follows = (&next.topic, next.partition, &next.state) == (&kept.topic, kept.partition, &kept.state)
            && kept.last_offset == Some(next.first_offset - 1);
        kept.last_offset = if follows { next.last_offset } else { kept.last_offset };
        follows
    });
    records
}
