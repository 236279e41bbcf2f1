//! Single records with their headers, for readers that must not hold a whole decompressed batch in memory.

use std::io::{self, BufReader, Read};

use super::codec::Decoder;
use super::header::{BatchHeader, HEADER_LEN};
use super::records::{self, NewRecord, RecordError, RecordView};

/// The most that is allocated for a record before its bytes have been read.
const MAX_PREALLOCATED_BYTES: usize = 1 << 20;

/// A valid record, encoded as in a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnedRecord(Vec<u8>);

impl OwnedRecord {
    pub fn new(key: Option<&[u8]>, value: Option<&[u8]>, headers: &[(&[u8], Option<&[u8]>)]) -> Self {
        let mut encoded_headers = Vec::new();
        let mut encoded = Vec::new();
        lockgate_common::varint::put_signed(&mut encoded_headers, headers.len() as i64);
        for (name, value) in headers {
            records::put_nullable(&mut encoded_headers, Some(name));
            records::put_nullable(&mut encoded_headers, *value);
        }

        let view = RecordView { timestamp_delta: 0, offset_delta: 0, key, value, headers: &encoded_headers };
        records::encode(&mut encoded, &view);
        Self(encoded)
    }

    /// Fails unless `encoded` is exactly one valid record.
    pub fn parse(encoded: Vec<u8>) -> Result<Self, RecordError> {
        for view in records::views(&encoded, 1) {
            view?;
        }
        Ok(Self(encoded))
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub fn view(&self) -> RecordView<'_> {
        records::views(&self.0, 1).next().and_then(Result::ok).expect("the record was validated")
    }

    /// An uncompressed batch with only this record, as a producer without an id sends it.
    pub fn to_batch(&self, timestamp: i64) -> Vec<u8> {
        // A placeholder record yields the right header. Its body is replaced, and `seal` sets the new length and CRC.
        let (mut header, _) = records::build_batch(&[NewRecord { key: None, value: None, timestamp }]);
        let mut body = Vec::new();
        records::encode(&mut body, &RecordView { timestamp_delta: 0, offset_delta: 0, ..self.view() });
        header.seal(&body);
        [&header.encode()[..], &body].concat()
    }
}

/// Decompresses the records of a whole batch one by one. The iterator ends after its first error.
pub fn read_batch<'a>(
    header: &BatchHeader,
    batch: &'a [u8],
) -> Result<impl Iterator<Item = Result<OwnedRecord, RecordError>> + use<'a>, RecordError> {
    read_small_records(header, batch, usize::MAX)
}

/// Reads like [`read_batch`], but skips the records of more than `max_bytes`. They take no memory.
pub fn read_small_records<'a>(
    header: &BatchHeader,
    batch: &'a [u8],
    max_bytes: usize,
) -> Result<impl Iterator<Item = Result<OwnedRecord, RecordError>> + use<'a>, RecordError> {
    let codec = header.attributes.codec().ok_or(RecordError::UnknownCodec)?;
    let body = batch.get(HEADER_LEN..).unwrap_or_default();
    // A batch that compaction has emptied keeps its codec, but has no compressed stream to open.
    let input = if header.count > 0 { Some(BufReader::new(Decoder::new(codec, body)?)) } else { None };
    Ok(SmallRecords { input, unread_count: header.count, max_bytes })
}

/// Iterates over the records of a batch that have at most `max_bytes`.
struct SmallRecords<'a> {
    /// The decompressed records. `None` for an empty batch, and after an error.
    input: Option<BufReader<Decoder<'a>>>,
    unread_count: i32,
    max_bytes: usize,
}

impl Iterator for SmallRecords<'_> {
    type Item = Result<OwnedRecord, RecordError>;

    fn next(&mut self) -> Option<Self::Item> {
        let input = self.input.as_mut()?;
        while self.unread_count > 0 {
            self.unread_count -= 1;
            match read_record(input, self.max_bytes) {
                Ok(NextRecord::Read(record)) => return Some(Ok(record)),
                Ok(NextRecord::Skipped) => {}
                Err(error) => {
                    self.input = None;
                    return Some(Err(error));
                }
            }
        }
        None
    }
}

enum NextRecord {
    Read(OwnedRecord),
    Skipped,
}

/// Reads the next record, or skips it if it has more than `max_bytes`.
fn read_record(input: &mut impl Read, max_bytes: usize) -> Result<NextRecord, RecordError> {
    // The length is part of the encoded record, so its bytes are kept as they are read.
    let mut encoded = Vec::new();
    let length = records::varint(|| {
        let mut byte = [0];
        input.read_exact(&mut byte)?;
        encoded.extend(byte);
        Ok(byte[0])
    })?;
    let length = usize::try_from(length).map_err(|_| RecordError::Malformed)?;

    let mut record_body = input.take(length as u64);
    if length > max_bytes {
        io::copy(&mut record_body, &mut io::sink())?;
        let is_complete = record_body.limit() == 0;
        return if is_complete { Ok(NextRecord::Skipped) } else { Err(RecordError::Malformed) };
    }

    encoded.reserve_exact(length.min(MAX_PREALLOCATED_BYTES));
    record_body.read_to_end(&mut encoded)?;
    OwnedRecord::parse(encoded).map(NextRecord::Read)
}

#[cfg(test)]
mod tests {
    use rand::prelude::*;

    use super::super::codec::{self, Codec};
    use super::*;

    fn random_record(random: &mut StdRng) -> OwnedRecord {
        let bytes: Vec<u8> = (0..20_000).map(|index| index as u8).collect();
        let mut part = || random.random_bool(0.8).then(|| &bytes[..1 << random.random_range(0..14)]);
        let key = part();
        let value = part();
        let headers = [(&b"same"[..], part()), (&b"same"[..], part())];
        let record = OwnedRecord::new(key, value, &headers);
        assert_eq!((record.view().key, record.view().value), (key, value));
        assert_eq!(record.view().each_header().collect::<Vec<_>>(), headers);
        record
    }

    #[test]
    fn records_are_read_with_every_codec_and_a_cut_batch_ends_with_one_error() {
        let mut random = lockgate_seed::rng(1);
        for codec in [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
            let records: Vec<_> = (0..20).map(|_| random_record(&mut random)).collect();
            let plain: Vec<u8> = records.iter().flat_map(OwnedRecord::as_bytes).copied().collect();
            let mut header = BatchHeader::parse(&records[0].to_batch(0)).expect("a header");
            header.attributes = header.attributes.with_codec(codec);
            header.count = 20;
            let read = |plain: &[u8]| {
                let batch = [&header.encode()[..], &codec::compress(codec, plain).expect("compressed")].concat();
                read_batch(&header, &batch).expect("a stream").map(Result::ok).collect::<Vec<_>>()
            };
            assert!(read(&plain).into_iter().eq(records.iter().cloned().map(Some)), "{codec:?}");
            let cut = read(&plain[..random.random_range(1..plain.len())]);
            assert_eq!(cut.iter().position(Option::is_none), Some(cut.len() - 1), "{codec:?}");
        }
    }

    #[test]
    fn large_records_are_skipped_unless_they_are_cut() {
        let record = |len| NewRecord { key: None, value: Some(vec![7; len].into()), timestamp: 1 };
        let (header, body) = records::build_batch(&[record(1), record(500), record(2), record(500)]);
        let batch = [&header.encode()[..], &body].concat();
        let offsets = |batch: &[u8]| {
            let records = read_small_records(&header, batch, 100).expect("a stream");
            records.map(|record| record.ok().map(|record| record.view().offset_delta)).collect::<Vec<_>>()
        };
        assert_eq!(offsets(&batch), [Some(0), Some(2)]);
        assert_eq!(offsets(&batch[..batch.len() - 1]), [Some(0), Some(2), None]);
    }

    #[test]
    fn only_exactly_one_record_is_parsed() {
        let encoded = OwnedRecord::new(None, Some(b"value"), &[]).0;
        for invalid in [Vec::new(), encoded[..encoded.len() - 1].to_vec(), encoded.repeat(2)] {
            assert!(OwnedRecord::parse(invalid).is_err());
        }
    }
}
