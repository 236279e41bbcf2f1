//! The list of a topic's records. The leaders scan their partitions, and `paging` merges the results.
//!
//! The offsets in the field `cursor` belong to the topic in the field `topic_id`.

pub(super) mod detail;
pub(super) mod export;
pub(super) mod paging;
mod partitioning;
pub(super) mod send;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use askama::Template;
use askama::filters::HtmlSafe;
use lockgate_catalog::Topic;
use lockgate_catalog::acl::Operation;
use lockgate_client::time_argument::RecordTime;

use super::Page;
use super::topic_head::TopicHead;
use crate::context::PageContext;
use crate::queries::Query;
use crate::queries::records::{
    Decoder, Decoders, Scan, ScanOptions, ScanResult, ScanStart, Shown, ShownRecord, Uncommitted,
};
use crate::render::{self, link, parse_time};
use crate::view::{Action, Reply, View};
use crate::{PageError, PageRequest};
use paging::{FailedPartitions, Pager, PartitionCursor, Progress, RecordsRead};

/// A longer cursor is sent as a form, because servers and proxies limit URLs (bytes).
const MAX_LINK_BYTES: usize = 2_000;
/// The scans of a page share its byte limit equally, but each gets at least one part in this many. A smaller part
/// would not be worth a request.
const MAX_BYTE_SHARES: usize = 64;
/// A typed number is a time (ms since 1970) if it is at least this large, and else an offset. This time is in 2001.
const FIRST_TYPED_TIME_MS: i64 = 1_000_000_000_000;
/// A scan that starts at this offset starts at its partition's end.
const END_OFFSET: i64 = i64::MAX;

#[derive(Template)]
#[template(path = "records.html")]
struct RecordsPage<'a> {
    head: TopicHead,
    request: &'a PageRequest,
    is_backwards: bool,
    list: RecordList,
}

#[derive(Default, Template)]
#[template(path = "record_list.html")]
struct RecordList {
    notes: Vec<String>,
    rows: Vec<Row>,
    /// Why the rows do not follow those of the previous page directly. Unlike a note, it stays in a live tail.
    gap_notice: Option<String>,
    is_tail: bool,
    /// Whether the script asks for the next page at once: this one ran out of bytes or time, or a tail is behind.
    loads_next_page: bool,
    status: String,
    progress: Option<ProgressBar>,
    next_pages: Vec<NextPage>,
}

impl HtmlSafe for RecordList {}

struct ProgressBar {
    passed_offsets: u64,
    total_offsets: u64,
}

struct NextPage {
    label: &'static str,
    /// `None` if the link would be too long. The button then posts `fields` as a form.
    link: Option<String>,
    fields: Vec<(String, String)>,
}

struct Row {
    link: String,
    timestamp: i64,
    time: String,
    partition: i32,
    offset: i64,
    size: String,
    transaction_label: Option<&'static str>,
    key: Shown,
    value: Shown,
}

impl Row {
    fn new(request: &PageRequest, topic: &Topic, record: ShownRecord) -> Self {
        let link = record_link("record", topic.name.as_str(), record.partition, record.offset);
        Self {
            link: format!("{link}&topic_id={}{}", topic.id.simple(), decoder_fields(request)),
            timestamp: record.timestamp,
            time: render::time(record.timestamp),
            partition: record.partition,
            offset: record.offset,
            size: render::bytes(record.size as f64),
            transaction_label: record.transaction.map(transaction_label),
            key: record.key,
            value: record.value,
        }
    }
}

/// The label beside a record whose transaction is not committed.
fn transaction_label(transaction: Uncommitted) -> &'static str {
    match transaction {
        Uncommitted::Aborted => "aborted",
        Uncommitted::Open => "uncommitted",
    }
}

fn record_link(path: &str, topic: &str, partition: i32, offset: i64) -> String {
    link(path, [("topic", topic), ("partition", &partition.to_string()), ("offset", &offset.to_string())])
}

fn decoders(request: &PageRequest) -> Decoders {
    Decoders { key: decoder_named(request.field("key_as")), value: decoder_named(request.field("value_as")) }
}

fn decoder_named(name: &str) -> Decoder {
    Decoder::ALL.into_iter().find(|decoder| decoder.name() == name).unwrap_or_default()
}

/// The query fields to append to a link, so that its page uses the same decoders.
fn decoder_fields(request: &PageRequest) -> String {
    let Decoders { key, value } = decoders(request);
    let mut fields = String::new();
    for (field, decoder) in [("key_as", key), ("value_as", value)] {
        if decoder != Decoder::Auto {
            fields += &format!("&{field}={}", decoder.name());
        }
    }
    fields
}

/// The fields of a request that describe its search, and not how far it has come.
fn search_fields(request: &PageRequest) -> Vec<(String, String)> {
    let mut fields = Vec::from_iter(request.fields.clone());
    fields.retain(|(name, _)| !["cursor", "passed", "topic_id", "since", "fragment", "done"].contains(&name.as_str()));
    fields
}

fn link_with_fields(path: &str, fields: &[(String, String)]) -> String {
    link(path, fields.iter().map(|(name, value)| (name.as_str(), value.as_str())))
}

/// Whether the request has offsets of an earlier topic with the same name.
fn is_recreated(request: &PageRequest, topic: &Topic) -> bool {
    let id = request.field("topic_id");
    !id.is_empty() && id != topic.id.simple().to_string()
}

fn is_backwards(request: &PageRequest) -> bool {
    matches!(request.field("start"), "" | "newest")
}

pub(super) async fn records(context: &PageContext) -> Page {
    let topic = context.topic(Operation::Read)?;
    let request = &context.request;
    let now_ms = context.services.clock.now_ms();
    let (list, problem) = match pager(request, &topic, now_ms) {
        Ok(pager) => (list(context, &topic, pager, now_ms).await, None),
        Err(error) => (RecordList::default(), Some(error.message)),
    };

    // The script asks for a fragment: only the list, without the page around it.
    if !request.field("fragment").is_empty() {
        return match problem {
            Some(problem) => Err(PageError::invalid(problem)),
            None => Ok(Reply::fragment(&list)),
        };
    }

    let name = topic.name.as_str();
    let page =
        RecordsPage { head: TopicHead::new(context, &topic).await, request, is_backwards: is_backwards(request), list };
    let produce = Action::new("Produce a record", link("produce", [("topic", name)]));
    Ok(View::new(name, &page).problem(problem).action_if(context.may_write(name), produce).into())
}

/// Where the search starts. The field `start` is the direction. The field `at` is empty, or has an offset or a time, whose record
/// comes first in either direction.
fn start(request: &PageRequest, now_ms: i64) -> Result<ScanStart, PageError> {
    let at = request.field("at").trim();
    let is_backwards = is_backwards(request);
    if at.is_empty() {
        return Ok(if is_backwards { ScanStart::Before(END_OFFSET) } else { ScanStart::From(0) });
    }
    match guess_offset(at) {
        Some(offset) if is_backwards => Ok(ScanStart::Before(offset.saturating_add(1))),
        Some(offset) => Ok(ScanStart::From(offset)),
        None => start_at_time(at, is_backwards, now_ms),
    }
}

/// Reads `offset 42`, or a bare number that is too small to be a time.
fn guess_offset(text: &str) -> Option<i64> {
    match text.strip_prefix("offset") {
        Some(number) => number.trim().parse().ok(),
        None => text.parse().ok().filter(|number| *number < FIRST_TYPED_TIME_MS),
    }
}

fn start_at_time(at: &str, is_backwards: bool, now_ms: i64) -> Result<ScanStart, PageError> {
    let time = match at.parse::<RecordTime>() {
        Ok(time) => time.time_ms(now_ms),
        Err(_) => parse_time(at)?,
    };
    Ok(if is_backwards { ScanStart::BeforeTime(time.saturating_add(1)) } else { ScanStart::Time(time) })
}

/// The partition in the field `name`, or `None` if the field is empty.
fn partition_field(request: &PageRequest, name: &str, topic: &Topic) -> Result<Option<i32>, PageError> {
    match request.number(name)? {
        Some(index) if !(0..topic.partitions).contains(&index) => {
            Err(PageError::invalid(format!("The topic has the partitions 0 to {}.", topic.partitions - 1)))
        }
        index => Ok(index),
    }
}

fn wanted_partitions(request: &PageRequest, topic: &Topic) -> Result<Range<i32>, PageError> {
    match partition_field(request, "partition", topic)? {
        Some(index) => Ok(index..index + 1),
        None => Ok(0..topic.partitions),
    }
}

/// Starts a search, or continues it from the field `cursor`.
fn pager(request: &PageRequest, topic: &Topic, now_ms: i64) -> Result<Pager, PageError> {
    let is_tail = !request.field("tail").is_empty();
    let start = if is_tail { tail_start(request)? } else { start(request, now_ms)? };
    let wanted_indexes = wanted_partitions(request, topic)?;
    if is_recreated(request, topic) {
        if !is_tail {
            return Err(PageError::new(409, "The topic was deleted and created again. Start the search again."));
        }
        let partitions = wanted_indexes.map(|index| PartitionCursor::new(index, Some(0))).collect();
        return Ok(Pager { partitions, start, is_tail });
    }

    let partitions = match request.field("cursor") {
        // A partition without an offset of its own begins at `start`.
        "" => wanted_indexes.map(|index| PartitionCursor::new(index, None)).collect(),
        cursor => resume_partitions(cursor, topic, wanted_indexes, is_tail)?,
    };
    Ok(Pager { partitions, start, is_tail })
}

/// Where a tail begins in the partitions that it has not read yet. If one could not be read when the tail began, its end
/// at that moment is unknown, so it begins at that time.
fn tail_start(request: &PageRequest) -> Result<ScanStart, PageError> {
    Ok(request.number("since")?.map_or(ScanStart::From(END_OFFSET), ScanStart::Time))
}

/// Where each partition continues after the page that has produced the cursor.
fn resume_partitions(
    cursor: &str,
    topic: &Topic,
    wanted_indexes: Range<i32>,
    is_tail: bool,
) -> Result<Vec<PartitionCursor>, PageError> {
    let damaged = || PageError::invalid("The link is damaged.");
    let mut partitions = PartitionCursor::parse_all(cursor).ok_or_else(damaged)?;
    let mut indexes_in_cursor = BTreeSet::new();
    for entry in &partitions {
        let is_repeated = !indexes_in_cursor.insert(entry.partition);
        if is_repeated || entry.partition >= topic.partitions {
            return Err(damaged());
        }
    }

    if is_tail {
        // A partition that the cursor lacks was added during the tail, so it is read from offset 0.
        let added_indexes = wanted_indexes.filter(|index| !indexes_in_cursor.contains(index));
        partitions.extend(added_indexes.map(|index| PartitionCursor::new(index, Some(0))));
    }
    Ok(partitions)
}

fn leader(context: &PageContext, topic: &Topic, partition: i32) -> Result<i32, PageError> {
    let leader = context.services.cluster.leader_of(topic, partition);
    leader.map(|leader| leader.id).ok_or_else(|| PageError::unavailable("the partition has no leader"))
}

async fn scan(context: &PageContext, topic: &Topic, scan: Scan) -> Result<ScanResult, PageError> {
    let leader = leader(context, topic, scan.partition)?;
    context.ask(leader, &Query::Records(scan)).await
}

/// The search that the form describes, in one partition.
fn search(request: &PageRequest, topic: &Topic, partition: i32, start: ScanStart) -> Scan {
    let ignores_case = !request.field("ignore_case").is_empty();
    Scan {
        key: request.field("key").to_owned(),
        text: request.field("text").to_owned(),
        read_committed: !request.field("committed").is_empty(),
        options: ScanOptions { ignores_case, decoders: decoders(request), is_export: false },
        ..Scan::new(topic, partition, start)
    }
}

/// The state of a search, as the line above the records reports it. All numbers count offsets.
#[derive(Clone, Copy)]
enum SearchStatus {
    TailBehind {
        left: u64,
    },
    TailWaiting,
    /// The list has no filter and was not cut short, so there is no progress to report.
    Browsing,
    Searching {
        passed: u64,
        total: u64,
    },
    Finished {
        passed: u64,
    },
}

impl SearchStatus {
    fn progress(self) -> Option<ProgressBar> {
        if let Self::Searching { passed, total } = self {
            Some(ProgressBar { passed_offsets: passed, total_offsets: total })
        } else {
            None
        }
    }

    fn text(self) -> String {
        let count = |number: u64| render::count(number.try_into().unwrap_or(i64::MAX));
        match self {
            Self::TailBehind { left } => format!("Live: {} offsets behind.", count(left)),
            Self::TailWaiting => "Live: waiting for new records.".to_owned(),
            Self::Browsing => String::new(),
            Self::Searching { passed, total } => format!("Searched {} of {} offsets.", count(passed), count(total)),
            Self::Finished { passed } => format!("Searched all {} offsets.", count(passed)),
        }
    }
}

/// Reads one page of records, and adds the status and the buttons that lead on.
async fn list(context: &PageContext, topic: &Topic, mut pager: Pager, now_ms: i64) -> RecordList {
    let request = &context.request;
    let is_tail = pager.is_tail;
    let has_filter = !request.field("text").is_empty() || !request.field("key").is_empty();

    // Each scan may read one of this many equal shares of the page's bytes.
    let shares = pager.partitions.len().min(MAX_BYTE_SHARES) as u16;
    let read = pager.read(|partition, start, limit| {
        scan(context, topic, Scan { shares, limit: Some(limit), ..search(request, topic, partition, start) })
    });
    let RecordsRead { records, is_over_budget } = read.await;

    let Progress { offsets_passed, offsets_left } = pager.progress();
    let passed_on_earlier_pages = request.field("passed").parse().unwrap_or(0);
    let passed_in_total = offsets_passed.saturating_add(passed_on_earlier_pages);
    let cursor = pager.cursor(FailedPartitions::WaitFor);
    let has_next_page = !cursor.is_empty();

    let is_tail_behind = is_tail && offsets_left > 0;
    let status = if is_tail_behind {
        SearchStatus::TailBehind { left: offsets_left }
    } else if is_tail {
        SearchStatus::TailWaiting
    } else if !has_filter && !is_over_budget {
        SearchStatus::Browsing
    } else if !has_next_page {
        SearchStatus::Finished { passed: passed_in_total }
    } else {
        SearchStatus::Searching { passed: passed_in_total, total: passed_in_total.saturating_add(offsets_left) }
    };

    let mut rows: Vec<_> = records.into_iter().map(|record| Row::new(request, topic, record)).collect();
    if is_tail {
        // A tail reads forwards, but shows the newest record on top.
        rows.reverse();
    }

    let mut next_fields = search_fields(request);
    next_fields.push(("topic_id".to_owned(), topic.id.simple().to_string()));
    next_fields.push(("passed".to_owned(), passed_in_total.to_string()));
    if is_tail {
        let since_ms = if let ScanStart::Time(since_ms) = pager.start { since_ms } else { now_ms };
        next_fields.push(("since".to_owned(), since_ms.to_string()));
    }

    let has_failures = pager.failures().next().is_some();
    RecordList {
        notes: notes(&pager),
        rows,
        gap_notice: gap_notice(request, topic, &pager),
        is_tail,
        loads_next_page: !has_failures && (is_over_budget || is_tail_behind),
        status: status.text(),
        progress: status.progress(),
        next_pages: next_pages(&next_fields, &pager, &cursor),
    }
}

fn gap_notice(request: &PageRequest, topic: &Topic, pager: &Pager) -> Option<String> {
    if is_recreated(request, topic) {
        return Some("The topic was deleted and created again. The tail goes on at the new topic's start.".to_owned());
    }
    let deleted = render::count(pager.deleted_offsets().try_into().unwrap_or(i64::MAX));
    (pager.deleted_offsets() > 0).then(|| format!("Offsets that were deleted before they could be read: {deleted}."))
}

/// The buttons that lead on: one if records are left, and another if the list has stopped for a failed partition.
fn next_pages(fields: &[(String, String)], pager: &Pager, cursor: &str) -> Vec<NextPage> {
    let mut buttons = Vec::new();
    if !cursor.is_empty() {
        let label = if pager.is_tail { "Show new records" } else { "Read on" };
        buttons.push(next_page(fields, label, cursor));
    }
    if pager.is_waiting() {
        let unordered_cursor = pager.cursor(FailedPartitions::Overtake);
        buttons.push(next_page(fields, "Read on out of order", &unordered_cursor));
    }
    buttons
}

fn next_page(fields: &[(String, String)], label: &'static str, cursor: &str) -> NextPage {
    let mut fields = fields.to_vec();
    fields.push(("cursor".to_owned(), cursor.to_owned()));
    let link = link_with_fields("records", &fields);
    NextPage { label, link: (link.len() <= MAX_LINK_BYTES).then_some(link), fields }
}

fn notes(pager: &Pager) -> Vec<String> {
    let mut by_reason = BTreeMap::<&str, Vec<String>>::new();
    for (partition, reason) in pager.failures() {
        by_reason.entry(reason).or_default().push(partition.to_string());
    }

    let consequence = if pager.is_waiting() {
        "To keep the order, the list stops where such a record may come"
    } else {
        "Those records follow later"
    };
    let mut notes = Vec::new();
    for (reason, partitions) in by_reason {
        let plural = if partitions.len() == 1 { "" } else { "s" };
        let partitions = partitions.join(", ");
        let reason = reason.trim_end_matches('.');
        notes.push(format!("Partition{plural} {partitions} cannot be read: {reason}. {consequence}."));
    }
    notes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_typed_offset_or_time_counts_in_both_directions() {
        for (order, at, expected) in [
            ("newest", "", Some(ScanStart::Before(i64::MAX))),
            ("newest", " 7", Some(ScanStart::Before(8))),
            ("newest", "1970-01-01 00:01", Some(ScanStart::BeforeTime(60_001))),
            ("oldest", "", Some(ScanStart::From(0))),
            ("oldest", "7", Some(ScanStart::From(7))),
            ("oldest", "1970-01-01 00:01", Some(ScanStart::Time(60_000))),
            ("oldest", "90s", Some(ScanStart::Time(10_000))),
            ("oldest", "1970-01-01T01:01+01:00", Some(ScanStart::Time(60_000))),
            ("oldest", "1000000000000", Some(ScanStart::Time(1_000_000_000_000))),
            ("oldest", "offset 1000000000000", Some(ScanStart::From(1_000_000_000_000))),
            ("newest", "9223372036854775807", Some(ScanStart::BeforeTime(i64::MAX))),
            ("newest", "yesterday", None),
        ] {
            let fields = [("start", order), ("at", at)].map(|(name, value)| (name.to_owned(), value.to_owned()));
            let request = PageRequest { is_post: false, path: String::new(), fields: fields.into() };
            assert_eq!(start(&request, 100_000).ok(), expected, "{order} {at}");
        }
    }
}
