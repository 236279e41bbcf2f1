//! The last record of a local partition, and its comparison with the source. After a restart of this broker, only this comparison
//! can show that the source was truncated or recreated and has grown again.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;

use bytes::Bytes;
use lockgate_log::header::{BatchHeader, RecordBatches};
use lockgate_log::records::{self, RecordError};
use lockgate_log::store::Offset;
use lockgate_log::{LogError, Partition, read_slice};

use super::batches::{BatchKind, SourceBatch};

/// Bytes that the search for the last record reads at a time, unless a batch is larger.
const SEARCH_BYTES: usize = 64 << 10;

/// A record's offset and timestamp, and a hash of its key, value and headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LastRecord {
    pub(super) offset: Offset,
    pub(super) timestamp: i64,
    hash: u64,
}

impl LastRecord {
    /// Finds the last record in a range of offsets. The log may end in a gap of any size, so the search steps back exponentially
    /// until it finds a record, and then bisects the offsets after that record.
    pub(super) async fn find(log: &Partition, offsets: Range<Offset>) -> Result<Option<Self>, LogError> {
        let mut search_range = offsets;
        let mut step = 1_i64;
        let mut last_batch = None;
        while !search_range.is_empty() {
            let read_from = match last_batch {
                None => search_range.end.saturating_sub(step).max(search_range.start),
                Some(_) => search_range.start + (search_range.end - search_range.start) / 2,
            };
            step = step.saturating_mul(2);

            match read_until_records(log, read_from..search_range.end).await? {
                Some((header, batch)) => {
                    search_range.start = header.last_offset().max(read_from) + 1;
                    last_batch = Some((header, batch));
                }
                None => search_range.end = read_from,
            }
        }

        let Some((header, batch)) = last_batch else { return Ok(None) };
        let mut last_record = None;
        hash_records(&header, &batch, |record| last_record = Some(record))?;
        Ok(last_record)
    }

    /// The first of the `mirrored_offsets` at which a batch of the source contradicts the local log, or `None` if there is none.
    ///
    /// The batch contradicts the log if it has something else at this record's offset, or a later record that the log lacks.
    /// The latter is allowed if the topic `is_compacted`, because local compaction may have removed a tombstone there.
    /// Records that only the source lacks are no contradiction: it may have compacted them.
    pub(super) fn difference(
        &self,
        batch: &SourceBatch<'_>,
        mirrored_offsets: Range<Offset>,
        is_compacted: impl FnOnce() -> bool,
    ) -> Result<Option<Offset>, RecordError> {
        match batch.kind {
            BatchKind::Empty => Ok(None),
            BatchKind::Aborted | BatchKind::Control => {
                Ok(batch.offsets().contains(&self.offset).then_some(self.offset))
            }
            BatchKind::Records => {
                let mut differs = false;
                let mut first_missing_here = None;
                hash_records(&batch.header, &batch.bytes, |record| {
                    differs |= record.offset == self.offset && record != *self;
                    if record.offset > self.offset && mirrored_offsets.contains(&record.offset) {
                        first_missing_here.get_or_insert(record.offset);
                    }
                })?;

                if differs {
                    Ok(Some(self.offset))
                } else if first_missing_here.is_some() && !is_compacted() {
                    Ok(first_missing_here)
                } else {
                    Ok(None)
                }
            }
        }
    }
}

/// Reads until it has found a batch with records, and returns the last such batch of that read.
async fn read_until_records(
    log: &Partition,
    mut offsets: Range<Offset>,
) -> Result<Option<(BatchHeader, Bytes)>, LogError> {
    while !offsets.is_empty() {
        let slice = log.read_to_log_end(offsets.start, SEARCH_BYTES).await?;
        // A read that makes no progress is the last one.
        offsets.start = if slice.next_offset > offsets.start { slice.next_offset } else { offsets.end };
        let bytes = read_slice(slice).await?;

        let mut last = None;
        for batch in RecordBatches::new(&bytes) {
            let (header, batch) = batch.map_err(RecordError::from)?;
            if header.count > 0 && !header.attributes.control() {
                last = Some((header, bytes.slice_ref(batch)));
            }
        }
        if last.is_some() {
            return Ok(last);
        }
    }
    Ok(None)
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
