//! Decides at which offset a mirror continues to copy a partition. It compares the offsets and leader epochs of the source's
//! leader with the local log. This runs again after each failure.
//!
//! Offsets that the source has deleted before they were copied become a gap in the local log.
//!
//! For example, if the local log has records and ends at offset 100:
//!
//! | the source's log | result                                                                                 |
//! | ---------------- | -------------------------------------------------------------------------------------- |
//! | `0..150`         | The cursor begins at the last local record, to compare it, and then copies from 100.   |
//! | `120..150`       | The offsets `100..120` are reported as lost and become a gap. Copying resumes at 120.  |
//! | `0..80`          | The attempt fails. If the source stays that short, it counts as truncated.             |

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use futures_util::{StreamExt, future, stream};
use lockgate_log::store::Offset;
use lockgate_log::{LogError, Partition};

use super::context::MirrorContext;
use super::cursor::{Cursor, SourceBounds};
use super::last_record::LastRecord;
use super::replica::{CachedLastRecord, Failure, MirroredEpoch, Replica};
use super::stop::Markers;
use crate::source::{EpochQuery, OffsetQuery, Source, SourceError, SourceMetadata};

/// Maximum number of local partitions that are read or flushed at the same time. Each holds one batch in memory.
const LOCAL_JOBS: usize = 32;

/// The answers of the source's leader about its log of one partition. An offset is `None` if the leader has named none.
struct LeaderLog {
    leader_epoch: Option<i32>,
    log_start: Result<Option<Offset>, SourceError>,
    high_watermark: Result<Option<Offset>, SourceError>,
    /// Where the leader epoch of the last mirrored batch ends. It is asked for only if the leader has changed since, and is
    /// `Ok(None)` otherwise.
    epoch_end: Result<Option<Offset>, SourceError>,
}

/// Opens a cursor for each partition. Partitions that fail are queued for another attempt.
pub(super) async fn open_cursors(
    mirror: &Arc<MirrorContext>,
    source: &Source,
    metadata: &SourceMetadata,
    replicas: Vec<Replica>,
) -> Vec<Cursor> {
    let leader_logs = ask_leader(source, metadata, &replicas).await;
    let jobs: Vec<_> = replicas
        .into_iter()
        .zip(leader_logs)
        .map(|(replica, leader_log)| open(Arc::clone(mirror), replica, leader_log))
        .collect();
    stream::iter(jobs).buffer_unordered(LOCAL_JOBS).filter_map(future::ready).collect().await
}

pub(super) fn leader_epoch(metadata: &SourceMetadata, replica: &Replica) -> Option<i32> {
    metadata.partition(replica.key.topic.as_str(), replica.key.index)?.leader_epoch
}

/// Returns one answer for each replica, in the same order.
async fn ask_leader(source: &Source, metadata: &SourceMetadata, replicas: &[Replica]) -> Vec<LeaderLog> {
    let partitions: Vec<_> = replicas.iter().map(Replica::source_partition).collect();

    // Only the partitions that have a new leader epoch are asked where the old one ends.
    let mut asked_indexes = Vec::new();
    let mut epoch_queries = Vec::new();
    for (index, replica) in replicas.iter().enumerate() {
        if let Some(query) = epoch_query(metadata, replica) {
            asked_indexes.push(index);
            epoch_queries.push(query);
        }
    }

    let (log_starts, high_watermarks, epoch_ends) = tokio::join!(
        source.list_offsets(metadata, &partitions, OffsetQuery::LogStart),
        source.list_offsets(metadata, &partitions, OffsetQuery::HighWatermark),
        source.epoch_ends(metadata, &epoch_queries),
    );

    let mut epoch_end_by_index: HashMap<_, _> = asked_indexes.into_iter().zip(epoch_ends).collect();
    log_starts
        .into_iter()
        .zip(high_watermarks)
        .enumerate()
        .map(|(index, (log_start, high_watermark))| LeaderLog {
            leader_epoch: leader_epoch(metadata, &replicas[index]),
            log_start,
            high_watermark,
            epoch_end: epoch_end_by_index.remove(&index).unwrap_or(Ok(None)),
        })
        .collect()
}

/// Asks where the epoch of the last mirrored batch ends. Returns `None` unless the source is known to have a newer epoch.
fn epoch_query(metadata: &SourceMetadata, replica: &Replica) -> Option<EpochQuery> {
    let mirrored_epoch = replica.last_epoch?.epoch;
    let current_epoch = leader_epoch(metadata, replica)?;
    if current_epoch <= mirrored_epoch {
        return None;
    }
    Some(EpochQuery {
        topic: replica.key.topic.to_string(),
        partition: replica.key.index,
        leader_epoch: mirrored_epoch,
    })
}

/// Opens the cursor of one partition. After a failure, queues the partition for another attempt and returns `None`.
async fn open(mirror: Arc<MirrorContext>, mut replica: Replica, leader: LeaderLog) -> Option<Cursor> {
    let leader_epoch = leader.leader_epoch;
    let AlignedLog { log, end, last_record, source } = match align(&mirror, &mut replica, leader).await {
        Ok(aligned_log) => aligned_log,
        Err(failure) => {
            mirror.fail(replica, &failure);
            return None;
        }
    };

    // The last local record is fetched again, to compare it with the source's.
    let position = match last_record {
        Some(record) => record.offset.clamp(source.log_start, end),
        None => end,
    };
    Some(Cursor {
        replica,
        log,
        leader_epoch,
        position,
        local_end: end,
        initial_local_end: end,
        last_record,
        last_timestamp_ms: last_record.map(|last| last.timestamp),
        markers: Markers::default(),
        batch_awaiting_marker: None,
        source_bounds: source,
        has_response: false,
        stop_offset: None,
        position_at_last_check: position,
        stalled_checks: 0,
    })
}

/// A local log whose end is within the source's bounds.
struct AlignedLog {
    log: Arc<Partition>,
    end: Offset,
    last_record: Option<LastRecord>,
    source: SourceBounds,
}

/// Checks that the source has not lost mirrored records, and moves the local log past the offsets that the source has deleted.
async fn align(mirror: &MirrorContext, replica: &mut Replica, leader: LeaderLog) -> Result<AlignedLog, Failure> {
    let source_start = leader.log_start?.unwrap_or(0);
    let source_end = leader.high_watermark?.unwrap_or(0);
    let log = mirror.broker.cluster.partition(&replica.topic, replica.key.index)?;
    let local_bounds = log.bounds();
    let local_start = local_bounds.log_start;
    let local_end = local_bounds.log_end;

    check_epoch_end(replica, leader.epoch_end, local_end)?;
    replica.check_source_end(source_end, local_end, mirror.broker.timing.truncation_delay)?;
    if source_start > source_end {
        // The two offsets come from separate requests, so they can contradict each other. The next attempt asks again.
        return Err(Failure::Deleted(source_start));
    }

    let last_record = find_last_record(replica, &log, local_start..local_end).await?;

    let are_next_offsets_deleted = source_start > local_end;
    if are_next_offsets_deleted && deletion_is_loss(mirror, replica, local_end) {
        mirror.note_loss(replica, local_end, source_start).await?;
    }

    // An empty local log takes over the source's log start offset. One that has had records may have copied offsets of groups, and
    // its start must not overtake them.
    let is_local_log_empty = last_record.is_none();
    let may_have_offsets = local_start > 0 && mirror.copies_groups();
    let end_before_gap = if is_local_log_empty && local_start < source_start && !may_have_offsets {
        start_log_at(mirror, Arc::clone(&log), source_start).await?
    } else {
        local_end
    };
    if are_next_offsets_deleted {
        // A log that still ends below the source's start gets a gap up to there. The leader epoch of a gap is not known.
        log.advance_to(end_before_gap, source_start)?;
        replica.last_epoch = None;
    }

    replica.status.lock().source_end = Some(source_end);
    // The last stable offset is not known before the first response, so the log start offset stands in for it.
    let source = SourceBounds { log_start: source_start, last_stable: source_start, high_watermark: source_end };
    Ok(AlignedLog { log, end: local_end.max(source_start), last_record, source })
}

/// Searches the local log for its last record. An earlier attempt's result is reused if nothing was appended since.
async fn find_last_record(
    replica: &mut Replica,
    log: &Partition,
    offsets: Range<Offset>,
) -> Result<Option<LastRecord>, LogError> {
    let log_end = offsets.end;
    if let Some(cache) = replica.last_record
        && cache.log_end == log_end
    {
        return Ok(cache.record);
    }

    let record = LastRecord::find(log, offsets).await?;
    replica.last_record = Some(CachedLastRecord { log_end, record });
    Ok(record)
}

/// Whether records count as lost if the source has deleted them before they were copied.
fn deletion_is_loss(mirror: &MirrorContext, replica: &Replica, local_end: Offset) -> bool {
    // Records that were gone before copying began do not count. `source_end` is set once an attempt has seen the source.
    let has_copying_begun = local_end > 0 || replica.status.lock().source_end.is_some();
    // Nor do those of a repartition topic, which Kafka Streams deletes as soon as it has processed them.
    has_copying_begun && !mirror.is_repartition_topic(replica)
}

/// Makes a local log without records begin at `log_start`, and returns its new end offset.
async fn start_log_at(mirror: &MirrorContext, log: Arc<Partition>, log_start: Offset) -> Result<Offset, LogError> {
    let logs = &mirror.broker.cluster.logs;
    // The change goes on even if this task is dropped. It has no result if it panics or the runtime stops.
    logs.run_to_completion(async move { log.start_at(log_start).await }).await.ok_or(LogError::NotLeader)?
}

/// Detects an election after which the source has lost records (KIP-320), also if compaction hides that from the
/// comparison of the last record.
///
/// For example, offsets up to 100 were copied in epoch 3, but the new leader says that epoch 3 ends at 90.
fn check_epoch_end(
    replica: &Replica,
    epoch_end: Result<Option<Offset>, SourceError>,
    local_end: Offset,
) -> Result<(), Failure> {
    if matches!(epoch_end, Err(SourceError::Unsupported { .. })) {
        return Ok(());
    }
    let Some(end_offset) = epoch_end? else { return Ok(()) };
    let Some(MirroredEpoch { epoch, fetched_until }) = replica.last_epoch else { return Ok(()) };

    // If the epoch ends within the mirrored offsets, the new leader lacks records that were copied from the old one.
    let mirrored_offsets = 0..fetched_until.min(local_end);
    if mirrored_offsets.contains(&end_offset) {
        let evidence = format!("leader epoch {epoch} ends at offset {end_offset}, below the mirrored end {local_end}");
        return Err(replica.truncated(&evidence));
    }
    Ok(())
}
