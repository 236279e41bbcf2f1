//! Previews a mirror's stop.
//!
//! Timestamps need not ascend, so records from before the stop can have offsets after a partition's [`Cut`]. They are not copied,
//! and the preview warns of them. It reads only the batches near the cut.
//!
//! For example, with a stop at 12:00:
//!
//! | offset    | 40    | 41    | 42    | 43    |
//! | --------- | ----- | ----- | ----- | ----- |
//! | timestamp | 11:58 | 12:01 | 11:59 | 12:02 |
//!
//! The cut is 41, so the copy's last record is 40. Record 42 is an *earlier record*: it is from before the stop, but left out.
//! The warning suggests a stop at offset 43, which includes it.

use std::collections::{BTreeMap, HashSet};
use std::ops::Range;

use futures_util::{StreamExt, stream};
use kafka_protocol::protocol::StrBytes;
use lockgate_catalog::mirrors::Mirror;
use lockgate_extensions::{MirrorPartitionStatus, MirrorState, MirrorStatus, MirrorTopicStatus};
use lockgate_log::records::RecordError;
use lockgate_log::store::Offset;
use tokio::time::{Instant, timeout_at};

use super::batches::{BatchKind, SourceBatch, SourceBatches};
use super::cursor::SourceBounds;
use super::limits::{MIRROR_PARTITION_FETCH_BYTES, PREVIEW_OFFSETS, PREVIEW_TIME};
use super::replica::Failure;
use super::session::{FetchKey, FetchPosition, sessionless_request};
use super::stop::{Stop, each_record};
use crate::source::{OffsetQuery, ResponseError, Source, SourceError, SourceMetadata};

/// Maximum number of partitions that are read at the same time. Each has a connection, and a response in memory.
const JOBS: usize = 4;
const MAX_SHOWN_WARNINGS: usize = 20;
const FETCH_WAIT_MS: i32 = 1_000;

/// The offset at which the stop ends one partition, and the records and transactions that the copy will lack.
struct Cut {
    end: Offset,
    /// The source's high watermark.
    source_end: Offset,
    omissions: Omissions,
}

#[derive(Default)]
struct Omissions {
    /// The number of records from the cut on whose timestamps are not later than the stop.
    earlier_records: u64,
    /// The offset after the last of those records.
    earlier_until: Offset,
    /// The number of transactions that have records before the cut, but commit after the stop.
    late_transactions: u64,
}

impl Cut {
    fn add_warnings(&self, name: &str, partition: i32, warnings: &mut Vec<String>) {
        let end = self.end;
        let Omissions { earlier_records: records, earlier_until: until, late_transactions: transactions } =
            self.omissions;
        if records > 0 {
            warnings.push(format!(
                "partition {partition} of topic '{name}' ends at offset {end}, and omits at least {records} earlier records \
                 behind it; a stop at the offset {name}:{partition}={until} includes them"
            ));
        }
        if transactions > 0 {
            warnings.push(format!(
                "partition {partition} of topic '{name}' omits at least {transactions} transactions that commit after the stop"
            ));
        }
    }
}

/// Finds a partition's cut in its batches, which it visits in ascending order.
#[derive(Default)]
struct CutSearch {
    omissions: Omissions,
    /// The offset up to which the log has been read.
    position: Offset,
    /// The offset of the cut, once a batch has reached the stop.
    end: Option<Offset>,
    /// The producers with an open transaction that has records before the end.
    open_producers: HashSet<i64>,
}

impl CutSearch {
    /// Looks for the cut in the next batch, and counts the records and transactions that the stop leaves out.
    fn visit(&mut self, batch: &SourceBatch<'_>, fetch_offset: Offset, stop: Stop) -> Result<(), RecordError> {
        self.position = self.position.max(batch.offsets().end);

        let end_in_batch = stop.in_batch(batch, fetch_offset)?;
        if self.end.is_none() {
            self.end = end_in_batch;
        }

        match batch.kind {
            BatchKind::Control => self.visit_marker(batch, stop),
            BatchKind::Records => self.visit_records(batch, stop)?,
            BatchKind::Empty | BatchKind::Aborted => {}
        }
        Ok(())
    }

    /// Counts the marker's transaction if it has records before the cut, but commits after the stop.
    fn visit_marker(&mut self, marker: &SourceBatch<'_>, stop: Stop) {
        let was_open = self.open_producers.remove(&marker.header.producer_id);
        if was_open && marker.header.max_timestamp > stop.at_ms {
            self.omissions.late_transactions += 1;
        }
    }

    fn visit_records(&mut self, batch: &SourceBatch<'_>, stop: Stop) -> Result<(), RecordError> {
        let is_transactional = batch.header.attributes.transactional();
        let Some(end) = self.end else {
            // Before the cut, transactions are tracked until their markers show when they commit.
            if is_transactional {
                self.open_producers.insert(batch.header.producer_id);
            }
            return Ok(());
        };

        // The records' own timestamps do not count in a transaction, or if the user has chosen the cut's offset.
        if is_transactional || stop.offset.is_some() {
            return Ok(());
        }
        self.count_earlier_records(batch, end, stop)
    }

    /// Counts the records from the offset `end` on that are left out although they are not later than the stop.
    fn count_earlier_records(&mut self, batch: &SourceBatch<'_>, end: Offset, stop: Stop) -> Result<(), RecordError> {
        each_record(batch, |offset, timestamp| {
            if offset >= end && timestamp <= stop.at_ms {
                self.omissions.earlier_records += 1;
                self.omissions.earlier_until = offset + 1;
            }
        })
    }
}

/// Adds each partition's cut to a new mirror's status, with warnings about omitted records. Does nothing without a stop.
pub(crate) async fn preview(mirror: &Mirror, source: &Source, status: &mut MirrorStatus) -> Result<(), SourceError> {
    let Some(at_ms) = mirror.stop_at_ms() else { return Ok(()) };
    let topics = Vec::from_iter(status.topics.iter_mut().filter(|topic| topic.state != MirrorState::Skipped));
    let names = Vec::from_iter(topics.iter().map(|topic| topic.source_name.clone()));
    let metadata = source.metadata(Some(&names)).await?;

    let deadline = Instant::now() + PREVIEW_TIME;
    let mut jobs = Vec::new();
    for (name, topic) in names.iter().zip(&topics) {
        for index in 0..topic.partition_count {
            let stop = Stop { at_ms, offset: mirror.spec.stop_offset(name, index) };
            let metadata = &metadata;
            jobs.push(async move {
                let cut = find_cut(source, metadata, (name.clone(), index), stop).await;
                let partition = (name, index);
                (partition, cut)
            });
        }
    }

    let partition_count = jobs.len();
    let mut cuts = BTreeMap::new();
    let mut jobs = stream::iter(jobs).buffer_unordered(JOBS);
    // The loop ends after the last job or at the deadline. Partitions without a result are counted in a warning below.
    while let Ok(Some((partition, result))) = timeout_at(deadline, jobs.next()).await {
        if let Ok(cut) = result {
            cuts.insert(partition, cut);
        }
    }

    let mut warnings = Vec::new();
    for (name, topic) in names.iter().zip(topics) {
        for partition in 0..topic.partition_count {
            add_partition_status(topic, partition, cuts.get(&(name, partition)), &mut warnings);
        }
    }

    show_warnings(status, warnings, partition_count - cuts.len());
    Ok(())
}

/// Adds a partition to its topic's status, and collects its warnings. `cut` is `None` if the partition could not be read.
fn add_partition_status(topic: &mut MirrorTopicStatus, partition: i32, cut: Option<&Cut>, warnings: &mut Vec<String>) {
    let mut partition_status = MirrorPartitionStatus { partition, ..Default::default() };
    if let Some(cut) = cut {
        partition_status.end = Some(cut.end);
        partition_status.source_end = Some(cut.source_end);
        cut.add_warnings(&topic.source_name, partition, warnings);
    }
    topic.partitions.push(partition_status);
}

/// Adds the first warnings to the status, and says how many warnings and partitions are missing from it.
fn show_warnings(status: &mut MirrorStatus, warnings: Vec<String>, unread_partitions: usize) {
    let hidden_warnings = warnings.len().saturating_sub(MAX_SHOWN_WARNINGS);
    status.warnings.extend(warnings.into_iter().take(MAX_SHOWN_WARNINGS));
    if hidden_warnings > 0 {
        status.warnings.push(format!("{hidden_warnings} more warnings about the stop are not shown"));
    }
    if unread_partitions > 0 {
        status.warnings.push(format!("the ends of {unread_partitions} partitions could not be read in time"));
    }
}

/// Estimates a partition's cut with ListOffsets, and then reads the batches around the estimate to find the exact one.
async fn find_cut(
    source: &Source,
    metadata: &SourceMetadata,
    partition: (String, i32),
    stop: Stop,
) -> Result<Cut, Failure> {
    let log_start = list_offset(source, metadata, &partition, OffsetQuery::LogStart).await?.unwrap_or(0);
    let source_end = list_offset(source, metadata, &partition, OffsetQuery::HighWatermark).await?.unwrap_or(0);
    let after_stop = OffsetQuery::Timestamp(stop.at_ms.saturating_add(1));
    let first_offset_after_stop = list_offset(source, metadata, &partition, after_stop).await?;
    // A configured stop offset takes precedence over the time. If neither gives an offset, the whole log is copied.
    let estimated_cut = stop.offset.or(first_offset_after_stop).unwrap_or(source_end).min(source_end);

    let read_from = (estimated_cut - PREVIEW_OFFSETS).max(log_start);
    let read_until = estimated_cut.saturating_add(PREVIEW_OFFSETS).min(source_end);
    let search = search_offsets(source, metadata, partition, read_from..read_until, stop).await?;

    let end = match search.end {
        Some(end) => end,
        // No batch has reached the stop, but the search has not read to the end of the log.
        None if search.position < source_end => estimated_cut,
        None => source_end,
    };
    Ok(Cut { end, source_end, omissions: search.omissions })
}

/// Fetches and visits the batches of these offsets. Ends early if a fetch brings no further batch.
async fn search_offsets(
    source: &Source,
    metadata: &SourceMetadata,
    partition: (String, i32),
    offsets: Range<Offset>,
    stop: Stop,
) -> Result<CutSearch, Failure> {
    let (topic, index) = partition;
    let Some(leader) = metadata.leader(&topic, index) else {
        let what = format!("Metadata for {topic}-{index}");
        return Err(SourceError::Refused { what, error: ResponseError::LeaderNotAvailable }.into());
    };
    let connection = source.connection(leader);
    let key = FetchKey { topic: StrBytes::from(topic), index };

    let mut search = CutSearch { position: offsets.start, ..CutSearch::default() };
    while search.position < offsets.end {
        let fetch_offset = search.position;
        let fetch_position = FetchPosition { topic_id: None, leader_epoch: None, offset: fetch_offset };
        let request = sessionless_request([(&key, &fetch_position)], MIRROR_PARTITION_FETCH_BYTES)
            .with_max_wait_ms(FETCH_WAIT_MS);
        let response = connection.fetch_by_name(&request).await?;
        let data = response.responses.first().and_then(|topic| topic.partitions.first());
        // The kind of failure does not matter: `preview` only counts the partition as unread.
        let data = data.filter(|data| data.error_code == 0).ok_or(Failure::Deleted(fetch_offset))?;

        for batch in SourceBatches::of_response(data, fetch_offset..SourceBounds::of(data).last_stable) {
            let batch = batch.map_err(|error| Failure::Batch(search.position, error))?;
            search.visit(&batch, fetch_offset, stop).map_err(|error| Failure::Records(fetch_offset, error))?;
        }
        let has_advanced = search.position != fetch_offset;
        if !has_advanced {
            break;
        }
    }
    Ok(search)
}

async fn list_offset(
    source: &Source,
    metadata: &SourceMetadata,
    partition: &(String, i32),
    query: OffsetQuery,
) -> Result<Option<Offset>, SourceError> {
    source.list_offsets(metadata, std::slice::from_ref(partition), query).await.remove(0)
}
