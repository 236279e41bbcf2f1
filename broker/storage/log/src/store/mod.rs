//! Durable storage for the bytes of partitions.
//!
//! A store knows record batches, offsets and opaque state, but no other concepts of Kafka. What a record means (duplicates,
//! epochs, retention, compaction) is decided by the log, once for all stores.
//!
//! There are two stores, which pass the same tests in `conformance`: `lockgate-store-disk` has segment files on one machine,
//! and `lockgate-store-bucket` has shards on object storage.
//!
//! A *handle* is the [`PartitionStore`] of one opening of a partition. A partition's *state* is a set of key-value entries
//! that the log derives from the batches, such as the producers' sequence numbers. A *checkpoint* stores that state, so that
//! the next opening replays only the batches after it.

pub mod committed;
#[cfg(any(test, feature = "testing"))]
pub mod conformance;
pub mod header;
mod shard;

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use thiserror::Error;
use tokio::sync::{Notify, watch};
use uuid::Uuid;

pub use self::header::skipped_offsets;
pub use self::shard::{MoveNumber, PartitionMove, PartitionPlacement, ShardStore};
use crate::descriptors::StoredFile;

/// Position of a record in its partition, counted from 0.
pub type Offset = i64;

/// Identity of a partition. Independent of names, and never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct PartitionId {
    pub topic: Uuid,
    pub index: i32,
}

/// The partition that stores the catalog. No topic has this id.
pub const CATALOG_PARTITION: PartitionId = PartitionId { topic: Uuid::from_u128(1), index: 0 };

/// What a caller may conclude from a failed operation.
#[derive(Clone, Debug, Error)]
pub enum StoreError {
    /// Nothing was written, and the handle stays usable.
    #[error("storage refused: {0}")]
    Rejected(Arc<str>),
    /// Nothing was written, because too little space is free. Client records are refused until there is more.
    #[error("storage is full: {0}")]
    Full(Arc<str>),
    /// It is unknown whether something was written. The partition has to be opened again.
    #[error("storage failed, the outcome is unknown: {0}")]
    Unknown(Arc<str>),
    /// Durable data is damaged. The partition stays offline.
    #[error("stored data is damaged: {0}")]
    Corrupt(Arc<str>),
    /// Nothing was written, because this broker does not own the partition's shard.
    #[error("this broker does not own the partition: {0}")]
    NotOwner(Arc<str>),
    #[error("partition not found in the store")]
    NotFound,
}

/// One entry of a partition's state. An empty value removes the key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateEntry {
    pub key: Bytes,
    pub value: Bytes,
}

/// Settings of one partition that affect its segments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionOptions {
    /// A segment is closed when the next batch would make it larger (bytes).
    pub segment_bytes: u64,
    /// A segment is closed when its first append is older than this (milliseconds).
    pub segment_ms: i64,
    /// Expected lifetime of records (milliseconds; -1: unlimited). Only a hint for the store, which may keep records together that
    /// expire at the same time. It deletes nothing by itself.
    pub retention_ms: i64,
    /// The topic is compacted and has no time-based retention.
    pub compacted: bool,
    /// The topic is compacted, with or without time-based retention.
    pub may_be_compacted: bool,
    /// Internal topics may use the reserved space, so that the coordinators and the catalog work on a full disk.
    pub internal: bool,
    /// Whether a journal may acknowledge its records, if the store has one. Otherwise they are not given to the journal.
    pub journaled: bool,
    /// A mirror decides the offsets of its records.
    pub mirrored: bool,
}

/// The log of a partition at the time when it was opened.
#[derive(Debug)]
pub struct LoadedLog {
    /// First readable offset. Kept when the log is empty.
    pub log_start: Offset,
    /// One past the last durable record. Kept when the log is empty.
    pub end: Offset,
    /// Leader epoch of this opening. Never smaller than that of an earlier opening of the partition, and larger than that of every
    /// opening whose records may have been lost.
    pub leader_epoch: i32,
    /// The newest stored state. It includes all batches below `state_end`.
    pub state: Vec<StateEntry>,
    /// The caller replays the batches in `state_end..end` to complete `state`.
    pub state_end: Offset,
}

/// A record batch that is appended unchanged.
pub struct NewBatch<'a> {
    /// The first offset, which has to equal the log end. To skip offsets, append an empty batch that covers them.
    pub base_offset: Offset,
    pub last_offset: Offset,
    /// Largest timestamp of its records, for the time index (milliseconds since 1970).
    pub max_timestamp: i64,
    /// The bytes of the batch in two parts: the head with the assigned offset, and the rest as received.
    pub parts: [&'a [u8]; 2],
    /// Builds the state entries that this batch changes. A store that writes them atomically with the batch calls it
    /// once. A store that relies on replaying batches does not call it.
    pub delta: &'a dyn Fn() -> Vec<StateEntry>,
}

/// The durable end of a partition, and whether it can still advance.
#[derive(Clone, Debug)]
pub struct DurableEnd {
    /// One past the last record that survives a crash.
    pub end: Offset,
    /// Why the handle failed. Nothing more becomes durable through it.
    pub failed: Option<Arc<str>>,
}

/// When an appended batch should become durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlushTiming {
    /// A producer waits. The caller calls [`PartitionStore::flush`] when it starts to wait; all earlier appends to any partition
    /// share that flush.
    Now,
    /// No producer waits. The store flushes after a short time.
    Soon,
}

/// Bytes in memory, or a range of a file that can be sent without copying.
#[derive(Clone, Debug)]
pub enum ByteSource {
    Memory(Bytes),
    File(FileRange),
}

impl ByteSource {
    pub fn len(&self) -> usize {
        match self {
            ByteSource::Memory(bytes) => bytes.len(),
            ByteSource::File(range) => range.len,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// `len` bytes at `position` of an open file. Bytes below the durable end never change in place.
#[derive(Clone, Debug)]
pub struct FileRange {
    pub file: Arc<StoredFile>,
    pub position: u64,
    pub len: usize,
}

/// Whole batches, in the order of their offsets.
#[derive(Clone, Debug, Default)]
pub struct BatchSlice {
    /// Buffers in memory or ranges of files, each with whole batches.
    pub pieces: Vec<ByteSource>,
    /// Where the next read starts: after the last batch, or after a gap that follows it. If the slice is empty, this is
    /// the offset at which the read started.
    pub next_offset: Offset,
}

impl BatchSlice {
    pub fn len(&self) -> usize {
        self.pieces.iter().map(ByteSource::len).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.pieces.iter().all(ByteSource::is_empty)
    }
}

/// Offsets to read, and how much.
#[derive(Clone, Copy, Debug)]
pub struct ReadRange {
    /// The first returned batch contains this offset or, in a gap, is the next one.
    pub from: Offset,
    /// Only batches that end before this offset are returned.
    pub until: Offset,
    /// Maximum size of the returned batches.
    pub max_bytes: usize,
    /// Whether one batch is returned even if it is larger than `max_bytes`.
    pub at_least_one: bool,
}

impl ReadRange {
    /// Whether a batch of `batch_bytes` may be added to a result that already has `result_bytes`.
    pub fn fits(&self, result_bytes: usize, batch_bytes: usize) -> bool {
        let is_first_batch = result_bytes == 0;
        result_bytes + batch_bytes <= self.max_bytes || (is_first_batch && self.at_least_one)
    }
}

/// The result of a read that does not wait.
#[derive(Debug)]
pub struct BufferedRead {
    pub slice: BatchSlice,
    /// How far the batches after `slice` are loaded, if they come from a bucket.
    pub cold: Option<ColdRead>,
}

/// How far the batches after the slice of a [`BufferedRead`] are loaded from the bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ColdRead {
    /// Whether the next batch is not loaded yet. Otherwise it is loaded, but did not fit.
    pub is_missing: bool,
    /// Bytes that are loaded or being loaded.
    pub bytes_ahead: usize,
}

/// A segment of a partition's log. It is deleted or replaced as a whole.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogSegment {
    pub offsets: Range<Offset>,
    pub bytes: u64,
    /// Largest record timestamp (milliseconds since 1970); -1 without records.
    pub max_timestamp: i64,
    /// Whether the segment is closed. Only the last one, to which batches are appended, is not.
    pub closed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StorageSpace {
    pub free: u64,
    pub total: u64,
}

/// What the free space allows compaction to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompactionSpace {
    /// The most bytes of batches that can be written beside the segments that they replace.
    pub usable_bytes: u64,
    /// Whether client records are refused for lack of space, or soon will be.
    pub is_full: bool,
}

/// Progress and result of the background check for damaged segments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScrubStatus {
    /// Bytes read since the start of the process.
    pub bytes: u64,
    /// Damaged segments that are still stored.
    pub damaged_segments: usize,
}

/// Offsets of a partition whose segments are missing. The partition cannot be opened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingOffsets {
    pub id: PartitionId,
    pub offsets: Range<Offset>,
}

/// The handle of an open partition, and its log.
pub type OpenPartition = (Arc<dyn PartitionStore>, LoadedLog);

pub trait Store: Send + Sync + 'static {
    /// Creates an empty partition, durably. `Rejected` if it exists.
    fn create(&self, id: PartitionId, options: PartitionOptions) -> BoxFuture<'_, Result<(), StoreError>>;

    /// Opens a partition after recovery, and ends all earlier handles to it.
    fn open(&self, id: PartitionId, options: PartitionOptions) -> BoxFuture<'_, Result<OpenPartition, StoreError>>;

    /// All stored partitions, also those that the catalog does not know.
    fn list(&self) -> BoxFuture<'_, Result<Vec<PartitionId>, StoreError>>;

    /// Deletes a partition with all its records. File ranges that were returned earlier stay readable.
    fn delete(&self, id: PartitionId) -> BoxFuture<'_, Result<(), StoreError>>;

    /// Deletes a partition that the catalog does not know, if it never had a record. Returns whether it was deleted.
    fn delete_unused(&self, _id: PartitionId) -> BoxFuture<'_, Result<bool, StoreError>> {
        Box::pin(std::future::ready(Ok(false)))
    }

    /// Removes a partition that the catalog does not know, but keeps its data. Returns where the data is.
    fn set_aside(&self, id: PartitionId) -> BoxFuture<'_, Result<String, StoreError>>;

    fn space(&self) -> StorageSpace;

    /// Returns the partitions among these that cannot move because they are damaged, with the reason. Other brokers may lead them.
    fn immovable(&self, _ids: Vec<PartitionId>) -> BoxFuture<'_, HashMap<PartitionId, String>> {
        Box::pin(async { HashMap::new() })
    }

    /// Whether partitions move between brokers, so that clients may request one here before it is open.
    fn is_shared(&self) -> bool {
        false
    }

    /// The status of the check for damaged segments. Object stores check their data themselves, so the default is empty.
    fn scrub_status(&self) -> ScrubStatus {
        ScrubStatus::default()
    }

    /// The offsets whose missing segments have made the last opening of their partition fail, in order. Only a disk has any.
    fn missing_offsets(&self) -> Vec<MissingOffsets> {
        Vec::new()
    }

    /// Stores batches without records in place of a partition's [missing offsets](Self::missing_offsets), so that it can be
    /// opened. Returns these offsets.
    fn fill_missing_offsets(&self, _id: PartitionId) -> BoxFuture<'_, Result<Vec<Range<Offset>>, StoreError>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// Makes everything durable, and records that the stop was clean.
    fn close(&self) -> BoxFuture<'_, Result<(), StoreError>>;
}

/// The handle of one open partition.
///
/// Appends are pipelined: `append` returns when the batch has its place and is readable, and `durable_end` tells when it is
/// durable. Only one task appends at a time, because the log holds its lock.
pub trait PartitionStore: Send + Sync + 'static {
    /// Appends a batch. After an error other than `Rejected` and `Full`, the handle no longer works.
    fn append(&self, batch: NewBatch<'_>, flush: FlushTiming) -> Result<(), StoreError>;

    /// Applies back pressure to a produce request with this many bytes. Returns a future to await before the append, or
    /// `None` if the request need not wait. Keep polling the future: later requests queue behind it.
    fn throttle(&self, _bytes: usize) -> Option<BoxFuture<'static, ()>> {
        None
    }

    /// Sets whether appends bypass the journal although the options allow it.
    fn bypass_journal(&self, _bypasses: bool) {}

    /// Requests that all appends so far become durable now. May flush before it returns, if that is fast.
    fn flush(&self);

    fn durable_end(&self) -> watch::Receiver<DurableEnd>;

    /// Waits until batches that only a journal has acknowledged are stored. Stores without a journal have none.
    fn persist(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async { Ok(()) })
    }

    fn read(&self, read: ReadRange) -> BoxFuture<'_, Result<BatchSlice, StoreError>>;

    /// Reads only batches in memory. If some are missing, `loaded` is notified when their load has ended. Stores whose
    /// [`read`](Self::read) needs no network return `None`.
    fn read_buffered(&self, _read: ReadRange, _loaded: &Arc<Notify>) -> Option<Result<BufferedRead, StoreError>> {
        None
    }

    /// Starts to load up to about `max_bytes` for a consumer at `from`, unless enough is loaded. Returns the size of the new load.
    fn read_ahead(&self, _from: Offset, _max_bytes: usize, _loaded: &Arc<Notify>) -> usize {
        0
    }

    /// Whether loads of any partition wait for memory. Loaded batches keep theirs until the caller has dropped them.
    fn is_short_of_load_memory(&self) -> bool {
        false
    }

    /// Offset at or before the first batch with a timestamp at or after `timestamp` (ms). The caller finds the batch by reading on
    /// from there. `None` if there is no such batch.
    fn seek_time(&self, timestamp: i64) -> BoxFuture<'_, Result<Option<Offset>, StoreError>>;

    /// All segments, the oldest first. The last one is open.
    fn segments(&self) -> Vec<LogSegment>;

    /// Whether any of these offsets is still stored in the shard that had the partition before a move. Replacing such
    /// segments frees their space in that shard.
    fn is_foreign(&self, _offsets: Range<Offset>) -> bool {
        false
    }

    /// The most bytes of segments to merge in one [`replace`](Self::replace), because the store may hold them in memory.
    fn max_segment_bytes(&self) -> u64 {
        u64::MAX
    }

    /// Closes the open segment, so that it can be replaced or deleted.
    fn roll(&self) -> Result<(), StoreError>;

    /// Moves the log start, durably, and deletes segments below it.
    fn trim(&self, log_start: Offset) -> BoxFuture<'_, Result<(), StoreError>>;

    /// Frees some of the store's emergency space, after a write that a [`trim`](Self::trim) depends on has failed with
    /// [`StoreError::Full`]. Returns whether it did.
    fn make_room(&self) -> BoxFuture<'_, bool> {
        Box::pin(async { false })
    }

    /// Replaces the closed segments that cover `offsets` by `batches`, atomically. The batches have the same offsets, but fewer
    /// records. They become one segment, if the store can keep them together.
    fn replace(
        &self,
        offsets: Range<Offset>,
        batches: Box<dyn Iterator<Item = Result<Bytes, StoreError>> + Send>,
    ) -> BoxFuture<'_, Result<(), StoreError>>;

    /// Like [`replace`](Self::replace), for batches that have `bytes` in total. A store with limited space sets that much
    /// aside first, and writes nothing if it cannot.
    fn replace_sized(
        &self,
        offsets: Range<Offset>,
        _bytes: u64,
        batches: Box<dyn Iterator<Item = Result<Bytes, StoreError>> + Send>,
    ) -> BoxFuture<'_, Result<(), StoreError>> {
        self.replace(offsets, batches)
    }

    fn compaction_space(&self) -> CompactionSpace {
        CompactionSpace { usable_bytes: u64::MAX, is_full: false }
    }

    /// Bytes of batches that the next opening would replay to complete the state. The default is the maximum, so that the
    /// caller stores the state.
    fn replay_bytes(&self) -> u64 {
        u64::MAX
    }

    /// Stores the whole state, which includes all batches below `end`, so that the next opening replays less.
    fn checkpoint(&self, end: Offset, state: Vec<StateEntry>) -> BoxFuture<'_, Result<(), StoreError>>;

    fn set_options(&self, options: PartitionOptions);

    /// Waits until all appends are durable, and ends the handle.
    fn close(&self) -> BoxFuture<'_, Result<(), StoreError>>;
}

pub fn unknown(text: impl std::fmt::Display) -> StoreError {
    StoreError::Unknown(text.to_string().into())
}

pub fn rejected(text: impl std::fmt::Display) -> StoreError {
    StoreError::Rejected(text.to_string().into())
}
