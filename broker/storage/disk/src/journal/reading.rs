//! Reads the log of an earlier process.
//!
//! Each intact entry counts, wherever it lies. Overwritten segments still have older entries behind their newest one, and
//! those only repeat what was once true. A torn entry was never reported as flushed. A damaged one leaves a gap in the
//! numbers of a tail's writes, unless it was the last.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use bytes::Bytes;

use super::TailId;
use super::record::{EntryHeader, Record, parse_records};
use super::segments::{ORIGIN_FILE, SEGMENT_EXTENSION};
use crate::block_entry::DIRECT_BLOCK_LEN;
use crate::fs::{FileSystem, read_whole};

/// A file of the log is never larger (bytes).
const MAX_FILE_BYTES: u64 = 1 << 30;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct StoredLog {
    /// Names the cluster and the bucket.
    pub origin: String,
    /// The tails by their shards.
    pub tails: BTreeMap<u32, StoredTail>,
    /// Whether a segment could not be read, so that any tail may lack writes.
    pub is_damaged: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub struct StoredTail {
    pub id: TailId,
    /// The bucket had all writes up to this one.
    pub durable: u64,
    /// The later writes by their numbers.
    pub writes: BTreeMap<u64, Bytes>,
}

#[derive(Default)]
struct NewestEntry {
    sequence: u64,
    shards: BTreeSet<u32>,
}

/// Reads the log in a folder. Fails if its file `origin` is missing or damaged.
pub fn read_log(fs: &dyn FileSystem, folder: &Path) -> io::Result<StoredLog> {
    let damaged = || io::Error::new(io::ErrorKind::InvalidData, format!("the file {ORIGIN_FILE} is damaged"));
    let first_entry = read_file(fs, &folder.join(ORIGIN_FILE))?;
    let header = EntryHeader::parse(&first_entry).ok_or_else(damaged)?;
    let origin = String::from_utf8_lossy(header.body(&first_entry).ok_or_else(damaged)?).into_owned();

    let mut log = StoredLog { origin, ..StoredLog::default() };
    let mut newest = NewestEntry::default();
    for name in fs.read_dir(folder)? {
        if !name.ends_with(SEGMENT_EXTENSION) {
            continue;
        }
        let path = folder.join(name);
        match read_file(fs, &path) {
            Ok(segment) => log.add_segment(&segment, header.log_id, &mut newest),
            Err(error) => {
                tracing::warn!(file = %path.display(), %error, "journal file not read");
                log.is_damaged = true;
            }
        }
    }

    // The other tails were forgotten.
    log.tails.retain(|shard, _| newest.shards.contains(shard));
    Ok(log)
}

fn read_file(fs: &dyn FileSystem, path: &Path) -> io::Result<Vec<u8>> {
    read_whole(&*fs.open(path)?, MAX_FILE_BYTES)
}

impl StoredLog {
    fn add_segment(&mut self, segment: &[u8], log_id: u64, newest: &mut NewestEntry) {
        let mut position = 0;
        while let Some(rest) = segment.get(position..) {
            let header = EntryHeader::parse(rest).filter(|header| header.log_id == log_id);
            let records = header.and_then(|header| parse_records(header.body(rest)?));
            let (Some(header), Some(records)) = (header, records) else {
                position += DIRECT_BLOCK_LEN;
                continue;
            };

            position += header.len.next_multiple_of(DIRECT_BLOCK_LEN);
            if header.sequence > newest.sequence {
                let shards = records.iter().map(|record| record.tail.shard).collect();
                *newest = NewestEntry { sequence: header.sequence, shards };
            }
            for record in records {
                self.add_record(record);
            }
        }
    }

    /// Adds a record. Their order makes no difference.
    fn add_record(&mut self, Record { tail: id, last_write_in_bucket: durable, writes }: Record) {
        let new_tail = || StoredTail { id, durable, writes: BTreeMap::new() };
        let tail = self.tails.entry(id.shard).or_insert_with(new_tail);
        if id < tail.id {
            return;
        }
        if id > tail.id {
            *tail = new_tail();
        }

        tail.durable = tail.durable.max(durable);
        tail.writes.extend(writes);
        while tail.writes.first_key_value().is_some_and(|(sequence, _)| *sequence <= tail.durable) {
            tail.writes.pop_first();
        }
    }
}
