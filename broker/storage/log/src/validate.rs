//! Validates batches of clients before they are appended, as Kafka's `LogValidator` does.
//!
//! Validation is a pure function of the bytes, the topic's settings and the time.

use std::borrow::Cow;
use std::fmt;
use std::ops::RangeInclusive;

use kafka_protocol::ResponseError;
use thiserror::Error;

use super::codec::{self, Codec};
use super::config::{CompressionType, LogConfig, TimestampType};
use super::header::{BatchHeader, BatchHeaderError, HEADER_LEN, NO_PRODUCER, NO_TIMESTAMP, crc_of};
use super::records::{self, RecordError};
use super::{LogError, refusal};
use crate::limits;

/// A valid batch in the form in which it is stored. Only base offset and leader epoch are still to be set.
#[derive(Debug)]
pub struct ValidatedBatch<'a> {
    pub header: BatchHeader,
    /// Everything after the header.
    pub records: Cow<'a, [u8]>,
    /// The timestamp if the topic uses LogAppendTime, or -1.
    pub log_append_time: i64,
}

/// An invalid record, which the produce response names (KIP-467).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BadRecord {
    /// Position in the batch, from 0.
    pub index: i32,
    pub fault: RecordFault,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum RecordFault {
    #[error("records of a compacted topic must have a key")]
    NoKey,
    #[error("timestamp {timestamp} is outside {oldest}..{newest}")]
    Timestamp { timestamp: i64, oldest: i64, newest: i64 },
}

impl fmt::Display for BadRecord {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "record {}: {}", self.index, self.fault)
    }
}

/// Validates exactly one batch of a client, and applies the topic's codec and timestamp type.
pub fn validate<'a>(batch: &'a [u8], config: &LogConfig, now_ms: i64) -> Result<ValidatedBatch<'a>, LogError> {
    validate_within(batch, config, now_ms, usize::MAX)
}

/// Like [`validate`], but records that decompress to more than `max_bytes` are invalid.
pub(super) fn validate_within<'a>(
    batch: &'a [u8],
    config: &LogConfig,
    now_ms: i64,
    max_bytes: usize,
) -> Result<ValidatedBatch<'a>, LogError> {
    let header = parse_single_batch(batch, config.max_message_bytes)?;
    check_header(&header)?;
    let records = &batch[HEADER_LEN..];
    let max_timestamp = check_records(&header, records, config, now_ms, max_bytes)?;

    let mut validated = ValidatedBatch { header, records: Cow::Borrowed(records), log_append_time: NO_TIMESTAMP };
    if let Some(codec) = stored_codec(config.compression)
        && header.attributes.codec() != Some(codec)
    {
        recompress(&mut validated, batch, codec, config.compression_level)?;
        let recompressed_len = validated.records.len() + HEADER_LEN;
        if recompressed_len > config.max_message_bytes {
            return Err(too_large(recompressed_len, config.max_message_bytes));
        }
    }

    match config.timestamp_type {
        TimestampType::LogAppendTime => {
            validated.header.attributes = validated.header.attributes.with_log_append_time();
            validated.header.max_timestamp = now_ms;
            validated.log_append_time = now_ms;
        }
        // Some clients do not set the largest timestamp, but the time index needs it.
        TimestampType::CreateTime => validated.header.max_timestamp = max_timestamp,
    }

    // A batch that has changed needs a new length and CRC.
    if validated.header != header {
        validated.header.seal(&validated.records);
    }
    Ok(validated)
}

pub(super) fn is_recompressed(batch: &[u8], config: &LogConfig) -> bool {
    let Some(codec) = stored_codec(config.compression) else { return false };
    BatchHeader::parse(batch).is_ok_and(|header| header.attributes.codec() != Some(codec))
}

/// Parses the header of exactly one batch, and checks length and CRC.
fn parse_single_batch(batch: &[u8], max_message_bytes: usize) -> Result<BatchHeader, LogError> {
    let header = BatchHeader::parse(batch).map_err(|error| match error {
        // Magic 0 and 1 are Kafka's old formats. Any other is damage.
        BatchHeaderError::Magic(0 | 1) => refusal(ResponseError::InvalidRecord, error),
        _ => refusal(ResponseError::CorruptMessage, error),
    })?;

    if header.total_len() > batch.len() {
        return Err(refusal(
            ResponseError::CorruptMessage,
            format!("the batch header declares {} bytes, but {} were sent", header.total_len(), batch.len()),
        ));
    }
    if header.total_len() < batch.len() {
        return Err(refusal(ResponseError::InvalidRecord, "more than one batch was sent for one partition"));
    }
    if batch.len() > max_message_bytes {
        return Err(too_large(batch.len(), max_message_bytes));
    }

    if crc_of(batch) != header.crc {
        return Err(refusal(ResponseError::CorruptMessage, "the batch is corrupt: CRC-32C mismatch"));
    }
    Ok(header)
}

fn too_large(len: usize, max_message_bytes: usize) -> LogError {
    refusal(
        ResponseError::MessageTooLarge,
        format!("the batch has {len} bytes, more than max.message.bytes allows ({max_message_bytes})"),
    )
}

/// Refuses headers that clients may not send or that contradict themselves.
fn check_header(header: &BatchHeader) -> Result<(), LogError> {
    let invalid = |message: String| Err(refusal(ResponseError::InvalidRecord, message));

    let attributes = header.attributes;
    if attributes.codec().is_none() {
        return invalid("the compression codec is unknown".to_owned());
    }
    if attributes.control() {
        return invalid("clients may not write control records".to_owned());
    }
    if attributes.delete_horizon() {
        return invalid("clients may not set a delete horizon".to_owned());
    }
    if attributes.log_append_time() {
        return Err(refusal(
            ResponseError::InvalidTimestamp,
            "producers may not set the timestamp type to LogAppendTime",
        ));
    }

    if header.base_offset != 0 {
        return invalid(format!("the base offset must be 0, but it is {}", header.base_offset));
    }
    if header.count <= 0 {
        return invalid(format!("invalid record count {}: a batch must have at least one record", header.count));
    }
    if header.last_offset_delta != header.count - 1 {
        return invalid(format!(
            "last offset delta {} does not match {} records",
            header.last_offset_delta, header.count
        ));
    }

    if header.producer_id < NO_PRODUCER {
        return invalid(format!("producer id {} is negative", header.producer_id));
    }
    if header.producer_id != NO_PRODUCER && header.base_sequence < 0 {
        return invalid(format!("producer id {} has invalid sequence {}", header.producer_id, header.base_sequence));
    }
    if header.producer_id != NO_PRODUCER && header.producer_epoch < 0 {
        return Err(refusal(
            ResponseError::InvalidProducerEpoch,
            format!("producer id {} has invalid epoch {}", header.producer_id, header.producer_epoch),
        ));
    }
    if attributes.transactional() && header.producer_id == NO_PRODUCER {
        return invalid("a transactional batch must have a producer id".to_owned());
    }
    Ok(())
}

/// Checks every record, and returns the largest timestamp.
fn check_records(
    header: &BatchHeader,
    records: &[u8],
    config: &LogConfig,
    now_ms: i64,
    max_bytes: usize,
) -> Result<i64, LogError> {
    let codec = header.attributes.codec().unwrap_or(Codec::None);
    // Refuses compressed forms that the broker could read, but Kafka's Java client cannot.
    codec::check(codec, records).map_err(|error| refusal(ResponseError::InvalidRecord, RecordError::from(error)))?;

    let rules = RecordRules::of(config, now_ms);
    let mut index = 0;
    let mut max_timestamp = NO_TIMESTAMP;
    let mut bad_records = Vec::new();
    let walk_result = records::try_walk(codec, records, header.count, max_bytes, |record| {
        // A client's records have consecutive offsets, so each one's delta is its index.
        if record.offset_delta != index {
            return Err(RecordError::OffsetDelta(record.offset_delta));
        }

        let timestamp = header.base_timestamp.saturating_add(record.timestamp_delta);
        max_timestamp = max_timestamp.max(timestamp);
        if let Some(fault) = rules.fault(record.has_key, timestamp)
            && bad_records.len() < limits::RECORD_ERRORS
        {
            bad_records.push(BadRecord { index, fault });
        }
        index += 1;
        Ok(())
    });

    match walk_result {
        // The walk has stopped at that record, so `index` is still its position.
        Err(RecordError::OffsetDelta(delta)) => {
            Err(refusal(ResponseError::InvalidRecord, format!("record {index} has offset delta {delta}")))
        }
        Err(error) => Err(refusal(ResponseError::InvalidRecord, error)),
        Ok(()) if !bad_records.is_empty() => Err(LogError::BadRecords(bad_records)),
        Ok(()) => Ok(max_timestamp),
    }
}

struct RecordRules {
    requires_key: bool,
    /// The range of valid timestamps. It is `None` with LogAppendTime, which accepts any.
    timestamps: Option<RangeInclusive<i64>>,
}

impl RecordRules {
    fn of(config: &LogConfig, now_ms: i64) -> Self {
        let oldest = now_ms.saturating_sub(config.timestamp_before_max_ms);
        let newest = now_ms.saturating_add(config.timestamp_after_max_ms);
        let stamped_by_client = config.timestamp_type == TimestampType::CreateTime;
        Self { requires_key: config.cleanup.compact, timestamps: stamped_by_client.then_some(oldest..=newest) }
    }

    /// Returns the rule that a record breaks, or `None` if the record is valid.
    fn fault(&self, has_key: bool, timestamp: i64) -> Option<RecordFault> {
        if self.requires_key && !has_key {
            return Some(RecordFault::NoKey);
        }

        let valid_range = self.timestamps.as_ref()?;
        if timestamp == NO_TIMESTAMP || valid_range.contains(&timestamp) {
            return None;
        }
        Some(RecordFault::Timestamp { timestamp, oldest: *valid_range.start(), newest: *valid_range.end() })
    }
}

/// The codec in which the topic stores batches, or `None` if it keeps the producer's.
fn stored_codec(compression: CompressionType) -> Option<Codec> {
    match compression {
        CompressionType::Producer => None,
        CompressionType::Uncompressed => Some(Codec::None),
        CompressionType::Gzip => Some(Codec::Gzip),
        CompressionType::Snappy => Some(Codec::Snappy),
        CompressionType::Lz4 => Some(Codec::Lz4),
        CompressionType::Zstd => Some(Codec::Zstd),
    }
}

/// Compresses the records with another codec. Their own bytes do not change.
fn recompress(
    validated: &mut ValidatedBatch<'_>,
    batch: &[u8],
    codec: Codec,
    level: Option<i32>,
) -> Result<(), LogError> {
    let mut buffer = Vec::new();
    let plain = records::plain(&validated.header, batch, &mut buffer)?;
    let compressed = codec::compress_at(codec, level, plain).map_err(RecordError::from)?;
    validated.header.attributes = validated.header.attributes.with_codec(codec);
    validated.records = Cow::Owned(compressed);
    Ok(())
}

/// Builds a batch of the broker's own records, within `max.message.bytes`. Returns its header and its encoded records.
pub(super) fn build_broker_batch(
    records: &[records::NewRecord],
    config: &LogConfig,
) -> Result<(BatchHeader, Vec<u8>), LogError> {
    if records.is_empty() {
        return Err(refusal(ResponseError::InvalidRecord, "a batch must have at least one record"));
    }

    // Keys and values are checked first, so that a batch that is far too large is not built.
    let len: usize = records.iter().map(record_len).sum();
    if len > config.max_message_bytes {
        return Err(too_large(len, config.max_message_bytes));
    }

    let (header, body) = records::build_batch(records);
    if header.total_len() > config.max_message_bytes {
        return Err(too_large(header.total_len(), config.max_message_bytes));
    }
    Ok((header, body))
}

/// The bytes of a record's key and value.
fn record_len(record: &records::NewRecord) -> usize {
    record.key.as_ref().map_or(0, |key| key.len()) + record.value.as_ref().map_or(0, |value| value.len())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use rand::RngExt;

    use super::super::CleanupPolicy;
    use super::super::records::{NewRecord, read_records};
    use super::*;
    use crate::testing::{NOW, batch_of, plain_batch, produced, record};

    const ALL: [Codec; 5] = [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];

    fn refusal_code(batch: &[u8], config: &LogConfig) -> ResponseError {
        validate(batch, config, NOW).unwrap_err().code()
    }

    fn two(codec: Codec, change: impl FnOnce(&mut BatchHeader)) -> Bytes {
        batch_of(&[record("a", "1", NOW), record("b", "2", NOW + 3)], codec, change)
    }

    fn stored(validated: &ValidatedBatch<'_>) -> Bytes {
        Bytes::from([&validated.header.encode()[..], &validated.records].concat())
    }

    #[test]
    fn validate_compresses_with_topics_codec_and_level() {
        let text: String = (0..20_000u32).map(|i| (i * i / 7 % 1009).to_string()).collect();
        let batch = batch_of(&[record("a", &text, NOW)], Codec::None, |_| {});
        for (compression, fast, small) in [(CompressionType::Gzip, 1, 9), (CompressionType::Zstd, -50, 19)] {
            let [fast, small] = [fast, small].map(|level| {
                let config = LogConfig { compression, compression_level: Some(level), ..LogConfig::default() };
                validate(&batch, &config, NOW).unwrap().records.len()
            });
            assert!(small < fast, "{compression:?}: {small}, {fast}");
        }
    }

    #[test]
    fn valid_batches_pass_unchanged() {
        for codec in ALL {
            let batch = two(codec, |_| {});
            let validated = validate(&batch, &LogConfig::default(), NOW).unwrap();
            assert_eq!(stored(&validated), batch);
            assert!(matches!(validated.records, Cow::Borrowed(_)));
        }
        validate(&produced(5, 0, 0, 3), &LogConfig::default(), NOW).unwrap();
    }

    #[test]
    fn headers_that_contradict_records_are_refused() {
        type Change = fn(&mut BatchHeader);
        let config = LogConfig::default();
        let changes: [(ResponseError, Change); 12] = [
            (ResponseError::InvalidRecord, |header| header.count = 1),
            (ResponseError::InvalidRecord, |header| (header.count, header.last_offset_delta) = (1, 0)),
            (ResponseError::InvalidRecord, |header| (header.count, header.last_offset_delta) = (3, 2)),
            (ResponseError::InvalidRecord, |header| {
                header.count = i32::MAX;
                header.last_offset_delta = i32::MAX - 1;
            }),
            (ResponseError::InvalidRecord, |header| (header.count, header.last_offset_delta) = (0, -1)),
            (ResponseError::InvalidRecord, |header| header.base_offset = 4),
            (ResponseError::InvalidRecord, |header| header.attributes.0 |= 1 << 5),
            (ResponseError::InvalidRecord, |header| header.attributes.0 |= 1 << 6),
            (ResponseError::InvalidRecord, |header| header.producer_id = 3),
            (ResponseError::InvalidProducerEpoch, |header| (header.producer_id, header.base_sequence) = (3, 0)),
            (ResponseError::InvalidTimestamp, |header| header.attributes.0 |= 1 << 3),
            (ResponseError::InvalidRecord, |header| header.attributes.0 |= 1 << 4),
        ];
        for codec in ALL {
            for (index, (code, change)) in changes.iter().enumerate() {
                assert_eq!(refusal_code(&two(codec, change), &config), *code, "{codec:?}, change {index}");
            }
        }
        assert_eq!(
            refusal_code(&two(Codec::None, |header| header.attributes.0 |= 7), &config),
            ResponseError::InvalidRecord
        );
        // The header names another codec than the records have.
        assert!(validate(&two(Codec::Gzip, |header| header.attributes.0 = 4), &config, NOW).is_err());
        assert!(validate(&two(Codec::None, |header| header.attributes.0 = 2), &config, NOW).is_err());
    }

    #[test]
    fn damaged_truncated_and_repeated_batches_are_refused() {
        let config = LogConfig::default();
        let batch = plain_batch(3);
        for len in 0..batch.len() {
            assert_eq!(refusal_code(&batch[..len], &config), ResponseError::CorruptMessage, "cut to {len}");
        }
        let mut flipped = batch.to_vec();
        *flipped.last_mut().unwrap() ^= 1;
        assert_eq!(refusal_code(&flipped, &config), ResponseError::CorruptMessage);
        assert_eq!(refusal_code(&[&batch[..], &batch[..]].concat(), &config), ResponseError::InvalidRecord);
        let mut old = batch.to_vec();
        old[16] = 1;
        assert_eq!(refusal_code(&old, &config), ResponseError::InvalidRecord);
        let small = LogConfig { max_message_bytes: batch.len() - 1, ..LogConfig::default() };
        assert_eq!(refusal_code(&batch, &small), ResponseError::MessageTooLarge);
    }

    #[test]
    fn batches_that_decompress_beyond_limit_are_refused() {
        for codec in [Codec::Gzip, Codec::Zstd] {
            let value = Bytes::from(vec![0; 65 << 20]);
            let bomb = NewRecord { key: None, value: Some(value), timestamp: NOW };
            assert_eq!(
                refusal_code(&batch_of(&[bomb], codec, |_| {}), &LogConfig::default()),
                ResponseError::InvalidRecord
            );
        }
    }

    #[test]
    fn compacted_topics_refuse_records_without_key() {
        let config = LogConfig { cleanup: CleanupPolicy { delete: false, compact: true }, ..LogConfig::default() };
        let keyless = NewRecord { key: None, ..record("", "1", NOW) };
        for codec in ALL {
            validate(&two(codec, |_| {}), &config, NOW).unwrap();
            let batch = batch_of(&[record("a", "1", NOW), keyless.clone()], codec, |_| {});
            assert_eq!(refusal_code(&batch, &config), ResponseError::InvalidRecord);
            validate(&batch, &LogConfig::default(), NOW).unwrap();
        }
    }

    #[test]
    fn error_names_every_bad_record() {
        let compact = CleanupPolicy { delete: false, compact: true };
        let config = LogConfig { cleanup: compact, timestamp_after_max_ms: 5, ..LogConfig::default() };
        let keyless = NewRecord { key: None, ..record("", "1", NOW) };
        let good = record("a", "1", NOW);
        let bad_of = |records: &[NewRecord], codec| match validate(&batch_of(records, codec, |_| {}), &config, NOW) {
            Err(error @ LogError::BadRecords(_)) => {
                let code = error.code();
                let LogError::BadRecords(bad) = error else { unreachable!() };
                (code, bad)
            }
            other => panic!("{other:?}"),
        };
        for codec in ALL {
            let records = [keyless.clone(), good.clone(), keyless.clone(), good.clone()];
            let (code, bad) = bad_of(&records, codec);
            assert_eq!(code, ResponseError::InvalidRecord);
            assert_eq!(bad, [0, 2].map(|index| BadRecord { index, fault: RecordFault::NoKey }));
            let (code, bad) = bad_of(&[keyless.clone(), good.clone(), record("b", "2", NOW + 9)], codec);
            assert_eq!(code, ResponseError::InvalidTimestamp);
            assert_eq!(bad.iter().map(|bad| bad.index).collect::<Vec<_>>(), [0, 2]);
        }
        let many = vec![keyless; limits::RECORD_ERRORS + 1];
        assert_eq!(bad_of(&many, Codec::Gzip).1.len(), limits::RECORD_ERRORS);
    }

    #[test]
    fn timestamps_outside_the_topics_bounds_are_refused() {
        let config = LogConfig { timestamp_before_max_ms: 10, timestamp_after_max_ms: 5, ..LogConfig::default() };
        let at = |time| batch_of(&[record("a", "1", time)], Codec::None, |_| {});
        for time in [NOW - 10, NOW + 5, -1] {
            validate(&at(time), &config, NOW).unwrap();
        }
        for time in [NOW - 11, NOW + 6, i64::MAX, i64::MIN] {
            assert_eq!(refusal_code(&at(time), &config), ResponseError::InvalidTimestamp);
        }
    }

    #[test]
    fn unset_max_timestamp_is_corrected() {
        let batch = two(Codec::None, |header| header.max_timestamp = -1);
        let validated = validate(&batch, &LogConfig::default(), NOW).unwrap();
        assert_eq!(validated.header.max_timestamp, NOW + 3);
        assert_eq!(crc_of(&stored(&validated)), validated.header.crc);
    }

    #[test]
    fn log_append_time_replaces_timestamps() {
        let config = LogConfig { timestamp_type: TimestampType::LogAppendTime, ..LogConfig::default() };
        let batch = batch_of(&[record("a", "1", 5)], Codec::Lz4, |_| {});
        let validated = validate(&batch, &config, NOW).unwrap();
        assert_eq!(validated.log_append_time, NOW);
        let stored = stored(&validated);
        assert_eq!(crc_of(&stored), validated.header.crc);
        assert_eq!(read_records(stored).unwrap()[0].timestamp, NOW);
    }

    #[test]
    fn topics_codec_replaces_producers_codec() {
        let types = [
            (CompressionType::Uncompressed, Codec::None),
            (CompressionType::Gzip, Codec::Gzip),
            (CompressionType::Snappy, Codec::Snappy),
            (CompressionType::Lz4, Codec::Lz4),
            (CompressionType::Zstd, Codec::Zstd),
        ];
        for (compression, wanted) in types {
            for codec in ALL {
                let config = LogConfig { compression, ..LogConfig::default() };
                let batch = two(codec, |_| {});
                let stored = stored(&validate(&batch, &config, NOW).unwrap());
                let header = parse_single_batch(&stored, usize::MAX).unwrap();
                assert_eq!(header.attributes.codec(), Some(wanted));
                let values: Vec<_> = read_records(stored).unwrap().into_iter().map(|record| record.value).collect();
                assert_eq!(values, [Some(Bytes::from("1")), Some(Bytes::from("2"))]);
            }
        }
    }

    #[test]
    fn random_damage_never_panics() {
        let mut rng = lockgate_seed::rng(7);
        for round in 0..20_000 {
            let codec = ALL[round % ALL.len()];
            let mut batch = two(codec, |_| {}).to_vec();
            for _ in 0..rng.random_range(1..6) {
                let at = rng.random_range(0..batch.len());
                batch[at] = rng.random();
            }
            // The batch gets a valid CRC, so that the later checks are reached.
            let crc = crc_of(&batch);
            batch[17..21].copy_from_slice(&crc.to_be_bytes());
            if validate(&batch, &LogConfig::default(), NOW).is_ok() {
                read_records(Bytes::from(batch)).unwrap();
            }
        }
    }
}
