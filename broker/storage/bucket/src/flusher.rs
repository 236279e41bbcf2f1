//! The tasks of a shard that flush SlateDB: its write-ahead log after each group of writes, and its memtable.

use std::sync::Arc;
use std::time::Duration;

use slatedb::config::{FlushOptions, FlushType};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::context::ShardContext;

/// Flushes the shard's memtable when the broker's memtables together use too much memory, and periodically if it is
/// not empty. Without the periodic flush, a shard with few writes would keep its write-ahead log forever, and SlateDB
/// would not delete unused files that are newer than the last flushed one.
pub(super) async fn run_memtable_flusher(shard: Arc<ShardContext>, interval: Duration, stop: CancellationToken) {
    let mut next_periodic_flush = Instant::now() + interval;
    loop {
        let is_due = tokio::select! {
            () = stop.cancelled() => return,
            () = sleep_until(next_periodic_flush) => {
                next_periodic_flush = Instant::now() + interval;
                shard.memory.has_memtable()
            }
            () = shard.memory.broker.memtables_full.notified() => shard.memory.should_flush_memtable(&shard.settings),
        };
        if !is_due {
            continue;
        }

        shard.memory.begin_flush();
        match shard.db.flush_with_options(FlushOptions { flush_type: FlushType::MemTable }).await {
            // The memory is released at once, or the next round could flush a nearly empty memtable.
            Ok(()) => shard.memory.release_memtable(shard.db.manifest().last_l0_seq()),
            // This is not fatal: if the store fails, flushes of the write-ahead log fail too, and end the shard.
            Err(error) => tracing::debug!(%error, "memtable not flushed"),
        }
        shard.memory.end_flush();
    }
}

/// Flushes the write-ahead log, which makes groups durable. Groups that are written during a flush share the next one.
pub(super) async fn run_flusher(shard: Arc<ShardContext>, stop: CancellationToken) {
    while stop.run_until_cancelled(shard.group_written.notified()).await.is_some() {
        if let Err(error) = shard.db.flush_with_options(FlushOptions { flush_type: FlushType::Wal }).await {
            shard.fail(&format!("flushing failed: {:#}", anyhow::Error::new(error)));
            return;
        }
    }
}
