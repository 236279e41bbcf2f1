//! Merges the scans of partitions into pages that are complete and in the order of time.
//!
//! This is a k-way merge. Each partition has a buffer of scanned records, and the timestamp that it has reached. The
//! [`Pager`] repeatedly picks the partition whose timestamp comes first, and takes a record from its buffer. If that is
//! empty, the partition is scanned first, or the page ends if the partition has failed.
//!
//! The *cursor* is a text in the link to the next page. It has each partition's offset and timestamp, so the next page scans only
//! the partitions that come next. A [`PartitionCursor`] is one partition's entry in it, with the buffer. A page's *budget* is
//! [`PAGE_BYTES`] and [`PAGE_TIME`].
//!
//! For example, the cursor `0-40-90-1000_1-7-20-1500` says that partition 0 continues at offset 40, ends at 90, and has
//! reached the time 1000. Partition 1 has reached 1500. If its scan fails, a page that reads forwards still shows the
//! records of partition 0 up to the time 1500, and ends there.

use std::cmp::Ordering;
use std::collections::VecDeque;
use std::time::Instant;

use futures_util::future::join_all;

use crate::PageError;
use crate::limits::{PAGE_BYTES, PAGE_TIME, RECORDS_PER_PAGE};
use crate::queries::records::{ScanResult, ScanStart, ShownRecord};

const CONCURRENT_PARTITIONS: usize = 16;
const MIN_RECORDS_PER_SCAN: usize = 5;

/// What the current page has done with a partition.
#[derive(Default, PartialEq)]
enum State {
    #[default]
    Unread,
    PartlyRead,
    Finished,
    /// Its scan has failed, and is not repeated on this page. Its buffer is empty.
    Failed {
        reason: String,
        treatment: FailedPartitions,
    },
}

#[derive(Default)]
pub(super) struct PartitionCursor {
    pub(super) partition: i32,
    /// `None` for the start that the search form names.
    next_scan_offset: Option<i64>,
    /// The offset at which the partition ends, in the direction of reading. `None` until a scan reports it.
    end: Option<i64>,
    /// `None` until a scan reports one.
    reached_timestamp: Option<i64>,
    /// `None` until a scan reports it.
    page_start_offset: Option<i64>,
    /// Only scans forwards count them.
    offsets_deleted_unread: u64,
    /// The records that were found and are not shown yet.
    records: VecDeque<ShownRecord>,
    state: State,
}

impl PartitionCursor {
    pub(super) fn new(partition: i32, next: Option<i64>) -> Self {
        Self { partition, next_scan_offset: next, ..Self::default() }
    }

    /// Parses `partition[-offset[-end[-time]]]`, joined by `_`.
    pub(super) fn parse_all(text: &str) -> Option<Vec<Self>> {
        text.split('_').map(Self::parse).collect()
    }

    fn parse(text: &str) -> Option<Self> {
        let mut fields = text.splitn(4, '-');
        let partition = fields.next()?.parse().ok()?;
        let next = optional_number(fields.next()).ok()?;
        let end = optional_number(fields.next()).ok()?;
        let time = optional_number(fields.next()).ok()?;
        Some(Self { partition, next_scan_offset: next, end, reached_timestamp: time, ..Self::default() })
    }

    /// The offset at which the next page starts. A scan backwards starts before its offset.
    fn position(&self, is_backwards: bool) -> Option<i64> {
        match self.records.front() {
            Some(record) if is_backwards => Some(record.offset + 1),
            Some(record) => Some(record.offset),
            None => self.next_scan_offset,
        }
    }

    /// The timestamp of the first buffered record, or else the one that the scans have reached.
    fn next_time(&self) -> Option<i64> {
        self.records.front().map(|record| record.timestamp).or(self.reached_timestamp)
    }

    /// Orders partitions so that the one which supplies the next record comes first.
    fn reading_order(&self, other: &Self, is_backwards: bool) -> Ordering {
        let by_time = match (self.next_time(), other.next_time()) {
            (Some(time), Some(other_time)) if is_backwards => other_time.cmp(&time),
            (Some(time), Some(other_time)) => time.cmp(&other_time),
            // An unknown time comes first, because that partition may have a record of any time.
            (None, Some(_)) => Ordering::Less,
            (Some(_), None) => Ordering::Greater,
            (None, None) => Ordering::Equal,
        };

        // Among equal times, a partition with a record at hand comes first.
        let by_buffer = match (self.has_records(), other.has_records()) {
            (true, false) => Ordering::Less,
            (false, true) => Ordering::Greater,
            (true, true) | (false, false) => Ordering::Equal,
        };
        by_time.then(by_buffer)
    }

    /// What the merge does when it is this partition's turn. `None` if the page goes on without the partition.
    fn step(&self) -> Option<Step> {
        if self.has_records() {
            Some(Step::TakeRecord)
        } else if self.needs_scan() {
            Some(Step::Scan)
        } else if self.holds_others_back() {
            Some(Step::EndPage)
        } else {
            None
        }
    }

    fn has_records(&self) -> bool {
        !self.records.is_empty()
    }

    /// Whether the page has to end when it is this partition's turn.
    fn holds_others_back(&self) -> bool {
        matches!(self.state, State::Failed { treatment: FailedPartitions::WaitFor, .. })
    }

    fn needs_scan(&self) -> bool {
        self.records.is_empty() && matches!(self.state, State::Unread | State::PartlyRead)
    }

    fn has_failed(&self) -> bool {
        matches!(self.state, State::Failed { .. })
    }

    /// Notes a failed scan. The page waits for the partition only if it knows at which time to stop. A tail never waits.
    fn fail(&mut self, reason: String, is_tail: bool) {
        let treatment = if self.reached_timestamp.is_some() && !is_tail {
            FailedPartitions::WaitFor
        } else {
            FailedPartitions::Overtake
        };
        self.state = State::Failed { reason, treatment };
    }

    /// Buffers the records of a scan, and moves on to where the scan has ended.
    fn take(&mut self, result: ScanResult, is_backwards: bool) {
        // `result.offsets` lie between the start of the scan and the partition's end in the direction of reading.
        let scan_start = if is_backwards { result.offsets.end } else { result.offsets.start };
        let partition_end = if is_backwards { result.offsets.start } else { result.offsets.end };
        if let Some(next) = self.next_scan_offset
            && !is_backwards
            && next < scan_start
        {
            self.offsets_deleted_unread = self.offsets_deleted_unread.saturating_add(scan_start.abs_diff(next));
        }
        self.page_start_offset.get_or_insert(scan_start);
        self.end = Some(partition_end);
        // A finished scan names no next offset, but a live tail needs one.
        self.next_scan_offset = Some(result.next.unwrap_or(partition_end));
        self.reached_timestamp = result.last_timestamp.or(self.reached_timestamp);

        self.state = if result.next.is_some() { State::PartlyRead } else { State::Finished };
        self.records = result.records;
    }
}

/// Parses a number of a cursor, which may be missing or empty.
fn optional_number(field: Option<&str>) -> Result<Option<i64>, std::num::ParseIntError> {
    match field {
        None | Some("") => Ok(None),
        Some(digits) => digits.parse().map(Some),
    }
}

pub(super) struct RecordsRead {
    pub(super) records: Vec<ShownRecord>,
    /// Whether scans were left out because the page's budget was used up.
    pub(super) is_over_budget: bool,
}

/// How far a page has come, in numbers of offsets over all partitions.
pub(super) struct Progress {
    pub(super) offsets_passed: u64,
    /// Partitions whose end is not known yet do not count.
    pub(super) offsets_left: u64,
}

/// How a page treats a partition whose scan fails.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum FailedPartitions {
    /// It keeps the order of time, and so stops where a failed partition may have a record.
    WaitFor,
    /// It reads on in the other partitions. The missing records follow later, out of order.
    Overtake,
}

struct Budget {
    started_at: Instant,
    successful_scans: usize,
    bytes_read: usize,
}

impl Budget {
    fn start() -> Self {
        Self { started_at: Instant::now(), successful_scans: 0, bytes_read: 0 }
    }

    fn charge(&mut self, result: &ScanResult) {
        self.successful_scans += 1;
        self.bytes_read = self.bytes_read.saturating_add(result.bytes_read);
    }

    /// The limits apply only after a successful scan, so that pages make progress.
    fn is_spent(&self) -> bool {
        let is_at_limit = self.bytes_read >= PAGE_BYTES || self.started_at.elapsed() > PAGE_TIME;
        self.successful_scans > 0 && is_at_limit
    }
}

enum Step {
    /// The first of the buffered records is the page's next one.
    TakeRecord,
    /// A partition with an empty buffer may have the next record.
    Scan,
    /// No partition can supply a record, or the page waits for one that has failed.
    EndPage,
}

pub(super) struct Pager {
    pub(super) partitions: Vec<PartitionCursor>,
    pub(super) start: ScanStart,
    /// A tail is the live view, which starts at the end offsets. Its cursor keeps finished partitions, since they may get new
    /// records, and it never holds records back for a partition that has failed.
    pub(super) is_tail: bool,
}

impl Pager {
    /// Reads the records of one page. `scan` is called with a partition, a start and the most records to return.
    pub(super) async fn read<F>(&mut self, scan: impl Fn(i32, ScanStart, usize) -> F) -> RecordsRead
    where
        F: Future<Output = Result<ScanResult, PageError>>,
    {
        let mut records = Vec::new();
        let mut budget = Budget::start();

        while records.len() < RECORDS_PER_PAGE {
            let missing_records = RECORDS_PER_PAGE - records.len();
            match self.next_step() {
                Step::TakeRecord => records.extend(self.pop_buffered_record()),
                Step::Scan if budget.is_spent() => {
                    if self.is_tail {
                        // A tail still shows the records that other partitions have buffered.
                        let buffered_records = std::iter::from_fn(|| self.pop_buffered_record());
                        records.extend(buffered_records.take(missing_records));
                    }
                    return RecordsRead { records, is_over_budget: true };
                }
                Step::Scan => self.scan_next_partitions(&scan, missing_records, &mut budget).await,
                Step::EndPage => break,
            }
        }
        RecordsRead { records, is_over_budget: false }
    }

    /// Each partition that is still in the merge asks for a step. The first one in the order of reading decides.
    fn next_step(&self) -> Step {
        let is_backwards = self.start.is_backwards();
        let candidates = self.partitions.iter().filter_map(|cursor| Some((cursor, cursor.step()?)));
        let first = candidates.min_by(|(one, _), (other, _)| one.reading_order(other, is_backwards));
        first.map_or(Step::EndPage, |(_, step)| step)
    }

    /// Takes the buffered record that comes first in the order of reading.
    fn pop_buffered_record(&mut self) -> Option<ShownRecord> {
        let is_backwards = self.start.is_backwards();
        let candidates = self.partitions.iter_mut().filter(|cursor| cursor.has_records());
        let first = candidates.min_by(|one, other| one.reading_order(other, is_backwards))?;
        first.records.pop_front()
    }

    /// Scans the partitions that come next, all at once, and buffers their records.
    async fn scan_next_partitions<F>(
        &mut self,
        scan: &impl Fn(i32, ScanStart, usize) -> F,
        missing_records: usize,
        budget: &mut Budget,
    ) where
        F: Future<Output = Result<ScanResult, PageError>>,
    {
        let is_backwards = self.start.is_backwards();
        // The first scan of a partition asks only for twice its even share of a page.
        let first_limit = (2 * RECORDS_PER_PAGE / self.partitions.len().max(1)).max(MIN_RECORDS_PER_SCAN);

        let mut cursors: Vec<_> = self.partitions.iter_mut().filter(|cursor| cursor.needs_scan()).collect();
        cursors.sort_by(|one, other| one.reading_order(other, is_backwards));
        cursors.truncate(CONCURRENT_PARTITIONS);

        let mut scans = Vec::new();
        for cursor in &cursors {
            let start = match cursor.next_scan_offset {
                Some(offset) if is_backwards => ScanStart::Before(offset),
                Some(offset) => ScanStart::From(offset),
                None => self.start,
            };
            let limit = if cursor.state == State::Unread { first_limit.min(missing_records) } else { missing_records };
            scans.push(scan(cursor.partition, start, limit));
        }
        let answers = join_all(scans).await;

        for (cursor, answer) in cursors.into_iter().zip(answers) {
            match answer {
                Ok(result) => {
                    budget.charge(&result);
                    cursor.take(result, is_backwards);
                }
                Err(error) => cursor.fail(error.message, self.is_tail),
            }
        }
    }

    /// The cursor of the next page. It is empty if all records have been shown. `failed_partitions` says how that page
    /// treats the partitions that have failed on this one, if they fail again.
    pub(super) fn cursor(&self, failed_partitions: FailedPartitions) -> String {
        let mut entries = Vec::from_iter(&self.partitions);
        if !self.is_tail {
            entries.retain(|cursor| {
                let is_exhausted = cursor.state == State::Finished && cursor.records.is_empty();
                !is_exhausted
            });
        }

        // The next page begins with the partitions that this page did not get to scan.
        entries.sort_by_key(|cursor| match cursor.state {
            State::Unread => 0,
            State::PartlyRead | State::Finished => 1,
            State::Failed { .. } => 2,
        });
        entries.into_iter().map(|cursor| self.print(cursor, failed_partitions)).collect::<Vec<_>>().join("_")
    }

    /// Formats one entry of the cursor, for [`PartitionCursor::parse`].
    fn print(&self, cursor: &PartitionCursor, failed_partitions: FailedPartitions) -> String {
        // The next page cannot wait for a partition whose time it is not told; see `PartitionCursor::fail`.
        let is_overtaken = cursor.has_failed() && failed_partitions == FailedPartitions::Overtake;
        let time = if self.is_tail || is_overtaken { None } else { cursor.next_time() };

        // An unknown number is left empty, and empty ones at the end are dropped: `3-40--1000`, `3-40`, `3`.
        let numbers = [cursor.position(self.start.is_backwards()), cursor.end, time];
        let numbers = numbers.map(|number| number.map_or_else(String::new, |number| number.to_string()));
        format!("{}-{}", cursor.partition, numbers.join("-")).trim_end_matches('-').to_owned()
    }

    pub(super) fn progress(&self) -> Progress {
        let mut offsets_passed = 0u64;
        let mut offsets_left = 0u64;
        for cursor in &self.partitions {
            let Some(position) = cursor.position(self.start.is_backwards()) else { continue };
            if let Some(first) = cursor.page_start_offset {
                offsets_passed = offsets_passed.saturating_add(position.abs_diff(first));
            }
            if let Some(end) = cursor.end {
                offsets_left = offsets_left.saturating_add(position.abs_diff(end));
            }
        }
        Progress { offsets_passed, offsets_left }
    }

    pub(super) fn deleted_offsets(&self) -> u64 {
        self.partitions.iter().map(|cursor| cursor.offsets_deleted_unread).fold(0, u64::saturating_add)
    }

    pub(super) fn failures(&self) -> impl Iterator<Item = (i32, &str)> {
        self.partitions.iter().filter_map(|cursor| match &cursor.state {
            State::Failed { reason, .. } => Some((cursor.partition, reason.as_str())),
            State::Unread | State::PartlyRead | State::Finished => None,
        })
    }

    /// Whether a failed partition holds back the records of the other partitions, to keep the order of time.
    pub(super) fn is_waiting(&self) -> bool {
        self.partitions.iter().any(PartitionCursor::holds_others_back)
    }
}

#[cfg(fuzzing)]
pub(crate) fn fuzz_cursor(text: &str) {
    let print =
        |partitions| Pager { partitions, start: ScanStart::From(0), is_tail: false }.cursor(FailedPartitions::WaitFor);
    let Some(printed) = PartitionCursor::parse_all(text).map(print) else { return };
    assert_eq!(PartitionCursor::parse_all(&printed).map(print), Some(printed));
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::future::ready;

    use rand::prelude::*;

    use super::*;

    /// Scans a partition with these timestamps, of which the even ones match. It examines at most `budget` records.
    fn scan(times: &[i64], partition: i32, start: ScanStart, limit: usize, budget: usize) -> ScanResult {
        let is_backwards = start.is_backwards();
        let length = times.len() as i64;
        let mut left = match start {
            ScanStart::Before(offset) => 0..offset.min(length),
            ScanStart::From(offset) => offset.min(length)..length,
            ScanStart::Time(_) | ScanStart::BeforeTime(_) => unreachable!("no test starts at a time"),
        };
        let mut result = ScanResult { offsets: left.clone(), bytes_read: PAGE_BYTES / 8, ..Default::default() };
        for _ in 0..budget {
            let Some(offset) = (if is_backwards { left.next_back() } else { left.next() }) else { break };
            let timestamp = times[offset as usize];
            result.last_timestamp = Some(timestamp);
            let record = ShownRecord { partition, offset, timestamp, ..Default::default() };
            result.records.extend((timestamp % 2 == 0).then_some(record));
            if result.records.len() == limit {
                break;
            }
        }
        ScanResult { next: (!left.is_empty()).then_some(if is_backwards { left.end } else { left.start }), ..result }
    }

    fn first_page(count: usize, start: ScanStart, is_tail: bool) -> Pager {
        Pager { partitions: (0..count as i32).map(|index| PartitionCursor::new(index, None)).collect(), start, is_tail }
    }

    #[tokio::test]
    async fn pages_are_complete_and_in_order_with_errors_and_short_scans() {
        for seed in 0..60 {
            let mut random = lockgate_seed::rng(seed);
            let mut topic = vec![Vec::new(); [1, 3, 100][seed as usize % 3]];
            for time in -20..1_180 {
                topic.choose_mut(&mut random).expect("a partition").push(time);
            }
            let start = if seed % 2 == 0 { ScanStart::Before(i64::MAX) } else { ScanStart::From(0) };
            let fails_first = seed % 5 == 0;
            let mut pager = first_page(topic.len(), start, false);
            let mut found = Vec::new();
            let random = RefCell::new(random);
            let mut passed = 0;
            loop {
                let answer = |index: i32, at: ScanStart, limit: usize| {
                    let mut random = random.borrow_mut();
                    if (fails_first || at != start) && random.random_bool(0.1) {
                        return ready(Err(PageError::unavailable("it has no leader")));
                    }
                    ready(Ok(scan(&topic[index as usize], index, at, limit, random.random_range(1..200))))
                };
                found.extend(pager.read(answer).await.records.iter().map(|record| record.timestamp));
                passed += pager.progress().offsets_passed;
                let Some(partitions) = PartitionCursor::parse_all(&pager.cursor(FailedPartitions::WaitFor)) else {
                    break;
                };
                pager.partitions = partitions;
            }
            if start.is_backwards() {
                found.reverse();
            }
            // The time of a partition that has never answered is unknown.
            if fails_first {
                found.sort_unstable();
            }
            assert!(found.into_iter().eq((-20..1_180).step_by(2)), "seed {seed}");
            assert_eq!(passed, 1_200, "seed {seed}");
        }
    }

    #[tokio::test]
    async fn a_failed_partition_is_waited_for_and_never_dropped() {
        let answer = |index: i32, at: ScanStart, limit: usize| match index {
            0 => ready(Ok(scan(&[2, 4, 6], index, at, limit, 9))),
            _ => ready(Err(PageError::unavailable("it has no leader"))),
        };
        let mut pager = first_page(0, ScanStart::From(0), false);
        pager.partitions = PartitionCursor::parse_all("0-0_1-7-9-3").expect("a cursor");
        assert_eq!((pager.read(answer).await.records.len(), pager.is_waiting()), (1, true));
        pager.partitions = PartitionCursor::parse_all(&pager.cursor(FailedPartitions::Overtake)).expect("a cursor");
        assert_eq!((pager.read(answer).await.records.len(), &*pager.cursor(FailedPartitions::WaitFor)), (2, "1-7-9"));
    }

    #[tokio::test]
    async fn a_tail_shows_each_new_record_once() {
        let mut topic = vec![vec![0]; 40];
        let mut pager = first_page(40, ScanStart::From(i64::MAX), true);
        let mut found = Vec::new();
        for poll in 0..30 {
            if poll == 10 {
                for (times, index) in topic.iter_mut().zip(1..) {
                    times.extend([4 * index, 4 * index + 2]);
                }
            }
            let answer = |index: i32, at, limit| ready(Ok(scan(&topic[index as usize], index, at, limit, 9)));
            found.extend(pager.read(answer).await.records.iter().map(|record| record.timestamp));
            pager.partitions = PartitionCursor::parse_all(&pager.cursor(FailedPartitions::WaitFor)).expect("a cursor");
        }
        found.sort_unstable();
        assert!(found.into_iter().eq((4..164).step_by(2)));
    }
}
