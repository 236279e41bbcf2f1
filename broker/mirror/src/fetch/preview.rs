//! Previews a mirror's stop, the point in time up to which it copies.
//!
//! A partition's *cut* is the offset at which its copy will end. Timestamps need not ascend, so records from before the stop can
//! lie behind the cut, and the preview warns of them. It reads only the batches near the cut.

use std::collections::{BTreeMap, HashSet};

use futures_util::{StreamExt, stream};
use kafka_protocol::protocol::StrBytes;
use lockgate_catalog::mirrors::Mirror;
use lockgate_common::extensions::{MirrorPartitionStatus, MirrorState, MirrorStatus};
use lockgate_log::records::RecordError;
use lockgate_log::store::Offset;
use tokio::time::{Instant, timeout_at};

use super::batches::{BatchKind, SourceBatch, SourceBatches};
use super::cursor::SourceBounds;
use super::limits::{MIRROR_PARTITION_FETCH_BYTES, PREVIEW_OFFSETS, PREVIEW_TIME};
use super::replica::Failure;
use super::session::{FetchKey, FetchPosition, sessionless_request};
use super::stop::{Stop, each_record};
use crate::source::{OffsetQuery, Source, SourceError, SourceMetadata};

/// Maximum number of partitions that are read at the same time. Each has a connection, and a response in memory.
const JOBS: usize = 4;
const SHOWN_WARNINGS: usize = 20;
const FETCH_WAIT_MS: i32 = 1_000;

/// Where the stop ends one partition, and what that leaves out.
#[derive(Default)]
struct Cut {
    end: Offset,
    source_end: Offset,
    /// Records behind the end that are not later than the stop.
    earlier_records: u64,
    /// The offset after the last of those records.
    earlier_until: Offset,
    /// Transactions with records before the end that commit after the stop.
    transactions: u64,
}

impl Cut {
    fn add_warnings(&self, name: &str, partition: i32, warnings: &mut Vec<String>) {
        let Self { end, earlier_records: records, earlier_until: until, transactions, .. } = *self;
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
    cut: Cut,
    /// The end, once a batch has shown it.
    end: Option<Offset>,
    /// The producers with an open transaction that has records before the end.
    open: HashSet<i64>,
}

impl CutSearch {
    fn visit(&mut self, batch: &SourceBatch<'_>, from: Offset, stop: Stop) -> Result<(), RecordError> {
        let end_in_batch = stop.in_batch(batch, from)?;
        self.end = self.end.or(end_in_batch);

        let producer = batch.header.producer_id;
        let is_transactional = batch.header.attributes.transactional();
        match (batch.kind, self.end) {
            (BatchKind::Control, _) => {
                let was_open = self.open.remove(&producer);
                if was_open && batch.header.max_timestamp > stop.at_ms {
                    self.cut.transactions += 1;
                }
            }
            (BatchKind::Records, None) if is_transactional => {
                self.open.insert(producer);
            }
            (BatchKind::Records, Some(end)) if !is_transactional && stop.offset.is_none() => {
                each_record(batch, |offset, timestamp| {
                    if offset >= end && timestamp <= stop.at_ms {
                        self.cut.earlier_records += 1;
                        self.cut.earlier_until = offset + 1;
                    }
                })?;
            }
            _ => {}
        }
        Ok(())
    }
}

/// Adds the partitions to the topics of a new mirror's status, and warnings. Does nothing without a stop.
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
            jobs.push(async move { ((name, index), find_cut(source, metadata, (name.clone(), index), stop).await) });
        }
    }

    let count = jobs.len();
    let mut cuts = BTreeMap::new();
    let mut jobs = stream::iter(jobs).buffer_unordered(JOBS);
    // The loop ends after the last job or at the deadline. Partitions without a result are counted in a warning below.
    while let Ok(Some((partition, cut))) = timeout_at(deadline, jobs.next()).await {
        if let Ok(cut) = cut {
            cuts.insert(partition, cut);
        }
    }

    let mut warnings = Vec::new();
    for (name, topic) in names.iter().zip(topics) {
        for partition in 0..topic.partition_count {
            let mut shown = MirrorPartitionStatus { partition, ..Default::default() };
            if let Some(cut) = cuts.get(&(name, partition)) {
                shown.end = Some(cut.end);
                shown.source_end = Some(cut.source_end);
                cut.add_warnings(name, partition, &mut warnings);
            }
            topic.partitions.push(shown);
        }
    }

    let hidden = warnings.len().saturating_sub(SHOWN_WARNINGS);
    status.warnings.extend(warnings.into_iter().take(SHOWN_WARNINGS));
    if hidden > 0 {
        status.warnings.push(format!("{hidden} more warnings about the stop are not shown"));
    }
    let unknown = count - cuts.len();
    if unknown > 0 {
        status.warnings.push(format!("the ends of {unknown} partitions could not be read in time"));
    }
    Ok(())
}

async fn find_cut(
    source: &Source,
    metadata: &SourceMetadata,
    partition: (String, i32),
    stop: Stop,
) -> Result<Cut, Failure> {
    let log_start = list_offset(source, metadata, &partition, OffsetQuery::LogStart).await?.unwrap_or(0);
    let source_end = list_offset(source, metadata, &partition, OffsetQuery::HighWatermark).await?.unwrap_or(0);
    let after_stop = OffsetQuery::Timestamp(stop.at_ms.saturating_add(1));
    let first_late = list_offset(source, metadata, &partition, after_stop).await?;
    let estimated_cut = stop.offset.or(first_late).unwrap_or(source_end).min(source_end);

    let (topic, index) = partition;
    let connection = source.connection(metadata.leader(&topic, index).unwrap_or_default());
    let key = FetchKey { topic: StrBytes::from(topic), index };

    let mut search = CutSearch::default();
    let mut position = (estimated_cut - PREVIEW_OFFSETS).max(log_start);
    let until = estimated_cut.saturating_add(PREVIEW_OFFSETS);
    while position < until.min(source_end) {
        let at = FetchPosition { topic_id: None, leader_epoch: None, offset: position };
        let request = sessionless_request([(&key, &at)], MIRROR_PARTITION_FETCH_BYTES).with_max_wait_ms(FETCH_WAIT_MS);
        let by_topic_id = false;
        let response = connection.fetch(&request, by_topic_id).await?;
        let data = response.responses.first().and_then(|topic| topic.partitions.first());
        let data = data.filter(|data| data.error_code == 0).ok_or(Failure::Deleted(position))?;

        let aborted = data.aborted_transactions.iter().flatten().map(|it| (it.producer_id.0, it.first_offset));
        let records = data.records.as_deref().unwrap_or_default();
        let from = position;
        for batch in SourceBatches::new(records, aborted, from..SourceBounds::of(data).last_stable) {
            let batch = batch.map_err(|error| Failure::Batch(position, error))?;
            position = position.max(batch.offsets().end);
            search.visit(&batch, from, stop).map_err(|error| Failure::Records(from, error))?;
        }
        if position == from {
            break;
        }
    }

    let end = match search.end {
        Some(end) => end,
        None if position < source_end => estimated_cut,
        None => source_end,
    };
    Ok(Cut { end, source_end, ..search.cut })
}

async fn list_offset(
    source: &Source,
    metadata: &SourceMetadata,
    partition: &(String, i32),
    query: OffsetQuery,
) -> Result<Option<Offset>, SourceError> {
    source.list_offsets(metadata, std::slice::from_ref(partition), query).await.remove(0)
}
