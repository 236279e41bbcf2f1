//! Writes rows to new SST files of a shard, without opening it. To build a file, a temporary database in memory takes
//! the rows and flushes them. Its only file is then uploaded.

use std::sync::Arc;

use lockgate_common::clock::Clock;
use lockgate_log::store::StoreError;
use object_store::ObjectStoreExt;
use object_store::memory::InMemory;
use slatedb::config::{FlushOptions, FlushType, WriteOptions};
use slatedb::manifest::SsTableView;
use slatedb::{Db, Settings};

use super::super::check::snapshot::{Snapshot, file_path};
use super::super::clock::ClusterClock;
use super::super::cold::filter::filter_policies;
use super::super::journal::batch;
use super::super::writer::WriteOp;
use super::super::{BucketSettings, unknown};

/// Building a file takes three times its size in memory.
const FULL_FILE_BYTES: usize = 32 << 20;
/// The distance between the random seeds of two files. SlateDB derives file names from the seed, and increments it for each
/// thread. With adjacent seeds, two files could get the same name and replace each other.
const SEEDS_PER_FILE: u64 = 1 << 12;

pub(crate) struct FileWriter<'a> {
    shard: &'a Snapshot,
    /// All rows get the sequence number and time of the shard's last write. So later writes, which only other brokers have kept,
    /// can still be applied, and the clock of the repairing machine has no effect.
    last_sequence: u64,
    last_write_ms: i64,
    file_name_seed: u64,
    pub(crate) full_file_bytes: usize,
    ops: Vec<WriteOp>,
    ops_bytes: usize,
    /// The files that were uploaded since the last call of [`Self::finish`].
    files: Vec<SsTableView>,
}

/// A clock that always shows this time (ms since 1970).
pub(crate) struct FixedClock(pub(crate) i64);

impl Clock for FixedClock {
    fn now_ms(&self) -> i64 {
        self.0
    }
}

impl<'a> FileWriter<'a> {
    pub(crate) fn new(shard: &'a Snapshot, epoch: u64, last_sequence: u64, last_write_ms: i64) -> Self {
        Self {
            shard,
            last_sequence,
            last_write_ms,
            // The epoch rises with each repair, so each repair has its own range of seeds.
            file_name_seed: epoch << 32,
            full_file_bytes: FULL_FILE_BYTES,
            ops: Vec::new(),
            ops_bytes: 0,
            files: Vec::new(),
        }
    }

    /// Adds a row. Keys have to ascend until [`Self::finish`].
    pub(crate) async fn add(&mut self, op: WriteOp) -> Result<(), StoreError> {
        self.ops_bytes += op.len();
        self.ops.push(op);
        if self.ops_bytes >= self.full_file_bytes {
            Box::pin(self.write_file()).await?;
        }
        Ok(())
    }

    /// Writes the remaining rows, and returns the files since the last call.
    pub(crate) async fn finish(&mut self) -> Result<Vec<SsTableView>, StoreError> {
        if !self.ops.is_empty() {
            Box::pin(self.write_file()).await?;
        }
        Ok(std::mem::take(&mut self.files))
    }

    /// Builds a file from the collected rows, and uploads it.
    async fn write_file(&mut self) -> Result<(), StoreError> {
        self.ops_bytes = 0;
        self.file_name_seed += SEEDS_PER_FILE;

        let memory = Arc::new(InMemory::new());
        let is_directory = false;
        let settings = BucketSettings::default().slatedb(is_directory);
        let builder = Db::builder(self.shard.path.clone(), memory.clone())
            .with_settings(Settings { garbage_collector_options: None, ..settings })
            .with_system_clock(ClusterClock::new(Arc::new(FixedClock(self.last_write_ms))))
            .with_filter_policies(filter_policies())
            .with_db_cache_disabled()
            .with_seed(self.file_name_seed);
        let db = builder.build().await.map_err(unknown)?;

        let options = WriteOptions { seqnum: self.last_sequence };
        db.write_with_options(batch(std::mem::take(&mut self.ops)), &options).await.map_err(unknown)?;
        db.flush_with_options(FlushOptions { flush_type: FlushType::MemTable }).await.map_err(unknown)?;
        db.close().await.map_err(unknown)?;

        // SlateDB lists freshly flushed files in level 0.
        let files = db.manifest().l0().clone();
        assert_eq!(files.len(), 1, "one write becomes one file");
        let path = file_path(&self.shard.path, files[0].sst.id);
        let bytes = memory.get(&path).await.map_err(unknown)?.bytes().await.map_err(unknown)?;
        self.shard.bucket.store.put(&path, bytes.into()).await.map_err(unknown)?;
        self.files.extend(files);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object_reads::list;
    use crate::tests::bucket_on;

    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn files_get_different_names_on_any_thread() {
        const FILES: usize = 300;
        let shard = Snapshot::empty(&bucket_on(Arc::new(InMemory::new())), 0);
        let mut files = FileWriter::new(&shard, 1, 1, 1);
        for _ in 0..FILES {
            files.add(WriteOp::Delete(crate::keys::journal_members())).await.expect("added");
            files.finish().await.expect("written");
        }
        assert_eq!(list(&*shard.bucket.store, &shard.path).await.expect("listed").len(), FILES);
    }
}
