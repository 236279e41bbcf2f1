//! The task of a shard that gives the groups of [`super::writer`] to SlateDB, in their order.
//!
//! Invariant: SlateDB gets the rows of a group after all its uploads have succeeded. Holding back the flush would not
//! be enough, because SlateDB also flushes by itself.

use std::sync::Arc;

use slatedb::config::WriteOptions;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::backup::hold::PendingCheckpoint;
use super::context::ShardContext;
use super::journal::batch;
use super::objects::upload::Upload;
use super::writer::WriteOp;

/// Memory of a row in SlateDB's memtable, beside its key and value (bytes).
const ROW_OVERHEAD_BYTES: usize = 128;

/// A group that gets no more writes.
#[derive(Default)]
pub(super) struct EndedGroup {
    pub(super) sequence: u64,
    pub(super) ops: Vec<WriteOp>,
    pub(super) uploads: Vec<Upload>,
    /// Notifies the callers that wait until scans of SlateDB see the group.
    pub(super) readable_waiters: Vec<oneshot::Sender<()>>,
    pub(super) should_flush_wal: bool,
    /// The checkpoint of a restore point, which begins after this group and before the next.
    pub(super) checkpoint: Option<PendingCheckpoint>,
}

/// Runs until the shard is closed. A group that cannot be written ends the shard: later ones depend on it.
pub(super) async fn run_committer(
    shard: Arc<ShardContext>,
    mut groups: mpsc::UnboundedReceiver<EndedGroup>,
    stop: CancellationToken,
) {
    if let Some(Err(reason)) = stop.run_until_cancelled(commit_all(&shard, &mut groups)).await {
        shard.fail(&reason);
    }
}

async fn commit_all(shard: &ShardContext, groups: &mut mpsc::UnboundedReceiver<EndedGroup>) -> Result<(), String> {
    while let Some(group) = groups.recv().await {
        commit(shard, group).await?;
    }
    Ok(())
}

async fn commit(shard: &ShardContext, group: EndedGroup) -> Result<(), String> {
    let EndedGroup { sequence, ops, uploads, readable_waiters, should_flush_wal, checkpoint } = group;
    for upload in uploads {
        upload.finish().await?;
    }

    if !ops.is_empty() {
        shard.memory.add_to_memtable(sequence, ops.iter().map(|op| op.len() + ROW_OVERHEAD_BYTES).sum());
        let result = shard.db.write_with_options(batch(ops), &WriteOptions { seqnum: sequence }).await;
        result.map_err(|error| format!("writing failed: {:#}", anyhow::Error::new(error)))?;
        shard.memory.broker.check_memtables(&shard.settings);
    }

    for caller in readable_waiters {
        let _ = caller.send(());
    }
    if should_flush_wal {
        shard.group_written.notify_one();
    }
    if let Some(checkpoint) = checkpoint {
        Box::pin(checkpoint.begin(shard)).await;
    }
    Ok(())
}
