//! The files in `lockgate-journal`, which members wrote without flushing before they had a log: for each tail a header,
//! and a stream with one record for each write. Brokers only read them.
//!
//! The header says which part of the stream counts, and is written after the records. So a torn record lies behind the
//! end, and a stream that has lost its end is not mistaken for a shorter journal. Numbers are big-endian.

use std::collections::BTreeMap;

use bytes::{Buf, Bytes};
use uuid::Uuid;

use super::{InheritedTail, Sequence};
use crate::{Epoch, Incarnation, ShardId};

const VERSION: u8 = 1;

/// Says which shard, owner and member a stream belongs to, and which part of the stream is valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TailHeader {
    pub shard: ShardId,
    /// Epoch of the owner that chose the member.
    pub epoch: Epoch,
    pub member: Incarnation,
    /// The bucket has all writes up to this one. The record at `start` is the next.
    pub durable: Sequence,
    /// The part of the stream that counts is from `start` to `end`.
    pub start: u64,
    pub end: u64,
    /// Names the machine's boot, the cluster and the bucket.
    pub origin: Bytes,
}

impl TailHeader {
    /// Reads a CRC-32C of all that follows, the version, and the fields.
    /// Returns `None` if the header is damaged, or has a later version.
    pub fn decode(mut header: Bytes) -> Option<Self> {
        let checksum = header.try_get_u32().ok()?;
        if checksum != crc32c::crc32c(&header) {
            return None;
        }
        let version = header.try_get_u8().ok()?;
        if version != VERSION {
            return None;
        }

        Some(Self {
            shard: header.try_get_u32().ok()?,
            epoch: header.try_get_u64().ok()?,
            member: Incarnation(Uuid::from_u128(header.try_get_u128().ok()?)),
            durable: header.try_get_u64().ok()?,
            start: header.try_get_u64().ok()?,
            end: header.try_get_u64().ok()?,
            origin: header,
        })
    }

    /// The bytes before a write in the stream: its length and its CRC-32C, in four bytes each. The checksum is seeded with the
    /// write's number, so that an old record in a reused file does not pass as this write.
    fn record_prefix(sequence: Sequence, write: &[u8]) -> [u8; 8] {
        let len = write.len() as u64;
        let checksum = crc32c::crc32c_append(sequence as u32, write);
        (len << 32 | u64::from(checksum)).to_be_bytes()
    }

    /// Decodes `records`, the stream from `start` to `end`. Returns `None` if any part of it is damaged or missing.
    pub fn decode_records(&self, mut records: Bytes) -> Option<InheritedTail<Bytes>> {
        let expected_len = self.end.checked_sub(self.start)?;
        if records.len() as u64 != expected_len {
            return None;
        }

        let mut writes = BTreeMap::new();
        while !records.is_empty() {
            // Writes are numbered consecutively, from the one after `durable`.
            let sequence = self.durable.checked_add(writes.len() as Sequence + 1)?;
            let prefix = records.try_get_u64().ok()?;
            // The length is the upper half of the prefix.
            let len = (prefix >> 32) as usize;

            // A write that is cut short gets another prefix, and so fails the comparison.
            let write = records.split_to(records.len().min(len));
            if Self::record_prefix(sequence, &write) != prefix.to_be_bytes() {
                return None;
            }
            writes.insert(sequence, write);
        }
        Some(InheritedTail { epoch: self.epoch, durable: self.durable, writes, is_damaged: false })
    }
}

#[cfg(test)]
mod tests {
    use bytes::BufMut;
    use rand::RngExt as _;

    use super::*;

    impl TailHeader {
        fn encode(&self) -> Vec<u8> {
            let mut fields = vec![VERSION];
            fields.put_u32(self.shard);
            fields.put_u64(self.epoch);
            fields.put_u128(self.member.0.as_u128());
            fields.put_u64(self.durable);
            fields.put_u64(self.start);
            fields.put_u64(self.end);
            fields.put_slice(&self.origin);
            [&crc32c::crc32c(&fields).to_be_bytes()[..], &fields].concat()
        }
    }

    #[test]
    fn stored_tail_round_trip_and_all_damage_is_noticed() {
        let mut random = lockgate_seed::rng(1);
        for _ in 0..1_000 {
            let count = random.random_range(1..5);
            let durable = random.random_range(0..1 << 40);
            let mut bytes = || (0..random.random_range(0..40)).map(|_| random.random::<u8>()).collect::<Bytes>();
            let origin = bytes();
            let writes = (0..count).map(|_| bytes()).collect::<Vec<_>>();
            let mut records = Vec::new();
            for (sequence, write) in (durable + 1..).zip(&writes) {
                records.extend(TailHeader::record_prefix(sequence, write).iter().chain(write));
            }
            let shard = random.random();
            let epoch = random.random();
            let member = Incarnation(Uuid::from_u128(random.random()));
            let header = TailHeader { shard, epoch, member, durable, start: 7, end: 7 + records.len() as u64, origin };
            assert_eq!(TailHeader::decode(header.encode().into()).as_ref(), Some(&header));
            let tail =
                InheritedTail { epoch, durable, writes: (durable + 1..).zip(writes).collect(), is_damaged: false };
            assert_eq!(header.decode_records(records.clone().into()), Some(tail));
            let later = TailHeader { durable: durable + 1, ..header.clone() };
            assert_eq!(later.decode_records(records.clone().into()), None);

            let mut damage = |mut bytes: Vec<u8>| {
                let at = random.random_range(0..bytes.len());
                if random.random() {
                    bytes[at] ^= random.random_range(1..=u8::MAX)
                } else {
                    bytes.truncate(at)
                }
                Bytes::from(bytes)
            };
            assert_eq!(TailHeader::decode(damage(header.encode())), None);
            assert_eq!(header.decode_records(damage(records)), None);
        }
    }
}
