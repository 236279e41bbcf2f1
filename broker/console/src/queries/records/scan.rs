//! Searches a partition for records, forwards or backwards, within limits of bytes and time.
//!
//! The broker that renders a page sends a [`Scan`] to the partition's leader, and gets a [`ScanResult`].
//!
//! A scan that reaches a limit says where the next one starts. For example, in a partition with the offsets `0..100`:
//!
//! | Start | `offsets` of the result | Last record examined | `next` |
//! |---|---|---|---|
//! | `From(40)` | `40..100` | 59 | 60 |
//! | `Before(40)` | `0..40` | 20 | 20 |
//! | `Before(20)` | `0..20` | 0 | none |

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use lockgate_auth::Access;
use lockgate_catalog::Topic;
use lockgate_catalog::acl::Operation;
use lockgate_client::Partitioner;
use lockgate_log::{LogError, Partition};
use lockgate_services::cluster::ClusterServices;
use serde::{Deserialize, Serialize};

use super::decoder::Decoders;
use super::filter::Filter;
use super::json_line::json_line;
use super::reader::{ReadOptions, RecordReader, StoredRecord, Uncommitted};
use super::schemas::{Schemas, Side, with_schemas};
use super::text::{Content, Shown};
use crate::limits::{DOWNLOAD_BYTES, LINE_BYTES, PAGE_BYTES, PAGE_TIME, RECORDS_PER_PAGE};
use crate::{Console, PageError, queries};

// How much of a record a scan returns if `as_lines` is off.
const VALUE_BYTES: usize = 16 << 10;
const KEY_BYTES: usize = 1 << 10;
const HEADERS: usize = 32;
const HEADER_BYTES: usize = 256;
/// A scan for a download ends with this many records, or bytes of their lines.
const EXPORT_RECORDS: usize = 2_000;
const EXPORT_BYTES: usize = 2 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum ScanStart {
    /// The scan goes backwards from this offset, without including it.
    Before(i64),
    /// The scan goes forwards from this offset.
    From(i64),
    /// The scan goes forwards from the first record at or after this time.
    Time(i64),
    /// The scan goes backwards from the first record at or after this time, without including it.
    BeforeTime(i64),
}

impl ScanStart {
    pub(crate) fn is_backwards(self) -> bool {
        matches!(self, Self::Before(_) | Self::BeforeTime(_))
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Scan {
    pub(crate) topic: String,
    /// The id of the topic that the offsets belong to. The two brokers may learn of a recreated topic at different times.
    pub(crate) topic_id: Option<String>,
    pub(crate) partition: i32,
    pub(crate) start: ScanStart,
    /// `key` has to match the whole key, and `text` a part of key, value or headers. An empty one matches all records.
    pub(crate) key: String,
    pub(crate) text: String,
    pub(crate) read_committed: bool,
    /// The number of scans that share the page's byte limit. This one may read `PAGE_BYTES / shares`.
    pub(crate) shares: u16,
    /// Maximum number of records to return, if that is fewer than a page has.
    pub(crate) limit: Option<usize>,
    /// Whether to return only the start of key and value, and no headers.
    pub(crate) as_lines: bool,
    pub(crate) options: ScanOptions,
}

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct ScanOptions {
    pub(crate) ignores_case: bool,
    pub(crate) decoders: Decoders,
    /// Whether the scan is for a download. It then returns more records than a page has, each with its `json_line`.
    pub(crate) is_export: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ShownRecord {
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) timestamp: i64,
    pub(crate) key: Shown,
    pub(crate) value: Shown,
    /// The name and the value of the first headers.
    pub(crate) headers: Vec<[Shown; 2]>,
    pub(crate) header_count: usize,
    pub(crate) size: usize,
    pub(crate) transaction: Option<Uncommitted>,
    /// The key's hash for each of [`Partitioner::ALL`].
    pub(crate) key_hashes: Option<[u32; 2]>,
    /// The record's line in a download. `None` in other scans, and if the line is too long for a download.
    pub(crate) json_line: Option<String>,
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct ScanResult {
    /// The matching records, in the order of the scan.
    pub(crate) records: VecDeque<ShownRecord>,
    /// Where the next scan starts. `None` at the end.
    pub(crate) next: Option<i64>,
    /// The offsets from the start of this scan to the partition's end in its direction.
    pub(crate) offsets: Range<i64>,
    /// The timestamp of the last record that was examined.
    pub(crate) last_timestamp: Option<i64>,
    pub(crate) bytes_read: usize,
}

#[derive(Default)]
struct Findings {
    records: VecDeque<ShownRecord>,
    /// The total length of the records' lines for a download.
    export_bytes: usize,
    /// The timestamp of the last record that was examined, whether or not it has matched.
    last_timestamp: Option<i64>,
}

impl Findings {
    fn add(&mut self, record: ShownRecord) {
        self.export_bytes += record.json_line.as_ref().map_or(0, String::len);
        self.records.push_back(record);
    }

    fn is_full(&self, record_limit: usize) -> bool {
        self.records.len() >= record_limit || self.export_bytes >= EXPORT_BYTES
    }
}

/// How far a scan has come in the records that it has read.
enum Examined {
    All,
    /// After the record at this offset, the result was full or the time was up.
    UpTo(i64),
}

impl Scan {
    /// A scan without a filter, which returns each record as a line.
    pub(crate) fn new(topic: &Topic, partition: i32, start: ScanStart) -> Self {
        Self {
            topic: topic.name.to_string(),
            topic_id: Some(topic.id.simple().to_string()),
            partition,
            start,
            key: String::new(),
            text: String::new(),
            read_committed: false,
            shares: 1,
            limit: None,
            as_lines: true,
            options: ScanOptions::default(),
        }
    }

    /// Runs the scan on the partition's leader, if the user may read the topic.
    pub(crate) async fn run(
        self,
        console: &Console,
        cluster: &ClusterServices,
        access: &Access,
    ) -> Result<ScanResult, PageError> {
        let topic = queries::topic(access, Operation::Read, &self.topic)?;
        if self.topic_id.as_ref().is_some_and(|id| *id != topic.id.simple().to_string()) {
            return Err(PageError::unavailable("the topic was recreated"));
        }
        let index = self.partition;
        let partition = cluster.partition(&topic, index).map_err(PageError::unavailable)?;

        let end = self.readable(&partition).end;
        let deadline = Instant::now() + PAGE_TIME;
        let scanned: Result<ScanResult, LogError> = match self.start {
            // Most scans of the live view find no new records, and need not wait for a thread.
            ScanStart::From(offset) if offset >= end => Ok(ScanResult { offsets: end..end, ..Default::default() }),
            _ => {
                with_schemas(console, access, async move |schemas| self.search(partition, schemas, deadline).await)
                    .await?
            }
        };

        // The result counts only if this broker is still the leader.
        cluster.confirm_lease(&topic, index).await.map_err(PageError::unavailable)?;
        scanned.map_err(PageError::unavailable)
    }

    /// The partition's offsets that are visible at the scan's isolation level.
    fn readable(&self, partition: &Partition) -> Range<i64> {
        let bounds = partition.bounds();
        let end = if self.read_committed { bounds.last_stable } else { bounds.high_watermark };
        bounds.log_start..end.max(bounds.log_start)
    }

    /// The readable offsets from the scan's start on, in its direction.
    async fn offsets(&self, partition: &Partition) -> Result<Range<i64>, LogError> {
        let Range { start, end } = self.readable(partition);
        let offset = match self.start {
            ScanStart::Before(offset) | ScanStart::From(offset) => offset,
            ScanStart::Time(time) | ScanStart::BeforeTime(time) => {
                partition.offset_for_time(time).await?.map_or(end, |found| found.offset)
            }
        };
        let offset = offset.clamp(start, end);
        Ok(if self.start.is_backwards() { start..offset } else { offset..end })
    }

    /// Collects matching records until a limit of records, bytes or time is reached. The limits are checked only after
    /// reading, so that every scan makes progress however slow the broker is.
    async fn search(
        &self,
        partition: Arc<Partition>,
        mut schemas: Schemas,
        deadline: Instant,
    ) -> Result<ScanResult, LogError> {
        let offsets = self.offsets(&partition).await?;
        let is_backwards = self.start.is_backwards();
        let options = ReadOptions { is_backwards, skips_aborted: self.read_committed };
        let mut reader = RecordReader::new(partition, offsets.clone(), options);
        let filter = Filter::new(&self.key, &self.text, self.options.ignores_case);
        let max_bytes_read = PAGE_BYTES / usize::from(self.shares.max(1));

        let mut findings = Findings::default();
        let unexamined_offsets = loop {
            let left_before_step = reader.offsets_left.clone();
            if left_before_step.is_empty() {
                break left_before_step;
            }
            let records = reader.step().await?;

            let examined = self.examine(records, &filter, &mut schemas, deadline, &mut findings).await;
            if let Examined::UpTo(offset) = examined {
                break self.offsets_beyond(left_before_step, offset);
            }
            if reader.bytes_read >= max_bytes_read || Instant::now() > deadline {
                break reader.offsets_left.clone();
            }
        };

        Ok(ScanResult {
            records: findings.records,
            next: self.next_start(&unexamined_offsets),
            offsets,
            last_timestamp: findings.last_timestamp,
            bytes_read: reader.bytes_read,
        })
    }

    /// Adds the records that match the filter to `findings`, until those are full or the deadline has passed.
    async fn examine(
        &self,
        records: VecDeque<StoredRecord>,
        filter: &Filter<'_>,
        schemas: &mut Schemas,
        deadline: Instant,
        findings: &mut Findings,
    ) -> Examined {
        for stored in records {
            if let Some(shown) = self.show_if_wanted(&stored, filter, schemas).await {
                findings.add(shown);
            }
            findings.last_timestamp = Some(stored.timestamp);

            if findings.is_full(self.record_limit()) || Instant::now() > deadline {
                return Examined::UpTo(stored.offset);
            }
        }
        Examined::All
    }

    /// The part of `offsets` that the scan reaches after the record at `last_examined`.
    fn offsets_beyond(&self, offsets: Range<i64>, last_examined: i64) -> Range<i64> {
        if self.start.is_backwards() { offsets.start..last_examined } else { last_examined + 1..offsets.end }
    }

    /// The offset for the start of the next scan, or `None` if no offsets are left.
    fn next_start(&self, offsets_left: &Range<i64>) -> Option<i64> {
        if offsets_left.is_empty() {
            return None;
        }
        Some(if self.start.is_backwards() { offsets_left.end } else { offsets_left.start })
    }

    fn record_limit(&self) -> usize {
        let max_records = if self.options.is_export { EXPORT_RECORDS } else { RECORDS_PER_PAGE };
        self.limit.unwrap_or(max_records).min(max_records)
    }

    /// Formats a key or value: as a short line if `as_lines` is on, and otherwise indented.
    fn layout(&self, content: Content<'_>, max_indented_bytes: usize) -> Shown {
        if self.as_lines { content.line(LINE_BYTES) } else { content.indented(max_indented_bytes) }
    }

    /// Decodes and formats a record. Returns `None` if it does not match the filter.
    async fn show_if_wanted(
        &self,
        stored: &StoredRecord,
        filter: &Filter<'_>,
        schemas: &mut Schemas,
    ) -> Option<ShownRecord> {
        let record = stored.record.view();
        let ScanOptions { decoders, is_export, .. } = self.options;
        let key = schemas.decode(&self.topic, Side::Key, decoders, &record).await;
        if !filter.has_key(&key) {
            return None;
        }
        let value = schemas.decode(&self.topic, Side::Value, decoders, &record).await;
        if !filter.has_text(&key, &value, &record) {
            return None;
        }

        let mut headers = Vec::new();
        if !self.as_lines {
            for (name, value) in record.each_header().take(HEADERS) {
                let shown_name = Content::of(Some(name)).indented(HEADER_BYTES);
                let shown_value = Content::of(value).indented(HEADER_BYTES);
                headers.push([shown_name, shown_value]);
            }
        }

        Some(ShownRecord {
            partition: self.partition,
            offset: stored.offset,
            timestamp: stored.timestamp,
            key: key.show(|content| self.layout(content, KEY_BYTES)),
            value: value.show(|content| self.layout(content, VALUE_BYTES)),
            headers,
            header_count: record.each_header().count(),
            size: stored.size(),
            transaction: stored.transaction,
            key_hashes: record.key.map(|key| Partitioner::ALL.map(|partitioner| partitioner.hash(key))),
            json_line: if is_export { json_line(&self.topic, self.partition, stored, DOWNLOAD_BYTES) } else { None },
        })
    }
}
