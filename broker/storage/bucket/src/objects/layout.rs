//! The names of data objects, and the rows that refer to them.
//!
//! Numbers are big-endian, and sizes (in parentheses) are in bytes.
//!
//! | | |
//! | --- | --- |
//! | `records/<class>-<time span>/<epoch>-<counter>` | batches, verbatim, sorted by partition number and offset |
//! | value of a batch's key | [`BatchPointer`]: `FF`, version, epoch (4), counter (4), position (4), length (4) |
//! | value of an object's key | [`ObjectRow`]: version, and for each run: partition number (4), first and last offset (8 each), bytes (4) |

use std::ops::{Range, RangeInclusive};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use lockgate_log::store::Offset;
use object_store::path::Path;

use super::super::keys::{PartitionNumber, RetentionClass, SegmentPrefix};

const VERSION: u8 = 1;
/// The first byte of a pointer. A batch cannot begin with it, because its offset is not negative.
const POINTER_MARK: u8 = 0xFF;
const POINTER_LEN: usize = 18;
const RUN_LEN: usize = 24;

/// Identifies a data object in its shard. Later objects have larger ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ObjectId {
    /// The shard's epoch at the upload. It rises each time a broker opens the shard.
    pub epoch: u32,
    /// Counts the objects of that epoch from 1.
    pub counter: u32,
}

impl ObjectId {
    pub(crate) fn to_bits(self) -> u64 {
        u64::from(self.epoch) << 32 | u64::from(self.counter)
    }

    pub(crate) fn from_bits(bits: u64) -> Self {
        Self { epoch: (bits >> 32) as u32, counter: bits as u32 }
    }
}

/// The name of a data object: the key prefix that all its batches share, and its id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ObjectName {
    pub prefix: SegmentPrefix,
    pub id: ObjectId,
}

impl ObjectName {
    /// The object's path. Ids have leading zeros, so that listings are in their order.
    pub(crate) fn path(self, folder: &Path) -> Path {
        Self::folder_of(self.prefix, folder).join(format!("{:010}-{:010}", self.id.epoch, self.id.counter))
    }

    /// The folder of a prefix's objects, within that of all objects.
    pub(crate) fn folder_of(prefix: SegmentPrefix, folder: &Path) -> Path {
        folder.clone().join(format!("{}-{}", prefix.class.byte(), prefix.time_span))
    }

    /// Parses a path. Returns `None` unless [`path`](Self::path) returns exactly this one.
    pub(crate) fn parse(folder: &Path, path: &Path) -> Option<Self> {
        let mut parts = path.prefix_match(folder)?;
        let prefix = parts.next()?;
        let id = parts.next()?;
        let (class, time_span) = prefix.as_ref().split_once('-')?;
        let (epoch, counter) = id.as_ref().split_once('-')?;

        let class = RetentionClass::from_byte(class.parse().ok()?)?;
        let name = Self {
            prefix: SegmentPrefix { class, time_span: time_span.parse().ok()? },
            id: ObjectId { epoch: epoch.parse().ok()?, counter: counter.parse().ok()? },
        };
        (name.path(folder) == *path).then_some(name)
    }
}

/// The place of a batch in a data object. SlateDB stores it instead of the batch. The object's prefix is that of the batch's key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchPointer {
    pub object: ObjectId,
    pub position: u32,
    pub len: u32,
}

impl BatchPointer {
    /// Whether the value of a batch's key is a pointer, and not the batch.
    pub(crate) fn is_pointer(value: &[u8]) -> bool {
        value.first() == Some(&POINTER_MARK)
    }

    /// The batch's bytes in the object.
    pub(crate) fn range(self) -> Range<u64> {
        u64::from(self.position)..u64::from(self.position) + u64::from(self.len)
    }

    pub(crate) fn encode(self) -> Bytes {
        let mut row = BytesMut::with_capacity(POINTER_LEN);
        row.put_slice(&[POINTER_MARK, VERSION]);
        row.put_u64(self.object.to_bits());
        row.put_u32(self.position);
        row.put_u32(self.len);
        row.freeze()
    }

    pub(crate) fn decode(row: &[u8]) -> Option<Self> {
        if row.len() != POINTER_LEN {
            return None;
        }
        let mut fields = row.strip_prefix(&[POINTER_MARK, VERSION])?;
        Some(Self { object: ObjectId::from_bits(fields.get_u64()), position: fields.get_u32(), len: fields.get_u32() })
    }
}

/// The batches of one partition in a data object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ObjectRun {
    pub partition: PartitionNumber,
    /// It is above `last_offset` if compaction has left no batch.
    pub first_batch_last_offset: Offset,
    pub last_offset: Offset,
    pub bytes: u32,
}

impl ObjectRun {
    pub(super) fn offsets(&self) -> RangeInclusive<Offset> {
        self.first_batch_last_offset..=self.last_offset
    }
}

/// The runs of a data object, in the order of its bytes. The row is written together with the pointers to their batches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ObjectRow {
    pub runs: Vec<ObjectRun>,
}

impl ObjectRow {
    /// The size of the object. After a repair, it leaves out the batches that were lost.
    pub(crate) fn bytes(&self) -> u64 {
        self.runs.iter().map(|run| u64::from(run.bytes)).sum()
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut row = BytesMut::with_capacity(1 + self.runs.len() * RUN_LEN);
        row.put_u8(VERSION);
        for run in &self.runs {
            row.put_u32(run.partition);
            row.put_i64(run.first_batch_last_offset);
            row.put_i64(run.last_offset);
            row.put_u32(run.bytes);
        }
        row.freeze()
    }

    pub(crate) fn decode(row: &[u8]) -> Option<Self> {
        let (runs, rest) = row.strip_prefix(&[VERSION])?.as_chunks::<RUN_LEN>();
        if runs.is_empty() || !rest.is_empty() {
            return None;
        }

        let runs = runs.iter().map(|run| run.as_slice()).map(|mut run| ObjectRun {
            partition: run.get_u32(),
            first_batch_last_offset: run.get_i64(),
            last_offset: run.get_i64(),
            bytes: run.get_u32(),
        });
        Some(Self { runs: runs.collect() })
    }
}

/// Checks that any bytes are refused as a pointer, an object's row and an object's path, or are exactly what the encoder returns.
pub fn fuzz_object_layout(input: &[u8]) {
    if let Some(pointer) = BatchPointer::decode(input) {
        assert_eq!(pointer.encode(), input);
    }
    if let Some(row) = ObjectRow::decode(input) {
        assert_eq!(row.encode(), input);
    }

    let folder = Path::from("records");
    let text = format!("records/{}", String::from_utf8_lossy(input));
    if let Ok(path) = Path::parse(text)
        && let Some(name) = ObjectName::parse(&folder, &path)
    {
        assert_eq!(name.path(&folder), path);
    }
}

#[cfg(test)]
mod tests {
    use rand::RngExt as _;

    use super::*;

    fn name(epoch: u32, counter: u32) -> ObjectName {
        let prefix = SegmentPrefix { class: RetentionClass::from_byte(5).expect("a class"), time_span: 20_813 };
        ObjectName { prefix, id: ObjectId { epoch, counter } }
    }

    /// Buckets contain these bytes: a change here loses data.
    #[test]
    fn object_format_never_changes() {
        let hex = |row: Bytes| row.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        let name = name(3, 258);
        assert_eq!(name.path(&Path::from("records")).as_ref(), "records/5-20813/0000000003-0000000258");
        let pointer = BatchPointer { object: name.id, position: 4, len: 5 };
        assert_eq!(hex(pointer.encode()), "ff0100000003000001020000000400000005");
        let row =
            ObjectRow { runs: vec![ObjectRun { partition: 7, first_batch_last_offset: 6, last_offset: 8, bytes: 9 }] };
        assert_eq!(hex(row.encode()), "01000000070000000000000006000000000000000800000009");
    }

    #[test]
    fn other_paths_are_not_data_objects() {
        let folder = Path::from("records");
        for path in
            ["records/5-1", "records/5-1/3-4", "records/99-1/0000000003-0000000004", "other/5-1/0000000003-0000000004"]
        {
            assert_eq!(ObjectName::parse(&folder, &Path::from(path)), None, "{path}");
        }
    }

    #[test]
    fn object_layout_round_trip_and_damaged_rows_are_refused() {
        let mut random = lockgate_seed::rng(1);
        let folder = Path::from("shards/1/records");
        for _ in 0..2_000 {
            let one = name(random.random(), random.random());
            let other = name(random.random(), random.random());
            assert_eq!(ObjectName::parse(&folder, &one.path(&folder)), Some(one));
            assert_eq!(one.id.cmp(&other.id), one.path(&folder).cmp(&other.path(&folder)));
            let pointer = BatchPointer { object: one.id, position: random.random(), len: random.random() };
            assert_eq!(BatchPointer::decode(&pointer.encode()), Some(pointer));
            assert_eq!(BatchPointer::decode(&pointer.encode()[..random.random_range(0..POINTER_LEN)]), None);
            let count = random.random_range(1..5);
            let run = |_| ObjectRun {
                partition: random.random(),
                first_batch_last_offset: random.random(),
                last_offset: random.random(),
                bytes: random.random(),
            };
            let row = ObjectRow { runs: (0..count).map(run).collect() };
            assert_eq!(ObjectRow::decode(&row.encode()).as_ref(), Some(&row));
            for mut changed in [pointer.encode().to_vec(), row.encode().to_vec()] {
                let at = random.random_range(0..changed.len());
                changed[at] ^= 1 << random.random_range(0..8);
                fuzz_object_layout(&changed);
            }
        }
    }
}
