//! Reads a partition from start to end like a consumer, and checks what every consumer relies on: complete batches,
//! growing offsets, and a reachable end.

use std::collections::HashSet;
use std::thread;
use std::time::{Duration, Instant};

use kafka_protocol::ResponseError;

use crate::arguments::{PartitionIndex, WaitMs};
use crate::batch::{now_ms, parse};
use crate::records::{Record, decode};
use crate::requests::{FetchResult, fetch_request, fetch_with, log_start};
use crate::wire::Connection;
use crate::workload::ProduceError;

/// Size of one fetch. It is small, so that a scan takes several fetches while the log changes.
const FETCH_BYTES: i32 = 256 << 10;
/// Time limit for reaching the end offset.
const TIMEOUT: Duration = Duration::from_secs(10);

/// `committed` of a [`scan`] that also returns the records of open and aborted transactions.
pub const READ_UNCOMMITTED: bool = false;

/// The result of reading a partition once.
#[derive(Debug)]
pub struct Scan {
    /// Offset and content, without control records and, for a reader of committed records, without aborted ones.
    pub records: Vec<(i64, Record)>,
    pub log_start: i64,
    /// The end offset at the beginning of the scan: high watermark, or last stable offset.
    pub end: i64,
    /// Size of all batches.
    pub bytes: u64,
    pub began: Instant,
    pub ended: Instant,
    /// Milliseconds since 1970.
    pub ended_ms: i64,
}

/// Reads partition 0. `None` when records were deleted before they could be read.
pub fn scan(connection: &mut Connection, topic: &str, committed: bool) -> Result<Option<Scan>, ProduceError> {
    let began = Instant::now();
    let log_start = log_start(connection, topic).map_err(|_| ProduceError::Broken)?;
    let mut next = log_start;
    let mut end = None;
    let mut bytes = 0;
    let mut records = Vec::new();
    let mut aborting = HashSet::new();
    let mut moved = Instant::now();

    while end.is_none_or(|end| next < end) {
        let mut request = fetch_request(topic, PartitionIndex(0), next, WaitMs(0), FETCH_BYTES);
        request.isolation_level = i8::from(committed);
        let fetched = fetch_with(connection, &request).map_err(|_| ProduceError::Broken)?;
        if fetched.code == ResponseError::OffsetOutOfRange.code() {
            return Ok(None);
        }
        ProduceError::check(fetched.code, "Fetch")?;

        let reached = *end.get_or_insert(if committed { fetched.last_stable } else { fetched.high_watermark });
        let (behind, size) = take(fetched, next, &mut records, &mut aborting)?;
        bytes += size;
        if behind > next {
            next = behind;
            moved = Instant::now();
        } else if next < reached && moved.elapsed() > TIMEOUT {
            return Err(ProduceError::Wrong(format!("a reader is stuck at {next}, below {reached}")));
        } else {
            thread::sleep(Duration::from_millis(1));
        }
    }

    let end = end.unwrap_or(next);
    records.retain(|(offset, _)| *offset < end);
    Ok(Some(Scan { records, log_start, end, bytes, began, ended: Instant::now(), ended_ms: now_ms() }))
}

/// Adds the result of one fetch. Returns the next offset and the size of the batches.
fn take(
    fetched: FetchResult,
    from: i64,
    records: &mut Vec<(i64, Record)>,
    aborting: &mut HashSet<i64>,
) -> Result<(i64, u64), ProduceError> {
    let (batches, size) = parse(fetched.records);
    let mut to_abort = fetched.aborted;
    let mut next = from;
    for batch in batches {
        let read = decode(&batch).map_err(|error| ProduceError::Wrong(format!("{error:#}")))?;
        aborting.extend(to_abort.extract_if(.., |(_, first)| *first < batch.end()).map(|(producer, _)| producer));
        if batch.is_control() {
            // The list contains only aborted transactions. A control batch ends one, whether it commits or aborts.
            aborting.remove(&batch.producer_id);
        } else if !(batch.is_transactional() && aborting.contains(&batch.producer_id)) {
            for (offset, record) in read {
                if records.last().is_some_and(|(last, _)| offset <= *last) {
                    return Err(ProduceError::Wrong(format!("offset {offset} follows {:?}", records.last())));
                }
                records.push((offset, record));
            }
        }
        next = batch.end();
    }
    Ok((next, size as u64))
}
