//! The task of a shard that writes to SlateDB.
//!
//! Owner of the order of all writes: it combines waiting commands into one batch, and remembers which write each caller waits
//! for. A caller that is cancelled cannot take back a write or leave it incomplete.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use bytes::Bytes;
use slatedb::Db;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::acknowledger::PendingWrite;
use super::context::ShardContext;
use super::journal::{batch, encode_write};
use super::partition::BucketPartition;
use crate::store::Offset;

/// Commands that are received at once.
const MAX_RECEIVED_COMMANDS: usize = 512;
/// Bytes that are combined into one write; a single command may have more.
const MAX_COMBINED_BYTES: usize = 4 << 20;
/// Journal members get smaller writes only (bytes). After a larger one, the bucket acknowledges until it has it.
const MAX_JOURNALED_BYTES: usize = 7 << 20;

/// One change of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum WriteOp {
    Put(Bytes, Bytes),
    Delete(Bytes),
}

impl WriteOp {
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Put(key, value) => key.len() + value.len(),
            Self::Delete(key) => key.len(),
        }
    }
}

/// What happens after a write.
pub(super) enum WriteCallback {
    /// When the write is durable: advance the partition's durable end, and release the reserved memory.
    Appended {
        partition: Arc<BucketPartition>,
        end: Offset,
        bytes: usize,
    },
    /// Notify the caller when the write is readable.
    Readable(oneshot::Sender<()>),
    /// Notify the caller when the write is durable.
    Durable(oneshot::Sender<()>),
    /// Tell the journal that this write names its members.
    MembersNamed,
    None,
}

/// Changes that become readable and durable together.
pub(super) struct WriteCommand {
    pub(super) ops: Vec<WriteOp>,
    pub(super) callback: WriteCallback,
}

/// Runs until the shard is closed. Callers of unfinished commands get an error: the outcome is unknown.
pub(super) async fn run_writer(
    shard: Arc<ShardContext>,
    db: Db,
    mut commands: mpsc::UnboundedReceiver<WriteCommand>,
    pending: mpsc::UnboundedSender<PendingWrite>,
    stop: CancellationToken,
) {
    let mut writer = ShardWriter { shard, db, pending, last_sequence: 0 };
    let mut received = Vec::with_capacity(MAX_RECEIVED_COMMANDS);
    loop {
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            count = commands.recv_many(&mut received, MAX_RECEIVED_COMMANDS) => if count == 0 { return },
        }
        if let Err(error) = writer.write_all(&mut received).await {
            writer.shard.fail(&format!("writing failed: {:#}", anyhow::Error::new(error)));
            return;
        }
    }
}

struct ShardWriter {
    shard: Arc<ShardContext>,
    db: Db,
    pending: mpsc::UnboundedSender<PendingWrite>,
    /// SlateDB's sequence number of the last write.
    last_sequence: u64,
}

impl ShardWriter {
    async fn write_all(&mut self, commands: &mut Vec<WriteCommand>) -> Result<(), slatedb::Error> {
        let mut combined = CombinedWrite::default();
        for command in commands.drain(..) {
            combined.add(command);
            if combined.bytes >= MAX_COMBINED_BYTES {
                self.write(std::mem::take(&mut combined)).await?;
            }
        }
        self.write(combined).await
    }

    async fn write(&mut self, combined: CombinedWrite) -> Result<(), slatedb::Error> {
        let CombinedWrite { ops, bytes, readable, durable, since, names_members, awaits_bucket } = combined;
        let journal = self.shard.journal();
        if !ops.is_empty() {
            let fits = bytes <= MAX_JOURNALED_BYTES
                && self.shard.undurable_bytes() <= self.shard.settings.max_journal_backlog_bytes;
            let copied = fits && journal.is_some_and(|journal| journal.has_followers());
            let copy = copied.then(|| encode_write(self.shard.clock.now_ms(), &ops));
            // SlateDB delays this while it has too much unflushed data.
            let sequence = self.db.write(batch(ops)).await?.seqnum();
            debug_assert!(self.last_sequence <= sequence, "the sequence numbers of a shard's writes never go back");
            self.last_sequence = sequence;
            if let Some(journal) = journal {
                journal.written(self.last_sequence, copy, names_members);
            }
            self.shard.memtable_changed.store(true, Ordering::Release);
            self.shard.flush_requested.notify_one();
        }
        if awaits_bucket && journal.is_some() {
            self.shard.request_flush();
        }
        readable.into_iter().for_each(|caller| _ = caller.send(()));
        if !durable.is_empty() {
            // A command without changes waits for the writes before it.
            let since = since.unwrap_or_else(Instant::now);
            _ = self.pending.send(PendingWrite { sequence: self.last_sequence, since, callbacks: durable });
        }
        Ok(())
    }
}

#[derive(Default)]
struct CombinedWrite {
    ops: Vec<WriteOp>,
    bytes: usize,
    readable: Vec<oneshot::Sender<()>>,
    durable: Vec<WriteCallback>,
    since: Option<Instant>,
    names_members: bool,
    /// A caller waits until the bucket has the write.
    awaits_bucket: bool,
}

impl CombinedWrite {
    fn add(&mut self, command: WriteCommand) {
        self.since.get_or_insert_with(Instant::now);
        self.bytes += command.ops.iter().map(WriteOp::len).sum::<usize>();
        self.ops.extend(command.ops);
        self.awaits_bucket |= matches!(command.callback, WriteCallback::Durable(_) | WriteCallback::MembersNamed);
        match command.callback {
            WriteCallback::Readable(caller) => self.readable.push(caller),
            WriteCallback::MembersNamed => self.names_members = true,
            callback @ (WriteCallback::Durable(_) | WriteCallback::Appended { .. }) => self.durable.push(callback),
            WriteCallback::None => {}
        }
    }
}
