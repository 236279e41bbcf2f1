//! What has to hold in the bucket, and for reads.

use std::ops::Range;

use lockgate_log::store::Offset;
use rand::RngExt as _;

use super::mutation::Mutation;
use super::world::{Row, State, World};
use crate::cold::scan::scan_ranges;
use crate::rows::SegmentHome;

impl World {
    fn report(&mut self, outcome: Result<(), String>) {
        self.violation = self.violation.take().or(outcome.err());
    }

    /// Reads the batches of a loan. Returns `None` if the home refuses the read.
    pub(super) fn read_loan(&self, home: SegmentHome, offsets: Range<Offset>) -> Option<Vec<(Offset, State)>> {
        let row = self.shards[home.shard as usize].bucket.rows.get(&home.number)?;
        let is_lent = row.log_start <= offsets.start || self.has(Mutation::ReadSkips);
        is_lent.then(|| row.batches.range(offsets).map(|(offset, state)| (*offset, *state)).collect())
    }

    pub(super) fn finish_read(&mut self) {
        if self.reads.is_empty() || self.catalog().is_deleted {
            return;
        }
        let index =
            if self.random.random() { self.reads.len() - 1 } else { self.random.random_range(0..self.reads.len()) };
        let read = self.reads.remove(index);
        let outcome = match self.read_loan(read.home, read.offsets.clone()) {
            Some(batches) => {
                self.counts.foreign_reads += 1;
                let is_complete = batches.iter().map(|(offset, _)| offset).eq(&read.expected);
                is_complete.then_some(()).ok_or_else(|| format!("a consumer skips records in {:?}", read.offsets))
            }
            None if read.deadline.is_some_and(|deadline| self.now < deadline) => Err("a read in time fails".to_owned()),
            None => {
                self.counts.refused_reads += 1;
                Ok(())
            }
        };
        self.report(outcome);
    }

    /// Checks the invariants after every change of a shard in the bucket, and of the catalog.
    pub(super) fn check_bucket(&mut self) {
        if self.catalog().is_deleted {
            return;
        }
        let rows = || self.shards.iter().flat_map(|shard| shard.bucket.rows.values());
        let Some(newest) = rows().max_by_key(|row| row.moves.creating_move) else { return };
        let outcome = match rows().filter(|row| row.moves.seal.is_none()).count() {
            0 | 1 => self.check_catalog(),
            _ => Err("the partition has two unsealed rows".to_owned()),
        };
        let new: Vec<_> = newest.batches.range(self.acknowledged.len() as Offset..).map(|(_, state)| *state).collect();
        let newest = newest.clone();
        self.report(outcome);
        for state in new {
            let last = self.acknowledged.last().map_or(i32::MIN, |last| last.leader_epoch);
            self.report((last <= state.leader_epoch).then_some(()).ok_or_else(|| "the leader epoch falls".to_owned()));
            self.acknowledged.push(state);
        }
        self.report(self.check_records(&newest));
    }

    fn check_catalog(&self) -> Result<(), String> {
        let catalog = self.catalog();
        let mut rows = self.shards[catalog.shard as usize].bucket.rows.values();
        match rows.find(|row| row.moves.creating_move == catalog.placement.last_move).map(|row| row.moves.seal) {
            // The move's own steps may have emptied the source.
            None if self.running.is_some() => Ok(()),
            None => Err(format!("shard {} lacks the row that the catalog names", catalog.shard)),
            Some(Some(seal)) if self.running.is_none_or(|running| running.number != seal.number) => {
                Err("the partition is sealed without a move".to_owned())
            }
            Some(_) => Ok(()),
        }
    }

    /// A consumer of the newest row has to get exactly the acknowledged records that neither retention nor compaction has removed.
    fn check_records(&self, row: &Row) -> Result<(), String> {
        let mut found = Vec::new();
        for range in scan_ranges(&row.segments, row.log_start, row.end()) {
            match range.home {
                Some(home) => found.extend(self.read_loan(home, range.from..range.until).unwrap_or_default()),
                None => {
                    found.extend(row.batches.range(range.from..range.until).map(|(offset, state)| (*offset, *state)))
                }
            }
        }
        let mut found = found.into_iter();
        for (offset, state) in (0..).zip(&self.acknowledged).skip(row.log_start as usize) {
            if !row.compacted.contains(&offset) && found.next() != Some((offset, *state)) {
                return Err(format!("the record at offset {offset} is lost"));
            }
        }
        match found.next() {
            Some((offset, _)) => Err(format!("the removed record at offset {offset} is back")),
            None if row.state != self.acknowledged.last().copied().unwrap_or_default() => {
                Err("the state is not that of the last record".to_owned())
            }
            None => Ok(()),
        }
    }

    /// Checks that no data is left after all records have expired, or the topic was deleted.
    pub(super) fn check_nothing_is_left(&mut self) {
        let max_rows = usize::from(!self.catalog().is_deleted);
        let is_empty = |rows: Vec<&Row>| rows.len() <= max_rows && rows.iter().all(|row| row.batches.is_empty());
        let outcome = match self.shards.iter().position(|shard| !is_empty(shard.bucket.rows.values().collect())) {
            _ if self.running.is_some() => Err("the move does not finish".to_owned()),
            Some(shard) => Err(format!("a loan is left in shard {shard}")),
            None => Ok(()),
        };
        self.report(outcome);
    }
}
