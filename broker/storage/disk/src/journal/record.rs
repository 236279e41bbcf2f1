//! The body of the journal's [entries](crate::block_entry), whose magic number is `LGJ1`.
//!
//! An entry has one [`Record`] for each tail that the log keeps, even if the tail has no new writes. So the newest entry
//! alone says which writes are still needed.
//!
//! | bytes | content of a record |
//! | --- | --- |
//! | 4 | the shard |
//! | 8 | the owner's epoch |
//! | 8 | the number of the write with which this process has joined |
//! | 8 | the number of the last write that the bucket has |
//! | 4 | how many writes follow |
//! | | writes: number (8), length (4), bytes |
//!
//! Numbers are big-endian.

use bytes::{Buf, Bytes};

use super::{NumberedWrite, TailId};
use crate::block_entry::{self, padded_len};

const MAGIC: u32 = u32::from_be_bytes(*b"LGJ1");
const RECORD_HEADER_LEN: usize = 32;
const WRITE_HEADER_LEN: usize = 12;

pub(super) type EntryWriter = block_entry::EntryWriter<MAGIC>;
pub(super) type EntryHeader = block_entry::EntryHeader<MAGIC>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) tail: TailId,
    pub(super) last_write_in_bucket: u64,
    pub(super) writes: Vec<NumberedWrite>,
}

impl Record {
    pub(super) fn last_write(&self) -> Option<u64> {
        self.writes.last().map(|(sequence, _)| *sequence)
    }

    fn len(&self) -> usize {
        RECORD_HEADER_LEN + self.writes.iter().map(|(_, write)| WRITE_HEADER_LEN + write.len()).sum::<usize>()
    }
}

impl EntryWriter {
    /// Begins an entry with these records.
    pub(super) fn begin_with(&mut self, records: &[Record]) {
        self.begin(padded_len(records.iter().map(Record::len).sum()));
        for Record { tail, last_write_in_bucket, writes } in records {
            self.put(&tail.shard.to_be_bytes());
            self.put(&tail.epoch.to_be_bytes());
            self.put(&tail.joined.to_be_bytes());
            self.put(&last_write_in_bucket.to_be_bytes());
            self.put(&(writes.len() as u32).to_be_bytes());
            for (sequence, write) in writes {
                self.put(&sequence.to_be_bytes());
                self.put(&(write.len() as u32).to_be_bytes());
                self.put(write);
            }
        }
    }
}

/// Decodes the body of an entry. The writes are copied, so that they do not keep a whole segment in memory.
pub(super) fn parse_records(mut body: &[u8]) -> Option<Vec<Record>> {
    let mut records = Vec::new();
    while !body.is_empty() {
        let mut header = body.split_off(..RECORD_HEADER_LEN)?;
        let tail = TailId { shard: header.get_u32(), epoch: header.get_u64(), joined: header.get_u64() };
        let last_write_in_bucket = header.get_u64();

        let mut writes = Vec::new();
        for _ in 0..header.get_u32() {
            let mut write_header = body.split_off(..WRITE_HEADER_LEN)?;
            let sequence = write_header.get_u64();
            let write = body.split_off(..write_header.get_u32() as usize)?;
            writes.push((sequence, Bytes::copy_from_slice(write)));
        }
        records.push(Record { tail, last_write_in_bucket, writes });
    }
    Some(records)
}

/// A fuzz target: a body that decodes must encode to the same bytes.
pub fn fuzz_records(body: &[u8]) {
    let Some(records) = parse_records(body) else { return };
    let mut writer = EntryWriter::default();
    writer.begin_with(&records);
    assert_eq!(&writer.finish(1, 2)[block_entry::ENTRY_HEADER_LEN..][..body.len()], body);
}

#[cfg(test)]
mod tests {
    use rand::RngExt;

    use super::*;

    fn decode(entry: &[u8]) -> Option<Vec<Record>> {
        parse_records(EntryHeader::parse(entry)?.body(entry)?)
    }

    /// Disks contain these bytes: with another meaning, acknowledged records would be lost.
    #[test]
    fn journal_entry_format_never_changes() {
        let tail = TailId { shard: 3, epoch: 4, joined: 5 };
        let mut writer = EntryWriter::default();
        writer.begin_with(&[Record { tail, last_write_in_bucket: 6, writes: vec![(7, Bytes::from_static(b"ab"))] }]);
        let entry = writer.finish(1, 2);

        let long = |number: u64| number.to_be_bytes().to_vec();
        let short = |number: u32| number.to_be_bytes().to_vec();
        let header = [long(1), long(2), short(46)].concat();
        let record = [short(3), long(4), long(5), long(6), short(1), long(7), short(2), b"ab".to_vec()].concat();
        let checked = [header, record].concat();
        let mut expected = [b"LGJ1".to_vec(), short(crc_fast::crc32_iscsi(&checked)), checked].concat();
        expected.resize(4096, 0);
        assert_eq!(entry, expected);
    }

    #[test]
    fn journal_records_round_trip_and_damage_is_noticed() {
        let mut random = lockgate_seed::rng(6);
        let mut writer = EntryWriter::default();
        for _ in 0..300 {
            let mut records = Vec::new();
            for _ in 0..random.random_range(0..4) {
                let mut writes = Vec::new();
                for _ in 0..random.random_range(0..4) {
                    let write: Bytes = (0..random.random_range(0..2_000)).map(|_| random.random::<u8>()).collect();
                    writes.push((random.random(), write));
                }
                let tail = TailId { shard: random.random(), epoch: random.random(), joined: random.random() };
                records.push(Record { tail, last_write_in_bucket: random.random(), writes });
            }
            writer.begin_with(&records);
            let mut entry = writer.finish(random.random(), random.random()).to_vec();
            assert_eq!(decode(&entry), Some(records));

            let len = EntryHeader::parse(&entry).expect("a header").len;
            let position = random.random_range(0..len);
            assert_eq!(decode(&entry[..position]), None);
            entry[position] ^= 1 << random.random_range(0..8);
            assert_eq!(decode(&entry), None);
            fuzz_records(&entry[block_entry::ENTRY_HEADER_LEN..len]);
        }
    }
}
