//! What clients, the controller and the owners of shards do.

use std::collections::BTreeSet;

use lockgate_log::store::{Offset, PartitionId};
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use uuid::Uuid;

use super::super::rules::{
    Step, decide_import, decide_seal, exported_segments, first_own_segment, is_exportable, is_obsolete, needed_from,
};
use super::super::{PartitionMove, PartitionPlacement};
use super::mutation::Mutation;
use super::world::{Body, Catalog, GARBAGE_AGE, Message, OwnerId, Read, Row, SHARDS, State, World};
use crate::cold::scan::scan_ranges;
use crate::keys::PartitionNumber;
use crate::rows::{RowMoves, Seal, SegmentHome};

/// Messages in flight, above which old ones are lost.
const MAX_MESSAGES: usize = 24;

/// The steps of clients.
impl World {
    /// The row that an owner has open.
    fn served(&mut self, owner: OwnerId) -> Option<(PartitionNumber, Row)> {
        let catalog = self.catalog_of(owner);
        let (number, row) = self.owner(owner).memory.unsealed()?;
        let is_served = catalog.shard == owner.shard && catalog.placement.last_move == row.moves.creating_move;
        (is_served && !catalog.is_deleted).then(|| (number, row.clone()))
    }

    pub(super) fn create(&mut self, owner: OwnerId) {
        let catalog = self.catalog_of(owner);
        let is_wanted = catalog.shard == owner.shard && catalog.placement.last_move == 0 && !catalog.is_deleted;
        if is_wanted && self.owner(owner).memory.rows.is_empty() {
            self.write(owner, |database| database.add(Row { segments: vec![first_own_segment(0)], ..Row::default() }));
        }
    }

    pub(super) fn append(&mut self, owner: OwnerId) {
        let Some((number, row)) = self.served(owner) else { return };
        let offset = row.end();
        self.appends += 1;
        let state = State {
            last_record: self.appends,
            open_transaction: self.random.random_bool(0.7).then(|| row.state.open_transaction.unwrap_or(offset)),
            leader_epoch: owner.epoch as i32 + self.catalog_of(owner).placement.epoch_offset,
        };
        let rolls = self.random.random_bool(0.3);
        self.write_row(owner, number, |row| {
            let open = &mut row.segments.last_mut().expect("a segment is open").row;
            open.end = offset + 1;
            open.bytes += 1;
            row.state = state;
            row.batches.insert(offset, state);
            row.segments.extend(rolls.then(|| first_own_segment(offset + 1)));
        });
    }

    /// Moves the log start to a random offset. Without faults, all records expire.
    pub(super) fn trim(&mut self, owner: OwnerId) {
        let Some((number, row)) = self.served(owner) else { return };
        let start = if self.has_faults { self.random.random_range(row.log_start..=row.end()) } else { row.end() };
        self.write_row(owner, number, |row| row.move_log_start(start));
        if self.has(Mutation::BorrowerDeletes) {
            for home in row.segments.iter().filter_map(|segment| segment.row.home) {
                let lent = self.shards[home.shard as usize].bucket.rows.get_mut(&home.number);
                if let Some(lent) = lent {
                    lent.batches.retain(|offset, _| *offset >= start);
                }
            }
        }
    }

    /// Replaces any closed segment, so that homes alternate.
    pub(super) fn compact(&mut self, owner: OwnerId) {
        let Some((number, row)) = self.served(owner).filter(|(_, row)| row.segments.len() > 1) else { return };
        let index = self.random.random_range(0..row.segments.len() - 1);
        let segment = row.segments[index];
        let offsets = segment.start.max(row.log_start)..segment.row.end;
        let mut kept = match segment.row.home {
            Some(home) => match self.read_loan(home, offsets.clone()) {
                Some(batches) => batches,
                None => return,
            },
            None => row.batches.range(offsets.clone()).map(|(offset, state)| (*offset, *state)).collect(),
        };
        let removed: BTreeSet<_> = offsets.filter(|_| self.random.random_bool(0.4)).collect();
        kept.retain(|(offset, _)| !removed.contains(offset));
        self.counts.brought_home += u64::from(segment.row.home.is_some());
        let writes_all = !self.has(Mutation::UnchangedBatchesSkipped);
        self.write_row(owner, number, |row| {
            row.segments[index].row.home = None;
            row.segments[index].row.bytes = kept.len() as u64;
            row.batches.retain(|offset, _| !removed.contains(offset));
            row.batches.extend(kept.into_iter().filter(|_| writes_all));
            row.compacted.extend(removed);
        });
    }

    pub(super) fn start_read(&mut self, owner: OwnerId) {
        let Some((_, row)) = self.served(owner) else { return };
        let ranges = scan_ranges(&row.segments, row.log_start, row.end());
        let Some((home, offsets)) = ranges.iter().find_map(|range| Some((range.home?, range.from..range.until))) else {
            return;
        };
        let expected = offsets.clone().filter(|offset| !row.compacted.contains(offset)).collect();
        let deadline = (owner == self.newest(owner.shard)).then_some(self.now + GARBAGE_AGE);
        self.reads.push(Read { home, offsets, expected, deadline });
    }

    pub(super) fn delete_topic(&mut self) {
        self.counts.deletions_during_moves += u64::from(self.running.take().is_some());
        self.catalogs.push(Catalog { is_deleted: true, ..self.catalog() });
    }

    pub(super) fn delete_rows(&mut self, owner: OwnerId) {
        if self.catalog_of(owner).is_deleted {
            let keeps_loans = self.has(Mutation::LoansOfDeletedTopicKept);
            self.write(owner, |database| database.rows.retain(|_, row| keeps_loans && row.moves.seal.is_some()));
        }
    }
}

/// The steps of moves.
impl World {
    pub(super) fn start_move(&mut self) {
        let Catalog { shard: source, placement, is_deleted } = self.catalog();
        if self.running.is_none() && !is_deleted {
            let id = PartitionId { topic: Uuid::nil(), index: 0 };
            let target = (source + self.random.random_range(1..SHARDS)) % SHARDS;
            self.running = Some(PartitionMove { id, number: placement.last_move + 1, source, target });
            self.started.extend(self.running);
        }
    }

    /// Picks a random move. Steps come in any order, and also for earlier moves.
    fn any_move(&mut self) -> Option<(OwnerId, PartitionMove)> {
        let wanted =
            *if self.random.random_bool(0.7) { self.started.last() } else { self.started.choose(&mut self.random) }?;
        Some((self.any_owner(wanted.source), wanted))
    }

    pub(super) fn seal_any(&mut self) {
        if let Some((owner, wanted)) = self.any_move() {
            self.seal(owner, wanted);
        }
    }

    pub(super) fn export_any(&mut self) {
        if let Some((owner, wanted)) = self.any_move() {
            self.export(owner, wanted);
        }
    }

    pub(super) fn seal(&mut self, owner: OwnerId, wanted: PartitionMove) {
        let Some((number, _)) = self.owner(owner).memory.unsealed() else { return };
        let step = decide_seal(&self.owner(owner).memory.moves(), &wanted);
        if matches!(step, Ok(Step::Write)) || self.has(Mutation::SealsAnyRow) {
            let seal = Seal { number: wanted.number, target: wanted.target, is_imported: false };
            self.write_row(owner, number, |row| row.moves.seal = Some(seal));
        }
    }

    pub(super) fn export(&mut self, owner: OwnerId, wanted: PartitionMove) {
        let has_state = !self.has(Mutation::StateNotCopied);
        let mut rows = self.owner(owner).memory.rows.iter();
        let Some((number, row)) = rows.find(|(_, row)| is_exportable(row.moves, wanted.number, wanted.target)) else {
            return;
        };
        let segments =
            exported_segments(&row.segments, row.log_start, SegmentHome { shard: owner.shard, number: *number });
        let exported = Row {
            moves: RowMoves { creating_move: wanted.number, seal: None },
            log_start: row.log_start,
            segments: segments.chain([first_own_segment(row.end())]).collect(),
            state: if has_state { row.state } else { State::default() },
            compacted: row.compacted.clone(),
            ..Row::default()
        };
        self.send(owner, Body::Export(wanted, Box::new(exported)), Mutation::ExportBeforeDurable);
    }

    fn import(&mut self, wanted: PartitionMove, row: &Row) {
        let owner = self.any_owner(wanted.target);
        let mut rows = self.owner(owner).memory.moves();
        rows.retain(|row| row.seal.is_none() || !self.has(Mutation::ImportsAgain));
        match decide_import(&rows, wanted.number) {
            Ok(Step::Write) => self.write(owner, |database| database.add(row.clone())),
            Ok(Step::IsWritten) => {}
            Err(_) => return,
        }
        self.send(owner, Body::Imported(wanted), Mutation::FinishBeforeDurable);
    }

    fn finish_move(&mut self, finished: PartitionMove) {
        if self.running.take_if(|running| *running == finished).is_none() {
            return;
        }
        let epoch = |shard| self.newest(shard).epoch as i32;
        let offset = epoch(finished.source) + self.catalog().placement.epoch_offset + 1 - epoch(finished.target);
        let epoch_offset = if self.has(Mutation::NoEpochOffset) { 0 } else { offset };
        let placement = PartitionPlacement { last_move: finished.number, epoch_offset };
        self.catalogs.push(Catalog { shard: finished.target, placement, is_deleted: false });
        let target = &self.shards[finished.target as usize].bucket;
        self.counts.moves += 1;
        self.counts.returns += u64::from(target.rows.len() > 1);
        self.counts.moves_in_transactions +=
            u64::from(target.unsealed().is_some_and(|(_, row)| row.state.open_transaction.is_some()));
        self.check_bucket();
    }

    /// Delivers a random message. It may stay, and arrive again much later.
    pub(super) fn deliver_any(&mut self) {
        if self.messages.len() > MAX_MESSAGES {
            let lost = self.random.random_range(0..self.messages.len());
            self.messages.swap_remove(lost);
        }
        if self.messages.is_empty() {
            return;
        }
        let index = self.random.random_range(0..self.messages.len());
        let message = self.messages[index].clone();
        let is_sent = self.owner(message.sender).durable >= message.after;
        let stays = if matches!(message.body, Body::Export(..)) { 0.8 } else { 0.2 };
        if is_sent && !self.random.random_bool(stays) {
            self.messages.swap_remove(index);
        }
        self.deliver(&message);
    }

    pub(super) fn deliver(&mut self, message: &Message) {
        if self.owner(message.sender).durable < message.after {
            return;
        }
        match &message.body {
            Body::Export(wanted, row) => self.import(*wanted, row),
            Body::Imported(finished) => self.finish_move(*finished),
            Body::Answer { to, loan, needed_from } => {
                let now = self.now;
                self.owner(*to).answers.entry(*loan).or_insert((*needed_from, now));
            }
        }
    }
}

/// The steps of loans.
impl World {
    pub(super) fn ask_loans(&mut self, to: OwnerId) {
        let current = self.catalog_of(to).shard;
        let asked = self.any_owner(current);
        let rows = self.owner(to).memory.rows.iter();
        let loans: Vec<_> =
            rows.filter_map(|(number, row)| Some((*number, row.moves.seal?, row.log_start >= row.end()))).collect();
        for (loan, seal, is_empty) in loans {
            if (!is_empty || !seal.is_imported)
                && let Some(needed_from) = self.answer(asked, SegmentHome { shard: to.shard, number: loan }, seal)
            {
                self.send(asked, Body::Answer { to, loan, needed_from }, Mutation::AnswerBeforeDurable);
            }
        }
    }

    fn answer(&mut self, asked: OwnerId, home: SegmentHome, seal: Seal) -> Option<Offset> {
        let [sealed_answers, older_answers, missing_answers] =
            [Mutation::SealedRowAnswers, Mutation::OlderRowAnswers, Mutation::MissingRowAnswers]
                .map(|one| self.has(one));
        let Some(row) = self.owner(asked).memory.rows.values().next_back() else {
            return missing_answers.then_some(Offset::MAX);
        };
        let moves = RowMoves { seal: row.moves.seal.filter(|_| !sealed_answers), ..row.moves };
        needed_from(moves, row.log_start, &row.segments, home, if older_answers { 0 } else { seal.number })
    }

    pub(super) fn shrink_loans(&mut self, owner: OwnerId) {
        let now = self.now;
        let age = if self.has(Mutation::NoGarbageAge) { 0 } else { GARBAGE_AGE };
        let due: Vec<_> = self.owner(owner).answers.extract_if(.., |_, (_, received)| *received + age <= now).collect();
        for (number, (needed_from, _)) in due {
            if self.owner(owner).memory.rows.contains_key(&number) {
                self.write_row(owner, number, |row| {
                    row.move_log_start(needed_from.min(row.end()));
                    row.moves.seal = row.moves.seal.map(|seal| Seal { is_imported: true, ..seal });
                    row.state = State::default();
                });
            }
        }
        let mut rows = self.owner(owner).memory.moves();
        rows.extend(
            self.has(Mutation::NewestSealedRowRemoved).then_some(RowMoves { creating_move: u32::MAX, seal: None }),
        );
        let is_obsolete = |row: &Row| is_obsolete(row.moves, row.log_start >= row.end(), &rows);
        if self.owner(owner).memory.rows.values().any(is_obsolete) {
            self.write(owner, |database| database.rows.retain(|_, row| !is_obsolete(row)));
        }
    }
}
