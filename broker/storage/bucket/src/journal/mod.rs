//! Connects a shard to its journal, whose members keep its newest writes until the bucket has them. The members' names
//! are stored in one of the shard's rows, whose content only the cluster interprets.

mod encoding;
mod packing;
mod recovery;
mod stored_row;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use lockgate_log::store::StoreError;
use slatedb::WriteBatch;
use uuid::Uuid;

pub(super) use self::encoding::encode_write;
pub use self::encoding::fuzz_journal_write;
pub use self::packing::{pack_write, unpack_write};
pub(super) use self::recovery::{read_journal, recover};
pub use self::stored_row::{StoredJournalRow, read_stored_journal_row};
use super::keys;
use super::shard::Shard;
use super::writer::{WriteCallback, WriteOp, WriteRoute};

/// Journal members acknowledge only while no write has waited longer than this for the bucket. Otherwise, with a slow
/// bucket, hours of acknowledged writes could exist only in the journal.
pub(super) const MAX_UNDURABLE_AGE: Duration = Duration::from_secs(5);
/// More offsets than a partition can get within [`MAX_UNDURABLE_AGE`].
pub const SKIPPED_OFFSETS: i64 = lockgate_extensions::SKIPPED_OFFSETS;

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
