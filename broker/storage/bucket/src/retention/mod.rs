//! Frees the space of a shard's deleted records.
//!
//! The records of a key prefix expire at about the same time, and each prefix has files of its own.
//!
//! - `trim` stores a partition's new log start.
//! - `compaction_scheduler` removes a prefix's files from the manifest once all its records are deleted.
//! - `compaction_filter` drops single batches, where deleted and kept ones share a prefix.
//! - `garbage_collector` deletes the removed files after a delay, because reads in progress may need them.
//!
//! Batches that are stored outside SlateDB are deleted by `objects::sweep`.
//!
//! Invariants: only the shard's owner drops data, and only once it knows all partitions. It goes by durable log starts,
//! never by timestamps or record keys, so a crash cannot restore a log start without its records. It keeps what a
//! restore point needs.

mod compaction_filter;
mod compaction_scheduler;
mod garbage_collector;
mod trim;

use std::collections::HashMap;
use std::sync::Arc;

pub(super) use self::garbage_collector::garbage_collector_options;
use lockgate_log::store::Offset;

use super::clock::ClusterClock;
use super::keys::{PartitionNumber, SegmentPrefix};
use super::registry::PartitionRegistry;

/// Which data of a shard its compaction may drop.
#[derive(Clone)]
pub(super) struct ShardRetention {
    pub(super) registry: Arc<PartitionRegistry>,
    pub(super) clock: Arc<ClusterClock>,
}

impl ShardRetention {
    /// Whether the time span of a prefix has ended: it gets no more records.
    fn is_time_span_over(&self, prefix: SegmentPrefix) -> bool {
        prefix.class.has_time_spans() && prefix.time_span < prefix.class.time_span(self.clock.now_ms())
    }

    /// Returns the bytes of the segments that have records above their partition's log start, by prefix. Batches outside these
    /// segments can be dropped. Returns `None` if the sizes are not known for all partitions.
    ///
    /// The caller reads the manifest first, and passes its `writer_epoch`. If that is not this owner's epoch, the result is `None`,
    /// because the manifest's files may contain records that this owner does not know.
    fn live_bytes(&self, writer_epoch: u64) -> Option<HashMap<SegmentPrefix, u64>> {
        let partitions = {
            let partitions = self.registry.read();
            if !partitions.are_headers_read || partitions.writer_epoch != writer_epoch {
                return None;
            }
            partitions.by_number.values().cloned().collect::<Vec<_>>()
        };

        let mut bytes_by_prefix = HashMap::new();
        for partition in partitions {
            // Nothing is dropped while a partition is damaged, because its repair may need all of its records.
            if partition.check_undamaged().is_err() {
                return None;
            }
            let log_start = partition.durable_log_start();
            let log = partition.log.lock();

            // One map lookup serves all adjacent segments of a prefix: this runs at every poll of the compactor, and an old shard
            // has millions of segments.
            for segments in log.segments.chunk_by(|one, next| one.row.prefix == next.row.prefix) {
                // Foreign segments count in their home.
                let live_segments =
                    segments.iter().filter(|segment| segment.row.end > log_start && segment.row.home.is_none());
                let bytes: u64 = live_segments.map(|segment| segment.row.bytes).sum();
                if bytes > 0 {
                    *bytes_by_prefix.entry(segments[0].row.prefix).or_default() += bytes;
                }
            }
        }

        // Restore points that are being taken may need records below the log starts that were just read. This is
        // checked last, because one may have begun during the loop.
        if self.registry.read().pending_checkpoints > 0 {
            return None;
        }
        Some(bytes_by_prefix)
    }

    /// Whether a batch can be dropped: its partition was deleted, or its log starts after the batch.
    /// No batch can while a restore point is being taken.
    fn is_deleted(&self, number: PartitionNumber, last_offset: Offset) -> bool {
        let partitions = self.registry.read();
        partitions.pending_checkpoints == 0 && partitions.is_deleted(number, last_offset)
    }
}

#[cfg(test)]
mod tests {
    use lockgate_common::clock::ManualClock;
    use lockgate_log::store::PartitionId;
    use uuid::Uuid;

    use super::super::keys::RetentionClass;
    use super::super::partition::{BucketPartition, BucketSegment};
    use super::super::registry::ShardPartitions;
    use super::super::rows::{PartitionRow, RowMoves, SegmentHome, SegmentRow};
    use super::*;

    const HOUR: i64 = 3_600_000;
    const WRITER_EPOCH: u64 = 7;
    const OFFSETS_PER_SEGMENT: i64 = 10;
    const SEGMENT_BYTES: u64 = 1;

    /// A prefix of a class with time spans of an hour.
    pub(super) fn prefix(time_span: u32) -> SegmentPrefix {
        SegmentPrefix { class: RetentionClass::from_byte(3).expect("a class"), time_span }
    }

    #[derive(PartialEq)]
    enum ShardState {
        NotLoaded,
        Loaded,
        DamagedPartition,
    }

    pub(super) fn loaded_shard(hours: &[u32]) -> (ShardRetention, Arc<BucketPartition>) {
        shard(hours, ShardState::Loaded)
    }

    /// A shard at hour 9 that has used the numbers 0 and 1. Its partition 0 has a segment in each of these hours.
    fn shard(hours: &[u32], state: ShardState) -> (ShardRetention, Arc<BucketPartition>) {
        let are_headers_read = state != ShardState::NotLoaded;
        let damage = (state == ShardState::DamagedPartition).then(|| Arc::from("damaged"));

        let segment = |(index, hour): (usize, &u32)| {
            let start = index as i64 * OFFSETS_PER_SEGMENT;
            let prefix = prefix(*hour);
            let row = SegmentRow { bytes: SEGMENT_BYTES, ..SegmentRow::empty(prefix, start + OFFSETS_PER_SEGMENT) };
            BucketSegment { start, row }
        };
        let id = PartitionId { topic: Uuid::from_u128(1), index: 0 };
        let row = PartitionRow { id, is_set_aside: false, log_start: 0, moves: RowMoves::default() };
        let segments = hours.iter().enumerate().map(segment).collect();
        let partition = Arc::new(BucketPartition::new(0, row, segments, damage));
        let registry = Arc::new(PartitionRegistry::default());
        let mut partitions = ShardPartitions {
            next_number: 2,
            are_headers_read,
            writer_epoch: WRITER_EPOCH,
            ..ShardPartitions::default()
        };
        partitions.by_number.insert(0, partition.clone());
        *registry.write() = partitions;
        let clock = ClusterClock::new(Arc::new(ManualClock::at(9 * HOUR)));
        (ShardRetention { registry, clock }, partition)
    }

    #[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
    struct LiveBytes {
        hour: u32,
        bytes: u64,
    }

    fn live_bytes(retention: &ShardRetention) -> Option<Vec<LiveBytes>> {
        let by_prefix = retention.live_bytes(WRITER_EPOCH)?;
        let mut live: Vec<_> =
            by_prefix.into_iter().map(|(prefix, bytes)| LiveBytes { hour: prefix.time_span, bytes }).collect();
        live.sort();
        Some(live)
    }

    #[test]
    fn live_bytes_are_those_above_the_log_start() {
        let segment_hours = [3, 5, 5, 9];
        let (retention, partition) = loaded_shard(&segment_hours);
        let one_segment_at = |hour| LiveBytes { hour, bytes: SEGMENT_BYTES };
        let two_segments_at = |hour| LiveBytes { hour, bytes: 2 * SEGMENT_BYTES };
        assert_eq!(live_bytes(&retention), Some(vec![one_segment_at(3), two_segments_at(5), one_segment_at(9)]));

        let middle_of_third_segment = 2 * OFFSETS_PER_SEGMENT + OFFSETS_PER_SEGMENT / 2;
        partition.advance_durable_log_start(middle_of_third_segment);
        assert_eq!(
            live_bytes(&retention),
            Some(vec![one_segment_at(5), one_segment_at(9)]),
            "a partly deleted segment counts as a whole"
        );

        let log_end = partition.log.lock().end();
        partition.advance_durable_log_start(log_end);
        assert_eq!(live_bytes(&retention), Some(vec![]));
    }

    #[test]
    fn foreign_segments_are_not_live_bytes() {
        let segment_hours = [3, 5];
        let (retention, partition) = loaded_shard(&segment_hours);
        partition.log.lock().segments[0].row.home = Some(SegmentHome { shard: 2, number: 0 });
        assert_eq!(live_bytes(&retention), Some(vec![LiveBytes { hour: 5, bytes: SEGMENT_BYTES }]));
    }

    #[test]
    fn time_spans_end_except_for_classes_without_them() {
        let (retention, _) = loaded_shard(&[]);
        assert!([3, 8].iter().all(|hour| retention.is_time_span_over(prefix(*hour))));
        assert!(!retention.is_time_span_over(prefix(9)));
        for class in [RetentionClass::META, RetentionClass::COMPACTED] {
            assert!(!retention.is_time_span_over(SegmentPrefix { class, time_span: 0 }));
        }
    }

    #[test]
    fn nothing_is_dropped_before_all_partitions_are_known() {
        assert_eq!(live_bytes(&shard(&[], ShardState::NotLoaded).0), None);
        assert_eq!(live_bytes(&shard(&[3], ShardState::DamagedPartition).0), None);
        assert_eq!(loaded_shard(&[3]).0.live_bytes(WRITER_EPOCH + 1), None, "another owner has written");
        assert!(!shard(&[], ShardState::NotLoaded).0.is_deleted(1, 5));
    }
}
