//! Invariants that hold after every step.

use std::collections::{BTreeMap, BTreeSet};

use super::super::{Epoch, Incarnation, ShardId};
use super::bucket::{Bucket, RecordNumber, StoredShard, WriteOp};

#[derive(Debug, Default)]
pub(super) struct InvariantChecker {
    acknowledged: BTreeMap<ShardId, BTreeMap<usize, RecordNumber>>,
    /// End of the records that any reader has seen or any producer was promised, by shard.
    pub(super) known: BTreeMap<ShardId, usize>,
    pub(super) served: BTreeMap<ShardId, Epoch>,
    opened: BTreeMap<(ShardId, Epoch), usize>,
    controllers: BTreeMap<Epoch, usize>,
    /// Epoch of the controller that each process knows, by host and process number.
    believed: BTreeMap<(usize, u64), Epoch>,
    /// The newest acknowledged catalog version.
    pub(super) settled: u64,
    pub(super) controller_changes: usize,
    /// Whether an operator has given up a journal member. Until then, no record may be lost.
    pub(super) has_operator_accepted_loss: bool,
    /// Number of shards that were opened after their members were given up, and of the acknowledged records that they lacked.
    pub(super) losses: usize,
    pub(super) lost_records: usize,
    /// Shards whose next owner may lack records.
    losing: BTreeSet<ShardId>,
    /// Time of the last acknowledgement of each shard, and the longest time between two (ms).
    pub(super) last_write: BTreeMap<ShardId, u64>,
    pub(super) write_gap: BTreeMap<ShardId, u64>,
    /// The time of the last read of each shard, and the longest time between two (ms).
    pub(super) last_read: BTreeMap<ShardId, u64>,
    pub(super) read_gap: BTreeMap<ShardId, u64>,
}

type Check = Result<(), String>;

impl InvariantChecker {
    pub(super) fn opened(&mut self, host: usize, shard: ShardId, epoch: Epoch, expected: Option<Epoch>) -> Check {
        if expected.is_none_or(|expected| epoch != expected + 1) {
            return Err(format!("host {host} opened shard {shard} in epoch {epoch}, and {expected:?} was expected"));
        }
        match self.opened.insert((shard, epoch), host) {
            None => Ok(()),
            Some(other) => Err(format!("two writers in epoch {epoch} of shard {shard}: hosts {other} and {host}")),
        }
    }

    /// Two new controllers may announce themselves in any order, but never with the same epoch.
    pub(super) fn became_controller(&mut self, host: usize, epoch: Epoch) -> Check {
        self.controller_changes += 1;
        match self.controllers.insert(epoch, host) {
            None => Ok(()),
            Some(other) => Err(format!("hosts {other} and {host} were both controller in epoch {epoch}")),
        }
    }

    /// The controller's epoch, as known by a process, never decreases.
    pub(super) fn believes(&mut self, host: usize, process_number: u64, epoch: Epoch) -> Check {
        let before = self.believed.insert((host, process_number), epoch).unwrap_or(0);
        if epoch >= before {
            return Ok(());
        }
        Err(format!("host {host} went from controller {before} back to {epoch}"))
    }

    /// A broker starts to serve a shard. A paused broker may do so after its successor: it has no lease then, and its
    /// writes fail.
    pub(super) fn active(&mut self, shard: ShardId, epoch: Epoch, end: usize) {
        self.forgive_losses(shard, end);
        let served = self.served.entry(shard).or_default();
        *served = (*served).max(epoch);
    }

    /// Checks a record that was acknowledged. `stored` is the bucket, if that should have the record.
    pub(super) fn acknowledged(
        &mut self,
        time: u64,
        stored: Option<&mut Bucket>,
        shard: ShardId,
        (offset, record): (usize, RecordNumber),
    ) -> Check {
        if stored.is_some_and(|bucket| bucket.shard(shard).log().get(offset) != Some(&record)) {
            return Err(format!(
                "record {record} was acknowledged at offset {offset} of shard {shard}, but is not stored"
            ));
        }
        if let Some(other) = self.acknowledged.entry(shard).or_default().insert(offset, record) {
            return Err(format!("offset {offset} of shard {shard} was given to record {other} and to {record}"));
        }
        let known = self.known.entry(shard).or_default();
        *known = (*known).max(offset + 1);
        record_gap(&mut self.last_write, &mut self.write_gap, shard, time);
        Ok(())
    }

    pub(super) fn read(
        &mut self,
        time: u64,
        host: usize,
        shard: ShardId,
        epoch: Epoch,
        high_watermark: usize,
    ) -> Check {
        let served = self.served.get(&shard).copied().unwrap_or(0);
        if epoch < served {
            return Err(format!(
                "host {host} has a lease for shard {shard} in epoch {epoch}, which is served in {served}"
            ));
        }
        let known = self.known.entry(shard).or_default();
        if high_watermark < *known {
            return Err(format!(
                "stale read: host {host} shows shard {shard} up to {high_watermark} in epoch {epoch}, {known} is known"
            ));
        }
        *known = high_watermark;
        record_gap(&mut self.last_read, &mut self.read_gap, shard, time);
        Ok(())
    }

    /// A shard is opened without enough journal members, so that the newest records may be lost.
    pub(super) fn given_up(&mut self, shard: ShardId) {
        if self.has_operator_accepted_loss {
            self.losing.insert(shard);
        }
    }

    /// A broker deletes the writes that `member` kept. If the shard names it, the bucket must have the acknowledged ones.
    pub(super) fn copy_removed<'a>(
        &self,
        stored: &StoredShard,
        shard: ShardId,
        member: Incarnation,
        writes: impl Iterator<Item = &'a WriteOp>,
    ) -> Check {
        let is_named = stored.members.iter().flat_map(|row| &row.members).any(|named| named.incarnation == member);
        if !is_named {
            return Ok(());
        }

        let Some(acknowledged) = self.acknowledged.get(&shard) else { return Ok(()) };
        for write in writes {
            if let WriteOp::Append { offset, record } = write
                && acknowledged.get(offset) == Some(record)
                && stored.log().get(*offset) != Some(record)
            {
                return Err(format!("a log was deleted with record {record} of shard {shard}, which the bucket lacks"));
            }
        }
        Ok(())
    }

    /// From now on, the records below `end` are expected again.
    fn forgive_losses(&mut self, shard: ShardId, end: usize) {
        if self.losing.remove(&shard) {
            self.lost_records += self.acknowledged.entry(shard).or_default().split_off(&end).len();
            self.known.insert(shard, end);
            self.losses += 1;
        }
    }

    pub(super) fn relies_on_catalog(&self, host: usize, applied: u64) -> Check {
        if applied >= self.settled {
            return Ok(());
        }
        Err(format!("host {host} relies on catalog version {applied}, and version {} was acknowledged", self.settled))
    }

    /// All acknowledged records are stored once, at their offset, and in the order in which they were sent.
    pub(super) fn logs(&self, bucket: &Bucket) -> Check {
        for (shard, stored) in &bucket.shards {
            if let Some(pair) = stored.log().windows(2).find(|pair| pair[0] >= pair[1]) {
                return Err(format!("shard {shard} holds {} before {}", pair[0], pair[1]));
            }
            for (offset, record) in self.acknowledged.get(shard).into_iter().flatten() {
                if stored.log().get(*offset) != Some(record) {
                    return Err(format!("acknowledged record {record} of shard {shard} is lost"));
                }
            }
        }
        Ok(())
    }

    pub(super) fn acknowledged_count(&self) -> usize {
        self.acknowledged.values().map(BTreeMap::len).sum()
    }

    /// The longest time without an acknowledgement or read in one of `shards` (ms).
    pub(super) fn longest(&self, shards: &[ShardId], time: u64) -> u64 {
        let longest = |last: &BTreeMap<ShardId, u64>, gaps: &BTreeMap<ShardId, u64>| {
            let open = |shard| time - last.get(shard).copied().unwrap_or(0);
            shards.iter().map(|shard| gaps.get(shard).copied().unwrap_or(0).max(open(shard))).max().unwrap_or(0)
        };
        longest(&self.last_write, &self.write_gap).max(longest(&self.last_read, &self.read_gap))
    }

    /// Restarts the measurement of pauses.
    pub(super) fn measure_from(&mut self, time: u64) {
        for last in self.last_write.values_mut().chain(self.last_read.values_mut()) {
            *last = time;
        }
        (self.write_gap, self.read_gap) = Default::default();
    }
}

fn record_gap(last: &mut BTreeMap<ShardId, u64>, gaps: &mut BTreeMap<ShardId, u64>, shard: ShardId, time: u64) {
    if let Some(before) = last.insert(shard, time) {
        let gap = gaps.entry(shard).or_default();
        *gap = (*gap).max(time - before);
    }
}
