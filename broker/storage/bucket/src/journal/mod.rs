//! Connects a shard to its journal, whose members keep its newest writes until the bucket has them. The members' names
//! are stored in one of the shard's rows, whose content only the cluster interprets.
//!
//! A new owner takes over in this order:
//!
//! 1. It opens the database, which fences the old owner, and reads the row with the members.
//! 2. It fetches from a member the writes that never reached the bucket, and meanwhile reads the shard's headers.
//! 3. It replays these writes with their sequence numbers, and removes the row. If writes may be lost, its partitions
//!    skip offsets.

mod packing;
mod stored_row;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures_util::future::BoxFuture;
use lockgate_log::store::StoreError;
use slatedb::config::{FlushOptions, FlushType, WriteOptions};
use slatedb::{Db, WriteBatch};
use uuid::Uuid;

pub use self::packing::{pack_write, unpack_write};
pub use self::stored_row::{StoredJournalRow, read_stored_journal_row};
use super::clock::ClusterClock;
use super::keys;
use super::load::ShardHeaders;
use super::reading::read_error;
use super::shard::Shard;
use super::writer::{WriteCallback, WriteOp, WriteRoute};
use super::{corrupt, unknown};

/// Journal members acknowledge only while no write has waited longer than this for the bucket. Otherwise, with a slow
/// bucket, hours of acknowledged writes could exist only in the journal.
pub(super) const MAX_UNDURABLE_AGE: Duration = Duration::from_secs(5);
/// More offsets than a partition can get within [`MAX_UNDURABLE_AGE`].
pub const SKIPPED_OFFSETS: i64 = lockgate_extensions::SKIPPED_OFFSETS;
const DELETED_VALUE_LEN: u32 = u32::MAX;

/// Keeps the writes of one shard outside of the bucket.
pub trait ShardJournal: Send + Sync + 'static {
    /// Whether [`written`](Self::written) needs the content of the next write.
    fn has_followers(&self) -> bool;

    /// Takes the write `sequence`, before SlateDB has it. Called in the order of the writes. Must not block.
    ///
    /// `write` is the encoded write. If it is `None`, only the bucket can acknowledge the write. `names_members` says
    /// that the write contains the row of [`Shard::name_journal_members`].
    fn written(&self, sequence: u64, write: Option<Bytes>, names_members: bool);

    /// Tells the journal that the bucket has all writes up to this one.
    fn durable(&self, sequence: u64);

    /// Whether the journal acknowledges writes at present, so that flushes to the bucket can be delayed.
    fn acknowledges(&self) -> bool;

    /// How many brokers get a write before it is acknowledged, this one included. 0 if the shard needs no journal.
    fn copies(&self) -> u32 {
        0
    }

    /// Tells the journal that the shard is handed over: from now on, only the bucket acknowledges.
    fn close(&self);

    /// Tells the closed journal that the bucket has all writes, and no row with members any more.
    fn released(&self) {}
}

/// The writes of a shard's previous owner that the bucket lacks.
#[derive(Debug, Default)]
pub struct RecoveredJournal {
    /// The writes with their sequence numbers. The list has no gap, and may be empty.
    pub writes: Vec<(u64, Bytes)>,
    /// Is set if acknowledged writes may be missing.
    pub loss: Option<AcceptedLoss>,
}

impl RecoveredJournal {
    pub fn complete(writes: Vec<(u64, Bytes)>) -> Self {
        Self { writes, loss: None }
    }
}

/// After a loss, partitions skip [`SKIPPED_OFFSETS`], so that no new record gets the offset of a lost one.
#[derive(Debug, Default)]
pub struct AcceptedLoss {
    /// The topics that skip nothing, because a mirror copies their lost records again.
    pub mirrored_topics: HashSet<Uuid>,
}

/// Finds the writes of a shard's previous owner that the bucket lacks.
pub trait JournalReader: Send + Sync + 'static {
    /// Returns the writes after `last_durable_sequence`.
    fn read(
        &self,
        shard: u32,
        new_writer_epoch: u64,
        members_row: Bytes,
        last_durable_sequence: u64,
    ) -> BoxFuture<'_, Result<RecoveredJournal, StoreError>>;
}

impl Shard {
    /// Uses a journal from the next write on. Has an effect only once.
    pub fn attach_journal(&self, journal: Arc<dyn ShardJournal>) {
        self.context.attach_journal(journal);
    }

    /// See [`ShardJournal::copies`].
    pub fn journal_copies(&self) -> u32 {
        self.context.journal().map_or(0, |journal| journal.copies())
    }

    /// Writes the row with the journal members; `None` deletes it.
    pub fn name_journal_members(&self, members: Option<Bytes>) -> Result<(), StoreError> {
        let key = keys::journal_members();
        let op = match members {
            Some(members) => WriteOp::Put(key, members),
            None => WriteOp::Delete(key),
        };
        self.context.send(vec![op], WriteRoute::Journal, WriteCallback::MembersNamed)
    }

    /// Notes that all journal members have the writes up to this one.
    pub fn acknowledge(&self, sequence: u64) {
        self.context.acknowledge(sequence);
    }

    /// Asks for a prompt flush to the bucket. Call it when the journal cannot acknowledge the waiting writes.
    pub fn request_flush(&self) {
        self.context.request_flush();
    }
}

/// Reads the previous owner's writes that the bucket lacks, each with its sequence number. Returns `None` if that owner
/// had no journal members.
pub(super) async fn read_journal(
    db: &Db,
    shard: u32,
    reader: Option<&dyn JournalReader>,
    member_timeout: Duration,
) -> Result<Option<RecoveredJournal>, StoreError> {
    let Some(members) = db.get(keys::journal_members()).await.map_err(read_error)? else { return Ok(None) };
    let reader =
        reader.ok_or_else(|| unknown(format_args!("shard {shard} has journal members; a broker has to open it")))?;

    let last_durable = db.subscribe().borrow().durable_seq;
    let reading = reader.read(shard, db.manifest().writer_epoch(), members, last_durable);
    match tokio::time::timeout(member_timeout, reading).await {
        Ok(writes) => Ok(Some(writes?)),
        Err(_) => Err(unknown("the journal members of the last owner are unreachable")),
    }
}

/// Repeats the writes of [`read_journal`] in the database and in its headers, and removes the journal members.
pub(super) async fn recover(
    db: &Db,
    shard: u32,
    clock: &ClusterClock,
    RecoveredJournal { writes, loss }: RecoveredJournal,
    headers: &mut ShardHeaders,
) -> Result<(), StoreError> {
    let recovery_error =
        |error: slatedb::Error| unknown(format_args!("recovering the journal of shard {shard}: {error}"));
    let count = writes.len();
    for (sequence, write) in writes {
        let (written_ms, ops) = decode_write(write).ok_or_else(|| {
            corrupt(format_args!("write {sequence} from a journal member of shard {shard} is damaged"))
        })?;
        // This broker's later writes must not get an earlier timestamp.
        clock.observe(written_ms).map_err(|error| unknown(format_args!("shard {shard}: {error}")))?;
        headers.apply(&ops)?;
        // A write is empty if it changed only partitions that bypass the journal.
        if !ops.is_empty() {
            db.write_with_options(batch(ops), &WriteOptions { seqnum: sequence }).await.map_err(recovery_error)?;
        }
    }

    // The gaps are written together with the removal of the members, so that no owner finds the shard without either.
    let mut ops = vec![WriteOp::Delete(keys::journal_members())];
    if let Some(loss) = loss {
        let gaps = headers.skip_offsets(SKIPPED_OFFSETS, &loss.mirrored_topics, clock.now_ms());
        headers.apply(&gaps)?;
        ops.extend(gaps);
    }

    // The next owner learns the time of the last write from the timestamps of header rows. A deletion leaves no row, so
    // the shard's own row is rewritten in the same write, to get a new timestamp.
    if let Some(row) = db.get(keys::shard()).await.map_err(read_error)? {
        ops.push(WriteOp::Put(keys::shard(), row));
    }

    let removal = db.write(batch(ops)).await.map_err(recovery_error)?;
    db.flush_with_options(FlushOptions { flush_type: FlushType::Wal }).await.map_err(recovery_error)?;
    removal.await_durable().await.map_err(recovery_error)?;
    tracing::info!(shard, writes = count, "journal recovered");
    Ok(())
}

pub(super) fn batch(ops: Vec<WriteOp>) -> WriteBatch {
    let mut batch = WriteBatch::new();
    for op in ops {
        match op {
            WriteOp::Put(key, value) => batch.put_bytes(key, value),
            WriteOp::Delete(key) => batch.delete(key),
        }
    }
    batch
}

/// Encodes a write for journal members: its time (ms since 1970), and for each change the lengths of key and value, the
/// key, and the value.
pub(super) fn encode_write<'a>(written_ms: i64, ops: impl Iterator<Item = &'a WriteOp> + Clone) -> Bytes {
    let size: usize = ops.clone().map(|op| 2 * size_of::<u32>() + op.len()).sum();
    let mut write = BytesMut::with_capacity(size_of::<i64>() + size);
    write.put_i64(written_ms);

    for op in ops {
        let (key, value) = match op {
            WriteOp::Put(key, value) => (key, Some(value)),
            WriteOp::Delete(key) => (key, None),
        };
        write.put_u32(key.len() as u32);
        write.put_u32(value.map_or(DELETED_VALUE_LEN, |value| value.len() as u32));
        write.put_slice(key);
        if let Some(value) = value {
            write.put_slice(value);
        }
    }
    write.freeze()
}

/// Decodes the result of [`encode_write`] into the write's time and changes. Returns `None` if the write is damaged.
pub(super) fn decode_write(mut write: Bytes) -> Option<(i64, Vec<WriteOp>)> {
    let written_ms = write.try_get_i64().ok()?;
    let mut ops = Vec::new();
    while !write.is_empty() {
        let key_len = write.try_get_u32().ok()? as usize;
        let value_len = write.try_get_u32().ok()?;
        if key_len == 0 || key_len > write.len() {
            return None;
        }

        let key = write.split_to(key_len);
        ops.push(match value_len {
            DELETED_VALUE_LEN => WriteOp::Delete(key),
            len if len as usize <= write.len() => WriteOp::Put(key, write.split_to(len as usize)),
            _ => return None,
        });
    }
    Some((written_ms, ops))
}

/// A fuzz target: unpacking must not panic, packing must lose nothing, and a write that decodes must encode to the
/// same bytes.
pub fn fuzz_journal_write(input: &[u8]) {
    _ = unpack_write(input);
    if let Some(packed) = pack_write(input) {
        assert_eq!(unpack_write(&packed).as_deref(), Some(input));
    }
    if let Some((written_ms, ops)) = decode_write(Bytes::copy_from_slice(input)) {
        assert_eq!(encode_write(written_ms, ops.iter()), input);
    }
}

#[cfg(test)]
mod tests {
    use rand::RngExt as _;
    use rand::rngs::StdRng;

    use super::*;

    fn any_bytes(random: &mut StdRng, len: std::ops::Range<usize>) -> Bytes {
        let len = random.random_range(len);
        (0..len).map(|_| random.random::<u8>()).collect()
    }

    #[test]
    fn journal_write_round_trip_and_damaged_writes_are_refused() {
        let mut random = lockgate_seed::rng(1);
        for _ in 0..2_000 {
            let count = random.random_range(0..5);
            let mut any_op = || match random.random_range(0..3) {
                0 => WriteOp::Delete(any_bytes(&mut random, 1..20)),
                _ => WriteOp::Put(any_bytes(&mut random, 1..20), any_bytes(&mut random, 0..20)),
            };
            let ops: Vec<_> = (0..count).map(|_| any_op()).collect();
            let time = random.random();
            let write = encode_write(time, ops.iter());
            assert_eq!(decode_write(write.clone()), Some((time, ops.clone())));
            let cut = write.slice(..random.random_range(0..write.len()));
            if let Some((_, fewer)) = decode_write(cut) {
                assert!(fewer.len() < ops.len() && ops.starts_with(&fewer));
            }
            let mut changed = write.to_vec();
            let at = random.random_range(0..changed.len());
            changed[at] ^= 1 << random.random_range(0..8);
            fuzz_journal_write(&changed);
        }
    }
}
