//! The content and encoding of four [small files](crate::small_file):
//!
//! - `state`: where a partition's log starts, and how far it is durable.
//! - `swap`: which of a partition's segments compaction is replacing.
//! - `cleaned`: the offsets that compaction has emptied at the ends of a partition's segments.
//! - `scrub`: the progress of the [check for damage](crate::scrub).

use std::ops::Range;

use bytes::Bytes;
use lockgate_log::store::{Offset, PartitionId, StateEntry};
use uuid::Uuid;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct LogPosition {
    pub(super) offset: Offset,
    pub(super) base_offset: Offset,
    /// Byte in the segment at which the batch with `offset` starts or will start.
    pub(super) position: u64,
}

/// Content of the `state` file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PartitionState {
    pub(super) log_start: Offset,
    /// Everything before this position is durable and was complete. Recovery scans from here.
    pub(super) checkpoint: LogPosition,
    /// `entries` reflect the records below this offset.
    pub(super) state_end: Offset,
    /// The data that the layer above stores with the partition, such as its producers' state.
    pub(super) entries: Vec<StateEntry>,
}

/// Content of the `swap` file, which commits a replacement of segments.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SegmentSwap {
    pub(super) old_base_offsets: Vec<Offset>,
    pub(super) new_base_offsets: Vec<Offset>,
}

/// Content of the `cleaned` file, which [`super::missing`] explains.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct CleanedOffsets(pub(super) Vec<Range<Offset>>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SegmentId {
    pub(super) partition: PartitionId,
    pub(super) base_offset: Offset,
}

/// A closed segment that does not have its original bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct DamagedSegment {
    pub(super) id: PartitionId,
    pub(super) base_offset: Offset,
    /// Base offset of the next segment.
    pub(super) end: Offset,
    pub(super) len: u64,
}

impl DamagedSegment {
    pub(super) fn segment_id(&self) -> SegmentId {
        SegmentId { partition: self.id, base_offset: self.base_offset }
    }
}

/// Content of the `scrub` file: progress of the check of all closed segments.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ScrubRound {
    /// Start of the round (milliseconds since 1970).
    pub(super) began_ms: i64,
    /// Where the round continues; `None` if it is complete.
    pub(super) next_segment: Option<SegmentId>,
    pub(super) damaged: Vec<DamagedSegment>,
}

/// Reads fields one after the other. Returns `None` if bytes are missing.
struct FieldReader<'a>(&'a [u8]);

impl<'a> FieldReader<'a> {
    fn is_at_end(&self) -> bool {
        self.0.is_empty()
    }

    fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        let (front, rest) = self.0.split_at_checked(len)?;
        self.0 = rest;
        Some(front)
    }

    fn i64(&mut self) -> Option<i64> {
        Some(i64::from_be_bytes(self.take(8)?.try_into().ok()?))
    }

    /// Reads a length or count of 32 bits.
    fn len(&mut self) -> Option<usize> {
        Some(u32::from_be_bytes(self.take(4)?.try_into().ok()?) as usize)
    }

    fn bytes(&mut self) -> Option<Bytes> {
        let len = self.len()?;
        self.take(len).map(Bytes::copy_from_slice)
    }

    fn segment_id(&mut self) -> Option<SegmentId> {
        let topic = Uuid::from_slice(self.take(16)?).ok()?;
        let index = i32::from_be_bytes(self.take(4)?.try_into().ok()?);
        Some(SegmentId { partition: PartitionId { topic, index }, base_offset: self.i64()? })
    }

    fn offsets(&mut self) -> Option<Vec<Offset>> {
        let count = self.len()?;
        (0..count).map(|_| self.i64()).collect()
    }
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend_from_slice(&(bytes.len() as u32).to_be_bytes());
    out.extend_from_slice(bytes);
}

fn put_segment_id(out: &mut Vec<u8>, SegmentId { partition: id, base_offset }: &SegmentId) {
    out.extend_from_slice(id.topic.as_bytes());
    out.extend_from_slice(&id.index.to_be_bytes());
    out.extend_from_slice(&base_offset.to_be_bytes());
}

impl ScrubRound {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = self.began_ms.to_be_bytes().to_vec();
        out.extend_from_slice(&(self.damaged.len() as u32).to_be_bytes());
        for damage in &self.damaged {
            put_segment_id(&mut out, &damage.segment_id());
            out.extend_from_slice(&damage.end.to_be_bytes());
            out.extend_from_slice(&damage.len.to_be_bytes());
        }
        if let Some(next) = &self.next_segment {
            put_segment_id(&mut out, next);
        }
        out
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields = FieldReader(bytes);
        let began_ms = fields.i64()?;

        let mut damaged = Vec::new();
        let damaged_count = fields.len()?;
        for _ in 0..damaged_count {
            let SegmentId { partition: id, base_offset } = fields.segment_id()?;
            damaged.push(DamagedSegment { id, base_offset, end: fields.i64()?, len: fields.i64()? as u64 });
        }

        let next = if fields.is_at_end() { None } else { Some(fields.segment_id()?) };
        fields.is_at_end().then_some(Self { began_ms, next_segment: next, damaged })
    }
}

impl PartitionState {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        let numbers = [
            self.log_start,
            self.checkpoint.offset,
            self.checkpoint.base_offset,
            self.checkpoint.position as i64,
            self.state_end,
            self.entries.len() as i64,
        ];
        for number in &numbers {
            out.extend_from_slice(&number.to_be_bytes());
        }

        for entry in &self.entries {
            put_bytes(&mut out, &entry.key);
            put_bytes(&mut out, &entry.value);
        }
        out
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields = FieldReader(bytes);
        let log_start = fields.i64()?;
        let offset = fields.i64()?;
        let base_offset = fields.i64()?;
        let position = u64::try_from(fields.i64()?).ok()?;
        let state_end = fields.i64()?;

        let count = u64::try_from(fields.i64()?).ok()?;
        let mut entries = Vec::new();
        for _ in 0..count {
            entries.push(StateEntry { key: fields.bytes()?, value: fields.bytes()? });
        }

        let checkpoint = LogPosition { offset, base_offset, position };
        let is_valid = fields.is_at_end() && (0..=offset).contains(&base_offset);
        is_valid.then_some(PartitionState { log_start, checkpoint, state_end, entries })
    }
}

impl SegmentSwap {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        for list in [&self.old_base_offsets, &self.new_base_offsets] {
            out.extend_from_slice(&(list.len() as u32).to_be_bytes());
            for base_offset in list {
                out.extend_from_slice(&base_offset.to_be_bytes());
            }
        }
        out
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields = FieldReader(bytes);
        let swap = SegmentSwap { old_base_offsets: fields.offsets()?, new_base_offsets: fields.offsets()? };
        fields.is_at_end().then_some(swap)
    }
}

impl CleanedOffsets {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        for range in &self.0 {
            out.extend_from_slice(&range.start.to_be_bytes());
            out.extend_from_slice(&range.end.to_be_bytes());
        }
        out
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields = FieldReader(bytes);
        let mut ranges = Vec::new();
        while !fields.is_at_end() {
            ranges.push(fields.i64()?..fields.i64()?);
        }
        Some(Self(ranges))
    }
}

/// Passes bytes to all decoders of the store's files, for `fuzz/`.
#[cfg(fuzzing)]
pub fn fuzz(bytes: &[u8]) {
    if let Some(state) = PartitionState::decode(bytes) {
        assert_eq!(state.encode(), bytes);
    }
    if let Some(swap) = SegmentSwap::decode(bytes) {
        assert_eq!(swap.encode(), bytes);
    }
    if let Some(round) = ScrubRound::decode(bytes) {
        assert_eq!(round.encode(), bytes);
    }
    if let Some(cleaned) = CleanedOffsets::decode(bytes) {
        assert_eq!(cleaned.encode(), bytes);
    }
    super::wal::fuzz(bytes);
    let middle = bytes.len() / 2;
    let _ = super::index::SegmentIndex::decode(0, &bytes[..middle], &bytes[middle..], 1 << 30);
    let _ = super::batch::StoredBatchHeader::parse(bytes);
}

#[cfg(test)]
mod tests {
    use rand::RngExt;

    use super::*;

    fn random_segment(random: &mut impl RngExt) -> SegmentId {
        let partition = PartitionId { topic: Uuid::from_u128(random.random()), index: random.random() };
        SegmentId { partition, base_offset: random.random() }
    }

    #[test]
    fn scrub_round_round_trips_and_truncated_input_is_refused() {
        let mut random = lockgate_seed::rng(3);
        for _ in 0..200 {
            let mut damaged = Vec::new();
            for _ in 0..random.random_range(0..4) {
                let SegmentId { partition: id, base_offset } = random_segment(&mut random);
                damaged.push(DamagedSegment { id, base_offset, end: random.random(), len: random.random() });
            }
            let next_segment = if random.random_bool(0.5) { Some(random_segment(&mut random)) } else { None };
            let round = ScrubRound { began_ms: random.random(), next_segment, damaged };

            let bytes = round.encode();
            assert_eq!(ScrubRound::decode(&bytes), Some(round.clone()));
            for cut in 0..bytes.len() {
                // Without the last field, the bytes are those of a complete round.
                let found = ScrubRound::decode(&bytes[..cut]);
                assert!(
                    found.is_none_or(|found| found == ScrubRound { next_segment: None, ..round.clone() }),
                    "cut at {cut}"
                );
            }
        }
    }

    #[test]
    fn checkpoint_outside_its_segment_is_refused() {
        for (offset, base_offset, is_valid) in
            [(5, 5, true), (4, 5, false), (i64::MIN, 1, false), (i64::MAX, -1, false)]
        {
            let checkpoint = LogPosition { offset, base_offset, position: 0 };
            let state = PartitionState { checkpoint, ..PartitionState::default() };
            assert_eq!(PartitionState::decode(&state.encode()).is_some(), is_valid, "{checkpoint:?}");
        }
    }
}
