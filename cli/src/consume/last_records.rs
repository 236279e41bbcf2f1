//! Finds the last records of partitions. Counting offsets is not enough: transaction markers, aborted records and the gaps
//! of compaction have offsets too.
//!
//! So the search reads a *window*, a range of offsets at the partition's end, and counts the records in it. While there
//! are too few, it reads a longer window just before the previous one.
//!
//! For example, the last 10 records of a log with the offsets 0..1000 are wanted:
//!
//! 1. The first window is 974..1000. It has only 4 records, so 6 are missing.
//! 2. The second window is four times as long, 870..974. It has 50 records, and reading starts at its sixth last one.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use lockgate_client::admin::TopicPartition;

use super::{POLL_TIMEOUT, partition_of};
use crate::failure::CliResult;
use crate::records::{Offsets, Reader};

/// The first window has this many more offsets than records are wanted, so that a few markers need no second window.
const SPARE_OFFSETS: i64 = 16;
const WINDOW_GROWTH: i64 = 4;

/// Finds the offset at which the last `count` records of each partition begin. For a partition with fewer records,
/// that is its log start offset.
pub(super) async fn find_last_records(
    reader: &mut Reader,
    count: i64,
    log_starts: &Offsets,
    end_offsets: Offsets,
) -> CliResult<Offsets> {
    let mut start_offsets = Offsets::new();
    let mut searches = BTreeMap::new();
    for (partition, end_offset) in end_offsets {
        let log_start = log_starts.get(&partition).copied().unwrap_or(0);
        let may_have_more_than_wanted = end_offset - log_start > count;
        if may_have_more_than_wanted {
            searches.insert(partition.clone(), Search::new(log_start..end_offset, count));
        }
        start_offsets.insert(partition, log_start);
    }

    while !searches.is_empty() {
        read_windows(reader, &mut searches).await?;

        let mut unfinished_searches = BTreeMap::new();
        for (partition, mut search) in searches {
            match search.finish_window() {
                WindowOutcome::StartAt(offset) => {
                    start_offsets.insert(partition, offset);
                }
                WindowOutcome::TooFewRecords => {
                    search.move_window_back();
                    unfinished_searches.insert(partition, search);
                }
            }
        }
        searches = unfinished_searches;
    }
    Ok(start_offsets)
}

async fn read_windows(reader: &mut Reader, searches: &mut BTreeMap<TopicPartition, Search>) -> CliResult {
    for (partition, search) in searches.iter() {
        reader.read(partition.clone(), search.window.clone());
    }

    while !reader.is_at_end() {
        for record in reader.poll(POLL_TIMEOUT).await? {
            if let Some(search) = searches.get_mut(&partition_of(&record)) {
                search.add(record.offset);
            }
        }
    }
    Ok(())
}

enum WindowOutcome {
    StartAt(i64),
    TooFewRecords,
}

/// Goes back through one partition in windows that grow.
struct Search {
    log_start: i64,
    window: Range<i64>,
    missing_count: usize,
    /// The last offsets in the current window. There are at most `missing_count`.
    last_offsets: VecDeque<i64>,
}

impl Search {
    fn new(log: Range<i64>, count: i64) -> Self {
        let window_start = (log.end - count - SPARE_OFFSETS).max(log.start);
        let missing_count = usize::try_from(count).unwrap_or(usize::MAX);
        Self { log_start: log.start, window: window_start..log.end, missing_count, last_offsets: VecDeque::new() }
    }

    fn add(&mut self, offset: i64) {
        if self.last_offsets.len() == self.missing_count {
            self.last_offsets.pop_front();
        }
        self.last_offsets.push_back(offset);
    }

    /// Deducts the records of the window, which has been read completely, from the missing ones.
    fn finish_window(&mut self) -> WindowOutcome {
        self.missing_count -= self.last_offsets.len();
        if self.missing_count == 0
            && let Some(&oldest_wanted) = self.last_offsets.front()
        {
            return WindowOutcome::StartAt(oldest_wanted);
        }

        if self.window.start == self.log_start {
            return WindowOutcome::StartAt(self.log_start);
        }
        WindowOutcome::TooFewRecords
    }

    /// Replaces the window by a longer one that ends where the current one starts.
    fn move_window_back(&mut self) {
        let length = (self.window.end - self.window.start).saturating_mul(WINDOW_GROWTH);
        let new_end = self.window.start;
        let new_start = (new_end - length).max(self.log_start);
        self.window = new_start..new_end;
        self.last_offsets.clear();
    }
}

#[cfg(test)]
mod tests {
    use rand::RngExt;

    use super::*;

    #[test]
    fn search_finds_the_last_records_between_any_gaps() {
        let mut random = lockgate_seed::rng(49);
        for _ in 0..300 {
            let first = random.random_range(0..100);
            let count = random.random_range(1..20);
            let log = first..first + count + random.random_range(1..1_000);
            let share = [0.0, 0.01, 0.5, 1.0][random.random_range(0..4)];
            let records: Vec<i64> = log.clone().filter(|_| random.random_bool(share)).collect();
            let mut search = Search::new(log, count);
            let start = loop {
                let window = search.window.clone();
                for offset in records.iter().filter(|offset| window.contains(offset)) {
                    search.add(*offset);
                }
                match search.finish_window() {
                    WindowOutcome::StartAt(start) => break start,
                    WindowOutcome::TooFewRecords => search.move_window_back(),
                }
            };
            let expected = records.len().checked_sub(count as usize).map_or(first, |index| records[index]);
            assert_eq!(start, expected, "{count} of {records:?}");
        }
    }
}
