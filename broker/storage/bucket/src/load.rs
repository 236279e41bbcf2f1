//! Opening a shard: one scan over its headers returns all partitions.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use lockgate_common::features::Feature;
use lockgate_log::store::{Offset, StoreError};
use slatedb::Db;

use super::cold::scan_once_options;
use super::keys::{self, PartitionNumber, ShardKey};
use super::partition::{BucketPartition, BucketSegment};
use super::registry::ShardPartitions;
use super::rows::{Compacted, FORMAT_ROW, PartitionRow, SegmentRow, ShardRow};
use super::{corrupt, unknown};

/// The headers of a shard.
#[derive(Default)]
struct ShardHeaders {
    next_number: PartitionNumber,
    formats: HashSet<Feature>,
    partitions: BTreeMap<PartitionNumber, (PartitionRow, Vec<BucketSegment>)>,
}

/// Returns the partitions of a shard, and the latest time at which a header was written (cluster clock, ms since 1970;
/// `i64::MIN` in a new shard).
pub(super) async fn load_partitions(db: &Db) -> Result<(ShardPartitions, i64), StoreError> {
    let mut headers = ShardHeaders::default();
    let mut written_ms = i64::MIN;
    let failed = |error: slatedb::Error| match error.kind() {
        slatedb::ErrorKind::Data => corrupt(format_args!("the headers of the shard cannot be read: {error}")),
        _ => unknown(format_args!("the headers of the shard cannot be read: {error}")),
    };
    let mut rows = db.scan_with_options(keys::header_range(), &scan_once_options()).await.map_err(failed)?;
    while let Some(row) = rows.next().await.map_err(failed)? {
        written_ms = written_ms.max(row.create_ts);
        headers.add(&row.key, &row.value).ok_or_else(|| {
            corrupt(format_args!(
                "the shard has a header that this version does not support ({:02x?}); use the version that wrote it",
                &row.key[..]
            ))
        })?;
    }
    Ok((headers.into_partitions()?, written_ms))
}

impl ShardHeaders {
    /// Adds a row. Returns `None` for an unknown or misplaced one: a partition's row comes before those of its segments.
    fn add(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        match ShardKey::parse(key)? {
            ShardKey::Shard => self.next_number = ShardRow::decode(value)?.next_number,
            ShardKey::Format(feature) => _ = self.formats.insert((FORMAT_ROW == value).then_some(feature)?),
            ShardKey::Partition(number) => {
                self.partitions.insert(number, (PartitionRow::decode(value)?, Vec::new()));
            }
            ShardKey::Segment(number, start) => {
                let row = SegmentRow::decode(value)?;
                let (_, segments) = self.partitions.get_mut(&number)?;
                segments.push(BucketSegment { start, row });
            }
            // Opening a shard has removed the members of its last owner.
            ShardKey::JournalMembers | ShardKey::State(_) | ShardKey::Batch(..) | ShardKey::Object(_) => return None,
        }
        Some(())
    }

    fn into_partitions(self) -> Result<ShardPartitions, StoreError> {
        let mut partitions = ShardPartitions {
            next_number: self.next_number,
            loaded: true,
            formats: self.formats.clone(),
            ..ShardPartitions::default()
        };
        for (number, (row, mut segments)) in self.partitions {
            if number >= self.next_number {
                return Err(corrupt(format_args!("partition number {number} was never assigned")));
            }
            let damage = find_damage(&row, &segments);
            if let Some(open) = segments.last_mut() {
                open.row.compacted = Compacted::Never;
            }
            let partition = Arc::new(BucketPartition::new(number, row, segments, damage));
            partitions.by_number.insert(number, partition.clone());
            if row.moves.seal.is_some() {
                partitions.sealed.insert((row.id, number), partition);
            } else if !row.aside && partitions.by_id.insert(row.id, partition).is_some() {
                return Err(corrupt(format_args!("partition {} of topic {} exists twice", row.id.index, row.id.topic)));
            }
        }
        Ok(partitions)
    }
}

/// Why a partition has to stay offline. The other partitions of the shard are not affected.
pub(super) fn find_damage(row: &PartitionRow, segments: &[BucketSegment]) -> Option<Arc<str>> {
    let valid = segments.iter().all(|segment| segment.start <= segment.row.end);
    let contiguous = segments.windows(2).all(|pair| pair[0].row.end == pair[1].start);
    let end: Option<Offset> = segments.last().map(|segment| segment.row.end);
    match end {
        Some(end) if valid && contiguous && row.log_start <= end => None,
        Some(_) => Some(Arc::from("the segments of the partition are not contiguous")),
        None => Some(Arc::from("the partition has no segments")),
    }
}

#[cfg(test)]
mod tests {
    use lockgate_log::store::PartitionId;
    use uuid::Uuid;

    use super::super::keys::{RetentionClass, SegmentPrefix};
    use super::super::rows::{RowMoves, Seal};
    use super::*;

    fn partition_row() -> PartitionRow {
        PartitionRow {
            id: PartitionId { topic: Uuid::from_u128(1), index: 0 },
            aside: false,
            log_start: 0,
            moves: RowMoves::default(),
        }
    }

    fn segment(start: Offset, end: Offset) -> BucketSegment {
        let prefix = SegmentPrefix { class: RetentionClass::COMPACTED, time_span: 0 };
        BucketSegment { start, row: SegmentRow { bytes: 1, ..SegmentRow::empty(prefix, end) } }
    }

    fn headers(segments: &[BucketSegment]) -> ShardHeaders {
        let mut headers = ShardHeaders::default();
        headers.add(&keys::shard(), &ShardRow { next_number: 1 }.encode()).expect("known");
        headers.add(&keys::partition(0), &partition_row().encode()).expect("known");
        for segment in segments {
            headers.add(&keys::segment(0, segment.start), &segment.row.encode()).expect("known");
        }
        headers
    }

    #[test]
    fn damaged_partition_stays_offline_without_failing_the_shard() {
        for (segments, undamaged) in [
            (vec![segment(0, 5), segment(5, 9)], true),
            (vec![segment(0, 5), segment(6, 9)], false),
            (vec![segment(5, 0)], false),
            (vec![], false),
        ] {
            let partitions = headers(&segments).into_partitions().unwrap_or_else(|error| panic!("{error}"));
            let partition = &partitions.by_id[&partition_row().id];
            assert_eq!(partition.check_undamaged().is_ok(), undamaged, "{segments:?}");
        }
        let start_beyond_end = PartitionRow { log_start: 6, ..partition_row() };
        assert!(find_damage(&start_beyond_end, &[segment(0, 5)]).is_some());
    }

    #[test]
    fn an_id_has_any_number_of_sealed_rows_but_one_unsealed() {
        let load = |seals: &[bool]| {
            let mut headers = ShardHeaders { next_number: 9, ..ShardHeaders::default() };
            for (number, is_sealed) in (0..).zip(seals) {
                let seal = is_sealed.then_some(Seal { number: 2 * number + 1, target: 1, is_imported: false });
                let row = PartitionRow { moves: RowMoves { made_by: 2 * number, seal }, ..partition_row() };
                headers.add(&keys::partition(number), &row.encode()).expect("known");
            }
            headers.into_partitions().ok().map(|partitions| (partitions.sealed.len(), partitions.by_id.len()))
        };
        assert_eq!(load(&[true, true, false]), Some((2, 1)));
        assert_eq!(load(&[true, false, false]), None);
    }

    #[test]
    fn unknown_or_misplaced_headers_are_refused() {
        let mut headers = headers(&[segment(0, 5)]);
        assert_eq!(headers.add(b"\0\0\0\0\0\x02", b""), None);
        assert_eq!(headers.add(&keys::segment(3, 0), &segment(0, 5).row.encode()), None);
        assert_eq!(headers.add(&keys::partition(0), b"\x09"), None);
        headers.add(&keys::partition(1), &partition_row().encode()).expect("known");
        assert!(headers.into_partitions().is_err(), "a number that was never assigned");
    }
}
