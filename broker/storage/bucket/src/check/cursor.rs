//! Scans a shard in key order. Unlike SlateDB's scans, it records a damaged block in the shard's `Snapshot` and
//! continues after it.
//!
//! A cursor returns the newest version of each row whose key begins with one prefix.
//!
//! The cursor merges *sources* of sorted rows: each file, and the write-ahead log. Each step takes one row from the
//! source with the smallest next key, and reinserts that source at its new position.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytes::Bytes;
use lockgate_log::store::StoreError;
use slatedb::{RowEntry, SstFile, ValueDeletable};

use super::super::keys::SegmentPrefix;
use super::Fault;
use super::file::open_file;
use super::snapshot::{Snapshot, StoredFile, decoded};

/// Sorts after everything that follows the prefix in a key.
const AFTER_ALL_KEYS: [u8; 16] = [0xFF; 16];

pub(crate) struct Cursor<'a> {
    shard: &'a Snapshot,
    prefix: SegmentPrefix,
    start_key: Bytes,
    /// The files and the write-ahead log, ordered by their next rows. A file is opened when the scan reaches its first
    /// key.
    sources: BTreeMap<Position, Box<Source<'a>>>,
    /// More rows with this key are older versions.
    last_taken_key: Bytes,
    pub last_sequence: u64,
    /// The latest write time of the rows so far (ms since 1970).
    pub last_write_ms: i64,
}

/// The sort key of a source. Sources are ordered by their next key, and for equal keys the newest write comes first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    key: Bytes,
    sequence: Reverse<u64>,
    source: SourceId,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum SourceId {
    /// Sorts before the files, so the log wins over a file's row with the same sequence number, which a fenced broker
    /// may have written.
    WriteAheadLog,
    /// The index of a file among those of the prefix.
    File(usize),
}

impl Position {
    fn of(row: &RowEntry, source: SourceId) -> Self {
        Self { key: row.key.clone(), sequence: Reverse(row.seq), source }
    }
}

#[derive(Default)]
struct Source<'a> {
    /// The file of these rows, or `None` for the write-ahead log.
    file: Option<&'a StoredFile>,
    /// Set when the file has been opened.
    opened: Option<UnreadBlocks>,
    /// The rows that were read, and not yet returned.
    rows: VecDeque<RowEntry>,
}

/// An open file, and the numbers of the blocks that are left to read.
struct UnreadBlocks {
    sst: SstFile,
    blocks: Range<usize>,
}

impl<'a> Cursor<'a> {
    /// Starts a scan of a prefix. Blocks before the key `start_key` are not read.
    pub(crate) fn new(shard: &'a Snapshot, prefix: SegmentPrefix, start_key: Bytes) -> Self {
        let mut sources = BTreeMap::new();
        let files = shard.files.get(&prefix).map(Vec::as_slice).unwrap_or_default();
        for (index, file) in files.iter().enumerate() {
            if ends_before(file, &start_key) {
                continue;
            }

            // The highest sequence number sorts first, so the file is opened before any row with its first key is
            // returned.
            let position =
                Position { key: file.first_key.clone(), sequence: Reverse(u64::MAX), source: SourceId::File(index) };
            sources.insert(position, Box::new(Source { file: Some(file), ..Source::default() }));
        }

        let rows: VecDeque<_> = shard.wal.range(key_range(prefix)).map(|(_, row)| row.clone()).collect();
        if let Some(first) = rows.front() {
            let position = Position::of(first, SourceId::WriteAheadLog);
            sources.insert(position, Box::new(Source { rows, ..Source::default() }));
        }

        Self { shard, prefix, start_key, sources, last_taken_key: Bytes::new(), last_sequence: 0, last_write_ms: 0 }
    }

    /// The next key in a range, with its value. Deleted keys, and rows before the range, are skipped.
    pub(crate) async fn next(&mut self, keys: &Range<Bytes>) -> Result<Option<(Bytes, Bytes)>, StoreError> {
        while let Some(first_source) = self.sources.first_entry() {
            let position = first_source.key();
            if position.key >= keys.end {
                break;
            }

            // Take the source's next row, and reinsert the source at the position of the row after it.
            let (position, mut source) = first_source.remove_entry();
            let row = source.rows.pop_front();
            if let Some(file) = source.file
                && source.rows.is_empty()
            {
                Box::pin(self.read_block(file, &mut source)).await?;
            }
            if let Some(next) = source.rows.front() {
                self.sources.insert(Position::of(next, position.source), source);
            }
            // Lets other tasks run while the rows come from memory.
            tokio::task::coop::consume_budget().await;

            // A file that was only just opened had no row to take.
            let Some(row) = row else { continue };
            if !self.advance_to(&row) {
                continue;
            }
            if let ValueDeletable::Value(value) = row.value
                && row.key >= keys.start
            {
                return Ok(Some((row.key, value)));
            }
        }
        Ok(None)
    }

    /// Records `row` as the last one taken. Returns `false`, and ignores it, if it is an older version of the last row.
    fn advance_to(&mut self, row: &RowEntry) -> bool {
        if row.key == self.last_taken_key {
            return false;
        }
        self.last_taken_key = row.key.clone();
        self.last_sequence = self.last_sequence.max(row.seq);
        self.last_write_ms = self.last_write_ms.max(row.create_ts.unwrap_or(0));
        true
    }

    /// Fills `source.rows` from the file's next intact block. They stay empty at the end of the file.
    async fn read_block(&self, file: &StoredFile, source: &mut Source<'a>) -> Result<(), StoreError> {
        if source.opened.is_none() {
            source.opened = self.open(file).await?;
        }
        let Some(UnreadBlocks { sst, blocks }) = &mut source.opened else {
            // The file is too damaged to be read.
            return Ok(());
        };

        while source.rows.is_empty()
            && let Some(block) = blocks.next()
        {
            match decoded(sst.read_block(block)).await? {
                Some(rows) => source.rows = rows.into(),
                None => self.note(file),
            }
        }
        Ok(())
    }

    /// Opens a file at the block that may have the scan's first key. Returns `None` if damage hides where its blocks
    /// are.
    async fn open(&self, file: &StoredFile) -> Result<Option<UnreadBlocks>, StoreError> {
        let opened = open_file(self.shard, file).await?;
        if opened.is_damaged {
            self.note(file);
        }
        let Some((sst, index)) = opened.content else { return Ok(None) };

        // The index has the first key of each block. The last block that starts before `start_key` may contain `start_key`.
        let first_block = index.partition_point(|key| *key < *self.start_key).saturating_sub(1);
        Ok(Some(UnreadBlocks { sst, blocks: first_block..index.len() }))
    }

    fn note(&self, file: &StoredFile) {
        self.shard.note(file.meta.location.clone(), Fault::Corrupt, Some(self.prefix));
    }
}

/// Whether the manifest shows that all keys of the file are below `key`.
fn ends_before(file: &StoredFile, key: &Bytes) -> bool {
    let Some(in_manifest) = &file.handle else { return false };
    in_manifest.info.last_entry.as_ref().is_some_and(|last_key| last_key < key)
}

/// All keys with a prefix.
pub(crate) fn key_range(prefix: SegmentPrefix) -> Range<Bytes> {
    let start = prefix.to_bytes();
    let end = [&start[..], &AFTER_ALL_KEYS].concat();
    start..Bytes::from(end)
}
