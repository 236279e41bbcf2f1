//! Recovers the writes that only the previous owner's journal has.
//!
//! A new owner takes over in this order:
//!
//! 1. It opens the database, which fences the old owner, and reads the row with the members.
//! 2. It fetches from a member the writes that never reached the bucket, and meanwhile reads the shard's headers.
//! 3. It replays these writes with their sequence numbers, and removes the row. If writes may be lost, its partitions
//!    skip offsets.

use std::time::Duration;

use lockgate_log::store::StoreError;
use slatedb::Db;
use slatedb::config::{FlushOptions, FlushType, WriteOptions};

use super::encoding::decode_write;
use super::{JournalReader, RecoveredJournal, SKIPPED_OFFSETS, batch};
use crate::clock::ClusterClock;
use crate::keys;
use crate::load::ShardHeaders;
use crate::reading::read_error;
use crate::writer::WriteOp;
use crate::{corrupt, unknown};

/// Reads the previous owner's writes that the bucket lacks, each with its sequence number. Returns `None` if that owner
/// had no journal members.
pub(crate) async fn read_journal(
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
pub(crate) async fn recover(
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
