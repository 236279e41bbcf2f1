//! Finds the last record of a mirrored partition, and compares it with the source. After a restart of this broker, only this can
//! show that the source's log was truncated or recreated and has grown again.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;

use bytes::Bytes;
use lockgate_log::header::{BatchHeader, RecordBatches};
use lockgate_log::records::{self, RecordError};
use lockgate_log::store::Offset;
use lockgate_log::{LogError, Partition, read_slice};

use super::batches::{BatchKind, SourceBatch};

/// Bytes that the search for the last record reads at a time, unless a batch is larger.
const SEARCH_READ_BYTES: usize = 64 << 10;

/// A record's offset and timestamp, and a hash of its key, value and headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LastRecord {
    pub(super) offset: Offset,
    pub(super) timestamp: i64,
    hash: u64,
}

struct LocalBatch {
    header: BatchHeader,
    bytes: Bytes,
}

/// A batch that the search has found, which need not be the last one, because a read is limited in size.
struct Candidate {
    batch: LocalBatch,
    /// The offsets after the batch that may still have records.
    unsearched: Range<Offset>,
}

impl LastRecord {
    /// Finds the last record in a range of offsets.
    ///
    /// The log can only be read forwards, and may end in any number of offsets without records. So the search steps back
    /// exponentially until it finds a record, and then bisects the offsets after that record. If the last record of `0..100`
    /// has offset 94:
    ///
    /// | unsearched     | reads from     | finds     |
    /// | -------------- | -------------- | --------- |
    /// | `0..100`       | 99 (1 back)    | nothing   |
    /// | `0..99`        | 97 (2 back)    | nothing   |
    /// | `0..97`        | 93 (4 back)    | record 94 |
    /// | `95..97`       | 96 (the half)  | nothing   |
    /// | `95..96`       | 95 (the half)  | nothing   |
    pub(super) async fn find(log: &Partition, offsets: Range<Offset>) -> Result<Option<Self>, LogError> {
        let Some(candidate) = step_back_to_records(log, offsets).await? else { return Ok(None) };
        let batch = bisect_to_last_batch(log, candidate).await?;

        let mut last_record = None;
        hash_records(&batch.header, &batch.bytes, |record| last_record = Some(record))?;
        Ok(last_record)
    }

    /// The first of the `mirrored_offsets` at which a batch of the source contradicts the local log, or `None` if there is none.
    ///
    /// If this record has offset 94, and the local log ends at 100:
    ///
    /// | the source has                              | contradiction                                             |
    /// | ------------------------------------------- | --------------------------------------------------------- |
    /// | the same record at 94                       | no                                                        |
    /// | no record at 94                             | no: the source may have compacted it                      |
    /// | another or aborted record, or marker, at 94 | yes                                                       |
    /// | a committed record in `95..100`             | yes, unless local compaction may have removed a tombstone |
    pub(super) fn difference(
        &self,
        batch: &SourceBatch<'_>,
        mirrored_offsets: Range<Offset>,
        is_compacted: impl FnOnce() -> bool,
    ) -> Result<Option<Offset>, RecordError> {
        match batch.kind {
            BatchKind::Empty => Ok(None),
            BatchKind::Aborted | BatchKind::Control => {
                let takes_place_of_record = batch.offsets().contains(&self.offset);
                if takes_place_of_record { Ok(Some(self.offset)) } else { Ok(None) }
            }
            BatchKind::Records => self.difference_in_records(batch, mirrored_offsets, is_compacted),
        }
    }

    fn difference_in_records(
        &self,
        batch: &SourceBatch<'_>,
        mirrored_offsets: Range<Offset>,
        is_compacted: impl FnOnce() -> bool,
    ) -> Result<Option<Offset>, RecordError> {
        let mut record_at_same_offset_differs = false;
        let mut first_offset_missing_here = None;
        hash_records(&batch.header, &batch.bytes, |source_record| {
            if source_record.offset == self.offset && source_record != *self {
                record_at_same_offset_differs = true;
            }
            if source_record.offset > self.offset && mirrored_offsets.contains(&source_record.offset) {
                first_offset_missing_here.get_or_insert(source_record.offset);
            }
        })?;

        if record_at_same_offset_differs {
            return Ok(Some(self.offset));
        }
        let Some(missing_offset) = first_offset_missing_here else { return Ok(None) };
        let may_be_removed_tombstone = is_compacted();
        if may_be_removed_tombstone { Ok(None) } else { Ok(Some(missing_offset)) }
    }
}

/// Searches backwards from the end, in steps that double. Returns `None` if the offsets have no records.
async fn step_back_to_records(log: &Partition, mut unsearched: Range<Offset>) -> Result<Option<Candidate>, LogError> {
    let mut step = 1_i64;
    while !unsearched.is_empty() {
        let read_from = unsearched.end.saturating_sub(step).max(unsearched.start);
        if let Some(candidate) = read_candidate(log, read_from..unsearched.end).await? {
            return Ok(Some(candidate));
        }
        unsearched.end = read_from;
        step = step.saturating_mul(2);
    }
    Ok(None)
}

async fn bisect_to_last_batch(log: &Partition, mut candidate: Candidate) -> Result<LocalBatch, LogError> {
    while !candidate.unsearched.is_empty() {
        let Range { start, end } = candidate.unsearched;
        let middle = start + (end - start) / 2;
        match read_candidate(log, middle..end).await? {
            Some(later_candidate) => candidate = later_candidate,
            None => candidate.unsearched.end = middle,
        }
    }
    Ok(candidate.batch)
}

async fn read_candidate(log: &Partition, offsets: Range<Offset>) -> Result<Option<Candidate>, LogError> {
    let Some(batch) = read_until_records(log, offsets.clone()).await? else { return Ok(None) };
    let next_offset = batch.header.last_offset().max(offsets.start) + 1;
    Ok(Some(Candidate { batch, unsearched: next_offset..offsets.end }))
}

/// Reads until it has found a batch with records, and returns the last such batch of that read.
/// Returns `None` if these offsets have no records.
async fn read_until_records(log: &Partition, mut offsets: Range<Offset>) -> Result<Option<LocalBatch>, LogError> {
    while !offsets.is_empty() {
        let slice = log.read_to_log_end(offsets.start, SEARCH_READ_BYTES).await?;
        let next_offset = slice.next_offset;
        let bytes = read_slice(slice).await?;

        let last_batch = last_batch_with_records(&bytes)?;
        if last_batch.is_some() {
            return Ok(last_batch);
        }

        let has_advanced = next_offset > offsets.start;
        if !has_advanced {
            break;
        }
        offsets.start = next_offset;
    }
    Ok(None)
}

fn last_batch_with_records(bytes: &Bytes) -> Result<Option<LocalBatch>, RecordError> {
    let mut last_batch = None;
    for batch in RecordBatches::new(bytes) {
        let (header, batch) = batch.map_err(RecordError::from)?;
        if header.count > 0 && !header.attributes.control() {
            last_batch = Some(LocalBatch { header, bytes: bytes.slice_ref(batch) });
        }
    }
    Ok(last_batch)
}

/// Calls `visit` with the offset, timestamp and hash of each record of a batch.
fn hash_records(header: &BatchHeader, batch: &[u8], mut visit: impl FnMut(LastRecord)) -> Result<(), RecordError> {
    let mut buffer = Vec::new();
    for record in records::views(records::plain(header, batch, &mut buffer)?, header.count) {
        let record = record?;
        let mut hasher = DefaultHasher::new();
        (record.key, record.value).hash(&mut hasher);
        for record_header in record.each_header() {
            record_header.hash(&mut hasher);
        }

        visit(LastRecord {
            offset: header.offset(record.offset_delta),
            timestamp: header.timestamp(record.timestamp_delta),
            hash: hasher.finish(),
        });
    }
    Ok(())
}
