//! Searches a partition for records, forwards or backwards, within limits of bytes and time.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use lockgate_auth::Access;
use lockgate_catalog::acl::Operation;
use lockgate_registry_service::{RecordSchemas, Replica};
use lockgate_schema::framing::{self, KEY_HEADER, SchemaId, VALUE_HEADER};
use lockgate_schema::{Notation, Schema};
use lockgate_service::Services;
use lockgate_storage::log::header::{BatchHeader, RecordBatches};
use lockgate_storage::log::records::{self, RecordError, RecordView};
use lockgate_storage::log::{IsolationLevel, LogError, Partition, read_slice};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;

use super::text::Shown;
use crate::PageError;

pub(crate) const RECORDS_PER_PAGE: usize = 50;
/// What one page reads, of all its partitions together. Each gets at least one step.
const PAGE_BYTES: usize = 32 << 20;
const PAGE_TIME: Duration = Duration::from_secs(2);
const FETCH_BYTES: usize = 128 << 10;
/// What is shown of a record.
const VALUE_BYTES: usize = 16 << 10;
const KEY_BYTES: usize = 1 << 10;
const MAX_HEADERS: usize = 32;
/// Larger keys and values are not decoded.
const MAX_DECODED_BYTES: usize = 1 << 20;

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) enum ScanStart {
    /// Backwards from this offset, without it.
    Before(i64),
    From(i64),
    Time(i64),
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Scan {
    pub(crate) topic: String,
    pub(crate) partition: i32,
    pub(crate) start: ScanStart,
    /// The whole key, and a part of key, value or headers. Empty ones match all.
    pub(crate) key: String,
    pub(crate) text: String,
    pub(crate) read_committed: bool,
    /// The number of scans that share the page's limits.
    pub(crate) shares: u16,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ShownRecord {
    partition: i32,
    pub(crate) offset: i64,
    pub(crate) timestamp: i64,
    key: Shown,
    value: Shown,
    headers: Vec<[Shown; 2]>,
    header_count: usize,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ScanResult {
    /// In the order of the scan.
    pub(crate) records: std::collections::VecDeque<ShownRecord>,
    /// Where the next scan starts. `None` at the end.
    pub(crate) next: Option<i64>,
}

impl Scan {
    pub(super) async fn run(
        self,
        console: &crate::Console,
        services: &Services,
        access: &Access,
    ) -> Result<ScanResult, PageError> {
        let (topic, index) = (super::topic(access, Operation::Read, &self.topic)?, self.partition);
        let partition = services.cluster.partition(&topic, index).map_err(PageError::unavailable)?;
        let began = Instant::now();
        let permit = console.scans.clone().acquire_owned().await;
        let (shared, access, shares) = (console.source()?.services(), access.clone(), self.shares.max(1));
        let replica = console.schemas.clone();
        let scanned = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            let schemas = RecordSchemas::new(replica.clone(), access);
            let decoder = Decoder { services: shared, replica, has_caught_up: false, schemas };
            let (bytes_left, deadline) = (PAGE_BYTES / usize::from(shares), began + PAGE_TIME);
            Handle::current()
                .block_on(Scanner { scan: self, partition, decoder, bytes_left, deadline, found: Vec::new() }.run())
        });
        let scanned = scanned.await.map_err(PageError::unavailable)?;
        services.cluster.check_lease(&topic, index).and(scanned).map_err(PageError::unavailable)
    }
}

/// A batch, without its bytes if it is a marker or aborted.
type Batch = (BatchHeader, Option<Bytes>);

struct Scanner {
    scan: Scan,
    partition: Arc<Partition>,
    decoder: Decoder,
    bytes_left: usize,
    deadline: Instant,
    found: Vec<ShownRecord>,
}

impl Scanner {
    async fn run(mut self) -> Result<ScanResult, LogError> {
        let bounds = self.partition.bounds();
        let (start, end) =
            (bounds.log_start, if self.scan.read_committed { bounds.last_stable } else { bounds.high_watermark });
        let mut left = match self.scan.start {
            ScanStart::Before(offset) => start..offset.min(end),
            ScanStart::From(offset) => offset.max(start)..end,
            ScanStart::Time(time) => self.partition.offset_for_time(time).await?.map_or(end, |found| found.offset)..end,
        };
        let is_backwards = matches!(self.scan.start, ScanStart::Before(_));
        let (mut window, whole) = (1i64, left.clone());
        while !left.is_empty() && (left == whole || !self.is_done()) {
            let from = if is_backwards { left.end.saturating_sub(window).max(left.start) } else { left.start };
            let (mut batches, reached) = self.fetch(from).await?;
            // Logs are read forwards. So going back, the window adapts to the offsets that one fetch covers.
            if is_backwards && reached < left.end {
                window = (window / 2).max(1);
                continue;
            }
            window = window.saturating_mul(2);
            if is_backwards {
                batches.reverse();
            }
            if self.examine(batches, &mut left, is_backwards).await? {
                left = if is_backwards { left.start..left.end.min(from) } else { reached..left.end };
            }
        }
        Ok(ScanResult {
            records: self.found.into(),
            next: (!left.is_empty()).then_some(if is_backwards { left.end } else { left.start }),
        })
    }

    fn is_done(&self) -> bool {
        self.found.len() >= RECORDS_PER_PAGE || self.bytes_left == 0 || Instant::now() > self.deadline
    }

    /// Batches, and the offset after them.
    async fn fetch(&mut self, from: i64) -> Result<(Vec<Batch>, i64), LogError> {
        let isolation =
            if self.scan.read_committed { IsolationLevel::ReadCommitted } else { IsolationLevel::ReadUncommitted };
        let mut fetched = self.partition.fetch(from, FETCH_BYTES, true, isolation).await?;
        let reached = if fetched.slice.is_empty() { i64::MAX } else { fetched.slice.next_offset };
        let (bytes, mut batches) = (read_slice(fetched.slice).await?, Vec::new());
        self.bytes_left = self.bytes_left.saturating_sub(bytes.len());
        for batch in RecordBatches::new(&bytes) {
            let (header, batch) = batch.map_err(RecordError::from)?;
            let covers = |(producer, first): &(i64, i64)| {
                header.attributes.transactional() && *producer == header.producer_id && *first <= header.last_offset()
            };
            let is_hidden = header.attributes.control() || fetched.aborted.iter().any(covers);
            if header.attributes.control() {
                fetched.aborted.retain(|aborted| !covers(aborted));
            }
            batches.push((header, (!is_hidden).then(|| bytes.slice_ref(batch))));
        }
        Ok((batches, reached))
    }

    /// Takes the offsets that it looks at from `left`. False if it stopped before the last batch's end.
    async fn examine(
        &mut self,
        batches: Vec<Batch>,
        left: &mut std::ops::Range<i64>,
        is_backwards: bool,
    ) -> Result<bool, LogError> {
        for (header, bytes) in batches {
            let Some(bytes) = bytes.filter(|_| header.base_offset < left.end) else { continue };
            let mut buffer = Vec::new();
            let mut records = records::views(records::plain(&header, &bytes, &mut buffer)?, header.count)
                .collect::<Result<Vec<_>, _>>()?;
            records.retain(|record| left.contains(&header.offset(record.offset_delta)));
            if is_backwards {
                records.reverse();
            }
            for record in records {
                let offset = header.offset(record.offset_delta);
                self.add_if_wanted(&header, &record).await;
                *left = if is_backwards { left.start..offset } else { offset + 1..left.end };
                if self.found.len() >= RECORDS_PER_PAGE || Instant::now() > self.deadline {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    async fn add_if_wanted(&mut self, header: &BatchHeader, record: &RecordView<'_>) {
        let Scan { topic, key: wanted_key, text, partition, .. } = &self.scan;
        let key = self.decoder.decode(topic, "key", record.key, record.header(KEY_HEADER)).await;
        if !wanted_key.is_empty()
            && key.data.as_deref() != Some(wanted_key.as_bytes())
            && key.show(KEY_BYTES).text.trim_matches('"') != wanted_key
        {
            return;
        }
        let value = self.decoder.decode(topic, "value", record.value, record.header(VALUE_HEADER)).await;
        let headers = record.each_header().flat_map(|(name, value)| [Some(name), value]);
        let mut parts = [key.data.as_deref(), value.data.as_deref()].into_iter().chain(headers).flatten();
        if text.is_empty() || parts.any(|part| String::from_utf8_lossy(part).contains(text)) {
            let headers = record
                .each_header()
                .take(MAX_HEADERS)
                .map(|(name, value)| [Some(name), value].map(|part| Shown::new(part, KEY_BYTES / 4)));
            self.found.push(ShownRecord {
                partition: *partition,
                offset: header.offset(record.offset_delta),
                timestamp: header.timestamp(record.timestamp_delta),
                key: key.show(KEY_BYTES),
                value: value.show(VALUE_BYTES),
                headers: headers.collect(),
                header_count: record.each_header().count(),
            });
        }
    }
}

/// A key or value, as JSON if it has a schema.
struct Decoded<'a> {
    data: Option<Cow<'a, [u8]>>,
    schema: Option<String>,
}

impl Decoded<'_> {
    fn show(&self, limit: usize) -> Shown {
        let mut shown = Shown::new(self.data.as_deref(), limit);
        shown.format = self.schema.clone().unwrap_or(shown.format);
        shown
    }
}

struct Decoder {
    services: Arc<Services>,
    replica: Arc<Replica>,
    has_caught_up: bool,
    schemas: RecordSchemas,
}

impl Decoder {
    async fn decode<'a>(
        &mut self,
        topic: &str,
        part: &str,
        data: Option<&'a [u8]>,
        header: Option<&[u8]>,
    ) -> Decoded<'a> {
        if let Some((id, bytes)) =
            data.filter(|data| data.len() <= MAX_DECODED_BYTES).and_then(|data| framing::unframe(data, header))
            && let Some(schema) = self.schema(id, &format!("{topic}-{part}")).await
            && let Ok(json) = schema.decode_text(&bytes, Notation::Logical)
        {
            let number = if let SchemaId::Id(id) = id { format!(" {id}") } else { String::new() };
            return Decoded {
                data: Some(json.into_bytes().into()),
                schema: Some(format!("{} schema{number}", schema.kind().name())),
            };
        }
        Decoded { data: data.map(Cow::Borrowed), schema: None }
    }

    async fn schema(&mut self, id: SchemaId, subject: &str) -> Option<&Schema> {
        if !std::mem::replace(&mut self.has_caught_up, true) {
            // Without the newest schemas, their records are shown as bytes.
            let _ = tokio::time::timeout(PAGE_TIME / 4, self.replica.catch_up(&self.services)).await;
        }
        self.schemas.get(id, subject).await
    }
}
